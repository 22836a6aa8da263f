//! Facts about the operators of physical plans, for EXPLAIN and for the limits of statements. Operators are known by
//! their names, since some belong to crates that this one does not know.

use datafusion::physical_plan::ExecutionPlan;

#[derive(Clone, Copy)]
pub struct OperatorTraits {
    /// PostgreSQL's name of the operator, where it differs from DataFusion's.
    pub title: Option<&'static str>,
    /// The operator's word in EXPLAIN's list of what runs on shards.
    pub pushed: Option<&'static str>,
    /// Whether EXPLAIN leaves out the operator's own description, which would tell a reader nothing.
    pub is_silent: bool,
    /// Whether the operator only hands batches from partition to partition.
    pub is_exchange: bool,
    /// Whether the operator turns few rows into many, or computes over many rows at once.
    pub is_heavy: bool,
    /// The strings that the operator stores, if its rows have any.
    pub strings: StringLength,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum StringLength {
    /// No operator of the plan stores or rebuilds rows with strings.
    None,
    /// Texts are few or short: names of series, or the first rows of a sort.
    Short,
    Long,
}

const PLAIN: OperatorTraits = OperatorTraits {
    title: None,
    pushed: None,
    is_silent: false,
    is_exchange: false,
    is_heavy: false,
    strings: StringLength::None,
};
const EXCHANGE: OperatorTraits = OperatorTraits { is_exchange: true, ..PLAIN.silent() };
const HEAVY: OperatorTraits = OperatorTraits { is_heavy: true, ..PLAIN };
/// An operator that is heavy and also keeps its input.
const BUFFERING: OperatorTraits = OperatorTraits { strings: StringLength::Long, ..HEAVY };

pub fn facts_of(plan: &dyn ExecutionPlan) -> OperatorTraits {
    match plan.name() {
        "AggregateExec" => OperatorTraits { strings: StringLength::Long, ..PLAIN.pushed("aggregate") },
        "AsOfJoin" => HEAVY.titled("As-Of Join").pushed("as-of join"),
        "BarrierExec" => PLAIN.titled("Security Barrier").silent(),
        "BroadcastHashJoin" => PLAIN.titled("Broadcast Hash Join").pushed("join"),
        "BroadcastJoin" => PLAIN.titled("Broadcast Join").pushed("join"),
        "BucketAggregate" => PLAIN.titled("Bucket Aggregate").pushed("buckets"),
        "BucketScan" => PLAIN.titled("Bucket Scan"),
        "ChunkScan" => PLAIN.titled("Chunk Scan"),
        "CoalesceBatchesExec" | "CoalescePartitionsExec" | "CooperativeExec" | "CteInputExec" | "YieldingExec" => {
            EXCHANGE
        }
        "CrossJoinExec" | "NestedLoopJoinExec" => BUFFERING.titled("Nested Loop"),
        "DataSourceExec" => PLAIN.titled("Values Scan").silent(),
        "EachSlot" => PLAIN.titled("Each Slot").pushed("whole slots"),
        "EmptyExec" | "PlaceholderRowExec" => PLAIN.titled("Result"),
        "FilterExec" => PLAIN.pushed("filter"),
        "FirstPointScan" => PLAIN.titled("First Point Scan").pushed("series ends"),
        "FirstRows" => PLAIN.pushed("first rows"),
        "GapFillExec" => OperatorTraits { strings: StringLength::Short, ..HEAVY.pushed("gap filling") },
        "GatherExec" => HEAVY,
        "GatherRowsExec" | "MixingExec" => EXCHANGE,
        "GlobalLimitExec" | "LocalLimitExec" => PLAIN.titled("Limit").pushed("limit"),
        "HashJoinExec" => BUFFERING.titled("Hash Join"),
        "LastPointScan" => PLAIN.titled("Last Point Scan").pushed("series ends"),
        "LazyMemoryExec" | "SeriesExec" => HEAVY.titled("Function Scan").silent(),
        "MaterializedCteExec" => PLAIN.titled("CTE"),
        "MaterializedCteScanExec" => PLAIN.titled("CTE Scan"),
        "MergeScan" => PLAIN.titled("Merge Scan").pushed("order"),
        "MetadataAggregate" => PLAIN.titled("Metadata Aggregate").pushed("metadata"),
        "ProjectionExec" => PLAIN.titled("Result").pushed("projection"),
        "RangeJoinExec" => BUFFERING.titled("Range Join"),
        "RecursiveQueryExec" => HEAVY.titled("Recursive Union").silent(),
        "RepartitionExec" => OperatorTraits { strings: StringLength::Short, ..EXCHANGE },
        "RowByRowExec" => PLAIN.titled("Row By Row").silent(),
        "SerialAppendExec" => PLAIN.titled("Serial Append").silent(),
        "SeriesEndsScan" => PLAIN.titled("Series Ends Scan").pushed("series ends"),
        "SeriesJoin" => HEAVY.titled("Series Join").pushed("series join"),
        "SkipScan" => PLAIN.titled("Skip Scan").pushed("skip scan"),
        "SortExec" => OperatorTraits { strings: StringLength::Long, ..PLAIN },
        "SortExec(TopK)" => PLAIN.titled("Sort").pushed("top-N"),
        "SortMergeJoinExec" => BUFFERING.titled("Merge Join"),
        "SortPreservingMergeExec" => OperatorTraits { strings: StringLength::Short, ..PLAIN.titled("Merge Append") },
        "SpillingJoinExec" => BUFFERING.titled("Hash Join"),
        "StagedExec" => HEAVY,
        "StreamingTableExec" => PLAIN.titled("Catalog Scan").silent(),
        "SubplanScanExec" => HEAVY.titled("Subplan Scan").silent(),
        "SubtotalsExec" => HEAVY.titled("Subtotals"),
        "InterleaveExec" | "UnionExec" => PLAIN.titled("Append"),
        "UnnestExec" => HEAVY.titled("ProjectSet").silent(),
        "BoundedWindowAggExec" | "WindowAggExec" => BUFFERING.titled("WindowAgg").pushed("window"),
        "WorkTableExec" => PLAIN.titled("WorkTable Scan").silent(),
        other if other.ends_with("JoinExec") => BUFFERING,
        _ => PLAIN,
    }
}

impl OperatorTraits {
    const fn titled(self, title: &'static str) -> Self {
        Self { title: Some(title), ..self }
    }

    const fn silent(self) -> Self {
        Self { is_silent: true, ..self }
    }

    const fn pushed(self, word: &'static str) -> Self {
        Self { pushed: Some(word), ..self }
    }
}
