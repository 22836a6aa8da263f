//! `drop_chunks` within a transaction. The chunks leave the catalog with the commit, and are hidden from the
//! transaction until then. A later write may need their times again, so before it they are emptied as by TRUNCATE.
//! A chunk that has got new rows since then stays.

use std::collections::BTreeMap;
use std::sync::Arc;

use meridian_planner_base::error::SqlError;
use meridian_planner_catalog::statement_catalog::DroppedChunk;
use meridian_planner_syntax::statement::Statement;
use meridian_planner_syntax::statements::writes::has_write;
use meridian_proto::command::MetaCommand;
use meridian_proto::{ChunkId, TableId};
use tokio_util::sync::CancellationToken;

use super::open::OpenTransaction;
use crate::session::Session;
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
        let is_due = |_, of: &DroppedChunk| of.is_hidden && target.is_none_or(|table| table == of.table);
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
        for chunk in &chunks {
            cancellable(cancel, writes.lock_all(*chunk, None, wait)).await?;
        }
        let stamp = self.statement_snapshot(cancel).await?.stamp();
        let OpenTransaction { writes, overlay, .. } = self.open_mut()?;
        let writes = writes.get_or_insert_with(|| gateway.begin(pid));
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
            open.overlay.dropped_chunks.values().any(|of| of.is_hidden)
        })
    }
}

impl OpenTransaction {
    pub(crate) fn hide_chunks(&mut self, table: TableId, chunks: Vec<ChunkId>) {
        for chunk in chunks {
            let hidden = DroppedChunk { table, is_hidden: true, write_batch_count: self.write_batch_count(chunk) };
            Arc::make_mut(&mut self.overlay.dropped_chunks).insert(chunk, hidden);
        }
    }

    /// Counts the write batches of hidden chunks anew, since undone batches keep their numbers.
    pub(crate) fn hide_chunks_again(&mut self) {
        for (table, chunks) in self.dropped_by_table(|_, of| of.is_hidden) {
            self.hide_chunks(table, chunks);
        }
    }

    /// Adds the drops to the DDL of the commit. All rows must have been sent.
    pub(crate) fn drop_chunks_at_commit(&mut self) -> Result<(), SqlError> {
        if self
            .overlay
            .dropped_chunks
            .iter()
            .any(|(chunk, of)| of.is_hidden && of.write_batch_count != self.write_batch_count(*chunk))
        {
            return Err(SqlError::unsupported(
                "a statement cannot write into a chunk that its own trigger or function has dropped",
            ));
        }
        let unused = self.dropped_by_table(|chunk, of| of.write_batch_count == self.write_batch_count(chunk));
        self.ddl.extend(unused.into_iter().map(|(table, chunks)| MetaCommand::DropChunks { table, chunks }));
        Ok(())
    }

    fn write_batch_count(&self, chunk: ChunkId) -> u32 {
        self.writes.as_ref().map_or(0, |writes| writes.batches_of(chunk))
    }

    fn dropped_by_table(&self, is_wanted: impl Fn(ChunkId, &DroppedChunk) -> bool) -> BTreeMap<TableId, Vec<ChunkId>> {
        let mut tables: BTreeMap<TableId, Vec<ChunkId>> = BTreeMap::new();
        for (chunk, of) in self.overlay.dropped_chunks.iter().filter(|(chunk, of)| is_wanted(**chunk, of)) {
            tables.entry(of.table).or_default().push(*chunk);
        }
        tables
    }
}
