//! Computes a function of one column of texts once for each distinct text of a batch. Labels, tags and states repeat,
//! and to find a text in a table is several times faster than to parse or to match it.

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, StringArray, UInt32Array};
use arrow::compute::take;
use datafusion::common::{HashMap, HashSet, Result};
use datafusion::logical_expr::ColumnarValue;

use crate::string_budget::{check_bytes, column_of};

/// Places of a batch at which texts are sampled. Among 256 of 4,096 distinct texts, eight repeats are to be expected.
const SAMPLES: usize = 256;

/// Fewest rows for each distinct text with which the search pays.
const REPEATS_MIN: usize = 2;

/// The result of `run` for all rows; `None` unless exactly one argument is a column, and has texts that repeat.
pub(crate) fn by_distinct_texts(
    arguments: &[ColumnarValue],
    run: impl FnOnce(&[ArrayRef]) -> Result<ArrayRef>,
) -> Result<Option<ArrayRef>> {
    let mut columns = arguments.iter().filter(|argument| matches!(argument, ColumnarValue::Array(_)));
    let (Some(ColumnarValue::Array(column)), None) = (columns.next(), columns.next()) else { return Ok(None) };
    let repeating = column.as_string_opt::<i32>().filter(|texts| seem_to_repeat(texts));
    let Some((distinct, places)) = repeating.and_then(distinct_of) else { return Ok(None) };
    let distinct: ArrayRef = Arc::new(distinct);
    let narrowed = |argument: &ColumnarValue| match argument {
        ColumnarValue::Array(_) => Ok(Arc::clone(&distinct)),
        ColumnarValue::Scalar(_) => column_of(argument, distinct.len()),
    };
    let results = run(&arguments.iter().map(narrowed).collect::<Result<Vec<_>>>()?)?;
    check_bytes(spread_bytes(&results, &places)?, places.len())?;
    Ok(Some(take(&results, &places, None)?))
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

/// The distinct texts in the order of their first rows, and each row's place among them; `None` if they are many.
fn distinct_of(texts: &StringArray) -> Option<(StringArray, UInt32Array)> {
    let mut known: HashMap<Option<&str>, u32> = HashMap::with_capacity(SAMPLES);
    let (mut distinct, mut places) = (Vec::new(), Vec::with_capacity(texts.len()));
    let mut previous = None;
    for text in texts {
        let place = match previous {
            Some((same, place)) if same == text => place,
            _ => *known.entry(text).or_insert_with(|| {
                distinct.push(text);
                distinct.len() as u32 - 1
            }),
        };
        if distinct.len() * REPEATS_MIN > texts.len() {
            return None;
        }
        places.push(place);
        previous = Some((text, place));
    }
    Some((distinct.into(), places.into()))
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

    /// The number of rows that the function sees, if it runs on distinct texts.
    fn computed_rows(text_of: impl Fn(usize) -> Option<String>) -> Option<usize> {
        let texts: ArrayRef = Arc::new((0..8192).map(text_of).collect::<StringArray>());
        let arguments = [ColumnarValue::Scalar(1.into()), ColumnarValue::Array(Arc::clone(&texts))];
        let mut rows = 0;
        let copied = by_distinct_texts(&arguments, |columns| {
            rows = columns[0].len();
            Ok(Arc::clone(&columns[1]))
        });
        assert_eq!(&copied.unwrap()?, &texts);
        Some(rows)
    }

    #[test]
    fn texts_that_repeat_are_computed_once() {
        for period in [1, 7, 64, 200, 256, 1000, 2000, 4000] {
            assert_eq!(computed_rows(|row| Some((row % period).to_string())), Some(period));
        }
        assert_eq!(computed_rows(|row| Some((row / 16).to_string())), Some(512));
        assert_eq!(computed_rows(|row| (row % 2 == 0).then(String::new)), Some(2));
        assert_eq!(computed_rows(|row| Some(row.to_string())), None);
        assert_eq!(computed_rows(|row| Some(row.max(3000).to_string())), None);
    }
}
