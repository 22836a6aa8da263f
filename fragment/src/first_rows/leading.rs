//! The first several rows of the keys seen so far. Rows are collected while they may be among them, and thinned out
//! whenever their number has doubled.

use std::cmp::Ordering;
use std::mem;
use std::sync::Arc;

use arrow::array::{ArrayRef, RecordBatch, UInt32Array};
use arrow::compute::{concat_batches, take_record_batch};
use arrow::datatypes::SchemaRef;
use arrow::row::{OwnedRow, Row, Rows};
use datafusion::common::Result;
use datafusion::physical_expr::{PhysicalExpr, PhysicalSortExpr};
use datafusion::physical_plan::aggregates::group_values::GroupValues;
use meridian_proto::rows::batch_bytes;

use super::buffer::{FirstRowsOutput, Order, groups_of};

/// Rows that are collected beyond twice those that the last thinning has left. Fewer would not pay for a copy.
const SPARE_ROWS: usize = 8192;
/// Approximate size of a key's bound.
const BOUND_BYTES: usize = 64;

/// The window function by which the rows of a key are numbered. A rank is the same for rows that sort alike.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RankingKind {
    RowNumber,
    Rank,
    DenseRank,
}

pub(super) struct LeadingRowsBuffer {
    schema: SchemaRef,
    keys: Vec<Arc<dyn PhysicalExpr>>,
    order: Order,
    count: usize,
    ranking: RankingKind,
    groups: Box<dyn GroupValues>,
    /// For each key, the sort key of its rows with the last wanted number. `None` while the key has too few rows.
    bounds: Vec<Option<OwnedRow>>,
    held: Vec<RecordBatch>,
    /// The key of each held row, as an index.
    held_groups: Vec<usize>,
    held_bytes: usize,
    thinned_rows: usize,
}

impl LeadingRowsBuffer {
    pub fn try_new(
        schema: SchemaRef,
        keys: Vec<Arc<dyn PhysicalExpr>>,
        order: Vec<PhysicalSortExpr>,
        count: usize,
        ranking: RankingKind,
    ) -> Result<Self> {
        assert!(count > 0, "at least one row of each key is kept");
        Ok(Self {
            groups: groups_of(&keys, &schema)?,
            order: Order::try_new(order, &schema)?,
            schema,
            keys,
            count,
            ranking,
            bounds: Vec::new(),
            held: Vec::new(),
            held_groups: Vec::new(),
            held_bytes: 0,
            thinned_rows: 0,
        })
    }

    /// Number of rows that were first ones at the last thinning.
    pub fn rows(&self) -> usize {
        self.thinned_rows
    }

    /// A thinning has the held rows twice.
    pub fn size_bytes(&self) -> usize {
        2 * self.held_bytes + self.groups.size() + self.bounds.len() * BOUND_BYTES + size_of_val(&self.held_groups[..])
    }

    pub fn add(&mut self, batch: &RecordBatch) -> Result<()> {
        let value = |key: &Arc<dyn PhysicalExpr>| key.evaluate(batch)?.into_array(batch.num_rows());
        let keys: Vec<ArrayRef> = self.keys.iter().map(value).collect::<Result<_>>()?;
        let mut group_of = Vec::new();
        self.groups.intern(&keys, &mut group_of)?;
        self.bounds.resize(self.groups.len(), None);

        let ranks = self.order.ranks(batch)?;
        let keeps_ties = self.ranking != RankingKind::RowNumber;
        let is_wanted = |order: Ordering| order.is_lt() || keeps_ties && order.is_eq();
        let mut candidates = Vec::new();
        for (row, group) in group_of.into_iter().enumerate() {
            let bound = self.bounds[group].as_ref();
            if ranks.as_ref().zip(bound).is_none_or(|(ranks, bound)| is_wanted(ranks.row(row).cmp(&bound.row()))) {
                candidates.push(row as u32);
                self.held_groups.push(group);
            }
        }
        self.hold(batch, candidates)?;

        if self.held_groups.len() > 2 * self.thinned_rows + SPARE_ROWS {
            self.thin_out()?;
        }
        Ok(())
    }

    /// Takes out the first rows, and starts again without any.
    pub fn take(&mut self) -> Result<FirstRowsOutput> {
        self.thin_out()?;

        self.groups = groups_of(&self.keys, &self.schema)?;
        self.bounds = Vec::new();
        self.held_groups = Vec::new();
        self.held_bytes = 0;
        self.thinned_rows = 0;
        Ok(self.held.pop().map_or_default(FirstRowsOutput::of_batch))
    }

    fn hold(&mut self, batch: &RecordBatch, rows: Vec<u32>) -> Result<()> {
        if !rows.is_empty() {
            let rows = take_record_batch(batch, &UInt32Array::from(rows))?;
            self.held_bytes += batch_bytes(&rows);
            self.held.push(rows);
        }
        Ok(())
    }

    /// Leaves the rows of each key that are numbered up to `count`, in one batch.
    fn thin_out(&mut self) -> Result<()> {
        let all = concat_batches(&self.schema, &mem::take(&mut self.held))?;
        let group_of = mem::take(&mut self.held_groups);
        let ranks = self.order.ranks(&all)?;
        let mut rows: Vec<u32> = (0..group_of.len() as u32).collect();
        rows.sort_by_key(|row| group_of[*row as usize]);

        let mut kept: Vec<u32> = Vec::new();
        for rows in rows.chunk_by_mut(|one, other| group_of[*one as usize] == group_of[*other as usize]) {
            let group = group_of[rows[0] as usize];
            let bound = ranks.as_ref().and_then(|ranks| self.select_bound(rows, ranks));
            match (self.ranking, ranks.as_ref().zip(bound)) {
                (RankingKind::RowNumber, _) => kept.extend(rows.iter().take(self.count)),
                (_, Some((ranks, bound))) => kept.extend(rows.iter().filter(|row| ranks.row(**row as usize) <= bound)),
                (_, None) => kept.extend_from_slice(rows),
            }
            self.bounds[group] = bound.map(|bound| bound.owned());
            self.held_groups.resize(kept.len(), group);
        }

        self.thinned_rows = kept.len();
        self.held_bytes = 0;
        self.hold(&all, kept)
    }

    /// Moves the first `count` rows of one key to the front, and returns its bound.
    fn select_bound<'r>(&self, rows: &mut [u32], ranks: &'r Rows) -> Option<Row<'r>> {
        let rank_of = |row: &u32| ranks.row(*row as usize);
        if rows.len() < self.count {
            return None;
        }

        if self.ranking == RankingKind::DenseRank {
            rows.sort_by_key(rank_of);
            let mut peers = rows.chunk_by(|one, next| rank_of(one) == rank_of(next));
            return peers.nth(self.count - 1).map(|peers| rank_of(&peers[0]));
        }
        let (_, last, _) = rows.select_nth_unstable_by_key(self.count - 1, |row| (rank_of(row), *row));
        Some(rank_of(last))
    }
}
