//! The states that a restore tries in turn: those of backups, and those of archived steps after them (R55).

use std::collections::{HashMap, VecDeque};

use futures::{FutureExt, StreamExt, stream};
use meridian_proto::archive::StepName;
use meridian_proto::catalog::CatalogObject;
use meridian_proto::job::Job;
use meridian_proto::sqlstate::{DATA_CORRUPTED, IO_ERROR, SNAPSHOT_TOO_OLD};
use meridian_proto::wire::{ChunkImage, StaleChunk, StepDescriptor};
use meridian_proto::{ClusterId, Rejection, TimeUs};
use meridian_store::{ArchiveFiles, Backup, BlobStore};

use crate::chains::{StepChain, StepTree};
use crate::choose::{AvailableBackups, RecoveryTarget, RestoreSource};
use crate::flaws::{RestoreAttempts, read_confirmed};
use crate::head::head_of;
use crate::job_starts::{ESTIMATED_STARTS, JobStarts, starts_in};
use crate::runner::{BackupRunner, deadline, format_time};
use crate::step::{ArchivedStep, without_runs};

/// Longest time without a step of which a restore does not warn. An idle cluster writes one a minute.
const GAP_US_MAX: i64 = 120_000_000;
const DESCRIPTORS_AT_ONCE: usize = 16;

/// Without a time, the newest sound state comes first, and the last step before each DROP takes its place among the
/// backups. With a time, the backup and the step after it come first, since only they can be exact.
pub(crate) struct RestoreSources<'a> {
    runner: &'a BackupRunner,
    point: RecoveryTarget,
    attempts: RestoreAttempts,
    listed: AvailableBackups,
    backups: VecDeque<usize>,
    /// `None` without an archive.
    tree: Option<StepTree>,
    /// Whether the store has steps of several timelines, and the restore must choose among them.
    is_forked: bool,
    /// The next chain, or the error that says why there is none.
    chain: Option<Result<StepChain, Rejection>>,
    /// The step after the requested time, while it was not tried.
    next_step: Option<StepName>,
    last_step: Option<ArchivedStep>,
    warnings: Vec<String>,
    later_notice: Option<String>,
}

impl BackupRunner {
    /// `own` is preferred over other clusters. There is at least one source.
    pub(crate) async fn sources(
        &self,
        point: RecoveryTarget,
        own: Option<ClusterId>,
        attempts: &RestoreAttempts,
    ) -> Result<RestoreSources<'_>, Rejection> {
        let (listed, backups) = self.candidates(&point, own, attempts).await?;
        let mut sources = RestoreSources {
            runner: self,
            point,
            attempts: attempts.clone(),
            listed,
            backups: backups.into(),
            tree: None,
            is_forked: false,
            chain: None,
            next_step: None,
            last_step: None,
            warnings: Vec::new(),
            later_notice: None,
        };
        sources.read_tree(own).await?;
        match (sources.point.as_of, &sources.point.backup) {
            (Some(time), _) => sources.aim_at(time),
            (None, Some(_)) => sources.note_later_steps(),
            (None, None) => sources.aim_at_newest()?,
        }

        if sources.backups.is_empty() && sources.chain.is_none() {
            return Err(sources.listed.too_early_for(&sources.point, sources.time()));
        }
        Ok(sources)
    }
}

impl RestoreSources<'_> {
    pub fn cluster(&self) -> ClusterId {
        self.listed.backups[0].1.cluster
    }

    /// The catalog of the cluster's newest backup.
    pub async fn newest_catalog(&self) -> Result<Vec<CatalogObject>, Rejection> {
        let newest = self.listed.backups.len() - 1;
        Ok(self.runner.open_source(&self.listed, newest, &RestoreAttempts::default()).await?.catalog)
    }

    /// Whether a step is left, or a backup that is no older than `time`.
    pub fn has_state_since(&self, time: TimeUs) -> bool {
        let is_later = |position: &usize| self.listed.backups[*position].1.cut().time >= time;
        self.chain.is_some() || self.backups.front().is_some_and(is_later)
    }

    pub async fn next(&mut self) -> Result<Option<RestoreSource>, Rejection> {
        let Some(mut source) = self.open_next().await? else { return Ok(None) };
        source.warnings.extend(self.attempts.flaws().of_backups().map(|flaw| format!("{flaw}; it was passed over")));
        source.warnings.extend(self.warnings.iter().cloned());
        if source.within_step.is_none() {
            source.later_notice.clone_from(&self.later_notice);
        }
        Ok(Some(source))
    }

    /// Makes the newest step that the named backup leads to the first source.
    pub fn roll_forward(&mut self) -> Result<(), Rejection> {
        self.later_notice = None;
        self.aim_at_newest()
    }

    /// Returns the error of a source, unless it is one of reach and the archive may do better.
    pub fn pass_over(&self, rejection: Rejection) -> Result<(), Rejection> {
        if rejection.sqlstate() == SNAPSHOT_TOO_OLD && self.chain.is_some() { Ok(()) } else { Err(rejection) }
    }

    fn time(&self) -> TimeUs {
        self.point.as_of.unwrap_or(TimeUs::INFINITY)
    }

    async fn read_tree(&mut self, own: Option<ClusterId>) -> Result<(), Rejection> {
        let name = self.point.backup.as_deref();
        let is_base = |backup: &Backup| backup.step().is_some() && name.is_none_or(|name| backup.is_called(name));
        let Some((url, newest)) = self.listed.backups.iter().rfind(|(_, backup)| is_base(backup)) else {
            return Ok(());
        };
        let listed = self.listed.backups.iter().enumerate();
        let bases: Vec<(usize, &Backup)> = listed
            .filter(|(_, (other, backup))| other == url && is_base(backup))
            .map(|(position, (_, backup))| (position, backup))
            .collect();
        let store = self.runner.locations.open(*url).await?;
        let files = store.archive(newest.cluster);
        let flaws = self.attempts.flaws().clone();

        let mut steps = files.steps().await?;
        // A step counts as missing only if two listings lack it (R83).
        if StepTree::new(steps.clone(), bases.clone(), flaws.clone()).chain_upto(self.time()).is_err() {
            store.check_gives_out(newest).await?;
            steps.extend(files.steps().await?);
        }
        let mut tree = StepTree::new(steps, bases, flaws);

        let view = self.runner.cluster.confirmed_view(deadline()).await?;
        if own == Some(newest.cluster) && !newest.is_foreign_to(&view.timeline()) {
            tree.keep_own(head_of(&view), &view.timeline());
        } else if name.is_some() && tree.is_forked() {
            tree.keep_descendants();
            self.is_forked = tree.is_forked();
        } else {
            self.is_forked = tree.is_forked();
            keep_newest_timeline(&mut tree, &store, newest.cluster, self.time()).await?;
        }
        self.tree = Some(tree);
        Ok(())
    }

    fn aim_at(&mut self, time: TimeUs) {
        let Some(tree) = &self.tree else { return };
        let chain = match tree.chain_upto(time) {
            Ok(Some(chain)) => chain,
            Ok(None) => return,
            Err(broken) => {
                // Without a good step, the error of the damaged backup says more.
                self.chain = broken.last_good.is_some().then(|| Err(broken.into()));
                return;
            }
        };

        // A chain that ended before a later backup says nothing about the times after that backup.
        let end = end_of(&chain, &self.listed);
        let mut cuts = self.listed.backups.iter().filter(|(_, backup)| !backup.is_partial());
        if cuts.any(|(_, backup)| end < backup.cut().time && backup.cut().time <= time) {
            return;
        }
        let last = chain.steps.last().copied().or(self.listed.backups[chain.backup].1.step());
        self.next_step = last.filter(|last| last.time < time).and_then(|last| tree.sound_child(&last));
        self.chain = Some(Ok(chain));
    }

    fn aim_at_newest(&mut self) -> Result<(), Rejection> {
        let good = self.tree.as_ref().and_then(|tree| tree.newest_restorable(|_| true));
        let backup_time = self.backups.front().map(|position| self.listed.backups[*position].1.cut().time);
        let Some(reached) = good.map(|step| step.time).max(backup_time) else { return Ok(()) };
        if let Some(tree) = &self.tree {
            self.chain = good.and_then(|good| tree.chain_to(good)).map(Ok);
            if let Some(newest) = tree.newest_upto(TimeUs::INFINITY).filter(|newest| newest.time > reached) {
                let (from, to, flaw) = (format_time(reached), format_time(newest.time), tree.flaw_upto(newest.time));
                self.warnings.push(format!("the steps after {from} up to {to} were left unused: {flaw}"));
            }
        }

        for (_, rejection) in &self.listed.unreadable {
            // That backup may be the way past the flaw, once the store gives it out.
            if rejection.sqlstate() == IO_ERROR && !self.warnings.is_empty() {
                return Err(rejection.clone());
            }
        }
        let unreadable = self.listed.unreadable.iter();
        self.warnings.extend(unreadable.map(|(_, rejection)| format!("a backup was passed over: {rejection}")));
        Ok(())
    }

    fn note_later_steps(&mut self) {
        let Some(tree) = &self.tree else { return };
        if let Some(newest) = tree.newest_restorable(|step| tree.backup_at(step).is_none()) {
            let time = format_time(newest.time);
            self.later_notice = Some(format!(
                "the later steps of the archive were left unused; with as_of => '{time}' the backup is rolled forward"
            ));
        }
    }

    async fn open_next(&mut self) -> Result<Option<RestoreSource>, Rejection> {
        let backup_time = self.backups.front().map(|position| self.listed.backups[*position].1.cut().time);
        if backup_time.is_none()
            && let Some(source) = self.open_next_step().await?
        {
            return Ok(Some(source));
        }

        let is_first = |chain: &mut Result<StepChain, Rejection>| match (backup_time, chain) {
            (Some(time), Ok(chain)) if self.point.as_of.is_none() => end_of(chain, &self.listed) >= time,
            (time, _) => time.is_none(),
        };
        if let Some(chain) = self.chain.take_if(is_first) {
            let mut source = self.open_chain(chain?).await?;
            self.note_distance(&mut source);
            return Ok(Some(source));
        }

        let Some(position) = self.backups.pop_front() else { return Ok(None) };
        self.runner.open_source(&self.listed, position, &self.attempts).await.map(Some)
    }

    /// The state of the step after the requested time. It is that time's too, for the tables that it has left alone
    /// since then.
    async fn open_next_step(&mut self) -> Result<Option<RestoreSource>, Rejection> {
        let (Some(next), Some(tree)) = (self.next_step.take(), &self.tree) else { return Ok(None) };
        let Some(chain) = tree.chain_to(next) else { return Ok(None) };
        let mut source = self.open_chain(chain).await?;
        let next_time = format_time(next.time);
        self.later_notice = Some(format!("the next step of the archive, which is of {next_time}, was left unused"));

        let Some(changes) = self.last_step.as_ref().and_then(|step| step.descriptor.last_changes.clone()) else {
            return Ok(None);
        };
        source.within_step = Some((self.time(), changes));
        Ok(Some(source))
    }

    fn note_distance(&self, source: &mut RestoreSource) {
        if let Some(requested) = self.point.as_of.filter(|requested| requested.0 - source.cut.time.0 > GAP_US_MAX) {
            let (from, to) = (format_time(source.cut.time), format_time(requested));
            source.warnings.push(format!("the archive has no step between {from} and {to}"));
        }
    }

    /// The source lacks its chunk backups until [`RestoreSource::read_chunk_backups`].
    async fn open_chain(&mut self, StepChain { backup, steps }: StepChain) -> Result<RestoreSource, Rejection> {
        if steps.is_empty() {
            return self.open_base(backup).await;
        }

        let mut source = self.runner.bare_source(&self.listed, backup, &self.attempts).await?;
        source.steps = steps;
        let step = source.read_last_step(self.last_step.as_ref()).await?;
        self.follow_removal(step.name, step.descriptor.last_removal);
        if self.is_forked {
            source.notices.push(
                "the archive has steps of several timelines of the cluster; that of the newest step was restored"
                    .to_owned(),
            );
        }
        source.catalog = step.catalog.objects().cloned().collect();
        source.cut = step.cut();
        source.stale = with_times_of(&source.backup, &step.descriptor.stale);
        self.last_step = Some(step);
        Ok(source)
    }

    /// Opens a backup that is a chain by itself.
    async fn open_base(&mut self, position: usize) -> Result<RestoreSource, Rejection> {
        self.backups.retain(|other| *other != position);
        let source = self.runner.open_source(&self.listed, position, &self.attempts).await?;
        // The backup itself needs no step, so a damaged one only ends the search for dropped tables.
        if let Some(step) = source.backup.step()
            && self.point.as_of.is_none()
            && let Ok(descriptor) = source.files().descriptor(&step).await
        {
            self.follow_removal(step, descriptor.last_removal);
        }
        Ok(source)
    }

    /// Goes on with the last step before a DROP. `removal` is 0 if no name was lost within the chain. Names may also
    /// have gone between two chains.
    fn follow_removal(&mut self, later: StepName, removal: u64) {
        let Some(tree) = self.tree.as_ref().filter(|_| self.point.as_of.is_none()) else { return };
        let before = if removal == 0 { tree.first_ancestor(later).number } else { removal };
        let last = tree.newest_restorable(|step| step.number < before);
        self.chain = last.and_then(|last| tree.chain_to(last)).map(Ok);
    }
}

/// Leaves only the timeline of the newest step up to a time, if a restore might otherwise end on another one.
pub(crate) async fn keep_newest_timeline(
    tree: &mut StepTree,
    store: &BlobStore,
    cluster: ClusterId,
    time: TimeUs,
) -> Result<(), Rejection> {
    let Some(newest) = tree.newest_upto(time) else { return Ok(()) };
    if (tree.is_forked() || tree.newest_restorable(|step| step.time <= time) != Some(newest))
        && let Some(timeline) = store.timeline_through(cluster, newest.origin).await?
    {
        tree.keep_timeline_of(newest, &timeline);
    }
    Ok(())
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
                    unknown.push(job.id);
                }
            }
        }
        if unknown.is_empty() {
            return Ok(None);
        }

        let earlier = if self.steps.is_empty() { JobStarts::new() } else { starts_in(self.read_contents().await?)? };
        for object in &mut self.catalog {
            if let CatalogObject::Job(job) = object
                && unknown.contains(&job.id)
            {
                job.history.next_start = Some(runner.estimate_start(job, earlier.get(&job.id).copied()));
            }
        }
        Ok(Some(ESTIMATED_STARTS.to_owned()))
    }

    /// Gives the chunks at the last step their chunk backups. A chunk that is newer than the backup gets an empty one.
    pub async fn read_chunk_backups(&mut self) -> Result<(), Rejection> {
        if self.steps.is_empty() {
            return Ok(());
        }
        let stored = self.read_contents().await?.images;
        let mut stored: HashMap<u64, ChunkImage> =
            stored.into_iter().map(|chunk_backup| (chunk_backup.chunk, chunk_backup)).collect();
        let chunk_backups = self.catalog.iter().filter_map(|object| {
            let CatalogObject::Chunk(chunk) = object else { return None };
            Some(stored.remove(&chunk.id.0).unwrap_or(ChunkImage { chunk: chunk.id.0, ..ChunkImage::default() }))
        });
        self.contents.images = chunk_backups.collect();
        Ok(())
    }

    pub fn files(&self) -> ArchiveFiles {
        self.store.archive(self.backup.cluster)
    }

    /// Calls `each` with the descriptor of each step, in their order. It stops at one that is missing or damaged.
    pub async fn read_descriptors(
        &self,
        mut each: impl FnMut(StepName, StepDescriptor) -> Result<(), Rejection>,
    ) -> Result<(), Rejection> {
        let files = self.files();
        let reads: Vec<_> = self.steps.iter().map(|name| self.read_descriptor(&files, *name).boxed()).collect();
        let mut descriptors = stream::iter(reads).buffered(DESCRIPTORS_AT_ONCE);
        for name in &self.steps {
            match descriptors.next().await.transpose()? {
                Some(Ok(descriptor)) => each(*name, descriptor)?,
                Some(Err(flaw)) => return Err(self.note_damaged_step(name, &flaw)),
                None => break,
            }
        }
        Ok(())
    }

    /// Keeps further attempts from replaying a step, and returns the error of this one.
    pub fn note_damaged_step(&self, name: &StepName, flaw: &Rejection) -> Rejection {
        self.attempts.flaws().note_step(name, &flaw.to_string());
        Rejection::catalog(DATA_CORRUPTED, format!("the archive is damaged: {flaw}"))
    }

    async fn read_descriptor(
        &self,
        files: &ArchiveFiles,
        name: StepName,
    ) -> Result<Result<StepDescriptor, Rejection>, Rejection> {
        read_confirmed(&self.store, &self.backup, || files.descriptor(&name)).await
    }

    async fn read_last_step(&self, known: Option<&ArchivedStep>) -> Result<ArchivedStep, Rejection> {
        let (files, name) = (self.files(), *self.steps.last().expect("the caller has checked that there are steps"));
        let flaw = match read_confirmed(&self.store, &self.backup, || ArchivedStep::read(&files, name, known)).await? {
            Ok(step) => return Ok(step),
            Err(flaw) => flaw,
        };

        // This finds the first damaged descriptor. If all are sound, the flaw is one of the last checkpoint.
        let mut checkpoint = 0;
        self.read_descriptors(|_, descriptor| {
            checkpoint = descriptor.checkpoint.map_or(0, |checkpoint| checkpoint.number);
            Ok(())
        })
        .await?;
        for step in self.steps.iter().filter(|step| step.number >= checkpoint) {
            self.attempts.flaws().note_catalog(step, &flaw.to_string());
        }
        Err(Rejection::catalog(DATA_CORRUPTED, format!("the archive is damaged: {flaw}")))
    }
}

/// The stale chunks of a step. Those that no step since the base has read are as old as the base has them (R80).
fn with_times_of(base: &Backup, stale: &[StaleChunk]) -> Vec<StaleChunk> {
    let in_base = base.descriptor.stale.iter().filter(|stale| !stale.is_in_doubt);
    let times: HashMap<u64, i64> = in_base.map(|stale| (stale.chunk, stale.time)).collect();
    let with_time = |stale: &StaleChunk| match times.get(&stale.chunk) {
        Some(time) if stale.since == 0 => StaleChunk { time: *time, ..*stale },
        _ => *stale,
    };
    stale.iter().map(with_time).collect()
}

fn end_of(chain: &StepChain, listed: &AvailableBackups) -> TimeUs {
    chain.steps.last().map_or(listed.backups[chain.backup].1.cut().time, |last| last.time)
}
