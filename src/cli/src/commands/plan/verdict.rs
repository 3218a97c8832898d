//! The sentences with which `plan` begins. They sum up the forecast for one cluster, with the
//! worst problem first, so that the first line is the result. `sweep_verdict.rs` has the sentences
//! for a sweep.

use std::cmp::Reverse;
use std::time::Duration;

use leasehold_format::model::time::MAX_DRIFT_PPM;
use leasehold_metadata::catalog::settings::StoreSettings;
use leasehold_scenario::StoreMajority;
use leasehold_sim::plan::failures::{DRIVER_DOWNTIME, Failure, FailureCost};
use leasehold_sim::plan::margin::{LapseCause, Verdict};
use leasehold_sim::plan::problem::Problem;
use leasehold_sim::plan::rules::ForecastRules;
use leasehold_sim::plan::storage::{Capacity, Crossing, LimitKind};
use leasehold_sim::plan::trial::Trial;
use leasehold_text::duration::{in_seconds, rounded_duration};

use crate::commands::plan::problems::describe_lapse_cause;
use crate::commands::plan::report::{MAX_DAYS, Report, days_text, growing_objects, lapse_share};
use crate::commands::plan::sweep::TIGHT;
use crate::output::basis::Basis;
use crate::output::stored_text::describe_storage;
use crate::output::{bytes, count, counted, misread_warning, paragraph};

/// How bad the subject of a statement is, with the worst first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Severity {
    /// The cluster is unsafe, or does not work even without a failure.
    Broken,
    /// The cluster can stop working after a failure, or when it is older.
    AtRisk,
    /// No problem.
    Normal,
}

pub(super) struct Statement {
    severity: Severity,
    /// Whole sentences, without line breaks.
    text: String,
}

impl Statement {
    pub(super) fn new(severity: Severity, text: impl Into<String>) -> Self {
        Self {
            severity,
            text: text.into(),
        }
    }

    pub(super) fn normal(text: impl Into<String>) -> Self {
        Self::new(Severity::Normal, text)
    }

    pub(super) fn risk(text: impl Into<String>) -> Self {
        Self::new(Severity::AtRisk, text)
    }

    fn broken(text: impl Into<String>) -> Self {
        Self::new(Severity::Broken, text)
    }
}

/// The statements of a verdict, with the worst first.
pub(crate) struct Statements(Vec<Statement>);

impl Statements {
    /// Sorts the statements with the worst first, and keeps the order of those with the same
    /// severity.
    pub(super) fn sorted(mut statements: Vec<Statement>) -> Self {
        statements.sort_by_key(|statement| statement.severity);
        Self(statements)
    }

    fn severity(&self) -> Option<Severity> {
        Some(self.0.first()?.severity)
    }

    /// Each statement begins on a new line.
    pub(crate) fn text(&self) -> String {
        self.sentences().map(paragraph).collect()
    }

    /// The text of each statement. Those that report a problem come first.
    pub(crate) fn sentences(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(|statement| statement.text.as_str())
    }

    /// The statements that report a problem.
    pub(crate) fn problems(&self) -> Vec<String> {
        self.0
            .iter()
            .filter(|statement| statement.severity != Severity::Normal)
            .map(|statement| statement.text.clone())
            .collect()
    }
}

/// The verdict on one cluster.
pub(crate) fn of_report(report: &Report<'_>) -> Statements {
    let limits = limits(report);
    let problems = Problem::of_settings(report.trial);
    let mut statements = Vec::new();
    if problems.contains(&Problem::UnsafeDrift) {
        statements.push(Statement::broken(format!(
            "These settings are UNSAFE: with a clock-drift above {MAX_DRIFT_PPM} ppm, two nodes \
             can serve the same partition."
        )));
    }
    statements.push(renewals(report, has_broken(&limits)));
    statements.extend(node_crash(report));
    statements.extend(other_failures(report));
    if problems.contains(&Problem::NoStandby) {
        statements.push(missing_standby(report.basis));
    }
    statements.extend(stored_bytes(report).map(Statement::normal));
    statements.extend(stored_by_real_cluster(report).map(Statement::normal));
    statements.extend(limits);
    statements.extend(misread(report.trial));
    Statements::sorted(statements)
}

/// The line that precedes the verdicts of several models, and names those with the worst
/// problem. Empty if no model has a problem.
pub(crate) fn of_models(reports: &[Report<'_>]) -> String {
    for (severity, result) in [
        (Severity::Broken, "does NOT work"),
        (Severity::AtRisk, "is AT RISK"),
    ] {
        let models: Vec<_> = reports
            .iter()
            .filter(|report| of_report(report).severity() == Some(severity))
            .map(|report| report.model())
            .collect();
        if !models.is_empty() {
            let noun = if models.len() == 1 { "model" } else { "models" };
            let models = models.join(" and ");
            return format!("The cluster {result} with the {noun} {models}.\n\n");
        }
    }
    String::new()
}

pub(super) fn has_broken(statements: &[Statement]) -> bool {
    let is_broken = |statement: &Statement| statement.severity == Severity::Broken;
    statements.iter().any(is_broken)
}

/// The start of the sentence that says that leases are renewed in time. The simulations ignore size
/// limits, so the sentence is only hypothetical if an exceeded limit would stop the cluster.
pub(super) const fn renewed_in_time(is_stopped_by_limit: bool) -> &'static str {
    if is_stopped_by_limit {
        "Apart from that, leases would be renewed in time"
    } else {
        "Leases are renewed in time"
    }
}

/// As [`sources`], for the verdicts of these reports.
pub(crate) fn sources_of_reports(reports: &[Report<'_>]) -> String {
    let forecasts = reports
        .iter()
        .map(|report| (report.trial, report.storage.capacity));
    sources(&forecasts.collect::<Vec<_>>())
}

/// The paragraph that says where the figures of the verdicts on these clusters come from.
pub(crate) fn sources(forecasts: &[(&Trial, Capacity)]) -> String {
    let grows = forecasts
        .iter()
        .any(|(_, capacity)| capacity.tables_per_day.is_some());
    let left_out = if grows {
        "failures"
    } else {
        "failures or new tables"
    };
    let mut text = format!(
        "The time to spare is calculated, and outages are simulated, both for the worst case. \
         Bytes are estimated for a cluster without {left_out}."
    );
    for (trial, capacity) in forecasts {
        let scenario = &trial.scenario;
        let defaults = scenario.model.defaults(scenario.cluster.nodes);
        let is_default = |limit: Option<u64>, default| limit.is_some() && limit == default;
        if is_default(capacity.max_request_bytes, defaults.max_request_bytes)
            || is_default(capacity.quota_bytes, defaults.quota_bytes)
        {
            text += " Limits are those of a real driver, and of etcd unless you give them.";
        }
        if ForecastRules::of(scenario.model).has_random_timers {
            text += " The model of Ignite was partly fitted to real trials, and up to 5 % of crashes \
                     take longer.";
        }
    }
    paragraph(&text)
}

/// A paragraph if any of the settings with these names is assumed.
pub(crate) fn assumptions(basis: &Basis, names: &[&str]) -> Option<String> {
    let text = "This forecast rests on assumed settings. They are marked with * under \"Settings\" \
                below, so check them against your cluster.";
    basis.assumes_any(names).then(|| paragraph(text))
}

/// A warning if real Ignite nodes could read wrong holders from a batch.
fn misread(trial: &Trial) -> Option<Statement> {
    let restarts = trial.restarts_until_misread()?;
    let when = match restarts {
        0 => "the present batch".to_owned(),
        1 => "this can happen if a restarted node gets a new lease, for example of a new table, \
             while it still has an old lease"
            .to_owned(),
        _ => format!(
            "this can happen if {restarts} restarted nodes get new leases, for example of new \
             tables, while they still have old leases"
        ),
    };
    let severity = match restarts {
        0 => Severity::Broken,
        _ => Severity::AtRisk,
    };
    let text = misread_warning(&when).replace('\n', " ");
    Some(Statement::new(severity, text))
}

fn renewals(report: &Report<'_>, is_stopped_by_limit: bool) -> Statement {
    let in_time = renewed_in_time(is_stopped_by_limit);
    let margin = &report.margin;
    let spare = rounded_duration(margin.max_stall);
    let cause = margin.lapse_cause.unwrap_or(LapseCause::SlowRenewals);
    let reason = describe_lapse_cause(cause);
    match margin.verdict {
        Verdict::Lapses => {
            let because = match cause {
                LapseCause::SlowRenewals => String::new(),
                _ => format!(", because {reason}"),
            };
            Statement::broken(format!(
                "Leases are NOT renewed in time{because}. In a simulated hour without any failure, \
                 partitions were not served for {} of the time.",
                lapse_share(margin.unserved_percent)
            ))
        }
        Verdict::MayLapse => Statement::risk(format!(
            "Leases may NOT be renewed in time. No renewal was late in a simulated hour, but \
             {reason}."
        )),
        Verdict::Tight if margin.is_lost_to_late_tick(report.trial) => Statement::risk(format!(
            "A renewal has only {spare} to spare. That is not enough for a real cluster, in which \
             some renewals come one tick late."
        )),
        Verdict::Tight => Statement::normal(format!(
            "{in_time}, but with only {spare} to spare. That is tight: {TIGHT}."
        )),
        Verdict::Safe => Statement::normal(format!("{in_time}, with {spare} to spare.")),
    }
}

/// The result of the first failure, which is the crash of the busiest node.
fn node_crash(report: &Report<'_>) -> Vec<Statement> {
    let Some(cost) = report.failures.first() else {
        return vec![Statement::normal(
            "Failures were not simulated, because leases can lapse even without one.",
        )];
    };
    let event = "the busiest node crashes";
    let worst = cost.outage.worst;
    let mut statements = Vec::new();
    if worst.lost == 0 {
        statements.push(Statement::normal(format!(
            "If {event}, the outage of {} lasts up to {}.",
            counted(worst.affected as u64, "partition"),
            rounded_duration(worst.unserved)
        )));
    }
    match cost.without_failover.map(|range| range.worst) {
        Some(stranded) if stranded.lost == 0 => statements.push(Statement::normal(format!(
            "Partitions that can't fail over to another node wait for up to {}.",
            rounded_duration(stranded.unserved)
        ))),
        Some(stranded) if worst.lost == 0 => {
            statements.push(Statement::risk(format!(
                "If {event}, {} will NOT be served until it is back, because they can't fail over \
                 to another node.",
                counted(stranded.lost as u64, "partition")
            )));
            return statements;
        }
        _ => {}
    }
    statements.extend(endless_outage(event, cost).map(Statement::risk));
    statements
}

/// Statements on the failures other than the crash of the busiest node. One names the worst failure
/// from which the cluster may not recover. Another names the longest outage, if it is longer than
/// the outage after that crash.
fn other_failures(report: &Report<'_>) -> Vec<Statement> {
    let has_standby = report.trial.scenario.can_replace_driver();
    let mut endless = Vec::new();
    let crash = report.failures.first();
    let mut longest = crash.map_or(Duration::ZERO, FailureCost::longest_outage);
    let mut longest_event = None;
    for (name, cost) in report.named_failures().skip(1) {
        let event = match &cost.failure {
            Failure::Nodes { nodes } => match nodes.as_slice() {
                [node] => format!("{node} crashes"),
                _ => format!("{name} fails"),
            },
            // Skip a driver failure that can't happen with this number of drivers. It was simulated
            // only for comparison in the details.
            Failure::DriverWithStandby if !has_standby => continue,
            Failure::OnlyDriver if has_standby => continue,
            Failure::DriverWithStandby => "a standby replaces the driver".to_owned(),
            Failure::OnlyDriver => format!(
                "the only driver is down for {} s",
                DRIVER_DOWNTIME.as_secs()
            ),
            Failure::PlannedStop { .. } => "the busiest node is stopped".to_owned(),
            Failure::Pause { pause, .. } => {
                format!("the busiest node pauses for {} s", in_seconds(*pause))
            }
        };
        if let Some(statement) = endless_outage(&event, cost) {
            endless.push((cost.lost_partitions(), statement));
        } else if cost.longest_outage() > longest {
            longest = cost.longest_outage();
            longest_event = Some(event);
        }
    }
    endless.sort_by_key(|(lost, _)| Reverse(*lost));
    let mut statements = Vec::new();
    match endless.as_slice() {
        [] => {}
        [(_, text)] => statements.push(Statement::risk(text)),
        [(_, text), others @ ..] => statements.push(Statement::risk(format!(
            "{text} It may not recover from {} either.",
            counted(others.len() as u64, "other failure")
        ))),
    }
    if let Some(event) = longest_event {
        let longest = rounded_duration(longest);
        let text = format!("If {event}, the outage lasts up to {longest}.");
        statements.push(Statement::normal(text));
    }
    statements
}

/// A statement if the outage after `event` has no end, or may have none.
fn endless_outage(event: &str, cost: &FailureCost) -> Option<String> {
    let lost = cost.lost_partitions();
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

fn missing_standby(basis: &Basis) -> Statement {
    let voters = basis.scenario.known_voters();
    let voters = voters.map_or("a voter".to_owned(), |voters| voters.join(" or "));
    Statement::risk(format!(
        "The driver has NO STANDBY, because the store has fewer than 3 voters. While {voters} is \
         down, no partition is served."
    ))
}

/// What the cluster stores in a day, now and at the end of the forecast.
fn stored_bytes(report: &Report<'_>) -> Option<String> {
    let cost = report.storage.chosen()?;
    let mut amount = bytes(cost.bytes_per_day as f64);
    if report.margin.has_lapsed {
        // The estimate is too low, because it leaves out the new leases that replace the lapsed
        // ones.
        amount += " or more";
    }
    let mut statement = stored_in_next_day(report.trial, &amount);
    let later = cost.bytes_per_day_after_year;
    if later.saturating_sub(cost.bytes_per_day) > cost.bytes_per_day / 10 {
        statement += &format!(" In a year, it will be {} a day.", bytes(later as f64));
    }
    Some(statement)
}

/// What the cluster would store in a day with the defaults of real clusters, if it has other
/// settings.
fn stored_by_real_cluster(report: &Report<'_>) -> Option<String> {
    let model = report.trial.scenario.model;
    if !ForecastRules::of(model).stores_size_records {
        return None;
    }
    let real = StoreSettings::of_real_cluster();
    let mut costs = report.storage.formats.iter();
    let cost =
        costs.find(|cost| cost.format == real.format.name() && cost.layout == real.layout)?;
    (!cost.is_chosen).then(|| {
        format!(
            "As {}, the default of real clusters, it would be {}.",
            describe_storage(cost.format, cost.layout),
            bytes(cost.bytes_per_day as f64)
        )
    })
}

pub(super) fn stored_in_next_day(trial: &Trial, amount: &str) -> String {
    if ForecastRules::of(trial.scenario.model).stores_size_records {
        let store = &trial.scenario.store;
        format!(
            "The cluster stores {amount} in the next day as {}, including all bookkeeping.",
            describe_storage(store.format.name(), store.layout)
        )
    } else {
        format!("The cluster stores {amount} of batches in the next day, plus Ignite's other data.")
    }
}

/// The limits that the cluster exceeds within the forecast, or else the first one that it would
/// exceed later.
fn limits(report: &Report<'_>) -> Vec<Statement> {
    let Some(cost) = report.storage.chosen() else {
        return vec![Statement::broken(
            "The chosen format can NOT store these leases.",
        )];
    };
    let crossings = cost.crossings();
    match crossings.first() {
        None => vec![Statement::normal(
            "The store's limits were not checked, because none are set.",
        )],
        Some(first) if !first.is_within_forecast() => vec![Statement::normal(format!(
            "No limit is exceeded within a year. {}",
            describe_crossing(report, first)
        ))],
        Some(_) => crossings
            .iter()
            .filter(|crossing| crossing.is_within_forecast())
            .map(|crossing| {
                let text = describe_crossing(report, crossing);
                if crossing.is_already_exceeded() {
                    Statement::broken(text)
                } else {
                    Statement::risk(text)
                }
            })
            .collect(),
    }
}

/// Names a limit that is exceeded within the forecast, and says when.
pub(crate) fn describe_exceeded(crossing: &Crossing) -> String {
    let limit = describe_limit(crossing);
    match crossing.after_days {
        None | Some(0.0) => format!("the {limit}, already"),
        Some(days) => format!("the {limit}, after {}", days_text(days)),
    }
}

/// The name of a limit, with its value.
pub(super) fn describe_limit(crossing: &Crossing) -> String {
    let size = bytes(crossing.limit as f64);
    match crossing.kind {
        LimitKind::Request => format!("store's request limit of {size}"),
        LimitKind::Quota => format!("store's quota of {size}"),
        LimitKind::Partitions => format!("driver's limit of {} partitions", count(crossing.limit)),
    }
}

fn describe_crossing(report: &Report<'_>, crossing: &Crossing) -> String {
    let limit = describe_limit(crossing);
    let objects = growing_objects(report.trial);
    match (crossing.tables.map(count), crossing.after_days) {
        (None, None | Some(0.0)) => format!("The {limit} is ALREADY exceeded."),
        (None, Some(days)) => {
            let reason = match crossing.kind {
                LimitKind::Quota => "unless history is deleted earlier",
                LimitKind::Request | LimitKind::Partitions => "because older leases are larger",
            };
            let time = days_text(days);
            format!("The {limit} will be EXCEEDED after {time}, {reason}.")
        }
        (Some(tables), Some(days)) if days <= MAX_DAYS => format!(
            "The {limit} will be exceeded on {}, when the cluster has grown to {tables} {objects}.",
            report.date_after(days)
        ),
        (Some(tables), _) => {
            format!("The {limit} would be exceeded if the cluster grew to {tables} {objects}.")
        }
    }
}
