//! The state that all statements share: kernels, options and rules.

use std::sync::Arc;

use datafusion::execution::context::QueryPlanner;
use datafusion::execution::runtime_env::RuntimeEnv;
use datafusion::execution::{SessionState, SessionStateBuilder, SessionStateDefaults};
use datafusion::prelude::SessionConfig;

use crate::rules::optimizer::PhysicalRule;
use crate::rules::optimizer::{optimizer_rules, physical_rules};

pub(crate) const BATCH_ROWS: usize = 8192;

/// `planner` makes physical plans with so many `partitions`, and `joins` orders their joins.
/// Statements reach a kernel only through the binder's registry.
pub fn base_state(
    runtime: Arc<RuntimeEnv>,
    planner: Arc<dyn QueryPlanner + Send + Sync>,
    joins: PhysicalRule,
    partitions: usize,
) -> SessionState {
    let mut scalar = SessionStateDefaults::default_scalar_functions();
    scalar.extend(meridian_hyperfunctions::scalar_functions());
    scalar.extend(crate::functions::all());
    let mut aggregate = SessionStateDefaults::default_aggregate_functions();
    aggregate.extend(meridian_hyperfunctions::aggregate_functions());
    SessionStateBuilder::new()
        .with_config(config(partitions))
        .with_runtime_env(runtime)
        .with_query_planner(planner)
        .with_scalar_functions(scalar)
        .with_aggregate_functions(aggregate)
        .with_window_functions(SessionStateDefaults::default_window_functions())
        .with_optimizer_rules(optimizer_rules())
        .with_physical_optimizer_rules(physical_rules(joins))
        .build()
}

fn config(partitions: usize) -> SessionConfig {
    let mut config = SessionConfig::new()
        .with_target_partitions(partitions)
        .with_batch_size(BATCH_ROWS)
        .with_create_default_catalog_and_schema(false)
        .with_round_robin_repartition(false);
    let options = config.options_mut();
    // Every timestamptz array is in UTC. The session's time zone matters only where values are read or written as text.
    options.execution.time_zone = "UTC".parse().ok();
    // The check also compares field metadata, which a UNION of a column with a constant loses.
    options.execution.skip_physical_aggregate_schema_check = true;
    // An array of so sparse keys takes 40 bytes a row, and fits the room that a join keeps for its hash table.
    options.execution.perfect_hash_join_min_key_density = 0.1;
    // Dynamic filters get their values only while the query runs. Fragments are sent to shards as bytes before that.
    options.optimizer.enable_dynamic_filter_pushdown = false;
    options.optimizer.enable_topk_dynamic_filter_pushdown = false;
    options.optimizer.enable_join_dynamic_filter_pushdown = false;
    options.optimizer.enable_aggregate_dynamic_filter_pushdown = false;
    options.optimizer.enable_physical_uncorrelated_scalar_subquery = false;
    config
}
