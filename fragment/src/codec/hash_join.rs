//! A query's broadcast join as bytes, with its rows.

use bytes::Bytes;
use datafusion::common::{JoinSide, JoinType, Result};
use datafusion::physical_plan::joins::utils::{ColumnIndex, JoinFilter};
use datafusion_proto::physical_plan::{
    PhysicalExtensionCodec, PhysicalPlanDecodeContext, PhysicalProtoConverterExtension,
};
use datafusion_proto::protobuf::{self, PhysicalExprNode};
use meridian_proto::rows::{decode_rows, encode_rows};
use prost::Message;

use super::join::invalid;
use crate::broadcast_hash::{BroadcastHashJoinExec, BroadcastInput};
use crate::join::{ExecPlanRef, InMemoryJoin, JoinExprRef};
use crate::schemas::{decode_schema, encode_schema};

/// The first byte, which tells the kind of operator.
pub(super) const KIND: u8 = b'h';

#[derive(Clone, PartialEq, prost::Message)]
struct HashJoin {
    #[prost(bytes = "bytes", tag = "1")]
    schema: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    rows: Bytes,
    #[prost(enumeration = "protobuf::JoinType", tag = "3")]
    kind: i32,
    #[prost(message, repeated, tag = "4")]
    left_keys: Vec<PhysicalExprNode>,
    #[prost(message, repeated, tag = "5")]
    right_keys: Vec<PhysicalExprNode>,
    #[prost(message, optional, tag = "6")]
    filter: Option<Filter>,
    #[prost(message, optional, tag = "7")]
    projection: Option<Projection>,
    #[prost(bool, tag = "8")]
    nulls_equal: bool,
    #[prost(uint64, optional, tag = "9")]
    null_aware_keys: Option<u64>,
    #[prost(uint64, tag = "10")]
    partners_max: u64,
}

#[derive(Clone, PartialEq, prost::Message)]
struct Filter {
    #[prost(message, required, tag = "1")]
    condition: PhysicalExprNode,
    #[prost(bytes = "bytes", tag = "2")]
    schema: Bytes,
    #[prost(uint64, repeated, tag = "3")]
    columns: Vec<u64>,
    #[prost(bool, repeated, tag = "4")]
    is_left: Vec<bool>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct Projection {
    #[prost(uint64, repeated, tag = "1")]
    columns: Vec<u64>,
}

pub(super) fn encode(
    node: &BroadcastHashJoinExec,
    bytes: &mut Vec<u8>,
    codec: &dyn PhysicalExtensionCodec,
    converter: &dyn PhysicalProtoConverterExtension,
) -> Result<()> {
    let (join, rows) = (node.join(), &node.side().rows);
    let encoded = |expr: &JoinExprRef| converter.physical_expr_to_proto(expr, codec);
    let filter = |filter: &JoinFilter| -> Result<Filter> {
        Ok(Filter {
            condition: encoded(filter.expression())?,
            schema: encode_schema(filter.schema())?,
            columns: filter.column_indices().iter().map(|column| column.index as u64).collect(),
            is_left: filter.column_indices().iter().map(|column| column.side == JoinSide::Left).collect(),
        })
    };
    let projection = |columns: &Vec<usize>| Projection { columns: columns.iter().map(|at| *at as u64).collect() };
    let message = HashJoin {
        schema: encode_schema(rows.schema_ref())?,
        rows: encode_rows(rows).map_err(invalid)?,
        kind: protobuf::JoinType::from(join.kind).into(),
        left_keys: join.on.iter().map(|(left, _)| encoded(left)).collect::<Result<_>>()?,
        right_keys: join.on.iter().map(|(_, right)| encoded(right)).collect::<Result<_>>()?,
        filter: join.filter.as_ref().map(filter).transpose()?,
        projection: join.projection.as_ref().map(projection),
        nulls_equal: join.nulls_equal,
        null_aware_keys: join.null_aware_keys.map(|keys| keys as u64),
        partners_max: node.side().partners_max as u64,
    };
    bytes.push(KIND);
    message.encode(bytes).map_err(invalid)
}

pub(super) fn decode(
    bytes: &[u8],
    input: &ExecPlanRef,
    context: &PhysicalPlanDecodeContext<'_>,
    converter: &dyn PhysicalProtoConverterExtension,
) -> Result<BroadcastHashJoinExec> {
    let message = HashJoin::decode(bytes).map_err(invalid)?;
    let (left, right) = (decode_schema(&message.schema)?, input.schema());
    let pair = |(of_left, of_right)| {
        let of_left = converter.proto_to_physical_expr(of_left, &left, context)?;
        Ok((of_left, converter.proto_to_physical_expr(of_right, &right, context)?))
    };
    let filter = |filter: &Filter| -> Result<JoinFilter> {
        let schema = decode_schema(&filter.schema)?;
        let source = |(index, is_left): (&u64, &bool)| {
            let (side, input) = if *is_left { (JoinSide::Left, &left) } else { (JoinSide::Right, &right) };
            let index = usize::try_from(*index).ok().filter(|index| *index < input.fields().len());
            Ok(ColumnIndex { index: index.ok_or_else(|| invalid("its filter reads an unknown column"))?, side })
        };
        let sources = filter.columns.iter().zip(&filter.is_left).map(source).collect::<Result<_>>()?;
        Ok(JoinFilter::new(converter.proto_to_physical_expr(&filter.condition, &schema, context)?, sources, schema))
    };
    let join = InMemoryJoin {
        kind: JoinType::from(protobuf::JoinType::try_from(message.kind).map_err(invalid)?),
        on: message.left_keys.iter().zip(&message.right_keys).map(pair).collect::<Result<_>>()?,
        filter: message.filter.as_ref().map(filter).transpose()?,
        projection: message
            .projection
            .as_ref()
            .map(|projection| projection.columns.iter().map(|at| *at as usize).collect()),
        nulls_equal: message.nulls_equal,
        null_aware_keys: message.null_aware_keys.map(|keys| keys as usize),
    };
    let rows = decode_rows(&message.rows, &left).map_err(invalid)?;
    BroadcastHashJoinExec::try_new(
        BroadcastInput { partners_max: message.partners_max as usize, rows, plan: None },
        join,
        input.clone(),
    )
}
