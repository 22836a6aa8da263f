//! The chunks of a backup that cannot be restored, and the words that tell a user which rows they held.

use meridian_proto::catalog::{CatalogObject, Chunk, Table};
use meridian_proto::sqlstate::{DATA_CORRUPTED, IO_ERROR, UNDEFINED_FILE};
use meridian_proto::wire::{ChunkImage, StoredObject};
use meridian_proto::{ChunkId, Rejection, SqlType, TimeUs};
use meridian_store::objects_of;

use crate::choose::RestoreSource;
use crate::runner::format_time;

/// A chunk of the backup, and what is wrong with it.
pub(crate) type DamagedChunks<'a> = std::collections::BTreeMap<ChunkId, (&'a Chunk, String)>;

impl RestoreSource {
    /// Finds missing objects before hours are spent on the others.
    pub async fn listed_flaws<'a>(&self, chunks: &[(&'a Chunk, &ChunkImage)]) -> Result<DamagedChunks<'a>, Rejection> {
        let objects: Vec<&StoredObject> =
            chunks.iter().flat_map(|(_, chunk_backup)| objects_of(chunk_backup)).collect();
        let inventory = self.store.inventory_of(self.backup.cluster, &objects).await?;
        let flaws = chunks.iter().filter_map(|(chunk, chunk_backup)| {
            let flaw = match chunk.id.0 == chunk_backup.chunk {
                true => objects_of(chunk_backup).find_map(|object| inventory.flaw(object))?,
                false => format!("chunk {} has no chunk backup", chunk.id),
            };
            Some((chunk.id, (*chunk, flaw)))
        });
        Ok(flaws.collect())
    }

    /// Reads a chunk backup on which a data node has failed. Neither an outage nor one node's configuration is damage.
    pub async fn confirm_flaw(&self, chunk_backup: &ChunkImage) -> Result<Option<String>, Rejection> {
        let (cluster, contents) = (self.backup.cluster, self.backup.descriptor.contents.clone().unwrap_or_default());
        self.store.probe(cluster, &contents).await?;
        let objects: Vec<&StoredObject> = objects_of(chunk_backup).collect();
        for object in objects {
            let Err(rejection) = self.store.download(cluster, object).verify().await else { continue };
            let is_flaw = match rejection.sqlstate() {
                IO_ERROR => self.store.is_unreadable_for_good(cluster, object).await,
                sqlstate => [DATA_CORRUPTED, UNDEFINED_FILE].contains(&sqlstate),
            };
            if !is_flaw {
                return Err(rejection);
            }
            return self.store.probe(cluster, &contents).await.map(|()| Some(rejection.to_string()));
        }
        Ok(None)
    }

    /// The table and times of a chunk, by the names in the backup.
    pub fn describe(&self, chunk: &Chunk) -> String {
        let Some(table) = self.tables().find(|table| table.id == chunk.table) else {
            return format!("the rows of chunk {}", chunk.id);
        };
        let aggregate = self.catalog.iter().find_map(|object| match object {
            CatalogObject::Object(view) if view.continuous()?.materialization == table.id => {
                Some(format!("continuous aggregate \"{}.{}\"", view.namespace, view.name))
            }
            _ => None,
        });
        let relation = aggregate.unwrap_or_else(|| format!("table \"{}.{}\"", table.namespace, table.name));
        let database = self.databases().get(&table.database).map(|database| database.name.clone()).unwrap_or_default();
        format!("the rows of {relation} in database \"{database}\"{}", bounds(table, chunk).unwrap_or_default())
    }
}

/// `None` for a plain table, whose one chunk has all rows.
fn bounds(table: &Table, chunk: &Chunk) -> Option<String> {
    let time = table.schema.column(table.hypertable()?.time_column)?;
    let tell = |at: TimeUs| match time.sql_type {
        SqlType::Int2 | SqlType::Int4 | SqlType::Int8 => at.0.to_string(),
        _ if at.is_finite() => format!("'{}'", format_time(at)),
        _ => format!("'{}infinity'", if at.0 < 0 { "-" } else { "" }),
    };
    let slot = match table.slot_count_at(chunk.range.start) {
        0 | 1 => String::new(),
        slots => format!(", in slot {} of {slots}", chunk.slot.0),
    };
    Some(format!(" with {0} >= {1} and {0} < {2}{slot}", time.name, tell(chunk.range.start), tell(chunk.range.end)))
}
