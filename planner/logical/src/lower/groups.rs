//! GROUP BY with its grouping sets and HAVING, and DISTINCT. If equal values differ in bytes, a group shows one.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use arrow::datatypes::DataType;
use datafusion::common::Column;
use datafusion::common::ExprSchema;
use datafusion::logical_expr::{Aggregate, Distinct, Expr, GroupingSet, LogicalPlan, Operator};
use meridian_planner_base::error::SqlError;
use meridian_planner_binder::tree::{self, BoundGroupBy, BoundQuery, ExprKind};
use meridian_planner_binder::types::ExprType;
use meridian_proto::sqlstate::TOO_MANY_COLUMNS;

use super::aggregates::{AggregateCalls, AggregateClauses};
use super::keys::KeyPurpose;
use super::one_scale::is_numeric_of_one_scale;
use super::subqueries::is_correlated;
use super::{LoweredExpr, LoweredQuery, QueryLowering, Result, filtered, lost};
use crate::rules::sorted_inputs::keep_order;

impl QueryLowering<'_> {
    /// Returns the plan and the value of each key.
    pub(super) fn group(
        &mut self,
        input: LogicalPlan,
        query: &BoundQuery,
        groups: &BoundGroupBy,
    ) -> Result<LoweredQuery> {
        let aggregated = query.aggregates.iter().flat_map(tree::BoundAggregate::expressions);
        let mut input = self.expand_sets(input, query, groups.keys.iter().chain(aggregated))?;
        let gaps = self.gaps(query, groups, &input)?;
        let mut values = self.values(&groups.keys)?;
        if values.iter().any(|value| value.expr.is_volatile() || value.expr.contains_outer()) {
            LoweredQuery { plan: input, columns: values } = self.extend(input, "key", values)?;
        }
        let mut orders = query.aggregates.iter().map(|aggregate| &aggregate.order).filter(|order| !order.is_empty());
        let has_several_orders = orders.next().is_some_and(|first| orders.any(|other| other != first));
        let is_sorted = |call: &tree::BoundAggregate| call.is_distinct || !call.order.is_empty();
        let may_inherit_order = query.aggregates.iter().any(is_sorted)
            && !query.aggregates.iter().all(is_sorted)
            && (is_correlated(query) || query.any(&mut |part, _| matches!(part.node, ExprKind::Subquery(..))));
        let mut sink = AggregateCalls { has_several_orders, may_inherit_order, ..AggregateCalls::default() };
        let aggregates = query
            .aggregates
            .iter()
            .map(|aggregate| self.aggregate(&mut sink, aggregate, None))
            .collect::<Result<_>>()?;
        let input = sink.complete(input)?;
        let types: Vec<&ExprType> = groups.keys.iter().map(|key| &key.value_type).collect();
        let (mut plan, keys) = match groups.sets.len() {
            1 => self.aggregated(input, values, &types, sink)?,
            _ => self.by_sets(input, values, groups, sink)?,
        };
        self.note_keys(groups, &keys, aggregates);
        if let Some(having) = &query.having {
            plan = filtered(plan, self.ordered_condition(having)?.expr)?;
        }
        if let Some(gaps) = gaps {
            plan = self.fill_gaps(plan, gaps, query, &keys)?;
        }
        Ok(LoweredQuery { plan, columns: keys.into_iter().map(|[_, shown]| shown).collect() })
    }

    /// Returns, for each value, the column that tells groups apart and the one that shows the value.
    fn aggregated(
        &mut self,
        input: LogicalPlan,
        values: Vec<LoweredExpr>,
        types: &[&ExprType],
        mut sink: AggregateCalls,
    ) -> Result<(LogicalPlan, Vec<[LoweredExpr; 2]>)> {
        let (mut items, mut keys) = (Vec::new(), Vec::new());
        for (value, value_type) in values.into_iter().zip(types) {
            let key = if is_numeric_of_one_scale(&value) {
                value.clone()
            } else {
                self.key(value.clone(), value_type, KeyPurpose::Hash)?
            };
            let shown = self.shown(&mut sink, value, &key, value_type)?;
            let key = self.add_call(&mut items, "key", key);
            keys.push([key.clone(), shown.unwrap_or(key)]);
        }
        if items.is_empty() && sink.calls.is_empty() {
            // DataFusion has no aggregate without columns.
            self.emit(&mut sink, "count", vec![LoweredExpr::constant(1_i64)], &AggregateClauses::default())?;
        }
        Ok((keep_order(LogicalPlan::Aggregate(Aggregate::try_new(Arc::new(input), items, sink.calls)?))?, keys))
    }

    /// The aggregate that shows a group's value; `None` if its key does.
    fn shown(
        &mut self,
        sink: &mut AggregateCalls,
        value: LoweredExpr,
        key: &LoweredExpr,
        value_type: &ExprType,
    ) -> Result<Option<LoweredExpr>> {
        (value != *key && !value_type.is_float())
            .then(|| self.emit(sink, "first_value", vec![value], &AggregateClauses::default()))
            .transpose()
    }

    fn by_sets(
        &mut self,
        input: LogicalPlan,
        values: Vec<LoweredExpr>,
        groups: &BoundGroupBy,
        mut sink: AggregateCalls,
    ) -> Result<(LogicalPlan, Vec<[LoweredExpr; 2]>)> {
        check_set_width(groups)?;
        let (mut keys, mut shown) = (Vec::new(), Vec::new());
        for (value, key) in values.into_iter().zip(&groups.keys) {
            keys.push(self.key(value.clone(), &key.value_type, KeyPurpose::Hash)?);
            shown.push(self.shown(&mut sink, value, &keys[keys.len() - 1], &key.value_type)?);
        }
        let LoweredQuery { plan: input, columns: keys } = self.extend(input, "key", keys)?;
        let sets = groups.sets.iter().map(|set| set.iter().map(|key| keys[*key].expr.clone()).collect());
        let sets = vec![Expr::GroupingSet(GroupingSet::GroupingSets(sets.collect()))];
        let plan = keep_order(LogicalPlan::Aggregate(Aggregate::try_new(Arc::new(input), sets, sink.calls)?))?;
        let schema = Arc::clone(plan.schema());
        let id = Column::new_unqualified(Aggregate::INTERNAL_GROUPING_ID);
        let id = LoweredExpr::new(Expr::Column(id.clone()), schema.field_from_column(&id)?.data_type().clone());
        let (item, id) = self.named("set", id.arrow_cast(&DataType::UInt64));
        let kept = schema.columns().into_iter().filter(|column| column.name != Aggregate::INTERNAL_GROUPING_ID);
        let plan = super::projected(plan, kept.map(Expr::Column).chain([item]).collect())?;
        let mut pairs = Vec::with_capacity(keys.len());
        for ((key, shown), bound) in keys.iter().zip(shown).zip(&groups.keys) {
            // The id has a bit for each key that a set lacks, the highest for the first column.
            let place = key
                .expr
                .try_as_col()
                .and_then(|column| schema.maybe_index_of_column(column))
                .ok_or_else(|| lost("a key"))?;
            let bit = LoweredExpr::constant(1_u64 << (keys.len() - 1 - place).min(63));
            let is_absent = id.clone().with(Operator::BitwiseAnd, bit).expr.not_eq(LoweredExpr::constant(0_u64).expr);
            self.frame().absences.push((bound.clone(), LoweredExpr::flag(is_absent.clone())));
            pairs.push([key.clone(), shown.map_or_else(|| key.clone(), |shown| shown.when(!is_absent, None))]);
        }
        Ok((plan, pairs))
    }

    fn note_keys(&mut self, groups: &BoundGroupBy, keys: &[[LoweredExpr; 2]], aggregates: Vec<LoweredExpr>) {
        let frame = self.frame();
        frame.aggregates = aggregates;
        for (key, [_, shown]) in groups.keys.iter().zip(keys).rev() {
            match &key.node {
                ExprKind::Column(column) if column.up == 0 => {
                    let columns = frame.relations.entry(column.relation).or_default();
                    columns.get_mut(column.position).into_iter().for_each(|value| *value = shown.clone());
                }
                // A constant elsewhere in the query is not this key.
                ExprKind::Constant(_) | ExprKind::Literal(_) => {}
                _ => frame.computed.insert(0, (key.clone(), shown.clone())),
            }
        }
    }

    /// `GROUPING(a, b)` has a bit for each key that the row's set lacks, in the query `up` levels above.
    pub(super) fn grouping(&mut self, keys: &[tree::BoundExpr], up: usize) -> Result<LoweredExpr> {
        let mut bits = LoweredExpr::constant(0);
        for key in keys {
            let key = key.lifted(up);
            let owner = self.frames.iter().rev().nth(up).ok_or_else(|| lost("a group"))?;
            let position = owner.absences.iter().position(|(known, _)| *known == key);
            let absence =
                position.map(|position| self.seen(up, |frame| Some(&frame.absences[position].1))).transpose()?;
            let bit = absence.map_or(LoweredExpr::constant(0), |absence| absence.arrow_cast(&DataType::Int32));
            bits = bits.with(Operator::Multiply, LoweredExpr::constant(2)).with(Operator::Plus, bit);
        }
        Ok(bits)
    }

    /// One of each set of equal rows.
    pub(super) fn distinct(&mut self, rows: LoweredQuery, types: &[&ExprType]) -> Result<LoweredQuery> {
        let key =
            |(value, value_type): (&LoweredExpr, &&ExprType)| self.key(value.clone(), value_type, KeyPurpose::Hash);
        if rows.columns.iter().zip(types).map(key).collect::<Result<Vec<_>>>()? == rows.columns && !types.is_empty() {
            return Ok(LoweredQuery { plan: LogicalPlan::Distinct(Distinct::All(Arc::new(rows.plan))), ..rows });
        }
        if types.is_empty() {
            let plan = datafusion::logical_expr::LogicalPlanBuilder::from(rows.plan).limit(0, Some(1))?.build()?;
            return Ok(LoweredQuery { plan, ..rows });
        }
        let (plan, keys) = self.aggregated(rows.plan, rows.columns, types, AggregateCalls::default())?;
        self.project(plan, keys.into_iter().map(|[_, shown]| ("column", shown)).collect())
    }
}

/// DataFusion tells grouping sets apart by 64 bits: one for each key, and the number of a repeated set.
fn check_set_width(groups: &BoundGroupBy) -> Result<()> {
    let mut counts: HashMap<BTreeSet<&usize>, u32> = HashMap::new();
    groups.sets.iter().for_each(|set| *counts.entry(set.iter().collect()).or_default() += 1);
    let repeat_bits = counts.into_values().max().unwrap_or(1).next_power_of_two().ilog2();
    let keys_max = (u64::BITS - repeat_bits) as usize;
    if groups.keys.len() > keys_max {
        return Err(SqlError::new(TOO_MANY_COLUMNS, format!("these grouping sets can have at most {keys_max} keys")));
    }
    Ok(())
}
