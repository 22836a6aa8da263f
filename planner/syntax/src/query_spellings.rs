//! Forms of queries that sqlparser lacks. Their tokens become forms that it has, with markers for the binder. A tree
//! with such markers can be printed and parsed again, as views are.

use sqlparser::ast::{Expr, Ident, OrderByExpr, WindowSpec};
use sqlparser::keywords::Keyword;
use sqlparser::tokenizer::{Token, TokenWithSpan};

pub use crate::dialect::SYMMETRIC;
use crate::spellings::{is, keyword};

/// The first item of GROUP BY DISTINCT.
pub const DISTINCT_SETS: &str = "meridian.distinct";
/// The relation of a SELECT that has neither a list nor FROM, and its column.
const SINGLE_ROW: &str = "meridian.row";
/// The first item of a row that holds the percentage and the seed of a TABLESAMPLE.
const SEEDED: &str = "meridian.seeded";
/// The start of the last sort key of a window with EXCLUDE. The clause's words follow.
const EXCLUDE: &str = "meridian.exclude ";

/// The rows that EXCLUDE takes out of a window's frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum FrameExclusion {
    CurrentRow,
    Group,
    Ties,
}

impl FrameExclusion {
    #[must_use]
    pub fn words(self) -> &'static str {
        match self {
            Self::CurrentRow => "CURRENT ROW",
            Self::Group => "GROUP",
            Self::Ties => "TIES",
        }
    }

    /// Gives a window that is about to be printed its clause in place of the marker.
    pub(crate) fn spell_out(window: &mut WindowSpec) {
        let (_, Some(exclusion)) = Self::split(&window.order_by) else { return };
        window.order_by.pop();
        // A name without quotes is printed as it is.
        let window_name = Some(Ident::new(format!("{window} EXCLUDE {}", exclusion.words())));
        *window = WindowSpec { window_name, partition_by: Vec::new(), order_by: Vec::new(), window_frame: None };
    }

    /// The real sort keys of a window, and its exclusion.
    #[must_use]
    pub fn split(order: &[OrderByExpr]) -> (&[OrderByExpr], Option<Self>) {
        let [keys @ .., OrderByExpr { expr: Expr::Identifier(mark), options: _, with_fill: _ }] = order else {
            return (order, None);
        };
        let is_marked = |exclusion: &Self| mark.value.strip_prefix(EXCLUDE) == Some(exclusion.words());
        let found = [Self::CurrentRow, Self::Group, Self::Ties].into_iter().find(is_marked);
        (if found.is_some() { keys } else { order }, found)
    }
}

pub(crate) fn respelled_queries(mut tokens: Vec<TokenWithSpan>) -> Vec<TokenWithSpan> {
    use Keyword::{ALL, AND, BETWEEN, BY, DISTINCT, FOLLOWING, GROUP, GROUPING, PRECEDING, ROW, SETS};
    let mut at = 0;
    while at < tokens.len() {
        match words(&tokens, at) {
            [PRECEDING | FOLLOWING | ROW, Keyword::EXCLUDE, _] => exclusion_to_key(&mut tokens, at + 1),
            [BETWEEN | AND | Keyword::RANGE | Keyword::ROWS | Keyword::GROUPS, ..] => wrap_offset(&mut tokens, at + 1),
            [Keyword::TABLESAMPLE, ..] if is(&tokens, at + 2, &Token::LParen) => {
                seed_to_percentage(&mut tokens, at + 2);
                end_sample(&mut tokens, at + 2);
            }
            [Keyword::FETCH, Keyword::FIRST | Keyword::NEXT, _] => named_count_to_limit(&mut tokens, at),
            [Keyword::SELECT, ..] if lacks_list_and_from(&tokens, at) => insert_single_row(&mut tokens, at),
            [GROUPING, SETS, _] => flatten_sets(&mut tokens, at + 2),
            [GROUP, BY, DISTINCT] => replace(&mut tokens, at + 2..at + 3, [marker_token(DISTINCT_SETS), Token::Comma]),
            [GROUP, BY, ALL] if begins_item(&tokens, at + 3) => drop(tokens.remove(at + 2)),
            [Keyword::SUBSTRING, ..] if is(&tokens, at + 1, &Token::LParen) => similar_to_from(&mut tokens, at + 2),
            _ if is(&tokens, at, &Token::Period) && is(&tokens, at + 1, &Token::Mul) => wrap_row(&mut tokens, at),
            _ => {}
        }
        at += 1;
    }
    tokens
}

/// The word SELECT may also be a label, and released versions take columns and variables with names such as `offset`.
fn lacks_list_and_from(tokens: &[TokenWithSpan], select: usize) -> bool {
    use Keyword as K;
    let is_empty = match words(tokens, select + 1) {
        [K::WHERE | K::HAVING, ..] | [K::GROUP | K::ORDER, K::BY, _] | [K::FETCH, K::FIRST | K::NEXT, _] => true,
        [K::LIMIT | K::OFFSET, K::IS | K::IN | K::NOT | K::BETWEEN | K::AS | K::AND | K::OR, _] => false,
        [K::LIMIT | K::OFFSET, ..] => tokens.get(select + 2).is_some_and(|count| {
            matches!(count.token, Token::Number(..) | Token::Placeholder(_) | Token::Word(_) | Token::LParen)
        }),
        _ => tokens
            .get(select + 1)
            .is_none_or(|next| matches!(next.token, Token::RParen | Token::SemiColon | Token::EOF)),
    };
    let is_label = select > 0 && is(tokens, select - 1, &Token::Period);
    let word = |at: usize| keyword(&tokens[at]);
    let in_branch = |places: Vec<usize>| {
        places.into_iter().take_while(move |at| !matches!(word(*at), K::UNION | K::INTERSECT | K::EXCEPT))
    };
    is_empty
        && !is_label
        && !in_branch(outermost(tokens, (0..select).rev(), true)).any(|at| matches!(word(at), K::SELECT | K::RETURNING))
        && !in_branch(level_from(tokens, select + 1)).any(|at| word(at) == K::FROM && word(at - 1) != K::DISTINCT)
}

/// sqlparser takes an empty select list only before FROM.
fn insert_single_row(tokens: &mut Vec<TokenWithSpan>, keyword_at: usize) {
    let [from, select, value, named] = ["FROM", "SELECT", "TRUE", "AS"].map(Token::make_keyword);
    let clause =
        [from, Token::LParen, select, value, named, marker_token(SINGLE_ROW), Token::RParen, marker_token(SINGLE_ROW)];
    let span = tokens[keyword_at].span;
    let at = keyword_at + 1;
    tokens.splice(at..at, clause.map(|token| TokenWithSpan::new(token, span)));
}

/// Turns `(10) REPEATABLE (-1)` into `((marker, 10, -1))`. sqlparser takes only a bare number as a seed.
fn seed_to_percentage(tokens: &mut Vec<TokenWithSpan>, open: usize) {
    let Some((close, end)) = find_seed(tokens, open) else { return };
    let is_number = end == close + 4 && matches!(tokens[close + 3].token, Token::Number(..) | Token::Placeholder(_));
    let is_list = |open: usize| level_from(tokens, open + 1).into_iter().any(|at| is(tokens, at, &Token::Comma));
    if is_number || is_list(open) || is_list(close + 2) {
        return;
    }

    replace(tokens, end..end, [Token::RParen]);
    replace(tokens, close..close + 3, [Token::Comma]);
    replace(tokens, open + 1..open + 1, [Token::LParen, marker_token(SEEDED), Token::Comma]);
}

/// The positions of the parentheses that end the percentage and the seed of a sample; `None` without a seed.
fn find_seed(tokens: &[TokenWithSpan], open: usize) -> Option<(usize, usize)> {
    let close = level_from(tokens, open + 1).pop()?;
    if words(tokens, close + 1)[0] != Keyword::REPEATABLE || !is(tokens, close + 2, &Token::LParen) {
        return None;
    }
    let end = level_from(tokens, close + 3).pop()?;
    is(tokens, end, &Token::RParen).then_some((close, end))
}

/// The percentage and the seed that `seed_to_percentage` has put together; `None` for any other expression.
#[must_use]
pub fn split_seeded(written: &Expr) -> Option<(&Expr, &Expr)> {
    let Expr::Tuple(items) = written else { return None };
    match items.as_slice() {
        [Expr::Identifier(marker), percent, seed] if marker.value == SEEDED => Some((percent, seed)),
        _ => None,
    }
}

/// Puts `WHERE true` between TABLESAMPLE and the query's OFFSET, which sqlparser would take for a part of the sample.
fn end_sample(tokens: &mut Vec<TokenWithSpan>, open: usize) {
    let seed_end = find_seed(tokens, open).map(|(_, end)| end);
    if let Some(close) = seed_end.or_else(|| level_from(tokens, open + 1).pop())
        && words(tokens, close + 1)[0] == Keyword::OFFSET
    {
        replace(tokens, close + 1..close + 1, ["WHERE", "TRUE"].map(Token::make_keyword));
    }
}

/// Turns `FETCH FIRST n ROWS ONLY` into `LIMIT n`. sqlparser takes no name of a variable there.
fn named_count_to_limit(tokens: &mut Vec<TokenWithSpan>, at: usize) {
    if let [Keyword::ROW | Keyword::ROWS, Keyword::ONLY, _] = words(tokens, at + 3)
        && matches!(tokens[at + 2].token, Token::Word(_))
    {
        tokens.drain(at + 3..at + 5);
        replace(tokens, at..at + 2, [Token::make_keyword("LIMIT")]);
    }
}

/// Puts `t.*` into parentheses before an operator. In a list sqlparser would end the item at the star.
fn wrap_row(tokens: &mut Vec<TokenWithSpan>, period: usize) {
    let is_operand = tokens.get(period + 2).is_some_and(|next| match next.token {
        Token::Word(_) => {
            matches!(keyword(next), Keyword::IS | Keyword::IN | Keyword::NOT | Keyword::BETWEEN | Keyword::LIKE)
        }
        Token::Eq | Token::Neq | Token::Lt | Token::LtEq | Token::Gt | Token::GtEq => true,
        _ => matches!(next.token, Token::DoubleColon | Token::StringConcat),
    });
    let is_name = |at: usize| matches!(tokens[at].token, Token::Word(_));
    let Some(name) = period.checked_sub(1).filter(|name| is_operand && is_name(*name)) else { return };
    let has_schema = name > 1 && is(tokens, name - 1, &Token::Period) && is_name(name - 2);
    let first = if has_schema { name - 2 } else { name };
    tokens.insert(period + 2, TokenWithSpan::new(Token::RParen, tokens[period + 1].span));
    tokens.insert(first, TokenWithSpan::new(Token::LParen, tokens[first].span));
}

pub(crate) fn words(tokens: &[TokenWithSpan], at: usize) -> [Keyword; 3] {
    [0, 1, 2].map(|ahead| tokens.get(at + ahead).map_or(Keyword::NoKeyword, keyword))
}

fn marker_token(name: &str) -> Token {
    Token::make_word(name, Some('"'))
}

fn replace(tokens: &mut Vec<TokenWithSpan>, old: std::ops::Range<usize>, new: impl IntoIterator<Item = Token>) {
    let span = tokens[old.start].span;
    tokens.splice(old, new.into_iter().map(|token| TokenWithSpan::new(token, span)));
}

/// The positions among `places` that lie outside of inner parentheses and brackets, up to the end of the outer ones.
/// The places outside of inner brackets, up to the end of their level. The first bracket of each pair is included.
fn outermost(tokens: &[TokenWithSpan], places: impl Iterator<Item = usize>, is_backward: bool) -> Vec<usize> {
    let (mut depth, mut found) = (0, Vec::new());
    for at in places {
        found.extend((depth == 0).then_some(at));
        depth += match tokens[at].token {
            Token::LParen | Token::LBracket => 1 - 2 * i32::from(is_backward),
            Token::RParen | Token::RBracket => 2 * i32::from(is_backward) - 1,
            _ => 0,
        };
        if depth < 0 {
            break;
        }
    }
    found
}

fn level_from(tokens: &[TokenWithSpan], start: usize) -> Vec<usize> {
    outermost(tokens, start..tokens.len(), false)
}

/// Turns `ORDER BY a ROWS ... EXCLUDE TIES` into `ORDER BY a, marker ROWS ...`.
fn exclusion_to_key(tokens: &mut Vec<TokenWithSpan>, exclude: usize) {
    let (exclusion, end) = match words(tokens, exclude + 1) {
        [Keyword::CURRENT, Keyword::ROW, _] => (Some(FrameExclusion::CurrentRow), exclude + 3),
        [Keyword::GROUP, ..] => (Some(FrameExclusion::Group), exclude + 2),
        [Keyword::TIES, ..] => (Some(FrameExclusion::Ties), exclude + 2),
        [Keyword::NO, ..] if is_word(tokens, exclude + 2, "others") => (None, exclude + 3),
        _ => return,
    };
    let window = outermost(tokens, (0..exclude).rev(), true);
    let is_units = |at: &&usize| matches!(keyword(&tokens[**at]), Keyword::ROWS | Keyword::RANGE | Keyword::GROUPS);
    let Some(&units) = window.iter().find(is_units).filter(|_| is(tokens, end, &Token::RParen)) else { return };
    let has_order = window.iter().any(|at| keyword(&tokens[*at]) == Keyword::ORDER);
    tokens.drain(exclude..end);
    if let Some(exclusion) = exclusion {
        let before = if has_order { vec![Token::Comma] } else { ["ORDER", "BY"].map(Token::make_keyword).into() };
        replace(
            tokens,
            units..units,
            before.into_iter().chain([marker_token(&format!("{EXCLUDE}{}", exclusion.words()))]),
        );
    }
}

pub(crate) fn is_word(tokens: &[TokenWithSpan], at: usize, wanted: &str) -> bool {
    matches!(tokens.get(at).map(|token| &token.token),
        Some(Token::Word(word)) if word.quote_style.is_none() && word.value.eq_ignore_ascii_case(wanted))
}

/// Turns `'1 day'::interval PRECEDING` into `('1 day')::interval PRECEDING`. sqlparser ends an offset at a quoted text.
fn wrap_offset(tokens: &mut Vec<TokenWithSpan>, at: usize) {
    /// Most tokens between an offset's text and its direction, as in `::interval day to second(3) * 2`.
    const TOKENS_MAX: usize = 12;
    let is_direction = |word: &TokenWithSpan| matches!(keyword(word), Keyword::PRECEDING | Keyword::FOLLOWING);
    if is(tokens, at + 1, &Token::DoubleColon)
        && matches!(tokens[at].token, Token::SingleQuotedString(_))
        && tokens[at..].iter().take(TOKENS_MAX).any(is_direction)
    {
        replace(tokens, at + 1..at + 1, [Token::RParen]);
        replace(tokens, at..at, [Token::LParen]);
    }
}

/// GROUPING SETS within GROUPING SETS stands for its items.
fn flatten_sets(tokens: &mut Vec<TokenWithSpan>, open: usize) {
    let is_inner = |tokens: &[TokenWithSpan], at: usize| {
        matches!(words(tokens, at), [Keyword::GROUPING, Keyword::SETS, _]) && is(tokens, at + 2, &Token::LParen)
    };
    while let Some(inner) = level_from(tokens, open + 1).into_iter().find(|at| is_inner(tokens, *at))
        && let Some(close) = level_from(tokens, inner + 3).pop()
    {
        meridian_planner_base::supervision::checkpoint();
        tokens.remove(close);
        tokens.drain(inner..inner + 3);
    }
}

/// Whether an item of GROUP BY begins here. ALL alone means all columns without aggregates.
fn begins_item(tokens: &[TokenWithSpan], at: usize) -> bool {
    use Keyword::{
        EXCEPT, FETCH, FOR, HAVING, INTERSECT, LIMIT, OFFSET, ON, ORDER, QUALIFY, RETURNING, UNION, WINDOW, WITH,
    };
    let clauses =
        [EXCEPT, FETCH, FOR, HAVING, INTERSECT, LIMIT, OFFSET, ON, ORDER, QUALIFY, RETURNING, UNION, WINDOW, WITH];
    tokens.get(at).is_some_and(|next| next.token != Token::RParen && !clauses.contains(&keyword(next)))
}

/// Turns `substring(a SIMILAR b ESCAPE c)` into `substring(a FROM b FOR c)`.
fn similar_to_from(tokens: &mut [TokenWithSpan], start: usize) {
    let level = level_from(tokens, start);
    let find = |word: Keyword| level.iter().copied().find(|at| keyword(&tokens[*at]) == word);
    if let Some((similar, escape)) = find(Keyword::SIMILAR).zip(find(Keyword::ESCAPE))
        && words(tokens, similar)[1] != Keyword::TO
    {
        (tokens[similar].token, tokens[escape].token) = (Token::make_keyword("FROM"), Token::make_keyword("FOR"));
    }
}
