//! Arrow Flight SQL (<https://arrow.apache.org/docs/format/FlightSql.html>). A statement runs when its ticket is
//! redeemed by DoGet, or in DoPut.

mod handle;
mod keys;

mod metadata;
mod put;
mod queries;

use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::datatypes::Schema;
use arrow_flight::encode::FlightDataEncoderBuilder;
use arrow_flight::error::FlightError;
use arrow_flight::flight_service_server::FlightService;
use arrow_flight::sql::{
    ActionCancelQueryResult, ActionCreatePreparedStatementResult, Any, Command, ProstMessageExt, TicketStatementQuery,
};
use arrow_flight::{
    Action, ActionType, CancelFlightInfoRequest, CancelFlightInfoResult, CancelStatus, Criteria, Empty, FlightData,
    FlightDescriptor, FlightEndpoint, FlightInfo, HandshakeRequest, HandshakeResponse, PollInfo, PutResult,
    SchemaResult, Ticket,
};
use bytes::Bytes;
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use meridian_planner_base::error::SqlError;
use meridian_proto::sqlstate::PROTOCOL_VIOLATION;
use tonic::{Request, Response, Status, Streaming};

use self::handle::{StatementHandle, decode, encode};
use self::queries::FlightQueries;
use super::status::status_of_write;
use super::{GrpcFuture, open, status_of};
use crate::call::AuthenticatedCaller;
use crate::call::statements::ResultPart;

const CANCEL: &str = "CancelFlightInfo";
const ACTIONS: [(&str, &str); 4] = [
    ("CreatePreparedStatement", "Analyses a statement and returns its handle."),
    ("ClosePreparedStatement", "Ends the use of a handle."),
    (CANCEL, "Cancels a query that runs on this node."),
    ("CancelQuery", "The older form of CancelFlightInfo."),
];

type Answers<T> = BoxStream<'static, Result<T, Status>>;
type Reply<T> = Result<Response<T>, Status>;

#[derive(Default)]
pub struct FlightSqlFrontEnd {
    queries: Arc<FlightQueries>,
}

#[tonic::async_trait]
impl FlightService for FlightSqlFrontEnd {
    type HandshakeStream = Answers<HandshakeResponse>;
    type ListFlightsStream = Answers<FlightInfo>;
    type DoGetStream = Answers<FlightData>;
    type DoPutStream = Answers<PutResult>;
    type DoExchangeStream = Answers<FlightData>;
    type DoActionStream = Answers<arrow_flight::Result>;
    type ListActionsStream = Answers<ActionType>;

    /// The port has checked the credentials. The token repeats them, so it holds at every node until they change.
    async fn handshake(&self, request: Request<Streaming<HandshakeRequest>>) -> Reply<Self::HandshakeStream> {
        let given = request.metadata().get("authorization").and_then(|value| value.to_str().ok()?.split_once(' '));
        let mut response = answers([HandshakeResponse::default()]);
        if let Some(token) = given.and_then(|(_, credentials)| format!("Bearer {credentials}").parse().ok()) {
            response.metadata_mut().insert("authorization", token);
        }
        Ok(response)
    }

    async fn get_flight_info(&self, request: Request<FlightDescriptor>) -> Reply<FlightInfo> {
        Ok(get_flight_info(request).await?)
    }

    async fn poll_flight_info(&self, request: Request<FlightDescriptor>) -> Reply<PollInfo> {
        Ok(self.get_flight_info(request).await?.map(|flight| PollInfo::new().with_info(flight)))
    }

    async fn get_schema(&self, request: Request<FlightDescriptor>) -> Reply<SchemaResult> {
        Ok(get_schema(request).await?)
    }

    async fn do_get(&self, request: Request<Ticket>) -> Reply<Self::DoGetStream> {
        Ok(do_get(Arc::clone(&self.queries), request).await?)
    }

    async fn do_put(&self, request: Request<Streaming<FlightData>>) -> Reply<Self::DoPutStream> {
        Ok(do_put(request).await?)
    }

    async fn do_action(&self, request: Request<Action>) -> Reply<Self::DoActionStream> {
        Ok(do_action(Arc::clone(&self.queries), request).await?)
    }

    async fn list_actions(&self, _: Request<Empty>) -> Reply<Self::ListActionsStream> {
        Ok(answers(ACTIONS.map(|(name, text)| ActionType { r#type: name.to_owned(), description: text.to_owned() })))
    }

    async fn list_flights(&self, _: Request<Criteria>) -> Reply<Self::ListFlightsStream> {
        Err(Status::unimplemented("ListFlights is no part of Flight SQL"))
    }

    async fn do_exchange(&self, _: Request<Streaming<FlightData>>) -> Reply<Self::DoExchangeStream> {
        Err(Status::unimplemented("DoExchange is no part of Flight SQL"))
    }
}

fn get_flight_info(request: Request<FlightDescriptor>) -> GrpcFuture<FlightInfo> {
    Box::pin(async move {
        let (caller, descriptor) = open(request)?;
        let command = command(&descriptor.cmd)?;
        let (schema, ticket) = match statement(&command)? {
            // Without a schema, a driver waits for the first batch. With one, it may return before the statement
            // ran, and cancel it unnoticed.
            Some(handle) => {
                let statement_handle = encode(&StatementHandle { query: rand::random(), ..handle });
                (Bytes::new(), encode(&TicketStatementQuery { statement_handle }.as_any()))
            }
            None => (encode_schema(look_up(caller, command).await?.schema_ref())?, descriptor.cmd.clone()),
        };
        let endpoint = FlightEndpoint::new().with_ticket(Ticket { ticket });
        Ok(Response::new(
            FlightInfo { schema, ..FlightInfo::new() }.with_descriptor(descriptor).with_endpoint(endpoint),
        ))
    })
}

fn get_schema(request: Request<FlightDescriptor>) -> GrpcFuture<SchemaResult> {
    Box::pin(async move {
        let (caller, descriptor) = open(request)?;
        let command = command(&descriptor.cmd)?;
        let schema = match statement(&command)? {
            Some(handle) => caller.run(|call| Box::pin(call.describe(handle.sql))).await?.1,
            None => look_up(caller, command).await?.schema(),
        };
        Ok(Response::new(SchemaResult { schema: encode_schema(&schema)? }))
    })
}

fn do_get(queries: Arc<FlightQueries>, request: Request<Ticket>) -> GrpcFuture<Answers<FlightData>> {
    Box::pin(async move {
        let (caller, Ticket { ticket }) = open(request)?;
        let command = command(&ticket)?;
        let parts = match statement(&command)? {
            Some(handle) => queries.start(caller, handle)?,
            None => stream::iter([look_up(caller, command).await.map(ResultPart::Rows)]).boxed(),
        };
        let batches = parts
            .try_filter_map(|part| async { Ok(if let ResultPart::Rows(batch) = part { Some(batch) } else { None }) });
        // The batches are cut already, and the encoder would measure a slice by the buffers that it shares.
        let encoder = FlightDataEncoderBuilder::new().with_max_flight_data_size(usize::MAX);
        let messages = encoder.build(batches.map_err(|error| FlightError::from(status_of(error))));
        Ok(Response::new(messages.map_err(Status::from).boxed()))
    })
}

fn do_put(request: Request<Streaming<FlightData>>) -> GrpcFuture<Answers<PutResult>> {
    Box::pin(async move {
        let (caller, mut messages) = open(request)?;
        let first = messages.message().await?.unwrap_or_default();
        let missing = || SqlError::new(PROTOCOL_VIOLATION, "the first message of DoPut has no command");
        let command = command(&first.flight_descriptor.as_ref().ok_or_else(missing)?.cmd)?;
        let messages = stream::iter([Ok(first)]).chain(messages).boxed();
        let app_metadata =
            caller.run(|call| Box::pin(put::put(call, command, messages))).await.map_err(status_of_write)?;
        Ok(answers([PutResult { app_metadata }]))
    })
}

fn do_action(queries: Arc<FlightQueries>, request: Request<Action>) -> GrpcFuture<Answers<arrow_flight::Result>> {
    Box::pin(async move {
        let (caller, action) = open(request)?;
        Ok(answers(act(&queries, caller, action).await?.map(|body| arrow_flight::Result { body })))
    })
}

async fn act(
    queries: &FlightQueries,
    caller: Arc<AuthenticatedCaller>,
    action: Action,
) -> Result<Option<Bytes>, SqlError> {
    if action.r#type == CANCEL {
        let flight = decode::<CancelFlightInfoRequest>(&action.body)?.info.unwrap_or_default();
        return Ok(Some(encode(&CancelFlightInfoResult::new(cancel(queries, &caller, flight)?))));
    }
    match command(&action.body)? {
        Command::ActionCreatePreparedStatementRequest(request) => prepare(caller, request.query).await.map(Some),
        Command::ActionClosePreparedStatementRequest(_) => Ok(None),
        Command::ActionCancelQueryRequest(request) => {
            let result = cancel(queries, &caller, decode(&request.info)?)?.into();
            Ok(Some(encode(&ActionCancelQueryResult { result }.as_any())))
        }
        _ => Err(SqlError::unsupported(format!("action \"{}\" is not supported", action.r#type))),
    }
}

fn cancel(queries: &FlightQueries, caller: &AuthenticatedCaller, flight: FlightInfo) -> Result<CancelStatus, SqlError> {
    let ticket = flight.endpoint.into_iter().find_map(|endpoint| endpoint.ticket).unwrap_or_default();
    let is_running =
        statement(&command(&ticket.ticket)?)?.is_some_and(|handle| queries.cancel(caller.permit.role.id, &handle));
    Ok(if is_running { CancelStatus::Cancelled } else { CancelStatus::NotCancellable })
}

async fn prepare(caller: Arc<AuthenticatedCaller>, sql: String) -> Result<Bytes, SqlError> {
    let prepared_statement_handle = encode(&StatementHandle::new(sql.clone()));
    let (parameters, columns) = caller.run(|call| Box::pin(call.describe(sql))).await?;
    let (parameter_schema, dataset_schema) = (encode_schema(&parameters)?, encode_schema(&columns)?);
    Ok(encode(
        &ActionCreatePreparedStatementResult { prepared_statement_handle, dataset_schema, parameter_schema }.as_any(),
    ))
}

async fn look_up(caller: Arc<AuthenticatedCaller>, command: Command) -> Result<RecordBatch, SqlError> {
    caller.run(|call| Box::pin(metadata::answer(call, command))).await
}

fn command(bytes: &Bytes) -> Result<Command, SqlError> {
    Command::try_from(decode::<Any>(bytes)?).map_err(|error| SqlError::new(PROTOCOL_VIOLATION, error.to_string()))
}

/// The statement of a command; `None` for the commands of metadata.
fn statement(command: &Command) -> Result<Option<StatementHandle>, SqlError> {
    match command {
        Command::CommandStatementQuery(query) => Ok(Some(StatementHandle::new(query.query.clone()))),
        Command::CommandPreparedStatementQuery(query) => decode(&query.prepared_statement_handle).map(Some),
        Command::TicketStatementQuery(ticket) => decode(&ticket.statement_handle).map(Some),
        _ => Ok(None),
    }
}

fn encode_schema(schema: &Schema) -> Result<Bytes, SqlError> {
    Ok(FlightInfo::new().try_with_schema(schema)?.schema)
}

fn answers<T: Send + 'static>(all: impl IntoIterator<Item = T>) -> Response<Answers<T>> {
    Response::new(stream::iter(all.into_iter().map(Ok).collect::<Vec<_>>()).boxed())
}
