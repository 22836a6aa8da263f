//! CREATE TABLE and CREATE TABLE AS. A statement by itself is one catalog entry. Within a transaction the table is
//! created as pending DDL, where it takes rows, and gets its name at the commit.

use std::sync::Arc;

use datafusion::scalar::ScalarValue;
use meridian_hyperfunctions::quote_identifier;
use meridian_planner_base::catalog_types::CatalogType;
use meridian_planner_base::command_tag::RowCommand;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::{OutputColumn, StatementOutcome};
use meridian_planner_catalog::definition_printer::DefinitionPrinter;
use meridian_planner_catalog::statement_catalog::{StatementCatalog, without_hidden};
use meridian_planner_syntax::name::QualifiedName;
use meridian_planner_syntax::own_columns::unqualify_columns;
use meridian_planner_syntax::statement::{CreateTable, CreateTableAs, LikeClause, OnCommit, QueryStatement};
use meridian_planner_syntax::statements::constraints::{ConstraintSpec, SpecKind};
use meridian_planner_syntax::statements::sequences::of_type;
use meridian_planner_syntax::statements::writes::has_write;
use meridian_proto::catalog::{Table, TableKind, table_of_batch};
use meridian_proto::command::{CreateTable as CreateTableCommand, MetaCommand};
use meridian_proto::constraint::{Constraint, ConstraintKind, GeneratedColumn, GeneratedKind};
use meridian_proto::modifier::TypeModifier;
use meridian_proto::object::{ObjectKind, SchemaObject, Sequence};
use meridian_proto::pending_ddl::private_namespace;
use meridian_proto::release::ClusterVersion;
use meridian_proto::role::{ObjectClass, ObjectName, Privileges};
use meridian_proto::schema::{Column, TableSchema};
use meridian_proto::sqlstate::{DUPLICATE_TABLE, SYNTAX_ERROR};
use meridian_proto::{CatalogVersion, ColumnId, GroupId, Rejection, SchemaVersion, SqlType, TableId};
use tokio_util::sync::CancellationToken;

use super::DdlExecutor;
use super::column_names::check_column_name;
use super::constraints::add_constraints;
use crate::results::{done, modifier_of};
use meridian_planner_write::executors::WriteContext;

impl DdlExecutor<'_> {
    pub(super) async fn create_table(
        &mut self,
        create: &CreateTable,
        cancel: &CancellationToken,
    ) -> Result<StatementOutcome, SqlError> {
        let is_all = self.session.is_alone() && create.on_commit == OnCommit::PreserveRows && create.options.is_empty();
        if let Some(name) = self.new_table(create, is_all, cancel).await?.filter(|_| !create.options.is_empty()) {
            if create.options.contains_key("hypertable") {
                Box::pin(self.apply_options(&create.options, &name, cancel)).await?;
            }
            Box::pin(self.apply_in_sync_min(&create.options, &name)).await?;
        }
        Ok(done("CREATE TABLE"))
    }

    /// Creates a table with the columns of a query, and inserts the query's rows.
    pub(super) async fn create_table_as(
        &mut self,
        create: &CreateTableAs,
        parameters: &[ScalarValue],
        cancel: &CancellationToken,
    ) -> Result<StatementOutcome, SqlError> {
        // The query keeps this catalog, in which the new table shadows no name.
        let catalog = self.session.catalog_now(cancel).await?;
        let query = QueryStatement::of_tree(create.query.clone());
        let columns = columns_for(self.session.dml().columns_to_fill(&query, parameters, &catalog)?, &create.columns)?;
        let table = CreateTable {
            table: create.table.clone(),
            columns,
            on_commit: create.on_commit,
            if_not_exists: create.if_not_exists,
            ..CreateTable::default()
        };
        let Some(table) = self.new_table(&table, false, cancel).await?.filter(|_| create.has_rows) else {
            return Ok(done("CREATE TABLE AS"));
        };
        self.session.check_may_write("INSERT")?;
        let (snapshot, with_table) = self.session.snapshot_to_write(&table, cancel).await?;
        if has_write(&create.query) {
            let table = with_table.target_of_rows(&table)?;
            return Box::pin(self.session.dml().fill_table_with_writes(&table, &query, parameters, cancel)).await;
        }
        let table = with_table.target_of_rows(&table)?;
        self.session.check_unfenced(&snapshot.view)?;
        let context = WriteContext::new(&catalog, parameters, cancel);
        let row_count = self.session.dml().fill_table(&table, &query, &context, snapshot).await?;
        Ok(StatementOutcome::counted(RowCommand::Select, row_count))
    }

    /// Returns the table's full name; `None` if it existed. `is_all`: the transaction does nothing else.
    async fn new_table(
        &mut self,
        create: &CreateTable,
        is_all: bool,
        cancel: &CancellationToken,
    ) -> Result<Option<QualifiedName>, SqlError> {
        self.session.check_may_write("CREATE TABLE")?;
        let catalog = self.session.catalog_for_new(&create.table, cancel).await?;
        let namespace = catalog.namespace_for_new(&create.table)?;
        if let Err(taken) = catalog.check_free(&namespace, &create.table.name) {
            return self.session.skip_if(create.if_not_exists, taken).map(|()| None);
        }
        let (mut table, sequences) = self.whole_definition(create, namespace, &catalog)?;
        if table.schema.columns.is_empty() {
            catalog.view.cluster_version().require(ClusterVersion::THIRD, "a table without columns")?;
            table.last_column = ColumnId(1);
            table.schema.columns.push(Column::filler(table.last_column));
        }
        let name = QualifiedName { schema: Some(table.namespace.clone()), name: table.name.clone() };
        if is_all {
            match self.propose(MetaCommand::Batch(commands_of(table, sequences, &catalog)), cancel).await {
                Err(taken) if taken.sqlstate == DUPLICATE_TABLE => self.session.skip_if(create.if_not_exists, taken)?,
                proposed => drop(proposed?),
            }
            return Ok(Some(name));
        }
        let referenced: Vec<TableId> =
            table.constraints.iter().filter_map(Constraint::foreign).map(|foreign| foreign.table).collect();
        for other in referenced.into_iter().filter(|other| *other != table.id) {
            self.fence_referenced(other, cancel).await?;
        }
        let id = self.create_private(table, &catalog).await?;
        self.session.note_on_commit(id, create.on_commit);
        for sequence in sequences {
            self.queue_new_object(owned_by(sequence, id), &catalog).await?;
        }
        Ok(Some(name))
    }

    /// Like [`defined`], with all expressions and constraints.
    pub(super) fn whole_definition(
        &self,
        create: &CreateTable,
        namespace: String,
        catalog: &StatementCatalog,
    ) -> Result<(Table, Vec<SchemaObject>), SqlError> {
        let (mut table, sequences, copied) = defined(create, namespace, catalog)?;
        let planning = self.session.planning(catalog);
        let printer = DefinitionPrinter::new(&planning, catalog);
        for (column, value) in &create.values {
            printer.set_value(&mut table, column, value)?;
        }
        let written = create.constraints.iter().map(|constraint| printer.constraint(constraint, &table));
        let specs = written.chain(copied.into_iter().map(Ok)).collect::<Result<Vec<_>, _>>()?;
        add_constraints(&mut table, &specs, catalog)?;
        self.check_expressions(&table, catalog)?;
        Ok((table, sequences))
    }

    pub(super) async fn create_private(
        &mut self,
        mut table: Table,
        catalog: &StatementCatalog,
    ) -> Result<TableId, SqlError> {
        let namespace = private_namespace(self.session.pending_ddl().await?);
        let name = free_name(&table.name, |name| catalog.view.table_by_name(&namespace, name).is_none());
        let create = CreateTableCommand {
            namespace: namespace.clone(),
            name: name.clone(),
            columns: table.schema.columns.clone(),
            ..CreateTableCommand::default()
        };
        let (_, view) = self.session.propose_private(MetaCommand::CreateTable(create)).await?;
        let stored = view
            .table_by_name(&namespace, &name)
            .ok_or_else(|| Rejection::Aborted("its pending DDL was discarded".to_owned()))?;
        (table.id, table.group, table.created) = (stored.id, stored.group, stored.created);
        let first =
            if table.constraints.is_empty() { 0 } else { self.session.allocate_oids(table.constraints.len()).await? };
        for (oid, constraint) in (first..).zip(&mut table.constraints) {
            constraint.oid = oid;
            if let ConstraintKind::Foreign(foreign) = &mut constraint.kind
                && foreign.table == TableId(0)
            {
                foreign.table = stored.id;
            }
        }
        let access = Self::ownership(catalog, &relation_name(&table.namespace, &table.name), ObjectClass::Relation);
        self.session.open_mut()?.overlay_mut().created.push(stored.id);
        self.session.queue_table(table)?;
        access.into_iter().try_for_each(|command| self.session.queue_ddl(command))?;
        Ok(stored.id)
    }
}

/// A table with the columns of a statement, their sequences, and the constraints that LIKE copies.
pub(crate) fn defined(
    create: &CreateTable,
    namespace: String,
    catalog: &StatementCatalog,
) -> Result<(Table, Vec<SchemaObject>, Vec<ConstraintSpec>), SqlError> {
    let mut table = Table {
        id: TableId(0),
        database: catalog.view.current_database(),
        skips_foreign_keys: false,
        row_security: Box::default(),
        namespace,
        name: create.table.name.clone(),
        schema: TableSchema { version: SchemaVersion(1), columns: Vec::new() },
        kind: TableKind::Reference,
        group: GroupId(0),
        replication_factor: 1,
        in_sync_min: 1,
        created: CatalogVersion(0),
        last_column: ColumnId(0),
        constraints: Vec::new(),
        generated: Vec::new(),
    };
    let (mut sequences, mut specs) = (Vec::new(), Vec::new());
    let mut likes = create.likes.iter().peekable();
    for (position, column) in create.columns.iter().enumerate() {
        while let Some(like) = likes.next_if(|like| like.position == position) {
            copy_like(like, &mut table, &mut sequences, &mut specs, catalog)?;
        }

        let (own, id) = (ColumnId(position as u16 + 1), ColumnId(table.schema.columns.len() as u16 + 1));
        check_column_name(&table, &column.name)?;
        let mut column = Column { id, missing: None, ..column.clone() };
        if let Some((_, name)) = create.user_types.iter().find(|(column_position, _)| *column_position == position) {
            catalog.resolve_type(&mut column, name)?;
        }
        let collation = create.collations.iter().find(|(column_position, _)| *column_position == position);
        catalog.resolve_collation(&mut column, collation.map(|(_, name)| name))?;
        if let Some((_, sequence, name)) = create.sequences.iter().find(|(column_position, ..)| *column_position == own)
        {
            sequences.push(sequence_for(&table, &mut column, sequence, name.clone(), catalog));
        }
        let generated = create.generated.iter().filter(|generated| generated.column == own);
        table.generated.extend(generated.map(|generated| GeneratedColumn { column: id, kind: generated.kind.clone() }));
        table.schema.columns.push(column);
    }
    for like in likes {
        copy_like(like, &mut table, &mut sequences, &mut specs, catalog)?;
    }

    table.last_column = ColumnId(table.schema.columns.len() as u16);
    Ok((table, sequences, specs))
}

fn copy_like(
    like: &LikeClause,
    table: &mut Table,
    sequences: &mut Vec<SchemaObject>,
    specs: &mut Vec<ConstraintSpec>,
    catalog: &StatementCatalog,
) -> Result<(), SqlError> {
    let model = without_hidden(catalog.resolve(&like.table).map_or_else(|| catalog.target(&like.table), Ok)?);
    catalog.check_table(&model, Privileges::SELECT)?;
    let mut model = Arc::unwrap_or_clone(model);
    unqualify_columns(&mut model);
    for original in &model.schema.columns {
        check_column_name(table, &original.name)?;
        let id = ColumnId(table.schema.columns.len() as u16 + 1);
        let kind = model.generated(original.id);
        let default = original.default.clone().filter(|_| like.includes("defaults") && kind.is_none());
        let mut column = Column { id, default, missing: None, ..original.clone() };
        let is_identity = matches!(kind, Some(GeneratedKind::Identity { .. }));
        if let Some(kind) = kind.filter(|_| like.includes(if is_identity { "identity" } else { "generated" })) {
            table.generated.push(GeneratedColumn { column: id, kind: kind.clone() });
            if is_identity {
                sequences.push(sequence_for(table, &mut column, &of_type(&original.sql_type)?, None, catalog));
            }
        }
        table.schema.columns.push(column);
    }
    for constraint in &model.constraints {
        let (name, kind) = match &constraint.kind {
            ConstraintKind::Check(text) if like.includes("constraints") => {
                (Some(constraint.name.clone()), SpecKind::Check(text.clone()))
            }
            ConstraintKind::Key(key) if like.includes("indexes") => (None, SpecKind::Key(key.clone())),
            ConstraintKind::Index(text) if like.includes("indexes") => (None, SpecKind::Index(text.clone())),
            _ => continue,
        };
        let columns = constraint
            .columns
            .iter()
            .filter_map(|id| model.schema.column(*id))
            .map(|column| column.name.clone())
            .collect();
        specs.push(ConstraintSpec { name, columns, kind });
    }
    Ok(())
}

/// The columns of a table for a query's. `names` replace the first names.
pub(crate) fn columns_for(found: Vec<OutputColumn>, names: &[String]) -> Result<Vec<Column>, SqlError> {
    if names.len() > found.len() {
        return Err(SqlError::new(SYNTAX_ERROR, "too many column names were specified"));
    }
    found.iter().try_for_each(OutputColumn::check_collation)?;
    let column = |(index, found): (usize, OutputColumn)| Column {
        id: ColumnId(0),
        modifier: modifier_of(&found).or(matches!(
            found.catalog_type,
            Some(CatalogType::Name | CatalogType::NameArray)
        )
        .then_some(TypeModifier::Name)),
        name: names.get(index).cloned().unwrap_or(found.name),
        // The digits of a computed numeric are no limit for later rows.
        sql_type: if matches!(found.sql_type, SqlType::Numeric(_)) && found.typmod < 0 {
            SqlType::Numeric(None)
        } else {
            found.sql_type.stored()
        },
        not_null: false,
        default: None,
        missing: None,
        collation: found.collation,
    };
    Ok(found.into_iter().enumerate().map(column).collect())
}

fn commands_of(table: Table, sequences: Vec<SchemaObject>, catalog: &StatementCatalog) -> Vec<MetaCommand> {
    let Table { namespace, name, schema, constraints, generated, .. } = table;
    let mut access = DdlExecutor::ownership(catalog, &relation_name(&namespace, &name), ObjectClass::Relation);
    let mut commands = vec![MetaCommand::CreateTable(CreateTableCommand {
        namespace,
        name,
        columns: schema.columns,
        if_not_exists: false,
        constraints,
        generated,
    })];
    for sequence in sequences {
        access.extend(DdlExecutor::ownership(
            catalog,
            &relation_name(&sequence.namespace, &sequence.name),
            ObjectClass::Sequence,
        ));
        commands.push(MetaCommand::CreateObject {
            object: owned_by(sequence, table_of_batch(0)),
            replaces: false,
            if_not_exists: false,
        });
    }
    [commands, access].concat()
}

/// The sequence of a serial or identity column, which becomes the column's DEFAULT.
pub(crate) fn sequence_for(
    table: &Table,
    column: &mut Column,
    sequence: &Sequence,
    name: Option<String>,
    catalog: &StatementCatalog,
) -> SchemaObject {
    let is_free = |name: &str| catalog.check_free(&table.namespace, name).is_ok();
    let name = name.unwrap_or_else(|| free_name(&format!("{}_{}_seq", table.name, column.name), is_free));
    let kind = ObjectKind::Sequence(Sequence { owner: Some((table.id, column.id)), ..sequence.clone() });
    let object = SchemaObject::new(table.namespace.clone(), name, kind);
    column.default = Some(next_value_of(&object));
    object
}

fn next_value_of(sequence: &SchemaObject) -> String {
    let path = format!("{}.{}", quote_identifier(&sequence.namespace), quote_identifier(&sequence.name));
    format!("nextval('{}')", path.replace('\'', "''"))
}

fn owned_by(mut object: SchemaObject, table: TableId) -> SchemaObject {
    if let ObjectKind::Sequence(Sequence { owner: Some((owner, _)), .. }) = &mut object.kind {
        *owner = table;
    }
    object
}

/// The name, with a number if it is taken.
fn free_name(base: &str, is_free: impl Fn(&str) -> bool) -> String {
    let mut names = std::iter::once(base.to_owned()).chain((1..).map(|number| format!("{base}{number}")));
    names.find(|name| is_free(name)).unwrap_or_default()
}

pub(crate) fn relation_name(namespace: &str, name: &str) -> ObjectName {
    ObjectName::Relation { namespace: namespace.to_owned(), name: name.to_owned() }
}
