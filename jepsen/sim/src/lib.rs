//! Seeded simulation of the protocol cores: the engine's replica core and the client's coordinator core. Time, network
//! and crashes all come from one random sequence, so the same seed gives the same run.
//!
//! `chunk` is a primary with its log, and `gateway` runs transactions and reads. `world` delivers messages between
//! them; it loses, duplicates and delays them, and crashes primaries. `promises` has the checks. To prove that the
//! simulator detects bugs, some are planted: [`Plant`] lists those that it must catch.
//!
//! `engine` simulates a whole shard with its real log, flushes, compaction and compression. Its disk tears, loses and
//! misdirects writes, lets bits rot, and crashes at any operation. `ledger` is its clients' knowledge of their rows.

pub mod chunk;
pub mod engine;
pub mod gateway;
pub mod ledger;
pub mod message;
pub mod promises;
pub mod seeds;
pub mod steps;
pub mod world;

/// A bug that is planted in a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Plant {
    /// R3: a primary takes office without asking the oracle, and begins with a `max_read_ts` of 0.
    MaxReadZeroInOffice,
    /// R5: readers skip records that are appended but not synced.
    ReaderSkipsPending,
    /// R12: readers treat foreign stages as uncommitted without asking their holder.
    ReaderAsksNobody,
    /// R4: the commit timestamp ignores the participants' `max_read`.
    FloorIgnoresParticipants,
    /// R10: the gateway repeats an unanswered write under a new identity.
    RepeatUnderNewIdentity,
}

impl Plant {
    /// The planted bug with this name.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        PLANTS.into_iter().find(|plant| format!("{plant:?}") == name)
    }
}

/// All bugs that can be planted.
pub const PLANTS: [Plant; 5] = [
    Plant::MaxReadZeroInOffice,
    Plant::ReaderSkipsPending,
    Plant::ReaderAsksNobody,
    Plant::FloorIgnoresParticipants,
    Plant::RepeatUnderNewIdentity,
];
