//! A rolling upgrade from an earlier release's real binary: all nodes go forward, back and forward again, one at a
//! time. Then the upgrade is finalized.

use std::net::SocketAddr;
use std::time::Duration;

use tokio::time::sleep;

use crate::history::{FaultRecord, seconds};
use crate::lab::{LabCluster, LabSession};
use crate::settings::{Nemesis, RunSettings};
use crate::workload::WorkloadClients;
use crate::{Error, describe};

/// Whether each pass over the nodes installs the new release.
const PASSES: [bool; 3] = [true, false, true];
/// Longest time between two acknowledged inserts of the probe.
const STALL_MAX_US: u64 = 1_000_000;
const PROBE_PAUSE: Duration = Duration::from_millis(50);
const PROBE_INSERT: &str = "INSERT INTO probe SELECT 0, key FROM generate_series(1, 24) key";

/// Upgrades the cluster, and adds a line to `stalls` whenever writes have waited too long.
pub async fn run(
    settings: &RunSettings,
    lab: &mut LabCluster,
    clients: &WorkloadClients,
    faults: &mut Vec<FaultRecord>,
    stalls: &mut Vec<String>,
) -> Result<(), Error> {
    let gateways = lab.gateways();
    let session = LabSession::open(gateways[0]).await?;
    session.strings("CREATE TABLE probe (time int NOT NULL, key int)").await?;
    let options = format!("chunk_time_interval => 1, replication_factor => {}", settings.copies);
    session.strings(&format!("SELECT create_hypertable('probe', 'time', 'key', 6, {options})")).await?;
    session.strings(PROBE_INSERT).await?;
    tokio::select! {
        upgraded = restart_all(settings, lab, clients, faults) => upgraded,
        () = probe(&gateways, clients, stalls) => Ok(()),
    }
}

/// Writes to all data nodes, again and again. The workload's own writes also wait for its DDL and its locks.
async fn probe(gateways: &[SocketAddr], clients: &WorkloadClients, stalls: &mut Vec<String>) {
    let mut last_us = clients.now_us();
    for gateway in gateways.iter().cycle() {
        let session = LabSession::open(*gateway).await.ok();
        while let Some(session) = &session
            && session.strings(PROBE_INSERT).await.is_ok()
        {
            let (before_us, now_us) = (last_us, clients.now_us());
            if now_us - before_us > STALL_MAX_US {
                stalls.push(format!("Stall: no insert from {:.1} s to {:.1} s", seconds(before_us), seconds(now_us)));
            }
            last_us = now_us;
            sleep(PROBE_PAUSE).await;
        }
        sleep(PROBE_PAUSE).await;
    }
}

/// Each mix of releases runs for an equal share of the planned time, so that the background tasks meet it.
async fn restart_all(
    settings: &RunSettings,
    lab: &mut LabCluster,
    clients: &WorkloadClients,
    faults: &mut Vec<FaultRecord>,
) -> Result<(), Error> {
    let mut nodes = lab.members();
    // One share each goes to the earlier release alone, and to the finalized cluster.
    let share = Duration::from_secs_f64(settings.minutes * 60.0 / (PASSES.len() * nodes.len() + 2) as f64);
    clients.wait_for_writes(0).await?;
    for is_next in PASSES {
        // The passes differ in which role goes first, and each way back meets other mixes than the way forth.
        nodes.rotate_left(1 + usize::from(!is_next));
        for &node in &nodes {
            sleep(share).await;
            let victims = format!("{} {}", lab.name(node), if is_next { "forward" } else { "back" });
            step(victims, clients, faults, lab.restart(node, is_next)).await?;
        }
    }
    step("finalize".to_owned(), clients, faults, lab.finalize_upgrade()).await?;
    sleep(share).await;
    Ok(())
}

/// Records a change of the cluster as a fault, and waits for the next write.
async fn step(
    victims: String,
    clients: &WorkloadClients,
    faults: &mut Vec<FaultRecord>,
    change: impl Future<Output = Result<(), Error>>,
) -> Result<(), Error> {
    let start_us = clients.now_us();
    println!("{:6.1} s  upgrade {victims}", seconds(start_us));
    let changed = change.await.map_err(|error| format!("during upgrade {victims}: {}", describe(&error)));
    let healed_us = clients.now_us();
    faults.push(FaultRecord { nemesis: Nemesis::Upgrade, victims, start_us, healed_us, recovered_us: healed_us });
    changed?;
    clients.wait_for_writes(healed_us).await
}
