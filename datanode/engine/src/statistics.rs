//! Facts about rows that are known without decoding them. A row set is answered for as a whole: here a row group, by
//! its zone maps. [`crate::strategies`] uses the series blocks of row groups, which also have sums and ends.

pub use meridian_proto::scan_requests::SummaryAggregate;
use meridian_proto::schema::Column;

use crate::scan::ZoneValue;

/// Statistics of one row set.
pub trait RowSetStatistics {
    fn rows(&self) -> u64;

    /// `None`: nothing is known of the column here.
    fn column(&self, column: &Column) -> Option<ColumnStatistics>;
}

/// Statistics of one column of a row set. Known values are exact: a truncated zone map, or one that cannot tell the two
/// zeros of floats apart, gives [`KnownValue::Unknown`].
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ColumnStatistics {
    pub nulls: u64,
    pub min: KnownValue,
    pub max: KnownValue,
    pub sum: KnownValue,
    /// Values in the rows with the least and the greatest time.
    pub first: KnownValue,
    pub last: KnownValue,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub enum KnownValue {
    #[default]
    Unknown,
    /// No such value exists: the row set has NULLs only.
    Null,
    Value(ZoneValue),
}

/// The answer to a [`SummaryAggregate`] for some of the rows.
#[derive(Clone, Debug, PartialEq)]
pub enum FactAnswer {
    Count(u64),
    /// `None`: all values are NULL.
    Value(Option<ZoneValue>),
}

/// Answers for all row sets added so far: one per question, in their order.
#[derive(Clone, Debug, PartialEq)]
pub struct FactAnswers {
    questions: Vec<SummaryAggregate>,
    answers: Vec<FactAnswer>,
    row_sets: u64,
}

impl FactAnswers {
    #[must_use]
    pub fn new(questions: Vec<SummaryAggregate>) -> Self {
        let nothing = |fact: &SummaryAggregate| match fact {
            SummaryAggregate::Rows | SummaryAggregate::Count(_) => FactAnswer::Count(0),
            SummaryAggregate::Min(_) | SummaryAggregate::Max(_) => FactAnswer::Value(None),
        };
        let answers = questions.iter().map(nothing).collect();
        Self { questions, answers, row_sets: 0 }
    }

    #[must_use]
    pub fn answers(&self) -> &[FactAnswer] {
        &self.answers
    }

    /// How many row sets were answered for.
    #[must_use]
    pub fn row_sets(&self) -> u64 {
        self.row_sets
    }

    /// Adds a row set if all questions can be answered for it. Otherwise it adds nothing, and the rows must be decoded.
    pub fn add(&mut self, row_set: &impl RowSetStatistics, columns: &[Column]) -> bool {
        let Some(more) = self.questions.iter().map(|fact| answer(*fact, row_set, columns)).collect::<Option<Vec<_>>>()
        else {
            return false;
        };
        self.merge(more);
        true
    }

    /// Adds the answers of another scan to the same questions.
    pub fn add_all(&mut self, other: Self) {
        let row_sets = self.row_sets + other.row_sets;
        self.merge(other.answers);
        self.row_sets = row_sets;
    }

    fn merge(&mut self, more: Vec<FactAnswer>) {
        for ((fact, sum), more) in self.questions.iter().zip(&mut self.answers).zip(more) {
            match (sum, more) {
                (FactAnswer::Count(sum), FactAnswer::Count(more)) => *sum += more,
                (FactAnswer::Value(known), FactAnswer::Value(Some(more))) => {
                    let better = known.as_ref().is_none_or(|known| match fact {
                        SummaryAggregate::Min(_) => is_less(&more, known),
                        _ => is_less(known, &more),
                    });
                    if better {
                        *known = Some(more);
                    }
                }
                _ => {}
            }
        }
        self.row_sets += 1;
    }
}

fn answer(fact: SummaryAggregate, row_set: &impl RowSetStatistics, columns: &[Column]) -> Option<FactAnswer> {
    let known = |at: usize| row_set.column(columns.get(at)?);
    let value = |known: KnownValue| match known {
        KnownValue::Unknown => None,
        KnownValue::Null => Some(FactAnswer::Value(None)),
        KnownValue::Value(value) => Some(FactAnswer::Value(Some(value))),
    };
    match fact {
        SummaryAggregate::Rows => Some(FactAnswer::Count(row_set.rows())),
        SummaryAggregate::Count(at) => Some(FactAnswer::Count(row_set.rows() - known(at)?.nulls)),
        SummaryAggregate::Min(at) => value(known(at)?.min),
        SummaryAggregate::Max(at) => value(known(at)?.max),
    }
}

/// Compares two values of one column, neither of them NaN.
fn is_less(a: &ZoneValue, b: &ZoneValue) -> bool {
    match (a, b) {
        (ZoneValue::Int(a), ZoneValue::Int(b)) => a < b,
        (ZoneValue::Float(a), ZoneValue::Float(b)) => a < b,
        (ZoneValue::Bytes(a), ZoneValue::Bytes(b)) => a < b,
        (ZoneValue::Decimal(a), ZoneValue::Decimal(b)) => a < b,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use meridian_proto::{ColumnId, SqlType};

    use super::*;

    struct TestRowSet(u64, Option<ColumnStatistics>);

    impl RowSetStatistics for TestRowSet {
        fn rows(&self) -> u64 {
            self.0
        }

        fn column(&self, _: &Column) -> Option<ColumnStatistics> {
            self.1.clone()
        }
    }

    fn ints(rows: u64, nulls: u64, range: Option<(i64, i64)>) -> TestRowSet {
        let known = |value| range.map_or(KnownValue::Null, |_| KnownValue::Value(ZoneValue::Int(value)));
        let (min, max) = range.unwrap_or_default();
        TestRowSet(rows, Some(ColumnStatistics { nulls, min: known(min), max: known(max), ..Default::default() }))
    }

    #[test]
    fn row_sets_with_unknown_statistics_add_nothing() {
        let column = Column {
            id: ColumnId(1),
            name: "v".to_owned(),
            sql_type: SqlType::Int8,
            not_null: false,
            default: None,
            modifier: None,
            missing: None,
            collation: None,
        };
        let columns = [column];
        let mut facts = FactAnswers::new(vec![
            SummaryAggregate::Rows,
            SummaryAggregate::Count(0),
            SummaryAggregate::Min(0),
            SummaryAggregate::Max(0),
        ]);
        assert!(facts.add(&ints(5, 5, None), &columns));
        assert_eq!(facts.answers()[2], FactAnswer::Value(None));
        assert!(facts.add(&ints(10, 3, Some((-4, 7))), &columns));
        assert!(facts.add(&ints(1, 0, Some((2, 2))), &columns));
        assert!(!facts.add(&TestRowSet(100, None), &columns));
        let unknown = ColumnStatistics { min: KnownValue::Value(ZoneValue::Int(-100)), ..Default::default() };
        assert!(!facts.add(&TestRowSet(100, Some(unknown)), &columns));
        let value = |value| FactAnswer::Value(Some(ZoneValue::Int(value)));
        let expected = [FactAnswer::Count(16), FactAnswer::Count(8), value(-4), value(7)];
        assert_eq!((facts.answers(), facts.row_sets()), (&expected[..], 3));
        let mut all = facts.clone();
        all.add_all(facts);
        assert_eq!((all.answers()[0].clone(), all.row_sets()), (FactAnswer::Count(32), 6));
    }
}
