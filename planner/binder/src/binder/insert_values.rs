//! The VALUES of an INSERT. Only cells that cannot be read straight into their columns are bound.

use std::sync::Arc;

use meridian_planner_syntax::statements::assignments::is_default;
use meridian_planner_syntax::statements::insert::InsertColumns;
use meridian_planner_syntax::statements::insert_values::{ValuesCell, ValuesList};
use meridian_proto::SqlType;
use meridian_proto::catalog::Table;
use meridian_proto::modifier::TypeModifier;
use meridian_proto::schema::Column;
use sqlparser::ast;

use super::clause::ClauseKind;
use super::literals::PARAMETERS_MAX;
use super::ordered_defaults::omitted;
use super::targets::NewValue;
use super::{Binder, QueryParameter};
use crate::Result;
use crate::statement::{BoundSource, CellGroup};
use crate::tree::BoundExpr;
use crate::types::ExprType;
use crate::variables::with_variable_cells;

/// Most cells that one plan computes. The optimizer's time grows faster than a select list.
const GROUP_CELLS_MAX: usize = 500;

/// Values with their rows and columns.
type PlacedValues = Vec<((usize, usize), NewValue)>;

impl Binder<'_> {
    /// The source, and the positions of its columns in the table.
    pub(super) fn inserted_values(
        &mut self,
        table: &Table,
        columns: &InsertColumns,
        values: &Arc<ValuesList>,
    ) -> Result<(BoundSource, Vec<usize>)> {
        if let Some(scope) = self.variable_scope().filter(|_| !values.has_variables()) {
            return self.inserted_values(table, columns, &with_variable_cells(values, scope.as_ref())?.into());
        }
        self.level().clause = if values.rows == 1 { ClauseKind::SingleRow } else { ClauseKind::Values };
        let is_default = |index| (0..values.rows).all(|row| matches!(values.cell(row, index), ValuesCell::Default));
        let mut given = self.listed_positions(table, columns, values.width, is_default)?;
        let part_count = self.state().parts.len();
        let mut cells = Vec::new();
        if columns.are_whole() {
            cells = self.computed_cells(table, &given, values)?;
        } else {
            for row in 0..values.rows {
                let mut whole = self.whole_cells(table, columns, values, row)?;
                self.fill_defaults(table, &mut whole)?;
                given = whole.iter().map(|new| new.position).collect();
                cells.extend(whole.into_iter().enumerate().map(|(index, new)| ((row, index), new)));
            }
        }
        if self.level().query.sets.is_empty() {
            self.order_cells(table, &mut given, &mut cells, values.rows)?;
            return Ok((BoundSource::Values(Arc::clone(values), self.cell_groups(table, cells)?), given));
        }
        // A set makes a query of the row, with its constants.
        self.level().query.sets.clear();
        self.state().parts.truncate(part_count);
        let row = self.whole_cells(table, columns, values, 0)?;
        let (rows, given) = self.new_values(table, row, None)?;
        Ok((BoundSource::Query(rows), given))
    }

    /// PostgreSQL evaluates a single row in the table's order, and each of several rows before its defaults.
    pub(super) fn order_cells(
        &mut self,
        table: &Table,
        given: &mut Vec<usize>,
        cells: &mut PlacedValues,
        row_count: usize,
    ) -> Result<()> {
        let values = cells.iter().filter_map(|(_, new)| new.value.as_ref());
        let Some(defaults) = self.interfering_defaults(table, omitted(table, given), values)? else { return Ok(()) };
        for default in defaults {
            cells.extend((0..row_count).map(|row| ((row, given.len()), default.clone())));
            given.push(default.position);
        }
        cells.sort_by_key(|((row, _), new)| if row_count == 1 { new.position } else { *row });
        Ok(())
    }

    fn whole_cells(
        &mut self,
        table: &Table,
        columns: &InsertColumns,
        values: &ValuesList,
        row: usize,
    ) -> Result<Vec<NewValue>> {
        let cells = (0..values.width).map(|index| self.cell(values, row, index)).collect::<Result<_>>()?;
        self.inserted_row(table, columns, cells)
    }

    /// The values of a row, with one for each field of `record.*`, and `None` for DEFAULT.
    pub(super) fn expanded_cells(&mut self, row: &[ast::Expr]) -> Result<Vec<Option<BoundExpr>>> {
        let mut cells = Vec::with_capacity(row.len());
        for written in row {
            match is_default(written) {
                true => cells.push(None),
                false => cells.extend(self.expanded(written)?.into_iter().map(Some)),
            }
        }
        Ok(cells)
    }

    /// `None` for DEFAULT.
    fn cell(&mut self, values: &ValuesList, row: usize, index: usize) -> Result<Option<BoundExpr>> {
        match values.cell(row, index) {
            ValuesCell::Expression(written) => self.expr(written).map(Some),
            _ => values.expression(row, index)?.map(|written| self.expr(&written)).transpose(),
        }
    }

    pub(super) fn computed_cells(
        &mut self,
        table: &Table,
        given: &[usize],
        values: &ValuesList,
    ) -> Result<PlacedValues> {
        let types: Vec<SqlType> =
            given.iter().map(|position| self.input_type(&table.schema.columns[*position])).collect();
        if self.parameters.may_grow {
            self.type_cell_parameters(values, &types);
        }
        let has_values = self.parameters.variables.as_ref().is_none_or(|variables| !variables.are_unknown);
        let mut cells = Vec::new();
        for row in 0..values.rows {
            for (index, position) in given.iter().enumerate() {
                if has_values && values.is_plain(row, index, &types[index]) {
                    continue;
                }
                let value = match self.cell(values, row, index)? {
                    None => self.default_of(&table.schema.columns[*position])?,
                    value => value,
                };
                cells.extend(value.map(|value| ((row, index), NewValue::whole(*position, Some(value)))));
            }
        }
        Ok(cells)
    }

    pub(super) fn cell_groups(&mut self, table: &Table, cells: PlacedValues) -> Result<Vec<CellGroup>> {
        let group_count = cells.len().div_ceil(GROUP_CELLS_MAX);
        let mut cells = cells.into_iter();
        let group = |_| {
            let (places, values) = cells.by_ref().take(GROUP_CELLS_MAX).unzip();
            Ok(CellGroup { places, row: self.new_values(table, values, None)?.0 })
        };
        (0..group_count).map(group).collect()
    }

    /// The type by which a column's values are read from clients. The catalog has strings for a composite type.
    fn input_type(&mut self, column: &Column) -> SqlType {
        let user_type =
            column.modifier.and_then(TypeModifier::type_oid).map(|_| self.state().targets.column(column).value_type);
        let composite = user_type.filter(|user_type| user_type.composite().is_some());
        composite.map_or_else(|| column.sql_type.clone(), |composite| composite.sql_type(None))
    }

    /// A parameter that is a whole cell has its column's type, whatever the expressions of other cells do with it.
    fn type_cell_parameters(&mut self, values: &ValuesList, types: &[SqlType]) {
        for (index, sql_type) in types.iter().enumerate() {
            let typed = QueryParameter::Typed(ExprType::of_sql(sql_type).0);
            for row in (0..values.rows).filter(|row| values.is_plain(*row, index, sql_type)) {
                let ValuesCell::Parameter(number @ ..=PARAMETERS_MAX) = *values.cell(row, index) else { continue };
                let all = &mut self.parameters.all;
                all.resize(all.len().max(number), QueryParameter::Open);
                if all[number - 1].is_open() || all[number - 1] == typed {
                    all[number - 1] = QueryParameter::declared(sql_type);
                    self.state().cell_parameters.push((number - 1, sql_type.clone()));
                }
            }
        }
    }
}
