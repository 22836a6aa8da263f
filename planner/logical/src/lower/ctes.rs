//! CTEs. One is copied for each use, so that its rows stream, unless it must or should be computed once.

use std::sync::Arc;

use arrow::datatypes::{Field as ArrowField, Schema};
use datafusion::catalog::cte_worktable::CteWorkTable;
use datafusion::common::DFSchemaRef;
use datafusion::datasource::provider_as_source;
use datafusion::logical_expr::{
    LogicalPlan, LogicalPlanBuilder, MaterializedCte, MaterializedCteId, MaterializedCtePlan, MaterializedCteScan,
    RecursiveQuery,
};
use meridian_planner_binder::registry::Volatility;
use meridian_planner_binder::tree::{Cte, Query, Step};
use meridian_planner_binder::types::Field;

use super::value::Typed;
use super::{Lowering, Result, Rows, lost};
use crate::functions::typed::same_fields;

/// Most relations that the copies of one CTE add to a query. CTEs that each read the one before twice double a plan.
const COPIED_RELATIONS_MAX: usize = 32;

pub(super) enum CteRows {
    Copied {
        cte: Box<Cte>,
        /// The plan for the first use, which is made in advance to learn its size.
        first: Option<Rows>,
    },
    Once(MaterializedCteId, String, DFSchemaRef),
}

/// A CTE that the plan of its query computes first.
pub(super) type Materialized = (MaterializedCteId, String, LogicalPlan);

impl Lowering<'_> {
    pub(super) fn ctes(&mut self, query: &Query) -> Result<Vec<Materialized>> {
        let mut materialized = Vec::new();
        for (index, cte) in query.ctes.iter().enumerate() {
            let before = self.relations;
            let first = (cte.uses > 0).then(|| self.cte_rows(cte, index)).transpose()?;
            let copies = (self.relations - before) * cte.uses.saturating_sub(1);
            let is_volatile = [&cte.query]
                .into_iter()
                .chain(cte.step.iter().map(|step| &step.query))
                .any(|of| of.volatility >= Volatility::Volatile);
            let is_once = (is_volatile && cte.uses > 1) || cte.is_materialized.unwrap_or(copies > COPIED_RELATIONS_MAX);
            let rows = match first {
                // DataFusion computes no CTE once for each outer row.
                Some(Rows { plan, .. }) if is_once && plan.all_out_ref_exprs().is_empty() => {
                    let (id, schema) = (MaterializedCteId::next(), Arc::clone(plan.schema()));
                    materialized.push((id, cte.name.clone(), plan));
                    CteRows::Once(id, cte.name.clone(), schema)
                }
                first => CteRows::Copied { cte: Box::new(cte.clone()), first },
            };
            self.frame().ctes.push(rows);
        }
        Ok(materialized)
    }

    pub(super) fn read_cte(&mut self, up: usize, index: usize) -> Result<Rows> {
        let level = self.frames.len() - 1 - up;
        match self.frames[level].ctes.get_mut(index).ok_or_else(|| lost("a CTE"))? {
            CteRows::Once(id, name, schema) => {
                let (scan, schema) =
                    (MaterializedCteScan::new(*id, name.clone(), Arc::clone(schema)), Arc::clone(schema));
                Ok(Rows {
                    plan: LogicalPlan::MaterializedCte(MaterializedCtePlan::Scan(scan)),
                    columns: self.columns_of(&schema),
                })
            }
            CteRows::Copied { cte, first } => {
                if let Some(rows) = first.take() {
                    return Ok(rows);
                }
                let (cte, inner) = (cte.clone(), self.frames.split_off(level + 1));
                let rows = self.cte_rows(&cte, index);
                self.frames.extend(inner);
                rows
            }
        }
    }

    fn cte_rows(&mut self, cte: &Cte, index: usize) -> Result<Rows> {
        match &cte.step {
            None => self.derived(&cte.query, &cte.columns),
            Some(step) => self.recursion(cte, step, index),
        }
    }

    /// The numerics of a recursion have no limits, since each step may need more digits.
    fn recursion(&mut self, cte: &Cte, step: &Step, index: usize) -> Result<Rows> {
        let name = self.name(&cte.name);
        let first = self.term(&cte.query, &cte.columns)?;
        let field = |field: &Arc<ArrowField>| ArrowField::new(field.name(), field.data_type().clone(), true);
        let schema = Arc::new(Schema::new(first.schema().fields().iter().map(field).collect::<Vec<_>>()));
        let table = provider_as_source(Arc::new(CteWorkTable::new(&name, schema)));
        let scan =
            LogicalPlanBuilder::scan(datafusion::common::TableReference::bare(name.as_str()), table, None)?.build()?;
        self.frame().work_tables.insert(index, scan);
        let later = self.term(&step.query, &cte.columns)?;
        let plan = same_fields(RecursiveQuery::try_new(name, Arc::new(first), Arc::new(later), !step.is_all)?)?;
        Ok(Rows { columns: self.columns_of(&Arc::clone(plan.schema())), plan })
    }

    fn term(&mut self, query: &Query, columns: &[Field]) -> Result<LogicalPlan> {
        let rows = self.derived(query, columns)?;
        let mut items = Vec::with_capacity(columns.len());
        for (value, column) in rows.columns.into_iter().zip(columns) {
            let value = self.represent(value, &Typed::from(column).arrow())?;
            items.push(self.named(&column.name, value).0);
        }
        super::projected(rows.plan, items)
    }

    pub(super) fn read_work_table(&mut self, up: usize, index: usize) -> Result<Rows> {
        let plan =
            self.frames[self.frames.len() - 1 - up].work_tables.get(&index).ok_or_else(|| lost("a CTE"))?.clone();
        Ok(Rows { columns: self.columns_of(&Arc::clone(plan.schema())), plan })
    }
}

pub(super) fn with_ctes(plan: LogicalPlan, ctes: Vec<Materialized>) -> Result<LogicalPlan> {
    ctes.into_iter().rev().try_fold(plan, |plan, (id, name, rows)| {
        let cte = MaterializedCte::try_new(id, name, Arc::new(rows), Arc::new(plan))?;
        Ok(LogicalPlan::MaterializedCte(MaterializedCtePlan::Cte(cte)))
    })
}
