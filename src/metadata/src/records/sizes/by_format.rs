//! [`ByFormat`]: one value for each of the formats that reports show side by side.

use std::collections::BTreeMap;
use std::ops::{Index, IndexMut};

use leasehold_format::codec::Format;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// One value for each of [`Format::COMPARED`]. All variants of `compact` share one value. In JSON,
/// it is an object with the names of the formats as its keys.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ByFormat<T>([T; Format::COMPARED.len()]);

impl<T> ByFormat<T> {
    /// Calls `value_of` for each format.
    pub fn from_fn(value_of: impl FnMut(Format) -> T) -> Self {
        Self(Format::COMPARED.map(value_of))
    }

    /// The formats with their values, in the order of [`Format::COMPARED`].
    pub fn iter(&self) -> impl Iterator<Item = (Format, &T)> {
        Format::COMPARED.into_iter().zip(&self.0)
    }

    /// The formats with their mutable values, in the order of [`Format::COMPARED`].
    pub fn iter_mut(&mut self) -> impl Iterator<Item = (Format, &mut T)> {
        Format::COMPARED.into_iter().zip(&mut self.0)
    }
}

const fn position(format: Format) -> usize {
    match format {
        Format::Naive => 0,
        Format::Columnar => 2,
        _ => 1,
    }
}

impl<T> Index<Format> for ByFormat<T> {
    type Output = T;

    fn index(&self, format: Format) -> &T {
        &self.0[position(format)]
    }
}

impl<T> IndexMut<Format> for ByFormat<T> {
    fn index_mut(&mut self, format: Format) -> &mut T {
        &mut self.0[position(format)]
    }
}

/// The values must have the order of [`Format::COMPARED`].
impl<T> From<[T; Format::COMPARED.len()]> for ByFormat<T> {
    fn from(values: [T; Format::COMPARED.len()]) -> Self {
        Self(values)
    }
}

impl<T: Serialize> Serialize for ByFormat<T> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_map(self.iter().map(|(format, value)| (format.name(), value)))
    }
}

impl<'de, T: Deserialize<'de> + Default> Deserialize<'de> for ByFormat<T> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let mut named = BTreeMap::<String, T>::deserialize(from)?;
        let mut values = Self::default();
        for (format, value) in values.iter_mut() {
            *value = named
                .remove(format.name())
                .ok_or_else(|| D::Error::missing_field(format.name()))?;
        }
        Ok(values)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_format_finds_its_own_value_also_in_json() {
        let names = ByFormat::from_fn(|format| format.name().to_owned());
        for format in Format::ALL {
            assert!(format.name().starts_with(&names[format]), "{format}");
        }
        let json = r#"{"naive":"naive","compact":"compact","columnar":"columnar"}"#;
        assert_eq!(serde_json::to_string(&names).unwrap(), json);
        assert_eq!(serde_json::from_str(json).ok(), Some(names));
        assert!(serde_json::from_str::<ByFormat<u8>>(r#"{"naive":1}"#).is_err());
    }
}
