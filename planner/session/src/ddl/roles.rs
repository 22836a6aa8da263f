//! Roles, owners and privileges. Their changes are part of the transaction (R16).

use datafusion::scalar::ScalarValue;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::StatementOutcome;
use meridian_planner_base::password::verifier_of;
use meridian_planner_catalog::actor::role_id;
use meridian_planner_catalog::routines::lookup::definition_of;
use meridian_planner_catalog::statement_catalog::{PUBLIC, StatementCatalog};
use meridian_planner_logical::plan::{StatementPlanner, is_built_in};
use meridian_planner_logical::row_expressions::constant_of;
use meridian_planner_syntax::name::QualifiedName;
use meridian_planner_syntax::statements::roles::{
    GrantTarget, GrantTargets, MemberChange, PrivilegeChange, RoleOptions, RoleSpec, RoleStatement,
};
use meridian_proto::command::MetaCommand;
use meridian_proto::database::no_database;
use meridian_proto::object::ObjectKind;
use meridian_proto::release::ClusterVersion;
use meridian_proto::role::{
    AccessChange, BOOTSTRAP, DATABASE_OWNER, DefaultGrant, EVERYBODY, Grant, ObjectClass, ObjectName,
    PUBLIC_SCHEMA_OID, Privileges, Role, RoleMembership, WHOLE_OBJECT,
};
use meridian_proto::sqlstate::{
    INSUFFICIENT_PRIVILEGE, INVALID_DATETIME_FORMAT, INVALID_SCHEMA_NAME, OBJECT_IN_USE, PRIVILEGE_NOT_GRANTED,
    PRIVILEGE_NOT_REVOKED, SUCCESSFUL_COMPLETION, UNDEFINED_OBJECT,
};
use meridian_proto::{ColumnId, RoleId, SqlType, TableId, TimeUs};
use sqlparser::ast;
use tokio_util::sync::CancellationToken;

use super::DdlExecutor;
use super::column_grants::{find_granted_columns, with_dependent_revokes};
use crate::results::done;

/// An object whose access can change.
struct Object {
    name: ObjectName,
    class: ObjectClass,
    oid: u32,
    shown: String,
}

pub(super) fn permission_denied(what: &str) -> SqlError {
    SqlError::new(INSUFFICIENT_PRIVILEGE, format!("permission denied to {what}"))
}

impl DdlExecutor<'_> {
    /// Commands that give a new object its owner, and the default privileges of that owner.
    pub(super) fn ownership(catalog: &StatementCatalog, name: &ObjectName, class: ObjectClass) -> Vec<MetaCommand> {
        let actor = &catalog.actor;
        let change = |change| MetaCommand::ChangeAccess { object: name.clone(), change };
        let mut commands = Vec::new();
        if actor.role != BOOTSTRAP {
            commands.push(change(AccessChange::Own(actor.role)));
        }
        let namespace = match name {
            ObjectName::Relation { namespace, .. } => Some(namespace),
            _ => None,
        };
        let role = catalog.view.roles().find(|role| role.id == actor.role);
        let fits = |default: &&DefaultGrant| {
            default.database == catalog.view.current_database()
                && default.class == class
                && default.namespace.as_ref().is_none_or(|schema| Some(schema) == namespace)
        };
        let defaults = role.iter().flat_map(|role| role.defaults.iter().filter(fits));
        if class == ObjectClass::Routine && !defaults.clone().any(is_closing) {
            commands.push(change(AccessChange::Grant(Grant::new(EVERYBODY, Privileges::EXECUTE))));
        }
        commands.extend(
            defaults.filter(|default| !is_closing(default)).map(|default| change(AccessChange::Grant(default.grant))),
        );
        commands
    }

    pub(super) async fn change_roles(
        &mut self,
        statement: &RoleStatement,
        cancel: &CancellationToken,
    ) -> Result<StatementOutcome, SqlError> {
        self.session.check_may_write(statement.tag())?;
        let snapshot = self.session.statement_snapshot(cancel).await?;
        let catalog = self.session.statement_catalog(&snapshot);
        match statement {
            RoleStatement::Create { name, options } => self.create_role(name, options, &catalog, cancel).await?,
            RoleStatement::Alter { role, options } => {
                let id = self.role_of(role, &catalog)?;
                let is_own_password =
                    *options == RoleOptions { password: options.password.clone(), ..RoleOptions::default() };
                if !(is_own_password && id == catalog.actor.role) {
                    check_manages(&catalog, id, options)?;
                }
                let options = self.read_options(options, &catalog)?;
                self.alter_role(id, cancel, |role| options.apply(role)).await?;
            }
            RoleStatement::Rename { from, to } => {
                let id = role_id(&catalog.view, from)?;
                check_manages(&catalog, id, &RoleOptions::default())?;
                if self.session.user == *from {
                    return Err(SqlError::unsupported("session user cannot be renamed"));
                }
                self.alter_role(id, cancel, |role| role.name.clone_from(to)).await?;
            }
            RoleStatement::Configure(change) => Box::pin(self.configure(change, &catalog, cancel)).await?,
            RoleStatement::Drop { roles, if_exists } => self.drop_roles(roles, *if_exists, &catalog, cancel).await?,
            RoleStatement::Members(change) => self.change_members(change, &catalog, cancel).await?,
            RoleStatement::Privileges(change) => {
                let commands = self.privilege_commands(change, &catalog)?;
                self.queue_access(commands, &catalog)?;
            }
            RoleStatement::Defaults { creators, schemas, change } => {
                self.change_defaults(creators, schemas, change, &catalog, cancel).await?;
            }
            RoleStatement::Own { object, owner } => {
                let owner = self.role_of(owner, &catalog)?;
                let object = find_object(object, &catalog)?;
                let mut commands = vec![own(&object, owner, &catalog)?];
                commands.extend(own_sequences(TableId(object.oid), owner, &catalog));
                if object.class == ObjectClass::Database
                    && !(catalog.actor.creates_databases || catalog.actor.is_superuser)
                {
                    return Err(permission_denied("change owner of database"));
                }
                self.queue_access(commands, &catalog)?;
            }
            RoleStatement::ReassignOwned { from, to } => {
                let to = self.role_of(to, &catalog)?;
                let from = self.roles_of(from, &catalog)?;
                let mut commands = Vec::new();
                for object in all_objects(&catalog).into_iter().chain(all_databases(&catalog)) {
                    if from.contains(&catalog.view.access(object.oid).owner) {
                        commands.push(own(&object, to, &catalog)?);
                    }
                }
                commands.extend(catalog.reassign_jobs(&from, to)?);
                self.queue_access(commands, &catalog)?;
            }
            RoleStatement::DropOwned { roles, cascade } => {
                let roles = self.roles_of(roles, &catalog)?;
                let mut commands = release_grants_and_jobs(&roles, &catalog)?;
                if let Some(release) = catalog.release_backup_policy(&roles) {
                    let message = "the cluster's backup policy stays, and passes to the bootstrap superuser";
                    self.session.notice("NOTICE", SUCCESSFUL_COMPLETION, message.to_owned());
                    commands.push(release);
                }
                self.queue_access(commands, &catalog)?;
                Box::pin(self.remove_owned(&roles, *cascade, &catalog, cancel)).await?;
                Box::pin(self.release_policies(&roles)).await?;
            }
        }
        Ok(done(statement.tag()))
    }

    pub(super) fn role_of(&self, spec: &RoleSpec, catalog: &StatementCatalog) -> Result<RoleId, SqlError> {
        match spec {
            RoleSpec::Name(name) => role_id(&catalog.view, name),
            RoleSpec::Current => Ok(catalog.actor.role),
            RoleSpec::Session => role_id(&catalog.view, self.session.settings().text("session_authorization")),
            RoleSpec::Everybody => Err(SqlError::new(UNDEFINED_OBJECT, "role \"public\" does not exist")),
        }
    }

    fn roles_of(&self, specs: &[RoleSpec], catalog: &StatementCatalog) -> Result<Vec<RoleId>, SqlError> {
        specs.iter().map(|spec| self.role_of(spec, catalog)).collect()
    }

    /// Keeps changes of owners and privileges for the commit.
    fn queue_access(&mut self, commands: Vec<MetaCommand>, catalog: &StatementCatalog) -> Result<(), SqlError> {
        Self::check_new_owners(&commands, catalog)?;
        commands.into_iter().try_for_each(|command| self.session.queue_ddl(command))
    }

    async fn create_role(
        &mut self,
        name: &str,
        options: &RoleOptions,
        catalog: &StatementCatalog,
        cancel: &CancellationToken,
    ) -> Result<(), SqlError> {
        if !catalog.actor.creates_roles && !catalog.actor.is_superuser {
            return Err(permission_denied("create role"));
        }
        if options.is_superuser == Some(true) && !catalog.actor.is_superuser {
            return Err(SqlError::new(INSUFFICIENT_PRIVILEGE, "must be superuser to create superusers"));
        }
        let groups = self.roles_of(&options.groups, catalog)?;
        check_gives(catalog, &groups)?;
        let members: Vec<(RoleId, bool)> = options
            .members
            .iter()
            .map(|(member, is_admin)| Ok((self.role_of(member, catalog)?, *is_admin)))
            .collect::<Result<_, SqlError>>()?;
        let read = self.read_options(options, catalog)?;
        let member_of = groups.into_iter().map(|role| RoleMembership { role, is_admin: false }).collect();
        let mut role = Role { name: name.to_owned(), inherits: true, member_of, ..Role::default() };
        read.apply(&mut role);
        self.add_role(role, cancel).await?;
        if members.is_empty() {
            return Ok(());
        }
        let view = self.session.describing_catalog(true).await?.view;
        let group = role_id(&view, name)?;
        for (member, is_admin) in members {
            self.alter_role(member, cancel, |role| join(role, group, is_admin)).await?;
        }
        Ok(())
    }

    async fn drop_roles(
        &mut self,
        roles: &[RoleSpec],
        if_exists: bool,
        catalog: &StatementCatalog,
        cancel: &CancellationToken,
    ) -> Result<(), SqlError> {
        let mut dropped = Vec::new();
        for spec in roles {
            match self.role_of(spec, catalog) {
                Ok(id) if id == catalog.actor.role => {
                    return Err(SqlError::new(OBJECT_IN_USE, "current user cannot be dropped"));
                }
                Ok(id) => {
                    check_manages(catalog, id, &RoleOptions::default())?;
                    dropped.push(id);
                }
                Err(error) if if_exists && error.sqlstate == UNDEFINED_OBJECT => {
                    self.session.notice("NOTICE", SUCCESSFUL_COMPLETION, format!("{}, skipping", error.message));
                }
                Err(error) => return Err(error),
            }
        }
        self.remove_roles(&dropped, catalog, cancel).await
    }

    async fn change_members(
        &mut self,
        change: &MemberChange,
        catalog: &StatementCatalog,
        cancel: &CancellationToken,
    ) -> Result<(), SqlError> {
        let groups = self.roles_of(&change.groups, catalog)?;
        let members = self.roles_of(&change.members, catalog)?;
        check_gives(catalog, &groups)?;
        for member in members {
            self.alter_role(member, cancel, |role| {
                for group in &groups {
                    match (change.is_grant, change.admin) {
                        (true, is_admin) => join(role, *group, is_admin),
                        (false, true) => {
                            role.member_of
                                .iter_mut()
                                .filter(|membership| membership.role == *group)
                                .for_each(|membership| membership.is_admin = false);
                        }
                        (false, false) => role.member_of.retain(|membership| membership.role != *group),
                    }
                }
            })
            .await?;
        }
        Ok(())
    }

    fn privilege_commands(
        &mut self,
        change: &PrivilegeChange,
        catalog: &StatementCatalog,
    ) -> Result<Vec<MetaCommand>, SqlError> {
        let grantees = self.grantees(&change.roles, catalog)?;
        let objects = match &change.targets {
            GrantTargets::Open => return Ok(Vec::new()),
            GrantTargets::RoutinesIn(is_procedure, schemas) => {
                let mut all = catalog.objects();
                all.retain(|object| {
                    schemas.contains(&object.namespace)
                        && definition_of(object).is_ok_and(|routine| routine.is_procedure == *is_procedure)
                });
                all.iter().map(|routine| routine_object(routine)).collect()
            }
            GrantTargets::Objects(targets) => {
                // Everybody may call the built-in functions.
                let is_own = |target: &GrantTarget| {
                    let GrantTarget::Routine(routine) = target else { return false };
                    catalog.routines(&routine.name).is_empty() && is_built_in(&routine.name.name)
                };
                targets
                    .iter()
                    .filter(|target| !is_own(target))
                    .map(|target| find_object(target, catalog))
                    .collect::<Result<Vec<_>, _>>()?
            }
            GrantTargets::AllIn(class, schemas) => {
                for schema in schemas {
                    catalog.namespace_for_new(&QualifiedName { schema: Some(schema.clone()), name: String::new() })?;
                }
                let is_in = |object: &Object| {
                    object.class == *class
                        && matches!(&object.name, ObjectName::Relation { namespace, .. } if schemas.contains(namespace))
                };
                all_objects(catalog).into_iter().filter(is_in).collect()
            }
        };
        let mut commands = Vec::new();
        for object in objects {
            let whole = (WHOLE_OBJECT, change.privileges.unwrap_or(object.class.all()));
            let columns = find_granted_columns(&change.columns, object.oid, &object.shown, catalog)?;
            let access = catalog.view.access(object.oid);

            let mut changes = Vec::new();
            for (column, requested) in [whole].into_iter().chain(columns) {
                let wanted = self.grantable(&object, column, requested, change.is_grant, catalog)?;
                if wanted.is_empty() {
                    continue;
                }
                if change.cascade && column == WHOLE_OBJECT {
                    check_not_passed_on(&object, wanted, &grantees, catalog)?;
                }
                let grantor = catalog.actor.column_grantor(&access, column, wanted);
                for grantee in &grantees {
                    let grantable = if change.option { wanted } else { Privileges::NONE };
                    let grant = Grant { grantee: *grantee, privileges: wanted, grantable, column, grantor };
                    changes.push(if change.is_grant {
                        AccessChange::Grant(grant)
                    } else {
                        AccessChange::Revoke { grant, options_only: change.option }
                    });
                }
            }

            let changes = with_dependent_revokes(&access, changes, change.cascade)?;
            commands.extend(
                changes.into_iter().map(|change| MetaCommand::ChangeAccess { object: object.name.clone(), change }),
            );
        }
        Ok(commands)
    }

    /// Reduces the asked privileges to those that the current role may grant. As in PostgreSQL, a role that has some
    /// privilege on the object gets a warning instead of an error.
    fn grantable(
        &mut self,
        object: &Object,
        column: ColumnId,
        requested: Privileges,
        is_grant: bool,
        catalog: &StatementCatalog,
    ) -> Result<Privileges, SqlError> {
        let access = catalog.view.access(object.oid);
        let (held, grantable) = if column == WHOLE_OBJECT {
            catalog.actor.privileges(&access, object.class)
        } else {
            catalog.actor.column_privileges(&access, column)
        };
        let granted = Privileges(requested.0 & grantable.0);
        if granted == requested {
            return Ok(requested);
        }
        if held.is_empty() {
            return Err(permission_denied_for(object));
        }
        let (sqlstate, what) = if is_grant {
            (PRIVILEGE_NOT_GRANTED, "were granted")
        } else {
            (PRIVILEGE_NOT_REVOKED, "could be revoked")
        };
        let amount = if granted.is_empty() { "no" } else { "not all" };
        self.session.notice("WARNING", sqlstate, format!("{amount} privileges {what} for \"{}\"", object.shown));
        Ok(granted)
    }

    pub(super) fn grantees(&self, roles: &[RoleSpec], catalog: &StatementCatalog) -> Result<Vec<RoleId>, SqlError> {
        let role_id =
            |role: &RoleSpec| if *role == RoleSpec::Everybody { Ok(EVERYBODY) } else { self.role_of(role, catalog) };
        roles.iter().map(role_id).collect()
    }

    async fn change_defaults(
        &mut self,
        creators: &[RoleSpec],
        schemas: &[String],
        change: &PrivilegeChange,
        catalog: &StatementCatalog,
        cancel: &CancellationToken,
    ) -> Result<(), SqlError> {
        let GrantTargets::AllIn(class, _) = change.targets else { return Ok(()) };
        let creators = if creators.is_empty() { vec![catalog.actor.role] } else { self.roles_of(creators, catalog)? };
        if let Some(other) = creators.iter().find(|role| !catalog.actor.is_member(**role)) {
            return Err(permission_denied(&format!("change default privileges of role {other}")));
        }
        let grantees = self.grantees(&change.roles, catalog)?;
        let namespaces: Vec<Option<String>> =
            if schemas.is_empty() { vec![None] } else { schemas.iter().cloned().map(Some).collect() };
        let privileges = change.privileges.unwrap_or(class.all());
        for creator in creators {
            self.alter_role(creator, cancel, |role| {
                for (namespace, grantee) in
                    namespaces.iter().flat_map(|namespace| grantees.iter().map(move |role| (namespace, role)))
                {
                    let grantable = if change.option { privileges } else { Privileges::NONE };
                    let grant = Grant { grantable, ..Grant::new(*grantee, privileges) };
                    let (database, namespace) = (catalog.view.current_database(), namespace.clone());
                    change_default(role, DefaultGrant { database, namespace, class, grant }, change.is_grant);
                }
            })
            .await?;
        }
        Ok(())
    }

    /// The options as they are stored: no password, but its verifier.
    fn read_options(&mut self, options: &RoleOptions, catalog: &StatementCatalog) -> Result<ReadOptions, SqlError> {
        if options.bypasses_row_security == Some(true) {
            if !catalog.actor.is_superuser {
                return Err(SqlError::new(INSUFFICIENT_PRIVILEGE, "must be superuser to give a role BYPASSRLS"));
            }
            catalog.view.cluster_version().require(ClusterVersion::SECOND, "BYPASSRLS")?;
        }
        let verifier = match &options.password {
            Some(Some(password)) if password.is_empty() => {
                self.session.notice(
                    "NOTICE",
                    SUCCESSFUL_COMPLETION,
                    "empty string is not a valid password, clearing password",
                );
                Some(None)
            }
            Some(Some(password)) => {
                let iterations = u32::try_from(self.session.number("scram_iterations")).unwrap_or(u32::MAX);
                Some(Some(verifier_of(password, iterations)?.to_string()))
            }
            Some(None) => Some(None),
            None => None,
        };
        let valid_until = match &options.valid_until {
            None => None,
            Some(text) if text == "infinity" => Some(None),
            Some(text) => {
                let planning = StatementPlanner::new(&self.session.gateway.base, self.session.environment(), catalog);
                let literal = ast::Expr::Value(ast::Value::SingleQuotedString(text.clone()).into());
                match constant_of(&planning, &literal, &SqlType::Timestamptz)? {
                    ScalarValue::TimestampMicrosecond(us, _) => Some(us.map(TimeUs)),
                    other => return Err(SqlError::new(INVALID_DATETIME_FORMAT, format!("invalid time {other}"))),
                }
            }
        };
        let connections_max = options.connections_max.map(|max| u32::try_from(max).ok());
        Ok(ReadOptions { given: options.clone(), verifier, valid_until, connections_max })
    }
}

struct ReadOptions {
    given: RoleOptions,
    verifier: Option<Option<String>>,
    valid_until: Option<Option<TimeUs>>,
    connections_max: Option<Option<u32>>,
}

impl ReadOptions {
    fn apply(&self, role: &mut Role) {
        let flags = [
            (self.given.is_superuser, &mut role.is_superuser),
            (self.given.inherits, &mut role.inherits),
            (self.given.creates_roles, &mut role.creates_roles),
            (self.given.creates_databases, &mut role.creates_databases),
            (self.given.can_login, &mut role.can_login),
            (self.given.bypasses_row_security, &mut role.bypasses_row_security),
        ];
        for (given, flag) in flags {
            *flag = given.unwrap_or(*flag);
        }
        if let Some(verifier) = &self.verifier {
            role.verifier.clone_from(verifier);
        }
        role.valid_until = self.valid_until.unwrap_or(role.valid_until);
        role.connections_max = self.connections_max.unwrap_or(role.connections_max);
    }
}

fn join(role: &mut Role, group: RoleId, is_admin: bool) {
    match role.member_of.iter_mut().find(|membership| membership.role == group) {
        Some(membership) => membership.is_admin |= is_admin,
        None => role.member_of.push(RoleMembership { role: group, is_admin }),
    }
}

fn change_default(role: &mut Role, requested: DefaultGrant, is_grant: bool) {
    let place =
        |default: &DefaultGrant| (default.database, default.namespace.clone(), default.class, default.grant.grantee);
    let grant = requested.grant;
    match role.defaults.iter_mut().find(|default| place(default) == place(&requested)) {
        Some(default) if is_grant => {
            default.grant.privileges = default.grant.privileges.with(grant.privileges);
            default.grant.grantable = default.grant.grantable.with(grant.grantable);
        }
        Some(default) => default.grant.privileges = default.grant.privileges.without(grant.privileges),
        None if is_grant => role.defaults.push(requested),
        None => {
            role.defaults.push(DefaultGrant { grant: Grant { privileges: Privileges::NONE, ..grant }, ..requested })
        }
    }
    role.defaults.retain(|default| !default.grant.privileges.is_empty() || is_closing(default));
}

/// Whether a default takes away the EXECUTE that everybody has on new routines. It is stored as an empty grant.
fn is_closing(default: &DefaultGrant) -> bool {
    let DefaultGrant { namespace, class, grant, .. } = default;
    namespace.is_none() && *class == ObjectClass::Routine && grant.grantee == EVERYBODY && grant.privileges.is_empty()
}

/// Checks that the current role may change who the members of these groups are.
fn check_gives(catalog: &StatementCatalog, groups: &[RoleId]) -> Result<(), SqlError> {
    let role = |id: RoleId| catalog.view.roles().find(|role| role.id == id);
    if groups.contains(&DATABASE_OWNER) {
        return Err(SqlError::unsupported("role \"pg_database_owner\" cannot have explicit members"));
    }
    let own = role(catalog.actor.role);
    let may = |group: &RoleId| {
        let is_admin = own
            .iter()
            .any(|own| own.member_of.iter().any(|membership| membership.role == *group && membership.is_admin));
        let is_above = role(*group).is_some_and(|group| group.is_superuser);
        catalog.actor.is_superuser || is_admin || (catalog.actor.creates_roles && !is_above)
    };
    if groups.iter().all(may) {
        Ok(())
    } else {
        Err(SqlError::new(INSUFFICIENT_PRIVILEGE, "must have admin option on the role"))
    }
}

/// CREATEROLE manages all roles but superusers.
pub(super) fn check_manages(catalog: &StatementCatalog, role: RoleId, options: &RoleOptions) -> Result<(), SqlError> {
    if catalog.actor.is_superuser {
        return Ok(());
    }
    let is_above = catalog.view.roles().any(|other| other.id == role && other.is_superuser);
    let bypasses = catalog.view.roles().any(|other| other.id == role && other.bypasses_row_security);
    if !catalog.actor.creates_roles
        || is_above
        || options.is_superuser.is_some()
        || options.bypasses_row_security == Some(false) && bypasses
    {
        return Err(SqlError::new(INSUFFICIENT_PRIVILEGE, "permission denied"));
    }
    Ok(())
}

fn permission_denied_for(object: &Object) -> SqlError {
    let kind = match object.class {
        ObjectClass::Relation => "table",
        ObjectClass::Sequence => "sequence",
        ObjectClass::Schema => "schema",
        ObjectClass::Database => "database",
        ObjectClass::Routine => "function",
    };
    SqlError::new(INSUFFICIENT_PRIVILEGE, format!("permission denied for {kind} {}", object.shown))
}

/// The command that gives an object to another role. A role can only give away what it owns, to a role that it is a
/// member of.
fn own(object: &Object, owner: RoleId, catalog: &StatementCatalog) -> Result<MetaCommand, SqlError> {
    let kind = if object.class == ObjectClass::Database { "database" } else { "relation" };
    catalog.check_owner(object.oid, kind, &object.shown)?;
    if !catalog.actor.is_member(owner) {
        return Err(SqlError::new(INSUFFICIENT_PRIVILEGE, "must be member of the new owner"));
    }
    Ok(MetaCommand::ChangeAccess { object: object.name.clone(), change: AccessChange::Own(owner) })
}

/// The commands that give the sequences of a table's columns to its new owner.
pub(super) fn own_sequences(table: TableId, owner: RoleId, catalog: &StatementCatalog) -> Vec<MetaCommand> {
    let owned = catalog.overlay.objects_of(&catalog.view).filter(|object| object.owning_table() == Some(table));
    owned
        .filter(|object| matches!(object.kind, ObjectKind::Sequence(_)))
        .map(|sequence| ObjectName::Relation { namespace: sequence.namespace.clone(), name: sequence.name.clone() })
        .map(|object| MetaCommand::ChangeAccess { object, change: AccessChange::Own(owner) })
        .collect()
}

fn routine_object(routine: &meridian_proto::object::SchemaObject) -> Object {
    let name = ObjectName::Relation { namespace: routine.namespace.clone(), name: routine.name.clone() };
    Object { name, class: ObjectClass::Routine, oid: routine.oid, shown: routine.name.clone() }
}

fn find_object(target: &GrantTarget, catalog: &StatementCatalog) -> Result<Object, SqlError> {
    match target {
        GrantTarget::Routine(name) => Ok(routine_object(&*catalog.find_routine(name)?)),
        GrantTarget::Database(name) => {
            all_databases(catalog).find(|database| database.shown == *name).ok_or_else(|| no_database(name).into())
        }
        GrantTarget::Schema(name) => {
            let found = all_objects(catalog).into_iter().find(|object| object.name == ObjectName::Schema(name.clone()));
            found.ok_or_else(|| SqlError::new(INVALID_SCHEMA_NAME, format!("schema \"{name}\" does not exist")))
        }
        GrantTarget::Relation(_, name) => {
            let relation = |namespace: &String, name: &String, class, oid| Object {
                name: ObjectName::Relation { namespace: namespace.clone(), name: name.clone() },
                class,
                oid,
                shown: name.clone(),
            };
            if let Some(table) = catalog.resolve(name) {
                return Ok(relation(&table.namespace, &table.name, ObjectClass::Relation, table.id.0));
            }
            let object = catalog.object(name).ok_or_else(|| name.not_found())?;
            let is_sequence = matches!(object.kind, ObjectKind::Sequence(_));
            let class = if is_sequence { ObjectClass::Sequence } else { ObjectClass::Relation };
            Ok(relation(&object.namespace, &object.name, class, object.oid))
        }
    }
}

fn all_databases(catalog: &StatementCatalog) -> impl Iterator<Item = Object> {
    catalog.view.databases().map(|database| Object {
        name: ObjectName::Database(database.id),
        class: ObjectClass::Database,
        oid: database.id.0,
        shown: database.name.clone(),
    })
}

/// Everything in the current database that has an owner.
fn all_objects(catalog: &StatementCatalog) -> Vec<Object> {
    let relation = |namespace: &str, name: &str, class, oid| Object {
        name: ObjectName::Relation { namespace: namespace.to_owned(), name: name.to_owned() },
        class,
        oid,
        shown: name.to_owned(),
    };
    let public = Object {
        name: ObjectName::Schema(PUBLIC.to_owned()),
        class: ObjectClass::Schema,
        oid: PUBLIC_SCHEMA_OID,
        shown: PUBLIC.to_owned(),
    };
    let mut all = vec![public];
    for table in catalog.tables() {
        all.push(relation(&table.namespace, &table.name, ObjectClass::Relation, table.id.0));
    }
    for object in catalog.objects() {
        let oid = object.oid;
        all.push(match object.kind {
            ObjectKind::Trigger(_) => continue,
            ObjectKind::View(_) if object.materialized().is_some() => continue,
            ObjectKind::Routine(_) => routine_object(&object),
            ObjectKind::Sequence(_) => relation(&object.namespace, &object.name, ObjectClass::Sequence, oid),
            ObjectKind::View(_)
            | ObjectKind::Enum(_)
            | ObjectKind::Domain(_)
            | ObjectKind::Composite(_)
            | ObjectKind::Collation(_) => relation(&object.namespace, &object.name, ObjectClass::Relation, oid),
            ObjectKind::Schema => Object {
                name: ObjectName::Schema(object.name.clone()),
                class: ObjectClass::Schema,
                oid,
                shown: object.name.clone(),
            },
        });
    }
    all
}

/// Rejects a CASCADE that may have to reach further grants. The catalog records grantors only for columns.
fn check_not_passed_on(
    object: &Object,
    revoked: Privileges,
    roles: &[RoleId],
    catalog: &StatementCatalog,
) -> Result<(), SqlError> {
    let access = catalog.view.access(object.oid);
    let (own, others): (Vec<&Grant>, Vec<&Grant>) =
        access.grants_on(WHOLE_OBJECT).partition(|grant| roles.contains(&grant.grantee));
    let options = own.iter().fold(Privileges::NONE, |all, grant| all.with(grant.grantable));
    if others.iter().all(|grant| grant.privileges.0 & options.0 & revoked.0 == 0) {
        return Ok(());
    }
    let message = format!("REVOKE ... CASCADE cannot tell which privileges on \"{}\" were passed on", object.shown);
    Err(SqlError::unsupported(message).with_hint("Name each role that is to lose the privileges, and omit CASCADE."))
}

/// The part of DROP OWNED that drops no object.
fn release_grants_and_jobs(roles: &[RoleId], catalog: &StatementCatalog) -> Result<Vec<MetaCommand>, SqlError> {
    if roles.iter().any(|role| !catalog.actor.is_member(*role)) {
        return Err(permission_denied("drop objects"));
    }
    let mut commands = Vec::new();
    for object in all_objects(catalog).into_iter().chain(all_databases(catalog)) {
        let access = catalog.view.access(object.oid);
        let revoke = |grant: &Grant| AccessChange::Revoke {
            grant: Grant { privileges: object.class.all(), ..*grant },
            options_only: false,
        };
        let is_involved = |grant: &&Grant| {
            roles.contains(&grant.grantee) || grant.grantor.is_some_and(|grantor| roles.contains(&grantor))
        };
        let changes = access.grants.iter().filter(is_involved).map(revoke).collect();
        for change in with_dependent_revokes(&access, changes, true)? {
            commands.push(MetaCommand::ChangeAccess { object: object.name.clone(), change });
        }
    }
    let jobs = catalog
        .jobs()
        .into_iter()
        .filter(|job| job.action.as_ref().is_some_and(|action| roles.contains(&action.owner)));
    commands.extend(jobs.filter(|job| !job.is_backup_policy()).map(|job| MetaCommand::DropJob { id: job.id }));
    Ok(commands)
}
