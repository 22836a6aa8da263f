//! Cuts the times of a large chunk into *bands*, each of which compression writes as segments of its own. Pure: facts
//! in, ranges out.
//!
//! In series order every row group has all times, so a read of five minutes costs the whole chunk. With bands it costs
//! one of them. But each cut starts every series anew, in its encodings and in another row group. So only long series
//! are cut often.

use std::ops::RangeInclusive;

use crate::segment::WIDTHS_US;

/// Most bands of equal length. The newest band of a table has at most about this part of its chunk's times.
const BANDS_MAX: u64 = 16;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BandLimits {
    /// Fewest rows of a chunk with bands.
    pub chunk_rows_min: u64,
    /// Fewest rows of each band of equal length, in all and of one series.
    pub rows_min: u64,
    pub series_rows_min: u64,
    /// Fewest rows of a series in a chunk whose newest times get a band of their own.
    pub newest_series_rows_min: u64,
}

impl Default for BandLimits {
    fn default() -> Self {
        // A million rows are 16 row groups, or a few megabytes.
        Self { chunk_rows_min: 1 << 20, rows_min: 4 << 20, series_rows_min: 8192, newest_series_rows_min: 512 }
    }
}

/// Facts about the rows that are compressed.
#[derive(Clone, Copy, Debug)]
pub struct BandFacts {
    pub rows: u64,
    /// An estimate of the rows of one series.
    pub series_rows: u64,
    /// Range of the times, both ends included.
    pub time: (i64, i64),
    /// The latest time in the table's other chunks on this shard.
    pub others_time_max: i64,
}

/// Ascending ranges that cover every time once.
pub fn pick_bands(facts: BandFacts, limits: BandLimits) -> Vec<RangeInclusive<i64>> {
    let (first, last) = (i128::from(facts.time.0), i128::from(facts.time.1));
    let span = last - first + 1;
    let count = (facts.rows / limits.rows_min).min(facts.series_rows / limits.series_rows_min).clamp(1, BANDS_MAX);
    let length = span / i128::from(count);
    let mut cuts: Vec<i128> = (1..i128::from(count)).map(|band| align(first + band * length, length)).collect();

    // Dashboards ask for the newest minutes far more often than for others, and each table pays for this cut once.
    let newest_length = span / i128::from(BANDS_MAX);
    let is_newest = i128::from(facts.others_time_max) <= last + newest_length;
    let is_large = facts.rows >= limits.chunk_rows_min && facts.series_rows >= limits.newest_series_rows_min;
    if is_newest && is_large && count <= BANDS_MAX / 2 {
        cuts.push(align(last + 1 - newest_length, newest_length));
    }

    let mut bands = Vec::new();
    let mut start = i64::MIN;
    for cut in cuts {
        if first.max(start.into()) < cut && cut <= last {
            bands.push(start..=cut as i64 - 1);
            start = cut as i64;
        }
    }
    bands.push(start..=i64::MAX);
    bands
}

/// The nearest border of the widest buckets that fit into a band, so that a cut splits few series blocks.
fn align(time: i128, length: i128) -> i128 {
    let width = WIDTHS_US.into_iter().map(i128::from).rfind(|width| *width <= length).unwrap_or(1);
    (time + width / 2).div_euclid(width) * width
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: i64 = 3_600_000_000;

    /// The hours at which the later bands of a day begin.
    fn cuts(rows: u64, series_rows: u64, others_time_max: i64) -> Vec<i64> {
        let facts = BandFacts { rows, series_rows, time: (0, 24 * HOUR - 10_000_000), others_time_max };
        pick_bands(facts, BandLimits::default())[1..].iter().map(|band| band.start() / HOUR).collect()
    }

    #[test]
    fn only_long_series_in_large_chunks_are_cut() {
        assert!(cuts(100_000_000, 8640, 48 * HOUR).is_empty());
        assert!(cuts(500_000, 86_400, 0).is_empty());
        assert_eq!(cuts(100_000_000, 34_560, 48 * HOUR), [6, 12, 18]);
        assert_eq!(cuts(10_000_000, 86_400, 48 * HOUR), [12]);
    }

    #[test]
    fn the_newest_times_of_a_table_get_a_band() {
        assert_eq!(cuts(3_000_000, 1440, i64::MIN), [22]);
        assert_eq!(cuts(3_000_000, 1440, 24 * HOUR), [22]);
        assert!(cuts(3_000_000, 100, i64::MIN).is_empty());
    }

    #[test]
    fn bands_cover_every_time_once() {
        let times = [i64::MIN, i64::MIN + 1, -HOUR, -1, 0, 5, 40, HOUR + 1, 9000 * HOUR, i64::MAX - 1, i64::MAX];
        let pairs = times.into_iter().flat_map(|first| times.map(|last| (first, last)));
        for time in pairs.filter(|(first, last)| first <= last) {
            for count in 1..20 {
                let facts = BandFacts { rows: count << 22, series_rows: u64::MAX, time, others_time_max: i64::MIN };
                let bands = pick_bands(facts, BandLimits::default());
                assert_eq!((*bands[0].start(), *bands[bands.len() - 1].end()), (i64::MIN, i64::MAX));
                assert!(bands.iter().all(|band| !band.is_empty()), "{bands:?}");
                assert!(bands.windows(2).all(|pair| pair[0].end() + 1 == *pair[1].start()), "{bands:?}");
            }
        }
    }
}
