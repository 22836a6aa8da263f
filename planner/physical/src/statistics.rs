//! The statistics of tables at a gateway. They only choose between plans, so they may be old or missing.

use crate::prune::bounds;
use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use arrow::array::ArrayRef;
use arrow::array::{Array, AsArray, RecordBatch};
use arrow::buffer::BooleanBuffer;
use arrow::compute::{cast, max, min};
use arrow::datatypes::{DataType, Int64Type};
use datafusion::common::ScalarValue;
use datafusion::logical_expr::Operator;
use datafusion::physical_expr::ScalarFunctionExpr;
use datafusion::physical_expr::expressions::BinaryExpr;
use futures::future::{BoxFuture, Shared};
use meridian_fragment::join::{JoinExprRef, is_volatile, position_of};
use meridian_fragment::{ScanBound, is_series_time};
use meridian_fragment::{TreeWalk, is_known_scalar};
use meridian_proto::catalog::Table;
use meridian_proto::rows::batch_bytes;
use meridian_proto::{SchemaVersion, TableId};
use parking_lot::{Mutex, MutexGuard};
use tokio::task::JoinHandle;
use tokio::time::Instant;

/// Rows that are assumed where nothing is known.
pub(crate) const UNKNOWN_ROWS: f64 = 1000.0;
/// Share of rows that is assumed to pass a condition about which nothing is known.
pub(crate) const UNKNOWN_SHARE: f64 = 1.0 / 3.0;
/// Rows from which the length of a table's series decides between plans. Any plan is quick for fewer.
pub(crate) const LARGE_TABLE_ROWS_MIN: f64 = 100_000.0;
/// Least time between two background refreshes of a table. Each asks the data nodes for the sizes of chunks.
const REQUEST_INTERVAL: Duration = Duration::from_secs(10);
/// Size of all samples of a gateway: those of some hundred tables.
const BYTES_MAX: usize = 32 << 20;
/// Rows that a table is assumed to gain in a second. Its rows are counted again when they may have doubled.
const ROWS_PER_SECOND: f64 = 100_000.0;
const COUNT_AGE_MIN: Duration = Duration::from_millis(100);
const COUNT_AGE_MAX: Duration = Duration::from_secs(60);
/// Age at which a table is analyzed again although its size stays, since updates may have changed its values.
const STATISTICS_AGE_MAX: Duration = Duration::from_secs(600);
/// Factor by which a table must grow or shrink to be analyzed again.
const CHANGE_MIN: f64 = 1.25;

#[derive(Debug)]
pub struct TableStatistics {
    pub rows: f64,
    /// Distinct values of each column.
    pub distinct: Vec<f64>,
    /// Some of the rows, with all columns.
    pub sample: RecordBatch,
    pub(crate) version: SchemaVersion,
    pub(crate) analyzed_at: Instant,
}

/// The rows that a scan's predicates select.
#[derive(Clone, Debug)]
pub struct ScanEstimate {
    pub rows: f64,
    /// Distinct values of each column of the whole table.
    pub distinct: Vec<f64>,
}

/// The statistics of one gateway.
#[derive(Default)]
pub struct StatisticsCache {
    tables: Mutex<HashMap<TableId, StatisticsEntry>>,
    /// The starts of recent background refreshes.
    requested: Mutex<HashMap<TableId, Instant>>,
}

/// Takes statistics for later statements, without delaying the present one.
pub(crate) trait BackgroundAnalyze: fmt::Debug + Send + Sync {
    /// Refreshes the statistics of a table if it is large. Returns the task, unless a recent one suffices.
    fn request(&self, table: &Arc<Table>) -> Option<JoinHandle<()>>;
}

pub(crate) struct StatisticsEntry {
    pub known: Option<Arc<TableStatistics>>,
    /// The last refresh, which may still run, and its start.
    pub refresh: Shared<BoxFuture<'static, ()>>,
    pub started: Instant,
    pub version: SchemaVersion,
}

impl StatisticsCache {
    /// The statistics of a table with its present columns.
    #[must_use]
    pub fn of(&self, table: &Table) -> Option<Arc<TableStatistics>> {
        self.lock().get(&table.id)?.known.clone().filter(|known| known.version == table.schema.version)
    }

    /// `predicates` read all columns of the table. With `hides_rows`, a try on the sample would tell about such rows.
    #[must_use]
    pub fn estimate(&self, table: &Table, predicates: &[JoinExprRef], hides_rows: bool) -> ScanEstimate {
        let Some(known) = self.of(table) else {
            let rows = UNKNOWN_ROWS * UNKNOWN_SHARE.powi(predicates.len().min(3) as i32);
            return ScanEstimate { rows, distinct: vec![UNKNOWN_ROWS; table.schema.columns.len()] };
        };
        let assumed = |predicate: &JoinExprRef| known.equal_share(predicate).unwrap_or(UNKNOWN_SHARE);
        let share: f64 = if hides_rows { predicates.iter().map(assumed).product() } else { known.share(predicates) };
        ScanEstimate { rows: (known.rows * share).max(1.0), distinct: known.distinct.clone() }
    }

    /// Stores statistics. Evicts those of tables that do not exist, and the least recently used ones beyond the limit.
    pub(crate) fn keep(&self, table: TableId, known: TableStatistics, exists: impl Fn(TableId) -> bool) {
        let mut tables = self.lock();
        tables.retain(|id, _| *id == table || exists(*id));
        if let Some(entry) = tables.get_mut(&table) {
            entry.known = Some(Arc::new(known));
        }
        let size = |entry: &StatisticsEntry| entry.known.as_ref().map_or(0, |known| batch_bytes(&known.sample));
        let mut bytes: usize = tables.values().map(size).sum();
        while bytes > BYTES_MAX
            && let Some(oldest) = tables.iter().min_by_key(|(_, entry)| entry.started).map(|(id, _)| *id)
        {
            bytes -= tables.remove(&oldest).as_ref().map_or(0, size);
        }
    }

    /// Whether a background refresh may start now. If so, it counts as started.
    pub(crate) fn admit_request(&self, table: TableId, now: Instant) -> bool {
        let mut requested = self.requested.lock();
        let is_due = requested.get(&table).is_none_or(|started| now - *started >= REQUEST_INTERVAL);
        if is_due {
            requested.retain(|_, started| now - *started < REQUEST_INTERVAL);
            requested.insert(table, now);
        }
        is_due
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, HashMap<TableId, StatisticsEntry>> {
        self.tables.lock()
    }
}

impl fmt::Debug for StatisticsCache {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("StatisticsCache")
    }
}

impl StatisticsEntry {
    pub(crate) fn is_due(&self, table: &Table, now: Instant) -> bool {
        let rows = self.known.as_ref().map_or(0.0, |known| known.rows);
        let age_max = Duration::from_secs_f64(rows / ROWS_PER_SECOND).clamp(COUNT_AGE_MIN, COUNT_AGE_MAX);
        self.version != table.schema.version || (self.refresh.peek().is_some() && now - self.started > age_max)
    }
}

impl TableStatistics {
    /// Whether the statistics still describe a table that has this many rows now.
    pub(crate) fn holds(&self, rows: f64, now: Instant) -> bool {
        rows.max(self.rows) <= rows.min(self.rows) * CHANGE_MIN && now - self.analyzed_at < STATISTICS_AGE_MAX
    }

    /// The share of rows that satisfy all predicates. They are tried on the sample together, so a pair of bounds or
    /// conditions that imply each other do not count twice.
    fn share(&self, predicates: &[JoinExprRef]) -> f64 {
        let count = self.sample.num_rows();
        let mut passing = BooleanBuffer::new_set(count);
        let (mut untried, mut independent) = (1.0, 1.0);
        for predicate in predicates {
            let Some(passes) = self.tried(predicate).filter(|_| count > 0) else {
                untried *= self.equal_share(predicate).unwrap_or(UNKNOWN_SHARE);
                continue;
            };
            let seen = (passes.count_set_bits() as f64).max(0.5) / count as f64;
            independent *= self.equal_share(predicate).map_or(seen, |equal| equal.min(seen));
            passing = &passing & &passes;
        }
        untried
            * match passing.count_set_bits() {
                _ if count == 0 => 1.0,
                0 => independent.min((0.5 / count as f64).max(self.range_share(predicates))),
                passed => passed as f64 / count as f64,
            }
    }

    /// The share of the narrowest range of whole numbers or times that the predicates ask for, or else 0. The sample is
    /// from few row groups, and a range of their sort key may lie between them.
    fn range_share(&self, predicates: &[JoinExprRef]) -> f64 {
        let number = |end: &Option<ScalarValue>| span_of(&end.as_ref()?.to_array().ok()?).map(|(number, _)| number);
        let bounds = bounds(predicates, self.sample.schema_ref());
        let share = |bound: &ScanBound| {
            let (first, last) = span_of(self.sample.column(bound.column))?;
            let of_column = || bounds.iter().filter(|other| other.column == bound.column);
            let from = of_column().filter_map(|other| number(&other.min)).fold(first, f64::max);
            let to = of_column().filter_map(|other| number(&other.max)).fold(last, f64::min);
            Some((to - from).max(0.0) / (last - first + 1.0))
        };
        bounds.iter().filter_map(share).reduce(f64::min).unwrap_or(0.0)
    }

    /// The rows of the sample that satisfy a predicate; `None` if it fails, or might have an effect.
    fn tried(&self, predicate: &JoinExprRef) -> Option<BooleanBuffer> {
        let is_foreign = |node: &JoinExprRef| {
            Ok(node.downcast_ref::<ScalarFunctionExpr>().is_some_and(|call| !is_known_scalar(call.fun())))
        };
        if is_volatile(predicate) || predicate.exists(is_foreign).ok()? {
            return None;
        }
        let passes = predicate.evaluate(&self.sample).ok()?.into_array(self.sample.num_rows()).ok()?;
        let passes = passes.as_boolean_opt()?;
        Some(passes.nulls().map_or_else(|| passes.values().clone(), |nulls| passes.values() & nulls.inner()))
    }

    fn equal_share(&self, predicate: &JoinExprRef) -> Option<f64> {
        Some(1.0 / self.distinct.get(compared_column(predicate)?)?.max(1.0))
    }
}

/// The column that a predicate requires to equal a value.
pub(crate) fn compared_column(predicate: &JoinExprRef) -> Option<usize> {
    let equal = predicate.downcast_ref::<BinaryExpr>().filter(|binary| *binary.op() == Operator::Eq)?;
    position_of(equal.left()).or_else(|| position_of(equal.right()))
}

/// The least and the greatest of whole numbers or times.
pub(crate) fn span_of(values: &ArrayRef) -> Option<(f64, f64)> {
    let numbers = is_series_time(values.data_type()).then(|| cast(values, &DataType::Int64).ok())??;
    let numbers = numbers.as_primitive::<Int64Type>();
    Some((min(numbers)? as f64, max(numbers)? as f64))
}

#[cfg(test)]
mod tests {
    use arrow::array::{ArrayRef, Int32Array};
    use datafusion::physical_expr::expressions::lit;
    use meridian_fragment::join::column;

    use super::*;

    fn statistics() -> TableStatistics {
        let keys: ArrayRef = Arc::new(Int32Array::from_iter_values((0..1000).map(|key| key * 1000)));
        let sample = RecordBatch::try_from_iter([("key", keys)]).unwrap();
        TableStatistics {
            rows: 1e6,
            distinct: vec![1e6],
            sample,
            version: SchemaVersion(1),
            analyzed_at: Instant::now(),
        }
    }

    fn rows(conditions: &[(Operator, i32)]) -> f64 {
        let known = statistics();
        let compared = |(operator, value): &(Operator, i32)| -> JoinExprRef {
            Arc::new(BinaryExpr::new(column(known.sample.schema_ref(), 0), *operator, lit(*value)))
        };
        (known.rows * known.share(&conditions.iter().map(compared).collect::<Vec<_>>())).round()
    }

    #[test]
    fn bounds_count_together_and_a_value_outside_the_sample_by_the_distinct_values() {
        assert_eq!(rows(&[(Operator::GtEq, 450_000), (Operator::Lt, 550_000)]), 100_000.0);
        assert_eq!(rows(&[(Operator::Eq, 77)]), 1.0);
        assert_eq!(rows(&[]), 1e6);
    }

    #[test]
    fn statistics_are_taken_anew_when_they_are_old_or_the_size_has_changed() {
        let known = statistics();
        assert!(known.holds(1.1e6, known.analyzed_at + STATISTICS_AGE_MAX / 2));
        assert!(!known.holds(1e6, known.analyzed_at + STATISTICS_AGE_MAX));
        assert!(!known.holds(2e6, known.analyzed_at) && !known.holds(0.0, known.analyzed_at));
    }
}
