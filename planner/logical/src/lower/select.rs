//! The operators of one query, in their order. As in PostgreSQL, volatile calls and sets that no sort needs come after
//! the sort, so that a LIMIT also limits them.

use std::sync::Arc;

use datafusion::logical_expr::Operator;
use datafusion::logical_expr::{
    Distinct as DistinctPlan, DistinctOn, Expr, FetchType, Limit, LogicalPlan, LogicalPlanBuilder, SkipType, SortExpr,
};
use meridian_planner_base::error::SqlError;
use meridian_planner_binder::registry::{FunctionImpl, Volatility};
use meridian_planner_binder::tree::{self, BoundDistinct, BoundQuery, ExprKind, OrderKey};
use meridian_planner_binder::types::ExprType;

use super::collations::TextOrder;
use super::ctes::with_ctes;
use super::from::after_from;
use super::keys::KeyPurpose;
use super::lazy::{filter_late, take_late_terms};
use super::limits::sorted;
use super::sets::has_set;
use super::subqueries::is_correlated;
use super::value::joined;
use super::{Frame, LoweredExpr, LoweredQuery, QueryLowering, Result, filtered, lost, one_row};
use crate::rules::barrier::SecurityBarrier;
use crate::rules::decorrelate::has_subquery;
use crate::rules::effects::reading;
use crate::rules::guards::may_fail;
use crate::rules::partial_functions::{is_fallible, is_partial};
use crate::rules::sorted_inputs::{ALL_ROWS, keep_sort, restore_order};

impl QueryLowering<'_> {
    pub(super) fn query(&mut self, query: &BoundQuery) -> Result<LoweredQuery> {
        Ok(self.sorted_query(query, false)?.0)
    }

    /// With `keeps_keys` the plan also has the columns of the returned order, and may be unsorted.
    pub(super) fn sorted_query(
        &mut self,
        query: &BoundQuery,
        keeps_keys: bool,
    ) -> Result<(LoweredQuery, Vec<SortExpr>)> {
        self.query_in(Frame::default(), query, keeps_keys)
    }

    pub(super) fn query_in(
        &mut self,
        frame: Frame,
        query: &BoundQuery,
        keeps_keys: bool,
    ) -> Result<(LoweredQuery, Vec<SortExpr>)> {
        if self.frames.is_empty() && query.volatility == Volatility::Effects {
            self.find_interleaved_calls(query);
        }
        if self.frames.is_empty() {
            self.has_effects |= query.volatility == Volatility::Effects || calls_routine(query);
            self.may_vary |= query.may_vary;
            self.is_volatile |= query.volatility >= Volatility::Volatile;
            self.runs_once = self.forbids_second_attempt(query);
        }
        let stops_early = query.limit.is_some() && query.order.is_empty() && query.groups.is_none();
        let limits_effects = (query.limit.is_some() || query.offset.is_some()) && self.has_acting_target(query);
        let skips_rows = query.offset.is_some();
        self.in_frame(Frame { stops_early, limits_effects, skips_rows, ..frame }, |lowering| {
            let ctes = lowering.ctes(query)?;
            let LoweredQuery { plan, columns: keys } = lowering.before_targets(query)?;
            lowering.frame().is_in_target = true;
            let (mut rows, order) = lowering.targets(plan, query, &keys, keeps_keys)?;
            if lowering.frames.len() == 1 && lowering.has_subqueries && query.order.is_empty() {
                rows.plan = restore_order(rows.plan)?;
            }
            Ok((LoweredQuery { plan: with_ctes(rows.plan, ctes)?, ..rows }, order))
        })
    }

    /// Everything up to the windows. Returns the keys of the groups.
    fn before_targets(&mut self, query: &BoundQuery) -> Result<LoweredQuery> {
        let terms: Vec<_> = query.condition.iter().flat_map(tree::BoundExpr::terms).collect();
        let mut plan = query.from.as_ref().map_or_else(|| Ok(one_row()), |from| self.from(query, from, &terms))?;
        plan = self.apply_where(plan, query, after_from(query, terms))?;
        let mut keys = Vec::new();
        if let Some(groups) = &query.groups {
            LoweredQuery { plan, columns: keys } = self.group(plan, query, groups)?;
        }
        // The columns that a subquery names differ above the groups.
        self.frame().row_subquery = None;
        plan = self.windows(plan, query)?;
        if let Some(qualify) = &query.qualify {
            plan = filtered(plan, self.value(qualify)?.expr)?;
        }
        Ok(LoweredQuery { plan, columns: keys })
    }

    pub(super) fn apply_where(
        &mut self,
        mut plan: LogicalPlan,
        query: &BoundQuery,
        written: Vec<&tree::BoundExpr>,
    ) -> Result<LogicalPlan> {
        let (mut terms, mut has_gate) = (Vec::with_capacity(written.len()), false);
        let stops_at_limit =
            query.volatility == Volatility::Effects && self.follows_index(query) && !is_correlated(query);
        for term in written {
            let value = self.ordered_value(term)?;
            // A queue takes advisory locks here, and PostgreSQL's index scan ends with the last row of the limit.
            if stops_at_limit && self.acts(term) && !has_subquery(&value.expr) {
                let late = self.on_single_rows(value)?.expr;
                self.frame().terms_after_sort.push(late);
                self.has_single_row_terms = true;
                continue;
            }
            let expr = value.expr;
            has_gate |= self.frames.len() == 1 && has_subquery(&expr) && !term.reads_level(0);
            terms.push(expr);
        }
        self.postpone_terms(query, &mut terms);
        if terms.iter().any(is_partial) || self.is_lazy && terms.iter().any(is_fallible) {
            // The optimizer computes a repeated part of the first term in advance, for all rows.
            terms.sort_by_cached_key(|term| may_fail(term, plan.schema()));
            if self.is_lazy {
                terms.sort_by_cached_key(Expr::any_column_refs);
            }
            if self.is_lazy || query.relations.len() > 1 && self.filters_joins_late() {
                let late = if query.relations.len() > 1 { take_late_terms(&mut terms) } else { Vec::new() };
                return filter_late(filtered(plan, joined(terms, Operator::And))?, late);
            }
            // PostgreSQL checks a term without columns before it reads a row. Here its subquery becomes a join.
            if has_gate && (query.relations.len() == 1 || self.is_last_attempt()) {
                let late: Vec<Expr> = match query.relations.len() {
                    1 => terms.extract_if(.., |term| !has_subquery(term) && is_partial(term)).collect(),
                    _ => take_late_terms(&mut terms),
                };
                plan = SecurityBarrier::above(filtered(plan, joined(terms, Operator::And))?);
                terms = late;
            }
        }
        if terms.is_empty() { Ok(plan) } else { filtered(plan, joined(terms, Operator::And)) }
    }

    fn targets(
        &mut self,
        plan: LogicalPlan,
        query: &BoundQuery,
        keys: &[LoweredExpr],
        keeps_keys: bool,
    ) -> Result<(LoweredQuery, Vec<SortExpr>)> {
        let late_terms = std::mem::take(&mut self.frame().terms_after_sort);
        let is_postponed = postponed(query)
            || !late_terms.is_empty()
            || query.inline_lock.is_some()
            || self.may_fail_beyond_limit(query)?;
        let (mut plan, mut values, order) = match &query.distinct {
            Some(BoundDistinct::On(on)) if has_late_targets(query, on) => self.distinct_first(plan, query, keys, on)?,
            _ if is_postponed => self.keys_first(plan, query, keys)?,
            _ => self.targets_first(plan, query, keys, keeps_keys)?,
        };
        if !late_terms.is_empty() {
            plan = filtered(keep_sort(plan)?, joined(late_terms, Operator::And))?;
        }
        if query.inline_lock.is_some() && has_computed_limit(query) {
            // The filter on the numbers of the rows would come after all of them are locked.
            return Err(SqlError::unsupported("row locks in a correlated subquery need a constant LIMIT and OFFSET"));
        }
        plan = self.lock_rows(plan, query)?;
        plan = self.limit(plan, query, &order)?;
        values.truncate(query.names.len());
        if postponed(query) && query.sets.is_empty() {
            plan = self.sort_after_subqueries(plan, &mut values, &order)?;
        }
        match plan {
            LogicalPlan::Limit(limit) if postponed(query) && calls_for_skipped_rows(query) => {
                LoweredQuery { plan, columns: values } = self.skip_after_calls(limit, query, values)?;
            }
            _ if postponed(query) => plan = self.order_effects(plan, query, &mut values)?,
            _ => {}
        }
        let mut items: Vec<(&str, LoweredExpr)> = query.names.iter().map(String::as_str).zip(values).collect();
        if keeps_keys {
            let key = |sort: &SortExpr| LoweredExpr::new(sort.expr.clone(), arrow::datatypes::DataType::Null);
            items.extend(order.iter().map(|sort| ("key", key(sort))));
        }
        let mut rows = self.project(plan, items)?;
        let kept = rows.columns.split_off(query.names.len());
        Ok((rows, kept.into_iter().zip(order).map(|(key, sort)| sort.with_expr(key.expr)).collect()))
    }

    /// Splits a limit, so that the select list runs for the skipped rows too, but for none after the last.
    fn skip_after_calls(
        &mut self,
        limit: Limit,
        query: &BoundQuery,
        mut values: Vec<LoweredExpr>,
    ) -> Result<LoweredQuery> {
        let (SkipType::Literal(skip), FetchType::Literal(fetch)) = (limit.get_skip_type()?, limit.get_fetch_type()?)
        else {
            return Err(lost("a limit"));
        };
        let end = fetch.map_or(ALL_ROWS, |fetch| if fetch == 0 { 0 } else { (skip + fetch).min(ALL_ROWS) });
        let plan = LogicalPlanBuilder::from(limit.input).limit(0, Some(end))?.build()?;
        let plan = self.order_effects(plan, query, &mut values)?;
        let LoweredQuery { plan, columns } = self.extend(plan, "column", values)?;
        let plan = reading(columns.iter().map(|column| column.expr.clone())).into_iter().try_fold(plan, filtered)?;
        Ok(LoweredQuery { plan: LogicalPlanBuilder::from(plan).limit(skip, None)?.build()?, columns })
    }

    /// Whether a partial function of the select list must wait for ORDER BY and LIMIT. PostgreSQL finds such rows by an
    /// index, and never sees the others. Lists with subqueries are left to `rules/decorrelate/early_limits.rs`.
    fn may_fail_beyond_limit(&mut self, query: &BoundQuery) -> Result<bool> {
        let is_top_n = query.limit.is_some() && !query.order.is_empty() && query.distinct.is_none();
        let has_subquery =
            |target: &tree::BoundExpr| target.any(&mut |part, _| matches!(part.node, ExprKind::Subquery(..)));
        if !is_top_n
            || query.groups.is_some()
            || !query.sets.is_empty()
            || !self.is_lazy && (query.targets.iter().any(has_subquery) || is_correlated(query))
        {
            return Ok(false);
        }
        if self.is_lazy {
            return Ok(true);
        }
        for (position, target) in query.targets.iter().enumerate() {
            if query.order.iter().all(|order| order.by != position) {
                let value = self.value(target)?.expr;
                if is_partial(&value) || self.runs_once && is_fallible(&value) {
                    return Ok(true);
                }
                self.may_overflow |= is_fallible(&value);
            }
        }
        Ok(false)
    }

    /// Computes the values that have subqueries, and sorts again: a subquery becomes a join, which keeps no order.
    fn sort_after_subqueries(
        &mut self,
        plan: LogicalPlan,
        values: &mut [LoweredExpr],
        order: &[SortExpr],
    ) -> Result<LogicalPlan> {
        let joined: Vec<LoweredExpr> = values.iter().filter(|value| has_subquery(&value.expr)).cloned().collect();
        if joined.is_empty() {
            return Ok(plan);
        }
        let plan = if joined.iter().any(|value| value.expr.is_volatile()) { keep_sort(plan)? } else { plan };
        let LoweredQuery { plan, columns } = self.extend(plan, "column", joined)?;
        for (value, column) in values.iter_mut().filter(|value| has_subquery(&value.expr)).zip(columns) {
            *value = column;
        }
        Ok(sorted(plan, order.to_vec()))
    }

    fn target(&mut self, query: &BoundQuery, position: usize, keys: &[LoweredExpr]) -> Result<LoweredExpr> {
        match query.groups.iter().flat_map(|groups| &groups.targets).find(|(target, _)| *target == position) {
            Some((_, key)) => Ok(keys[*key].clone()),
            None => self.value(&query.targets[position]),
        }
    }

    fn targets_first(
        &mut self,
        plan: LogicalPlan,
        query: &BoundQuery,
        keys: &[LoweredExpr],
        keeps_keys: bool,
    ) -> Result<(LogicalPlan, Vec<LoweredExpr>, Vec<SortExpr>)> {
        let plan = self.expand_sets(plan, query, &query.targets)?;
        let mut values =
            (0..query.targets.len()).map(|position| self.target(query, position, keys)).collect::<Result<Vec<_>>>()?;
        let plan = self.order_effects(plan, query, &mut values)?;
        let labels = query.names.iter().map(String::as_str).chain(std::iter::repeat("key"));
        let rows = match &query.distinct {
            Some(BoundDistinct::On(on)) => self.distinct_on(plan, values, query, on)?,
            _ => self.project(plan, labels.zip(values).collect())?,
        };
        let types: Vec<&ExprType> = query.targets.iter().map(|target| &target.value_type).collect();
        let LoweredQuery { plan, columns } =
            if query.distinct == Some(BoundDistinct::All) { self.distinct(rows, &types)? } else { rows };
        let order = query.order.iter().map(|order| self.sort_by_target(columns[order.by].clone(), query, order));
        let order = order.collect::<Result<Vec<_>>>()?;
        let is_limited = query.limit.is_some() || query.offset.is_some();
        let is_sorted = self.is_sorted_by_distinct(query)? || (keeps_keys && !is_limited);
        Ok((if is_sorted { plan } else { sorted(plan, order.clone()) }, columns, order))
    }

    fn sort_by_target(&mut self, value: LoweredExpr, query: &BoundQuery, order: &OrderKey<usize>) -> Result<SortExpr> {
        let target = &query.targets[order.by];
        let value = self.collated(value, target)?;
        self.sort_among(value, &target.value_type, order, &query.order)
    }

    /// Whether [`Self::distinct_on`] leaves the rows in the query's order.
    fn is_sorted_by_distinct(&self, query: &BoundQuery) -> Result<bool> {
        let Some(BoundDistinct::On(on)) = &query.distinct else { return Ok(false) };
        for order in query.order.iter().filter(|order| on.contains(&order.by)) {
            if self.text_order([&query.targets[order.by]])? != TextOrder::Bytes {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn keys_first(
        &mut self,
        plan: LogicalPlan,
        query: &BoundQuery,
        keys: &[LoweredExpr],
    ) -> Result<(LogicalPlan, Vec<LoweredExpr>, Vec<SortExpr>)> {
        let sort_keys = query.order.iter().map(|order| self.target(query, order.by, keys)).collect::<Result<_>>()?;
        // The keys get columns that the select list lacks, so no rule can move the list below the sort again.
        let LoweredQuery { plan, columns } = self.extend(plan, "key", sort_keys)?;
        let sort = |(order, key): (&OrderKey<usize>, &LoweredExpr)| self.sort_by_target(key.clone(), query, order);
        let order = query.order.iter().zip(&columns).map(sort).collect::<Result<Vec<_>>>()?;
        let mut plan = sorted(plan, order.clone());
        if query.targets.iter().any(has_set) {
            plan = self.expand_sets(keep_sort(plan)?, query, &query.targets)?;
        }
        let mut values = Vec::with_capacity(query.names.len());
        for position in 0..query.names.len() {
            let is_volatile = query.targets[position].volatility() >= Volatility::Volatile;
            values.push(match query.order.iter().position(|order| order.by == position).filter(|_| is_volatile) {
                Some(key) => columns[key].clone(),
                None => self.target(query, position, keys)?,
            });
        }
        Ok((plan, values, order))
    }

    /// DISTINCT ON keeps the columns of its input, from which the sets and volatile calls are then computed.
    fn distinct_first(
        &mut self,
        plan: LogicalPlan,
        query: &BoundQuery,
        keys: &[LoweredExpr],
        on: &[usize],
    ) -> Result<(LogicalPlan, Vec<LoweredExpr>, Vec<SortExpr>)> {
        let inputs = self.columns_of(&Arc::clone(plan.schema()));
        let is_late = |position: &usize| follows_distinct(query, on, *position);
        let early =
            |at: usize| if is_late(&at) { Ok(LoweredExpr::constant(true)) } else { self.target(query, at, keys) };
        let values = (0..query.targets.len()).map(early).collect::<Result<_>>()?;
        let LoweredQuery { plan, columns } = self.extend(plan, "column", values)?;
        let LoweredQuery { plan, mut columns } = self.distinct_on(plan, [columns, inputs].concat(), query, on)?;
        let sort = |order: &OrderKey<usize>| self.sort_by_target(columns[order.by].clone(), query, order);
        let order = query.order.iter().map(sort).collect::<Result<Vec<_>>>()?;
        let plan = self.expand_sets(keep_sort(sorted(plan, order.clone()))?, query, &query.targets)?;
        for position in (0..query.targets.len()).filter(is_late) {
            columns[position] = self.target(query, position, keys)?;
        }
        Ok((plan, columns, order))
    }

    /// The result is sorted by the keys if the query has an order. The strings of `on` are sorted by their bytes, which
    /// tells them apart as well as any collation, and is the order in which series are stored.
    fn distinct_on(
        &mut self,
        mut plan: LogicalPlan,
        mut values: Vec<LoweredExpr>,
        query: &BoundQuery,
        on: &[usize],
    ) -> Result<LoweredQuery> {
        let needs_column = |value: &LoweredExpr| value.expr.is_volatile() || value.literal().is_some();
        if values.iter().any(needs_column) {
            LoweredQuery { plan, columns: values } = self.extend(plan, "column", values)?;
        }
        let mut key = |target: usize| {
            let target_type = &query.targets[target].value_type;
            let mut value = values[target].clone();
            if !on.contains(&target) {
                value = self.collated(value, &query.targets[target])?;
            }
            self.key(value, target_type, if target_type.is_float() { KeyPurpose::Hash } else { KeyPurpose::Order })
                .map(|key| key.expr)
        };
        let keys = on.iter().map(|target| key(*target)).collect::<Result<Vec<Expr>>>()?;
        let unsorted =
            on.iter().skip(query.order.len()).map(|by| OrderKey { by: *by, is_descending: false, nulls_first: false });
        let order = query
            .order
            .iter()
            .cloned()
            .chain(unsorted)
            .map(|order| Ok(key(order.by)?.sort(!order.is_descending, order.nulls_first)));
        let order = (!query.order.is_empty()).then(|| order.collect::<Result<Vec<_>>>()).transpose()?;
        let (mut items, mut columns) = (Vec::new(), Vec::new());
        for value in values {
            let is_new = matches!(value.expr, Expr::Column(_)) && !items.contains(&value.expr);
            let (item, column) = if is_new { (value.expr.clone(), value) } else { self.named("column", value) };
            items.push(item);
            columns.push(column);
        }
        Ok(LoweredQuery {
            plan: LogicalPlan::Distinct(DistinctPlan::On(DistinctOn::try_new(keys, items, order, Arc::new(plan))?)),
            columns,
        })
    }
}

pub(crate) fn calls_routine(query: &BoundQuery) -> bool {
    query.any(&mut |part, _| matches!(&part.node, ExprKind::Call(call) if matches!(call.function.implementation, FunctionImpl::Routine(_))))
}

/// Whether some targets come after DISTINCT ON. That needs a sort whose keys have no set.
fn has_late_targets(query: &BoundQuery, on: &[usize]) -> bool {
    let mut keys = query.order.iter().map(|order| &order.by).chain(on);
    !query.order.is_empty()
        && (query.volatility >= Volatility::Volatile || !query.sets.is_empty())
        && !keys.any(|key| has_set(&query.targets[*key]))
        && (0..query.targets.len()).any(|position| follows_distinct(query, on, position))
}

fn follows_distinct(query: &BoundQuery, on: &[usize], position: usize) -> bool {
    let target = &query.targets[position];
    (has_set(target) || target.volatility() >= Volatility::Volatile)
        && !on.contains(&position)
        && query.order.iter().all(|order| order.by != position)
}

/// Whether the select list must also run for the rows before an OFFSET.
fn calls_for_skipped_rows(query: &BoundQuery) -> bool {
    let mut parts = query.targets.iter().flat_map(tree::BoundExpr::own_parts);
    query.offset.is_some()
        && query.volatility == Volatility::Effects
        && !has_computed_limit(query)
        && !parts.any(|part| matches!(part.node, ExprKind::Set(_)))
}

/// Whether rows are limited by their numbers, which does not end the input early.
fn has_computed_limit(query: &BoundQuery) -> bool {
    let mut parts = query.limit.iter().chain(&query.offset).flat_map(tree::BoundExpr::own_parts);
    query.with_ties || parts.any(|part| matches!(part.node, ExprKind::Subquery(..) | ExprKind::Column(_)))
}

/// Whether the select list is computed after the sort and the limit.
fn postponed(query: &BoundQuery) -> bool {
    if let Some(BoundDistinct::On(on)) = &query.distinct {
        return has_late_targets(query, on);
    }
    let is_key = |position: usize| query.order.iter().any(|order| order.by == position);
    let is_late = |(position, target): (usize, &tree::BoundExpr)| {
        !is_key(position) && (has_set(target) || target.volatility() >= Volatility::Volatile)
    };
    let may_be = (!query.order.is_empty()
        || query.limit.is_some() && calls_for_skipped_rows(query)
        || has_computed_limit(query) && query.sets.is_empty())
        && query.distinct.is_none()
        && (query.volatility >= Volatility::Volatile || !query.sets.is_empty());
    may_be
        && !query.order.iter().any(|order| has_set(&query.targets[order.by]))
        && query.targets.iter().enumerate().any(is_late)
}
