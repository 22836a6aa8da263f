//! The source of a query's rows. It reads on beside changes of its tables, and rejects the columns whose values its
//! snapshot lacks (R18).

use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::datatypes::SchemaRef;
use datafusion::common::Result;
use datafusion::execution::TaskContext;
use futures::StreamExt;
use futures::stream::{self, BoxStream};
use meridian_cluster::CatalogView;
use meridian_fragment::{ChunkScanExec, leaves_of};
use meridian_planner_base::errors::external;
use meridian_proto::catalog::{Table, filled_column_setting};
use meridian_proto::release::ClusterVersion;
use meridian_proto::schema::Column;
use meridian_proto::{ColumnId, Rejection};

use crate::later_schemas::planned_table;
use crate::prune::ScanTarget;
use crate::source::{ClusterSource, FragmentSource, PartitionTraffic, PlannedFragment};
use crate::waves::ChunkWaves;

#[derive(Clone)]
pub struct QuerySource {
    pub source: ClusterSource,
    /// The catalog that the query is planned with.
    pub view: Arc<CatalogView>,
    /// The catalog at the snapshot, if that is the transaction's.
    pub first_view: Option<Arc<CatalogView>>,
}

impl std::fmt::Debug for QuerySource {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.source.fmt(f)
    }
}

impl FragmentSource for QuerySource {
    fn open(
        &self,
        target: ScanTarget,
        fragment: Arc<PlannedFragment>,
        schema: SchemaRef,
        traffic: Arc<PartitionTraffic>,
        context: Arc<TaskContext>,
    ) -> BoxStream<'static, Result<RecordBatch>> {
        if let Err(rejection) = self.check(&fragment) {
            return stream::iter([Err(external(rejection))]).boxed();
        }
        let Some(waves) = ChunkWaves::plan(fragment.plan(), &target, &self.view) else {
            return self.source.run(target, fragment, schema, traffic, context, Some(Arc::clone(&self.view)));
        };

        let Self { source, view, .. } = self.clone();
        waves.run(move |wave| {
            let (fragment, schema) = (Arc::clone(&fragment), Arc::clone(&schema));
            source.run(wave, fragment, schema, Arc::clone(&traffic), Arc::clone(&context), Some(Arc::clone(&view)))
        })
    }

    fn cluster_source(&self, fragment: &PlannedFragment) -> Option<&ClusterSource> {
        self.check(fragment).is_ok().then_some(&self.source)
    }
}

impl QuerySource {
    fn check(&self, fragment: &PlannedFragment) -> Result<(), Rejection> {
        let Some(first_view) = self.first_view.as_ref().filter(|first| !first.has_definitions_of(&self.view)) else {
            return Ok(());
        };
        leaves_of(fragment.plan()).into_iter().try_for_each(|leaf| self.check_leaf(leaf, first_view))
    }

    fn check_leaf(&self, leaf: &ChunkScanExec, first_view: &CatalogView) -> Result<(), Rejection> {
        let Some(table) = planned_table(leaf, &self.view) else { return Ok(()) };
        let read = leaf.projection().iter().filter_map(|position| table.schema.columns.get(*position));
        check_not_filled(&table, read, first_view, &self.view)
    }
}

/// Rejects columns that another transaction has added since `first_view`, and filled row by row. The rows at the
/// snapshot of `first_view` have NULL there, which the columns never held.
pub fn check_not_filled<'a>(
    table: &Table,
    columns: impl IntoIterator<Item = &'a Column>,
    first_view: &CatalogView,
    view: &CatalogView,
) -> Result<(), Rejection> {
    // The snapshot has no rows of a later table.
    let (Some(first), Some(committed)) = (first_view.table(table.id), view.table(table.id)) else { return Ok(()) };
    let last_filled = view.setting(&filled_column_setting(table.id)).and_then(|id| id.parse().ok()).map(ColumnId);
    let is_noted = first_view.cluster_version() >= ClusterVersion::THIRD;

    for column in columns {
        let is_added = column.id > first.last_column && column.id <= committed.last_column;
        let may_be_filled = if is_noted {
            last_filled.is_some_and(|last| column.id <= last)
        } else {
            let is_retyped = first.schema.position(&column.name).is_some();
            let is_generated = table.generated(column.id).is_some();
            is_retyped || is_generated || column.default.is_some() || column.domain_oid().is_some()
        };
        if is_added && may_be_filled && column.missing.is_none() {
            let message =
                format!("column \"{}\" of table \"{}\" was filled after the snapshot", column.name, table.name);
            return Err(Rejection::Conflict(message));
        }
    }
    Ok(())
}
