//! Rows of a log record in which many values are NULL. Only the other values are stored, as light [`columns`], and a
//! column without a value takes one bit. docs/internals/format/shard.md describes the bytes.

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, BooleanArray, RecordBatch, RecordBatchOptions, UInt32Array};
use arrow::buffer::{BooleanBuffer, Buffer, NullBuffer};
use arrow::compute::{filter, take};
use arrow::datatypes::{FieldRef, Schema, SchemaRef};
use meridian_proto::rows::batch_bytes;

use super::columns;
use crate::nulls::{NullColumns, is_all_null};

/// Set in the number of rows, where light columns have none so high.
const MARKER: u32 = 1 << 31;
/// Most rows, and most values with the NULLs in the columns that have any. Decoded NULLs take up to 16 bytes each, so
/// that a damaged count could otherwise exhaust memory.
const ROWS_MAX: usize = 1 << 20;
const CELLS_MAX: usize = 8 << 20;
/// Fewest columns of a sparse batch. A narrower one saves too little for the time of its conversion.
const COLUMNS_MIN: usize = 16;

/// Whether three in four values are NULL, and the batch is within the format's limits.
#[must_use]
pub fn fits(batch: &RecordBatch) -> bool {
    let rows = batch.num_rows();
    if batch.num_columns() < COLUMNS_MIN || !(1..=ROWS_MAX).contains(&rows) {
        return false;
    }

    let nulls: usize = batch.columns().iter().map(|column| column.null_count()).sum();
    4 * nulls >= 3 * rows * batch.num_columns() && rows * count_filled(batch) <= CELLS_MAX
}

/// Number of the columns that have a value.
#[must_use]
pub fn count_filled(batch: &RecordBatch) -> usize {
    batch.columns().iter().filter(|column| !is_all_null(column.as_ref())).count()
}

#[must_use]
pub fn is_marked(bytes: &[u8]) -> bool {
    bytes.first_chunk().is_some_and(|rows| u32::from_le_bytes(*rows) & MARKER != 0)
}

/// Encodes a batch that [`fits`]; `None` if its values are too large.
#[must_use]
pub fn encode(batch: &RecordBatch) -> Option<Vec<u8>> {
    let mut out = (u32::try_from(batch.num_rows()).ok()? | MARKER).to_le_bytes().to_vec();
    let is_filled: BooleanBuffer = batch.columns().iter().map(|column| !is_all_null(column.as_ref())).collect();
    put_bits(&is_filled, &mut out);

    let mut values_bytes = 0;
    for position in is_filled.set_indices() {
        let mut values = Arc::clone(batch.column(position));
        let nulls = values.nulls().filter(|nulls| nulls.null_count() > 0).cloned();
        out.push(nulls.is_some().into());
        if let Some(nulls) = nulls {
            put_bits(nulls.inner(), &mut out);
            values = filter(&values, &BooleanArray::new(nulls.into_inner(), None)).ok()?;
        }

        let values = RecordBatch::try_new(schema_of(&batch.schema_ref().fields()[position]), vec![values]).ok()?;
        values_bytes += batch_bytes(&values);
        if values_bytes > columns::DECODED_BYTES_MAX / 2 {
            return None;
        }

        let values = columns::encode(&values)?;
        out.extend(u32::try_from(values.len()).ok()?.to_le_bytes());
        out.extend(values);
    }
    Some(out)
}

/// Decodes any bytes as rows of the schema. Also returns the bytes of their values in memory.
pub fn decode(mut bytes: &[u8], schema: &SchemaRef) -> Result<(RecordBatch, usize), String> {
    let rows = (take_number(&mut bytes)? & !MARKER) as usize;
    let is_filled = take_bits(&mut bytes, schema.fields().len())?;
    if rows > ROWS_MAX || rows * is_filled.count_set_bits() > CELLS_MAX {
        return Err("the decoded rows would be too large".to_owned());
    }

    let mut nulls = NullColumns::new(rows);
    let mut arrays = Vec::with_capacity(schema.fields().len());
    let mut values_bytes = 0;
    let mut memory_bytes = schema.fields().len() * size_of::<ArrayRef>();
    for (field, is_filled) in schema.fields().iter().zip(&is_filled) {
        if !is_filled {
            arrays.push(nulls.of_type(field.data_type()));
            continue;
        }

        let (column, decoded_bytes) = take_column(&mut bytes, field, rows)?;
        values_bytes += decoded_bytes;
        if values_bytes > columns::DECODED_BYTES_MAX {
            return Err("the decoded rows would be too large".to_owned());
        }
        memory_bytes += column.get_buffer_memory_size();
        arrays.push(column);
    }
    if !bytes.is_empty() {
        return Err("bytes are left over after the last column".to_owned());
    }

    let options = RecordBatchOptions::new().with_row_count(Some(rows));
    let batch = RecordBatch::try_new_with_options(Arc::clone(schema), arrays, &options);
    Ok((batch.map_err(|error| error.to_string())?, memory_bytes + nulls.memory_bytes()))
}

/// A column with its NULLs, and the bytes of its other values.
fn take_column(bytes: &mut &[u8], field: &FieldRef, rows: usize) -> Result<(ArrayRef, usize), String> {
    let is_valid = if take_bytes(bytes, 1)? == [0] { None } else { Some(take_bits(bytes, rows)?) };
    let length = take_number(bytes)? as usize;
    let (values, decoded_bytes) = columns::decode(take_bytes(bytes, length)?, &schema_of(field))?;
    if values.num_rows() != is_valid.as_ref().map_or(rows, BooleanBuffer::count_set_bits) {
        return Err(format!("column {} has another number of values than its bitmap", field.name()));
    }

    let Some(is_valid) = is_valid else { return Ok((Arc::clone(values.column(0)), decoded_bytes)) };
    let mut sources = vec![0; rows];
    for (source, row) in (0..).zip(is_valid.set_indices()) {
        sources[row] = source;
    }
    let sources = UInt32Array::new(sources.into(), Some(NullBuffer::new(is_valid)));
    Ok((take(values.column(0), &sources, None).map_err(|error| error.to_string())?, decoded_bytes))
}

fn schema_of(field: &FieldRef) -> SchemaRef {
    Arc::new(Schema::new([Arc::clone(field)]))
}

fn put_bits(bits: &BooleanBuffer, out: &mut Vec<u8>) {
    out.extend_from_slice(&bits.sliced()[..bits.len().div_ceil(8)]);
}

fn take_bits(bytes: &mut &[u8], count: usize) -> Result<BooleanBuffer, String> {
    Ok(BooleanBuffer::new(Buffer::from(take_bytes(bytes, count.div_ceil(8))?), 0, count))
}

fn take_number(bytes: &mut &[u8]) -> Result<u32, String> {
    Ok(u32::from_le_bytes(take_bytes(bytes, 4)?.try_into().expect("four bytes were taken")))
}

fn take_bytes<'a>(bytes: &mut &'a [u8], count: usize) -> Result<&'a [u8], String> {
    bytes.split_off(..count).ok_or_else(|| "the columns end early".to_owned())
}

#[cfg(test)]
mod tests {
    use arrow::array::{Decimal128Array, Float64Array, Int64Array, ListArray, StringArray};
    use arrow::datatypes::Int64Type;

    use super::*;

    /// Six types in five densities: from a value in each row to none.
    fn batch(rows: usize) -> RecordBatch {
        let mut columns: Vec<ArrayRef> = Vec::new();
        for step in [1, 7, 20, 64, 0] {
            let number = |row: i64| (step > 0 && row % step == step / 2).then_some(row * 37 - 500);
            let numbers = || (0..rows as i64).map(number);
            let lists = numbers().map(|n| n.map(|n| [Some(n), None]));
            columns.extend::<[ArrayRef; 6]>([
                Arc::new(numbers().collect::<Int64Array>()),
                Arc::new(numbers().map(|n| n.map(|n| n as f64 / 8.0)).collect::<Float64Array>()),
                Arc::new(numbers().map(|n| n.map(|n| "é".repeat(n.rem_euclid(3) as usize))).collect::<StringArray>()),
                Arc::new(numbers().map(|n| n.map(|n| n % 2 == 0)).collect::<BooleanArray>()),
                Arc::new(numbers().map(|n| n.map(i128::from)).collect::<Decimal128Array>()),
                Arc::new(ListArray::from_iter_primitive::<Int64Type, _, _>(lists)),
            ]);
        }
        RecordBatch::try_from_iter_with_nullable(columns.into_iter().map(|column| ("column", column, true))).unwrap()
    }

    #[test]
    fn every_value_is_read_back() {
        for (offset, rows) in [(0, 1), (3, 1), (0, 8), (5, 70), (16, 1500)] {
            let batch = batch(offset + rows + 9).slice(offset, rows);
            let bytes = encode(&batch).unwrap();
            assert!(is_marked(&bytes) && !is_marked(&columns::encode(&batch).unwrap()));
            assert_eq!(decode(&bytes, batch.schema_ref()).unwrap().0, batch, "{rows} rows from {offset} on");
        }
    }

    #[test]
    fn the_bytes_of_the_format_keep_their_meaning() {
        let columns: [ArrayRef; 3] = [
            Arc::new(Int64Array::from(vec![5, 5, 5])),
            Arc::new(StringArray::new_null(3)),
            Arc::new(Int64Array::from(vec![Some(9), None, Some(7)])),
        ];
        let batch = RecordBatch::try_from_iter(columns.map(|column| ("column", column))).unwrap();
        let bytes = [
            &[3, 0, 0, 0x80, 0b101][..],
            &[0, 14, 0, 0, 0, 3, 0, 0, 0, 0, 5, 0, 0, 0, 0, 0, 0, 0, 0],
            &[1, 0b101, 16, 0, 0, 0, 2, 0, 0, 0, 0, 7, 0, 0, 0, 0, 0, 0, 0, 1, 2, 0],
        ];
        assert_eq!(decode(&bytes.concat(), batch.schema_ref()).unwrap().0, batch);
        assert_eq!(encode(&batch).unwrap(), bytes.concat());
    }

    #[test]
    fn damaged_bytes_give_valid_rows_or_an_error() {
        let batch = batch(12);
        let bytes = encode(&batch).unwrap();
        for at in 0..bytes.len() {
            let mut damaged = bytes.clone();
            damaged[at] ^= 1 << (at % 8);
            for (rows, _) in [&damaged, &bytes[..at]].into_iter().flat_map(|bytes| decode(bytes, batch.schema_ref())) {
                rows.columns().iter().for_each(|column| column.to_data().validate_full().unwrap());
            }
        }
    }
}
