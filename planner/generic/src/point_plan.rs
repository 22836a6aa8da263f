//! The compiled form of a read by key: a filter over a scan, with the projections, limits and order above it. It is
//! recognized once, when its plan is cached. A statement then binds the predicate and finds the shard, and builds no
//! operator of DataFusion. If its values do not fit, it runs the general plan, which is kept beside.

use std::fmt;
use std::sync::{Arc, OnceLock};

use datafusion::common::tree_node::{Transformed, TransformedResult};
use datafusion::common::{Result, internal_err};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::logical_expr::Operator;
use datafusion::physical_expr::expressions::{BinaryExpr, Column};
use datafusion::physical_expr::utils::collect_columns;
use datafusion::physical_expr::{PhysicalExpr, split_conjunction};
use datafusion::physical_plan::filter::FilterExec;
use datafusion::physical_plan::limit::{GlobalLimitExec, LocalLimitExec};
use datafusion::physical_plan::projection::ProjectionExec;
use datafusion::physical_plan::sorts::sort::SortExec;
use datafusion::physical_plan::{DisplayAs, DisplayFormatType, ExecutionPlan, ExecutionPlanProperties, PlanProperties};
use meridian_fragment::{ChunkScanExec, ScanStrategy, TreeWalk, leaf_of, operator_methods};
use meridian_planner_physical::keyed::{KeyedExec, KeyedProjection, KeyedSteps};
use meridian_planner_physical::remote_scan::RemoteScanExec;
use meridian_proto::catalog::Table;
use meridian_proto::constraint::Constraint;

use crate::bound_expressions::needs_binding;
use crate::generic_scan::{GenericScanExec, PlanBindings};

type Expression = Arc<dyn PhysicalExpr>;
type Plan = Arc<dyn ExecutionPlan>;

#[derive(Debug)]
pub(crate) struct PointPlan {
    general: Plan,
    scan: GenericScanExec,
    key: PointKey,
    predicate: Expression,
    rows_max: usize,
    projections: Arc<[KeyedProjection]>,
    /// Whether a projection has a plan parameter or a late call.
    binds_projections: bool,
}

#[derive(Debug)]
enum PointKey {
    /// The positions of the columns of each unique key that the predicate may name.
    Row(Vec<Vec<usize>>),
    Series {
        sort: Plan,
        /// The leaf that returns the sort's order, if shards can. Only a bound plan tells, so it is found on first use.
        leaf: OnceLock<Option<ChunkScanExec>>,
    },
}

/// The operators above a filter, from the top.
#[derive(Default)]
struct UpperOperators {
    projections: Vec<KeyedProjection>,
    limits: Vec<usize>,
    sort: Option<Plan>,
}

/// Compiles the reads by key in a plan without joins. A series is read this way only by a whole query: other operators
/// above its order could move to the shard, and a write takes a [`KeyedExec`] for one row.
pub(crate) fn with_point_plans(plan: Plan, is_query: bool) -> Result<Plan> {
    let root = Arc::clone(&plan);
    let compiled = plan.transform_down(|node| {
        Ok(match PointPlan::compile(&node, is_query && Arc::ptr_eq(&node, &root))? {
            Some(point) => Transformed::yes(Arc::new(point) as Plan),
            None => Transformed::no(node),
        })
    });
    compiled.data()
}

impl PointPlan {
    fn compile(plan: &Plan, may_read_series: bool) -> Result<Option<Self>> {
        let Some((mut upper, filter)) = split_at_filter(plan) else { return Ok(None) };
        let Some(scan) = filter.input().downcast_ref::<GenericScanExec>() else { return Ok(None) };
        if filter.input().output_partitioning().partition_count() != 1 || !upper.add_limit(filter.fetch()) {
            return Ok(None);
        }

        let key = match upper.sort {
            None => row_key(scan, filter.predicate()),
            Some(sort) if may_read_series => series_key(sort, filter.predicate()),
            Some(_) => None,
        };
        let Some(key) = key else { return Ok(None) };

        let mut projections = upper.projections;
        if let Some(kept) = filter.projection() {
            let read = scan.schema();
            let column = |at: &usize| Arc::new(Column::new(read.field(*at).name(), *at)) as Expression;
            projections.push(KeyedProjection { values: kept.iter().map(column).collect(), schema: filter.schema() });
        }
        projections.reverse();

        let mut values = projections.iter().flat_map(|projection| &projection.values);
        let binds_projections = values.try_fold(false, |found, value| needs_binding(value).map(|own| own || found))?;
        Ok(Some(Self {
            general: Arc::clone(plan),
            scan: scan.clone(),
            key,
            predicate: Arc::clone(filter.predicate()),
            rows_max: upper.limits.into_iter().min().unwrap_or(usize::MAX),
            projections: projections.into(),
            binds_projections,
        }))
    }

    /// `None` unless the plan reads one row from an end of a series.
    pub(crate) fn compile_first_of_series(plan: &Plan) -> Option<Self> {
        let point = Self::compile(plan, true).ok()??;
        if matches!(point.key, PointKey::Series { .. }) && point.rows_max == 1 { Some(point) } else { None }
    }

    pub(crate) fn general(&self) -> &Plan {
        &self.general
    }

    /// The read of one statement; `None` if it needs the general plan. `bind_general` binds a part of that.
    pub(crate) fn bind(
        &self,
        bindings: &PlanBindings,
        bind_general: impl FnOnce(&Plan) -> Result<Option<Plan>>,
    ) -> Result<Option<KeyedExec>> {
        let lacks_order = matches!(&self.key, PointKey::Series { leaf, .. } if matches!(leaf.get(), Some(None)));
        if !bindings.takes_fast_path || lacks_order {
            return Ok(None);
        }
        let (leaf, targets, _) = self.scan.choose_chunks(bindings)?;
        let Ok([target]) = <[_; 1]>::try_from(targets.targets) else { return Ok(None) };

        let predicate = bindings.values.bind(&self.predicate, &leaf.schema())?;
        let leaf = match &self.key {
            PointKey::Row(keys) => {
                let is_named = |position: &usize| leaf.points().any(|(column, _)| column == *position);
                let names_key = keys.iter().any(|key| key.iter().all(is_named));
                if names_key { Some(leaf) } else { None }
            }
            PointKey::Series { .. } if targets.has_older_order => None,
            PointKey::Series { sort, leaf: sorted } => {
                // The order omits the columns that have one value. With exact bounds, these are always the same.
                if sorted.get().is_none() && leaf.for_first_rows(&predicate, self.rows_max).is_some() {
                    let found = self.sorted_leaf(bind_general(sort)?)?;
                    sorted.get_or_init(|| found);
                }
                sorted.get().and_then(|sorted| sorted.as_ref()?.for_first_rows(&predicate, self.rows_max))
            }
        };
        let Some(leaf) = leaf else { return Ok(None) };

        let projections = self.bind_projections(bindings)?;
        let steps = KeyedSteps { predicate, rows_max: self.rows_max, projections };
        let source = Arc::clone(&bindings.reader.source);
        Ok(Some(KeyedExec::new(leaf, target, source, steps, Arc::clone(self.properties()))))
    }

    /// `None` unless the sort has become the order of its leaf.
    fn sorted_leaf(&self, bound_sort: Option<Plan>) -> Result<Option<ChunkScanExec>> {
        let scan = bound_sort.as_ref().and_then(|plan| plan.downcast_ref::<RemoteScanExec>());
        match scan.and_then(|scan| leaf_of(scan.fragment())).map(ChunkScanExec::strategy) {
            Some(order @ ScanStrategy::Sorted(_)) => self.scan.leaf().with_strategy(order.clone()).map(Some),
            _ => Ok(None),
        }
    }

    fn bind_projections(&self, bindings: &PlanBindings) -> Result<Arc<[KeyedProjection]>> {
        if !self.binds_projections {
            return Ok(Arc::clone(&self.projections));
        }
        let mut input = self.scan.schema();
        let bind = |projection: &KeyedProjection| {
            let values = projection.values.iter().map(|value| bindings.values.bind(value, &input));
            let values = values.collect::<Result<_>>()?;
            input = Arc::clone(&projection.schema);
            Ok(KeyedProjection { values, schema: Arc::clone(&input) })
        };
        self.projections.iter().map(bind).collect()
    }
}

impl UpperOperators {
    /// Returns false for a limit that the fast path cannot apply: one of no rows, or one below the sort.
    fn add_limit(&mut self, limit: Option<usize>) -> bool {
        self.limits.extend(limit);
        limit.is_none_or(|rows| rows > 0 && self.sort.is_none())
    }
}

/// `None` if another operator comes before a filter.
fn split_at_filter(plan: &Plan) -> Option<(UpperOperators, &FilterExec)> {
    let mut upper = UpperOperators::default();
    let mut node = plan;
    loop {
        if let Some(filter) = node.downcast_ref::<FilterExec>() {
            return Some((upper, filter));
        }

        let is_limit = node.is::<LocalLimitExec>()
            || node.downcast_ref::<GlobalLimitExec>().is_some_and(|limit| limit.skip() == 0);
        if !upper.add_limit(node.fetch()) {
            return None;
        } else if let Some(projection) = node.downcast_ref::<ProjectionExec>() {
            let values = projection.expr().iter().map(|item| Arc::clone(&item.expr)).collect();
            upper.projections.push(KeyedProjection { values, schema: projection.schema() });
        } else if node.is::<SortExec>() && upper.sort.is_none() {
            upper.sort = Some(Arc::clone(node));
        } else if !is_limit {
            return None;
        }
        node = node.children().first().copied()?;
    }
}

/// `None` unless the predicate has an equality for each column of a unique key.
fn row_key(scan: &GenericScanExec, predicate: &Expression) -> Option<PointKey> {
    let equalities = split_conjunction(predicate).into_iter().filter(|part| operator_of(part) == Some(Operator::Eq));
    let equated: Vec<_> =
        equalities.flat_map(collect_columns).map(|column| scan.leaf().projection()[column.index()]).collect();
    let keys = keys_among(scan.table(), &equated);
    if keys.is_empty() { None } else { Some(PointKey::Row(keys)) }
}

/// The positions of the columns of each unique key that has no column beside the `equated` ones.
pub(crate) fn keys_among(table: &Table, equated: &[usize]) -> Vec<Vec<usize>> {
    let positions_of = |constraint: &Constraint| {
        constraint.key().filter(|key| key.is_plain())?;
        let position_of = |id: &_| table.schema.position_of(*id).filter(|position| equated.contains(position));
        constraint.columns.iter().map(position_of).collect::<Option<Vec<_>>>()
    };
    table.constraints.iter().filter_map(positions_of).collect()
}

/// `None` unless the predicate has only comparisons, and an equality among them.
fn series_key(sort: Plan, predicate: &Expression) -> Option<PointKey> {
    use Operator::{Eq, Gt, GtEq, Lt, LtEq};
    let operators: Vec<_> = split_conjunction(predicate).into_iter().map(operator_of).collect();
    let are_comparisons = operators.iter().all(|operator| matches!(operator, Some(Eq | Gt | GtEq | Lt | LtEq)));
    let fits = are_comparisons && operators.contains(&Some(Eq));
    if fits { Some(PointKey::Series { sort, leaf: OnceLock::new() }) } else { None }
}

fn operator_of(condition: &Expression) -> Option<Operator> {
    condition.downcast_ref::<BinaryExpr>().map(|binary| *binary.op())
}

impl DisplayAs for PointPlan {
    fn fmt_as(&self, _format: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.name(), self.predicate)
    }
}

impl ExecutionPlan for PointPlan {
    operator_methods!(leaf);

    fn name(&self) -> &'static str {
        "PointPlan"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        self.general.properties()
    }

    fn execute(&self, _partition: usize, _context: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        internal_err!("a cached plan was executed before it was bound")
    }
}
