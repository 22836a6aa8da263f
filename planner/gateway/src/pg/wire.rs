//! A client's socket with its input and output buffers. Data is received and sent in large pieces. Every wait can be
//! dropped and repeated without a loss, so that the client can be watched while a statement runs.

use std::future;
use std::io;
use std::mem;
use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use meridian_pgtypes::TextEncoding;
use meridian_planner_base::error::SqlError;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::time::timeout;

use super::budget::{MessageBudget, MessageReservation, SHARE_BYTES, STALL_MAX};
use super::failure::{ConnectionEnd, violation};
use super::frontend::{HEAD_BYTES, MessageFrame, PgMessageHeader};
use super::recode::recode;
use super::tls::{HANDSHAKE, ServerCertificate, TlsSession};
use crate::counters::GatewayCounters;

/// Maximum size of a read.
const READ_BYTES: usize = 64 << 10;
/// Maximum size of a read for COPY data. 70 MB/s of CSV are 280 such reads per second.
pub const COPY_READ_BYTES: usize = 256 << 10;
/// Initial size of the input buffer. Most connections never need more for their requests.
const IDLE_BYTES: usize = 8 << 10;
/// Size of the output at which it is sent before more is created. So a slow client slows its statement down. A long
/// result begins with the minimum, so that its first rows arrive soon, and doubles it up to the maximum. With 64 KiB
/// throughout, client and statement wake each other so often that 9 MB take a seventh longer.
const OUTPUT_BYTES_MIN: usize = 64 << 10;
const OUTPUT_BYTES_MAX: usize = 1 << 20;
/// Maximum size of requests that are read while a statement runs. Further ones wait in the kernel.
const READ_AHEAD_BYTES_MAX: usize = SHARE_BYTES;

pub struct ClientSocket {
    reader: OwnedReadHalf,
    writer: OwnedWriteHalf,
    /// Set once the client has asked for TLS.
    tls: Option<TlsSession>,
    input: BytesMut,
    output: BytesMut,
    /// Size of the output at which it is sent.
    output_enough: usize,
    /// Encoding of the client. The first `encoded` bytes of the output are already converted to it.
    encoding: TextEncoding,
    encoded: usize,
    /// Number of bytes of the current message that are still to be consumed piece by piece. This applies to CopyData
    /// and to skipped messages.
    rest: usize,
    budget: Arc<MessageBudget>,
    /// Memory that the incoming message has taken from the budget.
    reservation: MessageReservation,
    /// Whether the client has closed its side, or the socket has failed.
    closed: bool,
    counters: Arc<GatewayCounters>,
}

/// The result of [`ClientSocket::take_copy`].
#[derive(Debug, PartialEq, Eq)]
pub enum CopyStep {
    /// The block is full.
    Full,
    /// All received data is consumed.
    Empty,
    /// The client has sent CopyDone.
    Done,
    /// The client has sent CopyFail, with this reason.
    Failed(String),
}

impl ClientSocket {
    pub fn new(stream: TcpStream, counters: Arc<GatewayCounters>, budget: Arc<MessageBudget>) -> Self {
        let (reader, writer) = stream.into_split();
        Self {
            reader,
            writer,
            tls: None,
            input: BytesMut::with_capacity(IDLE_BYTES),
            output: BytesMut::with_capacity(IDLE_BYTES),
            output_enough: OUTPUT_BYTES_MIN,
            encoding: TextEncoding::Utf8,
            encoded: 0,
            rest: 0,
            budget,
            reservation: MessageReservation::default(),
            closed: false,
            counters,
        }
    }

    /// The output buffer, to which messages are appended. [`Self::flush`] sends them.
    pub fn output(&mut self) -> &mut BytesMut {
        &mut self.output
    }

    /// The character encoding of the client's strings.
    pub fn encoding(&self) -> TextEncoding {
        self.encoding
    }

    /// Changes the encoding for all later messages.
    pub fn set_encoding(&mut self, encoding: TextEncoding) {
        self.encode_output();
        self.encoding = encoding;
    }

    fn encode_output(&mut self) {
        recode(&mut self.output, self.encoded, self.encoding);
        self.encoded = self.output.len();
    }

    pub fn socket(&self) -> &TcpStream {
        self.reader.as_ref()
    }

    pub fn is_closed(&self) -> bool {
        self.closed
    }

    /// The next message. CopyData is skipped, since outside of COPY it belongs to a COPY that failed earlier on our
    /// side. The output is sent before waiting. Fails with `Closed` at the end of the stream.
    pub async fn next_frame(&mut self) -> Result<MessageFrame, ConnectionEnd> {
        loop {
            self.skip_rest();
            // If a part of a message is left to skip, the input is empty here.
            match PgMessageHeader::peek(&self.input).map_err(ConnectionEnd::Fatal)? {
                Some(head) if head.kind == b'd' => self.skip_message(head),
                Some(head) if self.input.len() >= head.message_bytes() => return Ok(self.cut(head)),
                Some(head) => {
                    if let Some(rejection) = self.fill_message(head).await? {
                        return Ok(self.reject(head, rejection));
                    }
                }
                None => {
                    self.flush().await?;
                    self.release_memory();
                    self.fill_or_close(IDLE_BYTES).await?;
                }
            }
        }
    }

    /// Reads more of an incomplete message. Returns an error for the client if there is no memory for it.
    async fn fill_message(&mut self, head: PgMessageHeader) -> Result<Option<SqlError>, ConnectionEnd> {
        self.flush().await?;
        if let Err(rejection) = self.hold(head).await {
            return Ok(Some(rejection));
        }
        let length_next = head.message_bytes().min(self.input.len() + READ_BYTES);
        loop {
            match timeout(STALL_MAX, self.fill_upto(length_next)).await {
                Ok(filled) => return filled.map(|()| None),
                Err(_) if !self.reservation.is_empty() && self.budget.is_awaited() => {
                    return Ok(Some(self.budget.exhausted()));
                }
                Err(_) => {}
            }
        }
    }

    /// Takes memory for a message when more of it has arrived than the connection's share. An announced length alone
    /// takes nothing. The memory is taken at once for the whole message: messages with a part each could wait for one
    /// another forever.
    async fn hold(&mut self, head: PgMessageHeader) -> Result<(), SqlError> {
        self.budget.check(head.message_bytes())?;
        if self.input.len() < SHARE_BYTES {
            return Ok(());
        }
        self.budget.cover(&mut self.reservation, head.message_bytes() - SHARE_BYTES).await?;
        // Reserved at once. Otherwise the buffer would be copied and doubled repeatedly while it grows.
        self.input.reserve(head.message_bytes() - self.input.len() + READ_BYTES);
        Ok(())
    }

    async fn fill_upto(&mut self, length: usize) -> Result<(), ConnectionEnd> {
        while self.input.len() < length {
            self.fill_or_close(READ_BYTES).await?;
        }
        Ok(())
    }

    /// Whether the next message has arrived and is a Sync.
    pub fn next_is_sync(&self) -> bool {
        self.rest == 0 && self.input.first() == Some(&b'S')
    }

    /// The received bytes from the start of the next message on.
    pub fn ahead(&self) -> &[u8] {
        if self.rest == 0 { &self.input } else { &[] }
    }

    /// Consumes whole messages that were read from [`Self::ahead`].
    pub fn consume(&mut self, bytes: usize) {
        self.input.advance(bytes);
    }

    /// Reads `count` bytes during the start-up, whose packets have no kind.
    pub async fn take_exact(&mut self, count: usize) -> Result<Bytes, ConnectionEnd> {
        while self.input.len() < count {
            self.flush().await?;
            self.fill_or_close(IDLE_BYTES).await?;
        }
        Ok(self.input.split_to(count).freeze())
    }

    /// Whether there is received data that was not consumed.
    pub fn has_input(&self) -> bool {
        !self.input.is_empty()
    }

    fn cut(&mut self, head: PgMessageHeader) -> MessageFrame {
        let mut message = self.input.split_to(head.message_bytes());
        message.advance(HEAD_BYTES);
        MessageFrame {
            kind: head.kind,
            body: message.freeze(),
            rejection: None,
            reservation: mem::take(&mut self.reservation),
        }
    }

    /// Skips a message for which there is no memory. Its remaining bytes are discarded as they arrive.
    fn reject(&mut self, head: PgMessageHeader, rejection: SqlError) -> MessageFrame {
        self.skip_message(head);
        self.skip_rest();
        self.reservation = MessageReservation::default();
        MessageFrame {
            kind: head.kind,
            body: Bytes::new(),
            rejection: Some(rejection),
            reservation: MessageReservation::default(),
        }
    }

    fn skip_message(&mut self, head: PgMessageHeader) {
        self.input.advance(HEAD_BYTES);
        self.rest = head.body_bytes;
    }

    fn skip_rest(&mut self) {
        let skipped = self.rest.min(self.input.len());
        self.input.advance(skipped);
        self.rest -= skipped;
    }

    /// Moves received COPY data to `block`, until that has `block_bytes_max` bytes. Skips other messages that clients
    /// may send during a COPY. Fails for all others.
    pub fn take_copy(&mut self, block: &mut BytesMut, block_bytes_max: usize) -> Result<CopyStep, ConnectionEnd> {
        loop {
            let room = block_bytes_max.saturating_sub(block.len());
            let taken = self.rest.min(self.input.len()).min(room);
            block.extend_from_slice(&self.input[..taken]);
            self.input.advance(taken);
            self.rest -= taken;
            if self.rest > 0 {
                return Ok(if self.input.is_empty() { CopyStep::Empty } else { CopyStep::Full });
            }
            let Some(head) = self.copy_head()? else { return Ok(CopyStep::Empty) };
            if head.kind == b'd' {
                self.skip_message(head);
                continue;
            }
            if self.input.len() < head.message_bytes() {
                return Ok(CopyStep::Empty);
            }
            let frame = self.cut(head);
            match head.kind {
                b'c' => return Ok(CopyStep::Done),
                b'f' => return Ok(CopyStep::Failed(frame.copy_fail_reason().map_err(ConnectionEnd::Fatal)?)),
                // Flush and Sync are ignored: libpq sends its Sync before it knows that the statement is a COPY.
                _ => {}
            }
        }
    }

    /// The head of the next message, which must be of a kind that is allowed during a COPY.
    fn copy_head(&self) -> Result<Option<PgMessageHeader>, ConnectionEnd> {
        if let Some(&kind) = self.input.first()
            && !matches!(kind, b'd' | b'c' | b'f' | b'H' | b'S')
        {
            let message = format!("unexpected message type 0x{kind:02X} during COPY from stdin");
            return Err(ConnectionEnd::Fatal(violation(message)));
        }
        PgMessageHeader::peek(&self.input).map_err(ConnectionEnd::Fatal)
    }

    /// Reads the available data, at least one byte. Fails with `Closed` at the end of the stream.
    pub async fn fill_or_close(&mut self, bytes_max: usize) -> Result<(), ConnectionEnd> {
        if self.closed || self.fill(bytes_max).await? == 0 {
            self.closed = true;
            return Err(ConnectionEnd::Closed);
        }
        Ok(())
    }

    async fn fill(&mut self, bytes_max: usize) -> io::Result<usize> {
        if self.tls.is_some() {
            return self.fill_encrypted(bytes_max).await;
        }
        self.reader.readable().await?;
        self.input.reserve(bytes_max);
        // Unlike `try_read_buf`, this takes a short read for an empty socket, which saves a system call per request.
        let count = self.reader.read_buf(&mut (&mut self.input).limit(bytes_max)).await?;
        self.counters.bytes_received.add(count as u64);
        Ok(count)
    }

    async fn fill_encrypted(&mut self, bytes_max: usize) -> io::Result<usize> {
        loop {
            let Some(tls) = &mut self.tls else { return Ok(0) };
            self.input.reserve(bytes_max);
            if let Some(count) = tls.take(&mut self.input, bytes_max)? {
                self.counters.bytes_received.add(count as u64);
                return Ok(count);
            }
            // Parts of the handshake.
            self.send_encrypted().await?;
            self.reader.readable().await?;
            let Some(tls) = &mut self.tls else { return Ok(0) };
            match tls.read(self.reader.as_ref()) {
                Ok(_) => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Err(error) => return Err(error),
            }
        }
    }

    async fn send_encrypted(&mut self) -> io::Result<()> {
        while let Some(tls) = self.tls.as_mut().filter(|tls| tls.wants_write()) {
            self.writer.writable().await?;
            match tls.write(self.writer.as_ref()) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(_) => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Speaks TLS from the next byte on.
    pub fn encrypt(&mut self, identity: &ServerCertificate) -> io::Result<()> {
        self.tls = Some(TlsSession::new(identity)?);
        Ok(())
    }

    /// The connection's TLS, if it is encrypted.
    pub fn tls(&self) -> Option<&TlsSession> {
        self.tls.as_ref()
    }

    /// Whether the client begins with TLS itself instead of a request for it.
    pub async fn begins_encrypted(&mut self) -> Result<bool, ConnectionEnd> {
        self.reader.readable().await?;
        let mut first = [0];
        Ok(matches!(self.reader.peek(&mut first).await, Ok(1)) && first[0] == HANDSHAKE)
    }

    /// Returns when the client disconnects. Until then it reads the client's next requests, up to a limit.
    pub async fn watch(&mut self) {
        while !self.closed {
            if self.input.len() >= READ_AHEAD_BYTES_MAX {
                return future::pending().await;
            }
            if !matches!(self.fill(IDLE_BYTES).await, Ok(count) if count > 0) {
                self.closed = true;
            }
        }
    }

    /// Sends the output if it is large. To be called after each part of a long result.
    pub async fn flush_if_large(&mut self) -> io::Result<()> {
        if self.output.len() < self.output_enough {
            return Ok(());
        }
        self.flush().await?;
        self.output_enough = (2 * self.output_enough).min(OUTPUT_BYTES_MAX);
        Ok(())
    }

    /// Sends the whole output.
    pub async fn flush(&mut self) -> io::Result<()> {
        self.encode_output();
        if self.tls.is_some() {
            return self.flush_encrypted().await;
        }
        while !self.output.is_empty() {
            self.writer.writable().await?;
            match self.writer.try_write(&self.output) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(count) => {
                    self.output.advance(count);
                    self.encoded -= count;
                    self.counters.bytes_sent.add(count as u64);
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    async fn flush_encrypted(&mut self) -> io::Result<()> {
        while let Some(tls) = self.tls.as_mut().filter(|_| !self.output.is_empty()) {
            let count = tls.encrypt(&self.output)?;
            self.output.advance(count);
            self.encoded -= count;
            self.counters.bytes_sent.add(count as u64);
            self.send_encrypted().await?;
        }
        self.send_encrypted().await
    }

    /// Number of bytes that can be added before the output should be sent.
    pub fn output_room(&self) -> usize {
        self.output_enough.saturating_sub(self.output.len())
    }

    /// Closes our side of the connection, and reads until the client closes its own.
    pub async fn finish(&mut self) -> io::Result<()> {
        if let Some(tls) = &mut self.tls {
            tls.close();
            self.send_encrypted().await?;
        }
        self.writer.shutdown().await?;
        while !self.closed {
            self.input.clear();
            self.closed = self.fill(READ_BYTES).await? == 0;
        }
        Ok(())
    }

    /// Frees large buffers of an idle connection. A thousand idle clients must not keep the buffers of their largest
    /// requests.
    fn release_memory(&mut self) {
        self.output_enough = OUTPUT_BYTES_MIN;
        for buffer in [&mut self.input, &mut self.output] {
            if buffer.is_empty() && buffer.capacity() > IDLE_BYTES {
                *buffer = BytesMut::new();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use tokio::net::TcpListener;

    use super::*;

    /// A wire, and the client's end of its connection.
    async fn pair() -> (ClientSocket, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (server, _) = listener.accept().await.unwrap();
        (ClientSocket::new(server, Arc::default(), Arc::new(MessageBudget::new(BUDGET_BYTES))), client)
    }

    const BUDGET_BYTES: usize = 1 << 20;

    fn message(kind: u8, body: &[u8]) -> Vec<u8> {
        let mut bytes = vec![kind];
        bytes.put_u32(u32::try_from(body.len() + 4).unwrap());
        bytes.extend_from_slice(body);
        bytes
    }

    #[tokio::test]
    async fn a_long_answer_is_sent_in_ever_larger_pieces() {
        let (mut wire, mut client) = pair().await;
        let reader = tokio::spawn(async move {
            let mut all = Vec::new();
            client.read_to_end(&mut all).await.unwrap();
            all.len()
        });
        let mut sent = 0;
        for enough in [64, 128, 256, 512, 1024, 1024] {
            assert_eq!(wire.output_room(), enough << 10);
            wire.output().resize((enough << 10) - 1, b'x');
            wire.flush_if_large().await.unwrap();
            assert_eq!(wire.output_room(), 1, "not enough yet");
            wire.output().put_u8(b'x');
            wire.flush_if_large().await.unwrap();
            sent += enough << 10;
        }
        wire.release_memory();
        assert_eq!(wire.output_room(), 64 << 10);
        drop(wire);
        assert_eq!(reader.await.unwrap(), sent);
    }

    #[tokio::test]
    async fn messages_are_cut_wherever_the_bytes_are_split() {
        let (mut wire, mut client) = pair().await;
        let bytes = [message(b'Q', b"SELECT 1\0"), message(b'S', b"")].concat();
        let sender = tokio::spawn(async move {
            for byte in bytes {
                client.write_all(&[byte]).await.unwrap();
                tokio::task::yield_now().await;
            }
            client
        });
        let first = wire.next_frame().await.unwrap();
        assert_eq!((first.kind, &first.body[..]), (b'Q', &b"SELECT 1\0"[..]));
        assert_eq!(wire.next_frame().await.unwrap().kind, b'S');
        drop(sender.await.unwrap());
        assert_matches!(wire.next_frame().await, Err(ConnectionEnd::Closed));
    }

    #[tokio::test]
    async fn stray_copy_data_is_skipped_without_being_held() {
        let (mut wire, mut client) = pair().await;
        let sender = tokio::spawn(async move {
            let data = vec![b'x'; 4 << 20];
            client.write_all(&[message(b'd', &data), message(b'S', b"")].concat()).await.unwrap();
            client
        });
        assert_eq!(wire.next_frame().await.unwrap().kind, b'S');
        assert!(wire.input.capacity() < 1 << 20, "{}", wire.input.capacity());
        drop(sender.await.unwrap());
    }

    #[tokio::test]
    async fn oversized_messages_are_rejected_and_skipped() {
        let (mut wire, mut client) = pair().await;
        let sender = tokio::spawn(async move {
            client.write_all(&message(b'Q', &vec![b'x'; 4 << 20])).await.unwrap();
            client.write_all(&message(b'S', b"")).await.unwrap();
            client
        });
        let rejected = wire.next_frame().await.unwrap();
        assert_eq!(
            (rejected.kind, rejected.request(TextEncoding::Utf8).unwrap_err().sqlstate.as_str()),
            (b'Q', "53200")
        );
        assert_eq!(wire.next_frame().await.unwrap().kind, b'S');
        assert!(wire.input.capacity() < 1 << 20, "{}", wire.input.capacity());
        drop(sender.await.unwrap());
    }

    #[tokio::test]
    async fn long_messages_reserve_memory_until_served() {
        let (mut wire, mut client) = pair().await;
        let sender = tokio::spawn(async move {
            client.write_all(&message(b'Q', &vec![b'x'; BUDGET_BYTES / 2])).await.unwrap();
            client
        });
        let frame = wire.next_frame().await.unwrap();
        let mut other = MessageReservation::default();
        assert!(timeout(STALL_MAX / 100, wire.budget.cover(&mut other, BUDGET_BYTES)).await.is_err());
        drop(frame);
        wire.budget.cover(&mut other, BUDGET_BYTES).await.unwrap();
        drop(sender.await.unwrap());
    }

    #[tokio::test]
    async fn truncated_message_counts_as_disconnect() {
        let (mut wire, mut client) = pair().await;
        client.write_all(b"Q\0\0\0\x20SELECT").await.unwrap();
        drop(client);
        assert_matches!(wire.next_frame().await, Err(ConnectionEnd::Closed));
    }

    #[tokio::test]
    async fn copy_data_of_any_slicing_makes_the_same_block() {
        let (mut wire, mut client) = pair().await;
        let bytes = [
            message(b'S', b""),
            message(b'd', b"1,2\n"),
            message(b'd', b""),
            message(b'd', b"3,"),
            message(b'H', b""),
            message(b'd', b"4\n"),
            message(b'c', b""),
            message(b'S', b""),
        ]
        .concat();
        client.write_all(&bytes).await.unwrap();
        drop(client);
        let mut block = BytesMut::new();
        let mut steps = Vec::new();
        loop {
            match wire.take_copy(&mut block, 7).unwrap() {
                CopyStep::Done => break,
                CopyStep::Full => steps.push(block.split()),
                CopyStep::Empty => wire.fill_or_close(16).await.unwrap(),
                CopyStep::Failed(reason) => panic!("{reason}"),
            }
        }
        steps.push(block);
        assert_eq!(steps.concat(), b"1,2\n3,4\n");
        assert!(steps.iter().all(|block| block.len() <= 7));
        assert!(wire.next_is_sync());
    }

    #[tokio::test]
    async fn a_query_within_copy_ends_the_connection() {
        let (mut wire, mut client) = pair().await;
        client.write_all(&message(b'Q', b"SELECT 1\0")).await.unwrap();
        wire.fill_or_close(16).await.unwrap();
        let Err(ConnectionEnd::Fatal(error)) = wire.take_copy(&mut BytesMut::new(), 64) else { panic!("accepted") };
        assert_eq!(error.message, "unexpected message type 0x51 during COPY from stdin");
    }

    #[tokio::test]
    async fn watch_detects_disconnect_and_keeps_its_input() {
        let (mut wire, mut client) = pair().await;
        client.write_all(&message(b'S', b"")).await.unwrap();
        drop(client);
        wire.watch().await;
        assert!(wire.is_closed());
        assert_eq!(wire.next_frame().await.unwrap().kind, b'S');
        assert_matches!(wire.next_frame().await, Err(ConnectionEnd::Closed));
    }
}
