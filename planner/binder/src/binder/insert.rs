//! INSERT: its columns, its query and ON CONFLICT.

use std::sync::Arc;

use meridian_planner_base::error::SqlError;
use meridian_planner_syntax::statements::insert::{Insert, InsertColumns, InsertSource};
use meridian_planner_syntax::statements::update_delete::WriteTarget;
use meridian_proto::catalog::Table;
use meridian_proto::sqlstate::GENERATED_ALWAYS;
use sqlparser::ast;

use super::Binder;
use super::clause::Clause;
use super::errors::syntax;
use super::parts::reader_of;
use super::targets::{NewValue, null};
use crate::Result;
use crate::output::{ColumnUse, OutputQuery, TARGET, columns_of, references};
use crate::statement::{BoundConflict, BoundInsert, BoundSource, ConflictUpdate};
use crate::table_columns::{listed_twice, position_of, visible_count, why_generated};
use crate::tree::{Expr, Query, Source};
use crate::types::{Field, Type};

/// Indexes of the relations of DO UPDATE after the target: the offered row, and the number of the pair.
const EXCLUDED: usize = 1;
const PAIR: usize = 2;

impl Binder<'_> {
    /// `usage` is that of the columns of RETURNING.
    pub(super) fn insert(&mut self, insert: &Insert, usage: ColumnUse) -> Result<BoundInsert> {
        let table = self.state().targets.target(&insert.target.name)?;
        let (source, given) = match &insert.source {
            InsertSource::Values(values, with) => self.in_scope(|binder| {
                with.iter().try_for_each(|with| binder.ctes(with, true))?;
                binder.inserted_values(&table, &insert.columns, values)
            })?,
            InsertSource::Query(query) => {
                let query = self.open_query(query, Clause::Select)?;
                let (rows, given) = self.inserted_query(&table, &insert.columns, query)?;
                (BoundSource::Query(rows), given)
            }
        };
        let update = insert.conflict.as_ref().and_then(|conflict| conflict.update.as_ref());
        if update.is_some() || insert.returning.is_some() {
            // The session supplies the rows, so there is no scan.
            self.add_table(&insert.target, &table, Arc::new(()))?;
        }
        let update = update.map(|update| self.conflict_update(&insert.target, &table, update)).transpose()?;
        let conflict =
            insert.conflict.as_ref().map(|conflict| BoundConflict { target: conflict.target.clone(), update });
        let returning = insert.returning.as_ref().map(|items| self.returning(&table, items, usage)).transpose()?;
        Ok(BoundInsert { table, given, source, conflict, returning })
    }

    /// The rows of a query for a table, and the positions of their columns.
    pub(super) fn inserted_query(
        &mut self,
        table: &Table,
        columns: &InsertColumns,
        mut query: Query,
    ) -> Result<(OutputQuery, Vec<usize>)> {
        let mut given = listed_positions(table, columns, query.names.len(), |_| false)?;
        if !columns.are_whole() {
            // These clauses refer to the select list by position.
            if !query.order.is_empty() || query.distinct.is_some() || query.groups.is_some() {
                self.settle(&mut query, &|_| None)?;
                query = reader_of(query.columns(), Source::Query(query.into()));
            }
            let values = self.inserted_row(table, columns, query.targets.drain(..).map(Some).collect())?;
            (given, query.targets) = values.into_iter().filter_map(|new| Some((new.position, new.value?))).unzip();
            query.names.truncate(given.len());
        }
        let fields = self.fields_at(table, given.iter().copied());
        Ok((self.assigned_to(query, fields)?, given))
    }

    /// One value for each column of a row's cells, of which `None` is DEFAULT. Fields that are left out are NULL.
    pub(super) fn inserted_row(
        &mut self,
        table: &Table,
        columns: &InsertColumns,
        cells: Vec<Option<Expr>>,
    ) -> Result<Vec<NewValue>> {
        let positions = listed_positions(table, columns, cells.len(), |index| cells[index].is_none())?;
        let mut values = Vec::with_capacity(cells.len());
        for (index, (position, cell)) in positions.into_iter().zip(cells).enumerate() {
            match columns.listed.get(index).filter(|column| !column.path.is_empty()) {
                None => values.push(NewValue::whole(position, cell)),
                Some(column) => {
                    let field = self.state().targets.column(&table.schema.columns[position]);
                    let empty = self.implicit(null(), &field.of)?;
                    self.add_value(&mut values, position, column, empty, cell)?;
                }
            }
        }
        Ok(values)
    }

    fn conflict_update(
        &mut self,
        target: &WriteTarget,
        table: &Table,
        update: &ast::DoUpdate,
    ) -> Result<ConflictUpdate> {
        let ast::DoUpdate { assignments, selection } = update;
        self.add_table(&WriteTarget { alias: Some("excluded".to_owned()), ..target.clone() }, table, Arc::new(()))?;
        let mut values = self.set_clause(table, assignments)?;
        self.fill_defaults(table, &mut values)?;
        let condition = selection.as_ref().map(|written| self.condition(written, Clause::Where)).transpose()?;
        let (mut rows, assigned) = self.new_values(table, values, condition)?;
        let width = table.schema.columns.len();
        let mut inputs: Vec<_> = references(TARGET, width).chain(references(EXCLUDED, width)).collect();
        if !rows.is_scalar() {
            inputs.extend(references(PAIR, 1));
            rows.insert(assigned.len(), columns_of(PAIR, &[Field::new("number", Type::Int8)]), ColumnUse::Internal);
        }
        self.level().items.truncate(EXCLUDED);
        Ok(ConflictUpdate { assigned, rows: OutputQuery { inputs: Some(inputs), ..rows } })
    }
}

/// The position in the table for each of `width` values. Generated columns take only DEFAULT.
pub(super) fn listed_positions(
    table: &Table,
    columns: &InsertColumns,
    width: usize,
    is_default: impl Fn(usize) -> bool,
) -> Result<Vec<usize>> {
    let mut positions = Vec::with_capacity(width);
    for column in &columns.listed {
        let position = position_of(table, &column.name)?;
        let earlier = positions.iter().position(|known| *known == position);
        if earlier.is_some_and(|index| column.path.is_empty() || columns.listed[index].path.is_empty()) {
            return Err(listed_twice(&column.name));
        }
        positions.push(position);
    }
    if columns.listed.is_empty() {
        positions.extend(0..visible_count(table).min(width));
    }
    if width > positions.len() {
        return Err(syntax("INSERT has more expressions than target columns"));
    }
    if width < positions.len() {
        return Err(syntax("INSERT has more target columns than expressions"));
    }
    for (index, position) in positions.iter().enumerate() {
        let column = &table.schema.columns[*position];
        if let Some(detail) = why_generated(table, column, columns.overrides).filter(|_| !is_default(index)) {
            let message = format!("cannot insert a non-DEFAULT value into column \"{}\"", column.name);
            return Err(SqlError::new(GENERATED_ALWAYS, message).with_detail(detail));
        }
    }
    Ok(positions)
}
