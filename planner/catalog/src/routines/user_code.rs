//! Tells from an INSERT's syntax, without binding it, that it runs no code of a user. Any doubt counts as code.

use meridian_planner_logical::functions::session::changes_settings;
use meridian_planner_syntax::routines::calls::calls_any;
use meridian_planner_syntax::statement::Insert;
use meridian_planner_syntax::statements::insert_values::{Cell, Values};
use meridian_planner_syntax::statements::update_delete::is_default;
use meridian_planner_syntax::trees::parse_expression;
use sqlparser::ast;

use crate::statement_catalog::StatementCatalog;

impl StatementCatalog {
    /// Whether the expressions of an INSERT may read tables through a routine, or change a setting. `defaults` has the
    /// DEFAULT of each column of the table, and `given` the positions of the columns of `values`.
    pub fn insert_may_run_code(
        &self,
        insert: &Insert,
        values: &Values,
        defaults: &[Option<String>],
        given: &[usize],
    ) -> bool {
        let in_default = |text: &String| !parse_expression(text).is_ok_and(|default| !self.may_run_code(&default));
        let in_column = |(column, position): (usize, &usize)| {
            let cells = || (0..values.rows).map(|row| values.cell(row, column));
            cells().any(|cell| matches!(cell, Cell::Expression(value) if self.may_run_code(value.as_ref())))
                || cells().any(|cell| matches!(cell, Cell::Default)) && defaults[*position].iter().any(in_default)
        };
        let in_update = |value: &ast::Expr| {
            self.may_run_code(value) || is_default(value) && defaults.iter().flatten().any(in_default)
        };
        let update = insert.conflict.as_ref().and_then(|conflict| conflict.update.as_ref());
        given.iter().enumerate().any(in_column)
            || insert.returning.as_ref().is_some_and(|returning| self.may_run_code(&returning.items))
            || update.is_some_and(|update| update.expressions().any(in_update))
    }

    fn may_run_code(&self, tree: &impl ast::Visit) -> bool {
        calls_any(tree, &|name| self.has_routine(name) || changes_settings(name))
    }
}
