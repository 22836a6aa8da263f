//! The expressions of all tables and domains as dependents. They follow the types, fields, relations and routines that
//! they name through renames, and keep them from being dropped. A domain is seen as a table with one column.

use std::sync::Arc;

use futures::future::BoxFuture;
use meridian_planner_base::error::SqlError;
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_planner_syntax::type_names::{field_renamings, types_in, with_rows_widened};
use meridian_proto::catalog::Table;
use meridian_proto::constraint::GeneratedKind;
use meridian_proto::object::{Domain, ObjectKind, SchemaObject};

use super::DdlExecutor;
use super::definitions::name_of;
use super::domains::table_of_domain;
use super::routine_expressions::RoutineExpression;
use super::table_expressions::{constraint_expressions, may_name, with_expressions};

/// A function of an expression's text and its table.
type ExpressionVisitor<'a, T> = &'a (dyn Fn(&DdlExecutor<'_>, &str, &Table) -> T + Sync);

impl DdlExecutor<'_> {
    /// Domains come first, since an expression that casts to one can only be bound with its new checks.
    pub(super) async fn rewrite_expressions(
        &mut self,
        rewrite: ExpressionVisitor<'_, Result<String, SqlError>>,
    ) -> Result<(), SqlError> {
        let catalog = self.session.current_catalog();
        for object in catalog.objects() {
            let ObjectKind::Domain(domain) = &object.kind else { continue };
            let table = table_of_domain(&object, domain, &catalog)?;
            if let Some(new) = with_expressions(&table, &|text| rewrite(self, text, &table))? {
                self.queue_domain(&object, new)?;
            }
        }
        for stored in catalog.tables() {
            if with_expressions(&stored, &|text| rewrite(self, text, &stored))?.is_none() {
                continue;
            }
            let (table, _) = self.session.definition(stored.id).await?;
            let new = with_expressions(&table, &|text| rewrite(self, text, &table))?;
            self.session.queue_table(new.unwrap_or(table))?;
        }
        Ok(())
    }

    /// Drops the definitions with an expression that uses `what`, or rejects its DROP.
    pub(super) fn detach_expressions<'a>(
        &'a mut self,
        uses: ExpressionVisitor<'a, bool>,
        what: &'a str,
        cascade: bool,
    ) -> BoxFuture<'a, Result<(), SqlError>> {
        Box::pin(async move {
            let catalog = self.session.current_catalog();
            for object in catalog.objects() {
                if let ObjectKind::Domain(domain) = &object.kind
                    && !self.dropped_oids.contains(&object.oid)
                {
                    let table = table_of_domain(&object, domain, &catalog)?;
                    self.detach_domain(object, table, uses, what, cascade).await?;
                }
            }
            for table in self.session.current_catalog().tables() {
                if !self.dropped_oids.contains(&table.id.0) {
                    self.detach_table(&table, uses, what, cascade).await?;
                }
            }
            Ok(())
        })
    }

    /// As in PostgreSQL, a check goes alone, but a default takes its domain along.
    async fn detach_domain(
        &mut self,
        object: Arc<SchemaObject>,
        table: Table,
        uses: ExpressionVisitor<'_, bool>,
        what: &str,
        cascade: bool,
    ) -> Result<(), SqlError> {
        if table.schema.columns[0].default.as_ref().is_some_and(|text| uses(self, text, &table)) {
            self.cascade_to(cascade, what, &format!("type {}", object.name))?;
            let cancel = self.session.routine_state.cancel();
            return self.remove_objects(&[object], true, &cancel).await;
        }
        let (dropped, constraints): (Vec<_>, Vec<_>) = table
            .constraints
            .iter()
            .cloned()
            .partition(|check| constraint_expressions(check).iter().any(|text| uses(self, text, &table)));
        dropped.iter().try_for_each(|check| self.cascade_to(cascade, what, &format!("constraint {}", check.name)))?;
        if dropped.is_empty() { Ok(()) } else { self.queue_domain(&object, Table { constraints, ..table }) }
    }

    async fn detach_table(
        &mut self,
        table: &Table,
        uses: ExpressionVisitor<'_, bool>,
        what: &str,
        cascade: bool,
    ) -> Result<(), SqlError> {
        for policy in &table.row_security.policies {
            if policy.conditions().any(|text| uses(self, text, table)) {
                self.remove_policy(table, &policy.name, what, cascade).await?;
            }
        }
        for constraint in &table.constraints {
            if constraint_expressions(constraint).iter().any(|text| uses(self, text, table)) {
                self.cascade_to(cascade, what, &format!("constraint {} on table {}", constraint.name, table.name))?;
                self.forget_constraint(table.id, &constraint.name).await?;
            }
        }
        for column in &table.schema.columns {
            let user = || format!("column {} of table {}", column.name, table.name);
            if matches!(table.generated(column.id), Some(GeneratedKind::Stored(text)) if uses(self, text, table)) {
                self.cascade_to(cascade, what, &user())?;
                let cancel = self.session.routine_state.cancel();
                self.drop_column(table.id, &column.name, true, &cancel).await?;
                self.session.store_columns(table.id, &cancel).await?;
            } else if column.default.as_ref().is_some_and(|text| uses(self, text, table)) {
                self.cascade_to(cascade, what, &format!("default value for {}", user()))?;
                self.set_default(table.id, &column.name, None).await?;
            }
        }
        Ok(())
    }

    pub(super) fn queue_domain(&mut self, object: &SchemaObject, mut table: Table) -> Result<(), SqlError> {
        let domain = Domain { value: table.schema.columns.remove(0), checks: table.constraints };
        self.queue_altered(SchemaObject { kind: ObjectKind::Domain(Box::new(domain)), ..object.clone() })
    }

    /// Follows the rename of a field of the composite type or table `owner`. `before` has the old name.
    pub(super) async fn follow_field(
        &mut self,
        owner: &str,
        (from, to): (&str, &str),
        before: &StatementCatalog,
    ) -> Result<(), SqlError> {
        let follow = |ddl: &DdlExecutor<'_>, text: &str, table: &Table| {
            let mut renamings = field_renamings(text, from, to).peekable();
            if renamings.peek().is_none() || !ddl.has_broken(text, table, before) {
                return Ok(text.to_owned());
            }
            let after = ddl.session.current_catalog();
            renamings
                .find(|text| ddl.bound_value(text, table, &after).is_some())
                .ok_or_else(|| named_by(owner, &table.name))
        };
        self.rewrite_expressions(&follow).await?;
        let after = self.session.current_catalog();
        for code in self.routine_expressions() {
            let mut renamings = field_renamings(&code.text, from, to).peekable();
            if renamings.peek().is_some() && self.has_broken_routine_expression(&code, before) {
                let renamed = renamings.find(|text| self.bound_routine_expression(text, &code.scope, &after).is_some());
                self.replace_routine_expression(&code, renamed.ok_or_else(|| named_by(owner, &code.owner_name()))?)?;
            }
        }
        Ok(())
    }

    /// Gives the rows that are cast to a table's type a NULL for its new column.
    pub(super) async fn follow_new_field(&mut self, table: &Table) -> Result<(), SqlError> {
        let row_type = name_of(table);
        let widened = |text: &str| {
            may_name(text, &table.name)
                .then(|| with_rows_widened(text, &row_type))
                .flatten()
                .unwrap_or_else(|| text.to_owned())
        };
        self.rewrite_expressions(&|_, text, _| Ok(widened(text))).await?;
        self.routine_expressions()
            .iter()
            .try_for_each(|code| self.replace_routine_expression(code, widened(&code.text)))
    }

    /// Drops the definitions that have lost the field `name` of a row type, or rejects the change.
    pub(super) async fn detach_field(
        &mut self,
        name: &str,
        what: &str,
        cascade: bool,
        before: &StatementCatalog,
    ) -> Result<(), SqlError> {
        let may_use = |text: &str| field_renamings(text, name, name).next().is_some() || !types_in(text).is_empty();
        self.detach_expressions(
            &|ddl, text, table| may_use(text) && ddl.has_broken(text, table, before),
            what,
            cascade,
        )
        .await?;
        self.detach_routine_expressions(
            &|ddl, code| may_use(&code.text) && ddl.has_broken_routine_expression(code, before),
            what,
            cascade,
        )
        .await
    }

    /// Whether an expression was valid in `before`, and is not now.
    fn has_broken(&self, text: &str, table: &Table, before: &StatementCatalog) -> bool {
        self.bound_value(text, table, &self.session.current_catalog()).is_none()
            && self.bound_value(text, table, before).is_some()
    }

    pub(super) fn has_broken_routine_expression(&self, code: &RoutineExpression, before: &StatementCatalog) -> bool {
        self.bound_routine_expression(&code.text, &code.scope, &self.session.current_catalog()).is_none()
            && self.bound_routine_expression(&code.text, &code.scope, before).is_some()
    }
}

pub(super) fn named_by(type_name: &str, user: &str) -> SqlError {
    SqlError::unsupported(format!("cannot alter type \"{type_name}\" because an expression of {user} uses it"))
        .with_hint("Drop the expression, and create it again afterwards.")
}
