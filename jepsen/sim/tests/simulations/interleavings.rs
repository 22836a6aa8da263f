//! Interleavings that break the protocol when one of its rules is missing, played step by step. Each must keep every
//! promise, and must break one with each bug that it names. Interleavings within one shard are tests of the engine.

use std::rc::Rc;

use futures::join;
use jepsen_sim::cluster::ClusterBug::{self, *};
use jepsen_sim::cluster::LinkFault::{Cut, Slow};
use jepsen_sim::cluster::SimStatement::{Delete, Insert, Update, Upsert};
use jepsen_sim::cluster::{
    CrashEffect, EventCounts, GATEWAYS, META, NODES, SimCluster, SimGateway, SimTransaction, pass, play, replicas,
};
use meridian_proto::replicas::ReplicaSet;
use meridian_proto::{ChunkId, NodeId};

/// The first primary of chunk X, its second replica, a third or new one, and the only replica of chunk Y.
const P: NodeId = NODES[0];
const B: NodeId = NODES[1];
const N: NodeId = NODES[2];
const D: NodeId = NODES[3];
const X: ChunkId = ChunkId(1);
const Y: ChunkId = ChunkId(2);
/// Address of the first gateway.
const G: NodeId = GATEWAYS[0];
/// Seeds of each interleaving. They vary the latencies and the order of tasks.
const SEEDS: u64 = 8;

/// Plays a script with the cluster and its two gateways, and with chunk X on these nodes.
fn check(
    x: &[NodeId],
    plants: &[ClusterBug],
    script: impl AsyncFn(&Rc<SimCluster>, &Rc<SimGateway>, &Rc<SimGateway>),
) -> EventCounts {
    check_with(&replicas(x), plants, script)
}

fn check_with(
    x: &ReplicaSet,
    plants: &[ClusterBug],
    script: impl AsyncFn(&Rc<SimCluster>, &Rc<SimGateway>, &Rc<SimGateway>),
) -> EventCounts {
    let run = |seed, plant| {
        play(seed, plant, async |cluster| {
            cluster.create_chunk(x.clone());
            cluster.create_chunk(replicas(&[D]));
            cluster.until_whole().await;
            script(cluster, &cluster.gateway(G), &cluster.gateway(GATEWAYS[1])).await;
        })
    };
    let sound = (0..SEEDS).map(|seed| run(seed, None).unwrap_or_else(|broken| panic!("seed {seed}: {broken}")));
    let summary = sound.flatten().collect();
    for plant in plants.iter().filter(|plant| plant.is_built_in()) {
        let broken = (0..SEEDS).find_map(|seed| run(seed, Some(*plant)).err());
        println!("{plant:?}: {}", broken.unwrap_or_else(|| panic!("{plant:?} is not caught")));
    }
    summary
}

/// An open transaction with a row in each chunk; the first chunk gets its commit record.
async fn with_intents(gateway: &Rc<SimGateway>, chunks: &[ChunkId]) -> SimTransaction {
    let mut transaction = gateway.begin();
    for chunk in chunks {
        transaction.run(*chunk, Insert).await.unwrap();
    }
    transaction
}

/// Inserts into X, and does something else once the write was sent. True if the insert has committed.
async fn insert_and(gateway: &Rc<SimGateway>, meanwhile: impl Future<Output = ()>) -> bool {
    let later = async {
        pass(15).await;
        meanwhile.await;
    };
    join!(gateway.execute(X, Insert), later).0
}

async fn after(ms: u64, act: impl FnOnce()) {
    pass(ms).await;
    act();
}

async fn fail_over(cluster: &SimCluster) {
    let old = cluster.set_of(X).primary;
    cluster.crash(old, CrashEffect::LostTail);
    cluster.until(X, |set| !set.in_sync.contains(&old)).await;
}

mod lost_or_doubled {
    use super::*;

    #[test]
    fn primary_restarts_without_replicated_record() {
        let summary = check(&[P, B], &[RestartKeepsEpoch], async |cluster, g, h| {
            cluster.slow_disk(P, 50);
            let restart = async {
                cluster.crash(P, CrashEffect::LostTail);
                cluster.heal();
                assert!(h.execute(X, Insert).await);
            };
            assert!(insert_and(g, restart).await);
            fail_over(cluster).await;
            assert_eq!(h.count().await, Ok(2));
        });
        assert!(summary.contains_key("cuts"));
    }

    #[test]
    fn write_arrives_while_replica_joins() {
        check(&[P, B], &[NoJointAcknowledgement], async |cluster, g, h| {
            cluster.move_chunk(X, &[P, B, N]);
            let mut transaction = with_intents(g, &[X]).await;
            let planned = transaction.plan(X, Insert).await.unwrap();
            cluster.network.set(META, P, Cut);
            cluster.until(X, |set| set.in_sync.contains(&N)).await;
            cluster.network.set(P, N, Slow(40));
            join!(transaction.write(planned), after(15, || cluster.heal())).0.unwrap();
            assert!(transaction.end(true).await);
            cluster.crash(B, CrashEffect::LostTail);
            fail_over(cluster).await;
            assert_eq!(h.count().await, Ok(2));
        });
    }

    #[test]
    fn record_reaches_one_of_two_replicas_before_two_failovers() {
        check(&[P, B, N], &[ServeBeforeAligned, FlushBeforeAcknowledged], async |cluster, g, h| {
            cluster.network.set(P, N, Cut);
            assert!(insert_and(g, fail_over(cluster)).await);
            assert_eq!(h.count().await, Ok(1));
            fail_over(cluster).await;
            assert_eq!(h.count().await, Ok(1));
        });
    }

    #[test]
    fn a_later_sequence_overtakes_an_earlier_one() {
        check(&[P, B], &[HighestSequenceDedupe], async |cluster, g, h| {
            cluster.network.set(G, P, Cut);
            let overtake = async {
                cluster.heal();
                assert!(g.execute(X, Insert).await);
                fail_over(cluster).await;
            };
            assert!(insert_and(g, overtake).await);
            assert_eq!(h.count().await, Ok(2));
        });
    }

    #[test]
    fn record_chunk_is_dropped_before_resolution() {
        check(&[P, B], &[DropRecordChunk], async |cluster, g, h| {
            assert!(with_intents(g, &[X, Y]).await.decide(true).await.unwrap().is_some());
            let undecided = with_intents(h, &[X, Y]).await;
            cluster.drop_chunk(X);
            pass(200).await;
            assert!(!undecided.end(true).await);
            cluster.until_whole().await;
            assert_eq!(h.count().await, Ok(1));
        });
    }

    #[test]
    fn record_chunk_moves_before_resolution() {
        check(&[P], &[ReaderAsksNobody], async |cluster, g, h| {
            let transaction = with_intents(g, &[X, Y]).await;
            transaction.decide(true).await.unwrap();
            cluster.move_chunk(X, &[N]);
            cluster.until(X, |set| set.in_sync == [N]).await;
            assert_eq!(h.count().await, Ok(2));
        });
    }

    #[test]
    fn an_order_to_clean_up_arrives_after_the_chunk_has_moved_back() {
        check(&[P, N], &[LateCleanUpOrder], async |cluster, g, _| {
            assert!(g.execute(X, Insert).await);
            cluster.network.set(META, N, Slow(1500));
            cluster.move_chunk(X, &[P]);
            cluster.until_whole().await;
            pass(100).await;
            cluster.heal();
            cluster.move_chunk(X, &[P, N]);
            pass(1600).await;
            fail_over(cluster).await;
            assert_eq!(g.count().await, Ok(1));
        });
    }

    #[test]
    fn replica_with_torn_wal_starts_first_after_power_cut() {
        check(&[P, B], &[RotTakenForTorn], async |cluster, g, _| {
            assert!(g.execute(X, Insert).await);
            cluster.crash(P, CrashEffect::TornTail);
            cluster.crash(B, CrashEffect::RottenTail);
            cluster.start(B);
            assert!(g.count().await.is_err(), "the chunk waits");
            cluster.start(P);
            assert_eq!(g.count().await, Ok(1));
        });
    }

    #[test]
    fn tombstones_surround_replica_copy() {
        check(&[P], &[], async |cluster, g, _| {
            assert!(with_intents(g, &[X; 12]).await.end(true).await);
            cluster.network.set(P, N, Slow(10));
            cluster.move_chunk(X, &[N]);
            for _ in 0..10 {
                assert!(g.execute(X, Delete).await);
            }
            cluster.until_whole().await;
            assert_eq!(g.count().await, Ok(2));
        });
    }

    #[test]
    fn a_primary_comes_back_with_an_empty_disk() {
        check(&[P, B], &[], async |cluster, g, _| {
            assert!(g.execute(X, Insert).await);
            cluster.crash(P, CrashEffect::EmptyDisk);
            cluster.start(P);
            assert_eq!(g.count().await, Ok(1));
        });
    }

    #[test]
    fn full_disk_rejects_replicated_record() {
        check(&[P, B], &[], async |cluster, g, _| {
            cluster.fill_disk(P, true);
            assert!(insert_and(g, async { cluster.heal() }).await);
            assert!(cluster.set_of(X).epoch.0 > 1);
            assert_eq!(g.count().await, Ok(1));
        });
    }
}

mod wrong_without_faults {
    use super::*;

    #[test]
    fn a_reader_meets_a_pending_record() {
        check(&[P, B], &[ReaderSkipsPending], async |cluster, g, h| {
            cluster.slow_disk(B, 40);
            assert!(insert_and(g, async { assert_eq!(h.count().await, Ok(1)) }).await);
        });
    }

    #[test]
    fn stale_gateway_misses_new_chunk() {
        check(&[P], &[StaleView], async |cluster, g, h| {
            assert_eq!(h.count().await, Ok(0));
            assert!(g.execute(cluster.create_chunk(replicas(&[N])), Insert).await);
            assert_eq!(h.count().await, Ok(1));
        });
    }

    #[test]
    fn stale_timestamp_is_available_after_commit() {
        check(&[P], &[CachedTimestamp, UnconfirmedTimestamp], async |cluster, g, h| {
            assert_eq!(h.count().await, Ok(0));
            cluster.change_leader();
            while !g.execute(X, Insert).await {}
            for _ in 0..20 {
                assert_ne!(h.count().await, Ok(0));
            }
        });
    }

    #[test]
    fn reader_passes_participant_before_intent_arrives() {
        check(&[P], &[CommitBeforeLastIntent], async |_, g, h| {
            let mut transaction = with_intents(g, &[X]).await;
            let planned = transaction.plan(Y, Insert).await.unwrap();
            let snapshot = h.snapshot().await.unwrap();
            h.read(&snapshot, Y).await.unwrap();
            transaction.write(planned).await.unwrap();
            assert!(transaction.end(true).await);
            assert_eq!(h.read_all(&snapshot).await, Ok(0));
        });
    }

    #[test]
    fn many_commits_do_not_run_ahead_of_the_oracle() {
        check(&[P], &[], async |_, g, h| {
            futures::future::join_all((0..20).map(|_| g.execute(X, Insert))).await;
            assert_eq!(h.count().await, Ok(20));
        });
    }

    #[test]
    fn two_updates_of_a_row_meet_in_one_group_commit() {
        check(&[P, B], &[YieldBeforeAppend], async |_, g, h| {
            assert!(g.execute(X, Insert).await);
            let (mut one, mut other) = (g.begin(), h.begin());
            let plans = (one.plan(X, Update).await.unwrap(), other.plan(X, Update).await.unwrap());
            drop(join!(one.write(plans.0), other.write(plans.1)));
            assert_ne!(one.end(true).await, other.end(true).await);
        });
    }

    #[test]
    fn replica_is_read_before_it_learns_of_acknowledgement() {
        check(&[P, B], &[InSyncReplicaServesReads], async |_, g, _| {
            assert!(g.execute(X, Insert).await);
            let snapshot = g.snapshot().await.unwrap();
            assert_eq!(g.read(&snapshot, X).await.unwrap().len(), 1);
        });
    }

    #[test]
    fn tombstone_hits_committed_unresolved_intent() {
        check(&[P, B], &[OutcomeNotLogged], async |cluster, g, h| {
            with_intents(g, &[Y, X]).await.decide(true).await.unwrap();
            assert!(h.execute(X, Delete).await);
            fail_over(cluster).await;
            assert_eq!(h.count().await, Ok(1));
        });
    }

    #[test]
    fn intent_holds_its_key_across_failover() {
        check(&[P, B], &[], async |cluster, g, h| {
            let mut first = g.begin();
            first.run(X, Upsert(1)).await.unwrap();
            assert!(!h.execute(X, Upsert(1)).await);
            fail_over(cluster).await;
            assert!(!h.execute(X, Upsert(1)).await);
            assert_eq!(join!(first.end(true), h.execute(X, Upsert(1))), (true, true));
            assert_eq!(h.count().await, Ok(1));
        });
    }

    #[test]
    fn tombstone_meets_uncommitted_tombstone() {
        check(&[P], &[], async |_, g, h| {
            assert!(g.execute(X, Insert).await);
            let mut first = g.begin();
            first.run(X, Delete).await.unwrap();
            assert_eq!(h.begin().run(X, Delete).await.unwrap_err().sqlstate(), "40001");
            assert!(first.end(true).await);
        });
    }

    #[test]
    fn a_gateway_is_lost_with_ddl_and_rows() {
        check(&[P], &[TwoCommitPoints], async |cluster, g, h| {
            for is_decided in [false, true] {
                let mut transaction = g.begin();
                transaction.define();
                transaction.run(X, Insert).await.unwrap();
                if is_decided {
                    transaction.decide(true).await.unwrap();
                }
            }
            cluster.crash(G, CrashEffect::LostTail);
            assert_eq!(h.count().await, Ok(1));
        });
    }
}

mod wrong_under_faults {
    use super::*;

    #[test]
    fn a_deposed_primary_answers_old_snapshots_only() {
        check(&[P, B], &[StaleView], async |cluster, g, h| {
            let old = h.snapshot().await.unwrap();
            cluster.isolate(P);
            cluster.until(X, |set| set.in_sync == [B]).await;
            assert!(g.execute(X, Insert).await);
            assert_eq!(h.read_all(&old).await, Ok(0));
            assert_eq!(h.count().await, Ok(1));
        });
    }

    #[test]
    fn a_snapshot_was_served_by_the_former_primary() {
        check(&[P, B], &[MaxReadZeroAfterPromotion], async |cluster, g, h| {
            let transaction = with_intents(g, &[X, Y]).await;
            let snapshot = h.snapshot().await.unwrap();
            assert_eq!(h.read_all(&snapshot).await, Ok(0));
            fail_over(cluster).await;
            assert!(transaction.end(true).await);
            assert_eq!(h.read_all(&snapshot).await, Ok(0));
        });
    }

    #[test]
    fn participant_asks_deposed_primary_for_commit_record() {
        check(&[P, B], &[QuestionByOldView], async |cluster, g, h| {
            let transaction = with_intents(g, &[X, Y]).await;
            [(P, META), (META, P), (META, D)].into_iter().for_each(|(from, to)| cluster.network.set(from, to, Cut));
            cluster.until(X, |set| set.in_sync == [B]).await;
            g.snapshot().await.unwrap();
            assert!(transaction.decide(true).await.unwrap().is_some());
            cluster.network.mend(META, D);
            assert_eq!(h.count().await, Ok(2));
        });
    }

    #[test]
    fn stuck_gateway_writes_and_commits_after_abort() {
        check(&[P, B], &[], async |cluster, g, h| {
            let mut transaction = with_intents(g, &[X, Y]).await;
            cluster.process(G).unwrap().pause();
            cluster.until_whole().await;
            assert_eq!(transaction.decide(true).await, Ok(None));
            assert_eq!(transaction.run(Y, Insert).await.unwrap_err().sqlstate(), "40001");
            assert_eq!(h.count().await, Ok(0));
        });
    }

    #[test]
    fn duplicate_intent_arrives_for_forgotten_transaction() {
        for commit in [false, true] {
            check(&[P, B], &[], async |cluster, g, h| {
                cluster.network.set(G, P, Slow(500));
                let mend = after(15, || cluster.heal());
                assert_eq!(join!(with_intents(g, &[X]), mend).0.end(commit).await, commit);
                assert!(g.execute(X, Insert).await);
                pass(600).await;
                assert_eq!(h.count().await, Ok(1 + usize::from(commit)));
            });
        }
    }

    #[test]
    fn long_transaction_renews_only_at_record_chunk() {
        check(&[P, B], &[], async |cluster, g, h| {
            let transaction = with_intents(g, &[X, Y]).await;
            cluster.network.set(G, D, Cut);
            pass(2000).await;
            assert_eq!(h.count().await, Ok(0));
            assert!(transaction.end(true).await);
        });
    }

    #[test]
    fn a_row_of_the_old_schema_arrives_after_the_proof() {
        check(&[P, B], &[ProofWithoutFence], async |cluster, g, h| {
            let mut transaction = g.begin();
            let planned = transaction.plan(X, Insert).await.unwrap();
            cluster.alter_table();
            h.prove(X).await.unwrap();
            fail_over(cluster).await;
            assert_eq!(
                transaction.write(planned).await.map_err(|rejection| rejection.sqlstate() == "40001"),
                Err(true)
            );
        });
    }

    #[test]
    fn the_new_primary_has_purged_what_an_old_snapshot_needs() {
        check(&[P, B], &[CollectedVersionRead], async |cluster, g, h| {
            assert!(g.execute(X, Insert).await);
            let (old, mut copy) = (h.snapshot().await.unwrap(), h.begin());
            let planned = copy.plan(X, Insert).await.unwrap();
            assert!(g.execute(X, Delete).await);
            fail_over(cluster).await;
            assert_eq!(h.read_all(&old).await, Ok(1));
            cluster.purge(B);
            assert_eq!(h.read_all(&old).await.unwrap_err().sqlstate(), "72000");
            assert_eq!(copy.write(planned).await, Ok(()), "a pure insert depends on no read");
        });
    }

    #[test]
    fn a_lock_is_lost_with_its_primary() {
        check(&[P, B], &[LostLockIgnored], async |cluster, g, h| {
            let mut first = g.begin();
            let planned = first.plan(X, Upsert(1)).await.unwrap();
            fail_over(cluster).await;
            assert!(h.execute(X, Upsert(1)).await);
            let is_written = first.write(planned).await.is_ok();
            first.end(is_written).await;
            assert_eq!(h.count().await, Ok(1));
        });
    }

    #[test]
    fn the_meta_group_is_restored_from_a_backup() {
        check(&[P, B], &[], async |cluster, g, h| {
            let backup = cluster.meta.borrow().clone();
            fail_over(cluster).await;
            assert!(g.execute(X, Insert).await);
            cluster.heal();
            cluster.until_whole().await;
            let restore = |nodes: &[NodeId]| {
                let reports = nodes.iter().map(|node| (*node, cluster.greatest(*node))).collect();
                cluster.meta.borrow_mut().restore(&backup, &reports)
            };
            assert!(!restore(&[P, D]), "no majority");
            assert!(!restore(&[P, B, N]), "no replica of Y");
            assert!(restore(&[P, B, D]));
            assert_eq!(h.count().await, Ok(1));
        });
    }
}

mod progress {
    use super::*;

    #[test]
    fn too_few_replicas_reject_writes_and_serve_reads() {
        check_with(&ReplicaSet { in_sync_min: 2, ..replicas(&[P, B]) }, &[], async |cluster, g, _| {
            cluster.crash(B, CrashEffect::LostTail);
            assert_eq!(g.begin().run(X, Insert).await.unwrap_err().sqlstate(), "08007", "logged before the shrink");
            assert_eq!(g.begin().run(X, Insert).await.unwrap_err().sqlstate(), "57P03");
            assert_eq!(g.count().await, Ok(0));
        });
    }

    #[test]
    fn the_primary_dies_between_the_acknowledgement_and_the_answer() {
        check(&[P, B], &[RepeatUnderNewIdentity], async |cluster, g, h| {
            cluster.network.set(P, G, Cut);
            assert!(insert_and(g, fail_over(cluster)).await);
            assert_eq!(h.count().await, Ok(1));
        });
    }

    #[test]
    fn isolated_lagging_replica_delays_nobody_and_is_recopied() {
        let followed = ReplicaSet { lagging: vec![N], ..replicas(&[P, B]) };
        let summary = check_with(&followed, &[], async |cluster, g, _| {
            cluster.isolate(N);
            assert!(with_intents(g, &[X; 60]).await.end(true).await);
            assert_eq!(cluster.set_of(X), followed);
        });
        assert_eq!(summary["copies"], 2, "the primary keeps a bounded log for a lagging replica");
    }

    #[test]
    fn distant_replica_joins_under_steady_writes() {
        check(&[P], &[], async |cluster, g, h| {
            cluster.network.set(P, N, Slow(8));
            cluster.move_chunk(X, &[P, N]);
            let write = async |gateway: &Rc<SimGateway>| {
                for _ in 0..60 {
                    if cluster.set_of(X).in_sync.contains(&N) {
                        return true;
                    }
                    gateway.execute(X, Insert).await;
                }
                false
            };
            assert_eq!(join!(write(g), write(h), write(g), write(h)), (true, true, true, true));
        });
    }

    #[test]
    fn slow_replica_is_removed_only_if_redundant() {
        for in_sync_min in [1, 2] {
            check_with(&ReplicaSet { in_sync_min, ..replicas(&[P, B]) }, &[], async |cluster, g, _| {
                cluster.slow_disk(B, 600);
                assert!(g.execute(X, Insert).await);
                assert_eq!(cluster.set_of(X).in_sync.len(), in_sync_min);
            });
        }
    }

    #[test]
    fn without_the_oracle_statements_fail_and_transactions_stay() {
        check(&[P], &[], async |cluster, g, _| {
            let transaction = with_intents(g, &[X, Y]).await;
            cluster.network.set(G, META, Cut);
            assert_eq!(g.count().await.unwrap_err().sqlstate(), "57P03");
            assert!(transaction.end(true).await);
        });
    }

    #[test]
    fn a_snapshot_is_read_again_after_a_hand_over() {
        check(&[P, B], &[], async |cluster, g, h| {
            assert!(g.execute(X, Insert).await);
            let snapshot = h.snapshot().await.unwrap();
            cluster.move_chunk(X, &[N, D]);
            assert!(g.execute(X, Delete).await);
            cluster.until_whole().await;
            assert_eq!(h.read_all(&snapshot).await, Ok(1));
        });
    }

    #[test]
    fn a_shrink_and_a_promotion_race_over_a_partition() {
        check(&[P, B], &[], async |cluster, g, h| {
            cluster.network.set(P, B, Cut);
            cluster.network.set(B, P, Cut);
            cluster.network.set(P, META, Slow(cluster.network.below(400)));
            assert!(join!(g.execute(X, Insert), after(250, || cluster.network.mend(P, META))).0);
            assert_eq!((h.count().await, cluster.set_of(X).in_sync.len()), (Ok(1), 1));
        });
    }
}

mod rounds {
    use super::*;

    #[test]
    fn primary_is_lost_with_a_carried_outcome() {
        check(&[P, B], &[CarriedOutcomeTakenForLogged], async |cluster, g, h| {
            let transaction = with_intents(g, &[Y, X]).await;
            cluster.network.set(P, B, Cut);
            let later = async {
                pass(100).await;
                // This write lets Y forget the commit records that no participant needs any more.
                assert!(g.execute(Y, Insert).await);
                fail_over(cluster).await;
            };
            assert!(join!(transaction.commit_as_round(), later).0.unwrap().is_some());
            assert_eq!(h.count().await, Ok(3));
        });
    }

    #[test]
    fn key_is_wanted_while_its_commit_waits_for_the_shard() {
        check(&[P, B], &[LocksEndBeforeDecision], async |_, g, h| {
            let mut transaction = g.begin();
            transaction.run(X, Upsert(1)).await.unwrap();
            let (committed, is_replaced) = join!(transaction.commit_as_round(), h.execute(X, Upsert(1)));
            assert!(committed.unwrap().is_some() && is_replaced);
            assert_eq!(h.count().await, Ok(1));
        });
    }
}
