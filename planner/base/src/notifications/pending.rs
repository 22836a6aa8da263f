//! The notifications and the changes of channels that wait for the commit of their transaction.

use std::collections::HashSet;
use std::sync::Arc;

use datafusion::execution::memory_pool::MemoryReservation;
use meridian_proto::sqlstate::PROGRAM_LIMIT_EXCEEDED;
use meridian_proto::wire::Notification;

use super::log::size_bytes;
use crate::error::SqlError;
use crate::table_locks::next_number;

/// Memory of a change with the longest name.
const CHANGE_BYTES: usize = 128;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ListenChange {
    Listen(String),
    /// `None` for all channels.
    Unlisten(Option<String>),
}

/// Entries are numbered like table locks, so that one number marks a savepoint for both.
#[derive(Debug)]
pub(super) struct PendingNotifications {
    pub notifications: Vec<(u64, Arc<Notification>)>,
    pub changes: Vec<(u64, ListenChange)>,
    /// Whether the commit has begun.
    pub is_prepared: bool,
    distinct: HashSet<Arc<Notification>>,
    memory: MemoryReservation,
    bytes_max: usize,
}

impl PendingNotifications {
    pub fn new(memory: MemoryReservation, bytes_max: usize) -> Self {
        Self {
            notifications: Vec::new(),
            changes: Vec::new(),
            is_prepared: false,
            distinct: HashSet::new(),
            memory,
            bytes_max,
        }
    }

    /// A transaction sends equal notifications only once, as in PostgreSQL.
    pub fn notify(&mut self, notification: Arc<Notification>) -> Result<(), SqlError> {
        if !self.distinct.contains(&notification) {
            self.reserve(size_bytes(&notification))?;
            self.distinct.insert(Arc::clone(&notification));
            self.notifications.push((next_number(), notification));
        }
        Ok(())
    }

    pub fn change(&mut self, change: ListenChange) -> Result<(), SqlError> {
        self.reserve(CHANGE_BYTES)?;
        self.changes.push((next_number(), change));
        Ok(())
    }

    pub fn new_channels(&self) -> impl Iterator<Item = &String> {
        self.changes.iter().filter_map(|(_, change)| match change {
            ListenChange::Listen(channel) => Some(channel),
            ListenChange::Unlisten(_) => None,
        })
    }

    pub fn roll_back_to(&mut self, savepoint: u64) {
        while let Some((_, undone)) = self.notifications.pop_if(|(number, _)| *number > savepoint) {
            self.memory.shrink(size_bytes(&undone));
            self.distinct.remove(&undone);
        }
        while self.changes.pop_if(|(number, _)| *number > savepoint).is_some() {
            self.memory.shrink(CHANGE_BYTES);
        }
    }

    fn reserve(&self, bytes: usize) -> Result<(), SqlError> {
        if self.memory.size() + bytes > self.bytes_max {
            return Err(SqlError::new(PROGRAM_LIMIT_EXCEEDED, "too many notifications in the NOTIFY queue")
                .with_detail(format!("The notifications of one transaction may take {} MiB.", self.bytes_max >> 20))
                .with_hint("Notify once for each statement, or commit more often."));
        }
        Ok(self.memory.try_grow(bytes)?)
    }
}
