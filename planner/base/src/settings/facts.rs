//! Parameters that monitoring tools read. Each tells a fact about the server, and cannot be changed.

use super::definition::{SettingDefinition, SettingType, SettingUnit, integer};

pub(super) static FACTS: &[SettingDefinition] = definitions! {
    "archive_mode" = "off", SettingType::Fixed, false, "Shows that no command archives the WAL.";
    "autovacuum_max_workers" = "0", SettingType::Fixed, false, "Shows that there are no autovacuum processes.";
    "data_checksums" = "on", SettingType::Fixed, false, "Shows that all stored data has checksums.";
    "data_directory" = "", SettingType::Fixed, false, "Shows the access node's data directory to superusers.";
    "fsync" = "on", SettingType::Fixed, false, "Shows that every commit is synced to disk.";
    "log_destination" = "stderr", SettingType::Fixed, false, "Shows where the node writes its log.";
    "logging_collector" = "off", SettingType::Fixed, false, "Shows that the node writes no log files.";
    "max_logical_replication_workers" = "0", SettingType::Fixed, false, "Shows that there is no logical replication.";
    "max_prepared_transactions" = "0", SettingType::Fixed, false, "Shows that there is no PREPARE TRANSACTION.";
    "max_replication_slots" = "0", SettingType::Fixed, false, "Shows that there are no replication slots.";
    "max_wal_senders" = "0", SettingType::Fixed, false, "Shows that no standby of PostgreSQL can connect.";
    "max_worker_processes" = "0", SettingType::Fixed, false, "Shows that a node starts no other processes.";
    "track_activity_query_size" = "1024", SettingType::Fixed, false, "Shows the bytes of a statement that pg_stat_activity has.";
    "track_commit_timestamp" = "off", SettingType::Fixed, false, "Shows that commit times cannot be looked up by transaction.";
    "track_counts" = "on", SettingType::Fixed, false, "Shows that rows and transactions are counted.";
    "track_functions" = "none", SettingType::Fixed, false, "Shows that calls of functions are not counted.";
    "track_io_timing" = "off", SettingType::Fixed, false, "Shows that the I/O of statements is not timed.";
    "log_min_duration_sample" = "-1", integer(-1, -1, SettingUnit::Ms), false, "Shows that the log samples no statements.";
};
