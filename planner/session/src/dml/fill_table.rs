//! Fills a new table with the rows of its query, for CREATE TABLE AS and for materialized views.

use std::sync::Arc;

use datafusion::scalar::ScalarValue;
use meridian_planner_base::command_tag::RowCommand;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::{OutputColumn, StatementOutcome};
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_planner_logical::spool::StoredRows;
use meridian_planner_syntax::statement::QueryStatement;
use meridian_planner_syntax::statements::update_delete::foreign_form;
use meridian_planner_syntax::statements::writes::{WriteStatement, WriteSyntax, has_write};
use meridian_planner_write::executors::WriteContext;
use meridian_proto::catalog::Table;
use tokio_util::sync::CancellationToken;

use super::executor::DmlExecutor;
use super::generic_binding::WriteBinding;
use super::write_statement::{LockedWrite, without_hidden_values};
use crate::session::Session;
use crate::statement_snapshot::StatementSnapshot;

impl DmlExecutor<'_> {
    /// The columns of the query of a CREATE TABLE AS.
    pub(crate) fn columns_to_fill(
        &self,
        query: &QueryStatement,
        parameters: &[ScalarValue],
        catalog: &StatementCatalog,
    ) -> Result<Vec<OutputColumn>, SqlError> {
        let planning = self.session.planning(catalog).with_parameters(parameters);
        let query = query.tree()?;
        if !has_write(&query) {
            return Ok(planning.query(&query)?.columns);
        }

        let bound = planning.bind_write(WriteSyntax::Other(&WriteStatement::of_query(&query)))?;
        let (rows, width) = bound.main.result().filter(|_| !bound.main.writes()).ok_or_else(foreign_form)?;
        let mut columns = planning.output(rows, &StoredRows { is_explained: true, ..StoredRows::default() })?.columns;
        columns.truncate(width);
        Ok(columns)
    }

    /// Like [`Self::fill_table`], for a query that has writes in WITH.
    pub(crate) async fn fill_table_with_writes(
        &mut self,
        table: &Arc<Table>,
        query: &QueryStatement,
        parameters: &[ScalarValue],
        cancel: &CancellationToken,
    ) -> Result<StatementOutcome, SqlError> {
        let query = query.tree()?;
        let bind = |session: &Session, catalog: &StatementCatalog| {
            // The new table shadows no name.
            let mut catalog = catalog.clone();
            Arc::make_mut(&mut catalog.overlay).dropped.push(table.id);
            let planning = session.planning(&catalog).with_parameters(parameters);
            (planning.bind_table_rows(table, &query).map(WriteBinding::from), Arc::clone(planning.environment()))
        };

        let LockedWrite { bound, snapshot, mut catalog, environment, .. } = self.lock_bound(&bind, cancel).await?;
        Arc::make_mut(&mut catalog.overlay).dropped.push(table.id);
        let mut context = WriteContext::new(&catalog, parameters, cancel);
        context.environment = environment.into();
        match self.session.write_executor().run_in_steps(&bound, context, snapshot).await {
            Ok(StatementOutcome::Done { tag }) => Ok(StatementOutcome::counted(RowCommand::Select, tag.row_count())),
            other => other.map_err(|error| without_hidden_values(error, &bound, &catalog)),
        }
    }

    /// Inserts the rows of the query that defines a table. Returns their number.
    pub(crate) async fn fill_table(
        &mut self,
        table: &Arc<Table>,
        query: &QueryStatement,
        context: &WriteContext<'_>,
        snapshot: StatementSnapshot,
    ) -> Result<u64, SqlError> {
        let bind = |catalog: &StatementCatalog| {
            self.session.planning(catalog).with_parameters(context.parameters).bind_table_rows(table, &*query.tree()?)
        };
        let mut catalog = context.catalog.clone();
        let mut bound = bind(&catalog)?;

        if bound.has_steps() {
            // Rows must be read at the snapshot at which they are locked. The new table shadows no name there either.
            let StatementCatalog { view, source, .. } = self.session.statement_catalog(&snapshot);
            catalog = StatementCatalog { view, source, ..catalog };
            Arc::make_mut(&mut catalog.overlay).dropped.push(table.id);
            bound = bind(&catalog)?;
        }

        let query_context = WriteContext::new(&catalog, context.parameters, context.cancel);
        self.session.write_executor().fill_table(&bound, query_context, context.catalog, snapshot).await
    }
}
