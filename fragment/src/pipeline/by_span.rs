//! Finds the rows of a vector that lie in one span of time, and so have one value of an expression.

use std::collections::HashMap;

use arrow::array::UInt32Array;
use meridian_hyperfunctions::steps::Grain;
use meridian_proto::time::bucket_start;

/// Fewest rows for each span at which the search for spans pays.
const ROWS_PER_SPAN_MIN: usize = 2;

pub(super) struct RowSpans {
    /// The first row of each span.
    pub first_rows: UInt32Array,
    /// For each row, the position of its span in `first_rows`.
    pub spans: UInt32Array,
}

impl RowSpans {
    /// `None` if too few rows share a span, or the grain does not hold for one of the times.
    pub fn find(times: &[i64], grain: Grain) -> Option<Self> {
        let mut positions = HashMap::new();
        let mut first_rows = Vec::new();
        let mut spans = Vec::with_capacity(times.len());

        while let Some(first) = times.get(spans.len()) {
            let start = bucket_start(*first, grain.width, grain.origin)?;
            let last = start.checked_add(grain.width)? - 1;
            if start == i64::MIN || start < grain.times.0 || last > grain.times.1 {
                return None;
            }

            let row = spans.len();
            let position = *positions.entry(start).or_insert_with(|| {
                first_rows.push(row as u32);
                first_rows.len() as u32 - 1
            });
            if first_rows.len() * ROWS_PER_SPAN_MIN > times.len() {
                return None;
            }

            let run = times[row..].iter().take_while(|time| (start..=last).contains(*time)).count();
            spans.resize(row + run, position);
        }
        Some(Self { first_rows: first_rows.into(), spans: spans.into() })
    }
}
