//! Labels: the members of a flat jsonb object. Plans name them by hashes, and shards index their series by these.

use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct JsonLabel<'a> {
    pub name: &'a str,
    /// The value as text, without quotes.
    pub value: &'a str,
    pub is_string: bool,
}

/// A part of a condition: a flat object can satisfy it only with one of these labels.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LabelMatcher {
    /// Index of the jsonb column among those of the condition.
    pub column: usize,
    pub hashes: Vec<u32>,
}

#[must_use]
pub fn label_hash(name: &str, value: &str) -> u32 {
    xxh3_64_with_seed(value.as_bytes(), xxh3_64(name.as_bytes())) as u32
}

/// The labels of a jsonb in its stored form; `None` unless it is an object without nesting and escapes.
#[must_use]
pub fn labels_of(document: &str) -> Option<Vec<JsonLabel<'_>>> {
    let mut rest = document.strip_circumfix('{', '}').filter(|members| !members.contains('\\'))?;
    let mut labels = Vec::new();
    while !rest.is_empty() {
        let (name, after) = rest.strip_prefix('"')?.split_once('"')?;
        let start = after.strip_prefix(": ").filter(|value| !value.starts_with(['{', '[']))?;
        let (value, after) = match start.strip_prefix('"') {
            Some(string) => string.split_once('"')?,
            None => start.split_at(start.find(',').unwrap_or(start.len())),
        };
        labels.push(JsonLabel { name, value, is_string: start.starts_with('"') });
        rest = if after.is_empty() { after } else { after.strip_prefix(", ")? };
    }
    Some(labels)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_flat_objects_without_escapes_have_labels() {
        let labels = labels_of(r#"{"": "", "a": 1.50, "b": "x, {y}: ", "é": true}"#).unwrap();
        let found: Vec<_> = labels.iter().map(|label| (label.name, label.value, label.is_string)).collect();
        assert_eq!(found, [("", "", true), ("a", "1.50", false), ("b", "x, {y}: ", true), ("é", "true", false)]);
        assert_eq!(labels_of("{}"), Some(vec![]));
        for other in [r#"{"a": {"b": 1}}"#, r#"{"a": [1]}"#, r#"{"a": "\n"}"#, r#"["a"]"#, r#""{}""#, "1", ""] {
            assert_eq!(labels_of(other), None, "{other}");
        }
    }
}
