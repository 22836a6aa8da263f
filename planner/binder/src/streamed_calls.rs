//! Finds the calls that PostgreSQL makes between two rows of a query. In the source of an INSERT, such a call sees the
//! statement's earlier rows. Calls below a sort or an aggregate all come before the first row.

use crate::deeper;
use crate::late_values::add_volatile_routines;
use crate::output::is_uncorrelated;
use crate::registry::Volatility;
use crate::side_effects::visit_with_views;
use crate::tree::{BoundExpr, BoundQuery, ExprKind, FromItem, RelationSource, SetKind};

impl BoundQuery {
    /// The names of the volatile routines that run between the rows of this query.
    #[must_use]
    pub fn streamed_routines(&self) -> Vec<String> {
        let mut names = Vec::new();
        add_streamed(self, &mut names);
        names
    }

    /// The names of all volatile routines that this query or one of its views calls.
    #[must_use]
    pub fn all_volatile_routines(&self) -> Vec<String> {
        let mut names = Vec::new();
        visit_with_views(self, &mut |query| {
            query.expressions().into_iter().for_each(|value| add_volatile_routines(value, &mut names));
        });
        names
    }

    /// Whether the condition of a join, at any level, has side effects.
    #[must_use]
    pub fn joins_by_effects(&self) -> bool {
        let mut is_found = false;
        visit_with_views(self, &mut |query| {
            let mut conditions = query.from.iter().flat_map(FromItem::conditions);
            is_found |= conditions.any(|condition| condition.volatility() == Volatility::Effects);
        });
        is_found
    }
}

fn add_streamed(query: &BoundQuery, names: &mut Vec<String>) {
    if query.volatility != Volatility::Effects {
        return;
    }
    let is_sort_key = |position: usize| query.order.iter().any(|order| order.by == position);
    let targets = query.targets.iter().enumerate().filter(|(position, _)| !is_sort_key(*position));
    targets.map(|(_, target)| target).chain(&query.having).for_each(|value| add_calls(value, names));
    if query.groups.is_some() || query.distinct.is_some() || !query.order.is_empty() {
        return;
    }
    query.condition.iter().chain(&query.sets).for_each(|value| add_calls(value, names));
    let mut inputs: Vec<&BoundQuery> = query.ctes.iter().map(|cte| cte.query.as_ref()).collect();
    inputs.extend(query.ctes.iter().filter_map(|cte| cte.step.as_ref()).map(|step| step.query.as_ref()));
    for relation in &query.relations {
        match &relation.source {
            RelationSource::Query(input)
            | RelationSource::View { query: input, .. }
            | RelationSource::Part { query: Some(input), .. } => {
                inputs.push(input);
            }
            RelationSource::Set(set) if set.kind == SetKind::Union && set.is_all => inputs.extend(&set.inputs),
            RelationSource::Values(rows) => rows.iter().flatten().for_each(|value| add_calls(value, names)),
            // A function that reads no other relation returns all its rows at once.
            RelationSource::Functions { calls, .. } => {
                let reads_row =
                    |call: &&BoundExpr| call.any(&mut |part, depth| part.level().is_some_and(|up| up >= depth));
                calls.iter().filter(reads_row).for_each(|call| add_calls(call, names));
            }
            _ => {}
        }
    }
    inputs.into_iter().for_each(|input| deeper(|| add_streamed(input, names)));
}

/// Includes the correlated subqueries, which run for each row.
fn add_calls(value: &BoundExpr, names: &mut Vec<String>) {
    add_volatile_routines(value, names);
    for part in value.own_parts() {
        if let ExprKind::Subquery(_, query) = &part.node
            && query.volatility == Volatility::Effects
            && !is_uncorrelated(query)
        {
            names.extend(query.all_volatile_routines());
        }
    }
}
