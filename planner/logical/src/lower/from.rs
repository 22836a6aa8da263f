//! The relations and joins of FROM.

use std::sync::Arc;

use datafusion::catalog::TableProvider;
use datafusion::common::NullEquality;
use datafusion::datasource::provider_as_source;
use datafusion::logical_expr::utils::split_conjunction_owned;
use datafusion::logical_expr::{
    Expr, Join, JoinConstraint, JoinType, LogicalPlan, LogicalPlanBuilder, Operator, SubqueryAlias, lit,
};
use meridian_planner_binder::deeper;
use meridian_planner_binder::registry::Volatility;
use meridian_planner_binder::tree::{
    self, BoundQuery, BoundRelation, BoundTable, ExprKind, FromItem, JoinKind, RelationSource,
};
use meridian_planner_binder::types::BoundField;
use meridian_planner_syntax::name::QualifiedName;

use super::lazy::{filter_late, take_late_terms};
use super::positions::{sorted_by_position, with_positions};
use super::subqueries::subquery;
use super::value::joined;
use super::{LoweredExpr, LoweredQuery, QueryLowering, Result, filtered, lost, one_row};
use crate::expansion::check_relations;
use crate::rules::barrier::SecurityBarrier;
use crate::rules::effects::reading;
use crate::rules::sorted_inputs::keep_sort;

impl QueryLowering<'_> {
    /// `conditions` hold for all rows that the query keeps. Functions with effects run only for rows that pass them.
    pub(super) fn from<'q>(
        &mut self,
        query: &'q BoundQuery,
        from: &'q FromItem,
        conditions: &[&'q tree::BoundExpr],
    ) -> Result<LogicalPlan> {
        match from {
            FromItem::Relation(index) => self.relation(query, *index, conditions),
            FromItem::Join(join) => deeper(|| self.join(query, join, conditions)),
        }
    }

    fn join<'q>(
        &mut self,
        query: &'q BoundQuery,
        join: &'q tree::BoundJoin,
        conditions: &[&'q tree::BoundExpr],
    ) -> Result<LogicalPlan> {
        let mut conditions =
            if matches!(join.kind, JoinKind::Inner | JoinKind::Left) { conditions.to_vec() } else { Vec::new() };
        conditions
            .extend(join.condition.iter().filter(|_| join.kind == JoinKind::Inner).flat_map(tree::BoundExpr::terms));
        let mut left = self.from(query, &join.left, &conditions)?;
        if join.right.relations().iter().any(|index| has_effects(&query.relations[*index])) {
            left = self.passing(left, &conditions, &join.left.relations())?;
        }
        let mut right = self.from(query, &join.right, if join.kind == JoinKind::Inner { &conditions } else { &[] })?;
        let is_left =
            |outer: &Expr| matches!(outer, Expr::OuterReferenceColumn(_, column) if left.schema().has_column(column));
        if !matches!(right, LogicalPlan::TableScan(_)) && right.all_out_ref_exprs().iter().any(is_left) {
            self.has_subqueries = true;
            right = lateral(right)?;
        }
        let filter = join
            .condition
            .as_ref()
            .map(|condition| self.ordered_condition(condition))
            .transpose()?
            .map(|lowered| lowered.expr);
        let kind = match &join.kind {
            JoinKind::Inner => JoinType::Inner,
            JoinKind::Left => JoinType::Left,
            JoinKind::Right => JoinType::Right,
            JoinKind::Full => JoinType::Full,
            JoinKind::LeftSemi => JoinType::LeftSemi,
            JoinKind::LeftAnti => JoinType::LeftAnti,
            JoinKind::RightSemi => JoinType::RightSemi,
            JoinKind::RightAnti => JoinType::RightAnti,
            JoinKind::AsOf(nearest) => {
                let on = filter.map(|filter| joined(split_conjunction_owned(filter), Operator::And));
                return Ok(LogicalPlanBuilder::from(left)
                    .asof_join_on(right, on, self.value(nearest)?.expr)?
                    .build()?);
            }
        };
        let (left, right, nulls) = (Arc::new(left), Arc::new(right), NullEquality::NullEqualsNothing);
        let (filter, late) = match filter {
            Some(condition) if self.filters_joins_late() && kind == JoinType::Inner => {
                let mut terms = split_conjunction_owned(condition);
                let late = take_late_terms(&mut terms);
                (Some(joined(terms, Operator::And)), late)
            }
            filter => (filter.or((kind != JoinType::Inner).then(|| lit(true))), Vec::new()),
        };
        let join = Join::try_new(left, right, Vec::new(), filter, kind, JoinConstraint::On, nulls, false)?;
        filter_late(LogicalPlan::Join(join), late)
    }

    /// Filters by the conditions that read only these relations, and that may be checked twice.
    fn passing(
        &mut self,
        plan: LogicalPlan,
        conditions: &[&tree::BoundExpr],
        relations: &[usize],
    ) -> Result<LogicalPlan> {
        let mut is_other = |part: &tree::BoundExpr, depth: usize| matches!(part.node, ExprKind::Column(column) if column.up == depth && !relations.contains(&column.relation));
        let own = conditions
            .iter()
            .filter(|term| is_guard(term) || (term.volatility() < Volatility::Volatile && !term.any(&mut is_other)));
        let own: Vec<Expr> = self.values(own.copied().collect::<Vec<_>>())?.into_iter().map(|term| term.expr).collect();
        if own.is_empty() { Ok(plan) } else { filtered(plan, joined(own, Operator::And)) }
    }

    fn relation(&mut self, query: &BoundQuery, index: usize, conditions: &[&tree::BoundExpr]) -> Result<LogicalPlan> {
        let relation = &query.relations[index];
        self.relations += 1;
        check_relations(self.relations)?;
        let columns = &relation.columns;
        let rows = match &relation.source {
            RelationSource::Table { table, is_only, sample } => {
                self.scan(table, &relation.alias, *is_only, sample.as_deref())?
            }
            RelationSource::Given => return self.frame().given.take().ok_or_else(|| lost("a row")),
            _ => {
                let rows = match self.inline_rows(relation) {
                    Some((call, inlined)) => {
                        self.within_function(call, |lowering| lowering.rows_in_order(query, &inlined, conditions))?
                    }
                    None => self.rows_in_order(query, relation, conditions)?,
                };
                let labels = columns.iter().map(|column| column.name.as_str());
                let rows = self.project(rows.plan, labels.zip(rows.columns).collect())?;
                let plan = self.bound_depth(rows.plan)?;
                self.aliased(plan, query, index)?
            }
        };
        let LoweredQuery { mut plan, mut columns } = rows;
        if relation.has_marker {
            let marked = self.extend(plan, "row", vec![LoweredExpr::constant(true)])?;
            plan = marked.plan;
            columns.extend(marked.columns);
        }
        if let Some(width) = relation.numbered_width {
            let (numbered, number) = self.number_equal_rows(plan, &columns[..width])?;
            let extended = self.extend(numbered, "equal", vec![number])?;
            plan = extended.plan;
            columns.extend(extended.columns);
        }
        self.frame().relations.insert(index, columns);
        self.fenced(plan, query, index, conditions)
    }

    fn rows_in_order(
        &mut self,
        query: &BoundQuery,
        relation: &BoundRelation,
        conditions: &[&tree::BoundExpr],
    ) -> Result<LoweredQuery> {
        // The subqueries of a lazy plan are no joins, and keep the order.
        let needs_positions = !self.is_lazy && !has_effects(relation);
        self.apart(|lowering| match with_positions(query, relation).filter(|_| needs_positions) {
            Some(numbered) => lowering.rows_of(&numbered.source, &numbered, conditions).map(sorted_by_position),
            None => lowering.rows_of(&relation.source, relation, conditions),
        })
    }

    fn rows_of(
        &mut self,
        source: &RelationSource,
        relation: &BoundRelation,
        conditions: &[&tree::BoundExpr],
    ) -> Result<LoweredQuery> {
        let columns = &relation.columns;
        match source {
            RelationSource::Query(query) => {
                self.derived(query, columns).and_then(|rows| self.lazy_first_rows(rows, query))
            }
            RelationSource::View { name, query, is_barrier, .. } => {
                let rows = self.view(name, query, columns)?;
                Ok(if *is_barrier { LoweredQuery { plan: SecurityBarrier::above(rows.plan), ..rows } } else { rows })
            }
            RelationSource::Cte { up, index } => self.read_cte(*up, *index),
            RelationSource::WorkTable { up, index } => self.read_work_table(*up, *index),
            RelationSource::Part { index, query } => self.read_part(*index, query.as_deref(), relation),
            RelationSource::Set(set) => self.set_operation(set, columns),
            RelationSource::Values(rows) => self.list_of_values(rows, columns),
            RelationSource::Functions { calls, with_ordinality } if has_effects(relation) => {
                let input = self.passing(one_row(), conditions, &[])?;
                let LoweredQuery { plan, columns } = self.functions(input, calls, *with_ordinality)?;
                let read = reading(columns.iter().take(1).map(|column| column.expr.clone()));
                Ok(LoweredQuery { plan: read.into_iter().try_fold(plan, filtered)?, columns })
            }
            RelationSource::Functions { calls, with_ordinality } => self.functions(one_row(), calls, *with_ordinality),
            RelationSource::Table { .. } | RelationSource::Given => Err(lost("a relation")),
        }
    }

    fn scan(
        &mut self,
        table: &BoundTable,
        alias: &str,
        is_only: bool,
        sample: Option<&tree::BoundSample>,
    ) -> Result<LoweredQuery> {
        let provider = table.handle.downcast_ref::<Arc<dyn TableProvider>>().ok_or_else(|| lost("a table"))?;
        let mut plan =
            LogicalPlanBuilder::scan(self.qualifier(alias), provider_as_source(Arc::clone(provider)), None)?.build()?;
        self.infinite_times.note_table(plan.schema(), table.is_hypertable);
        if let Some(policy) = &table.policy {
            plan = self.under_policy(plan, policy)?;
        }
        // The rows of a hypertable belong to its chunks.
        if is_only && table.is_hypertable {
            plan = filtered(plan, lit(false))?;
        }

        let columns = self.columns_of(plan.schema());
        if let Some(sample) = sample {
            plan = self.sample(plan, table, sample)?;
        }
        Ok(LoweredQuery { plan, columns })
    }

    fn view(&mut self, name: &QualifiedName, query: &BoundQuery, columns: &[BoundField]) -> Result<LoweredQuery> {
        let owner = self.catalog().of_view(name.schema.as_deref(), &name.name);
        let outer = self.owners.len();
        self.owners.extend(owner);
        let rows = self.derived(query, columns);
        self.owners.truncate(outer);
        rows
    }

    /// The rows of a query in FROM, with the types of `columns`. Its calls with effects run even if unused.
    pub(super) fn derived(&mut self, query: &BoundQuery, columns: &[BoundField]) -> Result<LoweredQuery> {
        let LoweredQuery { plan, columns: values } = self.apart(|lowering| lowering.query(query))?;
        let sorts_by_effects =
            query.order.iter().any(|order| query.targets[order.by].volatility() == Volatility::Effects);
        let plan = if sorts_by_effects { keep_sort(plan)? } else { plan };
        let with_effects = values.iter().zip(&query.targets).filter(|(_, target)| {
            query.volatility == Volatility::Effects && target.volatility() == Volatility::Effects
        });
        let plan = reading(with_effects.map(|(value, _)| value.expr.clone())).into_iter().try_fold(plan, filtered)?;
        let mut converted = Vec::with_capacity(columns.len());
        for ((value, target), column) in values.into_iter().zip(&query.targets).zip(columns) {
            let value = if target.is_null() { LoweredExpr::null(&value.data_type)? } else { value };
            converted.push((column.name.as_str(), self.cast(value, target.into(), column.into())?));
        }
        self.project(plan, converted)
    }
}

/// Whether PostgreSQL checks a condition once, before it reads FROM. A subquery in it may be volatile.
fn is_guard(term: &tree::BoundExpr) -> bool {
    let mut is_volatile = |part: &tree::BoundExpr, depth: usize| {
        depth == 0 && matches!(&part.node, ExprKind::Call(call) if call.function.volatility >= Volatility::Volatile)
    };
    !term.reads_level(0) && !term.any(&mut is_volatile)
}

/// The terms of WHERE that remain after FROM. A function with effects may change the answer to its own guard.
pub(super) fn after_from<'q>(query: &BoundQuery, mut terms: Vec<&'q tree::BoundExpr>) -> Vec<&'q tree::BoundExpr> {
    if let [only @ BoundRelation { source: RelationSource::Functions { .. }, .. }] = query.relations.as_slice() {
        terms.retain(|term| !has_effects(only) || !is_guard(term));
    }
    terms
}

fn has_effects(relation: &BoundRelation) -> bool {
    let of_queries = relation.source.queries().into_iter().map(|query| query.volatility);
    let mut all = relation.source.expressions().into_iter().map(tree::BoundExpr::volatility).chain(of_queries);
    matches!(relation.source, RelationSource::Functions { .. } | RelationSource::Query(_))
        && all.any(|volatility| volatility == Volatility::Effects)
}

/// Marks the right side of a join that names columns of the left one.
fn lateral(plan: LogicalPlan) -> Result<LogicalPlan> {
    let LogicalPlan::SubqueryAlias(alias) = plan else { return Ok(LogicalPlan::Subquery(subquery(plan))) };
    let inner = LogicalPlan::Subquery(subquery(Arc::unwrap_or_clone(alias.input)));
    Ok(LogicalPlan::SubqueryAlias(SubqueryAlias::try_new(Arc::new(inner), alias.alias)?))
}
