//! Splits the text of an INSERT ... VALUES into its constants and its shape, from its lexemes alone.
//!
//! The shape has the text around the rows, and the expressions that all rows repeat. Unlike a fingerprint, it depends
//! neither on the number of rows nor on the signs and the NULLs among their constants.

use meridian_planner_base::lexer::{LexemeKind, Lexer};

use super::insert_values::ScannedRows;
use crate::grammar::SqlGrammar;
use crate::parts::writes::{InsertSource, InsertStatement, ValuesList};

/// Length of the longest shape. A statement with a longer one is parsed and bound each time.
const SHAPE_BYTES_MAX: usize = 16 << 10;

pub(crate) struct InsertText<'a> {
    /// The text up to the first row.
    head: &'a str,
    rows: ScannedRows<'a>,
    pub shape: Option<String>,
}

impl<'a> InsertText<'a> {
    pub fn scan(text: &'a str) -> Option<Self> {
        let (head, rows) = text.split_at(end_of_head(text)?);
        let rows = ValuesList::scan(rows)?;
        // A cached shape spares its text the parser, so the current grammar must accept that text.
        let shape = if SqlGrammar::active() == SqlGrammar::Current { shape_of(head, &rows) } else { None };
        Some(Self { head, shape, rows })
    }

    /// The statement with one short row; `None` if the rows have expressions, whose errors need their positions.
    pub fn without_rows(&self) -> Option<String> {
        (!self.rows.has_expressions()).then(|| format!("{} (DEFAULT) {}", self.head, self.rows.rest))
    }

    /// The scanned rows within the clauses of `model`, which the parser has read from a text of the same shape.
    pub fn within(self, model: &InsertStatement, is_from_cache: bool) -> Option<InsertStatement> {
        let InsertSource::Values(parsed, None) = &model.source else { return None };
        let source = InsertSource::Values(self.rows.with_expressions_of(parsed)?.into(), None);
        Some(InsertStatement { source, shape: self.shape, is_from_cache, ..model.clone() })
    }

    pub fn row_count(&self) -> usize {
        self.rows.row_count()
    }
}

/// The position behind the VALUES of an INSERT; `None` if anything but names and their punctuation comes before it.
fn end_of_head(text: &str) -> Option<usize> {
    let mut lexer = Lexer::new(text);
    let mut previous = lexer.next()?;
    if !text[..previous.end].trim_ascii_start().eq_ignore_ascii_case("insert") {
        return None;
    }

    let mut depth = 0_usize;
    for lexeme in lexer {
        // Some drivers put a new comment into each statement. Each would be another shape.
        if !text[previous.end..lexeme.start].trim_ascii().is_empty() {
            return None;
        }

        match (lexeme.kind, lexeme.text(text)) {
            (LexemeKind::Word, word) if word.eq_ignore_ascii_case("values") && previous.text(text) != "." => {
                return if depth == 0 { Some(lexeme.end) } else { None };
            }
            (LexemeKind::Word | LexemeKind::QuotedName, _) | (_, "." | ",") => {}
            (_, "(") => depth += 1,
            (_, ")") => depth = depth.checked_sub(1)?,
            _ => return None,
        }
        previous = lexeme;
    }
    None
}

fn shape_of(head: &str, rows: &ScannedRows<'_>) -> Option<String> {
    let tail = rows.rest.trim_end_matches(|last: char| last == ';' || last.is_ascii_whitespace());
    let length = head.len() + tail.len() + rows.columns().map(|column| column.len() + 1).sum::<usize>() + 2;
    (length <= SHAPE_BYTES_MAX).then(|| {
        let mut shape = String::with_capacity(length);
        shape.extend([head.trim_ascii_start(), "("]);
        rows.columns().for_each(|column| shape.extend([column, ","]));
        shape.extend([")", tail]);
        shape
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shape_has_everything_but_the_constant_cells() {
        let shape = |rows: &str| InsertText::scan(&format!("INSERT INTO t VALUES {rows}"))?.shape;
        assert_eq!(
            shape("(f(1, ')'), 1, DEFAULT) RETURNING a;").unwrap(),
            "INSERT INTO t VALUES(f(1, ')'),,DEFAULT,)RETURNING a"
        );
        assert_eq!(shape("(now(), 1)").unwrap(), shape("(now(), -2.5), (now(), NULL), (now() , $1)").unwrap());
        for other in ["(1 + 2, 1)", "(1, 1 + 1)", "(1 + 1, 1, 1)", "(1 + 1, 1) ON CONFLICT DO NOTHING"] {
            assert_ne!(shape("(1 + 1, 1)").unwrap(), shape(other).unwrap());
        }
    }
}
