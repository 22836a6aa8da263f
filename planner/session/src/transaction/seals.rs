//! Keeps the tables empty whose dimensions a commit changes.

use std::sync::Arc;

use meridian_cluster::{CatalogView, SealOutcome};
use meridian_proto::catalog::Table;
use meridian_proto::command::{DimensionChange, MetaCommand};
use meridian_proto::{ChunkId, Epoch, Rejection};

use crate::session::Session;
use crate::statement_snapshot::meta_deadline;

/// Sealed chunks with their epochs.
pub(crate) type SealedChunks = Vec<(ChunkId, Epoch)>;

impl Session {
    /// Seals the chunks of tables whose dimensions a transaction's DDL changes, before the DDL is proposed (R17).
    /// Returns the chunks to reopen if the proposal is rejected.
    pub(crate) async fn seal_for(&self, ddl: &mut [MetaCommand]) -> Result<Vec<(ChunkId, Epoch)>, Rejection> {
        let mut all = Vec::new();
        if !ddl
            .iter()
            .any(|command| matches!(command, MetaCommand::CreateHypertable(_) | MetaCommand::ChangeDimensions(_)))
        {
            return Ok(all);
        }
        let cluster = &self.gateway.cluster;
        let (_, version) = cluster.meta.timestamp(meta_deadline()).await?;
        let view = cluster.catalog.wait_for(version, meta_deadline()).await?;
        for (table, seals) in ddl.iter_mut().filter_map(|command| seals_of(command, &view)) {
            match cluster.seal_table(table.id, version, meta_deadline()).await {
                Ok(SealOutcome::Empty(sealed)) => {
                    all.extend_from_slice(&sealed);
                    *seals = sealed;
                }
                other => {
                    cluster.reopen(all);
                    // The table was empty when the statement checked it.
                    let filled = Rejection::Conflict(format!(
                        "a concurrent transaction inserted rows into table \"{}\"",
                        table.name
                    ));
                    return Err(other.err().unwrap_or(filled));
                }
            }
        }
        Ok(all)
    }
}

/// The table whose chunks a command drops, and the command's list of their seals. `None` if a fence has filled
/// the list already.
pub(crate) fn seals_of<'a>(
    command: &'a mut MetaCommand,
    view: &'a CatalogView,
) -> Option<(&'a Arc<Table>, &'a mut SealedChunks)> {
    let (namespace, name, seals, is_new) = match command {
        MetaCommand::CreateHypertable(create) => (&create.namespace, &create.table, &mut create.sealed, true),
        MetaCommand::ChangeDimensions(change) if matches!(change.change, DimensionChange::Space(_)) => {
            (&change.namespace, &change.table, &mut change.sealed, false)
        }
        _ => return None,
    };
    let table = view.table_by_name(namespace, name).filter(|table| table.hypertable().is_none() == is_new)?;
    seals.is_empty().then_some((table, seals))
}
