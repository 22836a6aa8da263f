//! Results of a session's statements. Each protocol front end converts them to its own messages.

use std::pin::Pin;
use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::datatypes::SchemaRef;
use datafusion::execution::memory_pool::{MemoryConsumer, MemoryPool, MemoryReservation};
use futures::Stream;
use meridian_pgtypes::copy::CopyOptions;
use meridian_proto::SqlType;
use meridian_proto::collation::Collation;
use meridian_proto::modifier::ARRAY_OID_BIT;
use meridian_proto::modifier::TypeModifier;
use meridian_proto::sqlstate::INDETERMINATE_COLLATION;
use meridian_proto::sqlstate::OUT_OF_MEMORY;
use parking_lot::Mutex;

use crate::catalog_types::CatalogType;
use crate::command_tag::{CommandTag, RowCommand};
use crate::copy_file::ParquetOptions;
use crate::error::SqlError;
use crate::summary_types::SummaryType;
use crate::wire_type::WireType;

/// The batches of a result. Dropping the stream cancels the statement on all nodes.
pub type RowStream = Pin<Box<dyn Stream<Item = Result<RecordBatch, SqlError>> + Send>>;

/// A column of a result, as clients see it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OutputColumn {
    pub name: String,
    pub sql_type: SqlType,
    /// Type of a column whose type exists only in catalogs. `sql_type` is then the type in which its values are stored.
    pub catalog_type: Option<CatalogType>,
    /// OID of the column's enum type or array of enums, whose values are stored as strings.
    pub enum_oid: Option<u32>,
    /// Type of the summaries that a `bytea` column has.
    pub summary_type: Option<SummaryType>,
    /// Type of the records, or arrays of records, that the column has as strings for want of a composite type.
    pub record_type: Option<SqlType>,
    /// Type on the wire, if its binary form is not that of `sql_type`.
    pub wire_type: Option<WireType>,
    /// PostgreSQL's type modifier. -1 if the number of digits is not declared, but follows from an expression.
    pub typmod: i32,
    /// `None` for that of the database, and for values that are no strings.
    pub collation: Option<Arc<Collation>>,
    /// Whether the values come from columns with different collations, and so have none.
    pub has_collation_conflict: bool,
    /// OID and attnum of the table's column that this column returns unchanged; 0 and 0 for expressions.
    pub table_oid: u32,
    pub attnum: i16,
}

impl OutputColumn {
    /// Rejects a column that a table or a view could not give a collation.
    pub fn check_collation(&self) -> Result<(), SqlError> {
        if !self.has_collation_conflict {
            return Ok(());
        }
        let message = format!("no collation was derived for column \"{}\"", self.name);
        Err(SqlError::new(INDETERMINATE_COLLATION, message)
            .with_hint("Use the COLLATE clause to set the collation explicitly."))
    }

    /// A column of a built-in type that belongs to no table.
    #[must_use]
    pub fn new(name: &str, sql_type: SqlType) -> Self {
        let typmod = sql_type.typmod();
        Self {
            name: name.to_owned(),
            sql_type,
            catalog_type: None,
            enum_oid: None,
            summary_type: None,
            record_type: None,
            wire_type: None,
            typmod,
            collation: None,
            has_collation_conflict: false,
            table_oid: 0,
            attnum: 0,
        }
    }

    /// The type's `pg_type.oid`.
    #[must_use]
    pub fn type_oid(&self) -> u32 {
        let own = self.wire_type.as_ref().map(|wire_type| wire_type.oid).or(self.enum_oid);
        own.or(self.catalog_type.map(CatalogType::oid)).unwrap_or_else(|| self.sql_type.oid())
    }

    /// OID of an array's elements, if those are held as strings but have another type.
    #[must_use]
    pub fn element_oid(&self) -> Option<u32> {
        let of_names = self
            .catalog_type
            .filter(|catalog_type| *catalog_type == CatalogType::NameArray)
            .map(|_| CatalogType::Name.oid());
        self.enum_oid.map(|oid| oid & !ARRAY_OID_BIT).or(of_names)
    }

    /// The type's `pg_type.typlen`.
    #[must_use]
    pub fn type_length(&self) -> i16 {
        self.catalog_type.map_or_else(|| self.sql_type.typlen(), CatalogType::typlen)
    }
}

/// The result of one statement.
pub enum StatementOutcome {
    /// Rows. The front end completes `tag` with their number.
    Rows { columns: Vec<OutputColumn>, schema: SchemaRef, rows: RowStream, tag: RowCommand },
    /// No rows.
    Done { tag: CommandTag },
    /// A request for COPY data from the client. The front end decodes it, and passes batches to `Session::copy_batch`.
    CopyIn(CopyIn),
    /// Rows as COPY data. The tag is `COPY n`.
    CopyOut { options: CopyOptions, parquet: Option<ParquetOptions>, columns: Vec<OutputColumn>, rows: RowStream },
    /// An empty query string.
    Empty,
}

impl StatementOutcome {
    /// The outcome of a command that has changed or passed rows without returning them.
    #[must_use]
    pub fn counted(command: RowCommand, rows: u64) -> Self {
        Self::Done { tag: command.with_count(rows) }
    }
}

/// A COPY FROM STDIN that has started.
pub struct CopyIn {
    /// Name of the table, for error contexts.
    pub table: String,
    pub options: CopyOptions,
    /// Whether the data is a Parquet file, which goes to `copy_parquet` undecoded.
    pub is_parquet: bool,
    /// Names and types of the columns that the client sends, in its order.
    pub columns: Vec<(String, SqlType)>,
    /// Type modifiers of these columns.
    pub modifiers: Vec<Option<TypeModifier>>,
}

/// Notices of one session, shared with the functions of its statements.
pub type SharedNotices = Arc<Mutex<NoticeQueue>>;

/// Most notices of one statement. Further ones are dropped.
const NOTICES_MAX: usize = 100_000;
/// Bytes of notices that need no reservation, so that a few of them pass beside a full pool.
const NOTICE_BYTES_UNRESERVED: usize = 1 << 20;

/// Notices that wait for the end of their statement.
#[derive(Debug, Default)]
pub struct NoticeQueue {
    notices: Vec<SqlNotice>,
    raised_bytes: usize,
    memory: Option<MemoryReservation>,
}

impl NoticeQueue {
    pub(crate) fn contains(&self, message: &str) -> bool {
        self.notices.iter().any(|notice| notice.message == message)
    }

    /// Adds a notice of our own, which is short.
    pub fn push(&mut self, notice: SqlNotice) {
        if self.notices.len() < NOTICES_MAX {
            self.notices.push(notice);
        }
    }

    /// Adds a notice of a user's routine, which may have any length.
    pub fn raise(&mut self, notice: SqlNotice, pool: &Arc<dyn MemoryPool>) -> Result<(), SqlError> {
        if self.notices.len() >= NOTICES_MAX {
            return Ok(());
        }
        // Twice, since the strings are copied into the connection's output.
        let bytes = self.raised_bytes + 2 * (notice.message.len() + notice.hint.as_ref().map_or(0, String::len));
        if bytes > NOTICE_BYTES_UNRESERVED {
            let memory = self.memory.get_or_insert_with(|| MemoryConsumer::new("notices").register(pool));
            memory.try_resize(bytes).map_err(|_| {
                SqlError::new(OUT_OF_MEMORY, "out of memory")
                    .with_detail("The notices of a statement are held until its end.")
                    .with_hint("Raise fewer notices, or set \"client_min_messages\" above their level.")
            })?;
        }
        self.raised_bytes = bytes;
        self.notices.push(notice);
        Ok(())
    }

    /// A position for [`Self::roll_back_to`].
    #[must_use]
    pub fn mark(&self) -> (usize, usize) {
        (self.notices.len(), self.raised_bytes)
    }

    /// Forgets the notices of an attempt that is repeated.
    pub fn roll_back_to(&mut self, (count, raised_bytes): (usize, usize)) {
        self.notices.truncate(count);
        self.raised_bytes = raised_bytes;
    }

    pub fn take(&mut self) -> Vec<SqlNotice> {
        std::mem::take(self).notices
    }
}

/// A NOTICE or WARNING, which is sent before the result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SqlNotice {
    /// `NOTICE`, `WARNING`.
    pub severity: &'static str,
    pub sqlstate: String,
    pub message: String,
    pub hint: Option<String>,
}

/// A text within a record, quoted as by `record_out`.
pub fn record_field(text: &str) -> String {
    let plain = !text.is_empty() && !text.contains(|c: char| "\"\\(),".contains(c) || c.is_whitespace());
    if plain { text.to_owned() } else { format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\"\"")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_are_quoted_where_they_must_be() {
        assert_eq!(record_field("conditions"), "conditions");
        assert_eq!(record_field("a b\"c"), "\"a b\"\"c\"");
    }
}
