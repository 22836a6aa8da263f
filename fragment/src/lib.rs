//! The language between planner and data node: a part of a physical plan that runs on one shard, over the chunks that a
//! request names.
//!
//! A gateway builds a plan over a [`ChunkScanExec`], adds the operators that [`is_pushable`] allows, and [`encode`]s
//! it. A data node [`decode`]s it once per execution, since a plan with dynamic filters can run only once. It executes
//! the plan with [`task_context`], whose [`ChunkSource`] supplies the leaf's rows. A data node in the gateway's own
//! process gets plans as objects, without encoding ([`SharedFragment`]). Gateway and data node check the plan
//! against the same list of allowed operators, and look up functions in the same list of names.
//!
//! Modules in order; each uses only those above it.

mod walk;
mod operator;
mod timed;
mod scan_strategy;
mod bound;
mod vector;
mod leaf;
mod once;
pub mod join;
mod memory_pool;
mod states;
mod fit_numeric;
mod spans;
mod sorted_ranges;
mod bitmap_probe;
mod pipeline;
mod bare;
mod metadata;
mod trace;
mod column_range;
mod label_matchers;
mod buckets;
mod first_rows;
pub mod only_one;
mod text_input;
mod packed_rows;
mod broadcast;
mod barrier;
mod key_filter;
mod range_key;
pub mod statistics;
pub mod gap_fill;
mod functions;
mod frame_edges;
mod frames;
mod frameless;
mod window_memory;
mod frame_picks;
mod frame_kernels;
mod frame_stream;
mod windows;
mod portable_windows;
mod distinct_groups;
mod paced_exec;
mod each_slot;
mod sorted;
mod choose;
mod series_join;
mod deferred_errors;
mod paced;
mod broadcast_hash;
mod allowed;
mod states_first;
mod schemas;
mod codec;
mod largest;
mod shared;
mod thread_split;
mod top_rows;
mod wanted_end;

use meridian_proto::release::{ClusterVersion, Release};

pub use allowed::{check_allowed, check_stage_operator, is_pushable};
pub use bare::{BARE_VERSION, decode_bare, encode_bare};
pub use barrier::BarrierExec;
pub use bound::{ALTERNATIVES_MAX, ScanBound, bounds_of, neighbour, numeric_key};
pub use broadcast::{BroadcastJoinExec, JoinCondition};
pub use broadcast_hash::{BroadcastHashJoinExec, BroadcastInput};
pub use buckets::{BucketAggregateExec, KeyPredicate, any_of, key_predicate, row_predicates};
pub use choose::choose_scan_strategy;
pub use codec::{decode, decode_operator, encode, encode_operator};
pub use column_range::narrow_to_range;
pub use deferred_errors::{ErrorDeferral, is_data_exception};
pub use distinct_groups::{finish_single_batch, finishes_buckets};
pub use each_slot::EachSlotExec;
pub use first_rows::{FirstRowsExec, FirstRowsMode, KeySort, RankingKind};
pub use fit_numeric::FIT_NUMERIC;
pub use frame_edges::{FrameEdges, ZonedOffset, has_time_offset};
pub use frameless::ranking_kind_of;
pub use functions::{find_aggregate, is_known_aggregate, is_known_scalar};
pub use key_filter::KeyFilter;
pub use largest::{EndableWork, end_largest};
pub use leaf::{BucketStates, ChunkScanExec, ChunkSource, leaf_of, leaves_of, task_context};
pub use memory_pool::{OperatorPool, SORT_MERGE};
pub use meridian_account::{AccountingAllocator, MemoryAccount, charged, inherit_account, thread_bytes};
pub use metadata::MetadataAggregateExec;
pub use once::plan_of;
pub use paced::{finishes_slots, is_one_step, paced};
pub use packed_rows::{PACK_ROW, unpack_rows};
pub use pipeline::{MergeOutcome, aggregate_batches, can_aggregate_batches, execute, merge_in_array};
pub use range_key::{RangeEnds, RangeSections};
pub use scan_strategy::{
    BucketLimit, BucketMeasure, BucketQuery, ScanStrategy, SeriesEndsQuery, SeriesOrder, SortColumn, SummaryAggregate,
    TimeGrid,
};
pub use schemas::{decode_schema, encode_schema};
pub use series_join::{FragmentRewrite, NarrowFn, PartnerChoice, PartnerCount, SeriesCondition, SeriesJoinExec};
pub use series_join::{TimeEdge, is_series_key, is_series_time};
pub use shared::SharedFragment;
pub use sorted::{sorted_groups, sorted_rows};
pub use states_first::states_first;
pub use text_input::TextInput;
pub use thread_split::{over_threads, thread_part};
pub use timed::{OperatorTiming, measured, timed};
pub use top_rows::{TopRows, top_rows};
pub use vector::{EncodedColumns, RowVector, SLICE_BYTES, VectorStream, decode_vectors, split_long_rows};
pub use walk::{PlanWalk, TreeWalk};
pub use wanted_end::{WantedEnd, wanted_end};
pub use windows::{counted, is_window};

/// Version of the plan language. The bytes of a plan fit one major version of DataFusion only, so this number changes
/// with that version, too. Between releases it changes only together with the cluster version (R43).
pub const FRAGMENT_VERSION: u32 = 12;

/// The fragment version of this process. One that acts as the next release has the next one.
#[must_use]
pub fn fragment_version() -> u32 {
    FRAGMENT_VERSION + u32::from(Release::own().version > ClusterVersion::CURRENT)
}
