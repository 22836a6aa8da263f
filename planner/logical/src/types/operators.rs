//! Plans operators that DataFusion cannot type, or types differently from PostgreSQL. This happens while SQL becomes a
//! logical plan, and depends on the types of the operands.

use std::sync::Arc;

use arrow::datatypes::{DataType, FieldRef};
use datafusion::common::{DFSchema, Result, ScalarValue, TableReference};
use datafusion::logical_expr::expr::{Cast, ScalarFunction};
use datafusion::logical_expr::planner::{
    ExprPlanner, PlannerResult, RawAggregateExpr, RawBinaryExpr, RawFieldAccessExpr, RawScalarExpr, TypePlanner,
};
use datafusion::logical_expr::{Expr, ExprSchemable, GetFieldAccess, Operator, lit};
use datafusion::sql::sqlparser::ast::{self, BinaryOperator};
use meridian_fragment::TreeWalk;
use meridian_hyperfunctions::numerics::numeric_function;
use meridian_hyperfunctions::parts::extract;
use meridian_hyperfunctions::times::{interval_divide, interval_multiply};
use meridian_planner_base::catalog_types::CatalogType;
use meridian_planner_base::environment::Environment;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::errors::{external, is_field_access, no_arithmetic};
use meridian_planner_syntax::output_names::shown;
use meridian_planner_syntax::types::cast_field;
use meridian_proto::SqlType;

use super::enums::Enums;
use super::identifiers::named_type;
use super::keys::{is_interval, is_jsonb};
use super::numerics::Replaced;
use super::{arrays, json, numerics};
use crate::functions::called;
use crate::functions::convert::constant;
use crate::functions::untyped::as_double;
use crate::rewrite::{AFFIRM, IS_DISTINCT, IS_NOT_DISTINCT, NEGATE, parse_quantified};

/// Plans the type names of casts.
#[derive(Debug)]
pub(crate) struct Types(pub Enums);

impl TypePlanner for Types {
    fn plan_type_field(&self, data_type: &ast::DataType) -> Result<Option<FieldRef>> {
        let field = match CatalogType::of_cast(data_type) {
            Some(catalog_type) => catalog_type.field("cast", true),
            None => self.0.cast_field(data_type).map_or_else(|| cast_field(data_type), Ok).map_err(external)?,
        };
        Ok(Some(Arc::new(field)))
    }
}

/// Plans the binary operators of a statement.
#[derive(Debug)]
pub(crate) struct Operators(pub Arc<Environment>);

impl ExprPlanner for Operators {
    fn plan_binary_op(&self, expr: RawBinaryExpr, schema: &DFSchema) -> Result<PlannerResult<RawBinaryExpr>> {
        if let BinaryOperator::Custom(name) = &expr.op
            && let Some(quantified) = parse_quantified(name)
        {
            let planned = arrays::plan(expr.left, quantified, expr.right, schema, &self.0.format)?;
            return Ok(PlannerResult::Planned(planned));
        }
        if let BinaryOperator::Custom(name) = &expr.op
            && let Some(sign) = [NEGATE, AFFIRM].into_iter().find(|sign| sign == name)
        {
            return signed(sign, expr.right, schema).map(PlannerResult::Planned);
        }
        if let Some(planned) = json::plan(&expr, schema, &self.0.format)? {
            return Ok(PlannerResult::Planned(planned));
        }
        let expr = type_parameter(expr, schema);
        let (Ok(left), Ok(right)) = (expr.left.get_type(schema), expr.right.get_type(schema)) else {
            let errors = [expr.left.get_type(schema).err(), expr.right.get_type(schema).err()];
            if let Some(error) = errors.into_iter().flatten().find(is_field_access) {
                return Err(error);
            }
            // A parameter without a type later gets the type of the other side.
            return Ok(match operator_of(&expr.op) {
                Some(op) if is_distinct(op) => PlannerResult::Planned(binary(expr.left, op, expr.right)),
                _ => PlannerResult::Original(expr),
            });
        };
        let is_uuid = |data_type: &DataType| *data_type == SqlType::Uuid.arrow();
        let is_spelled = |value: &Expr, of: &DataType| is_uuid(of) || named_type(value, schema).is_some();
        if expr.op == BinaryOperator::StringConcat
            && (is_spelled(&expr.left, &left) && right.is_string()
                || left.is_string() && is_spelled(&expr.right, &right))
        {
            let (left, right) = (cast(expr.left, DataType::Utf8), cast(expr.right, DataType::Utf8));
            return Ok(PlannerResult::Planned(binary(left, Operator::StringConcat, right)));
        }
        let expr = self.type_literals(expr, &left, &right, schema)?;
        let (left, right) = (expr.left.get_type(schema)?, expr.right.get_type(schema)?);
        let (expr, left, right) = beside_others(expr, left, right, schema)?;
        if let Some(op) = operator_of(&expr.op) {
            if let Some(planned) = numerics::operator(&expr.left, &left, op, &expr.right, &right) {
                return Ok(PlannerResult::Planned(planned));
            }
            if is_distinct(op) {
                return Ok(PlannerResult::Planned(binary(expr.left, op, expr.right)));
            }
        }
        if is_missing(&expr.op, &left, &right) {
            return Err(no_arithmetic(Some(&left), &expr.op.to_string(), &right));
        }
        if let Some(function) = of_arrays(&expr.op, &left, &right) {
            // `a <@ b` is `b @> a`.
            let is_turned = expr.op == BinaryOperator::ArrowAt;
            let operands = if is_turned { vec![expr.right, expr.left] } else { vec![expr.left, expr.right] };
            return Ok(PlannerResult::Planned(called(function, operands)?));
        }
        Ok(match calendar(&expr, &left, &right)? {
            Some(planned) => PlannerResult::Planned(planned),
            None => PlannerResult::Original(expr),
        })
    }

    /// Plans subscripts by PostgreSQL's rules. In DataFusion, negative subscripts count from the end. Vectors and names
    /// of the catalogs count from 0.
    fn plan_field_access(
        &self,
        access: RawFieldAccessExpr,
        schema: &DFSchema,
    ) -> Result<PlannerResult<RawFieldAccessExpr>> {
        let RawFieldAccessExpr { expr, mut field_access } = access;
        if let GetFieldAccess::ListIndex { key } = &mut field_access {
            let from_one = |key: &Expr| binary(cast(key.clone(), DataType::Int32), Operator::Plus, lit(1_i32));
            match expr.to_field(schema).ok().and_then(|(_, field)| CatalogType::of_field(&field)) {
                Some(catalog_type) if catalog_type.is_vector() => **key = from_one(key),
                // PostgreSQL's type `name` is an array of characters.
                Some(CatalogType::Name) => {
                    return called("substring", vec![expr, from_one(key), lit(1_i32)]).map(PlannerResult::Planned);
                }
                _ => {}
            }
        }
        if is_jsonb(&expr, schema) {
            return match field_access {
                GetFieldAccess::NamedStructField { name } => {
                    json::subscript(expr, json::key(&name), schema).map(PlannerResult::Planned)
                }
                GetFieldAccess::ListIndex { key } => json::subscript(expr, *key, schema).map(PlannerResult::Planned),
                GetFieldAccess::ListRange { .. } => {
                    Err(external(SqlError::new("42804", "jsonb subscript does not support slices")))
                }
            };
        }
        if !matches!(expr.get_type(schema)?, DataType::List(_)) {
            return Ok(PlannerResult::Original(RawFieldAccessExpr { expr, field_access }));
        }
        Ok(match field_access {
            GetFieldAccess::ListIndex { key } => PlannerResult::Planned(called("array_subscript", vec![expr, *key])?),
            GetFieldAccess::ListRange { start, stop, .. } => {
                PlannerResult::Planned(called("array_range", vec![expr, *start, *stop])?)
            }
            field_access => PlannerResult::Original(RawFieldAccessExpr { expr, field_access }),
        })
    }

    /// Rewrites `(start, length) OVERLAPS ...`: if the second value is an interval, the end is computed from it.
    #[expect(deprecated, reason = "DataFusion still gives `t.*` as an argument like this")]
    fn plan_scalar(&self, mut call: RawScalarExpr, schema: &DFSchema) -> Result<PlannerResult<RawScalarExpr>> {
        if call.func.name() == "to_jsonb"
            && let [Expr::Wildcard { qualifier: Some(table), .. }] = call.args.as_slice()
        {
            return row_as_json(table, schema).map(PlannerResult::Planned);
        }
        if call.func.name() == "overlaps" {
            for span in call.args.chunks_exact_mut(2) {
                if is_interval(&span[1].get_type(schema)?) {
                    let sum = RawBinaryExpr { op: BinaryOperator::Plus, left: span[0].clone(), right: span[1].clone() };
                    span[1] = match self.plan_binary_op(sum, schema)? {
                        PlannerResult::Planned(end) => end,
                        PlannerResult::Original(RawBinaryExpr { left, right, .. }) => left + right,
                    };
                }
            }
        }
        let mut function = ScalarFunction::new_udf(call.func, call.args);
        Ok(match numerics::rewrite_function(&mut function, schema)? {
            Replaced::Whole(planned) => PlannerResult::Planned(planned),
            _ => PlannerResult::Original(RawScalarExpr { func: function.func, args: function.args }),
        })
    }

    fn plan_array_literal(&self, mut elements: Vec<Expr>, schema: &DFSchema) -> Result<PlannerResult<Vec<Expr>>> {
        numerics::bring_together(&mut elements, schema);
        Ok(PlannerResult::Original(elements))
    }

    fn plan_aggregate(&self, mut expr: RawAggregateExpr) -> Result<PlannerResult<RawAggregateExpr>> {
        expr.args = expr.args.into_iter().map(aggregated).collect::<Result<_>>()?;
        if OF_DOUBLES.contains(&expr.func.name()) {
            // `percentile_cont` has its ORDER BY expression among the arguments, too, before the fraction.
            let ordered = expr.order_by.iter_mut().map(|sort| &mut sort.expr);
            ordered.chain(&mut expr.args).for_each(as_double);
        }
        Ok(PlannerResult::Original(expr))
    }

    fn plan_substring(&self, args: Vec<Expr>) -> Result<PlannerResult<Vec<Expr>>> {
        Ok(PlannerResult::Planned(called("substring", args)?))
    }

    fn plan_overlay(&self, args: Vec<Expr>) -> Result<PlannerResult<Vec<Expr>>> {
        Ok(PlannerResult::Planned(called("overlay", args)?))
    }

    fn plan_extract(&self, args: Vec<Expr>) -> Result<PlannerResult<Vec<Expr>>> {
        Ok(PlannerResult::Planned(extract(args)))
    }
}

impl Operators {
    /// Gives a text literal without a type the type that the operator expects on its side.
    fn type_literals(
        &self,
        mut expr: RawBinaryExpr,
        left: &DataType,
        right: &DataType,
        schema: &DFSchema,
    ) -> Result<RawBinaryExpr> {
        if let Some(named) = beside_identifier(&expr.left, &expr.right, schema) {
            expr.left = named;
            return Ok(expr);
        }
        if let Some(named) = beside_identifier(&expr.right, &expr.left, schema) {
            expr.right = named;
            return Ok(expr);
        }
        if let Some(text) = bare_text(&expr.left)
            && let Some(wanted) = wanted_type(&expr.op, &expr.right, right, schema, true)
        {
            expr.left = self.literal(text, &wanted)?;
        } else if let Some(text) = bare_text(&expr.right)
            && let Some(wanted) = wanted_type(&expr.op, &expr.left, left, schema, false)
        {
            expr.right = self.literal(text, &wanted)?;
        }
        Ok(expr)
    }

    fn literal(&self, text: &str, wanted: &SqlType) -> Result<Expr> {
        let value = constant(text, wanted, &self.0.format)?;
        let field = wanted.field("lit", true);
        Ok(Expr::Literal(value, Some((&field).into())))
    }
}

/// Casts a literal beside a `regclass` or a similar type to that type, so that the literal names an object.
fn beside_identifier(literal: &Expr, other: &Expr, schema: &DFSchema) -> Option<Expr> {
    bare_text(literal)?;
    let (_, field) = other.to_field(schema).ok()?;
    let catalog_type = CatalogType::of_field(&field).filter(|catalog_type| catalog_type.is_named())?;
    let field = Arc::new(catalog_type.field("cast", true));
    Some(Expr::Cast(Cast { expr: Box::new(literal.clone()), field }))
}

/// Gives a parameter beside a numeric without limits the same type. DataFusion has no operators for that type and could
/// not infer it.
fn type_parameter(mut expr: RawBinaryExpr, schema: &DFSchema) -> RawBinaryExpr {
    let sides = match (&mut expr.left, &mut expr.right) {
        (Expr::Placeholder(parameter), other) | (other, Expr::Placeholder(parameter)) if parameter.field.is_none() => {
            Some((parameter, other))
        }
        _ => None,
    };
    if let Some((parameter, other)) = sides
        && other.get_type(schema).is_ok_and(|data_type| numerics::is_unlimited(&data_type))
    {
        parameter.field = Some(Arc::new(SqlType::Numeric(None).field("", true)));
    }
    expr
}

/// Converts operands where only one of them is, or contains, a numeric without limits. Returns them with their new
/// types.
fn beside_others(
    expr: RawBinaryExpr,
    left: DataType,
    right: DataType,
    schema: &DFSchema,
) -> Result<(RawBinaryExpr, DataType, DataType)> {
    if let (DataType::List(l), DataType::List(r)) = (&left, &right)
        && numerics::is_unlimited(l.data_type()) != numerics::is_unlimited(r.data_type())
        && numerics::is_exact(l.data_type())
        && numerics::is_exact(r.data_type())
    {
        let wanted = SqlType::Array(Box::new(SqlType::Numeric(None))).arrow();
        let widened = RawBinaryExpr {
            left: if left == wanted { expr.left } else { cast(expr.left, wanted.clone()) },
            right: if right == wanted { expr.right } else { cast(expr.right, wanted.clone()) },
            ..expr
        };
        return Ok((widened, wanted.clone(), wanted));
    }
    // An element that is appended or prepended to such an array.
    let is_element = |data_type: &DataType| numerics::is_exact(data_type) && !numerics::is_unlimited(data_type);
    let unlimited = SqlType::Numeric(None).arrow();
    if numerics::is_list_of_unlimited(&left) && is_element(&right) {
        return Ok((RawBinaryExpr { right: numerics::value_of(expr.right), ..expr }, left, unlimited));
    }
    if numerics::is_list_of_unlimited(&right) && is_element(&left) {
        return Ok((RawBinaryExpr { left: numerics::value_of(expr.left), ..expr }, unlimited, right));
    }
    if !numerics::is_unlimited(&left) && !numerics::is_unlimited(&right) {
        return Ok((expr, left, right));
    }
    let l = numerics::beside_others(expr.left, &left, &right);
    let r = numerics::beside_others(expr.right, &right, &left);
    let (left, right) = (l.get_type(schema)?, r.get_type(schema)?);
    Ok((RawBinaryExpr { left: l, right: r, ..expr }, left, right))
}

/// Plans a minus or plus sign before an expression.
fn signed(sign: &str, expr: Expr, schema: &DFSchema) -> Result<Expr> {
    let data_type = expr.get_type(schema).unwrap_or(DataType::Null);
    let is_number = data_type.is_numeric() || data_type.is_null() || numerics::is_unlimited(&data_type);
    if sign == AFFIRM {
        return if is_number { Ok(expr) } else { Err(no_arithmetic(None, "+", &data_type)) };
    }
    if numerics::is_unlimited(&data_type) {
        return Ok(numeric_function("numeric_negate").call(vec![expr]));
    }
    if !is_number && !is_interval(&data_type) {
        return Err(no_arithmetic(None, "-", &data_type));
    }
    Ok(Expr::Negative(Box::new(expr)))
}

/// Aggregates whose arguments are converted to double precision.
const OF_DOUBLES: [&str; 18] = [
    "corr",
    "covar_pop",
    "covar_samp",
    "histogram",
    "percentile_cont",
    "regr_avgx",
    "regr_avgy",
    "regr_count",
    "regr_intercept",
    "regr_r2",
    "regr_slope",
    "regr_sxx",
    "regr_sxy",
    "regr_syy",
    "stddev_pop",
    "stddev_samp",
    "var_pop",
    "var_samp",
];

/// Gives an aggregate's argument an alias if it has a cast. DataFusion leaves casts out of names, so `sum(p)` and
/// `sum(p::numeric(20,6))` would be one column.
fn aggregated(argument: Expr) -> Result<Expr> {
    let is_cast = |expr: &Expr| matches!(expr, Expr::Cast(cast) if !matches!(*cast.expr, Expr::Literal(..)));
    let has_cast = argument.exists(|expr| Ok(is_cast(expr)))?;
    let name = has_cast.then(|| argument.to_string());
    Ok(match name {
        Some(name) => argument.alias(name),
        None => argument,
    })
}

fn is_distinct(op: Operator) -> bool {
    matches!(op, Operator::IsDistinctFrom | Operator::IsNotDistinctFrom)
}

fn operator_of(op: &BinaryOperator) -> Option<Operator> {
    Some(match op {
        BinaryOperator::Plus => Operator::Plus,
        BinaryOperator::Minus => Operator::Minus,
        BinaryOperator::Multiply => Operator::Multiply,
        BinaryOperator::Divide => Operator::Divide,
        BinaryOperator::Modulo => Operator::Modulo,
        BinaryOperator::Eq => Operator::Eq,
        BinaryOperator::NotEq => Operator::NotEq,
        BinaryOperator::Lt => Operator::Lt,
        BinaryOperator::LtEq => Operator::LtEq,
        BinaryOperator::Gt => Operator::Gt,
        BinaryOperator::GtEq => Operator::GtEq,
        BinaryOperator::Custom(name) if name == IS_DISTINCT => Operator::IsDistinctFrom,
        BinaryOperator::Custom(name) if name == IS_NOT_DISTINCT => Operator::IsNotDistinctFrom,
        _ => return None,
    })
}

/// Plans `to_jsonb(t.*)`. If there is a column with the table's name, the column is meant.
fn row_as_json(table: &TableReference, schema: &DFSchema) -> Result<Expr> {
    if let Ok((qualifier, field)) = schema.qualified_field_with_unqualified_name(table.table()) {
        return called("to_jsonb", vec![Expr::Column((qualifier, field).into())]);
    }
    let columns = schema.iter().filter(|(qualifier, _)| qualifier.is_some_and(|own| own.resolved_eq(table)));
    let members =
        columns.flat_map(|(qualifier, field)| [lit(shown(field.name())), Expr::Column((qualifier, field).into())]);
    called("jsonb_build_object", members.collect())
}

fn bare_text(expr: &Expr) -> Option<&str> {
    match expr {
        Expr::Literal(ScalarValue::Utf8(Some(text)), _) => Some(text),
        _ => None,
    }
}

fn is_comparison(op: &BinaryOperator) -> bool {
    operator_of(op).is_some_and(numerics::is_comparison)
}

/// The type of an untyped literal beside `operand`, whose type is `other`. `None` if the literal stays a text.
pub(crate) fn wanted_type(
    op: &BinaryOperator,
    operand: &Expr,
    other: &DataType,
    schema: &DFSchema,
    literal_is_left: bool,
) -> Option<SqlType> {
    use BinaryOperator::{ArrowAt, AtArrow, Divide, Minus, Modulo, Multiply, PGOverlap, Plus, StringConcat};
    let is_text = matches!(other, DataType::Utf8 | DataType::LargeUtf8 | DataType::Utf8View | DataType::Null);
    if bare_text(operand).is_some() || (is_text && !is_jsonb(operand, schema)) {
        return None;
    }
    let (_, field) = operand.to_field(schema).ok()?;
    let same = SqlType::of_field(&field)?;
    // A literal may have more digits than the column.
    let same = if matches!(same, SqlType::Numeric(_)) { SqlType::Numeric(None) } else { same };
    if is_comparison(op) {
        return Some(same);
    }
    match (op, &same) {
        (ArrowAt | AtArrow | PGOverlap | StringConcat, SqlType::Array(_)) => Some(same),
        (Plus, SqlType::Timestamp | SqlType::Timestamptz | SqlType::Date | SqlType::Interval) => {
            Some(SqlType::Interval)
        }
        (Minus, SqlType::Interval) if !literal_is_left => Some(SqlType::Interval),
        (Minus, SqlType::Timestamp | SqlType::Timestamptz | SqlType::Date) => Some(same),
        (Multiply | Divide, SqlType::Interval) => Some(SqlType::Float8),
        (Plus | Minus | Multiply | Divide | Modulo, _) if other.is_numeric() => Some(same),
        _ => None,
    }
}

fn cast(expr: Expr, data_type: DataType) -> Expr {
    Expr::Cast(Cast::new(Box::new(expr), data_type))
}

fn binary(left: Expr, op: Operator, right: Expr) -> Expr {
    datafusion::logical_expr::binary_expr(left, op, right)
}

/// Whether PostgreSQL has no such operator for these types, although DataFusion has.
fn is_missing(op: &BinaryOperator, left: &DataType, right: &DataType) -> bool {
    use BinaryOperator::{
        BitwiseAnd, BitwiseOr, Minus, Modulo, PGBitwiseShiftLeft, PGBitwiseShiftRight, PGBitwiseXor, Plus,
    };
    let is_date = |data_type: &DataType| *data_type == DataType::Date32;
    match op {
        Modulo => left.is_floating() || right.is_floating(),
        BitwiseAnd | BitwiseOr | PGBitwiseXor | PGBitwiseShiftLeft | PGBitwiseShiftRight => {
            [left, right].iter().any(|side| side.is_floating() || side.is_decimal())
        }
        Plus | Minus => (is_date(left) && *right == DataType::Int64) || (is_date(right) && *left == DataType::Int64),
        _ => false,
    }
}

/// The function that implements an operator between two arrays.
fn of_arrays(op: &BinaryOperator, left: &DataType, right: &DataType) -> Option<&'static str> {
    let (DataType::List(_), DataType::List(_)) = (left, right) else { return None };
    match op {
        BinaryOperator::AtArrow | BinaryOperator::ArrowAt => Some("array_contains"),
        BinaryOperator::PGOverlap => Some("array_overlaps"),
        _ => None,
    }
}

/// Plans arithmetic of dates and intervals with numbers.
fn calendar(expr: &RawBinaryExpr, left: &DataType, right: &DataType) -> Result<Option<Expr>> {
    use BinaryOperator::{Divide, Minus, Multiply, Plus};
    let (l, r) = (&expr.left, &expr.right);
    let days = |number: &Expr| cast(number.clone(), DataType::Int32);
    Ok(Some(match (&expr.op, left, right) {
        (Plus, DataType::Date32, number) if number.is_integer() => called("date_add", vec![l.clone(), days(r)])?,
        (Plus, number, DataType::Date32) if number.is_integer() => called("date_add", vec![r.clone(), days(l)])?,
        (Minus, DataType::Date32, number) if number.is_integer() => called("date_subtract", vec![l.clone(), days(r)])?,
        (Minus, DataType::Date32, DataType::Date32) => called("date_difference", vec![l.clone(), r.clone()])?,
        // PostgreSQL returns a timestamp for date plus interval.
        (Plus, DataType::Date32, interval) if is_interval(interval) => {
            binary(cast(l.clone(), SqlType::Timestamp.arrow()), Operator::Plus, r.clone())
        }
        (Plus, interval, DataType::Date32) if is_interval(interval) => {
            binary(cast(r.clone(), SqlType::Timestamp.arrow()), Operator::Plus, l.clone())
        }
        (Minus, DataType::Date32, interval) if is_interval(interval) => {
            binary(cast(l.clone(), SqlType::Timestamp.arrow()), Operator::Minus, r.clone())
        }
        (Multiply, interval, number) if is_interval(interval) && number.is_numeric() => {
            interval_multiply().call(vec![l.clone(), r.clone()])
        }
        (Multiply, number, interval) if is_interval(interval) && number.is_numeric() => {
            interval_multiply().call(vec![r.clone(), l.clone()])
        }
        (Divide, interval, number) if is_interval(interval) && number.is_numeric() => {
            interval_divide().call(vec![l.clone(), r.clone()])
        }
        _ => return Ok(None),
    }))
}
