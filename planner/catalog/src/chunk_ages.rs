//! The times by which chunks are listed, dropped and compressed. The chunks into which Meridian has divided an interval
//! by itself count as the one chunk that it would otherwise have (R67).

use std::collections::BTreeMap;
use std::sync::Arc;

use meridian_proto::catalog::{Chunk, Table};
use meridian_proto::{TimeRange, TimeUs};

/// The chunks whose times fit a condition: those of their rows, or the instant of their creation.
pub(crate) fn chunks_by_age(
    table: &Table,
    mut chunks: Vec<Arc<Chunk>>,
    is_by_creation: bool,
    fits: impl Fn(TimeRange) -> bool,
) -> Vec<Arc<Chunk>> {
    let interval_of = |chunk: &Chunk| {
        table.hypertable().map_or(chunk.range, |hypertable| hypertable.interval_range(chunk.range.start))
    };
    if !is_by_creation {
        chunks.retain(|chunk| fits(interval_of(chunk)));
        return chunks;
    }

    let mut first_created: BTreeMap<TimeUs, Option<TimeUs>> = BTreeMap::new();
    for chunk in &chunks {
        let first = first_created.entry(interval_of(chunk).start).or_insert(chunk.created);
        *first = chunk.created.min(*first);
    }

    chunks.retain(|chunk| {
        let is_hidden = table.hidden_key_at(chunk.range.start).is_some();
        let created = if is_hidden { first_created[&interval_of(chunk).start] } else { chunk.created };
        created.is_some_and(|at| fits(TimeRange { start: at, end: at }))
    });
    chunks
}
