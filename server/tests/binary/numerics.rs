//! Numerics of any size. Every expected row is what PostgreSQL 15 answers to the same statement, NULL as `-`.

use crate::common::{ServerNode, SqlClient};

async fn check(sql: &SqlClient, cases: &[(&str, &[&str])]) {
    for (query, expected) in cases {
        assert_eq!(sql.rows(query).await, *expected, "{query}");
    }
}

#[tokio::test]
async fn results_of_numerics_have_postgresqls_digits_and_compare() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    check(
        &sql,
        &[
            ("SELECT 7 / 2.0 > 3", &["t"]),
            ("SELECT x FROM (VALUES (1.5), (3)) a(x) WHERE x / 3 BETWEEN 0.4 AND 0.6", &["1.5"]),
            ("SELECT 1/3.0, 100/3.0, 2/3.0::numeric, 10.0/4, 1000000/7.0", &["0.33333333333333333333|33.3333333333333333|0.66666666666666666667|2.5000000000000000|142857.142857142857"]),
            ("SELECT avg(x), avg(x*1.5), sum(x)/2, sum(x)/2.0, avg(x)/2 > 1 FROM (VALUES (1),(2),(4)) a(x)", &["2.3333333333333333|3.5000000000000000|3|3.5000000000000000|t"]),
            ("SELECT avg(x)::numeric(10,2), round(avg(x),2), avg(x)::float8, avg(x)::int, avg(x)::text || 'x' FROM (VALUES (1),(2),(4)) a(x)", &["2.33|2.33|2.3333333333333335|2|2.3333333333333333x"]),
            ("SELECT x, count(*) FROM (VALUES (1),(2),(2)) a(x) GROUP BY x HAVING 100.0 * count(*) / 3 > 40", &["2|2"]),
            ("SELECT extract(epoch FROM timestamp '2024-01-01 12:00') / 3600 > 1", &["t"]),
            ("SELECT 1e-17::numeric = 0, 1e-17::numeric", &["f|0.00000000000000001"]),
            ("SELECT 0.30000000000000004::numeric, '1.50'::numeric, 'NaN'::numeric, 'Infinity'::numeric, 1e40::numeric", &["0.30000000000000004|1.50|NaN|Infinity|10000000000000000000000000000000000000000"]),
            ("SELECT CASE WHEN x > 1 THEN x / 2 ELSE 0 END FROM (VALUES (1.0),(3.0)) a(x) ORDER BY 1", &["0", "1.5000000000000000"]),
            ("SELECT nullif(6.0 / 3, 2), nullif(6.0/3, 1), greatest(1/3.0, 0.5), least(1/3.0, 1), coalesce(null, 1/4.0)", &["-|2.0000000000000000|0.5|0.33333333333333333333|0.25000000000000000000"]),
            ("SELECT abs(-1/3.0), -(1/4.0), ceil(7/2.0), floor(-7/2.0), trunc(10/3.0, 2), sign(-7/2.0), mod(7/2.0, 1), sqrt(2.0), div(7.5, 2)", &["0.33333333333333333333|-0.25000000000000000000|4|-4|3.33|-1|0.5000000000000000|1.414213562373095|3"]),
            ("SELECT count(DISTINCT x / 2), sum(DISTINCT x / 2), max(x / 3), min(x / 3) FROM (VALUES (1.0),(1.00),(3)) a(x)", &["2|2.00000000000000000000|1.00000000000000000000|0.33333333333333333333"]),
            ("SELECT x / 2 AS h, count(*) FROM (VALUES (1.0),(1.00),(3)) a(x) GROUP BY x / 2 ORDER BY h DESC", &["1.5000000000000000|1", "0.50000000000000000000|2"]),
            ("SELECT DISTINCT x / 2 FROM (VALUES (1.0),(1.00),(3)) a(x) ORDER BY 1", &["0.50000000000000000000", "1.5000000000000000"]),
            ("SELECT x FROM (VALUES (1.0),(2)) a(x) WHERE x / 2 IN (SELECT y / 4.0 FROM (VALUES (2),(8)) b(y)) ORDER BY 1", &["1.0"]),
            ("SELECT 1/3.0 UNION ALL SELECT 1 ORDER BY 1", &["0.33333333333333333333", "1"]),
            ("SELECT x/2.0 IS DISTINCT FROM 1, x/2.0 IS NOT DISTINCT FROM 1 FROM (VALUES (2)) a(x)", &["f|t"]),
            ("SELECT sum(p), sum(p::numeric(20,6)) FROM (VALUES (1.5),(2)) a(p)", &["3.5|3.500000"]),
            ("SELECT 123456789012345678901234567890.123 * 1234567890123456789.5", &["152415787532388367565157752256515211288604374340.1085"]),
            ("SELECT sum(x / 3) OVER (ORDER BY x), row_number() OVER (ORDER BY x / 3 DESC) FROM (VALUES (1.0),(2)) a(x) ORDER BY 1", &["0.33333333333333333333|2", "1.00000000000000000000|1"]),
            ("SELECT interval '1 hour' * (1/2.0), 1/2.0 + 0.25::float8, (1/4.0)::float8", &["00:30:00|0.75|0.25"]),
            ("SELECT array_agg(x / 2) FROM (VALUES (1.0),(2)) a(x)", &["{0.50000000000000000000,1.00000000000000000000}"]),
            ("SELECT x / 2 > 0.7 AND x > 1 FROM (VALUES (1.0),(2)) a(x) ORDER BY 1", &["f", "t"]),
            ("SELECT 7 % 2.5, 2.5 + 1, 1.10 * 2.0, 0.1 + 0.2 = 0.3", &["2.0|3.5|2.200|t"]),
        ],
    )
    .await;
    sql.run("PREPARE p (numeric) AS SELECT $1 * 2").await;
    assert_eq!(sql.rows("EXECUTE p (0.12345678901234567)").await, ["0.24691357802469134"]);
}

#[tokio::test]
async fn numeric_column_round_trips() {
    let mut node = ServerNode::start();
    let sql = node.connect().await;
    sql.run("CREATE TABLE w (id int, w numeric, p numeric(12,2))").await;
    sql.run("INSERT INTO w VALUES (1, 0.30000000000000004, 1.5), (2, 1.50, 2), (3, 'NaN', 3), (4, 'Infinity', 4), (5, 123456789012345678901234567890123456789012345678901234567890, 5), (6, '-Infinity', 6), (7, NULL, 7), (8, 1.5, 8), (9, -2, 9)").await;
    sql.run("INSERT INTO w VALUES (10, 5::numeric, 1)").await;
    let cases: &[(&str, &[&str])] = &[
        (
            "SELECT id, w FROM w ORDER BY w, id",
            &[
                "6|-Infinity",
                "9|-2",
                "1|0.30000000000000004",
                "2|1.50",
                "8|1.5",
                "10|5",
                "5|123456789012345678901234567890123456789012345678901234567890",
                "4|Infinity",
                "3|NaN",
                "7|-",
            ],
        ),
        (
            "SELECT w, count(*) FROM w GROUP BY w ORDER BY w",
            &[
                "-Infinity|1",
                "-2|1",
                "0.30000000000000004|1",
                "1.50|2",
                "5|1",
                "123456789012345678901234567890123456789012345678901234567890|1",
                "Infinity|1",
                "NaN|1",
                "-|1",
            ],
        ),
        ("SELECT id FROM w WHERE w = 1.5 ORDER BY id", &["2", "8"]),
        ("SELECT id FROM w WHERE w > 1 ORDER BY id", &["2", "3", "4", "5", "8", "10"]),
        ("SELECT id FROM w WHERE w IN (1.5, 5) ORDER BY id", &["2", "8", "10"]),
        (
            "SELECT id, w * w * w FROM w WHERE id IN (1, 2, 9) ORDER BY id",
            &["1|0.027000000000000010800000000000001440000000000000064", "2|3.375000", "9|-8"],
        ),
        (
            "SELECT max(w), min(w), sum(w), avg(w), count(w) FROM w WHERE id IN (1, 2, 8, 9, 10)",
            &["5|-2|6.30000000000000004|1.26000000000000001|5"],
        ),
        ("SELECT sum(w) FROM w", &["NaN"]),
        (
            "SELECT w + 1, w - p, w * 2, w / 3, w::int, w::text, -w FROM w WHERE id = 2",
            &["2.50|-0.50|3.00|0.50000000000000000000|2|1.50|-1.50"],
        ),
        ("SELECT a.id, b.id FROM w a JOIN w b ON a.w = b.w AND a.id < b.id", &["2|8"]),
        ("SELECT a.id, b.id FROM w a JOIN w b USING (w) WHERE a.id < b.id", &["2|8"]),
        (
            "SELECT round(w, 2), trunc(w), w > p, w = p, coalesce(w, p), abs(w) FROM w WHERE id < 4 ORDER BY id",
            &["0.30|0|f|f|0.30000000000000004|0.30000000000000004", "1.50|1|f|f|1.50|1.50", "NaN|NaN|t|f|NaN|NaN"],
        ),
        ("SELECT id FROM w WHERE w BETWEEN 0 AND 2 ORDER BY id", &["1", "2", "8"]),
        ("SELECT w, count(*) FROM w WHERE id IN (2, 8, 9) GROUP BY ROLLUP (w) ORDER BY w", &["-2|1", "1.50|2", "-|3"]),
        (
            "SELECT id, lead(w, 1, 0) OVER (ORDER BY id), avg(w) OVER (ORDER BY id ROWS 1 PRECEDING) FROM w \
             WHERE id IN (1, 2, 8) ORDER BY id",
            &["1|1.50|0.30000000000000004000", "2|1.5|0.90000000000000002000", "8|0|1.5000000000000000"],
        ),
        (
            "SELECT +w, w ^ 2 > 2, to_char(w, '0.000'), width_bucket(w, 0, 3, 2) FROM w WHERE id = 2",
            &["1.50|t| 1.500|2"],
        ),
        (
            "SELECT ARRAY[w, 2] @> ARRAY[1.5], array_position(ARRAY[w, 2], 2.0), ARRAY[w] || 7 || 0.5 FROM w WHERE id = 2",
            &["t|2|{1.50,7,0.5}"],
        ),
        ("SELECT id FROM w WHERE w IS NULL OR w < 0 ORDER BY id", &["6", "7", "9"]),
    ];
    check(&sql, cases).await;
    sql.run("INSERT INTO w SELECT 20, avg(w) * 1.0, avg(w) FROM w WHERE id < 3").await;
    check(
        &sql,
        &[
            ("SELECT * FROM w WHERE id = 20", &["20|0.900000000000000020000|0.90"]),
            ("SELECT p, p + w FROM w WHERE p > '1.999' AND id < 3", &["2.00|3.50"]),
            ("SELECT array_agg(w ORDER BY id) FROM w WHERE id < 4", &["{0.30000000000000004,1.50,NaN}"]),
            ("SELECT generate_series FROM generate_series(0.5, 2, 0.5)", &["0.5", "1.0", "1.5", "2.0"]),
            ("SELECT w::numeric(10,3) FROM w WHERE id = 1", &["0.300"]),
            ("SELECT CASE w WHEN 1.5 THEN 'x' ELSE 'y' END FROM w WHERE id < 3 ORDER BY id", &["y", "x"]),
            ("SELECT w || '%' FROM w WHERE id = 2", &["1.50%"]),
        ],
    )
    .await;
    let copied = sql.copy("COPY w (id, w) FROM STDIN (FORMAT csv)", "30,0.10\n31,-infinity\n").await;
    assert_eq!(copied.unwrap(), 2);
    assert_eq!(sql.rows("SELECT w FROM w WHERE id >= 30 ORDER BY id").await, ["0.10", "-Infinity"]);
    sql.run("PREPARE q AS SELECT id FROM w WHERE w = $1 ORDER BY id").await;
    assert_eq!(sql.rows("EXECUTE q (5)").await, ["10"]);
    assert_eq!(sql.rows("UPDATE w SET w = w / 3 WHERE w = 5 RETURNING w").await, ["1.6666666666666667"]);
    node.restart();
    let sql = node.connect().await;
    assert_eq!(
        sql.rows("SELECT w FROM w WHERE id = 5 OR id = 30 ORDER BY id").await,
        ["123456789012345678901234567890123456789012345678901234567890", "0.10",]
    );
}
