//! Values of sequences. A gateway reserves them in ranges that grow with their use, so that few rows wait for the
//! catalog. Values that are left when it stops are lost, and so are those that it holds when another gateway runs
//! `setval`.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use meridian_cluster::Cluster;
use meridian_proto::catalog::NodeRole;
use meridian_proto::command::{CommandReply, MetaCommand};
use meridian_proto::object::{ObjectKind, SchemaObject, Sequence, SequenceRange};
use meridian_proto::pending_ddl::pending_ddl_of;
use meridian_proto::sqlstate::{INTERNAL_ERROR, SEQUENCE_GENERATOR_LIMIT_EXCEEDED};
use meridian_proto::transfer::LAST_RESTORE;
use meridian_proto::{CatalogVersion, NodeId, Rejection};
use parking_lot::{Mutex, MutexGuard};
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::time::Instant;

use crate::error::SqlError;
use crate::supervision::block_on;

/// Maximum wait for the meta group.
const META_TIMEOUT: Duration = Duration::from_secs(15);
/// Minimum number of values that are reserved at once.
const RANGE_MIN: u64 = 32;
/// Largest range that is reserved ahead: at a million rows a second, one entry of the catalog a second.
const RANGE_MAX: u64 = 1 << 20;
/// A range is at most this part of the values that were used before it. So a restart loses only that share.
const USE_DIVISOR: u64 = 8;
/// A range is at most this part of all values of its sequence, since other gateways must find some too.
const CAPACITY_DIVISOR: u64 = 1024;
/// A sequence whose range has lasted this long starts again with small ones.
const IDLE_AFTER: Duration = Duration::from_secs(60);

#[derive(Default)]
pub struct SequenceCache {
    /// The cluster, with the runtime for its asynchronous calls. `None` without a catalog to ask.
    catalog: Option<(Cluster, Handle)>,
    /// This access node; `None` without a catalog.
    node: Option<NodeId>,
    /// Calls of [`Self::store`] so far.
    stored_count: AtomicU64,
    inner: Mutex<Inner>,
}

#[derive(Default)]
struct Inner {
    ranges: HashMap<u32, SequenceRange>,
    /// The recent use of each sequence. Its lock is held during a reservation, so that no range replaces another.
    uses: HashMap<u32, Arc<tokio::sync::Mutex<SequenceUse>>>,
    /// Sequences of open transactions, which the catalog does not know yet.
    pending: HashMap<u32, Sequence>,

    /// Last value that a session got from a sequence, by session and sequence.
    given: HashMap<(i32, u32), i64>,
    last: HashMap<i32, u32>,
    /// The lock under which a session takes values. A plan's partitions run at once, and `given` must be the newest.
    session_locks: HashMap<i32, Arc<tokio::sync::Mutex<()>>>,
    /// The last restore and the last `setval` of each other access node, when the ranges were reserved.
    recalls: Vec<String>,
    /// The catalog version that `recalls` was read from.
    version: CatalogVersion,
    /// The number of times that ranges were discarded because their sequences may have moved.
    discard_count: u64,
}

/// The use of a sequence by this gateway, from which the size of its next range follows.
#[derive(Default)]
struct SequenceUse {
    /// Values that were reserved since the sequence was last idle or discarded.
    count: u64,
    last_reserved: Option<Instant>,
    /// [`Inner::discard_count`] at the last reservation.
    discard_count: u64,
}

impl std::fmt::Debug for SequenceCache {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Sequences")
    }
}

impl SequenceCache {
    pub fn new(cluster: Cluster, node: NodeId) -> Self {
        Self {
            catalog: Handle::try_current().ok().map(|runtime| (cluster, runtime)),
            node: Some(node),
            ..Self::default()
        }
    }

    /// The next `count` values of a sequence, for a session.
    pub fn next(&self, session: i32, oid: u32, count: usize) -> Result<Vec<i64>, SqlError> {
        let session_lock = Arc::clone(self.lock().session_locks.entry(session).or_default());
        let _serial = session_lock.try_lock().or_else(|_| block_on(session_lock.lock()))?;
        self.notice_recalls();
        let mut values = Vec::with_capacity(count);
        while values.len() < count {
            let missing = (count - values.len()) as u64;
            let range = self.lock().take(oid, missing);
            let range = match range {
                Some(range) => range?,
                None => self.reserve(oid, missing)?,
            };
            values.extend((0..range.count).map(|number| range.first + range.increment * number as i64));
        }
        if let Some(last) = values.last() {
            let mut inner = self.lock();
            inner.given.insert((session, oid), *last);
            inner.last.insert(session, oid);
        }
        Ok(values)
    }

    /// The last value that the session got from a sequence, or from any.
    pub fn current(&self, session: i32, oid: Option<u32>) -> Option<i64> {
        let inner = self.lock();
        let oid = oid.or_else(|| inner.last.get(&session).copied())?;
        inner.given.get(&(session, oid)).copied()
    }

    /// Stores a sequence with its new position. The same entry makes the other access nodes discard their ranges.
    pub fn store(&self, sequence: SchemaObject) -> Result<(), SqlError> {
        let deadline = Instant::now() + META_TIMEOUT;
        let shared_by = self.node.filter(|_| pending_ddl_of(&sequence.namespace).is_none());
        let (Some((cluster, _)), Some(node)) = (&self.catalog, shared_by) else {
            return self.propose(MetaCommand::AlterObject(sequence), deadline).map(drop);
        };
        // The count tells calls at one version apart. A restart begins it again, and raises the version.
        let count = self.stored_count.fetch_add(1, Ordering::Relaxed);
        let value = Some(format!("{} {count}", cluster.catalog.current().version()));
        let recall = MetaCommand::SetSetting { name: last_setval(node), value };
        self.propose(MetaCommand::Batch(vec![MetaCommand::AlterObject(sequence), recall]), deadline).map(drop)
    }

    /// Restarts a sequence at `next`. Reserved values are discarded.
    pub fn restart(&self, session: i32, oid: u32, next: Option<i64>, current: Option<i64>) {
        let mut inner = self.lock();
        inner.ranges.remove(&oid);
        inner.discard_count += 1;
        if let Some(sequence) = inner.pending.get_mut(&oid) {
            sequence.next = next;
        }
        if let Some(current) = current {
            inner.given.insert((session, oid), current);
        }
    }

    /// Applies new options. Reserved values are discarded unless they still fit.
    pub fn alter(&self, oid: u32, sequence: &Sequence) {
        let mut inner = self.lock();
        let fits = |range: &SequenceRange| {
            let last = range.first + range.increment * (range.count as i64 - 1);
            range.increment == sequence.increment
                && [range.first, last].iter().all(|end| (sequence.min..=sequence.max).contains(end))
        };
        inner.ranges.retain(|sequence, range| *sequence != oid || fits(range));
        if let Some(pending) = inner.pending.get_mut(&oid) {
            *pending = Sequence {
                next: pending.next.filter(|next| (sequence.min..=sequence.max).contains(next)),
                ..sequence.clone()
            };
        }
    }

    pub fn end_session(&self, session: i32) {
        let mut inner = self.lock();
        inner.session_locks.remove(&session);
        if inner.last.remove(&session).is_some() {
            inner.given.retain(|(owner, _), _| *owner != session);
        }
    }

    /// Adds a sequence that the catalog does not know yet.
    pub fn begin_pending(&self, oid: u32, sequence: Sequence) {
        self.lock().pending.insert(oid, sequence);
    }

    /// Removes a sequence at the end of its transaction. Its final state is returned for the catalog.
    pub fn end_pending(&self, oid: u32) -> Option<Sequence> {
        let mut inner = self.lock();
        inner.ranges.remove(&oid);
        inner.pending.remove(&oid)
    }

    pub fn is_pending(&self, oid: u32) -> bool {
        self.lock().pending.contains_key(&oid)
    }

    /// Discards all ranges after another node's `setval`, and after a restore. A restore may bring back a dropped
    /// sequence with its OID, and the catalog then gives its values again.
    fn notice_recalls(&self) {
        let Some((cluster, _)) = &self.catalog else { return };
        let (view, mut inner) = (cluster.catalog.current(), self.lock());
        if view.version() <= inner.version {
            return;
        }
        let others = view.nodes().filter(|node| node.role == NodeRole::Access && Some(node.id) != self.node);
        let names = others.map(|node| last_setval(node.id)).chain([LAST_RESTORE.to_owned()]);
        let recalls: Vec<_> = names.filter_map(|name| view.setting(&name).map(str::to_owned)).collect();
        inner.version = view.version();
        if inner.recalls != recalls {
            inner.recalls = recalls;
            inner.ranges.clear();
            inner.discard_count += 1;
        }
    }

    /// Gets up to `count` values from the catalog, and reserves further ones. A range that a `setval` may have
    /// overtaken serves only this call.
    fn reserve(&self, oid: u32, count: u64) -> Result<SequenceRange, SqlError> {
        let deadline = Instant::now() + META_TIMEOUT;
        let shared_use = Arc::clone(self.lock().uses.entry(oid).or_default());
        let mut recent_use = shared_use.try_lock().or_else(|_| block_on(shared_use.lock()))?;
        // Another session may have reserved a range meanwhile.
        if let Some(taken) = self.lock().take(oid, count) {
            return taken;
        }

        let discard_count = self.lock().discard_count;
        let size = recent_use.pick_size(discard_count, Instant::now(), || self.capacity_of(oid));
        let mut range = self.allocate(oid, count.max(size), deadline)?;
        recent_use.count = recent_use.count.saturating_add(range.count);

        let (taken, mut inner) = (split_off(&mut range, count), self.lock());
        if range.count > 0 && inner.discard_count == discard_count {
            inner.ranges.insert(oid, range);
        }
        Ok(taken)
    }

    /// The number of values that a sequence can have; 0 if this node does not know it yet.
    fn capacity_of(&self, oid: u32) -> u64 {
        let Some((cluster, _)) = &self.catalog else { return 0 };
        let view = cluster.catalog.current();
        match view.objects().find(|object| object.oid == oid).map(|object| &object.kind) {
            Some(ObjectKind::Sequence(sequence)) => {
                sequence.max.abs_diff(sequence.min) / sequence.increment.unsigned_abs().max(1)
            }
            _ => 0,
        }
    }

    fn allocate(&self, oid: u32, count: u64, deadline: Instant) -> Result<SequenceRange, SqlError> {
        match self.propose(MetaCommand::AdvanceSequence { oid, count }, deadline)? {
            CommandReply::Sequence(range) => Ok(range),
            _ => Err(SqlError::new(INTERNAL_ERROR, "the catalog returned no sequence values")),
        }
    }

    /// Proposes a command and blocks until the catalog answers, since expressions are evaluated synchronously.
    fn propose(&self, command: MetaCommand, deadline: Instant) -> Result<CommandReply, SqlError> {
        let Some((cluster, runtime)) = self.catalog.clone() else {
            return Err(SqlError::new(INTERNAL_ERROR, "there is no catalog to ask for values"));
        };
        let (sender, receiver) = mpsc::channel();
        runtime.spawn(async move {
            // Fails if the caller was cancelled, when nobody needs the reply.
            let _ = sender.send(cluster.meta.propose(command, deadline).await);
        });
        let wait = || receiver.recv();
        let runs_tasks =
            Handle::try_current().is_ok_and(|runtime| runtime.runtime_flavor() == RuntimeFlavor::MultiThread);
        let answer = if runs_tasks { tokio::task::block_in_place(wait) } else { wait() };
        let stopping = |_| SqlError::from(Rejection::Unavailable("the node is stopping".to_owned()));
        Ok(answer.map_err(stopping)??.0)
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock()
    }
}

impl Inner {
    /// Takes up to `count` reserved values. `None` if more must be reserved first.
    fn take(&mut self, oid: u32, count: u64) -> Option<Result<SequenceRange, SqlError>> {
        if let Some(pending) = self.pending.get_mut(&oid) {
            let end =
                || SqlError::new(SEQUENCE_GENERATOR_LIMIT_EXCEEDED, "nextval: reached the last value of the sequence");
            return Some(pending.take(count).ok_or_else(end));
        }
        let range = self.ranges.get_mut(&oid)?;
        let taken = split_off(range, count);
        if range.count == 0 {
            self.ranges.remove(&oid);
        }
        Some(Ok(taken))
    }
}

impl SequenceUse {
    /// The size of the range that is reserved at `now`. Discarded values were not used, so they start the count anew.
    fn pick_size(&mut self, discard_count: u64, now: Instant, capacity: impl FnOnce() -> u64) -> u64 {
        let was_idle = self.last_reserved.is_none_or(|last| now.duration_since(last) > IDLE_AFTER);
        if was_idle || discard_count != self.discard_count {
            self.count = 0;
        }
        self.last_reserved = Some(now);
        self.discard_count = discard_count;

        let size = self.count / USE_DIVISOR;
        if size <= RANGE_MIN {
            return RANGE_MIN;
        }
        size.min(capacity() / CAPACITY_DIVISOR).clamp(RANGE_MIN, RANGE_MAX)
    }
}

/// Takes up to `count` values from the start of a range.
fn split_off(range: &mut SequenceRange, count: u64) -> SequenceRange {
    let taken = SequenceRange { count: count.min(range.count), ..*range };
    range.first = range.first.wrapping_add(range.increment.wrapping_mul(taken.count as i64));
    range.count -= taken.count;
    taken
}

/// The setting that changes with each `setval` of an access node. One for each sequence would outlive the sequence.
fn last_setval(node: NodeId) -> String {
    format!("setval.last.{}", node.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reserves ranges until `total` values are used, and returns their sizes.
    fn sizes_for(recent_use: &mut SequenceUse, now: Instant, capacity: u64, total: u64) -> Vec<u64> {
        let mut sizes = Vec::new();
        while recent_use.count < total {
            let size = recent_use.pick_size(0, now, || capacity);
            recent_use.count += size;
            sizes.push(size);
        }
        sizes
    }

    #[test]
    fn ranges_grow_with_use_unless_the_sequence_is_small() {
        let sizes = sizes_for(&mut SequenceUse::default(), Instant::now(), u64::MAX, 20_000_000);
        assert_eq!(sizes[..9], [RANGE_MIN; 9]);
        assert_eq!(sizes.last(), Some(&RANGE_MAX));
        assert!(sizes.len() < 120, "{} reservations", sizes.len());

        let small = sizes_for(&mut SequenceUse::default(), Instant::now(), 32_767, 30_000);
        assert!(small.iter().all(|size| *size == RANGE_MIN));
    }

    #[test]
    fn ranges_shrink_after_a_pause_and_after_a_discard() {
        let start = Instant::now();
        for (discard_count, now) in [(0, start + 2 * IDLE_AFTER), (1, start)] {
            let mut recent_use = SequenceUse::default();
            sizes_for(&mut recent_use, start, u64::MAX, 100_000);
            assert_eq!(recent_use.pick_size(discard_count, now, || u64::MAX), RANGE_MIN);
        }
    }
}
