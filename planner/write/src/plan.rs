//! The plan of a write. Each choice of a slower path carries its reason, in the words that EXPLAIN prints.

use std::fmt;

/// The reason why a write does not take a faster path.
pub type PlanReason = &'static str;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WritePlan {
    /// `None` for any other write than UPDATE and DELETE.
    pub change_site: Option<ChangeSite>,
    pub grouping: RowGrouping,
    /// Whether executions of a prepared INSERT that arrive together may run as one statement, with one key check.
    pub joins_executions: bool,
    pub row_order: RowOrder,
    pub key_check: KeyCheck,
    pub key_search: KeySearch,
    /// Whether a routine may delete an earlier row of the write, so that a repeated key must be looked up.
    pub may_free_own_keys: bool,
    pub foreign_keys: ForeignKeyCheck,
    pub commit: CommitMode,
}

/// The place where an UPDATE or a DELETE computes its changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChangeSite {
    /// Each primary changes its own rows, provided that it can run the statement's query.
    DataNodes,
    /// One row passes through the gateway, and its locks take one call (R49).
    SingleRow {
        /// Whether the call that reads the row may also lock it.
        locks_in_read: bool,
    },
    Gateway(PlanReason),
}

/// The groups in which rows are checked and sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RowGrouping {
    /// The rows wait in the transaction's insert buffer, with those of the INSERTs that follow.
    Buffered(BufferIntake),
    /// The statement sends each batch when it is complete.
    Streamed(PlanReason),
    /// The statement collects all its rows first.
    Whole(PlanReason),
}

/// The shortcuts by which later executions may add rows to an insert buffer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BufferIntake {
    /// Whether the bytes of parameters may go straight into columns. Only a NULL or a key can reject such a row.
    pub takes_bytes: bool,
    /// Whether many executions may join at once. Their rejection then leaves the buffer as it was.
    pub takes_executions: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RowOrder {
    /// Each step handles a whole batch.
    Together,
    /// A batch is computed at once, but each row is sent before the BEFORE triggers of the next one fire.
    TriggersSingly,
    /// Each row is stored before the next one is computed.
    Singly(RowByRow),
}

/// The work that is repeated for each row of [`RowOrder::Singly`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RowByRow {
    pub reason: PlanReason,
    /// Whether defaults, checks and DO UPDATE are compiled anew, since a compiled function reads one snapshot.
    pub recompiles: bool,
    /// Whether defaults and checks need the transaction.
    pub lends_transaction: bool,
    /// Whether RETURNING and CHECK OPTION are evaluated after each row.
    pub evaluates_results: bool,
    /// Whether the changes of a MERGE precede its inserts, since they may free a key.
    pub frees_keys: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyCheck {
    /// No row gets a new key.
    None,
    /// The write guesses that its keys are free, and the shards check that as they append it (R46). The rows get the
    /// other check after all if a key is taken, a second batch follows, or a function has opened a transaction.
    InWrite,
    /// The keys are locked and searched before the rows are sent (R21).
    WithLocks(PlanReason),
}

/// The way to find the stored rows that have the keys of new rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeySearch {
    /// The shards search in the call that locks the keys (R46), unless a data node of release 0.2.0 is left.
    ByShards,
    /// A key has an expression, so the gateway scans the table for that key after it has the locks.
    Scan,
}

/// When foreign keys are checked, and when their actions run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ForeignKeyCheck {
    None,
    WithRows,
    AtEnd(PlanReason),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CommitMode {
    /// Like [`Self::WithLastWrite`], for an insert that reads nothing. It needs only one timestamp (R63).
    Blind,
    /// The write is its whole transaction, and its last batch carries the commit.
    WithLastWrite(PlanReason),
    /// All rows become write intents, and the statement's end commits them.
    AfterStatement(PlanReason),
    /// The rows are committed with the open transaction.
    WithTransaction,
}

impl WritePlan {
    /// The plan of an UPDATE or a DELETE whose query has turned out not to suit the data nodes.
    #[must_use]
    pub fn at_gateway(self, reason: PlanReason) -> Self {
        assert_eq!(self.change_site, Some(ChangeSite::DataNodes), "only a pushed change can fall back");
        Self { change_site: Some(ChangeSite::Gateway(reason)), ..self }
    }

    /// Why the changed rows pass through the gateway; `None` if they stay on their data nodes, or no row is changed.
    #[must_use]
    pub fn pushdown_blocker(&self) -> Option<PlanReason> {
        match self.change_site? {
            ChangeSite::DataNodes => None,
            ChangeSite::SingleRow { .. } => Some("the row is read by its key"),
            ChangeSite::Gateway(reason) => Some(reason),
        }
    }

    /// Whether new rows are checked against other rows.
    #[must_use]
    pub fn checks_other_rows(&self) -> bool {
        self.key_check != KeyCheck::None || self.foreign_keys != ForeignKeyCheck::None
    }

    /// Whether new rows need only the round that writes and commits them, as long as their keys are free.
    #[must_use]
    pub fn is_one_round(&self) -> bool {
        let needs_locks =
            matches!(self.key_check, KeyCheck::WithLocks(_)) || self.foreign_keys != ForeignKeyCheck::None;
        self.commit.is_with_last_write() && !needs_locks
    }

    /// The lines of EXPLAIN, each with its name. A step that the write does not have gets none.
    #[must_use]
    pub fn describe(&self) -> Vec<(&'static str, String)> {
        let mut lines = Vec::new();
        if let Some(reason) = self.pushdown_blocker() {
            lines.push(("Changed On", "access node".to_owned()));
            lines.push(("Reason", reason.to_owned()));
        }

        if self.change_site == Some(ChangeSite::DataNodes) {
            lines.push(("Changed On", "data nodes".to_owned()));
        } else {
            lines.push(("Batching", self.grouping.to_string()));
            lines.push(("Row Order", self.row_order.to_string()));
        }
        if self.joins_executions {
            lines.push(("Pipelining", "executions share a key check".to_owned()));
        }

        match self.key_check {
            KeyCheck::None => {}
            KeyCheck::InWrite => lines.push(("Key Check", "in the write".to_owned())),
            KeyCheck::WithLocks(reason) => lines.push(("Key Check", format!("with locks ({reason})"))),
        }
        if self.key_check != KeyCheck::None && self.key_search == KeySearch::Scan {
            lines.push(("Key Search", "by a scan (a key has an expression)".to_owned()));
        }
        match self.foreign_keys {
            ForeignKeyCheck::None => {}
            ForeignKeyCheck::WithRows => lines.push(("Foreign Keys", "with the rows".to_owned())),
            ForeignKeyCheck::AtEnd(reason) => lines.push(("Foreign Keys", format!("at the end ({reason})"))),
        }

        lines.push(("Commit", self.commit.to_string()));
        lines
    }
}

impl CommitMode {
    /// Whether the last batch carries the commit, unless a function has opened a transaction meanwhile.
    #[must_use]
    pub fn is_with_last_write(self) -> bool {
        matches!(self, Self::Blind | Self::WithLastWrite(_))
    }
}

impl fmt::Display for RowGrouping {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Buffered(intake) if intake.takes_bytes => write!(formatter, "buffered, straight from parameters"),
            Self::Buffered(_) => write!(formatter, "buffered"),
            Self::Streamed(reason) => write!(formatter, "streamed ({reason})"),
            Self::Whole(reason) => write!(formatter, "all rows at once ({reason})"),
        }
    }
}

impl fmt::Display for RowOrder {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Together => write!(formatter, "together"),
            Self::TriggersSingly => write!(formatter, "sent one by one (a trigger may read the table)"),
            Self::Singly(steps) => write!(formatter, "one by one ({})", steps.reason),
        }
    }
}

impl fmt::Display for CommitMode {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Blind => write!(formatter, "with the last write, which is blind"),
            Self::WithLastWrite(reason) => write!(formatter, "with the last write ({reason})"),
            Self::AfterStatement(reason) => write!(formatter, "after the statement ({reason})"),
            Self::WithTransaction => write!(formatter, "with the transaction"),
        }
    }
}
