//! In PostgreSQL, a query without ORDER BY sees the rows of a sorted subquery in order, and the branches of UNION ALL
//! one after the other. Joins and parallel branches keep neither order, so the rows carry it as further columns.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use datafusion::common::{Column, Result};
use datafusion::functions_window::row_number::row_number;
use datafusion::logical_expr::{
    Distinct, DistinctOn, Expr, ExprFunctionExt, Filter, Limit, LogicalPlan, LogicalPlanBuilder, MaterializedCte,
    MaterializedCtePlan, Projection, Sort, SortExpr, SubqueryAlias, Union, WindowFrame, lit,
};
use meridian_planner_binder::deeper;
use meridian_planner_syntax::output_names::HIDDEN;

use super::barrier::SecurityBarrier;

/// Unsorted rows, with the columns of their order after their own.
pub(crate) struct KeyedRows {
    pub plan: LogicalPlan,
    pub order: Vec<SortExpr>,
}

/// The rows of a union's branches that get an order.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum BranchRows {
    None,
    All,
}

impl KeyedRows {
    /// `None` if the rows of the plan have no order.
    pub(crate) fn of(plan: &LogicalPlan, branches: BranchRows) -> Result<Option<Self>> {
        let input = match plan {
            LogicalPlan::Sort(sort) => {
                let rows = Self::projected(Arc::clone(&sort.input), columns_of(&sort.input), &sort.expr)?;
                return Ok(Some(if sort.fetch.is_some() { rows.sorted(sort.fetch) } else { rows }));
            }
            LogicalPlan::Distinct(Distinct::On(distinct)) => return Self::of_distinct(distinct),
            LogicalPlan::Union(union) if branches != BranchRows::None => {
                return Self::of_union(union, branches).map(Some);
            }
            LogicalPlan::MaterializedCte(MaterializedCtePlan::Cte(cte)) => cte.continuation.as_ref(),
            LogicalPlan::Projection(_) | LogicalPlan::Filter(_) if branches == BranchRows::All => plan.inputs()[0],
            // A volatile call must see the rows in their order, unless a join has lost that anyway.
            LogicalPlan::Projection(projection) if !projection.expr.iter().any(Expr::is_volatile) => &projection.input,
            LogicalPlan::Filter(filter) if !filter.predicate.is_volatile() => &filter.input,
            LogicalPlan::SubqueryAlias(_) | LogicalPlan::Limit(_) => plan.inputs()[0],
            _ if SecurityBarrier::of(plan).is_some() => plan.inputs()[0],
            _ => return Ok(None),
        };
        let branches = if matches!(plan, LogicalPlan::Limit(_)) { BranchRows::None } else { branches };
        deeper(|| Self::of(input, branches))?.map(|rows| rows.below(plan)).transpose()
    }

    pub(crate) fn sorted(self, fetch: Option<usize>) -> Self {
        Self { plan: LogicalPlan::Sort(Sort { expr: self.order.clone(), input: Arc::new(self.plan), fetch }), ..self }
    }

    /// Makes these rows the input of an operator that keeps their order.
    pub(crate) fn below(self, operator: &LogicalPlan) -> Result<Self> {
        let Self { plan, mut order } = if matches!(operator, LogicalPlan::Limit(_)) { self.sorted(None) } else { self };
        let input = Arc::new(plan);
        let plan = match operator {
            LogicalPlan::Projection(projection) => return Self::projected(input, projection.expr.clone(), &order),
            LogicalPlan::Filter(filter) => LogicalPlan::Filter(Filter::new(filter.predicate.clone(), input)),
            LogicalPlan::Limit(limit) => LogicalPlan::Limit(Limit { input, ..limit.clone() }),
            LogicalPlan::SubqueryAlias(alias) => {
                for key in &mut order {
                    if let Expr::Column(column) = &mut key.expr {
                        column.relation = Some(alias.alias.clone());
                    }
                }
                LogicalPlan::SubqueryAlias(SubqueryAlias::try_new(input, alias.alias.clone())?)
            }
            LogicalPlan::MaterializedCte(MaterializedCtePlan::Cte(cte)) => {
                let cte = MaterializedCte::try_new(cte.id, cte.name.clone(), Arc::clone(&cte.cte), input)?;
                LogicalPlan::MaterializedCte(MaterializedCtePlan::Cte(cte))
            }
            _ => SecurityBarrier::above(Arc::unwrap_or_clone(input)),
        };
        Ok(Self { plan, order })
    }

    fn projected(input: Arc<LogicalPlan>, mut items: Vec<Expr>, order: &[SortExpr]) -> Result<Self> {
        let order = select_keys(&mut items, order);
        Ok(Self { plan: LogicalPlan::Projection(Projection::try_new(items, input)?), order })
    }

    fn of_distinct(distinct: &DistinctOn) -> Result<Option<Self>> {
        let DistinctOn { on_expr, mut select_expr, sort_expr, input, .. } = distinct.clone();
        let Some(keys) = sort_expr.as_ref().and_then(|keys| keys.get(..on_expr.len())) else { return Ok(None) };
        let order = select_keys(&mut select_expr, keys);
        let plan = LogicalPlan::Distinct(Distinct::On(DistinctOn::try_new(on_expr, select_expr, sort_expr, input)?));
        Ok(Some(Self { plan, order }))
    }

    /// The keys are the number of a row's branch, and the row's position in a sorted branch.
    fn of_union(union: &Union, branches: BranchRows) -> Result<Self> {
        let names = [key_name(), key_name()];
        let mut inputs = Vec::with_capacity(union.inputs.len());
        for (branch, input) in (0_u64..).zip(&union.inputs) {
            let mut plan = LogicalPlan::clone(input);
            let mut position = lit(0_u64);
            if let Some(rows) = Self::of(&plan, branches)? {
                let name = key_name();
                let number = row_number().order_by(rows.order).window_frame(WindowFrame::new(Some(true))).build()?;
                plan = LogicalPlanBuilder::from(rows.plan).window([number.alias(&name)])?.build()?;
                position = Expr::Column(Column::new_unqualified(name));
            }
            let columns = columns_of(input).into_iter().zip(union.schema.fields());
            let mut items: Vec<Expr> = columns.map(|(column, field)| column.alias(field.name())).collect();
            items.extend([lit(branch).alias(&names[0]), position.alias(&names[1])]);
            inputs.push(Arc::new(LogicalPlan::Projection(Projection::try_new(items, Arc::new(plan))?)));
        }
        let order = names.map(|name| Expr::Column(Column::new_unqualified(name)).sort(true, false));
        let plan = LogicalPlan::Union(Union::try_new_with_loose_types(inputs)?);
        let columns = columns_of(&plan).into_iter().zip(union.schema.columns());
        let items = columns.map(|(column, shown)| column.alias_qualified(shown.relation, shown.name)).collect();
        Self::projected(Arc::new(plan), items, &order)
    }
}

pub(super) fn is_union(mut plan: &LogicalPlan) -> bool {
    while matches!(plan, LogicalPlan::Projection(_) | LogicalPlan::SubqueryAlias(_) | LogicalPlan::Filter(_)) {
        plan = plan.inputs()[0];
    }
    matches!(plan, LogicalPlan::Union(_))
}

/// Adds the keys that a select list lacks, and returns the order over the list's columns.
fn select_keys(items: &mut Vec<Expr>, order: &[SortExpr]) -> Vec<SortExpr> {
    let select = |key: &SortExpr| {
        if matches!(key.expr, Expr::Column(_)) && items.contains(&key.expr) {
            return key.clone();
        }
        let name = key_name();
        items.push(key.expr.clone().alias(&name));
        key.with_expr(Expr::Column(Column::new_unqualified(name)))
    };
    order.iter().map(select).collect()
}

fn key_name() -> String {
    static NEXT: AtomicU64 = AtomicU64::new(0);
    format!("ordering{HIDDEN}0{}", NEXT.fetch_add(1, Ordering::Relaxed))
}

fn columns_of(plan: &LogicalPlan) -> Vec<Expr> {
    plan.schema().columns().into_iter().map(Expr::Column).collect()
}
