//! Runs the fragment of an UPDATE or DELETE. The shards keep the rows that they find, and name them in rounds. The
//! caller has a round's portions locked and written before it asks for the next.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use arrow::array::RecordBatch;
use arrow::datatypes::SchemaRef;
use datafusion::execution::memory_pool::MemoryReservation;
use futures::future::try_join_all;
use meridian_cluster::{ScanPart, ScanStream};
use meridian_proto::rows::batch_bytes;
use meridian_proto::{Rejection, wire};
use tokio::time::Instant;

use crate::prune::ScanTarget;
use crate::remote_scan::RemoteScanExec;
use crate::source::{ClusterSource, PartitionTraffic, PlannedFragment, first_chunk};

/// Longest wait for the end of a stream whose portions are all written.
const END_WAIT: Duration = Duration::from_secs(5);

/// Dropping the rounds discards the portions that are not written.
pub struct ChangeRounds {
    request: Request,
    shards: Vec<ShardScan>,
    /// The rows for RETURNING so far.
    pub returned: Vec<RecordBatch>,
}

struct Request {
    source: ClusterSource,
    fragment: PlannedFragment,
    change: wire::RowChange,
    /// Schema and memory of the rows for RETURNING.
    schema: SchemaRef,
    memory: MemoryReservation,
}

struct ShardScan {
    target: ScanTarget,
    traffic: Arc<PartitionTraffic>,
    /// `None` until the first round has arrived.
    stream: Option<ScanStream>,
    is_done: bool,
    /// End of the attempts to find the chunks' primaries.
    deadline: Option<Instant>,
}

enum Progress {
    Round(Box<ShardScan>, wire::Round, Vec<RecordBatch>),
    Moved(Vec<ShardScan>),
}

impl ChangeRounds {
    /// `source` must read as the transaction that writes. `schema` is that of the rows for RETURNING.
    pub fn new(
        source: ClusterSource,
        scan: &RemoteScanExec,
        change: wire::RowChange,
        schema: SchemaRef,
        memory: MemoryReservation,
    ) -> Self {
        let targets = scan.targets().targets.iter().zip(scan.traffic());
        let shards = targets.map(|(target, traffic)| ShardScan::new(target.clone(), traffic, None)).collect();
        let fragment = PlannedFragment::new(Arc::clone(scan.fragment()));
        Self { request: Request { source, fragment, change, schema, memory }, shards, returned: Vec::new() }
    }

    /// The next round of all shards together, with its portions in the order of their chunks.
    pub async fn next(&mut self) -> Result<wire::Round, Rejection> {
        let mut all = wire::Round { is_last: true, ..wire::Round::default() };
        let mut waiting = std::mem::take(&mut self.shards);
        while !waiting.is_empty() {
            let steps: Vec<_> = waiting.drain(..).map(|shard| shard.advance(&self.request)).collect();
            for progress in try_join_all(steps).await? {
                match progress {
                    Progress::Moved(shards) => waiting.extend(shards),
                    Progress::Round(shard, round, returned) => {
                        all.portions.extend(round.portions);
                        all.row_count += round.row_count;
                        all.is_last &= round.is_last;
                        all.violation = all.violation.or(round.violation);
                        self.returned.extend(returned);
                        self.shards.push(*shard);
                    }
                }
            }
        }
        all.portions.sort_by_key(|portion| portion.chunk);
        Ok(all)
    }

    /// Notes that the round's portions are written.
    pub fn written(&mut self) {
        for mut stream in self.shards.extract_if(.., |shard| shard.is_done).filter_map(|shard| shard.stream) {
            // A stream that is dropped before its end is reset, and HTTP/2 closes a connection with many resets.
            tokio::spawn(async move { tokio::time::timeout(END_WAIT, stream.next()).await.is_ok() });
        }
    }
}

impl ShardScan {
    fn new(target: ScanTarget, traffic: &Arc<PartitionTraffic>, deadline: Option<Instant>) -> Self {
        Self { target, traffic: Arc::clone(traffic), stream: None, is_done: false, deadline }
    }

    async fn advance(mut self, request: &Request) -> Result<Progress, Rejection> {
        let (node, chunk, has_written) = (self.target.node, first_chunk(&self.target), self.stream.is_some());
        let read = request.source.cluster.read_at_primary(node, chunk, Box::pin(self.read_round(request))).await;
        match read {
            Ok((round, returned)) => Ok(Progress::Round(Box::new(self), round, returned)),
            Err(rejection) if !rejection.is_routing() => Err(rejection),
            // A new scan would find the rows of earlier rounds again, so the whole statement must be repeated.
            Err(rejection) if has_written => Err(Rejection::Conflict(rejection.to_string())),
            Err(rejection) => {
                let targets =
                    request.source.route_again(&self.target, rejection, &mut self.deadline, &self.traffic).await?;
                Ok(Progress::Moved(
                    targets.into_iter().map(|target| Self::new(target, &self.traffic, self.deadline)).collect(),
                ))
            }
        }
    }

    async fn read_round(&mut self, request: &Request) -> Result<(wire::Round, Vec<RecordBatch>), Rejection> {
        let (started, mut returned) = (Instant::now(), Vec::new());
        let mut stream = match self.stream.take() {
            Some(stream) => stream,
            None => request.send(&self.target).await?,
        };
        loop {
            let bytes = stream.bytes();
            match stream.next().await?.ok_or_else(|| {
                Rejection::Protocol("a pushed-down UPDATE or DELETE ended without a result".to_owned())
            })? {
                ScanPart::Statistics(statistics) => self.traffic.note_remote(&statistics),
                ScanPart::Rows(rows) => {
                    self.traffic.note_rows(rows.num_rows(), stream.bytes() - bytes);
                    request
                        .memory
                        .try_grow(batch_bytes(&rows))
                        .map_err(|error| Rejection::Memory(error.strip_backtrace()))?;
                    returned.push(rows);
                }
                ScanPart::Round(round) => {
                    self.traffic.elapsed_us.fetch_add(started.elapsed().as_micros() as u64, Ordering::Relaxed);
                    (self.stream, self.is_done) = (Some(stream), round.is_last);
                    return Ok((round, returned));
                }
            }
        }
    }
}

impl Request {
    async fn send(&self, target: &ScanTarget) -> Result<ScanStream, Rejection> {
        if !self.source.shares_fragments(target) {
            return Err(Rejection::Conflict("a data node was restarted with another release".to_owned()));
        }
        let request = wire::ScanRequest { change: Some(self.change.clone()), ..self.source.request(target) };
        self.source.cluster.scan(target.node, request, &self.fragment, &self.schema).await
    }
}
