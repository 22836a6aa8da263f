//! Numerics without precision and scale ("without limits") in expressions. DataFusion sees their values as bytes
//! (`meridian_proto::numeric`). So its operations on numbers are replaced by calls of our functions: arithmetic,
//! comparisons by key, conversions of arguments.
//!
//! Decimals stay with DataFusion as long as a result fits 38 digits. Quotients do not stay: PostgreSQL gives each row a
//! scale of its own. All of this is decided by types. It runs twice: while SQL becomes a plan, and before types are
//! coerced.

use std::sync::Arc;

use arrow::datatypes::{DataType, FieldRef};
use datafusion::common::tree_node::Transformed;
use datafusion::common::{DFSchema, Result, ScalarValue};
use datafusion::logical_expr::expr::{Case, Cast, InList, ScalarFunction};
use datafusion::logical_expr::type_coercion::functions::fields_with_udf;
use datafusion::logical_expr::{Expr, ExprSchemable, LogicalPlanBuilder, Operator, Subquery, binary_expr};
use meridian_hyperfunctions::arithmetic::numeric_to_double;
use meridian_hyperfunctions::numerics::{UNLIMITED, numeric_function};
use meridian_pgtypes::{Format, from_text};
use meridian_planner_base::errors::external;
use meridian_proto::SqlType;
use meridian_proto::numeric::{Numeric, decode};

use super::floats::unify_arguments;
use super::keys::Key;
use crate::functions::untyped::number_as_double;

const DIGITS_MAX: i16 = 38;

pub(crate) fn is_unlimited(data_type: &DataType) -> bool {
    *data_type == UNLIMITED
}

fn is_decimal(data_type: &DataType) -> bool {
    matches!(data_type, DataType::Decimal128(..) | DataType::Decimal256(..))
}

pub(crate) fn is_exact(data_type: &DataType) -> bool {
    data_type.is_integer() || is_decimal(data_type) || is_unlimited(data_type)
}

fn call(name: &str, arguments: Vec<Expr>) -> Expr {
    numeric_function(name).call(arguments)
}

/// The key by which a numeric is compared.
fn key_of(number: Expr) -> Expr {
    call("numeric_key", vec![number])
}

/// The keys by which a numeric is compared with the elements of an array. `None` if one of them is not an exact number.
pub(crate) fn keys(value: Expr, value_type: &DataType, array: Expr, element_type: &DataType) -> Option<(Expr, Expr)> {
    let are_exact = is_exact(value_type) && is_exact(element_type);
    are_exact.then(|| (key_of(value), call("numeric_keys", vec![array])))
}

/// Converts an exact number to a numeric without limits.
pub(crate) fn value_of(number: Expr) -> Expr {
    call("numeric_value", vec![number])
}

fn double_of(number: Expr) -> Expr {
    numeric_to_double().call(vec![number])
}

fn take(expr: &mut Expr) -> Expr {
    std::mem::replace(expr, Expr::Literal(ScalarValue::Null, None))
}

/// Whether an operator compares.
pub(crate) fn is_comparison(op: Operator) -> bool {
    use Operator::{Eq, Gt, GtEq, IsDistinctFrom, IsNotDistinctFrom, Lt, LtEq, NotEq};
    matches!(op, Eq | NotEq | Lt | LtEq | Gt | GtEq | IsDistinctFrom | IsNotDistinctFrom)
}

/// Replaces an operator on numerics that DataFusion would evaluate differently from PostgreSQL. `None` if DataFusion's
/// result is right. `l` and `r` are the types of the operands.
pub(crate) fn operator(left: &Expr, l: &DataType, op: Operator, right: &Expr, r: &DataType) -> Option<Expr> {
    let has = |test: fn(&DataType) -> bool| test(l) || test(r);
    if !has(is_decimal) && !has(is_unlimited) {
        return None;
    }
    if !is_exact(l) && !l.is_null() || !is_exact(r) && !r.is_null() {
        let (left, right) = (beside_others(left.clone(), l, r), beside_others(right.clone(), r, l));
        return has(is_unlimited).then(|| binary_expr(left, op, right));
    }
    let ((left, l), (right, r)) = (narrowed(left, l), narrowed(right, r));
    let has_unlimited = is_unlimited(&l) || is_unlimited(&r);
    let function = match op {
        Operator::Plus => "numeric_add",
        Operator::Minus => "numeric_subtract",
        Operator::Multiply => "numeric_multiply",
        Operator::Divide => return Some(call("numeric_divide", vec![left, right])),
        Operator::Modulo => "numeric_modulo",
        op if is_comparison(op) => {
            let has_common_type =
                !has_unlimited && whole_digits(&l).max(whole_digits(&r)) + scale(&l).max(scale(&r)) <= DIGITS_MAX;
            let (left, right) = if has_common_type { (left, right) } else { (key_of(left), key_of(right)) };
            return Some(binary_expr(left, op, right));
        }
        _ => return None,
    };
    Some(if has_unlimited || !fits(op, &l, &r) {
        call(function, vec![left, right])
    } else {
        binary_expr(left, op, right)
    })
}

/// Converts a numeric without limits to the type that it needs beside a float, a text or an interval.
pub(crate) fn beside_others(expr: Expr, own: &DataType, other: &DataType) -> Expr {
    match other {
        _ if !is_unlimited(own) || is_exact(other) || other.is_null() => expr,
        text if text.is_string() => Expr::Cast(Cast::new(Box::new(expr), DataType::Utf8)),
        _ => double_of(expr),
    }
}

/// Maximum number of digits before the decimal point in values of a type.
fn whole_digits(data_type: &DataType) -> i16 {
    match data_type {
        DataType::Int8 | DataType::Int16 | DataType::UInt8 => 5,
        DataType::Int32 | DataType::UInt16 => 10,
        DataType::Decimal128(precision, scale) | DataType::Decimal256(precision, scale) => {
            i16::from(*precision) - i16::from(*scale)
        }
        _ => 20,
    }
}

fn scale(data_type: &DataType) -> i16 {
    match data_type {
        DataType::Decimal128(_, scale) | DataType::Decimal256(_, scale) => (*scale).into(),
        _ => 0,
    }
}

/// Whether every result of an operator fits a decimal of 38 digits.
fn fits(op: Operator, left: &DataType, right: &DataType) -> bool {
    let (whole, scales) = ((whole_digits(left), whole_digits(right)), (scale(left), scale(right)));
    let digits = match op {
        Operator::Multiply => whole.0 + whole.1 + scales.0 + scales.1 + 1,
        Operator::Modulo => whole.0.max(whole.1) + scales.0.max(scales.1),
        _ => whole.0.max(whole.1) + scales.0.max(scales.1) + 1,
    };
    digits <= DIGITS_MAX
}

/// Converts a constant to a decimal if it has at most 38 digits; any other expression stays as it is.
fn narrowed(expr: &Expr, data_type: &DataType) -> (Expr, DataType) {
    let narrow = match expr {
        _ if !is_unlimited(data_type) => None,
        Expr::Literal(value, _) => narrow_value(value),
        // A cast to numeric keeps all digits of a number.
        Expr::Cast(cast) => match cast.expr.as_ref() {
            Expr::Literal(value, _) => narrow_value(value),
            _ => None,
        },
        _ => None,
    };
    match narrow {
        Some(value) => {
            let data_type = value.data_type();
            (Expr::Literal(value, None), data_type)
        }
        None => (expr.clone(), data_type.clone()),
    }
}

/// Converts a value to a decimal. `None` if it is not an exact number or has more than 38 digits.
pub(crate) fn narrow_value(value: &ScalarValue) -> Option<ScalarValue> {
    let bytes = match value {
        ScalarValue::Decimal128(..) => return Some(value.clone()),
        ScalarValue::Int16(Some(number)) => return Some(ScalarValue::Decimal128(Some((*number).into()), 5, 0)),
        ScalarValue::Int32(Some(number)) => return Some(ScalarValue::Decimal128(Some((*number).into()), 10, 0)),
        ScalarValue::Int64(Some(number)) => return Some(ScalarValue::Decimal128(Some((*number).into()), 20, 0)),
        ScalarValue::LargeBinary(Some(bytes)) => bytes,
        _ => return None,
    };
    let Some(Numeric::Finite(decimal)) = decode(bytes) else { return None };
    let scale = i8::try_from(decimal.scale).ok()?;
    let precision = u8::try_from(decimal.digits.digit_count()).ok()?.max(scale.unsigned_abs()).max(1);
    let digits = decimal.to_i128().filter(|_| i16::from(precision) <= DIGITS_MAX)?;
    Some(ScalarValue::Decimal128(Some(digits), precision, scale))
}

/// Converts exact numbers to a common type if one of them has no limits. Returns whether any of them changed.
fn unify(operands: &mut [&mut Expr], schema: &DFSchema) -> bool {
    let types: Option<Vec<DataType>> = operands.iter().map(|operand| operand.get_type(schema).ok()).collect();
    // An operand without a type is a parameter.
    let Some(mut types) = types else { return false };
    let meets = |data_type: &DataType| is_exact(data_type) || data_type.is_null();
    if !types.iter().any(is_unlimited) || !types.iter().all(meets) {
        return false;
    }
    for (operand, data_type) in operands.iter_mut().zip(&mut types) {
        (**operand, *data_type) = narrowed(operand, data_type);
    }
    if types.iter().any(is_unlimited) {
        for (operand, data_type) in operands.iter_mut().zip(&types).filter(|(_, given)| !is_unlimited(given)) {
            **operand = match data_type {
                DataType::Null => Expr::Literal(ScalarValue::LargeBinary(None), None),
                _ => value_of(take(operand)),
            };
        }
    }
    true
}

/// Rewrites an expression on numerics without limits to one whose types DataFusion can coerce.
pub(crate) fn rewrite(mut expr: Expr, schema: &DFSchema) -> Result<Transformed<Expr>> {
    if let Some(number) = number_as_double(&expr) {
        let is_unlimited = is_unlimited(&number.get_type(schema)?);
        return Ok(Transformed::yes(if is_unlimited { double_of(number.clone()) } else { number.clone() }));
    }
    let changed = match &mut expr {
        // Logic operators are skipped: they have no numerics, and finding the types of long conditions takes long.
        Expr::BinaryExpr(binary) if !binary.op.is_logic_operator() => {
            let types = (binary.left.get_type(schema), binary.right.get_type(schema));
            let (Ok(left), Ok(right)) = types else { return Ok(Transformed::no(expr)) };
            let replaced = operator(&binary.left, &left, binary.op, &binary.right, &right);
            return Ok(match replaced.filter(|replaced| *replaced != expr) {
                Some(replaced) => Transformed::yes(replaced),
                None => Transformed::no(expr),
            });
        }
        Expr::Negative(inner) if inner.get_type(schema).is_ok_and(|t| is_unlimited(&t)) => {
            return Ok(Transformed::yes(call("numeric_negate", vec![take(inner)])));
        }
        Expr::Between(between) => {
            unify(&mut [between.expr.as_mut(), between.low.as_mut(), between.high.as_mut()], schema)
        }
        Expr::InList(InList { expr, list, .. }) => {
            unify(&mut std::iter::once(expr.as_mut()).chain(list).collect::<Vec<_>>(), schema)
        }
        Expr::InSubquery(found) => rewrite_subquery(&mut found.expr, &mut found.subquery, schema)?,
        Expr::SetComparison(set) => rewrite_subquery(&mut set.expr, &mut set.subquery, schema)?,
        Expr::Case(case) => rewrite_case(case, schema),
        Expr::ScalarFunction(function) => match rewrite_function(function, schema)? {
            Replaced::Nothing => false,
            Replaced::Arguments => true,
            Replaced::Whole(whole) => return Ok(Transformed::yes(whole)),
        },
        _ => false,
    };
    Ok(if changed { Transformed::yes(expr) } else { Transformed::no(expr) })
}

/// Makes IN, ANY and ALL compare a value or a row with a subquery's columns by their keys, where they have any.
fn rewrite_subquery(operand: &mut Expr, subquery: &mut Subquery, schema: &DFSchema) -> Result<bool> {
    let inner = Arc::clone(subquery.subquery.schema());
    let mut columns: Vec<Expr> = inner.columns().into_iter().map(Expr::Column).collect();
    let is_row = columns.len() > 1;
    let values = match (is_row, operand) {
        (true, Expr::ScalarFunction(row)) => row.args.as_mut_slice(),
        (_, value) => std::slice::from_mut(value),
    };
    let mut changed = false;
    for (place, (value, column)) in values.iter_mut().zip(&mut columns).enumerate() {
        let (left, right) = (value.get_type(schema)?, column.get_type(&inner)?);
        let (outer, compared) = match (Key::find(value, schema)?, Key::find(column, &inner)?) {
            (Some(key), Some(other)) if key == other => (key.of(take(value))?, key.of(take(column))?),
            _ if !is_unlimited(&left) && !is_unlimited(&right) => continue,
            _ if is_exact(&left) && is_exact(&right) => (key_of(take(value)), key_of(take(column))),
            _ if left.is_floating() => (take(value), double_of(take(column))),
            _ if right.is_floating() => (double_of(take(value)), take(column)),
            _ => continue,
        };
        (*value, *column, changed) = (outer, compared.alias(format!("__key_{place}")), true);
    }
    if changed {
        subquery.subquery =
            Arc::new(LogicalPlanBuilder::from(Arc::clone(&subquery.subquery)).project(columns)?.build()?);
    }
    Ok(changed)
}

fn rewrite_case(case: &mut Case, schema: &DFSchema) -> bool {
    let mut changed = false;
    if let Some(subject) = &mut case.expr {
        let conditions = case.when_then_expr.iter_mut().map(|(when, _)| when.as_mut());
        let mut compared: Vec<&mut Expr> = std::iter::once(subject.as_mut()).chain(conditions).collect();
        changed |= unify(&mut compared, schema);
        if compared.iter().all(|expr| expr.get_type(schema).is_ok_and(|data_type| is_unlimited(&data_type))) {
            compared.into_iter().for_each(|expr| *expr = key_of(take(expr)));
            changed = true;
        }
    }
    let results = case.when_then_expr.iter_mut().map(|(_, then)| then.as_mut());
    unify(&mut results.chain(case.else_expr.as_deref_mut()).collect::<Vec<_>>(), schema) | changed
}

/// Converts values to a common type if only some of them are numerics without limits. Returns whether any of them
/// changed.
pub(crate) fn bring_together(values: &mut [Expr], schema: &DFSchema) -> bool {
    let is_one = |value: &Expr| value.get_type(schema).is_ok_and(|data_type| is_unlimited(&data_type));
    let count = values.iter().filter(|value| is_one(value)).count();
    count > 0
        && count < values.len()
        && (unify_arguments(values, schema) || unify(&mut values.iter_mut().collect::<Vec<_>>(), schema))
}

/// The changes to a function call.
pub(crate) enum Replaced {
    Nothing,
    Arguments,
    Whole(Expr),
}

/// Converts arguments that are numerics without limits, unless the function accepts them.
pub(crate) fn rewrite_function(function: &mut ScalarFunction, schema: &DFSchema) -> Result<Replaced> {
    let types = function.args.iter().map(|argument| argument.get_type(schema)).collect::<Result<Vec<_>>>();
    let Ok(types) = types else { return Ok(Replaced::Nothing) };
    if types.iter().any(is_list_of_unlimited) {
        return Ok(if widen_elements(function, &types) { Replaced::Arguments } else { Replaced::Nothing });
    }
    if function.func.name() == "locf" && widen_look_up(&mut function.args, &types)? {
        return Ok(Replaced::Arguments);
    }
    if !types.iter().any(is_unlimited) {
        return Ok(Replaced::Nothing);
    }
    match (function.func.name(), function.args.as_mut_slice()) {
        ("abs", [number]) => return Ok(Replaced::Whole(call("numeric_absolute", vec![take(number)]))),
        ("nullif", [value, other]) => return Ok(Replaced::Whole(null_if(take(value), take(other), schema))),
        ("coalesce" | "greatest" | "least" | "make_array", arguments) => {
            return Ok(if bring_together(arguments, schema) { Replaced::Arguments } else { Replaced::Nothing });
        }
        _ => {
            let Some(wanted) = wanted_types(function, schema)? else { return Ok(Replaced::Nothing) };
            for ((argument, given), wanted) in function.args.iter_mut().zip(&types).zip(wanted) {
                if is_unlimited(given) && !is_unlimited(&wanted) {
                    *argument = Expr::Cast(Cast::new(Box::new(take(argument)), wanted));
                }
            }
        }
    }
    Ok(Replaced::Arguments)
}

/// Removes the limits from the value and the look-up of `locf` if they differ, so that neither is rounded.
fn widen_look_up(arguments: &mut [Expr], types: &[DataType]) -> Result<bool> {
    let ([value, before, ..], [value_type, before_type, ..]) = (arguments, types) else { return Ok(false) };
    if value_type == before_type || !is_exact(value_type) {
        return Ok(false);
    }
    match &*before {
        Expr::Literal(ScalarValue::Utf8(Some(text)), _) if !value_type.is_integer() => {
            let number = from_text(&SqlType::Numeric(None), text.as_bytes(), &Format::default()).map_err(external)?;
            *before = Expr::Literal(ScalarValue::try_from_array(&number, 0)?, None);
        }
        _ if is_unlimited(before_type) => {}
        _ if is_exact(before_type) && !value_type.is_integer() => *before = value_of(take(before)),
        _ => return Ok(false),
    }
    if !is_unlimited(value_type) {
        *value = value_of(take(value));
    }
    Ok(true)
}

pub(crate) fn is_list_of_unlimited(data_type: &DataType) -> bool {
    matches!(data_type, DataType::List(item) if is_unlimited(item.data_type()))
}

/// Converts exact numbers that are compared with the elements of an array, or added to it, if the array's elements are
/// numerics without limits.
fn widen_elements(function: &mut ScalarFunction, types: &[DataType]) -> bool {
    let count = match function.func.name() {
        // The third argument is the start position.
        "array_position" => 2,
        "array_append" | "array_positions" | "array_prepend" | "array_remove" | "array_replace" => 3,
        _ => return false,
    };
    let mut changed = false;
    for (argument, given) in function.args.iter_mut().zip(types).take(count) {
        if is_exact(given) && !is_unlimited(given) {
            *argument = value_of(take(argument));
            changed = true;
        }
    }
    changed
}

/// The types to which a function's arguments are converted. A numeric without limits becomes a double if the function
/// does not accept it. `None` if the arguments already have these types.
fn wanted_types(function: &ScalarFunction, schema: &DFSchema) -> Result<Option<Vec<DataType>>> {
    let fields = function.args.iter().map(|argument| argument.to_field(schema).map(|(_, field)| field));
    let fields = fields.collect::<Result<Vec<FieldRef>>>()?;
    let as_double = |field: &FieldRef| match is_unlimited(field.data_type()) {
        true => FieldRef::new(field.as_ref().clone().with_data_type(DataType::Float64)),
        false => FieldRef::clone(field),
    };
    let coerced = fields_with_udf(&fields, function.func.as_ref())
        .or_else(|_| fields_with_udf(&fields.iter().map(as_double).collect::<Vec<_>>(), function.func.as_ref()))?;
    let loses =
        |(given, wanted): (&FieldRef, &FieldRef)| is_unlimited(given.data_type()) && !is_unlimited(wanted.data_type());
    let changes = fields.iter().zip(&coerced).any(loses);
    Ok(changes.then(|| coerced.iter().map(|field| field.data_type().clone()).collect()))
}

/// `nullif` as a CASE. The result has the precision and scale of the first argument.
fn null_if(value: Expr, other: Expr, schema: &DFSchema) -> Expr {
    let types = value.get_type(schema).ok().zip(other.get_type(schema).ok());
    let is_equal = types.and_then(|(left, right)| operator(&value, &left, Operator::Eq, &other, &right));
    let is_equal = is_equal.unwrap_or_else(|| binary_expr(value.clone(), Operator::Eq, other));
    let null = Expr::Literal(ScalarValue::Null, None);
    Expr::Case(Case::new(None, vec![(Box::new(is_equal), Box::new(null))], Some(Box::new(value))))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(left: ScalarValue, op: Operator, right: ScalarValue, expected: &str) {
        let literal = |value: ScalarValue| (value.data_type(), Expr::Literal(value, None));
        let ((l, left), (r, right)) = (literal(left), literal(right));
        let expr = operator(&left, &l, op, &right, &r).unwrap();
        assert_eq!(expr.get_type(&DFSchema::empty()).unwrap().to_string(), expected, "{expr}");
    }

    #[test]
    fn decimals_stay_decimals_while_they_fit() {
        let decimal = |precision, scale| ScalarValue::Decimal128(Some(1), precision, scale);
        check(decimal(12, 2), Operator::Multiply, decimal(5, 3), "Decimal128(18, 5)");
        check(decimal(12, 2), Operator::Plus, ScalarValue::Int32(Some(1)), "Decimal128(13, 2)");
        check(decimal(30, 2), Operator::Multiply, decimal(30, 2), "LargeBinary");
        check(ScalarValue::Int32(Some(7)), Operator::Divide, decimal(2, 1), "LargeBinary");
        check(decimal(30, 29), Operator::Gt, ScalarValue::Int64(Some(1)), "Boolean");
    }

    #[test]
    fn constants_are_as_narrow_as_their_digits() {
        let value = |text: &str| {
            let array = meridian_pgtypes::from_text(
                &meridian_proto::SqlType::Numeric(None),
                text.as_bytes(),
                &Default::default(),
            );
            narrow_value(&ScalarValue::try_from_array(&array.unwrap(), 0).unwrap())
        };
        assert_eq!(value("1.50"), Some(ScalarValue::Decimal128(Some(150), 3, 2)));
        assert_eq!(value("0.000"), Some(ScalarValue::Decimal128(Some(0), 3, 3)));
        assert_eq!((value("NaN"), value("1e40")), (None, None));
    }
}
