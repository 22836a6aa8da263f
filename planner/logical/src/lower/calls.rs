//! Calls of functions and operators. A set-returning function gives its set as arrays.

use std::sync::Arc;

use arrow::datatypes::DataType;
use datafusion::common::ScalarValue;
use datafusion::logical_expr::expr::Like;
use datafusion::logical_expr::{Expr, Operator, binary_expr, lit};
use meridian_hyperfunctions::crate_pattern;
use meridian_hyperfunctions::numerics::UNLIMITED;
use meridian_planner_base::error::SqlError;
use meridian_planner_binder::casts::CastContext;
use meridian_planner_binder::registry::{
    ComparisonOp, FunctionImpl, FunctionKind, MissingArgument, SpecialFunction, TypePattern, Volatility,
};
use meridian_planner_binder::side_effects::StateAccess;
use meridian_planner_binder::tree::{self, ExprKind, ResolvedCall};
use meridian_planner_binder::types::ExprType;
use meridian_planner_syntax::calls::hidden_name;
use meridian_proto::sqlstate::INSUFFICIENT_PRIVILEGE;

use super::arrays::is_cast_of_vector;
use super::collations::collation_name_of;
use super::keys::KeyPurpose;
use super::keys::operator_of;
use super::numbers::merged;
use super::strings::padded;
use super::value::DeclaredType;
use super::verbatim::BUILT;
use super::wire_types::oid_of;
use super::{Frame, LoweredExpr, QueryLowering, Result, lost};
use crate::rules::denied_calls::DeniedCall;

/// Most digits after the point for which a rounded decimal stays a decimal.
const SCALE_MAX: i32 = 18;

impl QueryLowering<'_> {
    pub(super) fn call(&mut self, call: &ResolvedCall, result: &ExprType) -> Result<LoweredExpr> {
        if let (FunctionImpl::Compare(comparison), [left, right]) = (&call.function.implementation, &call.arguments[..])
            && let (ExprKind::Row { fields: left, marker: None }, ExprKind::Row { fields: right, marker: None }) =
                (&left.node, &right.node)
            && comparison.orders()
        {
            return self.order_of_rows(left, right, *comparison);
        }
        let values = self.values(&call.arguments)?;
        if let Some(inlined) = self.inline_value(call) {
            return self.once_each(
                values,
                &|position| repeats_argument(&inlined, position),
                &mut |lowering, values| {
                    let mut targets = lowering.within_function(call, |lowering| lowering.body(&inlined, values))?;
                    targets.pop().ok_or_else(|| lost("a result"))
                },
            );
        }
        let value = self.once_each(values, &|position| repeats_argument(call, position), &mut |lowering, values| {
            lowering.apply(call, values, result)?.pop().ok_or_else(|| lost("a result"))
        })?;
        self.interleave(call, value)
    }

    fn order_of_rows(
        &mut self,
        left: &[tree::BoundExpr],
        right: &[tree::BoundExpr],
        comparison: ComparisonOp,
    ) -> Result<LoweredExpr> {
        let mut keys = Vec::with_capacity(2 * left.len());
        for (left, right) in left.iter().zip(right) {
            let fields = self.values([left, right])?;
            let fields = self.collated_together(fields, [left, right])?;
            keys.extend(self.keys(fields, &left.value_type, KeyPurpose::Order)?);
        }
        // A pair is evaluated only if all earlier ones are equal.
        let compared = |pair: &[LoweredExpr]| {
            LoweredExpr::flag(binary_expr(pair[0].expr.clone(), operator_of(comparison), pair[1].expr.clone()))
        };
        let mut pairs = keys.chunks(2).rev();
        let mut rest = pairs.next().map(compared);
        for pair in pairs {
            let decided = self.once_each(pair.to_vec(), &|_| true, &mut |_, pair| {
                let decides = pair[0].expr.clone().eq(pair[1].expr.clone()).is_not_true();
                Ok(compared(&pair).when(decides, rest.take()))
            })?;
            rest = Some(decided);
        }
        rest.ok_or_else(|| lost("a field"))
    }

    /// The result for these values of a call's arguments. A set of rows may have one array for each column.
    pub(super) fn apply(
        &mut self,
        call: &ResolvedCall,
        mut values: Vec<LoweredExpr>,
        result: &ExprType,
    ) -> Result<Vec<LoweredExpr>> {
        let function = &call.function;
        self.has_effects |=
            function.volatility == Volatility::Effects || matches!(function.implementation, FunctionImpl::Routine(_));
        if StateAccess::is_irreversible(call) {
            self.statement.environment.evaluation.note_irreversible();
        }
        let whole = if function.returns_set { result.clone().array() } else { result.clone() };
        // The call around a user's aggregate has the state as its argument.
        if function.transition.is_some() {
            return self.body(call, values);
        }
        self.align_polymorphic(call, &mut values)?;
        let mut values = self.collate_arguments(call, values)?;
        let value = match &function.implementation {
            FunctionImpl::Compare(comparison) => {
                let [left, right] = pair(values)?;
                self.compare(operator_of(*comparison), left, right, &call.arguments[0].value_type)?
            }
            FunctionImpl::Kernel(names) if names.contains(',') => {
                return names.split(',').map(|name| self.kernel(name, values.clone())).collect();
            }
            FunctionImpl::Kernel(name) if function.kind == FunctionKind::Procedure => {
                self.kernel(&hidden_name(name), values)?
            }
            FunctionImpl::Kernel(name) if function.result == TypePattern::Derived => {
                self.extension_call(name, values)?
            }
            // The scale of a numeric result may follow from a constant.
            FunctionImpl::Kernel(name) if *result == ExprType::Numeric => {
                let fold = |(position, value): (usize, LoweredExpr)| {
                    let is_scale = position > 0 && value.data_type == DataType::Int32;
                    if is_scale { self.folded(value) } else { self.folded_if_known(value) }
                };
                let mut values: Vec<LoweredExpr> = values.into_iter().enumerate().map(fold).collect();
                if let [number, digits] = values.as_mut_slice()
                    && digits.data_type == DataType::Int32
                    && !matches!(digits.literal(), Some(ScalarValue::Int32(None | Some(..=SCALE_MAX))))
                {
                    *number = self.represent(number.clone(), &UNLIMITED)?;
                }
                self.kernel(name, values)?
            }
            FunctionImpl::Kernel(name) => self.kernel(name, values)?,
            FunctionImpl::Keyed(name) => {
                if is_cast_of_vector(&call.arguments[0], CastContext::Implicit) {
                    values[0] = self.numbered_from_zero(values[0].clone())?;
                }
                if is_keyed(&call.arguments[0].value_type) {
                    for at in 0..2 {
                        values.push(self.key(values[at].clone(), &call.arguments[at].value_type, KeyPurpose::Part)?);
                    }
                }
                self.kernel(name, values)?
            }
            FunctionImpl::Zoned(name) => {
                values.extend(self.statement.environment.zone().map(LoweredExpr::constant));
                self.kernel(name, values)?
            }
            FunctionImpl::Textual(name) => {
                let (text, texts) = (self.kernel(name, values)?, ExprType::Text.array());
                self.cast(
                    text,
                    if function.returns_set { DeclaredType::plain(&texts) } else { DeclaredType::TEXT },
                    DeclaredType::plain(&whole),
                )?
            }
            FunctionImpl::Sql(..) => return self.body(call, values),
            FunctionImpl::Special(SpecialFunction::Numbered) => {
                // A slice begins at 1.
                let whole = self.kernel("trim_array", vec![values.remove(0), LoweredExpr::constant(0)])?;
                let elements = self.plain(whole)?;
                let places = self.kernel("array_places", vec![elements.clone()])?;
                return Ok(vec![elements, self.represent(places, &ExprType::Int4.array().arrow(None))?]);
            }
            FunctionImpl::Special(special) => self.special(*special, call, values, result)?,
            FunctionImpl::Routine(_) => self.routine(call, values, &whole)?,
            FunctionImpl::Domain(domain) => self.constrained(values.remove(0), domain, call)?,
            FunctionImpl::Query(_) => return Err(lost("a query")),
        };
        Ok(vec![self.conform(value, &whole)?])
    }

    fn body(&mut self, call: &ResolvedCall, values: Vec<LoweredExpr>) -> Result<Vec<LoweredExpr>> {
        let body = call.body.as_ref().ok_or_else(|| lost("a definition"))?;
        let is_in_target = self.frames.last().is_some_and(|frame| frame.is_in_target);
        let frame = Frame { relations: [(0, values)].into(), is_in_target, ..Frame::default() };
        self.in_frame(frame, |lowering| lowering.values(&body.targets))
    }

    /// Holds all numerics alike that a kernel takes for values of one type.
    pub(super) fn align_polymorphic(&mut self, call: &ResolvedCall, values: &mut [LoweredExpr]) -> Result<()> {
        let depth = |at: usize| match call.function.parameters[call.places[at]].value_type {
            TypePattern::Element | TypePattern::Compatible => Some(false),
            TypePattern::Array | TypePattern::CompatibleArray => Some(true),
            _ => None,
        };
        let places: Vec<(usize, bool)> = (0..values.len()).filter_map(|at| Some((at, depth(at)?))).collect();
        let held = |(at, is_array): &(usize, bool)| {
            if *is_array { values[*at].element() } else { &values[*at].data_type }.clone()
        };
        let Some(common) = places.iter().map(held).reduce(|one, other| merged(&one, &other)) else { return Ok(()) };
        if matches!(call.function.implementation, FunctionImpl::Compare(_)) || !has_numerics(&common) {
            return Ok(());
        }
        for (at, is_array) in places {
            let wanted = if is_array { DataType::new_list(common.clone(), true) } else { common.clone() };
            values[at] = self.represent(values[at].clone(), &wanted)?;
        }
        Ok(())
    }

    /// Routines hold enums and OIDs in text form.
    fn routine(&mut self, call: &ResolvedCall, values: Vec<LoweredExpr>, result: &ExprType) -> Result<LoweredExpr> {
        let held = |(value, argument): (LoweredExpr, &tree::BoundExpr)| {
            let argument_type = argument.value_type.held_by_routines();
            let value = self.cast(value, argument.into(), DeclaredType::plain(&argument_type))?;
            self.represent(value, &argument_type.arrow(None))
        };
        let values = values.into_iter().zip(&call.arguments).map(held).collect::<Result<_>>()?;
        let kernel = if call.function.result == TypePattern::Record {
            // Only the call's list of columns tells the function which rows to return.
            let row = result.element().unwrap_or(result);
            let mut defined = call.clone();
            Arc::make_mut(&mut defined.function).result = TypePattern::Exact(row.clone());
            self.catalog().routine(&defined, self.statement.environment)?
        } else {
            self.catalog().routine(call, self.statement.environment)?
        };
        if let Err(rejection) = self.catalog().check_routine_call(call, self.statement.environment) {
            self.denied_calls.push(DeniedCall { kernel: Arc::clone(&kernel), rejection });
        }

        let value = self.invoke(&kernel, values)?;
        let outer = std::mem::replace(&mut self.reads_result, true);
        let value = self.cast(value, DeclaredType::plain(&result.held_by_routines()), DeclaredType::plain(result));
        self.reads_result = outer;
        value
    }

    fn special(
        &mut self,
        special: SpecialFunction,
        call: &ResolvedCall,
        mut values: Vec<LoweredExpr>,
        result: &ExprType,
    ) -> Result<LoweredExpr> {
        let typed = |at: usize| DeclaredType::from(&call.arguments[at]);
        if let Some(op) = binary_operator(special) {
            let [left, right] = pair(values)?;
            return match special {
                SpecialFunction::Add
                | SpecialFunction::Subtract
                | SpecialFunction::Multiply
                | SpecialFunction::Divide
                | SpecialFunction::Modulo => self.arithmetic(op, left, right, result),
                SpecialFunction::Match
                | SpecialFunction::NotMatch
                | SpecialFunction::IMatch
                | SpecialFunction::NotIMatch => self.regular(op, padded(left, typed(0)), right),
                SpecialFunction::ILike | SpecialFunction::NotILike => {
                    let text = self.in_lower_case(padded(left, typed(0)), call)?;
                    Ok(matched(op, text, self.in_lower_case(right, call)?))
                }
                _ if *result == ExprType::Bool => Ok(matched(op, padded(left, typed(0)), right)),
                // A smallint is shifted as an integer, and keeps the low bits.
                SpecialFunction::ShiftLeft | SpecialFunction::ShiftRight if *result == ExprType::Int2 => {
                    let shifted = left.arrow_cast(&DataType::Int32).with(op, right);
                    let high = shifted.with(Operator::BitwiseShiftLeft, LoweredExpr::constant(16));
                    Ok(high.with(Operator::BitwiseShiftRight, LoweredExpr::constant(16)))
                }
                _ => {
                    let right = right.arrow_cast(&left.data_type);
                    Ok(left.with(op, right))
                }
            };
        }
        match special {
            SpecialFunction::Identity | SpecialFunction::Locf | SpecialFunction::Interpolate => Ok(values.remove(0)),
            SpecialFunction::Negate => self.negate(values.remove(0)),
            SpecialFunction::Absolute if values[0].data_type == UNLIMITED => self.kernel("numeric_absolute", values),
            SpecialFunction::Absolute => self.kernel("abs", values),
            SpecialFunction::Padded => self.kernel(&call.function.name, vec![padded(values.remove(0), typed(0))]),
            SpecialFunction::WithTexts => {
                let texts = values.into_iter().enumerate().map(|(at, value)| self.output(value, typed(at)));
                let mut texts = texts.collect::<Result<Vec<_>>>()?;
                // VARIADIC may spread an empty array, and NULLs are skipped.
                if call
                    .function
                    .parameters
                    .get(texts.len())
                    .is_some_and(|rest| rest.absent == MissingArgument::Rejected)
                {
                    texts.push(LoweredExpr::null(&DataType::Utf8)?);
                }
                self.kernel(&call.function.name, texts)
            }
            SpecialFunction::JoinArray => {
                let texts = self.outputs(values.remove(0), typed(0))?;
                values.insert(0, texts);
                self.kernel("array_to_string", values)
            }
            SpecialFunction::Frequency => {
                let [summary, value] = pair(values)?;
                let text = self.summary_text(value, typed(1))?;
                self.kernel(&call.function.name, vec![summary, text])
            }
            SpecialFunction::Denied => {
                let relation = values[0].literal().map_or_default(ToString::to_string);
                Err(SqlError::new(INSUFFICIENT_PRIVILEGE, format!("permission denied for {relation}")))
            }
            SpecialFunction::Flatten => self.flattened(values.remove(0)),
            SpecialFunction::Labels => {
                let ExprType::Enum(enum_type) = typed(0).value_type else { return Err(lost("an enum type")) };
                let labels: Vec<_> = enum_type.labels.iter().map(|label| ScalarValue::from(label.as_str())).collect();
                Ok(LoweredExpr::constant(ScalarValue::List(ScalarValue::new_list(&labels, &DataType::Utf8, true))))
            }
            SpecialFunction::TypeOf if let ExprType::Summary(summary) = typed(0).value_type => {
                Ok(LoweredExpr::constant(summary.oid()))
            }
            SpecialFunction::TypeOf => Ok(LoweredExpr::constant(
                self.row_type_oid(typed(0).value_type)?.unwrap_or_else(|| oid_of(typed(0).value_type)),
            )),
            SpecialFunction::CollationOf => collation_name_of(&call.arguments[0]),
            SpecialFunction::DatePart | SpecialFunction::Extract => {
                let [unit, time] = pair(values)?;
                self.part_of_time(self.folded(unit), time, typed(1).value_type, special == SpecialFunction::Extract)
            }
            SpecialFunction::ToJson if *result == ExprType::Json => {
                self.verbatim(values.remove(0), typed(0), values.pop())
            }
            SpecialFunction::JsonArray if *result == ExprType::Json => self.verbatim_array(values, &call.arguments),
            SpecialFunction::JsonObject if *result == ExprType::Json => {
                self.verbatim_object(values, &call.arguments, BUILT)
            }
            SpecialFunction::ToJson => self.json_of(values.remove(0), typed(0)),
            SpecialFunction::JsonArray | SpecialFunction::JsonObject => {
                self.build_json(values, &call.arguments, special == SpecialFunction::JsonObject)
            }
            SpecialFunction::RecordOfJson => {
                let json = values.pop().ok_or_else(|| lost("an argument"))?;
                let is_jsonb = call.arguments.last().is_some_and(|json| json.value_type == ExprType::Jsonb);
                self.record_of_json(json, is_jsonb, values.first(), result)
            }
            SpecialFunction::RecordsOfJson => {
                let json = values.split_off(values.len() - 1);
                let objects = self.kernel("verbatim_elements", json)?;
                let is_jsonb = call.arguments.last().is_some_and(|json| json.value_type == ExprType::Jsonb);
                self.each(objects, |lowering, object| lowering.record_of_json(object, is_jsonb, values.first(), result))
            }
            SpecialFunction::Series => self.series(values, result),
            SpecialFunction::GapFill => {
                values.truncate(bucket_arguments(call));
                self.kernel("time_bucket", values)
            }
            _ => Err(lost(&call.function.name)),
        }
    }

    /// DataFusion's operator takes a constant pattern in the syntax of the `regex` crate, and may simplify it.
    fn regular(&mut self, op: Operator, text: LoweredExpr, pattern: LoweredExpr) -> Result<LoweredExpr> {
        let (pattern, ignores_case) =
            (self.folded(pattern), matches!(op, Operator::RegexIMatch | Operator::RegexNotIMatch));
        let constant = pattern.literal().and_then(ScalarValue::try_as_str).flatten();
        let is_negated = matches!(op, Operator::RegexNotMatch | Operator::RegexNotIMatch);
        if let Some(pattern) = constant.and_then(|pattern| crate_pattern(pattern, ignores_case)) {
            let op = if is_negated { Operator::RegexNotMatch } else { Operator::RegexMatch };
            return Ok(LoweredExpr::flag(binary_expr(text.expr, op, lit(pattern))));
        }
        let flags = LoweredExpr::constant(if ignores_case { "i" } else { "" });
        let found = self.kernel("regexp_like", vec![text, pattern, flags])?.expr;
        Ok(LoweredExpr::flag(if is_negated { !found } else { found }))
    }

    /// The fields of a point in time are those of its local time, except for the epoch and the zone's offset.
    fn part_of_time(
        &mut self,
        unit: LoweredExpr,
        time: LoweredExpr,
        value_type: &ExprType,
        is_numeric: bool,
    ) -> Result<LoweredExpr> {
        let name = unit.literal().and_then(ScalarValue::try_as_str).flatten().map(str::to_ascii_lowercase);
        let kernel = if is_numeric && name.is_some() { "extract" } else { "date_part" };
        let offset = match name.as_deref() {
            _ if *value_type != ExprType::Timestamptz => None,
            Some("timezone") => Some((1, i64::MAX)),
            Some("timezone_hour" | "timezone_h") => Some((3600, i64::MAX)),
            Some("timezone_minute" | "timezone_m") => Some((60, 60)),
            _ => None,
        };
        if let Some((seconds, modulus)) = offset {
            return self.once(time, |lowering, time| {
                let is_finite = lowering.kernel("isfinite", vec![time.clone()])?.expr;
                let local = lowering.in_zone(time.clone())?.arrow_cast(&DataType::Int64);
                let east_us = local.with(Operator::Minus, time.arrow_cast(&DataType::Int64));
                let units = east_us.with(Operator::Divide, LoweredExpr::constant(seconds * 1_000_000_i64));
                Ok(units.with(Operator::Modulo, LoweredExpr::constant(modulus)).when(is_finite, None))
            });
        }
        let is_local = *value_type != ExprType::Timestamptz
            || self.statement.environment.zone().is_none()
            || name.as_deref() == Some("epoch");
        if kernel == "extract" && self.may_be_infinite(&time) && self.grows_with_time(&unit)? {
            let time = if is_local { time } else { self.in_zone(time)? };
            return self.unlimited_part(unit, time);
        }
        if is_local {
            return self.kernel(kernel, vec![unit, time]);
        }
        self.once(time, |lowering, time| {
            let local = lowering.in_zone(time.clone())?;
            let field = lowering.kernel(kernel, vec![unit.clone(), local])?;
            if name.is_some() {
                return Ok(field);
            }
            let is_epoch = lowering.kernel("lower", vec![unit.clone()])?.expr.eq(lit("epoch"));
            Ok(lowering.kernel(kernel, vec![unit, time])?.when(is_epoch, Some(field)))
        })
    }
}

pub(super) fn pair(values: Vec<LoweredExpr>) -> Result<[LoweredExpr; 2]> {
    values.try_into().map_err(|_| lost("an operand"))
}

fn is_keyed(array: &ExprType) -> bool {
    matches!(
        array.innermost(),
        ExprType::Float4
            | ExprType::Float8
            | ExprType::Interval
            | ExprType::Jsonb
            | ExprType::Packed(_)
            | ExprType::Record(_)
    )
}

/// Whether the plan of a call mentions an argument several times.
fn repeats_argument(call: &ResolvedCall, position: usize) -> bool {
    let mut mentions = 0;
    let mut is_repeated = |part: &tree::BoundExpr, _| {
        mentions += usize::from(matches!(part.node, ExprKind::Column(column) if column.position == position));
        mentions > 1
    };
    match &call.body {
        Some(body) => body.any(&mut is_repeated),
        None => {
            matches!(call.function.implementation, FunctionImpl::Keyed(_)) && is_keyed(&call.arguments[0].value_type)
        }
    }
}

fn binary_operator(special: SpecialFunction) -> Option<Operator> {
    Some(match special {
        SpecialFunction::Add => Operator::Plus,
        SpecialFunction::Subtract => Operator::Minus,
        SpecialFunction::Multiply => Operator::Multiply,
        SpecialFunction::Divide => Operator::Divide,
        SpecialFunction::Modulo => Operator::Modulo,
        SpecialFunction::BitAnd => Operator::BitwiseAnd,
        SpecialFunction::BitOr => Operator::BitwiseOr,
        SpecialFunction::BitXor => Operator::BitwiseXor,
        SpecialFunction::ShiftLeft => Operator::BitwiseShiftLeft,
        SpecialFunction::ShiftRight => Operator::BitwiseShiftRight,
        SpecialFunction::ConcatBytes => Operator::StringConcat,
        SpecialFunction::Like | SpecialFunction::ILike => Operator::LikeMatch,
        SpecialFunction::NotLike | SpecialFunction::NotILike => Operator::NotLikeMatch,
        SpecialFunction::Match => Operator::RegexMatch,
        SpecialFunction::NotMatch => Operator::RegexNotMatch,
        SpecialFunction::IMatch => Operator::RegexIMatch,
        SpecialFunction::NotIMatch => Operator::RegexNotIMatch,
        _ => return None,
    })
}

fn matched(op: Operator, text: LoweredExpr, pattern: LoweredExpr) -> LoweredExpr {
    let negated = op == Operator::NotLikeMatch;
    LoweredExpr::flag(Expr::Like(Like::new(negated, Box::new(text.expr), Box::new(pattern.expr), None, false)))
}

fn has_numerics(data_type: &DataType) -> bool {
    match data_type {
        DataType::List(item) => has_numerics(item.data_type()),
        DataType::Struct(fields) => fields.iter().any(|field| has_numerics(field.data_type())),
        other => matches!(*other, DataType::Decimal128(..) | UNLIMITED),
    }
}

/// The number of arguments of `time_bucket_gapfill` before its bounds.
pub(super) fn bucket_arguments(call: &ResolvedCall) -> usize {
    2 + usize::from(call.function.parameters[2].value_type == TypePattern::Zone)
}
