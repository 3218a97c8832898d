//! The declaration of settings.
//!
//! A setting is a field in a [`settings!`](crate::settings) block, with its type, default, help and
//! [`Key`]. Its form in files, its range check and its storage follow from that. The crate
//! `leasehold-cli` chooses which settings have a flag.

mod form;

use std::time::Duration;

use leasehold_text::duration::duration_text;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::catalog::error::{SettingError, plain_message};
pub use crate::catalog::setting::form::{Form, parse_bytes, to_lowercase, to_text};

/// Declares a section of settings: a struct, its `Default`, and its `KEYS`.
///
/// ```
/// # use std::time::Duration;
/// leasehold_metadata::settings! {
///     /// Settings of the section `[queue]` of a file.
///     #[derive(Clone, Debug)]
///     pub struct QueueSettings in "queue" {
///         /// Longest wait in the queue.
///         #[millis = "max_wait_ms"]
///         max_wait: Duration = Duration::from_millis(500)
///             => key("max-wait", Millis, Cluster).range(1, 60_000);
///     }
/// }
///
/// let key = &QueueSettings::KEYS[0];
/// assert_eq!(key.name, "max-wait");
/// assert_eq!(key.help(), "Longest wait in the queue");
/// assert_eq!(key.text(&QueueSettings::default()), "500ms");
/// ```
///
/// | part of the line | meaning |
/// |---|---|
/// | the documentation | its first paragraph is the help of the setting |
/// | `#[millis = "max_wait_ms"]` | optional: the field is serialized under this name, as a number of milliseconds |
/// | `max_wait: Duration = …` | a public field, and its default |
/// | `"max-wait"` | the name in a file, as in `max-wait = "2s"`, and in the stored cluster |
/// | `Millis` | the [`Form`]: how `"2s"` becomes the value of the serialized field |
/// | `Cluster` | the [`Scope`]: the setting is stored, and all drivers follow it |
/// | `.range(1, 60_000)` | optional: the lowest and the highest value of the serialized field |
///
/// A field without `=> key(…)` is not a setting. It can be another section.
#[macro_export]
macro_rules! settings {
    ($(#[$attribute:meta])* pub struct $name:ident in $section:literal {
        $(
            $(#[doc = $doc:literal])*
            $(#[millis = $millis:literal])?
            $(#[serde $serde:tt])?
            $field:ident: $type:ty = $default:expr $(=> $key:expr)?;
        )*
    }) => {
        $(#[$attribute])*
        #[derive(serde::Serialize, serde::Deserialize)]
        #[serde(default, deny_unknown_fields)]
        pub struct $name {
            $(
                $(#[doc = $doc])*
                $(#[serde(rename = $millis, with = "leasehold_format::model::time::as_millis")])?
                $(#[serde $serde])?
                pub $field: $type,
            )*
        }

        impl Default for $name {
            fn default() -> Self {
                Self { $($field: $default,)* }
            }
        }

        impl $name {
            /// The settings of this section.
            pub const KEYS: &[$crate::catalog::setting::Key] = {
                use $crate::catalog::setting::*;
                use $crate::catalog::setting::{Form::*, Scope::*};
                // The optional key can't be expanded together with the doc lines, because they
                // repeat differently. So each field's declaration first becomes a constant.
                $(
                    #[allow(unused, non_upper_case_globals)]
                    const $field: Declaration = Declaration {
                        section: $section,
                        field: &[[$($millis,)? stringify!($field)][0]],
                        doc: &[$($doc),*],
                        check_fields: check_fields::<$name>,
                    };
                )*
                &[$($($key.declared($field),)?)*]
            };
        }
    };
}

/// What a setting describes. This decides whether it is stored.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Scope {
    /// All drivers of a cluster. It is stored.
    Cluster,
    /// The size of a cluster. It is stored, and a start changes it only if that is requested
    /// explicitly.
    Shape,
    /// One process.
    Process,
    /// The simulated network, clocks and processes.
    World,
    /// A part of the simulated world that is stored with the cluster.
    StoredWorld,
    /// Simulated clients and operations.
    Workload,
    /// The settings of `leasehold check`: what its seeds choose at random, and what it expects.
    Check,
}

/// A setting, as files and flags name it.
#[derive(Debug)]
pub struct Key {
    /// Name at the top level of a file, and of the flag if there is one.
    pub name: &'static str,
    /// The part of the system that the setting describes, which decides whether it is stored.
    pub scope: Scope,
    /// Section of a file and of serialized settings. Empty for the top level.
    pub section: &'static str,
    form: Form,
    fields: &'static [&'static str],
    range: Option<Bounds>,
    /// What the help and the messages show if the field is not serialized.
    unset_text: &'static str,
    doc: &'static [&'static str],
    check_fields: CheckFields,
}

/// What [`settings!`](crate::settings) knows of a field.
#[doc(hidden)]
#[derive(Clone, Copy, Debug)]
pub struct Declaration {
    pub section: &'static str,
    /// The serialized name of the field, as the only element.
    pub field: &'static [&'static str],
    pub doc: &'static [&'static str],
    pub check_fields: CheckFields,
}

/// Checks that some serialized fields of a section have the right types.
type CheckFields = fn(Value) -> serde_json::Result<()>;

/// The [`CheckFields`] of a section.
#[doc(hidden)]
pub fn check_fields<Section: DeserializeOwned>(fields: Value) -> serde_json::Result<()> {
    serde_json::from_value::<Section>(fields).map(drop)
}

/// The lowest and the highest value of a field.
#[derive(Clone, Copy, Debug)]
struct Bounds {
    min: u64,
    max: u64,
}

/// A setting with this name. [`settings!`](crate::settings) adds its section, field and help.
pub const fn key(name: &'static str, form: Form, scope: Scope) -> Key {
    Key {
        name,
        scope,
        section: "",
        form,
        fields: &[],
        range: None,
        unset_text: "none",
        doc: &[],
        check_fields: |_| Ok(()),
    }
}

impl Key {
    /// Sets the lowest and the highest value of the serialized field.
    pub const fn range(mut self, min: u64, max: u64) -> Self {
        self.range = Some(Bounds { min, max });
        self
    }

    /// Names the value that the setting has if its field is not serialized.
    pub const fn unset_as(self, unset_text: &'static str) -> Self {
        Self { unset_text, ..self }
    }

    /// Names the serialized fields, if they differ from the declared one.
    pub const fn fields(self, fields: &'static [&'static str]) -> Self {
        Self { fields, ..self }
    }

    /// Adds what [`settings!`](crate::settings) knows of the setting.
    #[doc(hidden)]
    pub const fn declared(mut self, declaration: Declaration) -> Self {
        self.check_fields = declaration.check_fields;
        self.section = declaration.section;
        self.doc = declaration.doc;
        if self.fields.is_empty() {
            self.fields = declaration.field;
        }
        self
    }

    /// The first paragraph of the field's documentation, without the last full stop.
    pub fn help(&self) -> String {
        let lines = self.doc.iter().copied().take_while(|line| !line.is_empty());
        lines
            .collect::<String>()
            .trim_matches([' ', '.'])
            .to_owned()
    }

    /// The value of this setting in a struct that has all sections, in the form of a settings file.
    /// `None` if it is not set.
    pub fn value(&self, settings: &impl Serialize) -> Option<Value> {
        self.read(&json!(settings))
    }

    /// The value of this setting in a struct that has all sections, in the form of the command
    /// line.
    pub fn text(&self, settings: &impl Serialize) -> String {
        self.value(settings)
            .map_or(self.unset_text.to_owned(), |value| to_text(&value))
    }

    /// Its name in a section of a file. `None` if it can't be there.
    pub fn name_in(&self, section: &str) -> Option<&'static str> {
        match (section, self.name.split_once('-')) {
            ("", _) => Some(self.name),
            _ if section != self.section => None,
            ("exchange" | "load" | "balance" | "swarm", Some((_, name))) => Some(name),
            ("balance", None) => Some("by"),
            _ => Some(self.name),
        }
    }

    /// Reads its value from serialized settings.
    pub fn read(&self, settings: &Value) -> Option<Value> {
        let section = settings.get(self.section).unwrap_or(settings);
        let fields: Vec<_> = self.fields.iter().map(|field| &section[field]).collect();
        self.form.write(&fields)
    }

    /// Checks the type of a value, as it is written in a file or on the command line. Its range is
    /// checked later, together with the other settings.
    ///
    /// # Errors
    /// If the value has the wrong type.
    pub fn check(&self, value: &Value) -> Result<(), SettingError> {
        let names = self.fields.iter().map(|name| (*name).to_owned());
        let fields = Value::Object(names.zip(self.form.parse(value)?).collect());
        (self.check_fields)(fields).map_err(|error| SettingError(plain_message(&error.to_string())))
    }

    /// Whether its serialized field is a time in milliseconds.
    pub(crate) const fn is_millis(&self) -> bool {
        matches!(self.form, Form::Millis | Form::MillisOrNever)
    }

    /// Moves its value in serialized settings into its range, if it is a whole number.
    pub(crate) fn clamp(&self, settings: &mut Value) {
        if let (Some(Bounds { min, max }), [field]) = (self.range, self.fields)
            && let Some(value) = settings[self.section][field].as_u64()
        {
            settings[self.section][field] = value.clamp(min, max).into();
        }
    }

    /// Writes a value into serialized settings.
    pub fn write(&self, value: &Value, settings: &mut Value) -> Result<(), SettingError> {
        let section = match self.section {
            "" => settings,
            section => &mut settings[section],
        };
        for (field, value) in self.fields.iter().zip(self.form.parse(value)?) {
            section[field] = value;
        }
        Ok(())
    }
}

/// Checks that each of these keys has a value within its range. `settings` is a struct that has
/// their sections.
pub fn check_ranges(
    keys: impl Iterator<Item = &'static Key>,
    settings: &impl Serialize,
) -> Result<(), SettingError> {
    let settings = json!(settings);
    for key in keys {
        let (Some(Bounds { min, max }), [field]) = (key.range, key.fields) else {
            continue;
        };
        let name = key.name;
        let value = &settings[key.section][field];
        if value
            .as_f64()
            .is_some_and(|number| number < min as f64 || number > max as f64)
        {
            return Err(SettingError(
                match value.as_u64().filter(|_| key.is_millis()) {
                    Some(time) => {
                        let [time, min, max] = [time, min, max]
                            .map(Duration::from_millis)
                            .map(duration_text);
                        format!("{name} = {time} must be from {min} to {max}")
                    }
                    None => format!("{name} = {value} is outside {min}..={max}"),
                },
            ));
        }
    }
    Ok(())
}
