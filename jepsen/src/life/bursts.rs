//! Bursts of small inserts into two tables through two access nodes, each of which commits them in rounds (R50). In
//! some bursts two writers offer the same keys, so that a group fails and its other members are sent again (R66).

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::sleep;

use super::application::{FailoverConnection, LifeApplication};
use super::calls::{CallFailure, query, write_alone};
use super::model::{LifeAnomaly, LifeFinding};
use crate::lab::LabSession;

/// Writers at each access node. The first two commit alone.
const NODE_WRITERS: usize = 6;
const WRITERS: usize = 2 * NODE_WRITERS;
/// Inserts that each writer makes without a pause, so that a round carries the outcome of the last one (R65).
const INSERTS_IN_A_ROW: usize = 2;
const BURST_INSERTS: usize = WRITERS * INSERTS_IN_A_ROW;
/// Rows of an insert, enough to reach several slots of either table.
const INSERT_ROWS: usize = 6;
/// Inserts that are checked after each burst, and so after the next faults. Older ones are deleted.
const INSERTS_KEPT: usize = 10 * BURST_INSERTS;
const BURST_PAUSE: Duration = Duration::from_secs(2);

/// Whether each insert was applied, by its number; `None` for an unknown outcome.
type Outcomes = BTreeMap<usize, Option<bool>>;

/// The ways in which an insert reaches a round.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum InsertKind {
    /// With the keys of this time, which another insert may offer too.
    Keyed { time: usize, has_rival: bool },
    /// A table without a key shows a member that was applied twice.
    Keyless,
    /// The rows wait for their COMMIT.
    InTransaction,
}

impl LifeApplication {
    pub async fn burst_on(&self) {
        let mut connections = Vec::new();
        let mut outcomes = Outcomes::new();
        for burst in (0..).take_while(|_| !self.is_stopped.get()) {
            for writer in connections.len()..WRITERS {
                connections.push(FailoverConnection::new(burst + writer / NODE_WRITERS));
            }

            let start = burst * BURST_INSERTS;
            let writers = connections.iter_mut().zip(start..);
            let results = join_all(writers.map(|(connection, number)| self.insert_in_a_row(connection, number))).await;
            let mut has_failed = false;
            for (number, result) in results.into_iter().flatten() {
                has_failed |= result.is_err();
                outcomes.insert(number, result.map_or_else(|failure| (!failure.is_unknown).then_some(false), Some));
            }

            let first = start.saturating_sub(INSERTS_KEPT);
            outcomes = outcomes.split_off(&first);
            let check = async |session: &LabSession| check(session, first, &outcomes).await;
            let checked =
                self.call(&mut connections[0], "check of bursts", check).await.map(|found| self.report(found));

            // A connection changes its access node after an error.
            if checked.is_err() || has_failed {
                connections.clear();
            }
            sleep(BURST_PAUSE).await;
        }
    }

    /// The inserts of one writer, with their numbers.
    async fn insert_in_a_row(
        &self,
        connection: &mut FailoverConnection,
        first: usize,
    ) -> Vec<(usize, Result<bool, CallFailure>)> {
        let mut results = Vec::new();
        for number in (first..).step_by(WRITERS).take(INSERTS_IN_A_ROW) {
            let insert = async |session: &LabSession| insert(session, number).await;
            results.push((number, self.call(connection, "insert of a burst", insert).await));
        }
        results
    }
}

/// Every third burst has two pairs of rivals: one within an access node, and one across both.
fn kind_of(number: usize) -> InsertKind {
    let writer = number % WRITERS;
    let has_rivals = number / BURST_INSERTS % 3 == 2;
    match writer {
        2 | 3 if has_rivals => InsertKind::Keyed { time: number - writer + 2, has_rival: true },
        5 | 8 if has_rivals => InsertKind::Keyed { time: number - writer + 5, has_rival: true },
        1 | 10 => InsertKind::InTransaction,
        4 | 9 => InsertKind::Keyless,
        _ => InsertKind::Keyed { time: number, has_rival: false },
    }
}

/// Returns false if a rival has the keys. Without a rival that error is unexpected, since it is another member's.
async fn insert(session: &LabSession, number: usize) -> Result<bool, CallFailure> {
    let statement = |table: &str, time: usize| {
        let rows: Vec<_> = (0..INSERT_ROWS).map(|device| format!("({device}, {time}, {number})")).collect();
        format!("INSERT INTO {table} VALUES {}", rows.join(", "))
    };

    match kind_of(number) {
        InsertKind::Keyed { time, has_rival } => match write_alone(session, &statement("bursts", time)).await {
            Err(failure) if has_rival && failure.code == "23505" => return Ok(false),
            written => written?,
        },
        InsertKind::Keyless => write_alone(session, &statement("keyless_bursts", number)).await?,
        InsertKind::InTransaction => {
            query(session, &format!("BEGIN; {}", statement("keyless_bursts", number))).await?;
            write_alone(session, "COMMIT").await?;
        }
    }
    Ok(true)
}

async fn check(session: &LabSession, first: usize, outcomes: &Outcomes) -> Result<Vec<LifeFinding>, CallFailure> {
    let mut stored = Vec::new();
    for table in ["bursts", "keyless_bursts"] {
        query(session, &format!("DELETE FROM {table} WHERE number < {first}")).await?;
        stored.extend(query(session, &format!("SELECT number FROM {table}")).await?.concat());
    }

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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exactly_the_rivals_share_their_keys() {
        let mut offers = BTreeMap::<usize, Vec<bool>>::new();
        for number in 0..6 * BURST_INSERTS {
            if let InsertKind::Keyed { time, has_rival } = kind_of(number) {
                offers.entry(time).or_default().push(has_rival);
            }
        }
        assert!(offers.values().all(|rivals| matches!(rivals[..], [false] | [true, true])), "{offers:?}");
        assert!(offers.values().any(|rivals| rivals.len() == 2));
    }
}
