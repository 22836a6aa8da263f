//! Subqueries in expressions, and ANY and ALL.

use std::sync::Arc;

use arrow::datatypes::DataType;
use datafusion::common::{ScalarValue, Spans};
use datafusion::functions::core::r#struct;
use datafusion::logical_expr::expr::{Exists, InSubquery, SetComparison, SetQuantifier};
use datafusion::logical_expr::{Aggregate, Expr, LogicalPlan, LogicalPlanBuilder, SortExpr, Subquery, lit};
use meridian_planner_binder::registry::{ComparisonOp, FunctionImpl, SpecialFunction, Volatility};
use meridian_planner_binder::tree::{self, BoundQuery, ExprKind, ResolvedCall, SublinkKind};
use meridian_planner_binder::types::ExprType;
use meridian_proto::arrays::ArrayLayout;

use super::aggregates::{AggregateCalls, AggregateClauses};
use super::calls::pair;
use super::keys::{KeyPurpose, compare_fields, operator_of};
use super::value::DeclaredType;
use super::{Frame, LoweredExpr, LoweredQuery, QueryLowering, Result};
use crate::functions::or_empty::or_empty;
use crate::functions::quantified::quantified;
use crate::rules::decorrelate::outer_columns;
use crate::rules::sorted_inputs::keep_order;
use crate::wide_schemas::IndexedSchema;

/// Most fields of a comparison that DataFusion sees. It rebuilds the comparison for each constant field.
const VISIBLE_FIELDS_MAX: usize = 16;

impl QueryLowering<'_> {
    pub(super) fn sublink(&mut self, sublink: &SublinkKind, query: &BoundQuery) -> Result<LoweredExpr> {
        if *sublink == SublinkKind::Value && is_wrapper(query) {
            return self.in_frame(Frame::default(), |lowering| lowering.value(&query.targets[0]));
        }
        self.has_subqueries = true;
        self.subquery_depth += 1;
        let value = self.subquery_expression(sublink, query);
        self.subquery_depth -= 1;
        let value = self.place_subquery(value?, query)?;
        if *sublink == SublinkKind::Array { self.invoke(&or_empty(), vec![value]) } else { Ok(value) }
    }

    fn subquery_expression(&mut self, sublink: &SublinkKind, query: &BoundQuery) -> Result<LoweredExpr> {
        match sublink {
            SublinkKind::Value => self.apart(|lowering| lowering.query(query)).map(scalar),
            SublinkKind::Exists => {
                let mut rows =
                    self.apart(|lowering| lowering.query(without_targets(query).as_ref().unwrap_or(query)))?;
                if rows.columns.is_empty() {
                    // DataFusion cannot join a subquery without columns.
                    rows = self.project(rows.plan, vec![("found", LoweredExpr::constant(true))])?;
                }
                if outer_columns(&rows.plan)?.is_empty() {
                    // No later row needs to be read, and none may fail or have side effects.
                    rows.plan = LogicalPlanBuilder::from(rows.plan).limit(0, Some(1))?.build()?;
                }
                Ok(LoweredExpr::flag(Expr::Exists(Exists::new(subquery(rows.plan), false))))
            }
            SublinkKind::Array => {
                let (rows, order) = self.apart(|lowering| lowering.sorted_query(query, true))?;
                self.array_of_rows(rows, order)
            }
            SublinkKind::Quantified { values, comparison, is_all } => {
                self.quantified_query(values, *comparison, *is_all, query)
            }
        }
    }

    /// A subquery for the array of the rows; NULL if there are none.
    pub(super) fn array_of_rows(&mut self, rows: LoweredQuery, order: Vec<SortExpr>) -> Result<LoweredExpr> {
        let mut sink = AggregateCalls::default();
        let array = self.emit(
            &mut sink,
            "array_agg",
            rows.columns,
            &AggregateClauses { order, ..AggregateClauses::default() },
        )?;
        let plan = LogicalPlan::Aggregate(Aggregate::try_new(Arc::new(rows.plan), Vec::new(), sink.calls)?);
        self.project(keep_order(plan)?, vec![("array", array)]).map(scalar)
    }

    /// All fields must come from one run. Equal plans become one join, but each lowering makes up new names.
    pub(super) fn row_subquery(&mut self, query: &Arc<BoundQuery>) -> Result<LoweredExpr> {
        let value = match self.frame().row_subquery.take() {
            Some((known, depth, value)) if Arc::ptr_eq(&known, query) && depth == self.depth => value,
            _ => self.sublink(&SublinkKind::Value, query)?,
        };
        self.frame().row_subquery = Some((Arc::clone(query), self.depth, value.clone()));
        Ok(value)
    }

    fn quantified_query(
        &mut self,
        values: &[tree::BoundExpr],
        comparison: ComparisonOp,
        is_all: bool,
        query: &BoundQuery,
    ) -> Result<LoweredExpr> {
        let LoweredQuery { plan, columns } = self.apart(|lowering| lowering.query(query))?;
        let usage = if comparison.orders() { KeyPurpose::Order } else { KeyPurpose::Equality };
        let is_membership = matches!((comparison, is_all), (ComparisonOp::Eq, false) | (ComparisonOp::NotEq, true));
        // DataFusion would compare rows as structs, in which NULL is a value. So the subquery compares their fields.
        let by_fields = values.len() > 1 && !is_membership;
        let columns =
            if by_fields && values.len() > VISIBLE_FIELDS_MAX { with_constants(columns, &plan) } else { columns };
        let (mut outer, mut inner) = (Vec::new(), Vec::new());
        for ((value, column), target) in values.iter().zip(columns).zip(&query.targets) {
            let left = if by_fields { self.apart(|lowering| lowering.value(value))? } else { self.value(value)? };
            let mut sides = vec![left, self.cast(column, target.into(), DeclaredType::plain(&value.value_type))?];
            if comparison.orders() {
                sides = self.collated_together(sides, [value, &tree::BoundExpr::column(0, 0, &target.field(""))])?;
            }
            let [left, right] = pair(self.keys(sides, &value.value_type, usage)?)?;
            outer.push(left.expr);
            inner.push(("key", right));
        }
        if by_fields {
            let holds =
                compare_fields(outer.into_iter().zip(inner.into_iter().map(|(_, key)| key.expr)).collect(), comparison);
            let holds = if values.len() > VISIBLE_FIELDS_MAX {
                self.opaque(LoweredExpr::flag(holds))?
            } else {
                LoweredExpr::flag(holds)
            };
            let answers = subquery(self.project(plan, vec![("holds", holds)])?.plan);
            return Ok(LoweredExpr::flag(Expr::InSubquery(InSubquery::new(Box::new(lit(!is_all)), answers, is_all))));
        }
        let rows = subquery(self.project(plan, inner)?.plan);
        let value = Box::new(if outer.len() == 1 { outer.remove(0) } else { r#struct().call(outer) });
        Ok(LoweredExpr::flag(match (comparison, is_all) {
            (ComparisonOp::Eq, false) | (ComparisonOp::NotEq, true) => {
                Expr::InSubquery(InSubquery::new(value, rows, is_all))
            }
            _ => {
                let quantifier = if is_all { SetQuantifier::All } else { SetQuantifier::Any };
                Expr::SetComparison(SetComparison::new(value, rows, operator_of(comparison), quantifier))
            }
        }))
    }

    /// An operator between a value and each element of an array.
    pub(super) fn quantified(&mut self, call: &ResolvedCall, is_all: bool) -> Result<LoweredExpr> {
        let [value, array] = pair(self.values(&call.arguments)?)?;
        let (array, value_type) = (self.without_vectors(array)?, &call.arguments[0].value_type);
        let FunctionImpl::Compare(comparison) = call.function.implementation else {
            let answers = self.once(value, |lowering, value| {
                lowering.each(array, |lowering, element| {
                    Ok(lowering.apply(call, vec![value, element], &ExprType::Bool)?.remove(0))
                })
            })?;
            return Ok(LoweredExpr::flag(quantified(
                LoweredExpr::constant(true).expr,
                ComparisonOp::Eq,
                is_all,
                answers.expr,
            )));
        };
        let is_membership = matches!((comparison, is_all), (ComparisonOp::Eq, false) | (ComparisonOp::NotEq, true));
        let array = if is_membership { self.folded(array) } else { self.folded_if_known(array) };
        if let Some(ScalarValue::List(list)) = array.literal().filter(|list| is_membership && !list.is_null())
            && let elements = ArrayLayout::elements_of(list, 0)
            && !elements.is_empty()
        {
            let items = elements.map(|at| Ok(LoweredExpr::constant(ScalarValue::try_from_array(list.values(), at)?)));
            return self.is_among([Ok(value)].into_iter().chain(items).collect::<Result<_>>()?, value_type, is_all);
        }
        let mut sides = vec![value, array];
        if comparison.orders() {
            sides = self.collated_together(sides, &call.arguments)?;
        }
        let [value, array] = pair(sides)?;
        let (value, array) = match value_type {
            ExprType::Enum(_) if !comparison.orders() => (value, array),
            ExprType::Numeric
                if matches!(value.data_type, DataType::Decimal128(..)) && value.data_type == *array.element() =>
            {
                (value, array)
            }
            _ => (
                self.key(value, value_type, KeyPurpose::Part)?,
                self.key(array, &value_type.clone().array(), KeyPurpose::Part)?,
            ),
        };
        Ok(LoweredExpr::flag(quantified(value.expr, comparison, is_all, array.expr)))
    }
}

pub(super) fn is_correlated(query: &BoundQuery) -> bool {
    query.any(&mut |part, depth| part.level().is_some_and(|up| up > depth))
}

/// Replaces the constant columns of a plan by their values. DataFusion would trace each constant through the whole
/// expression that reads them all.
fn with_constants(columns: Vec<LoweredExpr>, plan: &LogicalPlan) -> Vec<LoweredExpr> {
    let LogicalPlan::Projection(list) = plan else { return columns };
    let schema = IndexedSchema::new(&list.schema);
    let constant_of = |column: &LoweredExpr| match &list.expr[schema.position_of(column.expr.try_as_col()?).ok()?] {
        Expr::Alias(alias) if alias.expr.as_literal().is_some() => {
            Some(LoweredExpr::new(Expr::clone(&alias.expr), column.data_type.clone()))
        }
        _ => None,
    };
    columns.into_iter().map(|column| constant_of(&column).unwrap_or(column)).collect()
}

/// Whether a query only computes a value from further subqueries, and so needs no join of its own.
fn is_wrapper(query: &BoundQuery) -> bool {
    query.volatility == Volatility::Immutable
        && query.relations.is_empty()
        && query.ctes.is_empty()
        && query.groups.is_none()
        && query.windows.is_empty()
        && query.expressions().len() == 1
        && query.any(&mut |part, _| matches!(part.node, ExprKind::Subquery(..)))
}

/// The query of EXISTS without its computed columns; `None` if it has none, or they may change its number of rows.
fn without_targets(query: &BoundQuery) -> Option<BoundQuery> {
    let is_simple = query.groups.is_none() && query.sets.is_empty() && query.offset.is_none() && !query.with_ties;
    let computes =
        query.targets.iter().any(|target| !matches!(target.node, ExprKind::Column(_) | ExprKind::Constant(_)));
    // A column that the role may not read fails only where it is lowered.
    let is_denied = query.targets.iter().any(|target| target.any(&mut |part, _| is_denied_column(part)));
    (is_simple && computes && !is_denied && query.inline_lock.is_none()).then(|| BoundQuery {
        targets: Vec::new(),
        names: Vec::new(),
        order: Vec::new(),
        distinct: None,
        ..query.clone()
    })
}

fn is_denied_column(expr: &tree::BoundExpr) -> bool {
    let ExprKind::Call(call) = &expr.node else { return false };
    matches!(call.function.implementation, FunctionImpl::Special(SpecialFunction::Denied))
}

pub(super) fn subquery(plan: LogicalPlan) -> Subquery {
    Subquery { outer_ref_columns: plan.all_out_ref_exprs(), subquery: Arc::new(plan), spans: Spans::new() }
}

pub(super) fn scalar(mut rows: LoweredQuery) -> LoweredExpr {
    LoweredExpr::new(Expr::ScalarSubquery(subquery(rows.plan)), rows.columns.remove(0).data_type)
}
