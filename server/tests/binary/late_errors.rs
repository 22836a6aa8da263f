//! An excluded row raises no error after more rows than the gateway's memory holds.

use crate::common::ServerNode;

#[tokio::test]
async fn volatile_results_larger_than_memory_skip_excluded_errors() {
    let node = ServerNode::start_with(&["--set", "sql.memory=32MiB"]);
    let sql = node.connect().await;
    sql.run(
        "CREATE TABLE m (id int, v int);
         INSERT INTO m SELECT i, CASE i WHEN 99000 THEN 2147483647 ELSE 1 END FROM generate_series(1, 100000) i;
         CREATE TABLE d AS SELECT generate_series(0, 99) AS v",
    )
    .await;
    let query = "SELECT id, repeat('x', 600), random() < 2 FROM m WHERE (v > 100 OR v + 1 IN (TABLE d))";
    // Without the failing row, the client gets the rows from the files.
    for (condition, count) in [("", 100_000), ("AND id < 90001", 90_000)] {
        let mut rows = sql.rows(&format!("{query} {condition}")).await;
        assert_eq!(rows.len(), count);
        rows.sort();
        rows.dedup();
        assert_eq!(rows.len(), count);
    }
}
