//! The operator that fills the gaps of queries that group by `time_bucket_gapfill`, and the search for its bounds.

pub(crate) mod bounds;
pub(crate) mod node;
