//! Evaluates expressions of the common types on single values, without a batch.
//!
//! The evaluator raises no error. It declines any value for which an operator fails or has a special rule, such as an
//! overflow or a NaN, and the caller then asks the kernels that queries use. So both give the same results and errors.

use std::cmp::Ordering;

use datafusion::scalar::ScalarValue;
use meridian_planner_binder::registry::{ComparisonOp, FunctionImpl, SpecialFunction, Volatility};
use meridian_planner_binder::tree::{BoundCase, BoundExpr, ConditionalKind, ExprKind, IsTest, ResolvedCall};
use meridian_planner_binder::types::ExprType;
use meridian_planner_catalog::routines::datum::Datum;
use meridian_planner_logical::plan::StatementPlanner;

use crate::plain::{PlainType, PlainValue};
use crate::scalar::Scalar;

/// Deepest expression. Compiling and evaluating are recursive, and check no stack.
const DEPTH_MAX: usize = 32;

pub(crate) enum PlainExpression {
    Constant(PlainValue),
    Input(usize),
    /// An element of the array in an input.
    Element(usize, Box<Self>),
    /// The number of elements of the array in an input, and the result for an empty one.
    ElementCount(usize, PlainValue),
    Cast(Box<Self>, PlainType, PlainType),
    /// An operator with the type of its result.
    Arithmetic(SpecialFunction, PlainType, Box<[Self; 2]>),
    Unary(UnaryFunction, PlainType, Box<Self>),
    Concat(Box<[Self; 2]>),
    Compare(ComparisonOp, Box<[Self; 2]>),
    IsDistinct(Box<[Self; 2]>),
    Test(IsTest, Box<Self>),
    /// AND or OR, with the value of an operand that decides the result.
    Logic(bool, Vec<Self>),
    In(Box<Self>, Vec<Self>),
    Case(Vec<[Self; 2]>, Box<Self>),
    Coalesce(Vec<Self>),
    /// GREATEST or LEAST, with the order of the result to any other value.
    Extreme(Ordering, Vec<Self>),
}

#[derive(Clone, Copy)]
pub(crate) enum UnaryFunction {
    Not,
    Negate,
    Absolute,
    Floor,
    Ceiling,
    SquareRoot,
    Length,
}

struct Compiler<'a> {
    planning: &'a StatementPlanner<'a>,
    depth: usize,
}

impl PlainExpression {
    /// `value` must read its inputs as the columns of one relation. `None` if a part of it needs a kernel.
    pub(crate) fn compile(value: &BoundExpr, planning: &StatementPlanner<'_>) -> Option<Self> {
        Compiler { planning, depth: 0 }.expression(value)
    }

    /// `None` if the kernels must compute the result.
    pub(crate) fn evaluate<'a>(&self, input: &impl Fn(usize) -> Option<&'a Scalar>) -> Option<PlainValue> {
        use PlainValue::{Bool, Integer, Null};
        let both = |[left, right]: &[Self; 2]| Some((left.evaluate(input)?, right.evaluate(input)?));

        match self {
            Self::Constant(value) => Some(value.clone()),
            Self::Input(index) => input(*index)?.to_plain(),
            Self::Element(array, subscript) => match subscript.evaluate(input)? {
                Integer(subscript @ 1..) => input(*array)?.element(usize::try_from(subscript - 1).ok()?),
                _ => input(*array)?.element_count().map(|_| Null),
            },
            Self::ElementCount(array, if_empty) => {
                let array = input(*array)?;
                match array.element_count()? {
                    0 if array.is_null() => Some(Null),
                    0 => Some(if_empty.clone()),
                    count => Some(Integer(count as i64)),
                }
            }
            Self::Cast(value, from, to) => value.evaluate(input)?.cast(*from, *to),
            Self::Arithmetic(operator, result, operands) => match both(operands)? {
                (Integer(left), Integer(right)) => result.fit_integer(compute_integer(*operator, left, right)?),
                (PlainValue::Float(left), PlainValue::Float(right)) => compute_float(*operator, *result, left, right),
                (Null, _) | (_, Null) => Some(Null),
                _ => None,
            },
            Self::Unary(function, result, value) => function.apply(*result, value.evaluate(input)?),
            Self::Concat(operands) => match both(operands)? {
                (Null, _) | (_, Null) => Some(Null),
                (left, right) => PlainValue::short_text(&[left.as_text()?, right.as_text()?].concat()),
            },
            Self::Compare(comparison, operands) => match both(operands)? {
                (Null, _) | (_, Null) => Some(Null),
                (left, right) => Some(Bool(satisfies(*comparison, compare(&left, &right)?))),
            },
            Self::IsDistinct(operands) => match both(operands)? {
                (Null, other) | (other, Null) => Some(Bool(other != Null)),
                (left, right) => Some(Bool(compare(&left, &right)?.is_ne())),
            },
            Self::Test(test, value) => Some(Bool(passes(*test, &value.evaluate(input)?))),
            Self::Logic(deciding, operands) => {
                decide(*deciding, operands.iter().map(|operand| operand.evaluate(input)))
            }
            Self::In(value, list) => {
                let value = value.evaluate(input)?;
                let equals = |item: &Self| match (&value, item.evaluate(input)?) {
                    (Null, _) | (_, Null) => Some(Null),
                    (value, item) => Some(Bool(compare(value, &item)?.is_eq())),
                };
                // A later item may fail, although an earlier one is equal.
                let results: Vec<_> = list.iter().map(equals).collect::<Option<_>>()?;
                decide(true, results.into_iter().map(Some))
            }
            Self::Case(branches, otherwise) => {
                for [condition, result] in branches {
                    if condition.evaluate(input)? == Bool(true) {
                        return result.evaluate(input);
                    }
                }
                otherwise.evaluate(input)
            }
            Self::Coalesce(values) => values
                .iter()
                .map(|value| value.evaluate(input))
                .find(|value| *value != Some(Null))
                .unwrap_or(Some(Null)),
            Self::Extreme(order, values) => {
                values.iter().try_fold(Null, |best, value| pick_extreme(*order, best, value.evaluate(input)?))
            }
        }
    }
}

impl Compiler<'_> {
    fn expression(&self, value: &BoundExpr) -> Option<PlainExpression> {
        let own_type = PlainType::of_bound(&value.value_type)?;
        if self.depth == DEPTH_MAX {
            return None;
        }
        if let ExprKind::Constant(constant) = &value.node {
            return read_constant(constant, own_type).map(PlainExpression::Constant);
        }

        let compiled = Compiler { planning: self.planning, depth: self.depth + 1 }.operation(value, own_type);
        if value.reads_level(0) {
            return compiled;
        }
        // As in a plan, a constant fails even where no value reaches it.
        let constant = match compiled.and_then(|compiled| compiled.evaluate(&|_| None)) {
            Some(constant) => constant,
            None if value.volatility() > Volatility::Stable => return None,
            None => read_constant(&self.planning.fold_value(value)?, own_type)?,
        };
        Some(PlainExpression::Constant(constant))
    }

    fn operation(&self, value: &BoundExpr, own_type: PlainType) -> Option<PlainExpression> {
        Some(match &value.node {
            ExprKind::Column(column) => PlainExpression::Input(column.position),
            ExprKind::Cast(inner, _) => {
                let from = PlainType::of_bound(&inner.value_type)?;
                let keeps_limits = value.typmod.is_none() || (value.typmod == inner.typmod && from == own_type);
                if !keeps_limits || !from.casts_to(own_type) {
                    return None;
                }
                PlainExpression::Cast(self.boxed(inner)?, from, own_type)
            }
            ExprKind::Call(call) if call.function.schema.is_none() => self.call(call, own_type)?,
            ExprKind::And(all) => PlainExpression::Logic(false, self.all(all)?),
            ExprKind::Or(all) => PlainExpression::Logic(true, self.all(all)?),
            ExprKind::Not(inner) => PlainExpression::Unary(UnaryFunction::Not, own_type, self.boxed(inner)?),
            ExprKind::Test(inner, test) => PlainExpression::Test(*test, self.boxed(inner)?),
            ExprKind::IsDistinct(pair) => PlainExpression::IsDistinct(self.pair(&pair[0], &pair[1])?),
            ExprKind::In(all) => PlainExpression::In(self.boxed(all.first()?)?, self.all(&all[1..])?),
            ExprKind::Case(case) => self.case(case)?,
            ExprKind::Choice(ConditionalKind::Coalesce, all) => PlainExpression::Coalesce(self.all(all)?),
            ExprKind::Choice(ConditionalKind::Greatest, all) if own_type != PlainType::Text => {
                PlainExpression::Extreme(Ordering::Greater, self.all(all)?)
            }
            ExprKind::Choice(ConditionalKind::Least, all) if own_type != PlainType::Text => {
                PlainExpression::Extreme(Ordering::Less, self.all(all)?)
            }
            ExprKind::Subscript(parts) if parts.len() == 2 && parts[1].value_type.is_integer() => {
                PlainExpression::Element(array_input(&parts[0])?, self.boxed(&parts[1])?)
            }
            _ => return None,
        })
    }

    fn call(&self, call: &ResolvedCall, result: PlainType) -> Option<PlainExpression> {
        use SpecialFunction::{Absolute, Add, Divide, Modulo, Multiply, Negate, Subtract};
        let is_number = result.is_integer() || result.is_float();
        let unary = |function, value: &BoundExpr| Some(PlainExpression::Unary(function, result, self.boxed(value)?));

        match (&call.function.implementation, &call.arguments[..]) {
            (FunctionImpl::Compare(comparison), [left, right]) => {
                // The order of texts is the business of collations.
                if comparison.orders() && left.value_type.is_string() {
                    return None;
                }
                Some(PlainExpression::Compare(*comparison, self.pair(left, right)?))
            }
            (FunctionImpl::Special(operator @ (Add | Subtract | Multiply | Divide | Modulo)), [left, right])
                if is_number =>
            {
                Some(PlainExpression::Arithmetic(*operator, result, self.pair(left, right)?))
            }
            (FunctionImpl::Special(Negate), [value]) if is_number => unary(UnaryFunction::Negate, value),
            (FunctionImpl::Special(Absolute), [value]) if is_number => unary(UnaryFunction::Absolute, value),
            (FunctionImpl::Kernel("text_concat"), [left, right]) => {
                Some(PlainExpression::Concat(self.pair(left, right)?))
            }
            (_, arguments) => match (call.function.name.as_str(), arguments) {
                ("floor", [value]) if value.value_type == ExprType::Float8 => unary(UnaryFunction::Floor, value),
                ("ceil" | "ceiling", [value]) if value.value_type == ExprType::Float8 => {
                    unary(UnaryFunction::Ceiling, value)
                }
                ("sqrt", [value]) if value.value_type == ExprType::Float8 => unary(UnaryFunction::SquareRoot, value),
                ("length", [value]) if value.value_type == ExprType::Text => unary(UnaryFunction::Length, value),
                ("cardinality", [array]) => {
                    Some(PlainExpression::ElementCount(array_input(array)?, PlainValue::Integer(0)))
                }
                ("array_length", [array, dimension])
                    if dimension.node == ExprKind::Constant(ScalarValue::Int32(Some(1))) =>
                {
                    Some(PlainExpression::ElementCount(array_input(array)?, PlainValue::Null))
                }
                _ => None,
            },
        }
    }

    fn case(&self, case: &BoundCase) -> Option<PlainExpression> {
        let mut branches = Vec::with_capacity(case.branches.len());
        for (when, then) in &case.branches {
            let condition = match &case.operand {
                Some(operand) => PlainExpression::Compare(ComparisonOp::Eq, self.pair(operand, when)?),
                None => self.expression(when)?,
            };
            branches.push([condition, self.expression(then)?]);
        }

        let otherwise = match &case.otherwise {
            Some(otherwise) => self.expression(otherwise)?,
            None => PlainExpression::Constant(PlainValue::Null),
        };
        Some(PlainExpression::Case(branches, Box::new(otherwise)))
    }

    fn boxed(&self, value: &BoundExpr) -> Option<Box<PlainExpression>> {
        self.expression(value).map(Box::new)
    }

    fn pair(&self, left: &BoundExpr, right: &BoundExpr) -> Option<Box<[PlainExpression; 2]>> {
        Some(Box::new([self.expression(left)?, self.expression(right)?]))
    }

    fn all(&self, values: &[BoundExpr]) -> Option<Vec<PlainExpression>> {
        values.iter().map(|value| self.expression(value)).collect()
    }
}

impl UnaryFunction {
    fn apply(self, result: PlainType, value: PlainValue) -> Option<PlainValue> {
        use PlainValue::{Bool, Float, Integer, Null, Text};
        match (self, value) {
            (_, Null) => Some(Null),
            (Self::Not, Bool(flag)) => Some(Bool(!flag)),
            (Self::Negate, Integer(number)) => result.fit_integer(number.checked_neg()?),
            (Self::Absolute, Integer(number)) => result.fit_integer(number.checked_abs()?),
            (Self::Length, Text(text)) => Some(Integer(text.chars().count() as i64)),
            (_, Float(number)) if number.is_nan() => None,
            (Self::Negate, Float(number)) => Some(Float(-number)),
            (Self::Absolute, Float(number)) => Some(Float(number.abs())),
            (Self::Floor, Float(number)) => Some(Float(number.floor())),
            (Self::Ceiling, Float(number)) => Some(Float(number.ceil())),
            (Self::SquareRoot, Float(number)) if number >= 0.0 => Some(Float(number.sqrt())),
            _ => None,
        }
    }
}

/// The input that is a whole array.
fn array_input(array: &BoundExpr) -> Option<usize> {
    let ExprKind::Column(column) = &array.node else { return None };
    PlainType::of_bound(array.value_type.element()?).map(|_| column.position)
}

fn read_constant(constant: &ScalarValue, own_type: PlainType) -> Option<PlainValue> {
    if constant.is_null() {
        return Some(PlainValue::Null);
    }
    let datum = Datum::new(&constant.to_array().ok()?, own_type.sql().into()).ok()?;
    PlainValue::read(&datum.values, 0)
}

fn compute_integer(operator: SpecialFunction, left: i64, right: i64) -> Option<i64> {
    match operator {
        SpecialFunction::Add => left.checked_add(right),
        SpecialFunction::Subtract => left.checked_sub(right),
        SpecialFunction::Multiply => left.checked_mul(right),
        SpecialFunction::Divide => left.checked_div(right),
        SpecialFunction::Modulo => left.checked_rem(right),
        _ => None,
    }
}

/// A `float4` is rounded from the result in `float8`, which gives the same for these operators.
fn compute_float(operator: SpecialFunction, result: PlainType, left: f64, right: f64) -> Option<PlainValue> {
    let (number, may_be_zero) = match operator {
        SpecialFunction::Add => (left + right, true),
        SpecialFunction::Subtract => (left - right, true),
        SpecialFunction::Multiply => (left * right, left == 0.0 || right == 0.0),
        SpecialFunction::Divide => (left / right, left == 0.0),
        _ => return None,
    };
    if !number.is_finite() || (number == 0.0 && !may_be_zero) {
        return None;
    }
    PlainValue::Float(number).cast(PlainType::Float8, result)
}

/// `None` for a NaN. The order of texts tells only whether they are equal.
fn compare(left: &PlainValue, right: &PlainValue) -> Option<Ordering> {
    match (left, right) {
        (PlainValue::Integer(left), PlainValue::Integer(right)) => Some(left.cmp(right)),
        (PlainValue::Float(left), PlainValue::Float(right)) => left.partial_cmp(right),
        (PlainValue::Bool(left), PlainValue::Bool(right)) => Some(left.cmp(right)),
        (PlainValue::Text(left), PlainValue::Text(right)) => Some(left.cmp(right)),
        (PlainValue::Uuid(left), PlainValue::Uuid(right)) => Some(left.cmp(right)),
        _ => None,
    }
}

fn satisfies(comparison: ComparisonOp, order: Ordering) -> bool {
    match comparison {
        ComparisonOp::Eq => order.is_eq(),
        ComparisonOp::NotEq => order.is_ne(),
        ComparisonOp::Lt => order.is_lt(),
        ComparisonOp::LtEq => order.is_le(),
        ComparisonOp::Gt => order.is_gt(),
        ComparisonOp::GtEq => order.is_ge(),
    }
}

fn passes(test: IsTest, value: &PlainValue) -> bool {
    match test {
        IsTest::Null => *value == PlainValue::Null,
        IsTest::NotNull => *value != PlainValue::Null,
        IsTest::True => value.as_bool() == Some(true),
        IsTest::NotTrue => value.as_bool() != Some(true),
        IsTest::False => value.as_bool() == Some(false),
        IsTest::NotFalse => value.as_bool() != Some(false),
    }
}

/// Takes operands until one has the `deciding` value.
fn decide(deciding: bool, operands: impl Iterator<Item = Option<PlainValue>>) -> Option<PlainValue> {
    let mut result = PlainValue::Bool(!deciding);
    for operand in operands {
        match operand?.as_bool() {
            Some(flag) if flag == deciding => return Some(PlainValue::Bool(deciding)),
            Some(_) => {}
            None => result = PlainValue::Null,
        }
    }
    Some(result)
}

fn pick_extreme(order: Ordering, best: PlainValue, value: PlainValue) -> Option<PlainValue> {
    match (best, value) {
        (PlainValue::Null, other) | (other, PlainValue::Null) => Some(other),
        (best, value) => Some(if compare(&value, &best)? == order { value } else { best }),
    }
}
