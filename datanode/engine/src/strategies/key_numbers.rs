//! Numbers the keys of the series that one search meets. Segments list their series in the same order, so the key that
//! followed a key the last time is tried before the hash table.

use std::cmp::Ordering;
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, StringArray};
use arrow::buffer::{NullBuffer, OffsetBuffer};
use arrow::datatypes::DataType;
use arrow::error::ArrowError;
use arrow::row::{RowConverter, SortField};
use xxhash_rust::xxh3::xxh3_64;

use super::hasher::FastMap;

/// The number of a key that was neither found nor added.
pub(super) const NO_KEY: u32 = u32::MAX;
/// Most keys without a hash table. It is built without a pause, in some 300 us for so many.
const UNHASHED_KEYS_MAX: usize = 8192;

#[derive(Default)]
pub(super) struct KeyNumbers {
    /// `None` for a single column of strings, whose bytes serve as they are.
    converter: Option<RowConverter>,
    /// The number of the NULL in such a column.
    null: Option<u32>,
    bytes: Vec<u8>,
    keys: Vec<StoredKey>,
    /// The number of each key by its hash, or by the next free one after a collision.
    /// It stays empty while the keys ascend, as those of one segment do: each of them is new.
    by_hash: FastMap<u64, u32>,
}

struct StoredKey {
    start: usize,
    length: u32,
    /// The key that has last followed this one; never the NULL.
    successor: u32,
}

impl KeyNumbers {
    pub fn len(&self) -> usize {
        self.keys.len()
    }

    pub fn key_bytes(&self) -> usize {
        self.bytes.len()
    }

    /// The numbers of `count` keys. New ones are added until there are `keys_max`. Without columns all keys are equal.
    pub fn number(&mut self, columns: &[ArrayRef], count: usize, keys_max: usize) -> Result<Vec<u32>, ArrowError> {
        let room = count.min(keys_max).saturating_sub(self.len());
        self.keys.reserve(room);
        match columns {
            [] => Ok(self.number_each(std::iter::repeat_n(None, count), keys_max)),
            [strings] if *strings.data_type() == DataType::Utf8 && self.converter.is_none() => {
                Ok(self.number_each(strings.as_string::<i32>().iter().map(|key| key.map(str::as_bytes)), keys_max))
            }
            _ => {
                let converter = match self.converter.take() {
                    Some(known) => known,
                    None => {
                        RowConverter::new(columns.iter().map(|key| SortField::new(key.data_type().clone())).collect())?
                    }
                };
                let rows = self.converter.insert(converter).convert_columns(columns)?;
                Ok(self.number_each(rows.iter().map(|row| Some(row.data())), keys_max))
            }
        }
    }

    /// The keys in the order of their numbers. They must have had columns.
    pub fn into_columns(self) -> Result<Vec<ArrayRef>, ArrowError> {
        if let Some(converter) = &self.converter {
            let parser = converter.parser();
            return converter.convert_rows(self.keys.iter().map(|key| parser.parse(key.of(&self.bytes))));
        }
        i32::try_from(self.bytes.len()).map_err(|_| ArrowError::OffsetOverflowError(self.bytes.len()))?;
        let offsets = OffsetBuffer::from_lengths(self.keys.iter().map(|key| key.length as usize));
        let nulls = self.null.map(|null| NullBuffer::from_iter((0..self.len() as u32).map(|number| number != null)));
        Ok(vec![Arc::new(StringArray::try_new(offsets, self.bytes.into(), nulls)?)])
    }

    fn number_each<'a>(&mut self, keys: impl Iterator<Item = Option<&'a [u8]>>, keys_max: usize) -> Vec<u32> {
        let mut previous = NO_KEY;
        let number = |key: Option<&[u8]>| {
            let Some(key) = key else {
                self.null = self.null.or_else(|| (self.len() < keys_max).then(|| self.push(&[])));
                return self.null.unwrap_or(NO_KEY);
            };
            let mut number = self.keys.get(previous as usize).map_or(NO_KEY, |previous| previous.successor);
            if self.keys.get(number as usize).is_none_or(|guess| guess.of(&self.bytes) != key) {
                number = self.find_or_add(key, keys_max);
                if let Some(previous) = self.keys.get_mut(previous as usize) {
                    previous.successor = number;
                }
            }
            previous = number;
            number
        };
        keys.map(number).collect()
    }

    fn find_or_add(&mut self, key: &[u8], keys_max: usize) -> u32 {
        if self.by_hash.is_empty() {
            // The NULL is stored as an empty key, which says nothing about the others.
            let greatest = (0..self.len() as u32).rfind(|number| Some(*number) != self.null);
            match greatest.map(|number| (number, self.keys[number as usize].of(&self.bytes).cmp(key))) {
                None | Some((_, Ordering::Less)) if self.len() >= keys_max => return NO_KEY,
                None | Some((_, Ordering::Less)) if self.len() < UNHASHED_KEYS_MAX => return self.push(key),
                Some((number, Ordering::Equal)) => return number,
                _ => self.hash_keys(),
            }
        }
        match self.find(key) {
            Ok(number) => number,
            Err(_) if self.len() >= keys_max => NO_KEY,
            Err(hash) => {
                self.by_hash.insert(hash, self.len() as u32);
                self.push(key)
            }
        }
    }

    /// The number of a key, or else the free hash under which to add it.
    fn find(&self, key: &[u8]) -> Result<u32, u64> {
        let mut hash = xxh3_64(key);
        while let Some(number) = self.by_hash.get(&hash) {
            if self.keys[*number as usize].of(&self.bytes) == key {
                return Ok(*number);
            }
            hash = hash.wrapping_add(1);
        }
        Err(hash)
    }

    fn hash_keys(&mut self) {
        self.by_hash.reserve(self.keys.capacity());
        for number in 0..self.len() as u32 {
            if Some(number) != self.null
                && let Err(hash) = self.find(self.keys[number as usize].of(&self.bytes))
            {
                self.by_hash.insert(hash, number);
            }
        }
    }

    fn push(&mut self, key: &[u8]) -> u32 {
        self.keys.push(StoredKey { start: self.bytes.len(), length: key.len() as u32, successor: NO_KEY });
        self.bytes.extend_from_slice(key);
        self.len() as u32 - 1
    }
}

impl StoredKey {
    fn of<'a>(&self, bytes: &'a [u8]) -> &'a [u8] {
        &bytes[self.start..][..self.length as usize]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ascending_keys_are_found_again() {
        for count in [3, 100, UNHASHED_KEYS_MAX as u32 + 2] {
            let mut numbers = KeyNumbers::default();
            let twice = (0..count).flat_map(|number| [number, number]);
            let order: Vec<u32> = twice.chain((0..count).rev()).collect();
            let keys: StringArray = order.iter().map(|number| (*number != 2).then(|| format!("{number:05}"))).collect();
            assert_eq!(numbers.number(&[Arc::new(keys)], order.len(), usize::MAX).unwrap(), order);
        }
    }

    #[test]
    fn keys_keep_their_numbers_in_any_order() {
        for width in [1, 2] {
            let columns = |keys: &[Option<&str>]| vec![Arc::new(StringArray::from(keys.to_vec())) as ArrayRef; width];
            let all = [Some("a"), None, Some(""), Some("ab")];
            let mut numbers = KeyNumbers::default();
            let mut number = |keys: &[Option<&str>]| numbers.number(&columns(keys), keys.len(), 4).unwrap();
            assert_eq!(number(&all), [0, 1, 2, 3]);
            assert_eq!(number(&all), [0, 1, 2, 3]);
            assert_eq!(number(&[Some("a"), Some("ab"), Some("a"), Some(""), None]), [0, 3, 0, 2, 1]);
            assert_eq!(number(&[Some("a"), Some("new"), Some("")]), [0, NO_KEY, 2]);
            assert_eq!(numbers.into_columns().unwrap(), columns(&all));
        }
    }
}
