//! Sends rows to the client. DataRow messages are written directly from Arrow arrays to the output buffer.

use arrow::array::RecordBatch;
use bytes::BytesMut;
use futures::StreamExt;
use meridian_pgtypes::{ColumnWriter, DataRowWriter, FormatSettings, TextEncoding, ValueEncoder};
use meridian_planner_base::command_tag::{CommandTag, RowCommand};
use meridian_planner_base::error::SqlError;
use meridian_planner_base::errors::after_commit;
use meridian_planner_base::outcome::{OutputColumn, RowStream};
use meridian_proto::sqlstate::{INTERNAL_ERROR, INVALID_PARAMETER_VALUE};

use super::cancel::StatementGuard;
use super::failure::RequestFailure;
use super::recode::recode_row;
use super::string_layout::StringLayout;
use super::wire::ClientSocket;

/// A result that is sent in one or more parts, as Execute asks for them.
pub struct RowSource {
    columns: Vec<OutputColumn>,
    rows: RowStream,
    /// Rows of the last batch that were not sent yet.
    rest: Option<RecordBatch>,
    tag: RowCommand,
    /// Whether the statement has committed changes, so that it is too late to cancel it.
    is_committed: bool,
}

/// One part of a result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SendProgress {
    pub rows: u64,
    /// Whether the result has ended. After a part that reached its limit this is false, even if no rows are left.
    pub is_end: bool,
}

impl RowSource {
    pub fn new(columns: Vec<OutputColumn>, rows: RowStream, tag: RowCommand, is_committed: bool) -> Self {
        Self { columns, rows, rest: None, tag, is_committed }
    }

    /// Sends up to `rows_max` rows. `binary` has the format of each column.
    pub async fn send(
        &mut self,
        wire: &mut ClientSocket,
        running: &StatementGuard,
        format: &FormatSettings,
        binary: &[bool],
        rows_max: u64,
    ) -> Result<SendProgress, RequestFailure> {
        match self.send_rows(wire, running, format, binary, rows_max).await {
            Err(RequestFailure::Error(error)) if self.is_committed => Err(after_commit(&error).into()),
            sent => sent,
        }
    }

    async fn send_rows(
        &mut self,
        wire: &mut ClientSocket,
        running: &StatementGuard,
        format: &FormatSettings,
        binary: &[bool],
        rows_max: u64,
    ) -> Result<SendProgress, RequestFailure> {
        let mut sent = 0;
        while sent < rows_max {
            let batch = match self.rest.take() {
                None if self.is_committed => running.watch(wire, self.rows.next()).await.transpose()?,
                None => next_batch(&mut self.rows, wire, running).await?,
                rest => rest,
            };
            let Some(batch) = batch else { return Ok(SendProgress { rows: sent, is_end: true }) };
            if batch.num_rows() == 0 {
                continue;
            }
            let count = usize::try_from(rows_max - sent).unwrap_or(usize::MAX).min(batch.num_rows());
            let rest = (count < batch.num_rows()).then(|| batch.slice(count, batch.num_rows() - count));
            // A slice makes each column anew, which a wide row would notice.
            let slice = if rest.is_some() { batch.slice(0, count) } else { batch };
            let mut rows = RowEncoder::try_new(&self.columns, &slice, format, binary, wire.encoding())?;
            rows.send(wire).await?;
            sent += count as u64;
            self.rest = rest;
        }
        Ok(SendProgress { rows: sent, is_end: false })
    }

    pub fn column_count(&self) -> usize {
        self.columns.len()
    }

    /// The command tag for a last part with `rows` rows.
    pub fn complete_tag(&self, rows: u64) -> CommandTag {
        self.tag.with_count(rows)
    }
}

/// The next batch with rows; fails if the statement is cancelled first.
pub async fn next_batch(
    rows: &mut RowStream,
    wire: &mut ClientSocket,
    running: &StatementGuard,
) -> Result<Option<RecordBatch>, RequestFailure> {
    loop {
        match running.guard(wire, async { rows.next().await.transpose() }).await? {
            Some(batch) if batch.num_rows() == 0 => {}
            other => return Ok(other),
        }
    }
}

/// Encodes the rows of one batch.
struct RowEncoder {
    writer: DataRowWriter,
    row_count: usize,
    encoding: TextEncoding,
    /// The strings of each column; empty if the encoding needs no conversion.
    layouts: Vec<StringLayout>,
}

impl RowEncoder {
    fn try_new(
        columns: &[OutputColumn],
        batch: &RecordBatch,
        format: &FormatSettings,
        binary: &[bool],
        encoding: TextEncoding,
    ) -> Result<Self, SqlError> {
        if batch.num_columns() != columns.len() || binary.len() != columns.len() {
            let message = format!("internal error: a row of {} columns for {}", batch.num_columns(), columns.len());
            return Err(SqlError::new(INTERNAL_ERROR, message));
        }
        let values = columns.iter().zip(batch.columns()).map(|(column, array)| {
            ValueEncoder::new(&column.sql_type, array, format).with_element_oid(column.element_oid())
        });
        let writers = values.zip(binary).map(|(values, &is_binary)| ColumnWriter { values, is_binary });
        let recoded = columns.iter().zip(binary).filter(|_| !encoding.is_utf8());
        let layouts = recoded.map(|(column, is_binary)| StringLayout::of_column(column, *is_binary)).collect();
        Ok(Self { writer: DataRowWriter::new(writers.collect()), row_count: batch.num_rows(), encoding, layouts })
    }

    async fn send(&mut self, wire: &mut ClientSocket) -> Result<(), RequestFailure> {
        let mut next = 0;
        while next < self.row_count {
            let room = wire.output_room();
            next = self.encode(wire.output(), next, room)?;
            wire.flush_if_large().await?;
        }
        Ok(())
    }

    /// Encodes rows from `first` on until they have at least `bytes_enough` bytes. Returns the index of the next row.
    fn encode(&mut self, output: &mut BytesMut, first: usize, bytes_enough: usize) -> Result<usize, SqlError> {
        let start = output.len();
        for row in first..self.row_count {
            let place = output.len();
            self.writer.write(row, output);
            if !self.encoding.is_utf8()
                && let Err(error) = recode_row(output, place, &self.layouts, self.encoding)
            {
                // Half a message would corrupt the error that follows.
                output.truncate(place);
                return Err(error.into());
            }
            if output.len() - start >= bytes_enough {
                return Ok(row + 1);
            }
        }
        Ok(self.row_count)
    }
}

/// The formats of `count` columns or parameters from the codes of a Bind: none if all are text, one for all, or one for
/// each.
pub fn resolve_formats(codes: &[i16], count: usize) -> Result<Option<Vec<bool>>, SqlError> {
    let is_binary = |code: &i16| match code {
        0 => Ok(false),
        1 => Ok(true),
        other => Err(SqlError::new(INVALID_PARAMETER_VALUE, format!("unsupported format code: {other}"))),
    };
    match codes {
        [] => Ok(Some(vec![false; count])),
        [code] => Ok(Some(vec![is_binary(code)?; count])),
        codes if codes.len() == count => codes.iter().map(is_binary).collect::<Result<_, _>>().map(Some),
        _ => Ok(None),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_are_none_one_or_each() {
        assert_eq!(resolve_formats(&[], 2), Ok(Some(vec![false, false])));
        assert_eq!(resolve_formats(&[1], 2), Ok(Some(vec![true, true])));
        assert_eq!(resolve_formats(&[0, 1], 2), Ok(Some(vec![false, true])));
        assert_eq!(resolve_formats(&[0, 1], 3), Ok(None));
        assert_eq!(resolve_formats(&[2], 1).unwrap_err().sqlstate, "22023");
    }
}
