//! WITH RECURSIVE within each set of keys. The work table gets the keys as further columns, so each step finds the rows
//! of the step before with the keys that they belong to.

use std::sync::Arc;

use datafusion::catalog::cte_worktable::CteWorkTable;
use datafusion::common::{Column, Result, TableReference};
use datafusion::datasource::provider_as_source;
use datafusion::logical_expr::{Expr, LogicalPlan, LogicalPlanBuilder, RecursiveQuery, TableScan};
use meridian_fragment::TreeWalk;

use super::{CorrelationDomain, DecorrelatedPlan, columns_of, named};
use crate::functions::typed::same_fields;

/// The work table of a recursive query whose rows have keys.
#[derive(Clone, Debug)]
pub(super) struct WorkTable {
    name: String,
    scan: LogicalPlan,
    /// Number of columns before the keys.
    width: usize,
}

impl WorkTable {
    fn is_read_by(&self, scan: &TableScan) -> bool {
        scan.table_name == TableReference::bare(self.name.as_str())
    }

    pub(super) fn is_in(&self, plan: &LogicalPlan) -> bool {
        let is_it = |node: &LogicalPlan| Ok(matches!(node, LogicalPlan::TableScan(scan) if self.is_read_by(scan)));
        // The closure never fails.
        plan.exists(is_it).unwrap_or(false)
    }
}

impl CorrelationDomain<'_> {
    pub(super) fn recursive(&self, query: &RecursiveQuery) -> Result<DecorrelatedPlan> {
        let first = self.push(&query.static_term)?;
        let width = query.schema.fields().len();
        let fields = Arc::new(first.plan.schema().as_arrow().clone());
        let table = provider_as_source(Arc::new(CteWorkTable::new(&query.name, fields)));
        let scan = LogicalPlanBuilder::scan(TableReference::bare(query.name.as_str()), table, None)?.build()?;
        let work_table = WorkTable { name: query.name.clone(), scan, width };
        let step = CorrelationDomain {
            columns: self.columns.clone(),
            work_table: Some(work_table),
            has_inner_keys: self.has_inner_keys.clone(),
            ..*self
        };
        let next = step.push(&query.recursive_term)?;
        let terms = (Arc::new(first.plan), Arc::new(next.plan));
        let keyed = RecursiveQuery::try_new(query.name.clone(), terms.0, terms.1, query.is_distinct)?;
        self.with_keys_behind(same_fields(keyed)?, width, &query.schema)
    }

    /// Reads the work table, if `scan` refers to it.
    pub(super) fn work_rows(&self, scan: &TableScan) -> Result<Option<DecorrelatedPlan>> {
        let Some(work_table) = self.work_table.as_ref().filter(|table| table.is_read_by(scan)) else {
            return Ok(None);
        };
        let all = columns_of(work_table.scan.schema());
        let wanted = match &scan.projection {
            Some(places) => places.iter().map(|place| all[*place].clone()).collect(),
            None => all[..work_table.width].to_vec(),
        };
        let keys = self.new_keys();
        let found = all[work_table.width..].iter().zip(&keys).map(|(column, key)| column.clone().alias(&key.name));
        let columns = named(wanted, &scan.projected_schema).chain(found).collect::<Vec<_>>();
        let plan = LogicalPlanBuilder::from(work_table.scan.clone()).project(columns)?.build()?;
        Ok(Some(DecorrelatedPlan { plan, keys }))
    }

    /// A plan that has the keys after `width` other columns, which get the names of `schema`.
    pub(super) fn with_keys_behind(
        &self,
        plan: LogicalPlan,
        width: usize,
        schema: &datafusion::common::DFSchema,
    ) -> Result<DecorrelatedPlan> {
        let keys: Vec<Column> = self.new_keys();
        let mut columns: Vec<Expr> = columns_of(plan.schema());
        let found = columns.split_off(width).into_iter().zip(&keys).map(|(column, key)| column.alias(&key.name));
        let columns = named(columns, schema).chain(found).collect::<Vec<_>>();
        Ok(DecorrelatedPlan { plan: LogicalPlanBuilder::from(plan).project(columns)?.build()?, keys })
    }
}
