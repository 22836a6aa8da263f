//! Routines beyond what a scenario file can show: COPY, the SDK, parameters, conflicts and the scheduler.

use std::sync::Arc;

use futures::future::join_all;
use meridian_client::Client;
use meridian_client::arrow::array::{Int64Array, RecordBatch};

use crate::common::{ServerCluster, SqlClient, sqlstate_of};

const SCHEMA: &str = "
    CREATE TABLE m (n bigint PRIMARY KEY, v int NOT NULL);
    SELECT create_hypertable('m', 'n', chunk_time_interval => 100, replication_factor => 2);
    CREATE TABLE log (timing text, operation text, n bigint);
    CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS $$
    BEGIN
        INSERT INTO log VALUES (TG_WHEN, TG_OP, NEW.n);
        IF NEW.n < 0 THEN RAISE 'negative'; END IF;
        NEW.v := coalesce(NEW.v, 0);
        RETURN NEW;
    END $$;
    CREATE TRIGGER early BEFORE INSERT OR UPDATE ON m FOR EACH ROW EXECUTE FUNCTION note();
    CREATE TRIGGER late AFTER INSERT OR UPDATE ON m FOR EACH ROW EXECUTE FUNCTION note()";

#[tokio::test]
async fn triggers_fire_once_in_every_front_end_and_jobs_run() {
    let cluster = ServerCluster::start(1, 3);
    let (node, sql) = (&cluster.access[0], cluster.access[0].connect().await);
    sql.run(SCHEMA).await;

    let rows: String = (0..200).map(|n| n.to_string() + "\n").collect();
    assert_eq!(sql.copy("COPY m (n) FROM STDIN", &rows).await.unwrap(), 200);
    assert_eq!(sqlstate_of(&sql.copy("COPY m (n) FROM STDIN", "200\n-1\n").await.unwrap_err()), "P0001");
    check_calls(&sql, "INSERT", 200).await;

    // The gateway finds the bad rows by trying parts of the batch again.
    let mut writer = Client::connect(format!("http://{}", node.grpc_address())).await.unwrap().writer("m");
    let numbers = Arc::new(Int64Array::from(vec![200, 201, -1, 202, 7, 203]));
    writer.write_batch(&RecordBatch::try_from_iter([("n", numbers as _)]).unwrap()).await.unwrap();
    assert_eq!(writer.close().await.unwrap().rejected.iter().map(|rejected| rejected.row).collect::<Vec<_>>(), [2, 4]);
    check_calls(&sql, "INSERT", 4).await;

    // Statements that lose a conflict are repeated.
    let increase = async |_| {
        let sql = node.connect().await;
        for _ in 0..5 {
            sql.client.execute("UPDATE m SET v = v + 1 WHERE n = $1", &[&1_i64]).await.unwrap();
        }
    };
    join_all((0..3).map(increase)).await;
    assert_eq!(sql.one("SELECT count(*), sum(v) FROM m").await, "204|15");
    check_calls(&sql, "UPDATE", 15).await;

    let by_node = "SELECT count(*), sum((result ->> 'count')::int) FROM distributed_exec('SELECT count(*) FROM m')";
    assert_eq!(sql.one(by_node).await, "3|204", "each row counts at its primary only");

    check_parameters(&sql).await;
    check_job(&sql).await;
    node.assert_no_panic();
}

async fn check_calls(sql: &SqlClient, operation: &str, count: usize) {
    let calls = sql.rows("SELECT timing, operation, count(*) FROM log GROUP BY 1, 2 ORDER BY 1; DELETE FROM log").await;
    assert_eq!(calls, ["AFTER", "BEFORE"].map(|timing| format!("{timing}|{operation}|{count}")));
}

async fn check_parameters(sql: &SqlClient) {
    sql.run("CREATE FUNCTION below(top int) RETURNS SETOF m LANGUAGE sql AS 'SELECT * FROM m WHERE n < top'").await;
    assert_eq!(sql.client.query("SELECT n FROM below($1)", &[&3_i32]).await.unwrap().len(), 3);
    sql.run("CREATE PROCEDURE twice(INOUT n int) LANGUAGE plpgsql AS 'BEGIN COMMIT; n := 2 * n; END'").await;
    assert_eq!(sql.client.query_one("CALL twice($1)", &[&4_i32]).await.unwrap().get::<_, i32>("n"), 8);
}

/// A job runs as its owner, and keeps what it has committed before a failure.
async fn check_job(sql: &SqlClient) {
    sql.run("CREATE ROLE owner LOGIN; GRANT INSERT ON log TO owner").await;
    let body = "BEGIN INSERT INTO log VALUES (current_user, config ->> 'a', id); COMMIT; DELETE FROM m; END";
    sql.run(&format!("CREATE PROCEDURE work(id int, config jsonb) LANGUAGE plpgsql AS $$ {body} $$")).await;
    sql.run(r#"SET ROLE owner; SELECT add_job('work', '1 hour', '{"a": "b"}'); RESET ROLE"#).await;
    sql.wait_for("SELECT proc_name, sqlerrcode FROM timescaledb_information.job_errors", &["work|42501"]).await;
    assert_eq!(sql.rows("TABLE log").await, ["owner|b|1000"]);

    let jobs = "SELECT count(*) FROM timescaledb_information.jobs WHERE proc_name = 'work'";
    sql.run("CREATE SCHEMA j; CREATE PROCEDURE j.work(id int, config jsonb) LANGUAGE sql AS 'SELECT 1'").await;
    sql.run("SELECT add_job('j.work', '1 day', scheduled => false)").await;
    sql.run("BEGIN; DROP SCHEMA j CASCADE; ROLLBACK").await;
    assert_eq!(sql.one(jobs).await, "2");
    sql.run("DROP SCHEMA j CASCADE").await;
    assert_eq!(sql.one(jobs).await, "1");
}
