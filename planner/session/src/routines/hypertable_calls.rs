//! Calls of `create_hypertable` and related functions. Each runs as a DDL statement, wherever it occurs.

use arrow::array::RecordBatch;
use datafusion::scalar::ScalarValue;
use futures::stream;
use meridian_planner_base::catalog_types::CatalogType;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::StatementOutcome;
use meridian_planner_binder::session_calls::SessionFunctionCall;
use meridian_planner_catalog::routines::callee::{ResolvedRoutine, RoutineCandidate};
use meridian_planner_catalog::routines::datum::{Datum, DatumType};
use meridian_planner_catalog::routines::hypertable_arguments::hypertable_statement;
use meridian_planner_logical::spool::{StoredRows, in_memory};
use meridian_planner_plpgsql::executor::{NestedStatement, VariableValues};
use meridian_planner_plpgsql::kept_rows::KeptRows;
use meridian_planner_syntax::statement::{QueryStatement, Statement};
use meridian_proto::SqlType;

use super::executor::{RoutineExecutor, check_nested, interpreter};
use crate::query::learn_of;
use crate::results::{StatementDescription, default_to_text};
use crate::stream::{collect, ready_within};

impl RoutineExecutor<'_> {
    /// Runs a query that may consist of one such call.
    pub(crate) async fn hypertable_query(
        &mut self,
        query: &QueryStatement,
        parameters: &[ScalarValue],
    ) -> Result<StatementOutcome, SqlError> {
        let cancel = self.session.routine_state.cancel();
        let catalog = self.session.catalog_now(&cancel).await?;
        let bound = self.session.planning(&catalog).with_parameters(parameters).bind_lone_call(query)?;
        if bound.as_ref().is_some_and(SessionFunctionCall::needs_transaction) {
            self.session.share_transaction();
        }
        let Some(SessionFunctionCall { call, arguments, result }) = bound else {
            return self.session.select(query, parameters, &cancel).await;
        };
        let RoutineCandidate { callee, places } = RoutineCandidate::of_call(&call)?;
        let arguments = self.start_query(&arguments, &catalog, &StoredRows::default(), &cancel).await?;
        let arguments = interpreter(self.session).collect(arguments).await?;
        let mut returned = KeptRows::default();
        for row in 0..arguments.count {
            let mut values: Vec<_> = callee.types.iter().map(Datum::null).collect();
            places.iter().zip(arguments.row(row)).for_each(|(place, value)| values[*place] = value);
            let nested = self.session.routine_state.is_nested().then(|| self.call_text(&callee, &values));
            let statement = self.statement_of_call(&callee, values)?;
            check_nested(&statement, self.session.is_reader())?;
            // The query itself counts as no DDL.
            if row == 0 && nested.is_none() && self.session.settings().text("log_statement") != "all" {
                self.session.log_statement(&statement);
            }
            // An argument may have opened a transaction, which ends with the query.
            let running = std::mem::take(&mut self.session.routine_state.running);
            let result_format = self.session.result_format.take();
            let outcome = Box::pin(self.session.run_statement(&statement, &[], &cancel)).await;
            (self.session.routine_state.running, self.session.result_format) = (running, result_format);
            self.session.routine_state.cache.invalidate();
            if outcome.is_ok() {
                self.session.audit(&statement, nested.as_deref(), &outcome);
            }
            returned.push(interpreter(self.session).collect(outcome?).await?.columns)?;
        }
        let columns = callee.columns().into_iter().enumerate();
        let columns = columns.map(|(place, (_, own))| Ok(("", returned.column(place, own)?.values)));
        let rows = RecordBatch::try_from_iter(columns.collect::<Result<Vec<_>, SqlError>>()?)?;
        // A call that has committed must not be reported as canceled.
        let cancel = if self.session.is_in_transaction() { cancel } else { Default::default() };
        let stored = StoredRows::default().with_input(in_memory(&rows)?);
        let mut outcome = self.start_query(&result, &catalog, &stored, &cancel).await?;
        // An error in the result must come before the commit, so that it undoes the calls.
        if let StatementOutcome::Rows { schema, rows, .. } = &mut outcome {
            let (all, memory) =
                collect(std::mem::replace(rows, Box::pin(stream::empty())), schema, &self.session.gateway).await?;
            *rows = ready_within(all, memory);
        }
        Ok(outcome)
    }

    pub(crate) async fn describe_hypertable_query(
        &mut self,
        query: &QueryStatement,
        known: &[Option<SqlType>],
    ) -> Result<StatementDescription, SqlError> {
        let described = self.session.describing(|session, catalog| {
            let planning = session.planning(catalog).with_types(known);
            let planned = match planning.bind_lone_call(query)? {
                Some(lone) => planning.output(&lone.result, &StoredRows::default())?,
                None => planning.query(&*query.tree()?)?,
            };
            let mut known = known.to_vec();
            learn_of(&planning, &mut known);
            Ok((default_to_text(known), Some(planned.columns)))
        });
        described.await
    }

    /// Makes a call for a plan.
    pub(super) async fn hypertable_call(
        &mut self,
        callee: &ResolvedRoutine,
        values: Vec<Datum>,
    ) -> Result<Vec<Datum>, SqlError> {
        let text = &self.call_text(callee, &values);
        let statement = &self.statement_of_call(callee, values)?;
        let outcome =
            self.run_nested(NestedStatement { statement, text, variables: &VariableValues::default() }).await?;
        Ok(interpreter(self.session).collect(outcome).await?.columns)
    }

    /// A call as the audit log shows it.
    fn call_text(&self, callee: &ResolvedRoutine, values: &[Datum]) -> String {
        format!("{}({})", callee.routine.name.name, values[0].shown(&self.session.format()).unwrap_or_default())
    }

    fn statement_of_call(&mut self, callee: &ResolvedRoutine, mut values: Vec<Datum>) -> Result<Statement, SqlError> {
        let regclass = DatumType::named(CatalogType::Regclass.name());
        if values[0].value_type != regclass
            && (values[0].value_type.name.is_some() || values[0].value_type.sql != SqlType::Text)
        {
            values[0] = interpreter(self.session).convert(values[0].clone(), &regclass)?;
            self.session.routine_state.cache.invalidate();
        }
        hypertable_statement(callee, values)
    }
}
