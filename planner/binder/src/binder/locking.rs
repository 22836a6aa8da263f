//! FOR UPDATE and FOR SHARE. The query becomes a part of its statement, and also returns the rows to lock.

use std::sync::Arc;

use datafusion::common::ScalarValue;
use meridian_planner_base::error::SqlError;
use meridian_planner_syntax::lock_strength::{LockStrength, locked_name};
use meridian_planner_syntax::name::{QualifiedName, object_name};
use meridian_proto::row_security::PolicyCommand;
use meridian_proto::sqlstate::UNDEFINED_TABLE;
use sqlparser::ast;

use super::Binder;
use crate::late_values::{LateValues, add_volatile_routines};
use crate::output::{ColumnUse, OutputQuery, columns_of, insert_targets, is_uncorrelated, reader_of};
use crate::registry::Volatility;
use crate::rewrite::rewrite_expr;
use crate::statement::{BoundLock, BoundOperation, TableAccess};
use crate::tree::{
    BoundExpr, BoundQuery, BoundRelation, ExprKind, FromItem, InlineLock, JoinKind, LockPace, LockedTable,
    RelationSource, RowLock, RowWait,
};
use crate::types::ExprType;
use crate::{Result, deeper};

/// The values of a locking query that its reader computes.
struct LateCalls {
    /// Number of the query's own columns. The inputs of the values follow them.
    width: usize,
    values: Vec<(usize, BoundExpr)>,
    volatility: Volatility,
}

impl Binder<'_> {
    /// Returns the query that reads the result. Outside of a bound statement, the locks are only noted.
    pub(super) fn locked(&mut self, query: BoundQuery, clauses: &[ast::LockClause]) -> Result<BoundQuery> {
        // Releases have stored views with locks that cannot be taken.
        let unlocked = self.is_in_view().then(|| BoundQuery { locks: Vec::new(), ..query.clone() });
        let locked = with_locks(query, clauses, self.statement.is_some()).and_then(|query| {
            self.locks_rows = true;
            if self.statement.is_some() { self.lock_part(query) } else { Ok(query) }
        });
        locked.or_else(|error| unlocked.ok_or(error))
    }

    fn lock_part(&mut self, mut query: BoundQuery) -> Result<BoundQuery> {
        let is_correlated = !is_uncorrelated(&query);
        if is_correlated && self.levels.last().is_some_and(|outer| outer.takes_locks && outer.binds_lateral) {
            return check_lateral(&query).map(|()| query);
        }
        if is_correlated && self.nesting.subqueries == 0 {
            return Err(not_allowed("a reference to an outer query"));
        }
        let is_source = self.state().binds_insert_source && self.nesting.subqueries == 0;
        let literals = if is_source { take_untyped_values(&mut query) } else { Vec::new() };
        self.resolve_unknown_columns(&mut query, &|_| None)?;
        let locks = std::mem::take(&mut query.locks);
        let wait = locks.iter().map(|lock| lock.wait).max().unwrap_or(RowWait::Wait);
        let has_outer_join = query.from.as_ref().is_some_and(has_outer_join);
        let skips_unmatched =
            has_outer_join && query.relations.iter().any(|relation| !lateral_locks(relation).is_empty());
        if skips_unmatched && wait == RowWait::Skip {
            return Err(not_allowed("SKIP LOCKED in a LATERAL subquery of an outer join"));
        }
        if is_correlated && (skips_unmatched || !query.sets.is_empty()) {
            return Err(not_allowed("a set-returning function or an outer LATERAL join in a correlated subquery"));
        }
        let window = if wait == RowWait::Skip && !is_correlated { take_window(&mut query) } else { None };
        let calls = (is_source && wait != RowWait::Skip).then(|| take_routine_calls(&mut query)).flatten();
        let columns = query.columns();
        let mut relations = std::mem::take(&mut query.relations);
        let mut lock = BoundLock {
            rows: OutputQuery::new(query, ColumnUse::Internal),
            width: columns.len(),
            tables: Vec::new(),
            locked: Vec::new(),
            window,
            rows_max: usize::MAX,
            skips_unmatched,
            strength: strongest(&locks),
            wait,
            has_moved: false,
        };
        for RowLock { relation, strength, .. } in locks {
            let stored = self.stored_columns(relation, &mut relations[relation], &[], strength, &mut lock)?;
            if is_correlated {
                Arc::make_mut(&mut lock.rows.query).targets.extend(stored.into_iter().map(|(_, value)| value));
            } else {
                lock.rows.insert(lock.rows.uses.len(), stored, ColumnUse::External);
            }
        }
        Arc::make_mut(&mut lock.rows.query).relations = relations;
        if is_correlated {
            let query = take_inline_query(&mut lock, self.state().parts.len(), LockPace::Correlated);
            self.add_part(BoundOperation::Lock(Box::new(lock)), true);
            return Ok(query);
        }
        let index = self.add_part(BoundOperation::Lock(Box::new(lock)), true);
        let mut reader = reader_of(columns, RelationSource::Part { index, query: None });
        if let Some(LateCalls { width, values, volatility }) = calls {
            reader.names.truncate(width);
            reader.targets.truncate(width);
            values.into_iter().for_each(|(position, value)| reader.targets[position] = value);
            reader.volatility = volatility;
        }
        literals.into_iter().for_each(|(position, value)| reader.targets[position] = value);
        Ok(reader)
    }

    /// Adds the tables of a relation to a lock, and returns their columns. A view or subquery is made to pass them on.
    fn stored_columns(
        &mut self,
        index: usize,
        relation: &mut BoundRelation,
        views: &[QualifiedName],
        strength: LockStrength,
        lock: &mut BoundLock,
    ) -> Result<Vec<(String, BoundExpr)>> {
        let mut views = views.to_vec();
        let query = match &mut relation.source {
            RelationSource::Table { table, .. } => {
                let table = self.state().targets.target(&table.name)?;
                self.restrict_target(&mut relation.source, &views, &[PolicyCommand::Update, PolicyCommand::Select])?;
                let access =
                    TableAccess { within: self.state().enclosing_view.clone(), views, ..TableAccess::default() };
                lock.tables.push((Arc::clone(&table), access));
                // A transaction that has dropped a column has locked the whole table.
                if table.schema.columns.len() != relation.columns.len() {
                    return Ok(Vec::new());
                }
                lock.locked.push(LockedTable { table, strength });
                return Ok(columns_of(index, &relation.columns));
            }
            RelationSource::View { name, query, .. } => {
                views.push(name.clone());
                Arc::make_mut(query)
            }
            RelationSource::Query(query) => Arc::make_mut(query),
            // A subquery with a clause of its own has become a part.
            RelationSource::Part { index, query: None } => {
                if let BoundOperation::Lock(inner) = &mut self.state().parts[*index].operation {
                    inner.locked.iter_mut().for_each(|locked| locked.strength = locked.strength.max(strength));
                }
                return Ok(Vec::new());
            }
            _ => return Ok(Vec::new()),
        };
        check_lockable(query)?;
        // The marker of the whole row keeps its position.
        let mut added = vec![("row".to_owned(), BoundExpr::new(ExprKind::Constant(true.into()), ExprType::Bool))];
        let chosen = std::mem::take(&mut query.locks);
        for (index, inner) in query.relations.iter_mut().enumerate() {
            if chosen.is_empty() || chosen.iter().any(|lock| lock.relation == index) {
                added.extend(deeper(|| self.stored_columns(index, inner, &views, strength, lock))?);
            }
        }
        let width = relation.columns.len();
        relation.has_marker = false;
        relation.columns.extend(added.iter().map(|(name, value)| value.field(name)));
        insert_targets(query, width, added);
        Ok(columns_of(index, &relation.columns).split_off(width + 1))
    }
}

/// Returns the query of a lock, which takes its row locks itself in each run. The part keeps no rows to lock.
pub(super) fn take_inline_query(lock: &mut BoundLock, part: usize, pace: LockPace) -> BoundQuery {
    let targets = vec![BoundExpr::new(ExprKind::Constant(true.into()), ExprType::Bool)];
    let constant = BoundQuery { targets, names: vec!["row".to_owned()], ..BoundQuery::default() };
    let rows = std::mem::replace(&mut lock.rows, OutputQuery::new(constant, ColumnUse::Internal));
    let tables = std::mem::take(&mut lock.locked);
    lock.width = 1;
    lock.has_moved = true;
    BoundQuery {
        inline_lock: Some(Arc::new(InlineLock { part, tables, wait: lock.wait, pace })),
        volatility: rows.query.volatility.max(Volatility::Volatile),
        may_vary: true,
        ..Arc::unwrap_or_clone(rows.query)
    }
}

/// A correlated subquery cannot run by itself. So the query around it locks the rows that it has got from there.
pub(super) fn take_lateral_locks(query: &mut BoundQuery) {
    for (relation, inner) in query.relations.iter().map(lateral_locks).enumerate() {
        if let Some(wait) = inner.iter().map(|lock| lock.wait).max() {
            query.locks.push(RowLock { relation, strength: strongest(inner), wait });
        }
    }
}

/// Takes out the literals and parameters that get their types from the columns of an INSERT.
fn take_untyped_values(query: &mut BoundQuery) -> Vec<(usize, BoundExpr)> {
    let untyped = query.targets.iter_mut().enumerate().filter(|(_, target)| {
        target.value_type == ExprType::Unknown && matches!(target.node, ExprKind::Literal(_) | ExprKind::Parameter(_))
    });
    let constant = || BoundExpr::new(ExprKind::Constant(true.into()), ExprType::Bool);
    untyped.map(|(position, target)| (position, std::mem::replace(target, constant()))).collect()
}

/// A lock reads all its rows at once. The routines of its select list must see the rows that an INSERT has stored so
/// far, and so move to the reader. They run for the rows before an OFFSET too, which the reader does not get.
fn take_routine_calls(query: &mut BoundQuery) -> Option<LateCalls> {
    let mut routines = Vec::new();
    query.targets.iter().for_each(|target| add_volatile_routines(target, &mut routines));
    if routines.is_empty() || query.offset.is_some() {
        return None;
    }
    let (width, volatility) = (query.names.len(), query.volatility);
    let LateValues { source, positions, values } =
        OutputQuery::new(query.clone(), ColumnUse::Internal).split_late_targets()?;
    *query = Arc::unwrap_or_clone(source.query);
    let mut values = Arc::unwrap_or_clone(values.query).targets;
    for value in &mut values {
        rewrite_expr(value, 0, &mut |part, depth| match &mut part.node {
            ExprKind::Column(input) if input.up == depth => input.position += width,
            _ => {}
        });
    }
    Some(LateCalls { width, values: positions.into_iter().zip(values).collect(), volatility })
}

fn strongest(locks: &[RowLock]) -> LockStrength {
    locks.iter().map(|lock| lock.strength).max().unwrap_or(LockStrength::KeyShare)
}

fn lateral_locks(relation: &BoundRelation) -> &[RowLock] {
    if let RelationSource::Query(query) = &relation.source { &query.locks } else { &[] }
}

/// Rows are skipped after the join, where no other row could take their place within a limit.
fn check_lateral(query: &BoundQuery) -> Result<()> {
    let is_limited = query.limit.is_some() || query.offset.is_some();
    if is_limited && query.locks.iter().any(|lock| lock.wait == RowWait::Skip) {
        return Err(not_allowed("SKIP LOCKED and LIMIT in a LATERAL subquery"));
    }
    Ok(())
}

fn has_outer_join(from: &FromItem) -> bool {
    let FromItem::Join(join) = from else { return false };
    join.kind != JoinKind::Inner || deeper(|| has_outer_join(&join.left) || has_outer_join(&join.right))
}

/// A relation that several clauses cover gets the strongest lock and the least patience.
fn with_locks(mut query: BoundQuery, clauses: &[ast::LockClause], is_final: bool) -> Result<BoundQuery> {
    check_lockable(&query)?;
    for clause in clauses {
        let alias = locked_name(clause).as_ref().map(object_name).transpose()?.map(|name| name.name);
        if let Some(alias) = alias.as_ref().filter(|alias| query.relations.iter().all(|known| known.alias != **alias)) {
            let message = format!("relation \"{alias}\" in FOR UPDATE clause not found in FROM clause");
            return Err(SqlError::new(UNDEFINED_TABLE, message));
        }
        let strength = LockStrength::of_clause(clause);
        let wait = match clause.nonblock {
            None => RowWait::Wait,
            Some(ast::NonBlock::SkipLocked) => RowWait::Skip,
            Some(ast::NonBlock::Nowait) => RowWait::Fail,
        };
        for (index, relation) in query.relations.iter().enumerate() {
            match relation.source {
                _ if alias.as_ref().is_some_and(|alias| *alias != relation.alias) => continue,
                RelationSource::Table { .. } | RelationSource::View { .. } | RelationSource::Query(_) => {}
                RelationSource::Functions { .. } if alias.is_some() => return Err(not_allowed("a function")),
                RelationSource::Values(_) => return Err(not_allowed("VALUES")),
                _ => continue,
            }
            if is_final
                && matches!(&relation.source, RelationSource::Query(inner) if (1..inner.relations.len()).contains(&inner.locks.len()))
            {
                return Err(not_allowed("a LATERAL subquery that locks only some of its tables"));
            }
            match query.locks.iter_mut().find(|lock| lock.relation == index) {
                Some(lock) => {
                    *lock = RowLock { strength: strength.max(lock.strength), wait: wait.max(lock.wait), ..*lock }
                }
                None => query.locks.push(RowLock { relation: index, strength, wait }),
            }
        }
    }
    Ok(query)
}

fn check_lockable(query: &BoundQuery) -> Result<()> {
    let obstacles = [
        (
            query.relations.iter().any(|relation| matches!(relation.source, RelationSource::Set(_))),
            "UNION/INTERSECT/EXCEPT",
        ),
        (query.distinct.is_some(), "DISTINCT clause"),
        (query.groups.as_ref().is_some_and(|groups| !groups.keys.is_empty()), "GROUP BY clause"),
        (query.groups.is_some(), "aggregate functions"),
    ];
    obstacles.into_iter().find(|(applies, _)| *applies).map_or(Ok(()), |(_, obstacle)| Err(not_allowed(obstacle)))
}

fn not_allowed(obstacle: &str) -> SqlError {
    SqlError::unsupported(format!("FOR UPDATE is not allowed with {obstacle}"))
}

fn take_window(query: &mut BoundQuery) -> Option<OutputQuery> {
    query.offset.as_ref().or(query.limit.as_ref())?;
    Some(window_of(query.offset.take(), query.limit.take()))
}

/// See [`BoundLock::window`].
pub(super) fn window_of(offset: Option<BoundExpr>, limit: Option<BoundExpr>) -> OutputQuery {
    let null = || BoundExpr::new(ExprKind::Constant(ScalarValue::Int64(None)), ExprType::Int8);
    let targets = [offset, limit].map(|count| count.unwrap_or_else(null)).into();
    let names = ["offset", "limit"].map(str::to_owned).into();
    OutputQuery::new(BoundQuery { targets, names, ..BoundQuery::default() }, ColumnUse::External)
}
