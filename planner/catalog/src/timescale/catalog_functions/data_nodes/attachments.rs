//! The data nodes and the replication factor of hypertables. Their changes are part of the transaction. `repartition`
//! has no effect, since slots move between nodes and their number stays.

use std::sync::Arc;

use meridian_planner_base::error::SqlError;
use meridian_proto::catalog::{Node, Table};
use meridian_proto::command::MetaCommand;
use meridian_proto::placement::{PlacementCommand, TableChange};
use meridian_proto::sqlstate::{
    DATA_NODE_ALREADY_ATTACHED, DATA_NODE_NOT_ATTACHED, INVALID_PARAMETER_VALUE, OBJECT_NOT_IN_PREREQUISITE_STATE,
};
use meridian_proto::{NodeId, TableId};

use crate::timescale::catalog_functions::{Answer, CatalogCall, nothing, record};
use crate::virtual_table::text;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Attachment {
    Detached,
    Blocked,
    Open,
}

pub(super) async fn set_replication_factor(mut call: CatalogCall) -> Answer {
    let table = call.placed_table()?.ok_or_else(no_table)?;
    let factor = call.integer()?.and_then(|factor| u16::try_from(factor).ok()).filter(|factor| *factor > 0);
    let factor = factor.ok_or_else(|| SqlError::new(INVALID_PARAMETER_VALUE, "invalid replication factor"))?;
    call.alter_tables(vec![table.id], TableChange::ReplicationFactor(factor), false).await?;
    Ok(nothing())
}

pub(super) async fn attach(mut call: CatalogCall) -> Answer {
    let (node, table, if_not_attached) = (call.node()?, call.placed_table()?.ok_or_else(no_table)?, call.is_set()?);
    if call.attachment(&table, node.id) == Attachment::Detached {
        call.alter_tables(vec![table.id], TableChange::Attach(node.id), false).await?;
    } else {
        let message = format!("data node \"{}\" is already attached to hypertable \"{}\"", node.name, table.name);
        call.skip_if(if_not_attached, DATA_NODE_ALREADY_ATTACHED, message)?;
    }
    let id = table.hypertable().map(|hypertable| hypertable.id.cast_signed());
    record(&[id.into(), id.into(), text(&node.name)])
}

pub(super) async fn detach(mut call: CatalogCall) -> Answer {
    let (node, table, if_attached, force) = (call.node()?, call.placed_table()?, call.is_set()?, call.is_set()?);
    let tables = call.attached_tables(&node, table, if_attached)?.iter().map(|table| table.id).collect();
    call.alter_tables(tables, TableChange::Detach(node.id), force).await
}

pub(super) async fn set_blocked(is_blocked: bool, mut call: CatalogCall) -> Answer {
    let (node, table, force) = (call.node()?, call.placed_table()?, call.is_set()?);
    let mut tables = call.attached_tables(&node, table, false)?;
    tables.retain(|table| (call.attachment(table, node.id) == Attachment::Blocked) != is_blocked);
    let change = if is_blocked { TableChange::Block(node.id) } else { TableChange::Allow(node.id) };
    call.alter_tables(tables.iter().map(|table| table.id).collect(), change, force).await
}

fn no_table() -> SqlError {
    SqlError::new(INVALID_PARAMETER_VALUE, "hypertable cannot be NULL")
}

impl CatalogCall {
    /// The next argument, a hypertable that is committed and so has a placement.
    fn placed_table(&mut self) -> Result<Option<Arc<Table>>, SqlError> {
        let Some(name) = self.text()? else { return Ok(None) };
        let (table, _) = self.hypertable(&name)?;
        let stored = self.catalog.view.table(table.id).filter(|stored| stored.hypertable().is_some());
        let is_new = || {
            SqlError::new(
                OBJECT_NOT_IN_PREREQUISITE_STATE,
                format!("hypertable \"{}\" is not committed yet", table.name),
            )
            .with_hint("Commit first, or give replication_factor and data_nodes when you create it.")
        };
        stored.cloned().map(Some).ok_or_else(is_new)
    }

    /// The given hypertable or all of them, as far as they use a node.
    fn attached_tables(
        &self,
        node: &Node,
        given: Option<Arc<Table>>,
        is_lenient: bool,
    ) -> Result<Vec<Arc<Table>>, SqlError> {
        let is_attached = |table: &Arc<Table>| self.attachment(table, node.id) != Attachment::Detached;
        match given {
            Some(table) if is_attached(&table) => Ok(vec![table]),
            Some(table) => {
                let message = format!("data node \"{}\" is not attached to hypertable \"{}\"", node.name, table.name);
                self.skip_if(is_lenient, DATA_NODE_NOT_ATTACHED, message).map(|()| Vec::new())
            }
            None => {
                let tables = self.catalog.tables().into_iter().filter(|table| table.hypertable().is_some());
                tables.filter(is_attached).map(|table| self.catalog.check_table_owner(&table).map(|()| table)).collect()
            }
        }
    }

    /// A table's attachment to a node, with the changes of the open transaction.
    fn attachment(&self, table: &Table, node: NodeId) -> Attachment {
        let deferred = self.catalog.deferred.as_ref().map_or_default(|deferred| deferred.commands());
        let changed = self.catalog.overlay.jobs.iter().chain(&deferred).rev().find_map(|command| {
            let MetaCommand::Placement(PlacementCommand::AlterTables { tables, change, .. }) = command else {
                return None;
            };
            let (other, attachment) = match *change {
                TableChange::Attach(other) | TableChange::Allow(other) => (other, Attachment::Open),
                TableChange::Block(other) => (other, Attachment::Blocked),
                TableChange::Detach(other) => (other, Attachment::Detached),
                TableChange::ReplicationFactor(_) => return None,
            };
            (other == node && tables.contains(&table.id)).then_some(attachment)
        });
        changed.unwrap_or_else(|| match self.catalog.view.group(table.group) {
            Some(group) if group.blocked.contains(&node) => Attachment::Blocked,
            Some(group) if group.is_attached(node) => Attachment::Open,
            _ => Attachment::Detached,
        })
    }

    /// Answers the number of tables, without the continuous aggregates that follow one of them.
    async fn alter_tables(&self, tables: Vec<TableId>, change: TableChange, force: bool) -> Answer {
        self.environment.check_may_maintain(self.name)?;
        let follows =
            |id: TableId| self.catalog.aggregate_in(id).is_some_and(|aggregate| tables.contains(&aggregate.source.id));
        let count = i32::try_from(tables.iter().filter(|id| !follows(**id)).count()).unwrap_or(i32::MAX);
        let left_node = match change {
            TableChange::Detach(node) | TableChange::Block(node) if force => Some(node),
            _ => None,
        };
        let command = PlacementCommand::AlterTables { tables: tables.clone(), change, force };
        self.catalog.change(MetaCommand::Placement(command)).await?;

        if let Some(node) = left_node {
            let changed = tables.iter().filter_map(|id| self.catalog.view.table(*id));
            self.warn_below_in_sync_min(changed.map(|table| &**table), node);
        }
        Ok(count.into())
    }
}
