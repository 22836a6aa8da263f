//! LIMIT and OFFSET. DataFusion takes only constants, so other counts and WITH TIES filter by the numbers of rows.

use std::sync::Arc;

use arrow::datatypes::DataType;
use datafusion::common::ScalarValue;
use datafusion::logical_expr::{Expr, LogicalPlan, LogicalPlanBuilder, Sort, SortExpr, WindowFrame, lit};
use meridian_fragment::TreeWalk;
use meridian_planner_base::error::SqlError;
use meridian_planner_binder::tree::{self, BoundQuery};
use meridian_proto::sqlstate::{INVALID_ROW_COUNT_IN_LIMIT_CLAUSE, INVALID_ROW_COUNT_IN_RESULT_OFFSET_CLAUSE};

use super::aggregates::{AggregateCalls, AggregateClauses, OverClause};
use super::windows::windowed;
use super::{LoweredExpr, QueryLowering, Result, filtered, projected};
use crate::rules::decorrelate::has_subquery;
use crate::rules::inherited_order::{BranchRows, KeyedRows};

impl QueryLowering<'_> {
    /// `order` is the one that the rows of `plan` have.
    pub(super) fn limit(&mut self, plan: LogicalPlan, query: &BoundQuery, order: &[SortExpr]) -> Result<LogicalPlan> {
        self.frame().is_in_limit = true;
        let offset = self.count(query.offset.as_ref(), INVALID_ROW_COUNT_IN_RESULT_OFFSET_CLAUSE, "OFFSET")?;
        let limit = self.count(query.limit.as_ref(), INVALID_ROW_COUNT_IN_LIMIT_CLAUSE, "LIMIT")?;
        self.frame().is_in_limit = false;
        let constant = |count: &Option<LoweredExpr>| match count.as_ref().map(LoweredExpr::literal) {
            None => Some(None),
            Some(Some(ScalarValue::Int64(count))) => Some(count.and_then(|count| usize::try_from(count).ok())),
            Some(_) => None,
        };
        match (constant(&offset), constant(&limit)) {
            (Some(None), Some(None)) => return Ok(plan),
            (Some(skip), Some(fetch)) if !query.with_ties => {
                if order.is_empty()
                    && let Some(limited) = limit_in_inherited_order(&plan, skip.unwrap_or(0), fetch)?
                {
                    return Ok(limited);
                }
                return Ok(LogicalPlanBuilder::from(plan).limit(skip.unwrap_or(0), fetch)?.build()?);
            }
            _ => {}
        }
        let over = OverClause {
            partition: Vec::new(),
            order: order.to_vec(),
            frame: WindowFrame::new(None),
            exclusion: None,
            computed_offsets: Vec::new(),
            has_time_offset: false,
        };
        let (mut sink, clauses) =
            (AggregateCalls::default(), AggregateClauses { over: Some(over), ..AggregateClauses::default() });
        let mut number = |name| {
            Ok::<_, SqlError>(
                self.emit_window(&mut sink, name, Vec::new(), &clauses)?.arrow_cast(&DataType::Int64).expr,
            )
        };
        let place = number("row_number")?;
        let rank = if query.with_ties { number("rank")? } else { place.clone() };
        let skipped = offset.map_or(lit(0_i64), |offset| {
            offset.clone().when(offset.expr.is_not_null(), Some(LoweredExpr::constant(0_i64))).expr
        });
        let mut condition = place.gt(skipped.clone());
        if let Some(limit) = limit {
            condition = condition.and(
                (rank - skipped)
                    .lt_eq(limit.expr.clone())
                    .is_not_false()
                    .and(limit.expr.not_eq(lit(0_i64)).is_not_false()),
            );
        }
        Ok(sorted(filtered(windowed(plan, sink)?, condition)?, order.to_vec()))
    }

    /// `None` also for NULL, which means that there is no such clause.
    fn count(&mut self, count: Option<&tree::BoundExpr>, sqlstate: &str, clause: &str) -> Result<Option<LoweredExpr>> {
        let count = count.map(|count| self.value(count)).transpose()?.map(|count| self.folded(count));
        match count.as_ref().map(|count| &count.expr) {
            Some(Expr::Literal(ScalarValue::Int64(Some(..0)), _)) => {
                Err(SqlError::new(sqlstate, format!("{clause} must not be negative")))
            }
            _ => Ok(count.filter(|count| !count.is_null())),
        }
    }
}

/// Limits a select list over sorted rows, if a subquery will put a join between the sort and the limit.
fn limit_in_inherited_order(plan: &LogicalPlan, skip: usize, fetch: Option<usize>) -> Result<Option<LogicalPlan>> {
    let LogicalPlan::Projection(list) = plan else { return Ok(None) };
    let branches = if list.input.all_out_ref_exprs().is_empty() { BranchRows::None } else { BranchRows::All };
    let Some(rows) = KeyedRows::of(&list.input, branches)? else { return Ok(None) };
    if branches == BranchRows::None && !plan.exists(|node| Ok(node.expressions().iter().any(has_subquery)))? {
        return Ok(None);
    }
    let rows = rows.sorted(None);
    let rows = KeyedRows { plan: LogicalPlanBuilder::from(rows.plan).limit(skip, fetch)?.build()?, ..rows };
    if list.expr.iter().any(has_subquery) {
        return Ok(Some(rows.below(plan)?.sorted(None).plan));
    }
    projected(rows.plan, list.expr.clone()).map(Some)
}

pub(super) fn sorted(plan: LogicalPlan, order: Vec<SortExpr>) -> LogicalPlan {
    if order.is_empty() { plan } else { LogicalPlan::Sort(Sort { expr: order, input: Arc::new(plan), fetch: None }) }
}
