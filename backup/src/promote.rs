//! Makes a standby a cluster of its own, in one entry of the catalog (R56).

use std::time::Duration;

use meridian_cluster::CatalogView;
use meridian_proto::archive::{
    STANDBY_END, STANDBY_PAUSE, STANDBY_POSITION, STANDBY_PROMOTION, STANDBY_SOURCE, STANDBY_STALE_TABLES,
    StandbySource, StepName,
};
use meridian_proto::command::MetaCommand;
use meridian_proto::{ClusterId, Rejection};
use meridian_store::{BlobStore, UrlSetting};
use tokio::time::timeout;
use tracing::{info, warn};

use crate::job_starts::{ESTIMATED_STARTS, JobStarts, set_start, starts_in};
use crate::promotions::{PROMOTIONS, Promotion, Promotions};
use crate::runner::{BackupRunner, format_time, if_same, now, set, unset};
use crate::step::StepCatalog;

/// The setting that is present if the promotion has estimated the start of a job.
pub const HAS_ESTIMATED_STARTS: &str = "standby.estimated_starts";
/// The setting that is present from a fork of the source until the standby replays a step again.
pub(crate) const STANDBY_FORK: &str = "standby.fork";
/// Longest wait for the source's last backup. A promotion must not depend on the store.
const BACKUP_WAIT: Duration = Duration::from_secs(10);

impl BackupRunner {
    /// `catalog` is that of the `last` step, if it could be read. The replay's error stays, since it tells why the
    /// replay has ended early.
    pub(crate) async fn promote(
        &self,
        view: &CatalogView,
        last: StepName,
        catalog: Option<&StepCatalog>,
    ) -> Result<(), Rejection> {
        let mut commands = vec![if_same(view, STANDBY_POSITION), set(STANDBY_END, last.time.0)];
        commands.extend(
            [STANDBY_POSITION, STANDBY_SOURCE, STANDBY_PAUSE, STANDBY_PROMOTION, STANDBY_FORK, STANDBY_STALE_TABLES]
                .map(unset),
        );
        commands.extend(self.pick_starts(view, last, catalog).await);

        let mut promotions = Promotions::of_view(view);
        promotions.push(Promotion { cluster: self.cluster_id().await?, source: source_of(view)?.cluster, time: now() });
        commands.push(set(PROMOTIONS, promotions));

        self.change_catalog(commands).await?;
        info!(as_of = format_time(last.time), "promoted the standby");
        Ok(())
    }

    /// The store and the id of a standby's source.
    pub(crate) async fn open_followed(&self, view: &CatalogView) -> Result<(BlobStore, ClusterId), Rejection> {
        let source = source_of(view)?;
        let url = if source.is_at_restore_url { UrlSetting::Restore } else { UrlSetting::Backup };
        Ok((self.locations.open(url).await?, source.cluster))
    }

    /// The commands that give each job the start which it has on the source. Either cluster may have run 0.3.0.
    async fn pick_starts(&self, view: &CatalogView, last: StepName, catalog: Option<&StepCatalog>) -> Vec<MetaCommand> {
        let mut commands = Vec::new();
        let mut unknown = Vec::new();
        for own in view.jobs() {
            let archived = catalog.and_then(|catalog| catalog.job(own.id)).unwrap_or(own);
            match archived.history.next_start {
                Some(start) => commands.push(set_start(own, start)),
                None => unknown.push(own),
            }
        }
        if unknown.is_empty() {
            return commands;
        }

        let earlier = match timeout(BACKUP_WAIT, self.starts_before(view, last)).await {
            Ok(Ok(starts)) => starts,
            // The standby's own starts are those of the backup that it was restored from.
            Ok(Err(_)) | Err(_) => JobStarts::new(),
        };
        for own in unknown {
            let earlier = earlier.get(&own.id).copied().or(own.history.next_start);
            commands.push(set_start(own, self.estimate_start(own, earlier)));
        }
        warn!("{ESTIMATED_STARTS}");
        commands.push(set(HAS_ESTIMATED_STARTS, true));
        commands
    }

    /// The starts in the source's last backup up to a step.
    async fn starts_before(&self, view: &CatalogView, last: StepName) -> Result<JobStarts, Rejection> {
        let (store, cluster) = self.open_followed(view).await?;
        let backups = store.backups(cluster).await?.backups;
        match backups.iter().rfind(|backup| backup.cut().time <= last.time) {
            Some(backup) => starts_in(store.contents(backup).await?),
            None => Ok(JobStarts::new()),
        }
    }
}

pub(crate) fn source_of(view: &CatalogView) -> Result<StandbySource, Rejection> {
    let source = view.setting(STANDBY_SOURCE).and_then(StandbySource::parse);
    source.ok_or_else(|| Rejection::Protocol("the standby has no source".to_owned()))
}
