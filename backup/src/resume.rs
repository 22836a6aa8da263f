//! Finds the interrupted restore that a new one continues, and discards those that nobody will continue (R51).

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

use meridian_cluster::CatalogView;
use meridian_proto::Rejection;
use meridian_proto::catalog::CatalogObject;
use meridian_proto::command::{CommandReply, MetaCommand};
use meridian_proto::pending_ddl::{PendingDdlStep, pending_ddl_of};
use meridian_proto::release::ClusterVersion;
use meridian_proto::time_index::TimeIndexEntry;
use meridian_proto::transfer::{ResumeKey, TransferStep};
use tokio::time::Instant;
use tracing::{info, warn};

use crate::choose::RestoreSource;
use crate::runner::{BackupRunner, deadline};

/// Longest wait for an equal restore to end. That of a canceled statement ends in the background.
const ENDING_WAIT: Duration = Duration::from_secs(5);
/// Pause between two looks for expired restores.
const LOOK_EVERY: Duration = Duration::from_secs(1);

impl BackupRunner {
    /// Identifies a restore into `target`, and gives it `oid_count` OIDs: those of its interrupted run, or new ones.
    pub(crate) async fn resumption(
        &self,
        source: &RestoreSource,
        time_entry: TimeIndexEntry,
        target: &str,
        oid_count: u32,
    ) -> Result<ResumeKey, Rejection> {
        let (backup, finished) = (&source.backup, source.backup.descriptor.finished);
        let (cluster, number, state) = (backup.cluster, backup.number(), loaded_state(source, time_entry));
        let key = format!("{cluster} {number} {finished} {state} {oid_count} {target}");
        let mut views = self.cluster.catalog.subscribe();
        let has_ended = async { views.wait_for(|view| find(view, &key, false).is_none()).await.is_ok() };
        // The catalog rejects whichever of two running restores comes second.
        let _ = tokio::time::timeout(ENDING_WAIT, has_ended).await;
        if let Some(interrupted) = find(&self.cluster.catalog.current(), &key, true).filter(|_| self.resumes()) {
            return Ok(interrupted);
        }
        if oid_count == 0 {
            return Ok(ResumeKey { key, first_oid: 0 });
        }
        match self.cluster.meta.propose(MetaCommand::AllocateOids { count: oid_count }, deadline()).await? {
            (CommandReply::Oid(first_oid), _) => Ok(ResumeKey { key, first_oid }),
            _ => Err(Rejection::Protocol("the catalog returned no OIDs".to_owned())),
        }
    }

    pub(crate) fn resumes(&self) -> bool {
        !self.locations.resume_within.is_zero()
            && self.cluster.catalog.current().cluster_version() >= ClusterVersion::SECOND
    }

    /// Frees the chunks of all interrupted restores, and returns how many restores there were.
    pub async fn discard_interrupted_restores(&self) -> Result<usize, Rejection> {
        let pending_ddls = interrupted(&*self.cluster.confirmed_view(deadline()).await?);
        for pending_ddl in &pending_ddls {
            self.discard(*pending_ddl).await?;
        }
        Ok(pending_ddls.len())
    }

    /// Discards each interrupted restore that this node has seen for `restore.resume_within`, or that blocks a drain.
    pub async fn expire_restores_for_ever(&self) {
        let mut seen = BTreeMap::<u32, Instant>::new();
        loop {
            tokio::time::sleep(LOOK_EVERY).await;
            let view = self.cluster.catalog.current();
            let pending_ddls = interrupted(&view);
            seen.retain(|pending_ddl, _| pending_ddls.contains(pending_ddl));
            for pending_ddl in pending_ddls {
                let age = seen.entry(pending_ddl).or_insert_with(Instant::now).elapsed();
                if age >= self.locations.resume_within || blocks_drain(&view, pending_ddl) {
                    match self.discard(pending_ddl).await {
                        Ok(()) => info!(pending_ddl, "discarded an interrupted restore"),
                        Err(error) => warn!(pending_ddl, %error, "could not discard an interrupted restore yet"),
                    }
                }
            }
        }
    }

    pub(crate) async fn discard(&self, oid: u32) -> Result<(), Rejection> {
        let command = MetaCommand::PendingDdl { oid, step: PendingDdlStep::Transfer(TransferStep::Discard) };
        match self.cluster.meta.propose(command, deadline()).await {
            // The restore was resumed or discarded meanwhile.
            Ok(_) | Err(Rejection::Aborted(_)) => Ok(()),
            Err(rejection) => Err(rejection),
        }
    }
}

/// Tells apart the states that a restore loads before it replays steps. A later step with the same tables and chunks
/// needs the same ones, so a restore of a running cluster resumes too.
fn loaded_state(source: &RestoreSource, time_entry: TimeIndexEntry) -> String {
    if source.steps.is_empty() {
        return time_entry.snapshot.to_string();
    }
    let mut hasher = DefaultHasher::new();
    for object in &source.catalog {
        match object {
            CatalogObject::Table(table) => format!("{table:?}").hash(&mut hasher),
            CatalogObject::Chunk(chunk) => chunk.id.hash(&mut hasher),
            _ => {}
        }
    }
    format!("steps-{:x}", hasher.finish())
}

fn find(view: &CatalogView, key: &str, is_interrupted: bool) -> Option<ResumeKey> {
    let pending_ddls = view.pending_ddls().filter(|pending_ddl| pending_ddl.is_interrupted_restore() == is_interrupted);
    let mut resumptions = pending_ddls.filter_map(|pending_ddl| pending_ddl.transfer.as_ref()?.resumption.as_ref());
    resumptions.find(|resumption| resumption.key == key).cloned()
}

fn interrupted(view: &CatalogView) -> Vec<u32> {
    view.pending_ddls()
        .filter(|pending_ddl| pending_ddl.is_interrupted_restore())
        .map(|pending_ddl| pending_ddl.oid)
        .collect()
}

/// The chunks of a restore do not move (R37).
fn blocks_drain(view: &CatalogView, pending_ddl: u32) -> bool {
    let draining = view.data_nodes().filter(|node| node.flags.is_draining);
    let mut tables = draining.flat_map(|node| view.chunks_on(node.id)).filter_map(|chunk| view.table(chunk.table));
    tables.any(|table| pending_ddl_of(&table.namespace) == Some(pending_ddl))
}
