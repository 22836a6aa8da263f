//! The table option `min_in_sync_replicas`.

use crate::backups::promotions::notices_of;
use crate::common::{AnswerOracle, ServerCluster, run_script, until};

const DEFINITIONS: &str = "
CREATE TABLE m (time int NOT NULL, v int)
    WITH (tsdb.hypertable, tsdb.partition_column = time, tsdb.chunk_interval = 10, tsdb.replication_factor = 2);
INSERT INTO m VALUES (1, 1), (11, 1);
ALTER TABLE m SET (min_in_sync_replicas = 2);
CREATE TABLE p (k int PRIMARY KEY) WITH (min_in_sync_replicas = 2);
CREATE TABLE lax (k int);
CREATE TABLE dropped (k int) WITH (min_in_sync_replicas = '3');
INSERT INTO dropped VALUES (1);
SELECT reloptions FROM pg_class WHERE relname = 'dropped';
--> {min_in_sync_replicas=2}
ALTER TABLE m SET (min_in_sync_replicas = 3);
--> error 22023
ALTER TABLE p SET (min_in_sync_replicas = 3);
--> error 22023
ALTER TABLE p SET (min_in_sync_replicas = 0);
--> error 22023
SELECT set_replication_factor('m', 1);
--> error 22023
SELECT create_hypertable('p', 'k', chunk_time_interval => 10, replication_factor => 1);
--> error 22023
INSERT INTO p VALUES (1);
INSERT INTO lax VALUES (1);
";
const LACKING: &str = "SELECT under_replicated FROM meridian_information.safety";

#[tokio::test]
async fn a_table_below_its_minimum_is_read_but_not_written() {
    let mut cluster = ServerCluster::start(1, 2);
    let (sql, open, other) = (cluster.connect().await, cluster.connect().await, cluster.connect().await);
    let wrong = run_script(AnswerOracle::Nobody(&sql), DEFINITIONS).await;
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    sql.wait_for(LACKING, &["0"]).await;
    assert!(cluster.status(&[]).stdout.contains("yes, but up to 4 of the chunks would reject writes"));
    open.run("BEGIN; INSERT INTO m VALUES (2, 10), (12, 10); SELECT count(*) FROM m").await;

    cluster.data[1].kill();
    until("four chunks are read-only", || cluster.status(&["--json"]).json()["placement"]["read_only"] == 4).await;
    sql.run("INSERT INTO lax VALUES (2)").await;
    let failed =
        tokio::join!(sql.fail("INSERT INTO m VALUES (3, 100)"), open.fail("COMMIT"), other.fail("DELETE FROM p"));
    for (sqlstate, message) in <[_; 3]>::from(failed) {
        assert!(sqlstate == "57P03" && message.contains("1 of the 2 in-sync replicas"), "{sqlstate} {message}");
    }
    assert_eq!(sql.one("SELECT sum(v) FROM m").await, "2");
    sql.run("DROP TABLE dropped").await;
    sql.run("ALTER TABLE p RESET (min_in_sync_replicas)").await;
    sql.run("INSERT INTO p VALUES (2)").await;

    cluster.data[1].run();
    sql.wait_for(LACKING, &["0"]).await;
    sql.run("INSERT INTO m VALUES (4, 1000), (14, 1000)").await;
    assert_eq!(sql.rows("SELECT sum(v) FROM m; SELECT count(*) FROM p").await, ["2002", "2"]);
}

#[tokio::test]
async fn force_warns_of_the_tables_that_it_leaves_below_their_minimum() {
    let cluster = ServerCluster::start(1, 2);
    let (node, sql) = (&cluster.access[0], cluster.connect().await);
    sql.run("CREATE TABLE m (time int NOT NULL)").await;
    sql.run("SELECT create_hypertable('m', 'time', chunk_time_interval => 10, replication_factor => 2)").await;
    sql.run("ALTER TABLE m SET (min_in_sync_replicas = 2)").await;
    for call in ["block_new_chunks('dn2', 'm', true)", "detach_data_node('dn2', force => true)"] {
        let notices = notices_of(node, &format!("BEGIN; SELECT {call}; ROLLBACK")).await;
        assert!(notices.contains("WARNING: writes to \"m\" will fail"), "{call}: {notices}");
    }
    let notices = notices_of(node, "SELECT delete_data_node('dn2', force => true)").await;
    assert!(notices.contains("min_in_sync_replicas is 2"), "{notices}");
}
