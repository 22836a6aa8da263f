//! Keeps a copy of a cluster from continuing its original's archive unasked (R54). A copy pauses its backup policy,
//! and an operator who schedules that again tells it to go on.

use meridian_cluster::CatalogView;
use meridian_proto::Rejection;
use meridian_proto::archive::{ARCHIVE_HEAD, StepName};
use meridian_proto::command::MetaCommand;
use meridian_proto::sqlstate::{OBJECT_NOT_IN_PREREQUISITE_STATE, UNDEFINED_FILE};
use meridian_proto::timeline_segment::{MetaRecovery, RECOVERED};
use tracing::warn;

use crate::job_starts::pause;
use crate::runner::{BackupRunner, deadline, if_same, set};

/// The setting with the head at which the cluster has found itself to be a copy. It means nothing at another head.
const ARCHIVE_HOLD: &str = "archive.hold";

impl BackupRunner {
    /// Pauses the backup policy if another timeline has continued the archive first. Returns whether it is held so.
    pub(crate) async fn hold_if_copy(&self, view: &CatalogView) -> Result<bool, Rejection> {
        let Some(head) = view.setting(ARCHIVE_HEAD).and_then(StepName::parse) else { return Ok(false) };
        let Some(policy) = view.jobs().find(|job| job.is_backup_policy()) else { return Ok(false) };
        if was_held(view) {
            return Ok(!policy.is_scheduled);
        }
        // A recovery may have lost the last head, whose step then looks foreign.
        let is_recovered = MetaRecovery::of(view.setting(RECOVERED)).version > head.origin.version;
        if is_recovered || !has_new_segment(view, &head) || !self.is_overtaken(&head).await? {
            return Ok(false);
        }

        // The copy's own announcement shows no fork if the original has not announced itself since the copy.
        let (store, cluster) = self.open_mounted().await?;
        store.note_fork(cluster, view.timeline().tip()).await?;

        let view = self.cluster.confirmed_view(deadline()).await?;
        if !was_held(&view) {
            let expected = MetaCommand::ExpectSetting { name: ARCHIVE_HEAD.to_owned(), value: Some(head.to_string()) };
            let mut commands = vec![expected, if_same(&view, ARCHIVE_HOLD), set(ARCHIVE_HOLD, head)];
            commands.extend(view.job(policy.id).map(|policy| pause(policy)));
            self.change_catalog(commands).await?;
            warn!("{}", hold_error(&view));
        }
        Ok(true)
    }

    /// Whether another timeline has gone on from the head.
    async fn is_overtaken(&self, head: &StepName) -> Result<bool, Rejection> {
        let (store, cluster) = self.open_mounted().await?;
        let files = store.archive(cluster);
        let mut nearby = files.steps_numbered(head.number).await?;
        nearby.extend(files.steps_numbered(head.number + 1).await?);

        // The head of an old copy may have expired, together with the steps after it.
        let mut newest = Vec::new();
        if !nearby.contains(head) && files.descriptor(head).await.is_err_and(|error| error.sqlstate() == UNDEFINED_FILE)
        {
            newest = files.steps_numbered(files.last_number().await?).await?;
        }

        // The head is read again last. While it stands, no later step in the store can be one of this cluster.
        let view = self.cluster.confirmed_view(deadline()).await?;
        if view.setting(ARCHIVE_HEAD).and_then(StepName::parse) != Some(*head) {
            return Ok(false);
        }
        Ok(has_successor(head, &nearby) || newest.iter().any(|step| step.number > head.number))
    }
}

/// The reason why a copy of a cluster does not archive; `None` in any other cluster, and once it was told to go on.
#[must_use]
pub fn archive_hold(view: &CatalogView) -> Option<Rejection> {
    let is_paused = view.jobs().any(|job| job.is_backup_policy() && !job.is_scheduled);
    (is_paused && was_held(view)).then(|| hold_error(view))
}

pub(crate) fn hold_error(view: &CatalogView) -> Rejection {
    let id = view.jobs().find(|job| job.is_backup_policy()).map_or_default(|policy| policy.id.to_string());
    let message = format!(
        "another timeline of this cluster has continued the archive, so this cluster counts as a copy, and its backup \
         policy is paused; if it is meant to archive, run SELECT alter_job({id}, scheduled => true)"
    );
    Rejection::catalog(OBJECT_NOT_IN_PREREQUISITE_STATE, message)
}

/// Whether the meta group has another leader than at the head, as every started copy has.
pub(crate) fn has_new_segment(view: &CatalogView, head: &StepName) -> bool {
    view.timeline_segment_at(view.version()) != head.origin.segment
}

fn was_held(view: &CatalogView) -> bool {
    view.setting(ARCHIVE_HOLD).is_some_and(|held| view.setting(ARCHIVE_HEAD) == Some(held))
}

/// `nearby` has the steps with the head's number and the next one.
fn has_successor(head: &StepName, nearby: &[StepName]) -> bool {
    // A step that begins a chain names no parent. It is the head's successor unless the timelines have parted earlier.
    let has_parted = nearby.iter().any(|step| step.number == head.number && step != head);
    let mut later = nearby.iter().filter(|step| step.number > head.number);
    later.any(|step| step.follows(head) || (step.parent == 0 && !has_parted))
}
