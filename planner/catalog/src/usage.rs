//! The usage of all nodes, as far as the role of a statement may see it.

use std::sync::Arc;

use meridian_proto::catalog::Node;
use meridian_proto::role::MONITOR;
use meridian_proto::wire::{GatewayUsage, StatementUsage, TableUsage, UsageRequest, UsageResponse};
use meridian_proto::{DatabaseId, RoleId};

use crate::statement_catalog::StatementCatalog;

impl StatementCatalog {
    pub(crate) async fn usage(&self, request: UsageRequest) -> Vec<(Arc<Node>, UsageResponse)> {
        match &self.activity.peers {
            Some(peers) => peers.usage(request).await,
            None => Vec::new(),
        }
    }

    /// The counts of access nodes and data nodes.
    pub(crate) async fn usage_of_all(&self) -> Vec<(Arc<Node>, UsageResponse)> {
        self.usage(UsageRequest { with_data: true, ..UsageRequest::default() }).await
    }

    pub(crate) async fn usage_of_gateways(&self, request: UsageRequest) -> impl Iterator<Item = GatewayUsage> + use<> {
        self.usage(request).await.into_iter().filter_map(|(_, usage)| usage.gateway)
    }

    /// The statements of all access nodes. Those of other roles have id 0 and no text, except for `pg_monitor`.
    /// Their examples hold values of rows, so only superusers see them.
    pub(crate) async fn statement_usage(&self) -> Vec<StatementUsage> {
        let gateways = self.usage_of_gateways(UsageRequest { with_statements: true, ..UsageRequest::default() }).await;
        let mut statements = StatementUsage::merged(gateways.flat_map(|gateway| gateway.statements));
        statements.retain(|statement| self.view.database(DatabaseId(statement.database)).is_some());
        for statement in statements.iter_mut().filter(|statement| !self.actor.acts_as(RoleId(statement.role))) {
            statement.example.clear();
            if !self.actor.acts_as(MONITOR) {
                (statement.id, statement.text) = (0, "<insufficient privilege>".to_owned());
            }
        }
        statements
    }
}

/// The counts of tables in a node's answer, whichever role the node has.
pub(crate) fn tables_of(usage: &UsageResponse) -> impl Iterator<Item = &TableUsage> {
    usage.gateway.iter().flat_map(|node| &node.tables).chain(usage.data.iter().flat_map(|node| &node.tables))
}
