//! The constraints of a cast to a domain.

use meridian_planner_binder::tree::Call;
use meridian_planner_binder::types::DomainType;

use super::value::Value;
use super::{Frame, Lowering, Result, lost};
use crate::functions::domains::check_domain;

impl Lowering<'_> {
    /// The value, which fails unless it belongs to the domain.
    pub(super) fn constrained(&mut self, value: Value, domain: &DomainType, call: &Call) -> Result<Value> {
        let body = call.body.as_ref().ok_or_else(|| lost("a constraint"))?;
        self.once(value, |lowering, value| {
            let frame = Frame { relations: [(0, vec![value.clone()])].into(), ..Frame::default() };
            let conditions = lowering.in_frame(frame, |lowering| lowering.values(&body.targets))?;
            let checks = conditions.into_iter().zip(domain.checks.iter().map(|(name, _)| Some(name.as_str())));
            let not_null = domain.not_null.then(|| (Value::flag(value.expr.clone().is_not_null()), None));
            Ok(not_null.into_iter().chain(checks).fold(value, |value, (holds, check)| Value {
                expr: check_domain(value.expr, holds.expr, domain.violation(check)),
                ..value
            }))
        })
    }
}
