//! Two whole shards as the replicas of one chunk, with the test as their network and catalog.

use std::assert_matches;
use std::pin::pin;

use futures::future::{Either, select};

use super::purges::reload;
use super::tombstones::delete;
use super::*;
use crate::pace::executor::{simulate, sleep};
use crate::replica::OutboxEntry;

const A: NodeId = NodeId(0);
const B: NodeId = NodeId(1);

struct Node {
    id: NodeId,
    disk: SimulatedDisk,
    shard: Shard<SimulatedDisk>,
}

impl Node {
    async fn start(id: NodeId, disk: SimulatedDisk) -> Self {
        let (shard, _) =
            Shard::open_on(disk.clone(), ShardOptions { node: id, ..options(&simulated()) }).await.unwrap();
        Self { id, disk, shard }
    }

    async fn crash(self) -> Self {
        drop(self.shard);
        Self::start(self.id, self.disk.crash()).await
    }

    /// The values that the node serves when it is made the only replica.
    async fn values_alone(&self, epoch: u64) -> Vec<i64> {
        self.shard.open_chunk(led(epoch, &[self.id], &[])).await.unwrap();
        scanned(&self.shard, ScanSpec { epoch: Epoch(epoch), ..scan_at(1000) }).await.unwrap().0
    }

    async fn receive(&self, epoch: u64, (upto, parts): &(Lsn, Vec<CopyPart>)) -> Result<(), Rejection> {
        self.shard.receive_chunk(led(epoch, &[A], &[B]), *upto, futures::stream::iter(parts.clone())).await
    }

    async fn verify(&self) -> Result<(), Rejection> {
        self.shard.verify_chunk(CHUNK, &async |_| Ok(())).await
    }

    fn sizes(&self) -> ChunkSizes {
        self.shard.chunk_sizes(CHUNK).unwrap()
    }
}

/// The chunk with the first in-sync replica as its primary.
fn led(epoch: u64, in_sync: &[NodeId], lagging: &[NodeId]) -> ChunkSpec {
    let alone = ReplicaSet::alone(in_sync[0], Epoch(epoch));
    let replicas = ReplicaSet { in_sync: in_sync.into(), lagging: lagging.into(), wanted: vec![A, B], ..alone };
    ChunkSpec { replicas, ..spec(CHUNK, EPOCH, 10) }
}

/// Carries messages and gives ticks for a while; returns the requests for copies and new epochs.
async fn exchange(a: &Node, b: &Node) -> Vec<OutboxEntry> {
    let mut requests = Vec::new();
    for (from, to) in [(a, b), (b, a)].repeat(15) {
        from.shard.tick();
        for (chunk, outgoing) in from.shard.outgoing().now_or_never().unwrap_or_default() {
            match outgoing {
                OutboxEntry::Message { message, .. } => to.shard.deliver(chunk, from.id, message),
                request => requests.push(request),
            }
        }
        sleep(Duration::from_millis(20)).await;
    }
    requests
}

async fn connected<T>(a: &Node, b: &Node, work: impl Future<Output = Result<T, Rejection>>) -> T {
    futures::join!(work, exchange(a, b)).0.unwrap()
}

/// The position and the remaining parts of a copy.
async fn read_all(mut copy: ChunkCopy<SimulatedDisk>) -> (Lsn, Vec<CopyPart>) {
    let mut parts = Vec::new();
    while !matches!(parts.last(), Some(CopyPart::Manifest(_))) {
        parts.push(copy.next_part().await.unwrap());
    }
    (copy.upto(), parts)
}

/// A primary and its in-sync replica, with the values 0 to 9.
async fn pair(seed: u64) -> (Node, Node) {
    let (a, b) = (Node::start(A, SimulatedDisk::new(seed)).await, Node::start(B, SimulatedDisk::new(seed)).await);
    b.shard.create_chunk(led(1, &[A, B], &[])).await.unwrap();
    connected(&a, &b, a.shard.create_chunk(led(1, &[A, B], &[]))).await;
    connected(&a, &b, a.shard.write(write(1, 0..10))).await;
    (a, b)
}

#[test]
fn unreplicated_records_are_not_acknowledged_read_or_flushed() {
    simulate(1, async {
        let (a, b) = pair(1).await;
        let mut written = pin!(a.shard.append(write(2, 10..20)).await.unwrap().acknowledged());
        sleep(Duration::from_secs(1)).await;
        a.shard.flush().await.unwrap();
        assert!(written.as_mut().now_or_never().is_none());
        assert!(a.shard.begin_read(CHUNK, EPOCH, Ts(99)).now_or_never().is_none());
        assert_eq!(a.sizes().rows, 10);
        connected(&a, &b, written).await;
        assert_matches!(b.shard.begin_read(CHUNK, EPOCH, Ts(99)).await, Err(Rejection::NotPrimary { .. }));
        assert_eq!(b.crash().await.values_alone(2).await, up_to(20));
    });
}

#[test]
fn log_truncation_survives_flushes_and_crashes() {
    for seed in 0..8 {
        simulate(seed, async {
            let (mut a, b) = pair(seed).await;
            // The tail spans several log files.
            for sequence in 2..8 {
                drop(a.shard.append(write(sequence, 100..15_000)).await.unwrap());
                sleep(Duration::from_millis(100)).await;
            }
            if seed & 1 == 0 {
                a.shard.flush().await.unwrap();
            }
            if seed & 2 == 0 {
                a = a.crash().await;
            }
            a.shard.open_chunk(led(2, &[B, A], &[])).await.unwrap();
            connected(&b, &a, b.shard.open_chunk(led(2, &[B, A], &[]))).await;
            connected(&b, &a, b.shard.write(ReplicaWrite { epoch: Epoch(2), ..write(9, 10..20) })).await;
            if seed & 4 == 0 {
                a.shard.flush().await.unwrap();
                assert_eq!(a.shard.status().memtable_bytes, 0);
            }
            assert_eq!(a.crash().await.values_alone(3).await, up_to(20), "seed {seed}");
        });
    }
}

#[test]
fn replicas_follow_compression_and_purge_before_a_column_drop() {
    simulate(1, async {
        let (a, b) = pair(1).await;
        connected(&a, &b, a.shard.compress(CHUNK, EPOCH, CompressionOrder::default())).await;
        assert_eq!(b.sizes().compressed_rows, 10);
        connected(&a, &b, a.shard.write(ReplicaWrite { rows: rows(0..0), ..reload(2, 50, 0..4) })).await;
        let mut narrow = led(1, &[A, B], &[]);
        narrow.schema.version = SchemaVersion(2);
        narrow.schema.columns.pop();
        connected(&a, &b, a.shard.open_chunk(narrow)).await;
        connected(&a, &b, a.shard.decompress(CHUNK, EPOCH)).await;
        assert_eq!((b.sizes().rows, b.sizes().is_compressed), (6, false));
    });
}

#[test]
fn a_replica_purges_for_a_column_drop_before_queued_compressions() {
    simulate(1, async {
        let (a, b) = pair(1).await;
        let (running, queued) = (ChunkId(100), ChunkId(101));
        let rewrite_lock = b.shard.inner().rewrites.running.lock().await;
        for chunk in [running, queued] {
            let spec = ChunkSpec { chunk, ..led(1, &[A, B], &[]) };
            b.shard.create_chunk(spec.clone()).await.unwrap();
            connected(&a, &b, a.shard.create_chunk(spec)).await;
            connected(&a, &b, a.shard.compress(chunk, EPOCH, CompressionOrder::default())).await;
        }
        connected(&a, &b, a.shard.write(ReplicaWrite { rows: rows(0..0), ..reload(2, 50, 0..4) })).await;
        let mut narrow = led(1, &[A, B], &[]);
        narrow.schema.version = SchemaVersion(2);
        narrow.schema.columns.pop();
        connected(&a, &b, a.shard.open_chunk(narrow)).await;
        assert_eq!(b.sizes().rows, 10);

        // The queued compression never ends, so the purge runs before it or not at all.
        let queued = b.shard.inner().chunk(queued).unwrap();
        let _chunk_lock = queued.rewriting.lock().await;
        drop(rewrite_lock);
        exchange(&a, &b).await;
        assert_eq!(b.sizes().rows, 6);
    });
}

/// A primary in epoch 3 with the values 0 to 24, and a lagging replica that has missed most of them.
async fn left_behind(seed: u64) -> (Node, Node) {
    let (a, b) = pair(seed).await;
    b.shard.flush().await.unwrap();
    a.shard.open_chunk(led(2, &[A], &[])).await.unwrap();
    a.shard.write(ReplicaWrite { epoch: Epoch(2), ..write(2, 10..30) }).await.unwrap();
    a.shard.write(ReplicaWrite { epoch: Epoch(2), ..delete(3, 50, (25_000, 29_000)) }).await.unwrap();
    for node in [&a, &b] {
        node.shard.open_chunk(led(3, &[A], &[B])).await.unwrap();
    }
    assert_eq!(exchange(&a, &b).await, [OutboxEntry::Copy { to: B, epoch: Epoch(3) }]);
    (a, b)
}

#[test]
fn a_lagging_replica_joins_by_copy_and_log() {
    simulate(1, async {
        let (a, b) = left_behind(1).await;
        let copy = a.shard.copy_chunk(CHUNK, Epoch(3)).await.unwrap();
        a.shard.write(ReplicaWrite { epoch: Epoch(3), snapshot: Ts(60), ..write(4, 25..40) }).await.unwrap();
        a.shard.compress(CHUNK, Epoch(3), CompressionOrder::default()).await.unwrap();
        let copy = read_all(copy).await;
        b.receive(3, &copy).await.unwrap();
        let requests = exchange(&a, &b).await;
        assert_matches!(&requests[0], OutboxEntry::Proposal(proposal) if proposal.in_sync == [A, B]);
        let late = b.receive(3, &copy).await;
        assert_matches!(late, Err(Rejection::Conflict(_)));
        let b = b.crash().await;
        assert_eq!(b.values_alone(4).await, up_to(40), "the logged removal was that of the former replica");
        b.shard.write(ReplicaWrite { epoch: Epoch(4), ..write(2, 10..30) }).await.unwrap();
        assert_eq!(b.values_alone(4).await, up_to(40), "the dedupe window came with the copy");
    });
}

#[test]
fn power_cut_during_a_copy_leaves_no_partial_replica() {
    // The first operation writes the removal, which a power cut may keep or lose.
    let found = (0..).zip([1; 12].into_iter().chain(2..60)).map(|(seed, cut)| {
        simulate(seed, async {
            let (a, b) = left_behind(seed).await;
            let copy = read_all(a.shard.copy_chunk(CHUNK, Epoch(3)).await.unwrap()).await;
            b.disk.cut_power(cut);
            let received = b.receive(3, &copy).boxed_local();
            let is_done =
                matches!(select(received, b.disk.power_lost().boxed_local()).await, Either::Left((Ok(()), _)));
            let b = b.crash().await;
            let count = if b.shard.role(CHUNK).is_some() { b.values_alone(4).await.len() } else { 0 };
            assert!(!is_done || count == 25, "cut {cut}");
            count as i64
        })
    });
    assert_eq!(counts(&found.collect::<Vec<_>>()).into_keys().collect::<Vec<_>>(), [0, 10, 25]);
}

#[test]
fn an_absent_replica_is_never_opened_as_an_empty_one() {
    simulate(1, async {
        let a = Node::start(A, SimulatedDisk::new(1)).await;
        assert_eq!(a.shard.open_chunk(led(1, &[A], &[])).await.unwrap_err().sqlstate(), "XX001");
        assert!(a.shard.create_chunk(led(1, &[B], &[A])).await.is_err(), "a replica that is not in sync is copied");
        a.shard.create_chunk(led(1, &[A], &[])).await.unwrap();
        a.shard.remove_chunk(CHUNK).await.unwrap();
        assert!(a.shard.create_chunk(led(1, &[A], &[])).await.is_err());
        assert!(a.crash().await.shard.create_chunk(led(2, &[A], &[])).await.is_err());
    });
}

#[test]
fn a_copy_that_has_lost_the_tail_of_the_log_adds_only_the_new_segments() {
    simulate(1, async {
        let (a, b) = left_behind(1).await;
        let copy = a.shard.copy_chunk(CHUNK, Epoch(3)).await.unwrap();
        a.shard.write(ReplicaWrite { epoch: Epoch(3), snapshot: Ts(60), ..write(4, 25..40) }).await.unwrap();
        a.shard.inner().chunk(CHUNK).unwrap().state.borrow_mut().replica.forget_retained();
        let copy = read_all(copy).await;
        assert_eq!(copy.1.len(), 3, "a segment of each round, and the manifest");
        let without_end = (copy.0, copy.1[..2].to_vec());
        assert!(b.receive(3, &without_end).await.is_err());
        b.receive(3, &copy).await.unwrap();
        assert_eq!(b.crash().await.values_alone(4).await, up_to(40));
    });
}

#[test]
fn corrupt_replica_is_repaired_from_different_segments() {
    simulate(1, async {
        let (a, b) = pair(1).await;
        b.shard.flush().await.unwrap();
        connected(&a, &b, a.shard.write(write(2, 10..20))).await;
        b.verify().await.unwrap();
        b.disk.flip_bit(&file(&b.disk, ".seg"), 4100, 1);
        assert_eq!(b.verify().await.unwrap_err().sqlstate(), "XX001");
        assert_eq!(b.shard.suspect_chunks(), [CHUNK]);
        b.shard.condemn(CHUNK);
        for node in [&a, &b] {
            node.shard.open_chunk(led(2, &[A], &[B])).await.unwrap();
        }
        assert_eq!(exchange(&a, &b).await, [OutboxEntry::Copy { to: B, epoch: Epoch(2) }]);
        let good = read_all(a.shard.copy_chunk(CHUNK, Epoch(2)).await.unwrap()).await;
        a.disk.flip_bit(&file(&a.disk, ".seg"), 4100, 1);
        let rotten = read_all(a.shard.copy_chunk(CHUNK, Epoch(2)).await.unwrap()).await;
        assert_eq!(b.receive(2, &rotten).await.unwrap_err().sqlstate(), "XX001", "rot is not copied");
        b.receive(2, &good).await.unwrap();
        b.verify().await.unwrap();
        assert_eq!(b.values_alone(3).await, up_to(20));
    });
}

#[test]
fn an_outdated_replica_is_never_promoted() {
    simulate(1, async {
        let ((old, _), (a, b)) = (pair(1).await, pair(1).await);
        connected(&a, &b, a.shard.write(write(2, 10..20))).await;
        let old = old.crash().await;
        b.shard.open_chunk(led(2, &[A, B], &[])).await.unwrap();
        let (opened, requests) = futures::join!(old.shard.open_chunk(led(2, &[A, B], &[])), exchange(&old, &b));
        assert!(opened.is_err() && requests.contains(&OutboxEntry::Outdated));
        assert!(old.shard.open_chunk(led(3, &[A], &[B])).await.is_err());
        assert_eq!(b.values_alone(3).await, up_to(20));
    });
}
