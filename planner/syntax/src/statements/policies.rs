//! CREATE, ALTER and DROP POLICY, as actions on the policy's table.

use meridian_planner_base::error::SqlError;
use meridian_proto::row_security::PolicyCommand;
use sqlparser::ast;

use super::roles::{list, role};
use crate::name::QualifiedName;
use crate::parser::{Parser, read};
use crate::parts::table_changes::{PolicyChange, PolicyClauses, TableAction, TableChange};
use crate::statement::Statement;
use crate::tokens::TokenCursor;

/// `verb` is the statement's first word.
pub(crate) fn parse_policy(cursor: &mut TokenCursor, verb: &str) -> Result<Statement, SqlError> {
    cursor.skip(2);
    let if_exists = verb == "drop" && cursor.eat_words(&["if", "exists"]);
    let name = cursor.identifier()?;
    cursor.expect_word("on")?;
    let table = cursor.qualified().map(|(schema, name)| QualifiedName { schema, name })?;
    let (tag, change) = match verb {
        "create" => ("CREATE POLICY", new_policy(cursor)?),
        "alter" if cursor.eat_words(&["rename", "to"]) => ("ALTER POLICY", PolicyChange::Rename(cursor.identifier()?)),
        "alter" => ("ALTER POLICY", PolicyChange::Alter(clauses(cursor)?)),
        _ => {
            // No object depends on a policy, so both words mean the same.
            let _ = cursor.eat_word("cascade") || cursor.eat_word("restrict");
            ("DROP POLICY", PolicyChange::Drop { if_exists })
        }
    };
    cursor.expect_end()?;
    let actions = vec![TableAction::Policy { name, change }];
    Ok(Statement::AlterTable(TableChange { table, if_exists, actions, tag }.into()))
}

fn new_policy(cursor: &mut TokenCursor) -> Result<PolicyChange, SqlError> {
    let is_permissive = cursor.eat_words(&["as", "permissive"]) || !cursor.eat_words(&["as", "restrictive"]);
    let mut command = PolicyCommand::All;
    if cursor.eat_word("for") {
        let named = PolicyCommand::ALL.into_iter().find(|known| cursor.eat_word(&known.word().to_ascii_lowercase()));
        command = named.ok_or_else(|| cursor.error())?;
    }
    Ok(PolicyChange::Create { command, is_permissive, clauses: clauses(cursor)? })
}

fn clauses(cursor: &mut TokenCursor) -> Result<PolicyClauses, SqlError> {
    Ok(PolicyClauses {
        roles: cursor.eat_word("to").then(|| list(cursor, role)).transpose()?,
        using: cursor.eat_word("using").then(|| condition(cursor)).transpose()?,
        check: cursor.eat_words(&["with", "check"]).then(|| condition(cursor)).transpose()?,
    })
}

fn condition(cursor: &mut TokenCursor) -> Result<Box<ast::Expr>, SqlError> {
    let condition = read(cursor, |parser| parser.parenthesized(Parser::expression))?;
    Ok(Box::new(ast::Expr::Nested(Box::new(condition))))
}
