//! Chooses a hidden key from a sample of rows (R67). Any choice gives the same answers. A good one has many values,
//! and keeps the rows of a series together, since they are compressed and queried together.

use std::collections::{HashMap, HashSet};

use meridian_proto::catalog::Table;
use meridian_proto::chosen_slots::HiddenKey;
use meridian_proto::packed::PackedType;
use meridian_proto::schema::Column;
use meridian_proto::{ColumnId, SqlType, TimeUs};

/// Columns that are sampled. The columns that name a series come first in nearly all tables.
const CANDIDATES_MAX: usize = 8;
/// Fewest values of a key: four for each of the fewest slots.
const VALUES_MIN: usize = 64;
/// A value dominates if it has more than one in so many rows.
const DOMINANT_SHARE: usize = 8;
/// Rows from which numbers that never recur are a key all the same. Before that, a better column may yet show values.
const PATIENCE_ROWS: u64 = 100_000;

/// A column that can be part of the key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyCandidate {
    pub column: ColumnId,
    pub kind: CandidateKind,
}

/// The reason to take a column for a part of a series' name. Earlier kinds are surer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum CandidateKind {
    /// A series column, or one before the time in an index.
    Named,
    /// Text, or a type that is seldom measured.
    Tag,
    /// An integer, which may also be a measurement.
    Number,
}

pub struct SampledRow {
    pub time: TimeUs,
    /// The slot hash of each candidate.
    pub hashes: Vec<u64>,
}

/// The values of some candidates in a sample.
struct Spread {
    positions: Vec<usize>,
    value_count: usize,
    is_even: bool,
    recurs: bool,
}

/// The columns that every unique key contains, and whose type suits a key. The surest come first.
#[must_use]
pub fn candidates_of(table: &Table) -> Vec<KeyCandidate> {
    let Some(hypertable) = table.hypertable() else { return Vec::new() };
    let mut named = hypertable.series_columns();
    for constraint in table.constraints.iter().filter(|constraint| constraint.foreign().is_none()) {
        if let Some(time) = constraint.columns.iter().position(|column| *column == hypertable.time_column) {
            named.extend(&constraint.columns[..time]);
        }
    }

    let candidate = |column: &Column| {
        let kind = kind_of(&column.sql_type)?;
        let kind = if named.contains(&column.id) { CandidateKind::Named } else { kind };
        Some(KeyCandidate { column: column.id, kind })
    };
    let is_allowed = |column: &&Column| column.id != hypertable.time_column && table.is_in_all_keys(column.id);
    let mut candidates: Vec<_> = table.schema.columns.iter().filter(is_allowed).filter_map(candidate).collect();

    // A serial number tells all rows apart, and so would hide the columns after it.
    let is_serial = |id| table.generated(id).is_some() || table.schema.column(id).is_some_and(|c| c.default.is_some());
    candidates.sort_by_key(|found| (found.kind, found.kind == CandidateKind::Number && is_serial(found.column)));
    candidates.truncate(CANDIDATES_MAX);
    candidates
}

fn kind_of(sql_type: &SqlType) -> Option<CandidateKind> {
    match sql_type {
        SqlType::Text | SqlType::Varchar(_) | SqlType::Char(_) | SqlType::Uuid | SqlType::Bytea => {
            Some(CandidateKind::Tag)
        }
        SqlType::Packed(PackedType::Inet) => Some(CandidateKind::Tag),
        SqlType::Int2 | SqlType::Int4 | SqlType::Int8 | SqlType::Jsonb => Some(CandidateKind::Number),
        _ => None,
    }
}

/// The key for a sample out of `row_count` rows; `None` while they have too few series, or one dominates.
#[must_use]
pub fn pick_key(candidates: &[KeyCandidate], sample: &[&SampledRow], row_count: u64) -> Option<Vec<ColumnId>> {
    let width = series_width(candidates, sample);
    let is_sure = |spread: &Spread| {
        let has_tags = spread.positions.iter().all(|at| candidates[*at].kind == CandidateKind::Tag);
        spread.recurs || has_tags || row_count >= PATIENCE_ROWS
    };

    // A single column lets more queries skip slots.
    let singles = (0..width).map(|position| vec![position]);
    let prefixes = (2..=width).map(|length| (0..length).collect());
    let spreads = singles.chain(prefixes).map(|positions| Spread::of(positions, sample));
    let usable = spreads.filter(|spread| spread.is_even && is_sure(spread));
    let best = usable.min_by_key(|spread| {
        let kind = candidates[spread.positions[0]].kind;
        (!spread.recurs, spread.positions.len(), kind, std::cmp::Reverse(spread.value_count))
    })?;
    Some(best.positions.iter().map(|position| candidates[*position].column).collect())
}

/// The number of leading candidates that name a series. Numbers count only until the rows of each time differ.
fn series_width(candidates: &[KeyCandidate], sample: &[&SampledRow]) -> usize {
    let sure_count = candidates.iter().filter(|candidate| candidate.kind != CandidateKind::Number).count();
    let tells_rows_apart = |width: &usize| {
        let distinct: HashSet<_> = sample.iter().map(|row| (row.time, &row.hashes[..*width])).collect();
        distinct.len() * 100 >= sample.len() * 99
    };
    (sure_count.max(1)..candidates.len()).find(tells_rows_apart).unwrap_or(candidates.len())
}

impl Spread {
    fn of(positions: Vec<usize>, sample: &[&SampledRow]) -> Self {
        let mut counts: HashMap<Option<u64>, usize> = HashMap::new();
        for row in sample {
            *counts.entry(positions.iter().map(|at| row.hashes[*at]).reduce(HiddenKey::combine)).or_default() += 1;
        }

        let most = counts.values().copied().max().unwrap_or(0);
        Self {
            positions,
            value_count: counts.len(),
            is_even: counts.len() >= VALUES_MIN && most * DOMINANT_SHARE <= sample.len(),
            recurs: counts.len() * 100 < sample.len() * 99,
        }
    }
}

#[cfg(test)]
mod tests {
    use meridian_proto::slot::hash_i64;

    use super::CandidateKind::{Number, Tag};
    use super::*;

    /// `row` gives the time and the values of a row. The result has the positions of the key's columns.
    fn check(kinds: &[CandidateKind], row_count: u64, row: fn(i64) -> (i64, Vec<i64>)) -> Option<Vec<u16>> {
        let candidates: Vec<_> =
            kinds.iter().zip(0..).map(|(kind, id)| KeyCandidate { column: ColumnId(id), kind: *kind }).collect();
        let sampled = |(time, values): (i64, Vec<i64>)| SampledRow {
            time: TimeUs(time),
            hashes: values.into_iter().map(hash_i64).collect(),
        };
        let rows: Vec<SampledRow> = (0..2000).map(row).map(sampled).collect();
        let key = pick_key(&candidates, &rows.iter().collect::<Vec<_>>(), row_count)?;
        Some(key.into_iter().map(|column| column.0).collect())
    }

    #[test]
    fn the_column_with_most_series_is_chosen() {
        assert_eq!(check(&[Tag, Tag, Number], 5000, |n| (n / 200, vec![n % 4, n % 200, n % 900])), Some(vec![1]));
        assert_eq!(check(&[Tag, Number], 5000, |n| (n / 200, vec![n % 4, n % 200])), Some(vec![1]));
        assert_eq!(check(&[Tag, Tag], 5000, |n| (n, vec![n, n % 200])), Some(vec![1]), "a message is no series");
    }

    #[test]
    fn columns_with_few_values_are_combined() {
        assert_eq!(check(&[Tag, Number], 5000, |n| (n / 200, vec![n % 10, n % 200 / 10])), Some(vec![0, 1]));
    }

    #[test]
    fn few_or_dominant_series_give_no_key_whatever_they_measure() {
        assert_eq!(check(&[Tag, Number], 1_000_000, |n| (n / 10, vec![n % 10, n % 333])), None);
        assert_eq!(check(&[Tag], 1_000_000, |n| (n, vec![if n % 2 == 0 { 0 } else { n % 500 }])), None);
        assert_eq!(check(&[], 1_000_000, |n| (n, vec![])), None);
    }

    #[test]
    fn ids_are_a_key_only_after_many_rows() {
        assert_eq!(check(&[Number], 5000, |n| (n, vec![n])), None);
        assert_eq!(check(&[Number], 100_000, |n| (n, vec![n])), Some(vec![0]));
    }
}
