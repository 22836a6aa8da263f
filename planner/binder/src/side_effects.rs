//! Tells which calls can observe one another's side effects.

use std::collections::HashSet;
use std::sync::Arc;

use crate::registry::{FunctionImpl, Volatility};
use crate::tree::{BoundAggregate, BoundExpr, BoundQuery, ExprKind, RelationSource, ResolvedCall, SublinkKind};

/// The state of a session that a call reads or changes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StateAccess {
    /// `nextval`, with the bare name of its sequence if that is a constant.
    Advance(Option<String>),
    SetSequence,
    ReadSequence,
    SetSetting,
    ReadSetting,
    Sleep,
    ReadClock,
    Notify,
    /// A volatile routine.
    Anything,
    /// Another built-in function with effects, such as an advisory lock.
    Other,
}

impl StateAccess {
    /// The accesses of an expression, without those of its subqueries.
    pub fn within(expr: &BoundExpr) -> Vec<Self> {
        let access = |part: &BoundExpr| if let ExprKind::Call(call) = &part.node { Self::of_call(call) } else { None };
        expr.own_parts().filter_map(access).collect()
    }

    #[must_use]
    pub fn of_call(call: &ResolvedCall) -> Option<Self> {
        Some(match (&call.function.implementation, call.function.volatility) {
            (FunctionImpl::Routine(_), Volatility::Effects) if call.function.schema.is_some() => Self::Anything,
            // A stable routine reads tables at the snapshot of its statement.
            (FunctionImpl::Routine(_), Volatility::Stable) => Self::ReadSetting,
            (FunctionImpl::Routine(_), _) => return None,
            _ => match call.function.name.as_str() {
                "nextval" => Self::Advance(call.arguments.first().and_then(constant_name)),
                "setval" => Self::SetSequence,
                "currval" | "lastval" => Self::ReadSequence,
                "set_config" => Self::SetSetting,
                "current_setting" => Self::ReadSetting,
                "pg_notify" => Self::Notify,
                "pg_sleep" => Self::Sleep,
                "clock_timestamp" => Self::ReadClock,
                _ if call.function.volatility == Volatility::Effects => Self::Other,
                _ => return None,
            },
        })
    }

    /// Whether the order of these calls can show in their results.
    pub fn interfere(all: &[Self]) -> bool {
        let affects_another = |(at, one): (usize, &Self)| {
            all.iter().enumerate().any(|(other_at, other)| at != other_at && one.affects(other))
        };
        all.iter().enumerate().any(affects_another)
    }

    /// The accesses that calls in other clauses can observe, and those that a LIMIT must stop.
    #[must_use]
    pub fn across_clauses(statement: &BoundQuery) -> Vec<Self> {
        let (mut seen, mut found) = (Vec::<Self>::new(), Vec::<Self>::new());
        let add = |list: &mut Vec<Self>, access: &Self| list.extend((!list.contains(access)).then(|| access.clone()));
        visit_with_views(statement, &mut |query| {
            for access in stopped_early(query).iter().filter(|access| !access.is_ambient()) {
                add(&mut found, access);
            }
            for clause in clauses_of(query) {
                let own: Vec<Self> = clause.into_iter().flat_map(Self::within).collect();
                for (one, other) in own.iter().flat_map(|one| seen.iter().map(move |other| (one, other))) {
                    if one.affects_clause(other) || other.affects_clause(one) {
                        add(&mut found, one);
                        add(&mut found, other);
                    }
                }
                own.iter().for_each(|access| add(&mut seen, access));
            }
        });
        found
    }

    /// All accesses that change the session's state or depend on `nextval`.
    #[must_use]
    pub fn all_within(statement: &BoundQuery) -> Vec<Self> {
        let mut found = Vec::new();
        visit_with_views(statement, &mut |query| {
            for access in query.expressions().into_iter().flat_map(Self::within) {
                found.extend((!access.is_ambient() && !found.contains(&access)).then_some(access));
            }
        });
        found
    }

    /// Whether a query, without its views, reads a setting.
    #[must_use]
    pub fn reads_settings(query: &BoundQuery) -> bool {
        query.any(
            &mut |part, _| matches!(&part.node, ExprKind::Call(call) if Self::of_call(call) == Some(Self::ReadSetting)),
        )
    }

    /// Whether a call has an effect that would outlast a rollback, other than that of `nextval`.
    #[must_use]
    pub fn is_irreversible(call: &ResolvedCall) -> bool {
        call.function.schema.is_none()
            && call.function.volatility == Volatility::Effects
            && !matches!(Self::of_call(call), Some(Self::Advance(_) | Self::ReadSequence | Self::Notify | Self::Sleep))
    }

    /// Whether a query or one of its views has such a call.
    #[must_use]
    pub fn has_irreversible_call(statement: &BoundQuery) -> bool {
        let mut is_found = false;
        visit_with_views(statement, &mut |query| {
            let mut parts = query.expressions().into_iter().flat_map(BoundExpr::own_parts);
            is_found |= parts.any(|part| matches!(&part.node, ExprKind::Call(call) if Self::is_irreversible(call)));
        });
        is_found
    }

    /// Whether one of these calls can observe one of the `others`, or the other way round.
    #[must_use]
    pub fn interfere_with(own: &[Self], others: &[Self]) -> bool {
        own.iter().any(|one| others.iter().any(|other| one.affects(other) || other.affects(one)))
    }

    /// A condition on a setting or the clock must still prune beside a routine, which is volatile by default.
    fn affects_clause(&self, other: &Self) -> bool {
        self.affects(other) && !(*self == Self::Anything && other.is_ambient())
    }

    fn is_ambient(&self) -> bool {
        matches!(self, Self::ReadSetting | Self::ReadClock)
    }

    fn affects(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Advance(Some(one)), Self::Advance(Some(other))) => one == other,
            (Self::Advance(_) | Self::SetSequence, Self::Advance(_) | Self::ReadSequence) => true,
            (Self::SetSetting, Self::ReadSetting) | (Self::Sleep, Self::ReadClock) => true,
            (Self::Notify, Self::Notify) => true,
            (Self::Anything, other) => !matches!(other, Self::Sleep | Self::Other),
            _ => false,
        }
    }
}

/// Visits a volatile view or part once, however often it is read.
pub(crate) fn visit_with_views(statement: &BoundQuery, each: &mut dyn FnMut(&BoundQuery)) {
    let (mut known, mut waiting, mut view) = (HashSet::new(), Vec::new(), None::<Arc<BoundQuery>>);
    loop {
        view.as_deref().unwrap_or(statement).visit(&mut |query| {
            each(query);
            for relation in &query.relations {
                if let RelationSource::View { query, .. } | RelationSource::Part { query: Some(query), .. } =
                    &relation.source
                    && query.volatility >= Volatility::Volatile
                    && known.insert(Arc::as_ptr(query))
                {
                    waiting.push(Arc::clone(query));
                }
            }
        });
        view = waiting.pop();
        if view.is_none() {
            return;
        }
    }
}

/// The accesses of the clauses that a level's LIMIT or EXISTS ends before the last row.
fn stopped_early(query: &BoundQuery) -> Vec<StateAccess> {
    let mut found = Vec::new();
    if query.limit.is_some() && query.order.is_empty() {
        visit_with_views(query, &mut |inner| {
            // The level's own select list stands above its limit.
            let targets = inner.targets.iter().filter(|_| !std::ptr::eq(inner, query));
            found.extend(inner.condition.iter().chain(&inner.having).chain(targets).flat_map(StateAccess::within));
        });
    }
    for expr in query.expressions() {
        expr.any(&mut |part, depth| {
            if let (ExprKind::Subquery(SublinkKind::Exists, inner), 0) = (&part.node, depth) {
                found.extend(inner.condition.iter().flat_map(StateAccess::within));
            }
            false
        });
    }
    found
}

/// The expressions of a level, in the groups that are evaluated together.
fn clauses_of(query: &BoundQuery) -> Vec<Vec<&BoundExpr>> {
    let keys = query.groups.as_ref().map_or(&[][..], |groups| &groups.keys);
    let terms = [&query.condition, &query.having].into_iter().flatten().flat_map(BoundExpr::terms);
    let calls = query.aggregates.iter().chain(query.windows.iter().map(|window| &window.function));
    let single = terms.chain(keys).chain(calls.flat_map(BoundAggregate::expressions)).map(|expr| vec![expr]);
    single.chain([query.targets.iter().filter(|target| !keys.contains(target)).collect()]).collect()
}

/// Names that differ only in their schema, quotes or case may mean the same sequence.
fn constant_name(sequence: &BoundExpr) -> Option<String> {
    match &sequence.node {
        ExprKind::Cast(name, _) => constant_name(name),
        ExprKind::Constant(name) => {
            Some(name.try_as_str()??.rsplit('.').next()?.trim_matches(['"', ' ']).to_lowercase())
        }
        _ => None,
    }
}
