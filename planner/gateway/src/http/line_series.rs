//! The measurement and tags of a line in one buffer, as the series cache holds them: the hash of the tags, the names,
//! and each tag's value. The names and each value follow their length.

use std::borrow::Cow;

use ring::digest::{SHA256, digest};

const HASH_BYTES: usize = 16;
/// Precedes each tag's key in the names. UTF-8 never has this byte.
const TAG_SEPARATOR: u8 = 0xff;

pub type LineTag<'a> = (Cow<'a, str>, Cow<'a, str>);

#[derive(Default)]
pub struct LineSeries {
    pub bytes: Vec<u8>,
}

impl LineSeries {
    /// `tags` are in the order of their keys.
    pub fn set(&mut self, measurement: &str, tags: &[LineTag]) {
        self.bytes.clear();
        for text in tags.iter().flat_map(|(key, value)| [key, value]) {
            self.bytes.extend_from_slice(text.as_bytes());
            self.bytes.push(0);
        }
        digest(&SHA256, &self.bytes).as_ref()[..HASH_BYTES].clone_into(&mut self.bytes);
        self.push_length(measurement.len() + tags.iter().map(|(key, _)| 1 + key.len()).sum::<usize>());
        self.bytes.extend_from_slice(measurement.as_bytes());
        for (key, _) in tags {
            self.bytes.push(TAG_SEPARATOR);
            self.bytes.extend_from_slice(key.as_bytes());
        }
        for (_, value) in tags {
            self.push_length(value.len());
            self.bytes.extend_from_slice(value.as_bytes());
        }
    }

    /// The first half of the SHA-256 of the tags, with a zero byte after each key and each value. Tables store this
    /// hash, so it must never change.
    pub fn hash(&self) -> [u8; HASH_BYTES] {
        self.bytes.first_chunk().copied().unwrap_or_default()
    }

    /// The measurement and the keys of the tags, with separators between them.
    pub fn joined_names(&self) -> &[u8] {
        self.parts().next().unwrap_or_default()
    }

    /// The measurement, then the keys of the tags.
    pub fn names(&self) -> impl Iterator<Item = String> {
        self.joined_names().split(|byte| *byte == TAG_SEPARATOR).map(|name| String::from_utf8_lossy(name).into_owned())
    }

    pub fn tag_values(&self) -> impl Iterator<Item = &[u8]> {
        self.parts().skip(1)
    }

    fn parts(&self) -> impl Iterator<Item = &[u8]> {
        let mut rest = &self.bytes[HASH_BYTES..];
        std::iter::from_fn(move || {
            let (length, after) = rest.split_first_chunk()?;
            rest = after;
            rest.split_off(..u32::from_le_bytes(*length) as usize)
        })
    }

    fn push_length(&mut self, length: usize) {
        self.bytes.extend_from_slice(&u32::try_from(length).expect("a request is far below 4 GiB").to_le_bytes());
    }
}
