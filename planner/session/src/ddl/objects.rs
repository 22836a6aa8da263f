//! CREATE of views, sequences, types and schemas, and DROP of all objects.

use std::sync::Arc;

use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::StatementOutcome;
use meridian_planner_catalog::definition_printer::DefinitionPrinter;
use meridian_planner_catalog::relation::TableOrChunk;
use meridian_planner_catalog::statement_catalog::{PUBLIC, StatementCatalog};
use meridian_planner_syntax::name::{QualifiedName, TEMPORARY};
use meridian_planner_syntax::relation_names::visit_named_relations;
use meridian_planner_syntax::statement::{CreateObject, DropObjects, NewObject, SchemaObjectKind};
use meridian_planner_syntax::statements::views::has_check_option;
use meridian_proto::catalog::Table;
use meridian_proto::command::MetaCommand;
use meridian_proto::constraint::Constraint;
use meridian_proto::object::{ObjectKind, SchemaObject, Sequence, View, ViewOptions};
use meridian_proto::pending_ddl::pending_ddl_of;
use meridian_proto::release::ClusterVersion;
use meridian_proto::role::{AccessChange, ObjectAcl, ObjectClass, ObjectName, PUBLIC_SCHEMA_OID, Privileges};
use meridian_proto::sqlstate::{
    DEPENDENT_OBJECTS_STILL_EXIST, DUPLICATE_COLUMN, DUPLICATE_OBJECT, DUPLICATE_SCHEMA, INVALID_SCHEMA_NAME,
    INVALID_TABLE_DEFINITION, RESERVED_NAME, SYNTAX_ERROR, UNDEFINED_FUNCTION, UNDEFINED_OBJECT, UNDEFINED_PARAMETER,
    UNDEFINED_TABLE, WRONG_OBJECT_TYPE,
};
use meridian_proto::table_lock::LockMode;
use meridian_proto::{ColumnId, TableId};
use sqlparser::ast;
use tokio_util::sync::CancellationToken;

use super::collations::new_locale;
use super::composites::new_attributes;
use super::constraints::find_index;
use super::create_table::relation_name;
use super::dependents::check_no_cycle;
use super::object_kinds::kind_of;
use super::{DdlExecutor, named_column};
use crate::results::done;
use crate::stream::cancellable;

impl DdlExecutor<'_> {
    pub(super) async fn create_object(
        &mut self,
        create: &CreateObject,
        cancel: &CancellationToken,
    ) -> Result<StatementOutcome, SqlError> {
        let tag = match &create.kind {
            NewObject::View { .. } => "CREATE VIEW",
            NewObject::Sequence { .. } => "CREATE SEQUENCE",
            NewObject::Schema { .. } => "CREATE SCHEMA",
            NewObject::Enum(_) | NewObject::Composite(_) => "CREATE TYPE",
            NewObject::Domain(_) => "CREATE DOMAIN",
            NewObject::Collation(_) => "CREATE COLLATION",
        };
        self.session.check_may_write(tag)?;
        let catalog = self.session.catalog_for_new(&create.name, cancel).await?;
        let object = self.new_object(create, &catalog).await?;
        let holder =
            catalog.object(&QualifiedName { schema: Some(object.namespace.clone()), name: object.name.clone() });
        if let Some(replaced) = holder.filter(|holder| create.replaces && matches!(holder.kind, ObjectKind::View(_))) {
            catalog.check_owner(replaced.oid, "view", &replaced.name)?;
            check_plain_view(&replaced)?;
            check_no_cycle(&object, &catalog)?;
            check_replaceable(&replaced, &object)?;
            Box::pin(self.replace_view(&replaced, object, &catalog)).await?;
        } else if let Err(taken) = check_name(&object, &catalog) {
            self.session.skip_if(create.if_not_exists, taken)?;
        } else {
            if object.kind == ObjectKind::Schema && object.name == PUBLIC {
                let access = ObjectAcl { object: PUBLIC_SCHEMA_OID, owner: catalog.actor.role, grants: Vec::new() };
                self.create_public_schema(&access, &catalog)?;
            } else {
                self.queue_new_object(object, &catalog).await?;
            }
            if let NewObject::Schema { owner: Some(owner) } = &create.kind {
                self.give_to(owner, ObjectName::Schema(create.name.name.clone()), &catalog)?;
            }
        }
        Ok(done(tag))
    }

    pub(super) async fn new_object(
        &mut self,
        create: &CreateObject,
        catalog: &StatementCatalog,
    ) -> Result<SchemaObject, SqlError> {
        let mut name = create.name.clone();
        let kind = match &create.kind {
            NewObject::Schema { .. } => {
                check_schema_name(&name.name)?;
                catalog.check_database(Privileges::CREATE)?;
                return Ok(SchemaObject::new(name.name.clone(), name.name, ObjectKind::Schema));
            }
            NewObject::View { query, columns, options } => {
                let view = self.view(query, columns, storable_options(options.clone(), catalog)?, catalog).await?;
                // A view of a temporary table ends with it.
                visit_named_relations(&mut ast::Query::clone(query), &mut |read, _| {
                    if catalog.namespace_of(read).and_then(pending_ddl_of).is_some() {
                        name.schema = Some(TEMPORARY.to_owned());
                    }
                    Ok(())
                })?;
                self.check_view_clauses(&view, catalog)?;
                ObjectKind::View(view)
            }
            NewObject::Sequence { sequence, owner } => {
                ObjectKind::Sequence(Sequence { owner: owning_column(owner.as_ref(), catalog)?, ..sequence.clone() })
            }
            NewObject::Collation(source) => ObjectKind::Collation(new_locale(source, catalog)?),
            NewObject::Enum(labels) => ObjectKind::Enum(labels.clone()),
            NewObject::Composite(attributes) => ObjectKind::Composite(new_attributes(attributes, catalog)?),
            NewObject::Domain(column) => ObjectKind::Domain(Box::new(self.new_domain(&name, column, catalog).await?)),
        };
        Ok(SchemaObject::new(catalog.namespace_for_new(&name)?, name.name, kind))
    }

    /// Adds an object of the statement's role to the transaction. Returns its OID.
    pub(crate) async fn queue_new_object(
        &mut self,
        mut object: SchemaObject,
        catalog: &StatementCatalog,
    ) -> Result<u32, SqlError> {
        let oid = self.session.allocate_oids(1).await?;
        object.oid = oid;
        let relation = relation_name(&object.namespace, &object.name);
        let access = match &object.kind {
            ObjectKind::Schema => {
                Self::ownership(catalog, &ObjectName::Schema(object.name.clone()), ObjectClass::Schema)
            }
            // The query of a materialized view gets no default privileges, which would show rows before their refresh.
            ObjectKind::View(view) if view.materialized.is_some() => {
                vec![MetaCommand::ChangeAccess { object: relation, change: AccessChange::Own(catalog.actor.role) }]
            }
            ObjectKind::View(_) | ObjectKind::Enum(_) | ObjectKind::Domain(_) | ObjectKind::Composite(_) => {
                Self::ownership(catalog, &relation, ObjectClass::Relation)
            }
            ObjectKind::Collation(_) => {
                vec![MetaCommand::ChangeAccess { object: relation, change: AccessChange::Own(catalog.actor.role) }]
            }
            ObjectKind::Routine(_) => Self::ownership(catalog, &relation, ObjectClass::Routine),
            ObjectKind::Trigger(_) => Vec::new(),
            ObjectKind::Sequence(sequence) => {
                self.session.gateway.sequences.begin_pending(oid, sequence.clone());
                Self::ownership(catalog, &relation, ObjectClass::Sequence)
            }
        };
        self.session.queue_ddl(MetaCommand::CreateObject { object, replaces: false, if_not_exists: false })?;
        access.into_iter().try_for_each(|command| self.session.queue_ddl(command))?;
        Ok(oid)
    }

    /// The definition of a view. Its query is planned once to find errors, and again whenever the view is read.
    async fn view(
        &mut self,
        query: &ast::Query,
        names: &[String],
        options: ViewOptions,
        catalog: &StatementCatalog,
    ) -> Result<View, SqlError> {
        let (parameters, found) = self.session.describe_query(query, &[]).await?;
        if !parameters.is_empty() {
            return Err(SqlError::new(UNDEFINED_PARAMETER, "there is no parameter $1"));
        }
        if names.len() > found.len() {
            return Err(SqlError::new(SYNTAX_ERROR, "CREATE VIEW specifies more column names than columns"));
        }
        let rest = found.iter().skip(names.len()).map(|column| column.name.clone());
        let columns: Vec<String> = names.iter().cloned().chain(rest).collect();
        for (index, name) in columns.iter().enumerate() {
            if columns[..index].contains(name) {
                return Err(SqlError::new(DUPLICATE_COLUMN, format!("column \"{name}\" specified more than once")));
            }
        }
        found.iter().try_for_each(|column| column.check_collation())?;
        let collations = found.iter().map(|column| catalog.storable_collation(column.collation.clone()));
        let collations = View::trimmed_collations(collations);
        let types = found.into_iter().map(|column| column.sql_type.stored()).collect();
        let query =
            DefinitionPrinter::new(&self.session.planning(catalog), catalog).view(query, &self.view_binder(catalog))?;
        Ok(View { query, columns, types, collations, continuous: None, materialized: None, options })
    }

    pub(super) async fn drop_tables(
        &mut self,
        names: &[QualifiedName],
        if_exists: bool,
        cascade: bool,
        cancel: &CancellationToken,
    ) -> Result<StatementOutcome, SqlError> {
        self.session.check_may_write("DROP TABLE")?;
        let catalog = self.session.catalog_now(cancel).await?;
        let mut tables = Vec::new();
        let mut chunks = Vec::new();
        for name in names {
            if let Some(TableOrChunk::Chunk(table, chunk)) = catalog.named_chunk(name) {
                catalog.check_table_owner(&table)?;
                chunks.push((table, chunk));
                continue;
            }
            match catalog.target(name) {
                Err(error) if error.sqlstate == UNDEFINED_TABLE => self.session.skip_if(
                    if_exists,
                    SqlError::new(UNDEFINED_TABLE, format!("table \"{}\" does not exist", name.name)),
                )?,
                table => tables.push(table?),
            }
        }
        tables.iter().try_for_each(|table| catalog.check_table_owner(table))?;
        self.remove_tables(&tables, cascade, cancel).await?;

        // The chunks of a table leave the catalog together.
        chunks.sort_by_key(|(table, chunk)| (table.id, chunk.id));
        chunks.dedup_by_key(|(_, chunk)| chunk.id);
        for of_table in chunks.chunk_by(|(one, _), (other, _)| one.id == other.id) {
            self.session.needs_audit = true;
            let dropped: Vec<_> = of_table.iter().map(|(_, chunk)| Arc::clone(chunk)).collect();
            let environment = self.session.environment();
            cancellable(cancel, catalog.drop_chunks(&of_table[0].0, &dropped, &environment)).await?;
        }
        Ok(done("DROP TABLE"))
    }

    pub(super) async fn drop_objects(
        &mut self,
        drop: &DropObjects,
        cancel: &CancellationToken,
    ) -> Result<StatementOutcome, SqlError> {
        let tag = format!("DROP {}", drop.kind.word().to_uppercase());
        self.session.check_may_write(&tag)?;
        let mut objects = Vec::new();
        for name in &drop.names {
            let catalog = self.session.catalog_now(cancel).await?;
            if let Some((table, place)) = find_index(&catalog, name).filter(|_| drop.kind == SchemaObjectKind::Index) {
                catalog.check_table_owner(&table)?;
                check_plain_index(&table, &table.constraints[place])?;
                let mode = LockMode::AccessExclusive;
                if drop.is_concurrent {
                    Box::pin(self.session.lock_definition_concurrently(&table, mode, &catalog, cancel)).await?;
                } else {
                    self.session.lock_definition(&table, mode, &catalog, cancel).await?;
                }
                self.session.lock_table(table.id, None, cancel).await?;
                self.remove_constraint(table.id, &name.name, drop.cascade).await?;
            } else if drop.kind == SchemaObjectKind::Schema && name.name == PUBLIC && catalog.has_schema(PUBLIC) {
                Box::pin(self.drop_public_schema(drop.cascade, &catalog, cancel)).await?;
            } else if let Some(object) = owned_object(&catalog, drop.kind, name)? {
                check_plain_view(&object)?;
                if matches!(object.kind, ObjectKind::Sequence(_)) {
                    self.session.lock_sequence(&object).await?;
                }
                objects.push(object);
            } else {
                self.session.skip_if(drop.if_exists, no_object(drop.kind, name))?;
            }
        }
        self.remove_objects(&objects, drop.cascade, cancel).await?;
        Ok(done(&tag))
    }
}

/// Finds an object that the statement's role must own.
pub(crate) fn owned_object(
    catalog: &StatementCatalog,
    kind: SchemaObjectKind,
    name: &QualifiedName,
) -> Result<Option<Arc<SchemaObject>>, SqlError> {
    let found = if kind == SchemaObjectKind::Schema { catalog.schema(&name.name) } else { catalog.object(name) };
    match found {
        Some(object)
            if kind_of(&object) == kind
                || (kind_of(&object), kind) == (SchemaObjectKind::Domain, SchemaObjectKind::Type) =>
        {
            catalog.check_owner(object.oid, kind.word(), &object.name).map(|()| Some(object))
        }
        None if kind == SchemaObjectKind::Schema || catalog.resolve(name).is_none() => Ok(None),
        _ => Err(SqlError::new(WRONG_OBJECT_TYPE, format!("\"{}\" is not a {}", name.name, kind.word()))),
    }
}

pub(crate) fn no_object(kind: SchemaObjectKind, name: &QualifiedName) -> SqlError {
    let sqlstate = match kind {
        SchemaObjectKind::Schema => INVALID_SCHEMA_NAME,
        SchemaObjectKind::Index
        | SchemaObjectKind::Type
        | SchemaObjectKind::Domain
        | SchemaObjectKind::Collation
        | SchemaObjectKind::Trigger => UNDEFINED_OBJECT,
        SchemaObjectKind::Function => UNDEFINED_FUNCTION,
        SchemaObjectKind::View | SchemaObjectKind::Sequence => UNDEFINED_TABLE,
    };
    SqlError::new(sqlstate, format!("{} \"{}\" does not exist", kind.word(), name.name))
}

/// The options that the cluster's version can store. An access node of 0.2.0 would ignore them (R43).
pub(crate) fn storable_options(options: ViewOptions, catalog: &StatementCatalog) -> Result<ViewOptions, SqlError> {
    match catalog
        .view
        .cluster_version()
        .require(ClusterVersion::SECOND, "security_invoker, security_barrier or CHECK OPTION")
    {
        Ok(()) => Ok(options),
        Err(rejection) if options.is_invoker || options.is_barrier || has_check_option(&options) => {
            Err(rejection.into())
        }
        Err(_) => Ok(ViewOptions::default()),
    }
}

/// Resolves OWNED BY of a sequence.
pub(crate) fn owning_column(
    owner: Option<&(QualifiedName, String)>,
    catalog: &StatementCatalog,
) -> Result<Option<(TableId, ColumnId)>, SqlError> {
    let Some((table, column)) = owner else { return Ok(None) };
    let table = catalog.target(table)?;
    Ok(Some((table.id, named_column(&table, column)?.id)))
}

fn check_name(object: &SchemaObject, catalog: &StatementCatalog) -> Result<(), SqlError> {
    let SchemaObject { namespace, name, kind, .. } = object;
    match kind {
        ObjectKind::Schema if catalog.has_schema(name) => Err(schema_exists(name)),
        ObjectKind::Schema => Ok(()),
        ObjectKind::Enum(_) | ObjectKind::Domain(_) | ObjectKind::Composite(_) => catalog
            .check_free(namespace, name)
            .map_err(|_| SqlError::new(DUPLICATE_OBJECT, format!("type \"{name}\" already exists"))),
        ObjectKind::Collation(_) => catalog
            .check_free(namespace, name)
            .map_err(|_| SqlError::new(DUPLICATE_OBJECT, format!("collation \"{name}\" already exists"))),
        _ => catalog.check_free(namespace, name),
    }
}

/// A view may only gain columns at its end, because other views read the existing ones.
fn check_replaceable(old: &SchemaObject, new: &SchemaObject) -> Result<(), SqlError> {
    let (ObjectKind::View(old), ObjectKind::View(new)) = (&old.kind, &new.kind) else { return Ok(()) };
    let message = match old.columns.iter().zip(&new.columns).find(|(from, to)| from != to) {
        _ if new.columns.len() < old.columns.len() => "cannot drop columns from view".to_owned(),
        Some((from, to)) => format!("cannot change name of view column \"{from}\" to \"{to}\""),
        None => return Ok(()),
    };
    Err(SqlError::new(INVALID_TABLE_DEFINITION, message))
}

fn check_plain_view(object: &SchemaObject) -> Result<(), SqlError> {
    if object.continuous().is_none() {
        return Ok(());
    }
    Err(SqlError::new(WRONG_OBJECT_TYPE, format!("\"{}\" is a continuous aggregate", object.name))
        .with_hint("Use DROP MATERIALIZED VIEW."))
}

fn check_plain_index(table: &Table, index: &Constraint) -> Result<(), SqlError> {
    if index.key().is_none_or(|key| key.is_index) {
        return Ok(());
    }
    let (name, table) = (&index.name, &table.name);
    Err(SqlError::new(
        DEPENDENT_OBJECTS_STILL_EXIST,
        format!("cannot drop index {name} because constraint {name} on table {table} requires it"),
    )
    .with_hint(format!("You can drop constraint {name} on table {table} instead.")))
}

pub(super) fn check_schema_name(name: &str) -> Result<(), SqlError> {
    if name.starts_with("pg_") {
        return Err(SqlError::new(RESERVED_NAME, format!("unacceptable schema name \"{name}\""))
            .with_detail("The prefix \"pg_\" is reserved for system schemas."));
    }
    Ok(())
}

pub(super) fn schema_exists(name: &str) -> SqlError {
    SqlError::new(DUPLICATE_SCHEMA, format!("schema \"{name}\" already exists"))
}
