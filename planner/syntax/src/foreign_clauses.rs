//! Rejects the clauses that sqlparser accepts and no later step reads: without its clause, a statement may change
//! other rows. Nodes are destructured without `..`, so a new field of sqlparser does not compile until it is decided.
//! A field bound to `_` is read by a later step or is mere spelling. A harmless clause is ignored with a notice.

mod rejection;
mod expressions;
mod queries;
mod dml;
mod ddl;

use meridian_planner_base::error::SqlError;
use sqlparser::ast;
use sqlparser::tokenizer::TokenWithSpan;

pub use self::expressions::has_aggregate_clause;
use self::rejection::{ClauseCheck, reject};
use crate::walk::AstWalk;

/// Fails with 42601 if any part of a statement has such a clause.
pub(crate) fn check_clauses(statement: &impl ast::Visit, tokens: &[TokenWithSpan]) -> Result<(), SqlError> {
    statement.walk(&mut ClauseChecker { tokens }).break_value().map_or(Ok(()), Err)
}

struct ClauseChecker<'a> {
    tokens: &'a [TokenWithSpan],
}

impl ast::Visitor for ClauseChecker<'_> {
    type Break = SqlError;

    fn pre_visit_statement(&mut self, statement: &ast::Statement) -> ClauseCheck {
        match statement {
            ast::Statement::Insert(insert) => dml::insert(insert),
            ast::Statement::Update(update) => dml::update(update),
            ast::Statement::Delete(delete) => dml::delete(delete),
            ast::Statement::Merge(merge) => dml::merge(merge),
            ast::Statement::Truncate(truncate) => dml::truncate(truncate),
            other => ddl::statement(other, self.tokens),
        }
    }

    fn pre_visit_query(&mut self, query: &ast::Query) -> ClauseCheck {
        queries::query(query)
    }

    fn pre_visit_select(&mut self, select: &ast::Select) -> ClauseCheck {
        queries::select(select)
    }

    fn pre_visit_table_factor(&mut self, factor: &ast::TableFactor) -> ClauseCheck {
        queries::table_factor(factor)
    }

    fn pre_visit_order_by(&mut self, order: &ast::OrderBy) -> ClauseCheck {
        let ast::OrderBy { kind: _, interpolate } = order;
        reject(&[(interpolate.is_some(), "INTERPOLATE")])
    }

    fn pre_visit_order_by_expr(&mut self, key: &ast::OrderByExpr) -> ClauseCheck {
        let ast::OrderByExpr { expr: _, options: _, with_fill } = key;
        reject(&[(with_fill.is_some(), "WITH FILL")])
    }

    fn pre_visit_expr(&mut self, expr: &ast::Expr) -> ClauseCheck {
        expressions::expression(expr)
    }
}
