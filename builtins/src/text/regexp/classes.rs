//! Sets of characters. The collation's [`Letters`] decide their members, also in the other case. The `regex` crate gets
//! each set spelled out, and applies no rule of its own.

use std::fmt::Write;
use std::sync::OnceLock;

use meridian_types::collation::Letters;

/// The class of all characters, in the crate's syntax.
pub(super) const ANY_CHARACTER: &str = "(?s:.)";

// Each character beyond ASCII is of one of these kinds.
const DIGIT: u8 = 1;
const LETTER: u8 = 2;
const SPACE: u8 = 4;
const OTHER: u8 = 8;
const ALL_KINDS: u8 = DIGIT | LETTER | SPACE | OTHER;

/// No later character has another case.
const LAST_CASED: char = '\u{1FFFF}';

/// A set of characters. The `regex` crate decides what belongs to its text, so that both matchers agree.
pub(crate) struct CharacterClass {
    /// The set in the crate's syntax.
    pub text: String,
    /// A superset of the kinds of the members beyond ASCII.
    pub kinds: u8,
    /// The only member, if that is known without the crate.
    only: Option<char>,
    /// One bit for each ASCII member, and the pattern for other characters.
    compiled: OnceLock<Option<(u128, regex::Regex)>>,
}

/// Collects the members of brackets.
pub(super) struct ClassBuilder {
    letters: Letters,
    ignores_case: bool,
    members: String,
    kinds: u8,
}

impl CharacterClass {
    /// A set of which only the crate knows more.
    pub(super) fn new(text: impl Into<String>) -> Self {
        Self { text: text.into(), kinds: ALL_KINDS, only: None, compiled: OnceLock::new() }
    }

    /// The characters of words.
    pub(super) fn word(letters: Letters) -> Self {
        let mut builder = ClassBuilder::new(letters, false);
        builder.add_class("word", false);
        builder.finish(false)
    }

    pub(super) fn of(character: char, letters: Letters, ignores_case: bool) -> Self {
        if ignores_case && other_cases(character, letters).next().is_some() {
            let mut builder = ClassBuilder::new(letters, true);
            builder.add_range(character, character);
            return builder.finish(false);
        }
        let kinds = if character.is_ascii() { 0 } else { ALL_KINDS };
        Self { kinds, only: Some(character), ..Self::new(escaped(character)) }
    }

    pub(super) fn has(&self, character: char) -> bool {
        if let Some(only) = self.only {
            return only == character;
        }
        let matches = |regex: &regex::Regex, character: char| regex.is_match(character.encode_utf8(&mut [0; 4]));
        let compiled = self.compiled.get_or_init(|| {
            let regex = regex::Regex::new(&self.text).ok()?;
            let members = (0..128_u8).filter(|code| matches(&regex, char::from(*code)));
            Some((members.fold(0, |bits, code| bits | 1 << code), regex))
        });
        compiled.as_ref().is_some_and(|(ascii, regex)| match character.is_ascii() {
            true => ascii >> u32::from(character) & 1 == 1,
            false => matches(regex, character),
        })
    }
}

impl ClassBuilder {
    pub(super) fn new(letters: Letters, ignores_case: bool) -> Self {
        Self { letters, ignores_case, members: String::new(), kinds: 0 }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    pub(super) fn add_range(&mut self, first: char, last: char) {
        self.push(first);
        if last != first {
            self.members.push('-');
            self.push(last);
        }

        if self.ignores_case {
            let letters = self.letters;
            let others = (first..=last.min(LAST_CASED)).flat_map(|character| other_cases(character, letters));
            for other in others.filter(|other| !(first..=last).contains(other)) {
                self.push(other);
            }
        }
    }

    /// Adds a class of [`Letters::class`], or all characters outside of it.
    pub(super) fn add_class(&mut self, name: &str, is_negated: bool) {
        let name = if self.ignores_case && matches!(name, "lower" | "upper") { "alpha" } else { name };
        let members = self.letters.class(name).unwrap_or_default();
        let _ = write!(self.members, "[{}{members}]", if is_negated { "^" } else { "" });

        let kinds = match name {
            "digit" => DIGIT,
            "space" => SPACE,
            "word" => DIGIT | LETTER,
            "alnum" | "alpha" if !is_negated => DIGIT | LETTER,
            "ascii" | "blank" | "xdigit" => 0,
            _ if is_negated => 0,
            _ => ALL_KINDS,
        };
        self.kinds |= if is_negated { ALL_KINDS & !kinds } else { kinds };
    }

    pub(super) fn finish(self, is_negated: bool) -> CharacterClass {
        if is_negated {
            return CharacterClass::new(format!("[^{}]", self.members));
        }
        CharacterClass { kinds: self.kinds, ..CharacterClass::new(format!("[{}]", self.members)) }
    }

    fn push(&mut self, character: char) {
        self.members.push_str(&escaped(character));
        if !character.is_ascii() {
            self.kinds = ALL_KINDS;
        }
    }
}

fn other_cases(character: char, letters: Letters) -> impl Iterator<Item = char> {
    let cases = [letters.lower_character(character), letters.upper_character(character)];
    cases.into_iter().filter(move |other| *other != character)
}

/// A character in the crate's syntax, also for the inside of brackets.
fn escaped(character: char) -> String {
    regex::escape(character.encode_utf8(&mut [0; 4]))
}
