//! A row beyond a LIMIT raises no error. Operators compute whole batches and partitions run at once, so a plan looks at
//! more rows than its limit takes. Below a limit, a partition therefore ends just before its first failing row. The
//! limit raises that row's error only if it gets too few rows.

use std::any::Any;
use std::fmt;
use std::sync::Arc;
use std::task::{Poll, ready};

use arrow::array::RecordBatch;
use datafusion::common::{DataFusionError, Result, internal_err};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_expr::ScalarFunctionExpr;
use datafusion::physical_expr::expressions::{BinaryExpr, CastExpr, NegativeExpr};
use datafusion::physical_plan::filter::{FilterExec, batch_filter};
use datafusion::physical_plan::limit::LimitStream;
use datafusion::physical_plan::metrics::{BaselineMetrics, ExecutionPlanMetricsSet};
use datafusion::physical_plan::projection::ProjectionExec;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::{
    ChildrenPropertiesMode, DisplayAs, DisplayFormatType, ExecutionPlan, PlanProperties, ReplaceChildrenOptions,
};
use futures::{StreamExt, TryStreamExt, future, stream};
use meridian_hyperfunctions::failures::failure_of;
use parking_lot::{Mutex, MutexGuard};

use crate::functions::is_known_scalar;
use crate::join::{ExecPlanRef, InMemoryJoin, JoinExprRef};
use crate::operator_methods;
use crate::timed::in_place_of;
use crate::walk::TreeWalk;

/// Operators that return a part of their right result if an input ends early. Some belong to other crates.
const STREAMING: [&str; 15] = [
    "BarrierExec",
    "BroadcastHashJoin",
    "CoalescePartitionsExec",
    "CooperativeExec",
    "FilterExec",
    "GatherRowsExec",
    "GlobalLimitExec",
    "LocalLimitExec",
    "MixingExec",
    "ProjectionExec",
    "RepartitionExec",
    "RowByRowExec",
    "UnionExec",
    "UnnestExec",
    "YieldingExec",
];

/// The rule, with the facts that differ between a shard and the gateway.
#[derive(Clone, Copy, Debug)]
pub struct ErrorDeferral {
    /// Whether the values of a row have caused an error.
    pub is_row_error: fn(&DataFusionError) -> bool,
    /// The fragment that a leaf runs on shards.
    pub fragment_of: fn(&ExecPlanRef) -> Option<&ExecPlanRef>,
}

/// The first error below a limit.
#[derive(Clone, Debug, Default)]
struct PendingError(Arc<Mutex<Option<DataFusionError>>>);

/// Takes the place of an operator, under its name and its type.
#[derive(Clone, Debug)]
struct DeferringExec {
    operator: ExecPlanRef,
    rule: ErrorDeferral,
    /// The error of the inputs, if the operator has a limit.
    own: Option<PendingError>,
    /// The error of the nearest limit above.
    outer: Option<PendingError>,
}

impl ErrorDeferral {
    pub(crate) const IN_FRAGMENT: Self = Self {
        is_row_error: |error| failure_of(error.find_root()).is_some_and(|failure| is_data_exception(failure.sqlstate)),
        fragment_of: |_| None,
    };

    /// The plan for one run. No rule may change it afterwards.
    pub fn apply_to(self, plan: &ExecPlanRef) -> Result<ExecPlanRef> {
        self.below(plan, None)
    }

    fn below(self, plan: &ExecPlanRef, outer: Option<&PendingError>) -> Result<ExecPlanRef> {
        if (plan.as_ref() as &dyn Any).is::<DeferringExec>() {
            return Ok(Arc::clone(plan));
        }
        let streams = STREAMING.contains(&plan.name());
        let is_limit = streams && plan.fetch().is_some() && plan.properties().partitioning.partition_count() == 1;
        let own = is_limit.then(PendingError::default);
        let pending = own.as_ref().or(outer);
        let is_probed = |at: usize| at == 1 && InMemoryJoin::of(plan).is_some_and(|join| join.follows_right());
        let (mut inputs, mut has_changed) = (Vec::new(), false);
        for (at, input) in plan.children().into_iter().enumerate() {
            inputs.push(self.below(input, pending.filter(|_| streams || is_probed(at)))?);
            has_changed |= !Arc::ptr_eq(&inputs[at], input);
        }
        let mut operator = Arc::clone(plan);
        if has_changed {
            operator = operator.replace_children(inputs, ReplaceChildrenOptions::new(ChildrenPropertiesMode::Keep))?;
        }
        if pending.is_none() || !(is_limit && has_changed || may_fail(plan) || self.may_fail_on_shards(plan)?) {
            return Ok(operator);
        }
        let deferring = Arc::new(DeferringExec { operator, rule: self, own, outer: outer.cloned() });
        Ok(if may_fail(plan) { in_place_of(plan, deferring) } else { deferring })
    }

    fn may_fail_on_shards(self, plan: &ExecPlanRef) -> Result<bool> {
        (self.fragment_of)(plan).map_or(Ok(false), |fragment| fragment.exists(|node| Ok(may_fail(node))))
    }

    /// The results for a batch up to its first failing row, which a binary search finds, and then that row's error.
    fn up_to_failure(self, operator: &ExecPlanRef, mut batch: RecordBatch) -> Vec<Result<RecordBatch>> {
        let mut error = match evaluate(operator, &batch) {
            Err(error) if (self.is_row_error)(&error) => error,
            whole => return vec![whole],
        };
        let mut results = Vec::new();
        while batch.num_rows() > 1 {
            let half = batch.slice(0, batch.num_rows() / 2);
            match evaluate(operator, &half) {
                Ok(rows) => {
                    results.push(Ok(rows));
                    batch = batch.slice(half.num_rows(), batch.num_rows() - half.num_rows());
                }
                Err(earlier) => (batch, error) = (half, earlier),
            }
        }
        results.push(Err(error));
        results
    }
}

impl PendingError {
    fn lock(&self) -> MutexGuard<'_, Option<DataFusionError>> {
        self.0.lock()
    }
}

impl DeferringExec {
    /// DataFusion's filter would drop the rows that it has collected before an error.
    fn rows(&self, partition: usize, context: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        let (operator, rule) = (Arc::clone(&self.operator), self.rule);
        if !may_fail(&operator) {
            return operator.execute(partition, context);
        }
        let input = operator.children()[0].execute(partition, context)?;
        let rows = input.map_ok(move |batch| stream::iter(rule.up_to_failure(&operator, batch))).try_flatten();
        let rows = rows.try_filter(|batch| future::ready(batch.num_rows() > 0));
        let rows = Box::pin(RecordBatchStreamAdapter::new(self.schema(), rows));
        let metrics = BaselineMetrics::new(&ExecutionPlanMetricsSet::new(), partition);
        Ok(Box::pin(LimitStream::new(rows, 0, self.fetch(), metrics)))
    }
}

impl DisplayAs for DeferringExec {
    fn fmt_as(&self, format: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.operator.fmt_as(format, f)
    }
}

impl ExecutionPlan for DeferringExec {
    operator_methods!(no_expressions, rebuilt);

    fn name(&self) -> &str {
        self.operator.name()
    }

    fn downcast_delegate(&self) -> Option<&dyn ExecutionPlan> {
        Some(self.operator.as_ref())
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        self.operator.properties()
    }

    fn children(&self) -> Vec<&ExecPlanRef> {
        self.operator.children()
    }

    fn fetch(&self) -> Option<usize> {
        self.operator.fetch()
    }

    fn replace_children(
        self: Arc<Self>,
        children: Vec<ExecPlanRef>,
        options: ReplaceChildrenOptions,
    ) -> Result<ExecPlanRef> {
        let operator = Arc::clone(&self.operator).replace_children(children, options)?;
        Ok(Arc::new(Self { operator, ..Self::clone(&self) }))
    }

    fn execute(&self, partition: usize, context: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        let (own, outer, rule) = (self.own.clone(), self.outer.clone(), self.rule);
        if let Some(own) = &own {
            // A recursive query runs its operators once for each step.
            *own.lock() = None;
        }
        let (mut running, mut missing) = (Some(self.rows(partition, context)?), self.fetch().unwrap_or(0));
        let rows = stream::poll_fn(move |task| {
            let Some(rows) = &mut running else { return Poll::Ready(None) };
            let error = match ready!(rows.poll_next_unpin(task)) {
                Some(Ok(batch)) => {
                    missing = missing.saturating_sub(batch.num_rows());
                    return Poll::Ready(Some(Ok(batch)));
                }
                Some(Err(error)) => Some(error),
                None => own.as_ref().filter(|_| missing > 0).and_then(|own| own.lock().take()),
            };
            running = None;
            Poll::Ready(match (error, &outer) {
                (Some(error), Some(outer)) if (rule.is_row_error)(&error) => {
                    outer.lock().get_or_insert(error);
                    None
                }
                (error, _) => error.map(Err),
            })
        });
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), rows)))
    }
}

/// Whether a SQLSTATE blames a value (class 22) or the second row of a scalar subquery (class 21).
#[must_use]
pub fn is_data_exception(sqlstate: &str) -> bool {
    matches!(sqlstate.get(..2), Some("21" | "22"))
}

/// Whether a filter or a projection computes values, and may compute them twice.
fn may_fail(operator: &ExecPlanRef) -> bool {
    let computes = |part: &JoinExprRef| {
        let is_arithmetic =
            part.downcast_ref::<BinaryExpr>().is_some_and(|binary| binary.op().is_numerical_operators());
        Ok(is_arithmetic || part.is::<ScalarFunctionExpr>() || part.is::<CastExpr>() || part.is::<NegativeExpr>())
    };
    let items = operator.downcast_ref::<ProjectionExec>().map_or(&[][..], ProjectionExec::expr);
    let predicate = operator.downcast_ref::<FilterExec>().map(FilterExec::predicate);
    let mut values = items.iter().map(|item| &item.expr).chain(predicate);
    values.clone().any(|value| value.exists(computes).unwrap_or(false)) && !values.any(has_effects)
}

/// The volatile functions that shards know, such as `random`, change no state that a query can see.
fn has_effects(value: &JoinExprRef) -> bool {
    let is_harmless =
        |part: &JoinExprRef| part.downcast_ref::<ScalarFunctionExpr>().is_some_and(|call| is_known_scalar(call.fun()));
    value.exists(|part| Ok(part.is_volatile_node() && !is_harmless(part))).unwrap_or(true)
}

fn evaluate(operator: &ExecPlanRef, batch: &RecordBatch) -> Result<RecordBatch> {
    if let Some(filter) = operator.downcast_ref::<FilterExec>() {
        let rows = batch_filter(batch, filter.predicate())?;
        return Ok(if let Some(columns) = filter.projection().as_deref() { rows.project(columns)? } else { rows });
    }
    let Some(list) = operator.downcast_ref::<ProjectionExec>() else { return internal_err!("no values to compute") };
    let columns = list.expr().iter().map(|item| item.expr.evaluate(batch)?.into_array(batch.num_rows()));
    Ok(RecordBatch::try_new(list.schema(), columns.collect::<Result<_>>()?)?)
}
