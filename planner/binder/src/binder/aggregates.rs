//! Calls with the clauses of aggregates. An aggregate belongs to the innermost query whose columns it reads.

use meridian_planner_base::error::SqlError;
use meridian_proto::sqlstate::{GROUPING_ERROR, INVALID_COLUMN_REFERENCE, WRONG_OBJECT_TYPE};
use sqlparser::ast::{self, FunctionArgExpr, FunctionArgumentClause, FunctionArguments};

use super::Binder;
use super::clause::ClauseKind;
use super::conditions::tested;
use super::errors::{foreign_syntax, syntax};
use super::scope::EnclosingCall;
use crate::Result;
use crate::casts::CastContext;
use crate::overloads::OverloadArguments;
use crate::registry::{self, FunctionKind, TypePattern, Volatility};
use crate::tree::{BoundAggregate, BoundExpr, ExprKind, IsTest, OrderKey, ResolvedCall};
use crate::types::{CITEXT, ExprType};

/// The clauses within the parentheses of a call.
#[derive(Default)]
struct Clauses<'a> {
    arguments: &'a [ast::FunctionArg],
    is_star: bool,
    is_distinct: bool,
    ignores_nulls: bool,
    order: &'a [ast::OrderByExpr],
}

impl Binder<'_> {
    pub(super) fn function(&mut self, written: &ast::Function) -> Result<BoundExpr> {
        if let Some(value) = self.keyword_call(written)? {
            if !self.ignores_aggregate_clauses(written)? {
                return Err(syntax(format!("syntax error in {written}")));
            }
            return Ok(value);
        }
        if let Some(value) = self.hypothetical(written)? {
            self.ignore_null_treatment(written)?;
            return Ok(value);
        }
        let (value, aggregate) = self.with_clauses(written)?;
        let Some(mut aggregate) = aggregate else { return self.plain_call(value) };
        if let (None, up @ 1..) = (&written.over, level_of(&aggregate)) {
            return self.outer_aggregate(written, up);
        }
        let finish = self.split_user_aggregate(&mut aggregate)?;
        let result = finish.map(|call| (call, value.value_type.clone()));
        let value = BoundExpr { value_type: aggregate.result.clone(), ..value };
        let value = match &written.over {
            Some(over) => self.window(aggregate, over, value)?,
            None => self.add_aggregate(aggregate, value)?,
        };
        Ok(match result {
            Some((call, result_type)) => {
                let collation = value.collation.clone();
                let call = ExprKind::Call(ResolvedCall { arguments: vec![value], ..call });
                BoundExpr { collation, ..BoundExpr::new(call, result_type) }
            }
            None => value,
        })
    }

    /// Binds a call. For an aggregate or a window function the expression only has the result's type.
    fn with_clauses(&mut self, written: &ast::Function) -> Result<(BoundExpr, Option<BoundAggregate>)> {
        let clauses = clauses_of(written)?;
        let name = meridian_planner_syntax::calls::function_name(&written.name).unwrap_or_default();
        let overloads = registry::find(&name);
        let outer = self.level().within;
        if written.over.is_some() {
            self.level().within = Some(EnclosingCall::Window);
        } else if !overloads.is_empty() && overloads.iter().all(|function| function.kind != FunctionKind::Scalar) {
            self.level().within = Some(EnclosingCall::Aggregate);
        }
        let parts = self.parts_of(written, &clauses);
        self.level().within = outer;
        let (arguments, mut order) = parts?;
        let value = self.call(&written.name, arguments)?;
        // A call such as `float8(x)` is a cast, and may be bound as its argument alone.
        if !matches!(value.node, ExprKind::Call(_)) && !self.ignores_aggregate_clauses(written)? {
            return Err(SqlError::new(
                WRONG_OBJECT_TYPE,
                format!("{} is not an aggregate or window function", written.name),
            ));
        }
        let ExprKind::Call(call) = &value.node else { return Ok((value, None)) };
        check_clauses(written, &clauses, call)?;
        let is_window_function = call.function.kind == FunctionKind::Window && written.over.is_some();
        if is_window_function && (clauses.is_distinct || written.filter.is_some()) && !self.may_be_legacy() {
            let message = "DISTINCT and FILTER are not implemented for non-aggregate window functions";
            return Err(SqlError::unsupported(message));
        }
        if !treats_nulls(call, clauses.ignores_nulls) {
            self.ignore_null_treatment(written)?;
        }
        if matches!(call.function.kind, FunctionKind::Scalar | FunctionKind::Procedure) {
            return Ok((value, None));
        }
        if let (FunctionKind::OrderedSet, Some(sorted), Some(converted)) =
            (call.function.kind, order.last_mut(), call.arguments.last())
        {
            sorted.by = converted.clone();
        }
        if clauses.is_distinct {
            order_by_arguments(self, &mut order, call)?;
        } else {
            order_citexts_as_arguments(&mut order, call);
        }
        let mut filter =
            written.filter.as_ref().map(|filter| self.condition(filter, ClauseKind::Filter)).transpose()?;
        let (is_distinct, mut ignores_nulls) = (clauses.is_distinct, clauses.ignores_nulls);
        // Few kernels of aggregates read the clause, but all obey a FILTER.
        if let (true, FunctionKind::Aggregate, Some(first)) =
            (ignores_nulls, call.function.kind, call.arguments.first())
            && first.volatility() < Volatility::Volatile
            && !matches!(first.value_type, ExprType::Record(_) | ExprType::Unknown)
        {
            let is_present = tested(first.clone(), IsTest::NotNull);
            filter = Some(match filter {
                Some(written) => BoundExpr::new(ExprKind::And(vec![written, is_present]), ExprType::Bool),
                None => is_present,
            });
            ignores_nulls = false;
        }
        let aggregate = BoundAggregate {
            call: call.clone(),
            result: value.value_type.clone(),
            is_distinct,
            ignores_nulls,
            filter,
            order,
        };
        Ok((value, Some(aggregate)))
    }

    /// The arguments and the order. The values of WITHIN GROUP are also the last arguments.
    fn parts_of(
        &mut self,
        written: &ast::Function,
        clauses: &Clauses<'_>,
    ) -> Result<(OverloadArguments, Vec<OrderKey<BoundExpr>>)> {
        let mut arguments = self.arguments(clauses.arguments)?;
        let order = self.orders(if written.within_group.is_empty() { clauses.order } else { &written.within_group })?;
        if !written.within_group.is_empty() && registry_has_ordered_set(&written.name) {
            arguments.values.extend(order.iter().map(|sorted| sorted.by.clone()));
        }
        Ok((arguments, order))
    }

    fn add_aggregate(&mut self, aggregate: BoundAggregate, value: BoundExpr) -> Result<BoundExpr> {
        let level = self.level();
        if !level.clause.allows_aggregates() {
            let message = format!("aggregate functions are not allowed in {}", level.clause.name());
            return Err(SqlError::new(GROUPING_ERROR, message));
        }
        for argument in aggregate.expressions() {
            let mut rejected = None;
            argument.any(&mut |part, depth| {
                rejected = match part.node {
                    ExprKind::Aggregate { up, .. } if up == depth => Some("aggregate function calls cannot be nested"),
                    ExprKind::Grouping(_) if depth > 0 && part.grouping_level() == Some(depth) => {
                        Some("aggregate function calls cannot be nested")
                    }
                    ExprKind::Window(_) if depth == 0 => {
                        Some("aggregate function calls cannot contain window function calls")
                    }
                    _ => None,
                };
                rejected.is_some()
            });
            if let Some(message) = rejected {
                return Err(SqlError::new(GROUPING_ERROR, message).at(argument.place));
            }
        }
        let all = &mut level.query.aggregates;
        let is_volatile = aggregate.expressions().any(|expr| expr.volatility() >= Volatility::Volatile);
        let index = if is_volatile {
            all.push(aggregate);
            all.len() - 1
        } else {
            level.aggregate_index.find_or_push(all, aggregate)
        };
        Ok(BoundExpr { node: ExprKind::Aggregate { up: 0, index }, ..value })
    }

    /// Binds an aggregate again, in the query `up` levels above.
    fn outer_aggregate(&mut self, written: &ast::Function, up: usize) -> Result<BoundExpr> {
        let inner = self.levels.split_off(self.levels.len() - up);
        let value = self.function(written);
        self.levels.extend(inner);
        let mut value = value?;
        let state = if let ExprKind::Call(finish) = &mut value.node { &mut finish.arguments[0] } else { &mut value };
        if let ExprKind::Aggregate { up: level, .. } = &mut state.node {
            *level += up;
        }
        Ok(value)
    }

    pub(super) fn grouping(&mut self, arguments: &[&ast::Expr]) -> Result<BoundExpr> {
        let keys = arguments.iter().map(|key| self.expr(key).and_then(|key| self.known(key)));
        let grouping = BoundExpr::new(ExprKind::Grouping(keys.collect::<Result<_>>()?), ExprType::Int4);
        let clause = self.levels[self.levels.len() - 1 - grouping.grouping_level().unwrap_or(0)].clause;
        if !clause.allows_aggregates() {
            return Err(SqlError::new(
                GROUPING_ERROR,
                format!("grouping operations are not allowed in {}", clause.name()),
            ));
        }
        Ok(grouping)
    }
}

/// Whether a function obeys IGNORE NULLS, or else RESPECT NULLS. A window function must return one of its values.
fn treats_nulls(call: &ResolvedCall, ignores_nulls: bool) -> bool {
    match call.function.kind {
        FunctionKind::Window => !matches!(call.function.result, TypePattern::Exact(_)),
        FunctionKind::Aggregate => ignores_nulls && !call.arguments.is_empty(),
        _ => false,
    }
}

fn registry_has_ordered_set(name: &ast::ObjectName) -> bool {
    let name = meridian_planner_syntax::calls::function_name(name).unwrap_or_default();
    registry::find(&name).iter().any(|function| function.kind == FunctionKind::OrderedSet)
}

/// In PostgreSQL, a sort key that is also an argument gets the argument's implicit cast. So `string_agg` sorts its
/// own citexts as texts.
fn order_citexts_as_arguments(order: &mut [OrderKey<BoundExpr>], call: &ResolvedCall) {
    for sorted in order.iter_mut().filter(|sorted| sorted.by.value_type == CITEXT) {
        let is_converted_key = |argument: &&BoundExpr| match &argument.node {
            ExprKind::Cast(inner, CastContext::Implicit) => **inner == sorted.by,
            _ => false,
        };
        if let Some(argument) = call.arguments.iter().find(is_converted_key) {
            sorted.by = argument.clone();
        }
    }
}

/// The levels up to the innermost query whose columns an aggregate reads; 0 if it reads none.
fn level_of(aggregate: &BoundAggregate) -> usize {
    let mut least = None;
    for argument in aggregate.expressions() {
        argument.any(&mut |part, depth| {
            let up = part.level().and_then(|up| up.checked_sub(depth));
            least = least.into_iter().chain(up).min();
            least == Some(0)
        });
    }
    least.unwrap_or(0)
}

fn clauses_of(written: &ast::Function) -> Result<Clauses<'_>> {
    let ast::Function {
        args,
        null_treatment,
        name: _,
        uses_odbc_syntax: _,
        parameters: _,
        within_group: _,
        filter: _,
        over: _,
    } = written;
    let ignores_nulls = *null_treatment == Some(ast::NullTreatment::IgnoreNulls);
    let mut clauses = Clauses { ignores_nulls, ..Clauses::default() };
    let ast::FunctionArgumentList { duplicate_treatment, args, clauses: inner } = match args {
        FunctionArguments::None => return Ok(clauses),
        FunctionArguments::Subquery(_) => return Err(syntax("syntax error at or near \"SELECT\"")),
        FunctionArguments::List(list) => list,
    };
    clauses.is_star = matches!(args.as_slice(), [ast::FunctionArg::Unnamed(FunctionArgExpr::Wildcard)]);
    clauses.arguments = if clauses.is_star { &[] } else { args };
    clauses.is_distinct = *duplicate_treatment == Some(ast::DuplicateTreatment::Distinct);
    for clause in inner {
        match clause {
            FunctionArgumentClause::OrderBy(order) => clauses.order = order,
            FunctionArgumentClause::IgnoreOrRespectNulls(treatment) => {
                clauses.ignores_nulls = *treatment == ast::NullTreatment::IgnoreNulls;
            }
            other => return Err(foreign_syntax(other)),
        }
    }
    Ok(clauses)
}

fn check_clauses(written: &ast::Function, clauses: &Clauses<'_>, call: &ResolvedCall) -> Result<()> {
    let (name, is_within_group) = (&call.function.name, !written.within_group.is_empty());
    let message = match call.function.kind {
        FunctionKind::Scalar | FunctionKind::Procedure => {
            let star = format!("{name}(*)");
            let given = [
                (clauses.is_star, star.as_str()),
                (clauses.is_distinct, "DISTINCT"),
                (is_within_group, "WITHIN GROUP"),
                (!clauses.order.is_empty(), "ORDER BY"),
                (written.filter.is_some(), "FILTER"),
            ];
            match given.iter().find(|(is_given, _)| *is_given) {
                Some((_, clause)) => format!("{clause} specified, but {name} is not an aggregate function"),
                None if written.over.is_none() => return Ok(()),
                None => format!("OVER specified, but {name} is not a window function nor an aggregate function"),
            }
        }
        FunctionKind::Window if is_within_group => format!("window function {name} cannot have WITHIN GROUP"),
        // DataFusion's `first_value` and `last_value` are aggregates, too.
        FunctionKind::Window if written.over.is_none() && !clauses.order.is_empty() => return Ok(()),
        FunctionKind::Window if written.over.is_none() => format!("window function {name} requires an OVER clause"),
        FunctionKind::OrderedSet if !is_within_group && !call.function.is_extension => {
            format!("WITHIN GROUP is required for ordered-set aggregate {name}")
        }
        FunctionKind::OrderedSet if is_within_group && written.over.is_some() => {
            return Err(SqlError::unsupported(format!("OVER is not supported for ordered-set aggregate {name}")));
        }
        FunctionKind::Aggregate if is_within_group => {
            format!("{name} is not an ordered-set aggregate, so it cannot have WITHIN GROUP")
        }
        _ => return Ok(()),
    };
    Err(SqlError::new(WRONG_OBJECT_TYPE, message))
}

/// With DISTINCT, each sort key must be an argument, which it then is with the argument's cast.
fn order_by_arguments(binder: &Binder<'_>, order: &mut [OrderKey<BoundExpr>], call: &ResolvedCall) -> Result<()> {
    for sorted in order {
        let is_it = |argument: &&BoundExpr| {
            **argument == sorted.by
                || matches!(&argument.node, ExprKind::Cast(inner, _) if **inner == sorted.by)
                || binder.sort_alike(argument, &sorted.by)
        };
        let message = "in an aggregate with DISTINCT, ORDER BY expressions must appear in argument list";
        let missing = || SqlError::new(INVALID_COLUMN_REFERENCE, message).at(sorted.by.place);
        sorted.by = call.arguments.iter().find(is_it).ok_or_else(missing)?.clone();
    }
    Ok(())
}
