//! Compression settings of hypertables. The catalog does not know which chunks are compressed; data nodes do.

use meridian_proto::Rejection;
use meridian_proto::catalog::{Hypertable, Table, TableKind};
use meridian_proto::command::{CommandReply, SetCompression};
use meridian_proto::compression::Compression;
use meridian_proto::sqlstate::{HYPERTABLE_NOT_EXIST, UNDEFINED_TABLE};

use super::{Catalog, CommandOutcome};

impl Catalog {
    pub(super) fn set_compression(&mut self, set: &SetCompression) -> CommandOutcome {
        let Some(id) = self.table_id(&set.namespace, &set.table) else {
            return Err(Rejection::catalog(UNDEFINED_TABLE, format!("relation \"{}\" does not exist", set.table)));
        };
        let table = &self.tables[&id];
        let Some(hypertable) = table.hypertable() else {
            return Err(Rejection::catalog(
                HYPERTABLE_NOT_EXIST,
                format!("table \"{}\" is not a hypertable", set.table),
            ));
        };
        let before = hypertable.compression.as_ref();
        let after = set
            .change
            .as_ref()
            .map(|change| Compression::changed(before, change, &table.schema, hypertable.time_column));
        let mut changed = Hypertable { compression: after.transpose()?, ..hypertable.clone() };
        changed.set_by_time_alone(set.is_by_time_alone);
        if changed == *hypertable {
            return Ok(CommandReply::Done);
        }
        let kind = TableKind::Hypertable(changed);
        let table = Table { kind, ..Table::clone(table) };
        self.put_table(table);
        Ok(CommandReply::Done)
    }
}
