//! [`Parameter`]: the settings that the action of an operation can take.

use std::fmt;
use std::time::Duration;

use leasehold_format::model::time::SignedDuration;
use strum::{Display, IntoStaticStr, VariantArray};

/// A setting of an [`Operation`](crate::Operation) that only some actions take. An operation prints
/// its parameters in this order.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Display, IntoStaticStr, VariantArray)]
#[strum(serialize_all = "kebab-case")]
pub enum Parameter {
    /// The name of a node.
    Node,
    /// The affected processes.
    Target,
    /// The senders on the affected links.
    From,
    /// The receivers on the affected links.
    To,
    /// How long the fault lasts.
    For,
    /// The downtime of a process.
    Down,
    /// The added delay.
    Delay,
    /// The number of tables, groups, restarts or requests.
    Count,
    /// A percentage of messages, requests or timings.
    Percent,
    /// The step of a clock.
    Step,
    /// The drift of a clock.
    Ppm,
    /// The point at which a driver crashes.
    Point,
    /// The newest exchange version of a release.
    Version,
    /// The age of a backup.
    Age,
    /// A prefix of keys of the store.
    Prefix,
    /// The number of partitions of each new table.
    Partitions,
    /// The lowest id of the tables to drop.
    Table,
}

impl Parameter {
    /// Name in scenarios and reports.
    pub fn name(self) -> &'static str {
        self.into()
    }

    pub(crate) fn named(name: &str) -> Option<Self> {
        let mut all = Self::VARIANTS.iter().copied();
        all.find(|parameter| parameter.name() == name)
    }

    /// Whether a scenario file has the value as a number, without quotes.
    pub(crate) const fn is_number(self) -> bool {
        matches!(
            self,
            Self::Count
                | Self::Percent
                | Self::Ppm
                | Self::Version
                | Self::Partitions
                | Self::Table
        )
    }

    /// Whether the value is a duration.
    pub(crate) const fn is_time(self) -> bool {
        matches!(
            self,
            Self::For | Self::Down | Self::Delay | Self::Step | Self::Age
        )
    }

    /// Whether the value names processes.
    pub(crate) const fn is_process(self) -> bool {
        matches!(self, Self::Node | Self::Target | Self::From | Self::To)
    }

    /// Whether an operation still has an effect if the value is 0.
    pub(crate) const fn may_be_zero(self) -> bool {
        matches!(self, Self::Down | Self::Version)
    }
}

/// The value that an operation gives to a [`Parameter`].
#[derive(Clone, Copy, Debug)]
pub(crate) enum Argument<'a> {
    Text(&'a str),
    Time(Duration),
    /// A time that can be negative.
    SignedTime(SignedDuration),
    Number(i64),
}

impl Argument<'_> {
    pub(crate) fn number(value: impl Into<i64>) -> Self {
        Self::Number(value.into())
    }

    pub(crate) fn is_zero(self) -> bool {
        match self {
            Self::Text(_) => false,
            Self::Time(time) => time.is_zero(),
            Self::SignedTime(time) => time == SignedDuration::ZERO,
            Self::Number(value) => value == 0,
        }
    }
}

impl fmt::Display for Argument<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Text(text) => f.write_str(text),
            Self::Time(time) => humantime::format_duration(*time).fmt(f),
            Self::SignedTime(time) => write!(f, "{}ms", time.millis()),
            Self::Number(number) => number.fmt(f),
        }
    }
}
