//! The pure core of one replica of a chunk: no I/O, clock or randomness. It decides what is appended and with which
//! commit timestamp, when a record is acknowledged, and which answer may be given when.
//!
//! The owner calls a method, carries out [`Replica::take_effects`], and applies each record that
//! [`Replica::acknowledge`] returns to its rows. Only those records are visible, may be flushed, and let a waiting
//! answer go. The shard and the simulation are the two owners.

mod invalidations;
mod log;
mod messages;
#[doc(hidden)]
pub mod planted;
mod requests;
mod role;

mod peers;
mod state;

mod intents;
mod replication;
mod transactions;

mod tier;

use std::collections::BTreeMap;
use std::sync::Arc;

use meridian_proto::replicas::{InSyncProposal, LogPosition, ReplicaSet};
use meridian_proto::{CatalogVersion, ChunkId, Epoch, Lsn, NodeId, Rejection, SchemaVersion, TransactionId, Ts};

use self::intents::IntentBounds;
use self::log::ChunkLog;
use self::peers::{PeerProgress, PeerTracker};
use self::planted::{EngineBug, is_planted};
use self::role::RoleEvent;
use crate::record::{LocalRecord, LogRecord, RecordBody, SpecBody};

pub use self::intents::ForeignIntents;
pub use self::invalidations::{InvalidatedRange, InvalidationLog};
pub use self::messages::{AppendRecords, LogProgress, OutboxEntry, PeerMessage, ReplicaEffect};
pub use self::peers::ReplicaLimits;
pub use self::requests::{
    CommitDecision, DecideTransaction, OutcomeQuery, ReplicaReply, ReplicaWrite, ResolveIntent, TransactionOutcome,
    UndoCommands, WriteAnswer, WriteMode,
};
pub use self::role::ReplicaRole;
pub(crate) use self::state::tombstone_of;
pub use self::state::{
    ANY_TIME, CommitRecord, CompressionRequest, DedupeEntry, IntentBatch, ReplicaState, WriteIntent,
};

pub struct Replica {
    chunk: ChunkId,
    node: NodeId,
    limits: ReplicaLimits,
    role: ReplicaRole,
    /// The newest known replicas. After a restart only their epoch is known.
    set: ReplicaSet,
    log: ChunkLog,
    state: ReplicaState,
    peers: PeerTracker,
    /// LSN and schema version of the last description that this primary appended.
    described: (Lsn, SchemaVersion),
    /// Greatest snapshot that was read here. It is not logged: a new primary asks the oracle for a value (R3).
    max_read: Ts,
    /// Bounds on the commit timestamps of write intents, as learned in this epoch.
    intents: BTreeMap<TransactionId, IntentBounds>,
    /// Whether the chunk is being dropped, so that nothing is written or committed any more (R14).
    is_retired: bool,
    /// Whether a peer has acknowledged records that this log lacks. Such a replica is never promoted again.
    is_outdated: bool,
    /// LSN at which a replayed log went on after a gap, until a cut voids that record.
    gap: Option<Lsn>,
    effects: Vec<ReplicaEffect>,
}

impl Replica {
    /// A fenced replica with the state of a manifest, or the empty one. `epoch` is the greatest that it has known.
    #[must_use]
    pub fn new(chunk: ChunkId, node: NodeId, limits: ReplicaLimits, epoch: Epoch, state: ReplicaState) -> Self {
        Self {
            chunk,
            node,
            limits,
            role: ReplicaRole::Fenced,
            set: ReplicaSet { epoch: epoch.max(state.position.epoch), ..ReplicaSet::default() },
            log: ChunkLog::new(state.position),
            described: (Lsn(0), state.schema_version),
            state,
            peers: PeerTracker::default(),
            max_read: Ts(0),
            intents: BTreeMap::new(),
            is_retired: false,
            is_outdated: false,
            gap: None,
            effects: Vec::new(),
        }
    }

    /// Takes a record that recovery found; true if it is pending now.
    pub fn replay(&mut self, record: &LogRecord) -> bool {
        self.set.epoch = self.set.epoch.max(record.epoch);
        let kept = match &record.body {
            RecordBody::Local(LocalRecord::Cut) => record.lsn,
            RecordBody::Local(LocalRecord::SpecV1(spec)) => {
                self.state.schema_version = self.state.schema_version.max(spec.schema.version);
                return false;
            }
            RecordBody::Local(LocalRecord::Removed | LocalRecord::Receiving) => return false,
            // A record replaces an earlier one with its LSN, even if a full disk refused the cut between them.
            _ => Lsn(record.lsn.0.saturating_sub(1)),
        };
        if kept > self.appended() {
            // The log file with the first records of a tail that was cut may be released already.
            self.gap.get_or_insert(record.lsn);
            return false;
        }
        self.gap = None;
        self.log.cut(kept.max(self.acknowledged()));
        let is_next = self.log.is_next(record);
        if is_next {
            self.log.push(record.clone());
            self.log.start_write(record);
            self.log.finish_write();
        }
        is_next
    }

    /// Rejects a replayed log with a gap.
    pub fn finish_replay(&self) -> Result<(), String> {
        let Some(lsn) = self.gap else { return Ok(()) };
        Err(format!("chunk {} goes on at position {lsn} after {}", self.chunk, self.appended()))
    }

    /// Acts by the catalog: takes the role that `set` gives this node, and as primary logs a newer schema. `max_read`
    /// is a timestamp that was asked for after the node had learned of the epoch (R3).
    pub fn configure(
        &mut self,
        set: &ReplicaSet,
        spec: &Arc<SpecBody>,
        max_read: Ts,
    ) -> Result<ReplicaReply<()>, Rejection> {
        if set.epoch < self.set.epoch {
            return Err(self.stale(set.epoch));
        }
        if set.epoch > self.set.epoch || self.role == ReplicaRole::Fenced {
            self.enter_epoch(set, spec)?;
        }
        if !self.role.leads() {
            return Ok(ReplicaReply::Done(()));
        }
        self.max_read = self.max_read.max(max_read);
        if spec.schema.version > self.described.1 {
            self.describe(spec);
        }
        Ok(self.step(self.described.0, ()))
    }

    fn enter_epoch(&mut self, set: &ReplicaSet, spec: &Arc<SpecBody>) -> Result<(), Rejection> {
        let event = match (set.is_led_by(self.node), set.lists(self.node)) {
            (true, _) => RoleEvent::Appointed,
            (false, true) => RoleEvent::Listed,
            (false, false) => RoleEvent::Unlisted,
        };
        if event == RoleEvent::Appointed {
            self.check_appointment(set, spec)?;
        }
        if self.role.leads() && event != RoleEvent::Appointed {
            self.reject_waiting("the chunk has another primary");
        } else if self.role.leads() && set.in_sync.len() < set.in_sync_min {
            self.reject_waiting("too few replicas are in sync");
        }
        self.set = set.clone();
        self.intents.clear();
        self.peers = PeerTracker::default();
        self.change_role(event);
        if event == RoleEvent::Appointed {
            self.promote(spec);
        }
        Ok(())
    }

    fn check_appointment(&self, set: &ReplicaSet, spec: &SpecBody) -> Result<(), Rejection> {
        if self.is_outdated {
            return Err(self.not_primary());
        }
        // R3: a peer may hold records of this epoch that the log here has lost. Their positions must not be reused.
        if set.epoch == self.set.epoch && !set.is_alone() && !is_planted(EngineBug::EpochReused) {
            return Err(self.not_primary());
        }
        let (requested, current) = (spec.schema.version, self.logged_schema_version());
        if requested < current { Err(Rejection::SchemaVersion { asked: requested, current }) } else { Ok(()) }
    }

    /// Promotion: appends the epoch's first record. Once that is acknowledged, the in-sync set has this log (R3).
    fn promote(&mut self, spec: &Arc<SpecBody>) {
        let end = self.log.end();
        if self.set.is_alone() && self.state.position == end && end.epoch == self.set.epoch {
            self.described = (end.lsn, self.state.schema_version);
            return self.change_role(RoleEvent::EpochAcknowledged);
        }
        let all =
            self.set.peers().map(|node| (node, PeerProgress { sent: end.lsn, ..PeerProgress::default() })).collect();
        self.peers =
            PeerTracker { all, first: end.lsn.next(), epoch_ends: self.log.epoch_ends(), ..PeerTracker::default() };
        self.describe(spec);
        if is_planted(EngineBug::ServesUnaligned) {
            self.log.confirm(self.peers.first);
        }
    }

    fn describe(&mut self, spec: &Arc<SpecBody>) {
        self.described = (self.append(RecordBody::Spec(Arc::clone(spec))), spec.schema.version);
    }

    /// Notes that the oldest record of a [`ReplicaEffect::ChunkLog`] is durable.
    pub fn synced(&mut self) {
        self.log.finish_write();
        if self.role.leads() { self.confirm_held() } else { self.report_durable() }
    }

    /// Notes that the disk has rejected all records that are not durable yet.
    pub fn log_rejected(&mut self, rejection: &Rejection) {
        let durable = self.log.durable();
        let were_private = self.log.after(durable).all(|record| record.acknowledged == record.lsn);
        self.log.abandon_writes();
        self.intents.clear();
        if !self.role.leads() {
            return;
        }
        if were_private && self.log.confirmed() >= durable {
            self.effects.push(ReplicaEffect::Reject { after: durable, rejection: rejection.clone() });
        } else {
            // A peer may hold the records and become primary.
            self.reject_waiting(&rejection.to_string());
        }
        self.described = (self.described.0.min(durable), self.logged_schema_version());
        if !self.set.is_alone() || self.peers.first > durable {
            self.change_role(RoleEvent::PositionsLost);
        }
        if !self.set.is_alone() {
            let unchanged =
                InSyncProposal { epoch: self.set.epoch, in_sync: self.set.in_sync.clone(), is_aligned: false };
            self.peers.proposal.get_or_insert(unchanged);
        }
    }

    /// The record that [`Self::acknowledge`] would return. An owner that cannot apply it yet leaves it pending.
    #[must_use]
    pub fn next_replicated(&self) -> Option<&LogRecord> {
        self.log.next_replicated()
    }

    /// Folds the next record that the whole in-sync set holds, and returns it for the owner to apply.
    pub fn acknowledge(&mut self) -> Option<LogRecord> {
        let record = self.log.acknowledge()?;
        self.state.apply(&record);
        if let Some((transaction, _)) = record.body.outcome() {
            self.intents.remove(&transaction);
        }
        self.log.trim(self.peers.unneeded(), self.limits.retained_bytes_max);
        if self.role == ReplicaRole::Promoting && record.lsn == self.peers.first {
            self.change_role(RoleEvent::EpochAcknowledged);
        }
        Some(record)
    }

    pub fn take_effects(&mut self) -> Vec<ReplicaEffect> {
        std::mem::take(&mut self.effects)
    }

    /// Rejects snapshots below `horizon` from now on, so that rows deleted up to it may be removed (R24).
    pub fn raise_gc_horizon(&mut self, horizon: Ts) {
        self.state.gc_horizon = self.state.gc_horizon.max(horizon);
    }

    /// Forgets tombstones whose rows were removed.
    pub fn forget_tombstones(&mut self, is_purged: impl Fn(Lsn) -> bool) {
        let horizon = self.state.gc_horizon;
        for (_, purged) in self.state.tombstones.forget(is_purged) {
            assert!(purged.commit().is_some_and(|commit| commit <= horizon), "a snapshot can still see purged rows");
            self.state.tombstone_bytes -= purged.rows.memory_bytes();
        }
    }

    /// Notes that this replica has carried out the compression requests up to this LSN.
    pub fn finish_compression_request(&mut self, upto: Lsn) {
        self.state.compression_request.take_if(|request| request.lsn <= upto);
    }

    #[must_use]
    pub fn role(&self) -> ReplicaRole {
        self.role
    }

    /// The greatest epoch that the replica knows.
    #[must_use]
    pub fn epoch(&self) -> Epoch {
        self.set.epoch
    }

    #[must_use]
    pub fn max_read(&self) -> Ts {
        self.max_read
    }

    /// Position of the last durable record, by which the meta group picks a primary (R27).
    #[must_use]
    pub fn end(&self) -> LogPosition {
        self.log.durable_end()
    }

    #[must_use]
    pub fn appended(&self) -> Lsn {
        self.log.appended()
    }

    #[must_use]
    pub fn durable(&self) -> Lsn {
        self.log.durable()
    }

    #[must_use]
    pub fn acknowledged(&self) -> Lsn {
        self.state.position.lsn
    }

    /// The fold of all acknowledged records.
    #[must_use]
    pub fn state(&self) -> &ReplicaState {
        &self.state
    }

    /// Rejects a request unless this replica is the primary of its epoch (R28).
    pub fn check(&self, epoch: Epoch) -> Result<(), Rejection> {
        match self.role {
            ReplicaRole::Fenced => Err(self.not_primary()),
            _ if epoch != self.set.epoch => Err(self.stale(epoch)),
            ReplicaRole::Primary => Ok(()),
            _ => Err(self.not_primary()),
        }
    }

    /// Appends a record as primary. It goes to the disk and to all peers at once.
    fn append(&mut self, body: RecordBody) -> Lsn {
        assert!(self.role.leads(), "a replica in the role {:?} appends", self.role);
        let lsn = self.appended().next();
        // Without peers a durable record is acknowledged, and recovery must know that without asking anybody.
        let acknowledged = if self.set.is_alone() { lsn } else { self.log.confirmed().min(self.appended()) };
        self.push(LogRecord { chunk: self.chunk, epoch: self.set.epoch, lsn, acknowledged, body });
        self.send_newest();
        lsn
    }

    fn push(&mut self, record: LogRecord) {
        self.log.push(record.clone());
        self.write_to_disk(record);
    }

    fn write_to_disk(&mut self, record: LogRecord) {
        self.log.start_write(&record);
        self.effects.push(ReplicaEffect::Log(record));
    }

    fn step<T>(&self, lsn: Lsn, answer: T) -> ReplicaReply<T> {
        if lsn <= self.acknowledged() { ReplicaReply::Done(answer) } else { ReplicaReply::Wait { lsn, answer } }
    }

    /// The newest description among the pending records.
    #[must_use]
    pub fn pending_spec(&self) -> Option<&SpecBody> {
        self.log.pending().rev().find_map(|record| match &record.body {
            RecordBody::Spec(spec) => Some(spec.as_ref()),
            _ => None,
        })
    }

    fn logged_schema_version(&self) -> SchemaVersion {
        self.pending_spec().map_or(self.state.schema_version, |spec| spec.schema.version)
    }

    fn change_role(&mut self, event: RoleEvent) {
        self.role = self.role.after(event).unwrap_or_else(|| panic!("{event:?} in the role {:?}", self.role));
    }

    /// R25: a pending record may still take effect, so its caller must not hear "not applied".
    fn reject_waiting(&mut self, reason: &str) {
        let rejection = Rejection::OutcomeUnknown(reason.to_owned());
        self.effects.push(ReplicaEffect::Reject { after: self.acknowledged(), rejection });
    }

    fn stale(&self, requested: Epoch) -> Rejection {
        Rejection::StaleEpoch { chunk: self.chunk, asked: requested, current: self.set.epoch }
    }

    fn not_primary(&self) -> Rejection {
        Rejection::NotPrimary { chunk: self.chunk, known: CatalogVersion(0) }
    }
}

#[cfg(test)]
mod tests;
