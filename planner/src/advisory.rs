//! Advisory locks: numbers that clients lock for purposes of their own. Each access node stores only the locks of its
//! own clients. So they are refused in clusters with several access nodes.

use std::collections::{BTreeSet, HashMap};
use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use tokio::sync::Notify;

use crate::error::SqlError;

/// The locked number. A pair of numbers is never the same lock as a single number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Key {
    One(i64),
    Two(i32, i32),
}

/// The kind of a lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Mode {
    pub is_shared: bool,
    /// Whether the lock ends with the transaction.
    pub of_transaction: bool,
}

/// A session, by its process number.
type Holder = i32;

#[derive(Debug)]
struct Grant {
    holder: Holder,
    mode: Mode,
    /// Number of times that the session has locked. It must unlock as often.
    times: u32,
}

#[derive(Debug, Default)]
struct State {
    granted: HashMap<Key, Vec<Grant>>,
    waiting: HashMap<Holder, (Key, Mode)>,
}

pub(crate) struct AdvisoryLocks {
    state: Mutex<State>,
    /// Whether any client has ever locked. Most clients never do, so releasing their locks after each statement can be
    /// skipped.
    is_used: AtomicBool,
    released: Notify,
    access_nodes: Box<dyn Fn() -> usize + Send + Sync>,
}

impl fmt::Debug for AdvisoryLocks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AdvisoryLocks").field("state", &self.state).finish_non_exhaustive()
    }
}

impl AdvisoryLocks {
    /// `access_nodes` returns the number of access nodes in the cluster.
    pub(crate) fn new(access_nodes: impl Fn() -> usize + Send + Sync + 'static) -> Self {
        Self {
            state: Mutex::default(),
            is_used: AtomicBool::new(false),
            released: Notify::new(),
            access_nodes: Box::new(access_nodes),
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn begin(&self) -> Result<(), SqlError> {
        if (self.access_nodes)() <= 1 {
            self.is_used.store(true, Ordering::Release);
            return Ok(());
        }
        Err(SqlError::unsupported("advisory locks are not supported in a cluster with several access nodes"))
    }

    /// Locks if no other session prevents it. Returns whether it did.
    pub(crate) fn try_lock(&self, holder: Holder, key: Key, mode: Mode) -> Result<bool, SqlError> {
        self.begin()?;
        Ok(self.state().grant(holder, key, mode))
    }

    /// Waits until the lock is free, and takes it. Dropping the future stops the wait.
    ///
    /// # Errors
    /// 40P01 if this would be a deadlock, because a holder waits for this session.
    pub(crate) async fn lock(&self, holder: Holder, key: Key, mode: Mode) -> Result<(), SqlError> {
        self.begin()?;
        let _waiting = Waiting { locks: self, holder };
        loop {
            let mut released = std::pin::pin!(self.released.notified());
            // Registered before the lock is tried, so that no release is missed.
            released.as_mut().enable();
            {
                let mut state = self.state();
                if state.grant(holder, key, mode) {
                    return Ok(());
                }
                state.waiting.insert(holder, (key, mode));
                if state.waits_for_itself(holder) {
                    return Err(SqlError::new("40P01", "deadlock detected"));
                }
            }
            released.await;
        }
    }

    /// Unlocks once. Returns whether the session had the lock.
    pub(crate) fn unlock(&self, holder: Holder, key: Key, is_shared: bool) -> bool {
        let mode = Mode { is_shared, of_transaction: false };
        let was_locked = self.state().unlock(holder, key, mode);
        self.released.notify_waiters();
        was_locked
    }

    /// Releases all locks of a session, or only those of its transaction.
    pub(crate) fn end(&self, holder: Holder, only_of_transaction: bool) {
        if !self.is_used.load(Ordering::Acquire) {
            return;
        }
        let mut state = self.state();
        for grants in state.granted.values_mut() {
            grants.retain(|grant| grant.holder != holder || (only_of_transaction && !grant.mode.of_transaction));
        }
        state.granted.retain(|_, grants| !grants.is_empty());
        drop(state);
        self.released.notify_waiters();
    }

    /// Releases a session's own locks, but not those of its transaction.
    pub(crate) fn unlock_all(&self, holder: Holder) {
        let mut state = self.state();
        for grants in state.granted.values_mut() {
            grants.retain(|grant| grant.holder != holder || grant.mode.of_transaction);
        }
        state.granted.retain(|_, grants| !grants.is_empty());
        drop(state);
        self.released.notify_waiters();
    }
}

/// A waiting session. Dropping this removes it from the waiting ones.
struct Waiting<'a> {
    locks: &'a AdvisoryLocks,
    holder: Holder,
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.locks.state().waiting.remove(&self.holder);
    }
}

impl State {
    /// Sessions whose locks conflict with this one.
    fn in_the_way(&self, holder: Holder, key: Key, mode: Mode) -> impl Iterator<Item = Holder> {
        let grants = self.granted.get(&key).into_iter().flatten();
        grants
            .filter(move |grant| grant.holder != holder && !(grant.mode.is_shared && mode.is_shared))
            .map(|grant| grant.holder)
    }

    fn grant(&mut self, holder: Holder, key: Key, mode: Mode) -> bool {
        if self.in_the_way(holder, key, mode).next().is_some() {
            return false;
        }
        let grants = self.granted.entry(key).or_default();
        match grants.iter_mut().find(|grant| grant.holder == holder && grant.mode == mode) {
            Some(grant) => grant.times += 1,
            None => grants.push(Grant { holder, mode, times: 1 }),
        }
        true
    }

    fn unlock(&mut self, holder: Holder, key: Key, mode: Mode) -> bool {
        let Some(grants) = self.granted.get_mut(&key) else { return false };
        let Some(place) = grants.iter().position(|grant| grant.holder == holder && grant.mode == mode) else {
            return false;
        };
        grants[place].times -= 1;
        if grants[place].times == 0 {
            grants.remove(place);
        }
        if grants.is_empty() {
            self.granted.remove(&key);
        }
        true
    }

    /// Whether a session waits for itself, through other waiting sessions.
    fn waits_for_itself(&self, holder: Holder) -> bool {
        let (mut seen, mut next) = (BTreeSet::new(), vec![holder]);
        while let Some(waiting) = next.pop() {
            let Some((key, mode)) = self.waiting.get(&waiting) else { continue };
            for other in self.in_the_way(waiting, *key, *mode) {
                if other == holder {
                    return true;
                }
                if seen.insert(other) {
                    next.push(other);
                }
            }
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    const EXCLUSIVE: Mode = Mode { is_shared: false, of_transaction: false };
    const SHARED: Mode = Mode { is_shared: true, of_transaction: false };
    const OF_TRANSACTION: Mode = Mode { is_shared: false, of_transaction: true };

    #[test]
    fn a_lock_is_held_as_often_as_it_was_taken() {
        let locks = AdvisoryLocks::new(|| 1);
        let key = Key::One(7);
        assert_eq!(locks.try_lock(1, key, EXCLUSIVE), Ok(true));
        assert_eq!(locks.try_lock(1, key, EXCLUSIVE), Ok(true));
        assert_eq!(locks.try_lock(2, key, SHARED), Ok(false));
        assert_eq!(locks.try_lock(2, Key::Two(0, 7), EXCLUSIVE), Ok(true));
        assert!(locks.unlock(1, key, false) && locks.unlock(1, key, false) && !locks.unlock(1, key, false));
        assert_eq!(locks.try_lock(2, key, SHARED), Ok(true));
        assert_eq!(locks.try_lock(3, key, SHARED), Ok(true));
        assert_eq!(locks.try_lock(3, key, EXCLUSIVE), Ok(false));
    }

    #[test]
    fn a_transaction_ends_its_own_locks_only() {
        let locks = AdvisoryLocks::new(|| 1);
        locks.try_lock(1, Key::One(1), EXCLUSIVE).unwrap();
        locks.try_lock(1, Key::One(2), OF_TRANSACTION).unwrap();
        locks.end(1, true);
        assert_eq!(locks.try_lock(2, Key::One(1), EXCLUSIVE), Ok(false));
        assert_eq!(locks.try_lock(2, Key::One(2), EXCLUSIVE), Ok(true));
        locks.unlock_all(1);
        assert_eq!(locks.try_lock(2, Key::One(1), EXCLUSIVE), Ok(true));
        assert_eq!(AdvisoryLocks::new(|| 3).try_lock(1, Key::One(1), SHARED).unwrap_err().sqlstate, "0A000");
    }

    #[tokio::test]
    async fn who_waits_gets_the_lock_when_it_is_free() {
        let locks = Arc::new(AdvisoryLocks::new(|| 1));
        locks.lock(1, Key::One(1), EXCLUSIVE).await.unwrap();
        let waiting = tokio::spawn({
            let locks = Arc::clone(&locks);
            async move { locks.lock(2, Key::One(1), EXCLUSIVE).await }
        });
        while !locks.state().waiting.contains_key(&2) {
            tokio::task::yield_now().await;
        }
        locks.end(1, false);
        waiting.await.unwrap().unwrap();
        assert!(locks.state().waiting.is_empty());
    }

    #[tokio::test]
    async fn a_circle_of_waits_is_broken() {
        let locks = Arc::new(AdvisoryLocks::new(|| 1));
        locks.lock(1, Key::One(1), EXCLUSIVE).await.unwrap();
        locks.lock(2, Key::One(2), EXCLUSIVE).await.unwrap();
        let waiting = tokio::spawn({
            let locks = Arc::clone(&locks);
            async move { locks.lock(1, Key::One(2), EXCLUSIVE).await }
        });
        while !locks.state().waiting.contains_key(&1) {
            tokio::task::yield_now().await;
        }
        assert_eq!(locks.lock(2, Key::One(1), EXCLUSIVE).await.unwrap_err().sqlstate, "40P01");
        locks.end(2, false);
        waiting.await.unwrap().unwrap();
    }
}
