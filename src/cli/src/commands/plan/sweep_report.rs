//! [`SweepReport`]: the result of `plan --sweep`, from which the text, the JSON and the page are
//! made.

use leasehold_sim::plan::storage::Capacity;
use leasehold_sim::plan::sweep::{Cell, Sweep};
use leasehold_sim::plan::trial::Trial;

use crate::commands::plan::settings::ListedSettings;
use crate::commands::plan::verdict::{self, Statements};
use crate::commands::plan::{report, summary, sweep, sweep_verdict};
use crate::output::basis::Basis;
use crate::output::paragraph;

pub(crate) struct SweepReport<'a> {
    pub basis: &'a Basis,
    /// The cluster with the largest of the swept sizes, and without the other swept values.
    pub trial: &'a Trial,
    pub capacity: Capacity,
    pub sweep: &'a Sweep,
    /// The forecast for each combination, in the order of [`Sweep::points`].
    pub cells: Vec<Cell>,
    /// The names of the simulated settings that have the same value in all combinations.
    pub fixed: Vec<&'static str>,
    pub settings: ListedSettings,
}

impl SweepReport<'_> {
    pub(crate) fn statements(&self) -> Statements {
        sweep_verdict::of_sweep(self.trial, self.sweep, &self.cells)
    }

    /// The paragraph that says where the figures come from.
    pub(crate) fn sources(&self) -> String {
        verdict::sources(&[(self.trial, self.capacity)])
    }

    /// A paragraph if any setting is assumed. Otherwise empty.
    pub(crate) fn assumptions(&self) -> String {
        verdict::assumptions(self.basis, &self.fixed).unwrap_or_default()
    }

    /// The size of the cluster, in one sentence.
    pub(crate) fn describe_cluster(&self) -> String {
        if self.sweep.axes().any(|axis| axis.setting.is_count()) {
            let size = report::describe_size(self.trial);
            paragraph(&format!("The largest cluster has {size}."))
        } else {
            report::describe_cluster(self.trial)
        }
    }

    /// The answer without `--all`.
    pub(crate) fn to_short_text(&self) -> String {
        let table = sweep::overview(self.sweep, &self.cells);
        let answer = format!("{}\n{table}", self.statements().text());
        let settings = self.describe_cluster() + &self.settings.to_short_text();
        summary::of_answer(&answer, &self.sources(), self.basis, &settings, &self.fixed)
    }

    /// The answer with `--all`.
    pub(crate) fn to_text(&self) -> String {
        format!(
            "{}\n{}{}{}\n{}{}",
            self.statements().text(),
            self.sources(),
            self.assumptions(),
            sweep::to_text(self.sweep, &self.cells),
            self.describe_cluster(),
            self.settings.to_text()
        )
    }
}
