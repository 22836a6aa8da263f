//! The notifications that this process has committed, numbered from 0. Only the latest are retained.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use meridian_proto::wire::{Notification, ReadNotificationsRequest, ReadNotificationsResponse};
use tokio::time::Instant;

/// Age at which entries and followers are forgotten. A follower that has not read for so long has given up.
const RETENTION: Duration = Duration::from_secs(20);
/// Size of the notifications in one response: 500 of the largest.
const RESPONSE_BYTES_MAX: usize = 4 << 20;
/// Memory of a notification beside its strings: the struct, three allocations, and its places in lists.
const OVERHEAD_BYTES: usize = 128;

#[derive(Debug, Default)]
pub(super) struct NotificationLog {
    entries: VecDeque<(Instant, Arc<Notification>)>,
    /// Number of the first entry.
    start: u64,
    bytes: usize,
    /// Whether the process will commit no more notifications.
    pub is_closed: bool,
    /// The last read of each node that has not yet got the end of the closed log.
    followers: HashMap<u64, Instant>,
}

impl NotificationLog {
    pub fn append(&mut self, notification: Arc<Notification>, now: Instant) {
        self.bytes += size_bytes(&notification);
        self.entries.push_back((now, notification));
    }

    pub fn trim(&mut self, bytes_max: usize, now: Instant) {
        while let Some((appended, oldest)) = self.entries.front()
            && (self.bytes > bytes_max || now - *appended > RETENTION)
        {
            self.bytes -= size_bytes(oldest);
            self.start += 1;
            self.entries.pop_front();
        }
        self.followers.retain(|_, read| now - *read <= RETENTION);
    }

    pub fn end(&self) -> u64 {
        self.start + self.entries.len() as u64
    }

    pub fn has_followers(&self) -> bool {
        !self.followers.is_empty()
    }

    /// The response starts at the log's end if the requested position is not in the log.
    pub fn read(
        &mut self,
        request: &ReadNotificationsRequest,
        incarnation: u64,
        now: Instant,
    ) -> ReadNotificationsResponse {
        let end = self.end();
        let start = request.position.filter(|position| (self.start..end).contains(position)).unwrap_or(end);
        let (mut notifications, mut bytes) = (Vec::new(), 0);
        for (_, notification) in self.entries.range((start - self.start) as usize..) {
            bytes += size_bytes(notification);
            if bytes > RESPONSE_BYTES_MAX {
                break;
            }
            notifications.push(Notification::clone(notification));
        }
        let is_last = self.is_closed && start + notifications.len() as u64 == end;
        // A follower without a position may have just learned of this process, and then reads again from the start.
        if is_last && request.position.is_some() {
            self.followers.remove(&request.follower);
        } else {
            self.followers.insert(request.follower, now);
        }
        ReadNotificationsResponse { incarnation, start, notifications, end, is_last }
    }
}

pub(super) fn size_bytes(notification: &Notification) -> usize {
    OVERHEAD_BYTES + notification.channel.len() + notification.payload.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_closed_log_waits_for_a_follower_that_has_only_asked_for_its_end() {
        let now = Instant::now();
        let mut log = NotificationLog { is_closed: true, ..NotificationLog::default() };
        log.append(Arc::default(), now);

        log.read(&ReadNotificationsRequest::default(), 1, now);
        assert!(log.has_followers());

        log.read(&ReadNotificationsRequest { position: Some(0), ..Default::default() }, 1, now);
        assert!(!log.has_followers());
    }

    #[test]
    fn entries_are_dropped_by_size_and_by_age() {
        let (mut log, now) = (NotificationLog::default(), Instant::now());
        let read = |log: &mut NotificationLog, position| {
            let response =
                log.read(&ReadNotificationsRequest { position: Some(position), ..Default::default() }, 1, now);
            (response.start, response.notifications.len())
        };
        (0..3).for_each(|_| log.append(Arc::default(), now));
        log.trim(2 * OVERHEAD_BYTES, now);
        assert_eq!([read(&mut log, 0), read(&mut log, 1), read(&mut log, 9)], [(3, 0), (1, 2), (3, 0)]);
        assert!(log.has_followers());
        log.trim(usize::MAX, now + 2 * RETENTION);
        assert!(!log.has_followers());
        assert_eq!(read(&mut log, 2), (3, 0));
    }
}
