//! Keeps long chains of AND and OR balanced. DataFusion's simplifier compares and hashes the whole left side of each
//! link, and its other rules rebuild a chain with all terms on the left.

use datafusion::common::Result;
use datafusion::common::tree_node::Transformed;
use datafusion::logical_expr::{BinaryExpr, Expr, LogicalPlan, Operator, binary_expr};
use datafusion::optimizer::simplify_expressions::SimplifyExpressions;
use datafusion::optimizer::{ApplyOrder, OptimizerConfig, OptimizerRule};
use meridian_planner_binder::deeper;

/// Most terms that stay a plain chain.
const CHAIN_MAX: usize = 32;

#[derive(Debug, Default)]
pub(super) struct SimplifyBalanced(SimplifyExpressions);

impl OptimizerRule for SimplifyBalanced {
    fn name(&self) -> &str {
        self.0.name()
    }

    fn apply_order(&self) -> Option<ApplyOrder> {
        self.0.apply_order()
    }

    fn rewrite(&self, mut plan: LogicalPlan, config: &dyn OptimizerConfig) -> Result<Transformed<LogicalPlan>> {
        match &mut plan {
            LogicalPlan::Filter(filter) => balance(&mut filter.predicate),
            LogicalPlan::Join(join) => join.filter.iter_mut().for_each(balance),
            LogicalPlan::TableScan(scan) => scan.filters.iter_mut().for_each(balance),
            _ => {}
        }
        self.0.rewrite(plan, config)
    }
}

/// Joins conditions in their order. A long list becomes a balanced tree.
pub(crate) fn joined(mut terms: Vec<Expr>, op: Operator) -> Expr {
    if terms.len() > CHAIN_MAX {
        let second = terms.split_off(terms.len() / 2);
        return binary_expr(joined(terms, op), op, joined(second, op));
    }
    let whole = terms.into_iter().reduce(|left, right| binary_expr(left, op, right));
    whole.unwrap_or_else(|| Expr::Literal((op == Operator::And).into(), None))
}

/// The operands of a chain of ANDs, or of ORs, from left to right.
pub(super) fn operands(expr: Expr, op: Operator) -> Vec<Expr> {
    let (mut found, mut rest) = (Vec::new(), vec![expr]);
    while let Some(expr) = rest.pop() {
        match expr {
            Expr::BinaryExpr(binary) if binary.op == op => rest.extend([*binary.right, *binary.left]),
            expr => found.push(expr),
        }
    }
    found
}

pub(super) fn balance(condition: &mut Expr) {
    let Expr::BinaryExpr(BinaryExpr { left, op: op @ (Operator::And | Operator::Or), right }) = condition else {
        return;
    };
    let op = *op;
    let mut links = std::iter::successors(Some(&**left), |link| match link {
        Expr::BinaryExpr(link) if link.op == op => Some(&*link.left),
        _ => None,
    });
    if links.nth(2 * CHAIN_MAX).is_none() {
        return deeper(|| {
            balance(left);
            balance(right);
        });
    }
    let mut terms = operands(std::mem::take(condition), op);
    terms.iter_mut().for_each(balance);
    *condition = joined(terms, op);
}
