//! TimescaleDB's functions for data nodes. They state an intent in the catalog; the meta leader moves the chunks.

mod attachments;
mod moves;

use std::sync::Arc;
use std::time::Duration;

use datafusion::scalar::ScalarValue;
use futures::FutureExt;
use meridian_cluster::{CatalogView, Cluster};
use meridian_planner_base::error::SqlError;
use meridian_proto::catalog::{IN_SYNC_MIN_OPTION, Node, NodeRole, NodeState, Table};
use meridian_proto::command::MetaCommand;
use meridian_proto::placement::{NodeChange, PlacementCommand};
use meridian_proto::sqlstate::{
    ACTIVE_SQL_TRANSACTION, DATA_NODE_ASSIGNMENT_ALREADY_EXISTS, DUPLICATE_OBJECT, INSUFFICIENT_PRIVILEGE,
    INVALID_NAME, INVALID_PARAMETER_VALUE, SQLCLIENT_UNABLE_TO_ESTABLISH_SQLCONNECTION, TRANSACTION_RESOLUTION_UNKNOWN,
    UNDEFINED_OBJECT,
};
use meridian_proto::wire::newcomer_client::NewcomerClient;
use meridian_proto::{NodeId, Rejection, wire};

use super::{Answer, CatalogCall, Function, Returns, function, procedure, record};
use crate::virtual_table::{VirtualRow, text};

/// Default port for calls between nodes.
const PORT: u16 = 5435;
/// Longest wait for an answer of another node.
const CALL_WAIT: Duration = Duration::from_secs(10);
/// Longest wait for an invited node to join and open its shards.
const START_WAIT: Duration = Duration::from_secs(60);
/// PostgreSQL's limit for a `name`.
const NAME_BYTES_MAX: usize = 63;

pub(super) const FUNCTIONS: &[Function] = &[
    function("add_data_node", Returns::Record, |call| add(call).boxed()),
    function("alter_data_node", Returns::Record, |call| alter(call).boxed()),
    function("delete_data_node", Returns::Bool, |call| delete(call).boxed()),
    function("ping_data_node", Returns::Bool, |call| ping(call).boxed()),
    function("attach_data_node", Returns::Record, |call| attachments::attach(call).boxed()),
    function("detach_data_node", Returns::Int4, |call| attachments::detach(call).boxed()),
    function("block_new_chunks", Returns::Int4, |call| attachments::set_blocked(true, call).boxed()),
    function("allow_new_chunks", Returns::Int4, |call| attachments::set_blocked(false, call).boxed()),
    function("set_replication_factor", Returns::Void, |call| attachments::set_replication_factor(call).boxed()),
    procedure("move_chunk", |call| moves::transfer(false, call).boxed()),
    procedure("copy_chunk", |call| moves::transfer(true, call).boxed()),
    procedure("cleanup_copy_chunk_operation", |call| moves::clean_up(call).boxed()),
];

async fn add(mut call: CatalogCall) -> Answer {
    call.check_superuser()?;
    let name = call.node_name()?;
    let (host, port) = call.host_and_port()?;
    let host = host.ok_or_else(|| SqlError::new(INVALID_PARAMETER_VALUE, "a host needs to be specified"))?;
    let address = format!("{host}:{}", port.unwrap_or(PORT));
    if let Ok(node) = call.find_node(&name) {
        let if_not_exists = call.is_set()?;
        call.skip_if(if_not_exists, DUPLICATE_OBJECT, format!("data node \"{name}\" already exists"))?;
        return call.server_record(&name, &node.address, &[false; 3]);
    }
    call.check_no_block()?;
    if name.is_empty() || name.len() > NAME_BYTES_MAX || name.contains(char::is_control) {
        return Err(SqlError::new(INVALID_NAME, format!("invalid data node name \"{name}\"")));
    }
    if let Some(other) = call.catalog.view.nodes().find(|node| node.address == address) {
        return Err(SqlError::new(
            DATA_NODE_ASSIGNMENT_ALREADY_EXISTS,
            format!("{address} belongs to the cluster already, as \"{}\"", other.name),
        ));
    }
    call.catalog.audit_call(None);
    invite(call.catalog.maintenance.cluster()?, &name, &address).boxed().await?;
    call.server_record(&name, &address, &[true; 3])
}

/// Tells a waiting data node to join, and waits until it serves.
async fn invite(cluster: &Cluster, name: &str, address: &str) -> Result<(), SqlError> {
    let view = cluster.catalog.current();
    let access_nodes =
        view.nodes().filter(|node| node.role == NodeRole::Access).map(|node| node.address.clone()).collect();
    let mut client = NewcomerClient::new(cluster.channels.channel(address));
    let invited =
        tokio::time::timeout(CALL_WAIT, client.invite(wire::Invitation { name: name.to_owned(), access_nodes })).await;
    match invited.map(|answer| answer.map_err(Rejection::from_status)) {
        Ok(Ok(_)) => {}
        Ok(Err(rejection @ Rejection::Catalog { .. })) => return Err(rejection.into()),
        _ => {
            let message = format!("could not connect to \"{name}\": no new data node waits at {address}");
            return Err(SqlError::new(SQLCLIENT_UNABLE_TO_ESTABLISH_SQLCONNECTION, message)
                .with_hint("Run `meridian start --role data` there, with an empty directory."));
        }
    }
    let mut views = cluster.catalog.subscribe();
    let serves = |view: &Arc<CatalogView>| view.live_data_nodes().any(|node| node.name == name);
    let has_joined = tokio::time::timeout(START_WAIT, views.wait_for(serves)).await.is_ok_and(|view| view.is_ok());
    if has_joined {
        Ok(())
    } else {
        Err(SqlError::new(
            TRANSACTION_RESOLUTION_UNKNOWN,
            format!("data node \"{name}\" has not joined yet; see its log"),
        ))
    }
}

async fn alter(mut call: CatalogCall) -> Answer {
    call.check_superuser()?;
    let node = call.node()?;
    let ((host, port), available) = (call.host_and_port()?, call.flag()?);
    let (old_host, old_port) = split(&node.address);
    let address = format!("{}:{}", host.as_deref().unwrap_or(old_host), port.unwrap_or(old_port));
    let moved = (address != node.address).then(|| NodeChange::Address(address.clone()));
    for change in [moved, available.map(|is| NodeChange::Unavailable(!is))].into_iter().flatten() {
        call.place_now(PlacementCommand::AlterNode { node: node.id, change }).await?;
    }
    let is_available = node.state == NodeState::Live && available.unwrap_or(!node.flags.is_unavailable);
    call.server_record(&node.name, &address, &[is_available])
}

async fn delete(mut call: CatalogCall) -> Answer {
    call.check_superuser()?;
    let (name, if_exists, force) = (call.node_name()?, call.is_set()?, call.is_set()?);
    let Ok(node) = call.find_node(&name) else {
        call.skip_if(if_exists, UNDEFINED_OBJECT, format!("server \"{name}\" does not exist"))?;
        return Ok(false.into());
    };
    let (_repartition, drops_database) = (call.flag()?, call.is_set()?);
    call.place_now(PlacementCommand::DeleteNode { node: node.id, force }).await?;
    if force {
        call.warn_below_in_sync_min(call.catalog.view.tables().map(|table| &**table), node.id);
    }
    if drops_database {
        call.environment.send_notice("WARNING", format!("the data directory of \"{name}\" is not deleted"), None);
    }
    Ok(true.into())
}

/// Whether a data node answers a call in time.
async fn ping(mut call: CatalogCall) -> Answer {
    let node = call.node()?;
    let timeout = call.interval()?.filter(|timeout| timeout.months <= 0 && timeout.days <= 0);
    let wait = timeout.map_or(CALL_WAIT, |timeout| Duration::from_nanos(timeout.nanoseconds.try_into().unwrap_or(0)));
    let deadline = tokio::time::Instant::now() + wait.min(CALL_WAIT);
    Ok(call.catalog.maintenance.cluster()?.data_node_status(node.id, deadline).await.is_ok().into())
}

fn split(address: &str) -> (&str, u16) {
    address.rsplit_once(':').map_or((address, PORT), |(host, port)| (host, port.parse().unwrap_or(PORT)))
}

impl CatalogCall {
    /// The next argument, a flag that is false by default.
    fn is_set(&mut self) -> Result<bool, SqlError> {
        Ok(self.flag()?.unwrap_or(false))
    }

    fn node_name(&mut self) -> Result<String, SqlError> {
        self.text()?.ok_or_else(|| SqlError::new(INVALID_PARAMETER_VALUE, "data node name cannot be NULL"))
    }

    fn node(&mut self) -> Result<Arc<Node>, SqlError> {
        let name = self.node_name()?;
        self.find_node(&name)
    }

    fn find_node(&self, name: &str) -> Result<Arc<Node>, SqlError> {
        let found = self.catalog.view.data_nodes().find(|node| node.name == name).cloned();
        found.ok_or_else(|| SqlError::new(UNDEFINED_OBJECT, format!("server \"{name}\" does not exist")))
    }

    /// Reads host, database and port. The database is skipped, since a data node has only one.
    fn host_and_port(&mut self) -> Result<(Option<String>, Option<u16>), SqlError> {
        let (host, _, port) = (self.text()?, self.text()?, self.integer()?);
        let is_name =
            |host: &str| !host.is_empty() && host.chars().all(|c| c.is_ascii_alphanumeric() || "-._".contains(c));
        let host = host.map(|host| match host.trim_matches(['[', ']']).parse::<std::net::Ipv6Addr>() {
            Ok(address) => Ok(format!("[{address}]")),
            Err(_) if is_name(&host) => Ok(host),
            Err(_) => Err(SqlError::new(INVALID_PARAMETER_VALUE, format!("invalid host \"{host}\""))),
        });
        let port = port.map(|port| {
            let valid = u16::try_from(port).ok().filter(|port| *port > 0);
            valid.ok_or_else(|| SqlError::new(INVALID_PARAMETER_VALUE, format!("invalid port number {port}")))
        });
        Ok((host.transpose()?, port.transpose()?))
    }

    fn server_record(&self, name: &str, address: &str, flags: &[bool]) -> Answer {
        let (host, port) = split(address);
        let server = [text(name), text(host), i32::from(port).into(), text(&self.catalog.database)];
        record(&server.into_iter().chain(flags.iter().copied().map(ScalarValue::from)).collect::<VirtualRow>())
    }

    /// Reports that there is nothing to do, as a notice or as an error.
    fn skip_if(&self, is_lenient: bool, sqlstate: &str, message: String) -> Result<(), SqlError> {
        if !is_lenient {
            return Err(SqlError::new(sqlstate, message));
        }
        self.environment.send_notice("NOTICE", format!("{message}, skipping"), None);
        Ok(())
    }

    pub(super) fn check_superuser(&self) -> Result<(), SqlError> {
        if !self.catalog.actor.is_superuser {
            return Err(SqlError::new(INSUFFICIENT_PRIVILEGE, format!("must be superuser to call {}()", self.name)));
        }
        Ok(())
    }

    /// Rejects a change that ROLLBACK could not undo.
    pub(super) fn check_no_block(&self) -> Result<(), SqlError> {
        self.environment.check_may_maintain(self.name)?;
        if self.catalog.is_in_block {
            return Err(SqlError::new(
                ACTIVE_SQL_TRANSACTION,
                format!("{}() cannot run inside a transaction block", self.name),
            ));
        }
        Ok(())
    }

    /// Names the tables that have fewer data nodes than their writes need, once they do without `node`.
    fn warn_below_in_sync_min<'a>(&self, tables: impl Iterator<Item = &'a Table>, node: NodeId) {
        let view = &self.catalog.view;
        for table in tables.filter(|table| table.in_sync_min > 1) {
            let Some(group) = view.group(table.group) else { continue };
            let takes_chunks = |id: NodeId| group.is_attached(id) && !group.blocked.contains(&id);
            let others = view.data_nodes().filter(|other| other.id != node && !other.flags.is_draining);
            let count = others.filter(|other| takes_chunks(other.id)).count();
            if count >= usize::from(table.in_sync_min) {
                continue;
            }

            let (name, needed) = (&table.name, table.in_sync_min);
            let message = format!(
                "writes to \"{name}\" will fail: its {IN_SYNC_MIN_OPTION} is {needed}, and its data nodes are {count}"
            );
            self.environment.send_notice("WARNING", message, Some("Add a data node, or lower that option."));
        }
    }

    async fn place_now(&self, command: PlacementCommand) -> Result<(), SqlError> {
        self.check_no_block()?;
        self.catalog.change_now(MetaCommand::Placement(command)).await.map(drop)
    }
}
