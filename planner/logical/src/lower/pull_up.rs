//! PostgreSQL merges a simple view or subquery into the query that reads it. A column such as `value::int` is thus
//! computed where it is used: after joins, and only in the branches that read it. Partial functions follow that rule.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use arrow::datatypes::DataType;
use datafusion::common::Column;
use datafusion::common::tree_node::{Transformed, TransformedResult};
use datafusion::logical_expr::{Expr, LogicalPlan, SubqueryAlias};
use meridian_fragment::TreeWalk;
use meridian_planner_binder::deeper;
use meridian_planner_binder::tree::{self, BoundQuery, ExprKind, FromItem, RelationSource};

use super::{LoweredExpr, LoweredQuery, QueryLowering, Result};
use crate::functions::closure::terms_of;
use crate::rules::barrier::SecurityBarrier;
use crate::rules::decorrelate::has_subquery;
use crate::rules::partial_functions::{is_fallible, is_partial};

/// Most terms of a column that is copied to each use. Nested subqueries would otherwise multiply it.
const PULLED_TERMS_MAX: usize = 32;
/// The same limit for a lazy plan.
const LAZY_TERMS_MAX: usize = 1024;
/// Most computing select lists in a row that the optimizer may merge. Each makes their expressions deeper.
const MERGED_LISTS_MAX: usize = 32;

impl QueryLowering<'_> {
    /// Names the rows of a query's relation. The returned values are expressions over the plan's columns.
    pub(super) fn aliased(&mut self, plan: LogicalPlan, query: &BoundQuery, index: usize) -> Result<LoweredQuery> {
        let relation = &query.relations[index];
        let plan = if stacked_lists(&plan) > MERGED_LISTS_MAX { SecurityBarrier::above(plan) } else { plan };
        let fallible = movable_columns(&plan, is_fallible);
        self.may_overflow |= !fallible.is_empty();
        let mut pulled = if self.is_lazy || self.runs_once || fallible.is_empty() {
            fallible
        } else {
            movable_columns(&plan, is_partial)
        };
        let partial_count = pulled.len();
        if !self.is_last_attempt() {
            keep_cheap_columns(&mut pulled, &plan, query, index);
        }
        self.is_speculative |= pulled.len() < partial_count;
        let is_pulled = !pulled.is_empty() && !self.names_outer_columns(&plan);
        let list = match plan {
            LogicalPlan::Projection(list) if is_pulled => list,
            plan => return self.with_alias(plan, &relation.alias),
        };
        let mut operands: Vec<&Column> = pulled.iter().flat_map(|at| list.expr[*at].column_refs()).collect();
        operands.sort();
        operands.dedup();
        // The optimizer drops the columns that are now unused.
        let added = operands.iter().map(|column| (column.name.as_str(), Expr::Column((*column).clone())));
        let mut items = list.expr.clone();
        for (label, expr) in added.chain([("row", LoweredExpr::constant(true).expr)]) {
            items.push(self.named(label, LoweredExpr::new(expr, DataType::Null)).0);
        }
        let plan = super::projected(LogicalPlan::clone(&list.input), items)?;
        let mut rows = self.with_alias(plan, &relation.alias)?;
        let marker = rows.columns.pop().filter(|_| query.from.as_ref().is_some_and(|from| from.is_nullable(index)));
        let renamed: HashMap<_, _> = operands.into_iter().zip(rows.columns.split_off(list.expr.len())).collect();
        for position in pulled {
            let expr = list.expr[position].clone().unalias().transform_up(|part| {
                let operand = part.try_as_col().and_then(|column| renamed.get(column)).cloned();
                Ok(operand.map_or(Transformed::no(part), |operand| Transformed::yes(operand.expr)))
            });
            let value = LoweredExpr::new(expr.data()?, rows.columns[position].data_type.clone());
            rows.columns[position] = marker.iter().fold(value, |value, marker| value.when(marker.expr.clone(), None));
        }
        Ok(rows)
    }

    fn with_alias(&mut self, plan: LogicalPlan, alias: &str) -> Result<LoweredQuery> {
        let plan = LogicalPlan::SubqueryAlias(SubqueryAlias::try_new(Arc::new(plan), self.qualifier(alias))?);
        Ok(LoweredQuery { columns: self.columns_of(&Arc::clone(plan.schema())), plan })
    }
}

fn stacked_lists(mut plan: &LogicalPlan) -> usize {
    let computes = |item: &Expr| matches!(item, Expr::Alias(alias) if alias.expr.try_as_col().is_none());
    let mut count = 0;
    while matches!(plan, LogicalPlan::Projection(_) | LogicalPlan::SubqueryAlias(_)) {
        count += usize::from(matches!(plan, LogicalPlan::Projection(list) if list.expr.iter().any(computes)));
        plan = plan.inputs()[0];
    }
    count
}

fn movable_columns(plan: &LogicalPlan, may_fail: fn(&Expr) -> bool) -> Vec<usize> {
    use LogicalPlan::{Filter, Join, SubqueryAlias, TableScan};
    let LogicalPlan::Projection(list) = plan else { return Vec::new() };
    if !matches!(*list.input, TableScan(_) | Filter(_) | Join(_) | SubqueryAlias(_)) {
        return Vec::new();
    }
    let may_move =
        |item: &Expr| terms_of(item) <= LAZY_TERMS_MAX && !has_subquery(item) && !item.is_volatile() && may_fail(item);
    (0..list.expr.len()).filter(|at| may_move(&list.expr[*at])).collect()
}

/// Keeps the columns whose move does not slow the query.
fn keep_cheap_columns(positions: &mut Vec<usize>, plan: &LogicalPlan, query: &BoundQuery, index: usize) {
    match plan {
        LogicalPlan::Projection(list) if !positions.is_empty() && !is_dimension(query, index) => {
            let compared = compared_columns(query, index);
            positions.retain(|at| !compared.contains(at) && terms_of(&list.expr[*at]) <= PULLED_TERMS_MAX);
        }
        _ => positions.clear(),
    }
}

/// The columns of a relation that conditions and subqueries read. They may be keys, which must stay columns.
fn compared_columns(query: &BoundQuery, index: usize) -> HashSet<usize> {
    let mut found = HashSet::new();
    let mut note = |part: &tree::BoundExpr, depth: usize| {
        if let ExprKind::Column(column) = part.node {
            found.extend((column.up == depth && column.relation == index).then_some(column.position));
        }
        false
    };
    for condition in query.from.iter().flat_map(FromItem::conditions).chain(&query.condition) {
        condition.any(&mut note);
    }
    query.any(&mut |part, depth| depth > 0 && note(part, depth));
    found
}

/// Whether plain tables are joined to a hypertable. Their columns would be computed again for each of its rows.
fn is_dimension(query: &BoundQuery, index: usize) -> bool {
    let mut others = query.relations.iter().enumerate().filter(|(other, _)| *other != index);
    others.any(|(_, other)| reads_hypertable(&other.source, true))
        && !reads_hypertable(&query.relations[index].source, false)
}

fn reads_hypertable(source: &RelationSource, counts_ctes: bool) -> bool {
    let queries = match source {
        RelationSource::Table { table, .. } => return table.is_hypertable,
        RelationSource::Cte { .. } | RelationSource::Part { .. } => return counts_ctes,
        RelationSource::View { query, .. } => vec![query.as_ref()],
        other => other.queries(),
    };
    let mut relations = queries.into_iter().flat_map(|query| &query.relations);
    deeper(|| relations.any(|relation| reads_hypertable(&relation.source, counts_ctes)))
}
