//! The two changes of hidden keys that concern periods with rows (R68). Both fence their table.

use std::collections::BTreeSet;
use std::sync::Arc;

use meridian_cluster::LockWait;
use meridian_cluster::data::is_dead;
use meridian_cluster::period_loads::TablePeriod;
use meridian_planner_base::error::SqlError;
use meridian_planner_catalog::relation::qualified_chunk_name;
use meridian_planner_syntax::statement::Statement;
use meridian_planner_syntax::statements::insert::InsertStatement;
use meridian_planner_syntax::trees::parse_query_text;
use meridian_planner_write::parts::table_rewrite::TableRewrite;
use meridian_proto::catalog::{Chunk, Table, TableKind};
use meridian_proto::chosen_slots::{HiddenKey, SlotChoice};
use meridian_proto::command::MetaCommand;
use meridian_proto::table_lock::LockMode;
use meridian_proto::{ChunkId, ColumnId, Rejection, TableId, TimeUs};
use tokio_util::sync::CancellationToken;

use super::DdlExecutor;
use super::definitions::name_of;
use crate::session::Session;

impl Session {
    /// Ends a crowded period after its last row, so that the hidden key divides the rest of its chunk interval.
    /// Returns the time of the cut; `None` if the period needs none, or has no room for one.
    pub async fn cut_period(
        &mut self,
        period: TablePeriod,
        cancel: &CancellationToken,
    ) -> Result<Option<TimeUs>, SqlError> {
        self.pid = self.gateway.table_locks.cut_pid();
        self.begin_implicit().await;
        let cut = Box::pin(self.ddl().queue_cut(period, cancel)).await;
        self.end_implicit(matches!(cut, Ok(Some(_)))).await?;
        cut
    }
}

impl DdlExecutor<'_> {
    async fn queue_cut(&mut self, period: TablePeriod, cancel: &CancellationToken) -> Result<Option<TimeUs>, SqlError> {
        let catalog = self.session.catalog_now(cancel).await?;
        let Some(table) = catalog.table(period.table).filter(|table| needs_cut(table, period.start)) else {
            return Ok(None);
        };

        // The fence waits for every chunk of the table, and its writers would queue behind it meanwhile.
        if catalog.view.chunks_of(table.id).any(|chunk| is_dead(&catalog.view, chunk.primary)) {
            return Ok(None);
        }

        // A first look stops no writer. It finds the periods whose rows come in no order of time.
        let gateway = Arc::clone(&self.session.gateway);
        let pid = self.session.pid;
        if gateway.begin(pid).find_cut(&table, period.start, LockWait::No).await?.is_none() {
            return Ok(None);
        }

        self.session.lock_definition(&table, LockMode::Exclusive, &catalog, cancel).await?;
        // Locks on the chunks would outlast that on the table, and fail NOWAIT or hide rows from SKIP LOCKED.
        self.session.fence_writers(table.id, cancel).await?;

        let wait = self.session.lock_wait();
        let writes = self.session.open_mut()?.writes_mut().get_or_insert_with(|| gateway.begin(pid));
        let Some(time) = writes.find_cut(&table, period.start, wait).await? else { return Ok(None) };
        self.session.queue_ddl(MetaCommand::ChooseSlots { table: table.id, choice: SlotChoice::Cut(time) })?;
        Ok(Some(time))
    }

    /// Frees columns for DDL that drops or retypes them, or adds a unique key without them. Each period that they
    /// divide gets all its rows in one slot.
    pub(super) async fn release_columns(
        &mut self,
        id: TableId,
        columns: &[ColumnId],
        cancel: &CancellationToken,
    ) -> Result<(), SqlError> {
        if !self.followed_table(id)?.hidden_columns().iter().any(|hidden| columns.contains(hidden)) {
            return Ok(());
        }

        self.session.store_columns(id, cancel).await?;
        let divided = self.followed_table(id)?;
        let mut gathered = divided.clone();
        if let TableKind::Hypertable(hypertable) = &mut gathered.kind {
            hypertable.release_columns(columns);
            hypertable.chosen.released.extend(columns);
        }
        self.session.open_mut()?.overlay_mut().altered.insert(id, Arc::new(gathered.clone()));
        self.session
            .queue_ddl(MetaCommand::ChooseSlots { table: id, choice: SlotChoice::Release(columns.to_vec()) })?;

        // Such a table is empty, takes no rows, and loses its chunks with the commit.
        if self.session.open_mut()?.overlay().repartitioned.contains(&id) {
            return Ok(());
        }

        let is_released =
            |chunk: &Arc<Chunk>| divided.hidden_key_at(chunk.range.start).is_some_and(|key| key.has_any(columns));
        let chunks = self.session.catalog_now(cancel).await?.chunks_of(&divided);
        let chunks = chunks.into_iter().filter(is_released).collect();
        Box::pin(self.gather_rows(Arc::new(gathered), chunks, cancel)).await
    }

    /// The transaction's definition of a table, with the newest slots.
    fn followed_table(&self, id: TableId) -> Result<Table, SqlError> {
        let dropped = || Rejection::Conflict(format!("table {id} was dropped"));
        let table = self.session.current_catalog().table(id).ok_or_else(dropped)?;
        let view = self.session.gateway.cluster.catalog.current();
        let followed = view.table(id).and_then(|newest| table.with_intervals_of(newest));
        Ok(followed.unwrap_or_else(|| Arc::unwrap_or_clone(table)))
    }

    /// Writes the rows of chunks again, and deletes the originals. The chunks stay, since older snapshots read them.
    async fn gather_rows(
        &mut self,
        table: Arc<Table>,
        mut chunks: Vec<Arc<Chunk>>,
        cancel: &CancellationToken,
    ) -> Result<(), SqlError> {
        let Some(hypertable) = table.hypertable() else { return Ok(()) };
        // The tombstones carry this command, and so spare the copies (R19).
        let before_copies = self.session.statement_snapshot(cancel).await?.stamp();

        // The target of a period is read before it gets the rows of the others.
        let target_slot = |start| table.hidden_key_at(start).map(|key| key.whole_slot(start));
        chunks.sort_by_key(|chunk| (chunk.range.start, target_slot(chunk.range.start) != Some(chunk.slot)));
        let unchecked = Table { constraints: Vec::new(), ..Table::clone(&table) };
        for chunk in &chunks {
            let query = parse_query_text(&format!("SELECT * FROM {}", qualified_chunk_name(hypertable, chunk.id)))?;
            let copy = Statement::Insert(Arc::new(InsertStatement::of_query(name_of(&table), query)));
            let rewrite = TableRewrite::new(table.id, &unchecked, Vec::new());
            self.session.empty_dropped_chunks(&copy, cancel).await?;
            Box::pin(self.session.dml().rewrite(rewrite, &copy, cancel)).await?;
        }

        // A new target gets a tombstone too, since a writer with an older snapshot must conflict there.
        let starts: BTreeSet<TimeUs> = chunks.iter().map(|chunk| chunk.range.start).collect();
        let present = self.session.current_catalog().chunks_of(&table);
        let emptied = present.iter().filter(|chunk| starts.contains(&chunk.range.start));
        let emptied: Vec<ChunkId> = emptied.map(|chunk| chunk.id).collect();

        let gateway = Arc::clone(&self.session.gateway);
        let pid = self.session.pid;
        let writes = self.session.open_mut()?.writes_mut().get_or_insert_with(|| gateway.begin(pid));
        Ok(writes.empty_chunks(&table, &emptied, before_copies).await?)
    }
}

/// Whether the table's hidden key would divide the rest of a period. Another gateway may have cut it already.
fn needs_cut(table: &Table, start: TimeUs) -> bool {
    let Some(hypertable) = table.hypertable() else { return false };
    let has_key = hypertable.chosen.hidden_key.as_ref().is_some_and(HiddenKey::divides);
    let is_divided = table.hidden_key_at(start).is_some_and(HiddenKey::divides);
    has_key && !is_divided && !hypertable.chosen.cuts.contains(&hypertable.chunk_range(start).end)
}
