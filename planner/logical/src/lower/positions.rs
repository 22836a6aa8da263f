//! The rows of a function or of VALUES have an order, which the joins of subqueries would lose. Such rows are numbered
//! and sorted, so that the rules for sorted subqueries keep it.

use std::sync::Arc;

use datafusion::logical_expr::{LogicalPlan, Sort};
use meridian_planner_binder::deeper;
use meridian_planner_binder::tree::{Aggregate, Expr, Node, Query, Relation, Source, Sublink};
use meridian_planner_binder::types::{Category, Field, Type};

use super::Rows;

/// The relation with a last column that numbers its rows; `None` unless the query could show that order, and lose it.
pub(super) fn with_positions(query: &Query, relation: &Relation) -> Option<Relation> {
    let collects = |call: &Aggregate| call.order.is_empty() && call.result.category() != Category::Number;
    let is_join = |part: &Expr| match &part.node {
        Node::Subquery(sublink, _) => *sublink != Sublink::Value || part.reads_level(0),
        _ => false,
    };
    let needs_positions = query.relations.len() == 1
        && if query.groups.is_some() { query.aggregates.iter().any(collects) } else { query.order.is_empty() }
        && query.expressions().into_iter().flat_map(Expr::own_parts).any(is_join)
        && has_positions(relation);
    needs_positions.then(|| {
        let mut numbered = relation.clone();
        add_positions(&mut numbered);
        numbered
    })
}

pub(super) fn sorted_by_position(Rows { plan, columns }: Rows) -> Rows {
    let expr = columns.last().map(|position| position.expr.clone().sort(true, false)).into_iter().collect();
    Rows { plan: LogicalPlan::Sort(Sort { expr, input: Arc::new(plan), fetch: None }), columns }
}

fn has_positions(relation: &Relation) -> bool {
    match &relation.source {
        Source::Functions { .. } => true,
        Source::Values(rows) => rows.len() > 1,
        Source::Query(inner) => {
            let keeps_rows = inner.groups.is_none()
                && inner.distinct.is_none()
                && inner.windows.is_empty()
                && inner.sets.is_empty()
                && inner.order.is_empty()
                && inner.inline_lock.is_none();
            matches!(&inner.relations[..], [only] if keeps_rows && !only.has_marker && deeper(|| has_positions(only)))
        }
        _ => false,
    }
}

fn add_positions(relation: &mut Relation) {
    let field = Field::new("position", Type::Int8);
    match &mut relation.source {
        Source::Functions { with_ordinality: true, .. } => return,
        Source::Functions { with_ordinality, .. } => *with_ordinality = true,
        Source::Values(rows) => {
            for (position, row) in (0_i64..).zip(rows) {
                row.push(Expr::new(Node::Constant(position.into()), Type::Int8));
            }
        }
        Source::Query(inner) => {
            let inner = Arc::make_mut(inner);
            deeper(|| add_positions(&mut inner.relations[0]));
            inner.targets.push(Expr::column(0, inner.relations[0].columns.len() - 1, &field));
            inner.names.push(field.name.clone());
        }
        _ => return,
    }
    relation.columns.push(field);
}
