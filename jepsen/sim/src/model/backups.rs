//! Takes backups during a model run, by the steps of a runner and a data node (R35). Time passes between any two steps,
//! so that transactions and maintenance come in between.

use std::time::Duration;

use futures::future::{join_all, pending};
use meridian_engine::manifest::ManifestOwner;
use meridian_engine::pace::executor;
use meridian_engine::{ChunkCapture, SimulatedDisk};
use meridian_proto::{ChunkId, Rejection, SegmentId, Ts};

use super::stored_backups::{ModelBackup, ModelBackups, ModelChunkBackup, ModelFile};
use super::world::{ModelActivity, ModelReplica, ModelWorld, unexpected_rejection};

/// Interval at which a backup looks for a transaction that is ending.
const POLL_INTERVAL: Duration = Duration::from_millis(40);

impl ModelWorld {
    /// Takes one backup after another. The first may have its cut from an earlier life.
    pub async fn back_up(&self, primary: &ModelReplica) -> Result<(), String> {
        let Some(backups) = &self.backups else { return pending().await };
        if backups.running.borrow().is_some() {
            self.count(ModelActivity::ResumedBackup);
        }
        loop {
            self.take_backup(primary, backups).await?;
            self.random_pause().await;
            // Most cuts fall into the end of a transaction, where they can tear it.
            let waits = !self.one_in(3);
            while waits && !self.is_foreign_intent_ending() {
                executor::sleep(POLL_INTERVAL).await;
            }
        }
    }

    /// Finishes the running backup, or else one with a new cut.
    pub async fn take_backup(&self, primary: &ModelReplica, backups: &ModelBackups) -> Result<(), String> {
        let backup = backups.running.borrow_mut().get_or_insert_with(|| self.new_backup()).clone();
        let left = self.chunks.iter().filter(|chunk| !backup.chunk_backups.contains_key(chunk));
        let captures = left.map(|chunk| self.add_chunk_backup(primary, backups, &backup, *chunk));
        let mut is_overtaken = false;
        for captured in join_all(captures).await {
            match captured {
                Err(Rejection::Snapshot { .. }) => is_overtaken = true,
                captured => captured.map_err(unexpected_rejection)?,
            }
        }
        backups.complete.borrow_mut().extend(backups.running.take().filter(|_| !is_overtaken));
        self.count(if is_overtaken { ModelActivity::OvertakenCut } else { ModelActivity::Backup });
        Ok(())
    }

    /// A backup with a new cut, and no chunk yet.
    pub fn new_backup(&self) -> ModelBackup {
        ModelBackup {
            cut: self.timestamp(),
            sequence: self.sequence.get(),
            definition: self.definition.get(),
            chunk_backups: [].into(),
        }
    }

    fn is_foreign_intent_ending(&self) -> bool {
        self.open
            .borrow()
            .values()
            .any(|open| open.is_ending && open.batch_counts.keys().any(|chunk| *chunk != open.record_chunk))
    }

    async fn add_chunk_backup(
        &self,
        primary: &ModelReplica,
        backups: &ModelBackups,
        backup: &ModelBackup,
        chunk: ChunkId,
    ) -> Result<(), Rejection> {
        let earlier = backups.newest.borrow().get(&chunk).cloned();
        let asked_with = if backups.asks_with_zero { Ts(0) } else { backup.cut };
        let chunk_backup = self.chunk_backup_of(primary, chunk, (backup, asked_with), earlier).await?;
        backups.newest.borrow_mut().insert(chunk, chunk_backup.clone());
        backups.running.borrow_mut().as_mut().expect("the backup runs").chunk_backups.insert(chunk, chunk_backup);
        Ok(())
    }

    async fn chunk_backup_of(
        &self,
        primary: &ModelReplica,
        chunk: ChunkId,
        (backup, asked_with): (&ModelBackup, Ts),
        earlier: Option<ModelChunkBackup>,
    ) -> Result<ModelChunkBackup, Rejection> {
        let (snapshot, epoch, node) = (backup.cut, self.epoch(), self.replicas.borrow().primary);
        self.random_pause().await;
        let intents = primary.begin_read(chunk, epoch, snapshot).await?;
        if let Some(earlier) = &earlier
            && primary.unchanged_form(chunk, epoch, earlier.snapshot)? == Some(earlier.facts.form)
        {
            self.count(ModelActivity::KeptChunkBackup);
            return Ok(earlier.clone());
        }
        let resolved = self.commits_of(primary, &intents, asked_with).await?;
        resolved.iter().for_each(|_| self.count(ModelActivity::CommitHeard));
        self.random_pause().await;
        let capture = primary.capture(chunk, epoch, snapshot, &resolved).await?;
        let (facts, schema) = (capture.facts(), backup.definition.schema());
        if facts.schema_version > schema.version
            && schema.columns.iter().any(|column| !facts.columns.contains(&column.id))
        {
            return Err(Rejection::Snapshot { snapshot, reason: "a column was dropped since".to_owned() });
        }
        let of_replica =
            earlier.filter(|backup| (backup.source.node, backup.facts.arrived_at) == (node, facts.arrived_at));
        let mut files = Vec::new();
        self.random_pause().await;
        for (segment, file_bytes) in facts.segments.iter().copied() {
            let known =
                of_replica.iter().flat_map(|chunk_backup| &chunk_backup.files).find(|file| file.segment == segment);
            files.push(match known.inspect(|_| self.count(ModelActivity::SharedFile)) {
                Some(file) => file.clone(),
                None => read_file(&capture, segment, file_bytes).await?,
            });
        }
        let source = ManifestOwner { cluster: self.cluster, node, chunk };
        Ok(ModelChunkBackup { source, snapshot, facts, manifest: capture.manifest().into(), files })
    }
}

async fn read_file(
    capture: &ChunkCapture<SimulatedDisk>,
    segment: SegmentId,
    file_bytes: u64,
) -> Result<ModelFile, Rejection> {
    let (mut file, mut bytes) = (capture.open(segment, file_bytes).await?, Vec::new());
    while let Some(next) = file.next().await? {
        bytes.extend_from_slice(&next);
    }
    Ok(ModelFile { segment, bytes, footer_offset: file.footer_offset as usize })
}
