//! The listening sessions of this node, and the notifications that wait for their clients.

use std::collections::{BTreeSet, HashMap, VecDeque};
use std::sync::{Arc, OnceLock};

use meridian_proto::sqlstate::{CONNECTION_FAILURE, PROGRAM_LIMIT_EXCEEDED};
use meridian_proto::wire::Notification;
use tokio::sync::Notify;

use super::log::size_bytes;
use crate::error::SqlError;

/// Memory of a place in a queue, which may be half empty.
const SLOT_BYTES: usize = 2 * size_of::<usize>();

#[derive(Debug, Default)]
pub(super) struct ListenerRegistry {
    by_pid: HashMap<i32, Listener>,
    /// Process numbers by database and channel.
    by_channel: HashMap<(u32, String), BTreeSet<i32>>,
    /// Memory of all queues. A notification counts once, however many queues share it.
    pub bytes: usize,
}

/// Wakes the connection of a listener.
#[derive(Debug, Default)]
pub(super) struct ListenerSignals {
    pub arrived: Notify,
    pub disconnected: Notify,
    /// The last message for a listener that may have missed a notification.
    pub error: OnceLock<SqlError>,
}

#[derive(Debug)]
struct Listener {
    database: u32,
    /// Empty while the session's first LISTEN commits.
    channels: Vec<String>,
    queue: VecDeque<Arc<Notification>>,
    signals: Arc<ListenerSignals>,
}

impl ListenerRegistry {
    pub fn is_empty(&self) -> bool {
        self.by_pid.is_empty()
    }

    pub fn register(&mut self, pid: i32, database: u32, signals: &Arc<ListenerSignals>) {
        let new = || Listener { database, channels: Vec::new(), queue: VecDeque::new(), signals: Arc::clone(signals) };
        self.by_pid.entry(pid).or_insert_with(new);
    }

    pub fn channels(&self, pid: i32) -> &[String] {
        self.by_pid.get(&pid).map_or(&[], |listener| &listener.channels)
    }

    pub fn listen(&mut self, pid: i32, channel: String) {
        if let Some(listener) = self.by_pid.get_mut(&pid)
            && self.by_channel.entry((listener.database, channel.clone())).or_default().insert(pid)
        {
            listener.channels.push(channel);
        }
    }

    /// Leaves one channel, or all. [`Self::prune`] must follow.
    pub fn unlisten(&mut self, pid: i32, channel: Option<&str>) {
        let Some(listener) = self.by_pid.get_mut(&pid) else { return };
        for left in listener.channels.extract_if(.., |own| channel.is_none_or(|channel| own == channel)) {
            let key = (listener.database, left);
            if self.by_channel.get_mut(&key).is_some_and(|pids| pids.remove(&pid) && pids.is_empty()) {
                self.by_channel.remove(&key);
            }
        }
    }

    /// Drops the notifications of the channels that a listener has left, and a listener without channels.
    pub fn prune(&mut self, pid: i32) {
        let Some(listener) = self.by_pid.get_mut(&pid) else { return };
        for queued in std::mem::take(&mut listener.queue) {
            if self.by_channel.get(&key_of(&queued)).is_some_and(|pids| pids.contains(&pid)) {
                listener.queue.push_back(queued);
            } else {
                self.bytes -= release(queued);
            }
        }
        if listener.channels.is_empty() {
            self.by_pid.remove(&pid);
        }
    }

    pub fn remove(&mut self, pid: i32) {
        self.unlisten(pid, None);
        self.prune(pid);
    }

    pub fn deliver(&mut self, notification: &Notification, bytes_max: usize) {
        let Some(pids) = self.by_channel.get(&key_of(notification)) else { return };
        if notification.is_in_doubt {
            let error = missed(CONNECTION_FAILURE, "The outcome of a transaction that has notified is unknown.");
            return pids.clone().into_iter().for_each(|pid| self.disconnect(pid, &error));
        }
        self.bytes += size_bytes(notification) + pids.len() * SLOT_BYTES;
        for (pid, shared) in pids.iter().zip(std::iter::repeat_n(Arc::new(notification.clone()), pids.len())) {
            if let Some(listener) = self.by_pid.get_mut(pid) {
                listener.queue.push_back(shared);
                listener.signals.arrived.notify_one();
            }
        }
        while self.bytes > bytes_max
            && let Some(pid) = self.furthest_behind()
        {
            let detail = "The notification queue is full. The client reads too slowly, or stays in a transaction.";
            self.disconnect(pid, &missed(PROGRAM_LIMIT_EXCEEDED, detail));
        }
    }

    fn furthest_behind(&self) -> Option<i32> {
        let backlog = |listener: &Listener| listener.queue.iter().map(|queued| size_bytes(queued)).sum::<usize>();
        self.by_pid.iter().max_by_key(|(_, listener)| backlog(listener)).map(|(pid, _)| *pid)
    }

    /// Takes the oldest notifications of a listener, until they have `bytes_max`.
    pub fn take(&mut self, pid: i32, bytes_max: usize) -> Vec<Notification> {
        let (mut taken, mut bytes) = (Vec::new(), 0);
        let Some(listener) = self.by_pid.get_mut(&pid) else { return taken };
        while bytes < bytes_max
            && let Some(queued) = listener.queue.pop_front()
        {
            bytes += size_bytes(&queued);
            taken.push(Notification::clone(&queued));
            self.bytes -= release(queued);
        }
        if listener.queue.is_empty() {
            listener.queue.shrink_to_fit();
        } else {
            listener.signals.arrived.notify_one();
        }
        taken
    }

    /// Disconnects all sessions that have a channel.
    pub fn disconnect_all(&mut self, detail: &str) {
        let pids: BTreeSet<i32> = self.by_channel.values().flatten().copied().collect();
        pids.into_iter().for_each(|pid| self.disconnect(pid, &missed(CONNECTION_FAILURE, detail)));
    }

    fn disconnect(&mut self, pid: i32, error: &SqlError) {
        if let Some(Listener { signals, .. }) = self.by_pid.get(&pid) {
            signals.error.get_or_init(|| error.clone());
            signals.disconnected.notify_one();
        }
        self.remove(pid);
    }
}

fn key_of(notification: &Notification) -> (u32, String) {
    (notification.database, notification.channel.clone())
}

/// The bytes that become free when a notification leaves one queue.
fn release(queued: Arc<Notification>) -> usize {
    SLOT_BYTES + Arc::into_inner(queued).map_or(0, |last| size_bytes(&last))
}

fn missed(sqlstate: &str, detail: &str) -> SqlError {
    SqlError::new(sqlstate, "terminating connection because it may have missed a notification")
        .with_detail(detail)
        .with_hint("Connect again, run LISTEN, and then read the current state.")
}
