//! Turns the cells of VALUES into columns. Constants and parameters are read directly; expressions are folded, and
//! planned only if that fails.

use std::borrow::Cow;
use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;

use arrow::array::{ArrayRef, RecordBatch};
use datafusion::common::DFSchema;
use datafusion::logical_expr::LogicalPlan;
use datafusion::physical_plan::collect;
use datafusion::scalar::ScalarValue;
use meridian_pgtypes::{ColumnBuilder, Format, with_fields};
use meridian_planner_base::error::SqlError;
use sqlparser::ast;

use meridian_planner_binder::binder::Clause;
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_planner_logical::assigned::without_cast;
use meridian_planner_logical::plan::{Assignment, Planning};
use meridian_planner_physical::texts::texts_of;
use meridian_planner_syntax::routines::calls::calls_any;
use meridian_planner_syntax::statements::insert_values::{Cell, Values};
use meridian_planner_syntax::statements::update_delete::has_query;
use meridian_planner_syntax::trees::parse_expression;
use meridian_proto::SqlType;
use meridian_proto::schema::Column;
use meridian_proto::sqlstate::{INTERNAL_ERROR, UNDEFINED_PARAMETER};
use tokio_util::sync::CancellationToken;

use super::rows::RowMaker;
use super::table_writer::TableWriter;
use crate::session::Session;
use crate::stream::cancellable;

/// Maximum number of expressions in VALUES that are evaluated by one plan.
const CELLS_PER_PLAN: usize = 500;

/// Most expressions that are folded one by one. One plan is cheaper for more.
const CELLS_FOLDED_MAX: usize = 64;

/// Values of the cells that needed a plan, by row and column.
type Computed = HashMap<(usize, usize), ScalarValue>;

impl Session {
    /// Whole rows for a range of the rows of VALUES.
    pub(crate) async fn rows_of_values(
        &self,
        writer: &TableWriter,
        maker: &RowMaker,
        values: &Values,
        rows: Range<usize>,
        parameters: &[ScalarValue],
    ) -> Result<RecordBatch, SqlError> {
        let (mut planned, mut computed) = (Vec::new(), Computed::new());
        for row in rows.clone() {
            for (index, position) in maker.given.iter().enumerate() {
                let column = &maker.table.schema.columns[*position];
                if !values.is_plain(row, index, &maker.types[*position]) {
                    let default = || maker.defaults[*position].as_deref().map(parse_expression);
                    let expr = values.expression(row, index).transpose().or_else(default).transpose()?;
                    planned.extend(expr.map(|expr| ((row, index), column, expr)));
                }
                if planned.len() == CELLS_PER_PLAN {
                    computed.extend(Box::pin(self.compute(writer, &planned, parameters)).await?);
                    planned.clear();
                }
            }
        }
        if !planned.is_empty() {
            computed.extend(Box::pin(self.compute(writer, &planned, parameters)).await?);
        }
        let cells = Cells { values, rows: rows.clone(), computed, parameters, format: self.format() };
        let columns = maker.given.iter().enumerate().map(|(index, position)| {
            let column = (&maker.table.schema.columns[*position], &maker.types[*position]);
            cells.column(index, column, || self.planning(&writer.catalog))
        });
        maker.complete(&columns.collect::<Result<Vec<_>, _>>()?, rows.len())
    }

    async fn compute(
        &self,
        writer: &TableWriter,
        cells: &[((usize, usize), &Column, ast::Expr)],
        parameters: &[ScalarValue],
    ) -> Result<Computed, SqlError> {
        let plan = {
            let planning = self.planning(&writer.catalog).with_parameters(parameters);
            // The plan reports the errors. Binding a user's routine prepares its execution, so that is done once.
            let folded = |(place, column, expr): &((usize, usize), &Column, ast::Expr)| {
                let is_closed = !has_query(expr) && !calls_any(expr, &|name| writer.catalog.has_routine(name));
                let to = Assignment::to(Clause::Values, std::slice::from_ref(column));
                let value = is_closed.then(|| planning.value(expr, &DFSchema::empty(), to).ok())??;
                Some((*place, planning.folded(value.expr).ok()??))
            };
            if let Some(computed) =
                (cells.len() <= CELLS_FOLDED_MAX).then(|| cells.iter().map(folded).collect()).flatten()
            {
                return Ok(computed);
            }
            let (columns, values): (Vec<_>, Vec<_>) = cells.iter().map(|(_, column, expr)| (*column, expr)).unzip();
            planning.optimize(planning.row(&values, Assignment::to(Clause::Values, &columns))?)?
        };
        let row = self.evaluate_row(&plan, &writer.cancel).await?;
        cells
            .iter()
            .zip(row.columns())
            .map(|((place, ..), array)| Ok((*place, ScalarValue::try_from_array(array, 0)?)))
            .collect()
    }

    async fn evaluate_row(&self, plan: &LogicalPlan, cancel: &CancellationToken) -> Result<RecordBatch, SqlError> {
        let plan = self.physical(plan, cancel).await?;
        let tasks = self.gateway.tasks_for(texts_of(plan.as_ref()));
        let batches = cancellable(cancel, collect(plan, tasks)).await?;
        let row = batches.into_iter().find(|batch| batch.num_rows() == 1);
        row.ok_or_else(|| SqlError::new(INTERNAL_ERROR, "an expression gave no row"))
    }
}

struct Cells<'a> {
    values: &'a Values,
    rows: Range<usize>,
    computed: Computed,
    parameters: &'a [ScalarValue],
    format: Format,
}

impl Cells<'_> {
    fn column<'p>(
        &self,
        index: usize,
        (column, of): (&Column, &SqlType),
        planning: impl Fn() -> Planning<'p>,
    ) -> Result<ArrayRef, SqlError> {
        // Lengths are checked when the row is built.
        let read_as = match of {
            SqlType::Varchar(_) | SqlType::Char(_) => &SqlType::Text,
            other => other,
        };
        let mut builder = ColumnBuilder::new(read_as, self.rows.len());
        // Values that are not read from a text, with their rows: finished ones, then the parameters of each other type.
        let mut parts: Vec<(Vec<ScalarValue>, Vec<usize>)> = vec![Default::default()];
        for (place, row) in self.rows.clone().enumerate() {
            let (part, scalar) = match (self.computed.get(&(row, index)), self.values.cell(row, index)) {
                (Some(value), _) => (0, value.clone()),
                (None, Cell::Parameter(number)) => {
                    let missing = || SqlError::new(UNDEFINED_PARAMETER, format!("there is no parameter ${number}"));
                    let value = self.parameters.get(number - 1).ok_or_else(missing)?;
                    let is_alike = |part: &usize| parts[*part].0[0].data_type() == value.data_type();
                    match without_cast(value, of, &self.format)? {
                        Some(finished) => (0, finished),
                        None => ((1..parts.len()).find(is_alike).unwrap_or(parts.len()), value.clone()),
                    }
                }
                (None, cell) => {
                    self.push(cell, column, &mut builder)?;
                    continue;
                }
            };
            builder.push_null();
            parts.resize_with(parts.len().max(part + 1), Default::default);
            parts[part].0.push(scalar);
            parts[part].1.push(place);
        }
        let mut arrays = vec![builder.finish()];
        let mut order: Vec<_> = (0..self.rows.len()).map(|place| (0, place)).collect();
        for (part, (scalars, places)) in parts.into_iter().enumerate().filter(|(_, (_, places))| !places.is_empty()) {
            let array = match part {
                0 => ScalarValue::iter_to_array(scalars)?,
                _ => planning().assign_parameters(
                    scalars,
                    self.values.expression(self.rows.start + places[0], index)?,
                    column,
                )?,
            };
            if array.len() == self.rows.len() {
                return Ok(array);
            }
            places.into_iter().enumerate().for_each(|(at, place)| order[place] = (arrays.len(), at));
            arrays.push(array);
        }
        Ok(match &arrays[..] {
            [texts] => Arc::clone(texts),
            _ => arrow::compute::interleave(&arrays.iter().map(AsRef::as_ref).collect::<Vec<_>>(), &order)?,
        })
    }

    fn push(&self, cell: &Cell, column: &Column, builder: &mut ColumnBuilder) -> Result<(), SqlError> {
        match cell {
            Cell::Text(text) | Cell::Number(text) => {
                let text = self.values.text(text);
                let text = column.base_modifier().map_or(Cow::Borrowed(text), |modifier| with_fields(text, modifier));
                builder.push_text(text.as_bytes(), &self.format)?;
            }
            Cell::Bool(value) => builder.push_text(if *value { b"t" } else { b"f" }, &self.format)?,
            _ => builder.push_null(),
        }
        Ok(())
    }
}

/// Whether the values call a user's routine.
pub(crate) fn calls_code(catalog: &StatementCatalog, values: &Values) -> bool {
    let is_routine = |name: &str| catalog.has_routine(name);
    let mut cells = (0..values.rows).flat_map(|row| (0..values.width).map(move |column| values.cell(row, column)));
    cells.any(|cell| matches!(cell, Cell::Expression(expr) if calls_any(expr.as_ref(), &is_routine)))
}
