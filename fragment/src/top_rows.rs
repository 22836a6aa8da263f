//! A sort with a limit tightens its bound with every batch. Its leaf asks for the current bound
//! before it reads further.

use std::cell::RefCell;
use std::sync::Arc;

use datafusion::logical_expr::Operator;
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_expr::expressions::{BinaryExpr, Column, DynamicFilterPhysicalExpr, IsNullExpr};
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::sorts::sort::SortExec;

use crate::bound::{ScanBound, bounds_of};
use crate::join::JoinExprRef;
use crate::trace::{source_of, trace};

/// The first column of a sort with a limit. It is never NULL.
pub struct TopRows {
    /// Position in the table's schema.
    pub column: usize,
    pub is_descending: bool,
    /// Position in the sort's input.
    place: usize,
    filter: Arc<dyn PhysicalExpr>,
    /// The last state of the filter, with its bound. A leaf asks several times for each change.
    last: RefCell<Option<(JoinExprRef, Option<ScanBound>)>>,
}

/// The first sort column of a fragment that keeps only the first rows of its leaf, perhaps after a filter.
#[must_use]
pub fn top_rows(fragment: &Arc<dyn ExecutionPlan>) -> Option<TopRows> {
    let mut node = fragment;
    let sort = loop {
        match node.downcast_ref::<SortExec>() {
            Some(sort) => break sort,
            None => match node.children()[..] {
                [child] => node = child,
                _ => return None,
            },
        }
    };
    sort.fetch()?;
    let trace = trace(sort.input())?;
    let first = sort.expr().first();
    let (column, place) = (source_of(&first.expr, &trace.columns)?, first.expr.downcast_ref::<Column>()?.index());
    if trace.leaf.table_schema().field(column).is_nullable() {
        return None;
    }
    let filter = sort.dynamic_expressions_produced().into_iter().next()?;
    Some(TopRows { column, is_descending: first.options.descending, place, filter, last: RefCell::default() })
}

impl TopRows {
    /// The bound that further rows must satisfy to be among the first ones, given the rows so far.
    #[must_use]
    pub fn bound(&self) -> Option<ScanBound> {
        let current = self.filter.downcast_ref::<DynamicFilterPhysicalExpr>()?.current().ok()?;
        if let Some((known, bound)) = &*self.last.borrow()
            && Arc::ptr_eq(known, &current)
        {
            return bound.clone();
        }
        let mut positions = vec![usize::MAX; self.place];
        positions.push(self.column);
        let bound =
            bounds_of(&without_null(&current), &positions).into_iter().find(|bound| bound.column == self.column);
        self.last.replace(Some((current, bound.clone())));
        bound
    }
}

/// Removes `x IS NULL` from the filter, which is never true here. Sorts with NULLs first write it.
fn without_null(filter: &Arc<dyn PhysicalExpr>) -> Arc<dyn PhysicalExpr> {
    let either = filter.downcast_ref::<BinaryExpr>().filter(|binary| *binary.op() == Operator::Or);
    match either {
        Some(either) if either.left().is::<IsNullExpr>() => without_null(either.right()),
        Some(either) if either.right().is::<IsNullExpr>() => without_null(either.left()),
        Some(either) => {
            let (left, right) = (without_null(either.left()), without_null(either.right()));
            Arc::new(BinaryExpr::new(left, Operator::Or, right))
        }
        None => Arc::clone(filter),
    }
}
