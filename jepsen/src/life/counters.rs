//! An UPDATE of all rows of a table beside updates of single ones. Each kind raises a column of its own, and neither
//! may lose an increment of the other.

use std::cell::RefCell;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::{Instant, sleep};

use super::application::{FailoverConnection, LifeApplication};
use super::calls::{CallFailure, parse_number, query, write_alone};
use super::model::LifeAnomaly;
use super::schema::COUNTERS;
use super::tally::IncrementTally;
use crate::lab::LabSession;

const SMALL_WRITERS: usize = 2;
/// Updates of each small writer beside one large UPDATE. They end, or release 0.3.0 would never finish the large one.
const TURNS: usize = 6;
const ROUND_PAUSE: Duration = Duration::from_secs(2);
/// A prime that spreads the small updates over all chunks.
const STRIDE: usize = 397;
/// The first form runs on the data nodes, and the second at the gateway.
const LARGE_UPDATES: [&str; 2] = [
    "UPDATE counters SET large = large + 1",
    "WITH raised AS (UPDATE counters SET large = large + 1 RETURNING id) SELECT count(*) FROM raised",
];
const SUMS: &str = "SELECT count(*), sum(small), min(large), max(large) FROM counters";

impl LifeApplication {
    pub async fn count_on(&self) {
        let mut large_writer = FailoverConnection::new(SMALL_WRITERS);
        let mut small_writers: Vec<_> = (0..SMALL_WRITERS).map(FailoverConnection::new).collect();
        let small = RefCell::new(IncrementTally::default());
        let mut large = IncrementTally::default();

        for round in (0..).take_while(|_| !self.is_stopped.get()) {
            let update = async |session: &LabSession| write_alone(session, LARGE_UPDATES[round % 2]).await;
            let singles = small_writers.iter_mut().map(|connection| self.raise_singly(connection, round, &small));
            let (result, _) = tokio::join!(self.call(&mut large_writer, "large UPDATE", update), join_all(singles));
            large.note(&result);

            let read_start = Instant::now();
            let sums = self.call(&mut large_writer, "check of counters", read_sums).await;
            if let Ok([count, small_sum, large_min, large_max]) = sums {
                if count != COUNTERS as u64 || large_min != large_max {
                    let text = format!("{count} counters have had from {large_min} to {large_max} large updates");
                    self.report([(LifeAnomaly::Changed, text)]);
                }
                self.report(small.borrow_mut().judge("the small updates", small_sum, read_start));
                self.report(large.judge("the large updates", large_max, read_start));
            }
            sleep(ROUND_PAUSE).await;
        }
    }

    async fn raise_singly(&self, connection: &mut FailoverConnection, round: usize, small: &RefCell<IncrementTally>) {
        for turn in 0..TURNS {
            let id = (round * TURNS + turn) * STRIDE % COUNTERS;
            let statement = format!("UPDATE counters SET small = small + 1 WHERE id = {id}");
            let update = async |session: &LabSession| write_alone(session, &statement).await;
            let result = self.call(connection, "small UPDATE", update).await;
            small.borrow_mut().note(&result);
        }
    }
}

async fn read_sums(session: &LabSession) -> Result<[u64; 4], CallFailure> {
    let row = query(session, SUMS).await?.concat();
    let mut sums = [0; 4];
    for (sum, text) in sums.iter_mut().zip(&row) {
        *sum = parse_number(text)?;
    }
    Ok(sums)
}
