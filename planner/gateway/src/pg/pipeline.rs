//! Finds a driver's batch among the messages that have arrived: Bind and Execute of one INSERT, again and again. The
//! messages are consumed only after the whole batch has succeeded. Otherwise they are served as usual, so that each
//! error comes in its place.

use arrow::array::ArrayRef;
use bytes::Bytes;

use meridian_pgtypes::TextEncoding;
use meridian_planner_base::command_tag::RowCommand;
use meridian_planner_session::RawExecution;
use meridian_planner_session::session::{BatchValues, ByteIntake, RawParameters};
use tokio_util::sync::CancellationToken;

use super::backend;
use super::budget::MessageReservation;
use super::connection::PgConnection;
use super::extended::in_parameter;
use super::failure::RequestFailure;
use super::frontend::{BindMessage, DescribeTarget, FrontendMessage, HEAD_BYTES, MessageFrame, PgMessageHeader};
use super::portal::SavedStatement;
use super::rows::resolve_formats;
use crate::recording::finish_prepared;

/// Fewest executions of a batch. A batch waits for a disk, which takes as long as a few lookups.
const EXECUTIONS_MIN: usize = 4;

pub(super) struct PipelinedBatch {
    saved: SavedStatement,
    values: BatchValues,
    /// For each execution, whether the client has asked for a description of its portal.
    is_described: Vec<bool>,
    /// Length of the messages behind the first Bind.
    bytes: usize,
}

/// The requests in received bytes, up to the first one that is incomplete or invalid.
struct RequestLookahead<'a> {
    rest: &'a [u8],
    encoding: TextEncoding,
}

impl PgConnection<'_> {
    /// Serves a Bind and its Execute at once, if they only add a row to those that the session holds. Returns false if
    /// nothing was done.
    pub(super) async fn insert_bound(&mut self, bind: &BindMessage) -> Result<bool, RequestFailure> {
        let mut ahead = RequestLookahead { rest: self.wire.ahead(), encoding: self.wire.encoding() };
        let Some(intake) = self.session.dml().byte_intake() else { return Ok(false) };
        if !ahead.encoding.is_utf8() {
            return Ok(false);
        }

        let declared = match bind.statement.as_str() {
            "" => self.unnamed.as_ref().map(|saved| (&saved.oids, &saved.text)),
            name => self.declared.get(name).map(|(oids, text)| (oids, text)),
        };
        let formats = resolve_formats(&bind.formats, bind.parameters.len());
        let (Some((oids, text)), Some(is_described), Ok(Some(is_binary))) =
            (declared, ahead.execution_of(bind), formats)
        else {
            return Ok(false);
        };
        let execution = RawExecution {
            name: &bind.statement,
            unnamed: self.unnamed.as_ref().and_then(|saved| saved.prepared.as_ref()),
            parameters: RawParameters { oids, values: &bind.parameters, is_binary: &is_binary },
        };
        let bytes = self.wire.ahead().len() - ahead.rest.len();

        self.recorder.start();
        let buffered = match intake {
            ByteIntake::AtOnce => self.session.dml().buffer_bytes(&execution),
            // Only a wait for a lock needs a timeout and a way to cancel.
            ByteIntake::AfterKeyCheck => {
                let running = self.start(CancellationToken::new());
                self.session.begin_statement(Some(&text.logged));
                let mut dml = self.session.dml();
                let buffered = dml.buffer_keyed_bytes(&execution, running.token());
                running.watch(self.wire, buffered).await.map_err(|error| running.explain(error))?
            }
        };

        let is_done = buffered.map_err(|(number, error)| in_parameter(error.into(), "", number))?;
        if is_done {
            self.session.begin_statement(Some(&text.logged));
            self.recorder.note_changed(1);
            finish_prepared(&mut self.recorder, &self.session, text, (&[], &[]), 1);
            self.wire.consume(bytes);
            self.answer_execution(is_described, 1);
        }
        Ok(is_done)
    }

    /// The batch that begins with this Bind, if there is one.
    pub(super) fn batch_from(&mut self, first: &BindMessage) -> Option<PipelinedBatch> {
        if !self.session.dml().joins_executions() {
            return None;
        }
        self.batch_max = self.batch_max.saturating_add(1);
        // A client that awaits each answer sends no batches, and its parameters need not be read twice.
        let mut next = RequestLookahead { rest: self.wire.ahead(), encoding: self.wire.encoding() };
        next.execution_of(first).filter(|_| matches!(next.next(), Some(FrontendMessage::Bind(_))))?;
        let saved = self.find(&first.statement).ok()?;
        saved.prepared.as_ref().filter(|prepared| prepared.is_batchable())?;
        let mut ahead = RequestLookahead { rest: self.wire.ahead(), encoding: self.wire.encoding() };
        let (mut later, mut is_described) = (Vec::new(), vec![ahead.execution_of(first)?]);
        let mut ends = vec![self.wire.ahead().len() - ahead.rest.len()];
        while is_described.len() < self.batch_max
            && let Some(FrontendMessage::Bind(bind)) = ahead.next()
            && bind.statement == first.statement
            && let Some(has_describe) = ahead.execution_of(&bind)
        {
            later.push(bind);
            is_described.push(has_describe);
            ends.push(self.wire.ahead().len() - ahead.rest.len());
        }
        let binds: Vec<&BindMessage> = std::iter::once(first).chain(&later).collect();
        let values = if let Some(columns) = self.columns_of(&saved, &binds) {
            BatchValues::Columns(columns)
        } else {
            // The batch ends before a parameter that cannot be read.
            let read: Vec<_> = binds.iter().map_while(|bind| self.read_parameters(&saved, bind).ok()).collect();
            is_described.truncate(read.len());
            BatchValues::Parameters(read.into_iter().flatten().collect())
        };
        let count = is_described.len();
        (count >= EXECUTIONS_MIN).then(|| PipelinedBatch { saved, values, is_described, bytes: ends[count - 1] })
    }

    /// The parameters as columns; `None` if an execution needs the general way.
    fn columns_of(&mut self, saved: &SavedStatement, binds: &[&BindMessage]) -> Option<Vec<ArrayRef>> {
        let first = binds
            .first()
            .filter(|first| self.wire.encoding().is_utf8() && saved.oids.len() <= first.parameters.len())?;
        let is_binary = resolve_formats(&first.formats, first.parameters.len()).ok()??;
        let alike = binds.iter().filter(|bind| bind.formats == first.formats);
        let executions: Vec<_> = alike
            .map(|bind| RawParameters { oids: &saved.oids, values: &bind.parameters, is_binary: &is_binary })
            .collect();
        let prepared = saved.prepared.as_ref().filter(|_| executions.len() == binds.len())?;
        self.session.dml().decode_executions(prepared, &executions)
    }

    /// Executes and answers a batch. Returns false if nothing was done.
    pub(super) async fn execute_batch(&mut self, batch: &PipelinedBatch) -> Result<bool, RequestFailure> {
        let Some(prepared) = &batch.saved.prepared else { return Ok(false) };
        let running = self.start(CancellationToken::new());
        self.session.begin_statement(Some(&batch.saved.text.logged));
        self.recorder.start();
        let counts =
            running.watch(self.wire, self.session.dml().execute_batch(prepared, &batch.values, running.token())).await;
        let Some(counts) = counts.map_err(|error| running.explain(error))? else {
            // Smaller batches close in on a rejected row, and fit between two upserts of one key.
            self.batch_max = batch.is_described.len() / 4;
            return Ok(false);
        };
        self.batch_max = self.batch_max.max(counts.len() * 3 / 2);
        self.recorder.note_changed(counts.iter().sum::<usize>() as u64);
        let values = match &batch.values {
            BatchValues::Parameters(all) => (&prepared.parameters[..], &all[..]),
            BatchValues::Columns(_) => (&[][..], &[][..]),
        };
        finish_prepared(&mut self.recorder, &self.session, &batch.saved.text, values, counts.len() as u64);
        self.wire.consume(batch.bytes);
        self.send_notices();
        for (rows, is_described) in counts.into_iter().zip(&batch.is_described) {
            self.answer_execution(*is_described, rows as u64);
        }
        self.wire.flush_if_large().await?;
        Ok(true)
    }

    fn answer_execution(&mut self, is_described: bool, rows: u64) {
        self.portals.remove("");
        self.front_end.counters.statements.add(1);
        backend::bind_complete(self.wire.output());
        if is_described {
            backend::no_data(self.wire.output());
        }
        backend::command_complete(self.wire.output(), &RowCommand::Insert.with_count(rows));
    }
}

impl RequestLookahead<'_> {
    /// Reads the Execute behind a Bind of the unnamed portal. Returns whether a Describe stands between them.
    fn execution_of(&mut self, bind: &BindMessage) -> Option<bool> {
        let next = self.next()?;
        let is_described = next == FrontendMessage::Describe(DescribeTarget::Portal(String::new()));
        let next = if is_described { self.next()? } else { next };
        matches!(next, FrontendMessage::Execute { portal, .. } if portal.is_empty() && bind.portal.is_empty())
            .then_some(is_described)
    }
}

impl Iterator for RequestLookahead<'_> {
    type Item = FrontendMessage;

    fn next(&mut self) -> Option<FrontendMessage> {
        let head = PgMessageHeader::peek(self.rest).ok()??;
        let body = Bytes::copy_from_slice(&self.rest.split_off(..head.message_bytes())?[HEAD_BYTES..]);
        MessageFrame { kind: head.kind, body, rejection: None, reservation: MessageReservation::default() }
            .request(self.encoding)
            .ok()
    }
}
