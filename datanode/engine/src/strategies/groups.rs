//! The groups of an aggregation: a table to which ranges of rows are added.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use arrow::array::{
    Array, ArrayRef, Decimal128Array, Decimal256Array, Float64Array, Int64Array, UInt32Array, new_null_array,
};
use arrow::buffer::NullBuffer;
use arrow::compute::{cast, filter, take};
use arrow::datatypes::{DataType, i256};
use arrow::error::ArrowError;

use super::hasher::FastMap;
use super::key_numbers::KeyNumbers;
use super::measured::{MeasureInput, MeasureValues};
use crate::scan::{BucketLimit, BucketMeasure};

/// Bytes of a key beside its text: its entry among the keys, and the table of its buckets.
const KEY_BYTES: usize = 200;
/// Bytes of a group beside its measures: key, start, and its entry among the buckets of its key.
const GROUP_BYTES: usize = 48;
/// Bytes of a group's measure: its value, whether there is one, and the time of a first or last value.
const MEASURE_BYTES: usize = 49;

/// Buckets that may move aside for an earlier one. Moving more costs as much as a hash table.
const MOVED_BUCKETS_MAX: usize = 32;
/// Later buckets that a look-up may pass in the list of a key. Beyond that the key gets an index.
const PASSED_BUCKETS_MAX: usize = 12;
/// The type of sums of integers.
pub(super) const SUM_OF_INTEGERS: DataType = DataType::Decimal128(38, 0);

pub(super) struct BucketGroups {
    measures: Vec<BucketMeasure>,
    /// The distinct keys; `None` without key columns.
    distinct: Option<KeyNumbers>,
    /// Slots of each key.
    places: Vec<KeySlots>,
    /// Key of each slot. A slot is one group; `starts` has the start of its bucket.
    keys: Vec<u32>,
    starts: Vec<i64>,
    /// For each slot that of its key's previous bucket, or itself if it is the first. Valid until the key has an index.
    earlier: Vec<u32>,
    states: Vec<State>,
    /// Distinct starts, if only the buckets at one end are wanted.
    buckets: Option<BTreeSet<i64>>,
}

/// Result of an aggregation: one row per group.
pub struct GroupStates {
    /// One array per key column.
    pub keys: Vec<ArrayRef>,
    /// Starts of buckets; zero without a grid.
    pub buckets: Int64Array,
    /// One array per measure. Counts are bigints. Sums of integers are numerics without a fraction, sums of floats are
    /// doubles, and sums of numerics are wide numerics of their scale. All others have the type of their column.
    pub measures: Vec<ArrayRef>,
}

/// The slots of one key.
#[derive(Default)]
struct KeySlots {
    /// The latest bucket and its slot. With an index, those of the last look-up.
    last: Option<(i64, u32)>,
    /// An index of all buckets, once one came far out of order.
    all: Option<Box<BucketSlots>>,
}

struct BucketSlots {
    /// Buckets in ascending order, as most of them arrive.
    sorted: Vec<(i64, u32)>,
    /// Buckets that came too far out of order.
    late: FastMap<i64, u32>,
}

impl BucketSlots {
    /// The slot of a bucket, which becomes `next` if it is new.
    fn find_or_add(&mut self, start: i64, next: u32) -> u32 {
        if self.sorted.last().is_none_or(|(latest, _)| *latest < start) {
            self.sorted.push((start, next));
            return next;
        }
        match self.sorted.binary_search_by_key(&start, |(known, _)| *known) {
            Ok(at) => self.sorted[at].1,
            // The later buckets only become more, so a late one is always sought here.
            Err(at) if self.sorted.len() - at > MOVED_BUCKETS_MAX => *self.late.entry(start).or_insert(next),
            Err(at) => {
                self.sorted.insert(at, (start, next));
                next
            }
        }
    }
}

/// Values of one measure, by slot.
enum State {
    /// No value has come yet that determines the type.
    Unknown,
    Counts(Vec<i64>),
    Ints(MeasureSlots<i64>),
    /// Sums of integers, and values of numerics.
    Decimals(MeasureSlots<i128>),
    /// Sums of numerics. An intermediate sum may need more than 128 bits even if the result does not.
    Wide(MeasureSlots<i256>),
    Floats(MeasureSlots<f64>),
}

#[derive(Default)]
struct MeasureSlots<T> {
    values: Vec<T>,
    /// Whether the slot has a value; NULL otherwise.
    valid: Vec<bool>,
    /// Time of the row that a first or last value comes from.
    times: Vec<Option<i64>>,
    /// Whether a sum of finite floats has become infinite.
    has_overflowed: bool,
}

impl BucketGroups {
    /// `has_top`: whether [`Self::cut`] will be called.
    pub fn new(measures: &[BucketMeasure], has_top: bool) -> Self {
        let state = |measure: &BucketMeasure| match measure {
            BucketMeasure::Rows | BucketMeasure::Count(_) => State::Counts(Vec::new()),
            BucketMeasure::FirstTime | BucketMeasure::LastTime => State::Ints(MeasureSlots::default()),
            _ => State::Unknown,
        };
        Self {
            measures: measures.to_vec(),
            distinct: None,

            places: Vec::new(),
            keys: Vec::new(),
            starts: Vec::new(),
            earlier: Vec::new(),
            states: measures.iter().map(state).collect(),
            buckets: has_top.then(BTreeSet::new),
        }
    }

    pub fn len(&self) -> usize {
        self.keys.len()
    }

    /// Estimated bytes of all groups after `keys` more keys of `key_bytes` bytes and `groups` more groups. Vectors may
    /// be twice as long as their contents, and each group's key is written out at the end.
    pub fn bytes_with(&self, keys: usize, key_bytes: usize, groups: usize) -> usize {
        let (keys, groups) = (self.places.len() + keys, self.len() + groups);
        let key_bytes = self.distinct.as_ref().map_or(0, KeyNumbers::key_bytes) + key_bytes;
        let of_group = 2 * (GROUP_BYTES + MEASURE_BYTES * self.measures.len()) + key_bytes / keys.max(1);
        keys * KEY_BYTES + key_bytes + groups.saturating_mul(of_group)
    }

    /// Numbers of these keys. A new key gets the next number.
    pub fn keys(&mut self, columns: &[ArrayRef], count: usize) -> Result<Vec<u32>, ArrowError> {
        if columns.is_empty() {
            if self.places.is_empty() {
                self.places.push(KeySlots::default());
            }
            return Ok(vec![0; count]);
        }
        let distinct = self.distinct.get_or_insert_default();
        let ids = distinct.number(columns, count, usize::MAX)?;
        self.places.resize_with(distinct.len(), KeySlots::default);
        Ok(ids)
    }

    /// Adds rows or series blocks that all belong to one group.
    pub fn add(&mut self, key: u32, start: i64, rows: Range<usize>, measured: &MeasureInput) {
        let slot = self.slot(key, start);
        for (at, (measure, state)) in self.measures.iter().zip(&mut self.states).enumerate() {
            add_to(*measure, state, slot, &rows, measured, at);
        }
    }

    fn slot(&mut self, key: u32, start: i64) -> usize {
        let next = self.keys.len() as u32;
        let places = &mut self.places[key as usize];
        let (slot, earlier) = match (places.last, &mut places.all) {
            (Some((known, slot)), _) if known == start => return slot as usize,
            (_, Some(all)) => (places.last.insert((start, all.find_or_add(start, next))).1, next),
            (Some((latest, slot)), None) if start < latest => self.earlier_slot(key, start, slot),
            (_, None) => (next, places.last.replace((start, next)).map_or(next, |(_, slot)| slot)),
        };
        if slot == next {
            self.keys.push(key);
            self.starts.push(start);
            self.earlier.push(earlier);
            if let Some(buckets) = &mut self.buckets {
                buckets.insert(start);
            }
        }
        slot as usize
    }

    /// The slot of a bucket before the key's latest one, and its entry for `earlier` if it is new.
    fn earlier_slot(&mut self, key: u32, start: i64, latest: u32) -> (u32, u32) {
        let next = self.keys.len() as u32;
        let before = |slot: &u32| Some(self.earlier[*slot as usize]).filter(|earlier| earlier != slot);
        let mut later = latest;
        for _ in 0..PASSED_BUCKETS_MAX {
            match before(&later) {
                Some(slot) if self.starts[slot as usize] > start => later = slot,
                Some(slot) if self.starts[slot as usize] == start => return (slot, next),
                earlier => {
                    self.earlier[later as usize] = next;
                    return (next, earlier.unwrap_or(next));
                }
            }
        }
        let slots = std::iter::successors(Some(latest), before);
        let mut sorted: Vec<_> = slots.map(|slot| (self.starts[slot as usize], slot)).collect();
        sorted.reverse();
        let all = self.places[key as usize].all.insert(Box::new(BucketSlots { sorted, late: FastMap::default() }));
        (all.find_or_add(start, next), next)
    }

    /// The last wanted bucket, or `None` if there are not enough buckets.
    pub fn cut(&self, top: BucketLimit) -> Option<i64> {
        let index = top.count.checked_sub(1)?;
        let mut buckets = self.buckets.as_ref()?.iter();
        if top.newest { buckets.nth_back(index).copied() } else { buckets.nth(index).copied() }
    }

    /// Whether a sum of finite floats has become infinite.
    pub fn has_overflowed(&self) -> bool {
        self.states.iter().any(|state| matches!(state, State::Floats(known) if known.has_overflowed))
    }

    /// Returns all groups, or only those that `cut` leaves. The table is empty afterwards.
    pub fn take(
        &mut self,
        cut: Option<(i64, BucketLimit)>,
        types: &[Option<DataType>],
    ) -> Result<Option<GroupStates>, ArrowError> {
        let mut groups = std::mem::replace(self, Self::new(&self.measures, self.buckets.is_some()));
        let count = groups.len();
        if count == 0 {
            return Ok(None);
        }
        let keys = groups.key_columns()?;
        let states = std::mem::take(&mut groups.states);
        let measures = states.into_iter().zip(types).map(|(state, data_type)| state.finish(count, data_type.as_ref()));
        let all = GroupStates {
            keys,
            buckets: Int64Array::from(std::mem::take(&mut groups.starts)),
            measures: measures.collect::<Result<_, _>>()?,
        };
        match cut {
            Some((cut, top)) => all.within(cut, top).map(Some),
            None => Ok(Some(all)),
        }
    }

    /// Key columns with one row per slot.
    fn key_columns(&mut self) -> Result<Vec<ArrayRef>, ArrowError> {
        let Some(distinct) = self.distinct.take() else { return Ok(Vec::new()) };
        let distinct = distinct.into_columns()?;
        if self.keys.iter().copied().eq(0..self.places.len() as u32) {
            return Ok(distinct);
        }
        let keys = UInt32Array::from(self.keys.clone());
        distinct.iter().map(|column| take(column, &keys, None)).collect()
    }
}

impl GroupStates {
    fn within(self, cut: i64, top: BucketLimit) -> Result<Self, ArrowError> {
        let wanted = self.buckets.values().iter().map(|start| Some(top.holds(cut, *start))).collect();
        let chosen = |columns: Vec<ArrayRef>| -> Result<Vec<ArrayRef>, ArrowError> {
            columns.iter().map(|column| filter(column, &wanted)).collect()
        };
        let starts = self.buckets.values().iter().copied().filter(|start| top.holds(cut, *start));
        Ok(Self { buckets: starts.collect(), keys: chosen(self.keys)?, measures: chosen(self.measures)? })
    }
}

impl State {
    fn finish(self, count: usize, data_type: Option<&DataType>) -> Result<ArrayRef, ArrowError> {
        let array: ArrayRef = match self {
            Self::Unknown => new_null_array(data_type.unwrap_or(&DataType::Int64), count),
            Self::Counts(mut counts) => {
                counts.resize(count, 0);
                Arc::new(Int64Array::from(counts))
            }
            Self::Ints(mut known) => {
                known.grow(count);
                Arc::new(Int64Array::new(known.values.into(), Some(NullBuffer::from(known.valid))))
            }
            Self::Wide(mut known) => {
                known.grow(count);
                let sums = Decimal256Array::new(known.values.into(), Some(NullBuffer::from(known.valid)));
                let data_type = data_type.unwrap_or(sums.data_type()).clone();
                return Ok(Arc::new(sums.with_data_type(data_type)));
            }
            Self::Decimals(mut known) => {
                known.grow(count);
                let numbers = Decimal128Array::new(known.values.into(), Some(NullBuffer::from(known.valid)));
                // `data_type` has the scale of the numbers.
                return Ok(Arc::new(numbers.with_data_type(data_type.unwrap_or(&SUM_OF_INTEGERS).clone())));
            }
            Self::Floats(mut known) => {
                known.grow(count);
                Arc::new(Float64Array::new(known.values.into(), Some(NullBuffer::from(known.valid))))
            }
        };
        match data_type {
            Some(DataType::Date32) => cast(&cast(&array, &DataType::Int32)?, &DataType::Date32),
            Some(data_type) => cast(&array, data_type),
            None => Ok(array),
        }
    }

    fn ints(&mut self) -> Option<&mut MeasureSlots<i64>> {
        if matches!(self, Self::Unknown) {
            *self = Self::Ints(MeasureSlots::default());
        }
        if let Self::Ints(known) = self { Some(known) } else { None }
    }

    fn decimals(&mut self) -> Option<&mut MeasureSlots<i128>> {
        if matches!(self, Self::Unknown) {
            *self = Self::Decimals(MeasureSlots::default());
        }
        if let Self::Decimals(known) = self { Some(known) } else { None }
    }

    fn wide(&mut self) -> Option<&mut MeasureSlots<i256>> {
        if matches!(self, Self::Unknown) {
            *self = Self::Wide(MeasureSlots::default());
        }
        if let Self::Wide(known) = self { Some(known) } else { None }
    }

    fn floats(&mut self) -> Option<&mut MeasureSlots<f64>> {
        if matches!(self, Self::Unknown) {
            *self = Self::Floats(MeasureSlots::default());
        }
        if let Self::Floats(known) = self { Some(known) } else { None }
    }
}

impl MeasureSlots<f64> {
    #[inline]
    fn add_up(&mut self, slot: usize, values: &[f64], nulls: Option<&NullBuffer>) {
        let Some(sum) = sum(values, nulls) else { return };
        let earlier = self.values.get(slot).copied().unwrap_or_default();
        self.merge(slot, sum, |a, b| a + b);

        if !self.values[slot].is_finite() && !earlier.is_nan() {
            self.values[slot] = self.add_in_order(earlier, values, nulls);
        }
    }

    /// A lane of [`sum`] can overflow where the sum in the order of the rows does not.
    #[cold]
    fn add_in_order(&mut self, mut total: f64, values: &[f64], nulls: Option<&NullBuffer>) -> f64 {
        for (row, value) in values.iter().enumerate() {
            if nulls.is_none_or(|nulls| nulls.is_valid(row)) {
                let next = total + value;
                self.has_overflowed |= next.is_infinite() && total.is_finite() && value.is_finite();
                total = next;
            }
        }
        total
    }
}

impl<T: Copy + Default> MeasureSlots<T> {
    fn grow(&mut self, count: usize) {
        self.values.resize(count.max(self.values.len()), T::default());
        self.valid.resize(self.values.len(), false);
    }

    /// Stores a value, or what `merge` makes of it and the stored one.
    fn merge(&mut self, slot: usize, value: T, merge: impl FnOnce(T, T) -> T) {
        if slot >= self.values.len() {
            self.grow(slot);
            self.values.push(value);
            return self.valid.push(true);
        }
        self.values[slot] = if self.valid[slot] { merge(self.values[slot], value) } else { value };
        self.valid[slot] = true;
    }

    /// Stores the value of a row at `time` if this time is better than the stored one.
    fn replace(&mut self, slot: usize, time: i64, value: Option<T>, is_better: impl FnOnce(i64, i64) -> bool) {
        self.grow(slot + 1);
        self.times.resize(self.values.len(), None);
        if self.times[slot].is_none_or(|known| is_better(time, known)) {
            self.times[slot] = Some(time);
            self.valid[slot] = value.is_some();
            self.values[slot] = value.unwrap_or_default();
        }
    }
}

/// Adds rows to one slot of a measure; `at` is the position of the measure.
fn add_to(
    measure: BucketMeasure,
    state: &mut State,
    slot: usize,
    rows: &Range<usize>,
    measured: &MeasureInput,
    at: usize,
) {
    let (firsts, lasts, values) = (measured.firsts(), measured.lasts(), measured.values(at));
    match (measure, values) {
        (BucketMeasure::Rows | BucketMeasure::Count(_), Some(MeasureValues::Counts(counts))) => {
            count(state, slot, counts.values()[rows.clone()].iter().sum());
        }
        (BucketMeasure::Rows, _) => count(state, slot, rows.len() as i64),
        (BucketMeasure::Count(_), Some(values)) => {
            count(state, slot, (rows.len() - nulls_within(values.nulls(), rows)) as i64);
        }
        (BucketMeasure::FirstTime, _) => extreme_int(state, slot, &firsts[rows.clone()], None, i64::min),
        (BucketMeasure::LastTime, _) => extreme_int(state, slot, &lasts[rows.clone()], None, i64::max),
        (BucketMeasure::Sum(_), Some(values @ MeasureValues::Float(_))) => {
            let nulls = nulls_of(values.nulls(), rows);
            if let Some(known) = state.floats() {
                known.add_up(slot, &values.floats()[rows.clone()], nulls.as_ref());
            }
        }
        (BucketMeasure::Sum(_), Some(values @ MeasureValues::Int(_))) => {
            let ints = &values.ints()[rows.clone()];
            // Cannot overflow: a sum of 2^63 of the greatest integers fits.
            let sum = match nulls_of(values.nulls(), rows) {
                None => ints.iter().map(|int| i128::from(*int)).sum(),
                Some(nulls) if nulls.null_count() == nulls.len() => return,
                Some(nulls) => nulls.valid_indices().map(|row| i128::from(ints[row])).sum(),
            };
            if let Some(known) = state.decimals().filter(|_| !rows.is_empty()) {
                known.merge(slot, sum, |a: i128, b| a + b);
            }
        }
        (BucketMeasure::Sum(_), Some(values @ MeasureValues::Decimal(_))) => {
            let decimals = &values.decimals()[rows.clone()];
            let sum = match nulls_of(values.nulls(), rows) {
                None => wide_sum(|| decimals.iter().copied()),
                Some(nulls) if nulls.null_count() == nulls.len() => return,
                Some(nulls) => wide_sum(|| nulls.valid_indices().map(|row| decimals[row])),
            };
            if let Some(known) = state.wide().filter(|_| !rows.is_empty()) {
                known.merge(slot, sum, i256::wrapping_add);
            }
        }
        (BucketMeasure::Min(_) | BucketMeasure::Max(_), Some(values)) => extreme(measure, state, slot, rows, values),
        (BucketMeasure::First(_), Some(values)) => {
            let Some(row) = rows.clone().min_by_key(|row| firsts[*row]) else { return };
            end_value(state, slot, row, firsts[row], values, |time, known| time < known);
        }
        (BucketMeasure::Last(_), Some(values)) => {
            // Of rows with equal times, the first one counts.
            let Some(row) = rows.clone().rev().max_by_key(|row| lasts[*row]) else { return };
            end_value(state, slot, row, lasts[row], values, |time, known| time > known);
        }
        (
            BucketMeasure::Count(_)
            | BucketMeasure::Sum(_)
            | BucketMeasure::First(_)
            | BucketMeasure::Last(_)
            | BucketMeasure::Min(_)
            | BucketMeasure::Max(_),
            _,
        ) => {}
    }
}

fn count(state: &mut State, slot: usize, rows: i64) {
    let State::Counts(counts) = state else { return };
    if counts.len() <= slot {
        counts.resize(slot + 1, 0);
    }
    counts[slot] += rows;
}

fn nulls_within(nulls: Option<&NullBuffer>, rows: &Range<usize>) -> usize {
    nulls_of(nulls, rows).map_or(0, |nulls| nulls.null_count())
}

/// `None` when no row of the range is NULL.
#[inline]
fn nulls_of(nulls: Option<&NullBuffer>, rows: &Range<usize>) -> Option<NullBuffer> {
    nulls.map(|nulls| nulls.slice(rows.start, rows.len())).filter(|nulls| nulls.null_count() > 0)
}

fn extreme(measure: BucketMeasure, state: &mut State, slot: usize, rows: &Range<usize>, values: &MeasureValues) {
    let nulls = nulls_of(values.nulls(), rows);
    let is_min = matches!(measure, BucketMeasure::Min(_));
    match values {
        MeasureValues::Int(_) => {
            let better = if is_min { i64::min } else { i64::max };
            extreme_int(state, slot, &values.ints()[rows.clone()], nulls.as_ref(), better);
        }
        MeasureValues::Float(_) => {
            let better = if is_min { lesser } else { greater };
            let floats = &values.floats()[rows.clone()];
            let best = match &nulls {
                None if is_min => least(floats),
                None => greatest(floats),
                Some(nulls) => nulls.valid_indices().map(|row| floats[row]).reduce(better),
            };
            if let (Some(best), Some(known)) = (best, state.floats()) {
                known.merge(slot, best, better);
            }
        }
        MeasureValues::Decimal(_) => {
            let better = if is_min { i128::min } else { i128::max };
            let decimals = &values.decimals()[rows.clone()];
            let best = match &nulls {
                None => decimals.iter().copied().reduce(better),
                Some(nulls) => nulls.valid_indices().map(|row| decimals[row]).reduce(better),
            };
            if let (Some(best), Some(known)) = (best, state.decimals()) {
                known.merge(slot, best, better);
            }
        }
        MeasureValues::Counts(_) | MeasureValues::Other(_) => {}
    }
}

fn extreme_int(
    state: &mut State,
    slot: usize,
    values: &[i64],
    nulls: Option<&NullBuffer>,
    better: fn(i64, i64) -> i64,
) {
    let best = match nulls {
        None => values.iter().copied().reduce(better),
        Some(nulls) => nulls.valid_indices().map(|row| values[row]).reduce(better),
    };
    if let (Some(best), Some(known)) = (best, state.ints()) {
        known.merge(slot, best, better);
    }
}

fn end_value(
    state: &mut State,
    slot: usize,
    row: usize,
    time: i64,
    values: &MeasureValues,
    is_better: impl FnOnce(i64, i64) -> bool,
) {
    let is_null = values.nulls().is_some_and(|nulls| nulls.is_null(row));
    match values {
        MeasureValues::Int(_) => {
            let value = (!is_null).then(|| values.ints()[row]);
            if let Some(known) = state.ints() {
                known.replace(slot, time, value, is_better);
            }
        }
        MeasureValues::Float(_) => {
            let value = (!is_null).then(|| values.floats()[row]);
            if let Some(known) = state.floats() {
                known.replace(slot, time, value, is_better);
            }
        }
        MeasureValues::Decimal(_) => {
            let value = (!is_null).then(|| values.decimals()[row]);
            if let Some(known) = state.decimals() {
                known.replace(slot, time, value, is_better);
            }
        }
        MeasureValues::Counts(_) | MeasureValues::Other(_) => {}
    }
}

/// Order of doubles in SQL: NaN is the greatest. Of equal zeros the first one stays.
fn lesser(a: f64, b: f64) -> f64 {
    std::hint::select_unpredictable((b < a) | (a.is_nan() & !b.is_nan()), b, a)
}

fn greater(a: f64, b: f64) -> f64 {
    std::hint::select_unpredictable((b > a) | (b.is_nan() & !a.is_nan()), b, a)
}

/// Values per step, which the compiler keeps in vector registers.
const LANES: usize = 8;

fn least(values: &[f64]) -> Option<f64> {
    by_lanes(values, |best, value| if value < best { value } else { best })
        .or_else(|| values.iter().copied().reduce(lesser))
}

fn greatest(values: &[f64]) -> Option<f64> {
    by_lanes(values, |best, value| if value > best { value } else { best })
        .or_else(|| values.iter().copied().reduce(greater))
}

/// The best value, or `None` if there may be a NaN. A plain comparison is one instruction, and SQL's order a branch.
#[inline(always)]
fn by_lanes(values: &[f64], better: impl Fn(f64, f64) -> f64) -> Option<f64> {
    let (chunks, rest) = values.as_chunks::<LANES>();
    // A NaN shows in the sum.
    let (mut best, mut sum) = (*values.first()?, 0.0);
    if let Some((first, chunks)) = chunks.split_first() {
        let (mut lanes, mut sums) = (*first, *first);
        for chunk in chunks {
            for ((lane, sum), value) in lanes.iter_mut().zip(&mut sums).zip(chunk) {
                *lane = better(*lane, *value);
                *sum += value;
            }
        }
        best = lanes.into_iter().fold(best, &better);
        sum = sums.iter().sum::<f64>();
    }
    for value in rest {
        best = better(best, *value);
        sum += value;
    }
    (!f64::is_nan(sum)).then_some(best)
}

/// Sum of numerics, which cannot overflow: 2^128 of them fit.
fn wide_sum<I: Iterator<Item = i128>>(values: impl Fn() -> I) -> i256 {
    match values().try_fold(0i128, i128::checked_add) {
        Some(sum) => i256::from_i128(sum),
        None => values().map(i256::from_i128).fold(i256::ZERO, i256::wrapping_add),
    }
}

/// `None`: all values are NULL.
fn sum(values: &[f64], nulls: Option<&NullBuffer>) -> Option<f64> {
    if let Some(nulls) = nulls {
        return nulls.valid_indices().map(|row| values[row]).reduce(|a, b| a + b);
    }
    let (chunks, rest) = values.as_chunks::<LANES>();
    let mut sums = [0.0; LANES];
    for chunk in chunks {
        for (sum, value) in sums.iter_mut().zip(chunk) {
            *sum += value;
        }
    }
    (!values.is_empty()).then(|| sums.iter().chain(rest).sum())
}

#[cfg(test)]
mod tests {
    use arrow::array::{AsArray, StringArray};
    use arrow::datatypes::{Float64Type, Int64Type};

    use super::*;

    fn floats(values: &[Option<f64>]) -> Option<MeasureValues> {
        Some(MeasureValues::Float(values.iter().copied().collect()))
    }

    fn hosts(names: &[Option<&str>]) -> Vec<ArrayRef> {
        vec![Arc::new(names.iter().copied().collect::<StringArray>())]
    }

    fn measured(times: &[i64], values: Vec<Option<MeasureValues>>) -> MeasureInput {
        let times: ArrayRef = Arc::new(Int64Array::from(times.to_vec()));
        MeasureInput::of_times(&times, &times, values)
    }

    #[test]
    fn ranges_of_a_group_add_up_and_null_is_a_key() {
        let measures = [
            BucketMeasure::Rows,
            BucketMeasure::Count(1),
            BucketMeasure::Sum(1),
            BucketMeasure::Min(1),
            BucketMeasure::Last(1),
        ];
        let mut groups = BucketGroups::new(&measures, false);
        let ids = groups.keys(&hosts(&[Some("a"), None]), 2).unwrap();
        let column = [Some(4.0), None, Some(1.0), Some(7.0)];
        let rows = |times: &[i64]| measured(times, measures.iter().map(|_| floats(&column)).collect());
        let read = rows(&[1, 2, 11, 12]);
        groups.add(ids[0], 0, 0..2, &read);
        groups.add(ids[0], 10, 2..4, &read);
        groups.add(ids[1], 0, 0..1, &read);
        // The same key from another row group.
        let again = groups.keys(&hosts(&[Some("a")]), 1).unwrap();
        groups.add(again[0], 10, 2..3, &rows(&[0, 0, 15, 0]));
        let float = Some(DataType::Float64);
        let types = [None, None, float.clone(), float.clone(), float];
        let states = groups.take(None, &types).unwrap().unwrap();
        assert_eq!(states.buckets.values(), &[0, 10, 0]);
        let keys = states.keys[0].as_string::<i32>();
        assert_eq!(keys.iter().collect::<Vec<_>>(), [Some("a"), Some("a"), None]);
        let counts = |at: usize| states.measures[at].as_primitive::<Int64Type>().values().to_vec();
        assert_eq!((counts(0), counts(1)), (vec![2, 3, 1], vec![1, 3, 1]));
        let floats = |at: usize| states.measures[at].as_primitive::<Float64Type>().iter().collect::<Vec<_>>();
        assert_eq!(floats(2), [Some(4.0), Some(9.0), Some(4.0)]);
        assert_eq!(floats(3), [Some(4.0), Some(1.0), Some(4.0)]);
        assert_eq!(floats(4), [None, Some(1.0), Some(4.0)], "the last value of the first group is NULL");
        assert!(groups.take(None, &types).unwrap().is_none(), "taken");
    }

    #[test]
    fn buckets_are_found_again_in_any_order() {
        use rand::{RngExt, SeedableRng};
        for seed in 0..50 {
            let mut random = rand_chacha::ChaCha8Rng::seed_from_u64(seed);
            let mut groups = BucketGroups::new(&[BucketMeasure::Rows], false);
            let ids = groups.keys(&hosts(&[Some("a"), Some("b"), None]), 3).unwrap();
            let mut slots = std::collections::HashMap::new();
            for step in 0..400 {
                let is_late = step > 8 * seed as i64 && random.random_ratio(1, 3);
                let start = if is_late { random.random_range(-5..150) } else { step / 4 };
                let key = ids[random.random_range(0..3)];
                let next = slots.len();
                assert_eq!(groups.slot(key, start), *slots.entry((key, start)).or_insert(next), "seed {seed}");
            }
        }
    }

    #[test]
    fn nan_is_the_greatest_double_and_sums_take_every_row() {
        let numbers: Vec<f64> = (0..37).map(f64::from).collect();
        assert_eq!(sum(&numbers, None), Some(666.0));
        assert_eq!((least(&numbers), greatest(&numbers)), (Some(0.0), Some(36.0)));
        for at in 0..numbers.len() {
            let mut with_nan = numbers.clone();
            with_nan.insert(at, f64::NAN);
            assert_eq!(least(&with_nan), Some(0.0));
            assert!(greatest(&with_nan).unwrap().is_nan());
        }
        let infinite = [1.0, f64::INFINITY, f64::NEG_INFINITY];
        assert_eq!((least(&infinite), greatest(&infinite)), (Some(f64::NEG_INFINITY), Some(f64::INFINITY)));
        assert!(least(&[f64::NAN; 9]).unwrap().is_nan());
        assert_eq!((sum(&[], None), least(&[])), (None, None));
    }

    #[test]
    fn only_the_newest_buckets_are_kept_when_only_they_are_wanted() {
        let mut groups = BucketGroups::new(&[BucketMeasure::Rows], true);
        let id = groups.keys(&[], 1).unwrap()[0];
        let top = |newest| BucketLimit { count: 2, newest };
        let row = |time| measured(&[time], vec![None]);
        groups.add(id, 10, 0..1, &row(10));
        assert_eq!(groups.cut(top(true)), None);
        groups.add(id, 30, 0..1, &row(30));
        groups.add(id, 20, 0..1, &row(20));
        assert_eq!((groups.cut(top(true)), groups.cut(top(false))), (Some(20), Some(20)));
        let states = groups.take(Some((20, top(true))), &[None]).unwrap().unwrap();
        assert_eq!(states.buckets.values(), &[30, 20]);
    }
}
