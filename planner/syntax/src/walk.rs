//! Walks over syntax trees. sqlparser recompiles its walk for each type of visitor, some 3,000 functions each time.
//! Here all visitors hide behind one type, so the walk is compiled once for reading and once for changing.

use std::ops::ControlFlow;

use meridian_planner_base::supervision::checkpoint;
use sqlparser::ast::{
    Expr, GroupByExpr, Ident, ObjectName, OrderBy, OrderByExpr, Query, Select, Statement, TableFactor, ValueWithSpan,
    Visit, VisitMut, Visitor, VisitorMut,
};

/// Number of visits between two checkpoints of a walk.
const CHECKPOINT_STEPS: u32 = 64;

pub trait AstWalk: Visit {
    fn walk<V: Visitor>(&self, visitor: &mut V) -> ControlFlow<V::Break> {
        let mut caught = ErasedVisitor { visitor, end: ControlFlow::Continue(()), steps: 0 };
        #[expect(clippy::disallowed_methods, reason = "the one reading walk")]
        let _ = self.visit(&mut ErasedVisitor::<dyn Visitor<Break = ()>, ()> {
            visitor: &mut caught,
            end: ControlFlow::Continue(()),
            steps: 0,
        });
        caught.end
    }
}

impl<T: Visit> AstWalk for T {}

pub trait AstWalkMut: VisitMut {
    fn walk_mut<V: VisitorMut>(&mut self, visitor: &mut V) -> ControlFlow<V::Break> {
        let mut caught = ErasedVisitor { visitor, end: ControlFlow::Continue(()), steps: 0 };
        #[expect(clippy::disallowed_methods, reason = "the one changing walk")]
        let _ = self.visit(&mut ErasedVisitor::<dyn VisitorMut<Break = ()>, ()> {
            visitor: &mut caught,
            end: ControlFlow::Continue(()),
            steps: 0,
        });
        caught.end
    }
}

impl<T: VisitMut> AstWalkMut for T {}

/// Visits each expression before its parts.
pub fn visit_expressions<B>(tree: &impl Visit, each: impl FnMut(&Expr) -> ControlFlow<B>) -> ControlFlow<B> {
    tree.walk(&mut Expressions(each))
}

/// Visits each expression after its parts.
pub fn visit_expressions_mut<B>(
    tree: &mut impl VisitMut,
    each: impl FnMut(&mut Expr) -> ControlFlow<B>,
) -> ControlFlow<B> {
    tree.walk_mut(&mut Expressions(each))
}

pub fn visit_relations<B>(tree: &impl Visit, each: impl FnMut(&ObjectName) -> ControlFlow<B>) -> ControlFlow<B> {
    tree.walk(&mut Relations(each))
}

/// A visitor whose break value is stored separately, so that the walk need not know its type.
pub struct ErasedVisitor<'a, V: ?Sized, B> {
    visitor: &'a mut V,
    end: ControlFlow<B>,
    steps: u32,
}

impl<V: ?Sized, B> ErasedVisitor<'_, V, B> {
    fn step(&mut self) {
        self.steps = (self.steps + 1) % CHECKPOINT_STEPS;
        if self.steps == 0 {
            checkpoint();
        }
    }
}

macro_rules! forward {
    ($($node:ty: $($method:ident)*;)*) => {
        impl<V: Visitor<Break = B> + ?Sized, B> Visitor for ErasedVisitor<'_, V, B> {
            type Break = ();
            $($(fn $method(&mut self, node: &$node) -> ControlFlow<()> {
                self.step();
                self.visitor.$method(node).map_break(|reason| self.end = ControlFlow::Break(reason))
            })*)*
        }

        impl<V: VisitorMut<Break = B> + ?Sized, B> VisitorMut for ErasedVisitor<'_, V, B> {
            type Break = ();
            $($(fn $method(&mut self, node: &mut $node) -> ControlFlow<()> {
                self.step();
                self.visitor.$method(node).map_break(|reason| self.end = ControlFlow::Break(reason))
            })*)*
        }
    };
}

forward! {
    Statement: pre_visit_statement post_visit_statement;
    Query: pre_visit_query post_visit_query;
    Select: pre_visit_select post_visit_select;
    TableFactor: pre_visit_table_factor post_visit_table_factor;
    ObjectName: pre_visit_relation post_visit_relation;
    GroupByExpr: pre_visit_group_by post_visit_group_by;
    OrderBy: pre_visit_order_by post_visit_order_by;
    OrderByExpr: pre_visit_order_by_expr post_visit_order_by_expr;
    Expr: pre_visit_expr post_visit_expr;
    ValueWithSpan: pre_visit_value post_visit_value;
    Ident: pre_visit_ident post_visit_ident;
}

struct Expressions<F>(F);

impl<B, F: FnMut(&Expr) -> ControlFlow<B>> Visitor for Expressions<F> {
    type Break = B;

    fn pre_visit_expr(&mut self, expr: &Expr) -> ControlFlow<B> {
        self.0(expr)
    }
}

impl<B, F: FnMut(&mut Expr) -> ControlFlow<B>> VisitorMut for Expressions<F> {
    type Break = B;

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<B> {
        self.0(expr)
    }
}

struct Relations<F>(F);

impl<B, F: FnMut(&ObjectName) -> ControlFlow<B>> Visitor for Relations<F> {
    type Break = B;

    fn pre_visit_relation(&mut self, relation: &ObjectName) -> ControlFlow<B> {
        self.0(relation)
    }
}
