//! Joins the results of subqueries to their outer rows.

use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNodeRecursion};
use datafusion::common::{Column, JoinType, Result, ScalarValue};
use datafusion::functions_aggregate::bool_and_or::bool_or;
use datafusion::logical_expr::expr::{Exists, InSubquery, SetComparison, SetQuantifier, in_subquery_tuple_values};
use datafusion::logical_expr::utils::conjunction;
use datafusion::logical_expr::{
    BinaryExpr, Expr, Filter, LogicalPlan, LogicalPlanBuilder, Operator, Projection, lit, when,
};
use meridian_fragment::TreeWalk;

use super::nearest::join_nearest;
use super::outer_rows::OuterRows;
use super::plain::is_left_to_datafusion;
use super::push::CorrelationDomain;
use super::scope::as_outer;

pub(super) struct SubqueryResults<'a> {
    rows: &'a OuterRows<'a>,
    /// The outer rows, joined to the results so far.
    joined: LogicalPlan,
    has_as_of_joins: bool,
}

impl<'a> SubqueryResults<'a> {
    pub(super) fn new(rows: &'a OuterRows<'a>, has_as_of_joins: bool) -> Self {
        Self { rows, joined: rows.scan(), has_as_of_joins }
    }

    pub(super) fn finish(self) -> LogicalPlan {
        self.joined
    }

    /// Replaces the subqueries in a term of WHERE, where NULL counts as false.
    pub(super) fn condition(&mut self, term: Expr) -> Result<Expr> {
        let is_ours = !is_left_to_datafusion(&term)?;
        match term {
            Expr::InSubquery(InSubquery { expr, subquery, negated: false }) if is_ours => {
                let equal = self.comparison(&expr, &subquery.subquery, Operator::Eq)?;
                self.exists(&LogicalPlan::Filter(Filter::try_new(equal, subquery.subquery)?))
            }
            term => self.value(term),
        }
    }

    /// Replaces the subqueries in an expression by columns with their results.
    pub(super) fn value(&mut self, expr: Expr) -> Result<Expr> {
        let replaced = expr.transform_down(|expr| {
            if is_left_to_datafusion(&expr)? {
                return Ok(Transformed::no(expr));
            }
            Ok(Transformed::new(self.result_of(expr)?, true, TreeNodeRecursion::Jump))
        });
        replaced.data()
    }

    /// Joins the expression's own subquery, also a plain one.
    pub(super) fn result_of(&mut self, expr: Expr) -> Result<Expr> {
        Ok(match expr {
            Expr::ScalarSubquery(subquery) => self.first_value(&subquery.subquery)?,
            Expr::Exists(Exists { subquery, negated }) => {
                let found = self.exists(&subquery.subquery)?;
                if negated { !found } else { found }
            }
            Expr::InSubquery(InSubquery { expr, subquery, negated }) => {
                let equal = self.comparison(&expr, &subquery.subquery, Operator::Eq)?;
                let found = self.any(equal, &subquery.subquery)?;
                if negated { !found } else { found }
            }
            Expr::SetComparison(SetComparison { expr, subquery, op, quantifier }) => {
                let compared = self.comparison(&expr, &subquery.subquery, op)?;
                match quantifier {
                    SetQuantifier::Any => self.any(compared, &subquery.subquery)?,
                    SetQuantifier::All => !self.any(!compared, &subquery.subquery)?,
                }
            }
            expr => expr,
        })
    }

    fn first_value(&mut self, subquery: &LogicalPlan) -> Result<Expr> {
        if self.has_as_of_joins
            && let Some((joined, values)) = join_nearest(&self.joined, subquery, JoinType::Left, self.rows.names)?
            && let Some(value) = values.into_iter().next()
        {
            let name = self.rows.names.next("value");
            let columns = self.joined.schema().columns().into_iter().map(Expr::Column).chain([value.alias(&name)]);
            self.joined = LogicalPlanBuilder::from(joined).project(columns)?.build()?;
            return Ok(Expr::Column(Column::new_unqualified(name)));
        }
        let values = self.join(subquery)?;
        Ok(values.into_iter().next().map_or_else(|| lit(ScalarValue::Null), Expr::Column))
    }

    fn exists(&mut self, subquery: &LogicalPlan) -> Result<Expr> {
        let rows = LogicalPlanBuilder::from(without_selection(subquery).clone()).project([lit(true).alias("found")])?;
        // DISTINCT leaves one row for each outer row.
        let found = self.join(&rows.distinct()?.build()?)?;
        Ok(found.into_iter().next().map_or_else(|| lit(false), |found| Expr::Column(found).is_not_null()))
    }

    /// Whether a condition is true for any row of the subquery. NULL if it is true for none, but NULL for at least one.
    fn any(&mut self, condition: Expr, subquery: &LogicalPlan) -> Result<Expr> {
        let unknown = condition.clone().is_null();
        let aggregates = [bool_or(condition).alias("holds"), bool_or(unknown).alias("unknown")];
        let plan = LogicalPlanBuilder::from(subquery.clone()).aggregate(Vec::<Expr>::new(), aggregates)?.build()?;
        let mut answers = self.join(&plan)?.into_iter().map(Expr::Column);
        let (Some(holds), Some(unknown)) = (answers.next(), answers.next()) else { return Ok(lit(false)) };
        when(holds, lit(true)).when(unknown, lit(ScalarValue::Boolean(None))).otherwise(lit(false))
    }

    /// Compares the columns of a subquery's row with an expression of the outer row.
    fn comparison(&self, expr: &Expr, subquery: &LogicalPlan, op: Operator) -> Result<Expr> {
        let values = match in_subquery_tuple_values(expr, subquery)? {
            Some(values) => values.into_owned(),
            None => vec![expr.clone()],
        };
        let columns = subquery.schema().iter().map(|field| Expr::Column(Column::from(field)));
        let compared = values.into_iter().zip(columns).map(|(value, column)| {
            let value = as_outer(value, self.rows.scan().schema())?;
            Ok(Expr::BinaryExpr(BinaryExpr::new(Box::new(value), op, Box::new(column))))
        });
        let compared = compared.collect::<Result<Vec<_>>>()?;
        Ok(conjunction(compared).unwrap_or_else(|| lit(true)))
    }

    /// Joins a subquery that returns at most one row for each outer row. Returns the columns that have its values.
    fn join(&mut self, subquery: &LogicalPlan) -> Result<Vec<Column>> {
        let domain = CorrelationDomain::new(self.rows, subquery, self.has_as_of_joins)?;
        let pushed = domain.push(subquery)?;
        let width = subquery.schema().fields().len();
        let values: Vec<_> = (0..width).map(|_| Column::new_unqualified(self.rows.names.next("value"))).collect();
        let columns = pushed.plan.schema().iter().map(|field| Expr::Column(Column::from(field)));
        let value = |(place, column): (usize, Expr)| match values.get(place) {
            Some(value) => column.alias(&value.name),
            None => column,
        };
        let columns = columns.enumerate().map(value).collect::<Vec<_>>();
        let mut conditions = domain.matches_rows(&domain.outer_keys(), &pushed);
        let answers = LogicalPlanBuilder::from(pushed.plan).project(columns)?.build()?;
        if conditions.is_empty() {
            conditions.push(lit(true));
        }
        let joined = std::mem::take(&mut self.joined);
        self.joined = LogicalPlanBuilder::from(joined).join_on(answers, JoinType::Left, conditions)?.build()?;
        Ok(values)
    }
}

/// Removes the select list of EXISTS, which only asks whether there are rows. An aggregate or a window stays, since it
/// may change the number of rows.
fn without_selection(plan: &LogicalPlan) -> &LogicalPlan {
    match plan {
        LogicalPlan::Projection(Projection { input, .. }) => without_selection(input),
        LogicalPlan::Sort(sort) if sort.fetch.is_none() => without_selection(&sort.input),
        plan => plan,
    }
}
