//! Tells whether some of a fragment's chunks may suffice for its result, so that the others need not be begun.

use std::sync::Arc;

use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::filter::FilterExec;
use datafusion::physical_plan::limit::{GlobalLimitExec, LocalLimitExec};
use datafusion::physical_plan::projection::ProjectionExec;
use datafusion::physical_plan::sorts::sort::SortExec;

use crate::leaf::{ChunkScanExec, leaf_of};
use crate::metadata::MetadataAggregateExec;
use crate::scan_strategy::{ScanStrategy, SummaryAggregate};
use crate::top_rows::top_rows;
use crate::trace::trace;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WantedEnd {
    /// So many rows, of any time.
    AnyRows(usize),
    /// The first rows in the order of time.
    Rows { count: usize, is_newest: bool },
    /// Partial states of the greatest or the least time. Each column of the result is `true` for the greatest.
    Times(Vec<bool>),
}

/// `time` is the position of the time column in the table's schema. `None` if all chunks must be read.
#[must_use]
pub fn wanted_end(fragment: &Arc<dyn ExecutionPlan>, time: usize) -> Option<WantedEnd> {
    let leaf = leaf_of(fragment)?;
    if let ScanStrategy::Facts(facts) = leaf.strategy() {
        let is_greatest = |fact: &SummaryAggregate| match *fact {
            SummaryAggregate::Max(column) if column == time => Some(true),
            SummaryAggregate::Min(column) if column == time => Some(false),
            _ => None,
        };
        let columns = facts.iter().map(is_greatest).collect::<Option<_>>()?;
        return fragment.is::<MetadataAggregateExec>().then_some(WantedEnd::Times(columns));
    }

    let mut node = fragment;
    let mut count = None;
    loop {
        count = count.into_iter().chain(node.fetch()).min();
        if node.is::<SortExec>() {
            let top = top_rows(node).filter(|top| top.column == time)?;
            return Some(WantedEnd::Rows { count: count?, is_newest: top.is_descending });
        }
        if trace(node).is_some() {
            let own_count = if node.is::<ChunkScanExec>() { leaf.rows_wanted() } else { None };
            return first_rows_of(leaf, count.or(own_count)?, time);
        }

        let is_limit = node.is::<LocalLimitExec>()
            || node.downcast_ref::<GlobalLimitExec>().is_some_and(|limit| limit.skip() == 0);
        // A filter above a limit would hide how many rows the limit has passed.
        let is_last_filter = node.is::<FilterExec>() && count.is_some() && trace(node.children()[0]).is_some();
        if !is_limit && !is_last_filter && !node.is::<ProjectionExec>() {
            return None;
        }
        node = node.children()[0];
    }
}

fn first_rows_of(leaf: &ChunkScanExec, count: usize, time: usize) -> Option<WantedEnd> {
    match leaf.strategy() {
        ScanStrategy::Rows => Some(WantedEnd::AnyRows(count)),
        ScanStrategy::Sorted(order) => {
            let first = order.first().filter(|first| first.column == time)?;
            Some(WantedEnd::Rows { count, is_newest: first.options().descending })
        }
        _ => None,
    }
}
