//! Locks on whole tables, with PostgreSQL's modes and conflicts (R32).

use crate::ids::{CatalogVersion, TableId};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LockMode {
    AccessShare,
    RowShare,
    RowExclusive,
    ShareUpdateExclusive,
    Share,
    ShareRowExclusive,
    Exclusive,
    AccessExclusive,
}

/// A session's request for a table. It is granted when no conflicting request stands before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TableLock {
    pub table: TableId,
    pub mode: LockMode,
    /// Process number of the session.
    pub pid: i32,
    /// Number of the request on its access node.
    pub number: u64,
    /// Place in the table's queue: the version that first has a strong lock, or that a weak lock's node knew.
    pub place: CatalogVersion,
}

/// The least number that stands for an entry of the catalog in the place of a table, as for a part of a role.
pub const ENTRY_LOCK_MIN: u32 = 1 << 31;

impl LockMode {
    pub const ALL: [Self; 8] = [
        Self::AccessShare,
        Self::RowShare,
        Self::RowExclusive,
        Self::ShareUpdateExclusive,
        Self::Share,
        Self::ShareRowExclusive,
        Self::Exclusive,
        Self::AccessExclusive,
    ];

    /// The words of the mode in LOCK TABLE.
    #[must_use]
    pub fn words(self) -> &'static [&'static str] {
        match self {
            Self::AccessShare => &["access", "share"],
            Self::RowShare => &["row", "share"],
            Self::RowExclusive => &["row", "exclusive"],
            Self::ShareUpdateExclusive => &["share", "update", "exclusive"],
            Self::Share => &["share"],
            Self::ShareRowExclusive => &["share", "row", "exclusive"],
            Self::Exclusive => &["exclusive"],
            Self::AccessExclusive => &["access", "exclusive"],
        }
    }

    /// Whether the catalog holds locks of this mode. Weak modes never conflict with one another.
    #[must_use]
    pub fn is_strong(self) -> bool {
        self > Self::RowExclusive
    }

    /// PostgreSQL's table "Conflicting Lock Modes".
    #[must_use]
    pub fn conflicts(self, other: Self) -> bool {
        match (self.min(other), self.max(other)) {
            (Self::AccessShare, higher) => higher == Self::AccessExclusive,
            (Self::RowShare, higher) => higher >= Self::Exclusive,
            (Self::RowExclusive, higher) => higher >= Self::Share,
            (Self::Share, higher) => higher != Self::Share,
            _ => true,
        }
    }

    /// Whether this mode keeps out every mode that `other` keeps out.
    #[must_use]
    pub fn covers(self, other: Self) -> bool {
        Self::ALL.into_iter().all(|third| self.conflicts(third) || !other.conflicts(third))
    }
}
