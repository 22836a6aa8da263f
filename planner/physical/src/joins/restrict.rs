//! Carries the values that a column must have down to the scans. There they prune slots, chunks, row groups and series.
//! The operator that knows the values still checks them, so a restriction may stop anywhere, or let other rows pass.

use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::array::{Array, ArrayRef};
use arrow::compute::{SortOptions, cast, filter, is_not_null, sort_to_indices};
use arrow::datatypes::Schema;
use datafusion::common::hash_utils::{RandomState, create_hashes};
use datafusion::common::{JoinSide, JoinType, Result, ScalarValue};
use datafusion::functions_aggregate::min_max::{MaxAccumulator, MinAccumulator};
use datafusion::logical_expr::Accumulator;
use datafusion::logical_expr::Operator;
use datafusion::physical_expr::expressions::Column;
use datafusion::physical_expr::expressions::{BinaryExpr, CastExpr, Literal, in_list, lit};
use datafusion::physical_expr::utils::split_conjunction;
use datafusion::physical_expr::window::WindowExpr;
use datafusion::physical_plan::aggregates::AggregateExec;
use datafusion::physical_plan::empty::EmptyExec;
use datafusion::physical_plan::filter::{FilterExec, FilterExecBuilder};
use datafusion::physical_plan::joins::utils::ColumnIndex;
use datafusion::physical_plan::projection::ProjectionExec;
use datafusion::physical_plan::union::UnionExec;
use datafusion::physical_plan::windows::{BoundedWindowAggExec, WindowAggExec};
use meridian_fragment::join::substituted;
use meridian_fragment::join::{ExecPlanRef, InMemoryJoin, JoinExprRef, column, position_of};
use meridian_fragment::{BarrierExec, ChunkScanExec, FirstRowsExec, KeyFilter};

use super::over;
use crate::operators::facts_of;
use crate::remote_scan::RemoteScanExec;
use crate::rules::push_down::filter_for_shards;

/// Keys up to which they are listed. A list also prunes slots and row groups, but each key costs time to plan.
const LISTED_MAX: usize = 128;
/// Share of a column's distinct values up to which each row is tested for the keys.
const TESTED_SHARE_MAX: f64 = 0.5;

/// The values of a column that matter. NULL is never among them.
pub(super) enum ColumnRestriction {
    Compared(Operator, ScalarValue),
    Keys(Box<JoinKeySet>),
}

pub(super) struct JoinKeySet {
    values: ArrayRef,
    ends: [ScalarValue; 2],
    listed: Option<Vec<ScalarValue>>,
    count: usize,
    filter: KeyFilter,
}

/// Restricts a plan to the rows whose `key` may be one of `values`.
pub(super) fn to_keys(plan: &ExecPlanRef, key: &JoinExprRef, values: &ArrayRef) -> Result<ExecPlanRef> {
    let schema = plan.schema();
    let is_wider = |cast: &&CastExpr| cast.cast_type().is_integer();
    let narrow = key.downcast_ref::<CastExpr>().filter(is_wider).and_then(|cast| position_of(cast.expr()));
    let narrow = narrow.filter(|at| schema.field(*at).data_type().is_integer());
    let Some(position) = position_of(key).or(narrow).filter(|at| KeyFilter::takes(schema.field(*at).data_type()))
    else {
        return Ok(Arc::clone(plan));
    };
    // A value that the column's type cannot hold becomes NULL, and equals no key.
    let values = cast(values, schema.field(position).data_type())?;
    let values = filter(&values, &is_not_null(&values)?)?;
    if values.is_empty() {
        return restrict(
            plan,
            position,
            &ColumnRestriction::Compared(Operator::Eq, ScalarValue::try_from(values.data_type())?),
            false,
        );
    }
    restrict(plan, position, &ColumnRestriction::Keys(Box::new(JoinKeySet::of(&values)?)), false)
}

/// Narrows a scan without pushed operators to the chunks and bounds in which `key` may be one of `values`. Adds a
/// condition on its rows to `tests`, by which shards can seek those keys. `None` if no chunk has such a row.
pub fn scan_for_keys(
    scan: RemoteScanExec,
    key: &JoinExprRef,
    values: &ArrayRef,
    tests: &mut Vec<JoinExprRef>,
) -> Result<Option<RemoteScanExec>> {
    let restricted = to_keys(&(Arc::new(scan) as ExecPlanRef), key, values)?;
    let filter = restricted.downcast_ref::<FilterExec>();
    tests.extend(filter.map(|filter| Arc::clone(filter.predicate())));

    let scan = filter.map_or(&restricted, FilterExec::input).downcast_ref::<RemoteScanExec>();
    scan.map(|scan| scan.with_fragment(Arc::clone(scan.fragment()))).transpose()
}

/// Restricts the right side of a join to the rows that pass its inequalities with at least one of the `left` rows.
pub(super) fn to_ends(mut right: ExecPlanRef, join: &InMemoryJoin, left: &RecordBatch) -> Result<ExecPlanRef> {
    let (schema, width) = (right.schema(), left.num_columns());
    let numbered = |column: &ColumnIndex| {
        Arc::new(Column::new("", column.index + if column.side == JoinSide::Left { 0 } else { width })) as JoinExprRef
    };
    let Some(filter) = join.filter_over(numbered)? else { return Ok(right) };
    for term in split_conjunction(&filter).into_iter().filter_map(|term| term.downcast_ref::<BinaryExpr>()) {
        let sides =
            [Some((term.left(), *term.op(), term.right())), term.op().swap().map(|op| (term.right(), op, term.left()))];
        let is_between = |(own, _, other): &(&JoinExprRef, Operator, &JoinExprRef)| {
            bare(own).is_some_and(|at| at >= width) && bare(other).is_some_and(|at| at < width)
        };
        let Some((own, operator, other)) = sides.into_iter().flatten().find(is_between) else { continue };
        let descending = match operator {
            Operator::Gt | Operator::GtEq => false,
            Operator::Lt | Operator::LtEq => true,
            _ => continue,
        };
        let values =
            substituted(other, &|at| column(left.schema_ref(), at))?.evaluate(left)?.into_array(left.num_rows())?;
        if values.data_type().is_primitive() {
            let own = substituted(own, &|at| column(&schema, at - width))?;
            right = filtered(right, Arc::new(BinaryExpr::new(own, operator, lit(end_of(&values, descending)?))))?;
        }
    }
    Ok(right)
}

/// The column of an expression that is only that, or a float whose minus zero is made zero. Neither can fail.
fn bare(expr: &JoinExprRef) -> Option<usize> {
    let is_zero = |literal: &Literal| {
        matches!(literal.value(), ScalarValue::Float64(Some(0.0)) | ScalarValue::Float32(Some(0.0)))
    };
    let sum = expr.downcast_ref::<BinaryExpr>().filter(|binary| *binary.op() == Operator::Plus);
    position_of(sum.filter(|binary| binary.right().downcast_ref().is_some_and(is_zero)).map_or(expr, BinaryExpr::left))
}

/// The first of some values in an order; NULL if all are.
fn end_of(values: &ArrayRef, descending: bool) -> Result<ScalarValue> {
    if KeyFilter::takes(values.data_type()) {
        let mut end: Box<dyn Accumulator> = match descending {
            true => Box::new(MaxAccumulator::try_new(values.data_type())?),
            false => Box::new(MinAccumulator::try_new(values.data_type())?),
        };
        return end.update_batch(std::slice::from_ref(values)).and_then(|()| end.evaluate());
    }
    let first = sort_to_indices(values, Some(SortOptions { descending, nulls_first: false }), Some(1))?;
    ScalarValue::try_from_array(values, first.value(0) as usize)
}

/// A filter whose comparisons with constants restrict its input.
pub(super) fn filtered(input: ExecPlanRef, condition: JoinExprRef) -> Result<ExecPlanRef> {
    let mut input = input;
    for comparison in split_conjunction(&condition).into_iter().filter_map(|term| term.downcast_ref::<BinaryExpr>()) {
        let (left, right, operator) = (comparison.left(), comparison.right(), *comparison.op());
        let sides = [Some((left, operator, right)), operator.swap().map(|swapped| (right, swapped, left))];
        let bare = |(one, operator, other): (&JoinExprRef, Operator, &JoinExprRef)| {
            Some((position_of(one)?, operator, other.downcast_ref::<Literal>()?.value().clone()))
        };
        if let Some((position, operator, value)) = sides.into_iter().flatten().find_map(bare)
            && matches!(operator, Operator::Eq | Operator::Lt | Operator::LtEq | Operator::Gt | Operator::GtEq)
            && KeyFilter::takes(&value.data_type())
        {
            input = restrict(&input, position, &ColumnRestriction::Compared(operator, value), true)?;
        }
    }
    filter_for_shards(FilterExecBuilder::new(condition, input))
}

/// `is_tested`: the operators directly above test the values, and will join the scan's fragment.
fn restrict(plan: &ExecPlanRef, position: usize, values: &ColumnRestriction, is_tested: bool) -> Result<ExecPlanRef> {
    if plan.fetch().is_some() {
        return Ok(Arc::clone(plan));
    }
    if let Some(scan) = plan.downcast_ref::<RemoteScanExec>() {
        return restricted_scan(plan, scan, position, values, is_tested);
    }
    // A join of an `int` with a `bigint` gets its key from a projection.
    if let Some(projection) = plan.downcast_ref::<ProjectionExec>()
        && let ColumnRestriction::Keys(keys) = values
        && projection.expr()[position].expr.is::<CastExpr>()
    {
        return over(plan, vec![to_keys(projection.input(), &projection.expr()[position].expr, &keys.values)?]);
    }

    let is_tested = is_tested && (plan.is::<FilterExec>() || plan.is::<ProjectionExec>());
    let sources = sources_of(plan, position);
    let restricted = |(at, input): (usize, &ExecPlanRef)| match sources.get(at).copied().flatten() {
        Some(position) => restrict(input, position, values, is_tested),
        None => Ok(Arc::clone(input)),
    };
    over(plan, plan.children().into_iter().enumerate().map(restricted).collect::<Result<_>>()?)
}

/// For each input, the column whose other values lead only to rows with other values at `position`.
fn sources_of(plan: &ExecPlanRef, position: usize) -> Vec<Option<usize>> {
    let inputs = plan.children();
    if let Some(join) = InMemoryJoin::of(plan) {
        return sources_in_join(&join, &inputs[0].schema(), &inputs[1].schema(), position);
    }
    let is_key = |keys: &[JoinExprRef]| keys.iter().any(|key| position_of(key) == Some(position));
    let in_partitions = |windows: &[Arc<dyn WindowExpr>]| windows.iter().all(|window| is_key(window.partition_by()));
    let source = if let Some(filter) = plan.downcast_ref::<FilterExec>() {
        Some(filter.projection().as_ref().map_or(position, |projection| projection[position]))
    } else if let Some(projection) = plan.downcast_ref::<ProjectionExec>() {
        position_of(&projection.expr()[position].expr)
    } else if let Some(aggregate) = plan.downcast_ref::<AggregateExec>() {
        let is_whole = !aggregate.group_expr().has_grouping_set() && aggregate.limit_options().is_none();
        aggregate.group_expr().expr().get(position).filter(|_| is_whole).and_then(|(key, _)| position_of(key))
    } else {
        let keeps_column = plan.downcast_ref::<FirstRowsExec>().is_some_and(|first| is_key(first.keys()))
            || plan.downcast_ref::<WindowAggExec>().is_some_and(|window| in_partitions(window.window_expr()))
            || plan.downcast_ref::<BoundedWindowAggExec>().is_some_and(|window| in_partitions(window.window_expr()))
            || plan.is::<UnionExec>()
            // Comparisons with constants are leakproof.
            || plan.is::<BarrierExec>()
            || facts_of(plan.as_ref()).is_exchange
            || matches!(plan.name(), "SortExec" | "SortPreservingMergeExec" | "InterleaveExec");
        keeps_column.then_some(position)
    };
    vec![source; inputs.len()]
}

/// No restriction may make a row lose its partner and stay: the operators above might fail on a row that never existed.
fn sources_in_join(join: &InMemoryJoin, left: &Schema, right: &Schema, position: usize) -> Vec<Option<usize>> {
    let source = &join.columns(left, right)[position];
    let kind = match source.side {
        JoinSide::Left => join.kind,
        JoinSide::Right => join.kind.swap(),
        JoinSide::None => return Vec::new(),
    };
    if matches!(kind, JoinType::Right | JoinType::Full) {
        return Vec::new();
    }
    let pairs =
        join.on.iter().map(|(left, right)| if source.side == JoinSide::Left { (left, right) } else { (right, left) });
    let mut partners = pairs.filter(|(own, _)| position_of(own) == Some(source.index));
    let other = partners
        .find_map(|(_, other)| position_of(other))
        .filter(|_| matches!(kind, JoinType::Inner | JoinType::LeftSemi));
    if source.side == JoinSide::Left { vec![Some(source.index), other] } else { vec![other, Some(source.index)] }
}

fn restricted_scan(
    plan: &ExecPlanRef,
    scan: &RemoteScanExec,
    position: usize,
    values: &ColumnRestriction,
    is_tested: bool,
) -> Result<ExecPlanRef> {
    let Some(leaf) = scan.fragment().downcast_ref::<ChunkScanExec>() else { return Ok(Arc::clone(plan)) };
    let (table, of_table) = (leaf.table_schema(), leaf.projection()[position]);
    let distinct = scan.estimate(leaf).map_or(f64::INFINITY, |estimate| estimate.distinct[of_table]);
    let predicates = values.ends(table, of_table).into_iter().chain(values.test(table, of_table, distinct)?);
    let is_none = matches!(values, ColumnRestriction::Compared(_, value) if value.is_null());
    let Some(scan) = scan.restricted(predicates.collect())?.filter(|_| !is_none) else {
        return Ok(Arc::new(EmptyExec::new(plan.schema())));
    };
    match values.test(&plan.schema(), position, distinct)?.filter(|_| !is_tested) {
        Some(test) => filter_for_shards(FilterExecBuilder::new(test, Arc::new(scan))),
        None => Ok(Arc::new(scan)),
    }
}

impl ColumnRestriction {
    /// Bounds that prune, although no row is tested for them.
    fn ends(&self, schema: &Schema, position: usize) -> Vec<JoinExprRef> {
        let Self::Keys(keys) = self else { return Vec::new() };
        let [min, max] = &keys.ends;
        vec![compared(schema, position, Operator::GtEq, min), compared(schema, position, Operator::LtEq, max)]
    }

    /// The test of each row; `None` if it would drop too few of a column with so many `distinct` values.
    fn test(&self, schema: &Schema, position: usize, distinct: f64) -> Result<Option<JoinExprRef>> {
        Ok(Some(match self {
            Self::Compared(operator, value) => compared(schema, position, *operator, value),
            Self::Keys(keys) if keys.count == 1 => compared(schema, position, Operator::Eq, &keys.ends[0]),
            Self::Keys(keys) if keys.count as f64 > distinct * TESTED_SHARE_MAX => return Ok(None),
            Self::Keys(keys) if let Some(listed) = &keys.listed => {
                in_list(column(schema, position), listed.iter().cloned().map(lit).collect(), &false, schema)?
            }
            Self::Keys(keys) => keys.filter.condition(schema, position),
        }))
    }
}

impl JoinKeySet {
    /// `values` has no NULL, and is not empty.
    fn of(values: &ArrayRef) -> Result<Self> {
        let mut listed: Vec<ScalarValue> = Vec::new();
        // A longer side rarely has few keys, and making a scalar of each row would cost more than the list saves.
        let is_short = values.len() <= LISTED_MAX * 8;
        for row in 0..if is_short { values.len() } else { 0 } {
            listed.push(ScalarValue::try_from_array(values, row)?);
        }
        listed.sort_by(|one, other| one.partial_cmp(other).unwrap_or(std::cmp::Ordering::Equal));
        listed.dedup();
        let (ends, filter) = ([end_of(values, false)?, end_of(values, true)?], KeyFilter::try_new(values)?);
        let count = if is_short { listed.len() } else { filter.keys().max(2) };
        let listed = (is_short && count <= LISTED_MAX).then_some(listed);
        Ok(Self { values: Arc::clone(values), ends, listed, count, filter })
    }
}

/// The greatest number of rows with equal keys. Rows with equal hashes count as equal.
pub(super) fn partners_max(keys: &[ArrayRef], rows: usize) -> Result<usize> {
    let mut hashes = vec![0; rows];
    create_hashes(keys, &RandomState::with_seed(0), &mut hashes)?;
    hashes.sort_unstable();
    Ok(hashes.chunk_by(|one, other| one == other).map(<[u64]>::len).max().unwrap_or(0))
}

fn compared(schema: &Schema, position: usize, operator: Operator, value: &ScalarValue) -> JoinExprRef {
    Arc::new(BinaryExpr::new(column(schema, position), operator, lit(value.clone())))
}
