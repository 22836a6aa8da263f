//! `create_hypertable`. The table must be empty, and its chunks are sealed to keep it so until the catalog has changed.

use std::sync::Arc;

use meridian_cluster::{CatalogView, SealOutcome};
use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::StatementOutcome;
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_planner_catalog::timescale::catalog_functions::default_policy;
use meridian_planner_syntax::name::QualifiedName;
use meridian_planner_syntax::statement::{ChunkInterval, HypertableCall};
use meridian_planner_syntax::statements::table_options::{
    TableOptionMap, hypertable_statements, partition_column, takes_defaults,
};
use meridian_proto::catalog::{Hypertable, SpaceDimension, Table, TableKind};
use meridian_proto::command::{CommandReply, CreateHypertable, MetaCommand};
use meridian_proto::pending_ddl::pending_ddl_of;
use meridian_proto::schema::Column;
use meridian_proto::sqlstate::{
    DATATYPE_MISMATCH, HYPERTABLE_EXISTS, INVALID_PARAMETER_VALUE, OBJECT_IN_USE, SUCCESSFUL_COMPLETION,
    UNDEFINED_COLUMN,
};
use meridian_proto::time::US_PER_DAY;
use meridian_proto::{CatalogVersion, Rejection, SqlType};
use tokio_util::sync::CancellationToken;

use super::DdlExecutor;
use super::constraints::{foreign_to_hypertable, ids};
use crate::results::creation_row;
use crate::statement_snapshot::meta_deadline;
use crate::stream::check;
use crate::transaction::seals::SealedChunks;
use meridian_planner_write::parts::table_keys::referring;

/// Maximum number of attempts to seal the chunks of a table that is being written to.
const SEAL_TRIES_MAX: u32 = 5;

impl DdlExecutor<'_> {
    pub(super) async fn create_hypertable(
        &mut self,
        call: &HypertableCall,
        cancel: &CancellationToken,
    ) -> Result<StatementOutcome, SqlError> {
        self.session.check_may_write(call.function)?;
        let snapshot = self.session.statement_snapshot(cancel).await?;
        let catalog = self.session.statement_catalog(&snapshot);
        let table = catalog.target(&call.table)?;
        catalog.check_table_owner(&table)?;
        if let Some(hypertable) = table.hypertable() {
            let message = format!("table \"{}\" is already a hypertable", table.name);
            if !call.if_not_exists {
                return Err(SqlError::new(HYPERTABLE_EXISTS, message));
            }
            self.session.notice("NOTICE", HYPERTABLE_EXISTS, format!("{message}, skipping"));
            return answer(call, &table, hypertable.id, false);
        }
        let command = command_of(call, &table, self.session.settings().replication_factor())?;
        let mut partitioned = partitioned(&table, &command, &catalog)?;
        let has_rows = self.has_rows(&table, &snapshot, cancel).await?;
        if has_rows && !call.migrate_data {
            return Err(not_empty(&table.name));
        }
        let time = table.schema.columns.iter().find(|column| column.name == call.time_column);
        if time.is_some_and(|column| !column.not_null) {
            let message = format!("adding not-null constraint to column \"{}\"", call.time_column);
            self.session.notice("NOTICE", SUCCESSFUL_COMPLETION, message);
        }
        // A chunk with the transaction's write intents must last until the commit, so a new table replaces it.
        if has_rows
            || self.session.has_written_to(table.id)
            || call.migrate_data && !catalog.overlay.created.contains(&table.id)
        {
            return answer(call, &table, Box::pin(self.migrate(call, &table, cancel)).await?, true);
        }
        if self.session.transaction.is_some() && !catalog.overlay.created.contains(&table.id) {
            let indexes = self.default_indexes(call, &table, &catalog).await?;
            partitioned.constraints.extend_from_slice(&indexes);
            let sealed =
                Box::pin(self.session.fence_empty(table.id, cancel)).await?.ok_or_else(|| not_empty(&table.name))?;
            if let Some(claimed) = self.session.open_mut()?.overlay().altered.get(&table.id) {
                partitioned.schema = claimed.schema.clone();
            }
            self.session.queue_ddl(MetaCommand::CreateHypertable(CreateHypertable { indexes, sealed, ..command }))?;
            self.session.open_mut()?.overlay_mut().altered.insert(table.id, Arc::new(partitioned));
            // The catalog numbers hypertables in order. So the id can be predicted before the commit.
            let highest = snapshot
                .view
                .whole()
                .tables()
                .filter_map(|table| table.hypertable().map(|hypertable| hypertable.id))
                .max();
            let kept = self
                .session
                .open_mut()?
                .ddl()
                .iter()
                .filter(|command| matches!(command, MetaCommand::CreateHypertable(_)))
                .count();
            return answer(call, &table, highest.unwrap_or(0) + kept as u32, true);
        }
        match self.partition(call, cancel).await? {
            CommandReply::Hypertable { id, created, .. } => answer(call, &table, id, created),
            _ => answer(call, &table, 0, false),
        }
    }

    /// Turns the table that CREATE TABLE has just made into the hypertable of its options.
    pub(super) async fn apply_options(
        &mut self,
        options: &TableOptionMap,
        name: &QualifiedName,
        cancel: &CancellationToken,
    ) -> Result<(), SqlError> {
        let (options, table) =
            (self.cap_replication_factor(options, name), self.session.describing_catalog(false).await?.target(name)?);
        if !options.contains_key("partition_column") {
            let message = format!("using column \"{}\" as partitioning column", partition_column(&options, &table)?);
            self.session.notice("NOTICE", SUCCESSFUL_COMPLETION, message);
        }
        for statement in hypertable_statements(&options, &table)? {
            Box::pin(self.run(&statement, &[], cancel)).await?;
        }
        if takes_defaults(&options)
            && let Some(query) = default_policy(&self.session.definition(table.id).await?.0)?
        {
            self.session.rows_of(&query, cancel).await?;
        }
        Ok(())
    }

    /// The options of CREATE TABLE with no more replicas than data nodes, so that a dump fits any cluster.
    fn cap_replication_factor(&mut self, options: &TableOptionMap, table: &QualifiedName) -> TableOptionMap {
        let nodes =
            self.session.gateway.cluster.catalog.current().data_nodes().filter(|node| !node.flags.is_draining).count();
        let mut options = options.clone();
        if let Some(factor) = options.get_mut("replication_factor")
            && factor
                .parse::<i16>()
                .is_ok_and(|factor| nodes > 0 && usize::try_from(factor).is_ok_and(|factor| factor > nodes))
        {
            let message = format!(
                "hypertable \"{}\" gets replication factor {nodes} instead of {factor}, for want of data nodes",
                table.name
            );
            // A dump sets `client_min_messages` to hide a NOTICE.
            self.session.environment().send_notice(
                "WARNING",
                message,
                Some("Add data nodes, and call set_replication_factor."),
            );
            *factor = nodes.to_string();
        }
        options
    }

    /// Gives an empty table its dimensions at once. Within a transaction, the table must be in the pending DDL.
    pub(super) async fn partition(
        &mut self,
        call: &HypertableCall,
        cancel: &CancellationToken,
    ) -> Result<CommandReply, SqlError> {
        let catalog = self.session.describing_catalog(false).await?;
        let mut table = Arc::unwrap_or_clone(catalog.target(&call.table)?);
        catalog.check_table_owner(&table)?;
        let mut command = command_of(call, &table, self.session.settings().replication_factor())?;
        command.indexes = self.default_indexes(call, &table, &catalog).await?;
        // A table in the pending DDL gets all its constraints with the commit.
        if self.session.transaction.is_some() && !command.indexes.is_empty() {
            table.constraints.append(&mut command.indexes);
            self.session.queue_table(table.clone())?;
        }
        let sealed = |stored: &Table, sealed| {
            MetaCommand::CreateHypertable(CreateHypertable {
                namespace: stored.namespace.clone(),
                table: stored.name.clone(),
                sealed,
                ..command.clone()
            })
        };
        self.propose_sealed(&table, sealed, || not_empty(&table.name), catalog.view.version(), cancel).await
    }

    /// Proposes new dimensions of a table, which drop its chunks. A row that is acknowledged after the check for rows
    /// must not be deleted with its chunk (R17). So the chunks are sealed first, and the catalog accepts the change
    /// only while exactly those seals hold.
    pub(super) async fn propose_sealed(
        &mut self,
        table: &Table,
        command: impl Fn(&Table, SealedChunks) -> MetaCommand,
        not_empty: impl Fn() -> SqlError,
        mut version: CatalogVersion,
        cancel: &CancellationToken,
    ) -> Result<CommandReply, SqlError> {
        let gateway = Arc::clone(&self.session.gateway);
        let cluster = &gateway.cluster;
        // A table of the open transaction has its name in the pending DDL.
        let stored = cluster.catalog.current().table(table.id).cloned();
        for _ in 0..SEAL_TRIES_MAX {
            check(cancel)?;
            let sealed = match cluster.seal_table(table.id, version, meta_deadline()).await? {
                SealOutcome::Empty(sealed) => sealed,
                SealOutcome::Rows => return Err(not_empty()),
                SealOutcome::Undecided => {
                    let message = format!("table \"{}\" has rows of transactions that are not over", table.name);
                    return Err(SqlError::new(OBJECT_IN_USE, message));
                }
            };
            self.session.needs_audit = true;
            let proposed = cluster
                .meta
                .propose(command(stored.as_deref().unwrap_or(table), sealed.clone()), meta_deadline())
                .await;
            // Chunks that still exist are opened again. If the outcome is unknown, their nodes do that.
            let is_applied = matches!(proposed, Ok((CommandReply::Hypertable { .. } | CommandReply::Done, _)));
            if !is_applied && !matches!(proposed, Err(Rejection::OutcomeUnknown(_))) {
                cluster.reopen(sealed);
            }
            match proposed {
                Ok((reply, version)) => {
                    if self.session.transaction.is_some() {
                        self.adopt_dimensions(table, &*cluster.catalog.wait_for(version, meta_deadline()).await?)?;
                    }
                    self.report_skipped(&reply);
                    return Ok(reply);
                }
                // Since the seal, a chunk was created or its node was restarted.
                Err(Rejection::Conflict(_)) => (_, version) = cluster.meta.timestamp(meta_deadline()).await?,
                Err(rejection) => return Err(rejection.into()),
            }
        }
        let message = format!("could not serialize access: table \"{}\" is being written to", table.name);
        Err(SqlError::conflict(message))
    }

    /// Shows the transaction the dimensions that its new table has got in the pending DDL.
    fn adopt_dimensions(&mut self, table: &Table, view: &CatalogView) -> Result<(), SqlError> {
        let Some(stored) = view.table(table.id) else { return Ok(()) };
        let compression = table.hypertable().and_then(|hypertable| hypertable.compression.clone());
        let declared = table.hypertable().map_or_default(|hypertable| hypertable.declared.clone());
        let mut table = Table { kind: stored.kind.clone(), group: stored.group, ..table.clone() };
        table.schema.version = stored.schema.version;
        table.replication_factor = stored.replication_factor;
        if let TableKind::Hypertable(hypertable) = &mut table.kind {
            hypertable.compression = compression;
            hypertable.declared = declared;
            table.schema.columns.iter_mut().for_each(|column| column.not_null |= column.id == hypertable.time_column);
        }
        table.check_keys()?;
        self.session.open_mut()?.overlay_mut().altered.insert(table.id, Arc::new(table));
        Ok(())
    }
}

/// The table with these dimensions, if it can have them. The catalog repeats the checks at the commit.
fn partitioned(table: &Table, command: &CreateHypertable, catalog: &StatementCatalog) -> Result<Table, SqlError> {
    if pending_ddl_of(&table.namespace).is_some() {
        return Err(SqlError::unsupported(format!("table \"{}\" has to be logged", table.name))
            .with_detail("A temporary table cannot be a hypertable."));
    }
    let names: Vec<String> =
        std::iter::once(&command.time_column).chain(command.space.iter().map(|(name, _)| name)).cloned().collect();
    let columns = ids(table, &names)?;
    let space = columns[1..]
        .iter()
        .zip(&command.space)
        .map(|(column, (_, cells))| SpaceDimension { column: *column, cells: cells.unwrap_or(1) })
        .collect();
    let hypertable = Hypertable {
        id: 0,
        time_column: columns[0],
        chunk_interval_us: command.chunk_interval_us.unwrap_or(meridian_proto::catalog::CHUNK_INTERVAL_US_DEFAULT),
        past_intervals: vec![],
        past_slots: vec![],
        chosen: meridian_proto::chosen_slots::ChosenSlots::default(),
        series: None,
        integer_now: None,
        space,
        declared: vec![],
        compression: None,
    };
    let partitioned = Table { kind: TableKind::Hypertable(hypertable), ..table.clone() };
    partitioned.check_keys()?;
    if referring(catalog, table.id).is_empty() { Ok(partitioned) } else { Err(foreign_to_hypertable(table)) }
}

fn not_empty(table: &str) -> SqlError {
    SqlError::unsupported(format!("table \"{table}\" is not empty"))
        .with_hint("Add migrate_data => true to keep its rows.")
}

fn command_of(call: &HypertableCall, table: &Table, default_factor: Option<i64>) -> Result<CreateHypertable, SqlError> {
    let missing = |name: &str| SqlError::new(UNDEFINED_COLUMN, format!("column \"{name}\" does not exist"));
    let time = table.schema.columns.iter().find(|column| column.name == call.time_column);
    let time = time.ok_or_else(|| missing(&call.time_column))?;
    check_range_type(time)?;
    for (name, _) in &call.space {
        table.schema.position(name).ok_or_else(|| missing(name))?;
    }
    let replication_factor = match call.replication_factor.or(default_factor) {
        None => None,
        Some(factor) => Some(u16::try_from(factor).ok().filter(|factor| *factor > 0).ok_or_else(|| {
            SqlError::new(INVALID_PARAMETER_VALUE, "invalid replication factor")
                .with_hint("A hypertable's replication factor must be at least 1.")
        })?),
    };
    Ok(CreateHypertable {
        namespace: table.namespace.clone(),
        table: table.name.clone(),
        time_column: call.time_column.clone(),
        space: call.space.clone(),
        chunk_interval_us: call.interval.map(|interval| interval_of(interval, &time.sql_type)).transpose()?,
        replication_factor,
        data_nodes: call.data_nodes.clone(),
        if_not_exists: call.if_not_exists,
        sealed: Vec::new(),
        indexes: Vec::new(),
    })
}

pub(crate) fn check_range_type(column: &Column) -> Result<(), SqlError> {
    if column.sql_type.is_time() {
        return Ok(());
    }
    let message = format!("invalid type for dimension \"{}\"", column.name);
    Err(SqlError::new(DATATYPE_MISMATCH, message).with_hint("Use an integer, timestamp, or date type."))
}

/// The chunk interval in units of the time column.
pub(crate) fn interval_of(interval: ChunkInterval, time: &SqlType) -> Result<i64, SqlError> {
    let is_integer = matches!(time, SqlType::Int2 | SqlType::Int4 | SqlType::Int8);
    let width = match interval {
        ChunkInterval::Us(_) if is_integer => {
            return Err(SqlError::new(INVALID_PARAMETER_VALUE, format!("invalid interval type for {time} dimension"))
                .with_hint("Use an interval of type integer."));
        }
        ChunkInterval::Us(us) | ChunkInterval::Integer(us) => us,
    };
    let limit = match time {
        SqlType::Int2 => i64::from(i16::MAX),
        SqlType::Int4 => i64::from(i32::MAX),
        _ => i64::MAX,
    };
    if width < 1 || width > limit {
        return Err(SqlError::new(INVALID_PARAMETER_VALUE, format!("invalid interval: must be between 1 and {limit}")));
    }
    if *time == SqlType::Date && width % US_PER_DAY != 0 {
        return Err(SqlError::new(INVALID_PARAMETER_VALUE, "invalid interval: must be a multiple of one day"));
    }
    Ok(width)
}

/// The row that TimescaleDB's function returns.
fn answer(call: &HypertableCall, table: &Table, id: u32, created: bool) -> Result<StatementOutcome, SqlError> {
    let names = [table.namespace.as_str(), &table.name];
    creation_row(i32::try_from(id).unwrap_or(i32::MAX), if call.generalized { &[] } else { &names }, created)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chunk_intervals_are_in_the_units_of_the_time_column() {
        let to_interval = |interval, time: &SqlType| interval_of(interval, time).map_err(|error| error.sqlstate);
        assert_eq!(to_interval(ChunkInterval::Us(US_PER_DAY), &SqlType::Timestamptz), Ok(US_PER_DAY));
        assert_eq!(to_interval(ChunkInterval::Integer(5), &SqlType::Int8), Ok(5));
        assert_eq!(to_interval(ChunkInterval::Us(5), &SqlType::Int8), Err("22023".to_owned()));
        assert_eq!(to_interval(ChunkInterval::Integer(100_000), &SqlType::Int2), Err("22023".to_owned()));
        assert_eq!(to_interval(ChunkInterval::Integer(0), &SqlType::Timestamp), Err("22023".to_owned()));
        assert_eq!(to_interval(ChunkInterval::Us(1), &SqlType::Date), Err("22023".to_owned()));
    }
}
