//! The queries of a statement that writes. Each becomes one plan, and says where its columns go.

use std::sync::Arc;

use crate::deeper;
use crate::registry::{self, FunctionImpl, FunctionOverload, Volatility};
use crate::tree::{
    BoundAggregate, BoundExpr, BoundQuery, BoundRelation, BoundWindow, ColumnRef, ExprKind, FromItem, RelationSource,
    ResolvedCall,
};
use crate::types::{BoundField, ExprType};

/// Index of the written table among the relations of a write.
pub const TARGET: usize = 0;

#[derive(Clone, Debug)]
pub struct OutputQuery {
    pub query: Arc<BoundQuery>,
    pub uses: Vec<ColumnUse>,
    /// The meaning of each column of the rows that the session supplies in place of FROM, as for RETURNING.
    pub inputs: Option<Vec<ColumnRef>>,
}

#[derive(Clone, Debug, PartialEq)]
pub enum ColumnUse {
    /// The value leaves the plan as clients and tables hold it.
    External,
    /// A later plan reads the value as this one holds it.
    Internal,
    /// The value is converted for a table's column.
    Assigned(BoundField),
}

impl OutputQuery {
    pub(crate) fn new(query: impl Into<Arc<BoundQuery>>, usage: ColumnUse) -> Self {
        let query = query.into();
        Self { uses: vec![usage; query.names.len()], query, inputs: None }
    }

    /// Adds columns before the one at `position`. The query must have no groups and no DISTINCT.
    pub(crate) fn insert(&mut self, position: usize, columns: Vec<(String, BoundExpr)>, usage: ColumnUse) {
        self.uses.splice(position..position, vec![usage; columns.len()]);
        insert_targets(Arc::make_mut(&mut self.query), position, columns);
    }

    /// Numbers the rows of the target before they are joined. The number follows the target's columns.
    pub(crate) fn number_target_rows(&mut self, condition: Option<&BoundExpr>) {
        let target = &mut Arc::make_mut(&mut self.query).relations[TARGET];
        let width = target.columns.len();
        // The optimizer moves no condition below a window function, so all chunks would be read.
        let terms: Vec<BoundExpr> =
            condition.into_iter().flat_map(BoundExpr::terms).filter(|term| restricts_target(term)).cloned().collect();
        let (mut names, mut targets): (Vec<_>, Vec<_>) = columns_of(TARGET, &target.columns).into_iter().unzip();
        // The marker of the whole row keeps its position.
        names.push("row".to_owned());
        targets.push(BoundExpr::new(ExprKind::Constant(true.into()), ExprType::Bool));
        if target.numbered_width.is_some() {
            names.push("equal".to_owned());
            targets.push(BoundExpr::column(TARGET, width + 1, &BoundField::new("", ExprType::Int8)));
        }
        names.push("number".to_owned());
        targets.push(BoundExpr::new(ExprKind::Window(0), ExprType::Int8));
        let numbered = BoundQuery {
            relations: vec![target.clone()],
            from: Some(FromItem::Relation(TARGET)),
            condition: (!terms.is_empty()).then(|| BoundExpr::new(ExprKind::And(terms), ExprType::Bool)),
            windows: vec![row_number()],
            names,
            targets,
            ..BoundQuery::default()
        };
        let columns = numbered.columns();
        let number = columns_of(TARGET, &columns).split_off(columns.len() - 1);
        *target = BoundRelation {
            alias: target.alias.clone(),
            columns,
            source: RelationSource::Query(numbered.into()),
            has_marker: false,
            numbered_width: None,
        };
        self.insert(width, number, ColumnUse::External);
    }

    /// Whether the values can be computed row by row, without a plan.
    #[must_use]
    pub fn is_scalar(&self) -> bool {
        self.query.sets.is_empty() && !self.query.any(&mut |part, _| matches!(part.node, ExprKind::Subquery(..)))
    }

    /// Whether a called function passes a test, also within the body of another.
    pub fn calls(&self, test: &dyn Fn(&FunctionOverload) -> bool) -> bool {
        calls(&self.query, test)
    }

    /// Whether a subquery in an expression may lock rows as the plan runs. Such a lock makes it volatile.
    #[must_use]
    pub fn may_lock_in_subquery(&self) -> bool {
        self.query.any(
            &mut |part, _| matches!(&part.node, ExprKind::Subquery(_, query) if query.volatility >= Volatility::Volatile),
        )
    }

    #[must_use]
    pub fn calls_routine(&self) -> bool {
        self.calls(&|function| matches!(function.implementation, FunctionImpl::Routine(_)))
    }
}

pub(crate) fn insert_targets(query: &mut BoundQuery, position: usize, columns: Vec<(String, BoundExpr)>) {
    query.order.iter_mut().filter(|order| order.by >= position).for_each(|order| order.by += columns.len());
    let (names, values): (Vec<_>, Vec<_>) = columns.into_iter().unzip();
    query.names.splice(position..position, names);
    query.targets.splice(position..position, values);
}

/// A query that returns one relation as it is.
pub(crate) fn reader_of(columns: Vec<BoundField>, source: RelationSource) -> BoundQuery {
    let (names, targets) = columns_of(0, &columns).into_iter().unzip();
    let relations =
        vec![BoundRelation { alias: String::new(), columns, source, has_marker: false, numbered_width: None }];
    BoundQuery { relations, from: Some(FromItem::Relation(0)), names, targets, ..BoundQuery::default() }
}

pub(crate) fn columns_of(relation: usize, fields: &[BoundField]) -> Vec<(String, BoundExpr)> {
    fields
        .iter()
        .enumerate()
        .map(|(position, field)| (field.name.clone(), BoundExpr::column(relation, position, field)))
        .collect()
}

/// References to the first `count` columns of a relation.
pub(crate) fn references(relation: usize, count: usize) -> impl Iterator<Item = ColumnRef> {
    (0..count).map(move |position| ColumnRef { up: 0, relation, position })
}

/// Visits each relation that a query's plan reads, with the number of levels between the two. A recursive term runs
/// many times, and is visited twice.
pub(crate) fn visit_sources(query: &BoundQuery, depth: usize, each: &mut dyn FnMut(&RelationSource, usize)) {
    if let Some(lock) = &query.inline_lock {
        each(&RelationSource::Part { index: lock.part, query: None }, depth);
    }
    let mut inner: Vec<&BoundQuery> = Vec::new();
    for cte in query.ctes.iter().filter(|cte| cte.uses > 0) {
        inner.push(&cte.query);
        inner.extend(cte.step.iter().flat_map(|step| [step.query.as_ref(); 2]));
    }
    for relation in &query.relations {
        each(&relation.source, depth);
        inner.extend(relation.source.queries());
        match &relation.source {
            RelationSource::View { query, .. } if query.locks_rows => inner.push(query),
            _ => {}
        }
    }
    let mut values = query.expressions();
    while let Some(value) = values.pop() {
        values.extend(value.operands());
        if let ExprKind::Subquery(_, subquery) = &value.node {
            inner.push(subquery);
        }
    }
    inner.into_iter().for_each(|query| deeper(|| visit_sources(query, depth + 1, each)));
}

/// Whether a query reads nothing of the queries around it, so that it can be planned alone.
pub(crate) fn is_uncorrelated(query: &BoundQuery) -> bool {
    let mut reads_outer = query.any(&mut |part, depth| part.level().is_some_and(|up| up > depth));
    visit_sources(query, 0, &mut |source, depth| {
        reads_outer |=
            matches!(source, RelationSource::Cte { up, .. } | RelationSource::WorkTable { up, .. } if *up > depth);
    });
    !reads_outer
}

fn calls(query: &BoundQuery, test: &dyn Fn(&FunctionOverload) -> bool) -> bool {
    query.any(&mut |part, _| {
        let ExprKind::Call(call) = &part.node else { return false };
        test(&call.function) || call.body.as_ref().is_some_and(|body| calls(body, test))
    })
}

/// Whether a term reads only the target, and may be evaluated twice.
fn restricts_target(term: &BoundExpr) -> bool {
    let mut is_foreign = |part: &BoundExpr, _| match &part.node {
        ExprKind::Column(column) => column.relation != TARGET,
        ExprKind::Call(call) => matches!(call.function.implementation, FunctionImpl::Routine(_)),
        other => matches!(other, ExprKind::Subquery(..)),
    };
    term.volatility() < Volatility::Volatile && !term.any(&mut is_foreign)
}

pub(crate) fn row_number() -> BoundWindow {
    let function = Arc::clone(&registry::find("row_number")[0]);
    let call = ResolvedCall { function, arguments: Vec::new(), places: Vec::new(), body: None };
    let function = BoundAggregate {
        call,
        result: ExprType::Int8,
        is_distinct: false,
        ignores_nulls: false,
        filter: None,
        order: Vec::new(),
    };
    BoundWindow { function, partition: Vec::new(), order: Vec::new(), frame: None }
}
