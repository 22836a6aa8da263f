//! A job queue. Producers merge repeated jobs by an upsert, and consumers take them with SKIP LOCKED and add them to
//! their totals. Each job must be in the queue or in one total.

use std::cell::RefCell;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::{Instant, sleep};

use super::application::{FailoverConnection, LifeApplication};
use super::calls::{CallFailure, query, query_number, write_alone};
use super::schema::CONSUMERS;
use super::tally::IncrementTally;
use crate::lab::LabSession;

const PRODUCERS: usize = 2;
/// Distinct jobs. They are few, so that producers and consumers meet at the same rows.
const JOBS: usize = 3;
/// Turns of each client between two checks.
const TURNS: usize = 4;
const ROUND_PAUSE: Duration = Duration::from_secs(1);
const NEXT_JOB: &str = "SELECT id FROM queue ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED";
const ALL_JOBS: &str = "SELECT (SELECT coalesce(sum(times), 0) FROM queue) + (SELECT sum(total) FROM consumers)";

impl LifeApplication {
    pub async fn queue_on(&self) {
        let mut producers: Vec<_> = (0..PRODUCERS).map(FailoverConnection::new).collect();
        let mut consumers: Vec<_> = (0..CONSUMERS).map(FailoverConnection::new).collect();
        let produced = RefCell::new(IncrementTally::default());

        for round in (0..).take_while(|_| !self.is_stopped.get()) {
            let producing = producers.iter_mut().map(|connection| self.produce(connection, round, &produced));
            let consuming =
                consumers.iter_mut().enumerate().map(|(number, connection)| self.consume(connection, number));
            tokio::join!(join_all(producing), join_all(consuming));

            let read_start = Instant::now();
            let count = async |session: &LabSession| query_number(session, ALL_JOBS).await;
            if let Ok(stored) = self.call(&mut producers[0], "check of the queue", count).await {
                self.report(produced.borrow_mut().judge("the queued and the consumed jobs", stored, read_start));
            }
            sleep(ROUND_PAUSE).await;
        }
    }

    async fn produce(&self, connection: &mut FailoverConnection, round: usize, produced: &RefCell<IncrementTally>) {
        for turn in 0..TURNS {
            let id = (round + turn) % JOBS;
            let upsert =
                format!("INSERT INTO queue VALUES ({id}, 1) ON CONFLICT (id) DO UPDATE SET times = queue.times + 1");
            let produce = async |session: &LabSession| {
                // In release 0.3.0 an upsert can deadlock with a consumer, which would hold up a handover for a second.
                if self.limits_stalls {
                    query(session, "SET lock_timeout = '100ms'").await?;
                }
                write_alone(session, &upsert).await
            };
            let result = self.call(connection, "upsert of a job", produce).await;
            produced.borrow_mut().note(&result);
        }
    }

    /// Consuming keeps the sum of all jobs, so its outcome does not matter.
    async fn consume(&self, connection: &mut FailoverConnection, number: usize) {
        for turn in 0..TURNS {
            let consume = async |session: &LabSession| {
                if turn % 2 == 0 {
                    consume_in_steps(session, number).await
                } else {
                    consume_at_once(session, number).await
                }
            };
            _ = self.call(connection, "consumption of a job", consume).await;
        }
    }
}

/// The total gets the count of the locked row, so a DELETE of another version would lose jobs.
async fn consume_in_steps(session: &LabSession, number: usize) -> Result<(), CallFailure> {
    query(session, "BEGIN").await?;
    for job in query(session, "SELECT id, times FROM queue ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED").await? {
        query(session, &format!("DELETE FROM queue WHERE id = {}", job[0])).await?;
        query(session, &format!("UPDATE consumers SET total = total + {} WHERE number = {number}", job[1])).await?;
    }
    write_alone(session, "COMMIT").await
}

async fn consume_at_once(session: &LabSession, number: usize) -> Result<(), CallFailure> {
    let statement = format!(
        "WITH job AS (DELETE FROM queue WHERE id = ({NEXT_JOB}) RETURNING times)
         UPDATE consumers SET total = total + times FROM job WHERE number = {number}"
    );
    write_alone(session, &statement).await
}
