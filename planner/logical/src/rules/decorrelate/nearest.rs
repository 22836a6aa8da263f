//! Turns a subquery for the nearest row in time into an as-of join:
//!
//! ```text
//! SELECT ... FROM rows WHERE key = outer.key AND time <= outer.time ORDER BY time DESC LIMIT 1
//! ```
//!
//! The order may also ascend, and the time may have an edge on each side. Other conditions must name no outer column.
//! Below any other LIMIT, such a join finds the few rows that may be among the first.

use std::sync::Arc;

use datafusion::common::tree_node::{Transformed, TransformedResult};
use datafusion::common::{Column, DFSchema, JoinType, Result};
use datafusion::logical_expr::utils::{conjunction, split_conjunction};
use datafusion::logical_expr::{
    BinaryExpr, Expr, ExprSchemable, FetchType, Filter, LogicalPlan, LogicalPlanBuilder, Operator, SkipType, Sort,
    SortExpr, when,
};
use meridian_fragment::{PartnerChoice, PartnerCount, TreeWalk, is_series_key, is_series_time};

use super::as_of::{AsOfCondition, AsOfJoin};
use super::outer_rows::NameGenerator;
use super::scope::{has_subquery, outer_columns};
use crate::rules::partial_functions::is_partial;

/// The inner side of an as-of join. Expressions are over the columns of its rows.
pub(super) struct NearestRows {
    rows: LogicalPlan,
    values: Vec<Expr>,
    time: Expr,
    partners: PartnerChoice,
    terms: Terms,
    /// The terms that name no outer column.
    own: Vec<Expr>,
}

/// A subquery of this form, from its top down to some operator. Expressions are over that operator's columns.
struct NearestRowQuery {
    values: Vec<Expr>,
    has_limit: bool,
    /// The key of ORDER BY, and the row that it picks.
    order: Option<(Expr, PartnerChoice)>,
    terms: Vec<Expr>,
}

/// The terms that name outer columns. Each pair has the outer expression first.
#[derive(Default)]
struct Terms {
    keys: Vec<(Expr, Expr)>,
    from: Option<(Expr, bool)>,
    to: Option<(Expr, bool)>,
}

/// `outer` joined to the nearest rows, and the subquery's values over that join. `None` for any other subquery.
pub(super) fn join_nearest(
    outer: &LogicalPlan,
    subquery: &LogicalPlan,
    kind: JoinType,
    names: &NameGenerator,
) -> Result<Option<(LogicalPlan, Vec<Expr>)>> {
    let Some(nearest) = NearestRows::find(subquery, None, outer.schema())? else { return Ok(None) };
    nearest.join(outer.clone(), kind, PartnerCount::ONE, names).map(Some)
}

impl NearestRows {
    /// The rows of a sort whose first key is a time with an outer edge. `None` for any other sort.
    pub(super) fn of_sort(sort: &Sort, outer: &DFSchema) -> Result<Option<Self>> {
        let Some(by) = sort.expr.first().filter(|by| is_pure(&by.expr)) else { return Ok(None) };
        let Some(found) = Self::find(&sort.input, Some(order_of(by)), outer)? else { return Ok(None) };

        // The join would apply a partial function to rows that no outer row asks for.
        let keys = found.terms.keys.iter().map(|(_, inner)| inner);
        let may_fail = found.own.iter().chain(keys).chain([&found.time]).any(is_partial);
        Ok(if may_fail { None } else { Some(found) })
    }

    /// `order` is known if `plan` lies below the subquery's LIMIT and ORDER BY.
    fn find(plan: &LogicalPlan, order: Option<(Expr, PartnerChoice)>, outer: &DFSchema) -> Result<Option<Self>> {
        let values = plan.schema().columns().into_iter().map(Expr::Column).collect();
        let top = NearestRowQuery { values, has_limit: order.is_some(), order, terms: Vec::new() };
        let Some((NearestRowQuery { values, order: Some((time, partners)), terms, .. }, rows)) = top.down(plan)? else {
            return Ok(None);
        };
        let is_in_reach = outer_columns(plan)?.iter().all(|(column, _)| outer.has_column(column));
        if !is_in_reach || time.contains_outer() || outer.join(rows.schema()).is_err() {
            return Ok(None);
        }

        let (correlated, own): (Vec<_>, Vec<_>) = terms.into_iter().partition(Expr::contains_outer);
        let Some(terms) = Terms::of(correlated, &time, outer, rows.schema())? else { return Ok(None) };
        Ok(Some(Self { rows: rows.clone(), values, time, partners, terms, own }))
    }

    /// `outer` joined to the nearest rows, and the values over that join.
    pub(super) fn join(
        self,
        outer: LogicalPlan,
        kind: JoinType,
        count: PartnerCount,
        names: &NameGenerator,
    ) -> Result<(LogicalPlan, Vec<Expr>)> {
        let Self { rows, values, time, partners, terms, own } = self;
        let mut of_outer = Vec::new();
        let mut of_inner = Vec::new();
        let column = |expr: Expr, computed: &mut Vec<Expr>| match expr {
            Expr::Column(column) => column,
            expr => {
                let name = names.next("key");
                computed.push(expr.alias(&name));
                Column::new_unqualified(name)
            }
        };
        let keys =
            terms.keys.into_iter().map(|(outer, inner)| (column(outer, &mut of_outer), column(inner, &mut of_inner)));
        let keys = keys.collect();
        let [from, to] =
            [terms.from, terms.to].map(|edge| edge.map(|(time, is_in)| (column(time, &mut of_outer), is_in)));
        let predicate = conjunction(own.into_iter().chain([time.clone().is_not_null()]));
        let time = column(time, &mut of_inner);
        let rows = predicate
            .into_iter()
            .try_fold(rows, |rows, predicate| Filter::try_new(predicate, Arc::new(rows)).map(LogicalPlan::Filter))?;
        let is_matched = Expr::Column(time.clone()).is_not_null();
        let value = |value: Expr| match value {
            Expr::Column(_) => Ok(value),
            value if kind == JoinType::Left => when(is_matched.clone(), as_columns(value)?).end(),
            value => as_columns(value),
        };
        let values = values.into_iter().map(value).collect::<Result<_>>()?;
        let on = AsOfCondition { kind, keys, time, from, to, partners, count };
        let join = AsOfJoin::try_new(beside_columns(outer, of_outer)?, beside_columns(rows, of_inner)?, on)?;
        Ok((join.into_plan(), values))
    }
}

impl NearestRowQuery {
    /// Follows the subquery down to the rows that name no outer column.
    fn down(mut self, plan: &LogicalPlan) -> Result<Option<(Self, &LogicalPlan)>> {
        if self.order.is_some() && outer_columns(plan)?.is_empty() {
            return Ok(Some((self, plan)));
        }
        let (input, exprs) = match plan {
            LogicalPlan::Subquery(subquery) => return self.down(&subquery.subquery),
            LogicalPlan::Limit(limit) if !self.has_limit => {
                let counts = (limit.get_skip_type()?, limit.get_fetch_type()?);
                self.has_limit = matches!(counts, (SkipType::Literal(0), FetchType::Literal(Some(1))));
                return if self.has_limit { self.down(&limit.input) } else { Ok(None) };
            }
            LogicalPlan::Sort(sort) if self.has_limit && self.order.is_none() && sort.fetch.is_none() => {
                let [by] = sort.expr.as_slice() else { return Ok(None) };
                self.order = Some(order_of(by));
                return if is_pure(&by.expr) { self.down(&sort.input) } else { Ok(None) };
            }
            LogicalPlan::Filter(filter) if self.order.is_some() && is_pure(&filter.predicate) => {
                self.terms.splice(0..0, split_conjunction(&filter.predicate).into_iter().cloned());
                return self.down(&filter.input);
            }
            LogicalPlan::SubqueryAlias(alias) => {
                (&alias.input, alias.input.schema().columns().into_iter().map(Expr::Column).collect())
            }
            LogicalPlan::Projection(projection) if projection.expr.iter().all(is_pure) => {
                (&projection.input, projection.expr.iter().cloned().map(Expr::unalias).collect::<Vec<_>>())
            }
            _ => return Ok(None),
        };
        for expr in self.values.iter_mut().chain(&mut self.terms).chain(self.order.iter_mut().map(|(by, _)| by)) {
            let Some(below) = below(expr, plan.schema(), &exprs)? else { return Ok(None) };
            *expr = below;
        }
        self.down(input)
    }
}

impl Terms {
    fn of(terms: Vec<Expr>, time: &Expr, outer: &DFSchema, inner: &DFSchema) -> Result<Option<Self>> {
        let mut found = Self::default();
        let is_outer = |expr: &Expr| !expr.any_column_refs();
        for term in terms {
            let Expr::BinaryExpr(BinaryExpr { left, op, right }) = term else { return Ok(None) };
            let (of_inner, op, of_outer) = match op.swap() {
                _ if is_outer(&right) && !left.contains_outer() => (*left, op, as_columns(*right)?),
                Some(op) if is_outer(&left) && !right.contains_outer() => (*right, op, as_columns(*left)?),
                _ => return Ok(None),
            };
            let inner_type = of_inner.get_type(inner)?;
            let is_time = of_inner == *time && is_series_time(&inner_type);
            let edge = match op {
                _ if inner_type != of_outer.get_type(outer)? => return Ok(None),
                Operator::Eq if is_series_key(&inner_type) => {
                    found.keys.push((of_outer, of_inner));
                    continue;
                }
                Operator::Gt | Operator::GtEq if is_time => &mut found.from,
                Operator::Lt | Operator::LtEq if is_time => &mut found.to,
                _ => return Ok(None),
            };
            if edge.replace((of_outer, matches!(op, Operator::GtEq | Operator::LtEq))).is_some() {
                return Ok(None);
            }
        }
        // Without an edge the nearest row is an end of its series, which a leaf finds without reading the others.
        Ok((found.from.is_some() || found.to.is_some()).then_some(found))
    }
}

/// An expression over the output of a projection, as one over its input. `None` if it would compute with computed
/// columns: over many projections it could grow without bounds.
pub(super) fn below(expr: &Expr, schema: &DFSchema, exprs: &[Expr]) -> Result<Option<Expr>> {
    let mut has_grown = false;
    let replaced = expr.clone().transform_up(|part| {
        let Expr::Column(column) = &part else { return Ok(Transformed::no(part)) };
        let source = &exprs[schema.index_of_column(column)?];
        has_grown |= !matches!(source, Expr::Column(_)) && !matches!(expr, Expr::Column(_));
        Ok(Transformed::yes(source.clone()))
    });
    let replaced = replaced.data()?;
    Ok(if has_grown { None } else { Some(replaced) })
}

fn order_of(by: &SortExpr) -> (Expr, PartnerChoice) {
    (by.expr.clone(), if by.asc { PartnerChoice::Earliest } else { PartnerChoice::Latest })
}

fn is_pure(expr: &Expr) -> bool {
    !has_subquery(expr) && !expr.is_volatile()
}

/// The expression with its outer columns as plain ones.
pub(super) fn as_columns(expr: Expr) -> Result<Expr> {
    let plain = expr.transform_up(|part| match part {
        Expr::OuterReferenceColumn(_, column) => Ok(Transformed::yes(Expr::Column(column))),
        part => Ok(Transformed::no(part)),
    });
    plain.data()
}

/// Adds columns to the plan's output.
pub(super) fn beside_columns(plan: LogicalPlan, more: Vec<Expr>) -> Result<LogicalPlan> {
    if more.is_empty() {
        return Ok(plan);
    }
    let columns = plan.schema().iter().map(|field| Expr::Column(Column::from(field))).chain(more).collect::<Vec<_>>();
    LogicalPlanBuilder::from(plan).project(columns)?.build()
}
