//! Clauses that sqlparser reads in one spelling only. Their tokens are brought into that spelling.

use std::ops::ControlFlow;

use sqlparser::ast::{
    AccessExpr, Expr, Select, SelectItem, SelectItemQualifiedWildcardKind, Statement, TableFactor, VisitorMut,
    WildcardAdditionalOptions,
};
use sqlparser::keywords::Keyword;
use sqlparser::parser::Parser;
use sqlparser::tokenizer::{Span, Token, TokenWithSpan};

use crate::dialect::{PgDialect, is_isnull_word};
use crate::ignored_clauses::note_ignored;
pub(crate) use crate::keywords::keyword;
use crate::lock_strength::mark_weaker_lock;
use crate::walk::AstWalkMut;

/// The table hint that stands for ONLY, which sqlparser does not know.
const ONLY_HINT: &str = "meridian.only";

/// The name of the argument that is written after VARIADIC.
pub const VARIADIC: &str = "meridian.variadic";
/// The qualifier of a last name in the list of USING, which stands for the alias in `USING (id) AS j`.
pub const USING_ALIAS: &str = "meridian.alias";

/// The field that stands for the star in `(record).*`. No client can write this name without quotes.
pub(crate) const ALL_FIELDS: &str = "*";

/// The column of an assignment that only carries the subscripts of the next one.
pub(crate) const SUBSCRIPTED: &str = "meridian.subscripted";

/// Options of a sequence in the order that sqlparser demands.
const SEQUENCE_OPTIONS: [Keyword; 6] =
    [Keyword::INCREMENT, Keyword::MINVALUE, Keyword::MAXVALUE, Keyword::START, Keyword::CACHE, Keyword::CYCLE];

/// Quote that marks the name of an identity column's sequence, which stands as that of a constraint.
pub(crate) const SEQUENCE_QUOTE: char = '[';

/// Quote that marks the condition among the parts of a conflict target.
pub(crate) const CONDITION_QUOTE: char = '[';

/// The part of a referenced table's name after which the columns of `ON DELETE SET NULL (a, b)` follow.
pub(crate) const SET_COLUMNS: &str = "meridian.set";

pub(crate) fn respelled(mut tokens: Vec<TokenWithSpan>) -> Vec<TokenWithSpan> {
    let mut at = 0;
    while at < tokens.len() {
        match [0, 1, 2].map(|ahead| tokens.get(at + ahead).map_or(Keyword::NoKeyword, keyword)) {
            [Keyword::FOR, Keyword::NO, Keyword::KEY] | [Keyword::FOR, Keyword::KEY, _] => {
                mark_weaker_lock(&mut tokens, at)
            }
            // The dialect reads ISNULL too, but copies its left side, which is slow in a nest.
            [before, Keyword::NoKeyword, _]
                if (before == Keyword::NULL || is(&tokens, at, &Token::RParen))
                    && tokens.get(at + 1).is_some_and(is_isnull_word) =>
            {
                let words =
                    ["IS", "NULL"].map(|word| TokenWithSpan::new(Token::make_keyword(word), tokens[at + 1].span));
                tokens.splice(at + 1..at + 2, words);
            }
            [Keyword::FOR, Keyword::READ, Keyword::ONLY] => {
                tokens.drain(at..at + 3);
                continue;
            }
            // `OF a, b` becomes one clause for each table.
            [Keyword::FOR, Keyword::UPDATE | Keyword::SHARE, Keyword::OF] if is(&tokens, at + 4, &Token::Comma) => {
                let clause = tokens[at..at + 3].to_vec();
                tokens.splice(at + 4..at + 5, clause);
            }
            [Keyword::AS, Keyword::IDENTITY, _] if is(&tokens, at + 2, &Token::LParen) => {
                let added = name_before_identity(&mut tokens, at);
                at += added;
                if is(&tokens, at + 2, &Token::LParen) {
                    sort_options(&mut tokens[at + 3..]);
                }
            }
            [Keyword::ON, Keyword::CONFLICT, _] if is(&tokens, at + 2, &Token::LParen) => {
                quote_conflict_target(&mut tokens, at + 2)
            }
            // In CREATE INDEX. Without inheritance, ONLY has no effect.
            [Keyword::ON, Keyword::ONLY, _] => drop(tokens.remove(at + 1)),
            [_, Keyword::ONLY, _] if precedes_table(&tokens, at) => only_to_hint(&mut tokens, at + 1),
            // In CREATE INDEX. Indexes have no files.
            [_, Keyword::TABLESPACE, _]
                if is(&tokens, at, &Token::RParen)
                    && at + 2 < tokens.len()
                    && tokens[1..3].iter().any(|word| keyword(word) == Keyword::INDEX) =>
            {
                note_ignored("TABLESPACE");
                tokens.drain(at + 1..at + 3);
            }
            // In MERGE.
            [Keyword::INSERT, Keyword::DEFAULT, Keyword::VALUES]
                if at > 0 && keyword(&tokens[at - 1]) == Keyword::THEN =>
            {
                let default = tokens.remove(at + 1);
                let span = default.span;
                tokens.splice(
                    at + 2..at + 2,
                    [TokenWithSpan::new(Token::LParen, span), default, TokenWithSpan::new(Token::RParen, span)],
                );
            }
            [Keyword::DELETE, Keyword::SET, Keyword::NULL | Keyword::DEFAULT]
                if is(&tokens, at + 3, &Token::LParen) =>
            {
                set_columns_into_name(&mut tokens, at + 3)
            }
            [Keyword::USING, ..] if is(&tokens, at + 1, &Token::LParen) => alias_into_list(&mut tokens, at + 1),
            [Keyword::SET, ..] if tokens[..at].iter().any(|word| keyword(word) == Keyword::UPDATE) => {
                subscripts_apart(&mut tokens, at + 1)
            }
            [Keyword::TRIM, ..] if is(&tokens, at + 1, &Token::LParen) => trim_to_call(&mut tokens, at),
            [_, Keyword::VARIADIC, _] if matches!(tokens[at].token, Token::LParen | Token::Comma) => {
                let span = tokens[at + 1].span;
                // The name of a named argument follows the marker.
                let mut mark = VARIADIC.to_owned();
                if (is(&tokens, at + 3, &Token::RArrow) || is(&tokens, at + 3, &Token::Assignment))
                    && let Token::Word(name) = &tokens[at + 2].token
                {
                    mark += &crate::name::identifier(&name.to_ident(span));
                    tokens.drain(at + 2..at + 4);
                }
                let named = [Token::make_word(&mark, Some('"')), Token::RArrow];
                tokens.splice(at + 1..at + 2, named.map(|token| TokenWithSpan::new(token, span)));
            }
            // sqlparser reads the fields of a parameter only after parentheses.
            _ if matches!(tokens[at].token, Token::Placeholder(_)) && is(&tokens, at + 1, &Token::Period) => {
                let span = tokens[at].span;
                tokens.insert(at + 1, TokenWithSpan::new(Token::RParen, span));
                tokens.insert(at, TokenWithSpan::new(Token::LParen, span));
            }
            _ if let Some(star) = star_of_fields(&tokens[at..]) => {
                tokens[at + star].token = Token::make_word(ALL_FIELDS, None);
            }
            _ => {}
        }
        at += 1;
    }
    tokens
}

/// Moves the list of columns that begins at `open` after the name of the referenced table.
fn set_columns_into_name(tokens: &mut Vec<TokenWithSpan>, open: usize) {
    let Some(close) = (open..tokens.len()).find(|at| is(tokens, *at, &Token::RParen)) else { return };
    let Some(references) = tokens[..open].iter().rposition(|word| keyword(word) == Keyword::REFERENCES) else { return };
    let is_word = |token: &TokenWithSpan| matches!(token.token, Token::Word(_));
    let is_list = (close - open).is_multiple_of(2)
        && tokens[open + 1..close]
            .chunks(2)
            .all(|pair| is_word(&pair[0]) && pair.get(1).is_none_or(|next| next.token == Token::Comma));
    if !is_list {
        return;
    }
    let span = tokens[open].span;
    let columns: Vec<TokenWithSpan> = tokens.drain(open..=close).filter(is_word).collect();
    let mut end = references + 2;
    while is(tokens, end, &Token::Period) {
        end += 2;
    }
    let parts = [TokenWithSpan::new(Token::make_word(SET_COLUMNS, Some('"')), span)].into_iter().chain(columns);
    let end = end.min(tokens.len());
    tokens.splice(end..end, parts.flat_map(|part| [TokenWithSpan::new(Token::Period, span), part]));
}

/// Whether a table is written with ONLY.
pub fn is_only(factor: &TableFactor) -> bool {
    let TableFactor::Table {
        with_hints,
        name: _,
        alias: _,
        args: _,
        version: _,
        with_ordinality: _,
        partitions: _,
        json_path: _,
        sample: _,
        index_hints: _,
    } = factor
    else {
        return false;
    };
    matches!(with_hints.as_slice(), [Expr::Identifier(hint)] if hint.value == ONLY_HINT)
}

/// Turns each `(record).*` of a SELECT list into a wildcard. `written` are the tokens before [`respelled`].
pub(crate) fn restore_wildcards(statement: &mut Statement, written: &[TokenWithSpan]) {
    if (0..written.len()).any(|at| star_of_fields(&written[at..]).is_some()) {
        let _ = statement.walk_mut(&mut Wildcards);
    }
}

struct Wildcards;

impl VisitorMut for Wildcards {
    type Break = ();

    fn post_visit_select(&mut self, select: &mut Select) -> ControlFlow<()> {
        for item in &mut select.projection {
            if let SelectItem::UnnamedExpr(Expr::CompoundFieldAccess { root, access_chain }) = item
                && let [before @ .., AccessExpr::Dot(Expr::Identifier(field))] = access_chain.as_slice()
                && (field.value.as_str(), field.quote_style) == (ALL_FIELDS, None)
            {
                let record = SelectItemQualifiedWildcardKind::Expr(match before {
                    [] => root.as_ref().clone(),
                    _ => Expr::Nested(Box::new(Expr::CompoundFieldAccess {
                        root: root.clone(),
                        access_chain: before.to_vec(),
                    })),
                });
                *item = SelectItem::QualifiedWildcard(record, WildcardAdditionalOptions::default());
            }
        }
        ControlFlow::Continue(())
    }
}

/// The place of the star in `).*` or `).field.*`.
fn star_of_fields(tokens: &[TokenWithSpan]) -> Option<usize> {
    let ends_record = matches!(tokens.first()?.token, Token::RParen | Token::Placeholder(_));
    let mut steps = tokens.get(1..).filter(|_| ends_record)?.chunks_exact(2).enumerate();
    let (at, last) =
        steps.find(|(_, step)| step[0].token != Token::Period || !matches!(step[1].token, Token::Word(_)))?;
    (last[0].token == Token::Period && last[1].token == Token::Mul).then_some(2 * at + 2)
}

/// Turns `USING (a, b) AS j` into `USING (a, b, marker.j)`. The USING of DELETE and MERGE has no list of names.
fn alias_into_list(tokens: &mut Vec<TokenWithSpan>, open: usize) {
    let is_word = |at: usize| tokens.get(at).is_some_and(|token| matches!(token.token, Token::Word(_)));
    let mut close = open + 2;
    while is_word(close - 1) && is(tokens, close, &Token::Comma) {
        close += 2;
    }
    let is_list = is_word(close - 1) && is(tokens, close, &Token::RParen);
    if !is_list || !is_word(close + 2) || keyword(&tokens[close + 1]) != Keyword::AS {
        return;
    }
    let TokenWithSpan { token: alias, span } = tokens[close + 2].clone();
    let last = [Token::Comma, Token::make_word(USING_ALIAS, Some('"')), Token::Period, alias, Token::RParen];
    tokens.splice(close..close + 3, last.map(|token| TokenWithSpan::new(token, span)));
}

/// Turns each `a[i].f = v` of SET into `marker = marker[i].f, a = v`, since sqlparser reads only names as targets.
fn subscripts_apart(tokens: &mut Vec<TokenWithSpan>, first: usize) {
    let (mut at, mut depth, mut target) = (first, 0, Some(first));
    let mut subscript = None;
    while let Some(token) = tokens.get(at).filter(|_| depth >= 0) {
        match (&token.token, depth, target) {
            (Token::LBracket, 0, Some(_)) => (depth, subscript) = (1, subscript.or(Some(at))),
            (Token::LParen | Token::LBracket, ..) => depth += 1,
            (Token::RParen | Token::RBracket, ..) => depth -= 1,
            (Token::Comma, 0, _) => (target, subscript) = (Some(at + 1), None),
            (Token::Eq, 0, Some(start)) => {
                if let Some(open) = subscript.take() {
                    let added = |token| TokenWithSpan::new(token, Span::empty());
                    let mark = added(Token::make_word(SUBSCRIPTED, Some('"')));
                    let (before, after) = ([mark.clone(), added(Token::Eq), mark], [added(Token::Comma)]);
                    let apart = [&before[..], &tokens[open..at], &after, &tokens[start..open]].concat();
                    tokens.splice(start..at, apart);
                    at += before.len() + after.len();
                }
                target = None;
            }
            // The FROM of IS DISTINCT FROM belongs to a value.
            (_, 0, _) if keyword(token) == Keyword::FROM && keyword(&tokens[at - 1]) != Keyword::DISTINCT => return,
            (_, 0, _)
                if matches!(keyword(token), Keyword::WHERE | Keyword::RETURNING | Keyword::SET) && target.is_none() =>
            {
                return;
            }
            _ => {}
        }
        at += 1;
    }
}

/// Turns `trim(LEADING FROM x)` into `ltrim(x)`. sqlparser demands characters before FROM, and forgets the side
/// of `trim(LEADING x, y)`.
fn trim_to_call(tokens: &mut Vec<TokenWithSpan>, at: usize) {
    let (name, words) = match [2, 3].map(|ahead| tokens.get(at + ahead).map_or(Keyword::NoKeyword, keyword)) {
        [Keyword::FROM, _] => ("btrim", 1),
        [Keyword::BOTH, Keyword::FROM] => ("btrim", 2),
        [Keyword::LEADING, Keyword::FROM] => ("ltrim", 2),
        [Keyword::TRAILING, Keyword::FROM] => ("rtrim", 2),
        [Keyword::LEADING, _] if begins_list(&tokens[at + 3..]) => ("ltrim", 1),
        [Keyword::TRAILING, _] if begins_list(&tokens[at + 3..]) => ("rtrim", 1),
        _ => return,
    };
    tokens[at].token = Token::make_word(name, None);
    tokens.drain(at + 2..at + 2 + words);
}

/// Whether a comma ends the first argument, and not FROM or the closing parenthesis.
fn begins_list(arguments: &[TokenWithSpan]) -> bool {
    let mut depth = 0_usize;
    for token in arguments {
        match token.token {
            Token::Comma if depth == 0 => return true,
            Token::RParen | Token::RBracket if depth == 0 => return false,
            Token::LParen | Token::LBracket => depth += 1,
            Token::RParen | Token::RBracket => depth -= 1,
            _ if depth == 0 && keyword(token) == Keyword::FROM => return false,
            _ => {}
        }
    }
    false
}

fn precedes_table(tokens: &[TokenWithSpan], at: usize) -> bool {
    use Keyword::{FROM, INTO, JOIN, UPDATE, USING};
    match tokens[at].token {
        Token::Comma | Token::LParen => tokens[..at].iter().any(|word| keyword(word) == FROM),
        _ => matches!(keyword(&tokens[at]), FROM | INTO | JOIN | UPDATE | USING),
    }
}

/// Turns `ONLY t alias` and `ONLY (t) alias` into `t alias WITH (hint)`.
fn only_to_hint(tokens: &mut Vec<TokenWithSpan>, only: usize) {
    let mut rest = tokens[only + 1..].to_vec();
    if is(&rest, 0, &Token::LParen)
        && let Some(close) = [2, 4].into_iter().find(|at| is(&rest, *at, &Token::RParen))
    {
        rest.remove(close);
        rest.remove(0);
    }
    let dialect = PgDialect::for_tokens(rest.len());
    let mut parser = Parser::new(&dialect).with_tokens_with_locations(rest.clone());
    if !matches!(
        parser.parse_table_factor(),
        Ok(TableFactor::Table {
            args: None,
            name: _,
            alias: _,
            with_hints: _,
            version: _,
            with_ordinality: _,
            partitions: _,
            json_path: _,
            sample: _,
            index_hints: _
        })
    ) {
        return;
    }
    let (end, span) = (parser.index().min(rest.len()), tokens[only].span);
    let end = rest[..end].iter().position(|word| keyword(word) == Keyword::TABLESAMPLE).unwrap_or(end);
    let hint = [Token::make_keyword("WITH"), Token::LParen, Token::make_word(ONLY_HINT, Some('"')), Token::RParen];
    rest.splice(end..end, hint.map(|token| TokenWithSpan::new(token, span)));
    tokens.splice(only.., rest);
}

/// Turns `GENERATED ... AS IDENTITY (SEQUENCE NAME s)` into `CONSTRAINT [s] GENERATED ... AS IDENTITY`. Returns the
/// number of tokens that it has put before the one at `at`.
fn name_before_identity(tokens: &mut Vec<TokenWithSpan>, at: usize) -> usize {
    let close = (at..tokens.len()).find(|close| is(tokens, *close, &Token::RParen)).unwrap_or(at);
    let option = (at..close.saturating_sub(2))
        .find(|at| [*at, at + 1].map(|at| keyword(&tokens[at])) == [Keyword::SEQUENCE, Keyword::NAME]);
    let first = (at.saturating_sub(3)..at).find(|first| keyword(&tokens[*first]) == Keyword::GENERATED);
    let (Some(option), Some(first)) = (option, first) else { return 0 };
    let last = if is(tokens, option + 3, &Token::Period) { (option + 4).min(close - 1) } else { option + 2 };
    let TokenWithSpan { token: Token::Word(word), span } = tokens[last].clone() else { return 0 };
    let name = if word.quote_style.is_some() { word.value } else { word.value.to_lowercase() };
    tokens.drain(if option == at + 3 && last + 1 == close { option - 1..=close } else { option..=last });
    let named = [Token::make_keyword("CONSTRAINT"), Token::make_word(&name, Some(SEQUENCE_QUOTE))];
    tokens.splice(first..first, named.map(|token| TokenWithSpan::new(token, span)));
    2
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

/// Turns each part of `ON CONFLICT (part, ...) WHERE condition` into a name with its text, since sqlparser reads only
/// names there. The condition becomes the last name.
fn quote_conflict_target(tokens: &mut Vec<TokenWithSpan>, open: usize) {
    let Some(end) = (open..tokens.len()).find(|at| keyword(&tokens[*at]) == Keyword::DO) else { return };
    let behind = (open..end).find(|at| keyword(&tokens[*at]) == Keyword::WHERE).unwrap_or(end);
    if !is(tokens, behind - 1, &Token::RParen) {
        return;
    }
    let mut depth = 0;
    let parts = tokens[open + 1..behind - 1].split(|token| {
        depth += i32::from(token.token == Token::LParen) - i32::from(token.token == Token::RParen);
        depth == 0 && token.token == Token::Comma
    });
    let mut names: Vec<Token> = parts.map(|part| quoted(part, '"')).collect();
    names.extend((behind < end).then(|| quoted(&tokens[behind + 1..end], CONDITION_QUOTE)));
    let list = names.into_iter().flat_map(|name| [Token::Comma, name]).skip(1).chain([Token::RParen]);
    let span = tokens[open].span;
    tokens.splice(open + 1..end, list.map(|token| TokenWithSpan::new(token, span)));
}

fn quoted(tokens: &[TokenWithSpan], quote: char) -> Token {
    let text = |token: &TokenWithSpan| match &token.token {
        Token::SingleQuotedString(text) | Token::EscapedStringLiteral(text) => {
            format!("'{}'", text.replace('\'', "''"))
        }
        Token::Word(word) if word.quote_style.is_some() => format!("\"{}\"", word.value.replace('"', "\"\"")),
        other => other.to_string(),
    };
    Token::make_word(&tokens.iter().map(text).collect::<Vec<_>>().join(" "), Some(quote))
}

pub(crate) fn is(tokens: &[TokenWithSpan], at: usize, wanted: &Token) -> bool {
    tokens.get(at).is_some_and(|token| token.token == *wanted)
}
