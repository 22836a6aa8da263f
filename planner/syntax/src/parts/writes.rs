//! Statements that write or lock rows.

use std::ops::Range;
use std::sync::{Arc, OnceLock};

use meridian_proto::SqlType;
use sqlparser::ast::{self, AccessExpr};

use crate::fingerprint::Fingerprint;
use crate::name::QualifiedName;

/// A statement that writes or locks rows, other than a single INSERT.
#[derive(Clone, Debug)]
pub struct WriteStatement {
    pub(crate) tree: OnceLock<Box<ast::Statement>>,
    /// The key of the cached plan.
    pub(crate) fingerprint: Option<Fingerprint>,
    pub has_returning: bool,
    /// Whether the fingerprint's shape is also the key of a cached binding.
    pub(crate) shares_binding: bool,
}

#[derive(Clone, Debug)]
pub struct InsertStatement {
    pub with: Option<ast::With>,
    pub target: WriteTarget,
    pub columns: InsertColumns,
    pub source: InsertSource,
    pub conflict: Option<OnConflict>,
    pub returning: Option<Vec<ast::SelectItem>>,
    /// The statement as it was parsed, from which the source's cached plan is made; `None` for VALUES.
    pub whole: Option<Arc<WriteStatement>>,
    /// The text without the constants of VALUES, which is the key of the cached binding.
    pub shape: Option<String>,
    /// Whether the trees are those of an earlier text, to which their positions refer.
    pub is_from_cache: bool,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct InsertColumns {
    /// Columns in the order of the values; empty for all columns in table order.
    pub listed: Vec<AssignedColumn>,
    /// OVERRIDING SYSTEM VALUE: identity columns take the given values.
    pub overrides: bool,
    /// OVERRIDING USER VALUE: identity columns take their defaults in place of the given values.
    pub discards: bool,
}

#[derive(Clone, Debug)]
pub enum InsertSource {
    /// VALUES with their own WITH clause, or DEFAULT VALUES as one row without cells.
    Values(Arc<ValuesList>, Option<ast::With>),
    Query(Arc<ast::Query>),
}

/// The action for rows whose key exists already.
#[derive(Clone, Debug, PartialEq)]
pub struct OnConflict {
    pub target: ConflictTarget,
    /// `None` for DO NOTHING.
    pub update: Option<ast::DoUpdate>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConflictTarget {
    /// A conflict with any key of the table.
    Any,
    /// The SQL of a key's columns and expressions, and of the WHERE that admits partial keys.
    Parts(Vec<String>, Option<String>),
    Constraint(String),
}

/// The table that a statement writes to.
#[derive(Clone, Debug, PartialEq)]
pub struct WriteTarget {
    pub name: QualifiedName,
    pub alias: Option<String>,
    /// ONLY, which excludes all rows of a hypertable.
    pub is_only: bool,
}

/// A column, and the fields and subscripts that lead to the assigned part.
#[derive(Clone, Debug, PartialEq)]
pub struct AssignedColumn {
    pub name: String,
    pub path: Vec<AccessExpr>,
}

#[derive(Clone, Debug, Default)]
pub struct ValuesList {
    pub rows: usize,
    pub width: usize,
    /// Whether an expression reads tables.
    pub has_query: bool,
    /// Cells, row by row.
    pub(crate) cells: Vec<ValuesCell>,
    /// Characters of all strings and numbers, without quotes.
    pub(crate) text: String,
    /// For each column, the type that all its constants and parameters are cast to.
    pub(crate) casts: Vec<Option<SqlType>>,
    /// The type of each parameter, if the parameters are a routine's variables.
    pub(crate) variable_types: Option<Vec<Option<SqlType>>>,
}

#[derive(Clone, Debug)]
pub enum ValuesCell {
    Default,
    Null,
    Bool(bool),
    Text(Range<u32>),
    Number(Range<u32>),
    /// A parameter, counted from 1.
    Parameter(usize),
    Expression(Arc<ast::Expr>),
}

impl ValuesCell {
    pub fn is_computed(&self) -> bool {
        matches!(self, Self::Default | Self::Expression(_))
    }
}
