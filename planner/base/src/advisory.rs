//! Advisory locks: numbers that clients lock for purposes of their own, over all access nodes.
//!
//! A node stores the locks of its own sessions, so locks end with the node. A session first claims a key on its node,
//! then asks all other nodes. Of two sessions that do so at once, at least one sees the other's claim and steps back.
//!
//! A node that has long counted as dead is no longer asked. It may only be cut off, so before that time it ends its
//! sessions that hold locks.

mod table;

use std::collections::HashMap;
use std::time::Duration;

use meridian_cluster::{CatalogView, LockWait};
use meridian_proto::catalog::NodeState;
use meridian_proto::sqlstate::{DEADLOCK_DETECTED, OUT_OF_MEMORY};
pub use meridian_proto::wire::AdvisoryKey as Key;
use meridian_proto::wire::{AdvisoryLock, AdvisoryState, SignalSessionRequest};
use meridian_proto::{NodeId, Rejection};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};

pub(crate) use self::table::conflict;
use self::table::{AdvisoryLockEntry, AdvisoryLockTable, closes_cycle};
pub use self::table::{AdvisoryLockMode, AdvisoryRequest};
use crate::activity::ActivityRegistry;
use crate::error::SqlError;
use crate::peers::{GatewayPeers, access_nodes};

/// Time for which a node keeps its locks after the catalog last confirmed that it lives. It outlasts an election.
const LEASE: Duration = Duration::from_secs(8);
/// Pause between renewals of the lease, and the longest wait for one.
const RENEWAL: Duration = Duration::from_secs(1);
/// Time after which a dead node is no longer asked: its lease, and the two renewals in which it notices the end.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(10);
/// Bounds of the growing pause before other nodes are asked again.
const PAUSE_MIN: Duration = Duration::from_millis(4);
const PAUSE_MAX: Duration = Duration::from_millis(200);
/// Locks of one node: PostgreSQL's 64 for each of 1,000 connections.
const LOCKS_MAX: usize = 64_000;

#[derive(Debug, Default)]
pub struct AdvisoryLocks {
    table: Mutex<AdvisoryLockTable>,
    released: Notify,
    /// `None` for statements that are planned without a cluster.
    peers: Option<GatewayPeers>,
    /// The last time at which this node surely lived by the catalog.
    confirmed: Mutex<Option<Instant>>,
    dead_since: Mutex<HashMap<NodeId, Instant>>,
}

/// A request in the table. Dropping this withdraws the request unless it was granted.
struct AdvisoryRequestGuard<'a> {
    locks: &'a AdvisoryLocks,
    request: AdvisoryRequest,
    number: u64,
}

impl AdvisoryLocks {
    pub fn new(peers: GatewayPeers) -> Self {
        Self { peers: Some(peers), ..Self::default() }
    }

    /// Takes a lock. With [`LockWait::No`] it returns false if another session holds the lock, or a silent node may.
    /// The caller ends the wait at `lock_timeout`.
    ///
    /// # Errors
    /// 40P01 for a deadlock, 57P03 without a quorum.
    pub async fn lock(&self, request: AdvisoryRequest, wait: LockWait) -> Result<bool, SqlError> {
        let entered = self.enter(request)?;
        let started = Instant::now();
        let mut pause = PAUSE_MIN;
        let mut search_at = None;
        loop {
            // Created before the attempt, so that no release is missed.
            let released = self.released.notified();
            match entered.attempt().await? {
                AdvisoryState::Waiting => return Ok(true),
                AdvisoryState::Granted if wait == LockWait::No => return Ok(false),
                AdvisoryState::Granted | AdvisoryState::Claimed => {}
            }
            if let LockWait::Within(limits) = wait
                && Instant::now() >= search_at.unwrap_or(started + limits.deadlock_timeout)
            {
                self.check_deadlock(&request).await?;
                search_at = Some(Instant::now() + limits.search_period());
            }
            // A random pause parts two sessions that stepped back for each other.
            let _ = timeout(pause.mul_f64(rand::random()), released).await;
            pause = (pause * 2).min(PAUSE_MAX);
        }
    }

    fn enter(&self, request: AdvisoryRequest) -> Result<AdvisoryRequestGuard<'_>, SqlError> {
        let mut table = self.table.lock();
        if table.len() >= LOCKS_MAX {
            return Err(SqlError::new(
                OUT_OF_MEMORY,
                format!("an access node holds at most {LOCKS_MAX} advisory locks"),
            ));
        }
        Ok(AdvisoryRequestGuard { locks: self, request, number: table.add(request) })
    }

    async fn remote_conflict(&self, request: &AdvisoryRequest) -> Result<AdvisoryState, Rejection> {
        let Some(peers) = &self.peers else { return Ok(AdvisoryState::Waiting) };
        // The view is confirmed after the claim: a node that joins later sees the claim, an earlier one is asked.
        if !self.confirm(peers, LEASE).await? {
            return Ok(AdvisoryState::Granted);
        }
        let view = peers.cluster.catalog.current();
        let (mut others, forgotten) = (access_nodes(&view), self.forgotten(&view));
        // R42: a node that has stopped cleanly has ended its sessions.
        others.retain(|node| !(node.state == NodeState::Dead && node.flags.is_stopping));
        others.retain(|node| node.id != peers.node && !forgotten.contains(&node.id));
        let locks = peers.locks(others, Some(request.key)).await;
        Ok(locks.map_or(AdvisoryState::Granted, |locks| request.conflicting_state(&locks)))
    }

    async fn check_deadlock(&self, request: &AdvisoryRequest) -> Result<(), SqlError> {
        let Some(peers) = &self.peers else { return Ok(()) };
        let locks = peers.locks(peers.live(), None).await.unwrap_or_default();
        if closes_cycle(request, &locks) { Err(SqlError::new(DEADLOCK_DETECTED, "deadlock detected")) } else { Ok(()) }
    }

    /// The number of the latest request on this node. Numbers begin at 1.
    pub fn last_request(&self) -> u64 {
        self.table.lock().last_number()
    }

    /// Unlocks once. Returns whether the session had the lock from a request after the number `after`.
    pub fn unlock(&self, pid: i32, key: Key, is_shared: bool, after: u64) -> bool {
        let held = (pid, AdvisoryLockMode { is_shared, of_transaction: false }, AdvisoryState::Granted);
        let was_locked = self
            .table
            .lock()
            .remove(key, |entry| entry.number > after && (entry.request.pid, entry.request.mode, entry.state) == held);
        self.released.notify_waiters();
        was_locked
    }

    /// Releases all locks of a session, or only those of its transaction.
    pub fn end(&self, pid: i32, only_of_transaction: bool) {
        self.release(|AdvisoryLockEntry { request, .. }| {
            request.pid == pid && (request.mode.of_transaction || !only_of_transaction)
        });
    }

    /// Releases a session's own locks from requests after the number `after`, but not those of its transaction.
    pub fn unlock_all(&self, pid: i32, after: u64) {
        self.release(|entry| entry.number > after && entry.request.pid == pid && !entry.request.mode.of_transaction);
    }

    fn release(&self, is_chosen: impl Fn(&AdvisoryLockEntry) -> bool) {
        if self.table.lock().remove_all(is_chosen) {
            self.released.notify_waiters();
        }
    }

    /// The locks of this node with one key, or with all.
    pub fn list(&self, key: Option<Key>) -> Vec<AdvisoryLock> {
        self.table.lock().list(key)
    }

    /// Renews the lease while locks are held, and ends their sessions if it runs out. Runs until it is dropped.
    pub async fn keep_lease(&self, activity: &ActivityRegistry) {
        let Some(peers) = &self.peers else { return };
        loop {
            sleep(RENEWAL).await;
            let view = peers.cluster.catalog.current();
            self.forgotten(&view);
            let held = self.granted();
            if held.is_empty() {
                continue;
            }
            if self.has_lost_lease(&view) {
                for pid in held {
                    tracing::warn!(pid, "advisory lock lease expired; terminating session");
                    activity.signal(&SignalSessionRequest { pid, terminates: true, secret: None });
                }
            } else if let Err(error) = self.confirm(peers, RENEWAL).await {
                tracing::debug!(%error, "could not renew the lease of advisory locks");
            }
        }
    }

    fn granted(&self) -> Vec<i32> {
        self.list(None).iter().filter(|lock| lock.state() == AdvisoryState::Granted).map(|lock| lock.pid).collect()
    }

    /// Whether locks are held that another node may have granted again.
    fn has_lost_lease(&self, view: &CatalogView) -> bool {
        let is_over = self.confirmed.lock().is_none_or(|at| at.elapsed() > LEASE);
        is_over && access_nodes(view).len() > 1 && !self.granted().is_empty()
    }

    /// Renews the lease if this node lives by the newest catalog. A lost lease stays lost until its locks are gone.
    async fn confirm(&self, peers: &GatewayPeers, wait: Duration) -> Result<bool, Rejection> {
        let started = Instant::now();
        let view = peers.cluster.confirmed_view(started + wait).await?;
        let lives = view.node(peers.node).is_some_and(|node| node.state != NodeState::Dead);
        let is_renewed = lives && !self.has_lost_lease(&view);
        if is_renewed {
            let mut confirmed = self.confirmed.lock();
            *confirmed = Some(started).max(*confirmed);
        }
        Ok(is_renewed)
    }

    /// Notes the dead nodes of `view`, and returns those whose leases have ended.
    fn forgotten(&self, view: &CatalogView) -> Vec<NodeId> {
        let mut since = self.dead_since.lock();
        let dead = access_nodes(view).into_iter().filter(|node| node.state == NodeState::Dead);
        *since = dead.map(|node| (node.id, since.get(&node.id).copied().unwrap_or_else(Instant::now))).collect();
        since.iter().filter(|(_, since)| since.elapsed() >= FORGOTTEN_AFTER).map(|(node, _)| *node).collect()
    }
}

impl AdvisoryRequestGuard<'_> {
    /// Takes the lock if nothing but waiting requests conflict with it. Returns the obstacle.
    async fn attempt(&self) -> Result<AdvisoryState, Rejection> {
        let Self { locks, request, number } = *self;
        {
            let mut table = locks.table.lock();
            match request.conflicting_state(&table.list(Some(request.key))) {
                AdvisoryState::Waiting => table.set(request.key, number, AdvisoryState::Claimed),
                obstacle => return Ok(obstacle),
            }
        }
        let obstacle = locks.remote_conflict(&request).await?;
        let state = if obstacle == AdvisoryState::Waiting { AdvisoryState::Granted } else { AdvisoryState::Waiting };
        locks.table.lock().set(request.key, number, state);
        Ok(obstacle)
    }
}

impl Drop for AdvisoryRequestGuard<'_> {
    fn drop(&mut self) {
        let mut table = self.locks.table.lock();
        table.remove(self.request.key, |entry| entry.number == self.number && entry.state != AdvisoryState::Granted);
    }
}
