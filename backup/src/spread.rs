//! Has the primaries of many chunks capture or load them, all nodes at once. A chunk whose primary fails is given to
//! the next one, and a chunk that the store fails is tried once more.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures::stream::{self, BoxStream, StreamExt};
use meridian_cluster::channel::MESSAGE_BYTES_MAX;
use meridian_cluster::data::is_dead;
use meridian_cluster::{CatalogView, Cluster};
use meridian_proto::catalog::Chunk;
use meridian_proto::sqlstate::{DATA_CORRUPTED, IO_ERROR, UNDEFINED_FILE};
use meridian_proto::transfer::{TransferProgress, TransferStep};
use meridian_proto::wire::image_report::News;
use meridian_proto::wire::images_client::ImagesClient;
use meridian_proto::{ChunkId, NodeId, Rejection, wire};
use tokio::time::{Instant, MissedTickBehavior};

use crate::lease::TransferLease;

/// Chunks in one request: with ten segments each, 10,000 earlier chunk backups are 8 MB.
const REQUEST_CHUNKS_MAX: usize = 10_000;
/// Time for which chunks are tried again while none is finished. A failover or a restart takes less.
const PATIENCE: Duration = Duration::from_secs(15);
const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// Pause between two reports of the progress. Each is a change of the catalog, which every data node syncs.
const REPORT_EVERY: Duration = Duration::from_secs(1);
const FIRST_REPORT: Duration = Duration::from_millis(150);
/// Longest time for which a backup keeps dropped chunks, whose space an operator may be waiting for.
const KEEP_DROPPED_MAX: Duration = Duration::from_secs(600);

pub(crate) enum ChunkWorkRequest {
    Capture(wire::CaptureRequest),
    Load(wire::LoadRequest),
}

/// The work on a set of chunks.
#[async_trait]
pub(crate) trait ChunkWork: Send {
    fn request(&self, view: &CatalogView, chunks: &[Arc<Chunk>]) -> ChunkWorkRequest;

    fn note_chunk_backup(&mut self, chunk_backup: wire::ChunkImage);

    /// The rows of a chunk in a user's words, for an error.
    fn describe(&self, _: ChunkId) -> Option<String> {
        None
    }

    /// Whether the work goes on without a chunk for which the store has failed.
    async fn try_skip(&mut self, _: ChunkId) -> Result<bool, Rejection> {
        Ok(false)
    }

    /// Is called before each report of the progress.
    async fn save_progress(&mut self) -> Result<(), Rejection> {
        Ok(())
    }
}

pub(crate) struct ChunkDispatcher<'a> {
    cluster: &'a Cluster,
    lease: &'a TransferLease,
    left: BTreeSet<ChunkId>,
    progress: TransferProgress,
    reported: TransferProgress,
    /// The moment at which the catalog may forget dropped chunks again.
    keeps_until: Option<Instant>,
    /// The last failure that another try may mend.
    trouble: Option<Rejection>,
    /// The chunk of that failure, unless a whole node has failed.
    troubled: Option<ChunkId>,
    /// The reason why a chunk can never be captured at this cut.
    outdated: Option<Rejection>,
    /// The chunks for which the store has failed once.
    retried: BTreeSet<ChunkId>,
    /// The first failure of the store since a chunk was finished, with the number of chunks that were left then.
    store_failure: Option<(Instant, usize)>,
}

impl<'a> ChunkDispatcher<'a> {
    pub fn of_captures(cluster: &'a Cluster, lease: &'a TransferLease, chunks: BTreeSet<ChunkId>) -> Self {
        Self { keeps_until: Some(Instant::now() + KEEP_DROPPED_MAX), ..Self::of_loads(cluster, lease, chunks, 0) }
    }

    pub fn of_loads(cluster: &'a Cluster, lease: &'a TransferLease, left: BTreeSet<ChunkId>, bytes: u64) -> Self {
        let progress = TransferProgress { chunks: left.len() as u64, bytes, ..TransferProgress::default() };
        let reported = TransferProgress::default();
        Self {
            cluster,
            lease,
            left,
            progress,
            reported,
            keeps_until: None,
            trouble: None,
            troubled: None,
            outdated: None,
            retried: BTreeSet::new(),
            store_failure: None,
        }
    }

    /// # Errors
    /// `Conflict` if a chunk has changed in a way that needs a new cut. The other chunks are finished first.
    pub async fn run(mut self, work: &mut impl ChunkWork) -> Result<(), Rejection> {
        let mut failing_since = None;
        while !self.left.is_empty() {
            let before = self.left.len();
            self.round(work).await?;
            failing_since = failing_since.filter(|_| self.left.len() == before).or(Some(Instant::now()));
            let Some(trouble) = self.trouble.take().filter(|_| !self.left.is_empty()) else { continue };
            if failing_since.is_some_and(|since| since.elapsed() > PATIENCE) {
                return Err(at_rows(
                    trouble,
                    self.troubled.or(self.left.first().copied()).and_then(|chunk| work.describe(chunk)),
                ));
            }

            // A round with only a dead node ends before its first report.
            self.report().await?;
            tokio::time::sleep(RETRY_PAUSE).await;
        }
        self.outdated.map_or(Ok(()), Err)
    }

    async fn round(&mut self, work: &mut impl ChunkWork) -> Result<(), Rejection> {
        let view = self.cluster.catalog.current();
        let mut calls = Vec::new();
        for (node, chunks) in self.by_primary(&view) {
            for chunks in chunks.chunks(REQUEST_CHUNKS_MAX) {
                calls.push(call(self.cluster, node, work.request(&view, chunks)).map(move |report| (node, report)));
            }
        }
        let mut reports = stream::select_all(calls);
        let mut ticks = tokio::time::interval_at(Instant::now() + FIRST_REPORT, REPORT_EVERY);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        self.trouble = Some(Rejection::Unavailable("a data node gave no answer for a chunk".to_owned()));
        loop {
            tokio::select! {
                report = reports.next() => match report {
                    Some((node, Ok(report))) => self.note(node, report, work).await?,
                    Some((node, Err(rejection))) => self.note_rejection(node, None, rejection)?,
                    None => return Ok(()),
                },
                _ = ticks.tick() => {
                    work.save_progress().await?;
                    self.report().await?;
                }
            }
        }
    }

    fn by_primary(&mut self, view: &CatalogView) -> BTreeMap<NodeId, Vec<Arc<Chunk>>> {
        let mut nodes: BTreeMap<NodeId, Vec<Arc<Chunk>>> = BTreeMap::new();
        self.left.retain(|id| {
            let chunk = view.chunk(*id).or_else(|| view.dropping(*id));
            match chunk {
                Some(chunk) => nodes.entry(chunk.primary).or_default().push(Arc::clone(chunk)),
                None => self.outdated = Some(Rejection::Conflict(format!("chunk {id} was dropped"))),
            }
            chunk.is_some()
        });
        nodes
    }

    async fn note(
        &mut self,
        node: NodeId,
        report: wire::ImageReport,
        work: &mut impl ChunkWork,
    ) -> Result<(), Rejection> {
        let chunk = ChunkId(report.chunk);
        match report.news.ok_or_else(|| Rejection::Protocol("a data node sent an empty progress report".to_owned()))? {
            News::BytesDue(bytes) => self.progress.bytes += bytes,
            News::BytesDone(bytes) => {
                self.progress.bytes_done = self.progress.bytes.min(self.progress.bytes_done + bytes)
            }
            News::Captured(chunk_backup) => {
                work.note_chunk_backup(chunk_backup);
                self.progress.chunks_done += u64::from(self.left.remove(&chunk));
            }
            News::Loaded(_) => self.progress.chunks_done += u64::from(self.left.remove(&chunk)),
            News::Refusal(rejection) => match Rejection::try_from(rejection)? {
                Rejection::Snapshot { reason, .. } => {
                    self.left.remove(&chunk);
                    self.outdated = Some(Rejection::Conflict(format!("chunk {chunk} has changed: {reason}")));
                }
                rejection if is_of_store(&rejection) && work.try_skip(chunk).await? => {
                    self.progress.chunks_done += u64::from(self.left.remove(&chunk));
                }
                rejection if is_of_store(&rejection) && self.may_retry(chunk) => {
                    (self.trouble, self.troubled) = (Some(rejection), Some(chunk));
                }
                rejection => self
                    .note_rejection(node, Some(chunk), rejection)
                    .map_err(|fatal| at_rows(fatal, work.describe(chunk)))?,
            },
        }
        Ok(())
    }

    /// Each request has had its own repetitions. So a store that goes on failing all chunks is down.
    fn may_retry(&mut self, chunk: ChunkId) -> bool {
        self.store_failure.take_if(|(_, left)| *left != self.left.len());
        let (since, _) = self.store_failure.get_or_insert((Instant::now(), self.left.len()));
        since.elapsed() < PATIENCE && self.retried.insert(chunk)
    }

    fn note_rejection(&mut self, node: NodeId, chunk: Option<ChunkId>, rejection: Rejection) -> Result<(), Rejection> {
        self.troubled = chunk;
        let name = self.cluster.catalog.current().node(node).map_or_else(|| node.to_string(), |node| node.name.clone());
        let at_node = |text: &str| format!("data node {name}: {text}");
        self.trouble = Some(match rejection {
            Rejection::Statement { sqlstate, message } => {
                return Err(Rejection::Statement { sqlstate, message: at_node(&message) });
            }
            Rejection::Catalog { sqlstate, message, hint } => {
                return Err(Rejection::Catalog { sqlstate, message: at_node(&message), hint });
            }
            Rejection::Protocol(text) => return Err(Rejection::Protocol(at_node(&text))),
            Rejection::DiskFull(text) => return Err(Rejection::DiskFull(at_node(&text))),
            // The node looks for a sound replica meanwhile.
            Rejection::Corruption(text) => Rejection::Corruption(at_node(&text)),
            Rejection::Unavailable(text) | Rejection::NodeDown(text) => Rejection::Unavailable(at_node(&text)),
            rejection => Rejection::Unavailable(at_node(&rejection.to_string())),
        });
        Ok(())
    }

    async fn report(&mut self) -> Result<(), Rejection> {
        if self.keeps_until.take_if(|until| *until <= Instant::now()).is_some() {
            self.lease.step(TransferStep::KeepDropped(false)).await?;
        }
        if std::mem::replace(&mut self.reported, self.progress) != self.progress {
            self.lease.step(TransferStep::Report(self.progress)).await?;
        }
        Ok(())
    }
}

fn is_of_store(rejection: &Rejection) -> bool {
    matches!(rejection, Rejection::Statement { .. })
        && [IO_ERROR, UNDEFINED_FILE, DATA_CORRUPTED].contains(&rejection.sqlstate())
}

fn at_rows(mut rejection: Rejection, rows: Option<String>) -> Rejection {
    if let Some(rows) = rows
        && let Rejection::Statement { message, .. } | Rejection::Unavailable(message) | Rejection::Corruption(message) =
            &mut rejection
    {
        *message = format!("{message}; this concerns {rows}");
    }
    rejection
}

/// The reports of one node. They end with an error when the node fails, since a hung one closes no connection.
fn call(
    cluster: &Cluster,
    node: NodeId,
    request: ChunkWorkRequest,
) -> BoxStream<'static, Result<wire::ImageReport, Rejection>> {
    let (channel, mut views) = (
        cluster.address_of(node).map(|address| cluster.channels.node_channel(node, &address)),
        cluster.catalog.subscribe(),
    );
    let reports = stream::once(async move {
        let mut client = ImagesClient::new(channel?).max_decoding_message_size(MESSAGE_BYTES_MAX);
        let answer = match request {
            ChunkWorkRequest::Capture(request) => client.capture(request).await,
            ChunkWorkRequest::Load(request) => client.load(request).await,
        };
        Ok::<_, Rejection>(
            answer.map_err(Rejection::from_status)?.into_inner().map(|report| report.map_err(Rejection::from_status)),
        )
    });
    let has_died = Box::pin(async move { drop(views.wait_for(|view| is_dead(view, node)).await) });
    let reports = futures::TryStreamExt::try_flatten(reports).boxed().take_until(has_died);
    let next = stream::unfold(Some(reports), |reports| async move {
        let mut reports = reports?;
        match reports.next().await {
            Some(Ok(report)) => Some((Ok(report), Some(reports))),
            Some(Err(rejection)) => Some((Err(rejection), None)),
            None => reports.take_result().map(|()| (Err(Rejection::NodeDown("it is down".to_owned())), None)),
        }
    });
    next.boxed()
}
