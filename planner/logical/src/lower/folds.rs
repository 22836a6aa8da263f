//! Calls of users' aggregates, and of the toolkit's. `functions::fold` runs those that need their rows in order.

use std::sync::Arc;

use datafusion::common::{Column, DFSchema};
use datafusion::logical_expr::{AggregateUDF, ScalarUDF, lit};
use meridian_planner_base::error::SqlError;
use meridian_planner_binder::registry::{FunctionImpl, TypePattern};
use meridian_planner_binder::tree::{self, ExprKind};

use super::aggregates::{AggregateCalls, AggregateClauses};
use super::{Frame, LoweredExpr, QueryLowering, Result, lost};
use crate::functions::closure::{ClosureMode, capture_inputs, input_schema};
use crate::functions::fold::{FoldSteps, fold, over_rows};
use crate::rules::guards::guard;
use crate::rules::nested_cases::compile_closure;

impl QueryLowering<'_> {
    /// The last state of a user's aggregate.
    pub(super) fn user_aggregate(
        &mut self,
        sink: &mut AggregateCalls,
        aggregate: &tree::BoundAggregate,
        values: Vec<LoweredExpr>,
        clauses: AggregateClauses,
    ) -> Result<LoweredExpr> {
        let call = &aggregate.call;
        // This checks the privilege to call the aggregate.
        self.catalog().routine(call, self.statement.environment)?;
        let held = |(value, argument): (LoweredExpr, &tree::BoundExpr)| {
            self.represent(value, &argument.value_type.arrow(None))
        };
        let mut values: Vec<LoweredExpr> = values.into_iter().zip(&call.arguments).map(held).collect::<Result<_>>()?;
        let function = fold(&call.function.name, self.steps(aggregate)?);
        values.extend(values.is_empty().then(|| LoweredExpr::constant(true)));
        match (&clauses.over, clauses.is_distinct) {
            (Some(_), true) => Err(SqlError::unsupported("DISTINCT is not implemented for window functions")),
            (Some(_), false) => self.emit_function(sink, function, &call.function.name, values, &clauses),
            (None, _) => self.in_order(sink, function, aggregate, values, clauses),
        }
    }

    /// A summary. Values of any type are stored as text.
    pub(super) fn summary(
        &mut self,
        sink: &mut AggregateCalls,
        name: &str,
        aggregate: &tree::BoundAggregate,
        mut values: Vec<LoweredExpr>,
        clauses: AggregateClauses,
    ) -> Result<LoweredExpr> {
        let call = &aggregate.call;
        for (at, place) in call.places.iter().enumerate() {
            if call.function.parameters[*place].value_type == TypePattern::Element {
                values[at] = self.summary_text(values[at].clone(), (&call.arguments[at]).into())?;
            }
        }
        if matches!(call.function.implementation, FunctionImpl::Zoned(_)) {
            values.extend(self.statement.environment.zone().map(LoweredExpr::constant));
        }
        if clauses.over.is_some() || (clauses.order.is_empty() && !clauses.is_distinct) {
            return self.emit(sink, name, values, &clauses);
        }
        let function = self.find_aggregate(name)?;
        let values = self.fitted(function.as_ref(), values)?;
        self.in_order(sink, function, aggregate, values, clauses)
    }

    fn in_order(
        &mut self,
        sink: &mut AggregateCalls,
        function: Arc<AggregateUDF>,
        aggregate: &tree::BoundAggregate,
        values: Vec<LoweredExpr>,
        mut clauses: AggregateClauses,
    ) -> Result<LoweredExpr> {
        if clauses.is_distinct {
            let arguments = self.values(&aggregate.call.arguments)?;
            clauses = self.distinct_rows(&arguments, &aggregate.call.arguments, clauses)?;
        }
        let row = self.row(lit(true), values)?;
        let rows = self.gather(sink, row, clauses)?;
        self.invoke(&over_rows(function, aggregate.result.arrow(None)), vec![rows])
    }

    fn steps(&mut self, aggregate: &tree::BoundAggregate) -> Result<FoldSteps> {
        let body = aggregate.call.body.as_ref().ok_or_else(|| lost("the steps of an aggregate"))?;
        let types =
            [&aggregate.result].into_iter().chain(aggregate.call.arguments.iter().map(|argument| &argument.value_type));
        let mut variables = Vec::new();
        for variable_type in types {
            let name = self.name("variable");
            variables.push(self.column(Column::new_unqualified(name), variable_type.arrow(None)));
        }
        let frame = Frame { relations: [(0, variables.clone())].into(), ..Frame::default() };
        let values = self.in_frame(frame, |lowering| lowering.values(&body.targets))?;
        let compiled = values.into_iter().map(|value| self.step(value, &variables)).collect::<Result<Vec<_>>>()?;
        let mut compiled = compiled.into_iter();
        let (initial, next) = compiled.next().zip(compiled.next()).ok_or_else(|| lost("a step"))?;
        let appends = matches!(&body.targets[1].node, ExprKind::Call(step)
            if matches!(step.function.implementation, FunctionImpl::Kernel("array_append"))
                && step.arguments.iter().all(|argument| matches!(argument.node, ExprKind::Column(_))));
        let (state_type, argument_count) = (variables[0].data_type.clone(), variables.len() - 1);
        Ok(FoldSteps { initial, next, seed: compiled.next(), appends, state_type, argument_count })
    }

    /// Compiles a new state, which is the first variable.
    fn step(&mut self, value: LoweredExpr, variables: &[LoweredExpr]) -> Result<ScalarUDF> {
        let value = self.represent(value, &variables[0].data_type)?;
        let mut inputs = variables.iter().map(|variable| (variable.expr.clone(), variable.data_type.clone())).collect();
        let body = capture_inputs(value.expr, &mut inputs, &|column| Ok(self.type_of(column)))?;
        if inputs.len() > variables.len() {
            return Err(SqlError::unsupported("the step of an aggregate reads more than its arguments"));
        }
        let body = guard(body, &Arc::new(DFSchema::try_from(input_schema(&inputs))?))?.data;
        Ok(compile_closure(ClosureMode::Value, body, value.data_type, &inputs, self.statement.base)?)
    }
}
