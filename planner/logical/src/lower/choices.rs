//! CASE, COALESCE, GREATEST, LEAST and NULLIF.

use datafusion::logical_expr::Operator;
use meridian_planner_binder::tree::{self, Choice};
use meridian_planner_binder::types::Type;

use super::calls::pair;
use super::keys::Use;
use super::value::flat_case;
use super::{Lowering, Result, Value, lost};

impl Lowering<'_> {
    pub(super) fn case(&mut self, case: &tree::Case) -> Result<Value> {
        let mut whens = self.values(case.operand.iter().chain(case.branches.iter().map(|(when, _)| when)))?;
        let mut operand = None;
        if let Some(subject) = &case.operand {
            whens = self.keys(whens, &subject.of, Use::Hash)?;
            operand = Some(Box::new(whens.remove(0).expr));
        }
        let results = self.values(case.branches.iter().map(|(_, then)| then).chain(&case.otherwise))?;
        let mut results = self.align(results)?;
        let otherwise = results.pop_if(|_| case.otherwise.is_some()).map(|value| value.expr);
        let data_type = results[0].data_type.clone();
        let branches = whens.into_iter().zip(results).map(|(when, then)| (Box::new(when.expr), Box::new(then.expr)));
        Ok(Value::new(flat_case(operand, branches.collect(), otherwise), data_type))
    }

    pub(super) fn choice(&mut self, choice: Choice, arguments: &[tree::Expr], of: &Type) -> Result<Value> {
        let values = self.values(arguments)?;
        if choice == Choice::NullIf {
            let [value, other] = pair(values)?;
            return self.once(value, |lowering, value| {
                let is_equal = lowering.compare(Operator::Eq, value.clone(), other, of)?;
                Ok(Value::null(&value.data_type)?.when(is_equal.expr, Some(value)))
            });
        }
        let mut values = self.align(values)?;
        // A numeric without limits begins with its key.
        let is_keyed =
            matches!(of, Type::Interval | Type::Jsonb | Type::Json | Type::Enum(_) | Type::Array(_) | Type::Record(_));
        if choice != Choice::Coalesce && !is_keyed {
            return self.kernel(if choice == Choice::Greatest { "greatest" } else { "least" }, values);
        }
        if choice != Choice::Coalesce {
            return self.outermost(values, if choice == Choice::Greatest { Operator::Gt } else { Operator::Lt }, of);
        }
        let mut rest = values.pop().ok_or_else(|| lost("an argument"))?;
        while let Some(value) = values.pop() {
            rest = self.once(value, |_, value| Ok(value.clone().when(value.expr.is_not_null(), Some(rest))))?;
        }
        Ok(rest)
    }

    /// GREATEST or LEAST as a tournament, whose depth grows only with the logarithm of the number of values.
    fn outermost(&mut self, mut values: Vec<Value>, op: Operator, of: &Type) -> Result<Value> {
        if values.len() < 2 {
            return values.pop().ok_or_else(|| lost("an argument"));
        }
        let later = values.split_off(values.len() / 2);
        let winners = vec![self.outermost(values, op, of)?, self.outermost(later, op, of)?];
        self.once_each(winners, &|_| true, &mut |lowering, winners| {
            let [first, second] = pair(winners)?;
            let is_beyond = lowering.compare(op, second.clone(), first.clone(), of)?.expr;
            Ok(second.when(first.expr.clone().is_null().or(is_beyond), Some(first)))
        })
    }
}
