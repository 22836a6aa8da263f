//! Types of expressions that mix floating-point numbers and numerics. PostgreSQL calculates with double precision
//! there, the preferred type of the category (<https://www.postgresql.org/docs/15/typeconv-oper.html>). DataFusion
//! would calculate with decimals. This rule runs before types are coerced, so that `load > 90.0` compares doubles. It
//! also sets the types of sums of integers.
//!
//! Values that share a column or result are converted to a common type instead. A real beside a numeric in CASE,
//! COALESCE, IN or UNION makes reals (<https://www.postgresql.org/docs/15/typeconv-union-case.html>).

use std::sync::Arc;

use arrow::datatypes::DataType;
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TransformedResult};
use datafusion::common::{DFSchema, Result, ScalarValue};
use datafusion::logical_expr::expr::{Case, Cast, InList};
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::utils::merge_schema;
use datafusion::logical_expr::{BinaryExpr, Expr, ExprSchemable, LogicalPlan, LogicalPlanBuilder, Union, lit};
use datafusion::optimizer::AnalyzerRule;
use meridian_fragment::{PlanWalk, TreeWalk};
use meridian_hyperfunctions::arithmetic::decimal_to_double;
use meridian_hyperfunctions::numerics::UNLIMITED;

use super::{reals, zeros};

/// Functions that convert their arguments to one common type.
pub(crate) const COMMON_TYPE_FUNCTIONS: [&str; 4] = ["coalesce", "greatest", "least", "nullif"];

#[derive(Debug)]
pub(crate) struct Floats;

impl AnalyzerRule for Floats {
    fn name(&self) -> &str {
        "floats_with_numerics"
    }

    fn analyze(&self, plan: LogicalPlan, _config: &ConfigOptions) -> Result<LogicalPlan> {
        plan.transform_up_nested(rewrite_plan).data()?.transform_up_nested(zeros::of_plan).data()
    }
}

fn rewrite_plan(plan: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
    let plan = match plan {
        LogicalPlan::Union(union) => rewrite_union(union)?,
        plan => plan,
    };
    let mut schema = merge_schema(&plan.inputs());
    if let LogicalPlan::TableScan(scan) = &plan {
        schema.merge(&DFSchema::try_from_qualified_schema(scan.table_name.clone(), &scan.source.schema())?);
    }
    let names = NamePreserver::new(&plan);
    let plan = plan.map_exprs(|expr| {
        let name = names.save(&expr);
        let rewritten =
            expr.transform_up(|expr| rewrite(expr, &schema)?.transform_data(|expr| Ok(zeros::of_expr(expr, &schema))))?;
        Ok(rewritten.update_data(|expr| name.restore(expr)))
    })?;
    let plan = if plan.transformed { plan.map_data(LogicalPlan::recompute_schema)? } else { plan };
    plan.map_data(reals::of_plan)
}

fn rewrite(expr: Expr, schema: &DFSchema) -> Result<Transformed<Expr>> {
    match expr {
        Expr::BinaryExpr(BinaryExpr { mut left, op, mut right }) => {
            // A real and an integer make double precision, too.
            let types = (left.get_type(schema), right.get_type(schema));
            let widens = matches!(&types, (Ok(DataType::Float32), Ok(other)) | (Ok(other), Ok(DataType::Float32))
                if other.is_integer());
            let changed = if widens {
                *left = to_double(take(&mut left));
                *right = to_double(take(&mut right));
                true
            } else {
                unify([left.as_mut(), right.as_mut()], schema, Meeting::Operator)
            };
            Ok(marked(Expr::BinaryExpr(BinaryExpr { left, op, right }), changed))
        }
        Expr::Between(mut between) => {
            let changed =
                unify([between.expr.as_mut(), between.low.as_mut(), between.high.as_mut()], schema, Meeting::Operator);
            Ok(marked(Expr::Between(between), changed))
        }
        Expr::InList(InList { mut expr, mut list, negated }) => {
            // PostgreSQL turns two or more constants into an array, whose element type is found as for a column. A
            // single constant is compared by an operator.
            let constants = list.iter().filter(|item| item.column_refs().is_empty()).count();
            let meeting = if constants > 1 { Meeting::Values } else { Meeting::Operator };
            let changed = unify(std::iter::once(expr.as_mut()).chain(&mut list), schema, meeting);
            Ok(marked(Expr::InList(InList { expr, list, negated }), changed))
        }
        Expr::Case(Case { expr, mut when_then_expr, mut else_expr }) => {
            let results = when_then_expr.iter_mut().map(|(_, then)| then.as_mut());
            let changed = unify(results.chain(else_expr.as_mut().map(AsMut::as_mut)), schema, Meeting::Values);
            Ok(marked(Expr::Case(Case { expr, when_then_expr, else_expr }), changed))
        }
        Expr::ScalarFunction(mut function) if COMMON_TYPE_FUNCTIONS.contains(&function.func.name()) => {
            // NULLIF compares its arguments by an operator.
            let meeting = if function.func.name() == "nullif" { Meeting::Operator } else { Meeting::Values };
            let changed = unify(&mut function.args, schema, meeting);
            Ok(marked(Expr::ScalarFunction(function), changed))
        }
        Expr::AggregateFunction(mut function) if function.func.name() == "sum" => {
            let changed = sum_as_numeric(&mut function.params.args, schema);
            Ok(marked(Expr::AggregateFunction(function), changed))
        }
        Expr::WindowFunction(mut function) if function.fun.name() == "sum" => {
            let changed = sum_as_numeric(&mut function.params.args, schema);
            Ok(marked(Expr::WindowFunction(function), changed))
        }
        expr => Ok(Transformed::no(expr)),
    }
}

/// Makes the sum of an int8 a numeric; the sum of smaller integers is an int8. DataFusion's coercion cannot decide
/// this: it runs more than once, and an int4 that became an int8 would become a numeric the next time.
fn sum_as_numeric(arguments: &mut [Expr], schema: &DFSchema) -> bool {
    let [argument] = arguments else { return false };
    if !matches!(argument.get_type(schema), Ok(DataType::Int64)) {
        return false;
    }
    *argument = Expr::Cast(Cast::new(Box::new(take(argument)), DataType::Decimal128(28, 0)));
    true
}

fn marked(expr: Expr, changed: bool) -> Transformed<Expr> {
    if changed { Transformed::yes(expr) } else { Transformed::no(expr) }
}

/// How numbers of different types are combined.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Meeting {
    /// The numbers are operands of an operator.
    Operator,
    /// The numbers are values of one column, array or result.
    Values,
}

impl Meeting {
    /// The floating-point type to which numbers of these types are converted; `None` leaves the choice to DataFusion.
    fn common(self, types: &[DataType]) -> Option<DataType> {
        let has = |wanted: &DataType| types.contains(wanted);
        if !types.iter().any(DataType::is_floating)
            || !types.iter().all(|t| t.is_numeric() || t.is_null() || *t == UNLIMITED)
        {
            return None;
        }
        match self {
            Self::Values if has(&DataType::Float64) => Some(DataType::Float64),
            Self::Values => Some(DataType::Float32),
            Self::Operator => types.iter().any(is_decimal).then_some(DataType::Float64),
        }
    }
}

/// Converts all arguments of a function to one floating-point type if they mix floats and other numbers.
pub(crate) fn unify_arguments(arguments: &mut [Expr], schema: &DFSchema) -> bool {
    unify(arguments, schema, Meeting::Values)
}

/// Converts all operands to one floating-point type if they mix floats and other numbers.
fn unify<'a>(operands: impl IntoIterator<Item = &'a mut Expr>, schema: &DFSchema, meeting: Meeting) -> bool {
    let mut operands: Vec<_> = operands.into_iter().collect();
    let types: Vec<_> = operands.iter().filter_map(|operand| operand.get_type(schema).ok()).collect();
    // An operand without a type is a parameter. Its type is derived from the other operands.
    if types.len() < operands.len() {
        return false;
    }
    let Some(wanted) = meeting.common(&types) else { return false };
    let mut changed = false;
    for (operand, _) in operands.iter_mut().zip(&types).filter(|(_, given)| **given != wanted && !given.is_null()) {
        **operand = to_float(take(operand), &wanted);
        changed = true;
    }
    changed
}

fn take(expr: &mut Expr) -> Expr {
    std::mem::replace(expr, lit(0))
}

fn to_float(expr: Expr, wanted: &DataType) -> Expr {
    match &expr {
        _ if *wanted == DataType::Float64 => to_double(expr),
        // Parsed from its digits, so that the value is rounded only once.
        Expr::Literal(ScalarValue::Decimal128(Some(value), _, scale), _) => {
            match format!("{value}e{}", -i16::from(*scale)).parse::<f32>() {
                Ok(real) if real.is_finite() => lit(real),
                _ => Expr::Cast(Cast::new(Box::new(expr), DataType::Float32)),
            }
        }
        _ => Expr::Cast(Cast::new(Box::new(expr), DataType::Float32)),
    }
}

fn to_double(expr: Expr) -> Expr {
    match &expr {
        Expr::Literal(ScalarValue::Float64(_), _) => expr,
        // Converted by its digits to the nearest double, as if it had been written as a double.
        Expr::Literal(ScalarValue::Decimal128(Some(value), _, scale), _) => lit(decimal_to_double(*value, *scale)),
        _ => cast(expr),
    }
}

fn cast(expr: Expr) -> Expr {
    Expr::Cast(Cast::new(Box::new(expr), DataType::Float64))
}

fn is_decimal(data_type: &DataType) -> bool {
    matches!(data_type, DataType::Decimal128(..) | DataType::Decimal256(..) | &UNLIMITED)
}

/// Makes a column of a UNION a float in all inputs if it is a float in one and another number elsewhere.
fn rewrite_union(union: Union) -> Result<LogicalPlan> {
    let common = |index: usize| {
        let column = |input: &Arc<LogicalPlan>| input.schema().field(index).data_type().clone();
        let types: Vec<_> = union.inputs.iter().map(column).collect();
        Meeting::Values.common(&types).filter(|wanted| types.iter().any(|given| given != wanted && !given.is_null()))
    };
    let wanted: Vec<Option<DataType>> = (0..union.schema.fields().len()).map(common).collect();
    if wanted.iter().all(Option::is_none) {
        return Ok(LogicalPlan::Union(union));
    }
    let inputs = union.inputs.into_iter().map(|input| floated(input, &wanted)).collect::<Result<Vec<_>>>()?;
    Ok(LogicalPlan::Union(Union::try_new_with_loose_types(inputs)?))
}

fn floated(input: Arc<LogicalPlan>, wanted: &[Option<DataType>]) -> Result<Arc<LogicalPlan>> {
    let schema = Arc::clone(input.schema());
    let exprs = schema.iter().zip(wanted).map(|((qualifier, field), wanted)| {
        let column = Expr::Column((qualifier, field).into());
        match wanted {
            Some(wanted) if field.data_type() != wanted => {
                to_float(column, wanted).alias_qualified(qualifier.cloned(), field.name())
            }
            _ => column,
        }
    });
    Ok(Arc::new(LogicalPlanBuilder::from(input).project(exprs.collect::<Vec<_>>())?.build()?))
}
