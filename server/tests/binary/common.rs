//! Starting nodes and clusters of the real binary, and talking to them.

mod certs;
mod cluster;
mod command;
mod documents;
mod http_sender;
mod load;
mod node;
mod ports;
mod memory_store;
mod postgres;
mod proxy;
mod raw_client;
mod relay;
mod s3;
mod small_disk;
mod sql;
mod session_pair;
mod rehearsal;
mod script;

pub use certs::{TestCerts, assert_rejected, log_in};
pub use cluster::ServerCluster;
pub use command::{ProgramOutput, binary, meridian, run, signal_at_end, signal_child};
pub use documents::{assert_generated, documents, read_document, repository};
pub use http_sender::HttpSender;
pub use load::{BackgroundLoad, LoadOutcome, check_rows};
pub use memory_store::MemoryStore;
pub use node::{LOG_DATA_STEPS, NodeSpec, ServerNode, changes, snapshot};
pub use ports::ReservedPort;
pub use postgres::{PostgresServer, postgres_program, unprivileged};
pub use proxy::TcpProxy;
pub use raw_client::{RawClient, StalledReader};
pub use rehearsal::{ask_three_times, rows_three_times};
pub use relay::{HopCount, LockstepRelay};
pub use s3::{HttpFault, HttpRequest, S3Server};
pub use script::{AnswerOracle, WriteMode, record_script, run_script, run_writes_together, statements_of};
pub use session_pair::{SessionPair, SqlAnswer, answer};
pub use small_disk::SmallDisk;
pub use sql::{SqlClient, error_of, sqlstate_of};

use std::time::{Duration, Instant};

/// Longest wait for anything that should come about by itself. It only ends a test that would hang.
pub const PATIENCE: Duration = Duration::from_secs(90);

pub async fn until(what: &str, condition: impl Fn() -> bool) {
    let deadline = Instant::now() + PATIENCE;
    while !condition() {
        assert!(Instant::now() < deadline, "not in time: {what}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}
