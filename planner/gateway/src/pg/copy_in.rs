//! COPY FROM STDIN. Three stages that run at the same time, joined by short queues:
//!
//! ```text
//! socket -> blocks -> | decoder, a task of its own | -> batches -> session
//! ```
//!
//! The first and the last stage share the connection's task. After an error, [`ClientSocket::next_frame`] skips the
//! rest of the client's data, as it does with any message that is out of place.

use std::sync::Arc;

use arrow::array::RecordBatch;
use bytes::{Bytes, BytesMut};
use meridian_pgtypes::copy::{CopyDecoder, CopyFormat};
use meridian_planner_base::command_tag::{CommandTag, RowCommand};
use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::CopyIn;
use meridian_planner_session::Session;
use meridian_proto::sqlstate::{INTERNAL_ERROR, QUERY_CANCELED};
use tokio::sync::mpsc::{self, Receiver, Sender, error::TrySendError};

use super::backend;
use super::budget::{MessageBudget, MessageReservation};
use super::cancel::StatementGuard;
use super::connection::PgConnection;
use super::failure::{ConnectionEnd, RequestFailure};
use super::wire::{COPY_READ_BYTES, ClientSocket, CopyStep};

/// Size of a block for the decoder. 350,000 CSV rows of 200 bytes per second are 270 blocks.
const BLOCK_BYTES_MAX: usize = 256 << 10;
/// Number of blocks that may wait for the decoder: 1 MiB for each COPY.
const BLOCKS_MAX: usize = 4;
/// Number of batches that may wait while the session writes another one. A single finished batch already keeps it busy.
const BATCHES_MAX: usize = 2;
/// Minimum number of rows in a batch, except for the last batch and for long rows. Each batch causes one write for each
/// chunk that it touches.
const BATCH_ROWS_MIN: usize = 8192;
/// Memory that a decoder may use without the budget: enough for a batch of long rows. It is exceeded only by single
/// long rows, which the budget of messages limits.
const DECODER_SHARE_BYTES: usize = 8 << 20;

/// Receives the data of a COPY, and returns its command tag.
pub async fn receive(
    connection: &mut PgConnection<'_>,
    running: &StatementGuard,
    copy: CopyIn,
) -> Result<CommandTag, RequestFailure> {
    let PgConnection { wire, session, front_end, .. } = connection;
    let is_binary = copy.is_parquet || copy.options.format == CopyFormat::Binary;
    session.dml().check_copy_as_whole();
    let incoming = (!session.is_in_transaction()).then(|| front_end.context.transactions.announce_batch());
    session.incoming_batch = incoming.as_ref().map(|incoming| incoming.number);

    backend::copy_in_response(wire.output(), is_binary, copy.columns.len());
    let transferred = match wire.flush().await {
        Ok(()) => transfer(wire, session, running, copy, Arc::clone(&front_end.budget)).await,
        Err(error) => Err(error.into()),
    };
    if let Err(failure) = transferred {
        session.dml().copy_abort(&reason(&failure)).await;
        return Err(failure);
    }
    let finished = running.watch(wire, session.dml().copy_finish()).await;
    let rows = finished.map_err(|error| running.explain(error))?;
    front_end.counters.rows_copied.add(rows);
    Ok(RowCommand::Copy.with_count(rows))
}

fn reason(failure: &RequestFailure) -> String {
    match failure {
        RequestFailure::Error(error) | RequestFailure::Ended(ConnectionEnd::Fatal(error)) => error.message.clone(),
        RequestFailure::Ended(ConnectionEnd::Closed) => "the client went away".to_owned(),
    }
}

async fn transfer(
    wire: &mut ClientSocket,
    session: &mut Session,
    running: &StatementGuard,
    copy: CopyIn,
    budget: Arc<MessageBudget>,
) -> Result<(), RequestFailure> {
    let (block_sender, blocks) = mpsc::channel(BLOCKS_MAX);
    feed_while(wire, running, block_sender, store_blocks(session, copy, budget, blocks)).await
}

/// Writes the data of a COPY that has begun, until its sender is dropped.
pub async fn store_blocks(
    session: &mut Session,
    copy: CopyIn,
    budget: Arc<MessageBudget>,
    mut blocks: Receiver<Bytes>,
) -> Result<(), SqlError> {
    if copy.is_parquet {
        let mut spool = session.dml().create_spool()?;
        while let Some(block) = blocks.recv().await {
            spool = spool.append(block).await?;
        }
        return session.dml().copy_parquet(spool, "the input of COPY".to_owned()).await;
    }
    let (batch_sender, batches) = mpsc::channel(BATCHES_MAX);
    let decoder = CopyDecoder::new(copy.options, &copy.columns, session.format());
    let decoder = decoder.with_modifiers(&copy.modifiers);
    tokio::spawn(decode(decoder, copy.table, budget, blocks, batch_sender));
    store(session, batches).await
}

async fn feed_while(
    wire: &mut ClientSocket,
    running: &StatementGuard,
    block_sender: Sender<Bytes>,
    stored: impl Future<Output = Result<(), SqlError>> + Send,
) -> Result<(), RequestFailure> {
    let mut stored = std::pin::pin!(stored);
    tokio::select! {
        biased;
        () = running.stopped() => return Err(running.explain(SqlError::new(QUERY_CANCELED, "canceling statement"))),
        // This future can only end with an error before all data was sent.
        error = &mut stored => return Err(ended_early(error, running)),
        fed = feed(wire, block_sender) => fed?,
    }
    running.guard(wire, stored).await
}

fn ended_early(stored: Result<(), SqlError>, running: &StatementGuard) -> RequestFailure {
    running.explain(stored.err().unwrap_or_else(decoder_lost))
}

fn decoder_lost() -> SqlError {
    SqlError::new(INTERNAL_ERROR, "internal error: the COPY decoder ended before its data")
}

/// Passes the client's data to the decoder until CopyDone.
async fn feed(wire: &mut ClientSocket, blocks: Sender<Bytes>) -> Result<(), RequestFailure> {
    let mut block = BytesMut::with_capacity(BLOCK_BYTES_MAX);
    loop {
        match wire.take_copy(&mut block, BLOCK_BYTES_MAX)? {
            CopyStep::Full => send(&blocks, next_block(&mut block)).await,
            CopyStep::Empty => {
                // An idle decoder gets a partly filled block at once. While it is busy, the block is filled up.
                if !block.is_empty() && blocks.capacity() > 0 {
                    try_send(&blocks, next_block(&mut block)).await;
                }
                wire.fill_or_close(COPY_READ_BYTES).await?;
            }
            CopyStep::Done => {
                if !block.is_empty() {
                    send(&blocks, block.freeze()).await;
                }
                return Ok(());
            }
            CopyStep::Failed(reason) => {
                return Err(SqlError::new(QUERY_CANCELED, format!("COPY from stdin failed: {reason}")).into());
            }
        }
    }
}

fn next_block(block: &mut BytesMut) -> Bytes {
    std::mem::replace(block, BytesMut::with_capacity(BLOCK_BYTES_MAX)).freeze()
}

async fn try_send(blocks: &Sender<Bytes>, block: Bytes) {
    match blocks.try_send(block) {
        Ok(()) => {}
        Err(TrySendError::Full(block) | TrySendError::Closed(block)) => send(blocks, block).await,
    }
}

/// If the decoder has ended, its error is in the other queue. The receiver of that error drops this future.
async fn send(blocks: &Sender<Bytes>, block: Bytes) {
    if blocks.send(block).await.is_err() {
        std::future::pending::<()>().await;
    }
}

enum DecoderOutput {
    /// A batch, with the memory that it has taken from the budget.
    Batch(RecordBatch, MessageReservation),
    End,
}

/// `table` is the table's name, for errors.
async fn decode(
    mut decoder: CopyDecoder,
    table: String,
    budget: Arc<MessageBudget>,
    mut blocks: Receiver<Bytes>,
    batches: Sender<Result<DecoderOutput, SqlError>>,
) {
    let mut held = MessageReservation::default();
    while let Some(block) = blocks.recv().await {
        let pushed = match decoder.push(&block) {
            Ok(()) => budget.cover(&mut held, decoder.held_bytes().saturating_sub(DECODER_SHARE_BYTES)).await,
            Err(error) => Err(SqlError::of_copy(error, &table)),
        };
        if let Err(error) = pushed {
            // Fails if the statement has ended, when nobody reads the error.
            let _ = batches.send(Err(error)).await;
            return;
        }
        while let Some(batch) = decoder.take_batch(BATCH_ROWS_MIN) {
            if batches.send(Ok(DecoderOutput::Batch(batch, std::mem::take(&mut held)))).await.is_err() {
                return;
            }
        }
    }
    loop {
        let last = decoder.finish().map(|batch| match batch {
            Some(batch) => DecoderOutput::Batch(batch, std::mem::take(&mut held)),
            None => DecoderOutput::End,
        });
        let last = last.map_err(|error| SqlError::of_copy(error, &table));
        let is_end = !matches!(last, Ok(DecoderOutput::Batch(..)));
        if batches.send(last).await.is_err() || is_end {
            return;
        }
    }
}

/// Writes batches until the decoder has finished.
async fn store(session: &mut Session, mut batches: Receiver<Result<DecoderOutput, SqlError>>) -> Result<(), SqlError> {
    while let Some(decoded) = batches.recv().await {
        match decoded? {
            DecoderOutput::Batch(batch, _held) => session.dml().copy_batch(batch).await?,
            DecoderOutput::End => return session.dml().copy_flush().await,
        }
    }
    Err(decoder_lost())
}

#[cfg(test)]
mod tests {
    use meridian_pgtypes::FormatSettings;
    use meridian_pgtypes::copy::CopyOptions;
    use meridian_proto::SqlType;

    use super::*;

    async fn decoded(data: &'static [u8], slice_bytes: usize) -> Result<usize, SqlError> {
        let columns = [("a".to_owned(), SqlType::Int4), ("b".to_owned(), SqlType::Text)];
        let decoder = CopyDecoder::new(CopyOptions::of_format(CopyFormat::Csv), &columns, FormatSettings::default());
        let (block_sender, blocks) = mpsc::channel(BLOCKS_MAX);
        let (batch_sender, mut batches) = mpsc::channel(BATCHES_MAX);
        let budget = Arc::new(MessageBudget::new(0));
        tokio::spawn(decode(decoder, "t".to_owned(), budget, blocks, batch_sender));
        tokio::spawn(async move {
            for slice in data.chunks(slice_bytes) {
                send(&block_sender, Bytes::from_static(slice)).await;
            }
        });
        let mut rows = 0;
        loop {
            match batches.recv().await.expect("the decoder tells its end")? {
                DecoderOutput::Batch(batch, _) => rows += batch.num_rows(),
                DecoderOutput::End => return Ok(rows),
            }
        }
    }

    #[tokio::test]
    async fn blocks_become_rows_wherever_they_are_cut() {
        for slice_bytes in 1..12 {
            assert_eq!(decoded(b"1,x\n2,\"y\nz\"\n3,w", slice_bytes).await, Ok(3));
        }
        assert_eq!(decoded(b"", 1).await, Ok(0));
    }

    #[tokio::test]
    async fn a_bad_row_is_reported_with_its_position() {
        let error = decoded(b"1,x\nq,y\n", 3).await.unwrap_err();
        assert_eq!(error.sqlstate, "22P02");
        assert_eq!(error.context.as_deref(), Some("COPY t, line 2, column a: \"q\""));
    }
}
