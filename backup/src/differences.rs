//! Has the primaries of all chunks write their differences between two cuts, all nodes at once (R53).

use std::collections::{BTreeMap, BTreeSet};

use futures::future::try_join_all;
use meridian_cluster::channel::MESSAGE_BYTES_MAX;
use meridian_cluster::data::is_dead;
use meridian_proto::catalog::Table;
use meridian_proto::wire::archive_client::ArchiveClient;
use meridian_proto::wire::{ChunkToArchive, DifferencesRequest, StepObject, StepTable};
use meridian_proto::{ChunkId, NodeId, Rejection, TableId, WIRE_VERSION};

use crate::cut::BackupCut;
use crate::runner::BackupRunner;
use crate::step::ArchivedStep;

impl BackupRunner {
    /// The objects of the step from `head` to `cut`, and the tables that have records in them.
    pub(crate) async fn write_differences(
        &self,
        head: &ArchivedStep,
        cut: &BackupCut,
        key_id: u64,
    ) -> Result<(Vec<StepObject>, Vec<StepTable>), Rejection> {
        let mut by_node = BTreeMap::<NodeId, (Vec<ChunkToArchive>, Vec<TableId>)>::new();
        let has_same_chunks = head.catalog.has_chunks_of(&cut.view);
        for chunk in cut.chunks() {
            let is_new = !has_same_chunks && head.catalog.chunk(chunk.id).is_none();
            let (chunks, tables) = by_node.entry(chunk.primary).or_default();
            chunks.push(ChunkToArchive { chunk: chunk.id.0, epoch: chunk.epoch.0, is_new });
            tables.extend((tables.last() != Some(&chunk.table)).then_some(chunk.table));
        }
        let calls = by_node.into_iter().map(|(node, (chunks, tables))| {
            let request = DifferencesRequest {
                wire_version: WIRE_VERSION,
                catalog_version: cut.view.version().0,
                number: head.name.number + 1,
                since: head.cut().snapshot.0,
                upto: cut.time_entry.snapshot.0,
                tables: stored_tables(cut, tables),
                chunks,
                key_id,
            };
            self.ask_for_differences(node, request, cut)
        });
        let objects = try_join_all(calls.collect::<Vec<_>>()).await?.concat();
        let chunks = objects.iter().flat_map(|object| &object.chunks);
        let tables: BTreeSet<_> = chunks.filter_map(|id| Some(cut.view.chunk(ChunkId(*id))?.table)).collect();
        Ok((objects, stored_tables(cut, tables)))
    }

    async fn ask_for_differences(
        &self,
        node: NodeId,
        request: DifferencesRequest,
        cut: &BackupCut,
    ) -> Result<Vec<StepObject>, Rejection> {
        let channel = self.cluster.channels.node_channel(node, &self.cluster.address_of(node)?);
        let mut client = ArchiveClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX);
        let mut views = self.cluster.catalog.subscribe();
        // A node that hangs closes no connection.
        let has_died = async { drop(views.wait_for(|view| is_dead(view, node)).await) };
        let name = cut.view.node(node).map_or_else(|| node.to_string(), |known| known.name.clone());
        tokio::select! {
            biased;
            () = has_died => Err(Rejection::NodeDown(format!("data node {name} is down{}", first_chunk_on(cut, node)))),
            answer = client.write_differences(request) => match answer.map_err(Rejection::from_status) {
                Ok(answer) => Ok(answer.into_inner().objects),
                Err(Rejection::Statement { sqlstate, message }) => {
                    Err(Rejection::Statement { sqlstate, message: format!("data node {name}: {message}") })
                }
                Err(rejection) => Err(rejection),
            },
        }
    }
}

fn stored_tables(cut: &BackupCut, ids: impl IntoIterator<Item = TableId>) -> Vec<StepTable> {
    let stored = |table: &Table| StepTable { table: table.id.0, schema: Some(table.schema.clone().into()) };
    ids.into_iter().filter_map(|id| Some(stored(cut.view.table(id)?))).collect()
}

fn first_chunk_on(cut: &BackupCut, node: NodeId) -> String {
    let chunk = cut.chunks().find(|chunk| chunk.primary == node);
    let named = chunk.and_then(|chunk| Some((chunk.id, cut.view.table(chunk.table)?)));
    named.map_or_else(String::new, |(id, table)| {
        format!(", and chunk {id} of table \"{}.{}\" has no other primary", table.namespace, table.name)
    })
}
