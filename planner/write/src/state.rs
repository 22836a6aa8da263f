//! The circumstances of a write: its transaction, its statement, the session's settings and the cluster's versions.

/// The default is a statement in autocommit on a cluster of one release, with all fast paths.
#[derive(Clone, Copy, Debug, Default)]
pub struct TransactionState {
    pub scope: TransactionScope,
    /// Whether `meridian.enable_write_fast_paths` is off.
    pub forces_general_path: bool,
    /// Whether EXPLAIN ANALYZE runs the statement.
    pub is_measured: bool,

    /// Whether the write reads a snapshot that it shares with other parts of its statement.
    pub is_pinned: bool,
    /// Whether triggers or the actions of foreign keys may run within the statement.
    pub fires_triggers: bool,
    /// Whether the statement checks and follows all foreign keys at its end, as one with several parts does.
    pub queues_foreign_keys: bool,
    /// Whether ON CONFLICT or the action of a foreign key may call a function that writes.
    pub checker_calls_write: bool,

    /// Whether the statement has parameters, as those of a driver's batch have.
    pub has_parameters: bool,
    /// Whether the transaction's last statement was an INSERT.
    pub follows_insert: bool,
    /// Whether the session's last COMMIT followed an INSERT.
    pub commits_after_insert: bool,
    /// Whether the transaction has buffered a change of a single row (R49).
    pub has_buffered_changes: bool,
    /// Whether the session's last ON CONFLICT has met no stored row.
    pub had_free_keys: bool,
    /// Whether the cluster's version is too old for a write that checks its own keys (R46).
    pub lacks_checking_writes: bool,

    /// The default for any other write than UPDATE and DELETE.
    pub pushdown: PushdownState,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum TransactionScope {
    /// No transaction is open.
    #[default]
    None,
    /// The open transaction ends with the statement.
    Statement,
    /// The open transaction may have further statements.
    Open,
}

/// The circumstances that keep data nodes from running an UPDATE or a DELETE.
#[derive(Clone, Copy, Debug, Default)]
pub struct PushdownState {
    /// Whether `meridian.enable_change_pushdown` is off.
    pub is_disabled: bool,
    /// Whether this statement or an enclosing one must know each row that its parts replace.
    pub has_several_parts: bool,
    pub has_pending_partitioning: bool,
    pub has_other_release: bool,
    /// Whether an enclosing statement is about to change rows of the table, or must see each row of a trigger.
    pub is_watched_by_caller: bool,
}
