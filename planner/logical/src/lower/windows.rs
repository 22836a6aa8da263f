//! Window functions and their frames.

use std::sync::Arc;

use arrow::datatypes::{DataType, FieldRef};
use datafusion::common::ScalarValue;
use datafusion::logical_expr::function::WindowUDFFieldArgs;
use datafusion::logical_expr::{
    Expr, LogicalPlan, LogicalPlanBuilder, Window, WindowFrame, WindowFrameBound, WindowFrameUnits,
    WindowFunctionDefinition, WindowUDF,
};
use meridian_fragment::has_time_offset;
use meridian_planner_base::error::SqlError;
use meridian_planner_binder::registry::SpecialFunction;
use meridian_planner_binder::tree::{self, BoundQuery, FrameBound, FrameUnits};
use meridian_planner_binder::types::ExprType;
use meridian_proto::sqlstate::INVALID_ARGUMENT_FOR_NTH_VALUE_FUNCTION;
use meridian_proto::types::{NUMERIC_DIGITS_MAX, NUMERIC_UNLIMITED};

use super::aggregates::{AggregateCalls, AggregateClauses, OF_FRAMES, OverClause};
use super::keys::KeyPurpose;
use super::numbers::as_decimals;
use super::{LoweredExpr, QueryLowering, Result, lost};
use crate::functions::frame_offsets::{checked_offset, count_in_zone, has_calendar_offset, may_be_inverted};
use crate::functions::frames::FrameKernel;
use crate::functions::shift::shift;
use crate::functions::tiles::computed_ntile;
use crate::rules::decorrelate::has_subquery;
use crate::rules::sorted_inputs::keep_order;

impl QueryLowering<'_> {
    pub(super) fn windows(&mut self, plan: LogicalPlan, query: &BoundQuery) -> Result<LogicalPlan> {
        if query.windows.is_empty() {
            return Ok(plan);
        }
        let plan = self.expand_sets(plan, query, query.windows.iter().flat_map(tree::BoundWindow::expressions))?;
        let mut sink = AggregateCalls::default();
        for window in &query.windows {
            let over = self.over(window)?;
            let value = self.aggregate(&mut sink, &window.function, Some(over))?;
            self.frame().windows.push(value);
        }
        windowed(sink.complete(plan)?, sink)
    }

    fn over(&mut self, window: &tree::BoundWindow) -> Result<OverClause> {
        let key = |key: &tree::BoundExpr| {
            self.value(key).and_then(|value| self.key(value, &key.value_type, KeyPurpose::Hash))
        };
        let partition = window.partition.iter().map(key).map(|key| key.map(|key| key.expr)).collect::<Result<_>>()?;
        let mut keys = self.values(window.order.iter().map(|order| &order.by))?;
        let bounds = window.frame.iter().flat_map(|frame| [&frame.start, &frame.end]);
        let mut offsets = self.values(bounds.filter_map(FrameBound::offset))?;
        let is_measured =
            !offsets.is_empty() && window.frame.as_ref().is_some_and(|frame| frame.units == FrameUnits::Range);
        if is_measured {
            offsets.insert(0, keys.remove(0));
            offsets = self.measurable(offsets, &window.order[0].by.value_type)?;
            keys.push(offsets.remove(0));
        }
        let key_type = keys.first().map(|key| key.data_type.clone());
        let mut order = Vec::with_capacity(keys.len());
        for (key, sorted) in keys.into_iter().zip(&window.order) {
            let order_type = &sorted.by.value_type;
            let key = self.collated(key, &sorted.by)?;
            let key = if order_type.is_float() { self.key(key, order_type, KeyPurpose::Hash)? } else { key };
            // An offset is added to the value itself, so that cannot become a key.
            order.push(self.sort(key, if is_measured { &ExprType::Unknown } else { order_type }, sorted)?);
        }
        let needs_own_frames = match &window.frame {
            _ if offsets.iter().any(is_computed) => true,
            Some(frame) if offsets.len() == 2 => may_be_inverted(&self.frame_of(frame, offsets.clone())?),
            _ => false,
        };
        let computed_offsets = if needs_own_frames { offsets.clone() } else { Vec::new() };
        for offset in offsets.iter_mut().take(computed_offsets.len()) {
            *offset = LoweredExpr::constant(ScalarValue::new_zero(&offset.data_type)?);
        }
        let mut frame = match &window.frame {
            // Without an order all rows are peers.
            Some(frame) if frame.units != FrameUnits::Range || !order.is_empty() => self.frame_of(frame, offsets)?,
            _ => WindowFrame::new((!order.is_empty()).then_some(false)),
        };

        let has_time_offset = key_type.is_some_and(|key_type| has_time_offset(&frame, &key_type));
        if has_time_offset
            && window.order[0].by.value_type == ExprType::Timestamptz
            && (needs_own_frames || has_calendar_offset(&frame))
            && let Some(zone) = self.statement.environment.zone()
        {
            count_in_zone(&mut frame, &zone)?;
        }
        Ok(OverClause {
            partition,
            order,
            frame,
            computed_offsets,
            has_time_offset,
            exclusion: window.frame.as_ref().and_then(|frame| frame.exclusion),
        })
    }

    /// A sort key and its offsets in the types that DataFusion adds.
    fn measurable(&mut self, mut values: Vec<LoweredExpr>, value_type: &ExprType) -> Result<Vec<LoweredExpr>> {
        let common = match value_type {
            ExprType::Numeric => match as_decimals(&values) {
                Some(decimals) => return Ok(decimals),
                None => DataType::Decimal128(NUMERIC_DIGITS_MAX, NUMERIC_UNLIMITED.1),
            },
            ExprType::Date | ExprType::Time => {
                let key = values.remove(0);
                let key = if *value_type == ExprType::Time {
                    key.arrow_cast(&DataType::Int64).arrow_cast(&ExprType::Timestamp.arrow(None))
                } else {
                    key
                };
                values.insert(0, self.represent(key, &ExprType::Timestamp.arrow(None))?);
                return Ok(values);
            }
            number if number.is_integer() || number.is_float() => values[1].data_type.clone(),
            _ => return Ok(values),
        };
        values.into_iter().map(|value| self.represent(value, &common)).collect()
    }

    fn frame_of(&mut self, frame: &tree::BoundFrame, offsets: Vec<LoweredExpr>) -> Result<WindowFrame> {
        let units = match frame.units {
            FrameUnits::Rows => WindowFrameUnits::Rows,
            FrameUnits::Range => WindowFrameUnits::Range,
            FrameUnits::Groups => WindowFrameUnits::Groups,
        };
        let mut offsets = offsets.into_iter();
        let mut bound = |bound: &FrameBound, side: &str| -> Result<WindowFrameBound> {
            let offset = match bound.offset().and_then(|_| offsets.next()) {
                Some(offset) => self.offset(offset, units, side)?,
                None => ScalarValue::UInt64(None),
            };
            Ok(match bound {
                FrameBound::Preceding(_) => WindowFrameBound::Preceding(offset),
                FrameBound::CurrentRow => WindowFrameBound::CurrentRow,
                FrameBound::Following(_) => WindowFrameBound::Following(offset),
            })
        };
        Ok(WindowFrame::new_bounds(units, bound(&frame.start, "starting")?, bound(&frame.end, "ending")?))
    }

    fn offset(&mut self, offset: LoweredExpr, units: WindowFrameUnits, side: &str) -> Result<ScalarValue> {
        let offset = self.folded(offset);
        let value =
            offset.literal().ok_or_else(|| SqlError::unsupported("the offset of a frame must be a constant"))?;
        let zero = ScalarValue::new_zero(&offset.data_type)?;
        let value = if self.statement.is_described { &zero } else { value };
        checked_offset(value, units, side)
    }

    /// `lag`, `lead` and `nth_value`. DataFusion takes only constants for their other arguments.
    pub(super) fn other_row(
        &mut self,
        sink: &mut AggregateCalls,
        special: SpecialFunction,
        mut values: Vec<LoweredExpr>,
        clauses: &AggregateClauses,
    ) -> Result<LoweredExpr> {
        let (value, default) = (values.remove(0), values.get(1).cloned());
        let place = self.folded(
            values.first().map_or(LoweredExpr::constant(1_i64), |place| place.clone().arrow_cast(&DataType::Int64)),
        );
        if place.is_null() {
            return LoweredExpr::null(&value.data_type);
        }
        if special == SpecialFunction::NthValue {
            return match place.literal() {
                Some(ScalarValue::Int64(Some(1..))) => self.emit_window(sink, "nth_value", vec![value, place], clauses),
                Some(_) => Err(SqlError::new(
                    INVALID_ARGUMENT_FOR_NTH_VALUE_FUNCTION,
                    "argument of nth_value must be greater than zero",
                )),
                None => {
                    let data_type = value.data_type.clone();
                    Ok(self.add_framed(sink, FrameKernel::Nth, vec![value, place], data_type, clauses))
                }
            };
        }
        let mut shifted = |lowering: &mut Self, value: LoweredExpr| match place.literal() {
            Some(_) => lowering.emit_window(
                sink,
                if special == SpecialFunction::Lag { "lag" } else { "lead" },
                vec![value, place.clone()],
                clauses,
            ),
            None => {
                lowering.window_call(sink, shift(special == SpecialFunction::Lag), vec![value, place.clone()], clauses)
            }
        };
        let found = shifted(self, value)?;
        let Some(default) = default else { return Ok(found) };
        let exists = if clauses.ignores_nulls {
            found.expr.clone().is_not_null()
        } else {
            shifted(self, LoweredExpr::constant(true))?.expr
        };
        Ok(found.when(exists.or(place.expr.is_null()), Some(default)))
    }

    pub(super) fn emit_window(
        &mut self,
        sink: &mut AggregateCalls,
        name: &str,
        mut values: Vec<LoweredExpr>,
        clauses: &AggregateClauses,
    ) -> Result<LoweredExpr> {
        if name == "ntile" && values.iter().any(is_computed) {
            let count = values.remove(0).arrow_cast(&DataType::Int32);
            return self.window_call(sink, computed_ntile(), vec![count], clauses);
        }
        let has_own_frames = clauses.over.as_ref().is_some_and(OverClause::has_own_frames);
        // The other kernels ignore their frames.
        if let Some((_, frame_kernel)) = OF_FRAMES.into_iter().find(|(kernel, _)| has_own_frames && *kernel == name) {
            values.resize(2, LoweredExpr::constant(1_i64));
            let data_type = values[0].data_type.clone();
            return Ok(self.add_framed(sink, frame_kernel, values, data_type, clauses));
        }
        let function = self.statement.base.window_functions().get(name).cloned().ok_or_else(|| lost(name))?;
        self.window_call(sink, function, values, clauses)
    }

    fn window_call(
        &mut self,
        sink: &mut AggregateCalls,
        function: Arc<WindowUDF>,
        values: Vec<LoweredExpr>,
        clauses: &AggregateClauses,
    ) -> Result<LoweredExpr> {
        let fields: Vec<FieldRef> = values.iter().map(LoweredExpr::field).collect();
        let data_type = function.field(WindowUDFFieldArgs::new(&fields, function.name()))?.data_type().clone();
        Ok(self.add_window(sink, WindowFunctionDefinition::WindowUDF(function), values, data_type, clauses))
    }
}

/// Windows with longer sort keys come first, so one without an order sees the rows as the others have sorted them.
pub(super) fn windowed(plan: LogicalPlan, sink: AggregateCalls) -> Result<LogicalPlan> {
    let over_time: Vec<String> = sink.calls_over_time.iter().map(|call| call.schema_name().to_string()).collect();
    let calls: Vec<Expr> = sink.calls.into_iter().chain(sink.calls_over_time).collect();
    if calls.is_empty() {
        return Ok(plan);
    }

    let plan = LogicalPlanBuilder::window_plan(plan, calls)?;
    let plan = if over_time.is_empty() { plan } else { separate_calls(plan, &over_time)? };
    Ok(keep_order(plan)?)
}

/// Moves the calls with these names into operators of their own, each right above the other calls with its order.
fn separate_calls(plan: LogicalPlan, names: &[String]) -> Result<LogicalPlan> {
    let LogicalPlan::Window(window) = plan else { return Ok(plan) };
    let is_named = |call: &Expr| names.contains(&call.schema_name().to_string());
    let (named, others): (Vec<Expr>, Vec<Expr>) = window.window_expr.into_iter().partition(is_named);

    let mut plan = separate_calls(Arc::unwrap_or_clone(window.input), names)?;
    for calls in [others, named] {
        if !calls.is_empty() {
            plan = LogicalPlan::Window(Window::try_new(calls, Arc::new(plan))?);
        }
    }
    Ok(plan)
}

fn is_computed(value: &LoweredExpr) -> bool {
    has_subquery(&value.expr) || value.expr.contains_outer() || value.expr.any_column_refs()
}
