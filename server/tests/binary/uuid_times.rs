//! Hypertables whose time column is a uuid. A plain table with the same rows and a `timestamptz` has the right answers.

use std::sync::Arc;

use meridian_client::Client;
use meridian_client::arrow::array::{FixedSizeBinaryArray, RecordBatch};

use crate::common::{
    AnswerOracle, PostgresServer, ServerCluster, ServerNode, SqlClient, meridian, run_script, sqlstate_of,
};

const RANDOM: &str = "9b1deb4d-3b7d-4bad-9bdd-2b0d7b3dcb6d";
const COMPRESS: &str = "SELECT compress_chunk(c) FROM show_chunks('m') c";
const HOURS: &str = "SELECT time_bucket('1 hour', {t}), device, count(*), sum(n) FROM {m} GROUP BY 1, 2";

/// `{m}` is the table, `{t}` its time, and `{id}` a stored uuid in the middle of its millisecond.
const QUERIES: &[&str] = &[
    "SELECT id, device, n FROM {m} ORDER BY id",
    "SELECT id FROM {m} ORDER BY id DESC LIMIT 7",
    "SELECT id FROM {m} WHERE device = 1 ORDER BY id LIMIT 7",
    "SELECT id FROM {m} WHERE device = 1 ORDER BY id DESC LIMIT 7",
    "SELECT id FROM {m} WHERE id > '{id}' ORDER BY id LIMIT 7",
    "SELECT id FROM {m} WHERE id < '{id}' ORDER BY id DESC LIMIT 7",
    "SELECT device, id FROM {m} ORDER BY device, id DESC LIMIT 50",
    "SELECT count(*), min(id), max(id) FROM {m}",
    "SELECT min(id), max(id) FROM {m}",
    "SELECT count(*), min(id) FROM {m} WHERE id >= '{id}'",
    "SELECT count(*), max(id) FROM {m} WHERE id <= '{id}'",
    "SELECT n FROM {m} WHERE id = '{id}'",
    "SELECT n FROM {m} WHERE id IN ('{id}', '9b1deb4d-3b7d-4bad-9bdd-2b0d7b3dcb6d')",
    "SELECT count(*) FROM {m} WHERE id BETWEEN to_uuidv7_boundary('2024-05-02Z') AND '{id}'",
    "SELECT count(*) FROM {m} WHERE id < to_uuidv7_boundary('2024-05-02 00:00:00.0005Z')",
    "SELECT device, first(n, id), last(n, id) FROM {m} GROUP BY 1 ORDER BY 1",
    "SELECT DISTINCT ON (device) device, id FROM {m} ORDER BY device, id DESC",
    "SELECT DISTINCT device FROM {m} ORDER BY 1",
    "SELECT device, count(*), sum(n) FROM {m} GROUP BY 1 ORDER BY 1",
    "SELECT time_bucket('5 hours', {t}), count(*), max(n) FROM {m} GROUP BY 1 ORDER BY 1",
    "SELECT count(*), sum(b.n) FROM {m} a JOIN {m} b ON a.device = b.device AND a.id = b.id",
    "SELECT a.n, b.n FROM {m} a, LATERAL (SELECT n FROM {m} WHERE device = a.device AND id < a.id ORDER BY id DESC
     LIMIT 1) b WHERE a.n < 20 ORDER BY 1",
];

/// Three days, with 40 rows in the first millisecond of each hour. Their uuids arrive in no order.
async fn create(sql: &SqlClient) {
    sql.run("CREATE TABLE m (id uuid, device int, n int, PRIMARY KEY (id, device))").await;
    sql.run("SELECT create_hypertable('m', 'id', 'device', 2, chunk_time_interval => INTERVAL '1 day')").await;
    sql.run("ALTER TABLE m SET (timescaledb.compress, timescaledb.compress_segmentby = 'device')").await;
    sql.run("CREATE TABLE twin (id uuid, device int, n int, time timestamptz)").await;
    add(sql, 0).await;
}

async fn add(sql: &SqlClient, first: i32) {
    sql.run(&format!(
        "INSERT INTO twin SELECT to_uuidv7(t + n * 7 % 1000 * INTERVAL '1 microsecond'), n / 72 % 4, n, t
         FROM (SELECT n, timestamptz '2024-05-01Z' + n % 72 * INTERVAL '1 hour' AS t
               FROM generate_series({first}, {first} + 2879) n) times"
    ))
    .await;
    sql.run(&format!("INSERT INTO m SELECT id, device, n FROM twin WHERE n >= {first}")).await;
}

fn of_twin(query: &str) -> String {
    query.replace("{m}", "twin").replace("{t}", "time")
}

fn of_hypertable(query: &str) -> String {
    query.replace("{m}", "m").replace("{t}", "id")
}

async fn middle(sql: &SqlClient) -> String {
    sql.one("SELECT id FROM twin WHERE time = '2024-05-02 06:00Z' ORDER BY id OFFSET 10 LIMIT 1").await
}

async fn compare(sql: &SqlClient, state: &str) {
    let id = middle(sql).await;
    for query in QUERIES.iter().map(|query| query.replace("{id}", &id)) {
        let (found, expected) = (sql.rows(&of_hypertable(&query)).await, sql.rows(&of_twin(&query)).await);
        let first = found.iter().zip(&expected).find(|(found, expected)| found != expected);
        assert!(found == expected, "{state}: {query}: {} rows of {}, {first:?}", found.len(), expected.len());
    }
}

async fn change(sql: &SqlClient, statement: &str) {
    sql.run(&of_hypertable(statement)).await;
    sql.run(&of_twin(statement)).await;
}

#[tokio::test]
#[ignore = "second suite: a long run"]
async fn uuids_of_one_millisecond_keep_their_order_wherever_they_are_stored() {
    let mut cluster = ServerCluster::start(1, 2);
    let sql = cluster.connect().await;
    create(&sql).await;
    compare(&sql, "in memory").await;
    sql.run(COMPRESS).await;
    compare(&sql, "compressed").await;
    add(&sql, 10_000).await;
    change(&sql, &format!("DELETE FROM {{m}} WHERE id < '{}' AND n % 3 = 0", middle(&sql).await)).await;
    change(&sql, &format!("UPDATE {{m}} SET n = -n - 1 WHERE id = '{}'", middle(&sql).await)).await;
    change(&sql, "DELETE FROM {m} WHERE id >= to_uuidv7_boundary('2024-05-03 23:00:00.0005Z')").await;
    compare(&sql, "changed").await;
    cluster.kill_all();
    cluster.run_all();
    let sql = cluster.connect().await;
    compare(&sql, "after a crash").await;
    sql.run(COMPRESS).await;
    compare(&sql, "compressed again").await;
    sql.run("SELECT decompress_chunk(c) FROM show_chunks('m') c").await;
    compare(&sql, "decompressed").await;
    cluster.assert_no_panic();
}

#[tokio::test]
async fn conditions_on_the_uuid_prune_chunks() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    create(&sql).await;
    let id = middle(&sql).await;
    let scanned = async |query: &str| {
        let plan = sql.rows(&format!("EXPLAIN (FORMAT JSON) {query}")).await.concat();
        let count = plan.split_once("\"scanned\":").and_then(|(_, rest)| rest.split([',', '}']).next());
        count.and_then(|count| count.trim().parse::<u32>().ok()).unwrap_or_else(|| panic!("{plan}"))
    };
    let of_day = scanned("SELECT n FROM m").await / 3;
    for (condition, days) in [
        (format!("id = '{id}'"), 1),
        (format!("id > '{id}'"), 2),
        (format!("id IN ('{id}', to_uuidv7_boundary('2024-05-01Z'))"), 2),
        (format!("id BETWEEN to_uuidv7_boundary('2024-05-02Z') AND '{id}'"), 1),
        ("id < to_uuidv7_boundary('2024-05-02Z')".to_owned(), 1),
        ("id <= to_uuidv7_boundary('2024-05-02Z')".to_owned(), 2),
        ("id >= to_uuidv7_boundary(timestamptz '2024-05-04Z' - INTERVAL '1 day')".to_owned(), 1),
    ] {
        assert_eq!(scanned(&format!("SELECT n FROM m WHERE {condition}")).await, days * of_day, "{condition}");
    }
    sql.run(
        "PREPARE since (timestamptz, uuid) AS SELECT count(*) FROM m WHERE id >= to_uuidv7_boundary($1) AND id < $2",
    )
    .await;
    assert_eq!(scanned(&format!("EXECUTE since ('2024-05-02Z', '{id}')")).await, of_day);
    // A cached plan is pruned anew for each value.
    for hours in [6, 30, 1, 24, 7, 29, 12, 0] {
        let query = format!("EXECUTE since (timestamptz '2024-05-02 06:00Z' - INTERVAL '{hours} h', '{id}')");
        assert_eq!(sql.one(&query).await, (hours * 40 + 10).to_string());
    }
}

#[tokio::test]
async fn other_versions_are_rejected_on_every_write_path() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    sql.run("CREATE TABLE m (id uuid, n int) WITH (tsdb.hypertable, tsdb.partition_column = 'id')").await;
    sql.run("CREATE TABLE k (id uuid PRIMARY KEY, n int); SELECT create_hypertable('k', by_range('id'))").await;
    for table in ["m", "k"] {
        sql.run(&format!("INSERT INTO {table} VALUES (generate_uuidv7(), 1)")).await;
        for statement in [
            format!("INSERT INTO {table} VALUES ('{RANDOM}', 2)"),
            format!("INSERT INTO {table} VALUES (generate_uuidv7(), 2), (uuid_nil(), 3) ON CONFLICT DO NOTHING"),
            format!("INSERT INTO {table} SELECT gen_random_uuid(), n FROM generate_series(1, 9) n"),
            format!("UPDATE {table} SET id = '{RANDOM}'"),
        ] {
            assert_eq!(sql.fail(&statement).await.0, "22023", "{statement}");
        }
        let copied = sql.copy(&format!("COPY {table} FROM STDIN"), &format!("{RANDOM}\t2\n")).await;
        assert_eq!(sqlstate_of(&copied.unwrap_err()), "22023");
        assert_eq!(sql.fail(&format!("INSERT INTO {table} VALUES (NULL, 2)")).await.0, "23502");
        // Such a uuid may be searched for.
        sql.run(&format!("UPDATE {table} SET n = 2 WHERE id = '{RANDOM}'; DELETE FROM {table} WHERE id = '{RANDOM}'"))
            .await;
        assert_eq!(sql.rows(&format!("SELECT n FROM {table}")).await, ["1"]);
    }

    let client = Client::connect(format!("http://{}", node.grpc_address())).await.unwrap();
    let ids = [0x018cc251_f400_7000_8000_000000000001_u128, 0x018cc251_f400_4000_8000_000000000001];
    let ids = FixedSizeBinaryArray::try_from_iter(ids.into_iter().map(u128::to_be_bytes)).unwrap();
    let mut writer = client.writer("m");
    writer.write_batch(&RecordBatch::try_from_iter([("id", Arc::new(ids) as _)]).unwrap()).await.unwrap();
    let rejected = writer.close().await.unwrap().rejected;
    assert_eq!(
        rejected.iter().map(|rejected| (rejected.row, rejected.error.sqlstate.as_str())).collect::<Vec<_>>(),
        [(1, "22023")]
    );
    assert_eq!(sql.one("SELECT count(*) FROM m").await, "2");

    sql.run(&format!("CREATE TABLE p (id uuid); INSERT INTO p VALUES ('{RANDOM}'), (generate_uuidv7())")).await;
    let migrate = "SELECT create_hypertable('p', 'id', migrate_data => true)";
    assert_eq!(sql.fail(migrate).await.0, "22023");
    sql.run(&format!("DELETE FROM p WHERE id = '{RANDOM}'")).await;
    sql.run(migrate).await;
    assert_eq!(sql.one("SELECT count(*), (SELECT count(*) FROM show_chunks('p')) FROM p").await, "1|1");
}

#[tokio::test]
async fn keys_chunks_and_policies() {
    let node = ServerNode::start();
    let differences = run_script(AnswerOracle::Nobody(&node.connect().await), include_str!("uuid_times.sql")).await;
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

#[tokio::test]
async fn continuous_aggregates_follow_changes() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    create(&sql).await;
    let queries = [
        HOURS,
        // These buckets begin within the millisecond of the rows.
        "SELECT time_bucket('1 hour', {t}, INTERVAL '500 microseconds'), count(*), sum(n) FROM {m} GROUP BY 1",
        "SELECT time_bucket('7 hours', {t}, timestamptz '2024-01-01 01:00Z'), count(*), sum(n) FROM {m} GROUP BY 1",
        "SELECT time_bucket('1 day', {t}, 'Asia/Tokyo'), count(*), sum(n) FROM {m} GROUP BY 1",
    ];
    for (number, query) in queries.iter().enumerate() {
        let (view, options) = (format!("a{number}"), "tsdb.continuous, tsdb.materialized_only = false");
        let check = async |state: &str| {
            let expected = sql.rows(&format!("{} ORDER BY 1, 2", of_twin(query))).await;
            assert_eq!(sql.rows(&format!("SELECT * FROM {view} ORDER BY 1, 2")).await, expected, "{state}: {query}");
        };
        let refresh = format!("CALL refresh_continuous_aggregate('{view}', NULL");
        sql.run(&format!("CREATE MATERIALIZED VIEW {view} WITH ({options}) AS {} WITH NO DATA", of_hypertable(query)))
            .await;
        sql.run(&format!("{refresh}, '2024-05-02 12:00Z')")).await;
        check("in part").await;
        sql.run(&format!("{refresh}, NULL)")).await;
        add(&sql, 10_000 * (number as i32 + 1)).await;
        sql.run(&format!("{refresh}, NULL, options => '{{\"buckets_per_batch\": 30}}')")).await;
        check("added").await;
        change(&sql, &format!("DELETE FROM {{m}} WHERE id = '{}'", middle(&sql).await)).await;
        change(&sql, "UPDATE {m} SET n = n + 1 WHERE id < to_uuidv7_boundary('2024-05-01 02:00Z')").await;
        sql.run(&format!("{refresh}, NULL)")).await;
        check("changed").await;
    }
}

#[tokio::test]
async fn a_backup_is_restored() {
    let directory = tempfile::tempdir().unwrap();
    let setting = format!("backup.url=file://{}", directory.path().display());
    let source = ServerCluster::start_with(1, 1, &["--set", &setting]);
    let sql = source.connect().await;
    create(&sql).await;
    sql.run("CALL backup_cluster('whole')").await;
    let target = ServerCluster::start_with(1, 1, &["--set", &setting]);
    let sql = target.connect().await;
    sql.run("CALL restore_cluster('whole')").await;
    compare(&sql, "restored").await;
    assert_eq!(sql.fail("INSERT INTO m SELECT id, device, n FROM twin WHERE n = 5").await.0, "23505");
}

#[tokio::test]
#[ignore = "second suite: needs PostgreSQL"]
async fn a_hypertable_is_imported_chunk_by_chunk() {
    let (postgres, node) = (PostgresServer::start(), ServerNode::start());
    let (source, target) = (postgres.connect().await, node.connect().await);
    source.run(include_str!("import/timescaledb.sql")).await;
    source
        .run(
            "CREATE TABLE public.events (id uuid PRIMARY KEY);
             INSERT INTO public.events
             VALUES ('018cc251-f400-7000-8000-000000000001'), ('018cc778-5000-7000-8000-000000000000');
             INSERT INTO timescaledb_information.hypertables VALUES ('public', 'events', true, NULL);
             INSERT INTO timescaledb_information.dimensions VALUES ('public', 'events', 1, 'id', 'uuid', '1 day');
             INSERT INTO timescaledb_information.compression_settings
             VALUES ('public', 'events', 'id', NULL, 1, false, true);
             INSERT INTO timescaledb_information.chunks VALUES
             ('public', 'events', 'public', '_hyper_7_7_chunk', '2024-01-01Z', '2024-01-02Z', NULL, NULL, true),
             ('public', 'events', 'public', '_hyper_7_8_chunk', '2024-01-02Z', '2024-01-03Z', NULL, NULL, false)",
        )
        .await;
    let url = |port: u16, database: &str| format!("postgresql://meridian@127.0.0.1:{port}/{database}");
    let (from, to) = (url(postgres.port(), "postgres"), url(node.sql_port(), "meridian"));
    let output = meridian(&["import", "--from", &from, "--to", &to]);
    let said = format!("{}{}", output.stdout, output.stderr);
    assert!(said.split_whitespace().collect::<Vec<_>>().join(" ").contains("events | 2 | 2 | 2"), "{said}");
    for query in [
        "SELECT * FROM public.events ORDER BY 1",
        "SELECT range_start, is_compressed FROM timescaledb_information.chunks WHERE hypertable_name = 'events'
         ORDER BY 1",
    ] {
        assert_eq!(target.rows(query).await, source.rows(query).await, "{said}");
    }
}
