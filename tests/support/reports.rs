//! Reads and checks the reports that the commands print.

use serde_json::Value;

/// The values of one field in an array of objects.
pub fn column(rows: &Value, name: &str) -> Value {
    let rows = rows.as_array().unwrap().iter();
    rows.map(|row| row[name].clone()).collect()
}

#[track_caller]
pub fn assert_fits_80_columns(text: &str) {
    assert!(
        text.lines().all(|line| line.chars().count() <= 80),
        "{text}"
    );
}

/// Asserts that a measurement says whether the machine was busy. It can be too short for that only
/// if it has ended early, at the maximum number of rounds.
#[track_caller]
pub fn assert_load_is_judged(measurement: &Value) {
    const MAX_ROUNDS: u64 = 301;
    let rounds = measurement["rounds"].as_u64().unwrap();
    let was_busy = measurement.get("machine_was_busy").unwrap();
    assert!(
        was_busy.is_boolean() || (was_busy.is_null() && rounds == MAX_ROUNDS),
        "{measurement}"
    );
}
