//! The bound tree. Each [`Query`] is one level; a column is found by the levels up from its use, a relation of that
//! level, and a position. So equal expressions have equal trees wherever they stand.
//!
//! A relation or an expression that reads a query has types of its own for the query's columns. The binder has checked
//! the casts between them.

use std::sync::Arc;

use datafusion::common::ScalarValue;
use meridian_planner_base::error::Place;
use meridian_planner_syntax::name::Name;
pub use meridian_planner_syntax::query_spellings::Exclusion;

use crate::casts::{self, Context};
use crate::deeper;
use crate::registry::{Comparison, Function, Handle, Volatility};
use crate::types::{Field, Type, Typmod};

/// Most relations that the copies of one CTE add to a query. CTEs that each read the one before twice double a plan.
pub const COPIED_RELATIONS_MAX: usize = 32;

/// A SELECT. VALUES and set operations are its only relation, with their columns as its targets.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Query {
    pub ctes: Vec<Cte>,
    pub relations: Vec<Relation>,
    pub from: Option<From>,
    pub condition: Option<Expr>,
    pub groups: Option<Groups>,
    pub aggregates: Vec<Aggregate>,
    pub having: Option<Expr>,
    pub windows: Vec<Window>,
    pub qualify: Option<Expr>,
    /// The calls of functions that return sets, outside of FROM.
    pub sets: Vec<Expr>,
    /// The values of the columns, and after them those that only sorts need.
    pub targets: Vec<Expr>,
    pub names: Vec<String>,
    pub distinct: Option<Distinct>,
    pub order: Vec<Order<usize>>,
    pub offset: Option<Expr>,
    pub limit: Option<Expr>,
    pub with_ties: bool,
    /// The highest volatility within the query, with its subqueries, views and CTEs.
    pub volatility: Volatility,
    /// Whether two runs at one snapshot may give different rows.
    pub may_vary: bool,
    /// FOR UPDATE and FOR SHARE. Within a bound statement they have become its parts.
    pub locks: Vec<RowLock>,
    /// The locks of a subquery that runs within its reader's plan.
    pub inline_lock: Option<Arc<InlineLock>>,
    /// For a statement's or a view's whole query: whether it has such a clause at any level, or in a view.
    pub locks_rows: bool,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub struct RowLock {
    pub relation: usize,
    pub is_shared: bool,
    pub wait: RowWait,
}

/// Locks each row of a query between its sort and its limit. The last targets are all columns of `tables`.
#[derive(Debug, PartialEq)]
pub struct InlineLock {
    /// The statement's part that stands for the privileges and the table locks.
    pub part: usize,
    pub tables: Vec<Arc<meridian_proto::catalog::Table>>,
    pub is_shared: bool,
    pub wait: RowWait,
    pub pace: LockPace,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LockPace {
    /// Single rows, in a run of the query for each outer row.
    Correlated,
    /// Single rows, since the reader may stop after any of them.
    SingleRows,
    Batches,
}

/// Reaction to rows that other transactions have locked: none, SKIP LOCKED or NOWAIT.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RowWait {
    Wait,
    Skip,
    Fail,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Cte {
    pub name: String,
    pub columns: Vec<Field>,
    pub query: Arc<Query>,
    pub step: Option<Step>,
    /// `None` unless the statement says MATERIALIZED or NOT MATERIALIZED.
    pub is_materialized: Option<bool>,
    /// Number of readers. A recursive term runs many times, and counts as two.
    pub uses: usize,
}

impl Cte {
    #[must_use]
    pub fn may_vary(&self) -> bool {
        self.query.may_vary || self.step.as_ref().is_some_and(|step| step.query.may_vary)
    }
}

/// The recursive term of a CTE.
#[derive(Clone, Debug, PartialEq)]
pub struct Step {
    pub query: Arc<Query>,
    pub is_all: bool,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Relation {
    pub alias: String,
    pub columns: Vec<Field>,
    pub source: Source,
    /// Whether the whole row is used as a value. A column after the last then tells whether a join found the row.
    pub has_marker: bool,
}

#[derive(Clone, Debug, PartialEq)]
pub enum Source {
    Table {
        table: Box<Table>,
        is_only: bool,
        sample: Option<Expr>,
    },
    View {
        name: Name,
        names: Vec<String>,
        query: Arc<Query>,
        is_barrier: bool,
    },
    Query(Arc<Query>),
    Cte {
        up: usize,
        index: usize,
    },
    /// The rows of the last step of a recursive CTE.
    WorkTable {
        up: usize,
        index: usize,
    },
    /// The rows of a part of a statement that writes. A CTE has its query here, which is copied unless it is stored.
    Part {
        index: usize,
        query: Option<Arc<Query>>,
    },
    /// Calls whose rows stand side by side.
    Functions {
        calls: Vec<Expr>,
        with_ordinality: bool,
    },
    Values(Vec<Vec<Expr>>),
    Set(SetOperation),
    /// Columns that the caller supplies: those of a row that is checked, or the arguments of a function in SQL.
    Given,
}

#[derive(Clone, Debug)]
pub struct Table {
    /// The name with its schema.
    pub name: Name,
    pub columns: Vec<Field>,
    /// OID of each column's domain.
    pub domains: Vec<Option<u32>>,
    /// Positions of the primary key's columns; empty without one.
    pub key: Vec<usize>,
    pub is_hypertable: bool,
    /// The condition of row-level security, over the table's columns as relation 0. It reads nothing around it.
    pub policy: Option<Arc<Expr>>,
    pub handle: Handle,
}

impl PartialEq for Table {
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name
    }
}

/// Inputs that are combined from left to right.
#[derive(Clone, Debug, PartialEq)]
pub struct SetOperation {
    pub kind: SetKind,
    pub is_all: bool,
    pub inputs: Vec<Query>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SetKind {
    Union,
    Intersect,
    Except,
}

#[derive(Clone, Debug, PartialEq)]
pub enum From {
    Relation(usize),
    Join(Box<Join>),
}

#[derive(Clone, Debug, PartialEq)]
pub struct Join {
    pub kind: JoinKind,
    pub left: From,
    pub right: From,
    pub condition: Option<Expr>,
}

#[derive(Clone, Debug, PartialEq)]
pub enum JoinKind {
    Inner,
    Left,
    Right,
    Full,
    LeftSemi,
    LeftAnti,
    RightSemi,
    RightAnti,
    /// Each left row with the nearest right row that satisfies this comparison.
    AsOf(Expr),
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Groups {
    pub keys: Vec<Expr>,
    /// The number of keys that the statement names. The others are columns that a primary key determines.
    pub named: usize,
    /// The keys of each grouping set. A plain GROUP BY has one.
    pub sets: Vec<Vec<usize>>,
    /// Targets that GROUP BY names by alias or position, with their keys.
    pub targets: Vec<(usize, usize)>,
}

#[derive(Clone, Debug, PartialEq)]
pub enum Distinct {
    All,
    On(Vec<usize>),
}

#[derive(Clone, Debug, PartialEq)]
pub struct Order<T> {
    pub by: T,
    pub is_descending: bool,
    pub nulls_first: bool,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Aggregate {
    pub call: Call,
    pub result: Type,
    pub is_distinct: bool,
    pub ignores_nulls: bool,
    pub filter: Option<Expr>,
    pub order: Vec<Order<Expr>>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Window {
    pub function: Aggregate,
    pub partition: Vec<Expr>,
    pub order: Vec<Order<Expr>>,
    /// `None` for the default frame.
    pub frame: Option<Frame>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Frame {
    pub units: FrameUnits,
    pub start: FrameBound,
    pub end: FrameBound,
    pub exclusion: Option<Exclusion>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FrameUnits {
    Rows,
    Range,
    Groups,
}

/// An offset of `None` is UNBOUNDED.
#[derive(Clone, Debug, PartialEq)]
pub enum FrameBound {
    Preceding(Option<Expr>),
    CurrentRow,
    Following(Option<Expr>),
}

#[derive(Clone, Debug)]
pub struct Expr {
    pub node: Node,
    pub of: Type,
    pub typmod: Option<Typmod>,
    pub place: Option<Place>,
}

impl PartialEq for Expr {
    fn eq(&self, other: &Self) -> bool {
        self.of == other.of && self.typmod == other.typmod && deeper(|| self.node == other.node)
    }
}

#[derive(Clone, Debug, PartialEq)]
pub enum Node {
    Column(ColumnRef),
    /// A quoted literal or a NULL of type `unknown`. In a finished tree only a NULL remains, as a text or for `any`.
    Literal(Option<String>),
    Constant(ScalarValue),
    /// A parameter without a value, counted from 0.
    Parameter(usize),
    Call(Call),
    /// A conversion to the expression's type and typmod.
    Cast(Box<Expr>, Context),
    /// A conversion that gives NULL where it would fail.
    TryCast(Box<Expr>),
    And(Vec<Expr>),
    Or(Vec<Expr>),
    Not(Box<Expr>),
    Test(Box<Expr>, Test),
    IsDistinct(Box<[Expr; 2]>),
    /// A value and its bounds, of one type. Only a BETWEEN with others in its operands has this form.
    Between {
        parts: Box<[Expr; 3]>,
        is_symmetric: bool,
    },
    /// A value, then the values of the same type that it is looked for in.
    In(Vec<Expr>),
    /// An operator between its first argument and each element of its second.
    Quantified {
        call: Call,
        is_all: bool,
    },
    Case(Box<Case>),
    Choice(Choice, Vec<Expr>),
    Array(Vec<Expr>),
    /// A record. With a marker it is a relation's whole row, and NULL where the marker is.
    Row {
        fields: Vec<Expr>,
        marker: Option<Box<Expr>>,
    },
    Field(Box<Expr>, usize),
    /// An array or a jsonb, and the subscript.
    Subscript(Box<[Expr; 2]>),
    /// An array, and the first and last subscript.
    Slice(Box<[Expr; 3]>),
    Subquery(Sublink, Arc<Query>),
    Aggregate {
        up: usize,
        index: usize,
    },
    /// `GROUPING(...)` of expressions that are keys of the groups of the innermost query that they read.
    Grouping(Vec<Expr>),
    Window(usize),
    Set(usize),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct ColumnRef {
    pub up: usize,
    pub relation: usize,
    pub position: usize,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Call {
    pub function: Arc<Function>,
    /// The arguments in the order of their parameters.
    pub arguments: Vec<Expr>,
    /// The parameter of each argument. Only calls of routines can skip one.
    pub places: Vec<usize>,
    /// The definition of a function in SQL, one level below. Its only relation has the arguments as columns.
    pub body: Option<Arc<Query>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Test {
    Null,
    NotNull,
    True,
    NotTrue,
    False,
    NotFalse,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Case {
    /// With an operand, each branch has a value of the same type in place of a condition.
    pub operand: Option<Expr>,
    pub branches: Vec<(Expr, Expr)>,
    pub otherwise: Option<Expr>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Choice {
    Coalesce,
    Greatest,
    Least,
    NullIf,
}

#[derive(Clone, Debug, PartialEq)]
pub enum Sublink {
    Value,
    Exists,
    Array,
    /// Compares values with the rows, whose columns are converted to the values' types.
    Quantified {
        values: Vec<Expr>,
        comparison: Comparison,
        is_all: bool,
    },
}

impl Expr {
    #[must_use]
    pub fn new(node: Node, of: Type) -> Self {
        Self { node, of, typmod: None, place: None }
    }

    #[must_use]
    pub fn column(relation: usize, position: usize, field: &Field) -> Self {
        let node = Node::Column(ColumnRef { up: 0, relation, position });
        Self { node, of: field.of.clone(), typmod: field.typmod, place: None }
    }

    #[must_use]
    pub fn field(&self, name: impl Into<String>) -> Field {
        Field { name: name.into(), of: self.of.clone(), typmod: self.typmod }
    }

    #[must_use]
    pub fn is_null(&self) -> bool {
        match &self.node {
            Node::Literal(text) => text.is_none(),
            Node::Constant(value) => value.is_null(),
            _ => false,
        }
    }

    /// Whether the expression is a constant, or a cast of one.
    #[must_use]
    pub fn is_constant(&self) -> bool {
        !self.any(&mut |part, _| !matches!(part.node, Node::Constant(_) | Node::Cast(..)))
    }

    /// The operands, without those in a subquery.
    #[must_use]
    pub fn operands(&self) -> Vec<&Self> {
        match &self.node {
            Node::Call(call) | Node::Quantified { call, .. } => call.arguments.iter().collect(),
            Node::Cast(value, _) | Node::TryCast(value) | Node::Not(value) | Node::Test(value, _) => vec![value],
            Node::Field(value, _) => vec![value],
            Node::And(all) | Node::Or(all) | Node::In(all) | Node::Choice(_, all) | Node::Array(all) => {
                all.iter().collect()
            }
            Node::Grouping(all) | Node::Subquery(Sublink::Quantified { values: all, .. }, _) => all.iter().collect(),
            Node::IsDistinct(pair) | Node::Subscript(pair) => pair.iter().collect(),
            Node::Slice(parts) | Node::Between { parts, .. } => parts.iter().collect(),
            Node::Row { fields, marker } => fields.iter().chain(marker.as_deref()).collect(),
            Node::Case(case) => {
                let branches = case.branches.iter().flat_map(|(when, then)| [when, then]);
                case.operand.iter().chain(branches).chain(&case.otherwise).collect()
            }
            _ => Vec::new(),
        }
    }

    /// The expression and all its parts, without those in a subquery.
    pub fn own_parts(&self) -> impl Iterator<Item = &Self> {
        let mut waiting = vec![self];
        std::iter::from_fn(move || {
            let part = waiting.pop()?;
            waiting.extend(part.operands().into_iter().rev());
            Some(part)
        })
    }

    /// Whether the expression or a part of it passes a test, which also gets the number of subqueries around the part.
    pub fn any(&self, test: &mut dyn FnMut(&Self, usize) -> bool) -> bool {
        self.any_at(0, test)
    }

    fn any_at(&self, depth: usize, test: &mut dyn FnMut(&Self, usize) -> bool) -> bool {
        test(self, depth)
            || deeper(|| {
                self.operands().into_iter().any(|operand| operand.any_at(depth, test))
                    || matches!(&self.node, Node::Subquery(_, query) if query.any_at(depth + 1, test))
            })
    }

    /// Whether a column or an aggregate of the level `up` from here occurs.
    #[must_use]
    pub fn reads_level(&self, up: usize) -> bool {
        self.any(&mut |part, depth| part.level().is_some_and(|level| level == depth + up))
    }

    /// The levels up at which a column or an aggregate stands.
    #[must_use]
    pub fn level(&self) -> Option<usize> {
        match self.node {
            Node::Column(ColumnRef { up, .. }) | Node::Aggregate { up, .. } => Some(up),
            _ => None,
        }
    }

    /// The levels up to the query whose groups a `GROUPING` asks about; `None` for any other expression.
    #[must_use]
    pub fn grouping_level(&self) -> Option<usize> {
        matches!(self.node, Node::Grouping(_)).then(|| self.own_parts().filter_map(Self::level).min().unwrap_or(0))
    }

    /// The highest volatility of the calls and casts. A query's aggregates, windows and sets do not count.
    #[must_use]
    pub fn volatility(&self) -> Volatility {
        let own = match &self.node {
            Node::Call(call) | Node::Quantified { call, .. } => call.function.volatility,
            Node::Cast(value, _) if casts::is_stable(&value.of, &self.of) => Volatility::Stable,
            Node::Subquery(_, query) => query.volatility,
            _ => Volatility::Immutable,
        };
        deeper(|| self.operands().into_iter().map(Self::volatility).fold(own, Volatility::max))
    }

    /// The terms of a conjunction.
    #[must_use]
    pub fn terms(&self) -> Vec<&Self> {
        if let Node::And(all) = &self.node { all.iter().flat_map(Self::terms).collect() } else { vec![self] }
    }
}

impl Query {
    #[must_use]
    pub fn columns(&self) -> Vec<Field> {
        self.names.iter().zip(&self.targets).map(|(name, target)| target.field(name)).collect()
    }

    /// The expressions of this level.
    #[must_use]
    pub fn expressions(&self) -> Vec<&Expr> {
        let mut all: Vec<&Expr> = self.targets.iter().chain(&self.sets).collect();
        all.extend([&self.condition, &self.having, &self.qualify, &self.offset, &self.limit].into_iter().flatten());
        all.extend(self.groups.iter().flat_map(|groups| &groups.keys));
        all.extend(self.aggregates.iter().flat_map(Aggregate::expressions));
        all.extend(self.windows.iter().flat_map(Window::expressions));
        all.extend(self.from.iter().flat_map(From::conditions));
        all.extend(self.relations.iter().flat_map(|relation| relation.source.expressions()));
        all
    }

    /// The queries one level below, without those in expressions and views.
    #[must_use]
    pub fn inner(&self) -> Vec<&Self> {
        let steps = self.ctes.iter().filter_map(|cte| cte.step.as_ref()).map(|step| step.query.as_ref());
        let ctes = self.ctes.iter().map(|cte| cte.query.as_ref()).chain(steps);
        ctes.chain(self.relations.iter().flat_map(|relation| relation.source.queries())).collect()
    }

    /// Like [`Expr::any`]. The query's own expressions have the depth 0.
    pub fn any(&self, test: &mut dyn FnMut(&Expr, usize) -> bool) -> bool {
        self.any_at(0, test)
    }

    fn any_at(&self, depth: usize, test: &mut dyn FnMut(&Expr, usize) -> bool) -> bool {
        self.expressions().into_iter().any(|expr| expr.any_at(depth, test))
            || deeper(|| self.inner().into_iter().any(|query| query.any_at(depth + 1, test)))
    }

    /// Visits this query and all within it, but not those of views.
    pub fn visit(&self, each: &mut dyn FnMut(&Self)) {
        each(self);
        let mut parts = self.expressions();
        while let Some(part) = parts.pop() {
            parts.extend(part.operands());
            if let Node::Subquery(_, query) = &part.node {
                deeper(|| query.visit(each));
            }
        }
        self.inner().into_iter().for_each(|query| deeper(|| query.visit(each)));
    }
}

impl Source {
    #[must_use]
    pub fn expressions(&self) -> Vec<&Expr> {
        match self {
            Self::Table { sample, .. } => sample.iter().collect(),
            Self::Functions { calls, .. } => calls.iter().collect(),
            Self::Values(rows) => rows.iter().flatten().collect(),
            _ => Vec::new(),
        }
    }

    #[must_use]
    pub fn queries(&self) -> Vec<&Query> {
        match self {
            Self::Query(query) => vec![query],
            Self::Set(set) => set.inputs.iter().collect(),
            _ => Vec::new(),
        }
    }
}

impl From {
    /// Whether a relation is on a side of a join that does not pass on its rows as they are.
    #[must_use]
    pub fn is_nullable(&self, index: usize) -> bool {
        let mut from = self;
        while let Self::Join(join) = from {
            from = match (&join.kind, join.right.relations().contains(&index)) {
                (JoinKind::Inner | JoinKind::Left, false) => &join.left,
                (JoinKind::Inner | JoinKind::Right, true) => &join.right,
                _ => return true,
            };
        }
        false
    }

    #[must_use]
    pub fn conditions(&self) -> Vec<&Expr> {
        let (mut found, mut rest) = (Vec::new(), vec![self]);
        while let Some(part) = rest.pop() {
            if let Self::Join(join) = part {
                found.extend(&join.condition);
                if let JoinKind::AsOf(nearest) = &join.kind {
                    found.push(nearest);
                }
                rest.extend([&join.left, &join.right]);
            }
        }
        found
    }

    #[must_use]
    pub fn relations(&self) -> Vec<usize> {
        match self {
            Self::Relation(index) => vec![*index],
            Self::Join(join) => deeper(|| [join.left.relations(), join.right.relations()].concat()),
        }
    }
}

impl Aggregate {
    pub fn expressions(&self) -> impl Iterator<Item = &Expr> {
        self.call.arguments.iter().chain(&self.filter).chain(self.order.iter().map(|order| &order.by))
    }
}

impl Window {
    pub fn expressions(&self) -> impl Iterator<Item = &Expr> {
        let bounds = self.frame.iter().flat_map(|frame| [&frame.start, &frame.end]).filter_map(FrameBound::offset);
        let keys = self.partition.iter().chain(self.order.iter().map(|order| &order.by));
        self.function.expressions().chain(keys).chain(bounds)
    }
}

impl FrameBound {
    #[must_use]
    pub fn offset(&self) -> Option<&Expr> {
        match self {
            Self::Preceding(offset) | Self::Following(offset) => offset.as_ref(),
            Self::CurrentRow => None,
        }
    }
}
