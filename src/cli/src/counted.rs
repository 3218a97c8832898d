//! Numbers of things as text.

use indicatif::HumanCount;

/// An integer with thousands separators: `4,712,658`.
pub(crate) fn count(number: u64) -> String {
    HumanCount(number).to_string()
}

/// A number of things, with thousands separators: `1 batch`, `1,441 batches`.
pub(crate) fn counted(number: u64, thing: &str) -> String {
    let ending = match number {
        1 => "",
        _ if thing.ends_with("ch") => "es",
        _ => "s",
    };
    format!("{} {thing}{ending}", count(number))
}
