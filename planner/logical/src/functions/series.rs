//! `generate_series(start, stop [, step])` as a table of one column, generated batch by batch.
//!
//! | start, stop | step | column |
//! |---|---|---|
//! | integer, bigint | the same, 1 if left out | the wider of them |
//! | numeric | numeric, 1 if left out | numeric |
//! | timestamp | interval | timestamp |
//! | timestamptz, date | interval | timestamptz, stepped on the session's clocks |

use std::fmt;
use std::sync::Arc;

use arrow::array::{
    ArrayRef, Decimal128Array, Int32Array, Int64Array, RecordBatch, RecordBatchOptions, TimestampMicrosecondArray,
};
use arrow::datatypes::{DataType, IntervalMonthDayNano, Schema, SchemaRef};
use datafusion::catalog::{Session, TableProvider};
use datafusion::common::{Result, ScalarValue, internal_err};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::logical_expr::{Expr, TableType};
use datafusion::physical_expr::EquivalenceProperties;
use datafusion::physical_plan::execution_plan::{Boundedness, EmissionType};
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::{DisplayAs, DisplayFormatType, ExecutionPlan, Partitioning, PlanProperties};
use futures::stream;
use meridian_fragment::operator_methods;
use meridian_hyperfunctions::add_interval_in;
use meridian_pgtypes::{FormatSettings, TimeZone};
use meridian_planner_base::at_once::scan_at_once;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::errors::external;
use meridian_proto::sqlstate::{INVALID_PARAMETER_VALUE, NUMERIC_VALUE_OUT_OF_RANGE};
use meridian_proto::time::US_PER_DAY;
use meridian_proto::zone::ZoneRules;
use meridian_proto::{SqlType, TimeUs};

const NAME: &str = "generate_series";
const ORDINALITY: &str = "ordinality";
const NS_PER_US: i64 = 1000;
const DAYS_PER_MONTH: i64 = 30;

/// The table for constant bounds of one type, and perhaps a step. `is_numbered` adds the column of WITH ORDINALITY.
pub(crate) fn series_table(
    bounds: &[ScalarValue],
    is_numbered: bool,
    format: &FormatSettings,
) -> Result<Arc<dyn TableProvider>> {
    let Some(column) = bounds.first().and_then(|start| SqlType::of_arrow(&start.data_type())) else {
        return internal_err!("{NAME} without a start");
    };
    let (column, series) = series(column, bounds, format)?;
    let mut fields = vec![column.field(NAME, false)];
    fields.extend(is_numbered.then(|| SqlType::Int8.field(ORDINALITY, false)));
    let schema = Arc::new(Schema::new(fields));
    Ok(Arc::new(SeriesTable { schema, series }))
}

/// The column's final type, for numerics with precision and scale, and its values.
pub(super) fn series(
    column: SqlType,
    values: &[ScalarValue],
    format: &FormatSettings,
) -> Result<(SqlType, SeriesGenerator)> {
    let empty = |column: SqlType| Ok((column, SeriesGenerator { next: None, stop: 0, step: Step::Number(1) }));
    if values.iter().any(ScalarValue::is_null) {
        return empty(column);
    }
    let scale = values.iter().map(scale_of).max().unwrap_or_default();
    let number = |index: usize| match values.get(index) {
        Some(value) => number_of(value, scale),
        None => Ok(10_i128.pow(scale.unsigned_abs().into())),
    };
    let step = match values.get(2) {
        Some(ScalarValue::IntervalMonthDayNano(Some(interval))) => {
            let zone = (column == SqlType::Timestamptz).then(|| format.time_zone.clone());
            Step::Interval { interval: *interval, zone }
        }
        _ => Step::Number(number(2)?),
    };
    if step.sign() == 0 {
        return Err(external(SqlError::new(INVALID_PARAMETER_VALUE, "step size cannot equal zero")));
    }
    let column = if matches!(column, SqlType::Numeric(_)) { SqlType::Numeric(Some((38, scale))) } else { column };
    Ok((column, SeriesGenerator { next: Some(number(0)?), stop: number(1)?, step }))
}

fn scale_of(value: &ScalarValue) -> i8 {
    match value {
        ScalarValue::Decimal128(_, _, scale) => *scale,
        _ => 0,
    }
}

fn number_of(value: &ScalarValue, scale: i8) -> Result<i128> {
    let whole = match value {
        ScalarValue::Int16(Some(number)) => i128::from(*number),
        ScalarValue::Int32(Some(number)) => i128::from(*number),
        ScalarValue::Int64(Some(number)) | ScalarValue::TimestampMicrosecond(Some(number), _) => i128::from(*number),
        ScalarValue::Decimal128(Some(number), _, _) => *number,
        other => return internal_err!("{NAME} over {}", other.data_type()),
    };
    let more = u32::from((scale - scale_of(value)).unsigned_abs());
    let scaled = 10_i128.checked_pow(more).and_then(|factor| whole.checked_mul(factor));
    scaled.ok_or_else(|| external(SqlError::new(NUMERIC_VALUE_OUT_OF_RANGE, "numeric field overflow")))
}

/// The remaining values. Times are in microseconds. Numerics are stored as unscaled whole numbers.
#[derive(Clone, Debug)]
pub(super) struct SeriesGenerator {
    /// The next value; `None` at the end.
    next: Option<i128>,
    stop: i128,
    step: Step,
}

#[derive(Clone, Debug)]
enum Step {
    Number(i128),
    /// A step in time. Months and days are added in local time of `zone`.
    Interval {
        interval: IntervalMonthDayNano,
        zone: Option<TimeZone>,
    },
}

impl Step {
    fn sign(&self) -> i128 {
        match self {
            Self::Number(step) => step.signum(),
            Self::Interval { interval, .. } => {
                let days = i128::from(interval.months) * i128::from(DAYS_PER_MONTH) + i128::from(interval.days);
                (days * i128::from(US_PER_DAY) * i128::from(NS_PER_US) + i128::from(interval.nanoseconds)).signum()
            }
        }
    }

    /// The value after `value`; `None` if it is out of range.
    fn after(&self, value: i128) -> Option<i128> {
        match self {
            Self::Number(step) => value.checked_add(*step),
            Self::Interval { interval, zone } => {
                let us = i64::try_from(value).ok().filter(|us| TimeUs(*us).is_finite())?;
                add_interval_in(zone.as_ref().map_or(ZoneRules::UTC, TimeZone::rules), us, *interval).map(i128::from)
            }
        }
    }
}

impl Iterator for SeriesGenerator {
    type Item = i128;

    fn next(&mut self) -> Option<i128> {
        let value =
            self.next.filter(|value| if self.step.sign() > 0 { *value <= self.stop } else { *value >= self.stop })?;
        self.next = self.step.after(value);
        Some(value)
    }
}

#[derive(Debug)]
struct SeriesTable {
    schema: SchemaRef,
    series: SeriesGenerator,
}

impl TableProvider for SeriesTable {
    fn schema(&self) -> SchemaRef {
        Arc::clone(&self.schema)
    }

    fn table_type(&self) -> TableType {
        TableType::Temporary
    }

    scan_at_once!(plan_scan);
}

impl SeriesTable {
    fn plan_scan(
        &self,
        _state: &dyn Session,
        projection: Option<&[usize]>,
        _filters: &[Expr],
        _limit: Option<usize>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let schema = match projection {
            Some(columns) => Arc::new(self.schema.project(columns)?),
            None => Arc::clone(&self.schema),
        };
        Ok(Arc::new(SeriesExec::new(self.schema.field(0).data_type().clone(), schema, self.series.clone())))
    }
}

/// Generates the series. Its schema has only the columns that are read.
#[derive(Debug)]
struct SeriesExec {
    column: DataType,
    schema: SchemaRef,
    series: SeriesGenerator,
    properties: Arc<PlanProperties>,
}

impl SeriesExec {
    fn new(column: DataType, schema: SchemaRef, series: SeriesGenerator) -> Self {
        let properties = PlanProperties::new(
            EquivalenceProperties::new(Arc::clone(&schema)),
            Partitioning::UnknownPartitioning(1),
            EmissionType::Incremental,
            Boundedness::Bounded,
        );
        Self { column, schema, series, properties: Arc::new(properties) }
    }
}

impl DisplayAs for SeriesExec {
    fn fmt_as(&self, _format: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SeriesExec: {}", self.column)
    }
}

impl ExecutionPlan for SeriesExec {
    operator_methods!(leaf);

    fn name(&self) -> &'static str {
        "SeriesExec"
    }

    fn schema(&self) -> SchemaRef {
        Arc::clone(&self.schema)
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }

    fn execute(&self, _partition: usize, context: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        let rows = context.session_config().batch_size();
        let (column, schema, mut series) = (self.column.clone(), Arc::clone(&self.schema), self.series.clone());
        let mut count = 0;
        let batches = std::iter::from_fn(move || {
            let values: Vec<i128> = series.by_ref().take(rows).collect();
            let first = count + 1;
            count += values.len() as i64;
            (!values.is_empty()).then(|| batch(&values, first, &column, &schema))
        });
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), stream::iter(batches))))
    }
}

/// `first` is the number of the first row.
fn batch(values: &[i128], first: i64, column: &DataType, schema: &SchemaRef) -> Result<RecordBatch> {
    let options = RecordBatchOptions::new().with_row_count(Some(values.len()));
    let columns = schema.fields().iter().map(|field| match field.name().as_str() {
        ORDINALITY => Ok(Arc::new(Int64Array::from_iter_values(first..first + values.len() as i64)) as ArrayRef),
        _ => array(values, column),
    });
    let columns = columns.collect::<Result<_>>()?;
    Ok(RecordBatch::try_new_with_options(Arc::clone(schema), columns, &options)?)
}

pub(super) fn array(values: &[i128], column: &DataType) -> Result<ArrayRef> {
    // All values lie between the bounds, which have the column's type, so no conversion truncates them.
    let long = |value: &i128| *value as i64;
    Ok(match column {
        DataType::Int32 => Arc::new(values.iter().map(|value| *value as i32).collect::<Int32Array>()),
        DataType::Int64 => Arc::new(values.iter().map(long).collect::<Int64Array>()),
        DataType::Timestamp(_, zone) => Arc::new(
            TimestampMicrosecondArray::from_iter_values(values.iter().map(long)).with_timezone_opt(zone.clone()),
        ),
        DataType::Decimal128(precision, scale) => {
            let array: Decimal128Array = values.iter().copied().map(Some).collect();
            Arc::new(array.with_precision_and_scale(*precision, *scale)?)
        }
        other => return internal_err!("a series of {other}"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const US_PER_SECOND: i64 = 1_000_000;

    fn numbers(start: i128, stop: i128, step: i128) -> Vec<i128> {
        SeriesGenerator { next: Some(start), stop, step: Step::Number(step) }.collect()
    }

    #[test]
    fn series_end_at_their_stop_in_both_directions() {
        assert_eq!(numbers(1, 3, 1), [1, 2, 3]);
        assert_eq!(numbers(5, 1, -2), [5, 3, 1]);
        assert_eq!(numbers(2, 1, 1), [] as [i128; 0]);
        assert_eq!(numbers(i128::MAX - 1, i128::MAX, 2), [i128::MAX - 1]);
    }

    #[test]
    fn day_steps_follow_local_time() {
        let zone = TimeZone::parse("Europe/Berlin");
        let interval = IntervalMonthDayNano::new(0, 1, 0);
        // Noon of March 30, 2024 in Berlin, and two days later. Daylight saving time begins between them.
        let noon = i128::from(1_711_796_400 * US_PER_SECOND);
        let hours = i128::from(3600 * US_PER_SECOND);
        let step = Step::Interval { interval, zone };
        let series = SeriesGenerator { next: Some(noon), stop: noon + 48 * hours, step };
        assert_eq!(series.collect::<Vec<_>>(), [noon, noon + 23 * hours, noon + 47 * hours]);
    }
}
