//! The statements that a session can execute. Queries and expressions are stored as sqlparser's trees, since they are
//! planned later. Everything else is parsed completely.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use meridian_pgtypes::copy::CopyOptions;
use meridian_planner_base::copy_file::CopyFile;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::notifications::ListenChange;
use meridian_proto::constraint::Generated;
use meridian_proto::object::{Sequence, ViewOptions};
use meridian_proto::schema::Column;
use meridian_proto::table_lock::LockMode;
use meridian_proto::{ColumnId, SqlType};
use sqlparser::ast;

use crate::fingerprint::Fingerprint;
use crate::name::QualifiedName;
use crate::routines::statement::{CallStatement, RoutineStatement};
use crate::statements::alter_table::TableAction;
use crate::statements::alter_table::TableChange;
use crate::statements::columns::ColumnValue;
use crate::statements::constraints::WrittenConstraint;
use crate::statements::continuous::ContinuousStatement;
use crate::statements::databases::DatabaseStatement;
use crate::statements::explain::ExplainOptions;
use crate::statements::insert::InsertStatement;
use crate::statements::prepare::PreparedBody;
use crate::statements::roles::{RoleSpec, RoleStatement};
use crate::statements::sequences::SequenceChange;
use crate::statements::writes::WriteStatement;

/// One statement of a client.
#[derive(Clone, Debug)]
pub enum Statement {
    /// SELECT, VALUES, TABLE, WITH.
    Query(QueryStatement),
    /// SELECT ... FOR UPDATE, FOR SHARE
    LockingQuery(Arc<WriteStatement>),
    Insert(Arc<InsertStatement>),
    /// UPDATE, DELETE.
    Change(Arc<WriteStatement>),
    Merge(Arc<WriteStatement>),
    /// A statement with parts that write or lock rows, such as `WITH gone AS (DELETE ...)`.
    Steps(Arc<WriteStatement>),
    Truncate {
        names: Vec<QualifiedName>,
        /// The names that follow ONLY.
        only: Vec<QualifiedName>,
        cascade: bool,
        /// RESTART IDENTITY
        restarts: bool,
    },
    CopyFrom(Arc<CopyFrom>),
    CopyTo(Arc<CopyTo>),
    CreateTable(Arc<CreateTable>),
    CreateTableAs(Arc<CreateTableAs>),
    /// CREATE MATERIALIZED VIEW, other than of a continuous aggregate.
    CreateMaterialized(Arc<CreateTableAs>),
    RefreshMaterialized {
        name: QualifiedName,
        has_rows: bool,
    },
    DropTable {
        names: Vec<QualifiedName>,
        if_exists: bool,
        /// Whether foreign keys that refer to the tables are dropped, too.
        cascade: bool,
    },
    CreateHypertable(Arc<HypertableCall>),
    ChangeSpace(Arc<SpaceCall>),
    Continuous(Arc<ContinuousStatement>),
    /// `SET (timescaledb.compress ...)`.
    AlterCompression(Arc<AlterCompression>),
    /// Every other ALTER TABLE, and CREATE INDEX.
    AlterTable(Arc<TableChange>),
    CreateObject(Arc<CreateObject>),
    DropObjects(Arc<DropObjects>),
    AlterObject(Arc<AlterObject>),
    /// COMMENT ON. An empty text removes the comment.
    Comment {
        on: CommentTarget,
        text: String,
    },
    /// Roles, owners and privileges.
    Role(Arc<RoleStatement>),
    Database(Arc<DatabaseStatement>),
    /// CALL of a procedure, as the query that calls it as a function.
    /// The call as it is written follows, since a user's procedure may have the same name.
    Call(Arc<ast::Query>, Arc<CallStatement>),
    /// DO, CALL of a user's procedure, and definitions of routines and triggers.
    Routine(Arc<RoutineStatement>),
    Begin {
        modes: TransactionModes,
        /// Whether the statement was written as START TRANSACTION. The command tag repeats that.
        start: bool,
    },
    Commit {
        chain: bool,
    },
    Rollback {
        chain: bool,
    },
    Savepoint {
        name: String,
    },
    RollbackTo {
        name: String,
    },
    Release {
        name: String,
    },
    /// SET TRANSACTION SNAPSHOT
    ImportSnapshot {
        id: String,
    },
    SetTransaction {
        modes: TransactionModes,
        session: bool,
    },
    Set {
        name: String,
        value: SetValue,
        local: bool,
    },
    Show {
        name: String,
    },
    ShowAll,
    /// VACUUM or ANALYZE, with each table that it names and a query of the named columns.
    Vacuum {
        tag: &'static str,
        queries: Vec<(QualifiedName, Arc<ast::Query>)>,
    },
    /// Resets one parameter, or all for `None`.
    Reset {
        name: Option<String>,
    },
    DiscardAll,
    DiscardTemporary,
    /// LISTEN, UNLISTEN.
    Listen(ListenChange),
    Notify {
        channel: String,
        payload: String,
    },
    /// A statement that only returns its tag: the state that it would end or change does not exist here.
    Nothing {
        tag: &'static str,
    },
    /// Options of `timescaledb_fdw`, such as its reference tables.
    AlterWrapper,
    /// SET CONSTRAINTS; without names, ALL.
    SetConstraints {
        names: Vec<QualifiedName>,
        defers: bool,
    },
    LockTables(LockTables),
    CreateExtension {
        name: String,
        if_not_exists: bool,
        schema: Option<String>,
    },
    DropExtensions {
        names: Vec<String>,
        if_exists: bool,
    },
    Declare(Arc<DeclareCursor>),
    Fetch {
        name: String,
        direction: CursorDirection,
        /// Whether the statement is MOVE, which counts the rows instead of sending them.
        moves: bool,
    },
    /// Closes one cursor, or all for `None`.
    CloseCursor {
        name: Option<String>,
    },
    Prepare {
        name: String,
        types: Vec<SqlType>,
        statement: Box<Statement>,
        /// `None` unless a parameter has a type that only the catalog knows.
        body: Option<Arc<PreparedBody>>,
    },
    Execute {
        name: String,
        arguments: Vec<ast::Expr>,
    },
    /// Removes one prepared statement, or all for `None`.
    Deallocate {
        name: Option<String>,
    },
    Explain {
        options: ExplainOptions,
        statement: Box<Statement>,
    },
    /// A statement that was parsed, but fails with this error when it is executed.
    Rejected(SqlError),
}

#[derive(Clone, Debug)]
pub struct LockTables {
    pub names: Vec<QualifiedName>,
    pub mode: LockMode,
    /// False for NOWAIT.
    pub waits: bool,
}

/// A query as text, with its syntax tree. The text is parsed only when the tree is needed. A query with a cached plan
/// never needs it.
#[derive(Clone, Debug)]
pub struct QueryStatement {
    /// The text, split into shape and constants. `None` if the text has no shape; such a query is planned each time.
    fingerprint: Option<Arc<Fingerprint>>,
    pub tree: Arc<OnceLock<Arc<ast::Query>>>,
}

impl QueryStatement {
    /// `text` must be the text of this query alone.
    pub(crate) fn read(text: &str, tree: Arc<ast::Query>) -> Self {
        Self { fingerprint: Fingerprint::of(text).map(Arc::new), tree: Arc::new(OnceLock::from(tree)) }
    }

    /// A query that has no text of its own.
    pub fn of_tree(tree: Arc<ast::Query>) -> Self {
        Self { fingerprint: None, tree: Arc::new(OnceLock::from(tree)) }
    }

    /// A query whose text was not parsed. A query of the same shape must have been parsed before, which proves the
    /// syntax valid.
    pub fn unread(fingerprint: Fingerprint) -> Self {
        Self { fingerprint: Some(Arc::new(fingerprint)), tree: Arc::default() }
    }

    pub(crate) fn in_scope(&self, key: &str) -> Self {
        let fingerprint = self.fingerprint.as_ref().map(|fingerprint| fingerprint.in_scope(key).into());
        Self { fingerprint, tree: Arc::clone(&self.tree) }
    }

    /// The syntax tree, if the text was parsed already.
    pub fn parsed(&self) -> Option<&Arc<ast::Query>> {
        self.tree.get()
    }

    pub fn fingerprint(&self) -> Option<&Arc<Fingerprint>> {
        self.fingerprint.as_ref()
    }
}

#[derive(Clone, Debug)]
pub struct CopyFrom {
    pub table: QualifiedName,
    pub columns: Vec<String>,
    pub options: CopyOptions,
    pub file: CopyFile,
    /// The condition of WHERE. Rows for which it is not true are skipped.
    pub condition: Option<Arc<ast::Expr>>,
}

#[derive(Clone, Debug)]
pub struct CopyTo {
    pub source: CopySource,
    pub file: CopyFile,
    pub options: CopyOptions,
}

#[derive(Clone, Debug)]
pub enum CopySource {
    Query(Arc<ast::Query>),
    /// A statement that writes, and returns rows.
    Write(Box<Statement>),
}

impl CopyTo {
    pub fn writes(&self) -> bool {
        matches!(self.source, CopySource::Write(_))
    }
}

/// CREATE TABLE AS and SELECT INTO.
#[derive(Clone, Debug)]
pub struct CreateTableAs {
    pub table: QualifiedName,
    /// Names of the columns; empty for those of the query.
    pub columns: Vec<String>,
    pub query: Arc<ast::Query>,
    pub has_rows: bool,
    pub on_commit: OnCommit,
    pub if_not_exists: bool,
}

#[derive(Clone, Debug, Default)]
pub struct CreateTable {
    pub table: QualifiedName,
    pub columns: Vec<Column>,
    pub constraints: Vec<WrittenConstraint>,
    /// Defaults and generation expressions, by the name of their column.
    pub values: Vec<(String, ColumnValue)>,
    /// Sequences of the columns, with the ids that the columns will get.
    pub sequences: Vec<(ColumnId, Sequence, Option<String>)>,
    /// The identity columns.
    pub generated: Vec<Generated>,
    /// Names of the types that are not built in, by the position of their column.
    pub user_types: Vec<(usize, QualifiedName)>,
    /// The table whose columns come first.
    pub like: Option<LikeClause>,
    /// The WITH options of a hypertable; empty for a plain table.
    pub options: BTreeMap<String, String>,
    pub on_commit: OnCommit,
    pub if_not_exists: bool,
}

/// The effect of a commit on a temporary table.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum OnCommit {
    #[default]
    PreserveRows,
    DeleteRows,
    Drop,
}

/// `LIKE table INCLUDING ...`
#[derive(Clone, Debug)]
pub struct LikeClause {
    pub table: QualifiedName,
    /// Options such as `defaults` or `all` in their order, each with whether it is included.
    pub options: Vec<(String, bool)>,
}

impl LikeClause {
    pub fn includes(&self, what: &str) -> bool {
        self.options.iter().rev().find(|(option, _)| option == what || option == "all").is_some_and(|(_, is_on)| *is_on)
    }
}

/// ALTER VIEW, SEQUENCE, TYPE or INDEX.
#[derive(Clone, Debug)]
pub struct AlterObject {
    pub kind: SchemaObjectKind,
    pub name: QualifiedName,
    pub if_exists: bool,
    pub change: ObjectChange,
}

#[derive(Clone, Debug)]
pub enum ObjectChange {
    Rename(String),
    Own(RoleSpec),
    /// Storage parameters or the tablespace of an index, which have no effect.
    Tune,
    Sequence(SequenceChange),
    /// A change of a domain, as one of its column.
    Domain(Vec<TableAction>),
    /// Changes of a composite type's attributes, as those of columns.
    Attributes(Vec<TableAction>),
    /// SET SCHEMA
    Move(String),
    ViewOptions(Vec<OptionChange>),
    AddLabel {
        label: String,
        if_not_exists: bool,
        /// The neighbour, and whether the new label comes after it.
        beside: Option<(String, bool)>,
    },
}

/// One option of a view in SET or RESET.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OptionChange {
    pub name: String,
    /// The checked value; `None` for RESET.
    pub value: Option<String>,
}

#[derive(Clone, Debug)]
pub enum CommentTarget {
    Table(QualifiedName),
    Object(SchemaObjectKind, QualifiedName),
    Column(QualifiedName, String),
    Constraint(QualifiedName, String),
    Policy(QualifiedName, String),
    Materialized(QualifiedName),
    Database(String),
}

/// CREATE VIEW, SEQUENCE or SCHEMA.
#[derive(Clone, Debug)]
pub struct CreateObject {
    pub name: QualifiedName,
    pub kind: NewObject,
    pub replaces: bool,
    pub if_not_exists: bool,
}

#[derive(Clone, Debug)]
pub enum NewObject {
    /// A view. `columns` is empty if the names are those of the query.
    View {
        query: Arc<ast::Query>,
        columns: Vec<String>,
        options: ViewOptions,
    },
    Sequence {
        sequence: Sequence,
        owner: Option<(QualifiedName, String)>,
    },
    Schema {
        owner: Option<RoleSpec>,
    },
    Enum(Vec<String>),
    /// A domain, as a table with one column.
    Domain(Box<CreateTable>),
    /// A composite type, as a table with its attributes for columns.
    Composite(Box<CreateTable>),
}

/// DROP VIEW, SEQUENCE, SCHEMA or INDEX.
#[derive(Clone, Debug)]
pub struct DropObjects {
    pub kind: SchemaObjectKind,
    pub names: Vec<QualifiedName>,
    pub if_exists: bool,
    pub cascade: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SchemaObjectKind {
    View,
    Sequence,
    Schema,
    Index,
    Type,
    Domain,
    Function,
    Trigger,
}

impl SchemaObjectKind {
    /// The word for this kind of object in statements and messages.
    #[must_use]
    pub fn word(self) -> &'static str {
        match self {
            Self::View => "view",
            Self::Sequence => "sequence",
            Self::Schema => "schema",
            Self::Index => "index",
            Self::Type => "type",
            Self::Domain => "domain",
            Self::Function => "function",
            Self::Trigger => "trigger",
        }
    }

    #[must_use]
    pub fn parse(word: &str) -> Option<Self> {
        [Self::View, Self::Sequence, Self::Schema, Self::Index, Self::Type, Self::Domain]
            .into_iter()
            .find(|kind| kind.word() == word)
    }
}

/// `ALTER TABLE ... SET (timescaledb.compress ...)`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AlterCompression {
    pub table: QualifiedName,
    pub if_exists: bool,
    pub options: CompressionOptions,
}

/// TimescaleDB's options of a hypertable, as written. An option that is `None` stays as it is.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CompressionOptions {
    pub compress: Option<bool>,
    pub segment_by: Option<String>,
    pub order_by: Option<String>,
    /// The columns of `sparse_index`.
    pub indexed: Option<Vec<String>>,
    pub is_direct: Option<bool>,
    pub chunk_interval: Option<ChunkInterval>,
    /// Whether this is a RESET, which does not enable compression.
    pub is_reset: bool,
}

/// A call of `create_hypertable` or `create_distributed_hypertable`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HypertableCall {
    /// Name of the called function.
    pub function: &'static str,
    /// Whether the call has the form with `by_range`, which returns only (hypertable_id, created).
    pub generalized: bool,
    pub table: QualifiedName,
    pub time_column: String,
    /// Columns for partitioning by hash, each with its number of partitions if that was given.
    pub space: Vec<(String, Option<u32>)>,
    pub interval: Option<ChunkInterval>,
    pub replication_factor: Option<i64>,
    pub data_nodes: Vec<String>,
    pub if_not_exists: bool,
    pub migrate_data: bool,
    pub create_default_indexes: bool,
}

/// A call of `add_dimension` or `set_number_partitions`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SpaceCall {
    pub function: &'static str,
    /// Whether the call has the form with `by_hash` or `by_range`, which returns only (dimension_id, created).
    pub generalized: bool,
    pub table: QualifiedName,
    /// Column of the new dimension; `None` for `set_number_partitions`.
    pub added: Option<String>,
    /// Dimension that gets another number of partitions; `None` for the only one.
    pub dimension: Option<String>,
    pub partitioning: DimensionMethod,
    pub if_not_exists: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DimensionMethod {
    /// Number of partitions.
    Hash(u32),
    Range(ChunkInterval),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChunkInterval {
    /// An INTERVAL, in microseconds.
    Us(i64),
    /// An integer: microseconds for a timestamp dimension, the column's own units for an integer dimension.
    Integer(i64),
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TransactionModes {
    pub isolation: Option<SqlIsolation>,
    pub read_only: Option<bool>,
    /// Text of AS OF SYSTEM TIME: a timestamp, an interval, or the name of a restore point.
    pub as_of: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SqlIsolation {
    ReadUncommitted,
    ReadCommitted,
    RepeatableRead,
    Serializable,
}

impl SqlIsolation {
    /// The name that `SHOW transaction_isolation` prints.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::ReadUncommitted => "read uncommitted",
            Self::ReadCommitted => "read committed",
            Self::RepeatableRead => "repeatable read",
            Self::Serializable => "serializable",
        }
    }

    #[must_use]
    pub fn parse(name: &str) -> Option<Self> {
        [Self::ReadUncommitted, Self::ReadCommitted, Self::RepeatableRead, Self::Serializable]
            .into_iter()
            .find(|level| level.name().eq_ignore_ascii_case(name.trim()))
    }

    /// Whether all statements of a transaction read its first snapshot.
    #[must_use]
    pub fn keeps_snapshot(self) -> bool {
        matches!(self, Self::RepeatableRead | Self::Serializable)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SetValue {
    Default,
    Value(String),
}

#[derive(Clone, Debug)]
pub struct DeclareCursor {
    pub name: String,
    /// Whether the cursor can move backwards.
    pub scrolls: bool,
    /// Whether the cursor outlives its transaction.
    pub holds: bool,
    pub query: QueryStatement,
}

/// The movement of a cursor, which determines the rows that it returns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CursorDirection {
    /// Moves by that number of rows, and returns all of them. Negative numbers move backwards.
    Forward(i64),
    /// Moves to the row with that number, and returns it. Negative numbers count from the end.
    Absolute(i64),
    /// Moves to the row at that distance, and returns it.
    Relative(i64),
}
