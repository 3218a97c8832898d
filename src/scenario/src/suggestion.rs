//! The rule for "did you mean": which valid name to suggest for an unknown one.

/// A name that does not begin with the given text is only suggested if more than this share of its
/// letters can stay as they are.
const MIN_SIMILARITY: f64 = 0.5;

/// No valid name resembles a text that is longer than this, bytes.
const MAX_GIVEN_BYTES: usize = 100;

/// Words that other tools use, and our words for the same things.
const SYNONYMS: [(&str, &str); 9] = [
    ("kill", "crash"),
    ("reboot", "restart"),
    ("suspend", "pause"),
    ("isolate", "partition"),
    ("disconnect", "partition"),
    ("leader", "driver"),
    ("etcd", "store"),
    ("pause-store", "stall-store"),
    ("add-table", "create-table"),
];

/// The question "did you mean `name`?" for the valid name that is most like the given one, after
/// `separator`. Empty if no name is similar. Words that other tools use, such as `kill` for
/// `crash`, are translated first.
pub fn did_you_mean<'a>(
    separator: &str,
    given: &str,
    valid: impl IntoIterator<Item = &'a str>,
) -> String {
    match nearest_name(given, valid) {
        Some(name) => format!("{separator}did you mean `{name}`?"),
        None => String::new(),
    }
}

fn nearest_name<'a>(given: &str, valid: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    if given.is_empty() || given.len() > MAX_GIVEN_BYTES {
        return None;
    }
    let mut given = given.to_lowercase();
    for (other, ours) in SYNONYMS {
        given = given.replace(other, ours);
    }
    // A name that begins with the given text wins over one that differs in few letters.
    valid
        .into_iter()
        .filter(|name| {
            name.starts_with(&given)
                || strsim::normalized_damerau_levenshtein(&given, name) > MIN_SIMILARITY
        })
        .min_by_key(|name| {
            let distance = strsim::damerau_levenshtein(&given, name);
            (!name.starts_with(&given), distance)
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_similar_name_is_suggested() {
        let valid = ["tables", "crash-node", "lease-interval", "least"];
        for (given, expected) in [
            ("Tabels", Some("tables")),
            ("kill-node", Some("crash-node")),
            ("lease", Some("lease-interval")),
            ("quorum", None),
            ("", None),
        ] {
            assert_eq!(nearest_name(given, valid), expected, "{given}");
        }
    }
}
