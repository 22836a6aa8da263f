//! The message of a series of points. Shards send all points of a group in it, so a point with the usual form is copied
//! as a whole. The bytes are those that a derived message has.

use prost::bytes::{Buf, BufMut};
use prost::encoding::{self, DecodeContext, WireType, message, skip_field, uint64};
use prost::{DecodeError, Message};

use super::points::{PointSeries, TimePoint};

const POINTS: u32 = 1;
const IS_LINEAR: u32 = 2;
const RESOLUTION: u32 = 3;
const BOUNDS: u32 = 4;

/// The key of a message with the tag 1.
pub(super) const FIRST_MESSAGE_KEY: u8 = 1 << 3 | WireType::LengthDelimited as u8;
/// Bytes of the fields 1 and 2 with 64 bits each, as a point and a period begin.
pub(super) const PAIR_BYTES: usize = 18;
const FIRST_KEY: u8 = 1 << 3 | WireType::SixtyFourBit as u8;
const SECOND_KEY: u8 = 2 << 3 | WireType::SixtyFourBit as u8;

/// Neither value may be zero, since a derived message leaves such a field out.
#[inline(always)]
pub(super) fn write_pair(first: [u8; 8], second: [u8; 8]) -> [u8; PAIR_BYTES] {
    let mut pair = [0; PAIR_BYTES];
    pair[0] = FIRST_KEY;
    pair[1..9].copy_from_slice(&first);
    pair[9] = SECOND_KEY;
    pair[10..].copy_from_slice(&second);
    pair
}

/// The two values and the further fields of the message that `bytes` begin with, behind its length of one byte.
#[inline(always)]
pub(super) fn read_pair(bytes: &[u8]) -> Option<([u8; 8], [u8; 8], &[u8])> {
    let [length @ ..0x80, rest @ ..] = bytes else { return None };
    let (pair, further) = rest.get(..usize::from(*length))?.split_first_chunk::<PAIR_BYTES>()?;
    if pair[0] != FIRST_KEY || pair[9] != SECOND_KEY {
        return None;
    }
    Some((*pair[1..].first_chunk()?, *pair.last_chunk()?, further))
}

impl Message for PointSeries {
    fn encode_raw(&self, bytes: &mut impl BufMut) {
        for point in &self.points {
            if has_both_fields(point) {
                bytes.put_slice(&[FIRST_MESSAGE_KEY, PAIR_BYTES as u8]);
                bytes.put_slice(&write_pair(point.time.to_le_bytes(), point.value.to_le_bytes()));
            } else {
                message::encode(POINTS, point, bytes);
            }
        }

        if self.is_linear {
            encoding::bool::encode(IS_LINEAR, &self.is_linear, bytes);
        }
        if self.resolution != 0 {
            uint64::encode(RESOLUTION, &self.resolution, bytes);
        }
        if let Some(bounds) = &self.bounds {
            message::encode(BOUNDS, bounds, bytes);
        }
    }

    fn merge_field(
        &mut self,
        tag: u32,
        wire_type: WireType,
        bytes: &mut impl Buf,
        context: DecodeContext,
    ) -> Result<(), DecodeError> {
        if tag == POINTS
            && wire_type == WireType::LengthDelimited
            && let Some((time, value, [])) = read_pair(bytes.chunk())
        {
            self.points.push(TimePoint { time: i64::from_le_bytes(time), value: f64::from_le_bytes(value) });
            bytes.advance(1 + PAIR_BYTES);
            return Ok(());
        }

        match tag {
            POINTS => message::merge_repeated(wire_type, &mut self.points, bytes, context),
            IS_LINEAR => encoding::bool::merge(wire_type, &mut self.is_linear, bytes, context),
            RESOLUTION => uint64::merge(wire_type, &mut self.resolution, bytes, context),
            BOUNDS => message::merge(wire_type, self.bounds.get_or_insert_default(), bytes, context),
            _ => skip_field(wire_type, tag, bytes, context),
        }
    }

    fn encoded_len(&self) -> usize {
        let mut length = 0;
        for point in &self.points {
            length += if has_both_fields(point) { 2 + PAIR_BYTES } else { message::encoded_len(POINTS, point) };
        }

        if self.is_linear {
            length += encoding::bool::encoded_len(IS_LINEAR, &self.is_linear);
        }
        if self.resolution != 0 {
            length += uint64::encoded_len(RESOLUTION, &self.resolution);
        }
        length + self.bounds.as_ref().map_or(0, |bounds| message::encoded_len(BOUNDS, bounds))
    }

    fn clear(&mut self) {
        *self = Self::default();
    }
}

#[inline(always)]
fn has_both_fields(point: &TimePoint) -> bool {
    point.time != 0 && point.value != 0.0
}

#[cfg(test)]
mod tests {
    use super::super::points::SummaryBounds;
    use super::*;

    #[derive(Clone, PartialEq, Message)]
    struct DerivedSeries {
        #[prost(message, repeated, tag = "1")]
        points: Vec<TimePoint>,
        #[prost(bool, tag = "2")]
        is_linear: bool,
        #[prost(uint64, tag = "3")]
        resolution: u64,
        #[prost(message, optional, tag = "4")]
        bounds: Option<SummaryBounds>,
    }

    #[test]
    fn a_series_has_the_bytes_of_a_derived_message() {
        let at = |time| [1.5, 0.0, -0.0, f64::NEG_INFINITY].map(|value| TimePoint { time, value });
        let points = [7, 0, i64::MIN].map(at).as_flattened().to_vec();
        let bounds = Some(SummaryBounds { start: Some(0), end: None });

        for (is_linear, resolution, bounds) in [(false, 0, None), (true, 300, bounds)] {
            let series = PointSeries { points: points.clone(), is_linear, resolution, bounds };
            let bytes = DerivedSeries { points: points.clone(), is_linear, resolution, bounds }.encode_to_vec();
            assert_eq!(series.encode_to_vec(), bytes);
            assert_eq!(series.encoded_len(), bytes.len());
            assert_eq!(PointSeries::decode(&bytes[..]).unwrap(), series);

            for cut in (0..bytes.len()).map(|length| &bytes[..length]) {
                assert_eq!(PointSeries::decode(cut).is_ok(), DerivedSeries::decode(cut).is_ok());
            }
        }
    }
}
