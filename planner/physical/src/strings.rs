//! Plans whose operators store strings, which may have any length. Such plans use smaller batches. Plans with long
//! strings also take turns.
//!
//! Operators measure their buffers in batches, not in bytes. 8192 rows with strings of 2 KB are 16 MiB, and one plan
//! may have ten such buffers. If many statements run at once, each has less memory. So it spills shorter runs, and
//! merges them more often. Forty such statements together filled a disk, whereas in turn they needed none.

use std::sync::Arc;

use arrow::datatypes::{DataType, Schema};
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::sorts::sort::SortExec;
use meridian_fragment::{ChunkScanExec, finishes_slots, leaves_of};
use meridian_proto::ColumnId;
use meridian_proto::catalog::{Table, TableKind};
use meridian_proto::series::SeriesReason;

use crate::joins::StagedExec;
use crate::operators::{StringLength, facts_of};
use crate::remote_scan::RemoteScanExec;
use crate::shuffle::GatherExec;

/// Number of rows in a batch of plans that store strings.
pub const TEXT_BATCH_ROWS: usize = 1024;
/// Memory per turn: one plan with long strings may run for each 32 MiB of the statements' memory.
pub const TURN_BYTES: usize = 32 << 20;

/// Maximum LIMIT of a sort that counts as storing few rows.
const SHORT_ROWS_MAX: usize = 10_000;

/// The kind of strings that the operators of a plan store.
pub fn stored_strings(plan: &dyn ExecutionPlan) -> StringLength {
    if let Some(staged) = plan.downcast_ref::<StagedExec>() {
        return stored_strings(staged.plan().as_ref());
    }
    if let Some(gather) = plan.downcast_ref::<GatherExec>() {
        return stored_strings(gather.replaced().as_ref());
    }
    // The gateway finishes the slots that do not fit a shard.
    if let Some(scan) = plan.downcast_ref::<RemoteScanExec>().filter(|scan| finishes_slots(scan.fragment())) {
        let is_long =
            |leaf: &ChunkScanExec| scan.table_of(leaf).is_some_and(|table| has_long_strings(table, &leaf.schema()));
        return if leaves_of(scan.fragment()).into_iter().any(is_long) {
            StringLength::Long
        } else {
            StringLength::None
        };
    }
    let children = plan.children();
    let is_text = |child: &&Arc<dyn ExecutionPlan>| has_strings(&child.schema());
    let below = children.iter().map(|child| stored_strings(child.as_ref())).max().unwrap_or(StringLength::None);
    match holds(plan) {
        StringLength::None => below,
        _ if !children.iter().any(is_text) && !has_strings(&plan.schema()) => below,
        StringLength::Long if children.iter().any(|child| reads_long_strings(child.as_ref())) => StringLength::Long,
        _ => below.max(StringLength::Short),
    }
}

/// The kind of strings that an operator stores if its rows have strings.
fn holds(plan: &dyn ExecutionPlan) -> StringLength {
    let is_short_sort = plan.downcast_ref().and_then(SortExec::fetch).is_some_and(|rows| rows <= SHORT_ROWS_MAX);
    if is_short_sort { StringLength::Short } else { facts_of(plan).strings }
}

fn has_strings(schema: &Schema) -> bool {
    schema.fields().iter().any(|field| is_text(field.data_type()))
}

fn is_text(data_type: &DataType) -> bool {
    match data_type {
        DataType::Dictionary(_, value) => is_text(value),
        DataType::Boolean | DataType::FixedSizeBinary(_) => false,
        other => !other.is_primitive(),
    }
}

/// Whether the plan reads strings of a hypertable other than the names of its series.
fn reads_long_strings(plan: &dyn ExecutionPlan) -> bool {
    if let Some(gather) = plan.downcast_ref::<GatherExec>() {
        return reads_long_strings(gather.replaced().as_ref());
    }
    match plan.downcast_ref::<RemoteScanExec>() {
        Some(scan) => has_long_strings(scan.table(), &scan.schema()),
        None => plan.children().into_iter().any(|child| reads_long_strings(child.as_ref())),
    }
}

fn has_long_strings(table: &Table, columns: &Schema) -> bool {
    columns.fields().iter().any(|field| is_text(field.data_type()) && !names_series(table, field.name()))
}

/// Whether a column has short strings, because it identifies series or belongs to a plain table. Plain tables
/// are small.
fn names_series(table: &Table, column: &str) -> bool {
    let TableKind::Hypertable(hypertable) = &table.kind else { return true };
    let is_named = |id: &ColumnId| table.schema.column(*id).is_some_and(|known| known.name == column);
    let of_space = hypertable.space.iter().map(|dimension| &dimension.column);
    let of_segments = hypertable.compression.iter().flat_map(|compression| &compression.segment_by);
    // A column that was chosen for the space it saves may well have long strings.
    let series = hypertable.series.iter().filter(|series| series.reason != SeriesReason::Size);
    of_space.chain(of_segments).chain(series.flat_map(|series| &series.columns)).any(is_named)
}

#[cfg(test)]
mod tests {
    use arrow::datatypes::Field;
    use datafusion::physical_expr::PhysicalExpr;
    use datafusion::physical_expr::expressions::col;
    use datafusion::physical_plan::Partitioning;
    use datafusion::physical_plan::empty::EmptyExec;
    use datafusion::physical_plan::limit::GlobalLimitExec;
    use datafusion::physical_plan::repartition::RepartitionExec;

    use super::*;

    #[test]
    fn operators_that_store_strings_are_found() {
        let texts = |data_type: DataType| {
            let schema = Arc::new(Schema::new(vec![Field::new("a", data_type, true)]));
            let key: Arc<dyn PhysicalExpr> = col("a", &schema).unwrap();
            let rows: Arc<dyn ExecutionPlan> = Arc::new(EmptyExec::new(schema));
            assert_eq!(stored_strings(rows.as_ref()), StringLength::None);
            let spread = RepartitionExec::try_new(rows, Partitioning::Hash(vec![key], 2)).unwrap();
            stored_strings(&GlobalLimitExec::new(Arc::new(spread), 0, Some(1)))
        };
        for data_type in [DataType::Utf8, DataType::Binary, DataType::new_list(DataType::Float64, true)] {
            assert_eq!(texts(data_type), StringLength::Short);
        }
        for data_type in [DataType::Float64, DataType::Boolean, DataType::FixedSizeBinary(16)] {
            assert_eq!(texts(data_type), StringLength::None);
        }
    }
}
