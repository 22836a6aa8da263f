//! JOIN ... USING and NATURAL JOIN merge the columns that they compare. A merged column has the value of the side whose
//! rows are all preserved; for FULL JOIN the first value that is not NULL. DataFusion always takes the left value. In
//! `*` merged columns come before all others.

use datafusion::sql::sqlparser::ast::{
    BinaryOperator, Expr, Ident, JoinConstraint, JoinOperator, OrderBy, OrderByKind, Select, SelectItem, TableFactor,
    TableWithJoins, WildcardAdditionalOptions,
};

use super::super::ddl::identifier;
use super::super::rewrite::call;
use super::{Settler, change_own, column, constraint_of, name_of};
use crate::error::SqlError;

/// A column in the expansion of `*`.
#[derive(Clone)]
struct Output {
    name: String,
    expr: Expr,
    is_merged: bool,
}

pub(super) fn has_keys(table: &TableWithJoins) -> bool {
    table.joins.iter().any(|join| is_merging(&join.join_operator)) || within(&table.relation).is_some_and(has_keys)
}

fn within(relation: &TableFactor) -> Option<&TableWithJoins> {
    match relation {
        TableFactor::NestedJoin { table_with_joins, alias: None } => Some(table_with_joins),
        _ => None,
    }
}

fn is_merging(join: &JoinOperator) -> bool {
    let mut join = join.clone();
    matches!(constraint_of(&mut join), Some(JoinConstraint::Using(_) | JoinConstraint::Natural))
}

/// Whether a merged column may differ from the left side's column.
fn takes_right(table: &TableWithJoins) -> bool {
    let is_right = |join: &JoinOperator| {
        use JoinOperator::{FullOuter, Right, RightOuter};
        matches!(join, FullOuter(_) | Right(_) | RightOuter(_)) && is_merging(join)
    };
    table.joins.iter().any(|join| is_right(&join.join_operator)) || within(&table.relation).is_some_and(takes_right)
}

pub(super) fn settle(settler: &Settler, select: &mut Select, order_by: Option<&mut OrderBy>) -> Result<(), SqlError> {
    if !select.from.iter().any(has_keys) {
        return Ok(());
    }
    let spells_out = select.from.iter().any(takes_right);
    let mut outputs = Vec::new();
    for table in &mut select.from {
        match of_table(settler, table, spells_out) {
            Some(found) => outputs.extend(found),
            None if spells_out => return Err(unsupported()),
            // All merged columns are the left ones here, as DataFusion plans them.
            None => return Ok(()),
        }
    }
    expand_wildcard(select, &outputs);
    if spells_out {
        name_merged(select, order_by, &outputs);
    }
    Ok(())
}

fn unsupported() -> SqlError {
    SqlError::unsupported("RIGHT and FULL JOIN with USING or NATURAL are not supported for these tables")
        .with_hint("Join them with ON.")
}

/// The columns of joined tables. With `spells_out`, USING and NATURAL are replaced by conditions in ON.
fn of_table(settler: &Settler, table: &mut TableWithJoins, spells_out: bool) -> Option<Vec<Output>> {
    let mut left = of_relation(settler, &mut table.relation, spells_out)?;
    for join in &mut table.joins {
        let right = of_relation(settler, &mut join.relation, spells_out)?;
        let merge = merge_of(&join.join_operator);
        let Some(constraint) = constraint_of(&mut join.join_operator) else {
            if !matches!(join.join_operator, JoinOperator::CrossJoin(_)) {
                return None;
            }
            left.extend(right);
            continue;
        };
        let keys: Vec<String> = match constraint {
            JoinConstraint::Using(names) => {
                names.iter().map(|name| Some(identifier(name.0.last()?.as_ident()?))).collect::<Option<_>>()?
            }
            JoinConstraint::Natural => {
                let is_common = |output: &&Output| right.iter().any(|other| other.name == output.name);
                left.iter().filter(is_common).map(|output| output.name.clone()).collect()
            }
            _ => {
                left.extend(right);
                continue;
            }
        };
        let (merged, condition) = merged(&mut left, right, &keys, merge)?;
        left = merged;
        if spells_out {
            *constraint = condition.map_or(JoinConstraint::None, JoinConstraint::On);
        }
    }
    Some(left)
}

fn of_relation(settler: &Settler, relation: &mut TableFactor, spells_out: bool) -> Option<Vec<Output>> {
    if let TableFactor::NestedJoin { table_with_joins, alias: None } = relation {
        return of_table(settler, table_with_joins, spells_out);
    }
    let (name, columns) = (name_of(relation)?, settler.columns(relation)?);
    let output =
        |column_name: String| Output { expr: column(&name, &column_name), name: column_name, is_merged: false };
    Some(columns.into_iter().map(output).collect())
}

/// Returns the function that computes the merged column from the left and the right one.
fn merge_of(join: &JoinOperator) -> fn(Expr, Expr) -> Expr {
    match join {
        JoinOperator::Right(_) | JoinOperator::RightOuter(_) => |_, right| right,
        JoinOperator::FullOuter(_) => |left, right| call("coalesce", vec![left, right]),
        _ => |left, _| left,
    }
}

/// The columns of a join, and the condition that compares its keys. `None` if a side has a key twice or not at all.
fn merged(
    left: &mut Vec<Output>,
    mut right: Vec<Output>,
    keys: &[String],
    merge: fn(Expr, Expr) -> Expr,
) -> Option<(Vec<Output>, Option<Expr>)> {
    let (mut outputs, mut condition) = (Vec::new(), None);
    for key in keys {
        let (l, r) = (take(left, key)?, take(&mut right, key)?);
        let equal = binary(l.clone(), BinaryOperator::Eq, r.clone());
        condition = Some(match condition {
            Some(condition) => binary(condition, BinaryOperator::And, equal),
            None => equal,
        });
        outputs.push(Output { name: key.clone(), expr: merge(l, r), is_merged: true });
    }
    outputs.append(left);
    outputs.append(&mut right);
    Some((outputs, condition))
}

fn take(outputs: &mut Vec<Output>, name: &str) -> Option<Expr> {
    let place = outputs.iter().position(|output| output.name == name)?;
    let taken = outputs.remove(place).expr;
    (!outputs.iter().any(|output| output.name == name)).then_some(taken)
}

fn binary(left: Expr, op: BinaryOperator, right: Expr) -> Expr {
    Expr::BinaryOp { left: Box::new(left), op, right: Box::new(right) }
}

fn expand_wildcard(select: &mut Select, outputs: &[Output]) {
    let item = |output: &Output| {
        let expr = output.expr.clone();
        if output.is_merged {
            SelectItem::ExprWithAlias { expr, alias: Ident::with_quote('"', &output.name) }
        } else {
            SelectItem::UnnamedExpr(expr)
        }
    };
    let expand = |item_: SelectItem| match item_ {
        SelectItem::Wildcard(options) if options == WildcardAdditionalOptions::default() => {
            outputs.iter().map(item).collect()
        }
        other => vec![other],
    };
    select.projection = std::mem::take(&mut select.projection).into_iter().flat_map(expand).collect();
}

/// Replaces the bare names of merged columns by their expressions.
fn name_merged(select: &mut Select, order_by: Option<&mut OrderBy>, outputs: &[Output]) {
    let merged = |expr: &Expr| match expr {
        Expr::Identifier(name) => {
            let name = identifier(name);
            outputs.iter().find(|output| output.is_merged && output.name == name)
        }
        _ => None,
    };
    for item in &mut select.projection {
        if let SelectItem::UnnamedExpr(expr) = item
            && let Some(output) = merged(expr)
        {
            let alias = Ident::with_quote('"', &output.name);
            *item = SelectItem::ExprWithAlias { expr: output.expr.clone(), alias };
        }
    }
    let mut put = |expr: &mut Expr| {
        if let Some(output) = merged(expr) {
            *expr = output.expr.clone();
        }
    };
    if let Some(OrderByKind::Expressions(sorts)) = order_by.map(|order_by| &mut order_by.kind) {
        let is_output = |expr: &Expr| merged(expr).is_some_and(|output| selects(select, &output.name));
        // In ORDER BY a bare name refers to a selected column first.
        let sorts: Vec<_> = sorts.iter_mut().filter(|sort| !is_output(&sort.expr)).collect();
        for sort in sorts {
            change_own(&mut sort.expr, &mut put);
        }
    }
    change_own(select, &mut put);
}

fn selects(select: &Select, name: &str) -> bool {
    select.projection.iter().any(|item| match item {
        SelectItem::ExprWithAlias { alias, .. } => identifier(alias) == name,
        _ => false,
    })
}
