//! Collects the inputs of [`plan_write`] from the host. Every write gets its plan here.

use meridian_planner_binder::statement::{BoundChange, BoundInsert, BoundMerge, BoundOperation};
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_proto::catalog::Table;
use meridian_proto::release::ClusterVersion;
use tracing::debug;

use super::executor::WriteExecutor;
use super::write_context::WriteContext;
use crate::calls::RowCompletion;
use crate::operation::plan_operation;
use crate::parts::rows::RowMaker;
use crate::plan::WritePlan;
use crate::properties::{RowSource, WriteProperties};
use crate::rules::plan_write;
use crate::state::{PushdownState, TransactionScope, TransactionState};
use crate::transaction::WriteTransaction;

impl WriteExecutor<'_> {
    pub(super) fn plan_insert(
        &self,
        insert: &BoundInsert,
        source: RowSource,
        maker: &RowMaker,
        context: &WriteContext<'_>,
        state: &TransactionState,
    ) -> WritePlan {
        let completion = maker.completion();
        let compute = || WriteProperties::for_insert(insert, source, completion, &self.write_catalog(context.catalog));
        plan_with_log(&insert.table, &find_properties(context, source, completion, compute), state)
    }

    /// `maker` is `None` for a DELETE.
    pub(super) fn plan_update_or_delete(
        &self,
        change: &BoundChange,
        source: RowSource,
        maker: Option<&RowMaker>,
        context: &WriteContext<'_>,
        state: &TransactionState,
    ) -> WritePlan {
        let completion = maker.map_or_default(RowMaker::completion);
        let compute = || WriteProperties::for_change(change, source, completion, &self.write_catalog(context.catalog));
        let state = TransactionState { pushdown: self.pushdown_state(&change.table, context), ..*state };
        plan_with_log(&change.table, &find_properties(context, source, completion, compute), &state)
    }

    pub fn plan_merge(&self, merge: &BoundMerge, catalog: &StatementCatalog, state: &TransactionState) -> WritePlan {
        plan_with_log(&merge.table, &WriteProperties::for_merge(merge, &self.write_catalog(catalog)), state)
    }

    pub(super) fn plan_copy(
        &self,
        table: &Table,
        source: RowSource,
        completion: RowCompletion<'_>,
        catalog: &StatementCatalog,
        state: &TransactionState,
    ) -> WritePlan {
        plan_with_log(table, &WriteProperties::for_copy(table, source, completion, &self.write_catalog(catalog)), state)
    }

    /// The state of a write whose operation has begun.
    pub(super) fn state_in(&self, context: &WriteContext<'_>) -> TransactionState {
        TransactionState { has_parameters: !context.parameters.is_empty(), ..self.transaction_state(context.catalog) }
    }

    /// Like [`Self::state_in`], for a statement without parameters.
    pub(super) fn transaction_state(&self, catalog: &StatementCatalog) -> TransactionState {
        let open = self.host.transaction();
        let statement = self.host.write_state();
        TransactionState {
            scope: self.host.transaction_scope(),
            forces_general_path: !self.host.settings().is_on("meridian.enable_write_fast_paths"),
            is_measured: self.host.observer().is_measured(),
            is_pinned: open.is_some_and(|open| open.pinned().is_some()),
            fires_triggers: self.is_firing(),
            queues_foreign_keys: statement.queues_foreign_keys,
            checker_calls_write: statement.checker_calls_write,
            has_parameters: false,
            follows_insert: open.is_some_and(|open| open.inserts().has_inserted),
            // In an older cluster a buffer costs two round trips, and a new chunk interval would fail its COMMIT (R18).
            commits_after_insert: self.host.commits_after_insert()
                && catalog.view.cluster_version() >= ClusterVersion::THIRD,
            has_buffered_changes: open.is_some_and(WriteTransaction::has_buffered_changes),
            had_free_keys: self.host.had_free_keys(),
            lacks_checking_writes: catalog.view.cluster_version() < ClusterVersion::SECOND,
            pushdown: PushdownState::default(),
        }
    }

    /// The state that an operation would find if it began now. EXPLAIN must not begin it, since that fires triggers.
    pub fn expect_state(&self, operation: &BoundOperation, context: &WriteContext<'_>) -> TransactionState {
        let catalog = context.catalog;
        let replaces_rows = operation.changed_table().is_some();
        let may_fire = |table| self.write_catalog(catalog).may_fire_triggers(table, replaces_rows);
        let plan = plan_operation(operation, &self.write_catalog(catalog));

        let mut state = self.state_in(context);
        state.is_pinned = context.stored.is_explained;
        state.fires_triggers = !plan.events.is_empty() && operation.target().is_some_and(may_fire);
        state.checker_calls_write = plan.checker_calls_write;
        state.queues_foreign_keys = state.is_pinned || state.fires_triggers || state.checker_calls_write;

        if state.queues_foreign_keys && state.scope == TransactionScope::None {
            state.scope = TransactionScope::Statement;
        }
        state
    }

    fn pushdown_state(&self, table: &Table, context: &WriteContext<'_>) -> PushdownState {
        let view = &context.catalog.view;
        let nesting = self.host.routine_context();
        let tracks_replaced_rows = self.host.transaction().is_some_and(|open| open.replaced().is_some());
        let is_pending = nesting.pending.iter().any(|(pending, _)| *pending == table.id);

        PushdownState {
            is_disabled: !self.host.settings().is_on("meridian.enable_change_pushdown"),
            has_several_parts: context.stored.is_explained || context.stored.input.is_some() || tracks_replaced_rows,
            has_pending_partitioning: view
                .table(table.id)
                .is_none_or(|committed| committed.kind.definition() != table.kind.definition()),
            has_other_release: view.data_nodes().any(|node| !node.release.shares_fragments()),
            is_watched_by_caller: is_pending || nesting.is_by_node && self.is_firing(),
        }
    }
}

/// A cached statement computes its properties once. It calls no routine unless a default or a check does, and only the
/// facts about routines depend on the source and on the host.
fn find_properties(
    context: &WriteContext<'_>,
    source: RowSource,
    completion: RowCompletion<'_>,
    compute: impl FnOnce() -> WriteProperties,
) -> WriteProperties {
    match context.generic {
        Some(generic) if !completion.is_tied_to_statement => {
            WriteProperties { source, ..*generic.properties.get_or_init(compute) }
        }
        _ => compute(),
    }
}

fn plan_with_log(table: &Table, properties: &WriteProperties, state: &TransactionState) -> WritePlan {
    let plan = plan_write(properties, state);
    debug!(target: "statement", table = table.name, source = ?properties.source, ?plan, "planned write");
    plan
}
