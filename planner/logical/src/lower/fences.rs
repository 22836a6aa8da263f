//! PostgreSQL moves no condition into a CTE with several uses, a subquery with OFFSET, or EXCEPT. Queries use these to
//! keep a division or a cast away from the rows that a join removes. Conditions that cannot fail still move in here.

use datafusion::logical_expr::{LogicalPlan, Operator};
use meridian_fragment::TreeWalk;
use meridian_planner_binder::registry::Volatility;
use meridian_planner_binder::tree::{self, BoundQuery, ExprKind, RelationSource, SetKind};

use super::ctes::CteRows;
use super::value::joined;
use super::{QueryLowering, Result, filtered};
use crate::rules::barrier::SecurityBarrier;
use crate::rules::decorrelate::has_subquery;
use crate::rules::partial_functions::is_partial;

impl QueryLowering<'_> {
    /// The plan of a relation, behind a barrier if it needs one. `conditions` hold for all rows that the query keeps.
    pub(super) fn fenced(
        &mut self,
        plan: LogicalPlan,
        query: &BoundQuery,
        index: usize,
        conditions: &[&tree::BoundExpr],
    ) -> Result<LogicalPlan> {
        let is_join = |node: &LogicalPlan| {
            Ok(matches!(node, LogicalPlan::Join(_)) || node.expressions().iter().any(has_subquery))
        };
        let source = &query.relations[index].source;
        let keeps_calls = self.has_interleaved_state() && keeps_calls(source, conditions);
        if conditions.is_empty()
            || !(keeps_calls || self.is_fence(source) && plan.exists(is_join)?)
            || self.names_outer_columns(&plan)
        {
            return Ok(plan);
        }
        let mut is_foreign = |part: &tree::BoundExpr, _| match part.node {
            ExprKind::Column(column) => column.up > 0 || column.relation != index,
            _ => matches!(part.node, ExprKind::Subquery(..) | ExprKind::Aggregate { .. }),
        };
        let own =
            conditions.iter().filter(|term| term.volatility() < Volatility::Volatile && !term.any(&mut is_foreign));
        let (partial, total): (Vec<_>, Vec<_>) =
            self.values(own.copied())?.into_iter().map(|term| term.expr).partition(is_partial);
        Ok(if partial.is_empty() && !keeps_calls {
            plan
        } else {
            SecurityBarrier::above(filtered(plan, joined(total, Operator::And))?)
        })
    }

    fn is_fence(&self, source: &RelationSource) -> bool {
        match source {
            RelationSource::Query(query) | RelationSource::View { query, .. } => has_fence(query),
            RelationSource::Cte { up, index } => match self.frames[self.frames.len() - 1 - up].ctes.get(*index) {
                Some(CteRows::Copied { cte, .. }) => {
                    cte.is_materialized.unwrap_or(cte.uses > 1) || has_fence(&cte.query)
                }
                _ => false,
            },
            RelationSource::Part { query, .. } => query.is_some(),
            _ => false,
        }
    }
}

/// Whether a condition with a subquery could move below a select list with side effects. In PostgreSQL it never does.
fn keeps_calls(source: &RelationSource, conditions: &[&tree::BoundExpr]) -> bool {
    let has_subquery =
        |term: &&tree::BoundExpr| term.own_parts().any(|part| matches!(part.node, ExprKind::Subquery(..)));
    matches!(source, RelationSource::Query(query) | RelationSource::View { query, .. } if query.volatility == Volatility::Effects)
        && conditions.iter().any(has_subquery)
}

fn has_fence(query: &BoundQuery) -> bool {
    let mut sources = query.relations.iter().map(|relation| &relation.source);
    query.offset.is_some()
        || sources.any(|source| matches!(source, RelationSource::Set(set) if set.kind == SetKind::Except))
}
