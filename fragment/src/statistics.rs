//! The operator behind the statistics of a table. Its shard reads some of the row groups. Of their rows it returns a
//! sample, and then one row with a sketch of each column's distinct values.

use std::fmt;
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, BinaryArray, RecordBatch, UInt32Array, new_null_array};
use arrow::compute::take_arrays;
use arrow::datatypes::{DataType, Field, Schema, SchemaRef};
use datafusion::common::hash_utils::{RandomState, create_hashes};
use datafusion::common::{Result, internal_err};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_expr::EquivalenceProperties;
use datafusion::physical_plan::execution_plan::{Boundedness, EmissionType};
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::{
    DisplayAs, DisplayFormatType, ExecutionPlan, Partitioning, PlanProperties, ReplaceChildrenOptions,
};
use futures::{TryStreamExt, stream};
use meridian_proto::rows::batch_bytes;

use crate::join::ExecPlanRef;
use crate::key_filter::mixed;
use crate::operator_methods;

/// Bits of a hash that choose the register of a sketch. With 1024 registers a count is off by about 3 %.
const REGISTER_BITS: u32 = 10;
const REGISTERS: usize = 1 << REGISTER_BITS;
/// Batches that go to the same half of the sketches: about one row group.
const HALF_BATCHES: u64 = 8;
/// Size of the sample of one table, and so of what one shard sends.
pub const SAMPLE_BYTES_MAX: usize = 512 << 10;

/// Returns the input's columns and one more, which is NULL except in the last row, where it holds the
/// [`ColumnSketches`].
#[derive(Debug)]
pub struct StatisticsExec {
    input: ExecPlanRef,
    steps: SampleSteps,
    properties: Arc<PlanProperties>,
}

/// How sparse the sample for statistics is.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct SampleSteps {
    /// One of so many row groups is read.
    #[prost(uint64, tag = "1")]
    pub row_groups: u64,
    /// One of so many rows that were read is returned.
    #[prost(uint64, tag = "2")]
    pub rows: u64,
}

/// HyperLogLog registers of each column, for two halves of the rows that were read.
#[derive(Clone, Debug)]
pub struct ColumnSketches {
    registers: Vec<u8>,
    /// The number of rows that were read.
    pub rows: u64,
}

impl StatisticsExec {
    #[must_use]
    pub fn new(input: ExecPlanRef, steps: SampleSteps) -> Self {
        let mut fields: Vec<_> =
            input.schema().fields().iter().map(|field| Field::clone(field).with_nullable(true)).collect();
        fields.push(Field::new("meridian.sketches", DataType::Binary, true));
        let properties = PlanProperties::new(
            EquivalenceProperties::new(Arc::new(Schema::new(fields))),
            Partitioning::UnknownPartitioning(1),
            EmissionType::Incremental,
            Boundedness::Bounded,
        );
        let steps = SampleSteps { row_groups: steps.row_groups.max(1), rows: steps.rows.max(1) };
        Self { input, steps, properties: Arc::new(properties) }
    }

    #[must_use]
    pub fn steps(&self) -> SampleSteps {
        self.steps
    }
}

impl ColumnSketches {
    #[must_use]
    pub fn new(columns: usize) -> Self {
        Self { registers: vec![0; columns * 2 * REGISTERS], rows: 0 }
    }

    /// Adds the sketches of a shard.
    pub fn merge(&mut self, sketches: &[u8]) {
        let Some((rows, registers)) = sketches.split_first_chunk() else { return };
        self.rows += u64::from_le_bytes(*rows);
        self.registers.iter_mut().zip(registers).for_each(|(own, other)| *own = (*own).max(*other));
    }

    /// Distinct values of a column in a table with `scale` times the rows that were read. Their number is assumed to
    /// grow on as it did from half of those rows to all of them.
    #[must_use]
    pub fn distinct(&self, column: usize, scale: f64) -> f64 {
        let (even, odd) = self.registers[column * 2 * REGISTERS..][..2 * REGISTERS].split_at(REGISTERS);
        let all = count(even.iter().zip(odd).map(|(even, odd)| *even.max(odd)));
        let half = f64::midpoint(count(even.iter().copied()), count(odd.iter().copied()));
        all * scale.max(1.0).powf((all.max(1.0) / half.max(1.0)).log2().clamp(0.0, 1.0))
    }

    fn add(&mut self, column: usize, half: usize, values: &ArrayRef) -> Result<()> {
        let registers = &mut self.registers[(column * 2 + half) * REGISTERS..][..REGISTERS];
        let mut hashes = vec![0; values.len()];
        create_hashes([values], &RandomState::with_seed(0), &mut hashes)?;
        let nulls = values.nulls();
        let is_valid = |row: usize| nulls.is_none_or(|nulls| nulls.is_valid(row));
        for (_, hash) in hashes.into_iter().map(mixed).enumerate().filter(|(row, _)| is_valid(*row)) {
            let register = &mut registers[hash as usize % REGISTERS];
            *register = (*register).max((hash | REGISTERS as u64).leading_zeros() as u8 + 1);
        }
        Ok(())
    }
}

/// The estimate of Flajolet and others (2007), with linear counting for few values.
fn count(registers: impl Iterator<Item = u8>) -> f64 {
    let add = |(sum, zeros), rank: u8| (sum + (-f64::from(rank)).exp2(), zeros + u32::from(rank == 0));
    let ((sum, zeros), size) = (registers.fold((0.0, 0), add), REGISTERS as f64);
    let raw = 0.7213 / (1.0 + 1.079 / size) * size * size / sum;
    if raw <= 2.5 * size && zeros > 0 { size * (size / f64::from(zeros)).ln() } else { raw }
}

/// A running collection of statistics.
struct StatisticsStream {
    input: SendableRecordBatchStream,
    schema: SchemaRef,
    step: u64,
    sketches: ColumnSketches,
    batches: u64,
    room_bytes: usize,
}

impl StatisticsStream {
    fn sample(&mut self, batch: &RecordBatch) -> Result<RecordBatch> {
        for (column, values) in batch.columns().iter().enumerate() {
            self.sketches.add(column, (self.batches / HALF_BATCHES % 2) as usize, values)?;
        }
        let is_taken = |row: &u32| mixed(self.sketches.rows + u64::from(*row) + 1).is_multiple_of(self.step);
        let taken = UInt32Array::from_iter_values((0..batch.num_rows() as u32).filter(is_taken));
        (self.batches, self.sketches.rows) = (self.batches + 1, self.sketches.rows + batch.num_rows() as u64);
        // Fewer rows are taken of a table with long values.
        let row_bytes = (batch_bytes(batch) / batch.num_rows().max(1)).max(1);
        let taken = taken.slice(0, taken.len().min(self.room_bytes / row_bytes));
        self.room_bytes -= taken.len() * row_bytes;
        let mut columns = take_arrays(batch.columns(), &taken, None)?;
        columns.push(new_null_array(&DataType::Binary, taken.len()));
        Ok(RecordBatch::try_new(Arc::clone(&self.schema), columns)?)
    }

    fn last_row(&self) -> Result<RecordBatch> {
        let mut columns: Vec<_> =
            self.input.schema().fields().iter().map(|field| new_null_array(field.data_type(), 1)).collect();
        columns.push(Arc::new(BinaryArray::from_iter_values([[
            &self.sketches.rows.to_le_bytes()[..],
            &self.sketches.registers,
        ]
        .concat()])));
        Ok(RecordBatch::try_new(Arc::clone(&self.schema), columns)?)
    }
}

impl DisplayAs for StatisticsExec {
    fn fmt_as(&self, _format: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl ExecutionPlan for StatisticsExec {
    operator_methods!(no_expressions, rebuilt);

    fn name(&self) -> &'static str {
        "StatisticsExec"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }

    fn children(&self) -> Vec<&ExecPlanRef> {
        vec![&self.input]
    }

    fn replace_children(
        self: Arc<Self>,
        children: Vec<ExecPlanRef>,
        _options: ReplaceChildrenOptions,
    ) -> Result<ExecPlanRef> {
        let [input] = children.as_slice() else { return internal_err!("StatisticsExec has one input") };
        Ok(Arc::new(Self::new(Arc::clone(input), self.steps)))
    }

    fn execute(&self, partition: usize, context: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        let (input, sketches) =
            (self.input.execute(partition, context)?, ColumnSketches::new(self.input.schema().fields().len()));
        let sampler = StatisticsStream {
            input,
            schema: self.schema(),
            step: self.steps.rows,
            sketches,
            batches: 0,
            room_bytes: SAMPLE_BYTES_MAX,
        };
        let rows = stream::try_unfold(Some(sampler), |sampler| async move {
            let Some(mut sampler) = sampler else { return Ok(None) };
            Ok(Some(match sampler.input.try_next().await? {
                Some(batch) => (sampler.sample(&batch)?, Some(sampler)),
                None => (sampler.last_row()?, None),
            }))
        });
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), rows)))
    }
}

#[cfg(test)]
mod tests {
    use arrow::array::Int64Array;

    use super::*;

    fn distinct(value: impl Fn(i64) -> i64, scale: f64) -> f64 {
        let mut sketches = ColumnSketches::new(1);
        for half in 0..2 {
            let values = Int64Array::from_iter_values((0..50_000).map(|row| value(half * 50_000 + row)));
            sketches.add(0, half as usize, &(Arc::new(values) as ArrayRef)).unwrap();
        }
        sketches.distinct(0, scale)
    }

    #[test]
    fn values_that_keep_coming_are_scaled_and_those_that_repeat_are_not() {
        assert!((90_000.0..110_000.0).contains(&distinct(|row| row, 1.0)));
        assert!((180_000.0..280_000.0).contains(&distinct(|row| row / 4, 10.0)));
        assert!((45.0..55.0).contains(&distinct(|row| row % 50, 1000.0)));
    }
}
