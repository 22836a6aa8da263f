//! Forms of PostgreSQL that the parser does not know. An error at one of them names the form, and blames no user.

use meridian_planner_base::error::SqlError;
use meridian_planner_base::missing::INSTEAD_OF_TEXT_SEARCH;
use sqlparser::keywords::Keyword;
use sqlparser::tokenizer::{Token, TokenWithSpan};

use crate::query_spellings::{is_word, words};
use crate::spellings::{is, keyword};

/// The words after CREATE [OR REPLACE] for objects that Meridian lacks.
const OBJECTS: [&str; 10] = [
    "cast",
    "conversion",
    "event",
    "language",
    "publication",
    "recursive",
    "rule",
    "statistics",
    "subscription",
    "transform",
];

/// Phrases with a grammar of their own. The parser fails within them, or at most three tokens after their start.
const PHRASES: [(&[&str], &str); 11] = [
    (&["rows", "from"], "ROWS FROM"),
    (&["national", "character"], "NATIONAL CHARACTER"),
    (&["national", "char"], "NATIONAL CHAR"),
    (&["xmlelement"], "XML"),
    (&["xmlexists"], "XML"),
    (&["xmlforest"], "XML"),
    (&["xmlparse"], "XML"),
    (&["xmlpi"], "XML"),
    (&["xmlroot"], "XML"),
    (&["xmlserialize"], "XML"),
    (&["xmltable"], "XML"),
];

const SET_OPERATORS: [Keyword; 3] = [Keyword::UNION, Keyword::INTERSECT, Keyword::EXCEPT];

pub(crate) const TEXT_SEARCH: &str = "text search";
pub(crate) const INHERITANCE: &str = "inheritance";
pub(crate) const PARTITIONING: &str = "declarative partitioning";

/// The hint for a statement that only a dump of TimescaleDB has.
pub const INSTEAD_OF_DUMP: &str = "A dump of TimescaleDB cannot be restored here, since its hypertables would stay empty. \
     Copy the running database with `meridian import --from URL`.";

/// The error for an unsupported form, with an alternative if there is one.
pub(crate) fn unbuilt(form: &str) -> SqlError {
    let error = SqlError::unsupported(format!("{form} is not supported"));
    match form {
        INHERITANCE => error
            .with_hint("Use create_hypertable to partition by time, LIKE to copy columns, or a view with UNION ALL."),
        PARTITIONING => error.with_hint("Use create_hypertable to partition by time."),
        TEXT_SEARCH => error.with_hint(INSTEAD_OF_TEXT_SEARCH),
        _ => error,
    }
}

/// The form that begins at the token where the parser has failed.
pub(crate) fn unbuilt_form(tokens: &[TokenWithSpan], at: usize) -> Option<String> {
    let before = |back: usize| at.checked_sub(back).map_or(Keyword::NoKeyword, |at| keyword(&tokens[at]));
    let is_after = |token: &Token| at > 0 && is(tokens, at - 1, token);
    let has = |word: Keyword| tokens[..at].iter().any(|token| keyword(token) == word);
    if matches!(before(1), Keyword::CREATE | Keyword::REPLACE)
        && let Some(object) = OBJECTS.into_iter().find(|object| is_word(tokens, at, object))
    {
        let rest = [("event", " TRIGGER"), ("recursive", " VIEW")];
        let rest = rest.into_iter().find(|(first, _)| *first == object).map_or("", |(_, rest)| rest);
        return Some(format!("CREATE {}{rest}", object.to_ascii_uppercase()));
    }
    let begins_at = |start: usize, words: &[&str]| (start..).zip(words).all(|(at, word)| is_word(tokens, at, word));
    let is_near = |words| (at.saturating_sub(3)..=at).any(|start| begins_at(start, words));
    if let Some((_, form)) = PHRASES.into_iter().find(|(words, _)| is_near(words)) {
        return Some(form.to_owned());
    }
    let is_after_cte = is_after(&Token::RParen) && has(Keyword::RECURSIVE);
    let is_listed = |token: &&TokenWithSpan| matches!(token.token, Token::Word(_) | Token::Comma | Token::Period);
    let is_in_columns =
        tokens[..at].iter().rev().find(|token| !is_listed(token)).is_some_and(|open| open.token == Token::LParen);
    let form = match (&tokens[at].token, words(tokens, at)) {
        (_, [Keyword::SEARCH, ..]) if is_after_cte => "SEARCH in a recursive query",
        (_, [Keyword::CYCLE, ..]) if is_after_cte => "CYCLE in a recursive query",
        (Token::LParen, _) if matches!(before(1), Keyword::FIRST | Keyword::NEXT) && before(2) == Keyword::FETCH => {
            "an expression in FETCH FIRST"
        }
        (Token::LBracket, _) if is_in_columns && has(Keyword::INSERT) => "a subscript in the columns of INSERT",
        (Token::LBracket, _) if is_in_columns && has(Keyword::SET) => "a subscript in a list of columns after SET",
        (Token::LParen, _)
            if before(1) == Keyword::AS && at > 1 && is(tokens, at - 2, &Token::RParen) && has(Keyword::FROM) =>
        {
            "a column definition list without an alias"
        }
        (Token::Lt | Token::LtEq | Token::Eq | Token::Neq | Token::GtEq | Token::Gt, _)
            if is_after(&Token::Mul) && tokens[at - 1].span.end == tokens[at].span.start =>
        {
            "a comparison of rows by their bytes"
        }
        (_, [Keyword::SELECT, ..]) if before(2) == Keyword::SELECT && SET_OPERATORS.contains(&before(1)) => {
            "a set operation without columns"
        }
        (_, [Keyword::AS | Keyword::FROM, ..]) if is_in_call_as_table(&tokens[..at]) => {
            "a call with keywords among its arguments in FROM"
        }
        (Token::Mul, _) if matches!(before(2), Keyword::FROM | Keyword::UPDATE) => "a star after the name of a table",
        _ => return None,
    };
    Some(form.to_owned())
}

/// The form of a whole statement that is out of scope, whatever follows its first words.
pub(crate) fn unbuilt_statement(tokens: &[TokenWithSpan]) -> Option<&'static str> {
    let has = |start: usize, words: &[&str]| (start..).zip(words).all(|(at, word)| is_word(tokens, at, word));
    if has(1, &["text", "search"]) && ["create", "alter", "drop"].iter().any(|verb| has(0, &[verb])) {
        return Some(TEXT_SEARCH);
    }
    let mut at = has(0, &["alter", "table"]).then_some(2)?;
    at += if has(at, &["if", "exists"]) { 2 } else { 0 };
    at += usize::from(has(at, &["only"])) + 1;
    while is(tokens, at, &Token::Period) {
        at += 2;
    }
    let is_partitioning = has(at, &["attach", "partition"]) || has(at, &["detach", "partition"]);
    let is_inheritance = has(at, &["inherit"]) || has(at, &["no", "inherit"]);
    is_partitioning.then_some(PARTITIONING).or(is_inheritance.then_some(INHERITANCE))
}

/// Whether the tokens end within the parentheses of a call such as `FROM CAST(1 AS text)`.
fn is_in_call_as_table(tokens: &[TokenWithSpan]) -> bool {
    use Keyword::{CAST, DISTINCT, EXTRACT, FROM, JOIN, LATERAL, OVERLAY, SUBSTRING, TRIM};
    let mut depth = 0;
    let open = tokens.iter().rposition(|token| {
        depth += i32::from(token.token == Token::RParen) - i32::from(token.token == Token::LParen);
        depth < 0
    });
    let before = open.and_then(|open| open.checked_sub(3)).map(|start| words(tokens, start));
    matches!(before, Some([first, FROM | JOIN | LATERAL, CAST | EXTRACT | OVERLAY | SUBSTRING | TRIM]) if first != DISTINCT)
}
