//! Runs sqlparser on a query, an expression or a statement, and gives its errors PostgreSQL's form.

use std::sync::Arc;

use meridian_planner_base::error::SqlError;
use meridian_proto::sqlstate::{STATEMENT_TOO_COMPLEX, SYNTAX_ERROR};
use sqlparser::ast;
use sqlparser::keywords::Keyword;
use sqlparser::parser::{Parser, ParserError};
use sqlparser::tokenizer::{Location, Token, TokenWithSpan};

use crate::ambiguous_words::{TextOrigin, fold_join_words};
use crate::current_database::{check_database, written_databases};
use crate::dialect::{PgDialect, with_parser_stack};
use crate::foreign_clauses::check_clauses;
pub use crate::foreign_clauses::has_aggregate_clause;
use crate::name::QualifiedName;
use crate::query_spellings::respelled_queries;
use crate::spellings::{keyword, respelled, restore_wildcards};
use crate::tokens::{position_of, syntax_error, tokenize};
use crate::unbuilt::{unbuilt, unbuilt_form};
use crate::write_spellings::respelled_writes;

/// Maximum depth of nested parentheses, subqueries and the like. sqlparser recurses on the stack.
const RECURSION_MAX: usize = 3072;

/// Parses the tokens of a single query.
pub(crate) fn parse_query(text: &str, tokens: &[TokenWithSpan]) -> Result<Arc<ast::Query>, SqlError> {
    query_from(TextOrigin::Client, text, tokens)
}

/// Parses a query that Meridian has printed. A stored view keeps the clauses that an earlier release accepted.
pub fn parse_query_text(text: &str) -> Result<Arc<ast::Query>, SqlError> {
    query_from(TextOrigin::Printed, text, &tokenize(text)?)
}

/// Parses a query as a client or the author of a routine has written it.
pub fn parse_client_query(text: &str) -> Result<Arc<ast::Query>, SqlError> {
    parse_query(text, &tokenize(text)?)
}

/// Like [`parse_client_query`], for a text that may also write.
pub fn parse_client_statement(text: &str) -> Result<ast::Statement, SqlError> {
    parse_sql(text, &tokenize(text)?)
}

fn query_from(origin: TextOrigin, text: &str, tokens: &[TokenWithSpan]) -> Result<Arc<ast::Query>, SqlError> {
    match statement_from(origin, text, tokens)? {
        ast::Statement::Query(query) => Ok(query.into()),
        _ => Err(syntax_error(text, tokens.first())),
    }
}

/// Parses one expression, such as a column's DEFAULT.
pub fn parse_expression(text: &str) -> Result<ast::Expr, SqlError> {
    expression_from(text, &tokenize(text)?)
}

fn expression_from(text: &str, tokens: &[TokenWithSpan]) -> Result<ast::Expr, SqlError> {
    let dialect = PgDialect::for_tokens(tokens.len()).with_origin(TextOrigin::Printed);
    let mut parser = Parser::new(&dialect)
        .with_recursion_limit(RECURSION_MAX)
        .with_tokens_with_locations(respelled_queries(respelled(with_selects(tokens))));
    with_parser_stack(tokens, || parser.parse_expr()).map_err(|error| parser_error(text, tokens, &error))
}

/// An expression without its outer parentheses. Catalogs add a pair, so each dump and restore would add one more.
#[must_use]
pub fn bare(expr: &ast::Expr) -> ast::Expr {
    if let ast::Expr::Nested(inner) = expr { bare(inner) } else { expr.clone() }
}

/// Parses a part of a client's statement as if it stood between two fixed strings.
pub(crate) fn parse_within(
    text: &str,
    before: &str,
    tokens: &[TokenWithSpan],
    after: &str,
) -> Result<ast::Statement, SqlError> {
    parse_sql(text, &[&placeless_tokens(before)?, tokens, &placeless_tokens(after)?].concat())
}

/// Parses a generated expression that joins a client's tree, where its places would point at other tokens.
pub fn generated_expression(text: &str) -> Result<ast::Expr, SqlError> {
    expression_from(text, &placeless_tokens(text)?)
}

fn placeless_tokens(text: &str) -> Result<Vec<TokenWithSpan>, SqlError> {
    Ok(tokenize(text)?.into_iter().map(|token| TokenWithSpan::wrap(token.token)).collect())
}

/// The query for some columns of a table, or for all of them.
pub(crate) fn columns_query(table: &QualifiedName, columns: &[String]) -> Result<Arc<ast::Query>, SqlError> {
    let quote = |name: &String| format!("\"{}\"", name.replace('"', "\"\""));
    let list = columns.iter().map(quote).collect::<Vec<_>>().join(", ");
    let table = table.schema.iter().chain([&table.name]).map(quote).collect::<Vec<_>>().join(".");
    let text = format!("SELECT {} FROM {table}", if list.is_empty() { "*" } else { &list });
    parse_query(&text, &placeless_tokens(&text)?)
}

pub(crate) fn parse_sql(text: &str, tokens: &[TokenWithSpan]) -> Result<ast::Statement, SqlError> {
    statement_from(TextOrigin::Client, text, tokens)
}

fn statement_from(origin: TextOrigin, text: &str, tokens: &[TokenWithSpan]) -> Result<ast::Statement, SqlError> {
    let dialect = PgDialect::for_tokens(tokens.len()).with_origin(origin);
    let mut spelt = respelled_queries(respelled(respelled_writes(with_selects(tokens))));
    if origin == TextOrigin::Client {
        fold_join_words(&mut spelt);
    }
    let mut parser = Parser::new(&dialect).with_recursion_limit(RECURSION_MAX).with_tokens_with_locations(spelt);
    let mut statement =
        with_parser_stack(tokens, || parser.parse_statement()).map_err(|error| parser_error(text, tokens, &error))?;
    let next = parser.peek_token();
    if next.token != Token::EOF {
        let token = tokens.iter().find(|token| token.span == next.span);
        return Err(error_at(text, tokens, token.unwrap_or(&next)));
    }
    if origin == TextOrigin::Client {
        check_clauses(&statement, tokens)?;
    }
    restore_wildcards(&mut statement, tokens);
    written_databases(&statement, tokens).iter().try_for_each(|database| check_database(database))?;
    Ok(statement)
}

/// Translates sqlparser's errors, such as `Expected: x, found: y at Line: 1, Column: 7`. PostgreSQL's message names the
/// token at that place.
pub(crate) fn parser_error(text: &str, tokens: &[TokenWithSpan], error: &ParserError) -> SqlError {
    let message = match error {
        ParserError::RecursionLimitExceeded => {
            return SqlError::new(STATEMENT_TOO_COMPLEX, "stack depth limit exceeded")
                .with_hint(format!("Statements may nest at most {RECURSION_MAX} levels deep, and some forms fewer."));
        }
        ParserError::TokenizerError(message) | ParserError::ParserError(message) => message,
    };
    let Some(location) = location_in(message) else {
        return if message.contains("found: EOF") {
            syntax_error(text, None)
        } else {
            SqlError::new(SYNTAX_ERROR, message.trim_start_matches("sql parser error: ").to_owned())
        };
    };
    match tokens.iter().find(|token| token.span.start == location) {
        Some(token) => error_at(text, tokens, token),
        None => SqlError::new(SYNTAX_ERROR, message.clone()).with_position(position_of(text, location)),
    }
}

fn error_at(text: &str, tokens: &[TokenWithSpan], token: &TokenWithSpan) -> SqlError {
    match tokens.iter().position(|other| other.span == token.span).and_then(|at| unbuilt_form(tokens, at)) {
        Some(form) => unbuilt(&form),
        None => syntax_error(text, Some(token)),
    }
}

/// Spells out `TABLE t` as `SELECT * FROM t` where a query may start.
fn with_selects(tokens: &[TokenWithSpan]) -> Vec<TokenWithSpan> {
    use Keyword::{ALL, AS, DISTINCT, EXCEPT, INSERT, INTERSECT, RETURNING, SELECT, TABLE, UNION};
    let mut spelt: Vec<TokenWithSpan> = Vec::with_capacity(tokens.len());
    // Once the list of columns of a level has begun, `table` may be the label of a column.
    let mut has_labels = false;
    let mut outer_levels = Vec::new();
    for token in tokens {
        match token.token {
            Token::LParen => outer_levels.push(std::mem::take(&mut has_labels)),
            Token::RParen => has_labels = outer_levels.pop().unwrap_or(has_labels),
            _ => has_labels |= matches!(keyword(token), SELECT | RETURNING),
        }
        let precedes_query = |before: &TokenWithSpan| match (&before.token, keyword(before)) {
            (Token::LParen, _) | (_, UNION | INTERSECT | EXCEPT | ALL | DISTINCT) => true,
            _ if has_labels => false,
            (Token::RParen, _) => true,
            _ if !outer_levels.is_empty() => false,
            (_, AS) => true,
            (Token::Word(_), _) => keyword(&tokens[0]) == INSERT,
            _ => false,
        };
        if keyword(token) == TABLE && spelt.last().is_none_or(precedes_query) {
            let words = [Token::make_keyword("SELECT"), Token::Mul, Token::make_keyword("FROM")];
            spelt.extend(words.map(|word| TokenWithSpan::new(word, token.span)));
        } else {
            spelt.push(token.clone());
        }
    }
    spelt
}

fn location_in(message: &str) -> Option<Location> {
    let (_, place) = message.rsplit_once(" at Line: ")?;
    let (line, column) = place.split_once(", Column: ")?;
    Some(Location { line: line.parse().ok()?, column: column.trim().parse().ok()? })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_queries_keep_their_meaning() {
        let alias_of = |query: Arc<ast::Query>| match &query.body.as_select().unwrap().from[0].relation {
            ast::TableFactor::Table { alias, .. } => alias.as_ref().map(|alias| alias.name.value.clone()),
            other => panic!("{other}"),
        };
        let text = "SELECT id FROM t ANTI JOIN u USING(id)";
        assert_eq!(alias_of(parse_query_text(text).unwrap()), None);
        let printed = parse_client_query(text).unwrap().to_string();
        assert_eq!(alias_of(parse_query_text(&printed).unwrap()).as_deref(), Some("anti"));
        for stored in ["SELECT INTERVAL span FROM t", "SELECT 1 FROM t WITH (UPDLOCK) LIMIT 1 FETCH FIRST 1 ROWS ONLY"]
        {
            assert_eq!(parse_query_text(stored).unwrap().to_string(), stored);
        }
    }

    #[test]
    fn postgresqls_spellings_are_read_and_survive_printing() {
        let check = |sql: &str, expected: &str| {
            assert_eq!(parse_query_text(sql).unwrap().to_string(), expected);
            assert_eq!(parse_query_text(expected).unwrap().to_string(), expected);
        };
        let kept = |sql: &str| check(sql, sql);
        check("SELECT f(1, VARIADIC a)", r#"SELECT f(1, "meridian.variadic" => a)"#);
        check("SELECT 1 FROM a JOIN b USING (x) AS j", r#"SELECT 1 FROM a JOIN b USING(x, "meridian.alias".j)"#);
        check("SELECT trim(both from a), trim(leading from a, 'x')", "SELECT btrim(a), ltrim(a, 'x')");
        check("TABLE a UNION ALL TABLE b", "SELECT * FROM a UNION ALL SELECT * FROM b");
        check("WITH a AS (SELECT 1) TABLE a", "WITH a AS (SELECT 1) SELECT * FROM a");
        check("SELECT 1 FROM a JOIN b JOIN c ON x ON y", "SELECT 1 FROM a JOIN (b JOIN c ON x) ON y");
        kept("SELECT 1 AS table FROM a");
        kept("SELECT a IN (VALUES (1), (2)), a > ALL(VALUES (1), (2)), (VALUES (1))");
        kept("SELECT a @> ANY(b), a && ALL(SELECT b)");
        kept(r#"SELECT a::TEXT COLLATE "C" < b"#);
        kept("SELECT (f(x)).*, (a).b");
    }
}
