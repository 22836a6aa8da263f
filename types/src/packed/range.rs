//! Ranges (<https://www.postgresql.org/docs/15/rangetypes.html>). The empty range has no bytes. Any other has its lower
//! bound, then its upper one:
//!
//! ```text
//! | 0 |                                 below all values
//! | 1 | integer: 8 bytes | side |       big endian, with the sign bit inverted; also times and dates
//! | 2 | key of a numeric | side |
//! | 3 |                                 above all values
//! ```
//!
//! The side is 0 for an exclusive upper bound, 1 for an inclusive bound, and 2 for an exclusive lower one. If a numeric
//! has zeros behind its key, the bounds are followed by the length of the lower one's zeros, and the zeros of both.

use std::cmp::Ordering;
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, Int64Array, LargeBinaryArray};
use arrow::compute::cast;
use arrow::datatypes::{DataType, Int64Type};
use arrow::error::ArrowError;

use super::{of_sorted_bytes, sorted_bytes};
use crate::numeric;
use crate::sqlstate::{DATA_EXCEPTION, DATETIME_FIELD_OVERFLOW, NUMERIC_VALUE_OUT_OF_RANGE};

/// The last date, 5874897-12-31, in days since 1970.
const DAYS_MAX: i64 = 2_145_042_905;

/// The first byte of a multirange. No range begins with it.
pub(super) const MULTIRANGE_MARKER: u8 = 4;

/// A value of a range's subtype.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RangePoint {
    Whole(i64),
    /// The byte string of a numeric.
    Number(Vec<u8>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum BoundSide {
    Below,
    At,
    Above,
}

/// A place on the line of all values. Lower and upper bounds can be compared with one another.
#[derive(Clone, Debug)]
pub enum RangeBound {
    Least,
    Finite(RangePoint, BoundSide),
    Greatest,
}

/// The bounds of a range; `None` for the empty one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RangeValue(pub Option<(RangeBound, RangeBound)>);

/// A subtype with a next value. Its ranges include their lower bound, and exclude their upper one.
#[derive(Clone, Copy, Debug)]
pub enum DiscreteSubtype {
    Int4,
    Int8,
    Date,
}

/// The SQLSTATE and the message for bounds that make no range.
pub type InvalidRange = (&'static str, &'static str);

impl RangeValue {
    /// A range from its ends, each with whether it is included. An end without a point is infinite.
    pub fn try_new(
        lower: (Option<RangePoint>, bool),
        upper: (Option<RangePoint>, bool),
        discrete: Option<DiscreteSubtype>,
    ) -> Result<Self, InvalidRange> {
        if lower.0.as_ref().zip(upper.0.as_ref()).is_some_and(|(lower, upper)| lower.compare(upper).is_gt()) {
            return Err((DATA_EXCEPTION, "range lower bound must be less than or equal to range upper bound"));
        }
        let bound = |(point, is_included): (Option<RangePoint>, bool), outside| {
            point.map(|point| RangeBound::Finite(point, if is_included { BoundSide::At } else { outside }))
        };
        let range = Self::between(
            bound(lower, BoundSide::Above).unwrap_or(RangeBound::Least),
            bound(upper, BoundSide::Below).unwrap_or(RangeBound::Greatest),
        );
        match (range.0, discrete) {
            (Some((lower, upper)), Some(subtype)) => {
                Ok(Self::between(subtype.moved(lower, BoundSide::At)?, subtype.moved(upper, BoundSide::Below)?))
            }
            (bounds, _) => Ok(Self(bounds)),
        }
    }

    #[must_use]
    pub fn between(lower: RangeBound, upper: RangeBound) -> Self {
        Self((lower <= upper).then_some((lower, upper)))
    }

    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        let Some((lower, upper)) = &self.0 else { return bytes };
        let zeros = [lower, upper].map(|bound| bound.encode(&mut bytes));
        if zeros.iter().any(|zeros| !zeros.is_empty()) {
            bytes.push(zeros[0].len() as u8);
            bytes.extend(zeros.concat());
        }
        bytes
    }

    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        if bytes.is_empty() {
            return Some(Self(None));
        }
        let (mut lower, rest) = RangeBound::decode(bytes)?;
        let (mut upper, rest) = RangeBound::decode(rest)?;
        if let Some((length, zeros)) = rest.split_first() {
            let zeros: [&[u8]; 2] = zeros.split_at_checked(usize::from(*length))?.into();
            for (bound, zeros) in [&mut lower, &mut upper].into_iter().zip(zeros) {
                if let RangeBound::Finite(RangePoint::Number(number), _) = bound {
                    number.extend(zeros);
                }
            }
        }
        Some(Self(Some((lower, upper))))
    }
}

/// The part of the bytes that is equal for equal ranges, or for equal multiranges.
#[must_use]
pub fn key(bytes: &[u8]) -> &[u8] {
    let rest = match bytes {
        [MULTIRANGE_MARKER, ranges @ ..] => std::iter::successors(Some(ranges), |rest| after_bounds(rest)).last(),
        range => after_bounds(range),
    };
    &bytes[..bytes.len() - rest.map_or(0, <[u8]>::len)]
}

pub(super) fn after_bounds(bytes: &[u8]) -> Option<&[u8]> {
    Some(RangeBound::decode(RangeBound::decode(bytes)?.1)?.1)
}

impl RangeBound {
    #[must_use]
    pub fn point(&self) -> Option<&RangePoint> {
        if let Self::Finite(point, _) = self { Some(point) } else { None }
    }

    #[must_use]
    pub fn is_included(&self) -> bool {
        matches!(self, Self::Finite(_, BoundSide::At))
    }

    /// The bound of a neighbour that touches this one from `outside`; `None` for an infinite bound.
    #[must_use]
    pub fn touching(&self, outside: BoundSide) -> Option<Self> {
        Some(Self::Finite(self.point()?.clone(), if self.is_included() { outside } else { BoundSide::At }))
    }

    /// Appends the bound, and returns the zeros of its numeric.
    fn encode(&self, out: &mut Vec<u8>) -> &[u8] {
        match self {
            Self::Least => out.push(0),
            Self::Finite(RangePoint::Whole(number), side) => {
                out.extend([&[1][..], &sorted_bytes(*number), &[*side as u8]].concat());
            }
            Self::Finite(RangePoint::Number(number), side) => {
                let key = numeric::key(number);
                out.extend([&[2], key, &[*side as u8]].concat());
                return &number[key.len()..];
            }
            Self::Greatest => out.push(3),
        }
        &[]
    }

    fn decode(bytes: &[u8]) -> Option<(Self, &[u8])> {
        let (point, rest) = match bytes.split_first()? {
            (0, rest) => return Some((Self::Least, rest)),
            (1, rest) => {
                rest.split_first_chunk().map(|(number, rest)| (RangePoint::Whole(of_sorted_bytes(*number)), rest))?
            }
            (2, rest) => numeric::split_key(rest).map(|(key, rest)| (RangePoint::Number(key.to_vec()), rest))?,
            (3, rest) => return Some((Self::Greatest, rest)),
            _ => return None,
        };
        let (side, rest) = rest.split_first()?;
        Some((Self::Finite(point, *[BoundSide::Below, BoundSide::At, BoundSide::Above].get(usize::from(*side))?), rest))
    }
}

impl Ord for RangeBound {
    fn cmp(&self, other: &Self) -> Ordering {
        match (self, other) {
            (Self::Finite(one, side), Self::Finite(other, other_side)) => one.compare(other).then(side.cmp(other_side)),
            (Self::Least, Self::Least) | (Self::Greatest, Self::Greatest) => Ordering::Equal,
            (Self::Least, _) | (_, Self::Greatest) => Ordering::Less,
            _ => Ordering::Greater,
        }
    }
}

impl PartialOrd for RangeBound {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for RangeBound {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for RangeBound {}

impl RangePoint {
    /// The values of an array of integers, times, dates or numerics without limits.
    pub fn of_array(values: &ArrayRef) -> Result<Vec<Option<Self>>, ArrowError> {
        if let Some(numbers) = values.as_binary_opt::<i64>() {
            return Ok(numbers.iter().map(|number| number.map(|number| Self::Number(number.to_vec()))).collect());
        }
        Ok(cast(values, &DataType::Int64)?
            .as_primitive::<Int64Type>()
            .iter()
            .map(|value| value.map(Self::Whole))
            .collect())
    }

    /// The reverse of [`Self::of_array`].
    pub fn array<'a>(
        points: impl Iterator<Item = Option<&'a Self>>,
        data_type: &DataType,
    ) -> Result<ArrayRef, ArrowError> {
        if *data_type == DataType::LargeBinary {
            let number = |point: &'a Self| if let Self::Number(number) = point { Some(number) } else { None };
            return Ok(Arc::new(points.map(|point| point.and_then(number)).collect::<LargeBinaryArray>()));
        }
        let whole = |point: &Self| if let Self::Whole(number) = point { Some(*number) } else { None };
        cast(&points.map(|point| point.and_then(whole)).collect::<Int64Array>() as &dyn Array, data_type)
    }

    fn compare(&self, other: &Self) -> Ordering {
        match (self, other) {
            (Self::Whole(one), Self::Whole(other)) => one.cmp(other),
            (Self::Number(one), Self::Number(other)) => numeric::key(one).cmp(numeric::key(other)),
            (Self::Whole(_), Self::Number(_)) => Ordering::Less,
            (Self::Number(_), Self::Whole(_)) => Ordering::Greater,
        }
    }
}

impl DiscreteSubtype {
    #[must_use]
    pub fn of(subtype: &DataType) -> Option<Self> {
        match subtype {
            DataType::Int32 => Some(Self::Int4),
            DataType::Int64 => Some(Self::Int8),
            DataType::Date32 => Some(Self::Date),
            _ => None,
        }
    }

    /// The same bound on the `wanted` side of its point. The infinite dates have no next value.
    fn moved(self, bound: RangeBound, wanted: BoundSide) -> Result<RangeBound, InvalidRange> {
        let RangeBound::Finite(RangePoint::Whole(number), side) = bound else { return Ok(bound) };
        let is_infinite = matches!(self, Self::Date) && [i32::MIN, i32::MAX].map(i64::from).contains(&number);
        if side == wanted || is_infinite {
            return Ok(bound);
        }
        let (last, fault) = match self {
            Self::Int4 => (i32::MAX.into(), (NUMERIC_VALUE_OUT_OF_RANGE, "integer out of range")),
            Self::Int8 => (i64::MAX, (NUMERIC_VALUE_OUT_OF_RANGE, "bigint out of range")),
            Self::Date => (DAYS_MAX, (DATETIME_FIELD_OVERFLOW, "date out of range")),
        };
        if number < last { Ok(RangeBound::Finite(RangePoint::Whole(number + 1), wanted)) } else { Err(fault) }
    }
}
