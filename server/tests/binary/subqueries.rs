//! Joins, subqueries, order and groups in the forms that people write. Every expected row is what PostgreSQL 15 answers
//! to the same statement, NULL as `-`.

use crate::common::ServerNode;

/// Queries with their rows.
async fn check(cases: &[(&str, &[&str])]) {
    let node = ServerNode::start();
    let sql = node.connect().await;
    for (query, rows) in cases {
        assert_eq!(sql.rows(query).await, *rows, "{query}");
    }
    node.assert_no_panic();
}

#[tokio::test]
async fn joins_keep_conditions_and_keys_apart() {
    check(&[
        (
            "SELECT d.id, d.name FROM (VALUES (7, 'a')) r(id, name) RIGHT JOIN (VALUES (8, 'b')) d(id, name) ON r.id \
             = d.id WHERE r.name IS NULL AND d.id > 0",
            &["8|b"],
        ),
        (
            "SELECT r.v, d.v FROM (VALUES (1, 6)) r(k, v) RIGHT JOIN (VALUES (1, 5)) d(k, v) ON r.k = d.k WHERE \
             coalesce(r.v, 0) = 5 AND d.k > 0",
            &[],
        ),
        (
            "SELECT count(*) FROM (VALUES (1, 6)) r(k, v) FULL JOIN (VALUES (1, 5), (2, 7)) d(k, v) ON r.k = d.k \
             WHERE r.v IS NULL AND d.v > 0",
            &["1"],
        ),
        ("SELECT k FROM (VALUES (1)) a(k) RIGHT JOIN (VALUES (2)) b(k) USING (k)", &["2"]),
        (
            "SELECT k, a.k, b.k FROM (VALUES (1), (2)) a(k) FULL JOIN (VALUES (2), (3)) b(k) USING (k) ORDER BY 1",
            &["1|1|-", "2|2|2", "3|-|3"],
        ),
        (
            "SELECT * FROM (VALUES (10, 1), (20, 2)) a(v, k) FULL JOIN (VALUES (2, 5), (3, 6)) b(k, w) USING (k) \
             ORDER BY k",
            &["1|10|-", "2|20|5", "3|-|6"],
        ),
        ("SELECT * FROM (VALUES (10, 1), (20, 2)) a(v, k) JOIN (VALUES (2, 5), (3, 6)) b(k, w) USING (k)", &["2|20|5"]),
        (
            "SELECT * FROM (VALUES (10, 1), (20, 2)) a(v, k) NATURAL RIGHT JOIN (VALUES (2, 5), (3, 6)) b(k, w) ORDER \
             BY 1",
            &["2|20|5", "3|-|6"],
        ),
        (
            "SELECT k, count(*) FROM (VALUES (1), (2)) a(k) FULL JOIN (VALUES (2), (3)) b(k) USING (k) WHERE k > 1 \
             GROUP BY k ORDER BY k DESC",
            &["3|1", "2|1"],
        ),
        (
            "SELECT k, a.v, b.v, c.v FROM (VALUES (1, 1)) a(k, v) FULL JOIN (VALUES (2, 2)) b(k, v) USING (k) FULL \
             JOIN (VALUES (3, 3)) c(k, v) USING (k) ORDER BY k",
            &["1|1|-|-", "2|-|2|-", "3|-|-|3"],
        ),
        ("WITH a AS (SELECT 1 AS k), b AS (SELECT 2 AS k) SELECT * FROM a RIGHT JOIN b USING (k)", &["2"]),
        (
            "SELECT a.x, count(b.*) FROM (VALUES (1), (2)) a(x) LEFT JOIN (VALUES (2)) b(y) ON a.x = b.y GROUP BY 1 \
             ORDER BY 1",
            &["1|0", "2|1"],
        ),
        (
            "SELECT a.x, b.y FROM (VALUES (1), (2)) a(x) LEFT JOIN (VALUES (2), (3)) b(y) ON a.x = b.y AND EXISTS \
             (SELECT 1 FROM (VALUES (3)) c(z) WHERE z = b.y) ORDER BY 1",
            &["1|-", "2|-"],
        ),
        (
            "SELECT a.x, b.y FROM (VALUES (1), (2)) a(x) JOIN (VALUES (2), (3)) b(y) ON (SELECT count(*) FROM (VALUES \
             (3), (5)) c(z) WHERE z = a.x + b.y) = 1 ORDER BY 1, 2",
            &["1|2", "2|3"],
        ),
    ])
    .await;
}

#[tokio::test]
async fn null_in_subqueries_is_unknown() {
    check(&[
        ("SELECT x FROM (VALUES (1), (2)) a(x) WHERE x NOT IN (SELECT y FROM (VALUES (1), (NULL)) b(y)) OR x = 9", &[]),
        (
            "SELECT x FROM (VALUES (1), (2)) a(x) WHERE x NOT IN (SELECT y FROM (VALUES (1), (NULL)) b(y) WHERE y = \
             x)",
            &["2"],
        ),
        (
            "SELECT x FROM (VALUES (1)) a(x) WHERE 3 NOT IN (SELECT y FROM (VALUES (1, NULL::int)) b(g, y) WHERE g = \
             x)",
            &[],
        ),
        (
            "SELECT x, x NOT IN (SELECT y FROM (VALUES (1, 1), (1, NULL), (2, 3)) b(g, y) WHERE g = a.g) FROM (VALUES \
             (1, 1), (2, 1), (2, 2), (NULL, 2), (NULL, 3)) a(x, g) ORDER BY x, g",
            &["1|f", "2|-", "2|t", "-|-", "-|t"],
        ),
        (
            "SELECT x, x IN (SELECT y FROM (VALUES (1), (NULL)) b(y)) FROM (VALUES (1), (2), (NULL)) a(x) ORDER BY x",
            &["1|t", "2|-", "-|-"],
        ),
        (
            "SELECT x FROM (VALUES (1), (2), (NULL)) a(x) WHERE (x IN (SELECT y FROM (VALUES (1), (NULL)) b(y))) IS \
             NULL ORDER BY x",
            &["2", "-"],
        ),
        (
            "SELECT x FROM (VALUES (1), (2), (NULL)) a(x) WHERE NOT (x IN (SELECT y FROM (VALUES (1)) b(y)) AND x > \
             0) ORDER BY x",
            &["2"],
        ),
        ("SELECT x FROM (VALUES (1), (NULL)) a(x) WHERE x NOT IN (SELECT 1 WHERE false) ORDER BY x", &["1", "-"]),
    ])
    .await;
}

#[tokio::test]
async fn conditions_that_name_no_key_choose_groups_and_not_rows() {
    check(&[
        (
            "SELECT count(*) FROM (VALUES (1)) a(x) HAVING (4, 4) IN (SELECT y, y FROM (VALUES (4)) b(y) WHERE 1.50 = 2)",
            &[],
        ),
        ("SELECT count(*) FROM (VALUES (1)) a(x) HAVING random() > 2", &[]),
        ("SELECT 1 FROM (SELECT 1 AS z, min(x) FROM (VALUES (1)) a(x) WHERE false) s WHERE z <> z", &[]),
        (
            "SELECT x, count(*) FROM (VALUES (1), (2)) a(x) GROUP BY x HAVING x > 1 AND random() < 2 AND count(*) = 1",
            &["2|1"],
        ),
        (
            "SELECT coalesce(bool_and(n = 1000), true) FROM (SELECT count(*) AS n FROM (VALUES (1), (2)) a(x), \
             generate_series(1, 1000) GROUP BY x HAVING random() < 0.5) s",
            &["t"],
        ),
    ])
    .await;
}

#[tokio::test]
async fn aggregates_of_no_rows_give_a_row() {
    check(&[
        (
            "SELECT x FROM (VALUES (1), (2)) a(x) WHERE EXISTS (SELECT max(y) FROM (VALUES (1)) b(y) WHERE y = x) \
             ORDER BY x",
            &["1", "2"],
        ),
        (
            "SELECT x FROM (VALUES (1), (2)) a(x) WHERE 0 IN (SELECT count(*) FROM (VALUES (1)) b(y) WHERE y = x)",
            &["2"],
        ),
        (
            "SELECT x FROM (VALUES (1), (2)) a(x) WHERE NOT EXISTS (SELECT max(y) FROM (VALUES (1)) b(y) WHERE y = x) \
             ORDER BY x",
            &[],
        ),
        (
            "SELECT x FROM (VALUES (1), (2)) a(x) WHERE 0 = ANY (SELECT count(*) FROM (VALUES (1)) b(y) WHERE y = x)",
            &["2"],
        ),
        (
            "SELECT x FROM (VALUES (1), (2)) a(x) WHERE EXISTS (SELECT 1 FROM (VALUES (1)) b(y) WHERE y = x HAVING \
             count(*) = 0)",
            &["2"],
        ),
        (
            "SELECT x, (SELECT count(*) + coalesce(max(y), 10) FROM (VALUES (1)) b(y) WHERE y = x) FROM (VALUES (1), \
             (2)) a(x) ORDER BY x",
            &["1|2", "2|10"],
        ),
        (
            "SELECT x, (SELECT count(*) FROM (VALUES (1), (2), (3)) b(y) WHERE y > x) FROM (VALUES (1), (3), (NULL)) \
             a(x) ORDER BY x",
            &["1|2", "3|0", "-|0"],
        ),
    ])
    .await;
}

#[tokio::test]
async fn order_by_expressions_means_the_tables_columns() {
    check(&[
        ("SELECT DISTINCT 2 AS a, x AS b FROM (VALUES (3), (1), (2)) t(x) ORDER BY 1, 2", &["2|1", "2|2", "2|3"]),
        ("SELECT -x AS x FROM (VALUES (1), (2)) a(x) ORDER BY x + 0 LIMIT 1", &["-1"]),
        ("SELECT -x AS x FROM (VALUES (1), (2)) a(x) ORDER BY x LIMIT 1", &["-2"]),
        ("SELECT sum(x) AS x FROM (VALUES (1, 1), (5, 2)) a(x, g) GROUP BY g ORDER BY -sum(x)", &["5", "1"]),
        ("SELECT coalesce(v, 0) AS v FROM (VALUES (2), (NULL), (1)) a(v) ORDER BY coalesce(v, 9)", &["1", "2", "0"]),
        ("SELECT x FROM (SELECT -x AS x FROM (VALUES (1), (2)) a(x) ORDER BY x + 0 LIMIT 1) q", &["-1"]),
        ("SELECT DISTINCT x % 2 AS x FROM (VALUES (1), (2), (3)) a(x) ORDER BY x % 2", &["0", "1"]),
        ("SELECT DISTINCT x, count(*) OVER (PARTITION BY x) FROM (VALUES (1), (1)) a(x) LIMIT 9", &["1|2"]),
        ("SELECT (array_agg(x ORDER BY x DESC))[1] FROM (VALUES (1), (2)) a(x)", &["2"]),
        (
            "SELECT (SELECT (array_agg(y ORDER BY y))[2] FROM (VALUES (3), (1), (2)) b(y) WHERE y >= x) FROM (VALUES \
             (1), (2)) a(x) ORDER BY x",
            &["2", "3"],
        ),
        (
            "SELECT string_agg(t, ',' ORDER BY k), string_agg(t, ',' ORDER BY v DESC) FROM (VALUES ('a', 1, 1), ('b', \
             2, 2), (NULL, 0, 5)) a(t, k, v)",
            &["a,b|b,a"],
        ),
    ])
    .await;
}

#[tokio::test]
async fn lateral_subqueries_have_limits_and_aggregates() {
    check(&[
        (
            "SELECT d.x, e.x FROM (VALUES (1), (2)) d(x) CROSS JOIN LATERAL (SELECT max(x) AS x FROM (VALUES (1, 5), \
             (1, 6)) m(k, x) WHERE m.k = d.x) e ORDER BY 1",
            &["1|6", "2|-"],
        ),
        (
            "SELECT d.x, e.v FROM (VALUES (1), (2), (3)) d(x), LATERAL (SELECT v FROM (VALUES (1, 5), (1, 6), (2, 7), \
             (1, 8)) m(k, v) WHERE m.k = d.x ORDER BY v DESC LIMIT 2) e ORDER BY 1, 2",
            &["1|6", "1|8", "2|7"],
        ),
        (
            "SELECT d.x, e.v FROM (VALUES (1), (2), (3)) d(x) LEFT JOIN LATERAL (SELECT v FROM (VALUES (1, 5), (1, \
             6), (2, 7)) m(k, v) WHERE m.k <= d.x ORDER BY v LIMIT 1 OFFSET 1) e ON true ORDER BY 1, 2",
            &["1|6", "2|6", "3|6"],
        ),
        (
            "SELECT d.x, e.s FROM (VALUES (1), (2)) d(x) LEFT JOIN LATERAL (SELECT d.x * 10 AS s) e ON d.x > 1 ORDER \
             BY 1",
            &["1|-", "2|20"],
        ),
        (
            "SELECT d.x, e.s FROM (VALUES (1), (2)) d(x), LATERAL (VALUES (d.x), (d.x * 10)) e(s) ORDER BY 1, 2",
            &["1|1", "1|10", "2|2", "2|20"],
        ),
        (
            "SELECT d.x, e.s FROM (VALUES (1), (2)) d(x), LATERAL (SELECT d.x AS s UNION ALL SELECT y FROM (VALUES \
             (7)) b(y) WHERE d.x = 2) e ORDER BY 1, 2",
            &["1|1", "2|2", "2|7"],
        ),
        (
            "SELECT d.x, e.n FROM (VALUES (1), (2)) d(x), LATERAL (SELECT rank() OVER (ORDER BY y) AS n FROM (VALUES \
             (1), (2), (2)) b(y) WHERE y >= d.x) e ORDER BY 1, 2",
            &["1|1", "1|2", "1|2", "2|1", "2|1"],
        ),
        (
            "SELECT d.x, f.z FROM (VALUES (1), (2)) d(x), LATERAL (SELECT d.x + 1 AS y) e, LATERAL (SELECT e.y * d.x \
             AS z) f ORDER BY 1",
            &["1|2", "2|6"],
        ),
    ])
    .await;
}

#[tokio::test]
async fn subqueries_stand_anywhere() {
    check(&[
        ("SELECT EXISTS (SELECT 1), EXISTS (SELECT 1 WHERE false)", &["t|f"]),
        (
            "SELECT x, EXISTS (SELECT 1 FROM (VALUES (2)) b(y) WHERE y < x) FROM (VALUES (1), (3)) a(x) ORDER BY x",
            &["1|f", "3|t"],
        ),
        (
            "SELECT x, (SELECT y FROM (VALUES (1), (2), (5)) b(y) WHERE y > x ORDER BY y LIMIT 1) FROM (VALUES (1), \
             (3), (9)) a(x) ORDER BY x",
            &["1|2", "3|5", "9|-"],
        ),
        (
            "SELECT x FROM (VALUES (1), (2), (3)) a(x) ORDER BY (SELECT abs(y - x) FROM (VALUES (2)) b(y)), x",
            &["2", "1", "3"],
        ),
        (
            "SELECT sum((SELECT max(y) FROM (VALUES (1), (2), (3)) b(y) WHERE y <= x)) FROM (VALUES (1), (5)) a(x)",
            &["4"],
        ),
        (
            "SELECT (SELECT count(*) FROM (VALUES (1), (2)) b(y) WHERE y <= x) AS n, count(*) FROM (VALUES (1), (2), \
             (9)) a(x) GROUP BY 1 ORDER BY 1",
            &["1|1", "2|2"],
        ),
        (
            "SELECT x, rank() OVER (ORDER BY (SELECT -y FROM (VALUES (1), (2)) b(y) WHERE y = x)) FROM (VALUES (1), \
             (2)) a(x) ORDER BY x",
            &["1|2", "2|1"],
        ),
        (
            "SELECT x FROM (VALUES (1), (2)) a(x) WHERE EXISTS (SELECT 1 FROM (VALUES (1), (2)) b(y) WHERE NOT EXISTS \
             (SELECT 1 FROM (VALUES (2)) c(z) WHERE z = y AND z > x)) ORDER BY x",
            &["1", "2"],
        ),
        (
            "SELECT x, (SELECT sum((SELECT count(*) FROM (VALUES (1), (2), (3)) c(z) WHERE z > y AND z > x)) FROM \
             (VALUES (1), (2)) b(y)) FROM (VALUES (0), (2)) a(x) ORDER BY x",
            &["0|3", "2|2"],
        ),
        (
            "SELECT g, (SELECT count(*) FROM (VALUES (1), (2)) b(y) WHERE y = g) FROM (VALUES (1), (1), (3)) a(g) \
             GROUP BY g ORDER BY g",
            &["1|1", "3|0"],
        ),
        (
            "SELECT x FROM (VALUES (1.5::float8), (2)) a(x) WHERE (SELECT count(*) FROM (VALUES (1), (2)) b(y) WHERE \
             y > x) = 1",
            &["1.5"],
        ),
        (
            "SELECT x > ALL (SELECT y FROM (VALUES (1, 1), (2, 2)) b(g, y) WHERE g <= x), x > ANY (SELECT y FROM \
             (VALUES (1, NULL::int)) b(g, y) WHERE g <= x) FROM (VALUES (0), (1), (2)) a(x) ORDER BY x",
            &["t|f", "f|-", "f|-"],
        ),
    ])
    .await;
}

#[tokio::test]
async fn rows_are_compared_with_subqueries_and_lists() {
    check(&[
        (
            "SELECT a, b FROM (VALUES (1, 2), (1, 3), (2, NULL)) t(a, b) WHERE (a, b) IN (SELECT x, max(y) FROM \
             (VALUES (1, 2), (1, 3), (2, 4)) u(x, y) GROUP BY x)",
            &["1|3"],
        ),
        ("SELECT a, b FROM (VALUES (1, 2), (1, 3), (2, NULL)) t(a, b) WHERE (a, b) IN ((1, 2), (2, 2))", &["1|2"]),
        (
            "SELECT a, b FROM (VALUES (1, 2), (1, 3), (2, NULL)) t(a, b) WHERE (a, b) NOT IN (SELECT 1, 2) ORDER BY a",
            &["1|3", "2|-"],
        ),
        (
            "SELECT a, b, (a, b) IN (SELECT 1, 2 UNION ALL SELECT 2, 5) FROM (VALUES (1, 2), (1, 3), (2, NULL)) t(a, \
             b) ORDER BY a, b",
            &["1|2|t", "1|3|f", "2|-|-"],
        ),
        ("SELECT a, b FROM (VALUES (1, 2), (1, 3)) t(a, b) WHERE (a + 1, b) IN (SELECT 2, 3)", &["1|3"]),
        (
            "SELECT a FROM (VALUES (1, 2), (1, 3)) t(a, b) WHERE (a, b) IN (SELECT x, y FROM (VALUES (1, 3), (1, 2)) \
             u(x, y) WHERE y > t.b)",
            &[],
        ),
        (
            "SELECT count(DISTINCT (a, b)) FROM (VALUES (1, 2), (1, 2), (2, NULL), (2, NULL), (NULL, NULL)) t(a, b)",
            &["3"],
        ),
        (
            "SELECT 1 AS k, NOT EXISTS (SELECT r.s AS k FROM (VALUES (1, 5)) r(k, s) WHERE a.x < r.k) FROM (VALUES \
             (0), (1)) a(x) ORDER BY 2",
            &["1|f", "1|t"],
        ),
        (
            "SELECT a.x, b.y FROM (VALUES (1), (2)) a(x) LEFT JOIN (VALUES (2), (3)) b(y) ON EXISTS (SELECT 1 FROM \
             (VALUES (3)) c(z) WHERE z = a.x + b.y - 1) ORDER BY 1",
            &["1|3", "2|2"],
        ),
        (
            "SELECT a.x, b.y FROM (VALUES (1), (2)) a(x) FULL JOIN (VALUES (2), (3)) b(y) ON a.x = b.y AND EXISTS \
             (SELECT 1 FROM (VALUES (5)) c(z) WHERE z = a.x + b.y) ORDER BY 1, 2",
            &["1|-", "2|-", "-|2", "-|3"],
        ),
        ("SELECT x FROM (VALUES (1), (2)) a(x) WHERE EXISTS (SELECT x INTERSECT SELECT 2)", &["2"]),
        (
            "SELECT x FROM (VALUES (1), (2), (NULL)) a(x) WHERE EXISTS (SELECT y FROM (VALUES (1), (NULL)) b(y) \
             EXCEPT SELECT x) ORDER BY x",
            &["1", "2", "-"],
        ),
        ("SELECT 1 HAVING 1 = 1", &["1"]),
        ("SELECT sum(a) FROM (VALUES (1, 2), (1, 3)) t(a, b) HAVING (sum(a), 5) IN (SELECT 2, 5)", &["2"]),
    ])
    .await;
}
