//! Line protocol for two tables. Each request goes to two access nodes at once, and is repeated until one acknowledges
//! it. A round has new points, and a further field for older ones. In whatever order the copies arrive, they must merge
//! into the same rows.

use std::net::SocketAddr;
use std::time::Duration;

use futures::future::join_all;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use super::application::{FailoverConnection, LifeApplication};
use super::calls::{CallFailure, query};
use super::model::{LifeAnomaly, LifeFinding};
use super::schema::POINT_TABLES;
use crate::lab::{HTTP_PORT, LabSession, PATIENCE};

const SERIES: usize = 6;
/// Rounds after which a point gets its second field. By then its row is flushed.
const LATE_ROUNDS: usize = 3;
/// Rounds that are checked after each request. Older ones are deleted.
const ROUNDS_KEPT: usize = 10;
const ROUND_PAUSE: Duration = Duration::from_secs(2);

impl LifeApplication {
    pub async fn send_points_on(&self) {
        let (mut connection, mut round) = (FailoverConnection::new(0), 0);
        for attempt in (0..).take_while(|_| !self.is_stopped.get()) {
            if self.send_round(round, attempt).await {
                for table in POINT_TABLES {
                    let check = async |session: &LabSession| check(session, table, round).await;
                    self.report(self.call(&mut connection, "check of points", check).await.ok().flatten());
                }
                round += 1;
            }
            sleep(ROUND_PAUSE).await;
        }
    }

    /// Returns whether each request of the round was acknowledged.
    async fn send_round(&self, round: usize, attempt: usize) -> bool {
        for lines in requests_of(round) {
            let gateways = [attempt, attempt + 1].map(|number| self.gateways[self.usable_gateway(number)]);
            let answers = join_all(gateways.map(|gateway| post(gateway, &lines))).await;
            answers.iter().for_each(|answer| self.count("line protocol", answer.as_ref().err()));
            if answers.iter().all(Result::is_err) {
                return false;
            }
        }
        true
    }
}

/// Every other round has a request with only new points, since only that can be written blind (R63).
fn requests_of(round: usize) -> Vec<String> {
    let early = lines_of("early", round);
    let Some(late) = round.checked_sub(LATE_ROUNDS).map(|time| lines_of("late", time)) else { return vec![early] };
    if round.is_multiple_of(2) { vec![early, late] } else { vec![early + &late] }
}

fn lines_of(field: &str, time: usize) -> String {
    let lines = |table| (0..SERIES).map(move |device| format!("{table},device={device} {field}={time}i {time}\n"));
    POINT_TABLES.into_iter().flat_map(lines).collect()
}

async fn post(gateway: SocketAddr, lines: &str) -> Result<(), CallFailure> {
    let exchange = async {
        let mut stream = TcpStream::connect((gateway.ip(), HTTP_PORT)).await?;
        let head = "POST /write?precision=s HTTP/1.1\r\nHost: localhost\r\nConnection: close";
        stream.write_all(format!("{head}\r\nContent-Length: {}\r\n\r\n{lines}", lines.len()).as_bytes()).await?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await.map(|_| answer)
    };
    let answer = timeout(PATIENCE, exchange).await.ok().and_then(Result::ok).unwrap_or_default();
    let message = answer.lines().last().unwrap_or("no answer").to_owned();
    match answer.split(' ').nth(1) {
        Some("204") => Ok(()),
        Some("503") | None => Err(CallFailure { is_unknown: true, ..CallFailure::new("08007", message) }),
        Some(status) => Err(CallFailure::new(&format!("HTTP {status}"), message)),
    }
}

async fn check(session: &LabSession, table: &str, round: usize) -> Result<Option<LifeFinding>, CallFailure> {
    let first = round.saturating_sub(ROUNDS_KEPT);
    query(session, &format!("DELETE FROM {table} WHERE time < to_timestamp({first})")).await?;
    let select = format!(
        "SELECT concat(device, ':', early, ':', late) FROM {table}
         WHERE time >= to_timestamp({first}) ORDER BY time, device"
    );
    let stored = query(session, &select).await?.concat();
    let rows_at = |time: usize| {
        let late = if time + LATE_ROUNDS <= round { time.to_string() } else { String::new() };
        (0..SERIES).map(move |device| format!("{device}:{time}:{late}"))
    };
    let expected: Vec<_> = (first..=round).flat_map(rows_at).collect();
    let anomaly = match stored.len().cmp(&expected.len()) {
        std::cmp::Ordering::Less => LifeAnomaly::Lost,
        std::cmp::Ordering::Equal => LifeAnomaly::Changed,
        std::cmp::Ordering::Greater => LifeAnomaly::Doubled,
    };
    Ok((stored != expected).then(|| (anomaly, format!("{table} has {stored:?} after round {round}"))))
}
