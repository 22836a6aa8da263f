//! Bugs that a simulation plants in the core, to prove that it would find them. They exist only in builds with debug
//! assertions.

use std::cell::Cell;

thread_local! {
    static PLANTED: Cell<Option<EngineBug>> = const { Cell::new(None) };
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EngineBug {
    /// R3: a restarted primary is promoted in its former epoch.
    EpochReused,
    /// R3: a new primary takes its own log for acknowledged.
    ServesUnaligned,
    /// R7: a replica that was proposed for the in-sync set is not waited for.
    JoinerIgnored,
    /// R8: an in-sync replica applies a record as soon as it is durable there.
    AppliesUnacknowledged,
    /// R10: every sequence below the highest one counts as a duplicate.
    HighestSequence,
    /// R4: the conflict check misses records that were appended since the last group commit.
    ConflictCheckedEarly,
    /// R24: snapshots below the GC horizon are served.
    HorizonIgnored,
    /// R31: a rewrite erases all commit timestamps up to the GC horizon.
    CommitsErased,
    /// R31: a purge erases the commit timestamps that only its own tombstones need, while these are still listed.
    CommitsErasedDuringPurge,
    /// R35: a chunk backup is reused although the chunk has a write intent, which may be committed.
    BackupReusedDespiteIntent,
    /// R35: a chunk backup is reused although a commit has changed the chunk.
    BackupReusedDespiteCommit,
    /// R37: the runs of a restored chunk keep their transactions.
    TransactionsRestored,
    /// R37: a restore keeps the rows above the cut that share a segment with earlier ones.
    LaterRowsRestored,
    /// R38: commits are merged above the snapshot of a listed tombstone.
    CommitsMergedPastTombstones,
    /// R39: a tier record is appended although the log has grown during its round.
    TieredDespiteWrites,
    /// R39: a replica does not take back the tombstones that it has purged before the primary.
    OwnTombstonesKeptAtTier,
    /// R40: an object is not read back after its upload.
    UploadTrusted,
    /// R40: the objects of a running round count as garbage.
    UploadsCollected,
    /// R40: the objects that a purge has replaced on the primary alone count as garbage.
    PurgedObjectsCollected,
    /// R47: a commit record relies on the order of the WAL although a chunk has other replicas.
    WalOrderAmongReplicas,
    /// R48: a write intent counts as above the snapshots that were read after it, too.
    IntentFloorRises,
    /// R46: the newest times of series start without those in the chunk's segments.
    StoredTimesForgotten,
    /// R46: a search for keys passes for the latest state although it has met a change that it does not see.
    UnseenChangesIgnored,
    /// R53: a step lacks the rows that its tombstones name, but that their statements did not see.
    SurvivorsNotArchived,
    /// R53: a step does not raise `max_read` of a chunk that has not changed.
    IdleChunkNotFenced,
    /// R53: a step trusts the list of tombstones although a purge has passed its start.
    PurgedTombstonesNotArchived,
    /// R7: a lagging replica is waited for only if it is less than a tick behind.
    DistantReplicaNotAwaited,
    /// R61: a spared replica joins the in-sync set when it has caught up.
    SparedReplicaJoins,
    /// R61: a spared replica leaves the in-sync set before the others hold a write of the epoch.
    SparedWithoutWrite,
    /// R86: a write intent is confirmed although it lacks write batches.
    LostBatchesConfirmed,
    /// R86: a scan of a row group misses the early tombstones of its transaction.
    EarlyTombstonesMissed,
}

/// Plants a bug in all replicas of this thread.
pub fn plant(bug: Option<EngineBug>) {
    PLANTED.set(bug);
}

/// Whether a bug erases commit timestamps. The assertions of R31 then stand back, so that a model has to find it.
pub(crate) fn erases_commits() -> bool {
    is_planted(EngineBug::CommitsErased) || is_planted(EngineBug::CommitsErasedDuringPurge)
}

pub(crate) fn is_planted(bug: EngineBug) -> bool {
    cfg!(debug_assertions) && PLANTED.get() == Some(bug)
}
