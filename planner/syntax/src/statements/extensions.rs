//! CREATE and DROP EXTENSION.

use meridian_planner_base::error::SqlError;
use sqlparser::tokenizer::Token;

use crate::ignored_clauses::note_ignored;
use crate::statement::Statement;
use crate::tokens::TokenCursor;

/// `CREATE EXTENSION [IF NOT EXISTS] name [WITH] [SCHEMA s] [VERSION v] [CASCADE]`
pub(crate) fn create_extension(cursor: &mut TokenCursor) -> Result<Statement, SqlError> {
    cursor.skip(2);
    let (if_not_exists, mut schema) = (cursor.eat_words(&["if", "not", "exists"]), None);
    let name = cursor.identifier()?;
    let _ = cursor.eat_word("with");
    while !cursor.is_end() {
        if cursor.eat_word("schema") {
            schema = Some(cursor.identifier()?);
        } else if cursor.eat_word("version") {
            note_ignored("VERSION of an extension");
            if cursor.string().is_none() {
                cursor.identifier()?;
            }
        } else if !cursor.eat_word("cascade") {
            return Err(cursor.error());
        }
    }
    Ok(Statement::CreateExtension { name, if_not_exists, schema })
}

/// `DROP EXTENSION [IF EXISTS] name, ... [CASCADE | RESTRICT]`
pub(crate) fn drop_extensions(cursor: &mut TokenCursor) -> Result<Statement, SqlError> {
    cursor.skip(2);
    let (if_exists, mut names) = (cursor.eat_words(&["if", "exists"]), Vec::new());
    while names.is_empty() || cursor.eat(&Token::Comma) {
        names.push(cursor.identifier()?);
    }
    let _ = cursor.eat_word("cascade") || cursor.eat_word("restrict");
    cursor.expect_end().map(|()| Statement::DropExtensions { names, if_exists })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::parse::parse;

    #[test]
    fn extensions_are_named() {
        let sql = "CREATE EXTENSION IF NOT EXISTS timescaledb WITH SCHEMA public VERSION '2.9' CASCADE";
        let Statement::CreateExtension { name, .. } = parse(sql).unwrap().remove(0) else { panic!() };
        assert_eq!(name, "timescaledb");
    }
}
