//! Roles, privileges, passwords and TLS, with libpq as the client and PostgreSQL 15 as the judge.

use std::process::Command;

use tokio_postgres::Config;

use crate::common::{
    PostgresServer, ProgramOutput, ServerNode, SqlClient, ask_three_times, assert_rejected, run, sqlstate_of,
};

/// Statements under one role after another. Each result must equal PostgreSQL's.
const SCENARIO: &[&str] = &[
    "CREATE ROLE app LOGIN",
    "CREATE ROLE staff NOLOGIN",
    "CREATE USER ann IN ROLE staff",
    "CREATE ROLE app",
    "CREATE ROLE pg_mine",
    "CREATE TABLE m (time timestamptz NOT NULL, device int, value float8)",
    "CREATE TABLE d (id serial PRIMARY KEY, name text)",
    "CREATE VIEW names AS SELECT name FROM d",
    "INSERT INTO d (name) VALUES ('a')",
    "GRANT SELECT, INSERT ON m TO staff",
    "GRANT SELECT ON names TO PUBLIC",
    "GRANT FLY ON m TO staff",
    "GRANT SELECT ON nothing TO staff",
    "GRANT SELECT ON m TO nobody",
    "SET ROLE ann",
    "SELECT count(*) FROM m",
    "INSERT INTO m VALUES ('2024-01-01', 1, 1)",
    "UPDATE m SET value = 2",
    "DELETE FROM m",
    "TRUNCATE m",
    "SELECT count(*) FROM d",
    "SELECT count(*) FROM names",
    "DROP TABLE m",
    "ALTER TABLE m ADD COLUMN x int",
    "CREATE TABLE mine (a int)",
    "CREATE SCHEMA mine",
    "CREATE ROLE other",
    "GRANT SELECT ON m TO app",
    "SET ROLE app",
    "RESET ROLE",
    "GRANT ALL ON SCHEMA public TO app",
    "GRANT INSERT, SELECT ON d TO app",
    "SET ROLE app",
    "RESET ALL",
    "SELECT current_user, session_user",
    "CREATE TABLE mine (a int)",
    "INSERT INTO mine VALUES (1)",
    "INSERT INTO d (name) VALUES ('b')",
    "SELECT count(*) FROM m",
    "SELECT has_table_privilege('m', 'SELECT'), has_table_privilege('mine', 'DELETE'), has_table_privilege('ann', 'm', 'INSERT')",
    "SELECT tableowner FROM pg_tables WHERE tablename = 'mine'",
    "RESET ROLE",
    "SELECT relname, relacl FROM pg_class WHERE relname = 'm'",
    "SELECT rolname, rolcanlogin, rolsuper FROM pg_roles WHERE rolname !~ '^pg_' ORDER BY 1",
    "SELECT r.rolname, m.rolname, admin_option FROM pg_auth_members a JOIN pg_roles r ON r.oid = roleid \
     JOIN pg_roles m ON m.oid = member WHERE r.rolname !~ '^pg_' ORDER BY 1, 2",
    "SELECT grantee, privilege_type, is_grantable FROM information_schema.table_privileges \
     WHERE table_name = 'm' ORDER BY 1, 2",
    "DROP ROLE app",
    "REVOKE INSERT ON m FROM staff",
    "SET ROLE ann",
    "INSERT INTO m VALUES ('2024-01-01', 1, 1)",
    "RESET ROLE",
    "ALTER DEFAULT PRIVILEGES IN SCHEMA public GRANT SELECT ON TABLES TO staff",
    "CREATE TABLE later (a int)",
    "SET ROLE ann",
    "SELECT count(*) FROM later",
    "RESET ROLE",
    "ALTER TABLE m OWNER TO ann",
    "SET ROLE ann",
    "DELETE FROM m",
    "RESET ROLE",
    "REASSIGN OWNED BY ann TO app",
    "SELECT tableowner FROM pg_tables WHERE tablename = 'm'",
    "DROP OWNED BY app",
    "DROP ROLE app",
    "DROP ROLE IF EXISTS app",
    "GRANT staff TO ann WITH ADMIN OPTION",
    "GRANT ann TO staff",
    "REVOKE staff FROM ann",
    "SELECT count(*) FROM pg_auth_members a JOIN pg_roles r ON r.oid = a.member WHERE r.rolname = 'ann'",
    "CREATE TABLE keyed (id int PRIMARY KEY, v int)",
    "CREATE ROLE writer",
    "GRANT INSERT ON keyed TO writer",
    "SET ROLE writer",
    "INSERT INTO keyed VALUES (1, 1)",
    "INSERT INTO keyed VALUES (1, 2) ON CONFLICT DO NOTHING",
    "INSERT INTO keyed VALUES (1, 2) ON CONFLICT (id) DO NOTHING",
    "INSERT INTO keyed VALUES (2, 2) RETURNING id",
    "RESET ROLE",
    "CREATE ROLE chief SUPERUSER",
    "CREATE ROLE maker CREATEROLE",
    "SET ROLE maker",
    "CREATE ROLE helper IN ROLE staff",
    "CREATE ROLE thief IN ROLE chief",
    "CREATE ROLE thief SUPERUSER",
    "GRANT chief TO helper",
    "RESET ROLE",
];

async fn answer(sql: &SqlClient, statement: &str) -> String {
    match sql.try_rows(statement).await {
        Ok(rows) => rows.join("; "),
        Err(error) => sqlstate_of(&error),
    }
}

#[tokio::test]
#[ignore = "second suite: needs PostgreSQL"]
async fn privileges_match_postgresql() {
    let (node, postgres) = (ServerNode::start(), PostgresServer::start());
    let (ours, theirs) = (SqlClient::connect(node.sql_port()).await, postgres.connect().await);
    let mut differences = Vec::new();
    for statement in SCENARIO {
        let own = ask_three_times(&ours, statement, async || answer(&ours, statement).await).await;
        let expected = answer(&theirs, statement).await;
        if own != expected {
            differences.push(format!("{statement}\n  is {own}\n  PostgreSQL: {expected}"));
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

fn psql(node: &ServerNode, user: &str, password: &str, options: &str) -> ProgramOutput {
    let mut psql = Command::new("psql");
    let port = node.sql_port();
    psql.arg(format!("host=127.0.0.1 port={port} user={user} dbname=meridian connect_timeout=10 {options}"));
    psql.args(["-XAtw", "-c", "SELECT current_user"]).env("PGPASSWORD", password);
    run(psql)
}

/// A certificate for 127.0.0.1 that signs itself.
fn certificate(directory: &std::path::Path, name: &str) {
    let mut openssl = Command::new("openssl");
    openssl.args(["req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-days", "2"]);
    openssl.args(["-subj", "/CN=127.0.0.1", "-addext", "subjectAltName=IP:127.0.0.1"]);
    openssl.arg("-keyout").arg(directory.join(format!("{name}.key")));
    openssl.arg("-out").arg(directory.join(format!("{name}.crt")));
    let output = run(openssl);
    assert_eq!(output.code, Some(0), "{output:?}");
}

#[tokio::test]
#[ignore = "second suite: needs psql and openssl"]
async fn passwords_are_checked_over_tls_and_without() {
    let directory = tempfile::tempdir().unwrap();
    certificate(directory.path(), "first");
    let path = |name: &str| directory.path().join(name).display().to_string();
    let rules = "hostssl all secure all scram-sha-256\nhostnossl all secure all reject\n\
                 host all meridian 127.0.0.0/8 trust\nhost all all all scram-sha-256\n";
    std::fs::write(directory.path().join("rules"), rules).unwrap();
    let flags = [
        format!("--set=sql.certificate={}", path("first.crt")),
        format!("--set=sql.key={}", path("first.key")),
        format!("--set=sql.access_rules={}", path("rules")),
    ];
    let mut node = ServerNode::start_with(&flags.each_ref().map(String::as_str));
    let sql = node.connect().await;
    sql.run("CREATE USER app PASSWORD 'pass wörd'; CREATE USER secure PASSWORD 'x'; CREATE USER open").await;
    sql.run("CREATE USER old PASSWORD 'x' VALID UNTIL '2020-01-01'; CREATE ROLE team PASSWORD 'x'").await;

    assert_eq!(psql(&node, "app", "pass wörd", "sslmode=disable").stdout, "app\n");
    assert_rejected(&psql(&node, "app", "wrong", "sslmode=disable"), "password authentication failed for user \"app\"");
    for (user, password) in [("nobody", "x"), ("open", ""), ("open", "x"), ("old", "x")] {
        let rejected = psql(&node, user, password, "sslmode=disable");
        assert!(rejected.code == Some(2), "{user}: {rejected:?}");
    }
    assert_rejected(&psql(&node, "team", "x", "sslmode=disable"), "role \"team\" is not permitted to log in");
    assert_rejected(&psql(&node, "secure", "x", "sslmode=disable"), "pg_hba.conf rejects connection");

    let verified = format!("sslmode=verify-full channel_binding=require sslrootcert={}", path("first.crt"));
    assert_eq!(psql(&node, "secure", "x", &verified).stdout, "secure\n");
    certificate(directory.path(), "second");
    let other = format!("sslmode=verify-full sslrootcert={}", path("second.crt"));
    assert_rejected(&psql(&node, "secure", "x", &other), "certificate verify failed");
    // New files are used without a restart.
    std::fs::rename(directory.path().join("second.key"), directory.path().join("first.key")).unwrap();
    std::fs::copy(directory.path().join("second.crt"), directory.path().join("first.crt")).unwrap();
    assert_eq!(psql(&node, "secure", "x", &other).stdout, "secure\n");

    let mut long = Command::new("psql");
    let port = node.sql_port();
    long.arg(format!("host=127.0.0.1 port={port} user=app dbname=meridian sslmode=require"));
    long.args([
        "-XAt",
        "-c",
        "SELECT sum(length(t)) FROM (SELECT repeat('x', 1000) t FROM generate_series(1, 5000)) t",
    ]);
    long.args(["-c", "SELECT repeat('y', 3000000)"]).env("PGPASSWORD", "pass wörd");
    let long = run(long);
    assert!(long.stdout.starts_with("5000000\nyyy") && long.stdout.len() > 3_000_000, "{}", long.stderr);

    let roles = sql.rows("SELECT rolpassword FROM pg_authid WHERE rolname = 'app'").await;
    assert!(roles[0].starts_with("SCRAM-SHA-256$4096:"), "only a verifier is stored");
    assert!(!node.log().contains("pass wörd"), "no password is logged");
    node.restart();
    assert_eq!(psql(&node, "app", "pass wörd", "sslmode=disable").stdout, "app\n", "roles outlive the process");
}

#[tokio::test]
async fn a_role_limits_and_configures_its_sessions() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    sql.run("CREATE USER app CONNECTION LIMIT 1; ALTER ROLE app SET timezone = 'Asia/Tokyo'").await;
    assert_eq!(sql.fail("ALTER ROLE app SET nonsense = 1").await.0, "42704");
    let mut config = Config::new();
    config.host("127.0.0.1").port(node.sql_port()).user("app").dbname("meridian");
    let (client, connection) = config.connect(tokio_postgres::NoTls).await.unwrap();
    let connection = tokio::spawn(connection);
    let row =
        client.query_one("SELECT current_setting('timezone'), current_setting('is_superuser')", &[]).await.unwrap();
    assert_eq!((row.get::<_, &str>(0), row.get::<_, &str>(1)), ("Asia/Tokyo", "off"));
    let error = config.connect(tokio_postgres::NoTls).await.map(|_| ()).unwrap_err();
    assert_eq!(sqlstate_of(&error), "53300");
    for escape in
        ["SET ROLE meridian", "SET SESSION AUTHORIZATION meridian", "SELECT set_config('role', 'meridian', false)"]
    {
        assert!(client.batch_execute(escape).await.is_err(), "{escape}");
    }
    // A plan that a superuser has left in the cache is no way around the privileges.
    sql.run("CREATE TABLE secret (a int); INSERT INTO secret VALUES (1)").await;
    for _ in 0..3 {
        assert_eq!(sql.one("SELECT count(*) FROM secret WHERE a = 1").await, "1");
    }
    let denied = client.simple_query("SELECT count(*) FROM secret WHERE a = 1").await.map(|_| ()).unwrap_err();
    assert_eq!(sqlstate_of(&denied), "42501");
    drop(client);
    connection.await.unwrap().unwrap();
}

#[tokio::test]
async fn a_violation_quotes_no_value_of_a_column_that_the_role_may_not_read() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    sql.run(
        "CREATE ROLE clerk;
         CREATE TABLE by_default (v int CHECK (v < 10), token text DEFAULT md5('k'));
         CREATE TABLE by_trigger (v int CHECK (v < 10), token text);
         CREATE FUNCTION stamp() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NEW.token = 'k'; RETURN NEW; END $$;
         CREATE TRIGGER stamp BEFORE INSERT ON by_trigger FOR EACH ROW EXECUTE FUNCTION stamp();
         GRANT INSERT (v) ON by_default TO clerk;
         GRANT INSERT, SELECT (v) ON by_trigger TO clerk",
    )
    .await;
    sql.run("SET ROLE clerk").await;

    for table in ["by_default", "by_trigger"] {
        let inserted = sql.try_rows(&format!("INSERT INTO {table} (v) VALUES (10)")).await.unwrap_err();
        let copied = sql.copy(&format!("COPY {table} (v) FROM STDIN"), "10\n").await.unwrap_err();
        for error in [inserted, copied] {
            let error = error.as_db_error().unwrap();
            assert_eq!((error.code().code(), error.detail()), ("23514", None), "{table}");
        }
    }
}
