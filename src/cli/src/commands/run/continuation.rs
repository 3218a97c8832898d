//! What `leasehold run` tells the user about the stored scenario.
//!
//! `run` keeps its scenario and its progress in the store, so a later run on the same data
//! directory continues where the last one stopped. The functions here describe such a start: how
//! far the scenario has got, whether it has already ended, and whether its file has changed.

use std::time::Duration;

use leasehold_format::model::time::MILLISECOND;
use leasehold_scenario::{PreviousScenario, SimulationStart, Source};
use leasehold_text::duration::{elapsed_text, short_duration};

use crate::commands::scenarios;
use crate::output::{counted, first_names, wrapped_text};

/// The source of the scenario, if the start continues the stored one.
fn continued_source(plan: &SimulationStart) -> Option<&Source> {
    let source = plan.definition.source.as_ref();
    source.filter(|_| plan.previous == PreviousScenario::Continued)
}

/// How far `run` has got in its scenario. The default value stands for a run without a scenario.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Position {
    /// The cluster time that the scenario has run so far.
    pub reached: Duration,
    /// The cluster time for which the scenario still stands still, so that the driver of a
    /// continued run can start.
    pub pause: Duration,
    /// The length of the scenario, if it has one.
    pub duration: Option<Duration>,
}

impl Position {
    /// Where in its scenario the run starts.
    pub(crate) fn at_start(plan: &SimulationStart) -> Self {
        Self {
            reached: plan.progress.position,
            pause: plan.progress.pause,
            duration: plan.scenario.duration,
        }
    }

    /// The position after this much more cluster time.
    pub(crate) fn after(self, elapsed: Duration) -> Self {
        Self {
            reached: self
                .reached
                .saturating_add(elapsed.saturating_sub(self.pause)),
            pause: self.pause.saturating_sub(elapsed),
            duration: self.duration,
        }
    }

    pub(crate) fn has_ended(self) -> bool {
        // The status rounds the time of a run down to whole milliseconds.
        let left = self.duration.map(|end| end.saturating_sub(self.reached));
        left.is_some_and(|left| left < MILLISECOND)
    }
}

/// What the user can do if the stored scenario has ended. `None` if the run has something left to
/// do.
pub(crate) fn describe_end(plan: &SimulationStart) -> Option<String> {
    let source = continued_source(plan).filter(|_| plan.progress.has_ended(&plan.scenario))?;
    let sentence = wrapped_text(&format!(
        "The scenario {} has already ended, after {}. Nothing was changed.",
        source.name,
        short_duration(plan.scenario.duration?)
    ));
    Some(format!(
        "{sentence}\n\
         To go on past its end, with its repeating operations, add --for.\n\
         To run the cluster without it, use --end-operations and name no scenario.\n\
         To run it again, name it and choose another directory with --data."
    ))
}

/// A warning if the file of the continued scenario has changed since the scenario was started.
/// `flags` are the keys that the file may have besides its settings.
pub(crate) fn describe_changed_file(plan: &SimulationStart, flags: &[&str]) -> Option<String> {
    let source = continued_source(plan)?;
    let checksum = source.checksum?;
    // A missing file is no reason to warn, because the store has the whole scenario.
    let path = source.path.as_ref().filter(|path| path.is_file())?;
    let file = scenarios::load(path.to_str()?, flags);
    if file.is_ok_and(|file| Source::checksum_of(&file.settings) == checksum) {
        return None;
    }
    let advice = wrapped_text(
        "The cluster keeps the stored version. To start the new version from its beginning, name the file and add \
         --end-operations.",
    );
    let name = &source.name;
    Some(format!("{name} has changed since it was started\n{advice}"))
}

/// The notes about the stored scenario with which a run starts.
pub(crate) fn describe_start(plan: &SimulationStart) -> Vec<String> {
    let mut notes = Vec::new();
    match &plan.previous {
        PreviousScenario::Missing | PreviousScenario::OnlyWorld => {}
        PreviousScenario::Ended {
            name,
            position,
            has_remaining_operations,
        } => {
            let mut note = format!("ending the scenario {name} at {}", elapsed_text(*position));
            if *has_remaining_operations {
                note += ": its remaining operations are dropped";
            }
            notes.push(note);
            if let Some(source) = &plan.definition.source {
                let name = &source.name;
                notes.push(format!("starting the scenario {name} from its beginning"));
            }
        }
        PreviousScenario::Continued => notes.extend(describe_position(plan)),
    }
    for operation in &plan.interrupted {
        notes.push(format!(
            "`{operation}` was going on when the run stopped, and ends early"
        ));
    }
    for (state, nodes) in [
        ("still down", &plan.progress.crashed),
        ("starting again", &plan.restarted),
    ] {
        let names: Vec<_> = nodes.iter().map(ToString::to_string).collect();
        if !names.is_empty() {
            let names = first_names(&names);
            notes.push(format!("{state} after `crash-node`: {names}"));
        }
    }
    notes.iter().map(|note| wrapped_text(note)).collect()
}

fn describe_position(plan: &SimulationStart) -> Option<String> {
    let name = &continued_source(plan)?.name;
    let position = elapsed_text(plan.progress.position);
    let place = match plan.scenario.duration {
        Some(duration) if plan.progress.has_ended(&plan.scenario) => {
            format!("{position} (it ended at {})", short_duration(duration))
        }
        Some(duration) => format!("{position} of {}", short_duration(duration)),
        None => position,
    };
    let mut note = format!("continuing the scenario {name} at {place}");
    if plan.progress.executed > 0 {
        note += &format!(", after {}", counted(plan.progress.executed, "operation"));
    }
    Some(note)
}
