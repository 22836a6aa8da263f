//! The running operator. It holds one batch of the input, after the last row of the batch before.

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, Int64Array, RecordBatch, UInt32Array, new_null_array};
use arrow::buffer::NullBuffer;
use arrow::compute::{cast, concat_batches, partition, take};
use arrow::datatypes::{DataType, IntervalMonthDayNanoType, SchemaRef};
use datafusion::common::{DataFusionError, Result, ScalarValue};
use datafusion::execution::SendableRecordBatchStream;
use futures::StreamExt;
use meridian_hyperfunctions::BucketRange;
use meridian_hyperfunctions::failures::function_error;
use meridian_proto::sqlstate::INVALID_PARAMETER_VALUE;
use meridian_proto::zone::ZoneRules;

use super::columns::{FillColumn, numbers};
use super::filling::{FillBound, GapFillSpec};
use super::steps::{FillStep, FillSteps};

pub(super) struct GapFiller {
    input: SendableRecordBatchStream,
    has_ended: bool,
    /// The last row of the batch before, then the rows of the current batch.
    rows: RecordBatch,
    steps: FillSteps,
    columns: Vec<FillColumn>,
    settings: RecordBatch,
    filling: Arc<GapFillSpec>,
    schema: SchemaRef,
    batch_rows: usize,
}

impl GapFiller {
    /// Rejects the settings of a range that cannot be filled.
    pub(super) fn try_new(
        settings: RecordBatch,
        input: SendableRecordBatchStream,
        filling: Arc<GapFillSpec>,
        schema: SchemaRef,
        batch_rows: usize,
    ) -> Result<Self> {
        let range = range_of(&settings, &filling, schema.field(filling.time).data_type())?;
        let rows = RecordBatch::new_empty(input.schema());
        let columns = filling.filled.iter().map(|filled| FillColumn::new(filled, &rows)).collect::<Result<_>>()?;
        let steps = FillSteps::new(range, !filling.groups.is_empty());
        Ok(Self { input, has_ended: false, rows, steps, columns, settings, filling, schema, batch_rows })
    }

    pub(super) async fn next(&mut self) -> Result<Option<RecordBatch>> {
        loop {
            let steps = self.steps.take(self.batch_rows, self.has_ended);
            if !steps.is_empty() {
                return self.batch(&steps).map(Some);
            }
            if self.has_ended {
                return Ok(None);
            }
            match self.input.next().await {
                Some(batch) => self.read(&batch?)?,
                None => self.has_ended = true,
            }
        }
    }

    fn read(&mut self, batch: &RecordBatch) -> Result<()> {
        if batch.num_rows() == 0 {
            return Ok(());
        }
        let kept = self.rows.num_rows().min(1);
        let last = self.rows.slice(self.rows.num_rows() - kept, kept);
        self.rows = concat_batches(&self.input.schema(), [&last, batch])?;
        let times = numbers(self.rows.column(self.filling.time))?;
        let absent = self.filling.presence.and_then(|column| self.rows.column(column).logical_nulls());
        if times.null_count() > absent.as_ref().map_or(0, NullBuffer::null_count) {
            return Err(rejection("invalid time_bucket_gapfill argument: ts cannot be NULL"));
        }
        let mut begins = vec![false; self.rows.num_rows()];
        if !self.filling.keys.is_empty() {
            let keys: Vec<ArrayRef> = self.filling.keys.iter().map(|key| Arc::clone(self.rows.column(*key))).collect();
            partition(&keys)?.ranges().iter().for_each(|group| begins[group.start] = true);
        }
        self.steps.read(times.values().to_vec(), begins, absent, kept);
        Ok(())
    }

    fn batch(&mut self, steps: &[FillStep]) -> Result<RecordBatch> {
        let place = |row: usize| u32::try_from(row).ok();
        let rows: UInt32Array = steps.iter().map(|step| step.row.and_then(place)).collect();
        let members = UInt32Array::from_iter_values(steps.iter().map(|step| step.member as u32));
        let mut columns = Vec::with_capacity(self.schema.fields().len());
        for index in 0..self.filling.columns {
            let column = self.rows.column(index);
            columns.push(if index == self.filling.time {
                times_of(steps, column.data_type())?
            } else if column.is_empty() {
                new_null_array(column.data_type(), steps.len())
            } else if self.filling.groups.contains(&index) {
                take(column, &members, None)?
            } else {
                take(column, &rows, None)?
            });
        }
        for column in &mut self.columns {
            columns.push(column.fill(steps, &self.steps, &self.rows, &self.settings)?);
        }
        Ok(RecordBatch::try_new(Arc::clone(&self.schema), columns)?)
    }
}

/// Reads the single row of the settings. `None` if a condition above the operator, which DataFusion moved to both
/// inputs because it names no column, is false.
pub(super) async fn one_row(mut settings: SendableRecordBatchStream) -> Result<Option<RecordBatch>> {
    while let Some(batch) = settings.next().await.transpose()? {
        if batch.num_rows() > 0 {
            return Ok(Some(batch));
        }
    }
    Ok(None)
}

fn times_of(steps: &[FillStep], time_type: &DataType) -> Result<ArrayRef> {
    let times: ArrayRef = Arc::new(Int64Array::from_iter_values(steps.iter().map(|step| step.time)));
    let times = if *time_type == DataType::Date32 { cast(&times, &DataType::Int32)? } else { times };
    Ok(cast(&times, time_type)?)
}

fn range_of(settings: &RecordBatch, filling: &GapFillSpec, time_type: &DataType) -> Result<BucketRange> {
    let null = |name: &str| format!("invalid time_bucket_gapfill argument: {name} cannot be NULL");
    let width = settings.column(0);
    if width.is_null(0) {
        return Err(rejection(null("bucket_width")));
    }
    let zone = match ScalarValue::try_from_array(settings.column(1), 0)? {
        _ if !filling.has_zone => None,
        ScalarValue::Utf8(Some(name)) => {
            let unknown = || rejection(format!("time zone \"{name}\" not recognized"));
            Some(ZoneRules::parse(&name).ok_or_else(unknown)?)
        }
        _ => return Err(rejection(null("timezone"))),
    };
    let bounds = |name: &str, bounds: &[FillBound]| {
        let value = |bound: &FillBound| {
            let value = numbers(settings.column(bound.setting))?;
            if value.is_null(0) {
                return Err(rejection(null(name)));
            }
            // An infinity is no time that has a next one.
            Ok(value.value(0).saturating_add(i64::from(bound.is_after)))
        };
        bounds.iter().map(value).collect::<Result<Vec<_>>>()
    };
    let start = bounds("start", &filling.starts)?.into_iter().max().unwrap_or(i64::MIN);
    let finish = bounds("finish", &filling.finishes)?.into_iter().min().unwrap_or(i64::MAX);
    if time_type.is_integer() {
        return BucketRange::of_integers(numbers(width)?.value(0), start, finish);
    }
    let is_date = *time_type == DataType::Date32;
    let width = width
        .as_primitive_opt::<IntervalMonthDayNanoType>()
        .ok_or_else(|| rejection("bucket_width must be an interval"))?;
    BucketRange::of_times(width.value(0), zone, is_date, start, finish)
}

fn rejection(message: impl Into<String>) -> DataFusionError {
    function_error(INVALID_PARAMETER_VALUE, message)
}
