//! Activity of the clients on this access node, for `pg_stat_activity`, and signals to them.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock, Weak};

use meridian_proto::{DatabaseId, TransactionId, wire};
use parking_lot::Mutex;

use crate::peers::GatewayPeers;
use crate::settings::SessionSettings;
use crate::statement_text::{logged, password_position};
use crate::usage::SessionStatistics;

/// Maximum number of bytes of a statement's text that are stored, as in PostgreSQL.
const QUERY_BYTES_MAX: usize = 1024;
const STRING_STARTS: [char; 2] = ['\'', '$'];

/// All connected clients, by the process numbers of their sessions.
#[derive(Debug, Default)]
pub struct ActivityRegistry {
    clients: Mutex<BTreeMap<i32, Arc<ConnectedClient>>>,
    /// `None` for statements that are planned without a cluster.
    pub peers: Option<GatewayPeers>,
    /// Start of this access node.
    pub started_us: i64,
    pub directories: NodeDirectories,
    pub usage: Arc<SessionStatistics>,
}

#[derive(Debug, Default)]
pub struct NodeDirectories {
    pub data: PathBuf,
    /// The directory to which statements spill.
    pub temporary: PathBuf,
}

/// The connection of a session, as its protocol front end offers it to other sessions.
pub trait ConnectionLink: std::fmt::Debug + Send + Sync {
    /// Cancels the statement or ends the connection. Returns false for a wrong secret.
    fn signal(&self, request: &wire::SignalSessionRequest) -> bool;

    fn encryption(&self) -> Option<wire::SessionEncryption>;
}

#[derive(Debug)]
pub struct ConnectedClient {
    pub user: String,
    pub database: DatabaseId,
    pub address: Option<SocketAddr>,
    pub connected_us: i64,
    /// Settings of the session, which contain `application_name`.
    pub settings: Arc<Mutex<SessionSettings>>,
    activity: Mutex<ClientActivity>,
    statements: Mutex<Vec<Weak<ListedStatement>>>,
    link: OnceLock<Box<dyn ConnectionLink>>,
}

#[derive(Clone, Debug, Default)]
pub struct ClientActivity {
    /// State as PostgreSQL names it; empty before the first statement.
    pub state: &'static str,
    pub changed_us: i64,
    /// Text of the running statement, or of the last one.
    pub query: String,
    /// The running statement for the log, without the others of its message.
    statement: String,
    /// Whether any constant of the message may be a password.
    has_password: bool,
    pub query_us: i64,
    pub transaction_us: Option<i64>,
    /// The latest transaction on the data nodes.
    pub writes: Option<TransactionId>,
    /// Identifier of the snapshot that the open transaction keeps.
    pub snapshot: Option<String>,
    pub has_exported: bool,
}

impl ClientActivity {
    /// Removes the strings of a statement whose routine turns out to set a password.
    pub fn hide_strings(&mut self) {
        self.has_password = true;
        self.query.truncate(self.query.find(STRING_STARTS).unwrap_or(self.query.len()));
        self.statement = logged(&self.statement, true).into_owned();
    }

    /// The running statement for the log.
    #[must_use]
    pub fn logged_statement(&self, hides_constants: bool) -> String {
        logged(&self.statement, hides_constants).into_owned()
    }

    fn note_statement(&mut self, text: &str) {
        self.statement.clear();
        self.statement.push_str(&logged(text, self.has_password));
    }
}

/// A row of `pg_prepared_statements` or `pg_cursors`. It is listed until it is dropped.
#[derive(Debug)]
pub struct ListedStatement {
    pub name: String,
    pub query: String,
    pub created_us: i64,
    pub kind: ListedStatementKind,
}

#[derive(Debug)]
pub enum ListedStatementKind {
    Statement { types: Vec<u32>, is_from_sql: bool },
    Cursor { holds: bool, scrolls: bool },
}

fn list_for(client: &ConnectedClient, row: ListedStatement) -> Arc<ListedStatement> {
    let new = Arc::new(row);
    let mut all = client.statements.lock();
    if all.len() == all.capacity() {
        all.retain(|kept| kept.strong_count() > 0);
    }
    all.push(Arc::downgrade(&new));
    new
}

impl ActivityRegistry {
    pub fn new(peers: GatewayPeers, started_us: i64, directories: NodeDirectories) -> Self {
        Self { clients: Mutex::default(), peers: Some(peers), started_us, directories, usage: Arc::default() }
    }

    /// Signals a session of this node. Returns whether the session got the signal.
    pub fn signal(&self, request: &wire::SignalSessionRequest) -> bool {
        let client = self.clients.lock().get(&request.pid).cloned();
        client.is_some_and(|client| client.link.get().is_some_and(|link| link.signal(request)))
    }

    /// Changes the entry of a session; `None` if the session is not listed.
    pub fn note<T>(&self, pid: i32, change: impl FnOnce(&mut ClientActivity) -> T) -> Option<T> {
        let client = self.clients.lock().get(&pid).cloned()?;
        Some(change(&mut client.activity.lock()))
    }

    /// The prepared statements and cursors of the session that owns these settings.
    pub fn statements_of(&self, settings: &Arc<Mutex<SessionSettings>>) -> Vec<Arc<ListedStatement>> {
        let client = self.clients.lock().values().find(|client| Arc::ptr_eq(&client.settings, settings)).cloned();
        client.map_or_default(|client| client.statements.lock().iter().filter_map(Weak::upgrade).collect())
    }

    /// Lists the cursor of a routine; `None` if the session has no client.
    pub fn list(&self, pid: i32, row: ListedStatement) -> Option<Arc<ListedStatement>> {
        let client = self.clients.lock().get(&pid).cloned()?;
        Some(list_for(&client, row))
    }

    pub fn clients(&self) -> Vec<(i32, Arc<ConnectedClient>)> {
        self.clients.lock().iter().map(|(pid, client)| (*pid, Arc::clone(client))).collect()
    }

    pub fn enter(
        self: &Arc<Self>,
        pid: i32,
        user: &str,
        database: DatabaseId,
        address: Option<SocketAddr>,
        settings: &Arc<Mutex<SessionSettings>>,
        now_us: i64,
    ) -> ClientRegistration {
        let client = Arc::new(ConnectedClient {
            user: user.to_owned(),
            database,
            address,
            connected_us: now_us,
            settings: Arc::clone(settings),
            activity: Mutex::default(),
            statements: Mutex::default(),
            link: OnceLock::new(),
        });
        self.clients.lock().insert(pid, Arc::clone(&client));
        ClientRegistration { activity: Arc::clone(self), pid, client }
    }
}

impl ConnectedClient {
    pub fn listed(&self, pid: i32) -> wire::SessionActivity {
        let doing = self.current_activity();
        let time = |us: i64| (us != 0).then_some(us);
        wire::SessionActivity {
            pid,
            user: self.user.clone(),
            database: self.database.wire(),
            application: self.settings.lock().text("application_name").to_owned(),
            client_address: self.address.map(|address| address.ip().to_canonical().to_string()),
            client_port: self.address.map(|address| address.port().into()),
            connected_us: self.connected_us,
            transaction_us: doing.transaction_us.or((doing.state == "active").then_some(doing.query_us)),
            query_us: time(doing.query_us),
            changed_us: time(doing.changed_us),
            state: (!doing.state.is_empty()).then(|| doing.state.to_owned()),
            query: doing.query,
            encryption: self.link.get().and_then(|link| link.encryption()),
            producer: doing.writes.map_or(0, |id| id.producer.0),
            sequence: doing.writes.map_or(0, |id| id.sequence.0),
            exported_snapshot: doing.snapshot.filter(|_| doing.has_exported),
        }
    }

    pub(crate) fn current_activity(&self) -> ClientActivity {
        self.activity.lock().clone()
    }
}

/// A connected client. Dropping this removes it from the list.
#[derive(Debug)]
pub struct ClientRegistration {
    activity: Arc<ActivityRegistry>,
    pid: i32,
    client: Arc<ConnectedClient>,
}

impl ClientRegistration {
    pub fn attach(&self, link: Box<dyn ConnectionLink>) {
        self.client.link.get_or_init(|| link);
    }

    /// Lists a prepared statement or a cursor that the running statement creates.
    pub fn list(&self, name: &str, kind: ListedStatementKind) -> Arc<ListedStatement> {
        let ClientActivity { query, query_us, .. } = self.client.current_activity();
        list_for(&self.client, ListedStatement { name: name.to_owned(), query, created_us: query_us, kind })
    }

    pub fn note_snapshot(&self, id: Option<String>) {
        let mut doing = self.client.activity.lock();
        doing.has_exported &= doing.snapshot == id;
        doing.snapshot = id;
    }

    /// The text of the running statement, without secrets.
    pub fn statement(&self) -> String {
        self.client.activity.lock().statement.clone()
    }

    /// Notes which statement of a message runs next.
    pub fn note_statement(&self, text: &str) {
        self.client.activity.lock().note_statement(text);
    }

    /// The start of the running message, without secrets.
    pub fn query(&self) -> String {
        self.client.current_activity().query
    }

    /// The start of the running statement; `None` if none runs.
    pub fn active_since_us(&self) -> Option<i64> {
        let doing = self.client.activity.lock();
        (doing.state == "active").then_some(doing.query_us)
    }

    /// Notes the start of a statement. `query` is `None` if its text was noted before.
    pub fn begin(&self, query: Option<&str>, now_us: i64) {
        let mut doing = self.client.activity.lock();
        if let Some(query) = query {
            doing.query.clear();
            let password = password_position(query);
            doing.query.push_str(shown_part(query, password));
            doing.has_password = password.is_some();
            doing.note_statement(query);
        }
        (doing.state, doing.query_us, doing.changed_us) = ("active", now_us, now_us);
    }

    /// Notes the end of a statement. `transaction_us` is the start of the transaction that is still open.
    pub fn note_idle(&self, transaction_us: Option<i64>, has_failed: bool, now_us: i64) {
        let mut doing = self.client.activity.lock();
        doing.state = match transaction_us {
            None => "idle",
            Some(_) if has_failed => "idle in transaction (aborted)",
            Some(_) => "idle in transaction",
        };
        (doing.transaction_us, doing.changed_us) = (transaction_us, now_us);
    }
}

impl Drop for ClientRegistration {
    fn drop(&mut self) {
        self.activity.clients.lock().remove(&self.pid);
    }
}

/// The part of a message that other roles may see. With the word PASSWORD anywhere, it ends before its first string.
fn shown_part(query: &str, password: Option<usize>) -> &str {
    let query = &query[..query.floor_char_boundary(QUERY_BYTES_MAX)];
    let Some(word) = password else { return query };
    let is_secret = |(at, letter): &(usize, char)| STRING_STARTS.contains(letter) || (*letter == '"' && *at > word);
    &query[..query.char_indices().find(is_secret).map_or(query.len(), |(at, _)| at)]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_are_listed_while_connected() {
        let activity = Arc::new(ActivityRegistry::default());
        let settings = Arc::new(Mutex::new(SessionSettings::new("meridian", &[]).unwrap()));
        let present = activity.enter(7, "meridian", DatabaseId::MAIN, None, &settings, 1);
        present.begin(Some(&"ü".repeat(600)), 2);
        let doing = activity.clients()[0].1.current_activity();
        assert_eq!((doing.state, doing.query.len(), doing.query_us), ("active", 1024, 2));
        present.note_idle(Some(2), false, 3);
        assert_eq!(activity.clients()[0].1.current_activity().state, "idle in transaction");
        drop(present);
        assert!(activity.clients().is_empty());
    }
}
