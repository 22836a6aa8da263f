//! Collects the rows that a statement changes, for the transition tables of its AFTER triggers.
//!
//! As in PostgreSQL, all parts and actions of a statement share one set of rows for each table and event. The first
//! trigger that reads a set closes it, and later changes begin another.

use std::sync::Arc;

use arrow::array::RecordBatch;
use datafusion::execution::memory_pool::{MemoryConsumer, MemoryPool, MemoryReservation};
use meridian_planner_base::error::SqlError;
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_proto::TableId;
use meridian_proto::object::TriggerEvent;
use meridian_proto::rows::batch_bytes;

pub struct Transitions {
    sets: Vec<TransitionSet>,
    memory: MemoryReservation,
}

/// The position of a set among those of its statement.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct TransitionId(usize);

/// Old and new versions, with all stored columns. A side that no trigger names is empty.
#[derive(Clone, Default)]
pub struct TransitionRows {
    pub old: Vec<RecordBatch>,
    pub new: Vec<RecordBatch>,
}

struct TransitionSet {
    table: TableId,
    event: TriggerEvent,
    keeps_old: bool,
    keeps_new: bool,
    is_closed: bool,
    rows: Arc<TransitionRows>,
}

impl Transitions {
    pub fn new(pool: &Arc<dyn MemoryPool>) -> Self {
        Self { sets: Vec::new(), memory: MemoryConsumer::new("transition tables").register(pool) }
    }

    /// Begins a set, unless one is open or no trigger would read it. Returns whether it follows a closed one.
    pub fn open(&mut self, table: TableId, event: TriggerEvent, catalog: &StatementCatalog) -> bool {
        if self.find_open(table, event).is_some() {
            return false;
        }

        let (mut keeps_old, mut keeps_new) = (false, false);
        for (_, trigger) in catalog.triggers() {
            if trigger.table == table && trigger.is_enabled && trigger.fires_on(event) {
                keeps_old |= trigger.old_table.is_some();
                keeps_new |= trigger.new_table.is_some();
            }
        }

        let follows_closed = self.sets.iter().any(|set| set.table == table && set.event == event);
        if keeps_old || keeps_new {
            self.sets.push(TransitionSet {
                table,
                event,
                keeps_old,
                keeps_new,
                is_closed: false,
                rows: Arc::default(),
            });
        }
        follows_closed
    }

    pub fn find_open(&self, table: TableId, event: TriggerEvent) -> Option<TransitionId> {
        self.sets.iter().rposition(|set| set.table == table && set.event == event && !set.is_closed).map(TransitionId)
    }

    /// Keeps the rows if a set is open for them.
    ///
    /// # Errors
    /// 53200 if the rows outgrow the memory of statements.
    pub fn push(
        &mut self,
        table: TableId,
        event: TriggerEvent,
        old: &RecordBatch,
        new: &RecordBatch,
    ) -> Result<(), SqlError> {
        let Some(TransitionId(position)) = self.find_open(table, event) else { return Ok(()) };
        let set = &mut self.sets[position];
        let rows = Arc::make_mut(&mut set.rows);

        for (is_kept, batch, kept) in [(set.keeps_old, old, &mut rows.old), (set.keeps_new, new, &mut rows.new)] {
            if is_kept && batch.num_rows() > 0 {
                self.memory.try_grow(batch_bytes(batch))?;
                kept.push(batch.clone());
            }
        }
        Ok(())
    }

    pub fn close(&mut self, TransitionId(position): TransitionId) -> Arc<TransitionRows> {
        let set = &mut self.sets[position];
        set.is_closed = true;
        Arc::clone(&set.rows)
    }
}
