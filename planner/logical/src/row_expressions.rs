//! Compiles the expressions that the catalog keeps for a table's rows: defaults, generated columns and keys.

use std::sync::Arc;

use arrow::datatypes::{Field, Schema, SchemaRef};
use datafusion::common::{DFSchema, ScalarValue, TableReference};
use datafusion::logical_expr::{Expr, Volatility};
use datafusion::physical_expr::PhysicalExpr;
use meridian_fragment::TreeWalk;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::typed_values::with_type;
use meridian_planner_binder::binder::ClauseKind;
use meridian_planner_binder::side_effects::StateAccess;
use meridian_planner_binder::tree::ExprKind;
use meridian_planner_syntax::statements::constraints::columns_in;
use meridian_planner_syntax::trees::parse_expression;
use meridian_proto::catalog::Table;
use meridian_proto::constraint::GeneratedKind;
use meridian_proto::schema::Column;
use meridian_proto::sqlstate::INVALID_OBJECT_DEFINITION;
use meridian_proto::{ColumnId, SqlType};
use sqlparser::ast;

use crate::functions::session;
use crate::plan::{AssignmentContext, StatementPlanner};

/// `accesses` gets the state that the default's calls read or change.
pub fn compile_default(
    planning: &StatementPlanner,
    column: &Column,
    accesses: &mut Vec<StateAccess>,
) -> Result<Option<Arc<dyn PhysicalExpr>>, SqlError> {
    let Some(text) = &column.default else { return Ok(None) };
    let schema = Arc::new(DFSchema::empty());
    let value =
        planning.value(&parse_expression(text)?, &schema, AssignmentContext::to(ClauseKind::Default, &[column]))?;
    accesses.extend(value.accesses);
    planning.compile(value.expr, &schema).map(Some)
}

/// The compiled expression of a GENERATED ALWAYS column.
pub fn compile_generated(
    table: &Table,
    column: &Column,
    text: &str,
    planning: &StatementPlanner,
) -> Result<Arc<dyn PhysicalExpr>, SqlError> {
    let expr = parse_expression(text)?;
    let is_generated = |name: &String| {
        let id = table.schema.position(name).map(|position| table.schema.columns[position].id);
        id.is_some_and(|id| matches!(table.generated(id), Some(GeneratedKind::Stored(_))))
    };
    if let Some(name) = columns_in(&expr).iter().find(|name| is_generated(name)) {
        let message = format!("cannot use generated column \"{name}\" in column generation expression");
        return Err(SqlError::new(INVALID_OBJECT_DEFINITION, message));
    }
    let (columns, _) = loose_columns(table)?;
    let value = planning.value(&expr, &columns, AssignmentContext::to(ClauseKind::Generation, &[column]))?.expr;
    check_immutable(&value, "generation expression is not immutable")?;
    planning.compile(value, &columns)
}

/// An expression or the condition of a unique index, with its type.
pub fn compile_key_part(
    table: &Table,
    text: &str,
    clause: ClauseKind,
    planning: &StatementPlanner,
) -> Result<(Arc<dyn PhysicalExpr>, SqlType), SqlError> {
    let (columns, _) = loose_columns(table)?;
    let value = planning.value(&parse_expression(text)?, &columns, AssignmentContext::to(clause, &[]))?;
    check_immutable(&value.expr, "functions in index expression must be marked IMMUTABLE")?;
    Ok((planning.compile(value.expr, &columns)?, value.column.sql_type))
}

/// Whether a stored expression may read a column whose position passes a test.
pub fn reads_column(table: &Table, text: &str, planning: &StatementPlanner, test: &dyn Fn(usize) -> bool) -> bool {
    let bind = |value| planning.bind_stored_value(&value, table);
    let Ok(bound) = parse_expression(text).and_then(bind) else { return true };
    let width = table.schema.columns.len();
    bound.any(
        &mut |part, _| matches!(part.node, ExprKind::Column(column) if column.position < width && test(column.position)),
    )
}

/// Evaluates a constant as a parameter of `sql_type`. No routine runs, so `planning` needs no snapshot.
pub fn constant_of(planning: &StatementPlanner, expr: &ast::Expr, sql_type: &SqlType) -> Result<ScalarValue, SqlError> {
    let not_constant = || SqlError::unsupported(format!("argument {expr} must be a constant"));
    let value = plan_argument(planning, expr, sql_type)?;
    if planning.is_tied_to_statement() {
        return Err(not_constant());
    }

    let value = planning.folded(value)?.ok_or_else(not_constant)?;
    Ok(with_type(value, sql_type)?)
}

/// Compiles any expression without columns as a parameter of `sql_type`.
pub fn compile_argument(
    planning: &StatementPlanner,
    expr: &ast::Expr,
    sql_type: &SqlType,
) -> Result<Arc<dyn PhysicalExpr>, SqlError> {
    planning.compile(plan_argument(planning, expr, sql_type)?, &Arc::new(DFSchema::empty()))
}

fn plan_argument(planning: &StatementPlanner, expr: &ast::Expr, sql_type: &SqlType) -> Result<Expr, SqlError> {
    let column = Column {
        id: ColumnId(0),
        name: "argument".to_owned(),
        sql_type: sql_type.clone(),
        not_null: false,
        default: None,
        modifier: None,
        missing: None,
        collation: None,
    };
    Ok(planning.value(expr, &DFSchema::empty(), AssignmentContext::to(ClauseKind::Argument, &[&column]))?.expr)
}

/// The columns of a table, all of them nullable.
pub fn loose_columns(table: &Table) -> Result<(Arc<DFSchema>, SchemaRef), SqlError> {
    let nullable = |field: &Arc<Field>| field.as_ref().clone().with_nullable(true);
    let fields: Vec<_> = table.schema.arrow().fields().iter().map(nullable).collect();
    let schema = Arc::new(Schema::new(fields));
    let columns = DFSchema::try_from_qualified_schema(TableReference::bare(table.name.as_str()), &schema)?;
    Ok((Arc::new(columns), schema))
}

/// Rejects an expression whose value for one row changes with time.
fn check_immutable(expr: &Expr, message: &str) -> Result<(), SqlError> {
    let changes = |part: &Expr| {
        let Expr::ScalarFunction(call) = part else { return Ok(false) };
        Ok(call.func.signature().volatility == Volatility::Volatile || session::is_known(call.name()))
    };
    if expr.exists(changes)? { Err(SqlError::new(INVALID_OBJECT_DEFINITION, message)) } else { Ok(()) }
}
