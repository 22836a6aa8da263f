//! Computes a function of one string column once for each distinct string of a batch. Labels, tags and states repeat,
//! and a hash lookup is several times faster than parsing or matching. Series are interleaved, so the next batch mostly
//! has the same strings, and reuses the results.

use std::cell::RefCell;
use std::hash::BuildHasher;
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, StringArray, UInt32Array};
use arrow::compute::take;
use arrow::datatypes::DataType;
use datafusion::common::{HashMap, HashSet, Result, ScalarValue};
use datafusion::logical_expr::ColumnarValue;

use crate::string_budget::{check_bytes, column_of};

/// Places of a batch at which strings are sampled. Among 256 of 4,096 distinct strings, eight repeats are expected.
const SAMPLES: usize = 256;

/// Fewest rows for each distinct text with which the search pays.
const REPEATS_MIN: usize = 2;

/// Calls that a thread remembers: a query has a few, such as one for each label that it reads.
const REMEMBERED_MAX: usize = 4;
/// Size of the strings and results of a cached call: 4,096 sets of labels of 200 bytes, and their values.
const REMEMBERED_BYTES_MAX: usize = 1 << 20;

/// A function whose result follows from its arguments.
type PureKernel = fn(&[ArrayRef]) -> Result<ArrayRef>;

thread_local! {
    /// The latest calls, the oldest first.
    static REMEMBERED: RefCell<Vec<CachedCall>> = const { RefCell::new(Vec::new()) };
}

struct CachedCall {
    run: PureKernel,
    /// `None` in the place of the column.
    constants: Vec<Option<(DataType, ScalarValue)>>,
    distinct: DistinctStrings,
    /// One result for each distinct text.
    results: ArrayRef,
}

struct DistinctStrings {
    strings: StringArray,
    /// Positions in `strings`, by the hash of the string.
    places: HashMap<u64, u32>,
    /// For each text, the one that followed it last. Runs and series that take turns need no hash with this guess.
    followers: Vec<u32>,
}

/// The result of `run` for all rows; `None` unless exactly one argument is a column, and has strings that repeat.
pub(crate) fn by_distinct_strings(arguments: &[ColumnarValue], run: PureKernel) -> Result<Option<ArrayRef>> {
    let mut columns = arguments.iter().filter(|argument| matches!(argument, ColumnarValue::Array(_)));
    let (Some(ColumnarValue::Array(column)), None) = (columns.next(), columns.next()) else { return Ok(None) };
    let Some(texts) = column.as_string_opt::<i32>().filter(|texts| seem_to_repeat(texts)) else { return Ok(None) };
    let constant = |argument: &ColumnarValue| match argument {
        ColumnarValue::Array(_) => None,
        ColumnarValue::Scalar(value) => Some((value.data_type(), value.clone())),
    };
    let constants: Vec<_> = arguments.iter().map(constant).collect();
    let earlier = REMEMBERED.with_borrow_mut(|calls| {
        let at = calls.iter().position(|call| std::ptr::fn_addr_eq(call.run, run) && call.constants == constants)?;
        Some(calls.remove(at))
    });
    let (call, places) = match earlier.and_then(|mut call| call.distinct.places_of(texts).map(|places| (call, places)))
    {
        Some(found) => found,
        None => {
            let Some((distinct, places)) = DistinctStrings::of(texts) else { return Ok(None) };
            let narrowed = |argument: &ColumnarValue| match argument {
                ColumnarValue::Array(_) => Ok(Arc::new(distinct.strings.clone()) as ArrayRef),
                ColumnarValue::Scalar(_) => column_of(argument, distinct.strings.len()),
            };
            let results = run(&arguments.iter().map(narrowed).collect::<Result<Vec<_>>>()?)?;
            (CachedCall { run, constants, distinct, results }, places)
        }
    };
    check_bytes(spread_bytes(&call.results, &places)?, places.len())?;
    let results = take(&call.results, &places, None)?;
    call.remember();
    Ok(Some(results))
}

impl CachedCall {
    fn remember(self) {
        let constants: usize = self.constants.iter().flatten().map(|(_, value)| value.size()).sum();
        let bytes = constants + self.distinct.strings.get_buffer_memory_size() + self.results.get_buffer_memory_size();
        if bytes <= REMEMBERED_BYTES_MAX {
            REMEMBERED.with_borrow_mut(|calls| {
                calls.drain(..(calls.len() + 1).saturating_sub(REMEMBERED_MAX));
                calls.push(self);
            });
        }
    }
}

impl DistinctStrings {
    /// The distinct strings in the order of their first rows, and each row's index among them; `None` if they are many.
    fn of(texts: &StringArray) -> Option<(Self, UInt32Array)> {
        let (mut known, mut distinct) = (HashMap::<u64, u32>::with_capacity(SAMPLES), Vec::new());
        let (mut places, mut followers, mut place) = (Vec::with_capacity(texts.len()), Vec::<u32>::new(), 0);
        for text in texts {
            let before = place as usize;
            if followers.get(before).is_none_or(|guess| distinct[*guess as usize] != text) {
                let found = *known.entry(known.hasher().hash_one(text)).or_insert_with(|| {
                    followers.push(distinct.len() as u32);
                    distinct.push(text);
                    distinct.len() as u32 - 1
                });
                if distinct[found as usize] != text || distinct.len() * REPEATS_MIN > texts.len() {
                    return None;
                }
                followers[before] = found;
            }
            place = followers[before];

            places.push(place);
        }
        Some((Self { strings: distinct.into(), places: known, followers }, places.into()))
    }

    /// Each row's index among these strings; `None` if a row has another string.
    fn places_of(&mut self, texts: &StringArray) -> Option<UInt32Array> {
        let text_at = |place: u32| self.strings.is_valid(place as usize).then(|| self.strings.value(place as usize));
        let (mut places, mut place) = (Vec::with_capacity(texts.len()), 0);
        for text in texts {
            let follower = &mut self.followers[place as usize];
            if text_at(*follower) != text {
                *follower =
                    *self.places.get(&self.places.hasher().hash_one(text)).filter(|at| text_at(**at) == text)?;
            }
            place = *follower;
            places.push(place);
        }
        Some(places.into())
    }
}

fn seem_to_repeat(texts: &StringArray) -> bool {
    if texts.len() < SAMPLES {
        return false;
    }
    let samples = SAMPLES.min(texts.len() / 2);
    let stride = texts.len() / samples;
    // Series take turns in a fixed order, which evenly spaced samples could miss.
    let rows = (0..samples).map(|sample| sample * stride + (sample * sample * 7919 / 8) % (stride - 1));
    let (mut seen, mut repeats, mut runs) = (HashSet::with_capacity(SAMPLES), 0, 0);
    for row in rows {
        repeats += usize::from(!seen.insert(texts.value(row)));
        runs += usize::from(texts.value(row) == texts.value(row + 1));
    }
    repeats > 0 || runs > samples / 2
}

/// The bytes of the results once each row has its own copy.
fn spread_bytes(results: &ArrayRef, places: &UInt32Array) -> Result<usize> {
    let sizes: Vec<usize> = match results.as_string_opt::<i32>() {
        Some(texts) => texts.offsets().lengths().collect(),
        None if results.data_type().is_primitive() || results.as_boolean_opt().is_some() => return Ok(0),
        None => match (results.as_list_opt::<i32>(), results.as_binary_opt::<i32>()) {
            (Some(lists), _) => {
                let size = |row| lists.value(row).to_data().get_slice_memory_size();
                (0..lists.len()).map(size).collect::<std::result::Result<_, _>>()?
            }
            (_, Some(bytes)) => bytes.offsets().lengths().collect(),
            _ => vec![results.get_buffer_memory_size() / results.len().max(1); results.len()],
        },
    };
    Ok(places.values().iter().map(|place| sizes[*place as usize]).sum())
}

#[cfg(test)]
mod tests {
    use super::*;

    thread_local! {
        static COMPUTED: std::cell::Cell<usize> = const { std::cell::Cell::new(0) };
    }

    /// The number of rows that the function sees, if it runs on distinct strings.
    fn computed_with(constant: i32, text_of: impl Fn(usize) -> Option<String>) -> Option<usize> {
        let texts: ArrayRef = Arc::new((0..8192).map(text_of).collect::<StringArray>());
        let arguments = [ColumnarValue::Scalar(constant.into()), ColumnarValue::Array(Arc::clone(&texts))];
        let copied = by_distinct_strings(&arguments, |columns| {
            COMPUTED.set(columns[0].len());
            Ok(Arc::clone(&columns[1]))
        });
        assert_eq!(&copied.unwrap()?, &texts);
        Some(COMPUTED.take())
    }

    fn computed_rows(text_of: impl Fn(usize) -> Option<String>) -> Option<usize> {
        REMEMBERED.take();
        computed_with(1, text_of)
    }

    #[test]
    fn known_strings_reuse_cached_results() {
        let cycle = |first: usize, period: usize| move |row: usize| Some(((first + row) % period).to_string());
        assert_eq!(computed_with(1, cycle(0, 2000)), Some(2000));
        assert_eq!(computed_with(1, cycle(192, 2000)), Some(0));
        assert_eq!(computed_with(2, cycle(0, 2000)), Some(2000), "another constant");
        assert_eq!(computed_with(1, cycle(7, 100)), Some(0));
        assert_eq!(computed_with(1, cycle(0, 2001)), Some(2001), "a new text");
        assert_eq!(computed_with(1, |row| (row % 2 == 0).then(|| "7".to_owned())), Some(2), "a NULL");
    }

    #[test]
    fn repeated_strings_are_computed_once() {
        for period in [1, 7, 64, 200, 256, 1000, 2000, 4000] {
            assert_eq!(computed_rows(|row| Some((row % period).to_string())), Some(period));
        }
        assert_eq!(computed_rows(|row| Some((row / 16).to_string())), Some(512));
        assert_eq!(computed_rows(|row| (row % 2 == 0).then(String::new)), Some(2));
        assert_eq!(computed_rows(|row| Some(row.to_string())), None);
        assert_eq!(computed_rows(|row| Some(row.max(3000).to_string())), None);
    }
}
