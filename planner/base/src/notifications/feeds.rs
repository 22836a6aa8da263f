//! This node's positions in the logs of the other access nodes. Decides whether a notification may have been missed.

use std::collections::HashMap;
use std::time::Duration;

use meridian_proto::NodeId;
use meridian_proto::wire::{Notification, ReadNotificationsResponse};
use tokio::time::Instant;

/// Time for which the log of a live node may be unreadable. It outlasts an election and the start of a gateway.
const SILENCE_MAX: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(super) struct NotificationFeeds {
    by_node: HashMap<NodeId, NotificationFeed>,
    silent_since: HashMap<NodeId, Instant>,
    /// Whether all nodes have had a feed. Only then may sessions listen, and a node without a feed is a new one.
    pub is_established: bool,
}

/// Another access node, as the catalog shows it.
#[derive(Clone, Copy, Debug)]
pub(super) struct FeedSource {
    pub id: NodeId,
    pub incarnation: u64,
    pub is_dead: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct NotificationFeed {
    incarnation: u64,
    progress: Progress,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Progress {
    /// The number of the next notification.
    At(u64),
    /// The process has stopped cleanly, and its whole log was read.
    Ended,
    /// The process counted as dead before any session listened.
    Dead,
}

/// Committed notifications may be missing.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct NotificationGap;

impl NotificationFeed {
    pub fn position(self) -> Option<u64> {
        if let Progress::At(position) = self.progress { Some(position) } else { None }
    }
}

impl NotificationFeeds {
    pub fn get(&self, node: NodeId) -> Option<NotificationFeed> {
        self.by_node.get(&node).copied()
    }

    /// Notes the nodes that are dead from the beginning, and forgets those that have left the cluster.
    pub fn follow_catalog(&mut self, senders: &[FeedSource]) -> Result<(), NotificationGap> {
        for sender in
            senders.iter().filter(|sender| sender.is_dead && (!self.is_established || sender.incarnation == 0))
        {
            self.by_node
                .entry(sender.id)
                .or_insert(NotificationFeed { incarnation: sender.incarnation, progress: Progress::Dead });
        }
        let mut removed = self.by_node.extract_if(|id, _| senders.iter().all(|sender| sender.id != *id));
        if removed.any(|(_, feed)| feed.position().is_some()) { Err(NotificationGap) } else { Ok(()) }
    }

    pub fn needs_read(&self, sender: FeedSource) -> bool {
        self.get(sender.id).is_none_or(|feed| match feed.progress {
            Progress::At(_) => true,
            Progress::Ended => sender.incarnation > feed.incarnation,
            Progress::Dead => sender.incarnation > feed.incarnation || !sender.is_dead,
        })
    }

    /// Takes the response to a read at the feed's position, and returns the notifications to deliver.
    pub fn advance(
        &mut self,
        node: NodeId,
        response: ReadNotificationsResponse,
    ) -> Result<Vec<Notification>, NotificationGap> {
        let ReadNotificationsResponse { incarnation, start, notifications, end, is_last } = response;
        let next = if is_last { Progress::Ended } else { Progress::At(start + notifications.len() as u64) };
        let known = self.get(node).map(|feed| (feed.progress, incarnation.checked_sub(feed.incarnation)));
        let progress = match known {
            None if !self.is_established => next,
            // The process is younger than the listeners, so they get its whole log.
            None | Some((Progress::Ended | Progress::Dead, Some(1))) => Progress::At(0),
            Some((Progress::At(position), Some(0))) if position == start => next,
            Some((Progress::Dead, Some(0))) if end == 0 => next,
            Some(_) => return Err(NotificationGap),
        };
        self.by_node.insert(node, NotificationFeed { incarnation, progress });
        self.silent_since.remove(&node);
        Ok(notifications)
    }

    /// Notes a failed read. A process that dies may have committed notifications that nobody has read.
    pub fn note_failure(&mut self, sender: FeedSource, now: Instant) -> Result<(), NotificationGap> {
        if !self.needs_read(sender) {
            self.silent_since.remove(&sender.id);
            return Ok(());
        }
        let since = *self.silent_since.entry(sender.id).or_insert(now);
        if sender.is_dead || now - since >= SILENCE_MAX { Err(NotificationGap) } else { Ok(()) }
    }
}

#[cfg(test)]
mod tests {
    use super::Progress::{At, Dead, Ended};
    use super::*;

    const SENDER: FeedSource = FeedSource { id: NodeId(2), incarnation: 5, is_dead: false };

    fn feeds(progress: Progress) -> NotificationFeeds {
        let by_node = HashMap::from([(SENDER.id, NotificationFeed { incarnation: 5, progress })]);
        NotificationFeeds { by_node, is_established: true, ..NotificationFeeds::default() }
    }

    #[test]
    fn a_response_continues_the_feed_or_is_a_gap() {
        for (before, incarnation, start, expected) in [
            (At(7), 5, 7, Ok(At(7))),
            (At(7), 5, 9, Err(NotificationGap)),
            (At(7), 6, 7, Err(NotificationGap)),
            (Ended, 6, 3, Ok(At(0))),
            (Ended, 7, 0, Err(NotificationGap)),
            (Dead, 6, 3, Ok(At(0))),
            (Dead, 5, 0, Ok(At(0))),
            (Dead, 5, 3, Err(NotificationGap)),
        ] {
            let mut feeds = feeds(before);
            let response = ReadNotificationsResponse { incarnation, start, end: start, ..Default::default() };
            let after = feeds.advance(SENDER.id, response).map(|_| feeds.by_node[&SENDER.id].progress);
            assert_eq!(after, expected, "{before:?}, {incarnation}, {start}");
        }
    }

    #[test]
    fn long_silence_is_a_gap() {
        let (mut feeds, now) = (feeds(At(0)), Instant::now());
        assert_eq!(feeds.note_failure(SENDER, now), Ok(()));
        assert_eq!(feeds.note_failure(SENDER, now + SILENCE_MAX), Err(NotificationGap));
    }

    #[test]
    fn a_removed_node_is_a_gap_unless_its_log_has_ended() {
        assert_eq!(feeds(At(0)).follow_catalog(&[]), Err(NotificationGap));
        assert_eq!(feeds(Ended).follow_catalog(&[]), Ok(()));
    }
}
