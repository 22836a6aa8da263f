//! Unique keys as a shard checks them (R46). A key's *series* is its values without the time.

mod fingerprint;
mod newest_times;
mod points;
mod sought;

pub use fingerprint::distinct_locks;
pub(crate) use fingerprint::{combined, fingerprints, fingerprints_at};
pub(crate) use newest_times::{NewestTimes, SeriesTracker};
pub(crate) use points::ColumnPoints;
pub(crate) use sought::{SeriesTimes, SoughtKeys, has_time_within};
