//! Parses a whole number in a user's table, as a script or a spreadsheet has written it.

/// Above this, a number with a fraction or an exponent can't be converted exactly.
const MAX_EXACT: f64 = (1_u64 << 53) as f64;

/// Parses a whole number from 0, such as `1200`, `1200.0` or `1.2E+03`. Refuses `1.000`, because
/// its point may separate thousands.
#[inline]
pub fn parse(text: &str) -> Option<u64> {
    text.parse().ok().or_else(|| parse_decimal(text))
}

fn parse_decimal(text: &str) -> Option<u64> {
    if let Some((whole, decimals)) = text.split_once('.')
        && (1..=3).contains(&whole.len())
        && decimals.len() == 3
        && decimals.bytes().all(|byte| byte.is_ascii_digit())
    {
        return None;
    }
    let number: f64 = text.parse().ok()?;
    let is_whole = (0.0..MAX_EXACT).contains(&number) && number.fract() == 0.0;
    is_whole.then_some(number as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_unambiguous_whole_numbers_are_read() {
        for text in ["1200", "1200.0", "1200.000", "1.2e3", "1.20E+03"] {
            assert_eq!(parse(text), Some(1_200), "{text}");
        }
        assert_eq!(parse("18446744073709551615"), Some(u64::MAX));
        for text in ["", "-1", "1.5", "1.000", "1,200", "1e20", "NaN", "inf"] {
            assert_eq!(parse(text), None, "{text}");
        }
    }
}
