//! CREATE EXTENSION.

use meridian_planner_base::error::SqlError;

use crate::statement::Statement;
use crate::tokens::Cursor;

/// `CREATE EXTENSION [IF NOT EXISTS] name [WITH] [SCHEMA s] [VERSION v] [CASCADE]`
pub(crate) fn create_extension(cursor: &mut Cursor) -> Result<Statement, SqlError> {
    cursor.skip(2);
    let _ = cursor.eat_words(&["if", "not", "exists"]);
    let name = cursor.identifier()?;
    let _ = cursor.eat_word("with");
    while !cursor.is_end() {
        if cursor.eat_word("schema") {
            cursor.identifier()?;
        } else if cursor.eat_word("version") {
            if cursor.string().is_none() {
                cursor.identifier()?;
            }
        } else if !cursor.eat_word("cascade") {
            return Err(cursor.error());
        }
    }
    Ok(Statement::CreateExtension { name })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::parse::parse;

    #[test]
    fn extensions_are_named() {
        let sql = "CREATE EXTENSION IF NOT EXISTS timescaledb WITH SCHEMA public VERSION '2.9' CASCADE";
        let Statement::CreateExtension { name } = parse(sql).unwrap().remove(0) else { panic!() };
        assert_eq!(name, "timescaledb");
    }
}
