//! Inserts that end their transaction. One that is its whole transaction may join a group (R50), and may have the
//! shards lock and check its keys in the call that writes its rows (R46).

use std::sync::Arc;
use std::time::Instant;

use arrow::array::RecordBatch;
use arrow::compute::concat_batches;
use meridian_proto::Rejection;
use meridian_proto::catalog::Table;
use meridian_proto::key_hash::key_hashes;
use meridian_proto::rows::batch_bytes;

use super::bundles::TableBatch;
use super::change::ChunkWrite;
use super::placed_rows::{PlacedRows, TableRows, keys_to_check, unite};
use super::{CommitError, StatementStamp, Transaction};
use crate::view::CatalogView;

impl Transaction {
    /// Takes the transaction's last rows, and may commit them already. [`Self::commit`] must follow.
    pub async fn finish_insert(
        &mut self,
        table: &Arc<Table>,
        rows: RecordBatch,
        stamp: StatementStamp,
    ) -> Result<u64, Rejection> {
        let row_count = rows.num_rows() as u64;
        self.finish_inserts(&[TableRows { table: Arc::clone(table), rows }], false, stamp).await?;
        Ok(row_count)
    }

    /// Writes and commits the only rows of a new transaction. Returns false if it was aborted, since a key may be
    /// locked or taken. All keys of the tables must be plain, and the cluster must have version 2.
    pub async fn commit_inserts(mut self, inserts: &[TableRows], stamp: StatementStamp) -> Result<bool, Rejection> {
        let written = self.finish_inserts(inserts, true, stamp).await;
        if written.is_ok() && self.finish_if_committed().await.is_some() {
            return Ok(true);
        }
        Box::pin(self.end_inserts(inserts, written)).await
    }

    /// The rest of [`Self::commit_inserts`], unless a group or one phase has committed the rows.
    async fn end_inserts(self, inserts: &[TableRows], written: Result<(), Rejection>) -> Result<bool, Rejection> {
        let inner = Arc::clone(&self.inner);
        let is_committed = match written {
            Ok(()) => match self.commit().await {
                Err(CommitError::Aborted(Rejection::Aborted(_))) => false,
                committed => committed.map(|_| true)?,
            },
            Err(Rejection::Aborted(_)) => {
                Box::pin(self.abort()).await;
                false
            }
            Err(rejection) => return Err(rejection),
        };

        if !is_committed && let Some(sender) = identify_sender(inserts) {
            inner.queues.repeating_senders().add(sender, Instant::now());
        }
        Ok(is_committed)
    }

    async fn finish_inserts(
        &mut self,
        inserts: &[TableRows],
        checks_keys: bool,
        stamp: StatementStamp,
    ) -> Result<(), Rejection> {
        self.check_failed()?;
        let inserts = merge_by_table(inserts)?;
        if inserts.is_empty() {
            return Ok(());
        }

        let bytes = inserts.iter().map(|insert| batch_bytes(&insert.rows)).sum();
        for TableRows { table, rows } in &inserts {
            self.new_cells.entry(table.id).and_modify(|cells| cells.row_count += rows.num_rows());
        }

        let view = self.inner.cluster.catalog.current();
        let Some(parts) = place_rows(&inserts, &view, stamp)? else {
            // New chunks count against the limit of their own statement.
            let batches = Box::pin(self.locate_inserts(&inserts, checks_keys, stamp)).await?;
            return Box::pin(self.write_last(batches, bytes, stamp)).await;
        };

        for TableRows { table, rows } in &inserts {
            self.inner.count_load(table, rows, &view, None).await;
        }

        if self.may_join_group(&inserts, checks_keys) {
            let grouped = self.commit_in_group(&parts, bytes, &view, stamp).await;
            if let Some(commit) = grouped.inspect_err(|rejection| self.failed = Some(rejection.clone()))? {
                self.core.committed_at_once(commit);
                return Ok(());
            }
        }

        let batches = unite(std::iter::once(&*parts), checks_keys)?.into_iter().map(|united| united.batch).collect();
        Box::pin(self.write_last(batches, bytes, stamp)).await
    }

    /// Splits the rows by chunk. Missing chunks are allocated.
    async fn locate_inserts(
        &mut self,
        inserts: &[TableRows],
        checks_keys: bool,
        stamp: StatementStamp,
    ) -> Result<Vec<TableBatch>, Rejection> {
        let mut batches = Vec::new();
        for TableRows { table, rows } in inserts {
            let unique_keys = if checks_keys { keys_to_check(table) } else { Vec::new() };
            for write in ChunkWrite::inserts(self.locate_new(table, rows, stamp.version).await?) {
                let schema_version = table.schema.version;
                batches.push(TableBatch { write, schema_version, unique_keys: unique_keys.clone() });
            }
        }
        Ok(batches)
    }

    fn may_join_group(&self, inserts: &[TableRows], checks_keys: bool) -> bool {
        if self.core.has_writes() || !self.held.is_empty() {
            return false;
        }
        if !checks_keys {
            // A group checks all keys, and this caller expects no such rejection.
            return inserts.iter().all(|insert| keys_to_check(&insert.table).is_empty());
        }

        if self.inner.queues.repeating_senders().is_empty() {
            return true;
        }
        let sender = identify_sender(inserts);
        sender.is_none_or(|sender| !self.inner.queues.repeating_senders().contains(&sender, Instant::now()))
    }
}

/// `None` unless the view has all chunks of the rows.
fn place_rows(
    inserts: &[TableRows],
    view: &CatalogView,
    stamp: StatementStamp,
) -> Result<Option<Arc<[PlacedRows]>>, Rejection> {
    if view.version() < stamp.version {
        return Ok(None);
    }
    inserts.iter().map(|insert| PlacedRows::try_new(insert, view)).collect()
}

/// One batch for each table that gets rows.
fn merge_by_table(inserts: &[TableRows]) -> Result<Vec<TableRows>, Rejection> {
    let mut merged = Vec::<TableRows>::with_capacity(inserts.len());
    for insert in inserts.iter().filter(|insert| insert.rows.num_rows() > 0) {
        if merged.iter().any(|earlier| earlier.table.id == insert.table.id) {
            continue;
        }

        let of_table = inserts.iter().filter(|other| other.table.id == insert.table.id);
        let batches: Vec<&RecordBatch> = of_table.map(|other| &other.rows).collect();
        let rows = match batches[..] {
            [only] => only.clone(),
            _ => concat_batches(insert.rows.schema_ref(), batches)
                .map_err(|error| Rejection::Protocol(error.to_string()))?,
        };
        merged.push(TableRows { table: Arc::clone(&insert.table), rows });
    }
    Ok(merged)
}

/// The hash of the first row's series: its first key without the time. Sessions would not tell senders apart, since
/// those of HTTP serve one request. `None` if no table has such a key.
fn identify_sender(inserts: &[TableRows]) -> Option<u128> {
    inserts.iter().filter(|insert| insert.rows.num_rows() > 0).find_map(|TableRows { table, rows }| {
        let time = table.schema.position_of(table.hypertable()?.time_column)?;
        let key = keys_to_check(table).into_iter().next()?;

        let mut series = Vec::new();
        for position in key.columns.iter().map(|position| *position as usize).filter(|position| *position != time) {
            series.push((rows.column(position).slice(0, 1), &table.schema.columns[position].sql_type));
        }
        if series.is_empty() {
            return None;
        }
        key_hashes(&series, true, key.seed).ok()?[0]
    })
}
