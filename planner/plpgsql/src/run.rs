//! Runs the statements of a routine, and collects their rows.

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
use meridian_proto::rows::batch_bytes;
use meridian_proto::sqlstate::NULL_VALUE_NOT_ALLOWED;
use meridian_proto::types::ARRAY_OID_BIT;

use crate::executor::{NestedStatement, RoutineInterpreter, SqlFuture, with_stack};
use crate::frame::{CallFrame, ResultRows};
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
        self.settle_for(&runnable).await?;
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

    pub(crate) fn run(&mut self, runnable: RunnableSql) -> SqlFuture<'_, ResultRows> {
        with_stack(Box::pin(async move {
            self.settle_for(&runnable).await?;
            let RunnableSql { text, statements, variables, .. } = runnable;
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
        let value_type = named.unwrap_or_else(|| column.sql_type.clone().into());
        let datum = Datum::new(values, DatumType { collation: column.collation.clone(), ..value_type })?;
        let Some(record) = &column.record_type else { return Ok(datum) };
        // A record stays a string if no variable can hold one of its fields, such as an array of arrays.
        Ok(self.convert(datum.clone(), &record.clone().into()).unwrap_or(datum))
    }
}
