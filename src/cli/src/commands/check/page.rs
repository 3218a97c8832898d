//! The page of `check --html`: one seed on a time axis. `page.js` draws the chart.

use std::fmt::Write;
use std::path::PathBuf;
use std::time::Duration;

use leasehold_daemon::server::dashboard;
use leasehold_format::model::time::DurationExt;
use leasehold_metadata::catalog::duration::duration_text;
use leasehold_scenario::Scenario;
use leasehold_sim::campaign::CampaignSummary;
use leasehold_sim::expectations::ExpectationResult;
use leasehold_sim::seed_chart::SeedChart;
use leasehold_sim::transcript::Filter;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::json;

use crate::commands::check::failure::Failure;
use crate::commands::check::report::{self, CampaignInfo, ViolationReport};
use crate::commands::check::text::{findings, violation_title};
use crate::commands::check::{expectations, verdict};
use crate::output::page::{Page, escape};
use crate::output::{count, counted};

/// The run that a page shows.
pub(crate) struct SeedPage<'a> {
    pub info: &'a CampaignInfo<'a>,
    /// The scenario with the faults of the seed.
    pub scenario: &'a Scenario,
    pub filter: &'a Filter,
    pub chart: &'a SeedChart,
    /// All violations that the command has found. The chart shows the first.
    pub violations: &'a [ViolationReport],
    pub failure: Option<Failure<'a>>,
    /// The results of all seeds.
    pub summary: &'a CampaignSummary,
    /// The assumptions of the simulation that are not settings.
    pub notes: Vec<String>,
}

impl SeedPage<'_> {
    fn report(&self) -> Option<&ViolationReport> {
        self.violations.first()
    }

    pub(crate) fn to_html(&self) -> String {
        let violation = self.report().and_then(ViolationReport::violation);
        let run = format!("{}, seed {}", self.info.scenario, self.scenario.seed);
        let title = match violation {
            Some(violation) => format!("Violation of {}", violation_title(violation)),
            None if self.info.verdict.has_failed_expectation() => {
                format!("{run}: an expectation is not met")
            }
            None => match verdict::reservation(&self.info.verdict) {
                Some(reservation) => format!("{run}: no violation, but {reservation}"),
                None => format!("{run}: no violation"),
            },
        };
        let data = json!({
            "chart": self.chart,
            "group": self.filter.group.map(|group| group.to_string()),
            "from": self.filter.from.micros(),
            "until": self.filter.until.map(Duration::micros),
            "is_violated": violation.is_some(),
            "failure": self.failure.map(Failure::to_json),
            "lease_interval": self.scenario.timings.lease_interval.micros(),
            "max_skew": self.scenario.timings.max_skew.micros(),
        });
        #[expect(clippy::expect_used, reason = "the files are part of the program")]
        let library = |name| dashboard::content_of(name).expect("the dashboard has the file");
        let sections = format!(
            include_str!("page.html"),
            verdict = self.verdict(),
            omissions = self.omissions(),
            scenario = self.scenario_section(),
            // The JSON is placed in a `<script>` element, which a name that contains `</script>`
            // would otherwise end.
            data = data.to_string().replace('<', "\\u003c"),
            licence = library("uPlot.LICENSE"),
            library = library("uPlot.iife.min.js"),
            script = include_str!("page.js"),
        );
        let page = Page {
            title: &title,
            banner: None,
            warnings: &[],
            lines: &[],
            style: &[library("uPlot.min.css"), include_str!("page.css")].join("\n"),
            sections: &sections,
        };
        page.to_html()
    }

    fn describe_run(&self) -> String {
        let scenario = self.scenario;
        let partitions = scenario.objects().into_values().map(u64::from).sum();
        let is_shortened = self.report().is_some_and(|report| report.shrunk.is_some());
        format!(
            "This is seed {} of {} in the model {}{}. The cluster starts with {}, {} and {}. Leases last {}, and clocks may differ by max-skew = {}.",
            scenario.seed,
            self.info.scenario,
            scenario.model.name(),
            if is_shortened {
                ", with a shortened schedule of faults"
            } else {
                ""
            },
            counted(partitions, "partition"),
            counted(scenario.cluster.nodes.into(), "node"),
            counted(scenario.cluster.drivers.into(), "driver"),
            duration_text(scenario.timings.lease_interval),
            duration_text(scenario.timings.max_skew),
        )
    }

    /// The HTML of the list at the top of the page: what was violated or not met, if anything, and
    /// then the run and the command that replays it.
    fn verdict(&self) -> String {
        let mut items = String::new();
        let mut add = |class: &str, term: &str, text: &str| {
            let _ = writeln!(
                items,
                "<dt>{term}</dt><dd class='{class}'>{}</dd>",
                escape(text)
            );
        };
        if let Some(report) = self.report()
            && let Some(violation) = report.violation()
        {
            add(
                "strong",
                "What happened",
                &format!("{}, but {}.", violation.first, violation.second),
            );
            add(
                "sentence",
                "Rule",
                &format!("{}.", violation.invariant.rule()),
            );
            let broken = report.explanation.broken_assumptions();
            if broken.is_empty() {
                add(
                    "",
                    "Assumptions",
                    "The run breaks none of the protocol's assumptions about clocks or restores.",
                );
            } else {
                add(
                    "sentence bad",
                    "Broken assumption",
                    &format!("{}.", broken.join("; ")),
                );
            }
            for other in self.violations.iter().skip(1) {
                let text = report::describe_failed_seed(&other.result);
                add("sentence bad", "Also found", &format!("{text}."));
            }
            if let Some(Err(why)) = &report.scenario_file {
                add(
                    "bad",
                    "Warning",
                    &format!("The schedule can't be written: {why}"),
                );
            }
        } else {
            let results = &self.info.verdict.expectations;
            for result in results.iter().filter(|result| result.is_failed()) {
                add("bad", "Not met", &self.describe_expectation(result));
            }
            for text in verdict::describe_unchecked(&self.info.verdict) {
                add("bad", "Not checked", &text);
            }
            for result in results.iter().filter(|result| !result.is_failed()) {
                let term = if result.is_met { "Met" } else { "Not shown" };
                add("", term, &self.describe_expectation(result));
            }
            if let Some(failure) = &self.failure {
                add("", "Where", &failure.describe());
            }
            for finding in findings(self.info, self.summary) {
                if finding.is_warning {
                    add("bad", "Warning", &finding.text);
                } else {
                    add("", "Result", &finding.text);
                }
            }
        }
        add("run", "Run", &self.describe_run());
        for note in &self.notes {
            add("run", "Note", note);
        }
        let command = match self.report() {
            Some(report) => report.replay_command(self.info),
            None => self.info.replay_command(self.scenario.seed),
        };
        add("command", "Replay", &command);
        items
    }

    /// The value and the limit of an expectation. With several seeds, the value need not be that of
    /// the seed in the chart.
    fn describe_expectation(&self, result: &ExpectationResult) -> String {
        let text = expectations::describe(result);
        let seeds = counted(self.info.seeds, "seed");
        match result.worst_seed.filter(|_| self.info.seeds > 1) {
            Some(worst) => {
                format!("{text}. That is the result of {seeds}, and the worst is seed {worst}.")
            }
            None => format!("{text}."),
        }
    }

    /// The section with the scenario that replays the violation, so that a reader needs no other
    /// file. Empty without a violation.
    fn scenario_section(&self) -> String {
        let Some(report) = self.report() else {
            return String::new();
        };
        let body = match report::violation_scenario(self.scenario, &report.result) {
            Ok(text) => {
                // The name is safe in an attribute, because it consists of an invariant and
                // numbers.
                let file = match &report.scenario_file {
                    Some(Ok(file)) => file.clone(),
                    _ => PathBuf::from(report::violation_file_stem(&report.result) + ".toml"),
                };
                format!(
                    "<p>To replay the violation, save this scenario as \
                     <a download='{name}' href='data:text/plain;charset=utf-8,{encoded}'>{name}</a>, \
                     and run <code class='command'>{command}</code></p>\n\
                     <pre id='scenario'>{text}</pre>",
                    name = file.display(),
                    encoded = utf8_percent_encode(&text, NON_ALPHANUMERIC),
                    command = escape(&self.info.file_command(&file, report.result.seed)),
                    text = escape(&text),
                )
            }
            Err(why) => format!("<p>The scenario can't be shown: {}</p>", escape(&why)),
        };
        format!("<section>\n<h2>Scenario</h2>\n{body}\n</section>\n")
    }

    /// Says what the chart leaves out. Empty if it is complete.
    fn omissions(&self) -> String {
        let mut text = String::new();
        if self.chart.omitted_events > 0 {
            let _ = write!(
                text,
                "To keep this page small, it leaves out {} events, starting with those that are far from faults and outages. ",
                count(self.chart.omitted_events)
            );
        }
        if !self.chart.bars_complete_from.is_zero() {
            let _ = write!(
                text,
                "Bars before {} s are left out. ",
                self.chart
                    .bars_complete_from
                    .next_multiple_of(Duration::from_secs(1))
                    .as_secs()
            );
        }
        if self
            .filter
            .until
            .is_some_and(|until| until < self.chart.end)
            || !self.filter.from.is_zero()
        {
            text.push_str("The page shows only a part of the run. ");
        }
        if !text.is_empty() {
            text.push_str("To see all details of a part of the run, add --from and --until.");
        }
        text
    }
}
