//! The written table in the scope of a statement, and the clauses that all writes share: SET and RETURNING.

use std::sync::Arc;

use meridian_planner_base::error::{SourceLocation, SqlError};
use meridian_planner_syntax::name::QualifiedName;
use meridian_planner_syntax::statements::assignments::{
    AssignedColumn, SetItem, is_default, set_items, wrong_value_count,
};
use meridian_planner_syntax::statements::update_delete::WriteTarget;
use meridian_planner_syntax::trees::parse_expression;
use meridian_proto::catalog::Table;
use meridian_proto::modifier::TypeModifier;
use meridian_proto::schema::Column;
use meridian_proto::sqlstate::GENERATED_ALWAYS;
use sqlparser::ast;

use super::clause::ClauseKind;
use super::errors::syntax;
use super::literals::integer;
use super::scope::{QueryLevel, with_volatility};
use super::subqueries::linked;
use super::system_columns::IS_UPDATED;
use super::{Binder, QueryPurpose};
use crate::Result;
use crate::output::{ColumnUse, OutputQuery, TARGET, columns_of, references};
use crate::registry::OpaqueHandle;
use crate::statement::{BoundReturning, ColumnUses, TableAccess, ViewCheck};
use crate::table_columns::{position_of, visible_count, why_generated};
use crate::tree::{self, BoundExpr, BoundQuery, ColumnRef, ExprKind, RelationSource, SublinkKind};
use crate::types::{BoundField, ExprType};

/// The place of a column's old value in an assignment to a part of it. No text has it, and it needs no privilege.
const UNWRITTEN: Option<SourceLocation> = Some(SourceLocation { line: 0, column: 0, is_before: false });

const UPDATE: &str = "update";

/// The new value of a column.
#[derive(Clone)]
pub(super) struct NewValue {
    pub position: usize,
    /// `None` for DEFAULT.
    pub value: Option<BoundExpr>,
    /// Whether only fields or elements are assigned, so that further ones may follow.
    is_partial: bool,
}

impl Binder<'_> {
    /// Binds within a new level, whose query is not needed afterwards.
    pub(super) fn in_scope<T>(&mut self, bind: impl FnOnce(&mut Self) -> Result<T>) -> Result<T> {
        self.levels.push(QueryLevel::default());
        let bound = bind(self);
        self.levels.pop();
        bound
    }

    /// Begins a write, and finds its table. No CTE hides it. `verb` words the error for a view that takes no writes.
    pub(super) fn find_target(&mut self, name: &QualifiedName, verb: &str) -> Result<Arc<Table>> {
        let targets = self.state().targets;
        self.state().written_view = None;
        self.state().reads_target = false;
        self.state().column_uses = ColumnUses::default();
        targets.target(name).or_else(|no_table| {
            let view = self.updatable_view(targets, name, verb)?.ok_or(no_table)?;
            Ok(Arc::clone(&self.state().written_view.insert(Arc::new(view)).table))
        })
    }

    /// Adds the target as a relation that is scanned.
    pub(super) fn scan_target(&mut self, target: &WriteTarget, verb: &str) -> Result<Arc<Table>> {
        let table = self.find_target(&target.name, verb)?;
        let handle = self.state().targets.scan(&target.name, &table)?;
        self.add_table(target, &table, handle)?;
        Ok(table)
    }

    /// The relation has all stored columns, since a tombstone names its row by them. Dropped ones are out of scope.
    pub(super) fn add_table(&mut self, target: &WriteTarget, table: &Table, handle: OpaqueHandle) -> Result<()> {
        let mut columns = self.fields_at(table, 0..table.schema.columns.len());
        let bound = tree::BoundTable {
            name: QualifiedName { schema: Some(table.namespace.clone()), name: table.name.clone() },
            columns: columns.clone(),
            domains: table.schema.columns.iter().map(Column::domain_oid).collect(),
            key: Vec::new(),
            is_hypertable: table.hypertable().is_some(),
            policy: None,
            handle,
        };
        let view = self.state().written_view.clone();
        self.level().has_target = true;
        self.level().supplies_target = true;
        self.level().writes_view = view.is_some();
        let is_only = view.as_ref().map_or(target.is_only, |view| view.is_only);
        let mut source = RelationSource::Table { table: Box::new(bound), is_only, sample: None };
        let mut shown = 0..visible_count(table);
        if let Some(view) = view {
            source = view.filtered(&columns, source);
            shown = columns.len()..columns.len() + view.columns.len();
            columns.extend(view.columns.iter().map(|column| column.field.clone()));
        }
        let index = self.add_relation(target.visible_name().to_owned(), None, columns, source)?;
        let item = &mut self.level().items[index];
        item.columns.truncate(shown.end);
        item.columns.drain(..shown.start);
        item.schema.take_if(|_| target.visible_name() != target.name.name);
        Ok(())
    }

    /// Completes a query with the statement's own expressions, so that it reads only stored columns of the target.
    pub(super) fn expand_target(&mut self, query: &mut BoundQuery) {
        self.expand_row(query, TARGET);
    }

    /// Like [`Self::expand_target`], for any relation with the target's columns. Their privileges hold for it too.
    pub(super) fn expand_row(&mut self, query: &mut BoundQuery, relation: usize) {
        let mut positions = Vec::new();
        query.any(&mut |part, depth| note_column(part, depth, relation, &mut positions));
        self.note_reads(positions);
        self.state().written_view.iter().for_each(|view| view.expand(query, relation));
    }

    /// Notes the target's columns that an expression reads.
    pub(super) fn note_reads_of(&mut self, value: &BoundExpr) {
        let mut positions = Vec::new();
        value.any(&mut |part, depth| note_column(part, depth, TARGET, &mut positions));
        self.note_reads(positions);
    }

    /// Like [`Self::note_reads_of`], for an expression at any level, and also outside of a write.
    pub(super) fn note_unused_reads(&mut self, value: &BoundExpr) {
        let Some(up) = self.levels.iter().rev().position(|level| level.has_target) else { return };
        let mut positions = Vec::new();
        value.any(&mut |part, depth| note_column(part, depth + up, TARGET, &mut positions));

        let inner = self.levels.split_off(self.levels.len() - up);
        self.note_reads(positions);
        self.levels.extend(inner);
    }

    /// `positions` are those in the target's relation, where a view's columns follow those of its table.
    fn note_reads(&mut self, positions: Vec<usize>) {
        let relations = &self.level().query.relations;
        let width = relations.get(TARGET).map_or(usize::MAX, |target| target.columns.len());

        let state = self.state();
        state.reads_target |= !positions.is_empty();
        let first = state.written_view.as_ref().map_or(0, |view| view.table.schema.columns.len());
        let named = positions.into_iter().filter(|position| (first..width).contains(position));
        state.column_uses.read.extend(named.map(|position| position - first));
    }

    pub(super) fn target_access(&mut self) -> TableAccess {
        let state = self.state();
        let views = state.written_view.as_ref().map_or_default(|view| view.path());
        TableAccess { within: None, views, is_read: state.reads_target, columns: state.column_uses.clone() }
    }

    pub(super) fn view_checks(&mut self) -> Vec<ViewCheck> {
        let Some(view) = self.state().written_view.clone() else { return Vec::new() };
        view.checks(&self.fields_at(&view.table, 0..view.table.schema.columns.len()))
    }

    /// The position in the table of a column that gets a value.
    pub(super) fn assigned_position(&mut self, table: &Table, name: &str, verb: &str) -> Result<usize> {
        let state = self.state();
        let (position, named) = match &state.written_view {
            Some(view) => {
                (view.position_of(name, verb)?, view.columns.iter().position(|column| column.field.name == name))
            }
            None => position_of(table, name).map(|position| (position, Some(position)))?,
        };

        let uses = &mut state.column_uses;
        let assigned = if verb == UPDATE { &mut uses.updated } else { &mut uses.inserted };
        assigned.extend(named);
        Ok(position)
    }

    pub(super) fn fields_at(&mut self, table: &Table, positions: impl Iterator<Item = usize>) -> Vec<BoundField> {
        let targets = self.state().targets;
        positions.map(|position| targets.column(&table.schema.columns[position])).collect()
    }

    pub(super) fn target_columns(&mut self, table: &Table) -> Vec<(String, BoundExpr)> {
        columns_of(TARGET, &self.level().query.relations[TARGET].columns[..table.schema.columns.len()])
    }

    pub(super) fn set_clause(&mut self, table: &Table, assignments: &[ast::Assignment]) -> Result<Vec<NewValue>> {
        self.level().clause = ClauseKind::Update;
        let mut all = Vec::new();
        for item in set_items(assignments)? {
            let pairs = match item {
                SetItem::Value(column, value) => vec![(column, self.value_or_default(value)?)],
                SetItem::Row(columns, row) => {
                    let values = self.values_of_row(row, columns.len())?;
                    columns.into_iter().zip(values.into_iter().map(Some)).collect()
                }
            };
            for (column, value) in pairs {
                let position = self.assigned_position(table, &column.name, UPDATE)?;
                // SET takes the default of the view, which has none.
                let value =
                    value.or_else(|| (self.state().written_view.is_some() && column.path.is_empty()).then(null));
                if let Some(detail) =
                    why_generated(table, &table.schema.columns[position], false).filter(|_| value.is_some())
                {
                    let message = format!("column \"{}\" can only be updated to DEFAULT", column.name);
                    return Err(SqlError::new(GENERATED_ALWAYS, message).with_detail(detail));
                }
                let old = BoundExpr::column(TARGET, position, &self.level().query.relations[TARGET].columns[position]);
                self.add_value(&mut all, position, &column, BoundExpr { place: UNWRITTEN, ..old }, value).map_err(
                    |error| if error.place.as_deref() == UNWRITTEN.as_ref() { error.without_place() } else { error },
                )?;
            }
        }
        self.order_calls(table, &mut all, false)?;
        Ok(all)
    }

    pub(super) fn value_or_default(&mut self, written: &ast::Expr) -> Result<Option<BoundExpr>> {
        (!is_default(written)).then(|| self.expr(written)).transpose()
    }

    /// Notes a value for a column, or for a part of its `old` value.
    pub(super) fn add_value(
        &mut self,
        all: &mut Vec<NewValue>,
        position: usize,
        column: &AssignedColumn,
        old: BoundExpr,
        mut value: Option<BoundExpr>,
    ) -> Result<()> {
        let is_partial = !column.path.is_empty();
        let earlier = all.iter().position(|known| known.position == position).map(|index| all.remove(index));
        if earlier.as_ref().is_some_and(|earlier| !(earlier.is_partial && is_partial)) {
            return Err(assigned_twice(&column.name));
        }
        if is_partial {
            let part =
                value.ok_or_else(|| SqlError::unsupported("cannot set a subfield or an array element to DEFAULT"))?;
            let whole = earlier.and_then(|earlier| earlier.value).unwrap_or(old);
            value = Some(self.assign(whole, &column.name, &column.path, part)?);
        }
        all.push(NewValue { position, value, is_partial });
        Ok(())
    }

    /// The values of `SET (a, b) = row`. A subquery becomes a set of one record, since a set is computed once.
    fn values_of_row(&mut self, row: &ast::Expr, count: usize) -> Result<Vec<BoundExpr>> {
        let fields = if let ast::Expr::Subquery(query) = row {
            let index = self.level().query.sets.len();
            // A last field keeps the optimizer from taking two equal volatile subqueries for one.
            let record = linked(SublinkKind::Value, self.subquery_of_rows(query, Some(integer(index as i32)))?);
            let row_type = record.value_type.clone();
            let set =
                self.built_in("unnest", vec![BoundExpr::new(ExprKind::Array(vec![record]), row_type.clone().array())])?;
            self.level().query.sets.push(set);
            let mut fields = self.fields(&BoundExpr::new(ExprKind::Set(index), row_type))?;
            fields.pop();
            fields
        } else {
            self.expr(row).and_then(|record| self.fields(&record))?
        };
        if fields.len() != count {
            return Err(wrong_value_count());
        }
        Ok(fields.into_iter().map(|(_, value)| value).collect())
    }

    /// The DEFAULT of a column, or of its domain.
    pub(super) fn default_of(&mut self, column: &Column) -> Result<Option<BoundExpr>> {
        let of_domain = || self.catalog.domain_by_oid(column.domain_oid()?)?.0.value.default.clone();
        let Some(text) = column.default.clone().or_else(of_domain) else { return Ok(None) };
        let value = self
            .in_stored_expression(|binder| binder.seeing(usize::MAX, |binder| binder.expr(&parse_expression(&text)?)));
        Ok(Some(BoundExpr { place: None, ..value.map_err(SqlError::without_place)? }))
    }

    /// Replaces each DEFAULT by its value.
    pub(super) fn fill_defaults(&mut self, table: &Table, values: &mut [NewValue]) -> Result<()> {
        for new in values.iter_mut().filter(|new| new.value.is_none()) {
            new.value = Some(self.default_of(&table.schema.columns[new.position])?.unwrap_or_else(null));
        }
        Ok(())
    }

    /// A query without FROM for the values other than DEFAULT, and the positions of their columns.
    pub(super) fn new_values(
        &mut self,
        table: &Table,
        values: Vec<NewValue>,
        condition: Option<BoundExpr>,
    ) -> Result<(OutputQuery, Vec<usize>)> {
        let (positions, targets): (Vec<_>, Vec<_>) =
            values.into_iter().filter_map(|new| Some((new.position, new.value?))).unzip();
        let columns = self.fields_at(table, positions.iter().copied());
        let names = columns.iter().map(|column| column.name.clone()).collect();
        // The relations tell which of their columns are bare NULLs.
        let scope = &mut self.level().query;
        let relations = std::mem::take(&mut scope.relations);
        let query = BoundQuery {
            relations,
            sets: std::mem::take(&mut scope.sets),
            targets,
            names,
            condition,
            ..BoundQuery::default()
        };
        let mut rows = self.assigned_to(with_volatility(query), columns)?;
        self.level().query.relations = std::mem::take(&mut Arc::make_mut(&mut rows.query).relations);
        Ok((rows, positions))
    }

    pub(super) fn assigned_to(&mut self, query: BoundQuery, columns: Vec<BoundField>) -> Result<OutputQuery> {
        let query = self.assigned(query, QueryPurpose { columns: &columns, ..QueryPurpose::default() })?;
        Ok(OutputQuery {
            query: query.into(),
            uses: columns.into_iter().map(ColumnUse::Assigned).collect(),
            inputs: None,
        })
    }

    /// Binds RETURNING. Its input has the target's columns, and then those that it reads of other relations.
    pub(super) fn returning(
        &mut self,
        table: &Table,
        items: &[ast::SelectItem],
        usage: ColumnUse,
    ) -> Result<BoundReturning> {
        self.level().clause = ClauseKind::Returning;
        let columns = items.iter().map(|item| self.select_item(item)).collect::<Result<Vec<_>>>()?;
        let (names, targets) = columns.into_iter().flatten().unzip();
        let mut query = with_volatility(BoundQuery { names, targets, ..BoundQuery::default() });
        self.resolve_unknown_columns(&mut query, &|_| None)?;
        self.expand_target(&mut query);
        let mut inputs = references(TARGET, table.schema.columns.len()).collect();
        self.add_joined_inputs(&query, &mut inputs);
        let reads_xmax = self.state().binds_insert_returning
            && query.any(&mut |part, up| part.node == ExprKind::Column(ColumnRef { up, ..IS_UPDATED }));
        inputs.extend(reads_xmax.then_some(IS_UPDATED));
        let positions = plain_positions(table, &query);
        let rows = OutputQuery { inputs: Some(inputs), ..OutputQuery::new(query, usage) };
        Ok(BoundReturning { rows, positions, reads_xmax })
    }

    /// Adds the columns that a query reads of the level's relations other than the target.
    pub(super) fn add_joined_inputs(&mut self, query: &BoundQuery, inputs: &mut Vec<ColumnRef>) {
        let joined = TARGET + 1..self.level().query.relations.len();
        query.any(&mut |part, depth| {
            if let ExprKind::Column(column) = part.node
                && column.up == depth
                && joined.contains(&column.relation)
            {
                let input = ColumnRef { up: 0, ..column };
                inputs.extend((!inputs.contains(&input)).then_some(input));
            }
            false
        });
    }

    /// The columns of the level by which its plan supplies the inputs of a later one.
    pub(super) fn supplied(&mut self, inputs: &[ColumnRef]) -> Vec<(String, BoundExpr)> {
        let relations = &self.level().query.relations;
        let marker = BoundField::new("row", ExprType::Bool);
        let column = |input: &ColumnRef| {
            let field = relations[input.relation].columns.get(input.position).unwrap_or(&marker);
            (field.name.clone(), BoundExpr::column(input.relation, input.position, field))
        };
        inputs.iter().map(column).collect()
    }
}

impl NewValue {
    pub(super) fn whole(position: usize, value: Option<BoundExpr>) -> Self {
        Self { position, value, is_partial: false }
    }
}

pub(super) fn assigned_twice(name: &str) -> SqlError {
    syntax(format!("multiple assignments to same column \"{name}\""))
}

pub(super) fn null() -> BoundExpr {
    BoundExpr::new(ExprKind::Literal(None), ExprType::Unknown)
}

fn plain_positions(table: &Table, query: &BoundQuery) -> Option<Vec<usize>> {
    let mut positions = Vec::with_capacity(query.names.len());
    for (name, value) in query.names.iter().zip(&query.targets) {
        let ExprKind::Column(ColumnRef { relation: TARGET, position, .. }) = value.node else { return None };
        let column = table.schema.columns.get(position)?;
        // Only a plan describes a composite type.
        let has_user_type = column.modifier.and_then(TypeModifier::type_oid).is_some();
        if column.name != *name || has_user_type || positions.contains(&position) {
            return None;
        }
        positions.push(position);
    }
    Some(positions)
}

/// Returns false, so that a search visits all parts.
fn note_column(part: &BoundExpr, depth: usize, wanted: usize, positions: &mut Vec<usize>) -> bool {
    if let ExprKind::Column(ColumnRef { up, relation, position }) = part.node
        && relation == wanted
        && up == depth
        && part.place != UNWRITTEN
    {
        positions.push(position);
    }
    false
}
