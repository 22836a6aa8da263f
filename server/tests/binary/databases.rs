//! Several databases in one cluster: their statements, and the border between them.

use nix::sys::signal::Signal;

use crate::common::{
    AnswerOracle, PostgresServer, ServerCluster, ServerNode, SessionPair, SqlClient, run_script, sqlstate_of, until,
};

/// The SQLSTATE of a login; empty if it succeeds.
async fn login(port: u16, user: &str, database: &str) -> String {
    SqlClient::try_connect_as(port, user, database).await.map_or_else(|error| sqlstate_of(&error), |_| String::new())
}

/// Creates one object of each kind. `mark` is in their rows and definitions.
async fn fill(sql: &SqlClient, mark: i32) {
    for statement in [
        "CREATE SCHEMA app; CREATE TYPE app.mood AS ENUM ('calm', 'm#')",
        "CREATE TABLE app.t (id serial PRIMARY KEY, v int DEFAULT #, mood app.mood); COMMENT ON TABLE app.t IS '#'",
        "CREATE FUNCTION f() RETURNS int LANGUAGE sql AS 'SELECT #'; CREATE VIEW w AS SELECT v + f() AS v FROM app.t",
        "CREATE TABLE m (time timestamptz NOT NULL, id int REFERENCES app.t, v int)",
        "SELECT create_hypertable('m', 'time', 'id', 2); ALTER TABLE m SET (timescaledb.compress)",
        "INSERT INTO app.t (mood) VALUES ('m#')",
        "INSERT INTO m SELECT timestamptz '2026-01-01' + n * interval '1 hour', 1, # FROM generate_series(0, 239) n",
        "CREATE MATERIALIZED VIEW daily WITH (timescaledb.continuous) AS
            SELECT time_bucket('1 day', time) AS day, sum(v) FROM m GROUP BY 1",
        "CREATE MATERIALIZED VIEW kept AS SELECT v FROM app.t",
        "SELECT compress_chunk(chunk) FROM show_chunks('m') chunk",
        "SELECT add_retention_policy('m', interval '100 years')",
    ] {
        sql.run(&statement.replace('#', &mark.to_string())).await;
    }
}

async fn assert_filled(sql: &SqlClient, mark: i32) {
    let state = "SELECT v, mood, obj_description('app.t'::regclass), (TABLE w), (TABLE kept), (SELECT sum(v) FROM m),
        (SELECT sum(sum) FROM daily), (SELECT count(*) FROM timescaledb_information.jobs WHERE hypertable_name = 'm')
        FROM app.t";
    let (twice, sum) = (2 * mark, 240 * mark);
    assert_eq!(sql.one(state).await, format!("{mark}|m{mark}|{mark}|{twice}|{mark}|{sum}|{sum}|1"));
}

fn chunk_directories(node: &ServerNode) -> usize {
    let shards = std::fs::read_dir(node.directory().join("data")).unwrap();
    shards.filter_map(|shard| std::fs::read_dir(shard.unwrap().path().join("chunks")).ok()).flatten().count()
}

#[tokio::test]
#[ignore = "second suite: needs PostgreSQL"]
async fn statements_are_answered_as_by_postgresql() {
    let (node, postgres) = (ServerNode::start(), PostgresServer::start());
    let sessions = SessionPair {
        ours: SqlClient::connect_to(node.sql_port(), "postgres").await,
        theirs: postgres.connect().await,
    };
    sessions.theirs.run("CREATE DATABASE meridian").await;
    let judge = AnswerOracle::Postgres { sessions: &sessions, compresses: false };
    let differences = run_script(judge, include_str!("databases/statements.sql")).await;
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

#[tokio::test]
#[ignore = "second suite: needs PostgreSQL"]
async fn logins_are_answered_as_by_postgresql() {
    let (node, postgres) = (ServerNode::start(), PostgresServer::start());
    for port in [postgres.port(), node.sql_port()] {
        let admin = SqlClient::connect_to(port, "postgres").await;
        admin.run("CREATE USER ann; CREATE USER bob").await;
        admin.run("CREATE DATABASE a OWNER ann CONNECTION LIMIT 1").await;
        admin.run("REVOKE ALL ON DATABASE a FROM PUBLIC").await;
        admin.run("ALTER DATABASE a SET app.x = 'database'; ALTER DATABASE a SET app.y = 'database';
            ALTER DATABASE a SET app.z = 'database'; ALTER ROLE ann SET app.y = 'role'; ALTER ROLE ann SET app.z = 'role';
            ALTER ROLE ann IN DATABASE a SET app.z = 'both'").await;
        assert_eq!(login(port, "ann", "nothing").await, "3D000");
        assert_eq!(login(port, "meridian", "template0").await, "55000");
        // PostgreSQL counts a rejected login against the limit until its process has ended, so this one goes first.
        let ann = SqlClient::try_connect_as(port, "ann", "a").await.unwrap();
        assert_eq!(login(port, "bob", "a").await, "42501");
        let settings = "SELECT current_setting('app.x'), current_setting('app.y'), current_setting('app.z')";
        assert_eq!(ann.one(settings).await, "database|role|both");
        assert_eq!([login(port, "ann", "a").await, login(port, "meridian", "a").await], ["53300", ""]);

        ann.run("CREATE TABLE t (v int); CREATE SCHEMA s; GRANT CONNECT ON DATABASE a TO bob").await;
        ann.run("GRANT SELECT ON t TO bob; ALTER DATABASE a CONNECTION LIMIT -1").await;
        let bob = SqlClient::try_connect_as(port, "bob", "a").await.unwrap();
        for rejected in ["CREATE TABLE u (v int)", "CREATE TEMP TABLE u (v int)", "CREATE SCHEMA u"] {
            assert_eq!(bob.fail(rejected).await.0, "42501", "{rejected}");
        }
        // DROP OWNED reaches the shared objects, but none in another database.
        admin.run("DROP OWNED BY bob").await;
        let rejection = admin.client.batch_execute("DROP ROLE bob").await.unwrap_err();
        assert!(rejection.as_db_error().unwrap().detail().unwrap().ends_with(" in database a"));
        assert_eq!(bob.one("SELECT count(*) FROM t").await, "0");
        admin.run("DROP DATABASE a WITH (FORCE)").await;
        admin.run("DROP ROLE ann, bob").await;
    }
}

#[tokio::test]
async fn a_session_sees_only_its_database() {
    let mut node = ServerNode::start();
    let main = node.connect().await;
    main.run("CREATE DATABASE a").await;
    let (a, empty) =
        (SqlClient::connect_to(node.sql_port(), "a").await, SqlClient::connect_to(node.sql_port(), "postgres").await);
    // The two views that are left out cover the whole cluster, and grow with time.
    let catalogs = empty
        .rows(
            "SELECT schemaname || '.' || viewname FROM pg_views WHERE viewname NOT IN ('load_history', 'statements')
        UNION SELECT schemaname || '.' || tablename FROM pg_tables UNION
        SELECT 'timescaledb_information.' || unnest(ARRAY['hypertables', 'chunks', 'jobs', 'job_stats', 'dimensions',
            'continuous_aggregates', 'compression_settings']) ORDER BY 1",
        )
        .await;
    let counts = async || {
        let mut counts = Vec::new();
        for catalog in &catalogs {
            counts.push((catalog, empty.try_rows(&format!("SELECT count(*) FROM {catalog}")).await.ok()));
        }
        counts
    };
    let before = counts().await;
    fill(&main, 1).await;
    fill(&a, 2).await;
    let changed: Vec<_> = counts().await.into_iter().filter(|count| !before.contains(count)).collect();
    assert!(changed.is_empty(), "{changed:?}");

    // The same texts in turns, so that a plan of one database is at hand for the other.
    for _ in 0..4 {
        for (sql, mark) in [(&main, 1), (&a, 2)] {
            assert_filled(sql, mark).await;
            let row = sql.client.query_one("SELECT v FROM app.t WHERE id = $1", &[&1]).await.unwrap();
            assert_eq!(row.get::<_, i32>(0), mark);
        }
        assert_eq!(
            empty
                .client
                .query("SELECT v FROM app.t WHERE id = $1", &[&1])
                .await
                .map_err(|e| sqlstate_of(&e))
                .unwrap_err(),
            "42P01"
        );
    }

    let oid = a.one("SELECT 'm'::regclass::oid").await;
    let chunk = a.one("SELECT show_chunks('m') LIMIT 1").await;
    let job = a.one("SELECT job_id FROM timescaledb_information.jobs WHERE hypertable_name = 'm'").await;
    let sequence = a.one("SELECT 'app.t_id_seq'::regclass::oid").await;
    assert_eq!(main.one(&format!("SELECT {oid}::regclass, pg_table_size({oid})")).await, format!("{oid}|-"));
    for rejected in [
        format!("SELECT * FROM {chunk}"),
        format!("DROP TABLE {chunk}"),
        format!("SELECT decompress_chunk('{chunk}')"),
        format!("SELECT drop_chunks({oid}::regclass, now())"),
        format!("SELECT nextval({sequence})"),
        format!("SELECT delete_job({job})"),
        format!("CALL run_job({job})"),
    ] {
        assert_ne!(main.fail(&rejected).await.0, "XX000", "{rejected}");
    }

    main.run("SELECT pg_advisory_lock(7)").await;
    assert_eq!(a.one("SELECT pg_try_advisory_lock(7)").await, "t");
    assert_eq!(node.connect().await.one("SELECT pg_try_advisory_lock(7)").await, "f");
    let locks = "SELECT datname FROM pg_locks JOIN pg_database d ON d.oid = database WHERE objid = 7 ORDER BY 1";
    assert_eq!(empty.rows(locks).await, ["a", "meridian"]);
    assert_eq!(
        empty.rows("SELECT DISTINCT datname FROM pg_stat_activity ORDER BY 1").await,
        ["a", "meridian", "postgres"]
    );
    assert_eq!(empty.one("SELECT pg_database_size('a') > 0, pg_database_size('postgres')").await, "t|0");

    a.run(
        "CREATE TABLE ran (name text);
        CREATE PROCEDURE note(job int, config jsonb) LANGUAGE sql AS 'INSERT INTO ran VALUES (current_database())'",
    )
    .await;
    a.run("SELECT add_job('note', '1 hour')").await;
    a.wait_for("TABLE ran", &["a"]).await;

    main.run("DROP SCHEMA app CASCADE; DROP TABLE m CASCADE").await;
    node.restart();
    assert_filled(&SqlClient::connect_to(node.sql_port(), "a").await, 2).await;
    node.assert_no_panic();
}

#[tokio::test]
async fn a_copy_of_a_template_lives_on_its_own() {
    let mut cluster = ServerCluster::start(1, 3);
    let (main, port) = (cluster.connect().await, cluster.access[0].sql_port());
    main.run("CREATE DATABASE a").await;
    fill(&SqlClient::connect_to(port, "a").await, 2).await;
    main.run("CREATE DATABASE b TEMPLATE a").await;
    let (a, b) = (SqlClient::connect_to(port, "a").await, SqlClient::connect_to(port, "b").await);
    assert_filled(&b, 2).await;
    assert_eq!(b.one("INSERT INTO app.t DEFAULT VALUES RETURNING id > 1").await, "t");
    assert_eq!(b.fail("INSERT INTO m VALUES (now(), 4711)").await.0, "23503");
    b.run("UPDATE m SET v = 3; REFRESH MATERIALIZED VIEW kept").await;
    b.run("CALL refresh_continuous_aggregate('daily', NULL, NULL)").await;
    assert_filled(&a, 2).await;
    main.run("DROP DATABASE a WITH (FORCE)").await;
    assert_eq!(b.one("SELECT sum(sum), (SELECT count(*) FROM kept) FROM daily").await, "720|2");

    SqlClient::connect_to(port, "template1").await.run("CREATE TABLE seed AS SELECT 1 AS v").await;
    main.run("CREATE DATABASE c").await;
    main.run("CREATE DATABASE d TEMPLATE template0").await;
    assert_eq!(SqlClient::connect_to(port, "c").await.one("TABLE seed").await, "1");
    assert_eq!(SqlClient::connect_to(port, "d").await.fail("TABLE seed").await.0, "42P01");
    cluster.assert_no_panic();
}

#[tokio::test]
async fn a_drop_waits_for_sessions_of_all_access_nodes_and_frees_only_its_chunks() {
    let mut cluster = ServerCluster::start(3, 1);
    let (main, far) = (cluster.access[0].connect().await, cluster.access[1].sql_port());
    fill(&main, 1).await;
    let own = chunk_directories(&cluster.data[0]);
    main.run("CREATE DATABASE a").await;
    let a = SqlClient::try_connect_as(far, "meridian", "a").await.unwrap();
    fill(&a, 2).await;
    assert!(chunk_directories(&cluster.data[0]) > own);
    a.run("CREATE TEMP TABLE scratch AS SELECT 1; BEGIN; DELETE FROM m; CREATE TABLE undecided (v int)").await;
    let others = [cluster.connect().await, cluster.connect().await];
    let rejections = tokio::join!(
        main.fail("DROP DATABASE a"),
        others[0].fail("ALTER DATABASE a RENAME TO b"),
        others[1].fail("CREATE DATABASE b TEMPLATE a")
    );
    assert_eq!([rejections.0.0, rejections.1.0, rejections.2.0], ["55006"; 3]);
    main.run("DROP DATABASE a WITH (FORCE)").await;
    assert!(a.try_rows("COMMIT").await.is_err());
    assert_eq!(login(far, "meridian", "a").await, "3D000");
    cluster.data[0].restart();
    main.run("CREATE DATABASE a").await;
    assert_eq!(SqlClient::connect_to(far, "a").await.fail("TABLE m").await.0, "42P01");
    assert_filled(&main, 1).await;
    main.run("DROP DATABASE a").await;
    SqlClient::connect_to(far, "postgres").await.run("DROP DATABASE meridian WITH (FORCE)").await;
    until("no chunk is left", || chunk_directories(&cluster.data[0]) == 0).await;
    cluster.assert_no_panic();
}

#[tokio::test]
async fn backups_keep_the_databases_apart() {
    let directory = tempfile::tempdir().unwrap();
    let flags = ["--set", &format!("backup.url=file://{}", directory.path().display())];
    let source = ServerNode::start_with(&flags);
    let main = source.connect().await;
    main.run("CREATE DATABASE a").await;
    main.run("ALTER DATABASE a SET app.x = 'kept'").await;
    let a = SqlClient::connect_to(source.sql_port(), "a").await;
    fill(&main, 1).await;
    fill(&a, 2).await;
    a.run("CALL backup_cluster('whole')").await;
    a.run("CALL restore_table('m', new_name => 'own')").await;
    a.run("CALL restore_table('m', new_name => 'other', database => 'meridian')").await;
    assert_eq!(a.one("SELECT (SELECT max(v) FROM own), (SELECT max(v) FROM other)").await, "2|1");
    assert_eq!(main.fail("TABLE own").await.0, "42P01");
    let empty = SqlClient::connect_to(source.sql_port(), "postgres").await;
    assert_eq!(empty.fail("CALL restore_table('m')").await.0, "42P01");
    drop(source);

    let mut target = ServerNode::start_with(&flags);
    target.connect().await.run("CALL restore_cluster('whole')").await;
    target.restart();
    let a = SqlClient::connect_to(target.sql_port(), "a").await;
    assert_filled(&target.connect().await, 1).await;
    assert_filled(&a, 2).await;
    assert_eq!(a.one("SHOW app.x").await, "kept");
    a.run("CREATE DATABASE b").await;
    target.assert_no_panic();
}

#[tokio::test]
async fn a_login_without_a_quorum_is_rejected() {
    let cluster = ServerCluster::start(3, 1);
    let port = cluster.access[0].sql_port();
    cluster.access[1..].iter().for_each(|node| node.signal(Signal::SIGSTOP));
    let is_unready = || cluster.access[0].get("/health/ready").is_ok_and(|(status, _)| status == 503);
    crate::common::until("the loss of the quorum is noticed", is_unready).await;
    let sqlstate = login(port, "meridian", "meridian").await;
    cluster.access[1..].iter().for_each(|node| node.signal(Signal::SIGCONT));
    assert_eq!(sqlstate, "57P03");
    SqlClient::connect(port).await.run("SELECT 1").await;
}

#[tokio::test]
async fn a_stale_statement_names_the_routine_that_drivers_look_for() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    sql.run("CREATE TABLE t (a int)").await;
    let statement = sql.client.prepare("SELECT * FROM t").await.unwrap();
    sql.run("ALTER TABLE t ADD b int").await;
    let error = sql.client.query(&statement, &[]).await.unwrap_err();
    assert_eq!(error.as_db_error().unwrap().routine(), Some("RevalidateCachedQuery"));
}
