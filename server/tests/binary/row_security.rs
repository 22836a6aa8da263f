//! Row-level security where PostgreSQL is no oracle. `scenarios/row_security.sql` has the rules that both share.

use crate::buckets::{post, write};
use crate::common::{
    AnswerOracle, RawClient, ServerCluster, ServerNode, SqlClient, rows_three_times, run_script, snapshot, sqlstate_of,
};
use crate::view_security::{QUERIES, load};

const READINGS: &str = "
    CREATE USER app; ALTER ROLE app SET app.tenant = 1;
    CREATE TABLE m (time int NOT NULL, tenant int, v int, PRIMARY KEY (tenant, time));
    SELECT create_hypertable('m', 'time', 'tenant', 4, chunk_time_interval => 2);
    GRANT ALL ON m TO PUBLIC; ALTER TABLE m ENABLE ROW LEVEL SECURITY;
    CREATE POLICY own ON m USING (tenant = current_setting('app.tenant')::int)";

/// Each hides the tenant `secret`, on whose rows the casts and divisions of [`QUERIES`] fail.
const POLICIES: [&str; 5] = [
    "tenant <> current_setting('app.hidden')",
    "tenant IN (SELECT tenant FROM members)",
    "NOT EXISTS (SELECT FROM banned WHERE banned.tenant = w.tenant)",
    "length(tenant || val) / 6 = 0",
    "is_open(tenant)",
];

const FURTHER_STATEMENTS: [&str; 6] = [
    "SELECT count(*) FROM w WHERE n = 0 AND at > now() + interval '9000 years' * n",
    "SELECT tenant, max(100 / n), last(val::int, at) FROM w GROUP BY 1 ORDER BY 1",
    "SELECT n FROM w WHERE 100 / n = 50 FOR UPDATE",
    "UPDATE w SET n = n * n / n WHERE n < 2 RETURNING val::int",
    "DELETE FROM w WHERE 100 / n < 0",
    "MERGE INTO w USING wanted ON 100 / n = id WHEN MATCHED AND val::int < 0 THEN DELETE",
];

async fn readings() -> (ServerNode, SqlClient, SqlClient) {
    let node = ServerNode::start();
    let owner = node.connect().await;
    owner.run(READINGS).await;
    owner.run("INSERT INTO m SELECT t, n, n FROM generate_series(0, 3) t, generate_series(1, 1000) n").await;
    let app = SqlClient::try_connect_as(node.sql_port(), "app", "meridian").await.unwrap();
    (node, owner, app)
}

async fn check_poisoned_rows(sql: &SqlClient) {
    let mut expected = Vec::new();
    sql.run("DROP VIEW w; ALTER TABLE visible RENAME TO w").await;
    for statement in QUERIES.iter().chain(&FURTHER_STATEMENTS) {
        expected.push((statement, sql.rows(statement).await));
    }
    sql.run("DROP TABLE w; ALTER TABLE m RENAME TO w; ALTER TABLE w ENABLE ROW LEVEL SECURITY").await;
    sql.run("CREATE ROLE app; GRANT ALL ON w, members, banned, wanted TO app").await;
    sql.run("CREATE POLICY p ON w; SET app.hidden = secret").await;
    for policy in POLICIES {
        sql.run(&format!("RESET ROLE; ALTER POLICY p ON w USING ({policy}); SET ROLE app")).await;
        for (statement, rows) in &expected {
            assert_eq!(rows_three_times(sql, statement).await.as_ref(), Ok(rows), "{policy}: {statement}");
        }
    }
}

#[tokio::test]
async fn no_expression_of_a_tenant_meets_a_hidden_row() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    load(&sql).await;
    check_poisoned_rows(&sql).await;
}

#[tokio::test]
async fn expressions_never_see_hidden_rows() {
    let cluster = ServerCluster::start(1, 3);
    let sql = cluster.connect().await;
    load(&sql).await;
    sql.run("ALTER TABLE m SET (timescaledb.compress, timescaledb.compress_segmentby = 'tenant')").await;
    sql.run("SELECT compress_chunk(chunk) FROM show_chunks('m') chunk").await;
    check_poisoned_rows(&sql).await;
}

#[tokio::test]
async fn a_thousand_tenants_share_one_cached_plan() {
    let (node, owner, _) = readings().await;
    // With `$user` in the search path, each role has plans of its own.
    owner.run("CREATE ROLE other; SET search_path = public").await;
    for tenant in 1..=1000 {
        let role = ["app", "other"][tenant % 2];
        let query = format!("SET ROLE {role}; SET app.tenant = {tenant}; SELECT v FROM m WHERE time = 1");
        assert_eq!(owner.one(&query).await, tenant.to_string());
    }
    let (_, metrics) = node.get("/metrics").unwrap();
    for figure in ["meridian_plan_cache_plans 1", "meridian_plan_cache_hits_total 998"] {
        assert!(metrics.lines().any(|line| line == figure), "{figure}: {metrics}");
    }
    assert_eq!(owner.rows("RESET ROLE; SELECT v FROM m WHERE time = 1").await.len(), 1000);
}

#[tokio::test]
async fn a_policy_prunes_and_pushes_down_as_its_written_condition_does() {
    let (_node, owner, app) = readings().await;
    let outline = async |sql: &SqlClient, statement: &str| {
        let plan = sql.rows(&format!("EXPLAIN (COSTS OFF) {statement}")).await;
        let is_shown = |line: &&String| ["Chunks", "Pushed", "Changed On"].iter().any(|word| line.contains(word));
        plan.iter().filter(is_shown).map(|line| line.trim().to_owned()).collect::<Vec<_>>()
    };
    for statement in [
        "SELECT sum(v) FROM m WHERE time > 1",
        "SELECT last(v, time) FROM m WHERE true",
        "SELECT count(*) FROM m WHERE time > 1 AND 100 / v > 0",
        "UPDATE m SET v = v + 1 WHERE time < 2",
        "DELETE FROM m WHERE time < 2",
    ] {
        // The plan is new, then cached, and then found in the cache.
        for _ in 0..3 {
            let written = outline(&owner, &format!("{statement} AND tenant = 1")).await;
            assert_eq!(outline(&app, statement).await, written, "{statement}");
            assert_ne!(outline(&owner, statement).await, written, "{statement}");
        }
    }
}

#[tokio::test]
async fn explain_and_statistics_tell_nothing_about_hidden_rows() {
    let (_node, owner, app) = readings().await;
    owner.run("ALTER POLICY own ON m USING (tenant IN (SELECT time FROM generate_series(1, 1) time)); ANALYZE m").await;
    for (sql, is_told) in [(&owner, true), (&app, false)] {
        let plan = async |limit: &str| sql.rows(&format!("EXPLAIN SELECT v FROM m WHERE v < {limit}")).await.join("\n");
        sql.run("SET meridian.enable_plan_cache = off").await;
        assert_eq!(
            plan("123").await.replace("< 123", "< 987").replace("= 122", "= 986").replace("= 123", "= 987")
                != plan("987").await,
            is_told
        );
        let analyzed = sql.rows("EXPLAIN (ANALYZE, BUFFERS) SELECT v FROM m WHERE v = 7").await.join("\n");
        assert_eq!(analyzed.contains("rows="), is_told, "{analyzed}");
        assert_eq!(sql.one("SELECT count(*) FROM pg_stats").await != "0", is_told);
    }
}

#[tokio::test]
async fn copy_and_batches_check_their_rows() {
    let (node, owner, app) = readings().await;
    let mut driver = RawClient::connect(node.sql_port());
    driver.batch("SET ROLE app", &[[]]).unwrap();
    for policy in ["tenant = 1", "tenant IN (SELECT generate_series(1, 1))"] {
        owner.run(&format!("ALTER POLICY own ON m USING ({policy})")).await;
        let copy = "COPY m FROM STDIN (FORMAT csv)";
        assert_eq!(sqlstate_of(&app.copy(copy, "4,1,0\n4,2,0\n").await.unwrap_err()), "42501");
        assert_eq!(app.copy(copy, "4,1,0\n").await.unwrap(), 1);
        let insert = "INSERT INTO m VALUES ($1, $2, 0)";
        assert_eq!(driver.batch(insert, &[[5, 1], [6, 1], [7, 1], [8, 1], [8, 2]]), Err("42501".to_owned()));
        assert_eq!(driver.batch(insert, &[[5, 1], [6, 1], [7, 1]]), Ok(1));
        assert_eq!(owner.rows("DELETE FROM m WHERE v = 0 RETURNING tenant").await, ["1"; 4]);
    }
}

#[tokio::test]
async fn a_point_neither_changes_nor_confirms_a_hidden_row() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    write(&node, "db=a", "power,meter=1 v=1 60\npower,meter=2 v=200 60").await;
    sql.run("CREATE USER app; GRANT ALL ON power TO app").await;
    sql.run("ALTER TABLE power ENABLE ROW LEVEL SECURITY").await;
    sql.run("CREATE POLICY low ON power USING (v < 100) WITH CHECK (v < 500)").await;
    for (line, status) in [
        ("power,meter=3 v=3 60", "204"),
        ("power,meter=1 v=2 60", "204"),
        ("power,meter=4 v=900 60", "403"),
        ("power,meter=1 v=300 60", "403"),
        ("power,meter=2 v=5 60", "400"),
        ("power,meter=2 v=200 60", "400"),
    ] {
        let answer = post(&node, "db=a&u=app&p=", line).await;
        assert!(answer.starts_with(status), "{line}: {answer}");
    }
    assert!(post(&node, "db=b&u=app&p=", "power,meter=1 v=900 60").await.contains("row-level security"));
    assert_eq!(sql.rows("SELECT v FROM power ORDER BY meter").await, ["2", "200", "3"]);
}

#[tokio::test]
async fn policies_hold_for_aggregates_chunks_the_tier_and_restored_tables() {
    let (backups, tier) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let flags = [("backup", &backups), ("tier", &tier)]
        .map(|(key, store)| format!("--set={key}.url=file://{}", store.path().display()));
    let node = ServerNode::start_with(&[&flags[0], &flags[1]]);
    let script = std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/binary/hypertables/tenants.sql"));
    let differences = run_script(AnswerOracle::Nobody(&node.connect().await), &script.unwrap()).await;
    assert!(differences.is_empty(), "{}", differences.join("\n"));
    let files = snapshot(backups.path());
    let (_, descriptor) = files.iter().find(|(path, _)| path.ends_with("backups/1")).unwrap();
    assert_ne!(descriptor[8..12], [1, 0, 0, 0], "0.2.0 would restore the rows without their policies");
}

#[tokio::test]
async fn switching_tenants_leaks_no_rows() {
    let (_node, _, app) = readings().await;
    app.run("SET app.tenant = 1").await;
    let choice = "set_config('App.Tenant', '2', true)";
    for query in [
        format!("SELECT {choice}, (SELECT max(v) FROM m)"),
        format!("WITH c AS MATERIALIZED (SELECT {choice}) SELECT v FROM c, m"),
        format!("SELECT v FROM {choice}, m"),
        format!("WITH c AS (SELECT {choice} FROM (VALUES (1)) one) DELETE FROM m USING c"),
        format!("DELETE FROM m WHERE {choice} = '2'"),
        format!("WITH c AS (SELECT {choice}) DELETE FROM m USING c"),
        format!("WITH c AS (SELECT {choice}) UPDATE m SET v = 0 FROM c"),
        format!("WITH c AS (SELECT {choice}) INSERT INTO m SELECT 9, 1, 1 FROM c"),
        format!("WITH c AS (SELECT {choice}) MERGE INTO m USING c ON true WHEN MATCHED THEN DELETE"),
    ] {
        assert_eq!(rows_three_times(&app, &query).await, Err("0A000".to_owned()), "{query}");
    }
    assert_eq!(app.one("SELECT set_config('app.other', '2', true), (SELECT max(v) FROM m)").await, "2|1");
    assert_eq!(app.one("SELECT set_config('app.tenant', (SELECT max(v) + 1 FROM m)::text, false)").await, "2");
    assert_eq!(app.one("SELECT set_config('app.tenant', (max(v) + 1)::text, false) FROM m").await, "3");
    assert_eq!(app.one("SELECT max(v) FROM m").await, "3");
}
