//! The catalog as openraft's state machine, and the state that it publishes to the rest of the member.

use std::io::{self, Result};
use std::sync::Arc;
use std::time::Duration;

use futures::{Stream, TryStreamExt};
use meridian_proto::catalog::{CatalogObjectKey, NodeRole};
use meridian_proto::release::Release;
use meridian_proto::{CatalogVersion, StartNonce};
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::type_config::alias::{SnapshotMetaOf, SnapshotOf, StoredMembershipOf};
use openraft::{EntryPayload, OptionalSend, RaftSnapshotBuilder, Snapshot, SnapshotMeta, StoredMembership};
use parking_lot::RwLock;
use prost::Message;
use tokio::sync::watch;
use tracing::{info, warn};

use super::addresses::AddressBook;
use super::storage::{from_raft_membership, to_raft_membership};
use super::{ApplyResult, RaftEntry, RaftLogId, TypeConfig, to_entry_id, to_raft_id};
use crate::catalog::{Catalog, CatalogHistory, CommandProposal, LeaderNonce, ProposalResult};
use crate::log::{EntryId, MemberConfig, RaftSnapshot, SnapshotStore};

/// Pause between two attempts to save a snapshot on a full disk.
const WAIT_FOR_SPACE: Duration = Duration::from_secs(1);

/// A Raft snapshot in openraft's form.
pub(super) type SnapshotWithMeta = SnapshotOf<TypeConfig, Arc<RaftSnapshot>>;

/// The position up to which this member has applied entries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AppliedPosition {
    /// Index of the last applied entry.
    pub applied: u64,
    /// Index of the last entry that changed the catalog.
    pub version: CatalogVersion,
}

/// The state that results from the applied entries.
#[derive(Clone, Debug, Default)]
pub struct AppliedState {
    pub catalog: Catalog,
    pub history: CatalogHistory,
    applied: Option<EntryId>,
    members_set_by: Option<EntryId>,
    members: MemberConfig,
}

/// The state for readers outside the state machine.
pub(super) struct PublishedState {
    state: RwLock<AppliedState>,
    progress: watch::Sender<AppliedPosition>,
}

impl PublishedState {
    pub(super) fn read<T>(&self, read: impl FnOnce(&AppliedState) -> T) -> T {
        read(&self.state.read())
    }

    pub(super) fn subscribe(&self) -> watch::Receiver<AppliedPosition> {
        self.progress.subscribe()
    }

    /// Changes the state, then publishes the progress. So a task that waited for an index finds its entry applied.
    fn change<T>(&self, change: impl FnOnce(&mut AppliedState) -> T) -> T {
        let mut state = self.state.write();
        let result = change(&mut state);
        let progress = state.progress();
        drop(state);
        self.progress.send_replace(progress);
        result
    }
}

/// The state machine, which applies entries.
#[derive(Clone)]
pub(super) struct CatalogStateMachine {
    published: Arc<PublishedState>,
    snapshots: SnapshotStore,
    book: AddressBook,
}

impl CatalogStateMachine {
    /// Starts from the state in the snapshot.
    pub(super) fn new(snapshots: SnapshotStore, book: AddressBook) -> Self {
        let state = snapshots.saved().as_deref().map(AppliedState::from_snapshot).unwrap_or_default();
        learn_all(&state.catalog, &book);
        let progress = watch::Sender::new(state.progress());
        let published = Arc::new(PublishedState { state: RwLock::new(state), progress });
        Self { published, snapshots, book }
    }

    pub(super) fn published(&self) -> Arc<PublishedState> {
        Arc::clone(&self.published)
    }

    /// Saves a snapshot. Waits while the disk is full; the log is kept meanwhile.
    async fn save(&self, snapshot: &Arc<RaftSnapshot>) -> Result<()> {
        let mut is_waiting = false;
        loop {
            let (snapshots, content) = (self.snapshots.clone(), Arc::clone(snapshot));
            let saved = tokio::task::spawn_blocking(move || snapshots.save(&content)).await;
            match saved.map_err(io::Error::other)? {
                Ok(()) => return Ok(()),
                Err(error) if error.is_disk_full() => {
                    if !std::mem::replace(&mut is_waiting, true) {
                        warn!(%error, "the Raft snapshot waits for disk space");
                    }
                    tokio::time::sleep(WAIT_FOR_SPACE).await;
                }
                Err(error) => return Err(io::Error::other(error)),
            }
        }
    }
}

impl AppliedState {
    fn from_snapshot(snapshot: &RaftSnapshot) -> Self {
        Self {
            history: CatalogHistory::starting_at(snapshot.catalog.version()),
            catalog: snapshot.catalog.clone(),
            applied: snapshot.last,
            members_set_by: snapshot.members_set_by,
            members: snapshot.members.clone(),
        }
    }

    fn snapshot(&self) -> RaftSnapshot {
        RaftSnapshot {
            last: self.applied,
            members_set_by: self.members_set_by,
            members: self.members.clone(),
            catalog: self.catalog.clone(),
        }
    }

    fn progress(&self) -> AppliedPosition {
        AppliedPosition { applied: self.applied.map_or(0, |id| id.index), version: self.catalog.version() }
    }

    fn membership(&self) -> StoredMembershipOf<TypeConfig> {
        StoredMembership::new(self.members_set_by.map(to_raft_id), to_raft_membership(self.members.clone()))
    }

    fn apply(&mut self, entry: RaftEntry, book: &AddressBook) -> Result<ApplyResult> {
        let id = to_entry_id(&entry.log_id);
        let answer = match entry.payload {
            EntryPayload::Blank => None,
            EntryPayload::Membership(membership) => {
                self.members = from_raft_membership(&membership);
                self.members_set_by = Some(id);
                None
            }
            EntryPayload::Normal(command) => {
                let is_known = |proposal: &CommandProposal| proposal.command.version() <= Release::own().version;
                let Some(proposal) = CommandProposal::decode(&command.0).filter(is_known) else {
                    // The proposer checked this command. A member that does not know it is older than the leader. If
                    // it skipped the entry, its catalog would differ from the others.
                    return Err(io::Error::other("the entry holds a command that this version does not know"));
                };
                let leader = StartNonce(LeaderNonce::decode(command.0.as_slice()).unwrap_or_default().mark);
                Some(self.apply_proposal(id.index, proposal, leader, book))
            }
        };
        self.applied = Some(id);
        Ok(ApplyResult { answer })
    }

    fn apply_proposal(
        &mut self,
        index: u64,
        proposal: CommandProposal,
        leader: StartNonce,
        book: &AddressBook,
    ) -> ProposalResult {
        let answer = self.catalog.apply_entry(index, proposal, leader);
        let changed = self.catalog.take_changed();
        if !changed.is_empty() {
            for key in &changed {
                learn(&self.catalog, key, book);
            }
            self.history.record(changed, &self.catalog);
        }
        answer
    }
}

/// Notes the address of an access node from its catalog entry.
fn learn(catalog: &Catalog, key: &CatalogObjectKey, book: &AddressBook) {
    if let CatalogObjectKey::Node(id) = key
        && let Some(node) = catalog.node(*id)
        && node.role == NodeRole::Access
    {
        book.set(node.id.0, &node.address);
    }
}

fn learn_all(catalog: &Catalog, book: &AddressBook) {
    for node in catalog.access_nodes() {
        book.set(node.id.0, &node.address);
    }
}

pub(super) fn to_snapshot(snapshot: Arc<RaftSnapshot>) -> SnapshotWithMeta {
    let membership = to_raft_membership(snapshot.members.clone());
    let meta = SnapshotMeta {
        last_log_id: snapshot.last.map(to_raft_id),
        last_membership: StoredMembership::new(snapshot.members_set_by.map(to_raft_id), membership),
    };
    Snapshot { meta, snapshot }
}

impl RaftSnapshotBuilder<TypeConfig> for CatalogStateMachine {
    type SnapshotData = Arc<RaftSnapshot>;

    async fn build_snapshot(&mut self) -> Result<SnapshotWithMeta> {
        let snapshot = Arc::new(self.published.read(AppliedState::snapshot));
        self.save(&snapshot).await?;
        info!(task = "Raft snapshot", version = %snapshot.catalog.version(), "saved a Raft snapshot");
        Ok(to_snapshot(snapshot))
    }
}

impl RaftStateMachine<TypeConfig> for CatalogStateMachine {
    type SnapshotData = Arc<RaftSnapshot>;
    type SnapshotBuilder = Self;

    async fn applied_state(&mut self) -> Result<(Option<RaftLogId>, StoredMembershipOf<TypeConfig>)> {
        Ok(self.published.read(|state| (state.applied.map(to_raft_id), state.membership())))
    }

    async fn apply<S>(&mut self, entries: S) -> Result<()>
    where
        S: Stream<Item = Result<EntryResponder<TypeConfig>>> + Unpin + OptionalSend,
    {
        let (entries, responders): (Vec<_>, Vec<_>) = entries.try_collect().await?;
        let results: Result<Vec<_>> =
            self.published.change(|state| entries.into_iter().map(|entry| state.apply(entry, &self.book)).collect());

        // The answers follow the publication, so that a proposer finds its entry applied.
        for (result, responder) in results?.into_iter().zip(responders) {
            if let Some(responder) = responder {
                responder.send(result);
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        // The builder gets a copy of the current state. Later entries must not get into a snapshot with this id.
        let state = self.published.read(AppliedState::clone);
        let published = PublishedState { state: RwLock::new(state), progress: watch::Sender::default() };
        Self { published: Arc::new(published), ..self.clone() }
    }

    async fn install_snapshot(&mut self, _: &SnapshotMetaOf<TypeConfig>, snapshot: Arc<RaftSnapshot>) -> Result<()> {
        self.save(&snapshot).await?;
        learn_all(&snapshot.catalog, &self.book);
        let state = AppliedState::from_snapshot(&snapshot);
        let before = self.published.change(|current| std::mem::replace(current, state));
        // Freeing a million chunks would hold up the heartbeats on this thread.
        tokio::task::spawn_blocking(move || drop(before));
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<SnapshotWithMeta>> {
        Ok(self.snapshots.saved().map(to_snapshot))
    }
}
