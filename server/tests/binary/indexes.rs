//! Keys are found and indexes skip rows, in memory and in segments. The counters of EXPLAIN show what was read.

use crate::common::{PATIENCE, ServerNode, SqlClient};

fn start(flush_after: &str) -> ServerNode {
    ServerNode::start_with(&["--set", &format!("data.flush_after={flush_after}")])
}

/// The sum of a counter, such as `rows scanned`, over the scans of a statement.
async fn counted(sql: &SqlClient, statement: &str, counter: &str) -> u64 {
    let lines = sql.rows(&format!("EXPLAIN (ANALYZE, BUFFERS) {statement}")).await;
    let counts = lines.iter().flat_map(|line| line.split(", ")).filter_map(|part| part.strip_suffix(counter));
    counts.map(|count| count.trim().parse::<u64>().unwrap()).sum()
}

async fn until_counted(sql: &SqlClient, statement: &str, counter: &str, is_reached: impl Fn(u64) -> bool) {
    let started = std::time::Instant::now();
    while !is_reached(counted(sql, statement, counter).await) {
        assert!(started.elapsed() < PATIENCE, "{counter} of {statement}");
        tokio::time::sleep(std::time::Duration::from_millis(50)).await;
    }
}

async fn until_filtered(sql: &SqlClient, table: &str) {
    sql.wait_for(&format!("SELECT pg_indexes_size('{table}') > 0"), &["t"]).await;
}

#[tokio::test]
async fn keys_in_memory_are_found_by_every_statement() {
    let node = start("1h");
    let sql = node.connect().await;
    sql.run("CREATE TABLE k (id text PRIMARY KEY, a int, b int, n numeric UNIQUE, UNIQUE (a, b))").await;
    sql.run("INSERT INTO k SELECT md5(g::text), g / 50, g % 50, g FROM generate_series(1, 2500) g").await;
    for (statement, rows) in [
        ("SELECT * FROM k WHERE id = md5('7')", 1),
        ("SELECT count(*) FROM k WHERE id = 'absent'", 0),
        ("SELECT * FROM k WHERE id IN (md5('1'), md5('2'), md5('3'), md5('4'), 'absent')", 4),
        ("SELECT * FROM k WHERE a = 3 AND b = 4", 1),
        ("SELECT * FROM k WHERE n = 12.000", 1),
        ("SELECT * FROM k JOIN (VALUES (md5('5')), (md5('6'))) v (id) USING (id)", 2),
        ("UPDATE k SET n = n + 0.5 WHERE id = md5('8')", 1),
        ("DELETE FROM k WHERE id = md5('9')", 1),
    ] {
        assert_eq!(counted(&sql, statement, "rows scanned").await, rows, "{statement}");
    }
    assert_eq!(sql.rows("SELECT n FROM k WHERE id IN (md5('8'), md5('9'))").await, ["8.5"]);
}

#[tokio::test]
async fn a_key_that_is_added_later_sorts_the_segments() {
    let mut node = start("200ms");
    let sql = node.connect().await;
    sql.run("CREATE TABLE k AS SELECT md5(g::text) AS id, g AS n FROM generate_series(1, 20000) g").await;
    let (select, update) = ("SELECT n FROM k WHERE id = md5('77')", "UPDATE k SET n = -n WHERE id = md5('77')");
    until_counted(&sql, select, "segments scanned", |count| count > 0).await;
    assert_eq!(counted(&sql, select, "rows scanned").await, 20_000);
    sql.run("ALTER TABLE k ADD PRIMARY KEY (id)").await;
    until_counted(&sql, select, "rows scanned", |count| count <= 4000).await;
    assert!(node.log().contains("built indexes for segment"));
    for _ in 0..3 {
        assert!(counted(&sql, update, "rows scanned").await < 4010);
    }
    assert_eq!(counted(&sql, "SELECT n FROM k WHERE id = '8'", "row groups scanned").await, 0);
    node.restart();
    let sql = node.connect().await;
    assert_eq!(sql.rows(select).await, ["-77"]);
    assert_eq!(sql.fail("INSERT INTO k VALUES (md5('78'), 0)").await.0, "23505");
    until_filtered(&sql, "k").await;
    let sizes = "pg_relation_size('k_pkey') = pg_indexes_size('k'), pg_indexes_size('k') BETWEEN 40000 AND 45000,
                 pg_table_size('k') + pg_indexes_size('k') = pg_total_relation_size('k')";
    sql.wait_for(&format!("SELECT {sizes}"), &["t|t|t"]).await;
}

#[tokio::test]
async fn every_kind_of_index_prunes_existing_row_groups() {
    let node = start("200ms");
    let sql = node.connect().await;
    sql.run("CREATE TABLE m (time int NOT NULL, a text, b text, c text)").await;
    sql.run("SELECT create_hypertable('m', 'time', chunk_time_interval => 100)").await;
    sql.run("INSERT INTO m SELECT g, h, h, h FROM (SELECT g, md5(g::text) AS h FROM generate_series(0, 499) g) s")
        .await;
    sql.run("ALTER TABLE m SET (timescaledb.compress)").await;
    sql.run("SELECT compress_chunk(c) FROM show_chunks('m', 200) c").await;
    let skipped = "row groups skipped by indexes";
    for (column, create, drop) in [
        ("a", "CREATE INDEX by_a ON m (a)", "DROP INDEX by_a"),
        ("b", "SELECT enable_chunk_skipping('m', 'b')", "SELECT disable_chunk_skipping('m', 'b')"),
        ("c", "ALTER TABLE m SET (tsdb.sparse_index = 'bloom(c)')", "ALTER TABLE m RESET (tsdb.sparse_index)"),
    ] {
        let select = format!("SELECT time FROM m WHERE {column} = md5('123')");
        until_counted(&sql, &select, "segments scanned", |count| count == 5).await;
        sql.run(create).await;
        until_counted(&sql, &select, skipped, |count| count == 4).await;
        assert_eq!(sql.rows(&select).await, ["123"]);
        let join = format!("SELECT time FROM m JOIN (VALUES (md5('1')), (md5('499'))) v (key) ON {column} = key");
        assert_eq!(counted(&sql, &join, skipped).await, 3);
        sql.wait_for("SELECT sum(index_bytes) FROM hypertable_detailed_size('m')", &["1300"]).await;
        let own = format!("SELECT hypertable_index_size(indexname) FROM pg_indexes WHERE indexdef LIKE '%({column})'");
        assert_eq!(sql.rows(&own).await, ["1300"]);
        sql.run(drop).await;
        sql.wait_for("SELECT pg_indexes_size('m')", &["0"]).await;
    }
}

#[tokio::test]
async fn chunk_skipping_is_part_of_its_transaction() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    sql.run(
        "BEGIN; CREATE TABLE m (time int NOT NULL, a int, b int, c int, d int);
         SELECT create_hypertable('m', 'time', create_default_indexes => false);
         SELECT enable_chunk_skipping('m', 'a'), enable_chunk_skipping('m', 'b'); CREATE INDEX ON m (c); COMMIT",
    )
    .await;
    sql.run("BEGIN; SELECT enable_chunk_skipping('m', 'd'); SELECT disable_chunk_skipping('m', 'a'); ROLLBACK").await;
    sql.run("SELECT enable_chunk_skipping('m', 'a')").await;
    let methods = "SELECT split_part(indexdef, ' USING ', 2) FROM pg_indexes WHERE tablename = 'm' ORDER BY 1";
    assert_eq!(sql.rows(methods).await, ["brin (a)", "brin (b)", "btree (c)"]);
}

#[tokio::test]
async fn equal_values_in_other_spellings_are_found_and_rejected() {
    let cases = [
        ("numeric", "1.50", "1.5000"),
        ("numeric", "-100", "-100.0"),
        ("numeric", "0.00", "0"),
        ("numeric", "NaN", "NaN"),
        ("numeric(8, 2)", "1.5", "1.500"),
        ("float8", "0", "-0"),
        ("float4", "-0", "0"),
        ("float4", "0.1", "0.10"),
        ("float8", "NaN", "nan"),
        ("char(5)", "ab", "ab  "),
        ("interval", "1 day", "24 hours"),
        ("jsonb", "[1.0]", "[1]"),
        ("numrange", "[1.0,2)", "[1,2.00)"),
        ("uuid", "a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11", "A0EEBC999C0B4EF8BB6D6BB9BD380A11"),
        ("timestamptz", "2024-01-01 01:00+01", "2024-01-01 00:00Z"),
    ];
    for flush_after in ["1h", "100ms"] {
        let node = start(flush_after);
        let sql = node.connect().await;
        for (at, (type_name, stored, _)) in cases.iter().enumerate() {
            sql.run(&format!("CREATE TABLE t{at} (k {type_name} PRIMARY KEY); INSERT INTO t{at} VALUES ('{stored}')"))
                .await;
        }
        for (at, (type_name, _, other)) in cases.iter().enumerate() {
            let select = format!("SELECT 1 FROM t{at} WHERE k = '{other}'");
            until_counted(&sql, &select, "segments scanned", |count| count > 0 || flush_after == "1h").await;
            assert_eq!(sql.rows(&select).await, ["1"], "{type_name}");
            assert_eq!(sql.fail(&format!("INSERT INTO t{at} VALUES ('{other}')")).await.0, "23505", "{type_name}");
        }
    }
}

#[tokio::test]
async fn indexes_follow_nulls_new_columns_new_types_and_foreign_keys() {
    let node = start("100ms");
    let sql = node.connect().await;
    sql.run("CREATE TABLE p (id int PRIMARY KEY); INSERT INTO p SELECT 3 * g FROM generate_series(1, 100) g").await;
    sql.run("CREATE TABLE c (id int PRIMARY KEY, p int REFERENCES p ON DELETE CASCADE)").await;
    sql.run("INSERT INTO c SELECT g, nullif(g % 10, 0) * 30 FROM generate_series(1, 100) g").await;
    until_filtered(&sql, "c").await;
    assert_eq!(counted(&sql, "SELECT * FROM c WHERE p = 33", "row groups skipped by indexes").await, 1);
    assert_eq!(sql.fail("INSERT INTO c VALUES (101, 31)").await.0, "23503");
    sql.run("DELETE FROM p WHERE id IN (30, 33)").await;
    assert_eq!(sql.rows("SELECT count(*), count(p) FROM c").await, ["90|80"]);
    sql.run("ALTER TABLE c ADD d int DEFAULT 7, ADD e int; CREATE INDEX ON c (d, e)").await;
    sql.run("ALTER TABLE c ALTER id TYPE text USING 'k' || id").await;
    let counts = "SELECT (SELECT count(*) FROM c WHERE d = 7), (SELECT count(*) FROM c WHERE e = 7),
                  (SELECT count(*) FROM c WHERE e IS NULL), (SELECT p FROM c WHERE id = 'k12')";
    assert_eq!(sql.rows(counts).await, ["90|0|90|60"]);
    until_counted(&sql, "SELECT * FROM c WHERE id = 'k11'", "row groups skipped by indexes", |count| count > 0).await;
    assert_eq!(sql.rows(counts).await, ["90|0|90|60"]);
    let scattered = "INSERT INTO c (id) SELECT 'k' || 50 * g FROM generate_series(1, 100) g ON CONFLICT DO NOTHING";
    sql.run(scattered).await;
    assert_eq!(sql.rows("SELECT count(*), count(DISTINCT id) FROM c").await, ["188|188"]);
}
