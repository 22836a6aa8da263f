//! Turns the query of an UPDATE or DELETE into one fragment over its target. The other side of each join runs first, as
//! a query of its own, and its rows are broadcast within the fragment.

use std::sync::Arc;

use arrow::array::RecordBatch;
use datafusion::common::tree_node::Transformed;
use datafusion::common::{JoinSide, JoinType, NullEquality, Result};
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_expr::expressions::{CastExpr, Column, NotExpr};
use datafusion::physical_expr::utils::{collect_columns, conjunction_opt};
use datafusion::physical_plan::execution_plan::ChildrenPropertiesMode;
use datafusion::physical_plan::filter::FilterExec;
use datafusion::physical_plan::joins::utils::{ColumnIndex, JoinFilter, build_join_schema};
use datafusion::physical_plan::joins::{CrossJoinExec, HashJoinExec, NestedLoopJoinExec};
use datafusion::physical_plan::projection::ProjectionExec;
use datafusion::physical_plan::{ExecutionPlan, ReplaceChildrenOptions};
use meridian_fragment::{BroadcastJoinExec, ChunkScanExec, JoinCondition, ScanStrategy, TreeWalk, check_allowed};
use meridian_planner_physical::joins::scan_for_keys;
use meridian_planner_physical::operators::facts_of;
use meridian_planner_physical::remote_scan::RemoteScanExec;
use meridian_planner_physical::rules::push_down::for_shards;

use crate::parts::shippable::{column, project};

/// Most broadcast rows on which a join's filter is tried for one row. A shard notices a cancellation between batches.
const CANDIDATES_MAX: usize = 1024;

type Plan = Arc<dyn ExecutionPlan>;
type Expression = Arc<dyn PhysicalExpr>;

/// The parts of a query that stay at the gateway.
#[derive(Default)]
pub(crate) struct BroadcastSplit<'a> {
    /// The scan of the target.
    pub scan: Option<&'a RemoteScanExec>,
    /// The queries of the broadcast rows, the lowest join's first.
    pub sides: Vec<Plan>,
    /// Whether the plan knows that there are no rows.
    pub is_empty: bool,
}

/// Any of DataFusion's joins.
struct Join<'a> {
    kind: JoinType,
    on: &'a [(Expression, Expression)],
    filter: Option<&'a JoinFilter>,
    projection: Option<&'a [usize]>,
    nulls_equal: bool,
    is_null_aware: bool,
}

impl<'a> BroadcastSplit<'a> {
    /// The fragment for a plan whose columns at `row` are the target's. Its joins have no rows yet. `None` if a row
    /// passes any other operator than filters, projections and joins.
    pub(crate) fn fragment(&mut self, plan: &'a Plan, row: Vec<usize>) -> Option<Plan> {
        self.is_empty = plan.name() == "EmptyExec";
        if plan.fetch().is_some() {
            return None;
        }

        if let Some(scan) = plan.downcast_ref::<RemoteScanExec>() {
            self.scan = Some(scan);
            return self.fragment(scan.fragment(), row);
        }

        if let Some(leaf) = plan.downcast_ref::<ChunkScanExec>() {
            let is_whole = leaf.projection() == row && row.into_iter().eq(0..leaf.table_schema().fields().len());
            let reads_rows = matches!(leaf.strategy(), ScanStrategy::Rows);
            return if is_whole && reads_rows { Some(Arc::clone(plan)) } else { None };
        }

        let input = match plan.children()[..] {
            [input] => input,
            [left, right] => return self.join(plan, (left, right), &row),
            _ => return None,
        };

        if facts_of(plan.as_ref()).is_exchange {
            return self.fragment(input, row);
        }

        let below = self.fragment(input, row.into_iter().map(|at| source_of(plan, at)).collect::<Option<_>>()?)?;
        if Arc::ptr_eq(&below, input) {
            return Some(Arc::clone(plan));
        }

        if let Some(projection) = plan.downcast_ref::<ProjectionExec>() {
            return project(
                &below,
                projection.expr().iter().map(|projected| Arc::clone(&projected.expr)).collect(),
                &names_of(plan),
            )
            .ok();
        }

        let options = ReplaceChildrenOptions::new(ChildrenPropertiesMode::Recompute);
        for_shards(plan).ok()?.replace_children(vec![below], options).ok()
    }

    fn join(&mut self, plan: &Plan, (left, right): (&'a Plan, &'a Plan), row: &[usize]) -> Option<Plan> {
        let join = Join::of(plan)?;
        let (_, mut columns) = build_join_schema(&left.schema(), &right.schema(), &join.kind);
        if let Some(projection) = join.projection {
            columns = projection.iter().map(|at| columns[*at].clone()).collect();
        }

        let side = columns[*row.first()?].side;
        let row =
            row.iter().map(|at| (columns[*at].side == side).then_some(columns[*at].index)).collect::<Option<_>>()?;
        let (left_keys, right_keys): (Vec<_>, Vec<_>) = join.on.iter().cloned().unzip();
        let (kind, (target, keys), (other, other_keys)) = match side {
            JoinSide::Left => (join.kind, (left, left_keys), (right, right_keys)),
            JoinSide::Right => (join.kind.swap(), (right, right_keys), (left, left_keys)),
            JoinSide::None => return None,
        };

        let input = self.fragment(target, row)?;
        let first = input.schema().fields().len() + keys.len();
        let width = other.schema().fields().len();
        let position = |column: &ColumnIndex| match column.side {
            JoinSide::None => first + width,
            other if other == side => column.index,
            _ => first + column.index,
        };

        let other =
            project(other, other_keys.into_iter().chain((0..width).map(|at| column(other, at))).collect(), &[]).ok()?;
        let on = JoinCondition {
            keys,
            filter: join.filter.map(|filter| Arc::clone(filter.expression())),
            filter_columns: join.filter.iter().flat_map(|filter| filter.column_indices()).map(position).collect(),
            nulls_equal: join.nulls_equal,
            is_null_aware: join.is_null_aware,
        };

        let joined = BroadcastJoinExec::try_new(input, RecordBatch::new_empty(other.schema()), on).ok()?;
        self.sides.push(other);
        let joined = select_by_mark(Arc::new(joined), kind)?;
        project(&joined, columns.iter().map(|other| column(&joined, position(other))).collect(), &names_of(plan)).ok()
    }
}

impl<'a> Join<'a> {
    fn of(plan: &'a Plan) -> Option<Self> {
        let cross = Self {
            kind: JoinType::Inner,
            on: &[],
            filter: None,
            projection: None,
            nulls_equal: false,
            is_null_aware: false,
        };

        if let Some(join) = plan.downcast_ref::<NestedLoopJoinExec>() {
            return Some(Self {
                kind: *join.join_type(),
                filter: join.filter(),
                projection: join.projection().as_deref(),
                ..cross
            });
        }

        let Some(join) = plan.downcast_ref::<HashJoinExec>() else {
            return if plan.is::<CrossJoinExec>() { Some(cross) } else { None };
        };

        // NOT IN over rows, or with a correlation, has further rules for NULL.
        if join.null_aware && (join.on().len() != 1 || join.filter().is_some()) {
            return None;
        }

        Some(Self {
            kind: *join.join_type(),
            on: join.on(),
            filter: join.filter(),
            projection: join.projection.as_deref(),
            nulls_equal: join.null_equality() == NullEquality::NullEqualsNull,
            is_null_aware: join.null_aware,
        })
    }
}

/// Gives the joins of a fragment the rows of their sides. `None` if a row has too many candidates, or if a later
/// condition might reject its first partner and accept another.
pub(crate) fn with_sides(fragment: &Plan, sides: Vec<RecordBatch>) -> Result<Option<Plan>> {
    let mut sides = sides.into_iter();
    let mut fits = true;

    // The columns of the last operator that depend on the choice of a partner.
    let mut chosen: Vec<usize> = Vec::new();
    let filled = Arc::clone(fragment).transform_up(|node| {
        let reads = |expr: &Expression| collect_columns(expr).iter().any(|column| chosen.contains(&column.index()));
        if let Some(projection) = node.downcast_ref::<ProjectionExec>() {
            chosen = (0..projection.expr().len()).filter(|at| reads(&projection.expr()[*at].expr)).collect();
        } else if let Some(filter) = node.downcast_ref::<FilterExec>() {
            fits &= !reads(filter.predicate());
            let is_chosen = |at: &usize| source_of(&node, *at).is_some_and(|source| chosen.contains(&source));
            chosen = (0..node.schema().fields().len()).filter(is_chosen).collect();
        } else if let Some(join) = node.downcast_ref::<BroadcastJoinExec>()
            && let Some(rows) = sides.next()
        {
            let join = join.with_rows(rows)?;
            let on = join.condition();
            let candidates = join.candidates_max();
            let mark = node.schema().fields().len() - 1;
            fits &= on.filter.is_none() || candidates <= CANDIDATES_MAX;
            let follows = on.keys.iter().any(reads) || on.filter_columns.iter().any(|at| chosen.contains(at));
            if follows || candidates > 1 {
                chosen.extend(mark - join.rows().num_columns()..mark + usize::from(follows));
            }
            return Ok(Transformed::yes(Arc::new(join) as Plan));
        }
        Ok(Transformed::no(node))
    })?;
    Ok(if fits { Some(filled.data) } else { None })
}

/// Gives a scan this fragment, and narrows it to the keys of the joins that drop rows without a partner. So a change
/// from a small table does not read all of its target. `None` if no chunk has such keys.
pub(crate) fn narrow_to_partners(scan: &RemoteScanExec, fragment: Plan) -> Result<Option<RemoteScanExec>> {
    let operators: Vec<&Plan> =
        std::iter::successors(Some(&fragment), |plan| plan.children().first().copied()).collect();
    let mut narrowed = scan.with_fragment(Arc::clone(operators[operators.len() - 1]))?;

    let mut tests = Vec::new();
    for pair in operators.windows(2) {
        let Some(join) = find_inner_join(pair[0], pair[1]) else { continue };
        for (key, values) in join.condition().keys.iter().zip(join.rows().columns()) {
            let Some(key) = over_leaf(key, pair[1].children()[0]) else { continue };
            let Some(restricted) = scan_for_keys(narrowed, &key, values, &mut tests)? else { return Ok(None) };
            narrowed = restricted;
        }
    }

    let leaf = narrowed.fragment();
    if let Some(test) = conjunction_opt(tests) {
        let filter: Plan = Arc::new(FilterExec::try_new(test, Arc::clone(leaf))?);
        let tested = replace_leaf(Arc::clone(&fragment), &for_shards(&filter)?)?;
        // The fragment may have had no room for another operator.
        if check_allowed(&tested).is_ok() {
            return narrowed.with_fragment(tested).map(Some);
        }
    }
    narrowed.with_fragment(replace_leaf(fragment, leaf)?).map(Some)
}

fn replace_leaf(fragment: Plan, leaf: &Plan) -> Result<Plan> {
    let replace = |node: Plan| {
        Ok(if node.is::<ChunkScanExec>() { Transformed::yes(Arc::clone(leaf)) } else { Transformed::no(node) })
    };
    Ok(fragment.transform_up(replace)?.data)
}

/// The join below a filter that keeps only the rows with a partner, if no NULL has one.
fn find_inner_join<'a>(filter: &Plan, input: &'a Plan) -> Option<&'a BroadcastJoinExec> {
    let join = input.downcast_ref::<BroadcastJoinExec>()?;
    let tested = filter.downcast_ref::<FilterExec>()?.predicate().downcast_ref::<Column>()?;
    let matches_nulls = join.condition().nulls_equal || join.condition().is_null_aware;
    if tested.index() == input.schema().fields().len() - 1 && !matches_nulls { Some(join) } else { None }
}

/// A key over the rows of `input` as one over the leaf; `None` unless it is a column of the leaf, or a cast of one.
fn over_leaf(key: &Expression, input: &Plan) -> Option<Expression> {
    if let Some(cast) = key.downcast_ref::<CastExpr>() {
        return Arc::clone(key).with_new_children(vec![over_leaf(cast.expr(), input)?]).ok();
    }

    let mut position = key.downcast_ref::<Column>()?.index();
    let mut plan = input;
    while let Some(below) = plan.children().first().copied() {
        if let Some(projection) = plan.downcast_ref::<ProjectionExec>() {
            return over_leaf(&projection.expr()[position].expr, below);
        }

        position = if plan.is::<BroadcastJoinExec>() { position } else { source_of(plan, position)? };
        if position >= below.schema().fields().len() {
            return None;
        }
        plan = below;
    }
    Some(column(plan, position))
}

/// Keeps the rows that a join of this kind keeps of its left side.
fn select_by_mark(joined: Plan, kind: JoinType) -> Option<Plan> {
    let mark = column(&joined, joined.schema().fields().len() - 1);
    let condition: Expression = match kind {
        JoinType::Left | JoinType::LeftMark => return Some(joined),
        JoinType::Inner | JoinType::LeftSemi => mark,
        JoinType::LeftAnti => Arc::new(NotExpr::new(mark)),
        _ => return None,
    };
    for_shards(&(Arc::new(FilterExec::try_new(condition, joined).ok()?) as Plan)).ok()
}

/// The input column that a filter or projection returns unchanged at this position.
fn source_of(plan: &Plan, position: usize) -> Option<usize> {
    match plan.downcast_ref::<FilterExec>() {
        Some(filter) => Some(filter.projection().as_ref().map_or(position, |projection| projection[position])),
        None => Some(plan.downcast_ref::<ProjectionExec>()?.expr()[position].expr.downcast_ref::<Column>()?.index()),
    }
}

fn names_of(plan: &Plan) -> Vec<String> {
    plan.schema().fields().iter().map(|field| field.name().clone()).collect()
}
