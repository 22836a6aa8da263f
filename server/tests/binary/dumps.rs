//! A dump is one long transaction. It outlasts retention, ingest and changes of the tables that it does not dump.

use std::io::Read;
use std::process::{Command, Stdio};

use crate::buckets::write;
use crate::common::{ServerCluster, ServerNode, SqlClient, postgres_program, sqlstate_of};

const BEGIN: &str = "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY";
const WAITING: &str = "SELECT count(*) FROM pg_locks WHERE NOT granted";
const WEEK_S: u64 = 7 * 24 * 3600;

/// Writes one point to `cpu` in each of these weeks, and so in chunks of their own.
async fn write_weeks(node: &ServerNode, weeks: std::ops::Range<u64>) {
    let lines: Vec<String> = weeks.map(|week| format!("cpu,host=a v={week} {}", week * WEEK_S)).collect();
    write(node, "db=meridian", &lines.join("\n")).await;
}

#[tokio::test]
async fn reading_catalogs_uses_no_table() {
    let node = ServerNode::start();
    let (reader, other) = (node.connect().await, node.connect().await);
    write_weeks(&node, 0..3).await;
    other
        .run(
            "CREATE TABLE a AS SELECT 1 AS v; CREATE VIEW hosts AS SELECT host FROM cpu; \
             COMMENT ON COLUMN cpu.v IS 'load'; ALTER TABLE cpu ALTER v SET DEFAULT 0; \
             CREATE FUNCTION pass() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END'; \
             CREATE TRIGGER pass BEFORE UPDATE OF v ON cpu FOR EACH ROW EXECUTE FUNCTION pass()",
        )
        .await;

    reader.run(BEGIN).await;
    for catalog in [
        "pg_rewrite",
        "pg_trigger",
        "pg_description",
        "pg_depend",
        "pg_attrdef",
        "pg_views",
        "information_schema.columns",
        "information_schema.triggers",
        "timescaledb_information.jobs",
        "timescaledb_information.chunks",
        "show_chunks('cpu')",
        "hypertable_size('cpu')",
        "chunks_detailed_size('cpu')",
        "pg_get_viewdef('hosts'::regclass)",
        "col_description('cpu'::regclass, 3)",
    ] {
        reader.run(&format!("SELECT * FROM {catalog}")).await;
    }
    let rules = reader.rows("SELECT ev_class FROM pg_rewrite ORDER BY 1").await;

    write(&node, "db=meridian", "cpu,host=a w=1 1\nmemory,host=a v=1 1").await;
    other.run("SELECT drop_chunks('cpu', TIMESTAMPTZ '1970-01-10')").await;
    assert_eq!(reader.one("SELECT v FROM a").await, "1");
    assert_eq!(reader.rows("SELECT ev_class FROM pg_rewrite ORDER BY 1").await, rules, "none of the new table");

    other.run("DROP TABLE cpu CASCADE").await;
    assert_eq!(reader.one("SELECT v FROM a").await, "1");
}

#[tokio::test]
async fn drops_of_chunks_wait_for_a_reader_on_another_node() {
    let cluster = ServerCluster::start(2, 1);
    let node = &cluster.access[0];
    let (dropper, reader) = (node.connect().await, cluster.access[1].connect().await);
    write_weeks(node, 0..3).await;
    let chunk = dropper.one("SELECT show_chunks('cpu', TIMESTAMPTZ '1970-01-10')").await;
    let job = dropper.one("SELECT add_retention_policy('cpu', INTERVAL '1 day', initial_start => '2999-01-01')").await;

    reader.run(&format!("{BEGIN}; LOCK cpu IN ACCESS SHARE MODE; SELECT * FROM cpu")).await;
    dropper.run("SET lock_timeout = 50").await;
    for drop in ["SELECT drop_chunks('cpu', now())", &format!("DROP TABLE {chunk}"), &format!("CALL run_job({job})")] {
        assert_eq!(dropper.fail(drop).await.0, "55P03", "{drop}");
    }
    dropper.run("RESET lock_timeout").await;

    let reading = async {
        reader.wait_for(WAITING, &["1"]).await;
        // Neither a writer nor a further connection of the dump queues behind the drop.
        write(node, "db=meridian", "cpu,host=a v=1,added=1 1").await;
        node.connect().await.run("BEGIN; LOCK cpu IN ACCESS SHARE MODE NOWAIT; COMMIT").await;
        assert_eq!(reader.rows("SELECT v FROM cpu ORDER BY v").await, ["0", "1", "2"]);
        reader.run("COMMIT").await;
    };
    tokio::join!(dropper.run("SELECT drop_chunks('cpu', TIMESTAMPTZ '1970-01-10')"), reading);
    assert_eq!(reader.rows("SELECT v FROM cpu ORDER BY v").await, ["1", "2"]);

    // The commit of a drop waits for a reader that came after the call.
    dropper.run("BEGIN; SELECT drop_chunks('cpu', now())").await;
    reader.run(&format!("{BEGIN}; LOCK cpu IN ACCESS SHARE MODE")).await;
    let reading = async {
        reader.wait_for(WAITING, &["1"]).await;
        assert_eq!(reader.one("SELECT count(*) FROM cpu").await, "2");
        reader.run("COMMIT").await;
    };
    tokio::join!(dropper.run("COMMIT"), reading);
    assert_eq!(reader.one("SELECT count(*) FROM cpu").await, "0");
}

#[tokio::test]
async fn two_readers_that_drop_chunks_are_a_deadlock() {
    let node = ServerNode::start();
    write_weeks(&node, 0..1).await;
    let lock = async || {
        let sql = node.connect().await;
        sql.run("BEGIN; LOCK cpu IN ACCESS SHARE MODE").await;
        sql
    };
    let drop = async |sql: SqlClient| match sql.try_rows("SELECT drop_chunks('cpu', now())").await {
        Ok(_) => "dropped".to_owned(),
        Err(error) => sqlstate_of(&error),
    };
    let (first, second) = (lock().await, lock().await);
    let mut answers = <[_; 2]>::from(tokio::join!(drop(first), drop(second)));
    answers.sort();
    assert_eq!(answers, ["40P01", "dropped"]);
}

#[tokio::test]
#[ignore = "second suite: needs psql"]
async fn pg_dump_outlasts_retention_and_new_fields_on_one_node() {
    let node = ServerNode::start();
    check_dump(&node, &node).await;
}

#[tokio::test]
#[ignore = "second suite: needs psql"]
async fn pg_dump_outlasts_retention_and_new_fields_on_either_access_node() {
    let cluster = ServerCluster::start(2, 3);
    check_dump(&cluster.access[0], &cluster.access[1]).await;
    check_dump(&cluster.access[1], &cluster.access[0]).await;
}

/// Holds a dump of the whole database within its first table, by not reading its output.
async fn check_dump(dumped: &ServerNode, written: &ServerNode) {
    let sql = written.connect().await;
    write_weeks(written, 0..3).await;
    sql.run("CREATE TABLE a AS SELECT repeat('x', 1000) AS filler FROM generate_series(1, 2000)").await;
    let job = sql.one("SELECT add_retention_policy('cpu', INTERVAL '1 day', initial_start => '2999-01-01')").await;

    let mut command = Command::new(postgres_program("pg_dump"));
    command.args(["-h", "127.0.0.1", "-p", &dumped.sql_port().to_string(), "-U", "meridian", "meridian"]);
    let mut dump = command.stdout(Stdio::piped()).spawn().unwrap();
    sql.wait_for("SELECT count(*) FROM pg_stat_activity WHERE query LIKE 'COPY public.a %'", &["1"]).await;

    sql.run(&format!("SELECT alter_job({job}, next_start => now())")).await;
    sql.wait_for(WAITING, &["1"]).await;
    write(written, "db=meridian", "cpu,host=a v=1,added=1 1").await;

    let mut text = String::new();
    dump.stdout.take().unwrap().read_to_string(&mut text).unwrap();
    assert!(dump.wait().unwrap().success());
    let points = text.lines().skip_while(|line| !line.starts_with("COPY public.cpu ")).skip(1);
    assert_eq!(points.take_while(|line| *line != "\\.").count(), 3);

    sql.wait_for("SELECT count(*) FROM cpu", &["0"]).await;
    sql.run("DROP TABLE a, cpu").await;
}
