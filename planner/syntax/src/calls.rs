//! Names of built-in functions, and CALL of built-in procedures. Their signatures are in the binder's registry.

use meridian_planner_base::error::SqlError;
use meridian_proto::sqlstate::UNDEFINED_FUNCTION;
use sqlparser::ast::{
    self, Expr, FunctionArg, FunctionArguments, Ident, ObjectName, ObjectNamePart, SelectItem, SetExpr, Value,
};

use crate::output_names::HIDDEN;
use crate::statements::hypertable::{argument_expr, argument_name};

/// Procedures that write rows, and so are run by the session instead of a plan.
pub const REFRESH: &str = "refresh_continuous_aggregate";
pub const REFRESH_POLICY: &str = "policy_refresh_continuous_aggregate";

/// The built-in procedures. A CALL of any other name is one of a user's procedure.
pub const PROCEDURES: [&str; 30] = [
    "add_columnstore_policy",
    "attach_chunk",
    "backup_cluster",
    "cleanup_copy_chunk_operation",
    "convert_to_columnstore",
    "convert_to_rowstore",
    "copy_chunk",
    "detach_chunk",
    "discard_interrupted_restores",
    "drop_backup",
    "merge_chunks",
    "merge_chunks_concurrently",
    "move_chunk",
    "policy_backup",
    "policy_compaction",
    "policy_compression",
    "policy_reorder",
    "policy_retention",
    "policy_tiering",
    "recompress_chunk",
    "remove_columnstore_policy",
    "restore_cluster",
    "restore_continuous_aggregate",
    "restore_database",
    "restore_lost_chunks",
    "restore_table",
    "run_job",
    "split_chunk",
    REFRESH,
    REFRESH_POLICY,
];

/// The functions and procedures of the schema `timescaledb_experimental`.
const EXPERIMENTAL: [&str; 11] = [
    "add_policies",
    "allow_new_chunks",
    "alter_policies",
    "block_new_chunks",
    "cleanup_copy_chunk_operation",
    "copy_chunk",
    "move_chunk",
    "remove_all_policies",
    "remove_policies",
    "show_policies",
    "time_bucket_ng",
];

/// The functions of the schemas `_timescaledb_functions` and `_timescaledb_internal`, beside the policies.
const INTERNAL: [&str; 4] =
    ["ping_data_node", "restart_background_workers", "start_background_workers", "stop_background_workers"];

/// The name under which a procedure is planned. No client can write it.
pub fn hidden_name(name: &str) -> String {
    format!("{HIDDEN}{name}")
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
                    name.starts_with("policy_") || INTERNAL.contains(&name.as_str())
                }
                "information_schema" => name.starts_with("_pg_"),
                "timescaledb_experimental" => EXPERIMENTAL.contains(&name.as_str()),
                schema => ["pg_catalog", "public", "timescaledb", "toolkit_experimental"].contains(&schema),
            };
            is_there.then_some(name)
        }
        _ => None,
    }
}

/// The query that runs a built-in procedure; `None` if the query is not a CALL.
pub(crate) fn procedure_call(query: &ast::Query) -> Option<ast::Query> {
    let mut query = query.clone();
    let SetExpr::Select(select) = query.body.as_mut() else { return None };
    let ([SelectItem::UnnamedExpr(Expr::Function(function))], []) =
        (select.projection.as_mut_slice(), select.from.as_slice())
    else {
        return None;
    };
    let name = function_name(&function.name)?;
    let span = function.name.0.first()?.as_ident()?.span;
    function.name = ObjectName::from(vec![Ident::with_quote_and_span('"', span, hidden_name(&name))]);
    Some(query)
}

/// The procedure of a CALL if it is one of `names`, and the query for its arguments in the order of the parameters.
/// `names` are [`REFRESH`] or [`REFRESH_POLICY`]. `None` also if the arguments do not fit, which the binder reports.
pub fn called_procedure(call: &ast::Query, names: &[&'static str]) -> Option<(&'static str, ast::Query)> {
    let mut query = call.clone();
    let SetExpr::Select(select) = query.body.as_mut() else { return None };
    let SelectItem::UnnamedExpr(Expr::Function(function)) = select.projection.pop()? else { return None };
    let (called, FunctionArguments::List(list)) = (function_name(&function.name)?, &function.args) else { return None };
    let name = *names.iter().find(|name| hidden_name(name) == called)?;
    let arguments = match name {
        REFRESH => {
            by_position(&list.args, &["continuous_aggregate", "window_start", "window_end"], &["force", "options"])?
        }
        _ => by_position(&list.args, &["job_id", "config"], &[])?,
    };
    select.projection = arguments.iter().cloned().map(ast::SelectItem::UnnamedExpr).collect();
    Some((name, query))
}

/// An argument for each parameter. An optional one that is left out is NULL.
fn by_position(given: &[FunctionArg], required: &[&str], optional: &[&str]) -> Option<Vec<Expr>> {
    let mut values = vec![None; required.len() + optional.len()];
    let mut has_names = false;
    for (index, argument) in given.iter().enumerate() {
        let name = argument_name(argument);
        has_names |= name.is_some();
        let position = match name {
            Some(name) => required.iter().chain(optional).position(|known| *known == name)?,
            None if has_names => return None,
            None => index,
        };
        if values.get_mut(position)?.replace(argument_expr(argument)?.clone()).is_some() {
            return None;
        }
    }
    for value in &mut values[required.len()..] {
        value.get_or_insert_with(|| Expr::value(Value::Null));
    }
    values.into_iter().collect()
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;
    use crate::parse::parse;
    use crate::statement::Statement;

    #[test]
    fn arguments_of_a_refresh_come_by_position_or_name() {
        let placed = |arguments: &str| {
            let Statement::Call(call, _) = parse(&format!("CALL {REFRESH}({arguments})")).unwrap().remove(0) else {
                panic!()
            };
            called_procedure(&call, &[REFRESH]).map(|(_, query)| query.to_string())
        };
        assert!(placed("'v', 1, 2").is_some());
        assert_eq!(placed("'v', window_end => 2, window_start := 1"), placed("'v', 1, 2, NULL"));
        for unfit in ["'v', 1", "'v', 1, 2, true, NULL, 3", "'v', 1, 2, window_end => 2", "'v', window_start => 1, 2"] {
            assert_eq!(placed(unfit), None, "{unfit}");
        }
    }

    #[test]
    fn procedures_are_called_under_hidden_names() {
        let Statement::Call(query, _) = parse("CALL public.recompress_chunk('c', true)").unwrap().remove(0) else {
            panic!()
        };
        assert_eq!(query.to_string(), format!("SELECT \"{}\"('c', true)", hidden_name("recompress_chunk")));
        let Statement::Call(query, _) =
            parse("CALL _timescaledb_functions.policy_retention(1, '{}')").unwrap().remove(0)
        else {
            panic!()
        };
        assert_eq!(query.to_string(), format!("SELECT \"{}\"(1, '{{}}')", hidden_name("policy_retention")));
        let rejected = |sql: &str| match parse(sql) {
            Err(error) => (error.sqlstate, error.message),
            Ok(mut statements) => match statements.remove(0) {
                Statement::Rejected(error) => (error.sqlstate, error.message),
                other => panic!("{sql}: {other:?}"),
            },
        };
        assert_matches!(parse("CALL s.copy_chunk('c')").unwrap()[0], Statement::Routine(_));
        assert_eq!(rejected("CALL recompress_chunk").0, "42601");
        assert_eq!(rejected("CALL recompress_chunk('c') x").0, "42601");
        assert_eq!(rejected("CALL 1").0, "42601");
    }
}
