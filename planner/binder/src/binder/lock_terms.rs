//! Moves the conditions of a reader one level towards a locking subquery, where PostgreSQL would push them down.

use crate::casts::is_stable;
use crate::output::{is_uncorrelated, visit_sources};
use crate::registry::{Comparison, Implementation, Volatility};
use crate::rewrite::rewrite_expr;
use crate::side_effects::StateAccess;
use crate::tree::{Expr, From, JoinKind, Node, Query, Source, Sublink};
use crate::types::{Category, Type};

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
    reader: &mut Query,
    relation: usize,
    inner: &mut Query,
    mut movable: MovableTerms,
) -> MovedTerms {
    if !takes_terms(inner) {
        movable = MovableTerms::None;
    }
    let is_alone = reader.relations.len() == 1;
    let is_grouped = reader.groups.is_some();
    let conditions = conditions_on(reader, relation);
    let all: Vec<&Expr> = conditions.iter().flat_map(|condition| condition.terms()).collect();
    let implied = if is_alone { Vec::new() } else { implied_equalities(&all, relation) };
    let mut taken: Vec<Expr> = implied.iter().filter_map(|term| admitted(term, inner, movable)).collect();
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
        inner.volatility = taken.iter().map(Expr::volatility).fold(inner.volatility, Volatility::max);
        inner.condition = Some(conjunction(inner.condition.take().into_iter().chain(taken).collect()));
    }
    moved
}

/// The reader may need a moved term to prune or guard its other relations, or as a bound for filling gaps.
fn needs_copy(term: &Expr, is_grouped: bool) -> bool {
    may_run_twice(term) && (is_comparison(term) || is_grouped || !term.reads_level(0))
}

/// Whether a copy of a value gives the same result, and needs no level around it for its subqueries.
pub(super) fn may_run_twice(value: &Expr) -> bool {
    let mut runs_once = value.volatility() >= Volatility::Volatile;
    for part in value.own_parts() {
        if let Node::Subquery(_, query) = &part.node {
            runs_once |= query.may_vary || !is_uncorrelated(query);
            visit_sources(query, 0, &mut |source, _| runs_once |= matches!(source, Source::Part { .. }));
        }
    }
    !runs_once
}

fn takes_terms(query: &Query) -> bool {
    query.groups.is_none()
        && query.distinct.is_none()
        && query.windows.is_empty()
        && query.sets.is_empty()
        && query.offset.is_none()
        && query.limit.is_none()
}

/// The conditions that may filter a relation before its joins, the innermost first.
fn conditions_on(reader: &mut Query, relation: usize) -> Vec<&mut Expr> {
    let mut found: Vec<&mut Expr> = reader.condition.iter_mut().collect();
    let mut from = reader.from.as_mut();
    while let Some(From::Join(join)) = from {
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
fn implied_equalities(terms: &[&Expr], relation: usize) -> Vec<Expr> {
    let mut pairs = Vec::new();
    for term in terms.iter().filter(|term| is_comparison(term)) {
        if let Node::Call(call) = &term.node
            && let (Implementation::Compare(Comparison::Eq), [left, right]) =
                (&call.function.implementation, call.arguments.as_slice())
        {
            pairs.extend([(*term, left, right), (*term, right, left)]);
        }
    }
    let links =
        pairs.iter().filter(|(_, own, other)| own.reads_level(0) && reads_only(own, relation) && other.reads_level(0));
    let implied = links.filter_map(|(term, own, other)| {
        let (_, _, constant) =
            pairs.iter().find(|(_, known, value)| known == other && value.of == own.of && !value.reads_level(0))?;
        let mut term = Expr::clone(term);
        if let Node::Call(call) = &mut term.node {
            call.arguments = vec![Expr::clone(own), Expr::clone(constant)];
        }
        Some(term)
    });
    implied.collect()
}

/// A term over the relations of a query; `None` if it must stay outside.
fn admitted(term: &Expr, query: &Query, movable: MovableTerms) -> Option<Expr> {
    let mut term = term.clone();
    let mut is_whole = movable != MovableTerms::None;
    let mut has_grown = false;
    rewrite_expr(&mut term, 0, &mut |part, depth| {
        let (Node::Column(column), 0) = (&part.node, depth) else { return };
        match query.targets[..query.names.len()].get(column.position) {
            Some(value) if value.of == part.of && is_repeatable(value) => {
                has_grown |= !value.operands().is_empty();
                *part = value.clone();
            }
            _ => is_whole = false,
        }
    });
    let fits = !has_grown || term.own_parts().count() <= INLINED_PARTS_MAX;
    (is_whole && fits && (movable != MovableTerms::Comparisons || is_comparison(&term))).then_some(term)
}

fn is_repeatable(value: &Expr) -> bool {
    let is_foreign = |part: &Expr| matches!(part.node, Node::Subquery(..)) || part.level().is_some_and(|up| up > 0);
    value.volatility() < Volatility::Volatile && !value.own_parts().any(is_foreign)
}

/// Whether a term needs only the columns of one relation, and subqueries that are computed once.
fn reads_only(term: &Expr, relation: usize) -> bool {
    term.own_parts().all(|part| match &part.node {
        Node::Column(column) => column.up == 0 && column.relation == relation,
        Node::Aggregate { .. } | Node::Subquery(Sublink::Quantified { .. }, _) => false,
        Node::Subquery(_, query) => !matches!(part.of, Type::Record(_)) && is_uncorrelated(query),
        _ => true,
    })
}

/// Functions of times are stable only for the time zone and the clock.
fn may_look_up_name(part: &Expr) -> bool {
    match &part.node {
        _ if matches!(part.of.innermost(), Type::Catalog(_)) => true,
        Node::Call(call) => {
            call.function.volatility != Volatility::Immutable
                && call.function.schema.is_none()
                && StateAccess::of_call(call) != Some(StateAccess::ReadSetting)
                && call.arguments.iter().chain([part]).all(|value| value.of.category() != Category::DateTime)
        }
        other => matches!(other, Node::Subquery(..)),
    }
}

/// Whether a value only compares constants and the columns of its query, and so cannot fail or change.
pub(super) fn is_comparison(value: &Expr) -> bool {
    value.own_parts().all(|part| match &part.node {
        Node::Column(column) => column.up == 0,
        Node::Call(call) | Node::Quantified { call, .. } => {
            matches!(call.function.implementation, Implementation::Compare(_))
        }
        Node::Cast(from, _) => {
            let widens = from.of.is_integer() && part.of == Type::Int8 || from.of.is_string() && part.of == Type::Text;
            widens || from.is_constant() && !is_stable(&from.of, &part.of)
        }
        Node::Constant(_) | Node::Literal(_) | Node::Parameter(_) | Node::Array(_) | Node::In(_) => true,
        Node::And(_) | Node::Or(_) | Node::Not(_) | Node::Test(..) | Node::IsDistinct(_) | Node::Between { .. } => true,
        _ => false,
    })
}

fn conjunction(mut terms: Vec<Expr>) -> Expr {
    match terms.len() {
        0 => Expr::new(Node::Constant(true.into()), Type::Bool),
        1 => terms.remove(0),
        _ => Expr::new(Node::And(terms), Type::Bool),
    }
}
