//! `meridian import` from PostgreSQL 15, and from an imitation of TimescaleDB on it.

mod collations;
mod following;
mod multi_node;
mod roles;

use crate::common::{PostgresServer, ProgramOutput, ServerNode, SqlClient, TestCerts, log_in, meridian};

fn url(port: u16, database: &str) -> String {
    format!("postgresql://meridian@127.0.0.1:{port}/{database}")
}

fn import(postgres: &PostgresServer, to: &str, flags: &str) -> ProgramOutput {
    let from = url(postgres.port(), "postgres");
    meridian(&["import", "--from", &from, "--to", to].into_iter().chain(flags.split_whitespace()).collect::<Vec<_>>())
}

#[track_caller]
fn check(output: &ProgramOutput, code: i32, expected: &[&str]) {
    let said = format!("{}{}", output.stdout, output.stderr);
    assert_eq!(output.code, Some(code), "{said}");
    let words = said.split_whitespace().collect::<Vec<_>>().join(" ");
    expected.iter().for_each(|text| assert!(words.contains(text), "`{text}` is missing in:\n{said}"));
}

async fn compare(source: &SqlClient, target: &SqlClient, queries: &[&str]) {
    for query in queries {
        assert_eq!(target.rows(query).await, source.rows(query).await, "{query}");
    }
}

#[tokio::test]
#[ignore = "second suite: needs PostgreSQL"]
async fn an_import_is_resumed_catches_up_and_checks_its_rows() {
    let (postgres, node) = (PostgresServer::start(), ServerNode::start());
    let (source, target) = (postgres.connect().await, node.connect().await);
    source.run(include_str!("import/postgres.sql")).await;
    let to = url(node.sql_port(), "meridian");
    let run = |flags: &str| import(&postgres, &to, &format!("--hypertable readings:time --exclude scratch {flags}"));
    check(&run("--dry-run"), 0, &["spot of type point becomes text", "create_hypertable('readings', 'time'"]);

    // A time that the target cannot hold stops the first run behind the first table.
    source.run("UPDATE kinds SET moment = '294250-01-01', list = '[0:1][1:1]={{1},{2}}' WHERE id = 3").await;
    check(&run("--jobs 1"), 1, &["Beginning", "could not copy kinds"]);
    assert_eq!(target.one("SELECT count(*) FROM kinds").await, "0");
    source.run("UPDATE kinds SET moment = NULL WHERE id = 3").await;
    check(&run("--no-finish"), 0, &["Resuming", "\"Devices\" | 1 | 2 | 0", "readings | 3 | 4368 | 4368"]);

    target.run("UPDATE kinds SET f = -0.31 WHERE id = 2").await;
    check(&run(""), 1, &["the check failed", "is -0.3 in the source and -0.31 in the target"]);

    // January changes in a way that no sum shows, and April splits the last range. February's 1392 rows stay.
    source.run("UPDATE readings SET remark = 'new' WHERE time = '2024-01-05'").await;
    source.run("INSERT INTO readings VALUES ('2024-04-01', 1, 0, '')").await;
    check(&run(""), 1, &["readings | 4 | 4369 | 2977", "sums agree", "EXCLUDE USING btree", "rejected statements: 1"]);
    let queries = [
        "SELECT * FROM readings ORDER BY 1, 2",
        "SELECT * FROM busiest",
        "SELECT relname, relforcerowsecurity FROM pg_class WHERE relrowsecurity",
        "SELECT * FROM pg_policies ORDER BY policyname",
        "SELECT reloptions FROM pg_class WHERE relname = 'counts'",
        "SELECT *, (place).level, pg_typeof(stops), pg_typeof(codes), pg_typeof(doc), masklen(net), shifts @> 2 FROM sites",
        "INSERT INTO kinds (t) VALUES ('next') RETURNING id",
        "SELECT * FROM kinds ORDER BY 1",
        r#"INSERT INTO "Plant's"."Devices" ("the name") VALUES ('next') RETURNING id"#,
        r#"SELECT * FROM "Plant's"."Devices" ORDER BY 1"#,
        "SELECT description FROM pg_description WHERE description = 'in €'",
    ];
    compare(&source, &target, &queries).await;
    assert_eq!(target.fail("INSERT INTO readings VALUES ('2024-04-01', 1)").await.0, "23505");
    assert_eq!(target.fail("SELECT * FROM unfilled").await.0, "55000");
    assert_eq!(target.fail("INSERT INTO readings VALUES ('2024-04-01', 9)").await.0, "23503");
    assert_eq!(target.fail("SELECT ''::code").await.0, "23514");
    assert_eq!(target.one("SELECT hypertable_name FROM timescaledb_information.hypertables").await, "readings");

    check(&run(""), 1, &["the target already has a table"]);
    assert_eq!(target.one("SELECT to_regclass('scratch'), to_regclass('_meridian_import')").await, "-|-");
    node.assert_no_panic();
}

#[tokio::test]
#[ignore = "second suite: needs PostgreSQL"]
async fn citext_comes_with_its_extension() {
    let (postgres, node) = (PostgresServer::start(), ServerNode::start());
    let (source, target) = (postgres.connect().await, node.connect().await);
    let schema = "CREATE EXTENSION citext;
        CREATE DOMAIN email AS citext CHECK (VALUE LIKE '%@EXAMPLE.%');
        CREATE TABLE users (name citext PRIMARY KEY DEFAULT 'Nobody', mail email, tags citext[]);
        CREATE VIEW admins AS SELECT name FROM users WHERE 'admin' = ANY (tags);
        INSERT INTO users VALUES ('Ada', 'Ada@example.org', '{ADMIN}'), ('bo', NULL, NULL), ('Cy', NULL, '{}')";
    source.run(schema).await;

    check(&import(&postgres, &url(node.sql_port(), "meridian"), ""), 0, &[]);
    compare(&source, &target, &["SELECT *, pg_typeof(name) FROM users ORDER BY name", "SELECT * FROM admins"]).await;
    assert_eq!(target.fail("INSERT INTO users VALUES ('ADA')").await.0, "23505");
}

#[tokio::test]
#[ignore = "second suite: needs PostgreSQL"]
async fn hypertables_come_with_their_settings_aggregates_and_policies() {
    let (postgres, node) = (PostgresServer::start(), ServerNode::start());
    let (source, target) = (postgres.connect().await, node.connect().await);
    source.run(include_str!("import/timescaledb.sql")).await;
    source.run("CREATE INDEX by_device ON _timescaledb_internal._materialized_hypertable_3 (device)").await;
    let output = import(&postgres, &url(node.sql_port(), "meridian"), "");
    assert_eq!(target.one("SELECT count(*) FROM pg_indexes WHERE indexname = 'by_device'").await, "1");
    check(&output, 1, &["conditions | 3 | 6 | 6", "ticks | 2 | 2 | 2", "daily | 1 | 3 | 3", "copying: 8 of 8 rows"]);
    check(&output, 1, &["job 1000 (policy_retention of conditions) is scheduled", "source: policy_retention of daily"]);
    check(&output, 1, &["spread has 3 of its 4 rows; all of them are in public.spread_stored", "tops is missing"]);
    assert_eq!(target.rows("SELECT num_vals(stats_agg) FROM spread ORDER BY day").await, ["1", "3", "2"]);
    assert_eq!(target.one("SELECT top, (SELECT count(*) FROM spread_stored) FROM tops_stored").await, "7|4");

    let only = |name: &str| import(&postgres, &url(node.sql_port(), "meridian"), &format!("--aggregate {name}"));
    check(&only("tops"), 2, &["create tops in the target first"]);
    check(&only("daily"), 1, &["daily already has rows"]);
    let tops = "SELECT time_bucket('1 day', time) AS day, max(temperature) AS top FROM conditions GROUP BY 1";
    target.run(&format!("CREATE MATERIALIZED VIEW tops WITH (timescaledb.continuous) AS {tops} WITH NO DATA")).await;
    check(&only("tops"), 0, &["tops | 1 | 1 | 1"]);
    let queries = [
        "SELECT * FROM conditions ORDER BY 1",
        "SELECT * FROM daily ORDER BY 1, 2",
        "TABLE counts",
        "TABLE tops",
        "INSERT INTO ticks VALUES (1500, 21) RETURNING value",
        "SELECT * FROM ticks ORDER BY 1",
        "SELECT hypertable_name, column_name, time_interval, integer_interval, integer_now_func, num_partitions
         FROM timescaledb_information.dimensions WHERE hypertable_schema = 'public' ORDER BY 1, dimension_number",
        "SELECT * FROM timescaledb_information.compression_settings WHERE hypertable_schema = 'public' ORDER BY 3",
        "SELECT DISTINCT range_start, is_compressed FROM timescaledb_information.chunks
         WHERE hypertable_name = 'conditions' ORDER BY 1",
        "SELECT view_name, materialized_only, compression_enabled FROM timescaledb_information.continuous_aggregates
         ORDER BY 1",
        "SELECT proc_name, schedule_interval, max_retries, initial_start, scheduled,
                config - 'hypertable_id' - 'mat_hypertable_id'
         FROM timescaledb_information.jobs WHERE job_id >= 1000 ORDER BY job_id",
    ];
    compare(&source, &target, &queries).await;

    // The open bucket follows new rows, and a refresh computes the stale buckets but keeps the history.
    target.run("INSERT INTO conditions VALUES ('2024-01-02 06:00Z', 'b', 100)").await;
    assert_eq!(target.rows("SELECT total FROM daily ORDER BY day, device").await, ["5", "77", "3", "4", "108"]);
    target.run("CALL refresh_continuous_aggregate('daily', NULL, NULL)").await;
    assert_eq!(target.rows("SELECT total FROM daily ORDER BY day, device").await, ["5", "77", "19", "4", "108"]);
    target.run("CALL refresh_continuous_aggregate('tops', NULL, NULL)").await;
    assert_eq!(target.rows("SELECT top FROM tops ORDER BY day").await, ["5", "7", "16", "100"]);
    node.assert_no_panic();
}

#[tokio::test]
#[ignore = "second suite: needs PostgreSQL"]
async fn a_hypertable_on_uuids_is_read_between_bounds_of_version_7() {
    let (postgres, node) = (PostgresServer::start(), ServerNode::start());
    let (source, target) = (postgres.connect().await, node.connect().await);
    source.run(include_str!("import/timescaledb.sql")).await;
    source.run(include_str!("import/uuids.sql")).await;
    let run = |flags: &str| import(&postgres, &url(node.sql_port(), "meridian"), &format!("--schema events {flags}"));

    source.run("UPDATE pg_extension SET extversion = '2.32.3' WHERE extname = 'timescaledb'").await;
    let notes = [
        "compress_chunk_time_interval is not copied: events.log",
        "sparse indexes are not copied: events.log",
        "granular refresh is not copied: events.log",
        "direct_compress is not copied: events.log",
    ];
    check(&run("--no-finish"), 0, &notes);
    let first = "SELECT min(entry) FROM _meridian_import WHERE entry LIKE 'piece %'";
    let condition = "id < '018cc778500070008000000000000000'::uuid OR id IS NULL";
    assert_eq!(target.one(first).await, format!("piece events.log WHERE {condition}"));

    check(&run(""), 0, &["events.log | 2 | 2 | 0"]);
    compare(&source, &target, &["SELECT * FROM events.log ORDER BY 1"]).await;
    assert_eq!(target.one("SELECT count(*) FROM pg_indexes WHERE indexname LIKE 'log_n_skip_%'").await, "1");
}

#[tokio::test]
#[ignore = "second suite: needs PostgreSQL"]
async fn no_object_is_more_open_than_in_the_source() {
    let (postgres, node) = (PostgresServer::start(), ServerNode::start());
    let (source, target) = (postgres.connect().await, node.connect().await);
    source.run(include_str!("import/privileges.sql")).await;
    target.run("CREATE ROLE guest LOGIN; CREATE ROLE limited; GRANT CREATE ON SCHEMA public TO PUBLIC").await;
    let run = |flags: &str| import(&postgres, &url(node.sql_port(), "meridian"), flags);
    let first = run("--no-finish");
    let guest = SqlClient::try_connect_as(node.sql_port(), "guest", "meridian").await.unwrap();
    for query in ["SELECT purge()", "SELECT later()", "SELECT peek()", "SELECT whom()"] {
        assert_eq!(guest.fail(query).await.0, "42501", "{query}");
    }
    check(&first, 0, &["purge() is closed to PUBLIC", "closed, as in the source: REVOKE TEMPORARY", "the role app"]);

    source.run("REVOKE EXECUTE ON FUNCTION later FROM PUBLIC; ALTER FUNCTION changed SECURITY INVOKER").await;
    check(&run(""), 0, &["Resuming", "The import is finished."]);
    let guest_of_source = SqlClient::try_connect_as(postgres.port(), "guest", "postgres").await.unwrap();
    compare(&guest_of_source, &guest, &["SELECT twice(2), whom(), changed()"]).await;
    for query in [
        "SELECT purge()",
        "CALL wipe(1, NULL)",
        "SELECT twice('a'::text)",
        "SELECT later()",
        "SELECT peek()",
        "SELECT * FROM mine",
        "CREATE TABLE planted (n int)",
        "CREATE TEMPORARY TABLE scratch (n int)",
    ] {
        assert_eq!(guest_of_source.fail(query).await.0, "42501", "{query}");
        assert_eq!(guest.fail(query).await.0, "42501", "{query}");
    }

    let queries = [
        "SELECT * FROM mine",
        "SELECT * FROM kept",
        "INSERT INTO sales.pay (tenant) VALUES ('new') RETURNING id, writer",
        "SELECT relname, pg_get_userbyid(relowner) FROM pg_class
         WHERE relname IN ('secret', 'pay', 'pay_id_seq', 'tickets', 'leak', 'kept') ORDER BY 1",
    ];
    compare(&source, &target, &queries).await;
    assert_eq!(target.fail("SELECT * FROM leak").await.0, "42501");
    assert_eq!(target.one("SELECT rolcanlogin FROM pg_roles WHERE rolname = 'app'").await, "f");
    target.run("SET ROLE \"the analyst\"").await;
    assert_eq!(target.one("SELECT count(*) FROM sales.fenced").await, "0");
    node.assert_no_panic();
}

#[tokio::test]
#[ignore = "second suite: needs PostgreSQL"]
async fn an_import_that_would_open_something_does_not_begin() {
    let (postgres, node) = (PostgresServer::start(), ServerNode::start());
    let (source, target) = (postgres.connect().await, node.connect().await);
    source.run(include_str!("import/privileges.sql")).await;
    source.run("REVOKE CONNECT ON DATABASE postgres FROM PUBLIC; GRANT CONNECT ON DATABASE postgres TO app").await;
    target.run("CREATE ROLE guest LOGIN; CREATE ROLE limited; CREATE ROLE app; CREATE ROLE \"the analyst\"").await;
    let run = |flags: &str| import(&postgres, &url(node.sql_port(), "meridian"), flags);
    for (change, remedy) in [
        (
            "ALTER DEFAULT PRIVILEGES GRANT SELECT ON TABLES TO guest",
            "ALTER DEFAULT PRIVILEGES REVOKE ALL ON TABLES FROM guest",
        ),
        (
            "ALTER DEFAULT PRIVILEGES IN SCHEMA public GRANT EXECUTE ON FUNCTIONS TO guest",
            "ALTER DEFAULT PRIVILEGES IN SCHEMA public REVOKE ALL ON ROUTINES FROM guest",
        ),
        ("ALTER ROLE app SUPERUSER", "ALTER ROLE app NOSUPERUSER"),
        ("ALTER ROLE limited CREATEROLE", "ALTER ROLE limited NOCREATEROLE"),
        ("GRANT pg_read_all_data TO app", "REVOKE pg_read_all_data FROM app"),
    ] {
        target.run(change).await;
        check(&run(""), 1, &[remedy]);
        target.run(remedy).await;
    }
    let as_guest = format!("postgresql://guest@127.0.0.1:{}/meridian", node.sql_port());
    check(&import(&postgres, &as_guest, ""), 1, &["grant it to the importing role"]);

    source
        .run("CREATE FUNCTION fits(int) RETURNS boolean IMMUTABLE RETURN true; ALTER FUNCTION fits OWNER TO app")
        .await;
    source.run("ALTER TABLE sales.fenced ADD CHECK (fits(n))").await;
    check(&run(""), 1, &["fits(integer) of role app", "--trust-routines"]);
    assert_eq!(target.one("SELECT to_regclass('secret'), to_regclass('_meridian_import')").await, "-|-");

    check(&run("--trust-routines --no-owner"), 0, &["role app will run as the importing role", "REVOKE CONNECT"]);
    assert!(SqlClient::try_connect_as(node.sql_port(), "guest", "meridian").await.is_err());
    let is_open = |routine: &str| format!("SELECT has_function_privilege('guest', '{routine}', 'EXECUTE')");
    for (routine, expected) in [("twice(int)", "t"), ("whom()", "f"), ("later()", "f")] {
        assert_eq!(target.one(&is_open(routine)).await, expected, "{routine}");
    }
}

#[tokio::test]
#[ignore = "second suite: needs PostgreSQL"]
async fn an_owner_that_loses_rows_gets_a_note() {
    let postgres = PostgresServer::start();
    let source = postgres.connect().await;
    source.run(include_str!("import/privileges.sql")).await;
    let run = || import(&postgres, "postgresql://meridian@127.0.0.1:1/meridian", "--dry-run --no-roles");
    let note = "role \"the analyst\" lack rows of sales.pay";
    let before = run();
    check(&before, 0, &[]);
    assert!(!before.stdout.contains(note), "{}", before.stdout);

    source.run("CREATE POLICY shared ON sales.pay TO limited USING (true)").await;
    check(&run(), 0, &[note]);
}

#[tokio::test]
#[ignore = "second suite: needs PostgreSQL"]
async fn jobs_and_aggregates_keep_their_owners() {
    let (postgres, node) = (PostgresServer::start(), ServerNode::start());
    let (source, target) = (postgres.connect().await, node.connect().await);
    source.run(include_str!("import/timescaledb.sql")).await;
    source.run("CREATE ROLE app; ALTER TABLE conditions OWNER TO app; ALTER VIEW daily OWNER TO app").await;
    source.run("ALTER TABLE timescaledb_information.jobs ADD owner name DEFAULT 'app'").await;
    check(&import(&postgres, &url(node.sql_port(), "meridian"), "--exclude tops --exclude spread"), 0, &[]);
    let jobs = "SELECT DISTINCT proc_name, owner FROM timescaledb_information.jobs
                WHERE job_id >= 1000 AND hypertable_name IS DISTINCT FROM 'ticks' ORDER BY 1";
    assert_eq!(
        target.rows(jobs).await,
        ["greet|app", "policy_compression|app", "policy_refresh_continuous_aggregate|app", "policy_retention|app"]
    );
    target.run("SET ROLE app").await;
    target.run("CALL refresh_continuous_aggregate('daily', NULL, NULL)").await;
    assert_eq!(target.rows("SELECT total FROM daily ORDER BY day, device").await, ["5", "77", "19", "4", "8"]);
}

#[tokio::test]
#[ignore = "second suite: needs PostgreSQL"]
async fn settings_are_copied_and_everything_else_gets_a_note() {
    let (postgres, node) = (PostgresServer::start(), ServerNode::start());
    let server = postgres.connect().await;
    server.run("CREATE DATABASE shop LOCALE_PROVIDER icu ICU_LOCALE 'en-US' TEMPLATE template0").await;
    SqlClient::connect_to(postgres.port(), "shop").await.run(include_str!("import/settings.sql")).await;
    server.run("ALTER SYSTEM SET datestyle = 'ISO, DMY'").await;
    server.run("SELECT pg_reload_conf()").await;
    server.wait_for("SELECT reset_val FROM pg_settings WHERE name = 'DateStyle'", &["ISO, DMY"]).await;
    node.connect().await.run("CREATE ROLE ann LOGIN").await;

    let (from, to) = (url(postgres.port(), "shop"), url(node.sql_port(), "meridian"));
    check(&meridian(&["import", "--from", &from, "--to", &to, "--no-finish"]), 0, &[]);
    let notes = [
        "sorts strings by the locale en-US",
        "the target has the role ann",
        "SET default_transaction_read_only",
        "every role may use: pg_sleep(double precision), type amount",
        "type span is not copied",
        "type unfinished is not copied",
        "SORTOP is not copied for the aggregates: lowest(integer)",
        "constraint filled of gaps is a NOT NULL that is not valid",
        "operator ===(integer,integer) is not copied",
        "publication everything is not copied",
        "NOT NULL of single partitions are not copied: part",
        "defaults of the columns of views are not copied: sites",
        "constraint small on table part belongs to a single partition",
    ];
    check(&meridian(&["import", "--from", &from, "--to", &to]), 0, &notes);
    for (user, queries) in [
        ("meridian", ["SELECT time::date, count(*) FROM m GROUP BY 1", "TABLE days", "TABLE pay"]),
        ("bob", ["SHOW timezone", "SHOW app.mode", "SELECT count(*) FROM m"]),
        ("ann", ["SHOW timezone", "SHOW app.mode", "SELECT interval '1 day', '01/02/2024'::date, current_schema()"]),
    ] {
        let source = SqlClient::try_connect_as(postgres.port(), user, "shop").await.unwrap();
        let target = SqlClient::try_connect_as(node.sql_port(), user, "meridian").await.unwrap();
        compare(&source, &target, &queries).await;
    }

    let (source, target) = (SqlClient::connect_to(postgres.port(), "shop").await, node.connect().await);
    let queries = [
        "SELECT to_regtype('public.unlabeled') IS NULL, to_regclass('public.by_day') IS NULL",
        "SELECT obj_description(oid, 'pg_trigger') FROM pg_trigger WHERE tgname = 'pass'",
        "SELECT has_table_privilege('Bob', 'm', 'SELECT'), has_schema_privilege('Bob', 'App; 1', 'USAGE')",
        "SELECT pg_has_role('Bob', 'ann', 'MEMBER'), pg_has_role('bob', 'Bob', 'MEMBER')",
    ];
    compare(&source, &target, &queries).await;
    target.run("INSERT INTO pay VALUES (2); REFRESH MATERIALIZED VIEW CONCURRENTLY days").await;
}

#[tokio::test]
#[ignore = "second suite: needs PostgreSQL"]
async fn sources_that_would_hide_rows_are_rejected() {
    let postgres = PostgresServer::start();
    let source = postgres.connect().await;
    source.run(include_str!("import/timescaledb.sql")).await;
    let plan = |flags: &str| import(&postgres, &url(postgres.port(), "postgres"), &format!("--dry-run {flags}"));
    let version =
        |version: &str| format!("UPDATE pg_extension SET extversion = '{version}' WHERE extname = 'timescaledb'");
    // Each state is met before those above it.
    for (change, reason) in [
        ("DELETE FROM _timescaledb_catalog.continuous_aggs_watermark", "has no stored watermark"),
        ("ALTER DATABASE postgres SET timescaledb.license = apache", "cannot read compressed chunks"),
        ("UPDATE timescaledb_information.hypertables SET replication_factor = -1", "it is a data node"),
        ("CREATE TABLE _timescaledb_internal.tier () INHERITS (conditions)", "no chunk that the import knows"),
        ("ALTER DATABASE postgres SET timescaledb.restoring = 'on'", "timescaledb.restoring is on"),
        (&version("1.7.5"), "it has TimescaleDB 1.7.5"),
        (&version("2.99.0"), "pass --trust-version 2.99.0"),
    ] {
        source.run(change).await;
        check(&plan(""), 1, &["the source is rejected", reason]);
    }
    check(&plan("--trust-version 2.99.0"), 1, &["timescaledb.restoring is on"]);
}

#[tokio::test]
#[ignore = "second suite: needs PostgreSQL"]
async fn import_yields_its_locks_and_detects_moved_rows() {
    let (postgres, node) = (PostgresServer::start(), ServerNode::start());
    let (watch, target) = (postgres.connect().await, node.connect().await);
    watch.run("CREATE DATABASE old ENCODING SQL_ASCII TEMPLATE template0").await;
    let (source, job) =
        (SqlClient::connect_to(postgres.port(), "old").await, SqlClient::connect_to(postgres.port(), "old").await);
    source.run("CREATE TABLE a AS SELECT '°C' AS unit; CREATE TABLE b (n int) PARTITION BY LIST (n)").await;
    source.run("CREATE TABLE b1 PARTITION OF b FOR VALUES IN (1); CREATE TABLE b2 PARTITION OF b DEFAULT").await;
    source.run("INSERT INTO b VALUES (1), (2)").await;
    let (from, to) = (url(postgres.port(), "old"), url(node.sql_port(), "meridian"));
    let start = || {
        let (from, to) = (from.clone(), to.clone());
        tokio::task::spawn_blocking(move || meridian(&["import", "--jobs=1", "--from", &from, "--to", &to]))
    };
    let waiting = "SELECT count(*) FROM pg_locks WHERE NOT granted";

    // The import has read `a`, holds a lock on `b1`, and waits for `b2`.
    source.run("BEGIN; LOCK b2").await;
    let running = start();
    watch.wait_for(waiting, &["1"]).await;
    job.run("BEGIN; LOCK a NOWAIT; LOCK b1; COMMIT").await;
    check(&running.await.unwrap(), 1, &["the import has given way to process"]);

    // TRUNCATE empties a table under older snapshots too, as compression does with a chunk.
    let running = start();
    watch.wait_for(waiting, &["1"]).await;
    source.run("TRUNCATE b2; INSERT INTO b2 VALUES (2); COMMIT").await;
    check(&running.await.unwrap(), 1, &["rewritten a part of b during the import"]);
    check(&start().await.unwrap(), 0, &["b | 1 | 2 | 2"]);
    assert_eq!(target.one("SELECT unit, (SELECT sum(n) FROM b) FROM a").await, "°C|3");
}

#[tokio::test]
#[ignore = "second suite: needs PostgreSQL and psql"]
async fn wrong_requests_change_nothing_and_certificates_are_verified() {
    let (postgres, (certs, node)) = (PostgresServer::start(), TestCerts::with_node(&[]));
    postgres.connect().await.run("CREATE TABLE t AS SELECT 42 AS n").await;
    let with = |options: &str| format!("{}?{}", url(node.sql_port(), "meridian"), options.replace(' ', "&"));
    let options = format!("{} password={}", certs.verified(), certs.password());
    let to = with(&options);
    check(&import(&postgres, "localhost", ""), 2, &["--to: wants a URL"]);
    check(&import(&postgres, &url(postgres.port(), "postgres"), ""), 2, &["names no Meridian"]);
    check(&import(&postgres, &to, "--schema nothing"), 1, &["schema \"nothing\" does not exist"]);
    check(&import(&postgres, &to, "--exclude nothing"), 1, &["relation \"nothing\" does not exist"]);
    check(&import(&postgres, &to, "--hypertable t:time"), 2, &["with a column \"time\""]);
    check(&import(&postgres, &with("password=wrong"), ""), 1, &["28P01"]);
    let strangers = TestCerts::new("setup --node n1=127.0.0.1");
    check(&import(&postgres, &with(&strangers.verified()), ""), 1, &["invalid peer certificate"]);
    check(&import(&postgres, &with(&certs.shown("meridian")), "--no-finish"), 0, &["Beginning"]);
    check(&import(&postgres, &to, ""), 0, &["The import is finished."]);
    check(&log_in(&node, &options, "SELECT n FROM t"), 0, &["42"]);
}

#[tokio::test]
#[ignore = "second suite: needs PostgreSQL"]
async fn a_table_with_large_chunks_gets_a_space_key_if_its_keys_allow_it() {
    let (postgres, node) = (PostgresServer::start(), ServerNode::start());
    let (source, target) = (postgres.connect().await, node.connect().await);
    source.run(include_str!("import/timescaledb.sql")).await;
    let to = url(node.sql_port(), "meridian");
    for change in [
        "DELETE FROM timescaledb_information.dimensions WHERE num_partitions > 0",
        "CREATE UNIQUE INDEX once ON public.conditions (time) INCLUDE (device);
         UPDATE pg_class SET reltuples = 6e7 WHERE relname = '_hyper_1_2_chunk'",
    ] {
        source.run(change).await;
        let plan = import(&postgres, &to, "--dry-run").stdout;
        assert!(plan.contains("create_hypertable") && !plan.contains("add_dimension"), "{plan}");
    }
    source.run("DROP INDEX public.once").await;
    let settings = "timescaledb_information.compression_settings";
    source.run(&format!("INSERT INTO {settings} VALUES ('public', 'conditions', 'temperature', 2)")).await;
    let plan = import(&postgres, &to, "--dry-run").stdout;
    assert!(plan.contains("'temperature', 32,"), "{plan}");
    source.run(&format!("DELETE FROM {settings} WHERE attname = 'temperature'")).await;
    source.run("ANALYZE _timescaledb_internal._hyper_1_1_chunk").await;
    check(&import(&postgres, &to, ""), 1, &["gets the space key device", "conditions | 3 | 6 | 6"]);
    let keys = "SELECT column_name, num_partitions FROM timescaledb_information.dimensions \
                WHERE hypertable_name = 'conditions' AND dimension_type = 'Space'";
    assert_eq!(target.one(keys).await, "device|16");
}
