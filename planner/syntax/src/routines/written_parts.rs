//! Checks the syntax of the types and expressions that a definition keeps as text. A stored definition is not checked
//! again, since an earlier release may have accepted more.

use meridian_planner_base::error::SqlError;
use sqlparser::tokenizer::Token;

use crate::leniency::SyntaxExtension;
use crate::parser::{Parsed, Parser, TextOrigin, read_all};
use crate::tokens::{TokenCursor, tokenize};
use crate::trees::parse_client_query;

/// `[SETOF] type`, or `table.column%TYPE`.
pub(super) fn check_type(text: &str) -> Result<(), SqlError> {
    check(text, |parser| {
        parser.eat_word("setof");
        if !parser.rest().iter().any(|token| token.token == Token::Mod) {
            return parser.data_type().map(drop);
        }

        // The column may follow the three parts of a table's name.
        parser.any_word()?;
        while parser.eat(&Token::Period) {
            parser.any_word()?;
        }
        parser.expect(&Token::Mod)?;
        if parser.eat_extension(&["rowtype"], SyntaxExtension::OtherSpelling) {
            return Ok(());
        }
        parser.expect_word("type")
    })
}

/// Released versions take the clauses of a SELECT after the expression, which make it a subquery.
pub(super) fn check_expression(text: &str) -> Result<(), SqlError> {
    let checked = check(text, |parser| parser.expression().map(drop));
    if checked.is_err() && !text.is_empty() && parse_client_query(&format!("SELECT {text}")).is_ok() {
        SyntaxExtension::MissingWord.note();
        return Ok(());
    }
    checked
}

fn check(text: &str, rule: fn(&mut Parser) -> Parsed<()>) -> Result<(), SqlError> {
    let tokens = tokenize(text)?;
    let checked = read_all(TextOrigin::Client, &mut TokenCursor::new(text, &tokens), rule);

    // A position in the part would point to something else in the statement.
    checked.map_err(|error| SqlError { position: None, place: None, ..error })
}
