//! Continuous aggregates. An aggregate is a view and a hypertable for its rows, the materialization. `create` makes
//! both, `refresh` finds the stale buckets, and `difference` writes the rows that have changed in them.
//! Where they are many, `shuffled_difference` lets the data nodes find those rows.

mod difference;
mod shuffled_difference;
mod portions;
mod refresh;
mod batches;
mod create;
mod add_column;
mod alter;

use std::sync::Arc;

use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::StatementOutcome;
use meridian_planner_catalog::continuous::ResolvedAggregate;
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_planner_syntax::name::QualifiedName;
use meridian_planner_syntax::statements::alter_table::TableChange;
use meridian_planner_syntax::statements::continuous::{AggregateChange, ContinuousStatement};
use meridian_proto::sqlstate::{ACTIVE_SQL_TRANSACTION, UNDEFINED_TABLE, WRONG_OBJECT_TYPE};
use tokio_util::sync::CancellationToken;

pub(crate) use self::alter::check_materialization_kept;
use super::DdlExecutor;
use super::materialized::plain_materialized;
use crate::results::done;

impl DdlExecutor<'_> {
    pub(super) async fn continuous(
        &mut self,
        statement: &ContinuousStatement,
        cancel: &CancellationToken,
    ) -> Result<StatementOutcome, SqlError> {
        let tag = match statement {
            ContinuousStatement::Create(_) => "CREATE MATERIALIZED VIEW",
            ContinuousStatement::Alter { .. } => "ALTER MATERIALIZED VIEW",
            ContinuousStatement::Drop { .. } => "DROP MATERIALIZED VIEW",
            ContinuousStatement::Refresh(_) => "CALL",
        };
        self.session.check_may_write(tag)?;
        let catalog = self.session.catalog_now(cancel).await?;
        match statement {
            ContinuousStatement::Create(new) => Box::pin(self.create_aggregate(new, &catalog, cancel)).await?,
            ContinuousStatement::Refresh(refresh) => Box::pin(self.refresh(*refresh, cancel)).await?,
            ContinuousStatement::Alter { name, change, .. } if plain_materialized(name, &catalog)?.is_some() => {
                let AggregateChange::Actions(actions) = change else {
                    return Err(SqlError::new(
                        WRONG_OBJECT_TYPE,
                        format!("\"{}\" is not a continuous aggregate", name.name),
                    ));
                };
                let change = TableChange { table: name.clone(), if_exists: false, actions: actions.clone(), tag };
                Box::pin(self.alter_table(&change, cancel)).await?;
            }
            ContinuousStatement::Alter { name, if_exists, change } => {
                if let Some(aggregate) = self.owned_aggregate(name, *if_exists, &catalog)? {
                    Box::pin(self.alter_aggregate(&aggregate, change, &catalog, cancel)).await?;
                }
            }
            ContinuousStatement::Drop { names, if_exists, cascade } => {
                let (mut tables, mut views) = (Vec::new(), Vec::new());
                for name in names {
                    match plain_materialized(name, &catalog)? {
                        Some(table) => tables.push(table),
                        None => views.extend(
                            self.owned_aggregate(name, *if_exists, &catalog)?
                                .map(|aggregate| Arc::clone(&aggregate.object)),
                        ),
                    }
                }
                if !tables.is_empty() {
                    self.remove_tables(&tables, *cascade, cancel).await?;
                }
                self.remove_objects(&views, *cascade, cancel).await?;
            }
        }
        Ok(done(tag))
    }

    fn owned_aggregate(
        &mut self,
        name: &QualifiedName,
        if_exists: bool,
        catalog: &StatementCatalog,
    ) -> Result<Option<ResolvedAggregate>, SqlError> {
        if let Some(aggregate) = catalog.aggregate(name) {
            return catalog.check_owner(aggregate.object.oid, "view", &name.name).map(|()| Some(aggregate));
        }
        if catalog.namespace_of(name).is_some() {
            return Err(SqlError::new(WRONG_OBJECT_TYPE, format!("\"{}\" is not a materialized view", name.name)));
        }
        let missing = SqlError::new(UNDEFINED_TABLE, format!("materialized view \"{}\" does not exist", name.name));
        self.session.skip_if(if_exists, missing).map(|()| None)
    }

    pub(super) fn check_outside_block(&self, what: &str) -> Result<(), SqlError> {
        if self.session.is_in_block() {
            return Err(SqlError::new(ACTIVE_SQL_TRANSACTION, format!("{what} cannot run inside a transaction block")));
        }
        Ok(())
    }
}
