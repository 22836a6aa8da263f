//! The states that a restore tries in turn: those of backups, and those of archived steps after them (R55).

use std::collections::{HashMap, VecDeque};

use meridian_proto::archive::StepName;
use meridian_proto::catalog::CatalogObject;
use meridian_proto::job::Job;
use meridian_proto::sqlstate::{DATA_CORRUPTED, SNAPSHOT_TOO_OLD, UNDEFINED_FILE};
use meridian_proto::wire::{BackupContents, ChunkImage};
use meridian_proto::{ClusterId, Rejection, TimeUs};

use crate::archive::head_of;
use crate::chains::{StepChain, StepTree, broken_chain};
use crate::choose::{AvailableBackups, RecoveryTarget, RestoreSource};
use crate::job_starts::{ESTIMATED_STARTS, JobStarts, read_starts};
use crate::runner::{BackupRunner, deadline, format_time};
use crate::step::{ArchivedStep, without_runs};

/// Longest time without a step of which a restore does not warn. An idle cluster writes one a minute.
const GAP_US_MAX: i64 = 120_000_000;

/// Without a time, the newest state comes first, and the last step before each DROP takes its place among the backups.
/// With a time, the backup after it comes first, since only that is exact.
pub(crate) struct RestoreSources<'a> {
    runner: &'a BackupRunner,
    point: RecoveryTarget,
    listed: AvailableBackups,
    backups: VecDeque<usize>,
    /// `None` without an archive.
    tree: Option<StepTree>,
    /// The next chain, or the error that says why there is none.
    chain: Option<Result<StepChain, Rejection>>,
    last_step: Option<ArchivedStep>,
}

impl BackupRunner {
    /// `own` is preferred over other clusters. There is at least one source.
    pub(crate) async fn sources(
        &self,
        point: RecoveryTarget,
        own: Option<ClusterId>,
    ) -> Result<RestoreSources<'_>, Rejection> {
        let (listed, backups) = self.candidates(&point, own).await?;
        let tree = if point.backup.is_none() { self.step_tree(&listed, own).await? } else { None };
        let time = point.as_of.unwrap_or(TimeUs::INFINITY);
        let mut chain = tree.as_ref().and_then(|tree| tree.chain_upto(time).transpose());
        // A chain that ended before a later backup says nothing about the times after that backup.
        let mut cuts = listed.backups.iter().map(|(_, backup)| backup.cut().time);
        chain.take_if(|chain| {
            let end = chain.as_ref().ok().map(|chain| end_of(chain, &listed));
            point.as_of.is_some() && end.is_some_and(|end| cuts.any(|cut| end < cut && cut <= time))
        });
        if backups.is_empty() && chain.is_none() {
            return Err(listed.too_early_for(&point, time));
        }
        Ok(RestoreSources { runner: self, point, listed, backups: backups.into(), tree, chain, last_step: None })
    }

    async fn step_tree(
        &self,
        listed: &AvailableBackups,
        own: Option<ClusterId>,
    ) -> Result<Option<StepTree>, Rejection> {
        let Some((url, newest)) = listed.backups.iter().rfind(|(_, backup)| backup.step().is_some()) else {
            return Ok(None);
        };
        let here = listed.backups.iter().enumerate().filter(|(_, (other, _))| other == url);
        let backups: Vec<_> = here.filter_map(|(position, (_, backup))| Some((position, backup.step()?))).collect();
        let steps = self.locations.open(*url).await?.archive(newest.cluster).steps().await?;
        let mut tree = StepTree::new(steps, &backups);
        if own == Some(newest.cluster) {
            let view = self.cluster.confirmed_view(deadline()).await?;
            tree.keep_own(head_of(&view), &view.timeline());
        }
        Ok(Some(tree))
    }
}

impl RestoreSources<'_> {
    pub fn cluster(&self) -> ClusterId {
        self.listed.backups[0].1.cluster
    }

    /// The catalog of the cluster's newest backup.
    pub async fn newest_catalog(&self) -> Result<Vec<CatalogObject>, Rejection> {
        Ok(self.runner.open_source(&self.listed, self.listed.backups.len() - 1).await?.catalog)
    }

    /// Whether a step is left, or a backup that is no older than `time`.
    pub fn has_state_since(&self, time: TimeUs) -> bool {
        let is_later = |position: &usize| self.listed.backups[*position].1.cut().time >= time;
        self.chain.is_some() || self.backups.front().is_some_and(is_later)
    }

    pub async fn next(&mut self) -> Result<Option<RestoreSource>, Rejection> {
        let backup_time = self.backups.front().map(|position| self.listed.backups[*position].1.cut().time);
        let is_first = |chain: &mut Result<StepChain, Rejection>| match (backup_time, chain) {
            (None, _) => true,
            _ if self.point.as_of.is_some() => false,
            (Some(time), Ok(chain)) => end_of(chain, &self.listed) > time,
            (Some(_), Err(_)) => true,
        };
        if let Some(chain) = self.chain.take_if(is_first) {
            let source = self.open_chain(chain?).await?;
            let requested = self.point.as_of.filter(|requested| requested.0 - source.cut.time.0 > GAP_US_MAX);
            let gap_warning = requested.map(|requested| {
                format!(
                    "the archive has no step between {} and {}",
                    format_time(source.cut.time),
                    format_time(requested)
                )
            });
            return Ok(Some(RestoreSource { gap_warning, ..source }));
        }
        let Some(position) = self.backups.pop_front() else { return Ok(None) };
        let source = self.runner.open_source(&self.listed, position).await?;
        if self.chain.as_ref().is_some_and(|chain| chain.as_ref().is_ok_and(|chain| chain.steps.is_empty()))
            && self.point.as_of.is_none()
            && let Some(step) = source.backup.step()
        {
            self.chain = None;
            // The backup itself needs no step, so a damaged one only ends the search for dropped tables.
            if let Ok(descriptor) = source.store.archive(source.backup.cluster).descriptor(&step).await {
                self.chain = self.chain_before_removal(step, descriptor.last_removal);
            }
        }
        Ok(Some(source))
    }

    /// Returns the error of a source, unless it is one of reach and the archive may do better.
    pub fn pass_over(&self, rejection: Rejection) -> Result<(), Rejection> {
        if rejection.sqlstate() == SNAPSHOT_TOO_OLD && self.chain.is_some() { Ok(()) } else { Err(rejection) }
    }

    /// The source lacks its chunk backups until [`RestoreSource::read_chunk_backups`].
    async fn open_chain(
        &mut self,
        StepChain { backup: position, steps }: StepChain,
    ) -> Result<RestoreSource, Rejection> {
        let Some(name) = steps.last().copied() else { return self.runner.open_source(&self.listed, position).await };
        let (url, backup) = self.listed.backups[position].clone();
        let store = self.runner.locations.open(url).await?;
        let last_good = steps.iter().rev().nth(1).map_or(backup.cut().time, |parent| parent.time);
        let step = ArchivedStep::read(&store.archive(backup.cluster), name, self.last_step.as_ref()).await;
        let step = step.map_err(|rejection| in_chain(rejection, last_good))?;
        if self.point.as_of.is_none() {
            self.chain = self.chain_before_removal(name, step.descriptor.last_removal);
        }
        let fork_notice = self.tree.as_ref().is_some_and(StepTree::is_forked).then(|| {
            "the archive has steps of several timelines of the cluster; that of the newest step was restored".to_owned()
        });
        let (catalog, cut) = (step.catalog.objects().cloned().collect(), step.cut());
        self.last_step = Some(step);
        let contents = BackupContents::default();
        Ok(RestoreSource {
            url,
            store,
            backup,
            earlier: None,
            fork_notice,
            promotion_notice: None,
            catalog,
            contents,
            steps,
            cut,
            gap_warning: None,
        })
    }

    /// `removal` is 0 if no name was lost within the chain. Names may also have gone between two chains.
    fn chain_before_removal(&self, later: StepName, removal: u64) -> Option<Result<StepChain, Rejection>> {
        let tree = self.tree.as_ref()?;
        removal
            .checked_sub(1)
            .map_or_else(|| tree.chain_before(later), |number| tree.chain_to_ancestor(later, number))
            .transpose()
    }
}

impl RestoreSource {
    /// Leaves the meant jobs with their next starts, and without their runs. Returns a notice if a start was unknown.
    pub async fn adopt_jobs(
        &mut self,
        runner: &BackupRunner,
        is_meant: impl Fn(&Job) -> bool,
    ) -> Result<Option<String>, Rejection> {
        let mut unknown = Vec::new();
        for object in &mut self.catalog {
            if let CatalogObject::Job(job) = object
                && is_meant(job)
            {
                job.history = without_runs(&job.history);
                if job.history.next_start.is_none() {
                    unknown.push(job);
                }
            }
        }
        if unknown.is_empty() {
            return Ok(None);
        }

        let earlier =
            if self.steps.is_empty() { JobStarts::new() } else { read_starts(&self.store, &self.backup).await? };
        for job in unknown {
            job.history.next_start = Some(runner.estimate_start(job, earlier.get(&job.id).copied()));
        }
        Ok(Some(ESTIMATED_STARTS.to_owned()))
    }

    /// Gives the chunks at the last step their chunk backups. A chunk that is newer than the backup gets an empty one.
    pub async fn read_chunk_backups(&mut self) -> Result<(), Rejection> {
        if self.steps.is_empty() {
            return Ok(());
        }
        let stored = self.store.contents(&self.backup).await?.images;
        let mut stored: HashMap<u64, ChunkImage> =
            stored.into_iter().map(|chunk_backup| (chunk_backup.chunk, chunk_backup)).collect();
        let chunk_backups = self.catalog.iter().filter_map(|object| {
            let CatalogObject::Chunk(chunk) = object else { return None };
            Some(stored.remove(&chunk.id.0).unwrap_or(ChunkImage { chunk: chunk.id.0, ..ChunkImage::default() }))
        });
        self.contents.images = chunk_backups.collect();
        Ok(())
    }
}

/// Tells of a missing or damaged file as of the end of the archive.
pub(crate) fn in_chain(rejection: Rejection, last_good: TimeUs) -> Rejection {
    if [UNDEFINED_FILE, DATA_CORRUPTED].contains(&rejection.sqlstate()) {
        broken_chain(&rejection.to_string(), last_good)
    } else {
        rejection
    }
}

fn end_of(chain: &StepChain, listed: &AvailableBackups) -> TimeUs {
    chain.steps.last().map_or(listed.backups[chain.backup].1.cut().time, |last| last.time)
}
