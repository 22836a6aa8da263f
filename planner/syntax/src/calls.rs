//! TimescaleDB's functions that a gateway answers itself. Their parameters stand here in order, with the defaults of
//! omitted ones, so that every planned call has its arguments by position.

mod data_nodes;
mod policy_sets;

use datafusion::sql::sqlparser::ast::{
    self, Expr, Function, FunctionArg, FunctionArgExpr, FunctionArguments, Ident, ObjectName, ObjectNamePart,
    SelectItem, SetExpr, TableAlias, TableAliasColumnDef, Value, ValueWithSpan,
};
use datafusion::sql::sqlparser::tokenizer::Span;
use meridian_planner_base::error::SqlError;
use meridian_proto::sqlstate::{SYNTAX_ERROR, UNDEFINED_FUNCTION, WRONG_OBJECT_TYPE};

use crate::output_names::HIDDEN;
use crate::statements::hypertable::{argument_expr, argument_name};
use crate::statements::update_delete::numbered_items;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shape {
    /// One value per call.
    Scalar,
    /// Rows of one column, which has the table's name.
    SetOfScalars,
    Table,
    /// One row of several columns: a record in a SELECT list, a table in FROM.
    Record,
    /// Called by CALL only.
    Procedure,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Otherwise {
    /// The argument is required.
    Refuse,
    Null,
    /// The argument is omitted from the planned call. Only the last parameter may be of this kind.
    LeaveOut,
}

pub struct Callable {
    pub name: &'static str,
    pub shape: Shape,
    parameters: &'static [(&'static str, Otherwise)],
}

/// Procedures that write rows, and so are run by the session instead of a plan.
pub const REFRESH: &str = "refresh_continuous_aggregate";
pub const REFRESH_POLICY: &str = "policy_refresh_continuous_aggregate";

const OF_HYPERTABLE: &[(&str, Otherwise)] = &[("hypertable", Otherwise::Refuse)];

/// Parameters of the procedures that jobs call.
const OF_PROCEDURE: &[(&str, Otherwise)] = &[("job_id", Otherwise::Refuse), ("config", Otherwise::Refuse)];

/// Parameters of functions that add a policy.
const fn policy(relation: &'static str, age: &'static str, created: &'static str) -> [(&'static str, Otherwise); 7] {
    [
        (relation, Otherwise::Refuse),
        (age, Otherwise::Null),
        ("if_not_exists", Otherwise::Null),
        ("schedule_interval", Otherwise::Null),
        ("initial_start", Otherwise::Null),
        ("timezone", Otherwise::Null),
        (created, Otherwise::Null),
    ]
}

const CALLABLES: &[Callable] = &[
    Callable {
        name: "show_chunks",
        shape: Shape::SetOfScalars,
        parameters: &[
            ("relation", Otherwise::Refuse),
            ("older_than", Otherwise::Null),
            ("newer_than", Otherwise::Null),
            ("created_before", Otherwise::Null),
            ("created_after", Otherwise::Null),
        ],
    },
    Callable {
        name: "drop_chunks",
        shape: Shape::SetOfScalars,
        parameters: &[
            ("relation", Otherwise::Refuse),
            ("older_than", Otherwise::Null),
            ("newer_than", Otherwise::Null),
            ("verbose", Otherwise::Null),
            ("created_before", Otherwise::Null),
            ("created_after", Otherwise::Null),
        ],
    },
    Callable {
        name: "set_chunk_time_interval",
        shape: Shape::Scalar,
        parameters: &[
            ("hypertable", Otherwise::Refuse),
            ("chunk_time_interval", Otherwise::Refuse),
            ("dimension_name", Otherwise::Null),
        ],
    },
    Callable {
        name: "set_partitioning_interval",
        shape: Shape::Scalar,
        parameters: &[
            ("hypertable", Otherwise::Refuse),
            ("partition_interval", Otherwise::Refuse),
            ("dimension_name", Otherwise::Null),
        ],
    },
    Callable {
        name: "set_integer_now_func",
        shape: Shape::Scalar,
        parameters: &[
            ("hypertable", Otherwise::Refuse),
            ("integer_now_func", Otherwise::Refuse),
            ("replace_if_exists", Otherwise::Null),
        ],
    },
    Callable {
        name: "attach_tablespace",
        shape: Shape::Scalar,
        parameters: &[
            ("tablespace", Otherwise::Refuse),
            ("hypertable", Otherwise::Refuse),
            ("if_not_attached", Otherwise::Null),
        ],
    },
    Callable {
        name: "detach_tablespace",
        shape: Shape::Scalar,
        parameters: &[
            ("tablespace", Otherwise::Refuse),
            ("hypertable", Otherwise::Null),
            ("if_attached", Otherwise::Null),
        ],
    },
    Callable { name: "detach_tablespaces", shape: Shape::Scalar, parameters: OF_HYPERTABLE },
    Callable { name: "show_tablespaces", shape: Shape::SetOfScalars, parameters: OF_HYPERTABLE },
    Callable {
        name: "add_retention_policy",
        shape: Shape::Scalar,
        parameters: &policy("relation", "drop_after", "drop_created_before"),
    },
    Callable {
        name: "remove_retention_policy",
        shape: Shape::Scalar,
        parameters: &[("relation", Otherwise::Refuse), ("if_exists", Otherwise::Null)],
    },
    Callable {
        name: "add_compression_policy",
        shape: Shape::Scalar,
        parameters: &policy("hypertable", "compress_after", "compress_created_before"),
    },
    Callable {
        name: "remove_compression_policy",
        shape: Shape::Scalar,
        parameters: &[("hypertable", Otherwise::Refuse), ("if_exists", Otherwise::Null)],
    },
    Callable {
        name: "add_job",
        shape: Shape::Scalar,
        parameters: &[
            ("proc", Otherwise::Refuse),
            ("schedule_interval", Otherwise::Refuse),
            ("config", Otherwise::Null),
            ("initial_start", Otherwise::Null),
            ("scheduled", Otherwise::Null),
            ("check_config", Otherwise::Null),
            ("fixed_schedule", Otherwise::Null),
            ("timezone", Otherwise::Null),
        ],
    },
    Callable {
        name: "alter_job",
        shape: Shape::Record,
        parameters: &[
            ("job_id", Otherwise::Refuse),
            ("schedule_interval", Otherwise::Null),
            ("max_runtime", Otherwise::Null),
            ("max_retries", Otherwise::Null),
            ("retry_period", Otherwise::Null),
            ("scheduled", Otherwise::Null),
            ("config", Otherwise::Null),
            ("next_start", Otherwise::Null),
            ("if_exists", Otherwise::Null),
            ("check_config", Otherwise::Null),
            ("fixed_schedule", Otherwise::Null),
            ("initial_start", Otherwise::Null),
            ("timezone", Otherwise::Null),
        ],
    },
    Callable { name: "timescaledb_pre_restore", shape: Shape::Scalar, parameters: &[] },
    Callable { name: "timescaledb_post_restore", shape: Shape::Scalar, parameters: &[] },
    Callable { name: "delete_job", shape: Shape::Scalar, parameters: &[("job_id", Otherwise::Refuse)] },
    Callable { name: "run_job", shape: Shape::Procedure, parameters: &[("job_id", Otherwise::Refuse)] },
    Callable { name: "policy_retention", shape: Shape::Procedure, parameters: OF_PROCEDURE },
    Callable { name: "policy_compression", shape: Shape::Procedure, parameters: OF_PROCEDURE },
    Callable { name: REFRESH_POLICY, shape: Shape::Procedure, parameters: OF_PROCEDURE },
    Callable { name: "policy_reorder", shape: Shape::Procedure, parameters: OF_PROCEDURE },
    Callable {
        name: REFRESH,
        shape: Shape::Procedure,
        parameters: &[
            ("continuous_aggregate", Otherwise::Refuse),
            ("window_start", Otherwise::Refuse),
            ("window_end", Otherwise::Refuse),
            ("force", Otherwise::Null),
        ],
    },
    Callable {
        name: "add_continuous_aggregate_policy",
        shape: Shape::Scalar,
        parameters: &[
            ("continuous_aggregate", Otherwise::Refuse),
            ("start_offset", Otherwise::Refuse),
            ("end_offset", Otherwise::Refuse),
            ("schedule_interval", Otherwise::Refuse),
            ("if_not_exists", Otherwise::Null),
            ("initial_start", Otherwise::Null),
            ("timezone", Otherwise::Null),
        ],
    },
    Callable {
        name: "remove_continuous_aggregate_policy",
        shape: Shape::Scalar,
        parameters: &[
            ("continuous_aggregate", Otherwise::Refuse),
            ("if_not_exists", Otherwise::Null),
            ("if_exists", Otherwise::Null),
        ],
    },
    Callable {
        name: "add_reorder_policy",
        shape: Shape::Scalar,
        parameters: &[
            ("hypertable", Otherwise::Refuse),
            ("index_name", Otherwise::Refuse),
            ("if_not_exists", Otherwise::Null),
            ("initial_start", Otherwise::Null),
            ("timezone", Otherwise::Null),
        ],
    },
    Callable {
        name: "remove_reorder_policy",
        shape: Shape::Scalar,
        parameters: &[("hypertable", Otherwise::Refuse), ("if_exists", Otherwise::Null)],
    },
    Callable {
        name: "reorder_chunk",
        shape: Shape::Scalar,
        parameters: &[("chunk", Otherwise::Refuse), ("index", Otherwise::Null), ("verbose", Otherwise::Null)],
    },
    Callable { name: "hypertable_index_size", shape: Shape::Scalar, parameters: &[("index_name", Otherwise::Refuse)] },
    Callable { name: "chunk_compression_stats", shape: Shape::Table, parameters: OF_HYPERTABLE },
    Callable { name: "hypertable_compression_stats", shape: Shape::Table, parameters: OF_HYPERTABLE },
    Callable { name: "hypertable_detailed_size", shape: Shape::Table, parameters: OF_HYPERTABLE },
    Callable { name: "chunks_detailed_size", shape: Shape::Table, parameters: OF_HYPERTABLE },
    Callable { name: "hypertable_size", shape: Shape::Scalar, parameters: OF_HYPERTABLE },
    Callable { name: "approximate_row_count", shape: Shape::Scalar, parameters: &[("relation", Otherwise::Refuse)] },
    Callable {
        name: "compress_chunk",
        shape: Shape::Scalar,
        parameters: &[("uncompressed_chunk", Otherwise::Refuse), ("if_not_compressed", Otherwise::LeaveOut)],
    },
    Callable {
        name: "decompress_chunk",
        shape: Shape::Scalar,
        parameters: &[("uncompressed_chunk", Otherwise::Refuse), ("if_compressed", Otherwise::LeaveOut)],
    },
    Callable {
        name: "recompress_chunk",
        shape: Shape::Procedure,
        parameters: &[("chunk", Otherwise::Refuse), ("if_not_compressed", Otherwise::LeaveOut)],
    },
];

/// The function `move_chunk`. The procedure of the same name moves a chunk between data nodes.
pub const MOVE_TO_TABLESPACE: Callable = Callable {
    name: "move_chunk",
    shape: Shape::Scalar,
    parameters: &[
        ("chunk", Otherwise::Refuse),
        ("destination_tablespace", Otherwise::Refuse),
        ("index_destination_tablespace", Otherwise::Null),
        ("reorder_index", Otherwise::Null),
        ("verbose", Otherwise::Null),
    ],
};

/// The name under which a procedure is planned. No client can write it.
pub fn hidden_name(name: &str) -> String {
    format!("{HIDDEN}{name}")
}

impl Callable {
    pub fn find(name: &str) -> Option<&'static Self> {
        CALLABLES
            .iter()
            .chain(data_nodes::CALLABLES)
            .chain(data_nodes::EXPERIMENTAL)
            .chain(policy_sets::CALLABLES)
            .find(|callable| callable.name == name)
    }

    /// Puts the arguments in the order of the parameters.
    pub fn arguments(&self, given: &[FunctionArg]) -> Result<Vec<FunctionArg>, SqlError> {
        let mut values: Vec<Option<Expr>> = vec![None; self.parameters.len()];
        let mut named = false;
        for (index, arg) in given.iter().enumerate() {
            let name = argument_name(arg);
            let position = match &name {
                Some(name) => self.parameters.iter().position(|(known, _)| known == name),
                None if named => {
                    let message = "positional argument cannot follow named argument";
                    return Err(SqlError::new(SYNTAX_ERROR, message));
                }
                None => Some(index),
            };
            named |= name.is_some();
            let slot = position.and_then(|position| values.get_mut(position));
            let (Some(slot), Some(expr)) = (slot, argument_expr(arg)) else {
                return Err(self.no_such_function(given.len()));
            };
            if slot.replace(expr.clone()).is_some() {
                let name = name.unwrap_or_default();
                return Err(SqlError::new(SYNTAX_ERROR, format!("argument name \"{name}\" used more than once")));
            }
        }
        let filled = values.into_iter().zip(self.parameters).filter_map(|(value, (_, otherwise))| {
            let expr = match (value, otherwise) {
                (Some(value), Otherwise::LeaveOut) => typed_flag(value),
                (Some(value), _) => value,
                (None, Otherwise::Null) => Expr::Value(ValueWithSpan { value: Value::Null, span: Span::empty() }),
                (None, Otherwise::LeaveOut) => return None,
                (None, Otherwise::Refuse) => return Some(Err(self.no_such_function(given.len()))),
            };
            Some(Ok(FunctionArg::Unnamed(FunctionArgExpr::Expr(expr))))
        });
        filled.collect()
    }

    fn no_such_function(&self, arguments: usize) -> SqlError {
        let arguments = vec!["unknown"; arguments].join(", ");
        no_such_function(self.name, &arguments)
    }

    /// Names the column of `FROM show_chunks('t') c` after the table: `c`.
    pub fn name_columns(&self, alias: &mut Option<TableAlias>) {
        if let (Shape::SetOfScalars, Some(alias)) = (self.shape, alias)
            && alias.columns.is_empty()
        {
            alias.columns.push(TableAliasColumnDef { name: alias.name.clone(), data_type: None });
        }
    }
}

/// Gives a flag the type boolean. A parameter alone has no type, so it is compared with `true`.
fn typed_flag(value: Expr) -> Expr {
    match &value {
        Expr::Value(ValueWithSpan { value: Value::Placeholder(_), .. }) => {
            let right = Expr::Value(ValueWithSpan { value: Value::Boolean(true), span: Span::empty() });
            Expr::BinaryOp { left: Box::new(value), op: ast::BinaryOperator::Eq, right: Box::new(right) }
        }
        _ => value,
    }
}

/// Error 42883 in PostgreSQL's words.
pub fn no_such_function(name: &str, types: &str) -> SqlError {
    SqlError::new(UNDEFINED_FUNCTION, format!("function {name}({types}) does not exist"))
        .with_hint("No function matches the given name and argument types. You might need to add explicit type casts.")
}

/// The last part of a function's name, in lower case unless quoted. `None` for a schema in which functions are not
/// searched.
pub fn function_name(name: &ObjectName) -> Option<String> {
    let folded = |part: &ObjectNamePart| {
        let name = part.as_ident()?;
        Some(if name.quote_style.is_some() { name.value.clone() } else { name.value.to_lowercase() })
    };
    match name.0.as_slice() {
        [name] => folded(name),
        [schema, name] => {
            let schema = folded(schema)?;
            let name = folded(name)?;
            let is_there = match schema.as_str() {
                "_timescaledb_functions" | "_timescaledb_internal" => {
                    name.starts_with("policy_") || name == "ping_data_node"
                }
                "timescaledb_experimental" => {
                    data_nodes::EXPERIMENTAL.iter().chain(policy_sets::CALLABLES).any(|of| of.name == name)
                }
                schema => ["pg_catalog", "public", "timescaledb", "toolkit_experimental"].contains(&schema),
            };
            is_there.then_some(name)
        }
        _ => None,
    }
}

/// The query that runs a procedure; `None` if the query is not a CALL.
pub(crate) fn procedure_call(query: &ast::Query) -> Option<Result<ast::Query, SqlError>> {
    let SetExpr::Select(select) = query.body.as_ref() else { return None };
    let ([SelectItem::UnnamedExpr(Expr::Function(function))], []) =
        (select.projection.as_slice(), select.from.as_slice())
    else {
        return None;
    };
    Some(checked_call(query, function))
}

/// The procedure of a checked CALL if it is one of `names`, and the query for its arguments.
pub fn called_procedure(call: &ast::Query, names: &[&'static str]) -> Option<(&'static str, ast::Query)> {
    let mut query = call.clone();
    let SetExpr::Select(select) = query.body.as_mut() else { return None };
    let SelectItem::UnnamedExpr(Expr::Function(function)) = select.projection.pop()? else { return None };
    let (called, FunctionArguments::List(list)) = (function_name(&function.name)?, &function.args) else { return None };
    select.projection = numbered_items(list.args.iter().filter_map(argument_expr));
    names.iter().find(|name| hidden_name(name) == called).map(|name| (*name, query))
}

fn checked_call(query: &ast::Query, function: &Function) -> Result<ast::Query, SqlError> {
    let name = function_name(&function.name).unwrap_or_else(|| function.name.to_string());
    let given = match &function.args {
        FunctionArguments::List(list) => list.args.as_slice(),
        _ => &[],
    };
    let types = vec!["unknown"; given.len()].join(", ");
    let callable = match Callable::find(&name) {
        Some(callable) if callable.shape == Shape::Procedure => callable,
        Some(_) => {
            return Err(SqlError::new(WRONG_OBJECT_TYPE, format!("{name}({types}) is not a procedure"))
                .with_hint("To call a function, use SELECT."));
        }
        None => {
            let error = SqlError::new(UNDEFINED_FUNCTION, format!("procedure {name}({types}) does not exist"));
            return Err(error.with_hint(
                "No procedure matches the given name and argument types. You might need to add explicit type casts.",
            ));
        }
    };
    let args = callable.arguments(given)?;
    let mut function = function.clone();
    function.name = ObjectName::from(vec![Ident::with_quote('"', hidden_name(&name))]);
    if let FunctionArguments::List(list) = &mut function.args {
        list.args = args;
    }
    let mut query = query.clone();
    if let SetExpr::Select(select) = query.body.as_mut() {
        select.projection = vec![SelectItem::UnnamedExpr(Expr::Function(function))];
    }
    Ok(query)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::parse::parse;
    use crate::statement::Statement;

    fn filled(name: &str, call: &str) -> Result<String, SqlError> {
        let Expr::Function(function) = crate::trees::parse_expression(call).unwrap() else { panic!() };
        let FunctionArguments::List(list) = &function.args else { panic!() };
        let args = Callable::find(name).unwrap().arguments(&list.args)?;
        Ok(args.iter().map(ToString::to_string).collect::<Vec<_>>().join(", "))
    }

    #[test]
    fn arguments_come_by_position_or_name_and_the_rest_by_default() {
        let check = |call: &str, expected: &str| {
            let name = call.split('(').next().unwrap();
            assert_eq!(filled(name, call).unwrap(), expected, "{call}");
        };
        check("show_chunks('t')", "'t', NULL, NULL, NULL, NULL");
        check("show_chunks('t', newer_than => 5)", "'t', NULL, 5, NULL, NULL");
        check("show_chunks(older_than := 5, relation := 't')", "'t', 5, NULL, NULL, NULL");
        check("drop_chunks('t', INTERVAL '1 day', verbose => true)", "'t', INTERVAL '1 day', NULL, true, NULL, NULL");
        check("add_retention_policy('t', drop_after => b)", "'t', b, NULL, NULL, NULL, NULL, NULL");
        check("compress_chunk(c)", "c");
        check("compress_chunk(c, if_not_compressed => true)", "c, true");
        check("compress_chunk($1, $2)", "$1, $2 = true");
        check("decompress_chunk(uncompressed_chunk => c, if_compressed => true)", "c, true");
    }

    #[test]
    fn calls_that_fit_no_function_are_refused() {
        let check = |call: &str, sqlstate: &str, message: &str| {
            let name = call.split('(').next().unwrap();
            let error = filled(name, call).unwrap_err();
            assert_eq!((error.sqlstate.as_str(), error.message.as_str()), (sqlstate, message), "{call}");
        };
        check("compress_chunk()", "42883", "function compress_chunk() does not exist");
        check("compress_chunk(a, b, c)", "42883", "function compress_chunk(unknown, unknown, unknown) does not exist");
        check("compress_chunk(a, nothing => b)", "42883", "function compress_chunk(unknown, unknown) does not exist");
        check("show_chunks('t', relation => 't')", "42601", "argument name \"relation\" used more than once");
        check("show_chunks(relation => 't', 5)", "42601", "positional argument cannot follow named argument");
    }

    #[test]
    fn procedures_are_called_and_functions_are_not() {
        let Statement::Call(query) = parse("CALL public.recompress_chunk('c', true)").unwrap().remove(0) else {
            panic!()
        };
        assert_eq!(query.to_string(), format!("SELECT \"{}\"('c', true)", hidden_name("recompress_chunk")));
        let Statement::Call(query) = parse("CALL _timescaledb_functions.policy_retention(1, '{}')").unwrap().remove(0)
        else {
            panic!()
        };
        assert_eq!(query.to_string(), format!("SELECT \"{}\"(1, '{{}}')", hidden_name("policy_retention")));
        let refused = |sql: &str| match parse(sql) {
            Err(error) => (error.sqlstate, error.message),
            Ok(mut statements) => match statements.remove(0) {
                Statement::Refused(error) => (error.sqlstate, error.message),
                other => panic!("{sql}: {other:?}"),
            },
        };
        assert_eq!(refused("CALL compress_chunk('c')").1, "compress_chunk(unknown) is not a procedure");
        assert_eq!(refused("CALL recompress_chunk").0, "42601");
        assert_eq!(refused("CALL recompress_chunk('c') x").0, "42601");
        assert_eq!(refused("CALL 1").0, "42601");
    }
}
