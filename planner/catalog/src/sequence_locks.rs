//! The lock that `nextval` and `setval` take on their sequence (R32). They wait for a transaction that alters the
//! sequence, and then use what it has left.

use futures::FutureExt;
use meridian_cluster::{CatalogView, LockWait};
use meridian_planner_base::environment::StatementEnvironment;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::supervision::block_on;
use meridian_planner_base::table_locks::{LockWaitOutcome, TableLocks};
use meridian_proto::TableId;
use meridian_proto::object::{ObjectKind, SchemaObject};
use meridian_proto::pending_ddl::pending_ddl_of;
use meridian_proto::sqlstate::UNDEFINED_TABLE;
use meridian_proto::table_lock::LockMode;

use crate::statement_catalog::StatementCatalog;

impl StatementCatalog {
    /// Locks a sequence for its use, and returns its newest definition.
    pub(crate) fn lock_sequence(
        &self,
        mut sequence: SchemaObject,
        environment: &StatementEnvironment,
    ) -> Result<SchemaObject, SqlError> {
        let (Some(locks), Ok(cluster)) = (&environment.table_locks, self.maintenance.cluster()) else {
            return Ok(sequence);
        };
        let is_own = self.overlay.objects.iter().any(|own| own.oid == sequence.oid);
        if is_own || pending_ddl_of(&sequence.namespace).is_some() {
            return Ok(sequence);
        }

        loop {
            self.take_sequence_lock(TableId(sequence.oid), locks, environment)?;

            let view = cluster.catalog.current();
            if view.version() == self.view.version() {
                return Ok(sequence);
            }
            let newest = newest_of(&sequence, &view)?;
            if newest.oid == sequence.oid {
                return Ok(newest);
            }
            sequence = newest;
        }
    }

    fn take_sequence_lock(
        &self,
        id: TableId,
        locks: &TableLocks,
        environment: &StatementEnvironment,
    ) -> Result<(), SqlError> {
        let pid = environment.pid;
        let mode = LockMode::RowExclusive;
        if locks.holds(pid, id, mode) {
            return Ok(());
        }

        // Blocking the thread costs more than a value does, so it is left to the requests that must wait.
        let at_once = locks.take(pid, id, mode, LockWait::No).now_or_never().transpose()?;
        if at_once != Some(LockWaitOutcome::Granted) {
            let wait = environment.settings().lock_wait();
            block_on(locks.take(pid, id, mode, wait))??;
        }

        // Without a transaction, a query's rows may be computed after its locks have ended.
        if self.deferred.is_none() {
            locks.release(pid, |lock, is_granted| lock.table == id && is_granted);
        }
        Ok(())
    }
}

/// The sequence in a later view. RESTART replaces a sequence by one with another OID.
fn newest_of(sequence: &SchemaObject, view: &CatalogView) -> Result<SchemaObject, SqlError> {
    let sequences = || view.objects().filter(|object| matches!(object.kind, ObjectKind::Sequence(_)));
    let same = sequences().find(|object| object.oid == sequence.oid);
    let successor =
        || sequences().find(|object| object.namespace == sequence.namespace && object.name == sequence.name);

    match same.or_else(successor) {
        Some(newest) => Ok(SchemaObject::clone(newest)),
        None => Err(SqlError::new(UNDEFINED_TABLE, format!("relation \"{}\" does not exist", sequence.name))),
    }
}
