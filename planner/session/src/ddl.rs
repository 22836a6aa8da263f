//! DDL statements. A [`DdlExecutor`] runs them within the transaction of a session. It writes rows through `dml`, and
//! knows routines only as objects of the catalog.

mod default_names;
mod constraints;
mod in_sync_min;
mod collations;
mod column_names;
mod create_table;
mod column_grants;
mod missing_value;
mod alter_column;
mod object_kinds;
mod dependents;
mod definitions;
mod hidden_keys;
mod routine_expressions;
mod table_expressions;
mod domains;
mod expression_dependents;
mod composites;
mod named_relations;
pub(crate) mod overloads;
pub(crate) mod routine_dependents;
mod objects;
mod materialized;
mod continuous;
mod role_locks;
mod role_commands;
mod roles;
mod policies;
mod alter_table;
mod adopt_index;
mod enum_labels;
mod sequence_limits;
mod alter_object;
mod schemas;
mod validate_constraints;
mod alter_column_type;
mod comments;
mod default_indexes;
mod hypertable;
mod migrate;
mod dimensions;
mod compression_settings;
mod template;
mod databases;
mod extensions;
mod stored_settings;
mod truncate;
mod reindex;
mod vacuum;

use std::sync::Arc;

use datafusion::scalar::ScalarValue;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::StatementOutcome;
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_planner_syntax::statement::Statement;
use meridian_proto::catalog::Table;
use meridian_proto::command::{CommandReply, MetaCommand};
use meridian_proto::schema::Column;
use meridian_proto::sqlstate::{DUPLICATE_TABLE, INTERNAL_ERROR, UNDEFINED_COLUMN, UNDEFINED_OBJECT};
use tokio_util::sync::CancellationToken;

use crate::session::Session;
use crate::statement_snapshot::meta_deadline;
use crate::stream::check;
use meridian_planner_write::parts::rows::RowMaker;
use meridian_planner_write::parts::writer::KeyTracker;

/// Changes definitions within the transaction of a session, and brings existing rows in line with them.
pub(crate) struct DdlExecutor<'s> {
    session: &'s mut Session,
    /// The tables and objects whose DROP has begun. They keep nothing else from being dropped.
    dropped_oids: Vec<u32>,
}

impl Session {
    pub(crate) fn ddl(&mut self) -> DdlExecutor<'_> {
        DdlExecutor { session: self, dropped_oids: Vec::new() }
    }
}

impl DdlExecutor<'_> {
    pub(crate) async fn run(
        &mut self,
        statement: &Statement,
        parameters: &[ScalarValue],
        cancel: &CancellationToken,
    ) -> Result<StatementOutcome, SqlError> {
        match statement {
            Statement::Truncate { names, only, cascade, restarts } => {
                Box::pin(self.truncate(names, only, *cascade, *restarts, cancel)).await
            }
            Statement::AlterObject(alter) => Box::pin(self.alter_object(alter, cancel)).await,
            Statement::Comment { on, text } => self.comment(on, text, cancel).await,
            Statement::CreateTable(create) => Box::pin(self.create_table(create, cancel)).await,
            Statement::CreateTableAs(create) => Box::pin(self.create_table_as(create, parameters, cancel)).await,
            Statement::DropTable { names, if_exists, cascade } => {
                self.drop_tables(names, *if_exists, *cascade, cancel).await
            }
            Statement::CreateHypertable(call) => self.create_hypertable(call, cancel).await,
            Statement::ChangeSpace(call) => Box::pin(self.change_space(call, cancel)).await,
            Statement::Continuous(statement) => Box::pin(self.continuous(statement, cancel)).await,
            Statement::AlterCompression(alter) => Box::pin(self.set_compression(alter, cancel)).await,
            Statement::AlterTable(change) => Box::pin(self.alter_table(change, cancel)).await,
            Statement::CreateObject(create) => self.create_object(create, cancel).await,
            Statement::DropObjects(drop) => Box::pin(self.drop_objects(drop, cancel)).await,
            Statement::Reindex(reindex) => Box::pin(self.reindex(reindex, cancel)).await,
            Statement::Role(role) => self.change_roles(role, cancel).await,
            Statement::CreateExtension { name, if_not_exists, schema } => {
                Box::pin(self.create_extension(name, *if_not_exists, schema.as_deref(), cancel)).await
            }
            Statement::DropExtensions { names, if_exists } => {
                Box::pin(self.drop_extensions(names, *if_exists, cancel)).await
            }
            Statement::Database(statement) => Box::pin(self.change_databases(statement, cancel)).await,
            Statement::CreateMaterialized(create) => Box::pin(self.create_materialized(create, cancel)).await,
            Statement::RefreshMaterialized { name, has_rows } => {
                Box::pin(self.refresh_materialized(name, *has_rows, cancel)).await
            }
            _ => Err(SqlError::new(INTERNAL_ERROR, "the statement is not DDL")),
        }
    }

    /// Compiles the DEFAULT, CHECK, key and generated expressions of a table, so that an invalid one is rejected now
    /// and not at the first row. The expressions may be another role's, so none of their routines runs.
    fn check_expressions(&self, table: &Table, catalog: &StatementCatalog) -> Result<(), SqlError> {
        let mut catalog = catalog.clone();
        Arc::make_mut(&mut catalog.overlay).runs_no_routines = true;

        KeyTracker::new(table, &self.session.planning(&catalog))?;
        RowMaker::new(Arc::new(table.clone()), vec![], &self.session.planning(&catalog)).map(drop)
    }

    /// Proposes a command, and sends the notices of its reply to the client.
    async fn propose(&mut self, command: MetaCommand, cancel: &CancellationToken) -> Result<CommandReply, SqlError> {
        let gateway = Arc::clone(&self.session.gateway);
        let proposed = gateway.cluster.meta.propose(command, meta_deadline());
        // Not cancelled once it is sent, since it may be applied all the same.
        check(cancel)?;
        self.session.needs_audit = true;
        let (reply, _) = proposed.await?;
        self.report_skipped(&reply);
        Ok(reply)
    }

    fn report_skipped(&mut self, reply: &CommandReply) {
        match reply {
            CommandReply::Skipped(text) => self.session.notice("NOTICE", DUPLICATE_TABLE, text.clone()),
            CommandReply::Batch(replies) => replies.iter().for_each(|reply| self.report_skipped(reply)),
            _ => {}
        }
    }
}

pub(crate) fn no_column(name: &str, table: &str) -> SqlError {
    SqlError::new(UNDEFINED_COLUMN, format!("column \"{name}\" of relation \"{table}\" does not exist"))
}

pub(crate) fn no_constraint(name: &str, table: &str) -> SqlError {
    SqlError::new(UNDEFINED_OBJECT, format!("constraint \"{name}\" of relation \"{table}\" does not exist"))
}

pub(crate) fn column_mut<'a>(table: &'a mut Table, name: &str) -> Result<&'a mut Column, SqlError> {
    let missing = no_column(name, &table.name);
    table.schema.columns.iter_mut().find(|column| column.name == name).ok_or(missing)
}

pub(crate) fn named_column<'a>(table: &'a Table, name: &str) -> Result<&'a Column, SqlError> {
    let found = table.schema.columns.iter().find(|column| column.name == name && !column.is_filler());
    found.ok_or_else(|| no_column(name, &table.name))
}
