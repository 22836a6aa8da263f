//! GROUP BY, and the check that a grouped query reads only what its groups determine.

use std::collections::{BTreeSet, HashSet};

use meridian_planner_base::error::SqlError;
use meridian_planner_syntax::extra_nodes::ExprPrefix;
use meridian_planner_syntax::trees::has_aggregate_clause;
use meridian_proto::sqlstate::{GROUPING_ERROR, PROGRAM_LIMIT_EXCEEDED, STATEMENT_TOO_COMPLEX, WINDOWING_ERROR};
use sqlparser::ast::{self, GroupByExpr};

use super::Binder;
use super::clause::ClauseKind;
use super::errors::{foreign_syntax, syntax};
use super::keyword_calls::keyword_of;
use super::scope::QueryLevel;
use crate::tree::{BoundExpr, BoundGroupBy, BoundQuery, ColumnRef, ExprKind, RelationSource};
use crate::{Result, deeper};

/// PostgreSQL's limits.
const SETS_MAX: usize = 4096;
const CUBE_ITEMS_MAX: usize = 12;

/// Grouping sets, each with the indexes of its keys.
type Sets = Vec<Vec<usize>>;

impl Binder<'_> {
    pub(super) fn group_by(&mut self, written: &GroupByExpr) -> Result<()> {
        let (mut groups, mut sets) = (BoundGroupBy::default(), vec![Vec::new()]);
        match written {
            GroupByExpr::Expressions(items, modifiers) if modifiers.is_empty() => {
                if items.is_empty() {
                    return Ok(());
                }
                let is_distinct = ExprPrefix::Distinct.strip(&items[0]).is_some();
                for item in items {
                    let item = ExprPrefix::Distinct.strip(item).unwrap_or(item);
                    let next = self.in_clause(ClauseKind::GroupBy, |binder| binder.sets_of(item, &mut groups))?;
                    check_count(sets.len().saturating_mul(next.len()))?;
                    sets = sets.iter().flat_map(|set| next.iter().map(move |more| [&set[..], more].concat())).collect();
                }
                if is_distinct {
                    let mut seen = HashSet::new();
                    sets.retain(|set| seen.insert(set.iter().copied().collect::<BTreeSet<_>>()));
                }
            }
            GroupByExpr::All(modifiers) if modifiers.is_empty() => {
                for target in 0..self.level().query.names.len() {
                    if late_call_in(&self.level().query.targets[target]).is_none() {
                        sets[0].push(self.key_of_target(target, &mut groups)?);
                    }
                }
            }
            other => return Err(foreign_syntax(other)),
        }
        for set in &mut sets {
            let mut seen = Vec::new();
            set.retain(|key| {
                !seen.contains(key) && {
                    seen.push(*key);
                    true
                }
            });
        }
        self.level().query.groups = Some(BoundGroupBy { named: groups.keys.len(), sets, ..groups });
        Ok(())
    }

    fn sets_of(&mut self, item: &ast::Expr, groups: &mut BoundGroupBy) -> Result<Sets> {
        match item {
            ast::Expr::Rollup(items) => self.lists(items, groups).map(|lists| rollup(&lists)),
            ast::Expr::Cube(items) => cube(&self.lists(items, groups)?),
            ast::Expr::GroupingSets(items) => {
                let mut sets = Sets::new();
                for item in items {
                    match item.as_slice() {
                        [only] => sets.extend(self.sets_of(only, groups)?),
                        list => sets.push(self.keys(list, groups)?),
                    }
                    check_count(sets.len())?;
                }
                Ok(sets)
            }
            // A stored text has these in parentheses within GROUPING SETS, where they read as calls.
            ast::Expr::Function(call)
                if let ast::FunctionArguments::List(list) = &call.args
                    && let Some(word @ ("rollup" | "cube")) = keyword_of(&call.name).as_deref() =>
            {
                let items: Vec<_> = list
                    .args
                    .iter()
                    .filter_map(|argument| super::calls::named(argument).1.ok())
                    .map(|argument| vec![argument.clone()])
                    .collect();
                if (items.len() < list.args.len() || has_aggregate_clause(call)) && !self.may_be_legacy() {
                    return Err(syntax(format!("syntax error in {call}")));
                }
                let lists = self.lists(&items, groups)?;
                if word == "cube" { cube(&lists) } else { Ok(rollup(&lists)) }
            }
            other => Ok(vec![self.keys(std::slice::from_ref(other), groups)?]),
        }
    }

    fn lists(&mut self, items: &[Vec<ast::Expr>], groups: &mut BoundGroupBy) -> Result<Sets> {
        items.iter().map(|list| self.keys(list, groups)).collect()
    }

    /// `(a, b)` stands for its items.
    fn keys(&mut self, items: &[ast::Expr], groups: &mut BoundGroupBy) -> Result<Vec<usize>> {
        let mut keys = Vec::new();
        for item in items {
            match item {
                ast::Expr::Tuple(inner) => keys.extend(self.keys(inner, groups)?),
                item => keys.push(match self.target_named(item, ClauseKind::GroupBy)? {
                    Some(target) => self.key_of_target(target, groups)?,
                    None => {
                        let key = self.expr(item).and_then(|key| self.known(key))?;
                        add_key(groups, key.without_byte_collation().clone(), |_| true)
                    }
                }),
            }
        }
        Ok(keys)
    }

    /// Two targets with one expression are two keys, which grouping sets tell apart.
    fn key_of_target(&mut self, target: usize, groups: &mut BoundGroupBy) -> Result<usize> {
        if let Some((_, key)) = groups.targets.iter().find(|(known, _)| *known == target) {
            return Ok(*key);
        }
        let key = self.known_target(target)?;
        if let Some(error) = late_call_in(&key) {
            return Err(error);
        }
        let taken: Vec<usize> = groups.targets.iter().map(|(_, key)| *key).collect();
        let index = add_key(groups, key, |index| !taken.contains(&index));
        groups.targets.push((target, index));
        Ok(index)
    }

    /// Rejects columns that are neither grouped nor aggregated. Columns determined by a primary key become keys.
    pub(super) fn check_groups(&mut self) -> Result<()> {
        let QueryLevel { query, has_varying_row, .. } = self.level();
        // The row is compared within aggregates, which see a key's value also in the sets that lack the key.
        if *has_varying_row && query.groups.as_ref().is_some_and(|groups| groups.sets.len() > 1) {
            return Err(SqlError::unsupported("a hypothetical row of columns is not supported with grouping sets"));
        }
        let is_grouping = |value: &BoundExpr| value.any(&mut |part, depth| part.grouping_level() == Some(depth));
        let has_grouping = || query.targets.iter().any(is_grouping);
        if query.groups.is_none() && query.aggregates.is_empty() && query.having.is_none() && !has_grouping() {
            return Ok(());
        }
        let mut groups =
            query.groups.take().unwrap_or_else(|| BoundGroupBy { sets: vec![Vec::new()], ..BoundGroupBy::default() });
        let mut check = GroupingCheck { query, groups: &mut groups };
        let query = check.query;
        let later = query.targets.iter().chain(&query.having).chain(&query.qualify);
        later
            .chain(query.windows.iter().flat_map(|window| window.expressions()))
            .try_for_each(|value| check.expr(value))?;
        self.level().query.groups = Some(groups);
        Ok(())
    }
}

struct GroupingCheck<'a> {
    query: &'a BoundQuery,
    groups: &'a mut BoundGroupBy,
}

impl GroupingCheck<'_> {
    fn expr(&mut self, value: &BoundExpr) -> Result<()> {
        if self.groups.keys.contains(value) {
            return Ok(());
        }
        match &value.node {
            ExprKind::Column(column) if column.up == 0 => return self.column(value, *column, false),
            ExprKind::Set(index) => return self.expr(&self.query.sets[*index]),
            ExprKind::Grouping(keys) if value.grouping_level() == Some(0) => return self.grouping(keys, 0),
            ExprKind::Subquery(_, query) => self.subquery(query)?,
            _ => {}
        }
        deeper(|| value.operands().into_iter().try_for_each(|operand| self.expr(operand)))
    }

    fn subquery(&mut self, query: &BoundQuery) -> Result<()> {
        let mut checked = Ok(());
        query.any(&mut |part, depth| {
            match &part.node {
                ExprKind::Grouping(keys) if part.grouping_level() == Some(depth + 1) => {
                    checked = self.grouping(keys, depth + 1);
                }
                ExprKind::Column(column) if column.up == depth + 1 => {
                    checked = self.column(part, *column, true);
                }
                _ => {}
            }
            checked.is_err()
        });
        checked
    }

    /// As in PostgreSQL, a subquery can only name the keys that are columns.
    fn grouping(&self, keys: &[BoundExpr], depth: usize) -> Result<()> {
        let message = "arguments to GROUPING must be grouping expressions of the associated query level";
        let is_key = |key: &BoundExpr| {
            (depth == 0 || matches!(key.node, ExprKind::Column(_)))
                && self.groups.keys[..self.groups.named].contains(&key.lifted(depth))
        };
        keys.iter()
            .find(|key| !is_key(key))
            .map_or(Ok(()), |key| Err(SqlError::new(GROUPING_ERROR, message).at(key.place)))
    }

    fn column(&mut self, value: &BoundExpr, column: ColumnRef, is_in_subquery: bool) -> Result<()> {
        let key_of = |position: usize| {
            let node = ExprKind::Column(ColumnRef { up: 0, position, ..column });
            self.groups.keys.iter().position(|key| key.node == node)
        };
        if key_of(column.position).is_some() {
            return Ok(());
        }
        let relation = &self.query.relations[column.relation];
        let is_in_all_sets = |position: &usize| {
            key_of(*position).is_some_and(|key| self.groups.sets.iter().all(|set| set.contains(&key)))
        };
        let is_determined = matches!(&relation.source, RelationSource::Table { table, .. } if !table.key.is_empty() && table.key.iter().all(is_in_all_sets));
        let name = match relation.columns.get(column.position) {
            Some(field) if !is_determined => format!("{}.{}", relation.alias, field.name),
            // The marker of a whole row is determined by the row's columns, which are checked, too.
            _ => {
                let key = self.groups.keys.len();
                self.groups
                    .keys
                    .push(BoundExpr { node: ExprKind::Column(ColumnRef { up: 0, ..column }), ..value.clone() });
                self.groups.sets.iter_mut().for_each(|set| set.push(key));
                return Ok(());
            }
        };
        let message = match is_in_subquery {
            true => format!("subquery uses ungrouped column \"{name}\" from outer query"),
            false => {
                format!("column \"{name}\" must appear in the GROUP BY clause or be used in an aggregate function")
            }
        };
        Err(SqlError::new(GROUPING_ERROR, message).at(value.place))
    }
}

fn add_key(groups: &mut BoundGroupBy, key: BoundExpr, may_share: impl Fn(usize) -> bool) -> usize {
    (0..groups.keys.len()).find(|index| groups.keys[*index] == key && may_share(*index)).unwrap_or_else(|| {
        groups.keys.push(key);
        groups.keys.len() - 1
    })
}

/// The error for a key that has an aggregate or a window function.
fn late_call_in(key: &BoundExpr) -> Option<SqlError> {
    let mut error = None;
    key.any(&mut |part, depth| {
        let rejected = match part.node {
            ExprKind::Aggregate { up, .. } if up == depth => Some((GROUPING_ERROR, "aggregate functions")),
            ExprKind::Grouping(_) if part.grouping_level() == Some(depth) => {
                Some((GROUPING_ERROR, "grouping operations"))
            }
            ExprKind::Window(_) if depth == 0 => Some((WINDOWING_ERROR, "window functions")),
            _ => None,
        };
        error = rejected
            .map(|(code, what)| SqlError::new(code, format!("{what} are not allowed in GROUP BY")).at(part.place));
        error.is_some()
    });
    error
}

fn rollup(lists: &Sets) -> Sets {
    (0..=lists.len()).rev().map(|length| lists[..length].concat()).collect()
}

fn cube(lists: &Sets) -> Result<Sets> {
    if lists.len() > CUBE_ITEMS_MAX {
        return Err(SqlError::new(PROGRAM_LIMIT_EXCEEDED, format!("CUBE is limited to {CUBE_ITEMS_MAX} elements")));
    }
    let set =
        |bits: usize| (0..lists.len()).filter(|at| bits >> at & 1 == 0).flat_map(|at| lists[at].clone()).collect();
    Ok((0..1 << lists.len()).map(set).collect())
}

fn check_count(sets: usize) -> Result<()> {
    let message = || format!("too many grouping sets present (maximum {SETS_MAX})");
    if sets > SETS_MAX { Err(SqlError::new(STATEMENT_TOO_COMPLEX, message())) } else { Ok(()) }
}
