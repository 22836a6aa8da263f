//! Parameters that exist only because clients set them. None changes a result, and `pg_settings` says so of each.

use super::{Definition, INTEGER_MAX, Kind, Unit, integer};

pub(super) static INERT: &[Definition] = definitions! {
    "backtrace_functions" = "", Kind::Text, false, "Log backtrace for errors in these functions.";
    "constraint_exclusion" = "partition", Kind::Enum(&["partition", "on", "off"]), false, "Enables the planner to use constraints to optimize queries.";
    "cpu_index_tuple_cost" = "0.005", Kind::Real { min: 0.0, max: f64::MAX }, false, "Sets the planner's estimate of the cost of an index entry.";
    "cpu_operator_cost" = "0.0025", Kind::Real { min: 0.0, max: f64::MAX }, false, "Sets the planner's estimate of the cost of an operator.";
    "cpu_tuple_cost" = "0.01", Kind::Real { min: 0.0, max: f64::MAX }, false, "Sets the planner's estimate of the cost of a row.";
    "cursor_tuple_fraction" = "0.1", Kind::Real { min: 0.0, max: 1.0 }, false, "Sets the planner's estimate of the fraction of a cursor's rows that will be retrieved.";
    "default_statistics_target" = "100", integer(1, 10_000, Unit::None), false, "Sets the default statistics target.";
    "default_tablespace" = "", Kind::Text, false, "Sets the default tablespace to create tables and indexes in.";
    "default_text_search_config" = "pg_catalog.english", Kind::Text, false, "Sets default text search configuration.";
    "default_toast_compression" = "pglz", Kind::Enum(&["pglz", "lz4"]), false,
        "Sets the compression method of long values.";
    "default_transaction_deferrable" = "off", Kind::Bool, false, "Sets the default deferrable status of new transactions.";
    "effective_cache_size" = "4194304", integer(1, INTEGER_MAX, Unit::None), false, "Sets the planner's assumption about the total size of the data caches.";
    "effective_io_concurrency" = "1", integer(0, 1000, Unit::None), false, "Number of requests that the disk can take at a time.";
    "enable_async_append" = "on", Kind::Bool, false,
        "Enables the planner's use of asynchronous append plans.";
    "enable_bitmapscan" = "on", Kind::Bool, false, "Enables the planner's use of bitmap-scan plans.";
    "enable_gathermerge" = "on", Kind::Bool, false, "Enables the planner's use of gather merge plans.";
    "enable_hashagg" = "on", Kind::Bool, false, "Enables the planner's use of hashed aggregation plans.";
    "enable_hashjoin" = "on", Kind::Bool, false, "Enables the planner's use of hash join plans.";
    "enable_incremental_sort" = "on", Kind::Bool, false, "Enables the planner's use of incremental sort steps.";
    "enable_indexonlyscan" = "on", Kind::Bool, false, "Enables the planner's use of index-only-scan plans.";
    "enable_indexscan" = "on", Kind::Bool, false, "Enables the planner's use of index-scan plans.";
    "enable_material" = "on", Kind::Bool, false, "Enables the planner's use of materialization.";
    "enable_memoize" = "on", Kind::Bool, false, "Enables the planner's use of memoization.";
    "enable_mergejoin" = "on", Kind::Bool, false, "Enables the planner's use of merge join plans.";
    "enable_nestloop" = "on", Kind::Bool, false, "Enables the planner's use of nested-loop join plans.";
    "enable_parallel_append" = "on", Kind::Bool, false, "Enables the planner's use of parallel append plans.";
    "enable_parallel_hash" = "on", Kind::Bool, false, "Enables the planner's use of parallel hash plans.";
    "enable_partition_pruning" = "on", Kind::Bool, false, "Enables partition pruning; chunks are always pruned.";
    "enable_partitionwise_aggregate" = "off", Kind::Bool, false, "Enables partitionwise aggregation and grouping.";
    "enable_partitionwise_join" = "off", Kind::Bool, false, "Enables partitionwise join.";
    "enable_seqscan" = "on", Kind::Bool, false, "Enables the planner's use of sequential-scan plans.";
    "enable_sort" = "on", Kind::Bool, false, "Enables the planner's use of explicit sort steps.";
    "enable_tidscan" = "on", Kind::Bool, false, "Enables the planner's use of TID scan plans.";
    "escape_string_warning" = "on", Kind::Bool, false, "Warn about backslash escapes in ordinary string literals.";
    "force_parallel_mode" = "off", Kind::Enum(&["off", "on", "regress"]), false, "Forces use of parallel query facilities.";
    "from_collapse_limit" = "8", integer(1, INTEGER_MAX, Unit::None), false, "Sets the FROM-list size beyond which subqueries are not collapsed.";
    "geqo" = "on", Kind::Bool, false, "Enables genetic query optimization.";
    "geqo_threshold" = "12", integer(2, INTEGER_MAX, Unit::None), false, "Sets the number of FROM items beyond which GEQO is used.";
    "hash_mem_multiplier" = "2", Kind::Real { min: 1.0, max: 1000.0 }, false, "Multiple of work_mem to use for hash tables.";
    "jit" = "off", Kind::Bool, false, "Allow JIT compilation.";
    "jit_above_cost" = "100000", Kind::Real { min: -1.0, max: f64::MAX }, false,
        "Sets the cost from which a query is compiled.";
    "jit_inline_above_cost" = "500000", Kind::Real { min: -1.0, max: f64::MAX }, false,
        "Sets the cost from which compiled functions are inlined.";
    "jit_optimize_above_cost" = "500000", Kind::Real { min: -1.0, max: f64::MAX }, false,
        "Sets the cost from which compiled code is optimized.";
    "join_collapse_limit" = "8", integer(1, INTEGER_MAX, Unit::None), false, "Sets the FROM-list size beyond which JOIN constructs are not flattened.";
    "lc_messages" = "C", Kind::Text, false, "Sets the language in which messages are displayed.";
    "maintenance_io_concurrency" = "10", integer(0, 1000, Unit::None), false,
        "Number of requests that maintenance gives the disk at a time.";
    "maintenance_work_mem" = "65536", integer(1024, INTEGER_MAX, Unit::KiB), false, "Sets the maximum memory to be used for maintenance operations.";
    "max_parallel_maintenance_workers" = "2", integer(0, 1024, Unit::None), false, "Sets the maximum number of parallel processes per maintenance operation.";
    "max_parallel_workers" = "8", integer(0, 1024, Unit::None), false, "Sets the maximum number of parallel workers at a time.";
    "max_parallel_workers_per_gather" = "2", integer(0, 1024, Unit::None), false, "Sets the maximum number of parallel processes per executor node.";
    "min_parallel_index_scan_size" = "512", integer(0, INTEGER_MAX, Unit::KiB), false,
        "Sets the size from which an index is scanned in parallel.";
    "min_parallel_table_scan_size" = "8192", integer(0, INTEGER_MAX, Unit::KiB), false,
        "Sets the size from which a table is scanned in parallel.";
    "parallel_leader_participation" = "on", Kind::Bool, false,
        "Lets the leader of a parallel plan run parts of it.";
    "parallel_setup_cost" = "1000", Kind::Real { min: 0.0, max: f64::MAX }, false, "Sets the planner's estimate of the cost of starting workers.";
    "parallel_tuple_cost" = "0.1", Kind::Real { min: 0.0, max: f64::MAX }, false, "Sets the planner's estimate of the cost of handing a row to the leader.";
    "plan_cache_mode" = "auto", Kind::Enum(&["auto", "force_generic_plan", "force_custom_plan"]), false, "Controls the planner's selection of custom or generic plan.";
    "quote_all_identifiers" = "off", Kind::Bool, false, "When generating SQL fragments, quote all identifiers.";
    "random_page_cost" = "4", Kind::Real { min: 0.0, max: f64::MAX }, false, "Sets the planner's estimate of the cost of a nonsequentially fetched disk page.";
    "seq_page_cost" = "1", Kind::Real { min: 0.0, max: f64::MAX }, false, "Sets the planner's estimate of the cost of a sequentially fetched disk page.";
    "synchronize_seqscans" = "on", Kind::Bool, false, "Enable synchronized sequential scans.";
    "synchronous_commit" = "on", Kind::Enum(&["on", "off", "local", "remote_write", "remote_apply"]), false, "Sets the current transaction's synchronization level.";
    "temp_buffers" = "1024", integer(100, INTEGER_MAX, Unit::None), false, "Sets the maximum number of temporary buffers used by each session.";
    "temp_tablespaces" = "", Kind::Text, false,
        "Sets the tablespaces of temporary tables and files.";
    "transaction_deferrable" = "off", Kind::Bool, false, "Whether to defer a read-only serializable transaction.";
    "vacuum_cost_delay" = "0", Kind::Real { min: 0.0, max: 100.0 }, false, "Vacuum cost delay in milliseconds.";
    "work_mem" = "4096", integer(64, INTEGER_MAX, Unit::KiB), false, "Sets the maximum memory to be used for query workspaces.";
    "xmlbinary" = "base64", Kind::Enum(&["base64", "hex"]), false, "Sets how binary values are to be encoded in XML.";
    "xmloption" = "content", Kind::Enum(&["content", "document"]), false, "Sets whether XML data is to be considered as documents or content fragments.";
};
