//! Finds the times that a restore of a whole cluster can reach, without a cluster (R82).

use std::collections::HashMap;

use futures::{FutureExt, StreamExt, stream};
use meridian_proto::archive::StepName;
use meridian_proto::wire::StoredObject;
use meridian_proto::{ClusterId, Rejection, TimeUs};
use meridian_store::{ArchiveFiles, ArchiveInventory, Backup, BlobStore, UrlSetting, VerifyDepth};

use crate::chains::StepTree;
use crate::choose::AvailableBackups;
use crate::flaws::StoreFlaws;
use crate::runner::format_time;
use crate::sources::keep_newest_timeline;

/// Steps that are checked at a time.
const STEPS_AT_ONCE: usize = 8;

/// What can be restored of one cluster.
pub struct RecoveryReport {
    /// In the order of their numbers.
    pub steps: Vec<StepName>,
    /// Whether a backup belongs to an archive of which no step is left.
    pub lacks_steps: bool,
    /// A sentence for each file of a step that is missing or damaged.
    pub flaws: Vec<String>,
    /// The oldest first.
    pub ranges: Vec<RestorableRange>,
    /// A sentence for each span of times that the archive should have, and that cannot be restored.
    pub holes: Vec<String>,
}

/// A backup, and the unbroken steps after it.
pub struct RestorableRange {
    pub first: TimeUs,
    pub last: TimeUs,
    /// Whether the last state lacks commits of a lost data node.
    pub is_partial: bool,
}

/// The objects that the descriptor of a step names.
#[derive(Clone)]
pub(crate) struct StepFiles {
    records: Vec<StoredObject>,
    checkpoint: StoredObject,
    is_partial: bool,
}

/// Checks the files of steps. Descriptors never change, so a later check of their sizes reads only the new ones.
#[derive(Default)]
pub(crate) struct StepChecker {
    /// By the nonces of the steps.
    known: HashMap<u64, StepFiles>,
}

/// `backups` are those of the cluster in order, each with its first flaw. `missing` has the numbers of those whose
/// descriptors are gone.
pub async fn verify_recovery(
    store: &BlobStore,
    cluster: ClusterId,
    backups: Vec<(Backup, Option<String>)>,
    missing: &[u64],
    depth: VerifyDepth,
) -> Result<RecoveryReport, Rejection> {
    let mut flaws = StoreFlaws::default();
    let mut listed = AvailableBackups::default();
    for (backup, flaw) in backups {
        if let Some(flaw) = flaw {
            flaws.note_backup(&backup, &flaw);
        }
        listed.backups.push((UrlSetting::Backup, backup));
    }
    listed.keep_one_timeline(None, None)?;
    let backups: Vec<Backup> = listed.backups.into_iter().map(|(_, backup)| backup).collect();

    let files = store.archive(cluster);
    let steps = files.steps().await?;
    let mut checker = StepChecker::default();
    let errors = checker.check(&files, &steps, depth, &mut flaws).await?;
    let mut tree = StepTree::new(steps.clone(), backups.iter().enumerate(), flaws.clone());
    keep_newest_timeline(&mut tree, store, cluster, TimeUs::INFINITY).await?;

    let mut ranges = Vec::new();
    for (first, last) in restorable_runs(&tree) {
        let is_partial = checker.known.get(&last.nonce).is_some_and(|files| files.is_partial);
        ranges.push(RestorableRange { first: first.time, last: last.time, is_partial });
    }
    for backup in backups.iter().filter(|backup| backup.step().is_none() && flaws.of_backup(backup).is_none()) {
        let time = backup.cut().time;
        if !ranges.iter().any(|range| (range.first..=range.last).contains(&time)) {
            ranges.push(RestorableRange { first: time, last: time, is_partial: backup.is_partial() });
        }
    }
    ranges.sort_by_key(|range| range.last);

    let flaws = errors.iter().map(ToString::to_string).collect();
    let lacks_steps = steps.is_empty() && backups.iter().any(|backup| backup.step().is_some());
    Ok(RecoveryReport { steps, lacks_steps, flaws, ranges, holes: find_holes(&tree, missing) })
}

impl StepChecker {
    /// Notes the flaws of the steps, and returns the error of each file that has one.
    pub async fn check(
        &mut self,
        files: &ArchiveFiles,
        steps: &[StepName],
        depth: VerifyDepth,
        flaws: &mut StoreFlaws,
    ) -> Result<Vec<Rejection>, Rejection> {
        let inventory = files.inventory().await?;
        let mut known = std::mem::take(&mut self.known);
        let mut checks = Vec::with_capacity(steps.len());
        for step in steps {
            checks.push(check_step(files, &inventory, *step, known.remove(&step.nonce), depth).boxed());
        }
        let checked: Vec<_> = stream::iter(checks).buffered(STEPS_AT_ONCE).collect().await;

        let mut errors = Vec::new();
        let mut checkpoints = HashMap::<Vec<u8>, Option<String>>::new();
        for (step, checked) in steps.iter().zip(checked) {
            let step_files = match checked {
                Ok(step_files) => step_files,
                Err(error) => {
                    flaws.note_step(step, &error.to_string());
                    errors.push(error);
                    continue;
                }
            };

            let checkpoint = &step_files.checkpoint;
            if !checkpoints.contains_key(&checkpoint.name) {
                let error = check_object(files, &inventory, checkpoint, depth).await.err();
                checkpoints.insert(checkpoint.name.clone(), error.as_ref().map(ToString::to_string));
                errors.extend(error);
            }
            if let Some(flaw) = &checkpoints[&checkpoint.name] {
                flaws.note_catalog(step, flaw);
            }
            self.known.insert(step.nonce, step_files);
        }
        Ok(errors)
    }
}

/// The first and the last step of each unbroken run of restorable ones.
pub(crate) fn restorable_runs(tree: &StepTree) -> Vec<(StepName, StepName)> {
    let restorable = tree.restorable();
    restorable.chunk_by(|step, next| next.follows(step)).map(|run| (run[0], run[run.len() - 1])).collect()
}

/// Describes the times before, between and after the restorable ones, unless their steps have only expired.
pub(crate) fn find_holes(tree: &StepTree, missing_backups: &[u64]) -> Vec<String> {
    let (Some(oldest), Some(newest)) = (tree.first(), tree.newest_upto(TimeUs::INFINITY)) else { return Vec::new() };
    let mut holes = Vec::new();
    let mut note = |from: &StepName, to: &StepName, flaw: &str| {
        let (from, to) = (format_time(from.time), format_time(to.time));
        holes.push(format!("the times between {from} and {to} cannot be restored: {flaw}"));
    };

    let mut last_good = None;
    for (first, last) in restorable_runs(tree) {
        let from = last_good.unwrap_or(oldest);
        match (tree.chain_upto(TimeUs(first.time.0 - 1)), missing_backups.first()) {
            (Err(broken), _) => note(&from, &first, &broken.flaw),
            (Ok(_), Some(number)) if last_good.is_none() && oldest != first => {
                note(&from, &first, &format!("backup {number} is missing"));
            }
            (Ok(_), _) => {}
        }
        last_good = Some(last);
    }
    if last_good.is_none_or(|last| last.time < newest.time) {
        note(&last_good.unwrap_or(oldest), &newest, &tree.flaw_upto(newest.time));
    }
    holes
}

async fn check_step(
    files: &ArchiveFiles,
    inventory: &ArchiveInventory,
    step: StepName,
    known: Option<StepFiles>,
    depth: VerifyDepth,
) -> Result<StepFiles, Rejection> {
    let step_files = match known {
        Some(known) if inventory.has_descriptor(&step) => known,
        _ => {
            let descriptor = files.descriptor(&step).await?;
            StepFiles {
                records: descriptor.objects.into_iter().filter_map(|object| object.object).collect(),
                checkpoint: descriptor.checkpoint.unwrap_or_default(),
                is_partial: !descriptor.stale.is_empty(),
            }
        }
    };
    for object in &step_files.records {
        check_object(files, inventory, object, depth).await?;
    }
    Ok(step_files)
}

async fn check_object(
    files: &ArchiveFiles,
    inventory: &ArchiveInventory,
    object: &StoredObject,
    depth: VerifyDepth,
) -> Result<(), Rejection> {
    if depth == VerifyDepth::Listing && inventory.has(object) {
        return Ok(());
    }
    files.check(object, depth).await
}
