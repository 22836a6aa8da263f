//! Options of a column's definition that sqlparser skips without a trace in its tree, or does not know.

use sqlparser::ast::{ColumnOption, KeyOrIndexDisplay, NullsDistinctOption, UniqueConstraint};
use sqlparser::keywords::Keyword as K;
use sqlparser::parser::{Parser, ParserError};
use sqlparser::tokenizer::Token;

use crate::grammar::is_legacy;
use crate::ignored_clauses::note_ignored;
use crate::keywords::keyword;

/// `None` leaves the next option to sqlparser.
pub(crate) fn column_option(parser: &mut Parser) -> Result<Option<ColumnOption>, ParserError> {
    while is_legacy() && is_auto_increment(&parser.peek_token_ref().token) {
        parser.advance_token();
    }
    while parser.parse_one_of_keywords(&[K::ASC, K::DESC]).is_some() {
        note_ignored("ASC or DESC of a column");
    }
    let (nulls_distinct, length) = match [0, 1, 2, 3, 4].map(|ahead| keyword(parser.peek_nth_token_ref(ahead))) {
        [K::GENERATED, K::ALWAYS, K::AS, K::IDENTITY, _] | [K::GENERATED, K::BY, K::DEFAULT, K::AS, K::IDENTITY] => {
            return Ok(None);
        }
        [K::GENERATED, K::ALWAYS, K::AS, ..] if parser.peek_nth_token_ref(3).token == Token::LParen => return Ok(None),
        [K::GENERATED | K::AS, ..] | [K::ON, K::UPDATE, ..] if !is_legacy() => {
            return parser.expected_ref("an option of a column", parser.peek_token_ref());
        }
        [K::UNIQUE, K::NULLS, K::NOT, K::DISTINCT, _] => (NullsDistinctOption::NotDistinct, 4),
        [K::UNIQUE, K::NULLS, K::DISTINCT, ..] => (NullsDistinctOption::Distinct, 3),
        _ => return Ok(None),
    };
    (0..length).for_each(|_| parser.advance_token());
    Ok(Some(ColumnOption::Unique(UniqueConstraint {
        name: None,
        index_name: None,
        index_type_display: KeyOrIndexDisplay::None,
        index_type: None,
        columns: Vec::new(),
        include: Vec::new(),
        index_options: Vec::new(),
        characteristics: None,
        nulls_distinct,
    })))
}

fn is_auto_increment(token: &Token) -> bool {
    let Token::Word(word) = token else { return false };
    ["auto_increment", "autoincrement", "identity"].iter().any(|known| word.value.eq_ignore_ascii_case(known))
}
