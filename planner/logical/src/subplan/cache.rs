//! The results of one call site of a subplan, by their arguments. The cache holds at least those of the last batch, if
//! memory allows. A guard evaluates that batch twice, and the search for its failing row many times.

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, UInt64Array};
use arrow::compute::{concat, take};
use arrow::datatypes::{DataType, Field, Schema};
use arrow::row::{RowConverter, SortField};
use datafusion::common::Result;
use datafusion::execution::memory_pool::{MemoryConsumer, MemoryLimit, MemoryPool, MemoryReservation};
use datafusion::physical_plan::aggregates::group_values::{GroupValues, new_group_values};
use datafusion::physical_plan::aggregates::order::GroupClustering;
use meridian_planner_base::error::SqlError;

/// Bytes that need no reservation, so that few results are cached also beside a full pool.
const UNRESERVED_BYTES: usize = 1 << 20;
/// Bytes beyond which new arguments replace all earlier ones: about 100,000 numbers with their results.
const EARLIER_BYTES_MAX: usize = 4 << 20;
/// Most bytes that remain cached after a batch: about a million numbers with their results.
const BYTES_MAX: usize = 64 << 20;
/// A cache takes at most one such part of its pool, since other operators cannot evict it.
const POOL_PARTS: usize = 8;

#[derive(Default)]
pub(super) struct ResultCache {
    numbering: Option<ArgumentNumbering>,
    /// The outcome for each number of `numbering`.
    outcomes: Vec<CachedOutcome>,
    results: Vec<ArrayRef>,
    /// Total length of `results`.
    result_count: usize,
    /// Each level of nested calls would otherwise repeat the failed attempts of all levels below it.
    errors: Vec<SqlError>,
    memory: Option<MemoryReservation>,
}

/// The rows of a batch, as one cache knows them.
pub(super) struct BatchLookup {
    /// The number of each row's arguments.
    pub numbers: Vec<usize>,
    /// The first row of each number that has no result yet.
    pub missing_rows: Vec<usize>,
}

/// Gives equal rows of arguments the same number.
struct ArgumentNumbering {
    key_types: Vec<DataType>,
    keys: Box<dyn GroupValues>,
}

#[derive(Clone, Copy)]
enum CachedOutcome {
    Unknown,
    /// A position among all `results`.
    Result(u32),
    /// An index of `errors`.
    Error(u32),
}

impl ResultCache {
    /// Fails if the arguments of a row have failed before.
    pub(super) fn look_up(&mut self, arguments: &[ArrayRef], row_count: usize) -> Result<BatchLookup, SqlError> {
        let is_full = self.bytes() > EARLIER_BYTES_MAX;
        let lookup = self.find_missing(arguments, row_count)?;
        if !is_full || lookup.missing_rows.is_empty() {
            return Ok(lookup);
        }

        *self = Self::default();
        self.find_missing(arguments, row_count)
    }

    pub(super) fn insert_results(&mut self, numbers: &[usize], results: ArrayRef) {
        assert_eq!(numbers.len(), results.len());
        for number in numbers {
            self.outcomes[*number] = CachedOutcome::Result(self.result_count as u32);
            self.result_count += 1;
        }
        self.results.push(results);
    }

    pub(super) fn insert_error(&mut self, numbers: &[usize], error: SqlError) {
        for number in numbers {
            self.outcomes[*number] = CachedOutcome::Error(self.errors.len() as u32);
        }
        self.errors.push(error);
    }

    /// There must be at least one number, and each must have a result.
    pub(super) fn results_of(&mut self, numbers: &[usize]) -> Result<ArrayRef> {
        if self.results.len() > 1 {
            self.results = vec![concatenate(&self.results)?];
        }
        let positions = numbers.iter().map(|number| match self.outcomes[*number] {
            CachedOutcome::Result(position) => u64::from(position),
            CachedOutcome::Unknown | CachedOutcome::Error(_) => unreachable!("arguments without a result"),
        });
        Ok(take(&self.results[0], &UInt64Array::from_iter_values(positions), None)?)
    }

    /// Returns false if the cache is too large to be kept for the next batch.
    pub(super) fn reserve(&mut self, pool: &Arc<dyn MemoryPool>) -> bool {
        let bytes = self.bytes();
        if bytes <= UNRESERVED_BYTES {
            return true;
        }

        let bytes_max = match pool.memory_limit() {
            MemoryLimit::Finite(pool_bytes) => BYTES_MAX.min(pool_bytes / POOL_PARTS),
            MemoryLimit::Infinite | MemoryLimit::Unknown => BYTES_MAX,
        };
        let memory = self.memory.get_or_insert_with(|| MemoryConsumer::new("results of a subquery").register(pool));
        bytes <= bytes_max && memory.try_resize(bytes).is_ok()
    }

    fn find_missing(&mut self, arguments: &[ArrayRef], row_count: usize) -> Result<BatchLookup, SqlError> {
        let numbers = self.assign_numbers(arguments, row_count)?;

        let mut missing_rows = Vec::new();
        let mut is_listed = Vec::new();
        for (row, number) in numbers.iter().enumerate() {
            match self.outcomes[*number] {
                CachedOutcome::Result(_) => {}
                CachedOutcome::Error(index) => return Err(self.errors[index as usize].clone()),
                CachedOutcome::Unknown => {
                    is_listed.resize(self.outcomes.len(), false);
                    if !std::mem::replace(&mut is_listed[*number], true) {
                        missing_rows.push(row);
                    }
                }
            }
        }
        Ok(BatchLookup { numbers, missing_rows })
    }

    fn assign_numbers(&mut self, arguments: &[ArrayRef], row_count: usize) -> Result<Vec<usize>> {
        if arguments.is_empty() {
            self.outcomes.resize(1, CachedOutcome::Unknown);
            return Ok(vec![0; row_count]);
        }

        let keys = arguments.iter().map(|values| key_of(values, self.outcomes.len()));
        let keys = keys.collect::<Result<Vec<_>>>()?;
        let key_types: Vec<_> = keys.iter().map(|key| key.data_type().clone()).collect();
        if self.numbering.as_ref().is_some_and(|numbering| numbering.key_types != key_types) {
            *self = Self::default();
        }
        let numbering = match &mut self.numbering {
            Some(numbering) => numbering,
            none => none.insert(ArgumentNumbering::try_new(key_types)?),
        };

        let mut numbers = Vec::with_capacity(row_count);
        numbering.keys.intern(&keys, &mut numbers)?;
        self.outcomes.resize(numbering.keys.len(), CachedOutcome::Unknown);
        Ok(numbers)
    }

    fn bytes(&self) -> usize {
        let key_bytes = self.numbering.as_ref().map_or(0, |numbering| numbering.keys.size());
        let result_bytes: usize = self.results.iter().map(Array::get_array_memory_size).sum();
        key_bytes + size_of_val(&self.outcomes[..]) + result_bytes
    }
}

impl ArgumentNumbering {
    fn try_new(key_types: Vec<DataType>) -> Result<Self> {
        let fields: Vec<_> = key_types.iter().map(|key_type| Field::new("key", key_type.clone(), true)).collect();
        let keys = new_group_values(Arc::new(Schema::new(fields)), &GroupClustering::None)?;
        Ok(Self { key_types, keys })
    }
}

pub(super) fn concatenate(arrays: &[ArrayRef]) -> Result<ArrayRef> {
    Ok(concat(&arrays.iter().map(AsRef::as_ref).collect::<Vec<_>>())?)
}

/// Keys that are equal only for identical values. Groups take the two zeros of a float for one, but a subquery may not.
/// Values without a row format count as distinct, and get the keys from `unused_key` on.
fn key_of(values: &ArrayRef, unused_key: usize) -> Result<ArrayRef> {
    let value_type = values.data_type();
    if value_type.is_primitive() && !value_type.is_floating() || value_type.is_string() {
        return Ok(Arc::clone(values));
    }

    let fields = vec![SortField::new(value_type.clone())];
    if !RowConverter::supports_fields(&fields) {
        return Ok(Arc::new(UInt64Array::from_iter_values((unused_key as u64..).take(values.len()))));
    }
    let rows = RowConverter::new(fields)?.convert_columns(std::slice::from_ref(values))?;
    Ok(Arc::new(rows.try_into_binary()?))
}
