//! The actions of ALTER TABLE on columns. Values that differ between existing rows come from an UPDATE in the same
//! transaction.

use std::collections::BTreeSet;
use std::sync::Arc;

use meridian_planner_base::error::SqlError;
use meridian_planner_binder::print::ColumnChange;
use meridian_planner_catalog::definition_printer::DefinitionPrinter;
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_planner_syntax::name::QualifiedName;
use meridian_planner_syntax::statement::ObjectChange;
use meridian_planner_syntax::statements::alter_table::IdentityChange;
use meridian_planner_syntax::statements::backfill::backfill_update;
use meridian_planner_syntax::statements::columns::{ColumnValue, NewColumn};
use meridian_planner_syntax::statements::constraints::{columns_in, is_computed_from, renamed_in_index};
use meridian_planner_syntax::statements::indexes::IndexShape;
use meridian_planner_syntax::statements::sequences::SequenceChange;
use meridian_planner_syntax::trees::parse_expression;
use meridian_proto::catalog::{Table, filled_column_setting};
use meridian_proto::command::MetaCommand;
use meridian_proto::constraint::{Constraint, ConstraintKind, GeneratedColumn, GeneratedKind};
use meridian_proto::object::SchemaObject;
use meridian_proto::release::ClusterVersion;
use meridian_proto::role::AccessChange;
use meridian_proto::schema::Column;
use meridian_proto::sqlstate::{INVALID_TABLE_DEFINITION, OBJECT_NOT_IN_PREREQUISITE_STATE, SYNTAX_ERROR};
use meridian_proto::{ColumnId, TableId};
use sqlparser::ast;
use tokio_util::sync::CancellationToken;

use super::column_names::check_column_name;
use super::create_table::{relation_name, sequence_for};
use super::missing_value::InitialValue;
use super::{DdlExecutor, column_mut, named_column};
use crate::transaction::pending_ddl::sequence_owner;
use meridian_planner_write::parts::table_keys::referring;
use meridian_planner_write::parts::table_rewrite::TableRewrite;

impl DdlExecutor<'_> {
    pub(super) async fn add_column(
        &mut self,
        before: Table,
        new: &NewColumn,
        catalog: &StatementCatalog,
        cancel: &CancellationToken,
    ) -> Result<(), SqlError> {
        let name = &new.column.name;
        if let Err(taken) = check_column_name(&before, name) {
            return self.session.skip_if(new.if_not_exists, taken);
        }
        let mut table = before.clone();
        table.last_column.0 += 1;
        // Existing rows have no value yet, so the column becomes NOT NULL later.
        let mut column = Column { id: table.last_column, not_null: false, ..new.column.clone() };
        if let Some(name) = &new.user_type {
            catalog.resolve_type(&mut column, name)?;
        }
        catalog.resolve_collation(&mut column, new.collation.as_ref())?;
        if let Some(sequence) = &new.sequence {
            let object = sequence_for(&table, &mut column, sequence, new.sequence_name.clone(), catalog);
            self.queue_column_sequence(object, table.id, catalog).await?;
        }
        table
            .generated
            .extend(new.generated.iter().map(|kind| GeneratedColumn { column: column.id, kind: kind.clone() }));
        table.schema.columns.push(column);
        if let Some(value) = &new.value {
            DefinitionPrinter::new(&self.session.planning(catalog), catalog).set_value(&mut table, name, value)?;
        }
        self.check_expressions(&table, catalog)?;
        let initial = Box::pin(self.initial_value(&table, named_column(&table, name)?, catalog, cancel)).await?;
        if let InitialValue::Missing(value) = &initial {
            let column = column_mut(&mut table, name)?;
            (column.missing, column.not_null) = (Some(value.clone()), new.column.not_null);
        }
        self.keep_columns(table, ColumnChange::Add(std::slice::from_ref(name)), catalog).await?;
        Box::pin(self.follow_new_field(&before)).await?;
        if initial == InitialValue::Backfill {
            self.fill(&before, vec![(name.clone(), None)], cancel).await?;
        }
        if new.column.not_null {
            self.set_not_null(before.id, name, true, cancel).await?;
        }
        for constraint in &new.constraints {
            self.add_written_constraint(before.id, constraint, cancel).await?;
        }
        Ok(())
    }

    pub(super) async fn drop_column(
        &mut self,
        id: TableId,
        name: &str,
        cascade: bool,
        cancel: &CancellationToken,
    ) -> Result<(), SqlError> {
        let (table, catalog) = self.session.definition(id).await?;
        let (column, what) = (named_column(&table, name)?.id, format!("column {name} of table {}", table.name));
        check_no_dimension(&table, column, name, "drop")?;
        self.move_column_grants(&table, column, None)?;
        self.remove_views(self.views_of_column(&table, name, &catalog), &what, cascade, cancel).await?;
        for (owner, policy) in self.policies_of_column(&table, name, &catalog) {
            self.remove_policy(&owner, &policy, &what, cascade).await?;
        }
        for trigger in self.triggers_of_column(&table, name, "")? {
            self.cascade_to(cascade, &what, &format!("trigger {}", trigger.name))?;
            self.session.queue_ddl(MetaCommand::DropObject { oid: trigger.oid })?;
        }
        for computed in computed_from(&table, name) {
            self.cascade_to(cascade, &what, &format!("column {computed} of table {}", table.name))?;
            Box::pin(self.drop_column(id, computed, true, cancel)).await?;
        }
        for (other, constraint) in referring_to_column(&catalog, id, column) {
            self.cascade_to(cascade, &what, &format!("constraint {} on table {}", constraint.name, other.name))?;
            self.forget_constraint(other.id, &constraint.name).await?;
        }
        for object in catalog.objects().iter().filter(|object| sequence_owner(object) == Some((id, column))) {
            Box::pin(self.detach_relation(
                (&object.namespace, &object.name),
                &what,
                cascade,
                &[Arc::new(table.clone())],
            ))
            .await?;
            self.session.queue_ddl(MetaCommand::DropObject { oid: object.oid })?;
        }
        Box::pin(self.release_columns(id, &[column], cancel)).await?;
        let (mut table, catalog) = self.session.definition(id).await?;
        self.session.open_mut()?.note_removal(&table);
        table.schema.columns.retain(|other| other.id != column);
        table.constraints.retain(|constraint| !depends_on(constraint, column, name));
        table.generated.retain(|generated| generated.column != column);
        if table.schema.columns.is_empty() {
            catalog.view.cluster_version().require(ClusterVersion::THIRD, "a table without columns")?;
        }
        self.keep_columns(table, ColumnChange::Drop(name), &catalog).await?;
        Box::pin(self.detach_field(name, &what, cascade, &catalog)).await
    }

    pub(super) async fn rename_column(
        &mut self,
        before: Table,
        from: &str,
        to: &str,
        catalog: &StatementCatalog,
    ) -> Result<(), SqlError> {
        let mut table = before.clone();
        rename_in_expressions(&mut table, named_column(&before, from)?.id, from, to)?;
        check_column_name(&table, to)?;
        self.triggers_of_column(&before, from, to)?.into_iter().try_for_each(|trigger| self.queue_altered(trigger))?;
        to.clone_into(&mut column_mut(&mut table, from)?.name);
        self.keep_columns(table, ColumnChange::Rename { from, to }, catalog).await?;
        Box::pin(self.follow_field(&before.name, (from, to), catalog)).await
    }

    pub(super) async fn set_not_null(
        &mut self,
        id: TableId,
        name: &str,
        not_null: bool,
        cancel: &CancellationToken,
    ) -> Result<(), SqlError> {
        let (mut table, _) = self.session.definition(id).await?;
        let column = named_column(&table, name)?;
        if column.not_null == not_null {
            return Ok(());
        }
        if not_null {
            Box::pin(self.validate_not_null(&table, name, cancel)).await?;
            (table, _) = self.session.definition(id).await?;
        } else if table.hypertable().is_some_and(|hypertable| hypertable.time_column == column.id) {
            return Err(SqlError::unsupported(format!(
                "cannot drop not-null constraint from a time-partitioned column \"{name}\""
            )));
        } else if table.primary_key().is_some_and(|key| key.columns.contains(&column.id)) {
            return Err(SqlError::new(INVALID_TABLE_DEFINITION, format!("column \"{name}\" is in a primary key")));
        }
        column_mut(&mut table, name)?.not_null = not_null;
        self.session.queue_table(table)
    }

    pub(super) async fn set_default(
        &mut self,
        id: TableId,
        name: &str,
        default: Option<&ast::Expr>,
    ) -> Result<(), SqlError> {
        let (mut table, catalog) = self.session.definition(id).await?;
        if let Some(kind) = table.generated(named_column(&table, name)?.id) {
            let kind = if matches!(kind, GeneratedKind::Stored(_)) { "a generated" } else { "an identity" };
            return Err(SqlError::new(
                SYNTAX_ERROR,
                format!("column \"{name}\" of relation \"{}\" is {kind} column", table.name),
            ));
        }
        self.replace_default(&mut table, name, default, &catalog)?;
        self.check_expressions(&table, &catalog)?;
        self.session.queue_table(table)
    }

    pub(super) fn replace_default(
        &self,
        table: &mut Table,
        name: &str,
        default: Option<&ast::Expr>,
        catalog: &StatementCatalog,
    ) -> Result<(), SqlError> {
        column_mut(table, name)?.default = None;
        let Some(value) = default.cloned().map(ColumnValue::Default) else { return Ok(()) };
        DefinitionPrinter::new(&self.session.planning(catalog), catalog).set_value(table, name, &value)
    }

    /// The rows keep the values that were generated for them.
    pub(super) fn drop_expression(&mut self, mut table: Table, name: &str, if_exists: bool) -> Result<(), SqlError> {
        let column = named_column(&table, name)?.id;
        if !matches!(table.generated(column), Some(GeneratedKind::Stored(_))) {
            let message = format!("column \"{name}\" of relation \"{}\" is not a stored generated column", table.name);
            return self.session.skip_if(if_exists, SqlError::new(OBJECT_NOT_IN_PREREQUISITE_STATE, message));
        }

        table.generated.retain(|generated| generated.column != column);
        self.session.queue_table(table)
    }

    pub(super) async fn add_identity(
        &mut self,
        before: Table,
        name: &str,
        is_always: bool,
        options: &SequenceChange,
        catalog: &StatementCatalog,
    ) -> Result<(), SqlError> {
        let mut table = before.clone();
        let column = column_mut(&mut table, name)?;
        if !column.not_null || column.default.is_some() || before.generated(column.id).is_some() {
            let message =
                format!("column \"{name}\" of relation \"{}\" must be NOT NULL and without default", before.name);
            return Err(SqlError::new(OBJECT_NOT_IN_PREREQUISITE_STATE, message));
        }
        let (id, sequence) = (column.id, options.create(&column.sql_type)?);
        let object = sequence_for(&before, column, &sequence, options.name.clone(), catalog);
        self.queue_column_sequence(object, before.id, catalog).await?;
        table.generated.push(GeneratedColumn { column: id, kind: GeneratedKind::Identity { is_always } });
        self.session.queue_table(table)
    }

    /// Creates the sequence of a column. It belongs to the table's owner, whoever alters the table.
    async fn queue_column_sequence(
        &mut self,
        sequence: SchemaObject,
        table: TableId,
        catalog: &StatementCatalog,
    ) -> Result<(), SqlError> {
        let object = relation_name(&sequence.namespace, &sequence.name);
        self.queue_new_object(sequence, catalog).await?;
        self.session.queue_ddl(MetaCommand::ChangeAccess {
            object,
            change: AccessChange::Own(catalog.view.access(table.0).owner),
        })
    }

    pub(super) async fn alter_identity(
        &mut self,
        mut table: Table,
        name: &str,
        change: &IdentityChange,
        catalog: &StatementCatalog,
    ) -> Result<(), SqlError> {
        let column = named_column(&table, name)?.id;
        let place = table.generated.iter().position(|generated| {
            generated.column == column && matches!(generated.kind, GeneratedKind::Identity { .. })
        });
        let sequence = catalog.objects().into_iter().find(|object| sequence_owner(object) == Some((table.id, column)));
        let Some((place, sequence)) = place.zip(sequence) else {
            let message = format!("column \"{name}\" of relation \"{}\" is not an identity column", table.name);
            return self.session.skip_if(
                matches!(change, IdentityChange::Drop { if_exists: true }),
                SqlError::new(OBJECT_NOT_IN_PREREQUISITE_STATE, message),
            );
        };
        match change {
            IdentityChange::Options(options) => {
                return self.change_object(&sequence, &ObjectChange::Sequence(options.clone()), catalog).await;
            }
            IdentityChange::SetAlways(is_always) => {
                table.generated[place].kind = GeneratedKind::Identity { is_always: *is_always }
            }
            IdentityChange::Drop { .. } => {
                self.session.queue_ddl(MetaCommand::DropObject { oid: sequence.oid })?;
                table.generated.remove(place);
                column_mut(&mut table, name)?.default = None;
            }
        }
        self.session.queue_table(table)
    }

    /// Gives new columns their values in all rows. `values` are as for [`backfill_update`].
    pub(super) async fn fill(
        &mut self,
        table: &Table,
        values: Vec<(String, Option<ast::Expr>)>,
        cancel: &CancellationToken,
    ) -> Result<(), SqlError> {
        self.fill_where(table, values, None, cancel).await
    }

    /// Like [`Self::fill`], for the rows that satisfy a condition.
    pub(super) async fn fill_where(
        &mut self,
        table: &Table,
        values: Vec<(String, Option<ast::Expr>)>,
        condition: Option<ast::Expr>,
        cancel: &CancellationToken,
    ) -> Result<(), SqlError> {
        self.session.store_columns(table.id, cancel).await?;
        let name = QualifiedName { schema: Some(table.namespace.clone()), name: table.name.clone() };
        let stored = self.session.current_catalog().table(table.id).ok_or_else(|| name.not_found())?;
        let filled = values.iter().map(|(name, _)| named_column(&stored, name).map(|column| column.id));
        let rewrite = TableRewrite::new(table.id, &stored, filled.collect::<Result<_, _>>()?);

        if self.session.gateway.cluster.catalog.current().cluster_version() >= ClusterVersion::THIRD {
            let value = Some(stored.last_column.to_string());
            self.session.queue_ddl(MetaCommand::SetSetting { name: filled_column_setting(table.id), value })?;
        }

        let update = backfill_update(&name, values, condition)?;
        Box::pin(self.session.dml().rewrite(rewrite, &update, cancel)).await
    }
}

pub(crate) fn depends_on(constraint: &Constraint, column: ColumnId, name: &str) -> bool {
    match &constraint.kind {
        _ if constraint.columns.contains(&column) => true,
        ConstraintKind::Key(key) => is_computed_from(key, name) || key.included.iter().any(|other| other == name),
        ConstraintKind::Index(text) => IndexShape::parse(text).is_some_and(|index| index.names_column(name)),
        _ => false,
    }
}

/// Names of the generated columns whose expressions name a column.
pub(crate) fn computed_from<'a>(table: &'a Table, name: &str) -> Vec<&'a str> {
    let names_it = |text: &str| parse_expression(text).is_ok_and(|expr| columns_in(&expr).contains(name));
    let is_computed =
        |column: &&Column| matches!(table.generated(column.id), Some(GeneratedKind::Stored(text)) if names_it(text));
    table.schema.columns.iter().filter(is_computed).map(|column| column.name.as_str()).collect()
}

pub(crate) fn referring_to_column(
    catalog: &StatementCatalog,
    table: TableId,
    column: ColumnId,
) -> Vec<(Arc<Table>, Constraint)> {
    let mut found = referring(catalog, table);
    found.retain(|(_, constraint)| constraint.foreign().is_some_and(|foreign| foreign.columns.contains(&column)));
    found
}

/// Rejects changes of columns that determine the layout of chunks and their files: dimensions, and columns in the
/// compression settings.
pub(crate) fn check_no_dimension(table: &Table, id: ColumnId, name: &str, what: &str) -> Result<(), SqlError> {
    let Some(hypertable) = table.hypertable() else { return Ok(()) };
    let mut used: BTreeSet<ColumnId> =
        hypertable.further_dimensions().iter().map(|dimension| dimension.column).collect();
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

/// Renames a column in the SQL of conditions, which refer to columns by name.
fn rename_in_expressions(table: &mut Table, id: ColumnId, from: &str, to: &str) -> Result<(), SqlError> {
    let renamed = |text: &str| meridian_planner_syntax::statements::constraints::renamed(text, from, to);
    for constraint in table.constraints.iter_mut().filter(|constraint| depends_on(constraint, id, from)) {
        match &mut constraint.kind {
            ConstraintKind::Check(text) => *text = renamed(text)?,
            ConstraintKind::Index(text) => *text = renamed_in_index(text, from, to)?,
            ConstraintKind::Key(key) => {
                for text in key.parts.iter_mut().chain(&mut key.condition) {
                    *text = renamed(text)?;
                }
                for name in key.included.iter_mut().filter(|name| *name == from) {
                    to.clone_into(name);
                }
            }
            ConstraintKind::Foreign(_) => {}
        }
    }
    for generated in &mut table.generated {
        if let GeneratedKind::Stored(text) = &mut generated.kind {
            *text = renamed(text)?;
        }
    }
    Ok(())
}
