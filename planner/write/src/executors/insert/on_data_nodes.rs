//! An INSERT of a large query whose rows go from the data nodes that compute them straight to their primaries (R75).

use std::sync::Arc;

use datafusion::physical_plan::ExecutionPlan;
use futures::StreamExt;
use futures::future::BoxFuture;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::RowStream;
use meridian_planner_binder::statement::BoundInsert;
use meridian_planner_physical::joins::{StagedExec, prepare_with_sink};
use meridian_planner_physical::shuffle::{next_portions, reads_many_rows};

use crate::executors::executor::WriteExecutor;
use crate::executors::table_writer::WaitingRows;
use crate::executors::write_context::WriteContext;
use crate::parts::policies::PolicyChecks;
use crate::parts::rows::RowMaker;
use crate::parts::shippable::with_shippable_projections;
use crate::parts::writer::TableWriter;
use crate::plan::{RowOrder, WritePlan};

type Plan = Arc<dyn ExecutionPlan>;

impl WriteExecutor<'_> {
    /// Plans the query of an INSERT again, with a sink. `source` is its plan without one. `None` if the rows are few,
    /// or if the gateway must see each of them.
    pub fn plan_with_sink<'a>(
        &'a self,
        source: &'a Plan,
        insert: &'a BoundInsert,
        write: WritePlan,
        fires_triggers: bool,
        context: &'a WriteContext<'a>,
    ) -> BoxFuture<'a, Result<Option<Plan>, SqlError>> {
        Box::pin(async move {
            let options = self.join_options(context.cancel);
            let (Some(rows), Some(threshold)) = (insert.source.query(), options.shuffle_threshold) else {
                return Ok(None);
            };
            let source = source.downcast_ref::<StagedExec>().map_or(source, StagedExec::plan);
            if fires_triggers || self.needs_each_row(insert, write) || !reads_many_rows(source, threshold).await {
                return Ok(None);
            }

            let logical = {
                let planning = self.planning_in(context);
                let planned = planning.output(rows, &context.stored)?;
                planning.optimize(planned)?
            };
            let node = self.host.node();
            let plan = node.plan_uncut(node.base_state(), &logical, context.cancel).await?;
            let plan = with_shippable_projections(plan)?;

            let maker = self.maker_for(insert, &PolicyChecks::default(), context)?;
            let sink = maker.sink_for(plan.schema(), node.base_state())?;
            Ok(sink.map(|sink| prepare_with_sink(plan, options, sink)))
        })
    }

    fn needs_each_row(&self, insert: &BoundInsert, write: WritePlan) -> bool {
        let has_clauses = insert.returning.is_some()
            || insert.conflict.is_some()
            || !insert.checks.is_empty()
            || !insert.policies.is_empty();
        has_clauses
            || write.checks_other_rows()
            || write.row_order != RowOrder::Together
            || self.host.routine_context().expects_writes
            || self.host.write_state().rewrite.is_some()
            || !self.host.settings().is_on("meridian.enable_write_fast_paths")
    }

    /// Writes the rows and the portions of a plan with a sink.
    pub(super) async fn insert_portions(
        &mut self,
        writer: &mut TableWriter,
        maker: RowMaker,
        rows: RowStream,
    ) -> Result<(), SqlError> {
        let mut rows = rows.fuse();
        let mut waiting = WaitingRows::default();
        self.renew_command(&mut writer.snapshot);

        loop {
            let next = self.writes(&mut writer.own).unless_failed(next_portions(&mut rows, maker.given.len())).await?;
            let Some((given, portions)) = next? else { break };

            if !portions.is_empty() {
                let stamp = writer.snapshot.stamp();
                let row_count = self.writes(&mut writer.own).send_held(&writer.table, portions, stamp).await?;
                writer.row_count += row_count;
                self.host.node().usage().note_rows(&writer.table, row_count, 0, 0);
            }
            if given.num_rows() > 0 {
                let whole = maker.complete(given.columns(), given.num_rows())?;
                self.write_query_rows(writer, &mut waiting, whole).await?;
            }
        }
        self.flush_waiting(writer, waiting).await
    }
}
