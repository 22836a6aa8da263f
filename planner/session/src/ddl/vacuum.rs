//! VACUUM, ANALYZE and CLUSTER. Data nodes sort and compact their tables by themselves, so the first two only collect
//! statistics, and the last does nothing. All wait for DDL on the tables that they name, as in PostgreSQL.

use std::sync::Arc;

use futures::FutureExt;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::StatementOutcome;
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_planner_syntax::name::QualifiedName;
use meridian_proto::catalog::Table;
use meridian_proto::role::Privileges;
use meridian_proto::sqlstate::{ACTIVE_SQL_TRANSACTION, SUCCESSFUL_COMPLETION, WARNING};
use meridian_proto::table_lock::LockMode;
use sqlparser::ast;
use tokio_util::sync::CancellationToken;

use super::DdlExecutor;
use crate::results::done;
use crate::stream::cancellable;

impl DdlExecutor<'_> {
    /// Each named table comes with a query for its named columns.
    pub(crate) async fn vacuum(
        &mut self,
        tag: &str,
        named: &[(QualifiedName, Arc<ast::Query>)],
        waits: bool,
        cancel: &CancellationToken,
    ) -> Result<StatementOutcome, SqlError> {
        if tag == "VACUUM" && self.session.is_in_block() {
            return Err(SqlError::new(ACTIVE_SQL_TRANSACTION, "VACUUM cannot run inside a transaction block"));
        }

        let collects = matches!(tag, "VACUUM" | "ANALYZE");
        let catalog = self.session.describing_catalog(true).await?;
        for (name, query) in named {
            let table = catalog.resolve(name);
            if collects && table.as_ref().is_some_and(|table| !may_read(table, &catalog)) {
                let verb = tag.to_lowercase();
                let message = format!("skipping \"{}\" --- only table or database owner can {verb} it", name.name);
                self.session.notice("WARNING", WARNING, message);
                continue;
            }

            self.session.describe_query(query, &[]).await?;
            if waits && let Some(table) = table {
                self.wait_for_ddl(&table, &catalog, cancel).await?;
            }
        }

        if !collects {
            let message = format!("{tag} has nothing to do: data nodes maintain their tables by themselves");
            self.session.notice("NOTICE", SUCCESSFUL_COMPLETION, message);
            return Ok(done(tag));
        }

        let catalog = self.session.catalog_now(cancel).await?;
        let resolved = named.iter().filter_map(|(name, _)| catalog.resolve(name));
        let mut tables = if named.is_empty() { catalog.tables() } else { resolved.collect() };
        tables.retain(|table| may_read(table, &catalog));
        cancellable(cancel, catalog.statistics_collector.analyze(&tables).map(Ok::<_, SqlError>)).await?;
        Ok(done(tag))
    }

    /// A lock takes entries of the catalog, so it is requested only if it may have to wait. Only an owner may queue.
    async fn wait_for_ddl(
        &mut self,
        table: &Table,
        catalog: &StatementCatalog,
        cancel: &CancellationToken,
    ) -> Result<(), SqlError> {
        let view = self.session.gateway.cluster.catalog.current();
        let mut locks = view.pending_ddls().flat_map(|pending_ddl| &pending_ddl.locks);
        let is_locked = locks.any(|lock| lock.table == table.id && lock.pid != self.session.pid);
        if !is_locked || view.is_standby() || catalog.check_table_owner(table).is_err() {
            return Ok(());
        }

        // The DDL may be waiting for this very transaction.
        let holds = |mode| self.session.gateway.table_locks.holds(self.session.pid, table.id, mode);
        if LockMode::ALL.into_iter().any(holds) {
            return Ok(());
        }
        Box::pin(self.session.lock_briefly(table.id, LockMode::ShareUpdateExclusive, cancel)).await
    }
}

fn may_read(table: &Table, catalog: &StatementCatalog) -> bool {
    catalog.check_table(table, Privileges::SELECT).is_ok()
}
