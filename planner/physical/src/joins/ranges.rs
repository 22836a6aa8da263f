//! Gives an equal key to a join without one, if each left row has a range in which a right column must lie. The join of
//! a calendar with readings then is a hash join, and not a loop over all pairs.

use arrow::array::RecordBatch;
use arrow::datatypes::Schema;
use datafusion::common::{JoinSide, Result};
use meridian_fragment::join::{InMemoryJoin, JoinExprRef, column};
use meridian_fragment::{RangeEnds, RangeSections, TimeEdge, is_series_time};

use crate::rules::series_joins::conditions::find_edges;

/// Fewest sections for which a search and a hash table cost less than a test of each range.
const SECTIONS_MIN: usize = 4;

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
