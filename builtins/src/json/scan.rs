//! Finds the parts of a jsonb as slices of its text, without a tree of the others.

use memchr::memmem::Finder;

use super::depth::{BLOCK_BYTES, find_depth};
use super::value::{QuotedString, needs_escapes};

/// Shortest text that is searched with vector instructions. A shorter one is read sooner than a search starts.
const SEARCHED_BYTES_MIN: usize = BLOCK_BYTES;
/// Members of nested objects that a search passes before it reads the text instead. Each costs a look at the text
/// on one side of it.
const NESTED_MATCHES_MAX: usize = 2;

/// Finds one key in many objects. It searches the text for `"key": `, and then checks the depth of that place.
pub(super) struct KeySearch {
    key: String,
    /// `None` for a key whose spelling could also be found elsewhere than at a key.
    finder: Option<Finder<'static>>,
}

impl KeySearch {
    pub(super) fn new(key: &str) -> Self {
        // These marks can follow a string, so the quote before them may close one.
        let is_distinct = !needs_escapes(key) && !key.starts_with([',', ':', ']', '}']);
        let finder = is_distinct.then(|| Finder::new(format!("\"{key}\": ").as_bytes()).into_owned());
        Self { key: key.to_owned(), finder }
    }

    /// Like [`member`], and quicker if `key` is that of this search.
    pub(super) fn member<'a>(&self, text: &'a str, key: &str) -> Option<&'a str> {
        if key == self.key { self.find(text) } else { member(text, key) }
    }

    pub(super) fn find<'a>(&self, text: &'a str) -> Option<&'a str> {
        let bytes = text.as_bytes();
        let (Some(finder), true) = (&self.finder, bytes.len() >= SEARCHED_BYTES_MIN && bytes[0] == b'{') else {
            return member(text, &self.key);
        };

        let mut start = 1;
        for _ in 0..=NESTED_MATCHES_MAX {
            let found = start + finder.find(&bytes[start..])?;
            start = found + finder.needle().len();
            // An escaped quote lies within a string.
            if bytes[found - 1] == b'\\' {
                break;
            }
            match find_depth(bytes, found) {
                Some(1) => return text.get(start..end_of_value(bytes, start)?),
                Some(_) => {}
                None => break,
            }
        }
        member(text, &self.key)
    }
}

/// The value of a key in an object.
pub(super) fn member<'a>(text: &'a str, key: &str) -> Option<&'a str> {
    let quoted = needs_escapes(key).then(|| QuotedString::new(key));
    let spelling = quoted.as_ref().map_or(key, |quoted| &quoted.0[1..quoted.0.len() - 1]).as_bytes();
    members(text)?.find(|(known, _)| known.as_bytes()[1..known.len() - 1] == *spelling).map(|(_, value)| value)
}

/// The key of each member, with its quotes, and its value; `None` for anything but an object.
#[inline(always)]
pub(super) fn members(text: &str) -> Option<impl Iterator<Item = (&str, &str)>> {
    let bytes = text.as_bytes();
    if bytes.first() != Some(&b'{') {
        return None;
    }

    let mut start = 1;
    Some(std::iter::from_fn(move || {
        if bytes.get(start) != Some(&b'"') {
            return None;
        }

        let key = start..closing_quote(bytes, start)? + 1;
        let value_start = key.end + ": ".len();
        let value_end = end_of_value(bytes, value_start)?;
        start = value_end + ", ".len();
        Some((text.get(key)?, text.get(value_start..value_end)?))
    }))
}

/// `None` for anything but an array.
pub(super) fn elements(text: &str) -> Option<impl Iterator<Item = &str>> {
    Some(split_top_level(text.strip_circumfix('[', ']')?))
}

/// The position of the comma or bracket that ends the value at `place`.
#[inline(always)]
fn end_of_value(bytes: &[u8], mut place: usize) -> Option<usize> {
    let mut depth = 0_usize;
    loop {
        match bytes.get(place)? {
            b'"' => place = closing_quote(bytes, place)?,
            b',' | b'}' | b']' if depth == 0 => return Some(place),
            b'{' | b'[' => depth += 1,
            b'}' | b']' => depth -= 1,
            _ => {}
        }
        place += 1;
    }
}

/// Splits at commas that are neither in a string nor in a nested value.
pub(super) fn split_top_level(text: &str) -> impl Iterator<Item = &str> {
    let mut rest = Some(text).filter(|text| !text.is_empty());
    std::iter::from_fn(move || {
        let text = rest?;
        let (mut depth, mut place) = (0_usize, 0);
        while place < text.len() {
            match text.as_bytes()[place] {
                b'"' => {
                    place += string_end(&text[place..])?;
                    continue;
                }
                b'{' | b'[' => depth += 1,
                b'}' | b']' => depth = depth.saturating_sub(1),
                b',' if depth == 0 => {
                    rest = Some(&text[place + 1..]);
                    return Some(text[..place].trim_start());
                }
                _ => {}
            }
            place += 1;
        }
        rest = None;
        Some(text.trim_start())
    })
}

/// The position after the string at the start of a text.
pub(super) fn string_end(text: &str) -> Option<usize> {
    closing_quote(text.as_bytes(), 0).map(|quote| quote + 1)
}

#[inline(always)]
fn closing_quote(bytes: &[u8], opening: usize) -> Option<usize> {
    let mut place = opening + 1;
    while place < bytes.len() {
        if let Some(eight) = bytes[place..].first_chunk() {
            let plain = plain_bytes(u64::from_le_bytes(*eight));
            place += plain;
            if plain == eight.len() {
                continue;
            }
        }
        match bytes[place] {
            b'\\' => place += 2,
            b'"' => return Some(place),
            _ => place += 1,
        }
    }
    None
}

/// The number of bytes in a word before the first quote or backslash. Most strings are too short for a call of memchr.
fn plain_bytes(word: u64) -> usize {
    const ONES: u64 = u64::MAX / 255;
    // The lowest bit of the result lies in the first byte that equals `byte`.
    let matches = |byte: u8| {
        let differences = word ^ (ONES * u64::from(byte));
        differences.wrapping_sub(ONES) & !differences & (ONES << 7)
    };
    (matches(b'"') | matches(b'\\')).trailing_zeros() as usize / 8
}

/// The index in an array that a step of a path names. As for C's `strtol`, only ASCII's spaces may precede it, and
/// nothing may follow.
pub(super) fn parse_index(step: &str) -> Option<i32> {
    step.trim_start_matches([' ', '\t', '\n', '\x0b', '\x0c', '\r']).parse().ok()
}

#[cfg(test)]
pub(super) mod tests {
    use rand_chacha::ChaCha8Rng;
    use rand_chacha::rand_core::{Rng, SeedableRng};

    use super::super::value::{JsonTree, find_key};
    use super::*;

    /// Strings that look like parts of a document, or end like one another.
    pub(in crate::json) const WORDS: [&str; 14] = [
        "a",
        "b",
        "",
        "ab",
        "é",
        "{",
        "}",
        ", ",
        ": ",
        "a\": ",
        "\"a",
        "\\",
        "\n",
        "a long text, which {fills} a vector",
    ];

    /// A document whose keys and strings are the first `word_count` words.
    pub(in crate::json) fn draw(random: &mut ChaCha8Rng, word_count: usize, depth: u32) -> JsonTree<'static> {
        let word = |random: &mut ChaCha8Rng| QuotedString::new(WORDS[random.next_u32() as usize % word_count]);
        let length = random.next_u32() % (2 + 2 * depth);
        match random.next_u32() % (4 + 4 * depth) {
            0 => [JsonTree::Null, JsonTree::Bool(true), JsonTree::Bool(false)][length as usize % 3].clone(),
            1 => JsonTree::Number(["1", "1.00", "10", "-2.5"][random.next_u32() as usize % 4]),
            2 | 3 => JsonTree::String(word(random)),
            4 | 5 => JsonTree::Array((0..length).map(|_| draw(random, word_count, depth - 1)).collect()),
            _ => {
                let mut members = Vec::new();
                for _ in 0..length {
                    let key = word(random);
                    if let Err(place) = find_key(&members, &key) {
                        members.insert(place, (key, draw(random, word_count, depth - 1)));
                    }
                }
                JsonTree::Object(members)
            }
        }
    }

    pub(in crate::json) fn written(value: &JsonTree) -> String {
        let mut text = String::new();
        value.write(&mut text);
        text
    }

    #[test]
    fn searches_find_the_members_of_the_tree() {
        let mut random = ChaCha8Rng::seed_from_u64(1);
        let searches = WORDS.map(KeySearch::new);
        for case in 0..3000 {
            let tree = draw(&mut random, 2 + case % (WORDS.len() - 1), 3);
            let text = written(&tree);
            let known = if let JsonTree::Object(known) = &tree { &known[..] } else { &[] };

            for (key, search) in WORDS.into_iter().zip(&searches) {
                let expected = find_key(known, &QuotedString::new(key)).ok().map(|place| written(&known[place].1));
                assert_eq!(search.find(&text), expected.as_deref(), "{key:?} in {text}");
                assert_eq!(member(&text, key), expected.as_deref(), "{key:?} in {text}");
            }
        }
    }
}
