//! [`Unused`]: the flags and the keys of `--config` that have no effect on a report.
//!
//! `compare` has several reports, and each uses only some of the settings. It warns of the others
//! instead of ignoring them silently.

use std::collections::BTreeMap;

use leasehold_metadata::config::{Origin, Settings};
use leasehold_scenario::key_named;

use crate::args::user_settings::UserSettings;
use crate::output::{warn, wrapped_text};

/// Collects the flags and settings that have no effect on the chosen report. Those with the same
/// reason share one warning.
pub(crate) struct Unused<'a> {
    given: &'a UserSettings,
    /// The given settings that do have an effect.
    used: Settings,
    /// The names of the unused flags and settings, by reason. A reason completes the words "has no
    /// effect", for example "without --all".
    names: BTreeMap<String, Vec<String>>,
}

impl<'a> Unused<'a> {
    pub(crate) fn new(given: &'a UserSettings) -> Self {
        Self {
            given,
            used: given.settings.clone(),
            names: BTreeMap::new(),
        }
    }

    /// Whether a value that is given comes from the command line, and not from a file.
    pub(crate) fn is_flag(&self, name: &str) -> bool {
        match key_named(name) {
            Some(_) => self.given.settings.origin(name) == Origin::Flag,
            None => !self.given.other_keys.iter().any(|key| key == name),
        }
    }

    /// Notes that a given value has no effect.
    pub(crate) fn add(&mut self, name: &str, reason: &str) {
        self.used.remove(name);
        let names = self.names.entry(reason.to_owned()).or_default();
        names.push(name.to_owned());
    }

    /// Chooses one of the given alternatives, and notes that the others have no effect. The command
    /// line takes precedence over a file, and otherwise the first one is chosen.
    pub(crate) fn choose(&mut self, alternatives: &[(&'static str, bool)]) -> Option<&'static str> {
        let given = alternatives.iter().filter(|(_, is_given)| *is_given);
        let names: Vec<_> = given.map(|(name, _)| *name).collect();
        let flag = names.iter().find(|name| self.is_flag(name));
        let chosen = *flag.or(names.first())?;
        let reason = match chosen {
            "file" => "on a file or a directory".to_owned(),
            flag => format!("with --{flag}"),
        };
        for name in names.into_iter().filter(|name| *name != chosen) {
            self.add(name, &reason);
        }
        Some(chosen)
    }

    /// Prints the warnings, and returns what was given without the unused settings.
    pub(crate) fn warn(self) -> UserSettings {
        let file = self.given.config.as_deref().unwrap_or_default();
        for (reason, names) in &self.names {
            let (flags, keys): (Vec<_>, Vec<_>) = names.iter().partition(|name| self.is_flag(name));
            let flags: Vec<_> = flags.iter().map(|name| format!("--{name}")).collect();
            let keys: Vec<_> = keys.iter().map(|name| format!("`{name}`")).collect();
            warn_of("", &flags, reason);
            warn_of(&format!("{file}: "), &keys, reason);
        }
        UserSettings {
            settings: self.used,
            ..self.given.clone()
        }
    }
}

fn warn_of(place: &str, names: &[String], reason: &str) {
    const PREFIX: &str = "warning: ";
    let subject = match names {
        [] => return,
        [name] => format!("{name} has"),
        [others @ .., last] => format!("{} and {last} have", others.join(", ")),
    };
    // `warn` adds the prefix itself. It is included here only for the wrapping, because it takes up
    // room on the first line.
    let text = wrapped_text(&format!("{PREFIX}{place}{subject} no effect {reason}"));
    warn(text.strip_prefix(PREFIX).unwrap_or(&text));
}
