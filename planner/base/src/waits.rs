//! The wait-for graph. Sessions wait for tables and advisory locks on access nodes, and for rows, keys and chunks on
//! data nodes. `pg_blocking_pids` shows these waits, and a wait for a table searches them for a deadlock.

use std::collections::{BTreeMap, BTreeSet};

use arrow::array::ListArray;
use arrow::datatypes::Int32Type;
use futures::future::try_join_all;
use meridian_proto::catalog::NodeState;
use meridian_proto::wire::{AdvisoryState, ListedTableLock};
use meridian_proto::{Rejection, wire};
use tokio::time::Instant;

use crate::advisory::conflict;
use crate::peers::{CALL_TIMEOUT, GatewayPeers};

/// A waiting session, and one that it waits for.
type Wait = (i32, i32);

/// For each session, the sessions whose locks it waits for.
pub async fn blockers(peers: &GatewayPeers, pids: Vec<Option<i32>>) -> Result<ListArray, Rejection> {
    let tables = peers.all_table_locks().await?;
    let others = [advisory_waits(peers).await?, row_waits(peers, &tables).await?].concat();
    let holders = by_waiter(tables.iter().flat_map(table_waits).chain(others));
    let holders_of = |pid: i32| holders.get(&pid).into_iter().flatten().copied().map(Some);
    Ok(ListArray::from_iter_primitive::<Int32Type, _, _>(pids.into_iter().map(|pid| pid.map(holders_of))))
}

/// The kind of lock that each waiting session waits for, as `wait_event` names it. A node that does not answer is left
/// out, since sessions are looked at most while something is wrong.
pub async fn wait_events(peers: &GatewayPeers) -> BTreeMap<i32, &'static str> {
    let tables = peers.all_table_locks().await.unwrap_or_default();
    let advisory = advisory_waits(peers).await.unwrap_or_default();
    let rows = transaction_waits(peers, &tables).await;
    let kinds =
        [("transactionid", rows), ("advisory", advisory), ("relation", tables.iter().flat_map(table_waits).collect())];
    kinds.into_iter().flat_map(|(kind, waits)| waits.into_iter().map(move |(waiter, _)| (waiter, kind))).collect()
}

/// The waits on data nodes, with one holder for each waiter. There are none while a data node does not answer.
pub async fn transaction_waits(peers: &GatewayPeers, tables: &[ListedTableLock]) -> Vec<Wait> {
    let holders = by_waiter(row_waits(peers, tables).await.unwrap_or_default().into_iter());
    holders.into_iter().filter_map(|(waiter, holders)| Some((waiter, *holders.first()?))).collect()
}

/// Whether a session's wait for a table is the latest such wait in a ring. So one session of each ring gives up.
/// The waits of a node that does not answer are found by a later search.
pub(crate) async fn is_deadlocked(peers: &GatewayPeers, pid: i32) -> bool {
    let tables = peers.all_table_locks().await.unwrap_or_default();
    let age = |listed: &ListedTableLock| (listed.asked_us, pid_of(listed));
    let Some(own) = tables.iter().filter(|lock| !lock.is_granted && pid_of(lock) == pid).map(age).max() else {
        return false;
    };
    let others = [advisory_waits(peers).await, row_waits(peers, &tables).await].map(Result::unwrap_or_default).concat();
    let holders = by_waiter(tables.iter().filter(|lock| age(lock) <= own).flat_map(table_waits).chain(others));
    let (mut reached, mut open) = (BTreeSet::new(), vec![pid]);
    while let Some(waiter) = open.pop() {
        open.extend(holders.get(&waiter).into_iter().flatten().copied().filter(|holder| reached.insert(*holder)));
    }
    reached.contains(&pid)
}

fn by_waiter(waits: impl Iterator<Item = Wait>) -> BTreeMap<i32, BTreeSet<i32>> {
    let mut holders: BTreeMap<i32, BTreeSet<i32>> = BTreeMap::new();
    // A session may wait for a lock of its previous transaction, which ends by itself.
    for (waiter, holder) in waits.filter(|(waiter, holder)| waiter != holder) {
        holders.entry(waiter).or_default().insert(holder);
    }
    holders
}

fn pid_of(listed: &ListedTableLock) -> i32 {
    listed.lock.as_ref().map_or(0, |lock| lock.pid)
}

fn table_waits(listed: &ListedTableLock) -> Vec<Wait> {
    listed.blockers.iter().map(|holder| (pid_of(listed), *holder)).collect()
}

async fn advisory_waits(peers: &GatewayPeers) -> Result<Vec<Wait>, Rejection> {
    let locks = peers.locks(peers.live(), None).await?;
    let (granted, waiting): (Vec<_>, Vec<_>) =
        locks.into_iter().partition(|lock| lock.state() == AdvisoryState::Granted);
    let mut pairs = Vec::new();
    for wanted in &waiting {
        pairs.extend(granted.iter().filter(|held| conflict(wanted, held)).map(|held| (wanted.pid, held.pid)));
    }
    Ok(pairs)
}

/// `tables` tells the transactions of jobs, whose sessions are not listed.
async fn row_waits(peers: &GatewayPeers, tables: &[ListedTableLock]) -> Result<Vec<Wait>, Rejection> {
    let (view, deadline) = (peers.cluster.catalog.current(), Instant::now() + CALL_TIMEOUT);
    let nodes: Vec<_> = view.data_nodes().filter(|node| node.state != NodeState::Dead).map(|node| node.id).collect();
    let answers = try_join_all(nodes.into_iter().map(|node| peers.cluster.waits(node, deadline))).await;
    let answers = answers.map_err(|error| error.rejection)?;
    let mut pids: BTreeMap<_, _> = tables.iter().map(|lock| ((lock.producer, lock.sequence), pid_of(lock))).collect();
    pids.extend(peers.sessions().await?.iter().map(|session| ((session.producer, session.sequence), session.pid)));
    let pid = |transaction: wire::Transaction| pids.get(&(transaction.producer, transaction.sequence)).copied();
    let mut pairs = Vec::new();
    for wait in answers.into_iter().flat_map(|answer| answer.waits) {
        let waiter = wait.waiter.and_then(pid);
        pairs.extend(wait.holders.into_iter().filter_map(|holder| waiter.zip(pid(holder))));
    }
    Ok(pairs)
}
