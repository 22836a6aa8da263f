//! The table option `min_in_sync_replicas`, which plain tables have too.

use meridian_planner_base::error::SqlError;
use meridian_proto::catalog::IN_SYNC_MIN_OPTION;
use meridian_proto::sqlstate::INVALID_PARAMETER_VALUE;

/// Whether an option is this one. It may have the namespace of `replication_factor`, beside which it usually stands.
pub(crate) fn is_named(namespace: Option<&str>, name: &str) -> bool {
    name == IN_SYNC_MIN_OPTION && matches!(namespace, None | Some("timescaledb" | "tsdb"))
}

pub fn parse(value: &str) -> Result<u16, SqlError> {
    value.trim().parse().ok().filter(|count| *count > 0).ok_or_else(|| {
        SqlError::new(INVALID_PARAMETER_VALUE, format!("invalid value for option \"{IN_SYNC_MIN_OPTION}\": {value}"))
            .with_detail("Valid values are integers between 1 and the table's replication factor.")
    })
}
