//! Flight SQL's calls that bring rows: parameters, updates and bulk ingest.

use arrow::array::RecordBatch;
use arrow::datatypes::Schema;
use arrow_flight::FlightData;
use arrow_flight::sql::{
    Command, CommandStatementIngest, DoPutPreparedStatementResult, DoPutUpdateResult, TableDefinitionOptions,
    TableExistsOption, TableNotExistOption,
};
use bytes::Bytes;
use futures::stream::BoxStream;
use futures::{TryFutureExt, TryStreamExt};
use meridian_client::v1::encode_batch;
use meridian_planner_base::error::SqlError;
use meridian_planner_session::stream::cancellable;
use meridian_planner_syntax::name::QualifiedName;
use tokio_util::sync::CancellationToken;
use tonic::Status;

use super::handle::{StatementHandle, decode, encode};
use crate::call::CallSession;
use crate::call::load::{column_definitions, qualified};
use crate::call::statements::{CallScript, ResultSink};
use crate::grpc::status::of_request;
use crate::ipc::{BatchConcatenator, IpcDecoder, malformed};

type Messages = BoxStream<'static, Result<FlightData, Status>>;

/// The batches of a request. The first one is empty and gives the schema.
struct Batches {
    messages: Messages,
    decoder: IpcDecoder,
    cancel: CancellationToken,
}

/// Runs a command, and returns its encoded result.
pub async fn put(call: &mut CallSession, command: Command, messages: Messages) -> Result<Bytes, SqlError> {
    let batches = Batches { messages, decoder: IpcDecoder::default(), cancel: call.cancel.clone() };
    let count = match command {
        Command::CommandPreparedStatementQuery(query) => {
            return bind(decode(&query.prepared_statement_handle)?, batches).await;
        }
        Command::CommandStatementUpdate(update) => {
            call.run_script(CallScript { sql: update.query, parameters: None }, ResultSink::default()).await?
        }
        Command::CommandPreparedStatementUpdate(update) => {
            let StatementHandle { sql, .. } = decode(&update.prepared_statement_handle)?;
            call.run_script(CallScript { sql, parameters: batches.join().await? }, ResultSink::default()).await?
        }
        Command::CommandStatementIngest(command) => ingest(call, command, batches).await?,
        other => return Err(SqlError::unsupported(format!("DoPut of {} is not supported", other.type_url()))),
    };
    Ok(encode(&DoPutUpdateResult { record_count: count.cast_signed() }))
}

async fn bind(handle: StatementHandle, batches: Batches) -> Result<Bytes, SqlError> {
    let parameters = batches.join().await?.as_ref().map(encode_batch).transpose()?.unwrap_or_default();
    let prepared_statement_handle = Some(encode(&StatementHandle { parameters, ..handle }));
    Ok(encode(&DoPutPreparedStatementResult { prepared_statement_handle }))
}

async fn ingest(
    call: &mut CallSession,
    command: CommandStatementIngest,
    mut batches: Batches,
) -> Result<u64, SqlError> {
    if command.temporary {
        return Err(SqlError::unsupported("a temporary table would end with its call"));
    }
    if let Some(catalog) = command.catalog.filter(|catalog| !catalog.is_empty() && catalog != call.session.database()) {
        call.catalog().database_by_name(&catalog)?;
        return Err(SqlError::unsupported(format!("cross-database references are not implemented: \"{catalog}\""))
            .with_hint("The header \"database\" chooses the database of a call."));
    }
    let table = QualifiedName { schema: command.schema.filter(|schema| !schema.is_empty()), name: command.table };
    let schema = batches.next().await?.ok_or_else(|| malformed("the request has no schema"))?.schema();
    define(call, &table, &schema, command.table_definition_options.unwrap_or_default()).await?;
    let target = call.start_load(&table, &schema).await?;
    while let Some(batch) = batches.next().await? {
        call.load_batch(&target, &batch).await?;
    }
    let count = call.finish_load().await?;
    call.session.end_implicit(true).await?;
    Ok(count)
}

/// Creates or replaces the table as the options ask.
async fn define(
    call: &mut CallSession,
    table: &QualifiedName,
    schema: &Schema,
    options: TableDefinitionOptions,
) -> Result<(), SqlError> {
    let name = qualified(table)?;
    let exists = call.execute("SELECT 1 WHERE to_regclass($1) IS NOT NULL", vec![name.as_str().into()]).await? > 0;
    let mut condition = "";
    match (exists, options.if_exists()) {
        (false, _) if options.if_not_exist() != TableNotExistOption::Create => return Err(table.not_found()),
        (true, TableExistsOption::Append | TableExistsOption::Unspecified) => return Ok(()),
        (false, TableExistsOption::Append) => condition = "IF NOT EXISTS",
        (true, TableExistsOption::Replace) => {
            // The old table must survive an ingest that fails.
            call.session.begin_implicit().await;
            call.execute(&format!("DROP TABLE {name}"), Vec::new()).await?;
        }
        _ => {}
    }
    call.execute(&format!("CREATE TABLE {condition} {name} ({})", column_definitions(schema)?), Vec::new())
        .await
        .map(drop)
}

impl Batches {
    async fn next(&mut self) -> Result<Option<RecordBatch>, SqlError> {
        while let Some(data) =
            cancellable(&self.cancel, self.messages.try_next().map_err(|status| of_request(&status))).await?
        {
            if !data.data_header.is_empty()
                && let Some(batch) = self.decoder.decode(&data.data_header, data.data_body)?
            {
                return Ok(Some(batch));
            }
        }
        Ok(None)
    }

    async fn join(mut self) -> Result<Option<RecordBatch>, SqlError> {
        let mut joined = BatchConcatenator::default();
        while let Some(batch) = self.next().await? {
            joined.push(batch)?;
        }
        joined.finish()
    }
}
