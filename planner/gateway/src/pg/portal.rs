//! The statements and portals that a connection keeps between messages of the extended protocol.

use std::sync::Arc;

use datafusion::common::ScalarValue;
use meridian_planner_base::statement_text::RecordedText;
use meridian_planner_session::AnalyzedStatement;
use tokio_util::sync::CancellationToken;

use super::budget::MessageReservation;
use super::rows::RowSource;

/// A prepared statement.
#[derive(Clone)]
pub struct SavedStatement {
    /// The analysed statement; `None` if its text is empty.
    pub(super) prepared: Option<AnalyzedStatement>,
    /// Parameter types that the client declared; 0 for undeclared ones.
    pub(super) oids: Vec<u32>,
    /// Text for `pg_stat_activity` and `pg_stat_statements`.
    pub(super) text: RecordedText,
}

/// A statement with its parameters, and the state of its execution.
pub struct Portal {
    pub(super) text: RecordedText,
    pub(super) prepared: Option<Arc<AnalyzedStatement>>,
    /// Format codes of the result's columns.
    pub(super) formats: Vec<i16>,
    pub(super) token: CancellationToken,
    pub(super) state: PortalState,
    /// Memory that the parameters have taken from the budget.
    pub(super) _reservation: MessageReservation,
}

pub(super) enum PortalState {
    Bound(Vec<ScalarValue>),
    Streaming(RowSource),
    /// All rows were sent. As in PostgreSQL, a further Execute returns none.
    Exhausted(RowSource),
    /// A statement without rows was executed. It cannot be executed again.
    Done,
}
