//! A tier in memory. From a seed it is slow, loses answers and objects, and gives wrong bytes.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use futures::future::LocalBoxFuture;
use futures::stream::LocalBoxStream;
use futures::{FutureExt, TryStreamExt};
use meridian_proto::sqlstate::{CANNOT_CONNECT_NOW, DATA_CORRUPTED};
use meridian_proto::{ChunkId, Rejection, SegmentId};
use parking_lot::{Mutex, MutexGuard};

use super::{TierBackend, TieredSegment};
use crate::pace::executor;

/// One in so many writes meets each flaw, and one in so many reads caches wrong bytes.
const FLAWED_ONE_IN: u64 = 16;

#[derive(Debug)]
pub struct SimulatedObjects(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    seed: u64,
    draws: u64,
    stored: BTreeMap<(ChunkId, SegmentId), Vec<u8>>,
    /// Objects whose cached bytes were damaged once.
    once_rotten: BTreeSet<SegmentId>,
    /// Objects whose cached bytes are damaged now.
    rotten: BTreeSet<SegmentId>,
    is_down: bool,
    is_flawed: bool,
}

impl SimulatedObjects {
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self(Mutex::new(State { seed, ..State::default() }))
    }

    pub fn set_down(&self, is_down: bool) {
        self.state().is_down = is_down;
    }

    /// Whether writes are lost or garbled, and the cache rots.
    pub fn set_flawed(&self, is_flawed: bool) {
        self.state().is_flawed = is_flawed;
    }

    #[must_use]
    pub fn list(&self, chunk: ChunkId) -> Vec<SegmentId> {
        self.state().stored.keys().filter(|(chunk_id, _)| *chunk_id == chunk).map(|(_, segment)| *segment).collect()
    }

    pub fn delete(&self, chunk: ChunkId, segment: SegmentId) {
        self.state().stored.remove(&(chunk, segment));
    }

    async fn travel(&self) -> Result<(), Rejection> {
        executor::sleep(Duration::from_micros(self.random() % 4000)).await;
        if self.state().is_down { Err(failure(CANNOT_CONNECT_NOW, "the store is down")) } else { Ok(()) }
    }

    fn has_flaw(&self) -> bool {
        self.random().is_multiple_of(FLAWED_ONE_IN) && self.state().is_flawed
    }

    fn with<T>(&self, object: TieredSegment, read: impl FnOnce(&[u8]) -> T) -> Result<T, Rejection> {
        let state = self.state();
        let stored = state.stored.get(&(object.chunk, object.segment));
        stored.map(|bytes| read(bytes)).ok_or_else(|| failure(DATA_CORRUPTED, "an object is missing"))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }
}

impl TierBackend for SimulatedObjects {
    fn random(&self) -> u64 {
        let mut state = self.state();
        state.draws += 1;
        xxhash_rust::xxh3::xxh3_64_with_seed(&state.draws.to_le_bytes(), state.seed)
    }

    fn write<'a>(
        &'a self,
        object: TieredSegment,
        parts: LocalBoxStream<'a, Result<Bytes, Rejection>>,
    ) -> LocalBoxFuture<'a, Result<(), Rejection>> {
        let written = async move {
            let mut bytes = parts.try_collect::<Vec<_>>().await?.concat();
            self.travel().await?;
            if self.has_flaw() {
                bytes.iter_mut().for_each(|byte| *byte ^= 1);
            }
            if !self.has_flaw() {
                self.state().stored.insert((object.chunk, object.segment), bytes);
            }
            if self.has_flaw() { Err(failure(CANNOT_CONNECT_NOW, "the answer is lost")) } else { Ok(()) }
        };
        written.boxed_local()
    }

    fn checksum(&self, object: TieredSegment) -> LocalBoxFuture<'_, Result<u32, Rejection>> {
        async move { self.travel().await.and_then(|()| self.with(object, crc32c::crc32c)) }.boxed_local()
    }

    fn read(&self, object: TieredSegment, range: Range<u64>) -> LocalBoxFuture<'_, Result<Vec<u8>, Rejection>> {
        let read = async move {
            self.travel().await?;
            let mut bytes = self.with(object, |all| all[range.start as usize..range.end as usize].to_vec())?;
            let (rots, mut state) = (self.has_flaw(), self.state());
            if rots && state.once_rotten.insert(object.segment) {
                state.rotten.insert(object.segment);
            }
            if state.rotten.contains(&object.segment) {
                bytes.iter_mut().for_each(|byte| *byte ^= 1);
            }
            Ok(bytes)
        };
        read.boxed_local()
    }

    fn prefetch(&self, _object: TieredSegment) {}

    fn forget(&self, object: TieredSegment) {
        self.state().rotten.remove(&object.segment);
    }
}

fn failure(sqlstate: &str, message: &str) -> Rejection {
    Rejection::Statement { sqlstate: sqlstate.to_owned(), message: message.to_owned() }
}
