//! Sets aside rows of a transaction whose outcome is lost. An older release could drop the chunk that had decided it.
//! Neither showing nor hiding such rows is right, so they are moved to a table of their own.

use std::time::Duration;

use arrow::array::RecordBatch;
use meridian_cluster::transaction::StatementStamp;
use meridian_cluster::{CommitError, TransactionClient};
use meridian_engine::Shard;
use meridian_proto::catalog::Table;
use meridian_proto::command::{CommandReply, CreateTable, MetaCommand};
use meridian_proto::schema::Column;
use meridian_proto::{ChunkId, CommandId, Rejection, TransactionId};
use tokio::time::Instant;
use tracing::warn;

use crate::bridge::ShardLane;
use crate::service::DataServiceState;

const STEP_WAIT: Duration = Duration::from_secs(10);

impl DataServiceState {
    /// Copies the rows into the table `undecided_<name>`, then removes them from the chunk. After a crash in between,
    /// the next start copies them again.
    pub(crate) async fn set_aside(&self, chunk: ChunkId, transaction: TransactionId) -> Result<(), Rejection> {
        let view = self.cluster.catalog.current();
        let known = view.chunk(chunk).ok_or(Rejection::Dropping(chunk))?;
        let table = view.table(known.table).ok_or(Rejection::Dropping(chunk))?;
        let shard = view.shard_on(known, self.node).ok_or(Rejection::Dropping(chunk))?;
        let shard = &self.roles.shards()[usize::from(shard.0)];
        let read = move |shard: Shard| async move { shard.intent_rows(chunk, transaction).await };
        let batches = shard.call(ShardLane::Scan, read).await?;
        let rows: usize = batches.iter().map(RecordBatch::num_rows).sum();
        let name = format!("undecided_{}", table.name);
        if rows > 0 {
            self.copy_into(&name, table, batches).await?;
        }
        let (from, into) = (&table.name, &name);
        warn!(%transaction, from, into, rows, "set aside the rows of a transaction whose outcome is lost");
        self.resolve_intent(chunk, transaction, None).await
    }

    async fn copy_into(&self, name: &str, like: &Table, batches: Vec<RecordBatch>) -> Result<(), Rejection> {
        let deadline = Instant::now() + STEP_WAIT;
        let free = |column: &Column| Column { not_null: false, default: None, missing: None, ..column.clone() };
        let create = CreateTable {
            namespace: like.namespace.clone(),
            name: name.to_owned(),
            columns: like.schema.columns.iter().map(free).collect(),
            if_not_exists: true,
            ..Default::default()
        };
        let (_, version) = self.cluster.meta.propose(MetaCommand::CreateTable(create), deadline).await?;
        let view = self.cluster.catalog.wait_for(version, deadline).await?;
        let table = view.table_by_name(&like.namespace, name);
        let table = table.ok_or_else(|| Rejection::Conflict(format!("table {name} was dropped")))?;
        let CommandReply::Producer(producer) =
            self.cluster.meta.propose(MetaCommand::AllocateProducer, deadline).await?.0
        else {
            return Err(Rejection::Protocol("the catalog returned no producer number".to_owned()));
        };
        let (snapshot, version) = self.cluster.meta.timestamp(deadline).await?;
        let stamp = StatementStamp { snapshot, version, command: CommandId(0) };
        let mut copy = TransactionClient::new(self.cluster.clone(), producer).begin();
        for batch in batches {
            let columns = batch.columns().to_vec();
            let batch = RecordBatch::try_new(table.schema.arrow(), columns);
            let batch =
                batch.map_err(|error| Rejection::Conflict(format!("table {name} has other columns: {error}")))?;
            copy.insert(table, batch, stamp).await?;
        }
        copy.commit().await.map(drop).map_err(|error: CommitError| error.into())
    }
}
