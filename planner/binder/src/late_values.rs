//! Splits the query of a write, so that some values and conditions of each row wait until the earlier rows are written.

use std::sync::Arc;

use crate::deeper;
use crate::output::{ColumnUse, OutputQuery, references};
use crate::registry::{FunctionImpl, Volatility};
use crate::rewrite::{operands, rewrite_query};
use crate::tree::{BoundExpr, BoundQuery, ExprKind};
use crate::types::ExprType;

pub struct LateValues {
    /// The query with a constant for each late value, and then the inputs of `values`.
    pub source: OutputQuery,
    /// Positions of the late values among the query's columns.
    pub positions: Vec<usize>,
    /// The late values and a constant; no row if a late condition is not true.
    pub values: OutputQuery,
}

impl OutputQuery {
    /// The names of the volatile routines that the select list calls outside of subqueries, and those of WHERE if that
    /// can wait for each row.
    #[must_use]
    pub fn volatile_routines(&self) -> Vec<String> {
        let mut names = Vec::new();
        self.query
            .targets
            .iter()
            .chain(self.late_condition(false))
            .for_each(|value| add_volatile_routines(value, &mut names));
        names
    }

    /// WHERE, if it calls a volatile routine and its rows go straight to the select list. A subquery of that list would
    /// run for the excluded rows too. For a reader that `stops_early`, any side effect counts, and a sort by
    /// columns comes first.
    fn late_condition(&self, stops_early: bool) -> Option<&BoundExpr> {
        let query = &self.query;
        let condition = query.condition.as_ref()?;
        let mut routines = Vec::new();
        add_volatile_routines(condition, &mut routines);
        let is_direct = (!routines.is_empty() || stops_early && condition.volatility() == Volatility::Effects)
            && query.groups.is_none()
            && query.aggregates.is_empty()
            && query.windows.is_empty()
            && query.sets.is_empty()
            && query.distinct.is_none()
            && query.order.iter().all(|order| stops_early && is_column(&query.targets[order.by]))
            && [&query.having, &query.qualify, &query.offset, &query.limit].iter().all(|clause| clause.is_none())
            && !query.targets.iter().any(|value| value.any(&mut |part, _| matches!(part.node, ExprKind::Subquery(..))));
        is_direct.then_some(condition)
    }

    /// Takes out the values and conditions with side effects. `None` if each is needed to sort, group or count rows.
    #[must_use]
    pub fn split_late_values(&self) -> Option<LateValues> {
        self.split(self.late_condition(false), false)
    }

    /// Like [`Self::split_late_values`], for a reader that may leave the last rows unread.
    #[must_use]
    pub fn split_for_first_rows(&self) -> Option<LateValues> {
        self.split(self.late_condition(true), true)
    }

    /// Like [`Self::split_late_values`], but leaves all of WHERE in the source.
    pub(crate) fn split_late_targets(&self) -> Option<LateValues> {
        self.split(None, false)
    }

    /// `has_results`: the external values are a client's, and not only the columns of an old row.
    fn split(&self, late_condition: Option<&BoundExpr>, has_results: bool) -> Option<LateValues> {
        let query = &self.query;
        let keys = query.groups.as_ref().map_or(&[][..], |groups| &groups.keys);
        let terms = late_condition.into_iter().flat_map(BoundExpr::terms).cloned();
        let (late_terms, early_terms): (Vec<_>, Vec<_>) =
            terms.partition(|term| term.volatility() == Volatility::Effects);
        let is_late = |position: &usize| {
            // A row that a late condition excludes must raise no error.
            let target = &query.targets[*position];
            (!late_terms.is_empty()
                && (self.uses[*position] != ColumnUse::External || has_results && !is_column(target))
                || target.volatility() == Volatility::Effects && !keys.contains(target))
                && query.order.iter().all(|order| order.by != *position)
        };
        let positions: Vec<usize> = (0..self.uses.len()).filter(is_late).collect();
        if positions.is_empty() && late_terms.is_empty() || query.distinct.is_some() {
            return None;
        }
        let constant = BoundExpr::new(ExprKind::Constant(true.into()), ExprType::Bool);
        let mut inputs = vec![constant.clone()];
        let (mut source, mut values) = (self.clone(), self.values_at(&positions));
        values.insert(positions.len(), vec![("passes".to_owned(), constant.clone())], ColumnUse::Internal);
        let (early, late) = (Arc::make_mut(&mut source.query), Arc::make_mut(&mut values.query));
        if !late_terms.is_empty() {
            (early.condition, late.condition) = (conjunction(early_terms), conjunction(late_terms));
        }
        late.condition
            .iter_mut()
            .chain(&mut late.targets)
            .for_each(|value| take_inputs(value, query, false, &mut inputs));
        values.inputs = Some(references(0, inputs.len()).collect());
        for position in &positions {
            early.targets[*position] = constant.clone();
            source.uses[*position] = ColumnUse::Internal;
        }
        let inputs = inputs.into_iter().map(|input| ("input".to_owned(), input)).collect();
        source.insert(self.uses.len(), inputs, ColumnUse::Internal);
        Some(LateValues { source, positions, values })
    }

    /// Some values of the select list, without any other clause.
    #[must_use]
    pub fn values_at(&self, positions: &[usize]) -> Self {
        let column = |position: &usize| (self.query.names[*position].clone(), self.query.targets[*position].clone());
        let (names, targets) = positions.iter().map(column).unzip();
        Self {
            query: Arc::new(BoundQuery { names, targets, volatility: self.query.volatility, ..BoundQuery::default() }),
            uses: positions.iter().map(|position| self.uses[*position].clone()).collect(),
            inputs: None,
        }
    }
}

pub fn add_volatile_routines(value: &BoundExpr, names: &mut Vec<String>) {
    value.any(&mut |part, depth| {
        if let (ExprKind::Call(call), 0) = (&part.node, depth)
            && matches!(call.function.implementation, FunctionImpl::Routine(_))
            && call.function.volatility == Volatility::Effects
            && !names.contains(&call.function.name)
        {
            names.push(call.function.name.clone());
        }
        false
    });
}

fn is_column(value: &BoundExpr) -> bool {
    matches!(value.node, ExprKind::Column(_))
}

fn conjunction(mut terms: Vec<BoundExpr>) -> Option<BoundExpr> {
    if terms.len() > 1 { Some(BoundExpr::new(ExprKind::And(terms), ExprType::Bool)) } else { terms.pop() }
}

/// Replaces the parts of a value that only its own query can compute by columns of an input.
fn take_inputs(value: &mut BoundExpr, query: &BoundQuery, is_in_branch: bool, inputs: &mut Vec<BoundExpr>) {
    use ExprKind::{Aggregate, Column, Grouping, Set, Subquery, Window};
    let is_late = is_late_subquery(value, query, is_in_branch);
    let is_key = query.groups.as_ref().is_some_and(|groups| groups.keys.contains(value));
    match &mut value.node {
        Subquery(_, inner) if is_late => rewrite_query(Arc::make_mut(inner), 1, &mut |part, depth| {
            if part.level() == Some(depth) {
                take_input(part, depth, inputs);
            }
        }),
        Column(_) | Subquery(..) | Aggregate { .. } | Grouping(_) | Window(_) | Set(_) => {
            return take_input(value, 0, inputs);
        }
        _ if is_key => return take_input(value, 0, inputs),
        _ => {}
    }
    let is_in_branch = match value.node {
        ExprKind::Case(_) | ExprKind::Choice(..) | ExprKind::And(_) | ExprKind::Or(_) => true,
        // All fields of a subquery's row must come from one run.
        ExprKind::Field(..) => false,
        _ => is_in_branch,
    };
    deeper(|| {
        operands(&mut value.node).into_iter().for_each(|operand| take_inputs(operand, query, is_in_branch, inputs))
    });
}

/// Whether a subquery must wait for its branch or its operand, and gives the same rows outside of `query`.
fn is_late_subquery(value: &BoundExpr, query: &BoundQuery, is_in_branch: bool) -> bool {
    matches!(&value.node, ExprKind::Subquery(_, inner) if inner.volatility < Volatility::Volatile)
        && (is_in_branch || value.volatility() == Volatility::Effects)
        && query.ctes.is_empty()
        && query.groups.is_none()
}

/// `depth` is the number of subqueries around the part.
fn take_input(part: &mut BoundExpr, depth: usize, inputs: &mut Vec<BoundExpr>) {
    let column = BoundExpr::column(0, inputs.len(), &part.field(""));
    let mut input = std::mem::replace(part, column);
    if let (ExprKind::Column(reader), ExprKind::Column(source)) = (&mut part.node, &mut input.node) {
        (reader.up, source.up) = (depth, source.up - depth);
    }
    inputs.push(input);
}
