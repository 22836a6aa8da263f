//! Functions that return rows about chunks, such as `FROM show_chunks('t', older_than => ...)`. Their arguments are
//! constants, which are evaluated while planning. Their rows come from the catalog (`Relations::rows_of`).

use std::sync::Arc;

use arrow::datatypes::SchemaRef;
use datafusion::scalar::ScalarValue;
use meridian_planner_base::environment::Environment;
use meridian_planner_base::error::SqlError;
use meridian_planner_syntax::types::row_schema;
use meridian_proto::sqlstate::INVALID_PARAMETER_VALUE;
use meridian_proto::{SqlType, TimeUs};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SetFunction {
    ShowChunks,
    DropChunks,
    ShowTablespaces,
    AlterJob,
    Node(NodeFunction),
    ChunkCompressionStats,
    HypertableCompressionStats,
    HypertableDetailedSize,
    ChunksDetailedSize,
}

/// A function that changes a data node and returns one row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeFunction {
    Add,
    Alter,
    Attach,
}

impl NodeFunction {
    pub fn columns(self) -> Vec<(&'static str, SqlType)> {
        use SqlType::{Bool, Int4, Text};
        let flags: &[&'static str] = match self {
            Self::Add => &["node_created", "database_created", "extension_created"],
            Self::Alter => &["available"],
            Self::Attach => return vec![("hypertable_id", Int4), ("node_hypertable_id", Int4), ("node_name", Text)],
        };
        let server = [("node_name", Text), ("host", Text), ("port", Int4), ("database", Text)];
        server.into_iter().chain(flags.iter().map(|flag| (*flag, Bool))).collect()
    }
}

/// A call with evaluated arguments.
#[derive(Clone, Debug)]
pub struct SetCall {
    pub function: SetFunction,
    /// Name of the table; `None` for NULL, or for a parameter that has no value yet.
    pub relation: Option<String>,
    pub older_than: Option<TimeUs>,
    pub newer_than: Option<TimeUs>,
    /// Whether the bounds are for the times at which chunks were created.
    pub is_by_creation: bool,
    /// Whether `drop_chunks` names the chunks in messages.
    pub is_verbose: bool,
    /// All arguments of a function that does not begin with a table.
    pub values: Vec<ScalarValue>,
    pub environment: Arc<Environment>,
}

/// The end and the start of a range of chunks.
pub type Bounds = (Option<TimeUs>, Option<TimeUs>);

impl SetCall {
    /// A call whose arguments are all NULL.
    pub fn new(function: SetFunction, environment: Arc<Environment>) -> Self {
        Self {
            function,
            relation: None,
            older_than: None,
            newer_than: None,
            is_by_creation: false,
            is_verbose: false,
            values: vec![],
            environment,
        }
    }

    pub fn set_bounds(&mut self, of_rows: Bounds, of_creation: Bounds) -> Result<(), SqlError> {
        self.is_by_creation = of_creation != (None, None);
        if self.is_by_creation && of_rows != (None, None) {
            let message = "cannot specify older_than or newer_than together with created_before or created_after";
            return Err(SqlError::new(INVALID_PARAMETER_VALUE, message));
        }
        (self.older_than, self.newer_than) = if self.is_by_creation { of_creation } else { of_rows };
        if self.older_than.zip(self.newer_than).is_some_and(|(older, newer)| older <= newer) {
            return Err(SqlError::new(INVALID_PARAMETER_VALUE, "invalid time range")
                .with_hint("The start of the time range must be before the end."));
        }
        Ok(())
    }
}

impl SetFunction {
    const ALL: [Self; 11] = [
        Self::ShowChunks,
        Self::DropChunks,
        Self::ShowTablespaces,
        Self::AlterJob,
        Self::Node(NodeFunction::Add),
        Self::Node(NodeFunction::Alter),
        Self::Node(NodeFunction::Attach),
        Self::ChunkCompressionStats,
        Self::HypertableCompressionStats,
        Self::HypertableDetailedSize,
        Self::ChunksDetailedSize,
    ];

    pub fn find(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|function| function.name() == name)
    }

    pub(crate) fn tells_sizes(self) -> bool {
        matches!(
            self,
            Self::ChunkCompressionStats
                | Self::HypertableCompressionStats
                | Self::HypertableDetailedSize
                | Self::ChunksDetailedSize
        )
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::ShowChunks => "show_chunks",
            Self::DropChunks => "drop_chunks",
            Self::ShowTablespaces => "show_tablespaces",
            Self::AlterJob => "alter_job",
            Self::Node(NodeFunction::Add) => "add_data_node",
            Self::Node(NodeFunction::Alter) => "alter_data_node",
            Self::Node(NodeFunction::Attach) => "attach_data_node",
            Self::ChunkCompressionStats => "chunk_compression_stats",
            Self::HypertableCompressionStats => "hypertable_compression_stats",
            Self::HypertableDetailedSize => "hypertable_detailed_size",
            Self::ChunksDetailedSize => "chunks_detailed_size",
        }
    }

    /// The function's columns, as TimescaleDB declares them.
    pub fn schema(self) -> SchemaRef {
        use SqlType::{Int8, Text};
        const BEFORE: [&str; 4] = [
            "before_compression_table_bytes",
            "before_compression_index_bytes",
            "before_compression_toast_bytes",
            "before_compression_total_bytes",
        ];
        const AFTER: [&str; 4] = [
            "after_compression_table_bytes",
            "after_compression_index_bytes",
            "after_compression_toast_bytes",
            "after_compression_total_bytes",
        ];
        const BYTES: [&str; 4] = ["table_bytes", "index_bytes", "toast_bytes", "total_bytes"];
        let of = |names: &[&'static str], sql_type: SqlType| -> Vec<(&'static str, SqlType)> {
            names.iter().map(|name| (*name, sql_type.clone())).collect()
        };
        let columns = match self {
            Self::ShowChunks | Self::DropChunks | Self::ShowTablespaces => of(&[self.name()], Text),
            Self::AlterJob => alter_job_columns(),
            Self::Node(function) => function.columns(),
            Self::ChunkCompressionStats => [
                of(&["chunk_schema", "chunk_name", "compression_status"], Text),
                of(&BEFORE, Int8),
                of(&AFTER, Int8),
                of(&["node_name"], Text),
            ]
            .concat(),
            Self::HypertableCompressionStats => [
                of(&["total_chunks", "number_compressed_chunks"], Int8),
                of(&BEFORE, Int8),
                of(&AFTER, Int8),
                of(&["node_name"], Text),
            ]
            .concat(),
            Self::HypertableDetailedSize => [of(&BYTES, Int8), of(&["node_name"], Text)].concat(),
            Self::ChunksDetailedSize => {
                [of(&["chunk_schema", "chunk_name"], Text), of(&BYTES, Int8), of(&["node_name"], Text)].concat()
            }
        };
        row_schema(&columns)
    }
}

/// The columns that `alter_job` returns.
pub fn alter_job_columns() -> Vec<(&'static str, SqlType)> {
    vec![
        ("job_id", SqlType::Int4),
        ("schedule_interval", SqlType::Interval),
        ("max_runtime", SqlType::Interval),
        ("max_retries", SqlType::Int4),
        ("retry_period", SqlType::Interval),
        ("scheduled", SqlType::Bool),
        ("config", SqlType::Jsonb),
        ("next_start", SqlType::Timestamptz),
        ("check_config", SqlType::Text),
        ("fixed_schedule", SqlType::Bool),
        ("initial_start", SqlType::Timestamptz),
        ("timezone", SqlType::Text),
    ]
}
