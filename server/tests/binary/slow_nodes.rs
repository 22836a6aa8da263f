//! A data node with a slow link or a slow disk is named, writes stop waiting for it, and it gets its chunks back.

use std::process::Command;
use std::time::{Duration, Instant};

use crate::common::{PATIENCE, ServerCluster, SqlClient, TcpProxy, until};

/// The limit is above the times of an overloaded machine. Late heartbeats must not end a test with a failover.
const FLAGS: [&str; 3] =
    ["--set=cluster.slow_above=250ms", "--set=cluster.slow_after=1s", "--set=cluster.dead_after=30s"];
const DELAY: Duration = Duration::from_millis(300);
const TABLES: [(&str, u16); 3] = [("single", 1), ("pair", 2), ("triple", 3)];
const STATE: &str = "SELECT state FROM meridian_information.nodes WHERE node_name = 'dn3'";
/// For each table: the chunks that dn3 leads, those that wait for it, and all in-sync replicas.
const SHARES: &str = "
    SELECT table_name, count(*) FILTER (WHERE primary_node = 'dn3'), count(*) FILTER (WHERE 'dn3' = ANY (in_sync)),
           sum(live_copies)
    FROM meridian_information.placement GROUP BY 1 ORDER BY 1";
const USUAL_SHARES: [&str; 3] = ["pair|1|2|6", "single|1|1|3", "triple|1|3|9"];
const SHARES_WHILE_SLOW: [&str; 3] = ["pair|0|0|6", "single|0|0|3", "triple|0|0|6"];
const DEVICES: usize = 30;
/// A library that delays a process's syncs while the file `$SLOW_DISK` exists.
const SLOW_DISK: &str = r#"
#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>

int fdatasync(int file) {
    if (access(getenv("SLOW_DISK"), F_OK) == 0) usleep(600000);
    return syscall(SYS_fdatasync, file);
}
"#;

/// A client that counts its writes.
struct Writer {
    sql: SqlClient,
    batch_counts: [usize; TABLES.len()],
}

#[tokio::test]
async fn writes_avoid_a_node_with_a_slow_link_until_it_answers_well() {
    let proxy = TcpProxy::start();
    let mut cluster = ServerCluster::start_with(1, 2, &FLAGS);
    cluster.add_data("dn3", &["--set", &format!("cluster.advertise={}", proxy.address())]);
    proxy.lead_to(&cluster.data[2].cluster_address());
    cluster.wait_ready();
    let mut writer = Writer::create_tables(&cluster).await;

    proxy.delay_each_direction(DELAY);
    writer.sql.wait_for(STATE, &["slow"]).await;
    until("the status names the node", || cluster.status(&[]).stdout.contains("slow     dn3 is far behind")).await;
    until("a metric names the node", || has_slow_metric(&cluster)).await;
    assert!(cluster.access[0].log().contains("dn3 is slow: it takes"));
    writer.write_until(&["single", "pair", "triple"], SHARES, &SHARES_WHILE_SLOW).await;

    // With one of three replicas gone, the slow one is needed.
    assert_eq!(cluster.data[1].stop(), Some(0));
    let of_triple = SHARES.replace("GROUP BY", "WHERE table_name = 'triple' GROUP BY");
    writer.write_until(&["triple"], &of_triple, &["triple|0|3|6"]).await;
    cluster.data[1].run();

    proxy.delay_each_direction(Duration::ZERO);
    writer.sql.wait_for(STATE, &["active"]).await;
    writer.sql.wait_for(SHARES, &USUAL_SHARES).await;
    writer.check_rows().await;
    cluster.assert_no_panic();
}

#[tokio::test]
#[ignore = "second suite: needs a C compiler"]
async fn writes_avoid_a_node_with_a_slow_disk_until_it_syncs_well() {
    let directory = tempfile::tempdir().unwrap();
    let [source, library, switch] = ["slow.c", "slow.so", "is_slow"].map(|name| directory.path().join(name));
    std::fs::write(&source, SLOW_DISK).unwrap();
    assert!(Command::new("cc").args(["-shared", "-fPIC", "-o"]).args([&library, &source]).status().unwrap().success());

    let mut cluster = ServerCluster::start_with(1, 2, &FLAGS);
    // The syncs of io_uring pass no library.
    cluster.add_data("dn3", &["--set=data.event_loop=portable"]);
    cluster.wait_ready();
    let mut command = cluster.data[2].command();
    command.env("LD_PRELOAD", &library).env("SLOW_DISK", &switch);
    cluster.data[2].kill();
    cluster.data[2].run_command(command);
    cluster.wait_ready();
    let mut writer = Writer::create_tables(&cluster).await;

    std::fs::write(&switch, "").unwrap();
    writer.sql.wait_for(STATE, &["slow"]).await;
    assert!(cluster.access[0].log().contains("dn3 is slow: its disk takes"));
    writer.write_until(&["single", "pair", "triple"], SHARES, &SHARES_WHILE_SLOW).await;

    std::fs::remove_file(&switch).unwrap();
    writer.sql.wait_for(STATE, &["active"]).await;
    writer.sql.wait_for(SHARES, &USUAL_SHARES).await;
    writer.check_rows().await;
    cluster.assert_no_panic();
}

fn has_slow_metric(cluster: &ServerCluster) -> bool {
    let (_, metrics) = cluster.access[0].get("/metrics").unwrap();
    metrics.lines().any(|line| line.starts_with("meridian_node_slow{node=\"dn3\"") && line.ends_with(" 1"))
}

impl Writer {
    /// Each table gets three chunks, and each data node leads one of them.
    async fn create_tables(cluster: &ServerCluster) -> Self {
        let mut writer = Self { sql: cluster.connect().await, batch_counts: Default::default() };
        for (table, factor) in TABLES {
            writer.sql.run(&format!("CREATE TABLE {table} (time int NOT NULL, device int)")).await;
            let arguments = format!("'{table}', 'time', 'device', 3, replication_factor => {factor}");
            writer.sql.run(&format!("SELECT create_distributed_hypertable({arguments})")).await;
            writer.write(table).await;
        }
        writer.sql.wait_for(SHARES, &USUAL_SHARES).await;
        writer
    }

    async fn write(&mut self, table: &str) {
        self.sql.run(&format!("INSERT INTO {table} SELECT 0, n FROM generate_series(1, {DEVICES}) n")).await;
        self.batch_counts[TABLES.iter().position(|(name, _)| *name == table).unwrap()] += 1;
    }

    async fn write_until(&mut self, tables: &[&str], query: &str, expected: &[&str]) {
        let deadline = Instant::now() + PATIENCE;
        loop {
            let rows = self.sql.rows(query).await;
            if rows == expected {
                return;
            }
            assert!(Instant::now() < deadline, "{rows:?} instead of {expected:?}");
            for table in tables {
                self.write(table).await;
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }

    async fn check_rows(&self) {
        for ((table, _), batch_count) in TABLES.into_iter().zip(self.batch_counts) {
            let count = self.sql.one(&format!("SELECT count(*) FROM {table}")).await;
            assert_eq!(count, (batch_count * DEVICES).to_string(), "{table}");
        }
    }
}
