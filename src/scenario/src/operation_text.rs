//! Parses an [`Operation`] from the text of the flag `--do`, such as `restart-node node2 down 30s`.
//! The words become the same table that a scenario file would have. Most of the code is there to
//! suggest what the user meant after a mistake.

use std::str::FromStr;

use leasehold_text::duration;
use serde_json::{Map, Value};

use crate::{Action, Operation, Parameter, ScenarioError, TableError, did_you_mean, from_table};

/// The settings that every action takes.
const COMMON_SETTINGS: [&str; 4] = ["at", "every", "on", "after"];

/// Parses an action and its settings, such as `restart-node node2 down 30s at 1m`. The default of
/// `at` is 0.
impl FromStr for Operation {
    type Err = ScenarioError;

    fn from_str(text: &str) -> Result<Self, ScenarioError> {
        parse(text).map_err(ScenarioError::Invalid)
    }
}

fn parse(text: &str) -> Result<Operation, String> {
    let words: Vec<_> = text.split_whitespace().collect();
    let Some((name, words)) = words.split_first() else {
        return Err(
            "expected an action, then settings with their values, such as `pause-driver for 3s`"
                .to_owned(),
        );
    };
    let action = parse_action(name)?;
    let mut table = Map::new();
    for (name, value) in parse_settings(action, words)? {
        if table
            .insert(name.to_owned(), parse_value(name, value)?)
            .is_some()
        {
            return Err(format!("`{name}` is given twice: remove one"));
        }
    }
    table.insert("do".to_owned(), action.name().into());
    table.entry("at").or_insert("0s".into());
    from_table(&table).map_err(|TableError { key, reason }| match key {
        Some(key) => format!("{key}: {reason}"),
        None => reason,
    })
}

fn parse_action(name: &str) -> Result<Action, String> {
    let action = Action::ALL
        .iter()
        .find(|action| action.name().eq_ignore_ascii_case(name));
    action.copied().ok_or_else(|| {
        let mut names: Vec<_> = Action::ALL.iter().map(|action| action.name()).collect();
        let hint = did_you_mean("\n", name, names.iter().copied());
        names.sort_unstable();
        format!(
            "there is no action `{name}`; the actions are {}{hint}",
            names.join(", ")
        )
    })
}

/// Splits the words after the action into pairs of a setting's name and its value. If the user has
/// left out a name, the error guesses it and suggests the corrected operation.
fn parse_settings<'a>(
    action: Action,
    words: &[&'a str],
) -> Result<Vec<(&'a str, &'a str)>, String> {
    let mut settings = Vec::new();
    let mut unnamed = None;
    let mut rest = words;
    while let [word, following @ ..] = rest {
        if let Some((name, value)) = word.split_once('=').filter(|(name, _)| is_setting(name)) {
            return Err(format!("a setting has no `=`: write `{name} {value}`"));
        }
        if *word == "do" || Action::ALL.iter().any(|action| action.name() == *word) {
            return Err("an operation has one action: repeat --do for another".to_owned());
        }
        if is_setting(word) {
            let [value, following @ ..] = following else {
                return Err(format!("`{word}` needs a value after it"));
            };
            settings.push((*word, *value));
            rest = following;
            continue;
        }
        // The name of the first setting can be left out if that is a process.
        let process = action.parameters().first().filter(|parameter| {
            settings.is_empty() && parameter.is_process() && !is_duration(word)
        });
        // The word is either a value without a name, or a misspelled name. It is a value if it has
        // a digit, which no name has, or if no value follows it.
        let is_value = word.contains(|character: char| character.is_ascii_digit())
            || following.first().is_none_or(|next| is_setting(next));
        let name = match process {
            Some(parameter) if is_value || words.len() % 2 == 1 => parameter.name(),
            _ if is_value => {
                unnamed = unnamed.or(Some(word));
                let is_free = |name: &str| {
                    !words.contains(&name) && settings.iter().all(|(other, _)| *other != name)
                };
                guess_setting(action, word, is_free).ok_or_else(|| {
                    let accepted = action.describe_settings();
                    format!("`{word}` belongs to no setting: `{action}` takes {accepted}")
                })?
            }
            _ => return Err(describe_unknown_setting(action, word)),
        };
        settings.push((name, *word));
        rest = following;
    }
    let Some(value) = unnamed else {
        return Ok(settings);
    };
    let mut corrected = vec![action.name()];
    for (index, (name, value)) in settings.into_iter().enumerate() {
        if index > 0 || name != Parameter::Node.name() {
            corrected.push(name);
        }
        corrected.push(value);
    }
    Err(format!(
        "`{value}` needs the name of its setting\ndid you mean `{}`?",
        corrected.join(" ")
    ))
}

fn is_setting(word: &str) -> bool {
    COMMON_SETTINGS.contains(&word) || Parameter::named(word).is_some()
}

fn is_duration(word: &str) -> bool {
    word.ends_with(char::is_alphabetic) && duration::parse(word.trim_start_matches('-')).is_ok()
}

/// Guesses which setting a value without a name was meant for. That is the first setting of the
/// action that is not given yet, and that takes this kind of value: a duration, a number or a text.
fn guess_setting(
    action: Action,
    value: &str,
    is_free: impl Fn(&str) -> bool,
) -> Option<&'static str> {
    let is_time = is_duration(value);
    let is_number = value.trim_end_matches('%').parse::<f64>().is_ok();
    let fitting = action
        .parameters()
        .iter()
        .filter(|parameter| parameter.is_time() == is_time && parameter.is_number() == is_number);
    let mut names: Vec<_> = fitting.map(|parameter| parameter.name()).collect();
    if is_time {
        names.push("at");
    }
    names.into_iter().find(|name| is_free(name))
}

fn describe_unknown_setting(action: Action, name: &str) -> String {
    let own = action.parameters().iter().map(|parameter| parameter.name());
    format!(
        "`{action}` has no `{name}`: it takes {}{}",
        action.describe_settings(),
        did_you_mean("\n", name, own.chain(COMMON_SETTINGS))
    )
}

/// Converts a word to the type that the setting has in a scenario file, which is a number or a
/// string.
fn parse_value(name: &str, value: &str) -> Result<Value, String> {
    if !Parameter::named(name).is_some_and(Parameter::is_number) {
        return Ok(value.into());
    }
    value.parse::<i64>().map(Value::from).map_err(|_| {
        let example = value.trim_end_matches('%').parse().unwrap_or(2);
        format!("`{value}` is not a whole number: write for example `{name} {example}`")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_process_needs_no_name() {
        for (short, long) in [
            ("crash-node east at 1s", "crash-node at 1s node east"),
            ("crash-node 7", "crash-node node 7"),
            ("cut drivers to node1", "cut from drivers to node1"),
            ("pause-driver standby", "pause-driver target standby"),
        ] {
            assert_eq!(parse(short), Ok(parse(long).unwrap()));
        }
    }

    #[test]
    fn errors_lead_to_what_was_meant() {
        for (text, advice) in [
            ("kill-node node2", "mean `crash-node`?"),
            ("kill-leader", "mean `crash-driver`?"),
            ("stall-store 10s", "mean `stall-store for 10s`?"),
            ("pause-node 3s", "mean `pause-node for 3s`?"),
            ("crash-node node2 30s", "mean `crash-node node2 at 30s`?"),
            ("crash-node at 3s node2", "`crash-node at 3s node node2`?"),
            ("create-tables 10", "mean `create-tables count 10`?"),
            ("cut node1 driver1", "mean `cut from node1 to driver1`?"),
            ("drop percent 50%", "`percent 50`"),
            ("pause-node fro 3s", "mean `for`?"),
            ("pause-node for=3s", "write `for 3s`"),
            ("pause-node node1 for", "`for` needs a value after it"),
            ("crash-node node1 node2", "takes `at`, `every`, `node`"),
            ("crash-driver point after-rite", "mean `after-write`?"),
            ("create-tables count -1", "got `-1`"),
        ] {
            let error = parse(text).unwrap_err();
            assert!(error.ends_with(advice), "{text}: {error}");
        }
    }
}
