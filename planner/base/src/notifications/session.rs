//! A session's notifications: those that its transaction will send, and those that its client will receive.

use std::collections::HashSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use datafusion::execution::memory_pool::{MemoryConsumer, MemoryPool};
use meridian_proto::DatabaseId;
use meridian_proto::sqlstate::{INVALID_PARAMETER_VALUE, PROGRAM_LIMIT_EXCEEDED, TRANSACTION_RESOLUTION_UNKNOWN};
use meridian_proto::wire::Notification;
use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

use super::broker::NotificationBroker;
use super::listeners::ListenerSignals;
use super::pending::{ListenChange, PendingNotifications};
use crate::error::SqlError;

/// PostgreSQL's limits.
const CHANNEL_BYTES_MAX: usize = 63;
const PAYLOAD_BYTES_MAX: usize = 7999;
/// Channels of one session. At 300 bytes each, they take 3 MB.
const CHANNELS_MAX: usize = 10_000;

#[derive(Debug)]
pub struct SessionNotifications {
    broker: Arc<NotificationBroker>,
    pool: Arc<dyn MemoryPool>,
    database: u32,
    pending: Mutex<Option<PendingNotifications>>,
    /// The process number and the signals of a session whose protocol has notifications.
    receiver: OnceLock<(i32, Arc<ListenerSignals>)>,
    /// Whether the session has ever listened. Other sessions need not take the broker's lock.
    has_listened: AtomicBool,
}

impl SessionNotifications {
    pub fn new(broker: Arc<NotificationBroker>, pool: Arc<dyn MemoryPool>, database: DatabaseId) -> Self {
        let database = database.wire();
        Self {
            broker,
            pool,
            database,
            pending: Mutex::default(),
            receiver: OnceLock::new(),
            has_listened: false.into(),
        }
    }

    /// Allows LISTEN. The caller must pass notifications on, and end the connection at [`Self::disconnected`].
    pub fn attach_receiver(&self, pid: i32) {
        self.receiver.get_or_init(|| (pid, Arc::default()));
    }

    pub fn notify(&self, pid: i32, channel: &str, payload: &str) -> Result<(), SqlError> {
        let invalid = |message: &str| Err(SqlError::new(INVALID_PARAMETER_VALUE, message));
        match channel.len() {
            0 => return invalid("channel name cannot be empty"),
            length if length > CHANNEL_BYTES_MAX => return invalid("channel name too long"),
            _ if payload.len() > PAYLOAD_BYTES_MAX => return invalid("payload string too long"),
            _ => {}
        }
        let (channel, payload) = (channel.to_owned(), payload.to_owned());
        let notification = Notification { database: self.database, pid, channel, payload, is_in_doubt: false };
        self.add(|pending| pending.notify(Arc::new(notification)))
    }

    pub fn change(&self, change: ListenChange) -> Result<(), SqlError> {
        if self.receiver.get().is_none() && matches!(change, ListenChange::Listen(_)) {
            return Err(SqlError::unsupported("LISTEN is only supported over PostgreSQL's protocol"));
        }
        self.add(|pending| pending.change(change))
    }

    /// Takes over the notifications of a function that has run in a session of its own.
    pub fn absorb(&self, other: &Self) -> Result<(), SqlError> {
        let Some(theirs) = other.pending().take() else { return Ok(()) };
        self.add(|pending| theirs.notifications.into_iter().try_for_each(|(_, sent)| pending.notify(sent)))
    }

    fn add(&self, add: impl FnOnce(&mut PendingNotifications) -> Result<(), SqlError>) -> Result<(), SqlError> {
        // One transaction alone never fills the queue.
        let bytes_max = self.broker.queue_bytes_max / 2;
        let new = || PendingNotifications::new(MemoryConsumer::new("notifications").register(&self.pool), bytes_max);
        add(self.pending().get_or_insert_with(new))
    }

    /// `savepoint` is a result of `next_number`.
    pub fn roll_back_to(&self, savepoint: u64) {
        self.pending().iter_mut().for_each(|pending| pending.roll_back_to(savepoint));
    }

    /// Does all that can fail before the transaction commits.
    pub async fn prepare(&self, deadline: Instant) -> Result<(), SqlError> {
        let (notifies, listens) = match &*self.pending() {
            Some(pending) => (!pending.notifications.is_empty(), self.register(pending)?),
            None => return Ok(()),
        };
        if listens {
            Box::pin(self.broker.catch_up(deadline)).await?;
        }
        if notifies {
            Box::pin(self.broker.check_may_publish(deadline)).await?;
        }
        self.pending().iter_mut().for_each(|pending| pending.is_prepared = true);
        Ok(())
    }

    /// Makes the node follow the others, if the transaction has a LISTEN. Returns whether it has one.
    fn register(&self, pending: &PendingNotifications) -> Result<bool, SqlError> {
        let new: HashSet<&String> = pending.new_channels().collect();
        let Some((pid, signals)) = self.receiver.get().filter(|_| !new.is_empty()) else { return Ok(false) };
        let mut state = self.broker.state();
        let known = state.listeners.channels(*pid);
        let excess = (known.len() + new.len()).saturating_sub(CHANNELS_MAX);
        if excess > 0 && known.iter().filter(|channel| new.contains(*channel)).count() < excess {
            let message = format!("a session can listen on at most {CHANNELS_MAX} channels");
            return Err(SqlError::new(PROGRAM_LIMIT_EXCEEDED, message));
        }
        state.listeners.register(*pid, self.database, signals);
        self.has_listened.store(true, Ordering::Relaxed);
        Ok(true)
    }

    /// Ends a transaction that has committed, or has failed with `error`.
    pub fn finish(&self, error: Option<&SqlError>) {
        let Some(pending) = self.pending().take() else { return };
        if let Some(error) = error {
            return self.discard(pending, error.sqlstate == TRANSACTION_RESOLUTION_UNKNOWN);
        }
        if !pending.changes.is_empty() {
            self.apply(pending.changes);
        }
        if !pending.notifications.is_empty() {
            self.broker.publish(pending.notifications.into_iter().map(|(_, sent)| sent).collect());
        }
    }

    /// Ends a transaction that has not reached [`Self::finish`]. Unless it `is_open`, it may have committed.
    pub fn abort(&self, is_open: bool) {
        let Some(pending) = self.pending().take() else { return };
        let is_in_doubt = pending.is_prepared || !is_open;
        self.discard(pending, is_in_doubt);
    }

    fn discard(&self, pending: PendingNotifications, is_in_doubt: bool) {
        if !pending.changes.is_empty() {
            self.apply(Vec::new());
        }
        if is_in_doubt {
            let channels: HashSet<_> = pending.notifications.iter().map(|(_, sent)| sent.channel.clone()).collect();
            let marker = |channel| Notification { database: self.database, channel, is_in_doubt, ..Default::default() };
            self.broker.publish(channels.into_iter().map(marker).map(Arc::new).collect());
        }
    }

    fn apply(&self, changes: Vec<(u64, ListenChange)>) {
        let Some(&(pid, _)) = self.listener() else { return };
        let mut state = self.broker.state();
        for (_, change) in changes {
            match change {
                ListenChange::Listen(channel) => state.listeners.listen(pid, channel),
                ListenChange::Unlisten(channel) => state.listeners.unlisten(pid, channel.as_deref()),
            }
        }
        state.listeners.prune(pid);
        if !state.feeds.is_established {
            state.listeners.disconnect_all("An access node has failed during the commit of LISTEN.");
        }
    }

    pub fn unlisten_all(&self) {
        if let Some((pid, _)) = self.listener() {
            self.broker.state().listeners.remove(*pid);
        }
    }

    pub fn channels(&self, pid: i32) -> Vec<String> {
        self.broker.state().listeners.channels(pid).to_vec()
    }

    /// The used fraction of the node's queue.
    pub fn queue_usage(&self) -> f64 {
        self.broker.state().listeners.bytes as f64 / self.broker.queue_bytes_max as f64
    }

    /// Takes the next notifications for the client.
    pub fn take(&self, bytes_max: usize) -> Vec<Notification> {
        self.listener().map_or_default(|(pid, _)| self.broker.state().listeners.take(*pid, bytes_max))
    }

    /// Returns when there may be a notification to take.
    pub async fn arrived(&self) {
        let Some((_, signals)) = self.listener() else { return std::future::pending().await };
        signals.arrived.notified().await;
    }

    /// Returns the last message for the client, once it may have missed a notification.
    pub async fn disconnected(&self) -> SqlError {
        let Some((_, signals)) = self.listener() else { return std::future::pending().await };
        loop {
            match signals.error.get() {
                Some(error) => return error.clone(),
                None => signals.disconnected.notified().await,
            }
        }
    }

    fn listener(&self) -> Option<&(i32, Arc<ListenerSignals>)> {
        self.receiver.get().filter(|_| self.has_listened.load(Ordering::Relaxed))
    }

    fn pending(&self) -> MutexGuard<'_, Option<PendingNotifications>> {
        self.pending.lock()
    }
}

impl Drop for SessionNotifications {
    /// The task of a session may be dropped in the middle of a commit.
    fn drop(&mut self) {
        self.abort(true);
        self.unlisten_all();
    }
}
