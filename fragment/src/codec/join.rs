//! A broadcast join as bytes, with its rows.

use std::sync::Arc;

use bytes::Bytes;
use datafusion::common::{DataFusionError, Result};
use datafusion::physical_plan::ExecutionPlan;
use datafusion_proto::physical_plan::{
    PhysicalExtensionCodec, PhysicalPlanDecodeContext, PhysicalProtoConverterExtension,
};
use datafusion_proto::protobuf::PhysicalExprNode;
use meridian_proto::rows::{decode_rows, encode_rows};
use prost::Message;

use crate::broadcast::{BroadcastJoinExec, JoinCondition, joined_schema};
use crate::schemas::{decode_schema, encode_schema};

/// The first byte, which tells the kind of operator.
pub(super) const KIND: u8 = b'j';

#[derive(Clone, PartialEq, prost::Message)]
struct Join {
    #[prost(bytes = "bytes", tag = "1")]
    schema: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    rows: Bytes,
    #[prost(message, repeated, tag = "3")]
    keys: Vec<PhysicalExprNode>,
    #[prost(message, optional, tag = "4")]
    filter: Option<PhysicalExprNode>,
    #[prost(uint64, repeated, tag = "5")]
    filter_columns: Vec<u64>,
    #[prost(bool, tag = "6")]
    nulls_equal: bool,
    #[prost(bool, tag = "7")]
    is_null_aware: bool,
}

pub(super) fn encode(
    node: &BroadcastJoinExec,
    bytes: &mut Vec<u8>,
    codec: &dyn PhysicalExtensionCodec,
    converter: &dyn PhysicalProtoConverterExtension,
) -> Result<()> {
    let on = node.condition();
    let join = Join {
        schema: encode_schema(node.rows().schema_ref())?,
        rows: encode_rows(node.rows()).map_err(invalid)?,
        keys: on.keys.iter().map(|key| converter.physical_expr_to_proto(key, codec)).collect::<Result<_>>()?,
        filter: on.filter.as_ref().map(|filter| converter.physical_expr_to_proto(filter, codec)).transpose()?,
        filter_columns: on.filter_columns.iter().map(|column| *column as u64).collect(),
        nulls_equal: on.nulls_equal,
        is_null_aware: on.is_null_aware,
    };
    bytes.push(KIND);
    join.encode(bytes).map_err(invalid)
}

pub(super) fn decode(
    bytes: &[u8],
    input: &Arc<dyn ExecutionPlan>,
    context: &PhysicalPlanDecodeContext<'_>,
    converter: &dyn PhysicalProtoConverterExtension,
) -> Result<BroadcastJoinExec> {
    let join = Join::decode(bytes).map_err(invalid)?;
    let rows = decode_rows(&join.rows, &decode_schema(&join.schema)?).map_err(invalid)?;
    let filter_columns: Vec<usize> = join.filter_columns.iter().map(|column| *column as usize).collect();
    let schema = input.schema();
    let filtered = joined_schema(&schema, rows.schema_ref()).project(&filter_columns)?;
    let on = JoinCondition {
        keys: join
            .keys
            .iter()
            .map(|key| converter.proto_to_physical_expr(key, &schema, context))
            .collect::<Result<_>>()?,
        filter: join.filter.map(|filter| converter.proto_to_physical_expr(&filter, &filtered, context)).transpose()?,
        filter_columns,
        nulls_equal: join.nulls_equal,
        is_null_aware: join.is_null_aware,
    };
    BroadcastJoinExec::try_new(Arc::clone(input), rows, on)
}

pub(super) fn invalid(error: impl std::fmt::Display) -> DataFusionError {
    DataFusionError::Plan(format!("a broadcast join is invalid: {error}"))
}
