//! The scans of one call on several shards. Each sends only as many rows as its reader has allowed, so an unread scan
//! holds up no other.

use std::collections::HashMap;
use std::panic::AssertUnwindSafe;

use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{FutureExt, TryStreamExt};
use meridian_proto::wire::shard_scan_message::Body;
use meridian_proto::{Rejection, wire};
use tokio::sync::{mpsc, watch};
use tokio::task::{AbortHandle, JoinSet};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

/// Messages that wait for the connection. The windows of their scans bound their size.
const QUEUED_MESSAGES_MAX: usize = 16;

pub type ScanResponses = BoxStream<'static, Result<wire::ScanResponse, Status>>;
pub type ShardMessages = ReceiverStream<Result<wire::ShardScanMessage, Status>>;
type StartingScan = BoxFuture<'static, Result<ScanResponses, Status>>;
type Outbox = mpsc::Sender<Result<wire::ShardScanMessage, Status>>;

struct RunningScan {
    allowed_bytes: watch::Sender<u64>,
    task: AbortHandle,
}

/// The sending end of one scan.
struct ShardSender {
    number: u32,
    allowed_bytes: watch::Receiver<u64>,
    outbox: Outbox,
}

/// Follows the orders of a call in the background, and returns the messages of its scans.
pub fn serve(
    orders: Streaming<wire::ShardScanOrder>,
    start: impl Fn(wire::ScanRequest) -> StartingScan + Send + 'static,
) -> ShardMessages {
    let (outbox, messages) = mpsc::channel(QUEUED_MESSAGES_MAX);
    tokio::spawn(async move {
        if let Err(status) = follow(orders, start, &outbox).await {
            // The send fails when the gateway has gone.
            let _ = outbox.send(Err(status)).await;
        }
    });
    ReceiverStream::new(messages)
}

/// Runs until the orders end, and then ends all scans. Each scan is a task, so shards decode and encode side by side.
async fn follow(
    mut orders: Streaming<wire::ShardScanOrder>,
    start: impl Fn(wire::ScanRequest) -> StartingScan,
    outbox: &Outbox,
) -> Result<(), Status> {
    let mut tasks = JoinSet::new();
    let mut running = HashMap::new();
    let mut first_plan = None;
    while let Some(order) = orders.message().await? {
        if let Some(mut request) = order.start {
            let plan = first_plan.get_or_insert_with(|| std::mem::take(&mut request.plan)).clone();
            let (allowed_bytes, receiver) = watch::channel(order.allowed_bytes);
            let sender = ShardSender { number: order.scan, allowed_bytes: receiver, outbox: outbox.clone() };
            let task = tasks.spawn(sender.run(start(wire::ScanRequest { plan, ..request })));
            running.insert(order.scan, RunningScan { allowed_bytes, task });
        } else if order.cancels {
            if let Some(scan) = running.remove(&order.scan) {
                scan.task.abort();
            }
        } else if let Some(scan) = running.get(&order.scan) {
            scan.allowed_bytes.send_replace(order.allowed_bytes);
        }
    }
    Ok(())
}

impl ShardSender {
    async fn run(mut self, scan: StartingScan) {
        // The call outlives a panic of this task, so the reader would wait for ever.
        let last = match AssertUnwindSafe(self.send_rows(scan)).catch_unwind().await {
            Ok(Ok(())) => Body::End(wire::Done {}),
            Ok(Err(status)) => Body::Failure(Rejection::from_status(status).into()),
            Err(_) => Body::Failure(Rejection::Protocol("a scan has panicked".to_owned()).into()),
        };
        // The send fails when the gateway has gone.
        let _ = self.send(last).await;
    }

    async fn send_rows(&mut self, scan: StartingScan) -> Result<(), Status> {
        let mut responses = scan.await?;
        let mut sent_bytes = 0;
        while let Some(response) = responses.try_next().await? {
            let needed_bytes = sent_bytes + response.batch.len() as u64;
            // The reader has started the scan because it waits for the first rows.
            if sent_bytes > 0 && needed_bytes > sent_bytes {
                self.wait_until_allowed(needed_bytes).await?;
            }
            self.send(Body::Response(response)).await?;
            sent_bytes = needed_bytes;
        }
        Ok(())
    }

    async fn wait_until_allowed(&mut self, bytes: u64) -> Result<(), Rejection> {
        if *self.allowed_bytes.borrow() >= bytes {
            return Ok(());
        }
        self.send(Body::NeededBytes(bytes)).await?;
        self.allowed_bytes.wait_for(|allowed| *allowed >= bytes).await.map(drop).map_err(|_| Rejection::Canceled)
    }

    async fn send(&self, body: Body) -> Result<(), Rejection> {
        let message = wire::ShardScanMessage { scan: self.number, body: Some(body) };
        self.outbox.send(Ok(message)).await.map_err(|_| Rejection::Canceled)
    }
}
