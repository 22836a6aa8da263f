//! The refresh state of continuous aggregates. Chunks list their changes; the catalog notes the loss of whole chunks.

use meridian_proto::command::Reply;
use meridian_proto::continuous::Progress;
use meridian_proto::object::Object;
use meridian_proto::{ChunkId, Refusal, TableId, TimeRange};

use super::{Catalog, Outcome};

impl Catalog {
    /// Compares the revision, so that of two concurrent refreshes only one commits its rows.
    pub(super) fn set_progress(&mut self, view: u32, mut progress: Progress, read_chunks: &[ChunkId]) -> Outcome {
        let conflict = || Refusal::Conflict(format!("continuous aggregate {view} was changed during its refresh"));
        let mut object = Object::clone(self.objects.get(&view).ok_or_else(conflict)?);
        let is_next = |stored: &Progress| stored.revision.checked_add(1) == Some(progress.revision);
        let continuous = object.continuous_mut().filter(|of| is_next(&of.progress)).ok_or_else(conflict)?;
        // A drop before the aggregate's commit found nothing to invalidate, and the chunk's times may be forgotten.
        if read_chunks.iter().any(|chunk| !self.chunks.contains_key(chunk)) {
            mark_stale(&mut progress, &[TimeRange::ALL]);
        }
        continuous.progress = progress;
        self.put_object(object);
        Ok(Reply::Done)
    }

    /// Marks the times of dropped chunks as stale in the aggregates of their table.
    pub(super) fn invalidate(&mut self, source: TableId, dropped: &[TimeRange]) {
        let reads = |object: &&Object| !dropped.is_empty() && object.continuous().is_some_and(|of| of.source == source);
        let readers: Vec<Object> = self.objects.values().map(AsRef::as_ref).filter(reads).cloned().collect();
        for mut object in readers {
            let Some(continuous) = object.continuous_mut() else { continue };
            mark_stale(&mut continuous.progress, dropped);
            self.put_object(object);
        }
    }
}

fn mark_stale(progress: &mut Progress, ranges: &[TimeRange]) {
    progress.revision = progress.revision.wrapping_add(1);
    progress.stale = progress.stale.with(ranges.iter().copied()).bounded();
}
