//! Finds and replaces columns of an outer query in the plans of its subqueries. A name refers to the nearest
//! surrounding query that has such a column. Subqueries may be nested, and the right side of a LATERAL join may name
//! columns of the left one.

use std::sync::Arc;

use arrow::datatypes::FieldRef;
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNodeRecursion};
use datafusion::common::{Column, DFSchema, ExprSchema, Result};
use datafusion::logical_expr::expr::{Exists, InSubquery, SetComparison};
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::utils::merge_schema;
use datafusion::logical_expr::{Cast, Expr, Join, LogicalPlan, Subquery};
use meridian_fragment::{PlanWalk, TreeWalk};

/// A column of the outer query, with the type that it was planned with.
pub(super) type OuterColumn = (Column, FieldRef);

/// The outer columns that a plan names, without duplicates.
pub(super) fn outer_columns(plan: &LogicalPlan) -> Result<Vec<OuterColumn>> {
    let mut finder = Finder::default();
    finder.plan(plan)?;
    Ok(finder.found)
}

/// The expression's own subquery. Subqueries of its operands do not count.
pub(super) fn subquery_of(expr: &Expr) -> Option<&Subquery> {
    match expr {
        Expr::ScalarSubquery(subquery)
        | Expr::Exists(Exists { subquery, .. })
        | Expr::InSubquery(InSubquery { subquery, .. })
        | Expr::SetComparison(SetComparison { subquery, .. }) => Some(subquery),
        _ => None,
    }
}

pub(crate) fn has_subquery(expr: &Expr) -> bool {
    // The closure never fails.
    expr.exists(|expr| Ok(subquery_of(expr).is_some())).unwrap_or(false)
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
    scopes: Vec<DFSchema>,
    found: Vec<OuterColumn>,
}

impl Finder {
    fn plan(&mut self, plan: &LogicalPlan) -> Result<()> {
        let schema = merge_schema(&plan.inputs());
        plan.apply_exprs(|expr| expr.apply(|expr| self.expr(expr, &schema)))?;
        if let LogicalPlan::Join(join) = plan {
            self.plan(&join.left)?;
            return self.within(join.left.schema(), &join.right);
        }
        plan.inputs().into_iter().try_for_each(|input| self.plan(input))
    }

    fn within(&mut self, scope: &DFSchema, plan: &LogicalPlan) -> Result<()> {
        self.scopes.push(scope.clone());
        let result = self.plan(plan);
        self.scopes.pop();
        result
    }

    fn expr(&mut self, expr: &Expr, schema: &DFSchema) -> Result<TreeNodeRecursion> {
        if let Expr::OuterReferenceColumn(field, column) = expr
            && !self.scopes.iter().any(|scope| scope.has_column(column))
            && !self.found.iter().any(|(known, _)| known == column)
        {
            self.found.push((column.clone(), Arc::clone(field)));
        }
        if let Some(subquery) = subquery_of(expr) {
            self.within(schema, &subquery.subquery)?;
        }
        Ok(TreeNodeRecursion::Continue)
    }
}

/// Replaces columns of the outer query.
pub(super) struct Replacer<'a> {
    scopes: Vec<DFSchema>,
    /// Returns the new column and its type; `None` keeps the old column.
    replace: &'a dyn Fn(&Column) -> Option<OuterColumn>,
}

impl<'a> Replacer<'a> {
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
        let plan = self.plan(Arc::unwrap_or_clone(subquery.subquery))?;
        let columns = outer_columns(&plan)?;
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
