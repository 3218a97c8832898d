//! Shows the progress and the times of all comparisons.

use std::time::SystemTime;

use indicatif::ProgressBar;
use leasehold_compare::rounds::{Interference, Rounds};
use leasehold_compare::timing::{OnProgress, Timing};
use leasehold_text::numbers::factor;
use serde_json::{Value, json};

use crate::build_info;
use crate::output::{CommandError, Table, decimal, print_json, warn};

/// Shows a progress bar while `measure` runs.
pub(super) fn with_progress<T>(measure: impl FnOnce(OnProgress<'_>) -> T) -> T {
    let bar = ProgressBar::new(100);
    let result = measure(&mut |done| bar.set_position((done * 100.0) as u64));
    bar.finish_and_clear();
    result
}

impl<'a, T> Table<'a, T> {
    /// Adds two columns of microseconds: the minimum under `name`, such as `encode µs`, and the median.
    pub(super) fn time(self, name: &'a str, timing: impl Fn(&T) -> Timing + Copy + 'a) -> Self {
        self.right(name, move |row| micros(timing(row).min))
            .right("median", move |row| micros(timing(row).median))
    }
}

/// Returns the table with all columns if it fits 80 columns. Otherwise returns it without the optional ones: `table` then
/// gets false.
pub(super) fn widest_that_fits(table: impl Fn(bool) -> String) -> String {
    let wide = table(true);
    if wide.lines().all(|line| line.chars().count() <= 80) {
        wide
    } else {
        table(false)
    }
}

/// Formats seconds as microseconds, without the unit.
pub(super) fn micros(seconds: f64) -> String {
    decimal(seconds * 1e6, 1)
}

/// Says in two lines why the times of these rounds can't be trusted. `None` if they can.
pub(super) fn busy_warning(rounds: Rounds) -> Option<String> {
    let reason = match rounds.interference? {
        Interference::Preempted { cpu_share } => {
            let percent = 100.0 * (1.0 - cpu_share);
            format!("The rounds waited for a core {percent:.0} % of the time")
        }
        Interference::Uneven { slowdown } => {
            format!(
                "Most rounds were {} slower than the fastest",
                factor(slowdown)
            )
        }
    };
    Some(format!(
        "the machine was too busy to trust these times. The sizes are exact.\n{reason}. Try again when it is idle."
    ))
}

/// Prints the [`busy_warning`] to standard error, if there is one.
pub(super) fn warn_if_busy(rounds: Rounds) {
    if let Some(warning) = busy_warning(rounds) {
        warn(warning);
    }
}

/// The value of a field such as `encode_us`.
pub(super) fn micros_json(timing: Timing) -> Value {
    json!({"min": timing.min * 1e6, "median": timing.median * 1e6, "p99": timing.p99 * 1e6})
}

/// Prints a JSON object of results, and adds the program's version, the date and the processor.
#[allow(clippy::disallowed_methods, reason = "the date of a measurement")]
pub(super) fn print_results(mut results: Value) -> Result<(), CommandError> {
    results["version"] = json!(env!("CARGO_PKG_VERSION"));
    results["commit"] = json!(build_info::commit());
    results["date"] = json!(humantime::format_rfc3339_seconds(SystemTime::now()).to_string());
    results["processor"] = json!(processor());
    print_json(&results)
}

/// The model of the processor, or its architecture where the system names no model.
fn processor() -> String {
    let info = std::fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
    let model = info
        .lines()
        .find_map(|line| line.strip_prefix("model name")?.split_once(':'));
    model
        .map_or(std::env::consts::ARCH, |(_, name)| name.trim())
        .to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::assert_fits_80_columns;

    #[test]
    fn warning_gives_its_reason_in_two_lines() {
        assert_eq!(busy_warning(Rounds::default()), None);
        for (interference, figure) in [
            (Interference::Preempted { cpu_share: 0.25 }, "75 %"),
            (Interference::Uneven { slowdown: 2.5 }, "2.5×"),
        ] {
            let rounds = Rounds {
                count: 5,
                interference: Some(interference),
            };
            let warning = format!("warning: {}", busy_warning(rounds).unwrap());
            assert!(warning.contains(figure), "{warning}");
            assert_eq!(warning.lines().count(), 2);
            assert_fits_80_columns(&warning);
        }
    }
}
