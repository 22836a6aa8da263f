//! Tests a column of integers or times for many ranges at once. A search finds the range or the gap of a value, and the
//! following values need no search while they lie there too, as times mostly do.

use arrow::array::{Array, BooleanArray, BooleanBufferBuilder, Int64Array};
use arrow::buffer::BooleanBuffer;
use arrow::datatypes::Schema;
use datafusion::common::ScalarValue;
use datafusion::logical_expr::Operator;
use datafusion::physical_expr::expressions::BinaryExpr;
use datafusion::physical_expr::split_conjunction;

use crate::bound::exact_bound_of;
use crate::join::JoinExprRef;

/// Fewest ranges that are searched. Fewer are compared with all rows more quickly, unless these are sorted.
const RANGES_MIN: usize = 6;

/// A condition such as `x >= 1 AND x < 5 OR x = 7 OR ...`.
pub(crate) struct RangeTest {
    pub column: usize,
    ranges: SortedRanges,
}

/// Ascending ranges that do not overlap, both ends included.
struct SortedRanges(Vec<(i64, i64)>);

impl RangeTest {
    pub fn of(condition: &JoinExprRef, schema: &Schema) -> Option<Self> {
        as_alternatives(condition)?;

        let positions: Vec<_> = (0..schema.fields().len()).map(Some).collect();
        let mut column = None;
        let mut ranges = Vec::new();
        let mut rest = vec![condition];
        while let Some(part) = rest.pop() {
            if let Some(sides) = as_alternatives(part) {
                rest.extend(sides);
                continue;
            }

            let mut range = (i64::MIN, i64::MAX);
            for term in split_conjunction(part) {
                let bound = exact_bound_of(term, &positions)?;
                if *column.get_or_insert(bound.column) != bound.column {
                    return None;
                }
                range.0 = range.0.max(bound.min.as_ref().map_or(Some(i64::MIN), number_of)?);
                range.1 = range.1.min(bound.max.as_ref().map_or(Some(i64::MAX), number_of)?);
            }
            ranges.push(range);
        }

        if ranges.len() < RANGES_MIN {
            return None;
        }
        Some(Self { column: column?, ranges: SortedRanges::new(ranges) })
    }

    /// The condition's value for each value of the column.
    pub fn test(&self, values: &Int64Array) -> BooleanArray {
        BooleanArray::new(self.ranges.test(values.values()), values.nulls().cloned())
    }
}

impl SortedRanges {
    /// The ranges may be empty, may overlap, and may come in any order.
    fn new(mut ranges: Vec<(i64, i64)>) -> Self {
        ranges.retain(|(low, high)| low <= high);
        ranges.sort_unstable();
        ranges.dedup_by(|next, kept| {
            let overlaps = next.0 <= kept.1;
            if overlaps {
                kept.1 = kept.1.max(next.1);
            }
            overlaps
        });
        Self(ranges)
    }

    /// For each value, whether it lies in one of the ranges.
    fn test(&self, values: &[i64]) -> BooleanBuffer {
        let mut bits = BooleanBufferBuilder::new(values.len());
        while let Some(first) = values.get(bits.len()) {
            let ((low, high), is_range) = self.find_section(*first);
            let count = values[bits.len()..].iter().take_while(|value| (low..=high).contains(*value)).count();
            bits.append_n(count, is_range);
        }
        bits.finish()
    }

    /// The ends of the range or the gap that holds a value, and whether it is a range.
    fn find_section(&self, value: i64) -> ((i64, i64), bool) {
        let next = self.0.partition_point(|(_, high)| *high < value);
        let gap_end = match self.0.get(next) {
            Some(range) if range.0 <= value => return (*range, true),
            Some(range) => range.0 - 1,
            None => i64::MAX,
        };
        let gap_start = self.0[..next].last().map_or(i64::MIN, |(_, high)| high + 1);
        ((gap_start, gap_end), false)
    }
}

fn as_alternatives(condition: &JoinExprRef) -> Option<[&JoinExprRef; 2]> {
    let either = condition.downcast_ref::<BinaryExpr>().filter(|binary| *binary.op() == Operator::Or)?;
    Some([either.left(), either.right()])
}

fn number_of(end: &ScalarValue) -> Option<i64> {
    match end {
        ScalarValue::Int16(number) => number.map(i64::from),
        ScalarValue::Int32(number) | ScalarValue::Date32(number) => number.map(i64::from),
        ScalarValue::Int64(number) | ScalarValue::TimestampMicrosecond(number, _) => *number,
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_passes_if_any_range_holds_it() {
        let all = [(7, 9), (i64::MIN, -5), (3, 2), (0, 0), (8, 12), (1, 1), (9, 10), (i64::MAX, i64::MAX)];
        let values: Vec<i64> = (-7..15).chain([i64::MAX, i64::MIN, 8, 2, i64::MAX - 1]).collect();

        for count in 0..=all.len() {
            let ranges = &all[..count];
            let is_held = |value: &i64| ranges.iter().any(|(low, high)| (low..=high).contains(&value));
            let expected: BooleanBuffer = values.iter().map(is_held).collect();
            assert_eq!(SortedRanges::new(ranges.to_vec()).test(&values), expected, "{ranges:?}");
        }
    }
}
