//! A bound statement that writes or locks rows. Running, describing and explaining it need no syntax tree.

use std::collections::BTreeSet;
use std::sync::Arc;

use datafusion::common::ScalarValue;
use meridian_planner_base::command_tag::RowCommand;
pub use meridian_planner_syntax::lock_strength::LockStrength;
use meridian_planner_syntax::name::QualifiedName;
pub use meridian_planner_syntax::statements::insert_values::{ValuesCell, ValuesList};
use meridian_proto::SqlType;
use meridian_proto::catalog::Table;
use meridian_proto::role::Privileges;
use meridian_proto::row_security::PolicyCommand;
use meridian_proto::table_lock::LockMode;

use crate::output::{ColumnUse, OutputQuery, TARGET, visit_sources};
use crate::registry::Volatility;
use crate::tree::{BoundExpr, BoundQuery, ExprKind, LockedTable, RelationSource, RowWait};
use crate::types::ExprType;

/// The number of a row that a MERGE leaves alone. DataFusion evaluates the condition of a NULL branch while planning.
pub const NO_ACTION: i32 = -1;

#[derive(Debug)]
pub struct BoundStatement {
    /// The CTEs and locking subqueries, each after those that it reads.
    pub parts: Vec<StatementPart>,
    pub main: BoundOperation,
    /// The stored parts that `main` does not read, in PostgreSQL's order: the last write first, after its inputs.
    pub after_main: Vec<usize>,
    /// While the statement is described: the parameters that are whole cells of VALUES, with their columns' types.
    pub cell_parameters: Vec<(usize, SqlType)>,
    /// A shorter way to the result of all parts and `main`.
    pub locked_change: Option<Box<LockedChange>>,
}

/// An UPDATE or DELETE of exactly the rows that a part locks. It needs no search of its own.
#[derive(Debug)]
pub struct LockedChange {
    /// Index of the lock among the parts. No other part needs to run.
    pub part: usize,
    /// Positions in the lock's rows of the change's input.
    pub columns: Vec<usize>,
    /// Whether the lock is a scalar subquery.
    pub needs_single_row: bool,
    /// The change, whose query reads that input in place of FROM.
    pub operation: BoundOperation,
}

#[derive(Debug)]
pub struct StatementPart {
    pub operation: BoundOperation,
    /// Whether the part runs once, before its readers. Any other part is copied into their plans.
    pub is_stored: bool,
    /// Whether the part runs before the main operation. One of `after_main` still keeps its place for AFTER events.
    pub runs_first: bool,
}

#[derive(Debug)]
pub enum BoundOperation {
    Query(OutputQuery),
    Lock(Box<BoundLock>),
    Insert(Arc<BoundInsert>),
    Change(Box<BoundChange>),
    Merge(Box<BoundMerge>),
}

/// The path by which a statement reaches a table, which decides whose privileges count.
#[derive(Clone, Debug, Default)]
pub struct TableAccess {
    /// The view whose query has the locking clause.
    pub within: Option<QualifiedName>,
    /// The views above the table, beginning with the one that is named.
    pub views: Vec<QualifiedName>,
    /// Whether a write reads columns of its target.
    pub is_read: bool,
    pub columns: ColumnUses,
}

/// The columns that a write uses, by their positions in the table or view that it names.
#[derive(Clone, Debug, Default)]
pub struct ColumnUses {
    pub read: BTreeSet<usize>,
    pub inserted: BTreeSet<usize>,
    pub updated: BTreeSet<usize>,
}

/// A written or locked table. The binder has checked the privileges on those that are only read.
pub struct TableUse<'a> {
    pub table: &'a Arc<Table>,
    pub access: &'a TableAccess,
    pub privileges: Privileges,
    pub lock: LockMode,
}

/// The CHECK OPTION of one view.
#[derive(Clone, Debug)]
pub struct ViewCheck {
    pub view: String,
    /// A query over the written rows for those that the view would not show.
    pub violations: OutputQuery,
}

/// The policies whose violation fails a write. Policies that only hide rows belong to the target's scan.
#[derive(Clone, Debug, Default)]
pub struct WritePolicies {
    pub old_rows: Vec<PolicyCheck>,
    pub new_rows: Vec<PolicyCheck>,
}

#[derive(Clone, Debug)]
pub struct PolicyCheck {
    /// The message for a row that does not pass.
    pub violation: String,
    /// A query over whole rows for those that pass. Unless it is scalar, it returns a last input, which numbers them.
    pub passing: OutputQuery,
}

#[derive(Debug)]
pub struct BoundInsert {
    pub table: Arc<Table>,
    pub access: TableAccess,
    pub checks: Vec<ViewCheck>,
    pub policies: WritePolicies,
    /// Positions in the table of the source's columns.
    pub given: Vec<usize>,
    pub source: BoundSource,
    pub conflict: Option<BoundConflict>,
    pub returning: Option<BoundReturning>,
}

#[derive(Debug)]
pub enum BoundSource {
    /// Constants and parameters go straight into their columns. The groups have all other cells, and may add columns.
    Values(Arc<ValuesList>, Vec<CellGroup>),
    Query(OutputQuery),
}

/// Cells of VALUES, as the columns of a query with one row.
#[derive(Debug)]
pub struct CellGroup {
    /// Row and column of each cell.
    pub places: Vec<(usize, usize)>,
    pub row: OutputQuery,
}

#[derive(Clone, Debug)]
pub struct BoundConflict {
    pub key: ConflictKey,
    /// `None` for DO NOTHING.
    pub update: Option<ConflictUpdate>,
}

#[derive(Clone, Debug)]
pub enum ConflictKey {
    Any,
    Constraint(String),
    /// The parts of a key as targets over the table's row, and the condition that admits partial keys.
    Inferred(Arc<BoundQuery>),
}

#[derive(Clone, Debug)]
pub struct ConflictUpdate {
    /// The policies of SELECT, which the existing row must pass before WHERE sees it.
    pub visibility: WritePolicies,
    pub policies: WritePolicies,
    /// Positions in the table of the new values.
    pub assigned: Vec<usize>,
    /// The new values for an existing row and an offered one. Unless it is scalar, the query passes a last column on,
    /// which numbers these pairs.
    pub rows: OutputQuery,
}

/// An UPDATE or a DELETE.
#[derive(Clone, Debug)]
pub struct BoundChange {
    pub table: Arc<Table>,
    pub access: TableAccess,
    pub checks: Vec<ViewCheck>,
    pub policies: WritePolicies,
    /// The old rows: all stored columns, then the carried columns, then the computed values.
    pub rows: OutputQuery,
    /// Positions in the table of the columns of SET; `None` for DELETE.
    pub assigned: Option<Vec<usize>>,
    /// Positions in the table of the computed values. The other assigned columns get their defaults.
    pub computed: Vec<usize>,
    /// Number of columns that RETURNING needs from other tables.
    pub carried_count: usize,
    pub is_joined: bool,
    /// The cursor of WHERE CURRENT OF. The session must put its row in the place of the target's scan.
    pub cursor: Option<String>,
    pub returning: Option<BoundReturning>,
}

#[derive(Clone, Debug)]
pub struct BoundReturning {
    /// A query over the written rows, each followed by its carried columns.
    pub rows: OutputQuery,
    /// Positions in the table, if only distinct columns are returned as they are. These need no plan.
    pub positions: Option<Vec<usize>>,
    /// Whether each row of an INSERT is followed by a flag that is true if ON CONFLICT has updated it.
    pub reads_xmax: bool,
}

#[derive(Debug)]
pub struct BoundMerge {
    pub table: Arc<Table>,
    pub access: TableAccess,
    /// The input of all actions. Its last column has the number of each row's action, or [`NO_ACTION`].
    pub join: OutputQuery,
    pub matched: Vec<BoundChange>,
    pub unmatched: Vec<BoundInsert>,
    /// The numbers of the actions: those of `matched`, then those of `unmatched`.
    pub numbers: Vec<i32>,
    /// Whether a row of the join has a row of the target.
    pub is_matched: BoundExpr,
    /// Whether equal rows of the target may get different actions.
    pub is_volatile: bool,
}

/// A query with FOR UPDATE or FOR SHARE.
#[derive(Debug)]
pub struct BoundLock {
    /// The query's own columns, then all columns of each of `locked`.
    pub rows: OutputQuery,
    /// Number of the query's own columns.
    pub width: usize,
    pub tables: Vec<(Arc<Table>, TableAccess)>,
    /// The tables whose rows need locks. The transaction holds the others as a whole.
    pub locked: Vec<LockedTable>,
    /// OFFSET and LIMIT of SKIP LOCKED. Skipped rows do not count, so both apply while locking.
    pub window: Option<OutputQuery>,
    /// A further limit for SKIP LOCKED: the rows that the caller will read.
    pub rows_max: usize,
    /// Whether a LATERAL subquery may have no row for an outer join, and so nothing to lock.
    pub skips_unmatched: bool,
    /// The strongest of its locks.
    pub strength: LockStrength,
    pub wait: RowWait,
    /// Whether the query has got conditions of its reader, or has moved into the reader's plan.
    pub has_moved: bool,
}

impl BoundStatement {
    /// The operations that run, in the order of the text.
    pub fn operations(&self) -> impl Iterator<Item = &BoundOperation> {
        self.parts.iter().filter(|part| part.is_stored).map(|part| &part.operation).chain([&self.main])
    }

    /// The indexes of the parts that run before the main operation.
    #[must_use]
    pub fn first_parts(&self) -> Vec<usize> {
        (0..self.parts.len()).filter(|index| self.parts[*index].runs_first).collect()
    }

    pub fn table_uses(&self) -> impl Iterator<Item = TableUse<'_>> {
        self.operations().flat_map(BoundOperation::table_uses)
    }

    /// Whether a part writes or locks rows, so that the statement needs a transaction and a pinned snapshot.
    #[must_use]
    pub fn has_steps(&self) -> bool {
        self.parts.iter().any(|part| part.is_stored && !matches!(part.operation, BoundOperation::Query(_)))
    }
}

impl BoundLock {
    /// OFFSET and LIMIT of SKIP LOCKED, if they need no plan.
    #[must_use]
    pub fn constant_window(&self) -> Option<[Option<i64>; 2]> {
        let Some(window) = &self.window else { return Some([None, None]) };
        let [offset, limit] = &window.query.targets[..] else { return None };
        let (KnownCount(offset), KnownCount(limit)) = (KnownCount::of(offset)?, KnownCount::of(limit)?);
        Some([offset, limit])
    }

    /// Whether the query may run again with a higher limit, to find the rows behind those that it has returned.
    #[must_use]
    pub fn may_run_again(&self) -> bool {
        let rows = &self.rows;
        rows.query.volatility < Volatility::Effects
            && !rows.query.with_ties
            && !rows.calls_routine()
            && !rows.has_varying_input()
            && !rows.has_volatile_input()
    }
}

/// The value of an OFFSET or a LIMIT, which may be NULL.
struct KnownCount(Option<i64>);

impl KnownCount {
    fn of(count: &BoundExpr) -> Option<Self> {
        match &count.node {
            ExprKind::Constant(ScalarValue::Int16(count)) => Some(Self(count.map(i64::from))),
            ExprKind::Constant(ScalarValue::Int32(count)) => Some(Self(count.map(i64::from))),
            ExprKind::Constant(ScalarValue::Int64(count)) => Some(Self(*count)),
            ExprKind::Cast(from, _) if count.value_type == ExprType::Int8 && from.value_type.is_integer() => {
                Self::of(from)
            }
            _ => None,
        }
    }
}

impl BoundOperation {
    /// The table that the operation writes.
    #[must_use]
    pub fn target(&self) -> Option<&Table> {
        match self {
            Self::Query(_) | Self::Lock(_) => None,
            Self::Insert(insert) => Some(&insert.table),
            Self::Change(change) => Some(&change.table),
            Self::Merge(merge) => Some(&merge.table),
        }
    }

    /// The query of the result, and the number of its columns that belong to the result.
    #[must_use]
    pub fn result(&self) -> Option<(&OutputQuery, usize)> {
        let rows = match self {
            Self::Query(rows) => rows,
            Self::Lock(lock) => return Some((&lock.rows, lock.width)),
            Self::Insert(insert) => &insert.returning.as_ref()?.rows,
            Self::Change(change) => &change.returning.as_ref()?.rows,
            Self::Merge(_) => return None,
        };
        Some((rows, rows.uses.len()))
    }

    #[must_use]
    pub fn writes(&self) -> bool {
        !matches!(self, Self::Query(_) | Self::Lock(_))
    }

    /// The name of the operation, if a read-only transaction rejects it.
    #[must_use]
    pub fn command(&self) -> Option<&'static str> {
        match self {
            Self::Query(_) => None,
            Self::Lock(lock) if lock.tables.is_empty() => None,
            Self::Lock(lock) => Some(match lock.strength {
                LockStrength::KeyShare => "SELECT FOR KEY SHARE",
                LockStrength::Share => "SELECT FOR SHARE",
                LockStrength::NoKeyUpdate => "SELECT FOR NO KEY UPDATE",
                LockStrength::Update => "SELECT FOR UPDATE",
            }),
            Self::Insert(_) => Some("INSERT"),
            Self::Change(change) => Some(change.tag().name()),
            Self::Merge(_) => Some("MERGE"),
        }
    }

    #[must_use]
    pub fn table_uses(&self) -> Vec<TableUse<'_>> {
        let (table, access, privileges) = match self {
            Self::Query(_) => return Vec::new(),
            Self::Lock(lock) => {
                let privileges = Privileges::UPDATE;
                let all = lock.tables.iter();
                return all
                    .map(|(table, access)| TableUse { table, access, privileges, lock: LockMode::RowShare })
                    .collect();
            }
            Self::Insert(insert) => (&insert.table, &insert.access, insert.privileges()),
            Self::Change(change) => (&change.table, &change.access, change.privileges()),
            Self::Merge(merge) => {
                let of_inserts = merge.unmatched.iter().map(BoundInsert::privileges);
                let all = merge.matched.iter().map(BoundChange::privileges).chain(of_inserts);
                (&merge.table, &merge.access, all.fold(Privileges::NONE, Privileges::with))
            }
        };
        let privileges = if access.is_read { privileges.with(Privileges::SELECT) } else { privileges };
        vec![TableUse { table, access, privileges, lock: LockMode::RowExclusive }]
    }

    /// The table of which the operation replaces or deletes rows.
    #[must_use]
    pub fn changed_table(&self) -> Option<&Table> {
        match self {
            Self::Query(_) | Self::Lock(_) => None,
            Self::Insert(insert) => insert.update().map(|_| insert.table.as_ref()),
            Self::Change(change) => Some(&change.table),
            Self::Merge(merge) => Some(&merge.table),
        }
    }

    /// Visits the relations of all plans.
    pub(crate) fn visit_sources(&self, each: &mut dyn FnMut(&RelationSource)) {
        self.queries().into_iter().for_each(|rows| visit_sources(&rows.query, 0, &mut |source, _| each(source)));
    }

    pub(crate) fn policies(&self) -> Vec<&WritePolicies> {
        match self {
            Self::Query(_) | Self::Lock(_) => Vec::new(),
            Self::Insert(insert) => insert.all_policies().collect(),
            Self::Change(change) => vec![&change.policies],
            Self::Merge(merge) => {
                let of_inserts = merge.unmatched.iter().flat_map(BoundInsert::all_policies);
                merge.matched.iter().map(|change| &change.policies).chain(of_inserts).collect()
            }
        }
    }

    pub(crate) fn queries(&self) -> Vec<&OutputQuery> {
        match self {
            Self::Query(rows) => vec![rows],
            Self::Lock(lock) => lock.window.iter().chain([&lock.rows]).collect(),
            // DO UPDATE runs for each batch of rows, and counts as two readers.
            Self::Insert(insert) => insert.queries().chain(insert.update().map(|update| &update.rows)).collect(),
            Self::Change(change) => {
                change.returning.iter().map(|returning| &returning.rows).chain([&change.rows]).collect()
            }
            Self::Merge(merge) => {
                let inserted = merge.unmatched.iter().flat_map(BoundInsert::queries);
                merge.matched.iter().map(|change| &change.rows).chain(inserted).chain([&merge.join]).collect()
            }
        }
    }

    /// The queries that run once, while the statement is being bound.
    pub(crate) fn queries_mut(&mut self) -> Vec<&mut OutputQuery> {
        match self {
            Self::Query(rows) => vec![rows],
            Self::Lock(lock) => lock.window.iter_mut().chain([&mut lock.rows]).collect(),
            Self::Insert(insert) => Arc::get_mut(insert).map_or_default(BoundInsert::queries_mut),
            Self::Change(change) => {
                change.returning.iter_mut().map(|returning| &mut returning.rows).chain([&mut change.rows]).collect()
            }
            Self::Merge(merge) => {
                let inserted = merge.unmatched.iter_mut().flat_map(BoundInsert::queries_mut);
                let changed = merge.matched.iter_mut().map(|change| &mut change.rows);
                changed.chain(inserted).chain([&mut merge.join]).collect()
            }
        }
    }
}

impl WritePolicies {
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.old_rows.is_empty() && self.new_rows.is_empty()
    }

    /// Whether no check runs a query or a routine, which would belong to one snapshot.
    #[must_use]
    pub fn is_self_contained(&self) -> bool {
        self.old_rows
            .iter()
            .chain(&self.new_rows)
            .all(|check| check.passing.is_scalar() && !check.passing.calls_routine())
    }
}

impl BoundInsert {
    /// The policies of the INSERT and of its DO UPDATE.
    pub fn all_policies(&self) -> impl Iterator<Item = &WritePolicies> {
        std::iter::once(&self.policies)
            .chain(self.update().into_iter().flat_map(|update| [&update.visibility, &update.policies]))
    }

    #[must_use]
    pub fn update(&self) -> Option<&ConflictUpdate> {
        self.conflict.as_ref()?.update.as_ref()
    }

    pub fn queries(&self) -> impl Iterator<Item = &OutputQuery> {
        let source = self.source.cells().iter().map(|group| &group.row).chain(self.source.query());
        source
            .chain(self.update().map(|update| &update.rows))
            .chain(self.returning.iter().map(|returning| &returning.rows))
    }

    fn queries_mut(&mut self) -> Vec<&mut OutputQuery> {
        let returned = self.returning.iter_mut().map(|returning| &mut returning.rows);
        match &mut self.source {
            BoundSource::Values(_, groups) => groups.iter_mut().map(|group| &mut group.row).chain(returned).collect(),
            BoundSource::Query(rows) => returned.chain([rows]).collect(),
        }
    }

    fn privileges(&self) -> Privileges {
        if self.update().is_some() { Privileges::INSERT.with(Privileges::UPDATE) } else { Privileges::INSERT }
    }
}

impl BoundMerge {
    /// [`Self::join`] with [`Self::is_matched`] as a further column.
    #[must_use]
    pub fn join_with_matches(&self) -> OutputQuery {
        let mut join = self.join.clone();
        join.insert(join.uses.len(), vec![("is_matched".to_owned(), self.is_matched.clone())], ColumnUse::Internal);
        join
    }
}

impl BoundSource {
    #[must_use]
    pub fn query(&self) -> Option<&OutputQuery> {
        if let Self::Query(rows) = self { Some(rows) } else { None }
    }

    #[must_use]
    pub fn cells(&self) -> &[CellGroup] {
        if let Self::Values(_, groups) = self { groups } else { &[] }
    }
}

impl BoundChange {
    #[must_use]
    pub fn tag(&self) -> RowCommand {
        if self.assigned.is_some() { RowCommand::Update } else { RowCommand::Delete }
    }

    pub(crate) fn command(&self) -> PolicyCommand {
        if self.assigned.is_some() { PolicyCommand::Update } else { PolicyCommand::Delete }
    }

    /// Whether the rows need numbers: a join may repeat a row, and without a key two rows may be equal.
    #[must_use]
    pub fn needs_numbers(&self) -> bool {
        self.is_joined && self.table.primary_key().is_none()
    }

    /// Whether `ctid` may pick some of several equal rows.
    #[must_use]
    pub fn tells_equal_rows_apart(&self) -> bool {
        self.rows.query.relations.get(TARGET).is_some_and(|target| target.numbered_width.is_some())
    }

    /// [`Self::rows`] with each row's number after its stored columns. An action of MERGE has it from its input.
    #[must_use]
    pub fn numbered_rows(&self) -> OutputQuery {
        let mut rows = self.rows.clone();
        if rows.inputs.is_none() {
            rows.number_target_rows(self.rows.query.condition.as_ref());
        }
        rows
    }

    fn privileges(&self) -> Privileges {
        if self.assigned.is_some() { Privileges::UPDATE } else { Privileges::DELETE }
    }
}
