//! SKIP LOCKED. A queue may hold millions of rows, of which its consumer wants the first free ones. So the query gets a
//! limit, and runs again with a higher one if too many of its rows were locked.

use std::collections::HashMap;

use arrow::array::{ArrayRef, BooleanArray, RecordBatch};
use arrow::compute::{concat_batches, filter_record_batch};
use arrow::row::{Row, RowConverter, Rows, SortField};
use meridian_planner_base::error::SqlError;
use meridian_planner_binder::query_places::QueryVariant;
use meridian_planner_binder::registry::Volatility;
use meridian_planner_binder::statement::BoundLock;
use meridian_proto::Ts;

use super::{LockedResult, RowWindow};
use crate::executors::executor::WriteExecutor;
use crate::executors::write_context::WriteContext;
use crate::statement_snapshot::StatementSnapshot;

/// The first read has these many rows for each wanted one, since other consumers take as many each.
const ROWS_PER_WANTED_ROW: usize = 4;
/// Further rows of the first read. So few cost hardly more than a single one.
const SPARE_ROWS: usize = 28;
/// Factor between the limits of two reads. Each of them may scan the whole table.
const GROWTH: usize = 16;
/// Highest limit of a read. A sort with a limit cannot spill.
const LIMIT_MAX: usize = 1 << 17;

/// The rows that a query has locked so far.
struct FreeRows {
    batches: Vec<RecordBatch>,
    missing_count: usize,
    seen_at: Ts,
}

impl WriteExecutor<'_> {
    /// Locks the first rows that no other transaction has locked, and returns those within the window.
    pub(super) async fn lock_free_rows(
        &mut self,
        query: &BoundLock,
        window: RowWindow,
        snapshot: &StatementSnapshot,
        context: &WriteContext<'_>,
    ) -> Result<LockedResult, SqlError> {
        let mut free = FreeRows { batches: Vec::new(), missing_count: window.end(), seen_at: snapshot.ts };
        let mut tried = Vec::new();
        let mut variant = pick_first_read(query, window);

        let last_read = loop {
            let read = self.read_candidates(query, variant, snapshot, context).await?;
            let untried = without_tried(query, &read.rows, &tried)?;
            self.lock_first_free(query, &untried, &mut free, snapshot, context).await?;

            match variant {
                QueryVariant::FirstRows(limit) if free.missing_count > 0 && read.rows.num_rows() == limit => {
                    variant = limited_to(limit * GROWTH);
                    tried.push(untried);
                }
                _ => break read,
            }
        };

        let rows = concat_batches(last_read.rows.schema_ref(), &free.batches)?;
        let skipped_count = window.offset.min(rows.num_rows());
        let rows = rows.slice(skipped_count, rows.num_rows() - skipped_count);
        Ok(LockedResult { rows, seen_at: free.seen_at, ..last_read })
    }

    /// One request asks for several rows, but never for more than are missing. If it fails, those rows are tried again
    /// in smaller requests, so no lock stays behind that single requests would not have taken.
    async fn lock_first_free(
        &mut self,
        query: &BoundLock,
        rows: &RecordBatch,
        free: &mut FreeRows,
        snapshot: &StatementSnapshot,
        context: &WriteContext<'_>,
    ) -> Result<(), SqlError> {
        let mut start = 0;
        let mut length = usize::MAX;
        while start < rows.num_rows() && free.missing_count > 0 {
            length = length.min(free.missing_count).min(rows.num_rows() - start);
            let asked = rows.slice(start, length);
            let locked = match self.lock_result_rows(query, &asked, &mut free.seen_at, snapshot, context).await {
                Ok(locked) => locked.ok(),
                Err(error) if error.is_conflict() && !self.host.keeps_snapshot() => None,
                Err(error) => return Err(error),
            };

            if let Some(locked) = locked {
                free.missing_count -= locked.num_rows();
                free.batches.push(locked);
                start += length;
                length *= 2;
            } else if length == 1 {
                start += 1;
            } else {
                length = 1;
            }
        }
        Ok(())
    }
}

pub(super) fn pick_first_read(query: &BoundLock, window: RowWindow) -> QueryVariant {
    if !query.may_run_again() {
        return QueryVariant::Whole;
    }
    limited_to(window.end().saturating_mul(ROWS_PER_WANTED_ROW).saturating_add(SPARE_ROWS))
}

fn limited_to(limit: usize) -> QueryVariant {
    if limit <= LIMIT_MAX { QueryVariant::FirstRows(limit) } else { QueryVariant::Whole }
}

/// The rows that no earlier read has had. Rows that are tied in the order may change their places between two reads,
/// so they are told by their values. Each tried row answers for one equal row.
fn without_tried(query: &BoundLock, rows: &RecordBatch, tried: &[RecordBatch]) -> Result<RecordBatch, SqlError> {
    if tried.is_empty() {
        return Ok(rows.clone());
    }

    let is_repeatable = |position: &usize| query.rows.query.targets[*position].volatility() < Volatility::Volatile;
    let positions: Vec<usize> = (0..rows.num_columns()).filter(is_repeatable).collect();
    let fields = positions.iter().map(|position| SortField::new(rows.column(*position).data_type().clone()));
    let converter = RowConverter::new(fields.collect())?;
    let values_of = |batch: &RecordBatch| -> Result<Rows, SqlError> {
        let columns: Vec<ArrayRef> = batch.project(&positions)?.columns().to_vec();
        Ok(converter.convert_columns(&columns)?)
    };

    let tried = values_of(&concat_batches(rows.schema_ref(), tried)?)?;
    let offered = values_of(rows)?;
    let mut counts: HashMap<Row<'_>, usize> = HashMap::new();
    for row in &tried {
        *counts.entry(row).or_default() += 1;
    }

    let mut is_new = Vec::with_capacity(rows.num_rows());
    for row in &offered {
        let count = counts.entry(row).or_default();
        is_new.push(*count == 0);
        *count = count.saturating_sub(1);
    }
    Ok(filter_record_batch(rows, &BooleanArray::from(is_new))?)
}
