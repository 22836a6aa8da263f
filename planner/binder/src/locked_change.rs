//! Recognizes an UPDATE or DELETE of exactly the rows that its subquery locks, by which a queue takes its jobs.
//!
//! The lock returns whole rows in their newest versions. If the primary key is all that ties the target to the
//! subquery, a second search would find just these rows again. The change can read them from the lock instead.

use std::sync::Arc;

use meridian_planner_syntax::lock_strength::LockStrength;

use crate::deeper;
use crate::output::{OutputQuery, TARGET, references};
use crate::registry::{ComparisonOp, FunctionImpl};
use crate::statement::{BoundChange, BoundLock, BoundOperation, LockedChange, StatementPart};
use crate::tree::{
    BoundExpr, BoundQuery, BoundRelation, ColumnRef, ExprKind, FromItem, JoinKind, RelationSource, SublinkKind,
};
use crate::types::ExprType;

/// Index of the subquery in FROM or USING among the relations of a change.
const JOINED: usize = TARGET + 1;

/// A relation or a subquery that returns columns of a lock's result, for each of its rows.
struct LockReader {
    part: usize,
    /// Positions in that result.
    columns: Vec<usize>,
}

/// The way in which WHERE ties the target to a lock.
struct Link {
    reader: LockReader,
    /// Each pair has the position of a column in the target, and that of an equal one in the lock's result.
    pairs: Vec<(usize, usize)>,
    is_scalar: bool,
}

/// `None` unless `main` changes the rows that the statement's only lock returns, and no others.
pub(crate) fn find_locked_change(parts: &[StatementPart], main: &BoundOperation) -> Option<LockedChange> {
    let BoundOperation::Change(change) = main else { return None };
    if !has_plain_target(change) {
        return None;
    }

    let link = if change.is_joined { find_join(&change.rows.query)? } else { find_subquery(&change.rows.query)? };
    let part = link.reader.part;
    let lock_part = &parts[part].operation;
    let BoundOperation::Lock(lock) = lock_part else { return None };
    let is_alone =
        |(index, other): (usize, &StatementPart)| index == part || matches!(other.operation, BoundOperation::Query(_));
    if !parts.iter().enumerate().all(is_alone) || reads_part(lock_part) || !is_tied_by_key(change, lock, &link.pairs) {
        return None;
    }

    let width = change.table.schema.columns.len();
    let mut columns: Vec<usize> = (lock.width..lock.width + width).collect();
    let mut inputs: Vec<ColumnRef> = references(TARGET, width).collect();
    if change.is_joined {
        inputs.extend(references(JOINED, link.reader.columns.len()));
        columns.extend(link.reader.columns);
    }

    let query =
        BoundQuery { relations: Vec::new(), from: None, condition: None, ..BoundQuery::clone(&change.rows.query) };
    let rows = OutputQuery { query: Arc::new(query), uses: change.rows.uses.clone(), inputs: Some(inputs) };
    let operation =
        BoundOperation::Change(Box::new(BoundChange { rows, is_joined: false, ..BoundChange::clone(change) }));

    // A function could change the locked rows before the statement does.
    let is_plain = |rows: &OutputQuery| rows.is_scalar() && !rows.calls_routine();
    if !operation.queries().into_iter().all(is_plain) || lock.rows.calls_routine() {
        return None;
    }
    Some(LockedChange { part, columns, needs_single_row: link.is_scalar, operation })
}

/// Whether the change may touch any row of its table.
fn has_plain_target(change: &BoundChange) -> bool {
    let target = change.rows.query.relations.get(TARGET).map(|relation| &relation.source);
    let is_whole =
        matches!(target, Some(RelationSource::Table { table, is_only: false, .. }) if table.policy.is_none());
    is_whole && change.cursor.is_none() && change.access.views.is_empty() && change.policies.is_empty()
}

/// `WHERE id = (SELECT ...)` or `WHERE (id, ...) IN (SELECT ...)`.
fn find_subquery(query: &BoundQuery) -> Option<Link> {
    let terms = query.condition.as_ref()?.terms();
    let [term] = terms[..] else { return None };

    if let ExprKind::Subquery(sublink, subquery) = &term.node {
        let SublinkKind::Quantified { values, comparison: ComparisonOp::Eq, is_all: false } = sublink else {
            return None;
        };
        return link_values(&values.iter().collect::<Vec<_>>(), subquery, false);
    }

    let [left, right] = sides_of_equality(term)?;
    [(left, right), (right, left)].into_iter().find_map(|(value, other)| {
        let ExprKind::Subquery(SublinkKind::Value, subquery) = &other.node else { return None };
        link_values(&[value], subquery, true)
    })
}

fn link_values(values: &[&BoundExpr], subquery: &BoundQuery, is_scalar: bool) -> Option<Link> {
    let reader = read_query(subquery)?;
    let mut pairs = Vec::with_capacity(values.len());
    for (value, column) in values.iter().zip(&reader.columns) {
        pairs.push((position_in(TARGET, value)?, *column));
    }
    Some(Link { reader, pairs, is_scalar })
}

/// `FROM next WHERE jobs.id = next.id AND ...`.
fn find_join(query: &BoundQuery) -> Option<Link> {
    let [_, joined] = &query.relations[..] else { return None };
    let Some(FromItem::Join(join)) = &query.from else { return None };
    if join.kind != JoinKind::Inner || join.condition.is_some() {
        return None;
    }

    let reader = read_relation(joined)?;
    let mut pairs = Vec::new();
    for term in query.condition.as_ref()?.terms() {
        let [left, right] = sides_of_equality(term)?;
        let pair = |own, other| Some((position_in(TARGET, own)?, *reader.columns.get(position_in(JOINED, other)?)?));
        pairs.push(pair(left, right).or_else(|| pair(right, left))?);
    }
    Some(Link { reader, pairs, is_scalar: false })
}

fn read_relation(relation: &BoundRelation) -> Option<LockReader> {
    match &relation.source {
        RelationSource::Part { index, query: None } => {
            Some(LockReader { part: *index, columns: (0..relation.columns.len()).collect() })
        }
        RelationSource::Part { query: Some(query), .. } | RelationSource::Query(query) => deeper(|| read_query(query)),
        _ => None,
    }
}

/// `None` unless the query only picks columns.
fn read_query(query: &BoundQuery) -> Option<LockReader> {
    let [relation] = &query.relations[..] else { return None };
    let keeps_rows = query.expressions().len() == query.names.len()
        && query.groups.is_none()
        && query.distinct.is_none()
        && query.inline_lock.is_none();
    if !keeps_rows {
        return None;
    }

    let below = read_relation(relation)?;
    let column = |target: &BoundExpr| match target.node {
        ExprKind::Column(ColumnRef { up: 0, relation: 0, position }) => below.columns.get(position).copied(),
        _ => None,
    };
    Some(LockReader { part: below.part, columns: query.targets.iter().map(column).collect::<Option<_>>()? })
}

/// Whether the lock returns rows of the target, each once, and the pairs compare the whole primary key with itself.
fn is_tied_by_key(change: &BoundChange, lock: &BoundLock, pairs: &[(usize, usize)]) -> bool {
    let table = &change.table;
    let query = &lock.rows.query;
    let ([locked], [relation]) = (&lock.locked[..], &query.relations[..]) else { return false };

    // FOR KEY SHARE lets others change the row.
    let holds_rows = locked.table.id == table.id && locked.strength != LockStrength::KeyShare;
    if !holds_rows || !matches!(relation.source, RelationSource::Table { .. }) || !query.sets.is_empty() {
        return false;
    }

    let Some(key) = table.primary_key() else { return false };
    let is_own_key = |(position, column): &(usize, usize)| {
        let is_in_key = table.schema.columns.get(*position).is_some_and(|own| key.columns.contains(&own.id));
        is_in_key
            && query.targets[*column].node == ExprKind::Column(ColumnRef { up: 0, relation: 0, position: *position })
    };
    let is_compared = |id| pairs.iter().any(|(position, _)| table.schema.position_of(id) == Some(*position));
    pairs.iter().all(is_own_key) && key.columns.iter().copied().all(is_compared)
}

fn reads_part(operation: &BoundOperation) -> bool {
    let mut reads = false;
    operation.visit_sources(&mut |source| reads |= matches!(source, RelationSource::Part { .. }));
    reads
}

fn sides_of_equality(term: &BoundExpr) -> Option<[&BoundExpr; 2]> {
    let ExprKind::Call(call) = &term.node else { return None };
    let [left, right] = &call.arguments[..] else { return None };
    let is_equality = matches!(call.function.implementation, FunctionImpl::Compare(ComparisonOp::Eq));
    is_equality.then(|| [without_text_cast(left), without_text_cast(right)])
}

fn position_in(relation: usize, value: &BoundExpr) -> Option<usize> {
    match without_text_cast(value).node {
        ExprKind::Column(column) if column.up == 0 && column.relation == relation => Some(column.position),
        _ => None,
    }
}

/// Values of `varchar` are compared as texts.
fn without_text_cast(value: &BoundExpr) -> &BoundExpr {
    match &value.node {
        ExprKind::Cast(from, _) if from.value_type == ExprType::Varchar && value.value_type == ExprType::Text => from,
        _ => value,
    }
}
