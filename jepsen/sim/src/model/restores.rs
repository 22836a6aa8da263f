//! Restores the backups of a finished run into new clusters, and compares these with the model (R37). Restores meet
//! wrong bytes, lose their callers and their power, and are repeated.

use std::pin::pin;
use std::task::Poll;

use futures::future::{Either, poll_fn, select};
use futures::{FutureExt, stream};
use meridian_engine::{ResolveIntent, RestoreInput, RestorePart, SimulatedDisk};
use meridian_proto::{ChunkId, Rejection, Ts};

use super::stored_backups::{ModelBackup, ModelChunkBackup};
use super::world::{ModelActivity, ModelReplica, ModelSnapshot, ModelWorld, NODES, unexpected_rejection};

/// Lives of a restored cluster. The second begins with a restart.
const LIVES_AFTER: u64 = 2;
/// Disk operations of a restore, about. An interruption comes within these.
const OPERATIONS: u64 = 80;

impl ModelWorld {
    /// Restores every backup. One of the new clusters lives on, and its own backups are restored in turn.
    pub async fn check_backups(&self) -> Result<(), String> {
        let mut restored = self.restore_all().await?;
        if restored.is_empty() {
            return Ok(());
        }
        let (world, disks) = restored.swap_remove(self.random(restored.len() as u64) as usize);
        let lives_on = async {
            world.run(disks, LIVES_AFTER).await?;
            world.restore_all().await
        };
        lives_on.await.map(drop).map_err(|what| format!("after a restore: {what}"))
    }

    /// Restores each backup at its cut, and some of them at an earlier timestamp too.
    async fn restore_all(&self) -> Result<Vec<(ModelWorld, [SimulatedDisk; 2])>, String> {
        let (backups, mut restored) = (self.backups.as_ref().map(|backups| backups.complete.take()), Vec::new());
        for backup in backups.iter().flatten() {
            let least = backup.gc_horizon().max(Ts(1));
            let earlier = self.pick(&[least, Ts(least.0 + self.random(backup.cut.0 - least.0 + 1))]);
            for cut in [backup.cut].into_iter().chain(self.one_in(2).then_some(earlier)) {
                let world = self.successor(backup, cut);
                let disks = world.restore(backup, cut).await;
                let disks = disks.map_err(|what| format!("the backup at {}, restored at {cut}: {what}", backup.cut))?;
                self.count(if cut == backup.cut { ModelActivity::Restore } else { ModelActivity::EarlierRestore });
                for activity in [ModelActivity::InterruptedRestore, ModelActivity::RejectedChunkBackup] {
                    world.counts.borrow().get(&activity).into_iter().for_each(|_| self.count(activity));
                }
                restored.push((world, disks));
            }
        }
        Ok(restored)
    }

    /// Fills this world's chunks, and compares them with its model. Returns the disks after a crash.
    async fn restore(&self, backup: &ModelBackup, cut: Ts) -> Result<[SimulatedDisk; 2], String> {
        let [mut disk, other] = self.new_disks();
        let mut shard = self.open_shard(&disk, NODES[0]).await?;
        for (chunk, chunk_backup) in self.chunks.iter().zip(backup.chunk_backups.values()) {
            // A request may open a chunk before its backup arrives.
            if self.one_in(4) {
                shard.create_chunk(self.spec(*chunk)).await.map_err(unexpected_rejection)?;
            }
            if self.one_in(6) {
                self.offer_flawed(&shard, *chunk, chunk_backup, cut).await?;
            }
        }
        while self.one_in(4) {
            disk.cut_power(1 + self.random(OPERATIONS));
            if let Either::Left((loaded, _)) =
                select(pin!(self.load_all(&shard, backup, cut)), pin!(disk.power_lost())).await
            {
                loaded?;
            }
            drop(shard);
            disk = disk.crash();
            self.count(ModelActivity::InterruptedRestore);
            self.replicas.borrow_mut().epoch.0 += self.random(2);
            shard = self.open_shard(&disk, NODES[0]).await?;
        }
        self.load_all(&shard, backup, cut).await?;
        self.compare(&shard, cut).await?;
        drop(shard);
        Ok([disk.crash(), other])
    }

    pub async fn load_all(&self, shard: &ModelReplica, backup: &ModelBackup, cut: Ts) -> Result<(), String> {
        for (chunk, chunk_backup) in self.chunks.iter().zip(backup.chunk_backups.values()) {
            if self.one_in(4) {
                let load = self.load(shard, *chunk, chunk_backup, cut, self.parts_of(chunk_backup));
                within_polls(self.random(OPERATIONS), load).await.transpose().map_err(unexpected_rejection)?;
            }
            for _ in 0..=self.random(2) {
                self.load(shard, *chunk, chunk_backup, cut, self.parts_of(chunk_backup))
                    .await
                    .map_err(unexpected_rejection)?;
            }
        }
        Ok(())
    }

    async fn load(
        &self,
        shard: &ModelReplica,
        chunk: ChunkId,
        chunk_backup: &ModelChunkBackup,
        cut: Ts,
        parts: Vec<RestorePart>,
    ) -> Result<(), Rejection> {
        let chunk_backup =
            RestoreInput { source: chunk_backup.source, manifest: chunk_backup.manifest.clone().into(), cut };
        shard.restore_chunk(self.spec(chunk), chunk_backup, stream::iter(parts)).await
    }

    /// The files in parts of any size.
    fn parts_of(&self, chunk_backup: &ModelChunkBackup) -> Vec<RestorePart> {
        let mut parts = Vec::new();
        for file in &chunk_backup.files {
            parts.push(RestorePart::Tail(file.bytes[file.footer_offset..].to_vec().into()));
            let contents = file.bytes.chunks(1000 + self.random(10_000) as usize);
            parts.extend(contents.map(|bytes| RestorePart::Contents(bytes.to_vec().into())));
        }
        parts
    }

    /// A chunk backup with a wrong bit, with swapped files, without its end or without the history for the cut must
    /// give an error, and leave no chunk.
    async fn offer_flawed(
        &self,
        shard: &ModelReplica,
        chunk: ChunkId,
        chunk_backup: &ModelChunkBackup,
        mut cut: Ts,
    ) -> Result<(), String> {
        let (mut chunk_backup, flaw) = (chunk_backup.clone(), self.random(6));
        let files = chunk_backup.files.len() as u64;
        match flaw {
            0 if chunk_backup.facts.gc_horizon > Ts(1) => cut = Ts(chunk_backup.facts.gc_horizon.0 - 1),
            1 if files > 0 => {}
            2 if files > 1 => chunk_backup.files.swap(0, 1),
            3 | 4 if files > 0 => self.flip_bit(&mut chunk_backup.files[self.random(files) as usize].bytes),
            _ => self.flip_bit(&mut chunk_backup.manifest),
        }
        let mut parts = self.parts_of(&chunk_backup);
        parts.truncate(parts.len().saturating_sub(usize::from(flaw == 1)));
        if self.load(shard, chunk, &chunk_backup, cut, parts).await.is_ok() || shard.role(chunk).is_some() {
            return Err(format!("a backup with flaw {flaw} has left chunk {chunk}"));
        }
        self.count(ModelActivity::RejectedChunkBackup);
        Ok(())
    }

    /// Zeros are spared, since no checksum covers a file's padding and no reader looks at it.
    fn flip_bit(&self, bytes: &mut [u8]) {
        let places: Vec<usize> = (0..bytes.len()).filter(|at| bytes[*at] != 0).collect();
        bytes[self.pick(&places)] ^= 1 << self.random(8);
    }

    /// Reads at the cut and now, and verifies all files. Some new transactions are aborted first, which would take the
    /// restored runs with their ids along.
    async fn compare(&self, shard: &ModelReplica, cut: Ts) -> Result<(), String> {
        let aborted: Vec<_> = (0..self.random(3)).map(|_| self.new_transaction()).collect();
        for chunk in self.chunks.iter().copied() {
            shard.open_chunk(self.spec(chunk)).await.map_err(unexpected_rejection)?;
            for transaction in aborted.iter().copied() {
                let abort = ResolveIntent { chunk, epoch: self.epoch(), transaction, commit: None };
                shard.resolve(abort).await.map_err(unexpected_rejection)?;
            }
            let now = self.snapshot();
            for snapshot in [ModelSnapshot { ts: cut, ..now }, now] {
                self.read(shard, chunk, snapshot, None).await?.ok_or("the history of a restored chunk has ended")?;
            }
            shard.verify_chunk(chunk, &async |_| Ok(())).await.map_err(unexpected_rejection)?;
        }
        self.model.borrow_mut().check()
    }
}

/// Drops the work unless it ends within this number of polls, as a caller does that goes away.
async fn within_polls<T>(mut polls: u64, work: impl Future<Output = T>) -> Option<T> {
    let mut work = pin!(work.map(Some));
    poll_fn(|context| {
        polls = polls.saturating_sub(1);
        if polls == 0 { Poll::Ready(None) } else { work.poll_unpin(context) }
    })
    .await
}
