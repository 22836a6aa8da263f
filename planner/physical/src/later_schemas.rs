//! Sends a fragment to tables whose definitions have changed since it was planned (R18). A cursor or a transaction that
//! keeps its snapshot cannot start again, and most changes leave its rows and columns as they were.

use std::sync::Arc;

use datafusion::common::Result;
use datafusion::common::tree_node::{Transformed, TransformedResult};
use meridian_cluster::CatalogView;
use meridian_fragment::join::ExecPlanRef;
use meridian_fragment::{ChunkScanExec, TreeWalk};
use meridian_proto::catalog::Table;

/// The fragment for the schemas that data nodes store in `later`. A leaf whose table has lost a column stays as it is,
/// and is rejected there.
pub(crate) fn in_later_schemas(
    fragment: &ExecPlanRef,
    planned: &CatalogView,
    later: &CatalogView,
) -> Result<ExecPlanRef> {
    let followed = Arc::clone(fragment).transform_up(|node| {
        let leaf = node.downcast_ref::<ChunkScanExec>();
        match leaf.and_then(|leaf| follow_leaf(leaf, planned, later)) {
            Some(leaf) => Ok(Transformed::yes(Arc::new(leaf) as ExecPlanRef)),
            None => Ok(Transformed::no(node)),
        }
    });
    followed.data()
}

/// The definition that a leaf was planned for: the table's, or that of its transaction's own fence.
pub(crate) fn planned_table(leaf: &ChunkScanExec, planned: &CatalogView) -> Option<Arc<Table>> {
    let candidates = [planned.table(leaf.table()).cloned(), planned.stored_table(leaf.table())];
    candidates.into_iter().flatten().find(|table| table.schema.version == leaf.schema_version())
}

fn follow_leaf(leaf: &ChunkScanExec, planned: &CatalogView, later: &CatalogView) -> Option<ChunkScanExec> {
    let before = planned_table(leaf, planned)?;
    let now = later.stored_table(leaf.table())?;
    before.schema.is_prefix_of(&now.schema).then(|| leaf.in_later_schema(&now.schema))
}
