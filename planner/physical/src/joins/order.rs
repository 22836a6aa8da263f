//! Orders joins by their estimates. Inner joins are taken apart and put together greedily, the pair with the fewest
//! rows first. A selective semi join moves to the table that it filters. Every join gets its smaller input on the left.

use std::sync::Arc;

use arrow::datatypes::Schema;
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TransformedResult};
use datafusion::common::{JoinSide, JoinType, Result};
use datafusion::logical_expr::Operator;
use datafusion::physical_expr::expressions::{BinaryExpr, Column};
use datafusion::physical_expr::utils::{conjunction_opt, split_conjunction};
use datafusion::physical_optimizer::PhysicalOptimizerRule;
use datafusion::physical_plan::joins::utils::ColumnIndex;
use datafusion::physical_plan::joins::{HashJoinExec, NestedLoopJoinExec, PartitionMode};
use datafusion::physical_plan::projection::ProjectionExec;
use meridian_fragment::TreeWalk;
use meridian_fragment::join::{
    ExecPlanRef, InMemoryJoin, JoinExprRef, column, columns_read, is_volatile, join_filter, position_of, substituted,
};

use super::mixing::allow_mixing;
use crate::estimate::{CardinalityEstimate, CardinalityEstimator, ScanEstimator, inner_rows, matched_share};

/// Relations that are ordered together. The search is cubic, and a set of them is one word.
const RELATIONS_MAX: usize = 32;
/// Left rows from which all threads build the hash table, each a part. Below, sorting rows into parts costs more.
const PARTITIONED_ROWS_MIN: f64 = 1_000_000.0;
/// Share of the rows up to which a semi join runs before the inner joins.
const SEMI_SHARE_MAX: f64 = 0.5;

/// Must run before DataFusion distributes the rows over partitions.
#[derive(Debug)]
pub struct OrderJoins(pub ScanEstimator);

impl PhysicalOptimizerRule for OrderJoins {
    fn name(&self) -> &'static str {
        "order_joins"
    }

    /// Columns keep their names and types, but the schema's own metadata depends on the order.
    fn schema_check(&self) -> bool {
        false
    }

    fn optimize(&self, plan: ExecPlanRef, _config: &ConfigOptions) -> Result<ExecPlanRef> {
        allow_mixing(ordered(plan, CardinalityEstimator::with(self.0))?.data).data()
    }
}

fn ordered(plan: ExecPlanRef, estimator: CardinalityEstimator<'_>) -> Result<Transformed<ExecPlanRef>> {
    if InMemoryJoin::of(&plan).is_none() {
        return plan.map_children(|child| ordered(child, estimator));
    }
    let mut region =
        JoinGraph { estimator, joins: 0, relations: Vec::new(), owners: Vec::new(), conditions: Vec::new() };
    if estimator.reads_table(&plan) && is_taken_apart(&plan, estimator) {
        let outputs = region.add(&plan)?;
        return region.joined(&outputs, &plan.schema()).map(Transformed::yes);
    }
    with_smaller_left(plan.map_children(|child| ordered(child, estimator))?.data, estimator).map(Transformed::yes)
}

fn with_smaller_left(plan: ExecPlanRef, estimator: CardinalityEstimator<'_>) -> Result<ExecPlanRef> {
    let (Some(join), [left, right]) = (InMemoryJoin::of(&plan), &plan.children()[..]) else { return Ok(plan) };
    let (left_rows, right_rows) = (estimator.of(left).rows, estimator.of(right).rows);
    // DataFusion can hash the subquery of NOT IN only in its simplest form.
    let is_simple = join.kind == JoinType::LeftAnti && join.on.len() == 1 && join.filter.is_none();
    let swaps = right_rows < left_rows && (join.null_aware_keys.is_none() || is_simple);
    let mode = mode_for(&join, if swaps { right_rows } else { left_rows });
    let plan = join.over(Arc::clone(left), Arc::clone(right), mode)?;
    match (plan.downcast_ref::<HashJoinExec>(), plan.downcast_ref::<NestedLoopJoinExec>()) {
        (Some(join), _) if swaps => join.swap_inputs(mode),
        (_, Some(join)) if swaps => join.swap_inputs(),
        _ => Ok(plan),
    }
}

fn mode_for(join: &InMemoryJoin, left_rows: f64) -> PartitionMode {
    let is_large = left_rows >= PARTITIONED_ROWS_MIN && join.null_aware_keys.is_none();
    if is_large { PartitionMode::Partitioned } else { PartitionMode::CollectLeft }
}

/// Whether an operator belongs to a region, and is not one of its relations.
fn is_taken_apart(plan: &ExecPlanRef, estimator: CardinalityEstimator<'_>) -> bool {
    if let Some(projection) = plan.downcast_ref::<ProjectionExec>() {
        return projection.expr().iter().all(|projected| position_of(&projected.expr).is_some())
            && is_taken_apart(projection.input(), estimator);
    }
    let (Some(join), [left, right]) = (InMemoryJoin::of(plan), &plan.children()[..]) else { return false };
    if join.nulls_equal || join.null_aware_keys.is_some() || join.expressions().any(is_volatile) {
        return false;
    }
    match join.kind {
        JoinType::Inner => true,
        JoinType::LeftSemi if join.filter.is_none() && join.on.len() == 1 && is_taken_apart(left, estimator) => {
            let (key, other) = &join.on[0];
            let keys = [(estimator.of(left).distinct_of(key), estimator.of(right).distinct_of(other))];
            columns_read(key).len() == 1 && matched_share(&keys, false) <= SEMI_SHARE_MAX
        }
        _ => false,
    }
}

/// Inner joins as a list of relations and conditions. The columns of all relations are numbered through.
struct JoinGraph<'a> {
    estimator: CardinalityEstimator<'a>,
    joins: usize,
    relations: Vec<JoinSubtree>,
    /// The relation of each numbered column.
    owners: Vec<usize>,
    conditions: Vec<Condition>,
}

enum Condition {
    Equal(JoinExprRef, JoinExprRef),
    Other(JoinExprRef),
}

/// Some of the relations, joined.
struct JoinSubtree {
    plan: ExecPlanRef,
    relations: u64,
    /// The number of each column.
    columns: Vec<usize>,
    estimate: CardinalityEstimate,
}

/// The conditions between two parts.
#[derive(Default)]
struct JoinEdge {
    keys: Vec<(JoinExprRef, JoinExprRef)>,
    filters: Vec<JoinExprRef>,
}

impl JoinGraph<'_> {
    /// Adds a plan, and returns the numbers of its columns.
    fn add(&mut self, plan: &ExecPlanRef) -> Result<Vec<usize>> {
        if self.joins + 1 >= RELATIONS_MAX || !is_taken_apart(plan, self.estimator) {
            return self.add_relation(plan);
        }
        let children = plan.children();
        self.joins += children.len() - 1;
        let left = self.add(children[0])?;
        let Some(join) = InMemoryJoin::of(plan) else {
            let values = plan.downcast_ref::<ProjectionExec>().into_iter().flat_map(ProjectionExec::expr);
            return Ok(values.filter_map(|projected| position_of(&projected.expr)).map(|at| left[at]).collect());
        };
        let right = if join.kind == JoinType::Inner { self.add(children[1])? } else { Vec::new() };
        let number =
            |column: &ColumnIndex| if column.side == JoinSide::Left { left[column.index] } else { right[column.index] };
        let outputs = join.columns(&children[0].schema(), &children[1].schema()).iter().map(number).collect();
        if join.kind == JoinType::LeftSemi {
            self.add_semi(join, &left, children[1])?;
            return Ok(outputs);
        }
        for (one, other) in &join.on {
            let (one, other) =
                (substituted(one, &|at| numbered(left[at]))?, substituted(other, &|at| numbered(right[at]))?);
            self.conditions.push(Condition::Equal(one, other));
        }
        let filter = join.filter_over(|column| numbered(number(column)))?;
        self.conditions.extend(filter.iter().flat_map(split_conjunction).cloned().map(Condition::Other));
        Ok(outputs)
    }

    fn add_relation(&mut self, plan: &ExecPlanRef) -> Result<Vec<usize>> {
        let (plan, first) = (ordered(Arc::clone(plan), self.estimator)?.data, self.owners.len());
        let columns: Vec<_> = (first..first + plan.schema().fields().len()).collect();
        self.owners.resize(first + columns.len(), self.relations.len());
        let (relations, estimate) = (1 << self.relations.len(), self.estimator.of(&plan));
        self.relations.push(JoinSubtree { plan, relations, columns: columns.clone(), estimate });
        Ok(columns)
    }

    /// Filters the one relation that the key of a semi join reads.
    fn add_semi(&mut self, mut join: InMemoryJoin, left: &[usize], subquery: &ExecPlanRef) -> Result<()> {
        let key = substituted(&join.on[0].0, &|at| numbered(left[at]))?;
        let owner = self.relations_of(&key).trailing_zeros() as usize;
        let (part, subquery) = (&mut self.relations[owner], ordered(Arc::clone(subquery), self.estimator)?.data);
        (join.on[0].0, join.projection) = (part.local(&key)?, None);
        let filtered = join.over(Arc::clone(&part.plan), subquery, PartitionMode::CollectLeft)?;
        part.plan = with_smaller_left(filtered, self.estimator)?;
        part.estimate = self.estimator.of(&part.plan);
        Ok(())
    }

    fn joined(mut self, outputs: &[usize], schema: &Schema) -> Result<ExecPlanRef> {
        let (mut parts, classes) = (std::mem::take(&mut self.relations), self.classes());
        while parts.len() > 1 {
            let pairs = (0..parts.len()).flat_map(|one| (0..one).map(move |other| (other, one)));
            let judged = pairs.map(|(one, other)| {
                let between = self.between(&parts[one], &parts[other], &classes);
                (between.rank(&parts[one], &parts[other]), one, other)
            });
            let best = judged.min_by(|(one, ..), (other, ..)| one.0.cmp(&other.0).then(one.1.total_cmp(&other.1)));
            let Some((_, one, other)) = best else { break };
            let (other, first) = (parts.remove(other), parts.remove(one));
            let (left, right) = if other.estimate.rows < first.estimate.rows { (other, first) } else { (first, other) };
            parts.insert(one, self.pair(left, right, &classes, outputs)?);
        }
        let whole = parts.remove(0);
        let values = outputs.iter().map(|number| column(&whole.plan.schema(), whole.place(*number)));
        let named: Vec<_> = values.zip(schema.fields().iter().map(|field| field.name().clone())).collect();
        Ok(Arc::new(ProjectionExec::try_new(named, whole.plan)?))
    }

    /// Sets of values that are all equal. Equalities between other values than those of two relations stay filters.
    fn classes(&mut self) -> Vec<Vec<JoinExprRef>> {
        let mut classes: Vec<Vec<JoinExprRef>> = Vec::new();
        let mut others = Vec::new();
        for condition in std::mem::take(&mut self.conditions) {
            let Condition::Equal(one, other) = &condition else {
                others.push(condition);
                continue;
            };
            let (touched, mut rest): (Vec<_>, Vec<_>) =
                classes.iter().cloned().partition(|class| class.contains(one) || class.contains(other));
            let mut class = touched.concat();
            class.extend(
                [one, other].into_iter().filter(|member| !touched.iter().any(|class| class.contains(member))).cloned(),
            );
            // A class joins by one value of each part, so each of its values must lie in a relation of its own.
            let owners = class.iter().fold(0, |all, expr| all | self.relations_of(expr));
            if owners.count_ones() as usize == class.len()
                && class.iter().all(|member| self.relations_of(member).count_ones() == 1)
            {
                rest.push(class);
                classes = rest;
            } else {
                others.push(condition);
            }
        }
        self.conditions = others;
        classes
    }

    fn between(&self, left: &JoinSubtree, right: &JoinSubtree, classes: &[Vec<JoinExprRef>]) -> JoinEdge {
        let is_in = |expr: &JoinExprRef, relations: u64| self.relations_of(expr) & !relations == 0;
        let value_in = |class: &[JoinExprRef], part: &JoinSubtree| {
            let values = class.iter().filter(|member| is_in(member, part.relations));
            values.min_by(|one, other| part.distinct(one).total_cmp(&part.distinct(other))).cloned()
        };
        // A part has dropped the values of a class that lies wholly within it.
        let is_shared = |class: &&Vec<JoinExprRef>| {
            [left, right].iter().all(|part| class.iter().any(|member| is_in(member, part.relations)))
        };
        let keys = classes
            .iter()
            .filter(is_shared)
            .filter_map(|class| value_in(class, left).zip(value_in(class, right)))
            .collect();
        let mut between = JoinEdge { keys, filters: Vec::new() };
        for condition in
            self.conditions.iter().filter(|condition| self.is_due(condition, left.relations | right.relations))
        {
            match condition {
                Condition::Equal(one, other) if is_in(one, left.relations) && is_in(other, right.relations) => {
                    between.keys.push((Arc::clone(one), Arc::clone(other)));
                }
                Condition::Equal(one, other) if is_in(other, left.relations) && is_in(one, right.relations) => {
                    between.keys.push((Arc::clone(other), Arc::clone(one)));
                }
                Condition::Equal(one, other) => {
                    between.filters.push(Arc::new(BinaryExpr::new(Arc::clone(one), Operator::Eq, Arc::clone(other))));
                }
                Condition::Other(filter) => between.filters.push(Arc::clone(filter)),
            }
        }
        between
    }

    /// Joins two parts, and drops the conditions that this decides and the columns that nothing reads any more.
    fn pair(
        &mut self,
        left: JoinSubtree,
        right: JoinSubtree,
        classes: &[Vec<JoinExprRef>],
        outputs: &[usize],
    ) -> Result<JoinSubtree> {
        let (between, relations) = (self.between(&left, &right, classes), left.relations | right.relations);
        let conditions = std::mem::take(&mut self.conditions);
        self.conditions = conditions.into_iter().filter(|condition| !self.is_due(condition, relations)).collect();
        let open =
            classes.iter().filter(|class| class.iter().any(|member| self.relations_of(member) & !relations != 0));
        let read = open.flatten().chain(self.conditions.iter().flat_map(Condition::values)).flat_map(columns_read);
        let needed: Vec<usize> = read.chain(outputs.iter().copied()).collect();
        let all = [left.columns.as_slice(), right.columns.as_slice()].concat();
        let kept: Vec<usize> = (0..all.len()).filter(|at| needed.contains(&all[*at])).collect();

        let source = |number: usize| match left.columns.contains(&number) {
            true => ColumnIndex { index: left.place(number), side: JoinSide::Left },
            false => ColumnIndex { index: right.place(number), side: JoinSide::Right },
        };
        let schemas = (left.plan.schema(), right.plan.schema());
        let filter = conjunction_opt(between.filters.iter().cloned());
        let join = InMemoryJoin {
            on: between
                .keys
                .iter()
                .map(|(one, other)| Ok((left.local(one)?, right.local(other)?)))
                .collect::<Result<_>>()?,
            filter: filter.map(|filter| join_filter(&filter, (&schemas.0, &schemas.1), &source)).transpose()?,
            projection: Some(kept.clone()),
            ..InMemoryJoin::CROSS
        };
        let distinct = [left.estimate.distinct.as_slice(), right.estimate.distinct.as_slice()].concat();
        let estimate = CardinalityEstimate::new(between.rank(&left, &right).1, kept.iter().map(|at| distinct[*at]));
        let plan = join.over(left.plan, right.plan, mode_for(&join, left.estimate.rows))?;
        Ok(JoinSubtree { plan, relations, columns: kept.iter().map(|at| all[*at]).collect(), estimate })
    }

    fn is_due(&self, condition: &Condition, relations: u64) -> bool {
        condition.values().all(|value| self.relations_of(value) & !relations == 0)
    }

    fn relations_of(&self, expr: &JoinExprRef) -> u64 {
        match position_of(expr) {
            Some(number) => 1 << self.owners[number],
            None => columns_read(expr).iter().fold(0, |all, number| all | 1 << self.owners[*number]),
        }
    }
}

impl Condition {
    fn values(&self) -> impl Iterator<Item = &JoinExprRef> {
        match self {
            Self::Equal(one, other) => [Some(one), Some(other)],
            Self::Other(filter) => [Some(filter), None],
        }
        .into_iter()
        .flatten()
    }
}

impl JoinEdge {
    /// Lower is better: whether the join must try all pairs of rows, then its rows.
    fn rank(&self, left: &JoinSubtree, right: &JoinSubtree) -> (bool, f64) {
        let keys: Vec<_> = self.keys.iter().map(|(one, other)| (left.distinct(one), right.distinct(other))).collect();
        let (left, right) = (left.estimate.rows, right.estimate.rows);
        let is_constant = left.min(right) <= 1.0 && !self.filters.is_empty();
        (keys.is_empty() && !is_constant, inner_rows(left, right, &keys, self.filters.len()))
    }
}

impl JoinSubtree {
    fn place(&self, number: usize) -> usize {
        self.columns.iter().take_while(|column| **column != number).count()
    }

    fn local(&self, expr: &JoinExprRef) -> Result<JoinExprRef> {
        let schema = self.plan.schema();
        substituted(expr, &|number| column(&schema, self.place(number)))
    }

    fn distinct(&self, expr: &JoinExprRef) -> f64 {
        let values = columns_read(expr).into_iter().map(|number| self.estimate.distinct[self.place(number)]);
        values.product::<f64>().min(self.estimate.rows)
    }
}

fn numbered(number: usize) -> JoinExprRef {
    Arc::new(Column::new("", number))
}
