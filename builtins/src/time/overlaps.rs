//! `(start, end) OVERLAPS (start, end)` for times. A span begins at the earlier of its two ends. It does not include
//! the later one, unless both are equal.

use std::cmp::Ordering;
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, BooleanArray, PrimitiveArray};
use arrow::datatypes::{ArrowPrimitiveType, Time64MicrosecondType, TimestampMicrosecondType};
use datafusion::common::Result;
use datafusion::logical_expr::ScalarUDF;

use crate::form::{FormType, FunctionForm, functions as of_forms};

pub fn functions() -> Vec<Arc<ScalarUDF>> {
    use FormType::{Bool, Time, Timestamp, Timestamptz};
    static OVERLAPS: &[FunctionForm] = &[
        FunctionForm::new(&[Timestamp; 4], Bool, overlap::<TimestampMicrosecondType>).total(),
        FunctionForm::new(&[Timestamptz; 4], Bool, overlap::<TimestampMicrosecondType>).total(),
        FunctionForm::new(&[Time; 4], Bool, overlap::<Time64MicrosecondType>).total(),
    ];
    of_forms(&[("overlaps", OVERLAPS)])
}

fn overlap<T: ArrowPrimitiveType<Native = i64>>(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let columns: Vec<&PrimitiveArray<T>> = columns.iter().map(|column| column.as_primitive::<T>()).collect();
    let one = |row: usize| {
        let at = |column: usize| columns[column].is_valid(row).then(|| columns[column].value(row));
        do_overlap(Span::new(at(0), at(1))?, Span::new(at(2), at(3))?)
    };
    Ok(Arc::new((0..columns[0].len()).map(one).collect::<BooleanArray>()))
}

#[derive(Clone, Copy)]
struct Span {
    start: i64,
    /// The end of the span; `None` if it is unknown.
    end: Option<i64>,
}

impl Span {
    /// A span from two ends in any order; `None` if both are unknown.
    fn new(one: Option<i64>, other: Option<i64>) -> Option<Self> {
        match (one, other) {
            (Some(one), Some(other)) => Some(Self { start: one.min(other), end: Some(one.max(other)) }),
            (one, other) => Some(Self { start: one.or(other)?, end: None }),
        }
    }
}

/// Whether two spans overlap; `None` if this depends on an unknown end.
fn do_overlap(one: Span, other: Span) -> Option<bool> {
    let (earlier, later) = match one.start.cmp(&other.start) {
        Ordering::Equal => return one.end.and(other.end).map(|_| true),
        Ordering::Less => (one, other),
        Ordering::Greater => (other, one),
    };
    let overlaps = later.start < earlier.end?;
    if overlaps { Some(true) } else { later.end.map(|_| false) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spans_overlap_when_one_begins_within_the_other() {
        let check = |one: (i64, i64), other: (i64, i64), expected: bool| {
            let span = |(start, end)| Span::new(Some(start), Some(end)).unwrap();
            assert_eq!(do_overlap(span(one), span(other)), Some(expected), "{one:?} {other:?}");
            assert_eq!(do_overlap(span(other), span(one)), Some(expected), "{other:?} {one:?}");
        };
        check((1, 5), (4, 9), true);
        check((5, 1), (4, 9), true);
        check((1, 4), (4, 9), false);
        check((4, 4), (4, 9), true);
        check((4, 4), (4, 4), true);
        check((1, 2), (4, 9), false);
    }

    #[test]
    fn null_ends_follow_three_valued_logic() {
        let open = Span::new(None, Some(3)).unwrap();
        let span = |start, end| Span::new(Some(start), Some(end)).unwrap();
        assert_eq!(do_overlap(open, span(1, 5)), Some(true));
        assert_eq!(do_overlap(open, span(1, 2)), None);
        assert_eq!(do_overlap(open, span(4, 5)), None);
        assert!(Span::new(None, None).is_none());
    }
}
