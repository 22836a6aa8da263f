//! Whole programs. Each script in `programs/` drives one, and prints a transcript, which must be PostgreSQL's.
//! The scripts of TimescaleDB's libraries run on Meridian alone, and state their answers themselves.
//! They take minutes together, so only `.ci/clients` installs and runs them.

use std::process::{Command, Stdio};

use nix::sys::signal::Signal;

use crate::common::{PostgresServer, ReservedPort, ServerNode, SqlClient, signal_at_end};

const SCRIPTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/binary/clients/programs");
const PROGRAMS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../target/programs");

/// Runs a program on the database `app` in a directory of its own. Only the test runner limits its time.
fn transcript(mut command: Command, port: u16) -> String {
    let (directory, free) = (tempfile::tempdir().unwrap(), ReservedPort::take());
    command.current_dir(&directory).env("HOME", directory.path()).stdin(Stdio::null());
    command.envs([("PGHOST", "127.0.0.1"), ("PGUSER", "meridian"), ("PGDATABASE", "app"), ("TZ", "UTC")]);
    command.env("PGPORT", port.to_string()).env("FREE_PORT", free.number().to_string());
    command.env("PROGRAMS", PROGRAMS).env("NODE_PATH", format!("{PROGRAMS}/node/node_modules"));
    command.envs([("PYTHONDONTWRITEBYTECODE", "1"), ("NO_COLOR", "1"), ("DO_NOT_TRACK", "1")]);
    signal_at_end(&mut command, Signal::SIGKILL);
    let output = command.output().expect("a program that .ci/clients installs");
    let (stdout, stderr) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success() && !stdout.contains("FAILED"), "{stdout}\n{stderr}");
    stdout.into_owned()
}

fn script(name: &str) -> Command {
    let mut command = Command::new(match name.rsplit('.').next() {
        Some("py") if name.starts_with("pgadmin") => format!("{PROGRAMS}/pgadmin/bin/python"),
        Some("py") if name.starts_with("timescaledb") => format!("{PROGRAMS}/timescale/bin/python"),
        Some("py") => format!("{PROGRAMS}/python/bin/python"),
        Some("js") => "node".to_owned(),
        Some("rb") => "ruby".to_owned(),
        _ => "php".to_owned(),
    });
    command.arg(format!("{SCRIPTS}/{name}"));
    command
}

async fn compare(name: &str) {
    let (node, postgres) = (ServerNode::start(), PostgresServer::start());
    postgres.connect().await.run("CREATE DATABASE app").await;
    node.connect().await.run("CREATE DATABASE app").await;
    let [theirs, ours] = [postgres.port(), node.sql_port()].map(|port| transcript(script(name), port));
    let difference = ours.lines().zip(theirs.lines()).find(|(ours, theirs)| ours != theirs);
    assert!(ours == theirs, "first difference: {difference:#?}\n{ours}\nPostgreSQL:\n{theirs}");
    node.assert_no_panic();
}

async fn run_alone(name: &str) {
    let node = ServerNode::start();
    node.connect().await.run("CREATE DATABASE app").await;
    assert_ne!(transcript(script(name), node.sql_port()), "");
    node.assert_no_panic();
}

macro_rules! programs {
    ($judge:ident; $($test:ident: $script:literal,)*) => {$(
        #[tokio::test]
        #[ignore = "slow; .ci/clients runs it"]
        async fn $test() {
            $judge($script).await;
        }
    )*};
}

programs! {
    compare;
    alembic_migrates_and_then_finds_no_change: "alembic_test.py",
    django_migrates_inspects_and_runs_its_tests: "django_test.py",
    doctrine_migrates_and_then_finds_no_change: "doctrine_test.php",
    drizzle_migrates_pushes_and_pulls: "drizzle_test.js",
    gitea_installs_itself_and_tracks_issues: "gitea_test.py",
    ibis_analyses_tables: "ibis_test.py",
    knex_migrates_and_builds_queries: "knex_test.js",
    mikro_orm_migrates_and_generates_entities: "mikro_orm_test.js",
    peewee_migrates_and_generates_models: "peewee_test.py",
    pg_activity_shows_running_waiting_and_blocking_sessions: "pg_activity_test.py",
    pgadmin_opens_every_object_and_runs_queries: "pgadmin_test.py",
    pgcli_describes_and_completes: "pgcli_test.py",
    pgloader_loads_sqlite_and_csv: "pgloader_test.py",
    postgres_exporter_scrapes_without_errors: "exporter_test.py",
    postgres_js_queries_copies_and_listens: "postgres_js_test.js",
    rails_migrates_dumps_and_loads_its_schema: "rails_test.rb",
    sequel_migrates_and_dumps_its_schema: "sequel_test.rb",
    sequelize_syncs_and_then_finds_no_change: "sequelize_test.js",
    sqlalchemy_reflects_and_listens_on_asyncpg: "sqlalchemy_async_test.py",
    the_tools_of_postgresql_18_describe_and_dump: "postgresql_18_test.py",
}

programs! {
    run_alone;
    timescaledb_for_dbt_builds_its_models: "timescaledb_dbt_test.py",
    timescaledb_for_django_migrates_and_queries: "timescaledb_django_test.py",
    timescaledb_for_python_manages_hypertables_and_jobs: "timescaledb_python_test.py",
    timescaledb_for_typeorm_synchronizes_and_queries: "timescaledb_typeorm_test.js",
}

#[tokio::test]
#[ignore = "slow; .ci/clients runs it"]
async fn zabbix_gets_its_schema_its_data_and_its_hypertables() {
    let (node, postgres) = (ServerNode::start(), PostgresServer::start());
    postgres.connect().await.run("CREATE DATABASE app").await;
    node.connect().await.run("CREATE DATABASE app").await;
    let load = |files: &str, port| {
        let mut shell = Command::new("bash");
        let directory = format!("{PROGRAMS}/zabbix/usr/share/zabbix-server-pgsql");
        let line = format!("cd \"$0\" && zcat {files} | psql -Xq -vON_ERROR_STOP=1");
        shell.args(["-o", "pipefail", "-c", &line, &directory]);
        transcript(shell, port)
    };
    load("schema.sql.gz images.sql.gz data.sql.gz", postgres.port());
    load("schema.sql.gz images.sql.gz data.sql.gz timescaledb.sql.gz", node.sql_port());
    let (ours, theirs) =
        (SqlClient::connect_to(node.sql_port(), "app").await, SqlClient::connect_to(postgres.port(), "app").await);
    assert_eq!(ours.one("SELECT count(*) FROM timescaledb_information.hypertables").await, "7");
    for query in [
        "SELECT count(*), md5(string_agg(image, '' ORDER BY imageid)) FROM images",
        "SELECT count(*), count(column_default) FROM information_schema.columns WHERE table_schema = 'public'",
    ] {
        assert_eq!(ours.one(query).await, theirs.one(query).await, "{query}");
    }
    // The script for TimescaleDB changes `config`.
    for table in
        theirs.rows("SELECT tablename FROM pg_tables WHERE schemaname = 'public' AND tablename <> 'config'").await
    {
        let query = format!("SELECT * FROM {table}");
        let (mut found, mut expected) = tokio::join!(ours.rows(&query), theirs.rows(&query));
        found.sort();
        expected.sort();
        assert!(found == expected, "{table}");
    }
    node.assert_no_panic();
}
