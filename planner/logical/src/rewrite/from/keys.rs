//! JOIN ... USING and NATURAL JOIN merge the columns that they compare. A merged column has the value of the side whose
//! rows are all preserved; for FULL JOIN the first value that is not NULL. In `*` merged columns come before all
//! others. DataFusion keeps both columns, so these joins are spelled with ON.

use datafusion::sql::sqlparser::ast::{
    BinaryOperator, Expr, JoinConstraint, JoinOperator, TableFactor, TableWithJoins, Value,
};
use meridian_planner_base::error::SqlError;
use meridian_planner_syntax::name::identifier;
use meridian_planner_syntax::statements::update_delete::all_of;

use super::scope::{Column, Scope, Visible};

macro_rules! constraint_of {
    ($join:expr) => {
        match $join {
            JoinOperator::Join(constraint)
            | JoinOperator::Inner(constraint)
            | JoinOperator::Left(constraint)
            | JoinOperator::LeftOuter(constraint)
            | JoinOperator::Right(constraint)
            | JoinOperator::RightOuter(constraint)
            | JoinOperator::FullOuter(constraint) => Some(constraint),
            _ => None,
        }
    };
}

pub(super) fn has_keys(table: &TableWithJoins) -> bool {
    let is_within = |relation: &TableFactor| match relation {
        TableFactor::NestedJoin { table_with_joins, .. } => has_keys(table_with_joins),
        _ => false,
    };
    is_within(&table.relation)
        || table.joins.iter().any(|join| is_merging(&join.join_operator) || is_within(&join.relation))
}

pub(super) fn is_merging(join: &JoinOperator) -> bool {
    matches!(constraint_of!(join), Some(JoinConstraint::Using(_) | JoinConstraint::Natural))
}

/// Joins `right` to `left` with merged columns, and replaces USING or NATURAL by the condition that compares them.
pub(super) fn merge(left: &mut Scope, mut right: Scope, join: &mut JoinOperator) -> Result<(), SqlError> {
    if left.is_open() || right.is_open() {
        return Err(SqlError::unsupported("USING and NATURAL are not supported for these tables")
            .with_hint("Join them with ON."));
    }
    let (mut merged, mut conditions) = (Vec::<Visible>::new(), Vec::new());
    for key in keys(left, &right, join)? {
        if merged.iter().any(|earlier| earlier.column.name == key) {
            let message = format!("column name \"{key}\" appears more than once in USING clause");
            return Err(SqlError::new("42701", message));
        }
        let (l, r) = (take(left, &key, "left")?, take(&mut right, &key, "right")?);
        conditions.push(Expr::BinaryOp { left: l.value().into(), op: BinaryOperator::Eq, right: r.value().into() });
        let sources = match join {
            JoinOperator::Right(_) | JoinOperator::RightOuter(_) => r.sources,
            JoinOperator::FullOuter(_) => [l.sources, r.sources].concat(),
            _ => l.sources,
        };
        merged.push(Visible { column: Column { field: key.clone(), name: key }, sources, is_merged: true });
    }
    left.columns.splice(..0, merged);
    left.append(right);
    if let Some(constraint) = constraint_of!(join) {
        let condition = all_of(conditions.into_iter());
        *constraint = JoinConstraint::On(condition.unwrap_or_else(|| Expr::value(Value::Boolean(true))));
    }
    Ok(())
}

fn keys(left: &Scope, right: &Scope, join: &JoinOperator) -> Result<Vec<String>, SqlError> {
    let Some(JoinConstraint::Using(names)) = constraint_of!(join) else {
        let names = left.columns.iter().map(|visible| visible.column.name.clone());
        return Ok(names.filter(|name| right.columns.iter().any(|other| other.column.name == *name)).collect());
    };
    let bare = names.iter().map(|name| match name.0.as_slice() {
        [name] => name.as_ident().map(identifier),
        _ => None,
    });
    bare.collect::<Option<_>>().ok_or_else(|| SqlError::new("42601", "syntax error at or near \".\""))
}

/// Removes a key from the columns of one side of a join.
fn take(scope: &mut Scope, key: &str, side: &str) -> Result<Visible, SqlError> {
    let mut found: Vec<_> = scope.columns.extract_if(.., |visible| visible.column.name == key).collect();
    if found.len() > 1 {
        let message = format!("common column name \"{key}\" appears more than once in {side} table");
        return Err(SqlError::new("42702", message));
    }
    found.pop().ok_or_else(|| {
        SqlError::new("42703", format!("column \"{key}\" specified in USING clause does not exist in {side} table"))
    })
}
