//! Decides whether two runs of a query at one snapshot may give different rows. Shards answer in any order, so that
//! holds for much more than volatile functions.

use crate::deeper;
use crate::registry::{FunctionImpl, SpecialFunction, Volatility};
use crate::tree::{
    BoundAggregate, BoundDistinct, BoundExpr, BoundQuery, ExprKind, FromItem, JoinKind, RelationSource, ResolvedCall,
    SublinkKind,
};

/// Whether a query's own level or a query within it may vary. The binder adds the CTEs that the level reads.
pub(crate) fn may_vary(query: &BoundQuery) -> bool {
    query.limit.is_some()
        || query.offset.is_some()
        || matches!(query.distinct, Some(BoundDistinct::On(_)))
        || !query.windows.is_empty()
        || !query.aggregates.iter().all(ignores_order)
        || query.from.as_ref().is_some_and(picks_nearest)
        || query.relations.iter().any(|relation| source_may_vary(&relation.source))
        || query.expressions().into_iter().any(value_may_vary)
}

fn ignores_order(aggregate: &BoundAggregate) -> bool {
    match aggregate.call.function.special() {
        Some(SpecialFunction::Count | SpecialFunction::Min | SpecialFunction::Max) => true,
        Some(SpecialFunction::Sum) => !aggregate.result.is_float(),
        _ => false,
    }
}

/// An as-of join takes any of several rows that are equally near.
fn picks_nearest(from: &FromItem) -> bool {
    let FromItem::Join(join) = from else { return false };
    matches!(join.kind, JoinKind::AsOf(_)) || deeper(|| picks_nearest(&join.left) || picks_nearest(&join.right))
}

fn source_may_vary(source: &RelationSource) -> bool {
    match source {
        RelationSource::Table { table, sample, .. } => {
            sample.is_some() || table.policy.as_deref().is_some_and(value_may_vary)
        }
        RelationSource::View { query, .. } => query.may_vary,
        other => other.queries().into_iter().any(|query| query.may_vary),
    }
}

fn value_may_vary(value: &BoundExpr) -> bool {
    let itself = match &value.node {
        ExprKind::Call(call) | ExprKind::Quantified { call, .. } => call_may_vary(call),
        ExprKind::Subquery(sublink, query) => matches!(sublink, SublinkKind::Array) || query.may_vary,
        _ => false,
    };
    itself || deeper(|| value.operands().into_iter().any(value_may_vary))
}

/// A stable routine may run any query.
fn call_may_vary(call: &ResolvedCall) -> bool {
    let is_routine = matches!(call.function.implementation, FunctionImpl::Routine(_));
    call.function.volatility >= if is_routine { Volatility::Stable } else { Volatility::Volatile }
}
