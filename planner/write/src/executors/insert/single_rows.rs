//! An INSERT whose volatile functions read its own table, or act in its defaults or results. Each row is stored before
//! the next one is computed.

use arrow::array::RecordBatch;
use datafusion::execution::SessionState;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::RowStream;
use meridian_planner_base::row_streams::check;
use meridian_planner_binder::output::OutputQuery;
use meridian_planner_binder::registry::Volatility;
use meridian_planner_binder::statement::{BoundInsert, CellGroup, ValuesList};

use crate::executors::executor::WriteExecutor;
use crate::executors::row_feed::RowFeed;
use crate::executors::write_context::WriteContext;
use crate::parts::rows::RowMaker;
use crate::parts::upsert::CompiledUpsert;
use crate::parts::writer::TableWriter;
use crate::plan::{RowByRow, RowOrder};
use crate::results::ResultClauses;

enum SourceRows {
    /// A plan that makes the calls for a row when that is asked for; `None` after the last row.
    Streamed(Option<RowStream>),
    Collected(RowFeed),
}

impl WriteExecutor<'_> {
    pub(super) async fn insert_values_singly(
        &mut self,
        writer: &mut TableWriter,
        mut maker: RowMaker,
        steps: RowByRow,
        values: &ValuesList,
        insert: &BoundInsert,
        context: &WriteContext<'_>,
    ) -> Result<(), SqlError> {
        self.begin_single_rows();
        let results = if steps.evaluates_results { Some(ResultClauses::from(insert)) } else { None };
        for row in 0..values.rows {
            check(context.cancel)?;
            let cells: Vec<_> = insert.source.cells().iter().filter_map(|group| cells_of_row(group, row)).collect();
            let computed = self.compute_cells_with_writes(&cells, context).await?;
            if steps.recompiles {
                maker = self.recompile(writer, insert, context)?;
            }

            let compute = |executor: &Self| executor.rows_of_values(&maker, values, row..row + 1, &computed, context);
            let batch = self.with_writes(compute).await?;
            self.insert_row(writer, batch, results, context).await?;
        }
        Ok(())
    }

    pub(super) async fn insert_query_singly(
        &mut self,
        writer: &mut TableWriter,
        mut maker: RowMaker,
        steps: RowByRow,
        query: &OutputQuery,
        insert: &BoundInsert,
        context: &WriteContext<'_>,
    ) -> Result<(), SqlError> {
        let results = if steps.evaluates_results { Some(ResultClauses::from(insert)) } else { None };
        let mut source = self.start_source(query, context).await?;
        while let Some(rows) = self.next_rows(&mut source, context).await? {
            for index in 0..rows.num_rows() {
                check(context.cancel)?;
                if steps.recompiles {
                    maker = self.recompile(writer, insert, context)?;
                }
                let row = self.with_writes(|_| maker.complete(rows.slice(index, 1).columns(), 1)).await?;
                self.insert_row(writer, row, results, context).await?;
            }
        }
        Ok(())
    }

    async fn start_source(&mut self, query: &OutputQuery, context: &WriteContext<'_>) -> Result<SourceRows, SqlError> {
        // The partitions of a join run ahead on other tasks, and would call its condition without the transaction.
        if query.query.volatility != Volatility::Effects || query.query.joins_by_effects() {
            return self.start_feed(query, None, context).await.map(SourceRows::Collected);
        }
        self.begin_single_rows();
        let plan = self.planning_in(context).streamed_output(query, &context.stored)?;

        // An exchange would compute rows before they are asked for.
        let mut state = Box::new(SessionState::clone(self.host.node().base_state()));
        state.config_mut().options_mut().execution.target_partitions = 1;
        let plan = self.host.node().plan_uncut(&state, &plan, context.cancel).await?;
        let plan = self.cut_into_fragments(plan, context.cancel)?;

        let plan = self.host.observer_mut().note_query(plan)?;
        Ok(SourceRows::Streamed(Some(self.host.node().start_on_demand(plan, context.cancel)?)))
    }

    async fn next_rows(
        &mut self,
        source: &mut SourceRows,
        context: &WriteContext<'_>,
    ) -> Result<Option<RecordBatch>, SqlError> {
        match source {
            SourceRows::Streamed(stream) => {
                let Some(rows) = stream.take() else { return Ok(None) };
                let Some((batch, rest)) = self.host.next_batch(rows).await? else { return Ok(None) };
                *stream = Some(rest);
                Ok(Some(batch))
            }
            SourceRows::Collected(feed) => {
                while !feed.is_done() {
                    if let Some(row) = self.next_row(feed, context).await? {
                        return Ok(Some(row));
                    }
                }
                Ok(None)
            }
        }
    }

    /// `results` is `None` if RETURNING and CHECK OPTION can wait for the last row.
    async fn insert_row(
        &mut self,
        writer: &mut TableWriter,
        row: RecordBatch,
        results: Option<ResultClauses<'_>>,
        context: &WriteContext<'_>,
    ) -> Result<(), SqlError> {
        self.store_row(writer, row).await?;
        let Some(clauses) = results else { return Ok(()) };
        let Some(collected) = &mut writer.results else { return Ok(()) };
        for written in std::mem::take(&mut collected.batches) {
            if written.num_rows() > 0 {
                self.evaluate_results(clauses, &written, &written, context).await?;
            }
        }
        Ok(())
    }

    pub(in crate::executors) async fn store_row(
        &mut self,
        writer: &mut TableWriter,
        row: RecordBatch,
    ) -> Result<(), SqlError> {
        debug_assert!(matches!(writer.plan.row_order, RowOrder::Singly(_)));
        if row.num_rows() == 0 {
            return Ok(());
        }

        self.write_batch(writer, row).await?;
        self.send_checked(writer).await?;
        self.writes(&mut None).wait_for_answers().await?;
        self.renew_command(&mut writer.snapshot);
        Ok(())
    }

    /// Returns the maker for the next row. The subqueries of a DO UPDATE must keep the statement's snapshot.
    fn recompile(
        &mut self,
        writer: &mut TableWriter,
        insert: &BoundInsert,
        context: &WriteContext<'_>,
    ) -> Result<RowMaker, SqlError> {
        let catalog = self.catalog_with_own_rows(&mut writer.snapshot, context.catalog);
        let context = &context.with_catalog(&catalog);
        if let Some(conflict) = &insert.conflict
            && insert.update().is_some_and(|update| update.rows.is_scalar())
        {
            writer.checks.upsert = Some(CompiledUpsert::new(conflict, &insert.table, self, context)?);
        }
        self.maker_for(insert, &writer.checks.policies, context)
    }
}

fn cells_of_row(group: &CellGroup, row: usize) -> Option<CellGroup> {
    let own = group.places.iter().copied().enumerate().filter(|(_, place)| place.0 == row);
    let (positions, places): (Vec<_>, Vec<_>) = own.unzip();
    if places.is_empty() {
        return None;
    }
    Some(CellGroup { places, row: group.row.values_at(&positions) })
}
