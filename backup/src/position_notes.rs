//! A standby leaves its position in its source's store, so that the source can warn before it deletes steps (R84).
//! The store at `restore.url` is only read, and gets no note.

use std::time::Duration;

use meridian_cluster::CatalogView;
use meridian_proto::archive::{STANDBY_POSITION, StandbyPosition, StepName};
use meridian_proto::{ClusterId, Rejection};
use meridian_store::{StandbyNote, UrlSetting};
use tracing::debug;

use crate::promote::source_of;
use crate::runner::BackupRunner;

/// Least time between two notes, each of which takes three requests.
const NOTE_PAUSE: Duration = Duration::from_secs(1);

impl BackupRunner {
    pub(crate) async fn note_positions_for_ever(&self) {
        let mut views = self.cluster.catalog.subscribe();
        // The source that has a note of this node, with the step in it.
        let mut noted = None;
        loop {
            let Ok(wanted) = views.wait_for(|view| self.due_note(view) != noted).await.map(|view| self.due_note(&view))
            else {
                return;
            };

            let is_standby = self.cluster.catalog.current().is_standby();
            let written = match (wanted, noted) {
                (Some((source, step)), _) => self.replace_note(source, Some(step)).await,
                (None, Some((source, _))) if !is_standby => self.replace_note(source, None).await,
                (None, _) => Ok(()),
            };
            match written {
                // After a promotion nothing depends on the source's store any more.
                Err(error) if is_standby => debug!(%error, "could not note the standby's position in the store"),
                _ => noted = wanted,
            }
            tokio::time::sleep(NOTE_PAUSE).await;
        }
    }

    fn due_note(&self, view: &CatalogView) -> Option<(ClusterId, StepName)> {
        let position = view.setting(STANDBY_POSITION).and_then(StandbyPosition::parse)?;
        let source = source_of(view).ok()?;
        (self.is_first_access_node(view) && !source.is_at_restore_url).then_some((source.cluster, position.step))
    }

    async fn replace_note(&self, source: ClusterId, step: Option<StepName>) -> Result<(), Rejection> {
        let (store, standby) = (self.locations.open(UrlSetting::Backup).await?, self.cluster_id().await?);
        // A note must not create the source's directory in the mount point of a missing share.
        if store.missing_backup_directory(source).await.is_some() {
            return Ok(());
        }

        if let Some(step) = step {
            store.write_standby_note(source, StandbyNote { standby, step }).await?;
        }
        for note in store.standby_notes(source).await? {
            if note.standby == standby && Some(note.step) != step {
                store.delete_standby_note(source, note).await?;
            }
        }
        Ok(())
    }
}
