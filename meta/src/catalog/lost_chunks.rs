//! Gives the places of chunks without a live replica to restored ones (R81).

use std::collections::BTreeMap;

use meridian_proto::catalog::{Chunk, Table};
use meridian_proto::command::CommandReply;
use meridian_proto::pending_ddl::pending_ddl_of;
use meridian_proto::sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE;
use meridian_proto::{ChunkId, Rejection, TableId, TimeRange};

use super::{Catalog, CommandOutcome, chunk_cell};

impl Catalog {
    /// The caller takes back a replacement that fails.
    pub(super) fn replace_chunks(&mut self, pending_ddl: u32, pairs: &[(ChunkId, Option<ChunkId>)]) -> CommandOutcome {
        let mut by_table = BTreeMap::<TableId, Vec<(Chunk, Option<ChunkId>)>>::new();
        for (lost, restored) in pairs {
            // Retention may have dropped the chunk meanwhile.
            if let Some(chunk) = self.chunks.get(lost) {
                self.check_lost(chunk)?;
                by_table.entry(chunk.table).or_default().push((Chunk::clone(chunk), *restored));
            }
        }

        for (table, pairs) in by_table {
            let ids: Vec<ChunkId> = pairs.iter().map(|(lost, _)| lost.id).collect();
            let ranges: Vec<TimeRange> = pairs.iter().map(|(lost, _)| lost.range).collect();
            self.drop_chunks(table, &ids)?;
            self.invalidate_stored(table, &ranges);

            for (lost, restored) in pairs {
                // Nobody can tell the chunk's decisions any more, and readers of other chunks must not wait for them.
                self.forget_dropped(lost.id);
                if let Some(restored) = restored {
                    self.move_restored(pending_ddl, restored, &lost)?;
                }
            }
        }
        Ok(CommandReply::Done)
    }

    fn check_lost(&self, chunk: &Chunk) -> Result<(), Rejection> {
        let table = &self.tables[&chunk.table];
        if chunk.in_sync.iter().any(|node| self.lives(*node)) {
            let message =
                format!("a replica of chunk {} of \"{}\" is back; nothing was replaced", chunk.id, table.name);
            return Err(Rejection::catalog(OBJECT_NOT_IN_PREREQUISITE_STATE, message));
        }
        if self.pending_ddls.values().any(|pending_ddl| pending_ddl.fence(table.id).is_some()) {
            return Err(changed(table));
        }
        Ok(())
    }

    fn move_restored(&mut self, pending_ddl: u32, restored: ChunkId, lost: &Chunk) -> Result<(), Rejection> {
        let table = &self.tables[&lost.table];
        let chunk = Chunk::clone(self.chunks.get(&restored).ok_or_else(|| changed(table))?);
        let loaded = &self.tables[&chunk.table];
        let origin_in = |table: &Table| self.groups[&table.group_at(lost.range.start)].origin;
        let fits = pending_ddl_of(&loaded.namespace) == Some(pending_ddl)
            && (chunk.slot, chunk.range) == (lost.slot, lost.range)
            && loaded.schema.columns == table.schema.columns
            && origin_in(loaded) == origin_in(table);
        if !fits {
            return Err(changed(table));
        }

        // A replica takes its table's id with a newer schema version, and never goes back to an older one.
        if table.schema.version <= loaded.schema.version || table.last_column < loaded.last_column {
            let mut raised = Table { last_column: table.last_column.max(loaded.last_column), ..Table::clone(table) };
            raised.schema.version.0 = table.schema.version.0.max(loaded.schema.version.0 + 1);
            self.put_table(raised);
        }

        self.cells.remove(&chunk_cell(&chunk));
        self.put_chunk(Chunk { table: lost.table, epoch: chunk.epoch.next(), ..chunk });
        Ok(())
    }
}

fn changed(table: &Table) -> Rejection {
    Rejection::Conflict(format!("table \"{}\" was changed while its chunks were restored", table.name))
}
