//! The fast paths of the parser, for the short statements that clients repeat.

use std::sync::Arc;

use super::insert_text::InsertText;
use super::writes::parse_write;
use crate::fingerprint::Fingerprint;
use crate::ignored_clauses::has_ignored;
use crate::parts::settings::TransactionModes;
use crate::parts::writes::InsertSource;
use crate::statement::Statement;
use crate::tokens::{TokenCursor, split, tokenize};

/// Finds an earlier statement of a shape. That statement proves the syntax of the whole shape valid.
pub type ShapeLookup<'a> = &'a dyn Fn(&str) -> Option<Arc<Statement>>;

/// Reads a text that is one such statement.
pub(crate) fn read_directly(text: &str, earlier: ShapeLookup<'_>) -> Option<Statement> {
    let start = text.trim_ascii_start();
    let (word, rest) = start.split_at(start.bytes().take_while(u8::is_ascii_alphabetic).count());
    let is = |keyword: &str| word.eq_ignore_ascii_case(keyword);
    if is("insert") {
        return insert(InsertText::scan(text)?, earlier);
    }
    if is("update") || is("delete") {
        let fingerprint = Fingerprint::of_write(text)?;
        let Statement::Change(model) = &*earlier(fingerprint.shape())? else { return None };
        return Some(Statement::Change(model.with_text(fingerprint).into()));
    }
    match rest.trim_ascii() {
        "" | ";" if is("begin") => Some(Statement::Begin { modes: TransactionModes::default(), start: false }),
        "" | ";" if is("commit") || is("end") => Some(Statement::Commit { chain: false }),
        _ => None,
    }
}

/// At most the words around the rows are parsed.
fn insert(mut text: InsertText<'_>, earlier: ShapeLookup<'_>) -> Option<Statement> {
    if let Some(Statement::Insert(model)) = text.shape.as_deref().and_then(earlier).as_deref() {
        return Some(Statement::Insert(text.within(model, true)?.into()));
    }
    let short = text.without_rows()?;
    let all_tokens = tokenize(&short).ok()?;
    let [tokens] = <[_; 1]>::try_from(split(&all_tokens)).ok()?;
    let Statement::Insert(model) = parse_write(&mut TokenCursor::new(&short, tokens)).ok()? else { return None };
    if !matches!(&model.source, InsertSource::Values(parsed, None) if parsed.rows == 1) {
        return None;
    }
    // A cached statement would run without its notice.
    text.shape.take_if(|_| has_ignored());
    Some(Statement::Insert(text.within(&model, false)?.into()))
}

/// Gives a parsed INSERT its shape. The cursor stands at its first token.
pub(crate) fn with_shape(statement: Statement, cursor: &TokenCursor) -> Statement {
    if let Statement::Insert(parsed) = &statement
        && let Some(values) = parsed.simple_values().filter(|_| !has_ignored())
        && let Some(text) = InsertText::scan(cursor.rest_text()).filter(|text| text.row_count() == values.rows)
        && let Some(insert) = text.within(parsed, false)
    {
        return Statement::Insert(insert.into());
    }
    statement
}
