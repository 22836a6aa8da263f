//! Finds the stored rows for a batch of points. Many senders write the same moments, and one batch may have a straggler
//! from long ago. So the search names each series, and leaves out the long gaps between the batch's times.

use std::collections::HashSet;
use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray, BooleanArray, RecordBatch, UInt32Array, new_null_array};
use arrow::compute::{concat_batches, filter_record_batch, take};
use datafusion::physical_expr::conjunction_opt;
use datafusion::physical_expr::expressions::{Column, in_list, lit};
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::execution_plan::ChildrenPropertiesMode;
use datafusion::physical_plan::filter::FilterExecBuilder;
use datafusion::scalar::ScalarValue;
use futures::TryStreamExt;
use meridian_planner_base::error::SqlError;
use meridian_planner_physical::look_up::rows_like;
use meridian_planner_physical::remote_scan::RemoteScanExec;
use meridian_planner_physical::rules::push_down::{absorbed, filter_for_shards};
use meridian_proto::SqlType;
use meridian_proto::catalog::Table;
use meridian_proto::key_hash::{has_one_spelling, key_hashes, with_short_numbers};
use meridian_proto::row_hash::numbers_of_times;

use super::keys::{Hashes, Watch};
use super::unique::{RowKeys, UniqueKey};
use super::{ConstraintChecker, Now};
use crate::stream::start;

/// Values of one column that a search lists. Senders put up to 10,000 points in a batch.
const LISTED_MAX: usize = 10_000;
/// Searches for one batch. A gap divides the times if it is longer than this part of their whole span.
const PERIODS_MAX: u64 = 8;
/// The longest gap that is always read: five minutes. Skipping less is not worth another search.
const GAP_US_MIN: u64 = 300_000_000;

impl ConstraintChecker {
    /// The stored rows that have a key of `rows`. A row may be returned once for each key.
    pub(super) async fn stored_like(
        &self,
        now: &Now,
        watch: &Watch,
        table: &Arc<Table>,
        rows: &RecordBatch,
        hashes: &[RowKeys],
    ) -> Result<RecordBatch, SqlError> {
        let (periods, mut found) = (periods(table, rows)?, Vec::new());
        for (key, hashes) in watch.keys.iter().zip(hashes) {
            let mut wanted: Hashes = hashes.iter().flatten().copied().collect();
            for period in &periods {
                let is_searched = hashes.iter().zip(period).map(|(hash, is_in)| Some(hash.is_some() && *is_in));
                let Some(plan) = search(now, table, key, &filter_record_batch(rows, &is_searched.collect())?)? else {
                    continue;
                };
                let mut batches = start(plan, &self.gateway, &self.cancel)?;
                while let Some(batch) = batches.try_next().await? {
                    let is_wanted = |hash: Option<u128>| Some(hash.is_some_and(|hash| wanted.remove(&hash)));
                    let kept: BooleanArray = key.hashes(&batch)?.into_iter().map(is_wanted).collect();
                    found.push(filter_record_batch(&batch, &kept)?);
                }
            }
        }
        Ok(concat_batches(rows.schema_ref(), &found)?)
    }
}

/// For each period without a long gap, which rows lie in it.
fn periods(table: &Table, rows: &RecordBatch) -> Result<Vec<Vec<bool>>, SqlError> {
    let Some(position) = table.hypertable().and_then(|of| table.schema.position_of(of.time_column)) else {
        return Ok(vec![vec![true; rows.num_rows()]]);
    };
    let times = numbers_of_times(rows.column(position))?;
    let starts = later_starts(times.values().to_vec());
    let period_of = |time: &i64| starts.partition_point(|start| start <= time);
    Ok((0..=starts.len()).map(|period| times.values().iter().map(|time| period_of(time) == period).collect()).collect())
}

/// The first time after each long gap.
fn later_starts(mut times: Vec<i64>) -> Vec<i64> {
    times.sort_unstable();
    let span = times.first().zip(times.last()).map_or(0, |(first, last)| last.abs_diff(*first));
    let gap_max = GAP_US_MIN.max(span / PERIODS_MAX);
    times.windows(2).filter(|pair| pair[1].abs_diff(pair[0]) > gap_max).map(|pair| pair[1]).collect()
}

/// A plan for all rows with the keys of `rows`, and maybe others. `None` if there can be none.
fn search(
    now: &Now,
    table: &Arc<Table>,
    key: &UniqueKey,
    rows: &RecordBatch,
) -> Result<Option<Arc<dyn ExecutionPlan>>, SqlError> {
    if rows.num_rows() == 0 {
        return Ok(None);
    }
    let columns = key.positions.iter().map(|position| (*position, &table.schema.columns[*position]));
    let values = columns.clone().map(|(position, column)| distinct(rows.column(position), &column.sql_type));
    let values = values.collect::<Result<Vec<_>, _>>()?;
    let Some(plan) = rows_like(&now.catalog.reader(), table, &key.positions, &values, false)? else { return Ok(None) };
    let mut lists = Vec::new();
    for ((position, column), values) in columns.zip(&values).filter(|((_, of), values)| is_listed(values, &of.sql_type))
    {
        let listed = (0..values.len()).map(|row| ScalarValue::try_from_array(values, row).map(lit));
        let column = Arc::new(Column::new(&column.name, position));
        lists.push(in_list(column, listed.collect::<Result<_, _>>()?, &false, &plan.schema())?);
    }
    let (Some(condition), Some(scan)) = (conjunction_opt(lists), plan.downcast_ref::<RemoteScanExec>()) else {
        return Ok(Some(plan));
    };
    let filter = filter_for_shards(FilterExecBuilder::new(condition, Arc::clone(&plan)))?;
    Ok(Some(absorbed(&filter, scan, ChildrenPropertiesMode::Recompute)?.unwrap_or(plan)))
}

/// Each value once. A column with a NULL gets only that, so no comparison narrows the search: none finds a NULL.
fn distinct(values: &ArrayRef, sql_type: &SqlType) -> Result<ArrayRef, SqlError> {
    if values.null_count() > 0 {
        return Ok(new_null_array(values.data_type(), 1));
    }
    let (hashes, mut seen) = (key_hashes(&[(Arc::clone(values), sql_type)], true, 0)?, HashSet::new());
    let firsts = (0..).zip(hashes).filter(|(_, hash)| seen.insert(*hash)).map(|(row, _)| row);
    Ok(take(values, &UInt32Array::from_iter_values(firsts), None)?)
}

/// Whether a list of a column's values says more than their range. Equal values must have equal bytes.
fn is_listed(values: &ArrayRef, sql_type: &SqlType) -> bool {
    let is_comparable = match sql_type {
        SqlType::Jsonb => values.as_string::<i32>().iter().flatten().all(|text| with_short_numbers(text).is_none()),
        other => has_one_spelling(other) && !values.data_type().is_nested() && !values.data_type().is_temporal(),
    };
    is_comparable && (2..=LISTED_MAX).contains(&values.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_long_gaps_divide_a_batch() {
        let starts = |minutes: &[i64]| later_starts(minutes.iter().map(|minute| minute * 60_000_000).collect()).len();
        assert_eq!(starts(&[]), 0);
        assert_eq!(starts(&[3, 0, 4]), 0);
        assert_eq!(starts(&[1_000_000, 0, 1_000_020]), 1);
        assert_eq!(starts(&(0..100).map(|step| step * 60).collect::<Vec<_>>()), 0);
        assert_eq!(later_starts(vec![i64::MAX, i64::MIN]), [i64::MAX]);
    }
}
