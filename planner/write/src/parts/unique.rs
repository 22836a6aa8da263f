//! A unique key, compiled: its values and hashes for given rows, and the error of its violation.

use std::collections::HashSet;
use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray, BooleanArray, RecordBatch};
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_expr::expressions::Column;
use meridian_hyperfunctions::quote_identifier;
use meridian_pgtypes::{FormatSettings, to_text};
use meridian_planner_base::error::SqlError;
use meridian_planner_binder::binder::ClauseKind;
use meridian_planner_logical::plan::StatementPlanner;
use meridian_planner_logical::row_expressions::compile_key_part;
use meridian_proto::SqlType;
use meridian_proto::catalog::Table;
use meridian_proto::constraint::{Constraint, KeyConstraint};
use meridian_proto::key_hash::{PrehashedState, key_hashes};
use meridian_proto::sqlstate::UNIQUE_VIOLATION;

use super::table_keys::check_one_spelling;
use crate::keys::is_searchable;

/// The hash of each row's key; `None` for a row that the key does not cover.
pub type RowKeys = Vec<Option<u128>>;

/// A set of keys by their hashes, which are not hashed again.
pub type KeyHashSet = HashSet<u128, PrehashedState>;

pub struct UniqueKey {
    pub name: String,
    pub nulls_equal: bool,
    /// Positions of the parts that are columns.
    pub positions: Vec<usize>,
    /// Whether those columns alone decide the hash.
    pub is_plain: bool,
    /// Whether few rows share the values of those columns, so that a shard can search by them.
    pub is_searchable: bool,
    seed: u64,
    parts: Vec<UniqueKeyPart>,
    condition: Option<Arc<dyn PhysicalExpr>>,
}

struct UniqueKeyPart {
    text: String,
    sql_type: SqlType,
    value: Arc<dyn PhysicalExpr>,
}

impl UniqueKey {
    pub fn try_new(
        table: &Table,
        constraint: &Constraint,
        key: &KeyConstraint,
        planning: &StatementPlanner,
    ) -> Result<Self, SqlError> {
        let positions: Vec<usize> = constraint.columns.iter().filter_map(|id| table.schema.position_of(*id)).collect();
        let compiled = |text: &String| UniqueKeyPart::of_expression(table, text, ClauseKind::IndexExpression, planning);
        let parts = match key.parts.as_slice() {
            [] => positions.iter().map(|position| UniqueKeyPart::of_column(table, *position, planning)).collect(),
            texts => texts.iter().map(compiled).collect::<Result<_, _>>()?,
        };

        let condition = key
            .condition
            .as_ref()
            .map(|text| UniqueKeyPart::of_expression(table, text, ClauseKind::IndexPredicate, planning));
        let condition = condition.transpose()?;
        Ok(Self {
            name: constraint.name.clone(),
            nulls_equal: key.nulls_equal,
            is_searchable: is_searchable(table, constraint, key),
            positions,
            is_plain: key.is_plain(),
            seed: constraint.oid.into(),
            parts,
            condition: condition.map(|condition| condition.value),
        })
    }

    /// The hashes of whole rows.
    pub fn hashes(&self, rows: &RecordBatch) -> Result<RowKeys, SqlError> {
        let Some(condition) = &self.condition else { return self.hashes_of_values(&self.values(rows)?) };
        let holds = condition.evaluate(rows)?.into_array(rows.num_rows())?;
        let covered: &BooleanArray = holds.as_boolean();
        // The expressions may fail for the other rows.
        let mut hashes =
            self.hashes_of_values(&self.values(&arrow::compute::filter_record_batch(rows, covered)?)?)?.into_iter();
        Ok(covered.iter().map(|is_covered| if is_covered? { hashes.next()? } else { None }).collect())
    }

    pub fn hashes_of_values(&self, values: &[ArrayRef]) -> Result<RowKeys, SqlError> {
        let columns: Vec<_> = values.iter().cloned().zip(self.parts.iter().map(|part| &part.sql_type)).collect();
        Ok(key_hashes(&columns, self.nulls_equal, self.seed)?)
    }

    pub fn describe_violation(
        &self,
        table: &Table,
        rows: &RecordBatch,
        row: usize,
        format: &FormatSettings,
    ) -> SqlError {
        let values = match self.values(&rows.slice(row, 1)) {
            Ok(values) => values,
            Err(error) => return error,
        };

        let parts = self.parts.iter().zip(&values).map(|(part, values)| (part.text.as_str(), &part.sql_type, values));
        SqlError::new(UNIQUE_VIOLATION, format!("duplicate key value violates unique constraint \"{}\"", self.name))
            .with_detail(format!("{} already exists.", key_text(parts, 0, format)))
            .about(table, Some(&self.name))
    }

    fn values(&self, rows: &RecordBatch) -> Result<Vec<ArrayRef>, SqlError> {
        self.parts.iter().map(|part| Ok(part.value.evaluate(rows)?.into_array(rows.num_rows())?)).collect()
    }
}

impl UniqueKeyPart {
    fn of_column(table: &Table, position: usize, planning: &StatementPlanner) -> Self {
        let column = &table.schema.columns[position];
        Self {
            text: quote_identifier(&column.name),
            sql_type: planning.type_of(column),
            value: Arc::new(Column::new(&column.name, position)),
        }
    }

    fn of_expression(
        table: &Table,
        text: &str,
        clause: ClauseKind,
        planning: &StatementPlanner,
    ) -> Result<Self, SqlError> {
        let (value, sql_type) = compile_key_part(table, text, clause, planning)?;
        check_one_spelling(&sql_type)?;
        Ok(Self { text: text.to_owned(), sql_type, value })
    }
}

/// The text of a key in error messages: `Key (a, b)=(1, x)`.
pub(crate) fn key_text<'a>(
    parts: impl Iterator<Item = (&'a str, &'a SqlType, &'a ArrayRef)>,
    row: usize,
    format: &FormatSettings,
) -> String {
    let (names, values): (Vec<&str>, Vec<String>) = parts
        .map(|(name, sql_type, values)| {
            (name, to_text(sql_type, values, row, format).unwrap_or_else(|| "null".to_owned()))
        })
        .unzip();
    format!("Key ({})=({})", names.join(", "), values.join(", "))
}
