//! Follows rows through the tombstones that a snapshot does not see, to their newest versions (R60). A tombstone names
//! only old rows, so the caller recalls what its write has put in their places.
//!
//! Equal rows cannot be told apart. A change of all of them is followed, and a change of only some is *ambiguous*.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use meridian_proto::key_hash::PrehashedState;
use meridian_proto::row_hash::is_among_sorted;
use meridian_proto::{CommandId, TransactionId, Ts};

use crate::tombstone::DeletedRows;

pub type RowHashes = HashSet<u128, PrehashedState>;

/// A tombstone of another transaction that a snapshot does not see.
#[derive(Clone, Debug)]
pub struct LaterTombstone {
    pub transaction: TransactionId,
    pub command: CommandId,
    /// Snapshot of the tombstone's statement.
    pub snapshot: Ts,
    /// `None` while the transaction is undecided.
    pub commit: Option<Ts>,
    pub rows: Arc<DeletedRows>,
}

/// The change that a write has made to one row. `R` is the caller's handle for a new version's values.
pub struct RecalledChange<R> {
    pub old: u128,
    /// The hash and the values of the new version; `None` if the row was deleted.
    pub new: Option<(u128, R)>,
}

/// The newest committed version of a replaced row.
pub struct RowSuccessor<R> {
    /// Hash of the row as the snapshot saw it.
    pub origin: u128,
    pub hash: u128,
    pub row: R,
}

/// The fates of some followed rows. A row that is in no list is unchanged, or lost in a gap.
pub struct RowSuccessors<R> {
    pub newest: Vec<RowSuccessor<R>>,
    /// The hashes of the deleted rows, as the snapshot saw them.
    pub deleted: Vec<u128>,
    /// Whether the caller could not recall the change of some row.
    pub has_gaps: bool,
    /// Whether a change has met another number of equal rows than were followed.
    pub is_ambiguous: bool,
}

/// One followed row.
struct Version<'a, R> {
    origin: u128,
    /// The tombstone whose write has made this version, and its values; `None` for the version of the snapshot.
    written: Option<(&'a LaterTombstone, R)>,
}

/// Follows rows through the committed ones among `tombstones`, which are in the order of the log. `rows` lists equal
/// rows once each. `recall` returns the changes that a tombstone's write has made of some rows.
pub fn find_successors<R>(
    rows: &[u128],
    tombstones: &[LaterTombstone],
    mut recall: impl FnMut(&LaterTombstone, &RowHashes) -> Vec<RecalledChange<R>>,
) -> RowSuccessors<R> {
    let mut search = Search::new(rows);
    for tombstone in tombstones.iter().filter(|tombstone| tombstone.commit.is_some()) {
        let hit = search.take_hit_by(tombstone);
        if hit.is_empty() {
            continue;
        }

        let mut changes: HashMap<u128, Vec<_>, PrehashedState> = HashMap::default();
        for RecalledChange { old, new } in recall(tombstone, &hit.iter().map(|(hash, _)| *hash).collect()) {
            changes.entry(old).or_default().push(new);
        }
        for (hash, origins) in hit {
            search.replace(&origins, changes.remove(&hash).unwrap_or_default(), tombstone);
        }
    }
    search.finish()
}

struct Search<'a, R> {
    /// The followed rows, by the hashes of their present versions.
    versions: HashMap<u128, Vec<Version<'a, R>>, PrehashedState>,
    found: RowSuccessors<R>,
}

impl<'a, R> Search<'a, R> {
    fn new(rows: &[u128]) -> Self {
        let mut versions: HashMap<u128, Vec<_>, PrehashedState> = HashMap::default();
        for row in rows {
            versions.entry(*row).or_default().push(Version { origin: *row, written: None });
        }

        let found = RowSuccessors { newest: Vec::new(), deleted: Vec::new(), has_gaps: false, is_ambiguous: false };
        Self { versions, found }
    }

    /// Removes the versions that a tombstone hides. Returns each of their hashes with the origins of its rows.
    fn take_hit_by(&mut self, tombstone: &LaterTombstone) -> Vec<(u128, Vec<u128>)> {
        let mut named: Vec<u128> = match &tombstone.rows.hashes {
            Some(hashes) if hashes.len() < self.versions.len() => hashes.clone(),
            _ => self.versions.keys().copied().filter(|hash| tombstone.names(*hash)).collect(),
        };
        // The order decides which origin goes with which of several equal successors.
        named.sort_unstable();

        let mut hit = Vec::new();
        for hash in named {
            let Some(equal) = self.versions.get_mut(&hash) else { continue };
            let seen = equal.extract_if(.., |version| version.is_seen_by(tombstone));
            let origins: Vec<u128> = seen.map(|version| version.origin).collect();
            if equal.is_empty() {
                self.versions.remove(&hash);
            }
            if !origins.is_empty() {
                hit.push((hash, origins));
            }
        }
        hit
    }

    /// Follows some equal rows to the versions that a tombstone's write has put in their places.
    fn replace(&mut self, origins: &[u128], changes: Vec<Option<(u128, R)>>, tombstone: &'a LaterTombstone) {
        if changes.is_empty() {
            self.found.has_gaps = true;
            return;
        }
        if changes.len() != origins.len() {
            self.found.is_ambiguous = true;
        }

        // Even ambiguous successors are worth their locks, since a repeated statement will find them.
        for (origin, change) in origins.iter().copied().cycle().zip(changes) {
            match change {
                Some((hash, row)) => {
                    self.versions.entry(hash).or_default().push(Version { origin, written: Some((tombstone, row)) });
                }
                None => self.found.deleted.push(origin),
            }
        }
    }

    fn finish(mut self) -> RowSuccessors<R> {
        for (hash, equal) in self.versions {
            for Version { origin, written } in equal {
                if let Some((_, row)) = written {
                    self.found.newest.push(RowSuccessor { origin, hash, row });
                }
            }
        }

        self.found.newest.sort_by_key(|successor| (successor.origin, successor.hash));
        self.found
    }
}

impl<R> Version<'_, R> {
    /// A tombstone hides only the equal rows that its statement saw (R19).
    fn is_seen_by(&self, tombstone: &LaterTombstone) -> bool {
        let Some((writer, _)) = self.written else { return true };
        if writer.transaction == tombstone.transaction {
            return writer.command < tombstone.command;
        }
        writer.commit.is_some_and(|commit| commit <= tombstone.snapshot)
    }
}

impl LaterTombstone {
    #[must_use]
    pub fn names(&self, row: u128) -> bool {
        self.rows.hashes.as_ref().is_none_or(|hashes| is_among_sorted(row, hashes))
    }
}
