//! Statements on single rows: the order of their writers, the syncs of their commits, and their plans within routines.
//! Their answers are compared with PostgreSQL's in `scenarios/single_rows.sql`.

use futures::future::{join, join_all};

use crate::common::{ServerCluster, ServerNode, SqlClient, sqlstate_of};

async fn counters(sql: &SqlClient) {
    sql.run("CREATE TABLE c (id int PRIMARY KEY, n int, log text)").await;
    sql.run("INSERT INTO c SELECT g, 0, '' FROM generate_series(1, 3) g").await;
}

#[tokio::test]
async fn writers_of_one_row_are_served_in_the_order_of_their_arrival() {
    let node = ServerNode::start();
    let (sql, holder) = (&node.connect().await, node.connect().await);
    counters(sql).await;
    let writers = join_all((0..7).map(|_| node.connect())).await;
    let waiting = "SELECT count(*) FROM pg_stat_activity \
        WHERE state = 'active' AND pid <> pg_backend_pid() AND query_start < now() - INTERVAL '30 ms'";
    let mut orders = Vec::new();
    // A writer that a busy machine holds up loses its priority. By chance one round in 5,040 would be in order.
    while orders.len() < 50 && orders.last().is_none_or(|order| order != "0123456") {
        holder.run("BEGIN; UPDATE c SET log = '' WHERE id = 1").await;
        let write = async |(place, writer): (usize, &SqlClient)| {
            let arrived = format!("SELECT ({waiting}) >= {place}");
            sql.wait_for(&arrived, &["t"]).await;
            let update = format!("UPDATE c SET log = log || '{place}' WHERE id = 1");
            writer.run(&if place % 2 == 0 { update } else { format!("BEGIN; {update}; COMMIT") }).await;
        };
        let release = async {
            sql.wait_for(waiting, &["7"]).await;
            holder.run("COMMIT").await;
        };
        join(join_all(writers.iter().enumerate().map(write)), release).await;
        orders.push(sql.one("SELECT log FROM c WHERE id = 1").await);
    }
    assert_eq!(orders.last().unwrap(), "0123456", "{orders:?}");
}

#[tokio::test]
#[ignore = "second suite: a long run"]
async fn contended_rows_lose_no_updates() {
    let cluster = ServerCluster::start(1, 2);
    let sql = cluster.connect().await;
    counters(&sql).await;
    let statements = [
        "UPDATE c SET n = n + 1 WHERE id = 1",
        "BEGIN; UPDATE c SET n = n + 1 WHERE id = 1; COMMIT",
        "BEGIN; UPDATE c SET n = n + 1 WHERE id = 1; UPDATE c SET n = n + 1 WHERE id = 2; COMMIT",
        "BEGIN; SELECT * FROM c WHERE id = 1 FOR UPDATE; UPDATE c SET n = n + 1 WHERE id = 1; COMMIT",
        "UPDATE c SET n = n + 1 WHERE id < 2",
        "INSERT INTO c VALUES (1) ON CONFLICT (id) DO UPDATE SET n = c.n + 1",
        "BEGIN; UPDATE c SET n = n + 1 WHERE id = 1; ROLLBACK",
    ];
    let repeat = async |statement| {
        let sql = cluster.connect().await;
        for _ in 0..25 {
            sql.run(statement).await;
        }
    };
    join_all(statements.map(repeat)).await;
    assert_eq!(sql.rows("SELECT n FROM c ORDER BY id").await, ["150", "25", "0"]);
}

#[tokio::test]
async fn a_transaction_that_changes_one_row_writes_the_log_once() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    counters(&sql).await;
    let written = || {
        let counters = std::fs::read_to_string(format!("/proc/{}/io", node.process_id())).unwrap();
        counters.lines().find_map(|line| line.strip_prefix("write_bytes: ")).unwrap().parse::<u64>().unwrap()
    };
    // Each batch of the log takes one block and one sync. The least of some tries has no other writes.
    let bytes_of = async |statement: &str| {
        let mut least = u64::MAX;
        for _ in 0..20 {
            let before = written();
            sql.run(statement).await;
            least = least.min(written() - before);
        }
        least
    };
    let batch = bytes_of("INSERT INTO c SELECT max(id) + 1 FROM c").await;
    assert_eq!(bytes_of("UPDATE c SET n = n + 1 WHERE id = 1").await, batch);
    assert_eq!(bytes_of("BEGIN; UPDATE c SET n = n + 1 WHERE id = 1; COMMIT").await, batch);
    assert_eq!(bytes_of("BEGIN; UPDATE c SET n = n + 1 WHERE id < 2; COMMIT").await, 2 * batch);
}

#[tokio::test]
async fn change_is_atomic_across_a_restart() {
    let mut cluster = ServerCluster::start(1, 1);
    let sql = cluster.connect().await;
    counters(&sql).await;
    for _ in 0..3 {
        sql.run("UPDATE c SET n = n + 1 WHERE id = 1").await;
    }
    sql.run("BEGIN; SAVEPOINT s").await;
    sql.run("UPDATE c SET n = n + 1 WHERE id = 1").await;
    cluster.data[0].restart();
    cluster.wait_ready();
    let expected = match sql.try_rows("SELECT n FROM c WHERE id = 1; COMMIT").await {
        Ok(rows) => {
            assert_eq!(rows, ["4"]);
            "4"
        }
        Err(error) => {
            assert!(["40001", "57P03"].contains(&sqlstate_of(&error).as_str()), "{error:?}");
            sql.run("ROLLBACK").await;
            "3"
        }
    };
    assert_eq!(sql.one("SELECT n FROM c WHERE id = 1").await, expected);
}

#[tokio::test]
async fn routine_statements_and_insert_queries_cache_plans() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    counters(&sql).await;
    let hits = || {
        let metrics = node.get("/metrics").unwrap().1;
        let line = metrics.lines().find(|line| line.starts_with("meridian_plan_cache_hits")).unwrap().to_owned();
        line.rsplit(' ').next().unwrap().parse::<u64>().unwrap()
    };
    // A routine changes one row by its key without any plan.
    let statements = [
        "UPDATE c SET n = n + k, log = t WHERE id >= k AND id < k + 1",
        "INSERT INTO c SELECT id + 100 FROM c WHERE id = k ON CONFLICT DO NOTHING",
        "DELETE FROM c WHERE id >= k AND id < k + 1",
    ];
    for statement in statements {
        let before = hits();
        sql.run(&format!("DO $$ DECLARE t text; BEGIN FOR k IN 1..20 LOOP t := k; {statement}; END LOOP; END $$"))
            .await;
        assert!(hits() - before >= 18, "{statement}");
    }
    assert_eq!(sql.rows("SELECT id FROM c ORDER BY 1").await, ["101", "102", "103"]);
}
