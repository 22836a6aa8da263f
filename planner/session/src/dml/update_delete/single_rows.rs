//! An UPDATE or a DELETE whose values or BEFORE triggers read its own table. Each change is stored before the next one
//! is computed.

use std::collections::HashSet;
use std::sync::Arc;

use arrow::array::RecordBatch;
use futures::{StreamExt, stream};
use meridian_planner_base::error::SqlError;
use meridian_planner_binder::statement::BoundChange;
use meridian_proto::catalog::Table;
use meridian_proto::object::{Trigger, TriggerEvent};

use super::{Changed, Search, SearchPlan, hashes_of_rows, may_change};
use crate::dml::constraint_checker::may_have_twins;
use crate::dml::executor::WriteExecutor;
use crate::dml::pending_rows::PendingSet;
use crate::dml::routine_host::{RoutineHost, RowCode};
use crate::dml::row_feed::RowFeed;
use crate::dml::table_keys::keys_of;
use crate::dml::write_context::WriteContext;
use crate::stream::ready;

pub(super) struct SingleChanges {
    feed: RowFeed,
    pending: Arc<PendingSet>,
    /// Hashes of the rows that were found more than once.
    repeated: HashSet<u128>,
}

impl SingleChanges {
    pub(super) fn has_twin(&self, table: &Table, row: &RecordBatch) -> Result<bool, SqlError> {
        Ok(may_have_twins(table) && hashes_of_rows(table, row)?.iter().any(|hash| self.repeated.contains(hash)))
    }
}

impl WriteExecutor<'_> {
    pub(super) fn sees_earlier_changes(&self, change: &BoundChange, context: &WriteContext<'_>) -> bool {
        let table = &change.table;
        let event = if change.assigned.is_some() { TriggerEvent::Update } else { TriggerEvent::Delete };
        // Rows may swap their keys, as with `SET id = id + 1`, only if they are written together.
        let sets_key = event == TriggerEvent::Update
            && keys_of(table).flat_map(|(key, _)| &key.columns).any(|id| may_change(change, table, *id));
        let reads = |trigger: &Trigger| self.session.reads_table(RowCode::Trigger(trigger), table, context.catalog);
        self.values_read(&change.rows, table, context) || !sets_key && self.before_row(table, event).iter().any(reads)
    }

    /// Finds all rows. The search gets them through [`Self::next_change`].
    pub(super) async fn search_singly(
        &mut self,
        change: &BoundChange,
        context: &WriteContext<'_>,
        found: SearchPlan,
    ) -> Result<(Search, SingleChanges), SqlError> {
        let numbered = change.needs_numbers().then(|| change.numbered_rows());
        let feed = self.start_feed(numbered.as_ref().unwrap_or(&change.rows), Some(change.table.id), context).await?;
        let hashes = hashes_of_rows(&change.table, &feed.rows)?;
        let mut seen = HashSet::new();
        let repeated = hashes.iter().copied().filter(|hash| !seen.insert(*hash)).collect();
        let pending = Arc::new(PendingSet::new(hashes));
        self.note_all_rows(Some(Arc::clone(&pending)));
        Ok((self.search_of(change, found, stream::empty().boxed()), SingleChanges { feed, pending, repeated }))
    }

    pub(super) async fn next_change(
        &mut self,
        search: &mut Search,
        rows: &mut SingleChanges,
        context: &WriteContext<'_>,
    ) -> Result<Changed, SqlError> {
        self.writes(&mut None).settle().await?;
        if !rows.feed.is_done() {
            search.rows = ready(self.next_row(&mut rows.feed, context).await?);
        }
        let changed = search.next_portion(usize::MAX).await?;
        search.is_done = rows.feed.is_done();
        rows.pending.check_unchanged(&search.table, &hashes_of_rows(&search.table, &changed.gone)?)?;
        Ok(changed)
    }
}
