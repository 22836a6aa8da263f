//! The rows of a function or of VALUES have an order, which the joins of subqueries would lose. Such rows are numbered
//! and sorted, so that the rules for sorted subqueries keep it.

use std::sync::Arc;

use datafusion::logical_expr::{LogicalPlan, Sort};
use meridian_planner_binder::deeper;
use meridian_planner_binder::tree::{
    BoundAggregate, BoundExpr, BoundQuery, BoundRelation, ExprKind, RelationSource, SublinkKind,
};
use meridian_planner_binder::types::{BoundField, ExprType, TypeCategory};

use super::LoweredQuery;

/// The relation with a last column that numbers its rows; `None` unless the query could show that order, and lose it.
pub(super) fn with_positions(query: &BoundQuery, relation: &BoundRelation) -> Option<BoundRelation> {
    let collects = |call: &BoundAggregate| call.order.is_empty() && call.result.category() != TypeCategory::Number;
    let is_join = |part: &BoundExpr| match &part.node {
        ExprKind::Subquery(sublink, _) => *sublink != SublinkKind::Value || part.reads_level(0),
        _ => false,
    };
    let needs_positions = query.relations.len() == 1
        && if query.groups.is_some() { query.aggregates.iter().any(collects) } else { query.order.is_empty() }
        && query.expressions().into_iter().flat_map(BoundExpr::own_parts).any(is_join)
        && has_positions(relation);
    needs_positions.then(|| {
        let mut numbered = relation.clone();
        add_positions(&mut numbered);
        numbered
    })
}

pub(super) fn sorted_by_position(LoweredQuery { plan, columns }: LoweredQuery) -> LoweredQuery {
    let expr = columns.last().map(|position| position.expr.clone().sort(true, false)).into_iter().collect();
    LoweredQuery { plan: LogicalPlan::Sort(Sort { expr, input: Arc::new(plan), fetch: None }), columns }
}

fn has_positions(relation: &BoundRelation) -> bool {
    match &relation.source {
        RelationSource::Functions { .. } => true,
        RelationSource::Values(rows) => rows.len() > 1,
        RelationSource::Query(inner) => {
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

fn add_positions(relation: &mut BoundRelation) {
    let field = BoundField::new("position", ExprType::Int8);
    match &mut relation.source {
        RelationSource::Functions { with_ordinality: true, .. } => return,
        RelationSource::Functions { with_ordinality, .. } => *with_ordinality = true,
        RelationSource::Values(rows) => {
            for (position, row) in (0_i64..).zip(rows) {
                row.push(BoundExpr::new(ExprKind::Constant(position.into()), ExprType::Int8));
            }
        }
        RelationSource::Query(inner) => {
            let inner = Arc::make_mut(inner);
            deeper(|| add_positions(&mut inner.relations[0]));
            inner.targets.push(BoundExpr::column(0, inner.relations[0].columns.len() - 1, &field));
            inner.names.push(field.name.clone());
        }
        _ => return,
    }
    relation.columns.push(field);
}
