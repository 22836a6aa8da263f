//! ALTER TABLE ... SET (timescaledb.compress ...).

use std::sync::Arc;

use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::Outcome;
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_planner_syntax::statement::AlterCompression;
use meridian_proto::catalog::{Hypertable, Table, TableKind};
use meridian_proto::command::{Command, SetCompression};
use meridian_proto::compression::Compression;
use meridian_proto::sqlstate::{INVALID_PARAMETER_VALUE, SUCCESSFUL_COMPLETION};
use tokio_util::sync::CancellationToken;

use super::done;
use crate::session::Session;
use crate::stream::cancellable;

impl Session {
    pub(crate) async fn set_compression(
        &mut self,
        alter: &AlterCompression,
        cancel: &CancellationToken,
    ) -> Result<Outcome, SqlError> {
        self.check_may_write("ALTER TABLE")?;
        let snapshot = self.statement_snapshot(cancel).await?;
        let catalog = self.statement_catalog(&snapshot);
        let Some(table) = catalog.resolve(&alter.table) else {
            let missing = alter.table.not_found();
            if !alter.if_exists {
                return Err(missing);
            }
            self.notice("NOTICE", SUCCESSFUL_COMPLETION, format!("{}, skipping", missing.message));
            return Ok(done("ALTER TABLE"));
        };

        catalog.check_table_owner(&table)?;
        let Some(hypertable) = table.hypertable() else {
            return Err(SqlError::new(INVALID_PARAMETER_VALUE, "unrecognized parameter namespace \"timescaledb\""));
        };
        let change = alter.options.change()?;
        if hypertable.compression.is_some() {
            cancellable(cancel, check_no_compressed_chunks(&catalog, &table)).await?;
        }
        // Meta repeats this check when it applies the command.
        let changed = |change| {
            Compression::changed(hypertable.compression.as_ref(), change, &table.schema, hypertable.time_column)
        };
        let compression = change.as_ref().map(changed).transpose()?;
        let command = Command::SetCompression(SetCompression {
            namespace: table.namespace.clone(),
            table: table.name.clone(),
            change,
        });
        let Some(open) = &mut self.transaction else {
            self.propose(command, cancel).await?;
            return Ok(done("ALTER TABLE"));
        };
        let kind = TableKind::Hypertable(Hypertable { compression, ..hypertable.clone() });
        let altered = Arc::new(Table { kind, ..Table::clone(&table) });
        open.alter_at_commit(command, altered);
        Ok(done("ALTER TABLE"))
    }
}

/// Refuses the change if chunks are compressed already, since they keep the settings with which they were compressed.
async fn check_no_compressed_chunks(catalog: &StatementCatalog, table: &Table) -> Result<(), SqlError> {
    let sizes = catalog.sizes_of(table).await?;
    if sizes.values().all(|sizes| !sizes.is_compressed) {
        return Ok(());
    }
    let message = "cannot change configuration on already compressed chunks";
    Err(SqlError::unsupported(message)
        .with_detail("There are compressed chunks that prevent changing the existing compression configuration."))
}
