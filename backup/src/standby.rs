//! A standby follows the archive of its source until it is promoted (R56).

use std::sync::Arc;
use std::time::Duration;

use meridian_cluster::CatalogView;
use meridian_proto::Rejection;
use meridian_proto::archive::{
    ReplayPhase, STANDBY_END, STANDBY_ERROR, STANDBY_PAUSE, STANDBY_POSITION, STANDBY_PROMOTION, STANDBY_SOURCE,
    StandbyPosition, StandbySource, StepName,
};
use meridian_proto::command::MetaCommand;
use meridian_proto::sqlstate::{DATA_CORRUPTED, OBJECT_NOT_IN_PREREQUISITE_STATE, UNDEFINED_FILE};
use meridian_store::{ArchiveFiles, UrlSetting};
use tokio::time::{Instant, timeout};
use tracing::{debug, info, warn};

use crate::archive::may_pass;
use crate::runner::{BackupRunner, deadline, format_time, if_same, set, unset};
use crate::standby_step::StandbyStep;
use crate::step::ArchivedStep;

/// Pause between two looks for the next step.
const POLL_PAUSE: Duration = Duration::from_millis(500);
/// Pause between two looks for steps beyond a missing one. Each takes two listings.
const GAP_CHECK_PAUSE: Duration = Duration::from_secs(5);
/// Time for which a store must fail before a promotion gives up on it. Each request has had its own repetitions.
const STORE_PATIENCE: Duration = Duration::from_secs(10);

struct ArchiveFollower<'a> {
    runner: &'a BackupRunner,
    files: Option<ArchiveFiles>,
    /// The step of the position, or the one before it.
    last_read: Option<ArchivedStep>,
    next_gap_check: Instant,
    /// The first of the store's failures in a row.
    failing_since: Option<Instant>,
}

impl BackupRunner {
    pub async fn follow_for_ever(&self) {
        let mut views = self.cluster.catalog.subscribe();
        let mut follower = ArchiveFollower {
            runner: self,
            files: None,
            last_read: None,
            next_gap_check: Instant::now(),
            failing_since: None,
        };
        while views.wait_for(|view| view.is_standby() && self.is_first_access_node(view)).await.is_ok() {
            let was_promoting = self.cluster.catalog.current().setting(STANDBY_PROMOTION).is_some();
            match follower.advance().await {
                Ok(true) => continue,
                Ok(false) => {}
                Err(error) => debug!(%error, "retrying standby replay"),
            }
            let is_promoting = |view: &Arc<CatalogView>| !was_promoting && view.setting(STANDBY_PROMOTION).is_some();
            // The timeout is the usual end of the pause.
            let _ = timeout(POLL_PAUSE, async { views.wait_for(is_promoting).await.is_ok() }).await;
        }
    }

    pub async fn pause_replay(&self, pauses: bool) -> Result<(), Rejection> {
        let view = self.standby_view().await?;
        if view.setting(STANDBY_PROMOTION).is_some() {
            return Err(Rejection::catalog(OBJECT_NOT_IN_PREREQUISITE_STATE, "standby promotion is ongoing"));
        }
        self.change_standby(&view, if pauses { set(STANDBY_PAUSE, true) } else { unset(STANDBY_PAUSE) }).await
    }

    /// Has the standby replay the steps that the store has now, and then take writes.
    pub async fn request_promotion(&self) -> Result<(), Rejection> {
        self.change_standby(&*self.standby_view().await?, set(STANDBY_PROMOTION, true)).await
    }

    async fn standby_view(&self) -> Result<Arc<CatalogView>, Rejection> {
        let view = Some(self.cluster.confirmed_view(deadline()).await?).filter(|view| view.is_standby());
        view.ok_or_else(|| Rejection::catalog(OBJECT_NOT_IN_PREREQUISITE_STATE, "recovery is not in progress"))
    }

    async fn change_standby(&self, view: &CatalogView, command: MetaCommand) -> Result<(), Rejection> {
        self.change_catalog(vec![if_same(view, STANDBY_SOURCE), command]).await.map(drop)
    }
}

impl ArchiveFollower<'_> {
    /// Returns whether anything was done.
    async fn advance(&mut self) -> Result<bool, Rejection> {
        let view = self.runner.cluster.confirmed_view(deadline()).await?;
        let Some(position) = view.setting(STANDBY_POSITION).and_then(StandbyPosition::parse) else { return Ok(true) };
        // R18: all participants must have logged the last step's commit before the next one drops a column.
        if let Some(pending_ddl) = view.pending_ddls().find(|pending_ddl| pending_ddl.intents.is_some()) {
            return self.runner.transactions.end_pending_ddl(pending_ddl.oid).await.map(|()| true);
        }
        let (is_between_steps, is_promoting) =
            (position.phase == ReplayPhase::Done, view.setting(STANDBY_PROMOTION).is_some());
        if is_between_steps && !is_promoting && view.setting(STANDBY_PAUSE).is_some() {
            return Ok(false);
        }
        let replayed = self.replay(&view, position, is_promoting).await;
        let error = replayed.as_ref().err().map(|error| describe(error, position));
        self.note_error(&view, error).await?;
        if self.has_ended(&replayed) && is_promoting {
            return self.promote(&view, position.step).await.map(|()| true);
        }
        replayed
    }

    /// Whether the store has nothing more to give. Any other failure passes, and must not cost the remaining steps.
    fn has_ended(&mut self, replayed: &Result<bool, Rejection>) -> bool {
        let Some(error) = replayed.as_ref().err().filter(|error| !may_pass(error)) else {
            self.failing_since = None;
            return matches!(replayed, Ok(false));
        };
        // Missing files come back when a share is mounted again.
        error.sqlstate() == DATA_CORRUPTED
            || self.failing_since.get_or_insert_with(Instant::now).elapsed() >= STORE_PATIENCE
    }

    async fn replay(
        &mut self,
        view: &Arc<CatalogView>,
        position: StandbyPosition,
        is_promoting: bool,
    ) -> Result<bool, Rejection> {
        let (runner, files, view) = (self.runner, &self.open(view).await?, Arc::clone(view));
        if position.phase != ReplayPhase::Done {
            let step = StandbyStep { runner, files, step: &self.read(files, position.step).await?, view };
            let finished = if position.phase == ReplayPhase::Rows {
                step.finish_rows().await
            } else {
                step.finish_constraints().await
            };
            return finished.map(|()| true);
        }
        let Some(next) = self.next_step(files, position.step, is_promoting).await? else { return Ok(false) };
        let earlier = self.read(files, position.step).await?;
        let step = ArchivedStep::read(files, next, Some(&earlier)).await?;
        StandbyStep { runner, files, step: &step, view }.begin(&earlier).await?;
        self.last_read = Some(step);
        Ok(true)
    }

    async fn open(&mut self, view: &CatalogView) -> Result<ArchiveFiles, Rejection> {
        if let Some(files) = &self.files {
            return Ok(files.clone());
        }
        let source = view.setting(STANDBY_SOURCE).and_then(StandbySource::parse);
        let source = source.ok_or_else(|| Rejection::Protocol("the standby has no source".to_owned()))?;
        let store = self
            .runner
            .locations
            .open(if source.is_at_restore_url { UrlSetting::Restore } else { UrlSetting::Backup })
            .await?;
        Ok(self.files.insert(store.archive(source.cluster)).clone())
    }

    async fn read(&mut self, files: &ArchiveFiles, name: StepName) -> Result<ArchivedStep, Rejection> {
        if let Some(known) = self.last_read.as_ref().filter(|known| known.name == name) {
            return Ok(known.clone());
        }
        let step = ArchivedStep::read(files, name, self.last_read.as_ref()).await?;
        Ok(self.last_read.insert(step).clone())
    }

    async fn next_step(
        &mut self,
        files: &ArchiveFiles,
        position: StepName,
        is_promoting: bool,
    ) -> Result<Option<StepName>, Rejection> {
        let number = position.number + 1;
        // The last number is listed first: its step proves that the marker of each earlier one was written.
        let checks_gap = is_promoting || self.next_gap_check <= Instant::now();
        let last = if checks_gap { Some(files.last_number().await?) } else { None };
        let listed = files.steps_numbered(number).await?;
        let flaw = match (listed.iter().filter(|step| step.follows(&position)).collect::<Vec<_>>().as_slice(), last) {
            ([_, _, ..], _) => "two timelines of the source go on from the standby's position".to_owned(),
            ([], _) if !listed.is_empty() => "the source has begun its archive again".to_owned(),
            ([], Some(last)) if last > number => format!("step {number} is missing or has expired"),
            ([], Some(last)) if last < position.number => {
                return Err(Rejection::catalog(UNDEFINED_FILE, "the store lacks the source's archive"));
            }
            (next, _) => {
                if checks_gap {
                    self.next_gap_check = Instant::now() + GAP_CHECK_PAUSE;
                }
                return Ok(next.first().map(|next| **next));
            }
        };
        Err(Rejection::catalog(DATA_CORRUPTED, flaw))
    }

    /// Logs each change of state once.
    async fn note_error(&self, view: &CatalogView, error: Option<String>) -> Result<(), Rejection> {
        match (view.setting(STANDBY_ERROR), &error) {
            (None, Some(error)) => warn!(error, "the standby could not replay the next step"),
            (Some(_), None) => info!("the standby follows its source again"),
            (known, error) if known == error.as_deref() => return Ok(()),
            _ => {}
        }
        self.runner.change_standby(view, MetaCommand::SetSetting { name: STANDBY_ERROR.to_owned(), value: error }).await
    }

    /// The error stays, since it tells why the replay has ended early.
    async fn promote(&mut self, view: &CatalogView, last: StepName) -> Result<(), Rejection> {
        let mut commands = vec![if_same(view, STANDBY_POSITION), set(STANDBY_END, last.time.0)];
        commands.extend([STANDBY_POSITION, STANDBY_SOURCE, STANDBY_PAUSE, STANDBY_PROMOTION].map(unset));
        self.runner.change_catalog(commands).await?;
        info!(as_of = format_time(last.time), "promoted the standby");
        (self.files, self.last_read) = (None, None);
        Ok(())
    }
}

fn describe(error: &Rejection, position: StandbyPosition) -> String {
    let time = format_time(position.step.time);
    if position.phase == ReplayPhase::Rows {
        format!("{error}; the standby has the tables of {time}, but not the rows that were changed in that last step")
    } else if is_damage(error) {
        format!("{error}; the standby stays at {time}, and must be restored anew if this lasts")
    } else {
        error.to_string()
    }
}

fn is_damage(error: &Rejection) -> bool {
    [UNDEFINED_FILE, DATA_CORRUPTED].contains(&error.sqlstate())
}
