//! Walks over DataFusion's trees. DataFusion compiles a walk and its stack guard anew for each closure. Here a closure
//! is passed as `&mut dyn FnMut`, so each walk is compiled once for each kind of tree.

#![expect(clippy::disallowed_methods, reason = "the only callers of DataFusion's walks")]

use std::sync::Arc;

use datafusion::common::Result;
use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::logical_expr::{Expr, LogicalPlan};
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_plan::ExecutionPlan;

type Visited = Result<TreeNodeRecursion>;
type Changed<T> = Result<Transformed<T>>;

/// The walks of DataFusion's `TreeNode`, with the same names and meanings.
pub trait TreeWalk: Sized {
    fn apply<'n>(&'n self, each: impl FnMut(&'n Self) -> Visited) -> Visited;
    fn apply_children<'n>(&'n self, each: impl FnMut(&'n Self) -> Visited) -> Visited;
    fn transform_up(self, each: impl FnMut(Self) -> Changed<Self>) -> Changed<Self>;
    fn transform_down(self, each: impl FnMut(Self) -> Changed<Self>) -> Changed<Self>;
    fn map_children(self, each: impl FnMut(Self) -> Changed<Self>) -> Changed<Self>;

    fn exists(&self, mut is_wanted: impl FnMut(&Self) -> Result<bool>) -> Result<bool> {
        let end =
            self.apply(|node| Ok(if is_wanted(node)? { TreeNodeRecursion::Stop } else { TreeNodeRecursion::Continue }));
        Ok(end? == TreeNodeRecursion::Stop)
    }
}

/// The walks that only logical plans have. `LogicalPlan`'s own methods would hide ours, so the names differ.
pub trait PlanWalk: Sized {
    /// Visits the expressions of this node alone.
    fn apply_exprs(&self, each: impl FnMut(&Expr) -> Visited) -> Visited;
    /// Changes the expressions of this node alone.
    fn map_exprs(self, each: impl FnMut(Expr) -> Changed<Expr>) -> Changed<Self>;
    /// Changes the subqueries in the expressions of this node alone.
    fn map_nested(self, each: impl FnMut(Self) -> Changed<Self>) -> Changed<Self>;
    /// [`TreeWalk::apply`], also within subqueries.
    fn apply_nested(&self, each: impl FnMut(&Self) -> Visited) -> Visited;
    /// [`TreeWalk::transform_up`], also within subqueries.
    fn transform_up_nested(self, each: impl FnMut(Self) -> Changed<Self>) -> Changed<Self>;
    /// [`TreeWalk::transform_down`], also within subqueries.
    fn transform_down_nested(self, each: impl FnMut(Self) -> Changed<Self>) -> Changed<Self>;
}

/// A method that hands its closure to a function without type parameters, which calls DataFusion's walk.
macro_rules! compiled_once {
    ($name:ident$(<$n:lifetime>)?(&$tree:ty, &$node:ty) = $walk:path) => {
        fn $name$(<$n>)?(&$($n)? self, mut each: impl FnMut(&$($n)? $node) -> Visited) -> Visited {
            #[inline(never)]
            fn walk$(<$n>)?(tree: &$($n)? $tree, each: &mut dyn FnMut(&$($n)? $node) -> Visited) -> Visited {
                $walk(tree, each)
            }
            walk(self, &mut each)
        }
    };
    ($name:ident($tree:ty, $node:ty) = $walk:path) => {
        fn $name(self, mut each: impl FnMut($node) -> Changed<$node>) -> Changed<Self> {
            #[inline(never)]
            fn walk(tree: $tree, each: &mut dyn FnMut($node) -> Changed<$node>) -> Changed<$tree> {
                $walk(tree, each)
            }
            walk(self, &mut each)
        }
    };
}

macro_rules! tree_walks {
    ($($tree:ty),*) => {
        $(impl TreeWalk for $tree {
            compiled_once!(apply<'n>(&$tree, &$tree) = TreeNode::apply);
            compiled_once!(apply_children<'n>(&$tree, &$tree) = TreeNode::apply_children);
            compiled_once!(transform_up($tree, $tree) = TreeNode::transform_up);
            compiled_once!(transform_down($tree, $tree) = TreeNode::transform_down);
            compiled_once!(map_children($tree, $tree) = TreeNode::map_children);
        })*
    };
}

tree_walks!(Expr, LogicalPlan, Arc<dyn PhysicalExpr>, Arc<dyn ExecutionPlan>);

impl PlanWalk for LogicalPlan {
    compiled_once!(apply_exprs(&LogicalPlan, &Expr) = LogicalPlan::apply_expressions);
    compiled_once!(map_exprs(LogicalPlan, Expr) = LogicalPlan::map_expressions);
    compiled_once!(map_nested(LogicalPlan, LogicalPlan) = LogicalPlan::map_subqueries);
    compiled_once!(apply_nested(&LogicalPlan, &LogicalPlan) = LogicalPlan::apply_with_subqueries);
    compiled_once!(transform_up_nested(LogicalPlan, LogicalPlan) = LogicalPlan::transform_up_with_subqueries);
    compiled_once!(transform_down_nested(LogicalPlan, LogicalPlan) = LogicalPlan::transform_down_with_subqueries);
}

#[cfg(test)]
mod tests {
    use datafusion::prelude::{col, lit};

    use super::{Expr, TreeWalk};

    #[test]
    fn a_search_ends_at_its_first_find() {
        let (sum, mut seen) = (col("a") + lit(1) + col("b"), 0);
        let is_column = |expr: &Expr| {
            seen += 1;
            Ok(matches!(expr, Expr::Column(_)))
        };
        assert!(sum.exists(is_column).unwrap());
        assert_eq!(seen, 3);
        assert!(sum.exists(|expr| Ok(*expr == col("b"))).unwrap());
        assert!(!sum.exists(|expr| Ok(*expr == col("c"))).unwrap());
    }
}
