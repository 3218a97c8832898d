//! The page of `check --html`: one seed on a time axis. `page.js` draws the chart.

use std::path::PathBuf;
use std::time::Duration;

use leasehold_daemon::server::dashboard;
use leasehold_format::model::time::DurationExt;
use leasehold_scenario::Scenario;
use leasehold_sim::expectations::ExpectationResult;
use leasehold_sim::seed_chart::SeedChart;
use leasehold_sim::transcript::Filter;
use leasehold_text::duration::duration_text;
use maud::{Markup, PreEscaped, html};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Serialize;

use crate::commands::check::failure::{Failure, FailureMark};
use crate::commands::check::report::{self, CampaignReport, ViolationReport};
use crate::commands::check::text::{NO_BROKEN_ASSUMPTION, findings, violation_title};
use crate::commands::check::{expectations, verdict};
use crate::output::basis::SIMULATED;
use crate::output::page::{Page, section};
use crate::output::{count, counted};

/// The run that a page shows.
pub(crate) struct SeedPage<'a> {
    pub report: &'a CampaignReport<'a>,
    /// The scenario with the faults of the seed.
    pub scenario: &'a Scenario,
    pub filter: &'a Filter,
    pub chart: &'a SeedChart,
    pub failure: Option<Failure<'a>>,
}

/// What `page.js` reads. Times are in microseconds.
#[derive(Serialize)]
struct ChartData<'a> {
    chart: &'a SeedChart,
    group: Option<String>,
    from: u64,
    until: Option<u64>,
    is_violated: bool,
    failure: Option<FailureMark>,
    lease_interval: u64,
    max_skew: u64,
}

impl SeedPage<'_> {
    fn found(&self) -> Option<&ViolationReport> {
        self.report.violations.first()
    }

    pub(crate) fn to_html(&self) -> String {
        let violation = self.found().and_then(ViolationReport::violation);
        let name = self.report.args.scenario_name();
        let run = format!("{name}, seed {}", self.scenario.seed);
        let title = match violation {
            Some(violation) => format!("Violation of {}", violation_title(violation)),
            None if self.report.verdict.has_failed_expectation() => {
                format!("{run}: an expectation is not met")
            }
            None => match verdict::reservation(&self.report.verdict) {
                Some(reservation) => format!("{run}: no violation, but {reservation}"),
                None => format!("{run}: no violation"),
            },
        };
        let page = Page {
            title: &title,
            styles: &[library("uPlot.min.css"), include_str!("page.css")],
            sections: &[
                self.verdict(),
                chart_and_events(&self.omissions()),
                self.scenario_section().unwrap_or_default(),
                self.scripts(violation.is_some()),
            ],
            ..Page::default()
        };
        page.to_html()
    }

    fn scripts(&self, is_violated: bool) -> Markup {
        let data = ChartData {
            chart: self.chart,
            group: self.filter.group.map(|group| group.to_string()),
            from: self.filter.from.micros(),
            until: self.filter.until.map(Duration::micros),
            is_violated,
            failure: self.failure.map(Failure::mark),
            lease_interval: self.scenario.timings.lease_interval.micros(),
            max_skew: self.scenario.timings.max_skew.micros(),
        };
        #[expect(clippy::expect_used, reason = "the data has only texts and numbers")]
        let json = serde_json::to_string(&data).expect("JSON can hold the data");
        html! {
            // A browser does not decode the escapes of HTML in a script. The escape of JSON keeps a
            // name that contains `</script>` from ending the element.
            script id="data" type="application/json" { (PreEscaped(json.replace('<', "\\u003c"))) }
            script {
                "/* " (PreEscaped(library("uPlot.LICENSE"))) " */\n"
                (PreEscaped(library("uPlot.iife.min.js")))
            }
            script type="module" { (PreEscaped(include_str!("page.js"))) }
        }
    }

    fn describe_run(&self) -> String {
        let scenario = self.scenario;
        let partitions = scenario.objects().into_values().map(u64::from).sum();
        let shrunk = self.found().and_then(|found| found.shrunk.as_ref());
        let shortened = shrunk.map_or("", |_| ", with a shortened schedule of faults");
        format!(
            "This is seed {} of {} in the model {}{shortened}. The cluster starts with {}, {} and {}. Leases last {}, and clocks may differ by max-skew = {}.",
            scenario.seed,
            self.report.args.scenario_name(),
            scenario.model.name(),
            counted(partitions, "partition"),
            counted(scenario.cluster.nodes.into(), "node"),
            counted(scenario.cluster.drivers.into(), "driver"),
            duration_text(scenario.timings.lease_interval),
            duration_text(scenario.timings.max_skew),
        )
    }

    /// The list at the top of the page: what was violated or not met, if anything, and then the run
    /// and the command that replays it.
    fn verdict(&self) -> Markup {
        let mut items = Vec::new();
        let mut add = |class: &str, term: &str, text: &str| {
            items.push(html! { dt { (term) } dd class=(class) { (text) } });
        };
        if let Some(found) = self.found()
            && let Some(violation) = found.violation()
        {
            let facts = format!("{}, but {}.", violation.first, violation.second);
            add("strong", "What happened", &facts);
            let rule = violation.invariant.rule();
            add("sentence", "Rule", &format!("{rule}."));
            let broken = found.explanation.broken_assumptions();
            if broken.is_empty() {
                add("", "Assumptions", NO_BROKEN_ASSUMPTION);
            } else {
                let text = broken.join("; ");
                add("sentence bad", "Broken assumption", &format!("{text}."));
            }
            for other in self.report.violations.iter().skip(1) {
                let text = report::describe_failed_seed(&other.result);
                add("sentence bad", "Also found", &format!("{text}."));
            }
            if let Some(Err(why)) = &found.scenario_file {
                let text = format!("The schedule can't be written: {why}");
                add("bad", "Warning", &text);
            }
        } else {
            let results = &self.report.verdict.expectations;
            for result in results.iter().filter(|result| result.is_failed()) {
                add("bad", "Not met", &self.describe_expectation(result));
            }
            for text in verdict::describe_unchecked(&self.report.verdict) {
                add("bad", "Not checked", &text);
            }
            for result in results.iter().filter(|result| !result.is_failed()) {
                let term = if result.is_met { "Met" } else { "Not shown" };
                add("", term, &self.describe_expectation(result));
            }
            if let Some(failure) = &self.failure {
                add("", "Where", &failure.describe());
            }
            for finding in findings(self.report) {
                if finding.is_warning {
                    add("bad", "Warning", &finding.text);
                } else {
                    add("", "Result", &finding.text);
                }
            }
        }
        add("run", "Run", &self.describe_run());
        for note in self.report.basis.notes(SIMULATED) {
            add("run", "Note", &note);
        }
        let command = match self.found() {
            Some(found) => found.replay_command(self.report.args),
            None => self.report.args.replay_command(self.scenario.seed),
        };
        add("command", "Replay", &command);
        html! { dl id="verdict" { @for item in items { (item) } } }
    }

    /// The value and the limit of an expectation. With several seeds, the value need not be that of
    /// the seed in the chart.
    fn describe_expectation(&self, result: &ExpectationResult) -> String {
        let text = expectations::describe(result);
        let seeds = counted(self.report.summary.seeds, "seed");
        match result.worst_seed.filter(|_| self.report.summary.seeds > 1) {
            Some(worst) => {
                format!("{text}. That is the result of {seeds}, and the worst is seed {worst}.")
            }
            None => format!("{text}."),
        }
    }

    /// The section with the scenario that replays the violation, so that a reader needs no other
    /// file. `None` without a violation.
    fn scenario_section(&self) -> Option<Markup> {
        let found = self.found()?;
        let file = match &found.scenario_file {
            Some(Ok(file)) => file.clone(),
            _ => PathBuf::from(report::violation_file_stem(&found.result) + ".toml"),
        };
        let name = file.display();
        let body = match report::violation_scenario(self.scenario, &found.result) {
            Ok(text) => html! {
                @let encoded = utf8_percent_encode(&text, NON_ALPHANUMERIC);
                p {
                    "To replay the violation, save this scenario as "
                    a download=(name) href={ "data:text/plain;charset=utf-8," (encoded) } { (name) }
                    ", and run "
                    code class="command" { (self.report.args.file_command(&file, found.result.seed)) }
                }
                pre id="scenario" { (text) }
            },
            Err(why) => html! { p { "The scenario can't be shown: " (why) } },
        };
        Some(section("Scenario", "", body))
    }

    /// Says what the chart leaves out. Empty if it is complete.
    fn omissions(&self) -> String {
        let Self { chart, filter, .. } = self;
        let mut text = String::new();
        if chart.omitted_events > 0 {
            text += &format!(
                "To keep this page small, it leaves out {} events, starting with those that are far from faults and outages. ",
                count(chart.omitted_events)
            );
        }
        if !chart.bars_complete_from.is_zero() {
            let from = chart
                .bars_complete_from
                .next_multiple_of(Duration::from_secs(1));
            text += &format!("Bars before {} s are left out. ", from.as_secs());
        }
        if filter.until.is_some_and(|until| until < chart.end) || !filter.from.is_zero() {
            text += "The page shows only a part of the run. ";
        }
        if !text.is_empty() {
            text += "To see all details of a part of the run, add --from and --until.";
        }
        text
    }
}

/// A file of the chart library, which the page shares with the dashboard.
#[expect(clippy::expect_used, reason = "the files are part of the program")]
fn library(name: &str) -> &'static str {
    dashboard::content_of(name).expect("the dashboard has the file")
}

/// The two sections that `page.js` fills.
fn chart_and_events(omissions: &str) -> Markup {
    html! {
        section {
            div id="toolbar" {
                button id="zoom-in" aria-label="Zoom in" { "+" }
                button id="zoom-out" aria-label="Zoom out" { "−" }
                button id="earlier" aria-label="Earlier" { "←" }
                button id="later" aria-label="Later" { "→" }
                button id="whole" { "Whole run" }
                button id="focus" {}
                span id="range" {}
                span class="hint" { "Drag to zoom. Point at a bar or a dot to read it." }
            }
            noscript { "The chart needs JavaScript." }
            div id="chart" role="img" aria-label="The run on a time axis. Its events are listed below." {}
            pre id="details" aria-live="polite" {}
            (legend())
            p id="omissions" { (omissions) }
        }
        section {
            h2 { "Events" }
            p { span id="event-count" {} " " span class="hint" { "Click a line to mark it in the chart." } }
            div id="events" {}
        }
    }
}

fn legend() -> Markup {
    let colour = |name| html! { i style={ "--fill: var(--" (name) ")" } {} };
    html! {
        ul id="legend" {
            li {
                (colour("guard")) "A " b { "guard" } " is a node's permission to serve one request. \
                Its fencing " b { "token" } " is the time at which the lease started, on the driver's \
                clock. In “1.000+1 s”, the “+1” is a counter within that millisecond. One bar covers \
                all guards with the same token."
            }
            li {
                (colour("lease")) "A " b { "stored lease" } " is drawn from its write until its \
                expiration. The active driver first offers it (outlined), and then stores it as \
                accepted. The short line after the bar is the maximum clock skew. The next lease must \
                wait until that line ends, unless the holder has reported that it is done."
            }
            li {
                (colour("outage")) "During an " b { "outage" } ", no node serves the partition. The \
                line below the bar is the " b { "budget" } ", the longest outage that the checker \
                allows for these faults. Any time beyond the budget is red."
            }
            li {
                (colour("fault")) "An injected " b { "fault" } " acts on the process. Dots are events. \
                The axis shows the true time, from which the clocks of the processes may differ."
            }
            li {
                (colour("active")) "The " b { "active" } " driver renews the leases, and a standby must \
                take over if that driver fails. A replaced driver is shown as active until it detects \
                the takeover. Each takeover begins a new " b { "term" } ", in which the driver first \
                waits for any leases that the store may have lost."
            }
            li id="violation-legend" {
                (colour("bad")) "A " b { "violation" } " is a red line, and ends the run. Bars beyond \
                it show what was already promised or planned."
            }
            li id="failure-legend" hidden {
                (colour("bad")) "A red line marks where an " b { "expectation" } " is not met. For an \
                outage, the line is the " b { "limit" } " by which it had to end, and the time beyond \
                the limit is red."
            }
        }
    }
}
