//! Parquet's rows as text, for the files that COPY cannot read as they are: those whose times are numbers or strings.

use arrow::array::{Array, AsArray, RecordBatch};
use meridian_proto::SqlType;

use super::record::{CellKind, TextRecord};
use crate::import::to_strings;

/// Visits the rows of a batch until `visit` returns false, and then returns false. `record.line` counts the rows.
pub(super) fn for_records(
    batch: &RecordBatch,
    types: &[(usize, SqlType)],
    record: &mut TextRecord,
    mut visit: impl FnMut(&TextRecord) -> bool,
) -> bool {
    let texts: Vec<_> =
        batch.columns().iter().zip(types).map(|(array, (_, field_type))| to_strings(array, field_type)).collect();
    (0..batch.num_rows()).all(|row| {
        record.clear();
        record.line += 1;
        for (texts, (position, sql_type)) in texts.iter().zip(types) {
            let (start, texts) = (record.bytes.len(), texts.as_string::<i32>());
            record.cells.resize(position + 1, (0..0, CellKind::Null));
            if texts.is_valid(row) {
                record.bytes.extend_from_slice(texts.value(row).as_bytes());
                let kind = if *sql_type == SqlType::Text { CellKind::String } else { CellKind::Untyped };
                record.cells[*position] = (start..record.bytes.len(), kind);
            }
        }
        visit(record)
    })
}
