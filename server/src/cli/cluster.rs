//! `meridian cluster` and `meridian node`: asks the access nodes of a running cluster.

mod moves;
mod left_out;
mod inventory;
mod recover;
mod zones;
mod safety;
mod upgrade;

use std::collections::BTreeMap;
use std::future::Future;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use clap::{Args, Subcommand};
use futures::future::join_all;
use meridian_cluster::credentials::{CertificateFiles, TlsCredentials};
use meridian_cluster::{ChannelPool, MetaClient};
use meridian_proto::wire::usage_client::UsageClient;
use meridian_proto::{Rejection, wire};
use serde_json::{Value, json};
use tokio::time::{Instant, timeout};

pub use self::moves::{RebalanceArgs, run_rebalance};
use super::table::TextTable;
use super::{OutputArgs, print_json, print_line};
use crate::certificates::days_until;
use crate::failure::CommandFailure;

/// How long a command waits for the cluster unless told otherwise.
const TIMEOUT_DEFAULT_S: u64 = 10;
/// Longest wait for one node among several.
const ANSWER_WAIT: Duration = Duration::from_secs(2);

/// Microseconds since 1970, by the id of the node.
type CertificateEnds = BTreeMap<u64, i64>;

/// Which cluster, and how long to wait for it.
#[derive(Debug, Args)]
pub struct ClusterArgs {
    /// Node-to-node addresses of access nodes, separated by commas
    #[arg(
        long,
        env = "MERIDIAN_CLUSTER",
        value_name = "ADDRESSES",
        default_value = "127.0.0.1:5435",
        value_delimiter = ',',
        value_parser = parse_address
    )]
    cluster: Vec<String>,
    /// The directory of the client `meridian` from `meridian cert`, for a cluster with certificates
    #[arg(long, env = "MERIDIAN_CERTS", value_name = "DIR", value_parser = open_credentials)]
    certs: Option<Arc<TlsCredentials>>,
    /// Seconds to wait for an answer
    #[arg(long, value_name = "SECONDS", default_value_t = TIMEOUT_DEFAULT_S)]
    timeout: u64,
}

fn open_credentials(directory: &str) -> Result<Arc<TlsCredentials>, String> {
    let (client, node) =
        (CertificateFiles::of_client(Path::new(directory)), CertificateFiles::of_node(Path::new(directory)));
    TlsCredentials::open(if node.certificate.exists() { node } else { client }).map(Arc::new)
}

fn parse_address(text: &str) -> Result<String, String> {
    let text = text.trim();
    crate::config::check_address(text).map(|()| text.to_owned())
}

#[derive(Debug, Subcommand)]
pub enum ClusterVerb {
    /// Create a cluster on a first access node that waits for it
    #[command(after_help = "Example: meridian cluster init --cluster 10.0.0.1:5435 --replication-factor 2")]
    Init {
        #[command(flatten)]
        cluster: ClusterArgs,
        /// Replicas of each chunk of a hypertable that sets none; stored as the setting
        /// timescaledb.hypertable_replication_factor_default
        #[arg(long, value_name = "REPLICAS", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=32_767))]
        replication_factor: u32,
        /// Succeed if the cluster exists already. --cluster may then list all access nodes: the first creates the
        /// cluster, and only when each has answered that it belongs to none
        #[arg(long)]
        if_needed: bool,
        #[command(flatten)]
        output: OutputArgs,
    },
    /// Show whether a node may be lost now, the meta group and all nodes
    #[command(after_help = "Example: meridian cluster status --cluster 10.0.0.1:5435 --json")]
    Status {
        #[command(flatten)]
        cluster: ClusterArgs,
        #[command(flatten)]
        output: OutputArgs,
    },
    /// Rebuild the meta group from the data nodes, after most or all access nodes were lost for good
    #[command(after_help = recover::EXAMPLES)]
    Recover(recover::RecoverArgs),
    /// Show which release each node runs, or finalize an upgrade
    #[command(after_help = upgrade::EXAMPLES)]
    Upgrade(upgrade::UpgradeArgs),
}

#[derive(Debug, Subcommand)]
pub enum NodeVerb {
    /// List all nodes
    #[command(after_help = "Example: meridian node list --json")]
    List {
        #[command(flatten)]
        cluster: ClusterArgs,
        #[command(flatten)]
        output: OutputArgs,
    },
    /// Move all chunks of a data node to the others, so that it can be removed
    #[command(after_help = "Example: meridian node drain dn4 && meridian node remove dn4")]
    Drain(moves::DrainArgs),
    /// Take a node out of the cluster; a data node must hold no chunks
    #[command(after_help = "\
The process of a node that was removed ends by itself, and one with both roles as a whole. To join again, a node needs
an empty data directory.

Examples:
  meridian node remove dn4
  meridian node remove 4 --cluster 10.0.0.1:5435")]
    Remove {
        /// Name or id, as `node list` shows them. Digits alone are always an id. Where an access node and a data node
        /// have the same name, only the id tells which one is meant
        #[arg(value_name = "NODE")]
        node: String,
        /// Fail unless the cluster has this id, as `cluster status` shows it
        #[arg(long, value_name = "ID")]
        cluster_id: Option<String>,
        #[command(flatten)]
        cluster: ClusterArgs,
    },
}

pub fn run_cluster(verb: ClusterVerb) -> Result<(), CommandFailure> {
    match verb {
        ClusterVerb::Init { mut cluster, replication_factor, if_needed, output } => {
            if if_needed {
                match block_on(cluster.existing())? {
                    Some(id) if output.json => return print_json(&json!({ "cluster_id": id, "node_id": null })),
                    Some(id) => return print_line(&format!("cluster {id} exists already")),
                    None => cluster.cluster.truncate(1),
                }
            }
            let response = block_on(cluster.init(replication_factor))?;
            if output.json {
                return print_json(&json!({ "cluster_id": response.cluster_id, "node_id": response.node }));
            }
            print_line(&format!("cluster {} created; its first node is {}", response.cluster_id, response.node))
        }
        ClusterVerb::Status { cluster, output } => {
            let (ends, status) = block_on(async {
                let status = cluster.placement_status().await?;
                Ok((cluster.certificate_ends(&status).await, status))
            })?;
            if output.json {
                print_json(&status_json(&status, &ends))
            } else {
                print_line(&status_text(&status, &ends))
            }
        }
        ClusterVerb::Recover(args) => block_on(args.run()),
        ClusterVerb::Upgrade(args) => block_on(args.run()),
    }
}

pub fn run_node(verb: NodeVerb) -> Result<(), CommandFailure> {
    match verb {
        NodeVerb::List { cluster, output } => {
            let status = block_on(cluster.status())?;
            if output.json {
                return print_json(&json!({ "nodes": nodes_json(&status) }));
            }
            print_line(nodes_table(&status, &CertificateEnds::new()).to_string().trim_end())
        }
        NodeVerb::Drain(args) => block_on(args.run()),
        NodeVerb::Remove { node, cluster_id, cluster } => {
            let removed = block_on(cluster.remove(&node, cluster_id.as_deref()))?;
            print_line(&format!("{removed} is no longer part of the cluster"))
        }
    }
}

impl ClusterArgs {
    fn client(&self) -> MetaClient {
        MetaClient::new(ChannelPool::with_credentials(self.certs.clone()), self.cluster.clone())
    }

    fn deadline(&self) -> Instant {
        Instant::now() + Duration::from_secs(self.timeout)
    }

    /// A failure that names the addresses asked, since a wrong address is the usual mistake.
    fn failure(&self, what: &str, rejection: &Rejection) -> CommandFailure {
        self.failure_at(what, &self.cluster.join(", "), rejection)
    }

    fn failure_at(&self, what: &str, address: &str, rejection: &Rejection) -> CommandFailure {
        let hint = match (&self.certs, rejection) {
            (Some(certs), _) => certs.last_failure().map(|reason| format!(" (TLS: {reason})")).unwrap_or_default(),
            (None, Rejection::Unavailable(_)) => " (a cluster with certificates needs --certs)".to_owned(),
            (None, _) => String::new(),
        };
        CommandFailure::failed(format!("could not {what} at {address}: {rejection}{hint}"))
    }

    /// The id of the cluster that one of the nodes belongs to. A silent node may hold a cluster's only catalog, so
    /// all must answer before the result is `None`.
    async fn existing(&self) -> Result<Option<String>, CommandFailure> {
        let (meta, deadline) = (self.client(), self.deadline());
        loop {
            let ask = async |address: &String| {
                let status = timeout(ANSWER_WAIT, meta.client(address).status(wire::StatusRequest::default())).await;
                Some(status.ok()?.ok()?.into_inner().cluster_id)
            };
            let ids = join_all(self.cluster.iter().map(ask)).await;
            if let Some(id) = ids.iter().flatten().find(|id| !id.is_empty()) {
                return Ok(Some(id.clone()));
            }
            let Some(silent) = ids.iter().position(Option::is_none) else { return Ok(None) };
            if Instant::now() > deadline {
                let rejection = Rejection::Unavailable("no answer in time".to_owned());
                return Err(self.failure_at("look for a cluster", &self.cluster[silent], &rejection));
            }
            tokio::time::sleep(INIT_PAUSE).await;
        }
    }

    /// The earliest certificate expiry on each live node that answers; none in a cluster without certificates.
    async fn certificate_ends(&self, status: &wire::StatusResponse) -> CertificateEnds {
        let channels = ChannelPool::with_credentials(self.certs.clone());
        let ask = async |node: &wire::Node| {
            let mut client = UsageClient::new(channels.channel(&node.address));
            let usage = timeout(ANSWER_WAIT, client.read_usage(wire::UsageRequest::default())).await.ok()?.ok()?;
            Some((node.id, usage.into_inner().process?.certificate_ends_us.into_values().min()?))
        };
        let nodes = status.nodes.iter().filter_map(|status| status.node.as_ref());
        let nodes = nodes.filter(|node| self.certs.is_some() && node.state() != wire::NodeState::Dead);
        join_all(nodes.map(ask)).await.into_iter().flatten().collect()
    }

    async fn init(&self, replication_factor: u32) -> Result<wire::InitClusterResponse, CommandFailure> {
        let [address] = self.cluster.as_slice() else {
            return Err(CommandFailure::usage(
                "a cluster is created on one access node: --cluster takes one address here",
            ));
        };
        let mut client = self.client().client(address);
        let request = wire::InitClusterRequest { replication_factor };
        let deadline = self.deadline();
        loop {
            let response = tokio::time::timeout_at(deadline, client.init_cluster(request))
                .await
                .map_err(|_| Rejection::Unavailable("no answer in time".to_owned()))
                .and_then(|response| response.map_err(Rejection::from_status));
            match response {
                Ok(response) => return Ok(response.into_inner()),
                // A node that has just opened its port begins to serve a moment later.
                Err(Rejection::Unavailable(_)) if tokio::time::Instant::now() + INIT_PAUSE < deadline => {
                    tokio::time::sleep(INIT_PAUSE).await;
                }
                Err(rejection) => return Err(self.failure("create a cluster", &rejection)),
            }
        }
    }

    async fn status(&self) -> Result<wire::StatusResponse, CommandFailure> {
        let status = self.client().status(self.deadline()).await;
        status.map_err(|rejection| self.failure("ask for the status", &rejection))
    }

    async fn placement_status(&self) -> Result<wire::StatusResponse, CommandFailure> {
        let status = self.client().placement_status(self.deadline()).await;
        status.map_err(|rejection| self.failure("ask for the status", &rejection))
    }

    /// Removes the node with this name or id, and returns a description of it.
    async fn remove(&self, meant: &str, cluster_id: Option<&str>) -> Result<String, CommandFailure> {
        let status = self.status().await?;
        let cluster = format!("cluster {} at {}", status.cluster_id, self.cluster.join(", "));
        if let Some(other) = cluster_id.filter(|id| *id != status.cluster_id) {
            return Err(CommandFailure::failed(format!("this is {cluster}, not cluster {other}; nothing was removed")));
        }
        let nodes: Vec<&wire::Node> = status.nodes.iter().filter_map(|status| status.node.as_ref()).collect();
        let (id, told) = match meant.parse::<u64>() {
            Ok(id) => (id, format!("node {id}")),
            Err(_) => find_by_name(&nodes, meant).map_err(CommandFailure::failed)?,
        };
        print_line(&format!("removing {told} from {cluster}"))?;
        let removed = self.client().leave(id, self.deadline()).await;
        removed.map_err(|rejection| self.failure(&format!("remove {told}"), &rejection))?;
        Ok(told)
    }
}

/// The id and a description of the only node with this name.
fn find_by_name(nodes: &[&wire::Node], name: &str) -> Result<(u64, String), String> {
    let tell = |node: &wire::Node| format!("{} node {} (id {})", role_name(node), node.name, node.id);
    let mut named = nodes.iter().filter(|node| node.name == name);
    match (named.next(), named.next()) {
        (Some(node), None) => Ok((node.id, tell(node))),
        (Some(first), Some(second)) => {
            Err(format!("\"{name}\" is {} and {}; say which one by its id", tell(first), tell(second)))
        }
        (None, _) => Err(match nearest_name(nodes, name) {
            Some(near) => {
                format!("there is no node \"{name}\"; did you mean \"{near}\"? `meridian node list` shows all")
            }
            None => format!("there is no node \"{name}\"; `meridian node list` shows all"),
        }),
    }
}

fn nearest_name<'a>(nodes: &[&'a wire::Node], name: &str) -> Option<&'a str> {
    // Names with a lower similarity have little in common.
    const SIMILARITY_MIN: f64 = 0.7;
    let likeness = |node: &&'a wire::Node| {
        let (known, requested) = (node.name.to_lowercase(), name.to_lowercase());
        (strsim::jaro_winkler(&known, &requested), node.name.as_str())
    };
    let best = nodes.iter().map(likeness).reduce(|best, next| if next.0 > best.0 { next } else { best });
    best.filter(|(likeness, _)| *likeness >= SIMILARITY_MIN).map(|(_, name)| name)
}

/// Pause between two attempts to create a cluster on a node that is starting.
const INIT_PAUSE: std::time::Duration = std::time::Duration::from_millis(50);

/// Runs one request on its own runtime.
fn block_on<T>(question: impl Future<Output = Result<T, CommandFailure>>) -> Result<T, CommandFailure> {
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| CommandFailure::failed(format!("could not start: {error}")))?
        .block_on(question)
}

fn status_text(status: &wire::StatusResponse, ends: &CertificateEnds) -> String {
    let leader = if status.leader == 0 {
        "none (no quorum, or not initialised)".to_owned()
    } else {
        format!("node {} at {}", status.leader, status.leader_address)
    };
    let mut members = TextTable::new(&["member", "address", "votes", "matched"]);
    for member in &status.members {
        let votes = if member.voter { "yes" } else { "learns" };
        members.push(vec![
            member.node.to_string(),
            member.address.clone(),
            votes.to_owned(),
            member.matched.to_string(),
        ]);
    }
    format!(
        "cluster  {}\nstate    {}\nversion  {}\nleader   {leader}\nterm     {}\n\
         catalog  version {}, entry {} applied\n{}{}\n{members}\n{}",
        status.cluster_id,
        status.state,
        upgrade::summary(status),
        status.term,
        status.catalog_version,
        status.applied,
        slow_line(status),
        safety::text(status),
        nodes_table(status, ends).to_string().trim_end()
    )
}

/// A whole line, or nothing. The table's state may be another one, such as `draining`.
fn slow_line(status: &wire::StatusResponse) -> String {
    let mut nodes = status.nodes.iter().filter_map(|status| status.node.as_ref());
    match nodes.find(|node| node.is_slow && node.state() == wire::NodeState::Live) {
        Some(node) => format!("slow     {} is far behind the other data nodes; the leader's log says how\n", node.name),
        None => String::new(),
    }
}

fn nodes_table(status: &wire::StatusResponse, ends: &CertificateEnds) -> TextTable {
    let mut heads = vec![
        "id",
        "name",
        "role",
        "state",
        "address",
        "sql",
        "shards",
        "chunks",
        "heartbeat",
        "disk free",
        "zone",
        "release",
    ];
    heads.extend((!ends.is_empty()).then_some("certificate"));
    let mut table = TextTable::new(&heads);
    for status in &status.nodes {
        let Some(node) = &status.node else { continue };
        let is_data = role_name(node) == "data";
        table.push(vec![
            node.id.to_string(),
            node.name.clone(),
            role_name(node).to_owned(),
            state_name(node).to_owned(),
            node.address.clone(),
            node.sql_address.clone().unwrap_or_default(),
            if is_data { node.shards.to_string() } else { String::new() },
            if is_data { status.chunks.to_string() } else { String::new() },
            status.heartbeat_age_ms.map_or_default(|age| format!("{age} ms ago")),
            if status.disk_free_bytes > 0 { gibibytes(status.disk_free_bytes) } else { String::new() },
            node.zone.clone(),
            node.release.clone().unwrap_or_default().number,
            ends.get(&node.id).map(|us| format!("{} days left", days_until(*us))).unwrap_or_default(),
        ]);
    }
    table
}

fn status_json(status: &wire::StatusResponse, ends: &CertificateEnds) -> Value {
    let members = status.members.iter().map(|member| {
        json!({
            "node_id": member.node,
            "address": member.address,
            "voter": member.voter,
            "matched": member.matched,
        })
    });
    json!({
        "cluster_id": status.cluster_id,
        "state": status.state,
        "answered_by": status.node,
        "leader": if status.leader == 0 { Value::Null } else { json!(status.leader) },
        "leader_address": status.leader_address,
        "term": status.term,
        "applied": status.applied,
        "catalog_version": status.catalog_version,
        "cluster_version": status.cluster_version,
        "members": members.collect::<Vec<_>>(),
        "nodes": nodes_json(status),
        "placement": safety::json(status),
        "certificate_days_left": ends.values().min().map(|us| days_until(*us)),
    })
}

fn nodes_json(status: &wire::StatusResponse) -> Vec<Value> {
    let nodes = status.nodes.iter().filter_map(|status| {
        let node = status.node.as_ref()?;
        Some(json!({
            "id": node.id,
            "name": node.name,
            "role": role_name(node),
            "state": state_name(node),
            "address": node.address,
            "sql_address": node.sql_address,
            "shards": node.shards,
            "zone": node.zone,
            "release": node.release.as_ref().map(|release| &release.number),
            "chunks": status.chunks,
            "incarnation": node.incarnation,
            "heartbeat_age_ms": status.heartbeat_age_ms,
            "disk_free_bytes": status.disk_free_bytes,
            "disk_used_bytes": status.disk_used_bytes,
        }))
    });
    nodes.collect()
}

/// Names of nodes, separated by commas.
fn names(status: &wire::StatusResponse, ids: &[u64]) -> String {
    let nodes = status.nodes.iter().filter_map(|status| status.node.as_ref());
    nodes.filter(|node| ids.contains(&node.id)).map(|node| node.name.as_str()).collect::<Vec<_>>().join(", ")
}

fn role_name(node: &wire::Node) -> &'static str {
    match wire::NodeRole::try_from(node.role) {
        Ok(wire::NodeRole::Access) => "access",
        Ok(wire::NodeRole::Data) => "data",
        _ => "unknown",
    }
}

fn state_name(node: &wire::Node) -> &'static str {
    match wire::NodeState::try_from(node.state) {
        Ok(wire::NodeState::Live) if node.is_stopping => "stopping",
        Ok(wire::NodeState::Live) if node.is_draining => "draining",
        Ok(wire::NodeState::Live) if node.is_full => "read-only",
        Ok(wire::NodeState::Live) if node.is_unavailable => "unavailable",
        Ok(wire::NodeState::Live) if node.is_slow => "slow",
        Ok(wire::NodeState::Live) => "live",
        // The node has joined, and its first process is still starting.
        Ok(wire::NodeState::Dead) if node.incarnation == 0 => "starting",
        Ok(wire::NodeState::Dead) => "dead",
        Ok(wire::NodeState::Draining) => "draining",
        _ => "unknown",
    }
}

fn gibibytes(bytes: u64) -> String {
    format!("{:.1} GiB", bytes as f64 / f64::from(1 << 30))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(id: u64, role: wire::NodeRole, name: &str) -> wire::Node {
        wire::Node { id, role: role.into(), name: name.to_owned(), ..wire::Node::default() }
    }

    #[test]
    fn node_without_first_heartbeat_is_not_dead() {
        let dead = |incarnation| {
            let state = wire::NodeState::Dead.into();
            wire::Node { state, incarnation, ..node(2, wire::NodeRole::Data, "dn1") }
        };
        assert_eq!(state_name(&dead(0)), "starting");
        assert_eq!(state_name(&dead(1)), "dead");
    }

    #[test]
    fn node_is_found_by_unique_name() {
        let nodes = [
            node(1, wire::NodeRole::Access, "n1"),
            node(2, wire::NodeRole::Data, "n1"),
            node(3, wire::NodeRole::Data, "cellar"),
        ];
        let nodes: Vec<&wire::Node> = nodes.iter().collect();
        let check = |name: &str, expected: Result<u64, &str>| {
            let found = find_by_name(&nodes, name).map(|(id, _)| id);
            assert_eq!(found, expected.map_err(str::to_owned), "{name}");
        };
        check("cellar", Ok(3));
        check("n1", Err("\"n1\" is access node n1 (id 1) and data node n1 (id 2); say which one by its id"));
        check("Celar", Err("there is no node \"Celar\"; did you mean \"cellar\"? `meridian node list` shows all"));
        check("roof", Err("there is no node \"roof\"; `meridian node list` shows all"));
    }
}
