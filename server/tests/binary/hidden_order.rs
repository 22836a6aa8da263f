//! ORDER BY of columns that are not selected, where shards finish windows, groups and joins slot by slot.

use crate::common::{ServerCluster, ServerNode, SqlClient};

const TABLES: &str = "
    CREATE TABLE m (at timestamptz NOT NULL, dev int, v int);
    SELECT create_hypertable('m', 'at', 'dev', 4);
    INSERT INTO m SELECT timestamptz '2024-01-01 00:00Z' + g * interval '1 hour', g % 7, g FROM generate_series(0, 299) g";
/// Each query has the columns `dev`, `at` and `v`, and no two rows with the same `dev` and `at`.
const SOURCES: [&str; 6] = [
    "SELECT * FROM (SELECT *, lag(v) OVER (PARTITION BY dev ORDER BY at) l FROM m) w WHERE v <> l",
    "SELECT * FROM (SELECT *, row_number() OVER (PARTITION BY dev ORDER BY at) n FROM m) w WHERE n < 9",
    "SELECT dev, time_bucket_gapfill('6 hours', at) AS at, locf(max(v)) v FROM m \
     WHERE at >= '2024-01-01' AND at < '2024-01-05' GROUP BY 1, 2",
    "SELECT dev, at, percentile_disc(0.5) WITHIN GROUP (ORDER BY v) v FROM m GROUP BY 1, 2",
    "SELECT dev, at, a.v + b.v v FROM m a JOIN m b USING (dev, at)",
    "SELECT * FROM (SELECT dev, at, a.v, lag(b.v) OVER (PARTITION BY dev ORDER BY at) l \
     FROM m a JOIN m b USING (dev, at)) w WHERE v <> l",
];

async fn check(sql: &SqlClient) {
    sql.run(TABLES).await;
    let values =
        |rows: Vec<String>| -> Vec<_> { rows.iter().map(|row| row.rsplit('|').next().unwrap().to_owned()).collect() };
    for source in SOURCES {
        let mut rows = sql.rows(&format!("SELECT dev, at, v FROM ({source}) x")).await;
        rows.sort();
        let expected = values(rows);
        for columns in ["v", "v + 0", "dev, v", "dev, time_bucket('7 days', at), v"] {
            let query = format!("SELECT {columns} FROM ({source}) x ORDER BY dev, at");
            for run in ["planned", "cached"] {
                assert_eq!(values(sql.rows(&query).await), expected, "{run}: {query}");
            }
        }
        let query = format!("SELECT v FROM ({source}) x ORDER BY dev, at OFFSET 3");
        assert_eq!(sql.rows(&query).await, expected[3..], "{query}");
    }
    let plan = sql.rows(&format!("EXPLAIN SELECT v FROM ({}) x ORDER BY dev, at", SOURCES[0])).await.join("\n");
    assert!(plan.contains("whole slots"), "{plan}");
}

#[tokio::test]
async fn one_node_sorts_by_columns_that_are_not_selected() {
    for shards in ["1", "2"] {
        let node = ServerNode::start_with(&["--shards", shards]);
        check(&node.connect().await).await;
    }
}

#[tokio::test]
async fn three_nodes_sort_by_columns_that_are_not_selected() {
    let cluster = ServerCluster::start(1, 3);
    check(&cluster.connect().await).await;
}
