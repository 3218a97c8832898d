//! Reads and writes the TOML files of settings and scenarios. The parser walks the TOML itself
//! instead of leaving that to serde, because a setting may be at the top level or in its section,
//! and because each error should name its line.

use std::borrow::Cow;
use std::ops::Range;

use leasehold_exchange::message::{NAME_RULES, is_name};
use leasehold_format::model::ids::shorten;
use leasehold_metadata::catalog::setting::Key;
use leasehold_metadata::config::{Origin, Settings};
use leasehold_text::message::limit_message;
use leasehold_text::numbers::count;
use serde::Serialize;
use serde::de::{DeserializeOwned, IntoDeserializer};
use serde_json::{Value, json};
use toml::Spanned;
use toml::de::{DeTable, DeValue};

use crate::{
    Expectation, FileError, Operation, Scenario, ScenarioError, TableError, did_you_mean,
    from_table, key_named, keys,
};

/// The limit for the lines, list elements and tables of a file, because the TOML parser needs more
/// than 100 bytes of memory for each. It is enough for more than 100,000 operations.
const MAX_ITEMS: usize = 2_000_000;

/// The content of a file.
#[derive(Debug, Default)]
pub struct SettingsFile {
    /// The settings of the scenario.
    pub settings: Settings,
    /// Each setting that the file has, with its line number.
    pub lines: Vec<(&'static Key, usize)>,
    /// The keys of the file that are no settings of a scenario, but that the caller has allowed in
    /// `other_names`.
    pub others: Vec<OtherKey>,
}

/// A key at the top level that is no part of a scenario, such as `listen`.
#[derive(Debug)]
pub struct OtherKey {
    /// Its name.
    pub name: String,
    /// Its value.
    pub value: toml::Value,
    /// Its line, from 1.
    pub line: usize,
}

impl SettingsFile {
    /// Parses a file. A setting is at the top level or in its section. In keys, `_` is the same as
    /// `-`.
    ///
    /// # Errors
    /// If the text is not TOML, a value has the wrong type, or a key is neither a setting nor one
    /// of `other_names`.
    pub fn parse(text: &str, origin: Origin, other_names: &[&str]) -> Result<Self, FileError> {
        check_size(text)?;
        let text = &*with_line_feeds(text);
        let mut parser = Parser {
            text,
            origin,
            other_names,
            names: Vec::new(),
            file: Self::default(),
        };
        let table = DeTable::parse(text).map_err(|error| parser.toml_error(&error, 0..0))?;
        parser.check_line_breaks(table.get_ref())?;
        parser.read_section("", table.get_ref())?;
        Ok(parser.file)
    }
}

struct Parser<'a> {
    text: &'a str,
    origin: Origin,
    other_names: &'a [&'a str],
    /// The names of the settings so far, to find one that is set twice.
    names: Vec<&'a str>,
    file: SettingsFile,
}

type Item<'a> = Spanned<DeValue<'a>>;

impl<'a> Parser<'a> {
    fn read_section(&mut self, section: &str, table: &DeTable<'_>) -> Result<(), FileError> {
        let mut entries: Vec<_> = table.iter().collect();
        entries.sort_by_key(|(name, _)| name.span().start);
        for (written, item) in entries {
            let name = written.get_ref().replace('_', "-");
            let is_section = section.is_empty() && sections().any(|known| known == name);
            let key = keys().find(|key| key.name_in(section) == Some(&name));
            let other = self
                .other_names
                .iter()
                .find(|other| section.is_empty() && **other == name);
            match (item.get_ref().as_table().filter(|_| is_section), key, other) {
                // An empty `[swarm]` must also turn the swarm on. It has no key that would do so,
                // so we set one to its default.
                (Some(table), ..) if name == "swarm" && table.is_empty() => {
                    if let Some(key) = key_named("swarm-settings") {
                        self.set(key, true.into(), item)?;
                    }
                }
                (Some(table), ..) => self.read_section(&name, table)?,
                (_, Some(key), _) => {
                    self.check_tables(key, item)?;
                    self.set(key, self.deserialize(item)?, item)?;
                }
                (_, _, Some(other)) => {
                    self.add_name(other, item)?;
                    let value = self.deserialize(item)?;
                    let line = self.line(item.span());
                    self.file.others.push(OtherKey { name, value, line });
                }
                _ if is_section => {
                    let reason = format!("`{name}` is a section: write [{name}]");
                    return Err(self.error(item.span(), reason));
                }
                _ => {
                    let reason = self.describe_unknown(section, written.get_ref());
                    return Err(self.error(written.span(), reason));
                }
            }
        }
        Ok(())
    }

    /// Refuses a line break in any key or text other than the description. No setting needs one,
    /// and a later message that quotes the value would seem to have a further line.
    fn check_line_breaks(&self, table: &DeTable<'_>) -> Result<(), FileError> {
        for (key, item) in table {
            self.check_one_line(key.get_ref(), key.span())?;
            if key.get_ref() != "description" || !item.get_ref().is_str() {
                self.check_line_breaks_in(item)?;
            }
        }
        Ok(())
    }

    fn check_line_breaks_in(&self, item: &Item<'_>) -> Result<(), FileError> {
        match item.get_ref() {
            DeValue::String(text) => self.check_one_line(text, item.span()),
            DeValue::Array(items) => items
                .iter()
                .try_for_each(|item| self.check_line_breaks_in(item)),
            DeValue::Table(table) => self.check_line_breaks(table),
            _ => Ok(()),
        }
    }

    fn check_one_line(&self, text: &str, span: Range<usize>) -> Result<(), FileError> {
        if text.contains('\n') {
            let reason = format!("`{}` has a line break: remove it", shorten(text));
            return Err(self.error(span, reason));
        }
        Ok(())
    }

    fn add_name(&mut self, name: &'a str, item: &Item<'_>) -> Result<(), FileError> {
        if self.names.contains(&name) {
            return Err(self.error(item.span(), format!("`{name}` is set twice: remove one")));
        }
        self.names.push(name);
        Ok(())
    }

    fn set(&mut self, key: &'static Key, value: Value, item: &Item<'_>) -> Result<(), FileError> {
        self.add_name(key.name, item)?;
        key.check(&value)
            .map_err(|error| self.error(item.span(), format!("{}: {error}", key.name)))?;
        if key.name == "node-names" {
            self.check_node_names(item)?;
        }
        self.file.lines.push((key, self.line(item.span())));
        self.file.settings.set(key.name, value, self.origin);
        Ok(())
    }

    fn check_node_names(&self, names: &Item<'_>) -> Result<(), FileError> {
        for item in names.get_ref().as_array().into_iter().flatten() {
            if let Some(name) = item.get_ref().as_str().filter(|name| !is_name(name)) {
                let reason = format!("node-names: `{}`: {NAME_RULES}", shorten(name));
                return Err(self.error(item.span(), reason));
            }
        }
        Ok(())
    }

    /// Checks the tables of operations and expectations here, where the line of each of their keys
    /// is known.
    fn check_tables(&self, key: &Key, item: &Item<'_>) -> Result<(), FileError> {
        for table in item.get_ref().as_array().into_iter().flatten() {
            match key.name {
                "operation" => drop(self.read_table::<Operation>(table)?),
                "expect" => {
                    let limits = self.read_table::<Expectation>(table)?.limits();
                    limits.map_err(|reason| {
                        self.error(table.span(), format!("[[expect]]: {reason}"))
                    })?;
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Deserializes a table. An error has the line of its key.
    fn read_table<T: DeserializeOwned>(&self, item: &Item<'_>) -> Result<T, FileError> {
        let Value::Object(table) = self.deserialize(item)? else {
            return Err(self.error(item.span(), "expected a table".to_owned()));
        };
        from_table(&table).map_err(|TableError { key, reason }| {
            let value = key.and_then(|key| item.get_ref().get(key.as_str()));
            self.error(value.unwrap_or(item).span(), reason)
        })
    }

    fn describe_unknown(&self, section: &str, name: &str) -> String {
        let mut valid: Vec<&str> = keys().filter_map(|key| key.name_in(section)).collect();
        if section.is_empty() {
            valid.extend(sections());
            valid.extend(self.other_names);
        } else if key_named(name).is_some() || self.other_names.contains(&name) {
            return format!(
                "`{name}` does not belong in [{section}]: move it above the first section"
            );
        }
        let hint = did_you_mean("; ", name, valid);
        format!("there is no setting `{}`{hint}", shorten(name))
    }

    fn deserialize<T: DeserializeOwned>(&self, item: &Item<'_>) -> Result<T, FileError> {
        self.check_types(item)?;
        T::deserialize(item.clone().into_deserializer())
            .map_err(|error| self.toml_error(&error, item.span()))
    }

    /// Refuses the TOML values that a JSON [`Value`] can't hold: dates, and numbers that are not
    /// finite. For example, `nan` would become null, and the setting would silently count as not
    /// given.
    fn check_types(&self, item: &Item<'_>) -> Result<(), FileError> {
        let reason = match item.get_ref() {
            DeValue::Array(items) => {
                return items.iter().try_for_each(|item| self.check_types(item));
            }
            DeValue::Table(items) => {
                return items.values().try_for_each(|item| self.check_types(item));
            }
            DeValue::Float(number) if !number.as_str().parse().is_ok_and(f64::is_finite) => {
                format!("`{number}` is not a finite number")
            }
            DeValue::Datetime(time) => {
                format!("`{time}` is a date or a time of day: write a duration, such as \"90s\"")
            }
            _ => return Ok(()),
        };
        Err(self.error(item.span(), reason))
    }

    fn toml_error(&self, error: &toml::de::Error, within: Range<usize>) -> FileError {
        let span = error.span().unwrap_or(within);
        let line = self.text.lines().nth(self.line(span.clone()) - 1);
        let reason = line.and_then(describe_pasted_text);
        self.error(span, reason.unwrap_or_else(|| error.message().to_owned()))
    }

    fn error(&self, span: Range<usize>, reason: String) -> FileError {
        FileError {
            line: self.line(span),
            reason: limit_message(&reason),
        }
    }

    fn line(&self, span: Range<usize>) -> usize {
        let before = self.text.bytes().take(span.start);
        1 + before.filter(|byte| *byte == b'\n').count()
    }
}

/// Refuses a text with more than [`MAX_ITEMS`] before it is parsed.
fn check_size(text: &str) -> Result<(), FileError> {
    let mut separators = text.match_indices(['\n', '\r', ',', '.', '[']);
    match separators.nth(MAX_ITEMS) {
        Some((offset, _)) => Err(FileError {
            line: 1 + text[..offset].matches('\n').count(),
            reason: format!(
                "more than {} lines and values, the limit of a file",
                count(MAX_ITEMS as u64)
            ),
        }),
        None => Ok(()),
    }
}

/// Converts a text whose lines all end with CR, which TOML does not allow.
fn with_line_feeds(text: &str) -> Cow<'_, str> {
    if text.contains('\n') {
        Cow::Borrowed(text)
    } else {
        Cow::Owned(text.replace('\r', "\n"))
    }
}

/// Finds what a web page or a word processor has left in an invalid line. Such characters are hard
/// to see, and the TOML parser only says what it has expected instead.
fn describe_pasted_text(line: &str) -> Option<String> {
    if line.trim_start().starts_with("```") {
        return Some("this is a code fence of Markdown: remove the line".to_owned());
    }
    // Strings and comments may have any character.
    let syntax = line.split(['"', '\'', '#']).next()?;
    syntax.chars().find_map(|character| {
        let (kind, advice) = match character {
            '“' | '”' | '„' | '‘' | '’' => ("a typographic quote", "write \" instead"),
            '\u{200b}' | '\u{feff}' => ("an invisible character", "remove it"),
            _ if character.is_whitespace() && !character.is_ascii() => {
                ("a special space", "write a plain space instead")
            }
            _ => return None,
        };
        Some(format!("{kind}, U+{:04X}: {advice}", u32::from(character)))
    })
}

/// The names of the sections, with repetitions.
fn sections<'a>() -> impl Iterator<Item = &'a str> {
    keys()
        .map(|key| key.section)
        .filter(|section| !section.is_empty())
}

impl Scenario {
    /// Parses and validates a scenario file.
    ///
    /// # Errors
    /// If the text is not TOML, has unknown settings or wrong types, or fails
    /// [`validate`](Self::validate).
    pub fn parse(text: &str) -> Result<Self, ScenarioError> {
        let scenario = Self::parse_unvalidated(text)?;
        scenario.validate()?;
        Ok(scenario)
    }

    /// Parses a scenario file. The caller may override settings, and then validates it.
    ///
    /// # Errors
    /// If the text is not TOML, or has unknown settings or wrong types.
    pub fn parse_unvalidated(text: &str) -> Result<Self, ScenarioError> {
        Self::from_settings(&SettingsFile::parse(text, Origin::File, &[])?.settings)
    }

    /// The scenario as the text of a scenario file.
    ///
    /// # Errors
    /// If the scenario can't be written as TOML. A valid scenario can.
    pub fn to_toml(&self) -> Result<String, ScenarioError> {
        let fields = json!(self);
        let mut text = String::new();
        let mut section = "";
        for key in keys().filter(|key| !matches!(key.name, "operation" | "expect")) {
            if let (Some(name), Some(value)) = (key.name_in(key.section), key.read(&fields)) {
                if section != key.section {
                    section = key.section;
                    text += &format!("\n[{section}]\n");
                }
                text += &to_toml(&json!({ name: value }))?;
            }
        }
        for operation in &self.operations {
            text += &format!("\n[[operation]]\n{}", to_toml(operation)?);
        }
        for expectation in &self.expectations {
            text += &format!("\n[[expect]]\n{}", to_toml(expectation)?);
        }
        Ok(text)
    }
}

fn to_toml(table: &impl Serialize) -> Result<String, ScenarioError> {
    toml::to_string(table).map_err(|error| ScenarioError::Invalid(error.to_string()))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use leasehold_metadata::catalog::rules::Model;

    use super::*;

    #[test]
    fn setting_is_at_the_top_level_or_in_its_section() {
        let top =
            "lease-interval = '4s'\nexchange-queue = '1MiB'\nbalance = 'load'\nzone-partitions = 7";
        let sections = "timings.lease-interval = '4000ms'\nexchange.queue = 1048576\nbalance.by = 'load'\n\
                        cluster.zone_partitions = 7";
        let scenario = Scenario::parse(top).unwrap();
        assert_eq!(scenario, Scenario::parse(sections).unwrap());
        assert_eq!(
            (scenario.timings.lease_interval, scenario.timings.tick),
            (Duration::from_secs(4), Duration::from_millis(400))
        );
    }

    #[test]
    fn lines_can_end_with_carriage_returns() {
        let scenario = Scenario::parse("# old\rtables = 7\rnodes = 4\r").unwrap();
        assert_eq!((scenario.cluster.tables, scenario.cluster.nodes), (7, 4));
    }

    #[test]
    fn names_of_values_can_have_any_letter_case() {
        let text = "layout = 'DELTA'\nhistory-compaction = 'External'\n\
                    [swarm]\nwithout = ['CLOG']\nalways = ['Crash-Node']\n\
                    [[operation]]\nat = '1s'\ndo = 'CRASH-DRIVER'\non = 'Grant'\npoint = 'After-Read'\n\
                    [[expect]]\nmeasure = 'UNSERVED'\nat_most = '9s'";
        let expected = Scenario::parse(&text.to_lowercase()).unwrap();
        assert_eq!(Scenario::parse(text), Ok(expected));
    }

    #[test]
    fn errors_name_causes_that_are_hard_to_see() {
        let too_many = format!("\nnode-names = [{}]", "1,".repeat(MAX_ITEMS));
        for (text, expected) in [
            ("```toml\ntables = 2", "line 1: this is a code fence"),
            ("\ntables\u{a0}= 2", "line 2: a special space, U+00A0"),
            ("duration = “5s”", "line 1: a typographic quote, U+201C"),
            ("format = \"a\\nb\"", "line 1: `a\\nb` has a line break"),
            (&too_many, "line 2: more than 2,000,000 lines and values"),
        ] {
            let error = Scenario::parse(text).unwrap_err().to_string();
            assert!(error.starts_with(expected), "{error}");
        }
        assert!(Scenario::parse("description = \"a\\nb\"").is_ok());
    }

    #[test]
    fn defaults_are_those_of_the_model_and_the_nodes() {
        let scenario = Scenario::parse("model = 'ignite-3'\nnodes = 9");
        assert_eq!(scenario, Ok(Scenario::of_model(Model::Ignite3, 9)));
    }

    #[test]
    fn extreme_values_survive_writing() {
        let text =
            "seed = 18446744073709551615\nstore-latency = 'p50=1us,p99=15s'\nretain = '100y'";
        let scenario = Scenario::parse(text).unwrap();
        assert_eq!(Scenario::parse(&scenario.to_toml().unwrap()), Ok(scenario));
    }

    #[test]
    fn errors_have_their_line_and_a_remedy() {
        for (text, remedy) in [
            ("[[operation]]\nat = 'x'", "not a duration"),
            (
                "[[operation]]\ndo = 'clg'\nat = '1s'",
                "did you mean `clog`?",
            ),
            (
                "[[operation]]\nnod = 'a'\nat = '1s'",
                "did you mean `node`?",
            ),
            ("\n[[operation]]\nat = '1s'", "`do` is missing"),
            ("[[operation]]\nnode = nan", "not a finite number"),
            ("[[expect]]\nat_most = -inf", "not a finite number"),
            ("\nload-skew = 1e999", "not a finite number"),
            ("[[operation]]\nat = 07:32:00", "write a duration"),
            ("tick = '1s'\ntimings.tick = '1s'", "set twice"),
            ("[store]\ntick = '1s'", "above the first section"),
            ("\ntick = 500", "not a duration"),
            ("\ntick = '1500us'", "whole number of milliseconds"),
            ("\nswarm = []", "write [swarm]"),
        ] {
            let error = SettingsFile::parse(text, Origin::File, &[]).unwrap_err();
            assert!(
                error.line == 2 && error.reason.contains(remedy),
                "{text}: {error}"
            );
        }
    }
}
