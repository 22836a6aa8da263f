//! Refuses comparisons that PostgreSQL has no operator for. DataFusion converts anything that is compared with a text
//! to a text. PostgreSQL has no `text = integer`; only literals without a type adapt to the other side. The check runs
//! before types are coerced.

use arrow::datatypes::DataType;
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::common::{DFSchema, DataFusionError, Result, ScalarValue};
use datafusion::logical_expr::expr::InList;
use datafusion::logical_expr::utils::merge_schema;
use datafusion::logical_expr::{BinaryExpr, Expr, ExprSchemable, LogicalPlan, Operator};
use datafusion::optimizer::AnalyzerRule;
use meridian_fragment::{PlanWalk, TreeWalk};
use meridian_planner_base::error::SqlError;
use meridian_planner_base::errors::external;
use meridian_proto::SqlType;

use super::floats::COMMON_TYPE_FUNCTIONS;

#[derive(Debug)]
pub(crate) struct Comparisons;

impl AnalyzerRule for Comparisons {
    fn name(&self) -> &str {
        "comparisons_of_texts"
    }

    fn analyze(&self, plan: LogicalPlan, _config: &ConfigOptions) -> Result<LogicalPlan> {
        plan.apply_nested(|plan| {
            let mut schema = merge_schema(&plan.inputs());
            if let LogicalPlan::TableScan(scan) = plan {
                schema.merge(&DFSchema::try_from_qualified_schema(scan.table_name.clone(), &scan.source.schema())?);
            }
            plan.apply_exprs(|expr| expr.apply(|expr| check(expr, &schema).map(|()| TreeNodeRecursion::Continue)))
        })?;
        Ok(plan)
    }
}

fn check(expr: &Expr, schema: &DFSchema) -> Result<()> {
    match expr {
        Expr::BinaryExpr(BinaryExpr { left, op, right }) => match symbol(*op) {
            Some(symbol) => check_pair(left, symbol, right, schema),
            None => Ok(()),
        },
        Expr::InList(InList { expr, list, negated }) => {
            let symbol = if *negated { "<>" } else { "=" };
            list.iter().try_for_each(|item| check_pair(expr, symbol, item, schema))
        }
        Expr::Between(between) => {
            check_pair(&between.expr, ">=", &between.low, schema)?;
            check_pair(&between.expr, "<=", &between.high, schema)
        }
        _ => Ok(()),
    }
}

fn symbol(op: Operator) -> Option<&'static str> {
    Some(match op {
        // IS DISTINCT FROM uses the operator `=`.
        Operator::Eq | Operator::IsDistinctFrom | Operator::IsNotDistinctFrom => "=",
        Operator::NotEq => "<>",
        Operator::Lt => "<",
        Operator::LtEq => "<=",
        Operator::Gt => ">",
        Operator::GtEq => ">=",
        _ => return None,
    })
}

fn check_pair(left: &Expr, symbol: &str, right: &Expr, schema: &DFSchema) -> Result<()> {
    let (Some(l), Some(r)) = (known_type(left, schema), known_type(right, schema)) else { return Ok(()) };
    let are_kin = [is_text, is_number, is_bool].iter().all(|is_one| is_one(&l) == is_one(&r));
    if are_kin || !is_settled(left) || !is_settled(right) {
        Ok(())
    } else {
        Err(no_operator(Some(&l), symbol, Some(&r)))
    }
}

/// Whether an expression has its final type already. The results of CASE, COALESCE and the like may be literals, whose
/// types are found later, when types are coerced.
fn is_settled(expr: &Expr) -> bool {
    match expr {
        Expr::Case(_) => false,
        Expr::ScalarFunction(function) => !COMMON_TYPE_FUNCTIONS.contains(&function.func.name()),
        _ => true,
    }
}

/// The expression's type. `None` for a literal or parameter that takes its type from the other side, and for types that
/// only DataFusion has.
pub fn known_type(expr: &Expr, schema: &DFSchema) -> Option<SqlType> {
    if let Expr::Literal(ScalarValue::Utf8(_) | ScalarValue::Null, _) = expr {
        return None;
    }
    // Answered without `to_field`: that writes out the names of all nested expressions, which takes long for long
    // conditions.
    if is_condition(expr) {
        return Some(SqlType::Bool);
    }
    let (_, field) = expr.to_field(schema).ok()?;
    if *field.data_type() == DataType::Null { None } else { SqlType::of_field(&field) }
}

fn is_condition(expr: &Expr) -> bool {
    match expr {
        Expr::BinaryExpr(binary) => binary.op.is_logic_operator() || symbol(binary.op).is_some(),
        Expr::Not(_) | Expr::IsNull(_) | Expr::IsNotNull(_) | Expr::InList(_) | Expr::Between(_) => true,
        _ => false,
    }
}

fn is_number(sql_type: &SqlType) -> bool {
    use SqlType::{Float4, Float8, Int2, Int4, Int8, Numeric};
    matches!(sql_type, Int2 | Int4 | Int8 | Float4 | Float8 | Numeric(_))
}

fn is_bool(sql_type: &SqlType) -> bool {
    *sql_type == SqlType::Bool
}

fn is_text(sql_type: &SqlType) -> bool {
    matches!(sql_type, SqlType::Text | SqlType::Varchar(_) | SqlType::Char(_))
}

/// Error 42883. An operand of type `None` is a literal without a type.
pub(crate) fn no_operator(left: Option<&SqlType>, symbol: &str, right: Option<&SqlType>) -> DataFusionError {
    let name = |sql_type: Option<&SqlType>| sql_type.map_or_else(|| "unknown".to_owned(), base_name);
    let message = format!("operator does not exist: {} {symbol} {}", name(left), name(right));
    external(
        SqlError::new("42883", message).with_hint(
            "No operator matches the given name and argument types. You might need to add explicit type casts.",
        ),
    )
}

/// The type's name without length, precision or scale.
pub(crate) fn base_name(sql_type: &SqlType) -> String {
    match sql_type {
        SqlType::Numeric(_) => "numeric".to_owned(),
        SqlType::Varchar(_) => "character varying".to_owned(),
        SqlType::Char(_) => "character".to_owned(),
        SqlType::Array(element) => format!("{}[]", base_name(element)),
        other => other.to_string(),
    }
}
