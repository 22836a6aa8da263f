//! ALTER TABLE. The catalog replaces the table's definition by the new one. Existing rows are checked before that, and
//! again when nobody writes by the old definition any more (R18).

use std::collections::BTreeSet;
use std::sync::Arc;

use arrow::array::RecordBatch;
use futures::StreamExt;
use meridian_client::cluster::{CatalogView, LockWait};
use meridian_proto::catalog::Table;
use meridian_proto::command::Command;
use meridian_proto::constraint::{Constraint, ConstraintKind, Generated, GeneratedKind};
use meridian_proto::modifier::Modifier;
use meridian_proto::object::{Object, ObjectKind, Sequence};
use meridian_proto::role::{AccessChange, ObjectName};
use meridian_proto::schema::Column;
use meridian_proto::{ColumnId, SchemaVersion, SqlType};
use tokio_util::sync::CancellationToken;

use super::Session;
use super::constraints::{add_constraints, ids};
use super::ddl::{done, quoted};
use super::query::PlannedQuery;
use super::transaction::Open;
use crate::error::SqlError;
use crate::exec::catalog::{Found, StatementCatalog};
use crate::exec::stream::{cancellable, start};
use crate::outcome::Outcome;
use crate::sql::constraints::{ConstraintSpec, SpecKind};
use crate::sql::parse::{parse, parse_query_text};
use crate::sql::table_change::{NewColumn, TableAction, TableChange};

/// Name of the column that temporarily holds a column's values in the new type.
const RETYPED: &str = "meridian.retyped";

/// Work that is left once the catalog has the new definition.
#[derive(Default)]
struct After {
    /// Queries for rows that violate the new definition, each with the error to report.
    proofs: Vec<(String, SqlError)>,
    /// Columns whose DEFAULT existing rows get.
    filled: Vec<String>,
    /// Columns that become NOT NULL once they have values in all rows.
    not_null: Vec<String>,
    /// Column whose type changes.
    retyped: Option<String>,
    objects: Vec<Command>,
}

fn path(table: &Table) -> String {
    format!("{}.{}", quoted(&table.namespace), quoted(&table.name))
}

impl Session {
    pub(super) async fn change_table(
        &mut self,
        change: &TableChange,
        cancel: &CancellationToken,
    ) -> Result<Outcome, SqlError> {
        self.check_may_write(change.tag)?;
        let moment = self.moment(cancel).await?;
        let catalog = self.statement_catalog(&moment);
        let Some(found) = catalog.resolve(&change.table) else {
            let missing = change.table.not_found();
            if !change.if_exists {
                return Err(missing);
            }
            self.notice("NOTICE", "00000", format!("{}, skipping", missing.message));
            return Ok(done(change.tag));
        };
        let table = catalog.table_of(&found);
        catalog.check_table_owner(&table)?;
        let mut altered = Table::clone(&table);
        let mut after = After::default();
        for action in &change.actions {
            self.change_one(&mut altered, action, &catalog, &mut after)?;
        }
        if altered == *table && after.objects.is_empty() {
            return Ok(done(change.tag));
        }
        self.check_rows(&after.proofs, cancel).await?;
        if self.transaction.is_some() {
            self.keep_change(&found, altered, after)?;
            return Ok(done(change.tag));
        }
        let mut commands = std::mem::take(&mut after.objects);
        let name = path(&altered);
        self.propose_change(&table, altered, &mut commands, cancel).await?;
        self.finish_change(&name, &table, after, cancel).await?;
        Ok(done(change.tag))
    }

    /// Proposes the new definition to the catalog. If a column is dropped, all chunks are locked meanwhile: a
    /// concurrent deletion would identify its rows by all their values, dropped ones included.
    async fn propose_change(
        &mut self,
        before: &Table,
        altered: Table,
        others: &mut Vec<Command>,
        cancel: &CancellationToken,
    ) -> Result<(), SqlError> {
        let mut held = self.gateway.transactions.begin();
        if before.schema.is_narrowed_by(&altered.schema) {
            let view = self.gateway.cluster.catalog.current();
            let wait = self.settings().lock_timeout().map_or(LockWait::ForEver, LockWait::AtMost);
            for chunk in view.chunks_of(before.id) {
                cancellable(cancel, held.lock_all(chunk.id, wait)).await?;
            }
        }
        let mut commands = vec![Command::AlterTable { table: Box::new(altered), from: before.schema.version }];
        commands.append(others);
        let proposed = self.propose(Command::Batch(commands), cancel).await;
        held.abort().await;
        proposed.map(drop)
    }

    /// Brings existing rows into the table's new shape.
    async fn finish_change(
        &mut self,
        name: &str,
        before: &Table,
        after: After,
        cancel: &CancellationToken,
    ) -> Result<(), SqlError> {
        let mut steps = Vec::new();
        for column in &after.filled {
            let column = quoted(column);
            steps.push(format!("UPDATE {name} SET {column} = DEFAULT WHERE {column} IS NULL"));
        }
        for column in &after.not_null {
            steps.push(format!("ALTER TABLE {name} ALTER COLUMN {} SET NOT NULL", quoted(column)));
        }
        let mut finished = self.run_steps(&steps, cancel).await;
        if finished.is_ok() {
            finished = self.check_rows(&after.proofs, cancel).await;
        }
        if let (Ok(()), Some(column)) = (&finished, &after.retyped) {
            finished = self.finish_retyped(name, column, cancel).await;
        }
        let Err(error) = finished else { return Ok(()) };
        // The rows violate the new definition, so the old one is restored.
        self.change_back(before, cancel).await?;
        Err(error)
    }

    pub(super) async fn run_steps(&mut self, steps: &[String], cancel: &CancellationToken) -> Result<(), SqlError> {
        for step in steps {
            for statement in parse(step)? {
                Box::pin(self.run_statement(&statement, &[], cancel)).await?;
            }
        }
        Ok(())
    }

    /// Replaces a column by its temporary column, which has the values in the new type in all rows.
    async fn finish_retyped(&mut self, name: &str, column: &str, cancel: &CancellationToken) -> Result<(), SqlError> {
        // Assigning any column recomputes the generated ones, the temporary column among them.
        let column_name = quoted(column);
        self.run_steps(&[format!("UPDATE {name} SET {column_name} = {column_name}")], cancel).await?;
        self.check_retyped_keys(name, column, cancel).await?;
        let moment = self.moment(cancel).await?;
        let catalog = self.statement_catalog(&moment);
        let (_, table) = catalog.target(&crate::sql::statement::Name::parse(name)?)?;
        let mut altered = Table::clone(&table);
        let (Some(old), Some(new)) = (altered.schema.position(column), altered.schema.position(RETYPED)) else {
            return Err(SqlError::new("40001", format!("table {name} was changed meanwhile")));
        };
        let stand_in = altered.schema.columns.remove(new);
        let was = std::mem::replace(&mut altered.schema.columns[old], stand_in);
        let column = &mut altered.schema.columns[old];
        let id = column.id;
        (column.name, column.not_null, column.default) = (was.name, was.not_null, was.default);
        altered.generated.retain(|generated| generated.column != id);
        for constraint in &mut altered.constraints {
            constraint.columns.iter_mut().filter(|of| **of == was.id).for_each(|of| *of = id);
        }
        self.propose_change(&table, altered, &mut Vec::new(), cancel).await
    }

    /// Fails if values that differed are equal in the new type, and violate a key.
    async fn check_retyped_keys(
        &mut self,
        name: &str,
        column: &str,
        cancel: &CancellationToken,
    ) -> Result<(), SqlError> {
        let moment = self.moment(cancel).await?;
        let catalog = self.statement_catalog(&moment);
        let (_, table) = catalog.target(&crate::sql::statement::Name::parse(name)?)?;
        let Some(position) = table.schema.position(column) else { return Ok(()) };
        let Some(stand_in) = table.schema.position(RETYPED) else { return Ok(()) };
        let (id, new) = (table.schema.columns[position].id, table.schema.columns[stand_in].id);
        let mut proofs = Vec::new();
        for constraint in table.constraints.iter().filter(|of| of.key().is_some() && of.columns.contains(&id)) {
            let mut constraint = constraint.clone();
            constraint.columns.iter_mut().filter(|of| **of == id).for_each(|of| *of = new);
            proofs.extend(proof_of(&table, &constraint, None)?);
        }
        self.check_rows(&proofs, cancel).await
    }

    async fn change_back(&mut self, before: &Table, cancel: &CancellationToken) -> Result<(), SqlError> {
        let moment = self.moment(cancel).await?;
        let Some(now) = moment.view.table(before.id).cloned() else { return Ok(()) };
        self.propose_change(&now, before.clone(), &mut Vec::new(), cancel).await
    }

    /// Fails if one of the queries returns a row.
    async fn check_rows(&mut self, proofs: &[(String, SqlError)], cancel: &CancellationToken) -> Result<(), SqlError> {
        for (query, error) in proofs {
            let PlannedQuery { plan, .. } = self.plan_query(parse_query_text(query)?.as_ref(), &[], cancel).await?;
            let mut rows = start(plan, &self.gateway, cancel)?;
            let next = |rows: Option<Result<RecordBatch, SqlError>>| rows.transpose();
            while let Some(batch) = cancellable(cancel, async { next(rows.next().await) }).await? {
                if batch.num_rows() > 0 {
                    return Err(error.clone());
                }
            }
        }
        Ok(())
    }

    /// Keeps a change within a transaction until the commit. For tables that the transaction itself created, it takes
    /// effect at once.
    fn keep_change(&mut self, found: &Found, altered: Table, after: After) -> Result<(), SqlError> {
        if after.retyped.is_some() {
            return Err(SqlError::unsupported("ALTER COLUMN ... TYPE cannot run inside a transaction block"));
        }
        let Some(open) = &mut self.transaction else { return Ok(()) };
        let id = altered.id;
        match found {
            Found::Stored(table) => {
                open.follow_ups.extend(after.filled.iter().map(|column| {
                    let (name, column) = (path(&altered), quoted(column));
                    format!("UPDATE {name} SET {column} = DEFAULT WHERE {column} IS NULL")
                }));
                open.follow_ups.extend(after.not_null.iter().map(|column| {
                    format!("ALTER TABLE {} ALTER COLUMN {} SET NOT NULL", path(&altered), quoted(column))
                }));
                let mut next = altered.clone();
                // Data nodes have the old columns until the commit. The new version number keeps the transaction from
                // reading and writing them by the new ones.
                if next.schema.columns != table.schema.columns {
                    next.schema.version.0 += 1;
                }
                open.overlay.altered.insert(id, Arc::new(next));
            }
            Found::Pending(index) => {
                if !open.overlay.created[*index].rows.is_empty() {
                    let message = "ALTER TABLE of a table with rows that the same transaction created is not supported";
                    return Err(SqlError::unsupported(message));
                }
                open.overlay.created[*index].table = Arc::new(altered.clone());
            }
        }
        let view = self.gateway.cluster.catalog.current();
        let from = altered.schema.version;
        open.push(&view, Command::AlterTable { table: Box::new(altered), from });
        open.ddl.extend(after.objects);
        Ok(())
    }

    fn change_one(
        &mut self,
        table: &mut Table,
        action: &TableAction,
        catalog: &StatementCatalog,
        after: &mut After,
    ) -> Result<(), SqlError> {
        match action {
            TableAction::AddColumn(new) => self.add_column(table, new, catalog, after),
            TableAction::DropColumn { name, if_exists } => self.drop_column(table, name, *if_exists, after),
            TableAction::RenameColumn { from, to } => {
                if table.schema.position(to).is_some() {
                    let message = format!("column \"{to}\" of relation \"{}\" already exists", table.name);
                    return Err(SqlError::new("42701", message));
                }
                let id = column(table, from)?.id;
                rename_in_texts(table, id, from, to)?;
                column_mut(table, from)?.name.clone_from(to);
                Ok(())
            }
            TableAction::RenameTable { to } => {
                table.name.clone_from(to);
                Ok(())
            }
            TableAction::RenameConstraint { from, to } => {
                let name = table.name.clone();
                let found = table.constraints.iter_mut().find(|constraint| constraint.name == *from);
                found.ok_or_else(|| no_constraint(from, &name))?.name.clone_from(to);
                Ok(())
            }
            TableAction::Own { owner } => {
                let owner = self.role_of(owner, catalog)?;
                if !catalog.actor.is_member(owner) {
                    return Err(SqlError::new("42501", "must be member of the new owner"));
                }
                let object = ObjectName::Relation { namespace: table.namespace.clone(), name: table.name.clone() };
                after.objects.push(Command::ChangeAccess { object, change: AccessChange::Own(owner) });
                Ok(())
            }
            TableAction::SetNotNull { column: name, not_null } => {
                let id = column(table, name)?.id;
                let is_time = table.hypertable().is_some_and(|hypertable| hypertable.time_column == id);
                if !not_null && is_time {
                    let message = format!("cannot drop not-null constraint from a time-partitioned column \"{name}\"");
                    return Err(SqlError::unsupported(message));
                }
                if !not_null && table.primary_key().is_some_and(|key| key.columns.contains(&id)) {
                    return Err(SqlError::new("42P16", format!("column \"{name}\" is in a primary key")));
                }
                if *not_null {
                    after.proofs.push(no_nulls(table, name));
                }
                column_mut(table, name)?.not_null = *not_null;
                Ok(())
            }
            TableAction::SetDefault { column: name, default } => {
                column_mut(table, name)?.default.clone_from(default);
                self.check_expressions(table, catalog)
            }
            TableAction::SetType { column, sql_type, modifier, using } => {
                let wanted = (sql_type, *modifier);
                self.set_type(table, column, wanted, using.as_deref(), catalog, after)
            }
            TableAction::AddConstraint(spec) => self.add_constraint(table, spec, catalog, after),
            TableAction::AddIndex { spec, if_not_exists } => {
                let is_there = |name: &String| {
                    catalog.tables().iter().any(|other| other.constraints.iter().any(|of| of.name == *name))
                };
                if let Some(name) = spec.name.as_ref().filter(|name| is_there(name)) {
                    let message = format!("relation \"{name}\" already exists");
                    if !if_not_exists {
                        return Err(SqlError::new("42P07", message));
                    }
                    self.notice("NOTICE", "42P07", format!("{message}, skipping"));
                    return Ok(());
                }
                self.add_constraint(table, spec, catalog, after)
            }
            TableAction::DropConstraint { name, if_exists } => {
                let before = table.constraints.len();
                table.constraints.retain(|constraint| constraint.name != *name);
                if table.constraints.len() < before {
                    return Ok(());
                }
                let missing = no_constraint(name, &table.name);
                if !if_exists {
                    return Err(missing);
                }
                self.notice("NOTICE", "00000", format!("{}, skipping", missing.message));
                Ok(())
            }
        }
    }

    fn set_type(
        &mut self,
        table: &mut Table,
        name: &str,
        (sql_type, modifier): (&SqlType, Option<Modifier>),
        using: Option<&str>,
        catalog: &StatementCatalog,
        after: &mut After,
    ) -> Result<(), SqlError> {
        let column = column_mut(table, name)?;
        if using.is_none() && is_wider(&column.sql_type, sql_type) && column.modifier.is_none() {
            column.sql_type = sql_type.clone();
            column.modifier = modifier;
            return Ok(());
        }
        let id = column.id;
        check_no_dimension(table, id, name, "alter the type of")?;
        // All other expressions that name the column must accept its new type, too.
        let mut retyped = table.clone();
        let column = column_mut(&mut retyped, name)?;
        (column.sql_type, column.modifier) = (sql_type.clone(), modifier);
        self.check_expressions(&retyped, catalog)?;
        let text = using.map_or_else(|| quoted(name), str::to_owned);
        let made = Column {
            id: ColumnId(table.last_column.0 + 1),
            name: RETYPED.to_owned(),
            sql_type: sql_type.clone(),
            not_null: false,
            default: None,
            modifier,
        };
        let kind = GeneratedKind::Stored(text);
        table.generated.push(Generated { column: made.id, kind });
        table.last_column = made.id;
        table.schema.columns.push(made);
        after.retyped = Some(name.to_owned());
        self.check_expressions(table, catalog).map_err(|error| no_automatic_cast(error, name, sql_type))
    }

    fn add_column(
        &mut self,
        table: &mut Table,
        new: &NewColumn,
        catalog: &StatementCatalog,
        after: &mut After,
    ) -> Result<(), SqlError> {
        let name = &new.column.name;
        if table.schema.position(name).is_some() {
            let message = format!("column \"{name}\" of relation \"{}\" already exists", table.name);
            if !new.if_not_exists {
                return Err(SqlError::new("42701", message));
            }
            self.notice("NOTICE", "42701", format!("{message}, skipping"));
            return Ok(());
        }
        let id = ColumnId(table.last_column.0 + 1);
        let mut column = Column { id, ..new.column.clone() };
        if let Some(sequence) = &new.sequence {
            let object = Object {
                oid: 0,
                namespace: table.namespace.clone(),
                name: format!("{}_{name}_seq", table.name),
                kind: ObjectKind::Sequence(Sequence { owner: Some((table.id, id)), ..sequence.clone() }),
            };
            column.default = Some(format!("nextval('{}.{}')", quoted(&object.namespace), quoted(&object.name)));
            after.objects.push(Command::CreateObject { object, replaces: false, if_not_exists: false });
        }
        if column.default.is_some() || matches!(new.generated, Some(GeneratedKind::Stored(_))) {
            after.filled.push(name.clone());
        }
        if column.not_null {
            // Existing rows have no value yet, so the column becomes NOT NULL later.
            column.not_null = false;
            after.not_null.push(name.clone());
            if column.default.is_none() {
                let message = format!("column \"{name}\" of relation \"{}\" contains null values", table.name);
                let error = SqlError::new("23502", message).about_column(table, name);
                after.proofs.push((format!("SELECT 1 FROM {} LIMIT 1", path(table)), error));
            }
        }
        table.last_column = id;
        table.schema.columns.push(column);
        table.generated.extend(new.generated.iter().map(|kind| Generated { column: id, kind: kind.clone() }));
        for spec in &new.constraints {
            self.add_constraint(table, spec, catalog, after)?;
        }
        self.check_expressions(table, catalog)
    }

    fn drop_column(
        &mut self,
        table: &mut Table,
        name: &str,
        if_exists: bool,
        after: &mut After,
    ) -> Result<(), SqlError> {
        let Some(position) = table.schema.position(name) else {
            let missing = no_column(name, &table.name);
            if !if_exists {
                return Err(missing);
            }
            self.notice("NOTICE", "00000", format!("{}, skipping", missing.message));
            return Ok(());
        };
        let id = table.schema.columns[position].id;
        check_no_dimension(table, id, name, "drop")?;
        table.schema.columns.remove(position);
        table.constraints.retain(|constraint| !constraint.columns.contains(&id));
        table.generated.retain(|generated| generated.column != id);
        let moment = self.gateway.cluster.catalog.current();
        let is_its = |object: &&Arc<Object>| match &object.kind {
            ObjectKind::Sequence(sequence) => sequence.owner == Some((table.id, id)),
            _ => false,
        };
        after.objects.extend(moment.objects().filter(is_its).map(|object| Command::DropObject { oid: object.oid }));
        Ok(())
    }

    fn add_constraint(
        &mut self,
        table: &mut Table,
        spec: &ConstraintSpec,
        catalog: &StatementCatalog,
        after: &mut After,
    ) -> Result<(), SqlError> {
        add_constraints(table, std::slice::from_ref(spec), catalog)?;
        let Some(constraint) = table.constraints.last().cloned() else { return Ok(()) };
        if constraint.key().is_some_and(|key| key.is_primary) {
            for id in &constraint.columns {
                let name = table.schema.column(*id).map(|column| column.name.clone()).unwrap_or_default();
                after.proofs.push(no_nulls(table, &name));
            }
        }
        let other = match &spec.kind {
            SpecKind::Foreign { table: name, .. } if constraint.foreign().is_some_and(|of| of.table.0 != 0) => {
                Some(catalog.target(name)?.1)
            }
            _ => None,
        };
        after.proofs.extend(proof_of(table, &constraint, other.as_deref())?);
        self.check_expressions(table, catalog)
    }

    /// Compiles the DEFAULT, CHECK and generated expressions of a table, to find errors before the change.
    fn check_expressions(&self, table: &Table, catalog: &StatementCatalog) -> Result<(), SqlError> {
        let planning = crate::sql::plan::Planning::new(&self.gateway.base, self.environment(), catalog);
        super::rows::RowMaker::new(Arc::new(table.clone()), vec![], &planning, &self.gateway.base)?;
        Ok(())
    }
}

impl Open {
    /// Adds a command to those that are proposed at the commit.
    pub(super) fn push(&mut self, view: &CatalogView, mut command: Command) {
        if let Command::AlterTable { table, from } = &mut command {
            *from = version_at_commit(&self.ddl, view, table);
        }
        self.ddl.push(command);
    }
}

/// The schema version that a table will have after the transaction's DDL so far.
fn version_at_commit(ddl: &[Command], view: &CatalogView, table: &Table) -> SchemaVersion {
    let stored = view.table(table.id).map_or(SchemaVersion(1), |stored| stored.schema.version);
    let changes = ddl.iter().filter(|command| match command {
        Command::AlterTable { table: altered, .. } => altered.id == table.id,
        Command::CreateHypertable(create) => create.namespace == table.namespace && create.table == table.name,
        Command::ChangeDimensions(change) => change.namespace == table.namespace && change.table == table.name,
        _ => false,
    });
    SchemaVersion(stored.0 + changes.count() as u32)
}

/// A query for rows that violate a constraint. `other` is the table that a foreign key refers to, unless that is the
/// same table.
fn proof_of(
    table: &Table,
    constraint: &Constraint,
    other: Option<&Table>,
) -> Result<Option<(String, SqlError)>, SqlError> {
    let names: Vec<String> =
        constraint.columns.iter().filter_map(|id| table.schema.column(*id)).map(|of| quoted(&of.name)).collect();
    let (name, list) = (path(table), names.join(", "));
    Ok(match &constraint.kind {
        ConstraintKind::Index(_) => None,
        ConstraintKind::Key(key) => {
            let present: Vec<String> = names.iter().map(|name| format!("{name} IS NOT NULL")).collect();
            let condition = if key.nulls_equal { String::new() } else { format!("WHERE {}", present.join(" AND ")) };
            let query = format!("SELECT 1 FROM {name} {condition} GROUP BY {list} HAVING count(*) > 1 LIMIT 1");
            let message = format!("could not create unique index \"{}\"", constraint.name);
            let detail = format!("A key ({}) is duplicated.", names.join(", "));
            let error = SqlError::new("23505", message).with_detail(detail);
            Some((query, error.about(table, Some(&constraint.name))))
        }
        ConstraintKind::Check(condition) => {
            let message = format!(
                "check constraint \"{}\" of relation \"{}\" is violated by some row",
                constraint.name, table.name
            );
            let error = SqlError::new("23514", message).about(table, Some(&constraint.name));
            Some((format!("SELECT 1 FROM {name} WHERE NOT ({condition}) LIMIT 1"), error))
        }
        ConstraintKind::Foreign(foreign) => {
            let other = other.unwrap_or(table);
            let referred = foreign.columns.iter().filter_map(|id| other.schema.column(*id));
            let pairs = names.iter().zip(referred).map(|(own, of)| format!("a.{own} = b.{}", quoted(&of.name)));
            let pairs: Vec<String> = pairs.collect();
            let present: Vec<String> = names.iter().map(|name| format!("a.{name} IS NOT NULL")).collect();
            let query = format!(
                "SELECT 1 FROM {name} a WHERE {} AND NOT EXISTS (SELECT 1 FROM {} b WHERE {}) LIMIT 1",
                present.join(" AND "),
                path(other),
                pairs.join(" AND ")
            );
            let message = format!(
                "insert or update on table \"{}\" violates foreign key constraint \"{}\"",
                table.name, constraint.name
            );
            let detail = format!("A key ({}) is not present in table \"{}\".", names.join(", "), other.name);
            Some((query, SqlError::new("23503", message).with_detail(detail).about(table, Some(&constraint.name))))
        }
    })
}

fn no_nulls(table: &Table, column: &str) -> (String, SqlError) {
    let message = format!("column \"{column}\" of relation \"{}\" contains null values", table.name);
    let query = format!("SELECT 1 FROM {} WHERE {} IS NULL LIMIT 1", path(table), quoted(column));
    (query, SqlError::new("23502", message).about_column(table, column))
}

fn no_column(name: &str, table: &str) -> SqlError {
    SqlError::new("42703", format!("column \"{name}\" of relation \"{table}\" does not exist"))
}

fn no_constraint(name: &str, table: &str) -> SqlError {
    SqlError::new("42704", format!("constraint \"{name}\" of relation \"{table}\" does not exist"))
}

fn column<'a>(table: &'a Table, name: &str) -> Result<&'a Column, SqlError> {
    let id = ids(table, &[name.to_owned()]).map_err(|_| no_column(name, &table.name))?;
    table.schema.column(id[0]).ok_or_else(|| no_column(name, &table.name))
}

fn column_mut<'a>(table: &'a mut Table, name: &str) -> Result<&'a mut Column, SqlError> {
    let missing = no_column(name, &table.name);
    table.schema.columns.iter_mut().find(|column| column.name == name).ok_or(missing)
}

/// Refuses changes of columns that determine the layout of chunks and their files: dimensions, and columns in the
/// compression settings.
fn check_no_dimension(table: &Table, id: ColumnId, name: &str, what: &str) -> Result<(), SqlError> {
    let Some(hypertable) = table.hypertable() else { return Ok(()) };
    let mut used: BTreeSet<ColumnId> = hypertable.space.iter().map(|dimension| dimension.column).collect();
    used.insert(hypertable.time_column);
    if let Some(compression) = &hypertable.compression {
        used.extend(&compression.segment_by);
        used.extend(compression.order_by.iter().map(|by| by.column));
    }
    if used.contains(&id) {
        let message = format!("cannot {what} column \"{name}\": the hypertable is partitioned or compressed by it");
        return Err(SqlError::unsupported(message));
    }
    Ok(())
}

fn no_automatic_cast(error: SqlError, column: &str, sql_type: &SqlType) -> SqlError {
    if error.sqlstate != "42804" {
        return error;
    }
    let message = format!("column \"{column}\" cannot be cast automatically to type {sql_type}");
    SqlError::new("42804", message).with_hint(format!("You might need to specify \"USING {column}::{sql_type}\"."))
}

/// Whether stored values of one type are valid values of the other without a conversion.
fn is_wider(from: &SqlType, to: &SqlType) -> bool {
    match (from, to) {
        (SqlType::Varchar(_) | SqlType::Text, SqlType::Text | SqlType::Varchar(None)) => true,
        (SqlType::Varchar(Some(from)), SqlType::Varchar(Some(to))) => from <= to,
        _ => from == to,
    }
}

/// Renames a column in the texts of conditions, which refer to columns by name.
fn rename_in_texts(table: &mut Table, id: ColumnId, from: &str, to: &str) -> Result<(), SqlError> {
    let renamed = |text: &str| crate::sql::constraints::renamed(text, from, to);
    for constraint in table.constraints.iter_mut().filter(|constraint| constraint.columns.contains(&id)) {
        match &mut constraint.kind {
            ConstraintKind::Check(text) => *text = renamed(text)?,
            ConstraintKind::Index(text) => *text = crate::sql::constraints::renamed_words(text, from, to)?,
            ConstraintKind::Key(_) | ConstraintKind::Foreign(_) => {}
        }
    }
    for generated in &mut table.generated {
        if let GeneratedKind::Stored(text) = &mut generated.kind {
            *text = renamed(text)?;
        }
    }
    Ok(())
}
