//! Seeded simulations. Time, scheduling and faults all come from one seed, so the same seed gives the same run.
//!
//! `cluster` simulates gateways, data nodes and the meta group around the product's protocol cores.
//!
//! `engine` simulates a whole shard with its real log, flushes, compaction and compression. Its disk tears, loses and
//! misdirects writes, lets bits rot, and crashes at any operation. `ledger` is its clients' knowledge of their rows.
//!
//! `model` runs two whole shards as replicas, with updates, deletes and purges, beside a model that counts rows. It
//! also takes backups of them, and restores each one.
//!
//! `oracle` lets callers confirm changing leaders, and `blind_writes` binds inserts with views that lag.
//!
//! `timelines` starts old copies and clones of a cluster on its store. `row_locks` sets the lock table against
//! PostgreSQL's conflicts, during an upgrade. `slowness` lets the judge of slow nodes watch clusters with and without
//! one. `rounds` lets writers share commits beside slow chunks and bad rows, and `waves` lets their gateways share
//! syncs. `slots` changes a table's slots in the real catalog, beside writers.
//!
//! `following` has statements meet changed rows, and `claims` has a large request for locks wait among small ones.

pub mod cluster;
pub mod ledger;
pub mod seeds;

pub mod blind_writes;
pub mod claims;
pub mod engine;
pub mod following;
pub mod model;
pub mod rounds;
pub mod oracle;
pub mod row_locks;
pub mod slots;
pub mod slowness;
pub mod steps;
pub mod timelines;
pub mod waves;
