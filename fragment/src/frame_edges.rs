//! Finds the rows of window frames. DataFusion's own search knows neither infinite times nor the session's time zone.

use std::ops::Range;

use arrow::array::{Array, AsArray, Int64Array};
use arrow::compute::{SortColumn, cast};
use arrow::datatypes::{DataType, Int64Type, IntervalMonthDayNano, TimeUnit};
use datafusion::common::scalar::ScalarStructBuilder;
use datafusion::common::utils::evaluate_partition_ranges;
use datafusion::common::{Result, ScalarValue};
use datafusion::logical_expr::{WindowFrame, WindowFrameBound, WindowFrameUnits};
use meridian_hyperfunctions::add_interval_in;
use meridian_proto::time::US_PER_DAY;
use meridian_proto::zone::ZoneRules;

type Rows = Range<usize>;

/// An offset of RANGE whose days and months are those of a time zone. A plain interval counts them in UTC.
pub struct ZonedOffset {
    pub interval: IntervalMonthDayNano,
    pub zone: String,
}

#[derive(Clone, Copy)]
pub struct FrameEdges {
    start: FrameEdge,
    end: FrameEdge,
}

/// An end of a frame. Distances are negative before the current row.
#[derive(Clone, Copy, PartialEq, Eq)]
enum FrameEdge {
    Unbounded,
    Rows(i128),
    /// The rows that sort as the current row does.
    Peers,
    /// A distance in the values of the one sort key.
    Values(KeyDistance),
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum KeyDistance {
    Fixed(i128),
    /// An interval whose length depends on the time at which it begins.
    Calendar {
        interval: IntervalMonthDayNano,
        zone: ZoneRules,
        is_following: bool,
    },
}

/// The one sort key of a frame with distances.
struct KeyNumbers {
    /// Numbers that rise within each partition. A falling key has its complement, which keeps distances and infinities.
    rising: Int64Array,
    is_descending: bool,
    is_time: bool,
}

impl ZonedOffset {
    /// The offset as the value of a frame's bound.
    pub fn to_scalar(&self) -> Result<ScalarValue> {
        ScalarStructBuilder::new()
            .with_name_and_scalar("interval", ScalarValue::IntervalMonthDayNano(Some(self.interval)))
            .with_name_and_scalar("zone", ScalarValue::from(self.zone.as_str()))
            .build()
    }

    #[must_use]
    pub fn of(offset: &ScalarValue) -> Option<Self> {
        let ScalarValue::Struct(parts) = offset else { return None };
        let part = |name| ScalarValue::try_from_array(parts.column_by_name(name)?, 0).ok();
        match (part("interval")?, part("zone")?) {
            (ScalarValue::IntervalMonthDayNano(Some(interval)), ScalarValue::Utf8(Some(zone))) => {
                Some(Self { interval, zone })
            }
            _ => None,
        }
    }
}

/// Whether a frame over a sort key of this type reaches a distance of time. Only [`FrameEdges`] finds its rows.
#[must_use]
pub fn has_time_offset(frame: &WindowFrame, key_type: &DataType) -> bool {
    let is_offset = |bound: &WindowFrameBound| !bound.is_unbounded() && *bound != WindowFrameBound::CurrentRow;
    frame.units == WindowFrameUnits::Range
        && matches!(key_type, DataType::Timestamp(TimeUnit::Microsecond, _))
        && (is_offset(&frame.start_bound) || is_offset(&frame.end_bound))
}

impl FrameEdges {
    /// `key_type` is that of the only sort key. `None` for offsets in groups, or in values that are no whole numbers.
    #[must_use]
    pub fn of(frame: &WindowFrame, key_type: Option<&DataType>) -> Option<Self> {
        let start = FrameEdge::of(&frame.start_bound, frame.units, key_type)?;
        let end = FrameEdge::of(&frame.end_bound, frame.units, key_type)?;
        Some(Self { start, end })
    }

    /// The frame from a row to the one that lies `shift` rows after it.
    pub(crate) fn up_to(shift: isize) -> Self {
        Self { start: FrameEdge::Rows(shift.min(0) as i128), end: FrameEdge::Rows(shift.max(0) as i128) }
    }

    /// The frame of each row. `partitions` must cover all rows, in order. Neither the starts nor the ends fall.
    pub fn locate(&self, keys: &[SortColumn], partitions: &[Rows]) -> Result<Vec<Rows>> {
        let count = partitions.last().map_or(0, |last| last.end);
        let edges = [self.start, self.end];
        let has_values = edges.iter().any(|edge| matches!(edge, FrameEdge::Values(_)));
        let numbers = if has_values { Some(KeyNumbers::of(&keys[0])?) } else { None };
        let has_peers = count > 0 && edges.contains(&FrameEdge::Peers);
        let peers = if has_peers { evaluate_partition_ranges(count, keys)? } else { Vec::new() };

        let starts = self.start.locate(partitions, &peers, numbers.as_ref(), false);
        let ends = self.end.locate(partitions, &peers, numbers.as_ref(), true);
        Ok(starts.into_iter().zip(ends).map(|(start, end)| start..end.max(start)).collect())
    }

    pub(crate) fn has_moving_start(&self) -> bool {
        self.start != FrameEdge::Unbounded
    }

    /// Whether the frame of a row stays as it is if its partition goes on after `count` rows.
    pub(crate) fn is_final(&self, row: usize, frame: &Rows, count: usize) -> bool {
        match self.end {
            FrameEdge::Rows(distance) => row as i128 + distance < count as i128,
            _ => frame.end < count,
        }
    }
}

impl FrameEdge {
    fn of(bound: &WindowFrameBound, units: WindowFrameUnits, key_type: Option<&DataType>) -> Option<Self> {
        let (offset, sign) = match bound {
            _ if bound.is_unbounded() => return Some(Self::Unbounded),
            WindowFrameBound::CurrentRow if units == WindowFrameUnits::Rows => return Some(Self::Rows(0)),
            WindowFrameBound::CurrentRow => return Some(Self::Peers),
            WindowFrameBound::Preceding(offset) => (offset, -1),
            WindowFrameBound::Following(offset) => (offset, 1),
        };
        match (units, offset) {
            (WindowFrameUnits::Rows, ScalarValue::UInt64(Some(rows))) => Some(Self::Rows(sign * i128::from(*rows))),
            (WindowFrameUnits::Range, _) => KeyDistance::of(offset, sign, key_type?).map(Self::Values),
            _ => None,
        }
    }

    /// For each row, the first row of its frame, or with `is_end` the first row after that frame.
    fn locate(self, partitions: &[Rows], peers: &[Rows], numbers: Option<&KeyNumbers>, is_end: bool) -> Vec<usize> {
        let side = |rows: &Rows| if is_end { rows.end } else { rows.start };
        let mut edges = Vec::with_capacity(partitions.last().map_or(0, |last| last.end));
        let mut next_peers = 0;

        for partition in partitions {
            match self {
                Self::Unbounded => edges.resize(partition.end, side(partition)),
                Self::Rows(distance) => {
                    let longest = partition.len() as i128;
                    let distance = (distance + i128::from(is_end)).clamp(-longest, longest) as isize;
                    let edge = |row: usize| row.saturating_add_signed(distance).clamp(partition.start, partition.end);
                    edges.extend(partition.clone().map(edge));
                }
                Self::Peers => {
                    while edges.len() < partition.end {
                        // Equal keys may go on in the next partition.
                        let group = edges.len()..peers[next_peers].end.min(partition.end);
                        next_peers += usize::from(group.end == peers[next_peers].end);
                        edges.resize(group.end, side(&group));
                    }
                }
                Self::Values(distance) => {
                    let numbers = numbers.expect("a frame with distances has the numbers of its key");
                    numbers.locate(partition, distance, is_end, &mut edges);
                }
            }
        }
        edges
    }
}

impl KeyDistance {
    fn of(offset: &ScalarValue, sign: i128, key_type: &DataType) -> Option<Self> {
        let distance = match (offset, key_type) {
            (ScalarValue::Int16(Some(distance)), DataType::Int16) => i128::from(*distance),
            (ScalarValue::Int32(Some(distance)), DataType::Int32) => i128::from(*distance),
            (ScalarValue::Int64(Some(distance)), DataType::Int64) => i128::from(*distance),
            (ScalarValue::IntervalMonthDayNano(Some(interval)), DataType::Timestamp(TimeUnit::Microsecond, _)) => {
                return Some(Self::of_interval(*interval, ZoneRules::UTC, sign));
            }
            (_, DataType::Timestamp(TimeUnit::Microsecond, _)) => {
                let ZonedOffset { interval, zone } = ZonedOffset::of(offset)?;
                return Some(Self::of_interval(interval, ZoneRules::parse(&zone)?, sign));
            }
            _ => return None,
        };
        Some(Self::Fixed(sign * distance))
    }

    fn of_interval(interval: IntervalMonthDayNano, zone: ZoneRules, sign: i128) -> Self {
        let has_equal_days = matches!(zone, ZoneRules::Fixed(_));
        if interval.months != 0 || interval.days != 0 && !has_equal_days {
            return Self::Calendar { interval, zone, is_following: sign > 0 };
        }

        let days_us = i128::from(interval.days) * i128::from(US_PER_DAY);
        Self::Fixed(sign * (days_us + i128::from(interval.nanoseconds / 1000)))
    }
}

impl KeyNumbers {
    fn of(key: &SortColumn) -> Result<Self> {
        let is_descending = key.options.is_some_and(|options| options.descending);
        let numbers = cast(&key.values, &DataType::Int64)?;
        let numbers = numbers.as_primitive::<Int64Type>();
        let rising = if is_descending { numbers.unary(|number| !number) } else { numbers.clone() };
        Ok(Self { rising, is_descending, is_time: key.values.data_type().is_temporal() })
    }

    /// Appends the edges of a partition's rows. As in PostgreSQL, an edge never moves back, not even at a month's end.
    fn locate(&self, partition: &Rows, distance: KeyDistance, is_end: bool, edges: &mut Vec<usize>) {
        let first = partition.clone().find(|row| self.rising.is_valid(*row)).unwrap_or(partition.end);
        let end = (first..partition.end).rfind(|row| self.rising.is_valid(*row)).map_or(first, |last| last + 1);
        let numbers = &self.rising.values()[..end];

        // No distance leads away from NULL, so such a row has only its peers in reach.
        edges.resize(first, if is_end { first } else { partition.start });
        let mut edge = first;
        for number in &numbers[first..] {
            let first_beyond = self.first_beyond(*number, distance, is_end);
            while numbers.get(edge).is_some_and(|next| i128::from(*next) < first_beyond) {
                edge += 1;
            }
            edges.push(edge);
        }
        edges.resize(partition.end, if is_end { partition.end } else { end });
    }

    /// The least number that lies after the edge. No distance leads to an infinite time, or away from one.
    fn first_beyond(&self, number: i64, distance: KeyDistance, is_end: bool) -> i128 {
        if self.is_time && (number == i64::MIN || number == i64::MAX) {
            return i128::from(number) + i128::from(is_end);
        }

        let reached = match distance {
            KeyDistance::Fixed(distance) => i128::from(number) + distance,
            KeyDistance::Calendar { interval, zone, is_following } => {
                let farthest = if is_following { i64::MAX } else { i64::MIN };
                self.add_interval(number, interval, zone, is_following).unwrap_or(farthest).into()
            }
        };
        let first_beyond = reached + i128::from(is_end);
        if self.is_time { first_beyond.clamp(i128::from(i64::MIN) + 1, i128::from(i64::MAX)) } else { first_beyond }
    }

    fn add_interval(
        &self,
        number: i64,
        mut interval: IntervalMonthDayNano,
        zone: ZoneRules,
        is_following: bool,
    ) -> Option<i64> {
        if is_following == self.is_descending {
            interval = interval.checked_neg()?;
        }

        let flip = |number: i64| if self.is_descending { !number } else { number };
        add_interval_in(zone, flip(number), interval).map(flip)
    }
}
