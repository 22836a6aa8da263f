//! Which inner rows are the partners of an outer row, and what a join of series returns of them.

use std::fmt;
use std::sync::Arc;

use arrow::datatypes::{DataType, Schema, TimeUnit};
use datafusion::common::{JoinType, Result, plan_err};
use datafusion::physical_expr::PhysicalExpr;

type Expression = Arc<dyn PhysicalExpr>;

#[derive(Clone, Debug)]
pub struct SeriesCondition {
    /// `Inner`, `Left`, `LeftSemi` or `LeftAnti`, with the outer rows on the left.
    pub kind: JoinType,
    /// Expressions of the outer and the inner row that must be equal. NULL equals nothing.
    pub keys: Vec<(Expression, Expression)>,
    /// The time of an inner row, which is never NULL; `None` if the whole series are partners.
    pub time: Option<Expression>,
    pub from: Option<TimeEdge>,
    pub to: Option<TimeEdge>,
    pub partners: PartnerChoice,
    /// Without meaning if all rows are partners.
    pub count: PartnerCount,
    /// A further condition on pairs, over the columns at `filter_columns`.
    pub filter: Option<Expression>,
    /// Positions among the outer columns, followed by the inner ones.
    pub filter_columns: Vec<usize>,
    /// The columns of the result, numbered like `filter_columns`.
    pub output: Vec<usize>,
}

/// An end of the partners' times.
#[derive(Clone, Debug)]
pub struct TimeEdge {
    /// An expression of the outer row.
    pub time: Expression,
    pub is_included: bool,
}

/// The partners among the inner rows between the edges.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum PartnerChoice {
    All,
    Earliest,
    Latest,
}

/// How many of the earliest or latest rows are partners.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct PartnerCount {
    pub rows: usize,
    /// Whether the rows that share a time with these are partners too.
    pub has_ties: bool,
}

impl PartnerCount {
    pub const ONE: Self = Self { rows: 1, has_ties: false };
}

/// Whether the values of a type are equal exactly if they sort alike. Floats have two zeros.
#[must_use]
pub fn is_series_key(data_type: &DataType) -> bool {
    !data_type.is_floating() && !data_type.is_nested() && !matches!(data_type, DataType::Null | DataType::Interval(_))
}

/// Whether the values of a type are whole numbers of at most 64 bits.
#[must_use]
pub fn is_series_time(data_type: &DataType) -> bool {
    use DataType::{Date32, Int16, Int32, Int64, Timestamp};
    matches!(data_type, Int16 | Int32 | Int64 | Date32 | Timestamp(TimeUnit::Microsecond, _))
}

impl SeriesCondition {
    pub(super) fn validate(&self, outer: &Schema, inner: &Schema) -> Result<()> {
        if !matches!(self.kind, JoinType::Inner | JoinType::Left | JoinType::LeftSemi | JoinType::LeftAnti) {
            return plan_err!("series have no {} join", self.kind);
        }
        for (of_outer, of_inner) in &self.keys {
            let outer_type = of_outer.data_type(outer)?;
            if outer_type != of_inner.data_type(inner)? || !is_series_key(&outer_type) {
                return plan_err!("series cannot be joined by {of_outer} = {of_inner}");
            }
        }
        let time = self.time.as_ref().map(|time| time.data_type(inner)).transpose()?;
        for edge in self.edges() {
            if time != Some(edge.time.data_type(outer)?) {
                return plan_err!("{} is no time of the inner rows", edge.time);
            }
        }
        let width = outer.fields().len() + inner.fields().len();
        let is_valid = time.as_ref().is_none_or(is_series_time)
            && self.count.rows > 0
            && self.filter_columns.iter().all(|column| *column < width)
            && (self.partners == PartnerChoice::All || time.is_some() && self.filter.is_none());
        if is_valid { Ok(()) } else { plan_err!("series cannot be joined by {self}") }
    }

    fn edges(&self) -> impl Iterator<Item = &TimeEdge> {
        self.from.iter().chain(&self.to)
    }

    pub(super) fn expressions(&self) -> impl Iterator<Item = &Expression> {
        let keys = self.keys.iter().flat_map(|(outer, inner)| [outer, inner]);
        keys.chain(&self.time).chain(self.edges().map(|edge| &edge.time)).chain(&self.filter)
    }

    /// The one expression that the partners' time equals, if both edges are that.
    #[must_use]
    pub fn equal_time(&self) -> Option<&Expression> {
        let (from, to) = (self.from.as_ref()?, self.to.as_ref()?);
        (from.is_included && to.is_included && from.time.eq(&to.time)).then_some(&from.time)
    }
}

impl fmt::Display for SeriesCondition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut terms: Vec<_> = self.keys.iter().map(|(outer, inner)| format!("{inner} = {outer}")).collect();
        let compared = |edge: &Option<TimeEdge>, sign: char| {
            let (time, edge) = (self.time.as_ref()?, edge.as_ref()?);
            Some(format!("{time} {sign}{} {}", if edge.is_included { "=" } else { "" }, edge.time))
        };
        match self.time.as_ref().zip(self.equal_time()) {
            Some((time, equal)) => terms.push(format!("{time} = {equal}")),
            None => terms.extend(compared(&self.from, '>').into_iter().chain(compared(&self.to, '<'))),
        }
        write!(f, "join_type={}, on=[{}]", self.kind, terms.join(", "))?;
        if self.count != PartnerCount::ONE {
            write!(f, ", rows={}, ties={}", self.count.rows, self.count.has_ties)?;
        }
        match (self.partners, &self.filter) {
            (PartnerChoice::Earliest, _) => f.write_str(", earliest"),
            (PartnerChoice::Latest, _) => f.write_str(", latest"),
            (PartnerChoice::All, Some(filter)) => write!(f, ", filter={filter}"),
            (PartnerChoice::All, None) => Ok(()),
        }
    }
}
