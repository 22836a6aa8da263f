//! ALTER SCHEMA ... RENAME, and CREATE and DROP of the schema `public`, which is a flag of its database and no object.

use std::sync::Arc;

use meridian_hyperfunctions::quote_identifier;
use meridian_planner_base::error::SqlError;
use meridian_planner_catalog::routines::lookup::definition_of;
use meridian_planner_catalog::statement_catalog::{PUBLIC, StatementCatalog};
use meridian_planner_catalog::system::is_built_in_schema;
use meridian_planner_syntax::name::QualifiedName;
use meridian_planner_syntax::routines::calls::calls_in;
use meridian_planner_syntax::routines::qualified;
use meridian_planner_syntax::statement::SchemaObjectKind;
use meridian_proto::ColumnId;
use meridian_proto::catalog::Table;
use meridian_proto::command::MetaCommand;
use meridian_proto::database::{DatabaseChange, SchemaRename};
use meridian_proto::object::{ObjectComment, ObjectKind, SchemaObject, StoredRoutine, View};
use meridian_proto::release::ClusterVersion;
use meridian_proto::role::{AccessChange, ObjectAcl, ObjectName, PUBLIC_SCHEMA_OID, Privileges};
use meridian_proto::table_lock::LockMode;
use tokio_util::sync::CancellationToken;

use super::DdlExecutor;
use super::objects::{check_schema_name, no_object, owned_object, schema_exists};

impl DdlExecutor<'_> {
    /// Creates the schema with this owner and these grants.
    pub(super) fn create_public_schema(
        &mut self,
        access: &ObjectAcl,
        catalog: &StatementCatalog,
    ) -> Result<(), SqlError> {
        self.session.queue_ddl(MetaCommand::ChangeDatabase(DatabaseChange::CreatePublicSchema))?;
        // Until the commit, the grants of a schema that the transaction has dropped still show.
        let (initial, shown) = (ObjectAcl::initial(PUBLIC_SCHEMA_OID), catalog.view.access(PUBLIC_SCHEMA_OID));
        for grant in initial.grants.iter().chain(&shown.grants) {
            self.change_schema_access(PUBLIC, AccessChange::Revoke { grant: *grant, options_only: false })?;
        }
        self.give_schema_access(PUBLIC, access)
    }

    /// The extensions go with the schema, except those that every database has.
    pub(super) async fn drop_public_schema(
        &mut self,
        cascade: bool,
        catalog: &StatementCatalog,
        cancel: &CancellationToken,
    ) -> Result<(), SqlError> {
        catalog.check_owner(PUBLIC_SCHEMA_OID, "schema", PUBLIC)?;
        catalog.view.cluster_version().require(ClusterVersion::SECOND, "DROP SCHEMA public")?;
        for name in catalog.database_now().extensions {
            self.cascade_to(cascade, "schema public", &format!("extension {name}"))?;
            self.session.queue_ddl(MetaCommand::ChangeDatabase(DatabaseChange::DropExtension(name)))?;
        }
        self.drop_members(PUBLIC, cascade, cancel).await?;
        self.session.queue_ddl(MetaCommand::ChangeDatabase(DatabaseChange::DropPublicSchema))
    }

    /// The catalog names a member's schema by text, so each member moves, and all stored definitions follow.
    pub(super) async fn rename_schema(
        &mut self,
        from: &str,
        to: &str,
        catalog: &StatementCatalog,
        cancel: &CancellationToken,
    ) -> Result<(), SqlError> {
        let old = if from == PUBLIC && catalog.has_schema(PUBLIC) {
            catalog.check_owner(PUBLIC_SCHEMA_OID, "schema", PUBLIC).map(|()| None)?
        } else {
            let name = QualifiedName { schema: None, name: from.to_owned() };
            Some(
                owned_object(catalog, SchemaObjectKind::Schema, &name)?
                    .ok_or_else(|| no_object(SchemaObjectKind::Schema, &name))?,
            )
        };
        check_schema_name(to)?;
        if catalog.has_schema(to) || (to != PUBLIC && is_built_in_schema(to)) {
            return Err(schema_exists(to));
        }
        catalog.check_database(Privileges::CREATE)?;
        catalog.view.cluster_version().require(ClusterVersion::SECOND, "ALTER SCHEMA ... RENAME")?;
        self.create_renamed(old.as_deref(), to, catalog).await?;
        // The members are changed before they move, so the old name must stay valid until the last has left.
        let left_behind = match &old {
            Some(old) if to == PUBLIC => Some(old.oid),
            Some(old) => Some(self.create_schema(from, &catalog.view.access(old.oid)).await?),
            None => None,
        };
        self.move_routines(from, to, catalog).await?;
        self.move_members(from, to, cancel).await?;
        let (quoted_from, quoted_to) = (quote_identifier(from), quote_identifier(to));
        let rename = SchemaRename { from: from.to_owned(), to: to.to_owned(), quoted_from, quoted_to };
        self.session.queue_ddl(MetaCommand::FinishSchemaRename(rename))?;
        self.session.queue_ddl(match left_behind {
            Some(oid) => MetaCommand::DropObject { oid },
            None => MetaCommand::ChangeDatabase(DatabaseChange::DropPublicSchema),
        })
    }

    async fn create_schema(&mut self, name: &str, access: &ObjectAcl) -> Result<u32, SqlError> {
        let oid = self.session.allocate_oids(1).await?;
        let object = SchemaObject { oid, ..SchemaObject::new(name.to_owned(), name.to_owned(), ObjectKind::Schema) };
        self.session.queue_ddl(MetaCommand::CreateObject { object, replaces: false, if_not_exists: false })?;
        self.give_schema_access(name, access).map(|()| oid)
    }

    /// The schema under its new name, with its owner, its grants and its comment. `old` is `None` for `public`.
    async fn create_renamed(
        &mut self,
        old: Option<&SchemaObject>,
        to: &str,
        catalog: &StatementCatalog,
    ) -> Result<(), SqlError> {
        let renamed = SchemaObject::new(to.to_owned(), to.to_owned(), ObjectKind::Schema);
        let old_oid = old.map_or(PUBLIC_SCHEMA_OID, |old| old.oid);
        let (access, key) = (catalog.view.access(old_oid), |oid| catalog.view.current_database().key_of(oid));
        let oid = match old {
            Some(_) if to == PUBLIC => self.create_public_schema(&access, catalog).map(|()| PUBLIC_SCHEMA_OID)?,
            Some(old) => {
                return self.session.queue_ddl(MetaCommand::AlterObject(SchemaObject { oid: old.oid, ..renamed }));
            }
            None => self.create_schema(to, &access).await?,
        };
        let comments = catalog.comments();
        let text = [old_oid, key(old_oid)].iter().find_map(|oid| comments.get(&(*oid, ColumnId(0)))).copied();
        text.map(str::to_owned).map_or(Ok(()), |text| {
            self.session.queue_ddl(MetaCommand::SetComment(ObjectComment { object: oid, column: ColumnId(0), text }))
        })
    }

    fn give_schema_access(&mut self, schema: &str, access: &ObjectAcl) -> Result<(), SqlError> {
        self.change_schema_access(schema, AccessChange::Own(access.owner))?;
        access.grants.iter().try_for_each(|grant| self.change_schema_access(schema, AccessChange::Grant(*grant)))
    }

    fn change_schema_access(&mut self, schema: &str, change: AccessChange) -> Result<(), SqlError> {
        self.session.queue_ddl(MetaCommand::ChangeAccess { object: ObjectName::Schema(schema.to_owned()), change })
    }

    /// All overloads move together, so a call needs no binding to follow them.
    async fn move_routines(&mut self, from: &str, to: &str, catalog: &StatementCatalog) -> Result<(), SqlError> {
        let moves = |name: &QualifiedName| name.schema.as_deref() == Some(from) && !catalog.routines(name).is_empty();
        let followed = |text: &str| {
            let mut followed = text.to_owned();
            for (range, name) in calls_in(text).into_iter().rev().filter(|(_, name)| moves(name)) {
                followed.replace_range(range, &qualified(to, &name.name));
            }
            followed
        };
        for object in catalog.objects() {
            let mut changed = SchemaObject::clone(&object);
            match &object.kind {
                ObjectKind::View(view) => {
                    changed.kind = ObjectKind::View(View { query: followed(&view.query), ..view.clone() })
                }
                ObjectKind::Routine(stored) => {
                    let mut routine = definition_of(&object)?;
                    let functions = routine.aggregate.iter_mut().flat_map(|options| options.functions_mut());
                    let mut names = functions.chain([&mut routine.name]).filter(|name| moves(name)).peekable();
                    if names.peek().is_none() {
                        continue;
                    }
                    names.for_each(|name| name.schema = Some(to.to_owned()));
                    changed.namespace = routine.name.schema.clone().unwrap_or_default();
                    changed.kind =
                        ObjectKind::Routine(StoredRoutine { definition: routine.stored(), ..stored.clone() });
                }
                _ => {}
            }
            if changed != *object {
                self.queue_altered(changed)?;
            }
        }
        self.rewrite_expressions(&|_, text, _| Ok(followed(text))).await?;
        self.routine_expressions()
            .iter()
            .try_for_each(|code| self.replace_routine_expression(code, followed(&code.text)))
    }

    async fn move_members(&mut self, from: &str, to: &str, cancel: &CancellationToken) -> Result<(), SqlError> {
        for table in self.session.current_catalog().tables().iter().filter(|table| table.namespace == from) {
            let catalog = self.session.current_catalog();
            self.session.lock_definition(table, LockMode::AccessExclusive, &catalog, cancel).await?;
            self.session.lock_table(table.id, None, cancel).await?;
            let (table, catalog) = self.session.definition(table.id).await?;
            Box::pin(self.move_table(&table, Table { namespace: to.to_owned(), ..table.clone() }, &catalog)).await?;
        }
        // Each move may rewrite the members that are left.
        loop {
            let catalog = self.session.describing_catalog(false).await?;
            let is_left = |object: &Arc<SchemaObject>| object.namespace == from && object.kind != ObjectKind::Schema;
            let Some(object) = catalog.objects().into_iter().find(is_left) else { return Ok(()) };
            Box::pin(self.move_object(&object, to, &object.name, &catalog)).await?;
        }
    }
}
