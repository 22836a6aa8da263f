//! Removes joins with LATERAL subqueries that read no table, which is how functions in FROM are planned. The rows of
//! such a subquery are computed from the rows on its left. So its operators are put on top of the left side.

use std::sync::Arc;

use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNodeRecursion};
use datafusion::common::{Column, DFSchemaRef, NullHandling, Result, ScalarValue, TableReference};
use datafusion::logical_expr::{EmptyRelation, Expr, Join, JoinType, LogicalPlan, LogicalPlanBuilder, SubqueryAlias};
use datafusion::optimizer::AnalyzerRule;
use meridian_fragment::{PlanWalk, TreeWalk};
use meridian_planner_syntax::output_names::HIDDEN;

use super::decorrelate::filter_early;
use super::effects::is_reading;

#[derive(Debug)]
pub(crate) struct LateralSets;

impl AnalyzerRule for LateralSets {
    fn name(&self) -> &str {
        "lateral_sets"
    }

    fn analyze(&self, plan: LogicalPlan, _config: &ConfigOptions) -> Result<LogicalPlan> {
        let search = plan.apply_nested(|node| match node {
            LogicalPlan::Join(join) if is_lateral(&join.right) => Ok(TreeNodeRecursion::Stop),
            _ => Ok(TreeNodeRecursion::Continue),
        })?;
        if search != TreeNodeRecursion::Stop {
            return Ok(plan);
        }
        // A condition with a subquery can pass the join, but not the select lists that replace it.
        filter_early(plan)?
            .transform_up_nested(|plan| match plan {
                LogicalPlan::Join(join) => match without_join(&join)? {
                    Some(plan) => Ok(Transformed::yes(plan)),
                    None => Ok(Transformed::no(LogicalPlan::Join(join))),
                },
                plan => Ok(Transformed::no(plan)),
            })
            .data()
    }
}

/// The join's rows without a join; `None` if the join has to stay.
fn without_join(join: &Join) -> Result<Option<LogicalPlan>> {
    let is_always = matches!(&join.filter, None | Some(Expr::Literal(ScalarValue::Boolean(Some(true)), _)));
    if !join.on.is_empty() || !is_lateral(&join.right) {
        return Ok(None);
    }
    let is_outer = join.join_type == JoinType::Left && is_always && can_keep_rows(&join.right, true);
    if join.join_type != JoinType::Inner && !is_outer {
        return Ok(None);
    }
    let left = Left::new(&join.left, is_outer)?;
    let Some(grafted) = left.graft(&join.right)? else { return Ok(None) };
    let right = join.right.schema().columns().into_iter().map(Expr::Column);
    let columns = left.restored().chain(right).collect::<Vec<_>>();
    let mut plan = LogicalPlanBuilder::from(grafted).project(columns)?;
    if let Some(filter) = join.filter.as_ref().filter(|_| !is_always) {
        plan = plan.filter(filter.clone())?;
    }
    plan.build().map(Some)
}

/// Whether a subquery has one row, or can give a row of NULLs in place of an empty set. `is_bare`: the operators above
/// it only pass columns on, so that NULLs stay NULLs.
fn can_keep_rows(plan: &LogicalPlan, is_bare: bool) -> bool {
    match plan {
        LogicalPlan::EmptyRelation(one) => one.produce_one_row,
        LogicalPlan::Subquery(lateral) => can_keep_rows(&lateral.subquery, is_bare),
        LogicalPlan::SubqueryAlias(alias) => can_keep_rows(&alias.input, is_bare),
        LogicalPlan::Filter(filter) => is_reading(&filter.predicate) && can_keep_rows(&filter.input, is_bare),
        LogicalPlan::Projection(list) => {
            let is_column = |expr: &Expr| matches!(expr.clone().unalias(), Expr::Column(_));
            can_keep_rows(&list.input, is_bare && list.expr.iter().all(is_column))
        }
        LogicalPlan::Unnest(sets) => {
            is_bare
                && sets.exec_columns.len() == sets.input.schema().fields().len()
                && can_keep_rows(&sets.input, false)
        }
        _ => false,
    }
}

fn is_lateral(plan: &LogicalPlan) -> bool {
    match plan {
        LogicalPlan::Subquery(_) => true,
        LogicalPlan::SubqueryAlias(alias) => is_lateral(&alias.input),
        _ => false,
    }
}

/// The left side of a join. Its columns are renamed to names that no subquery can have.
struct Left {
    plan: LogicalPlan,
    schema: DFSchemaRef,
    /// Whether a row remains whose sets are empty.
    keeps_rows: bool,
}

impl Left {
    fn new(plan: &Arc<LogicalPlan>, keeps_rows: bool) -> Result<Self> {
        let schema = Arc::clone(plan.schema());
        let columns = schema.columns().into_iter().enumerate();
        let renamed = columns.map(|(index, column)| Expr::Column(column).alias(hidden_name(index)));
        let plan = LogicalPlanBuilder::from(Arc::clone(plan)).project(renamed.collect::<Vec<_>>())?.build()?;
        Ok(Self { plan, schema, keeps_rows })
    }

    fn hidden(&self) -> impl Iterator<Item = Expr> + '_ {
        (0..self.schema.fields().len()).map(|index| Expr::Column(Column::new_unqualified(hidden_name(index))))
    }

    /// The columns with their original names.
    fn restored(&self) -> impl Iterator<Item = Expr> + '_ {
        let own = self.schema.iter().map(|(qualifier, field)| (qualifier.cloned(), field.name().clone()));
        self.hidden().zip(own).map(|(column, (qualifier, name))| column.alias_qualified(qualifier, name))
    }

    /// Rebuilds the subquery's operators on top of the left side, and keeps the left columns. `None` if the subquery
    /// reads tables or has operators that cannot be moved.
    fn graft(&self, plan: &LogicalPlan) -> Result<Option<LogicalPlan>> {
        let input = |plan: &Arc<LogicalPlan>| -> Result<Option<LogicalPlanBuilder>> {
            Ok(self.graft(plan)?.map(LogicalPlanBuilder::from))
        };
        let grafted = match plan {
            LogicalPlan::EmptyRelation(EmptyRelation { produce_one_row: true, .. }) => {
                return Ok(Some(self.plan.clone()));
            }
            LogicalPlan::Subquery(subquery) => return self.graft(&subquery.subquery),
            LogicalPlan::SubqueryAlias(SubqueryAlias { input: inner, alias, .. }) => {
                let Some(builder) = input(inner)? else { return Ok(None) };
                let columns = inner.schema().columns().into_iter().map(|column| requalified(column, alias));
                builder.project(self.hidden().chain(columns).collect::<Vec<_>>())?
            }
            LogicalPlan::Projection(projection) => {
                let Some(builder) = input(&projection.input)? else { return Ok(None) };
                let Some(exprs) = self.bound_all(&projection.expr)? else { return Ok(None) };
                builder.project(self.hidden().chain(exprs).collect::<Vec<_>>())?
            }
            LogicalPlan::Filter(filter) => {
                let Some(builder) = input(&filter.input)? else { return Ok(None) };
                let Some(predicate) = self.bound(&filter.predicate)? else { return Ok(None) };
                builder.filter(predicate)?
            }
            LogicalPlan::Unnest(unnest) => {
                let Some(builder) = input(&unnest.input)? else { return Ok(None) };
                let mut options = unnest.options.clone();
                if self.keeps_rows {
                    options.null_handling = NullHandling::PreserveAndExpandEmpty;
                }
                builder.unnest_columns_with_options(unnest.exec_columns.clone(), options)?
            }
            _ => return Ok(None),
        };
        grafted.build().map(Some)
    }

    fn bound_all(&self, exprs: &[Expr]) -> Result<Option<Vec<Expr>>> {
        exprs.iter().map(|expr| self.bound(expr)).collect()
    }

    /// Replaces references to the left side by its columns. `None` if the expression has a subquery.
    fn bound(&self, expr: &Expr) -> Result<Option<Expr>> {
        let is_query = |expr: &Expr| {
            Ok(matches!(expr, Expr::ScalarSubquery(_) | Expr::InSubquery(_) | Expr::Exists(_) | Expr::SetComparison(_)))
        };
        if expr.exists(is_query)? {
            return Ok(None);
        }
        let bound = expr.clone().transform_up(|expr| match &expr {
            // Other columns belong to a query further out.
            Expr::OuterReferenceColumn(_, column) => Ok(match self.schema.maybe_index_of_column(column) {
                Some(index) => Transformed::yes(Expr::Column(Column::new_unqualified(hidden_name(index)))),
                None => Transformed::no(expr),
            }),
            _ => Ok(Transformed::no(expr)),
        });
        bound.data().map(Some)
    }
}

fn hidden_name(index: usize) -> String {
    format!("{HIDDEN}left{index}")
}

fn requalified(column: Column, alias: &TableReference) -> Expr {
    let name = column.name.clone();
    Expr::Column(column).alias_qualified(Some(alias.clone()), name)
}
