//! Single statements that would outgrow a node: each works within the budget or is rejected, and the node lives on.

use std::time::Duration;

use tokio_postgres::NoTls;

use crate::common::{ServerCluster, ServerNode, SqlClient, error_of, sqlstate_of};

const MIB: u64 = 1 << 20;
/// Allowed growth of a node with `sql.memory=32MiB`. Uncounted, the statements here take several times as much.
const GROWTH_BYTES_MAX: u64 = 200 * MIB;

/// A node with small budgets.
struct SmallNode {
    node: ServerNode,
    sql: SqlClient,
}

impl SmallNode {
    async fn start() -> Self {
        let budgets = ["sql.memory=32MiB", "data.memtable=16MiB", "data.scan_memory=16MiB", "data.page_cache=0"];
        let flags: Vec<_> = budgets.into_iter().flat_map(|budget| ["--set", budget]).collect();
        let node = ServerNode::start_without_free_pages(&[&flags[..], &["--shards", "1"]].concat());
        let sql = node.connect().await;
        sql.run("CREATE TABLE small (v int); INSERT INTO small VALUES (1)").await;
        Self { node, sql }
    }

    /// `expected` is the only row, or an SQLSTATE. The second run may get a cached plan, which places its work
    /// differently.
    async fn check(&self, statement: &str, expected: &str) {
        self.check_once(statement, expected).await;
        self.check_once(statement, expected).await;
    }

    async fn check_once(&self, statement: &str, expected: &str) {
        self.node.reset_peak();
        let before = self.node.memory_bytes("VmRSS");
        let (answer, told) = match self.sql.try_rows(statement).await {
            Ok(rows) => (rows.join("\n"), String::new()),
            Err(error) => (sqlstate_of(&error), format!("{error:?}")),
        };
        assert_eq!(answer, expected, "{statement:.200}: {told}");
        let growth = self.node.memory_bytes("VmHWM").saturating_sub(before);
        assert!(growth < GROWTH_BYTES_MAX, "{} MiB for {statement:.200}", growth / MIB);
        self.node.assert_no_panic();
    }
}

fn joined(count: usize, separator: &str, item: impl Fn(usize) -> String) -> String {
    (0..count).map(item).collect::<Vec<_>>().join(separator)
}

fn nested(levels: usize, inner: &str, around: impl Fn(&str) -> String) -> String {
    (0..levels).fold(inner.to_owned(), |text, _| around(&text))
}

#[tokio::test]
#[ignore = "second suite: a long run"]
async fn windows_hold_no_more_than_the_budget() {
    let small = SmallNode::start().await;
    // Without OFFSET, the strings would be computed after the window.
    let over = |window: &str, rows: usize| {
        format!(
            "SELECT max(w + g + length(t)) FROM (SELECT {window} w, g, t FROM (SELECT g, lpad(g::text, 100) t \
                 FROM generate_series(1, {rows}) g OFFSET 0) x) y"
        )
    };
    small.check(&over("count(*) OVER ()", 1_000_000), "53200").await;
    small.check(&over("count(*) OVER (ROWS BETWEEN CURRENT ROW AND 5000000 FOLLOWING)", 1_000_000), "53200").await;
    small.check(&over("count(*) OVER (ROWS 5000000 PRECEDING)", 1_000_000), "53200").await;
    small.check(&over("count(*) OVER ()", 50_000), "100100").await;
    // These hold a frame or a partition, however many rows pass.
    small.check(&over("count(*) OVER (ROWS 2 PRECEDING)", 500_000), "500103").await;
    small.check(&over("count(*) OVER (PARTITION BY (g - 1) / 5000)", 500_000), "505100").await;
}

#[tokio::test]
async fn results_that_repeat_their_partition_are_counted_before_they_are_made() {
    let small = SmallNode::start().await;
    let over = |size: &str, window: &str, rows: u32| {
        format!("SELECT sum({size}(a)) FROM (SELECT {window} a FROM generate_series(1, {rows}) g) s")
    };
    let texts = "string_agg(repeat('x', 1000), '')";
    small.check(&over("cardinality", "array_agg(g) OVER ()", 20_000), "53200").await;
    small.check(&over("length", &format!("{texts} OVER ()"), 1500), "53200").await;
    small.check(&over("cardinality", "array_agg(g) OVER ()", 100), "10000").await;
    // Each result of a running frame leaves soon after it was made.
    small.check(&over("length", &format!("{texts} OVER (ORDER BY g)"), 550), "151525000").await;
}

#[tokio::test]
async fn partitions_are_whole_wherever_batches_end() {
    let small = SmallNode::start().await;
    for size in [1, 7, 4096, 8192, 10_000] {
        let rows = format!("SELECT g, nullif(g / {size}, 1) k FROM generate_series(0, {}) g", 30_000 / size * size - 1);
        let windows = "count(*) OVER (PARTITION BY k) n, min(g) OVER (PARTITION BY k) low";
        let wrong = format!("count(*) FILTER (WHERE n <> {size} OR low <> g / {size} * {size})");
        let query = format!("SELECT count(*), {wrong} FROM (SELECT g, {windows} FROM ({rows}) x) y");
        small.check(&query, &format!("{}|0", 30_000 / size * size)).await;
    }
}

#[tokio::test]
async fn shared_ctes_spill_beyond_the_budget() {
    let small = SmallNode::start().await;
    // 200,000 rows of 250 bytes are 50 MB.
    let with = "WITH c AS (SELECT (random() * 1000)::int r, lpad(g::text, 250) x FROM generate_series(1, 200000) g)";
    let sum = "SELECT sum(r + octet_length(x)) FROM c";
    small.check_once(&format!("{with} SELECT ({sum}) = ({sum} WHERE r >= 0)"), "t").await;
    small.check_once(&format!("{with} SELECT count(*) FROM ({sum} UNION {sum}) s"), "1").await;
    small
        .check_once(&format!("{with}, a AS (INSERT INTO small {sum} RETURNING v) SELECT v = ({sum}) FROM a"), "t")
        .await;
}

#[tokio::test]
async fn locked_rows_and_results_of_steps_are_counted() {
    let small = SmallNode::start().await;
    small.sql.run("CREATE TABLE big (id int, x text)").await;
    // On a busy machine, one INSERT of all rows can exceed this small budget.
    for first in (1..200_000).step_by(20_000) {
        let rows = format!("SELECT g, lpad(g::text, 200) FROM generate_series({first}, {first} + 19999) g");
        small.sql.run(&format!("INSERT INTO big {rows}")).await;
    }
    small.check("SELECT count(x) FROM (SELECT * FROM big FOR UPDATE) y", "53200").await;
    small.check("SELECT id FROM big FOR SHARE", "53200").await;
    small.check("WITH d AS (DELETE FROM small) SELECT x FROM big", "53200").await;
    small.check("SELECT count(x) FROM (SELECT * FROM big WHERE id <= 5000 FOR UPDATE) y", "5000").await;
    small.check("SELECT count(*) FROM small", "1").await;
}

#[tokio::test]
async fn a_statement_that_holds_long_strings_fails_no_short_ones() {
    let small = SmallNode::start().await;
    // Variables fill the budget of 8 MiB with ever shorter strings, down to 16 KiB, and then wait for the lock.
    let fill = "CREATE FUNCTION fill(bytes int) RETURNS void LANGUAGE plpgsql AS $$ DECLARE held text; BEGIN \
                IF bytes < 16384 THEN PERFORM pg_advisory_lock(1); RETURN; END IF; \
                BEGIN held := repeat('x', bytes); EXCEPTION WHEN out_of_memory THEN bytes := bytes / 2; END; \
                PERFORM fill(bytes); END $$";
    small.sql.run(&format!("{fill}; SELECT pg_advisory_lock(1)")).await;

    let holder = small.node.connect().await;
    let beside = async {
        small.sql.wait_for("SELECT count(*) FROM pg_locks WHERE NOT granted", &["1"]).await;
        small.check("SELECT length(repeat('x', v * 1000000)) FROM small", "53200").await;
        small.check("SELECT max('a' || v) FROM small", "a1").await;
        small.check("SELECT count(DISTINCT lpad(g::text, 200)) FROM generate_series(1, 3000) g", "3000").await;
        small.sql.run("SELECT pg_advisory_unlock(1)").await;
    };
    tokio::join!(holder.run("SELECT fill(4194304)"), beside);
}

#[tokio::test]
async fn rows_of_routines_are_charged_for_their_own_values() {
    let small = SmallNode::start().await;
    small
        .sql
        .run(
            "CREATE FUNCTION same(a int[]) RETURNS int[] LANGUAGE plpgsql AS 'BEGIN RETURN a; END'; \
             CREATE FUNCTION pages(count int) RETURNS SETOF text LANGUAGE plpgsql AS \
             $$ BEGIN FOR i IN 1..count LOOP RETURN NEXT repeat('x', 20000); END LOOP; END $$",
        )
        .await;
    small.check("SELECT sum(cardinality(same(ARRAY[g, g, g]))) FROM generate_series(1, 3000) g", "9000").await;
    small.check("SELECT count(*) FROM pages(500)", "500").await;
    small.check("SELECT count(*) FROM pages(100000)", "53200").await;
}

#[tokio::test]
async fn notices_are_counted_until_they_are_sent() {
    let small = SmallNode::start().await;
    let raise = |count| {
        format!("DO $$ BEGIN FOR i IN 1..{count} LOOP RAISE NOTICE '%', repeat('a', 1000000); END LOOP; END $$")
    };
    small.check(&raise(300), "53200").await;
    for _ in 0..3 {
        small.check(&raise(10), "").await;
    }
}

#[tokio::test]
async fn long_texts_of_statements_are_counted() {
    let small = SmallNode::start().await;
    let rows = |count, cell: &str| joined(count, ",", |row| format!("({row}{cell})"));
    small.check_once(&format!("INSERT INTO small VALUES {}", rows(300_000, "+1")), "53200").await;
    small.check(&format!("SELECT count(*) FROM (VALUES {}) v", rows(300_000, "")), "53200").await;
    small.check(&format!("SELECT 1 WHERE 1 IN ({}1)", "1,".repeat(3_000_000)), "53200").await;
    small
        .check(&format!("DO $$ BEGIN EXECUTE 'SELECT ARRAY[' || repeat('1,', {}) || '1]'; END $$", 2_000_000), "53200")
        .await;
    let prepared = small.sql.client.prepare(&format!("VALUES {}", rows(300_000, ""))).await;
    assert_eq!(sqlstate_of(&prepared.unwrap_err()), "53200");
    small.check_once(&format!("INSERT INTO small VALUES {}", rows(300_000, "")), "").await;
    small.check_once(&format!("INSERT INTO small VALUES {}", rows(1200, "+1")), "").await;
    small.check(&format!("SELECT length('{}')", "1,".repeat(500_000)), "1000000").await;
    small.check("SELECT count(*) FROM small", "301201").await;
}

fn doubling_ctes(levels: usize, manner: &str) -> String {
    let cte = |level| format!("c{} AS {manner} (SELECT a.v FROM c{level} a, c{level} b)", level + 1);
    format!("WITH c0 AS (SELECT v FROM small), {} SELECT v FROM c{levels}", joined(levels, ", ", cte))
}

#[tokio::test]
async fn plans_do_not_double_with_each_level() {
    let small = SmallNode::start().await;
    small.check(&doubling_ctes(25, ""), "1").await;
    let (sqlstate, _) = small.sql.fail(&doubling_ctes(25, "NOT MATERIALIZED")).await;
    assert!(["53200", "54001"].contains(&sqlstate.as_str()), "{sqlstate}");
    for grouping in ["", "GROUP BY 1"] {
        let sums =
            nested(30, "SELECT v::int8 FROM small", |inner| format!("SELECT v + v AS v FROM ({inner}) x {grouping}"));
        small.check(&format!("SELECT v FROM ({sums}) x WHERE v > 0"), "1073741824").await;
        small.check(&format!("SELECT v FROM ({sums}) x ORDER BY v LIMIT 1"), "1073741824").await;
    }
    let casts = nested(30, "v", |inner| format!("({inner} = 0)::int"));
    small.check(&format!("SELECT {casts} FROM small"), "1").await;
    let between = nested(30, "v > 0", |inner| format!("({inner}) BETWEEN true AND true"));
    small.check(&format!("SELECT {between} FROM small"), "t").await;
}

#[tokio::test]
async fn groups_that_outgrow_their_shard_are_answered_each_time() {
    let small = SmallNode::start().await;
    small.sql.run("CREATE TABLE t (time timestamptz NOT NULL, device int, v float8)").await;
    small.sql.run("SELECT create_hypertable('t', 'time')").await;
    // A choice of series columns would run in the background, and count towards the peaks.
    small.sql.run("ALTER TABLE t SET (timescaledb.compress, timescaledb.segmentby = '')").await;
    let rows = "timestamptz '2024-01-01' + i * interval '1 s', i % 500, i FROM generate_series(1, 400000) i";
    small.sql.run(&format!("INSERT INTO t SELECT {rows}")).await;
    for (groups, expected) in [
        ("percentile_cont(0.5) WITHIN GROUP (ORDER BY v) x FROM t GROUP BY device", "500|200250"),
        ("mode() WITHIN GROUP (ORDER BY v) x FROM t GROUP BY device", "500|500"),
        ("count(*) + avg(v) x FROM t GROUP BY time, v", "400000|400001"),
        ("DISTINCT ON (v) device x FROM t ORDER BY v, time", "400000|499"),
    ] {
        small.check(&format!("SELECT count(*), max(x) FROM (SELECT {groups}) g"), expected).await;
    }
}

#[tokio::test]
async fn choices_do_not_double_with_each_column() {
    const COLUMNS: usize = 28;
    let small = SmallNode::start().await;
    let columns = joined(COLUMNS, ", ", |n| format!("c{n} int"));
    small.sql.run(&format!("CREATE TABLE w ({columns}, last int); INSERT INTO w (last) VALUES (7)")).await;
    let list = joined(COLUMNS, ", ", |n| format!("c{n}"));
    small.check(&format!("SELECT coalesce({list}, last) FROM w"), "7").await;
    let spans = joined(COLUMNS, ", ", |n| format!("c{n} * interval '1 day'"));
    small.check(&format!("SELECT greatest({spans}, last * interval '1 day') FROM w"), "7 days").await;
    for level in [
        "coalesce(@column, @inner)",
        "coalesce(@inner, @column)",
        "coalesce(@column, abs(@inner))",
        "nullif(@inner, @column)",
        "CASE WHEN @column IS NULL THEN @inner ELSE 1 / (last - 7) END",
        "CASE @column WHEN 1 THEN 1 ELSE @inner END",
        "CASE WHEN @inner > 0 THEN last ELSE @column END",
        "CASE WHEN last = 7 OR 1 / (last - 7) > @column THEN abs(@inner) END",
    ] {
        let around = |inner: String, n| level.replace("@column", &format!("c{n}")).replace("@inner", &inner);
        let value = (0..COLUMNS).rev().fold("last".to_owned(), around);
        small.check(&format!("SELECT {value} FROM w"), "7").await;
        small.check_once(&format!("UPDATE w SET last = {value} WHERE {value} = 7 RETURNING last"), "7").await;
    }
    // Each condition that may fail is guarded by a CASE.
    let conditions = joined(COLUMNS, " OR ", |n| format!("1 / c{n} > 0"));
    small.check(&format!("SELECT last FROM w WHERE {conditions} OR 7 / last = 1"), "7").await;
}

#[tokio::test]
async fn long_lists_are_answered() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    sql.run("CREATE TABLE h (ts timestamptz NOT NULL, id int); SELECT create_hypertable('h', 'ts', 'id', 4)").await;
    sql.run("INSERT INTO h SELECT '2024-01-01', g * 999 FROM generate_series(1, 300) g").await;
    // With a time that is quadratic in the list, these run into the timeout.
    sql.run("SET statement_timeout = '60s'").await;
    let list = joined(50_000, ",", |value| value.to_string());
    assert_eq!(sql.one(&format!("SELECT count(*) FROM h WHERE id IN ({list},NULL) AND id > 999")).await, "49");
    assert_eq!(sql.one(&format!("SELECT count(*) FROM h WHERE id = ANY('{{{list}}}'::int[])")).await, "50");
}

/// The statement is only described, so nothing but planning can notice that it must stop.
#[tokio::test]
async fn planning_stops_at_a_timeout_and_at_a_cancel() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    let branch = nested(12, "1", |inner| format!("(SELECT {inner})"));
    let slow = format!("SELECT {}", joined(1500, ",", |column| format!("{branch} c{column}")));
    sql.run("SET statement_timeout = '100ms'").await;
    let error = sql.client.prepare(&slow).await.unwrap_err();
    assert!(error_of(&error).starts_with("57014 canceling statement due to statement timeout"), "{error:?}");
    sql.run("RESET statement_timeout").await;
    let cancel = async {
        loop {
            tokio::time::sleep(Duration::from_millis(100)).await;
            sql.client.cancel_token().cancel_query(NoTls).await.unwrap();
        }
    };
    let error = tokio::select! {
        prepared = sql.client.prepare(&slow) => prepared.unwrap_err(),
        () = cancel => unreachable!(),
    };
    assert!(error_of(&error).starts_with("57014 canceling statement due to user request"), "{error:?}");
    node.assert_no_panic();
}

/// Budgets that the limit cannot hold, so that only the last guard is left.
const OVERCOMMITTED: [&str; 6] =
    ["--set", "node.memory=256MiB", "--set", "sql.memory=1GiB", "--set", "data.scan_memory=1GiB"];
const ENDED: &str = "ended the largest statement";

#[tokio::test]
async fn memory_limit_cancels_only_the_largest_statement() {
    let node = ServerNode::start_with(&OVERCOMMITTED);
    assert!(node.log().contains("MiB of 256 MiB (node.memory)") && node.log().contains("budgets exceed the limit"));
    let (large, small) = (node.connect().await, node.connect().await);
    large.run("SELECT pg_advisory_lock(1)").await;
    let waiting = small.run("SELECT pg_advisory_lock(1)");
    let growing = async {
        let window = "SELECT max(m + g) FROM (SELECT count(*) OVER () m, g FROM generate_series(1, 300000000) g) y";
        for statement in [window, &format!("SELECT 1 WHERE 1 IN ({}1)", "1,".repeat(3_000_000))] {
            let (sqlstate, message) = large.fail(statement).await;
            assert!(sqlstate == "53200" && message.contains("largest statement"), "{sqlstate} {message}");
        }
        large.run("SELECT pg_advisory_unlock(1)").await;
    };
    tokio::join!(waiting, growing);
    assert!(node.log().contains(ENDED));
    node.assert_no_panic();
}

#[tokio::test]
async fn a_data_node_at_its_limit_ends_its_largest_scan() {
    let mut cluster = ServerCluster::start(1, 0);
    cluster.add_data("dn1", &OVERCOMMITTED);
    cluster.wait_ready();
    let sql = cluster.access[0].connect().await;
    sql.run("CREATE TABLE t (id int, x text)").await;
    sql.run("INSERT INTO t SELECT g, g::text FROM generate_series(1, 100000) g").await;
    let (sqlstate, message) = sql.fail("SELECT count(*) FROM (SELECT lpad(x, 4000) FROM t GROUP BY 1) g").await;
    assert!(sqlstate == "53200" && message.contains("largest statement"), "{sqlstate} {message}");
    assert!(cluster.data[0].log().contains(ENDED));
    assert_eq!(sql.one("SELECT count(x) FROM t").await, "100000");
    cluster.data[0].assert_no_panic();
}

#[test]
fn default_budgets_follow_the_limit() {
    let log = ServerNode::start_with(&["--shards", "2", "--set", "node.memory=1GiB"]).log();
    assert!(log.contains("of 1024 MiB (node.memory)") && !log.contains("budgets exceed"), "{log}");
    assert!(log.contains("statements_mib=256") && log.contains("memtable_mib=24"), "{log}");
}
