//! Placements of small cases, and the evenness of large ones.

use std::collections::{BTreeMap, BTreeSet};

use meridian_proto::slot::shard_of;
use meridian_proto::{GroupId, Slot};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::*;

fn candidate(node: u64, weight: u32) -> CandidateNode {
    CandidateNode { node: NodeId(node), weight, load: 0, shard_loads: Vec::new(), zone: None, is_open: true }
}

fn problem(nodes: &[(u64, u32)], slot_count: usize, replicas: usize) -> PlacementProblem {
    let candidates = nodes.iter().map(|(node, weight)| candidate(*node, *weight)).collect();
    PlacementProblem { candidates, slot_count, replicas, may_move: true }
}

fn primaries(placement: &Placement, node: u64) -> usize {
    placement.iter().filter(|nodes| nodes.first() == Some(&NodeId(node))).count()
}

/// Number of copies that must be made to get from one placement to another.
fn new_replicas(before: &Placement, after: &Placement) -> usize {
    before.iter().zip(after).map(|(then, now)| now.iter().filter(|node| !then.contains(node)).count()).sum()
}

fn replicas_on(placement: &Placement, node: NodeId) -> usize {
    placement.iter().filter(|nodes| nodes.contains(&node)).count()
}

/// The fullest shard over the mean, counting the first `roles` nodes of each slot.
fn unevenness(problem: &PlacementProblem, placement: &Placement, roles: usize) -> f64 {
    let shards: BTreeMap<_, _> =
        problem.candidates.iter().map(|candidate| (candidate.node, candidate.weight as u16)).collect();
    let mut counts = BTreeMap::new();
    for (nodes, slot) in placement.iter().zip(0..) {
        for node in nodes.iter().take(roles) {
            *counts.entry((node, shard_of(GroupId(1), Slot(slot), 0, shards[node]))).or_insert(0) += 1;
        }
    }
    let shard_count: u32 = problem.candidates.iter().map(|candidate| candidate.weight).sum();
    f64::from(counts.values().max().unwrap() * shard_count) / f64::from(counts.values().sum::<u32>())
}

/// A cluster whose nodes have the numbers of `shards` in turn, and `zones` in runs.
fn cluster(node_count: usize, shards: &[u32], zones: usize, slots_per_shard: u32, replicas: usize) -> PlacementProblem {
    let node = |at: usize| CandidateNode {
        zone: (zones > 0).then(|| at * zones / node_count),
        ..candidate(at as u64 + 1, shards[at % shards.len()])
    };
    let candidates: Vec<CandidateNode> = (0..node_count).map(node).collect();
    let slot_count =
        candidates.iter().map(|candidate| candidate.weight * slots_per_shard).sum::<u32>().next_power_of_two() as usize;
    PlacementProblem { candidates, slot_count, replicas, may_move: true }
}

fn shape(problem: &PlacementProblem) -> String {
    let PlacementProblem { candidates, slot_count, replicas, .. } = problem;
    format!("{} nodes like {:?}, {slot_count} slots, {replicas} replicas", candidates.len(), candidates.last())
}

#[track_caller]
fn place_evenly(problem: &PlacementProblem, previous: &Placement) -> Placement {
    let placement = place(problem, previous);
    let figures = [1, problem.replicas].map(|roles| unevenness(problem, &placement, roles));
    assert!(figures.iter().all(|figure| *figure <= 1.25), "{figures:?} for {}", shape(problem));
    assert!(place(problem, &placement) == placement, "not idempotent for {}", shape(problem));
    placement
}

/// Places a cluster, then adds a node, then loses another. Each change may move a fifth more than it must.
fn check_life(mut problem: PlacementProblem) {
    let first = place_evenly(&problem, &vec![]);
    let new = NodeId(1000);
    problem.candidates.push(CandidateNode { node: new, ..problem.candidates[0].clone() });
    let grown = place_evenly(&problem, &first);
    let lost = problem.candidates.remove(1).node;
    let shrunk = place_evenly(&problem, &grown);
    let changes = [
        (new_replicas(&first, &grown), replicas_on(&grown, new)),
        (new_replicas(&grown, &shrunk), replicas_on(&grown, lost)),
    ];
    assert!(changes.iter().all(|(moved, needed)| moved * 5 <= needed * 6), "{changes:?} for {}", shape(&problem));
    for ((before, after), (_, needed)) in [(&first, &grown), (&grown, &shrunk)].into_iter().zip(changes) {
        let promoted = before.iter().zip(after).filter(|(then, now)| then[0] != now[0]).count();
        assert!(promoted <= 2 * needed, "{promoted} new primaries, {needed} new copies for {}", shape(&problem));
    }
}

/// The replicas that each node sends and receives in the repair of `lost`.
fn repair(problem: &PlacementProblem, before: &Placement, lost: NodeId) -> [BTreeMap<NodeId, usize>; 2] {
    let mut fewer = problem.clone();
    fewer.candidates.retain(|candidate| candidate.node != lost);
    let [mut sent, mut received] = [BTreeMap::new(), BTreeMap::new()];
    for (then, now) in before.iter().zip(place(&fewer, before)).filter(|(then, _)| then.contains(&lost)) {
        *sent.entry(*then.iter().find(|node| **node != lost).unwrap()).or_default() += 1;
        *received.entry(*now.iter().find(|node| !then.contains(node)).unwrap()).or_default() += 1;
    }
    [sent, received]
}

#[test]
fn the_default_number_of_slots_fills_all_shards_evenly() {
    for (nodes, shards) in [(2, 2), (2, 16), (3, 3), (4, 2), (4, 16), (6, 4), (7, 5), (16, 8), (100, 2)] {
        for replicas in 1..=3 {
            place_evenly(&cluster(nodes, &[shards], 0, 4, replicas), &vec![]);
        }
    }
}

#[test]
fn shards_stay_even_when_nodes_come_and_go() {
    for (nodes, shards) in [(3, 2), (4, 16), (6, 3), (20, 4)] {
        (1..=3).for_each(|replicas| check_life(cluster(nodes, &[shards], 0, 8, replicas)));
    }
}

#[test]
fn shards_of_unlike_nodes_stay_even() {
    for (nodes, shards) in [(8, &[2, 4][..]), (9, &[3, 4, 6]), (12, &[2, 16, 5, 8])] {
        (1..=3).for_each(|replicas| check_life(cluster(nodes, shards, 0, 8, replicas)));
    }
}

#[test]
fn shards_in_zones_stay_even() {
    for (nodes, shards, zones) in [(18, &[4][..], 3), (16, &[2], 2), (24, &[2, 4], 4)] {
        (1..=3).for_each(|replicas| check_life(cluster(nodes, shards, zones, 8, replicas)));
    }
}

#[test]
fn a_hundred_nodes_of_sixteen_shards_stay_even() {
    check_life(cluster(100, &[16], 0, 8, 2));
}

#[test]
fn all_nodes_send_and_receive_in_a_repair() {
    for replicas in 2..=3 {
        let problem = cluster(20, &[8], 0, 4, replicas);
        let former = by_node::place(&problem, &vec![]);
        for placement in [place(&problem, &vec![]), place(&problem, &former)] {
            for lost in [1, 8, 20].map(NodeId) {
                for counts in repair(&problem, &placement, lost) {
                    let (most, all) = (*counts.values().max().unwrap(), counts.values().sum::<usize>());
                    assert!(counts.len() == 19 && most * 7 <= all, "{replicas} replicas: {counts:?}");
                }
            }
        }
    }
}

#[test]
fn placements_of_the_former_rule_become_even() {
    for (nodes, shards) in [(2, 2), (4, 16), (6, 4), (20, 8)] {
        for replicas in 1..=3 {
            let problem = cluster(nodes, &[shards], 0, 4, replicas);
            let former = by_node::place(&problem, &vec![]);
            assert!(unevenness(&problem, &former, 1) >= 2.0);
            assert_eq!(place(&PlacementProblem { may_move: false, ..problem.clone() }, &former), former);
            place_evenly(&problem, &former);
        }
    }
}

#[test]
fn a_node_that_is_down_moves_no_replica() {
    let mut problem = cluster(9, &[2, 4, 3], 0, 8, 2);
    let before = place(&problem, &vec![]);
    problem.candidates[4].is_open = false;
    assert_eq!(new_replicas(&before, &place(&problem, &before)), 0);
}

#[test]
fn few_slots_are_spread_over_the_nodes() {
    let before = place(&problem(&[(4, 16)], 8, 1), &vec![]);
    let after = place(&problem(&[(4, 16), (5, 16), (6, 16), (7, 16)], 8, 1), &before);
    assert_eq!([4, 5, 6, 7].map(|node| primaries(&after, node)), [2; 4]);
}

/// Logs are replayed through both rules. A new fingerprint here means that released catalogs would change.
#[test]
fn the_results_of_both_rules_never_change() {
    let fingerprint = |rule: fn(&PlacementProblem, &Placement) -> Placement| {
        let (mut hash, mut placement) = (0_u64, Vec::new());
        for step in 0..60 {
            let shards = [&[2][..], &[4, 2], &[3, 8, 1]][step % 3];
            let mut problem = cluster(2 + step % 7, shards, step % 4, 1, 1 + step / 20);
            (problem.slot_count, problem.may_move) = (64, step % 5 > 0);
            problem.candidates[0].is_open = step % 11 > 0;
            problem.candidates[1].load = step as u64 % 2;
            placement = rule(&problem, &placement);
            hash = placement.iter().flatten().fold(hash, |hash, node| hash.wrapping_mul(1_000_003) ^ node.0);
        }
        hash
    };
    assert_eq!(
        [fingerprint(by_node::place), fingerprint(place)],
        [3_716_626_240_210_286_640, 6_948_432_056_386_046_986]
    );
}

#[test]
fn a_node_with_more_shards_gets_more_slots() {
    let placement = place(&problem(&[(4, 1), (5, 3)], 16, 1), &vec![]);
    assert_eq!((primaries(&placement, 4), primaries(&placement, 5)), (4, 12));
}

#[test]
fn slots_with_data_stay_when_a_node_joins() {
    let before = place(&problem(&[(4, 1), (5, 1)], 16, 1), &vec![]);
    let more = PlacementProblem { may_move: false, ..problem(&[(4, 1), (5, 1), (6, 1)], 16, 1) };
    assert_eq!(place(&more, &before), before);
    assert_eq!(primaries(&place(&PlacementProblem { may_move: true, ..more }, &before), 6), 5);
}

#[test]
fn only_the_slots_of_a_lost_node_move() {
    let before = place(&problem(&[(4, 1), (5, 1), (6, 1)], 12, 1), &vec![]);
    let fewer = PlacementProblem { may_move: false, ..problem(&[(4, 1), (6, 1)], 12, 1) };
    let after = place(&fewer, &before);
    assert_eq!(new_replicas(&before, &after), 4);
    assert_eq!((primaries(&after, 4), primaries(&after, 6)), (6, 6));
}

#[test]
fn without_nodes_every_slot_is_empty() {
    assert_eq!(place(&problem(&[], 2, 2), &vec![vec![NodeId(1)]]), vec![vec![]; 2]);
}

#[test]
fn single_slot_goes_to_the_least_loaded_node() {
    let mut problem = problem(&[(4, 1), (5, 1)], 1, 1);
    problem.candidates[0].load = 3;
    assert_eq!(place(&problem, &vec![]), vec![vec![NodeId(5)]]);
}

#[test]
fn a_new_node_gets_its_share_of_replicas_and_primaries() {
    let before = place(&problem(&[(4, 1), (5, 1), (6, 1)], 16, 2), &vec![]);
    let after = place(&problem(&[(4, 1), (5, 1), (6, 1), (7, 1)], 16, 2), &before);
    assert_eq!(after.iter().filter(|nodes| nodes.contains(&NodeId(7))).count(), 8);
    assert!((4..8).all(|node| (3..=5).contains(&primaries(&after, node))), "{after:?}");
}

#[test]
fn replicas_move_apart_when_nodes_get_zones() {
    let mut problem = problem(&[(4, 1), (5, 1), (6, 1), (7, 1)], 16, 2);
    let before = place(&problem, &vec![]);
    problem.candidates.iter_mut().for_each(|candidate| candidate.zone = Some(candidate.node.0 as usize / 2));
    assert!(place(&problem, &before).iter().all(|nodes| nodes[0].0 / 2 != nodes[1].0 / 2));
}

fn random_problem(random: &mut ChaCha8Rng) -> PlacementProblem {
    let nodes = random.random_range(0..9);
    let candidates = (0..nodes)
        .map(|node| CandidateNode {
            node: NodeId(node + 1),
            weight: random.random_range(1..9),
            load: random.random_range(0..50),
            shard_loads: Vec::new(),
            zone: random.random_bool(0.7).then(|| random.random_range(0..3)),
            is_open: random.random_bool(0.9),
        })
        .collect();
    PlacementProblem {
        candidates,
        slot_count: 1 << random.random_range(0..7),
        replicas: random.random_range(1..4),
        may_move: random.random_bool(0.5),
    }
}

#[test]
fn every_seed_gives_a_whole_and_stable_placement() {
    for seed in 0..500 {
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        let first = random_problem(&mut random);
        let before = place(&first, &vec![]);
        let mut second = random_problem(&mut random);
        second.slot_count = first.slot_count;
        let after = place(&second, &before);

        let replicas = second.replicas.min(second.candidates.len());
        assert!(after.iter().all(|nodes| nodes.len() == replicas), "seed {seed}");
        assert_eq!(place(&second, &after), after, "seed {seed}: not idempotent");
        for nodes in &after {
            let mut unique = nodes.clone();
            unique.sort();
            unique.dedup();
            assert_eq!(unique.len(), nodes.len(), "seed {seed}: a node twice");
        }
        if second.may_move && second.candidates.iter().all(|candidate| candidate.is_open) {
            let zones = |nodes: &mut dyn Iterator<Item = &CandidateNode>| {
                nodes.map(|candidate| candidate.zone.ok_or(candidate.node)).collect::<BTreeSet<_>>().len()
            };
            let possible = zones(&mut second.candidates.iter()).min(replicas);
            for nodes in &after {
                assert_eq!(
                    zones(&mut second.candidates.iter().filter(|candidate| nodes.contains(&candidate.node))),
                    possible
                );
            }
        }
        if !second.may_move {
            let survives = |nodes: &Vec<NodeId>| nodes.first().is_some_and(|n| n.0 <= second.candidates.len() as u64);
            let kept =
                before.iter().zip(&after).filter(|(then, _)| survives(then)).all(|(then, now)| then[0] == now[0]);
            assert!(kept, "seed {seed}: moved without need");
        }
    }
}
