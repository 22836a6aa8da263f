//! A standby follows the archive of its source until it is promoted (R56).

use std::sync::Arc;
use std::time::Duration;

use meridian_cluster::CatalogView;
use meridian_proto::archive::{
    ReplayPhase, STANDBY_ERROR, STANDBY_PAUSE, STANDBY_POSITION, STANDBY_PROMOTION, STANDBY_SOURCE,
    STANDBY_STALE_TABLES, StandbyPosition, StepName,
};
use meridian_proto::command::MetaCommand;
use meridian_proto::sqlstate::{DATA_CORRUPTED, OBJECT_NOT_IN_PREREQUISITE_STATE, UNDEFINED_FILE};
use meridian_proto::{ClusterId, Rejection, TableId};
use meridian_store::{ArchiveFiles, BlobStore};
use tokio::time::{Instant, timeout};
use tracing::{debug, info, warn};

use crate::archive::may_pass;
use crate::promote::STANDBY_FORK;
use crate::runner::{BackupRunner, deadline, format_time, if_same, is_damage, set, unset};
use crate::standby_step::StandbyStep;
use crate::step::ArchivedStep;

/// Pause between two looks for the next step.
const POLL_PAUSE: Duration = Duration::from_millis(500);
/// Pause between two looks for steps beyond a missing one. Each takes two listings.
const GAP_CHECK_PAUSE: Duration = Duration::from_secs(5);
/// Pause between two looks for another timeline of the source. Each takes a listing and a read.
const FORK_CHECK_PAUSE: Duration = Duration::from_secs(2);
/// Time for which a store must fail before a promotion gives up on it. Each request has had its own repetitions.
const STORE_PATIENCE: Duration = Duration::from_secs(10);
/// The value of [`STANDBY_PROMOTION`] for a promotion at the present step.
const AT_ONCE: &str = "at once";

struct ArchiveFollower<'a> {
    runner: &'a BackupRunner,
    /// The store and the id of the source.
    source: Option<(BlobStore, ClusterId)>,
    /// The step of the position, or the one before it.
    last_read: Option<ArchivedStep>,
    next_gap_check: Instant,
    next_fork_check: Instant,
    /// The first of the store's failures in a row.
    failing_since: Option<Instant>,
}

impl BackupRunner {
    pub async fn follow_for_ever(&self) {
        tokio::join!(self.replay_for_ever(), self.note_positions_for_ever());
    }

    async fn replay_for_ever(&self) {
        let mut views = self.cluster.catalog.subscribe();
        let mut follower = ArchiveFollower {
            runner: self,
            source: None,
            last_read: None,
            next_gap_check: Instant::now(),
            next_fork_check: Instant::now(),
            failing_since: None,
        };
        while views.wait_for(|view| view.is_standby() && self.is_first_access_node(view)).await.is_ok() {
            let request = self.cluster.catalog.current().setting(STANDBY_PROMOTION).map(str::to_owned);
            let advanced = if request.as_deref() == Some(AT_ONCE) {
                follower.promote_at_once().await
            } else {
                let is_forced = |view: &Arc<CatalogView>| view.setting(STANDBY_PROMOTION) == Some(AT_ONCE);
                tokio::select! {
                    advanced = follower.advance() => advanced,
                    () = async { drop(views.wait_for(is_forced).await) } => Ok(true),
                }
            };
            match advanced {
                Ok(true) => continue,
                Ok(false) => {}
                Err(error) => debug!(%error, "retrying standby replay"),
            }
            let is_promoting = |view: &Arc<CatalogView>| view.setting(STANDBY_PROMOTION) != request.as_deref();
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

    /// Has the standby take writes. Unless that `is_at_once`, it first replays the steps that the store has now.
    pub async fn request_promotion(&self, is_at_once: bool) -> Result<(), Rejection> {
        let view = self.standby_view().await?;
        let is_at_once = is_at_once || view.setting(STANDBY_PROMOTION) == Some(AT_ONCE);
        self.change_standby(&view, set(STANDBY_PROMOTION, if is_at_once { AT_ONCE } else { "true" })).await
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
            if self.next_fork_check <= Instant::now()
                && let Err(error) = self.check_timeline(&view, position.step).await
                && error.sqlstate() == DATA_CORRUPTED
            {
                self.note_error(&view, Some(describe(&error, position))).await?;
            }
            return Ok(false);
        }
        let replayed = self.replay(&view, position, is_promoting).await;
        let error = replayed.as_ref().err().map(|error| describe(error, position));
        self.note_error(&view, error.or_else(|| describe_stale(&view))).await?;
        let is_forked = self.runner.cluster.catalog.current().setting(STANDBY_FORK).is_some();
        if self.has_ended(&replayed, is_forked) && is_promoting {
            return self.promote(&view, position.step).await.map(|()| true);
        }
        replayed
    }

    /// Promotes the standby without a further step. A step that has begun gets one short try.
    async fn promote_at_once(&mut self) -> Result<bool, Rejection> {
        let runner = self.runner;
        let view = runner.cluster.confirmed_view(deadline()).await?;
        if let Some(pending_ddl) = view.pending_ddls().find(|pending_ddl| pending_ddl.intents.is_some()) {
            // The catalog rejects the promotion if the last commit is still in doubt.
            let _ = timeout(STORE_PATIENCE, runner.transactions.end_pending_ddl(pending_ddl.oid)).await;
        }

        let view = runner.cluster.confirmed_view(deadline()).await?;
        let Some(position) = view.setting(STANDBY_POSITION).and_then(StandbyPosition::parse) else { return Ok(true) };
        let mut reason =
            Rejection::catalog(OBJECT_NOT_IN_PREREQUISITE_STATE, "no later step was replayed, as requested");
        if position.phase != ReplayPhase::Done {
            match timeout(STORE_PATIENCE, self.replay(&view, position, true)).await {
                Ok(Ok(_)) => return Ok(true),
                Ok(Err(error)) => reason = error,
                Err(_) => {}
            }
        }

        let reasons: Vec<String> = [describe(&reason, position)].into_iter().chain(describe_stale(&view)).collect();
        self.note_error(&view, Some(reasons.join("; "))).await?;
        let step = self.last_read.take().filter(|step| step.name == position.step);
        runner.promote(&view, position.step, step.as_ref().map(|step| &*step.catalog)).await?;
        self.source = None;
        Ok(true)
    }

    /// Whether the store has nothing more to give. Any other failure passes, and must not cost the remaining steps.
    fn has_ended(&mut self, replayed: &Result<bool, Rejection>, is_forked: bool) -> bool {
        let Some(error) = replayed.as_ref().err().filter(|error| !may_pass(error)) else {
            self.failing_since = None;
            return matches!(replayed, Ok(false));
        };
        // Missing files come back when a share is mounted again, and wrong answers may end too (R83).
        (is_forked && error.sqlstate() == DATA_CORRUPTED)
            || self.failing_since.get_or_insert_with(Instant::now).elapsed() >= STORE_PATIENCE
    }

    async fn replay(
        &mut self,
        view: &Arc<CatalogView>,
        position: StandbyPosition,
        is_promoting: bool,
    ) -> Result<bool, Rejection> {
        let (store, source) = self.open(view).await?;
        let (runner, files, view) = (self.runner, &store.archive(source), Arc::clone(view));
        if position.phase != ReplayPhase::Done {
            let step = StandbyStep { runner, files, step: &self.read(files, position.step).await?, view };
            let finished = if position.phase == ReplayPhase::Rows {
                step.finish_rows().await
            } else {
                step.finish_constraints().await
            };
            return finished.map(|()| true);
        }
        // The timelines are read after the steps, since a writer announces a new segment before its first step there.
        let next = self.next_step(files, position.step, is_promoting).await;
        let was_forked = view.setting(STANDBY_FORK).is_some();
        let needs_check = match &next {
            Ok(Some(next)) if next.origin.segment != position.step.origin.segment => true,
            // One process has led the source at both steps, so a promotion need not lose this one to a fork.
            Ok(Some(_)) if is_promoting => false,
            _ => is_promoting || was_forked || self.next_fork_check <= Instant::now(),
        };
        if needs_check {
            self.check_timeline(&view, position.step).await?;
        }
        let Some(next) = next? else {
            // The released timeline may be the standby's own. Only a further step shows that it is not.
            let flaw = "the source has had another timeline, and no step has followed the standby's position since";
            return if was_forked { Err(Rejection::catalog(DATA_CORRUPTED, flaw)) } else { Ok(false) };
        };
        let earlier = self.read(files, position.step).await?;
        let step = ArchivedStep::read(files, next, Some(&earlier)).await?;
        StandbyStep { runner, files, step: &step, view }.begin(&earlier).await?;
        self.last_read = Some(step);
        if was_forked {
            runner.change_catalog(vec![unset(STANDBY_FORK)]).await?;
        }
        Ok(true)
    }

    /// Fails while the store shows another timeline than the standby's own. Nothing tells which of them is the source.
    async fn check_timeline(&mut self, view: &CatalogView, position: StepName) -> Result<(), Rejection> {
        let (store, source) = self.open(view).await?;
        self.next_fork_check = Instant::now() + FORK_CHECK_PAUSE;
        if !store.has_other_timeline(source, position.origin).await? {
            return Ok(());
        }
        if view.setting(STANDBY_FORK).is_none() {
            self.runner.change_standby(view, set(STANDBY_FORK, true)).await?;
        }
        let flaw = format!(
            "the source has another timeline, since a copy of its data directories was started (if the copy will never \
             run again, delete {})",
            store.timelines_url(source)
        );
        Err(Rejection::catalog(DATA_CORRUPTED, flaw))
    }

    async fn open(&mut self, view: &CatalogView) -> Result<(BlobStore, ClusterId), Rejection> {
        if let Some(source) = &self.source {
            return Ok(source.clone());
        }
        Ok(self.source.insert(self.runner.open_followed(view).await?).clone())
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

    async fn promote(&mut self, view: &CatalogView, last: StepName) -> Result<(), Rejection> {
        // A store that has failed is not asked again.
        let step = if self.failing_since.is_some() {
            self.last_read.clone().filter(|step| step.name == last)
        } else {
            let (store, source) = self.open(view).await?;
            self.read(&store.archive(source), last).await.ok()
        };
        self.runner.promote(view, last, step.as_ref().map(|step| &*step.catalog)).await?;
        self.source = None;
        self.last_read = None;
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

/// Names the tables that lack commits, since the source has lost some of their chunks (R80).
fn describe_stale(view: &CatalogView) -> Option<String> {
    let ids = view.setting(STANDBY_STALE_TABLES)?.split(' ').filter_map(|id| id.parse().ok());
    let names: Vec<_> = ids.filter_map(|id| Some(format!("\"{}\"", view.table(TableId(id))?.name))).collect();
    Some(format!(
        "the source has lost a data node, so the last commits to some chunks of {} are missing",
        names.join(", ")
    ))
}
