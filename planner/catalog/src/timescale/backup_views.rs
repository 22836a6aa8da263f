//! The views of the backups in the stores, and of the backups and restores that run. Only superusers may read them.

use meridian_planner_base::error::SqlError;
use meridian_proto::SqlType::{self, Bool, Int8, Text, Timestamptz};
use meridian_proto::TimeUs;
use meridian_proto::transfer::{BackupTransfer, TransferProgress};
use meridian_store::Backup;

use super::chunk_rows::node_name;
use crate::actor::denied;
use crate::statement_catalog::StatementCatalog;
use crate::virtual_table::{VirtualRow, count, text, time};

pub(super) fn backup_columns() -> Vec<(&'static str, SqlType)> {
    vec![
        ("name", Text),
        ("cluster", Text),
        ("is_own", Bool),
        ("number", Int8),
        ("as_of", Timestamptz),
        ("finished", Timestamptz),
        ("chunks", Int8),
        ("bytes", Int8),
        ("bytes_sent", Int8),
    ]
}

pub(super) async fn backup_rows(catalog: StatementCatalog) -> Result<Vec<VirtualRow>, SqlError> {
    check_superuser(&catalog, "backups")?;
    let backups = catalog.backups.as_ref();
    let backups = backups
        .filter(|backups| backups.runner.locations.backup.is_some() || backups.runner.locations.restore.is_some());
    let Some(backups) = backups else { return Ok(Vec::new()) };
    let (own, listed) = (backups.runner.cluster_id().await?, backups.runner.list().await?);
    listed.unreadable.iter().for_each(|(_, rejection)| backups.warn(rejection));
    let timeline = backups.runner.timeline().await?;
    let row = |backup: &Backup| {
        vec![
            text(backup.name()),
            text(backup.cluster.to_string()),
            (backup.cluster == own && !backup.is_foreign_to(&timeline)).into(),
            count(backup.number()),
            time(backup.cut().time),
            time(TimeUs(backup.descriptor.finished)),
            count(backup.descriptor.chunks),
            count(backup.descriptor.bytes),
            count(backup.descriptor.bytes_sent),
        ]
    };
    Ok(listed.backups.iter().map(|(_, backup)| row(backup)).collect())
}

pub(super) fn progress_columns() -> Vec<(&'static str, SqlType)> {
    vec![
        ("operation", Text),
        ("backup", Text),
        ("access_node", Text),
        ("started", Timestamptz),
        ("chunks_done", Int8),
        ("chunks", Int8),
        ("bytes_done", Int8),
        ("bytes", Int8),
    ]
}

pub(super) fn progress_rows(catalog: &StatementCatalog) -> Result<Vec<VirtualRow>, SqlError> {
    check_superuser(catalog, "backup_progress")?;
    let rows = catalog.view.pending_ddls().filter_map(|pending_ddl| {
        let BackupTransfer { kind, number, name, started, progress, .. } = pending_ddl.transfer.as_ref()?;
        let TransferProgress { chunks_done, chunks, bytes_done, bytes } = *progress;
        let name = if name.is_empty() { Backup::default_name(*number) } else { name.clone() };
        let described = [text(kind.name()), text(name), text(node_name(catalog, pending_ddl.node)), time(*started)];
        Some(described.into_iter().chain([chunks_done, chunks, bytes_done, bytes].map(count)).collect())
    });
    Ok(rows.collect())
}

fn check_superuser(catalog: &StatementCatalog, view: &str) -> Result<(), SqlError> {
    catalog.check_relation(|catalog| if catalog.actor.is_superuser { Ok(()) } else { Err(denied("view", view)) })
}
