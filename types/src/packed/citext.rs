//! citext, a text that is compared in lower case. The value keeps that form as its key, so a data node needs no rules
//! of case, and later versions of Unicode change nothing that is stored.
//!
//! ```text
//! | key | 0 | spelling, unless it equals the key |
//! ```
//!
//! No text has the byte 0. So values sort by their keys, and equal ones lie together.

use crate::collation::Letters;

/// The name of both the type and its extension.
pub const NAME: &str = "citext";
/// PostgreSQL gives the types of extensions no fixed OIDs, and leaves these free.
pub const OID: u32 = 15_790;
pub const ARRAY_OID: u32 = 15_791;

/// The letters by which all values are brought to lower case.
pub const LETTERS: Letters = Letters::Unicode;

const SEPARATOR: u8 = 0;

#[must_use]
pub fn encode(text: &str) -> Vec<u8> {
    let mut key = String::with_capacity(text.len() + 1);
    LETTERS.write_lower(text, &mut key);

    let spelling = if key == text { "" } else { text };
    let mut bytes = key.into_bytes();
    bytes.push(SEPARATOR);
    bytes.extend_from_slice(spelling.as_bytes());
    bytes
}

/// The text in lower case.
#[must_use]
pub fn key(bytes: &[u8]) -> &[u8] {
    bytes.split(|byte| *byte == SEPARATOR).next().unwrap_or_default()
}

/// The text as it was written.
#[must_use]
pub fn spelling(bytes: &[u8]) -> &[u8] {
    let key = key(bytes);
    match bytes.get(key.len() + 1..) {
        None | Some([]) => key,
        Some(spelling) => spelling,
    }
}

/// The least bytes of all values that equal this one.
#[must_use]
pub fn lower_bound(bytes: &[u8]) -> Vec<u8> {
    [key(bytes), &[SEPARATOR]].concat()
}

/// Bytes that are greater than all values that equal this one, and less than all greater values.
#[must_use]
pub fn upper_bound(bytes: &[u8]) -> Vec<u8> {
    [key(bytes), &[SEPARATOR + 1]].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_bytes_never_change() {
        for (text, bytes) in [("", "\0"), ("ab", "ab\0"), ("ÄB", "äb\0ÄB")] {
            assert_eq!(encode(text), bytes.as_bytes());
            assert_eq!(spelling(bytes.as_bytes()), text.as_bytes());
        }
    }

    #[test]
    fn the_bounds_hold_all_spellings_and_no_other_value() {
        let bounds = lower_bound(&encode("aB"))..=upper_bound(&encode("aB"));
        let within: Vec<&str> = ["A", "a", "ab", "AB", "ab\u{1}", "ABC", "b"]
            .into_iter()
            .filter(|text| bounds.contains(&encode(text)))
            .collect();
        assert_eq!(within, ["ab", "AB"]);
    }
}
