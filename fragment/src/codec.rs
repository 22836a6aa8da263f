//! Fragments as bytes: the messages of datafusion-proto, with our leaf as an extension node.

mod join;
mod hash_join;
mod series;
mod operator;

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock};

use arrow::compute::SortOptions;
use arrow::datatypes::Schema;
use bytes::Bytes;
use datafusion::common::{DataFusionError, Result, plan_err};
use datafusion::execution::TaskContext;
use datafusion::execution::runtime_env::RuntimeEnv;
use datafusion::logical_expr::{AggregateUDF, Operator};
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_expr::expressions::BinaryExpr;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::prelude::SessionConfig;
use datafusion::scalar::ScalarValue;
use datafusion_proto::physical_plan::from_proto::parse_physical_sort_exprs;
use datafusion_proto::physical_plan::to_proto::serialize_physical_sort_exprs;
use datafusion_proto::physical_plan::{
    DefaultPhysicalProtoConverter, PhysicalExtensionCodec, PhysicalPlanDecodeContext, PhysicalPlanNodeExt,
    PhysicalProtoConverterExtension,
};
use datafusion_proto::protobuf::physical_plan_node::PhysicalPlanType;
use datafusion_proto::protobuf::{self, PhysicalExprNode, PhysicalPlanNode, PhysicalSortExprNode};
use meridian_proto::{SchemaVersion, TableId};
use prost::Message;

use self::operator::OperandExec;
pub use self::operator::{decode_operator, encode_operator};
use crate::allowed::check_allowed;
use crate::bound::ScanBound;
use crate::broadcast::BroadcastJoinExec;
use crate::broadcast_hash::BroadcastHashJoinExec;
use crate::buckets::BucketAggregateExec;
use crate::each_slot::EachSlotExec;
use crate::first_rows::{FirstRowsExec, FirstRowsMode, KeySort, RankingKind};
use crate::functions;
use crate::gap_fill::GapFillExec;
use crate::gap_fill::message::GapFillMessage;
use crate::leaf::ChunkScanExec;
use crate::metadata::MetadataAggregateExec;
use crate::scan_strategy::{
    BucketLimit, BucketMeasure, BucketQuery, ScanStrategy, SeriesEndSelection, SeriesEndsQuery, SortColumn,
    SummaryAggregate, TimeGrid,
};
use crate::schemas::{decode_schema, encode_schema};
use crate::series_join::SeriesJoinExec;
use crate::statistics::{SampleSteps, StatisticsExec};

/// Length up to which a plan cannot be nested deeper than a decoder follows. That is 100 levels, and each has at least
/// two length-prefixed messages of 2 bytes, a column and an operator's name.
const SHALLOW_BYTES: usize = 1024;

static DECODING_CONTEXT: LazyLock<TaskContext> =
    LazyLock::new(|| functions::context(SessionConfig::new(), Arc::new(RuntimeEnv::default())));

/// Encodes a fragment. Rejects a plan that [`check_allowed`] rejects, or that is nested too deeply for a decoder.
pub fn encode(plan: &Arc<dyn ExecutionPlan>) -> Result<Vec<u8>> {
    check_allowed(plan)?;
    let codec = Codec::default();
    let node = DefaultPhysicalProtoConverter {}.execution_plan_to_proto(plan, &codec)?;
    let bytes = node.encode_to_vec();
    // To this decoder the leaf is one field of bytes. So the length of the schema in it does not matter here.
    if bytes.len() - codec.leaf_bytes.into_inner() > SHALLOW_BYTES {
        PhysicalPlanNode::decode(bytes.as_slice()).map_err(|error| unreadable(&error))?;
    }
    Ok(bytes)
}

/// Decodes a fragment for one execution: a plan with a dynamic filter must not run twice.
///
/// The bytes come from outside. Whatever they hold, the result is an error or a plan that [`check_allowed`] allows.
pub fn decode(bytes: &[u8]) -> Result<Arc<dyn ExecutionPlan>> {
    without_panic(|| decode_checked(bytes))
}

/// datafusion-proto panics on plans that it could not have encoded itself.
fn without_panic(decode: impl FnOnce() -> Result<Arc<dyn ExecutionPlan>>) -> Result<Arc<dyn ExecutionPlan>> {
    catch_unwind(AssertUnwindSafe(decode))
        .unwrap_or_else(|panic| plan_err!("the fragment cannot be decoded: {}", panic_message(panic.as_ref())))
}

fn decode_checked(bytes: &[u8]) -> Result<Arc<dyn ExecutionPlan>> {
    let node = PhysicalPlanNode::decode(bytes).map_err(|error| unreadable(&error))?;
    let codec = Codec::default();
    let plan = Guard.proto_to_execution_plan(&node, &PhysicalPlanDecodeContext::new(&DECODING_CONTEXT, &codec))?;
    check_allowed(&plan)?;
    Ok(plan)
}

fn unreadable(error: &prost::DecodeError) -> DataFusionError {
    DataFusionError::Plan(format!("the fragment cannot be decoded: {error}"))
}

fn panic_message(panic: &(dyn Any + Send)) -> &str {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    text.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("it panicked")
}

/// Decodes only nodes of allowed kinds. The kind is checked before a node is built, since building another one may open
/// files.
struct Guard;

impl PhysicalProtoConverterExtension for Guard {
    fn proto_to_execution_plan(
        &self,
        node: &PhysicalPlanNode,
        context: &PhysicalPlanDecodeContext<'_>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        check_kind(node)?;
        node.try_into_physical_plan_with_context(context, self)
    }

    fn execution_plan_to_proto(
        &self,
        _plan: &Arc<dyn ExecutionPlan>,
        _codec: &dyn PhysicalExtensionCodec,
    ) -> Result<PhysicalPlanNode> {
        plan_err!("only for decoding")
    }

    fn proto_to_physical_expr(
        &self,
        node: &PhysicalExprNode,
        schema: &Schema,
        context: &PhysicalPlanDecodeContext<'_>,
    ) -> Result<Arc<dyn PhysicalExpr>> {
        self.default_proto_to_physical_expr(node, schema, context).map(|expr| checked(&expr).unwrap_or(expr))
    }

    fn physical_expr_to_proto(
        &self,
        _expr: &Arc<dyn PhysicalExpr>,
        _codec: &dyn PhysicalExtensionCodec,
    ) -> Result<PhysicalExprNode> {
        plan_err!("only for decoding")
    }
}

/// Makes arithmetic fail on overflow, as in SQL. The message has no field for that flag. Without this, the shard would
/// silently wrap around.
fn checked(expr: &Arc<dyn PhysicalExpr>) -> Option<Arc<dyn PhysicalExpr>> {
    let binary = expr.downcast_ref::<BinaryExpr>()?;
    if !matches!(binary.op(), Operator::Plus | Operator::Minus | Operator::Multiply) {
        return None;
    }
    // A chain of one operator is one message. The library builds its inner expressions without calling us for each.
    let side = |side: &Arc<dyn PhysicalExpr>| checked(side).unwrap_or_else(|| Arc::clone(side));
    let binary = BinaryExpr::new(side(binary.left()), *binary.op(), side(binary.right()));
    Some(Arc::new(binary.with_fail_on_overflow(true)))
}

fn check_kind(node: &PhysicalPlanNode) -> Result<()> {
    use PhysicalPlanType::{Aggregate, Extension, Filter, GlobalLimit, LocalLimit, Projection, Sort, Window};
    match &node.physical_plan_type {
        Some(Extension(_) | Filter(_) | Projection(_) | Aggregate(_) | Sort(_) | LocalLimit(_) | GlobalLimit(_)) => {
            Ok(())
        }
        Some(Window(_)) => Ok(()),
        Some(other) => {
            let text = format!("{other:?}");
            plan_err!("a fragment cannot hold {}", text.split('(').next().unwrap_or_default())
        }
        None => plan_err!("a fragment cannot hold an empty operator"),
    }
}

/// The leaf as a message.
#[derive(Clone, PartialEq, prost::Message)]
struct Leaf {
    #[prost(uint32, tag = "1")]
    table: u32,
    #[prost(uint32, tag = "2")]
    schema_version: u32,
    /// The table's schema, a `protobuf::Schema`.
    #[prost(bytes = "bytes", tag = "3")]
    schema: Bytes,
    #[prost(uint32, repeated, tag = "4")]
    projection: Vec<u32>,
    #[prost(message, repeated, tag = "5")]
    bounds: Vec<LeafBound>,
    #[prost(message, optional, tag = "6")]
    series: Option<LeafSeries>,
    /// The wanted facts; empty for other leaves.
    #[prost(message, repeated, tag = "7")]
    facts: Vec<LeafFact>,
    #[prost(message, optional, tag = "8")]
    buckets: Option<LeafBuckets>,
    /// The wanted order of rows; empty for other leaves.
    #[prost(message, repeated, tag = "9")]
    order: Vec<LeafSort>,
    #[prost(uint64, optional, tag = "10")]
    rows_wanted: Option<u64>,
}

#[derive(Clone, Copy, PartialEq, prost::Message)]
struct LeafSort {
    #[prost(uint32, tag = "1")]
    column: u32,
    #[prost(bool, tag = "2")]
    descending: bool,
    #[prost(bool, tag = "3")]
    nulls_first: bool,
}

#[derive(Clone, PartialEq, prost::Message)]
struct LeafBuckets {
    #[prost(uint32, repeated, tag = "1")]
    key: Vec<u32>,
    #[prost(uint32, tag = "2")]
    time: u32,
    /// Width of the buckets; zero for a single bucket.
    #[prost(int64, tag = "3")]
    width: i64,
    #[prost(int64, tag = "4")]
    origin: i64,
    #[prost(message, repeated, tag = "5")]
    measures: Vec<LeafFact>,
    /// Number of buckets wanted; zero for all.
    #[prost(uint64, tag = "6")]
    top: u64,
    #[prost(bool, tag = "7")]
    newest: bool,
    #[prost(sint64, tag = "8")]
    time_min: i64,
    #[prost(sint64, tag = "9")]
    time_max: i64,
}

#[derive(Clone, PartialEq, prost::Message)]
struct LeafSeries {
    #[prost(uint32, repeated, tag = "1")]
    key: Vec<u32>,
    #[prost(uint32, tag = "2")]
    time: u32,
    #[prost(bool, tag = "3")]
    first: bool,
    #[prost(bool, tag = "4")]
    last: bool,
    #[prost(uint32, tag = "5")]
    rows: u32,
}

#[derive(Clone, Copy, PartialEq, prost::Message)]
struct LeafFact {
    /// 1 rows, 2 count, 3 min, 4 max. For buckets also 5 sum, 6 first, 7 time of the first, 8 last, 9 time of the last.
    #[prost(uint32, tag = "1")]
    kind: u32,
    #[prost(uint32, tag = "2")]
    column: u32,
}

#[derive(Clone, PartialEq, prost::Message)]
struct LeafBound {
    #[prost(uint32, tag = "1")]
    column: u32,
    #[prost(message, optional, tag = "2")]
    min: Option<protobuf::ScalarValue>,
    #[prost(message, optional, tag = "3")]
    max: Option<protobuf::ScalarValue>,
}

impl TryFrom<&ChunkScanExec> for Leaf {
    type Error = DataFusionError;

    fn try_from(leaf: &ChunkScanExec) -> Result<Self> {
        let value = |end: &Option<ScalarValue>| end.as_ref().map(protobuf::ScalarValue::try_from).transpose();
        let bounds = leaf.bounds().iter().map(|bound| {
            Ok(LeafBound { column: narrow(bound.column)?, min: value(&bound.min)?, max: value(&bound.max)? })
        });
        Ok(Self {
            table: leaf.table().0,
            schema_version: leaf.schema_version().0,
            schema: encode_schema(leaf.table_schema())?,
            projection: leaf.projection().iter().map(|column| narrow(*column)).collect::<Result<_>>()?,
            bounds: bounds.collect::<Result<_>>()?,
            series: match leaf.strategy() {
                ScanStrategy::Series(series) => Some(LeafSeries::try_from(series)?),
                _ => None,
            },
            facts: match leaf.strategy() {
                ScanStrategy::Facts(facts) => facts.iter().map(LeafFact::try_from).collect::<Result<_>>()?,
                _ => Vec::new(),
            },
            buckets: match leaf.strategy() {
                ScanStrategy::Buckets(buckets) => Some(LeafBuckets::try_from(buckets)?),
                _ => None,
            },
            order: match leaf.strategy() {
                ScanStrategy::Sorted(order) => order.iter().map(LeafSort::try_from).collect::<Result<_>>()?,
                _ => Vec::new(),
            },
            rows_wanted: leaf.rows_wanted().map(|count| count as u64),
        })
    }
}

impl TryFrom<&SortColumn> for LeafSort {
    type Error = DataFusionError;

    fn try_from(by: &SortColumn) -> Result<Self> {
        let SortColumn { descending, nulls_first, .. } = *by;
        Ok(Self { column: narrow(by.column)?, descending, nulls_first })
    }
}

impl From<LeafSort> for SortColumn {
    fn from(by: LeafSort) -> Self {
        Self { column: by.column as usize, descending: by.descending, nulls_first: by.nulls_first }
    }
}

impl TryFrom<&SeriesEndsQuery> for LeafSeries {
    type Error = DataFusionError;

    fn try_from(series: &SeriesEndsQuery) -> Result<Self> {
        let key = series.key.iter().map(|column| narrow(*column)).collect::<Result<_>>()?;
        let SeriesEndSelection { first, last, rows } = series.ends;
        Ok(Self { key, time: narrow(series.time)?, first, last, rows: narrow(rows)? })
    }
}

impl TryFrom<&SummaryAggregate> for LeafFact {
    type Error = DataFusionError;

    fn try_from(fact: &SummaryAggregate) -> Result<Self> {
        let kind = match fact {
            SummaryAggregate::Rows => 1,
            SummaryAggregate::Count(_) => 2,
            SummaryAggregate::Min(_) => 3,
            SummaryAggregate::Max(_) => 4,
        };
        Ok(Self { kind, column: narrow(fact.column().unwrap_or(0))? })
    }
}

impl TryFrom<LeafFact> for SummaryAggregate {
    type Error = DataFusionError;

    fn try_from(fact: LeafFact) -> Result<Self> {
        let column = fact.column as usize;
        match fact.kind {
            1 => Ok(Self::Rows),
            2 => Ok(Self::Count(column)),
            3 => Ok(Self::Min(column)),
            4 => Ok(Self::Max(column)),
            kind => plan_err!("metadata scan has a fact of unknown kind {kind}"),
        }
    }
}

impl TryFrom<&BucketQuery> for LeafBuckets {
    type Error = DataFusionError;

    fn try_from(buckets: &BucketQuery) -> Result<Self> {
        Ok(Self {
            key: buckets.key.iter().map(|column| narrow(*column)).collect::<Result<_>>()?,
            time: narrow(buckets.time)?,
            width: buckets.grid.map_or(0, |grid| grid.width),
            origin: buckets.grid.map_or(0, |grid| grid.origin),
            time_min: buckets.times.0,
            time_max: buckets.times.1,
            measures: buckets.measures.iter().map(LeafFact::try_from).collect::<Result<_>>()?,
            top: buckets.top.map_or(0, |top| top.count as u64),
            newest: buckets.top.is_some_and(|top| top.newest),
        })
    }
}

impl TryFrom<&LeafBuckets> for BucketQuery {
    type Error = DataFusionError;

    fn try_from(buckets: &LeafBuckets) -> Result<Self> {
        let top = usize::try_from(buckets.top).map_err(|_| DataFusionError::Plan("too many buckets".to_owned()))?;
        Ok(Self {
            key: buckets.key.iter().map(|column| *column as usize).collect(),
            time: buckets.time as usize,
            grid: (buckets.width != 0).then_some(TimeGrid { width: buckets.width, origin: buckets.origin }),
            times: (buckets.time_min, buckets.time_max),
            measures: buckets
                .measures
                .iter()
                .map(|measure| BucketMeasure::try_from(*measure))
                .collect::<Result<_>>()?,
            top: (top > 0).then_some(BucketLimit { count: top, newest: buckets.newest }),
        })
    }
}

impl TryFrom<&BucketMeasure> for LeafFact {
    type Error = DataFusionError;

    fn try_from(measure: &BucketMeasure) -> Result<Self> {
        let kind = match measure {
            BucketMeasure::Rows => 1,
            BucketMeasure::Count(_) => 2,
            BucketMeasure::Min(_) => 3,
            BucketMeasure::Max(_) => 4,
            BucketMeasure::Sum(_) => 5,
            BucketMeasure::First(_) => 6,
            BucketMeasure::FirstTime => 7,
            BucketMeasure::Last(_) => 8,
            BucketMeasure::LastTime => 9,
        };
        Ok(Self { kind, column: narrow(measure.column().unwrap_or(0))? })
    }
}

impl TryFrom<LeafFact> for BucketMeasure {
    type Error = DataFusionError;

    fn try_from(measure: LeafFact) -> Result<Self> {
        let column = measure.column as usize;
        Ok(match measure.kind {
            1 => Self::Rows,
            2 => Self::Count(column),
            3 => Self::Min(column),
            4 => Self::Max(column),
            5 => Self::Sum(column),
            6 => Self::First(column),
            7 => Self::FirstTime,
            8 => Self::Last(column),
            9 => Self::LastTime,
            kind => return plan_err!("bucket scan has a measure of unknown kind {kind}"),
        })
    }
}

impl Leaf {
    fn strategy(&self) -> Result<ScanStrategy> {
        match (&self.series, self.facts.as_slice(), &self.buckets, self.order.as_slice()) {
            (None, [], None, []) => Ok(ScanStrategy::Rows),
            (None, [], None, order) => Ok(ScanStrategy::Sorted(order.iter().copied().map(SortColumn::from).collect())),
            (None, [], Some(buckets), []) => Ok(ScanStrategy::Buckets(BucketQuery::try_from(buckets)?)),
            (None, facts, None, []) => Ok(ScanStrategy::Facts(
                facts.iter().map(|fact| SummaryAggregate::try_from(*fact)).collect::<Result<_>>()?,
            )),
            (Some(series), [], None, []) => Ok(ScanStrategy::Series(SeriesEndsQuery {
                key: series.key.iter().map(|column| *column as usize).collect(),
                time: series.time as usize,
                ends: SeriesEndSelection { first: series.first, last: series.last, rows: series.rows as usize },
            })),
            _ => plan_err!("chunk scan has more than one scan strategy"),
        }
    }
}

impl TryFrom<Leaf> for ChunkScanExec {
    type Error = DataFusionError;

    fn try_from(leaf: Leaf) -> Result<Self> {
        if leaf.schema.is_empty() {
            return plan_err!("a chunk scan without a schema");
        }
        let value = |end: &Option<protobuf::ScalarValue>| end.as_ref().map(ScalarValue::try_from).transpose();
        let bounds = leaf.bounds.iter().map(|bound| {
            Ok(ScanBound { column: bound.column as usize, min: value(&bound.min)?, max: value(&bound.max)? })
        });
        let strategy = leaf.strategy()?;
        let scan = ChunkScanExec::try_new(
            TableId(leaf.table),
            SchemaVersion(leaf.schema_version),
            decode_schema(&leaf.schema)?,
            leaf.projection.iter().map(|column| *column as usize).collect(),
            bounds.collect::<Result<_>>()?,
        )?;
        let rows_wanted = leaf.rows_wanted.map(|count| usize::try_from(count).unwrap_or(usize::MAX));
        scan.with_rows_wanted(rows_wanted).with_strategy(strategy)
    }
}

fn narrow(position: usize) -> Result<u32> {
    u32::try_from(position).map_err(|_| DataFusionError::Plan(format!("column {position}")))
}

/// The encoding of the aggregate of buckets. That of the aggregate of metadata is empty.
const BUCKETS: &[u8] = b"b";
const EACH_SLOT: &[u8] = b"e";
/// Travels beside the name of an aggregate in its form for moving frames.
const MOVING: &[u8] = b"m";

/// The encoding of first rows, after one byte for the kind of operator.
#[derive(Clone, PartialEq, prost::Message)]
struct First {
    #[prost(bool, tag = "1")]
    is_part: bool,
    #[prost(message, repeated, tag = "2")]
    keys: Vec<PhysicalExprNode>,
    #[prost(message, repeated, tag = "3")]
    order: Vec<PhysicalSortExprNode>,
    #[prost(message, repeated, tag = "4")]
    sorted_by: Vec<FirstSort>,
    #[prost(uint32, tag = "5")]
    count: u32,
    /// Position in [`RANKINGS`].
    #[prost(uint32, tag = "6")]
    ranking: u32,
}

const RANKINGS: [RankingKind; 3] = [RankingKind::RowNumber, RankingKind::Rank, RankingKind::DenseRank];

#[derive(Clone, Copy, PartialEq, prost::Message)]
struct FirstSort {
    #[prost(uint32, tag = "1")]
    key: u32,
    #[prost(bool, tag = "2")]
    descending: bool,
    #[prost(bool, tag = "3")]
    nulls_first: bool,
}

impl TryFrom<&KeySort> for FirstSort {
    type Error = DataFusionError;

    fn try_from(sort: &KeySort) -> Result<Self> {
        let SortOptions { descending, nulls_first } = sort.options;
        Ok(Self { key: narrow(sort.key)?, descending, nulls_first })
    }
}

impl From<FirstSort> for KeySort {
    fn from(sort: FirstSort) -> Self {
        let options = SortOptions { descending: sort.descending, nulls_first: sort.nulls_first };
        Self { key: sort.key as usize, options }
    }
}

const FIRST: u8 = b'f';
const GAPS: u8 = b'g';
const STATISTICS: u8 = b'v';

impl First {
    fn encode_node(
        node: &FirstRowsExec,
        bytes: &mut Vec<u8>,
        codec: &Codec,
        converter: &dyn PhysicalProtoConverterExtension,
    ) -> Result<()> {
        let keys = node.keys().iter().map(|key| converter.physical_expr_to_proto(key, codec));
        let first = Self {
            is_part: node.mode() == FirstRowsMode::Part,
            keys: keys.collect::<Result<_>>()?,
            order: serialize_physical_sort_exprs(node.order().to_vec(), codec, converter)?,
            sorted_by: node.sorted_by().iter().map(FirstSort::try_from).collect::<Result<_>>()?,
            count: narrow(node.count())?,
            ranking: narrow(RANKINGS.iter().take_while(|ranking| **ranking != node.ranking()).count())?,
        };
        bytes.push(FIRST);
        let encoded = first.encode_to_vec();
        // To the plan's decoder this is one field of bytes, so its nesting must be checked here.
        if encoded.len() > SHALLOW_BYTES {
            Self::decode(encoded.as_slice()).map_err(|error| unreadable(&error))?;
        }
        bytes.extend(encoded);
        Ok(())
    }

    fn decode_node(
        bytes: &[u8],
        input: &Arc<dyn ExecutionPlan>,
        context: &PhysicalPlanDecodeContext<'_>,
        converter: &dyn PhysicalProtoConverterExtension,
    ) -> Result<FirstRowsExec> {
        let first = Self::decode(bytes).map_err(|error| unreadable(&error))?;
        let schema = input.schema();
        let keys = first.keys.iter().map(|key| converter.proto_to_physical_expr(key, &schema, context));
        let keys = keys.collect::<Result<_>>()?;
        let order = parse_physical_sort_exprs(&first.order, context, &schema, converter)?;
        let mode = if first.is_part { FirstRowsMode::Part } else { FirstRowsMode::Whole };
        let sorted_by = first.sorted_by.into_iter().map(KeySort::from).collect();
        let Some(ranking) = RANKINGS.get(first.ranking as usize) else {
            return plan_err!("first rows have the unknown ranking {}", first.ranking);
        };

        let rows = FirstRowsExec::try_new(mode, keys, order, Arc::clone(input))?;
        rows.sorted(sorted_by)?.keeping(first.count as usize, *ranking)
    }
}

/// Our own operators as extension nodes: the leaf, the aggregates of metadata and of buckets, first rows, gap
/// filling, joins and slots. Functions travel by name and are looked up in the decoding context.
#[derive(Debug, Default)]
struct Codec {
    /// Length of the encoded leaf.
    leaf_bytes: AtomicUsize,
    /// The inputs of an operator that is decoded by itself.
    operands: Vec<Arc<dyn ExecutionPlan>>,
}

impl PhysicalExtensionCodec for Codec {
    fn try_decode_udaf(&self, name: &str, bytes: &[u8]) -> Result<Arc<AggregateUDF>> {
        let function = functions::moving_aggregate(name).filter(|_| bytes == MOVING);
        function.map_or_else(|| plan_err!("a fragment cannot hold the function {name}"), Ok)
    }

    fn try_encode_udaf(&self, function: &AggregateUDF, bytes: &mut Vec<u8>) -> Result<()> {
        if functions::is_moving_aggregate(function) {
            bytes.extend_from_slice(MOVING);
        }
        Ok(())
    }

    fn try_decode(
        &self,
        bytes: &[u8],
        inputs: &[Arc<dyn ExecutionPlan>],
        context: &TaskContext,
        converter: &dyn PhysicalProtoConverterExtension,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        if let ([outer, inner], Some((&series::KIND, bytes))) = (inputs, bytes.split_first()) {
            let context = PhysicalPlanDecodeContext::new(context, self);
            return Ok(Arc::new(series::decode(bytes, (outer, inner), &context, converter)?));
        }
        if let ([], [operator::KIND, position]) = (inputs, bytes) {
            let operand = self.operands.get(usize::from(*position)).cloned();
            return operand.map_or_else(|| plan_err!("an operator has no input {position}"), Ok);
        }
        let [input] = inputs else {
            if !inputs.is_empty() {
                return plan_err!("a chunk scan has no inputs");
            }
            let leaf = Leaf::decode(bytes).map_err(|error| unreadable(&error))?;
            return Ok(Arc::new(ChunkScanExec::try_from(leaf)?));
        };
        Ok(match bytes.split_first() {
            None => Arc::new(MetadataAggregateExec::try_new(Arc::clone(input))?),
            Some((&FIRST, bytes)) => {
                let context = PhysicalPlanDecodeContext::new(context, self);
                Arc::new(First::decode_node(bytes, input, &context, converter)?)
            }
            Some((&join::KIND, bytes)) => {
                Arc::new(join::decode(bytes, input, &PhysicalPlanDecodeContext::new(context, self), converter)?)
            }
            Some((&hash_join::KIND, bytes)) => {
                Arc::new(hash_join::decode(bytes, input, &PhysicalPlanDecodeContext::new(context, self), converter)?)
            }
            Some((&STATISTICS, bytes)) => Arc::new(StatisticsExec::new(
                Arc::clone(input),
                SampleSteps::decode(bytes).map_err(|error| unreadable(&error))?,
            )),
            Some((&GAPS, bytes)) => {
                Arc::new(GapFillMessage::decode(bytes).map_err(|error| unreadable(&error))?.over(Arc::clone(input))?)
            }
            _ if bytes == EACH_SLOT => Arc::new(EachSlotExec::new(Arc::clone(input))),
            _ if bytes == BUCKETS => Arc::new(BucketAggregateExec::try_new(Arc::clone(input))?),
            Some(_) => return plan_err!("an operator of an unknown kind"),
        })
    }

    fn try_encode(
        &self,
        node: Arc<dyn ExecutionPlan>,
        bytes: &mut Vec<u8>,
        converter: &dyn PhysicalProtoConverterExtension,
    ) -> Result<()> {
        if let Some(operand) = node.downcast_ref::<OperandExec>() {
            bytes.extend([operator::KIND, operand.position]);
            return Ok(());
        }
        if node.is::<MetadataAggregateExec>() {
            return Ok(());
        }
        if node.is::<BucketAggregateExec>() {
            bytes.extend_from_slice(BUCKETS);
            return Ok(());
        }
        if node.is::<EachSlotExec>() {
            bytes.extend_from_slice(EACH_SLOT);
            return Ok(());
        }
        if let Some(node) = node.downcast_ref::<SeriesJoinExec>() {
            return series::encode(node, bytes, self, converter);
        }
        if let Some(gaps) = node.downcast_ref::<GapFillExec>() {
            bytes.push(GAPS);
            bytes.extend(GapFillMessage::of(gaps)?.encode_to_vec());
            return Ok(());
        }
        if let Some(first) = node.downcast_ref::<FirstRowsExec>() {
            return First::encode_node(first, bytes, self, converter);
        }
        if let Some(node) = node.downcast_ref::<BroadcastHashJoinExec>() {
            return hash_join::encode(node, bytes, self, converter);
        }
        if let Some(statistics) = node.downcast_ref::<StatisticsExec>() {
            bytes.push(STATISTICS);
            bytes.extend(statistics.steps().encode_to_vec());
            return Ok(());
        }
        if let Some(node) = node.downcast_ref::<BroadcastJoinExec>() {
            return join::encode(node, bytes, self, converter);
        }
        let Some(leaf) = node.downcast_ref::<ChunkScanExec>() else {
            return plan_err!("a fragment cannot hold {}", node.name());
        };
        Leaf::try_from(leaf)?.encode(bytes).map_err(|error| DataFusionError::Plan(error.to_string()))?;
        self.leaf_bytes.fetch_add(bytes.len(), Ordering::Relaxed);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow::datatypes::Schema;
    use datafusion::physical_plan::empty::EmptyExec;
    use datafusion::physical_plan::limit::LocalLimitExec;
    use datafusion_proto::bytes::physical_plan_to_bytes;

    #[test]
    fn datafusion_still_needs_wide_limits_replaced() {
        let encode_limit = |rows: usize| {
            let input = Arc::new(EmptyExec::new(Arc::new(Schema::empty())));
            physical_plan_to_bytes(Arc::new(LocalLimitExec::new(input, rows)))
        };

        encode_limit(u32::MAX as usize).unwrap();
        assert!(encode_limit(1 << 32).is_err(), "a limit has 64 bits: delete planner/physical/src/wide_limits.rs");
    }
}
