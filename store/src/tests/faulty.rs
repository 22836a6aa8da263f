//! A backend in memory that fails and lies by a seed. Its caller can be paused before each request.

use std::collections::HashSet;
use std::fmt;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures::future::poll_fn;
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use object_store::memory::InMemory;
use object_store::path::Path;
use object_store::{
    CopyOptions, Error, GetOptions, GetResult, GetResultPayload, ListResult, MultipartUpload, ObjectMeta, ObjectStore,
    ObjectStoreExt, PutMultipartOptions, PutOptions, PutPayload, PutResult, Result,
};
use parking_lot::{Mutex, MutexGuard};

use crate::BlobStore;

/// The time limit of a request, which no pause reaches.
pub const TIMEOUT: Duration = Duration::from_secs(3600);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InjectedStoreFault {
    /// A request is carried out, and fails.
    LostAnswer,
    /// A write or a deletion is not carried out, and fails.
    Full,
    /// A write is acknowledged, and not carried out.
    LostWrite,
    WrongBytes,
    /// A listing lacks the objects of one backup.
    HiddenObjects,
    /// A listing lacks one descriptor.
    HiddenDescriptor,
    /// A read is told that its file does not exist.
    DeniedFile,
}

#[derive(Clone, Debug, Default)]
pub struct FaultyBackend {
    pub memory: Arc<InMemory>,
    state: Arc<Mutex<FaultyBackendState>>,
    /// If set, the files whose reads have failed. They count as gone from then on, which makes a collector go on.
    pub hidden_files: Option<Arc<Mutex<HashSet<Path>>>>,
}

#[derive(Debug, Default)]
pub struct FaultyBackendState {
    pub seed: u64,
    pub faults: Vec<InjectedStoreFault>,
    /// Each fault strikes one in so many of the requests that it can strike.
    pub rarity: u64,
    /// Whether a caller has come to a pause since this was reset.
    pub has_paused: bool,
    /// Whether a descriptor was written or anything was deleted since this was reset.
    pub has_changed: bool,
}

impl FaultyBackend {
    pub fn store(&self) -> BlobStore {
        BlobStore::on(Arc::new(self.clone()), "faulty://", TIMEOUT)
    }

    /// The same objects without faults and pauses.
    pub fn sound_store(&self) -> BlobStore {
        BlobStore::on(Arc::clone(&self.memory) as Arc<dyn ObjectStore>, "sound://", TIMEOUT)
    }

    pub fn state(&self) -> MutexGuard<'_, FaultyBackendState> {
        self.state.lock()
    }

    pub fn set_faults(&self, faults: &[InjectedStoreFault], rarity: u64) {
        let mut state = self.state();
        (state.faults, state.rarity) = (faults.to_vec(), rarity);
    }

    /// A linear congruential generator, with Knuth's constants of MMIX.
    pub fn random(&self, below: u64) -> u64 {
        let mut state = self.state();
        state.seed = state.seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (state.seed >> 33) % below
    }

    /// Yields once, so that a scheduler can run another caller.
    pub async fn pause(&self) {
        let mut is_over = false;
        poll_fn(|context| {
            if std::mem::replace(&mut is_over, true) {
                return Poll::Ready(());
            }
            self.state().has_paused = true;
            context.waker().wake_by_ref();
            Poll::Pending
        })
        .await;
    }

    fn strikes(&self, fault: InjectedStoreFault) -> bool {
        let (is_possible, rarity) = {
            let state = self.state();
            (state.faults.contains(&fault), state.rarity)
        };
        is_possible && self.random(rarity) == 0
    }

    fn fail_by(&self, fault: InjectedStoreFault) -> Result<()> {
        let source = match fault {
            _ if !self.strikes(fault) => return Ok(()),
            InjectedStoreFault::Full => std::io::Error::from(std::io::ErrorKind::StorageFull),
            _ => std::io::Error::other("the key AKIATEST with the secret hunter2 got no answer"),
        };
        Err(Error::Generic { store: "faulty", source: Box::new(source) })
    }

    fn hides(&self, path: &Path) -> bool {
        self.hidden_files.as_ref().is_some_and(|hidden| hidden.lock().contains(path))
    }

    async fn delete_all(self, locations: BoxStream<'static, Result<Path>>) -> Result<Vec<Path>> {
        let paths: Vec<Path> = locations.try_collect().await?;
        self.pause().await;
        self.fail_by(InjectedStoreFault::Full)?;
        for path in &paths {
            self.memory.delete(path).await?;
        }
        self.state().has_changed = true;
        self.fail_by(InjectedStoreFault::LostAnswer).map(|()| paths)
    }

    /// Objects are hidden by their backup's number, since their names are random and a seed must repeat itself.
    async fn list_all(self, prefix: Option<Path>) -> Result<Vec<ObjectMeta>> {
        self.pause().await;
        self.fail_by(InjectedStoreFault::LostAnswer)?;
        let mut all: Vec<ObjectMeta> = self.memory.list(prefix.as_ref()).try_collect().await?;
        all.retain(|file| !self.hides(&file.location));
        let has_descriptors = all.first().is_some_and(|first| is_descriptor(&first.location));
        let fault =
            if has_descriptors { InjectedStoreFault::HiddenDescriptor } else { InjectedStoreFault::HiddenObjects };
        if !all.is_empty() && self.strikes(fault) {
            let number = |object: &ObjectMeta| object.location.as_ref().split('/').nth(2).map(str::to_owned);
            let hidden = number(&all[self.random(all.len() as u64) as usize]);
            all.retain(|path| number(path) != hidden);
        }
        Ok(all)
    }
}

#[async_trait]
impl ObjectStore for FaultyBackend {
    async fn put_opts(&self, location: &Path, payload: PutPayload, options: PutOptions) -> Result<PutResult> {
        self.pause().await;
        self.fail_by(InjectedStoreFault::Full)?;
        let target = if self.strikes(InjectedStoreFault::LostWrite) {
            Arc::new(InMemory::new())
        } else {
            Arc::clone(&self.memory)
        };
        let written = target.put_opts(location, payload, options).await?;
        self.state().has_changed |= is_descriptor(location);
        self.fail_by(InjectedStoreFault::LostAnswer).map(|()| written)
    }

    async fn put_multipart_opts(
        &self,
        location: &Path,
        options: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        self.memory.put_multipart_opts(location, options).await
    }

    async fn get_opts(&self, location: &Path, options: GetOptions) -> Result<GetResult> {
        self.pause().await;
        match (self.fail_by(InjectedStoreFault::LostAnswer), &self.hidden_files) {
            (Err(_), Some(hidden)) => drop(hidden.lock().insert(location.clone())),
            (answered, _) => answered?,
        }
        if self.hides(location) || self.strikes(InjectedStoreFault::DeniedFile) {
            return Err(Error::NotFound { path: location.to_string(), source: "denied".into() });
        }
        let mut got = self.memory.get_opts(location, options).await?;
        if self.strikes(InjectedStoreFault::WrongBytes) {
            let wrong = Bytes::from(vec![0xa5; (got.range.end - got.range.start) as usize]);
            got.payload = GetResultPayload::Stream(stream::iter([Ok(wrong)]).boxed());
        }
        Ok(got)
    }

    fn delete_stream(&self, locations: BoxStream<'static, Result<Path>>) -> BoxStream<'static, Result<Path>> {
        one_by_one(self.clone().delete_all(locations))
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        one_by_one(self.clone().list_all(prefix.cloned()))
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        self.memory.list_with_delimiter(prefix).await
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        self.memory.copy_opts(from, to, options).await
    }
}

impl fmt::Display for FaultyBackend {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("faulty")
    }
}

fn is_descriptor(path: &Path) -> bool {
    path.as_ref().split('/').nth(1) == Some("backups")
}

fn one_by_one<T: Send + 'static>(
    all: impl Future<Output = Result<Vec<T>>> + Send + 'static,
) -> BoxStream<'static, Result<T>> {
    stream::once(all).map_ok(|all| stream::iter(all).map(Ok::<T, Error>)).try_flatten().boxed()
}
