//! Gives each distinct key a number, in the order of their first rows. A single integer key is its own place in an
//! array while its values lie close together. All other keys go into DataFusion's hash table.

use std::borrow::Cow;
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, Int64Array, UInt32Array};
use arrow::compute::{cast, take_arrays};
use arrow::datatypes::{DataType, SchemaRef, UInt32Type};
use datafusion::common::Result;
use datafusion::execution::memory_pool::MemoryReservation;
use datafusion::logical_expr::EmitTo;
use datafusion::physical_plan::aggregates::group_values::{GroupValues, new_group_values};
use datafusion::physical_plan::aggregates::order::GroupClustering;
use meridian_proto::rows::{bits_of, vectorised};

use super::integers::as_integers;
use super::key_runs::{find_runs, spread_runs};
use super::numbering::combinations;
use crate::vector::expand;

/// Most places of an array: 32 MiB. A hash table of a million groups is as large.
const PLACES_MAX: usize = 8 << 20;
/// Places that may be cleared for each row so far. Clearing them takes as long as hashing the row twice.
const PLACES_PER_ROW_MAX: usize = 64;
/// Places that are loaded in one go. Their cache lines and pages stay at hand until they are numbered.
const LOADED_PLACES: usize = 128;
const UNKNOWN: u32 = u32::MAX;

pub(super) struct GroupTable {
    schema: SchemaRef,
    store: KeyStore,
    codes: CodeGroups,
    /// The least and the greatest value of a single integer key; `None` for other keys.
    key_range: Option<(i64, i64)>,
    row_count: usize,
}

enum KeyStore {
    Array(KeyArray),
    Hashed(Box<dyn GroupValues>),
}

#[derive(Default)]
struct KeyArray {
    /// The key of the first place. It lies below all values, and stands for NULL.
    base: i64,
    /// For each place, the number of its group plus one, or zero.
    places: Vec<u32>,
    keys: Vec<i64>,
}

/// The groups of the numbered combinations of keys.
#[derive(Default)]
struct CodeGroups {
    dictionaries: Option<Vec<ArrayRef>>,
    groups: Vec<u32>,
}

impl GroupTable {
    pub fn new(schema: SchemaRef) -> Self {
        let is_integer = matches!(&schema.fields()[..], [key] if matches!(key.data_type(), DataType::Int16 | DataType::Int32 | DataType::Int64));
        Self {
            schema,
            store: KeyStore::Array(KeyArray::default()),
            key_range: is_integer.then_some((i64::MAX, i64::MIN)),
            codes: CodeGroups::default(),
            row_count: 0,
        }
    }

    pub fn len(&self) -> usize {
        match &self.store {
            KeyStore::Array(array) => array.keys.len(),
            KeyStore::Hashed(table) => table.len(),
        }
    }

    pub fn memory_bytes(&self) -> usize {
        match &self.store {
            KeyStore::Array(array) => size_of_val(&array.places[..]) + array.keys.capacity() * size_of::<i64>(),
            KeyStore::Hashed(table) => table.size(),
        }
    }

    pub fn has_integer_key(&self) -> bool {
        self.key_range.is_some()
    }

    pub fn is_hashed(&self) -> bool {
        matches!(self.store, KeyStore::Hashed(_))
    }

    /// The group of each row. The keys may have their compact forms.
    pub fn assign(&mut self, keys: Vec<ArrayRef>, memory: &MemoryReservation) -> Result<Vec<usize>> {
        self.row_count += keys[0].len();
        let integers = self.key_range.and_then(|_| as_integers(&keys[0]));
        self.key_range = self.key_range.zip(integers.as_ref()).map(|(range, keys)| widened(range, keys));
        self.choose_store(memory)?;
        match (&mut self.store, integers) {
            (KeyStore::Array(array), Some(keys)) => Ok(array.assign(&keys)),
            (KeyStore::Hashed(table), _) => self.codes.assign(table.as_mut(), keys, &self.schema),
            (KeyStore::Array(_), None) => unreachable!("an array is chosen only for integers"),
        }
    }

    /// The keys of all groups. The table is of no use afterwards.
    pub fn take_keys(&mut self) -> Result<Vec<ArrayRef>> {
        match std::mem::replace(&mut self.store, KeyStore::Array(KeyArray::default())) {
            KeyStore::Array(array) => {
                let nulls = (array.places[0] != 0).then(|| bits_of(&array.keys, |key| key != array.base).into());
                Ok(vec![cast(&Int64Array::new(array.keys.into(), nulls), self.schema.field(0).data_type())?])
            }
            KeyStore::Hashed(mut table) => table.emit(EmitTo::All),
        }
    }

    /// Each new array has spare places at both ends, so the keys move only a few times.
    fn choose_store(&mut self, memory: &MemoryReservation) -> Result<()> {
        if let (KeyStore::Array(array), Some(range)) = (&self.store, self.key_range)
            && array.covers(range)
        {
            return Ok(());
        }
        let places = self.key_range.and_then(|(min, max)| {
            let spare = (max.checked_sub(min)? / 8).max(16);
            let (base, end) = (min.checked_sub(spare)?, max.checked_add(spare)?);
            let count = usize::try_from(end.checked_sub(base)?).ok()?;
            (count <= PLACES_MAX.min(self.row_count.saturating_mul(PLACES_PER_ROW_MAX))).then_some((base, count))
        });
        // A small hash table stays in the processor's cache, too.
        let is_sparse = |count: usize| self.is_hashed() && count > self.len() * PLACES_PER_ROW_MAX;
        let places =
            places.filter(|(_, count)| !is_sparse(*count) && memory.try_grow(count * size_of::<u32>()).is_ok());
        if places.is_none() && self.is_hashed() {
            return Ok(());
        }
        let known = (self.len() > 0).then(|| self.take_keys()).transpose()?;
        self.store = if let Some((base, count)) = places {
            let mut array = KeyArray { base, places: vec![0; count], keys: Vec::new() };
            if let Some(keys) = known.and_then(|keys| as_integers(&keys[0])) {
                array.assign(&keys);
            }
            KeyStore::Array(array)
        } else {
            let mut table = new_group_values(Arc::clone(&self.schema), &GroupClustering::None)?;
            known.map_or(Ok(()), |keys| table.intern(&keys, &mut Vec::new()))?;
            KeyStore::Hashed(table)
        };
        Ok(())
    }
}

impl KeyArray {
    fn covers(&self, (min, max): (i64, i64)) -> bool {
        self.base < min && max.abs_diff(self.base) < self.places.len() as u64
    }

    /// Places are first only loaded, which the processor does for many at once. Numbering new keys needs each place
    /// before the next one, and would otherwise wait for memory at every row of a large array.
    fn assign(&mut self, keys: &Int64Array) -> Vec<usize> {
        let keys = &with_nulls_as(keys, self.base)[..];
        let (mut count, base) = (self.keys.len(), self.base);
        self.keys.resize(count + keys.len(), 0);
        let (places, known) = (&mut self.places[..], &mut self.keys[..]);
        let mut groups = vec![0; keys.len()];
        for (groups, keys) in groups.chunks_mut(LOADED_PLACES).zip(keys.chunks(LOADED_PLACES)) {
            let mut has_new = false;
            for (group, key) in groups.iter_mut().zip(keys) {
                let place = places[(key - base) as usize];
                has_new |= place == 0;
                *group = (place as usize).wrapping_sub(1);
            }
            if !has_new {
                continue;
            }
            for (group, key) in groups.iter_mut().zip(keys) {
                let place = &mut places[(key - base) as usize];
                let is_new = *place == 0;
                known[count] = *key;
                count += usize::from(is_new);
                *place = std::hint::select_unpredictable(is_new, count as u32, *place);
                *group = *place as usize - 1;
            }
        }
        self.keys.truncate(count);
        groups
    }
}

impl CodeGroups {
    fn assign(&mut self, table: &mut dyn GroupValues, keys: Vec<ArrayRef>, schema: &SchemaRef) -> Result<Vec<usize>> {
        let Some(first_rows) = find_runs(&keys) else { return self.assign_rows(table, keys, schema) };
        let groups = self.assign_rows(table, take_arrays(&keys, &first_rows, None)?, schema)?;
        Ok(spread_runs(first_rows.values(), &groups, keys[0].len()))
    }

    fn assign_rows(
        &mut self,
        table: &mut dyn GroupValues,
        keys: Vec<ArrayRef>,
        schema: &SchemaRef,
    ) -> Result<Vec<usize>> {
        let mut intern = |keys: Vec<ArrayRef>| {
            let keys = keys.into_iter().zip(schema.fields()).map(|(key, field)| expand(key, field.data_type()));
            let mut groups = Vec::new();
            table.intern(&keys.collect::<Result<Vec<_>>>()?, &mut groups).map(|()| groups)
        };
        let Some((numbers, count)) = combinations(&keys) else { return intern(keys) };
        self.forget_unless_of(&keys, count);
        let (known, mut first_rows) = (&mut self.groups[..], Vec::new());
        let mut groups = look_up(known, &numbers);
        let has_new = vectorised(
            #[inline(always)]
            || groups.iter().fold(0, |bits, group| bits | group),
        ) == UNKNOWN as usize;
        for (row, number) in (0..).zip(if has_new { &numbers[..] } else { &[] }) {
            if known[*number] == UNKNOWN {
                known[*number] = 0;
                first_rows.push(row);
            }
        }
        let first_rows = UInt32Array::from(first_rows);
        if !first_rows.is_empty() {
            for (row, group) in first_rows.values().iter().zip(intern(take_arrays(&keys, &first_rows, None)?)?) {
                known[numbers[*row as usize]] = group as u32;
            }
            groups = look_up(known, &numbers);
        }
        Ok(groups)
    }

    /// Numbers keep their meaning only while all keys have the same dictionaries.
    fn forget_unless_of(&mut self, keys: &[ArrayRef], count: usize) {
        let entries: Option<Vec<_>> =
            keys.iter().map(|key| Some(Arc::clone(key.as_dictionary_opt::<UInt32Type>()?.values()))).collect();
        let both = entries.as_ref().zip(self.dictionaries.as_ref());
        if !both.is_some_and(|(new, old)| new.iter().zip(old).all(|(new, old)| Arc::ptr_eq(new, old))) {
            *self = Self { dictionaries: entries, groups: vec![UNKNOWN; count] };
        }
    }
}

fn look_up(groups: &[u32], numbers: &[usize]) -> Vec<usize> {
    numbers.iter().map(|number| groups[*number] as usize).collect()
}

fn widened(range: (i64, i64), keys: &Int64Array) -> (i64, i64) {
    let Some(any) = keys.iter().flatten().next() else { return range };
    let values = with_nulls_as(keys, any);
    vectorised(
        #[inline(always)]
        || values.iter().fold(range, |(min, max), value| (min.min(*value), max.max(*value))),
    )
}

fn with_nulls_as(keys: &Int64Array, stand_in: i64) -> Cow<'_, [i64]> {
    let Some(nulls) = keys.nulls() else { return Cow::Borrowed(keys.values()) };
    let mut values = keys.values().to_vec();
    (!nulls.inner()).set_indices().for_each(|row| values[row] = stand_in);
    Cow::Owned(values)
}
