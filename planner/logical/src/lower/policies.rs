//! The condition of row-level security: an ordinary filter on the scan, below a barrier.

use std::sync::Arc;

use arrow::datatypes::{Field, Schema};
use datafusion::common::{Column, DFSchema};
use datafusion::logical_expr::{Expr, LogicalPlan};
use meridian_fragment::TreeWalk;
use meridian_planner_base::error::SqlError;
use meridian_planner_binder::registry::{FunctionImpl, Volatility};
use meridian_planner_binder::tree::{self, BoundQuery, ExprKind};

use super::{Frame, LoweredExpr, QueryLowering, Result};
use crate::functions::convert::reads_times;
use crate::functions::session::SessionInput;
use crate::functions::simplified;
use crate::generic_plan::PlanParameter;
use crate::generic_values::check_reusable;
use crate::rules::barrier::SecurityBarrier;
use crate::rules::guards::guard;
use crate::session_values::SessionValue;

impl QueryLowering<'_> {
    pub(super) fn under_policy(&mut self, scan: LogicalPlan, policy: &tree::BoundExpr) -> Result<LogicalPlan> {
        let frame = Frame { relations: [(0, self.columns_of(scan.schema()))].into(), ..Frame::default() };
        let was_in_policy = std::mem::replace(&mut self.is_in_policy, true);
        let visible = self.apart(|lowering| {
            lowering.in_frame(frame, |lowering| lowering.apply_where(scan, &BoundQuery::default(), policy.terms()))
        });
        self.is_in_policy = was_in_policy;
        self.has_policies = true;
        visible.map(SecurityBarrier::above_policy)
    }

    /// Whether a part of a policy becomes one plan parameter.
    pub(super) fn is_session_value(&self, expr: &tree::BoundExpr) -> bool {
        let needs_plan = |part: &tree::BoundExpr| {
            part.level().is_some()
                || matches!(&part.node, ExprKind::Call(call) if matches!(call.function.implementation, FunctionImpl::Routine(_)))
                || matches!(
                    part.node,
                    ExprKind::Subquery(..) | ExprKind::Window(_) | ExprKind::Set(_) | ExprKind::Grouping(_)
                )
        };
        self.is_in_policy
            && self.statement.generic.is_some()
            && self.session_inputs.is_none()
            && !expr.own_parts().any(needs_plan)
            && expr.volatility() == Volatility::Stable
    }

    pub(super) fn session_value(&mut self, expr: &tree::BoundExpr) -> Result<LoweredExpr> {
        self.session_inputs = Some(Vec::new());
        let lowered = self.value(expr);
        let inputs = self.session_inputs.take().unwrap_or_default();
        let Some(generic) = self.statement.generic.filter(|_| !inputs.is_empty()) else { return lowered };
        let value = lowered?;
        check_reusable(&value.expr)?;
        // Only a constant array prunes, and the text of a time may be `today`.
        let reads_time = |part: &Expr| Ok(matches!(part, Expr::ScalarFunction(call) if reads_times(&call.func)));
        if value.data_type.is_nested() || value.expr.exists(reads_time)? {
            return Err(SqlError::unsupported("a policy reads an array or a time from a setting"));
        }
        let fields =
            inputs.iter().enumerate().map(|(index, input)| Field::new(input_name(index), input.data_type(), true));
        let schema = Arc::new(Schema::new(fields.collect::<Vec<_>>()));
        let columns = Arc::new(DFSchema::try_from(Arc::clone(&schema))?);
        let base = self.statement.base;
        let expr =
            base.create_physical_expr(guard(simplified(base, value.expr, &columns)?, &columns)?.data, &columns)?;
        let parameter = PlanParameter::Session(SessionValue { inputs, schema, expr });
        Ok(LoweredExpr::new(
            generic.computed(parameter, Field::new("session", value.data_type.clone(), true)),
            value.data_type,
        ))
    }

    /// The column that stands for a call within a session value.
    pub(super) fn session_input(&mut self, kernel: &str, arguments: &[LoweredExpr]) -> Option<LoweredExpr> {
        let inputs = self.session_inputs.as_mut()?;
        let input = SessionInput::find(kernel, &arguments.iter().map(LoweredExpr::literal).collect::<Vec<_>>())?;
        let (name, data_type) = (input_name(inputs.len()), input.data_type());
        inputs.push(input);
        Some(self.column(Column::new_unqualified(name), data_type))
    }
}

fn input_name(index: usize) -> String {
    format!("session input {index}")
}
