//! The database for which a text is parsed. A name may begin with that database, and with no other. Stored SQL is
//! parsed for none, so that a view keeps its meaning in a database that was renamed or copied.

use std::cell::RefCell;
use std::ops::ControlFlow;

use meridian_planner_base::error::SqlError;
use sqlparser::ast::Visit;
use sqlparser::tokenizer::{Token, TokenWithSpan};

use crate::walk::visit_relations;

thread_local! {
    static CURRENT: RefCell<Option<String>> = const { RefCell::new(None) };
}

/// Puts the earlier database back, also when the parser is interrupted by a panic.
struct DatabaseGuard(Option<String>);

pub fn within_database<T>(name: &str, parse: impl FnOnce() -> T) -> T {
    let _entered = DatabaseGuard(CURRENT.replace(Some(name.to_owned())));
    parse()
}

impl Drop for DatabaseGuard {
    fn drop(&mut self) {
        CURRENT.set(self.0.take());
    }
}

/// Checks the first part of `database.schema.name`.
pub(crate) fn check_database(written: &str) -> Result<(), SqlError> {
    if CURRENT.with_borrow(|current| current.as_ref().is_none_or(|current| current == written)) {
        return Ok(());
    }
    Err(SqlError::unsupported(format!("cross-database references are not implemented: \"{written}\"")))
}

/// The databases with which the names of a statement begin. `tree` was parsed from `tokens`.
pub(crate) fn written_databases(tree: &impl Visit, tokens: &[TokenWithSpan]) -> Vec<String> {
    let folded = |name: &str, quote: Option<char>| if quote.is_some() { name.to_owned() } else { name.to_lowercase() };
    let is = |at: usize, token: Token| tokens.get(at).is_some_and(|found| found.token == token);
    let (mut databases, mut has_three_parts) = (Vec::new(), false);
    for (at, token) in tokens.iter().enumerate() {
        if let Token::Word(word) = &token.token
            && is(at + 1, Token::Period)
            && is(at + 3, Token::Period)
        {
            has_three_parts = true;
            // Three parts may also be a schema, a table and a column, but not in a call or before a fourth.
            if is(at + 5, Token::Period) || is(at + 5, Token::LParen) {
                databases.push(folded(&word.value, word.quote_style));
            }
        }
    }
    if has_three_parts {
        let _ = visit_relations(tree, |name| {
            if let [first, _, _] = name.0.as_slice() {
                databases.extend(first.as_ident().map(|first| folded(&first.value, first.quote_style)));
            }
            ControlFlow::<()>::Continue(())
        });
    }
    databases
}
