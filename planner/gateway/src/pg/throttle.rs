//! Limits for each address before a login: unfinished logins at a time, and the pace of passwords after wrong ones.

use std::collections::HashMap;
use std::net::IpAddr;
use std::time::Duration;

use meridian_planner_base::error::SqlError;
use meridian_proto::sqlstate::TOO_MANY_CONNECTIONS;
use parking_lot::Mutex;
use tokio::time::Instant;

/// Wrong passwords of an address that slow nothing down.
const FAILURES_FREE: u32 = 10;
/// Time between two passwords of an address after that. Nobody is locked out, since many may share one address.
const PACE: Duration = Duration::from_millis(200);
/// Longest delay of a login. Without a bound, abandoned attempts would delay an address for hours.
const WAIT_MAX: Duration = Duration::from_secs(10);
/// Time without a wrong password after which an address starts afresh.
const FORGIVEN_AFTER: Duration = Duration::from_secs(60);
/// Addresses whose failures are remembered. 10,000 x 64 bytes = 640 kB.
const ADDRESSES_MAX: usize = 10_000;

#[derive(Debug)]
pub struct LoginThrottle {
    pending_max: usize,
    pending: Mutex<HashMap<IpAddr, usize>>,
    failures: Mutex<HashMap<IpAddr, Failures>>,
}

#[derive(Debug)]
struct Failures {
    count: u32,
    last: Instant,
    attempt_at: Instant,
}

/// An unfinished login, counted until this is dropped.
pub struct PendingLogin<'a>(&'a LoginThrottle, IpAddr);

impl LoginThrottle {
    pub fn new(pending_max: usize) -> Self {
        Self { pending_max, pending: Mutex::default(), failures: Mutex::default() }
    }

    pub fn enter(&self, address: IpAddr) -> Result<PendingLogin<'_>, SqlError> {
        let mut pending = self.pending.lock();
        let count = pending.entry(address).or_default();
        if *count >= self.pending_max {
            return Err(too_many(address));
        }
        *count += 1;
        Ok(PendingLogin(self, address))
    }

    /// Waits until the next password of an address may be checked.
    pub async fn pace(&self, address: IpAddr) -> Result<(), SqlError> {
        if let Some(scheduled) = self.schedule_attempt(address, Instant::now())? {
            tokio::time::sleep_until(scheduled).await;
        }
        Ok(())
    }

    fn schedule_attempt(&self, address: IpAddr, now: Instant) -> Result<Option<Instant>, SqlError> {
        let mut all = self.failures.lock();
        match all
            .get_mut(&address)
            .filter(|failures| failures.count >= FAILURES_FREE && now < failures.last + FORGIVEN_AFTER)
        {
            None => Ok(None),
            Some(failures) if failures.attempt_at >= now + WAIT_MAX => Err(too_many(address)),
            Some(failures) => {
                failures.attempt_at = failures.attempt_at.max(now) + PACE;
                Ok(Some(failures.attempt_at))
            }
        }
    }

    pub fn note_failure(&self, address: IpAddr, now: Instant) {
        let mut all = self.failures.lock();
        all.retain(|_, failures| now < failures.last + FORGIVEN_AFTER);
        if all.len() < ADDRESSES_MAX || all.contains_key(&address) {
            let failures = all.entry(address).or_insert(Failures { count: 0, last: now, attempt_at: now });
            (failures.count, failures.last) = (failures.count.saturating_add(1), now);
        }
    }
}

impl Drop for PendingLogin<'_> {
    fn drop(&mut self) {
        let mut pending = self.0.pending.lock();
        if let Some(count @ 2..) = pending.remove(&self.1) {
            pending.insert(self.1, count - 1);
        }
    }
}

fn too_many(address: IpAddr) -> SqlError {
    SqlError::new(TOO_MANY_CONNECTIONS, format!("too many logins at a time from host \"{address}\""))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wrong_passwords_slow_down_their_address_for_a_while() {
        let (throttle, now) = (LoginThrottle::new(1), Instant::now());
        let (guesser, other) = (IpAddr::from([127, 0, 0, 2]), IpAddr::from([127, 0, 0, 3]));
        for _ in 0..FAILURES_FREE {
            assert_eq!(throttle.schedule_attempt(guesser, now), Ok(None));
            throttle.note_failure(guesser, now);
        }
        for place in 1..=50 {
            assert_eq!(throttle.schedule_attempt(guesser, now), Ok(Some(now + PACE * place)));
        }
        assert_eq!(throttle.schedule_attempt(guesser, now).unwrap_err().sqlstate, "53300");
        assert_eq!(throttle.schedule_attempt(other, now), Ok(None));
        assert_eq!(throttle.schedule_attempt(guesser, now + FORGIVEN_AFTER), Ok(None));
    }
}
