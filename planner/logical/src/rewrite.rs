//! Rewrites a query's syntax tree before DataFusion plans it. Where PostgreSQL and DataFusion interpret the same text
//! differently, the tree is changed so that DataFusion does what PostgreSQL would.

pub(crate) mod aliases;
pub(crate) mod only;
pub mod views;
mod literals;
mod array_query;
mod calls;
mod defined;
mod distinct_on;
mod drops;
mod gaps;
mod gathered;
mod groups;
mod sets;
mod job_fields;
mod intervals;
mod limits;
mod nesting;
mod ordered_texts;
mod rows;
mod shifts;
mod sorted_names;
pub(crate) mod summaries;
mod table_oid;
mod values;
mod volatile;
mod whole_rows;
pub(crate) mod select_lists;
mod similar;
pub mod fixed_times;
pub(crate) mod from;
pub(crate) mod value_types;

use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{
    self, DataType, Expr, Function, FunctionArg, FunctionArgExpr, FunctionArgumentList, FunctionArguments, GroupByExpr,
    Ident, ObjectName, OrderByKind, Query, Select, TableFactor, Value, ValueWithSpan, Visit, VisitMut, VisitorMut,
    WindowType,
};
use meridian_planner_base::error::SqlError;
use meridian_planner_syntax::calls::{Callable, MOVE_TO_TABLESPACE, Shape, function_name};
use meridian_planner_syntax::output_names::{HIDDEN, name_columns, name_select};
use meridian_planner_syntax::trees::{parse_expression, parse_query_text};
use meridian_planner_syntax::walk::WalkMut;

use self::intervals::{give_unit, interval_cast};
use self::literals::{
    as_numeric, cast, is_beyond_numeric, is_negative, is_null, is_number, is_text, is_zero, number, string,
    unwrap_frame, unwrap_number, value,
};
use self::similar::similar_to_regex;
use crate::functions::like_escape::LIKE_ESCAPE;

/// Prefixes of the names of our operators for ANY and ALL of an array.
const ANY: &str = "any ";
const ALL: &str = "all ";

/// Names of our operators for IS [NOT] DISTINCT FROM.
pub(crate) const IS_DISTINCT: &str = "is distinct";
pub(crate) const IS_NOT_DISTINCT: &str = "is not distinct";
/// Names of our operators for a minus and a plus sign before anything but a number.
pub(crate) const NEGATE: &str = "negate";
pub(crate) const AFFIRM: &str = "affirm";

/// The comparison in the name of an operator for ANY or ALL, and whether it is ALL. `None` for other operators.
pub(crate) fn parse_quantified(operator: &str) -> Option<(&str, bool)> {
    let any = operator.strip_prefix(ANY).map(|symbol| (symbol, false));
    any.or_else(|| operator.strip_prefix(ALL).map(|symbol| (symbol, true)))
}

/// Rewrites a query.
pub(crate) fn rewrite_query(query: &Query) -> Result<Query, SqlError> {
    let mut query = query.clone();
    name_columns(&mut query);
    sorted_names::rename_outermost(&mut query);
    run(&mut query)?;
    Ok(query)
}

/// Rewrites an expression outside of a query.
pub(crate) fn rewrite_expression(expr: &Expr) -> Result<Expr, SqlError> {
    let mut expr = expr.clone();
    run(&mut expr)?;
    Ok(expr)
}

fn run(tree: &mut (impl Visit + VisitMut)) -> Result<(), SqlError> {
    nesting::check_nesting(tree)?;
    match tree.walk_mut(&mut Rewriter) {
        ControlFlow::Continue(()) => Ok(()),
        ControlFlow::Break(error) => Err(*error),
    }
}

struct Rewriter;

/// PostgreSQL's functions of which DataFusion's versions return other results. They are refused.
const DIFFERENT: [&str; 2] = ["current_time", "digest"];

/// The name under which a function is planned that no client may call.
fn hidden(name: &str) -> String {
    format!("{HIDDEN}{name}")
}

impl VisitorMut for Rewriter {
    type Break = Box<SqlError>;

    fn pre_visit_query(&mut self, query: &mut Query) -> ControlFlow<Self::Break> {
        flow(drops::check_query(query))?;
        volatile::materialize(query);
        crate::expansion::share_ctes(query);
        flow(values::select_rows(query).and_then(|()| sorted_names::rename_inner(query)))
    }

    fn pre_visit_select(&mut self, select: &mut Select) -> ControlFlow<Self::Break> {
        // First, because column names are derived from the expressions as written.
        name_select(select);
        ordered_texts::gather_as_arrays(select);
        whole_rows::name_columns(select);
        groups::prepare(select);
        flow(
            lift_chunks(select)
                .map(|()| calls::series_to_table(select))
                .and_then(|()| table_oid::provide(select))
                .map(|()| sets::name_values(select)),
        )
    }

    fn pre_visit_table_factor(&mut self, table: &mut TableFactor) -> ControlFlow<Self::Break> {
        if matches!(table, TableFactor::Table { sample: Some(_), .. } | TableFactor::Derived { sample: Some(_), .. }) {
            return flow(Err(SqlError::unsupported("TABLESAMPLE is not supported").with_hint("Filter by random().")));
        }
        flow(defined::in_from(table))?;
        flow(job_fields::in_from(table))?;
        calls::unnest_qualified(table);
        flow(summaries::points_in_from(table))?;
        calls::series_of_columns(table);
        flow(
            rewrite_table_function(table)
                .and_then(|()| sets::in_from(table))
                .and_then(|()| calls::name_function_column(table)),
        )
    }

    fn post_visit_select(&mut self, select: &mut Select) -> ControlFlow<Self::Break> {
        if let GroupByExpr::Expressions(exprs, _) = &mut select.group_by {
            exprs.iter_mut().for_each(unwrap_number);
        }
        if let Some(ast::Distinct::On(exprs)) = &mut select.distinct {
            exprs.iter_mut().for_each(unwrap_number);
        }
        for ast::NamedWindowDefinition(_, definition) in &mut select.named_window {
            if let ast::NamedWindowExpr::WindowSpec(spec) = definition {
                spec.window_frame.iter_mut().for_each(unwrap_frame);
            }
        }
        ControlFlow::Continue(())
    }

    fn post_visit_query(&mut self, query: &mut Query) -> ControlFlow<Self::Break> {
        if let Some(order_by) = &mut query.order_by
            && let OrderByKind::Expressions(exprs) = &mut order_by.kind
        {
            exprs.iter_mut().for_each(|order| unwrap_number(&mut order.expr));
        }
        distinct_on::order_as_sorted(query);
        flow(limits::normalize(query))
    }

    fn pre_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<Self::Break> {
        flow(defined::in_expression(expr))?;
        flow(job_fields::in_expression(expr))?;
        array_query::construct_by_call(expr);
        rows::spell_as_tuples(expr);
        // DataFusion cannot join a subquery without columns.
        if let Expr::Exists { subquery, .. } = expr
            && let ast::SetExpr::Select(select) = subquery.body.as_mut()
            && select.projection.is_empty()
        {
            select.projection.push(ast::SelectItem::UnnamedExpr(number(1)));
        }
        if let Err(error) = gaps::prepare(expr) {
            return ControlFlow::Break(Box::new(error));
        }
        if let Some(case) = shifts::default_as_case(expr) {
            *expr = case;
        }
        match array_query::gather(expr) {
            Ok(Some(gathered)) => *expr = gathered,
            Ok(None) => {}
            Err(error) => return ControlFlow::Break(Box::new(error)),
        }
        // Rows are compared before their parts are visited. A row that is visited by itself is therefore not part of a
        // comparison.
        let rewritten = rows::compare_rows(expr).map(|compared| {
            if let Some(compared) = compared {
                *expr = compared;
            }
        });
        flow(rewritten)
    }

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<Self::Break> {
        flow(rewrite_node(expr))
    }
}

fn flow(result: Result<(), SqlError>) -> ControlFlow<Box<SqlError>> {
    match result {
        Ok(()) => ControlFlow::Continue(()),
        Err(error) => ControlFlow::Break(Box::new(error)),
    }
}

fn rewrite_node(expr: &mut Expr) -> Result<(), SqlError> {
    match expr {
        // PostgreSQL's whole numbers are integer if they fit, else bigint. DataFusion's are all bigint.
        Expr::Value(ValueWithSpan { value: Value::Number(number, _), .. }) if number.parse::<i32>().is_ok() => {
            *expr = cast(expr.clone(), DataType::Integer(None));
        }
        // A literal with more than 38 digits fits no decimal.
        Expr::Value(ValueWithSpan { value: Value::Number(number, _), .. }) if is_beyond_numeric(number) => {
            *expr = as_numeric(string(number.clone()));
        }
        Expr::Function(function) => {
            rewrite_function(function)?;
            if let Some(WindowType::WindowSpec(spec)) = &mut function.over {
                spec.window_frame.iter_mut().for_each(unwrap_frame);
            }
            if let Some(replacement) = replace_call(function) {
                *expr = replacement;
            }
        }
        Expr::BinaryOp { op: op @ ast::BinaryOperator::PGCustomBinaryOperator(_), .. } => *op = named_operator(op)?,
        Expr::Like { pattern, escape_char, .. } | Expr::ILike { pattern, escape_char, .. } => {
            if let Some(escape) = escape_char.take() {
                **pattern = call(LIKE_ESCAPE, vec![(**pattern).clone(), *escape]);
            }
        }
        Expr::Case { conditions, else_result, .. } => {
            let results = conditions.iter_mut().map(|when| &mut when.result).chain(else_result.as_deref_mut());
            leave_untyped(results.collect());
        }
        Expr::CompoundFieldAccess { root, access_chain } => {
            // Only for `(record).field`. In `t.a[1]` the name after the dot is a column.
            if matches!(**root, Expr::Nested(_)) {
                access_chain.iter_mut().for_each(name_field);
            }
            access_chain.iter_mut().for_each(close_slice);
        }
        Expr::AtTimeZone { timestamp, time_zone } => {
            *expr = call("timezone", vec![(**time_zone).clone(), (**timestamp).clone()]);
        }
        Expr::AnyOp { left, compare_op, right, .. } if !matches!(**right, Expr::Subquery(_)) => {
            *expr = quantified(left, compare_op, right, false);
        }
        Expr::AllOp { left, compare_op, right } if !matches!(**right, Expr::Subquery(_)) => {
            *expr = quantified(left, compare_op, right, true);
        }
        Expr::Interval(interval) => {
            if let Some(cast) = interval_cast(interval)? {
                *expr = cast;
            }
        }
        Expr::Cast { expr: text, data_type: data_type @ DataType::Interval { .. }, .. } => give_unit(text, data_type)?,
        Expr::SimilarTo { negated, expr: text, pattern, escape_char } => {
            let regex = similar_pattern(pattern, escape_char.as_deref())?;
            let op = if *negated { ast::BinaryOperator::PGRegexNotMatch } else { ast::BinaryOperator::PGRegexMatch };
            let matched = Expr::BinaryOp { left: text.clone(), op, right: Box::new(string(regex)) };
            *expr = Expr::Nested(Box::new(matched));
        }
        Expr::Value(ValueWithSpan {
            value: Value::SingleQuotedByteStringLiteral(_) | Value::HexStringLiteral(_),
            ..
        }) => {
            return Err(SqlError::unsupported("bit string literals are not supported"));
        }
        Expr::Value(ValueWithSpan { value: Value::UnicodeStringLiteral(text), .. }) => {
            *expr = string(std::mem::take(text));
        }
        Expr::IsDistinctFrom(left, right) => *expr = operated(left, IS_DISTINCT, right),
        Expr::IsNotDistinctFrom(left, right) => *expr = operated(left, IS_NOT_DISTINCT, right),
        Expr::Collate { expr: inner, collation } => {
            *expr = collated(inner, collation)?;
        }
        Expr::Substring { expr: text, substring_from: Some(pattern), substring_for: None, .. } if is_text(pattern) => {
            *expr = call("substring_matching", vec![(**text).clone(), (**pattern).clone()]);
        }
        Expr::InSubquery { expr: row, .. } => rows::row_of_subquery(row),
        Expr::Tuple(_) => return Err(rows::unsupported()),
        Expr::UnaryOp { op: op @ (ast::UnaryOperator::Minus | ast::UnaryOperator::Plus), expr: inner }
            if !is_number(inner) =>
        {
            let name = if *op == ast::UnaryOperator::Minus { NEGATE } else { AFFIRM };
            *expr = operated(&value(Value::Null), name, inner);
        }
        Expr::BinaryOp { left, op: ast::BinaryOperator::PGExp, right } => {
            *expr = call("power", vec![(**left).clone(), (**right).clone()]);
        }
        Expr::UnaryOp { op, expr: inner } => {
            if let Some(function) = operator_function(*op)? {
                *expr = call(function, vec![(**inner).clone()]);
            }
        }
        _ => {}
    }
    Ok(())
}

/// The expression that stands for a call which DataFusion lacks or answers differently.
fn replace_call(function: &Function) -> Option<Expr> {
    modulo(function)
        .or_else(|| number_of_row(function))
        .or_else(|| calls::age_today(function))
        .or_else(|| calls::series_in_rows(function))
        .or_else(|| calls::rounded_clock(function))
        .or_else(|| array_query::in_rows(function))
        .or_else(|| gathered::in_words_of_arrays(function))
        .or_else(|| sets::in_select_list(function))
}

/// Converts the field's name in `(record).field` to a text, as DataFusion expects it.
fn name_field(access: &mut ast::AccessExpr) {
    if let ast::AccessExpr::Dot(field) = access
        && let Expr::Identifier(name) = field
    {
        *field = string(if name.quote_style.is_some() { name.value.clone() } else { name.value.to_lowercase() });
    }
}

/// Converts the form `OPERATOR(pg_catalog.~)` to `~`.
fn named_operator(op: &ast::BinaryOperator) -> Result<ast::BinaryOperator, SqlError> {
    let ast::BinaryOperator::PGCustomBinaryOperator(parts) = op else { return Ok(op.clone()) };
    let missing = || SqlError::new("42883", format!("operator does not exist: {}", parts.join(".")));
    let symbol = match parts.as_slice() {
        [symbol] => symbol,
        [schema, symbol] if schema.eq_ignore_ascii_case("pg_catalog") => symbol,
        _ => return Err(missing()),
    };
    match parse_expression(&format!("a {symbol} b")) {
        Ok(Expr::BinaryOp { op, .. }) => Ok(op),
        _ => Err(missing()),
    }
}

/// Applies one of our own operators, which are planned by the types of their operands.
fn operated(left: &Expr, name: &str, right: &Expr) -> Expr {
    let op = ast::BinaryOperator::Custom(name.to_owned());
    Expr::Nested(Box::new(Expr::BinaryOp { left: Box::new(left.clone()), op, right: Box::new(right.clone()) }))
}

/// Marks untyped texts among the results of a CASE. Otherwise DataFusion would take the CASE for a text, and choose the
/// functions around it by that type.
fn leave_untyped(results: Vec<&mut Expr>) {
    if results.iter().all(|result| is_text(result) || is_null(result)) {
        return;
    }
    for result in results.into_iter().filter(|result| is_text(result)) {
        *result = call(&hidden("untyped"), vec![result.clone()]);
    }
}

/// Adds the omitted bounds of a slice.
fn close_slice(access: &mut ast::AccessExpr) {
    let ast::AccessExpr::Subscript(ast::Subscript::Slice { lower_bound, upper_bound, .. }) = access else { return };
    lower_bound.get_or_insert_with(|| number(1));
    upper_bound.get_or_insert_with(|| number(i32::MAX as u64));
}

/// Removes COLLATE for collations that compare texts byte by byte, which is our only order.
fn collated(expr: &Expr, collation: &ObjectName) -> Result<Expr, SqlError> {
    let name = collation.0.last().and_then(|part| part.as_ident()).map(|name| name.value.clone()).unwrap_or_default();
    if ["C", "POSIX", "default", "ucs_basic"].contains(&name.as_str()) {
        return Ok(expr.clone());
    }
    Err(SqlError::unsupported(format!("COLLATE \"{name}\" is not supported"))
        .with_hint("Texts are ordered by their bytes, as with COLLATE \"C\"."))
}

/// The function that implements a unary operator; `None` if DataFusion has the operator.
fn operator_function(op: ast::UnaryOperator) -> Result<Option<&'static str>, SqlError> {
    use ast::UnaryOperator::{BitwiseNot, Minus, Not, PGAbs, PGCubeRoot, PGSquareRoot, Plus};
    match op {
        Plus | Minus | Not => Ok(None),
        BitwiseNot => Ok(Some("bitwise_not")),
        PGAbs => Ok(Some("abs")),
        PGSquareRoot => Ok(Some("sqrt")),
        PGCubeRoot => Ok(Some("cbrt")),
        other => Err(SqlError::unsupported(format!("operator {other} is not supported"))),
    }
}

fn rewrite_function(function: &mut Function) -> Result<(), SqlError> {
    if function.name.0.len() == 2
        && let Some(schema) = function.name.0[0].as_ident()
        && ["pg_catalog", "public", "timescaledb", "toolkit_experimental"]
            .contains(&schema.value.to_ascii_lowercase().as_str())
    {
        function.name.0.remove(0);
    }
    if let Some(callable) = function_name(&function.name).and_then(|name| Callable::find(&name)) {
        let is_to_tablespace = callable.name == MOVE_TO_TABLESPACE.name && function.name.0.len() == 1;
        function.name.0.drain(..function.name.0.len() - 1);
        return rewrite_call(function, if is_to_tablespace { &MOVE_TO_TABLESPACE } else { callable });
    }
    let name = match function.name.0.as_slice() {
        [part] => part.as_ident().map(|name| name.value.to_ascii_lowercase()).unwrap_or_default(),
        _ => return Ok(()),
    };
    calls::place_arguments(&name, function)?;
    if DIFFERENT.contains(&name.as_str()) {
        return Err(SqlError::unsupported(format!("function {name} is not supported yet")));
    }
    if matches!(name.as_str(), "round" | "trunc")
        && let FunctionArguments::List(list) = &mut function.args
        && let [
            FunctionArg::Unnamed(FunctionArgExpr::Expr(number)),
            FunctionArg::Unnamed(FunctionArgExpr::Expr(digits)),
        ] = list.args.as_mut_slice()
    {
        calls::round_as_numeric(number);
        // The number of digits must be a plain literal, since it determines the type of the result.
        match digits {
            Expr::UnaryOp { op: ast::UnaryOperator::Minus, expr } => unwrap_number(expr),
            digits => unwrap_number(digits),
        }
    }
    if matches!(name.as_str(), "greatest" | "least" | "nullif")
        && let FunctionArguments::List(list) = &mut function.args
    {
        let arguments = list.args.iter_mut().filter_map(|argument| match argument {
            FunctionArg::Unnamed(FunctionArgExpr::Expr(expr)) => Some(expr),
            _ => None,
        });
        leave_untyped(arguments.collect());
    }
    const OF_ROWS: [&str; 6] = ["first_value", "lag", "last_value", "lead", "nth_value", "ntile"];
    if OF_ROWS.contains(&name.as_str())
        && matches!(&function.args, FunctionArguments::List(list) if list.args.is_empty())
    {
        return Err(SqlError::new("42883", format!("function {name}() does not exist")));
    }
    if name == "nth_value"
        && let FunctionArguments::List(list) = &function.args
        && let [_, FunctionArg::Unnamed(FunctionArgExpr::Expr(place))] = list.args.as_slice()
        && (is_negative(place) || is_zero(place))
    {
        return Err(SqlError::new("22016", "argument of nth_value must be greater than zero"));
    }
    if let Some(name) = summaries::accessor_of(function) {
        function.name = ObjectName::from(vec![Ident::new(hidden(name))]);
        return Ok(());
    }
    gathered::sort_distinct(function);
    if let Some(name) = postgres_name(&name) {
        function.name = ObjectName::from(vec![Ident::new(name)]);
    }
    Ok(())
}

/// Our name of a function that PostgreSQL calls differently.
fn postgres_name(name: &str) -> Option<String> {
    let known = match name {
        "every" => "bool_and",
        "variance" => "var_samp",
        "stddev" => "stddev_samp",
        "array_cat" => "array_concat",
        "jsonb_object_field" => "jsonb_extract_path",
        "jsonb_object_field_text" => "jsonb_extract_path_text",
        // json and jsonb are one type here.
        "to_json" | "array_to_json" | "row_to_json" => "to_jsonb",
        name => {
            let rest = name.strip_prefix("json_").filter(|rest| OF_JSON.contains(rest))?;
            return Some(format!("jsonb_{rest}"));
        }
    };
    Some(known.to_owned())
}

/// Functions of json, without their prefix, that are mapped to the same function of jsonb.
const OF_JSON: [&str; 8] = [
    "array_length",
    "build_array",
    "build_object",
    "extract_path",
    "extract_path_text",
    "object",
    "strip_nulls",
    "typeof",
];

/// Rewrites a function call in an expression, so that all arguments are given by position.
fn rewrite_call(function: &mut Function, callable: &Callable) -> Result<(), SqlError> {
    let FunctionArguments::List(list) = &mut function.args else { return Ok(()) };
    let name = &function.name;
    match callable.shape {
        Shape::Scalar | Shape::Record => list.args = callable.arguments(&list.args)?,
        Shape::SetOfScalars if callable.name == "drop_chunks" || !sets::is_table(callable.name, &list.args) => {
            list.args = callable.arguments(&list.args)?
        }
        Shape::Procedure => {
            let types = vec!["unknown"; list.args.len()].join(", ");
            return Err(SqlError::new("42809", format!("{name}({types}) is a procedure"))
                .with_hint("To call a procedure, use CALL."));
        }
        Shape::SetOfScalars | Shape::Table => {
            return Err(SqlError::unsupported(format!("{name} returns rows, which is not supported here"))
                .with_hint(format!("SELECT * FROM {name}(...).")));
        }
    }
    Ok(())
}

/// Rewrites a function in FROM, so that all arguments are given by position.
fn rewrite_table_function(table: &mut TableFactor) -> Result<(), SqlError> {
    let (name, args, alias) = match table {
        TableFactor::Table { name, args: Some(args), alias, .. } => (name, &mut args.args, alias),
        TableFactor::Function { name, args, alias, .. } => (name, args, alias),
        _ => return Ok(()),
    };
    let Some(callable) = function_name(name).and_then(|name| Callable::find(&name)) else { return Ok(()) };
    if matches!(callable.shape, Shape::SetOfScalars | Shape::Table | Shape::Record) {
        *args = callable.arguments(args)?;
        *name = ObjectName::from(vec![Ident::new(callable.name)]);
        callable.name_columns(alias);
    }
    Ok(())
}

/// Rewrites `SELECT compress_chunk(show_chunks('t'))`: the call of `show_chunks` moves to FROM.
fn lift_chunks(select: &mut Select) -> Result<(), SqlError> {
    let mut lift = Lift { calls: Vec::new(), is_by_row: !select.from.is_empty() || select.selection.is_some() };
    for item in &mut select.projection {
        if let ast::SelectItem::UnnamedExpr(expr) | ast::SelectItem::ExprWithAlias { expr, .. } = item {
            // The visitor never breaks off.
            let _ = expr.walk_mut(&mut lift);
        }
    }
    let call = match lift.calls.as_slice() {
        [] => return Ok(()),
        [call] => call,
        _ => return Err(SqlError::unsupported("several calls of show_chunks in one SELECT list are not supported")),
    };
    if select
        .projection
        .iter()
        .any(|item| matches!(item, ast::SelectItem::Wildcard(_) | ast::SelectItem::QualifiedWildcard(..)))
    {
        return Err(SqlError::unsupported("show_chunks beside * is not supported").with_hint("Call it in FROM."));
    }
    let text = format!("SELECT 1 FROM {call} AS \"{HIDDEN}chunks\"");
    let query = parse_query_text(&text)?;
    if let ast::SetExpr::Select(lifted) = query.body.as_ref() {
        select.from.extend(lifted.from.iter().cloned());
    }
    Ok(())
}

/// Removes calls of `show_chunks` from expressions, and collects them.
struct Lift {
    /// Whether the query may have no row, and then must drop no chunks.
    is_by_row: bool,
    calls: Vec<String>,
}

impl VisitorMut for Lift {
    type Break = ();

    fn pre_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<()> {
        let Expr::Function(function) = expr else { return ControlFlow::Continue(()) };
        let callable = function_name(&function.name).and_then(|name| Callable::find(&name));
        let callable = callable.filter(|of| !self.is_by_row || of.name != "drop_chunks");
        let FunctionArguments::List(list) = &function.args else { return ControlFlow::Continue(()) };
        if callable.is_some_and(|of| of.shape == Shape::SetOfScalars && sets::is_table(of.name, &list.args)) {
            self.calls.push(function.to_string());
            *expr = Expr::Identifier(Ident::with_quote('"', format!("{HIDDEN}chunks")));
        }
        ControlFlow::Continue(())
    }
}

/// ANY or ALL of an array as one of our own operators, which are planned by the types of their operands.
fn quantified(left: &Expr, op: &ast::BinaryOperator, right: &Expr, all: bool) -> Expr {
    operated(left, &format!("{}{op}", if all { ALL } else { ANY }), right)
}

/// Casts the results of counting functions to PostgreSQL's types. DataFusion's are unsigned.
fn number_of_row(function: &Function) -> Option<Expr> {
    let data_type = match function.name.0.last()?.as_ident()?.value.to_ascii_lowercase().as_str() {
        "row_number" | "rank" | "dense_rank" if function.over.is_some() => DataType::BigInt(None),
        "ntile" if function.over.is_some() => DataType::Integer(None),
        "array_position" | "array_ndims" => DataType::Integer(None),
        _ => return None,
    };
    Some(cast(Expr::Function(function.clone()), data_type))
}

/// Rewrites `mod(a, b)` to `a % b`.
fn modulo(function: &Function) -> Option<Expr> {
    let FunctionArguments::List(list) = &function.args else { return None };
    if !function.name.0.last()?.as_ident()?.value.eq_ignore_ascii_case("mod") {
        return None;
    }
    let [FunctionArg::Unnamed(FunctionArgExpr::Expr(left)), FunctionArg::Unnamed(FunctionArgExpr::Expr(right))] =
        list.args.as_slice()
    else {
        return None;
    };
    let nested = |expr: &Expr| Box::new(Expr::Nested(Box::new(expr.clone())));
    let remainder = Expr::BinaryOp { left: nested(left), op: ast::BinaryOperator::Modulo, right: nested(right) };
    Some(Expr::Nested(Box::new(remainder)))
}

fn similar_pattern(pattern: &Expr, escape: Option<&Expr>) -> Result<String, SqlError> {
    let literal = |expr: &Expr| match expr {
        Expr::Value(value) => match &value.value {
            Value::SingleQuotedString(text) | Value::EscapedStringLiteral(text) => Some(text.clone()),
            _ => None,
        },
        _ => None,
    };
    let escape = match escape.map(literal) {
        None => Some('\\'),
        Some(Some(text)) if text.chars().count() <= 1 => text.chars().next(),
        Some(_) => {
            return Err(SqlError::new("22019", "invalid escape string")
                .with_hint("Escape string must be empty or one character."));
        }
    };
    match literal(pattern) {
        Some(pattern) => similar_to_regex(&pattern, escape),
        None => Err(SqlError::unsupported("SIMILAR TO with a pattern that is not a constant is not supported")),
    }
}

pub(crate) fn call(name: &str, arguments: Vec<Expr>) -> Expr {
    let args = arguments.into_iter().map(|expr| FunctionArg::Unnamed(FunctionArgExpr::Expr(expr))).collect();
    Expr::Function(Function {
        name: ObjectName::from(vec![Ident::new(name)]),
        uses_odbc_syntax: false,
        parameters: FunctionArguments::None,
        args: FunctionArguments::List(FunctionArgumentList { duplicate_treatment: None, args, clauses: vec![] }),
        filter: None,
        null_treatment: None,
        over: None,
        within_group: vec![],
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use meridian_planner_syntax::trees::{parse_expression, parse_query_text};

    fn check(sql: &str, expected: &str) {
        assert_eq!(rewrite_expression(&parse_expression(sql).unwrap()).unwrap().to_string(), expected);
    }

    #[test]
    fn expressions_are_put_in_datafusions_words() {
        check("a + 1", "a + CAST(1 AS INTEGER)");
        check("3000000000", "3000000000");
        check("INTERVAL '90' MINUTE", "CAST('90 minute' AS INTERVAL MINUTE)");
        check("t AT TIME ZONE 'UTC'", "timezone('UTC', t)");
        check("pg_catalog.version()", "version()");
        check("(r).X", "(r).'x'");
        check("t.a[i]", "t.a[i]");
        check("mod(a, b)", "((a) % (b))");
        check("round(a, -2)", "round(a, -2)");
        check("row_number() OVER ()", "CAST(row_number() OVER () AS BIGINT)");
        check("a SIMILAR TO '(b|c)%'", "(a ~ '^(?:(?:b|c).*)$')");
    }

    #[test]
    fn positions_and_counts_stay_numbers() {
        let query =
            parse_query_text("SELECT a, 1 FROM t GROUP BY 1 ORDER BY 2 OFFSET 3 FETCH FIRST 5 ROWS ONLY").unwrap();
        let text = rewrite_query(&query).unwrap().to_string();
        assert_eq!(text, "SELECT a, CAST(1 AS INTEGER) AS \"?column?\" FROM t GROUP BY 1 ORDER BY 2 LIMIT 5 OFFSET 3");
    }

    #[test]
    fn distinct_on_is_put_in_the_order_of_order_by() {
        let check = |on: &str, order: &str, expected: &str| {
            let query = parse_query_text(&format!("SELECT DISTINCT ON ({on}) a FROM t ORDER BY {order}")).unwrap();
            let text = rewrite_query(&query).unwrap().to_string();
            assert_eq!(text, format!("SELECT DISTINCT ON ({expected}"));
        };
        check("a, b, c", "c DESC, a, b, d", "c, a, b) a FROM t ORDER BY c DESC, a, b, d");
        check("a, upper(b)", "upper(b) DESC", "upper(b), a) a FROM t ORDER BY upper(b) DESC, a");
        check("a, b", "b, c", "b, a) a FROM t ORDER BY b, c");
        check("1, b", "b, 1", "b, a) a FROM t ORDER BY b, a");
        check("a, b", "c, b", "a, b) a FROM t ORDER BY c, b");
    }

    #[test]
    fn chunks_in_a_select_list_are_read_from_a_table() {
        let check = |sql: &str, expected: &str| {
            let text = rewrite_query(&parse_query_text(sql).unwrap()).unwrap().to_string();
            assert_eq!(text.replace(HIDDEN, "%"), expected, "{sql}");
        };
        check(
            "SELECT c FROM public.Show_Chunks('t', newer_than => '5') c",
            "SELECT c FROM show_chunks('t', NULL, '5', NULL, NULL) c (c)",
        );
        check(
            "SELECT compress_chunk(show_chunks('t'), if_not_compressed => true)",
            "SELECT compress_chunk(\"%chunks\", true) AS \"compress_chunk\" \
             FROM show_chunks('t', NULL, NULL, NULL, NULL) AS \"%chunks\" (\"%chunks\")",
        );
        let refused = |sql: &str| rewrite_query(&parse_query_text(sql).unwrap()).unwrap_err();
        assert_eq!(refused("SELECT recompress_chunk('c')").message, "recompress_chunk(unknown) is a procedure");
        assert_eq!(refused("SELECT chunk_compression_stats('t')").sqlstate, "0A000");
        assert_eq!(refused("SELECT * FROM show_chunks()").message, "function show_chunks() does not exist");
    }

    #[test]
    fn functions_that_mean_something_else_are_refused() {
        let error = rewrite_expression(&parse_expression("digest(a, 'md5')").unwrap()).unwrap_err();
        assert_eq!(error.sqlstate, "0A000");
    }
}
