//! The executions of writes that a routine has passed, and that have not run yet (R78).

use std::collections::HashSet;
use std::sync::Arc;

use meridian_planner_binder::row_statements::RowWriteKind;
use meridian_planner_catalog::routines::callee::ResolvedRoutine;
use meridian_proto::TableId;

use crate::cache::PreparedSql;
use crate::frame::StepPosition;
use crate::row_write::{RowKey, RowWrite};
use crate::scalar::Scalar;

/// Most deferred executions, as many as a batch of a query has.
const EXECUTIONS_MAX: usize = 8192;
/// Most memory of their values. Each running routine may hold this much.
const BYTES_MAX: usize = 8 << 20;
/// Most remembered rows, about 100 bytes each.
const HELD_ROWS_MAX: usize = 1 << 16;

#[derive(Default)]
pub(crate) struct DeferredWrites {
    /// At most one queue for each table, in the order of their first executions.
    pub queues: Vec<WriteQueue>,
    /// The index of each execution's queue, and the row that it changes.
    pub executions: Vec<(usize, Option<RowKey>)>,
    may_wait: bool,
    size_bytes: usize,
}

/// The executions of one statement.
pub(crate) struct WriteQueue {
    pub prepared: Arc<PreparedSql>,
    pub write: Arc<RowWrite>,
    /// The routine and the line, for the context of an error.
    pub origin: (Option<Arc<ResolvedRoutine>>, StepPosition),
    /// The values of each parameter.
    pub columns: Vec<Vec<Scalar>>,
    pub count: usize,
}

/// Rows that exist, and that the transaction has locked. A change of one neither waits nor misses it.
#[derive(Default)]
pub(crate) struct HeldRows(HashSet<RowKey>);

impl DeferredWrites {
    pub(crate) fn is_empty(&self) -> bool {
        self.executions.is_empty()
    }

    /// Whether an execution may join without a flush before it.
    pub(crate) fn takes(&self, write: &Arc<RowWrite>) -> bool {
        let is_independent =
            |other: &RowWrite| other.table != write.table && !(other.is_entangled && write.is_entangled);
        self.executions.len() < EXECUTIONS_MAX
            && self.size_bytes < BYTES_MAX
            && self.queues.iter().all(|queue| Arc::ptr_eq(&queue.write, write) || is_independent(&queue.write))
    }

    /// Whether a read of a table must follow these writes. One that waits for a lock lets the read see further commits.
    pub(crate) fn precede_read_of(&self, table: TableId) -> bool {
        self.may_wait || self.queues.iter().any(|queue| queue.write.table == table)
    }

    /// The index of a write's queue, which `make` creates for its first execution.
    pub(crate) fn find_queue(&mut self, write: &Arc<RowWrite>, make: impl FnOnce() -> WriteQueue) -> usize {
        self.queues.iter().position(|queue| Arc::ptr_eq(&queue.write, write)).unwrap_or_else(|| {
            self.queues.push(make());
            self.queues.len() - 1
        })
    }

    pub(crate) fn push(
        &mut self,
        index: usize,
        values: impl Iterator<Item = Scalar>,
        key: Option<RowKey>,
        is_held: bool,
    ) {
        let queue = &mut self.queues[index];
        for (column, value) in queue.columns.iter_mut().zip(values) {
            self.size_bytes += value.size_bytes();
            column.push(value);
        }
        queue.count += 1;

        self.may_wait |= queue.write.may_wait && !is_held;
        self.executions.push((index, key));
    }
}

impl HeldRows {
    pub(crate) fn contains(&self, key: &RowKey) -> bool {
        self.0.contains(key)
    }

    /// Notes an execution that has run. `has_written` is false if that is unknown.
    pub(crate) fn note(&mut self, write: &RowWrite, key: Option<RowKey>, has_written: bool) {
        let holds = write.kind == RowWriteKind::Upsert || (write.kind == RowWriteKind::Update && has_written);
        if holds && self.0.len() < HELD_ROWS_MAX {
            self.0.extend(key);
        }
        if write.kind == RowWriteKind::Delete {
            self.clear();
        }
    }

    pub(crate) fn clear(&mut self) {
        if !self.0.is_empty() {
            self.0 = HashSet::new();
        }
    }
}
