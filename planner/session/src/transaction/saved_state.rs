//! The state of a transaction that a savepoint keeps, and that a rollback to it restores.

use meridian_planner_base::settings::SessionSettings;
use meridian_planner_catalog::statement_catalog::CatalogOverlay;

use crate::dml::constraint_checker::ConstraintModes;

pub(crate) struct Savepoint {
    pub(super) name: String,
    pub(super) rollback_point: RollbackPoint,
    pub(super) settings: SessionSettings,
    pub(super) cursors: u64,
}

/// A point in a transaction to which it can go back.
#[derive(Clone)]
pub(crate) struct RollbackPoint {
    pub(super) ddl_count: usize,
    pub(super) overlay: CatalogOverlay,
    pub(super) constraints: ConstraintModes,
    /// Batches that the running statement had replaced, if it has several parts.
    pub(super) replaced_count: usize,
    /// Whether the transaction had already sent rows to data nodes, or locked any.
    pub(super) had_writes: bool,
    /// Number of the next statement.
    pub(super) command: u32,
    /// Number below those of all later table locks and notifications.
    pub(crate) number: u64,
}
