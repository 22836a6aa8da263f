//! A search for keys reports changes that it cannot see, and gives up at its limits (R46).

use meridian_proto::rows::decode_rows;

use super::purges::reload;
use super::*;
use crate::pace::executor::simulate;
use crate::visibility::ReaderView;

/// A search for the key (host, time) of these values' rows, in the latest state.
fn search(values: impl IntoIterator<Item = i64>) -> KeySearch {
    KeySearch {
        chunk: CHUNK,
        epoch: EPOCH,
        schema_version: SchemaVersion(1),
        view: ReaderView { snapshot: Ts(u64::MAX), ..ReaderView::default() },
        is_fenced: false,
        positions: vec![0, 1],
        values: decode_rows(&rows(values), &schema().arrow()).unwrap().columns()[..2].to_vec(),
        wants_whole_rows: false,
        bytes_max: usize::MAX,
        duration_max: Duration::from_secs(3600),
    }
}

/// The number of matches, and whether a change was unseen.
async fn find(shard: &Shard<SimulatedDisk>, value: i64) -> (usize, bool) {
    let matches = shard.find_keys(&search([value])).await.unwrap();
    (matches.rows.iter().map(RecordBatch::num_rows).sum(), matches.has_unseen)
}

#[test]
fn only_undecided_writes_of_the_same_key_are_reported() {
    simulate(1, async {
        let (_disk, shard) = open_simulated(1).await;
        let pending = shard.append(write(1, [10])).await.unwrap();
        assert_eq!([find(&shard, 10).await, find(&shard, 5).await], [(0, true), (0, false)]);
        pending.acknowledged().await.unwrap();
        shard.write(write_intent(2, 0, OTHER, [20])).await.unwrap();
        for _ in 0..2 {
            assert_eq!(
                [find(&shard, 10).await, find(&shard, 15).await, find(&shard, 20).await],
                [(1, false), (0, false), (0, true)]
            );
            shard.flush().await.unwrap();
        }
        shard.close().await;
    });
}

#[test]
fn a_key_that_is_updated_during_the_search_never_seems_free() {
    simulate(1, async {
        let (_disk, shard) = open_simulated(1).await;
        shard.write(write(1, 0..10)).await.unwrap();
        shard.flush().await.unwrap();
        // The search has passed the memtable, and waits for its segment.
        let mut finding = Box::pin(find(&shard, 3));
        assert!(finding.as_mut().now_or_never().is_none());
        shard.write(reload(2, 20, [3])).await.unwrap();
        values_at(&shard, 30).await;
        assert_eq!(finding.await, (0, true));
        shard.close().await;
    });
}

#[test]
fn a_search_gives_up_on_too_many_rows_and_on_a_slow_disk() {
    simulate(1, async {
        let (_disk, shard) = open_simulated(1).await;
        shard.write(write(1, 0..100)).await.unwrap();
        shard.flush().await.unwrap();
        let is_partial = async |search: KeySearch| shard.find_keys(&search).await.unwrap().is_partial;
        assert!(is_partial(KeySearch { duration_max: Duration::ZERO, ..search(0..100) }).await);
        assert!(is_partial(KeySearch { bytes_max: 100, ..search(0..100) }).await);
        assert!(!is_partial(KeySearch { bytes_max: 100, ..search([7]) }).await);
        shard.close().await;
    });
}
