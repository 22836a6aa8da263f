//! The positions of a cluster's standbys, under `cluster/standbys/standby_step`. They only serve to warn (R84).

use meridian_proto::archive::StepName;
use meridian_proto::{ClusterId, Rejection};
use object_store::path::Path;

use crate::store::BlobStore;

/// A standby says that it has replayed a step, and so needs that one and all later ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StandbyNote {
    pub standby: ClusterId,
    pub step: StepName,
}

impl BlobStore {
    pub async fn write_standby_note(&self, source: ClusterId, note: StandbyNote) -> Result<(), Rejection> {
        self.write_empty(&note.path(source)).await
    }

    pub async fn delete_standby_note(&self, source: ClusterId, note: StandbyNote) -> Result<(), Rejection> {
        self.delete(&note.path(source)).await
    }

    /// In the order of their steps. A standby has several if it could not delete an earlier one.
    pub async fn standby_notes(&self, source: ClusterId) -> Result<Vec<StandbyNote>, Rejection> {
        let mut notes = Vec::new();
        self.list(&directory(source), |file| notes.extend(StandbyNote::at(&file.location))).await?;
        notes.sort_by_key(|note| note.step);
        Ok(notes)
    }
}

impl StandbyNote {
    fn path(self, source: ClusterId) -> Path {
        directory(source).join(format!("{}_{}", self.standby, self.step))
    }

    fn at(path: &Path) -> Option<Self> {
        let (standby, step) = path.filename()?.split_once('_')?;
        Some(Self { standby: standby.parse().ok()?, step: StepName::parse(step)? })
    }
}

fn directory(source: ClusterId) -> Path {
    Path::from(format!("{source}/standbys"))
}
