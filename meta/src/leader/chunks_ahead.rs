//! Creates all chunks of a hypertable's next period in one entry, shortly before that period begins (R64). Writers
//! still create the chunks that they miss, so a wrong clock or a failure here costs only time.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::join_all;
use meridian_cluster::ChannelPool;
use meridian_proto::catalog::Chunk;
use meridian_proto::command::MetaCommand;
use meridian_proto::wire::data_node_client::DataNodeClient;
use meridian_proto::{NodeId, TableId, TimeUs, WIRE_VERSION, wire};

use super::attempt;
use crate::oracle::time_index::now;
use crate::raft::RaftGroup;

/// Interval of the search for periods that are about to begin.
const TICK: Duration = Duration::from_secs(1);
/// Longest wait for the sizes of a node's chunks. The other tables wait meanwhile.
const SIZES_WAIT: Duration = Duration::from_secs(1);

/// Runs as long as the member does. It acts only while the member leads.
pub async fn run(group: RaftGroup, channels: ChannelPool) {
    // Each period is tried once.
    let mut tried: BTreeSet<(TableId, TimeUs)> = BTreeSet::new();
    loop {
        tokio::time::sleep(TICK).await;
        if group.leadership().is_none() || group.is_paused() || group.is_short_of_space() {
            continue;
        }

        let time = now();
        tried.retain(|(_, start)| *start > time);
        for period in group.read(|state| state.catalog.pick_next_periods(time)) {
            if tried.insert((period.table, period.start)) && have_rows(&group, &channels, &period.unproven).await {
                let command = MetaCommand::AllocateChunks { cells: period.cells, takes_turns: true, at: Some(time) };
                attempt(&group, command).await;
            }
        }
    }
}

/// Whether the primaries say that each of the chunks has a row.
async fn have_rows(group: &RaftGroup, channels: &ChannelPool, chunks: &[Chunk]) -> bool {
    let mut by_node = BTreeMap::<NodeId, Vec<wire::ChunkRef>>::new();
    for chunk in chunks {
        by_node.entry(chunk.primary).or_default().push(wire::ChunkRef { chunk: chunk.id.0, epoch: chunk.epoch.0 });
    }

    let answers = join_all(by_node.into_iter().map(|(node, chunks)| ask_sizes(group, channels, node, chunks))).await;
    let filled = answers.into_iter().flatten().flatten().filter(|sizes| sizes.rows > 0);
    filled.count() == chunks.len()
}

async fn ask_sizes(
    group: &RaftGroup,
    channels: &ChannelPool,
    node: NodeId,
    chunks: Vec<wire::ChunkRef>,
) -> Option<Vec<wire::ChunkSizes>> {
    let address = group.read(|state| state.catalog.node(node).map(|node| node.address.clone()))?;
    let catalog_version = group.read(|state| state.catalog.version()).0;
    let request = wire::ChunkSizesRequest { wire_version: WIRE_VERSION, catalog_version, chunks };

    let mut client = DataNodeClient::new(channels.node_channel(node, &address));
    let answer = tokio::time::timeout(SIZES_WAIT, client.chunk_sizes(request)).await;
    Some(answer.ok()?.ok()?.into_inner().chunks)
}
