//! PostgreSQL locks the rows of a subquery as its reader fetches them. A locking part runs to its end before its
//! reader, and locks the same rows if comparisons and a limit tell them in advance. Any other subquery with one reader
//! moves into that reader's plan. There it skips excluded branches, and keeps step with the reader's calls.

use std::sync::Arc;

use datafusion::common::ScalarValue;

use super::Binder;
use super::lock_terms::{MovableTerms, is_comparison, may_run_twice, move_terms};
use super::locking::{take_inline_query, window_of};
use crate::output::{ColumnUse, OutputQuery, is_uncorrelated, reader_of, visit_sources};
use crate::registry::Volatility;
use crate::rewrite::{children, operands};
use crate::statement::{BoundLock, BoundOperation, StatementPart};
use crate::tree::{BoundExpr, BoundQuery, ConditionalKind, ExprKind, LockPace, RelationSource, RowWait, SublinkKind};
use crate::types::ExprType;
use crate::{Result, deeper};

/// How a consumer pulls the rows of a query.
#[derive(Clone, Default)]
struct RowDemand {
    extent: ReadExtent,
    /// Whether the query stands in a branch.
    is_deferred: bool,
    /// Whether the query itself has got a term that must not be computed ahead of the reader.
    has_computed_term: bool,
    /// Whether the reader's plan runs the query at most once, and can take locks.
    may_inline: bool,
}

#[derive(Clone, Default)]
enum ReadExtent {
    #[default]
    All,
    First {
        offset: Option<Box<BoundExpr>>,
        limit: Box<BoundExpr>,
    },
    /// The reader may stop after any row.
    Unknown,
}

struct LockPlacement<'a> {
    parts: &'a mut [StatementPart],
    /// For each part, whether it has one reader and is, or leads to, a lock.
    is_placed: Vec<bool>,
    is_visited: Vec<bool>,
    /// The rows that are read of the locks that remain parts.
    extents: Vec<(usize, ReadExtent)>,
    inlined_count: usize,
    /// The highest volatility among the inlined queries.
    volatility: Volatility,
}

impl Binder<'_> {
    pub(super) fn bound_locks(
        &mut self,
        parts: &mut [StatementPart],
        main: &mut BoundOperation,
        reader_counts: &[usize],
    ) -> Result<()> {
        if !parts.iter().any(|part| matches!(part.operation, BoundOperation::Lock(_))) {
            return Ok(());
        }
        for (index, extent) in LockPlacement::new(parts, reader_counts).place(main) {
            if let (ReadExtent::First { offset, limit }, BoundOperation::Lock(lock)) =
                (extent, &mut parts[index].operation)
            {
                limit_lock(lock, self.row_count(offset.map(|offset| *offset), *limit)?);
            }
        }
        Ok(())
    }

    /// The number of rows up to the end of a limit. The sum cannot overflow, and NULL gives more than any table has.
    fn row_count(&mut self, offset: Option<BoundExpr>, limit: BoundExpr) -> Result<BoundExpr> {
        let Some(offset) = offset else { return Ok(limit) };
        let offset =
            BoundExpr::new(ExprKind::Choice(ConditionalKind::Greatest, vec![offset, bigint(0)]), ExprType::Int8);
        self.operator("+", [offset, limit].map(|count| least(count, bigint(i64::MAX / 2))).into())
    }
}

impl<'a> LockPlacement<'a> {
    fn new(parts: &'a mut [StatementPart], reader_counts: &[usize]) -> Self {
        let mut is_placed = Vec::with_capacity(parts.len());
        for (part, readers) in parts.iter().zip(reader_counts) {
            let leads_to_lock = match &part.operation {
                BoundOperation::Query(rows) => reads_any(&rows.query, &is_placed),
                other => matches!(other, BoundOperation::Lock(lock) if !lock.locked.is_empty()),
            };
            is_placed.push(leads_to_lock && *readers == 1);
        }
        let is_visited =
            parts.iter().zip(reader_counts).map(|(part, readers)| *readers == 0 && !part.operation.writes()).collect();
        Self { parts, is_placed, is_visited, extents: Vec::new(), inlined_count: 0, volatility: Volatility::Volatile }
    }

    fn place(mut self, main: &mut BoundOperation) -> Vec<(usize, ReadExtent)> {
        self.visit_operation(main);
        for index in (0..self.parts.len()).rev() {
            if self.is_visited[index] {
                continue;
            }
            let vacant = BoundOperation::Query(OutputQuery::new(BoundQuery::default(), ColumnUse::Internal));
            let mut operation = std::mem::replace(&mut self.parts[index].operation, vacant);
            let inlined_before = self.inlined_count;
            self.visit_operation(&mut operation);
            self.parts[index].operation = operation;
            // The readers' copies of a CTE still name the lock's part, which has no rows now.
            self.parts[index].is_stored |= self.inlined_count > inlined_before;
        }
        self.extents
    }

    fn visit_operation(&mut self, operation: &mut BoundOperation) {
        for rows in operation.queries_mut() {
            let demand = RowDemand { may_inline: rows.inputs.is_none(), ..RowDemand::default() };
            self.visit_shared(&mut rows.query, demand);
        }
    }

    /// Leaves other queries shared, by which the lowering knows the fields of one subquery's row.
    fn visit_shared(&mut self, query: &mut Arc<BoundQuery>, demand: RowDemand) {
        if reads_any(query, &self.is_placed) {
            self.visit(Arc::make_mut(query), demand);
        }
    }

    fn visit(&mut self, query: &mut BoundQuery, mut demand: RowDemand) {
        let inlined_before = self.inlined_count;
        demand.may_inline &= is_uncorrelated(query);
        demand.extent = demand.extent.within(query);
        for relation in 0..query.relations.len() {
            deeper(|| self.visit_relation(query, relation, demand.clone()));
        }
        for cte in query.ctes.iter_mut().filter(|cte| cte.uses > 0) {
            let first_term = RowDemand {
                may_inline: demand.may_inline && cte.uses == 1 && cte.step.is_some(),
                ..RowDemand::default()
            };
            deeper(|| self.visit_shared(&mut cte.query, first_term));
        }
        for value in children(query).0 {
            self.visit_value(value, demand.is_deferred || demand.has_computed_term, demand.may_inline);
        }
        if self.inlined_count > inlined_before {
            query.volatility = query.volatility.max(self.volatility);
            query.may_vary = true;
        }
    }

    fn visit_value(&mut self, value: &mut BoundExpr, is_deferred: bool, may_inline: bool) {
        if let ExprKind::Subquery(sublink, query) = &mut value.node {
            let first = ReadExtent::First { offset: None, limit: bigint(1).into() };
            let extent = if *sublink == SublinkKind::Exists { first } else { ReadExtent::All };
            deeper(|| {
                self.visit_shared(query, RowDemand { extent, is_deferred, may_inline, has_computed_term: false })
            });
        }
        let has_branches =
            matches!(value.node, ExprKind::Case(_) | ExprKind::Choice(ConditionalKind::Coalesce, _) | ExprKind::Or(_));
        for (position, operand) in operands(&mut value.node).into_iter().enumerate() {
            deeper(|| self.visit_value(operand, is_deferred || has_branches && position > 0, may_inline));
        }
    }

    fn visit_relation(&mut self, reader: &mut BoundQuery, relation: usize, demand: RowDemand) {
        let mut source = std::mem::replace(&mut reader.relations[relation].source, RelationSource::Given);
        let movable = match &source {
            RelationSource::View { is_barrier: true, .. } => MovableTerms::None,
            RelationSource::View { .. } => MovableTerms::WithoutLookups,
            _ => MovableTerms::All,
        };
        match &mut source {
            RelationSource::Query(query) | RelationSource::View { query, .. } if reads_any(query, &self.is_placed) => {
                let inner = Arc::make_mut(query);
                let demand = demand.passed_down(reader, relation, inner, movable);
                self.visit(inner, demand);
            }
            RelationSource::Set(set) => {
                let demand = RowDemand { extent: ReadExtent::All, ..demand };
                set.inputs.iter_mut().for_each(|input| self.visit(input, demand.clone()));
            }
            RelationSource::Part { index, query: Some(query) } if self.is_placed[*index] => {
                // PostgreSQL moves no condition into a CTE that locks rows.
                let demand = demand.passed_down(reader, relation, Arc::make_mut(query), MovableTerms::None);
                self.visit_cte(*index, query, demand);
            }
            RelationSource::Part { index, query: None } if self.is_placed[*index] => {
                if let Some(query) = self.place_lock(*index, reader, relation, demand) {
                    source = RelationSource::Query(query.into());
                }
            }
            _ => {}
        }
        reader.relations[relation].source = source;
    }

    fn visit_cte(&mut self, index: usize, query: &mut Arc<BoundQuery>, demand: RowDemand) {
        let inlined_before = self.inlined_count;
        let is_on_demand = demand.needs_inlining();
        self.visit_shared(query, demand);
        self.is_visited[index] = true;
        let part = &mut self.parts[index];
        part.operation = BoundOperation::Query(OutputQuery::new(Arc::clone(query), ColumnUse::Internal));
        part.is_stored &= !is_on_demand || self.inlined_count == inlined_before;
    }

    /// Returns the query that takes the place of the part, if the lock moves into its reader's plan.
    fn place_lock(
        &mut self,
        index: usize,
        reader: &mut BoundQuery,
        relation: usize,
        mut demand: RowDemand,
    ) -> Option<BoundQuery> {
        let BoundOperation::Lock(lock) = &mut self.parts[index].operation else { return None };
        demand.may_inline &= can_inline(lock);
        let movable = if lock.window.is_some() { MovableTerms::None } else { MovableTerms::All };
        let own_condition = lock.rows.query.condition.clone();
        let demand = demand.passed_down(reader, relation, Arc::make_mut(&mut lock.rows.query), movable);
        lock.has_moved |= lock.rows.query.condition != own_condition;
        if !demand.needs_inlining() {
            self.extents.extend((!lock.rows.query.with_ties).then_some((index, demand.extent)));
            return None;
        }
        let mut query = inlined(lock, index, &demand.extent);
        self.inlined_count += 1;
        self.volatility = self.volatility.max(query.volatility);
        self.visit(&mut query, demand);
        // No rule moves the reader's other conditions below a limit.
        Some(BoundQuery {
            limit: Some(bigint(i64::MAX)),
            volatility: query.volatility,
            may_vary: true,
            ..reader_of(query.columns(), RelationSource::Query(query.into()))
        })
    }
}

impl RowDemand {
    /// Moves the reader's terms into the query of its relation, and returns the demand on that query.
    fn passed_down(
        self,
        reader: &mut BoundQuery,
        relation: usize,
        inner: &mut BoundQuery,
        movable: MovableTerms,
    ) -> Self {
        let movable =
            if self.may_inline || movable == MovableTerms::None { movable } else { MovableTerms::Comparisons };
        let moved = move_terms(reader, relation, inner, movable);
        let extent = match self.extent {
            ReadExtent::First { .. } if moved.has_rest => ReadExtent::Unknown,
            extent => extent,
        };
        Self { extent, has_computed_term: moved.are_computed, ..self }
    }

    fn needs_inlining(&self) -> bool {
        self.may_inline && (self.is_deferred || self.has_computed_term || matches!(self.extent, ReadExtent::Unknown))
    }
}

impl ReadExtent {
    /// The rows that a query needs after its WHERE, to return these.
    fn within(self, query: &BoundQuery) -> Self {
        let counts = || query.offset.iter().chain(&query.limit);
        match (self, &query.limit) {
            _ if !streams_one_relation(query) => Self::All,
            (Self::All, None) => Self::All,
            _ if query.inline_lock.is_some() => Self::Unknown,
            (extent, None) if query.offset.is_none() => extent,
            (Self::All, Some(limit)) if counts().all(is_known_early) => {
                Self::First { offset: query.offset.clone().map(Box::new), limit: limit.clone().into() }
            }
            _ if counts().any(has_subquery) => Self::All,
            _ => Self::Unknown,
        }
    }
}

/// Whether a query reads one of the marked parts.
fn reads_any(query: &BoundQuery, is_marked: &[bool]) -> bool {
    let mut reads = false;
    visit_sources(query, 0, &mut |source, _| {
        reads |= matches!(source, RelationSource::Part { index, .. } if is_marked.get(*index) == Some(&true));
    });
    reads
}

/// Whether a locking part can compute a LIMIT or an OFFSET of its reader.
fn is_known_early(count: &BoundExpr) -> bool {
    is_comparison(count)
        || count.volatility() == Volatility::Immutable
            && may_run_twice(count)
            && count.own_parts().all(|part| part.level().is_none())
}

fn has_subquery(value: &BoundExpr) -> bool {
    value.own_parts().any(|part| matches!(part.node, ExprKind::Subquery(..)))
}

/// A limit that is not a constant would apply only after all rows are locked.
fn can_inline(lock: &BoundLock) -> bool {
    let query = &lock.rows.query;
    let window = lock.window.iter().flat_map(|window| &window.query.targets);
    window.chain(&query.offset).chain(&query.limit).all(is_comparison)
        && !query.with_ties
        && query.sets.is_empty()
        && !lock.skips_unmatched
}

/// Takes the query out of a locking part.
fn inlined(lock: &mut BoundLock, index: usize, extent: &ReadExtent) -> BoundQuery {
    let query = Arc::make_mut(&mut lock.rows.query);
    query.targets.extend_from_within(lock.width..query.names.len());
    query.names.truncate(lock.width);
    if let Some(window) = lock.window.take() {
        [query.offset, query.limit] =
            [0, 1].map(|position| Some(window.query.targets[position].clone()).filter(|count| !count.is_null()));
    }
    let is_read_whole = matches!(extent, ReadExtent::All) && query.limit.is_none();
    take_inline_query(lock, index, if is_read_whole { LockPace::Batches } else { LockPace::SingleRows })
}

/// Whether each row of a query stems from the next fitting row of its only relation.
fn streams_one_relation(query: &BoundQuery) -> bool {
    let is_join = |part: &BoundExpr| matches!(&part.node, ExprKind::Subquery(_, inner) if !is_uncorrelated(inner));
    query.relations.len() == 1
        && !query.condition.iter().flat_map(BoundExpr::own_parts).any(is_join)
        && query.groups.is_none()
        && query.windows.is_empty()
        && query.sets.is_empty()
        && query.distinct.is_none()
        && query.order.is_empty()
        && query.qualify.is_none()
}

fn limit_lock(lock: &mut BoundLock, count: BoundExpr) {
    if lock.wait == RowWait::Skip {
        let window = Arc::make_mut(&mut lock.window.get_or_insert_with(|| window_of(None, None)).query);
        window.targets[1] = least(window.targets[1].clone(), count);
    } else {
        let query = Arc::make_mut(&mut lock.rows.query);
        query.limit = Some(query.limit.take().into_iter().fold(count, least));
    }
}

fn least(one: BoundExpr, other: BoundExpr) -> BoundExpr {
    BoundExpr::new(ExprKind::Choice(ConditionalKind::Least, vec![one, other]), ExprType::Int8)
}

fn bigint(value: i64) -> BoundExpr {
    BoundExpr::new(ExprKind::Constant(ScalarValue::Int64(Some(value))), ExprType::Int8)
}
