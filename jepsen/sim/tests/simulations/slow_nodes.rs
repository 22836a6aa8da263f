//! A slow node is judged rightly (R69), and writes stop waiting for it without a loss of safety (R61). Each planted
//! bug is caught.
//!
//! To run more seeds: `MERIDIAN_SIM_SEEDS=100000 cargo test --test simulations slow_nodes:: -- --nocapture`.

use std::cell::Cell;
use std::rc::Rc;

use futures::join;
use jepsen_sim::cluster::SimStatement::Insert;
use jepsen_sim::cluster::{
    ClusterBug, CrashEffect, GATEWAYS, NODES, SimCluster, SparingBug, pass, play, replicas, run_beside_slow_nodes,
};
use jepsen_sim::seeds::{SeedRange, again, planted};
use jepsen_sim::slowness::{self, JudgeBug, TROUBLES};
use meridian_engine::pace::executor::now;
use meridian_engine::replica::planted::{EngineBug, plant};
use meridian_proto::replicas::ReplicaSet;
use meridian_proto::{ChunkId, NodeId};

/// The primary of chunk X, its second replica, the slow node, and a new one.
const P: NodeId = NODES[0];
const B: NodeId = NODES[1];
const S: NodeId = NODES[2];
const N: NodeId = NODES[3];
const X: ChunkId = ChunkId(1);
/// Delay of the slow node's links in each direction. A round trip is longer than two ticks.
const DELAY_MS: u64 = 22;
/// Time within which a change of the in-sync set must come.
const PATIENCE_MS: u64 = 2500;
/// Time for which a wrong change must not come.
const STEADY_MS: u64 = 500;
const SCRIPT_SEEDS: u64 = 3;
const CLUSTER_SEEDS: u64 = 100;
const JUDGE_SEEDS: u64 = 30 * TROUBLES.len() as u64;

#[derive(Clone, Copy, Debug)]
enum Bug {
    Core(EngineBug),
    Sparing(SparingBug),
}

#[test]
fn only_slow_nodes_count_as_slow_and_they_return() {
    if let Err((seed, broken)) = SeedRange::asked(JUDGE_SEEDS).run(|seed| slowness::run(seed, None)) {
        panic!("{broken}\nagain: {}", again("count_as_slow", seed, None::<JudgeBug>));
    }
}

#[test]
fn each_planted_bug_of_the_judge_is_caught() {
    use JudgeBug::*;
    for (bug, harm) in [
        (OthersIgnored, "a sound node counts as slow: AllSlow"),
        (OneAccuser, "a sound node counts as slow"),
        (NoPatience, "a sound node counts as slow: ShortStalls"),
        (ZonesIgnored, "a sound node counts as slow: Nothing"),
        (TrafficIgnored, "a sound node counts as slow: BusyDisk"),
        (OwnLagIgnored, "a sound node counts as slow: BusyProcessor"),
        (LagAlwaysExcuses, "a slow node is not noticed: Starved"),
        (DisksIgnored, "a slow node is not noticed: SlowDisk"),
        (NoMargin, "a node goes in and out: NearLimit"),
        (RelapsesIgnored, "a node goes in and out: SlowUnderLoad"),
    ] {
        let is_caught = |seed| slowness::run(seed, Some(bug)).is_err_and(|broken| broken.starts_with(harm));
        assert!((0..4 * JUDGE_SEEDS).any(is_caught), "{bug:?} is not caught");
    }
}

#[test]
fn promises_hold_beside_slow_nodes() {
    let plant = planted(ClusterBug::named);
    let runs = SeedRange::asked(CLUSTER_SEEDS)
        .run(|seed| run_beside_slow_nodes(seed, plant))
        .unwrap_or_else(|(seed, broken)| panic!("{broken}\nagain: {}", again("beside_slow_nodes", seed, plant)));
    let spared_count: u64 = runs.iter().filter_map(|events| events.get("spared replicas")).sum();
    println!("{} seeds have spared {spared_count} replicas", runs.len());
    assert!(spared_count >= runs.len() as u64 / 5, "too few spared replicas");
}

#[test]
fn a_slow_replica_leaves_with_the_first_write_and_stays_out_until_its_node_returns() {
    let bugs = [
        Bug::Core(EngineBug::SparedWithoutWrite),
        Bug::Core(EngineBug::SparedReplicaJoins),
        Bug::Sparing(SparingBug::EpochsKept),
    ];
    check(&replicas(&[P, B, S]), &bugs, async |cluster| {
        cluster.mark_slow(Some(S));
        stays(cluster, |set| set.in_sync.contains(&S)).await;
        while_writing(cluster, becomes(cluster, |set| set.in_sync == [P, B])).await;
        stays(cluster, |set| set.lagging == [S]).await;

        let (gateway, started) = (cluster.gateway(GATEWAYS[0]), now());
        assert!(gateway.execute(X, Insert).await);
        assert!((now() - started).as_millis() < u128::from(2 * DELAY_MS), "a write waits for the slow node");

        cluster.delay_replication(S, 0);
        cluster.mark_slow(None);
        while_writing(cluster, becomes(cluster, |set| set.in_sync.contains(&S))).await;
    });
}

#[test]
fn a_spared_replica_joins_under_steady_writes_when_another_one_is_lost() {
    check(&replicas(&[P, B, S]), &[Bug::Core(EngineBug::DistantReplicaNotAwaited)], async |cluster| {
        cluster.mark_slow(Some(S));
        let script = async {
            becomes(cluster, |set| set.in_sync == [P, B]).await;
            cluster.crash(B, CrashEffect::LostTail);
            becomes(cluster, |set| set.in_sync == [P]).await;
            becomes(cluster, |set| set.in_sync == [P, S]).await;
            cluster.start(B);
            becomes(cluster, |set| set.in_sync == [P, B]).await;
        };
        while_writing(cluster, script).await;
    });
}

#[test]
fn a_slow_replica_stays_unless_two_others_and_the_minimum_remain() {
    for set in [replicas(&[P, S]), ReplicaSet { in_sync_min: 3, ..replicas(&[P, B, S]) }] {
        check(&set, &[Bug::Sparing(SparingBug::OthersNotCounted)], async |cluster| {
            cluster.mark_slow(Some(S));
            while_writing(cluster, stays(cluster, |set| set.in_sync.contains(&S))).await;
        });
    }
}

#[test]
fn a_slow_replica_stays_if_the_others_share_a_zone() {
    check(&replicas(&[P, B, S]), &[Bug::Sparing(SparingBug::ZonesIgnored)], async |cluster| {
        cluster.set_zones(&[(P, "a"), (B, "a"), (S, "b")]);
        cluster.mark_slow(Some(S));
        while_writing(cluster, stays(cluster, |set| set.in_sync.contains(&S))).await;
    });
}

#[test]
fn a_move_ends_beside_a_spared_replica() {
    check(&replicas(&[P, B, S]), &[Bug::Sparing(SparingBug::MoveIgnored)], async |cluster| {
        cluster.mark_slow(Some(S));
        while_writing(cluster, becomes(cluster, |set| set.in_sync == [P, B])).await;
        cluster.move_chunk(X, &[P, N, S]);
        becomes(cluster, |set| !set.lists(B)).await;
        while_writing(cluster, becomes(cluster, |set| set.in_sync == [P, N])).await;
    });
}

/// Plays a script with chunk X on these replicas and delayed links of S. It must fail with each of the bugs.
fn check(set: &ReplicaSet, bugs: &[Bug], script: impl AsyncFn(&Rc<SimCluster>)) {
    let run = |seed, bug: Option<Bug>| {
        play(seed, None, async |cluster| {
            match bug {
                Some(Bug::Core(bug)) => plant(Some(bug)),
                Some(Bug::Sparing(bug)) => cluster.plant_sparing_bug(bug),
                None => {}
            }
            cluster.create_chunk(set.clone());
            cluster.until_whole().await;
            cluster.delay_replication(S, DELAY_MS);
            script(cluster).await;
            cluster.mark_slow(None);
        })
    };
    for seed in 0..SCRIPT_SEEDS {
        run(seed, None).unwrap_or_else(|broken| panic!("seed {seed}: {broken}"));
    }

    // Bugs within the core need debug assertions.
    for bug in bugs.iter().filter(|bug| cfg!(debug_assertions) || matches!(bug, Bug::Sparing(_))) {
        let broken = (0..SCRIPT_SEEDS).find_map(|seed| run(seed, Some(*bug)).err());
        println!("{bug:?}: {}", broken.unwrap_or_else(|| panic!("{bug:?} is not caught")));
    }
}

/// Runs a script while a client writes several times in each round trip of the slow node. More writes would outrun the
/// few records that a simulated primary retains.
async fn while_writing(cluster: &SimCluster, script: impl Future<Output = ()>) {
    let has_ended = Cell::new(false);
    let writing = async {
        while !has_ended.get() {
            cluster.gateway(GATEWAYS[0]).execute(X, Insert).await;
            pass(5).await;
        }
    };
    let ending = async {
        script.await;
        has_ended.set(true);
    };
    join!(writing, ending);
}

async fn becomes(cluster: &SimCluster, is_reached: impl Fn(&ReplicaSet) -> bool) {
    for _ in 0..PATIENCE_MS {
        if is_reached(&cluster.set_of(X)) {
            return;
        }
        pass(1).await;
    }
    panic!("the replicas stay {:?}", cluster.set_of(X));
}

async fn stays(cluster: &SimCluster, holds: impl Fn(&ReplicaSet) -> bool) {
    for _ in 0..STEADY_MS {
        assert!(holds(&cluster.set_of(X)), "the replicas have become {:?}", cluster.set_of(X));
        pass(1).await;
    }
}
