//! The interpreter, and all that it asks of a session.

use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::datatypes::SchemaRef;
use datafusion::execution::memory_pool::MemoryReservation;
use datafusion::scalar::ScalarValue;
use futures::future::BoxFuture;
use meridian_pgtypes::FormatSettings;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::{SqlNotice, StatementOutcome};
use meridian_planner_binder::variables::{StatementVariables, VariableScope};
use meridian_planner_catalog::routines::callee::ResolvedRoutine;
use meridian_planner_catalog::routines::datum::Datum;
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_planner_catalog::transition_tables::TransitionTables;
use meridian_planner_logical::plan::StatementPlanner;
use meridian_planner_syntax::grammar::SqlGrammar;
use meridian_planner_syntax::routines::statement::CallStatement;
use meridian_planner_syntax::statement::Statement;

use crate::cache::{RecentStatements, RoutineBody, RoutineCache};
use crate::deferred_writes::{DeferredWrites, HeldRows};
use crate::row_copies::RowCopies;
pub use crate::row_write::JoinableWrite;

/// Free stack for each statement of a routine. The limits of statements are made for the 128 MiB of a node's threads.
const STACK_BYTES_MIN: usize = 112 << 20;

pub type SqlFuture<'a, T> = BoxFuture<'a, Result<T, SqlError>>;

pub struct RoutineInterpreter<'e> {
    /// [`Self::settle`] must come before anything that this runs or shows.
    pub(crate) executor: Box<dyn StatementExecutor + 'e>,
    pub(crate) recent: RecentStatements,
    /// The routine that was called last, with its body.
    pub(crate) last_called: Option<(Arc<ResolvedRoutine>, Arc<RoutineBody>)>,
    /// The routine whose role and settings are in force. They may stay so from one call to the next.
    pub(crate) entered: Option<Arc<ResolvedRoutine>>,
    pub(crate) copies: RowCopies,
    pub(crate) deferred: DeferredWrites,
    pub(crate) held: HeldRows,
    /// Whether the running call has done anything that may change the session.
    pub(crate) has_settled: bool,
    /// Whether a deferred write has failed. Its error has its own context, and no handler can catch it.
    pub(crate) has_failed_write: bool,
    /// The levels of triggers that were left since the deferred writes were passed.
    pub(crate) left_trigger_depth: i32,
    /// Whether the last trigger's function was STABLE or IMMUTABLE.
    pub(crate) is_trigger_stable: bool,
    /// The transition tables of the last trigger.
    pub(crate) transition_tables: TransitionTables,
    /// Number of running blocks with handlers.
    pub(crate) guard_depth: usize,
    /// Number of lists of statements that have been begun.
    pub(crate) list_count: usize,
}

/// Runs the SQL of routines, within the transaction of the calling statement.
pub trait StatementExecutor: Send {
    /// The cache for the current role and settings.
    fn cache(&mut self) -> &mut RoutineCache;

    fn catalog(&self) -> StatementCatalog;

    fn planning<'a>(&'a self, catalog: &'a StatementCatalog) -> StatementPlanner<'a>;

    fn format(&self) -> FormatSettings;

    /// A new reservation within the memory of statements.
    fn memory(&self) -> MemoryReservation;

    fn check_canceled(&self) -> Result<(), SqlError>;

    fn notify(&self, notice: SqlNotice) -> Result<(), SqlError>;

    fn parse(&self, text: &str, grammar: SqlGrammar) -> Result<Vec<Statement>, SqlError>;

    fn execute<'a>(&'a mut self, statement: NestedStatement<'a>) -> SqlFuture<'a, StatementOutcome>;

    /// Like [`Self::execute`], for a query of which only `count` rows are read.
    fn execute_first<'a>(&'a mut self, query: NestedStatement<'a>, count: usize) -> SqlFuture<'a, StatementOutcome>;

    /// `None` if each execution of a write must run by itself. `schema` has the types of the variables.
    fn describe_write(
        &mut self,
        statement: &Statement,
        variables: &StatementVariables,
        schema: &SchemaRef,
    ) -> Option<JoinableWrite>;

    /// Runs all executions of a write of [`Self::describe_write`]. Returns false if none has run, as after an
    /// error that one of them would raise too.
    fn write_joined<'a>(&'a mut self, executions: &'a JoinedExecutions<'a>) -> SqlFuture<'a, bool>;

    /// Starts queries, each with its parameters, at one snapshot.
    fn read_together<'a>(
        &'a mut self,
        queries: &'a [(Statement, Vec<ScalarValue>)],
    ) -> SqlFuture<'a, Vec<StatementOutcome>>;

    /// Changes the value of `pg_trigger_depth`.
    fn add_trigger_depth(&mut self, change: i32);

    /// Lets the queries of a trigger see the rows as its statement does, without that statement's own changes.
    fn read_as_firing_statement(&mut self, is_on: bool);

    /// Lets the statements of a trigger name these tables. The routines that they call cannot.
    fn show_transition_tables(&mut self, tables: TransitionTables);

    /// Returns the cursor's name. [`Self::execute`] fetches from it and closes it.
    fn open_cursor<'a>(&'a mut self, query: NestedStatement<'a>, options: CursorOptions) -> SqlFuture<'a, String>;

    fn call<'a>(
        &'a mut self,
        call: &'a CallStatement,
        variables: &'a VariableValues,
    ) -> SqlFuture<'a, Vec<ProcedureOutput>>;

    /// Runs a routine that the gateway implements itself, and returns its rows.
    fn call_internal<'a>(
        &'a mut self,
        callee: &'a ResolvedRoutine,
        arguments: Vec<Datum>,
    ) -> SqlFuture<'a, Vec<Vec<Datum>>>;

    /// Begins a block. If that succeeds, [`Self::leave`] must follow.
    fn enter<'a>(&'a mut self, block: BlockKind<'a>) -> SqlFuture<'a, ()>;

    fn leave(&mut self, end: BlockEnd) -> SqlFuture<'_, ()>;

    /// COMMIT or ROLLBACK, and the start of the next transaction.
    fn end_transaction(&mut self, commits: bool) -> SqlFuture<'_, ()>;
}

#[derive(Clone, Copy)]
pub struct NestedStatement<'a> {
    pub statement: &'a Statement,
    /// The statement as the audit log shows it.
    pub text: &'a str,
    pub variables: &'a VariableValues,
}

#[derive(Default)]
pub struct VariableValues {
    pub scope: Option<Arc<dyn VariableScope>>,
    pub parameters: Vec<ScalarValue>,
}

pub struct JoinedExecutions<'a> {
    pub statement: &'a Statement,
    pub variables: StatementVariables,
    /// The values of the variables, with a row for each execution.
    pub values: RecordBatch,
}

pub struct CursorOptions {
    /// `None` for a name that the session chooses.
    pub name: Option<String>,
    pub scrolls: bool,
    /// Whether the cursor belongs to a FOR loop, and so outlasts a COMMIT within that loop.
    pub is_pinned: bool,
}

pub struct ProcedureOutput {
    /// Position of the parameter's argument in the CALL; `None` if it has none.
    pub argument: Option<usize>,
    pub value: Datum,
}

#[derive(Clone, Copy)]
pub enum BlockKind<'a> {
    /// A block with EXCEPTION.
    Subtransaction,
    /// The body of a routine that has a role or settings of its own.
    Routine(&'a ResolvedRoutine),
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum BlockEnd {
    Succeeded,
    Failed,
    /// A handler has caught an error, so the block's changes are undone.
    Caught,
}

impl<'e> RoutineInterpreter<'e> {
    pub fn new(executor: impl StatementExecutor + 'e) -> Self {
        Self {
            executor: Box::new(executor),
            recent: RecentStatements::default(),
            last_called: None,
            entered: None,
            copies: RowCopies::default(),
            deferred: DeferredWrites::default(),
            held: HeldRows::default(),
            has_settled: false,
            has_failed_write: false,
            left_trigger_depth: 0,
            is_trigger_stable: false,
            transition_tables: None,
            guard_depth: 0,
            list_count: 0,
        }
    }
}

/// Polls a future on a new stack when nested routines have used much of the current one.
pub fn with_stack<'a, T: 'a>(mut work: BoxFuture<'a, T>) -> BoxFuture<'a, T> {
    Box::pin(std::future::poll_fn(move |context| {
        stacker::maybe_grow(STACK_BYTES_MIN, 2 * STACK_BYTES_MIN, || work.as_mut().poll(context))
    }))
}
