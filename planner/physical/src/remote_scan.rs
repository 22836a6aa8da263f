//! The leaf of a gateway's plan. It has one partition for each shard of a data node. All partitions run the same
//! fragment, each over its own chunks.

use std::fmt;
use std::sync::{Arc, OnceLock};

use arrow::datatypes::SchemaRef;
use bytes::Bytes;
use datafusion::common::{Result, internal_err};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_plan::execution_plan::{Boundedness, EmissionType, SchedulingType};
use datafusion::physical_plan::limit::LocalLimitExec;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::{DisplayAs, DisplayFormatType, ExecutionPlan, Partitioning, PlanProperties};
use meridian_cluster::{CatalogView, SendableFragment};
use meridian_fragment::join::JoinExprRef;
use meridian_fragment::{BroadcastHashJoinExec, TreeWalk};
use meridian_fragment::{ChunkScanExec, operator_methods};
use meridian_planner_base::errors::external;
use meridian_proto::Rejection;
use meridian_proto::catalog::Table;
use tokio::task::JoinHandle;

use crate::prune::{ScanTargets, bounds, prune};
use crate::source::{ClusterSource, FragmentSource, PartitionTraffic, PlannedFragment};
use crate::statistics::{BackgroundAnalyze, ScanEstimate, StatisticsCache, TableStatistics};
use crate::yielding::time_sliced;

/// A scan on data nodes. Immutable except for its counters.
#[derive(Debug)]
pub struct RemoteScanExec {
    table: Arc<Table>,
    /// The tables of the fragment's further leaves. They have the same space dimensions.
    joined: Vec<(Arc<Table>, Option<Arc<ChunkSelection>>)>,
    targets: Arc<ScanTargets>,
    fragment: Arc<PlannedFragment>,
    source: Arc<dyn FragmentSource>,
    properties: Arc<PlanProperties>,
    /// Whether specialized leaves may replace the plain scan.
    uses_scan_strategies: bool,
    /// Whether a join of the fragment belongs to a view with `security_barrier`. No aggregate may move below it.
    has_barrier_join: bool,
    /// Counters for each partition.
    traffic: Vec<Arc<PartitionTraffic>>,
    selection: Option<Arc<ChunkSelection>>,
}

/// How the chunks of a query's scan were chosen. The sides of joins may narrow the choice.
#[derive(Debug)]
pub(crate) struct ChunkSelection {
    pub view: Arc<CatalogView>,
    pub statistics: Arc<StatisticsCache>,
    pub statistics_collector: Arc<dyn BackgroundAnalyze>,
    /// Conditions over all columns of the table.
    pub predicates: Vec<JoinExprRef>,
    pub estimate: OnceLock<ScanEstimate>,
    pub hides_rows: bool,
}

impl RemoteScanExec {
    /// `fragment` is a plan over a chunk scan with one partition. There must be at least one target.
    pub(crate) fn try_new(
        table: Arc<Table>,
        targets: Arc<ScanTargets>,
        fragment: Arc<dyn ExecutionPlan>,
        source: Arc<dyn FragmentSource>,
    ) -> Result<Self> {
        if targets.targets.is_empty() {
            return internal_err!("the scan of table {} was planned although no chunk is left to read", table.name);
        }

        let inner = fragment.properties();
        let properties = PlanProperties::new(
            inner.equivalence_properties().clone(),
            Partitioning::UnknownPartitioning(targets.targets.len()),
            EmissionType::Incremental,
            Boundedness::Bounded,
        )
        // The scan yields by itself, so DataFusion need not add an operator that yields.
        .with_scheduling_type(SchedulingType::Cooperative);

        let traffic = targets.targets.iter().map(|_| Arc::default()).collect();
        let fragment = Arc::new(PlannedFragment::of_targets(fragment, &targets.targets));
        Ok(Self {
            table,
            joined: Vec::new(),
            targets,
            fragment,
            source,
            properties: Arc::new(properties),
            uses_scan_strategies: false,
            has_barrier_join: false,
            traffic,
            selection: None,
        })
    }

    /// The same scan with another fragment over the same leaf.
    pub fn with_fragment(&self, fragment: Arc<dyn ExecutionPlan>) -> Result<Self> {
        let scan =
            Self::try_new(Arc::clone(&self.table), Arc::clone(&self.targets), fragment, Arc::clone(&self.source))?;
        Ok(Self {
            selection: self.selection.clone(),
            joined: self.joined.clone(),
            has_barrier_join: self.has_barrier_join,
            ..scan.with_scan_strategies(self.uses_scan_strategies)
        })
    }

    pub(crate) fn with_selection(self, selection: ChunkSelection) -> Self {
        Self { selection: Some(Arc::new(selection)), ..self }
    }

    /// The scan of those chunks that may also satisfy `more`; `None` if there are none. Nothing may be pushed down yet.
    pub(crate) fn restricted(&self, more: Vec<JoinExprRef>) -> Result<Option<Self>> {
        let (Some(leaf), Some(known)) = (self.fragment().downcast_ref::<ChunkScanExec>(), &self.selection) else {
            return self.with_fragment(Arc::clone(self.fragment())).map(Some);
        };

        let leaf = leaf.with_bounds(bounds(&more, leaf.table_schema()))?;
        // The newest list of keys is the one that prunes slots.
        let predicates = [more, known.predicates.clone()].concat();
        let targets =
            prune(&known.view, &self.table, leaf.bounds(), &predicates).map_err(external)?.within(&self.targets);
        if targets.targets.is_empty() {
            return Ok(None);
        }

        let scan = Self::try_new(Arc::clone(&self.table), Arc::new(targets), Arc::new(leaf), Arc::clone(&self.source))?;
        Ok(Some(scan.with_scan_strategies(self.uses_scan_strategies).with_selection(ChunkSelection {
            view: Arc::clone(&known.view),
            statistics: Arc::clone(&known.statistics),
            statistics_collector: Arc::clone(&known.statistics_collector),
            predicates,
            estimate: OnceLock::new(),
            hides_rows: known.hides_rows,
        })))
    }

    /// The rows that the conditions of a leaf select.
    pub(crate) fn estimate(&self, leaf: &ChunkScanExec) -> Option<&ScanEstimate> {
        let (table, known) = self.tables().find(|(table, _)| table.id == leaf.table())?;
        let known = known.as_ref()?;
        Some(known.estimate.get_or_init(|| known.statistics.estimate(table, &known.predicates, known.hides_rows)))
    }

    /// The fragment's tables that have statistics.
    pub(crate) fn analyzed_tables(&self) -> impl Iterator<Item = (&Arc<Table>, Arc<TableStatistics>)> {
        self.tables().filter_map(|(table, known)| Some((table, known.as_ref()?.statistics.of(table)?)))
    }

    /// Asks for statistics of the table, which later statements will find. Returns the refresh, if one has begun.
    pub(crate) fn request_analyze(&self) -> Option<JoinHandle<()>> {
        self.selection.as_ref()?.statistics_collector.request(&self.table)
    }

    /// The source with which a data node can run this scan for the gateway.
    pub(crate) fn cluster_source(&self) -> Option<&ClusterSource> {
        self.source.cluster_source(&self.fragment)
    }

    pub(crate) fn encoded_fragment(&self) -> Result<Bytes, Rejection> {
        self.fragment.encoded()
    }

    fn tables(&self) -> impl Iterator<Item = (&Arc<Table>, &Option<Arc<ChunkSelection>>)> {
        std::iter::once((&self.table, &self.selection)).chain(self.joined.iter().map(|(table, known)| (table, known)))
    }

    /// [`Self::with_fragment`] for a scan that runs in place of this one, and counts its traffic here.
    pub(crate) fn in_place(&self, fragment: Arc<dyn ExecutionPlan>) -> Result<Self> {
        Ok(Self { traffic: self.traffic.clone(), ..self.with_fragment(fragment)? })
    }

    /// One scan for a fragment with the leaves of this scan and of `inner`.
    pub(crate) fn joined_with(
        &self,
        inner: &Self,
        targets: ScanTargets,
        fragment: Arc<dyn ExecutionPlan>,
    ) -> Result<Self> {
        let scan = Self::try_new(Arc::clone(&self.table), Arc::new(targets), fragment, Arc::clone(&self.source))?;
        let joined = self
            .tables()
            .skip(1)
            .chain(inner.tables())
            .map(|(table, known)| (Arc::clone(table), known.clone()))
            .collect();
        Ok(Self { joined, selection: self.selection.clone(), ..scan.with_scan_strategies(self.uses_scan_strategies) })
    }

    /// The table that a leaf of the fragment reads.
    pub(crate) fn table_of(&self, leaf: &ChunkScanExec) -> Option<&Arc<Table>> {
        self.tables().map(|(table, _)| table).find(|table| table.id == leaf.table())
    }

    /// The scan in place of a security barrier directly above it.
    pub(crate) fn behind_barrier(&self) -> Result<Self> {
        let has_barrier_join = self.fragment().exists(|operator| Ok(operator.is::<BroadcastHashJoinExec>()))?;
        Ok(Self { has_barrier_join, ..self.with_fragment(Arc::clone(self.fragment()))? })
    }

    pub(crate) fn has_barrier_join(&self) -> bool {
        self.has_barrier_join
    }

    pub(crate) fn with_scan_strategies(self, uses_scan_strategies: bool) -> Self {
        Self { uses_scan_strategies, ..self }
    }

    pub(crate) fn uses_scan_strategies(&self) -> bool {
        self.uses_scan_strategies
    }

    pub fn fragment(&self) -> &Arc<dyn ExecutionPlan> {
        self.fragment.plan()
    }

    pub fn table(&self) -> &Arc<Table> {
        &self.table
    }

    pub fn targets(&self) -> &ScanTargets {
        &self.targets
    }

    pub(crate) fn traffic(&self) -> &[Arc<PartitionTraffic>] {
        &self.traffic
    }
}

impl DisplayAs for RemoteScanExec {
    fn fmt_as(&self, _format: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "RemoteScanExec: table={}, partitions={}", self.table.name, self.targets.targets.len())?;
        let mut node: Option<&Arc<dyn ExecutionPlan>> = Some(self.fragment());
        write!(f, ", fragment=[")?;
        let mut first = true;
        while let Some(plan) = node {
            write!(f, "{}{}", if first { "" } else { " <- " }, plan.name())?;
            first = false;
            node = plan.children().first().copied();
        }
        write!(f, "]")
    }
}

impl ExecutionPlan for RemoteScanExec {
    operator_methods!(leaf);

    fn name(&self) -> &'static str {
        "RemoteScanExec"
    }

    fn schema(&self) -> SchemaRef {
        self.fragment().schema()
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }

    fn execute(&self, partition: usize, context: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        let Some(target) = self.targets.targets.get(partition) else {
            return internal_err!("a remote scan has no partition {partition}");
        };

        let traffic = Arc::clone(&self.traffic[partition]);
        let rows = self.source.open(target.clone(), Arc::clone(&self.fragment), self.schema(), traffic, context);
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), time_sliced(rows))))
    }

    fn supports_limit_pushdown(&self) -> bool {
        false
    }

    /// Limits each shard to `limit` rows.
    fn with_fetch(&self, limit: Option<usize>) -> Option<Arc<dyn ExecutionPlan>> {
        let limit = limit?;
        let fragment = Arc::new(LocalLimitExec::new(Arc::clone(self.fragment()), limit));
        self.with_fragment(fragment).ok().map(|scan| Arc::new(scan) as Arc<dyn ExecutionPlan>)
    }

    fn fetch(&self) -> Option<usize> {
        self.fragment().downcast_ref::<LocalLimitExec>().map(LocalLimitExec::fetch)
    }
}
