//! The compiled actions for a new row whose key exists: ON CONFLICT, or the merge of points.

use std::sync::Arc;

use meridian_planner_base::environment::StatementEnvironment;
use meridian_planner_base::error::SqlError;
use meridian_planner_binder::output::OutputQuery;
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_planner_logical::spool::StoredRows;

use super::compiled_conflict::ConflictValues;
use super::policies::{PolicyChecker, PolicyChecks};
use super::rows::RowMaker;

/// A compiled ON CONFLICT clause.
pub struct CompiledUpsert {
    /// Names of the keys whose conflicts the clause handles.
    pub arbiters: Vec<String>,
    pub update: Option<UpsertUpdate>,
    pub policies: PolicyChecker,
}

pub struct UpsertUpdate {
    /// Positions of the changed columns.
    pub given: Vec<usize>,
    pub values: UpsertSource,
    pub has_condition: bool,
    pub visible: PolicyChecks,
    pub maker: RowMaker,
}

pub enum UpsertSource {
    Compiled(ConflictValues),
    /// For a clause with subqueries.
    Queried(Box<UpsertQuery>),
}

pub struct UpsertQuery {
    pub rows: OutputQuery,
    /// The statement's catalog, with its snapshot and its role.
    pub catalog: StatementCatalog,
    pub environment: Arc<StatementEnvironment>,
    pub stored: StoredRows,
}

impl CompiledUpsert {
    pub fn changes_rows(&self) -> bool {
        self.update.is_some()
    }
}

/// The rules for merging a statement's rows into stored ones.
#[derive(Default)]
pub struct PointMerge {
    /// Positions of the columns in which the rows of one point agree.
    pub identity: Vec<usize>,
    /// Positions of the columns that a later row of a point sets.
    pub fields: Vec<usize>,
    /// Whether the role may change stored rows.
    pub may_update: bool,
    /// The policies of SELECT. A point that meets a hidden row is rejected, whether or not their values are equal.
    pub visible: PolicyChecks,
    pub update_policies: PolicyChecker,
    /// Rows of the last batch that have the key of another point, or would make a change that is not allowed.
    pub rejected: Vec<(usize, SqlError)>,
}
