//! Memory for messages from clients, with one budget for all connections of a gateway. Each connection has a small
//! share that is not counted. Longer messages take memory from the budget. If it is exhausted, they wait, and are
//! rejected after some time. So the memory of a node is limited whatever the number of clients.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use meridian_planner_base::error::SqlError;
use meridian_proto::sqlstate::OUT_OF_MEMORY;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

/// Memory that each connection may use without the budget: 64 MiB for 1000 connections.
pub const SHARE_BYTES: usize = 64 << 10;
/// Unit in which memory is taken from the budget. 1 GiB has 16384 units.
const UNIT_BYTES: usize = 64 << 10;
/// Maximum wait for memory of other messages.
const WAIT_MAX: Duration = Duration::from_secs(10);
/// Time without data after which an incomplete message loses its memory, if others wait for it. Must be shorter than
/// their maximum wait.
pub const STALL_MAX: Duration = Duration::from_secs(3);

pub struct MessageBudget {
    units: Arc<Semaphore>,
    bytes_max: usize,
    wait_max: Duration,
    waiting: AtomicUsize,
}

/// Memory that a message has taken from the budget. Dropping this returns it.
#[derive(Debug, Default)]
pub struct MessageReservation(Option<OwnedSemaphorePermit>);

impl MessageBudget {
    pub fn new(bytes_max: usize) -> Self {
        let units = Arc::new(Semaphore::new(units_of(bytes_max)));
        Self { units, bytes_max, wait_max: WAIT_MAX, waiting: AtomicUsize::new(0) }
    }

    /// Rejects a message that is longer than the whole budget. `bytes` is the announced length.
    pub fn check(&self, bytes: usize) -> Result<(), SqlError> {
        if bytes.saturating_sub(SHARE_BYTES) <= self.bytes_max {
            return Ok(());
        }
        let detail = format!("It has {bytes} bytes; messages of all clients may take {} together.", self.bytes_max);
        Err(SqlError::new(OUT_OF_MEMORY, "out of memory for a message of this length")
            .with_detail(detail)
            .with_hint(HINT))
    }

    /// Takes more memory until `held` has at least `bytes`.
    pub async fn cover(&self, held: &mut MessageReservation, bytes: usize) -> Result<(), SqlError> {
        let more = units_of(bytes).saturating_sub(held.units());
        if more == 0 {
            return Ok(());
        }
        if bytes > self.bytes_max {
            return Err(self.exhausted());
        }
        let more = u32::try_from(more).unwrap_or(u32::MAX);
        if let Ok(permit) = Arc::clone(&self.units).try_acquire_many_owned(more) {
            held.add(permit);
            return Ok(());
        }
        let _waiting = BudgetWaitGuard::count(&self.waiting);
        match timeout(self.wait_max, Arc::clone(&self.units).acquire_many_owned(more)).await {
            Ok(Ok(permit)) => {
                held.add(permit);
                Ok(())
            }
            _ => Err(self.exhausted()),
        }
    }

    /// Whether a message is waiting for memory.
    pub fn is_awaited(&self) -> bool {
        self.waiting.load(Ordering::Relaxed) > 0
    }

    pub fn exhausted(&self) -> SqlError {
        let detail = format!("Messages of all clients may take {} bytes together.", self.bytes_max);
        SqlError::new(OUT_OF_MEMORY, "out of memory for messages of clients").with_detail(detail).with_hint(HINT)
    }
}

const HINT: &str = "Send less at a time, rows with COPY, or raise \"sql.message_memory\".";

impl MessageReservation {
    pub fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    fn units(&self) -> usize {
        self.0.as_ref().map_or(0, OwnedSemaphorePermit::num_permits)
    }

    fn add(&mut self, more: OwnedSemaphorePermit) {
        match &mut self.0 {
            Some(permit) => permit.merge(more),
            none => *none = Some(more),
        }
    }
}

fn units_of(bytes: usize) -> usize {
    bytes.div_ceil(UNIT_BYTES)
}

/// Counts a waiting message until it is dropped, which also happens when the wait is cancelled.
struct BudgetWaitGuard<'a>(&'a AtomicUsize);

impl<'a> BudgetWaitGuard<'a> {
    fn count(count: &'a AtomicUsize) -> Self {
        count.fetch_add(1, Ordering::Relaxed);
        Self(count)
    }
}

impl Drop for BudgetWaitGuard<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn reserved_memory_is_not_reserved_twice() {
        let budget = MessageBudget::new(3 * UNIT_BYTES);
        let mut held = MessageReservation::default();
        for (bytes, units) in [(0, 0), (1, 1), (UNIT_BYTES, 1), (2 * UNIT_BYTES, 2), (1, 2)] {
            budget.cover(&mut held, bytes).await.unwrap();
            assert_eq!(held.units(), units, "{bytes} bytes");
        }
        drop(held);
        assert_eq!(budget.units.available_permits(), 3);
    }

    #[test]
    fn oversized_messages_are_rejected_at_once() {
        let budget = MessageBudget::new(1 << 20);
        assert_eq!(budget.check(SHARE_BYTES + (1 << 20)), Ok(()));
        assert_eq!(budget.check(SHARE_BYTES + (1 << 20) + 1).unwrap_err().sqlstate, "53200");
    }

    #[tokio::test]
    async fn requests_beyond_the_budget_do_not_wait() {
        let budget = MessageBudget::new(1 << 20);
        let mut held = MessageReservation::default();
        budget.cover(&mut held, 1 << 20).await.unwrap();
        assert_eq!(budget.cover(&mut held, (1 << 20) + 1).await.unwrap_err().sqlstate, "53200");
    }

    #[tokio::test]
    async fn waiting_for_memory_times_out() {
        let mut budget = MessageBudget::new(2 * UNIT_BYTES);
        let bytes = 2 * UNIT_BYTES;
        let (mut first, mut second) = (MessageReservation::default(), MessageReservation::default());
        budget.cover(&mut first, bytes).await.unwrap();
        budget.wait_max = Duration::from_millis(5);
        assert_eq!(budget.cover(&mut second, bytes).await.unwrap_err().sqlstate, "53200");
        assert!(!budget.is_awaited());
        budget.wait_max = WAIT_MAX;
        let (covered, ()) = tokio::join!(budget.cover(&mut second, bytes), async {
            tokio::task::yield_now().await;
            assert!(budget.is_awaited());
            drop(first);
        });
        covered.unwrap();
    }
}
