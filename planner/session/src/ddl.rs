//! DDL statements, and their shared steps: IF EXISTS, checks of expressions, and proposals to the catalog.

pub(crate) mod constraints;
mod create_table;
pub(crate) mod alter_column;
mod dependents;
pub(crate) mod definitions;
mod domains;
pub(crate) mod composites;
mod named_relations;
mod objects;
mod materialized;
mod continuous;
mod roles;
mod alter_table;
mod alter_object;
mod validate_constraints;
mod alter_column_type;
mod comments;
mod default_indexes;
pub(crate) mod hypertable;
mod migrate;
mod dimensions;
mod compression_settings;
mod template;
mod databases;
mod extensions;
mod stored_settings;
mod truncate;

use std::sync::Arc;

use arrow::array::RecordBatch;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::Outcome;
use meridian_planner_catalog::statement_catalog::{StatementCatalog, without_hidden};
use meridian_planner_syntax::trees::parse_query_text;
use meridian_proto::catalog::Table;
use meridian_proto::command::{Command, Reply};
use meridian_proto::schema::Column;
use meridian_proto::sqlstate::{DUPLICATE_TABLE, SUCCESSFUL_COMPLETION, UNDEFINED_COLUMN, UNDEFINED_OBJECT};
use meridian_proto::{Refusal, TableId};
use tokio_util::sync::CancellationToken;

use crate::dml::constraint_checker::Watch;
use crate::dml::rows::RowMaker;
use crate::query::PlannedQuery;
use crate::session::Session;
use crate::statement_snapshot::meta_deadline;
use crate::stream::check;

pub(crate) fn done(tag: &str) -> Outcome {
    Outcome::Done { tag: tag.to_owned() }
}

impl Session {
    /// Fails with the error, or turns it into a notice for IF EXISTS and IF NOT EXISTS.
    pub(crate) fn skip_if(&mut self, is_allowed: bool, error: SqlError) -> Result<(), SqlError> {
        if !is_allowed {
            return Err(error);
        }
        let sqlstate = if error.message.ends_with("already exists") { &error.sqlstate } else { SUCCESSFUL_COMPLETION };
        self.notice("NOTICE", sqlstate, format!("{}, skipping", error.message));
        Ok(())
    }

    /// The transaction's newest definition of a table, to be changed.
    pub(crate) async fn definition(&mut self, id: TableId) -> Result<(Table, StatementCatalog), SqlError> {
        let catalog = self.describing_catalog(false).await?;
        let table = catalog.table(id).ok_or_else(|| Refusal::Conflict(format!("table {id} was dropped")))?;
        Ok((Arc::unwrap_or_clone(without_hidden(table)), catalog))
    }

    /// Compiles the DEFAULT, CHECK, key and generated expressions of a table, so that an invalid one is refused now and
    /// not at the first row.
    pub(crate) fn check_expressions(&self, table: &Table, catalog: &StatementCatalog) -> Result<(), SqlError> {
        Watch::new(table, &self.planning(catalog))?;
        RowMaker::new(Arc::new(table.clone()), vec![], &self.planning(catalog)).map(drop)
    }

    /// All rows of a query that the gateway asks for itself.
    pub(crate) async fn rows_of(&mut self, text: &str, cancel: &CancellationToken) -> Result<RecordBatch, SqlError> {
        let PlannedQuery { plan, .. } = self.plan_query(parse_query_text(text)?.as_ref(), &[], cancel).await?;
        self.all_rows(plan, cancel).await
    }

    /// Proposes a command, and sends the notices of its reply to the client.
    pub(crate) async fn propose(&mut self, command: Command, cancel: &CancellationToken) -> Result<Reply, SqlError> {
        let gateway = Arc::clone(&self.gateway);
        let proposed = gateway.cluster.meta.propose(command, meta_deadline());
        // Not cancelled once it is sent, since it may be applied all the same.
        check(cancel)?;
        let (reply, _) = proposed.await?;
        self.tell_skipped(&reply);
        Ok(reply)
    }

    pub(crate) fn tell_skipped(&mut self, reply: &Reply) {
        match reply {
            Reply::Skipped(text) => self.notice("NOTICE", DUPLICATE_TABLE, text.clone()),
            Reply::Batch(replies) => replies.iter().for_each(|reply| self.tell_skipped(reply)),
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
    table.schema.columns.iter().find(|column| column.name == name).ok_or_else(|| no_column(name, &table.name))
}
