//! The columns that a statement uses, for a role that has privileges on only some of them.

use datafusion::common::ScalarValue;
use meridian_planner_base::error::SqlError;
use meridian_planner_syntax::name::QualifiedName;
use meridian_proto::sqlstate::INSUFFICIENT_PRIVILEGE;

use super::Binder;
use super::literals::literal;
use crate::Result;
use crate::catalog::ResolvedRelation;
use crate::registry::SpecialFunction;
use crate::tree::{BoundExpr, ExprKind, RelationSource};

/// The function that stands for a column which the role may not read. No plan can be made with it.
pub const DENIED_COLUMN: &str = "_denied_column";

impl<'a> Binder<'a> {
    /// A relation that the role may read. Returns for each column whether it may, unless it may read the whole.
    pub(super) fn readable_relation(&self, name: &QualifiedName) -> Result<(ResolvedRelation<'a>, Option<Vec<bool>>)> {
        let catalog = self.catalog;
        match catalog.relation(name) {
            Err(error) if error.sqlstate == INSUFFICIENT_PRIVILEGE => {
                let readable = catalog.readable_columns(name).ok_or(error)?;
                Ok((catalog.definition(name)?, Some(readable)))
            }
            found => Ok((found?, None)),
        }
    }

    /// Replaces the unreadable columns of the level's last item. However a query then reaches one, by a name, a star,
    /// a whole row or a join's USING, it gets the replacement.
    pub(super) fn deny_columns(&mut self, relation: usize, readable: &[bool]) -> Result<()> {
        let (kind, name) = match &self.level().query.relations[relation].source {
            // The rows that a seed draws would tell about the values of all columns.
            RelationSource::Table { table, sample: Some(sample), .. } if sample.seed.is_some() => {
                let message = format!("permission denied for table {}", table.name.name);
                return Err(SqlError::new(INSUFFICIENT_PRIVILEGE, message));
            }
            RelationSource::Table { table, .. } => ("table", &table.name.name),
            RelationSource::View { name, .. } => ("view", &name.name),
            _ => unreachable!("only tables and views have privileges"),
        };
        let shown = literal(format!("{kind} {name}"));
        let denied = self.built_in(DENIED_COLUMN, vec![shown])?;

        let item = self.level().items.last_mut().expect("the relation has just got its item");
        for (position, (_, value)) in item.columns.iter_mut().enumerate() {
            if readable.get(position) != Some(&true) {
                *value = BoundExpr { node: denied.node.clone(), ..value.clone() };
            }
        }
        Ok(())
    }

    /// Demands the privileges for the columns of an expression that the bound query will not contain.
    pub(super) fn check_unused(&mut self, value: &BoundExpr) -> Result<()> {
        let mut denied = None;
        value.any(&mut |part, _| {
            denied = denied_relation(part);
            denied.is_some()
        });
        if let Some(relation) = denied {
            return Err(SqlError::new(INSUFFICIENT_PRIVILEGE, format!("permission denied for {relation}")));
        }

        self.note_unused_reads(value);
        Ok(())
    }
}

/// The kind and the name of the relation, if an expression stands for a column that the role may not read.
fn denied_relation(value: &BoundExpr) -> Option<String> {
    let ExprKind::Call(call) = &value.node else { return None };
    match (call.function.special(), &call.arguments.first()?.node) {
        (Some(SpecialFunction::Denied), ExprKind::Constant(ScalarValue::Utf8(relation))) => relation.clone(),
        _ => None,
    }
}
