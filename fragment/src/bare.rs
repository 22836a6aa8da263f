//! A bare scan as bytes: a leaf without operators. Every release reads this form, so it has no message of DataFusion,
//! and its fields never change (R43).

use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::datatypes::{DataType, Field, Schema, SchemaRef};
use arrow::ipc::convert::{IpcSchemaEncoder, try_fb_to_schema};
use arrow::ipc::root_as_schema;
use arrow::ipc::writer::DictionaryTracker;
use bytes::Bytes;
use datafusion::common::{Result, plan_datafusion_err, plan_err};
use datafusion::physical_plan::ExecutionPlan;
use datafusion::scalar::ScalarValue;
use meridian_proto::rows::{decode_rows, encode_rows};
use meridian_proto::{SchemaVersion, TableId};
use prost::Message;

use crate::bound::ScanBound;
use crate::leaf::ChunkScanExec;
use crate::scan_strategy::{ScanStrategy, SortColumn};

/// The fragment version of a bare scan.
pub const BARE_VERSION: u32 = 0;

#[derive(Clone, PartialEq, Message)]
struct BareScan {
    #[prost(uint32, tag = "1")]
    table: u32,
    #[prost(uint32, tag = "2")]
    schema_version: u32,
    /// The table's schema, as in Arrow's IPC format.
    #[prost(bytes = "vec", tag = "3")]
    schema: Vec<u8>,
    #[prost(uint64, repeated, tag = "4")]
    projection: Vec<u64>,
    #[prost(message, repeated, tag = "5")]
    bounds: Vec<BareBound>,
    #[prost(message, repeated, tag = "6")]
    order: Vec<BareSort>,
}

#[derive(Clone, PartialEq, Message)]
struct BareBound {
    #[prost(uint64, tag = "1")]
    column: u64,
    /// Two rows of one column: the least and the greatest value, or NULL for an open end.
    #[prost(bytes = "bytes", tag = "2")]
    ends: Bytes,
}

#[derive(Clone, Copy, PartialEq, Message)]
struct BareSort {
    #[prost(uint64, tag = "1")]
    column: u64,
    #[prost(bool, tag = "2")]
    descending: bool,
    #[prost(bool, tag = "3")]
    nulls_first: bool,
}

/// Encodes a plan that is only a leaf of all rows, sorted or not. `None` for any other plan.
pub fn encode_bare(plan: &Arc<dyn ExecutionPlan>) -> Result<Option<Vec<u8>>> {
    let Some(leaf) = plan.downcast_ref::<ChunkScanExec>() else { return Ok(None) };
    let order = match leaf.strategy() {
        ScanStrategy::Rows => &[],
        ScanStrategy::Sorted(order) => order.as_slice(),
        ScanStrategy::Series(_) | ScanStrategy::Facts(_) | ScanStrategy::Buckets(_) => return Ok(None),
    };
    let sort =
        |by: &SortColumn| BareSort { column: by.column as u64, descending: by.descending, nulls_first: by.nulls_first };
    let mut dictionaries = DictionaryTracker::new(false);
    let schema = IpcSchemaEncoder::new().with_dictionary_tracker(&mut dictionaries).schema_to_fb(leaf.table_schema());
    let scan = BareScan {
        table: leaf.table().0,
        schema_version: leaf.schema_version().0,
        schema: schema.finished_data().to_vec(),
        projection: leaf.projection().iter().map(|column| *column as u64).collect(),
        bounds: leaf.bounds().iter().map(|bound| encode_bound(bound, leaf.table_schema())).collect::<Result<_>>()?,
        order: order.iter().map(sort).collect(),
    };
    Ok(Some(scan.encode_to_vec()))
}

/// Decodes a bare scan. The bytes may be anything.
pub fn decode_bare(bytes: &[u8]) -> Result<Arc<dyn ExecutionPlan>> {
    let scan = BareScan::decode(bytes).map_err(|error| plan_datafusion_err!("the scan cannot be decoded: {error}"))?;
    let schema = root_as_schema(&scan.schema).map_err(|error| plan_datafusion_err!("a scan has no schema: {error}"))?;
    let schema = Arc::new(try_fb_to_schema(schema)?);
    let bounds = scan.bounds.iter().map(|bound| decode_bound(bound, &schema)).collect::<Result<_>>()?;
    let projection = scan.projection.iter().map(|column| position(*column)).collect();
    let version = SchemaVersion(scan.schema_version);
    let leaf = ChunkScanExec::try_new(TableId(scan.table), version, schema, projection, bounds)?;
    let sort = |by: &BareSort| SortColumn {
        column: position(by.column),
        descending: by.descending,
        nulls_first: by.nulls_first,
    };
    let strategy = if scan.order.is_empty() {
        ScanStrategy::Rows
    } else {
        ScanStrategy::Sorted(scan.order.iter().map(sort).collect())
    };
    Ok(Arc::new(leaf.with_strategy(strategy)?))
}

fn encode_bound(bound: &ScanBound, table: &Schema) -> Result<BareBound> {
    let data_type = table.field(bound.column).data_type();
    let end = |end: &Option<ScalarValue>| end.clone().map_or_else(|| ScalarValue::try_from(data_type), Ok);
    let ends = ScalarValue::iter_to_array([end(&bound.min)?, end(&bound.max)?])?;
    let ends = encode_rows(&RecordBatch::try_new(schema_of_ends(data_type), vec![ends])?);
    Ok(BareBound { column: bound.column as u64, ends: ends.map_err(|error| plan_datafusion_err!("{error}"))? })
}

fn decode_bound(bound: &BareBound, table: &Schema) -> Result<ScanBound> {
    let column = position(bound.column);
    let Some(field) = table.fields().get(column) else { return plan_err!("a scan bounds the unknown column {column}") };
    let ends = decode_rows(&bound.ends, &schema_of_ends(field.data_type()));
    let ends = ends.map_err(|error| plan_datafusion_err!("{error}"))?;
    if ends.num_rows() != 2 {
        return plan_err!("a bound has two ends");
    }
    let end = |row| ScalarValue::try_from_array(ends.column(0), row).map(|end| (!end.is_null()).then_some(end));
    Ok(ScanBound { column, min: end(0)?, max: end(1)? })
}

fn schema_of_ends(data_type: &DataType) -> SchemaRef {
    Arc::new(Schema::new(vec![Field::new("end", data_type.clone(), true)]))
}

/// A position beyond `usize` stays one that no table has.
fn position(column: u64) -> usize {
    usize::try_from(column).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bare_scan_keeps_its_columns_bounds_and_order() {
        let fields = vec![Field::new("a", DataType::Int64, false), Field::new("b", DataType::Utf8, true)];
        let bounds = vec![
            ScanBound { column: 0, min: None, max: Some(ScalarValue::from(7_i64)) },
            ScanBound { column: 1, min: Some(ScalarValue::from("")), max: Some(ScalarValue::from("")) },
        ];
        let leaf = ChunkScanExec::try_new(TableId(9), SchemaVersion(2), Arc::new(Schema::new(fields)), vec![1], bounds);
        let order = vec![SortColumn { column: 1, descending: true, nulls_first: false }];
        let plan: Arc<dyn ExecutionPlan> = Arc::new(leaf.unwrap().with_strategy(ScanStrategy::Sorted(order)).unwrap());
        let bytes = encode_bare(&plan).unwrap().unwrap();
        assert_eq!(format!("{:?}", decode_bare(&bytes).unwrap()), format!("{plan:?}"));
        assert!(decode_bare(&bytes[..bytes.len() - 1]).is_err());
        assert!(decode_bare(&[]).is_err());
    }
}
