//! The procedures that take, drop and restore backups, and restore points. A canceled statement drops their futures,
//! which ends the operation.

use std::sync::Arc;
use std::time::Duration;

use datafusion::scalar::ScalarValue;
use meridian_backup::{
    BackupOptions, BackupOutcome, BackupRunner, ClusterRestore, DatabaseRestore, RecoveryTarget, RestoreOutcome,
    RestoreTableName, TableRestore,
};
use meridian_planner_base::error::SqlError;
use meridian_planner_logical::functions::session::clock_us;
use meridian_planner_syntax::name::QualifiedName;
use meridian_planner_syntax::policy_conditions::rename_row;
use meridian_proto::command::MetaCommand;
use meridian_proto::sqlstate::INVALID_PARAMETER_VALUE;
use meridian_proto::time_index::{RESTORE_POINT_PREFIX, TIME_INDEX_SPACING_US};
use meridian_proto::{SqlType, TimeUs, Ts};
use meridian_store::Backup;
use tokio::time::Instant;

use super::{Answer, CatalogCall, nothing, record_text};
use crate::copied_sequences::redirect_sequences;
use crate::rewind::rewind_refresh_state;
use crate::virtual_table::{string_list, text, time};

/// PostgreSQL's limit for the name of a restore point.
const NAME_BYTES_MAX: usize = 63;
/// Longest wait for a timestamp. It is longer than an election.
const SNAPSHOT_WAIT: Duration = Duration::from_secs(15);

/// `backup_cluster(name, full)`
pub(super) async fn take(mut call: CatalogCall) -> Answer {
    let runner = call.runner()?;
    let options = BackupOptions { name: call.text()?, is_full: call.flag()? == Some(true), retention: None };
    call.back_up(&runner, &options).await.map(|_| nothing())
}

/// `drop_backup(name)`
pub(super) async fn remove(mut call: CatalogCall) -> Answer {
    let runner = call.runner()?;
    let name = call.text()?.ok_or_else(|| invalid("name cannot be NULL"))?;
    for warning in runner.drop_backup(&name).await? {
        call.environment.send_notice("WARNING", warning, None);
    }
    Ok(nothing())
}

/// `restore_cluster(backup, as_of, replication_factor, cluster, skip_damaged, standby)`
pub(super) async fn restore_cluster(mut call: CatalogCall) -> Answer {
    let runner = call.runner()?;
    let (backup, as_of, replicas) = (call.text()?, call.any_time()?, call.integer()?);
    let point = point(backup, as_of, call.text()?)?;
    let point = RecoveryTarget { skips_damaged: call.flag()? == Some(true), ..point };
    let replicas = replicas.map(u16::try_from).transpose().map_err(|_| invalid("invalid replication factor"))?;
    let request =
        ClusterRestore { point, replicas, is_standby: call.flag()? == Some(true), rewind: rewind_refresh_state };
    call.report_restored(runner.restore(&request).await?)
}

/// `restore_table(table_name, new_name, backup, as_of, cluster, database, skip_damaged)`
pub(super) async fn restore_table(mut call: CatalogCall) -> Answer {
    let runner = call.runner()?;
    let mut request = TableRestore {
        table: relation(&call.text()?.ok_or_else(|| invalid("table_name cannot be NULL"))?)?,
        new_name: call.text()?.as_deref().map(relation).transpose()?,
        point: point(call.text()?, call.any_time()?, call.text()?)?,
        database: call.text()?,
        target: Arc::clone(call.catalog.view.database_by_name(&call.catalog.database)?),
        search_path: call.catalog.search_path.clone(),
        caller: call.catalog.actor.role,
        redirect_sequences,
        rename_row: |table, from| {
            rename_row(table, from).map_err(|error| meridian_proto::Rejection::catalog(&error.sqlstate, error.message))
        },
    };
    request.point.skips_damaged = call.flag()? == Some(true);
    call.report_restored(runner.restore_table(&request).await?)
}

/// `restore_database(database, new_name, backup, as_of, cluster, skip_damaged)`
pub(super) async fn restore_database(mut call: CatalogCall) -> Answer {
    let runner = call.runner()?;
    let name = call.text()?.ok_or_else(|| invalid("database cannot be NULL"))?;
    let new_name = call.text()?.unwrap_or_else(|| name.clone());
    if new_name.is_empty() || new_name.len() > NAME_BYTES_MAX {
        return Err(invalid(&format!("the name of a database must have 1 to {NAME_BYTES_MAX} bytes")));
    }
    let point = point(call.text()?, call.any_time()?, call.text()?)?;
    let point = RecoveryTarget { skips_damaged: call.flag()? == Some(true), ..point };
    call.report_restored(
        runner.restore_database(&DatabaseRestore { name, new_name, point, rewind: rewind_refresh_state }).await?,
    )
}

/// `restore_lost_chunks(skip_damaged)`
pub(super) async fn restore_lost_chunks(mut call: CatalogCall) -> Answer {
    let runner = call.runner()?;
    let skips_damaged = call.flag()? == Some(true);
    let Some((count, outcome)) = runner.restore_lost_chunks(skips_damaged).await? else {
        call.environment.send_notice("NOTICE", "every chunk has a live replica".to_owned(), None);
        return Ok(nothing());
    };

    let plural = if count == 1 { "" } else { "s" };
    call.report_restored_as(&format!("{count} lost chunk{plural}"), outcome)
}

/// `discard_interrupted_restores()`
pub(super) async fn discard_restores(call: CatalogCall) -> Answer {
    let count = call.runner()?.discard_interrupted_restores().await?;
    call.environment.send_notice("NOTICE", format!("interrupted restores that were discarded: {count}"), None);
    Ok(nothing())
}

/// `create_distributed_restore_point(name)`. The function is STRICT, so NULL gives no rows.
pub(super) async fn create_restore_point(mut call: CatalogCall) -> Answer {
    let runner = call.runner()?;
    let Some(name) = call.text()? else { return Ok(string_list([])) };
    if name.is_empty() || name.len() > NAME_BYTES_MAX {
        return Err(invalid(&format!("the name of a restore point must have 1 to {NAME_BYTES_MAX} bytes")));
    }
    let (snapshot, taken) = call.snapshot_to_name(&runner, &name).await?;
    // A later time index entry of the same period replaces the snapshot's, so the point comes after that period. The
    // wait keeps the caller's next commit out of it.
    let at = taken.0 + TIME_INDEX_SPACING_US;
    tokio::time::sleep(Duration::from_micros((at - clock_us()).clamp(0, TIME_INDEX_SPACING_US).unsigned_abs())).await;
    let setting =
        MetaCommand::SetSetting { name: format!("{RESTORE_POINT_PREFIX}{name}"), value: Some(at.to_string()) };
    call.catalog.change_now(setting).await?;

    let position = log_position(snapshot);
    let data_nodes = call.catalog.view.data_nodes().map(|node| (text(&node.name), "data_node"));
    let nodes = [(ScalarValue::Utf8(None), "access_node")].into_iter().chain(data_nodes);
    let rows = nodes.map(|(name, kind)| record_text(&[name, text(kind), position.clone()]));
    Ok(string_list(rows.collect::<Result<Vec<_>, _>>()?))
}

impl CatalogCall {
    /// The runner, if the statement may change backups or restore them.
    pub(super) fn runner(&self) -> Result<Arc<BackupRunner>, SqlError> {
        self.check_superuser()?;
        self.check_no_block()?;
        self.runner_in_any_transaction()
    }

    pub(super) fn runner_in_any_transaction(&self) -> Result<Arc<BackupRunner>, SqlError> {
        self.check_superuser()?;
        let backups = self.catalog.backups.as_ref().ok_or_else(|| SqlError::unsupported("backups need a cluster"))?;
        self.catalog.audit_call(None);
        Ok(Arc::clone(&backups.runner))
    }

    pub(super) async fn back_up(&self, runner: &BackupRunner, options: &BackupOptions) -> Result<Backup, SqlError> {
        let BackupOutcome { backup, warnings } = runner.backup(options).await?;
        warnings.into_iter().for_each(|warning| self.environment.send_notice("WARNING", warning, None));
        let (name, bytes, sent) = (backup.name(), backup.descriptor.bytes, backup.descriptor.bytes_sent);
        self.environment.send_notice(
            "NOTICE",
            format!("took backup \"{name}\" of {bytes} bytes, {sent} of them new"),
            None,
        );
        Ok(backup)
    }

    async fn snapshot_to_name(&self, runner: &BackupRunner, name: &str) -> Result<(Ts, TimeUs), SqlError> {
        if runner.locations.backup.is_some() {
            let options = BackupOptions { name: Some(name.to_owned()), ..BackupOptions::default() };
            let cut = self.back_up(runner, &options).await?.cut();
            return Ok((cut.snapshot, cut.time));
        }
        let (snapshot, ..) = runner.transactions.snapshot(Instant::now() + SNAPSHOT_WAIT).await?;
        let message = format!("restore point \"{name}\" has no backup, since backup.url is not configured");
        let hint = "BEGIN AS OF SYSTEM TIME reads it as long as data.history keeps the rows.";
        self.environment.send_notice("WARNING", message, Some(hint));
        Ok((snapshot, TimeUs(clock_us())))
    }

    fn report_restored(&self, outcome: RestoreOutcome) -> Answer {
        let plural = if outcome.tables == 1 { "" } else { "s" };
        self.report_restored_as(&format!("{} table{plural}", outcome.tables), outcome)
    }

    fn report_restored_as(&self, what: &str, outcome: RestoreOutcome) -> Answer {
        let RestoreOutcome { backup, steps, as_of, bytes, notices, warnings, .. } = outcome;
        let as_of = time(as_of).to_array()?;
        let as_of = meridian_pgtypes::to_text(&SqlType::Timestamptz, &as_of, 0, &self.environment.format);
        let as_of = as_of.unwrap_or_default();
        let archive = if steps == 0 { "" } else { " and the archive" };
        let summary = format!("restored {what} of {bytes} bytes from backup \"{backup}\"{archive}, as of {as_of}");
        [summary].into_iter().chain(notices).for_each(|notice| self.environment.send_notice("NOTICE", notice, None));
        warnings.into_iter().for_each(|warning| self.environment.send_notice("WARNING", warning, None));
        Ok(nothing())
    }
}

fn point(backup: Option<String>, as_of: Option<TimeUs>, cluster: Option<String>) -> Result<RecoveryTarget, SqlError> {
    if as_of.is_some_and(|time| !time.is_finite()) {
        return Err(invalid("as_of must be finite"));
    }
    let unreadable = |id: &str| {
        invalid(&format!("invalid cluster id \"{id}\"")).with_hint("meridian_information.backups shows the ids.")
    };
    let cluster = cluster.map(|id| id.parse().map_err(|_| unreadable(&id))).transpose()?;
    Ok(RecoveryTarget { backup, as_of, cluster, skips_damaged: false })
}

/// A timestamp in the form of PostgreSQL's `pg_lsn`.
pub(super) fn log_position(snapshot: Ts) -> ScalarValue {
    text(format!("{:X}/{:X}", snapshot.0 >> 32, snapshot.0 & u64::from(u32::MAX)))
}

fn relation(written: &str) -> Result<RestoreTableName, SqlError> {
    QualifiedName::parse(written).map(|QualifiedName { schema, name }| RestoreTableName { schema, name })
}

pub(super) fn invalid(message: &str) -> SqlError {
    SqlError::new(INVALID_PARAMETER_VALUE, message)
}
