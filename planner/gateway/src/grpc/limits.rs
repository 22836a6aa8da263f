//! Reserves memory for each gRPC message of a request before tonic buffers it.

use std::sync::Arc;

use axum::body::Body;
use futures::stream;
use tonic::Status;

use super::status::status_of;
use crate::call::AuthenticatedCaller;

/// A flag for compression and a big-endian length precede each message.
const PREFIX_BYTES: usize = 5;

/// The body of a request within the caller's limits. A cancelled request ends with an error here. tonic would report
/// a normal end, and half of a bulk ingest would be committed.
pub fn limited(body: Body, caller: Arc<AuthenticatedCaller>) -> Body {
    let start = (body.into_data_stream(), Framing::default(), caller);
    Body::from_stream(stream::try_unfold(start, |(mut body, mut framing, caller)| async move {
        let Some(bytes) = caller.receive(&mut body).await.map_err(status_of)? else { return Ok::<_, Status>(None) };
        caller.reserve(framing.advance(&bytes)).await.map_err(status_of)?;
        Ok(Some((bytes, (body, framing, caller))))
    }))
}

/// The position within a stream of messages.
#[derive(Default)]
struct Framing {
    prefix: Vec<u8>,
    /// Bytes of the current message that are still to come.
    missing: usize,
}

impl Framing {
    /// Returns the greatest length that these bytes announce.
    fn advance(&mut self, mut bytes: &[u8]) -> usize {
        let mut longest = 0;
        loop {
            let skipped = self.missing.min(bytes.len());
            self.missing -= skipped;
            let Some((byte, rest)) = bytes[skipped..].split_first() else { return longest };
            bytes = rest;
            self.prefix.push(*byte);
            if self.prefix.len() == PREFIX_BYTES {
                self.missing = self.prefix.drain(..).skip(1).fold(0, |length, byte| length << 8 | usize::from(byte));
                longest = longest.max(self.missing);
            }
        }
    }
}
