//! Databases. A command names the objects of one database, its scope. Gateways check privileges and sessions.

use std::sync::Arc;

use meridian_proto::catalog::CatalogObjectKey;
use meridian_proto::command::CommandReply;
use meridian_proto::database::{Database, restoring_setting, stored_or_initial};
use meridian_proto::edit::{CatalogEdit, MergeOutcome};
use meridian_proto::role::{EVERYBODY, ObjectAcl, Role};
use meridian_proto::sqlstate::{DUPLICATE_DATABASE, INVALID_CATALOG_NAME, OBJECT_IN_USE, SYNTAX_ERROR};
use meridian_proto::{CatalogVersion, DatabaseId, Rejection, RoleId};

use super::{Catalog, CommandOutcome};

impl Catalog {
    /// Runs a step whose names are those of a database.
    pub(super) fn within<T>(&mut self, database: DatabaseId, step: impl FnOnce(&mut Self) -> T) -> T {
        let before = std::mem::replace(&mut self.scope, database);
        let result = step(self);
        self.scope = before;
        result
    }

    pub(super) fn databases(&self) -> impl Iterator<Item = &Arc<Database>> {
        stored_or_initial(&self.databases).values()
    }

    pub(super) fn database(&self, id: DatabaseId) -> Option<&Arc<Database>> {
        stored_or_initial(&self.databases).get(&id)
    }

    /// A session may have entered a database while it was dropped.
    pub(super) fn check_scope(&self) -> Result<(), Rejection> {
        self.database(self.scope).map(drop).ok_or_else(dropped_database)
    }

    pub(super) fn create_database(
        &mut self,
        version: CatalogVersion,
        database: Database,
        owner: RoleId,
        template: DatabaseId,
    ) -> CommandOutcome {
        self.check_database_name(&database.name)?;
        let Database { extensions, has_public_schema, .. } =
            Database::clone(self.database(template).ok_or_else(dropped_database)?);
        if !self.has_role(owner) {
            return Err(Rejection::Conflict(format!("the owner of database \"{}\" was dropped", database.name)));
        }
        if database.builder.is_some_and(|pending_ddl| !self.pending_ddls.contains_key(&pending_ddl)) {
            return Err(Rejection::Aborted("its access node was declared dead".to_owned()));
        }
        let id = DatabaseId(self.next_oid());
        self.store_initial_databases();
        self.put_database(Database { id, revision: 0, extensions, has_public_schema, ..database });
        self.put_access(ObjectAcl::of_database(id, owner));
        self.copy_template(version, template, id);
        Ok(CommandReply::Oid(id.0))
    }

    pub(super) fn alter_database(&mut self, mut database: Database) -> CommandOutcome {
        let was = self.database(database.id).ok_or_else(dropped_database)?;
        if was.revision != database.revision {
            return Err(Rejection::Conflict(format!("database \"{}\" was changed", was.name)));
        }
        if was.name != database.name {
            self.check_database_name(&database.name)?;
        }
        database.settings.retain(|setting| setting.role == EVERYBODY || self.has_role(setting.role));
        database.revision += 1;
        self.store_initial_databases();
        self.put_database(database);
        Ok(CommandReply::Done)
    }

    pub(super) fn edit_database(&mut self, edit: &CatalogEdit<Database>) -> CommandOutcome {
        let mut database = Database::clone(self.database(edit.before.id).ok_or_else(dropped_database)?);
        match edit.merge_into(&mut database) {
            MergeOutcome::Merged => self.alter_database(database),
            MergeOutcome::Conflict => Err(Rejection::Conflict(format!("database \"{}\" was changed", database.name))),
        }
    }

    pub(super) fn drop_database(&mut self, id: DatabaseId) -> CommandOutcome {
        self.database(id).ok_or_else(dropped_database)?;
        // Two sessions may drop each other's database. A catalog without any would have the initial ones again.
        if self.databases().all(|other| other.id == id || other.builder.is_some()) {
            return Err(Rejection::catalog(OBJECT_IN_USE, "cannot drop the last database"));
        }
        self.store_initial_databases();
        self.remove_database(id);
        Ok(CommandReply::Done)
    }

    pub(super) fn drop_unfinished_databases(&mut self, pending_ddl: u32) {
        let unfinished = self.databases.values().filter(|database| database.builder == Some(pending_ddl));
        let unfinished: Vec<_> = unfinished.map(|database| database.id).collect();
        unfinished.into_iter().for_each(|id| self.remove_database(id));
    }

    /// Comments go after the command, with those of all other dropped objects.
    fn remove_database(&mut self, id: DatabaseId) {
        let tables: Vec<_> = self.tables.values().filter(|table| table.database == id).map(|table| table.id).collect();
        tables.into_iter().for_each(|table| self.remove_table(table));
        let objects: Vec<_> = self.objects_in(id).map(|object| object.oid).collect();
        objects.into_iter().for_each(|oid| self.remove_object(oid));
        let jobs = self.jobs.values().filter(|job| job.database == id && !job.is_backup_policy());
        let jobs: Vec<_> = jobs.map(|job| job.id).collect();
        jobs.into_iter().for_each(|job| self.remove_job(job));
        for mut role in self.roles_with_defaults_in(id) {
            role.defaults.retain(|default| default.database != id);
            self.put_role(role);
        }
        self.forget_access(id.0);
        self.forget_access(id.public_schema());
        // No setting is rejected when it is removed.
        _ = self.set_setting(restoring_setting(id), None);
        self.databases.remove(&id);
        self.changed.insert(CatalogObjectKey::Database(id));
    }

    /// The roles with default privileges in a database, each at its next revision.
    pub(super) fn roles_with_defaults_in(&self, id: DatabaseId) -> Vec<Role> {
        let concerned = self.roles.values().filter(|role| role.defaults.iter().any(|default| default.database == id));
        concerned.map(|role| Role { revision: role.revision + 1, ..Role::clone(role) }).collect()
    }

    pub(super) fn forget_settings_of(&mut self, role: RoleId) {
        let concerned =
            self.databases.values().filter(|database| database.settings.iter().any(|setting| setting.role == role));
        for mut database in concerned.map(|database| Database::clone(database)).collect::<Vec<_>>() {
            database.settings.retain(|setting| setting.role != role);
            database.revision += 1;
            self.put_database(database);
        }
    }

    pub(super) fn check_database_name(&self, name: &str) -> Result<(), Rejection> {
        if name.is_empty() {
            return Err(Rejection::catalog(SYNTAX_ERROR, "zero-length delimited identifier"));
        }
        if self.databases().any(|other| other.name == name) {
            return Err(Rejection::catalog(DUPLICATE_DATABASE, format!("database \"{name}\" already exists")));
        }
        Ok(())
    }

    pub(super) fn store_initial_databases(&mut self) {
        if self.databases.is_empty() {
            let initial: Vec<_> = self.databases().map(|database| Database::clone(database)).collect();
            initial.into_iter().for_each(|database| self.put_database(database));
        }
    }

    pub(super) fn put_database(&mut self, database: Database) {
        self.changed.insert(CatalogObjectKey::Database(database.id));
        self.databases.insert(database.id, Arc::new(database));
    }
}

pub(super) fn dropped_database() -> Rejection {
    Rejection::catalog(INVALID_CATALOG_NAME, "the database was dropped")
}

#[cfg(test)]
mod tests {
    use meridian_proto::catalog::NodeRole;
    use meridian_proto::command::{CreateTable, JoinNode, MetaCommand};
    use meridian_proto::pending_ddl::PendingDdlStep;
    use meridian_proto::role::BOOTSTRAP;
    use meridian_proto::schema::Column;
    use meridian_proto::{ColumnId, SqlType};

    use super::*;
    use crate::catalog::CommandProposal;

    fn run(catalog: &mut Catalog, database: DatabaseId, command: MetaCommand) -> CommandOutcome {
        let index = catalog.version().0 + 1;
        catalog.apply_proposal(index, CommandProposal { database, ..CommandProposal::once(command) }).outcome
    }

    fn table() -> MetaCommand {
        let (id, name, sql_type) = (ColumnId(0), "a".to_owned(), SqlType::Int4);
        let columns = vec![Column {
            id,
            name,
            sql_type,
            not_null: false,
            default: None,
            modifier: None,
            missing: None,
            collation: None,
        }];
        let (namespace, name) = ("public".to_owned(), "t".to_owned());
        MetaCommand::CreateTable(CreateTable { namespace, name, columns, ..CreateTable::default() })
    }

    fn homes(catalog: &Catalog) -> Vec<DatabaseId> {
        catalog.tables.values().map(|table| table.database).collect()
    }

    #[test]
    fn a_dropped_database_takes_only_its_own_tables_and_gets_no_new_ones() {
        let (mut catalog, main, other) = (Catalog::default(), DatabaseId::MAIN, DatabaseId::POSTGRES);
        run(&mut catalog, main, table()).unwrap();
        run(&mut catalog, other, table()).unwrap();
        run(&mut catalog, main, MetaCommand::DropDatabase(other)).unwrap();
        assert!(run(&mut catalog, other, table()).is_err());
        assert_eq!(homes(&catalog), [main]);
        catalog.take_changed();
        assert_eq!(Catalog::decode(&catalog.encode()).unwrap(), catalog);
    }

    #[test]
    fn an_unfinished_database_is_dropped_with_its_pending_ddl() {
        let (mut catalog, main) = (Catalog::default(), DatabaseId::MAIN);
        let (name, address) = ("an1".to_owned(), "a:1".to_owned());
        let join = JoinNode { role: NodeRole::Access, name, address, sql_address: None, shards: 0 };
        let Ok(CommandReply::Node(node)) = run(&mut catalog, main, MetaCommand::JoinNode(join)) else {
            panic!("no node")
        };
        let Ok(CommandReply::Oid(oid)) = run(&mut catalog, main, MetaCommand::OpenPendingDdl { node }) else {
            panic!("no OID")
        };
        run(&mut catalog, main, table()).unwrap();
        let database = Box::new(Database { builder: Some(oid), ..Database::new(main, "copy") });
        run(&mut catalog, main, MetaCommand::CreateDatabase { database, owner: BOOTSTRAP, template: main }).unwrap();
        assert_eq!((homes(&catalog).len(), catalog.databases().count()), (2, 5));
        run(&mut catalog, main, MetaCommand::PendingDdl { oid, step: PendingDdlStep::Close { is_resolved: false } })
            .unwrap();
        assert_eq!((homes(&catalog), catalog.databases().count()), (vec![main], 4));
    }
}
