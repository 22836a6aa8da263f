//! Moves and copies of single chunks by hand. They set the wanted nodes, as the leader's plan does.

use meridian_proto::Rejection;
use meridian_proto::catalog::Chunk;
use meridian_proto::placement::MoveChunk;
use meridian_proto::sqlstate::{
    DATA_NODE_NOT_ATTACHED, INVALID_PARAMETER_VALUE, OBJECT_IN_USE, OBJECT_NOT_IN_PREREQUISITE_STATE, UNDEFINED_OBJECT,
    UNDEFINED_TABLE,
};

use super::Catalog;
use super::groups::accepts;
use crate::failover;

impl Catalog {
    pub(super) fn move_chunk(&mut self, request: MoveChunk) -> Result<(), Rejection> {
        let unknown = || Rejection::catalog(UNDEFINED_TABLE, format!("chunk {} does not exist", request.chunk));
        let chunk = Chunk::clone(self.chunks.get(&request.chunk).ok_or_else(unknown)?);
        self.check_move(&chunk, &request)?;
        let mut wanted = chunk.wanted.clone();
        match wanted.iter_mut().find(|node| **node == request.source && !request.keeps_source) {
            Some(source) => *source = request.destination,
            None => wanted.push(request.destination),
        }
        self.put_chunk(Chunk { operation: Some(request.operation), ..chunk });
        self.change_replicas(request.chunk, |_, set| failover::intend(&set, wanted));
        Ok(())
    }

    fn check_move(&self, chunk: &Chunk, request: &MoveChunk) -> Result<(), Rejection> {
        let (source, target) = (self.data_node(request.source)?, self.data_node(request.destination)?);
        let table = &self.tables[&chunk.table];
        let group = &self.groups[&table.group_at(chunk.range.start)];
        let (id, from, to) = (chunk.id, &source.name, &target.name);
        let (sqlstate, message) = if source.id == target.id {
            (UNDEFINED_OBJECT, "source and destination data node match".to_owned())
        } else if !chunk.is_placed() {
            (OBJECT_IN_USE, format!("chunk {id} is being moved or repaired"))
        } else if !chunk.lists(source.id) {
            (UNDEFINED_OBJECT, format!("chunk {id} does not exist on source data node \"{from}\""))
        } else if chunk.lists(target.id) {
            (UNDEFINED_OBJECT, format!("chunk {id} already exists on destination data node \"{to}\""))
        } else if !group.is_attached(target.id) {
            (DATA_NODE_NOT_ATTACHED, format!("data node \"{to}\" is not attached to hypertable \"{}\"", table.name))
        } else if !accepts(group, target) {
            let reason = if group.blocked.contains(&target.id) { "blocked" } else { target.condition() };
            (OBJECT_NOT_IN_PREREQUISITE_STATE, format!("data node \"{to}\" takes no new chunks: it is {reason}"))
        } else if self.sound_replicas(chunk).next().is_none() {
            (OBJECT_NOT_IN_PREREQUISITE_STATE, format!("chunk {id} has no replica on a live data node"))
        } else {
            return Ok(());
        };
        Err(Rejection::catalog(sqlstate, message))
    }

    /// Calls off an operation whose new replica is not in sync yet. Any other one ends by itself.
    pub(super) fn cancel_move(&mut self, operation: &str) -> Result<(), Rejection> {
        let named = self.chunks.values().filter(|chunk| chunk.operation.as_deref() == Some(operation));
        let chunks: Vec<Chunk> = named.map(|chunk| Chunk::clone(chunk)).collect();
        if chunks.is_empty() {
            return Err(Rejection::catalog(
                INVALID_PARAMETER_VALUE,
                format!("chunk copy operation \"{operation}\" does not exist"),
            ));
        }
        for chunk in chunks.into_iter().filter(|chunk| !chunk.lagging.is_empty()) {
            let id = chunk.id;
            self.put_chunk(Chunk { operation: None, ..chunk });
            self.change_replicas(id, |_, set| failover::intend(&set, set.in_sync.clone()));
        }
        Ok(())
    }
}
