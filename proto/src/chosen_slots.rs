//! The parts of a hypertable's division that Meridian chooses by load, and not a user (R67, R68). No answer depends on
//! them, and neither dumps nor TimescaleDB's views show them.

use crate::ids::{ColumnId, Slot};
use crate::slot::{cell_of, hash_i64};
use crate::time::TimeUs;

/// Rows of a chunk above which its table needs more slots, since a single core writes them all.
pub const LARGE_CHUNK_ROWS: u64 = 50_000_000;

/// The column of a line protocol table with the hash of a point's tags.
pub const SERIES_COLUMN: &str = "_series";
/// The column of a remote write table with the labels of a series.
pub const LABELS_COLUMN: &str = "labels";

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ChosenSlots {
    /// The key of the periods that have no chunk yet. It takes the place of the space keys.
    pub hidden_key: Option<HiddenKey>,
    /// Times at which a chunk interval is cut into two periods, in order.
    pub cuts: Vec<TimeUs>,
    /// Whether no user gave the number of slots of the only space key, so that it may rise.
    pub follows_cluster: bool,
    /// Columns that an open transaction has taken out of the hidden keys. Only its own definition has any.
    pub released: Vec<ColumnId>,
}

/// Columns whose hash divides a period. Every unique key contains them, so equal keys meet in one chunk.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct HiddenKey {
    /// Empty for a period whose rows are all written to one slot. Its other slots may have deleted rows.
    pub columns: Vec<ColumnId>,
    pub slots: u32,
}

/// A change of a table's [`ChosenSlots`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SlotChoice {
    /// Divides the periods without chunks by these columns. The first choice wins.
    HideKey(Vec<ColumnId>),
    /// Gives the periods without chunks at least this many slots, unless a user has set their number.
    Raise(u32),
    /// Keeps the hidden key from the periods that start at these times, unless they have chunks.
    KeepWhole(Vec<TimeUs>),
    /// Ends a period at this time. Its transaction has fenced the table, and found only earlier rows.
    Cut(TimeUs),
    /// Empties the hidden keys that contain one of these columns. Its transaction has moved their rows.
    Release(Vec<ColumnId>),
}

impl HiddenKey {
    /// The hash of a row, from those of its columns. It is part of the stored format.
    #[must_use]
    pub fn combine(earlier: u64, next: u64) -> u64 {
        hash_i64((earlier.rotate_left(21) ^ next).cast_signed())
    }

    #[must_use]
    pub fn slot_of(&self, hash: u64) -> Slot {
        Slot(cell_of(hash, self.slots))
    }

    /// The slot of all rows of a period without key columns. It varies, so that such periods use all nodes.
    #[must_use]
    pub fn whole_slot(&self, start: TimeUs) -> Slot {
        self.slot_of(hash_i64(start.0))
    }

    #[must_use]
    pub fn divides(&self) -> bool {
        !self.columns.is_empty()
    }

    #[must_use]
    pub fn has_any(&self, columns: &[ColumnId]) -> bool {
        self.columns.iter().any(|column| columns.contains(column))
    }
}
