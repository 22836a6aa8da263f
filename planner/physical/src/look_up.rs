//! Finds rows of a table that may have given values, to check constraints. The plan is built by hand because planning
//! SQL would delay every single-row statement.

use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray};
use arrow::compute::{SortOptions, sort_to_indices};
use arrow::datatypes::{DataType, SchemaRef};
use datafusion::common::{Result, ScalarValue};
use datafusion::logical_expr::Operator;
use datafusion::physical_expr::expressions::{binary, col, in_list, lit};
use datafusion::physical_expr::utils::reassign_expr_columns;
use datafusion::physical_expr::{PhysicalExpr, conjunction};
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::filter::FilterExecBuilder;
use meridian_proto::SqlType;
use meridian_proto::catalog::Table;
use meridian_proto::key_hash::with_short_numbers;
use meridian_proto::packed::Packed;

use crate::remote_scan::RemoteScanExec;
use crate::rules::push_down::for_shards;
use crate::table::{TableReader, leaf_of};

/// Maximum number of values that are searched one by one. More of them are searched as a range.
const VALUES_MAX: usize = 16;

/// A plan for all rows whose columns at `positions` have one of `values`. It may also return other rows, whose values
/// lie between those. `None` if no chunk can have such rows. `is_narrow`: only these columns are read.
pub fn rows_like(
    reader: &TableReader,
    table: &Arc<Table>,
    positions: &[usize],
    values: &[ArrayRef],
    is_narrow: bool,
) -> Result<Option<Arc<dyn ExecutionPlan>>> {
    let schema = table.schema.arrow();
    let mut predicates = Vec::new();
    for (position, values) in positions.iter().zip(values) {
        // A jsonb or a numrange with 1 equals one with 1.0.
        let has_numbers = || values.as_string::<i32>().iter().flatten().any(|text| with_short_numbers(text).is_some());
        let is_written_freely = match table.schema.columns[*position].sql_type {
            SqlType::Jsonb => has_numbers(),
            SqlType::Packed(Packed::NumRange) => true,
            ref arrays @ SqlType::Array(_) => !meridian_proto::key_hash::has_one_spelling(arrays),
            _ => false,
        };
        if !is_written_freely {
            predicates.extend(predicates_of(&schema, *position, values)?);
        }
    }
    let leaf = leaf_of(table, &schema, is_narrow.then_some(positions))?;
    let (leaf, targets) = reader.targets(table, &leaf, &predicates)?;
    if targets.targets.is_empty() {
        return Ok(None);
    }
    let mut fragment: Arc<dyn ExecutionPlan> = Arc::new(leaf);
    if !predicates.is_empty() {
        let condition = reassign_expr_columns(conjunction(predicates), &fragment.schema())?;
        fragment = for_shards(&(Arc::new(FilterExecBuilder::new(condition, fragment).build()?) as _))?;
    }
    let source = Arc::clone(&reader.source);
    Ok(Some(Arc::new(RemoteScanExec::try_new(Arc::clone(table), Arc::new(targets), fragment, source)?)))
}

fn predicates_of(schema: &SchemaRef, position: usize, values: &ArrayRef) -> Result<Vec<Arc<dyn PhysicalExpr>>> {
    let column = col(schema.field(position).name(), schema)?;
    // Equal numbers of these types may have different representations, so they are not compared here.
    let is_written_freely =
        values.data_type().is_floating() || matches!(values.data_type(), DataType::LargeBinary | DataType::Interval(_));
    if is_written_freely || values.len() - values.null_count() == 0 {
        return Ok(Vec::new());
    }
    if values.len() <= VALUES_MAX {
        let mut listed: Vec<ScalarValue> = Vec::new();
        for row in (0..values.len()).filter(|row| values.is_valid(*row)) {
            let value = ScalarValue::try_from_array(values, row)?;
            if !listed.contains(&value) {
                listed.push(value);
            }
        }
        return Ok(vec![match <[ScalarValue; 1]>::try_from(listed) {
            Ok([value]) => binary(column, Operator::Eq, lit(value), schema)?,
            Err(listed) => in_list(column, listed.into_iter().map(lit).collect(), &false, schema)?,
        }]);
    }
    let end = |descending| -> Result<ScalarValue> {
        let first = sort_to_indices(values, Some(SortOptions { descending, nulls_first: false }), Some(1))?;
        ScalarValue::try_from_array(values, first.value(0) as usize)
    };
    Ok(vec![
        binary(Arc::clone(&column), Operator::GtEq, lit(end(false)?), schema)?,
        binary(column, Operator::LtEq, lit(end(true)?), schema)?,
    ])
}
