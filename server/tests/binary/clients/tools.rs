//! PostgreSQL's own tools, a pooler, and drivers of other languages.

use std::process::{Child, Command};

use crate::common::{PostgresServer, ReservedPort, ServerNode, SqlClient, run, unprivileged};

const DIRECTORY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/binary/clients");

/// The output of a program that must succeed.
#[track_caller]
fn printed(command: Command) -> String {
    let output = run(command);
    assert_eq!(output.code, Some(0), "{}\n{}", output.stdout, output.stderr);
    eprint!("{}", output.stderr);
    output.stdout
}

#[track_caller]
fn tool(name: &str, port: u16, arguments: &[&str]) -> String {
    let mut command = Command::new(crate::common::postgres_program(name));
    command.args(["-h", "127.0.0.1", "-p", &port.to_string(), "-U", "meridian"]).args(arguments);
    command.env("PGDATABASE", "meridian");
    printed(command)
}

#[tokio::test]
#[ignore = "second suite: needs psql"]
async fn pgbench_fills_its_tables_and_keeps_its_balance() {
    let node = ServerNode::start();
    tool("pgbench", node.sql_port(), &["--initialize", "--foreign-keys", "--quiet"]);
    for protocol in ["simple", "extended", "prepared"] {
        let report = tool("pgbench", node.sql_port(), &["--client=2", "--transactions=5", "--protocol", protocol]);
        assert!(report.contains("actually processed: 10/10"), "{report}");
    }
    let balance = "SELECT count(*), sum(abalance) = (SELECT sum(bbalance) FROM pgbench_branches) FROM pgbench_accounts";
    assert_eq!(node.connect().await.one(balance).await, "100000|t");
}

#[tokio::test]
#[ignore = "second suite: needs psql"]
async fn a_dump_is_read_back() {
    let (source, target, directory) = (ServerNode::start(), ServerNode::start(), tempfile::tempdir().unwrap());
    let (old, new, path) = (source.connect().await, target.connect().await, directory.path().to_str().unwrap());
    tokio::join!(old.run("CREATE ROLE reader"), new.run("CREATE ROLE reader"));
    tool("psql", source.sql_port(), &["-X", "-vON_ERROR_STOP=1", "-f", &format!("{DIRECTORY}/dumped.sql")]);
    tool("pg_dump", source.sql_port(), &["--format=directory", "--jobs=2", "--file", path]);
    tool("pg_restore", target.sql_port(), &["--dbname=meridian", "--jobs=8", path]);
    for view in ["dimensions", "compression_settings"] {
        let query = format!("SELECT * FROM timescaledb_information.{view} ORDER BY 2, 3");
        assert_eq!(old.rows(&query).await, new.rows(&query).await, "{view}");
    }
    for query in
        ["TABLE readings ORDER BY 1", "TABLE app.sites ORDER BY 1", "TABLE app.parts", "TABLE app.kinds", "TABLE big"]
    {
        assert_eq!(old.rows(query).await, new.rows(query).await, "{query}");
    }
    let jobs = "SELECT hypertable_name, proc_name, config - 'hypertable_id' - 'mat_hypertable_id', schedule_interval, \
                scheduled, fixed_schedule, initial_start, max_retries, split_part(application_name, '[', 1) \
                FROM timescaledb_information.jobs ORDER BY 1, 2, 4";
    assert_eq!(old.rows(jobs).await, new.rows(jobs).await);
    assert_eq!(new.rows("SELECT max FROM daily ORDER BY day").await, ["2.50", "-"]);
    assert_eq!(new.one("INSERT INTO app.sites (name) VALUES ('new') RETURNING id > 2").await, "t");
    // Lines with a backslash hold a random key.
    let schema = |node: &ServerNode| -> String {
        let dump = tool("pg_dump", node.sql_port(), &["--schema-only"]);
        dump.split_inclusive('\n').filter(|line| !line.starts_with('\\')).collect()
    };
    let restored = schema(&target);
    assert_eq!(schema(&source), restored);
    assert!(!restored.contains("REVOKE"), "{restored}");
    for part in [
        "FUNCTION public.doubled();",
        "PROCEDURE app.count_up",
        "CREATE POLICY known ON app.sites AS RESTRICTIVE FOR UPDATE TO reader",
        "FORCE ROW LEVEL SECURITY",
        "COMMENT ON POLICY own",
        "one a minute",
        "CREATE DOMAIN app.few AS app.positive NOT NULL",
        "CONSTRAINT small CHECK ((VALUE < (10)::numeric))",
        "moods app.mood[]",
        "corners app.spot[]",
        "labels app.label[]",
        "COMMENT ON COLUMN app.area.name",
        "ON DELETE CASCADE",
        "OWNER TO reader",
        "DEFAULT PRIVILEGES",
        "big TO reader",
    ] {
        assert!(restored.contains(part), "{part}: {restored}");
    }
}

#[tokio::test]
#[ignore = "second suite: needs psql"]
async fn databases_are_created_listed_dumped_and_dropped() {
    let (source, target, file) = (ServerNode::start(), ServerNode::start(), tempfile::NamedTempFile::new().unwrap());
    let (old, new, path) = (source.sql_port(), target.sql_port(), file.path().to_str().unwrap());
    tool("createuser", old, &["reader"]);
    tool("createdb", old, &["--owner=reader", "shop", "for sale"]);
    tool("psql", old, &["-X", "-vON_ERROR_STOP=1", "-dshop", "-f", &format!("{DIRECTORY}/dumped.sql")]);
    let shop = SqlClient::connect_to(old, "shop").await;
    shop.run("CREATE EXTENSION pgcrypto; CREATE MATERIALIZED VIEW counted AS SELECT count(*) FROM readings").await;
    shop.run("CREATE UNIQUE INDEX ON counted (count)").await;
    shop.run("ALTER DATABASE shop SET app.x = 'kept'; REVOKE TEMP ON DATABASE shop FROM PUBLIC").await;
    let state = "SELECT count(*), (TABLE counted), current_setting('app.x'), (SELECT count(*) FROM pg_extension),
        (SELECT count(*) FROM timescaledb_information.hypertables) FROM readings";
    let expected = SqlClient::connect_to(old, "shop").await.one(state).await;
    let list = |port| tool("psql", port, &["-XAt", "-c", "\\l"]);
    assert!(list(old).contains("shop|reader|UTF8|C|"), "{}", list(old));
    assert!(tool("psql", old, &["-XAt", "-c", "\\l+"]).contains("for sale"));

    tool("pg_dumpall", old, &["--file", path]);
    tool("psql", new, &["-X", "-f", path]);
    assert_eq!((list(new), SqlClient::connect_to(new, "shop").await.one(state).await), (list(old), expected.clone()));
    tool("dropdb", new, &["--force", "shop"]);
    assert!(!list(new).contains("shop"));
    tool("pg_dump", old, &["--create", "--file", path, "shop"]);
    tool("psql", new, &["-X", "-vON_ERROR_STOP=1", "-f", path]);
    assert_eq!((list(new), SqlClient::connect_to(new, "shop").await.one(state).await), (list(old), expected));
}

#[test]
#[ignore = "second suite: needs Node.js"]
fn node_postgres_reads_and_writes() {
    let node = ServerNode::start();
    let mut command = Command::new("node");
    command.env("NODE_PATH", concat!(env!("CARGO_MANIFEST_DIR"), "/../target/node/node_modules"));
    command.args([format!("{DIRECTORY}/node_test.js"), node.sql_port().to_string()]);
    assert_eq!(printed(command), "ok\n");
}

#[tokio::test]
#[ignore = "second suite: needs PostgreSQL and Java"]
async fn jdbc_results_match_postgresql() {
    let (node, postgres) = (ServerNode::start(), PostgresServer::start());
    postgres.connect().await.run("CREATE DATABASE meridian").await;
    let [ours, theirs] = [node.sql_port(), postgres.port()].map(|port| {
        let mut java = Command::new("java");
        java.args(["-cp", "/usr/share/java/postgresql.jar", &format!("{DIRECTORY}/Jdbc.java"), &port.to_string()]);
        printed(java)
    });
    assert!(ours == theirs, "{ours}\nPostgreSQL:\n{theirs}");
}

struct Pooler(Child);

impl Drop for Pooler {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

#[tokio::test]
#[ignore = "second suite: needs PgBouncer"]
async fn pgbouncer_shares_one_session_among_clients() {
    let (node, port, file) = (ServerNode::start(), ReservedPort::take(), tempfile::NamedTempFile::new().unwrap());
    let settings = format!(
        "[databases]\nmeridian = host=127.0.0.1 port={} user=meridian\n[pgbouncer]\nlisten_addr = 127.0.0.1\n\
         listen_port = {}\nunix_socket_dir =\nauth_type = any\npool_mode = transaction\ndefault_pool_size = 1\n\
         server_reset_query_always = 1\n",
        node.sql_port(),
        port.number()
    );
    std::fs::write(&file, settings).unwrap();
    std::fs::set_permissions(&file, std::os::unix::fs::PermissionsExt::from_mode(0o644)).unwrap();
    let _pooler = Pooler(unprivileged("/usr/sbin/pgbouncer", &std::env::temp_dir()).arg(file.path()).spawn().unwrap());
    let (one, other) = (SqlClient::connect(port.number()).await, SqlClient::connect(port.number()).await);
    one.run("CREATE TABLE t (a int); SET TIME ZONE 'Asia/Tokyo'; SELECT pg_advisory_lock(1)").await;
    one.run("BEGIN; INSERT INTO t VALUES (1)").await;
    let (count, ()) = tokio::join!(other.one("SELECT count(*) FROM t"), one.run("COMMIT"));
    assert_eq!(count, "1");
    assert_eq!([one.one("SHOW timezone").await, other.one("SHOW timezone").await], ["Asia/Tokyo", "UTC"]);
    assert_eq!(other.one("SELECT count(*), (SELECT count(*) FROM pg_locks) FROM pg_stat_activity").await, "1|0");
}

#[tokio::test]
async fn grafanas_builder_and_panels_are_answered() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    sql.run("CREATE EXTENSION IF NOT EXISTS timescaledb; CREATE TABLE cpu (time timestamptz, idle float8)").await;
    sql.run("SELECT create_hypertable('cpu', 'time')").await;
    sql.run("INSERT INTO cpu VALUES ('2024-01-01 00:07Z', 2)").await;
    let path = "string_to_array(current_setting('search_path'), ',')";
    let on_path = format!(
        "quote_ident(table_schema) IN (SELECT CASE trim(p[n]) WHEN '\"$user\"' THEN user ELSE trim(p[n]) END \
         FROM generate_series(array_lower({path}, 1), array_upper({path}, 1)) AS n, {path} p)"
    );
    let tables = format!(
        "SELECT CASE WHEN {on_path} THEN table_name END FROM information_schema.tables \
         ORDER BY CASE WHEN {on_path} THEN 0 ELSE 1 END, 1 LIMIT 2"
    );
    let columns = format!(
        "SELECT column_name, udt_name FROM information_schema.columns WHERE CASE array_length(parse_ident('cpu'), 1) \
         WHEN 2 THEN table_name = (parse_ident('cpu'))[2] ELSE table_name = 'cpu' AND {on_path} END ORDER BY 1"
    );
    let panel = "AS \"time\", avg(idle) FROM cpu WHERE \"time\" BETWEEN '2024-01-01T00:00:00.5Z' AND '2024-01-02T00:00:00Z' \
                 GROUP BY 1 ORDER BY 1";
    for (query, expected) in [
        (
            "SELECT current_setting('server_version_num')::int / 100, extversion FROM pg_extension WHERE extname = 'timescaledb'",
            "1500|2.13.1",
        ),
        (&tables, "cpu; -"),
        (&columns, "idle|float8; time|timestamptz"),
        (&format!("SELECT time_bucket('300.000s', \"time\") {panel}"), "2024-01-01 00:05:00+00|2"),
        (&format!("SELECT floor(extract(epoch FROM \"time\") / 300) * 300 {panel}"), "1704067500|2"),
    ] {
        assert_eq!(sql.rows(query).await.join("; "), expected, "{query}");
    }
}
