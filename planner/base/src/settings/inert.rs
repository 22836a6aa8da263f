//! Parameters that exist only because clients set them. None changes a result, and `pg_settings` says so of each.

use super::definition::{INTEGER_MAX, SettingDefinition, SettingType, SettingUnit, integer};

pub(super) static INERT: &[SettingDefinition] = definitions! {
    "backtrace_functions" = "", SettingType::Text, false, "PostgreSQL's C functions whose errors get a stack trace.";
    "constraint_exclusion" = "partition", SettingType::Enum(&["partition", "on", "off"]), false,
        "PostgreSQL's pruning by CHECK constraints; chunks are always pruned.";
    "cpu_index_tuple_cost" = "0.005", SettingType::Real { min: 0.0, max: f64::MAX }, false,
        "Weight of an index entry in PostgreSQL's cost model.";
    "cpu_operator_cost" = "0.0025", SettingType::Real { min: 0.0, max: f64::MAX }, false,
        "Weight of an operator call in PostgreSQL's cost model.";
    "cpu_tuple_cost" = "0.01", SettingType::Real { min: 0.0, max: f64::MAX }, false,
        "Weight of a row in PostgreSQL's cost model.";
    "cursor_tuple_fraction" = "0.1", SettingType::Real { min: 0.0, max: 1.0 }, false,
        "Share of a cursor's result that PostgreSQL optimizes for.";
    "default_statistics_target" = "100", integer(1, 10_000, SettingUnit::None), false,
        "Detail of the column statistics that PostgreSQL's ANALYZE collects.";
    "default_tablespace" = "", SettingType::Text, false,
        "Where PostgreSQL would store a new table; the meta group places chunks.";
    "default_text_search_config" = "pg_catalog.english", SettingType::Text, false,
        "Language of text search, which Meridian lacks.";
    "default_toast_compression" = "pglz", SettingType::Enum(&["pglz", "lz4"]), false,
        "Codec for PostgreSQL's oversized values; segments choose their own.";
    "default_transaction_deferrable" = "off", SettingType::Bool, false,
        "DEFERRABLE for new transactions, which matters only for SERIALIZABLE.";
    "default_with_oids" = "off", SettingType::Bool, false, "Always off. The dumps of older releases of PostgreSQL set it.";
    "effective_cache_size" = "4194304", integer(1, INTEGER_MAX, SettingUnit::None), false,
        "Cache size in PostgreSQL's cost model.";
    "effective_io_concurrency" = "1", integer(0, 1000, SettingUnit::None), false, "Number of requests that the disk can take at a time.";
    "enable_async_append" = "on", SettingType::Bool, false, "PostgreSQL's planner switch for concurrent foreign scans.";
    "enable_bitmapscan" = "on", SettingType::Bool, false, "PostgreSQL's planner switch for Bitmap Heap Scan.";
    "enable_gathermerge" = "on", SettingType::Bool, false, "PostgreSQL's planner switch for Gather Merge.";
    "enable_hashagg" = "on", SettingType::Bool, false, "PostgreSQL's planner switch for HashAggregate.";
    "enable_hashjoin" = "on", SettingType::Bool, false, "PostgreSQL's planner switch for Hash Join.";
    "enable_incremental_sort" = "on", SettingType::Bool, false, "PostgreSQL's planner switch for Incremental Sort.";
    "enable_indexonlyscan" = "on", SettingType::Bool, false, "PostgreSQL's planner switch for Index Only Scan.";
    "enable_indexscan" = "on", SettingType::Bool, false, "PostgreSQL's planner switch for Index Scan.";
    "enable_material" = "on", SettingType::Bool, false, "PostgreSQL's planner switch for Materialize.";
    "enable_memoize" = "on", SettingType::Bool, false, "PostgreSQL's planner switch for Memoize.";
    "enable_mergejoin" = "on", SettingType::Bool, false, "PostgreSQL's planner switch for Merge Join.";
    "enable_nestloop" = "on", SettingType::Bool, false, "PostgreSQL's planner switch for Nested Loop.";
    "enable_parallel_append" = "on", SettingType::Bool, false, "PostgreSQL's planner switch for Parallel Append.";
    "enable_parallel_hash" = "on", SettingType::Bool, false, "PostgreSQL's planner switch for Parallel Hash.";
    "enable_partition_pruning" = "on", SettingType::Bool, false,
        "PostgreSQL's planner switch for skipping partitions; chunks are always pruned.";
    "enable_partitionwise_aggregate" = "off", SettingType::Bool, false,
        "PostgreSQL's planner switch for grouping each partition by itself.";
    "enable_partitionwise_join" = "off", SettingType::Bool, false,
        "PostgreSQL's planner switch for joining matching partitions.";
    "enable_seqscan" = "on", SettingType::Bool, false, "PostgreSQL's planner switch for Seq Scan.";
    "enable_sort" = "on", SettingType::Bool, false, "PostgreSQL's planner switch for Sort.";
    "enable_tidscan" = "on", SettingType::Bool, false, "PostgreSQL's planner switch for Tid Scan.";
    "escape_string_warning" = "on", SettingType::Bool, false,
        "A warning that applies only without standard_conforming_strings.";
    "force_parallel_mode" = "off", SettingType::Enum(&["off", "on", "regress"]), false,
        "PostgreSQL's switch for testing parallel plans.";
    "from_collapse_limit" = "8", integer(1, INTEGER_MAX, SettingUnit::None), false,
        "Most relations that PostgreSQL merges from subqueries into one join problem.";
    "geqo" = "on", SettingType::Bool, false, "PostgreSQL's randomized search for a join order.";
    "geqo_threshold" = "12", integer(2, INTEGER_MAX, SettingUnit::None), false,
        "Number of relations from which PostgreSQL uses its randomized join search.";
    "hash_mem_multiplier" = "2", SettingType::Real { min: 1.0, max: 1000.0 }, false,
        "Factor on work_mem for PostgreSQL's hash tables.";
    "jit" = "off", SettingType::Bool, false, "PostgreSQL's compilation of expressions to machine code.";
    "jit_above_cost" = "100000", SettingType::Real { min: -1.0, max: f64::MAX }, false,
        "Sets the cost from which a query is compiled.";
    "jit_inline_above_cost" = "500000", SettingType::Real { min: -1.0, max: f64::MAX }, false,
        "Sets the cost from which compiled functions are inlined.";
    "jit_optimize_above_cost" = "500000", SettingType::Real { min: -1.0, max: f64::MAX }, false,
        "Sets the cost from which compiled code is optimized.";
    "join_collapse_limit" = "8", integer(1, INTEGER_MAX, SettingUnit::None), false,
        "Most relations whose written join order PostgreSQL changes.";
    "lc_messages" = "C", SettingType::Text, false, "Language of errors; Meridian's are English.";
    "maintenance_io_concurrency" = "10", integer(0, 1000, SettingUnit::None), false,
        "Number of requests that maintenance gives the disk at a time.";
    "maintenance_work_mem" = "65536", integer(1024, INTEGER_MAX, SettingUnit::KiB), false,
        "Memory for PostgreSQL's VACUUM and index builds.";
    "max_parallel_maintenance_workers" = "2", integer(0, 1024, SettingUnit::None), false,
        "Processes for one index build in PostgreSQL.";
    "max_parallel_workers" = "8", integer(0, 1024, SettingUnit::None), false,
        "Processes for all parallel plans in PostgreSQL.";
    "max_parallel_workers_per_gather" = "2", integer(0, 1024, SettingUnit::None), false,
        "Processes for one parallel plan in PostgreSQL.";
    "max_stack_depth" = "2048", integer(100, INTEGER_MAX, SettingUnit::KiB), false, "Stack of a process of PostgreSQL.";
    "min_parallel_index_scan_size" = "512", integer(0, INTEGER_MAX, SettingUnit::KiB), false,
        "Sets the size from which an index is scanned in parallel.";
    "min_parallel_table_scan_size" = "8192", integer(0, INTEGER_MAX, SettingUnit::KiB), false,
        "Sets the size from which a table is scanned in parallel.";
    "parallel_leader_participation" = "on", SettingType::Bool, false,
        "Lets the leader of a parallel plan run parts of it.";
    "parallel_setup_cost" = "1000", SettingType::Real { min: 0.0, max: f64::MAX }, false,
        "Weight of starting a parallel plan in PostgreSQL's cost model.";
    "parallel_tuple_cost" = "0.1", SettingType::Real { min: 0.0, max: f64::MAX }, false,
        "Weight of a row that passes between processes in PostgreSQL's cost model.";
    "plan_cache_mode" = "auto", SettingType::Enum(&["auto", "force_generic_plan", "force_custom_plan"]), false,
        "When PostgreSQL reuses a plan; see meridian.enable_plan_cache.";
    "quote_all_identifiers" = "off", SettingType::Bool, false,
        "Asks PostgreSQL to quote every name in the definitions that it prints.";
    "random_page_cost" = "4", SettingType::Real { min: 0.0, max: f64::MAX }, false,
        "Weight of a random read in PostgreSQL's cost model.";
    "seq_page_cost" = "1", SettingType::Real { min: 0.0, max: f64::MAX }, false,
        "Weight of a sequential read in PostgreSQL's cost model.";
    "synchronize_seqscans" = "on", SettingType::Bool, false,
        "Lets PostgreSQL's concurrent scans of a table share their reads.";
    "synchronous_commit" = "on", SettingType::Enum(&["on", "off", "local", "remote_write", "remote_apply"]), false,
        "What COMMIT waits for in PostgreSQL; here always for all in-sync replicas.";
    "temp_buffers" = "1024", integer(100, INTEGER_MAX, SettingUnit::None), false,
        "Cache of a PostgreSQL session for its temporary tables.";
    "temp_tablespaces" = "", SettingType::Text, false, "Where PostgreSQL would store temporary data.";
    "transaction_deferrable" = "off", SettingType::Bool, false, "DEFERRABLE, which only SERIALIZABLE would use.";
    "vacuum_cost_delay" = "0", SettingType::Real { min: 0.0, max: 100.0 }, false, "Pause that throttles PostgreSQL's VACUUM.";
    "work_mem" = "4096", integer(64, INTEGER_MAX, SettingUnit::KiB), false,
        "Memory for one sort or hash table in PostgreSQL; statements share a pool here.";
    "xmlbinary" = "base64", SettingType::Enum(&["base64", "hex"]), false,
        "Encoding of bytea within XML, which Meridian lacks.";
    "xmloption" = "content", SettingType::Enum(&["content", "document"]), false,
        "Default form of XML input, which Meridian lacks.";
};
