//! An open store. Each request has a time limit, and each failure becomes an error for users, without credentials.

use std::error::Error;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures::TryStreamExt;
use meridian_proto::Rejection;
use meridian_proto::sqlstate::{DATA_CORRUPTED, DISK_FULL, IO_ERROR, OBJECT_NOT_IN_PREREQUISITE_STATE, UNDEFINED_FILE};
use object_store::path::Path;
use object_store::{GetOptions, ObjectMeta, ObjectStore, ObjectStoreExt, PutPayload};

use crate::counters::{RequestEvent, StorePurpose};
use crate::encryption::{FileKey, KeyRing};
use crate::shared_disk::{BusyProbe, SharedDisk};

/// Cheap to clone.
#[derive(Clone)]
pub struct BlobStore {
    pub(crate) objects: Arc<dyn ObjectStore>,
    pub(crate) url: Arc<str>,
    /// The root, if the store is a directory.
    pub(crate) directory: Option<PathBuf>,
    /// The directory's disk, if the node's log lies on it too.
    pub(crate) shared_disk: Option<Arc<SharedDisk>>,
    /// Strings that no message may contain. S3 repeats the key's id in some of its errors.
    pub(crate) secrets: Arc<[String]>,
    pub(crate) timeout: Duration,
    pub(crate) purpose: StorePurpose,
    pub(crate) keys: KeyRing,
}

impl BlobStore {
    /// A store on any backend, such as a faulty one of a test.
    #[must_use]
    pub fn on(objects: Arc<dyn ObjectStore>, url: &str, timeout: Duration) -> Self {
        Self {
            objects,
            url: url.into(),
            directory: None,
            shared_disk: None,
            secrets: Arc::default(),
            timeout,
            purpose: StorePurpose::Backup,
            keys: KeyRing::default(),
        }
    }

    /// Makes uploads give way to commits, if the store is a directory on the same disk as `own`.
    pub async fn beside(self, own: PathBuf, is_busy: BusyProbe) -> Self {
        let Some(root) = self.directory.clone() else { return self };
        let found = tokio::task::spawn_blocking(move || SharedDisk::of(&root, &own, is_busy));
        // A directory that hangs gives its error at the first request.
        let found = tokio::time::timeout(self.timeout, found).await;
        Self { shared_disk: found.ok().and_then(Result::ok).flatten().map(Arc::new), ..self }
    }

    #[must_use]
    pub fn url(&self) -> &str {
        &self.url
    }

    /// The key that new files are encrypted with; 0: none.
    #[must_use]
    pub fn key_id(&self) -> u64 {
        self.keys.current_id()
    }

    /// Rejects work for an access node that encrypts differently, before any row is written.
    pub fn check_key_id(&self, expected: u64) -> Result<(), Rejection> {
        let tell = |id: u64| if id == 0 { "no key".to_owned() } else { format!("key {id:016x}") };
        if self.key_id() == expected {
            return Ok(());
        }
        let message = format!("it encrypts with {}, and the access node with {}", tell(self.key_id()), tell(expected));
        Err(wrong_key(message, "Give every node the same backup.key_file.".to_owned()))
    }

    /// `None` for the key id 0, which stands for a file that is not encrypted.
    pub(crate) fn file_key(&self, path: &Path, key_id: u64, salt: &[u8]) -> Result<Option<FileKey>, Rejection> {
        let missing = || {
            let message = format!("{}/{path} is encrypted with key {key_id:016x}, which this node lacks", self.url);
            wrong_key(message, format!("Add the key to {}.key_file on every node.", self.purpose.name()))
        };
        (key_id != 0).then(|| self.keys.derive(key_id, salt, path.as_ref()).ok_or_else(missing)).transpose()
    }

    /// Runs one request. `verb` says what is done with the path.
    pub(crate) async fn request<T>(
        &self,
        verb: &str,
        path: &Path,
        request: impl Future<Output = object_store::Result<T>>,
    ) -> Result<T, Rejection> {
        let (sqlstate, reason) = match tokio::time::timeout(self.timeout, request).await {
            Ok(Ok(answer)) => return Ok(answer),
            Ok(Err(error)) => (sqlstate_of(&error), self.without_secrets(explain(&error))),
            Err(_) => (IO_ERROR, format!("no answer within {} s", self.timeout.as_secs_f32())),
        };
        if sqlstate != UNDEFINED_FILE {
            self.purpose.note(RequestEvent::Failure);
        }
        Err(failure(sqlstate, format!("could not {verb} {}/{path}: {reason}", self.url)))
    }

    /// Calls `each` for all objects below a path.
    pub(crate) async fn list(&self, below: &Path, mut each: impl FnMut(ObjectMeta)) -> Result<(), Rejection> {
        let mut listed = self.objects.list(Some(below));
        while let Some(object) = self.request("list", below, listed.try_next()).await? {
            each(object);
        }
        Ok(())
    }

    /// The size of a file. S3 gives no reason with the 404 of a HEAD, so a read confirms that the file is missing.
    pub(crate) async fn size_of(&self, path: &Path) -> Result<u64, Rejection> {
        match self.request("read", path, self.objects.head(path)).await {
            Err(rejection) if rejection.sqlstate() == UNDEFINED_FILE && self.directory.is_none() => {
                let options = GetOptions { range: Some((0..1).into()), ..GetOptions::default() };
                Ok(self.request("read", path, self.objects.get_opts(path, options)).await?.meta.size)
            }
            found => Ok(found?.size),
        }
    }

    /// Writes a file whose name says everything.
    pub(crate) async fn write_empty(&self, path: &Path) -> Result<(), Rejection> {
        self.request("write", path, self.objects.put(path, PutPayload::new())).await.map(drop)
    }

    /// The directory of a path, if the store is a directory that lacks it, as when a share is not mounted.
    pub(crate) async fn missing_directory(&self, path: &Path) -> Option<PathBuf> {
        let directory = self.directory.as_ref()?.join(path.as_ref());
        let path = directory.clone();
        let found = tokio::time::timeout(self.timeout, tokio::task::spawn_blocking(move || path.is_dir())).await;
        (!matches!(found, Ok(Ok(true)))).then_some(directory)
    }

    pub(crate) fn damage(&self, path: &Path, reason: &str) -> Rejection {
        failure(DATA_CORRUPTED, format!("{}/{path} is damaged: {reason}", self.url))
    }

    fn without_secrets(&self, text: String) -> String {
        self.secrets.iter().fold(text, |text, secret| text.replace(secret, "***"))
    }
}

/// A failure of the store says nothing about a node or a replica, so it is no rejection that nodes act on.
pub(crate) fn failure(sqlstate: &str, message: String) -> Rejection {
    Rejection::Statement { sqlstate: sqlstate.to_owned(), message }
}

fn wrong_key(message: String, hint: String) -> Rejection {
    Rejection::Catalog { sqlstate: OBJECT_NOT_IN_PREREQUISITE_STATE.to_owned(), message, hint: Some(hint) }
}

fn causes<'a>(error: &'a (dyn Error + 'static)) -> impl Iterator<Item = &'a (dyn Error + 'static)> {
    std::iter::successors(Some(error), |error| (*error).source())
}

fn sqlstate_of(error: &object_store::Error) -> &'static str {
    use std::io::ErrorKind::{QuotaExceeded, StorageFull};
    let mut kinds = causes(error).filter_map(|cause| cause.downcast_ref().map(std::io::Error::kind));
    match error {
        object_store::Error::NotFound { .. } => UNDEFINED_FILE,
        _ if kinds.any(|kind| matches!(kind, StorageFull | QuotaExceeded)) => DISK_FULL,
        _ => IO_ERROR,
    }
}

/// The error with its deepest cause, which an HTTP client leaves out of its own text.
pub(crate) fn explain(error: &(dyn Error + 'static)) -> String {
    if let Some(object_store::Error::NotFound { .. }) = error.downcast_ref() {
        return "it does not exist".to_owned();
    }
    let (text, cause) = (error.to_string(), causes(error).last().map_or_default(ToString::to_string));
    if text.contains(&cause) { text } else { format!("{text}: {cause}") }
}
