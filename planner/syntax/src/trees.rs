//! The parser's entrances for whole queries, writes and expressions.

use std::sync::Arc;

use meridian_planner_base::error::SqlError;
use sqlparser::ast;
use sqlparser::tokenizer::TokenWithSpan;

use crate::name::QualifiedName;
use crate::parser::{Parser, TextOrigin, read_all};
pub use crate::parser::{has_aggregate_clause, is_only};
use crate::recursion_clauses::RecursionClauses;
use crate::tokens::{TokenCursor, tokenize};

/// Parses the tokens of a single query.
pub(crate) fn parse_query(text: &str, tokens: &[TokenWithSpan]) -> Result<Arc<ast::Query>, SqlError> {
    read_all(TextOrigin::Client, &mut TokenCursor::new(text, tokens), Parser::query).map(Arc::from)
}

/// Parses a query that Meridian has printed. A stored view keeps the clauses that an earlier release accepted.
pub fn parse_query_text(text: &str) -> Result<Arc<ast::Query>, SqlError> {
    let tokens = tokenize(text)?;
    read_all(TextOrigin::Printed, &mut TokenCursor::new(text, &tokens), Parser::query).map(Arc::from)
}

/// Parses a query as a client or the author of a routine has written it.
pub fn parse_client_query(text: &str) -> Result<Arc<ast::Query>, SqlError> {
    parse_query(text, &tokenize(text)?)
}

/// Like [`parse_client_query`], for a text that may also write.
pub fn parse_client_statement(text: &str) -> Result<ast::Statement, SqlError> {
    parse_sql(text, &tokenize(text)?)
}

/// Parses the tokens of a query, an INSERT, an UPDATE, a DELETE or a MERGE.
pub(crate) fn parse_sql(text: &str, tokens: &[TokenWithSpan]) -> Result<ast::Statement, SqlError> {
    read_all(TextOrigin::Client, &mut TokenCursor::new(text, tokens), Parser::statement)
}

/// Parses one expression, such as a column's DEFAULT.
pub fn parse_expression(text: &str) -> Result<ast::Expr, SqlError> {
    expression_from(text, &tokenize(text)?)
}

/// The SEARCH and CYCLE clauses of a CTE.
pub fn recursion_clauses(cte: &ast::Cte) -> Result<RecursionClauses, SqlError> {
    let Some(clauses) = &cte.from else { return Ok(RecursionClauses::default()) };
    let tokens = placeless_tokens(&clauses.value)?;
    read_all(TextOrigin::Printed, &mut TokenCursor::new(&clauses.value, &tokens), Parser::recursion_clauses)
}

/// Parses a generated expression that joins a client's tree, where its places would point at other tokens.
pub fn generated_expression(text: &str) -> Result<ast::Expr, SqlError> {
    expression_from(text, &placeless_tokens(text)?)
}

fn expression_from(text: &str, tokens: &[TokenWithSpan]) -> Result<ast::Expr, SqlError> {
    read_all(TextOrigin::Printed, &mut TokenCursor::new(text, tokens), Parser::expression)
}

/// An expression without its outer parentheses. Catalogs add a pair, so each dump and restore would add one more.
#[must_use]
pub fn bare(expr: &ast::Expr) -> ast::Expr {
    if let ast::Expr::Nested(inner) = expr { bare(inner) } else { expr.clone() }
}

fn placeless_tokens(text: &str) -> Result<Vec<TokenWithSpan>, SqlError> {
    Ok(tokenize(text)?.into_iter().map(|token| TokenWithSpan::wrap(token.token)).collect())
}

/// The query for some columns of a table, or for all of them.
pub fn columns_query(table: &QualifiedName, columns: &[String]) -> Result<Arc<ast::Query>, SqlError> {
    let list = quoted_list(columns);
    let table = table.schema.iter().chain([&table.name]).map(|part| quote(part)).collect::<Vec<_>>().join(".");
    let text = format!("SELECT {} FROM {table}", if list.is_empty() { "*" } else { &list });
    parse_query(&text, &placeless_tokens(&text)?)
}

/// `WITH RECURSIVE name (columns) AS (body) SELECT columns FROM name`, which is the query of a recursive view.
pub(crate) fn recursive_query(name: &str, columns: &[String], body: ast::Query) -> Result<Arc<ast::Query>, SqlError> {
    let name = quote(name);
    let list = quoted_list(columns);
    let text = format!("WITH RECURSIVE {name} ({list}) AS (SELECT) SELECT {list} FROM {name}");
    let mut query = Arc::unwrap_or_clone(parse_query(&text, &placeless_tokens(&text)?)?);

    let with = query.with.as_mut().expect("the text begins with WITH");
    *with.cte_tables[0].query = body;
    Ok(Arc::new(query))
}

fn quoted_list(names: &[String]) -> String {
    names.iter().map(|name| quote(name)).collect::<Vec<_>>().join(", ")
}

fn quote(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::printing::sql_text;

    fn stored(text: &str) -> String {
        sql_text(&*parse_query_text(text).unwrap())
    }

    /// The text that is stored for a client's query, which must read as itself.
    fn printed(text: &str) -> String {
        let printed = sql_text(&*parse_client_query(text).unwrap());
        assert_eq!(stored(&printed), printed);
        printed
    }

    #[test]
    fn stored_queries_keep_their_meaning() {
        for (text, expected) in [
            ("SELECT id FROM t ANTI JOIN u USING(id)", "SELECT id FROM t ANTI JOIN u USING(id)"),
            ("SELECT s ~ a || b, s LIKE ANY (a) || b", "SELECT s ~ (a || b), s LIKE ANY ((a) || b)"),
            ("(SELECT a LIMIT 2) ORDER BY a", "SELECT * FROM (SELECT a LIMIT 2) limited ORDER BY a"),
            ("((SELECT a LIMIT 2)) OFFSET 1", "SELECT * FROM ((SELECT a LIMIT 2)) limited OFFSET 1"),
            ("SELECT 1 FROM session_user", "SELECT 1 FROM session_user"),
            ("SELECT INTERVAL span FROM t", "SELECT INTERVAL span FROM t"),
            ("SELECT 1 FROM t WITH (UPDLOCK) FOR JSON AUTO", "SELECT 1 FROM t"),
            ("SELECT 1 FROM a LEFT JOIN b CROSS JOIN c", "SELECT 1 FROM a LEFT JOIN b ON true CROSS JOIN c"),
            ("SELECT 1 FROM a JOIN b JOIN c ON x", "SELECT 1 FROM a JOIN (b JOIN c ON x) ON true"),
        ] {
            assert_eq!(stored(text), expected);
        }

        let outermost = |text: &str| format!("{:?}", parse_expression(text).unwrap());
        assert!(outermost("NOT EXISTS (SELECT 1) IS NULL").starts_with("IsNull("));
        assert!(outermost("a OPERATOR(pg_catalog.=) b || c").starts_with("BinaryOp { left: Identifier("));
    }

    #[test]
    fn the_markers_of_earlier_releases_are_read() {
        for (text, expected) in [
            (r#"SELECT f(1, "meridian.variadic" => a)"#, "SELECT f(1, VARIADIC a)"),
            (r#"SELECT f("meridian.variadicn" => a)"#, r#"SELECT f(VARIADIC "n" => a)"#),
            (r#"SELECT 1 FROM a JOIN b USING(x, "meridian.alias".j)"#, "SELECT 1 FROM a JOIN b USING(x) AS j"),
            (r#"SELECT 1 FROM t x WITH ("meridian.only")"#, "SELECT 1 FROM ONLY t x"),
            (r#"SELECT a GROUP BY "meridian.distinct", a"#, "SELECT a GROUP BY DISTINCT a"),
            (r#"SELECT FROM (SELECT true AS "meridian.row") "meridian.row" WHERE a"#, "SELECT WHERE a"),
            (
                r#"SELECT 1 WINDOW w AS (ORDER BY "meridian.exclude TIES" ROWS 1 PRECEDING)"#,
                "SELECT 1 WINDOW w AS (ROWS 1 PRECEDING EXCLUDE TIES)",
            ),
        ] {
            assert_eq!(stored(text), expected);
        }
    }

    #[test]
    fn postgresqls_spellings_are_read_and_survive_printing() {
        for (text, expected) in [
            ("SELECT id FROM t ANTI JOIN u USING(id)", "SELECT id FROM t anti JOIN u USING(id)"),
            ("SELECT trim(both from a), trim(leading from a, 'x')", "SELECT TRIM(BOTH a), ltrim(a, 'x')"),
            ("TABLE a UNION ALL TABLE b", "SELECT * FROM a UNION ALL SELECT * FROM b"),
            ("SELECT 1 FROM a JOIN b JOIN c ON x ON y", "SELECT 1 FROM a JOIN (b JOIN c ON x) ON y"),
            ("SELECT 1 FROM a LEFT JOIN b CROSS JOIN c ON x", "SELECT 1 FROM a LEFT JOIN (b CROSS JOIN c) ON x"),
            ("SELECT NOT EXISTS (SELECT 1) IS NULL", "SELECT NOT (EXISTS (SELECT 1) IS NULL)"),
            ("SELECT a OPERATOR(pg_catalog.=) b || c", "SELECT (a OPERATOR(pg_catalog.=) b) || c"),
            ("SELECT - -a, ~ ~a, + @ a", "SELECT -(-a), ~(~a), +(@a)"),
            ("TABLE t FOR KEY SHARE OF a, b", "SELECT * FROM t FOR KEY SHARE OF a FOR KEY SHARE OF b"),
        ] {
            assert_eq!(printed(text), expected);
        }

        for text in [
            "SELECT 1 AS table FROM a",
            "SELECT a IN (VALUES (1), (2)), a > ALL(VALUES (1), (2)), (VALUES (1))",
            "SELECT a @> ANY(b), a && ALL(SELECT b), a LIKE ALL(SELECT b)",
            r#"SELECT a::TEXT COLLATE "C" < b"#,
            "SELECT (f(x)).*, (a).b, a[1][2], a[1:2][2:], ARRAY[[1, 2], [3, 4]]::INT[2][2]",
            "SELECT EXISTS (SELECT WHERE a), a BETWEEN SYMMETRIC b AND c",
            "SELECT ~a, @a, |/a, ||/a",
            r#"SELECT a::"numeric"('10', 2), a::geometry(point, -1)"#,
            "SELECT 1 FROM (a JOIN b USING(x, y) AS j) FOR NO KEY UPDATE",
            "SELECT 1 FROM ONLY t TABLESAMPLE SYSTEM (10) REPEATABLE (-1) OFFSET 1",
        ] {
            assert_eq!(printed(text), text);
        }
    }
}
