//! CREATE and DROP of views, sequences and schemas, and DROP INDEX.

use std::sync::Arc;

use meridian_proto::catalog::Table;
use meridian_proto::command::Command;
use meridian_proto::object::{Object, ObjectKind, Sequence, View};
use meridian_proto::role::{ObjectClass, ObjectName, Privileges};
use tokio_util::sync::CancellationToken;

use super::Session;
use super::ddl::done;
use crate::error::SqlError;
use crate::exec::catalog::{Found, StatementCatalog};
use crate::outcome::Outcome;
use crate::sql::parse::parse_query_text;
use crate::sql::statement::{CreateObject, DropObjects, Dropped, Name, NewObject};

impl Session {
    pub(super) async fn create_object(
        &mut self,
        create: &CreateObject,
        cancel: &CancellationToken,
    ) -> Result<Outcome, SqlError> {
        let tag = match &create.kind {
            NewObject::View { .. } => "CREATE VIEW",
            NewObject::Sequence { .. } => "CREATE SEQUENCE",
            NewObject::Schema => "CREATE SCHEMA",
        };
        self.check_may_write(tag)?;
        let moment = self.moment(cancel).await?;
        let catalog = self.statement_catalog(&moment);
        let (namespace, kind) = match &create.kind {
            NewObject::Schema => (create.name.name.clone(), ObjectKind::Schema),
            NewObject::View { query, columns } => {
                let view = self.view(query, columns).await?;
                (catalog.namespace_for_new(&create.name)?, ObjectKind::View(view))
            }
            NewObject::Sequence { sequence, owner } => {
                let owner = owner.as_ref().map(|(table, column)| {
                    let (_, table) = catalog.target(table)?;
                    let missing = || SqlError::new("42703", format!("column \"{column}\" does not exist"));
                    let position = table.schema.position(column).ok_or_else(missing)?;
                    Ok::<_, SqlError>((table.id, table.schema.columns[position].id))
                });
                let sequence = Sequence { owner: owner.transpose()?, ..sequence.clone() };
                (catalog.namespace_for_new(&create.name)?, ObjectKind::Sequence(sequence))
            }
        };
        let class = match &kind {
            ObjectKind::Schema => {
                catalog.check_database(Privileges::CREATE)?;
                ObjectClass::Schema
            }
            ObjectKind::View(_) | ObjectKind::Sequence(_) => {
                catalog.check_schema(&namespace, Privileges::CREATE)?;
                if matches!(kind, ObjectKind::View(_)) { ObjectClass::Relation } else { ObjectClass::Sequence }
            }
        };
        let object = Object { oid: 0, namespace, name: create.name.name.clone(), kind };
        let holder = catalog.object(&create.name);
        if let Some(replaced) = holder.filter(|_| create.replaces) {
            catalog.check_owner(replaced.oid, "view", &replaced.name)?;
        }
        let name = match class {
            ObjectClass::Schema => ObjectName::Schema(object.name.clone()),
            _ => ObjectName::Relation { namespace: object.namespace.clone(), name: object.name.clone() },
        };
        let mut access = Self::ownership(&catalog, &name, class);
        if self.transaction.is_none() {
            let (replaces, if_not_exists) = (create.replaces, create.if_not_exists);
            let mut commands = vec![Command::CreateObject { object, replaces, if_not_exists }];
            commands.append(&mut access);
            self.propose(Command::Batch(commands), cancel).await?;
            return Ok(done(tag));
        }
        if let Some(message) = self.is_taken(&object, &catalog, create.replaces) {
            if !create.if_not_exists {
                return Err(SqlError::new(if tag == "CREATE SCHEMA" { "42P06" } else { "42P07" }, message));
            }
            self.notice("NOTICE", "42P07", format!("{message}, skipping"));
            return Ok(done(tag));
        }
        self.keep_object(object, create.replaces);
        if let Some(open) = &mut self.transaction {
            open.ddl.append(&mut access);
        }
        Ok(done(tag))
    }

    /// The definition of a view. Its query is planned once to find errors, and again whenever the view is read.
    async fn view(&mut self, query: &str, names: &[String]) -> Result<View, SqlError> {
        let tree = parse_query_text(query)?;
        let (parameters, found) = self.describe_query(&tree, &[]).await?;
        if !parameters.is_empty() {
            return Err(SqlError::new("42P02", "there is no parameter $1"));
        }
        if names.len() > found.len() {
            return Err(SqlError::new("42601", "CREATE VIEW specifies more column names than columns"));
        }
        let rest = found.iter().skip(names.len()).map(|column| column.name.clone());
        let columns: Vec<String> = names.iter().cloned().chain(rest).collect();
        for (index, name) in columns.iter().enumerate() {
            if columns[..index].contains(name) {
                return Err(SqlError::new("42701", format!("column \"{name}\" specified more than once")));
            }
        }
        let types = found.into_iter().map(|column| column.sql_type).collect();
        Ok(View { query: query.to_owned(), columns, types })
    }

    fn is_taken(&self, object: &Object, catalog: &StatementCatalog, replaces: bool) -> Option<String> {
        if matches!(object.kind, ObjectKind::Schema) {
            let is_it = |other: &Arc<Object>| matches!(other.kind, ObjectKind::Schema) && other.name == object.name;
            let is_there = object.name == "public" || catalog.objects().iter().any(is_it);
            return is_there.then(|| format!("schema \"{}\" already exists", object.name));
        }
        let name = Name { schema: Some(object.namespace.clone()), name: object.name.clone() };
        let holder = catalog.object(&name);
        let is_replaced = replaces && holder.as_ref().is_some_and(|of| matches!(of.kind, ObjectKind::View(_)));
        let is_there = (holder.is_some() && !is_replaced) || catalog.resolve(&name).is_some();
        is_there.then(|| format!("relation \"{}\" already exists", object.name))
    }

    pub(super) async fn drop_objects(
        &mut self,
        drop: &DropObjects,
        cancel: &CancellationToken,
    ) -> Result<Outcome, SqlError> {
        let tag = match drop.kind {
            Dropped::View => "DROP VIEW",
            Dropped::Sequence => "DROP SEQUENCE",
            Dropped::Schema => "DROP SCHEMA",
            Dropped::Index => "DROP INDEX",
        };
        self.check_may_write(tag)?;
        let moment = self.moment(cancel).await?;
        let catalog = self.statement_catalog(&moment);
        let mut commands = Vec::new();
        for name in &drop.names {
            let found = match drop.kind {
                Dropped::Index => self.without_index(name, &catalog)?,
                Dropped::Schema => self.without_schema(name, drop.cascade, &catalog)?,
                Dropped::View | Dropped::Sequence => self.without_object(name, drop, &catalog)?,
            };
            match found {
                Some(found) => commands.extend(found),
                None => {
                    let message = format!("{} \"{}\" does not exist", drop.kind.word(), name.name);
                    if !drop.if_exists {
                        let sqlstate = match drop.kind {
                            Dropped::Schema => "3F000",
                            Dropped::Index => "42704",
                            Dropped::View | Dropped::Sequence => "42P01",
                        };
                        return Err(SqlError::new(sqlstate, message));
                    }
                    self.notice("NOTICE", "00000", format!("{message}, skipping"));
                }
            }
        }
        if commands.is_empty() {
            return Ok(done(tag));
        }
        let Some(open) = &mut self.transaction else {
            self.propose(Command::Batch(commands), cancel).await?;
            return Ok(done(tag));
        };
        for command in commands {
            match &command {
                Command::DropObject { oid } => {
                    let is_own = |object: &Arc<Object>| object.oid == *oid;
                    if open.overlay.objects.iter().any(is_own) {
                        // Created by this transaction, so the catalog does not know it yet.
                        open.overlay.objects.retain(|object| object.oid != *oid);
                        open.ddl.retain(|of| !matches!(of, Command::CreateObject { object, .. } if object.oid == *oid));
                        continue;
                    }
                    open.overlay.dropped_objects.push(*oid);
                }
                Command::AlterTable { table, .. } => {
                    open.overlay.altered.insert(table.id, Arc::new(Table::clone(table)));
                }
                _ => {}
            }
            open.push(&catalog.view, command);
        }
        Ok(done(tag))
    }

    fn without_object(
        &self,
        name: &Name,
        drop: &DropObjects,
        catalog: &StatementCatalog,
    ) -> Result<Option<Vec<Command>>, SqlError> {
        let Some(object) = catalog.object(name) else {
            return match catalog.resolve(name) {
                Some(_) => Err(SqlError::new("42809", format!("\"{}\" is not a {}", name.name, drop.kind.word()))),
                None => Ok(None),
            };
        };
        catalog.check_owner(object.oid, drop.kind.word(), &object.name)?;
        match (&object.kind, drop.kind) {
            (ObjectKind::View(_), Dropped::View) => {}
            (ObjectKind::Sequence(sequence), Dropped::Sequence) => {
                if let Some((table, _)) = sequence.owner.filter(|_| !drop.cascade) {
                    let table = catalog.view.table(table).map(|table| table.name.clone()).unwrap_or_default();
                    let message = format!("cannot drop sequence {} because other objects depend on it", name.name);
                    let detail = format!("A column's default value of table {table} depends on it.");
                    return Err(SqlError::new("2BP01", message).with_detail(detail));
                }
            }
            _ => return Err(SqlError::new("42809", format!("\"{}\" is not a {}", name.name, drop.kind.word()))),
        }
        Ok(Some(vec![Command::DropObject { oid: object.oid }]))
    }

    fn without_schema(
        &self,
        name: &Name,
        cascade: bool,
        catalog: &StatementCatalog,
    ) -> Result<Option<Vec<Command>>, SqlError> {
        let schema = &name.name;
        let is_it = |object: &&Arc<Object>| matches!(object.kind, ObjectKind::Schema) && object.name == *schema;
        let objects = catalog.objects();
        let Some(object) = objects.iter().find(is_it) else { return Ok(None) };
        catalog.check_owner(object.oid, "schema", schema)?;
        let mut commands = Vec::new();
        if cascade {
            let tables = catalog.tables().into_iter().filter(|table| table.namespace == *schema);
            commands.extend(tables.map(|table| Command::DropTable {
                namespace: table.namespace.clone(),
                name: table.name.clone(),
                if_exists: false,
            }));
            let owned = |of: &Object| matches!(&of.kind, ObjectKind::Sequence(sequence) if sequence.owner.is_some());
            let others = objects.iter().filter(|of| of.namespace == *schema && of.oid != object.oid && !owned(of));
            commands.extend(others.map(|of| Command::DropObject { oid: of.oid }));
        }
        commands.push(Command::DropObject { oid: object.oid });
        Ok(Some(commands))
    }

    fn without_index(&self, name: &Name, catalog: &StatementCatalog) -> Result<Option<Vec<Command>>, SqlError> {
        let holder = catalog.tables().into_iter().find(|table| {
            let is_in = name.schema.as_ref().is_none_or(|schema| *schema == table.namespace);
            is_in && table.constraints.iter().any(|constraint| constraint.name == name.name)
        });
        let Some(table) = holder else { return Ok(None) };
        catalog.check_table_owner(&table)?;
        let mut altered = Table::clone(&table);
        let place = altered.constraints.iter().position(|constraint| constraint.name == name.name);
        let dropped = place.map(|place| altered.constraints.remove(place));
        if dropped.is_some_and(|of| of.key().is_some_and(|key| !key.is_index)) {
            let message = format!(
                "cannot drop index {} because constraint {} on table {} requires it",
                name.name, name.name, table.name
            );
            return Err(SqlError::new("2BP01", message)
                .with_hint(format!("You can drop constraint {} on table {} instead.", name.name, table.name)));
        }
        if matches!(
            catalog.resolve(&Name { schema: Some(table.namespace.clone()), name: table.name.clone() }),
            Some(Found::Pending(_))
        ) {
            return Err(SqlError::unsupported(
                "DROP INDEX of a table that the same transaction created is not supported",
            ));
        }
        Ok(Some(vec![Command::AlterTable { table: Box::new(altered), from: table.schema.version }]))
    }
}
