//! The scales of the fused sums of a numeric without limits. All groups are added up at the greatest scale so far. A
//! group's sum then shows as many digits as the longest of its own values, as in PostgreSQL.

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, Int64Array, LargeBinaryBuilder, UInt64Array};
use datafusion::common::{Result, internal_err};
use meridian_proto::numeric::{RoundingMode, ShortNumeric};

use super::numerics::NumericVector;

/// Bound of a sum after its scale has grown. It leaves room for 2^63 further values of 64 bits.
const RESCALED_MAX: u128 = 1 << 126;

#[derive(Default)]
pub(super) struct SumScales {
    /// The scale at which the sums are held.
    common: u8,
    /// For each group, the greatest scale of its values.
    shown: Vec<u8>,
}

impl SumScales {
    /// The digits to add to the sums, which may get a greater scale for them. `None` if either would not fit.
    pub fn admit(&mut self, vector: &NumericVector, groups: Option<&[usize]>, sums: &mut [i128]) -> Option<Int64Array> {
        self.shown.resize(sums.len(), 0);
        if vector.scale > self.common {
            rescale(sums, vector.scale - self.common)?;
            self.common = vector.scale;
        }

        let digits = vector.digits_at(self.common)?;
        self.note_scales(vector, groups);
        Some(digits)
    }

    fn note_scales(&mut self, vector: &NumericVector, groups: Option<&[usize]>) {
        let nulls = vector.digits.nulls();
        if vector.own_scales.is_none() && nulls.is_none() && vector.scale == self.common {
            for group in groups.unwrap_or(&[0]) {
                self.shown[*group] = vector.scale;
            }
            return;
        }

        for row in (0..vector.digits.len()).filter(|row| nulls.is_none_or(|nulls| nulls.is_valid(*row))) {
            let scale = vector.own_scales.as_ref().map_or(vector.scale, |scales| scales[row]);
            let shown = &mut self.shown[groups.map_or(0, |groups| groups[row])];
            *shown = scale.max(*shown);
        }
    }

    pub fn memory_bytes(&self) -> usize {
        self.shown.capacity()
    }

    /// The states of `sum` and `avg`: the counts, and the sums, which are NULL without values.
    pub fn states(&self, sums: &[i128], counts: &[i64]) -> Result<Vec<ArrayRef>> {
        let mut column = LargeBinaryBuilder::with_capacity(sums.len(), 0);
        let mut bytes = Vec::new();
        for (group, (sum, count)) in sums.iter().zip(counts).enumerate() {
            if *count == 0 {
                column.append_null();
                continue;
            }

            // Only zeros are dropped, since no value of the group has more digits.
            let held = ShortNumeric::new(*sum, self.common.into());
            let shown = held.and_then(|held| held.rounded(self.shown[group].into(), RoundingMode::TowardsZero));
            let Some(shown) = shown else { return internal_err!("a fused sum of numerics is not short") };
            bytes.clear();
            shown.encode(&mut bytes);
            column.append_value(&bytes);
        }

        let counts = UInt64Array::from_iter_values(counts.iter().map(|count| count.unsigned_abs()));
        Ok(vec![Arc::new(counts), Arc::new(column.finish())])
    }
}

/// Appends zeros to all sums, or to none.
fn rescale(sums: &mut [i128], zeros: u8) -> Option<()> {
    let factor = 10_i128.checked_pow(zeros.into())?;
    let size_max = RESCALED_MAX / factor.unsigned_abs();
    if sums.iter().any(|sum| sum.unsigned_abs() > size_max) {
        return None;
    }

    for sum in sums {
        *sum *= factor;
    }
    Some(())
}
