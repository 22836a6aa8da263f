//! The facts about a write that its plan depends on. They follow from the bound statement and the catalog's
//! definitions, so a cached statement keeps them. They decide nothing.

use meridian_planner_binder::output::OutputQuery;
use meridian_planner_binder::registry::{FunctionImpl, FunctionOverload, Volatility};
use meridian_planner_binder::statement::{
    BoundChange, BoundInsert, BoundMerge, BoundReturning, BoundSource, ViewCheck,
};
use meridian_proto::ColumnId;
use meridian_proto::catalog::Table;
use meridian_proto::constraint::{Constraint, GeneratedKind};

use crate::calls::{CallProperties, RowCompletion, event_of};
use crate::catalog::WriteCatalog;
use crate::keys::{has_foreign_keys, is_in_key, is_searchable, keys_of, refers_to_itself};

#[derive(Clone, Copy, Debug)]
pub struct WriteProperties {
    pub source: RowSource,
    pub command: WriteCommand,
    pub table: TableProperties,
    pub calls: CallProperties,
    pub results: ResultUse,
}

/// The origin of a write's rows. It may differ between the executions of a cached statement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RowSource {
    Values {
        row_count: usize,
        /// Whether the INSERT is a statement of its own, without WITH, whose cells are whole columns.
        is_plain: bool,
    },
    Query,
    /// At most one stored row, which is read by its key or comes from a lock.
    Key,
    /// A COPY that fails as a whole.
    Copy,
    /// A COPY whose caller may repeat a batch without its bad rows, and so needs each error at once.
    Load,
    /// A load whose rows are merged into the stored rows with their keys.
    Points,
}

#[derive(Clone, Copy, Debug)]
pub enum WriteCommand {
    /// INSERT and COPY.
    Insert(InsertProperties),
    /// UPDATE and DELETE.
    Change(ChangeProperties),
    Merge(KeyChanges),
}

#[derive(Clone, Copy, Debug)]
pub struct InsertProperties {
    pub conflict: ConflictAction,
    pub is_through_view: bool,
    pub has_policies: bool,
    /// Whether no expression has a subquery, calls a routine, changes a setting or reads the statement's time.
    pub is_self_contained: bool,
    /// Whether the source calls a function that gets the transaction, and so opens one.
    pub lends_transaction: bool,
    /// Whether a given NULL is the only reason for which a row can be rejected, apart from keys and foreign keys.
    pub rejects_only_nulls: bool,
}

/// The fate of a new row whose key is taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConflictAction {
    Reject,
    Skip,
    Update { sets_referenced_key: bool },
}

#[derive(Clone, Copy, Debug)]
pub struct ChangeProperties {
    pub is_update: bool,
    pub keys: KeyChanges,
    pub sets_partitioning_column: bool,
    pub has_cursor: bool,
    pub tells_equal_rows_apart: bool,
    pub has_row_triggers: bool,
    pub has_transition_tables: bool,
    pub has_check_option: bool,
    pub has_policy_subquery: bool,
}

#[derive(Clone, Copy, Debug)]
pub struct KeyChanges {
    /// Whether the statement deletes or sets a column of a key or a foreign key.
    pub touches_keys: bool,
    /// Whether a foreign key refers to the table, and the statement or a trigger may touch its keys.
    pub is_referenced: bool,
}

#[derive(Clone, Copy, Debug)]
pub struct TableProperties {
    pub keys: TableKeys,
    /// Whether a shard can search by each of the keys.
    pub has_searchable_keys: bool,
    pub has_foreign_keys: bool,
    pub refers_to_itself: bool,
    pub has_generated_columns: bool,
    pub has_triggers: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TableKeys {
    None,
    /// All keys consist of columns, and cover all rows.
    Plain,
    /// A key has an expression or a condition.
    Computed,
}

/// The use that RETURNING and CHECK OPTION make of the written rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ResultUse {
    None,
    /// Columns are returned as they are.
    Columns,
    Expressions,
}

impl WriteProperties {
    pub fn for_insert(
        insert: &BoundInsert,
        source: RowSource,
        completion: RowCompletion<'_>,
        catalog: &dyn WriteCatalog,
    ) -> Self {
        let command = InsertProperties {
            conflict: ConflictAction::for_insert(insert, catalog),
            is_through_view: !insert.access.views.is_empty(),
            has_policies: insert.all_policies().any(|policies| !policies.is_empty()),
            is_self_contained: !completion.is_tied_to_statement && insert.queries().all(is_self_contained),
            lends_transaction: lends_transaction(&insert.source),
            rejects_only_nulls: completion.rejects_only_nulls,
        };

        Self {
            source,
            command: WriteCommand::Insert(command),
            table: TableProperties::new(&insert.table, catalog),
            calls: CallProperties::for_insert(insert, completion, source.has_one_row(), catalog),
            results: ResultUse::new(insert.returning.as_ref(), &insert.checks),
        }
    }

    pub fn for_copy(
        table: &Table,
        source: RowSource,
        completion: RowCompletion<'_>,
        catalog: &dyn WriteCatalog,
    ) -> Self {
        let has_points = source == RowSource::Points;
        let conflict = if has_points && keys_of(table).next().is_some() {
            // A field that is part of a key tells points apart, so no key is set.
            ConflictAction::Update { sets_referenced_key: false }
        } else {
            ConflictAction::Reject
        };

        let command = InsertProperties {
            conflict,
            is_through_view: false,
            has_policies: catalog.has_policies(table),
            is_self_contained: !completion.is_tied_to_statement,
            lends_transaction: false,
            rejects_only_nulls: completion.rejects_only_nulls,
        };
        Self {
            source,
            command: WriteCommand::Insert(command),
            table: TableProperties::new(table, catalog),
            calls: CallProperties::for_copy(table, completion, has_points, catalog),
            results: ResultUse::None,
        }
    }

    pub fn for_change(
        change: &BoundChange,
        source: RowSource,
        completion: RowCompletion<'_>,
        catalog: &dyn WriteCatalog,
    ) -> Self {
        let table = TableProperties::new(&change.table, catalog);
        let touches_keys = touches_keys(change, catalog);
        let is_referenced = (touches_keys || table.has_triggers) && catalog.is_referenced(&change.table);

        let command = ChangeProperties {
            is_update: change.assigned.is_some(),
            keys: KeyChanges { touches_keys, is_referenced },
            sets_partitioning_column: sets_partitioning_column(change),
            has_cursor: change.cursor.is_some(),
            tells_equal_rows_apart: change.tells_equal_rows_apart(),
            has_row_triggers: table.has_triggers && catalog.has_row_triggers(&change.table, event_of(change)),
            has_transition_tables: table.has_triggers && catalog.has_transition_tables(&change.table, event_of(change)),
            has_check_option: !change.checks.is_empty(),
            has_policy_subquery: change.policies.new_rows.iter().any(|check| !check.passing.is_scalar()),
        };
        Self {
            source,
            command: WriteCommand::Change(command),
            table,
            calls: CallProperties::for_change(change, completion, source.has_one_row(), catalog),
            results: ResultUse::new(change.returning.as_ref(), &[]),
        }
    }

    pub fn for_merge(merge: &BoundMerge, catalog: &dyn WriteCatalog) -> Self {
        let table = TableProperties::new(&merge.table, catalog);
        let touches_keys = merge.matched.iter().any(|change| touches_keys(change, catalog));
        let is_referenced = (touches_keys || table.has_triggers) && catalog.is_referenced(&merge.table);
        Self {
            source: RowSource::Query,
            command: WriteCommand::Merge(KeyChanges { touches_keys, is_referenced }),
            table,
            calls: CallProperties::for_merge(merge, catalog),
            results: ResultUse::None,
        }
    }
}

impl RowSource {
    /// `is_plain` tells whether the statement's syntax allows [`Self::Values::is_plain`].
    #[must_use]
    pub fn for_insert(insert: &BoundInsert, is_plain: bool) -> Self {
        match &insert.source {
            BoundSource::Query(_) => Self::Query,
            BoundSource::Values(values, _) => {
                // The binder may have added columns, such as the defaults of a view.
                let is_plain = is_plain && values.width == insert.given.len();
                Self::Values { row_count: values.rows, is_plain }
            }
        }
    }

    pub(crate) fn has_one_row(self) -> bool {
        matches!(self, Self::Key | Self::Values { row_count: 1, .. })
    }
}

impl ConflictAction {
    fn for_insert(insert: &BoundInsert, catalog: &dyn WriteCatalog) -> Self {
        let Some(conflict) = &insert.conflict else { return Self::Reject };
        let Some(update) = &conflict.update else { return Self::Skip };

        let sets_key = update.assigned.iter().any(|position| is_in_key(&insert.table, *position));
        Self::Update { sets_referenced_key: sets_key && catalog.is_referenced(&insert.table) }
    }
}

impl TableProperties {
    fn new(table: &Table, catalog: &dyn WriteCatalog) -> Self {
        let keys = if keys_of(table).next().is_none() {
            TableKeys::None
        } else if keys_of(table).all(|(_, key)| key.is_plain()) {
            TableKeys::Plain
        } else {
            TableKeys::Computed
        };

        Self {
            keys,
            has_searchable_keys: keys_of(table).all(|(constraint, key)| is_searchable(table, constraint, key)),
            has_foreign_keys: has_foreign_keys(table),
            refers_to_itself: refers_to_itself(table),
            has_generated_columns: !table.generated.is_empty(),
            has_triggers: catalog.has_triggers(table),
        }
    }
}

impl ResultUse {
    fn new(returning: Option<&BoundReturning>, checks: &[ViewCheck]) -> Self {
        match returning {
            _ if !checks.is_empty() => Self::Expressions,
            Some(returning) if returning.positions.is_none() => Self::Expressions,
            Some(_) => Self::Columns,
            None => Self::None,
        }
    }
}

fn is_self_contained(rows: &OutputQuery) -> bool {
    let needs_session = |function: &FunctionOverload| is_routine(function) || function.name == "set_config";
    rows.is_scalar() && !rows.calls(&needs_session)
}

fn lends_transaction(source: &BoundSource) -> bool {
    match source {
        BoundSource::Values(_, groups) => {
            groups.iter().any(|group| group.row.calls_routine() || group.row.may_lock_in_subquery())
        }
        BoundSource::Query(rows) => {
            rows.calls(&|function| is_routine(function) && function.volatility == Volatility::Effects)
        }
    }
}

fn is_routine(function: &FunctionOverload) -> bool {
    matches!(function.implementation, FunctionImpl::Routine(_))
}

fn touches_keys(change: &BoundChange, catalog: &dyn WriteCatalog) -> bool {
    let table = &change.table;
    let is_changed = |position: usize| may_change(change, table.schema.columns[position].id);
    let is_touched = |constraint: &Constraint| {
        let mut expressions = constraint.key().into_iter().flat_map(|key| key.parts.iter().chain(&key.condition));
        constraint.columns.iter().any(|column| may_change(change, *column))
            || expressions.any(|expression| catalog.reads_column(table, expression, &is_changed))
    };

    let is_key = |constraint: &&Constraint| constraint.key().is_some() || constraint.foreign().is_some();
    table.constraints.iter().filter(is_key).any(is_touched)
}

fn sets_partitioning_column(change: &BoundChange) -> bool {
    let (Some(hypertable), Some(_)) = (change.table.hypertable(), &change.assigned) else { return false };
    let keys = hypertable.space_columns().into_iter().chain(change.table.hidden_columns());
    keys.chain([hypertable.time_column]).any(|column| may_change(change, column))
}

/// A DELETE changes all columns, and any UPDATE may change a generated one.
fn may_change(change: &BoundChange, column: ColumnId) -> bool {
    let table = &change.table;
    let Some(assigned) = &change.assigned else { return true };

    matches!(table.generated(column), Some(GeneratedKind::Stored(_)))
        || assigned.iter().any(|position| table.schema.columns[*position].id == column)
}
