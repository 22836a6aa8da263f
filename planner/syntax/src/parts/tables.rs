//! Definitions of new tables and columns.

use std::collections::BTreeMap;
use std::sync::Arc;

use meridian_proto::ColumnId;
use meridian_proto::constraint::{GeneratedColumn, GeneratedKind};
use meridian_proto::object::Sequence;
use meridian_proto::schema::Column;
use sqlparser::ast::{self, Expr};

use super::constraints::WrittenConstraint;
use crate::name::QualifiedName;

/// CREATE TABLE AS and SELECT INTO.
#[derive(Clone, Debug)]
pub struct CreateTableAs<Query = Arc<ast::Query>> {
    pub table: QualifiedName,
    /// Names of the columns; empty for those of the query.
    pub columns: Vec<String>,
    pub query: Query,
    pub has_rows: bool,
    pub on_commit: OnCommit,
    pub if_not_exists: bool,
}

impl CreateTableAs<()> {
    pub fn with_query(&self, query: Arc<ast::Query>) -> CreateTableAs {
        let Self { has_rows, on_commit, if_not_exists, .. } = *self;
        CreateTableAs {
            table: self.table.clone(),
            columns: self.columns.clone(),
            query,
            has_rows,
            on_commit,
            if_not_exists,
        }
    }
}

#[derive(Debug)]
pub struct ExecuteStatement {
    /// Name of the prepared statement.
    pub name: String,
    pub arguments: Vec<Expr>,
    /// The table of CREATE TABLE AS EXECUTE, whose query is known only when the statement runs.
    pub new_table: Option<CreateTableAs<()>>,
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
    pub generated: Vec<GeneratedColumn>,
    /// Names of the types that are not built in, by the position of their column.
    pub user_types: Vec<(usize, QualifiedName)>,
    /// The names after COLLATE, by the position of their column.
    pub collations: Vec<(usize, QualifiedName)>,
    pub likes: Vec<LikeClause>,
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
    /// Number of the columns that the statement itself defines before the clause.
    pub position: usize,
    /// Options such as `defaults` or `all` in their order, each with whether it is included.
    pub options: Vec<(String, bool)>,
}

impl LikeClause {
    pub fn includes(&self, what: &str) -> bool {
        self.options.iter().rev().find(|(option, _)| option == what || option == "all").is_some_and(|(_, is_on)| *is_on)
    }
}

#[derive(Clone, Debug)]
pub struct NewColumn {
    pub column: Column,
    pub constraints: Vec<WrittenConstraint>,
    pub sequence: Option<Sequence>,
    /// SEQUENCE NAME of an identity column.
    pub sequence_name: Option<String>,
    pub value: Option<ColumnValue>,
    /// `None` unless this is an identity column.
    pub generated: Option<GeneratedKind>,
    /// Name of the type, unless it is built in.
    pub user_type: Option<QualifiedName>,
    pub collation: Option<QualifiedName>,
    pub if_not_exists: bool,
}

#[derive(Clone, Debug, PartialEq)]
pub enum ColumnValue {
    Default(Expr),
    /// GENERATED ALWAYS AS (...) STORED
    Generated(Expr),
}
