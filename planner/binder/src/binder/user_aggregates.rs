//! Aggregates of CREATE AGGREGATE. The [`BoundAggregate`] computes the state. It stands within a call of the same
//! routine, which turns the state into the result. So all that looks for the calls of routines finds this one, too.

use std::sync::Arc;

use meridian_planner_base::error::SqlError;
use meridian_planner_syntax::name::QualifiedName;

use super::literals::{literal, null};
use super::{Binder, QueryParameters};
use crate::Result;
use crate::overloads::OverloadArguments;
use crate::registry::AggregateTransition;
use crate::tree::{BoundAggregate, BoundExpr, BoundQuery, ExprKind, RelationSource, ResolvedCall};
use crate::types::{BoundField, ExprType};

impl Binder<'_> {
    /// Makes a user's aggregate give its state, and returns the call that takes that state as its only argument.
    ///
    /// The aggregate's body reads the state and the arguments. Its targets are the first state and the next one. For a
    /// strict step, a third is the state after the first row without NULLs, if there was none before.
    pub(super) fn split_user_aggregate(&mut self, aggregate: &mut BoundAggregate) -> Result<Option<ResolvedCall>> {
        let function = Arc::clone(&aggregate.call.function);
        let Some(transition) = &function.transition else { return Ok(None) };
        let collation = aggregate.call.collation();
        let field = |value_type: ExprType| BoundField::new("", value_type).with_collation(&collation);
        let state = field(state_type(transition, &aggregate.call)?);
        let given = aggregate.call.arguments.iter().map(|value| field(value.value_type.clone()));
        let columns: Vec<BoundField> = [state.clone()].into_iter().chain(given).collect();
        let values: Vec<BoundExpr> =
            columns.iter().enumerate().map(|(at, field)| BoundExpr::column(0, at, field)).collect();
        let steps = self.definition(columns.clone(), |binder| {
            let initial = binder.cast(transition.initial.as_ref().map_or_else(null, literal), &state)?;
            let step = binder.support_call(&transition.step, values.clone())?;
            let is_strict = matches!(&step.node, ExprKind::Call(call) if call.function.skips_nulls());
            let seed = values.get(1).filter(|_| transition.initial.is_none()).map_or_else(null, BoundExpr::clone);
            let rest = [step].into_iter().chain(is_strict.then_some(seed)).map(|value| binder.cast(value, &state));
            [Ok(initial)].into_iter().chain(rest).collect()
        })?;
        let result = BoundField::new("", std::mem::replace(&mut aggregate.result, state.value_type.clone()));
        let finish = self.definition(vec![state], |binder| {
            let mut arguments = vec![values[0].clone()];
            let Some(name) = &transition.finish else { return Ok(arguments) };
            for column in columns[1..].iter().filter(|_| transition.finish_takes_arguments) {
                arguments.push(binder.cast(null(), column)?);
            }
            let value = binder.support_call(name, arguments)?;
            Ok(vec![binder.cast(value, &result)?])
        })?;
        aggregate.call.body = Some(steps);
        Ok(Some(ResolvedCall {
            function: Arc::clone(&function),
            arguments: Vec::new(),
            places: vec![0],
            body: Some(finish),
        }))
    }

    fn support_call(&mut self, name: &QualifiedName, values: Vec<BoundExpr>) -> Result<BoundExpr> {
        self.call(&name.to_tree(), OverloadArguments { values, ..OverloadArguments::default() })
    }

    fn definition(
        &mut self,
        columns: Vec<BoundField>,
        targets: impl FnOnce(&mut Binder<'_>) -> Result<Vec<BoundExpr>>,
    ) -> Result<Arc<BoundQuery>> {
        let mut parameters = QueryParameters::default();
        let mut inner = Binder { is_in_function: true, ..Binder::new(self.catalog, self.format, &mut parameters) };
        let body = inner.in_level(|binder| {
            binder.add_relation(String::new(), None, columns, RelationSource::Given)?;
            for value in targets(binder)? {
                binder.add_target(String::new(), value);
            }
            Ok(())
        });
        body.map(Arc::new).map_err(SqlError::without_place)
    }
}

fn state_type(transition: &AggregateTransition, call: &ResolvedCall) -> Result<ExprType> {
    let state = &transition.state;
    if let crate::registry::TypePattern::Exact(state_type) = state {
        return Ok(state_type.clone());
    }
    let element = call.places.iter().zip(&call.arguments).find_map(|(place, argument)| {
        let pattern = &call.function.parameters[*place].value_type;
        pattern.element_of(&argument.value_type).filter(|_| pattern.family() == state.family())
    });
    let unknown = || SqlError::unsupported("no argument determines the type of the aggregate's state");
    element.and_then(|element| state.instance(&element)).ok_or_else(unknown)
}
