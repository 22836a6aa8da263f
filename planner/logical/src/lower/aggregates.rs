//! Calls of aggregates, over groups or over windows. One call may be an expression of several of DataFusion's.

use std::sync::Arc;

use arrow::compute::SortOptions;
use arrow::datatypes::{DataType, FieldRef};
use datafusion::common::Column;
use datafusion::logical_expr::expr::{AggregateFunction, NullTreatment, WindowFunction, WindowFunctionParams};
use datafusion::logical_expr::{
    AggregateUDF, Expr, LogicalPlan, Operator, ReversedUDAF, SortExpr, WindowFrame, WindowFunctionDefinition,
};
use meridian_fragment::TreeWalk;
use meridian_hyperfunctions::extreme_by_key;
use meridian_hyperfunctions::numerics::UNLIMITED;
use meridian_hyperfunctions::over_moving_frame;
use meridian_planner_base::error::SqlError;
use meridian_planner_binder::registry::{FunctionImpl, FunctionKind, SpecialFunction};
use meridian_planner_binder::tree;
use meridian_planner_binder::types::ExprType;

use super::calls::pair;
use super::collations::TextOrder;
use super::keys::KeyPurpose;
use super::value::{DeclaredType, flat_case, reject_citext};
use super::verbatim::AGGREGATED;
use super::{LoweredExpr, QueryLowering, Result, lost};
use crate::functions::distinct_by::distinct_by;
use crate::functions::frame_offsets::ComputedFrame;
use crate::functions::frames::{FrameKernel, over_frames};
use crate::functions::records::row_key;
use crate::rules::decorrelate::has_subquery;
use crate::rules::partial_functions::is_partial;

/// The kernels that return the value of the row with the least key, and that with the greatest.
const ENDS: [&str; 2] = ["first", "last"];

/// The kernels that DataFusion may run backwards over a window to save a sort. They ignore the order of their rows, and
/// can forget a row.
const REVERSIBLE: [&str; 5] = ["count", "sum", "avg", "min", "max"];

/// DataFusion's kernels that pick a row of the frame, and ours for a frame with an exclusion.
pub(super) const OF_FRAMES: [(&str, FrameKernel); 3] =
    [("first_value", FrameKernel::Nth), ("nth_value", FrameKernel::Nth), ("last_value", FrameKernel::Last)];

/// The kernels that skip a row whose first argument is NULL.
const SKIPPING_NULLS: [&str; 12] = [
    "count",
    "sum",
    "avg",
    "min",
    "max",
    "var_pop",
    "var_samp",
    "stddev_pop",
    "stddev_samp",
    "bool_and",
    "bool_or",
    "string_agg",
];

/// The calls of one aggregate or window operator.
#[derive(Default)]
pub(super) struct AggregateCalls {
    /// Volatile filters, and then volatile arguments. They become columns of the input, since kernels repeat them.
    pub volatile: [Vec<Expr>; 2],
    pub calls: Vec<Expr>,
    /// The window functions over frames with a distance of time. They stream only in an operator of their own.
    pub calls_over_time: Vec<Expr>,
    /// Whether the calls need several orders. DataFusion sorts for each `array_agg`, but once for the others.
    pub has_several_orders: bool,
    /// Whether the calls without an order may get that of their input, beside calls that have their own.
    pub may_inherit_order: bool,
}

impl AggregateCalls {
    /// The operator's input, with the volatile values that its calls read.
    pub(super) fn complete(&mut self, input: LogicalPlan) -> Result<LogicalPlan> {
        std::mem::take(&mut self.volatile).into_iter().filter(|items| !items.is_empty()).try_fold(
            input,
            |input, items| {
                let items = input.schema().columns().into_iter().map(Expr::Column).chain(items).collect();
                super::projected(input, items)
            },
        )
    }
}

#[derive(Clone, Default)]
pub(super) struct AggregateClauses {
    pub is_distinct: bool,
    /// The key of DISTINCT over several arguments.
    pub distinct_key: Option<LoweredExpr>,
    pub ignores_nulls: bool,
    pub filter: Option<Expr>,
    pub order: Vec<SortExpr>,
    pub over: Option<OverClause>,
}

impl AggregateClauses {
    /// Keeps an argument or a sort key from the rows that FILTER excludes. Windows and sorts compute it for all rows.
    fn guarded(&self, expr: Expr) -> Expr {
        let may_fail = match self.over {
            Some(_) => !matches!(expr, Expr::Column(_)) && expr.any_column_refs() || is_partial(&expr),
            None => (!self.order.is_empty() || has_subquery(&expr)) && is_partial(&expr),
        };
        match self.filter.as_ref().filter(|filter| may_fail && !filter.is_volatile()) {
            Some(filter) => flat_case(None, vec![(Box::new(filter.clone()), Box::new(expr))], None),
            None => expr,
        }
    }
}

#[derive(Clone)]
pub(super) struct OverClause {
    pub partition: Vec<Expr>,
    pub order: Vec<SortExpr>,
    pub frame: WindowFrame,
    pub exclusion: Option<tree::FrameExclusion>,
    /// The frame's offsets, if they are known only when the query runs, or may put its start after its end.
    pub computed_offsets: Vec<LoweredExpr>,
    /// Whether the frame reaches a distance of time from its row.
    pub has_time_offset: bool,
}

impl OverClause {
    /// Whether DataFusion cannot find the rows of the frame.
    pub(super) fn has_own_frames(&self) -> bool {
        self.exclusion.is_some() || !self.computed_offsets.is_empty()
    }
}

impl QueryLowering<'_> {
    pub(super) fn aggregate(
        &mut self,
        sink: &mut AggregateCalls,
        aggregate: &tree::BoundAggregate,
        over: Option<OverClause>,
    ) -> Result<LoweredExpr> {
        let call = &aggregate.call;
        let is_summary = call.function.schema.is_none() && aggregate.result.summary_type().is_some();
        if is_summary || call.function.kind == FunctionKind::OrderedSet {
            reject_citext(call.arguments.iter().map(|argument| &argument.value_type), &call.function.name)?;
        }

        let mut values =
            call.arguments.iter().map(|argument| self.ordered_value(argument)).collect::<Result<Vec<_>>>()?;
        self.align_polymorphic(call, &mut values)?;
        let mut clauses = self.clauses(aggregate, over)?;
        if call.function.kind == FunctionKind::Aggregate {
            self.store_volatile(sink, &mut values, &mut clauses);
        }
        if aggregate.is_distinct && call.function.special() != Some(SpecialFunction::Count) {
            for (value, argument) in
                values.iter_mut().zip(&call.arguments).filter(|(_, argument)| argument.value_type.is_float())
            {
                let one_zero = self.key(value.clone(), &argument.value_type, KeyPurpose::Hash)?;
                clauses
                    .order
                    .iter_mut()
                    .filter(|sort| sort.expr == value.expr)
                    .for_each(|sort| sort.expr = one_zero.expr.clone());
                *value = one_zero;
            }
        }
        if aggregate.is_distinct && aggregate.result == ExprType::Interval && clauses.filter.is_none() {
            // Without a FILTER, DataFusion would group by the bytes first, in which equal intervals may differ.
            clauses.filter =
                values.first().filter(|value| !value.expr.is_volatile()).map(|value| value.expr.clone().is_not_null());
        }
        let value = match call.function.implementation {
            FunctionImpl::Routine(_) => self.user_aggregate(sink, aggregate, values, clauses)?,
            FunctionImpl::Kernel(name) | FunctionImpl::Zoned(name) if aggregate.result.summary_type().is_some() => {
                self.summary(sink, name, aggregate, values, clauses)?
            }
            FunctionImpl::Kernel(name) if call.function.kind == FunctionKind::Window && clauses.over.is_some() => {
                let constants: Vec<LoweredExpr> = values.into_iter().map(|value| self.folded(value)).collect();
                if constants.iter().any(LoweredExpr::is_null) {
                    return LoweredExpr::null(&aggregate.result.arrow(None));
                }
                self.emit_window(sink, name, constants, &clauses)?
            }
            FunctionImpl::Kernel(name)
                if call.function.kind == FunctionKind::OrderedSet && !clauses.order.is_empty() =>
            {
                // DataFusion wants the sorted value first.
                values.rotate_right(1);
                let order_type = &aggregate.order[0].by.value_type;
                if matches!(order_type.innermost(), ExprType::Record(_)) {
                    return Err(SqlError::unsupported(format!("{name} of composite values is not supported")));
                }
                let order = self.text_order([&aggregate.order[0].by])?;
                (values[0], clauses) = self.ranked(values[0].clone(), order_type, &order, clauses)?;
                let values: Vec<LoweredExpr> = values.into_iter().map(|value| self.folded(value)).collect();
                let name = if *order_type == ExprType::Jsonb { format!("jsonb_{name}") } else { name.to_owned() };
                let picked = self.emit(sink, &name, values, &clauses)?;
                let picked = self.without_sort_keys(picked, &order)?;
                let picked = self.stacked(picked, &aggregate.result)?;
                self.labels(picked, &aggregate.result)?
            }
            // Among rows of one time, the first in the given order wins.
            FunctionImpl::Kernel(name) if ENDS.contains(&name) && !clauses.order.is_empty() => {
                let [value, time] = pair(values)?;
                let time = self.collated(time, &call.arguments[1])?;
                let time = self.key(time, &call.arguments[1].value_type, KeyPurpose::Order)?.expr;
                clauses.filter = clauses.filter.into_iter().chain([time.clone().is_not_null()]).reduce(Expr::and);
                clauses.order.insert(0, time.sort(name == ENDS[0], false));
                self.emit(sink, "first_value", vec![value], &AggregateClauses { is_distinct: false, ..clauses })?
            }
            FunctionImpl::Kernel(name) if ENDS.contains(&name) => {
                let argument_type = &call.arguments[1].value_type;
                values[1] = self.collated(values[1].clone(), &call.arguments[1])?;
                if matches!(argument_type.innermost(), ExprType::Enum(_) | ExprType::Record(_))
                    || matches!(argument_type, ExprType::Array(_))
                    || argument_type.has_citext()
                {
                    values[1] = self.key(values[1].clone(), argument_type, KeyPurpose::Order)?;
                }
                self.emit(sink, name, values, &clauses)?
            }
            FunctionImpl::Kernel(name) => self.emit(sink, name, values, &clauses)?,
            FunctionImpl::Special(special) => self.special_aggregate(sink, special, aggregate, values, clauses)?,
            _ => return Err(lost(&call.function.name)),
        };
        self.conform(value, &aggregate.result)
    }

    fn store_volatile(
        &mut self,
        sink: &mut AggregateCalls,
        values: &mut [LoweredExpr],
        clauses: &mut AggregateClauses,
    ) {
        if let Some(filter) = clauses.filter.take_if(|filter| filter.is_volatile()) {
            let (item, column) = self.named("filter", LoweredExpr::flag(filter));
            sink.volatile[0].push(item);
            clauses.filter = Some(column.expr);
        }
        for value in values.iter_mut().filter(|value| value.expr.is_volatile()) {
            let guarded = clauses.filter.iter().fold(value.clone(), |value, filter| value.when(filter.clone(), None));
            let (item, column) = self.named("argument", guarded);
            sink.volatile[1].push(item);
            clauses
                .order
                .iter_mut()
                .filter(|sort| sort.expr == value.expr)
                .for_each(|sort| sort.expr = column.expr.clone());
            *value = column;
        }
    }

    fn clauses(&mut self, aggregate: &tree::BoundAggregate, over: Option<OverClause>) -> Result<AggregateClauses> {
        // These sort by the values themselves.
        let is_plain = aggregate.is_distinct || aggregate.call.function.kind == FunctionKind::OrderedSet;
        let mut order = Vec::with_capacity(aggregate.order.len());
        for sorted in &aggregate.order {
            let mut value = self.value(&sorted.by)?;
            if !is_plain {
                value = self.collated(value, &sorted.by)?;
            }
            order.push(self.sort_among(
                value,
                if is_plain { &ExprType::Unknown } else { &sorted.by.value_type },
                sorted,
                &aggregate.order,
            )?);
        }
        let filter = aggregate.filter.as_ref().map(|filter| self.value(filter)).transpose()?.map(|filter| filter.expr);
        Ok(AggregateClauses {
            is_distinct: aggregate.is_distinct,
            ignores_nulls: aggregate.ignores_nulls,
            filter,
            order,
            over,
            distinct_key: None,
        })
    }

    fn special_aggregate(
        &mut self,
        sink: &mut AggregateCalls,
        special: SpecialFunction,
        aggregate: &tree::BoundAggregate,
        mut values: Vec<LoweredExpr>,
        clauses: AggregateClauses,
    ) -> Result<LoweredExpr> {
        let arguments = &aggregate.call.arguments;
        let argument_type = arguments.first().map_or(&ExprType::Unknown, |first| &first.value_type);
        let gathers_pairs = special == SpecialFunction::JsonObjectAgg
            || special == SpecialFunction::StringAgg && self.folded(values[1].clone()).literal().is_none();
        let clauses = if clauses.is_distinct && gathers_pairs {
            self.distinct_rows(&values, arguments, clauses)?
        } else {
            clauses
        };
        match special {
            SpecialFunction::Count if values.is_empty() => {
                self.emit(sink, "count", vec![LoweredExpr::constant(1_i64)], &clauses)
            }
            SpecialFunction::Count if clauses.is_distinct => {
                let keys = values
                    .into_iter()
                    .zip(arguments)
                    .map(|(value, argument)| self.distinct_key(value, &argument.value_type));
                let keys = keys.collect::<Result<_>>()?;
                self.emit(sink, "count", keys, &clauses)
            }
            SpecialFunction::Count => self.emit(sink, "count", values, &clauses),
            // 28 digits leave room for ten more in the sum.
            SpecialFunction::Sum if *argument_type == ExprType::Int8 => {
                self.emit(sink, "sum", vec![values.remove(0).arrow_cast(&DataType::Decimal128(28, 0))], &clauses)
            }
            SpecialFunction::Sum => self.emit(sink, "sum", values, &clauses),
            SpecialFunction::Min | SpecialFunction::Max => {
                self.extreme(sink, special == SpecialFunction::Min, values.remove(0), &arguments[0], clauses)
            }
            SpecialFunction::ArrayAgg => self.gather_typed(sink, values.remove(0), &arguments[0], clauses),
            SpecialFunction::RangeAgg | SpecialFunction::RangeIntersectAgg => {
                let ranges = self.gather(
                    sink,
                    values.remove(0),
                    AggregateClauses { is_distinct: false, order: Vec::new(), ..clauses },
                )?;
                let whole = self.kernel(&aggregate.call.function.name, vec![ranges])?;
                let is_range =
                    matches!(aggregate.result, ExprType::Packed(argument_type) if argument_type.range().is_none());
                if is_range { self.kernel("multirange_hull", vec![whole]) } else { Ok(whole) }
            }
            SpecialFunction::JsonAgg if aggregate.result == ExprType::Json => {
                let array = self.gather_typed(sink, values.remove(0), &arguments[0], clauses)?;
                self.verbatim_list(array, (&arguments[0]).into())
            }
            SpecialFunction::JsonObjectAgg if aggregate.result == ExprType::Json => {
                let [key, value] = pair(values)?;
                let key = self.verbatim_key(key, (&arguments[0]).into())?;
                let value = self.verbatim(value, (&arguments[1]).into(), None)?;
                let lists = [self.gather(sink, key, clauses.clone())?, self.gather(sink, value, clauses)?];
                self.object_of_lists(lists, AGGREGATED)
            }
            SpecialFunction::JsonAgg => {
                let array = self.gather_typed(sink, values.remove(0), &arguments[0], clauses)?;
                self.json_of(
                    array,
                    DeclaredType { value_type: &argument_type.clone().array(), typmod: arguments[0].typmod },
                )
            }
            SpecialFunction::JsonObjectAgg => {
                let [key, value] = pair(values)?;
                let (key, value) =
                    (self.json_key(key, (&arguments[0]).into())?, self.json_of(value, (&arguments[1]).into())?);
                let lists = vec![self.gather(sink, key, clauses.clone())?, self.gather(sink, value, clauses)?];
                self.kernel("jsonb_object_of", lists)
            }
            SpecialFunction::StringAgg if *argument_type == ExprType::Bytea => {
                let hex =
                    values.into_iter().map(|value| self.kernel("encode", vec![value, LoweredExpr::constant("hex")]));
                let digits = pair(hex.collect::<Result<_>>()?)?;
                let clauses = AggregateClauses {
                    order: if clauses.is_distinct { Vec::new() } else { clauses.order.clone() },
                    ..clauses
                };
                let joined = self.string_agg(sink, digits, clauses)?;
                self.kernel("decode", vec![joined, LoweredExpr::constant("hex")])
            }
            SpecialFunction::StringAgg
                if clauses.is_distinct && self.text_order([&arguments[0]])? != TextOrder::Bytes =>
            {
                let [text, delimiter] = pair(values)?;
                let filter = clauses.filter.iter().cloned().fold(text.expr.clone().is_not_null(), Expr::and);
                let clauses = AggregateClauses { filter: Some(filter), ..clauses };
                let texts = self.gather_typed(sink, text, &arguments[0], clauses)?;
                let delimiter = self.kernel("concat", vec![delimiter])?;
                self.kernel("array_to_string", vec![texts, delimiter])
            }
            SpecialFunction::StringAgg => self.string_agg(sink, pair(values)?, clauses),
            SpecialFunction::Lag | SpecialFunction::Lead | SpecialFunction::NthValue => {
                self.other_row(sink, special, values, &clauses)
            }

            _ => self.deviation(sink, special, values.remove(0), argument_type, &clauses),
        }
    }

    fn extreme(
        &mut self,
        sink: &mut AggregateCalls,
        is_min: bool,
        value: LoweredExpr,
        argument: &tree::BoundExpr,
        clauses: AggregateClauses,
    ) -> Result<LoweredExpr> {
        let value_type = &argument.value_type;
        let order = self.text_order([argument])?;
        if matches!(value_type, ExprType::Array(_)) || value_type.has_citext() {
            let key = self.with_sort_keys(value.clone(), &order)?;
            let key = self.key(key, value_type, KeyPurpose::Order)?;
            let clauses = AggregateClauses { is_distinct: false, order: Vec::new(), ..clauses };
            let name = ENDS[usize::from(!is_min)];
            let function = if clauses.over.is_some() { extreme_by_key(is_min) } else { self.find_aggregate(name)? };
            return self.emit_function(sink, function, name, vec![value, key], &clauses);
        }
        let (ranks, clauses) = self.ranked(value, value_type, &order, clauses)?;
        let extreme = self.emit(sink, if is_min { "min" } else { "max" }, vec![ranks], &clauses)?;
        let extreme = self.without_sort_keys(extreme, &order)?;
        self.labels(extreme, value_type)
    }

    /// An argument that its aggregate sorts by itself, with enums as their positions and strings as their sort keys.
    /// The clauses sort by those, too.
    fn ranked(
        &mut self,
        value: LoweredExpr,
        value_type: &ExprType,
        order: &TextOrder,
        mut clauses: AggregateClauses,
    ) -> Result<(LoweredExpr, AggregateClauses)> {
        let ranks = self.ranks(value.clone(), value_type)?;
        let ranks = self.with_sort_keys(ranks, order)?;
        clauses.order.iter_mut().filter(|sort| sort.expr == value.expr).for_each(|sort| sort.expr = ranks.expr.clone());
        Ok((ranks, clauses))
    }

    /// Like [`Self::gather`], for values that may sort otherwise than they are held.
    fn gather_typed(
        &mut self,
        sink: &mut AggregateCalls,
        value: LoweredExpr,
        argument: &tree::BoundExpr,
        clauses: AggregateClauses,
    ) -> Result<LoweredExpr> {
        if !clauses.is_distinct {
            return self.gather(sink, value, clauses);
        }
        let value_type = &argument.value_type;
        if matches!(value_type.innermost(), ExprType::Interval | ExprType::Jsonb | ExprType::Record(_))
            || matches!(value_type, ExprType::Array(_))
            || value_type.has_citext()
            || value.data_type == UNLIMITED
            || self.text_order([argument])? != TextOrder::Bytes
        {
            // The aggregate compares bytes. Its few results are compared and sorted again, by their keys.
            let order = clauses.order.first().map_or([false; 2], |sort| [!sort.asc, sort.nulls_first]);
            let gathered = self.gather(sink, value, clauses)?;
            let keys = self.each(gathered.clone(), |lowering, value| {
                let value = lowering.collated(value, argument)?;
                lowering
                    .key(value, value_type, KeyPurpose::within_row(value_type))
                    .and_then(|key| lowering.bytes_of(key))
            })?;
            let order = SortOptions::new(order[0], order[1]);
            return self.invoke(&distinct_by(Some(order)), vec![gathered, keys]);
        }
        let (ranks, clauses) = self.ranked(value, value_type, &TextOrder::Bytes, clauses)?;
        let gathered = self.gather(sink, ranks, clauses)?;
        self.labels(gathered, &value_type.clone().array())
    }

    /// The clauses by which [`Self::gather`] takes each combination of the arguments once, in their order.
    pub(super) fn distinct_rows(
        &mut self,
        values: &[LoweredExpr],
        arguments: &[tree::BoundExpr],
        mut clauses: AggregateClauses,
    ) -> Result<AggregateClauses> {
        let mut parts = vec![LoweredExpr::constant(true)];
        for (value, argument) in values.iter().zip(arguments) {
            let collated = self.collated(value.clone(), argument)?;
            for sort in clauses.order.iter_mut().filter(|sort| sort.expr == value.expr) {
                sort.expr = collated.expr.clone();
            }
            parts.push(self.key(collated, &argument.value_type, KeyPurpose::within_row(&argument.value_type))?);
        }
        let key = self.invoke(&row_key(), parts)?;
        clauses.order.push(key.expr.clone().sort(true, false));
        Ok(AggregateClauses { is_distinct: false, distinct_key: Some(key), ..clauses })
    }

    /// An array is stored as bytes, since DataFusion charges each value that it keeps with the whole batch.
    fn distinct_key(&mut self, value: LoweredExpr, value_type: &ExprType) -> Result<LoweredExpr> {
        let key = self.key(value, value_type, KeyPurpose::Hash)?;
        if value_type.element().is_some() { self.bytes_of(key) } else { Ok(key) }
    }

    /// PostgreSQL finds distinct values by sorting them, so its results are in that order.
    pub(super) fn gather(
        &mut self,
        sink: &mut AggregateCalls,
        value: LoweredExpr,
        mut clauses: AggregateClauses,
    ) -> Result<LoweredExpr> {
        if clauses.is_distinct && clauses.order.is_empty() && clauses.over.is_none() {
            clauses.order.push(value.expr.clone().sort(true, false));
        }
        let values = self.emit(sink, "array_agg", vec![value], &clauses)?;
        let Some(key) = clauses.distinct_key.take() else { return Ok(values) };
        let keys = self.emit(sink, "array_agg", vec![key], &clauses)?;
        self.invoke(&distinct_by(None), vec![values, keys])
    }

    fn string_agg(
        &mut self,
        sink: &mut AggregateCalls,
        [text, delimiter]: [LoweredExpr; 2],
        mut clauses: AggregateClauses,
    ) -> Result<LoweredExpr> {
        let delimiter = self.folded(delimiter);
        if clauses.is_distinct && clauses.order.is_empty() && clauses.over.is_none() {
            clauses.order.push(text.expr.clone().sort(true, false));
        }
        let has_own_sort = sink.may_inherit_order || sink.has_several_orders && !clauses.order.is_empty();
        // DataFusion's `string_agg` keeps an object for each group if it has an order, unlike our `array_agg`.
        let is_ordered = !clauses.order.is_empty() && !clauses.is_distinct && clauses.over.is_none();
        if delimiter.literal().is_some() && !has_own_sort && !is_ordered {
            return self.emit(sink, "string_agg", vec![text, delimiter], &clauses);
        }
        let is_text = text.expr.clone().is_not_null();
        clauses.filter = Some(clauses.filter.take().into_iter().fold(is_text, Expr::and));
        let delimiter = self.kernel("concat", vec![delimiter])?;
        let delimiter = self.folded(delimiter);
        if delimiter.literal().is_some() {
            let texts = self.gather(sink, text, clauses)?;
            return self.kernel("array_to_string", vec![texts, delimiter]);
        }
        // Each text follows its own delimiter, except for the first.
        let (piece, length) =
            (self.kernel("text_concat", vec![delimiter.clone(), text])?, self.kernel("length", vec![delimiter])?);
        let (pieces, lengths) = (self.gather(sink, piece, clauses.clone())?, self.gather(sink, length, clauses)?);
        let whole = self.kernel("array_to_string", vec![pieces, LoweredExpr::constant("")])?;
        let skipped = self.kernel("array_subscript", vec![lengths, LoweredExpr::constant(1_i64)])?;
        self.kernel("substr", vec![whole, skipped.with(Operator::Plus, LoweredExpr::constant(1))])
    }

    /// Exact numbers have an exact variance, from their count, their sum and the sum of their squares.
    fn deviation(
        &mut self,
        sink: &mut AggregateCalls,
        special: SpecialFunction,
        value: LoweredExpr,
        value_type: &ExprType,
        clauses: &AggregateClauses,
    ) -> Result<LoweredExpr> {
        let (name, is_sample, is_root) = match special {
            SpecialFunction::VarPop => ("var_pop", false, false),
            SpecialFunction::VarSamp => ("var_samp", true, false),
            SpecialFunction::StddevPop => ("stddev_pop", false, true),
            _ => ("stddev_samp", true, true),
        };
        if value_type.is_float() {
            return self.emit(sink, name, vec![value], clauses);
        }
        if clauses.is_distinct || value.expr.is_volatile() {
            let values = self.gather(sink, value, clauses.clone())?;
            return self.kernel(
                "numeric_deviation",
                vec![values, LoweredExpr::constant(is_sample), LoweredExpr::constant(is_root)],
            );
        }
        let number = self.cast_number(value.clone(), DeclaredType::plain(&ExprType::Numeric))?;
        // A sum of decimals must fit 38 digits. Squares of more than 19 are wide decimals, whose sum has no such limit.
        let (number, factor) = match number.data_type {
            DataType::Decimal128(digits @ 14..=28, scale) => {
                (number.clone(), number.arrow_cast(&DataType::Decimal128(digits.max(19), scale)))
            }
            DataType::Decimal128(29.., _) => {
                let number = self.kernel("numeric_value", vec![number])?;
                (number.clone(), number)
            }
            _ => (number.clone(), number),
        };
        let square = self.arithmetic(Operator::Multiply, factor.clone(), factor, &ExprType::Numeric)?;
        let mut parts = vec![self.emit(sink, "count", vec![value], clauses)?];
        for summed in [number, square] {
            parts.push(self.emit(sink, "sum", vec![summed], clauses)?);
        }
        parts.extend([is_sample, is_root].map(LoweredExpr::constant));
        self.kernel("numeric_deviation", parts)
    }

    /// Adds a call of one of DataFusion's aggregates, and returns the column of its result.
    pub(super) fn emit(
        &mut self,
        sink: &mut AggregateCalls,
        name: &str,
        values: Vec<LoweredExpr>,
        clauses: &AggregateClauses,
    ) -> Result<LoweredExpr> {
        let is_plain = clauses.over.is_none() && !clauses.is_distinct;
        let (name, values) = if is_plain { self.over_wide_decimals(name, values) } else { (name, values) };
        let function = self.find_aggregate(name)?;
        self.emit_function(sink, function, name, values, clauses)
    }

    pub(super) fn emit_function(
        &mut self,
        sink: &mut AggregateCalls,
        mut function: Arc<AggregateUDF>,
        name: &str,
        values: Vec<LoweredExpr>,
        clauses: &AggregateClauses,
    ) -> Result<LoweredExpr> {
        let first = values.first().map(|value| value.expr.clone());
        let values = self.fitted(function.as_ref(), values)?;
        let fields: Vec<FieldRef> = values.iter().map(LoweredExpr::field).collect();
        let data_type = function.return_field(&fields)?.data_type().clone();
        if let Some(over) = &clauses.over {
            let mut values: Vec<LoweredExpr> =
                values.into_iter().map(|value| LoweredExpr { expr: clauses.guarded(value.expr), ..value }).collect();
            // Only a call without FILTER reaches a shard, or works on vectors.
            let clauses = &match &clauses.filter {
                Some(filter) if SKIPPING_NULLS.contains(&name) && !filter.is_volatile() && !has_subquery(filter) => {
                    values[0] = values[0].clone().when(filter.clone(), None);
                    AggregateClauses { filter: None, ..clauses.clone() }
                }
                _ => clauses.clone(),
            };
            if over.has_own_frames() || over.has_time_offset && clauses.filter.is_some() {
                let kernel = FrameKernel::Aggregate { function, is_distinct: clauses.is_distinct };
                return Ok(self.add_framed(sink, kernel, values, data_type, clauses));
            }
            let may_be_reversed =
                !over.order.is_empty() && !matches!(function.reverse_udf(), ReversedUDAF::NotSupported);
            // Equal numerics, intervals and zeros can be written differently, and the last of them is the extreme.
            let has_spellings = data_type.is_floating() || matches!(data_type, UNLIMITED | DataType::Interval(_));
            let shows_ties = matches!(name, "min" | "max") && has_spellings;
            // The form for moving frames is never reversed.
            if !over.frame.is_ever_expanding()
                || may_be_reversed && (clauses.is_distinct || shows_ties || !REVERSIBLE.contains(&name))
            {
                function = over_moving_frame(&function);
            }
            return Ok(self.add_window(
                sink,
                WindowFunctionDefinition::AggregateUDF(function),
                values,
                data_type,
                clauses,
            ));
        }
        let mut order = clauses.order.clone();
        if clauses.is_distinct || function.supports_within_group_clause() {
            // Such a sort key must be the argument, also after its cast.
            order
                .iter_mut()
                .filter(|sort| Some(&sort.expr) == first.as_ref())
                .for_each(|sort| sort.expr = values[0].expr.clone());
        }
        let order = order.into_iter().map(|sort| SortExpr { expr: clauses.guarded(sort.expr), ..sort }).collect();
        let arguments = values.into_iter().map(|value| clauses.guarded(value.expr)).collect();
        let filter = clauses.filter.clone().map(Box::new);
        let nulls = clauses.ignores_nulls.then_some(NullTreatment::IgnoreNulls);
        let call =
            AggregateFunction::new_udf(Arc::clone(&function), arguments, clauses.is_distinct, filter, order, nulls);
        Ok(self.add_call(&mut sink.calls, name, LoweredExpr::new(Expr::AggregateFunction(call), data_type)))
    }

    /// Adds an aggregate or a key to an operator. Some rules of DataFusion skip an aggregate with an alias, so an
    /// expression keeps the name that DataFusion derives, unless another column has that.
    pub(super) fn add_call(&mut self, items: &mut Vec<Expr>, label: &str, value: LoweredExpr) -> LoweredExpr {
        let column = match &value.expr {
            Expr::Column(column) => column.clone(),
            other => Column::new_unqualified(other.schema_name().to_string()),
        };
        // Only their names tell a timestamp from a timestamptz with the same digits.
        let is_same = |item: &Expr| *item == value.expr && item.qualified_name() == value.expr.qualified_name();
        // A new name spares each call of a long list the comparison with all others.
        let is_taken = self.columns.contains_key(&column);
        if is_taken && items.iter().any(is_same) && !value.expr.is_volatile() {
            return LoweredExpr::new(Expr::Column(column), value.data_type);
        }
        let is_time = |part: &Expr| Ok(part.as_literal().is_some_and(|constant| constant.data_type().is_temporal()));
        let has_collision = value.expr.exists(is_time).unwrap_or(true) && items.contains(&value.expr);
        let is_free = !is_taken && !has_collision && !matches!(value.expr, Expr::Cast(_) | Expr::TryCast(_));
        let (item, column) = match is_free || matches!(value.expr, Expr::Column(_)) {
            true => (value.expr, self.column(column, value.data_type)),
            false => self.named(label, value),
        };
        items.push(item);
        column
    }

    /// Adds a call of one of our own functions of frames, which gets FILTER and IGNORE NULLS as its last argument.
    pub(super) fn add_framed(
        &mut self,
        sink: &mut AggregateCalls,
        kernel: FrameKernel,
        mut values: Vec<LoweredExpr>,
        data_type: DataType,
        clauses: &AggregateClauses,
    ) -> LoweredExpr {
        let is_there = clauses.ignores_nulls.then(|| values[0].expr.clone().is_not_null());
        let counts = clauses.filter.clone().into_iter().chain(is_there).reduce(Expr::and);
        values.push(counts.map_or_else(|| LoweredExpr::constant(true), LoweredExpr::flag));
        let computed = clauses.over.as_ref().filter(|over| !over.computed_offsets.is_empty());
        values.extend(computed.iter().flat_map(|over| over.computed_offsets.clone()));
        let computed = computed.map(|over| ComputedFrame::new(over.frame.clone(), &over.order));
        let function =
            over_frames(kernel, clauses.over.as_ref().and_then(|over| over.exclusion), computed, data_type.clone());
        let clauses = AggregateClauses { over: clauses.over.clone(), ..AggregateClauses::default() };
        self.add_window(sink, WindowFunctionDefinition::WindowUDF(function), values, data_type, &clauses)
    }

    pub(super) fn add_window(
        &mut self,
        sink: &mut AggregateCalls,
        fun: WindowFunctionDefinition,
        values: Vec<LoweredExpr>,
        data_type: DataType,
        clauses: &AggregateClauses,
    ) -> LoweredExpr {
        let label = fun.name().to_owned();
        let reads_frame = matches!(fun, WindowFunctionDefinition::AggregateUDF(_)) || picks_from_frame(&label);
        let is_over_time = reads_frame && clauses.over.as_ref().is_some_and(|over| over.has_time_offset);
        let (partition_by, order_by, window_frame) = match clauses.over.clone() {
            Some(over) => (over.partition, over.order, over.frame),
            None => (Vec::new(), Vec::new(), WindowFrame::new(None)),
        };
        let params = WindowFunctionParams {
            args: values.into_iter().map(|value| value.expr).collect(),
            partition_by,
            order_by,
            window_frame,
            filter: clauses.filter.clone().map(Box::new),
            null_treatment: clauses.ignores_nulls.then_some(NullTreatment::IgnoreNulls),
            distinct: clauses.is_distinct,
        };
        let (item, column) =
            self.named(&label, LoweredExpr::new(Expr::from(WindowFunction { fun, params }), data_type));
        let calls = if is_over_time { &mut sink.calls_over_time } else { &mut sink.calls };
        calls.push(item);
        column
    }
}

fn picks_from_frame(name: &str) -> bool {
    OF_FRAMES.iter().any(|(kernel, _)| *kernel == name)
}
