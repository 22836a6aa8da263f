//! Asks the shards that have rejected a group's rows which members have keys that are not free (R66). The answer only
//! sorts the members: each later write checks its keys again.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::join_all;
use meridian_proto::release::ClusterVersion;
use meridian_proto::{NodeId, TransactionId, wire};

use super::placed_rows::UnitedBatch;
use super::{Inner, RetryBudget, StatementStamp, route};
use crate::coordinator::BatchHeader;

impl Inner {
    /// The positions of the members that the shards name. A node that fails to answer names none.
    pub(super) async fn find_taken_keys(
        &self,
        id: TransactionId,
        rejected: Vec<UnitedBatch>,
        stamp: StatementStamp,
    ) -> BTreeSet<usize> {
        let view = self.cluster.catalog.current();
        if view.cluster_version() < ClusterVersion::THIRD {
            return BTreeSet::new();
        }

        let mut by_node = BTreeMap::<NodeId, Vec<wire::SharedWrite>>::new();
        for UnitedBatch { batch, members } in rejected {
            let header = BatchHeader { chunk: batch.write.chunk, number: 0, record_chunk: None };
            let Ok(to) = route(&view, header.chunk) else { continue };
            let Ok(mut write) = self.batch_request(id, header, &batch.write.rows, batch.schema_version, stamp) else {
                continue;
            };
            write.chunk = Some(to.chunk);
            write.catalog_version = to.version.0;
            write.unique_keys = batch.unique_keys;
            by_node.entry(to.node).or_default().push(wire::SharedWrite { write: Some(write), members });
        }

        let deadline = RetryBudget::brief().deadline;
        let ask = |(node, writes)| self.cluster.find_taken_keys(node, wire::FindTakenKeysRequest { writes }, deadline);
        let answers = join_all(by_node.into_iter().map(ask)).await;
        answers.into_iter().flatten().flat_map(|answer| answer.members).map(|member| member as usize).collect()
    }
}
