//! The state of one writing statement between its operations and batches.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use arrow::array::RecordBatch;
use datafusion::execution::memory_pool::MemoryPool;
use meridian_cluster::Transaction;
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_proto::TableId;
use meridian_proto::catalog::Table;
use meridian_proto::object::{Trigger, TriggerEvent};

use crate::parts::after_events::AfterEvent;
use crate::parts::pending_rows::PendingSet;
use crate::parts::table_rewrite::TableRewrite;
use crate::parts::transitions::Transitions;

#[derive(Default)]
pub struct WriteState {
    /// `None` if no trigger can fire.
    pub triggers: Option<Box<ActiveTriggers>>,
    pub queue: VecDeque<AfterEvent>,
    /// Size of the inserted rows that wait for their triggers.
    pub queued_bytes: usize,
    /// Whether foreign keys wait in the queue. Otherwise nothing can come between a write and its foreign keys.
    pub queues_foreign_keys: bool,
    /// Whether one of several parts replaces rows, so that a key which exists now may be gone at the end.
    pub has_changing_parts: bool,
    /// Whether ON CONFLICT or the action of a foreign key may call a function that writes.
    pub checker_calls_write: bool,
    /// The table of the running operation.
    pub target: Option<TableId>,
    /// `None` unless DDL rewrites the rows of a table.
    pub rewrite: Option<TableRewrite>,
    /// The rows of an operation that changes them one at a time. Its functions may change all others.
    pub pending: Option<(TableId, Arc<PendingSet>)>,
    /// The results so far of a RETURNING that is evaluated after each row.
    pub row_results: Vec<RecordBatch>,
    /// The locks and rows so far of a statement that is its own transaction. A transaction that is opened for its
    /// routines, or for its next attempt, takes them over.
    pub own_writes: Option<Box<Transaction>>,
}

pub struct ActiveTriggers {
    pub catalog: StatementCatalog,
    /// The tables and events whose BEFORE STATEMENT triggers have fired.
    pub begun: Vec<(TableId, TriggerEvent)>,
    /// The AFTER STATEMENT triggers of the running operation, the first one last.
    pub at_end: Vec<AfterEvent>,
    /// The columns that the latest operation or action on each table sets, for UPDATE OF.
    pub set_columns: HashMap<TableId, Vec<usize>>,
    /// All rows of an operation whose BEFORE triggers fire in several portions, as those of a MERGE do.
    pub all_rows: Option<Arc<PendingSet>>,
    pub is_within_action: bool,
    pub transitions: Transitions,
}

#[derive(Clone, Copy)]
pub enum TriggerTiming {
    BeforeStatement,
    BeforeRow,
    AfterRow,
    AfterStatement,
}

impl ActiveTriggers {
    pub fn new(catalog: StatementCatalog, pool: &Arc<dyn MemoryPool>) -> Self {
        Self {
            catalog,
            begun: Vec::new(),
            at_end: Vec::new(),
            set_columns: HashMap::new(),
            all_rows: None,
            is_within_action: false,
            transitions: Transitions::new(pool),
        }
    }

    /// The triggers that fire, in their order.
    pub fn select(&self, table: &Table, event: TriggerEvent, timing: TriggerTiming) -> Vec<Trigger> {
        let set = self.set_columns.get(&table.id).map_or(&[][..], Vec::as_slice);
        select_triggers(&self.catalog, table, event, timing, set)
    }

    pub fn after_statement(&self, table: &Arc<Table>, event: TriggerEvent) -> Option<AfterEvent> {
        let triggers = self.select(table, event, TriggerTiming::AfterStatement);
        if triggers.is_empty() {
            return None;
        }
        Some(AfterEvent::StatementTriggers(
            Arc::clone(table),
            event,
            triggers,
            self.transitions.find_open(table.id, event),
        ))
    }
}

/// The triggers that fire, in their order. `set` has the positions of the columns that count for UPDATE OF.
pub(crate) fn select_triggers(
    catalog: &StatementCatalog,
    table: &Table,
    event: TriggerEvent,
    timing: TriggerTiming,
    set: &[usize],
) -> Vec<Trigger> {
    let is_before = matches!(timing, TriggerTiming::BeforeStatement | TriggerTiming::BeforeRow);
    let is_for_rows = matches!(timing, TriggerTiming::BeforeRow | TriggerTiming::AfterRow);
    let is_set = |name: &String| table.schema.position(name).is_some_and(|position| set.contains(&position));
    let fires = |trigger: &&Trigger| {
        (trigger.table, trigger.is_before, trigger.is_for_rows) == (table.id, is_before, is_for_rows)
            && trigger.is_enabled
            && trigger.fires_on(event)
            && (event != TriggerEvent::Update || trigger.columns.is_empty() || trigger.columns.iter().any(is_set))
    };

    let mut found: Vec<_> = catalog.triggers().map(|(_, trigger)| trigger).filter(fires).cloned().collect();
    found.sort_by(|one, other| one.name.cmp(&other.name));
    found
}
