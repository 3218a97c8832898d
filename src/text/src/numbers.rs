//! Formats counts, decimal numbers, percentages, ratios and sizes, so that all reports round and
//! word them in the same way.

/// Two figures count as equal if the larger one is less than this multiple of the smaller one.
const MIN_RATIO: f64 = 1.05;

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

/// A number with `digits` decimal places and thousands separators.
pub fn decimal(number: f64, digits: usize) -> String {
    let text = format!("{number:.digits$}");
    match text.split_once('.') {
        Some((whole, fraction)) => match whole.parse() {
            Ok(whole) => format!("{}.{fraction}", count(whole)),
            Err(_) => text,
        },
        None => text.parse().map_or(text, count),
    }
}

/// A percentage with one decimal: `2.5 %`. A small one gets more, so that it does not look like 0,
/// and one from 100 has none.
pub fn percent(value: f64) -> String {
    let digits = match value.abs() {
        0.0 | 99.95.. => 0,
        0.095.. => 1,
        0.0095.. => 2,
        0.000_95.. => 3,
        _ => return "<0.001 %".to_owned(),
    };
    format!("{} %", decimal(value, digits))
}

/// The share of `part` in `total`, as a [`percent`]age. It is 0 if the total is 0.
pub fn share(part: u64, total: u64) -> String {
    percent(100.0 * part as f64 / total.max(1) as f64)
}

/// The change from `old` to `new` as a [`percent`]age with its sign: `+2.5 %`. A dash if only `old`
/// is 0.
pub fn growth(old: f64, new: f64) -> String {
    if old == new {
        return percent(0.0);
    }
    if old <= 0.0 {
        return "-".to_owned();
    }
    let sign = if new > old { '+' } else { '-' };
    format!("{sign}{}", percent(100.0 * (new - old).abs() / old))
}

/// A ratio with two or three significant digits: `0.85×`, `4.5×`, `29×`, `42,500×`. A dash if it is
/// not a positive number.
pub fn factor(ratio: f64) -> String {
    if !ratio.is_finite() || ratio <= 0.0 {
        return "-".to_owned();
    }
    let number = if ratio < 0.0995 {
        decimal(ratio, 3)
    } else if ratio < 0.995 {
        decimal(ratio, 2)
    } else if ratio < 9.95 {
        decimal(ratio, 1)
    } else {
        let unit = 10_f64.powf((ratio.log10().floor() - 2.0).max(0.0));
        decimal((ratio / unit).round() * unit, 0)
    };
    format!("{number}×")
}

/// Describes a value relative to a baseline, such as `4.5× faster`. The word is `less` if the value
/// is below the baseline, and otherwise `more`, so the printed ratio is never below 1. `None` if
/// the two are about equal.
fn compare(value: f64, baseline: f64, less: &str, more: &str) -> Option<String> {
    let (ratio, word) = if value < baseline {
        (baseline / value, less)
    } else {
        (value / baseline, more)
    };
    (!are_about_equal(value, baseline)).then(|| format!("{} {word}", factor(ratio)))
}

/// Whether two figures are so close that a report calls them "about equal".
pub fn are_about_equal(a: f64, b: f64) -> bool {
    a == b || a.max(b) / a.min(b) < MIN_RATIO
}

/// Compares a size with a baseline: `29× smaller`, `2.0× larger` or `about equal`.
pub fn size_ratio(bytes: usize, baseline: usize) -> String {
    compare(bytes as f64, baseline as f64, "smaller", "larger")
        .unwrap_or_else(|| "about equal".to_owned())
}

/// Compares a time with a baseline: `4.5× faster`, `16× slower` or `about equal`.
pub fn time_ratio(time: f64, baseline: f64) -> String {
    compare(time, baseline, "faster", "slower").unwrap_or_else(|| "about equal".to_owned())
}

/// Compares a size with the size in the naive format: `29× smaller than naive`.
pub fn against_naive(bytes: u64, naive_bytes: u64) -> String {
    let [bytes, naive_bytes] = [bytes, naive_bytes].map(|bytes| bytes.max(1) as f64);
    match compare(bytes, naive_bytes, "smaller", "larger") {
        Some(ratio) => format!("{ratio} than naive"),
        None => "about as large as naive".to_owned(),
    }
}

/// A number of bytes with a unit: `4.71 MB`.
pub fn bytes(mut number: f64) -> String {
    for unit in ["bytes", "kB", "MB", "GB", "TB"] {
        if number < 1000.0 {
            let digits = if unit == "bytes" { 0 } else { 2 };
            return format!("{number:.digits$} {unit}");
        }
        number /= 1000.0;
    }
    format!("{number:.2} PB")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::duration::rounded_time;

    #[test]
    fn numbers_have_thousands_separators_and_plurals() {
        assert_eq!(count(4_712_658), "4,712,658");
        assert_eq!(counted(0, "lease"), "0 leases");
        assert_eq!(counted(1, "batch"), "1 batch");
        assert_eq!(counted(1_441, "batch"), "1,441 batches");
        assert_eq!(decimal(1234.567, 1), "1,234.6");
        assert_eq!(decimal(0.5, 2), "0.50");
    }

    #[test]
    fn factor_has_two_or_three_digits() {
        let texts = [0.034, 0.85, 4.52, 9.96, 29.1, 842.4, 42_548.0, f64::NAN].map(factor);
        assert_eq!(texts.join(" "), "0.034× 0.85× 4.5× 10× 29× 842× 42,500× -");
    }

    #[test]
    fn comparison_with_naive_has_a_direction() {
        assert_eq!(against_naive(100, 2_910), "29× smaller than naive");
        assert_eq!(against_naive(1_001, 1_000), "about as large as naive");
        assert_eq!(against_naive(300, 100), "3.0× larger than naive");
    }

    #[test]
    fn ratio_is_never_below_1() {
        let times = [16.0, 1.02, 0.98, 0.25].map(|time| time_ratio(time, 1.0));
        assert_eq!(
            times,
            ["16× slower", "about equal", "about equal", "4.0× faster"]
        );
        assert_eq!(size_ratio(200, 100), "2.0× larger");
    }

    #[test]
    fn time_is_rounded_before_its_unit_is_chosen() {
        let texts = [4e-7, 9.96e-6, 160.4e-6, 999.6e-6, 0.0214, 1.94].map(rounded_time);
        assert_eq!(
            texts.join(", "),
            "400 ns, 10 µs, 160 µs, 1.0 ms, 21 ms, 1.9 s"
        );
    }

    #[test]
    fn bytes_have_a_unit() {
        assert_eq!(bytes(999.0), "999 bytes");
        assert_eq!(bytes(4_712_658.0), "4.71 MB");
        assert_eq!(bytes(2e18), "2000.00 PB");
    }

    #[test]
    fn numbers_have_separators_and_nouns_their_plural() {
        assert_eq!(counted(0, "table"), "0 tables");
        assert_eq!(counted(1, "batch"), "1 batch");
        assert_eq!(counted(1_000_040, "batch"), "1,000,040 batches");
    }

    #[test]
    fn growth_is_never_rounded_to_nothing() {
        for (new, text) in [
            (1e6, "0 %"),
            (1_025_000.0, "+2.5 %"),
            (896_000.0, "-10.4 %"),
            (1_000_500.0, "+0.05 %"),
            (1_000_040.0, "+0.004 %"),
            (1_000_001.0, "+<0.001 %"),
            (13e6, "+1,200 %"),
        ] {
            assert_eq!(growth(1e6, new), text);
        }
        assert_eq!(growth(0.0, 1.0), "-");
    }
}
