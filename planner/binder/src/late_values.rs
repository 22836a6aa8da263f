//! Splits the query of a write, so that some values of each row are computed after the earlier rows are written.

use std::sync::Arc;

use crate::deeper;
use crate::output::{ColumnUse, OutputQuery, references};
use crate::registry::{Implementation, Volatility};
use crate::rewrite::operands;
use crate::tree::{Expr, Node, Query};
use crate::types::Type;

pub struct LateValues {
    /// The query with a constant for each late value, and then the inputs of `values`.
    pub source: OutputQuery,
    /// Positions of the late values among the query's columns.
    pub positions: Vec<usize>,
    pub values: OutputQuery,
}

impl OutputQuery {
    /// The distinct names of the volatile routines that the select list calls outside of subqueries.
    #[must_use]
    pub fn volatile_routines(&self) -> Vec<String> {
        let mut names = Vec::new();
        for target in &self.query.targets {
            target.any(&mut |part, depth| {
                if let (Node::Call(call), 0) = (&part.node, depth)
                    && matches!(call.function.implementation, Implementation::Routine(_))
                    && call.function.volatility == Volatility::Effects
                    && !names.contains(&call.function.name)
                {
                    names.push(call.function.name.clone());
                }
                false
            });
        }
        names
    }

    /// Takes out the values with side effects. `None` if each of them is needed to sort, group or deduplicate rows.
    #[must_use]
    pub fn split_late_values(&self) -> Option<LateValues> {
        let query = &self.query;
        let keys = query.groups.as_ref().map_or(&[][..], |groups| &groups.keys);
        let is_late = |position: &usize| {
            query.targets[*position].volatility() == Volatility::Effects
                && !keys.contains(&query.targets[*position])
                && query.order.iter().all(|order| order.by != *position)
        };
        let positions: Vec<usize> = (0..self.uses.len()).filter(is_late).collect();
        if positions.is_empty() || query.distinct.is_some() {
            return None;
        }
        let constant = Expr::new(Node::Constant(true.into()), Type::Bool);
        let mut inputs = vec![constant.clone()];
        let mut values = self.values_at(&positions);
        Arc::make_mut(&mut values.query).targets.iter_mut().for_each(|value| take_inputs(value, keys, &mut inputs));
        values.inputs = Some(references(0, inputs.len()).collect());
        let mut source = self.clone();
        for position in &positions {
            Arc::make_mut(&mut source.query).targets[*position] = constant.clone();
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
            query: Arc::new(Query { names, targets, volatility: self.query.volatility, ..Query::default() }),
            uses: positions.iter().map(|position| self.uses[*position].clone()).collect(),
            inputs: None,
        }
    }
}

/// Replaces the parts of a value that only its own query can compute by columns of an input.
fn take_inputs(value: &mut Expr, keys: &[Expr], inputs: &mut Vec<Expr>) {
    use Node::{Aggregate, Column, Grouping, Set, Subquery, Window};
    let is_input = matches!(value.node, Column(_) | Subquery(..) | Aggregate { .. } | Grouping(_) | Window(_) | Set(_));
    if is_input || keys.contains(value) {
        let column = Expr::column(0, inputs.len(), &value.field(""));
        inputs.push(std::mem::replace(value, column));
    } else {
        deeper(|| operands(&mut value.node).into_iter().for_each(|operand| take_inputs(operand, keys, inputs)));
    }
}
