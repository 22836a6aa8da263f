//! PostgreSQL locks the rows of a subquery as its reader fetches them. A locking part runs to its end here, so it gets
//! the conditions and the limit of its only reader. The reader keeps both. Only comparisons move, since the part also
//! runs for rows and branches that the reader excludes, and before its calls change any setting.

use std::collections::BTreeMap;
use std::sync::Arc;

use datafusion::common::ScalarValue;

use super::Binder;
use super::locking::{has_outer_join, window_of};
use crate::casts::is_stable;
use crate::registry::Implementation;
use crate::rewrite::rewrite_expr;
use crate::statement::{BoundLock, BoundOperation, StatementPart};
use crate::tree::{Choice, Expr, Node, Query, RowWait, Source, Sublink};
use crate::types::Type;
use crate::{Result, deeper};

/// The rows that a reader needs of a relation.
struct RowDemand {
    terms: Vec<Expr>,
    /// OFFSET and LIMIT. `None` unless `terms` are all the conditions before them.
    window: Option<(Option<Expr>, Expr)>,
}

struct DemandSearch<'a> {
    parts: &'a [StatementPart],
    reader_counts: &'a [usize],
    /// By the indexes of the locking parts.
    found: BTreeMap<usize, RowDemand>,
}

impl Binder<'_> {
    pub(super) fn bound_locks(
        &mut self,
        parts: &mut [StatementPart],
        main: &BoundOperation,
        reader_counts: &[usize],
    ) -> Result<()> {
        if !parts.iter().any(|part| matches!(part.operation, BoundOperation::Lock(_))) {
            return Ok(());
        }
        let mut search = DemandSearch { parts, reader_counts, found: BTreeMap::new() };
        for operation in parts.iter().map(|part| &part.operation).chain([main]) {
            operation.queries().into_iter().for_each(|rows| search.visit(&rows.query));
        }
        for (index, RowDemand { terms, window }) in search.found {
            let count = window.map(|(offset, limit)| self.row_count(offset, limit)).transpose()?;
            if let BoundOperation::Lock(lock) = &mut parts[index].operation {
                restrict(lock, terms, count);
            }
        }
        Ok(())
    }

    /// The number of rows up to the end of a limit. The sum cannot overflow, and NULL gives more than any table has.
    fn row_count(&mut self, offset: Option<Expr>, limit: Expr) -> Result<Expr> {
        let Some(offset) = offset else { return Ok(limit) };
        let offset = Expr::new(Node::Choice(Choice::Greatest, vec![offset, bigint(0)]), Type::Int8);
        self.operator("+", [offset, limit].map(|count| least(count, bigint(i64::MAX / 2))).into())
    }
}

impl DemandSearch<'_> {
    fn visit(&mut self, statement: &Query) {
        statement.visit(&mut |level| {
            self.note_reader(level, level.limit.clone());
            for part in level.expressions().into_iter().flat_map(Expr::own_parts) {
                if let Node::Subquery(Sublink::Exists, inner) = &part.node {
                    self.note_reader(inner, Some(bigint(1)));
                }
            }
            for relation in &level.relations {
                match &relation.source {
                    Source::View { query, .. } if query.locks_rows => deeper(|| self.visit(query)),
                    _ => {}
                }
            }
        });
    }

    fn note_reader(&mut self, reader: &Query, limit: Option<Expr>) {
        let Some(from) = &reader.from else { return };
        let is_fixed = |count: &Expr| is_comparison(count, None);
        let limit =
            limit.filter(|limit| streams_one_relation(reader) && reader.offset.iter().chain([limit]).all(is_fixed));
        let join_conditions = if has_outer_join(from) { Vec::new() } else { from.conditions() };
        for (index, relation) in reader.relations.iter().enumerate() {
            if matches!(relation.source, Source::Query(_) | Source::View { .. } | Source::Part { .. })
                && !from.is_nullable(index)
            {
                let demand =
                    RowDemand { terms: Vec::new(), window: limit.clone().map(|limit| (reader.offset.clone(), limit)) };
                self.pass_down(
                    &relation.source,
                    demand.and(reader.condition.iter().chain(join_conditions.clone()), index),
                );
            }
        }
    }

    fn pass_down(&mut self, source: &Source, demand: RowDemand) {
        let (inner, takes_terms): (&Query, _) = match source {
            _ if demand.terms.is_empty() && demand.window.is_none() => return,
            Source::Part { index, .. } if self.reader_counts[*index] != 1 => return,
            Source::Query(query) => (query, true),
            Source::View { query, is_barrier, .. } => (query, !is_barrier),
            // PostgreSQL moves no condition into a CTE that locks rows.
            Source::Part { query: Some(query), .. } => (query, false),
            Source::Part { index, query: None } => return self.note_lock(*index, demand),
            _ => return,
        };
        if streams_one_relation(inner) && inner.offset.is_none() && inner.limit.is_none() {
            let demand = demand.below(inner, takes_terms).and(inner.condition.iter(), 0);
            deeper(|| self.pass_down(&inner.relations[0].source, demand));
        }
    }

    fn note_lock(&mut self, index: usize, demand: RowDemand) {
        let BoundOperation::Lock(lock) = &self.parts[index].operation else { return };
        let query = &lock.rows.query;
        let counts_rows = lock.window.is_some() || query.offset.is_some() || query.limit.is_some();
        let demand = demand.below(query, !counts_rows && query.windows.is_empty() && query.sets.is_empty());
        // Each query between the outermost reader and the lock has a demand too, which may say less.
        let rank = |demand: &RowDemand| (demand.terms.len(), demand.window.is_some());
        if !query.with_ties && self.found.get(&index).is_none_or(|known| rank(known) < rank(&demand)) {
            self.found.insert(index, demand);
        }
    }
}

impl RowDemand {
    /// Adds the terms of conditions that can move into a relation.
    fn and<'a>(mut self, conditions: impl Iterator<Item = &'a Expr>, relation: usize) -> Self {
        for term in conditions.flat_map(Expr::terms) {
            if is_comparison(term, Some(relation)) {
                self.terms.push(term.clone());
            } else {
                self.window = None;
            }
        }
        self
    }

    /// The same in terms of the relations that a query reads.
    fn below(self, query: &Query, takes_terms: bool) -> Self {
        let terms: Vec<Expr> =
            self.terms.iter().filter(|_| takes_terms).filter_map(|term| inlined(term, query)).collect();
        Self { window: self.window.filter(|_| terms.len() == self.terms.len()), terms }
    }
}

/// A term over the relations of a query; `None` if it reads a computed column.
fn inlined(term: &Expr, query: &Query) -> Option<Expr> {
    let (mut term, mut is_whole) = (term.clone(), true);
    rewrite_expr(&mut term, 0, &mut |part, _| {
        let Node::Column(column) = part.node else { return };
        match query.targets[..query.names.len()].get(column.position) {
            Some(value) if value.of == part.of && matches!(value.node, Node::Column(own) if own.up == 0) => {
                *part = value.clone()
            }
            _ => is_whole = false,
        }
    });
    is_whole.then_some(term)
}

/// Whether a value only compares constants and the columns of one relation, and so cannot fail or change.
fn is_comparison(value: &Expr, relation: Option<usize>) -> bool {
    value.own_parts().all(|part| match &part.node {
        Node::Column(column) => column.up == 0 && Some(column.relation) == relation,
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

/// Whether each row of a query stems from the next fitting row of its only relation.
fn streams_one_relation(query: &Query) -> bool {
    query.relations.len() == 1
        && query.groups.is_none()
        && query.windows.is_empty()
        && query.sets.is_empty()
        && query.distinct.is_none()
        && query.order.is_empty()
        && query.qualify.is_none()
}

fn restrict(lock: &mut BoundLock, terms: Vec<Expr>, count: Option<Expr>) {
    let query = Arc::make_mut(&mut lock.rows.query);
    if !terms.is_empty() {
        query.condition =
            Some(Expr::new(Node::And(query.condition.take().into_iter().chain(terms).collect()), Type::Bool));
    }
    let Some(count) = count else { return };
    if lock.wait == RowWait::Skip {
        let window = Arc::make_mut(&mut lock.window.get_or_insert_with(|| window_of(None, None)).query);
        window.targets[1] = least(window.targets[1].clone(), count);
    } else {
        query.limit = Some(query.limit.take().into_iter().fold(count, least));
    }
}

fn least(one: Expr, other: Expr) -> Expr {
    Expr::new(Node::Choice(Choice::Least, vec![one, other]), Type::Int8)
}

fn bigint(value: i64) -> Expr {
    Expr::new(Node::Constant(ScalarValue::Int64(Some(value))), Type::Int8)
}
