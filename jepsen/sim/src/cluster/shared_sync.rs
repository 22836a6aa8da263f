//! A transaction's last write batches and its commit record in one call and one sync (R47). A node is one shard.

use std::rc::Rc;

use futures::future::{join, join_all};
use meridian_engine::replica::{CommitDecision, DecideTransaction, ReplicaReply, ReplicaWrite, ResolveIntent};
use meridian_proto::{Rejection, Ts};

use super::node::{SimChunk, SimNode, elsewhere};
use super::plant::ClusterBug;
use super::service::SimRoute;
use super::store::SimRow;

#[derive(Clone)]
pub struct BufferedWrite {
    pub write: ReplicaWrite,
    pub row: Option<SimRow>,
    pub grant: Option<u64>,
}

impl SimNode {
    /// Returns the commit timestamp once all chunks of the call have logged it.
    pub async fn write_and_decide(
        self: Rc<Self>,
        writes: Vec<(SimRoute, BufferedWrite)>,
        record_route: SimRoute,
        decide: DecideTransaction,
    ) -> Result<Ts, Rejection> {
        let (cluster, declined) = (self.cluster(), || elsewhere(record_route.chunk));
        let others: Vec<SimRoute> =
            writes.iter().map(|(route, _)| *route).filter(|route| route.chunk != record_route.chunk).collect();
        for route in others.iter().chain([&record_route]) {
            self.serve(*route, |_| Ok(ReplicaReply::Done(()))).await?;
        }
        // Nothing yields from here until all records are appended.
        for (route, BufferedWrite { write, row, grant }) in writes {
            let append = |chunk: &mut SimChunk| match chunk.replica.lacks_outcomes_for(&write) {
                true => Err(declined()),
                false => self.append(chunk, ReplicaWrite { epoch: route.epoch, ..write }, row, grant),
            };
            self.drive(route.chunk, append).ok_or_else(declined)??;
        }
        let mut decide = DecideTransaction { epoch: record_route.epoch, ..decide };
        for route in others.iter().chain([&record_route]) {
            let look = |chunk: &mut SimChunk| (chunk.replica.commits_in_wal_order(), chunk.replica.max_read());
            let (is_ordered, max_read) = self.drive(route.chunk, look).ok_or_else(declined)?;
            if !others.is_empty() && !is_ordered {
                return Err(declined());
            }
            if !cluster.has(ClusterBug::SharedSyncIgnoresReads) {
                decide.max_read = decide.max_read.max(max_read);
            }
        }
        let decided = self.drive(record_route.chunk, |chunk| chunk.replica.decide(&decide)).ok_or_else(declined)??;
        let (ReplicaReply::Done(answer) | ReplicaReply::Wait { answer, .. }) = decided;
        let commit = if let CommitDecision::Committed(commit) = answer { Some(commit) } else { None };
        cluster.count(if others.is_empty() {
            "commits with buffered writes"
        } else {
            "commits of several chunks in one sync"
        });
        let log_outcome = |route: &SimRoute| {
            let resolve =
                ResolveIntent { chunk: route.chunk, epoch: route.epoch, transaction: decide.transaction, commit };
            self.step(route.chunk, move |chunk| chunk.replica.log_outcome(&resolve))
        };
        let (decided, outcomes) =
            (self.step(record_route.chunk, |_| Ok(decided)), join_all(others.iter().map(log_outcome)));
        let (decided, outcomes) = match cluster.has(ClusterBug::OutcomesAfterSharedSync) {
            true => (Ok(decided.await?), outcomes.await),
            false => join(decided, outcomes).await,
        };
        decided?;
        outcomes.into_iter().collect::<Result<(), _>>()?;
        commit.ok_or_else(declined)
    }
}
