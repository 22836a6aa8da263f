//! One value for all rows of a page. NULL rows are ignored, since the null mask marks them.

use super::plain::FixedWidth;
use super::{DecodeFailure, DecodeInput, check_decoded_bytes};

/// Bytes of the one value, or `None` when there are several. `same` tells equality bit for bit.
pub fn estimate<T: FixedWidth>(values: &[T], same: impl Fn(&T, &T) -> bool) -> Option<usize> {
    let (first, rest) = values.split_first()?;
    // Compared in runs, so that the loop over a run needs no branch per value.
    rest.chunks(256).all(|run| run.iter().fold(true, |all, value| all & same(first, value))).then_some(T::WIDTH_BYTES)
}

pub fn encode<T: FixedWidth>(value: T, out: &mut Vec<u8>) {
    super::plain::encode(&[value], out);
}

pub fn decode<T: FixedWidth>(input: &mut DecodeInput<'_>, rows: usize) -> Result<Vec<T>, DecodeFailure> {
    check_decoded_bytes(rows, T::WIDTH_BYTES)?;
    Ok(vec![T::read(input.take(T::WIDTH_BYTES)?); rows])
}
