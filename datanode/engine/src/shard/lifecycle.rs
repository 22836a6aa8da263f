//! The lifecycles of a shard and of a chunk on it.

use std::cell::RefCell;
use std::rc::Rc;

use meridian_proto::Rejection;

use crate::error::EngineError;
use crate::pace::ShardSignal;

#[derive(Default)]
pub struct ShardLifecycle {
    state: RefCell<ShardPhase>,
    changed: ShardSignal,
}

#[derive(Clone, Default)]
pub enum ShardPhase {
    #[default]
    Running,
    /// Rejects new requests, and answers the queued ones.
    Closing,
    /// Nobody knows what the disk holds. The owner ends the process.
    Failed(Rc<EngineError>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChunkPhase {
    Live,
    /// A removal waits for flushes and rewrites to stop. The replica takes no more input.
    Leaving,
    /// The removal is in the log.
    Removed,
}

#[derive(Clone, Copy, Debug)]
pub enum RemovalEvent {
    Requested,
    Logged,
    Rejected,
}

impl ShardLifecycle {
    /// Enters a later state. The first failure stays.
    pub fn enter(&self, next: ShardPhase) {
        let mut state = self.state.borrow_mut();
        if let (ShardPhase::Running, _) | (ShardPhase::Closing, ShardPhase::Failed(_)) = (&*state, &next) {
            *state = next;
            self.changed.raise();
        }
    }

    pub fn is_running(&self) -> bool {
        matches!(*self.state.borrow(), ShardPhase::Running)
    }

    pub fn failure(&self) -> Option<Rc<EngineError>> {
        match &*self.state.borrow() {
            ShardPhase::Failed(error) => Some(Rc::clone(error)),
            ShardPhase::Running | ShardPhase::Closing => None,
        }
    }

    pub fn check_running(&self) -> Result<(), Rejection> {
        match &*self.state.borrow() {
            ShardPhase::Running => Ok(()),
            ShardPhase::Closing => Err(Rejection::Unavailable("the shard is closing".to_owned())),
            ShardPhase::Failed(error) => Err(Rejection::Unavailable(error.to_string())),
        }
    }

    /// Resolves when the shard closes or fails.
    pub async fn ended(&self) {
        while self.is_running() {
            self.changed.next().await;
        }
    }

    pub async fn failed(&self) -> Rc<EngineError> {
        loop {
            let changed = self.changed.next();
            if let Some(error) = self.failure() {
                return error;
            }
            changed.await;
        }
    }
}

impl ChunkPhase {
    /// The table of transitions.
    pub fn after(self, event: RemovalEvent) -> Self {
        match (self, event) {
            (Self::Live | Self::Leaving, RemovalEvent::Requested) => Self::Leaving,
            (Self::Leaving, RemovalEvent::Logged) => Self::Removed,
            (Self::Leaving, RemovalEvent::Rejected) => Self::Live,
            _ => panic!("removal {event:?} of a chunk that is {self:?}"),
        }
    }
}
