//! ALTER COLUMN ... TYPE. All new values of one ALTER TABLE come from the old row. So one UPDATE fills further columns
//! before any other action runs, and those take the places of the old columns together.

use std::sync::Arc;

use meridian_planner_base::error::SqlError;
use meridian_planner_binder::binder::ClauseKind;
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_planner_logical::plan::AssignmentContext;
use meridian_planner_logical::row_expressions::loose_columns;
use meridian_planner_syntax::name::ident;
use meridian_planner_syntax::statements::alter_table::{IdentityChange, NewType, TableAction};
use meridian_planner_syntax::statements::sequences::SequenceChange;
use meridian_proto::catalog::Table;
use meridian_proto::constraint::{Constraint, ConstraintKind, GeneratedKind};
use meridian_proto::object::ObjectKind;
use meridian_proto::schema::Column;
use meridian_proto::sqlstate::DATATYPE_MISMATCH;
use meridian_proto::{ColumnId, SqlType, TableId};
use sqlparser::ast;
use tokio_util::sync::CancellationToken;

use super::alter_column::{check_no_dimension, computed_from, depends_on, referring_to_column};
use super::constraints::{check_sortable, check_spelling};
use super::table_expressions::constraint_expressions;
use super::{DdlExecutor, column_mut, named_column};
use meridian_planner_write::parts::table_keys::keys_of;

/// Start of the name of a column that holds a column's values in the new type until it takes that column's place.
const RETYPED: &str = "meridian.retyped";

/// A column whose type changes.
struct RetypedColumn {
    old: Column,
    /// The column with its new type. It has another id if its values are computed.
    new: Column,
    /// The expression for the new values; `None` if the stored ones stay.
    value: Option<ast::Expr>,
}

impl DdlExecutor<'_> {
    /// Runs the first actions of ALTER TABLE: `drops`, and then the changes of types.
    pub(super) async fn drop_and_set_types(
        &mut self,
        id: TableId,
        drops: &[&TableAction],
        types: &[&NewType],
        cancel: &CancellationToken,
    ) -> Result<(), SqlError> {
        let retyped = Box::pin(self.compute_values(id, types, cancel)).await?;
        for action in drops {
            Box::pin(self.change_one(id, action, cancel)).await?;
        }
        if retyped.is_empty() {
            return Ok(());
        }
        self.check_dependents(id, &retyped).await?;
        Box::pin(self.replace_columns(id, &retyped, cancel)).await?;
        Box::pin(self.retype_identities(id, &retyped)).await
    }

    /// Gives the sequence of an identity column the column's new type. It would otherwise end at the old type's limit.
    async fn retype_identities(&mut self, id: TableId, retyped: &[RetypedColumn]) -> Result<(), SqlError> {
        for RetypedColumn { old, new, .. } in retyped {
            let is_integer = matches!(new.sql_type, SqlType::Int2 | SqlType::Int4 | SqlType::Int8);
            if !is_integer || old.sql_type == new.sql_type {
                continue;
            }

            let (table, catalog) = self.session.definition(id).await?;
            if matches!(table.generated(new.id), Some(GeneratedKind::Identity { .. })) {
                let change = IdentityChange::Options(SequenceChange::of_type(new.sql_type.clone()));
                self.alter_identity(table, &new.name, &change, &catalog).await?;
            }
        }
        Ok(())
    }

    /// Fills a further column for each column that needs new values.
    async fn compute_values(
        &mut self,
        id: TableId,
        types: &[&NewType],
        cancel: &CancellationToken,
    ) -> Result<Vec<RetypedColumn>, SqlError> {
        if types.is_empty() {
            return Ok(Vec::new());
        }
        let (table, catalog) = self.session.definition(id).await?;
        let mut retyped = columns_to_change(&table, types, &catalog)?;
        let mut replaced = Vec::new();
        for RetypedColumn { old, .. } in retyped.iter().filter(|change| change.value.is_some()) {
            check_no_dimension(&table, old.id, &old.name, "alter the type of")?;
            replaced.push(old.id);
        }
        Box::pin(self.release_columns(id, &replaced, cancel)).await?;

        let (mut table, catalog) = self.session.definition(id).await?;
        let mut values = Vec::new();
        for RetypedColumn { new, value, .. } in &mut retyped {
            let Some(value) = value else { continue };
            self.check_assignable(&table, new, value, &catalog)?;
            table.last_column.0 += 1;
            (new.id, new.not_null, new.missing) = (table.last_column, false, None);
            let name = format!("{RETYPED}{}", values.len());
            table.schema.columns.push(Column { name: name.clone(), default: None, ..new.clone() });
            values.push((name, Some(value.clone())));
        }
        if !values.is_empty() {
            self.session.open_mut()?.note_removal(&table);
            self.session.queue_table(table.clone())?;
            self.fill(&table, values, cancel).await?;
        }
        Ok(retyped)
    }

    /// Rejects values that need an explicit cast. The UPDATE reports all other errors of the expression.
    fn check_assignable(
        &self,
        table: &Table,
        column: &Column,
        value: &ast::Expr,
        catalog: &StatementCatalog,
    ) -> Result<(), SqlError> {
        let (planning, (columns, _)) = (self.session.planning(catalog), loose_columns(table)?);

        let planned =
            |to: &[&Column]| planning.value(value, &columns, AssignmentContext::to(ClauseKind::Transform, to));
        let Column { name, sql_type, .. } = column;
        match planned(&[]).map_or(Ok(()), |_| planned(&[column]).map(drop)) {
            Err(error) if error.sqlstate == DATATYPE_MISMATCH => {
                let message = format!("column \"{name}\" cannot be cast automatically to type {sql_type}");
                let hint = format!("You might need to specify \"USING {name}::{sql_type}\".");
                Err(SqlError::new(DATATYPE_MISMATCH, message).with_hint(hint))
            }
            _ => Ok(()),
        }
    }

    /// Checks that whatever names the columns accepts their new types.
    async fn check_dependents(&mut self, id: TableId, retyped: &[RetypedColumn]) -> Result<(), SqlError> {
        let (table, catalog) = self.session.definition(id).await?;
        let mut after = table.clone();
        for RetypedColumn { old, new, .. } in retyped {
            let column = column_mut(&mut after, &old.name)?;
            (column.sql_type, column.modifier) = (new.sql_type.clone(), new.modifier);
            column.collation.clone_from(&new.collation);
            if !self.views_of_column(&table, &old.name, &catalog).is_empty() {
                return Err(SqlError::unsupported("cannot alter type of a column used by a view or rule"));
            }
            if !self.policies_of_column(&table, &old.name, &catalog).is_empty() {
                return Err(SqlError::unsupported("cannot alter type of a column used in a policy definition"));
            }
            if !computed_from(&table, &old.name).is_empty() {
                return Err(SqlError::unsupported("cannot alter type of a column used by a generated column"));
            }
        }
        keys_of(&after).try_for_each(|(key, _)| check_sortable(&after, &key.columns))?;
        keys_of(&after).try_for_each(|(key, _)| check_spelling(&after, &key.columns, &catalog))?;
        self.check_conditions(&after, &catalog)?;
        self.check_expressions(&after, &catalog)
    }

    /// Puts the filled columns in the places of the old ones. Constraints move to them, and are proved again.
    async fn replace_columns(
        &mut self,
        id: TableId,
        retyped: &[RetypedColumn],
        cancel: &CancellationToken,
    ) -> Result<(), SqlError> {
        let filled: Vec<&RetypedColumn> = retyped.iter().filter(|change| change.value.is_some()).collect();
        let renumber = |id: &mut ColumnId| {
            *id = filled.iter().find(|change| change.old.id == *id).map_or(*id, |change| change.new.id)
        };
        let references = self.forget_references(id, &filled).await?;
        let ((mut table, _), mut required) = (self.session.definition(id).await?, Vec::new());
        table.schema.columns.retain(|column| filled.iter().all(|change| change.new.id != column.id));
        for RetypedColumn { old, new, value } in retyped {
            // The statement may have dropped the column's default or NOT NULL meanwhile.
            let column = column_mut(&mut table, &old.name)?;
            (column.id, column.sql_type, column.modifier) = (new.id, new.sql_type.clone(), new.modifier);
            column.missing.clone_from(&new.missing);
            column.collation.clone_from(&new.collation);
            if value.is_some() && std::mem::take(&mut column.not_null) {
                required.push(&old.name);
            }
        }
        table.generated.iter_mut().map(|generated| &mut generated.column).for_each(renumber);
        table.constraints.iter_mut().flat_map(|constraint| &mut constraint.columns).for_each(renumber);
        self.session.queue_table(table.clone())?;
        for name in required {
            self.set_not_null(id, name, true, cancel).await?;
        }
        for constraint in &table.constraints {
            // A collation changes no equality, but the results of expressions.
            let is_computed = !constraint_expressions(constraint).is_empty();
            let is_changed = |RetypedColumn { old, new, value }: &RetypedColumn| {
                (value.is_some() || (is_computed && old.collation != new.collation))
                    && depends_on(constraint, new.id, &new.name)
            };
            if retyped.iter().any(is_changed) {
                Box::pin(self.validate_constraint(&table, constraint, cancel)).await?;
            }
        }
        for (other, mut constraint) in references {
            if let ConstraintKind::Foreign(foreign) = &mut constraint.kind {
                foreign.columns.iter_mut().for_each(renumber);
            }
            constraint.columns.iter_mut().filter(|_| other == id).for_each(renumber);
            self.add_validated(other, constraint, cancel).await?;
        }
        for change in &filled {
            self.move_column_grants(&table, change.old.id, Some(change.new.id))?;
        }
        let catalog = self.session.describing_catalog(false).await?;
        filled.iter().try_for_each(|change| self.move_sequences_and_comment(id, change.old.id, change.new.id, &catalog))
    }

    /// Removes the foreign keys that refer to these columns, and returns them with their tables.
    async fn forget_references(
        &mut self,
        id: TableId,
        filled: &[&RetypedColumn],
    ) -> Result<Vec<(TableId, Constraint)>, SqlError> {
        let mut references = Vec::new();
        for RetypedColumn { old, .. } in filled {
            let catalog = self.session.describing_catalog(false).await?;
            for (other, constraint) in referring_to_column(&catalog, id, old.id) {
                self.forget_constraint(other.id, &constraint.name).await?;
                references.push((other.id, constraint));
            }
        }
        Ok(references)
    }

    /// Gives a column's sequences and comment to the column that replaces it.
    fn move_sequences_and_comment(
        &mut self,
        id: TableId,
        old: ColumnId,
        new: ColumnId,
        catalog: &StatementCatalog,
    ) -> Result<(), SqlError> {
        for mut object in catalog.objects().into_iter().map(Arc::unwrap_or_clone) {
            if let ObjectKind::Sequence(sequence) = &mut object.kind
                && sequence.owner == Some((id, old))
            {
                sequence.owner = Some((id, new));
                self.queue_altered(object)?;
            }
        }
        self.copy_comment((id.0, old), (id.0, new), catalog)
    }
}

fn columns_to_change(
    table: &Table,
    types: &[&NewType],
    catalog: &StatementCatalog,
) -> Result<Vec<RetypedColumn>, SqlError> {
    let mut retyped: Vec<RetypedColumn> = Vec::new();
    for change in types {
        let old = named_column(table, &change.column)?.clone();
        // As in PostgreSQL, an action that has kept the type gives way to a later one.
        if retyped.iter().any(|change| change.old.id == old.id && change.new != old) {
            return Err(SqlError::unsupported(format!("cannot alter type of column \"{}\" twice", old.name)));
        }
        retyped.retain(|change| change.old.id != old.id);
        let mut new =
            Column { sql_type: change.sql_type.clone(), modifier: change.modifier, collation: None, ..old.clone() };
        if let Some(name) = &change.user_type {
            catalog.resolve_type(&mut new, name)?;
        }
        catalog.resolve_collation(&mut new, change.collation.as_ref())?;
        // The text of a composite value depends on the session, unlike the stored one.
        let is_looser = new.modifier.is_none() && catalog.type_of(&old).record().is_none();
        let are_kept = is_wider(&old.sql_type, &new.sql_type) && (is_looser || new.modifier == old.modifier);
        let value =
            change.using.as_deref().cloned().or_else(|| (!are_kept).then(|| ast::Expr::Identifier(ident(&old.name))));
        retyped.push(RetypedColumn { old, new, value });
    }
    Ok(retyped)
}

/// Whether stored values of one type are valid values of the other without a conversion.
fn is_wider(from: &SqlType, to: &SqlType) -> bool {
    match (from, to) {
        (SqlType::Varchar(_) | SqlType::Text, SqlType::Text | SqlType::Varchar(None)) => true,
        (SqlType::Varchar(Some(from)), SqlType::Varchar(Some(to))) => from <= to,
        _ => from == to,
    }
}
