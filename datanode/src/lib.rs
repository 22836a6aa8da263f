//! A data node.
//!
//! [`DataNode`] locks its directory (`identity`), starts a shard per core (`bridge`) and announces its new incarnation
//! to meta. Then its `service` answers requests. It parses a request and waits for the catalog version under which the
//! request was made. It promotes a replica on the chunk's first use (`replica_roles`), and passes the work to the
//! chunk's shard. Reads run a fragment there (`scan`); maintenance rewrites whole chunks (`maintenance`). A chunk is
//! sealed before the catalog removes it (`seal`). A dropped chunk reports its commit records before its files are
//! deleted (`retire`). Transactions that gateways leave open are ended (`renewals`, `intent_resolver`); until then they
//! may hold `locks`. `orders` sends heartbeats to meta's leader and deletes chunks that the catalog no longer lists. An
//! UPDATE or DELETE is a scan whose rows stay here (`changes`), as `pending_rows` that the gateway locks and writes.
//! Recent `successions` of rows let `successor_searches` find the new versions of rows that have no key.
//! `replication` connects the replicas of a chunk on different nodes. The `watchdog` notices a hung shard or disk.
//! Shards read old chunks from the `tier`; `tiering` moves them there, and deletes the objects that nobody needs.
//! Before an orderly stop, the `handover` gives the chunks to their in-sync replicas. Shards learn of the tables' keys
//! from `indexes`. They check keys in a write (`key_checks`) or after a request for locks (`key_searches`). Tables
//! without series columns get some by `series_proposals`. All of them see the catalog through `lineage`, which rejects
//! one that is older than the directory has `seen`. It also keeps the `stored_view`, from which a `recovery` makes the
//! catalog again when the meta group is lost. Heartbeats carry the times of the `pace_meter`, and the chunks that are
//! `held_up` by a slow node. A fragment's scans on several shards share a call (`shared_scans`).
//!
//! Modules in order; each uses only those above it.

pub mod bridge;
mod watchdog;
mod locks;
mod lock_queue;
mod lock_drain;
mod successions;
mod own_rows;
mod request;
mod gates;
mod readers;
pub mod identity;
mod seen;
mod stored_view;
mod recovery;
mod lineage;
mod write_clock;
mod replica_roles;
mod indexes;
mod series_proposals;
mod floor;
mod disk_figures;

mod tier;

mod replication;
mod renewals;
mod statement_error;
mod read_locks;
mod vectors;
mod scan_threads;
mod scan;
mod seal;
mod maintenance;
mod pending_rows;
mod usage;
mod key_checks;
mod append_pacer;
mod service;
mod outcomes;
mod endable;
mod reads;
mod changes;
mod key_searches;
mod successor_searches;
mod lock_calls;
mod replay_purges;
mod writes;
mod resolves;
mod taken_keys;
mod invalidations;
mod tiering;

mod chunk_backups;
mod shared_scans;
mod grpc;
mod retire;
mod pace_meter;
mod held_up;
mod orders;
mod handover;
mod node;
mod set_aside;
mod intent_resolver;

pub use meridian_engine::pace::event_loop::LoopChoice;
pub use meridian_engine::pace::probe::probe_io_uring;
pub use node::{DataNode, DataNodeError, DataNodeOptions, SCAN_BYTES_MAX_DEFAULT};
pub use orders::HEARTBEAT;
pub use recovery::RecoveryService;
pub use replication::ReplicationOptions;
pub use tier::TierOptions;
