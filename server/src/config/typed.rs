//! The settings in the form that the node uses, checked as a whole.

use std::path::PathBuf;
use std::time::Duration;

use meridian_datanode::{LoopChoice, ReplicationOptions, TierOptions};
use meridian_store::StoreLocations;

use super::layers::{ConfigOrigin, LayeredConfig};
use super::memory::MemoryKeys;
use super::stores::{locations, tier};
use crate::failure::CommandFailure;

/// The configuration of a process.
#[derive(Clone, Debug)]
pub struct NodeConfig {
    pub role: ProcessRole,
    pub name: String,
    pub zone: String,
    pub data_dir: PathBuf,
    /// Directory with the certificates for mutual TLS.
    pub certs: Option<PathBuf>,
    pub sql_listen: String,
    /// Address for SQL that other nodes are told; `None` for the address to which `sql_listen` was bound.
    pub sql_advertise: Option<String>,
    pub memory: MemoryKeys,
    pub temporary_bytes_max: u64,
    /// Threads for one statement.
    pub sql_threads: usize,
    /// PEM files for TLS; `None` for no TLS.
    pub sql_certificate: Option<PathBuf>,
    pub sql_key: Option<PathBuf>,
    pub sql_client_ca: Option<PathBuf>,
    pub connections_max: usize,
    pub login_timeout: Duration,
    pub logins_per_address: usize,
    /// Rules for who may connect, in the form of `pg_hba.conf`.
    pub access_rules: Option<PathBuf>,
    /// File with the superuser's first password.
    pub password_file: Option<PathBuf>,
    pub cluster_listen: String,
    pub cluster_advertise: Option<String>,
    pub join: Vec<String>,
    pub voters_max: usize,
    pub heartbeat: Duration,
    pub dead_after: Duration,
    pub drain_time: Duration,
    pub repair_after: Duration,
    pub slow_above: Duration,
    pub slow_after: Duration,
    pub snapshot_every_entries: u64,
    /// Address for gRPC and HTTP clients; `None` for a port that the node chooses.
    pub grpc_listen: Option<String>,
    pub admin_listen: String,
    /// Number of shards; 0 for one per core.
    pub shards: u16,
    pub event_loop: LoopChoice,
    pub memory_wait: Duration,
    pub history: Duration,
    pub purge_delay: Duration,
    pub commit_history: Duration,
    pub flush_age: Duration,
    pub wal_file_bytes: usize,
    pub hung_after: Duration,
    pub replication: ReplicationOptions,
    pub locations: StoreLocations,
    pub tier: Option<TierOptions>,
    pub log_format: LogFormat,
    pub log_filter: String,
}

/// Limits for the heartbeat interval. Shorter ones would keep the leader busy. With longer ones, a node's death would
/// be noticed too late.
const HEARTBEAT_MIN: Duration = Duration::from_millis(50);
const HEARTBEAT_MAX: Duration = Duration::from_secs(60);
const DEAD_AFTER_MAX: Duration = Duration::from_secs(3600);
/// The meta group knows no snapshot of an earlier time.
const COMMIT_HISTORY_MAX: Duration = Duration::from_secs(24 * 3600);
/// Limits for the size of a log file. A smaller file would be replaced after every few commits. Of larger ones, not
/// even two would fit into what a restart should read at most (512 MiB), and flushes would never end.
const WAL_FILE_BYTES_MIN: usize = 1 << 20;
const WAL_FILE_BYTES_MAX: usize = 256 << 20;
const BLOCK_BYTES: usize = 4096;
/// Longest name of a node, the same as for PostgreSQL's names.
const NAME_BYTES_MAX: usize = 63;
/// Most connections, as in PostgreSQL. A process number has room for four times as many.
const CONNECTIONS_MAX: usize = 262_143;
/// Least memory of a node. An idle process needs a good part of it.
const NODE_BYTES_MIN: u64 = 64 << 20;
/// Longest wait for memory. Clients and intermediate nodes give up before that.
const MEMORY_WAIT_MAX: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProcessRole {
    All,
    Access,
    Data,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogFormat {
    Pretty,
    Json,
}

impl NodeConfig {
    /// Reads the settings, and checks the rules that concern several keys.
    pub fn from_settings(settings: &LayeredConfig) -> Result<Self, CommandFailure> {
        let config = Self {
            role: ProcessRole::from_name(&settings.text("node.role")),
            name: settings.text("node.name"),
            zone: settings.text("node.zone"),
            data_dir: PathBuf::from(settings.text("node.data_dir")),
            certs: path(settings, "node.certs"),
            sql_listen: settings.text("sql.listen"),
            sql_advertise: Some(settings.text("sql.advertise")).filter(|address| !address.is_empty()),
            memory: MemoryKeys::read(settings),
            temporary_bytes_max: settings.count("sql.temporary_files"),
            sql_threads: match number::<u8>(settings, "sql.threads")? {
                0 => std::thread::available_parallelism().map_or(1, usize::from),
                threads => threads.into(),
            },
            sql_certificate: path(settings, "sql.certificate"),
            sql_key: path(settings, "sql.key"),
            sql_client_ca: path(settings, "sql.client_ca"),
            connections_max: number(settings, "sql.connections")?,
            login_timeout: Duration::from_millis(settings.count("sql.login_timeout")),
            logins_per_address: number(settings, "sql.logins_per_address")?,
            access_rules: path(settings, "sql.access_rules"),
            password_file: path(settings, "sql.password_file"),
            cluster_listen: settings.text("cluster.listen"),
            cluster_advertise: Some(settings.text("cluster.advertise")).filter(|address| !address.is_empty()),
            join: settings.list("cluster.join"),
            voters_max: number(settings, "cluster.voters")?,
            heartbeat: Duration::from_millis(settings.count("cluster.heartbeat")),
            drain_time: Duration::from_millis(settings.count("node.drain_time")),
            dead_after: Duration::from_millis(settings.count("cluster.dead_after")),
            repair_after: Duration::from_millis(settings.count("cluster.repair_after")),
            slow_above: Duration::from_millis(settings.count("cluster.slow_above")),
            slow_after: Duration::from_millis(settings.count("cluster.slow_after")),
            snapshot_every_entries: settings.count("cluster.image_every"),
            grpc_listen: Some(settings.text("grpc.listen")).filter(|address| !address.is_empty()),
            admin_listen: settings.text("admin.listen"),
            shards: number(settings, "data.shards")?,
            event_loop: LoopChoice::from_name(&settings.text("data.event_loop")),
            memory_wait: Duration::from_millis(settings.count("data.memory_wait")),
            history: Duration::from_millis(settings.count("data.history")),
            purge_delay: Duration::from_millis(settings.count("data.purge_delay")),
            commit_history: Duration::from_millis(settings.count("data.commit_history")),
            flush_age: Duration::from_millis(settings.count("data.flush_after")),
            wal_file_bytes: number(settings, "data.wal_file")?,
            hung_after: Duration::from_millis(settings.count("data.hung_after")),
            replication: ReplicationOptions {
                copy_rate: given(settings, "data.copy_rate"),
                scrub_rate: given(settings, "data.scrub_rate"),
                scrub_pause: Duration::from_millis(settings.count("data.scrub_pause")),
            },
            locations: locations(settings)?,
            tier: tier(settings)?,
            log_format: if settings.text("log.format") == "json" { LogFormat::Json } else { LogFormat::Pretty },
            log_filter: settings.text("log.filter"),
        };
        config.validate(settings)?;
        Ok(config)
    }

    fn validate(&self, settings: &LayeredConfig) -> Result<(), CommandFailure> {
        let wrong = |key: &str, reason: &str| Err(settings.reject(key, reason));
        for (key, name) in [("node.name", &self.name), ("node.zone", &self.zone)] {
            if name.len() > NAME_BYTES_MAX || name.chars().any(char::is_control) {
                return wrong(key, &format!("must have at most {NAME_BYTES_MAX} bytes, and no control characters"));
            }
        }
        if self.commit_history > COMMIT_HISTORY_MAX {
            return wrong("data.commit_history", "must be at most 24h");
        }
        if ![1, 3, 5].contains(&self.voters_max) {
            return wrong("cluster.voters", "must be 1, 3 or 5");
        }
        if !(HEARTBEAT_MIN..=HEARTBEAT_MAX).contains(&self.heartbeat) {
            return wrong("cluster.heartbeat", "must be from 50ms to 60s");
        }
        if self.dead_after < self.heartbeat * 2 || self.dead_after > DEAD_AFTER_MAX {
            let heartbeat = self.heartbeat.as_millis();
            let reason =
                format!("must be at least two heartbeats (`cluster.heartbeat` is {heartbeat}ms) and at most 1h");
            return wrong("cluster.dead_after", &reason);
        }
        if (1..NODE_BYTES_MIN).contains(&settings.count("node.memory")) {
            return wrong("node.memory", "must be 0 or at least 64MiB");
        }
        for key in ["sql.message_memory", "data.memtable", "data.scan_memory", "data.rewrite_memory"] {
            if settings.count(key) < 1 << 20 {
                return wrong(key, "must be at least 1MiB");
            }
        }
        for (key, count) in
            [("sql.connections", self.connections_max), ("sql.logins_per_address", self.logins_per_address)]
        {
            if !(1..=CONNECTIONS_MAX).contains(&count) {
                return wrong(key, &format!("must be from 1 to {CONNECTIONS_MAX}"));
            }
        }
        if !(1..=600).contains(&self.login_timeout.as_secs()) {
            return wrong("sql.login_timeout", "must be from 1s to 600s");
        }
        if self.replication.scrub_pause < Duration::from_secs(1) {
            return wrong("data.scrub_pause", "must be at least 1s");
        }
        if self.flush_age < Duration::from_millis(100) {
            return wrong("data.flush_after", "must be at least 100ms");
        }
        if !(10..=1_000_000).contains(&self.snapshot_every_entries) {
            return wrong("cluster.image_every", "must be from 10 to 1000000");
        }
        if self.hung_after < Duration::from_secs(1) {
            return wrong("data.hung_after", "must be at least 1s");
        }
        if self.memory_wait > MEMORY_WAIT_MAX {
            return wrong("data.memory_wait", "must be at most 60s");
        }
        if !(WAL_FILE_BYTES_MIN..=WAL_FILE_BYTES_MAX).contains(&self.wal_file_bytes) {
            return wrong("data.wal_file", "must be from 1MiB to 256MiB");
        }
        if !self.wal_file_bytes.is_multiple_of(BLOCK_BYTES) {
            return wrong("data.wal_file", "must be a multiple of 4KiB: a log is written in blocks");
        }
        for (key, address, advertised) in [
            ("sql.listen", &self.sql_listen, &self.sql_advertise),
            ("cluster.listen", &self.cluster_listen, &self.cluster_advertise),
        ] {
            let any = ["0.0.0.0:", "[::]:"].iter().any(|prefix| address.starts_with(prefix));
            if any && advertised.is_none() && key == "cluster.listen" {
                return wrong(key, "is every address of the machine; say in `cluster.advertise` which one others use");
            }
        }
        if let Err(error) = self.log_filter.parse::<tracing_subscriber::EnvFilter>() {
            return wrong("log.filter", &format!("cannot be read: {error}"));
        }
        Ok(())
    }
}

/// `None` for an empty value.
fn path(settings: &LayeredConfig, key: &str) -> Option<PathBuf> {
    Some(settings.text(key)).filter(|path| !path.is_empty()).map(PathBuf::from)
}

impl ProcessRole {
    fn from_name(name: &str) -> Self {
        match name {
            "access" => Self::Access,
            "data" => Self::Data,
            _ => Self::All,
        }
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::All => "all",
            Self::Access => "access",
            Self::Data => "data",
        }
    }

    pub fn has_access(self) -> bool {
        self != Self::Data
    }

    pub fn has_data(self) -> bool {
        self != Self::Access
    }
}

fn number<T: TryFrom<u64>>(settings: &LayeredConfig, key: &str) -> Result<T, CommandFailure> {
    T::try_from(settings.count(key))
        .map_err(|_| CommandFailure::usage(format!("{}: `{key}` is too large", settings.origin(key))))
}

/// The value of a key whose default follows the machine; `None` unless it is set.
fn given(settings: &LayeredConfig, key: &str) -> Option<u64> {
    (settings.origin(key) != ConfigOrigin::Default).then(|| settings.count(key))
}

#[cfg(test)]
mod tests {
    use super::super::layers::ConfigSources;
    use super::*;

    fn check(flags: &[(&str, &str)], expected: &str) {
        let flags =
            flags.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned(), format!("--set {key}"))).collect();
        let settings = LayeredConfig::load(&ConfigSources { flags, ..ConfigSources::default() }).unwrap();
        let result = NodeConfig::from_settings(&settings).map(|_| String::new());
        assert_eq!(result.unwrap_or_else(|failure| failure.to_string()), expected);
    }

    #[test]
    fn rules_across_keys_are_checked() {
        check(&[], "");
        check(&[("node.role", "data"), ("cluster.join", "a:1")], "");
        check(&[("cluster.voters", "2")], "--set cluster.voters: `cluster.voters` must be 1, 3 or 5");
        check(
            &[("cluster.listen", "0.0.0.0:5435")],
            "--set cluster.listen: `cluster.listen` is every address of the machine; \
             say in `cluster.advertise` which one others use",
        );
        check(&[("data.shards", "70000")], "--set data.shards: `data.shards` is too large");
        check(&[("cluster.heartbeat", "100ms"), ("cluster.dead_after", "200")], "");
        check(
            &[("cluster.heartbeat", "1s"), ("cluster.dead_after", "1999ms")],
            "--set cluster.dead_after: `cluster.dead_after` must be at least two heartbeats (`cluster.heartbeat` is \
             1000ms) and at most 1h",
        );
        check(&[("cluster.heartbeat", "1")], "--set cluster.heartbeat: `cluster.heartbeat` must be from 50ms to 60s");
        check(
            &[("node.name", "a\nb")],
            "--set node.name: `node.name` must have at most 63 bytes, and no control characters",
        );
        check(&[("data.scan_memory", "1000")], "--set data.scan_memory: `data.scan_memory` must be at least 1MiB");
        check(&[("node.memory", "512")], "--set node.memory: `node.memory` must be 0 or at least 64MiB");
        check(&[("data.memory_wait", "61s")], "--set data.memory_wait: `data.memory_wait` must be at most 60s");
        check(&[("data.wal_file", "1MiB")], "");
        check(&[("data.wal_file", "4GiB")], "--set data.wal_file: `data.wal_file` must be from 1MiB to 256MiB");
        check(
            &[("data.wal_file", "1048577")],
            "--set data.wal_file: `data.wal_file` must be a multiple of 4KiB: a log is written in blocks",
        );
    }
}
