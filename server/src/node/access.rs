//! The access role: a member of the meta group, and the gateway on top of it.

use std::sync::Arc;
use std::time::Duration;

use meridian_cluster::{Cluster, TransactionClient};
use meridian_meta::{BootstrapMode, MemberOptions, MetaMember};
use meridian_planner::pg::WaitingRoom;
use meridian_planner::{Gateway, GatewayOptions};
use meridian_planner::{GatewayContext, StatementResources};
use meridian_proto::command::{CommandReply, MetaCommand};
use meridian_proto::role::{self, BOOTSTRAP_NAME};
use meridian_proto::{NodeId, Rejection};
use tokio::net::TcpStream;
use tokio::sync::{RwLock, mpsc};
use tokio::time::Instant;

use super::Node;
use super::grpc::ServiceRouter;
use crate::admin::{AccessSource, MetricSources};
use crate::config::{NodeBudgets, NodeConfig, ProcessRole};
use crate::demo;
use crate::failure::CommandFailure;

/// Timeout for one attempt to get a producer number. Attempts are repeated until a leader answers.
const PRODUCER_TIMEOUT: Duration = Duration::from_secs(5);
/// Replicas of each chunk of an embedded database.
const REPLICATION_FACTOR: u16 = 1;

pub struct AccessRole {
    /// The member, shared with the figures.
    member: Arc<RwLock<Option<MetaMember>>>,
    node: NodeId,
    gateway: Option<Gateway>,
}

impl AccessRole {
    /// Starts the member and waits until it belongs to a cluster.
    pub async fn start(node: &Node) -> Result<Self, CommandFailure> {
        let config = &node.config;
        // A process with both roles and no cluster to join is a whole database, so it creates its own cluster.
        // A data node that has lost its access node waits instead: it could never join a new cluster.
        let bootstrap =
            if config.role == ProcessRole::All && config.join.is_empty() && !node.directory.has_data_node()? {
                BootstrapMode::Init { replication_factor: REPLICATION_FACTOR }
            } else {
                BootstrapMode::Wait
            };
        let address = node.addresses.cluster_advertised.clone();
        let mut options = MemberOptions::new(node.directory.path(), address, node.channels.clone());
        options.sql_address.clone_from(&node.addresses.sql_advertised);
        options.name.clone_from(&config.name);
        options.peers.clone_from(&config.join);
        options.bootstrap = bootstrap;
        options.voters_max = config.voters_max;
        options.heartbeat = config.heartbeat;
        options.dead_after = config.dead_after;
        options.repair_after = config.repair_after;
        options.slow_limits.late_above = config.slow_above;
        options.slow_limits.slow_after = config.slow_after;
        options.snapshot_every_entries = config.snapshot_every_entries;
        let awaited = awaited(node)?;
        let member = MetaMember::start(options).await.map_err(CommandFailure::failed)?;
        node.services.add(member.service());
        node.services.add(member.founder_service());
        awaited.iter().for_each(|awaited| node.waits_for(awaited));
        let (cluster, id) = member.ready().await.map_err(CommandFailure::failed)?;
        tracing::debug!(%cluster, node = %id, "member of the meta group");
        Ok(Self { member: Arc::new(RwLock::new(Some(member))), node: id, gateway: None })
    }

    /// Gets a producer number for this start of the gateway, and opens the SQL port.
    pub async fn open_sql(
        &mut self,
        config: &NodeConfig,
        services: &ServiceRouter,
        cluster: Cluster,
        waiting_room: WaitingRoom,
        calls: mpsc::Receiver<TcpStream>,
        (budgets, resources): (NodeBudgets, &StatementResources),
    ) -> Result<Arc<GatewayContext>, CommandFailure> {
        let producer = loop {
            let response = cluster.meta.propose(MetaCommand::AllocateProducer, Instant::now() + PRODUCER_TIMEOUT).await;
            match response {
                Ok((CommandReply::Producer(producer), _)) => break producer,
                Ok((reply, _)) => {
                    return Err(CommandFailure::failed(format!(
                        "unexpected reply to a request for a producer number: {reply:?}"
                    )));
                }
                Err(rejection) => tracing::warn!(error = %rejection, "could not get a producer number yet"),
            }
        };
        tokio::spawn(super::zone::announce(cluster.clone(), self.node, config.zone.clone()));
        set_first_password(config, &cluster).await?;
        super::first_heartbeats::wait_for_data_nodes(&cluster.meta).await;
        let transactions = TransactionClient::new(cluster.clone(), producer);
        let context = GatewayContext::new(cluster, transactions, self.node, resources, config.locations.clone())
            .map_err(|error| CommandFailure::failed(format!("could not start the gateway: {error}")))?;
        services.add(meridian_planner::sessions::service(&context));
        let listener = waiting_room.close().await;
        let (listener, admission) =
            listener.map_err(|error| CommandFailure::failed(format!("could not listen for SQL: {error}")))?;
        let (message_bytes_max, connections_max) = (budgets.messages, config.connections_max);
        let options = GatewayOptions::new(listener, Arc::clone(&context), admission);
        self.gateway = Some(meridian_planner::start(
            GatewayOptions {
                connections_max,
                message_bytes_max,
                series_cache_bytes: budgets.series_cache,
                drain: config.drain_time,
                demo_files: demo::console_files(),
                ..options
            },
            calls,
        ));
        Ok(context)
    }

    pub fn set_figures(&self, sources: &MetricSources) {
        let Some(gateway) = &self.gateway else { return };
        let (counters, plans, usage) = (gateway.counters(), gateway.plans(), gateway.usage());
        sources.set_access(AccessSource { member: Arc::clone(&self.member), counters, plans, usage });
    }

    /// Accepts no more connections, and lets open transactions end.
    pub async fn close_sql(&mut self) {
        if let Some(gateway) = self.gateway.take() {
            gateway.shutdown().await;
        }
    }

    pub async fn begin_stop(&self) {
        if let Some(member) = self.member.read().await.as_ref() {
            member.begin_stop().await;
        }
    }

    pub async fn hand_over(&self) {
        if let Some(member) = self.member.read().await.as_ref() {
            member.hand_over().await;
        }
    }

    /// Waits until the member cannot continue.
    pub async fn failed(&self) -> CommandFailure {
        match self.member.read().await.as_ref() {
            Some(member) => CommandFailure::failed(member.failed().await),
            None => std::future::pending().await,
        }
    }

    pub async fn shutdown(self) {
        if let Some(member) = self.member.write().await.take() {
            member.shutdown().await;
        }
    }
}

/// Gives the superuser the configured password, unless the role has ever been changed.
async fn set_first_password(config: &NodeConfig, cluster: &Cluster) -> Result<(), CommandFailure> {
    let Some(verifier) = super::security::first_verifier(config)? else { return Ok(()) };
    while let Err(rejection) = propose_first_password(cluster, &verifier).await {
        tracing::warn!(error = %rejection, "the superuser has no password yet");
        tokio::time::sleep(config.heartbeat).await;
    }
    Ok(())
}

async fn propose_first_password(cluster: &Cluster, verifier: &str) -> Result<(), Rejection> {
    let deadline = Instant::now() + PRODUCER_TIMEOUT;
    let (view, unchanged) = (cluster.confirmed_view(deadline).await?, role::Role::bootstrap());
    if view.role_by_name(BOOTSTRAP_NAME).is_some_and(|role| *role == unchanged) {
        let role = role::Role { verifier: Some(verifier.to_owned()), ..unchanged };
        cluster.meta.propose(MetaCommand::AlterRole(Box::new(role)), deadline).await?;
    }
    Ok(())
}

/// Describes what a member waits for before it serves; `None` if it creates its own cluster.
fn awaited(node: &Node) -> Result<Option<String>, CommandFailure> {
    let config = &node.config;
    Ok(Some(if node.directory.has_member()? {
        "the meta group to have a leader".to_owned()
    } else if !config.join.is_empty() {
        format!("the cluster at {} to take this node{}", config.join.join(", "), node.init_advice())
    } else if node.directory.has_data_node()? {
        "`meridian cluster recover`, since the directory has a data node but no catalog".to_owned()
    } else if config.role == ProcessRole::All {
        return Ok(None);
    } else {
        node.init_command(&node.addresses.cluster_advertised)
    }))
}
