//! A blind write is a whole transaction that reads nothing, so it needs only one timestamp (R63). Either its snapshot
//! serves as its floor, or it is bound with the gateway's view, which the answer with its floor must confirm.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use meridian_proto::catalog::NodeRole;
use meridian_proto::{CatalogVersion, ChunkId, Rejection, Ts};
use tokio::time::Instant;

use super::{Transaction, TransactionClient, WRITE_TIMEOUT};
use crate::view::CatalogView;

/// Most blind writes that ask the oracle first after an aborted one. Steady DDL then aborts one in 257.
const CAUTIOUS_WRITES_MAX: u32 = 256;
/// Longest wait for the oracle or its view. A commit cannot be canceled, so a longer one is left to the ordinary way.
const CONFIRM_WAIT: Duration = Duration::from_secs(1);

/// The view and the timestamp that a blind write is bound with.
#[derive(Clone)]
pub struct BlindBasis {
    pub view: Arc<CatalogView>,
    /// The snapshot of key searches within the write (R46). Without a confirmation, no other read may use it.
    pub snapshot: Ts,
    pub version: CatalogVersion,
    /// Whether the oracle was asked after the write's last row had arrived.
    is_confirmed: bool,
}

/// The blind writes of a transaction: its own, or those of a round's members (R50).
#[derive(Default)]
pub(super) struct BlindWrites {
    own: Option<BlindBasis>,
    /// The views that the oracle has yet to confirm.
    assumed: Vec<BlindBasis>,
}

/// Lets a gateway's blind writes ask the oracle first while their views are often outdated. The counts are hints, so
/// concurrent updates may be lost.
#[derive(Default)]
pub(super) struct CautiousWrites {
    /// The length of the last such pause, in writes. It doubles with each abort, and halves with each commit.
    length: AtomicU32,
    remaining: AtomicU32,
}

impl BlindBasis {
    #[must_use]
    pub fn is_confirmed(&self) -> bool {
        self.is_confirmed
    }

    /// Whether a newer view surely has the same definitions, privileges, table locks and settings.
    #[must_use]
    pub fn holds_in(&self, newer: &CatalogView) -> bool {
        newer.has_definitions_of(&self.view) && newer.has_settings_of(&self.view)
    }
}

impl TransactionClient {
    /// The basis of a blind write that asks the oracle now. Its last row must have arrived.
    pub async fn confirmed_basis(&self, deadline: Instant) -> Result<BlindBasis, Rejection> {
        let (snapshot, version, view) = self.snapshot(deadline).await?;
        Ok(BlindBasis { view, snapshot, version, is_confirmed: true })
    }

    /// The basis of a blind write that asks the oracle at its commit; `None` if asking now is better.
    #[must_use]
    pub fn assumed_basis(&self) -> Option<BlindBasis> {
        let cluster = &self.inner.cluster;
        let (snapshot, newest_version) = cluster.meta.newest_seen();
        let view = cluster.catalog.current();

        let is_behind = snapshot == Ts(0) || view.version() < newest_version;
        // R16, R56: such a view may lack a committed change, whatever its version is.
        let is_in_doubt = view.is_standby() || view.pending_ddls().any(|entry| entry.in_doubt().is_some());
        let asks_nobody = view.nodes().filter(|node| node.role == NodeRole::Access).nth(1).is_none();
        if is_behind || is_in_doubt || asks_nobody || self.inner.cautious_writes.take() {
            return None;
        }

        let version = view.version();
        let view = self.scope.map(|id| view.of_database(id)).unwrap_or(view);
        Some(BlindBasis { view, snapshot, version, is_confirmed: false })
    }

    /// Whether the catalog has changed in any way since the view of a basis.
    pub async fn is_outdated(&self, basis: &BlindBasis, deadline: Instant) -> Result<bool, Rejection> {
        let (_, version) = self.inner.cluster.meta.timestamp(deadline).await?;
        Ok(version > basis.version)
    }
}

impl Transaction {
    /// Declares that the transaction is one blind write. It then fails with `Conflict` if its basis is outdated.
    pub fn make_blind(&mut self, basis: BlindBasis) {
        if self.blind.own.is_none() {
            assert!(!self.core.has_writes(), "R63: a blind write is its whole transaction");
            self.add_member_basis(basis.clone());
            self.blind.own = Some(basis);
        }
    }

    #[must_use]
    pub fn blind_basis(&self) -> Option<&BlindBasis> {
        self.blind.own.as_ref()
    }

    /// Makes the commit of a round depend on the basis of a member.
    pub fn add_member_basis(&mut self, basis: BlindBasis) {
        let is_known = self.blind.assumed.iter().any(|known| known.version == basis.version);
        if !basis.is_confirmed && !is_known {
            self.blind.assumed.push(basis);
        }
    }

    /// The snapshot of a blind write that needs no other floor. After a change of locks it may have waited since (R4).
    pub(super) fn own_floor(&self) -> Option<(Ts, CatalogVersion)> {
        let basis = self.blind.own.as_ref()?;
        let is_floor = basis.is_confirmed
            && !self.relies_on_locks()
            && self.inner.cluster.catalog.current().has_definitions_of(&basis.view);
        is_floor.then_some((basis.snapshot, basis.version))
    }

    /// A new timestamp with its catalog version. The call may run beside others of the transaction.
    pub(super) fn ask_floor(&self) -> impl Future<Output = Result<(Ts, CatalogVersion), Rejection>> + use<> {
        let inner = Arc::clone(&self.inner);
        let has_assumed_views = self.has_assumed_views();
        async move {
            if !has_assumed_views {
                return inner.cluster.meta.timestamp(Instant::now() + WRITE_TIMEOUT).await;
            }
            let answer = inner.cluster.meta.timestamp(Instant::now() + CONFIRM_WAIT).await;
            answer.map_err(|_| inner.cautious_writes.give_up("the oracle is late"))
        }
    }

    pub(super) fn has_assumed_views(&self) -> bool {
        !self.blind.assumed.is_empty()
    }

    /// Asks the oracle for the assumed views now, before a step that no abort would undo.
    pub(super) async fn confirm_assumed_views(&mut self) -> Result<(), Rejection> {
        if !self.has_assumed_views() {
            return Ok(());
        }
        let (timestamp, version) = self.ask_floor().await?;
        let written: Vec<ChunkId> = self.core.participants().collect();
        self.check_assumed_views(version, &written).await?;

        if let Some(own) = &mut self.blind.own {
            own.snapshot = timestamp;
            own.version = version;
            own.is_confirmed = true;
        }
        Ok(())
    }

    /// Fails unless the assumed views and the `written` chunks are still valid at the version of a new timestamp.
    pub(super) async fn check_assumed_views(
        &mut self,
        version: CatalogVersion,
        written: &[ChunkId],
    ) -> Result<(), Rejection> {
        if self.blind.assumed.iter().any(|basis| basis.version < version) {
            let view = self.inner.cluster.catalog.wait_for(version, Instant::now() + CONFIRM_WAIT).await;
            let view = view.map_err(|_| self.inner.cautious_writes.give_up("the catalog is late"))?;
            let holds = |basis: &BlindBasis| basis.version >= version || basis.holds_in(&view);

            // A primary that lags as well takes rows for a chunk whose drop was acknowledged.
            let has_chunks = written.iter().all(|chunk| view.chunk(*chunk).is_some());
            if !has_chunks || !self.blind.assumed.iter().all(holds) {
                return Err(self.inner.cautious_writes.give_up("the catalog has changed"));
            }
        }

        if !self.blind.assumed.is_empty() {
            self.blind.assumed.clear();
            self.inner.cautious_writes.note_confirmed();
        }
        Ok(())
    }
}

impl CautiousWrites {
    /// Returns the rejection that sends a blind write the ordinary way.
    fn give_up(&self, reason: &str) -> Rejection {
        // One change aborts all writes in flight, and counts once.
        if self.remaining.load(Ordering::Relaxed) == 0 {
            let length = (self.length.load(Ordering::Relaxed) * 2).clamp(1, CAUTIOUS_WRITES_MAX);
            self.length.store(length, Ordering::Relaxed);
            self.remaining.store(length, Ordering::Relaxed);
        }
        Rejection::Conflict(reason.to_owned())
    }

    fn note_confirmed(&self) {
        self.length.store(self.length.load(Ordering::Relaxed) / 2, Ordering::Relaxed);
    }

    /// Whether the next write is to ask first.
    fn take(&self) -> bool {
        self.remaining.try_update(Ordering::Relaxed, Ordering::Relaxed, |count| count.checked_sub(1)).is_ok()
    }
}
