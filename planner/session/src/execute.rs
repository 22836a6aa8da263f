//! EXECUTE. An argument that is no constant belongs to the prepared statement's own attempt. It sees the transaction's
//! writes, and its functions commit or fail with the statement.

use datafusion::scalar::ScalarValue;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::StatementOutcome;
use meridian_planner_base::typed_values::with_type;
use meridian_planner_binder::session_calls::SessionFunctionCall;
use meridian_planner_logical::row_expressions::{compile_argument, constant_of};
use meridian_planner_syntax::statement::{CreateTableAs, ExecuteStatement, Statement};
use meridian_planner_syntax::statements::explain::ExplainOptions;
use meridian_proto::sqlstate::{SYNTAX_ERROR, WRONG_OBJECT_TYPE};
use sqlparser::ast;
use tokio_util::sync::CancellationToken;

use crate::session::Session;
use crate::state::parameters::{ExecuteArguments, ParameterSource};
use crate::statement_snapshot::StatementSnapshot;
use meridian_planner_write::parts::rows::evaluate;

impl Session {
    /// Runs a prepared statement, under EXPLAIN if there are options for that.
    pub(crate) async fn execute_prepared(
        &mut self,
        execute: &ExecuteStatement,
        explain: Option<ExplainOptions>,
        cancel: &CancellationToken,
    ) -> Result<StatementOutcome, SqlError> {
        let prepared = self.find_prepared(&execute.name)?;
        let arguments = ExecuteArguments { expressions: &execute.arguments, types: &prepared.parameters };
        check_count(&execute.name, arguments)?;

        let mut statement = prepared.statement;
        if let Some(table) = &execute.new_table {
            statement = create_table_from(table, &statement)?;
        }
        if let Some(options) = explain {
            statement = Statement::Explain { options, statement: Box::new(statement) };
        }

        // Constants need no snapshot, so that consecutive INSERTs can be buffered.
        if let Some(values) = self.constant_arguments(arguments) {
            return self.run_statement(&statement, &values, cancel).await;
        }
        self.dml().flush_inserts().await?;
        self.dml().flush_changes().await?;
        self.run_attempts(&statement, ParameterSource::Arguments(arguments), cancel).await
    }

    /// `None` also after an error, which the evaluation at a snapshot then reports.
    fn constant_arguments(&self, arguments: ExecuteArguments<'_>) -> Option<Vec<ScalarValue>> {
        let catalog = self.current_catalog();
        let planning = self.planning(&catalog);
        arguments.iter().map(|(expr, sql_type)| constant_of(&planning, expr, sql_type).ok()).collect()
    }

    /// A query reads the snapshot of its arguments. A write takes a later one, as in PostgreSQL.
    pub(crate) async fn dispatch_with_arguments(
        &mut self,
        statement: &Statement,
        arguments: ExecuteArguments<'_>,
        cancel: &CancellationToken,
    ) -> Result<StatementOutcome, SqlError> {
        let snapshot = self.statement_snapshot(cancel).await?;
        let values = self.evaluate_arguments(arguments, &snapshot).await?;

        match statement {
            Statement::Query(query) if !SessionFunctionCall::is_possible(query) => {
                Box::pin(self.select_at(snapshot, query, &values, cancel)).await
            }
            _ => Box::pin(self.dispatch(statement, &values, cancel)).await,
        }
    }

    async fn evaluate_arguments(
        &mut self,
        arguments: ExecuteArguments<'_>,
        snapshot: &StatementSnapshot,
    ) -> Result<Vec<ScalarValue>, SqlError> {
        let compiled: Vec<_> = {
            let catalog = self.statement_catalog(snapshot);
            let planning = self.planning(&catalog);
            arguments
                .iter()
                .map(|(expr, sql_type)| compile_argument(&planning, expr, sql_type))
                .collect::<Result<_, _>>()?
        };

        let loan = self.lend_if_needed(None);
        let columns: Result<Vec<_>, _> = compiled.iter().map(|argument| evaluate(argument, 1)).collect();
        self.take_back(loan).await;

        let mut values = Vec::with_capacity(compiled.len());
        for (column, sql_type) in columns?.iter().zip(arguments.types) {
            values.push(with_type(ScalarValue::try_from_array(column, 0)?, sql_type)?);
        }
        Ok(values)
    }
}

fn check_count(name: &str, arguments: ExecuteArguments<'_>) -> Result<(), SqlError> {
    let given = arguments.expressions.len();
    let wanted = arguments.types.len();
    if given == wanted {
        return Ok(());
    }

    let message = format!("wrong number of parameters for prepared statement \"{name}\"");
    Err(SqlError::new(SYNTAX_ERROR, message).with_detail(format!("Expected {wanted} parameters but got {given}.")))
}

fn create_table_from(table: &CreateTableAs<()>, prepared: &Statement) -> Result<Statement, SqlError> {
    let not_a_select = || SqlError::new(WRONG_OBJECT_TYPE, "prepared statement is not a SELECT");
    let query = match prepared {
        Statement::Query(query) => query.tree()?,
        Statement::LockingQuery(write) | Statement::Steps(write) if write.is_select() => match write.tree()? {
            ast::Statement::Query(query) => query.clone().into(),
            _ => return Err(not_a_select()),
        },
        _ => return Err(not_a_select()),
    };
    Ok(Statement::CreateTableAs(table.with_query(query).into()))
}
