//! Rewrites function calls: named arguments become positional, and set-returning functions become tables.

use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{
    BinaryOperator, DataType, Expr, Function, FunctionArg, FunctionArgExpr, FunctionArgOperator, FunctionArgumentList,
    FunctionArguments, Ident, ObjectName, Select, SelectItem, TableAlias, TableAliasColumnDef, TableFactor,
    TableFunctionArgs, TableWithJoins, TimezoneInfo, Value, ValueWithSpan,
};
use meridian_planner_base::error::SqlError;
use meridian_planner_syntax::calls::Callable;
use meridian_planner_syntax::routines::calls::is_bound;
use meridian_planner_syntax::walk::visit_expressions;

use super::call;
use super::literals::{cast, number, unwrap_number, value};
use crate::functions::series_list::SERIES_LIST;

/// Names of `time_bucket`'s arguments, in the order of its longest form.
const TIME_BUCKET: [&str; 5] = ["bucket_width", "ts", "timezone", "origin", "offset"];

/// A function in FROM whose column is named after the function's alias.
const SERIES: &str = "generate_series";

/// Names of `make_interval`'s arguments, in their order.
const INTERVAL_PARTS: [&str; 7] = ["years", "months", "weeks", "days", "hours", "mins", "secs"];

/// Replaces named arguments by positional ones.
pub(super) fn place_arguments(name: &str, function: &mut Function) -> Result<(), SqlError> {
    let FunctionArguments::List(list) = &mut function.args else { return Ok(()) };
    name_assigned(list);
    if list.args.iter().all(|argument| matches!(argument, FunctionArg::Unnamed(_))) {
        return Ok(());
    }
    list.args = match name {
        "make_interval" => {
            // Missing arguments are 0.
            let zero = || cast(number(0), DataType::Integer(None));
            let parts = by_place(name, list, &INTERVAL_PARTS)?;
            placed(parts.into_iter().map(|part| part.unwrap_or_else(zero)))
        }
        "time_bucket" => placed(positional(by_place(name, list, &TIME_BUCKET)?)?),
        _ => return Err(SqlError::unsupported(format!("named arguments of function {name} are not supported"))),
    };
    Ok(())
}

/// Names arguments such as `start := a`, which sqlparser reads as an operator.
pub(super) fn name_assigned(list: &mut FunctionArgumentList) {
    for argument in &mut list.args {
        if let FunctionArg::Unnamed(FunctionArgExpr::Expr(Expr::BinaryOp {
            left,
            op: BinaryOperator::Assignment,
            right,
        })) = argument
            && let Expr::Identifier(name) = left.as_ref()
        {
            let (name, arg) = (name.clone(), FunctionArgExpr::Expr((**right).clone()));
            *argument = FunctionArg::Named { name, arg, operator: FunctionArgOperator::Assignment };
        }
    }
}

/// Takes the arguments out of a call, in the order of the function's `names`.
pub(super) fn by_place<const N: usize>(
    function: &str,
    list: &mut FunctionArgumentList,
    names: &[&str; N],
) -> Result<[Option<Expr>; N], SqlError> {
    let mut places: [Option<Expr>; N] = [const { None }; N];
    let mut is_named = false;
    for (index, argument) in std::mem::take(&mut list.args).into_iter().enumerate() {
        let name = argument_name(&argument);
        if is_named && name.is_none() {
            return Err(SqlError::new("42601", "positional argument cannot follow named argument"));
        }
        is_named = name.is_some();
        let place = name.map_or(Some(index), |name| names.iter().position(|known| *known == name));
        let (FunctionArg::Unnamed(FunctionArgExpr::Expr(expr))
        | FunctionArg::Named { arg: FunctionArgExpr::Expr(expr), .. }
        | FunctionArg::ExprNamed { arg: FunctionArgExpr::Expr(expr), .. }) = argument
        else {
            return Err(no_such_form(function));
        };
        match place.and_then(|place| places.get_mut(place)) {
            Some(place) if place.is_none() => *place = Some(expr),
            _ => return Err(no_such_form(function)),
        }
    }
    Ok(places)
}

/// The name of a named argument, in lower case.
pub(super) fn argument_name(argument: &FunctionArg) -> Option<String> {
    match argument {
        FunctionArg::Unnamed(_) => None,
        FunctionArg::Named { name, .. } | FunctionArg::ExprNamed { name: Expr::Identifier(name), .. } => {
            Some(name.value.to_ascii_lowercase())
        }
        FunctionArg::ExprNamed { .. } => Some(String::new()),
    }
}

pub(super) fn placed(arguments: impl IntoIterator<Item = Expr>) -> Vec<FunctionArg> {
    arguments.into_iter().map(|expr| FunctionArg::Unnamed(FunctionArgExpr::Expr(expr))).collect()
}

fn no_such_form(function: &str) -> SqlError {
    SqlError::new("42883", format!("function {function} does not exist with these arguments"))
        .with_hint("No function matches the given name and argument types. You might need to add explicit type casts.")
}

/// Arguments of the form of `time_bucket` that fits. Only the form with a time zone accepts both an origin and an
/// offset.
fn positional(places: [Option<Expr>; 5]) -> Result<Vec<Expr>, SqlError> {
    let [Some(width), Some(time), timezone, origin, offset] = places else { return Err(no_such_form("time_bucket")) };
    let null = || value(Value::Null);
    Ok(match (timezone, origin, offset) {
        (Some(zone), None, None) => vec![width, time, zone],
        (Some(zone), origin, offset) => {
            vec![width, time, zone, origin.unwrap_or_else(null), offset.unwrap_or_else(null)]
        }
        (None, Some(_), Some(_)) => return Err(no_such_form("time_bucket")),
        (None, Some(origin), None) => {
            let timestamptz = DataType::Timestamp(None, TimezoneInfo::Tz);
            vec![width, time, typed(origin, timestamptz)]
        }
        (None, None, Some(offset)) => {
            vec![width, time, typed(offset, DataType::Interval { fields: None, precision: None })]
        }
        (None, None, None) => vec![width, time],
    })
}

/// Adds a cast to an untyped literal, which would otherwise be read as a time zone.
fn typed(expr: Expr, data_type: DataType) -> Expr {
    match &expr {
        Expr::Value(ValueWithSpan {
            value: Value::SingleQuotedString(_) | Value::EscapedStringLiteral(_) | Value::DollarQuotedString(_),
            ..
        }) => cast(expr, data_type),
        _ => expr,
    }
}

/// Rewrites `age(time)`, which counts from the beginning of the current day.
pub(super) fn age_today(function: &Function) -> Option<Expr> {
    let FunctionArguments::List(list) = &function.args else { return None };
    let [FunctionArg::Unnamed(FunctionArgExpr::Expr(time))] = list.args.as_slice() else { return None };
    let today = call("current_date", vec![]);
    (function_name(&function.name)? == "age").then(|| call("age", vec![today, time.clone()]))
}

/// Rewrites `current_timestamp(3)`, which rounds to that number of digits.
pub(super) fn rounded_clock(function: &Function) -> Option<Expr> {
    let FunctionArguments::List(list) = &function.args else { return None };
    let [FunctionArg::Unnamed(FunctionArgExpr::Expr(digits))] = list.args.as_slice() else { return None };
    let mut digits = digits.clone();
    unwrap_number(&mut digits);
    let Expr::Value(ValueWithSpan { value: Value::Number(digits, _), .. }) = digits else { return None };
    let digits = Some(digits.parse().ok()?);
    let name = function_name(&function.name)?;
    let data_type = match name.as_str() {
        "current_timestamp" => DataType::Timestamp(digits, TimezoneInfo::Tz),
        "localtimestamp" => DataType::Timestamp(digits, TimezoneInfo::None),
        "localtime" => DataType::Time(digits, TimezoneInfo::None),
        _ => return None,
    };
    Some(cast(call(&name, vec![]), data_type))
}

/// Rewrites `FROM pg_catalog.unnest(a)`. sqlparser recognizes UNNEST only without a schema.
pub(super) fn unnest_qualified(table: &mut TableFactor) {
    let TableFactor::Table { name, alias, args: Some(args), with_ordinality, .. } = table else { return };
    if name.0.len() < 2 || function_name(name).is_none_or(|name| name != "unnest") {
        return;
    }
    let expr = |argument: &FunctionArg| match argument {
        FunctionArg::Unnamed(FunctionArgExpr::Expr(expr)) => Some(expr.clone()),
        _ => None,
    };
    if let Some(array_exprs) = args.args.iter().map(expr).collect() {
        let (alias, with_ordinality) = (alias.take(), *with_ordinality);
        *table =
            TableFactor::UNNEST { alias, array_exprs, with_offset: false, with_offset_alias: None, with_ordinality };
    }
}

/// Rewrites `FROM generate_series(1, t.n)`. If the bounds are columns, each row has a series of its own.
pub(super) fn series_of_columns(table: &mut TableFactor) {
    let TableFactor::Table { name, alias, args: Some(args), with_ordinality, .. } = table else { return };
    let names_columns = visit_expressions(&args.args, |expr| match expr {
        Expr::Identifier(_) | Expr::CompoundIdentifier(_) => ControlFlow::Break(()),
        call if is_bound(call) => ControlFlow::Break(()),
        _ => ControlFlow::Continue(()),
    });
    if names_columns.is_continue() || function_name(name).is_none_or(|name| name != SERIES) {
        return;
    }
    name_column(alias, SERIES);
    let mut list = call(SERIES_LIST, vec![]);
    if let Expr::Function(Function { args: FunctionArguments::List(given), .. }) = &mut list {
        given.args.clone_from(&args.args);
    }
    let (alias, with_ordinality, array_exprs) = (alias.take(), *with_ordinality, vec![list]);
    *table = TableFactor::UNNEST { alias, array_exprs, with_offset: false, with_offset_alias: None, with_ordinality };
}

/// Names the column of a function in FROM after the function's alias, or after the function.
pub(super) fn name_function_column(table: &mut TableFactor) -> Result<(), SqlError> {
    let unsupported = || SqlError::unsupported("WITH ORDINALITY is not supported");
    match table {
        TableFactor::Table { name, args: Some(_), alias, with_ordinality, .. } => {
            if *with_ordinality {
                return Err(unsupported());
            }
            let Some(function) = function_name(name) else { return Ok(()) };
            *name = ObjectName::from(vec![Ident::new(function.clone())]);
            // Functions with several columns name them themselves.
            if !has_columns(&function) {
                name_column(alias, &function);
            }
        }
        TableFactor::Function { name, alias, .. } => {
            if let Some(function) = function_name(name).filter(|function| !has_columns(function)) {
                *name = ObjectName::from(vec![Ident::new(function.clone())]);
                name_column(alias, &function);
            }
        }
        TableFactor::UNNEST { array_exprs, alias, with_ordinality, .. } => {
            if *with_ordinality {
                return Err(unsupported());
            }
            if array_exprs.len() == 1 {
                name_column(alias, "unnest");
            }
        }
        _ => {}
    }
    Ok(())
}

fn has_columns(function: &str) -> bool {
    function == "pg_get_keywords" || Callable::find(function).is_some()
}

/// The function's name in lower case, without the schema `pg_catalog`.
fn function_name(name: &ObjectName) -> Option<String> {
    let parts = match name.0.as_slice() {
        [schema, rest @ ..] if schema.as_ident().is_some_and(|s| s.value.eq_ignore_ascii_case("pg_catalog")) => rest,
        parts => parts,
    };
    match parts {
        [name] => name.as_ident().map(|name| match name.quote_style {
            Some(_) => name.value.clone(),
            None => name.value.to_lowercase(),
        }),
        _ => None,
    }
}

fn name_column(alias: &mut Option<TableAlias>, function: &str) {
    let alias = alias.get_or_insert_with(|| TableAlias {
        explicit: true,
        name: Ident::new(function),
        columns: vec![],
        at: None,
    });
    if alias.columns.is_empty() {
        alias.columns.push(TableAliasColumnDef { name: alias.name.clone(), data_type: None });
    }
}

/// Rewrites `SELECT generate_series(...)` without FROM, so that the series is read as a table.
pub(super) fn series_to_table(select: &mut Select) {
    let ([item], []) = (select.projection.as_mut_slice(), select.from.as_slice()) else { return };
    let (SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. }) = item else { return };
    let Some(args) = series_call(expr) else { return };
    let table = TableFactor::Table {
        name: ObjectName::from(vec![Ident::new(SERIES)]),
        alias: None,
        args: Some(TableFunctionArgs { args, settings: None }),
        with_hints: vec![],
        version: None,
        with_ordinality: false,
        partitions: vec![],
        json_path: None,
        sample: None,
        index_hints: vec![],
    };
    *expr = Expr::Identifier(Ident::new(SERIES));
    select.from = vec![TableWithJoins { relation: table, joins: vec![] }];
}

/// Rewrites `generate_series` in a select list beside other columns or FROM: each row has a series of its own.
pub(super) fn series_in_rows(function: &Function) -> Option<Expr> {
    function_name(&function.name).filter(|name| name == SERIES)?;
    let list = Function { name: ObjectName::from(vec![Ident::new(SERIES_LIST)]), ..function.clone() };
    Some(call("unnest", vec![Expr::Function(list)]))
}

/// Casts the first argument of `round(stddev(v), 2)` and its like to numeric. PostgreSQL's versions of these functions
/// return a numeric for exact numbers. Ours return double precision, which cannot be rounded to digits.
pub(super) fn round_as_numeric(number: &mut Expr) {
    const INEXACT: [&str; 10] =
        ["exp", "ln", "log", "log10", "pow", "power", "stddev_pop", "stddev_samp", "var_pop", "var_samp"];
    let search = visit_expressions(number, |expr| match expr {
        Expr::Function(function)
            if function_name(&function.name).is_some_and(|name| INEXACT.contains(&name.as_str())) =>
        {
            ControlFlow::Break(())
        }
        _ => ControlFlow::Continue(()),
    });
    if search.is_break() {
        *number = super::as_numeric(number.clone());
    }
}

fn series_call(expr: &Expr) -> Option<Vec<FunctionArg>> {
    match expr {
        Expr::Function(Function { name, args: FunctionArguments::List(list), over: None, .. })
            if function_name(name).is_some_and(|name| name == SERIES) =>
        {
            Some(list.args.clone())
        }
        _ => None,
    }
}
