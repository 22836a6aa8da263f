//! The meta group: access nodes that keep one catalog by Raft, place new chunks, and give out timestamps.
//!
//! A command becomes an entry of the log ([`log`], on disk). The members agree on the entry ([`raft`], the only module
//! that knows openraft). Then it changes the [`catalog`] in the same way on every member. The leader also gives out
//! timestamps ([`oracle`]), judges which nodes are alive, and adds members to the group ([`leader`]). [`service`]
//! offers all this over gRPC; [`member`] starts and stops it over one directory. [`slowness`] judges whether a data
//! node is slow.
//!
//! Modules in order; each uses only those above it.

pub mod failover;
pub mod placement;
pub mod slowness;

pub mod catalog;
pub mod log;

pub mod error;
pub mod identity;
pub mod raft;

pub mod oracle;

pub mod leader;

pub mod service;

pub mod member;

#[doc(hidden)]
pub mod arbitrary;

pub use error::MetaError;
pub use member::{BootstrapMode, MemberOptions, MetaMember};
pub use raft::RaftIntervals;
