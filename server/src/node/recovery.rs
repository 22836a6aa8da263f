//! The start of a process that a recovery of the meta group has touched (R29). Behind a new fence its data node stays
//! closed. Once it is directed, it talks only to access nodes of the new group, whatever its configuration names.

use std::collections::BTreeSet;
use std::os::unix::process::CommandExt;
use std::time::Duration;

use futures::stream::{FuturesUnordered, StreamExt};
use meridian_cluster::MetaClient;
use meridian_datanode::RecoveryService;
use meridian_proto::catalog::NodeRole;
use meridian_proto::wire;

use super::Node;
use super::access::AccessRole;
use super::data_directory::LockedDataDirectory;
use crate::config::ProcessRole;
use crate::failure::CommandFailure;

/// Longest wait for the answer of one access node.
const ASK_TIMEOUT: Duration = Duration::from_secs(2);

/// Pause between two rounds of questions.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Reads the directory's fence. Behind a new one, a process with both roles loses its access node.
pub fn open(directory: &LockedDataDirectory, role: ProcessRole) -> Result<RecoveryService, CommandFailure> {
    let leave_group = |generation| directory.set_member_aside(generation).map_err(|failure| failure.to_string());
    RecoveryService::open(&directory.data(), role.has_access(), leave_group).map_err(CommandFailure::failed)
}

/// Waits until the process must start again. One without a data node never must.
pub async fn fence_changed(recovery: Option<RecoveryService>) {
    match recovery {
        Some(recovery) => recovery.fence_changed().await,
        None => std::future::pending().await,
    }
}

pub fn is_recovered(node: &Node) -> bool {
    node.recovery.as_ref().is_some_and(|recovery| recovery.fence_at_start().group.is_some())
}

/// Returns when the node may start its roles, and sets the access nodes that it joins.
pub async fn pass_fence(node: &mut Node) -> Result<(), CommandFailure> {
    let Some(recovery) = node.recovery.clone() else { return Ok(()) };
    let fence = recovery.fence_at_start();
    if fence.is_waiting() {
        return wait_behind_fence(node).await;
    }
    let Some(group) = &fence.group else { return Ok(()) };
    // An access node of the directory is of the new group, and knows the others.
    if node.directory.has_access_node()? {
        return Ok(());
    }
    node.waits_for(&format!("the recovered meta group, which was founded at {}", group.address));
    let view = recovery.stored_view().await.unwrap_or_default();
    let listed = view.nodes().filter(|known| known.role == NodeRole::Access).map(|known| known.address.clone());
    let candidates: BTreeSet<String> = listed.chain(node.config.join.clone()).chain([group.address.clone()]).collect();
    let meta = MetaClient::new(node.channels.clone(), Vec::new());
    loop {
        let calls = candidates.iter().map(|address| group_at(&meta, address, &fence.cluster_id, group.version));
        let mut found = calls.collect::<FuturesUnordered<_>>().filter_map(std::future::ready);
        if let Some(addresses) = found.next().await {
            node.config.join = addresses;
            return Ok(());
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

/// Returns only with a failure. An access node of the process joins nobody, but may found the new group.
async fn wait_behind_fence(node: &mut Node) -> Result<(), CommandFailure> {
    if node.config.role.has_access() {
        node.config.join.clear();
        node.access = Some(AccessRole::start(node).await?);
    }
    node.waits_for("`meridian cluster recover` to finish; repeat it if it was interrupted");
    Err(node.failed().await)
}

/// The access nodes that the one at `address` knows, if its group has reached the recovered catalog's `version`.
async fn group_at(meta: &MetaClient, address: &str, cluster_id: &str, version: u64) -> Option<Vec<String>> {
    let mut client = meta.client(address);
    let status = tokio::time::timeout(ASK_TIMEOUT, client.status(wire::StatusRequest::default())).await;
    let status = status.ok()?.ok()?.into_inner();
    let others = status.members.into_iter().map(|member| member.address).filter(|other| other != address);
    let is_recovered = status.cluster_id == cluster_id && status.catalog_version >= version;
    is_recovered.then(|| std::iter::once(address.to_owned()).chain(others).collect())
}

/// Replaces the process by a new start of its program, under the same process id. Returns only if that fails.
pub fn restart() -> CommandFailure {
    let error = match std::env::current_exe() {
        Ok(program) => std::process::Command::new(program).args(std::env::args_os().skip(1)).exec(),
        Err(error) => error,
    };
    CommandFailure::failed(format!(
        "the recovery needs a new start of this node, which has failed: {error}; start it again"
    ))
}
