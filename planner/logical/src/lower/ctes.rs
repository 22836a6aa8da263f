//! CTEs. One is copied for each use, so that its rows stream, unless the copies could differ or be too many.

use std::sync::Arc;

use arrow::datatypes::{Field as ArrowField, Schema};
use datafusion::catalog::cte_worktable::CteWorkTable;
use datafusion::common::tree_node::Transformed;
use datafusion::datasource::provider_as_source;
use datafusion::logical_expr::{
    LogicalPlan, LogicalPlanBuilder, MaterializedCte, MaterializedCteId, MaterializedCtePlan, MaterializedCteScan,
    RecursiveQuery,
};
use meridian_fragment::TreeWalk;
use meridian_planner_base::errors::external;
use meridian_planner_binder::registry::Volatility;
use meridian_planner_binder::tree::{BoundCte, BoundQuery, COPIED_RELATIONS_MAX, RecursiveTerm};
use meridian_planner_binder::types::BoundField;

use super::subqueries::is_correlated;
use super::value::{DeclaredType, reject_citext};
use super::{LoweredQuery, QueryLowering, Result, lost};
use crate::functions::typed::same_fields;
use crate::rules::decorrelate::has_subquery;
use crate::rules::sorted_inputs::ALL_ROWS;

pub(super) enum CteRows {
    Copied {
        cte: Box<BoundCte>,
        /// The plan for the first use, which is made in advance to learn its size.
        first: Option<Box<LoweredQuery>>,
    },
    /// The plan that reads the computed rows.
    Once(Box<LogicalPlan>),
}

/// A CTE that the plan of its query computes first.
pub(super) type LoweredCte = (MaterializedCteId, String, LogicalPlan);

impl QueryLowering<'_> {
    pub(super) fn ctes(&mut self, query: &BoundQuery) -> Result<Vec<LoweredCte>> {
        let mut materialized = Vec::new();
        for (index, cte) in query.ctes.iter().enumerate() {
            let before = self.relations;
            let first = (cte.uses > 0).then(|| self.cte_rows(cte, index)).transpose()?;
            let copies = (self.relations - before) * cte.uses.saturating_sub(1);
            let is_volatile = [&cte.query]
                .into_iter()
                .chain(cte.step.iter().map(|step| &step.query))
                .any(|query| query.volatility >= Volatility::Volatile);
            let must_share = cte.uses > 1 && (is_volatile || cte.may_vary() && cte.is_materialized != Some(false));
            // A buffer would make the calls for all rows before the first one is stored.
            let may_buffer = if is_volatile { !self.streams_rows } else { !self.is_lazy };
            let should_share = cte.is_materialized.filter(|_| may_buffer).unwrap_or(copies > COPIED_RELATIONS_MAX);
            let rows = match first {
                // Each reader of a correlated CTE costs a join with the outer rows.
                Some(LoweredQuery { plan, .. })
                    if must_share || should_share && plan.all_out_ref_exprs().is_empty() =>
                {
                    CteRows::Once(Box::new(self.materialize(&cte.name, plan, &mut materialized)?))
                }
                first => CteRows::Copied { cte: Box::new(cte.clone()), first: first.map(Box::new) },
            };
            self.frame().ctes.push(rows);
        }
        Ok(materialized)
    }

    /// Returns the reader of a CTE that is computed once.
    fn materialize(&mut self, name: &str, plan: LogicalPlan, ctes: &mut Vec<LoweredCte>) -> Result<LogicalPlan> {
        // A subplan can read another subplan, but no buffer of the plan around it.
        let is_lazy = self.is_lazy || self.is_last_attempt() && self.may_fail_early(&plan);
        if (is_lazy || self.has_interleaved_state()) && self.stands_alone(&plan)? {
            return self.buffered(plan, Self::subplan_table);
        }
        self.buffered(plan, |_, plan| {
            let id = MaterializedCteId::next();
            let scan = MaterializedCteScan::new(id, name.to_owned(), Arc::clone(plan.schema()));
            ctes.push((id, name.to_owned(), plan));
            Ok(LogicalPlan::MaterializedCte(MaterializedCtePlan::Scan(scan)))
        })
    }

    pub(super) fn read_cte(&mut self, up: usize, index: usize) -> Result<LoweredQuery> {
        let level = self.frames.len() - 1 - up;
        match self.frames[level].ctes.get_mut(index).ok_or_else(|| lost("a CTE"))? {
            CteRows::Once(reader) => {
                let plan = LogicalPlan::clone(reader);
                Ok(LoweredQuery { columns: self.columns_of(plan.schema()), plan })
            }
            CteRows::Copied { cte, first } => {
                if let Some(rows) = first.take() {
                    return Ok(*rows);
                }
                let (cte, inner) = (cte.clone(), self.frames.split_off(level + 1));
                let rows = self.cte_rows(&cte, index);
                self.frames.extend(inner);
                rows
            }
        }
    }

    fn cte_rows(&mut self, cte: &BoundCte, index: usize) -> Result<LoweredQuery> {
        match &cte.step {
            None if needs_all_calls(&cte.query) => {
                let rows = self.derived(&cte.query, &cte.columns)?;
                // No rule moves a condition or an outer row below a limit.
                Ok(LoweredQuery {
                    plan: LogicalPlanBuilder::from(rows.plan).limit(0, Some(ALL_ROWS))?.build()?,
                    ..rows
                })
            }
            None => self.derived(&cte.query, &cte.columns),
            Some(step) => self.recursion(cte, step, index),
        }
    }

    /// The numerics of a recursion have no limits, since each step may need more digits.
    fn recursion(&mut self, cte: &BoundCte, step: &RecursiveTerm, index: usize) -> Result<LoweredQuery> {
        if !step.is_all {
            reject_citext(cte.columns.iter().map(|column| &column.value_type), "UNION in a recursive query")?;
        }

        let name = self.name(&cte.name);
        let first = self.term(&cte.query, &cte.columns)?;
        let field = |field: &Arc<ArrowField>| ArrowField::new(field.name(), field.data_type().clone(), true);
        let schema = Arc::new(Schema::new(first.schema().fields().iter().map(field).collect::<Vec<_>>()));
        let table = provider_as_source(Arc::new(CteWorkTable::new(&name, schema)));
        let scan =
            LogicalPlanBuilder::scan(datafusion::common::TableReference::bare(name.as_str()), table, None)?.build()?;
        self.frame().work_tables.insert(index, scan);
        self.recursion_depth += 1;
        let later = self.term(&step.query, &cte.columns)?;
        self.recursion_depth -= 1;
        let plan = same_fields(RecursiveQuery::try_new(name, Arc::new(first), Arc::new(later), !step.is_all)?)?;
        Ok(LoweredQuery { columns: self.columns_of(&Arc::clone(plan.schema())), plan })
    }

    fn term(&mut self, query: &BoundQuery, columns: &[BoundField]) -> Result<LogicalPlan> {
        let rows = self.derived(query, columns)?;
        let mut items = Vec::with_capacity(columns.len());
        for (value, column) in rows.columns.into_iter().zip(columns) {
            let value = self.represent(value, &DeclaredType::from(column).arrow())?;
            items.push(self.named(&column.name, value).0);
        }
        super::projected(rows.plan, items)
    }

    pub(super) fn read_work_table(&mut self, up: usize, index: usize) -> Result<LoweredQuery> {
        let plan =
            self.frames[self.frames.len() - 1 - up].work_tables.get(&index).ok_or_else(|| lost("a CTE"))?.clone();
        Ok(LoweredQuery { columns: self.columns_of(&Arc::clone(plan.schema())), plan })
    }
}

/// Whether the reader of a CTE would change the results of its calls, if the two were merged.
fn needs_all_calls(query: &BoundQuery) -> bool {
    let least = if query.relations.is_empty() { Volatility::Volatile } else { Volatility::Effects };
    query.volatility >= least && !is_correlated(query)
}

pub(super) fn with_ctes(plan: LogicalPlan, mut ctes: Vec<LoweredCte>) -> Result<LogicalPlan> {
    // DataFusion does not look below a CTE for the order that the client is to get.
    let stays_above = matches!(plan, LogicalPlan::Projection(_) | LogicalPlan::Limit(_) | LogicalPlan::Sort(_));
    if !ctes.is_empty() && stays_above && !plan.expressions().iter().any(has_subquery) {
        let below = |input| with_ctes(input, std::mem::take(&mut ctes)).map(Transformed::yes).map_err(external);
        return Ok(plan.map_children(below)?.data);
    }
    ctes.into_iter().rev().try_fold(plan, |plan, (id, name, rows)| {
        let cte = MaterializedCte::try_new(id, name, Arc::new(rows), Arc::new(plan))?;
        Ok(LogicalPlan::MaterializedCte(MaterializedCtePlan::Cte(cte)))
    })
}
