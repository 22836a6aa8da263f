//! CHECK constraints: conditions that must not be false for any row of a table.

use std::sync::Arc;

use arrow::array::{Array, AsArray, RecordBatch};
use datafusion::physical_expr::PhysicalExpr;
use meridian_planner_base::error::SqlError;
use meridian_planner_binder::binder::Clause;
use meridian_planner_logical::plan::{Assignment, Planning};
use meridian_planner_syntax::trees::parse_expression;
use meridian_proto::catalog::Table;
use meridian_proto::constraint::ConstraintKind;

use super::copy_condition::loose_columns;

pub(crate) struct Check {
    pub name: String,
    pub condition: Arc<dyn PhysicalExpr>,
}

impl Check {
    /// The CHECK constraints of a table, compiled.
    pub(crate) fn all(table: &Table, planning: &Planning) -> Result<Vec<Self>, SqlError> {
        let mut checks = Vec::new();
        for constraint in &table.constraints {
            let ConstraintKind::Check(text) = &constraint.kind else { continue };
            let (columns, _) = loose_columns(table)?;
            let condition = planning.value(&parse_expression(text)?, &columns, Assignment::to(Clause::Check, &[]))?;
            let condition = planning.compile(condition.expr, &columns)?;
            checks.push(Self { name: constraint.name.clone(), condition });
        }
        // PostgreSQL reports the first violated constraint by name.
        checks.sort_by(|one, other| one.name.cmp(&other.name));
        Ok(checks)
    }

    /// The first row for which the condition is false. NULL counts as true.
    pub(crate) fn violated_by(&self, rows: &RecordBatch) -> Result<Option<usize>, SqlError> {
        let holds = self.condition.evaluate(rows)?.into_array(rows.num_rows())?;
        let holds = holds.as_boolean();
        Ok((0..holds.len()).find(|row| holds.is_valid(*row) && !holds.value(*row)))
    }
}
