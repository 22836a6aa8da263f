//! Inspects the data nodes for `cluster recover`, and checks whether a recovery from their state is safe (R29).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::join_all;
use meridian_cluster::channel::CATALOG_BYTES_MAX;
use meridian_cluster::{CatalogView, ChannelPool};
use meridian_proto::catalog::{CatalogDelta, Chunk, Node};
use meridian_proto::timeline::TimelinePoint;
use meridian_proto::timeline_segment::{self, MetaRecovery};
use meridian_proto::wire::recovery_client::RecoveryClient;
use meridian_proto::{CatalogVersion, DatabaseId, NodeId, Rejection, StartNonce, TimeUs, wire};
use tokio::time::Instant;
use tonic::transport::Channel;
use tonic::{Response, Status};

use super::{ClusterArgs, left_out};
use crate::cli::table::TextTable;
use crate::failure::CommandFailure;

/// Pause before a call is retried. A node restarts twice during a recovery.
pub const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Time that a node which is to be given up has to show that it runs.
const SILENCE_WAIT: Duration = Duration::from_secs(3);

const UNLISTED_NOTE: &str = "\nA data node that joined after these catalogs were received is not listed. If one is \
                             missing, do not go on: add its address to --data-nodes.\n";

const REPLACED_NOTE: &str = "\nAn earlier recovery has left out a data node, whose catalog is taken now. Rows written \
                             since that recovery stay. Its changes of names, views, routines, roles, privileges and \
                             jobs are lost.\n";

/// The client for calls to the nodes.
pub struct RecoveryCaller<'a> {
    pub cluster: &'a ClusterArgs,
    pub channels: ChannelPool,
}

/// A data node that has answered.
pub struct InspectedNode {
    pub address: String,
    pub found: wire::SurveyResponse,
}

/// The answers of all data nodes that are not given up, and the newest of their views.
#[derive(Default)]
pub struct RecoveryInventory {
    pub cluster_id: String,
    pub witnesses: BTreeMap<NodeId, InspectedNode>,
    pub view: CatalogView,
    /// The catalog of an earlier recovery that has left out a data node, if `view` takes its place.
    pub replaced: Option<CatalogView>,
    /// The data nodes that this recovery gives up, or that an earlier one has.
    pub given_up: Vec<NodeId>,
}

impl RecoveryCaller<'_> {
    pub fn data_node(&self, address: &str) -> RecoveryClient<Channel> {
        RecoveryClient::new(self.channels.channel(address)).max_decoding_message_size(CATALOG_BYTES_MAX)
    }

    /// Retries a call while its node cannot be reached, for at most the command's timeout.
    pub async fn call<T>(&self, call: impl AsyncFn() -> Result<Response<T>, Status>) -> Result<T, Rejection> {
        let deadline = self.cluster.deadline();
        loop {
            match once(deadline, call()).await {
                Err(Rejection::Unavailable(_)) if Instant::now() + RETRY_PAUSE < deadline => {}
                answered => return answered,
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    /// The newest view of these nodes, if any has one.
    async fn newest_view(&self, witnesses: Vec<&InspectedNode>) -> Result<Option<CatalogView>, CommandFailure> {
        let newest = witnesses.into_iter().max_by_key(|witness| witness.found.view_version);
        let Some(InspectedNode { address, .. }) = newest.filter(|witness| witness.found.view_version > 0) else {
            return Ok(None);
        };
        let read = async {
            let whole = self.call(async || self.data_node(address).read_view(wire::ReadViewRequest {}).await);
            let view = CatalogView::default().apply(&CatalogDelta::try_from(whole.await?)?);
            view.map_err(|gap| Rejection::Protocol(gap.to_string()))
        };
        read.await.map(Some).map_err(|rejection| self.failure("read the catalog", address, &rejection))
    }

    pub fn failure(&self, what: &str, address: &str, rejection: &Rejection) -> CommandFailure {
        self.cluster.failure_at(what, address, rejection)
    }
}

/// Makes a call without retries.
pub async fn once<T>(
    deadline: Instant,
    call: impl Future<Output = Result<Response<T>, Status>>,
) -> Result<T, Rejection> {
    match tokio::time::timeout_at(deadline, call).await {
        Ok(answer) => answer.map(Response::into_inner).map_err(Rejection::from_status),
        Err(_) => Err(Rejection::Unavailable("no answer in time".to_owned())),
    }
}

impl RecoveryInventory {
    /// Asks the nodes at `addresses`, then all others that the newest view lists, except those named in `without`.
    pub async fn take(
        caller: &RecoveryCaller<'_>,
        addresses: &[String],
        without: &[String],
    ) -> Result<Self, CommandFailure> {
        let (mut inventory, mut silent) = (Self::default(), BTreeMap::new());
        let mut due: BTreeSet<String> = addresses.iter().cloned().collect();
        let mut contacted = BTreeSet::new();
        while !due.is_empty() {
            let answers =
                join_all(due.iter().map(|address| {
                    caller.call(async || caller.data_node(address).survey(wire::SurveyRequest {}).await)
                }));
            for (address, answer) in due.iter().cloned().zip(answers.await) {
                match answer {
                    Ok(found) => inventory.add(InspectedNode { address, found })?,
                    Err(rejection) => drop(silent.insert(address, rejection)),
                }
            }
            inventory.read_newest(caller).await?;
            contacted.append(&mut due);
            due = inventory
                .missing(without)
                .map(|node| node.address.clone())
                .filter(|address| !contacted.contains(address))
                .collect();
        }
        if let Some((address, rejection)) = silent.iter().next().filter(|_| inventory.witnesses.is_empty()) {
            return Err(caller.failure("ask the data node", address, rejection));
        }
        if let Some(Node { name, address, .. }) = inventory.missing(without).next() {
            let reason = silent.get(address).map_or("another node is there".to_owned(), Rejection::to_string);
            return Err(CommandFailure::failed(format!(
                "data node \"{name}\" does not answer at {address}: {reason}; start it, name its new address in \
                 --data-nodes, or give it up for good with --without {name}"
            )));
        }
        // The node at such an address may have joined after all views that were read.
        let is_unknown = |address: &String| {
            addresses.contains(address) && inventory.view.nodes().all(|node| node.address != *address)
        };
        if let Some((address, rejection)) = silent.iter().find(|(address, _)| is_unknown(address)) {
            return Err(caller.failure("ask the data node", address, rejection));
        }
        inventory.check_silence(caller).await?;
        inventory.given_up = inventory.absent().map(|node| node.id).collect();
        inventory.check(without).map_err(CommandFailure::failed).map(|()| inventory)
    }

    /// Rejects giving up a node that answers. It may have the newest catalog, and it could never return.
    async fn check_silence(&self, caller: &RecoveryCaller<'_>) -> Result<(), CommandFailure> {
        let calls = self.absent().filter(|node| !self.was_given_up(node.id)).map(|node| async move {
            let mut client = caller.data_node(&node.address);
            let found = once(Instant::now() + SILENCE_WAIT, client.survey(wire::SurveyRequest {})).await.ok()?;
            (found.cluster_id == self.cluster_id && found.node == node.id.0).then_some(node)
        });
        let Some(Node { name, address, .. }) = join_all(calls).await.into_iter().flatten().next() else {
            return Ok(());
        };
        Err(CommandFailure::failed(format!(
            "data node \"{name}\" is to be given up, but still runs at {address}; leave it out of --without, or stop it"
        )))
    }

    fn add(&mut self, witness: InspectedNode) -> Result<(), CommandFailure> {
        let InspectedNode { address, found } = &witness;
        if !self.witnesses.is_empty() && found.cluster_id != self.cluster_id {
            let (other, own) = (&found.cluster_id, &self.cluster_id);
            return Err(CommandFailure::failed(format!(
                "{address} is a node of cluster {other}, others are of cluster {own}"
            )));
        }
        self.cluster_id.clone_from(&found.cluster_id);
        if let Some(duplicate) = self.witnesses.get(&NodeId(found.node)) {
            let (node, other) = (found.node, &duplicate.address);
            return Err(CommandFailure::failed(format!(
                "node {node} answers at {other} and at {address}; only one may"
            )));
        }
        self.witnesses.insert(NodeId(found.node), witness);
        Ok(())
    }

    async fn read_newest(&mut self, caller: &RecoveryCaller<'_>) -> Result<(), CommandFailure> {
        let Some(newest) = caller.newest_view(self.witnesses.values().collect()).await? else { return Ok(()) };
        let unlisted = self.witnesses.iter().filter(|(id, _)| newest.node(**id).is_none());
        let missed = caller.newest_view(unlisted.map(|(_, witness)| witness).collect()).await?;
        let Some(missed) = missed.filter(|missed| left_out::continues_base(missed, &newest)) else {
            (self.view, self.replaced) = (newest, None);
            return Ok(());
        };
        self.view = left_out::merge(&missed, &newest).map_err(|difference| {
            let names: Vec<&str> = newest.data_nodes().map(|node| node.name.as_str()).collect();
            CommandFailure::failed(format!(
                "an earlier recovery has left out a data node, and the two catalogs now differ in {difference}; save \
                 and drop what differs, or give up the nodes of that recovery with --without {}; nothing was changed",
                names.join(",")
            ))
        })?;
        self.replaced = Some(newest);
        Ok(())
    }

    /// The data nodes of the view that have not answered.
    fn absent(&self) -> impl Iterator<Item = &Node> {
        self.view.data_nodes().map(|node| &**node).filter(|node| !self.witnesses.contains_key(&node.id))
    }

    /// The data nodes that must still answer.
    fn missing<'a>(&'a self, without: &'a [String]) -> impl Iterator<Item = &'a Node> {
        self.absent().filter(|node| !without.contains(&node.name) && !self.was_given_up(node.id))
    }

    fn was_given_up(&self, node: NodeId) -> bool {
        self.view.setting(&timeline_segment::given_up(node)).is_some()
    }

    /// Checks that the view includes everything that any of the nodes has acted on.
    fn check(&self, without: &[String]) -> Result<(), String> {
        let version = self.view.version();
        if version == CatalogVersion(0) {
            return Err(
                "no data node that answers has a readable copy of the catalog; name more in --data-nodes".into()
            );
        }
        if let Some(name) = without.iter().find(|name| !self.view.data_nodes().any(|node| node.name == **name)) {
            return Err(format!("--without: there is no data node \"{name}\""));
        }
        for (id, InspectedNode { address, found }) in &self.witnesses {
            let Some(node) = self.view.node(*id).filter(|_| !self.was_given_up(*id)) else {
                return Err(format!("node {id} at {address} is not part of the cluster; leave it out of --data-nodes"));
            };
            let (name, seen) = (&node.name, CatalogVersion(found.seen_version));
            let point = TimelinePoint { version: seen, segment: StartNonce(found.seen_era) };
            let view = self.replaced.as_ref().filter(|view| view.timeline().contains(point)).unwrap_or(&self.view);
            let doubt = if without.contains(name) {
                "is to be given up, but still runs".to_owned()
            } else if seen > view.version() {
                format!("has acted on catalog version {seen}, but the newest readable copy has version {version}")
            } else if view.timeline_segment_at(seen) != point.segment {
                "has followed another catalog timeline than the node with the newest copy".to_owned()
            } else if found.incarnation < view.node(*id).unwrap_or(node).incarnation.0 {
                "runs on an old copy of its data directory".to_owned()
            } else {
                continue;
            };
            return Err(format!(
                "data node \"{name}\" {doubt}; to recover without it, stop it and add --without {name}"
            ));
        }
        Ok(())
    }

    pub fn fences(&self) -> impl Iterator<Item = &wire::FenceState> {
        self.witnesses.values().filter_map(|witness| witness.found.fence.as_ref())
    }

    /// The highest generation that any of the nodes knows.
    pub fn generation(&self) -> u64 {
        let fenced = self.fences().filter_map(|fence| fence.generation).map(|generation| generation.number);
        fenced.fold(MetaRecovery::of(self.view.setting(timeline_segment::RECOVERED)).generation, Ord::max)
    }

    /// The report that the operator sees before a recovery.
    pub fn findings(&self) -> String {
        let mut nodes = TextTable::new(&["data node", "address", "chunks", "catalog version", "received"]);
        for node in self.view.data_nodes() {
            let (address, version) = match self.witnesses.get(&node.id) {
                Some(InspectedNode { address, found }) if found.view_version == 0 => (address, "none".to_owned()),
                Some(InspectedNode { address, found }) => (address, found.view_version.to_string()),
                None => (&node.address, "given up".to_owned()),
            };
            let chunks = self.view.chunks_on(node.id).count().to_string();
            let seen_at = self.witnesses.get(&node.id).map(|witness| witness.found.seen_at).filter(|time| *time > 0);
            let received = seen_at.map(|time| meridian_backup::format_time(TimeUs(time))).unwrap_or_default();
            nodes.push(vec![node.name.clone(), address.clone(), chunks, version, received]);
        }
        let (version, tables, chunks) = (self.view.version(), self.view.tables().count(), self.view.chunks().count());
        let head =
            format!("cluster  {}\ncatalog  version {version}, tables: {tables}, chunks: {chunks}", self.cluster_id);
        let replaced = if self.replaced.is_some() { REPLACED_NOTE } else { "" };
        format!("{head}\n\n{nodes}{UNLISTED_NOTE}{replaced}{}", self.losses())
    }

    fn losses(&self) -> String {
        if self.given_up.is_empty() {
            return String::new();
        }
        let mut text =
            "\nA node that is given up can never return. Rows that only it has acknowledged are lost, also in \
                        chunks that have other replicas.\n"
                .to_owned();
        let is_lost = |chunk: &Chunk| chunk.in_sync.iter().all(|node| self.given_up.contains(node));
        for table in self.view.tables() {
            let count = self.view.chunks_of(table.id).filter(|chunk| is_lost(chunk)).count();
            if count > 0 {
                let other = self.view.database(table.database).filter(|database| database.id != DatabaseId::MAIN);
                let place = other.map_or_default(|database| format!(" in database {}", database.name));
                let (namespace, name) = (&table.namespace, &table.name);
                text += &format!("No replica is left of {count} of the chunks of {namespace}.{name}{place}.\n");
            }
        }
        text
    }
}
