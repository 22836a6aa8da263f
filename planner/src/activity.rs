//! Activity of the clients on this access node, for `pg_stat_activity`.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::settings::Settings;

/// Maximum number of bytes of a statement's text that are stored, as in PostgreSQL.
const QUERY_BYTES_MAX: usize = 1024;

/// All connected clients, by the process numbers of their sessions.
#[derive(Debug, Default)]
pub(crate) struct Activity(Mutex<BTreeMap<i32, Arc<Client>>>);

#[derive(Debug)]
pub(crate) struct Client {
    pub user: String,
    pub address: Option<SocketAddr>,
    pub connected_us: i64,
    /// Settings of the session, which contain `application_name`.
    pub settings: Arc<Mutex<Settings>>,
    doing: Mutex<Doing>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Doing {
    /// State as PostgreSQL names it; empty before the first statement.
    pub state: &'static str,
    pub changed_us: i64,
    /// Text of the running statement, or of the last one.
    pub query: String,
    pub query_us: i64,
    pub transaction_us: Option<i64>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Activity {
    pub(crate) fn clients(&self) -> Vec<(i32, Arc<Client>)> {
        lock(&self.0).iter().map(|(pid, client)| (*pid, Arc::clone(client))).collect()
    }

    pub(crate) fn enter(
        self: &Arc<Self>,
        pid: i32,
        user: &str,
        address: Option<SocketAddr>,
        settings: &Arc<Mutex<Settings>>,
        now_us: i64,
    ) -> Present {
        let client = Arc::new(Client {
            user: user.to_owned(),
            address,
            connected_us: now_us,
            settings: Arc::clone(settings),
            doing: Mutex::default(),
        });
        lock(&self.0).insert(pid, Arc::clone(&client));
        Present { activity: Arc::clone(self), pid, client }
    }
}

impl Client {
    pub(crate) fn doing(&self) -> Doing {
        lock(&self.doing).clone()
    }
}

/// A connected client. Dropping this removes it from the list.
#[derive(Debug)]
pub(crate) struct Present {
    activity: Arc<Activity>,
    pid: i32,
    client: Arc<Client>,
}

impl Present {
    /// Notes the start of a statement. `query` is `None` if its text was noted before.
    pub(crate) fn begin(&self, query: Option<&str>, now_us: i64) {
        let mut doing = lock(&self.client.doing);
        if let Some(query) = query {
            let end = query.floor_char_boundary(QUERY_BYTES_MAX);
            doing.query.clear();
            doing.query.push_str(&query[..end]);
        }
        (doing.state, doing.query_us, doing.changed_us) = ("active", now_us, now_us);
    }

    /// Notes the end of a statement. `transaction_us` is the start of the transaction that is still open.
    pub(crate) fn rest(&self, transaction_us: Option<i64>, has_failed: bool, now_us: i64) {
        let mut doing = lock(&self.client.doing);
        doing.state = match transaction_us {
            None => "idle",
            Some(_) if has_failed => "idle in transaction (aborted)",
            Some(_) => "idle in transaction",
        };
        (doing.transaction_us, doing.changed_us) = (transaction_us, now_us);
    }
}

impl Drop for Present {
    fn drop(&mut self) {
        lock(&self.activity.0).remove(&self.pid);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_is_seen_as_long_as_it_is_there() {
        let activity = Arc::new(Activity::default());
        let settings = Arc::new(Mutex::new(Settings::new("meridian", &[]).unwrap()));
        let present = activity.enter(7, "meridian", None, &settings, 1);
        present.begin(Some(&"ü".repeat(600)), 2);
        let doing = activity.clients()[0].1.doing();
        assert_eq!((doing.state, doing.query.len(), doing.query_us), ("active", 1024, 2));
        present.rest(Some(2), false, 3);
        assert_eq!(activity.clients()[0].1.doing().state, "idle in transaction");
        drop(present);
        assert!(activity.clients().is_empty());
    }
}
