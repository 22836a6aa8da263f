//! The constraints of a cast to a domain.

use datafusion::logical_expr::Expr;
use meridian_planner_binder::tree::{BoundQuery, ResolvedCall};
use meridian_planner_binder::types::{DomainPathStep, DomainType};

use super::value::LoweredExpr;
use super::{Frame, QueryLowering, Result, lost};
use crate::functions::domains::check_domain;

impl QueryLowering<'_> {
    /// The value, which fails unless it belongs to the domain, or its parts at the domain's path do.
    pub(super) fn constrained(
        &mut self,
        value: LoweredExpr,
        domain: &DomainType,
        call: &ResolvedCall,
    ) -> Result<LoweredExpr> {
        let body = call.body.as_ref().ok_or_else(|| lost("a constraint"))?;
        self.constrained_at(value, &domain.path, None, (domain, body))
    }

    /// `is_there` tells whether the record around the value is not NULL. The fields of a NULL have no constraints.
    fn constrained_at(
        &mut self,
        value: LoweredExpr,
        path: &[DomainPathStep],
        is_there: Option<Expr>,
        check: (&DomainType, &BoundQuery),
    ) -> Result<LoweredExpr> {
        match path {
            [] => self.once(value, |lowering, value| lowering.checked(value, is_there, check)),
            [DomainPathStep::Elements, rest @ ..] => {
                self.each(value, |lowering, element| lowering.constrained_at(element, rest, None, check))
            }
            [DomainPathStep::Field(at), rest @ ..] => self.with_fields(value, |lowering, is_there, mut fields| {
                fields[*at] = lowering.constrained_at(fields[*at].clone(), rest, Some(is_there.clone()), check)?;
                lowering.row(is_there, fields)
            }),
        }
    }

    fn checked(
        &mut self,
        value: LoweredExpr,
        is_there: Option<Expr>,
        (domain, body): (&DomainType, &BoundQuery),
    ) -> Result<LoweredExpr> {
        let frame = Frame { relations: [(0, vec![value.clone()])].into(), ..Frame::default() };
        let conditions = self.in_frame(frame, |lowering| lowering.values(&body.targets))?;
        let checks = conditions.into_iter().zip(domain.checks.iter().map(|(name, _)| Some(name.as_str())));
        let not_null = domain.not_null.then(|| (LoweredExpr::flag(value.expr.clone().is_not_null()), None));
        Ok(not_null.into_iter().chain(checks).fold(value, |value, (holds, check)| {
            let holds = is_there.iter().fold(holds, |holds, is_there| holds.when(is_there.clone(), None));
            LoweredExpr { expr: check_domain(value.expr, holds.expr, domain.violation(check)), ..value }
        }))
    }
}
