//! UNION, INTERSECT, EXCEPT and VALUES.

use std::sync::Arc;

use arrow::datatypes::{DataType, Field as ArrowField, Schema};
use datafusion::common::{DFSchema, NullEquality};
use datafusion::logical_expr::{Expr, Join, JoinConstraint, JoinType, LogicalPlan, Union, Values};
use meridian_planner_binder::tree::{self, SetKind, SetOperation};
use meridian_planner_binder::types::{BoundField, ExprType};

use super::calls::pair;
use super::keys::KeyPurpose;
use super::numbers::common_of;
use super::{LoweredExpr, LoweredQuery, QueryLowering, Result, lost, one_row, projected};
use crate::rules::decorrelate::has_subquery;
use crate::rules::effects::is_awaited;
use crate::rules::multisets::by_occurrence;
use crate::subplan::SubplanCall;

impl QueryLowering<'_> {
    pub(super) fn set_operation(&mut self, set: &SetOperation, columns: &[BoundField]) -> Result<LoweredQuery> {
        let inputs = set.inputs.iter().map(|input| self.derived(input, columns)).collect::<Result<Vec<_>>>()?;
        let types: Vec<&ExprType> = columns.iter().map(|column| &column.value_type).collect();
        if set.kind == SetKind::Union {
            let rows = self.union(inputs, columns)?;
            return if set.is_all { Ok(rows) } else { self.distinct(rows, &types) };
        }
        let mut inputs = inputs.into_iter();
        let first = inputs.next().ok_or_else(|| lost("an input"))?;
        let first = if set.is_all { first } else { self.distinct(first, &types)? };
        inputs.try_fold(first, |left, right| self.compared(left, right, &types, set))
    }

    fn union(&mut self, inputs: Vec<LoweredQuery>, columns: &[BoundField]) -> Result<LoweredQuery> {
        let common =
            |position: usize| common_of(&inputs.iter().map(|input| &input.columns[position]).collect::<Vec<_>>());
        let types: Vec<DataType> = (0..columns.len()).map(common).collect();
        let names: Vec<String> = columns.iter().map(|column| self.name(&column.name)).collect();
        let mut plans = Vec::with_capacity(inputs.len());
        for LoweredQuery { plan, columns } in inputs {
            let item = |((value, column_type), name): ((LoweredExpr, _), &String)| {
                Ok(self.represent(value, column_type)?.expr.alias(name))
            };
            let items = columns.into_iter().zip(&types).zip(&names).map(item).collect::<Result<_>>()?;
            let plan = projected(plan, items)?;
            plans.push(Arc::new(if plans.is_empty() { plan } else { self.lazy_branch(plan)? }));
        }
        let plan = match plans.len() {
            1 => Arc::unwrap_or_clone(plans.remove(0)),
            _ => LogicalPlan::Union(Union::try_new(plans)?),
        };
        Ok(LoweredQuery { columns: self.columns_of(&Arc::clone(plan.schema())), plan })
    }

    /// The rows of `left` that `right` has, or lacks.
    fn compared(
        &mut self,
        left: LoweredQuery,
        right: LoweredQuery,
        types: &[&ExprType],
        set: &SetOperation,
    ) -> Result<LoweredQuery> {
        let mut on = Vec::with_capacity(types.len());
        for ((one, other), column_type) in left.columns.iter().zip(right.columns).zip(types) {
            let [one, other] = pair(self.keys(vec![one.clone(), other], column_type, KeyPurpose::Hash)?)?;
            on.push((one.expr, other.expr));
        }
        let kind = if set.kind == SetKind::Intersect { JoinType::LeftSemi } else { JoinType::LeftAnti };
        let (one, other, nulls) = (Arc::new(left.plan), Arc::new(right.plan), NullEquality::NullEqualsNull);
        let join = Join::try_new(one, other, on, None, kind, JoinConstraint::On, nulls, false)?;
        Ok(LoweredQuery { plan: if set.is_all { by_occurrence(join)? } else { LogicalPlan::Join(join) }, ..left })
    }

    /// DataFusion evaluates VALUES while it plans. Rows that need more than that become a union.
    pub(super) fn list_of_values(
        &mut self,
        rows: &[Vec<tree::BoundExpr>],
        columns: &[BoundField],
    ) -> Result<LoweredQuery> {
        let rows = rows.iter().map(|row| self.values(row)).collect::<Result<Vec<_>>>()?;
        let needs_plan = |cell: &LoweredExpr| {
            let expr = &cell.expr;
            cell.literal().is_none()
                && (has_subquery(expr)
                    || expr.contains_outer()
                    || expr.is_volatile()
                    || is_awaited(expr)
                    || SubplanCall::is_within(expr))
        };
        if rows.len() == 1 || rows.iter().flatten().any(needs_plan) {
            return self
                .union(rows.into_iter().map(|columns| LoweredQuery { plan: one_row(), columns }).collect(), columns);
        }
        let field = |(position, column): (usize, &BoundField)| {
            let common = common_of(&rows.iter().map(|row| &row[position]).collect::<Vec<_>>());
            ArrowField::new(self.name(&column.name), common, true)
        };
        let fields: Vec<ArrowField> = columns.iter().enumerate().map(field).collect();
        let mut values: Vec<Vec<Expr>> = Vec::with_capacity(rows.len());
        for row in rows {
            let cell = |(cell, field): (LoweredExpr, &ArrowField)| Ok(self.represent(cell, field.data_type())?.expr);
            values.push(row.into_iter().zip(&fields).map(cell).collect::<Result<_>>()?);
        }
        let schema = Arc::new(DFSchema::try_from(Schema::new(fields))?);
        Ok(LoweredQuery { columns: self.columns_of(&schema), plan: LogicalPlan::Values(Values { schema, values }) })
    }
}
