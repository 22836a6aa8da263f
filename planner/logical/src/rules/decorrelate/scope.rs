//! Finds and replaces columns of an outer query in the plans of its subqueries. A name refers to the nearest
//! surrounding query that has such a column. Subqueries may be nested, and the right side of a LATERAL join may name
//! columns of the left one.

use std::sync::Arc;

use arrow::datatypes::FieldRef;
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNodeRecursion};
use datafusion::common::{Column, DFSchema, DFSchemaRef, ExprSchema, Result};
use datafusion::logical_expr::expr::{Exists, InSubquery, SetComparison};
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::utils::merge_schema;
use datafusion::logical_expr::{Cast, Expr, Join, LogicalPlan, Subquery};
use meridian_fragment::{PlanWalk, TreeWalk};
use meridian_planner_base::supervision::checkpoint;

use crate::rules::effects::is_volatile;

/// Most levels of subqueries that DataFusion may see. Its checks visit each level twice for each one around it.
const SUBQUERY_LEVELS_MAX: usize = 4;
/// Most subqueries of one operator that become a chain of joins. Only such a chain can run on the shards.
pub(super) const CHAINED_SUBQUERIES_MAX: usize = 24;

/// A column of the outer query, with the type that it was planned with.
pub(crate) type OuterColumn = (Column, FieldRef);

/// The outer columns that a plan names, without duplicates.
pub(crate) fn outer_columns(plan: &LogicalPlan) -> Result<Vec<OuterColumn>> {
    let mut finder = Finder::default();
    finder.plan(plan)?;
    Ok(finder.found)
}

/// The expression's own subquery. Subqueries of its operands do not count.
pub(crate) fn subquery_of(expr: &Expr) -> Option<&Subquery> {
    match expr {
        Expr::ScalarSubquery(subquery)
        | Expr::Exists(Exists { subquery, .. })
        | Expr::InSubquery(InSubquery { subquery, .. })
        | Expr::SetComparison(SetComparison { subquery, .. }) => Some(subquery),
        _ => None,
    }
}

pub(crate) fn subquery_plan_mut(expr: &mut Expr) -> Option<&mut Arc<LogicalPlan>> {
    match expr {
        Expr::ScalarSubquery(subquery)
        | Expr::Exists(Exists { subquery, .. })
        | Expr::InSubquery(InSubquery { subquery, .. })
        | Expr::SetComparison(SetComparison { subquery, .. }) => Some(&mut subquery.subquery),
        _ => None,
    }
}

pub(crate) fn has_subquery(expr: &Expr) -> bool {
    // The closure never fails.
    expr.exists(|expr| Ok(subquery_of(expr).is_some())).unwrap_or(false)
}

/// Whether subqueries nest too deep to be copied, or to be left to DataFusion.
pub(crate) fn has_deep_subquery(expr: &Expr) -> bool {
    nests_deeper_than(expr, SUBQUERY_LEVELS_MAX)
}

pub(crate) fn nests_deeper_than(expr: &Expr, levels: usize) -> bool {
    fn search(expr: &Expr, levels: usize) -> Result<TreeNodeRecursion> {
        expr.apply(|part| match subquery_of(part) {
            None => Ok(TreeNodeRecursion::Continue),
            Some(_) if levels == 0 => Ok(TreeNodeRecursion::Stop),
            Some(inner) => inner.subquery.apply(|node| node.apply_exprs(|expr| search(expr, levels - 1))),
        })
    }
    matches!(search(expr, levels), Ok(TreeNodeRecursion::Stop))
}

/// Whether two runs of a subquery may pick different rows.
pub(super) fn may_vary(subquery: &LogicalPlan) -> bool {
    is_volatile(subquery) || subquery.exists(|node| Ok(matches!(node, LogicalPlan::Limit(_)))).unwrap_or(true)
}

/// Whether an operator has copies of a scalar subquery that could disagree, as in COALESCE or a comparison of rows.
pub(super) fn has_varying_copies(operator: &LogicalPlan) -> Result<bool> {
    let mut seen = Vec::new();
    let search = operator.apply_exprs(|expr| {
        expr.apply(|part| {
            match part {
                Expr::ScalarSubquery(scalar) if seen.contains(scalar) => return Ok(TreeNodeRecursion::Stop),
                Expr::ScalarSubquery(scalar) if may_vary(&scalar.subquery) => seen.push(scalar.clone()),
                _ => {}
            }
            Ok(TreeNodeRecursion::Continue)
        })
    })?;
    Ok(search == TreeNodeRecursion::Stop)
}

pub(super) fn has_many_subqueries(operator: &LogicalPlan) -> Result<bool> {
    let mut count = 0;
    operator.apply_exprs(|expr| {
        expr.apply(|part| {
            count += usize::from(subquery_of(part).is_some());
            Ok(TreeNodeRecursion::Continue)
        })
    })?;
    Ok(count > CHAINED_SUBQUERIES_MAX)
}

/// Rewrites an expression for use within a subquery: the columns of `schema` become outer columns.
pub(super) fn as_outer(expr: Expr, schema: &DFSchema) -> Result<Expr> {
    let outer = expr.transform_up(|expr| match expr {
        Expr::Column(column) if schema.has_column(&column) => {
            let field = Arc::clone(schema.field_from_column(&column)?);
            Ok(Transformed::yes(Expr::OuterReferenceColumn(field, column)))
        }
        expr => Ok(Transformed::no(expr)),
    });
    outer.data()
}

#[derive(Default)]
struct Finder {
    /// Columns of the queries between the plan and the current subquery.
    scopes: Vec<DFSchemaRef>,
    found: Vec<OuterColumn>,
}

impl Finder {
    fn plan(&mut self, plan: &LogicalPlan) -> Result<()> {
        checkpoint();
        let inputs = plan.inputs();
        plan.apply_exprs(|expr| expr.apply(|expr| self.expr(expr, &inputs)))?;
        if let LogicalPlan::Join(join) = plan {
            self.plan(&join.left)?;
            return self.within(&[&join.left], &join.right);
        }
        inputs.into_iter().try_for_each(|input| self.plan(input))
    }

    fn within(&mut self, scopes: &[&LogicalPlan], plan: &LogicalPlan) -> Result<()> {
        let depth = self.scopes.len();
        self.scopes.extend(scopes.iter().map(|scope| Arc::clone(scope.schema())));
        let result = self.plan(plan);
        self.scopes.truncate(depth);
        result
    }

    fn expr(&mut self, expr: &Expr, inputs: &[&LogicalPlan]) -> Result<TreeNodeRecursion> {
        if let Expr::OuterReferenceColumn(field, column) = expr
            && !self.scopes.iter().rev().any(|scope| scope.has_column(column))
            && !self.found.iter().any(|(known, _)| known == column)
        {
            self.found.push((column.clone(), Arc::clone(field)));
        }
        if let Some(subquery) = subquery_of(expr) {
            self.within(inputs, &subquery.subquery)?;
        }
        Ok(TreeNodeRecursion::Continue)
    }
}

/// Replaces columns of the outer query.
pub(super) struct OuterColumnReplacer<'a> {
    scopes: Vec<DFSchema>,
    /// Returns the new column and its type; `None` keeps the old column.
    replace: &'a dyn Fn(&Column) -> Option<OuterColumn>,
}

impl<'a> OuterColumnReplacer<'a> {
    pub(super) fn new(replace: &'a dyn Fn(&Column) -> Option<OuterColumn>) -> Self {
        Self { scopes: Vec::new(), replace }
    }

    /// Replaces outer columns in an expression whose operator has the new columns in its input. `schema` describes the
    /// original input.
    pub(super) fn expr(&mut self, expr: Expr, schema: &DFSchema) -> Result<Expr> {
        let replaced = expr.transform_down(|expr| match expr {
            Expr::OuterReferenceColumn(field, column) => Ok(match (self.replace)(&column) {
                Some((column, new)) if new.data_type() == field.data_type() => Transformed::yes(Expr::Column(column)),
                Some((column, _)) => {
                    let column = Box::new(Expr::Column(column));
                    Transformed::yes(Expr::Cast(Cast::new(column, field.data_type().clone())))
                }
                None => Transformed::no(Expr::OuterReferenceColumn(field, column)),
            }),
            expr => self.subquery(expr, schema),
        });
        replaced.data()
    }

    /// Replaces outer columns in a plan below the query that has the new columns. They stay outer columns there.
    pub(super) fn plan(&mut self, plan: LogicalPlan) -> Result<LogicalPlan> {
        let schema = merge_schema(&plan.inputs());
        let names = NamePreserver::new(&plan);
        let plan = plan.map_exprs(|expr| {
            let name = names.save(&expr);
            let expr = expr.transform_down(|expr| self.outer(expr, &schema))?;
            Ok(expr.update_data(|expr| name.restore(expr)))
        })?;
        let plan = match plan.data {
            LogicalPlan::Join(join) => {
                let left = self.plan(Arc::unwrap_or_clone(join.left))?;
                let right = self.within(left.schema(), Arc::unwrap_or_clone(join.right))?;
                LogicalPlan::Join(Join { left: Arc::new(left), right: Arc::new(right), ..join })
            }
            LogicalPlan::Subquery(subquery) => LogicalPlan::Subquery(self.inner(subquery)?),
            plan => plan.map_children(|child| self.plan(child).map(Transformed::yes))?.data,
        };
        plan.recompute_schema()
    }

    fn inner(&mut self, subquery: Subquery) -> Result<Subquery> {
        let mut plan = Arc::unwrap_or_clone(subquery.subquery);
        let mut columns = outer_columns(&plan)?;
        if columns.iter().any(|(column, _)| (self.replace)(column).is_some()) {
            plan = self.plan(plan)?;
            columns = outer_columns(&plan)?;
        }
        let outer_ref_columns = columns.into_iter().map(|(column, field)| Expr::OuterReferenceColumn(field, column));
        Ok(Subquery { outer_ref_columns: outer_ref_columns.collect(), subquery: Arc::new(plan), spans: subquery.spans })
    }

    fn within(&mut self, scope: &DFSchema, plan: LogicalPlan) -> Result<LogicalPlan> {
        self.scopes.push(scope.clone());
        let result = self.plan(plan);
        self.scopes.pop();
        result
    }

    fn outer(&mut self, expr: Expr, schema: &DFSchema) -> Result<Transformed<Expr>> {
        match expr {
            Expr::OuterReferenceColumn(field, column) => {
                let is_nearer = self.scopes.iter().any(|scope| scope.has_column(&column));
                Ok(match (self.replace)(&column).filter(|_| !is_nearer) {
                    Some((column, field)) => Transformed::yes(Expr::OuterReferenceColumn(field, column)),
                    None => Transformed::no(Expr::OuterReferenceColumn(field, column)),
                })
            }
            expr => self.subquery(expr, schema),
        }
    }

    fn subquery(&mut self, expr: Expr, schema: &DFSchema) -> Result<Transformed<Expr>> {
        let mut inner = |subquery: Subquery| {
            self.scopes.push(schema.clone());
            let result = self.inner(subquery);
            self.scopes.pop();
            result
        };
        Ok(Transformed::yes(match expr {
            Expr::ScalarSubquery(subquery) => Expr::ScalarSubquery(inner(subquery)?),
            Expr::Exists(exists) => Expr::Exists(Exists { subquery: inner(exists.subquery)?, ..exists }),
            Expr::InSubquery(found) => Expr::InSubquery(InSubquery { subquery: inner(found.subquery)?, ..found }),
            Expr::SetComparison(set) => Expr::SetComparison(SetComparison { subquery: inner(set.subquery)?, ..set }),
            expr => return Ok(Transformed::no(expr)),
        }))
    }
}
