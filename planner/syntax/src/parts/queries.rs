//! A query, and the clauses of cursors, PREPARE and EXPLAIN.

use std::sync::{Arc, OnceLock};

use sqlparser::ast::{self, DataType};

use crate::fingerprint::Fingerprint;
use crate::tokens::TokenCursor;

/// A query as text, with its syntax tree. The text is parsed only when the tree is needed. A query with a cached plan
/// never needs it.
#[derive(Clone, Debug)]
pub struct QueryStatement {
    /// The text, split into shape and constants. `None` if the text has no shape; such a query is planned each time.
    fingerprint: Option<Arc<Fingerprint>>,
    pub tree: Arc<OnceLock<Arc<ast::Query>>>,
}

impl QueryStatement {
    /// `tree` must have been parsed from the tokens that the cursor has left.
    pub(crate) fn read(cursor: &TokenCursor, tree: Arc<ast::Query>) -> Self {
        Self { fingerprint: Fingerprint::of_query_tokens(cursor).map(Arc::new), tree: Arc::new(OnceLock::from(tree)) }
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
pub struct DeclareCursor {
    pub name: String,
    /// SCROLL or NO SCROLL; `None` if the statement says neither.
    pub scrolls: Option<bool>,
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

#[derive(Debug)]
pub struct PreparedBody {
    /// The declared type of each parameter; `None` for one that needs no cast.
    pub user_types: Vec<Option<DataType>>,
    pub(crate) tree: ast::Statement,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ExplainOptions {
    pub analyze: bool,
    pub verbose: bool,
    pub costs: bool,
    pub timing: bool,
    pub summary: bool,
    pub buffers: bool,
    pub settings: bool,
    pub format: ExplainFormat,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExplainFormat {
    Text,
    Json,
    Yaml,
    Xml,
}
