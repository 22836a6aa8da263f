//! Recognises the statements of a routine that read or write one row. They are bound with a parameter for each
//! variable, and are taken apart into expressions over *inputs*: the variables, followed by further values.

use std::sync::Arc;

use datafusion::common::ScalarValue;
use meridian_planner_syntax::name::QualifiedName;
use meridian_proto::catalog::Table;

use crate::output::{ColumnUse, OutputQuery, TARGET, references};
use crate::registry::{ComparisonOp, FunctionImpl, Volatility};
use crate::rewrite::rewrite_expr;
use crate::statement::{BoundChange, BoundInsert, BoundOperation, BoundSource, BoundStatement};
use crate::tree::{BoundExpr, BoundQuery, BoundTable, ColumnRef, ExprKind, RelationSource, SublinkKind};
use crate::types::{BoundField, ExprType};

/// Indexes of the relations of [`RowChange::rows`] after the target.
const OFFERED: usize = 1;
const VARIABLES: usize = 2;

/// Volatile functions that observe nothing, so that it does not matter when they are called.
const RANDOM_FUNCTIONS: [&str; 3] = ["random", "gen_random_uuid", "uuid_generate_v4"];

pub enum BoundRowQuery {
    /// A query of one table.
    Table(BoundLookup),
    /// An expression with subqueries. Their results follow the variables among its inputs.
    Value { subqueries: Vec<(SublinkKind, BoundLookup)>, name: String, value: BoundExpr },
}

/// A query for the rows of one table that have given values in some columns.
pub struct BoundLookup {
    pub table: QualifiedName,
    /// The columns that are read, with their positions in the table. They follow the variables among the inputs.
    pub columns: Vec<(usize, BoundField)>,
    /// Indexes among `columns`, each with the expression of variables that the column must equal.
    pub keys: Vec<(usize, BoundExpr)>,
    /// The other terms of WHERE.
    pub conditions: Vec<BoundExpr>,
    pub targets: Vec<(String, BoundExpr)>,
}

/// A write of at most one row that reads no other row.
pub struct BoundRowWrite {
    pub table: Arc<Table>,
    pub kind: RowWriteKind,
    /// Positions in the table of the `offered` values.
    pub given: Vec<usize>,
    /// The cells of an INSERT, or the key of an UPDATE or DELETE. Its inputs are the variables.
    pub offered: OutputQuery,
    /// `None` if no stored row is changed.
    pub change: Option<RowChange>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RowWriteKind {
    Insert,
    /// ON CONFLICT DO NOTHING
    InsertIfFree,
    /// ON CONFLICT DO UPDATE
    Upsert,
    Update,
    Delete,
}

pub struct RowChange {
    /// Positions in the table of the new values.
    pub assigned: Vec<usize>,
    /// The new values and the condition. The inputs are the stored row, the offered row and the variables.
    pub rows: OutputQuery,
    /// Whether the condition may reject a row that has the key.
    pub may_skip: bool,
}

impl BoundRowQuery {
    /// `None` for any other query.
    #[must_use]
    pub fn of(query: &BoundQuery, variable_count: usize) -> Option<Self> {
        if query.volatility > Volatility::Stable || query.locks_rows {
            return None;
        }
        if !query.relations.is_empty() {
            return BoundLookup::of(query, true, variable_count).map(Self::Table);
        }

        let ([name], [value]) = (&query.names[..], &query.targets[..]) else { return None };
        if !has_only_plain_clauses(query) || query.condition.is_some() || !is_held_as_itself(&value.value_type) {
            return None;
        }
        let (value, subqueries) = without_subqueries(value, variable_count)?;
        Some(Self::Value { subqueries, name: name.clone(), value })
    }
}

/// The expression with an input in the place of each subquery; `None` unless there are some, and all are look-ups.
fn without_subqueries(
    value: &BoundExpr,
    variable_count: usize,
) -> Option<(BoundExpr, Vec<(SublinkKind, BoundLookup)>)> {
    let mut value = value.clone();
    let mut subqueries = Vec::new();
    rewrite_expr(&mut value, 0, &mut |part, depth| match &part.node {
        ExprKind::Parameter(index) if depth == 0 => part.node = input(*index),
        ExprKind::Subquery(kind, query) if depth == 0 => {
            let lookup = match kind {
                SublinkKind::Exists => BoundLookup::of(query, false, variable_count),
                SublinkKind::Value if query.targets[0].value_type == part.value_type => {
                    BoundLookup::of(query, true, variable_count)
                }
                _ => None,
            };
            subqueries.push(lookup.map(|lookup| (kind.clone(), lookup)));
            part.node = input(variable_count + subqueries.len() - 1);
        }
        _ => {}
    });

    if subqueries.is_empty() || !is_computed_in_place(&value) {
        return None;
    }
    Some((value, subqueries.into_iter().collect::<Option<_>>()?))
}

impl BoundLookup {
    fn of(query: &BoundQuery, needs_targets: bool, variable_count: usize) -> Option<Self> {
        let table = plain_table(query)?;
        if !has_only_plain_clauses(query) || !query.expressions().into_iter().all(is_computed_in_place) {
            return None;
        }

        let mut columns = Vec::new();
        let mut over_inputs = |value: &BoundExpr| with_inputs(value, variable_count, &mut columns);
        let mut keys = Vec::new();
        let mut conditions = Vec::new();
        for term in query.condition.iter().flat_map(BoundExpr::terms) {
            match key_of_term(term) {
                Some((position, value)) => keys.push((position, over_inputs(value))),
                None => conditions.push(over_inputs(term)),
            }
        }
        let mut targets = Vec::new();
        if needs_targets {
            targets.extend(query.names.iter().cloned().zip(query.targets.iter().map(&mut over_inputs)));
        }

        let keys = keys.into_iter().map(|(position, value)| (find_or_push(&mut columns, position), value)).collect();
        let field = |position: usize| Some((position, table.columns.get(position)?.clone()));
        let columns: Vec<_> = columns.into_iter().map(field).collect::<Option<_>>()?;

        let are_held = columns.iter().all(|(_, column)| is_held_as_itself(&column.value_type))
            && targets.iter().all(|(_, target)| is_held_as_itself(&target.value_type));
        if !are_held || columns.is_empty() {
            return None;
        }
        Some(Self { table: table.name.clone(), columns, keys, conditions, targets })
    }
}

impl BoundRowWrite {
    /// `None` for any other statement.
    #[must_use]
    pub fn of(statement: &BoundStatement, variable_count: usize) -> Option<Self> {
        if !statement.parts.is_empty() {
            return None;
        }
        let write = match &statement.main {
            BoundOperation::Insert(insert) => Self::of_insert(insert, variable_count)?,
            BoundOperation::Change(change) => Self::of_change(change, variable_count)?,
            _ => return None,
        };

        let is_timeless = |value: &BoundExpr| is_computed_in_place(value) && ignores_timing(value);
        let are_timeless = write.queries().all(|rows| rows.query.expressions().into_iter().all(is_timeless));
        are_timeless.then_some(write)
    }

    pub fn queries(&self) -> impl Iterator<Item = &OutputQuery> {
        std::iter::once(&self.offered).chain(self.change.as_ref().map(|change| &change.rows))
    }

    fn of_insert(insert: &BoundInsert, variable_count: usize) -> Option<Self> {
        let BoundSource::Values(values, groups) = &insert.source else { return None };
        let [cells] = &groups[..] else { return None };
        let has_all_cells = cells.places.iter().map(|(_, column)| *column).eq(0..insert.given.len());
        let is_direct = insert.access.views.is_empty() && insert.all_policies().all(|policies| policies.is_empty());
        if values.rows != 1 || !has_all_cells || !is_direct || insert.returning.is_some() {
            return None;
        }

        let cell_values = cells.row.query.targets.iter().map(|cell| with_variables(cell, 0)).collect();
        let offered = over_variables(cell_values, cells.row.uses.clone(), variable_count);
        let change = insert.update().map(|update| RowChange {
            assigned: update.assigned.clone(),
            rows: over_row_pairs(&update.rows, 0, &insert.table, variable_count),
            may_skip: update.rows.query.condition.is_some(),
        });
        let kind = match (&insert.conflict, &change) {
            (None, _) => RowWriteKind::Insert,
            (Some(_), None) => RowWriteKind::InsertIfFree,
            (Some(_), Some(_)) => RowWriteKind::Upsert,
        };
        Some(Self { table: Arc::clone(&insert.table), kind, given: insert.given.clone(), offered, change })
    }

    fn of_change(change: &BoundChange, variable_count: usize) -> Option<Self> {
        let table = &change.table;
        let query = &change.rows.query;
        let columns = &plain_table(query)?.columns;
        let sets_default = change.assigned.as_ref().is_some_and(|assigned| assigned.len() != change.computed.len());
        let is_direct = change.access.views.is_empty() && change.policies.is_empty() && change.cursor.is_none();
        if sets_default || !is_direct || change.returning.is_some() {
            return None;
        }

        let terms = query.condition.as_ref()?.terms();
        let equalities: Vec<_> = terms.iter().copied().filter_map(key_of_term).collect();
        let value_of = |position: &usize| Some(equalities.iter().find(|(compared, _)| compared == position)?.1);
        let given = plain_keys(table).find(|key| key.iter().all(|position| value_of(position).is_some()))?;

        let key_values = given.iter().filter_map(value_of).map(|value| with_variables(value, 0)).collect();
        let usage = |position: &usize| ColumnUse::Assigned(BoundField { typmod: None, ..columns[*position].clone() });
        let offered = over_variables(key_values, given.iter().map(usage).collect(), variable_count);

        let rows = over_row_pairs(&change.rows, table.schema.columns.len(), table, variable_count);
        let row_change = RowChange { assigned: change.computed.clone(), rows, may_skip: terms.len() > given.len() };
        let kind = if change.assigned.is_some() { RowWriteKind::Update } else { RowWriteKind::Delete };
        Some(Self { table: Arc::clone(table), kind, given, offered, change: Some(row_change) })
    }
}

impl OutputQuery {
    /// The query of one value over so many inputs.
    #[must_use]
    pub fn of_value(value: BoundExpr, input_count: usize) -> Self {
        over_variables(vec![value], vec![ColumnUse::Internal], input_count)
    }
}

/// Whether an expression can neither tell when it is evaluated within its routine, nor show that to anybody.
#[must_use]
pub fn ignores_timing(value: &BoundExpr) -> bool {
    value.own_parts().all(|part| match &part.node {
        ExprKind::Call(call) | ExprKind::Quantified { call, .. } => {
            call.function.volatility <= Volatility::Stable
                || (call.function.schema.is_none() && RANDOM_FUNCTIONS.contains(&call.function.name.as_str()))
        }
        _ => true,
    })
}

fn over_variables(targets: Vec<BoundExpr>, uses: Vec<ColumnUse>, variable_count: usize) -> OutputQuery {
    let volatility = targets.iter().map(BoundExpr::volatility).max().unwrap_or_default();
    let names = vec![String::new(); targets.len()];
    OutputQuery {
        query: Arc::new(BoundQuery { targets, names, volatility, ..BoundQuery::default() }),
        uses,
        inputs: Some(references(0, variable_count).collect()),
    }
}

/// The condition of a query and its values from `first` on, over the inputs of [`RowChange::rows`].
fn over_row_pairs(rows: &OutputQuery, first: usize, table: &Table, variable_count: usize) -> OutputQuery {
    let query = BoundQuery {
        targets: rows.query.targets[first..].iter().map(|value| with_variables(value, VARIABLES)).collect(),
        names: rows.query.names[first..].to_vec(),
        condition: rows.query.condition.as_ref().map(|condition| with_variables(condition, VARIABLES)),
        volatility: rows.query.volatility,
        ..BoundQuery::default()
    };

    let width = table.schema.columns.len();
    let inputs =
        references(TARGET, width).chain(references(OFFERED, width)).chain(references(VARIABLES, variable_count));
    OutputQuery { query: Arc::new(query), uses: rows.uses[first..].to_vec(), inputs: Some(inputs.collect()) }
}

/// The expression with the columns of a relation in the place of its parameters.
fn with_variables(value: &BoundExpr, relation: usize) -> BoundExpr {
    let mut value = value.clone();
    rewrite_expr(&mut value, 0, &mut |part, up| {
        if let ExprKind::Parameter(position) = part.node {
            part.node = ExprKind::Column(ColumnRef { up, relation, position });
        }
    });
    value
}

/// The expression over inputs. Adds the positions of the columns that it reads to `columns`.
fn with_inputs(value: &BoundExpr, variable_count: usize, columns: &mut Vec<usize>) -> BoundExpr {
    let mut value = value.clone();
    rewrite_expr(&mut value, 0, &mut |part, _| match part.node {
        ExprKind::Parameter(index) => part.node = input(index),
        ExprKind::Column(column) => part.node = input(variable_count + find_or_push(columns, column.position)),
        _ => {}
    });
    value
}

fn input(position: usize) -> ExprKind {
    ExprKind::Column(ColumnRef { up: 0, relation: 0, position })
}

fn find_or_push(positions: &mut Vec<usize>, position: usize) -> usize {
    positions.iter().position(|known| *known == position).unwrap_or_else(|| {
        positions.push(position);
        positions.len() - 1
    })
}

/// The only relation of a query, if it is a table of which the role sees every row.
fn plain_table(query: &BoundQuery) -> Option<&BoundTable> {
    let [relation] = &query.relations[..] else { return None };
    let RelationSource::Table { table, is_only: false, sample: None } = &relation.source else { return None };
    if table.policy.is_some() || relation.has_marker { None } else { Some(table) }
}

/// Whether the clauses leave a single row as it is. A positive LIMIT does, but an ORDER BY expects several rows.
fn has_only_plain_clauses(query: &BoundQuery) -> bool {
    query.ctes.is_empty()
        && query.groups.is_none()
        && query.aggregates.is_empty()
        && query.having.is_none()
        && query.windows.is_empty()
        && query.qualify.is_none()
        && query.sets.is_empty()
        && query.order.is_empty()
        && query.offset.is_none()
        && query.locks.is_empty()
        && query.inline_lock.is_none()
        && query.limit.as_ref().is_none_or(is_positive_constant)
}

fn is_positive_constant(count: &BoundExpr) -> bool {
    match &count.node {
        ExprKind::Constant(ScalarValue::Int32(Some(1..)) | ScalarValue::Int64(Some(1..))) => true,
        ExprKind::Cast(inner, _) => count.value_type == ExprType::Int8 && is_positive_constant(inner),
        _ => false,
    }
}

/// Whether an expression needs neither a plan nor a routine.
fn is_computed_in_place(value: &BoundExpr) -> bool {
    value.own_parts().all(|part| match &part.node {
        ExprKind::Call(call) | ExprKind::Quantified { call, .. } => {
            !matches!(call.function.implementation, FunctionImpl::Routine(_) | FunctionImpl::Domain(_))
        }
        ExprKind::Subquery(..) | ExprKind::Aggregate { .. } | ExprKind::Window(_) | ExprKind::Set(_) => false,
        _ => true,
    })
}

/// For `column = value`: the column's position, and the value. The column's equal values must be the same.
fn key_of_term(term: &BoundExpr) -> Option<(usize, &BoundExpr)> {
    let ExprKind::Call(call) = &term.node else { return None };
    let (FunctionImpl::Compare(ComparisonOp::Eq), [left, right]) = (&call.function.implementation, &call.arguments[..])
    else {
        return None;
    };

    [(left, right), (right, left)].into_iter().find_map(|(column, value)| {
        let is_fixed = value.volatility() <= Volatility::Stable && !value.reads_level(0);
        if is_fixed { Some((key_column(column)?, value)) } else { None }
    })
}

fn key_column(operand: &BoundExpr) -> Option<usize> {
    use ExprType::{Bool, Date, Int2, Int4, Int8, Text, Timestamp, Timestamptz, Uuid, Varchar};
    match (&operand.node, &operand.value_type) {
        (ExprKind::Cast(inner, _), Text) if inner.value_type == Varchar => key_column(inner),
        (
            ExprKind::Column(column),
            Bool | Int2 | Int4 | Int8 | Text | Varchar | Timestamptz | Timestamp | Date | Uuid,
        ) => Some(column.position),
        _ => None,
    }
}

/// The positions of the columns of each unique key that has only columns.
fn plain_keys(table: &Table) -> impl Iterator<Item = Vec<usize>> {
    let keys = table.constraints.iter().filter(|constraint| constraint.key().is_some_and(|key| key.is_plain()));
    keys.filter_map(|key| key.columns.iter().map(|column| table.schema.position_of(*column)).collect())
}

/// Whether routines, plans and results all hold the values of a type alike.
fn is_held_as_itself(value_type: &ExprType) -> bool {
    use ExprType::{Array, Catalog, Char, Enum, Foreign, Record, Summary, Unknown};
    match value_type {
        Array(element) => element.element().is_none() && is_held_as_itself(element),
        Unknown | Char | Catalog(_) | Summary(_) | Enum(_) | Record(_) | Foreign(_) => false,
        _ => true,
    }
}
