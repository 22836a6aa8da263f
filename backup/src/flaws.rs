//! The files that a restore or a check has found missing or damaged. A restore chooses again without them (R82).

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use meridian_proto::Rejection;
use meridian_proto::archive::StepName;
use meridian_proto::sqlstate::{INVALID_CATALOG_NAME, SNAPSHOT_TOO_OLD, UNDEFINED_OBJECT, UNDEFINED_TABLE};
use meridian_proto::wire::StoredObject;
use meridian_store::{Backup, BlobStore};
use parking_lot::{Mutex, MutexGuard};
use tracing::warn;

use crate::runner::{format_time, is_damage};

/// Each value says what is wrong.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct StoreFlaws {
    /// By cluster and number.
    backups: BTreeMap<(u128, u64), String>,
    /// The objects of backups, which later ones may share, by name.
    objects: HashMap<Vec<u8>, String>,
    /// The steps that cannot be replayed, by nonce.
    steps: HashMap<u64, String>,
    /// The steps whose checkpoint is lost, by nonce. A restore can pass them, but not end there.
    catalogs: HashMap<u64, String>,
}

/// What the attempts at one restore pass on to each other. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct RestoreAttempts {
    flaws: Arc<Mutex<StoreFlaws>>,
    /// The pending DDL of the last attempt that has begun to load chunks.
    pending_ddl: Arc<Mutex<Option<u32>>>,
}

impl StoreFlaws {
    pub fn note_backup(&mut self, backup: &Backup, flaw: &str) {
        let text = format!("backup \"{}\" of {} is damaged: {flaw}", backup.name(), format_time(backup.cut().time));
        self.backups.entry((backup.cluster.0, backup.number())).or_insert(text);
    }

    pub fn note_object(&mut self, object: &StoredObject, flaw: &str) {
        self.objects.insert(object.name.clone(), flaw.to_owned());
    }

    pub fn note_step(&mut self, step: &StepName, flaw: &str) {
        self.steps.insert(step.nonce, flaw.to_owned());
    }

    pub fn note_catalog(&mut self, step: &StepName, flaw: &str) {
        self.catalogs.insert(step.nonce, flaw.to_owned());
    }

    pub fn of_backup(&self, backup: &Backup) -> Option<&String> {
        self.backups.get(&(backup.cluster.0, backup.number()))
    }

    pub fn of_backups(&self) -> impl Iterator<Item = &String> {
        self.backups.values()
    }

    pub fn of_object(&self, object: &StoredObject) -> Option<&String> {
        self.objects.get(&object.name)
    }

    pub fn of_step(&self, step: &StepName) -> Option<&String> {
        self.steps.get(&step.nonce)
    }

    pub fn of_catalog(&self, step: &StepName) -> Option<&String> {
        self.catalogs.get(&step.nonce)
    }

    /// Number of the flaws that change the choice of a restore.
    fn count(&self) -> usize {
        self.backups.len() + self.steps.len() + self.catalogs.len()
    }
}

impl RestoreAttempts {
    /// Repeats a restore for as long as it fails and finds further flaws.
    pub async fn run<T, F: Future<Output = Result<T, Rejection>>>(attempt: impl Fn(Self) -> F) -> Result<T, Rejection> {
        let attempts = Self::default();
        let mut first_error = None;
        loop {
            let known = attempts.flaws().count();
            let error = match attempt(attempts.clone()).await {
                Ok(restored) => return Ok(restored),
                Err(error) => error,
            };

            if attempts.flaws().count() == known {
                let lacks_state = [SNAPSHOT_TOO_OLD, UNDEFINED_OBJECT, UNDEFINED_TABLE, INVALID_CATALOG_NAME];
                return Err(match first_error {
                    Some(damage) if lacks_state.contains(&error.sqlstate()) => damage,
                    _ => error,
                });
            }
            warn!(%error, "looking for another backup or step to restore");
            first_error.get_or_insert(error);
        }
    }

    pub fn flaws(&self) -> MutexGuard<'_, StoreFlaws> {
        self.flaws.lock()
    }

    pub fn replace_pending_ddl(&self, pending_ddl: Option<u32>) -> Option<u32> {
        std::mem::replace(&mut self.pending_ddl.lock(), pending_ddl)
    }
}

/// Reads files of a backup or of its steps. The inner error says that they are missing or damaged, which takes two such
/// answers, and a right one in between (R83).
pub(crate) async fn read_confirmed<T, F: Future<Output = Result<T, Rejection>>>(
    store: &BlobStore,
    backup: &Backup,
    read: impl Fn() -> F,
) -> Result<Result<T, Rejection>, Rejection> {
    match read().await {
        Err(rejection) if is_damage(&rejection) => {}
        other => return other.map(Ok),
    }

    store.check_gives_out(backup).await?;
    match read().await {
        Err(rejection) if is_damage(&rejection) => Ok(Err(rejection)),
        other => other.map(Ok),
    }
}
