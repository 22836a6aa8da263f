//! Formats that a client chooses: DateStyle, the encoding of its strings, and which lines of a file are taken.

use std::io::Write;
use std::process::{Command, Stdio};

use crate::common::{ServerNode, SqlClient};

async fn check(sql: &SqlClient, cases: &[(&str, &str)]) {
    for (query, expected) in cases {
        assert_eq!(sql.rows(query).await, [*expected], "{query}");
    }
}

/// The output of psql for a script, as bytes.
fn psql(node: &ServerNode, encoding: &str, script: &[u8]) -> Vec<u8> {
    let mut child = Command::new("psql")
        .args(["-h", "127.0.0.1", "-p", &node.sql_port().to_string(), "-U", "meridian", "-X", "-q", "-A", "-t"])
        .env("PGCLIENTENCODING", encoding)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("psql is installed by the set-up of README.md");
    child.stdin.take().unwrap().write_all(script).unwrap();
    let output = child.wait_with_output().unwrap();
    [output.stdout, output.stderr].concat()
}

#[tokio::test]
async fn dates_are_read_and_shown_in_the_datestyle() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    sql.run("CREATE TABLE d (at date, time timestamptz)").await;
    sql.run("SET datestyle = 'ISO, DMY'").await;
    assert_eq!(sql.copy("COPY d FROM STDIN (FORMAT csv)", "03/02/2026,03/02/2026 10:00\n").await.unwrap(), 1);
    check(
        &sql,
        &[("SHOW datestyle", "ISO, DMY"), ("SELECT at::text, time::text FROM d", "2026-02-03|2026-02-03 10:00:00+00")],
    )
    .await;
    sql.run("SET datestyle = 'German'").await;
    check(
        &sql,
        &[
            ("SHOW datestyle", "German, DMY"),
            ("SELECT at::text, time::text FROM d", "03.02.2026|03.02.2026 10:00:00 UTC"),
        ],
    )
    .await;
    sql.run("SET datestyle = 'SQL, MDY'").await;
    check(&sql, &[("SELECT at::text FROM d WHERE at = '2/3/2026'", "02/03/2026")]).await;
    assert_eq!(sql.fail("SET datestyle = 'ISO, XYZ'").await.0, "22023");
}

#[tokio::test]
async fn only_rows_that_a_condition_holds_for_are_copied() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    sql.run("CREATE TABLE t (a int NOT NULL, b text DEFAULT 'x')").await;
    let copied = sql.copy("COPY t (a) FROM STDIN WHERE a % 2 = 1 AND b = 'x'", "1\n2\n3\n\\N\n").await;
    assert_eq!(copied.unwrap(), 2);
    assert_eq!(sql.rows("SELECT a, b FROM t ORDER BY a").await, ["1|x", "3|x"]);
    assert_eq!(sql.copy("COPY t FROM STDIN (FORMAT csv) WHERE false", "1,2\n").await.unwrap(), 0);
    for (condition, state) in
        [("a", "42804"), ("a > (SELECT 1)", "0A000"), ("count(*) > 1", "42803"), ("c = 1", "42703")]
    {
        let (rejected, _) = sql.fail(&format!("COPY t FROM STDIN WHERE {condition}")).await;
        assert_eq!(rejected, state, "{condition}");
    }
}

#[tokio::test]
#[ignore = "second suite: needs psql"]
async fn strings_use_client_encoding() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    sql.run("CREATE TABLE t (a text)").await;
    let script = b"INSERT INTO t VALUES ('Z\xfcrich');\nCOPY t FROM STDIN;\nK\xf6ln\n\\.\nSELECT a AS \"\xe4\" FROM t ORDER BY a;\nSELECT '\xfc'::int;\n";
    let printed = psql(&node, "LATIN1", script);
    assert!(printed.starts_with(b"K\xf6ln\nZ\xfcrich\n"), "{}", printed.escape_ascii());
    assert!(printed.windows(4).any(|part| part == b"\"\xfc\"\n"), "{}", printed.escape_ascii());
    assert_eq!(sql.rows("SELECT a FROM t ORDER BY a").await, ["Köln", "Zürich"]);
    sql.run("INSERT INTO t VALUES ('5 €')").await;
    assert_eq!(psql(&node, "WIN1252", b"SELECT a FROM t WHERE a LIKE '% \x80'"), b"5 \x80\n");
    assert_eq!(
        psql(&node, "UTF8", b"COPY (SELECT a FROM t WHERE a < 'A') TO STDOUT (ENCODING 'WIN1252')"),
        b"5 \x80\n"
    );
    let rejected = psql(&node, "LATIN1", b"SELECT a FROM t");
    assert!(rejected.windows(17).any(|part| part == b"has no equivalent"), "{}", rejected.escape_ascii());
    sql.run("SET client_encoding = 'utf-8'").await;
    let rejected = sql.copy("COPY t FROM STDIN (ENCODING 'UTF16')", "").await.unwrap_err();
    let rejected = rejected.as_db_error().unwrap();
    assert_eq!(
        (rejected.code().code(), rejected.hint()),
        ("22023", Some("UTF-16 cannot be read. Save the text as UTF-8."))
    );
}
