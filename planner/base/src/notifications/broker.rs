//! An access node's part in notifications: it serves its own log, and follows those of the others for its listeners.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use meridian_proto::catalog::NodeState;
use meridian_proto::wire::{Notification, ReadNotificationsRequest, ReadNotificationsResponse};
use meridian_proto::{NodeId, Rejection};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, OnceCell};
use tokio::time::{Instant, sleep, timeout};

use super::feeds::{FeedSource, NotificationFeed, NotificationFeeds, NotificationGap};
use super::listeners::ListenerRegistry;
use super::log::NotificationLog;
use crate::peers::{CALL_TIMEOUT, GatewayPeers, access_nodes};

/// Longest wait of a read for a new notification, well within [`CALL_TIMEOUT`].
const POLL: Duration = Duration::from_secs(1);
/// Pause before a failed step is retried.
const RETRY: Duration = Duration::from_millis(50);
/// The log and the listeners' queues may each take this fraction of the memory for statements.
const MEMORY_DIVISOR: usize = 16;
/// Least size of both. It holds two of the largest responses of another node.
const QUEUE_BYTES_MIN: usize = 8 << 20;

#[derive(Debug)]
pub struct NotificationBroker {
    peers: GatewayPeers,
    pub(super) queue_bytes_max: usize,
    state: Mutex<BrokerState>,
    incarnation: OnceCell<u64>,
    appended: Notify,
    subscribed: Notify,
}

#[derive(Debug, Default)]
pub(super) struct BrokerState {
    log: NotificationLog,
    pub feeds: NotificationFeeds,
    pub listeners: ListenerRegistry,
}

impl BrokerState {
    fn restart_after_gap(&mut self, detail: &str) {
        self.listeners.disconnect_all(detail);
        self.feeds = NotificationFeeds::default();
    }
}

impl NotificationBroker {
    pub fn new(peers: GatewayPeers, statement_memory_bytes: usize) -> Self {
        Self {
            peers,
            queue_bytes_max: (statement_memory_bytes / MEMORY_DIVISOR).max(QUEUE_BYTES_MIN),
            state: Mutex::default(),
            incarnation: OnceCell::new(),
            appended: Notify::new(),
            subscribed: Notify::new(),
        }
    }

    /// Follows the other nodes while sessions listen, and trims the own log. Runs until it is dropped.
    pub async fn run(&self) {
        let mut reads = FuturesUnordered::new();
        let mut reading = HashSet::new();
        let mut views = self.peers.cluster.catalog.subscribe();
        loop {
            self.state().log.trim(self.queue_bytes_max, Instant::now());
            for node in self.nodes_to_read().into_iter().filter(|node| reading.insert(*node)) {
                reads.push(async move {
                    if self.pull(node, true).await.is_err() {
                        sleep(RETRY).await;
                    }
                    node
                });
            }
            tokio::select! {
                Some(node) = reads.next() => { reading.remove(&node); }
                () = self.subscribed.notified() => {}
                // A node that stops waits only for the followers that it knows, so a new one is followed at once.
                Ok(()) = views.changed() => {}
                () = sleep(POLL) => {}
            }
        }
    }

    /// Answers another node's read of the log.
    pub async fn serve(&self, request: &ReadNotificationsRequest) -> Result<ReadNotificationsResponse, Rejection> {
        let incarnation = *self.incarnation.get_or_try_init(|| self.confirmed_incarnation()).await?;
        // Created before the read, so that no notification is missed.
        let appended = self.appended.notified();
        let response = self.state().log.read(request, incarnation, Instant::now());
        if !request.waits || response.is_last || request.position != Some(response.end) {
            return Ok(response);
        }
        let _ = timeout(POLL, appended).await;
        Ok(self.state().log.read(request, incarnation, Instant::now()))
    }

    async fn confirmed_incarnation(&self) -> Result<u64, Rejection> {
        let view = self.peers.cluster.confirmed_view(Instant::now() + CALL_TIMEOUT).await?;
        Ok(view.node(self.peers.node).map_or(0, |node| node.incarnation.0))
    }

    /// Ends the log after the last session. Nodes that read it to its end keep their listeners.
    pub async fn close(&self) {
        self.state().log.is_closed = true;
        self.appended.notify_waiters();
        let deadline = Instant::now() + CALL_TIMEOUT;
        while self.state().log.has_followers() && Instant::now() < deadline {
            sleep(RETRY).await;
        }
    }

    pub(super) fn publish(&self, notifications: Vec<Arc<Notification>>) {
        let (mut state, now) = (self.state(), Instant::now());
        for notification in notifications {
            state.listeners.deliver(&notification, self.queue_bytes_max);
            state.log.append(notification, now);
        }
        state.log.trim(self.queue_bytes_max, now);
        self.appended.notify_waiters();
    }

    /// Waits until this node counts as alive, since new listeners do not follow a dead one.
    pub(super) async fn check_may_publish(&self, deadline: Instant) -> Result<(), Rejection> {
        while !self.state().log.is_closed && Instant::now() < deadline {
            let view = self.peers.cluster.confirmed_view(deadline).await?;
            if view.node(self.peers.node).is_some_and(|node| node.state != NodeState::Dead) {
                return Ok(());
            }
            sleep(RETRY).await;
        }
        Err(Rejection::Unavailable("could not notify: this access node counts as down".to_owned()))
    }

    /// Reads all logs to their current ends. A new listener then gets every later notification, and no earlier one.
    pub(super) async fn catch_up(&self, deadline: Instant) -> Result<(), Rejection> {
        self.peers.cluster.confirmed_view(deadline).await?;
        loop {
            let reads = join_all(self.nodes_to_read().into_iter().map(|node| self.read_to_end(node))).await;
            match reads.into_iter().collect::<Result<(), Rejection>>().and_then(|()| self.establish()) {
                Err(_) if Instant::now() < deadline => sleep(RETRY).await,
                result => return result,
            }
        }
    }

    fn establish(&self) -> Result<(), Rejection> {
        let mut state = self.state();
        if self.senders().iter().any(|sender| state.feeds.get(sender.id).is_none()) {
            return Err(Rejection::Unavailable(
                "could not listen: an access node has just failed or joined".to_owned(),
            ));
        }
        state.feeds.is_established = true;
        self.subscribed.notify_one();
        Ok(())
    }

    async fn read_to_end(&self, node: NodeId) -> Result<(), Rejection> {
        let mut end = self.pull(node, false).await?;
        while self.state().feeds.get(node).and_then(NotificationFeed::position).is_some_and(|position| position < end) {
            end = end.min(self.pull(node, false).await?);
        }
        Ok(())
    }

    /// Reads a node's log once and delivers its notifications. Returns the end of the log.
    async fn pull(&self, id: NodeId, waits: bool) -> Result<u64, Rejection> {
        let Some(node) = self.peers.cluster.catalog.current().node(id).cloned() else { return Ok(0) };
        let feed = self.state().feeds.get(id);
        let request = ReadNotificationsRequest {
            follower: self.peers.node.0,
            position: feed.and_then(NotificationFeed::position),
            waits,
        };
        let response = self.peers.notifications(&node, request).await;
        let end = response.as_ref().map(|response| response.end).map_err(Rejection::clone);
        let mut state = self.state();
        // If the feed has changed, a concurrent read has delivered the same notifications.
        if state.feeds.get(id) == feed && self.receive(&mut state, id, response.ok()).is_err() {
            state.restart_after_gap(&format!("Not all notifications of access node {} could be read.", node.name));
        }
        end
    }

    fn receive(
        &self,
        state: &mut BrokerState,
        node: NodeId,
        response: Option<ReadNotificationsResponse>,
    ) -> Result<(), NotificationGap> {
        let Some(response) = response else {
            let sender = self.senders().into_iter().find(|sender| sender.id == node);
            return sender.map_or(Ok(()), |sender| state.feeds.note_failure(sender, Instant::now()));
        };
        for notification in state.feeds.advance(node, response)? {
            state.listeners.deliver(&notification, self.queue_bytes_max);
        }
        Ok(())
    }

    fn nodes_to_read(&self) -> Vec<NodeId> {
        let mut state = self.state();
        if state.listeners.is_empty() {
            state.feeds = NotificationFeeds::default();
            return Vec::new();
        }
        let senders = self.senders();
        if state.feeds.follow_catalog(&senders).is_err() {
            state.restart_after_gap("A running access node was removed from the cluster.");
        }
        senders.into_iter().filter(|sender| state.feeds.needs_read(*sender)).map(|sender| sender.id).collect()
    }

    fn senders(&self) -> Vec<FeedSource> {
        let others = access_nodes(&self.peers.cluster.catalog.current()).into_iter();
        others
            .filter(|node| node.id != self.peers.node)
            .map(|node| FeedSource {
                id: node.id,
                incarnation: node.incarnation.0,
                is_dead: node.state == NodeState::Dead,
            })
            .collect()
    }

    pub(super) fn state(&self) -> MutexGuard<'_, BrokerState> {
        self.state.lock()
    }
}
