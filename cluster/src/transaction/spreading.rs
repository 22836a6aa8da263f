//! A writer's part in the choice of slots: it spreads crowded periods, and keeps sparse ones whole (R67).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use arrow::array::RecordBatch;
use meridian_proto::catalog::{ChunkCell, Table};
use meridian_proto::chosen_slots::{HiddenKey, SlotChoice};
use meridian_proto::command::MetaCommand;
use meridian_proto::continuous::INTERNAL;
use meridian_proto::pending_ddl::pending_ddl_of;
use meridian_proto::release::ClusterVersion;
use meridian_proto::{ColumnId, Rejection, SqlType, TimeRange, TimeUs, Ts};
use tokio::time::Instant;
use tracing::{debug, info};

use super::{ChunkLockSet, Inner, Transaction, TransactionClient};
use crate::lock_wait::LockWait;
use crate::period_loads::TablePeriod;
use crate::split::{date_time, times_of};
use crate::view::CatalogView;

/// Longest time for which a choice delays a writer that has all its chunks. The write succeeds without it too.
const CHOICE_WAIT: Duration = Duration::from_secs(2);

impl TransactionClient {
    /// Waits for a crowded period that a hidden key would divide if it had no chunk.
    pub async fn next_period_to_cut(&self) -> TablePeriod {
        self.inner.loads.next_to_cut().await
    }
}

impl Transaction {
    /// Counts new rows, and may change the slots of their periods. Returns the view after such a change.
    pub(super) async fn choose_slots(
        &mut self,
        table: &Table,
        batch: &RecordBatch,
        missing: &[ChunkCell],
        view: &Arc<CatalogView>,
        write_deadline: Instant,
    ) -> Option<Arc<CatalogView>> {
        // New chunks need the meta group anyway, and would keep the slots that a missed choice has left them.
        let deadline = if missing.is_empty() { None } else { Some(write_deadline) };
        let chosen = self.inner.count_load(table, batch, view, deadline).await;
        let view = chosen.as_ref().unwrap_or(view);
        let newest = view.table(table.id)?;
        if missing.is_empty() || !has_dividing_key(newest) {
            return chosen;
        }

        // Such periods would get many chunks with few rows.
        let mut starts: BTreeSet<TimeUs> = missing.iter().map(|cell| cell.start).collect();
        starts.retain(|start| view.chunks_of_period(newest, *start).next().is_none());
        if starts.is_empty() || !self.new_cells.entry(table.id).or_default().is_sparse(starts.len(), missing.len()) {
            return chosen;
        }
        let choice = SlotChoice::KeepWhole(starts.into_iter().collect());
        Box::pin(self.inner.choose(table, choice, write_deadline)).await.or(chosen)
    }

    /// The earliest time within a period that lies above all its rows, deleted ones included: older snapshots still
    /// read those (R68). `None` if there is no such time.
    pub async fn find_cut(
        &mut self,
        table: &Table,
        start: TimeUs,
        wait: LockWait,
    ) -> Result<Option<TimeUs>, Rejection> {
        let view = self.inner.cluster.catalog.current();
        let request = || ChunkLockSet { wants_time_max: true, ..ChunkLockSet::default() };
        let requests = view.chunks_of_period(table, start).map(|chunk| (chunk.id, request())).collect();
        let busy = || Rejection::Conflict(format!("table \"{}\" is locked", table.name));
        let responses = self.lock_many(requests, Ts(0), wait).await?.ok_or_else(busy)?;

        let Some(last) = responses.iter().map(|response| response.time_max.unwrap_or(i64::MAX)).max() else {
            return Ok(None);
        };
        let time = table.hypertable().and_then(|hypertable| table.schema.column(hypertable.time_column));
        let cut = if time.is_some_and(|column| column.sql_type == SqlType::Date) {
            let last_day = last.max(start.0.div_euclid(date_time(1).0));
            i32::try_from(last_day.saturating_add(1)).map_or(TimeUs::INFINITY, date_time)
        } else {
            TimeUs(last.max(start.0).saturating_add(1))
        };
        Ok((cut < table.chunk_range(start).end).then_some(cut))
    }
}

impl Inner {
    /// Returns the view with a new hidden key, if these rows show that their period is crowded. Without a deadline,
    /// the choice takes at most [`CHOICE_WAIT`].
    pub(super) async fn count_load(
        &self,
        table: &Table,
        batch: &RecordBatch,
        view: &CatalogView,
        deadline: Option<Instant>,
    ) -> Option<Arc<CatalogView>> {
        let range = undivided_period(table, batch, view)?;
        let columns = self.loads.observe(table, range, batch)?;
        let deadline = deadline.unwrap_or_else(|| Instant::now() + CHOICE_WAIT);
        Box::pin(self.spread(table, range.start, columns, deadline)).await
    }

    /// Gives the table of a crowded period a hidden key, and asks for a cut if the period has a chunk already.
    async fn spread(
        &self,
        table: &Table,
        start: TimeUs,
        columns: Vec<ColumnId>,
        deadline: Instant,
    ) -> Option<Arc<CatalogView>> {
        let period = TablePeriod { table: table.id, start };
        let chosen = if has_dividing_key(table) {
            None
        } else {
            self.choose(table, SlotChoice::HideKey(columns), deadline).await
        };
        self.loads.postpone(period);

        let newest = chosen.as_ref().and_then(|view| view.table(table.id)).map_or(table, AsRef::as_ref);
        if newest.hidden_key_at(start).is_some_and(HiddenKey::divides) {
            info!(table = table.name, "a hidden key spreads the table");
            self.loads.forget(period);
        } else if has_dividing_key(newest) {
            self.loads.ask_for_cut(period);
        }
        chosen
    }

    async fn choose(&self, table: &Table, choice: SlotChoice, deadline: Instant) -> Option<Arc<CatalogView>> {
        let cluster = &self.cluster;
        let chosen = match cluster.meta.propose(MetaCommand::ChooseSlots { table: table.id, choice }, deadline).await {
            Ok((_, version)) => cluster.catalog.wait_for(version, deadline).await,
            Err(rejection) => Err(rejection),
        };
        chosen.inspect_err(|error| debug!(table = table.name, %error, "could not choose slots")).ok()
    }
}

fn has_dividing_key(table: &Table) -> bool {
    table.hypertable().and_then(|hypertable| hypertable.chosen.hidden_key.as_ref()).is_some_and(HiddenKey::divides)
}

/// The period of a batch's last row, if all its rows go to one chunk and a hidden key may change that.
pub(crate) fn undivided_period(table: &Table, batch: &RecordBatch, view: &CatalogView) -> Option<TimeRange> {
    let hypertable = table.hypertable().filter(|hypertable| hypertable.space.is_empty())?;
    // The tables of aggregates and of open transactions are left alone.
    let is_named = table.namespace != INTERNAL && pending_ddl_of(&view.table(table.id)?.namespace).is_none();
    if !is_named || view.data_nodes().nth(1).is_none() || view.cluster_version() < ClusterVersion::THIRD {
        return None;
    }

    let last_row = batch.slice(batch.num_rows().checked_sub(1)?, 1);
    let range = hypertable.chunk_range(*times_of(table, &last_row).ok()?.first()?);
    let is_divided = table.hidden_key_at(range.start).is_some_and(HiddenKey::divides);
    let has_ended = hypertable.chosen.cuts.contains(&range.end);
    let is_finite = range.start != TimeUs::NEG_INFINITY && range.end != TimeUs::INFINITY;
    (is_finite && !is_divided && !has_ended && hypertable.chosen.released.is_empty()).then_some(range)
}
