//! Sets a table's minimum of in-sync replicas (R26). The minimum holds from the transaction's commit on.

use meridian_planner_base::error::SqlError;
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_planner_syntax::name::QualifiedName;
use meridian_planner_syntax::statements::in_sync_min::parse;
use meridian_planner_syntax::statements::table_options::TableOptionMap;
use meridian_proto::catalog::{IN_SYNC_MIN_OPTION, Table};
use meridian_proto::release::ClusterVersion;
use meridian_proto::sqlstate::INVALID_PARAMETER_VALUE;

use super::DdlExecutor;

impl DdlExecutor<'_> {
    pub(super) fn set_in_sync_min(
        &mut self,
        table: Table,
        in_sync_min: u16,
        catalog: &StatementCatalog,
    ) -> Result<(), SqlError> {
        let (table, nodes) = (Table { in_sync_min, ..table }, data_node_count(catalog));
        if in_sync_min > 1 {
            catalog.view.cluster_version().require(ClusterVersion::SECOND, IN_SYNC_MIN_OPTION)?;
        }
        if table.hypertable().is_some() {
            table.check_in_sync_min(table.replication_factor)?;
        } else if in_sync_min > nodes {
            let message =
                format!("{IN_SYNC_MIN_OPTION} ({in_sync_min}) must not exceed the number of data nodes ({nodes})");
            return Err(SqlError::new(INVALID_PARAMETER_VALUE, message));
        }
        self.session.queue_table(table)
    }

    /// Applies the option of CREATE TABLE. Like the replication factor it is lowered, so that a dump fits any cluster.
    pub(super) async fn apply_in_sync_min(
        &mut self,
        options: &TableOptionMap,
        name: &QualifiedName,
    ) -> Result<(), SqlError> {
        let Some(wanted) = options.get(IN_SYNC_MIN_OPTION).map(|value| parse(value)).transpose()? else {
            return Ok(());
        };
        let id = self.session.describing_catalog(false).await?.target(name)?.id;
        let (table, catalog) = self.session.definition(id).await?;
        let written_factor = options.get("replication_factor").and_then(|factor| factor.parse::<u16>().ok());
        let is_valid = table.hypertable().is_none() || written_factor.is_some_and(|factor| wanted <= factor);
        let fitted = if is_valid { wanted.min(data_node_count(&catalog)) } else { wanted };
        if fitted < wanted {
            let message = format!(
                "table \"{}\" gets {IN_SYNC_MIN_OPTION} {fitted} instead of {wanted}, for want of data nodes",
                table.name
            );
            self.session.environment().send_notice(
                "WARNING",
                message,
                Some("Add data nodes, and set the option again."),
            );
        }
        self.set_in_sync_min(table, fitted, &catalog)
    }
}

fn data_node_count(catalog: &StatementCatalog) -> u16 {
    let count = catalog.view.data_nodes().filter(|node| !node.flags.is_draining).count();
    u16::try_from(count).unwrap_or(u16::MAX).max(1)
}
