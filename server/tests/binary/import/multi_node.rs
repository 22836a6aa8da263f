//! The last run from an imitation of TimescaleDB multi-node reads only what has changed.

use super::{check, compare, import, url};
use crate::common::{PostgresServer, ServerNode, SqlClient};

/// What the access node and the data node have alike.
const CATALOG: &str = "
    CREATE SCHEMA _timescaledb_internal;
    CREATE SCHEMA _timescaledb_catalog;
    CREATE TABLE _timescaledb_catalog.metadata AS SELECT 'dist_uuid' AS key, 'one cluster' AS value;
    CREATE TABLE _timescaledb_catalog.chunk (
        id int, hypertable_id int, schema_name name, table_name name, compressed_chunk_id int)";

#[tokio::test]
#[ignore = "second suite: needs PostgreSQL"]
async fn the_last_run_reads_only_changed_chunks_and_skips_none_of_them() {
    let (postgres, node) = (PostgresServer::start_with(&["autovacuum=off"]), ServerNode::start());
    let (source, target) = (postgres.connect().await, node.connect().await);
    source.run("CREATE DATABASE dn1").await;
    let data_node = SqlClient::connect_to(postgres.port(), "dn1").await;
    data_node.run(CATALOG).await;
    for chunk in 0..3 {
        let rows = format!("SELECT {chunk}00 + n::bigint AS time, 'old' AS label FROM generate_series(0, 9) n");
        data_node.run(&format!("CREATE TABLE _timescaledb_internal.c{chunk} AS {rows}")).await;
    }
    source.run(CATALOG).await;
    source.run(include_str!("multi_node.sql")).await;
    let run = |flags: &str| import(&postgres, &url(node.sql_port(), "meridian"), flags);
    check(&run("--follow"), 1, &["its data nodes have no common order"]);

    // This change has reached its file during the first run, and becomes visible without a further write.
    let writer = SqlClient::connect_to(postgres.port(), "dn1").await;
    writer.run("BEGIN; UPDATE _timescaledb_internal.c0 SET label = 'new' WHERE time = 5").await;
    check(&run("--no-finish"), 0, &["m | 3 | 30 | 30"]);
    assert_eq!(target.fail("INSERT INTO m VALUES (1)").await.0, "23505");
    writer.run("COMMIT").await;
    check(&run("--no-finish"), 0, &["m | 3 | 30 | 10", "not read: 3 of 4 ranges"]);

    let elsewhere = format!("--no-finish --data-node dn1={}", url(postgres.port(), "template1"));
    check(&run(&elsewhere), 0, &["every run reads all rows on data node dn1", "not read: 1 of 4 ranges"]);

    // A new column in the place of an old one changes every row, and no file.
    let replacement = "DROP label, ADD label text";
    source.run(&format!("ALTER TABLE m {replacement}")).await;
    for chunk in 0..3 {
        data_node.run(&format!("ALTER TABLE _timescaledb_internal.c{chunk} {replacement}")).await;
    }
    check(&run("--no-finish"), 0, &["m | 3 | 30 | 30"]);

    // No sum shows the first change. The second one changes a file, but no row.
    data_node.run("UPDATE _timescaledb_internal.c1 SET label = 'new' WHERE time = 105").await;
    data_node.run("VACUUM FREEZE _timescaledb_internal.c2").await;
    data_node.run("SELECT pg_stat_reset()").await;
    check(&run(""), 0, &["m | 3 | 30 | 10", "not read: 3 of 4 ranges", "The import is finished."]);
    compare(&source, &target, &["SELECT * FROM m ORDER BY 1"]).await;
}
