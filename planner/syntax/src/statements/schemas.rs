//! CREATE SCHEMA.

use meridian_planner_base::error::SqlError;
use sqlparser::tokenizer::Token;

use super::roles::role;
use crate::current_database::check_database;
use crate::leniency::SyntaxExtension;
use crate::name::QualifiedName;
use crate::parser::{Parsed, Parser};
use crate::parts::objects::{CreateObject, NewObject};
use crate::statement::Statement;
use crate::tokens::TokenCursor;

/// `SCHEMA [IF NOT EXISTS] {name [AUTHORIZATION role] | AUTHORIZATION role}`
pub(crate) fn create_schema(parser: &mut Parser) -> Parsed<Statement> {
    parser.expect_word("schema")?;
    let if_not_exists = parser.eat_words(&["if", "not", "exists"]);

    let name = if parser.is_word("authorization") {
        let mut from_role = TokenCursor::clone(parser);
        from_role.skip(1);
        from_role.any_word()?
    } else {
        schema_name(parser)?
    };
    let owner = if parser.eat_word("authorization") { Some(role(parser)?) } else { None };

    skip_foreign_clauses(parser)?;
    if parser.is_word("create") || parser.is_word("grant") {
        return Err(SqlError::unsupported("CREATE SCHEMA with the statements of its objects is not supported"));
    }

    let name = QualifiedName { schema: None, name };
    let create = CreateObject { name, kind: NewObject::Schema { owner }, replaces: false, if_not_exists };
    Ok(Statement::CreateObject(create.into()))
}

/// Released versions take the current database before the name.
fn schema_name(parser: &mut Parser) -> Parsed<String> {
    let first = parser.folded_name()?;
    if parser.is(&Token::Period) && check_database(&first).is_ok() && parser.accepts(SyntaxExtension::IdleClause) {
        parser.skip(1);
        return parser.any_word();
    }
    Ok(first)
}

fn skip_foreign_clauses(parser: &mut Parser) -> Parsed<()> {
    if parser.eat_words(&["default", "collate"]) {
        parser.reject_unless_legacy("DEFAULT COLLATE")?;
        parser.expression()?;
    }
    for word in ["with", "options"] {
        if parser.eat_extension(&[word], SyntaxExtension::IdleClause) {
            parser.ignore("an option of a schema");
            parser.expect(&Token::LParen)?;
            parser.up_to_close()?;
        }
    }
    if parser.eat_word("clone") {
        parser.reject_unless_legacy("CLONE")?;
        parser.relation_name()?;
    }
    Ok(())
}
