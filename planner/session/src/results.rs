//! Results that the session makes itself, without a plan, and their descriptions.

use std::sync::Arc;

use arrow::array::{ArrayRef, RecordBatch, StringArray};
use arrow::datatypes::{DataType, Field, Schema};
use meridian_planner_base::command_tag::{CommandTag, RowCommand};
use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::{OutputColumn, StatementOutcome};
use meridian_planner_base::summary_types::SummaryType;
use meridian_planner_catalog::routines::datum::Datum;
use meridian_proto::SqlType;
use meridian_proto::modifier::TypeModifier;

pub(crate) use crate::plan_cache::StatementDescription;
use crate::stream::ready;

pub(crate) fn column(name: &str, sql_type: SqlType) -> OutputColumn {
    OutputColumn::new(name, sql_type)
}

pub(crate) fn text_column(name: &str) -> OutputColumn {
    column(name, SqlType::Text)
}

pub(crate) fn modifier_of(column: &OutputColumn) -> Option<TypeModifier> {
    let composite = column.sql_type.record().filter(|record| record.oid != 0).map(|_| column.sql_type.oid());
    column
        .enum_oid
        .or(composite)
        .map(TypeModifier::UserType)
        .or(column.summary_type.map(SummaryType::modifier))
        .or_else(|| TypeModifier::of_typmod(&column.sql_type, column.typmod))
}

/// The field by which a later query reads a result's column, whose values are held as `data_type`.
pub(crate) fn field_of(column: &OutputColumn, data_type: &DataType) -> Field {
    let field = match column.catalog_type.filter(|catalog_type| catalog_type.arrow() == *data_type) {
        Some(catalog_type) => catalog_type.field(&column.name, true),
        // The digits of a computed numeric are no typmod.
        None if matches!(column.sql_type, SqlType::Numeric(_)) && column.typmod < 0 => {
            Field::new(&column.name, data_type.clone(), true)
        }
        None => column.sql_type.field(&column.name, true).with_data_type(data_type.clone()),
    };
    let field = column.collation.iter().fold(field, |field, collation| collation.mark(field));
    modifier_of(column).into_iter().fold(field, |field, modifier| modifier.mark(field))
}

/// The Arrow schema of these columns.
pub(crate) fn schema_of(columns: &[OutputColumn]) -> Schema {
    let field = |column: &OutputColumn| field_of(column, &column.sql_type.arrow());
    Schema::new(columns.iter().map(field).collect::<Vec<Field>>())
}

/// The row that `create_hypertable` and others return: an id, names, and whether the object is new. The registry names
/// the columns.
pub(crate) fn creation_row(id: i32, names: &[&str], created: bool) -> Result<StatementOutcome, SqlError> {
    let names = names.iter().map(|name| Datum::text(Some(name)));
    single_row([Datum::integer(id)].into_iter().chain(names).chain([Datum::flag(created)]).collect())
}

pub(crate) fn single_row(values: Vec<Datum>) -> Result<StatementOutcome, SqlError> {
    let columns = values.iter().map(|value| column("", value.value_type.sql.clone())).collect();
    let row = RecordBatch::try_from_iter(values.into_iter().map(|value| ("", value.values)))?;
    Ok(StatementOutcome::Rows { columns, schema: row.schema(), rows: ready(row), tag: RowCommand::Select })
}

/// A result whose columns are strings.
pub(crate) fn text_result(
    columns: Vec<OutputColumn>,
    rows: Vec<Vec<String>>,
    tag: RowCommand,
) -> Result<StatementOutcome, SqlError> {
    let schema = Arc::new(schema_of(&columns));
    let array =
        |index: usize| -> ArrayRef { Arc::new(StringArray::from_iter_values(rows.iter().map(|row| &row[index]))) };
    let arrays = (0..columns.len()).map(array).collect();
    let batch = RecordBatch::try_new(Arc::clone(&schema), arrays)?;
    Ok(StatementOutcome::Rows { columns, schema, rows: ready(batch), tag })
}

pub(crate) fn done(tag: &str) -> StatementOutcome {
    StatementOutcome::Done { tag: CommandTag::Named(tag.to_owned().into()) }
}

pub(crate) fn default_to_text(known: Vec<Option<SqlType>>) -> Vec<SqlType> {
    known.into_iter().map(|known| known.unwrap_or(SqlType::Text)).collect()
}
