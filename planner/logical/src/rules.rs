//! Rules that change the shape of a logical plan: decorrelation, and our additions to DataFusion's optimizer.

pub(crate) mod long_chains;
pub(crate) mod long_lists;
pub(crate) mod awaited_sorts;
pub(crate) mod effects;
mod bare_columns;
pub(crate) mod guards;
pub(crate) mod barrier;
pub(crate) mod partial_functions;
pub(crate) mod nested_cases;
pub(crate) mod inherited_order;
pub(crate) mod decorrelate;
pub(crate) mod sorted_inputs;
pub(crate) mod serial_unions;
pub(crate) mod row_by_row;
pub(crate) mod dependencies;
mod group_conditions;
pub(crate) mod multisets;
pub(crate) mod null_keys;
mod late_projections;
mod timestamp_collisions;
mod empty_batches;
mod local_groups;
pub(crate) mod optimizer;
pub(crate) mod lateral_sets;
pub(crate) mod subqueries;
pub(crate) mod wide_outputs;
pub(crate) mod column_copies;
