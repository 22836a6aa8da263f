//! Chunks. A chunk is created when a writer first needs its cell.

use std::collections::BTreeMap;

use meridian_proto::catalog::{CatalogObjectKey, Chunk, ChunkCell, ChunkState, Node, PlacementGroup, Table};
use meridian_proto::command::CommandReply;
use meridian_proto::{ChunkId, Epoch, NodeId, Rejection, Slot, TableId, TimeRange, TimeUs};

use super::groups::{is_rotating, is_willing};
use super::{Catalog, CommandOutcome, chunk_cell};

/// Shard turns wrap at this number. Most numbers of shards divide it, so the rotation stays even.
const SHARD_OFFSETS: i128 = 5040 << 10;

impl Catalog {
    /// Creates chunks for all of the cells or for none. Idempotent: a cell keeps the chunk that it has.
    pub(super) fn allocate_chunks(
        &mut self,
        cells: &[ChunkCell],
        takes_turns: bool,
        at: Option<TimeUs>,
    ) -> CommandOutcome {
        let mut places = Vec::with_capacity(cells.len());
        for cell in cells {
            let (table, range) = self.check_cell(*cell)?;
            let nodes = match self.cells.contains_key(cell) {
                true => None,
                false => Some(self.pick_nodes(table, *cell, at.is_none())?),
            };
            let shard_turn = if takes_turns {
                pick_shard_offset(&self.groups[&table.group_at(cell.start)], table, *cell)
            } else {
                0
            };
            places.push((range, shard_turn, nodes));
        }
        let chunks = cells.iter().zip(places).map(|(cell, (range, shard_turn, nodes))| match nodes {
            // If the command names a cell twice, the first mention has created the chunk.
            Some(nodes) if !self.cells.contains_key(cell) => self.create_chunk(*cell, range, shard_turn, nodes, at),
            _ => self.cells[cell],
        });
        Ok(CommandReply::Chunks(chunks.collect()))
    }

    fn create_chunk(
        &mut self,
        cell: ChunkCell,
        range: TimeRange,
        shard_offset: u32,
        nodes: Vec<NodeId>,
        created: Option<TimeUs>,
    ) -> ChunkId {
        self.counters.chunk += 1;
        let id = ChunkId(self.counters.chunk);
        let oid = self.next_oid();
        self.put_chunk(Chunk {
            id,
            oid,
            created,
            table: cell.table,
            slot: cell.slot,
            range,
            epoch: Epoch(1),
            primary: self.pick_first_primary(&nodes),
            in_sync: nodes.clone(),
            wanted: nodes,
            suspects: Vec::new(),
            operation: None,
            lagging: Vec::new(),
            state: ChunkState::Active,
            shard_offset,
        });
        id
    }

    /// Ends a seal by raising the chunk's epoch: a seal holds for one epoch only (R17).
    pub(super) fn reopen_chunk(&mut self, id: ChunkId, epoch: Epoch) -> CommandOutcome {
        if let Some(chunk) = self.chunks.get(&id).filter(|chunk| chunk.epoch == epoch) {
            self.put_chunk(Chunk { epoch: epoch.next(), ..Chunk::clone(chunk) });
        }
        Ok(CommandReply::Done)
    }

    /// Marks chunks as dropped. Chunks that were dropped before are left out of the answer.
    pub(super) fn drop_chunks(&mut self, table: TableId, chunks: &[ChunkId]) -> CommandOutcome {
        let mut dropped = Vec::with_capacity(chunks.len());
        for id in chunks {
            let Some(chunk) = self.chunks.get(id).filter(|chunk| chunk.table == table).cloned() else { continue };
            self.cells.remove(&chunk_cell(&chunk));
            self.chunks.remove(id);
            self.put_chunk(Chunk { state: ChunkState::Dropping, ..Chunk::clone(&chunk) });
            dropped.push(*id);
        }
        let ranges: Vec<TimeRange> = dropped.iter().map(|id| self.dropping[id].range).collect();
        self.invalidate(table, &ranges);
        Ok(CommandReply::Chunks(dropped))
    }

    /// A chunk in a later epoch stays, since rows may have reached it after its seal ended (R17).
    pub(super) fn drop_sealed_chunks(&mut self, sealed: &[(ChunkId, Epoch)]) -> CommandOutcome {
        let mut by_table = BTreeMap::<TableId, Vec<ChunkId>>::new();
        for (id, epoch) in sealed {
            if let Some(chunk) = self.chunks.get(id).filter(|chunk| chunk.epoch == *epoch) {
                by_table.entry(chunk.table).or_default().push(*id);
            }
        }
        for (table, chunks) in by_table {
            self.drop_chunks(table, &chunks)?;
        }
        Ok(CommandReply::Done)
    }

    /// Removes chunks whose decisions are known to all participants. Their files may be deleted.
    pub(super) fn forget_chunks(&mut self, chunks: &[ChunkId]) -> CommandOutcome {
        for id in chunks {
            if !self.is_kept_for_backup(*id) {
                self.forget_dropped(*id);
            }
        }
        Ok(CommandReply::Done)
    }

    /// Removes a dropped chunk even if a backup has yet to capture it. That backup starts again.
    pub(super) fn forget_dropped(&mut self, id: ChunkId) {
        if let Some(chunk) = self.dropping.remove(&id) {
            for node in chunk.nodes() {
                self.replicas.remove(&(node, id));
            }
            self.changed.insert(CatalogObjectKey::Chunk(id));
        }
    }

    /// Checks that all chunks of the table are sealed in their current epochs, and so have no rows.
    pub(super) fn check_sealed(&self, table: &Table, sealed: &[(ChunkId, Epoch)]) -> Result<(), Rejection> {
        let open = self.chunks_of(table.id).find(|chunk| !sealed.contains(&(chunk.id, chunk.epoch)));
        match open {
            // R17: a chunk is new or its epoch has changed, so the caller must check for rows again.
            Some(chunk) => Err(Rejection::Conflict(format!(
                "rows may have been written to chunk {} of \"{}\"",
                chunk.id, table.name
            ))),
            None => Ok(()),
        }
    }

    pub(super) fn chunks_of(&self, table: TableId) -> impl Iterator<Item = &Chunk> {
        let first = ChunkCell { table, slot: Slot(0), start: TimeUs::NEG_INFINITY };
        let cells = self.cells.range(first..).take_while(move |(cell, _)| cell.table == table);
        cells.map(|(_, chunk)| &*self.chunks[chunk])
    }

    /// The cell's table and time range. Rejects a cell that does not fit the table.
    fn check_cell(&self, cell: ChunkCell) -> Result<(&Table, TimeRange), Rejection> {
        let Some(table) = self.tables.get(&cell.table) else {
            // The table existed in the writer's view (R2).
            return Err(Rejection::Conflict(format!("table {} was dropped", cell.table)));
        };
        // The writer's view may be older than the table's dimensions.
        let group = &self.groups[&table.group_at(cell.start)];
        if cell.slot.0 as usize >= group.slots.len() {
            return Err(Rejection::Conflict(format!("table {} has no slot {}", cell.table, cell.slot)));
        }
        let range = table.chunk_range(cell.start);
        if range.start != cell.start {
            return Err(Rejection::Conflict(format!("no chunk of table {} starts at {}", cell.table, cell.start)));
        }
        Ok((table, range))
    }

    /// The nodes of a new chunk, the preferred primary first. Other nodes stand in for those of its slot that cannot
    /// take it; balancing brings the slot's chunks together later.
    fn pick_nodes(&self, table: &Table, cell: ChunkCell, is_old_entry: bool) -> Result<Vec<NodeId>, Rejection> {
        let group = &self.groups[&table.group_at(cell.start)];
        let replicas = usize::from(group.replication_factor);
        let mut nodes = Vec::with_capacity(replicas);
        self.add_replicas(group, &mut nodes, replicas, &preferred_nodes(group, table, cell, self.places_by_shard()));
        if nodes.is_empty() {
            let leads = |node| {
                self.chunks_on(node).filter(|chunk| chunk.primary == node && chunk.state == ChunkState::Active).count()
            };
            // 0.1.0 took any live node. Its entries, which have no time, must give the same chunks in every replay.
            let is_foreign = |node| !is_old_entry && !group.is_attached(node);
            let rank = |node: &&Node| (!is_willing(group, node), is_foreign(node.id), leads(node.id), node.id);
            let emptiest = self.live_data_nodes().min_by_key(rank);
            nodes.push(emptiest.ok_or_else(|| Rejection::Unavailable("no data node is alive".to_owned()))?.id);
        }
        self.add_spare_replicas(group, &mut nodes, replicas, cell.slot);
        self.avoid_slow(group, cell.slot, &mut nodes, table.in_sync_min.into());
        Ok(nodes)
    }
}

/// Nodes for a new chunk, best first.
fn preferred_nodes(group: &PlacementGroup, table: &Table, cell: ChunkCell, mixes_partners: bool) -> Vec<NodeId> {
    let mut nodes = group.slots[cell.slot.0 as usize].clone();
    if is_rotating(group) && !nodes.is_empty() {
        // Successive intervals start on successive nodes. The group's id shifts the first node, so that tables differ
        // in it.
        let (rotation, count) = (interval_number(table, cell) + i128::from(group.id.0), nodes.len() as i128);
        nodes.rotate_left(rotation.rem_euclid(count) as usize);
        if mixes_partners && count > 1 {
            // Each round over the nodes has other replicas, so that all nodes share a repair.
            nodes[1..].rotate_left(rotation.div_euclid(count).rem_euclid(count - 1) as usize);
        }
    }
    nodes
}

/// The turn that picks the shard of a chunk. Without a space key, intervals rotate over the nodes first; after each
/// round they move to the next shard of each node.
fn pick_shard_offset(group: &PlacementGroup, table: &Table, cell: ChunkCell) -> u32 {
    if !is_rotating(group) {
        return 0;
    }
    let nodes = group.slots[cell.slot.0 as usize].len().max(1) as i128;
    (interval_number(table, cell) + i128::from(group.id.0)).div_euclid(nodes).rem_euclid(SHARD_OFFSETS) as u32
}

/// Number of the cell's interval, counted from the epoch of time.
fn interval_number(table: &Table, cell: ChunkCell) -> i128 {
    let interval = table.hypertable().map_or(1, |hypertable| hypertable.chunk_interval_us);
    let number = if cell.start == TimeUs::NEG_INFINITY { 0 } else { cell.start.0.div_euclid(interval) };
    i128::from(number)
}
