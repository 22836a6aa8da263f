//! Reads among many two-phase commits, whose commit records are removed while the reads still ask (R12).

use futures::future::join_all;

use crate::common::{ServerNode, error_of, sqlstate_of};

const WRITERS: usize = 150;
const STATEMENTS: usize = 10;
const DEVICES: usize = 8;

#[tokio::test]
#[ignore = "second suite: takes a minute"]
async fn no_key_check_among_many_writers_has_an_unknown_outcome() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    sql.run("CREATE TABLE t (time int, dev int, PRIMARY KEY (dev, time))").await;
    sql.run("SELECT create_hypertable('t', 'time', 'dev', 4, chunk_time_interval => 1000)").await;
    let write = async |writer: usize| {
        let sql = node.connect().await;
        let mut row_count = 0;
        // Falling times make each statement read its chunks for the keys.
        for time in (0..STATEMENTS).rev() {
            let rows: Vec<_> = (0..DEVICES).map(|device| format!("({time}, {})", writer * DEVICES + device)).collect();
            match sql.try_rows(&format!("INSERT INTO t VALUES {}", rows.join(", "))).await {
                Ok(_) => row_count += DEVICES,
                // A slow machine may shed load.
                Err(error) => assert_eq!(sqlstate_of(&error), "53300", "{}", error_of(&error)),
            }
        }
        row_count
    };
    let row_count: usize = join_all((0..WRITERS).map(write)).await.into_iter().sum();
    assert!(row_count > 0);
    assert_eq!(sql.one("SELECT count(*) FROM t").await, row_count.to_string());
}
