//! A sort with a long limit, as below a large OFFSET. A heap of so many rows misses the processor's caches for each of
//! them. Here a selection by the first sort key drops the rows beyond the limit and most of those within the offset,
//! and only the rest is sorted.

use std::fmt;
use std::ops::Range;
use std::sync::Arc;

use arrow::array::{Array, BooleanArray, RecordBatch};
use arrow::buffer::BooleanBuffer;
use arrow::compute::filter_record_batch;
use datafusion::common::tree_node::{Transformed, TransformedResult};
use datafusion::common::{Result, internal_err};
use datafusion::execution::memory_pool::{MemoryConsumer, MemoryReservation};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_expr::{LexOrdering, PhysicalSortExpr};
use datafusion::physical_plan::coalesce_partitions::CoalescePartitionsExec;
use datafusion::physical_plan::limit::GlobalLimitExec;
use datafusion::physical_plan::projection::ProjectionExec;
use datafusion::physical_plan::sorts::sort::SortExec;
use datafusion::physical_plan::sorts::sort_preserving_merge::SortPreservingMergeExec;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::{
    DisplayAs, DisplayFormatType, ExecutionPlan, ExecutionPlanProperties, PlanProperties, ReplaceChildrenOptions,
};
use futures::{StreamExt, TryStreamExt, stream};
use meridian_fragment::join::{ExecPlanRef, is_volatile, position_of};
use meridian_fragment::{TreeWalk, operator_methods, plan_of};
use meridian_proto::rows::batch_bytes;

use crate::order_numbers::{has_order_numbers, order_numbers};
use crate::rules::push_down::TOP_ROWS_MAX;
use crate::rules::slot_keys::over;

/// Takes the place of a sort, under its name and its type.
#[derive(Debug)]
struct LongTopExec {
    sort: ExecPlanRef,
    order: LexOrdering,
    /// The places in that order of the rows that are returned.
    wanted: Range<usize>,
}

/// The rows that may be among the wanted ones, each batch with the numbers of its first sort key.
struct Candidates {
    batches: Vec<(RecordBatch, Vec<i64>)>,
    count: usize,
    bytes: usize,
    memory: MemoryReservation,
}

/// Must run after the rules that move sorts.
pub(crate) fn with_long_tops(plan: ExecPlanRef) -> Result<ExecPlanRef> {
    let rewritten = plan.transform_down(|plan| {
        let replaced = match plan.downcast_ref::<GlobalLimitExec>() {
            Some(limit) => match limit.fetch() {
                Some(count) => page_of(limit.input(), limit.skip()..limit.skip().saturating_add(count), None)?,
                None => None,
            },
            None => long_limit_of(&plan).map(|count| LongTopExec::of(&plan, 0..count)),
        };
        Ok(replaced.map_or_else(|| Transformed::no(plan), Transformed::yes))
    });
    rewritten.data()
}

/// The wanted rows of a sort at the top of a plan. `merged_keys` is the number of keys of a merge above the plan.
fn page_of(plan: &ExecPlanRef, wanted: Range<usize>, merged_keys: Option<usize>) -> Result<Option<ExecPlanRef>> {
    if plan.fetch().is_some_and(|count| count < wanted.end) {
        return Ok(None);
    }
    if let Some(sort) = long_sort(plan) {
        if merged_keys.is_some_and(|count| count != sort.expr().len()) {
            return Ok(None);
        }
        let mut input = Arc::clone(sort.input());
        if input.output_partitioning().partition_count() > 1 {
            input = Arc::new(CoalescePartitionsExec::new(input));
        }
        let whole: ExecPlanRef = Arc::new(SortExec::new(sort.expr().clone(), input).with_fetch(Some(wanted.end)));
        return Ok(Some(LongTopExec::of(&whole, wanted)));
    }

    if let Some(merge) = plan.downcast_ref::<SortPreservingMergeExec>() {
        return page_of(merge.input(), wanted, Some(merge.expr().len()));
    }
    // Any other select list is computed for the skipped rows too, with its errors and side effects.
    match plan.downcast_ref::<ProjectionExec>() {
        Some(list) if list.expr().iter().all(|item| position_of(&item.expr).is_some()) => {
            page_of(list.input(), wanted, merged_keys)?.map(|page| over(plan, page)).transpose()
        }
        _ => Ok(None),
    }
}

/// The limit of a sort that becomes a long top; `None` for any other plan.
pub(crate) fn long_limit_of(plan: &ExecPlanRef) -> Option<usize> {
    long_sort(plan)?.fetch()
}

/// `None` also for a sort of rows that have an order already, since DataFusion's may then stop early.
fn long_sort(plan: &ExecPlanRef) -> Option<&SortExec> {
    let sort = plan.downcast_ref::<SortExec>().filter(|sort| sort.fetch() > Some(TOP_ROWS_MAX))?;
    // This is a long top already, which skips rows.
    if plan.fetch() != sort.fetch() {
        return None;
    }

    let key = &sort.expr().first().expr;
    let has_numbers = key.data_type(&sort.input().schema()).is_ok_and(|key_type| has_order_numbers(&key_type));
    (has_numbers && !is_volatile(key) && sort.input().output_ordering().is_none()).then_some(sort)
}

impl LongTopExec {
    fn of(sort: &ExecPlanRef, wanted: Range<usize>) -> ExecPlanRef {
        let order = sort.downcast_ref::<SortExec>().expect("a long top stands for a sort").expr().clone();
        Arc::new(Self { sort: Arc::clone(sort), order, wanted })
    }
}

impl DisplayAs for LongTopExec {
    fn fmt_as(&self, format: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.sort.fmt_as(format, f)
    }
}

impl ExecutionPlan for LongTopExec {
    operator_methods!(no_expressions, rebuilt);

    fn name(&self) -> &str {
        self.sort.name()
    }

    fn downcast_delegate(&self) -> Option<&dyn ExecutionPlan> {
        Some(self.sort.as_ref())
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        self.sort.properties()
    }

    fn children(&self) -> Vec<&ExecPlanRef> {
        self.sort.children()
    }

    fn fetch(&self) -> Option<usize> {
        Some(self.wanted.len())
    }

    fn replace_children(
        self: Arc<Self>,
        children: Vec<ExecPlanRef>,
        options: ReplaceChildrenOptions,
    ) -> Result<ExecPlanRef> {
        Ok(Self::of(&Arc::clone(&self.sort).replace_children(children, options)?, self.wanted.clone()))
    }

    fn execute(&self, partition: usize, context: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        let [input] = self.sort.children()[..] else { return internal_err!("a sort has one input") };
        let input = input.execute(partition, Arc::clone(&context))?;
        let rows = stream::once(select_and_sort(input, self.order.clone(), self.wanted.clone(), context));
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), rows.try_flatten())))
    }
}

async fn select_and_sort(
    mut input: SendableRecordBatchStream,
    order: LexOrdering,
    wanted: Range<usize>,
    context: Arc<TaskContext>,
) -> Result<SendableRecordBatchStream> {
    let schema = input.schema();
    let memory = MemoryConsumer::new("first rows of a sort").with_can_spill(true).register(context.memory_pool());
    let mut candidates = Candidates { batches: Vec::new(), count: 0, bytes: 0, memory };
    let mut count_max = wanted.end.saturating_mul(2);
    let mut last_number = i64::MAX;

    let (skipped, rest) = loop {
        let Some(batch) = input.try_next().await? else {
            let first_number = candidates.number_at(wanted.start).unwrap_or(i64::MIN);
            let count = candidates.count;
            candidates.keep_within(first_number, i64::MAX)?;
            let skipped = count - candidates.count;
            if let Some(last_number) = candidates.number_at((wanted.end - skipped).saturating_sub(1)) {
                candidates.keep_within(first_number, last_number)?;
            }
            break (skipped, stream::empty().boxed());
        };

        let numbers = rising_numbers(order.first(), &batch)?;
        candidates.add(batch, numbers, i64::MIN, last_number)?;
        if candidates.count > count_max {
            last_number = candidates.number_at(wanted.end.saturating_sub(1)).unwrap_or(last_number);
            candidates.keep_within(i64::MIN, last_number)?;
            count_max = count_max.max(2 * candidates.count);
        }
        // The sort can spill.
        if candidates.memory.try_resize(candidates.bytes).is_err() {
            break (0, input.boxed());
        }
    };

    let rows = stream::iter(candidates.batches).map(|(batch, _)| Ok(batch)).chain(rest);
    drop(candidates.memory);
    let count = wanted.end - skipped;
    let sort = SortExec::new(order, plan_of(Box::pin(RecordBatchStreamAdapter::new(schema, rows)))?);
    let sort = sort.with_fetch((count <= TOP_ROWS_MAX).then_some(count.max(1)));
    GlobalLimitExec::new(Arc::new(sort), wanted.start - skipped, Some(wanted.len())).execute(0, context)
}

fn rising_numbers(key: &PhysicalSortExpr, rows: &RecordBatch) -> Result<Vec<i64>> {
    let numbers = order_numbers(&key.expr.evaluate(rows)?.into_array(rows.num_rows())?)?;
    let flip = if key.options.descending { -1 } else { 0 };
    if numbers.null_count() == 0 {
        return Ok(numbers.values().iter().map(|number| number ^ flip).collect());
    }

    let of_null = if key.options.nulls_first { i64::MIN } else { i64::MAX };
    Ok(numbers.iter().map(|number| number.map_or(of_null, |number| number ^ flip)).collect())
}

impl Candidates {
    /// Adds the rows whose numbers lie from `first` to `last`.
    fn add(&mut self, mut batch: RecordBatch, mut numbers: Vec<i64>, first: i64, last: i64) -> Result<()> {
        let is_within = |number: i64| (first <= number) & (number <= last);
        let kept = BooleanBuffer::collect_bool(numbers.len(), |row| is_within(numbers[row]));
        let count = kept.count_set_bits();
        if count == 0 {
            return Ok(());
        }
        if count < numbers.len() {
            numbers = kept.set_indices().map(|row| numbers[row]).collect();
            batch = filter_record_batch(&batch, &BooleanArray::new(kept, None))?;
        }

        self.count += count;
        // The numbers are there twice during a selection.
        self.bytes += batch_bytes(&batch) + 2 * size_of_val(numbers.as_slice());
        self.batches.push((batch, numbers));
        Ok(())
    }

    fn keep_within(&mut self, first: i64, last: i64) -> Result<()> {
        self.count = 0;
        self.bytes = 0;
        std::mem::take(&mut self.batches)
            .into_iter()
            .try_for_each(|(batch, numbers)| self.add(batch, numbers, first, last))
    }

    /// The number at this place in their order; `None` if there are too few rows.
    fn number_at(&self, place: usize) -> Option<i64> {
        if place >= self.count {
            return None;
        }

        let mut numbers = Vec::with_capacity(self.count);
        self.batches.iter().for_each(|(_, of_batch)| numbers.extend_from_slice(of_batch));
        Some(*numbers.select_nth_unstable(place).1)
    }
}
