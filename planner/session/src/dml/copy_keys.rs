//! Fills columns of a COPY from the path of a file, as `pump` from `out/pump=p1/part-0.parquet`.

use std::sync::Arc;

use arrow::array::{ArrayRef, RecordBatch, StringArray, UInt32Array};
use arrow::compute::take;
use meridian_planner_base::error::SqlError;
use meridian_planner_binder::table_columns::why_generated;
use meridian_planner_files::import::from_strings;
use meridian_planner_files::path_keys::PathKey;
use meridian_proto::catalog::Table;
use meridian_proto::sqlstate::UNDEFINED_COLUMN;
use meridian_store::FileReader;

use super::copy::no_copy;
use super::executor::DmlExecutor;

/// The keys in the URL of one file.
#[derive(Default)]
pub(super) struct UrlKeys {
    pub(super) all: Vec<PathKey>,
    /// The keys that the statement does not spell out. Only these tell its files apart, so they must not be lost.
    found: Vec<PathKey>,
}

/// One value for each column that the keys fill.
#[derive(Default)]
pub(super) struct KeyValues(Vec<ArrayRef>);

impl UrlKeys {
    pub(super) fn of(file: &FileReader) -> Self {
        Self { all: PathKey::of_path(&file.url()), found: PathKey::of_path(file.found_path()) }
    }
}

impl KeyValues {
    pub(super) fn append_to(&self, batch: RecordBatch) -> Result<RecordBatch, SqlError> {
        if self.0.is_empty() {
            return Ok(batch);
        }
        let firsts = UInt32Array::from_value(0, batch.num_rows());
        let mut columns = batch.columns().to_vec();
        for value in &self.0 {
            columns.push(take(value, &firsts, None)?);
        }
        // COPY takes the columns of a batch by their positions.
        Ok(RecordBatch::try_from_iter(columns.into_iter().map(|column| ("", column)))?)
    }
}

impl DmlExecutor<'_> {
    /// Prepares the COPY for a file that has the table's columns `given`. Its keys fill other columns.
    pub(super) fn expect_file(&mut self, mut given: Vec<usize>, keys: &UrlKeys) -> Result<KeyValues, SqlError> {
        let mut copy = self.session.copy.take().ok_or_else(no_copy)?;
        let table = &copy.rows.writer.table;
        let catalog = &copy.rows.writer.catalog;
        let listed = &copy.statement.columns;

        let mut values = KeyValues::default();
        for key in &keys.all {
            let Some(position) = position_of(table, &key.name) else {
                if listed.is_empty() && keys.found.contains(key) {
                    return Err(no_column(table, key));
                }
                continue;
            };
            let column = &table.schema.columns[position];
            // For Parquet, the list says which columns to read. For other formats, it names the fields of the file.
            let is_left_out =
                copy.statement.file.parquet.is_some() && !listed.is_empty() && !listed.contains(&column.name);
            if is_left_out || given.contains(&position) || why_generated(table, column, true).is_some() {
                continue;
            }
            let text: ArrayRef = Arc::new(StringArray::from(vec![key.value.as_deref()]));
            let value = from_strings(&text, &catalog.type_of(column), &self.session.format());
            values.0.push(value.map_err(|error| error.with_context(format!("directory {key}")))?);
            given.push(position);
        }

        let maker = self.copy_row_maker(&copy.statement, table, given, catalog)?;
        self.session.write_executor().replace_copy_maker(&mut copy.rows, maker);
        self.session.copy = Some(copy);
        Ok(values)
    }
}

/// Names match exactly, or else without case.
fn position_of(table: &Table, name: &str) -> Option<usize> {
    let columns = &table.schema.columns;
    let exact = columns.iter().position(|column| column.name == name);
    exact.or_else(|| columns.iter().position(|column| column.name.to_lowercase() == name.to_lowercase()))
}

fn no_column(table: &Table, key: &PathKey) -> SqlError {
    let message = format!("column \"{}\" of relation \"{}\" does not exist", key.name, table.name);
    SqlError::new(UNDEFINED_COLUMN, message)
        .with_detail(format!("The directory {key} gives its files this column."))
        .with_hint("Add the column, or list the columns that COPY should read.")
}
