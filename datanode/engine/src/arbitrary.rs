//! Entry points for arbitrary bytes, one for everything that the engine reads from a disk. Each function accepts any
//! bytes: the result must be a value or an error, within the memory that is stated. The fuzz targets (`fuzz/`) call
//! them, and so do the tests that replay their corpora.

pub use crate::segment::{
    decode_arbitrary, footer_arbitrary, round_trip_arbitrary, segment_arbitrary, series_blocks_arbitrary,
};
pub use crate::shard::{log_arbitrary, manifest_arbitrary};

use std::sync::Arc;

use arrow::array::Array;
use arrow::datatypes::{DataType, Field, Schema, SchemaRef, TimeUnit};
use bytes::Bytes;
use meridian_proto::release::ClusterVersion;
use meridian_proto::rows::{decode_rows, encode_rows};

use crate::record::{AddedRows, columns, sparse};

/// Decodes the bytes as rows of the wire and the log. Decoded rows must be valid, and the same after another round
/// trip.
pub fn rows_arbitrary(bytes: &[u8]) {
    let schema = rows_schema();
    let decode = if sparse::is_marked(bytes) { sparse::decode } else { columns::decode };
    let light = || decode(bytes, &schema).map(|(batch, _)| batch);
    let Ok(batch) = decode_rows(&Bytes::copy_from_slice(bytes), &schema).or_else(|_| light()) else { return };
    for column in batch.columns() {
        column.to_data().validate_full().expect("what decodes is sound");
    }
    let again = encode_rows(&batch).expect("what decodes is encoded");
    let added = AddedRows::encode(&batch, &again, None, ClusterVersion::CURRENT);
    let (again, _) = added.decode(&schema).expect("what was encoded decodes");
    assert!(batch.columns().iter().zip(again.columns()).all(|(a, b)| a.to_data() == b.to_data()), "{batch:?}");
}

/// Schema of these rows: one column for each memory layout of Arrow.
pub fn rows_schema() -> SchemaRef {
    let item = Arc::new(Field::new("item", DataType::Int32, true));
    Arc::new(Schema::new(vec![
        Field::new("time", DataType::Timestamp(TimeUnit::Microsecond, Some("UTC".into())), false),
        Field::new("host", DataType::Utf8, true),
        Field::new("value", DataType::Float64, true),
        Field::new("is_up", DataType::Boolean, true),
        Field::new("list", DataType::List(item), true),
    ]))
}
