//! All parameters by name, and the definitions of those that have an effect.

use std::sync::LazyLock;

use datafusion::common::HashMap;
use meridian_pgtypes::IntervalStyle;

use super::definition::{INTEGER_MAX, SettingDefinition, SettingType, SettingUnit, integer};
use super::{facts, inert};

const LEVELS: SettingType =
    SettingType::Enum(&["debug5", "debug4", "debug3", "debug2", "debug1", "log", "notice", "warning", "error", "info"]);
const ISOLATIONS: SettingType = SettingType::Enum(&["read uncommitted", "read committed", "repeatable read"]);

/// The parameters that have an effect, or tell a fact.
pub(super) static DEFINITIONS: &[SettingDefinition] = definitions! {
    "application_name" = "", SettingType::Text, true, "Name of the client program, for pg_stat_activity.";
    "array_nulls" = "on", SettingType::Bool, false, "Always on: an unquoted NULL in an array literal is a null element.";
    "backslash_quote" = "safe_encoding", SettingType::Enum(&["safe_encoding", "on", "off"]), false,
        "Accepts \\' in an escape string; it cannot be turned off.";
    "block_size" = "8192", SettingType::Fixed, false, "Page size that tools expect; Meridian's files have no such pages.";
    "bytea_output" = "hex", SettingType::Enum(&["hex", "escape"]), false, "How bytea values are written as text.";
    "check_function_bodies" = "on", SettingType::Bool, false,
        "If on, a routine's body is validated when the routine is created.";
    "client_encoding" = "UTF8", SettingType::Encoding, true, "Encoding of the text that this connection sends and receives.";
    "client_min_messages" = "notice", LEVELS, false, "Least severity of the notices that the client gets.";
    "data_directory_mode" = "0700", SettingType::Fixed, false, "Permission bits that tools expect of a data directory.";
    "DateStyle" = "ISO, MDY", SettingType::DateStyle, true, "How dates are written, and the order of day and month in input.";
    "deadlock_timeout" = "1000", integer(1, INTEGER_MAX, SettingUnit::Ms), false,
        "Wait for a lock after which the session searches for a deadlock.";
    "default_table_access_method" = "heap", SettingType::Text, false,
        "Always heap, which stands for Meridian's only storage engine.";
    "default_transaction_isolation" = "read committed", ISOLATIONS, false, "Isolation of transactions that name none.";
    "default_transaction_read_only" = "off", SettingType::Bool, true,
        "If on, transactions cannot write unless they say READ WRITE.";
    "extra_float_digits" = "1", integer(-15, 3, SettingUnit::None), false,
        "Above 0, floats are written in their shortest exact form; otherwise they are rounded.";
    "hot_standby" = "on", SettingType::Fixed, false, "Constant for tools that look for PostgreSQL's standbys.";
    "idle_in_transaction_session_timeout" = "0", integer(0, INTEGER_MAX, SettingUnit::Ms), false,
        "Ends a connection whose open transaction gets no statement for this long; 0 for no limit.";
    "idle_session_timeout" = "0", integer(0, INTEGER_MAX, SettingUnit::Ms), false,
        "Ends a connection that is idle outside of a transaction for this long; 0 for no limit.";
    "in_hot_standby" = "off", SettingType::Fixed, true, "Whether the cluster is a standby, which takes no writes.";
    "integer_datetimes" = "on", SettingType::Fixed, true, "Always on: times are counted in whole microseconds.";
    "IntervalStyle" = "postgres", SettingType::Enum(IntervalStyle::NAMES), true, "How intervals are written as text.";
    "lc_collate" = "C", SettingType::Fixed, false, "Shows the database's LC_COLLATE.";
    "lc_ctype" = "C.UTF-8", SettingType::Fixed, false, "Shows the database's LC_CTYPE.";
    "lc_monetary" = "C", SettingType::Text, false, "Locale of currency signs; only C and POSIX.";
    "lc_numeric" = "C", SettingType::Text, false, "Locale of decimal points and group separators; only C and POSIX.";
    "lc_time" = "C", SettingType::Text, false, "Locale of the names of days and months; only C, POSIX and English ones.";
    "listen_addresses" = "localhost", SettingType::Fixed, false, "IP address at which this connection reached the node.";
    "lock_timeout" = "0", integer(0, INTEGER_MAX, SettingUnit::Ms), false,
        "Fails a statement that waits this long for one lock; 0 for no limit.";
    "log_min_duration_statement" = "-1", integer(-1, INTEGER_MAX, SettingUnit::Ms), false,
        "Logs each statement that takes at least this long; -1 logs none.";
    "log_statement" = "none", SettingType::Enum(&["none", "ddl", "mod", "all"]), false,
        "Which statements the node writes to its log.";
    "max_connections" = "1000", SettingType::Fixed, false, "Number of SQL connections that this access node takes.";
    "max_identifier_length" = "63", SettingType::Fixed, false, "Bytes after which a name is cut.";
    "max_index_keys" = "32", SettingType::Fixed, false, "Number of columns that drivers expect an index to hold at most.";
    "meridian.enable_change_pushdown" = "on", SettingType::Bool, false, "Enables UPDATE and DELETE on data nodes, whose rows do not pass through the access node.";
    "meridian.enable_join_pushdown" = "on", SettingType::Bool, false, "Enables joins on data nodes, and scans that are pruned by the other side of a join.";
    "meridian.enable_leaves" = "on", SettingType::Bool, false,
        "Enables the scan strategies, scans of whole slots, as-of joins and the fast path by key.";
    "meridian.enable_plan_cache" = "on", SettingType::Bool, false, "Enables cached plans, which later statements reuse.";
    "meridian.enable_shuffle" = "on", SettingType::Bool, false, "Enables large joins, groups, windows and sorts on all data nodes, which exchange their rows.";
    "meridian.enable_write_fast_paths" = "on", SettingType::Bool, false,
        "Enables the fast paths of writes. Without them, each write takes the general path, and leaves the same rows.";
    "meridian.time_zone_rules" = "", SettingType::Fixed, false, "Shows the release of the time zone rules of this access node.";
    "meridian.role_memory" = "0", integer(0, INTEGER_MAX, SettingUnit::KiB), false, "Limits the memory of a role's statements on each node; 0 for no limit of its own.";
    "meridian.shuffle_threshold" = "100000", integer(0, INTEGER_MAX, SettingUnit::None), false, "Number of rows above which a join, group, window or sort is shuffled between the data nodes.";
    "meridian.show_table_options" = "on", SettingType::Bool, false, "Shows the definition of a hypertable in pg_class.reloptions, from which pg_dump writes it.";
    "password_encryption" = "scram-sha-256", SettingType::Enum(&["scram-sha-256", "md5"]), false,
        "How new passwords are hashed; md5 is rejected.";
    "port" = "5433", SettingType::Fixed, false, "Port of this access node for PostgreSQL's protocol.";
    "role" = "none", SettingType::Fixed, false, "Role whose privileges hold, as chosen by SET ROLE.";
    "row_security" = "on", SettingType::Bool, false, "Applies row-level security. If off, a statement that policies would restrict fails.";
    "scram_iterations" = "4096", integer(4096, 1_000_000, SettingUnit::None), false, "Sets the number of hash rounds for new passwords.";
    "search_path" = "\"$user\", public", SettingType::Text, false,
        "Schemas in which an unqualified name is looked up, in order.";
    "server_encoding" = "UTF8", SettingType::Fixed, true, "Always UTF8: the encoding of all stored text.";
    "server_version" = "15.13", SettingType::Fixed, true, "PostgreSQL release whose SQL and catalogs clients may assume.";
    "server_version_num" = "150013", SettingType::Fixed, false, "The same release as a number.";
    "session_authorization" = "", SettingType::Fixed, true, "Role that the session runs as before any SET ROLE.";
    "is_superuser" = "on", SettingType::Fixed, true, "On if the current role passes all privilege checks.";
    "session_replication_role" = "origin", SettingType::Enum(&["origin", "replica", "local"]), false,
        "With replica, a superuser's writes fire no triggers.";
    "shared_preload_libraries" = "timescaledb", SettingType::Fixed, false, "Always timescaledb, which programs look for here.";
    "ssl" = "off", SettingType::Fixed, false, "On if this access node offers TLS.";
    "standard_conforming_strings" = "on", SettingType::Enum(&["on"]), true,
        "Always on: a backslash is special only in an escape string.";
    "statement_timeout" = "0", integer(0, INTEGER_MAX, SettingUnit::Ms), false,
        "Cancels a statement that runs this long; 0 for no limit.";
    "tcp_keepalives_count" = "0", integer(0, INTEGER_MAX, SettingUnit::None), false,
        "Unanswered keepalive probes after which the connection is closed.";
    "tcp_keepalives_idle" = "0", integer(0, INTEGER_MAX, SettingUnit::S), false,
        "Silence after which the node probes the client.";
    "tcp_keepalives_interval" = "0", integer(0, INTEGER_MAX, SettingUnit::S), false,
        "Pause between two probes of a silent client.";
    "tcp_user_timeout" = "0", integer(0, INTEGER_MAX, SettingUnit::Ms), false,
        "Closes the connection if sent data stays unacknowledged for this long.";
    "timescaledb.hypertable_replication_factor_default" = "1", integer(1, 65_536, SettingUnit::None), false,
        "Number of replicas of each chunk of a new hypertable.";
    "TimeZone" = "UTC", SettingType::TimeZone, true,
        "Zone in which timestamptz values are written, and read if they name none.";
    "transaction_isolation" = "read committed", ISOLATIONS, false, "Isolation of the open transaction.";
    "transaction_timeout" = "0", integer(0, INTEGER_MAX, SettingUnit::Ms), false, "Limits the duration of a transaction in PostgreSQL 17; here only 0.";
    "transaction_read_only" = "off", SettingType::Bool, false, "If on, the open transaction cannot write.";
    "autovacuum" = "off", SettingType::Fixed, false, "Always off: data nodes compact segments by themselves.";
    "shared_buffers" = "16384", SettingType::Fixed, false, "Constant for tools; the caches are those of the data nodes.";
    "track_activities" = "on", SettingType::Fixed, false, "Always on: pg_stat_activity has each session's statement.";
    "wal_level" = "replica", SettingType::Fixed, false, "Constant for tools; there is no logical decoding.";
    "timescaledb.license" = "timescale", SettingType::Fixed, false,
        "Tells programs that compression and continuous aggregates exist.";
};

pub(super) fn all_definitions() -> impl Iterator<Item = &'static SettingDefinition> {
    DEFINITIONS.iter().chain(facts::FACTS).chain(inert::INERT)
}

pub(super) static BY_NAME: LazyLock<HashMap<String, &'static SettingDefinition>> =
    LazyLock::new(|| all_definitions().map(|d| (d.name.to_ascii_lowercase(), d)).collect());

/// Parameters that say who the session is.
pub(super) const IDENTITY: [&str; 3] = ["role", "session_authorization", "is_superuser"];
