//! Words that are either a name or the start of another dialect's clause, depending on the parser's position. A text
//! that PostgreSQL accepts has PostgreSQL's meaning. Extensions such as QUALIFY remain where it would reject the text.

use sqlparser::ast::{Expr, Ident};
use sqlparser::keywords::Keyword as K;
use sqlparser::parser::Parser;
use sqlparser::tokenizer::{Token, TokenWithSpan};

use crate::grammar::is_legacy;
use crate::keywords::keyword;

/// The author of a text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TextOrigin {
    Client,
    /// A printed tree, such as a stored view. Its keywords are in upper case, so it keeps the meaning that it had for
    /// the release that printed it.
    Printed,
}

/// Spells the words that may become aliases in lower case, so that a printed tree tells them from keywords.
pub(crate) fn fold_join_words(tokens: &mut [TokenWithSpan]) {
    for token in tokens {
        if let Token::Word(word) = &mut token.token
            && matches!(word.keyword, K::ANTI | K::SEMI | K::GLOBAL)
        {
            word.value.make_ascii_lowercase();
        }
    }
}

/// Reads a column's name that sqlparser would take for the type of a literal, as in `interval - x` or `time "label"`.
pub(crate) fn column_named_as_type(parser: &mut Parser, origin: TextOrigin) -> Option<Expr> {
    let at = parser.index();
    let TokenWithSpan { token: Token::Word(word), span } = parser.token_at(at) else { return None };
    let name = match (word.keyword, &parser.token_at(at + 1).token) {
        (K::INTERVAL, _) if has_interval_operand(parser, at, origin) => return None,
        // The quotes keep the name a name for older releases, which may read the printed tree.
        (K::INTERVAL, _) => Ident::with_quote_and_span('"', *span, "interval"),
        (other, _) if other == K::NoKeyword || begins_expression(other) => return None,
        (_, Token::Word(label)) if label.quote_style.is_some() => word.to_ident(*span),
        (_, Token::Colon) => word.to_ident(*span),
        _ => return None,
    };
    parser.advance_token();
    Some(Expr::Identifier(name))
}

/// Whether a reserved word is an expression, or begins one without a parenthesis.
pub(crate) fn begins_expression(word: K) -> bool {
    matches!(word, K::NOT | K::CASE | K::NULL | K::TRUE | K::FALSE)
        || matches!(word, K::USER | K::CURRENT_USER | K::SESSION_USER | K::CURRENT_CATALOG)
        || matches!(word, K::CURRENT_DATE | K::CURRENT_TIME | K::CURRENT_TIMESTAMP | K::LOCALTIME | K::LOCALTIMESTAMP)
}

/// Whether the INTERVAL at `at` begins a literal, or an extension such as `INTERVAL 5 DAY` or `INTERVAL $1`.
fn has_interval_operand(parser: &Parser, at: usize, origin: TextOrigin) -> bool {
    match &parser.token_at(at + 1).token {
        Token::SingleQuotedString(_) | Token::EscapedStringLiteral(_) | Token::UnicodeStringLiteral(_) => true,
        Token::DollarQuotedString(_) | Token::NationalStringLiteral(_) => true,
        Token::Number(..) | Token::Placeholder(_) | Token::LParen => true,
        Token::Word(next) if follows_operand(next.keyword) || next.value.eq_ignore_ascii_case("isnull") => false,
        Token::Word(_) if origin == TextOrigin::Printed => is_upper_case(parser, at),
        Token::Word(_) if is_legacy() => true,
        Token::Word(_) => {
            let has_operator_class = word_at(parser, 0) == K::CREATE
                && (1..=2).any(|at| word_at(parser, at) == K::INDEX)
                && matches!(parser.token_at(at - 1).token, Token::LParen | Token::Comma);
            let has_label = ends_item(parser, at + 2) && is_in_select_list(parser, at);
            !has_operator_class && !has_label
        }
        _ => false,
    }
}

/// Whether the keyword that the parser has just read after a table is its alias; `None` leaves that to sqlparser.
pub(crate) fn is_table_alias(parser: &Parser, origin: TextOrigin) -> Option<bool> {
    let (at, next) = (parser.index() - 1, word_at(parser, parser.index()));
    Some(match word_at(parser, at) {
        _ if is_legacy() => return None,
        K::EXPLAIN | K::VIEW | K::OPEN | K::PARTITION | K::PREWHERE | K::SETTINGS | K::FORMAT | K::OUTPUT => true,
        K::MATCH_RECOGNIZE | K::PIVOT | K::UNPIVOT | K::START => true,
        K::SORT | K::CLUSTER | K::DISTRIBUTE | K::CONNECT => next != K::BY,
        K::SAMPLE | K::MINUS | K::QUALIFY | K::SET => ends_table(parser, after_column_aliases(parser, at + 1)),
        K::ANTI | K::SEMI => next != K::JOIN || !is_join_word(parser, at, origin),
        K::GLOBAL => !begins_join(next) || !is_join_word(parser, at, origin),
        K::ASOF => next != K::JOIN || !positions(parser).skip(at).any(|at| word_at(parser, at) == K::MATCH_CONDITION),
        K::MATCH_CONDITION => !(0..at).any(|at| [word_at(parser, at), word_at(parser, at + 1)] == [K::ASOF, K::JOIN]),
        _ => return None,
    })
}

/// Whether the word at `at` labels an item of a select list, although sqlparser has a clause or an operator for it.
pub(crate) fn is_bare_label(parser: &Parser, at: usize) -> bool {
    let word = word_at(parser, at);
    let is_clause = matches!(word, K::EXPLAIN | K::ANALYZE | K::SORT | K::CLUSTER | K::DISTRIBUTE | K::LATERAL)
        || matches!(word, K::VIEW | K::EXCLUDE | K::MINUS | K::VALUES | K::END);
    let is_operator = matches!(word, K::XOR | K::DIV | K::RLIKE | K::REGEXP | K::GLOB | K::MATCH | K::MEMBER)
        || matches!(word, K::OPERATOR | K::BETWEEN);
    // Outside of a select list these lack an operand, and the error points at the token after them.
    let is_reserved = matches!(word, K::AND | K::OR | K::IN | K::IS | K::LIKE | K::ILIKE | K::SIMILAR | K::SELECT);
    (is_clause || is_operator || is_reserved)
        && ends_item(parser, at + 1)
        && (!is_reserved || is_in_select_list(parser, at))
}

/// Whether the word in `t ANTI JOIN` belongs to the join. An alias would hide the name `t`, so PostgreSQL rejects a
/// statement that qualifies a column by `t` and has no other relation of that name.
fn is_join_word(parser: &Parser, at: usize, origin: TextOrigin) -> bool {
    if origin == TextOrigin::Printed {
        return is_upper_case(parser, at);
    }

    let mentions = |name: usize, as_qualifier: bool| {
        let is_mention = |at: &usize| match (&parser.token_at(*at).token, &parser.token_at(name).token) {
            (Token::Word(word), Token::Word(name)) => word.value.eq_ignore_ascii_case(&name.value),
            _ => false,
        };
        let is_qualifier = |at: &usize| parser.token_at(at + 1).token == Token::Period;
        let is_schema = |at: &usize| *at > 0 && matches!(word_at(parser, at - 1), K::FROM | K::JOIN);
        positions(parser).filter(is_mention).filter(|at| (is_qualifier(at) && !is_schema(at)) == as_qualifier).count()
    };
    mentions(at - 1, true) > 0 && mentions(at - 1, false) == 1 && mentions(at, true) == 0
}

fn is_in_select_list(parser: &Parser, at: usize) -> bool {
    let mut depth = 0;
    for before in (0..at).rev() {
        match (&parser.token_at(before).token, word_at(parser, before), depth) {
            (Token::LParen, _, 0) => return false,
            (Token::LParen, ..) => depth -= 1,
            (Token::RParen, ..) => depth += 1,
            (_, K::SELECT | K::RETURNING, 0) => return true,
            (_, K::FROM, 0) if before > 0 && word_at(parser, before - 1) == K::DISTINCT => {}
            (_, K::FROM | K::WHERE | K::UNION | K::INTERSECT | K::EXCEPT, 0) => return false,
            _ => {}
        }
    }
    false
}

/// The position after a list such as `(a, b)` or `(a int)` at `open`; `open` itself if there is none.
fn after_column_aliases(parser: &Parser, open: usize) -> usize {
    let is_listed = |at: &usize| match &parser.token_at(*at).token {
        Token::Word(word) => !matches!(word.keyword, K::SELECT | K::NOT | K::AND | K::OR | K::IS),
        other => *other == Token::Comma,
    };
    if parser.token_at(open).token != Token::LParen {
        return open;
    }
    let close = open + 1 + (open + 1..).take_while(is_listed).count();
    if parser.token_at(close).token == Token::RParen { close + 1 } else { open }
}

fn ends_item(parser: &Parser, at: usize) -> bool {
    matches!(parser.token_at(at).token, Token::Comma | Token::RParen | Token::SemiColon | Token::EOF)
        || begins_clause(word_at(parser, at))
}

fn ends_table(parser: &Parser, at: usize) -> bool {
    match (word_at(parser, at), &parser.token_at(at + 1).token) {
        // A call after QUALIFY, and a column after SET.
        (K::LEFT | K::RIGHT, Token::LParen) | (_, Token::Eq) => false,
        (K::USING | K::SET | K::TABLESAMPLE, _) => true,
        (word, _) => begins_join(word) || ends_item(parser, at),
    }
}

fn begins_clause(word: K) -> bool {
    matches!(word, K::FROM | K::INTO | K::WHERE | K::GROUP | K::HAVING | K::WINDOW | K::ORDER | K::LIMIT | K::OFFSET)
        || matches!(word, K::FETCH | K::FOR | K::UNION | K::INTERSECT | K::EXCEPT | K::RETURNING | K::ON | K::WITH)
}

fn begins_join(word: K) -> bool {
    matches!(word, K::JOIN | K::INNER | K::LEFT | K::RIGHT | K::FULL | K::CROSS | K::NATURAL)
}

fn follows_operand(word: K) -> bool {
    begins_clause(word)
        || begins_join(word)
        || matches!(word, K::AND | K::OR | K::NOT | K::IS | K::NOTNULL | K::IN | K::BETWEEN | K::OPERATOR | K::AT)
        || matches!(word, K::LIKE | K::ILIKE | K::SIMILAR | K::ESCAPE | K::COLLATE | K::PLACING | K::AS | K::DO)
        || matches!(word, K::WHEN | K::THEN | K::ELSE | K::END | K::ASC | K::DESC | K::NULLS | K::USING)
        || matches!(word, K::ROW | K::ROWS | K::RANGE | K::GROUPS | K::PRECEDING | K::FOLLOWING)
        || matches!(word, K::QUALIFY | K::MINUS | K::ANTI | K::SEMI | K::ASOF)
}

fn is_upper_case(parser: &Parser, at: usize) -> bool {
    matches!(&parser.token_at(at).token, Token::Word(word) if word.value.bytes().all(|byte| byte.is_ascii_uppercase()))
}

fn word_at(parser: &Parser, at: usize) -> K {
    keyword(parser.token_at(at))
}

fn positions(parser: &Parser) -> impl Iterator<Item = usize> {
    (0..).take_while(move |at| parser.token_at(*at).token != Token::EOF)
}
