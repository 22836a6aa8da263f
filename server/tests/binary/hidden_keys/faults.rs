//! Nodes are killed while a hidden key is chosen, a period is cut and the key is released, beside writers.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::sleep;

use super::{COLUMNS, rows};
use crate::common::{ServerCluster, ServerNode, SqlClient, sqlstate_of};

const NODE_COUNT: usize = 3;
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// The batches of one table, by their seconds.
#[derive(Default)]
struct Batches {
    next: Cell<u32>,
    acknowledged: RefCell<BTreeSet<u32>>,
    in_doubt: RefCell<BTreeSet<u32>>,
    is_over: Cell<bool>,
}

impl Batches {
    async fn write(&self, table: &str, port: u16) {
        while !self.is_over.get() {
            let Ok(sql) = SqlClient::try_connect(port).await else {
                sleep(RETRY_PAUSE).await;
                continue;
            };

            let second = self.next.replace(self.next.get() + 1);
            let Err(error) = sql.try_rows(&format!("INSERT INTO {table} {}", rows(second, second))).await else {
                self.acknowledged.borrow_mut().insert(second);
                continue;
            };

            let sqlstate = sqlstate_of(&error);
            if sqlstate.is_empty() || sqlstate == "08007" {
                self.in_doubt.borrow_mut().insert(second);
            } else {
                assert!(sqlstate == "40001" || sqlstate.starts_with("57P0"), "{error:?}");
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    async fn wait_for_more(&self, count: usize) {
        let wanted = self.acknowledged.borrow().len() + count;
        while self.acknowledged.borrow().len() < wanted {
            sleep(Duration::from_millis(2)).await;
        }
    }

    async fn check(&self, table: &str, port: u16) {
        let second = "extract(epoch FROM time - '2024-03-04 00:00+00')::int";
        let whole = format!("SELECT {second}, count(*), count(DISTINCT device) FROM {table} GROUP BY 1 ORDER BY 1");
        let mut stored = BTreeSet::new();
        for row in retry(port, &whole).await {
            let second = row.strip_suffix("|500|500").unwrap_or_else(|| panic!("a torn or doubled batch: {row}"));
            stored.insert(second.parse::<u32>().unwrap());
        }

        // This query is pruned by the hidden key, where there is one.
        let of_device = retry(port, &format!("SELECT count(*) FROM {table} WHERE device = 7")).await;
        assert_eq!(of_device, [stored.len().to_string()]);

        let certain = &stored - &self.in_doubt.borrow();
        assert_eq!(certain, *self.acknowledged.borrow());
    }
}

/// The rows of a statement that may run more than once.
async fn retry(port: u16, statement: &str) -> Vec<String> {
    loop {
        if let Ok(sql) = SqlClient::try_connect(port).await {
            match sql.try_rows(statement).await {
                Ok(rows) => return rows,
                Err(error) => assert!(!sqlstate_of(&error).starts_with("XX"), "{statement}: {error:?}"),
            }
        }
        sleep(RETRY_PAUSE).await;
    }
}

fn kill_and_start(node: &mut ServerNode) {
    node.kill();
    node.run();
}

#[tokio::test]
#[ignore = "second suite: a long run"]
async fn no_batch_is_lost_or_doubled_when_nodes_die_around_a_cut_and_a_release() {
    let mut cluster = ServerCluster::start(NODE_COUNT, NODE_COUNT);
    cluster.wait_voters(NODE_COUNT);
    let ports: Vec<u16> = cluster.access.iter().map(ServerNode::sql_port).collect();

    for round in 0..2 * NODE_COUNT {
        let table = format!("t{round}");
        let sql = cluster.connect().await;
        sql.run(&format!("CREATE TABLE {table} ({COLUMNS})")).await;
        sql.run(&format!("SELECT create_hypertable('{table}', 'time', replication_factor => 2)")).await;

        let batches = Batches::default();
        let victim = round / 2;
        let (first, second) = match round % 2 {
            0 => (&mut cluster.data[victim], &mut cluster.access[victim]),
            _ => (&mut cluster.access[victim], &mut cluster.data[victim]),
        };
        let faults = async {
            // A gateway asks for the cut at its ninth batch.
            batches.wait_for_more(21 + 2 * round).await;
            kill_and_start(first);
            let key = format!("SELECT 1 FROM meridian_information.hidden_keys WHERE hypertable_name = '{table}'");
            while retry(ports[0], &key).await.is_empty() {
                sleep(RETRY_PAUSE).await;
            }
            batches.wait_for_more(10).await;

            let release = format!("ALTER TABLE {table} ALTER device TYPE bigint");
            let strike = async {
                sleep(Duration::from_millis(20 << round)).await;
                kill_and_start(second);
            };
            tokio::join!(retry(ports[victim], &release), strike);
            batches.wait_for_more(10).await;
            batches.is_over.set(true);
        };
        tokio::join!(faults, join_all(ports.iter().map(|port| batches.write(&table, *port))));

        cluster.wait_ready();
        batches.check(&table, ports[0]).await;
        // The next round may strike the other replica.
        let lagging = "SELECT count(*) FROM meridian_information.placement WHERE cardinality(in_sync) < 2";
        while retry(ports[0], lagging).await != ["0"] {
            sleep(RETRY_PAUSE).await;
        }
    }
    cluster.assert_no_panic();
}
