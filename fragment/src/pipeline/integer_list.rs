//! `IN` with a list of integers, dates or decimals that lie close together. Each of them gets one bit, so a row costs
//! the same for a list of any length.

use arrow::array::{Array, BooleanArray, Int64Array};
use arrow::datatypes::Schema;
use datafusion::physical_expr::expressions::{InListExpr, Literal};
use meridian_proto::rows::map_values;

use super::integers::integer_of;
use crate::bitmap_probe::probe_bitmap;
use crate::join::{JoinExprRef, position_of};

/// Greatest distance between the listed numbers. Their 128 KiB of bits are cleared in a few microseconds.
const SPAN_MAX: u64 = 1 << 20;

pub(super) struct IntegerList {
    pub column: usize,
    /// The number of the first bit.
    first: i64,
    words: Vec<u64>,
    is_negated: bool,
}

impl IntegerList {
    /// `None` also for a list with NULL, which makes the answer for all other values unknown.
    pub fn of(expr: &JoinExprRef, schema: &Schema) -> Option<Self> {
        let list = expr.downcast_ref::<InListExpr>()?;
        let column = position_of(list.expr())?;

        let mut numbers = Vec::with_capacity(list.list().len());
        for item in list.list() {
            let constant = item.downcast_ref::<Literal>()?.value();
            if constant.data_type() != *schema.field(column).data_type() {
                return None;
            }
            numbers.push(integer_of(constant)?);
        }

        let first = *numbers.iter().min()?;
        let span = numbers.iter().max()?.abs_diff(first);
        if span >= SPAN_MAX {
            return None;
        }

        let mut words = vec![0; span as usize / 64 + 1];
        for number in numbers {
            let bit = number.abs_diff(first) as usize;
            words[bit / 64] |= 1 << (bit % 64);
        }
        Some(Self { column, first, words, is_negated: list.negated() })
    }

    /// The condition's value for each value of the column.
    pub fn test(&self, values: &Int64Array) -> BooleanArray {
        // A value below the first one wraps around to a position beyond the last one.
        let first = self.first;
        let position = move |value: i64| u32::try_from(value.wrapping_sub(first)).unwrap_or(u32::MAX);
        let is_listed = probe_bitmap(&self.words, &map_values(values.values(), position));

        let answers = if self.is_negated { !&is_listed } else { is_listed };
        BooleanArray::new(answers, values.nulls().cloned())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow::array::{ArrayRef, AsArray, RecordBatch};
    use datafusion::common::{Result, ScalarValue};
    use datafusion::physical_expr::expressions::{col, in_list, lit};
    use rand_chacha::ChaCha8Rng;
    use rand_chacha::rand_core::{Rng, SeedableRng};

    use super::*;

    #[test]
    fn answers_are_those_of_the_expression() -> Result<()> {
        let mut random = ChaCha8Rng::seed_from_u64(1);
        let centres = [0, 1 << 31, 1 << 32, -1 << 32, i64::MIN, i64::MAX];
        let mut draw = |centre: i64| centre.saturating_add(i64::from(random.next_u32() % 200) - 100);

        let mut listed_count = 0;
        for case in 0..300 {
            let values: Int64Array = (0..150).map(|row| (row % 17 != 3).then(|| draw(centres[row % 6]))).collect();
            let rows = RecordBatch::try_from_iter([("v", Arc::new(values.clone()) as ArrayRef)])?;
            let schema = rows.schema();

            let mut items: Vec<_> = (0..=case % 40).map(|_| lit(draw(centres[case % 6]))).collect();
            match case % 25 {
                0 => items.push(lit(ScalarValue::Int64(None))),
                1 => items.push(lit(draw(centres[(case + 1) % 6]))),
                _ => {}
            }
            let expr = in_list(col("v", &schema)?, items, &(case % 7 < 3), &schema)?;

            let Some(list) = IntegerList::of(&expr, &schema) else { continue };
            let expected = expr.evaluate(&rows)?.into_array(rows.num_rows())?;
            assert_eq!(&list.test(&values), expected.as_boolean(), "{expr}");
            listed_count += 1;
        }
        assert_eq!(listed_count, 276, "only lists with NULL or a far value are left to DataFusion");
        Ok(())
    }
}
