//! The reads and writes of a write's volatile routines. In PostgreSQL such a routine sees the earlier rows of its
//! statement, so a write that calls one may have to store its rows one by one.

use meridian_planner_binder::output::OutputQuery;
use meridian_planner_binder::side_effects::StateAccess;
use meridian_planner_binder::statement::{BoundChange, BoundInsert, BoundMerge};
use meridian_proto::catalog::Table;
use meridian_proto::constraint::ConstraintKind;
use meridian_proto::object::TriggerEvent;

use crate::catalog::{RoutineEffects, RowRoutine, WriteCatalog};
use crate::results::{ResultClauses, reads_table};

#[derive(Clone, Copy, Debug, Default)]
pub struct CallProperties {
    /// Whether the query or the cells that give the rows read the table.
    pub source_reads: bool,
    /// Whether an expression that is compiled once reads the table: a default, a check, DO UPDATE or COPY's WHERE.
    pub expressions_read: bool,
    /// Whether a default or a check may write to any table.
    pub constraints_write: bool,
    /// Whether RETURNING or a CHECK OPTION can tell when it is evaluated.
    pub results_observe: bool,
    /// Whether a BEFORE ROW trigger of changed rows reads the table.
    pub change_triggers_read: bool,
    /// Whether a BEFORE ROW trigger of new rows may read the table.
    pub insert_triggers_read: bool,
    /// Whether a BEFORE ROW trigger may ask for the number that its row has taken from a sequence.
    pub triggers_read_sequences: bool,
}

/// The compiled defaults and checks that complete a write's new rows.
#[derive(Clone, Copy, Debug, Default)]
pub struct RowCompletion<'a> {
    /// Positions in the table of the columns that need no default.
    pub given: &'a [usize],
    /// The state of the session that the defaults read or change.
    pub accesses: &'a [StateAccess],
    /// The names of the volatile routines in COPY's WHERE.
    pub condition_calls: &'a [String],
    /// Whether an expression is valid for one statement only. Each call of a routine is.
    pub is_tied_to_statement: bool,
    /// Whether a given NULL is the only reason for which a row can be rejected.
    pub rejects_only_nulls: bool,
}

impl CallProperties {
    pub(crate) fn for_insert(
        insert: &BoundInsert,
        completion: RowCompletion<'_>,
        has_one_row: bool,
        catalog: &dyn WriteCatalog,
    ) -> Self {
        let table = &insert.table;
        let update = insert.update();
        let mut calls = Self {
            constraints_write: completion.writes(table, catalog),
            results_observe: ResultClauses::from(insert).observe_each_row(completion.accesses, catalog),
            ..Self::default()
        };

        // A single row follows no other, but it may follow the writes of its own functions.
        if !has_one_row || calls.constraints_write || calls.results_observe || update.is_some() {
            let reads = |rows: &OutputQuery| rows.is_scalar() && reads_table(rows, table, catalog);
            calls.expressions_read =
                update.is_some_and(|update| reads(&update.rows)) || completion.reads_table(table, catalog);
        }
        if has_one_row {
            return calls;
        }

        let reads = |name: &String| catalog.reads_table(RowRoutine::Routine(name), table);
        calls.source_reads = match insert.source.query() {
            Some(rows) => rows.query.streamed_routines().iter().any(reads),
            None => insert.source.cells().iter().any(|group| reads_table(&group.row, table, catalog)),
        };
        calls.insert_triggers_read = insert_triggers_read(table, update.is_some(), catalog);

        let takes_numbers = advances_sequence(completion.accesses) || insert.queries().any(calls_nextval);
        calls.triggers_read_sequences = takes_numbers && catalog.triggers_read_sequences(table, TriggerEvent::Insert);
        calls
    }

    /// `may_update`: whether a new row may change a stored one.
    pub(crate) fn for_copy(
        table: &Table,
        completion: RowCompletion<'_>,
        may_update: bool,
        catalog: &dyn WriteCatalog,
    ) -> Self {
        let routine_reads = |name: &String| catalog.reads_table(RowRoutine::Routine(name), table);
        let default_reads = |text: &String| catalog.reads_table(RowRoutine::Expression(text), table);

        // As in PostgreSQL, the checks of a COPY need not see its earlier rows.
        let defaults_read = completion.is_tied_to_statement && completion.defaults(table).any(default_reads);
        Self {
            expressions_read: defaults_read || completion.condition_calls.iter().any(routine_reads),
            constraints_write: completion.writes(table, catalog),
            insert_triggers_read: insert_triggers_read(table, may_update, catalog),
            triggers_read_sequences: advances_sequence(completion.accesses)
                && catalog.triggers_read_sequences(table, TriggerEvent::Insert),
            ..Self::default()
        }
    }

    pub(crate) fn for_change(
        change: &BoundChange,
        completion: RowCompletion<'_>,
        has_one_row: bool,
        catalog: &dyn WriteCatalog,
    ) -> Self {
        let table = &change.table;
        let assigned = change.assigned.as_deref().unwrap_or_default();
        let takes_numbers = !has_one_row && (advances_sequence(completion.accesses) || calls_nextval(&change.rows));
        Self {
            source_reads: !has_one_row && reads_table(&change.rows, table, catalog),
            expressions_read: completion.reads_table(table, catalog),
            constraints_write: completion.writes(table, catalog),
            results_observe: ResultClauses::from(change).observe_each_row(&[], catalog),
            change_triggers_read: !has_one_row && catalog.triggers_read(table, event_of(change), assigned),
            insert_triggers_read: false,
            triggers_read_sequences: takes_numbers && catalog.triggers_read_sequences(table, event_of(change)),
        }
    }

    /// Each INSERT of a MERGE is a write of its own, so only the join and the changes count here.
    pub(crate) fn for_merge(merge: &BoundMerge, catalog: &dyn WriteCatalog) -> Self {
        let table = &merge.table;
        let changes = || merge.matched.iter();
        let updates = changes().any(|change| change.assigned.is_some());
        let assigned: Vec<usize> = changes().flat_map(|change| change.assigned.iter().flatten()).copied().collect();

        let mut queries = changes().map(|change| &change.rows).chain([&merge.join]);
        Self {
            source_reads: queries.any(|rows| reads_table(rows, table, catalog)),
            constraints_write: updates && constraints_write(table, catalog),
            change_triggers_read: changes().any(|change| catalog.triggers_read(table, event_of(change), &assigned)),
            triggers_read_sequences: changes()
                .any(|change| calls_nextval(&change.rows) && catalog.triggers_read_sequences(table, event_of(change))),
            ..Self::default()
        }
    }
}

impl RowCompletion<'_> {
    fn reads_table(self, table: &Table, catalog: &dyn WriteCatalog) -> bool {
        let reads = |text: &String| catalog.reads_table(RowRoutine::Expression(text), table);
        self.is_tied_to_statement && self.defaults(table).chain(checks_of(table)).any(reads)
    }

    fn writes(self, table: &Table, catalog: &dyn WriteCatalog) -> bool {
        self.is_tied_to_statement && self.defaults(table).chain(checks_of(table)).any(|text| writes(text, catalog))
    }

    /// The defaults of the columns that the statement omits.
    fn defaults(self, table: &Table) -> impl Iterator<Item = &String> {
        let columns = table.schema.columns.iter().enumerate();
        let omitted = columns.filter(move |(position, _)| !self.given.contains(position));
        omitted.filter_map(|(_, column)| column.default.as_ref())
    }
}

/// Whether any default or check of a table may write.
pub fn constraints_write(table: &Table, catalog: &dyn WriteCatalog) -> bool {
    let mut defaults = table.schema.columns.iter().filter_map(|column| column.default.as_ref());
    defaults.any(|text| writes(text, catalog)) || checks_write(table, catalog)
}

pub fn checks_write(table: &Table, catalog: &dyn WriteCatalog) -> bool {
    checks_of(table).any(|text| writes(text, catalog))
}

pub(crate) fn event_of(change: &BoundChange) -> TriggerEvent {
    if change.assigned.is_some() { TriggerEvent::Update } else { TriggerEvent::Delete }
}

fn insert_triggers_read(table: &Table, may_update: bool, catalog: &dyn WriteCatalog) -> bool {
    catalog.triggers_may_reach(table, TriggerEvent::Insert)
        || may_update && catalog.triggers_may_reach(table, TriggerEvent::Update)
}

fn advances_sequence(accesses: &[StateAccess]) -> bool {
    accesses.iter().any(|access| matches!(access, StateAccess::Advance(_)))
}

fn calls_nextval(rows: &OutputQuery) -> bool {
    advances_sequence(&StateAccess::all_within(&rows.query))
}

fn writes(expression: &str, catalog: &dyn WriteCatalog) -> bool {
    catalog.effects_of(RowRoutine::Expression(expression)) == RoutineEffects::Writes
}

fn checks_of(table: &Table) -> impl Iterator<Item = &String> {
    table.constraints.iter().filter_map(|constraint| match &constraint.kind {
        ConstraintKind::Check(text) => Some(text),
        _ => None,
    })
}
