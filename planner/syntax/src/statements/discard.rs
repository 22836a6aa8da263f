//! DISCARD, with which pools reset a session.

use meridian_planner_base::error::SqlError;

use crate::statement::Statement;
use crate::tokens::TokenCursor;

/// `DISCARD {ALL | PLANS | SEQUENCES | TEMP}`
pub(crate) fn discard(cursor: &mut TokenCursor) -> Result<Statement, SqlError> {
    let statement = if cursor.eat_word("temporary") || cursor.eat_word("temp") {
        Statement::DiscardTemporary
    } else if cursor.eat_word("sequences") {
        Statement::DiscardSequences
    } else if cursor.eat_word("plans") {
        // Sessions have no plans of their own that could be discarded.
        Statement::Nothing { tag: "DISCARD PLANS" }
    } else {
        cursor.expect_word("all")?;
        Statement::DiscardAll
    };
    cursor.expect_end()?;
    Ok(statement)
}
