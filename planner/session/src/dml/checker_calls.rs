//! Finds the statements whose constraint checker evaluates a function that writes: in DO UPDATE, or in the defaults and
//! checks of a table that the action of a foreign key changes.

use std::collections::HashSet;
use std::sync::Arc;

use meridian_planner_binder::statement::BoundOperation;
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_planner_write::calls::{checks_write, constraints_write};
use meridian_planner_write::catalog::{RoutineEffects, RowRoutine};
use meridian_planner_write::keys::is_in_key;
use meridian_proto::catalog::Table;
use meridian_proto::constraint::ReferenceAction::{Cascade, SetDefault, SetNull};

use super::executor::WriteExecutor;
use super::routine_host::RoutineHost;
use crate::write::table_keys::{keys_of, referring};

impl WriteExecutor<'_> {
    /// Gives the checkers of such an operation a transaction that they can lend.
    pub(super) fn prepare_checker_calls(&mut self, operation: &BoundOperation, catalog: &StatementCatalog) {
        if self.checker_calls_write(operation, catalog) {
            self.queue_foreign_keys();
            self.session.write_state_mut().checker_calls_write = true;
        }
    }

    pub(super) fn checker_calls_write(&self, operation: &BoundOperation, catalog: &StatementCatalog) -> bool {
        match operation {
            BoundOperation::Query(_) | BoundOperation::Lock(_) => false,
            BoundOperation::Insert(insert) => insert.update().is_some_and(|update| {
                let writes = |name: &String| {
                    self.session.effects_of(RowRoutine::Routine(name), catalog) == RoutineEffects::Writes
                };
                catalog.has_any_routine()
                    && (update.rows.query.all_volatile_routines().iter().any(writes)
                        || checks_write(&insert.table, &self.write_catalog(catalog))
                        || self.actions_write(&insert.table, Some(&update.assigned), catalog))
            }),
            BoundOperation::Change(change) => self.actions_write(&change.table, change.assigned.as_deref(), catalog),
            BoundOperation::Merge(merge) => {
                merge.matched.iter().any(|change| self.actions_write(&merge.table, change.assigned.as_deref(), catalog))
            }
        }
    }

    /// `assigned` is `None` for a DELETE.
    fn actions_write(&self, table: &Arc<Table>, assigned: Option<&[usize]>, catalog: &StatementCatalog) -> bool {
        let may_change_key = || {
            assigned.is_none_or(|assigned| assigned.iter().any(|position| is_in_key(table, *position)))
                || !table.generated.is_empty()
                || catalog.has_triggers(table.id)
        };
        if keys_of(table).next().is_none() || !catalog.has_any_routine() || !may_change_key() {
            return false;
        }
        let (mut open, mut seen) = (vec![table.id], HashSet::new());
        while let Some(referenced) = open.pop() {
            for (other, constraint) in referring(catalog, referenced) {
                let mut actions = constraint.foreign().into_iter().flat_map(|key| [key.on_delete, key.on_update]);
                if actions.any(|action| matches!(action, Cascade | SetNull | SetDefault)) && seen.insert(other.id) {
                    if constraints_write(&other, &self.write_catalog(catalog)) {
                        return true;
                    }
                    open.push(other.id);
                }
            }
        }
        false
    }
}
