//! Separates a query's text into its constants and its shape, the text without them. Queries of one shape differ only
//! in their constants, so they can share a plan. The shape is computed for every statement, from lexemes alone.
//!
//! Several statements have no shape, and neither has a query with a constant that must be decoded: a string with a
//! prefix, in several pieces or in dollar quotes, or a number with letters in it.

use std::borrow::Cow;

use meridian_planner_base::lexer::{Lexeme, LexemeKind, Lexer};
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
        if !is_write && !begins_query(text) {
            return None;
        }

        let mut builder = ShapeBuilder { text, shape: String::with_capacity(text.len() + 1), constants: Vec::new() };
        if is_write {
            builder.shape.push(WRITE.into());
        }
        let end = builder.add_statement()?;
        let ShapeBuilder { mut shape, constants, .. } = builder;

        // A cached plan spares its shape the parser, so it must not serve a text that the current grammar rejects.
        if SqlGrammar::active() != SqlGrammar::Current {
            shape.extend([char::from(EARLIER_GRAMMAR), char::from(SqlGrammar::active() as u8)]);
        }
        Some(Self { text: text[..end].into(), shape: shape.into(), constants, origin: Location::new(1, 1) })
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
        let inner = written.strip_circumfix('\'', '\'').unwrap_or(written);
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

fn begins_query(text: &str) -> bool {
    let first = Lexer::new(text).map(|lexeme| lexeme.text(text)).find(|written| *written != "(");
    first.is_some_and(|word| word.eq_ignore_ascii_case("select") || word.eq_ignore_ascii_case("with"))
}

struct ShapeBuilder<'a> {
    text: &'a str,
    shape: String,
    constants: Vec<ConstantSpan>,
}

impl ShapeBuilder<'_> {
    /// Returns the end of the statement, before any semicolon; `None` if the text has no shape.
    fn add_statement(&mut self) -> Option<usize> {
        let text = self.text;
        let mut lexer = Lexer::new(text);
        let mut previous: Option<Lexeme> = None;
        while let Some(lexeme) = lexer.next() {
            if lexeme.text(text) == ";" {
                let is_last = lexer.all(|later| later.text(text) == ";");
                return if is_last { Some(lexeme.start) } else { None };
            }

            if let Some(previous) = previous {
                if is_misplaced_constant(previous, lexeme) {
                    return None;
                }
                if previous.end < lexeme.start {
                    self.shape.push(' ');
                }
            }
            self.add(lexeme)?;
            previous = Some(lexeme);
        }
        Some(text.len())
    }

    fn add(&mut self, lexeme: Lexeme) -> Option<()> {
        let written = lexeme.text(self.text);
        match lexeme.kind {
            LexemeKind::PlainString => self.add_constant(lexeme, TEXT)?,
            LexemeKind::Number => self.add_constant(lexeme, NUMBER)?,
            LexemeKind::Word | LexemeKind::Operator | LexemeKind::Parameter => self.shape.push_str(written),
            LexemeKind::QuotedName | LexemeKind::Punctuation if written.bytes().all(|byte| byte >= b' ') => {
                self.shape.push_str(written);
            }
            _ => return None,
        }
        Some(())
    }

    fn add_constant(&mut self, lexeme: Lexeme, marker: u8) -> Option<()> {
        if self.constants.len() == CONSTANTS_MAX {
            return None;
        }
        self.constants.push(ConstantSpan { start: lexeme.start, end: lexeme.end, is_text: marker == TEXT });
        self.shape.push(marker.into());
        Some(())
    }
}

/// Whether a constant stands where the parser may take it for a name, as in `t.5` or `'a' 'b'`.
fn is_misplaced_constant(previous: Lexeme, lexeme: Lexeme) -> bool {
    let touches_value =
        previous.end == lexeme.start && !matches!(previous.kind, LexemeKind::Operator | LexemeKind::Punctuation);
    match lexeme.kind {
        LexemeKind::PlainString => touches_value || previous.kind == LexemeKind::PlainString,
        LexemeKind::Number => touches_value,
        _ => false,
    }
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
