//! An as-of join's inner scan reads only the times of the outer rows. A partner may be older than all of those, so a
//! search for the ends of series adds the last few earlier rows of each series. For the earliest partners, it adds the
//! first few later rows.

use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::compute::{SortOptions, concat_batches};
use datafusion::common::{Result, ScalarValue};
use datafusion::execution::SendableRecordBatchStream;
use datafusion::execution::memory_pool::MemoryReservation;
use datafusion::logical_expr::Operator;
use datafusion::physical_expr::expressions::{BinaryExpr, Column, lit};
use datafusion::physical_expr::{LexOrdering, PhysicalExpr, PhysicalSortExpr, conjunction};
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::filter::FilterExec;
use datafusion::physical_plan::sorts::sort::SortExec;
use futures::TryStreamExt;
use meridian_proto::rows::batch_bytes;

use super::condition::{PartnerChoice, SeriesCondition};
use super::narrow::with_condition;
use super::sides::{JoinKeyReader, KeyRuns};
use crate::choose::choose_scan_strategy;
use crate::first_rows::{FirstRowsExec, FirstRowsMode, RankingKind};
use crate::scan_strategy::{ScanStrategy, SeriesOrder};
use crate::trace::{trace, with_sorted_leaf};

type Plan = Arc<dyn ExecutionPlan>;
type Expression = Arc<dyn PhysicalExpr>;

/// The two parts of the inner rows, as conditions.
pub(super) struct InnerParts {
    /// The rows of which only the nearest of each series can be a partner.
    pub distant: Expression,
    pub near: Expression,
}

/// The nearest distant rows, sorted by their series.
pub(super) struct SeriesEnds {
    rows: RecordBatch,
    runs: KeyRuns,
    /// The number of runs that were returned.
    done: usize,
    /// Whether an end comes before the near rows of its series.
    are_earlier: bool,
    _memory: MemoryReservation,
}

impl InnerParts {
    /// `border` is the edge of the outer row that lies nearest to the distant rows. All partners satisfy `condition`.
    pub(super) fn new(on: &SeriesCondition, border: ScalarValue, condition: Option<&Expression>) -> Option<Self> {
        let (distant, near) = match on.partners {
            PartnerChoice::Latest if on.from.is_none() => (Operator::Lt, Operator::GtEq),
            PartnerChoice::Earliest if on.to.is_none() => (Operator::Gt, Operator::LtEq),
            _ => return None,
        };
        let time = on.time.as_ref()?;
        let part = |operator| {
            let own: Expression = Arc::new(BinaryExpr::new(Arc::clone(time), operator, lit(border.clone())));
            conjunction(condition.cloned().into_iter().chain([own]))
        };
        Some(Self { distant: part(distant), near: part(near) })
    }
}

/// A fragment for the nearest distant rows of each series, in the order of the join. `None` unless `inner` is a sorted
/// scan whose filters select only series and times, or a scan of plain rows whose table has `table_order`.
pub(super) fn plan_ends(
    inner: &Plan,
    table_order: Option<&SeriesOrder>,
    on: &SeriesCondition,
    distant: &Expression,
) -> Result<Option<Plan>> {
    let (Some(trace), Some(time)) = (trace(inner), &on.time) else { return Ok(None) };
    let keys: Vec<Expression> = on.keys.iter().map(|(_, key)| Arc::clone(key)).collect();
    let options = SortOptions { descending: on.partners == PartnerChoice::Latest, nulls_first: false };
    let nearest_of = |rows: Plan| -> Result<Plan> {
        let nearest = vec![PhysicalSortExpr::new(Arc::clone(time), options)];
        let series_keys = if keys.is_empty() { vec![lit(true)] } else { keys.clone() };
        let ranking = if on.count.has_ties { RankingKind::Rank } else { RankingKind::RowNumber };
        let first = FirstRowsExec::try_new(FirstRowsMode::Part, series_keys, nearest, rows)?;
        Ok(Arc::new(first.keeping(on.count.rows, ranking)?))
    };

    let ends = match (trace.leaf.strategy(), table_order) {
        (ScanStrategy::Sorted(order), _) => {
            let Some((last, series)) = order.split_last() else { return Ok(None) };
            let segment_by = series.iter().map(|by| by.column).collect();
            let order = SeriesOrder { segment_by, time: Some(last.column), ..SeriesOrder::default() };
            let rows = FilterExec::try_new(Arc::clone(distant), with_sorted_leaf(inner, trace.leaf.unsorted()?)?)?;
            choose_scan_strategy(&nearest_of(Arc::new(rows))?, &order)?
        }
        // A shard may not know the functions in a key.
        (ScanStrategy::Rows, Some(order)) if keys.iter().chain([time]).all(|key| key.is::<Column>()) => {
            let Some((_, rows)) = with_condition(inner, distant)? else { return Ok(None) };
            let nearest = nearest_of(rows)?;
            // Shards that must read all distant rows still spare the gateway their sort.
            Some(choose_scan_strategy(&nearest, order)?.unwrap_or(nearest))
        }
        _ => None,
    };

    let rising = |expr| PhysicalSortExpr::new(expr, SortOptions { descending: false, nulls_first: false });
    let order = LexOrdering::new(keys.iter().chain([time]).cloned().map(rising));
    Ok(ends.zip(order).map(|(ends, order)| Arc::new(SortExec::new(order, ends)) as Plan))
}

impl SeriesEnds {
    pub(super) async fn read(
        mut input: SendableRecordBatchStream,
        reader: &JoinKeyReader,
        memory: MemoryReservation,
    ) -> Result<Self> {
        let mut batches = Vec::new();
        while let Some(batch) = input.try_next().await? {
            memory.try_grow(2 * batch_bytes(&batch))?;
            batches.push(batch);
        }

        let rows = concat_batches(&input.schema(), &batches)?;
        let runs = reader.inner_runs(&rows)?;
        Ok(Self { rows, runs, done: 0, are_earlier: reader.on.partners == PartnerChoice::Latest, _memory: memory })
    }

    /// A batch of near rows, with the ends that come before its last row.
    pub(super) fn merge(&mut self, near: RecordBatch, reader: &JoinKeyReader) -> Result<RecordBatch> {
        if self.done == self.runs.ranges.len() {
            return Ok(near);
        }

        let runs = reader.inner_runs(&near)?;
        let mut parts = Vec::new();
        let mut start = 0;
        for (run, rows) in runs.ranges.iter().enumerate() {
            let key = runs.key(run);
            let is_before = |own: &usize| self.runs.key(*own) < key || self.are_earlier && self.runs.key(*own) == key;
            let count = (self.done..self.runs.ranges.len()).take_while(is_before).count();
            if count > 0 {
                parts.push(near.slice(start, rows.start - start));
                parts.push(self.take(count));
                start = rows.start;
            }
        }
        if parts.is_empty() {
            return Ok(near);
        }

        parts.push(near.slice(start, near.num_rows() - start));
        Ok(concat_batches(near.schema_ref(), &parts)?)
    }

    /// The ends that come after all near rows; `None` once they were returned.
    pub(super) fn take_rest(&mut self) -> Option<RecordBatch> {
        let count = self.runs.ranges.len() - self.done;
        (count > 0).then(|| self.take(count))
    }

    fn take(&mut self, run_count: usize) -> RecordBatch {
        let start = self.runs.ranges[self.done].start;
        self.done += run_count;
        self.rows.slice(start, self.runs.ranges[self.done - 1].end - start)
    }
}
