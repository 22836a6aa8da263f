//! Measures Meridian, and any other server with the PostgreSQL protocol, with the same workload.
//!
//! `tsbs` generates the rows, `ingest` loads them, `compress` compresses them, and `queries` reads them. `mixed` loads
//! and reads at the same time. `planning` measures the phases of a small statement, and `process` an idle node.
//! `drivers` has the messages of drivers, and `changes` measures single rows, DELETE and a long COPY.
//! `contention` measures a large UPDATE beside small ones.
//! `engine` measures the storage engine alone. `report` prints the results, and `digest` compares answers.
//! `sdk` loads and reads over gRPC, and `points` loads over HTTP. `catalog` measures the catalog of a large cluster,
//! and `large_cluster` the planner and placement on it.
//! `hypertables` measures retention, continuous aggregates and gap filling. `backup` measures backups and restores,
//! and `archive` the steps after them.
//! `keys` measures single rows by key, and runs pgbench. `growth` measures the planning of long and deep expressions.
//! `scale` measures the costs that must not grow with slots, chunks or tables, and `tier` the scans of tiered chunks.
//! `repair` runs many data nodes, and loses one.

pub mod error;
pub mod digest;
pub mod report;
pub mod tsbs;

pub mod reader;
pub mod drivers;
pub mod ingest;
pub mod compress;
pub mod changes;
pub mod contention;
pub mod hypertables;
pub mod keys;
pub mod mixed;
pub mod planning;
pub mod growth;
pub mod process;
pub mod backup;
pub mod archive;
pub mod repair;
pub mod scale;
pub mod tier;
pub mod queries;
pub mod sdk;
pub mod points;

#[cfg(feature = "catalog")]
pub mod catalog;
#[cfg(feature = "catalog")]
pub mod large_cluster;
#[cfg(feature = "engine")]
pub mod engine;
