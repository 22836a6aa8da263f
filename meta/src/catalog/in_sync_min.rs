//! A table's minimum of in-sync replicas (R26). It never exceeds the replication factor, and is fixed within an epoch.

use std::sync::Arc;

use imbl::OrdMap;
use meridian_proto::TableId;
use meridian_proto::catalog::{CatalogObjectKey, Chunk, Table};

use super::Catalog;

impl Catalog {
    /// Begins a new epoch in the chunks of each table whose minimum the last command has changed.
    pub(super) fn publish_in_sync_mins(&mut self, before: &OrdMap<TableId, Arc<Table>>) {
        let changed = self.changed.iter().filter_map(|key| match key {
            CatalogObjectKey::Table(id) => self.tables.get(id),
            _ => None,
        });
        let changed =
            changed.filter(|table| table.in_sync_min != before.get(&table.id).map_or(1, |was| was.in_sync_min));
        for table in changed.cloned().collect::<Vec<_>>() {
            for chunk in self.chunks_of(table.id).cloned().collect::<Vec<_>>() {
                self.put_chunk(Chunk { epoch: chunk.epoch.next(), ..chunk });
            }
            // Plain tables have no replication factor of their own.
            self.replicate_plain_tables(|factor| factor.max(table.in_sync_min));
        }
    }
}
