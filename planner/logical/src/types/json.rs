//! Plans operators on jsonb as function calls.

use arrow::datatypes::DataType;
use datafusion::common::{DFSchema, Result, ScalarValue};
use datafusion::logical_expr::planner::RawBinaryExpr;
use datafusion::logical_expr::{Expr, ExprSchemable};
use datafusion::sql::sqlparser::ast::BinaryOperator;
use meridian_pgtypes::Format;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::errors::external;
use meridian_proto::SqlType;

use super::arrays::typed;
use super::comparisons::{known_type, no_operator};
use crate::functions::called;

/// Plans an operator on jsonb; `None` if neither operand makes it one.
pub(crate) fn plan(expr: &RawBinaryExpr, schema: &DFSchema, format: &Format) -> Result<Option<Expr>> {
    use BinaryOperator::{
        Arrow, ArrowAt, AtArrow, AtAt, AtQuestion, HashArrow, HashLongArrow, HashMinus, LongArrow, Minus, Question,
        QuestionAnd, QuestionPipe, StringConcat,
    };
    let is_only_jsonbs = match &expr.op {
        Arrow | AtAt | AtQuestion | HashArrow | HashLongArrow | HashMinus | LongArrow | Question | QuestionAnd
        | QuestionPipe => true,
        ArrowAt | AtArrow | StringConcat => false,
        // Returns before `known_type` computes the left type a second time, which takes long for long sums.
        Minus if matches!(expr.left.get_type(schema), Ok(DataType::Utf8)) => false,
        _ => return Ok(None),
    };
    let (left, right) = (known_type(&expr.left, schema), known_type(&expr.right, schema));
    let is_jsonb = |t: &Option<SqlType>| *t == Some(SqlType::Jsonb);
    let is_pair = is_jsonb(&left) && matches!(right, None | Some(SqlType::Jsonb)) || is_jsonb(&right) && left.is_none();
    let texts = || SqlType::Array(Box::new(SqlType::Text));
    let (function, operand) = match &expr.op {
        StringConcat if is_pair => ("jsonb_concat", SqlType::Jsonb),
        AtArrow | ArrowAt if is_pair => ("jsonb_contains", SqlType::Jsonb),
        _ if !is_jsonb(&left) => {
            return if is_only_jsonbs { Err(refused(expr, left.as_ref(), right.as_ref())) } else { Ok(None) };
        }
        Arrow | LongArrow | Minus => match &right {
            Some(SqlType::Int2 | SqlType::Int4 | SqlType::Int8) => (function_of(&expr.op), SqlType::Int8),
            Some(SqlType::Array(_)) if expr.op == Minus => ("jsonb_delete", texts()),
            _ => (function_of(&expr.op), SqlType::Text),
        },
        HashArrow | HashLongArrow | HashMinus | QuestionAnd | QuestionPipe => (function_of(&expr.op), texts()),
        Question => ("jsonb_exists", SqlType::Text),
        AtQuestion | AtAt => {
            return Err(external(SqlError::unsupported(format!("operator {} of jsonb is not supported", expr.op))));
        }
        _ => return Ok(None),
    };
    if right.as_ref().is_some_and(|right| !is_taken_as(right, &operand)) {
        return Err(refused(expr, left.as_ref(), right.as_ref()));
    }
    let left = typed(expr.left.clone(), left.as_ref(), SqlType::Jsonb, format)?;
    let right = typed(expr.right.clone(), right.as_ref(), operand, format)?;
    // `a <@ b` is `b @> a`.
    let arguments = if expr.op == ArrowAt { vec![right, left] } else { vec![left, right] };
    called(function, arguments).map(Some)
}

fn refused(
    expr: &RawBinaryExpr,
    left: Option<&SqlType>,
    right: Option<&SqlType>,
) -> datafusion::common::DataFusionError {
    no_operator(left, &expr.op.to_string(), right)
}

/// Whether PostgreSQL converts a value to the wanted type without an explicit cast.
fn is_taken_as(given: &SqlType, wanted: &SqlType) -> bool {
    use SqlType::{Array, Int2, Int4, Int8, Text, Varchar};
    match (given, wanted) {
        (Text | Varchar(_), Text) | (Int2 | Int4 | Int8, Int8) => true,
        (Array(given), Array(wanted)) => is_taken_as(given, wanted),
        (given, wanted) => given == wanted,
    }
}

fn function_of(op: &BinaryOperator) -> &'static str {
    match op {
        BinaryOperator::Arrow | BinaryOperator::HashArrow => "json_get",
        BinaryOperator::LongArrow | BinaryOperator::HashLongArrow => "json_get_text",
        BinaryOperator::HashMinus => "jsonb_delete_path",
        BinaryOperator::QuestionAnd => "jsonb_exists_all",
        BinaryOperator::QuestionPipe => "jsonb_exists_any",
        _ => "jsonb_delete",
    }
}

/// Plans `value['key']` and `value[0]`.
pub(crate) fn subscript(value: Expr, key: Expr, schema: &DFSchema) -> Result<Expr> {
    let key = match key.get_type(schema)? {
        index if index.is_integer() => key.cast_to(&DataType::Int64, schema)?,
        _ => key,
    };
    called("json_get", vec![value, key])
}

/// The key of a subscript that was written as a text.
pub(crate) fn key(name: &ScalarValue) -> Expr {
    Expr::Literal(name.clone(), None)
}
