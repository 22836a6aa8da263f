//! The bound tree. Each [`Query`] is one level; a column is found by the levels up from its use, a relation of that
//! level, and a position. So equal expressions have equal trees wherever they stand.
//!
//! A relation or an expression that reads a query has types of its own for the query's columns. The binder has checked
//! the casts between them.

use std::sync::Arc;

use datafusion::common::ScalarValue;
use meridian_hyperfunctions::quote_identifier;
use meridian_planner_base::error::SourceLocation;
pub use meridian_planner_syntax::extra_nodes::FrameExclusion;
use meridian_planner_syntax::lock_strength::LockStrength;
use meridian_planner_syntax::name::QualifiedName;
use meridian_proto::collation::Collation;

use crate::casts::{self, CastContext};
use crate::deeper;
use crate::derivation::DerivedCollation;
use crate::registry::{ComparisonOp, FunctionOverload, OpaqueHandle, Volatility};
use crate::types::{BoundField, ExprType, Typmod};

/// The least and the greatest subscript that an element can have.
pub const OMITTED_BOUNDS: [i32; 2] = [i32::MIN, i32::MAX - 1];

/// Most relations that the copies of one CTE add to a query. CTEs that each read the one before twice double a plan.
pub const COPIED_RELATIONS_MAX: usize = 32;

/// A SELECT. VALUES and set operations are its only relation, with their columns as its targets.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct BoundQuery {
    pub ctes: Vec<BoundCte>,
    pub relations: Vec<BoundRelation>,
    pub from: Option<FromItem>,
    pub condition: Option<BoundExpr>,
    pub groups: Option<BoundGroupBy>,
    pub aggregates: Vec<BoundAggregate>,
    pub having: Option<BoundExpr>,
    pub windows: Vec<BoundWindow>,
    pub qualify: Option<BoundExpr>,
    /// The calls of functions that return sets, outside of FROM.
    pub sets: Vec<BoundExpr>,
    /// The values of the columns, and after them those that only sorts need.
    pub targets: Vec<BoundExpr>,
    pub names: Vec<String>,
    pub distinct: Option<BoundDistinct>,
    pub order: Vec<OrderKey<usize>>,
    pub offset: Option<BoundExpr>,
    pub limit: Option<BoundExpr>,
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
    /// For a whole query: whether it has the form `s ~ a || b`, and reads that as `(s ~ a) || b`.
    pub encloses_matches: bool,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub struct RowLock {
    pub relation: usize,
    pub strength: LockStrength,
    pub wait: RowWait,
}

/// A table whose rows a query locks.
#[derive(Clone, Debug, PartialEq)]
pub struct LockedTable {
    pub table: Arc<meridian_proto::catalog::Table>,
    pub strength: LockStrength,
}

/// Locks each row of a query between its sort and its limit. The last targets are all columns of `tables`.
#[derive(Debug, PartialEq)]
pub struct InlineLock {
    /// The statement's part that stands for the privileges and the table locks.
    pub part: usize,
    pub tables: Vec<LockedTable>,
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
pub struct BoundCte {
    pub name: String,
    pub columns: Vec<BoundField>,
    pub query: Arc<BoundQuery>,
    pub step: Option<RecursiveTerm>,
    /// `None` unless the statement says MATERIALIZED or NOT MATERIALIZED.
    pub is_materialized: Option<bool>,
    /// Number of readers. A recursive term runs many times, and counts as two.
    pub uses: usize,
}

impl BoundCte {
    #[must_use]
    pub fn may_vary(&self) -> bool {
        self.query.may_vary || self.step.as_ref().is_some_and(|step| step.query.may_vary)
    }
}

/// The recursive term of a CTE.
#[derive(Clone, Debug, PartialEq)]
pub struct RecursiveTerm {
    pub query: Arc<BoundQuery>,
    pub is_all: bool,
}

#[derive(Clone, Debug, PartialEq)]
pub struct BoundRelation {
    pub alias: String,
    pub columns: Vec<BoundField>,
    pub source: RelationSource,
    /// Whether the whole row is used as a value. A column after the last then tells whether a join found the row.
    pub has_marker: bool,
    /// For `ctid`: the number of first columns in which rows count as equal. A column after the marker then has each
    /// row's number among its equals.
    pub numbered_width: Option<usize>,
}

#[derive(Clone, Debug, PartialEq)]
pub enum RelationSource {
    Table {
        table: Box<BoundTable>,
        is_only: bool,
        sample: Option<Box<BoundSample>>,
    },
    View {
        name: QualifiedName,
        names: Vec<String>,
        query: Arc<BoundQuery>,
        is_barrier: bool,
    },
    Query(Arc<BoundQuery>),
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
        query: Option<Arc<BoundQuery>>,
    },
    /// Calls whose rows stand side by side.
    Functions {
        calls: Vec<BoundExpr>,
        with_ordinality: bool,
    },
    Values(Vec<Vec<BoundExpr>>),
    Set(SetOperation),
    /// Columns that the caller supplies: those of a row that is checked, or the arguments of a function in SQL.
    Given,
}

/// TABLESAMPLE.
#[derive(Clone, Debug, PartialEq)]
pub struct BoundSample {
    pub percent: BoundExpr,
    /// The value of REPEATABLE.
    pub seed: Option<BoundExpr>,
}

#[derive(Clone, Debug)]
pub struct BoundTable {
    /// The name with its schema.
    pub name: QualifiedName,
    pub columns: Vec<BoundField>,
    /// OID of each column's domain.
    pub domains: Vec<Option<u32>>,
    /// Positions of the primary key's columns; empty without one.
    pub key: Vec<usize>,
    pub is_hypertable: bool,
    /// The condition of row-level security, over the table's columns as relation 0. It reads nothing around it.
    pub policy: Option<Arc<BoundExpr>>,
    pub handle: OpaqueHandle,
}

impl PartialEq for BoundTable {
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name
    }
}

/// Inputs that are combined from left to right.
#[derive(Clone, Debug, PartialEq)]
pub struct SetOperation {
    pub kind: SetKind,
    pub is_all: bool,
    pub inputs: Vec<BoundQuery>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SetKind {
    Union,
    Intersect,
    Except,
}

#[derive(Clone, Debug, PartialEq)]
pub enum FromItem {
    Relation(usize),
    Join(Box<BoundJoin>),
}

#[derive(Clone, Debug, PartialEq)]
pub struct BoundJoin {
    pub kind: JoinKind,
    pub left: FromItem,
    pub right: FromItem,
    pub condition: Option<BoundExpr>,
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
    AsOf(BoundExpr),
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct BoundGroupBy {
    pub keys: Vec<BoundExpr>,
    /// The number of keys that the statement names. The others are columns that a primary key determines.
    pub named: usize,
    /// The keys of each grouping set. A plain GROUP BY has one.
    pub sets: Vec<Vec<usize>>,
    /// Targets that GROUP BY names by alias or position, with their keys.
    pub targets: Vec<(usize, usize)>,
}

#[derive(Clone, Debug, PartialEq)]
pub enum BoundDistinct {
    All,
    On(Vec<usize>),
}

#[derive(Clone, Debug, PartialEq)]
pub struct OrderKey<T> {
    pub by: T,
    pub is_descending: bool,
    pub nulls_first: bool,
}

#[derive(Clone, Debug, PartialEq)]
pub struct BoundAggregate {
    pub call: ResolvedCall,
    pub result: ExprType,
    pub is_distinct: bool,
    pub ignores_nulls: bool,
    pub filter: Option<BoundExpr>,
    pub order: Vec<OrderKey<BoundExpr>>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct BoundWindow {
    pub function: BoundAggregate,
    pub partition: Vec<BoundExpr>,
    pub order: Vec<OrderKey<BoundExpr>>,
    /// `None` for the default frame.
    pub frame: Option<BoundFrame>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct BoundFrame {
    pub units: FrameUnits,
    pub start: FrameBound,
    pub end: FrameBound,
    pub exclusion: Option<FrameExclusion>,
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
    Preceding(Option<BoundExpr>),
    CurrentRow,
    Following(Option<BoundExpr>),
}

#[derive(Clone, Debug)]
pub struct BoundExpr {
    pub node: ExprKind,
    pub value_type: ExprType,
    pub typmod: Option<Typmod>,
    /// Follows from the node, so equality ignores it.
    pub collation: DerivedCollation,
    pub place: Option<SourceLocation>,
}

impl PartialEq for BoundExpr {
    fn eq(&self, other: &Self) -> bool {
        self.value_type == other.value_type && self.typmod == other.typmod && deeper(|| self.node == other.node)
    }
}

#[derive(Clone, Debug, PartialEq)]
pub enum ExprKind {
    Column(ColumnRef),
    /// A quoted literal or a NULL of type `unknown`. In a finished tree only a NULL remains, as a text or for `any`.
    Literal(Option<String>),
    Constant(ScalarValue),
    /// A parameter without a value, counted from 0.
    Parameter(usize),
    Call(ResolvedCall),
    /// A conversion to the expression's type and typmod.
    Cast(Box<BoundExpr>, CastContext),
    /// A conversion that gives NULL where it would fail.
    TryCast(Box<BoundExpr>),
    Collate(Box<BoundExpr>, Arc<Collation>),
    And(Vec<BoundExpr>),
    Or(Vec<BoundExpr>),
    Not(Box<BoundExpr>),
    Test(Box<BoundExpr>, IsTest),
    IsDistinct(Box<[BoundExpr; 2]>),
    /// A value and its bounds, of one type. Only a BETWEEN with others in its operands has this form.
    Between {
        parts: Box<[BoundExpr; 3]>,
        is_symmetric: bool,
    },
    /// A value, then the values of the same type that it is looked for in.
    In(Vec<BoundExpr>),
    /// An operator between its first argument and each element of its second.
    Quantified {
        call: ResolvedCall,
        is_all: bool,
    },
    Case(Box<BoundCase>),
    Choice(ConditionalKind, Vec<BoundExpr>),
    Array(Vec<BoundExpr>),
    /// A record. With a marker it is a relation's whole row, and NULL where the marker is.
    Row {
        fields: Vec<BoundExpr>,
        marker: Option<Box<BoundExpr>>,
    },
    Field(Box<BoundExpr>, usize),
    /// An array and a subscript for each dimension, or a jsonb and one subscript.
    Subscript(Vec<BoundExpr>),
    /// An array, and the first and last subscript in each dimension. [`OMITTED_BOUNDS`] stand for omitted ones.
    Slice(Vec<BoundExpr>),
    Subquery(SublinkKind, Arc<BoundQuery>),
    Aggregate {
        up: usize,
        index: usize,
    },
    /// `GROUPING(...)` of expressions that are keys of the groups of the innermost query that they read.
    Grouping(Vec<BoundExpr>),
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
pub struct ResolvedCall {
    pub function: Arc<FunctionOverload>,
    /// The arguments in the order of their parameters.
    pub arguments: Vec<BoundExpr>,
    /// The parameter of each argument. Only calls of routines can skip one.
    pub places: Vec<usize>,
    /// The definition of a function in SQL, one level below. Its only relation has the arguments as columns.
    pub body: Option<Arc<BoundQuery>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IsTest {
    Null,
    NotNull,
    True,
    NotTrue,
    False,
    NotFalse,
}

#[derive(Clone, Debug, PartialEq)]
pub struct BoundCase {
    /// With an operand, each branch has a value of the same type in place of a condition.
    pub operand: Option<BoundExpr>,
    pub branches: Vec<(BoundExpr, BoundExpr)>,
    pub otherwise: Option<BoundExpr>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConditionalKind {
    Coalesce,
    Greatest,
    Least,
    NullIf,
}

#[derive(Clone, Debug, PartialEq)]
pub enum SublinkKind {
    Value,
    Exists,
    Array,
    /// Compares values with the rows, whose columns are converted to the values' types.
    Quantified {
        values: Vec<BoundExpr>,
        comparison: ComparisonOp,
        is_all: bool,
    },
}

impl BoundExpr {
    /// An expression with the collation that follows from its operands.
    #[must_use]
    pub fn new(node: ExprKind, value_type: ExprType) -> Self {
        let mut new = Self { node, value_type, typmod: None, collation: DerivedCollation::Default, place: None };
        if new.value_type.is_collatable() {
            new.collation = new.derive_collation();
        }
        new
    }

    fn derive_collation(&self) -> DerivedCollation {
        let mut sources = match &self.node {
            ExprKind::Collate(_, collation) => return DerivedCollation::Explicit(Arc::clone(collation)),
            ExprKind::Subquery(_, query) if let Some(target) = query.targets.first() => {
                return target.collation.of_result();
            }
            ExprKind::Field(record, position) if let ExprType::Record(row) = &record.value_type => {
                return row.fields[*position].collation.clone();
            }
            ExprKind::Case(case) => case.branches.iter().map(|(_, then)| then).chain(&case.otherwise).collect(),
            _ => self.operands(),
        };
        sources.retain(|source| source.value_type.is_collatable());
        if sources.is_empty() {
            return match &self.node {
                ExprKind::Call(call) if let Some(collation) = &call.function.result_collation => {
                    DerivedCollation::declared(Some(Arc::clone(collation)))
                }
                _ => self.value_type.collation(),
            };
        }
        // The binder has rejected COLLATE clauses that disagree.
        DerivedCollation::combined(sources.into_iter().map(|source| &source.collation)).unwrap_or_default()
    }

    /// The expression within a COLLATE of the order of bytes. Released versions took the two for the same.
    #[must_use]
    pub fn without_byte_collation(&self) -> &Self {
        match &self.node {
            ExprKind::Collate(inner, collation) if collation.order().is_none() => inner.without_byte_collation(),
            _ => self,
        }
    }

    #[must_use]
    pub fn column(relation: usize, position: usize, field: &BoundField) -> Self {
        let node = ExprKind::Column(ColumnRef { up: 0, relation, position });
        let collation = field.collation.clone();
        Self { node, value_type: field.value_type.clone(), typmod: field.typmod, collation, place: None }
    }

    #[must_use]
    pub fn field(&self, name: impl Into<String>) -> BoundField {
        let collation = self.collation.of_result();
        BoundField { name: name.into(), value_type: self.value_type.clone(), typmod: self.typmod, collation }
    }

    #[must_use]
    pub fn is_null(&self) -> bool {
        match &self.node {
            ExprKind::Literal(text) => text.is_none(),
            ExprKind::Constant(value) => value.is_null(),
            _ => false,
        }
    }

    /// Whether the expression is a constant, or a cast of one.
    #[must_use]
    pub fn is_constant(&self) -> bool {
        !self.any(&mut |part, _| {
            !matches!(part.node, ExprKind::Constant(_) | ExprKind::Cast(..) | ExprKind::Collate(..))
        })
    }

    /// The operands, without those in a subquery.
    #[must_use]
    pub fn operands(&self) -> Vec<&Self> {
        match &self.node {
            ExprKind::Call(call) | ExprKind::Quantified { call, .. } => call.arguments.iter().collect(),
            ExprKind::Cast(value, _) | ExprKind::TryCast(value) | ExprKind::Not(value) | ExprKind::Test(value, _) => {
                vec![value]
            }
            ExprKind::Field(value, _) | ExprKind::Collate(value, _) => vec![value],
            ExprKind::And(all)
            | ExprKind::Or(all)
            | ExprKind::In(all)
            | ExprKind::Choice(_, all)
            | ExprKind::Array(all)
            | ExprKind::Subscript(all)
            | ExprKind::Slice(all) => all.iter().collect(),
            ExprKind::Grouping(all) | ExprKind::Subquery(SublinkKind::Quantified { values: all, .. }, _) => {
                all.iter().collect()
            }
            ExprKind::IsDistinct(pair) => pair.iter().collect(),
            ExprKind::Between { parts, .. } => parts.iter().collect(),
            ExprKind::Row { fields, marker } => fields.iter().chain(marker.as_deref()).collect(),
            ExprKind::Case(case) => {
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
                    || matches!(&self.node, ExprKind::Subquery(_, query) if query.any_at(depth + 1, test))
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
            ExprKind::Column(ColumnRef { up, .. }) | ExprKind::Aggregate { up, .. } => Some(up),
            _ => None,
        }
    }

    /// The levels up to the query whose groups a `GROUPING` asks about; `None` for any other expression.
    #[must_use]
    pub fn grouping_level(&self) -> Option<usize> {
        matches!(self.node, ExprKind::Grouping(_)).then(|| self.own_parts().filter_map(Self::level).min().unwrap_or(0))
    }

    /// The highest volatility of the calls and casts. A query's aggregates, windows and sets do not count.
    #[must_use]
    pub fn volatility(&self) -> Volatility {
        let own = match &self.node {
            ExprKind::Call(call) | ExprKind::Quantified { call, .. } => call.function.volatility,
            ExprKind::Cast(value, _) if casts::is_stable(&value.value_type, &self.value_type) => Volatility::Stable,
            ExprKind::Subquery(_, query) => query.volatility,
            _ => Volatility::Immutable,
        };
        deeper(|| self.operands().into_iter().map(Self::volatility).fold(own, Volatility::max))
    }

    /// The terms of a conjunction.
    #[must_use]
    pub fn terms(&self) -> Vec<&Self> {
        if let ExprKind::And(all) = &self.node { all.iter().flat_map(Self::terms).collect() } else { vec![self] }
    }
}

impl BoundQuery {
    #[must_use]
    pub fn columns(&self) -> Vec<BoundField> {
        self.names.iter().zip(&self.targets).map(|(name, target)| target.field(name)).collect()
    }

    /// The expressions of this level.
    #[must_use]
    pub fn expressions(&self) -> Vec<&BoundExpr> {
        let mut all: Vec<&BoundExpr> = self.targets.iter().chain(&self.sets).collect();
        all.extend([&self.condition, &self.having, &self.qualify, &self.offset, &self.limit].into_iter().flatten());
        all.extend(self.groups.iter().flat_map(|groups| &groups.keys));
        all.extend(self.aggregates.iter().flat_map(BoundAggregate::expressions));
        all.extend(self.windows.iter().flat_map(BoundWindow::expressions));
        all.extend(self.from.iter().flat_map(FromItem::conditions));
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

    /// Like [`BoundExpr::any`]. The query's own expressions have the depth 0.
    pub fn any(&self, test: &mut dyn FnMut(&BoundExpr, usize) -> bool) -> bool {
        self.any_at(0, test)
    }

    fn any_at(&self, depth: usize, test: &mut dyn FnMut(&BoundExpr, usize) -> bool) -> bool {
        self.expressions().into_iter().any(|expr| expr.any_at(depth, test))
            || deeper(|| self.inner().into_iter().any(|query| query.any_at(depth + 1, test)))
    }

    /// Visits this query and all within it, but not those of views.
    pub fn visit(&self, each: &mut dyn FnMut(&Self)) {
        each(self);
        let mut parts = self.expressions();
        while let Some(part) = parts.pop() {
            parts.extend(part.operands());
            if let ExprKind::Subquery(_, query) = &part.node {
                deeper(|| query.visit(each));
            }
        }
        self.inner().into_iter().for_each(|query| deeper(|| query.visit(each)));
    }
}

impl RelationSource {
    #[must_use]
    pub fn expressions(&self) -> Vec<&BoundExpr> {
        match self {
            Self::Table { sample: Some(sample), .. } => [&sample.percent].into_iter().chain(&sample.seed).collect(),
            Self::Functions { calls, .. } => calls.iter().collect(),
            Self::Values(rows) => rows.iter().flatten().collect(),
            _ => Vec::new(),
        }
    }

    #[must_use]
    pub fn queries(&self) -> Vec<&BoundQuery> {
        match self {
            Self::Query(query) => vec![query],
            Self::Set(set) => set.inputs.iter().collect(),
            _ => Vec::new(),
        }
    }
}

impl FromItem {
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
    pub fn conditions(&self) -> Vec<&BoundExpr> {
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

impl ResolvedCall {
    /// The collation that the function's parameters have.
    #[must_use]
    pub fn collation(&self) -> DerivedCollation {
        let combined = DerivedCollation::combined(self.arguments.iter().map(|argument| &argument.collation));
        combined.unwrap_or_default().of_result()
    }
}

impl BoundAggregate {
    pub fn expressions(&self) -> impl Iterator<Item = &BoundExpr> {
        self.call.arguments.iter().chain(&self.filter).chain(self.order.iter().map(|order| &order.by))
    }
}

impl BoundWindow {
    pub fn expressions(&self) -> impl Iterator<Item = &BoundExpr> {
        let bounds = self.frame.iter().flat_map(|frame| [&frame.start, &frame.end]).filter_map(FrameBound::offset);
        let keys = self.partition.iter().chain(self.order.iter().map(|order| &order.by));
        self.function.expressions().chain(keys).chain(bounds)
    }
}

impl FrameBound {
    #[must_use]
    pub fn offset(&self) -> Option<&BoundExpr> {
        match self {
            Self::Preceding(offset) | Self::Following(offset) => offset.as_ref(),
            Self::CurrentRow => None,
        }
    }
}

/// The name of a collation in SQL, with the schema of a user's.
#[must_use]
pub fn collation_path(collation: &Collation) -> String {
    let name = quote_identifier(&collation.name);
    if collation.is_built_in() { name } else { format!("{}.{name}", quote_identifier(&collation.namespace)) }
}
