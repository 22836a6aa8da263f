//! Bursts of small inserts through one access node, which commits them in groups (R50). In some bursts two writers
//! offer the same keys, so that a group fails and its members run alone.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::sleep;

use super::application::{FailoverConnection, LifeApplication};
use super::calls::{CallFailure, query};
use super::model::{LifeAnomaly, LifeFinding};
use crate::lab::LabSession;

const WRITERS: usize = 8;
/// Rows of an insert, enough to reach both slots of the table.
const INSERT_ROWS: usize = 6;
/// Inserts that are checked after each burst, and so after the next faults. Older ones are deleted.
const INSERTS_KEPT: usize = 10 * WRITERS;
const BURST_PAUSE: Duration = Duration::from_secs(2);

/// Whether each insert was applied, by its number; `None` for an unknown outcome.
type Outcomes = BTreeMap<usize, Option<bool>>;

impl LifeApplication {
    pub async fn burst_on(&self) {
        let (mut connections, mut outcomes) = (Vec::new(), Outcomes::new());
        for burst in (0..).take_while(|_| !self.is_stopped.get()) {
            connections.resize_with(WRITERS, || FailoverConnection::new(burst));
            let numbers = burst * WRITERS..;
            let inserts = connections.iter_mut().zip(numbers.clone()).map(|(connection, number)| {
                let time = if burst % 3 == 2 { number / 2 * 2 } else { number };
                self.call(connection, "insert of a burst", async move |session: &LabSession| {
                    insert(session, number, time).await
                })
            });
            let results = join_all(inserts).await;
            let is_applied = |result: &Result<bool, CallFailure>| match result {
                Ok(is_inserted) => Some(*is_inserted),
                Err(failure) => failure.is_surely_not_applied().then_some(false),
            };
            outcomes.extend(numbers.clone().zip(results.iter().map(is_applied)));
            let first = numbers.start.saturating_sub(INSERTS_KEPT);
            outcomes = outcomes.split_off(&first);
            let check = async |session: &LabSession| check(session, first, &outcomes).await;
            let checked =
                self.call(&mut connections[0], "check of bursts", check).await.map(|found| self.report(found));
            // A connection changes its access node after an error.
            if checked.is_err() || results.iter().any(Result::is_err) {
                connections.clear();
            }
            sleep(BURST_PAUSE).await;
        }
    }
}

/// Returns false if another writer has the keys.
async fn insert(session: &LabSession, number: usize, time: usize) -> Result<bool, CallFailure> {
    let rows: Vec<_> = (0..INSERT_ROWS).map(|device| format!("({device}, {time}, {number})")).collect();
    match query(session, &format!("INSERT INTO bursts VALUES {}", rows.join(", "))).await {
        Ok(_) => Ok(true),
        Err(failure) if failure.code == "23505" => Ok(false),
        Err(failure) => Err(CallFailure { is_unknown: !failure.is_surely_not_applied(), ..failure }),
    }
}

async fn check(session: &LabSession, first: usize, outcomes: &Outcomes) -> Result<Vec<LifeFinding>, CallFailure> {
    query(session, &format!("DELETE FROM bursts WHERE number < {first}")).await?;
    let stored = query(session, "SELECT number FROM bursts").await?.concat();
    let judge = |(number, is_applied): (&usize, &Option<bool>)| {
        let count = stored.iter().filter(|stored| stored.parse() == Ok(*number)).count();
        let anomaly = match (is_applied, count) {
            (Some(true) | None, INSERT_ROWS) | (Some(false) | None, 0) => return None,
            (Some(false), _) => LifeAnomaly::Ghost,
            (_, ..INSERT_ROWS) => LifeAnomaly::Lost,
            _ => LifeAnomaly::Doubled,
        };
        Some((anomaly, format!("insert {number} of the bursts has {count} rows")))
    };
    Ok(outcomes.iter().filter_map(judge).collect())
}
