//! Functions of `pg_catalog` about catalog objects: names, definitions, comments, visibility without a schema.

use std::sync::Arc;

use datafusion::logical_expr::ScalarUDF;
use meridian_planner_base::catalog_types::CatalogType;
use meridian_planner_base::environment::StatementEnvironment;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::settings::search_path::schemas_of_path;
use meridian_planner_logical::functions::identifiers::ObjectLookup;
use meridian_planner_logical::relations::RelationProvider;
use meridian_planner_syntax::tokens::{TokenCursor, tokenize};
use meridian_proto::modifier::ARRAY_OID_BIT;
use meridian_proto::pending_ddl::pending_ddl_of;
use meridian_proto::sqlstate::{INSUFFICIENT_PRIVILEGE, INTERNAL_ERROR, INVALID_PARAMETER_VALUE, SYNTAX_ERROR};
use meridian_proto::{RoleId, TableId};
use sqlparser::tokenizer::Token;

use super::addresses::find_address;
use super::call::SystemParameter::{Flag, Number, Object, Text};
use super::call::SystemReturnType::{Flag as GivesFlag, Integer, Of, Text as GivesText, TextArray, Time};
use super::call::{
    RowArguments, SystemCallContext, SystemFunction, SystemFunctionBody, SystemParameter, object, of_statement, strict,
};
use super::constants::{EXTENSION_ABOUT, EXTENSION_OID};
use super::descriptions::describe_object;
use super::expressions::ExpressionDeparser;
use super::fixed::FunctionRow;
use super::identities::{identify, identify_as_address};
use super::objects::{StatementObjects, function_by_oid};
use super::privileges::PRIVILEGES;
use super::relations::schemas as all_schemas;
use super::tool_functions::TOOL_FUNCTIONS;
use super::types::{type_name, type_row};
use super::values::CatalogValue;
use super::views::{updatable_columns, view_query, view_rule};
use super::{comments, constraints, enums, notifications, roles, sequences, signals, statements, user_routines};
use crate::acl_item::format_item;
use crate::actor::role_name;
use crate::relation::TableOrChunk;
use crate::statement_catalog::StatementCatalog;

/// PostgreSQL declares these with a `regclass`, so a name in a view means the relation that it meant at first.
const TAKE_REGCLASS: [&str; 3] = ["pg_relation_is_updatable", "pg_column_is_updatable", "pg_relation_is_publishable"];

/// The catalog function of that name for a statement; `None` for other names.
pub(crate) fn find(
    name: &str,
    catalog: &StatementCatalog,
    environment: &Arc<StatementEnvironment>,
) -> Option<Arc<ScalarUDF>> {
    let of_session =
        signals::find(name, catalog, environment).or_else(|| notifications::find(name, catalog, environment));
    if let Some(function) = of_session.or_else(|| statements::find(name, catalog)) {
        return Some(function);
    }
    let function = FUNCTIONS.iter().chain(PRIVILEGES).chain(TOOL_FUNCTIONS).find(|function| function.name == name)?;
    let in_session = if TAKE_REGCLASS.contains(&name) { None } else { catalog.with_session_path() };
    let objects = StatementObjects::new(in_session.unwrap_or_else(|| catalog.clone()));
    Some(Arc::new(of_statement(function, SystemCallContext { objects, environment: Arc::clone(environment) })))
}

/// A function about objects that never exist here. Always returns NULL.
const fn absent(name: &'static str, parameters: &'static [SystemParameter]) -> SystemFunction {
    strict(name, parameters, 1, GivesText, |_, _| Ok(CatalogValue::Null))
}

const fn visible(name: &'static str, run: SystemFunctionBody) -> SystemFunction {
    strict(name, &[Number], 1, GivesFlag, run)
}

/// [`updatable_columns`] of the relation in the first argument.
fn updatable(context: &SystemCallContext, arguments: &RowArguments) -> Result<Option<Vec<bool>>, SqlError> {
    let relation = object(context, arguments, 0, CatalogType::Regclass)?.and_then(|oid| context.objects.relation(oid));
    Ok(relation.and_then(|relation| updatable_columns(&context.objects.catalog, relation)))
}

static FUNCTIONS: &[SystemFunction] = &[
    SystemFunction {
        name: "format_type",
        parameters: &[Number, Number],
        required_count: 2,
        returns: GivesText,
        is_strict: false,
        run: format_type,
    },
    strict("pg_get_userbyid", &[Number], 1, Of(CatalogType::Name), |context, arguments| {
        let oid = arguments.number(0).unwrap_or_default();
        let role = arguments.oid(0).and_then(|oid| role_name(&context.objects.catalog.view, RoleId(oid)));
        Ok(role.unwrap_or_else(|| format!("unknown (OID={oid})")).into())
    }),
    strict("pg_encoding_to_char", &[Number], 1, Of(CatalogType::Name), |_, arguments| {
        Ok(encoding(arguments.number(0).unwrap_or(-1)).into())
    }),
    strict("pg_char_to_encoding", &[Text], 1, Integer, |_, arguments| {
        let name = arguments.text(0).unwrap_or_default().to_ascii_uppercase().replace('-', "");
        Ok((0..=UTF8).rev().find(|number| encoding(*number) == name).unwrap_or(-1).into())
    }),
    strict("getdatabaseencoding", &[], 0, Of(CatalogType::Name), |_, _| Ok(encoding(UTF8).into())),
    strict("pg_client_encoding", &[], 0, Of(CatalogType::Name), |context, _| {
        Ok(context.environment.settings().text("client_encoding").into())
    }),
    // Trees of expressions are SQL texts, in the form that is not pretty.
    strict("pg_get_expr", &[Text, Number, Flag], 2, GivesText, |context, arguments| {
        let (catalog, text) = (&context.objects.catalog, arguments.text(0));
        let table =
            arguments.oid(1).filter(|_| arguments.flag(2) == Some(true)).and_then(|id| catalog.table(TableId(id)));
        let pretty = table
            .zip(text)
            .and_then(|(table, text)| ExpressionDeparser::of_table(catalog, &table, true).respelled(text, &[]));
        Ok(pretty.as_deref().or(text).into())
    }),
    strict("pg_get_constraintdef", &[Number, Flag], 1, GivesText, |context, arguments| {
        let (oid, is_pretty) = (arguments.oid(0), arguments.flag(1) == Some(true));
        Ok(oid
            .and_then(|oid| {
                constraints::definition(&context.objects.catalog, oid, is_pretty)
                    .or_else(|| super::domains::definition(&context.objects.catalog, oid, is_pretty))
            })
            .into())
    }),
    strict("pg_get_indexdef", &[Number, Number, Flag], 1, GivesText, |context, arguments| {
        let column = arguments.number(1).and_then(|column| usize::try_from(column).ok()).unwrap_or(0);
        let (oid, is_pretty) = (arguments.oid(0), arguments.flag(2) == Some(true));
        Ok(oid.and_then(|oid| constraints::index_definition(&context.objects.catalog, oid, column, is_pretty)).into())
    }),
    absent("pg_get_partkeydef", &[Number]),
    absent("pg_get_partition_constraintdef", &[Number]),
    strict("pg_get_ruledef", &[Number, Flag], 1, GivesText, |context, arguments| {
        let (catalog, oid) = (&context.objects.catalog, arguments.oid(0));
        let of_view = || view_rule(catalog, context.objects.relation(oid?)?);
        Ok(super::policy_rules::definition(catalog, oid)?.or_else(of_view).into())
    }),
    strict("pg_get_serial_sequence", &[Text, Text], 2, GivesText, |context, arguments| {
        let table = object(context, arguments, 0, CatalogType::Regclass)?;
        let column = arguments.text(1).unwrap_or_default();
        let found = table.map(|table| sequences::of_column(&context.objects.catalog, table, column)).transpose()?;
        Ok(found.flatten().into())
    }),
    absent("pg_get_statisticsobjdef", &[Number]),
    absent("pg_get_statisticsobjdef_columns", &[Number]),
    strict("pg_get_triggerdef", &[Number, Flag], 1, GivesText, |context, arguments| {
        let is_pretty = arguments.flag(1) == Some(true);
        Ok(arguments
            .oid(0)
            .and_then(|oid| user_routines::trigger_definition(&context.objects.catalog, oid, is_pretty))
            .into())
    }),
    strict("pg_trigger_depth", &[], 0, Integer, |context, _| Ok(context.objects.catalog.overlay.trigger_depth.into())),
    strict("pg_get_viewdef", &[Object, Flag], 1, GivesText, |context, arguments| {
        let view = object(context, arguments, 0, CatalogType::Regclass)?;
        Ok(view.and_then(|view| view_query(&context.objects.catalog, view)).into())
    }),
    strict("pg_get_functiondef", &[Number], 1, GivesText, |context, arguments| {
        Ok(user_routines::routine(&context.objects.catalog, arguments.oid(0))
            .map(|routine| routine.definition())
            .into())
    }),
    strict("pg_get_function_arg_default", &[Number, Number], 2, GivesText, |context, arguments| {
        let routine = user_routines::routine(&context.objects.catalog, arguments.oid(0));
        let position = arguments.number(1).and_then(|number| usize::try_from(number - 1).ok());
        Ok(routine.zip(position).and_then(|(routine, at)| routine.parameters.get(at)?.default.clone()).into())
    }),
    absent("pg_get_function_sqlbody", &[Number]),
    strict("col_description", &[Number, Number], 2, GivesText, |context, arguments| {
        let place = arguments.oid(0).zip(arguments.number(1));
        Ok(place.and_then(|(oid, column)| comments::text(&context.objects.catalog, oid, column)).into())
    }),
    strict("shobj_description", &[Number, Text], 2, GivesText, |context, arguments| {
        let oid = arguments.oid(0).filter(|_| arguments.text(1) == Some("pg_database"));
        Ok(oid.and_then(|oid| super::databases::comment(&context.objects.catalog, oid)).into())
    }),
    strict("obj_description", &[Number, Text], 1, GivesText, |context, arguments| {
        // A row type has the OID of its relation, but not its comment.
        let is_relation = || context.objects.relation(arguments.oid(0)?).map(|relation| relation.has_row_type());
        if arguments.text(1) == Some("pg_type") && is_relation() == Some(true) {
            return Ok(CatalogValue::Null);
        }
        let is_extension = arguments.oid(0) == Some(EXTENSION_OID);
        let own = || comments::text(&context.objects.catalog, arguments.oid(0)?, 0);
        Ok(is_extension.then_some(EXTENSION_ABOUT).or_else(own).into())
    }),
    strict("pg_get_function_arguments", &[Number], 1, GivesText, function_arguments::<true>),
    strict("pg_get_function_identity_arguments", &[Number], 1, GivesText, function_arguments::<false>),
    strict("pg_get_function_result", &[Number], 1, GivesText, |context, arguments| {
        if let Some(routine) = user_routines::routine(&context.objects.catalog, arguments.oid(0)) {
            return Ok(routine.result().into());
        }
        let result = |function: &FunctionRow| {
            let name = type_name(function.result, None).unwrap_or_default();
            if function.returns_set { format!("SETOF {name}") } else { name }
        };
        Ok(arguments.oid(0).and_then(function_by_oid).map(result).into())
    }),
    strict("row_security_active", &[Object], 1, GivesFlag, |context, arguments| {
        let catalog = &context.objects.catalog;
        let relation = object(context, arguments, 0, CatalogType::Regclass)?
            .and_then(|oid| catalog.relation(&oid.to_string()).ok());
        Ok(relation
            .is_some_and(|(TableOrChunk::Table(table) | TableOrChunk::Chunk(table, _))| catalog.hides_rows(&table))
            .into())
    }),
    visible("pg_table_is_visible", |context, arguments| {
        let relation = arguments.oid(0).and_then(|oid| context.objects.relation(oid));
        Ok(relation.map(|relation| context.objects.is_visible(relation)).into())
    }),
    visible("pg_type_is_visible", |context, arguments| {
        let own = || enums::is_visible(&context.objects.catalog, arguments.oid(0)?);
        let of_rows = || {
            let relation = context.objects.relation(arguments.oid(0)? & !ARRAY_OID_BIT)?;
            relation.has_row_type().then(|| context.objects.is_visible(relation))
        };
        Ok(own().or_else(|| arguments.oid(0).and_then(type_row).map(|_| true)).or_else(of_rows).into())
    }),
    visible("pg_function_is_visible", |context, arguments| {
        let own = || user_routines::is_visible(&context.objects.catalog, arguments.oid(0)?);
        Ok(arguments.oid(0).and_then(function_by_oid).map(|_| true).or_else(own).into())
    }),
    // All objects of these kinds are PostgreSQL's own, and always visible.
    visible("pg_collation_is_visible", |_, _| Ok(true.into())),
    visible("pg_conversion_is_visible", |_, _| Ok(true.into())),
    visible("pg_opclass_is_visible", |_, _| Ok(true.into())),
    visible("pg_operator_is_visible", |_, _| Ok(true.into())),
    visible("pg_opfamily_is_visible", |_, _| Ok(true.into())),
    visible("pg_statistics_obj_is_visible", |_, _| Ok(true.into())),
    visible("pg_ts_config_is_visible", |_, _| Ok(true.into())),
    visible("pg_ts_dict_is_visible", |_, _| Ok(true.into())),
    visible("pg_ts_parser_is_visible", |_, _| Ok(true.into())),
    visible("pg_ts_template_is_visible", |_, _| Ok(true.into())),
    strict("pg_relation_is_updatable", &[Object, Flag], 2, Integer, |context, arguments| {
        // The bits are 4 for UPDATE, 8 for INSERT and 16 for DELETE.
        let commands: i32 = updatable(context, arguments)?.map_or(0, |all| if all.contains(&true) { 28 } else { 16 });
        Ok(commands.into())
    }),
    strict("pg_column_is_updatable", &[Object, Number, Flag], 3, GivesFlag, |context, arguments| {
        let relation = object(context, arguments, 0, CatalogType::Regclass)?;
        let is_table = relation.and_then(|oid| context.objects.relation(oid)).is_some_and(|found| found.is_table());
        let columns = updatable(context, arguments)?.unwrap_or_default();
        let position = arguments.number(1).and_then(|number| usize::try_from(number - 1).ok());
        Ok(position.is_some_and(|position| is_table || columns.get(position) == Some(&true)).into())
    }),
    strict("pg_relation_is_publishable", &[Object], 1, GivesFlag, |context, arguments| {
        let oid = object(context, arguments, 0, CatalogType::Regclass)?;
        Ok(oid.and_then(|oid| context.objects.relation(oid)).map(|relation| relation.is_table()).into())
    }),
    // Certificates and access rules are read again whenever they have changed, so only the privilege is left to check.
    strict("pg_reload_conf", &[], 0, GivesFlag, |context, _| {
        let denied = || SqlError::new(INSUFFICIENT_PRIVILEGE, "permission denied for function pg_reload_conf");
        context.objects.catalog.actor.is_superuser.then_some(true.into()).ok_or_else(denied)
    }),
    strict("_listening_channels", &[], 0, TextArray, |context, _| {
        let StatementEnvironment { notifications, pid, .. } = &*context.environment;
        Ok(CatalogValue::TextArray(notifications.iter().flat_map(|session| session.channels(*pid)).collect()))
    }),
    strict("pg_export_snapshot", &[], 0, GivesText, export_snapshot),
    strict("pg_describe_object", &[Number, Number, Number], 3, GivesText, describe_object),
    strict("_identify_object", &[Number, Number, Number], 3, GivesText, identify),
    strict("_identify_object_as_address", &[Number, Number, Number], 3, GivesText, identify_as_address),
    strict("_object_address", &[Text, Text, Text], 3, GivesText, find_address),
    strict("inet_server_addr", &[], 0, GivesText, |context, _| {
        Ok(context.environment.settings().text("listen_addresses").into())
    }),
    strict("inet_server_port", &[], 0, Integer, |context, _| {
        Ok(i32::try_from(context.environment.settings().number("port")).ok().into())
    }),
    strict("inet_client_addr", &[], 0, GivesText, |context, _| {
        Ok(client_address(context).map(|address| address.ip().to_canonical().to_string()).into())
    }),
    strict("inet_client_port", &[], 0, Integer, |context, _| {
        Ok(client_address(context).map(|address| i32::from(address.port())).into())
    }),
    strict("pg_postmaster_start_time", &[], 0, Time, |context, _| {
        Ok(CatalogValue::Time(context.objects.catalog.activity.started_us))
    }),
    strict("parse_ident", &[Text, Flag], 1, TextArray, |_, arguments| {
        let text = arguments.text(0).unwrap_or_default();
        let parts = parts_of_name(text, arguments.flag(1).unwrap_or(true));
        parts.map(CatalogValue::TextArray).map_err(|_| {
            SqlError::new(INVALID_PARAMETER_VALUE, format!("string is not a valid identifier: \"{text}\""))
        })
    }),
    // No query scans an index.
    strict("pg_stat_get_numscans", &[Number], 1, Integer, |_, _| Ok(0.into())),
    strict("_acl_grants", &[Text], 1, TextArray, |context, arguments| {
        let items = arguments.text(0).unwrap_or_default().lines();
        Ok(items.filter_map(|item| roles::explode(&context.objects.catalog, item)).flatten().collect::<Vec<_>>().into())
    }),
    strict("acldefault", &[Text, Number], 2, TextArray, default_privileges),
    strict("pg_my_temp_schema", &[], 0, Of(CatalogType::Oid), |context, _| {
        Ok(context.objects.catalog.overlay.temporary.as_deref().and_then(pending_ddl_of).unwrap_or(0).into())
    }),
    strict("pg_is_other_temp_schema", &[Number], 1, GivesFlag, |_, _| Ok(false.into())),
    // There are only PostgreSQL's built-in tablespaces, which have no location.
    strict("pg_tablespace_location", &[Number], 1, GivesText, |_, _| Ok("".into())),
    strict("current_schema", &[], 0, Of(CatalogType::Name), |context, _| {
        Ok(schemas(context, false).into_iter().next().into())
    }),
    strict("current_schemas", &[Flag], 1, TextArray, |context, arguments| {
        Ok(schemas(context, arguments.flag(0).unwrap_or(false)).into())
    }),
    strict("to_regclass", &[Text], 1, Of(CatalogType::Regclass), |context, arguments| {
        found(context, arguments, CatalogType::Regclass)
    }),
    strict("to_regtype", &[Text], 1, Of(CatalogType::Regtype), |context, arguments| {
        found(context, arguments, CatalogType::Regtype)
    }),
    strict("to_regproc", &[Text], 1, Of(CatalogType::Regproc), |context, arguments| {
        found(context, arguments, CatalogType::Regproc)
    }),
    strict("to_regprocedure", &[Text], 1, Of(CatalogType::Regprocedure), |context, arguments| {
        found(context, arguments, CatalogType::Regprocedure)
    }),
    strict("to_regnamespace", &[Text], 1, Of(CatalogType::Regnamespace), |context, arguments| {
        found(context, arguments, CatalogType::Regnamespace)
    }),
    strict("to_regcollation", &[Text], 1, Of(CatalogType::Regcollation), |context, arguments| {
        found(context, arguments, CatalogType::Regcollation)
    }),
    strict("to_regrole", &[Text], 1, Of(CatalogType::Regrole), |context, arguments| {
        found(context, arguments, CatalogType::Regrole)
    }),
];

fn export_snapshot(context: &SystemCallContext, _: &RowArguments) -> Result<CatalogValue, SqlError> {
    let id = context.objects.catalog.activity.note(context.environment.pid, |doing| {
        doing.has_exported = true;
        doing.snapshot.clone()
    });
    id.flatten().map(CatalogValue::Text).ok_or_else(|| {
        SqlError::unsupported("only a REPEATABLE READ transaction can export its snapshot")
            .with_hint("Begin with BEGIN ISOLATION LEVEL REPEATABLE READ.")
    })
}

fn parts_of_name(text: &str, is_strict: bool) -> Result<Vec<String>, SqlError> {
    let tokens = tokenize(text)?;
    let mut cursor = TokenCursor::new(text, &tokens);
    let mut parts = vec![cursor.identifier()?];
    while cursor.eat(&Token::Period) {
        parts.push(cursor.identifier()?);
    }
    if is_strict {
        cursor.expect_end()?;
    }
    Ok(parts)
}

fn client_address(context: &SystemCallContext) -> Option<std::net::SocketAddr> {
    let clients = context.objects.catalog.activity.clients();
    clients.iter().find(|(pid, _)| *pid == context.environment.pid)?.1.address
}

const UTF8: i64 = 6;

/// The name of an encoding by PostgreSQL's number, up to the last one in use.
fn encoding(number: i64) -> &'static str {
    const NAMES: [&str; 7] = ["SQL_ASCII", "EUC_JP", "EUC_CN", "EUC_KR", "EUC_TW", "EUC_JIS_2004", "UTF8"];
    usize::try_from(number).ok().and_then(|number| NAMES.get(number)).copied().unwrap_or_default()
}

/// The default privileges on a kind of object, for everybody and for its owner.
fn default_privileges(context: &SystemCallContext, arguments: &RowArguments) -> Result<CatalogValue, SqlError> {
    let (everybody, owner) = match arguments.text(0).unwrap_or_default() {
        "c" => ("", ""),
        "r" => ("", "arwdDxt"),
        "s" => ("", "rwU"),
        "d" => ("Tc", "CTc"),
        "f" => ("X", "X"),
        "l" | "T" => ("U", "U"),
        "L" => ("", "rw"),
        "n" => ("", "UC"),
        "p" => ("", "sA"),
        "t" => ("", "C"),
        "F" | "S" => ("", "U"),
        other => return Err(SqlError::new(INTERNAL_ERROR, format!("unrecognized object type abbreviation: {other}"))),
    };
    let role = arguments.oid(1).and_then(|oid| role_name(&context.objects.catalog.view, RoleId(oid)));
    let role = role.unwrap_or_default();
    let items = [("", everybody), (role.as_str(), owner)].into_iter().filter(|(_, privileges)| !privileges.is_empty());
    Ok(items.map(|(to, privileges)| format_item(to, privileges, &role)).collect::<Vec<_>>().into())
}

fn format_type(context: &SystemCallContext, arguments: &RowArguments) -> Result<CatalogValue, SqlError> {
    let Some(oid) = arguments.number(0) else { return Ok(CatalogValue::Null) };
    if oid == 0 {
        return Ok("-".into());
    }
    let typmod = arguments.number(1).and_then(|typmod| i32::try_from(typmod).ok());
    let name = u32::try_from(oid).ok().and_then(|oid| {
        enums::name_of(&context.objects.catalog, oid)
            .or_else(|| type_name(oid, typmod))
            .or_else(|| context.objects.row_type_name(oid))
    });
    Ok(name.unwrap_or_else(|| "???".to_owned()).into())
}

fn function_arguments<const WITH_DEFAULTS: bool>(
    context: &SystemCallContext,
    arguments: &RowArguments,
) -> Result<CatalogValue, SqlError> {
    if let Some(routine) = user_routines::routine(&context.objects.catalog, arguments.oid(0)) {
        return Ok(routine.arguments(WITH_DEFAULTS).into());
    }
    let list = |function: &FunctionRow| {
        let argument = |(place, oid): (usize, &u32)| {
            let type_name = type_name(*oid, None).unwrap_or_default();
            function.argument_names.get(place).map_or(type_name.clone(), |name| format!("{name} {type_name}"))
        };
        function.arguments.iter().enumerate().map(argument).collect::<Vec<_>>().join(", ")
    };
    Ok(arguments.oid(0).and_then(function_by_oid).map(list).into())
}

/// The OID of the object with this name. Returns NULL where a cast would fail.
fn found(
    context: &SystemCallContext,
    arguments: &RowArguments,
    catalog_type: CatalogType,
) -> Result<CatalogValue, SqlError> {
    let name = arguments.text(0).unwrap_or_default();
    // A number is not accepted as a name here.
    if name.trim().parse::<u32>().is_ok() {
        return Ok(CatalogValue::Null);
    }
    if catalog_type == CatalogType::Regclass {
        context.objects.catalog.check_relation_name(name)?;
    }
    match context.objects.find(catalog_type, name) {
        Ok(oid) => Ok(oid.into()),
        Err(error) if error.sqlstate == SYNTAX_ERROR => Err(error),
        Err(_) => Ok(CatalogValue::Null),
    }
}

/// The schemas in which names without a schema are searched. Schemas that do not exist are left out.
fn schemas(context: &SystemCallContext, with_implicit: bool) -> Vec<String> {
    let mut schemas = schemas_of_path(context.environment.settings().text("search_path"), &context.environment.user);
    let all = all_schemas(&context.objects.catalog);
    schemas.retain(|schema| all.iter().any(|(_, known)| known == schema));

    if with_implicit && !schemas.iter().any(|schema| schema == "pg_catalog") {
        schemas.insert(0, "pg_catalog".to_owned());
    }
    schemas
}
