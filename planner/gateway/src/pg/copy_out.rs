//! COPY TO STDOUT. Each row is a CopyData message of its own, which clients that parse rows expect.

use bytes::{BufMut, Bytes};
use meridian_pgtypes::TextEncoding;
use meridian_pgtypes::copy::{CopyEncoder, CopyFormat, CopyOptions};
use meridian_planner_base::command_tag::{CommandTag, RowCommand};
use meridian_planner_base::copy_file::ParquetOptions;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::{OutputColumn, RowStream};

use super::backend;
use super::backend::{begin_message, end_message};
use super::cancel::StatementGuard;
use super::connection::PgConnection;
use super::failure::RequestFailure;
use super::rows::next_batch;
use super::wire::ClientSocket;

/// Size of a message with a part of a Parquet file.
const PART_BYTES_MAX: usize = 256 << 10;

/// Sends all rows, and returns the command tag.
pub async fn send(
    connection: &mut PgConnection<'_>,
    running: &StatementGuard,
    options: &CopyOptions,
    columns: &[OutputColumn],
    rows: RowStream,
) -> Result<CommandTag, RequestFailure> {
    let PgConnection { wire, session, front_end, .. } = connection;
    backend::copy_out_response(wire.output(), options.format == CopyFormat::Binary, columns.len());
    let (binary, mut columns) = (vec![options.format == CopyFormat::Binary; columns.len()], columns.to_vec());
    let mut rows = session.in_binary_form(&mut columns, &binary, rows);
    let columns: Vec<_> = columns.iter().map(|column| (column.name.clone(), column.sql_type.clone())).collect();
    let mut encoder = CopyEncoder::new(options.clone(), &columns, session.format());
    let encoding = options.encoding.unwrap_or_default();
    let mut messages = Vec::new();
    let mut row_count = 0;
    while let Some(batch) = next_batch(&mut rows, wire, running).await? {
        row_count += batch.num_rows() as u64;
        encoder.encode(&batch, &mut messages);
        send_messages(wire, &mut messages, encoding).await?;
    }
    encoder.finish(&mut messages);
    send_messages(wire, &mut messages, encoding).await?;
    backend::copy_done(wire.output());
    front_end.counters.rows_sent.add(row_count);
    Ok(RowCommand::Copy.with_count(row_count))
}

pub async fn send_parquet(
    connection: &mut PgConnection<'_>,
    running: &StatementGuard,
    options: ParquetOptions,
    columns: &[OutputColumn],
    mut rows: RowStream,
) -> Result<CommandTag, RequestFailure> {
    let PgConnection { wire, session, front_end, .. } = connection;
    let mut encoder = session.dml().parquet_encoder(columns, options)?;
    backend::copy_out_response(wire.output(), true, columns.len());
    let mut row_count = 0;
    while let Some(batch) = next_batch(&mut rows, wire, running).await? {
        row_count += batch.num_rows() as u64;
        let bytes;
        (encoder, bytes) = encoder.write(batch).await?;
        send_bytes(wire, bytes).await?;
    }
    send_bytes(wire, encoder.finish().await?).await?;
    backend::copy_done(wire.output());
    front_end.counters.rows_sent.add(row_count);
    Ok(RowCommand::Copy.with_count(row_count))
}

async fn send_bytes(wire: &mut ClientSocket, bytes: Bytes) -> Result<(), RequestFailure> {
    let mut parts = bytes.chunks(PART_BYTES_MAX).map(|part| bytes.slice_ref(part)).collect();
    send_messages(wire, &mut parts, TextEncoding::default()).await
}

async fn send_messages(
    wire: &mut ClientSocket,
    messages: &mut Vec<Bytes>,
    encoding: TextEncoding,
) -> Result<(), RequestFailure> {
    for payload in messages.drain(..) {
        let payload = match encoding.is_utf8() {
            true => payload,
            false => {
                Bytes::from(encoding.encode(&String::from_utf8_lossy(&payload)).map_err(SqlError::from)?.into_owned())
            }
        };
        let message = begin_message(wire.output(), b'd');
        wire.output().put_slice(&payload);
        end_message(wire.output(), message);
        wire.flush_if_large().await?;
    }
    Ok(())
}
