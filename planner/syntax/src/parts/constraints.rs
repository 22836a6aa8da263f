//! Constraints and indexes, as written.

use meridian_proto::constraint::{ConstraintTiming, KeyConstraint, ReferenceAction};
use sqlparser::ast;

use crate::name::QualifiedName;

/// A constraint or an index of a statement.
#[derive(Clone, Debug)]
pub enum WrittenConstraint {
    /// PRIMARY KEY, UNIQUE or REFERENCES, which have no expression.
    OfColumns(ConstraintSpec),
    Check {
        name: Option<String>,
        condition: Box<ast::Expr>,
    },
    Index {
        name: Option<String>,
        shape: Box<IndexShape<ast::Expr>>,
        is_unique: bool,
        nulls_equal: bool,
    },
}

/// A constraint with the catalog's SQL for its expressions, but with columns and tables by name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConstraintSpec {
    /// Name of the constraint; `None` derives it from the table and its columns.
    pub name: Option<String>,
    pub columns: Vec<String>,
    pub kind: SpecKind,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SpecKind {
    Key(KeyConstraint),
    /// SQL text of the condition.
    Check(String),
    Foreign {
        table: QualifiedName,
        /// Referenced columns; empty for the other table's primary key.
        columns: Vec<String>,
        on_delete: ReferenceAction,
        on_update: ReferenceAction,
        timing: ConstraintTiming,
        is_full: bool,
        /// The columns that ON DELETE sets; empty for all.
        set_on_delete: Vec<String>,
    },
    /// An index that does not enforce uniqueness.
    Index(String),
}

/// `E` is the form of the expressions: trees in a statement, and SQL in the catalog.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IndexShape<E = String> {
    pub method: String,
    pub parts: Vec<IndexPart<E>>,
    /// The columns of INCLUDE.
    pub included: Vec<String>,
    pub condition: Option<E>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct IndexPart<E = String> {
    /// The column or the expression.
    pub value: E,
    /// `None` for an expression.
    pub column: Option<String>,
    /// The operator class, if the statement names one.
    pub class: Option<String>,
    pub is_descending: bool,
    pub nulls_first: bool,
}
