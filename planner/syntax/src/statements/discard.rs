//! DISCARD, with which pools reset a session.

use meridian_planner_base::error::SqlError;

use crate::statement::Statement;
use crate::tokens::TokenCursor;

/// `DISCARD {ALL | PLANS | SEQUENCES | TEMP}`
pub(crate) fn discard(cursor: &mut TokenCursor) -> Result<Statement, SqlError> {
    if cursor.eat_word("temporary") || cursor.eat_word("temp") {
        return cursor.expect_end().map(|()| Statement::DiscardTemporary);
    }
    let parts = [("all", None), ("plans", Some("DISCARD PLANS")), ("sequences", Some("DISCARD SEQUENCES"))];
    let found = parts.into_iter().find(|(word, _)| cursor.eat_word(word));
    let Some((_, tag)) = found else { return Err(cursor.error()) };
    cursor.expect_end()?;
    // Sessions have no plans or sequences of their own that could be discarded.
    Ok(tag.map_or(Statement::DiscardAll, |tag| Statement::Nothing { tag }))
}
