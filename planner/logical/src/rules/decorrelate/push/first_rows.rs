//! ORDER BY and LIMIT within each set of keys.

use std::sync::Arc;

use datafusion::common::{Column, Result, ScalarValue};
use datafusion::functions_window::row_number::row_number;
use datafusion::logical_expr::{
    Distinct, DistinctOn, Expr, ExprFunctionExt, FetchType, Limit, LogicalPlan, LogicalPlanBuilder,
    MaterializedCtePlan, SkipType, SortExpr, lit,
};

use super::{Domain, Pushed, columns_of, key_columns, select, sort_by_keys, unsupported};

impl Domain<'_> {
    pub(super) fn limit(&self, limit: &Limit) -> Result<Pushed> {
        let (SkipType::Literal(skip), FetchType::Literal(fetch)) = (limit.get_skip_type()?, limit.get_fetch_type()?)
        else {
            return Err(unsupported("a LIMIT that is not a constant"));
        };
        self.first_rows(&limit.input, skip, fetch)
    }

    /// A projection or an alias above the sort preserves the rows and their order, so the limit is applied below it.
    fn first_rows(&self, input: &LogicalPlan, skip: usize, fetch: Option<usize>) -> Result<Pushed> {
        match input {
            LogicalPlan::Projection(projection) => {
                let Pushed { plan, keys } = self.first_rows(&projection.input, skip, fetch)?;
                let exprs = self.all_resolved(&projection.expr, &keys, projection.input.schema())?;
                select(plan, exprs, &projection.schema, keys)
            }
            LogicalPlan::SubqueryAlias(alias) => {
                let Pushed { plan, keys } = self.first_rows(&alias.input, skip, fetch)?;
                select(plan, columns_of(alias.input.schema()), &alias.schema, keys)
            }
            LogicalPlan::MaterializedCte(MaterializedCtePlan::Cte(cte)) => {
                self.cte(cte, &|readers| self.first_rows(readers, skip, fetch))
            }
            LogicalPlan::Sort(sort) if sort.fetch.is_none() => {
                let Pushed { plan, keys } = self.push(&sort.input)?;
                let sorts = self.sorts_resolved(&sort.expr, &keys, sort.input.schema())?;
                self.first_sorted(plan, keys, sorts, skip, fetch)
            }
            input => {
                let Pushed { plan, keys } = self.push(input)?;
                self.first_sorted(plan, keys, Vec::new(), skip, fetch)
            }
        }
    }

    fn first_sorted(
        &self,
        input: LogicalPlan,
        keys: Vec<Column>,
        sorts: Vec<SortExpr>,
        skip: usize,
        fetch: Option<usize>,
    ) -> Result<Pushed> {
        let columns = columns_of(input.schema());
        if (skip, fetch) == (0, Some(1)) {
            let sorts = (!sorts.is_empty()).then(|| sort_by_keys(&keys, sorts));
            let plan = DistinctOn::try_new(key_columns(&keys).collect(), columns, sorts, Arc::new(input))?;
            return Ok(Pushed { plan: LogicalPlan::Distinct(Distinct::On(plan)), keys });
        }
        let name = self.rows.names.next("number");
        let number = row_number().partition_by(key_columns(&keys).collect()).order_by(sorts).build()?;
        let count = |count: usize| lit(ScalarValue::UInt64(Some(count as u64)));
        let column = Expr::Column(Column::new_unqualified(&name));
        let mut wanted = column.clone().gt(count(skip));
        if let Some(fetch) = fetch {
            wanted = wanted.and(column.lt_eq(count(skip.saturating_add(fetch))));
        }
        let plan = LogicalPlanBuilder::from(input).window([number.alias(name)])?.filter(wanted)?.project(columns)?;
        Ok(Pushed { plan: plan.build()?, keys })
    }
}
