//! Facts about the operators of physical plans, for EXPLAIN and for the limits of statements. Operators are known by
//! their names, since a wrapper that counts memory keeps the name but not the type.

use datafusion::physical_plan::ExecutionPlan;

#[derive(Clone, Copy)]
pub struct Facts {
    /// PostgreSQL's name of the operator, where it differs from DataFusion's.
    pub title: Option<&'static str>,
    /// The operator's word in EXPLAIN's list of what runs on shards.
    pub pushed: Option<&'static str>,
    /// Whether the operator only hands batches from partition to partition.
    pub is_exchange: bool,
    /// Whether the operator turns few rows into many, or computes over many rows at once.
    pub is_heavy: bool,
    /// The texts that the operator stores, if its rows have any.
    pub texts: Texts,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Texts {
    /// No operator of the plan stores or rebuilds rows with texts.
    None,
    /// Texts are few or short: names of series, or the first rows of a sort.
    Short,
    Long,
}

const PLAIN: Facts = Facts { title: None, pushed: None, is_exchange: false, is_heavy: false, texts: Texts::None };
const EXCHANGE: Facts = Facts { is_exchange: true, ..PLAIN };
const HEAVY: Facts = Facts { is_heavy: true, ..PLAIN };
/// An operator that is heavy and also keeps its input.
const BUFFERING: Facts = Facts { texts: Texts::Long, ..HEAVY };

pub fn facts_of(plan: &dyn ExecutionPlan) -> Facts {
    match plan.name() {
        "AggregateExec" => Facts { texts: Texts::Long, ..PLAIN.pushed("aggregate") },
        "BroadcastJoin" => PLAIN.titled("Broadcast Join").pushed("join"),
        "BucketAggregate" => PLAIN.titled("Bucket Aggregate").pushed("buckets"),
        "CoalesceBatchesExec" | "CoalescePartitionsExec" | "CooperativeExec" => EXCHANGE,
        "CrossJoinExec" | "NestedLoopJoinExec" => BUFFERING.titled("Nested Loop"),
        "DataSourceExec" => PLAIN.titled("Values Scan"),
        "EmptyExec" | "PlaceholderRowExec" => PLAIN.titled("Result"),
        "FilterExec" => PLAIN.pushed("filter"),
        "FirstPointScan" | "LastPointScan" | "SeriesEndsScan" => PLAIN.pushed("series ends"),
        "FirstRows" => PLAIN.pushed("first rows"),
        "GapFillExec" => Facts { texts: Texts::Short, ..HEAVY.pushed("gap filling") },
        "GlobalLimitExec" | "LocalLimitExec" => PLAIN.titled("Limit").pushed("limit"),
        "HashJoinExec" => BUFFERING.titled("Hash Join"),
        "LazyMemoryExec" | "RecursiveQueryExec" | "SeriesExec" | "UnnestExec" => HEAVY,
        "MergeScan" => PLAIN.pushed("order"),
        "MetadataAggregate" => PLAIN.titled("Metadata Aggregate").pushed("metadata"),
        "ProjectionExec" => PLAIN.titled("Result").pushed("projection"),
        "RepartitionExec" => Facts { texts: Texts::Short, ..EXCHANGE },
        "SkipScan" => PLAIN.pushed("skip scan"),
        "SortExec" => Facts { texts: Texts::Long, pushed: plan.fetch().map(|_| "top-N"), ..PLAIN },
        "SortMergeJoinExec" => BUFFERING.titled("Merge Join"),
        "SortPreservingMergeExec" => Facts { texts: Texts::Short, ..PLAIN.titled("Merge Append") },
        "UnionExec" => PLAIN.titled("Append"),
        "BoundedWindowAggExec" | "WindowAggExec" => BUFFERING.titled("WindowAgg"),
        other if other.ends_with("JoinExec") => BUFFERING,
        _ => PLAIN,
    }
}

impl Facts {
    const fn titled(self, title: &'static str) -> Self {
        Self { title: Some(title), ..self }
    }

    const fn pushed(self, word: &'static str) -> Self {
        Self { pushed: Some(word), ..self }
    }
}
