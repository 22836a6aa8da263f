//! The Flight queries that run on this node, so that another call can cancel them.

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use futures::stream::BoxStream;
use meridian_planner_base::error::SqlError;
use meridian_proto::RoleId;
use parking_lot::{Mutex, MutexGuard};
use tokio_util::sync::CancellationToken;

use super::handle::StatementHandle;
use crate::call::AuthenticatedCaller;
use crate::call::statements::ResultPart;

/// Calls by role and by the number in their ticket.
type Calls = HashMap<(RoleId, u64), Weak<CancellationToken>>;

#[derive(Default)]
pub struct FlightQueries(Mutex<Calls>);

impl FlightQueries {
    pub fn start(
        &self,
        caller: Arc<AuthenticatedCaller>,
        ticket: StatementHandle,
    ) -> Result<BoxStream<'static, Result<ResultPart, SqlError>>, SqlError> {
        self.running().insert((caller.permit.role.id, ticket.query), Arc::downgrade(&caller.cancel));
        Ok(caller.stream(ticket.into_script()?))
    }

    /// Returns whether the role has such a query running here.
    pub fn cancel(&self, role: RoleId, ticket: &StatementHandle) -> bool {
        let token = self.running().get(&(role, ticket.query)).and_then(Weak::upgrade);
        token.inspect(|token| token.cancel()).is_some()
    }

    fn running(&self) -> MutexGuard<'_, Calls> {
        let mut calls = self.0.lock();
        calls.retain(|_, token| token.strong_count() > 0);
        calls
    }
}
