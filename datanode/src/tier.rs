//! The store of the tier, as the shards of this node use it (R40). Requests run on threads of their own, so that they
//! delay no heartbeat and no commit. Reads go through the `cache`.

mod cache;

use std::fmt;
use std::hash::{BuildHasher, RandomState};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock, OnceLock};
use std::time::{Duration, Instant, SystemTime};

use bytes::Bytes;
use futures::future::{LocalBoxFuture, join};
use futures::stream::LocalBoxStream;
use futures::{FutureExt, StreamExt, TryFutureExt, TryStreamExt, stream};
use meridian_cluster::Cluster;
use meridian_engine::{TierBackend, TieredSegment};
use meridian_proto::command::MetaCommand;
use meridian_proto::release::ClusterVersion;
use meridian_proto::sqlstate::{CANNOT_CONNECT_NOW, INSUFFICIENT_PRIVILEGE, IO_ERROR, UNDEFINED_FILE};
use meridian_proto::timeline::{CatalogTimeline, StoreTimelines, TIER_ANNOUNCEMENT, TimelinePoint};
use meridian_proto::{ChunkId, ClusterId, NodeId, Rejection, WIRE_VERSION, wire};
use meridian_store::{BlobStore, StoreLocation, TierObject};
use parking_lot::Mutex;
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::sync::OnceCell;
use tokio::task::JoinError;

use self::cache::{BLOCK_BYTES, BlockCache, BlockFetch, BlockSource};
use crate::disk_figures::disk_figures;

const CACHE_DIRECTORY: &str = "tier-cache";
/// An empty file: the node has seen its cluster's tier in a directory.
const SEEN_FILE: &str = "tier-seen";
/// Part of the disk that the cache takes by default.
const CACHE_PART: u64 = 20;
/// Time after a failed request for which others fail at once. Scans would otherwise queue for their own timeouts.
const OUTAGE: Duration = Duration::from_secs(1);
/// Blocks that are read at a time when an object is read back.
const READ_BACK_BLOCKS: usize = 16;
/// Objects that wait for the scrub after a failed read. Its next pass finds any others.
const SUSPECTS_MAX: usize = 256;
/// Longest wait for another node, which asks its own store.
const FIND_WAIT: Duration = Duration::from_secs(120);
/// Longest wait for the meta group. It is longer than an election.
pub const META_WAIT: Duration = Duration::from_secs(10);

static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| {
    let runtime = Builder::new_multi_thread().thread_name("tier").enable_all().build();
    runtime.expect("a node that has started its shards can start threads")
});

#[derive(Clone, Debug)]
pub struct TierOptions {
    pub location: StoreLocation,
    /// Size of the cache; `None`: a part of the disk.
    pub cache_bytes_max: Option<u64>,
    /// Least time for which an object stays after the last replica has stopped naming it.
    pub grace: Duration,
    /// Bytes a second that the scrub reads; 0: it only checks sizes.
    pub scrub_rate: u64,
}

/// Cheap to clone.
#[derive(Clone)]
pub struct CachedTier(Arc<TierState>);

/// The tier without its cache, which would hide damage from the scrub and lose the blocks of queries to it.
#[derive(Debug)]
struct UncachedTier(CachedTier);

struct TierState {
    cluster: ClusterId,
    options: TierOptions,
    store: OnceCell<BlobStore>,
    cache: BlockCache,
    seen: PathBuf,
    /// The way to the catalog and its runtime, from the moment at which the node has joined its cluster.
    attached: OnceLock<(Cluster, Handle)>,
    /// The outcome of the last [`CachedTier::check_mounted`].
    is_mounted: AtomicBool,
    /// The last failure that was not one object's, and its time.
    outage: Mutex<Option<(Instant, Rejection)>>,
    /// The objects in which a read has met damage.
    suspects: Mutex<Vec<TieredSegment>>,
}

impl CachedTier {
    /// Touches neither the store nor the directory: a node must start while its store is down.
    pub fn new(options: TierOptions, cluster: ClusterId, directory: &Path) -> Self {
        let by_disk = || disk_figures(directory).unwrap_or_default().bytes() / CACHE_PART;
        let cache = BlockCache::new(directory.join(CACHE_DIRECTORY), options.cache_bytes_max.unwrap_or_else(by_disk));
        let seen = directory.join(SEEN_FILE);
        Self(Arc::new(TierState {
            cluster,
            options,
            store: OnceCell::new(),
            cache,
            seen,
            attached: OnceLock::new(),
            is_mounted: AtomicBool::new(false),
            outage: Mutex::default(),
            suspects: Mutex::default(),
        }))
    }

    /// Gives the tier the node's catalog, without which it can only be read.
    pub fn attach(&self, cluster: Cluster) {
        self.0.attached.get_or_init(|| (cluster, Handle::current()));
    }

    pub fn is_mounted(&self) -> bool {
        self.0.is_mounted.load(Ordering::Relaxed)
    }

    pub fn grace(&self) -> Duration {
        self.0.options.grace
    }

    pub fn scrub_rate(&self) -> u64 {
        self.0.options.scrub_rate
    }

    pub fn uncached(&self) -> Arc<dyn TierBackend> {
        Arc::new(UncachedTier(self.clone()))
    }

    pub fn take_suspects(&self) -> Vec<TieredSegment> {
        std::mem::take(&mut *self.0.suspects.lock())
    }

    pub async fn clear_cache(&self) {
        let shared = Arc::clone(&self.0);
        drop(RUNTIME.spawn_blocking(move || shared.cache.clear()).await);
    }

    /// Fails with 57P03 while a directory's share is not mounted.
    pub async fn check_mounted(&self) -> Result<(), Rejection> {
        let (cluster, seen) = (self.0.cluster, self.0.seen.clone());
        let is_new = self.attached()?.0.catalog.current().setting(TIER_ANNOUNCEMENT).is_none();
        let checked = self.run(move |store| async move { store.check_mounted(cluster, seen, is_new).await }).await;
        self.0.is_mounted.store(checked.is_ok(), Ordering::Relaxed);
        checked
    }

    /// Announces a point of the cluster's timeline that no copy made before this call has (R44).
    pub async fn announce(&self) -> Result<TimelinePoint, Rejection> {
        self.check_mounted().await?;
        let ((cluster, runtime), id) = (self.attached()?, self.0.cluster);
        tracing::debug!("advancing the timeline for an announcement");
        let advanced = runtime.spawn(advance_timeline(cluster, self.random())).await.map_err(lost)?;
        let timeline = advanced.map_err(|rejection| unavailable(&rejection))?;
        // The share may have gone during an election, and an upload would create the tier in its mount point.
        self.check_mounted().await?;
        self.run(move |store| async move { store.announce(id, &timeline).await.map(|()| timeline.tip()) }).await
    }

    /// The timelines that use the tier.
    pub async fn timelines(&self) -> Result<StoreTimelines, Rejection> {
        let ((cluster, runtime), id) = (self.attached()?, self.0.cluster);
        let view = async move { cluster.confirmed_view(tokio::time::Instant::now() + META_WAIT).await };
        let confirmed = async move { Ok(runtime.spawn(view).await.map_err(lost)??.timeline()) };
        self.run(move |store| async move { store.timelines(id, confirmed).await }).await
    }

    fn attached(&self) -> Result<(Cluster, Handle), Rejection> {
        self.0.attached.get().cloned().ok_or_else(|| unavailable(&"the node is starting"))
    }

    /// Checks that the store has the object.
    pub async fn find(&self, object: TieredSegment) -> Result<(), Rejection> {
        let name = self.name_of(object);
        self.run(move |store| async move { store.check_tiered(name, object.bytes).await }).await
    }

    /// Starts work with the store, which runs to its end.
    pub fn run<T, W, F>(&self, work: W) -> impl Future<Output = Result<T, Rejection>> + use<T, W, F>
    where
        T: Send + 'static,
        W: FnOnce(BlobStore) -> F + Send + 'static,
        F: Future<Output = Result<T, Rejection>> + Send,
    {
        let shared = Arc::clone(&self.0);
        RUNTIME.spawn(async move { shared.with_store(work).await }).map(|ended| ended.map_err(lost)?)
    }

    fn name_of(&self, TieredSegment { chunk, segment, .. }: TieredSegment) -> TierObject {
        TierObject { cluster: self.0.cluster, chunk, segment }
    }

    fn request(&self, object: TieredSegment, number: u64) -> impl Future<Output = Result<Bytes, Rejection>> + use<> {
        let (name, range) = (self.name_of(object), number * BLOCK_BYTES..object.bytes.min((number + 1) * BLOCK_BYTES));
        self.run(move |store| async move { store.read_tiered(name, object.bytes, range).await })
    }

    /// Starts a request whose block is cached, whether or not anybody waits for it.
    fn fetch(&self, object: TieredSegment, number: u64) -> BlockFetch {
        let (shared, request) = (Arc::clone(&self.0), self.request(object, number));
        let fetched = RUNTIME.spawn(async move {
            let block = request.await;
            let finish = move || {
                shared.cache.finish((object.chunk, object.segment, number), block.as_deref().ok());
                block
            };
            tokio::task::spawn_blocking(finish).await.map_err(lost)?
        });
        fetched.map(|ended| ended.map_err(lost)?).boxed().shared()
    }

    /// A range within one block.
    async fn read_block(
        &self,
        object: TieredSegment,
        number: u64,
        block: BlockSource,
        range: Range<u64>,
    ) -> Result<Vec<u8>, Rejection> {
        let (start, length) = (range.start % BLOCK_BYTES, (range.end - range.start) as usize);
        let whole = match block {
            BlockSource::Requested(fetch) => fetch.await?,
            BlockSource::Stored(file) => {
                let shared = Arc::clone(&self.0);
                match RUNTIME.spawn_blocking(move || shared.cache.read(file, start, length)).await.map_err(lost)? {
                    Some(bytes) => return Ok(bytes),
                    None => self.fetch(object, number).await?,
                }
            }
        };
        Ok(whole[start as usize..][..length].to_vec())
    }
}

impl TierBackend for CachedTier {
    fn random(&self) -> u64 {
        RandomState::new().hash_one(SystemTime::now())
    }

    fn write<'a>(
        &'a self,
        object: TieredSegment,
        mut parts: LocalBoxStream<'a, Result<Bytes, Rejection>>,
    ) -> LocalBoxFuture<'a, Result<(), Rejection>> {
        let name = self.name_of(object);
        // `None` ends the object. An upload that loses its sender before is given up.
        let (sender, received) = flume::bounded::<Option<Bytes>>(1);
        let upload = self.announce().and_then(move |origin| {
            self.run(move |store| async move {
                let mut upload = store.upload_tiered(name, origin).await?;
                while let Some(part) = received.recv_async().await.map_err(|_| Rejection::Canceled)? {
                    upload.write(part).await?;
                }
                upload.finish().await.map(drop)
            })
        });
        let send = async move {
            loop {
                let part = parts.try_next().await?;
                let is_last = part.is_none();
                // An upload that takes no more parts has the reason.
                if sender.send_async(part).await.is_err() || is_last {
                    return Ok::<_, Rejection>(());
                }
            }
        };
        join(send, upload).map(|(sent, uploaded)| sent.and(uploaded)).boxed_local()
    }

    fn checksum(&self, object: TieredSegment) -> LocalBoxFuture<'_, Result<u32, Rejection>> {
        let blocks = stream::iter(0..block_count(object)).map(move |number| self.request(object, number));
        let add = |checksum, block: Bytes| std::future::ready(Ok(crc32c::crc32c_append(checksum, &block)));
        blocks.buffered(READ_BACK_BLOCKS).try_fold(0, add).boxed_local()
    }

    fn read(&self, object: TieredSegment, range: Range<u64>) -> LocalBoxFuture<'_, Result<Vec<u8>, Rejection>> {
        let read = async move {
            let numbers = range.start / BLOCK_BYTES..range.end.div_ceil(BLOCK_BYTES);
            let find = |number| (number, self.0.cache.find(object, number, |number| self.fetch(object, number)));
            let mut bytes = Vec::new();
            for (number, block) in numbers.map(find).collect::<Vec<_>>() {
                let part = range.start.max(number * BLOCK_BYTES)..range.end.min((number + 1) * BLOCK_BYTES);
                let part = self.read_block(object, number, block, part).await?;
                if bytes.is_empty() { bytes = part } else { bytes.extend_from_slice(&part) }
            }
            Ok(bytes)
        };
        read.boxed_local()
    }

    fn prefetch(&self, object: TieredSegment) {
        let ends = [0, block_count(object).saturating_sub(1)];
        self.0.cache.prefetch(object, ends.into_iter(), |number| self.fetch(object, number));
    }

    fn forget(&self, object: TieredSegment) {
        let mut suspects = self.0.suspects.lock();
        if suspects.len() < SUSPECTS_MAX && !suspects.contains(&object) {
            suspects.push(object);
        }
        let (files, shared) = (self.0.cache.forget(object, 0..block_count(object)), Arc::clone(&self.0));
        RUNTIME.spawn_blocking(move || shared.cache.delete(&files));
    }
}

impl TierBackend for UncachedTier {
    fn random(&self) -> u64 {
        self.0.random()
    }

    fn write<'a>(
        &'a self,
        object: TieredSegment,
        parts: LocalBoxStream<'a, Result<Bytes, Rejection>>,
    ) -> LocalBoxFuture<'a, Result<(), Rejection>> {
        self.0.write(object, parts)
    }

    fn checksum(&self, object: TieredSegment) -> LocalBoxFuture<'_, Result<u32, Rejection>> {
        self.0.checksum(object)
    }

    fn read(&self, object: TieredSegment, range: Range<u64>) -> LocalBoxFuture<'_, Result<Vec<u8>, Rejection>> {
        let (name, end) = (self.0.name_of(object), range.end);
        let read = move |start: u64| {
            let block = start..end.min(start + BLOCK_BYTES);
            self.0.run(move |store| async move { store.read_tiered(name, object.bytes, block).await.map(Vec::from) })
        };
        stream::iter(range.step_by(BLOCK_BYTES as usize)).then(read).try_concat().boxed_local()
    }

    fn prefetch(&self, _: TieredSegment) {}

    fn forget(&self, _: TieredSegment) {}
}

impl TierState {
    async fn with_store<T, F>(&self, work: impl FnOnce(BlobStore) -> F) -> Result<T, Rejection>
    where
        F: Future<Output = Result<T, Rejection>>,
    {
        let outage = || self.outage.lock();
        let known = outage().clone();
        if let Some((_, rejection)) = known.filter(|(since, _)| since.elapsed() < OUTAGE) {
            return Err(rejection);
        }
        let (started, done) = (
            Instant::now(),
            match self.store.get_or_try_init(|| self.options.location.open()).await {
                Ok(store) => work(store.clone()).await,
                Err(rejection) => Err(rejection),
            },
        );
        match done {
            Err(rejection) if [IO_ERROR, UNDEFINED_FILE].contains(&rejection.sqlstate()) => {
                let rejection = unavailable(&rejection);
                // A store that refuses at once makes nobody wait, and is asked again.
                *outage() = (started.elapsed() >= OUTAGE).then(|| (Instant::now(), rejection.clone()));
                Err(rejection)
            }
            done => done,
        }
    }
}

impl fmt::Debug for CachedTier {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.options.fmt(out)
    }
}

/// Fails unless a data node finds these objects of a chunk in its tier.
pub async fn find_on(
    cluster: &Cluster,
    node: NodeId,
    chunk: ChunkId,
    objects: &[TieredSegment],
) -> Result<(), Rejection> {
    let objects = objects.iter().map(|object| (object.segment.0, object.bytes)).collect();
    let request = wire::FindObjectsRequest { wire_version: WIRE_VERSION, chunk: chunk.0, objects };
    cluster.find_objects(node, request, tokio::time::Instant::now() + FIND_WAIT).await.map_err(|error| error.rejection)
}

/// Changes the catalog. Rounds alone do not, so a snapshot of a running cluster would still have the newest point.
async fn advance_timeline(cluster: Cluster, random: u64) -> Result<CatalogTimeline, Rejection> {
    let deadline = tokio::time::Instant::now() + META_WAIT;
    let command = MetaCommand::SetSetting { name: TIER_ANNOUNCEMENT.to_owned(), value: Some(random.to_string()) };
    let is_upgrading = cluster.catalog.current().cluster_version() < ClusterVersion::SECOND;
    let view = match cluster.meta.propose(command, deadline).await {
        // A leader of 0.2.0 takes no setting from the certificate of a data node.
        Err(rejection) if is_upgrading && rejection.sqlstate() == INSUFFICIENT_PRIVILEGE => {
            cluster.confirmed_view(deadline).await?
        }
        proposed => cluster.catalog.wait_for(proposed?.1, deadline).await?,
    };
    Ok(view.timeline())
}

fn unavailable(reason: &dyn fmt::Display) -> Rejection {
    let message = format!("the tier is not available: {reason}");
    Rejection::Statement { sqlstate: CANNOT_CONNECT_NOW.to_owned(), message }
}

fn block_count(object: TieredSegment) -> u64 {
    object.bytes.div_ceil(BLOCK_BYTES)
}

fn lost(error: JoinError) -> Rejection {
    Rejection::Statement {
        sqlstate: CANNOT_CONNECT_NOW.to_owned(),
        message: format!("a request to the tier ended: {error}"),
    }
}
