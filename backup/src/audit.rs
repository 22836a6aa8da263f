//! Checks now and then that the cluster's archive can be restored, by the names and sizes of its files (R82). The
//! catalog keeps the result, for the metrics and for `last_archived`.

use std::collections::BTreeSet;
use std::time::Duration;

use meridian_cluster::CatalogView;
use meridian_proto::archive::StepName;
use meridian_proto::command::MetaCommand;
use meridian_proto::sqlstate::IO_ERROR;
use meridian_proto::transfer::LAST_BACKUP;
use meridian_proto::{Rejection, TimeUs};
use meridian_store::{Backup, BlobStore, VerifyDepth};
use tokio::time::{Instant, timeout};
use tracing::{debug, info, warn};

use crate::chains::StepTree;
use crate::flaws::StoreFlaws;
use crate::head::{ARCHIVE_BREAK, ARCHIVE_HOLE, has_first_backup, head_of, note_for};
use crate::runner::{BackupRunner, deadline, if_same, is_damage};
use crate::verify::{StepChecker, find_holes, restorable_runs};

/// Periods of the archive between two audits: five minutes with a step every five seconds.
const PERIODS_PER_AUDIT: u32 = 60;
/// Longest pause between two quick audits. The alert about a hole waits longer.
const AUDIT_PAUSE_MAX: Duration = Duration::from_secs(600);
/// The pause after an audit is at least so many times its length, which grows with the files in the store.
const PAUSE_FACTOR: u32 = 20;

struct AuditResult {
    hole: Option<String>,
    /// Whether the newest step can be restored.
    is_current: bool,
    last_good: Option<StepName>,
}

impl BackupRunner {
    pub async fn audit_for_ever(&self) {
        let mut views = self.cluster.catalog.subscribe();
        let own_period = |view: &CatalogView| self.step_period(view).filter(|_| self.is_first_access_node(view));
        let mut checker = StepChecker::default();
        let mut length = Duration::ZERO;
        loop {
            let Ok(Some(period)) =
                views.wait_for(|view| own_period(view).is_some()).await.map(|view| own_period(&view))
            else {
                return;
            };
            let pause = period.saturating_mul(PERIODS_PER_AUDIT).min(AUDIT_PAUSE_MAX).max(length * PAUSE_FACTOR);
            let has_changed = async { views.wait_for(|view| own_period(view) != Some(period)).await.is_ok() };
            if timeout(pause, has_changed).await.is_ok() {
                continue;
            }

            let started = Instant::now();
            match self.audit(&mut checker).await {
                Ok(()) => length = started.elapsed(),
                Err(error) => debug!(%error, "could not audit the archive"),
            }
        }
    }

    async fn audit(&self, checker: &mut StepChecker) -> Result<(), Rejection> {
        let view = self.cluster.confirmed_view(deadline()).await?;
        if !has_first_backup(&view) {
            return Ok(());
        }
        let AuditResult { hole, is_current, last_good } = self.find_flaws(&view, checker).await?;

        // An expiry looks like a hole until it has ended.
        let later = self.cluster.confirmed_view(deadline()).await?;
        if hole.is_some() && (has_store_writer(&view) || has_store_writer(&later)) {
            return Ok(());
        }
        let last_backup = view.setting(LAST_BACKUP).unwrap_or_default();
        let broken = (!is_current).then(|| note_for(last_backup, last_good));
        if (later.setting(ARCHIVE_HOLE), later.setting(ARCHIVE_BREAK)) == (hole.as_deref(), broken.as_deref()) {
            return Ok(());
        }

        match &hole {
            Some(hole) => warn!("the archive has a hole: {hole}"),
            None => info!("the archive has no hole any more"),
        }
        let setting = |name: &str, value| MetaCommand::SetSetting { name: name.to_owned(), value };
        let commands = vec![if_same(&view, LAST_BACKUP), setting(ARCHIVE_HOLE, hole), setting(ARCHIVE_BREAK, broken)];
        self.change_catalog(commands).await.map(drop)
    }

    async fn find_flaws(&self, view: &CatalogView, checker: &mut StepChecker) -> Result<AuditResult, Rejection> {
        let (store, cluster) = self.open_mounted().await?;
        let (files, timeline) = (store.archive(cluster), view.timeline());
        let listing = store.confirmed_backups(cluster).await?;
        let mut backups = listing.backups;
        backups.retain(|backup| !backup.is_foreign_to(&timeline));

        let steps = files.steps().await?;
        let mut flaws = StoreFlaws::default();
        let mut errors = checker.check(&files, &steps, VerifyDepth::Listing, &mut flaws).await?;
        errors.extend(listing.unreadable.into_iter().map(|(_, error)| error));
        if let Some(outage) = errors.into_iter().find(|error| error.sqlstate() == IO_ERROR) {
            return Err(outage);
        }

        // Only the backup that begins a run of steps is needed to restore them. If that is damaged, the next one is.
        let mut checked = BTreeSet::new();
        let tree = loop {
            let mut tree = StepTree::new(steps.clone(), backups.iter().enumerate(), flaws.clone());
            tree.keep_own(head_of(view), &timeline);
            let runs = restorable_runs(&tree);
            let needed = runs.iter().filter(|run| run.0 != run.1 || Some(*run) == runs.last());
            let mut bases: Vec<usize> = needed.filter_map(|(first, _)| tree.backup_at(first)).collect();
            bases.retain(|position| checked.insert(*position));
            if bases.is_empty() {
                break tree;
            }
            for position in bases {
                check_base(&store, &backups[position], &mut flaws).await?;
            }
        };

        let last_good = tree.newest_restorable(|_| true);
        let is_current = last_good.is_some() && last_good == tree.newest_upto(TimeUs::INFINITY);
        let mut hole = find_holes(&tree, &listing.missing).pop();
        if last_good.is_none() {
            hole.get_or_insert_with(|| "the store has neither a backup nor a step".to_owned());
        }
        Ok(AuditResult { hole, is_current, last_good })
    }
}

async fn check_base(store: &BlobStore, base: &Backup, flaws: &mut StoreFlaws) -> Result<(), Rejection> {
    match store.listed_flaw(base).await {
        Ok(None) => {}
        Ok(Some(flaw)) => flaws.note_backup(base, &flaw),
        Err(error) if is_damage(&error) => flaws.note_backup(base, &error.to_string()),
        Err(error) => return Err(error),
    }
    Ok(())
}

fn has_store_writer(view: &CatalogView) -> bool {
    view.pending_ddls().flat_map(|pending_ddl| &pending_ddl.transfer).any(|transfer| transfer.kind.writes())
}
