//! ORDER BY and LIMIT within each set of keys.

use std::sync::Arc;

use datafusion::common::{Column, JoinType, Result, ScalarValue};
use datafusion::functions_window::row_number::row_number;
use datafusion::logical_expr::{
    Distinct, DistinctOn, Expr, ExprFunctionExt, FetchType, Limit, LogicalPlan, LogicalPlanBuilder,
    MaterializedCtePlan, Projection, SkipType, Sort, SortExpr, lit,
};
use meridian_fragment::PartnerCount;

use super::{CorrelationDomain, DecorrelatedPlan, columns_of, key_columns, select, sort_by_keys, unsupported};
use crate::rules::decorrelate::nearest::{NearestRows, below, beside_columns};
use crate::rules::partial_functions::{has_partial, is_partial};

impl CorrelationDomain<'_> {
    pub(super) fn limit(&self, limit: &Limit) -> Result<DecorrelatedPlan> {
        let (SkipType::Literal(skip), FetchType::Literal(fetch)) = (limit.get_skip_type()?, limit.get_fetch_type()?)
        else {
            return Err(unsupported("a LIMIT that is not a constant"));
        };
        self.first_rows(&limit.input, skip, fetch)
    }

    /// A projection or an alias above the sort preserves the rows and their order, so the limit is applied below it.
    fn first_rows(&self, input: &LogicalPlan, skip: usize, fetch: Option<usize>) -> Result<DecorrelatedPlan> {
        match input {
            LogicalPlan::Projection(projection) => {
                let rows = self.first_rows(&projection.input, skip, fetch)?;
                let DecorrelatedPlan { plan, keys } =
                    if projection.expr.iter().any(is_partial) { self.requested(rows)? } else { rows };
                let exprs = self.all_resolved(&projection.expr, &keys, projection.input.schema())?;
                select(plan, exprs, &projection.schema, keys)
            }
            LogicalPlan::SubqueryAlias(alias) => {
                let DecorrelatedPlan { plan, keys } = self.first_rows(&alias.input, skip, fetch)?;
                select(plan, columns_of(alias.input.schema()), &alias.schema, keys)
            }
            LogicalPlan::MaterializedCte(MaterializedCtePlan::Cte(cte)) => {
                self.cte(cte, &|readers| self.first_rows(readers, skip, fetch))
            }
            LogicalPlan::Sort(sort) if let Some(plan) = sorted_first(sort)? => self.first_rows(&plan, skip, fetch),
            LogicalPlan::Sort(sort) if sort.fetch.is_none() => {
                let DecorrelatedPlan { plan, keys } = match self.nearest_rows(sort, skip, fetch)? {
                    Some(nearest) => nearest,
                    None => self.push(&sort.input)?,
                };
                let sorts = self.sorts_resolved(&sort.expr, &keys, sort.input.schema())?;
                self.first_sorted(plan, keys, sorts, skip, fetch)
            }
            input => {
                let DecorrelatedPlan { plan, keys } = self.push(input)?;
                self.first_sorted(plan, keys, Vec::new(), skip, fetch)
            }
        }
    }

    /// The rows of the sort's input that may be among the first, if an as-of join finds them. Any other join would pair
    /// each set of keys with all rows before its time.
    fn nearest_rows(&self, sort: &Sort, skip: usize, fetch: Option<usize>) -> Result<Option<DecorrelatedPlan>> {
        let Some(fetch @ 1..) = fetch else { return Ok(None) };
        let count = PartnerCount { rows: skip.saturating_add(fetch), has_ties: sort.expr.len() > 1 };
        if !self.has_as_of_joins || self.work_table.is_some() || u32::try_from(count.rows).is_err() {
            return Ok(None);
        }
        let Some(nearest) = NearestRows::of_sort(sort, self.rows.scan().schema())? else { return Ok(None) };

        // The conditions call the keys by the names of their outer columns.
        let DecorrelatedPlan { plan, keys } = self.keys()?;
        let values = key_columns(&keys).skip(keys.len() - self.columns.len());
        let names = self.columns.iter().map(|(column, _)| column);
        let renamed = values.zip(names).map(|(value, name)| value.alias_qualified(name.relation.clone(), &name.name));
        let outer = beside_columns(plan, renamed.collect())?;

        let (joined, values) = nearest.join(outer, JoinType::Inner, count, self.rows.names)?;
        select(joined, values, sort.input.schema(), keys).map(Some)
    }

    fn first_sorted(
        &self,
        input: LogicalPlan,
        keys: Vec<Column>,
        sorts: Vec<SortExpr>,
        skip: usize,
        fetch: Option<usize>,
    ) -> Result<DecorrelatedPlan> {
        let columns = columns_of(input.schema());
        if (skip, fetch) == (0, Some(1)) {
            let sorts = (!sorts.is_empty()).then(|| sort_by_keys(&keys, sorts));
            let plan = DistinctOn::try_new(key_columns(&keys).collect(), columns, sorts, Arc::new(input))?;
            return Ok(DecorrelatedPlan { plan: LogicalPlan::Distinct(Distinct::On(plan)), keys });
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
        Ok(DecorrelatedPlan { plan: plan.build()?, keys })
    }
}

/// Swaps a sort with the select list below it, so that partial functions see only the first rows.
fn sorted_first(sort: &Sort) -> Result<Option<LogicalPlan>> {
    let (items, input): (Vec<Expr>, _) = match sort.input.as_ref() {
        input if sort.fetch.is_some() || !has_partial(input) => return Ok(None),
        LogicalPlan::Projection(list) => (list.expr.iter().cloned().map(Expr::unalias).collect(), &list.input),
        LogicalPlan::SubqueryAlias(alias) => (columns_of(alias.input.schema()), &alias.input),
        _ => return Ok(None),
    };
    let mut expr = Vec::with_capacity(sort.expr.len());
    for key in &sort.expr {
        let Some(column @ Expr::Column(_)) = below(&key.expr, sort.input.schema(), &items)? else { return Ok(None) };
        expr.push(key.with_expr(column));
    }
    let sorted = Arc::new(LogicalPlan::Sort(Sort { expr, input: Arc::clone(input), fetch: None }));
    Ok(Some(LogicalPlan::Projection(Projection::try_new_with_schema(items, sorted, Arc::clone(sort.input.schema()))?)))
}
