//! Gives an equal key to a join without one, if each left row has a range in which a right column must lie. The join of
//! a calendar with readings then is a hash join, and not a loop over all pairs. Ranges that overlap get an index.

use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::datatypes::Schema;
use datafusion::common::{JoinSide, Result};
use datafusion::logical_expr::Operator;
use datafusion::physical_expr::expressions::BinaryExpr;
use datafusion::physical_plan::joins::utils::JoinFilter;
use meridian_fragment::join::{InMemoryJoin, JoinExprRef, column, columns_read, is_volatile, substituted};
use meridian_fragment::{RangeEnds, RangeSections, TimeEdge, is_series_time};

use crate::order_numbers::has_order_numbers;
use crate::range_index::{RangeExprs, RangeIndex};
use crate::range_join::IndexedJoin;
use crate::rules::series_joins::conditions::{add_terms, find_edges};

/// Fewest sections for which a search and a hash table cost less than a test of each range.
const SECTIONS_MIN: usize = 4;
/// Fewest left rows that a right row would meet, for which a search in an index costs less than a test of each.
pub(super) const INDEXED_ROWS_MIN: usize = 16;

/// A term of a filter that compares a value of the left row with one of the right row.
struct SideComparison {
    left: JoinExprRef,
    right: JoinExprRef,
    is_left_less: bool,
}

/// The keys of the left and the right side. `left` has all rows of its side, and the join keeps its whole filter.
pub(super) fn find_range_key(
    join: &InMemoryJoin,
    left: &RecordBatch,
    right: &Schema,
) -> Result<Option<(JoinExprRef, JoinExprRef)>> {
    let Some(filter) = &join.filter else { return Ok(None) };
    if !join.on.is_empty() || left.num_rows() < SECTIONS_MIN {
        return Ok(None);
    }

    for source in filter.column_indices() {
        if source.side != JoinSide::Right || !is_series_time(right.field(source.index).data_type()) {
            continue;
        }
        let edges = find_edges(filter, JoinSide::Left, source.index)?;
        let (Some(from), Some(to)) = (edges.from, edges.to) else { continue };
        // An edge may fail for a row that the filter would never have tested.
        let (Ok(starts), Ok(ends)) = (evaluate(&from, left), evaluate(&to, left)) else { continue };

        let sections = RangeSections::try_new(&starts, &ends)?;
        if sections.count() >= SECTIONS_MIN {
            return Ok(Some((sections.key_of_range(from.time), sections.key_of_value(column(right, source.index)))));
        }
    }
    Ok(None)
}

fn evaluate(edge: &TimeEdge, rows: &RecordBatch) -> Result<RangeEnds> {
    let values = edge.time.evaluate(rows)?.into_array(rows.num_rows())?;
    Ok(RangeEnds { values, is_included: edge.is_included })
}

/// The index of a join without a key, if its filter has a lower and an upper limit for the left rows.
pub(super) fn index_ranges(join: &InMemoryJoin, left: &RecordBatch, right: &Schema) -> Result<Option<IndexedJoin>> {
    let Some(filter) = &join.filter else { return Ok(None) };
    if is_volatile(filter.expression()) {
        return Ok(None);
    }

    let mut terms = Vec::new();
    add_terms(filter.expression(), &mut terms);
    let mut comparisons = Vec::new();
    for term in terms {
        comparisons.extend(SideComparison::of(term, filter, left.schema_ref(), right)?);
    }

    let (lower, upper): (Vec<_>, Vec<_>) = comparisons.iter().partition(|comparison| comparison.is_left_less);
    let pairs = lower.iter().flat_map(|lower| upper.iter().map(move |upper| (*lower, *upper)));
    // Two limits of one value are surely a range.
    let is_of_value = |(lower, upper): &(&SideComparison, &SideComparison)| {
        lower.left.eq(&upper.left) || lower.right.eq(&upper.right)
    };
    let Some((lower, upper)) = pairs.clone().find(is_of_value).or_else(|| pairs.clone().next()) else {
        return Ok(None);
    };

    let left_ranges = RangeExprs { first: Arc::clone(&lower.left), last: Arc::clone(&upper.left) };
    // An end may fail for a row that the filter would never have tested.
    let Ok(left_ranges) = left_ranges.evaluate(left) else { return Ok(None) };
    Ok(Some(IndexedJoin {
        join: InMemoryJoin { on: Vec::new(), ..join.clone() },
        left_rows: left.clone(),
        index: RangeIndex::new(&left_ranges),
        right_ranges: RangeExprs { first: Arc::clone(&upper.right), last: Arc::clone(&lower.right) },
    }))
}

impl SideComparison {
    fn of(term: &JoinExprRef, filter: &JoinFilter, left: &Schema, right: &Schema) -> Result<Option<Self>> {
        let Some(binary) = term.downcast_ref::<BinaryExpr>() else { return Ok(None) };
        let is_less = match binary.op() {
            Operator::Lt | Operator::LtEq => true,
            Operator::Gt | Operator::GtEq => false,
            _ => return Ok(None),
        };
        let data_type = binary.left().data_type(filter.schema())?;
        if !has_order_numbers(&data_type) || data_type != binary.right().data_type(filter.schema())? {
            return Ok(None);
        }

        let sources = filter.column_indices();
        let is_of = |value: &JoinExprRef, side| {
            let read = columns_read(value);
            !read.is_empty() && read.iter().all(|at| sources[*at].side == side)
        };
        let ways = [(binary.left(), binary.right(), is_less), (binary.right(), binary.left(), !is_less)];
        let way = ways.into_iter().find(|(one, other, _)| is_of(one, JoinSide::Left) && is_of(other, JoinSide::Right));
        let Some((of_left, of_right, is_left_less)) = way else { return Ok(None) };

        Ok(Some(Self {
            left: substituted(of_left, &|at| column(left, sources[at].index))?,
            right: substituted(of_right, &|at| column(right, sources[at].index))?,
            is_left_less,
        }))
    }
}
