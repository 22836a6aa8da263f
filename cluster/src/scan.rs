//! The rows of a fragment that runs at a data node.

use arrow::array::{RecordBatch, RecordBatchOptions};
use arrow::datatypes::SchemaRef;
use futures::{TryStreamExt, stream};
use meridian_proto::release::ClusterVersion;
use meridian_proto::rows::decode_rows;
use meridian_proto::{NodeId, Rejection, TransactionId, wire};

use super::Cluster;
use super::data::WireRows;
use super::local::{ScanPart, ScanParts, SendableFragment};
use super::shared_scans::SharedScans;

/// The incoming rows of a fragment. Dropping the stream ends the fragment at its node.
pub struct ScanStream {
    cluster: Cluster,
    node: NodeId,
    schema: SchemaRef,
    source: Source,
    bytes: u64,
}

enum Source {
    Wire(WireRows),
    Local(ScanParts),
}

impl Cluster {
    /// Runs a fragment whose rows have this schema. `request` comes without a plan.
    pub async fn scan(
        &self,
        node: NodeId,
        request: wire::ScanRequest,
        fragment: &dyn SendableFragment,
        schema: &SchemaRef,
    ) -> Result<ScanStream, Rejection> {
        self.scan_among(None, node, request, fragment, schema).await
    }

    /// Waits until the buffered changes of a transaction are stored (R49). Only then can other nodes read for it.
    pub async fn store_buffered_changes(&self, transaction: TransactionId) -> Result<(), Rejection> {
        self.buffered_changes.wait(transaction, |_| true).await
    }

    /// Like [`Self::scan`], for a fragment that may run on further shards of the node. All scans that name the same
    /// `shared` must have the same fragment.
    pub async fn scan_among(
        &self,
        shared: Option<&SharedScans>,
        node: NodeId,
        request: wire::ScanRequest,
        fragment: &dyn SendableFragment,
        schema: &SchemaRef,
    ) -> Result<ScanStream, Rejection> {
        if let Some(row) = self.buffered_changes.before_scan(&request, fragment).await? {
            let source = Source::Local(Box::pin(stream::iter([Ok(ScanPart::Rows(row))])));
            return Ok(ScanStream { cluster: self.clone(), node, schema: SchemaRef::clone(schema), source, bytes: 0 });
        }
        let encoded = |request| fragment.encoded().map(|plan| wire::ScanRequest { plan: plan.to_vec(), ..request });
        let source = match self.local(node) {
            Some(local) => Source::Local(match fragment.object() {
                Some(plan) => local.scan(request, Some(plan)).await?,
                None => local.scan(encoded(request)?, None).await?,
            }),
            None => Source::Wire(match shared.and_then(|shared| shared.at(node)) {
                Some(scans) if self.catalog.current().cluster_version() >= ClusterVersion::THIRD => {
                    self.start_shared_scan(node, request, &fragment.encoded()?, scans)?
                }
                _ => self.start_scan(node, encoded(request)?).await?,
            }),
        };
        let schema = SchemaRef::clone(schema);
        Ok(ScanStream { cluster: self.clone(), node, schema, source, bytes: 0 })
    }
}

impl ScanStream {
    /// The next part; `None` after the end of the fragment.
    pub async fn next(&mut self) -> Result<Option<ScanPart>, Rejection> {
        let stream = match &mut self.source {
            Source::Wire(stream) => stream,
            Source::Local(parts) => {
                let Some(part) = parts.try_next().await.map_err(Rejection::not_applied)? else { return Ok(None) };
                return Ok(Some(match part {
                    ScanPart::Rows(batch) => ScanPart::Rows(with_schema(&batch, &self.schema)?),
                    other => other,
                }));
            }
        };
        let Some(response) = self.cluster.next_of_scan(self.node, stream).await? else { return Ok(None) };
        if let Some(round) = response.round {
            return Ok(Some(ScanPart::Round(round)));
        }
        if response.batch.is_empty() {
            return Ok(Some(ScanPart::Statistics(response.statistics.unwrap_or_default())));
        }
        self.bytes += response.batch.len() as u64;
        Ok(Some(ScanPart::Rows(decode_rows(&response.batch, &self.schema)?)))
    }

    /// Bytes of rows that were received over the network.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.bytes
    }
}

/// Replaces the node's schema, whose fields have other names.
pub fn with_schema(batch: &RecordBatch, schema: &SchemaRef) -> Result<RecordBatch, Rejection> {
    let options = RecordBatchOptions::new().with_row_count(Some(batch.num_rows()));
    RecordBatch::try_new_with_options(SchemaRef::clone(schema), batch.columns().to_vec(), &options)
        .map_err(|error| Rejection::Protocol(format!("a fragment returned other rows than those asked for: {error}")))
}
