//! A rolling upgrade from an earlier release's real binary: all nodes go forward, back and forward again, one at a
//! time. Then the upgrade is finalized, and each node restarts once more, now with all paths of the new release.
//! The workload's probes measure how long writes stall meanwhile.

use std::time::Duration;

use tokio::time::sleep;

use crate::history::{FaultRecord, seconds};
use crate::lab::LabCluster;
use crate::settings::{Nemesis, RunSettings};
use crate::workload::WorkloadClients;
use crate::{Error, describe};

/// Whether each pass over the nodes installs the new release.
const PASSES: [bool; 3] = [true, false, true];
/// Time for clients to finish their calls on an access node that they are told to leave.
const MOVE_TIME: Duration = Duration::from_secs(3);

/// Each mix of releases runs for an equal share of the planned time, so that the background tasks meet it.
pub async fn run(
    settings: &RunSettings,
    lab: &mut LabCluster,
    clients: &WorkloadClients,
    faults: &mut Vec<FaultRecord>,
) -> Result<(), Error> {
    let mut nodes = lab.members();
    // One share precedes each restart, and one follows the last.
    let restart_count = (PASSES.len() + 1) * nodes.len();
    let share = Duration::from_secs_f64(settings.minutes * 60.0 / (restart_count + 1) as f64);
    clients.wait_for_writes(0).await?;
    for is_next in PASSES {
        // The passes differ in which role goes first, and each way back meets other mixes than the way forth.
        nodes.rotate_left(1 + usize::from(!is_next));
        for turn in 0..nodes.len() {
            sleep(share.saturating_sub(MOVE_TIME)).await;
            // A leader of 0.2.0 can invite a successor that lacks an entry, and only later releases make up for that.
            if is_next && nodes[turn] == lab.leader().await? {
                let last_access_node = nodes.iter().rposition(|node| *node < lab.gateways().len());
                nodes.swap(turn, last_access_node.unwrap_or(turn));
            }
            let node = nodes[turn];
            // Clients leave an earlier access node first, since 0.2.0 can stop without releasing its last locks.
            let avoided = Some(node).filter(|node| is_next && *node < lab.gateways().len());
            clients.life.iter().for_each(|life| life.avoid_gateway(avoided));
            sleep(MOVE_TIME).await;
            let victims = format!("{} {}", lab.name(node), if is_next { "forward" } else { "back" });
            step(victims, clients, faults, lab.restart(node, is_next)).await?;
            clients.life.iter().for_each(|life| life.avoid_gateway(None));
        }
    }
    step("finalize".to_owned(), clients, faults, lab.finalize_upgrade()).await?;

    for node in nodes {
        sleep(share).await;
        step(format!("{} finalized", lab.name(node)), clients, faults, lab.restart(node, true)).await?;
    }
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
    // A restart returns only once all chunks have their replicas back.
    faults.push(FaultRecord { nemesis: Nemesis::Upgrade, victims, start_us, healed_us, recovered_us: healed_us });
    changed?;
    clients.wait_for_writes(healed_us).await
}
