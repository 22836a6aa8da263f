//! ALTER TYPE ... RENAME VALUE. Rows and stored SQL hold an enum's labels as text, so both are rewritten with the type.

use std::sync::Arc;

use meridian_hyperfunctions::quote_identifier;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::supervision::uninterrupted;
use meridian_planner_binder::binder::ClauseKind;
use meridian_planner_binder::print::{LabelRename, renamed_labels};
use meridian_planner_binder::tree::BoundQuery;
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_planner_logical::plan::AssignmentContext;
use meridian_planner_syntax::literals::replace_literals;
use meridian_planner_syntax::routines::{literal, qualified};
use meridian_planner_syntax::trees::parse_expression;
use meridian_proto::SqlType;
use meridian_proto::catalog::Table;
use meridian_proto::constraint::GeneratedKind;
use meridian_proto::object::{ObjectKind, SchemaObject, View};
use meridian_proto::schema::Column;
use meridian_proto::sqlstate::{DUPLICATE_OBJECT, INVALID_PARAMETER_VALUE};
use meridian_proto::table_lock::LockMode;
use tokio_util::sync::CancellationToken;

use super::DdlExecutor;
use super::alter_column::referring_to_column;
use super::domains::{table_of_domain, used_by};
use super::table_expressions::with_expressions;

impl DdlExecutor<'_> {
    /// `catalog` is the one before the change, in which the stored SQL is valid.
    pub(super) async fn rename_label(
        &mut self,
        object: &SchemaObject,
        mut labels: Vec<String>,
        rename: LabelRename<'_>,
        catalog: &StatementCatalog,
        cancel: &CancellationToken,
    ) -> Result<(), SqlError> {
        let position = position_of_label(&labels, rename.from)?;
        if labels.iter().any(|label| label == rename.to) {
            return Err(SqlError::new(DUPLICATE_OBJECT, format!("enum label \"{}\" already exists", rename.to)));
        }

        let holders = find_columns(object, catalog)?;
        for (table, _) in &holders {
            self.session.lock_definition(table, LockMode::AccessExclusive, catalog, cancel).await?;
            self.session.lock_table(table.id, None, cancel).await?;
        }

        self.relabel_objects(rename, catalog)?;
        self.relabel_tables(rename, catalog).await?;
        labels[position] = rename.to.to_owned();
        self.queue_altered(SchemaObject { kind: ObjectKind::Enum(labels), ..object.clone() })?;

        // A foreign key does not hold while only one of its tables has the new label.
        let mut references = Vec::new();
        for (table, column) in &holders {
            for (other, constraint) in referring_to_column(&self.session.current_catalog(), table.id, column.id) {
                self.forget_constraint(other.id, &constraint.name).await?;
                references.push((other.id, constraint));
            }
        }
        let tables: Vec<_> = holders.chunk_by(|one, next| one.0.id == next.0.id).map(<[_]>::to_vec).collect();
        for columns in tables {
            Box::pin(self.relabel_rows(&columns, object, rename, cancel)).await?;
        }
        for (table, constraint) in references {
            Box::pin(self.add_validated(table, constraint, cancel)).await?;
        }
        Ok(())
    }

    /// Rewrites views, domains, the conditions of triggers and the defaults of parameters.
    fn relabel_objects(&mut self, rename: LabelRename<'_>, catalog: &StatementCatalog) -> Result<(), SqlError> {
        for expression in self.routine_expressions() {
            let bound = self.bound_routine_expression(&expression.text, &expression.scope, catalog);
            self.replace_routine_expression(&expression, relabeled(&expression.text, bound, rename)?)?;
        }

        for object in catalog.objects() {
            match &object.kind {
                ObjectKind::View(view) => {
                    let query = relabeled(&view.query, self.bound_view(&view.query, catalog), rename)?;
                    if query != view.query {
                        let kind = ObjectKind::View(View { query, ..view.clone() });
                        self.queue_altered(SchemaObject { kind, ..SchemaObject::clone(&object) })?;
                    }
                }
                ObjectKind::Domain(domain) => {
                    let table = table_of_domain(&object, domain, catalog)?;
                    let new = self.relabeled_table(&table, rename, catalog)?;
                    if new != table {
                        self.queue_domain(&object, new)?;
                    }
                }
                _ => {}
            }
        }
        Ok(())
    }

    async fn relabel_tables(&mut self, rename: LabelRename<'_>, catalog: &StatementCatalog) -> Result<(), SqlError> {
        for stored in catalog.tables() {
            if self.relabeled_table(&stored, rename, catalog)? != *stored {
                let (table, _) = self.session.definition(stored.id).await?;
                let new = self.relabeled_table(&table, rename, catalog)?;
                self.session.queue_table(new)?;
            }
        }
        Ok(())
    }

    fn relabeled_table(
        &self,
        table: &Table,
        rename: LabelRename<'_>,
        catalog: &StatementCatalog,
    ) -> Result<Table, SqlError> {
        let rewrite = |text: &str| relabeled(text, self.bound_value(text, table, catalog), rename);
        let mut new = with_expressions(table, &rewrite)?.unwrap_or_else(|| table.clone());

        // The value of a column may be a bare literal, which only the column gives a type.
        let assigned = |text: &str, column: &Column| {
            let tree = parse_expression(text)?;
            let columns = [column];
            let to = AssignmentContext::to(ClauseKind::Transform, &columns);
            relabeled(text, uninterrupted(|| self.view_binder(catalog).bind_value(&tree, table, to).ok()), rename)
        };
        for (position, column) in table.schema.columns.iter().enumerate() {
            if let Some(text) = &column.default {
                new.schema.columns[position].default = Some(assigned(text, column)?);
            }
        }
        for (position, generated) in table.generated.iter().enumerate() {
            if let (GeneratedKind::Stored(text), Some(column)) =
                (&generated.kind, table.schema.column(generated.column))
            {
                new.generated[position].kind = GeneratedKind::Stored(assigned(text, column)?);
            }
        }
        Ok(new)
    }

    /// `columns` are those of one table. One UPDATE sets them all, since it rejects a row that keeps the old label.
    async fn relabel_rows(
        &mut self,
        columns: &[(Arc<Table>, Column)],
        object: &SchemaObject,
        rename: LabelRename<'_>,
        cancel: &CancellationToken,
    ) -> Result<(), SqlError> {
        let type_name = qualified(&object.namespace, &object.name);
        let (from, to) = (literal(rename.from), literal(rename.to));
        let (mut values, mut conditions) = (Vec::new(), Vec::new());
        for (_, column) in columns {
            let name = quote_identifier(&column.name);
            let value = if matches!(column.sql_type, SqlType::Array(_)) {
                conditions.push(format!("{from} = ANY ({name}::text[])"));
                format!("pg_catalog.array_replace({name}::text[], {from}::text, {to}::text)::{type_name}[]")
            } else {
                conditions.push(format!("{name}::text = {from}"));
                format!("(CASE WHEN {name}::text = {from} THEN {to} ELSE {name}::text END)::{type_name}")
            };
            values.push((column.name.clone(), Some(parse_expression(&value)?)));
        }
        let condition = parse_expression(&conditions.join(" OR "))?;

        // The new version keeps out writers that still know the old label.
        let (table, _) = self.session.definition(columns[0].0.id).await?;
        self.session.queue_table(table.clone())?;
        self.fill_where(&table, values, Some(condition), cancel).await
    }
}

pub(super) fn position_of_label(labels: &[String], label: &str) -> Result<usize, SqlError> {
    let missing = || SqlError::new(INVALID_PARAMETER_VALUE, format!("\"{label}\" is not an existing enum label"));
    labels.iter().position(|known| known == label).ok_or_else(missing)
}

/// The columns that hold labels of a type. Fails for one that no UPDATE can give the new label.
fn find_columns(object: &SchemaObject, catalog: &StatementCatalog) -> Result<Vec<(Arc<Table>, Column)>, SqlError> {
    let mut found = Vec::new();
    for table in catalog.tables() {
        for column in table.schema.columns.iter().filter(|column| !column.is_hidden()) {
            let types = catalog.types_within(column);
            if types.iter().all(|within| within.oid != object.oid) {
                continue;
            }

            let is_composite = types.iter().any(|within| matches!(within.kind, ObjectKind::Composite(_)));
            if is_composite || table.generated(column.id).is_some() || catalog.query_of(table.id).is_some() {
                return Err(used_by(&object.name, &table, column));
            }
            found.push((Arc::clone(&table), column.clone()));
        }
    }
    Ok(found)
}

/// `bound` is `None` for a text that is invalid already.
fn relabeled(text: &str, bound: Option<BoundQuery>, rename: LabelRename<'_>) -> Result<String, SqlError> {
    replace_literals(text, &bound.map_or_default(|query| renamed_labels(&query, rename)))
}
