//! The commands that create, change and drop roles. They wait for the commit, so a statement checks here what the
//! catalog will check then (R16). Before cluster version 3 they take effect at once.

use std::sync::Arc;

use meridian_cluster::CatalogView;
use meridian_planner_base::error::SqlError;
use meridian_planner_catalog::actor::role_name;
use meridian_planner_catalog::statement_catalog::{PUBLIC, StatementCatalog};
use meridian_proto::RoleId;
use meridian_proto::catalog::Table;
use meridian_proto::command::MetaCommand;
use meridian_proto::database::Database;
use meridian_proto::edit::CatalogEdit;
use meridian_proto::job::Job;
use meridian_proto::object::SchemaObject;
use meridian_proto::release::ClusterVersion;
use meridian_proto::role::{BOOTSTRAP, PREDEFINED, PUBLIC_SCHEMA_OID, Role};
use meridian_proto::role_rules::{check_role, has_dependents, is_required};
use meridian_proto::sqlstate::SERIALIZATION_FAILURE;
use tokio_util::sync::CancellationToken;

use super::DdlExecutor;
use super::role_locks::{RolePart, locks_of_role};

/// Attempts to change a role or a database at once, while others change it too.
pub(super) const TRIES_MAX: u32 = 5;

/// The objects of one database, as a statement sees them.
struct DatabaseContents {
    view: Arc<CatalogView>,
    has_public_schema: bool,
    tables: Vec<Arc<Table>>,
    objects: Vec<Arc<SchemaObject>>,
    jobs: Vec<Arc<Job>>,
}

/// Whether changes of roles wait for the commit (R43).
pub(super) fn queues_roles(view: &CatalogView) -> bool {
    view.cluster_version() >= ClusterVersion::THIRD
}

impl DdlExecutor<'_> {
    pub(super) async fn add_role(&mut self, mut role: Role, cancel: &CancellationToken) -> Result<(), SqlError> {
        let view = self.session.describing_catalog(true).await?.view;
        if !queues_roles(&view) {
            return self.propose(MetaCommand::CreateRole(Box::new(role)), cancel).await.map(drop);
        }

        check_role(&role, &view.roles().collect::<Vec<_>>())?;
        if self.session.lock_entries([RolePart::Name(&role.name).lock()], cancel).await? {
            let view = self.session.describing_catalog(true).await?.view;
            check_role(&role, &view.roles().collect::<Vec<_>>())?;
        }

        role.id = RoleId(self.session.allocate_oids(1).await?);
        self.session.queue_ddl(MetaCommand::CreateRole(Box::new(role)))
    }

    /// Changes the transaction's newest definition of a role, after any open change of the same parts has ended.
    pub(super) async fn alter_role(
        &mut self,
        id: RoleId,
        cancel: &CancellationToken,
        change: impl Fn(&mut Role),
    ) -> Result<(), SqlError> {
        let mut view = self.session.describing_catalog(true).await?.view;
        let mut tries = 0;
        loop {
            let before =
                find_role(&view, id).ok_or_else(|| SqlError::unsupported("predefined roles cannot be changed"))?;
            let mut after = before.clone();
            change(&mut after);
            let edit = CatalogEdit { before, after };

            if queues_roles(&view) {
                check_role(&edit.after, &view.roles().collect::<Vec<_>>())?;
                if !self.session.lock_entries(locks_of_role(&edit), cancel).await? {
                    return self.session.queue_ddl(MetaCommand::EditRole(Box::new(edit)));
                }
            } else {
                match self.propose(MetaCommand::AlterRole(Box::new(edit.after)), cancel).await {
                    Err(error) if error.sqlstate == SERIALIZATION_FAILURE && tries < TRIES_MAX => tries += 1,
                    result => return result.map(drop),
                }
            }

            view = self.session.describing_catalog(true).await?.view;
            check_still_managed(&edit.before, &view)?;
        }
    }

    pub(super) async fn remove_roles(
        &mut self,
        roles: &[RoleId],
        catalog: &StatementCatalog,
        cancel: &CancellationToken,
    ) -> Result<(), SqlError> {
        let mut commands = Vec::new();
        for role in roles {
            check_unused(*role, catalog)?;
            commands.push(MetaCommand::DropRole { role: *role });
        }

        if commands.is_empty() {
            return Ok(());
        }
        if !queues_roles(&catalog.view) {
            return self.propose(MetaCommand::Batch(commands), cancel).await.map(drop);
        }

        if self.session.lock_entries(roles.iter().map(|role| RolePart::Attributes(*role).lock()), cancel).await? {
            let view = self.session.describing_catalog(true).await?.view;
            for role in roles.iter().filter_map(|role| find_role(&catalog.view, *role)) {
                check_still_managed(&role, &view)?;
            }
        }
        commands.into_iter().try_for_each(|command| self.session.queue_ddl(command))
    }
}

fn find_role(view: &CatalogView, id: RoleId) -> Option<Role> {
    view.roles().find(|role| role.id == id).map(Arc::unwrap_or_clone)
}

/// Makes a statement run again if the role that it has checked was since dropped, renamed or made a superuser.
fn check_still_managed(checked: &Role, view: &CatalogView) -> Result<(), SqlError> {
    let is_alike = |now: Role| now.name == checked.name && now.is_superuser == checked.is_superuser;
    if find_role(view, checked.id).is_some_and(is_alike) {
        return Ok(());
    }
    Err(SqlError::conflict(format!("role \"{}\" was changed by a concurrent transaction", checked.name)))
}

/// Rejects the drop of a role that owns something or has a privilege, and names the databases concerned.
fn check_unused(role: RoleId, catalog: &StatementCatalog) -> Result<(), SqlError> {
    let name = role_name(&catalog.view, role).unwrap_or_default();
    if role == BOOTSTRAP || PREDEFINED.iter().any(|(id, _)| *id == role) {
        return Err(is_required(&name).into());
    }

    let concerned = catalog.view.databases().filter(|database| contents_of(database, catalog).depend_on(role));
    let lines: Vec<_> =
        concerned.map(|database| format!("objects or privileges in database {}", database.name)).collect();
    if lines.is_empty() {
        return Ok(());
    }
    Err(SqlError::from(has_dependents(&name)).with_detail(lines.join("\n")))
}

fn contents_of(database: &Database, catalog: &StatementCatalog) -> DatabaseContents {
    let view = catalog.view.of_database(database.id);
    if database.id == catalog.view.current_database() {
        return DatabaseContents {
            view,
            has_public_schema: catalog.has_schema(PUBLIC),
            tables: catalog.tables(),
            objects: catalog.objects(),
            jobs: catalog.jobs(),
        };
    }

    DatabaseContents {
        has_public_schema: database.has_public_schema,
        tables: view.tables().cloned().collect(),
        objects: view.objects().cloned().collect(),
        // Every database shows the backup policy, and only the current one shows the transaction's changes of it.
        jobs: view.jobs().filter(|job| !job.is_backup_policy()).cloned().collect(),
        view,
    }
}

impl DatabaseContents {
    fn depend_on(&self, role: RoleId) -> bool {
        let database = [self.view.current_database().0];
        let public = self.has_public_schema.then_some(PUBLIC_SCHEMA_OID);
        let tables = self.tables.iter().map(|table| table.id.0);
        let objects = self.objects.iter().map(|object| object.oid);
        let has_access = database.into_iter().chain(public).chain(tables).chain(objects).any(|oid| {
            let access = self.view.access(oid);
            access.owner == role || access.grants.iter().any(|grant| grant.grantee == role)
        });

        let has_policy = self.tables.iter().any(|table| table.row_security.roles().any(|named| named == role));
        let has_job = self.jobs.iter().flat_map(|job| &job.action).any(|action| action.owner == role);
        has_access || has_policy || has_job
    }
}
