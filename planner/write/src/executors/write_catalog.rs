//! Answers the questions that the planner of writes asks about triggers, routines and other tables.

use std::sync::Arc;

use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_planner_logical::plan::StatementPlanner;
use meridian_planner_logical::row_expressions::reads_column;
use meridian_proto::TableId;
use meridian_proto::catalog::Table;
use meridian_proto::constraint::{Constraint, GeneratedKind};
use meridian_proto::object::{Trigger, TriggerEvent};

use super::executor::WriteExecutor;
use crate::catalog::{RoutineEffects, RowRoutine, WriteCatalog};
use crate::host::WriteHost;
use crate::parts::table_keys::referring;
use crate::parts::write_state::{TriggerTiming, select_triggers};

/// A statement's catalog, with the host that knows what routines do.
pub(super) struct HostCatalog<'a> {
    pub host: &'a dyn WriteHost,
    pub catalog: &'a StatementCatalog,
}

impl WriteExecutor<'_> {
    pub(super) fn write_catalog<'a>(&'a self, catalog: &'a StatementCatalog) -> HostCatalog<'a> {
        HostCatalog { host: self.host, catalog }
    }
}

impl HostCatalog<'_> {
    /// Whether a write to the table may fire triggers. The actions of foreign keys may lead to those of other tables.
    pub(super) fn may_fire_triggers(&self, table: &Table, replaces_rows: bool) -> bool {
        let may_cascade = replaces_rows && may_be_referenced(table);
        if !may_cascade && !self.has_triggers(table) {
            return false;
        }
        !(self.catalog.actor.is_superuser && self.host.settings().is_replica())
    }

    /// The columns that count for UPDATE OF. A generated column is set with its sources, of which a BEFORE UPDATE
    /// trigger may change any.
    pub(super) fn find_set_columns(&self, table: &Table, assigned: &[usize]) -> Vec<usize> {
        let changes_rows =
            |trigger: &Trigger| trigger.is_before && trigger.is_for_rows && trigger.fires_on(TriggerEvent::Update);
        let is_set = |position: &usize| match table.generated(table.schema.columns[*position].id) {
            _ if assigned.contains(position) => true,
            Some(GeneratedKind::Stored(text)) => {
                self.triggers_of(table).any(changes_rows)
                    || self.reads_column(table, text, &|source| assigned.contains(&source))
            }
            _ => false,
        };
        (0..table.schema.columns.len()).filter(is_set).collect()
    }

    fn triggers_of(&self, table: &Table) -> impl Iterator<Item = &Trigger> {
        let id = table.id;
        self.catalog.triggers().map(|(_, trigger)| trigger).filter(move |trigger| trigger.table == id)
    }
}

impl WriteCatalog for HostCatalog<'_> {
    fn is_referenced(&self, table: &Table) -> bool {
        may_be_referenced(table) && !referring(self.catalog, table.id).is_empty()
    }

    fn find_references_to(&self, table: TableId) -> Vec<(Arc<Table>, Constraint)> {
        referring(self.catalog, table)
    }

    fn has_any_routine(&self) -> bool {
        self.catalog.has_any_routine()
    }

    fn has_any_trigger(&self) -> bool {
        self.catalog.triggers().next().is_some()
    }

    fn has_policies(&self, table: &Table) -> bool {
        self.catalog.hides_rows(table)
    }

    fn reads_column(&self, table: &Table, expression: &str, test: &dyn Fn(usize) -> bool) -> bool {
        let planning = StatementPlanner::new(self.host.node().base_state(), self.host.environment(), self.catalog);
        reads_column(table, expression, &planning, test)
    }

    fn has_triggers(&self, table: &Table) -> bool {
        self.catalog.has_triggers(table.id)
    }

    fn has_row_triggers(&self, table: &Table, event: TriggerEvent) -> bool {
        self.triggers_of(table).any(|trigger| trigger.is_enabled && trigger.is_for_rows && trigger.fires_on(event))
    }

    fn has_transition_tables(&self, table: &Table, event: TriggerEvent) -> bool {
        self.triggers_of(table)
            .any(|trigger| trigger.is_enabled && trigger.has_transition_tables() && trigger.fires_on(event))
    }

    fn triggers_read(&self, table: &Table, event: TriggerEvent, assigned: &[usize]) -> bool {
        if !self.has_row_triggers(table, event) {
            return false;
        }

        let set = self.find_set_columns(table, assigned);
        let triggers = select_triggers(self.catalog, table, event, TriggerTiming::BeforeRow, &set);
        triggers.iter().any(|trigger| self.reads_table(RowRoutine::Trigger(trigger.function), table))
    }

    fn triggers_may_reach(&self, table: &Table, event: TriggerEvent) -> bool {
        self.triggers_of(table).any(|trigger| {
            let fires = trigger.is_enabled && trigger.is_before && trigger.is_for_rows && trigger.fires_on(event);
            fires && self.host.may_reach(trigger, table, self.catalog)
        })
    }

    fn triggers_read_sequences(&self, table: &Table, event: TriggerEvent) -> bool {
        self.triggers_of(table).any(|trigger| {
            let fires = trigger.is_enabled && trigger.is_before && trigger.is_for_rows && trigger.fires_on(event);
            fires && self.host.reads_sequences(trigger, self.catalog)
        })
    }

    fn before_triggers_may_reach(&self, table: &Table, other: &Table) -> bool {
        self.triggers_of(table)
            .any(|trigger| trigger.is_before && trigger.is_for_rows && self.trigger_may_reach(trigger, other))
    }

    fn trigger_may_reach(&self, trigger: &Trigger, table: &Table) -> bool {
        self.host.may_reach(trigger, table, self.catalog)
    }

    fn reads_table(&self, code: RowRoutine<'_>, table: &Table) -> bool {
        self.host.reads_table(code, table, self.catalog)
    }

    fn effects_of(&self, code: RowRoutine<'_>) -> RoutineEffects {
        self.host.effects_of(code, self.catalog)
    }
}

/// A foreign key needs a key of a plain table.
fn may_be_referenced(table: &Table) -> bool {
    table.hypertable().is_none() && !table.constraints.is_empty()
}
