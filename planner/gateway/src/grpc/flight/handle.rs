//! Handles of prepared statements and tickets. A handle holds the statement itself, so every access node can run it.
//! It grants nothing: the statement runs as whoever presents it.

use bytes::Bytes;
use meridian_planner_base::error::SqlError;
use meridian_proto::sqlstate::PROTOCOL_VIOLATION;
use prost::Message;

use crate::call::statements::CallScript;
use crate::ipc::decode_stream;

#[derive(Clone, PartialEq, Message)]
pub struct StatementHandle {
    #[prost(string, tag = "1")]
    pub sql: String,
    /// The bound parameters as an Arrow IPC stream.
    #[prost(bytes = "bytes", tag = "2")]
    pub parameters: Bytes,
    /// A ticket's random number, by which its query is cancelled.
    #[prost(fixed64, tag = "3")]
    pub query: u64,
}

impl StatementHandle {
    pub fn new(sql: String) -> Self {
        Self { sql, ..Self::default() }
    }

    pub fn into_script(self) -> Result<CallScript, SqlError> {
        Ok(CallScript { sql: self.sql, parameters: decode_stream(self.parameters)? })
    }
}

pub fn encode(message: &impl Message) -> Bytes {
    message.encode_to_vec().into()
}

pub fn decode<M: Message + Default>(bytes: &Bytes) -> Result<M, SqlError> {
    M::decode(bytes.clone())
        .map_err(|error| SqlError::new(PROTOCOL_VIOLATION, format!("invalid Flight SQL message: {error}")))
}
