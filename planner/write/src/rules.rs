//! The rules that choose a write's plan. Each lists the obstacles to a faster path, and the first one that applies
//! becomes the reason. They allocate nothing and look nothing up, so each execution of a statement can afford them.

use crate::plan::{
    BufferIntake, ChangeSite, CommitMode, ForeignKeyCheck, KeyCheck, KeySearch, PlanReason, RowByRow, RowGrouping,
    RowOrder, WritePlan,
};
use crate::properties::{
    ChangeProperties, ConflictAction, InsertProperties, KeyChanges, ResultUse, RowSource, TableKeys, WriteCommand,
    WriteProperties,
};
use crate::state::{TransactionScope, TransactionState};

/// Number of rows of VALUES that are sent in one batch.
pub const VALUES_BATCH_ROWS: usize = 65_536;
/// Most rows of a buffered INSERT. A longer one is a batch by itself.
pub const BUFFERED_ROWS_MAX: usize = 4096;

const GENERAL_PATH: PlanReason = "meridian.enable_write_fast_paths is off";
const SEVERAL_PARTS: PlanReason = "the statement has several parts";
const TRIGGERS: PlanReason = "the statement may fire triggers";
const COMPUTED_KEY: PlanReason = "a key has an expression or a condition";
const FOREIGN_KEY: PlanReason = "the table has a foreign key";
const REFERENCED: PlanReason = "a foreign key refers to the table";
const SETS_KEY: PlanReason = "a column of a key or foreign key is set";
const SINGLE_ROWS: PlanReason = "rows are stored one by one";
const MERGE: PlanReason = "MERGE has several actions";

/// Decides how a write runs.
#[must_use]
pub fn plan_write(write: &WriteProperties, state: &TransactionState) -> WritePlan {
    let plan = match &write.command {
        WriteCommand::Insert(insert) => plan_insert(write, insert, state),
        WriteCommand::Change(change) => plan_change(write, change, state),
        WriteCommand::Merge(keys) => plan_merge(write, *keys, state),
    };

    // R46: a wrong guess aborts the transaction, which therefore must have done nothing else.
    assert!(plan.key_check != KeyCheck::InWrite || plan.commit.is_with_last_write(), "{plan:?}");
    // R11: no statement waits for buffered rows, so only a later commit can.
    let is_buffered = matches!(plan.grouping, RowGrouping::Buffered(_));
    assert!(!is_buffered || plan.commit == CommitMode::WithTransaction, "{plan:?}");
    plan
}

/// Whether a change of exactly the rows that its subquery locks may take them from that lock. A trigger or a function
/// could come between the two, and EXPLAIN shows the statement as it is written.
#[must_use]
pub fn skips_search(state: &TransactionState) -> bool {
    !state.forces_general_path && !state.is_measured && !state.fires_triggers && !state.checker_calls_write
}

fn plan_insert(write: &WriteProperties, insert: &InsertProperties, state: &TransactionState) -> WritePlan {
    let row_order = pick_insert_order(write, insert, state);
    let foreign_keys = pick_insert_foreign_keys(write, insert, state, row_order);

    let late_commit = find_late_commit(state, row_order, foreign_keys)
        .or(first_reason([(insert.lends_transaction, "a function may write")]));
    let key_check = pick_insert_key_check(write, insert, state, late_commit);
    let commit = pick_commit(state, late_commit, find_read(write, insert, key_check));

    let sharing_blocker = find_sharing_blocker(write, insert, state, row_order);
    let grouping = match sharing_blocker.or(find_buffer_blocker(write, insert, state)) {
        Some(reason) => RowGrouping::Streamed(reason),
        None => RowGrouping::Buffered(pick_intake(write, insert)),
    };
    let joins_executions = sharing_blocker.is_none() && gains_by_joining(write);

    WritePlan {
        change_site: None,
        grouping,
        joins_executions,
        row_order,
        key_check,
        key_search: pick_key_search(write),
        may_free_own_keys: may_free_own_keys(state, row_order),
        foreign_keys,
        commit,
    }
}

fn pick_insert_order(write: &WriteProperties, insert: &InsertProperties, state: &TransactionState) -> RowOrder {
    let updates = matches!(insert.conflict, ConflictAction::Update { .. });
    let reason = find_order_dependence(write, state)
        .or(first_reason([(updates && state.checker_calls_write, "DO UPDATE calls a function that writes")]));

    // Rows that are stored one by one would outlast the failure of their batch, which a load repeats.
    let is_load = matches!(write.source, RowSource::Load | RowSource::Points);
    match reason {
        Some(reason) if !is_load => RowOrder::Singly(plan_row_by_row(write, reason)),
        _ if state.fires_triggers && write.calls.insert_triggers_read => RowOrder::TriggersSingly,
        _ => RowOrder::Together,
    }
}

fn pick_insert_foreign_keys(
    write: &WriteProperties,
    insert: &InsertProperties,
    state: &TransactionState,
    row_order: RowOrder,
) -> ForeignKeyCheck {
    let sets_referenced_key = insert.conflict == ConflictAction::Update { sets_referenced_key: true };
    if !write.table.has_foreign_keys && !sets_referenced_key {
        return ForeignKeyCheck::None;
    }

    let is_one_batch = match write.source {
        RowSource::Load | RowSource::Points => return ForeignKeyCheck::WithRows,
        RowSource::Values { row_count, .. } => row_count <= VALUES_BATCH_ROWS,
        RowSource::Query | RowSource::Key | RowSource::Copy => false,
    };
    let updates = matches!(insert.conflict, ConflictAction::Update { .. });
    let reason = first_reason([
        (write.table.refers_to_itself && (updates || !is_one_batch), "a row may refer to a later one"),
        (sets_referenced_key, "DO UPDATE sets a referenced key"),
    ]);
    pick_foreign_key_time(reason, state, row_order)
}

fn pick_insert_key_check(
    write: &WriteProperties,
    insert: &InsertProperties,
    state: &TransactionState,
    late_commit: Option<PlanReason>,
) -> KeyCheck {
    if write.table.keys == TableKeys::None {
        return KeyCheck::None;
    }
    if state.scope == TransactionScope::Open {
        return KeyCheck::WithLocks("a transaction is open");
    }

    let is_upsert = insert.conflict != ConflictAction::Reject;
    let blocker = late_commit.or(first_reason([
        (write.table.keys == TableKeys::Computed, COMPUTED_KEY),
        (write.table.has_foreign_keys, FOREIGN_KEY),
        (write.source == RowSource::Points, "points are merged into stored rows"),
        (write.results == ResultUse::Expressions, "no result may be computed for a row whose key is taken"),
        (is_upsert && write.results != ResultUse::None, "RETURNING needs the outcome of ON CONFLICT"),
        (is_upsert && !state.had_free_keys, "ON CONFLICT is likely to meet a row"),
        (state.lacks_checking_writes, "the cluster's version is too old"),
    ]));
    blocker.map_or(KeyCheck::InWrite, KeyCheck::WithLocks)
}

/// Finds the reason why an insert is not blind; `None` if it reads nothing.
fn find_read(write: &WriteProperties, insert: &InsertProperties, key_check: KeyCheck) -> Option<PlanReason> {
    first_reason([
        (write.source == RowSource::Query, "the rows come from a query"),
        (insert.conflict != ConflictAction::Reject, "a new row may meet a stored one"),
        (write.table.has_foreign_keys, FOREIGN_KEY),
        (matches!(key_check, KeyCheck::WithLocks(_)), "the keys are searched first"),
        (insert.is_through_view || insert.has_policies, "a view or a policy applies"),
        (!insert.is_self_contained, "an expression depends on its statement"),
    ])
}

/// Finds the reason why an INSERT cannot share its snapshot and its compiled defaults with other executions. A routine
/// or a query would miss their rows.
fn find_sharing_blocker(
    write: &WriteProperties,
    insert: &InsertProperties,
    state: &TransactionState,
    row_order: RowOrder,
) -> Option<PlanReason> {
    let is_plain = match write.source {
        RowSource::Values { is_plain, .. } => is_plain,
        RowSource::Query | RowSource::Key => return Some("the rows come from a query"),
        RowSource::Copy | RowSource::Load | RowSource::Points => return Some("COPY has its own batches"),
    };

    first_reason([
        (state.forces_general_path, GENERAL_PATH),
        (state.is_pinned, SEVERAL_PARTS),
        (state.fires_triggers, TRIGGERS),
        (state.scope != TransactionScope::Open, "the statement is its whole transaction"),
        (state.is_measured, "EXPLAIN ANALYZE measures the write"),
        (insert.is_through_view || insert.has_policies, "a view or a policy applies"),
        (!insert.is_self_contained, "an expression depends on its statement"),
        (!is_plain, "the statement has WITH, or sets a part of a column"),
        (row_order != RowOrder::Together, SINGLE_ROWS),
    ])
}

/// Finds the reason why the rows of an INSERT that could share its snapshot do not wait for later ones.
fn find_buffer_blocker(
    write: &WriteProperties,
    insert: &InsertProperties,
    state: &TransactionState,
) -> Option<PlanReason> {
    let is_long = matches!(write.source, RowSource::Values { row_count, .. } if row_count > BUFFERED_ROWS_MAX);

    // Only rows that travel with others or with the commit gain by waiting (R49). Others meet their nodes' errors now.
    let may_gain =
        state.has_parameters || state.follows_insert || state.has_buffered_changes || state.commits_after_insert;
    first_reason([
        (matches!(insert.conflict, ConflictAction::Update { .. }), "DO UPDATE would miss buffered rows"),
        (is_long, "the statement has enough rows"),
        (!may_gain, "the INSERT has no parameters, and follows no other"),
    ])
}

fn pick_intake(write: &WriteProperties, insert: &InsertProperties) -> BufferIntake {
    let table = &write.table;
    let checks_only_keys = !table.has_foreign_keys && !table.has_generated_columns;
    let values_decide = match table.keys {
        TableKeys::None => true,
        TableKeys::Plain => insert.conflict == ConflictAction::Reject,
        TableKeys::Computed => false,
    };

    BufferIntake {
        takes_bytes: checks_only_keys && values_decide && insert.rejects_only_nulls && write.results == ResultUse::None,
        takes_executions: checks_only_keys && table.keys != TableKeys::None,
    }
}

/// Rows that need no lookup gain nothing. Within one statement, a row could refer to that of a later execution.
fn gains_by_joining(write: &WriteProperties) -> bool {
    let table = &write.table;
    let needs_lookup = table.keys != TableKeys::None || table.has_foreign_keys;
    needs_lookup && !table.refers_to_itself && !table.has_triggers && write.results == ResultUse::None
}

fn plan_change(write: &WriteProperties, change: &ChangeProperties, state: &TransactionState) -> WritePlan {
    let table = &write.table;
    let row_order = match find_order_dependence(write, state) {
        Some(reason) => RowOrder::Singly(plan_row_by_row(write, reason)),
        None => RowOrder::Together,
    };

    // A trigger may set any column.
    let touches_keys = change.keys.touches_keys || table.has_triggers;
    let sets_keys = touches_keys && change.is_update;
    let key_check = if sets_keys && table.keys != TableKeys::None {
        KeyCheck::WithLocks(if change.keys.touches_keys { SETS_KEY } else { "a trigger may set a key" })
    } else {
        KeyCheck::None
    };

    // Keys may be swapped between rows, and rows may refer to one another. Such rows are judged together.
    let needs_all_rows = first_reason([
        (write.results != ResultUse::None, "the statement has RETURNING"),
        (table.has_triggers, "the table has triggers"),
        (sets_keys, SETS_KEY),
        (change.keys.is_referenced, REFERENCED),
    ]);
    let grouping = needs_all_rows.map_or(RowGrouping::Streamed("no row depends on another"), RowGrouping::Whole);

    let follows_foreign_keys = change.keys.is_referenced || touches_keys && table.has_foreign_keys;
    let foreign_keys = if follows_foreign_keys && needs_all_rows.is_some() {
        pick_foreign_key_time(None, state, row_order)
    } else {
        ForeignKeyCheck::None
    };

    let is_single = write.source == RowSource::Key && !state.fires_triggers && !state.forces_general_path;
    let change_site = if is_single && row_order == RowOrder::Together {
        ChangeSite::SingleRow { locks_in_read: !touches_keys }
    } else {
        find_pushdown_blocker(write, change, state, row_order).map_or(ChangeSite::DataNodes, ChangeSite::Gateway)
    };

    let late_commit = find_late_commit(state, row_order, foreign_keys);
    let commit = pick_commit(state, late_commit, Some("the statement reads its rows"));
    WritePlan {
        change_site: Some(change_site),
        grouping,
        joins_executions: false,
        row_order,
        key_check,
        key_search: pick_key_search(write),
        may_free_own_keys: may_free_own_keys(state, row_order),
        foreign_keys,
        commit,
    }
}

/// Finds the reason why the gateway needs the rows of an UPDATE or a DELETE, whatever its query is.
fn find_pushdown_blocker(
    write: &WriteProperties,
    change: &ChangeProperties,
    state: &TransactionState,
    row_order: RowOrder,
) -> Option<PlanReason> {
    let pushdown = &state.pushdown;
    let is_involved = pushdown.is_watched_by_caller || row_order != RowOrder::Together;
    first_reason([
        (state.forces_general_path, GENERAL_PATH),
        (pushdown.is_disabled, "meridian.enable_change_pushdown is off"),
        (pushdown.has_several_parts, SEVERAL_PARTS),
        (pushdown.has_pending_partitioning, "the partitioning is not committed"),
        (pushdown.has_other_release, "a data node runs another release"),
        (change.has_cursor, "a cursor has the row"),
        (change.tells_equal_rows_apart, "ctid tells equal rows apart"),
        (change.has_row_triggers, "the table has row triggers"),
        (change.has_transition_tables, "a trigger has a transition table"),
        (write.calls.results_observe, "a volatile function reads the changed rows"),
        (change.has_check_option, "a view has a check option"),
        (change.has_policy_subquery, "a policy has a subquery"),
        (change.sets_partitioning_column, "a partitioning column is set"),
        (!change.is_update && write.table.keys == TableKeys::Computed, COMPUTED_KEY),
        (change.is_update && change.keys.touches_keys, SETS_KEY),
        (!change.is_update && change.keys.is_referenced, REFERENCED),
        (write.source == RowSource::Key, "the row is read by its key"),
        (is_involved, "a volatile function or a trigger is involved"),
    ])
}

/// Each INSERT of a MERGE gets a plan of its own.
fn plan_merge(write: &WriteProperties, keys: KeyChanges, state: &TransactionState) -> WritePlan {
    let row_order = match find_order_dependence(write, state) {
        Some(reason) => RowOrder::Singly(RowByRow { frees_keys: keys.touches_keys, ..plan_row_by_row(write, reason) }),
        None => RowOrder::Together,
    };
    let has_keys = write.table.keys != TableKeys::None;
    let has_references = write.table.has_foreign_keys || keys.is_referenced;

    WritePlan {
        change_site: None,
        grouping: RowGrouping::Whole("a row may be matched only once"),
        joins_executions: false,
        row_order,
        key_check: if has_keys { KeyCheck::WithLocks(MERGE) } else { KeyCheck::None },
        key_search: pick_key_search(write),
        may_free_own_keys: may_free_own_keys(state, row_order),
        foreign_keys: if has_references { ForeignKeyCheck::AtEnd(MERGE) } else { ForeignKeyCheck::None },
        commit: pick_commit(state, Some(MERGE), None),
    }
}

fn pick_key_search(write: &WriteProperties) -> KeySearch {
    if write.table.has_searchable_keys { KeySearch::ByShards } else { KeySearch::Scan }
}

fn may_free_own_keys(state: &TransactionState, row_order: RowOrder) -> bool {
    state.fires_triggers || state.checker_calls_write || matches!(row_order, RowOrder::Singly(_))
}

/// Finds the reason why each row must be stored before the next one is computed.
fn find_order_dependence(write: &WriteProperties, state: &TransactionState) -> Option<PlanReason> {
    let calls = &write.calls;
    let has_earlier_rows = !write.source.has_one_row();
    first_reason([
        (has_earlier_rows && (calls.source_reads || calls.expressions_read), "a volatile function reads the table"),
        (has_earlier_rows && calls.change_triggers_read && state.fires_triggers, "a trigger reads the table"),
        (calls.triggers_read_sequences && state.fires_triggers, "a trigger reads a sequence"),
        (calls.constraints_write, "a default or a check writes"),
        (calls.results_observe, "a function in a result observes each row"),
    ])
}

fn plan_row_by_row(write: &WriteProperties, reason: PlanReason) -> RowByRow {
    RowByRow {
        reason,
        recompiles: write.calls.expressions_read,
        lends_transaction: write.calls.constraints_write,
        evaluates_results: write.calls.results_observe,
        frees_keys: false,
    }
}

/// Foreign keys wait for the statement's end if anything can come between a row and its check.
fn pick_foreign_key_time(
    own_reason: Option<PlanReason>,
    state: &TransactionState,
    row_order: RowOrder,
) -> ForeignKeyCheck {
    let reason = own_reason.or(first_reason([
        (state.fires_triggers, TRIGGERS),
        (matches!(row_order, RowOrder::Singly(_)), SINGLE_ROWS),
        (state.checker_calls_write, "a function may write"),
        (state.queues_foreign_keys, SEVERAL_PARTS),
    ]));
    reason.map_or(ForeignKeyCheck::WithRows, ForeignKeyCheck::AtEnd)
}

/// Finds the reason why the last batch could not carry the commit, even if the statement is its whole transaction.
fn find_late_commit(
    state: &TransactionState,
    row_order: RowOrder,
    foreign_keys: ForeignKeyCheck,
) -> Option<PlanReason> {
    first_reason([
        (state.forces_general_path, GENERAL_PATH),
        (state.is_pinned, SEVERAL_PARTS),
        (state.fires_triggers, TRIGGERS),
        (row_order != RowOrder::Together, SINGLE_ROWS),
        (matches!(foreign_keys, ForeignKeyCheck::AtEnd(_)), "foreign keys are checked at the end"),
        (state.scope == TransactionScope::Statement, "the statement has further steps"),
    ])
}

/// `read` tells why the write is not blind.
fn pick_commit(state: &TransactionState, late_commit: Option<PlanReason>, read: Option<PlanReason>) -> CommitMode {
    if state.scope == TransactionScope::Open {
        return CommitMode::WithTransaction;
    }
    if let Some(reason) = late_commit {
        return CommitMode::AfterStatement(reason);
    }
    read.map_or(CommitMode::Blind, CommitMode::WithLastWrite)
}

fn first_reason<const N: usize>(obstacles: [(bool, PlanReason); N]) -> Option<PlanReason> {
    for (applies, reason) in obstacles {
        if applies {
            return Some(reason);
        }
    }
    None
}
