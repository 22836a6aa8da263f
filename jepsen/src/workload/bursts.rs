//! Appends that reach an access node together, and so share rounds (R50). The other writers never would, since each
//! access node has only two of them.

use std::time::Duration;

use futures::future::join_all;
use tokio::time::{Instant, sleep};

use super::{APPEND_ROWS, RECONNECT_PAUSE, WorkloadClients};
use crate::history::ClientCall;
use crate::lab::LabSession;
use crate::settings::Workload;

/// Writers of a burst. The first two commit alone.
const BURST_WRITERS: usize = 6;
/// Appends that each writer makes without a pause, so that a round carries the outcome of the last one (R65).
const APPENDS_IN_A_ROW: usize = 2;

impl WorkloadClients {
    /// Makes bursts at one access node until the clients are stopped. Those of all nodes have half of the run's rate.
    pub(super) async fn burst_on(&self, gateway: usize) {
        let turn = Duration::from_secs((2 * BURST_WRITERS * APPENDS_IN_A_ROW) as u64) / self.settings.rate;
        let mut due = Instant::now() + turn * gateway as u32;
        let mut sessions = Vec::<LabSession>::new();
        while !self.is_stopped.get() {
            sessions.retain(|session| !session.client.is_closed());
            if sessions.len() < BURST_WRITERS {
                match LabSession::open(self.gateways[gateway]).await {
                    Ok(session) => sessions.push(session),
                    Err(_) => sleep(RECONNECT_PAUSE).await,
                }
            } else if Instant::now() < due {
                sleep(RECONNECT_PAUSE).await;
            } else {
                due = Instant::now() + turn * self.gateways.len() as u32;
                let appends = sessions.into_iter().map(|session| self.append_in_a_row(session, gateway));
                sessions = join_all(appends).await.into_iter().flatten().collect();
            }
        }
    }

    /// Returns the session, unless a call has failed. The end of its connection then rolls back an open transaction.
    async fn append_in_a_row(&self, session: LabSession, gateway: usize) -> Option<LabSession> {
        for _ in 0..APPENDS_IN_A_ROW {
            let id = self.take_id(Workload::Append, true);
            self.perform(&session, gateway, ClientCall::Append { id, rows: APPEND_ROWS }).await.ok()?;
        }
        Some(session)
    }
}
