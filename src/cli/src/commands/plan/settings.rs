//! [`ListedSettings`]: the settings on which a forecast rests, as the terminal and the page list
//! them.

use leasehold_scenario::keys;
use leasehold_sim::plan::storage::Capacity;
use leasehold_text::duration::duration_text;

use crate::commands::plan::args::Plan;
use crate::output::basis::{Basis, SIMULATED};
use crate::output::{bytes, wrapped_list};

/// The settings on which the verdict depends most.
const MAIN_SETTINGS: [&str; 8] = [
    "model",
    "lease-interval",
    "max-skew",
    "detection",
    "format",
    "layout",
    "retain",
    "store-latency",
];

/// The sections of a scenario that a forecast uses. Their settings are listed if they are given.
const USED_SECTIONS: [&str; 7] = [
    "cluster", "timings", "failures", "store", "network", "clocks", "exchange",
];

pub(crate) struct ListedSetting {
    pub name: &'static str,
    /// The value, with `*` if it is assumed.
    pub value: String,
    /// Whether the answer without `--all` lists the setting.
    is_main: bool,
}

pub(crate) struct ListedSettings {
    pub settings: Vec<ListedSetting>,
    /// Assumptions that are not settings.
    pub notes: Vec<String>,
}

impl ListedSettings {
    /// Lists the settings in `names`, the other given settings that `--sweep` does not vary, and
    /// the inputs of the storage forecast.
    pub(crate) fn new(
        args: &Plan,
        basis: &Basis,
        names: &[&'static str],
        capacity: Capacity,
    ) -> Self {
        let is_swept = |name| args.sweep.as_ref().is_some_and(|sweep| sweep.varies(name));
        let others = keys()
            .filter(|key| USED_SECTIONS.contains(&key.section) || key.name == "balance")
            .map(|key| key.name)
            // `replace-after` decides whether partitions without another replica ever come back.
            .filter(|name| basis.settings.is_given(name) || *name == "replace-after")
            .filter(|name| !SIMULATED.contains(name) && !is_swept(*name));
        let all_names: Vec<_> = names.iter().copied().chain(others).collect();
        let mut settings: Vec<_> = basis
            .values(&all_names)
            .map(|(name, value)| ListedSetting {
                name,
                value,
                is_main: MAIN_SETTINGS.contains(&name),
            })
            .collect();
        settings.extend(args.storage_settings(capacity));
        Self {
            settings,
            notes: basis.notes(names).collect(),
        }
    }

    /// The main settings after their title, for the answer without `--all`.
    pub(crate) fn to_short_text(&self) -> String {
        let main = self.settings.iter().filter(|setting| setting.is_main);
        let title = "Settings (* means assumed):".to_owned();
        wrapped_list([title].into_iter().chain(main.map(ListedSetting::text)))
    }

    /// The last section of `--all`.
    pub(crate) fn to_text(&self) -> String {
        let settings = wrapped_list(self.settings.iter().map(ListedSetting::text));
        let notes: String = self.notes.iter().map(|note| format!("{note}\n")).collect();
        format!("Settings (* means assumed):\n{settings}\n{notes}")
    }
}

impl ListedSetting {
    pub(crate) fn text(&self) -> String {
        format!("{} {}", self.name, self.value)
    }
}

impl Plan {
    /// The limits of `capacity`, and the other flags of the storage forecast if they are given.
    fn storage_settings(&self, capacity: Capacity) -> Vec<ListedSetting> {
        let mut settings = Vec::new();
        let request = (self.max_request_bytes, capacity.max_request_bytes);
        let quota = (self.quota_bytes, capacity.quota_bytes);
        for (name, (given, limit)) in [("max-request-bytes", request), ("quota-bytes", quota)] {
            let size = limit.map_or("none".to_owned(), |limit| bytes(limit as f64));
            settings.push(ListedSetting {
                name,
                value: if given.is_some() { size } else { size + "*" },
                is_main: given.is_some(),
            });
        }
        let rate_text = |rate: f64| {
            if capacity.tables_per_day == Some(rate) {
                rate.to_string()
            } else {
                format!("{rate} (no effect)")
            }
        };
        let age = (!self.age.is_zero()).then(|| duration_text(self.age));
        for (name, value) in [
            ("tables-per-day", self.tables_per_day.map(rate_text)),
            ("zones-per-day", self.zones_per_day.map(rate_text)),
            ("age", age),
        ] {
            settings.extend(value.map(|value| ListedSetting {
                name,
                value,
                is_main: true,
            }));
        }
        settings
    }
}
