//! `meridian import` from PostgreSQL 15, and from an imitation of TimescaleDB on it.

use crate::common::{Certs, Node, Output, Postgres, Sql, log_in, meridian};

fn url(port: u16, database: &str) -> String {
    format!("postgresql://meridian@127.0.0.1:{port}/{database}")
}

fn import(postgres: &Postgres, to: &str, flags: &str) -> Output {
    let from = url(postgres.port(), "postgres");
    meridian(&["import", "--from", &from, "--to", to].into_iter().chain(flags.split_whitespace()).collect::<Vec<_>>())
}

#[track_caller]
fn check(output: &Output, code: i32, expected: &[&str]) {
    let said = format!("{}{}", output.stdout, output.stderr);
    assert_eq!(output.code, Some(code), "{said}");
    let words = said.split_whitespace().collect::<Vec<_>>().join(" ");
    expected.iter().for_each(|text| assert!(words.contains(text), "`{text}` is missing in:\n{said}"));
}

async fn compare(source: &Sql, target: &Sql, queries: &[&str]) {
    for query in queries {
        assert_eq!(target.rows(query).await, source.rows(query).await, "{query}");
    }
}

#[tokio::test]
async fn an_import_is_resumed_catches_up_and_checks_its_rows() {
    let (postgres, node) = (Postgres::start(), Node::start());
    let (source, target) = (postgres.connect().await, node.connect().await);
    source.run(include_str!("import/postgres.sql")).await;
    let to = url(node.sql_port(), "meridian");
    let run = |flags: &str| import(&postgres, &to, &format!("--hypertable readings:time --exclude scratch {flags}"));
    check(&run("--dry-run"), 0, &["spot of type point becomes text", "create_hypertable('readings', 'time'"]);

    // An array of two dimensions stops the first run behind the first table.
    source.run("UPDATE kinds SET list = '{{1},{2}}' WHERE id = 3").await;
    check(&run("--jobs 1"), 1, &["Beginning", "could not copy kinds"]);
    assert_eq!(target.one("SELECT count(*) FROM kinds").await, "0");
    source.run("UPDATE kinds SET list = NULL WHERE id = 3").await;
    check(&run("--no-finish"), 0, &["Resuming", "\"Devices\" | 1 | 2 | 0", "readings | 3 | 4368 | 4368"]);

    target.run("UPDATE kinds SET f = -0.31 WHERE id = 2").await;
    check(&run(""), 1, &["the check failed", "is -0.3 in the source and -0.31 in the target"]);

    // January changes in a way that no sum shows, and April splits the last piece. February's 1392 rows stay.
    source.run("UPDATE readings SET remark = 'new' WHERE time = '2024-01-05'").await;
    source.run("INSERT INTO readings VALUES ('2024-04-01', 1, 0, '')").await;
    check(&run(""), 1, &["readings | 4 | 4369 | 2977", "sums agree", "EXCLUDE USING btree", "refused statements: 1"]);
    let queries = [
        "SELECT * FROM readings ORDER BY 1, 2",
        "SELECT * FROM busiest",
        "SELECT *, (place).level, pg_typeof(stops), pg_typeof(codes), pg_typeof(doc), masklen(net) FROM sites",
        "INSERT INTO kinds (t) VALUES ('next') RETURNING id",
        "SELECT * FROM kinds ORDER BY 1",
        r#"INSERT INTO "Plant's"."Devices" ("the name") VALUES ('next') RETURNING id"#,
        r#"SELECT * FROM "Plant's"."Devices" ORDER BY 1"#,
        "SELECT description FROM pg_description WHERE description = 'in €'",
    ];
    compare(&source, &target, &queries).await;
    assert_eq!(target.fail("INSERT INTO readings VALUES ('2024-04-01', 1)").await.0, "23505");
    assert_eq!(target.fail("INSERT INTO readings VALUES ('2024-04-01', 9)").await.0, "23503");
    assert_eq!(target.fail("SELECT ''::code").await.0, "23514");
    assert_eq!(target.one("SELECT hypertable_name FROM timescaledb_information.hypertables").await, "readings");

    check(&run(""), 1, &["the target already has a table"]);
    assert_eq!(target.one("SELECT to_regclass('scratch'), to_regclass('_meridian_import')").await, "-|-");
    node.assert_no_panic();
}

#[tokio::test]
async fn hypertables_come_with_their_settings_aggregates_and_policies() {
    let (postgres, node) = (Postgres::start(), Node::start());
    let (source, target) = (postgres.connect().await, node.connect().await);
    source.run(include_str!("import/timescaledb.sql")).await;
    let output = import(&postgres, &url(node.sql_port(), "meridian"), "");
    check(&output, 0, &["conditions | 2 | 4 | 4", "ticks | 2 | 2 | 2", "a paused policy is not copied"]);
    check(&output, 0, &["spread stores summaries"]);
    assert_eq!(target.rows("SELECT average(stats_agg) FROM spread ORDER BY day").await, ["1.5", "6"]);
    let queries = [
        "SELECT * FROM conditions ORDER BY 1",
        "SELECT * FROM daily ORDER BY 1, 2",
        "INSERT INTO ticks VALUES (1500, 21) RETURNING value",
        "SELECT * FROM ticks ORDER BY 1",
        "SELECT hypertable_name, column_name, time_interval, integer_interval, integer_now_func, num_partitions
         FROM timescaledb_information.dimensions WHERE hypertable_schema = 'public' ORDER BY 1, dimension_number",
        "SELECT * FROM timescaledb_information.compression_settings WHERE hypertable_schema = 'public' ORDER BY 3",
        "SELECT DISTINCT range_start, is_compressed FROM timescaledb_information.chunks
         WHERE hypertable_name = 'conditions' ORDER BY 1",
        "SELECT view_name, materialized_only, compression_enabled FROM timescaledb_information.continuous_aggregates",
        "SELECT proc_name, schedule_interval, max_retries, initial_start, config - 'hypertable_id' - 'mat_hypertable_id'
         FROM timescaledb_information.jobs WHERE job_id >= 1000 AND scheduled ORDER BY job_id",
    ];
    compare(&source, &target, &queries).await;
    node.assert_no_panic();
}

#[tokio::test]
async fn wrong_requests_change_nothing_and_certificates_are_verified() {
    let (postgres, (certs, node)) = (Postgres::start(), Certs::with_node(&[]));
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
    let strangers = Certs::new("setup --node n1=127.0.0.1");
    check(&import(&postgres, &with(&strangers.verified()), ""), 1, &["invalid peer certificate"]);
    check(&import(&postgres, &with(&certs.shown("meridian")), "--no-finish"), 0, &["Beginning"]);
    check(&import(&postgres, &to, ""), 0, &["The import is finished."]);
    check(&log_in(&node, &options, "SELECT n FROM t"), 0, &["42"]);
}
