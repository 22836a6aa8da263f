//! Calls to the timestamp oracle (R1). Waiting callers share one call, and no caller joins a call that was sent before
//! the caller came.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use meridian_proto::{CatalogVersion, Rejection, Ts, wire};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;

use super::{Answer, CALL_TIMEOUT, MetaClient};
use crate::call_pacer::CallPacer;

/// Longest time for which a call is repeated.
const TIMESTAMP_TIMEOUT: Duration = Duration::from_secs(10);

type TimestampAnswer = Result<(Ts, CatalogVersion), Rejection>;

#[derive(Default)]
pub(super) struct TimestampCalls {
    queue: Mutex<TimestampQueue>,
    caller_came: Notify,
    newest_timestamp: AtomicU64,
    newest_version: AtomicU64,
}

#[derive(Default)]
struct TimestampQueue {
    waiting: Vec<oneshot::Sender<TimestampAnswer>>,
    /// Whether a task serves the queue.
    is_served: bool,
    /// The pacer as the last such task has left it.
    pacer: CallPacer,
}

impl MetaClient {
    /// A timestamp with the catalog version that a statement at it needs (R1).
    pub async fn timestamp(&self, deadline: Instant) -> Result<(Ts, CatalogVersion), Rejection> {
        let calls = &self.inner.timestamps;
        let leader = self.members().leader.clone();
        if let Some(stamp) = leader.and_then(|leader| self.inner.channels.member(&leader)?.timestamp_at_once()) {
            calls.note_answer(stamp);
            // A loop of statements that never wait must still let other tasks run.
            tokio::task::coop::consume_budget().await;
            return Ok(stamp);
        }

        let (sender, receiver) = oneshot::channel();
        {
            let mut queue = calls.queue();
            queue.waiting.push(sender);
            if !queue.is_served {
                queue.is_served = true;
                tokio::spawn(self.clone().serve_timestamps(queue.pacer));
            } else if queue.waiting.len() == 1 {
                calls.caller_came.notify_one();
            }
        }

        match tokio::time::timeout_at(deadline, receiver).await {
            Ok(Ok(answer)) => answer,
            Ok(Err(_)) => Err(Rejection::Unavailable("the timestamp request was canceled".to_owned())),
            Err(_) => Err(Rejection::Unavailable("no timestamp from the meta group in time".to_owned())),
        }
    }

    /// The newest timestamp and the newest catalog version that the meta group has told this client. Later ones may
    /// exist, so no statement reads at them.
    #[must_use]
    pub fn newest_seen(&self) -> (Ts, CatalogVersion) {
        let calls = &self.inner.timestamps;
        let timestamp = Ts(calls.newest_timestamp.load(Ordering::Acquire));
        (timestamp, CatalogVersion(calls.newest_version.load(Ordering::Acquire)))
    }

    /// Ends when no caller waits and no call is in flight.
    async fn serve_timestamps(self, mut pacer: CallPacer) {
        let calls = &self.inner.timestamps;
        let mut in_flight = FuturesUnordered::new();
        loop {
            let has_waiting = {
                let mut queue = calls.queue();
                if queue.waiting.is_empty() && in_flight.is_empty() {
                    queue.is_served = false;
                    queue.pacer = pacer;
                    return;
                }
                !queue.waiting.is_empty()
            };

            tokio::select! {
                biased;
                Some(duration) = in_flight.next() => pacer.note_answer(duration),
                () = pacer.wait_for_turn(), if has_waiting => {
                    let mut callers = std::mem::take(&mut calls.queue().waiting);
                    callers.retain(|caller| !caller.is_closed());
                    if !callers.is_empty() {
                        in_flight.push(self.answer_callers(callers, pacer.note_sent()));
                    }
                }
                () = calls.caller_came.notified(), if !has_waiting => {}
            }
        }
    }

    /// Returns the duration of the call.
    async fn answer_callers(&self, callers: Vec<oneshot::Sender<TimestampAnswer>>, sent: Instant) -> Duration {
        let answer = self.ask_timestamp(sent + TIMESTAMP_TIMEOUT).await;
        if let Ok(stamp) = answer {
            self.inner.timestamps.note_answer(stamp);
        }

        for caller in callers {
            // The receiver is gone if its caller's deadline has passed.
            let _ = caller.send(answer.clone());
        }
        sent.elapsed()
    }

    async fn ask_timestamp(&self, deadline: Instant) -> TimestampAnswer {
        if let Some(stamp) = self.ask_own_member(deadline).await {
            return Ok(stamp);
        }

        let call = self.at_leader(deadline, CALL_TIMEOUT, |mut client| async move {
            let response = client.timestamp(wire::TimestampRequest::default()).await?.into_inner();
            Ok(match response.not_leader {
                Some(other) => Answer::NotLeader(other.leader),
                None => Answer::Done((Ts(response.timestamp), CatalogVersion(response.version))),
            })
        });
        call.await.map_err(|error| error.rejection)
    }

    /// A timestamp from the member in this process, which either leads or confirms the leader (R62).
    async fn ask_own_member(&self, deadline: Instant) -> Option<(Ts, CatalogVersion)> {
        let channels = &self.inner.channels;
        let leader = self.members().leader.clone()?;
        let ask = async {
            if let Some(member) = channels.member(&leader) {
                return member.timestamp().await;
            }
            let (stamp, address) = channels.only_member()?.timestamp_from_leader().await?;
            self.confirm(address);
            Some(stamp)
        };

        tokio::select! {
            biased;
            stamp = tokio::time::timeout_at(deadline, ask) => stamp.ok().flatten(),
            () = self.find_successor(&leader) => None,
        }
    }
}

impl TimestampCalls {
    pub(super) fn note_version(&self, version: CatalogVersion) {
        self.newest_version.fetch_max(version.0, Ordering::AcqRel);
    }

    fn note_answer(&self, (timestamp, version): (Ts, CatalogVersion)) {
        self.note_version(version);
        self.newest_timestamp.fetch_max(timestamp.0, Ordering::AcqRel);
    }

    fn queue(&self) -> MutexGuard<'_, TimestampQueue> {
        self.queue.lock()
    }
}
