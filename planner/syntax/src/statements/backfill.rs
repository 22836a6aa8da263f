//! The UPDATE by which ALTER TABLE gives existing rows the values of new columns.

use meridian_planner_base::error::SqlError;
use sqlparser::ast::helpers::attached_token::AttachedToken;
use sqlparser::ast::{self, Expr};

use super::writes::{classify, writes_or_locks};
use crate::name::{QualifiedName, ident};
use crate::statement::Statement;
use crate::tokens::TokenCursor;

/// `values` are the columns with expressions over the old row; `None` stands for DEFAULT.
pub fn backfill_update(
    table: &QualifiedName,
    values: Vec<(String, Option<Expr>)>,
    selection: Option<Expr>,
) -> Result<Statement, SqlError> {
    let assignment = |(column, value): (String, Option<Expr>)| ast::Assignment {
        target: ast::AssignmentTarget::ColumnName(ident(&column).into()),
        value: value.unwrap_or_else(|| Expr::Identifier("DEFAULT".into())),
    };
    let relation = ast::TableFactor::Table {
        name: table.to_tree(),
        alias: None,
        args: None,
        with_hints: Vec::new(),
        version: None,
        with_ordinality: false,
        partitions: Vec::new(),
        json_path: None,
        sample: None,
        index_directives: Vec::new(),
        inheritance: None,
    };
    let update = ast::Statement::Update(ast::Update {
        update_token: AttachedToken::empty(),
        optimizer_hints: Vec::new(),
        table: ast::TableWithJoins { relation, joins: Vec::new() },
        assignments: values.into_iter().map(assignment).collect(),
        from: None,
        selection,
        returning: None,
        output: None,
        or: None,
        order_by: Vec::new(),
        limit: None,
        on_cluster: None,
        settings: None,
    });
    if writes_or_locks(&update) {
        return Err(SqlError::unsupported("cannot use subquery in transform expression"));
    }
    classify(update, &TokenCursor::new("", &[]))
}
