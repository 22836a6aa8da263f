//! ALTER TABLE and CREATE INDEX. Each action changes the transaction's definition of the table, and brings the existing
//! rows in line with it. Other sessions see the result at the commit, all at once.

use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::StatementOutcome;
use meridian_planner_catalog::definition_printer::DefinitionPrinter;
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_planner_syntax::name::QualifiedName;
use meridian_planner_syntax::own_columns::{rename_whole_row, unqualify_columns};
use meridian_planner_syntax::policy_conditions::rename_row;
use meridian_planner_syntax::statement::ObjectChange;
use meridian_planner_syntax::statements::alter_table::{NewType, TableAction, TableChange};
use meridian_planner_syntax::statements::constraints::{ConstraintSpec, SpecKind, WrittenConstraint};
use meridian_proto::TableId;
use meridian_proto::catalog::Table;
use meridian_proto::constraint::{Constraint, ConstraintKind, ConstraintTiming};
use meridian_proto::object::ObjectKind;
use meridian_proto::pending_ddl::pending_ddl_of;
use meridian_proto::sqlstate::{
    DUPLICATE_TABLE, INTERNAL_ERROR, INVALID_PARAMETER_VALUE, SYNTAX_ERROR, WRONG_OBJECT_TYPE,
};
use meridian_proto::table_lock::LockMode;
use tokio_util::sync::CancellationToken;

use super::constraints::{add_constraints, check_constraint_name};
use super::continuous::check_materialization_kept;
use super::create_table::relation_name;
use super::definitions::name_of;
use super::object_kinds::kind_of;
use super::roles::own_sequences;
use super::{DdlExecutor, named_column, no_constraint};
use crate::results::done;
use crate::session::Session;
use crate::transaction::pending_ddl::path;
use meridian_planner_write::parts::table_keys::referring;

impl DdlExecutor<'_> {
    pub(super) async fn alter_table(
        &mut self,
        change: &TableChange,
        cancel: &CancellationToken,
    ) -> Result<StatementOutcome, SqlError> {
        self.session.check_may_write(change.tag)?;
        let catalog = self.session.catalog_now(cancel).await?;
        check_rename_schema(change, &catalog)?;
        if let Some(aggregate) = catalog.aggregate(&change.table) {
            Box::pin(self.change_aggregate(&aggregate, &change.actions, &catalog, cancel)).await?;
            return Ok(done(change.tag));
        }
        let Some(before) = catalog.resolve(&change.table) else {
            return self.change_other(change, &catalog).await.map(|()| done(change.tag));
        };
        catalog.check_table_owner(&before)?;
        check_materialization_kept(&catalog, &before, &change.actions)?;
        if !change.actions.iter().all(fits_materialized) {
            catalog.check_not_materialized(&before)?;
        }
        let modes = change.actions.iter().map(|action| lock_mode(action, self.session));
        let mode = modes.max().unwrap_or(LockMode::AccessExclusive);
        if matches!(change.actions[..], [TableAction::AddIndex { is_concurrent: true, .. }]) {
            Box::pin(self.session.lock_definition_concurrently(&before, mode, &catalog, cancel)).await?;
        } else {
            self.session.lock_definition(&before, mode, &catalog, cancel).await?;
        }
        // A row lock needs a write at the commit, which a table below its minimum would reject.
        let needs_no_rows = matches!(change.actions[..], [TableAction::SetInSyncMin(_)]);
        if mode == LockMode::ShareRowExclusive && !change.actions.iter().any(adds_unique_index) {
            self.session.wait_for_writers(before.id, cancel).await?;
        } else if !needs_no_rows && mode > LockMode::ShareUpdateExclusive {
            self.session.lock_table(before.id, None, cancel).await?;
        }
        let mut actions: Vec<&TableAction> = change.actions.iter().collect();
        actions.sort_by_key(|action| pass(action));
        let (drops, rest) = actions.split_at(actions.partition_point(|action| pass(action) == 0));
        let types: Vec<_> = rest.iter().map_while(|action| new_type(action)).collect();
        Box::pin(self.drop_and_set_types(before.id, drops, &types, cancel)).await?;
        for action in &rest[types.len()..] {
            Box::pin(self.change_one(before.id, action, cancel)).await?;
        }
        let (after, _) = self.session.definition(before.id).await?;
        // A statement by itself needs no fence to add or rename a column, since nothing is written before its commit.
        let is_used_later = !self.session.is_alone() && after.schema.columns != before.schema.columns;
        if is_used_later || before.schema.is_narrowed_by(&after.schema) {
            self.session.store_columns(before.id, cancel).await?;
        }
        Ok(done(change.tag))
    }

    /// ALTER TABLE also renames views and sequences, and gives them to other roles.
    async fn change_other(&mut self, change: &TableChange, catalog: &StatementCatalog) -> Result<(), SqlError> {
        let Some(object) = catalog.object(&change.table) else {
            return self.session.skip_if(change.if_exists, change.table.not_found());
        };
        catalog.check_owner(object.oid, kind_of(&object).word(), &object.name)?;
        let change = match change.actions.as_slice() {
            [TableAction::RenameTable { to, .. }] => ObjectChange::Rename(to.clone()),
            [TableAction::RenameColumn { from, to }] if matches!(object.kind, ObjectKind::View(_)) => {
                ObjectChange::RenameColumn { from: from.clone(), to: to.clone() }
            }
            [TableAction::SetSchema { to }] => ObjectChange::Move(to.clone()),
            [TableAction::ViewOptions(changes)] => ObjectChange::ViewOptions(changes.clone()),
            [TableAction::Own { owner }] => ObjectChange::Own(owner.clone()),
            [TableAction::SetDefault { .. }, ..] if matches!(object.kind, ObjectKind::View(_)) => {
                return Err(SqlError::unsupported("defaults of a view's columns are not supported"));
            }
            _ => return Err(SqlError::new(WRONG_OBJECT_TYPE, format!("\"{}\" is not a table", object.name))),
        };
        self.change_object(&object, &change, catalog).await
    }

    pub(super) async fn change_one(
        &mut self,
        id: TableId,
        action: &TableAction,
        cancel: &CancellationToken,
    ) -> Result<(), SqlError> {
        let (mut table, catalog) = self.session.definition(id).await?;
        match action {
            TableAction::Policy { name, change } => Box::pin(self.change_policy(table, name, change, &catalog)).await,
            TableAction::EnableRowSecurity(is_enabled) => {
                table.row_security.is_enabled = *is_enabled;
                self.queue_row_security(table, &catalog)
            }
            TableAction::ForceRowSecurity(is_forced) => {
                table.row_security.is_forced = *is_forced;
                self.queue_row_security(table, &catalog)
            }
            TableAction::AddColumn(new) => Box::pin(self.add_column(table, new, &catalog, cancel)).await,
            TableAction::DropColumn { name, if_exists, cascade } => match named_column(&table, name) {
                Ok(_) => self.drop_column(id, name, *cascade, cancel).await,
                Err(missing) => self.session.skip_if(*if_exists, missing),
            },
            TableAction::RenameColumn { from, to } => self.rename_column(table, from, to, &catalog).await,
            TableAction::SetNotNull { column, not_null } => self.set_not_null(id, column, *not_null, cancel).await,
            TableAction::SetDefault { column, default } => self.set_default(id, column, default.as_deref()).await,
            TableAction::SetInSyncMin(count) => self.set_in_sync_min(table, *count, &catalog),
            TableAction::TuneColumn { column } => named_column(&table, column).map(drop),
            TableAction::ViewOptions(changes) => match changes.iter().find(|change| change.value.is_some()) {
                Some(set) => {
                    Err(SqlError::new(INVALID_PARAMETER_VALUE, format!("unrecognized parameter \"{}\"", set.name)))
                }
                None => Ok(()),
            },
            TableAction::SetType(_) => Err(SqlError::new(INTERNAL_ERROR, "types are changed together")),
            TableAction::AddIdentity { column, is_always, sequence } => {
                self.add_identity(table, column, *is_always, sequence, &catalog).await
            }
            TableAction::AlterIdentity { column, change } => self.alter_identity(table, column, change, &catalog).await,
            TableAction::DropExpression { column, if_exists } => self.drop_expression(table, column, *if_exists),
            TableAction::SetTiming { name, timing } => self.session.queue_table(with_timing(table, name, *timing)?),
            TableAction::RenameTable { to, .. } => {
                self.move_table(&table, Table { name: to.clone(), ..table.clone() }, &catalog).await
            }
            TableAction::SetSchema { to } => {
                let namespace =
                    catalog.namespace_for_new(&QualifiedName { schema: Some(to.clone()), name: String::new() })?;
                self.move_table(&table, Table { namespace, ..table.clone() }, &catalog).await
            }
            TableAction::RenameConstraint { from, to } => {
                self.session.queue_table(with_constraint_renamed(table, from, to)?)
            }
            TableAction::Own { owner } => {
                self.give_to(owner, relation_name(&table.namespace, &table.name), &catalog)?;
                let sequences = own_sequences(id, self.role_of(owner, &catalog)?, &catalog);
                sequences.into_iter().try_for_each(|command| self.session.queue_ddl(command))
            }
            TableAction::AddConstraint(constraint) => self.add_written_constraint(id, constraint, cancel).await,
            TableAction::AdoptIndex { name, index, is_primary } => {
                Box::pin(self.adopt_index(table, index, name.as_deref(), *is_primary, cancel)).await
            }
            TableAction::ValidateConstraint { name } => {
                let found = table.constraints.iter().find(|constraint| constraint.name == *name);
                // Released versions accept any name.
                if found.is_some() { Ok(()) } else { self.session.skip_if(true, no_constraint(name, &table.name)) }
            }
            TableAction::AddIndex { index, if_not_exists, is_concurrent: _ } => {
                match self.add_written_constraint(id, index, cancel).await {
                    Err(taken) if taken.sqlstate == DUPLICATE_TABLE => self.session.skip_if(*if_not_exists, taken),
                    added => added,
                }
            }
            TableAction::DropConstraint { name, cascade, .. }
                if table.constraints.iter().any(|constraint| constraint.name == *name) =>
            {
                self.remove_constraint(id, name, *cascade).await
            }
            TableAction::DropConstraint { name, if_exists, .. } => {
                self.session.skip_if(*if_exists, no_constraint(name, &table.name))
            }
        }
    }

    /// Drops a constraint or an index, with the foreign keys that need it and the views that group by it.
    pub(super) async fn remove_constraint(&mut self, id: TableId, name: &str, cascade: bool) -> Result<(), SqlError> {
        let (table, catalog) = self.session.definition(id).await?;
        for (other, constraint) in referring(&catalog, id) {
            let serves = |key: &Constraint| {
                key.name != name && constraint.foreign().is_some_and(|foreign| key.is_key_of(&foreign.columns))
            };
            if !table.constraints.iter().any(serves) {
                let what = format!("constraint {name} on table {}", table.name);
                self.cascade_to(cascade, &what, &format!("constraint {} on table {}", constraint.name, other.name))?;
                self.forget_constraint(other.id, &constraint.name).await?;
            }
        }
        let is_primary = table.primary_key().is_some_and(|key| key.name == name);
        let readers = if is_primary { self.readers(&name_of(&table), &catalog) } else { Vec::new() };
        self.forget_constraint(id, name).await?;
        let (what, cancel) =
            (format!("constraint {name} on table {}", table.name), self.session.routine_state.cancel());
        self.remove_views(self.broken(readers), &what, cascade, &cancel).await
    }

    pub(super) async fn move_table(
        &mut self,
        table: &Table,
        mut moved: Table,
        catalog: &StatementCatalog,
    ) -> Result<(), SqlError> {
        if pending_ddl_of(&table.namespace) != pending_ddl_of(&moved.namespace) {
            return Err(SqlError::unsupported("cannot move objects into or out of temporary schemas"));
        }
        catalog.check_free(&moved.namespace, &moved.name)?;
        self.redirect_views(catalog, (&table.namespace, &table.name), &path(&moved))?;
        unqualify_columns(&mut moved);
        rename_whole_row(&mut moved, &table.name)?;
        rename_row(&mut moved, &table.name)?;
        self.session.queue_table(moved.clone())?;
        self.follow_relation((&table.namespace, &table.name), &path(&moved), catalog).await?;
        self.follow_type((&table.namespace, &table.name), &path(&moved), &self.session.current_catalog()).await?;
        for object in self.session.current_catalog().objects() {
            if object.namespace != moved.namespace && object.owning_table() == Some(table.id) {
                self.move_object(&object, &moved.namespace, &object.name, catalog).await?;
            }
        }
        Ok(())
    }

    pub(super) async fn add_written_constraint(
        &mut self,
        id: TableId,
        written: &WrittenConstraint,
        cancel: &CancellationToken,
    ) -> Result<(), SqlError> {
        let (table, catalog) = self.session.definition(id).await?;
        let spec = DefinitionPrinter::new(&self.session.planning(&catalog), &catalog).constraint(written, &table)?;
        Box::pin(self.add_constraint(id, &spec, cancel)).await
    }

    pub(super) async fn add_constraint(
        &mut self,
        id: TableId,
        spec: &ConstraintSpec,
        cancel: &CancellationToken,
    ) -> Result<(), SqlError> {
        let (mut table, catalog) = self.session.definition(id).await?;
        add_constraints(&mut table, std::slice::from_ref(spec), &catalog)?;
        self.check_expressions(&table, &catalog)?;
        let Some(mut constraint) = table.constraints.pop() else { return Ok(()) };
        constraint.oid = self.session.allocate_oids(1).await?;
        let is_primary = constraint.key().is_some_and(|key| key.is_primary);
        self.add_validated(id, constraint, cancel).await?;
        if is_primary {
            for column in &spec.columns {
                self.set_not_null(id, column, true, cancel).await?;
            }
        }
        Ok(())
    }

    /// Adds a constraint that the existing rows must satisfy.
    pub(super) async fn add_validated(
        &mut self,
        id: TableId,
        constraint: Constraint,
        cancel: &CancellationToken,
    ) -> Result<(), SqlError> {
        if constraint.key().is_some() {
            let (table, _) = self.session.definition(id).await?;
            let columns = table.schema.columns.iter().map(|column| column.id);
            let lacking: Vec<_> = columns.filter(|column| !constraint.columns.contains(column)).collect();
            Box::pin(self.release_columns(id, &lacking, cancel)).await?;
        }

        let (mut table, _) = self.session.definition(id).await?;
        table.constraints.push(constraint.clone());
        self.session.queue_table(table.clone())?;
        Box::pin(self.validate_constraint(&table, &constraint, cancel)).await
    }
}

/// Whether an action leaves the columns and rows of a materialized view to its query.
fn fits_materialized(action: &TableAction) -> bool {
    use TableAction::{AddIndex, Own, RenameTable, SetSchema, TuneColumn};
    matches!(action, AddIndex { .. } | Own { .. } | RenameTable { .. } | SetSchema { .. } | TuneColumn { .. })
}

fn check_rename_schema(change: &TableChange, catalog: &StatementCatalog) -> Result<(), SqlError> {
    for action in &change.actions {
        let TableAction::RenameTable { schema: Some(schema), .. } = action else { continue };
        let is_elsewhere = match catalog.object(&change.table) {
            Some(object) => object.namespace != *schema,
            None => catalog.resolve(&change.table).is_some_and(|table| table.namespace != *schema),
        };
        if is_elsewhere {
            return Err(SqlError::new(SYNTAX_ERROR, "RENAME TO cannot change the schema").with_hint("Use SET SCHEMA."));
        }
    }
    Ok(())
}

fn lock_mode(action: &TableAction, session: &Session) -> LockMode {
    match action {
        // A request that queued behind a dump would hold up all writers of the table until the dump's end.
        TableAction::AddColumn(_) if session.is_adding_fields => LockMode::Exclusive,
        // It then waits for the holders of row locks at the table, where their writes can pass it (R32). In a
        // transaction that holds other locks, the stronger mode would add deadlocks.
        TableAction::AddIndex { .. } if session.is_alone() => LockMode::Exclusive,
        TableAction::AddIndex { .. } => LockMode::ShareRowExclusive,
        TableAction::AddConstraint(WrittenConstraint::OfColumns(spec))
            if matches!(spec.kind, SpecKind::Foreign { .. }) =>
        {
            LockMode::ShareRowExclusive
        }
        // Every constraint was validated when it was added.
        TableAction::ValidateConstraint { .. } => LockMode::ShareUpdateExclusive,
        _ => LockMode::AccessExclusive,
    }
}

/// A new key gives the rows other locks (R57), so none of the old ones may be held beside it.
fn adds_unique_index(action: &TableAction) -> bool {
    let TableAction::AddIndex { index, .. } = action else { return false };
    !matches!(index, WrittenConstraint::Index { is_unique: false, .. })
}

/// The order in which PostgreSQL runs the actions of one statement.
fn pass(action: &TableAction) -> u8 {
    match action {
        TableAction::DropColumn { .. }
        | TableAction::DropConstraint { .. }
        | TableAction::DropExpression { .. }
        | TableAction::SetDefault { default: None, .. }
        | TableAction::SetNotNull { not_null: false, .. } => 0,
        TableAction::SetType(_) => 1,
        TableAction::AddColumn(_) => 2,
        _ => 3,
    }
}

fn new_type(action: &TableAction) -> Option<&NewType> {
    if let TableAction::SetType(new) = action { Some(new) } else { None }
}

fn with_timing(mut table: Table, name: &str, timing: ConstraintTiming) -> Result<Table, SqlError> {
    let found = table.constraints.iter_mut().find(|constraint| constraint.name == name);
    let constraint = found.ok_or_else(|| no_constraint(name, &table.name))?;
    let ConstraintKind::Foreign(foreign) = &mut constraint.kind else {
        let message = format!("constraint \"{name}\" of relation \"{}\" is not a foreign key constraint", table.name);
        return Err(SqlError::new(WRONG_OBJECT_TYPE, message));
    };

    foreign.timing = timing;
    Ok(table)
}

pub(crate) fn with_constraint_renamed(mut table: Table, from: &str, to: &str) -> Result<Table, SqlError> {
    check_constraint_name(&table, to)?;
    let found = table.constraints.iter_mut().find(|constraint| constraint.name == from);
    to.clone_into(&mut found.ok_or_else(|| no_constraint(from, &table.name))?.name);
    Ok(table)
}
