//! [`Names`] replaces the names of tables, partitions or holders by indexes.

use std::borrow::Cow;
use std::collections::HashMap;

use foldhash::fast::RandomState;
use indexmap::IndexSet;
use leasehold_exchange::message::{NAME_RULES, is_name};
use leasehold_format::model::ids::shorten;
use unicode_normalization::UnicodeNormalization;

use crate::listing::columns::Column;
use crate::listing::lines::UNCLOSED_QUOTE;

/// The distinct names of a column, in the order in which they first appear.
#[derive(Debug, Default)]
pub(super) struct Names(IndexSet<Box<str>, RandomState>);

impl Names {
    pub(super) fn iter(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(|name| &**name)
    }

    pub(super) fn contains(&self, name: &str) -> bool {
        self.0.contains(name)
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn get(&self, index: u32) -> &str {
        &self.0[index as usize]
    }

    /// Adds the names of another listing, and returns the index that each of them has here.
    pub(super) fn merge(&mut self, other: &Self) -> Vec<u32> {
        let index = |name: &str| match self.0.get_index_of(name) {
            Some(index) => index as u32,
            None => self.0.insert_full(name.into()).0 as u32,
        };
        other.iter().map(index).collect()
    }

    /// Returns the index of a name, after adding it if it is new.
    pub(super) fn add(&mut self, column: Column, name: &str) -> Result<u32, String> {
        if let Some(index) = self.0.get_index_of(name) {
            return Ok(index as u32);
        }
        let column = column.name();
        if name.contains('\n') {
            return Err(format!("{column}: {UNCLOSED_QUOTE}"));
        }
        if name.contains(char::REPLACEMENT_CHARACTER) {
            let name = shorten(name);
            return Err(format!(
                "{column}: `{name}` is not UTF-8: save the file as UTF-8"
            ));
        }
        if !is_name(name) {
            let name = shorten(name);
            return Err(format!("{column}: found `{name}`, but {NAME_RULES}"));
        }
        // macOS writes an accent as a character of its own.
        let name = if name.is_ascii() {
            name.into()
        } else {
            name.nfc().collect::<String>().into()
        };
        Ok(self.0.insert_full(name).0 as u32)
    }

    /// Two names that a person may have meant as one, such as `Orders` and `orders`.
    pub(super) fn find_similar(&self) -> Option<[&str; 2]> {
        let mut seen = HashMap::with_hasher(RandomState::default());
        self.iter().find_map(|name| {
            let Cow::Owned(plain) = simplify(name) else {
                return None;
            };
            let other = match self.0.get(plain.as_str()) {
                Some(other) if **other != *name => &**other,
                _ => seen.insert(plain, name)?,
            };
            Some([other, name])
        })
    }
}

/// A name in lower case and in the usual form of its characters, without a period at its end.
fn simplify(name: &str) -> Cow<'_, str> {
    let is_plain = |byte: u8| byte.is_ascii() && !byte.is_ascii_uppercase();
    if name.bytes().all(is_plain) && !name.ends_with('.') {
        return Cow::Borrowed(name);
    }
    let normal = name.trim_end_matches('.').nfkc();
    Cow::Owned(normal.flat_map(char::to_lowercase).collect())
}
