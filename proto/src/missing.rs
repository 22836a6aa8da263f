//! The missing value of a column: its value in the rows that were stored before the column was added. It never changes
//! while the column has its id, since the hashes of rows depend on it (R19).

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, RecordBatch, UInt32Array};
use arrow::compute::take;
use arrow::datatypes::Schema;
use arrow::error::ArrowError;
use bytes::Bytes;

use crate::rows::{batch_bytes, decode_rows, encode_rows};
use crate::types::SqlType;

/// Size of a missing value. A reader repeats it for a whole row group: 64 Ki rows x 1 KiB = 64 MiB.
const VALUE_BYTES_MAX: usize = 1 << 10;

/// A value other than NULL.
#[derive(Clone, Debug)]
pub struct MissingValue(Arc<Forms>);

#[derive(Debug)]
struct Forms {
    array: ArrayRef,
    encoded: Bytes,
}

impl MissingValue {
    /// The first value of an array. `None` if it is NULL, too long, or not of this type.
    #[must_use]
    pub fn of_array(values: &ArrayRef, sql_type: &SqlType) -> Option<Self> {
        let row = RecordBatch::try_new(schema_of(sql_type), vec![repeat_first(values, 1).ok()?]).ok()?;
        Self::decode(&encode_rows(&row).ok()?, sql_type).filter(|_| batch_bytes(&row) <= VALUE_BYTES_MAX)
    }

    /// Reads the bytes of [`Self::encoded`]. `None` unless they are one value of this type.
    #[must_use]
    pub fn decode(bytes: &[u8], sql_type: &SqlType) -> Option<Self> {
        let encoded = Bytes::copy_from_slice(bytes);
        let array = Arc::clone(decode_rows(&encoded, &schema_of(sql_type)).ok()?.column(0));
        (array.len() == 1).then(|| Self(Arc::new(Forms { array, encoded })))
    }

    /// One row of one column, in the format of [`crate::rows`].
    #[must_use]
    pub fn encoded(&self) -> &[u8] {
        &self.0.encoded
    }

    /// The value as an array of one row.
    #[must_use]
    pub fn array(&self) -> &ArrayRef {
        &self.0.array
    }

    pub fn repeat(&self, rows: usize) -> Result<ArrayRef, ArrowError> {
        repeat_first(self.array(), rows)
    }
}

impl PartialEq for MissingValue {
    fn eq(&self, other: &Self) -> bool {
        self.encoded() == other.encoded()
    }
}

impl Eq for MissingValue {}

fn schema_of(sql_type: &SqlType) -> Arc<Schema> {
    Arc::new(Schema::new(vec![sql_type.field("missing", false)]))
}

fn repeat_first(values: &ArrayRef, rows: usize) -> Result<ArrayRef, ArrowError> {
    take(values, &UInt32Array::from(vec![0; rows]), None)
}
