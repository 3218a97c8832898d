//! The sentences with which `plan` begins. They sum up the forecast for one cluster, or for a sweep.

use leasehold_format::model::time::{MAX_DRIFT_PPM, MICROS_PER_MILLI, Micros};
use leasehold_metadata::records::capacity::max_groups_of_process;
use leasehold_scenario::StoreMajority;
use leasehold_sim::plan::failures::{DRIVER_DOWNTIME, Failure, FailureCost};
use leasehold_sim::plan::rules::ForecastRules;
use leasehold_sim::plan::storage::{Crossing, DAY_MS};
use leasehold_sim::plan::sweep::{Cell, Setting, Sweep, Verdict};

use crate::basis::Basis;
use crate::output::{bytes, count, counted, paragraph};
use crate::plan::report::{
    MAX_DAYS, Report, date, days_text, growing_objects, misread_warning, percent, short_time,
};

/// The verdict on one cluster. Each statement begins on a new line.
pub(crate) fn of_report(report: &Report<'_>) -> String {
    let mut statements = Vec::from_iter(unsafe_drift(report.basis));
    statements.push(renewals(report));
    statements.extend(node_crash(report));
    statements.extend(other_failures(report));
    statements.extend(missing_standby(report));
    statements.extend(store_limits(report));
    statements.extend(driver_limit(report));
    let text: String = statements.iter().map(|text| paragraph(text)).collect();
    text + &misread_warning(report.trial)
}

/// A statement if any of the settings with these names is assumed.
pub(crate) fn assumptions(basis: &Basis, names: &[&str]) -> Option<String> {
    let is_assumed = names.iter().any(|name| basis.settings.is_assumed(name));
    is_assumed.then(|| {
        "This forecast rests on assumed settings. They are marked with * under \"Settings\" below, \
         so check them against your cluster."
            .to_owned()
    })
}

fn unsafe_drift(basis: &Basis) -> Option<String> {
    (basis.scenario.clocks.drift_ppm > MAX_DRIFT_PPM).then(|| {
        format!(
            "These settings are UNSAFE: with a clock-drift above {MAX_DRIFT_PPM} ppm, two nodes \
             can serve the same partition."
        )
    })
}

fn renewals(report: &Report<'_>) -> String {
    let margin = &report.margin;
    let scenario = &report.trial.scenario;
    let has_late_ticks = ForecastRules::of(scenario.model).has_random_timers;
    let tick_us = scenario.timings.tick_ms * MICROS_PER_MILLI;
    if margin.has_lapsed {
        format!(
            "Leases are NOT renewed in time. In a simulated hour without any failure, partitions \
             were not served for {} of the time.",
            percent(margin.unserved_percent)
        )
    } else if report.failures.is_empty() || margin.left_us < margin.delivery_us as i64 {
        "Leases may NOT be renewed in time. No renewal was late in a simulated hour, but the \
         slowest writes and messages leave no time to spare."
            .to_owned()
    } else if has_late_ticks && margin.max_stall_us < tick_us {
        format!(
            "Leases are renewed in time in the simulation, but with only {} to spare. That is not \
             enough for a real cluster, in which some renewals come one tick late.",
            rounded(margin.max_stall_us)
        )
    } else {
        format!(
            "Leases are renewed in time, with {} to spare.",
            rounded(margin.max_stall_us)
        )
    }
}

/// The result of the first failure, which is the crash of the busiest node.
fn node_crash(report: &Report<'_>) -> Vec<String> {
    let Some(cost) = report.failures.first() else {
        return vec![
            "Failures were not simulated, because slow renewals alone interrupt the service."
                .to_owned(),
        ];
    };
    let event = "the busiest node crashes";
    let worst = cost.outage.worst;
    let mut statements = Vec::new();
    if worst.lost == 0 {
        statements.push(format!(
            "If {event}, the outage of {} lasts up to {}.",
            counted(worst.affected as u64, "partition"),
            rounded(worst.unserved_us)
        ));
    }
    match cost.without_failover.map(|range| range.worst) {
        Some(stranded) if stranded.lost == 0 => statements.push(format!(
            "Partitions that can't fail over to another node wait for up to {}.",
            rounded(stranded.unserved_us)
        )),
        Some(stranded) if worst.lost == 0 => {
            statements.push(format!(
                "In addition, {} can't fail over to another node, and will NOT be served until the \
                 crashed node is back.",
                counted(stranded.lost as u64, "partition")
            ));
            return statements;
        }
        _ => {}
    }
    statements.extend(endless_outage(event, cost));
    statements
}

/// The failures from which the cluster may not recover, and the longest other outage if it exceeds that of a crash.
fn other_failures(report: &Report<'_>) -> Vec<String> {
    let mut statements = Vec::new();
    let mut longest_us = report.failures.first().map_or(0, longest_outage);
    let mut longest_event = None;
    for (name, cost) in report.named_failures().skip(1) {
        let event = match &cost.failure {
            Failure::Nodes { nodes } => match nodes.as_slice() {
                [node] => format!("{node} crashes"),
                _ => format!("{name} fails"),
            },
            Failure::DriverWithStandby => "a standby replaces the driver".to_owned(),
            Failure::OnlyDriver => format!(
                "the only driver is down for {} s",
                DRIVER_DOWNTIME.as_secs()
            ),
            Failure::PlannedStop { .. } => "the busiest node is stopped".to_owned(),
            Failure::Pause { pause_ms, .. } => {
                format!("the busiest node pauses for {} s", *pause_ms as f64 / 1e3)
            }
        };
        if let Some(statement) = endless_outage(&event, cost) {
            statements.push(statement);
        } else if longest_outage(cost) > longest_us {
            longest_us = longest_outage(cost);
            longest_event = Some(event);
        }
    }
    if let Some(event) = longest_event {
        statements.push(format!(
            "If {event}, the outage lasts up to {}.",
            rounded(longest_us)
        ));
    }
    statements
}

/// The longest outage that ends, whether or not its partition can fail over.
fn longest_outage(cost: &FailureCost) -> Micros {
    let stranded = cost
        .without_failover
        .map_or(0, |range| range.worst.unserved_us);
    cost.outage.worst.unserved_us.max(stranded)
}

/// A statement if the outage after `event` has no end, or may have none.
fn endless_outage(event: &str, cost: &FailureCost) -> Option<String> {
    let lost = cost.outage.worst.lost + cost.without_failover.map_or(0, |range| range.worst.lost);
    if lost > 0 {
        Some(format!(
            "If {event}, the cluster does NOT recover by itself: {} will not be served until a \
             restart.",
            counted(lost as u64, "partition")
        ))
    } else if cost.store_majority == StoreMajority::Uncertain {
        Some(format!(
            "If {event}, the store may lose its majority, and no lease is renewed without it."
        ))
    } else {
        None
    }
}

fn missing_standby(report: &Report<'_>) -> Option<String> {
    let scenario = &report.basis.scenario;
    if !scenario.world_rules().store_runs_on_nodes || scenario.can_replace_driver() {
        return None;
    }
    let voters = scenario
        .known_voters()
        .map_or("a voter".to_owned(), |voters| voters.join(" or "));
    Some(format!(
        "The driver has NO STANDBY, because the store has fewer than 3 voters. While {voters} is \
         down, no partition is served."
    ))
}

/// The limits that the present cluster exceeds, or else the first limit that a growing cluster exceeds.
fn store_limits(report: &Report<'_>) -> Vec<String> {
    let Some(cost) = report.storage.chosen() else {
        return vec!["The chosen format can NOT store these leases.".to_owned()];
    };
    let capacity = &report.storage.capacity;
    let mut crossings = Vec::new();
    for (name, limit, crossing) in [
        (
            "request limit",
            capacity.max_request_bytes,
            cost.request_limit,
        ),
        ("quota", capacity.quota_bytes, cost.quota),
    ] {
        if let (Some(limit), Some(crossing)) = (limit, crossing) {
            crossings.push((format!("{name} of {}", bytes(limit as f64)), crossing));
        }
    }
    if crossings.is_empty() {
        return vec!["The store's limits were not checked, because none are set.".to_owned()];
    }
    // `None` stands for the present cluster, and sorts first.
    crossings.sort_by_key(|(_, crossing)| crossing.tables);
    let exceeded = crossings.partition_point(|(_, crossing)| crossing.tables.is_none());
    crossings
        .iter()
        .take(exceeded.max(1))
        .map(|(limit, crossing)| describe_limit(report, limit, *crossing))
        .collect()
}

fn describe_limit(report: &Report<'_>, limit: &str, crossing: Crossing) -> String {
    let objects = growing_objects(report.trial);
    match (crossing.tables.map(count), crossing.after_days) {
        (None, None | Some(0.0)) => format!("The store's {limit} is ALREADY exceeded."),
        (None, Some(days)) => format!(
            "The store will be FULL after {}, when the history exceeds its {limit}.",
            days_text(days)
        ),
        (Some(tables), Some(days)) if days <= MAX_DAYS => format!(
            "The store's {limit} will be exceeded on {}, when the cluster has grown to {tables} \
             {objects}.",
            date(report.now_ms + (days * DAY_MS) as u64)
        ),
        (Some(tables), _) => {
            format!(
                "The store's limits are not exceeded until there are {tables} {objects}, as long as \
                 a lease takes as many bytes as now. Failures and restarts make leases larger."
            )
        }
    }
}

/// A growing cluster often reaches the driver's limit before those of the store.
fn driver_limit(report: &Report<'_>) -> Option<String> {
    let scenario = &report.trial.scenario;
    if !ForecastRules::of(scenario.model).has_partition_limit {
        return None;
    }
    let limit = max_groups_of_process(scenario.timings.lease_interval_ms);
    let mut statement = format!(
        "With this lease interval, a real driver accepts at most {} partitions.",
        count(limit)
    );
    if report.trial.state.leases.len() as u64 > limit {
        statement += " This cluster ALREADY has more.";
    }
    Some(statement)
}

/// The statements of the verdict on a sweep.
pub(crate) fn of_sweep(basis: &Basis, sweep: &Sweep, cells: &[Cell]) -> Vec<String> {
    let number = |verdict| cells.iter().filter(|cell| cell.verdict == verdict).count();
    let in_time = number(Verdict::Safe) + number(Verdict::Tight);
    let mut statements = Vec::from_iter(unsafe_drift(basis));
    statements.push(format!(
        "Leases are renewed in time in {in_time} of the {} simulated cases.",
        cells.len()
    ));
    for (verdict, statement) in [
        (
            Verdict::Tight,
            "However, there is little or no time to spare",
        ),
        (Verdict::Lapses, "Renewals come too late"),
        (Verdict::Invalid, "The settings are invalid or unsafe"),
    ] {
        let cases = number(verdict) as u64;
        if cases > 0 {
            statements.push(format!("{statement} in {}.", counted(cases, "case")));
        }
    }
    statements.extend(shortest_interval(sweep, cells));

    let outages = || cells.iter().filter_map(|cell| cell.node_outage_us);
    if let (Some(min), Some(max)) = (outages().min().map(rounded), outages().max().map(rounded)) {
        let time = if min == max {
            max
        } else {
            format!("between {min} and {max}, depending on the case")
        };
        statements.push(format!(
            "If the busiest node crashes, the longest outage lasts {time}."
        ));
    }
    let endless = in_time.saturating_sub(outages().count()) as u64;
    if endless > 0 {
        statements.push(format!(
            "In {}, the cluster does NOT recover by itself if the busiest node crashes.",
            counted(endless, "case")
        ));
    }
    statements.push("A sweep does not check the limits of the store or the driver.".to_owned());
    statements
}

/// The shortest lease interval that is safe in all columns. `None` if the lease interval is fixed.
fn shortest_interval(sweep: &Sweep, cells: &[Cell]) -> Option<String> {
    if sweep.rows.setting != Setting::LeaseInterval {
        return None;
    }
    let scope = sweep.columns.as_ref().map_or(String::new(), |axis| {
        format!(" at every {} that was tried", axis.setting.name())
    });
    let mut rows = sweep.rows.values.iter().zip(cells.chunks(sweep.width()));
    let safe_row = rows.find(|(_, row)| row.iter().all(|cell| cell.verdict == Verdict::Safe));
    Some(match safe_row {
        Some((interval, _)) => format!(
            "Of these lease intervals, {} is the shortest with enough time to spare{scope}.",
            short_time(*interval)
        ),
        None => format!("None of these lease intervals has enough time to spare{scope}."),
    })
}

/// A time for a sentence: `350 ms`, `6.7 s`.
fn rounded(time: Micros) -> String {
    match time {
        ..1_000_000 => format!("{} ms", time / 1_000),
        _ => format!("{:.1} s", time as f64 / 1e6),
    }
}
