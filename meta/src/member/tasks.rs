//! The background tasks of a member. It announces its start to the cluster, sends heartbeats to the leader, and looks
//! for members whose addresses have changed.

use std::path::PathBuf;
use std::time::Duration;

use meridian_cluster::{ChannelPool, MetaClient, NodeChannel};
use meridian_proto::catalog::REPLICATION_FACTOR_DEFAULT;
use meridian_proto::command::{CommandReply, MetaCommand};
use meridian_proto::release::Release;
use meridian_proto::replicas::LogEnd;
use meridian_proto::wire::meta_client::MetaClient as WireClient;
use meridian_proto::{ClusterId, NodeId, Rejection, wire};
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use tracing::{Instrument, debug, info_span};

use super::{MemberOptions, Shared, replaced};
use crate::catalog::{Catalog, CommandProposal};
use crate::error::MetaError;
use crate::identity::{JoinStage, MemberIdentity};
use crate::leader::{self, Heartbeat};
use crate::log::DiskSpace;
use crate::raft::{RaftFailure, RaftGroup};
use crate::service::{MemberPhase, RunningMember};

/// Longest wait for one attempt to announce this start.
const ANNOUNCE_TIMEOUT: Duration = Duration::from_secs(2);
/// Pause after a failed attempt.
const ANNOUNCE_AGAIN: Duration = Duration::from_millis(50);
/// Interval at which peers are asked for their identity while there is no leader.
const DISCOVER: Duration = Duration::from_millis(500);
/// Time since the leader's last message within which this member trusts its addresses of the others.
const LEADER_SILENCE: Duration = Duration::from_secs(1);

impl Shared {
    pub(super) fn start_tasks(&self, running: &RunningMember, identity: &MemberIdentity) {
        let group = running.group.clone();
        let observed = std::sync::Arc::clone(&running.observed);
        let MemberOptions { voters_max, dead_after, repair_after, slow_limits, .. } = self.options;
        self.start_task("leader", leader::run(group, observed, voters_max, dead_after, repair_after, slow_limits));
        self.start_task("chunks ahead", leader::chunks_ahead::run(running.group.clone(), running.channels.clone()));
        self.start_task("leader changes", running.group.clone().log_leaders());
        self.start_task("elections", running.group.clone().hold_back_elections());

        let reporter = MemberHeartbeats {
            group: running.group.clone(),
            cluster: identity.cluster,
            directory: self.directory.clone(),
            channels: self.options.channels.clone(),
            heartbeat: self.options.heartbeat,
        };
        self.start_task("heartbeats", reporter.run(std::sync::Arc::clone(&running.observed)));

        let discovery =
            Discovery { group: running.group.clone(), phase: self.phase.subscribe(), options: self.options.clone() };
        self.start_task("discovery", discovery.run());

        let witnesses = self.witnesses.clone();
        let channels = self.options.channels.clone();
        self.start_task("replacement check", replaced::run(running.group.clone(), witnesses, channels));
    }

    /// The task's log lines carry its name.
    fn start_task(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        self.keep(tokio::spawn(task.instrument(info_span!(parent: None, "task", name))));
    }

    /// Announces this process to the cluster, and repeats it until the cluster has confirmed it (R3).
    pub(super) async fn announce(&self, group: &RaftGroup, identity: &MemberIdentity) -> Result<(), MetaError> {
        let start = MetaCommand::StartNode {
            start: identity.start(),
            address: self.options.address.clone(),
            sql_address: self.options.sql_address.clone(),
            shards: 0,
            log_end: LogEnd::Whole,
            release: Release::own().clone(),
        };
        loop {
            let announced = if group.leadership().is_some() {
                self.announce_as_leader(group, identity, &start).await
            } else {
                self.announce_to_leader(group, &start).await
            };
            match announced {
                Ok(()) => return Ok(()),
                Err(Rejection::Unavailable(reason)) => {
                    debug!(reason, "could not announce this start to the cluster yet")
                }
                Err(rejection) => return Err(MetaError::Rejected(rejection)),
            }
            tokio::time::sleep(ANNOUNCE_AGAIN).await;
        }
    }

    /// Announces the start, but only to a leader that this member has heard. At the peers' addresses there may be
    /// another cluster, in which this node's id belongs to another node.
    async fn announce_to_leader(&self, group: &RaftGroup, start: &MetaCommand) -> Result<(), Rejection> {
        let leader = group.leader_address();
        if leader.is_empty() || !group.is_current(LEADER_SILENCE) {
            return Err(Rejection::Unavailable("no contact with a meta leader".to_owned()));
        }
        let meta = MetaClient::new(self.options.channels.clone(), vec![leader]);
        let proposed = meta.propose(start.clone(), Instant::now() + ANNOUNCE_TIMEOUT).await;
        proposed.map(|_| ()).map_err(|rejection| match rejection {
            // The command is idempotent, so it can be repeated after a lost answer.
            Rejection::OutcomeUnknown(reason) => Rejection::Unavailable(reason),
            rejection => rejection,
        })
    }

    async fn announce_as_leader(
        &self,
        group: &RaftGroup,
        identity: &MemberIdentity,
        start: &MetaCommand,
    ) -> Result<(), Rejection> {
        // A leader that was just elected may not have applied all earlier entries yet.
        let caught_up = async {
            let confirmed = group.confirm().await?;
            group.wait_applied(confirmed.index).await
        };
        // If this member loses its leadership meanwhile, the next attempt goes to the new leader.
        let late = |_| Rejection::Unavailable("no quorum in time".to_owned());
        tokio::time::timeout(ANNOUNCE_TIMEOUT, caught_up).await.map_err(late)?.map_err(unavailable)?;
        let is_new = group.read(|state| !state.catalog.gave_node_id(identity.node));
        if let JoinStage::Founding { replication_factor } = identity.stage
            && is_new
        {
            let setting = MetaCommand::SetSetting {
                name: REPLICATION_FACTOR_DEFAULT.to_owned(),
                value: Some(replication_factor.to_string()),
            };
            // The commands are one entry. So if the catalog knows the founder, it also has the settings.
            let version = MetaCommand::RaiseVersion(Release::own().version);
            let commands =
                vec![MetaCommand::JoinNode(self.join_command()), setting, Catalog::place_by_shard(), version];
            match propose(group, MetaCommand::Batch(commands)).await? {
                CommandReply::Batch(replies) if replies.first() == Some(&CommandReply::Node(identity.node)) => {}
                reply => return Err(Rejection::Protocol(format!("unexpected reply to the first join: {reply:?}"))),
            }
        }
        propose(group, start.clone()).await.map(|_| ())
    }
}

async fn propose(group: &RaftGroup, command: MetaCommand) -> Result<CommandReply, Rejection> {
    let proposal = CommandProposal::once(command);
    match tokio::time::timeout(ANNOUNCE_TIMEOUT, group.propose(&proposal)).await {
        Ok(Ok((answer, _))) => answer.outcome,
        Ok(Err(failure)) => Err(unavailable(failure)),
        Err(_) => Err(Rejection::Unavailable("no quorum in time".to_owned())),
    }
}

fn unavailable(failure: RaftFailure) -> Rejection {
    match failure {
        RaftFailure::NotLeader(leader) => Rejection::Unavailable(format!("the meta leader is at \"{leader}\"")),
        RaftFailure::Unavailable(reason) => Rejection::Unavailable(reason),
    }
}

/// Sends heartbeats to the current leader.
struct MemberHeartbeats {
    group: RaftGroup,
    cluster: ClusterId,
    /// The member's directory, for its disk's figures.
    directory: PathBuf,
    channels: ChannelPool,
    heartbeat: Duration,
}

impl MemberHeartbeats {
    async fn run(self, observed: std::sync::Arc<leader::ObservedNodes>) {
        loop {
            if self.group.leadership().is_some() {
                observed.note(self.group.node(), self.own_heartbeat());
            } else if let Some(leader) = self.group.leader()
                && leader != self.group.node()
                && let Some(address) = self.group.address_of(leader)
            {
                self.send_heartbeats_to(leader, WireClient::new(self.channels.node_channel(leader, &address))).await;
            }
            tokio::time::sleep(self.heartbeat).await;
        }
    }

    fn own_heartbeat(&self) -> Heartbeat {
        let space = self.space();
        Heartbeat {
            at: Instant::now(),
            was_heard: true,
            incarnation: self.group.own_start().incarnation,
            catalog_version: self.group.read(|state| state.catalog.version()),
            disk_free_bytes: space.available_bytes,
            disk_used_bytes: space.used_bytes,
        }
    }

    /// The disk's figures; zeros if they cannot be read.
    fn space(&self) -> DiskSpace {
        DiskSpace::of(&self.directory).unwrap_or_default()
    }

    fn next_heartbeat(&self) -> wire::NodeReport {
        let space = self.space();
        let start = self.group.own_start();
        wire::NodeReport {
            node: start.node.0,
            incarnation: start.incarnation.0,
            mark: start.nonce.0,
            cluster_id: self.cluster.to_string(),
            catalog_version: self.group.read(|state| state.catalog.version()).0,
            disk_free_bytes: space.available_bytes,
            disk_used_bytes: space.used_bytes,
            time_zone_rules: meridian_proto::zone::ZoneDatabase::get().version.clone(),
            ..Default::default()
        }
    }

    /// Sends heartbeats to one leader until it no longer leads. A node that was removed gets no log any more, but
    /// learns of its removal from these answers.
    async fn send_heartbeats_to(&self, leader: NodeId, mut client: WireClient<NodeChannel>) {
        let (sender, receiver) = mpsc::channel(1);
        // The channel is empty and has room for one report.
        let _ = sender.try_send(self.next_heartbeat());
        let call = client.report(ReceiverStream::new(receiver));
        let Ok(Ok(answer)) = tokio::time::timeout(ANNOUNCE_TIMEOUT, call).await else { return };
        let mut orders = answer.into_inner();
        while self.group.leader() == Some(leader) {
            match tokio::time::timeout(ANNOUNCE_TIMEOUT, orders.message()).await {
                Ok(Ok(Some(_))) => {}
                Ok(Err(status)) => return self.group.note_answer(&status),
                Ok(Ok(None)) | Err(_) => return,
            }
            tokio::time::sleep(self.heartbeat).await;
            if sender.send(self.next_heartbeat()).await.is_err() {
                return;
            }
        }
    }
}

/// Asks other nodes for their identity while no leader is heard. There are several possible reasons: all members may
/// have moved at once, this one may have been removed or started elsewhere, or it may be configured for another
/// cluster.
struct Discovery {
    group: RaftGroup,
    phase: watch::Receiver<MemberPhase>,
    options: MemberOptions,
}

impl Discovery {
    async fn run(self) {
        loop {
            tokio::time::sleep(DISCOVER).await;
            if self.group.is_current(LEADER_SILENCE) {
                continue;
            }
            let mut addresses = self.addresses();
            let mut tried = 0;
            while let Some(peer) = addresses.get(tried).filter(|_| !self.group.is_current(LEADER_SILENCE)).cloned() {
                tried += 1;
                self.options.channels.reconnect(&peer);
                let mut client = WireClient::new(self.options.channels.channel(&peer));
                let question = self.question();
                let stage = question.stage;
                let answer = tokio::time::timeout(ANNOUNCE_TIMEOUT, client.status(question)).await;
                let Ok(Ok(status)) = answer else { continue };
                // An older process of this node may have hung on the question, and object to a stage that is over.
                if stage != self.question().stage {
                    continue;
                }
                let status = status.into_inner();
                if let Err(reason) = self.learn(&peer, &status) {
                    self.group.expel(reason);
                    return;
                }
                // The leader may be newer than this node's list of peers.
                let leader = status.leader_address;
                if leader != self.options.address && !leader.is_empty() && !addresses.contains(&leader) {
                    addresses.push(leader);
                }
            }
        }
    }

    /// All addresses that may know more: the peers, the members, and the access nodes in the catalog. This includes the
    /// node's own last address if it has changed, since a process may run there on a copy of the directory.
    fn addresses(&self) -> Vec<String> {
        let mut addresses = self.options.peers.clone();
        // After a start the catalog lacks all entries since its last snapshot, until a leader has committed them again.
        let members = self.group.membership();
        let members = members.voters.union(&members.learners).filter(|member| **member != self.group.node().0);
        addresses.extend(members.filter_map(|member| self.group.address_of(NodeId(*member))));
        let known = self.group.read(|state| {
            let nodes = state.catalog.access_nodes();
            nodes.map(|node| (node.id, node.address.clone())).collect::<Vec<_>>()
        });
        for (node, address) in known {
            addresses.push(self.group.address_of(node).unwrap_or_default());
            addresses.push(address);
        }
        let mut seen = std::collections::HashSet::from([String::new(), self.options.address.clone()]);
        addresses.retain(|address| seen.insert(address.clone()));
        addresses
    }

    fn question(&self) -> wire::StatusRequest {
        let is_announced = matches!(&*self.phase.borrow(), MemberPhase::Running(running) if running.is_announced);
        let stage = if is_announced { wire::StartStage::Announced } else { wire::StartStage::Running };
        wire::StatusRequest {
            with_placement: false,
            cluster_id: self.group.cluster().to_string(),
            start: Some(self.group.own_start().clone().into()),
            stage: stage.into(),
        }
    }

    fn learn(&self, peer: &str, status: &wire::StatusResponse) -> Result<(), String> {
        let own = self.group.cluster().to_string();
        if status.cluster_id.is_empty() {
            return Ok(());
        }
        if status.cluster_id != own && !self.options.peers.iter().any(|configured| configured == peer) {
            // An address from an old catalog may belong to another cluster by now.
            return Ok(());
        }
        if status.cluster_id != own {
            return Err(format!("this directory is of cluster {own}, but {peer} is of cluster {}", status.cluster_id));
        }
        if !status.objection.is_empty() {
            return Err(status.objection.clone());
        }
        // The node may find itself, under another name of its own address.
        if status.node != self.group.node().0 {
            self.group.learn_address(NodeId(status.node), peer);
        }
        Ok(())
    }
}
