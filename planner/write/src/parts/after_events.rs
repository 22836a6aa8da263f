//! The work that follows a statement's writes. As in PostgreSQL, AFTER triggers and the actions and checks of foreign
//! keys share one queue, and the events of an action's own changes join its end.

use std::collections::VecDeque;
use std::sync::Arc;

use arrow::array::{ArrayRef, RecordBatch};
use datafusion::execution::memory_pool::MemoryReservation;
use meridian_proto::TableId;
use meridian_proto::catalog::Table;
use meridian_proto::constraint::ConstraintTiming;
use meridian_proto::object::{Trigger, TriggerEvent};

use crate::parts::transitions::TransitionId;

pub enum AfterEvent {
    /// Rows of a referenced table, with the memory that they take while other parts of the statement run.
    Actions(ChangedRows, Option<Arc<MemoryReservation>>),
    References(DanglingKeys),
    RowTriggers(ChangedRows, Arc<[Trigger]>, Option<TransitionId>),
    StatementTriggers(Arc<Table>, TriggerEvent, Vec<Trigger>, Option<TransitionId>),
}

/// Old rows and their new versions. An INSERT has none of the former, a DELETE none of the latter.
#[derive(Clone)]
pub struct ChangedRows {
    pub table: Arc<Table>,
    pub deleted: RecordBatch,
    pub inserted: RecordBatch,
}

/// Keys that rows refer to, and that the referenced table may lack.
#[derive(Clone)]
pub struct DanglingKeys {
    /// The referring table, and the OID of its foreign key.
    pub table: TableId,
    pub constraint: u32,
    pub timing: ConstraintTiming,
    /// Values of the keys, by column of the referenced key.
    pub values: Vec<ArrayRef>,
    /// Whether the referenced table had the keys before.
    pub was_deleted: bool,
}

impl ChangedRows {
    pub fn row(&self, index: usize) -> Self {
        let one = |rows: &RecordBatch| if rows.num_rows() == 0 { rows.clone() } else { rows.slice(index, 1) };
        Self { table: Arc::clone(&self.table), deleted: one(&self.deleted), inserted: one(&self.inserted) }
    }
}

/// Statement triggers that are queued again for the same transition tables fire once, at the later place.
pub(crate) fn enqueue(queue: &mut VecDeque<AfterEvent>, events: impl IntoIterator<Item = AfterEvent>) {
    for event in events {
        if let AfterEvent::StatementTriggers(table, kind, _, rows) = &event {
            queue.retain(|earlier| match earlier {
                AfterEvent::StatementTriggers(other, other_kind, _, other_rows) => {
                    other.id != table.id || other_kind != kind || other_rows != rows
                }
                _ => true,
            });
        }
        queue.push_back(event);
    }
}

/// Whether a trigger fires before the foreign keys of its row, which PostgreSQL sorts among the triggers by this name.
pub(crate) fn precedes_foreign_keys(trigger: &Trigger) -> bool {
    trigger.name.as_str() < "RI_ConstraintTrigger"
}

pub fn event_of(deleted: &RecordBatch, inserted: &RecordBatch) -> TriggerEvent {
    match (deleted.num_rows(), inserted.num_rows()) {
        (0, _) => TriggerEvent::Insert,
        (_, 0) => TriggerEvent::Delete,
        _ => TriggerEvent::Update,
    }
}
