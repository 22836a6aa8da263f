//! REINDEX. Data nodes maintain indexes by themselves, so it rebuilds nothing. It locks and waits as in
//! PostgreSQL, so that a script finds the same transactions ended after it.
//!
//! Earlier releases accept each REINDEX but that of an unknown table. So where PostgreSQL rejects one for another
//! reason, it only gets a notice here, and locks nothing.

use std::sync::Arc;

use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::StatementOutcome;
use meridian_planner_catalog::relation::TableOrChunk;
use meridian_planner_catalog::statement_catalog::{PUBLIC, StatementCatalog};
use meridian_planner_syntax::name::{QualifiedName, TEMPORARY};
use meridian_planner_syntax::statement::{ReindexStatement, ReindexTarget};
use meridian_planner_write::parts::table_definitions::is_shared;
use meridian_proto::catalog::Table;
use meridian_proto::continuous::INTERNAL;
use meridian_proto::role::PUBLIC_SCHEMA_OID;
use meridian_proto::sqlstate::{ACTIVE_SQL_TRANSACTION, INVALID_SCHEMA_NAME, SUCCESSFUL_COMPLETION, WRONG_OBJECT_TYPE};
use meridian_proto::table_lock::LockMode;
use tokio_util::sync::CancellationToken;

use super::DdlExecutor;
use super::constraints::find_index;
use crate::results::done;

/// The schemas that every database has, although no statement has created them.
const BUILT_IN_SCHEMAS: [&str; 4] = ["pg_catalog", "information_schema", INTERNAL, TEMPORARY];

impl DdlExecutor<'_> {
    pub(super) async fn reindex(
        &mut self,
        reindex: &ReindexStatement,
        cancel: &CancellationToken,
    ) -> Result<StatementOutcome, SqlError> {
        if let ReindexTarget::Table(_, query) = &reindex.target {
            Box::pin(self.session.describe_query(query, &[])).await?;
        }

        let catalog = self.session.describing_catalog(true).await?;
        let checked = self.check_may_reindex(reindex).and_then(|()| reindexed_tables(&reindex.target, &catalog));
        let mut tables = checked.unwrap_or_else(|error| {
            self.session.notice("NOTICE", SUCCESSFUL_COMPLETION, format!("REINDEX locks nothing: {}", error.message));
            Vec::new()
        });
        tables.retain(|table| is_shared(&catalog.view, table.id));

        for table in &tables {
            if reindex.is_concurrent {
                Box::pin(self.session.wait_for_holders(table.id, LockMode::AccessExclusive, cancel)).await?;
            } else if names_one_table(&reindex.target) {
                self.session.lock_without_checks(table.id, LockMode::Share, cancel).await?;
            } else {
                // PostgreSQL has a transaction for each table. Holding all locks would add deadlocks.
                Box::pin(self.session.lock_briefly(table.id, LockMode::Share, cancel)).await?;
            }
        }

        let message = "REINDEX has nothing to do: data nodes maintain their tables by themselves";
        self.session.notice("NOTICE", SUCCESSFUL_COMPLETION, message);
        Ok(done("REINDEX"))
    }

    fn check_may_reindex(&self, reindex: &ReindexStatement) -> Result<(), SqlError> {
        // A read-only transaction may reindex, but a standby cannot put the lock into its catalog.
        if self.session.gateway.cluster.catalog.current().is_standby() {
            self.session.check_may_write("REINDEX")?;
        }

        let form = match reindex.target {
            _ if reindex.is_concurrent => "REINDEX CONCURRENTLY",
            ReindexTarget::Table(..) | ReindexTarget::Index(_) => return Ok(()),
            ReindexTarget::Schema(_) => "REINDEX SCHEMA",
            ReindexTarget::Database(_) => "REINDEX DATABASE",
            ReindexTarget::System(_) => "REINDEX SYSTEM",
        };
        if self.session.is_in_block() {
            return Err(SqlError::new(ACTIVE_SQL_TRANSACTION, format!("{form} cannot run inside a transaction block")));
        }
        if self.session.routine_state.is_nested() {
            return Err(SqlError::new(ACTIVE_SQL_TRANSACTION, format!("{form} cannot be executed from a function")));
        }
        Ok(())
    }
}

/// The tables of a target, which the statement's role must own.
fn reindexed_tables(target: &ReindexTarget, catalog: &StatementCatalog) -> Result<Vec<Arc<Table>>, SqlError> {
    match target {
        ReindexTarget::Table(name, _) => {
            // A view or a system catalog has no lock.
            let Some(table) = find_table(name, catalog) else { return Ok(Vec::new()) };
            catalog.check_table_owner(&table)?;
            Ok(vec![table])
        }
        ReindexTarget::Index(name) => Ok(vec![table_of_owned_index(name, catalog)?]),
        ReindexTarget::Schema(name) => {
            check_schema_owner(name, catalog)?;
            Ok(catalog.tables().into_iter().filter(|table| table.namespace == *name).collect())
        }
        ReindexTarget::Database(name) => {
            check_database_owner(name.as_deref(), catalog)?;
            Ok(catalog.tables())
        }
        ReindexTarget::System(name) => {
            check_database_owner(name.as_deref(), catalog)?;
            Ok(Vec::new())
        }
    }
}

fn names_one_table(target: &ReindexTarget) -> bool {
    matches!(target, ReindexTarget::Table(..) | ReindexTarget::Index(_))
}

/// The table that has the locks for a name: the table itself, a chunk's hypertable, or an aggregate's materialization.
fn find_table(name: &QualifiedName, catalog: &StatementCatalog) -> Option<Arc<Table>> {
    if let Some(TableOrChunk::Chunk(table, _)) = catalog.named_chunk(name) {
        return Some(table);
    }
    if let Some(aggregate) = catalog.aggregate(name) {
        return Some(aggregate.materialization);
    }
    catalog.resolve(name)
}

fn table_of_owned_index(name: &QualifiedName, catalog: &StatementCatalog) -> Result<Arc<Table>, SqlError> {
    if let Some((table, _)) = find_index(catalog, name) {
        catalog.check_owner(table.id.0, "index", &name.name)?;
        return Ok(table);
    }
    if catalog.resolve(name).is_some() || catalog.object(name).is_some() {
        return Err(SqlError::new(WRONG_OBJECT_TYPE, format!("\"{}\" is not an index", name.name)));
    }
    Err(name.not_found())
}

fn check_schema_owner(name: &str, catalog: &StatementCatalog) -> Result<(), SqlError> {
    if let Some(schema) = catalog.schema(name) {
        return catalog.check_owner(schema.oid, "schema", name);
    }
    if name == PUBLIC && catalog.has_schema(name) {
        return catalog.check_owner(PUBLIC_SCHEMA_OID, "schema", name);
    }
    if BUILT_IN_SCHEMAS.contains(&name) {
        // These schemas have no owner of their own. The database's owner may reindex their tables in any case.
        return catalog.check_owner(catalog.view.current_database().0, "schema", name);
    }
    Err(SqlError::new(INVALID_SCHEMA_NAME, format!("schema \"{name}\" does not exist")))
}

fn check_database_owner(name: Option<&str>, catalog: &StatementCatalog) -> Result<(), SqlError> {
    if name.is_some_and(|name| name != catalog.database) {
        return Err(SqlError::unsupported("can only reindex the currently open database"));
    }
    catalog.check_owner(catalog.view.current_database().0, "database", &catalog.database)
}
