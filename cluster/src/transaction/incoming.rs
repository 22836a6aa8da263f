//! Tells a gateway's rounds of the batches that its sessions are still decoding (R65).

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::Notify;

use super::{Inner, Transaction, TransactionClient};
use crate::rounds::{IncomingBatches, IncomingNumber};

#[derive(Default)]
pub(super) struct IncomingList {
    core: Mutex<IncomingBatches>,
    ended: Notify,
}

/// A batch that rounds wait for, until its transaction has its rows or this is dropped.
pub struct IncomingGuard {
    inner: Arc<Inner>,
    pub number: IncomingNumber,
}

impl TransactionClient {
    /// Notes that a client has begun to send rows that may join a round.
    #[must_use]
    pub fn announce_batch(&self) -> IncomingGuard {
        let number = self.inner.queues.incoming.core.lock().begin(Instant::now());
        IncomingGuard { inner: Arc::clone(&self.inner), number }
    }
}

impl Transaction {
    /// Names the announced batch whose rows the transaction is to write.
    pub fn expect_batch(&mut self, number: Option<IncomingNumber>) {
        self.incoming = number;
    }

    /// Notes that the announced batch has joined a round, or will join none.
    pub(super) fn end_incoming(&mut self) {
        if let Some(number) = self.incoming.take() {
            self.inner.queues.incoming.end(number);
        }
    }
}

impl IncomingList {
    pub fn has_followers(&self, own: Option<IncomingNumber>, age_max: Duration, now: Instant) -> bool {
        !age_max.is_zero() && self.core.lock().has_followers(own, age_max, now)
    }

    /// Waits for the batches that have been announced so far. Later ones could keep a round from ever starting.
    pub async fn wait_for_present(&self, age_max: impl Fn() -> Duration) {
        let upto = self.core.lock().last_number();
        loop {
            let ended = self.ended.notified();
            let age_max = age_max();
            let until = self.core.lock().wait_until(upto, age_max, Instant::now());
            let Some(until) = until else { return };
            // The core tells whether the wait is over.
            let _ = tokio::time::timeout_at(until.into(), ended).await;
        }
    }

    fn end(&self, number: IncomingNumber) {
        let was_incoming = self.core.lock().end(number);
        if was_incoming {
            self.ended.notify_waiters();
        }
    }
}

impl Drop for IncomingGuard {
    fn drop(&mut self) {
        self.inner.queues.incoming.end(self.number);
    }
}
