//! Finds the rows of a row group that have sought keys: their series by a directory, their series blocks by time, and
//! only then by the decoded columns.

use std::rc::Rc;

use meridian_proto::ColumnId;
use meridian_proto::row_hash::numbers_of_times;
use meridian_proto::schema::Column;

use super::key_directory::{KeyDirectory, SeriesRows};
use super::ranges::RowRanges;
use super::row_group::{LoadedColumns, RowGroupScan};
use crate::disk::DiskFile;
use crate::error::{EngineError, flaw};
use crate::keys::{SoughtKeys, fingerprints, has_time_within};
use crate::pace::breathe;
use crate::segment::SeriesBlocks;

/// A search that has to hash more than one in so many rows hashes all, and caches the directory for the next search.
const DIRECTORY_FROM_ONE_IN: usize = 8;
/// Rows that are hashed without a pause: some 200 us.
const STEP_ROWS: usize = 4096;

impl<F: DiskFile> RowGroupScan<'_, F> {
    /// The rows with one of the keys, visible or not, ascending. `decoded` counts the rows of each read.
    pub(crate) async fn rows_with_keys(&self, keys: &SoughtKeys, decoded: &mut u64) -> Result<Vec<usize>, EngineError> {
        let series = keys.series_parts();
        let first = self.directory_parts(keys, &series);
        let mut rows = self.rows_by_directory(keys, &first, decoded).await?;
        if first != series && rows.count() * DIRECTORY_FROM_ONE_IN > self.row_count() {
            rows = self.rows_by_directory(keys, &series, decoded).await?;
        }
        if rows.is_empty() {
            return Ok(Vec::new());
        }
        let found = rows.rows().zip(self.read_fingerprints(&keys.columns, &rows, decoded).await?);
        Ok(found.filter(|(_, fingerprint)| keys.fingerprints.contains(fingerprint)).map(|(row, _)| row).collect())
    }

    /// The parts of the key whose directory is at hand, or pays at once.
    fn directory_parts(&self, keys: &SoughtKeys, series: &[usize]) -> Vec<usize> {
        let segment_by = self.reader.segment_by();
        let sorted: Vec<usize> =
            series.iter().copied().filter(|part| segment_by.contains(&keys.columns[*part].id)).collect();
        // Times rule out no row group that is sorted by other series, such as by the tags of which the key has a hash.
        let is_sorted_otherwise = sorted.is_empty() && !segment_by.is_empty();
        if is_sorted_otherwise || self.cache.keys(self.reader, self.row_group, &ids_of(keys, series)).is_some() {
            return series.to_vec();
        }
        sorted
    }

    /// The rows that agree with a key in these parts and in the time.
    async fn rows_by_directory(
        &self,
        keys: &SoughtKeys,
        parts: &[usize],
        decoded: &mut u64,
    ) -> Result<RowRanges, EngineError> {
        let sought = keys.by_series(parts).map_err(flaw)?;
        let mut found = self.key_directory(keys, parts, decoded).await?.find(&sought);
        let ranges = |found: &[SeriesRows<'_>]| found.iter().map(|(rows, _)| rows.clone()).collect::<RowRanges>();
        let Some(time) = keys.time_part.map(|part| &keys.columns[part]).filter(|_| !found.is_empty()) else {
            return Ok(ranges(&found));
        };
        if self.reader.time_column() == Some(time.id)
            && let Some(blocks) = self.reader.series_blocks(self.row_group).await?
        {
            found = found.into_iter().flat_map(|series| blocks_in_time(&blocks, series)).collect();
        }
        let rows = ranges(&found);
        if rows.is_empty() {
            return Ok(rows);
        }
        *decoded += rows.count() as u64;
        let read =
            self.reader.read_columns(self.row_group, std::slice::from_ref(time), rows.as_slice(), &breathe).await?;
        let stored = numbers_of_times(&read.arrays[0]).map_err(flaw)?;
        let (mut stored, mut matching) = (stored.values().iter(), RowRanges::default());
        for (rows, times) in found {
            let hits = rows.zip(&mut stored).filter(|(_, time)| times.binary_search(time).is_ok());
            hits.for_each(|(row, _)| matching.push(row..row + 1));
        }
        Ok(matching)
    }

    async fn key_directory(
        &self,
        keys: &SoughtKeys,
        parts: &[usize],
        decoded: &mut u64,
    ) -> Result<Rc<KeyDirectory>, EngineError> {
        let (ids, rows) = (ids_of(keys, parts), self.row_count());
        if parts.is_empty() {
            return Ok(Rc::new(KeyDirectory::new(ids, &fingerprints([], 1).map_err(flaw)?, |_| 0, rows)));
        }
        if let Some(cached) = self.cache.keys(self.reader, self.row_group, &ids) {
            return Ok(cached);
        }
        let columns: Vec<Column> = parts.iter().map(|part| keys.columns[*part].clone()).collect();
        let segment_by = self.segment_by().unwrap_or_default();
        let places: Option<Vec<usize>> =
            ids.iter().map(|id| segment_by.iter().position(|column| column.id == *id)).collect();
        let directory = Rc::new(match places {
            Some(places) => {
                let runs = self.runs(&mut LoadedColumns::default()).await?;
                *decoded += runs.len() as u64;
                let typed = places.iter().zip(&columns).map(|(place, column)| (runs.keys(*place), &column.sql_type));
                KeyDirectory::new(
                    ids,
                    &fingerprints(typed, runs.len()).map_err(flaw)?,
                    |run| runs.range(run).start,
                    rows,
                )
            }
            None => {
                let of_rows = self.read_fingerprints(&columns, &RowRanges::all(rows), decoded).await?;
                KeyDirectory::new(ids, &of_rows, |row| row, rows)
            }
        });
        self.cache.put_keys(self.reader, self.row_group, &directory);
        Ok(directory)
    }

    async fn read_fingerprints(
        &self,
        columns: &[Column],
        rows: &RowRanges,
        decoded: &mut u64,
    ) -> Result<Vec<u64>, EngineError> {
        let read = self.reader.read_columns(self.row_group, columns, rows.as_slice(), &breathe).await?;
        let count = rows.count();
        *decoded += count as u64;
        let mut all = Vec::with_capacity(count);
        for start in (0..count).step_by(STEP_ROWS) {
            let length = STEP_ROWS.min(count - start);
            let step: Vec<_> = read.arrays.iter().map(|values| values.slice(start, length)).collect();
            all.extend(
                fingerprints(step.iter().zip(columns.iter().map(|column| &column.sql_type)), length).map_err(flaw)?,
            );
            breathe().await;
        }
        Ok(all)
    }
}

fn ids_of(keys: &SoughtKeys, parts: &[usize]) -> Vec<ColumnId> {
    parts.iter().map(|part| keys.columns[*part].id).collect()
}

/// The rows of a series within the blocks whose buckets have a sought time.
fn blocks_in_time<'a>(blocks: &SeriesBlocks, (rows, times): SeriesRows<'a>) -> impl Iterator<Item = SeriesRows<'a>> {
    let first = blocks.starts.partition_point(|start| *start as usize <= rows.start) - 1;
    let end = blocks.starts.partition_point(|start| (*start as usize) < rows.end);
    (first..end).filter_map(move |block| {
        let (bucket, within) = (blocks.buckets[block], blocks.rows_of(block));
        has_time_within(times, (bucket, bucket.saturating_add(blocks.width_us - 1)))
            .then(|| (within.start.max(rows.start)..within.end.min(rows.end), times))
    })
}
