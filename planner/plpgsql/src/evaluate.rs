//! Runs the statements and evaluates the expressions of a routine.

use arrow::array::ArrayRef;
use arrow::compute::concat_batches;
use futures::TryStreamExt;
use meridian_planner_base::catalog_types::CatalogType;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::{OutputColumn, StatementOutcome};
use meridian_planner_base::statement_text::split;
use meridian_planner_binder::types;
use meridian_planner_catalog::routines::datum::{Datum, DatumType};
use meridian_planner_logical::relations::RelationProvider;
use meridian_planner_syntax::grammar::SqlGrammar;
use meridian_planner_syntax::routines::program::{EmbeddedSql, PlQuery};
use meridian_planner_syntax::statement::Statement;
use meridian_proto::SqlType;
use meridian_proto::rows::batch_bytes;
use meridian_proto::sqlstate::{CARDINALITY_VIOLATION, NULL_VALUE_NOT_ALLOWED};
use meridian_proto::types::ARRAY_OID_BIT;

use crate::executor::{NestedStatement, RoutineInterpreter, SqlFuture, with_stack};
use crate::frame::{CallFrame, ResultRows, VariableValue};
use crate::statements::RunnableSql;

impl RoutineInterpreter<'_> {
    /// Runs the statements of a text without variables, and returns the result of the last one.
    pub fn run_text(&mut self, text: String) -> SqlFuture<'_, ResultRows> {
        Box::pin(async move { self.run(self.without_variables(text, SqlGrammar::Current)?).await })
    }

    pub(crate) async fn run_sql(&mut self, frame: &CallFrame, sql: &EmbeddedSql) -> Result<ResultRows, SqlError> {
        let runnable = self.runnable(frame, sql)?;
        self.run(runnable).await
    }

    /// Like [`Self::run_sql`], but a query ends after `count` rows. One with a write in WITH does so only for INTO.
    pub(crate) async fn first_rows(
        &mut self,
        frame: &CallFrame,
        sql: &EmbeddedSql,
        count: usize,
        is_into: bool,
    ) -> Result<ResultRows, SqlError> {
        let runnable = self.runnable(frame, sql)?;
        let statement = match &*runnable.statements {
            [statement @ (Statement::Query(_) | Statement::LockingQuery(_))] => statement,
            [statement @ Statement::Steps(steps)] if is_into && steps.is_select() => statement,
            _ => return self.run(runnable).await,
        };
        let query = NestedStatement { statement, text: &runnable.text, variables: &runnable.variables };
        let outcome = with_stack(self.executor.execute_first(query, count)).await?;
        self.collect_up_to(outcome, count).await
    }

    pub(crate) async fn run_source(&mut self, frame: &CallFrame, source: &PlQuery) -> Result<ResultRows, SqlError> {
        let runnable = self.runnable_source(frame, source).await?;
        self.run(runnable).await
    }

    pub(crate) async fn runnable_source(
        &mut self,
        frame: &CallFrame,
        source: &PlQuery,
    ) -> Result<RunnableSql, SqlError> {
        let (text, using, grammar) = match source {
            PlQuery::Static(sql) => return self.runnable(frame, sql),
            PlQuery::Dynamic { text, using } => (self.evaluate_text(frame, text).await?, using, text.grammar),
        };
        let text =
            text.ok_or_else(|| SqlError::new(NULL_VALUE_NOT_ALLOWED, "query string argument of EXECUTE is null"))?;
        if using.is_empty() && grammar != SqlGrammar::Legacy {
            return self.without_variables(text, grammar);
        }
        let mut values = CallFrame::default();
        for (number, sql) in (1..).zip(using) {
            values.declare(&format!("${number}"), self.evaluate(frame, sql).await?);
        }
        let sql = self.executor.cache().dynamic(text, using.len(), grammar);
        self.runnable(&values, &sql)
    }

    pub(crate) fn run(
        &mut self,
        RunnableSql { text, statements, variables }: RunnableSql,
    ) -> SqlFuture<'_, ResultRows> {
        with_stack(Box::pin(async move {
            let mut rows = ResultRows::default();
            for (text, statement) in split(&text, statements.len()).into_iter().zip(statements.iter()) {
                rows = self.execute(NestedStatement { statement, text, variables: &variables }).await?;
            }
            Ok(rows)
        }))
    }

    pub(crate) async fn execute(&mut self, statement: NestedStatement<'_>) -> Result<ResultRows, SqlError> {
        let outcome = self.executor.execute(statement).await?;
        self.collect(outcome).await
    }

    /// Reads all rows of a statement, within the memory of statements.
    pub async fn collect(&mut self, outcome: StatementOutcome) -> Result<ResultRows, SqlError> {
        self.collect_up_to(outcome, usize::MAX).await
    }

    async fn collect_up_to(&mut self, outcome: StatementOutcome, mut missing: usize) -> Result<ResultRows, SqlError> {
        let (described, schema, mut rows, tag) = match outcome {
            StatementOutcome::Rows { columns, schema, rows, tag } => (columns, schema, rows, tag),
            StatementOutcome::Done { tag } => {
                let count = usize::try_from(tag.row_count()).unwrap_or(usize::MAX);
                return Ok(ResultRows { count, tag: Some(tag), ..ResultRows::default() });
            }
            _ => return Ok(ResultRows::default()),
        };
        let memory = self.executor.memory();
        let mut batches = Vec::new();
        while missing > 0
            && let Some(batch) = rows.try_next().await?
        {
            let batch = if batch.num_rows() > missing { batch.slice(0, missing) } else { batch };
            missing -= batch.num_rows();
            memory.try_grow(batch_bytes(&batch))?;
            batches.push(batch);
        }
        let batch = concat_batches(&schema, &batches)?;
        let columns = described.iter().zip(batch.columns()).map(|(column, values)| self.result_column(column, values));
        let columns = columns.collect::<Result<Vec<_>, _>>()?;
        let fields = described
            .into_iter()
            .zip(&columns)
            .map(|(column, values)| (column.name, values.value_type.clone()))
            .collect();
        Ok(ResultRows { fields, columns, count: batch.num_rows(), tag: Some(tag.with_count(batch.num_rows() as u64)) })
    }

    fn result_column(&mut self, column: &OutputColumn, values: &ArrayRef) -> Result<Datum, SqlError> {
        let of_catalog = column
            .catalog_type
            .filter(|own| own.is_named() || matches!(own, CatalogType::Oid | CatalogType::Refcursor));
        let of_enum = column.enum_oid.and_then(|oid| {
            let element = types::ExprType::Enum(self.executor.catalog().enums().by_oid(oid & !ARRAY_OID_BIT)?.clone());
            Some(if oid & ARRAY_OID_BIT == 0 { element } else { element.array() })
        });
        let of_summary = column.summary_type.map(types::ExprType::Summary);
        let named = of_catalog
            .map(types::ExprType::of_catalog)
            .or(of_enum)
            .or(of_summary)
            .map(|bound| DatumType::of_bound(&bound, None));
        let datum = Datum::new(values, named.unwrap_or_else(|| column.sql_type.clone().into()))?;
        let Some(record) = &column.record_type else { return Ok(datum) };
        // A record stays a string if no variable can hold one of its fields, such as an array of arrays.
        Ok(self.convert(datum.clone(), &record.clone().into()).unwrap_or(datum))
    }

    pub(crate) async fn evaluate(&mut self, frame: &CallFrame, sql: &EmbeddedSql) -> Result<VariableValue, SqlError> {
        let prepared = self.prepare(frame, sql)?;
        if let Some(variable) = &prepared.lone_variable {
            return frame.value(variable);
        }
        if let Some((values, result)) = self.compute(frame, sql, &prepared, 1)? {
            return VariableValue::computed(&values, result);
        }
        let rows = self.run_sql(frame, sql).await?;
        match (rows.count, rows.columns.len()) {
            (0 | 1, 1) => Ok(VariableValue::Scalar(rows.record(0).values.remove(0))),
            (0 | 1, _) => Ok(VariableValue::Record(rows.record(0))),
            _ => Err(SqlError::new(CARDINALITY_VIOLATION, "query returned more than one row")),
        }
    }

    pub async fn holds_if_any(&mut self, frame: &CallFrame, condition: Option<&EmbeddedSql>) -> Result<bool, SqlError> {
        let Some(condition) = condition else { return Ok(true) };
        self.holds(frame, condition).await
    }

    pub(crate) async fn evaluate_scalar(&mut self, frame: &CallFrame, sql: &EmbeddedSql) -> Result<Datum, SqlError> {
        let value = self.evaluate(frame, sql).await?;
        value.into_datum()
    }

    pub async fn evaluate_text(&mut self, frame: &CallFrame, sql: &EmbeddedSql) -> Result<Option<String>, SqlError> {
        Ok(self.evaluate_scalar(frame, sql).await?.shown(&self.executor.format()))
    }

    pub(crate) async fn holds(&mut self, frame: &CallFrame, sql: &EmbeddedSql) -> Result<bool, SqlError> {
        let value = self.evaluate_scalar(frame, sql).await?;
        Ok(self.convert(value, &SqlType::Bool.into())?.is_true())
    }

    /// `what` names the number in the error for NULL.
    pub(crate) async fn evaluate_integer(
        &mut self,
        frame: &CallFrame,
        sql: &EmbeddedSql,
        what: &str,
    ) -> Result<i32, SqlError> {
        let value = self.evaluate_scalar(frame, sql).await?;
        self.convert(value, &SqlType::Int4.into())?
            .as_integer()
            .ok_or_else(|| SqlError::new(NULL_VALUE_NOT_ALLOWED, format!("{what} cannot be null")))
    }
}
