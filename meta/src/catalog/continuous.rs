//! The refresh state of continuous aggregates. Chunks list their changes; the catalog notes the loss of whole chunks.

use meridian_proto::command::CommandReply;
use meridian_proto::continuous::{ContinuousView, RefreshState};
use meridian_proto::object::SchemaObject;
use meridian_proto::{ChunkId, Rejection, TableId, TimeRange};

use super::{Catalog, CommandOutcome};

impl Catalog {
    /// Compares the revision, so that of two concurrent refreshes only one commits its rows.
    pub(super) fn set_refresh_state(
        &mut self,
        view: u32,
        mut refresh_state: RefreshState,
        read_chunks: &[ChunkId],
    ) -> CommandOutcome {
        let conflict = || Rejection::Conflict(format!("continuous aggregate {view} was changed during its refresh"));
        let mut object = SchemaObject::clone(self.objects.get(&view).ok_or_else(conflict)?);
        let is_next = |stored: &RefreshState| stored.revision.checked_add(1) == Some(refresh_state.revision);
        let continuous =
            object.continuous_mut().filter(|aggregate| is_next(&aggregate.refresh_state)).ok_or_else(conflict)?;
        // A drop before the aggregate's commit found nothing to invalidate, and the chunk's times may be forgotten.
        if read_chunks.iter().any(|chunk| !self.chunks.contains_key(chunk)) {
            mark_stale(&mut refresh_state, &[TimeRange::ALL]);
        }
        continuous.refresh_state = refresh_state;
        self.put_object(object);
        Ok(CommandReply::Done)
    }

    /// Marks the times of dropped chunks as stale in the aggregates of their table.
    pub(super) fn invalidate(&mut self, source: TableId, dropped: &[TimeRange]) {
        self.invalidate_where(|aggregate| aggregate.source == source, dropped);
    }

    /// Marks times as stale in the aggregate whose rows a table stores.
    pub(super) fn invalidate_stored(&mut self, materialization: TableId, ranges: &[TimeRange]) {
        self.invalidate_where(|aggregate| aggregate.materialization == materialization, ranges);
    }

    fn invalidate_where(&mut self, is_meant: impl Fn(&ContinuousView) -> bool, ranges: &[TimeRange]) {
        let is_stale = |object: &&SchemaObject| !ranges.is_empty() && object.continuous().is_some_and(&is_meant);
        let stale: Vec<SchemaObject> = self.objects.values().map(AsRef::as_ref).filter(is_stale).cloned().collect();
        for mut object in stale {
            let Some(continuous) = object.continuous_mut() else { continue };
            mark_stale(&mut continuous.refresh_state, ranges);
            self.put_object(object);
        }
    }
}

fn mark_stale(refresh_state: &mut RefreshState, ranges: &[TimeRange]) {
    refresh_state.revision = refresh_state.revision.wrapping_add(1);
    refresh_state.stale = refresh_state.stale.with(ranges.iter().copied()).bounded();
}
