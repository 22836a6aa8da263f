//! Bugs that a run can plant, each a rule of docs/internals/protocol.md left out. The simulation must catch every one.

use meridian_engine::replica::planted::EngineBug;

macro_rules! plants {
    ($($(#[$doc:meta])* $name:ident,)*) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum ClusterBug {
            $($(#[$doc])* $name,)*
        }

        pub const CLUSTER_BUGS: &[ClusterBug] = &[$(ClusterBug::$name,)*];
    };
}

plants! {
    /// R1: a gateway uses a timestamp for a later statement, too.
    CachedTimestamp,
    /// R1: a deposed leader of the meta group answers from its old window.
    UnconfirmedTimestamp,
    /// R2: a statement uses a view that is older than its timestamp's version.
    StaleView,
    /// R2: a node asks a commit record's chunk by a view that is older than the reader's.
    QuestionByOldView,
    /// R3: a restarted node goes on in its epochs.
    RestartKeepsEpoch,
    /// R3: a new primary does not wait for its in-sync replicas.
    ServeBeforeAligned,
    /// R3: a new primary does not ask the oracle.
    MaxReadZeroAfterPromotion,
    /// R4: the commit timestamp ignores what the participants have served.
    CommitBeforeLastIntent,
    /// R4: another write is appended between a conflict check and its append.
    YieldBeforeAppend,
    /// R5: a reader does not wait for pending records.
    ReaderSkipsPending,
    /// R7: a primary does not wait for a replica that it has proposed.
    NoJointAcknowledgement,
    /// R8: an in-sync replica applies and flushes whatever is durable there.
    FlushBeforeAcknowledged,
    /// R10: the dedupe window is one number.
    HighestSequenceDedupe,
    /// R12: a reader takes foreign write intents for uncommitted.
    ReaderAsksNobody,
    /// R14: a dropped chunk leaves without passing on its commit records.
    DropRecordChunk,
    /// R15: a node deletes a replica on any order.
    LateCleanUpOrder,
    /// R16: the DDL and the rows of a transaction commit separately.
    TwoCommitPoints,
    /// R17: rows that were checked under an older schema are accepted after the proof.
    ProofWithoutFence,
    /// R19: a tombstone is logged before the outcome by which it saw its rows.
    OutcomeNotLogged,
    /// R21: a write is accepted although the lock on its key was lost.
    LostLockIgnored,
    /// R24: a snapshot below the GC horizon is served.
    CollectedVersionRead,
    /// R25: an unanswered write is repeated as a new transaction.
    RepeatUnderNewIdentity,
    /// R27: an unreadable end of a log counts as torn.
    RotTakenForTorn,
    /// R28: an in-sync replica answers a read without the primary.
    InSyncReplicaServesReads,
    /// R47: a commit record follows pending write intents of chunks that have other replicas.
    WalOrderAmongReplicas,
    /// R47: the outcomes are not appended with the commit record.
    OutcomesAfterSharedSync,
    /// R47: the commit timestamp ignores what the other chunks of its call have served.
    SharedSyncIgnoresReads,
    /// R47: a gateway takes a commit for aborted when its last write batches get no answer.
    LostCommitTakenForAborted,
    /// R48: a reader neither waits for a deferred outcome nor applies it.
    DeferredOutcomeIgnored,
    /// R48: a write intent counts as above the snapshots that were read after it, too.
    IntentFloorRises,
    /// R48: a read by key passes a transaction that only deletes its key.
    PointReadPassesTombstones,
    /// R65: an outcome counts as logged once the bundle that has carried it is answered.
    CarriedOutcomeTakenForLogged,
    /// R65: a request to commit releases its locks when it arrives.
    LocksEndBeforeDecision,
    /// R86: a write intent is confirmed although a failover or a full disk has taken some of its write batches.
    LostBatchesConfirmed,
    /// R86: the commit timestamp ignores what a chunk has served between an early answer and its sync.
    ConfirmationIgnoresReads,
}

impl ClusterBug {
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        CLUSTER_BUGS.iter().copied().find(|plant| format!("{plant:?}") == name)
    }

    /// Whether this build has the bug: those within the replica core need debug assertions.
    #[must_use]
    pub fn is_built_in(self) -> bool {
        cfg!(debug_assertions) || self.in_core().is_none()
    }

    /// Whether random runs can meet the bug. The others lie in calls that only scripts make.
    #[must_use]
    pub fn is_in_random_runs(self) -> bool {
        !matches!(self, Self::CarriedOutcomeTakenForLogged | Self::LocksEndBeforeDecision)
    }

    pub(super) fn in_core(self) -> Option<EngineBug> {
        Some(match self {
            Self::RestartKeepsEpoch => EngineBug::EpochReused,
            Self::ServeBeforeAligned => EngineBug::ServesUnaligned,
            Self::YieldBeforeAppend => EngineBug::ConflictCheckedEarly,
            Self::NoJointAcknowledgement => EngineBug::JoinerIgnored,
            Self::FlushBeforeAcknowledged => EngineBug::AppliesUnacknowledged,
            Self::HighestSequenceDedupe => EngineBug::HighestSequence,
            Self::CollectedVersionRead => EngineBug::HorizonIgnored,
            Self::WalOrderAmongReplicas => EngineBug::WalOrderAmongReplicas,
            Self::IntentFloorRises => EngineBug::IntentFloorRises,
            Self::LostBatchesConfirmed => EngineBug::LostBatchesConfirmed,
            _ => return None,
        })
    }
}

/// Bugs of R61 outside of the replica core. They cost speed or redundancy but no row, so scripts catch them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SparingBug {
    /// A slow replica is spared however few others remain.
    OthersNotCounted,
    /// A slow replica is spared although it is the only one of its zone.
    ZonesIgnored,
    /// A slow replica is spared although a move waits for it.
    MoveIgnored,
    /// Chunks keep their epochs when a node becomes slow or returns.
    EpochsKept,
}
