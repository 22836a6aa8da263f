//! The answers of a call that captures or loads chunks.

use futures::future::BoxFuture;
use futures::stream::{BoxStream, StreamExt};
use meridian_proto::wire::image_report::News;
use meridian_proto::{ChunkId, Rejection, wire};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

/// Reports that wait for the caller.
const WAITING_MAX: usize = 256;
/// Chunks that a shard captures or loads at a time. Each has up to 16 MiB in memory.
pub(super) const CHUNKS_AT_ONCE: usize = 4;

#[derive(Clone)]
pub(super) struct ReportSender(mpsc::Sender<Result<wire::ImageReport, Status>>);

impl ReportSender {
    /// Runs the work until it ends or the caller is gone.
    pub fn of(
        work: impl FnOnce(Self) -> BoxFuture<'static, Result<(), Rejection>>,
    ) -> BoxStream<'static, Result<wire::ImageReport, Status>> {
        let (sender, receiver) = mpsc::channel(WAITING_MAX);
        let work = work(Self(sender.clone()));
        tokio::spawn(async move {
            tokio::select! {
                ended = work => if let Err(rejection) = ended {
                    drop(sender.send(Err(rejection.into())).await);
                },
                () = sender.closed() => {}
            }
        });
        ReceiverStream::new(receiver).boxed()
    }

    pub async fn tell(&self, chunk: ChunkId, news: News) {
        // Without a caller the work ends at once.
        drop(self.0.send(Ok(wire::ImageReport { chunk: chunk.0, news: Some(news) })).await);
    }

    pub async fn finish(&self, chunk: ChunkId, outcome: Result<News, Rejection>) {
        self.tell(chunk, outcome.unwrap_or_else(|rejection| News::Refusal(rejection.into()))).await;
    }
}
