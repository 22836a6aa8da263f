//! `meridian cluster recover` (R29): fences the data nodes, founds a meta group on their newest view, and directs them
//! to it. The command keeps no state. A repeated one completes a group that was founded, and otherwise begins again
//! with a higher generation.

use std::collections::BTreeSet;
use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

use clap::Args;
use futures::future::{join_all, try_join_all};
use meridian_cluster::channel::CATALOG_BYTES_MAX;
use meridian_cluster::{CatalogView, ChannelPool, MetaClient};
use meridian_meta::catalog::Catalog;
use meridian_proto::catalog::NodeRole;
use meridian_proto::command::JoinNode;
use meridian_proto::wire::founder_client::FounderClient;
use meridian_proto::{CatalogVersion, Rejection, StartNonce, WIRE_VERSION, wire};
use tokio::time::Instant;
use tonic::transport::Channel;

use super::inventory::{RETRY_PAUSE, RecoveryCaller, RecoveryInventory, once};
use super::{ClusterArgs, parse_address};
use crate::cli::print_line;
use crate::failure::CommandFailure;

pub const EXAMPLES: &str = "\
--cluster is the new first access node: one started with an empty data directory and without --join, or one of the
data nodes if it has both roles. The data nodes must run. If the command is interrupted, repeat it.

Examples:
  meridian cluster recover --cluster 10.0.0.1:5435 --data-nodes 10.0.0.4:5435,10.0.0.5:5435
  meridian cluster recover --cluster 10.0.0.1:5435 --data-nodes 10.0.0.4:5435 --without dn3 --yes";

/// Longest wait for a group to show a quorum. An election takes up to 2 s.
const QUORUM_WAIT: Duration = Duration::from_secs(3);

/// Longest wait for a node to shut down and start again, or to replay its logs.
const RESTART_WAIT: Duration = Duration::from_secs(120);

#[derive(Debug, Args)]
pub struct RecoverArgs {
    #[command(flatten)]
    cluster: ClusterArgs,
    /// Node-to-node addresses of all data nodes, separated by commas; others are found only if a named one knows them
    #[arg(long, value_name = "ADDRESSES", required = true, value_delimiter = ',', value_parser = parse_address)]
    data_nodes: Vec<String>,
    /// Names of data nodes that are lost for good, separated by commas
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    without: Vec<String>,
    /// Do not ask before the recovery begins
    #[arg(long)]
    yes: bool,
}

/// One run of the command.
struct Recovery<'a> {
    args: &'a RecoverArgs,
    caller: RecoveryCaller<'a>,
    /// Address of the new group's first access node.
    founder: &'a str,
}

impl RecoverArgs {
    pub async fn run(&self) -> Result<(), CommandFailure> {
        let [founder] = self.cluster.cluster.as_slice() else {
            return Err(CommandFailure::usage(
                "a meta group is founded on one access node: --cluster takes one address here",
            ));
        };
        let channels = ChannelPool::with_credentials(self.cluster.certs.clone());
        Recovery { args: self, caller: RecoveryCaller { cluster: &self.cluster, channels }, founder }.run().await
    }
}

impl Recovery<'_> {
    async fn run(&self) -> Result<(), CommandFailure> {
        // A process with both roles may wait for the lost group without an access node. Its data node answers then.
        let has_both_roles = self.has_data_node(self.founder).await;
        let founder = if has_both_roles { self.describe_now().await } else { self.describe().await? };
        if founder.group.is_some() && self.has_quorum(self.founder, &founder.cluster_id).await? {
            print_line("the meta group of an earlier recovery runs; completing that recovery")?;
            return self.direct(founder, self.args.data_nodes.clone()).await;
        }
        let inventory = RecoveryInventory::take(&self.caller, &self.args.data_nodes, &self.args.without).await?;
        self.check_group_is_lost(&inventory).await?;
        self.check_founder(&inventory).await?;
        // The number alone would not tell this run from another one at the same time.
        let mark = RandomState::new().hash_one(std::process::id()).max(1);
        let generation = wire::Generation { number: inventory.generation() + 1, mark };
        self.try_out(&inventory, generation)?;
        print_line(&inventory.findings())?;
        self.confirm()?;
        let inventory = self.fence(&inventory, generation).await?;
        let founded = self.found(&inventory, generation).await?;
        self.direct(founded, addresses_of(&inventory)).await
    }

    fn founder(&self) -> FounderClient<Channel> {
        FounderClient::new(self.caller.channels.channel(self.founder)).max_encoding_message_size(CATALOG_BYTES_MAX)
    }

    async fn describe(&self) -> Result<wire::FounderState, CommandFailure> {
        let described = self.caller.call(async || self.founder().describe(wire::DescribeFounderRequest {}).await).await;
        described.map_err(|rejection| self.caller.failure("ask the new access node", self.founder, &rejection))
    }

    /// The founder's state, or that of an empty directory if it does not answer.
    async fn describe_now(&self) -> wire::FounderState {
        let mut founder = self.founder();
        once(Instant::now() + QUORUM_WAIT, founder.describe(wire::DescribeFounderRequest {})).await.unwrap_or_default()
    }

    async fn has_data_node(&self, address: &str) -> bool {
        let mut node = self.caller.data_node(address);
        once(Instant::now() + QUORUM_WAIT, node.read_fence(wire::ReadFenceRequest {})).await.is_ok()
    }

    /// Whether the access node at `address` is of this cluster, and a quorum confirms its leader.
    async fn has_quorum(&self, address: &str, cluster_id: &str) -> Result<bool, CommandFailure> {
        let meta = MetaClient::new(self.caller.channels.clone(), vec![address.to_owned()]);
        match meta.lineage(CatalogVersion(0), Instant::now() + QUORUM_WAIT).await {
            Ok(answer) => Ok(answer.cluster_id == cluster_id),
            Err(denied @ Rejection::Catalog { .. }) => Err(self.caller.failure("ask for a quorum", address, &denied)),
            Err(_) => Ok(false),
        }
    }

    async fn check_group_is_lost(&self, inventory: &RecoveryInventory) -> Result<(), CommandFailure> {
        let view = inventory.replaced.as_ref().unwrap_or(&inventory.view);
        let listed = view.nodes().filter(|node| node.role == NodeRole::Access).map(|node| &node.address);
        let founded = inventory.fences().filter_map(|fence| fence.group.as_ref()).map(|group| &group.address);
        let addresses: BTreeSet<&String> = listed.chain(founded).collect();
        let quorums =
            try_join_all(addresses.iter().map(|address| self.has_quorum(address, &inventory.cluster_id))).await?;
        let Some((address, _)) = addresses.iter().zip(quorums).find(|(_, has_quorum)| *has_quorum) else {
            return Ok(());
        };
        Err(CommandFailure::failed(if inventory.fences().any(wire::FenceState::is_waiting) {
            format!(
                "a recovery has begun, and the meta group at {address} has a quorum; if the recovery has founded it, \
                 repeat with --cluster {address}, otherwise stop its access nodes and repeat"
            )
        } else {
            format!("the meta group at {address} still has a quorum and needs no recovery; nothing was changed")
        }))
    }

    /// Checks that the founder is empty, or will be: the fence empties the access node of a data node's process.
    async fn check_founder(&self, inventory: &RecoveryInventory) -> Result<(), CommandFailure> {
        let address = self.founder;
        let mut data_node = self.caller.data_node(address);
        let is_fit = match once(self.args.cluster.deadline(), data_node.survey(wire::SurveyRequest {})).await {
            Ok(found) => {
                let is_witness =
                    found.cluster_id == inventory.cluster_id && inventory.witnesses.contains_key(&found.node.into());
                is_witness && found.has_access_role
            }
            Err(_) => self.describe().await?.cluster_id.is_empty(),
        };
        if is_fit {
            return Ok(());
        }
        Err(CommandFailure::failed(format!(
            "the node at {address} cannot found the new meta group; start an access node with an empty directory and \
             without --join, and name it in --cluster; nothing was changed"
        )))
    }

    /// Makes the catalog here, so that a view that is of no use is rejected before any node is fenced.
    fn try_out(&self, inventory: &RecoveryInventory, generation: wire::Generation) -> Result<(), CommandFailure> {
        let (name, address) = (String::new(), self.founder.to_owned());
        let founder = JoinNode { role: NodeRole::Access, name, address, sql_address: None, shards: 0 };
        let (view, mark) = (inventory.view.delta_since(&CatalogView::default()), StartNonce(generation.mark));
        let made = Catalog::recover(view, (generation.number, mark), &inventory.given_up, founder);
        made.map(drop).map_err(|reason| CommandFailure::failed(format!("the catalog cannot be recovered: {reason}")))
    }

    fn confirm(&self) -> Result<(), CommandFailure> {
        let founder = self.founder;
        print_line(&format!(
            "A new meta group will be founded at {founder}. The former access nodes can never return."
        ))?;
        if self.args.yes {
            return Ok(());
        }
        print_line("Type yes to go on:")?;
        let mut answer = String::new();
        match std::io::stdin().read_line(&mut answer) {
            Ok(_) if answer.trim() == "yes" => Ok(()),
            _ => Err(CommandFailure::failed(
                "the recovery was not confirmed, and nothing was changed; --yes confirms it",
            )),
        }
    }

    /// Stops all data nodes, and asks them again. Only then are their views final.
    async fn fence(
        &self,
        before: &RecoveryInventory,
        generation: wire::Generation,
    ) -> Result<RecoveryInventory, CommandFailure> {
        let caller = &self.caller;
        let fenced = before.witnesses.iter().map(|(node, witness)| async move {
            let (address, cluster_id) = (&witness.address, before.cluster_id.clone());
            let request = wire::FenceRequest { cluster_id, node: node.0, generation: Some(generation) };
            let stopped = async {
                caller.call(async || caller.data_node(address).fence(request.clone()).await).await?;
                // The node restarts now, which may take longer than the timeout of one call.
                self.until(async || match self.fence_of(address).await {
                    Err(Rejection::Unavailable(_)) => Ok(false),
                    answer => Ok(answer?.is_stopped),
                })
                .await
            };
            stopped.await.map_err(|rejection| caller.failure("stop the data node", address, &rejection))
        });
        join_all(fenced).await.into_iter().collect::<Result<(), _>>()?;
        let after = RecoveryInventory::take(caller, &addresses_of(before), &self.args.without).await?;
        if !after.fences().all(|fence| fence.generation == Some(generation) && fence.is_stopped) {
            return Err(CommandFailure::failed("the data nodes have changed during the recovery; repeat the command"));
        }
        print_line("the data nodes have left the former meta group").map(|()| after)
    }

    async fn fence_of(&self, address: &str) -> Result<wire::FenceState, Rejection> {
        self.caller.call(async || self.caller.data_node(address).read_fence(wire::ReadFenceRequest {}).await).await
    }

    async fn found(
        &self,
        inventory: &RecoveryInventory,
        generation: wire::Generation,
    ) -> Result<wire::FounderState, CommandFailure> {
        let request = wire::FoundRequest {
            wire_version: WIRE_VERSION,
            cluster_id: inventory.cluster_id.clone(),
            generation: Some(generation),
            view: Some(inventory.view.delta_since(&CatalogView::default()).into()),
            given_up: inventory.given_up.iter().map(|node| node.0).collect(),
        };
        let founded = self.caller.call(async || self.founder().found(request.clone()).await).await;
        founded.map_err(|rejection| self.caller.failure("found the meta group", self.founder, &rejection))?;
        // The node describes its group a moment after it has founded it.
        let running = self.until(async || Ok(self.describe_now().await.group.is_some())).await;
        running.map_err(|rejection| self.caller.failure("found the meta group", self.founder, &rejection))?;
        print_line(&format!("the new meta group is founded at {}", self.founder))?;
        self.describe().await
    }

    /// Names the founder's group to its data nodes, and waits until they have joined it. `named` are addresses at
    /// which some of them are now.
    async fn direct(&self, founder: wire::FounderState, named: Vec<String>) -> Result<(), CommandFailure> {
        let (caller, group) = (&self.caller, founder.group.unwrap_or_default());
        let found = join_all(named.into_iter().map(|address| async {
            let found = caller.call(async || caller.data_node(&address).survey(wire::SurveyRequest {}).await).await;
            Some((found.ok().filter(|found| found.cluster_id == founder.cluster_id)?.node, address))
        }));
        let found: Vec<(u64, String)> = found.await.into_iter().flatten().collect();
        if let Some((id, address)) = found.iter().find(|(id, _)| founder.data_nodes.iter().all(|node| node.id != *id)) {
            return Err(CommandFailure::failed(format!(
                "node {id} at {address} is not part of the recovered cluster; if it was left out by mistake, stop the \
                 access nodes and repeat with an empty one, otherwise leave it out of --data-nodes"
            )));
        }
        let directed = founder.data_nodes.iter().map(|node| async {
            let address = found.iter().find(|(id, _)| *id == node.id).map_or(&node.address, |(_, address)| address);
            let request = wire::DirectRequest { group: Some(group.clone()) };
            let directed = async {
                // A node that has joined after the recovery has no fence.
                if self.fence_of(address).await?.is_waiting() {
                    caller.call(async || caller.data_node(address).direct(request.clone()).await).await?;
                }
                Ok(())
            };
            directed.await.map_err(|rejection| caller.failure("redirect the data node", address, &rejection))
        });
        join_all(directed).await.into_iter().collect::<Result<(), _>>()?;
        let joined = self.until(async || self.have_joined(&founder.data_nodes).await).await;
        joined.map_err(|rejection| caller.failure("see all data nodes join the group", self.founder, &rejection))?;
        print_line(&format!(
            "cluster {} is recovered; add access nodes with --join {}",
            founder.cluster_id, group.address
        ))
    }

    async fn have_joined(&self, nodes: &[wire::Node]) -> Result<bool, Rejection> {
        let meta = MetaClient::new(self.caller.channels.clone(), vec![self.founder.to_owned()]);
        let status = meta.status(self.args.cluster.deadline()).await?;
        let heard = status.nodes.iter().filter(|status| status.heartbeat_age_ms.is_some());
        let live = heard.filter_map(|status| status.node.as_ref()).filter(|node| node.state() == wire::NodeState::Live);
        let live: BTreeSet<u64> = live.map(|node| node.id).collect();
        Ok(nodes.iter().all(|node| live.contains(&node.id)))
    }

    async fn until(&self, is_done: impl AsyncFn() -> Result<bool, Rejection>) -> Result<(), Rejection> {
        let deadline = Instant::now() + RESTART_WAIT;
        while !is_done().await? {
            if Instant::now() > deadline {
                return Err(Rejection::Unavailable(
                    "timed out waiting for the nodes; check their logs, and run the command again".to_owned(),
                ));
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
        Ok(())
    }
}

fn addresses_of(inventory: &RecoveryInventory) -> Vec<String> {
    inventory.witnesses.values().map(|witness| witness.address.clone()).collect()
}
