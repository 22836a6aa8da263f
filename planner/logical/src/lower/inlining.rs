//! Puts the body of a user's function in SQL in the place of its call. The bound statement keeps the call, so views and
//! their dependencies name the function.

use std::sync::Arc;

use meridian_planner_binder::binder::{Binder, InlinableFunction};
use meridian_planner_binder::registry::FunctionImpl;
use meridian_planner_binder::tree::{BoundExpr, BoundQuery, BoundRelation, ExprKind, RelationSource, ResolvedCall};

use super::{QueryLowering, Result};

/// Most inlined calls of a statement. Functions that each call the next one twice would double its plan each time.
const CALLS_MAX: usize = 256;

impl QueryLowering<'_> {
    /// The call with its function's expression as its body; `None` if the function must be called.
    pub(super) fn inline_value(&mut self, call: &ResolvedCall) -> Option<ResolvedCall> {
        // A call of constants is made once, while the statement is planned.
        if call.function.returns_set || call.arguments.iter().all(BoundExpr::is_constant) {
            return None;
        }
        let body = self.bind_inlined(call, |binder, function| binder.bind_inlined_value(function, call))?;
        Some(ResolvedCall { body: Some(Arc::new(body)), ..call.clone() })
    }

    /// The only call of a relation, and the relation as that function's query; `None` if the function must be called.
    pub(super) fn inline_rows<'r>(&mut self, relation: &'r BoundRelation) -> Option<(&'r ResolvedCall, BoundRelation)> {
        let RelationSource::Functions { calls, with_ordinality: false } = &relation.source else { return None };
        let [BoundExpr { node: ExprKind::Call(call), .. }] = &calls[..] else { return None };
        if !call.function.returns_set {
            return None;
        }

        let query = self.bind_inlined(call, |binder, function| binder.bind_inlined_rows(function, call))?;
        if query.names.len() != relation.columns.len() {
            return None;
        }
        Some((call, BoundRelation { source: RelationSource::Query(Arc::new(query)), ..relation.clone() }))
    }

    /// Lowers a function's body. It has the names and privileges of the statement, also if a view has the call.
    pub(super) fn within_function<T>(
        &mut self,
        call: &ResolvedCall,
        lower: impl FnOnce(&mut Self) -> Result<T>,
    ) -> Result<T> {
        let owners = std::mem::take(&mut self.owners);
        self.inlined_functions.push(Arc::clone(&call.function));
        let lowered = lower(self);
        self.inlined_functions.pop();
        self.owners = owners;
        lowered
    }

    fn bind_inlined(
        &mut self,
        call: &ResolvedCall,
        bind: impl Fn(Binder<'_>, &InlinableFunction) -> Option<BoundQuery>,
    ) -> Option<BoundQuery> {
        let called = &call.function;
        if !matches!(called.implementation, FunctionImpl::Routine(_)) || called.transition.is_some() {
            return None;
        }
        let is_recursive =
            self.inlined_functions.iter().any(|outer| outer.name == called.name && outer.schema == called.schema);
        if is_recursive || self.inlined_count == CALLS_MAX || self.statement.is_described {
            return None;
        }

        let function = self.statement.relations.inlinable_function(call, self.statement.environment)?;
        self.inlined_count += 1;

        let mut body = None;
        (self.statement.with_binder)(self.statement, &mut |binder| body = bind(binder, &function));
        body
    }
}
