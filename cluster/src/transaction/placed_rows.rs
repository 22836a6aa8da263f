//! New rows whose chunks exist, and their union into one write batch for each chunk. The rows of an insert are placed
//! once, and are copied into batches only when it is known who travels with them.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use arrow::array::{RecordBatch, UInt32Array};
use arrow::compute::{concat_batches, take_record_batch};
use arrow::error::ArrowError;
use meridian_proto::catalog::{Chunk, Table};
use meridian_proto::{ChunkId, Rejection, wire};

use super::bundles::TableBatch;
use super::change::ChunkWrite;
use crate::split::RowsByCell;
use crate::view::CatalogView;

/// New rows of a table, with all its columns in their order.
#[derive(Clone)]
pub struct TableRows {
    pub table: Arc<Table>,
    pub rows: RecordBatch,
}

pub(super) struct PlacedRows {
    pub table: Arc<Table>,
    pub rows: RecordBatch,
    /// The chunks in the order of their first rows, each with the numbers of its rows.
    pub chunks: Vec<(Arc<Chunk>, Vec<u32>)>,
}

/// The rows of several inserts for one chunk.
pub(super) struct UnitedBatch {
    pub batch: TableBatch,
    /// The inserts that the rows belong to, in the order of the rows.
    pub members: Vec<wire::MemberRows>,
}

/// The numbers of a chunk's rows among those of all inserts into its table.
struct ChunkSelection {
    chunk: ChunkId,
    numbers: Vec<u32>,
    members: Vec<wire::MemberRows>,
}

impl PlacedRows {
    /// `None` if the view lacks one of the chunks, or has other chunk intervals than the table (R18).
    pub fn try_new(insert: &TableRows, view: &CatalogView) -> Result<Option<Self>, Rejection> {
        let TableRows { table, rows } = insert;
        if view.table(table.id).is_none_or(|newest| table.with_intervals_of(newest).is_some()) {
            return Ok(None);
        }

        let mut chunks = Vec::new();
        for (cell, numbers) in RowsByCell::try_new(table, rows)?.into_numbers(table, rows.num_rows()) {
            let Some(chunk) = view.chunk_at(cell) else { return Ok(None) };
            chunks.push((Arc::clone(chunk), numbers));
        }
        Ok(Some(Self { table: Arc::clone(table), rows: rows.clone(), chunks }))
    }
}

/// One batch for each chunk of the inserts, whose positions are the numbers of members. A batch must have all rows of
/// its chunk: the locks of one transaction would not keep equal keys in two batches apart.
pub(super) fn unite<'a>(
    inserts: impl Iterator<Item = &'a [PlacedRows]>,
    checks_keys: bool,
) -> Result<Vec<UnitedBatch>, Rejection> {
    let mut by_table = BTreeMap::<_, Vec<(u32, &PlacedRows)>>::new();
    for (member, insert) in (0..).zip(inserts) {
        for part in insert {
            by_table.entry((part.table.id, part.table.schema.version)).or_default().push((member, part));
        }
    }

    let mut united = Vec::new();
    for parts in by_table.into_values() {
        unite_table(&parts, checks_keys, &mut united).map_err(|error| Rejection::Protocol(error.to_string()))?;
    }
    Ok(united)
}

/// The keys that a shard must find free before it takes rows of the table (R46).
pub(super) fn keys_to_check(table: &Table) -> Vec<wire::LockedKey> {
    let mut keys = Vec::new();
    for constraint in &table.constraints {
        let Some(key) = constraint.key() else { continue };
        let positions = constraint.columns.iter().filter_map(|column| table.schema.position_of(*column));
        let columns = positions.map(|position| position as u32).collect();
        keys.push(wire::LockedKey { columns, nulls_equal: key.nulls_equal, seed: constraint.oid.into() });
    }
    keys
}

fn unite_table(
    parts: &[(u32, &PlacedRows)],
    checks_keys: bool,
    united: &mut Vec<UnitedBatch>,
) -> Result<(), ArrowError> {
    let first = parts[0].1;
    let all_rows = match parts {
        [_] => first.rows.clone(),
        _ => concat_batches(first.rows.schema_ref(), parts.iter().map(|(_, part)| &part.rows))?,
    };
    let unique_keys = if checks_keys { keys_to_check(&first.table) } else { Vec::new() };

    let selections = select_by_chunk(parts);
    let is_whole = selections.len() == 1;
    for ChunkSelection { chunk, numbers, members } in selections {
        let rows = if is_whole { all_rows.clone() } else { take_record_batch(&all_rows, &UInt32Array::from(numbers))? };
        let batch = TableBatch {
            write: ChunkWrite { chunk, rows, deleted: None },
            schema_version: first.table.schema.version,
            unique_keys: unique_keys.clone(),
        };
        united.push(UnitedBatch { batch, members });
    }
    Ok(())
}

/// The chunks stay in the order of their first rows. In the order of ids, one node would get all commit records.
fn select_by_chunk(parts: &[(u32, &PlacedRows)]) -> Vec<ChunkSelection> {
    let mut selections = Vec::new();
    let mut positions = HashMap::<ChunkId, usize>::new();
    let mut offset = 0;
    for (member, part) in parts {
        for (chunk, numbers) in &part.chunks {
            let position = *positions.entry(chunk.id).or_insert_with(|| {
                selections.push(ChunkSelection { chunk: chunk.id, numbers: Vec::new(), members: Vec::new() });
                selections.len() - 1
            });
            let selection = &mut selections[position];
            selection.numbers.extend(numbers.iter().map(|number| offset + number));
            selection.members.push(wire::MemberRows { member: *member, row_count: numbers.len() as u32 });
        }
        offset += part.rows.num_rows() as u32;
    }
    selections
}
