//! `pg_blocking_pids`: the waits for advisory locks on access nodes, and for rows, keys and chunks on data nodes.

use std::collections::{BTreeMap, BTreeSet};

use arrow::array::ListArray;
use arrow::datatypes::Int32Type;
use futures::future::try_join_all;
use meridian_proto::catalog::NodeState;
use meridian_proto::wire::AdvisoryState;
use meridian_proto::{Refusal, wire};
use tokio::time::Instant;

use crate::advisory::conflict;
use crate::peers::{CALL_TIMEOUT, Peers};

/// For each session, the sessions whose locks it waits for.
pub(super) async fn blockers(peers: &Peers, pids: Vec<Option<i32>>) -> Result<ListArray, Refusal> {
    let mut holders: BTreeMap<i32, BTreeSet<i32>> = BTreeMap::new();
    for (waiter, holder) in [advisory_waits(peers).await?, row_waits(peers).await?].concat() {
        holders.entry(waiter).or_default().insert(holder);
    }
    let of = |pid: i32| holders.get(&pid).into_iter().flatten().copied().map(Some);
    Ok(ListArray::from_iter_primitive::<Int32Type, _, _>(pids.into_iter().map(|pid| pid.map(of))))
}

async fn advisory_waits(peers: &Peers) -> Result<Vec<(i32, i32)>, Refusal> {
    let locks = peers.locks(peers.live(), None).await?;
    let (granted, waiting): (Vec<_>, Vec<_>) =
        locks.into_iter().partition(|lock| lock.state() == AdvisoryState::Granted);
    let mut pairs = Vec::new();
    for wanted in &waiting {
        pairs.extend(granted.iter().filter(|held| conflict(wanted, held)).map(|held| (wanted.pid, held.pid)));
    }
    Ok(pairs)
}

async fn row_waits(peers: &Peers) -> Result<Vec<(i32, i32)>, Refusal> {
    let (view, deadline) = (peers.cluster.catalog.current(), Instant::now() + CALL_TIMEOUT);
    let nodes: Vec<_> = view.data_nodes().filter(|node| node.state != NodeState::Dead).map(|node| node.id).collect();
    let answers = try_join_all(nodes.into_iter().map(|node| peers.cluster.waits(node, deadline))).await;
    let answers = answers.map_err(|error| error.refusal)?;
    let pids: BTreeMap<_, _> = peers.sessions().await?.iter().map(|of| ((of.producer, of.sequence), of.pid)).collect();
    let pid = |of: wire::Transaction| pids.get(&(of.producer, of.sequence)).copied();
    let mut pairs = Vec::new();
    for wait in answers.into_iter().flat_map(|answer| answer.waits) {
        let waiter = wait.waiter.and_then(pid);
        pairs.extend(wait.holders.into_iter().filter_map(|holder| waiter.zip(pid(holder))));
    }
    Ok(pairs)
}
