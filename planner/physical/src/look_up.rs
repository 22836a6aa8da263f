//! Finds rows of a table that may have given values, to check constraints. The plan is built by hand because planning
//! SQL would delay every single-row statement.

use std::collections::HashSet;
use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray, BinaryArray};
use arrow::compute::{SortOptions, cast, max, min, sort_to_indices};
use arrow::datatypes::{DataType, Float64Type, Int64Type, SchemaRef};
use datafusion::common::{Result, ScalarValue};
use datafusion::logical_expr::Operator;
use datafusion::physical_expr::expressions::{binary, col, in_list, lit};
use datafusion::physical_expr::utils::reassign_expr_columns;
use datafusion::physical_expr::{PhysicalExpr, conjunction};
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::filter::FilterExecBuilder;
use meridian_fragment::{ALTERNATIVES_MAX, numeric_key};
use meridian_proto::catalog::Table;
use meridian_proto::key_hash::with_short_numbers;
use meridian_proto::{SqlType, numeric};

use crate::remote_scan::RemoteScanExec;
use crate::rules::push_down::filter_for_shards;
use crate::table::{TableReader, leaf_of};

/// Maximum number of values that are searched one by one in a hypertable, whose rows their times find. More of them are
/// searched as a range.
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
        // A jsonb or a numrange with 1 equals one with 1.0, and a citext equals its other spellings.
        let has_numbers = || values.as_string::<i32>().iter().flatten().any(|text| with_short_numbers(text).is_some());
        let is_written_freely = match table.schema.columns[*position].sql_type {
            SqlType::Jsonb => has_numbers(),
            SqlType::Packed(packed) => !packed.has_one_spelling(),
            ref arrays @ SqlType::Array(_) => !meridian_proto::key_hash::has_one_spelling(arrays),
            _ => false,
        };
        if !is_written_freely {
            let is_scattered = table.hypertable().is_none() && !is_dense(values)?;
            let listed_max = if is_scattered { ALTERNATIVES_MAX } else { VALUES_MAX };
            predicates.extend(predicates_of(&schema, *position, values, listed_max)?);
        }
    }
    let leaf = leaf_of(table, &schema, is_narrow.then_some(positions))?;
    let (leaf, targets) = reader.targets(table, &leaf, &predicates)?;
    if targets.targets.is_empty() {
        return Ok(None);
    }
    // A leaf alone returns only the rows at its points.
    let needs_filter = leaf.points().count() < predicates.len();
    let mut fragment: Arc<dyn ExecutionPlan> = Arc::new(leaf);
    if needs_filter {
        let condition = reassign_expr_columns(conjunction(predicates), &fragment.schema())?;
        fragment = filter_for_shards(FilterExecBuilder::new(condition, fragment))?;
    }
    let source = Arc::clone(&reader.source);
    Ok(Some(Arc::new(RemoteScanExec::try_new(Arc::clone(table), Arc::new(targets), fragment, source)?)))
}

/// Whether values are integers whose range has few others, as the keys from a sequence.
fn is_dense(values: &ArrayRef) -> Result<bool> {
    if values.len() <= VALUES_MAX || !values.data_type().is_integer() {
        return Ok(false);
    }
    let numbers = cast(values, &DataType::Int64)?;
    let numbers = numbers.as_primitive::<Int64Type>();
    Ok(min(numbers).zip(max(numbers)).is_some_and(|(least, most)| most.abs_diff(least) / 2 < values.len() as u64))
}

/// The distinct values other than NULL.
fn distinct(values: &ArrayRef) -> Result<Vec<ScalarValue>> {
    let (mut listed, mut seen) = (Vec::new(), HashSet::new());
    for row in (0..values.len()).filter(|row| values.is_valid(*row)) {
        let value = ScalarValue::try_from_array(values, row)?;
        listed.extend(seen.insert(value.clone()).then_some(value));
    }
    Ok(listed)
}

/// Whether SQL takes other bits for equal to one of these values.
fn has_other_spellings(values: &ArrayRef) -> Result<bool> {
    if !values.data_type().is_floating() {
        return Ok(matches!(values.data_type(), DataType::Interval(_)));
    }
    let floats = cast(values, &DataType::Float64)?;
    Ok(floats.as_primitive::<Float64Type>().iter().flatten().any(|value| value == 0.0 || value.is_nan()))
}

fn predicates_of(
    schema: &SchemaRef,
    position: usize,
    values: &ArrayRef,
    listed_max: usize,
) -> Result<Vec<Arc<dyn PhysicalExpr>>> {
    let column = col(schema.field(position).name(), schema)?;
    if values.len() == values.null_count() || has_other_spellings(values)? {
        return Ok(Vec::new());
    }
    let (column, values) = match values.as_binary_opt::<i64>() {
        Some(numerics) => {
            let keys: BinaryArray = numerics.iter().map(|value| value.map(numeric::key)).collect();
            (numeric_key(column), Arc::new(keys) as ArrayRef)
        }
        None => (column, Arc::clone(values)),
    };
    let values = &values;
    if values.len() <= listed_max {
        return Ok(vec![match <[ScalarValue; 1]>::try_from(distinct(values)?) {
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
