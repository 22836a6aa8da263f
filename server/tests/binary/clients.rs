//! Third-party clients: psql and Python's drivers. They must be installed as README.md describes.

mod tools;
mod programs;
mod retry;

use std::io::Write;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use crate::common::{ServerNode, run};

const PSYCOPG_SCRIPT: &str = include_str!("clients/psycopg_test.py");
const DRIVERS_SCRIPT: &str = include_str!("clients/drivers_test.py");

/// The Python of the set-up.
fn python() -> PathBuf {
    let python = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../target/python/bin/python");
    assert!(python.exists(), "{} is missing: run the set-up of README.md", python.display());
    python
}

/// Runs a script that prints `ok` at its end.
fn check_script(script: &str) {
    let node = ServerNode::start();
    let mut command = Command::new(python());
    command.arg("-c").arg(script).arg(node.sql_port().to_string());
    let output = run(command);
    assert_eq!((output.code, output.stdout.trim()), (Some(0), "ok"), "{}\n{}", output.stdout, output.stderr);
    node.assert_no_panic();
}

#[test]
#[ignore = "second suite: needs Python"]
fn psycopg_runs_an_application() {
    check_script(PSYCOPG_SCRIPT);
}

#[test]
#[ignore = "second suite: needs Python"]
fn pipelined_inserts_are_answered_one_by_one() {
    check_script(include_str!("clients/batches_test.py"));
}

#[test]
#[ignore = "second suite: needs Python"]
fn drivers_read_the_catalogs_and_use_cursors_and_savepoints() {
    check_script(DRIVERS_SCRIPT);
}

#[test]
#[ignore = "second suite: needs Python"]
fn data_frames_and_objects_round_trip() {
    check_script(include_str!("clients/frames_test.py"));
}

#[test]
#[ignore = "second suite: needs Python"]
fn telegrafs_steps_create_widen_and_fill_its_tables() {
    check_script(include_str!("clients/telegraf_test.py"));
}

#[test]
#[ignore = "second suite: needs Python"]
fn psql_completes_names_within_a_transaction() {
    check_script(include_str!("clients/terminal_test.py"));
}

/// The output of psql for a command, with runs of spaces collapsed.
fn psql(node: &ServerNode, command: &str) -> String {
    let mut psql = Command::new("psql");
    psql.args(["-h", "127.0.0.1", "-p", &node.sql_port().to_string(), "-U", "meridian", "-X", "-c", command]);
    let output = run(psql);
    // An empty list is reported on stderr, too.
    assert!(output.code == Some(0) && !output.stderr.contains("ERROR"), "{command}: {output:?}");
    output.stdout.split_whitespace().collect::<Vec<_>>().join(" ")
}

#[test]
#[ignore = "second suite: needs psql"]
fn psql_describes_objects() {
    let node = ServerNode::start();
    let created = "CREATE TABLE conditions (time timestamptz NOT NULL, device text, t float8 DEFAULT 1.5)";
    assert_eq!(psql(&node, created), "CREATE TABLE");
    assert!(psql(&node, "\\d").contains("public | conditions | table | meridian (1 row)"));
    assert!(psql(&node, "\\dt+").contains("public | conditions | table | meridian | permanent | heap | 0 bytes |"));
    let described = psql(&node, "\\d conditions");
    assert!(described.starts_with("Table \"public.conditions\""), "{described}");
    assert!(described.contains("time | timestamp with time zone | | not null |"), "{described}");
    assert!(described.ends_with("t | double precision | | | 1.5"), "{described}");
    assert!(psql(&node, "\\d+ conditions").contains("Access method: heap"));
    for (command, expected) in [
        ("\\l", "meridian | meridian | UTF8"),
        ("\\dn", "public | meridian"),
        ("\\du", "meridian | Superuser, Create role, Create DB, Replication, Bypass RLS | {}"),
        ("\\dx", "timescaledb | 2."),
        ("\\dp", "public | conditions | table"),
        ("\\dv timescaledb_information.*", "timescaledb_information | chunks | view"),
        ("\\dconfig TimeZone", "TimeZone | "),
        ("\\dT int4", "pg_catalog | integer"),
        ("\\df pg_catalog.array_in", "pg_catalog | array_in | anyarray | cstring, oid, integer | func"),
    ] {
        let printed = psql(&node, command);
        assert!(printed.contains(expected), "{command}: {printed}");
    }
    psql(&node, "CREATE TABLE tree (id int PRIMARY KEY, parent int REFERENCES tree)");
    let keys = psql(&node, "\\d tree");
    assert!(keys.contains("Foreign-key constraints:") && keys.contains("Referenced by:"), "{keys}");
    for command in ["\\di", "\\ds", "\\dm", "\\dv", "\\df", "\\db", "\\dL", "\\dC", "\\do", "\\dD", "\\dRp", "\\des"] {
        psql(&node, command);
    }
    node.assert_no_panic();
}

#[test]
#[ignore = "second suite: needs psql"]
fn psql_runs_a_script_with_copy_from_stdin() {
    let node = ServerNode::start();
    let mut child = Command::new("psql")
        .args(["-h", "127.0.0.1", "-p", &node.sql_port().to_string(), "-U", "meridian", "-X", "-A", "-t"])
        .args(["-v", "ON_ERROR_STOP=1", "-f", "-"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("psql is installed by the set-up of README.md");
    let script = "\
CREATE TABLE t (time timestamptz NOT NULL, v int);
SELECT create_hypertable('t', 'time');
COPY t FROM STDIN WITH (FORMAT csv);
2024-01-01 00:00Z,1
2024-02-01 00:00Z,2
\\.
BEGIN;
INSERT INTO t VALUES ('2024-03-01 00:00Z', 3);
COMMIT;
SELECT sum(v) FROM t;
\\copy (SELECT v FROM t ORDER BY v) TO STDOUT WITH (FORMAT csv)
";
    child.stdin.take().unwrap().write_all(script.as_bytes()).unwrap();
    let output = child.wait_with_output().unwrap();
    let (stdout, stderr) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success(), "{stdout}\n{stderr}");
    assert!(stdout.contains("\nCOPY 2\n") && stdout.ends_with("6\n1\n2\n3\n"), "{stdout}");
}

#[test]
#[ignore = "second suite: needs psql"]
fn pg_isready_succeeds() {
    let node = ServerNode::start();
    let mut command = Command::new("pg_isready");
    command.args(["-h", "127.0.0.1", "-p", &node.sql_port().to_string()]);
    let output = run(command);
    assert_eq!(output.code, Some(0), "{output:?}");
}
