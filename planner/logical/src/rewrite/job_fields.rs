//! The fields of `alter_job`, as in `(alter_job(...)).next_start`. A hidden function returns all of them as an array of
//! texts.

use datafusion::sql::sqlparser::ast::{
    AccessExpr, Expr, FunctionArg, FunctionArguments, ObjectName, SelectItem, SetExpr, TableAlias, TableFactor,
};
use meridian_planner_base::error::SqlError;
use meridian_planner_syntax::calls::{Callable, function_name};
use meridian_planner_syntax::name::identifier;
use meridian_planner_syntax::statements::hypertable::argument_expr;
use meridian_planner_syntax::statements::update_delete::{has_query, select};
use meridian_planner_syntax::trees::parse_expression;

use super::sets::are_constant;
use super::{call, hidden};
use crate::set_function::alter_job_columns;

const ALTER_JOB: &str = "alter_job";

pub(super) fn in_expression(expr: &mut Expr) -> Result<(), SqlError> {
    let Expr::CompoundFieldAccess { root, access_chain } = &*expr else { return Ok(()) };
    let (Expr::Nested(record), [AccessExpr::Dot(Expr::Identifier(field))]) = (&**root, access_chain.as_slice()) else {
        return Ok(());
    };
    let Expr::Function(function) = &**record else { return Ok(()) };
    let FunctionArguments::List(list) = &function.args else { return Ok(()) };
    let Some(array) = hidden_call(&function.name, &list.args)? else { return Ok(()) };
    let field = identifier(field);
    let missing = || SqlError::new("42703", format!("could not identify column \"{field}\" in record data type"));
    *expr = parse_expression(&fields().find(|(name, _)| *name == field).ok_or_else(missing)?.1)?;
    if let Expr::Cast { expr: element, .. } = expr
        && let Expr::CompoundFieldAccess { root, .. } = element.as_mut()
    {
        **root = array;
    }
    Ok(())
}

/// Rewrites a call with subqueries as arguments. One with constants is planned as a table.
pub(super) fn in_from(table: &mut TableFactor) -> Result<(), SqlError> {
    let (name, arguments, alias) = match &*table {
        TableFactor::Table { name, args: Some(args), alias, with_ordinality: false, .. } => (name, &args.args, alias),
        TableFactor::Function { name, args, alias, with_ordinality: false, .. } => (name, args, alias),
        _ => return Ok(()),
    };
    let Some(array) = hidden_call(name, arguments)?.filter(|_| !are_constant(arguments)) else { return Ok(()) };
    // A lateral call might also run for rows that WHERE rejects.
    if !has_query(&array) {
        return Err(SqlError::unsupported("alter_job in FROM takes no columns of other tables")
            .with_hint("Call it in the SELECT list."));
    }
    let items: Vec<String> = fields().map(|(name, value)| format!("{value} AS {name}")).collect();
    let row = select(&format!("SELECT {} FROM (SELECT 1 AS _fields) _call", items.join(", ")), None, |row| {
        if let TableFactor::Derived { subquery, .. } = &mut row.from[0].relation
            && let SetExpr::Select(called) = subquery.body.as_mut()
            && let SelectItem::ExprWithAlias { expr, .. } = &mut called.projection[0]
        {
            *expr = array;
        }
    })?;
    let own = TableAlias { explicit: true, name: ALTER_JOB.into(), columns: vec![], at: None };
    *table = TableFactor::Derived {
        lateral: false,
        subquery: Box::new(row),
        alias: alias.clone().or(Some(own)),
        sample: None,
    };
    Ok(())
}

/// The call that returns the array; `None` for other functions.
fn hidden_call(name: &ObjectName, arguments: &[FunctionArg]) -> Result<Option<Expr>, SqlError> {
    let callable = function_name(name).filter(|name| name == ALTER_JOB).and_then(|name| Callable::find(&name));
    let arguments = callable.map(|callable| callable.arguments(arguments)).transpose()?;
    Ok(arguments.map(|all| call(&hidden(ALTER_JOB), all.iter().filter_map(argument_expr).cloned().collect())))
}

/// The name of each field, and the SQL that reads it from the array `_fields`.
fn fields() -> impl Iterator<Item = (&'static str, String)> {
    let columns = alter_job_columns().into_iter().zip(1..);
    columns.map(|((name, sql_type), place)| (name, format!("CAST(_fields[{place}] AS {sql_type})")))
}
