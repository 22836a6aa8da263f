//! Rows and columns that a view hides show in no error and no plan. `scenarios/view_privileges.sql` has the options.

use crate::common::{ServerCluster, ServerNode, SqlClient, ask_three_times, rows_three_times, snapshot};

/// Casts and divisions fail on the rows of the tenant `secret`, and on no others. Only divisions run on shards.
const SCHEMA: &[&str] = &[
    "CREATE TABLE m (at timestamptz NOT NULL, tenant text, val text, n int)",
    "SELECT create_hypertable('m', 'at', 'tenant', 2, chunk_time_interval => interval '2 days')",
    "INSERT INTO m SELECT timestamptz '2024-01-01Z' + g * interval '1 hour', 1 + g % 2, g, g \
     FROM generate_series(1, 90) g",
    "CREATE TABLE visible AS TABLE m",
    "INSERT INTO m SELECT timestamptz '2024-01-01Z' + g * interval '5 hours', 'secret', 'secret', 0 \
     FROM generate_series(1, 42) g",
    "CREATE TABLE members (tenant text); INSERT INTO members VALUES ('1'), ('2'), ('z')",
    "CREATE TABLE banned AS SELECT 'secret' AS tenant",
    "CREATE TABLE wanted (id int, label text); INSERT INTO wanted VALUES (1, '1'), (2, '2')",
    "CREATE FUNCTION peek(v text) RETURNS bool IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN v::int > 5; END'",
    "CREATE FUNCTION is_open(v text) RETURNS bool STABLE LANGUAGE sql AS 'SELECT length(v) = 1'",
    "CREATE VIEW w AS TABLE visible",
];

const VIEWS: &[&str] = &[
    "SELECT * FROM m WHERE tenant IN (SELECT tenant FROM members)",
    "SELECT m.* FROM m JOIN members USING (tenant)",
    "SELECT * FROM m WHERE tenant NOT IN (SELECT tenant FROM banned)",
    "SELECT * FROM m WHERE length(tenant || val) / 6 = 0",
    "SELECT * FROM m WHERE is_open(tenant)",
    "SELECT at, tenant, val, n FROM m GROUP BY 1, 2, 3, 4 HAVING min(n) > 0",
];

pub const QUERIES: &[&str] = &[
    "SELECT count(*) FROM w WHERE val::int > 0",
    "SELECT count(*) FROM w WHERE 6 / (6 - length(tenant)) > 0 AND 100 / n > 0 AND at >= '2024-01-02Z'",
    "SELECT count(*) FROM w WHERE peek(val) OR n = 3",
    "SELECT tenant, sum(n) FROM w WHERE 6 / (6 - length(tenant)) > 0 GROUP BY 1 ORDER BY 1",
    "SELECT 100 / (extract(day FROM date_trunc('day', at))::int - 9), count(*) FROM w GROUP BY 1 ORDER BY 1",
    "SELECT val FROM w ORDER BY 9000 / n LIMIT 2",
    "SELECT DISTINCT ON (tenant::int) val FROM w ORDER BY tenant::int, at DESC",
    "SELECT count(*) FROM w JOIN wanted ON 100 / n = wanted.id",
    "SELECT count(*) FROM w JOIN wanted ON val = label WHERE label::int > 0",
    "SELECT count(*) FROM w a JOIN w b ON a.tenant = b.tenant AND a.at = b.at AND 100 / a.n = 100 / b.n",
    "SELECT count(*) FROM w WHERE val::int > (SELECT min(id) FROM wanted)",
    "SELECT id FROM wanted WHERE EXISTS (SELECT FROM w WHERE val::int = id) ORDER BY 1",
    "SELECT id, (SELECT val::int FROM w WHERE tenant::int = id ORDER BY at DESC LIMIT 1) FROM wanted ORDER BY 1",
    "SELECT max(total) FROM (SELECT sum(100 / n) OVER (PARTITION BY tenant ORDER BY at) AS total FROM w) sums",
    "UPDATE wanted SET label = label FROM w WHERE n = id AND 100 / n > 0 RETURNING id > 0",
];

pub async fn load(sql: &SqlClient) {
    for statement in SCHEMA {
        sql.run(statement).await;
    }
}

async fn define(sql: &SqlClient, query: &str) {
    sql.run(&format!("CREATE OR REPLACE VIEW w WITH (security_barrier) AS {query}")).await;
}

async fn check_barriers(sql: &SqlClient) {
    let mut expected = Vec::new();
    for query in QUERIES {
        expected.push(sql.rows(query).await);
    }
    for view in VIEWS {
        define(sql, view).await;
        for (query, rows) in QUERIES.iter().zip(&expected) {
            assert_eq!(rows_three_times(sql, query).await.as_ref(), Ok(rows), "{view}: {query}");
        }
    }
}

#[tokio::test]
async fn no_expression_of_a_reader_meets_a_hidden_row() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    load(&sql).await;
    check_barriers(&sql).await;
    define(&sql, "SELECT at, tenant, val, val::int AS n FROM m WHERE tenant IN (TABLE members) ORDER BY at DESC").await;
    assert_eq!(sql.rows("SELECT n FROM w WHERE n < 4").await, ["3", "2", "1"]);
    assert_eq!(sql.one("SELECT array_agg(n) FROM w WHERE n < 4").await, "{3,2,1}");
}

#[tokio::test]
async fn barriers_hold_over_compressed_chunks_of_three_nodes() {
    let cluster = ServerCluster::start(1, 3);
    let sql = cluster.connect().await;
    load(&sql).await;
    sql.run("ALTER TABLE m SET (timescaledb.compress, timescaledb.compress_segmentby = 'tenant')").await;
    sql.run("SELECT compress_chunk(chunk) FROM show_chunks('m') chunk").await;
    check_barriers(&sql).await;
}

#[tokio::test]
async fn times_and_keys_prune_through_a_barrier() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    load(&sql).await;
    define(&sql, "SELECT *, time_bucket('1 day', at) AS day FROM m WHERE n > 0").await;
    sql.run("CREATE VIEW plain AS SELECT *, time_bucket('1 day', at) AS day FROM m WHERE n > 0").await;
    let chunks = async |view: &str, condition: &str| {
        let plan = sql.rows(&format!("EXPLAIN ANALYZE SELECT sum(100 / n) FROM {view} WHERE {condition}")).await;
        let mut scan = plan.iter().skip_while(|line| !line.contains("Remote Scan on m"));
        assert!(scan.clone().any(|line| line.contains("Pushed") && line.contains("aggregate")), "{plan:#?}");
        scan.find(|line| line.contains("Chunks")).unwrap().trim().to_owned()
    };
    for condition in [
        "at < timestamptz '2024-01-01Z' + interval '1 day' AND 100 / n > 0",
        "at::date = '2024-01-02'",
        "time_bucket('1 day', at) = '2024-01-02Z'",
        "day = '2024-01-02Z'",
        "tenant IN ('1')",
        "at >= (SELECT max(at) FROM visible)",
    ] {
        assert_eq!(chunks("w", condition).await, chunks("plain", condition).await, "{condition}");
        assert_ne!(chunks("w", condition).await, chunks("w", "true").await, "{condition}");
    }
}

#[tokio::test]
async fn explain_analyze_shows_no_value_that_the_role_cannot_read() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    sql.run(
        "CREATE TABLE devices (name text, token text);
         INSERT INTO devices VALUES ('roof', 'secret1'), ('cellar', 'secret2');
         CREATE TABLE readings AS SELECT 'secret' || 1 + g % 9 AS token, g AS v FROM generate_series(1, 2000) g;
         CREATE VIEW named AS SELECT name, v FROM readings JOIN devices USING (token);
         CREATE VIEW newest AS SELECT v FROM readings WHERE token = (SELECT max(token) FROM devices);
         CREATE TABLE copies (v int); CREATE ROLE guest; GRANT ALL ON named, newest, copies TO guest",
    )
    .await;
    for statement in
        ["SELECT * FROM named WHERE name = 'roof'", "TABLE named", "TABLE newest", "INSERT INTO copies TABLE newest"]
    {
        for (role, format) in [("meridian", "TEXT"), ("guest", "TEXT"), ("guest", "JSON")] {
            sql.run(&format!("SET ROLE {role}")).await;
            let explain = format!("EXPLAIN (ANALYZE, VERBOSE, FORMAT {format}) {statement}");
            let shows_secret = async || sql.rows(&explain).await.join("\n").contains("secret");
            assert_eq!(ask_three_times(&sql, &explain, shows_secret).await, role == "meridian", "{role}: {explain}");
        }
    }
}

#[tokio::test]
async fn a_backup_with_view_options_has_a_format_that_earlier_releases_reject() {
    let store = tempfile::tempdir().unwrap();
    let node = ServerNode::start_with(&[&format!("--set=backup.url=file://{}", store.path().display())]);
    node.connect().await.run("CREATE DATABASE other").await;
    let sql = SqlClient::connect_to(node.sql_port(), "other").await;
    sql.run("CREATE VIEW v WITH (security_invoker) AS SELECT 1").await;
    node.connect().await.run("CALL backup_cluster()").await;

    let files = snapshot(store.path());
    let (_, descriptor) = files.iter().find(|(path, _)| path.ends_with("backups/1")).unwrap();
    assert!(descriptor[8] > 1, "format {}", descriptor[8]);
}

#[tokio::test]
async fn objects_have_their_owners_and_grants_before_the_commit() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    sql.run("CREATE ROLE guest; GRANT ALL ON SCHEMA public TO guest").await;
    sql.run(
        "BEGIN; CREATE TABLE t (a int); CREATE VIEW v AS TABLE t; CREATE SEQUENCE s;
         CREATE SCHEMA closed; CREATE TABLE closed.t (a int); GRANT SELECT ON closed.t TO guest;
         CREATE FUNCTION f() RETURNS int LANGUAGE sql AS 'SELECT 1'; REVOKE ALL ON FUNCTION f FROM PUBLIC;
         CREATE MATERIALIZED VIEW given AS SELECT current_user::text; ALTER MATERIALIZED VIEW given OWNER TO guest;
         CREATE TABLE counted (id serial); ALTER TABLE counted OWNER TO guest;
         SET ROLE guest; INSERT INTO counted DEFAULT VALUES;
         CREATE FUNCTION who() RETURNS text SECURITY DEFINER LANGUAGE sql AS 'SELECT current_user::text';
         CREATE TABLE own (id serial, name text CHECK (name = who())); INSERT INTO own (name) VALUES ('guest');
         SAVEPOINT created",
    )
    .await;
    for statement in [
        "GRANT SELECT ON t TO guest",
        "ALTER TABLE t OWNER TO guest",
        "DROP VIEW v",
        "TABLE closed.t",
        "SELECT f()",
        "SELECT nextval('s')",
    ] {
        assert_eq!(sql.fail(statement).await.0, "42501", "{statement}");
        sql.run("ROLLBACK TO created").await;
    }
    sql.run("RESET ROLE; REFRESH MATERIALIZED VIEW given").await;
    assert_eq!(sql.one("SELECT who(), * FROM given").await, "guest|guest");
    sql.run("COMMIT").await;
}
