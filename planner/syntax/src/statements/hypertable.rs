//! Calls that turn a table into a hypertable, `create_hypertable` and `create_distributed_hypertable`, and those that
//! change its dimensions, `add_dimension` and `set_number_partitions`. Arguments may be
//! positional or named, in the classic form or in the one with `by_range` and `by_hash`. The calls are found in a
//! SELECT before anything is planned.

use meridian_pgtypes::parse_interval;
use meridian_planner_base::error::SqlError;
use meridian_proto::sqlstate::{
    DATETIME_FIELD_OVERFLOW, FEATURE_NOT_SUPPORTED, INVALID_PARAMETER_VALUE, SYNTAX_ERROR, UNDEFINED_FUNCTION,
};
use meridian_proto::time::US_PER_DAY;
use sqlparser::ast::{
    self, CastKind, Expr, Function, FunctionArg, FunctionArgExpr, FunctionArguments, SelectItem, SetExpr, TableFactor,
    Value,
};

use super::constraints::columns_in;
use crate::name::Name;
use crate::printing::sql_text;
use crate::statement::{ChunkInterval, ComputedCall, HypertableCall, Partitioning, SpaceCall, Statement};
use crate::trees::has_aggregate_clause;

const CLASSIC: [&str; 17] = [
    "relation",
    "time_column_name",
    "partitioning_column",
    "number_partitions",
    "associated_schema_name",
    "associated_table_prefix",
    "chunk_time_interval",
    "create_default_indexes",
    "if_not_exists",
    "partitioning_func",
    "migrate_data",
    "chunk_target_size",
    "chunk_sizing_func",
    "time_partitioning_func",
    "replication_factor",
    "data_nodes",
    "distributed",
];
const NEW_DIMENSION: [&str; 6] =
    ["hypertable", "column_name", "number_partitions", "chunk_time_interval", "partitioning_func", "if_not_exists"];
const GENERALIZED_DIMENSION: [&str; 3] = ["hypertable", "dimension", "if_not_exists"];
const PARTITIONS: [&str; 3] = ["hypertable", "number_partitions", "dimension_name"];
const GENERALIZED: [&str; 5] = ["relation", "dimension", "create_default_indexes", "if_not_exists", "migrate_data"];

/// The columns of all results.
const RESULT: [&str; 6] = ["hypertable_id", "dimension_id", "schema_name", "table_name", "column_name", "created"];

/// The hypertable call that a query consists of; `None` for any other query, in which it is an ordinary function.
pub(crate) fn find_call(query: &ast::Query) -> Option<Result<Statement, SqlError>> {
    let (function, selected) = sole_function(query)?;
    let name = match plain_name(&function)?.as_str() {
        "create_hypertable" => "create_hypertable",
        "create_distributed_hypertable" => "create_distributed_hypertable",
        "add_dimension" => "add_dimension",
        "set_number_partitions" => "set_number_partitions",
        _ => return None,
    };
    // Only the binder knows whether another schema has a routine of this name.
    if crate::name::object_name(&function.name).is_ok_and(|name| name.schema.is_some_and(|schema| schema != "public")) {
        return None;
    }
    if has_aggregate_clause(&function) || query.fetch.is_some() || query.body.as_select()?.having.is_some() {
        return None;
    }
    let FunctionArguments::List(list) = function.args else { return None };
    let mut computed = Vec::new();
    visit_computed(&mut list.args.clone(), &mut |expr| {
        computed.push(format!("({})::text AS a{}", sql_text(&*expr), computed.len()));
    });
    let mut query = query.clone();
    let created = if selected.is_some() { reduce_to_guard(&mut query) } else { None };
    let guard = query.body.as_select().and_then(|select| select.selection.as_ref()).filter(|_| selected.is_some());
    if guard.is_some_and(|guard| columns_in(guard).iter().any(|name| RESULT.contains(&name.as_str()))) {
        return None;
    }
    let rows = for_each_row(&query, &computed);
    let call = ComputedCall {
        is_repeated: rows.is_some() && query.body.as_select().is_some_and(|select| !select.from.is_empty()),
        created,
        function: name,
        as_table: selected.is_some(),
        generalized: is_generalized(&list.args),
        selected: selected.unwrap_or_default(),
        arguments: list.args,
        query: rows.or_else(|| (!computed.is_empty()).then(|| format!("SELECT {}", computed.join(", ")))),
    };
    let is_plain = call.query.is_none() && call.selected.is_empty() && created.is_none();
    Some(if is_plain { call.with_values(Vec::new()) } else { Ok(Statement::ComputedCall(call.into())) })
}

/// Removes a call from FROM, so that the query tells whether it runs. `WHERE [NOT] created` is about its result
/// instead: that condition is removed too, and the demanded value is returned.
fn reduce_to_guard(query: &mut ast::Query) -> Option<bool> {
    query.order_by = None;
    let SetExpr::Select(select) = query.body.as_mut() else { return None };
    select.from.clear();
    let created = match select.selection.as_ref()?.to_string().to_ascii_lowercase().as_str() {
        "created" | "created = true" | "created is true" => true,
        "not created" | "created = false" | "created is false" => false,
        _ => return None,
    };
    select.selection = None;
    Some(created)
}

/// The query of a call with FROM, WHERE or LIMIT, with `items` in place of the call.
fn for_each_row(query: &ast::Query, items: &[String]) -> Option<String> {
    query
        .body
        .as_select()
        .filter(|select| !select.from.is_empty() || select.selection.is_some() || query.limit_clause.is_some())?;
    let mut query = query.clone();
    let SetExpr::Select(select) = query.body.as_mut() else { return None };
    // A name without quotes is printed as it is.
    let list = ast::Ident::new(if items.is_empty() { "1".to_owned() } else { items.join(", ") });
    select.projection = vec![SelectItem::UnnamedExpr(Expr::Identifier(list))];
    Some(sql_text(&query))
}

impl ComputedCall {
    /// The call with the results of its query as constant arguments.
    pub fn with_values(&self, values: Vec<Option<String>>) -> Result<Statement, SqlError> {
        let (mut args, mut values) = (self.arguments.clone(), values.into_iter());
        visit_computed(&mut args, &mut |expr| {
            *expr = Expr::value(match values.next().flatten() {
                Some(number) if number.parse::<i64>().is_ok() => Value::Number(number, false),
                Some(text) => Value::SingleQuotedString(text),
                None => Value::Null,
            });
        });
        Ok(if self.function.ends_with("hypertable") {
            Statement::CreateHypertable(parse_call(self.function, self.as_table, &args)?.into())
        } else {
            Statement::ChangeSpace(parse_space_call(self.function == "add_dimension", self.as_table, &args)?.into())
        })
    }
}

/// Visits the arguments that are no constants, also within `by_range` and `by_hash`.
fn visit_computed(args: &mut [FunctionArg], visit: &mut dyn FnMut(&mut Expr)) {
    for arg in args {
        let (FunctionArg::Named { arg, .. } | FunctionArg::ExprNamed { arg, .. } | FunctionArg::Unnamed(arg)) = arg;
        let expr = match arg {
            FunctionArgExpr::Expr(Expr::BinaryOp { op: ast::BinaryOperator::Assignment, right, .. }) => right.as_mut(),
            FunctionArgExpr::Expr(expr) => expr,
            _ => continue,
        };
        if is_dimension(Some(expr)) {
            if let Expr::Function(Function { args: FunctionArguments::List(list), .. }) = expr {
                visit_computed(&mut list.args, visit);
            }
        } else if evaluate(expr).is_err() {
            visit(expr);
        }
    }
}

fn plain_name(function: &Function) -> Option<String> {
    Some(function.name.0.last()?.as_ident()?.value.to_ascii_lowercase())
}

/// The names in a select list that has only columns; none for `*`.
fn selected_columns(items: &[SelectItem]) -> Option<Vec<String>> {
    let name = |item: &SelectItem| match item {
        SelectItem::UnnamedExpr(Expr::Identifier(name)) => Some(name.value.to_ascii_lowercase()),
        _ => None,
    };
    if matches!(items, [SelectItem::Wildcard(_)]) { Some(Vec::new()) } else { items.iter().map(name).collect() }
}

/// The function of `SELECT f(...)`, or that of `SELECT ... FROM f(...)` with the selected columns.
fn sole_function(query: &ast::Query) -> Option<(Function, Option<Vec<String>>)> {
    let SetExpr::Select(select) = query.body.as_ref() else { return None };
    match (select.projection.as_slice(), select.from.as_slice()) {
        (
            [
                SelectItem::UnnamedExpr(Expr::Function(call))
                | SelectItem::ExprWithAlias { expr: Expr::Function(call), .. },
            ],
            _,
        ) => Some((call.clone(), None)),
        (items @ [_, ..], [from]) if from.joins.is_empty() => match &from.relation {
            TableFactor::Table { name, args: Some(args), alias, with_ordinality: false, .. }
                if alias.as_ref().is_none_or(|alias| alias.columns.is_empty()) =>
            {
                let list =
                    ast::FunctionArgumentList { duplicate_treatment: None, args: args.args.clone(), clauses: vec![] };
                let function = Function {
                    name: name.clone(),
                    uses_odbc_syntax: false,
                    parameters: FunctionArguments::None,
                    args: FunctionArguments::List(list),
                    filter: None,
                    null_treatment: None,
                    over: None,
                    within_group: vec![],
                };
                Some((function, Some(selected_columns(items)?)))
            }
            _ => None,
        },
        _ => None,
    }
}

#[derive(Clone, Debug, PartialEq)]
enum Argument {
    Null,
    Text(String),
    Integer(i64),
    Bool(bool),
    IntervalUs(i64),
    Texts(Vec<String>),
    Range { column: String, interval: Option<ChunkInterval> },
    Hash { column: String, partitions: Option<u32> },
}

/// Whether a call has the form with `by_range` or `by_hash`.
fn is_generalized(args: &[FunctionArg]) -> bool {
    args.iter().any(|arg| argument_name(arg).as_deref() == Some("dimension") || is_dimension(argument_expr(arg)))
}

fn parse_call(function: &'static str, as_table: bool, args: &[FunctionArg]) -> Result<HypertableCall, SqlError> {
    let generalized = is_generalized(args);
    let names: &[&'static str] = if generalized { &GENERALIZED } else { &CLASSIC };
    Arguments::read(function, names, args)?.finish(as_table, generalized)
}

fn parse_space_call(adds: bool, as_table: bool, args: &[FunctionArg]) -> Result<SpaceCall, SqlError> {
    let generalized = adds && is_generalized(args);
    let (function, names): (_, &[&'static str]) = match (adds, generalized) {
        (false, _) => ("set_number_partitions", &PARTITIONS),
        (true, false) => ("add_dimension", &NEW_DIMENSION),
        (true, true) => ("add_dimension", &GENERALIZED_DIMENSION),
    };
    let mut given = Arguments::read(function, names, args)?;
    let relation =
        given.text("hypertable")?.ok_or_else(|| SqlError::new(INVALID_PARAMETER_VALUE, "hypertable cannot be NULL"))?;
    let (mut added, mut partitions) = (given.text("column_name")?, given.integer("number_partitions")?);
    let mut interval = given.chunk_interval()?;
    match given.take("dimension") {
        Some(Argument::Hash { column, partitions: cells }) => {
            (added, partitions) = (Some(column), cells.map(i64::from));
        }
        Some(Argument::Range { column, interval: width }) => (added, interval) = (Some(column), width),
        _ => {}
    }
    if adds && added.is_none() {
        return Err(SqlError::new(INVALID_PARAMETER_VALUE, "column_name cannot be NULL"));
    }
    let call = SpaceCall {
        function,
        as_table,
        generalized,
        table: Name::parse(&relation)?,
        added,
        dimension: given.text("dimension_name")?,
        partitioning: partitioning(partitions, interval)?,
        if_not_exists: given.bool("if_not_exists")?.unwrap_or(false),
    };
    given.refuse_rest()?;
    Ok(call)
}

fn partitioning(partitions: Option<i64>, interval: Option<ChunkInterval>) -> Result<Partitioning, SqlError> {
    match (partitions, interval) {
        (Some(count), None) => partition_count(count).map(Partitioning::Hash),
        (None, Some(interval)) => Ok(Partitioning::Range(interval)),
        (None, None) => {
            Err(SqlError::new(INVALID_PARAMETER_VALUE, "cannot omit both the number of partitions and the interval"))
        }
        _ => {
            Err(SqlError::new(INVALID_PARAMETER_VALUE, "cannot specify both the number of partitions and an interval"))
        }
    }
}

fn place_arguments(
    function: &'static str,
    names: &[&'static str],
    args: &[FunctionArg],
) -> Result<Vec<(&'static str, Argument)>, SqlError> {
    let mut given: Vec<(&'static str, Argument)> = Vec::new();
    for (index, arg) in args.iter().enumerate() {
        let name = match argument_name(arg) {
            Some(name) => names.iter().find(|known| **known == name).copied(),
            None => names.get(index).copied(),
        };
        let name = name.ok_or_else(|| no_such_function(function, args.len()))?;
        if given.iter().any(|(known, _)| *known == name) {
            return Err(SqlError::new(SYNTAX_ERROR, format!("argument name \"{name}\" used more than once")));
        }
        let expr = argument_expr(arg).ok_or_else(|| no_such_function(function, args.len()))?;
        given.push((name, evaluate(expr)?));
    }
    Ok(given)
}

fn no_such_function(function: &str, arguments: usize) -> SqlError {
    SqlError::new(UNDEFINED_FUNCTION, format!("function {function} with these {arguments} arguments does not exist"))
        .with_hint("No function matches the given name and argument types. You might need to add explicit type casts.")
}

pub fn argument_name(arg: &FunctionArg) -> Option<String> {
    match arg {
        FunctionArg::Named { name, .. } => Some(name.value.to_ascii_lowercase()),
        FunctionArg::ExprNamed { name: Expr::Identifier(name), .. } => Some(name.value.to_ascii_lowercase()),
        FunctionArg::Unnamed(FunctionArgExpr::Expr(expr)) => match assignment(expr)? {
            (Expr::Identifier(name), _) => Some(name.value.to_ascii_lowercase()),
            _ => None,
        },
        _ => None,
    }
}

pub fn argument_expr(arg: &FunctionArg) -> Option<&Expr> {
    match arg {
        FunctionArg::Named { arg: FunctionArgExpr::Expr(expr), .. }
        | FunctionArg::ExprNamed { arg: FunctionArgExpr::Expr(expr), .. } => Some(expr),
        FunctionArg::Unnamed(FunctionArgExpr::Expr(expr)) => Some(assignment(expr).map_or(expr, |(_, value)| value)),
        _ => None,
    }
}

/// The sides of `name := value`, which sqlparser reads as an operator.
fn assignment(expr: &Expr) -> Option<(&Expr, &Expr)> {
    match expr {
        Expr::BinaryOp { left, op: ast::BinaryOperator::Assignment, right } => Some((left.as_ref(), right.as_ref())),
        _ => None,
    }
}

fn is_dimension(expr: Option<&Expr>) -> bool {
    let Some(Expr::Function(function)) = expr else { return false };
    let name = plain_name(function).unwrap_or_default();
    name == "by_range" || name == "by_hash"
}

struct Arguments {
    function: &'static str,
    given: Vec<(&'static str, Argument)>,
}

impl Arguments {
    fn read(function: &'static str, names: &[&'static str], args: &[FunctionArg]) -> Result<Self, SqlError> {
        Ok(Self { function, given: place_arguments(function, names, args)? })
    }

    fn finish(mut self, as_table: bool, generalized: bool) -> Result<HypertableCall, SqlError> {
        let relation =
            self.text("relation")?.ok_or_else(|| SqlError::new(INVALID_PARAMETER_VALUE, "relation cannot be NULL"))?;
        let mut call = HypertableCall {
            function: self.function,
            as_table,
            generalized,
            table: Name::parse(&relation)?,
            time_column: String::new(),
            space: vec![],
            interval: None,
            replication_factor: self.integer("replication_factor")?,
            data_nodes: self.texts("data_nodes")?,
            if_not_exists: self.bool("if_not_exists")?.unwrap_or(false),
            migrate_data: self.bool("migrate_data")?.unwrap_or(false),
            create_default_indexes: self.bool("create_default_indexes")?.unwrap_or(true),
        };
        if generalized {
            match self.take("dimension") {
                Some(Argument::Range { column, interval }) => (call.time_column, call.interval) = (column, interval),
                Some(Argument::Hash { .. }) => {
                    return Err(SqlError::new(
                        FEATURE_NOT_SUPPORTED,
                        "cannot use hash partitioning as the first dimension",
                    )
                    .with_hint(
                        "Use by_range for the time column, and a space key by create_hypertable's \
                                    partitioning_column.",
                    ));
                }
                _ => return Err(SqlError::new(INVALID_PARAMETER_VALUE, "dimension cannot be NULL")),
            }
        } else {
            self.classic_dimensions(&mut call)?;
        }
        if let Some(Argument::Bool(false)) = self.take("distributed") {
            return Err(SqlError::unsupported("every hypertable is distributed").with_hint("Leave out distributed."));
        }
        self.refuse_rest()?;
        Ok(call)
    }

    fn classic_dimensions(&mut self, call: &mut HypertableCall) -> Result<(), SqlError> {
        let time = self.text("time_column_name")?;
        call.time_column = time.ok_or_else(|| SqlError::new(INVALID_PARAMETER_VALUE, "time column cannot be NULL"))?;
        call.interval = self.chunk_interval()?;
        let partitions = self.integer("number_partitions")?;
        if let Some(column) = self.text("partitioning_column")? {
            if partitions.is_none() && self.function == "create_hypertable" {
                return Err(SqlError::new(INVALID_PARAMETER_VALUE, "invalid number of partitions for dimension")
                    .with_detail(format!("The dimension \"{column}\" needs a number of partitions."))
                    .with_hint("Set number_partitions, or use create_distributed_hypertable."));
            }
            let partitions = partitions.map(partition_count).transpose()?;
            call.space.push((column, partitions));
        }
        Ok(())
    }

    fn chunk_interval(&mut self) -> Result<Option<ChunkInterval>, SqlError> {
        Ok(match self.take("chunk_time_interval") {
            None | Some(Argument::Null) => None,
            Some(Argument::IntervalUs(us)) => Some(ChunkInterval::Us(us)),
            Some(Argument::Integer(number)) => Some(ChunkInterval::Integer(number)),
            Some(Argument::Text(text)) => Some(ChunkInterval::Us(interval_us(&text)?)),
            Some(_) => {
                return Err(SqlError::new(INVALID_PARAMETER_VALUE, "invalid interval type for chunk_time_interval"));
            }
        })
    }

    /// Refuses all remaining arguments that are not NULL.
    fn refuse_rest(self) -> Result<(), SqlError> {
        match self.given.into_iter().find(|(_, value)| *value != Argument::Null) {
            Some((name, _)) => {
                Err(SqlError::unsupported(format!("argument {name} of {} is not supported", self.function)))
            }
            None => Ok(()),
        }
    }

    fn take(&mut self, name: &str) -> Option<Argument> {
        let index = self.given.iter().position(|(known, _)| *known == name)?;
        Some(self.given.swap_remove(index).1)
    }

    fn text(&mut self, name: &str) -> Result<Option<String>, SqlError> {
        match self.take(name) {
            None | Some(Argument::Null) => Ok(None),
            Some(Argument::Text(text)) => Ok(Some(text)),
            Some(_) => Err(self.wrong_type(name, "name")),
        }
    }

    fn integer(&mut self, name: &str) -> Result<Option<i64>, SqlError> {
        match self.take(name) {
            None | Some(Argument::Null) => Ok(None),
            Some(Argument::Integer(number)) => Ok(Some(number)),
            Some(_) => Err(self.wrong_type(name, "integer")),
        }
    }

    fn bool(&mut self, name: &str) -> Result<Option<bool>, SqlError> {
        match self.take(name) {
            None | Some(Argument::Null) => Ok(None),
            Some(Argument::Bool(value)) => Ok(Some(value)),
            Some(Argument::Text(text)) if matches!(text.as_str(), "t" | "true" | "on") => Ok(Some(true)),
            Some(Argument::Text(text)) if matches!(text.as_str(), "f" | "false" | "off") => Ok(Some(false)),
            Some(_) => Err(self.wrong_type(name, "boolean")),
        }
    }

    fn texts(&mut self, name: &str) -> Result<Vec<String>, SqlError> {
        match self.take(name) {
            None | Some(Argument::Null) => Ok(vec![]),
            Some(Argument::Texts(texts)) => Ok(texts),
            Some(Argument::Text(text)) if text.starts_with('{') && text.ends_with('}') => {
                let inner = &text[1..text.len() - 1];
                let names = inner.split(',').map(|name| name.trim().trim_matches('"').to_owned());
                Ok(names.filter(|name| !name.is_empty()).collect())
            }
            Some(_) => Err(self.wrong_type(name, "name[]")),
        }
    }

    fn wrong_type(&self, name: &str, wanted: &str) -> SqlError {
        SqlError::new(UNDEFINED_FUNCTION, format!("argument {name} of {} must be of type {wanted}", self.function))
    }
}

fn partition_count(count: i64) -> Result<u32, SqlError> {
    match u32::try_from(count) {
        Ok(count @ 1..=32767) => Ok(count),
        _ => Err(SqlError::new(INVALID_PARAMETER_VALUE, "invalid number of partitions: must be between 1 and 32767")),
    }
}

/// Reads the option `chunk_interval`: a number or an interval.
pub(crate) fn chunk_interval(text: &str) -> Result<ChunkInterval, SqlError> {
    text.parse().map(ChunkInterval::Integer).or_else(|_| interval_us(text).map(ChunkInterval::Us))
}

/// Reads an interval in microseconds. A month counts as 30 days, as in TimescaleDB's chunk intervals.
fn interval_us(text: &str) -> Result<i64, SqlError> {
    let interval = parse_interval(text).map_err(|error| SqlError::new(error.sqlstate, error.message))?;
    let days = i64::from(interval.months) * 30 + i64::from(interval.days);
    let us = days.checked_mul(US_PER_DAY).and_then(|us| us.checked_add(interval.nanoseconds / 1000));
    us.ok_or_else(|| SqlError::new(DATETIME_FIELD_OVERFLOW, "interval out of range"))
}

fn evaluate(expr: &Expr) -> Result<Argument, SqlError> {
    let not_constant = || SqlError::unsupported(format!("argument {expr} must be a constant"));
    Ok(match expr {
        Expr::Nested(inner) => evaluate(inner)?,
        Expr::Value(value) => constant(&value.value).ok_or_else(not_constant)?,
        Expr::Cast { kind: CastKind::Cast | CastKind::DoubleColon, expr, data_type, .. } => {
            let inner = evaluate(expr)?;
            match (&inner, data_type) {
                (Argument::Text(text), ast::DataType::Interval { .. }) => Argument::IntervalUs(interval_us(text)?),
                _ => inner,
            }
        }
        Expr::Interval(interval) => match evaluate(&interval.value)? {
            Argument::Text(text) => {
                let unit = interval.leading_field.as_ref().map(ToString::to_string).unwrap_or_default();
                Argument::IntervalUs(interval_us(&format!("{text} {unit}"))?)
            }
            _ => return Err(not_constant()),
        },
        Expr::TypedString(typed) => match (&typed.data_type, constant(&typed.value.value)) {
            (ast::DataType::Interval { .. }, Some(Argument::Text(text))) => Argument::IntervalUs(interval_us(&text)?),
            (_, Some(value)) => value,
            _ => return Err(not_constant()),
        },
        Expr::UnaryOp { op: ast::UnaryOperator::Minus, expr } => match evaluate(expr)? {
            Argument::Integer(number) => Argument::Integer(-number),
            _ => return Err(not_constant()),
        },
        Expr::Array(array) => {
            let texts = array.elem.iter().map(|element| match evaluate(element)? {
                Argument::Text(text) => Ok(text),
                _ => Err(not_constant()),
            });
            Argument::Texts(texts.collect::<Result<_, _>>()?)
        }
        Expr::Function(function) => dimension(function)?.ok_or_else(not_constant)?,
        _ => return Err(not_constant()),
    })
}

fn constant(value: &Value) -> Option<Argument> {
    Some(match value {
        Value::Null => Argument::Null,
        Value::Boolean(value) => Argument::Bool(*value),
        Value::Number(number, _) => Argument::Integer(number.parse().ok()?),
        Value::SingleQuotedString(text) | Value::EscapedStringLiteral(text) => Argument::Text(text.clone()),
        Value::DollarQuotedString(text) => Argument::Text(text.value.clone()),
        _ => return None,
    })
}

/// Reads `by_range('time', INTERVAL '1 day')` or `by_hash('device', 4)`.
fn dimension(function: &Function) -> Result<Option<Argument>, SqlError> {
    let name = plain_name(function).unwrap_or_default();
    let names: [&str; 2] = match name.as_str() {
        "by_range" => ["column_name", "partition_interval"],
        "by_hash" => ["column_name", "number_partitions"],
        _ => return Ok(None),
    };
    let FunctionArguments::List(list) = &function.args else { return Ok(None) };
    let mut values = [Argument::Null, Argument::Null];
    for (index, arg) in list.args.iter().enumerate() {
        let index = match argument_name(arg) {
            Some(name) => names.iter().position(|known| *known == name),
            None => (index < 2).then_some(index),
        };
        match (index, argument_expr(arg)) {
            (Some(index), Some(expr)) => values[index] = evaluate(expr)?,
            _ => return Err(SqlError::unsupported(format!("these arguments of {name} are not supported"))),
        }
    }
    let [Argument::Text(column), second] = values else {
        return Err(SqlError::new(INVALID_PARAMETER_VALUE, "column_name cannot be NULL"));
    };
    Ok(Some(if name == "by_range" {
        let interval = match second {
            Argument::Null => None,
            Argument::IntervalUs(us) => Some(ChunkInterval::Us(us)),
            Argument::Integer(number) => Some(ChunkInterval::Integer(number)),
            Argument::Text(text) => Some(ChunkInterval::Us(interval_us(&text)?)),
            _ => return Err(SqlError::new(INVALID_PARAMETER_VALUE, "invalid interval type for by_range")),
        };
        Argument::Range { column, interval }
    } else {
        let partitions = match second {
            Argument::Integer(number) => Some(partition_count(number)?),
            _ => None,
        };
        Argument::Hash { column, partitions }
    }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::parse::parse;

    fn call(sql: &str) -> HypertableCall {
        match parse(sql).unwrap().remove(0) {
            Statement::CreateHypertable(call) => (*call).clone(),
            other => panic!("{other:?}"),
        }
    }

    fn refused(sql: &str) -> SqlError {
        match parse(sql) {
            Err(error) => error,
            Ok(statements) => match statements.into_iter().next() {
                Some(Statement::Refused(error)) => error,
                other => panic!("{other:?}"),
            },
        }
    }

    const DAY: i64 = US_PER_DAY;

    #[test]
    fn arguments_come_by_position_or_by_name() {
        let expected = call("SELECT create_distributed_hypertable('conditions', 'time', 'device', 4)");
        assert_eq!(expected.space, [("device".to_owned(), Some(4))]);
        assert_eq!((expected.time_column.as_str(), expected.as_table), ("time", false));
        for named in [
            "SELECT create_distributed_hypertable('conditions', 'time', number_partitions => 4, partitioning_column => 'device')",
            "SELECT create_distributed_hypertable(relation := 'conditions', time_column_name := 'time', \
             partitioning_column := 'device', number_partitions := 4)",
        ] {
            assert_eq!(call(named), expected);
        }
    }

    #[test]
    fn intervals_are_intervals_texts_or_numbers() {
        let interval = |argument: &str| {
            call(&format!("SELECT * FROM create_hypertable('t', 'time', chunk_time_interval => {argument})")).interval
        };
        assert_eq!(interval("INTERVAL '1 day'"), Some(ChunkInterval::Us(DAY)));
        assert_eq!(interval("'2 days'::interval"), Some(ChunkInterval::Us(2 * DAY)));
        assert_eq!(interval("'1 month'"), Some(ChunkInterval::Us(30 * DAY)));
        assert_eq!(interval("86400000000"), Some(ChunkInterval::Integer(DAY)));
        assert_eq!(interval("NULL"), None);
    }

    #[test]
    fn the_form_with_dimensions_is_known() {
        let found = call(
            "SELECT * FROM create_hypertable('public.\"T\"', by_range('ts', INTERVAL '1 hour'), if_not_exists => TRUE)",
        );
        assert_eq!(found.table, Name { schema: Some("public".to_owned()), name: "T".to_owned() });
        assert_eq!(found.interval, Some(ChunkInterval::Us(3_600_000_000)));
        assert!(found.generalized && found.if_not_exists && found.as_table);
    }

    #[test]
    fn hash_dimensions_are_added_in_both_forms_and_get_other_numbers() {
        let space = |sql: &str| match parse(sql).unwrap().remove(0) {
            Statement::ChangeSpace(call) => (call.added.clone(), call.dimension.clone(), call.partitioning),
            other => panic!("{other:?}"),
        };
        let device = || Some("device".to_owned());
        assert_eq!(space("SELECT add_dimension('t', 'device', 4)"), (device(), None, Partitioning::Hash(4)));
        assert_eq!(
            space("SELECT * FROM add_dimension('t', by_hash('device', 5))"),
            (device(), None, Partitioning::Hash(5))
        );
        assert_eq!(space("SELECT set_number_partitions('t', 6, 'device')"), (None, device(), Partitioning::Hash(6)));
        assert_eq!(refused("SELECT add_dimension('t', by_range('other'))").sqlstate, "22023");
        assert_eq!(refused("SELECT add_dimension('t', 'device')").sqlstate, "22023");
        assert_eq!(refused("SELECT set_number_partitions('t', 0)").sqlstate, "22023");
    }

    #[test]
    fn what_cannot_be_kept_is_refused_by_name() {
        assert_eq!(refused("SELECT create_hypertable('t', 'time', partitioning_func => 'f')").sqlstate, "0A000");
        assert_eq!(refused("SELECT create_hypertable('t', 'time', nonsense => 1)").sqlstate, "42883");
        assert_eq!(refused("SELECT create_hypertable('t', 'time', 'd', 0)").sqlstate, "22023");
    }
}
