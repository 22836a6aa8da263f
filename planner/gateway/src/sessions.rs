//! The service on the cluster port by which access nodes see and signal the sessions of this one.

use std::sync::Arc;

use meridian_planner_base::activity::ActivityRegistry;
use meridian_planner_base::advisory::AdvisoryLocks;
use meridian_planner_base::notifications::NotificationBroker;
use meridian_planner_base::table_locks::TableLocks;
use meridian_planner_session::context::GatewayContext;
use meridian_proto::wire;
use meridian_proto::wire::sessions_server::{Sessions, SessionsServer};
use tonic::{Request, Response, Status};

type SessionsReply<T> = Result<Response<T>, Status>;

pub struct SessionsService {
    activity: Arc<ActivityRegistry>,
    locks: Arc<AdvisoryLocks>,
    table_locks: Arc<TableLocks>,
    notifications: Arc<NotificationBroker>,
}

#[must_use]
pub fn service(context: &GatewayContext) -> SessionsServer<SessionsService> {
    SessionsServer::new(SessionsService {
        activity: Arc::clone(&context.activity),
        locks: Arc::clone(&context.locks),
        table_locks: Arc::clone(&context.table_locks),
        notifications: Arc::clone(&context.notifications),
    })
}

#[tonic::async_trait]
impl Sessions for SessionsService {
    async fn list_sessions(&self, _: Request<wire::ListSessionsRequest>) -> SessionsReply<wire::ListSessionsResponse> {
        let sessions = self.activity.clients().iter().map(|(pid, client)| client.listed(*pid)).collect();
        Ok(Response::new(wire::ListSessionsResponse { sessions }))
    }

    async fn signal_session(
        &self,
        request: Request<wire::SignalSessionRequest>,
    ) -> SessionsReply<wire::SignalSessionResponse> {
        Ok(Response::new(wire::SignalSessionResponse { is_delivered: self.activity.signal(request.get_ref()) }))
    }

    async fn list_advisory_locks(
        &self,
        request: Request<wire::ListAdvisoryLocksRequest>,
    ) -> SessionsReply<wire::ListAdvisoryLocksResponse> {
        Ok(Response::new(wire::ListAdvisoryLocksResponse { locks: self.locks.list(request.get_ref().key) }))
    }

    async fn list_table_locks(
        &self,
        request: Request<wire::ListTableLocksRequest>,
    ) -> SessionsReply<wire::ListTableLocksResponse> {
        let listed = self.table_locks.list(request.get_ref()).await;
        let locks = listed.map_err(|rejection| Status::unavailable(rejection.to_string()))?;
        Ok(Response::new(wire::ListTableLocksResponse { locks }))
    }

    async fn read_notifications(
        &self,
        request: Request<wire::ReadNotificationsRequest>,
    ) -> SessionsReply<wire::ReadNotificationsResponse> {
        let read = self.notifications.serve(request.get_ref()).await;
        read.map(Response::new).map_err(|rejection| Status::unavailable(rejection.to_string()))
    }
}
