//! Locks on whole tables, over all access nodes (R32).
//!
//! A weak lock, such as every writer's, is an entry in the memory of its session's node. A strong lock is also in its
//! transaction's pending DDL, where all nodes see it. Requests queue by catalog version. A weak one waits for the
//! strong ones in its node's view. A strong one asks each node, once that node knows it, for earlier weak ones.
//!
//! A drop of chunks waits for the holders of ACCESS SHARE, such as a dump. It joins no queue, so writers go on. The
//! CONCURRENTLY forms of the statements on indexes wait for a table's present holders in the same way.

use std::collections::{BTreeSet, HashMap};
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::time::Duration;

use futures::future::join_all;
use meridian_cluster::{CatalogView, LockWait};
use meridian_proto::catalog::{Node, NodeState};
use meridian_proto::sqlstate::{DEADLOCK_DETECTED, LOCK_NOT_AVAILABLE};
use meridian_proto::table_lock::{LockMode, TableLock};
use meridian_proto::{CatalogVersion, NodeId, Rejection, TableId, TransactionId, wire};
use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;
use tracing::debug;

use crate::error::SqlError;
use crate::peers::{CALL_TIMEOUT, CONNECTION_BITS, GatewayPeers, access_nodes, pid_bits};
use crate::waits::is_deadlocked;

/// Bounds of the growing pause after which a request looks again. A new catalog version ends the pause.
const PAUSE_MIN: Duration = Duration::from_millis(2);
const PAUSE_MAX: Duration = Duration::from_millis(100);

static NUMBERS: AtomicU64 = AtomicU64::new(0);

/// The requests of this node's sessions.
pub struct TableLocks {
    peers: GatewayPeers,
    sessions: Mutex<HashMap<i32, Requests>>,
    unlisted_count: AtomicU32,
}

#[derive(Default)]
struct Requests {
    by_table: HashMap<TableId, Vec<Entry>>,
    /// The session's transaction on the data nodes.
    writes: Option<TransactionId>,
}

struct Entry {
    lock: TableLock,
    requested_us: i64,
    /// Sessions that the request waits for; `None` once it is granted.
    blockers: Option<Vec<i32>>,
}

/// The outcome of a lock wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LockWaitOutcome {
    Granted,
    /// Granted, although an access node could not be asked. Its writers must be fenced (R17).
    Unconfirmed,
    /// Rejected, since the request does not wait.
    Busy,
}

/// The locks that a request waits for.
enum Obstacles {
    /// Conflicting requests before it in the table's queue.
    Queue,
    /// ACCESS SHARE locks of other sessions, with the last ones that each access node has listed.
    Readers(HashMap<NodeId, Vec<TableLock>>),
    /// The conflicting weak locks that were granted when each access node first answered, as far as they still stand.
    Holders(HashMap<NodeId, Vec<TableLock>>),
}

/// A request that only this node knows. Dropping this withdraws the request unless it was granted.
struct LocalRequestGuard<'a>(&'a TableLocks, TableLock);

/// A number above those of all earlier requests, and below those of all later ones.
pub fn next_number() -> u64 {
    NUMBERS.fetch_add(1, Ordering::Relaxed)
}

impl TableLocks {
    pub fn new(peers: GatewayPeers) -> Self {
        Self { peers, sessions: Mutex::default(), unlisted_count: AtomicU32::new(0) }
    }

    /// A process number for a session without a client, such as a job's. No client has a negative one.
    pub fn unlisted_pid(&self) -> i32 {
        let number = 1 + self.unlisted_count.fetch_add(1, Ordering::Relaxed) % ((1 << CONNECTION_BITS) - 1);
        self.cut_pid() & !number.cast_signed()
    }

    /// The process number of this node's session that cuts periods. It is the unlisted one with the number 0.
    pub fn cut_pid(&self) -> i32 {
        !(pid_bits(self.peers.node) << CONNECTION_BITS).cast_signed()
    }

    pub fn holds(&self, pid: i32, table: TableId, mode: LockMode) -> bool {
        let sessions = self.sessions();
        sessions.get(&pid).is_some_and(|own| own.granted(table).any(|held| held.mode.covers(mode)))
    }

    /// Takes a weak lock. This sends no message unless a strong lock is in the way.
    pub async fn take(
        &self,
        pid: i32,
        table: TableId,
        mode: LockMode,
        wait: LockWait,
    ) -> Result<LockWaitOutcome, SqlError> {
        assert!(!mode.is_strong(), "a strong lock must be in the catalog");
        let (lock, is_granted) = self.add_request(pid, table, mode, true);
        if is_granted {
            return Ok(LockWaitOutcome::Granted);
        }

        let entered = LocalRequestGuard(self, lock);
        Box::pin(self.wait(&[entered.1], wait)).await
    }

    /// Waits as a writer for the strong locks on a table up to `place`, and takes nothing.
    pub async fn wait_behind(
        &self,
        pid: i32,
        table: TableId,
        place: CatalogVersion,
        wait: LockWait,
    ) -> Result<(), SqlError> {
        let entered = LocalRequestGuard(self, TableLock { place, ..self.enter(pid, table, LockMode::RowExclusive) });
        self.wait(&[entered.1], wait).await?;
        self.release(pid, |lock, _| lock.number == entered.1.number);
        Ok(())
    }

    /// Waits until no other session holds ACCESS SHARE on a table, and takes nothing.
    ///
    /// # Errors
    /// As [`Self::wait`].
    pub async fn wait_for_readers(
        &self,
        pid: i32,
        table: TableId,
        wait: LockWait,
    ) -> Result<LockWaitOutcome, SqlError> {
        // The request is never granted and never in the catalog. It shows the wait to the search for deadlocks.
        let entered = LocalRequestGuard(self, self.enter(pid, table, LockMode::AccessExclusive));
        self.wait_for(Obstacles::Readers(HashMap::new()), &[entered.1], wait).await
    }

    /// Waits for the end of the weak locks on a table that are granted now and conflict with `mode`, and takes nothing.
    /// Later requests are neither held up nor waited for.
    ///
    /// # Errors
    /// As [`Self::wait`].
    pub async fn wait_for_holders(
        &self,
        pid: i32,
        table: TableId,
        mode: LockMode,
        wait: LockWait,
    ) -> Result<LockWaitOutcome, SqlError> {
        // Other sessions would queue behind a weak request, but they see a strong one only in the catalog.
        assert!(mode.is_strong());
        let entered = LocalRequestGuard(self, self.enter(pid, table, mode));
        self.wait_for(Obstacles::Holders(HashMap::new()), &[entered.1], wait).await
    }

    /// Adds a request that is not granted yet.
    pub fn enter(&self, pid: i32, table: TableId, mode: LockMode) -> TableLock {
        self.add_request(pid, table, mode, false).0
    }

    /// With `may_grant`, a request is granted at once if its table has no strong lock. Also returns whether it was.
    fn add_request(&self, pid: i32, table: TableId, mode: LockMode, may_grant: bool) -> (TableLock, bool) {
        let requested_us = std::time::UNIX_EPOCH.elapsed().map_or(0, |now| now.as_micros() as i64);
        let mut sessions = self.sessions();
        // The view is read under the mutex: a request that a listing has missed knows the lock that asked for it.
        let view = self.peers.cluster.catalog.current();
        let mut strong = view.pending_ddls().flat_map(|pending_ddl| &pending_ddl.locks);
        let is_granted = may_grant && strong.all(|other| other.table != table);

        let lock = TableLock { table, mode, pid, number: next_number(), place: view.version() };
        let blockers = if is_granted { None } else { Some(Vec::new()) };
        let entry = Entry { lock, requested_us, blockers };
        sessions.entry(pid).or_default().by_table.entry(table).or_default().push(entry);
        (lock, is_granted)
    }

    /// Waits until entered requests of one session and mode can all be granted. Strong ones must be in the catalog.
    ///
    /// # Errors
    /// 55P03 and 40P01 as in PostgreSQL.
    pub async fn wait(&self, locks: &[TableLock], wait: LockWait) -> Result<LockWaitOutcome, SqlError> {
        self.wait_for(Obstacles::Queue, locks, wait).await
    }

    async fn wait_for(
        &self,
        mut obstacles: Obstacles,
        locks: &[TableLock],
        wait: LockWait,
    ) -> Result<LockWaitOutcome, SqlError> {
        let catalog = &self.peers.cluster.catalog;
        let mut started = Instant::now();
        let mut pause = PAUSE_MIN;
        let mut search_at = None;
        let mut is_suspected = false;
        loop {
            let view = catalog.current();
            let outcome = match &mut obstacles {
                Obstacles::Queue => Box::pin(self.attempt(&view, locks)).await?,
                Obstacles::Readers(known) => Box::pin(self.look_for_readers(&view, &locks[0], known)).await,
                Obstacles::Holders(known) => Box::pin(self.look_for_holders(&view, &locks[0], known)).await,
            };
            if outcome != LockWaitOutcome::Busy {
                return Ok(outcome);
            }

            let next_version = CatalogVersion(view.version().0 + 1);
            let waits_for_cut = !is_cut_pid(locks[0].pid) && locks.iter().any(|lock| is_being_cut(&view, lock.table));
            let LockWait::Within(limits) = wait else {
                if !waits_for_cut || !matches!(obstacles, Obstacles::Queue) {
                    return Ok(outcome);
                }
                let _ = catalog.wait_for(next_version, Instant::now() + PAUSE_MAX).await;
                continue;
            };
            if waits_for_cut {
                started = Instant::now();
            } else if wait.has_timed_out(started.elapsed()) {
                return Err(SqlError::new(LOCK_NOT_AVAILABLE, "canceling statement due to lock timeout"));
            }

            if Instant::now() >= search_at.unwrap_or(started + limits.deadlock_timeout) {
                let was_suspected = is_suspected;
                is_suspected = Box::pin(is_deadlocked(&self.peers, locks[0].pid)).await;
                // A listed wait may have ended a pause ago, so a ring counts only when it is found twice.
                if was_suspected && is_suspected {
                    return Err(SqlError::new(DEADLOCK_DETECTED, "deadlock detected"));
                }
                search_at = Some(Instant::now() + if is_suspected { 2 * PAUSE_MAX } else { limits.search_period() });
            }
            let _ = catalog.wait_for(next_version, Instant::now() + pause).await;
            pause = (pause * 2).min(PAUSE_MAX);
        }
    }

    async fn attempt(&self, view: &CatalogView, locks: &[TableLock]) -> Result<LockWaitOutcome, Rejection> {
        let Some(first) = locks.first() else { return Ok(LockWaitOutcome::Granted) };
        let strong = || view.pending_ddls().flat_map(|pending_ddl| &pending_ddl.locks);
        if first.mode.is_strong() && !strong().any(|listed| listed == first) {
            return Err(Rejection::Aborted("its access node was declared dead".to_owned()));
        }
        let (mut blockers, mut outcome) = (self.blockers(locks, strong()), LockWaitOutcome::Granted);
        if blockers.is_empty() && first.mode.conflicts(LockMode::RowExclusive) {
            let (nodes, tables) = (access_nodes(view), locks.iter().map(|lock| lock.table).collect::<Vec<_>>());
            let answers = join_all(nodes.iter().map(|node| self.weak_locks_on(node, &tables, first))).await;
            blockers = self.blockers(locks, answers.iter().flatten().flatten());
            outcome = if answers.contains(&None) { LockWaitOutcome::Unconfirmed } else { outcome };
        }
        let mut sessions = self.sessions();
        let own = sessions.entry(first.pid).or_default();
        for lock in locks {
            let entries = own.by_table.get_mut(&lock.table).into_iter().flatten();
            for entry in entries.filter(|entry| entry.lock.number == lock.number) {
                entry.lock = *lock;
                entry.blockers = (!blockers.is_empty()).then(|| blockers.iter().copied().collect());
            }
        }
        Ok(if blockers.is_empty() { outcome } else { LockWaitOutcome::Busy })
    }

    async fn look_for_readers(
        &self,
        view: &CatalogView,
        request: &TableLock,
        known: &mut HashMap<NodeId, Vec<TableLock>>,
    ) -> LockWaitOutcome {
        let nodes = self.living_nodes(view);
        known.retain(|id, _| nodes.iter().any(|node| node.id == *id));

        // One lost answer must not end a dump of hours, so a silent node keeps its readers until it is dead.
        let tables = [request.table];
        let answers = join_all(nodes.iter().map(|node| self.weak_locks_on(node, &tables, request))).await;
        known.extend(nodes.iter().zip(answers).filter_map(|(node, locks)| Some((node.id, locks?))));

        let readers = known.values().flatten().filter(|lock| lock.mode == LockMode::AccessShare);
        let pids: BTreeSet<i32> = readers.map(|lock| lock.pid).collect();
        self.note_blockers(request, &pids)
    }

    async fn look_for_holders(
        &self,
        view: &CatalogView,
        request: &TableLock,
        known: &mut HashMap<NodeId, Vec<TableLock>>,
    ) -> LockWaitOutcome {
        let nodes = self.living_nodes(view);
        known.retain(|id, _| nodes.iter().any(|node| node.id == *id));

        let tables = [request.table];
        let answers = join_all(nodes.iter().map(|node| self.requests_on(node, &tables, request))).await;
        for (node, answer) in nodes.iter().zip(answers) {
            let Some(mut listed) = answer else { continue };

            // A request that is not granted may be waiting for this very session.
            listed.retain(|listed| listed.is_granted);
            let mut held = weak_locks_of_others(listed, request.pid);
            held.retain(|lock| lock.mode.conflicts(request.mode));
            if let Some(earlier) = known.get(&node.id) {
                held.retain(|lock| earlier.contains(lock));
            }
            known.insert(node.id, held);
        }

        let pids: BTreeSet<i32> = known.values().flatten().map(|lock| lock.pid).collect();
        self.note_blockers(request, &pids)
    }

    /// The access nodes whose sessions may still hold locks.
    fn living_nodes(&self, view: &CatalogView) -> Vec<Arc<Node>> {
        let mut nodes = access_nodes(view);
        nodes.retain(|node| node.state != NodeState::Dead || node.id == self.peers.node);
        nodes
    }

    /// Shows the search for deadlocks whom a request outside of the queue waits for.
    fn note_blockers(&self, request: &TableLock, pids: &BTreeSet<i32>) -> LockWaitOutcome {
        let mut sessions = self.sessions();
        let entries = sessions.get_mut(&request.pid).and_then(|own| own.by_table.get_mut(&request.table));
        for entry in entries.into_iter().flatten().filter(|entry| entry.lock == *request) {
            entry.blockers = Some(pids.iter().copied().collect());
        }
        if pids.is_empty() { LockWaitOutcome::Granted } else { LockWaitOutcome::Busy }
    }

    /// The sessions whose requests among `others` block one of `locks`.
    fn blockers<'a>(&self, locks: &[TableLock], others: impl Iterator<Item = &'a TableLock>) -> BTreeSet<i32> {
        let mut others = others.peekable();
        if others.peek().is_none() {
            return BTreeSet::new();
        }
        let wanted: HashMap<TableId, &TableLock> = locks.iter().map(|lock| (lock.table, lock)).collect();
        let sessions = self.sessions();
        let is_blocking = |other: &&TableLock| {
            wanted.get(&other.table).is_some_and(|lock| {
                let held = sessions.get(&lock.pid).into_iter().flat_map(|own| own.granted(lock.table));
                blocks_request(other, lock, held)
            })
        };
        others.filter(is_blocking).map(|other| other.pid).collect()
    }

    /// The weak requests of other sessions on a node that knows `asker`; `None` if the node does not tell.
    async fn weak_locks_on(&self, node: &Node, tables: &[TableId], asker: &TableLock) -> Option<Vec<TableLock>> {
        let listed = self.requests_on(node, tables, asker).await?;
        Some(weak_locks_of_others(listed, asker.pid))
    }

    /// All requests on a node that knows `asker`; `None` if the node does not tell.
    async fn requests_on(
        &self,
        node: &Node,
        tables: &[TableId],
        asker: &TableLock,
    ) -> Option<Vec<wire::ListedTableLock>> {
        let tables = tables.iter().map(|table| table.0).collect();
        let request = wire::ListTableLocksRequest { catalog_version: asker.place.0, tables };
        let listed = match node.state {
            _ if node.id == self.peers.node => self.list(&request).await,
            NodeState::Dead => return None,
            NodeState::Live | NodeState::Draining => self.peers.table_locks(node, request).await,
        };
        listed.inspect_err(|error| debug!(%error, "could not list a node's table locks")).ok()
    }

    /// The requests on this node, once it knows the catalog version of the question.
    pub async fn list(&self, request: &wire::ListTableLocksRequest) -> Result<Vec<wire::ListedTableLock>, Rejection> {
        let version = CatalogVersion(request.catalog_version);
        self.peers.cluster.catalog.wait_for(version, Instant::now() + CALL_TIMEOUT).await?;
        let (tables, mut listed) = (request.tables.iter().collect::<BTreeSet<_>>(), Vec::new());
        for own in self.sessions().values() {
            let requested = own.by_table.iter().filter(|(table, _)| tables.is_empty() || tables.contains(&table.0));
            listed.extend(requested.flat_map(|(_, entries)| entries).map(|entry| wire::ListedTableLock {
                lock: Some(entry.lock.into()),
                is_granted: entry.blockers.is_none(),
                asked_us: entry.requested_us,
                blockers: entry.blockers.clone().unwrap_or_default(),
                producer: own.writes.map_or(0, |id| id.producer.0),
                sequence: own.writes.map_or(0, |id| id.sequence.0),
            }));
        }
        Ok(listed)
    }

    /// Notes the session's transaction on the data nodes, so that the search for deadlocks can follow its waits.
    pub fn note_writes(&self, pid: i32, writes: TransactionId) {
        self.sessions().entry(pid).or_default().writes = Some(writes);
    }

    /// The numbers of a session's strong requests that are chosen. `is_chosen` is told whether a request is granted.
    pub fn strong_numbers(&self, pid: i32, is_chosen: impl Fn(&TableLock, bool) -> bool) -> Vec<u64> {
        let sessions = self.sessions();
        let entries = sessions.get(&pid).into_iter().flat_map(|own| own.by_table.values().flatten());
        let chosen =
            entries.filter(|entry| entry.lock.mode.is_strong() && is_chosen(&entry.lock, entry.blockers.is_none()));
        chosen.map(|entry| entry.lock.number).collect()
    }

    /// Forgets the chosen requests of a session. `is_chosen` is told whether a request is granted.
    pub fn release(&self, pid: i32, is_chosen: impl Fn(&TableLock, bool) -> bool) {
        if let Some(own) = self.sessions().get_mut(&pid) {
            own.by_table.retain(|_, entries| {
                entries.retain(|entry| !is_chosen(&entry.lock, entry.blockers.is_none()));
                !entries.is_empty()
            });
        }
    }

    /// Before the requests since `mark` are released: keeps them, weakened to ROW SHARE at most, on each table in which
    /// the session still `has_row_locks`. DDL would otherwise get the table and wait for those rows, and the session's
    /// next write would be a deadlock.
    pub fn keep_row_share(&self, pid: i32, mark: u64, has_row_locks: impl Fn(TableId) -> bool) {
        for (table, entries) in self.sessions().get_mut(&pid).into_iter().flat_map(|own| &mut own.by_table) {
            let strongest = |is_new: bool| {
                let granted = entries.iter().filter(|entry| entry.blockers.is_none());
                granted.filter(|entry| (entry.lock.number > mark) == is_new).map(|entry| entry.lock.mode).max()
            };
            // A request that has passed the queue under a strong lock must not outlive that lock.
            let is_weak = matches!(strongest(true), Some(LockMode::RowShare | LockMode::RowExclusive));
            if !is_weak || strongest(false) >= Some(LockMode::RowShare) || !has_row_locks(*table) {
                continue;
            }
            for Entry { lock, .. } in entries.iter_mut().filter(|entry| entry.blockers.is_none()) {
                lock.mode = lock.mode.min(LockMode::RowShare);
                lock.number = lock.number.min(mark);
            }
        }
    }

    /// Forgets all requests of a session whose transaction has ended.
    pub fn end(&self, pid: i32) {
        self.sessions().remove(&pid);
    }

    fn sessions(&self) -> MutexGuard<'_, HashMap<i32, Requests>> {
        self.sessions.lock()
    }
}

impl fmt::Debug for TableLocks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TableLocks").finish_non_exhaustive()
    }
}

impl Requests {
    fn granted(&self, table: TableId) -> impl Iterator<Item = &TableLock> {
        let entries = self.by_table.get(&table).into_iter().flatten();
        entries.filter(|entry| entry.blockers.is_none()).map(|entry| &entry.lock)
    }
}

impl Drop for LocalRequestGuard<'_> {
    fn drop(&mut self) {
        let Self(locks, lock) = self;
        if let Some(entries) = locks.sessions().get_mut(&lock.pid).and_then(|own| own.by_table.get_mut(&lock.table)) {
            entries.retain(|entry| entry.lock.number != lock.number || entry.blockers.is_none());
        }
    }
}

/// Whether `wanted` must wait for `other`. A session passes a request that conflicts with a lock that it has `held`:
/// that request waits for the session in any case.
fn blocks_request<'a>(other: &TableLock, wanted: &TableLock, mut held: impl Iterator<Item = &'a TableLock>) -> bool {
    // A weak request whose node knew a version is later than the strong ones of that version.
    let order = |lock: &TableLock| (lock.place, !lock.mode.is_strong());
    order(other) < order(wanted)
        && other.mode.conflicts(wanted.mode)
        && !held.any(|own| own == other || own.mode.conflicts(other.mode))
}

fn weak_locks_of_others(listed: Vec<wire::ListedTableLock>, pid: i32) -> Vec<TableLock> {
    let locks = listed.into_iter().filter_map(|listed| TableLock::try_from(listed.lock?).ok());
    locks.filter(|lock| !lock.mode.is_strong() && lock.pid != pid).collect()
}

/// Whether a cut has locked a table, or waits to. No user has asked for it, so neither NOWAIT nor `lock_timeout`
/// applies to it.
pub fn is_being_cut(view: &CatalogView, table: TableId) -> bool {
    let mut locks = view.pending_ddls().flat_map(|pending_ddl| &pending_ddl.locks);
    locks.any(|lock| lock.table == table && is_cut_pid(lock.pid))
}

fn is_cut_pid(pid: i32) -> bool {
    pid < 0 && pid.trailing_ones() >= CONNECTION_BITS
}

#[cfg(test)]
mod tests {
    use meridian_proto::table_lock::LockMode::{AccessExclusive, RowExclusive, RowShare, Share};

    use super::*;

    fn lock(mode: LockMode, place: u64) -> TableLock {
        TableLock { table: TableId(1), mode, pid: 1, number: place, place: CatalogVersion(place) }
    }

    #[test]
    fn of_two_conflicting_requests_exactly_one_waits() {
        for place in [4, 5, 6] {
            let (strong, weak) = (lock(Share, 5), lock(RowExclusive, place));
            assert_eq!(blocks_request(&strong, &weak, [].iter()), place >= 5);
            assert_eq!(blocks_request(&weak, &strong, [].iter()), place < 5);
        }
    }

    #[test]
    fn a_session_passes_only_requests_that_wait_for_it() {
        let (waiting, wanted) = (lock(Share, 5), lock(AccessExclusive, 6));
        assert!(!blocks_request(&waiting, &wanted, [lock(RowExclusive, 4)].iter()));
        assert!(blocks_request(&waiting, &wanted, [lock(RowShare, 4)].iter()));
        assert!(blocks_request(&waiting, &wanted, [lock(Share, 4)].iter()));
        assert!(!blocks_request(&waiting, &wanted, [waiting].iter()), "its own");
    }
}
