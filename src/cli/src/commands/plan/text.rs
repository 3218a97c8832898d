//! The text that `plan --all` prints for one cluster: the verdict, the margin, the tolerances, the
//! outage after each failure, the stored bytes, and the limits. `side_by_side.rs` reuses its parts
//! to compare several models.

use std::fmt::Write;
use std::time::Duration;

use leasehold_format::model::time::SignedDuration;
use leasehold_metadata::catalog::settings::Layout;
use leasehold_scenario::StoreMajority;
use leasehold_sim::plan::experiment::Impact;
use leasehold_sim::plan::failures::{Failure, OutageRange};
use leasehold_sim::plan::margin::{LapseCause, Term};
use leasehold_sim::plan::rules::ForecastRules;
use leasehold_sim::plan::storage::{Crossing, FormatCost};
use leasehold_sim::plan::tolerances::{Cause, Tolerance};
use leasehold_sim::plan::trial::Trial;
use leasehold_text::duration::{duration_text, seconds, short_duration};

use crate::commands::plan::problems::describe_lapse_cause;
use crate::commands::plan::report::{
    MAX_DAYS, Report, days_text, describe_cluster, growing_objects, heading, lapse_share,
    short_name,
};
use crate::commands::plan::verdict;
use crate::output::basis::{SIMULATED, object_noun};
use crate::output::{
    Table, bytes, count, counted, decimal, first_names, paragraph, table, wrapped_list,
};

/// The longest name of a table or distribution zone that fits into the header of the table of
/// failures. If the name is longer, the header shows the id.
const MAX_OBJECT_WIDTH: usize = 12;

/// The label of an extra line in the table of failures. It follows the line of a failure, and shows
/// the partitions that can't fail over to another node.
pub(crate) const WITHOUT_FAILOVER: &str = "  can't fail over";

/// The labels of the four phases of an outage, in the order in which [`outage_parts`] returns their
/// durations.
pub(crate) const PART_NAMES: [&str; 4] =
    ["detection", "rest of the lease", "clock skew", "new lease"];

pub(crate) const MARGIN: Section = Section {
    title: "Margin of a renewal",
    introduction: "The margin is the time that is left when a renewal is stored. If the renewal does \
                   not reach the holder within the margin, the lease can lapse: it expires although \
                   its holder is running.",
};

pub(crate) const TOLERANCES: Section = Section {
    title: "What the cluster tolerates",
    introduction: "Each disturbance was increased on its own until the first lease lapsed. A clock \
                   skew above max-skew is unsafe even if no lease lapses.",
};

pub(crate) const OUTAGES: Section = Section {
    title: "Outages after a failure",
    introduction: "The length of an outage depends on the moment of the failure, so each failure \
                   was simulated at its best and at its worst moment.",
};

pub(crate) const OUTAGE_PARTS: Section = Section {
    title: "Longest outage, and what it consists of",
    introduction: "First the failure must be detected. Then the old lease must expire, even on \
                   the slowest clock. Finally a node is offered a new lease and accepts it.",
};

/// The title and the introductory paragraph of a section of the report.
pub(crate) struct Section {
    pub title: &'static str,
    pub introduction: &'static str,
}

impl Section {
    pub(crate) fn to_text(&self) -> String {
        heading(self.title) + &paragraph(self.introduction) + "\n"
    }
}

/// The whole text of a forecast for one model.
pub(super) fn of_report(report: &Report<'_>) -> String {
    let assumptions = verdict::assumptions(report.basis, SIMULATED).unwrap_or_default();
    let mut sections = vec![
        verdict::of_report(report).text(),
        verdict::sources_of_reports(std::slice::from_ref(report)),
        describe_cluster(report.trial) + &assumptions,
        MARGIN.to_text() + &report.margin(),
        TOLERANCES.to_text() + &report.tolerances() + &report.tolerance_note(),
    ];
    sections.extend(report.failures());
    sections.extend([
        heading("Bytes stored") + &report.sizes(),
        heading("When a limit is exceeded") + &report.limits(),
        report.settings.to_text(),
    ]);
    sections.join("\n")
}

impl Report<'_> {
    fn margin(&self) -> String {
        let margin = &self.margin;
        let interval = SignedDuration::from(self.trial.scenario.timings.lease_interval);
        let mut rows = vec![("  lease interval".to_owned(), interval, None)];
        for (term, time) in margin.terms {
            let name = match term {
                Term::RenewalPoint => "wait until the renewal is due",
                Term::Tick => "wait for the driver's next tick",
                Term::Network => "message from the driver to the store",
                Term::Store => "slowest write of the store",
                Term::ClockSkew => "allowed clock skew",
            };
            let note = (term == margin.largest_term).then_some("(limits the margin most)");
            rows.push((format!("- {name}"), time.into(), note));
        }
        let note = (margin.left < margin.delivery.into()).then_some("(leases can lapse)");
        rows.push(("= margin".to_owned(), margin.left, note));
        let sum = Table::of(&rows)
            .left("  step", |(name, ..)| name.clone())
            .right("time", |(_, time, _)| seconds(*time, 3))
            .left("", |(.., note)| note.unwrap_or_default().to_owned());
        let result = if margin.has_lapsed {
            let unserved = lapse_share(margin.unserved_percent);
            format!("partitions were not served for {unserved} of the time")
        } else {
            "no lease lapsed".to_owned()
        };
        let conclusion = match margin.lapse_cause {
            None | Some(LapseCause::SlowRenewals) => format!(
                "A stall of the driver or the store can cause a lapse if it exceeds {}.\n",
                seconds(margin.max_stall, 3)
            ),
            Some(cause) => paragraph(&format!(
                "The margin is large enough, but leases can still lapse, because {}.",
                describe_lapse_cause(cause)
            )),
        };
        format!(
            "{}\nA stored renewal takes up to {} more to reach the holder.\n\
             In a simulated hour, {result}.\n\
             {conclusion}\
             The store gets {} writes a day.\n",
            sum.text(),
            seconds(margin.delivery, 3),
            count(margin.writes_per_day)
        )
    }

    fn tolerances(&self) -> String {
        let network = &self.trial.scenario.network;
        let row = |tolerance: &Tolerance| {
            let assumed = match tolerance.cause {
                Cause::StoreLatency => seconds(network.store_p99(), 3),
                Cause::NetworkDelay => seconds(network.max_delay, 3),
                Cause::ClockSkew => seconds(self.trial.clock_skew(), 3),
                Cause::DriverPause | Cause::MessageLoss => String::new(),
            };
            let (name, limit) = describe_tolerance(tolerance);
            vec![name, assumed, limit]
        };
        table(
            &["disturbance", "in this forecast", "first lease lapses at"],
            self.tolerances.iter().map(row),
        )
    }

    /// Explains the tolerances of a cluster whose leases lapse without any disturbance. Empty for
    /// other clusters.
    pub(crate) fn tolerance_note(&self) -> String {
        let margin = &self.margin;
        let Some(cause) = margin.lapse_cause.filter(|_| margin.lapses_at_p99) else {
            return String::new();
        };
        let note = format!(
            "These simulations give each message the longest delay. Leases then lapse without any \
             disturbance, because {}.",
            describe_lapse_cause(cause)
        );
        format!("\n{}", paragraph(&note))
    }

    /// The sections on the outages after each failure. `None` if no failure was simulated.
    fn failures(&self) -> Option<String> {
        if self.failures.is_empty() {
            return None;
        }
        let (kind, id) = self.trial.largest_object()?;
        let mut name = self.trial.state.catalog.object_name((kind, id));
        if name.chars().count() > MAX_OBJECT_WIDTH {
            name = format!("{kind} {id}");
        }
        let largest = format!("{name}\nback after");
        let header = [
            "failure",
            "partitions\nnot served",
            "outage\nat best",
            "outage\nat worst",
            "all back\nafter",
            &largest,
        ];
        let outages = self.named_failures().flat_map(|(name, cost)| {
            let apart = cost
                .without_failover
                .map(|range| outage_row(WITHOUT_FAILOVER.to_owned(), range));
            [outage_row(name, cost.outage)].into_iter().chain(apart)
        });
        let terms = self
            .named_failures()
            .map(|(name, cost)| [&[name][..], &outage_parts(&cost.outage.worst)].concat());
        let noun = object_noun(kind);
        let legend = paragraph(&format!(
            "The last two columns count from the failure. The rows show the busiest node, and \
             {name} is the largest {noun}. Both were chosen by their number of leases that can \
             fail over to another node."
        ));
        let sections = [
            OUTAGES.to_text() + &table(&header, outages),
            legend + &self.store_notes() + &self.failure_notes(),
            OUTAGE_PARTS.to_text() + &table(&[&["failure"][..], &PART_NAMES].concat(), terms),
            configuration_keys(self.trial),
            model_notes(std::slice::from_ref(self)),
        ];
        Some(sections.join("\n"))
    }

    /// A paragraph for each failure that stops the store or may stop it, because it hits too many
    /// of the store's voters.
    pub(crate) fn store_notes(&self) -> String {
        let model = self.model();
        let notes = self.named_failures().filter_map(|(name, cost)| {
            let consequence = match cost.store_majority {
                StoreMajority::Kept => return None,
                StoreMajority::Uncertain => format!(
                    "can stop the store of {model}, if it hits half of the store's voters. All \
                     leases would then lapse, which is not simulated"
                ),
                StoreMajority::Lost => format!(
                    "stops the store of {model}, because at least half of the store's voters are \
                     down. All leases then lapse"
                ),
            };
            Some(paragraph(&format!("The failure \"{name}\" {consequence}.")))
        });
        notes.collect()
    }

    /// The nodes of the failures, the partitions that lose their replicas, and what is assumed
    /// about both.
    pub(crate) fn failure_notes(&self) -> String {
        let mut notes = String::new();
        for (name, cost) in self.named_failures() {
            // Only crashes of nodes get notes. A planned stop and a pause hit the same node as the
            // first crash, which is already described.
            let Failure::Nodes { nodes } = &cost.failure else {
                continue;
            };
            if short_name(nodes).is_none() {
                let title = format!("Nodes in \"{name}\":");
                let names = nodes.iter().map(|node| node.to_string());
                notes += &(wrapped_list([title].into_iter().chain(names)) + "\n");
            }
            let minority = "without a majority of their replicas";
            for (partitions, what) in [
                (cost.without_replica, "without any replica"),
                (cost.without_majority, minority),
            ] {
                if partitions > 0 {
                    let lost = counted(partitions as u64, "partition");
                    notes += &paragraph(&format!("The failure \"{name}\" leaves {lost} {what}."));
                }
            }
            if !cost.objects_without_failover.is_empty() {
                let objects = first_names(&cost.objects_without_failover);
                notes.push_str(&paragraph(&format!(
                    "The partitions that can't fail over are in {objects}."
                )));
            }
        }
        let mut ranges = self
            .failures
            .iter()
            .flat_map(|failure| failure.without_failover.into_iter().chain([failure.outage]));
        if ranges.any(|range| range.worst.lost > 0) {
            notes.push_str("An outage with no end lasts until the failed nodes are restarted.\n");
        }
        if self.failures.iter().any(|cost| cost.without_majority > 0) {
            notes +=
                "In a database, a partition without a majority can't commit, even with a lease.\n";
        }
        let cluster = self.trial.scenario.cluster;
        if self.trial.scenario.availability_zones.is_empty() {
            notes += "To forecast the loss of an availability zone, add --availability-zone.\n";
        }
        let catalog = &self.trial.state.catalog;
        let is_spread = catalog.members().has_availability_zones()
            && self.trial.scenario.rules().spreads_replicas;
        if !self.trial.has_known_replicas && !is_spread && cluster.replicas < cluster.nodes {
            let replicas = counted(cluster.replicas.into(), "replica");
            let _ = writeln!(
                notes,
                "Each partition is assumed to have {replicas}, regardless of availability zones."
            );
        }
        notes
    }

    fn sizes(&self) -> String {
        let storage = &self.storage;
        let store = &self.trial.scenario.store;
        let retained = format!("history\nof {}", short_duration(store.retain));
        let rules = self.trial.scenario.rules();
        let size = |size: u64| bytes(size as f64);
        let mut text = Table::of(&storage.formats)
            .left("format (* in use)", format_name)
            .right("batch of\na renewal", |cost| size(cost.bytes_per_renewal))
            .right("next\nday", |cost| size(cost.bytes_per_day))
            .right("next\n30 days", |cost| size(cost.bytes_per_month))
            .right(&retained, |cost| size(cost.bytes_retained))
            .right("sent in\nnext day", |cost| size(cost.sent_bytes_per_day))
            .only_if(rules.sends_previous_batch)
            .text();
        let contents = if ForecastRules::of(self.trial.scenario.model).stores_size_records {
            let bookkeeping = storage.chosen().or(storage.formats.first());
            format!(
                "The totals include about {} a day for keys, size records and heartbeats, as in \
                 `leasehold sizes`. The batch is the mean of the next day.",
                size(bookkeeping.map_or(0, |cost| cost.bookkeeping_bytes_per_day))
            )
        } else {
            "Only the batches are counted, without keys or other data in the store.".to_owned()
        };
        let _ = write!(
            text,
            "\nThere are {} batches a day. The store deletes all but the history.\n{}",
            decimal(storage.batches_per_day, 0),
            paragraph(&contents)
        );
        if rules.sends_previous_batch {
            text.push_str(&paragraph(&format!(
                "More is sent than stored, because a request contains both the old and the new \
                 batch. A renewal takes {:.1} requests on average.",
                storage.requests_per_batch
            )));
        }
        text
    }

    pub(crate) fn limits(&self) -> String {
        let capacity = &self.storage.capacity;
        let scenario = &self.trial.scenario;
        let objects = growing_objects(self.trial);
        let growth_flag = if scenario.cluster.tables == 0 {
            "--zones-per-day"
        } else {
            "--tables-per-day"
        };
        let with_dates = capacity.tables_per_day.map_or("", |_| ", date");
        let header = |name, limit: Option<u64>| {
            let limit = bytes(limit.unwrap_or(0) as f64);
            format!("{name} of {limit}\n{objects}{with_dates}")
        };
        let request = header("request limit", capacity.max_request_bytes);
        let quota = header("quota", capacity.quota_bytes);
        let cell =
            |crossing: Option<Crossing>| crossing.map_or(String::new(), |at| self.crossing(at));
        let formats = || Table::of(&self.storage.formats).left("format (* in use)", format_name);
        let any_limit = capacity.max_request_bytes.or(capacity.quota_bytes);
        let mut text = if any_limit.is_some() {
            formats()
                .right(&request, |cost| cell(cost.request_limit))
                .only_if(capacity.max_request_bytes.is_some())
                .right(&quota, |cost| cell(cost.quota))
                .only_if(capacity.quota_bytes.is_some())
                .text()
        } else {
            "No limits are set. You can set them with --max-request-bytes or --quota-bytes."
                .to_owned()
        };
        text.push('\n');
        if ForecastRules::of(scenario.model).has_partition_limit {
            let exceeded = format!("which is exceeded at\n{objects}{with_dates}");
            text += &formats()
                .right("a real driver accepts\npartitions", |cost| {
                    count(cost.partition_limit.map_or(0, |crossing| crossing.limit))
                })
                .right(&exceeded, |cost| cell(cost.partition_limit))
                .text();
            text.push('\n');
        }
        if scenario.has_only_zone_leases() {
            text +=
                "New tables add no leases, because they use the leases of a distribution zone.\n";
        }
        let Some(rate) = capacity.tables_per_day else {
            return text
                + &paragraph(&format!(
                    "The numbers of {objects} are for leases that are a year older than now. Failures \
                     and restarts make leases larger. To get dates for a growing cluster, add \
                     {growth_flag} N."
                ));
        };
        text + &paragraph(&format!(
            "The number of {objects} grows by {rate} a day, at regular intervals from {} on. Failures \
             and restarts make leases larger.",
            self.date_after(0.0)
        ))
    }

    fn crossing(&self, crossing: Crossing) -> String {
        match (crossing.tables.map(count), crossing.after_days) {
            (None, None | Some(0.0)) => "already exceeded".to_owned(),
            (None, Some(days)) => format!("after {}", days_text(days)),
            (Some(tables), None) => tables,
            (Some(tables), Some(days)) if days > MAX_DAYS => format!("{tables}, >100 years"),
            (Some(tables), Some(days)) => format!("{tables}, {}", self.date_after(days)),
        }
    }
}

/// The name of a tolerance's cause, and where leases begin to lapse.
pub(crate) fn describe_tolerance(tolerance: &Tolerance) -> (String, String) {
    let name = match tolerance.cause {
        Cause::StoreLatency => "store latency",
        Cause::DriverPause => "pause of the driver",
        Cause::NetworkDelay => "network delay, one way",
        Cause::ClockSkew => "clock skew of a node",
        Cause::MessageLoss => "message loss during an hour",
    };
    let value = |value| match tolerance.cause {
        Cause::MessageLoss => format!("{value} %"),
        _ => seconds(Duration::from_millis(value), 3),
    };
    let limit = match tolerance.lapses_at {
        Some(0) => "lapses even at 0".to_owned(),
        Some(tolerance) => value(tolerance),
        None => format!("none up to {}", value(tolerance.searched_up_to)),
    };
    (name.to_owned(), limit)
}

/// How to read the failures of the models in these reports, and what they leave out.
pub(crate) fn model_notes(reports: &[Report<'_>]) -> String {
    let mut notes =
        "If a driver crashes, detection lasts until a driver is active again.\n".to_owned();
    for scenario in reports.iter().map(|report| &report.trial.scenario) {
        let model = scenario.model.name();
        if scenario.world_rules().store_runs_on_nodes && scenario.can_replace_driver() {
            let _ = writeln!(
                notes,
                "In {model}, the driver runs on a node. If that node fails, the partitions of\n\
                 all other nodes wait as long as in the row \"driver, with a standby\". The same\n\
                 wait applies to a partition whose Raft leader has failed."
            );
        }
        if ForecastRules::of(scenario.model).has_random_timers {
            notes.push_str(
                "A planned stop takes longest if the node leads Ignite's membership group.\n\
                 A pause is listed under detection. If it outlasts the detection time, it counts\n\
                 as a crash. Up to 5 % of crashes are detected later than shown, because Ignite\n\
                 pings its nodes at random.\n",
            );
        }
    }
    for model in reports.iter().map(|report| report.trial.scenario.model) {
        if let lines @ [_, ..] = ForecastRules::of(model).not_simulated {
            let _ = writeln!(
                notes,
                "\nReal clusters of {} also showed these problems, which are not simulated:\n- {}",
                model.name(),
                lines.join("\n- ")
            );
        }
    }
    notes
}

/// A row of the table of failures.
fn outage_row(name: String, OutageRange { best, worst }: OutageRange) -> Vec<String> {
    let outage = |impact: Impact| match impact.lost {
        0 => outage_time(impact.unserved),
        _ => "no end".to_owned(),
    };
    let back = |time: Option<Duration>| time.map_or("restart".to_owned(), outage_time);
    vec![
        name,
        count(worst.affected as u64),
        outage(best),
        outage(worst),
        back(worst.all_back),
        back(worst.largest_back),
    ]
}

pub(crate) fn outage_time(time: Duration) -> String {
    match time {
        Duration::ZERO => "-".to_owned(),
        time => seconds(time, 2),
    }
}

/// The formatted durations of the phases of an outage, in the order of [`PART_NAMES`]. If the
/// outage has no end, all four are dashes.
pub(crate) fn outage_parts(impact: &Impact) -> [String; 4] {
    if impact.lost > 0 {
        return [Duration::ZERO; 4].map(outage_time);
    }
    let terms = impact.terms;
    [
        terms.detection,
        terms.rest_of_lease,
        terms.skew,
        terms.negotiation,
    ]
    .map(outage_time)
}

/// The table of the settings that change each part of an outage.
pub(crate) fn configuration_keys(trial: &Trial) -> String {
    let model = trial.scenario.model;
    let keys = model.configuration_keys();
    let mut rows = Vec::new();
    for (term, keys) in PART_NAMES.into_iter().zip([
        keys.detection,
        keys.rest_of_lease,
        keys.skew,
        keys.negotiation,
    ]) {
        let none = "none (it depends on fixed ticks and on the store)";
        rows.push((term, keys.first().copied().unwrap_or(none)));
        rows.extend(keys.iter().skip(1).map(|key| ("", *key)));
    }
    rows.extend(keys.lost_offer.iter().map(|key| ("a lost offer", *key)));
    let rpc_timeout = duration_text(trial.state.catalog.record().ignite.timers.rpc_timeout);
    let hung_request = keys
        .hung_request
        .map(|key| format!("{key} ({rpc_timeout})"));
    rows.extend(hung_request.as_deref().map(|key| ("a hung request", key)));
    let header = format!("change this setting of {}", model.name());
    Table::of(&rows)
        .left("to shorten", |(term, _)| (*term).to_owned())
        .left(&header, |(_, key)| (*key).to_owned())
        .text()
}

fn format_name(cost: &FormatCost) -> String {
    let deltas = match cost.layout {
        Layout::Delta => ", deltas",
        Layout::Full => "",
    };
    let mark = if cost.is_chosen { " *" } else { "" };
    format!("{}{deltas}{mark}", cost.format)
}
