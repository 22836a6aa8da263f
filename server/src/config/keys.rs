//! The list of keys: name, form, default and meaning. `config show` and error messages use it.

use meridian_datanode::LoopChoice;

/// One key of the configuration.
#[derive(Debug)]
pub struct ConfigKey {
    /// `section.key`, as in the file.
    pub name: &'static str,
    pub form: ConfigValueForm,
    pub default: &'static str,
    pub meaning: &'static str,
}

/// How a value is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConfigValueForm {
    Text,
    /// `host:port`.
    Address,
    /// A list of `host:port`; on a command line and in the environment separated by commas.
    Addresses,
    /// A list of [`ConfigValueForm::Url`].
    Urls,
    Path,
    /// A whole number.
    Count,
    /// A number of bytes, or with a unit: `512MiB`.
    Bytes,
    /// A time in milliseconds, or with a unit: `500ms`, `2s`.
    Duration,
    Choice(&'static [&'static str]),
    /// `true` or `false`.
    Flag,
    /// A URL without credentials.
    Url,
    /// A string that is never shown, and that no command line may carry.
    Secret,
}

const ROLES: &[&str] = &["all", "access", "data"];
const S3_ROLES: &[&str] = &["none", "instance", "web_identity", "container"];
const LOG_FORMATS: &[&str] = &["pretty", "json"];

/// A key of the section `s3` that one store has for itself.
const fn of_store(name: &'static str, form: ConfigValueForm) -> ConfigKey {
    let default = match form {
        ConfigValueForm::Flag => "false",
        ConfigValueForm::Choice(choices) => choices[0],
        _ => "",
    };
    ConfigKey { name, form, default, meaning: "overrides the s3 setting of the same name for this store" }
}

/// All keys.
pub const KEYS: &[ConfigKey] = &[
    ConfigKey {
        name: "node.name",
        form: ConfigValueForm::Text,
        default: "",
        meaning: "name of the node, unique per role; empty: the cluster names it an1, dn1, ...",
    },
    ConfigKey {
        name: "node.zone",
        form: ConfigValueForm::Text,
        default: "",
        meaning: "rack or zone of the node; a chunk's replicas lie in different ones, and so do the voters",
    },
    ConfigKey {
        name: "node.role",
        form: ConfigValueForm::Choice(ROLES),
        default: "all",
        meaning: "role of this process",
    },
    ConfigKey {
        name: "node.drain_time",
        form: ConfigValueForm::Duration,
        default: "10s",
        meaning: "time that transactions and scans get to end when the node is stopped",
    },
    ConfigKey {
        name: "node.data_dir",
        form: ConfigValueForm::Path,
        default: "./meridian-data",
        meaning: "data directory, for this node alone",
    },
    ConfigKey {
        name: "node.certs",
        form: ConfigValueForm::Path,
        default: "",
        meaning: "directory from `meridian cert`: TLS for nodes and clients; empty: nodes trust every caller",
    },
    ConfigKey {
        name: "node.memory",
        form: ConfigValueForm::Bytes,
        default: "0",
        meaning: "most memory of the process, from which the default budgets follow; 0: the machine's or the cgroup's",
    },
    ConfigKey {
        name: "sql.listen",
        form: ConfigValueForm::Address,
        default: "127.0.0.1:5433",
        meaning: "PostgreSQL protocol",
    },
    ConfigKey {
        name: "sql.advertise",
        form: ConfigValueForm::Address,
        default: "",
        meaning: "address that SQL clients are told; empty: sql.listen",
    },
    ConfigKey {
        name: "sql.memory",
        form: ConfigValueForm::Bytes,
        default: "0",
        meaning: "memory for running statements, and on a data node for shuffles; 0: a quarter of node.memory, or an eighth on a data node",
    },
    ConfigKey {
        name: "sql.threads",
        form: ConfigValueForm::Count,
        default: "0",
        meaning: "threads that compute one statement on an access node, and all shuffles on a data node; 0: one for each core",
    },
    ConfigKey {
        name: "sql.temporary_files",
        form: ConfigValueForm::Bytes,
        default: "16GiB",
        meaning: "disk space for the spill files of a node; at most half of the space free at startup",
    },
    ConfigKey {
        name: "sql.message_memory",
        form: ConfigValueForm::Bytes,
        default: "128MiB",
        meaning: "memory for long messages of all SQL clients; a message that it cannot hold is rejected; the default shrinks to fit node.memory",
    },
    ConfigKey {
        name: "sql.certificate",
        form: ConfigValueForm::Path,
        default: "",
        meaning: "PEM file with the certificate for TLS, and those that signed it; empty: that of node.certs, or no TLS",
    },
    ConfigKey {
        name: "sql.key",
        form: ConfigValueForm::Path,
        default: "",
        meaning: "PEM file with the key of sql.certificate",
    },
    ConfigKey {
        name: "sql.client_ca",
        form: ConfigValueForm::Path,
        default: "",
        meaning: "PEM file with the authorities of clients' certificates; empty: that of node.certs, or none",
    },
    ConfigKey {
        name: "sql.connections",
        form: ConfigValueForm::Count,
        default: "1000",
        meaning: "most SQL connections of an access node",
    },
    ConfigKey {
        name: "sql.login_timeout",
        form: ConfigValueForm::Duration,
        default: "60s",
        meaning: "time that a client has for TLS and its password",
    },
    ConfigKey {
        name: "sql.logins_per_address",
        form: ConfigValueForm::Count,
        default: "1000",
        meaning: "most connections from one address that are not logged in yet",
    },
    ConfigKey {
        name: "sql.access_rules",
        form: ConfigValueForm::Path,
        default: "",
        meaning: "file in the form of pg_hba.conf; empty: all need a password, but without node.certs this machine is trusted",
    },
    ConfigKey {
        name: "sql.password_file",
        form: ConfigValueForm::Path,
        default: "",
        meaning: "file with the first password of the superuser; with it, clients on this machine need a password too",
    },
    ConfigKey {
        name: "cluster.listen",
        form: ConfigValueForm::Address,
        default: "127.0.0.1:5435",
        meaning: "node to node",
    },
    ConfigKey {
        name: "cluster.advertise",
        form: ConfigValueForm::Address,
        default: "",
        meaning: "address at which other nodes reach this one; empty: cluster.listen",
    },
    ConfigKey {
        name: "cluster.join",
        form: ConfigValueForm::Addresses,
        default: "",
        meaning: "access nodes of the cluster to join; empty on its first access node, and for add_data_node",
    },
    ConfigKey {
        name: "cluster.voters",
        form: ConfigValueForm::Count,
        default: "3",
        meaning: "access nodes that vote on the catalog, 1, 3 or 5; further ones are learners",
    },
    ConfigKey {
        name: "cluster.heartbeat",
        form: ConfigValueForm::Duration,
        default: "500ms",
        meaning: "interval of a node's heartbeats to the meta leader",
    },
    ConfigKey {
        name: "cluster.dead_after",
        form: ConfigValueForm::Duration,
        default: "2s",
        meaning: "time without a heartbeat after which the leader counts a node as dead; the same on every access node",
    },
    ConfigKey {
        name: "cluster.repair_after",
        form: ConfigValueForm::Duration,
        default: "60s",
        meaning: "time after which the replicas of a dead data node are replaced; the same on every access node",
    },
    ConfigKey {
        name: "cluster.slow_above",
        form: ConfigValueForm::Duration,
        default: "100ms",
        meaning: "time of an answer or a sync up to which no data node counts as slow; the same on every access node",
    },
    ConfigKey {
        name: "cluster.slow_after",
        form: ConfigValueForm::Duration,
        default: "10s",
        meaning: "time after which a late data node counts as slow; its return takes six times as long",
    },
    ConfigKey {
        name: "cluster.image_every",
        form: ConfigValueForm::Count,
        default: "10000",
        meaning: "changes of the catalog after which an access node saves a Raft snapshot and truncates its log",
    },
    ConfigKey {
        name: "grpc.listen",
        form: ConfigValueForm::Address,
        default: "",
        meaning: "console, SDK, Flight SQL and HTTP ingest; empty: 127.0.0.1:5434 if SQL is on port 5433, else a free port",
    },
    ConfigKey {
        name: "admin.listen",
        form: ConfigValueForm::Address,
        default: "127.0.0.1:5436",
        meaning: "HTTP: /, /health/live, /health/ready, /metrics, /version",
    },
    ConfigKey {
        name: "data.shards",
        form: ConfigValueForm::Count,
        default: "0",
        meaning: "shards of a data node; 0: one per core, within the CPU quota",
    },
    ConfigKey {
        name: "data.event_loop",
        form: ConfigValueForm::Choice(LoopChoice::NAMES),
        default: "auto",
        meaning: "event loop of the shards; auto: io_uring where it works, else portable",
    },
    ConfigKey {
        name: "data.memtable",
        form: ConfigValueForm::Bytes,
        default: "256MiB",
        meaning: "memory for rows of a shard that are not in segments yet; the default shrinks to fit node.memory",
    },
    ConfigKey {
        name: "data.flush_after",
        form: ConfigValueForm::Duration,
        default: "600s",
        meaning: "age at which rows in memory go to a segment and free their log; rows that are read often go sooner",
    },
    ConfigKey {
        name: "data.history",
        form: ConfigValueForm::Duration,
        default: "600s",
        meaning: "how long deleted and replaced rows are kept for running queries and transactions",
    },
    ConfigKey {
        name: "data.purge_delay",
        form: ConfigValueForm::Duration,
        default: "24h",
        meaning: "how much longer than data.history deleted rows may stay while they are under 5 % of their chunk",
    },
    ConfigKey {
        name: "data.commit_history",
        form: ConfigValueForm::Duration,
        default: "24h",
        meaning: "age after which compression and tiering merge commit timestamps; older snapshots become unreadable",
    },
    ConfigKey {
        name: "data.deletion_memory",
        form: ConfigValueForm::Bytes,
        default: "0",
        meaning: "memory of a shard for the rows changed within data.history; 0: its share of an eighth of node.memory",
    },
    ConfigKey {
        name: "data.scan_memory",
        form: ConfigValueForm::Bytes,
        default: "256MiB",
        meaning: "memory for rows that scans of a shard have decoded, and as much again for what they compute of them; the default shrinks to fit node.memory",
    },
    ConfigKey {
        name: "data.rewrite_memory",
        form: ConfigValueForm::Bytes,
        default: "256MiB",
        meaning: "memory of a shard's compaction and compression; the default shrinks to fit node.memory",
    },
    ConfigKey {
        name: "data.page_cache",
        form: ConfigValueForm::Bytes,
        default: "128MiB",
        meaning: "memory for pages of a shard's segments that may be read again; 0: none; the default shrinks or grows with node.memory",
    },
    ConfigKey {
        name: "data.memory_wait",
        form: ConfigValueForm::Duration,
        default: "5s",
        meaning: "how long a write or a scan waits for memory of a shard before it is rejected",
    },
    ConfigKey {
        name: "data.copy_rate",
        form: ConfigValueForm::Bytes,
        default: "64MiB",
        meaning: "bytes a second each way for repairs and moves; unset: more for a disk above 2.9TB; 0: no limit",
    },
    ConfigKey {
        name: "data.scrub_rate",
        form: ConfigValueForm::Bytes,
        default: "4MiB",
        meaning: "bytes a second read in search of damage; unset: more if a pass would take over a week; 0: no scrub",
    },
    ConfigKey {
        name: "data.scrub_pause",
        form: ConfigValueForm::Duration,
        default: "24h",
        meaning: "pause between two passes of the scrub",
    },
    ConfigKey {
        name: "data.hung_after",
        form: ConfigValueForm::Duration,
        default: "5s",
        meaning: "time without an answer of a shard or the disk after which other replicas take over",
    },
    ConfigKey {
        name: "data.wal_file",
        form: ConfigValueForm::Bytes,
        default: "64MiB",
        meaning: "size of a WAL file; up to two are preallocated beside the one in use",
    },
    ConfigKey {
        name: "backup.url",
        form: ConfigValueForm::Url,
        default: "",
        meaning: "where backups go, the same on every node: file:///shared/dir or s3://bucket/prefix; empty: nowhere",
    },
    ConfigKey {
        name: "backup.timeout",
        form: ConfigValueForm::Duration,
        default: "60s",
        meaning: "time for which one request to a store of backups is retried; it carries at most 8MiB",
    },
    ConfigKey {
        name: "backup.key_file",
        form: ConfigValueForm::Path,
        default: "",
        meaning: "keys of backups, the same on every node; the first one encrypts; empty: no encryption",
    },
    of_store("backup.endpoint", ConfigValueForm::Url),
    of_store("backup.region", ConfigValueForm::Text),
    of_store("backup.access_key_id", ConfigValueForm::Secret),
    of_store("backup.secret_access_key", ConfigValueForm::Secret),
    of_store("backup.session_token", ConfigValueForm::Secret),
    of_store("backup.credentials_file", ConfigValueForm::Path),
    of_store("backup.role", ConfigValueForm::Choice(S3_ROLES)),
    of_store("backup.checksums", ConfigValueForm::Flag),
    of_store("backup.single_deletes", ConfigValueForm::Flag),
    ConfigKey {
        name: "restore.url",
        form: ConfigValueForm::Url,
        default: "",
        meaning: "a further store, which is only read; empty: only backup.url",
    },
    ConfigKey {
        name: "restore.key_file",
        form: ConfigValueForm::Path,
        default: "",
        meaning: "keys of the backups at restore.url; empty: those of backup.key_file",
    },
    ConfigKey {
        name: "restore.resume_within",
        form: ConfigValueForm::Duration,
        default: "24h",
        meaning: "time for which an interrupted restore keeps its chunks, so that it can be resumed; 0: not at all",
    },
    of_store("restore.endpoint", ConfigValueForm::Url),
    of_store("restore.region", ConfigValueForm::Text),
    of_store("restore.access_key_id", ConfigValueForm::Secret),
    of_store("restore.secret_access_key", ConfigValueForm::Secret),
    of_store("restore.session_token", ConfigValueForm::Secret),
    of_store("restore.credentials_file", ConfigValueForm::Path),
    of_store("restore.role", ConfigValueForm::Choice(S3_ROLES)),
    of_store("restore.checksums", ConfigValueForm::Flag),
    of_store("restore.single_deletes", ConfigValueForm::Flag),
    ConfigKey {
        name: "files.urls",
        form: ConfigValueForm::Urls,
        default: "",
        meaning: "prefixes below which COPY reads and writes: file:///shared/directory or s3://bucket/prefix",
    },
    ConfigKey {
        name: "tier.url",
        form: ConfigValueForm::Url,
        default: "",
        meaning: "where old chunks go, the same on every data node: file:///shared/dir or s3://bucket/prefix",
    },
    ConfigKey {
        name: "tier.cache_size",
        form: ConfigValueForm::Bytes,
        default: "0",
        meaning: "space for blocks of tiered chunks in the data directory; 0: a twentieth of its disk",
    },
    ConfigKey {
        name: "tier.timeout",
        form: ConfigValueForm::Duration,
        default: "60s",
        meaning: "time for which one request to the tier is retried; it carries at most 8MiB",
    },
    ConfigKey {
        name: "tier.grace",
        form: ConfigValueForm::Duration,
        default: "1h",
        meaning: "minimum time before an unreferenced object is deleted from the tier",
    },
    ConfigKey {
        name: "tier.scrub_rate",
        form: ConfigValueForm::Bytes,
        default: "1MiB",
        meaning: "bytes a second that a node reads from the tier in search of damage; 0: only sizes are checked",
    },
    of_store("tier.endpoint", ConfigValueForm::Url),
    of_store("tier.region", ConfigValueForm::Text),
    of_store("tier.access_key_id", ConfigValueForm::Secret),
    of_store("tier.secret_access_key", ConfigValueForm::Secret),
    of_store("tier.session_token", ConfigValueForm::Secret),
    of_store("tier.credentials_file", ConfigValueForm::Path),
    of_store("tier.role", ConfigValueForm::Choice(S3_ROLES)),
    of_store("tier.checksums", ConfigValueForm::Flag),
    of_store("tier.single_deletes", ConfigValueForm::Flag),
    ConfigKey {
        name: "s3.endpoint",
        form: ConfigValueForm::Url,
        default: "",
        meaning: "http://host:port or https://host:port of the S3 server; empty: Amazon's",
    },
    ConfigKey {
        name: "s3.region",
        form: ConfigValueForm::Text,
        default: "",
        meaning: "region of the bucket; empty: us-east-1",
    },
    ConfigKey {
        name: "s3.access_key_id",
        form: ConfigValueForm::Secret,
        default: "",
        meaning: "name of the key for S3",
    },
    ConfigKey {
        name: "s3.secret_access_key",
        form: ConfigValueForm::Secret,
        default: "",
        meaning: "secret of the key for S3",
    },
    ConfigKey {
        name: "s3.session_token",
        form: ConfigValueForm::Secret,
        default: "",
        meaning: "token of a temporary key",
    },
    ConfigKey {
        name: "s3.credentials_file",
        form: ConfigValueForm::Path,
        default: "",
        meaning: "file like ~/.aws/credentials, in place of a key; it may change while the node runs",
    },
    ConfigKey {
        name: "s3.role",
        form: ConfigValueForm::Choice(S3_ROLES),
        default: "none",
        meaning: "role to take in place of a key: that of the machine, of an EKS service account, or of a task or pod",
    },
    ConfigKey {
        name: "s3.checksums",
        form: ConfigValueForm::Flag,
        default: "false",
        meaning: "whether uploads carry a SHA-256, which Object Lock demands",
    },
    ConfigKey {
        name: "s3.single_deletes",
        form: ConfigValueForm::Flag,
        default: "false",
        meaning: "whether to delete objects one by one, for a server without DeleteObjects",
    },
    ConfigKey {
        name: "s3.instance_role",
        form: ConfigValueForm::Flag,
        default: "false",
        meaning: "the same as the role instance, which asks the cloud's metadata service",
    },
    ConfigKey {
        name: "log.format",
        form: ConfigValueForm::Choice(LOG_FORMATS),
        default: "pretty",
        meaning: "lines for people or JSON objects, on stderr",
    },
    ConfigKey {
        name: "log.filter",
        form: ConfigValueForm::Text,
        default: "info,openraft=off,glommio=error",
        meaning: "levels per module: `info,meridian_meta=debug`",
    },
];

/// The key with this name.
pub fn find(name: &str) -> Option<&'static ConfigKey> {
    KEYS.iter().find(|key| key.name == name)
}

/// The most similar key to a name that does not exist.
pub fn nearest(name: &str) -> Option<&'static str> {
    // Names with a lower similarity have little more than their section in common.
    const SIMILARITY_MIN: f64 = 0.7;
    let name = name.to_lowercase();
    let bare = name.rsplit('.').next().unwrap_or(&name);
    KEYS.iter()
        .map(|key| {
            let own = key.name.rsplit('.').next().unwrap_or(key.name);
            let whole = strsim::jaro_winkler(key.name, &name);
            // The right key in the wrong section, or without a section.
            let moved = if own == bare { 0.9 } else { 0.0 };
            (whole.max(moved), key.name)
        })
        // Among equally similar keys, the first one wins.
        .reduce(|best, next| if next.0 > best.0 { next } else { best })
        .filter(|(similarity, _)| *similarity >= SIMILARITY_MIN)
        .map(|(_, name)| name)
}

impl ConfigKey {
    /// Name of the environment variable: `MERIDIAN_SQL__LISTEN`.
    pub fn variable(&self) -> String {
        format!("MERIDIAN_{}", self.name.replace('.', "__").to_uppercase())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn misspelt_keys_get_a_suggestion() {
        assert_eq!(nearest("sql.lisen"), Some("sql.listen"));
        assert_eq!(nearest("cluster.advertize"), Some("cluster.advertise"));
        assert_eq!(nearest("data.data_dir"), Some("node.data_dir"));
        assert_eq!(nearest("zzz"), None);
    }

    #[test]
    fn names_are_unique_and_have_a_section() {
        for (position, key) in KEYS.iter().enumerate() {
            assert_eq!(key.name.split('.').count(), 2, "{}", key.name);
            assert!(KEYS[..position].iter().all(|other| other.name != key.name), "{} twice", key.name);
        }
    }
}
