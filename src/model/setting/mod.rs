//! The declaration of settings.
//!
//! A setting is a field in a `settings!` block, with its type, default, help and [`Key`]. Files, flags, range checks and
//! the stored settings follow from that.

mod form;

use serde::Serialize;
use serde_json::{Value, json};

use crate::model::duration::millis_text;
pub use crate::model::setting::form::{Form, parse_bytes, to_text};

/// The commands that take settings.
pub const COMMANDS: &[&str] = &["run", "init", "driver", "check", "plan", "compare"];
pub(crate) const SIMULATED: &[&str] = &["run", "check", "plan", "compare"];
pub(crate) const WITH_STORE: &[&str] = &["run", "init", "driver", "check", "plan"];
pub(crate) const SIMULATIONS: &[&str] = &["check", "plan"];
pub(crate) const RUN: &[&str] = &["run"];

/// Declares a section of settings: a struct, its `Default`, and its `KEYS`.
macro_rules! settings {
    ($(#[$attribute:meta])* pub struct $name:ident in $section:literal {
        $($(#[doc = $doc:literal])* $(#[serde $serde:tt])? $field:ident: $type:ty = $default:expr $(=> $key:expr)?;)*
    }) => {
        $(#[$attribute])*
        #[derive(serde::Serialize, serde::Deserialize)]
        #[serde(default, deny_unknown_fields)]
        pub struct $name {
            $($(#[doc = $doc])* $(#[serde $serde])? pub $field: $type,)*
        }

        impl Default for $name {
            fn default() -> Self {
                Self { $($field: $default,)* }
            }
        }

        impl $name {
            pub(crate) const KEYS: &[$crate::model::setting::Key] = {
                use $crate::model::setting::{Form::*, Scope::*, *};
                // A repetition of a macro can't use the lines of another, so the help gets a name first.
                $(#[allow(unused, non_upper_case_globals)] const $field: &[&str] = &[$($doc),*];)*
                &[$($($key.declared($section, &[stringify!($field)], $field),)?)*]
            };
        }
    };
}
pub(crate) use settings;

/// What a setting describes. This decides whether it is stored, and which commands it affects.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Scope {
    /// All drivers of a cluster. It is stored.
    Cluster,
    /// The size of a cluster. It is stored, and changes only with `--change-cluster`.
    Shape,
    /// One process.
    Process,
    /// The simulated network, clocks and processes.
    World,
    /// The same, but a stored cluster keeps it.
    StoredWorld,
    /// Simulated clients and operations. It is stored while operations repeat.
    Workload,
    /// What `check` draws and expects.
    Check,
}

/// A setting, as files and flags name it.
#[derive(Debug)]
pub struct Key {
    /// Name at the top level of a file, and of the flag if there is one.
    pub name: &'static str,
    /// What it describes.
    pub scope: Scope,
    /// Section of a file and of serialized settings. Empty for the top level.
    pub section: &'static str,
    /// Name of the flag's value in the help.
    pub value_name: &'static str,
    /// The commands that have a flag for it.
    pub flag_commands: &'static [&'static str],
    form: Form,
    fields: &'static [&'static str],
    range: Option<(u64, u64)>,
    doc: &'static [&'static str],
}

pub(crate) const fn key(name: &'static str, form: Form, scope: Scope) -> Key {
    Key {
        name,
        scope,
        section: "",
        value_name: "",
        flag_commands: &[],
        form,
        fields: &[],
        range: None,
        doc: &[],
    }
}

impl Key {
    /// Gives these commands a flag.
    pub(crate) const fn flag(
        mut self,
        value_name: &'static str,
        commands: &'static [&'static str],
    ) -> Self {
        (self.value_name, self.flag_commands) = (value_name, commands);
        self
    }

    /// Sets the lowest and the highest value of the field.
    pub(crate) const fn range(mut self, min: u64, max: u64) -> Self {
        self.range = Some((min, max));
        self
    }

    /// Names the serialized fields, if they differ from the declared one.
    pub(crate) const fn fields(self, fields: &'static [&'static str]) -> Self {
        Self { fields, ..self }
    }

    pub(crate) const fn declared(
        mut self,
        section: &'static str,
        field: &'static [&'static str],
        doc: &'static [&'static str],
    ) -> Self {
        (self.section, self.doc) = (section, doc);
        if self.fields.is_empty() {
            self.fields = field;
        }
        self
    }

    /// The first paragraph of the field's documentation, without the last full stop.
    pub fn help(&self) -> String {
        let lines = self.doc.iter().copied().take_while(|it| !it.is_empty());
        lines
            .collect::<String>()
            .trim_matches([' ', '.'])
            .to_owned()
    }

    /// Whether one of the [`COMMANDS`] uses it. Each uses the description of a cluster.
    pub fn affects(&self, command: &str) -> bool {
        match self.scope {
            Scope::Cluster | Scope::Shape => true,
            Scope::Process => command != "compare",
            Scope::StoredWorld => !matches!(command, "init" | "driver"),
            Scope::World => !matches!(command, "init" | "driver" | "compare"),
            Scope::Workload => matches!(command, "run" | "check"),
            Scope::Check => command == "check",
        }
    }

    /// Its value in settings with sections, as in a file. `None` if it is not set.
    pub fn value(&self, settings: &impl Serialize) -> Option<Value> {
        self.read(&json!(settings))
    }

    /// The same, as on the command line.
    pub fn text(&self, settings: &impl Serialize) -> String {
        self.value(settings)
            .map_or("none".to_owned(), |value| to_text(&value))
    }

    /// Its name in a section of a file. `None` if it can't be there.
    pub(crate) fn name_in(&self, section: &str) -> Option<&'static str> {
        match (section, self.name.split_once('-')) {
            ("", _) => Some(self.name),
            _ if section != self.section => None,
            ("exchange" | "load" | "balance" | "swarm", Some((_, name))) => Some(name),
            ("balance", None) => Some("by"),
            _ => Some(self.name),
        }
    }

    /// Reads its value from serialized settings.
    pub(crate) fn read(&self, settings: &Value) -> Option<Value> {
        let section = settings.get(self.section).unwrap_or(settings);
        let fields: Vec<_> = self.fields.iter().map(|field| &section[field]).collect();
        self.form.write(&fields)
    }

    /// Writes a value into serialized settings.
    pub(crate) fn write(&self, value: &Value, settings: &mut Value) -> Result<(), String> {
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

/// Checks the ranges of these keys in settings with sections.
pub(crate) fn check_ranges(
    keys: impl Iterator<Item = &'static Key>,
    settings: &impl Serialize,
) -> Result<(), String> {
    let settings = json!(settings);
    for key in keys {
        let (Some((min, max)), [field]) = (key.range, key.fields) else {
            continue;
        };
        let (name, value) = (key.name, &settings[key.section][field]);
        if value
            .as_f64()
            .is_some_and(|it| it < min as f64 || it > max as f64)
        {
            return Err(
                match value
                    .as_u64()
                    .filter(|_| matches!(key.form, Form::Millis | Form::MillisOrNever))
                {
                    Some(time) => {
                        let [time, min, max] = [time, min, max].map(millis_text);
                        format!("{name} = {time} must be from {min} to {max}")
                    }
                    None => format!("{name} = {value} is outside {min}..={max}"),
                },
            );
        }
    }
    Ok(())
}
