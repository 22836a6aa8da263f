//! All pairs of statements on one row, and on a parent with its child, beside PostgreSQL: who waits, who fails, and
//! which rows remain. The first session then changes the row, so any lock that the waiting one holds is a deadlock.

use std::pin::{Pin, pin};
use std::time::Duration;

use futures::future::join_all;

use crate::common::{PostgresServer, ServerCluster, ServerNode, SqlClient, sqlstate_of};

/// Cases that run at a time. Each has rows of its own.
const LANES: usize = 4;
/// Most statements answer within this time, so nobody asks whether they wait.
const POLL_PAUSE: Duration = Duration::from_millis(10);

const TABLES: &str = "CREATE TABLE t (id int PRIMARY KEY, n int);
    CREATE TABLE p (id int PRIMARY KEY, n int);
    CREATE TABLE cascaded (id int PRIMARY KEY, n int, p int REFERENCES p ON DELETE CASCADE ON UPDATE CASCADE);
    CREATE TABLE guarded (id int PRIMARY KEY, n int, p int REFERENCES p)";
const HYPERTABLES: &str = "SELECT create_hypertable('t', 'id', chunk_time_interval => 5000);
    SELECT create_hypertable('cascaded', 'id', chunk_time_interval => 5000);
    SELECT create_hypertable('guarded', 'id', chunk_time_interval => 5000)";

// In a statement, `#` stands for the case's number. The stored row has the key `#0`.
const ON_A_ROW: &[&str] = &[
    "SELECT n FROM t WHERE id = #0 FOR KEY SHARE",
    "SELECT n FROM t WHERE id = #0 FOR SHARE",
    "SELECT n FROM t WHERE id = #0 FOR NO KEY UPDATE",
    "SELECT n FROM t WHERE id = #0 FOR UPDATE",
    "UPDATE t SET n = n + 1 WHERE id = #0",
    "UPDATE t SET n = n + 1 WHERE id BETWEEN #0 AND #1",
    "UPDATE t SET id = #5 WHERE id = #0",
    "DELETE FROM t WHERE id = #0",
    "DELETE FROM t WHERE id BETWEEN #0 AND #1",
    "INSERT INTO t VALUES (#0, 7) ON CONFLICT DO NOTHING",
    "INSERT INTO t VALUES (#0, 7) ON CONFLICT (id) DO UPDATE SET n = t.n + 10",
    "INSERT INTO t VALUES (#0, 7) ON CONFLICT (id) DO UPDATE SET n = 7 WHERE t.n < 0",
    "INSERT INTO t VALUES (#0, 7) ON CONFLICT (id) DO UPDATE SET id = excluded.id",
];
/// Statements that would add nothing as the first one.
const SECOND_ON_A_ROW: &[&str] = &[
    "INSERT INTO t VALUES (#0, 7)",
    "SELECT n FROM t WHERE id = #0 FOR KEY SHARE NOWAIT",
    "SELECT n FROM t WHERE id = #0 FOR NO KEY UPDATE SKIP LOCKED",
];
const ON_A_NEW_KEY: &[&str] = &[
    "INSERT INTO t VALUES (#0, 7)",
    "INSERT INTO t VALUES (#0, 7) ON CONFLICT DO NOTHING",
    "INSERT INTO t VALUES (#0, 7) ON CONFLICT (id) DO UPDATE SET n = t.n + 10",
];
const THIRD_ON_A_ROW: &[&str] = &["UPDATE t SET n = n + 100 WHERE id = #0", "DELETE FROM t WHERE id = #0"];

const ON_A_FAMILY: &[&str] = &[
    "SELECT n FROM p WHERE id = #0 FOR SHARE",
    "SELECT n FROM p WHERE id = #0 FOR UPDATE",
    "UPDATE p SET n = n + 1 WHERE id = #0",
    "UPDATE p SET id = #5 WHERE id = #0",
    "DELETE FROM p WHERE id = #0",
    "INSERT INTO p VALUES (#0, 7) ON CONFLICT (id) DO UPDATE SET n = p.n + 10",
    "INSERT INTO child VALUES (#1, 7, #0)",
    "SELECT n FROM child WHERE id = #0 FOR UPDATE",
    "UPDATE child SET n = n + 1 WHERE id = #0",
    "DELETE FROM child WHERE id = #0",
];
const THIRD_ON_A_FAMILY: &[&str] = &["UPDATE p SET n = n + 100 WHERE id = #0", "DELETE FROM p WHERE id = #0"];

#[tokio::test]
#[ignore = "second suite: needs PostgreSQL"]
async fn plain_tables_on_one_node() {
    let node = ServerNode::start();
    compare(async || node.connect().await, false).await;
}

#[tokio::test]
#[ignore = "second suite: needs PostgreSQL"]
async fn hypertables_on_one_node() {
    let node = ServerNode::start();
    compare(async || node.connect().await, true).await;
}

#[tokio::test]
#[ignore = "second suite: needs PostgreSQL"]
async fn plain_tables_on_three_nodes() {
    let cluster = ServerCluster::start(1, 3);
    compare(async || cluster.connect().await, false).await;
}

#[tokio::test]
#[ignore = "second suite: needs PostgreSQL"]
async fn hypertables_on_three_nodes() {
    let cluster = ServerCluster::start(1, 3);
    compare(async || cluster.connect().await, true).await;
}

struct Case {
    setup: String,
    /// Of the first session, of the second, and of the first again.
    statements: [String; 3],
    remaining_rows: String,
}

impl Case {
    /// Whether the parent has two guarding children when it is deleted. PostgreSQL fails at the first that it finds,
    /// so the order of its pages decides whether it waits for the other session's child.
    fn may_fail_without_waiting(&self) -> bool {
        let [first, _, third] = &self.statements;
        first.starts_with("INSERT INTO guarded") && third.starts_with("DELETE FROM p")
    }
}

/// Two sessions with their process ids, and one that watches them.
struct Lane {
    sessions: [(SqlClient, String); 2],
    observer: SqlClient,
}

async fn compare(connect: impl AsyncFn() -> SqlClient, has_hypertables: bool) {
    let postgres = PostgresServer::start();
    postgres.connect().await.run(TABLES).await;
    let sql = connect().await;
    sql.run(TABLES).await;
    if has_hypertables {
        sql.run(HYPERTABLES).await;
    }

    let cases = list_cases();
    let run_lane = async |first: usize| {
        let ours = Lane::open(&connect).await;
        let theirs = Lane::open(&async || postgres.connect().await).await;

        let mut differences = Vec::new();
        for case in cases.iter().skip(first).step_by(LANES) {
            let (actual, expected) = tokio::join!(ours.run(case), theirs.run(case));
            if actual != expected {
                differences.push(format!("{:?}\n  here: {actual}\n  PostgreSQL: {expected}", case.statements));
            }
        }
        differences
    };
    let differences = join_all((0..LANES).map(run_lane)).await.concat();
    assert!(differences.is_empty(), "{} of {} differ:\n{}", differences.len(), cases.len(), differences.join("\n"));
}

fn list_cases() -> Vec<Case> {
    let of_t = "SELECT id - #0, n FROM t WHERE id BETWEEN #0 AND #9 ORDER BY 1";
    let of_family = "SELECT 'p', id - #0, n, 0 FROM p WHERE id BETWEEN #0 AND #9
        UNION ALL SELECT 'c', id - #0, n, p - #0 FROM child WHERE id BETWEEN #0 AND #9 ORDER BY 1, 2";
    let family = "INSERT INTO p VALUES (#0, 0); INSERT INTO child VALUES (#0, 0, #0)";
    let seconds_on_a_row = [ON_A_ROW, SECOND_ON_A_ROW].concat();

    let mut cases = Vec::new();
    for (setup, firsts, seconds, thirds, remaining_rows, child) in [
        ("INSERT INTO t VALUES (#0, 0)", ON_A_ROW, &seconds_on_a_row[..], THIRD_ON_A_ROW, of_t, ""),
        ("SELECT 1", ON_A_NEW_KEY, &seconds_on_a_row[..], THIRD_ON_A_ROW, of_t, ""),
        (family, ON_A_FAMILY, ON_A_FAMILY, THIRD_ON_A_FAMILY, of_family, "cascaded"),
        (family, ON_A_FAMILY, ON_A_FAMILY, THIRD_ON_A_FAMILY, of_family, "guarded"),
    ] {
        for (first, second) in firsts.iter().flat_map(|first| seconds.iter().map(move |second| (*first, *second))) {
            for third in thirds.iter().copied() {
                let number = (cases.len() + 1).to_string();
                let fill = |text: &str| text.replace('#', &number).replace("child", child);
                let statements = [first, second, third].map(fill);
                cases.push(Case { setup: fill(setup), statements, remaining_rows: fill(remaining_rows) });
            }
        }
    }
    cases
}

impl Lane {
    async fn open(connect: &impl AsyncFn() -> SqlClient) -> Self {
        let open_session = async || {
            let sql = connect().await;
            // The limit ends a deadlock that nobody notices.
            sql.run("SET lock_timeout = '60s'").await;
            let pid = sql.one("SELECT pg_backend_pid()").await;
            (sql, pid)
        };
        Self { sessions: [open_session().await, open_session().await], observer: connect().await }
    }

    /// Returns all that happened. After a deadlock nothing else counts, since either session may be its victim.
    async fn run(&self, case: &Case) -> String {
        let [(one, _), (other, _)] = &self.sessions;
        let [first, second, third] = &case.statements;
        self.observer.run(&case.setup).await;
        tokio::join!(one.run("BEGIN"), other.run("BEGIN"));

        let mut events = vec![answer(one, first).await];
        if events[0].starts_with("error") {
            // PostgreSQL sends an error before it releases the locks. Its next answer comes after that.
            assert_eq!(one.fail("SELECT 1").await.0, "25P02");
        }

        let mut second = pin!(answer(other, second));
        let mut third = pin!(answer(one, third));
        if let Some(answer) = self.answer_unless_waiting(1, second.as_mut()).await {
            events.push(answer);
            let early = self.answer_unless_waiting(0, third.as_mut()).await;
            other.run("COMMIT").await;
            events.push(match early {
                Some(answer) => answer,
                None if case.may_fail_without_waiting() => third.await,
                None => format!("waits, then {}", third.await),
            });
            one.run("COMMIT").await;
        } else {
            let third = third.await;
            one.run("COMMIT").await;
            events.extend([format!("waits, then {}", second.await), third]);
            other.run("COMMIT").await;
        }

        if events.iter().any(|event| event.ends_with("40P01")) {
            return "deadlock".to_owned();
        }
        format!("{events:?}, leaving {:?}", self.observer.rows(&case.remaining_rows).await)
    }

    /// `None` as soon as the session waits for the other one.
    async fn answer_unless_waiting(
        &self,
        session: usize,
        running: Pin<&mut impl Future<Output = String>>,
    ) -> Option<String> {
        let (waiter, holder) = (&self.sessions[session].1, &self.sessions[1 - session].1);
        let is_waiting = format!("SELECT {holder} = ANY (pg_blocking_pids({waiter}))");
        let waits = async {
            loop {
                tokio::time::sleep(POLL_PAUSE).await;
                if self.observer.one(&is_waiting).await == "t" {
                    return;
                }
            }
        };
        tokio::select! {
            biased;
            answer = running => Some(answer),
            () = waits => None,
        }
    }
}

async fn answer(sql: &SqlClient, statement: &str) -> String {
    let counted =
        if statement.starts_with("SELECT") { statement.to_owned() } else { format!("{statement} RETURNING n") };
    match sql.try_rows(&counted).await {
        Ok(rows) => format!("({})", rows.join("; ")),
        Err(error) => format!("error {}", sqlstate_of(&error)),
    }
}
