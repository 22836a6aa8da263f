//! The list of keys: name, form, default and meaning. `config show` and error messages use it.

use meridian_datanode::LoopChoice;

/// One key of the configuration.
#[derive(Debug)]
pub struct Key {
    /// `section.key`, as in the file.
    pub name: &'static str,
    pub form: Form,
    pub default: &'static str,
    pub meaning: &'static str,
}

/// How a value is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Form {
    Text,
    /// `host:port`.
    Address,
    /// A list of `host:port`; on a command line and in the environment separated by commas.
    Addresses,
    /// A list of [`Form::Url`].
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
const fn of_store(name: &'static str, form: Form) -> Key {
    let default = match form {
        Form::Flag => "false",
        Form::Choice(choices) => choices[0],
        _ => "",
    };
    Key { name, form, default, meaning: "like the key of this name under s3, for this store alone" }
}

/// All keys.
pub const KEYS: &[Key] = &[
    Key {
        name: "node.name",
        form: Form::Text,
        default: "",
        meaning: "name of the node, unique per role; empty: the cluster names it an1, dn1, ...",
    },
    Key {
        name: "node.zone",
        form: Form::Text,
        default: "",
        meaning: "rack or zone of the node; a chunk's replicas lie in different ones, and so do the voters",
    },
    Key { name: "node.role", form: Form::Choice(ROLES), default: "all", meaning: "role of this process" },
    Key {
        name: "node.drain_time",
        form: Form::Duration,
        default: "10s",
        meaning: "time that transactions and scans get to end when the node is stopped",
    },
    Key {
        name: "node.data_dir",
        form: Form::Path,
        default: "./meridian-data",
        meaning: "data directory, for this node alone",
    },
    Key {
        name: "node.certs",
        form: Form::Path,
        default: "",
        meaning: "directory from `meridian cert`: TLS for nodes and clients; empty: nodes trust every caller",
    },
    Key {
        name: "node.memory",
        form: Form::Bytes,
        default: "0",
        meaning: "most memory of the process, from which the default budgets follow; 0: the machine's or the cgroup's",
    },
    Key { name: "sql.listen", form: Form::Address, default: "127.0.0.1:5433", meaning: "PostgreSQL protocol" },
    Key {
        name: "sql.advertise",
        form: Form::Address,
        default: "",
        meaning: "address that SQL clients are told; empty: sql.listen",
    },
    Key {
        name: "sql.memory",
        form: Form::Bytes,
        default: "0",
        meaning: "memory for running statements of an access node; 0: a quarter of node.memory",
    },
    Key {
        name: "sql.threads",
        form: Form::Count,
        default: "0",
        meaning: "threads that compute one statement on an access node; 0: one for each core",
    },
    Key {
        name: "sql.temporary_files",
        form: Form::Bytes,
        default: "16GiB",
        meaning: "disk for what the statements of an access node cannot hold in memory; at most half of what is free at its start",
    },
    Key {
        name: "sql.message_memory",
        form: Form::Bytes,
        default: "128MiB",
        meaning: "memory for long messages of all SQL clients; a message that it cannot hold is rejected; the default shrinks to fit node.memory",
    },
    Key {
        name: "sql.certificate",
        form: Form::Path,
        default: "",
        meaning: "PEM file with the certificate for TLS, and those that signed it; empty: that of node.certs, or no TLS",
    },
    Key { name: "sql.key", form: Form::Path, default: "", meaning: "PEM file with the key of sql.certificate" },
    Key {
        name: "sql.client_ca",
        form: Form::Path,
        default: "",
        meaning: "PEM file with the authorities of clients' certificates; empty: that of node.certs, or none",
    },
    Key {
        name: "sql.connections",
        form: Form::Count,
        default: "1000",
        meaning: "most SQL connections of an access node",
    },
    Key {
        name: "sql.login_timeout",
        form: Form::Duration,
        default: "60s",
        meaning: "time that a client has for TLS and its password",
    },
    Key {
        name: "sql.logins_per_address",
        form: Form::Count,
        default: "1000",
        meaning: "most connections from one address that are not logged in yet",
    },
    Key {
        name: "sql.access_rules",
        form: Form::Path,
        default: "",
        meaning: "file in the form of pg_hba.conf; empty: all need a password, but without node.certs this machine is trusted",
    },
    Key {
        name: "sql.password_file",
        form: Form::Path,
        default: "",
        meaning: "file with the first password of the superuser; with it, clients on this machine need a password too",
    },
    Key { name: "cluster.listen", form: Form::Address, default: "127.0.0.1:5435", meaning: "node to node" },
    Key {
        name: "cluster.advertise",
        form: Form::Address,
        default: "",
        meaning: "address at which other nodes reach this one; empty: cluster.listen",
    },
    Key {
        name: "cluster.join",
        form: Form::Addresses,
        default: "",
        meaning: "access nodes of the cluster to join; empty on its first access node, and for add_data_node",
    },
    Key {
        name: "cluster.voters",
        form: Form::Count,
        default: "3",
        meaning: "access nodes that vote on the catalog, 1, 3 or 5; further ones are learners",
    },
    Key {
        name: "cluster.heartbeat",
        form: Form::Duration,
        default: "500ms",
        meaning: "interval of a node's heartbeats to the meta leader",
    },
    Key {
        name: "cluster.dead_after",
        form: Form::Duration,
        default: "2s",
        meaning: "time without a heartbeat after which the leader counts a node as dead; the same on every access node",
    },
    Key {
        name: "cluster.repair_after",
        form: Form::Duration,
        default: "60s",
        meaning: "time after which the replicas of a dead data node are replaced; the same on every access node",
    },
    Key {
        name: "cluster.image_every",
        form: Form::Count,
        default: "10000",
        meaning: "changes of the catalog after which an access node saves a Raft snapshot and truncates its log",
    },
    Key {
        name: "grpc.listen",
        form: Form::Address,
        default: "",
        meaning: "console, SDK, Flight SQL and HTTP ingest; empty: 127.0.0.1:5434 if SQL is on port 5433, else a free port",
    },
    Key {
        name: "admin.listen",
        form: Form::Address,
        default: "127.0.0.1:5436",
        meaning: "HTTP: /, /health/live, /health/ready, /metrics, /version",
    },
    Key {
        name: "data.shards",
        form: Form::Count,
        default: "0",
        meaning: "shards of a data node; 0: one per core, within the CPU quota",
    },
    Key {
        name: "data.event_loop",
        form: Form::Choice(LoopChoice::NAMES),
        default: "auto",
        meaning: "event loop of the shards; auto: io_uring where it works, else portable",
    },
    Key {
        name: "data.memtable",
        form: Form::Bytes,
        default: "256MiB",
        meaning: "memory for rows of a shard that are not in segments yet; the default shrinks to fit node.memory",
    },
    Key {
        name: "data.flush_after",
        form: Form::Duration,
        default: "600s",
        meaning: "age at which rows in memory go to a segment and free their log; rows that are read often go sooner",
    },
    Key {
        name: "data.history",
        form: Form::Duration,
        default: "600s",
        meaning: "how long deleted and replaced rows are kept for running queries and transactions",
    },
    Key {
        name: "data.commit_history",
        form: Form::Duration,
        default: "24h",
        meaning: "age from which compression and tiering end the snapshots of a chunk, and merge its commits",
    },
    Key {
        name: "data.deletion_memory",
        form: Form::Bytes,
        default: "0",
        meaning: "memory of a shard for the rows changed within data.history; 0: its share of an eighth of node.memory",
    },
    Key {
        name: "data.scan_memory",
        form: Form::Bytes,
        default: "256MiB",
        meaning: "memory for rows that scans of a shard have decoded, and as much again for what they compute of them; the default shrinks to fit node.memory",
    },
    Key {
        name: "data.rewrite_memory",
        form: Form::Bytes,
        default: "256MiB",
        meaning: "memory of a shard's compaction and compression; the default shrinks to fit node.memory",
    },
    Key {
        name: "data.page_cache",
        form: Form::Bytes,
        default: "128MiB",
        meaning: "memory for pages of a shard's segments that may be read again; 0: none; the default shrinks or grows with node.memory",
    },
    Key {
        name: "data.memory_wait",
        form: Form::Duration,
        default: "5s",
        meaning: "how long a write or a scan waits for memory of a shard before it is rejected",
    },
    Key {
        name: "data.copy_rate",
        form: Form::Bytes,
        default: "64MiB",
        meaning: "bytes a second each way for repairs and moves; unset: more for a disk above 2.9TB; 0: no limit",
    },
    Key {
        name: "data.scrub_rate",
        form: Form::Bytes,
        default: "4MiB",
        meaning: "bytes a second read in search of damage; unset: more if a pass would take over a week; 0: no scrub",
    },
    Key {
        name: "data.scrub_pause",
        form: Form::Duration,
        default: "24h",
        meaning: "pause between two passes of the scrub",
    },
    Key {
        name: "data.hung_after",
        form: Form::Duration,
        default: "5s",
        meaning: "time without an answer of a shard or the disk after which other replicas take over",
    },
    Key {
        name: "data.wal_file",
        form: Form::Bytes,
        default: "64MiB",
        meaning: "size of a WAL file; up to two are preallocated beside the one in use",
    },
    Key {
        name: "backup.url",
        form: Form::Url,
        default: "",
        meaning: "where backups go, the same on every node: file:///shared/dir or s3://bucket/prefix; empty: nowhere",
    },
    Key {
        name: "backup.timeout",
        form: Form::Duration,
        default: "60s",
        meaning: "time for which one request to a store of backups is retried; it carries at most 8MiB",
    },
    Key {
        name: "backup.key_file",
        form: Form::Path,
        default: "",
        meaning: "keys of backups, the same on every node; the first one encrypts; empty: no encryption",
    },
    of_store("backup.endpoint", Form::Url),
    of_store("backup.region", Form::Text),
    of_store("backup.access_key_id", Form::Secret),
    of_store("backup.secret_access_key", Form::Secret),
    of_store("backup.session_token", Form::Secret),
    of_store("backup.credentials_file", Form::Path),
    of_store("backup.role", Form::Choice(S3_ROLES)),
    of_store("backup.checksums", Form::Flag),
    of_store("backup.single_deletes", Form::Flag),
    Key {
        name: "restore.url",
        form: Form::Url,
        default: "",
        meaning: "a further store, which is only read; empty: only backup.url",
    },
    Key {
        name: "restore.key_file",
        form: Form::Path,
        default: "",
        meaning: "keys of the backups at restore.url; empty: those of backup.key_file",
    },
    Key {
        name: "restore.resume_within",
        form: Form::Duration,
        default: "24h",
        meaning: "time for which an interrupted restore keeps its chunks, so that it can be resumed; 0: not at all",
    },
    of_store("restore.endpoint", Form::Url),
    of_store("restore.region", Form::Text),
    of_store("restore.access_key_id", Form::Secret),
    of_store("restore.secret_access_key", Form::Secret),
    of_store("restore.session_token", Form::Secret),
    of_store("restore.credentials_file", Form::Path),
    of_store("restore.role", Form::Choice(S3_ROLES)),
    of_store("restore.checksums", Form::Flag),
    of_store("restore.single_deletes", Form::Flag),
    Key {
        name: "files.urls",
        form: Form::Urls,
        default: "",
        meaning: "prefixes below which COPY reads and writes: file:///shared/directory or s3://bucket/prefix",
    },
    Key {
        name: "tier.url",
        form: Form::Url,
        default: "",
        meaning: "where old chunks go, the same on every data node: file:///shared/dir or s3://bucket/prefix",
    },
    Key {
        name: "tier.cache_size",
        form: Form::Bytes,
        default: "0",
        meaning: "space for blocks of tiered chunks in the data directory; 0: a twentieth of its disk",
    },
    Key {
        name: "tier.timeout",
        form: Form::Duration,
        default: "60s",
        meaning: "time for which one request to the tier is retried; it carries at most 8MiB",
    },
    Key {
        name: "tier.grace",
        form: Form::Duration,
        default: "1h",
        meaning: "least time for which an object stays in the tier after its chunk has stopped naming it",
    },
    Key {
        name: "tier.scrub_rate",
        form: Form::Bytes,
        default: "1MiB",
        meaning: "bytes a second that a node reads from the tier in search of damage; 0: only sizes are checked",
    },
    of_store("tier.endpoint", Form::Url),
    of_store("tier.region", Form::Text),
    of_store("tier.access_key_id", Form::Secret),
    of_store("tier.secret_access_key", Form::Secret),
    of_store("tier.session_token", Form::Secret),
    of_store("tier.credentials_file", Form::Path),
    of_store("tier.role", Form::Choice(S3_ROLES)),
    of_store("tier.checksums", Form::Flag),
    of_store("tier.single_deletes", Form::Flag),
    Key {
        name: "s3.endpoint",
        form: Form::Url,
        default: "",
        meaning: "http://host:port or https://host:port of the S3 server; empty: Amazon's",
    },
    Key { name: "s3.region", form: Form::Text, default: "", meaning: "region of the bucket; empty: us-east-1" },
    Key { name: "s3.access_key_id", form: Form::Secret, default: "", meaning: "name of the key for S3" },
    Key { name: "s3.secret_access_key", form: Form::Secret, default: "", meaning: "secret of the key for S3" },
    Key { name: "s3.session_token", form: Form::Secret, default: "", meaning: "token of a temporary key" },
    Key {
        name: "s3.credentials_file",
        form: Form::Path,
        default: "",
        meaning: "file like ~/.aws/credentials, in place of a key; it may change while the node runs",
    },
    Key {
        name: "s3.role",
        form: Form::Choice(S3_ROLES),
        default: "none",
        meaning: "role to take in place of a key: that of the machine, of an EKS service account, or of a task or pod",
    },
    Key {
        name: "s3.checksums",
        form: Form::Flag,
        default: "false",
        meaning: "whether uploads carry a SHA-256, which Object Lock demands",
    },
    Key {
        name: "s3.single_deletes",
        form: Form::Flag,
        default: "false",
        meaning: "whether to delete objects one by one, for a server without DeleteObjects",
    },
    Key {
        name: "s3.instance_role",
        form: Form::Flag,
        default: "false",
        meaning: "the same as the role instance, which asks the cloud's metadata service",
    },
    Key {
        name: "log.format",
        form: Form::Choice(LOG_FORMATS),
        default: "pretty",
        meaning: "lines for people or JSON objects, on stderr",
    },
    Key {
        name: "log.filter",
        form: Form::Text,
        default: "info,openraft=off,glommio=error",
        meaning: "levels per module: `info,meridian_meta=debug`",
    },
];

/// The key with this name.
pub fn find(name: &str) -> Option<&'static Key> {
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

impl Key {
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
