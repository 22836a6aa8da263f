//! CASE, COALESCE, GREATEST, LEAST and NULLIF.

use datafusion::logical_expr::Operator;
use meridian_hyperfunctions::numerics::UNLIMITED;
use meridian_planner_binder::tree::{self, ConditionalKind, ExprKind};
use meridian_planner_binder::types::ExprType;

use super::calls::pair;
use super::collations::TextOrder;
use super::keys::KeyPurpose;
use super::value::flat_case;
use super::{LoweredExpr, QueryLowering, Result, lost};

impl QueryLowering<'_> {
    pub(super) fn case(&mut self, case: &tree::BoundCase) -> Result<LoweredExpr> {
        // Level by level, each CASE of a chain would copy and check all branches below it.
        let (mut branches, mut last) = (case.branches.iter().collect::<Vec<_>>(), case);
        while let Some(inner) = self.case_in_else(last) {
            branches.extend(&inner.branches);
            last = inner;
        }
        let mut whens = self.values(case.operand.iter().chain(branches.iter().map(|(when, _)| when)))?;
        let mut operand = None;
        if let Some(subject) = &case.operand {
            whens = self.keys(whens, &subject.value_type, KeyPurpose::Hash)?;
            operand = Some(Box::new(whens.remove(0).expr));
        }
        let results = self.values(branches.iter().map(|(_, then)| then).chain(&last.otherwise))?;
        let mut results = self.align(results)?;
        let otherwise = results.pop_if(|_| last.otherwise.is_some()).map(|value| value.expr);
        let data_type = results[0].data_type.clone();
        let branches = whens.into_iter().zip(results).map(|(when, then)| (Box::new(when.expr), Box::new(then.expr)));
        Ok(LoweredExpr::new(flat_case(operand, branches.collect(), otherwise), data_type))
    }

    /// The CASE in the ELSE of another, if the outer one can take over its branches.
    fn case_in_else<'e>(&mut self, case: &'e tree::BoundCase) -> Option<&'e tree::BoundCase> {
        let otherwise = case.otherwise.as_ref().filter(|_| case.operand.is_none())?;
        let ExprKind::Case(inner) = &otherwise.node else { return None };
        let is_computed = self.frame().computed.iter().any(|(known, _)| known == otherwise);
        (inner.operand.is_none() && !is_computed && !self.is_session_value(otherwise)).then_some(inner.as_ref())
    }

    pub(super) fn choice(
        &mut self,
        choice: ConditionalKind,
        arguments: &[tree::BoundExpr],
        value_type: &ExprType,
    ) -> Result<LoweredExpr> {
        let values = self.values(arguments)?;
        if choice == ConditionalKind::NullIf {
            let [value, other] = pair(values)?;
            return self.once(value, |lowering, value| {
                let is_equal = lowering.compare(Operator::Eq, value.clone(), other, value_type)?;
                Ok(LoweredExpr::null(&value.data_type)?.when(is_equal.expr, Some(value)))
            });
        }
        let mut values = self.align(values)?;
        let is_keyed = matches!(
            value_type,
            ExprType::Interval
                | ExprType::Jsonb
                | ExprType::Json
                | ExprType::Enum(_)
                | ExprType::Array(_)
                | ExprType::Record(_)
        );
        let is_keyed = is_keyed || value_type.has_citext();
        if choice != ConditionalKind::Coalesce {
            let is_greatest = choice == ConditionalKind::Greatest;
            if values.iter().all(|value| value.data_type == UNLIMITED) {
                return self.kernel(if is_greatest { "numeric_greatest" } else { "numeric_least" }, values);
            }

            let order = self.text_order(arguments)?;
            if !is_keyed && order == TextOrder::Bytes {
                return self.kernel(if is_greatest { "greatest" } else { "least" }, values);
            }
            return self.outermost(values, if is_greatest { Operator::Gt } else { Operator::Lt }, value_type, &order);
        }
        let mut rest = values.pop().ok_or_else(|| lost("an argument"))?;
        while let Some(value) = values.pop() {
            rest = self.once(value, |_, value| Ok(value.clone().when(value.expr.is_not_null(), Some(rest))))?;
        }
        Ok(rest)
    }

    /// GREATEST or LEAST as a tournament, whose depth grows only with the logarithm of the number of values.
    fn outermost(
        &mut self,
        mut values: Vec<LoweredExpr>,
        op: Operator,
        value_type: &ExprType,
        order: &TextOrder,
    ) -> Result<LoweredExpr> {
        if values.len() < 2 {
            return values.pop().ok_or_else(|| lost("an argument"));
        }
        let later = values.split_off(values.len() / 2);
        let winners =
            vec![self.outermost(values, op, value_type, order)?, self.outermost(later, op, value_type, order)?];
        self.once_each(winners, &|_| true, &mut |lowering, winners| {
            let [first, second] = pair(winners)?;
            let first_key = lowering.with_sort_keys(first.clone(), order)?;
            let second_key = lowering.with_sort_keys(second.clone(), order)?;
            let is_beyond = lowering.compare(op, second_key, first_key, value_type)?.expr;
            Ok(second.when(first.expr.clone().is_null().or(is_beyond), Some(first)))
        })
    }
}
