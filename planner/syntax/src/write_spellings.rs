//! Clauses of writes that sqlparser lacks. Their tokens are brought into forms that it reads.

use std::ops::Range;

use sqlparser::keywords::Keyword;
use sqlparser::tokenizer::{Token, TokenWithSpan};

use crate::spellings::{is, keyword};

/// Last names in a list of columns, which stand for OVERRIDING SYSTEM VALUE and OVERRIDING USER VALUE.
pub(crate) const OVERRIDING_SYSTEM: &str = "meridian.overriding_system";
pub(crate) const OVERRIDING_USER: &str = "meridian.overriding_user";

/// The only name of a list that was added, since sqlparser would take a query in parentheses for the list.
pub(crate) const NO_COLUMNS: &str = "meridian.no_columns";

/// The left side of a comparison that stands for CURRENT OF. The right side is the cursor.
pub(crate) const CURRENT_OF: &str = "meridian.current_of";

pub(crate) fn respelled_writes(mut tokens: Vec<TokenWithSpan>) -> Vec<TokenWithSpan> {
    // From the end, so that a change moves no token that is still to come.
    for at in (0..tokens.len()).rev() {
        match keyword_at(&tokens, at) {
            Keyword::INSERT if keyword_at(&tokens, at + 1) == Keyword::INTO => respell_source(&mut tokens, at + 2),
            Keyword::SYSTEM | Keyword::USER if at > 1 => overriding_into_list(&mut tokens, at - 1),
            Keyword::WHERE if is_current_of(&tokens, at + 1) => {
                tokens[at + 1].token = Token::make_word(CURRENT_OF, Some('"'));
                tokens[at + 2].token = Token::Eq;
                if let Token::Word(name) = &mut tokens[at + 3].token {
                    name.keyword = Keyword::NoKeyword;
                }
            }
            _ => {}
        }
    }
    // sqlparser knows a join as the source of a MERGE only in parentheses.
    if matches!(keyword_at(&tokens, 0), Keyword::MERGE | Keyword::WITH)
        && let Some(join) = joined_source(&tokens)
    {
        tokens.insert(join.end, TokenWithSpan::new(Token::RParen, tokens[join.end - 1].span));
        tokens.insert(join.start, TokenWithSpan::new(Token::LParen, tokens[join.start].span));
    }
    tokens
}

/// Whether `CURRENT OF name` begins at `at`, and is the whole condition of an UPDATE or a DELETE.
fn is_current_of(tokens: &[TokenWithSpan], at: usize) -> bool {
    keyword_at(tokens, at) == Keyword::CURRENT
        && keyword_at(tokens, at + 1) == Keyword::OF
        && tokens.get(at + 2).is_some_and(|name| matches!(name.token, Token::Word(_)))
        && tokens.get(at + 3).is_none_or(|next| next.token == Token::RParen || keyword(next) == Keyword::RETURNING)
        && tokens[..at].iter().any(|token| matches!(keyword(token), Keyword::UPDATE | Keyword::DELETE))
}

/// Handles `TABLE t` and a query in parentheses after the target, whose name begins at `name`.
fn respell_source(tokens: &mut Vec<TokenWithSpan>, name: usize) {
    let mut at = name + 1;
    while is(tokens, at, &Token::Period) {
        at += 2;
    }
    if keyword_at(tokens, at) == Keyword::AS {
        at += 2;
    }
    if is(tokens, at, &Token::LParen) {
        let is_query = match keyword_at(tokens, at + 1) {
            Keyword::WITH | Keyword::SELECT => true,
            Keyword::VALUES => is(tokens, at + 2, &Token::LParen),
            _ => is(tokens, at + 1, &Token::LParen),
        };
        if is_query {
            return replace(tokens, at..at, [Token::LParen, Token::make_word(NO_COLUMNS, Some('"')), Token::RParen]);
        }
        at += tokens[at..].iter().take_while(|token| token.token != Token::RParen).count() + 1;
    }
    if keyword_at(tokens, at) == Keyword::TABLE {
        replace(tokens, at..at + 1, [Token::make_keyword("SELECT"), Token::Mul, Token::make_keyword("FROM")]);
    }
}

/// Turns `(a) OVERRIDING SYSTEM VALUE` into `(a, marker)`, if that clause begins at `at`.
fn overriding_into_list(tokens: &mut Vec<TokenWithSpan>, at: usize) {
    let is_clause = matches!(&tokens[at].token, Token::Word(word) if word.value.eq_ignore_ascii_case("overriding"))
        && keyword_at(tokens, at + 2) == Keyword::VALUE
        && tokens[..at].iter().any(|token| keyword(token) == Keyword::INSERT);
    if !is_clause {
        return;
    }
    let marker = if keyword_at(tokens, at + 1) == Keyword::SYSTEM { OVERRIDING_SYSTEM } else { OVERRIDING_USER };
    let marker = Token::make_word(marker, Some('"'));
    if keyword_at(tokens, at + 3) == Keyword::DEFAULT {
        tokens.drain(at..at + 3);
    } else if is(tokens, at - 1, &Token::RParen) {
        replace(tokens, at - 1..at + 3, [Token::Comma, marker, Token::RParen]);
    } else {
        replace(tokens, at..at + 3, [Token::LParen, marker, Token::RParen]);
    }
}

/// The tokens between USING and the last ON of a MERGE, if they are a join.
fn joined_source(tokens: &[TokenWithSpan]) -> Option<Range<usize>> {
    let mut depth = 0;
    let outermost = tokens.iter().enumerate().filter_map(|(at, token)| {
        depth += i32::from(token.token == Token::LParen) - i32::from(token.token == Token::RParen);
        if let (0, Token::Word(word)) = (depth, &token.token) { Some((at, word.keyword)) } else { None }
    });
    // After WITH, `merge` may be a name.
    let is_start =
        |at: usize| at == 0 || is(tokens, at - 1, &Token::RParen) && keyword_at(tokens, at + 1) == Keyword::INTO;
    let mut words = outermost
        .skip_while(|(at, word)| *word != Keyword::MERGE || !is_start(*at))
        .skip_while(|(_, word)| *word != Keyword::USING);
    let start = words.next()?.0 + 1;
    let words: Vec<_> = words.take_while(|(_, word)| *word != Keyword::WHEN).collect();
    let (end, _) = *words.iter().rfind(|(_, word)| *word == Keyword::ON)?;
    words.iter().any(|(at, word)| *word == Keyword::JOIN && *at < end).then_some(start..end)
}

fn replace(tokens: &mut Vec<TokenWithSpan>, old: Range<usize>, new: [Token; 3]) {
    let span = tokens[old.start].span;
    tokens.splice(old, new.map(|token| TokenWithSpan::new(token, span)));
}

fn keyword_at(tokens: &[TokenWithSpan], at: usize) -> Keyword {
    tokens.get(at).map_or(Keyword::NoKeyword, keyword)
}
