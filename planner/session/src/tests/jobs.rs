//! Tests functions about policies and jobs: what they ask of the catalog, and their errors.

use meridian_planner_catalog::statement_catalog::DeferredCommands;
use meridian_proto::job::Job;

use super::chunks::{assert_rejected, compressing, notices};
use super::*;

/// A bench in a transaction block, so that changes of the catalog stay visible.
fn bench() -> QueryHarness {
    let mut bench = compressing();
    bench.catalog.deferred = Some(DeferredCommands::default());
    bench
}

fn jobs(bench: &QueryHarness) -> Vec<Job> {
    let commands = bench.catalog.deferred.as_ref().unwrap().commands().into_iter();
    let job = |command| if let MetaCommand::CreateJob(job) = command { Some(*job) } else { None };
    commands.filter_map(job).collect()
}

const SHOWN: &str = "SELECT job_id, application_name, schedule_interval, max_runtime, max_retries, retry_period, \
                     proc_name, owner, scheduled, fixed_schedule, config, hypertable_name, check_name \
                     FROM timescaledb_information.jobs";

#[test]
fn policies_have_timescaledbs_defaults() {
    let shown = |add: &str| {
        let bench = bench();
        assert_eq!(bench.strings(&format!("SELECT {add}")), ["1000"]);
        bench.strings(SHOWN).remove(0)
    };
    assert_eq!(
        shown("add_retention_policy('metrics', INTERVAL '7 days')"),
        "1000|Retention Policy [1000]|1 day|00:05:00|-1|00:05:00|policy_retention|meridian|t|f|\
         {\"drop_after\": \"7 days\", \"hypertable_id\": 1}|metrics|policy_retention_check"
    );
    assert_eq!(
        shown("add_compression_policy('metrics', compress_after => INTERVAL '7 days')"),
        "1000|Compression Policy [1000]|12:00:00|00:00:00|-1|01:00:00|policy_compression|meridian|t|f|\
         {\"hypertable_id\": 1, \"compress_after\": \"7 days\"}|metrics|policy_compression_check"
    );
    assert!(
        shown("add_job('policy_retention', '1 h', '{\"hypertable_id\": 1, \"drop_after\": \"1 day\"}')")
            .starts_with("1000|Retention Policy [1000]|01:00:00|00:00:00|-1|00:05:00|policy_retention|meridian|t|t|")
    );
}

#[test]
fn a_policy_that_exists_is_kept() {
    let bench = bench();
    let add = |arguments: &str| format!("SELECT add_retention_policy('metrics', {arguments})");
    assert_eq!(bench.strings(&add("INTERVAL '1 day'")), ["1000"]);
    assert_rejected(
        &bench,
        &add("INTERVAL '1 day'"),
        "42710",
        "retention policy already exists for hypertable \"metrics\"",
    );
    assert_eq!(bench.strings(&add("INTERVAL '1 day', if_not_exists => true")), ["-1"]);
    assert_eq!(notices(&bench), ["retention policy already exists for hypertable \"metrics\", skipping"]);
    assert_eq!(bench.strings(&add("INTERVAL '2 days', true")), ["-1"]);
    assert_eq!(notices(&bench), ["retention policy already exists for hypertable \"metrics\""]);
    assert_eq!(bench.strings("SELECT remove_retention_policy('metrics')"), [""]);
    let remove = "SELECT remove_retention_policy('metrics')";
    assert_rejected(&bench, remove, "42704", "retention policy not found for hypertable \"metrics\"");
    assert_eq!(bench.strings("SELECT remove_compression_policy('metrics', if_exists => true)"), ["f"]);
    assert_eq!(notices(&bench), ["compression policy not found for hypertable \"metrics\", skipping"]);
}

#[test]
fn invalid_policies_are_rejected() {
    let bench = bench();
    let check = |sql: &str, sqlstate: &str, message: &str| assert_rejected(&bench, sql, sqlstate, message);
    check("SELECT add_retention_policy('nowhere', INTERVAL '1 day')", "42P01", "relation \"nowhere\" does not exist");
    let hosts = "\"hosts\" is not a hypertable or a continuous aggregate";
    check("SELECT add_retention_policy('hosts', INTERVAL '1 day')", "TS001", hosts);
    check("SELECT add_retention_policy('metrics', 5)", "22023", "invalid value for parameter drop_after");
    let one_of = "need to specify one of \"drop_after\" or \"drop_created_before\"";
    check("SELECT add_retention_policy('metrics')", "22023", one_of);
    let months = "month intervals cannot have day or time component";
    let config = "'{\"hypertable_id\": 1, \"drop_after\": \"1 day\"}'";
    check(&format!("SELECT add_job('policy_retention', '1 month 1 day', {config})"), "0A000", months);
    check(&format!("SELECT add_job('mine', '1 day', {config})"), "42883", "function \"mine\" does not exist");
    let key = "could not find drop_after in config for job";
    check("SELECT add_job('policy_retention', '1 day', '{\"hypertable_id\": 1}')", "XX000", key);
    check("SELECT add_job('policy_retention', NULL)", "22023", "schedule interval cannot be NULL");
    check("SELECT alter_job(1234)", "42704", "job 1234 not found");
    check("SELECT delete_job(1234)", "42704", "job 1234 not found");
    check("SELECT delete_job(1234)", "42704", "job 1234 not found");
    check("SELECT run_job(1234)", "42809", "run_job(integer) is a procedure");
    check("SELECT drop_chunks('metrics')", "22023", "invalid time range for dropping chunks");
    assert_eq!(jobs(&bench), []);
}

#[test]
fn a_job_is_altered_in_a_select_list_and_in_from() {
    let bench = bench();
    bench.strings("SELECT add_retention_policy('metrics', INTERVAL '7 days', schedule_interval => INTERVAL '2 h')");
    let altered = bench.strings(
        "SELECT schedule_interval, max_retries, scheduled, config, next_start, fixed_schedule \
         FROM alter_job(1000, schedule_interval => '5 minutes', max_retries => 3, scheduled => false, \
         config => '{\"drop_after\": \"1 day\", \"hypertable_id\": 1}', next_start => '2030-01-01Z')",
    );
    let config = "{\"drop_after\": \"1 day\", \"hypertable_id\": 1}";
    assert_eq!(altered, [format!("00:05:00|3|f|{config}|2030-01-01 00:00:00+00|f")]);
    let record =
        bench.strings("SELECT alter_job(job_id, scheduled => true) FROM timescaledb_information.jobs").remove(0);
    assert_eq!(
        record,
        "(1000,00:05:00,00:05:00,3,00:05:00,t,\"{\"\"drop_after\"\": \"\"1 day\"\", \"\"hypertable_id\"\": 1}\",\
         \"2030-01-01 00:00:00+00\",_timescaledb_functions.policy_retention_check,f,,,\"Retention Policy [1000]\")"
    );
    assert_eq!(bench.strings("SELECT * FROM alter_job(7, if_exists => true)"), [["NULL"; 13].join("|")]);
    assert_eq!(notices(&bench), ["job 7 not found, skipping"]);
}

#[test]
fn chunks_are_dropped_by_the_bounds_of_show_chunks() {
    let bench = bench();
    let shown = bench.strings("SELECT show_chunks('metrics', older_than => '1970-01-02')");
    assert_eq!(shown.len(), 4);
    assert_eq!(bench.strings("SELECT drop_chunks('metrics', older_than => '1970-01-02')"), shown);
    assert_eq!(bench.strings("SELECT c FROM drop_chunks('metrics', '1970-01-02', verbose => true) c"), shown);
    assert_eq!(notices(&bench)[0], format!("dropping chunk {}", shown[0]));
    assert_eq!(bench.strings("SELECT count(*) FROM drop_chunks('metrics', newer_than => INTERVAL '1 day')"), ["0"]);
}

#[test]
fn widths_of_chunks_are_in_units_of_the_time_column() {
    let bench = bench();
    let check = |sql: &str, sqlstate: &str, message: &str| assert_rejected(&bench, sql, sqlstate, message);
    assert_eq!(bench.strings("SELECT set_chunk_time_interval('metrics', INTERVAL '2 hours')"), [""]);
    let changed = bench.catalog.deferred.as_ref().unwrap().commands();
    assert!(format!("{changed:?}").contains("ChunkInterval(7200000000)"), "{changed:?}");
    let missing = "hypertable \"metrics\" does not have a matching dimension";
    check("SELECT set_chunk_time_interval('metrics', 5, 'host')", "TS002", missing);
    let range = "invalid interval: must be between 1 and 9223372036854775807";
    check("SELECT set_partitioning_interval('metrics', 0)", "22023", range);
    assert_eq!(bench.strings("SELECT detach_tablespaces('metrics')"), ["0"]);
    assert_eq!(bench.strings("SELECT show_tablespaces('metrics')"), Vec::<String>::new());
}
