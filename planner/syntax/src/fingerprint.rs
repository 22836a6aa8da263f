//! Separates a query's text into its constants and its shape, the text without them. Queries of one shape differ only
//! in their constants, so they can share a plan. The shape is found without a tokenizer or parser, since it is computed
//! for every statement.
//!
//! Queries that cannot be split by looking at single characters have no shape: strings with a prefix or in dollar
//! quotes, numbers with letters in them, several statements.

use std::borrow::Cow;

use sqlparser::tokenizer::Location;

use crate::grammar::SqlGrammar;
use crate::tokens::{TokenCursor, offset_of};

/// Length of the longest query with a fingerprint. Longer ones are planned each time.
const BYTES_MAX: usize = 16 << 10;
const CONSTANTS_MAX: usize = 500;
/// Characters that mark constants in a shape. A text that contains these characters has no shape.
const TEXT: u8 = 1;
const NUMBER: u8 = 2;

/// First character of the shape of a write.
const WRITE: u8 = 3;
/// Character before the number of an earlier grammar, at the end of a shape.
const EARLIER_GRAMMAR: u8 = 4;

#[derive(Clone, Debug)]
pub struct Fingerprint {
    text: Box<str>,
    shape: Box<str>,
    constants: Vec<ConstantSpan>,
    /// Place of the text within the message, to which the places in its tree refer.
    origin: Location,
}

/// Position of a constant in the text, in bytes. The quotes of a string are included.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ConstantSpan {
    pub start: usize,
    pub end: usize,
    pub is_text: bool,
}

impl Fingerprint {
    /// Splits a text; `None` if it is not a query or has no shape.
    pub fn of(text: &str) -> Option<Self> {
        Self::scan(text, false)
    }

    /// Splits the text of a statement that writes. No shape of [`Self::of`] equals its shape, though both may begin
    /// with WITH.
    pub(crate) fn of_write(text: &str) -> Option<Self> {
        Self::scan(text, true)
    }

    /// Splits the query of which the cursor has all tokens left.
    pub(crate) fn of_query_tokens(cursor: &TokenCursor) -> Option<Self> {
        let origin = cursor.rest().first()?.span.start;
        Some(Self { origin, ..Self::of(cursor.rest_text())? })
    }

    /// Like [`Self::of_query_tokens`], for a statement that writes.
    pub(crate) fn of_write_tokens(cursor: &TokenCursor) -> Option<Self> {
        let origin = cursor.rest().first()?.span.start;
        Some(Self { origin, ..Self::of_write(cursor.rest_text())? })
    }

    fn scan(text: &str, is_write: bool) -> Option<Self> {
        if text.len() > BYTES_MAX {
            return None;
        }
        let (shape, constants) = (String::with_capacity(if is_write { text.len() + 1 } else { 0 }), Vec::new());
        let mut scanner = Scanner { text, at: 0, end: text.len(), shape, constants, is_accepted: is_write };
        scanner.shape.extend(is_write.then_some(char::from(WRITE)));
        scanner.run()?;
        let Scanner { end, mut shape, constants, is_accepted, .. } = scanner;
        // A cached plan spares its shape the parser, so it must not serve a text that the current grammar rejects.
        if SqlGrammar::active() != SqlGrammar::Current {
            shape.extend([char::from(EARLIER_GRAMMAR), char::from(SqlGrammar::active() as u8)]);
        }
        is_accepted.then(|| Self {
            text: text[..end].into(),
            shape: shape.into(),
            constants,
            origin: Location::new(1, 1),
        })
    }

    /// The fingerprint of the same text within a routine. No text has the shape, since it contains a NUL.
    pub(crate) fn in_scope(&self, key: &str) -> Self {
        Self { shape: format!("{}\0{key}", self.shape).into(), ..self.clone() }
    }

    pub fn text(&self) -> &str {
        &self.text
    }

    pub fn shape(&self) -> &str {
        &self.shape
    }

    /// The constants in the order of the text.
    pub fn constants(&self) -> &[ConstantSpan] {
        &self.constants
    }

    /// The constant as written, with quotes.
    pub fn written(&self, index: usize) -> &str {
        let ConstantSpan { start, end, .. } = self.constants[index];
        &self.text[start..end]
    }

    /// The value of a text constant, without quotes.
    pub fn unquoted(&self, index: usize) -> Cow<'_, str> {
        let written = self.written(index);
        let inner = written.strip_prefix('\'').and_then(|rest| rest.strip_suffix('\'')).unwrap_or(written);
        if inner.contains('\'') { Cow::Owned(inner.replace("''", "'")) } else { Cow::Borrowed(inner) }
    }

    /// Index of the constant that begins at a place of the statement's tree.
    pub fn constant_at(&self, place: Location) -> Option<usize> {
        let within = match place.line.checked_sub(self.origin.line)? {
            0 => Location::new(1, place.column.checked_sub(self.origin.column)? + 1),
            lines_below => Location::new(lines_below + 1, place.column),
        };
        let start = offset_of(&self.text, within);
        self.constants.binary_search_by_key(&start, |constant| constant.start).ok()
    }
}

struct Scanner<'a> {
    text: &'a str,
    at: usize,
    /// End of the query, without a semicolon after it.
    end: usize,
    shape: String,
    constants: Vec<ConstantSpan>,
    /// Whether the text is known to be a write, or its first word was SELECT or WITH.
    is_accepted: bool,
}

impl Scanner<'_> {
    /// Reads the whole text; `None` if it has no shape.
    fn run(&mut self) -> Option<()> {
        loop {
            let is_apart = self.skip_blanks()?;
            let Some(first) = self.byte(0) else { return Some(()) };
            if first == b';' {
                self.end = self.at;
                return self.end();
            }
            if is_apart && !matches!(self.shape.as_bytes(), [] | [WRITE]) {
                self.shape.push(' ');
            }
            self.scan_token(first)?;
        }
    }

    fn byte(&self, ahead: usize) -> Option<u8> {
        self.text.as_bytes().get(self.at + ahead).copied()
    }

    /// Reads one word, constant or other character.
    fn scan_token(&mut self, first: u8) -> Option<()> {
        match first {
            b'\'' => self.string(),
            b'"' => self.copy_quoted(),
            b'0'..=b'9' => self.number(),
            b'.' if self.byte(1).is_some_and(|next| next.is_ascii_digit()) => self.number(),
            b'$' => self.parameter(),
            first if is_word(first) => self.word(),
            first if first.is_ascii_graphic() => {
                self.shape.push(first.into());
                self.at += 1;
                Some(())
            }
            _ => None,
        }
    }

    /// Skips blanks and comments. Returns whether there were any.
    fn skip_blanks(&mut self) -> Option<bool> {
        let start = self.at;
        loop {
            match (self.byte(0), self.byte(1)) {
                (Some(b' ' | b'\t' | b'\n' | b'\r' | 12), _) => self.at += 1,
                (Some(b'-'), Some(b'-')) => {
                    let rest = &self.text[self.at..];
                    self.at += rest.find(['\n', '\r']).unwrap_or(rest.len());
                }
                (Some(b'/'), Some(b'*')) => self.skip_comment()?,
                _ => return Some(self.at > start),
            }
        }
    }

    /// Skips a comment, which may contain other comments.
    fn skip_comment(&mut self) -> Option<()> {
        let mut depth = 0;
        loop {
            match (self.byte(0)?, self.byte(1)?) {
                (b'/', b'*') => (depth, self.at) = (depth + 1, self.at + 2),
                (b'*', b'/') => (depth, self.at) = (depth - 1, self.at + 2),
                _ => self.at += 1,
            }
            if depth == 0 {
                return Some(());
            }
        }
    }

    /// Checks that only blanks and semicolons follow.
    fn end(&mut self) -> Option<()> {
        while self.byte(0) == Some(b';') {
            self.at += 1;
            self.skip_blanks()?;
        }
        self.byte(0).is_none().then_some(())
    }

    fn string(&mut self) -> Option<()> {
        // Strings with a prefix such as `E'...'`, and adjacent strings, which SQL joins to one.
        let before = self.shape.as_bytes();
        let is_joined = match before {
            [.., last] if is_word(*last) || last.is_ascii_digit() || matches!(last, b'&' | b'"') => true,
            [.., TEXT] | [.., TEXT, b' '] => true,
            _ => false,
        };
        if is_joined {
            return None;
        }
        let end = self.end_of_quoted(b'\'')?;
        self.constant(end, TEXT)
    }

    /// Position after the closing quote. A doubled quote is part of the quoted text.
    fn end_of_quoted(&self, quote: u8) -> Option<usize> {
        let bytes = self.text.as_bytes();
        let mut at = self.at + 1;
        loop {
            at += bytes.get(at..)?.iter().position(|byte| *byte == quote)? + 1;
            if bytes.get(at) != Some(&quote) {
                return Some(at);
            }
            at += 1;
        }
    }

    fn copy_quoted(&mut self) -> Option<()> {
        let end = self.end_of_quoted(b'"')?;
        let name = &self.text[self.at..end];
        if name.bytes().any(|byte| byte < b' ') {
            return None;
        }
        self.shape.push_str(name);
        self.at = end;
        Some(())
    }

    fn number(&mut self) -> Option<()> {
        // A dot after a name or a parenthesis is not a decimal point.
        let follows_name = self.shape.bytes().last().is_some_and(|last| is_word(last) || b"\")].".contains(&last));
        if follows_name && self.byte(0) == Some(b'.') {
            return None;
        }
        let bytes = self.text.as_bytes();
        let digits = |mut at: usize| {
            while bytes.get(at).is_some_and(u8::is_ascii_digit) {
                at += 1;
            }
            at
        };
        let mut end = digits(self.at);
        if bytes.get(end) == Some(&b'.') {
            end = digits(end + 1);
        }
        if matches!(bytes.get(end), Some(b'e' | b'E')) {
            let sign = usize::from(matches!(bytes.get(end + 1), Some(b'+' | b'-')));
            end = digits(end + 1 + sign);
        }
        // `1a`, `0x1`, `1_000`, `1..2`, `1.e`.
        if bytes.get(end).is_some_and(|next| is_word(*next) || matches!(next, b'.' | b'\'' | b'"' | b'$')) {
            return None;
        }
        self.constant(end, NUMBER)
    }

    fn constant(&mut self, end: usize, mark: u8) -> Option<()> {
        if self.constants.len() == CONSTANTS_MAX {
            return None;
        }
        self.constants.push(ConstantSpan { start: self.at, end, is_text: mark == TEXT });
        self.shape.push(mark.into());
        self.at = end;
        Some(())
    }

    /// Copies a parameter such as `$1`. A dollar sign without digits begins a dollar-quoted string.
    fn parameter(&mut self) -> Option<()> {
        let digits = self.text.as_bytes()[self.at + 1..].iter().take_while(|byte| byte.is_ascii_digit()).count();
        let follows_name = self.shape.bytes().last().is_some_and(is_word);
        if digits == 0 || follows_name || self.byte(1 + digits).is_some_and(|next| is_word(next) || next == b'$') {
            return None;
        }
        self.copy(1 + digits);
        Some(())
    }

    fn word(&mut self) -> Option<()> {
        let rest = &self.text.as_bytes()[self.at..];
        let length = rest.iter().take_while(|byte| is_word(**byte) || byte.is_ascii_digit()).count();
        // Names may contain a dollar sign, but rarely do, and the dollar sign may also begin a string.
        if rest.get(length) == Some(&b'$') {
            return None;
        }
        if !self.is_accepted {
            let word = &rest[..length];
            self.is_accepted = word.eq_ignore_ascii_case(b"select") || word.eq_ignore_ascii_case(b"with");
            if !self.is_accepted {
                return None;
            }
            self.shape.reserve(self.text.len());
        }
        self.copy(length);
        Some(())
    }

    fn copy(&mut self, length: usize) {
        self.shape.push_str(&self.text[self.at..self.at + length]);
        self.at += length;
    }
}

/// Whether a byte is a letter of a name. All non-ASCII characters are letters.
fn is_word(byte: u8) -> bool {
    byte.is_ascii_alphabetic() || byte == b'_' || byte >= 0x80
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shape(text: &str) -> Option<String> {
        Fingerprint::of(text)
            .map(|fingerprint| fingerprint.shape().replace('\u{1}', "<text>").replace('\u{2}', "<number>"))
    }

    #[test]
    fn constants_are_cut_out() {
        let check = |text: &str, expected: &str| assert_eq!(shape(text).as_deref(), Some(expected), "{text}");
        check("SELECT a FROM t WHERE b='x''y' AND c >= 1.5e-3 ;", "SELECT a FROM t WHERE b=<text> AND c >= <number>");
        check(
            "select\n\ta1 -- 'no'\n from t /* a /* 'b' */ 5 */where a.b=$1 limit 10",
            "select a1 from t where a.b=$1 limit <number>",
        );
        check(
            "SELECT \"a 'b\"\"\" FROM t WHERE x IN (1,.5,'é')",
            "SELECT \"a 'b\"\"\" FROM t WHERE x IN (<number>,<number>,<text>)",
        );
        check("SELECT a FROM t -- one\rWHERE a = 1", "SELECT a FROM t WHERE a = <number>");
        check("(SELECT date '2024-01-01' - 7)", "(SELECT date <text> - <number>)");
        check("WITH größe AS (SELECT 1) SELECT * FROM größe;;", "WITH größe AS (SELECT <number>) SELECT * FROM größe");
    }

    #[test]
    fn ambiguous_queries_have_no_fingerprint() {
        for text in [
            "SELECT E'a\\'b'",
            "SELECT U&'x'",
            "SELECT 'a'\n'b'",
            "SELECT $$a$$",
            "SELECT $a$b$a$",
            "SELECT 0x1f",
            "SELECT 1_000",
            "SELECT t.5",
            "SELECT 1; SELECT 2",
            "SELECT 'open",
            "SELECT \"open",
            "SELECT 1 /* open",
            "SELECT '\u{1}' || \u{1}",
            "INSERT INTO t SELECT 1",
            "",
        ] {
            assert_eq!(shape(text), None, "{text}");
        }
    }

    #[test]
    fn a_semicolon_is_no_part_of_the_query() {
        let text = |text: &str| Fingerprint::of(text).unwrap().text().to_owned();
        assert_eq!(text("SELECT ';' LIMIT 2 ; -- the end;\n;"), "SELECT ';' LIMIT 2 ");
        assert_eq!(text("SELECT 1"), "SELECT 1");
    }

    #[test]
    fn constants_are_found_by_their_place() {
        let text = "SELECT 1 FROM t WHERE a = 'x''y' AND b < 2.5";
        let fingerprint = Fingerprint::of(text).unwrap();
        assert_eq!(fingerprint.constants().len(), 3);
        let second = fingerprint.constant_at(Location::new(1, 27)).unwrap();
        assert_eq!((second, fingerprint.written(second), fingerprint.unquoted(second).as_ref()), (1, "'x''y'", "x'y"));
        assert_eq!(fingerprint.written(2), "2.5");
        assert_eq!(fingerprint.constant_at(Location::new(1, 4)), None);
    }
}
