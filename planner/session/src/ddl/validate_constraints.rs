//! Validates that the existing rows of a table satisfy a new constraint. The table is fenced first, so no row can
//! arrive that was checked by the old definition (R17, R18). The expressions of checks and keys run as its owner.

use meridian_hyperfunctions::quote_identifier;
use meridian_planner_base::error::SqlError;
use meridian_proto::catalog::Table;
use meridian_proto::constraint::{Constraint, ConstraintKind, KeyConstraint};
use meridian_proto::sqlstate::{CHECK_VIOLATION, FOREIGN_KEY_VIOLATION, NOT_NULL_VIOLATION, UNIQUE_VIOLATION};
use meridian_proto::{ColumnId, SqlType, TableId};
use tokio_util::sync::CancellationToken;

use super::DdlExecutor;
use crate::transaction::pending_ddl::path;
use meridian_planner_write::parts::table_keys::MIXED_NULLS;

impl DdlExecutor<'_> {
    pub(super) async fn validate_not_null(
        &mut self,
        table: &Table,
        column: &str,
        cancel: &CancellationToken,
    ) -> Result<(), SqlError> {
        let query = format!("SELECT 1 FROM {} WHERE {} IS NULL", path(table), quote_identifier(column));
        if self.first_violating_row(table, &query, cancel).await?.is_none() {
            return Ok(());
        }
        let message = format!("column \"{column}\" of relation \"{}\" contains null values", table.name);
        Err(SqlError::new(NOT_NULL_VIOLATION, message).about_column(table, column))
    }

    /// Validates a constraint of the table itself.
    pub(super) async fn validate_constraint(
        &mut self,
        table: &Table,
        constraint: &Constraint,
        cancel: &CancellationToken,
    ) -> Result<(), SqlError> {
        let has_expressions = match &constraint.kind {
            ConstraintKind::Check(_) => true,
            ConstraintKind::Key(key) => !key.is_plain(),
            ConstraintKind::Foreign(_) | ConstraintKind::Index(_) => false,
        };
        if !has_expressions {
            return Box::pin(self.validate_rows(table, constraint, cancel)).await;
        }

        let view = self.session.current_catalog().view;
        let mut scope = self.session.restrict_to(view.access(table.id.0).owner, &view)?;
        Box::pin(scope.ddl().validate_rows(table, constraint, cancel)).await
    }

    /// Validates as the session's role. The check of a domain needs that, or it would get the rights of tables' owners.
    pub(super) async fn validate_rows(
        &mut self,
        table: &Table,
        constraint: &Constraint,
        cancel: &CancellationToken,
    ) -> Result<(), SqlError> {
        let hides_keys = self.session.current_catalog().hides_rows(table);
        let (name, rows, columns) = (&constraint.name, path(table), quoted_names(table, &constraint.columns));
        let list = columns.join(", ");
        let present = columns.iter().map(|column| format!("a.{column} IS NOT NULL")).collect::<Vec<_>>().join(" AND ");
        let error = match &constraint.kind {
            ConstraintKind::Index(_) => None,
            // A materialized view WITH NO DATA has no rows, and cannot be read.
            ConstraintKind::Key(_) if !self.session.catalog_now(cancel).await?.is_populated(table.id) => None,
            ConstraintKind::Key(key) => {
                let parts = if key.parts.is_empty() { &columns } else { &key.parts };
                let (list, query) = (parts.join(", "), duplicates(&rows, key, parts));
                let error = SqlError::new(UNIQUE_VIOLATION, format!("could not create unique index \"{name}\""));
                let detail = |key| match hides_keys {
                    true => "Duplicate keys exist.".to_owned(),
                    false => format!("Key ({list})=({key}) is duplicated."),
                };
                self.first_violating_row(table, &query, cancel).await?.map(|key| error.with_detail(detail(key)))
            }
            ConstraintKind::Check(condition) => {
                let message =
                    format!("check constraint \"{name}\" of relation \"{}\" is violated by some row", table.name);
                let query = format!("SELECT 1 FROM {rows} WHERE NOT ({condition})");
                self.first_violating_row(table, &query, cancel).await?.map(|_| SqlError::new(CHECK_VIOLATION, message))
            }
            ConstraintKind::Foreign(foreign) => {
                self.fence_referenced(foreign.table, cancel).await?;
                self.session.fence_writers(table.id, cancel).await?;
                let (other, _) = self.session.definition(foreign.table).await?;
                let pairs = columns
                    .iter()
                    .zip(quoted_names(&other, &foreign.columns))
                    .map(|(own, referenced)| format!("a.{own} = b.{referenced}"));
                let partner =
                    format!("SELECT 1 FROM {} b WHERE {}", path(&other), pairs.collect::<Vec<_>>().join(" AND "));
                let query = format!("SELECT {list} FROM {rows} a WHERE {present} AND NOT EXISTS ({partner})");
                let message =
                    format!("insert or update on table \"{}\" violates foreign key constraint \"{name}\"", table.name);
                if foreign.is_full {
                    let mixed = format!("SELECT 1 FROM {rows} a WHERE num_nonnulls({list}) > 0 AND NOT ({present})");
                    if self.first_violating_row(table, &mixed, cancel).await?.is_some() {
                        let error = SqlError::new(FOREIGN_KEY_VIOLATION, message).with_detail(MIXED_NULLS);
                        return Err(error.about(table, Some(name)));
                    }
                }
                let detail = |key| match hides_keys {
                    true => format!("Key is not present in table \"{}\".", other.name),
                    false => format!("Key ({list})=({key}) is not present in table \"{}\".", other.name),
                };
                self.first_violating_row(table, &query, cancel)
                    .await?
                    .map(|key| SqlError::new(FOREIGN_KEY_VIOLATION, message).with_detail(detail(key)))
            }
        };
        error.map_or(Ok(()), |error| Err(error.about(table, Some(name))))
    }

    /// Fences the table that a new foreign key refers to. Others do not know the key yet, and would delete referenced
    /// rows.
    pub(super) async fn fence_referenced(
        &mut self,
        table: TableId,
        cancel: &CancellationToken,
    ) -> Result<(), SqlError> {
        self.session.wait_for_writers(table, cancel).await?;
        self.session.fence_writers(table, cancel).await
    }

    /// The values of the first row of a query over a table, as a list.
    async fn first_violating_row(
        &mut self,
        table: &Table,
        query: &str,
        cancel: &CancellationToken,
    ) -> Result<Option<String>, SqlError> {
        self.session.store_columns(table.id, cancel).await?;
        let mut catalog = self.session.catalog_now(cancel).await?;
        // The statement has found the names. An owner may lack USAGE on their schemas, as during a restore of a dump.
        catalog.is_in_view = self.session.settings().is_restricted();
        let row = self.session.rows_of_guarded(&format!("{query} LIMIT 1"), catalog, Some(table.id), cancel).await?;
        let format = self.session.format();
        let values = row.schema_ref().fields().iter().zip(row.columns());
        let texts = values.map(|(field, values)| {
            SqlType::of_field(field)
                .and_then(|sql_type| meridian_pgtypes::to_text(&sql_type, values, 0, &format))
                .unwrap_or_else(|| "null".to_owned())
        });
        Ok((row.num_rows() > 0).then(|| texts.collect::<Vec<_>>().join(", ")))
    }
}

/// A query for the values of a key that several rows have.
fn duplicates(table: &str, key: &KeyConstraint, parts: &[String]) -> String {
    let mut covered = vec![format!("({})", key.condition.as_deref().unwrap_or("true"))];
    covered.extend(parts.iter().filter(|_| !key.nulls_equal).map(|part| format!("({part}) IS NOT NULL")));
    let list = parts.join(", ");
    format!("SELECT {list} FROM {table} WHERE {} GROUP BY {list} HAVING count(*) > 1", covered.join(" AND "))
}

fn quoted_names(table: &Table, columns: &[ColumnId]) -> Vec<String> {
    columns.iter().filter_map(|id| table.schema.column(*id)).map(|column| quote_identifier(&column.name)).collect()
}
