//! The service `meridian.v1.Database`, which the Rust and Python SDKs call.

use arrow::array::RecordBatch;
use futures::StreamExt;
use futures::stream::BoxStream;
use meridian_client::v1::database_server::Database;
use meridian_client::v1::{
    DescribeRequest, DescribeResponse, IngestRequest, IngestResponse, QueryRequest, QueryResponse, RowError,
    encode_batch, pack_runs, query_response,
};
use meridian_planner_base::error::SqlError;
use meridian_planner_syntax::name::QualifiedName;
use tonic::{Request, Response, Status};

use super::status::{report_of, status_of, status_of_write};
use super::{GrpcFuture, open};
use crate::call::CallSession;
use crate::call::statements::{CallScript, ResultPart};
use crate::ipc::{decode_stream, malformed};

pub struct SdkService;

#[tonic::async_trait]
impl Database for SdkService {
    type QueryStream = BoxStream<'static, Result<QueryResponse, Status>>;

    async fn query(&self, request: Request<QueryRequest>) -> Result<Response<Self::QueryStream>, Status> {
        Ok(query(request).await?)
    }

    async fn describe(&self, request: Request<DescribeRequest>) -> Result<Response<DescribeResponse>, Status> {
        Ok(describe(request).await?)
    }

    async fn ingest(&self, request: Request<IngestRequest>) -> Result<Response<IngestResponse>, Status> {
        Ok(ingest(request).await?)
    }
}

fn query(request: Request<QueryRequest>) -> GrpcFuture<BoxStream<'static, Result<QueryResponse, Status>>> {
    Box::pin(async move {
        let (caller, QueryRequest { sql, parameters, accepts_runs }) = open(request)?;
        let parts = caller.stream(CallScript { sql, parameters: decode_stream(parameters)? });
        Ok(Response::new(
            parts.map(move |part| part.and_then(|part| encode_part(part, accepts_runs)).map_err(status_of)).boxed(),
        ))
    })
}

fn describe(request: Request<DescribeRequest>) -> GrpcFuture<DescribeResponse> {
    Box::pin(async move {
        let (caller, DescribeRequest { sql }) = open(request)?;
        let (parameters, columns) = caller.run(|call| Box::pin(call.describe(sql))).await?;
        let encode = |schema| encode_batch(&RecordBatch::new_empty(schema)).map_err(SqlError::from);
        Ok(Response::new(DescribeResponse { parameters: encode(parameters)?, columns: encode(columns)? }))
    })
}

fn ingest(request: Request<IngestRequest>) -> GrpcFuture<IngestResponse> {
    Box::pin(async move {
        let (caller, request) = open(request)?;
        Ok(Response::new(caller.run(|call| Box::pin(apply(call, request))).await.map_err(status_of_write)?))
    })
}

async fn apply(call: &mut CallSession, request: IngestRequest) -> Result<IngestResponse, SqlError> {
    let table = QualifiedName::parse_in(call.session.database(), &request.table)?;
    let rows = decode_stream(request.rows)?.ok_or_else(|| malformed("the request has no rows"))?;
    let mut response = IngestResponse { rows_written: rows.num_rows() as u64, ..IngestResponse::default() };
    call.session.begin_implicit().await;
    if let Some(id) = &request.id
        && let Some(earlier) = call.claim(id, &response).await?
    {
        return Ok(earlier);
    }
    if request.skip_bad_rows {
        let rejected = call.load_skipping(&table, &rows).await?.into_iter();
        response.rejected =
            rejected.map(|(row, error)| RowError { row: row as u64, error: Some(report_of(error)) }).collect();
        response.rows_written -= response.rejected.len() as u64;
    } else {
        call.load(&table, &rows).await?;
    }
    if let Some(id) = request.id.filter(|_| !response.rejected.is_empty()) {
        call.amend(&id, &response).await?;
    }
    call.session.end_implicit(true).await?;
    Ok(response)
}

fn encode_part(part: ResultPart, accepts_runs: bool) -> Result<QueryResponse, SqlError> {
    let part = match part {
        ResultPart::Rows(batch) if accepts_runs => query_response::Part::Rows(encode_batch(&pack_runs(&batch)?)?),
        ResultPart::Rows(batch) => query_response::Part::Rows(encode_batch(&batch)?),
        ResultPart::RowCount(count) => query_response::Part::RowCount(count),
    };
    Ok(QueryResponse { part: Some(part) })
}
