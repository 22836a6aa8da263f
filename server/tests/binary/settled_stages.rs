//! Reads among many two-phase commits, whose holders forget them while the reads still ask (R12).

use futures::future::join_all;

use crate::common::Node;

const WRITERS: usize = 200;
const STATEMENTS: usize = 5;
const DEVICES: usize = 20;

#[tokio::test]
async fn key_checks_among_many_writers_all_succeed() {
    let node = Node::start();
    let sql = node.connect().await;
    sql.run("CREATE TABLE t (time int, dev int, PRIMARY KEY (dev, time))").await;
    sql.run("SELECT create_hypertable('t', 'time', 'dev', 16, chunk_time_interval => 1000)").await;
    let write = async |writer: usize| {
        let sql = node.connect().await;
        // Falling times make each statement read its chunks for the keys.
        for time in (0..STATEMENTS).rev() {
            let rows: Vec<_> = (0..DEVICES).map(|device| format!("({time}, {})", writer * DEVICES + device)).collect();
            sql.run(&format!("INSERT INTO t VALUES {}", rows.join(", "))).await;
        }
        assert_eq!(sql.one(&format!("SELECT count(*) % {DEVICES} FROM t")).await, "0");
    };
    join_all((0..WRITERS).map(write)).await;
    assert_eq!(sql.one("SELECT count(*) FROM t").await, (WRITERS * STATEMENTS * DEVICES).to_string());
}
