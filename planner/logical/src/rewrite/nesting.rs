//! Limits the depth of forms whose planning time doubles with each level. DataFusion checks a subquery again for each
//! subquery around it. It also duplicates the first arguments of COALESCE, and the subject of BETWEEN. The limits keep
//! the planning time short.

use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{Expr, Visit, Visitor};
use meridian_planner_base::error::SqlError;
use meridian_planner_syntax::walk::Walk;

const SUBQUERIES_MAX: usize = 14;
const COALESCES_MAX: usize = 8;
const BETWEENS_MAX: usize = 10;

/// Fails with 54001 if a statement nests too deeply.
pub(super) fn check_nesting(tree: &impl Visit) -> Result<(), SqlError> {
    match tree.walk(&mut Nesting::default()) {
        ControlFlow::Continue(()) => Ok(()),
        ControlFlow::Break(error) => Err(*error),
    }
}

#[derive(Default)]
struct Nesting {
    subqueries: usize,
    coalesces: usize,
    betweens: usize,
}

impl Nesting {
    fn level(&mut self, expr: &Expr) -> Option<&mut usize> {
        match expr {
            Expr::Subquery(_) | Expr::InSubquery { .. } | Expr::Exists { .. } => Some(&mut self.subqueries),
            Expr::Function(function) if function.name.to_string().eq_ignore_ascii_case("coalesce") => {
                Some(&mut self.coalesces)
            }
            Expr::Between { .. } => Some(&mut self.betweens),
            _ => None,
        }
    }
}

impl Visitor for Nesting {
    type Break = Box<SqlError>;

    fn pre_visit_expr(&mut self, expr: &Expr) -> ControlFlow<Self::Break> {
        if let Some(level) = self.level(expr) {
            *level += 1;
        }
        let too_deep = |what: &str, most: usize| {
            let error = SqlError::new("54001", "statement is too complex");
            ControlFlow::Break(Box::new(error.with_detail(format!("{what} nest at most {most} levels deep."))))
        };
        if self.subqueries > SUBQUERIES_MAX {
            return too_deep("Subqueries in expressions", SUBQUERIES_MAX);
        }
        if self.coalesces > COALESCES_MAX {
            return too_deep("Calls of coalesce", COALESCES_MAX);
        }
        if self.betweens > BETWEENS_MAX {
            return too_deep("Comparisons by BETWEEN", BETWEENS_MAX);
        }
        ControlFlow::Continue(())
    }

    fn post_visit_expr(&mut self, expr: &Expr) -> ControlFlow<Self::Break> {
        if let Some(level) = self.level(expr) {
            *level -= 1;
        }
        ControlFlow::Continue(())
    }
}
