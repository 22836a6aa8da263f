//! The retry loop of the manual applies each transaction once, while nodes are killed.

use std::process::Command;

use super::python;
use crate::common::{ServerCluster, read_document, run};
use crate::replicas::{primary_of, until_whole};

/// The table has no key, so a transaction that is applied twice leaves two rows.
const CONDITIONS: &str = "CREATE TABLE conditions (time timestamptz NOT NULL, device text, temperature float8);
    SELECT create_distributed_hypertable('conditions', 'time', replication_factor => 2)";

#[tokio::test]
#[ignore = "second suite: needs Python"]
async fn the_loop_of_the_manual_applies_each_transaction_once_through_failovers() {
    let page = read_document("docs/start/connect.md");
    let mut cluster = ServerCluster::start(3, 2);
    cluster.wait_voters(3);

    // The first access node is killed, so the test stays with the second.
    let sql = cluster.access[1].connect().await;
    sql.run(CONDITIONS).await;
    sql.run(block_with(&page, "CREATE ROLE app")).await;
    sql.run(block_with(&page, "CREATE TABLE applied")).await;
    // On a busy machine, a failover can take longer than the page allows.
    sql.run("ALTER ROLE app SET statement_timeout = 0").await;
    sql.run("INSERT INTO conditions VALUES ('2024-03-01', 'roof', 0)").await;
    sql.run("INSERT INTO applied (id) VALUES (gen_random_uuid())").await;
    until_whole(&sql).await;

    let ports: Vec<String> = cluster.access.iter().map(|node| node.sql_port().to_string()).collect();
    let address = format!("host=127.0.0.1,127.0.0.1,127.0.0.1 port={} dbname=meridian user=app", ports.join(","));
    let primary = primary_of(&cluster, &sql, "applied").await;

    let mut command = Command::new(python());
    command.args(["-c", include_str!("retry_test.py"), block_with(&page, "def run_transaction"), &address]);
    command.arg(cluster.data[primary].process_id().to_string());
    command.arg(cluster.access[0].process_id().to_string());
    let output = run(command);
    assert_eq!((output.code, output.stdout.trim()), (Some(0), "ok"), "{}", output.stderr);

    sql.wait_for("SELECT count(*), count(DISTINCT temperature) FROM conditions", &["21|21"]).await;
    cluster.assert_no_panic();
}

/// The first block of code in a page that contains these words.
fn block_with<'a>(page: &'a str, words: &str) -> &'a str {
    let mut blocks = page.split("```").skip(1).step_by(2);
    let block = blocks.find(|block| block.contains(words)).expect(words);
    let (_language, code) = block.split_once('\n').expect("a line after the fence");
    code
}
