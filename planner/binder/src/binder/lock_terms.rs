//! Moves the conditions of a reader one level towards a locking subquery, where PostgreSQL would push them down.

use crate::casts::is_stable;
use crate::output::{is_uncorrelated, visit_sources};
use crate::registry::{ComparisonOp, FunctionImpl, Volatility};
use crate::rewrite::rewrite_expr;
use crate::side_effects::StateAccess;
use crate::tree::{BoundExpr, BoundQuery, ExprKind, FromItem, JoinKind, RelationSource, SublinkKind};
use crate::types::{ExprType, TypeCategory};

/// Most parts of a term that has got computed columns. Nested select lists could double it at each level.
const INLINED_PARTS_MAX: usize = 256;

/// The terms that a subquery takes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum MovableTerms {
    None,
    Comparisons,
    /// A view has a search path of its own.
    WithoutLookups,
    All,
}

#[derive(Default)]
pub(super) struct MovedTerms {
    /// Whether the subquery has got a term that is no comparison.
    pub are_computed: bool,
    /// Whether there is a term that only the reader checks.
    pub has_rest: bool,
}

/// `inner` is the query of the reader's relation.
pub(super) fn move_terms(
    reader: &mut BoundQuery,
    relation: usize,
    inner: &mut BoundQuery,
    mut movable: MovableTerms,
) -> MovedTerms {
    if !takes_terms(inner) {
        movable = MovableTerms::None;
    }
    let is_alone = reader.relations.len() == 1;
    let is_grouped = reader.groups.is_some();
    let conditions = conditions_on(reader, relation);
    let all: Vec<&BoundExpr> = conditions.iter().flat_map(|condition| condition.terms()).collect();
    let implied = if is_alone { Vec::new() } else { implied_equalities(&all, relation) };
    let mut taken: Vec<BoundExpr> = implied.iter().filter_map(|term| admitted(term, inner, movable)).collect();
    let mut moved = MovedTerms::default();
    for condition in conditions {
        let mut kept = Vec::new();
        for term in condition.terms() {
            let is_own = reads_only(term, relation)
                && (is_alone || term.reads_level(0) || term.volatility() < Volatility::Volatile);
            // A term that stays may guard the later ones.
            if is_own && movable == MovableTerms::WithoutLookups && term.own_parts().any(may_look_up_name) {
                movable = MovableTerms::Comparisons;
            }
            let below = is_own.then(|| admitted(term, inner, movable)).flatten();
            kept.extend((below.is_none() || needs_copy(term, is_grouped)).then(|| term.clone()));
            moved.has_rest |= below.is_none();
            taken.extend(below);
        }
        *condition = conjunction(kept);
    }
    moved.are_computed = !taken.iter().all(is_comparison);
    if !taken.is_empty() {
        inner.volatility = taken.iter().map(BoundExpr::volatility).fold(inner.volatility, Volatility::max);
        inner.condition = Some(conjunction(inner.condition.take().into_iter().chain(taken).collect()));
    }
    moved
}

/// The reader may need a moved term to prune or guard its other relations, or as a bound for filling gaps.
fn needs_copy(term: &BoundExpr, is_grouped: bool) -> bool {
    may_run_twice(term) && (is_comparison(term) || is_grouped || !term.reads_level(0))
}

/// Whether a copy of a value gives the same result, and needs no level around it for its subqueries.
pub(super) fn may_run_twice(value: &BoundExpr) -> bool {
    let mut runs_once = value.volatility() >= Volatility::Volatile;
    for part in value.own_parts() {
        if let ExprKind::Subquery(_, query) = &part.node {
            runs_once |= query.may_vary || !is_uncorrelated(query);
            visit_sources(query, 0, &mut |source, _| runs_once |= matches!(source, RelationSource::Part { .. }));
        }
    }
    !runs_once
}

fn takes_terms(query: &BoundQuery) -> bool {
    query.groups.is_none()
        && query.distinct.is_none()
        && query.windows.is_empty()
        && query.sets.is_empty()
        && query.offset.is_none()
        && query.limit.is_none()
}

/// The conditions that may filter a relation before its joins, the innermost first.
fn conditions_on(reader: &mut BoundQuery, relation: usize) -> Vec<&mut BoundExpr> {
    let mut found: Vec<&mut BoundExpr> = reader.condition.iter_mut().collect();
    let mut from = reader.from.as_mut();
    while let Some(FromItem::Join(join)) = from {
        let is_right = join.right.relations().contains(&relation);
        match (&join.kind, is_right) {
            (JoinKind::Inner, _) => found.extend(&mut join.condition),
            (JoinKind::Left, false) | (JoinKind::Right, true) => {}
            (JoinKind::Left, true) | (JoinKind::Right, false) => found = join.condition.iter_mut().collect(),
            _ => found.clear(),
        }
        from = Some(if is_right { &mut join.right } else { &mut join.left });
    }
    found.reverse();
    found
}

/// `x.id = 5` for `x.id = t.id AND t.id = 5`.
fn implied_equalities(terms: &[&BoundExpr], relation: usize) -> Vec<BoundExpr> {
    let mut pairs = Vec::new();
    for term in terms.iter().filter(|term| is_comparison(term)) {
        if let ExprKind::Call(call) = &term.node
            && let (FunctionImpl::Compare(ComparisonOp::Eq), [left, right]) =
                (&call.function.implementation, call.arguments.as_slice())
        {
            pairs.extend([(*term, left, right), (*term, right, left)]);
        }
    }
    let links =
        pairs.iter().filter(|(_, own, other)| own.reads_level(0) && reads_only(own, relation) && other.reads_level(0));
    let implied = links.filter_map(|(term, own, other)| {
        let (_, _, constant) = pairs
            .iter()
            .find(|(_, known, value)| known == other && value.value_type == own.value_type && !value.reads_level(0))?;
        let mut term = BoundExpr::clone(term);
        if let ExprKind::Call(call) = &mut term.node {
            call.arguments = vec![BoundExpr::clone(own), BoundExpr::clone(constant)];
        }
        Some(term)
    });
    implied.collect()
}

/// A term over the relations of a query; `None` if it must stay outside.
fn admitted(term: &BoundExpr, query: &BoundQuery, movable: MovableTerms) -> Option<BoundExpr> {
    let mut term = term.clone();
    let mut is_whole = movable != MovableTerms::None;
    let mut has_grown = false;
    rewrite_expr(&mut term, 0, &mut |part, depth| {
        let (ExprKind::Column(column), 0) = (&part.node, depth) else { return };
        match query.targets[..query.names.len()].get(column.position) {
            Some(value) if value.value_type == part.value_type && is_repeatable(value) => {
                has_grown |= !value.operands().is_empty();
                *part = value.clone();
            }
            _ => is_whole = false,
        }
    });
    let fits = !has_grown || term.own_parts().count() <= INLINED_PARTS_MAX;
    (is_whole && fits && (movable != MovableTerms::Comparisons || is_comparison(&term))).then_some(term)
}

fn is_repeatable(value: &BoundExpr) -> bool {
    let is_foreign =
        |part: &BoundExpr| matches!(part.node, ExprKind::Subquery(..)) || part.level().is_some_and(|up| up > 0);
    value.volatility() < Volatility::Volatile && !value.own_parts().any(is_foreign)
}

/// Whether a term needs only the columns of one relation, and subqueries that are computed once.
fn reads_only(term: &BoundExpr, relation: usize) -> bool {
    term.own_parts().all(|part| match &part.node {
        ExprKind::Column(column) => column.up == 0 && column.relation == relation,
        ExprKind::Aggregate { .. } | ExprKind::Subquery(SublinkKind::Quantified { .. }, _) => false,
        ExprKind::Subquery(_, query) => !matches!(part.value_type, ExprType::Record(_)) && is_uncorrelated(query),
        _ => true,
    })
}

/// Functions of times are stable only for the time zone and the clock.
fn may_look_up_name(part: &BoundExpr) -> bool {
    match &part.node {
        _ if matches!(part.value_type.innermost(), ExprType::Catalog(_)) => true,
        ExprKind::Call(call) => {
            call.function.volatility != Volatility::Immutable
                && call.function.schema.is_none()
                && StateAccess::of_call(call) != Some(StateAccess::ReadSetting)
                && call
                    .arguments
                    .iter()
                    .chain([part])
                    .all(|value| value.value_type.category() != TypeCategory::DateTime)
        }
        other => matches!(other, ExprKind::Subquery(..)),
    }
}

/// Whether a value only compares constants and the columns of its query, and so cannot fail or change.
pub(super) fn is_comparison(value: &BoundExpr) -> bool {
    value.own_parts().all(|part| match &part.node {
        ExprKind::Column(column) => column.up == 0,
        ExprKind::Call(call) | ExprKind::Quantified { call, .. } => {
            matches!(call.function.implementation, FunctionImpl::Compare(_))
        }
        ExprKind::Cast(from, _) => {
            let widens = from.value_type.is_integer() && part.value_type == ExprType::Int8
                || from.value_type.is_string() && part.value_type == ExprType::Text;
            widens || from.is_constant() && !is_stable(&from.value_type, &part.value_type)
        }
        ExprKind::Constant(_)
        | ExprKind::Literal(_)
        | ExprKind::Parameter(_)
        | ExprKind::Array(_)
        | ExprKind::In(_) => true,
        ExprKind::And(_)
        | ExprKind::Or(_)
        | ExprKind::Not(_)
        | ExprKind::Test(..)
        | ExprKind::IsDistinct(_)
        | ExprKind::Between { .. } => true,
        _ => false,
    })
}

fn conjunction(mut terms: Vec<BoundExpr>) -> BoundExpr {
    match terms.len() {
        0 => BoundExpr::new(ExprKind::Constant(true.into()), ExprType::Bool),
        1 => terms.remove(0),
        _ => BoundExpr::new(ExprKind::And(terms), ExprType::Bool),
    }
}
