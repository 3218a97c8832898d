//! How given settings combine with the stored ones.

use std::time::Duration;

use leasehold_metadata::config::stored::{continue_with, to_layer};
use leasehold_metadata::config::{Origin, Settings};
use leasehold_metadata::start::InitRequest;
use leasehold_metastorage::memory::MemoryStore;
use serde_json::{Value, json};

use crate::support::{catalog, flags, init};

/// The settings of a cluster that was created with these values.
fn stored(values: Value) -> Settings {
    let store = MemoryStore::new();
    let request = InitRequest {
        settings: flags(values).config_values(),
        ..InitRequest::default()
    };
    init(&store, &request).unwrap();
    to_layer(catalog(&store).record())
}

#[test]
fn only_a_flag_or_a_settings_file_shortens_a_retention() {
    let known = stored(json!({"retain": "7d", "retain-sizes": "90d"}));
    let unknown = Settings::default();
    for (stored, retain, origin, days) in [
        (&known, "1d", Origin::BuiltIn, Some(7)),
        (&known, "1d", Origin::File, Some(7)),
        (&known, "1d", Origin::Config, Some(1)),
        (&unknown, "1d", Origin::File, None),
        (&unknown, "1d", Origin::BuiltIn, None),
        (&unknown, "1d", Origin::Flag, Some(1)),
        (&unknown, "50d", Origin::Flag, Some(50)),
    ] {
        let mut given = Settings::default();
        given.set("retain", retain, origin);
        let kept = continue_with(stored, &given).unwrap();
        let store = kept.to_config().unwrap().store;
        assert_eq!(
            (!kept.is_assumed("retain")).then_some(store.retain.as_secs() / 86_400),
            days
        );
        assert!(*stored == unknown || store.retain_sizes.as_secs() == 90 * 86_400);
    }
}

#[test]
fn stored_default_follows_the_lease_interval_but_a_chosen_value_stays() {
    for (first, tick_ms) in [
        (json!({"lease-interval": "4s"}), 500),
        (json!({"lease-interval": "4s", "tick": "400ms"}), 400),
    ] {
        let given = flags(json!({"lease-interval": "10s"}));
        let settings = continue_with(&stored(first), &given).unwrap();
        assert_eq!(
            settings.to_config().unwrap().timings.tick,
            Duration::from_millis(tick_ms)
        );
    }
}

#[test]
fn stored_value_of_the_wrong_type_is_named() {
    let mut settings = Settings::default();
    settings.set("tables", "many", Origin::Stored);
    let error = settings.to_config().unwrap_err().to_string();
    assert_eq!(error, "stored tables: `many` is not a number");
}
