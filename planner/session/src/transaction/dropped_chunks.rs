//! `drop_chunks` within a transaction. The chunks leave the catalog with the commit, and are hidden from the
//! transaction until then. A later write may need their times again, so before it they are emptied as by TRUNCATE.
//! A chunk that has got new rows since then stays.

use std::sync::Arc;

use meridian_planner_base::error::SqlError;
use meridian_planner_catalog::statement_catalog::DroppedChunk;
use meridian_planner_syntax::statement::Statement;
use meridian_planner_syntax::statements::writes::has_write;
use meridian_proto::{ChunkId, TableId};
use tokio_util::sync::CancellationToken;

use crate::session::Session;
use crate::state::open_transaction::OpenTransaction;
use crate::stream::cancellable;

impl Session {
    /// Deletes the rows of the hidden chunks into which a statement may write.
    pub(crate) async fn empty_dropped_chunks(
        &mut self,
        statement: &Statement,
        cancel: &CancellationToken,
    ) -> Result<(), SqlError> {
        let statement = match statement {
            Statement::Explain { options, statement } if options.analyze => statement,
            statement => statement,
        };
        let target = match statement {
            Statement::Insert(insert) => Some(&insert.target.name),
            Statement::CopyFrom(copy) => Some(&copy.table),
            Statement::Change(_) | Statement::Merge(_) | Statement::Steps(_) | Statement::Continuous(_) => None,
            Statement::CreateTableAs(create) if has_write(&create.query) => None,
            _ => return Ok(()),
        };
        let target = target.and_then(|name| self.current_catalog().resolve(name)).map(|table| table.id);
        let is_due = |_, dropped: &DroppedChunk| dropped.is_hidden && target.is_none_or(|table| table == dropped.table);
        for (table, chunks) in self.open_mut()?.dropped_by_table(is_due) {
            self.empty_chunks(table, chunks, cancel).await?;
        }
        Ok(())
    }

    async fn empty_chunks(
        &mut self,
        table: TableId,
        mut chunks: Vec<ChunkId>,
        cancel: &CancellationToken,
    ) -> Result<(), SqlError> {
        let (gateway, pid, wait) = (Arc::clone(&self.gateway), self.pid, self.lock_wait());
        let Some(table) = self.catalog_now(cancel).await?.table(table) else { return Ok(()) };
        let view = gateway.cluster.catalog.current();
        chunks.retain(|chunk| view.chunk(*chunk).is_some());
        let writes = self.open_mut()?.writes.get_or_insert_with(|| gateway.begin(pid));
        cancellable(cancel, Box::pin(writes.lock_whole_chunks(&chunks, None, wait))).await?;

        let stamp = self.statement_snapshot(cancel).await?.stamp();
        let OpenTransaction { rows, overlay, .. } = self.open_mut()?;
        let writes = rows.writes.get_or_insert_with(|| gateway.begin(pid));
        writes.empty_chunks(&table, &chunks, stamp).await?;
        let emptied = |chunk| {
            (chunk, DroppedChunk { table: table.id, is_hidden: false, write_batch_count: writes.batches_of(chunk) })
        };
        Arc::make_mut(&mut overlay.dropped_chunks).extend(chunks.into_iter().map(emptied));
        Ok(())
    }

    pub(crate) fn hides_chunks(&mut self) -> bool {
        self.transaction.as_mut().is_some_and(|open| {
            open.absorb_deferred();
            open.overlay.dropped_chunks.values().any(|dropped| dropped.is_hidden)
        })
    }
}
