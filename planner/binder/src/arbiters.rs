//! The unique keys whose conflicts an ON CONFLICT clause handles.

use datafusion::common::ScalarValue;
use meridian_planner_base::error::SqlError;
use meridian_proto::catalog::Table;
use meridian_proto::sqlstate::{INVALID_COLUMN_REFERENCE, UNDEFINED_OBJECT};

use crate::Result;
use crate::casts::CastContext;
use crate::print::ExprDeparser;
use crate::registry::FunctionImpl;
use crate::rewrite::rewrite_expr;
use crate::statement::ConflictKey;
use crate::tree::{BoundExpr, BoundQuery, ExprKind};
use crate::types::ExprType;

/// Binds an expression of a stored key, as the one target of a query over the table's row.
type KeyBinder<'a> = &'a dyn Fn(&str) -> Result<BoundQuery>;

/// The names of the keys.
pub fn arbiters(table: &Table, wanted: &ConflictKey, bind: KeyBinder<'_>) -> Result<Vec<String>> {
    let mut found = Vec::new();
    for constraint in &table.constraints {
        let Some(key) = constraint.key() else { continue };
        let is_arbiter = match wanted {
            ConflictKey::Any => true,
            ConflictKey::Constraint(name) => constraint.name == *name && !key.is_index,
            ConflictKey::Inferred(clause) => {
                let columns: Vec<_> = constraint.columns.iter().map(|id| table.schema.position_of(*id)).collect();
                let parts = key.parts.iter().map(|part| bind(part)).collect::<Result<Vec<_>>>()?;
                let condition = key.condition.as_deref().map(bind).transpose()?;
                has_parts(clause, &columns, &parts) && condition.is_none_or(|condition| implies(clause, &condition))
            }
        };
        found.extend(is_arbiter.then(|| constraint.name.clone()));
    }
    match wanted {
        ConflictKey::Constraint(name) if found.is_empty() => {
            let message = format!("constraint \"{name}\" for table \"{}\" does not exist", table.name);
            Err(SqlError::new(UNDEFINED_OBJECT, message))
        }
        ConflictKey::Inferred(_) if found.is_empty() => {
            let message = "there is no unique or exclusion constraint matching the ON CONFLICT specification";
            Err(SqlError::new(INVALID_COLUMN_REFERENCE, message))
        }
        _ => Ok(found),
    }
}

/// Whether a clause lists exactly the columns and expressions of a key.
fn has_parts(clause: &BoundQuery, columns: &[Option<usize>], parts: &[BoundQuery]) -> bool {
    let position =
        |value: &BoundExpr| if let ExprKind::Column(column) = bare(value).node { Some(column.position) } else { None };
    let is_part = |value: &BoundExpr, part: &BoundQuery| are_equal(value, &part.targets[0], part);
    let listed = &clause.targets;
    listed.iter().all(|value| columns.contains(&position(value)) || parts.iter().any(|part| is_part(value, part)))
        && columns.iter().all(|column| listed.iter().any(|value| position(value) == *column))
        && parts.iter().all(|part| listed.iter().any(|value| is_part(value, part)))
}

/// Whether the WHERE of a clause has every term of a partial key's condition.
fn implies(clause: &BoundQuery, condition: &BoundQuery) -> bool {
    let known: Vec<_> = clause.condition.iter().flat_map(BoundExpr::terms).collect();
    condition.targets[0].terms().iter().all(|term| known.iter().any(|known| are_equal(known, term, condition)))
}

/// A restored key has all casts written out, and arrays in place of lists. Its description is that of the original.
fn are_equal(left: &BoundExpr, right: &BoundExpr, scope: &BoundQuery) -> bool {
    let describe = |value: &BoundExpr| {
        let query = &BoundQuery { targets: vec![bare(value).clone()], ..scope.clone() };
        ExprDeparser { query, is_pretty: false, is_searched: &|_| false }.describe()
    };
    with_explicit_casts(bare(left)) == with_explicit_casts(bare(right))
        || describe(left).is_some_and(|left| describe(right) == Some(left))
}

/// A cast computes the same, whether or not it was written.
fn with_explicit_casts(value: &BoundExpr) -> BoundExpr {
    let mut value = value.clone();
    rewrite_expr(&mut value, 0, &mut |part, _| {
        if let ExprKind::Cast(_, context) = &mut part.node {
            *context = CastContext::Explicit;
        }
    });
    value
}

/// An expression without COLLATE, a cast to text, and without `= true`.
fn bare(value: &BoundExpr) -> &BoundExpr {
    match &value.node {
        ExprKind::Cast(inner, _) if value.value_type == ExprType::Text => inner,
        ExprKind::Collate(inner, _) => bare(inner),
        ExprKind::Call(call)
            if matches!(call.function.implementation, FunctionImpl::Compare(_))
                && call.function.name == "="
                && call.arguments[1].node == ExprKind::Constant(ScalarValue::Boolean(Some(true))) =>
        {
            &call.arguments[0]
        }
        _ => value,
    }
}
