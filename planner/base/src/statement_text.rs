//! The text of a statement apart from its constants, by which statistics tell statements apart. Every execution needs
//! the id, so it is found in one pass over the bytes, without a parser and without an allocation.
//!
//! No constant reaches a normalized text, so such a text holds no password.

use std::borrow::Cow;
use std::fmt::Write;
use std::sync::Arc;

use crate::lexer::{Lexeme, LexemeKind, Lexer};

/// Tokens that make up an id. The rest of a longer statement is mostly rows.
const TOKENS_MAX: usize = 4096;
const NORMALIZED_BYTES_MAX: usize = 2048;
/// Length from which a statement is no example. It bounds the memory of an entry.
pub const EXAMPLE_BYTES_MAX: usize = 8192;
/// Most bytes of a statement in a line of the log.
const LOGGED_BYTES_MAX: usize = EXAMPLE_BYTES_MAX;
/// The parameters of FNV-1a, which gives the same ids on all nodes and in all versions.
const FNV_OFFSET: u64 = 0xcbf2_9ce4_8422_2325;
const FNV_PRIME: u64 = 0x100_0000_01b3;

/// The id and the beginning of a prepared statement.
#[derive(Clone, Debug, Default)]
pub struct RecordedText {
    pub id: u64,
    pub start: Arc<str>,
    /// The text for the log and for `pg_stat_activity`.
    pub logged: Arc<str>,
}

impl RecordedText {
    #[must_use]
    pub fn new(sql: &str) -> Self {
        let start: Arc<str> = sql[..sql.ceil_char_boundary(EXAMPLE_BYTES_MAX)].into();
        let logged =
            if start.len() == sql.len() { Arc::clone(&start) } else { logged(sql, mentions_password(sql)).into() };
        Self { id: id_of(sql), start, logged }
    }
}

/// A hash that ignores constants, comments, blanks and the case of words. It is never 0.
#[must_use]
pub fn id_of(sql: &str) -> u64 {
    let mix = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(FNV_PRIME);
    let mut hash = FNV_OFFSET;
    for token in Tokens::new(sql).take(TOKENS_MAX) {
        let bytes = sql.as_bytes()[token.start..token.end].iter();
        hash = match token.kind {
            Kind::Semicolon => continue,
            Kind::Constant | Kind::Parameter => mix(hash, 1),
            Kind::Word => mix(bytes.fold(hash, |hash, byte| mix(hash, byte.to_ascii_lowercase())), 0),
            Kind::Quoted | Kind::Symbol => bytes.fold(hash, |hash, byte| mix(hash, *byte)),
        };
    }
    hash.max(1)
}

/// The text on one line, with a further parameter for each constant.
#[must_use]
pub fn normalized(sql: &str) -> String {
    let tokens = || Tokens::new(sql).take(TOKENS_MAX).filter(|token| token.kind != Kind::Semicolon);
    let mut number = tokens().filter_map(|token| token.parameter(sql)).max().unwrap_or(0);
    let (mut text, mut end) = (String::new(), 0);
    for token in tokens() {
        if token.start > end && !text.is_empty() {
            text.push(' ');
        }
        end = token.end;
        if token.kind == Kind::Constant {
            number = number.saturating_add(1);
            // Writing to a string cannot fail.
            let _ = write!(text, "${number}");
        } else {
            text.push_str(&sql[token.start..token.end]);
        }
        if text.len() >= NORMALIZED_BYTES_MAX {
            break;
        }
    }
    text[..text.floor_char_boundary(NORMALIZED_BYTES_MAX)].to_owned()
}

/// The statement with `literals` in place of its parameters; `None` if it is too long, or may hold a password.
#[must_use]
pub fn example(sql: &str, literals: &[String]) -> Option<String> {
    if sql.len() >= EXAMPLE_BYTES_MAX || mentions_password(sql) {
        return None;
    }
    let (mut text, mut end) = (String::new(), 0);
    for token in Tokens::new(sql) {
        if let Some(number) = token.parameter(sql) {
            text.push_str(&sql[end..token.start]);
            text.push_str(literals.get(number.checked_sub(1)?)?);
            end = token.end;
        }
        if text.len() >= EXAMPLE_BYTES_MAX {
            return None;
        }
    }
    text.push_str(&sql[end..]);
    Some(text.trim().to_owned())
}

/// Whether any string of a text may be a password. A routine can build ALTER ROLE from strings before the word.
#[must_use]
pub fn mentions_password(sql: &str) -> bool {
    password_position(sql).is_some()
}

/// Searches for the word's rarest letter, since the text may be megabytes of rows.
pub(crate) fn password_position(sql: &str) -> Option<usize> {
    const WORD: &[u8] = b"password";
    let bytes = sql.as_bytes();
    let mut starts = memchr::memchr2_iter(b'w', b'W', bytes).filter_map(|at| at.checked_sub("pass".len()));
    starts.find(|start| bytes.get(*start..start + WORD.len()).is_some_and(|word| word.eq_ignore_ascii_case(WORD)))
}

/// A statement for the log. A long one loses its comments and blanks first, so that they cannot push its names out.
#[must_use]
pub fn logged(sql: &str, hides_constants: bool) -> Cow<'_, str> {
    if !hides_constants && sql.len() <= LOGGED_BYTES_MAX {
        return Cow::Borrowed(sql);
    }
    let (mut text, mut end, mut previous) = (String::new(), 0, "");
    for token in Tokens::new(sql) {
        if token.start > end && !text.is_empty() {
            text.push(' ');
        }
        let written = &sql[token.start..token.end];
        let is_misquoted = token.kind == Kind::Quoted && previous.eq_ignore_ascii_case("password");
        let shown = if hides_constants && (token.kind == Kind::Constant || is_misquoted) { "?" } else { written };
        let room = LOGGED_BYTES_MAX - text.len();
        text.push_str(&shown[..shown.floor_char_boundary(room)]);
        if shown.len() >= room {
            break;
        }
        (end, previous) = (token.end, written);
    }
    Cow::Owned(text)
}

/// The texts of the `count` statements of a script. Each gets the whole script if its semicolons say otherwise, as
/// those in the body of a routine do.
#[must_use]
pub fn split(sql: &str, count: usize) -> Vec<&str> {
    let (mut texts, mut start) = (Vec::new(), None);
    for token in Tokens::new(if count > 1 { sql } else { "" }) {
        match token.kind {
            Kind::Semicolon => texts.extend(start.take().map(|start| &sql[start..token.start])),
            _ => start = start.or(Some(token.start)),
        }
    }
    texts.extend(start.map(|start| &sql[start..]));
    if texts.len() == count { texts } else { vec![sql; count] }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Word,
    /// A name in double quotes.
    Quoted,
    Constant,
    Parameter,
    Semicolon,
    Symbol,
}

struct Token {
    kind: Kind,
    start: usize,
    end: usize,
}

impl Token {
    fn parameter(&self, sql: &str) -> Option<usize> {
        if self.kind == Kind::Parameter { sql[self.start + 1..self.end].parse().ok() } else { None }
    }
}

/// The lexemes of a text, in which a number has its sign.
struct Tokens<'a> {
    sql: &'a str,
    lexer: Lexer<'a>,
    /// Whether a minus here is the sign of a number.
    follows_operator: bool,
}

impl Iterator for Tokens<'_> {
    type Item = Token;

    fn next(&mut self) -> Option<Token> {
        let Lexeme { kind, start, mut end } = self.lexer.next()?;
        let bytes = self.sql.as_bytes();

        let kind = match (kind, &bytes[start..]) {
            (LexemeKind::Word, _) => Kind::Word,
            (LexemeKind::QuotedName | LexemeKind::UnicodeName, _) => Kind::Quoted,
            (LexemeKind::Parameter, _) => Kind::Parameter,
            (LexemeKind::Operator, [b'-', b'0'..=b'9', ..]) if self.follows_operator => {
                end = self.lexer.next()?.end;
                Kind::Constant
            }
            (LexemeKind::Punctuation, [b';', ..]) => Kind::Semicolon,
            (LexemeKind::Operator | LexemeKind::Punctuation | LexemeKind::NamedParameter, _) => Kind::Symbol,
            // Whatever lacks its end may hold a password.
            _ => Kind::Constant,
        };

        self.follows_operator = kind == Kind::Symbol && !matches!(bytes[start], b')' | b']');
        Some(Token { kind, start, end })
    }
}

impl<'a> Tokens<'a> {
    fn new(sql: &'a str) -> Self {
        Self { sql, lexer: Lexer::new(sql), follows_operator: false }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn constants_become_further_parameters() {
        for (sql, expected) in [
            ("SELECT 1,\n  -2.5e-3 /* a /* b */ */ - 3 -- c\n;", "SELECT $1, $2 - $3"),
            ("SELECT $2, 'it''s', \"a'1\", t1.ü FROM t1", "SELECT $2, $3, \"a'1\", t1.ü FROM t1"),
            (r"ALTER ROLE r PASSWORD E'a\'b'", "ALTER ROLE r PASSWORD $1"),
            ("DO $x$ a $$ b $x$ LANGUAGE a$b", "DO $1 LANGUAGE a$b"),
            ("SELECT 'no end", "SELECT $1"),
        ] {
            assert_eq!(normalized(sql), expected);
        }
    }

    #[test]
    fn ids_follow_words_and_not_constants() {
        assert_eq!(id_of("select a from t where b=-1"), id_of("SELECT a\nFROM t WHERE b = $1;"));
        assert_ne!(id_of("SELECT a b"), id_of("SELECT ab"));
        assert_ne!(id_of("SELECT \"A\""), id_of("SELECT \"a\""));
    }

    #[test]
    fn scripts_are_split_at_their_own_semicolons() {
        assert_eq!(split("SELECT ';';; -- a;\nSELECT 2", 2), ["SELECT ';'", "SELECT 2"]);
        assert_eq!(split("a; b; c", 2), ["a; b; c", "a; b; c"]);
    }

    #[test]
    fn examples_have_values_but_no_passwords() {
        assert_eq!(example("SELECT $1, '$1'", &["7".to_owned()]).unwrap(), "SELECT 7, '$1'");
        assert_eq!(example("SELECT $2", &["7".to_owned()]), None);
        assert_eq!(example("CREATE ROLE r PassWord 'x'", &[]), None);
    }

    #[test]
    fn truncated_statements_are_tokenized() {
        let sql = r#"SELECT é'ü', e'\ü', $ü$ü$ü$, $, $0, 1e+, .5, "ü""" /*ü*/ --ü"#;
        for (at, _) in sql.char_indices() {
            for part in [&sql[..at], &sql[at..]] {
                assert!(id_of(part) > 0 && normalized(part).len() <= 2 * sql.len());
                assert!(example(part, &[]).is_none_or(|text| text == part.trim()));
            }
        }
    }
}
