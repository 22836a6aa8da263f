//! How to reach a Meridian cluster from Rust.
//!
//! The hidden feature `cluster` has what nodes need to reach one another: channels, the meta group's client, every
//! node's view of the catalog, the calls of the data path, and the transaction coordinator.

#[cfg(feature = "cluster")]
#[doc(hidden)]
pub mod cluster;
