//! TRUNCATE. Each chunk gets one tombstone for all its rows, so the statement can be rolled back like a DELETE.

use std::sync::Arc;

use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::StatementOutcome;
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_planner_syntax::name::QualifiedName;
use meridian_proto::catalog::Table;
use meridian_proto::object::{ObjectKind, Sequence};
use meridian_proto::role::Privileges;
use meridian_proto::sqlstate::{SUCCESSFUL_COMPLETION, WRONG_OBJECT_TYPE};
use meridian_proto::table_lock::LockMode;
use tokio_util::sync::CancellationToken;

use super::DdlExecutor;
use crate::results::done;
use crate::transaction::pending_ddl::path;
use meridian_planner_write::parts::table_keys::referring;

impl DdlExecutor<'_> {
    pub(super) async fn truncate(
        &mut self,
        names: &[QualifiedName],
        only: &[QualifiedName],
        cascade: bool,
        restarts: bool,
        cancel: &CancellationToken,
    ) -> Result<StatementOutcome, SqlError> {
        self.session.check_may_write("TRUNCATE TABLE")?;
        let catalog = self.session.catalog_now(cancel).await?;
        let tables = self.with_referring(names, cascade, &catalog)?;
        for table in &tables {
            catalog.check_table(table, Privileges::TRUNCATE)?;
            self.session.lock_definition(table, LockMode::AccessExclusive, &catalog, cancel).await?;
            catalog.check_not_materialized(table)?;
            self.session.write_executor().begin_truncate(&catalog, table).await?;
            self.session.lock_table(table.id, None, cancel).await?;
            if self.session.keeps_snapshot() {
                self.session.check_no_newer_rows(&path(table), cancel).await?;
            }
        }
        // A parallel pg_restore sends TRUNCATE ONLY for each table that it has created.
        for table in only.iter().filter_map(|name| catalog.resolve(name)).collect::<Vec<_>>() {
            let snapshot = self.session.statement_snapshot(cancel).await?;
            if table.hypertable().is_some() && self.has_rows(&table, &snapshot, cancel).await? {
                return Err(SqlError::new(WRONG_OBJECT_TYPE, "cannot truncate only a hypertable")
                    .with_hint("Leave out ONLY to empty its chunks."));
            }
        }
        self.empty_tables(&tables, cancel).await?;
        for table in &tables {
            self.session.open_mut()?.note_removal(table);
        }
        self.reset_aggregates(&tables, &catalog)?;
        for object in catalog.objects().iter().filter(|_| restarts) {
            if let ObjectKind::Sequence(sequence) = &object.kind
                && sequence.owner.is_some_and(|(owner, _)| tables.iter().any(|table| table.id == owner))
            {
                catalog.check_owner(object.oid, "sequence", &object.name)?;
                self.restart_sequence(object, Sequence { next: Some(sequence.start), ..sequence.clone() }, &catalog)
                    .await?;
            }
        }
        self.session.write_executor().end_truncate(&catalog, cancel).await?;
        Ok(done("TRUNCATE TABLE"))
    }

    pub(crate) async fn empty_tables(
        &mut self,
        tables: &[Arc<Table>],
        cancel: &CancellationToken,
    ) -> Result<(), SqlError> {
        let (stamp, gateway, pid) = (
            self.session.statement_snapshot(cancel).await?.stamp(),
            Arc::clone(&self.session.gateway),
            self.session.pid,
        );
        self.session.needs_audit = true;
        let writes = self.session.open_mut()?.writes_mut().get_or_insert_with(|| gateway.begin(pid));
        for table in tables {
            writes.empty(table, stamp, false).await?;
        }
        Ok(())
    }

    /// The named tables, and with CASCADE all that refer to them.
    fn with_referring(
        &mut self,
        names: &[QualifiedName],
        cascade: bool,
        catalog: &StatementCatalog,
    ) -> Result<Vec<Arc<Table>>, SqlError> {
        let stored = |name| catalog.storage(name).map_or_else(|| catalog.target(name), Ok);
        let mut tables = names.iter().map(stored).collect::<Result<Vec<_>, _>>()?;
        let mut next = 0;
        while let Some(table) = tables.get(next).cloned() {
            next += 1;
            for (other, _) in referring(catalog, table.id) {
                if tables.iter().any(|listed| listed.id == other.id) {
                    continue;
                }
                if !cascade {
                    return Err(SqlError::unsupported(
                        "cannot truncate a table referenced in a foreign key constraint",
                    )
                    .with_detail(format!("Table \"{}\" references \"{}\".", other.name, table.name))
                    .with_hint(format!(
                        "Truncate table \"{}\" at the same time, or use TRUNCATE ... CASCADE.",
                        other.name
                    )));
                }
                self.session.notice(
                    "NOTICE",
                    SUCCESSFUL_COMPLETION,
                    format!("truncate cascades to table \"{}\"", other.name),
                );
                tables.extend(catalog.table(other.id));
            }
        }
        Ok(tables)
    }
}
