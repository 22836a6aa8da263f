//! Errors for which a member cannot start or continue. They are written for the operator, since the process ends with
//! them.

use std::io;
use std::path::PathBuf;

use meridian_proto::Rejection;

use crate::log::LogError;

/// Advice for a directory that has lost files.
const REMEDY: &str = "; if other access nodes run, drop this one with `meridian node remove`, empty its directory and \
                      start it again with --join; an older copy of it does not help, since data nodes reject its \
                      catalog";

#[derive(Debug, thiserror::Error)]
pub enum MetaError {
    #[error("{}{}", .0, remedy_of(.0))]
    Log(#[from] LogError),
    #[error("could not {what} {}: {source}", path.display())]
    Io { what: &'static str, path: PathBuf, source: io::Error },
    #[error("{} is in use by another process", .0.display())]
    InUse(PathBuf),
    /// A file that must exist is missing.
    #[error("the file \"{name}\" in {} was lost{REMEDY}", directory.display())]
    Lost { name: &'static str, directory: PathBuf },
    /// The directory belongs to another cluster or node.
    #[error("{0}")]
    Identity(String),
    /// The cluster rejects this node.
    #[error("the cluster rejected this node: {0}")]
    Rejected(Rejection),
    /// The node was removed from the cluster, or another process has replaced this one.
    #[error("{0}")]
    Expelled(String),
    /// The error with which a running member ended.
    #[error("this access node cannot continue: {0}")]
    Failed(String),
    /// Raft has stopped, mostly because its files cannot be written.
    #[error("the meta group stopped on this node: {0}")]
    Stopped(String),
}

fn remedy_of(error: &LogError) -> &'static str {
    if matches!(error, LogError::Damaged { .. }) { REMEDY } else { "" }
}
