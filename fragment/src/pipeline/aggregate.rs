//! A hash aggregate over compact columns. It returns the same states or values as DataFusion's operator, whose
//! accumulators it uses for all but the fused sums.

use std::sync::Arc;

use arrow::array::{ArrayRef, BooleanArray, RecordBatch};
use arrow::compute::filter;
use arrow::datatypes::SchemaRef;
use datafusion::common::{Result, ScalarValue};
use datafusion::execution::TaskContext;
use datafusion::execution::memory_pool::{MemoryConsumer, MemoryReservation};
use datafusion::logical_expr::{Accumulator, EmitTo, GroupsAccumulator};
use datafusion::physical_expr::aggregate::AggregateFunctionExpr;
use datafusion::physical_plan::aggregates::{
    AggregateExec, AggregateInputMode, AggregateOutputMode, GroupClusteringMode, aggregate_expressions,
};

use super::expression::VectorExpr;
use super::frame::VectorFrame;
use super::fused_sums::{FusedState, FusedSums};
use super::group_table::GroupTable;
use crate::join::JoinExprRef;
use crate::memory_pool::HASH_AGGREGATE;
use crate::vector::batch_of;

/// Rows, or bytes of groups, from which a partial aggregate must have combined a tenth of its rows. That many rows
/// show up to 600,000 groups; a larger hash table costs more than sending the rows.
const PROBE_ROWS: usize = 128 << 10;
const PROBE_BYTES: usize = 16 << 20;

pub(super) struct VectorAggregate {
    keys: Vec<VectorExpr>,
    table: GroupTable,
    sums: FusedSums,
    functions: Vec<FunctionState>,
    /// Whether the input has states instead of rows.
    is_merge: bool,
    row_count: usize,
    memory: MemoryReservation,
}

struct FunctionState {
    function: Arc<AggregateFunctionExpr>,
    arguments: Vec<VectorExpr>,
    filter: Option<VectorExpr>,
    fused: Option<FusedState>,
    /// `None` until it gets rows or states.
    accumulator: Option<Accumulators>,
}

enum Accumulators {
    Single(Box<dyn Accumulator>),
    Grouped(Box<dyn GroupsAccumulator>),
}

impl VectorAggregate {
    pub fn supports(node: &AggregateExec) -> bool {
        let has_keys = !node.group_expr().is_empty();
        (has_keys || (node.mode().input_mode() == AggregateInputMode::Raw && !node.aggr_expr().is_empty()))
            && !node.group_expr().has_grouping_set()
            && node.limit_options().is_none()
            && *node.group_clustering_mode() == GroupClusteringMode::None
            && node.aggr_expr().iter().all(|function| {
                let sorts_itself = function.fun().name() == "array_agg" || is_ordered_set(function);
                (function.order_bys().is_empty() || (has_keys && sorts_itself))
                    && (!has_keys || function.groups_accumulator_supported())
            })
    }

    pub fn try_new(node: &AggregateExec, context: &TaskContext) -> Result<Self> {
        let (input, is_merge) = (node.input().schema(), node.mode().input_mode() != AggregateInputMode::Raw);
        let compile = |expr: &JoinExprRef| VectorExpr::try_new(expr, &input);
        let keys = node.group_expr().expr().iter().map(|(key, _)| compile(key)).collect::<Result<Vec<_>>>()?;
        let (mut sums, mut functions) = (FusedSums::default(), Vec::new());
        let arguments = aggregate_expressions(node.aggr_expr(), node.mode(), keys.len())?;
        for ((function, mut arguments), filter) in node.aggr_expr().iter().zip(arguments).zip(node.filter_expr()) {
            // An ordered set sorts by its first argument, and does not read the key that follows its arguments.
            if !is_merge && is_ordered_set(function) {
                arguments.truncate(function.expressions().len());
            }
            let arguments = arguments.iter().map(compile).collect::<Result<Vec<_>>>()?;
            let filter = filter.as_ref().filter(|_| !is_merge).map(compile).transpose()?;
            let fused = (!is_merge && filter.is_none()).then(|| sums.register(function, &arguments, &input)).flatten();
            functions.push(FunctionState {
                function: Arc::clone(function),
                arguments,
                filter,
                fused,
                accumulator: None,
            });
        }
        let consumer = match keys.is_empty() {
            true => MemoryConsumer::new("aggregate"),
            false => MemoryConsumer::new(HASH_AGGREGATE).with_can_spill(true),
        };
        let table = GroupTable::new(node.group_expr().group_schema(&input)?);
        Ok(Self {
            keys,
            table,
            sums,
            functions,
            is_merge,
            row_count: 0,
            memory: consumer.register(context.memory_pool()),
        })
    }

    pub fn add(&mut self, frame: &mut VectorFrame) -> Result<()> {
        self.row_count += frame.row_count;
        let keys = self.keys.iter_mut().map(|key| key.compact(frame)).collect::<Result<Vec<_>>>()?;
        let groups = (!keys.is_empty()).then(|| self.table.assign(keys, &self.memory)).transpose()?;
        let group_count = self.group_count();
        self.sums.add(frame, groups.as_deref(), group_count)?;
        for function in &mut self.functions {
            if !function.fused.is_some_and(|state| self.sums.has_last_vector(state)) {
                function.add(frame, groups.as_deref(), group_count, self.is_merge)?;
            }
        }
        Ok(())
    }

    /// Draws the memory of the groups from the pool.
    pub fn reserve(&self) -> Result<()> {
        let states = self.functions.iter().map(|function| match &function.accumulator {
            Some(Accumulators::Single(state)) => state.size(),
            Some(Accumulators::Grouped(states)) => states.size(),
            None => 0,
        });
        self.memory.try_resize(self.table.memory_bytes() + self.sums.memory_bytes() + states.sum::<usize>())
    }

    /// Whether the groups are in a large hash table, and hardly two rows have shared one.
    pub fn is_futile(&self) -> bool {
        let is_large = self.row_count >= PROBE_ROWS || self.memory.size() >= PROBE_BYTES;
        is_large && self.table.is_hashed() && self.table.len() * 10 > self.row_count * 9
    }

    /// Whether the groups are in an array, or may yet turn out to fit one.
    pub fn may_use_array(&self) -> bool {
        self.table.has_integer_key() && (!self.table.is_hashed() || self.table.len() <= PROBE_ROWS)
    }

    /// All groups, and the memory that they hold.
    pub fn finish(
        mut self,
        schema: &SchemaRef,
        output: AggregateOutputMode,
    ) -> Result<(RecordBatch, MemoryReservation)> {
        let (count, has_keys) = (self.group_count(), !self.keys.is_empty());
        if count == 0 {
            return Ok((RecordBatch::new_empty(Arc::clone(schema)), self.memory));
        }
        let mut columns = if has_keys { self.table.take_keys()? } else { Vec::new() };
        for function in self.functions {
            let fused = function.fused.filter(|_| self.row_count > 0);
            let states = fused.map(|state| self.sums.states(state, &function.function)).transpose()?;
            columns.extend(function.finish(states, has_keys, output)?);
        }
        Ok((batch_of(schema, columns, count)?, self.memory))
    }

    fn group_count(&self) -> usize {
        if self.keys.is_empty() { 1 } else { self.table.len() }
    }
}

impl FunctionState {
    fn add(
        &mut self,
        frame: &mut VectorFrame,
        groups: Option<&[usize]>,
        group_count: usize,
        is_merge: bool,
    ) -> Result<()> {
        let wanted = self.filter.as_mut().map(|filter| filter.passing(frame)).transpose()?.map(BooleanArray::from);
        let values = self.arguments.iter_mut().map(|argument| match &wanted {
            Some(wanted) if groups.is_none() => Ok(filter(&argument.selected(frame, wanted)?, wanted)?),
            Some(wanted) => argument.selected(frame, wanted),
            None => argument.expanded(frame),
        });
        let values = values.collect::<Result<Vec<_>>>()?;
        match (self.accumulator(groups.is_some())?, groups.unwrap_or_default()) {
            (Accumulators::Single(state), _) => state.update_batch(&values),
            (Accumulators::Grouped(states), groups) if is_merge => states.merge_batch(&values, groups, group_count),
            (Accumulators::Grouped(states), groups) => {
                states.update_batch(&values, groups, wanted.as_ref(), group_count)
            }
        }
    }

    fn finish(
        mut self,
        fused: Option<Vec<ArrayRef>>,
        has_keys: bool,
        output: AggregateOutputMode,
    ) -> Result<Vec<ArrayRef>> {
        let wants_states = output == AggregateOutputMode::Partial;
        if let Some(fused) = fused {
            if wants_states && has_keys && self.accumulator.is_none() {
                return Ok(fused);
            }
            match self.accumulator(has_keys)? {
                Accumulators::Single(state) => state.merge_batch(&fused)?,
                Accumulators::Grouped(states) => {
                    states.merge_batch(&fused, &Vec::from_iter(0..fused[0].len()), fused[0].len())?
                }
            }
        }
        match self.accumulator(has_keys)? {
            Accumulators::Single(state) if wants_states => state.state()?.iter().map(ScalarValue::to_array).collect(),
            Accumulators::Single(state) => Ok(vec![state.evaluate()?.to_array()?]),
            Accumulators::Grouped(states) if wants_states => states.state(EmitTo::All),
            Accumulators::Grouped(states) => Ok(vec![states.evaluate(EmitTo::All)?]),
        }
    }

    fn accumulator(&mut self, has_keys: bool) -> Result<&mut Accumulators> {
        let accumulator = match self.accumulator.take() {
            Some(known) => known,
            None if has_keys => Accumulators::Grouped(self.function.create_groups_accumulator()?),
            None => Accumulators::Single(self.function.create_accumulator()?),
        };
        Ok(self.accumulator.insert(accumulator))
    }
}

fn is_ordered_set(function: &AggregateFunctionExpr) -> bool {
    function.fun().supports_within_group_clause()
}
