//! Turns the cells of VALUES into columns. Constants and parameters are read directly; expressions are evaluated
//! one by one, and planned only if that fails.

use std::borrow::Cow;
use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;

use arrow::array::{ArrayRef, RecordBatch};
use datafusion::common::DFSchema;
use datafusion::physical_plan::collect;
use datafusion::scalar::ScalarValue;
use meridian_pgtypes::{ColumnBuilder, FormatSettings, with_fields};
use meridian_planner_base::error::SqlError;
use meridian_planner_base::row_streams::{cancellable, check};
use meridian_planner_binder::output::OutputQuery;
use meridian_planner_binder::registry::Volatility;
use meridian_planner_binder::statement::{CellGroup, ValuesCell, ValuesList};
use meridian_planner_logical::assigned::without_cast;
use meridian_planner_logical::plan::StatementPlanner;
use meridian_planner_physical::strings::stored_strings;
use meridian_proto::SqlType;
use meridian_proto::modifier::TypeModifier;
use meridian_proto::schema::Column;
use meridian_proto::sqlstate::{INTERNAL_ERROR, UNDEFINED_PARAMETER};

use crate::executors::executor::WriteExecutor;
use crate::executors::write_context::WriteContext;
use crate::parts::rows::RowMaker;

/// Values of the cells that are expressions, by row and column.
pub(super) type ComputedCells = HashMap<(usize, usize), ScalarValue>;

impl WriteExecutor<'_> {
    /// Whole rows for a range of the rows of VALUES.
    pub(super) fn rows_of_values(
        &self,
        maker: &RowMaker,
        values: &ValuesList,
        rows: Range<usize>,
        computed: &ComputedCells,
        context: &WriteContext<'_>,
    ) -> Result<RecordBatch, SqlError> {
        let mut format = self.host.format();
        // Outside of a transaction, only the statement knows the time that 'now' means.
        format.now_us =
            format.now_us.or_else(|| context.environment.get().map(|environment| environment.transaction_us));
        let cells = Cells { values, rows: rows.clone(), computed, parameters: context.parameters, format };
        let generic = context.generic.map(|generic| (generic, self.environment_in(context)));
        let columns = maker.given.iter().enumerate().map(|(index, position)| {
            let column = (&maker.table.schema.columns[*position], &maker.types[*position]);
            let cached =
                generic.as_ref().and_then(|(generic, environment)| generic.column(index, rows.len(), environment));
            cached.unwrap_or_else(|| cells.column(index, column, || self.planning_in(context)))
        });
        maker.complete(&columns.collect::<Result<Vec<_>, _>>()?, rows.len())
    }

    /// Like [`Self::compute_cells`], and lets the cells write and lock rows.
    pub(super) async fn compute_cells_with_writes(
        &mut self,
        groups: &[CellGroup],
        context: &WriteContext<'_>,
    ) -> Result<ComputedCells, SqlError> {
        let needs_loan = groups.iter().any(|group| group.row.calls_routine() || group.row.may_lock_in_subquery());
        let loan = self.lend_transaction_if(needs_loan);
        let computed = self.compute_cells(groups, context).await;
        self.reclaim_transaction(loan).await;
        computed
    }

    pub(super) async fn compute_cells(
        &self,
        groups: &[CellGroup],
        context: &WriteContext<'_>,
    ) -> Result<ComputedCells, SqlError> {
        let mut computed = ComputedCells::new();
        for CellGroup { places, row } in groups {
            check(context.cancel)?;
            let values = match self.row_without_plan(row, context)? {
                Some(values) => values,
                None => Box::pin(self.evaluate_row(row, context)).await?,
            };
            computed.extend(places.iter().copied().zip(values));
        }
        Ok(computed)
    }

    /// Lowering a routine prepares its execution, and is done once.
    fn row_without_plan(
        &self,
        row: &OutputQuery,
        context: &WriteContext<'_>,
    ) -> Result<Option<Vec<ScalarValue>>, SqlError> {
        if !row.is_scalar() || row.calls_routine() || row.calls(&|function| function.volatility == Volatility::Effects)
        {
            return Ok(None);
        }
        let planning = self.planning_in(context);
        planning.output_expressions(row, &DFSchema::empty()).map_or(Ok(None), |values| planning.single_values(values))
    }

    async fn evaluate_row(&self, row: &OutputQuery, context: &WriteContext<'_>) -> Result<Vec<ScalarValue>, SqlError> {
        let plan = self.plan_output(row, context).await?.plan;
        let tasks = self.host.node().tasks_for(stored_strings(plan.as_ref()));
        let batches = cancellable(context.cancel, collect(plan, tasks)).await?;
        let row = batches.into_iter().find(|batch| batch.num_rows() == 1);
        let row = row.ok_or_else(|| SqlError::new(INTERNAL_ERROR, "an expression gave no row"))?;
        row.columns().iter().map(|array| Ok(ScalarValue::try_from_array(array, 0)?)).collect()
    }
}

struct Cells<'a> {
    values: &'a ValuesList,
    rows: Range<usize>,
    computed: &'a ComputedCells,
    parameters: &'a [ScalarValue],
    format: FormatSettings,
}

/// Some values of a column that are not read from a text.
#[derive(Default)]
struct CellValues {
    values: Vec<ScalarValue>,
    /// The row of each value.
    places: Vec<usize>,
}

impl Cells<'_> {
    fn column<'p>(
        &self,
        index: usize,
        (column, sql_type): (&Column, &SqlType),
        planning: impl Fn() -> StatementPlanner<'p>,
    ) -> Result<ArrayRef, SqlError> {
        // Lengths are checked when the row is built.
        let read_as = match sql_type {
            SqlType::Varchar(_) | SqlType::Char(_) => &SqlType::Text,
            other => other,
        };

        // A cast reads its text without the fields of the column: '1'::interval is a second.
        // The binder may have added columns for defaults, which VALUES does not have.
        let has_cast = index < self.values.width && self.values.has_cast(index);
        let modifier = if has_cast { None } else { column.base_modifier() };
        let mut builder = ColumnBuilder::new(read_as, self.rows.len());

        // First the finished values, then the parameters of each other type.
        let mut parts: Vec<CellValues> = Vec::new();
        for (place, row) in self.rows.clone().enumerate() {
            let (part, scalar) = match self.computed.get(&(row, index)).ok_or_else(|| self.values.cell(row, index)) {
                Ok(value) => (0, value.clone()),
                Err(ValuesCell::Parameter(number)) => {
                    let missing = || SqlError::new(UNDEFINED_PARAMETER, format!("there is no parameter ${number}"));
                    let value = self.parameters.get(number - 1).ok_or_else(missing)?;
                    let is_alike = |part: &usize| parts[*part].values[0].data_type() == value.data_type();
                    match without_cast(value, sql_type, &self.format)? {
                        Some(finished) => (0, finished),
                        None => ((1..parts.len()).find(is_alike).unwrap_or(parts.len().max(1)), value.clone()),
                    }
                }
                Err(cell) => {
                    self.push(cell, modifier, &mut builder)?;
                    continue;
                }
            };

            builder.push_null();
            parts.resize_with(parts.len().max(part + 1), Default::default);
            parts[part].values.push(scalar);
            parts[part].places.push(place);
        }

        if parts.is_empty() {
            return Ok(builder.finish());
        }

        let mut arrays = vec![builder.finish()];
        let mut order: Vec<_> = (0..self.rows.len()).map(|place| (0, place)).collect();
        for (part, CellValues { values: scalars, places }) in parts.into_iter().enumerate() {
            if places.is_empty() {
                continue;
            }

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

            for (at, place) in places.into_iter().enumerate() {
                order[place] = (arrays.len(), at);
            }
            arrays.push(array);
        }

        Ok(match &arrays[..] {
            [texts] => Arc::clone(texts),
            _ => arrow::compute::interleave(&arrays.iter().map(AsRef::as_ref).collect::<Vec<_>>(), &order)?,
        })
    }

    fn push(
        &self,
        cell: &ValuesCell,
        modifier: Option<TypeModifier>,
        builder: &mut ColumnBuilder,
    ) -> Result<(), SqlError> {
        match cell {
            ValuesCell::Text(text) | ValuesCell::Number(text) => {
                let text = self.values.text(text);
                let text = modifier.map_or(Cow::Borrowed(text), |modifier| with_fields(text, modifier));
                builder.push_text(text.as_bytes(), &self.format)?;
            }
            ValuesCell::Bool(value) => builder.push_text(if *value { b"t" } else { b"f" }, &self.format)?,
            _ => builder.push_null(),
        }
        Ok(())
    }
}
