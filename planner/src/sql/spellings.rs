//! Clauses of writing statements that sqlparser reads in one spelling only. Their tokens are brought into that
//! spelling.

use datafusion::sql::sqlparser::keywords::Keyword;
use datafusion::sql::sqlparser::tokenizer::{Token, TokenWithSpan};

/// Options of a sequence in the order that sqlparser demands.
const SEQUENCE_OPTIONS: [Keyword; 6] =
    [Keyword::INCREMENT, Keyword::MINVALUE, Keyword::MAXVALUE, Keyword::START, Keyword::CACHE, Keyword::CYCLE];

pub(super) fn respelled(mut tokens: Vec<TokenWithSpan>) -> Vec<TokenWithSpan> {
    let mut at = 0;
    while at < tokens.len() {
        match [0, 1, 2].map(|ahead| tokens.get(at + ahead).map_or(Keyword::NoKeyword, keyword)) {
            // Row locks never block foreign keys here, so each weaker mode is the stronger one.
            [Keyword::FOR, Keyword::NO, Keyword::KEY]
            | [Keyword::FOR, Keyword::KEY, Keyword::UPDATE | Keyword::SHARE] => {
                tokens.remove(at + 1);
                continue;
            }
            // `OF a, b` becomes one clause for each table.
            [Keyword::FOR, Keyword::UPDATE | Keyword::SHARE, Keyword::OF] if is(&tokens, at + 4, &Token::Comma) => {
                let clause = tokens[at..at + 3].to_vec();
                tokens.splice(at + 4..at + 5, clause);
            }
            [Keyword::AS, Keyword::IDENTITY, _] if is(&tokens, at + 2, &Token::LParen) => {
                sort_options(&mut tokens[at + 3..])
            }
            [Keyword::ON, Keyword::CONFLICT, _] if is(&tokens, at + 2, &Token::LParen) => {
                drop_index_predicate(&mut tokens, at)
            }
            // In MERGE.
            [Keyword::INSERT, Keyword::DEFAULT, Keyword::VALUES] => {
                let default = tokens.remove(at + 1);
                let span = default.span;
                tokens.splice(
                    at + 2..at + 2,
                    [TokenWithSpan::new(Token::LParen, span), default, TokenWithSpan::new(Token::RParen, span)],
                );
            }
            _ => {}
        }
        at += 1;
    }
    tokens
}

/// Sorts the options of a sequence, up to the closing parenthesis.
fn sort_options(tokens: &mut [TokenWithSpan]) {
    let end = tokens.iter().position(|token| token.token == Token::RParen).unwrap_or(0);
    let rank = |token: &TokenWithSpan| SEQUENCE_OPTIONS.iter().position(|option| *option == keyword(token));
    let goes_on = |last: &TokenWithSpan, next: &TokenWithSpan| {
        keyword(last) == Keyword::NO || keyword(next) != Keyword::NO && rank(next).is_none()
    };
    let mut options: Vec<Vec<TokenWithSpan>> = tokens[..end].chunk_by(goes_on).map(<[TokenWithSpan]>::to_vec).collect();
    options.sort_by_key(|option| option.iter().find_map(rank));
    tokens[..end].clone_from_slice(&options.concat());
}

/// Removes the WHERE of `ON CONFLICT (...) WHERE ... DO`. It chooses among partial keys, and every key is whole.
fn drop_index_predicate(tokens: &mut Vec<TokenWithSpan>, from: usize) {
    let find = |wanted: Keyword| (from..tokens.len()).find(|at| keyword(&tokens[*at]) == wanted);
    let predicate = find(Keyword::WHERE).zip(find(Keyword::DO)).filter(|(start, end)| start < end);
    if let Some((start, end)) = predicate {
        tokens.drain(start..end);
    }
}

fn keyword(token: &TokenWithSpan) -> Keyword {
    match &token.token {
        Token::Word(word) => word.keyword,
        _ => Keyword::NoKeyword,
    }
}

fn is(tokens: &[TokenWithSpan], at: usize, wanted: &Token) -> bool {
    tokens.get(at).is_some_and(|token| token.token == *wanted)
}
