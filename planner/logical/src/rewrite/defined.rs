//! Functions of `pg_catalog` that are defined in SQL. A call is replaced by the definition, with its argument for `$1`.

use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{
    Expr, FunctionArg, FunctionArgExpr, FunctionArguments, Ident, ObjectName, TableAlias, TableFactor, Value, VisitMut,
};
use meridian_planner_base::error::SqlError;
use meridian_planner_syntax::calls::function_name;
use meridian_planner_syntax::trees::{parse_expression, parse_query_text};
use meridian_planner_syntax::walk::visit_expressions_mut;

/// A name and its SQL. Names in the SQL begin with an underscore, so that they hide none of the argument's.
type Definition = (&'static str, &'static str);

const TABLES: &[Definition] = &[
    // No table is a partition. psql asks for every table with foreign keys.
    ("pg_partition_ancestors", "SELECT NULL::regclass AS relid WHERE false -- for any $1"),
    ("pg_show_all_settings", "SELECT * FROM pg_catalog.pg_settings"),
    (
        "pg_options_to_table",
        "SELECT split_part(_option, '=', 1) AS option_name, substring(_option FROM '=(.*)') AS option_value \
         FROM (SELECT unnest($1) AS _option) _options",
    ),
    (
        "aclexplode",
        "SELECT split_part(_grant, ',', 1)::oid AS grantor, split_part(_grant, ',', 2)::oid AS grantee, \
         split_part(_grant, ',', 3) AS privilege_type, split_part(_grant, ',', 4)::boolean AS is_grantable \
         FROM (SELECT unnest(_acl_grants(array_to_string($1, chr(10)))) AS _grant) _grants",
    ),
];

const SCALARS: &[Definition] = &[
    ("gen_random_uuid", "uuid()::uuid"),
    ("pg_partition_ancestors", "unnest('{}'::oid[]) -- for any $1"),
    // Indexes have no files of their own.
    ("pg_indexes_size", "(0 * pg_table_size($1))"),
    (
        "pg_database_size",
        "CASE WHEN has_database_privilege($1, 'CONNECT') THEN (SELECT sum(_bytes)::bigint FROM \
         (SELECT pg_total_relation_size(oid) AS _bytes FROM pg_catalog.pg_class WHERE relkind = 'r') _tables) END",
    ),
];

pub(super) fn in_from(table: &mut TableFactor) -> Result<(), SqlError> {
    let (name, arguments, alias, is_numbered) = match &*table {
        TableFactor::Table { name, args: Some(args), alias, with_ordinality, .. } => {
            (name, &args.args, alias, *with_ordinality)
        }
        TableFactor::Function { name, args, alias, with_ordinality, .. } => (name, args, alias, *with_ordinality),
        _ => return Ok(()),
    };
    let Some(definition) = find(TABLES, name) else { return Ok(()) };
    let numbered = format!("SELECT *, row_number() OVER () AS ordinality FROM ({}\n) _rows", definition.1);
    let query = parse_query_text(if is_numbered { &numbered } else { definition.1 })?;
    let subquery = Box::new(filled((*query).clone(), definition, arguments)?);
    let own = TableAlias { explicit: true, name: Ident::new(definition.0), columns: vec![], at: None };
    let alias = alias.clone().or(Some(own));
    *table = TableFactor::Derived { lateral: !arguments.is_empty(), subquery, alias, sample: None };
    Ok(())
}

pub(super) fn in_expression(expr: &mut Expr) -> Result<(), SqlError> {
    if let Expr::Function(function) = expr
        && let FunctionArguments::List(list) = &function.args
        && let Some(definition) = find(SCALARS, &function.name)
    {
        *expr = filled(parse_expression(definition.1)?, definition, &list.args)?;
    }
    Ok(())
}

fn find(definitions: &[Definition], name: &ObjectName) -> Option<Definition> {
    let name = function_name(name)?;
    definitions.iter().find(|(known, _)| *known == name).copied()
}

fn filled<T: VisitMut>(mut tree: T, (name, sql): Definition, arguments: &[FunctionArg]) -> Result<T, SqlError> {
    let argument = match (arguments, sql.contains("$1")) {
        ([], false) => return Ok(tree),
        ([FunctionArg::Unnamed(FunctionArgExpr::Expr(argument))], true) => argument,
        _ => return Err(SqlError::new("42883", format!("function {name} does not exist with these arguments"))),
    };
    let _ = visit_expressions_mut(&mut tree, |expr| {
        if matches!(expr, Expr::Value(value) if matches!(value.value, Value::Placeholder(_))) {
            *expr = argument.clone();
        }
        ControlFlow::<()>::Continue(())
    });
    Ok(tree)
}
