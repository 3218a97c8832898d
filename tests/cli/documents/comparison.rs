//! Comparison of an output with the one that a document shows.

/// Stands for any text in a line. Alone on a line, it stands for any lines.
const ELLIPSIS: char = '…';

/// Alone on a line, it stands for the rest of the output after Ctrl-C.
pub const INTERRUPT: &str = "^C";

const TIME_UNITS: [&str; 8] = ["ns", "µs", "ms", "s", "m", "h", "d", "days"];

/// The figures that may differ from those of the document.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Varying {
    /// The output of a simulation must match character by character.
    Nothing,
    /// Figures with a unit of time or with decimals, ratios, and numbers of rounds. Other figures
    /// are the same in each run.
    Measurements,
    All,
}

/// Whether an output is as expected.
pub fn matches(expected: &[String], output: &[String], varying: Varying) -> bool {
    match expected {
        [] => output.is_empty(),
        [line, expected @ ..] if is_ellipsis(line) => {
            (0..=output.len()).any(|skipped| matches(expected, &output[skipped..], varying))
        }
        [line, expected @ ..] => output.split_first().is_some_and(|(first, output)| {
            line_matches(line, first, varying) && matches(expected, output, varying)
        }),
    }
}

/// What the document should show for an output: its own lines as far as they match, with `…` at the
/// same places.
pub fn corrected(expected: &[String], output: &[String], varying: Varying) -> Vec<String> {
    let mut corrected = Vec::new();
    let mut output = output;
    let mut sections = expected.split(is_ellipsis).peekable();
    let mut ellipses = expected.iter().filter(|line| is_ellipsis(line));
    while let Some(section) = sections.next() {
        let is_last = sections.peek().is_none();
        let max_skipped = if corrected.is_empty() {
            0
        } else {
            output.len().saturating_sub(section.len())
        };
        let similarity = |skipped: usize| -> usize {
            let lines = section.iter().zip(&output[skipped..]);
            lines.map(|(old, new)| common_words(old, new)).sum()
        };
        let skipped = (0..=max_skipped)
            .max_by_key(|&skipped| {
                let preferred = if is_last {
                    skipped
                } else {
                    max_skipped - skipped
                };
                (similarity(skipped), preferred)
            })
            .unwrap_or(0);
        output = &output[skipped..];
        let length = if is_last {
            output.len()
        } else {
            section.len().min(output.len())
        };
        let (lines, rest) = output.split_at(length);
        output = rest;
        for (index, line) in lines.iter().enumerate() {
            let old = section.get(index);
            let old = old.filter(|old| line_matches(old, line, varying));
            corrected.push(old.unwrap_or(line).clone());
        }
        corrected.extend(ellipses.next().cloned());
    }
    corrected
}

fn common_words(old: &str, new: &str) -> usize {
    let new = form(new, Varying::All);
    let old = form(old, Varying::All);
    let is_common = |word: &&str| new.split(' ').any(|other| other == *word);
    old.split(' ').filter(is_common).count()
}

/// Whether a line stands for any lines.
fn is_ellipsis(line: &String) -> bool {
    line.chars().eq([ELLIPSIS]) || line == INTERRUPT
}

fn line_matches(expected: &str, line: &str, varying: Varying) -> bool {
    let mut parts = expected.split(ELLIPSIS).map(|part| form(part, varying));
    let line = form(line, varying);
    let Some(mut rest) = line.strip_prefix(&parts.next().unwrap_or_default()) else {
        return false;
    };
    let Some(end) = parts.next_back() else {
        return rest.is_empty();
    };
    for part in parts {
        let Some((_, after)) = rest.split_once(&part) else {
            return false;
        };
        rest = after;
    }
    rest.ends_with(&end)
}

/// A line with `0` in place of each figure that varies. If any can vary, so can the number of
/// spaces.
fn form(line: &str, varying: Varying) -> String {
    if varying == Varying::Nothing {
        return line.to_owned();
    }
    let is_unit = |token: &&str| TIME_UNITS.contains(token);
    // The direction of a ratio of times varies with the times.
    let line = line
        .replace("about equal", "1× faster")
        .replace("× slower", "× faster");
    let tokens = tokens(line.trim());
    let mut rest = &tokens[..];
    let mut form = String::new();
    while let [token, more @ ..] = rest {
        rest = more;
        if !token.starts_with(|c: char| c.is_ascii_hexdigit())
            || !token.contains(|c: char| c.is_ascii_digit())
        {
            form.push_str(token);
            continue;
        }
        match more {
            [unit, more @ ..] | [" ", unit, more @ ..] if is_unit(unit) => {
                rest = more;
                // `1m 6s` is one figure.
                let before = form.strip_suffix("0s ").map(str::len);
                form.truncate(before.unwrap_or(form.len()));
                form.push_str("0s");
            }
            ["×", ..] | [" ", "rounds", ..] => form.push('0'),
            _ if varying == Varying::Measurements && !token.contains('.') => form.push_str(token),
            [" ", "byte" | "bytes" | "kB" | "MB" | "GB", more @ ..] if varying == Varying::All => {
                rest = more;
                form.push_str("0 kB");
            }
            [" ", word, more @ ..] if word.starts_with(char::is_alphabetic) => {
                rest = more;
                // `1 lease`, `2 leases`.
                let word = word.trim_end_matches('s').trim_end_matches('e');
                form.extend(["0 ", word]);
            }
            _ => form.push('0'),
        }
    }
    form
}

/// Splits a line into figures, words and other characters. Of a repeated character, as in a bar, it
/// returns one.
fn tokens(mut line: &str) -> Vec<&str> {
    let mut tokens = Vec::new();
    while let Some(first) = line.chars().next() {
        let length =
            |is_part: &dyn Fn(char) -> bool| line.find(|c| !is_part(c)).unwrap_or(line.len());
        let number = length(&|c| c.is_ascii_digit() || ",.:".contains(c));
        let number = line[..number].trim_end_matches([',', '.', ':']).len();
        // Dates, hashes and ids.
        let id = length(&|c| c.is_ascii_hexdigit() || c == '-');
        let is_id = id >= 8 && line[..id].contains(|c: char| c.is_ascii_digit());
        let repeated = length(&|c| c == first || (c.is_whitespace() && first.is_whitespace()));
        let (token, length) = match first {
            _ if first.is_ascii_alphanumeric() && is_id => (id.max(number), id.max(number)),
            _ if first.is_ascii_digit() => (number, number),
            _ if first.is_alphabetic() => {
                let word = length(&char::is_alphabetic);
                (word, word)
            }
            _ => (first.len_utf8(), repeated),
        };
        tokens.push(&line[..token]);
        line = &line[length..];
    }
    tokens
}

#[test]
fn words_must_match_but_figures_can_differ() {
    let lines = |text: &str| -> Vec<_> { text.lines().map(str::to_owned).collect() };
    let document = lines(
        "node   leases  share\nnode1      12  4.5 %\n…\n1m 6s for 1 lease: trace 964a4cd06db99af3",
    );
    let output = lines(
        "node    leases  share\nnode2   1,200  10.5 %\nnode3  1  0 %\n\n8.25 ms for 2 leases: trace 1e1e1e1e1e1e1e1e",
    );
    assert!(matches(&document, &output, Varying::All));
    assert!(!matches(&document, &output, Varying::Measurements));
    assert_eq!(corrected(&document, &output, Varying::All), document);

    for (old, new) in [
        ("share", "part"),
        ("%", ""),
        ("node    leases  share\n", ""),
        ("trace", "…"),
    ] {
        let changed = lines(&output.join("\n").replace(old, new));
        assert!(!matches(&document, &changed, Varying::All), "{old}");
    }
    let renamed = lines(&output.join("\n").replace("leases  share", "groups  part"));
    let corrected = corrected(&document, &renamed, Varying::All);
    assert_eq!(corrected[0], "node    groups  part");
    assert_eq!(corrected[1..], document[1..]);
}

#[test]
fn ratios_and_rounds_are_measurements_but_sizes_are_not() {
    let is_accepted = |line| {
        line_matches(
            "126,503 990 µs 9.8× in 301 rounds",
            line,
            Varying::Measurements,
        )
    };
    assert!(is_accepted("126,503 1.1 ms 11× in 87 rounds"));
    assert!(!is_accepted("126,504 990 µs 9.8× in 301 rounds"));
}

#[test]
fn direction_is_a_measurement_for_times_but_not_for_sizes() {
    let is_accepted = |line| line_matches("37× smaller 1.2× faster", line, Varying::Measurements);
    assert!(is_accepted("37× smaller 1.1× slower"));
    assert!(is_accepted("37× smaller about equal"));
    assert!(!is_accepted("37× larger 1.2× faster"));
}

#[test]
fn simulated_times_must_be_exact() {
    let is_accepted = |line| line_matches("at 30.063 s; … on 2 threads", line, Varying::Nothing);
    assert!(is_accepted("at 30.063 s; 1.7 s on 2 threads"));
    assert!(!is_accepted("at 30.064 s; 1.7 s on 2 threads"));
}
