//! Hands the thread back between the batches of a long computation, so that its task can be ended and others get their
//! turn. DataFusion's own operator for this counts 128 batches, which take a second if their rows are wide.

use std::fmt;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Poll, ready};
use std::time::{Duration, Instant};

use datafusion::common::{Result, internal_err};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::{DisplayAs, DisplayFormatType, ExecutionPlan, PlanProperties, ReplaceChildrenOptions};
use futures::{Stream, StreamExt, stream};
use meridian_fragment::join::ExecPlanRef;
use meridian_fragment::operator_methods;

/// Time after which the next batch ends a turn.
const TIME_SLICE: Duration = Duration::from_millis(5);

/// The same batches. A turn also counts the time that their reader takes for them.
pub(crate) fn time_sliced<S: Stream + Unpin>(mut batches: S) -> impl Stream<Item = S::Item> {
    let (mut began, mut is_over) = (None, false);
    stream::poll_fn(move |task| {
        if std::mem::take(&mut is_over) {
            // Unlike a plain wake-up, this comes after the sockets, and after tasks that other threads woke or aborted.
            ready!(pin!(tokio::task::yield_now()).poll(task));
        }
        let since = began.take().unwrap_or_else(Instant::now);
        let next = ready!(batches.poll_next_unpin(task));
        is_over = since.elapsed() >= TIME_SLICE;
        began = (!is_over).then_some(since);
        Poll::Ready(next)
    })
}

#[derive(Debug)]
pub(crate) struct YieldingExec(pub ExecPlanRef);

impl DisplayAs for YieldingExec {
    fn fmt_as(&self, _format: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl ExecutionPlan for YieldingExec {
    operator_methods!(no_expressions, rebuilt);

    fn name(&self) -> &'static str {
        "YieldingExec"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        self.0.properties()
    }

    fn children(&self) -> Vec<&ExecPlanRef> {
        vec![&self.0]
    }

    fn maintains_input_order(&self) -> Vec<bool> {
        vec![true]
    }

    fn replace_children(
        self: Arc<Self>,
        children: Vec<ExecPlanRef>,
        _options: ReplaceChildrenOptions,
    ) -> Result<ExecPlanRef> {
        let [input] = children.as_slice() else { return internal_err!("turns are made for one input") };
        Ok(Arc::new(Self(Arc::clone(input))))
    }

    fn execute(&self, partition: usize, context: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        let batches = time_sliced(self.0.execute(partition, context)?);
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), batches)))
    }
}

#[cfg(test)]
mod tests {
    use arrow::array::RecordBatch;
    use arrow::datatypes::Schema;
    use futures::FutureExt;
    use meridian_fragment::plan_of;

    use super::*;

    #[test]
    fn a_slow_batch_ends_the_turn_and_no_batch_is_lost() {
        let schema = Arc::new(Schema::empty());
        let batch = RecordBatch::new_empty(Arc::clone(&schema));
        let slow = stream::repeat(batch).take(2).inspect(|_| std::thread::sleep(TIME_SLICE)).map(Ok);
        let plan = YieldingExec(plan_of(Box::pin(RecordBatchStreamAdapter::new(schema, slow))).unwrap());
        let mut rows = plan.execute(0, Arc::default()).unwrap();
        let polls: Vec<_> = (0..5).map(|_| rows.next().now_or_never().map(|next| next.is_some())).collect();
        assert_eq!(polls, [Some(true), None, Some(true), None, Some(false)]);
    }
}
