//! Numbers in messages.

/// An integer with thousands separators: `4,712,658`.
pub fn count(number: u64) -> String {
    match number {
        ..1_000 => number.to_string(),
        _ => format!("{},{:03}", count(number / 1_000), number % 1_000),
    }
}

/// A number of things, with thousands separators: `1 batch`, `1,441 batches`.
pub fn counted(number: u64, thing: &str) -> String {
    let ending = match number {
        1 => "",
        _ if thing.ends_with("ch") => "es",
        _ => "s",
    };
    format!("{} {thing}{ending}", count(number))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_have_separators_and_nouns_their_plural() {
        assert_eq!(counted(0, "table"), "0 tables");
        assert_eq!(counted(1, "batch"), "1 batch");
        assert_eq!(counted(1_000_040, "batch"), "1,000,040 batches");
    }
}
