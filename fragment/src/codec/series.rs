//! A join of series as bytes.

use std::sync::Arc;

use arrow::datatypes::Schema;
use datafusion::common::{DataFusionError, JoinType, Result};
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_plan::ExecutionPlan;
use datafusion_proto::physical_plan::{
    PhysicalExtensionCodec, PhysicalPlanDecodeContext, PhysicalProtoConverterExtension,
};
use datafusion_proto::protobuf::PhysicalExprNode;
use prost::Message;

use crate::series_join::{PartnerChoice, PartnerCount, SeriesCondition, SeriesJoinExec, TimeEdge, joined_schema};

/// The first byte, which tells the kind of operator.
pub(super) const KIND: u8 = b's';

const KINDS: [JoinType; 4] = [JoinType::Inner, JoinType::Left, JoinType::LeftSemi, JoinType::LeftAnti];
const PARTNERS: [PartnerChoice; 3] = [PartnerChoice::All, PartnerChoice::Earliest, PartnerChoice::Latest];

#[derive(Clone, PartialEq, prost::Message)]
struct Join {
    /// Position in [`KINDS`].
    #[prost(uint64, tag = "1")]
    kind: u64,
    /// Position in [`PARTNERS`].
    #[prost(uint64, tag = "2")]
    partners: u64,
    #[prost(message, repeated, tag = "3")]
    outer_keys: Vec<PhysicalExprNode>,
    #[prost(message, repeated, tag = "4")]
    inner_keys: Vec<PhysicalExprNode>,
    #[prost(message, optional, tag = "5")]
    time: Option<PhysicalExprNode>,
    #[prost(message, optional, tag = "6")]
    from: Option<PhysicalExprNode>,
    #[prost(bool, tag = "7")]
    includes_from: bool,
    #[prost(message, optional, tag = "8")]
    to: Option<PhysicalExprNode>,
    #[prost(bool, tag = "9")]
    includes_to: bool,
    #[prost(message, optional, tag = "10")]
    filter: Option<PhysicalExprNode>,
    #[prost(uint64, repeated, tag = "11")]
    filter_columns: Vec<u64>,
    #[prost(uint64, repeated, tag = "12")]
    output: Vec<u64>,
    #[prost(uint64, tag = "13")]
    partner_rows: u64,
    #[prost(bool, tag = "14")]
    has_ties: bool,
}

pub(super) fn encode(
    node: &SeriesJoinExec,
    bytes: &mut Vec<u8>,
    codec: &dyn PhysicalExtensionCodec,
    converter: &dyn PhysicalProtoConverterExtension,
) -> Result<()> {
    let on = node.condition();
    let encoded = |expr: &Arc<dyn PhysicalExpr>| converter.physical_expr_to_proto(expr, codec);
    let is_included = |edge: &Option<TimeEdge>| edge.as_ref().is_some_and(|edge| edge.is_included);
    let join = Join {
        kind: KINDS.iter().take_while(|kind| **kind != on.kind).count() as u64,
        partners: PARTNERS.iter().take_while(|partners| **partners != on.partners).count() as u64,
        outer_keys: on.keys.iter().map(|(key, _)| encoded(key)).collect::<Result<_>>()?,
        inner_keys: on.keys.iter().map(|(_, key)| encoded(key)).collect::<Result<_>>()?,
        time: on.time.as_ref().map(encoded).transpose()?,
        from: on.from.as_ref().map(|edge| encoded(&edge.time)).transpose()?,
        includes_from: is_included(&on.from),
        to: on.to.as_ref().map(|edge| encoded(&edge.time)).transpose()?,
        includes_to: is_included(&on.to),
        filter: on.filter.as_ref().map(encoded).transpose()?,
        filter_columns: on.filter_columns.iter().map(|column| *column as u64).collect(),
        output: on.output.iter().map(|column| *column as u64).collect(),
        partner_rows: on.count.rows as u64,
        has_ties: on.count.has_ties,
    };
    bytes.push(KIND);
    join.encode(bytes).map_err(invalid)
}

pub(super) fn decode(
    bytes: &[u8],
    (outer, inner): (&Arc<dyn ExecutionPlan>, &Arc<dyn ExecutionPlan>),
    context: &PhysicalPlanDecodeContext<'_>,
    converter: &dyn PhysicalProtoConverterExtension,
) -> Result<SeriesJoinExec> {
    let join = Join::decode(bytes).map_err(invalid)?;
    let (Some(kind), Some(partners)) = (KINDS.get(join.kind as usize), PARTNERS.get(join.partners as usize)) else {
        return Err(invalid("its kind is unknown"));
    };
    if join.outer_keys.len() != join.inner_keys.len() {
        return Err(invalid("a key has no counterpart"));
    }
    let (of_outer, of_inner) = (outer.schema(), inner.schema());
    let decoded = |expr: &PhysicalExprNode, schema: &Schema| converter.proto_to_physical_expr(expr, schema, context);
    let edge = |time: &Option<PhysicalExprNode>, is_included| {
        time.as_ref().map(|time| decoded(time, &of_outer).map(|time| TimeEdge { time, is_included })).transpose()
    };
    let keys = join.outer_keys.iter().zip(&join.inner_keys);
    let keys = keys.map(|(outer, inner)| Ok((decoded(outer, &of_outer)?, decoded(inner, &of_inner)?)));
    let filter_columns: Vec<usize> = join.filter_columns.iter().map(|column| *column as usize).collect();
    let filtered = joined_schema(&of_outer, &of_inner, *kind).project(&filter_columns)?;
    let on = SeriesCondition {
        kind: *kind,
        keys: keys.collect::<Result<_>>()?,
        time: join.time.as_ref().map(|time| decoded(time, &of_inner)).transpose()?,
        from: edge(&join.from, join.includes_from)?,
        to: edge(&join.to, join.includes_to)?,
        partners: *partners,
        count: PartnerCount { rows: join.partner_rows as usize, has_ties: join.has_ties },
        filter: join.filter.as_ref().map(|filter| decoded(filter, &filtered)).transpose()?,
        filter_columns,
        output: join.output.iter().map(|column| *column as usize).collect(),
    };
    SeriesJoinExec::try_new(Arc::clone(outer), Arc::clone(inner), on)
}

fn invalid(error: impl std::fmt::Display) -> DataFusionError {
    DataFusionError::Plan(format!("a join of series is invalid: {error}"))
}
