//! The form in which a client expects a statement's rows. A statement outside of a transaction commits before its rows
//! are sent, so it checks them first: drivers run it again after some of these errors (R25).

use arrow::array::RecordBatch;
use meridian_pgtypes::{FormatSettings, TextEncoding, to_text};
use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::OutputColumn;

pub(crate) struct ResultFormat {
    /// The types that the client was told when it prepared the statement.
    pub type_oids: Option<Vec<u32>>,
    pub encoding: TextEncoding,
}

impl ResultFormat {
    pub(crate) fn check_types(&self, columns: &[OutputColumn]) -> Result<(), SqlError> {
        match &self.type_oids {
            // JDBC and asyncpg prepare the statement again only if the error names this routine.
            Some(oids) if !columns.iter().map(OutputColumn::type_oid).eq(oids.iter().copied()) => {
                Err(SqlError::unsupported("cached plan must not change result type")
                    .with_routine("RevalidateCachedQuery"))
            }
            _ => Ok(()),
        }
    }

    /// `is_binary_oid` marks the columns whose names of objects are sent as numbers.
    pub(crate) fn check_encoding(
        &self,
        columns: &[OutputColumn],
        is_binary_oid: &[bool],
        rows: &RecordBatch,
        format: &FormatSettings,
    ) -> Result<(), SqlError> {
        for (position, (column, values)) in columns.iter().zip(rows.columns()).enumerate() {
            if is_binary_oid.get(position) == Some(&true) {
                continue;
            }
            for text in (0..rows.num_rows()).filter_map(|row| to_text(&column.sql_type, values, row, format)) {
                self.encoding.encode(&text)?;
            }
        }
        Ok(())
    }
}
