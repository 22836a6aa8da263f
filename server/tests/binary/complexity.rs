//! Statements that nest deep or are long: they are answered, or rejected with 54001, and soon; and the node lives on.

use std::time::{Duration, Instant};

use crate::common::{ServerNode, SqlClient};

/// For a statement that others would take milliseconds for, on a busy machine.
const SOON: Duration = Duration::from_secs(60);

async fn start() -> (ServerNode, SqlClient) {
    let node = ServerNode::start();
    let sql = node.connect().await;
    sql.run("CREATE TABLE h (ts timestamptz NOT NULL, host text, n int)").await;
    sql.run("SELECT create_hypertable('h', 'ts')").await;
    sql.run("INSERT INTO h VALUES ('2024-01-01', 'a', 1), ('2024-01-02', 'b', 0), ('2024-01-03', 'c', NULL)").await;
    (node, sql)
}

fn joined(count: usize, operator: &str, condition: impl Fn(usize) -> String) -> String {
    (0..count).map(condition).collect::<Vec<_>>().join(operator)
}

#[tokio::test]
#[ignore = "second suite: a long run"]
async fn long_conditions_are_answered() {
    let (node, sql) = start().await;
    let many = |operator: &str, comparison: &str| joined(950, operator, |n| format!("n {comparison} {}", n + 1000));
    for (condition, rows) in [
        (many(" AND ", "<>"), "2"),
        (many(" OR ", "<"), "2"),
        (many(" AND ", "<"), "2"),
        (joined(300, " OR ", |n| format!("(n = {n} AND host < 'b{n}')")), "2"),
        (joined(300, " OR ", |n| format!("n = {n} + 1 - 1")), "2"),
        (format!("n{} > 200", " + 1".repeat(200)), "1"),
        (format!("{}n{} = 1", "abs(".repeat(60), ")".repeat(60)), "1"),
        (format!("{}n IS NULL{}", "NOT (".repeat(40), ")".repeat(40)), "1"),
        (format!("host{} LIKE 'a%'", " || 'x'".repeat(200)), "1"),
    ] {
        let begin = Instant::now();
        assert_eq!(sql.one(&format!("SELECT count(*) FROM h WHERE {condition}")).await, rows, "{condition:.80}");
        assert!(begin.elapsed() < SOON, "{:?}: {condition:.80}", begin.elapsed());
    }
    node.assert_no_panic();
}

fn grown(template: &str, size: usize) -> String {
    let copy = |part: &str, at: usize| part.replace('#', &(at + 1).to_string()).replace('@', &at.to_string());
    let template = template.replace('$', &size.to_string()).replace('?', "$");
    let parts = template.split(['{', '}']).zip([1, size].into_iter().cycle());
    parts.flat_map(|(part, count)| (0..count).map(move |at| copy(part, at))).collect()
}

/// Runs the statements of `bench growth`. A cost that doubles with each part would never end.
async fn check_growth(size: usize, is_chosen: impl Fn(&str) -> bool) {
    let node = ServerNode::start();
    let sql = node.connect().await;
    let mut statements =
        include_str!("../../../benches/src/growth.sql").lines().filter_map(|line| line.split_once(": "));
    sql.run(statements.next().unwrap().1).await;
    for (name, template) in statements.filter(|(name, _)| is_chosen(name)) {
        assert_eq!(sql.rows(&grown(template, size)).await.len(), 1, "{name}");
    }
    node.assert_no_panic();
}

#[tokio::test]
async fn nested_forms_do_not_double_with_each_level() {
    let has_joins = |name: &str| name.contains("subqueries") || name.contains("EXISTS");
    check_growth(40, |name| name.starts_with("nested") && !has_joins(name) || name.starts_with("CASE in")).await;
}

#[tokio::test]
async fn many_and_deep_subqueries_give_postgresqls_rows() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    sql.run("CREATE TABLE t (id int, v int); INSERT INTO t VALUES (1,10),(2,20),(3,0)").await;
    sql.run("CREATE TABLE m (time int NOT NULL, dev int, value text)").await;
    sql.run("SELECT FROM create_hypertable('m','time','dev',4,chunk_time_interval=>100)").await;
    sql.run("INSERT INTO m VALUES (1,1,'21'),(2,1,'22'),(1,2,'on'),(1,4,'off'),(3,NULL,NULL)").await;
    sql.run("CREATE TABLE d AS SELECT 1 dev UNION ALL SELECT 9").await;
    for (size, template, expected) in [
        (26, "SELECT * FROM (SELECT id{+ (SELECT #00/t.v)} x, v FROM t) q WHERE v>0", "1757|20 3511|10"),
        (26, "SELECT CASE{ WHEN v=# THEN (SELECT #00/t.v)} ELSE (SELECT 7/(v-10)) END FROM t", "0 100 100"),
        (26, "SELECT time FROM m WHERE time>0{ AND NOT EXISTS (SELECT FROM t WHERE id=dev+#)}", "1 3"),
        (7, "{SELECT id FROM t WHERE id NOT IN (}SELECT dev FROM d{)}", "2 3"),
        (7, "SELECT id FROM t t0 WHERE {NOT EXISTS (SELECT FROM t t# WHERE t#.id>t@.id AND }true{)}", "3"),
        (6, "SELECT {(}dev{ NOT BETWEEN SYMMETRIC time AND 0.5)::int} FROM m", "- 0 0 1 1"),
        (40, "SELECT x FROM t, LATERAL {(SELECT x+1 x FROM }(SELECT id+dev x FROM d) q{) q}", "42 43 44 50 51 52"),
        (70, "SELECT q FROM {(SELECT * FROM }(SELECT v, 100/v q FROM t) x{) x} WHERE v<>0", "10 5"),
        (20, "SELECT {coalesce((SELECT }id{ FROM t WHERE v = 0), #)}", "3"),
    ] {
        let mut rows = sql.rows(&grown(template, size)).await;
        rows.sort();
        assert_eq!(rows.join(" "), expected, "{template}");
    }
    node.assert_no_panic();
}

/// Lists are planned in other ways beyond 16, 32, 64 and 128 items.
#[tokio::test]
async fn wide_lists_give_their_values_below_and_above_the_limits() {
    let (node, sql) = start().await;
    // A template, the rows of its result, and the value of its repeated part in the first row.
    type WideList = (&'static str, usize, fn(usize) -> usize);
    let lists: [WideList; 6] = [
        ("SELECT n{, n + #} FROM h ORDER BY ts", 3, |part| part + 1),
        ("SELECT n{, n + #} FROM h WHERE n >= 0 ORDER BY 1 DESC LIMIT 1", 1, |part| part + 1),
        ("SELECT 1{, sum(n + #)} FROM h", 1, |part| 2 * part + 1),
        ("SELECT n{, max(n * #)} FROM h GROUP BY n, host ORDER BY host LIMIT 2", 2, |part| part),
        ("SELECT n{, sum(n + #) OVER (ORDER BY ts)} FROM h ORDER BY ts", 3, |part| part + 1),
        ("SELECT n{, generate_series(#, # + n)} FROM h WHERE n = 1 ORDER BY 2", 2, |part| part),
    ];
    for size in [63, 130] {
        for (template, row_count, value_of) in lists {
            let rows = sql.rows(&grown(template, size)).await;
            let first_row = format!("1|{}", joined(size, "|", |at| value_of(at + 1).to_string()));
            assert_eq!((rows.len(), &rows[0]), (row_count, &first_row), "{template} with {size}");
        }
    }
    for size in [14, 33] {
        for (template, expected) in [
            ("SELECT (1{, #}, n) < ALL (SELECT 1{, #}, 1) FROM h ORDER BY ts", "f t -"),
            ("SELECT (1{, #}, n) < ALL (SELECT 1{, #}, 1 WHERE false) FROM h", "t t t"),
            ("SELECT DISTINCT max(n + $) FROM h GROUP BY host HAVING 0{ + max(n + #)} < 0 ORDER BY max(n + $)", ""),
        ] {
            assert_eq!(sql.rows(&grown(template, size)).await.join(" "), expected, "{template} with {size}");
        }
    }
    let plan = sql.rows(&grown("EXPLAIN VERBOSE SELECT n{, n + #} FROM h", 130)).await.join("\n");
    assert!(plan.contains("CASE WHEN true"), "the last items read a copy of n: {plan}");
    node.assert_no_panic();
}

#[tokio::test]
#[ignore = "second suite: a long run"]
async fn each_kind_of_expression_is_answered_at_any_size() {
    check_growth(std::env::var("GROWTH_SIZE").map_or(100, |size| size.parse().unwrap()), |_| true).await;
}

#[tokio::test]
async fn deeply_nested_expressions_are_evaluated() {
    let (node, sql) = start().await;
    for (template, expected) in [("n{ + #}", "500501"), ("{abs(}-n{)}", "1"), ("{(SELECT }n{)}", "1")] {
        let query = format!("SELECT {} FROM h WHERE n = 1 ORDER BY 1", grown(template, 1000));
        assert_eq!(sql.one(&query).await, expected, "{template}");
    }
    node.assert_no_panic();
}

#[tokio::test]
async fn conditions_that_may_fail_nest_as_deep_as_others() {
    let (node, sql) = start().await;
    let mut left = "n / 1 > 0".to_owned();
    let mut right = left.clone();
    for n in 0..40 {
        let operator = if n % 2 == 0 { "AND" } else { "OR" };
        left = format!("({left} {operator} 10 / (n - {}) > {n})", n + 100);
        right = format!("(10 / (n - {}) > {n} {operator} {right})", n + 100);
    }
    for condition in [left, right] {
        let begin = Instant::now();
        assert_eq!(sql.one(&format!("SELECT count(*) FROM h WHERE {condition}")).await, "0", "{condition:.80}");
        assert!(begin.elapsed() < SOON, "{:?}: {condition:.80}", begin.elapsed());
    }
    node.assert_no_panic();
}

#[tokio::test]
async fn excessive_nesting_is_rejected_quickly() {
    let (node, sql) = start().await;
    let nested = |open: &str, inner: &str, close: &str, levels: usize| {
        format!("SELECT {}{inner}{} FROM h", open.repeat(levels), close.repeat(levels))
    };
    for statement in [
        nested("(SELECT ", "1", ")", 1025),
        grown("{SELECT n FROM (}SELECT n FROM h{) x}", 1025),
        grown("WITH c AS MATERIALIZED (TABLE h) {SELECT n FROM c WHERE n IN (}1{)}", 200),
        nested("NOT (", "true", ")", 5000),
        nested("", "n", " + 1", 5000),
        nested("", "n", "::text || 'a'", 5000),
        format!("SELECT {}true{} FROM h", "n IN (SELECT n FROM h WHERE ".repeat(1025), ")".repeat(1025)),
    ] {
        let begin = Instant::now();
        assert_eq!(sql.fail(&statement).await.0, "54001", "{statement:.80}");
        assert!(begin.elapsed() < SOON, "{:?}: {statement:.80}", begin.elapsed());
    }
    assert_eq!(sql.rows(&nested("coalesce(", "n", ", 1)", 30)).await.len(), 3);
    node.assert_no_panic();
}

/// `random() < 0.5` is asked once for each row, though the right side is asked for some rows only.
#[tokio::test]
async fn volatile_expression_is_evaluated_once() {
    let (node, sql) = start().await;
    let share = async |condition: &str| -> f64 {
        let query =
            format!("SELECT count(*) FROM (SELECT {condition} AS c FROM generate_series(1, 100000) g(n)) q WHERE c");
        sql.one(&query).await.parse::<f64>().unwrap() / 100_000.0
    };
    // Twenty times the deviation of so many throws.
    for condition in
        ["random() < 0.5 AND 10 / n >= 0", "random() < 0.5 OR 10 / n < 0", "NOT (random() < 0.5 OR 10 / n < 0)"]
    {
        let share = share(condition).await;
        assert!((share - 0.5).abs() < 0.032, "{condition}: {share}");
    }
    node.assert_no_panic();
}

#[tokio::test]
async fn long_lists_survive_optimizer_rewrites() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    sql.run("CREATE TABLE l AS SELECT nullif(n, 9) AS k, n::text AS s FROM generate_series(1, 10) n").await;
    let even = (1..1200).map(|n| (2 * n).to_string()).collect::<Vec<_>>().join(",");
    let thirds = (1..1200).map(|n| format!("'{}'", 3 * n)).collect::<Vec<_>>().join(",");
    for (rows, expected) in [
        (format!("l WHERE k IN ({even}) AND s NOT IN ({thirds})"), "4"),
        (format!("l WHERE k NOT IN ({even})"), "4"),
        (format!("l WHERE k NOT IN ({even}, NULL)"), "0"),
        (format!("l a LEFT JOIN l b ON a.k = b.k + 1 WHERE b.k IN ({even})"), "3"),
        (format!("(SELECT 4 AS k UNION ALL SELECT 5 UNION ALL SELECT k FROM l) u WHERE k IN ({even})"), "6"),
        (format!("l a WHERE EXISTS (SELECT FROM l b WHERE b.k = a.k AND b.s IN ({thirds}))"), "2"),
    ] {
        assert_eq!(sql.one(&format!("SELECT count(*) FROM {rows}")).await, expected, "{rows:.60}");
    }
    let plan = sql.rows(&format!("EXPLAIN DELETE FROM l WHERE k IN ({even})")).await.join("\n");
    assert!(plan.contains("Changed On: data nodes") && plan.contains("(k >= 2) AND (k <= 2398)"), "{plan}");
}
