//! The difference between many stored rows and the computed ones. The data nodes compare them in a shuffle, and the
//! gateway gets only the rows that have changed.

use arrow::array::{AsArray, RecordBatch, UInt32Array};
use arrow::compute::take_record_batch;
use arrow::datatypes::Int64Type;
use datafusion::common::Result as PlanResult;
use datafusion::functions_aggregate::expr_fn::count;
use datafusion::logical_expr::{Expr, LogicalPlan, LogicalPlanBuilder, col, lit};
use datafusion::scalar::ScalarValue;
use futures::TryStreamExt;
use meridian_cluster::transaction::StatementStamp;
use meridian_fragment::{PACK_ROW, unpack_rows};
use meridian_planner_base::error::SqlError;
use meridian_planner_binder::binder::ClauseKind;
use meridian_planner_catalog::continuous::ResolvedAggregate;
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_planner_logical::plan::AssignmentContext;
use meridian_planner_physical::joins::{JoinStageOptions, prepare};
use meridian_planner_physical::shuffle::{can_shuffle, threshold_of};
use meridian_planner_syntax::trees::parse_query_text;
use meridian_planner_write::parts::row_identity::whole_rows;
use meridian_proto::catalog::Table;
use meridian_proto::continuous::TimeSet;
use tokio_util::sync::CancellationToken;

use super::difference::RefreshCounts;
use crate::ddl::DdlExecutor;
use crate::query::uncut_plan_in;
use crate::stream::start;

impl DdlExecutor<'_> {
    /// The number of rows above which work is shuffled; `None` if the session or the cluster shuffles nothing.
    pub(super) fn shuffle_threshold(&self) -> Option<usize> {
        if can_shuffle(&self.session.gateway.cluster) { threshold_of(&self.session.settings()) } else { None }
    }

    /// Like [`Self::write_difference`], but returns `None` unless the buckets have enough stored rows for a shuffle.
    pub(super) async fn write_shuffled_difference(
        &mut self,
        aggregate: &ResolvedAggregate,
        buckets: &TimeSet,
        catalog: &StatementCatalog,
        stamp: StatementStamp,
        cancel: &CancellationToken,
    ) -> Result<Option<RefreshCounts>, SqlError> {
        let Some(threshold) = self.shuffle_threshold() else { return Ok(None) };
        if buckets.ranges().all(|range| range.start >= aggregate.continuous.refresh_state.watermark) {
            return Ok(None);
        }

        let counting = self.plan_stored_count(aggregate, buckets, catalog)?;
        let counted = self.session.all_rows(self.session.physical(&counting, cancel).await?, cancel).await?;
        let stored_count = counted.column(0).as_primitive::<Int64Type>().value(0) as usize;
        if stored_count <= threshold {
            return Ok(None);
        }

        // The count has shown that a shuffle pays, whatever the estimates say.
        let options = JoinStageOptions { shuffle_threshold: Some(0), ..self.session.join_options(cancel) };
        let comparison = self.plan_comparison(aggregate, buckets, catalog)?;
        let comparison = uncut_plan_in(&self.session.gateway.base, &comparison, cancel).await?;
        let mut changes = start(prepare(comparison, options)?, &self.session.gateway, cancel)?;

        let table = &aggregate.materialization;
        let mut written = RefreshCounts::default();
        while let Some(batch) = changes.try_next().await? {
            self.write_rows(table, deleted_and_inserted(table, &batch)?, stamp, &mut written).await?;
        }
        written.computed = stored_count + written.inserted - written.deleted;
        Ok(Some(written))
    }

    fn plan_stored_count(
        &self,
        aggregate: &ResolvedAggregate,
        buckets: &TimeSet,
        catalog: &StatementCatalog,
    ) -> Result<LogicalPlan, SqlError> {
        let planning = self.session.planning(catalog);
        let columns = Vec::from_iter(&aggregate.materialization.schema.columns);
        let query = parse_query_text(&aggregate.stored_rows(buckets)?)?;

        let mut stored = planning.assigned(&query, AssignmentContext::to(ClauseKind::Select, &columns))?;
        stored.plan = LogicalPlanBuilder::from(stored.plan).aggregate(Vec::<Expr>::new(), [count(lit(1))])?.build()?;
        planning.optimize(stored)
    }

    fn plan_comparison(
        &self,
        aggregate: &ResolvedAggregate,
        buckets: &TimeSet,
        catalog: &StatementCatalog,
    ) -> Result<LogicalPlan, SqlError> {
        let planning = self.session.planning(catalog);
        let columns = Vec::from_iter(&aggregate.materialization.schema.columns);
        let assignment = AssignmentContext::to(ClauseKind::Select, &columns);
        let stored_query = parse_query_text(&aggregate.stored_rows(buckets)?)?;

        let stored = planning.assigned(&stored_query, assignment)?;
        let mut computed = planning.assigned(&aggregate.computed_rows(buckets, catalog)?, assignment)?;
        computed.plan = compare(stored.plan, computed.plan)?;
        planning.optimize(computed)
    }
}

/// Each packed row of which the two plans have different numbers of copies, with these two numbers.
fn compare(stored: LogicalPlan, computed: LogicalPlan) -> PlanResult<LogicalPlan> {
    let copies = [count(col("is_stored")).alias("stored"), count(col("is_computed")).alias("computed")];
    LogicalPlanBuilder::from(pack(stored, Some(true), None)?)
        .union(pack(computed, None, Some(true))?)?
        .aggregate([col("packed")], copies)?
        .filter(col("stored").not_eq(col("computed")))?
        .build()
}

/// The marks are true or NULL, so that `count` tells the two sides apart.
fn pack(rows: LogicalPlan, is_stored: Option<bool>, is_computed: Option<bool>) -> PlanResult<LogicalPlan> {
    let columns = rows.schema().columns().into_iter().map(Expr::Column).collect();
    let values = [
        PACK_ROW.call(columns).alias("packed"),
        lit(ScalarValue::Boolean(is_stored)).alias("is_stored"),
        lit(ScalarValue::Boolean(is_computed)).alias("is_computed"),
    ];
    LogicalPlanBuilder::from(rows).project(values)?.build()
}

/// The writes for some rows of [`compare`].
fn deleted_and_inserted(table: &Table, changes: &RecordBatch) -> Result<[RecordBatch; 2], SqlError> {
    let columns = unpack_rows(changes.column(0).as_binary(), &table.schema.arrow())?;
    let rows = whole_rows(table, columns, changes.num_rows())?;
    let [stored, computed] = [1, 2].map(|position| changes.column(position).as_primitive::<Int64Type>().values());

    let mut deleted = Vec::new();
    let mut inserted = Vec::new();
    for (row, (&stored, &computed)) in (0u32..).zip(stored.iter().zip(computed.iter())) {
        if computed > stored {
            inserted.extend(std::iter::repeat_n(row, (computed - stored) as usize));
        } else {
            // A tombstone hides all equal rows (R19), so the remaining ones are written again.
            deleted.extend(std::iter::repeat_n(row, stored as usize));
            inserted.extend(std::iter::repeat_n(row, computed as usize));
        }
    }
    Ok([
        take_record_batch(&rows, &UInt32Array::from(deleted))?,
        take_record_batch(&rows, &UInt32Array::from(inserted))?,
    ])
}
