//! ALTER TABLE ... SET and RESET with TimescaleDB's options: compression, sparse indexes and the width of chunks.

use std::sync::Arc;

use meridian_hyperfunctions::quote_identifier;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::StatementOutcome;
use meridian_planner_catalog::continuous::time_column;
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_planner_syntax::statement::{AlterCompression, CompressionOptions};
use meridian_planner_syntax::statements::constraints::{ConstraintSpec, SpecKind};
use meridian_proto::SqlType;
use meridian_proto::catalog::{Hypertable, Table, TableKind};
use meridian_proto::command::{ChangeDimensions, DimensionChange, MetaCommand, SetCompression};
use meridian_proto::compression::{Compression, CompressionChange, OrderBy, OrderByName};
use meridian_proto::release::ClusterVersion;
use meridian_proto::sqlstate::{INVALID_PARAMETER_VALUE, SUCCESSFUL_COMPLETION};
use meridian_proto::table_lock::LockMode;
use tokio_util::sync::CancellationToken;

use super::hypertable::interval_of;
use super::{DdlExecutor, named_column};
use crate::results::done;
use crate::stream::cancellable;

/// The method of the indexes that `sparse_index` stands for.
const SPARSE_METHOD: &str = "bloom";

impl DdlExecutor<'_> {
    pub(super) async fn set_compression(
        &mut self,
        alter: &AlterCompression,
        cancel: &CancellationToken,
    ) -> Result<StatementOutcome, SqlError> {
        self.session.check_may_write("ALTER TABLE")?;
        let catalog = self.session.catalog_now(cancel).await?;
        let Some(table) = catalog.resolve(&alter.table) else {
            let missing = alter.table.not_found();
            if !alter.if_exists {
                return Err(missing);
            }
            self.session.notice("NOTICE", SUCCESSFUL_COMPLETION, format!("{}, skipping", missing.message));
            return Ok(done("ALTER TABLE"));
        };

        catalog.check_table_owner(&table)?;
        // The command repeats the options that stay, so it would undo a concurrent change of them.
        self.session.lock_definition(&table, LockMode::ShareUpdateExclusive, &catalog, cancel).await?;
        let (options, table) = (&alter.options, self.session.current_catalog().target(&alter.table)?);
        let Some(hypertable) = table.hypertable() else {
            return Err(SqlError::new(INVALID_PARAMETER_VALUE, "unrecognized parameter namespace \"timescaledb\""));
        };
        if options.is_direct == Some(true) {
            let message = "direct_compress has no effect: rows are always written as encoded columns";
            self.session.notice("NOTICE", SUCCESSFUL_COMPLETION, message);
        }
        if let Some(interval) = options.chunk_interval {
            let change = DimensionChange::ChunkInterval(interval_of(interval, &time_column(&table)?.sql_type)?);
            let (namespace, table) = (table.namespace.clone(), table.name.clone());
            self.session.queue_ddl(MetaCommand::ChangeDimensions(ChangeDimensions {
                namespace,
                table,
                change,
                sealed: vec![],
            }))?;
        }
        if options.is_about_compression() && (hypertable.compression.is_some() || !options.is_reset) {
            self.change_compression(options, &table, hypertable, &catalog, cancel).await?;
        }
        if let Some(columns) = &options.indexed {
            Box::pin(self.set_sparse_indexes(&table, columns, &catalog, cancel)).await?;
        }
        Ok(done("ALTER TABLE"))
    }

    async fn change_compression(
        &mut self,
        options: &CompressionOptions,
        table: &Table,
        hypertable: &Hypertable,
        catalog: &StatementCatalog,
        cancel: &CancellationToken,
    ) -> Result<(), SqlError> {
        let before = hypertable.compression.as_ref();
        let change = options.change()?.map(|change| with_unchanged(change, before, table));
        // Meta repeats this check when it applies the command.
        let changed = |change| Compression::changed(before, change, &table.schema, hypertable.time_column);
        let compression = change.as_ref().map(changed).transpose()?;
        if before.is_some() && before != compression.as_ref() {
            let sizes = cancellable(cancel, catalog.sizes_of(table)).await?;
            if sizes.values().any(|sizes| sizes.is_compressed) {
                if compression.is_none() {
                    return Err(SqlError::unsupported(
                        "cannot disable compression on a hypertable with compressed chunks",
                    )
                    .with_hint("Decompress its chunks first."));
                }
                let (message, hint) =
                    ("compressed chunks keep their order", "Use compress_chunk(chunk, recompress => true).");
                self.session.environment().send_notice("NOTICE", message.to_owned(), Some(hint));
            }
        }
        if let Some(id) = catalog.default_policy_of(table.id).filter(|_| compression.is_none()) {
            self.session.open_mut()?.deferred().push(MetaCommand::DropJob { id });
        }
        // RESET also empties the list, but leaves the series columns to the data nodes.
        let is_stated = if options.segment_by.is_some() { !options.is_reset } else { hypertable.is_by_time_alone() };
        let wants_time_alone = is_stated
            && hypertable.space.is_empty()
            && compression.as_ref().is_some_and(|compression| compression.segment_by.is_empty());
        let is_by_time_alone = wants_time_alone && catalog.view.cluster_version() >= ClusterVersion::SECOND;
        if wants_time_alone && !is_by_time_alone {
            let message = "an empty segmentby is not stored before the upgrade is finalized";
            let hint = "Set it again afterwards, or series columns may be chosen automatically.";
            self.session.environment().send_notice("NOTICE", message.to_owned(), Some(hint));
        }
        let command =
            SetCompression { namespace: table.namespace.clone(), table: table.name.clone(), change, is_by_time_alone };
        let mut shown = Hypertable { compression, ..hypertable.clone() };
        shown.set_by_time_alone(is_by_time_alone);
        let kind = TableKind::Hypertable(shown);
        self.session.needs_audit = true;
        self.session
            .open_mut()?
            .alter_at_commit(MetaCommand::SetCompression(command), Arc::new(Table { kind, ..table.clone() }));
        Ok(())
    }

    /// Gives these columns a sparse index, and takes it from all others.
    async fn set_sparse_indexes(
        &mut self,
        table: &Arc<Table>,
        names: &[String],
        catalog: &StatementCatalog,
        cancel: &CancellationToken,
    ) -> Result<(), SqlError> {
        names.iter().try_for_each(|name| named_column(table, name).map(drop))?;
        self.session.lock_definition(table, LockMode::ShareRowExclusive, catalog, cancel).await?;
        let (table, _) = self.session.definition(table.id).await?;
        for column in &table.schema.columns {
            let index = table
                .constraints
                .iter()
                .find(|constraint| constraint.column_indexed_by(SPARSE_METHOD) == Some(column.id));
            match (index, names.contains(&column.name)) {
                (Some(index), false) => self.forget_constraint(table.id, &index.name).await?,
                // A json has no equality, and so no index.
                (None, true) if column.sql_type != SqlType::Json => {
                    let kind = SpecKind::Index(format!("{SPARSE_METHOD} ({})", quote_identifier(&column.name)));
                    let spec = ConstraintSpec { name: None, columns: vec![column.name.clone()], kind };
                    self.add_constraint(table.id, &spec, cancel).await?;
                }
                _ => {}
            }
        }
        Ok(())
    }
}

/// Fills in the lists that a statement leaves out. A column that moves to the other list leaves its own.
fn with_unchanged(change: CompressionChange, before: Option<&Compression>, table: &Table) -> CompressionChange {
    let Some(before) = before else { return change };
    let name = |id| table.schema.column(id).map_or_default(|column| column.name.clone());
    let named =
        |by: &OrderBy| OrderByName { column: name(by.column), descending: by.descending, nulls_first: by.nulls_first };
    let segment_by = change.segment_by.unwrap_or_else(|| {
        let is_ordered = |column: &String| change.order_by.iter().flatten().any(|by| by.column == *column);
        before.segment_by.iter().map(|id| name(*id)).filter(|column| !is_ordered(column)).collect()
    });
    let order_by = change
        .order_by
        .unwrap_or_else(|| before.order_by.iter().map(named).filter(|by| !segment_by.contains(&by.column)).collect());
    CompressionChange { segment_by: Some(segment_by), order_by: Some(order_by) }
}
