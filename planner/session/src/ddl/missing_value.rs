//! Decides how existing rows get their value in a new column. As in PostgreSQL, a default that is not volatile is
//! evaluated once, and only the catalog stores the result.

use std::sync::Arc;

use arrow::array::Array;
use meridian_planner_base::error::SqlError;
use meridian_planner_binder::binder::ClauseKind;
use meridian_planner_binder::registry::{FunctionImpl, FunctionOverload, Volatility};
use meridian_planner_binder::tree::ExprKind;
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_planner_logical::plan::AssignmentContext;
use meridian_planner_syntax::trees::parse_expression;
use meridian_proto::catalog::Table;
use meridian_proto::missing::MissingValue;
use meridian_proto::release::ClusterVersion;
use meridian_proto::schema::Column;
use tokio_util::sync::CancellationToken;

use super::DdlExecutor;
use meridian_planner_write::parts::rows::RowMaker;

/// The value of a new column in existing rows.
#[derive(PartialEq, Eq)]
pub(super) enum InitialValue {
    Null,
    Missing(MissingValue),
    /// An UPDATE must compute the value for each row.
    Backfill,
}

impl DdlExecutor<'_> {
    /// `table` has the new column, which the transaction's definition still lacks.
    pub(super) async fn initial_value(
        &mut self,
        table: &Table,
        column: &Column,
        catalog: &StatementCatalog,
        cancel: &CancellationToken,
    ) -> Result<InitialValue, SqlError> {
        let is_volatile = |function: &FunctionOverload| function.volatility >= Volatility::Volatile;
        if table.generated(column.id).is_some() || self.default_calls(table, column, catalog, &is_volatile)? {
            return Ok(InitialValue::Backfill);
        }
        if column.default.is_none() && column.domain_oid().is_none() {
            return Ok(InitialValue::Null);
        }
        // A routine may read the table, to which an earlier action of the statement may have added a column.
        let is_routine = |function: &FunctionOverload| matches!(function.implementation, FunctionImpl::Routine(_));
        if self.default_calls(table, column, catalog, &is_routine)? {
            self.session.store_columns(table.id, cancel).await?;
        }
        let catalog = self.session.catalog_now(cancel).await?;
        let mut alone = Table { constraints: Vec::new(), generated: Vec::new(), ..table.clone() };
        alone.schema.columns = vec![column.clone()];
        let row = match RowMaker::new(Arc::new(alone), Vec::new(), &self.session.planning(&catalog))?.complete(&[], 1) {
            Ok(row) => row,
            // A domain's constraints fail only if the table has a row.
            Err(_) if column.domain_oid().is_some() => return Ok(InitialValue::Backfill),
            Err(error) => return Err(error),
        };
        if row.column(0).is_null(0) {
            return Ok(InitialValue::Null);
        }
        // R43: an older data node would read NULL.
        let is_allowed = catalog.view.cluster_version() >= ClusterVersion::SECOND;
        let missing = MissingValue::of_array(row.column(0), &column.sql_type).filter(|_| is_allowed);
        Ok(missing.map_or(InitialValue::Backfill, InitialValue::Missing))
    }

    /// Whether the default of a column, or else that of its domain, calls a function that passes a test.
    fn default_calls(
        &self,
        table: &Table,
        column: &Column,
        catalog: &StatementCatalog,
        test: &dyn Fn(&FunctionOverload) -> bool,
    ) -> Result<bool, SqlError> {
        let planning = self.session.planning(catalog);
        let inherited = || planning.domains().by_oid(column.domain_oid()?)?.value.default.clone();
        let Some(text) = column.default.clone().or_else(inherited) else { return Ok(false) };
        let bound = planning.bind_value(
            &parse_expression(&text)?,
            table,
            AssignmentContext::to(ClauseKind::Default, &[column]),
        )?;
        Ok(bound.any(&mut |part, _| {
            matches!(&part.node, ExprKind::Call(call) | ExprKind::Quantified { call, .. } if test(&call.function))
        }))
    }
}
