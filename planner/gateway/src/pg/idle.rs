//! Time limits for idle clients: `idle_in_transaction_session_timeout` and `idle_session_timeout`.

use std::future;
use std::time::Duration;

use meridian_planner_base::error::SqlError;
use meridian_planner_session::{Session, TransactionStatus};
use meridian_proto::sqlstate::{IDLE_IN_TRANSACTION_SESSION_TIMEOUT, IDLE_SESSION_TIMEOUT};
use tokio::time::{Instant, sleep_until};

/// The time by which the next request must arrive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IdleLimit {
    until: Instant,
    is_in_transaction: bool,
}

impl IdleLimit {
    /// The limit for a client that becomes idle now; `None` if it has none.
    pub fn from_now(session: &Session) -> Option<Self> {
        let is_in_transaction = session.transaction_status() != TransactionStatus::Idle;
        let name = if is_in_transaction { "idle_in_transaction_session_timeout" } else { "idle_session_timeout" };
        let limit = Duration::from_millis(session.number(name));
        (!limit.is_zero()).then(|| Self { until: Instant::now() + limit, is_in_transaction })
    }

    fn error(self) -> SqlError {
        if self.is_in_transaction {
            SqlError::new(
                IDLE_IN_TRANSACTION_SESSION_TIMEOUT,
                "terminating connection due to idle-in-transaction timeout",
            )
        } else {
            SqlError::new(IDLE_SESSION_TIMEOUT, "terminating connection due to idle-session timeout")
        }
    }
}

/// Returns the error for the client when the limit has passed. Never returns without a limit.
pub async fn passed(limit: Option<IdleLimit>) -> SqlError {
    match limit {
        Some(limit) => {
            sleep_until(limit.until).await;
            limit.error()
        }
        None => future::pending().await,
    }
}
