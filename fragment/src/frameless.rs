//! The common window functions without a frame, for many rows and partitions at once: row numbers, ranks, `lag` and
//! `lead`. DataFusion computes them for one partition, or for one row, at a time.

use std::ops::Range;
use std::sync::Arc;

use arrow::array::{ArrayRef, UInt64Array};
use arrow::compute::{SortColumn, take};
use datafusion::common::utils::evaluate_partition_ranges;
use datafusion::common::{Result, ScalarValue};
use datafusion::physical_expr::expressions::Literal;
use datafusion::physical_expr::window::StandardWindowExpr;
use datafusion::physical_plan::WindowExpr;
use datafusion::physical_plan::windows::WindowUDFExpr;

use crate::first_rows::RankingKind;
use crate::functions::is_known_window;

type Rows = Range<usize>;

pub(crate) struct Ranking {
    kind: RankingKind,
    /// The number and the result of the last row.
    row_number: u64,
    rank: u64,
}

/// The call of a built-in window function that is not reversed, and respects NULL.
pub(crate) fn plain_call(function: &dyn WindowExpr) -> Option<&WindowUDFExpr> {
    let standard = function.as_any().downcast_ref::<StandardWindowExpr>()?;
    let call = standard.get_standard_func_expr().as_any().downcast_ref::<WindowUDFExpr>()?;
    (is_known_window(call.fun()) && !call.is_reversed() && !call.ignore_nulls()).then_some(call)
}

/// `None` unless the function numbers the rows of its partitions.
#[must_use]
pub fn ranking_kind_of(function: &dyn WindowExpr) -> Option<RankingKind> {
    match plain_call(function)?.fun().name() {
        "row_number" => Some(RankingKind::RowNumber),
        "rank" => Some(RankingKind::Rank),
        "dense_rank" => Some(RankingKind::DenseRank),
        _ => None,
    }
}

impl Ranking {
    pub(crate) fn new(kind: RankingKind) -> Self {
        Self { kind, row_number: 0, rank: 0 }
    }

    /// The results of the `ready` rows. The row before them, if there is one, was the last of the call before.
    pub(crate) fn advance(&mut self, keys: &[SortColumn], partitions: &[Rows], ready: &Rows) -> Result<ArrayRef> {
        let count = partitions.last().map_or(0, |last| last.end);
        let mut has_new_key = vec![self.kind == RankingKind::RowNumber; count];
        if self.kind != RankingKind::RowNumber {
            evaluate_partition_ranges(count, keys)?.iter().for_each(|peers| has_new_key[peers.start] = true);
        }

        let mut ranks = Vec::with_capacity(ready.len());
        for partition in partitions {
            let end = partition.end.min(ready.end);
            for (row, is_new) in has_new_key[..end].iter().enumerate().skip(partition.start.max(ready.start)) {
                if row == partition.start {
                    self.row_number = 0;
                    self.rank = 0;
                }
                self.row_number += 1;
                if row == partition.start || *is_new {
                    self.rank = if self.kind == RankingKind::DenseRank { self.rank + 1 } else { self.row_number };
                }
                ranks.push(self.rank);
            }
        }
        Ok(Arc::new(UInt64Array::from(ranks)))
    }
}

/// The rows from a row to that whose value `lag` or `lead` returns; `None` for another call, or one with a default.
pub(crate) fn shift_of(call: &WindowUDFExpr) -> Option<isize> {
    let count = match call.args() {
        [_] => 1,
        [_, count] => match count.downcast_ref::<Literal>()?.value() {
            ScalarValue::Int64(Some(count)) => isize::try_from(*count).ok()?,
            _ => return None,
        },
        _ => return None,
    };
    match call.fun().name() {
        "lag" => count.checked_neg(),
        "lead" => Some(count),
        _ => None,
    }
}

/// For each of the `ready` rows, the value that lies `shift` rows after it in its partition.
pub(crate) fn shift_values(values: &ArrayRef, shift: isize, partitions: &[Rows], ready: &Rows) -> Result<ArrayRef> {
    let mut sources = UInt64Array::builder(ready.len());
    for partition in partitions {
        for row in partition.start.max(ready.start)..partition.end.min(ready.end) {
            let source = row.checked_add_signed(shift).filter(|source| partition.contains(source));
            sources.append_option(source.map(|source| source as u64));
        }
    }
    Ok(take(values, &sources.finish(), None)?)
}
