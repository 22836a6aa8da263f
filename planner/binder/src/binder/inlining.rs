//! Binds the body of a user's function in SQL for one call, so that the caller's plan can contain it. The conditions
//! are about those of PostgreSQL (<https://wiki.postgresql.org/wiki/Inlining_of_SQL_functions>).

use std::sync::Arc;

use sqlparser::ast;

use super::Binder;
use crate::casts::{CastContext, is_allowed};
use crate::output::reader_of;
use crate::registry::Volatility;
use crate::rewrite::rewrite_query;
use crate::tree::{BoundCase, BoundExpr, BoundQuery, ColumnRef, ExprKind, IsTest, RelationSource, ResolvedCall};
use crate::types::{BoundField, ExprType};

/// A function that is one query, and that runs with its caller's role and settings.
pub struct InlinableFunction {
    pub query: Arc<ast::Query>,
    /// The inputs. One without a name has an empty one.
    pub parameters: Vec<BoundField>,
    /// The columns of the result.
    pub results: Vec<BoundField>,
}

impl Binder<'_> {
    /// The value of a call as the only target of a query, whose only relation has the arguments as its columns. `None`
    /// if the function must be called, which also reports any error of its body.
    pub fn bind_inlined_value(mut self, function: &InlinableFunction, call: &ResolvedCall) -> Option<BoundQuery> {
        let body = self.bind_body(function, call)?;
        let ([value], [result]) = (&body.targets[..], &function.results[..]) else { return None };
        let has_subquery = value.any(&mut |part, _| matches!(part.node, ExprKind::Subquery(..)));
        if !is_lone_expression(&body) || has_subquery || !is_result(value, result, call) {
            return None;
        }

        let mut value = self.convert(value.lifted(1), &result.value_type, None, CastContext::Assignment).ok()?;
        if call.function.is_strict && !function.parameters.is_empty() {
            let arguments = function.parameters.iter().enumerate().map(|(at, own)| BoundExpr::column(0, at, own));
            let branches = vec![(none_is_null(arguments), value)];
            let case = BoundCase { operand: None, branches, otherwise: None };
            value = BoundExpr::new(ExprKind::Case(Box::new(case)), result.value_type.clone());
        }
        Some(BoundQuery { targets: vec![value], ..BoundQuery::default() })
    }

    /// The rows of a call in FROM as a query; `None` if the function must be called.
    pub fn bind_inlined_rows(mut self, function: &InlinableFunction, call: &ResolvedCall) -> Option<BoundQuery> {
        // A call for each row of another relation finds its rows by their keys, which a lateral join might not.
        let is_fixed = |argument: &BoundExpr| {
            !argument.any(&mut |part, _| {
                part.level().is_some() || matches!(part.node, ExprKind::Subquery(..) | ExprKind::Window(_))
            })
        };
        // Each statement of a volatile function has a snapshot of its own.
        if call.function.volatility > Volatility::Stable || !call.arguments.iter().all(is_fixed) {
            return None;
        }

        let mut body = self.bind_body(function, call)?;
        let has_results = body.targets.iter().zip(&function.results).all(|(value, own)| is_result(value, own, call));
        if body.names.len() != function.results.len() || !has_results {
            return None;
        }
        rewrite_query(&mut body, 1, &mut |part, depth| {
            if let ExprKind::Column(ColumnRef { up, position, .. }) = part.node
                && up == depth
            {
                *part = BoundExpr { collation: part.collation.clone(), ..call.arguments[position].clone() };
            }
        });

        if call.function.is_strict && !call.arguments.is_empty() {
            let condition = Some(none_is_null(call.arguments.iter().cloned()));
            let reader = reader_of(body.columns(), RelationSource::Query(Arc::new(body)));
            return Some(BoundQuery { condition, volatility: Volatility::Stable, ..reader });
        }
        Some(body)
    }

    /// The function's query, one level below a relation of its parameters. So a column hides a parameter of its name.
    fn bind_body(&mut self, function: &InlinableFunction, call: &ResolvedCall) -> Option<BoundQuery> {
        let fits = |(argument, parameter): (&BoundExpr, &BoundField)| {
            argument.value_type == parameter.value_type && argument.volatility() <= Volatility::Stable
        };
        let has_all_arguments = call.arguments.len() == function.parameters.len();
        if !has_all_arguments || !call.arguments.iter().zip(&function.parameters).all(fits) {
            return None;
        }

        self.is_in_function = true;
        let mut body = None;
        let bound = self.in_level(|binder| {
            binder.add_relation(
                call.function.name.clone(),
                None,
                function.parameters.clone(),
                RelationSource::Given,
            )?;
            body = Some(binder.query(&function.query)?);
            Ok(())
        });
        let outer = bound.ok()?;
        let body = body?;

        // An aggregate of parameters alone would belong to their level, and the function's name would mean their row.
        let uses_level = !outer.aggregates.is_empty() || outer.relations[0].has_marker;
        let is_as_declared = body.volatility <= call.function.volatility.min(Volatility::Stable);
        // Only a call tries both readings of `s ~ a || b`.
        let needs_call = self.locks_rows || !self.enclosed_matches.is_empty();
        if uses_level || needs_call || !is_as_declared { None } else { Some(body) }
    }
}

fn is_lone_expression(query: &BoundQuery) -> bool {
    let clauses = [&query.condition, &query.having, &query.qualify, &query.offset, &query.limit];
    query.relations.is_empty()
        && query.ctes.is_empty()
        && query.groups.is_none()
        && query.aggregates.is_empty()
        && query.windows.is_empty()
        && query.sets.is_empty()
        && clauses.iter().all(|clause| clause.is_none())
}

/// Whether a cast makes the same result of a value as a call does, which assigns it.
fn is_result(value: &BoundExpr, result: &BoundField, call: &ResolvedCall) -> bool {
    let (from, to) = (&value.value_type, &result.value_type);
    let is_number = |own: &ExprType| own.is_integer() || own.is_float() || *own == ExprType::Numeric;
    let is_cast = (is_number(from) && is_number(to) && is_allowed(from, to, CastContext::Assignment))
        || matches!((from, to), (ExprType::Text | ExprType::Varchar, ExprType::Text | ExprType::Varchar));

    // Only the columns of a set keep their limits in the caller's plan.
    let keeps_limits = result.typmod.is_none() || (call.function.returns_set && value.typmod == result.typmod);
    (from == to || is_cast) && keeps_limits && *to != ExprType::Char
}

fn none_is_null(values: impl Iterator<Item = BoundExpr>) -> BoundExpr {
    let is_not_null = |value| BoundExpr::new(ExprKind::Test(Box::new(value), IsTest::NotNull), ExprType::Bool);
    BoundExpr::new(ExprKind::And(values.map(is_not_null).collect()), ExprType::Bool)
}
