//! The rows of a scan that selects by a range of time alone. Shards mostly know their number and their first and last
//! time from metadata, and these times then name the rows as well as the scan does.

use std::sync::Arc;

use arrow::array::{AsArray, RecordBatch};
use arrow::compute::{max, min, sum};
use arrow::datatypes::{DataType, Int64Type, TimeUnit};
use datafusion::common::Result;
use datafusion::physical_expr::aggregate::AggregateExprBuilder;
use datafusion::physical_expr::expressions::lit;
use datafusion::physical_plan::ChildrenPropertiesMode;
use datafusion::physical_plan::aggregates::{AggregateExec, AggregateMode, PhysicalGroupBy};
use meridian_cluster::CatalogView;
use meridian_fragment::join::{ExecPlanRef, column};
use meridian_fragment::{find_aggregate, narrow_to_range};
use meridian_proto::row_hash::numbers_of_times;
use meridian_proto::time::US_PER_DAY;
use meridian_proto::{ChunkId, TimeRange, TimeUs};

use crate::remote_scan::RemoteScanExec;
use crate::rules::push_down::absorbed;

/// A scan that selects all rows in a range of time.
pub struct TimeSelection<'a> {
    scan: &'a RemoteScanExec,
    /// Size of the time column's unit, as chunks count time.
    unit: i64,
    /// The plan whose rows are partial counts, first times and last times.
    pub summary: ExecPlanRef,
}

/// The rows of a [`TimeSelection`].
pub struct SelectedTimes {
    pub row_count: u64,
    /// The first and the last time in each chunk that may have such rows, in the column's unit.
    pub ranges: Vec<(ChunkId, (i64, i64))>,
}

impl<'a> TimeSelection<'a> {
    /// `None` if the scan has any other condition, or its table no time.
    pub fn of(scan: &'a RemoteScanExec) -> Result<Option<Self>> {
        let table = scan.table();
        let time = table.hypertable().and_then(|hypertable| table.schema.position_of(hypertable.time_column));
        let Some(time) = time else { return Ok(None) };

        // Many uuids have the same time, so a range of them is no range of times.
        let unit = match table.schema.arrow().field(time).data_type() {
            DataType::Timestamp(TimeUnit::Microsecond, _) | DataType::Int16 | DataType::Int32 | DataType::Int64 => 1,
            DataType::Date32 => US_PER_DAY,
            _ => return Ok(None),
        };

        let Some(times) = narrow_to_range(scan.fragment(), time)? else { return Ok(None) };
        let summary = plan_summary(&scan.with_fragment(times)?)?;
        Ok(summary.map(|summary| Self { scan, unit, summary }))
    }

    /// Adds up the rows of the summary. `None` if no row is selected, or the view lacks a chunk.
    pub fn read_summary(&self, summary: &RecordBatch, view: &CatalogView) -> Result<Option<SelectedTimes>> {
        let row_count = sum(summary.column(0).as_primitive::<Int64Type>()).unwrap_or(0).unsigned_abs();
        let first = min(&numbers_of_times(summary.column(1))?);
        let last = max(&numbers_of_times(summary.column(2))?);
        let (Some(first), Some(last)) = (first, last) else { return Ok(None) };

        // Each range stays within its chunk. A wider one would invalidate aggregates whose rows were dropped long ago.
        let mut ranges = Vec::new();
        for (id, _) in self.scan.targets().targets.iter().flat_map(|target| &target.chunks) {
            let Some(chunk) = view.chunk(*id) else { return Ok(None) };
            let (chunk_first, chunk_last) = self.ends_of(chunk.range);
            if first <= chunk_last && chunk_first <= last {
                ranges.push((*id, (first.max(chunk_first), last.min(chunk_last))));
            }
        }
        Ok(Some(SelectedTimes { row_count, ranges }))
    }

    /// The least and the greatest value of the time column in a chunk with this range.
    fn ends_of(&self, range: TimeRange) -> (i64, i64) {
        let first = if range.start == TimeUs::NEG_INFINITY { i64::MIN } else { range.start.0.div_euclid(self.unit) };
        let last = if range.end == TimeUs::INFINITY { i64::MAX } else { (range.end.0 - 1).div_euclid(self.unit) };
        (first, last)
    }
}

/// `times` returns only the time column.
fn plan_summary(times: &RemoteScanExec) -> Result<Option<ExecPlanRef>> {
    let input = Arc::clone(times.fragment());
    let schema = input.schema();

    let mut aggregates = Vec::new();
    for (name, argument) in [("count", lit(1_i64)), ("min", column(&schema, 0)), ("max", column(&schema, 0))] {
        let function = find_aggregate(name).expect("shards know `count`, `min` and `max`");
        let aggregate = AggregateExprBuilder::new(function, vec![argument]).schema(Arc::clone(&schema));
        aggregates.push(Arc::new(aggregate.alias(name).build()?));
    }

    let no_keys = PhysicalGroupBy::new_single(Vec::new());
    let no_filters = vec![None; aggregates.len()];
    let partial = AggregateExec::try_new(AggregateMode::Partial, no_keys, aggregates, no_filters, input, schema)?;
    absorbed(&(Arc::new(partial) as ExecPlanRef), times, ChildrenPropertiesMode::Recompute)
}
