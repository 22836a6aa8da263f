//! LISTEN, UNLISTEN and NOTIFY, which take effect when their transaction commits.

use std::sync::Arc;

use meridian_planner_base::error::SqlError;
use meridian_planner_base::notifications::{ListenChange, SessionNotifications};
use meridian_planner_base::outcome::StatementOutcome;
use meridian_proto::release::ClusterVersion;

use crate::results::done;
use crate::session::Session;
use crate::statement_snapshot::meta_deadline;

impl Session {
    /// Allows LISTEN, for a protocol that can pass notifications to its client.
    #[must_use]
    pub fn receive_notifications(&self) -> Arc<SessionNotifications> {
        self.notifications.attach_receiver(self.pid);
        Arc::clone(&self.notifications)
    }

    pub(crate) async fn listen(&mut self, change: &ListenChange) -> Result<StatementOutcome, SqlError> {
        let listens = matches!(change, ListenChange::Listen(_));
        if listens {
            // An older access node has no log of notifications to follow.
            let view = self.gateway.cluster.confirmed_view(meta_deadline()).await?;
            view.cluster_version().require(ClusterVersion::SECOND, "LISTEN")?;
        }
        self.notifications.change(change.clone())?;
        Ok(done(if listens { "LISTEN" } else { "UNLISTEN" }))
    }

    pub(crate) fn notify(&self, channel: &str, payload: &str) -> Result<StatementOutcome, SqlError> {
        self.notifications.notify(self.pid, channel, payload)?;
        Ok(done("NOTIFY"))
    }
}
