//! The console's path for SQL, and who may use it. `.ci/console` tests its page in a browser.

use std::io::{Read, Write};
use std::net::TcpStream;

use serde_json::{Value, json};

use crate::common::{ServerNode, SqlClient};

/// Sends a request with these lines of its head. Returns the head and the body of the answer.
fn send(node: &ServerNode, head: &[&str], body: &str) -> (String, String) {
    let mut stream = TcpStream::connect(node.grpc_address()).unwrap();
    write!(stream, "{}\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{body}", head.join("\r\n"), body.len())
        .unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    let (head, body) = answer.split_once("\r\n\r\n").unwrap();
    (head.to_owned(), body.to_owned())
}

/// Uploads a file as the superuser.
fn upload(node: &ServerNode, query: &str, contents: &str) -> Value {
    let line = format!("POST /console/load?{query} HTTP/1.1");
    serde_json::from_str(&send(node, &[&line, "Host: localhost", "Origin: http://localhost"], contents).1).unwrap()
}

/// A request of a page that was loaded from `origin`, to `host`. `login` is `role:password`.
fn post(node: &ServerNode, [host, origin]: [&str; 2], login: &str, request: &Value) -> Value {
    let lines = [format!("Host: {host}"), format!("Origin: {origin}"), format!("Authorization: Token {login}")];
    let (head, body) =
        send(node, &["POST /console/sql HTTP/1.1", &lines[0], &lines[1], &lines[2]], &request.to_string());
    assert!(!head.contains("www-authenticate") && !head.contains("access-control"), "{head}");
    serde_json::from_str(&body).unwrap()
}

fn ask(node: &ServerNode, login: &str, request: &Value) -> Value {
    post(node, ["localhost:1", "http://localhost:1"], login, request)
}

#[tokio::test]
async fn every_query_of_the_page_runs() {
    let node = ServerNode::start();
    let (head, page) = send(&node, &["GET /console/ HTTP/1.1", "Host: localhost"], "");
    assert!(head.contains("frame-ancestors 'none'") && page.contains("main.js"), "{head}");
    let script = "CREATE TABLE m (time timestamptz NOT NULL, v int) WITH (tsdb.hypertable); \
                  INSERT INTO m VALUES ('2024-01-01', NULL); SELECT * FROM m";
    let result = ask(&node, "meridian:", &json!({ "sql": script }));
    assert_eq!(result["rows"], json!([["2024-01-01 00:00:00+00", null]]), "{result}");
    for query in include_str!("../../../planner/console/queries.sql").split("\n-- view: ").skip(1) {
        let (name, sql) = query.split_once('\n').unwrap();
        let parameters = match (sql.contains("$1"), sql.contains("$2")) {
            (_, true) => vec!["public", "m"],
            (true, false) => vec!["0"],
            (false, false) => Vec::new(),
        };
        let result = ask(&node, "meridian:", &json!({ "view": name, "parameters": parameters }));
        assert!(result["rows"].is_array(), "{name}: {result}");
    }
    let counted = node.connect().await.one("SELECT count(*) FROM pg_stat_statements").await;
    assert_eq!(counted, "3", "only the statements of the editor count");

    let long = ask(&node, "meridian:", &json!({ "sql": "SELECT generate_series(1, 20000)" }));
    assert_eq!((long["rows"].as_array().unwrap().len(), &long["isCut"]), (10_000, &json!(true)));
    let failed = ask(&node, "meridian:", &json!({ "sql": "DELETE FROM m; SELECT nothing" }));
    assert_eq!((&failed["sqlstate"], &failed["position"]), (&json!("42703"), &json!(23)));
    assert_eq!(ask(&node, "meridian:", &json!({ "sql": "SELECT count(*) FROM m" }))["rows"], json!([["1"]]));
    assert_eq!(ask(&node, "meridian:", &json!({ "view": "none" }))["sqlstate"], "08P01");
    node.assert_no_panic();
}

#[test]
fn the_console_does_not_open_ingest_to_pages_and_rejections_are_counted() {
    let node = ServerNode::start();
    let head = ["POST /write HTTP/1.1", "Host: localhost", "Origin: http://localhost"];
    assert!(send(&node, &head, "m v=1").0.starts_with("HTTP/1.1 403"));
    assert!(send(&node, &head[..2], "m v=1").0.starts_with("HTTP/1.1 204"));
    let metrics = node.get("/metrics").unwrap().1;
    for counted in [r#"{result="accepted"} 1"#, r#"{result="rejected"} 1"#, r#"{result="failed"} 0"#] {
        assert!(metrics.contains(counted), "{metrics}");
    }
}

#[tokio::test]
async fn other_sites_cannot_use_trust_and_roles_keep_their_limits() {
    let directory = tempfile::tempdir().unwrap();
    let rules = directory.path().join("rules");
    std::fs::write(&rules, "host all meridian all trust\nhost all app all scram-sha-256\n").unwrap();
    let node = ServerNode::start_with(&["--set", &format!("sql.access_rules={}", rules.display())]);
    let sql = node.connect().await;
    sql.run("CREATE ROLE app LOGIN PASSWORD 'secret'; CREATE TABLE hidden (v int)").await;
    let (drop, who) = (json!({ "sql": "DROP TABLE hidden" }), json!({ "sql": "SELECT current_user" }));
    let named = ["db.example:1", "http://db.example:1"];
    for site in
        [["localhost:1", "http://db.example"], ["localhost:1", "http://localhost:2"], ["localhost:1", "null"], named]
    {
        assert_eq!(post(&node, site, "meridian:any", &drop)["sqlstate"], "42501", "{site:?}");
    }
    let (_, without_origin) = send(&node, &["POST /console/sql HTTP/1.1", "Host: localhost"], &drop.to_string());
    assert!(without_origin.contains("42501"), "{without_origin}");
    assert_eq!(post(&node, named, "app:secret", &who)["rows"], json!([["app"]]));
    assert_eq!(post(&node, ["[::1]:1", "http://[::1]:1"], "meridian:", &who)["rows"], json!([["meridian"]]));
    assert_eq!(ask(&node, "app:wrong", &who)["sqlstate"], "28P01");
    assert_eq!(ask(&node, "other:", &who)["sqlstate"], "28000");
    assert_eq!(ask(&node, "app:secret", &drop)["sqlstate"], "42501");

    let plan = |role| json!({ "explain": "SELECT * FROM hidden", "role": role });
    assert!(ask(&node, "meridian:", &plan("meridian"))["rows"].is_array());
    assert_eq!(ask(&node, "meridian:", &plan("app"))["sqlstate"], "42501", "a plan has the privileges of its role");
    assert_eq!(ask(&node, "app:secret", &plan("meridian"))["sqlstate"], "42501");
    for explained in ["SELECT 1; DROP TABLE hidden", "ANALYZE INSERT INTO hidden VALUES (1)"] {
        assert_eq!(ask(&node, "meridian:", &json!({ "explain": explained, "role": "meridian" }))["sqlstate"], "42601");
    }
    assert_eq!(sql.one("SELECT count(*) FROM hidden").await, "0");
}

#[tokio::test]
async fn a_file_is_previewed_and_then_loaded_whole_or_not_at_all() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    let file = "When;Level\n01/02/2024 10:00;1,5\n02/02/2024 10:00;NA\n";
    let ambiguous = upload(&node, "file=Tank%201.csv", file);
    assert!(ambiguous["message"].as_str().unwrap().contains("--datestyle"), "{ambiguous}");
    let query = "file=Tank%201.csv&datestyle=dmy&timezone=Europe/Berlin";
    let preview = upload(&node, query, file);
    assert_eq!(
        preview["rows"],
        json!([["2024-02-01 10:00:00+01", "1.5"], ["2024-02-02 10:00:00+01", null]]),
        "{preview}"
    );
    assert_eq!(sql.one("SELECT count(*) FROM pg_class WHERE relname = 'tank_1'").await, "0");
    for is_new in [true, false] {
        let loaded = upload(&node, &format!("{query}&write=yes"), file);
        assert_eq!((&loaded["rowCount"], loaded["create"].is_string()), (&json!(2), is_new), "{loaded}");
    }
    assert_eq!(sql.one("SELECT count(*), min(\"when\"), sum(level) FROM tank_1").await, "4|2024-02-01 09:00:00+00|3");

    let long = format!("day,n\n{}2024-02-31,2\n", "2024-02-01,1\n".repeat(50_000));
    let failed = upload(&node, "file=long.csv&type=day=date&write=yes", &long);
    assert!(failed["message"].as_str().unwrap().contains("long.csv, line 50002, column day"), "{failed}");
    assert_eq!(sql.one("SELECT count(*) FROM pg_class WHERE relname = 'long'").await, "0");
    assert_eq!(upload(&node, "file=a.csv&table=a%3BDROP", file)["sqlstate"], "22023");
    let (_, foreign) = send(&node, &["POST /console/load?file=a.csv HTTP/1.1", "Host: localhost"], file);
    assert!(foreign.contains("42501"), "{foreign}");
    node.assert_no_panic();
}

#[test]
fn an_aggregate_has_a_watermark_and_only_queries_and_writes_have_plans() {
    let node = ServerNode::start();
    let run = |request: Value| ask(&node, "meridian:", &request)["rows"].clone();
    run(
        json!({ "sql": "CREATE TABLE m (time timestamptz NOT NULL) WITH (tsdb.hypertable); INSERT INTO m VALUES ('2024-01-01')" }),
    );
    run(json!({ "sql": "CREATE MATERIALIZED VIEW daily WITH (timescaledb.continuous) AS \
                        SELECT time_bucket('1 day', time), count(*) FROM m GROUP BY 1" }));
    assert_eq!(
        run(json!({ "sql": "TABLE meridian_information.watermarks" })),
        json!([["public", "daily", "2024-01-02 00:00:00+00", null]])
    );
    assert_eq!(run(json!({ "view": "newest", "parameters": ["public", "m"] })), json!([["2024-01-01 00:00:00+00"]]));
    let statements = ["TABLE m", "WITH d AS (DELETE FROM m) SELECT 1", "COPY m FROM STDIN", "CALL p()", "DROP TABLE m"];
    assert_eq!(run(json!({ "explainable": statements })), json!([["t"], ["t"], ["f"], ["f"], ["f"]]));
}

#[tokio::test]
async fn a_password_file_ends_the_trust_in_this_machine() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("password");
    std::fs::write(&file, "first secret\n").unwrap();
    let node = ServerNode::start_with(&["--set", &format!("sql.password_file={}", file.display())]);
    let who = json!({ "sql": "SELECT current_user" });
    assert!(SqlClient::try_connect(node.sql_port()).await.is_err());
    assert_eq!(ask(&node, "meridian:", &who)["sqlstate"], "28P01");
    assert_eq!(ask(&node, "meridian:first secret", &who)["rows"], json!([["meridian"]]));
}

/// The hints for columns are PostgreSQL 15's.
#[test]
fn a_wrong_role_and_a_misspelt_column_get_hints() {
    let node = ServerNode::start();
    let role = ask(&node, "postgres:", &json!({ "sql": "SELECT 1" }));
    assert_eq!(role["hint"], "The first superuser is called \"meridian\".");
    ask(&node, "meridian:", &json!({ "sql": "CREATE TABLE t (level int, name text); CREATE TABLE u (depth int)" }));
    for (sql, columns) in [
        ("SELECT levle FROM t", Some("\"t.level\"")),
        ("SELECT t.depth FROM t, u", Some("\"u.depth\"")),
        ("SELECT (SELECT nam FROM u) FROM t", Some("\"t.name\"")),
        ("SELECT nam FROM t a JOIN t b USING (name)", Some("\"a.name\" or the column \"b.name\"")),
        ("SELECT nam FROM t a, t b, t c", None),
        ("SELECT na FROM t", None),
    ] {
        let hint = columns.map(|columns| format!("Perhaps you meant to reference the column {columns}."));
        assert_eq!(ask(&node, "meridian:", &json!({ "sql": sql }))["hint"], json!(hint), "{sql}");
    }
}

#[test]
fn the_habits_of_other_databases_and_first_mistakes_get_hints() {
    let node = ServerNode::start();
    let tables = "CREATE TABLE keyed (id serial PRIMARY KEY, time timestamptz NOT NULL);
                  CREATE TABLE m (time timestamptz NOT NULL) WITH (tsdb.hypertable)";
    ask(&node, "meridian:", &json!({ "sql": tables }));
    for (sql, sqlstate, hint) in [
        ("SHOW TABLES", "42704", "information_schema.tables"),
        ("show databases", "42704", "pg_database"),
        ("DESCRIBE m", "42601", "information_schema.columns"),
        ("SELECT create_hypertable('keyed', 'time')", "TS103", "Add \"time\" to the primary key"),
        ("SELECT compress_chunk('m')", "42704", "show_chunks"),
    ] {
        let error = ask(&node, "meridian:", &json!({ "sql": sql }));
        assert_eq!(error["sqlstate"], sqlstate, "{sql}");
        assert!(error["hint"].as_str().is_some_and(|own| own.contains(hint)), "{sql}: {error}");
    }
}

#[test]
fn only_an_empty_database_is_offered_the_demo_and_plain_rows_have_their_size() {
    let node = ServerNode::start();
    let may_load = || ask(&node, "meridian:", &json!({ "view": "may_load_demo" }))["rows"].clone();
    assert_eq!(may_load(), json!([["t"]]));
    let (_, tables) = send(&node, &["GET /console/demo/tables HTTP/1.1", "Host: localhost"], "");
    assert_eq!(tables, r#"["airlines","airports","planes","weather","flights"]"#);

    let script = "CREATE TABLE m (time timestamptz NOT NULL, v int, note text) WITH (tsdb.hypertable);
                  INSERT INTO m VALUES ('2024-01-01', 1, 'abc'), ('2024-01-02', NULL, NULL)";
    ask(&node, "meridian:", &json!({ "sql": script }));
    assert_eq!(may_load(), json!([["f"]]));
    let plain = ask(&node, "meridian:", &json!({ "view": "plain_row", "parameters": ["public", "m"] }));
    assert_eq!(plain["rows"][0][0].as_str().and_then(|bytes| bytes.parse().ok()), Some(40.0), "{plain}");
}
