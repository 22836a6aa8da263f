//! A statement's snapshot, and the time limit for getting it from the meta group.

use std::sync::Arc;
use std::time::Duration;

use meridian_cluster::CatalogView;
use meridian_cluster::transaction::StatementStamp;
use meridian_proto::{CatalogVersion, CommandId, Ts};
use tokio::time::Instant;

/// Maximum wait for the meta group. After that a statement fails with 57P03.
pub const META_TIMEOUT: Duration = Duration::from_secs(15);

/// The snapshot and the catalog with which a statement runs.
#[derive(Clone)]
pub struct StatementSnapshot {
    pub ts: Ts,
    pub version: CatalogVersion,
    pub view: Arc<CatalogView>,
    /// Number with which the statement writes.
    pub command: CommandId,
    /// First command whose writes the statement does not see.
    pub unseen: CommandId,
}

impl StatementSnapshot {
    pub fn stamp(&self) -> StatementStamp {
        StatementStamp { snapshot: self.ts, version: self.version, command: self.command }
    }
}

pub fn meta_deadline() -> Instant {
    Instant::now() + META_TIMEOUT
}
