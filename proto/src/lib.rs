//! Definitions that all parts of Meridian share: ids, objects of the catalog, the slot hash, rejections, the record
//! frame of all logs, and the messages between nodes. The modules of `meridian-types` are re-exported.
//!
//! `schema`, `constraint`, `compression`, `object`, `role`, `database`, `catalog` and `job` are objects of the catalog,
//! and `command` changes these. `start` distinguishes the processes of a node. `slot` places rows, `row_hash`
//! identifies rows, and `key_hash` identifies their keys. `rows` and `frame` are formats for sending and storing bytes.
//! `rejection` is a node's negative answer. `convert` translates to and from `wire`. `scan_requests` go from
//! plans to shards. `timeline_segment` distinguishes the timelines of a catalog. `durations` and `usage` add up
//! what nodes count, and `safety` tells whether a node may be lost. `release` has the cluster version. `uuidv7` reads
//! the times of uuids. `timeline` tells a cluster from the copies of its directories. `missing` has the value of an
//! added column in older rows. `time_cover` sums up the times of changed rows. `series` has the columns by which
//! segments are sorted, and `chosen_slots` the hidden keys. `role_rules` checks roles, and `edit` merges concurrent
//! changes of them. `pace` has the measurements by which a slow node is found.
//!
//! Modules in order; each uses only those above it. `catalog`, `transfer` and `pending_ddl` also export the types of
//! their subjects that `command` needs, which are defined in it or above it.

pub mod ids;
pub mod time_cover;
pub mod rejection;
pub mod release;
pub mod uuidv7;
pub mod rows;
pub mod missing;
pub mod schema;
pub mod compression;
pub mod series;
pub mod constraint;
pub mod continuous;
pub mod object;
pub mod replicas;
pub mod placement;
pub mod role;
pub mod role_rules;
pub mod row_security;
pub mod database;
pub mod edit;
pub mod start;
pub mod table_lock;
pub mod time_index;
mod node;
pub mod job;
pub mod key_hash;
pub mod slot;
pub mod chosen_slots;
mod chunk;
mod table;
mod setting;
mod object_key;
mod transfer_state;
pub mod renumbering;
pub mod command;
pub mod catalog;
pub mod transfer;
pub mod pending_ddl;
pub mod convert;
pub mod timeline;
pub mod archive;
pub mod timeline_segment;
pub mod frame;
pub mod scan_requests;
pub mod labels;
pub mod row_hash;
pub mod durations;
pub mod usage;
pub mod safety;
pub mod pace;

/// Messages between nodes, generated from `proto/`. The service that receives a message converts it at once; all other
/// code uses the types of the other modules.
pub mod wire {
    #![allow(
        clippy::all,
        clippy::allow_attributes_without_reason,
        missing_docs,
        reason = "generated code is not held to our style"
    )]
    tonic::include_proto!("meridian.v1");
}

pub use ids::*;
pub use meridian_types::{
    arrays, bytea, calendar, collation, modifier, nan, numeric, packed, slices, sqlstate, time, types, zone,
};
pub use rejection::Rejection;
pub use time::{TimeRange, TimeUs};
pub use types::SqlType;

/// Version of the messages between nodes. A node rejects any other version. Two releases must run side by side, so
/// messages only grow, and this number stays (R43).
pub const WIRE_VERSION: u32 = 2;
