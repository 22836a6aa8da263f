//! The gRPC front end: the SDK's service (`database`) and Arrow Flight SQL (`flight`). Both report errors by `status`,
//! and `limits` bounds their requests.

mod status;

pub mod limits;

mod database;
mod flight;

use std::sync::Arc;

use arrow_flight::flight_service_server::FlightServiceServer;
use axum::Router;
use futures::future::BoxFuture;
use meridian_client::v1::MESSAGE_BYTES_MAX;
use meridian_client::v1::database_server::DatabaseServer;
use tonic::service::Routes;
use tonic::{Request, Response, Status};

use self::status::CallError;
pub(super) use self::status::status_of;
use super::call::AuthenticatedCaller;

/// A response to come. Methods of the services only await one: inside `async_trait`, rustc needs seconds for each
/// proof that a session is `Send`.
type GrpcFuture<T> = BoxFuture<'static, Result<Response<T>, CallError>>;

pub fn routes() -> Router {
    let database = DatabaseServer::new(database::SdkService).max_decoding_message_size(MESSAGE_BYTES_MAX);
    let flight =
        FlightServiceServer::new(flight::FlightSqlFrontEnd::default()).max_decoding_message_size(MESSAGE_BYTES_MAX);
    Routes::new(database).add_service(flight).prepare().into_axum_router()
}

/// The caller that the port has authenticated, and its message.
fn open<T>(request: Request<T>) -> Result<(Arc<AuthenticatedCaller>, T), Status> {
    let caller = request.extensions().get().cloned().ok_or_else(|| Status::internal("a request has no caller"))?;
    Ok((caller, request.into_inner()))
}
