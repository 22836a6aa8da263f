//! The statements that a session can execute. Queries and expressions are stored as sqlparser's trees, since they are
//! planned later. Everything else is parsed completely.
//!
//! The tree of PL/pgSQL is mutually recursive with [`Statement`]: DO holds a [`PlProgram`], which holds statements.

use std::sync::{Arc, OnceLock};

use meridian_pgtypes::copy::CopyOptions;
use meridian_planner_base::copy_file::CopyFile;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::notifications::ListenChange;
use meridian_proto::SqlType;
use meridian_proto::table_lock::LockMode;
use sqlparser::ast;

use crate::grammar::SqlGrammar;
use crate::name::QualifiedName;
use crate::parts::continuous::ContinuousStatement;
use crate::parts::databases::DatabaseStatement;
pub use crate::parts::hypertables::{
    AlterCompression, ChunkInterval, CompressionOptions, DimensionMethod, HypertableCall, SpaceCall,
};
pub use crate::parts::objects::{
    AlterObject, CollationSource, CommentTarget, CreateObject, DropObjects, NewObject, ObjectChange, SchemaObjectKind,
};
pub use crate::parts::queries::{CursorDirection, DeclareCursor, QueryStatement};
use crate::parts::queries::{ExplainOptions, PreparedBody};
use crate::parts::roles::RoleStatement;
use crate::parts::routines::{CallStatement, RoutineDdl};
pub use crate::parts::settings::{SetValue, SqlIsolation, TransactionModes};
pub use crate::parts::table_changes::OptionChange;
use crate::parts::table_changes::TableChange;
pub use crate::parts::tables::{CreateTable, CreateTableAs, ExecuteStatement, LikeClause, OnCommit};
use crate::parts::writes::{InsertStatement, WriteStatement};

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
        /// False with `SKIP_LOCKED`.
        waits: bool,
    },
    /// Resets one parameter, or all for `None`.
    Reset {
        name: Option<String>,
    },
    DiscardAll,
    DiscardSequences,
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
    Reindex(Box<ReindexStatement>),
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
    Execute(Arc<ExecuteStatement>),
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

#[derive(Clone, Debug)]
pub struct ReindexStatement {
    pub target: ReindexTarget,
    pub is_concurrent: bool,
}

#[derive(Clone, Debug)]
pub enum ReindexTarget {
    /// A table, with a query that names it.
    Table(QualifiedName, Arc<ast::Query>),
    Index(QualifiedName),
    Schema(String),
    Database(Option<String>),
    /// The system catalogs of a database.
    System(Option<String>),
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
    /// The columns of a relation that COPY FROM takes, which are all but the generated ones.
    Table(QualifiedName),
    Query(Arc<ast::Query>),
    /// A statement that writes, and returns rows.
    Write(Box<Statement>),
}

impl CopyTo {
    pub fn writes(&self) -> bool {
        matches!(self.source, CopySource::Write(_))
    }
}

#[derive(Debug)]
pub enum RoutineStatement {
    Do(PlProgram),
    Call(CallStatement),
    /// `CALL run_job(id)`
    RunJob(CallStatement),
    Define {
        tag: String,
        change: Box<RoutineDdl>,
    },
}

#[derive(Debug, Default)]
pub struct PlProgram {
    pub on_conflict: OnConflict,
    pub block: PlBlock,
    /// Whether a FETCH or MOVE may go back. Cursors then keep their rows, unless they are declared NO SCROLL.
    pub moves_backward: bool,
    /// Whether the program may read FOUND or ROW_COUNT.
    pub reads_counts: bool,
}

/// The meaning of a name that is both a variable and a column.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum OnConflict {
    #[default]
    Error,
    Variable,
    Column,
}

/// A statement of SQL. An expression is the SELECT that computes it.
#[derive(Debug)]
pub struct EmbeddedSql {
    /// Key of the statement in caches.
    pub id: u64,
    pub text: String,
    /// The grammar that was active when the statement was made.
    pub grammar: SqlGrammar,
    pub(crate) parsed: OnceLock<Box<ParsedSql>>,
}

#[derive(Debug)]
pub struct ParsedSql {
    /// Only the text of an EXECUTE can have several.
    pub statements: Vec<Statement>,
    /// The dotted names, each of which may begin with a variable.
    pub names: Vec<Vec<String>>,
}

#[derive(Debug, Default)]
pub struct PlBlock {
    pub label: Option<String>,
    pub declarations: Vec<PlDeclaration>,
    pub body: Vec<PlLine>,
    pub handlers: Vec<ExceptionHandler>,
}

#[derive(Debug)]
pub enum PlDeclaration {
    Variable {
        name: String,
        type_name: String,
        collation: Option<QualifiedName>,
        is_constant: bool,
        not_null: bool,
        value: Option<EmbeddedSql>,
    },
    Alias {
        name: String,
        target: PlTarget,
    },
    Cursor {
        name: String,
        definition: Arc<CursorDefinition>,
    },
}

/// The declaration of a bound cursor.
#[derive(Debug)]
pub struct CursorDefinition {
    pub scrolls: Option<bool>,
    /// Names and types.
    pub parameters: Vec<(String, String)>,
    pub query: EmbeddedSql,
}

#[derive(Debug)]
pub struct OpenCursor {
    pub variable: PlTarget,
    pub scrolls: Option<bool>,
    pub query: CursorQuery,
}

#[derive(Debug)]
pub enum CursorQuery {
    /// The arguments have the order of the parameters.
    Bound(Arc<CursorDefinition>, Vec<EmbeddedSql>),
    Unbound(PlQuery),
}

#[derive(Debug)]
pub enum CursorMotion {
    Fixed(CursorDirection),
    Counted(fn(i64) -> CursorDirection, EmbeddedSql),
}

#[derive(Debug)]
pub struct ExceptionHandler {
    /// SQLSTATEs and their classes; `None` for OTHERS.
    pub conditions: Vec<Option<String>>,
    pub body: Vec<PlLine>,
}

#[derive(Debug)]
pub struct PlLine {
    pub number: u64,
    pub step: PlStatement,
}

/// The parts of a name such as `label.record.field`.
pub type PlTarget = Vec<String>;

#[derive(Debug)]
pub enum PlStatement {
    Block(PlBlock),
    Assign {
        target: PlTarget,
        index: Option<EmbeddedSql>,
        /// With an index: the target's whole new value, for a target that is no array.
        whole: Option<EmbeddedSql>,
        value: EmbeddedSql,
    },
    /// IF and CASE. Conditions name the subject as `program::SUBJECT`. Without `otherwise`, one of them must hold.
    Choose {
        subject: Option<EmbeddedSql>,
        branches: Vec<(EmbeddedSql, Vec<PlLine>)>,
        otherwise: Option<Vec<PlLine>>,
    },
    Loop {
        label: Option<String>,
        over: LoopKind,
        body: Vec<PlLine>,
    },
    /// EXIT and CONTINUE.
    Leave {
        continues: bool,
        label: Option<String>,
        condition: Option<EmbeddedSql>,
    },
    Return(Option<EmbeddedSql>),
    ReturnNext(Option<EmbeddedSql>),
    ReturnQuery(PlQuery),
    Raise(PlRaise),
    /// RAISE without arguments.
    RaiseAgain,
    Assert {
        condition: EmbeddedSql,
        message: Option<EmbeddedSql>,
    },
    Perform(EmbeddedSql),
    Run {
        source: PlQuery,
        into: Option<IntoClause>,
    },
    /// `targets` has an entry for each argument, with its name if it is a plain one.
    Call {
        call: EmbeddedSql,
        targets: Vec<Option<PlTarget>>,
    },
    Open(OpenCursor),
    /// MOVE has no targets.
    Fetch {
        variable: PlTarget,
        motion: CursorMotion,
        targets: Option<Vec<PlTarget>>,
    },
    Close(PlTarget),
    Diagnostics(Vec<(PlTarget, String)>),
    EndTransaction {
        commits: bool,
    },
}

#[derive(Debug)]
pub enum LoopKind {
    While(Option<EmbeddedSql>),
    Range {
        name: String,
        is_reverse: bool,
        from: EmbeddedSql,
        to: EmbeddedSql,
        by: Option<EmbeddedSql>,
    },
    Rows {
        targets: Vec<PlTarget>,
        source: PlQuery,
    },
    /// `slice_depth` is the number of dimensions of each value, or 0 for single elements.
    Elements {
        targets: Vec<PlTarget>,
        slice_depth: usize,
        array: EmbeddedSql,
    },
    Cursor {
        record: String,
        open: OpenCursor,
    },
}

#[derive(Debug)]
pub enum PlQuery {
    Static(EmbeddedSql),
    /// EXECUTE
    Dynamic {
        text: EmbeddedSql,
        using: Vec<EmbeddedSql>,
    },
}

/// INTO
#[derive(Debug)]
pub struct IntoClause {
    pub is_strict: bool,
    pub targets: Vec<PlTarget>,
}

#[derive(Debug)]
pub struct PlRaise {
    pub severity: &'static str,
    /// Name or SQLSTATE of the condition.
    pub condition: Option<String>,
    /// The message, split at the places of the arguments.
    pub message_parts: Vec<String>,
    pub arguments: Vec<EmbeddedSql>,
    pub options: Vec<(String, EmbeddedSql)>,
}
