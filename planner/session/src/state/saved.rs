//! The state that is saved at a savepoint or before a statement, for a rollback or a retry.

use meridian_cluster::LockMark;
use meridian_planner_base::settings::SessionSettings;
use meridian_planner_catalog::statement_catalog::CatalogOverlay;

use meridian_planner_write::parts::deferred::ConstraintModes;

pub(crate) struct SavepointState {
    pub name: String,
    pub rollback_point: RollbackPoint,
    pub settings: SessionSettings,
    pub cursors: u64,
}

/// A point in a transaction to which it can go back.
#[derive(Clone)]
pub(crate) struct RollbackPoint {
    pub ddl_count: usize,
    pub overlay: CatalogOverlay,
    pub constraints: ConstraintModes,
    /// Batches that the running statement had replaced, if it has several parts.
    pub replaced_count: usize,
    /// Whether the transaction had already sent rows to data nodes, or locked any.
    pub had_writes: bool,
    /// The mark that all later locks on rows and keys follow.
    pub locks: LockMark,
    /// Number of the next statement.
    pub command: u32,
    /// Number below those of all later table locks and notifications.
    pub number: u64,
}

/// The state before a statement, as far as no rollback restores it.
pub(crate) struct EffectMarker {
    pub notices: (usize, usize),
    pub cursors: u64,
}
