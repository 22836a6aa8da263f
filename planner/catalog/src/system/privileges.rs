//! `has_table_privilege` and similar functions.

use meridian_planner_base::catalog_types::CatalogType;
use meridian_planner_base::error::SqlError;
use meridian_planner_logical::functions::identifiers::ObjectLookup;
use meridian_proto::object::ObjectKind;
use meridian_proto::role::{EVERYBODY, ObjectClass, Privileges, Role};
use meridian_proto::sqlstate::{INVALID_PARAMETER_VALUE, UNDEFINED_COLUMN, UNDEFINED_OBJECT};
use meridian_proto::{DatabaseId, RoleId};

use super::call::SystemParameter::{Number, Object, Text};
use super::call::SystemReturnType::{Flag, Text as GivesText};
use super::call::{RowArguments, SystemCallContext, SystemFunction, SystemParameter, exact_object, object, strict};
use super::relations::ColumnRow;
use super::values::CatalogValue;
use crate::acl_item::format_item;
use crate::actor::{EffectiveRole, role_name};

/// Parameters of functions about one object. The role may be omitted.
const OF_OBJECT: &[SystemParameter] = &[Object, Object, Text];
const OF_COLUMN: &[SystemParameter] = &[Object, Object, Object, Text];

type Check = fn(&SystemCallContext, &RowArguments) -> Result<CatalogValue, SqlError>;

const fn privilege(name: &'static str, run: Check) -> SystemFunction {
    strict(name, OF_OBJECT, 2, Flag, run)
}

pub(super) static PRIVILEGES: &[SystemFunction] = &[
    privilege("has_table_privilege", |context, arguments| on_relation(context, arguments, TABLE)),
    privilege("has_any_column_privilege", on_any_column),
    privilege("has_sequence_privilege", |context, arguments| {
        on_relation(context, arguments, &["USAGE", "SELECT", "UPDATE"])
    }),
    strict("has_column_privilege", OF_COLUMN, 3, Flag, on_column),
    privilege("has_schema_privilege", on_schema),
    privilege("has_database_privilege", on_database),
    privilege("has_function_privilege", on_function),
    privilege("has_language_privilege", |_, arguments| always(arguments, &["USAGE"])),
    privilege("has_tablespace_privilege", |_, arguments| always(arguments, &["CREATE"])),
    privilege("has_type_privilege", |context, arguments| {
        requested_privileges(arguments, &["USAGE"])?;
        let found = object(context, arguments, object_place(arguments), CatalogType::Regtype)?;
        let name = found.map(|oid| context.objects.name(CatalogType::Regtype, oid)).transpose()?;
        Ok(name.flatten().map(|_| true).into())
    }),
    // No privilege on a setting can be granted.
    privilege("has_parameter_privilege", |context, arguments| {
        requested_privileges(arguments, &["SET", "ALTER SYSTEM"])?;
        Ok(actor(context, arguments, 3)?.is_superuser.into())
    }),
    privilege("has_server_privilege", |_, arguments| on_absent(arguments, "server")),
    privilege("has_foreign_data_wrapper_privilege", |_, arguments| on_absent(arguments, "foreign-data wrapper")),
    privilege("pg_has_role", has_role),
    strict("makeaclitem", &[Number, Number, Text, SystemParameter::Flag], 4, GivesText, make_item),
];

const TABLE: &[&str] = &["SELECT", "INSERT", "UPDATE", "DELETE", "TRUNCATE", "REFERENCES", "TRIGGER"];
const COLUMN: &[&str] = &["SELECT", "INSERT", "UPDATE", "REFERENCES"];

/// The last argument lists privileges, any of which is enough, each with or without the right to grant it.
fn requested_privileges(arguments: &RowArguments, known: &[&str]) -> Result<Vec<(String, bool)>, SqlError> {
    let requested = arguments.text(arguments.len() - 1).unwrap_or_default();
    let one = |privilege: &str| {
        let upper = privilege.trim().to_ascii_uppercase();
        let name = upper.trim_end_matches(" WITH GRANT OPTION").trim_end_matches(" WITH ADMIN OPTION");
        let unknown =
            || SqlError::new(INVALID_PARAMETER_VALUE, format!("unrecognized privilege type: \"{}\"", privilege.trim()));
        let known = known.contains(&name).then(|| (name.to_owned(), name.len() < upper.len()));
        known.ok_or_else(unknown)
    };
    requested.split(',').map(one).collect()
}

/// Index of the object's argument, which follows the optional role.
fn object_place(arguments: &RowArguments) -> usize {
    arguments.len() - 2
}

/// The role that is asked about: the first of `count` arguments, or the current one.
fn actor(context: &SystemCallContext, arguments: &RowArguments, count: usize) -> Result<EffectiveRole, SqlError> {
    let catalog = &context.objects.catalog;
    if arguments.len() < count {
        return Ok(EffectiveRole::clone(&catalog.actor));
    }
    if arguments.text(0) == Some("public") {
        return Ok(EffectiveRole::of_role(&catalog.view, &Role { id: EVERYBODY, ..Role::default() }));
    }

    let oid = exact_object(context, arguments, 0, CatalogType::Regrole)?.unwrap_or_default();
    let id = RoleId(oid);
    if let Some(role) = catalog.view.roles().find(|role| role.id == id) {
        return Ok(EffectiveRole::of_role(&catalog.view, &role));
    }

    // A predefined role has no entry in the catalog, and no attributes.
    let missing = || SqlError::new(UNDEFINED_OBJECT, format!("role with OID {oid} does not exist"));
    let name = role_name(&catalog.view, id).ok_or_else(missing)?;
    Ok(EffectiveRole::of_role(&catalog.view, &Role { id, name, ..Role::default() }))
}

fn always(arguments: &RowArguments, known: &[&str]) -> Result<CatalogValue, SqlError> {
    requested_privileges(arguments, known).map(|_| true.into())
}

/// For a kind of object that never exists here. An unknown name is an error, and an unknown OID gives NULL.
fn on_absent(arguments: &RowArguments, kind: &str) -> Result<CatalogValue, SqlError> {
    match arguments.text(object_place(arguments)) {
        Some(name) => Err(SqlError::new(UNDEFINED_OBJECT, format!("{kind} \"{name}\" does not exist"))),
        None => requested_privileges(arguments, &["USAGE"]).map(|_| CatalogValue::Null),
    }
}

/// The `aclitem` of a grantee, a grantor, some privileges, and whether they may be granted.
fn make_item(context: &SystemCallContext, arguments: &RowArguments) -> Result<CatalogValue, SqlError> {
    let mut held = Privileges::NONE;
    for name in arguments.text(2).unwrap_or_default().split(',').map(str::trim) {
        let unknown = || SqlError::new(INVALID_PARAMETER_VALUE, format!("unrecognized privilege type: \"{name}\""));
        held.0 |= Privileges::named(&name.to_ascii_uppercase()).ok_or_else(unknown)?.0;
    }
    let grantable = if arguments.flag(3) == Some(true) { held } else { Privileges::NONE };

    let name_at = |place: usize| {
        let oid = arguments.oid(place).unwrap_or_default();
        role_name(&context.objects.catalog.view, RoleId(oid)).unwrap_or_else(|| oid.to_string())
    };
    let grantee = if arguments.oid(0) == Some(EVERYBODY.0) { String::new() } else { name_at(0) };
    Ok(format_item(&grantee, &held.letters(grantable), &name_at(1)).into())
}

fn holds(
    context: &SystemCallContext,
    actor: &EffectiveRole,
    oid: u32,
    class: ObjectClass,
    requested: &[(String, bool)],
) -> bool {
    includes_any(actor.privileges(&context.objects.catalog.view.access(oid), class), requested)
}

fn includes_any((held, grantable): (Privileges, Privileges), requested: &[(String, bool)]) -> bool {
    requested.iter().any(|(name, is_grant)| {
        let wanted = Privileges::named(name).unwrap_or_default();
        if *is_grant { grantable.has(wanted) } else { held.has(wanted) }
    })
}

fn on_function(context: &SystemCallContext, arguments: &RowArguments) -> Result<CatalogValue, SqlError> {
    let (requested, actor) = (requested_privileges(arguments, &["EXECUTE"])?, actor(context, arguments, 3)?);
    // Everybody may call the built-in functions.
    let found = object(context, arguments, object_place(arguments), CatalogType::Regprocedure).ok().flatten();
    let own = found.filter(|oid| context.objects.catalog.view.objects().any(|object| object.oid == *oid));
    Ok(own.is_none_or(|oid| holds(context, &actor, oid, ObjectClass::Routine, &requested)).into())
}

fn on_relation(
    context: &SystemCallContext,
    arguments: &RowArguments,
    known: &[&str],
) -> Result<CatalogValue, SqlError> {
    let requested = requested_privileges(arguments, known)?;
    let actor = actor(context, arguments, 3)?;
    let found = object(context, arguments, object_place(arguments), CatalogType::Regclass)?;
    // NULL for an OID without an object.
    let Some(oid) = found.filter(|oid| context.objects.relation(*oid).is_some()) else { return Ok(CatalogValue::Null) };
    Ok(on_object(context, &actor, oid, &requested).into())
}

fn on_object(context: &SystemCallContext, actor: &EffectiveRole, oid: u32, requested: &[(String, bool)]) -> bool {
    let catalog = &context.objects.catalog;
    // Everybody may read the catalogs.
    if oid < meridian_proto::FIRST_OID {
        return actor.is_superuser || requested.iter().any(|(name, is_grant)| name == "SELECT" && !is_grant);
    }
    let mut objects = catalog.objects().into_iter();
    let is_sequence = objects.any(|object| object.oid == oid && matches!(object.kind, ObjectKind::Sequence(_)));
    holds(context, actor, oid, if is_sequence { ObjectClass::Sequence } else { ObjectClass::Relation }, requested)
}

fn on_column(context: &SystemCallContext, arguments: &RowArguments) -> Result<CatalogValue, SqlError> {
    let requested = requested_privileges(arguments, COLUMN)?;
    let actor = actor(context, arguments, 4)?;
    let place = arguments.len() - 3;
    let oid = object(context, arguments, place, CatalogType::Regclass)?;
    let Some(relation) = oid.and_then(|oid| context.objects.relation(oid)) else { return Ok(CatalogValue::Null) };
    let column = match (arguments.text(place + 1), arguments.number(place + 1)) {
        (Some(name), _) => {
            let message = || format!("column \"{name}\" of relation \"{}\" does not exist", relation.name);
            let found = relation.columns.iter().find(|column| column.name == name);
            Some(found.ok_or_else(|| SqlError::new(UNDEFINED_COLUMN, message()))?)
        }
        (None, number) => relation.columns.iter().find(|column| Some(i64::from(column.number)) == number),
    };
    Ok(column.map(|column| holds_on_column(context, &actor, relation.oid, column, &requested)).into())
}

fn on_any_column(context: &SystemCallContext, arguments: &RowArguments) -> Result<CatalogValue, SqlError> {
    let requested = requested_privileges(arguments, COLUMN)?;
    let actor = actor(context, arguments, 3)?;
    let oid = object(context, arguments, object_place(arguments), CatalogType::Regclass)?;
    let Some(relation) = oid.and_then(|oid| context.objects.relation(oid)) else { return Ok(CatalogValue::Null) };

    let is_held = |column| holds_on_column(context, &actor, relation.oid, column, &requested);
    Ok((on_object(context, &actor, relation.oid, &requested) || relation.columns.iter().any(is_held)).into())
}

fn holds_on_column(
    context: &SystemCallContext,
    actor: &EffectiveRole,
    relation: u32,
    column: &ColumnRow,
    requested: &[(String, bool)],
) -> bool {
    let privileges = actor.column_privileges(&context.objects.catalog.view.access(relation), column.id);
    includes_any(privileges, requested) || on_object(context, actor, relation, requested)
}

fn on_schema(context: &SystemCallContext, arguments: &RowArguments) -> Result<CatalogValue, SqlError> {
    let requested = requested_privileges(arguments, &["CREATE", "USAGE"])?;
    let actor = actor(context, arguments, 3)?;
    let found = exact_object(context, arguments, object_place(arguments), CatalogType::Regnamespace)?;
    let name = found.map(|oid| context.objects.name(CatalogType::Regnamespace, oid)).transpose()?;
    let Some(oid) = found.filter(|_| name.flatten().is_some()) else { return Ok(CatalogValue::Null) };
    let is_catalog = oid < meridian_proto::FIRST_OID && oid != meridian_proto::role::PUBLIC_SCHEMA_OID;
    let reads = is_catalog && requested.iter().any(|(name, is_grant)| name == "USAGE" && !is_grant);
    Ok((reads || holds(context, &actor, oid, ObjectClass::Schema, &requested)).into())
}

fn on_database(context: &SystemCallContext, arguments: &RowArguments) -> Result<CatalogValue, SqlError> {
    let requested = requested_privileges(arguments, &["CREATE", "CONNECT", "TEMPORARY", "TEMP"])?;
    let actor = actor(context, arguments, 3)?;
    let (view, place) = (&context.objects.catalog.view, object_place(arguments));
    let database = match arguments.text(place) {
        Some(name) => Some(view.database_by_name(name)?),
        None => arguments.oid(place).and_then(|oid| view.database(DatabaseId(oid))),
    };
    Ok(database.map(|database| holds(context, &actor, database.id.0, ObjectClass::Database, &requested)).into())
}

fn has_role(context: &SystemCallContext, arguments: &RowArguments) -> Result<CatalogValue, SqlError> {
    let requested = requested_privileges(arguments, &["MEMBER", "USAGE"])?;
    let actor = actor(context, arguments, 3)?;
    if actor.role == EVERYBODY {
        return Err(SqlError::new(UNDEFINED_OBJECT, "role \"public\" does not exist"));
    }

    let Some(role) = exact_object(context, arguments, object_place(arguments), CatalogType::Regrole)? else {
        return Ok(CatalogValue::Null);
    };
    let role = RoleId(role);
    let has = |(name, is_grant): &(String, bool)| match name.as_str() {
        _ if *is_grant => is_admin(context, &actor, role),
        "USAGE" => actor.acts_as(role),
        _ => actor.is_member(role),
    };
    Ok(requested.iter().any(has).into())
}

/// Whether the actor or one of its groups is a member of `group` WITH ADMIN OPTION.
fn is_admin(context: &SystemCallContext, actor: &EffectiveRole, group: RoleId) -> bool {
    let mut own = context.objects.catalog.view.roles().filter(|role| actor.was_granted(role.id));
    actor.is_superuser
        || own.any(|role| role.member_of.iter().any(|membership| membership.role == group && membership.is_admin))
}
