//! Plans carried out on a catalog, with primaries that copy at once.

use meridian_proto::command::{CommandReply, CreateHypertable, MetaCommand};
use meridian_proto::placement::{MoveChunk, NodeChange, TableChange};
use meridian_proto::release::ClusterVersion;
use meridian_proto::replicas::{InSyncProposal, LogEnd};
use meridian_proto::slot::shard_of;
use meridian_proto::{Lsn, TimeUs, wire};
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::*;
use crate::catalog::CommandOutcome;
use crate::catalog::tests::{TestCatalog, WEEK, create_table, hyper, start};

const A: NodeId = NodeId(1);
const B: NodeId = NodeId(2);

impl TestCatalog {
    /// Adds a hypertable. With one slot it has no space key.
    fn with(mut self, name: &str, factor: u16, slots: u32, weeks: i64) -> Self {
        let space = [("host", Some(slots))];
        let create = hyper(name, &space[..usize::from(slots > 1)]);
        self.ok(create_table(name));
        self.ok(MetaCommand::CreateHypertable(CreateHypertable { replication_factor: Some(factor), ..create }));
        self.allocate(
            &(0..slots).flat_map(|slot| (0..weeks).map(move |week| (name, slot, week * WEEK))).collect::<Vec<_>>(),
        );
        self
    }

    /// Applies a command as it comes from the log.
    fn place(&mut self, command: PlacementCommand) -> CommandOutcome {
        assert_eq!(wire::PlacementCommand::from(command.clone()).try_into(), Ok(command.clone()));
        let before = self.catalog.clone();
        self.apply(MetaCommand::Placement(command)).inspect_err(|_| assert_eq!(self.catalog, before))
    }

    fn alter(&mut self, node: NodeId, change: NodeChange) -> CommandOutcome {
        self.place(PlacementCommand::AlterNode { node, change })
    }

    fn change_table(&mut self, name: &str, change: TableChange) -> CommandOutcome {
        self.place(PlacementCommand::AlterTables { tables: vec![self.table(name).id], change, force: false })
    }

    fn lose(&mut self, node: NodeId) {
        self.place(PlacementCommand::LoseNodes { nodes: vec![node], doubtful: vec![] }).unwrap();
    }

    fn restart(&mut self, node: NodeId, end: LogEnd) {
        let mut command = start(node, self.catalog.nodes[&node].incarnation.0 + 1, &format!("d:{node}"));
        if let MetaCommand::StartNode { log_end, .. } = &mut command {
            *log_end = end;
        }
        self.ok(command);
    }

    fn mark_slow(&mut self, node: NodeId, is_slow: bool) {
        self.ok(MetaCommand::RaiseVersion(ClusterVersion::THIRD));
        self.alter(node, NodeChange::Slow(is_slow)).unwrap();
    }

    /// Starts the moves of these chunks off the slow node, and carries them out.
    fn hold_up(&mut self, chunks: &[ChunkId]) {
        let heard = HeartbeatFacts { held_up: chunks.iter().copied().collect(), ..HeartbeatFacts::default() };
        self.catalog.plan(&heard, true).into_commands().into_iter().for_each(|step| drop(self.place(step).unwrap()));
        self.converge();
    }

    fn chunk_ids_on(&self, node: NodeId) -> Vec<ChunkId> {
        self.catalog.chunks_on(node).map(|chunk| chunk.id).collect()
    }

    fn plan(&self) -> PlacementPlan {
        self.catalog.plan(&HeartbeatFacts::default(), true)
    }

    /// One step of the leader and of each primary. No such step may cost a chunk a copy that it needs.
    fn step(&mut self) {
        let plan = self.plan();
        let before = self.catalog.clone();
        plan.into_commands().into_iter().for_each(|command| drop(self.place(command).unwrap()));
        for chunk in self.catalog.chunks.clone().values() {
            let is_moved = chunk.wanted.iter().all(|node| chunk.in_sync.contains(node) && self.catalog.lives(*node));
            let stays = |node: &NodeId| !is_moved || *node == chunk.primary || chunk.wanted.contains(node);
            let in_sync: Vec<NodeId> = chunk.nodes().filter(stays).filter(|node| self.catalog.lives(*node)).collect();
            if in_sync != chunk.in_sync {
                let proposals = vec![(chunk.id, InSyncProposal { epoch: chunk.epoch, in_sync, is_aligned: true })];
                self.catalog.grant_proposals(chunk.primary, &proposals);
            }
        }
        for was in before.chunks() {
            let group = &before.groups[&before.tables[&was.table].group];
            let attached = before.data_nodes().filter(|node| group.is_attached(node.id)).count();
            let needed = was.wanted.len().min(attached).min(usize::from(group.replication_factor));
            let now = &self.catalog.chunks[&was.id];
            assert!(
                self.catalog.sound_replicas(now).count() >= needed.min(before.sound_replicas(was).count()),
                "{now:?}"
            );
        }
    }

    fn converge(&mut self) {
        for _ in 0..50 {
            self.catalog.take_changed();
            self.step();
            if self.catalog.take_changed().is_empty() {
                return;
            }
        }
        panic!("no end: {:?}", self.plan());
    }

    fn replicas_on(&self, node: NodeId) -> usize {
        self.catalog.chunks_on(node).count()
    }

    /// Numbers of the chunks that the shards lead, without the idle shards.
    fn led_by_shards(&self) -> Vec<usize> {
        let mut counts = BTreeMap::new();
        for chunk in self.catalog.chunks() {
            let origin = self.catalog.groups[&self.catalog.tables[&chunk.table].group].origin;
            *counts.entry((chunk.primary, shard_of(origin, chunk.slot, chunk.shard_offset, 2))).or_default() += 1;
        }
        counts.into_values().collect()
    }

    fn homes(&self) -> Vec<Vec<u64>> {
        self.catalog.chunks().map(|chunk| chunk.wanted.iter().map(|node| node.0).collect()).collect()
    }
}

#[test]
fn a_new_table_uses_all_shards_without_a_move() {
    for factor in 1..=3 {
        let lab = TestCatalog::new(4).with("cpu", factor, 32, 1);
        assert_eq!(lab.led_by_shards(), [4; 8]);
        assert_eq!(lab.plan().into_commands(), []);
    }
}

#[test]
fn plain_tables_use_all_shards() {
    let mut lab = TestCatalog::new(2);
    for name in ["a", "b", "c", "d", "e", "f", "g", "h"] {
        lab.ok(create_table(name));
        lab.allocate(&[(name, 0, TimeUs::NEG_INFINITY.0)]);
    }
    assert_eq!(lab.led_by_shards(), [2; 4]);
}

#[test]
fn intervals_without_a_space_key_pair_all_nodes() {
    let lab = TestCatalog::new(5).with("log", 2, 1, 20);
    assert_eq!(lab.homes().into_iter().collect::<BTreeSet<_>>().len(), 5 * 4);
    assert_eq!(lab.led_by_shards(), [2; 10]);
    assert_eq!(lab.plan().into_commands(), []);
}

#[test]
fn logs_of_earlier_releases_give_their_chunks_the_same_nodes() {
    let homes =
        |nodes, factor, slots, weeks| TestCatalog::of_earlier_release(nodes).with("cpu", factor, slots, weeks).homes();
    assert_eq!(homes(2, 1, 4, 1), [[1], [2], [1], [2]]);
    assert_eq!(homes(3, 2, 6, 1), [[1, 2], [2, 3], [3, 1], [1, 2], [2, 3], [3, 1]]);
    assert_eq!(homes(3, 2, 1, 6), [[3, 1], [1, 2], [2, 3], [3, 1], [1, 2], [2, 3]]);
}

#[test]
fn a_cluster_of_an_earlier_release_reaches_all_shards_by_moves() {
    let mut lab = TestCatalog::of_earlier_release(2).with("cpu", 1, 16, 1);
    assert_eq!((lab.led_by_shards(), lab.plan().moves.len()), (vec![8; 2], 8));
    lab.converge();
    assert_eq!(lab.led_by_shards(), [4; 4]);
}

#[test]
fn failover_takes_one_entry_and_repair_follows_node_loss() {
    let mut lab = TestCatalog::new(3).with("cpu", 2, 6, 2);
    lab.lose(A);
    assert!(lab.catalog.chunks().all(|chunk| !chunk.in_sync.contains(&A)));
    lab.converge();
    assert_eq!((lab.replicas_on(A), lab.plan().health.under_replicated), (8, 8));
    lab.alter(A, NodeChange::Lost(true)).unwrap();
    lab.converge();
    assert_eq!(
        (lab.replicas_on(A), lab.plan().health),
        (0, ReplicationHealth { chunks: 12, ..ReplicationHealth::default() })
    );
}

#[test]
fn nodes_that_die_together_stay_in_sync_and_the_longest_log_leads() {
    let mut lab = TestCatalog::new(2).with("cpu", 2, 1, 1);
    lab.place(PlacementCommand::LoseNodes { nodes: vec![A], doubtful: vec![B] }).unwrap();
    lab.lose(B);
    lab.restart(A, LogEnd::Unreadable);
    lab.restart(B, LogEnd::Unreadable);
    let Chunk { id, epoch, .. } = *lab.catalog.chunks[&ChunkId(1)];
    let primary = |epoch, a, b| {
        let end = |(node, lsn)| ((id, node), (epoch, LogPosition { epoch: Epoch(1), lsn: Lsn(lsn) }));
        let heard = HeartbeatFacts { log_ends: [(A, a), (B, b)].map(end).into(), ..HeartbeatFacts::default() };
        lab.catalog.plan(&heard, true).steps.first().map(|step| step.primary)
    };
    assert_eq!((primary(epoch, 9, 8), primary(epoch, 8, 9), primary(Epoch(1), 8, 9)), (Some(A), Some(B), None));
}

#[test]
fn the_most_endangered_chunks_are_repaired_first_and_few_at_a_time() {
    let mut lab = TestCatalog::new(4).with("thrice", 3, 4, 40).with("twice", 2, 4, 10);
    lab.lose(A);
    lab.alter(A, NodeChange::Lost(true)).unwrap();
    let PlacementPlan { steps, moves, .. } = lab.plan();
    let started: Vec<_> =
        steps.iter().filter(|step| !step.wanted.contains(&A) && lab.catalog.chunks[&step.chunk].lists(A)).collect();
    assert_eq!(lab.catalog.chunks[&started[0].chunk].table, lab.table("twice").id);
    assert!(moves.len() >= 140 && started.len() <= 3 * COPIES_PER_NODE_MAX / 2, "{}", started.len());
}

#[test]
fn a_new_node_fills_and_a_drained_one_empties() {
    let mut lab = TestCatalog::new(2).with("cpu", 2, 6, 2).with("log", 1, 1, 9);
    assert_eq!(lab.alter(A, NodeChange::Draining(true)).unwrap_err().sqlstate(), "TS170");
    let new = lab.add_data_node(3);
    lab.converge();
    assert_eq!(lab.replicas_on(new), 8 + 3);
    lab.alter(A, NodeChange::Draining(true)).unwrap();
    lab.converge();
    lab.ok(MetaCommand::RemoveNode { node: A });
}

#[test]
fn a_detached_node_keeps_its_replicas_until_replaced() {
    let mut lab = TestCatalog::new(2).with("cpu", 2, 2, 1);
    let spare = lab.add_data_node(3);
    lab.lose(spare);
    lab.change_table("cpu", TableChange::Detach(A)).unwrap();
    lab.converge();
    assert_eq!(lab.replicas_on(A), 2);
    lab.restart(spare, LogEnd::Whole);
    lab.converge();
    assert_eq!((lab.replicas_on(A), lab.replicas_on(spare)), (0, 2));
}

#[test]
fn a_table_keeps_its_shards_when_leaving_and_rejoining_its_group() {
    let mut lab = TestCatalog::new(2).with("cpu", 1, 4, 1).with("disk", 1, 4, 1);
    lab.change_table("cpu", TableChange::ReplicationFactor(2)).unwrap();
    assert_eq!((lab.group("cpu").origin, lab.group("disk").replication_factor), (lab.group("disk").id, 1));
    lab.change_table("disk", TableChange::ReplicationFactor(2)).unwrap();
    assert_eq!(lab.group("cpu"), lab.group("disk"));
}

#[test]
fn replay_rejects_factors_that_an_earlier_release_rejected() {
    let mut lab = TestCatalog::new(2);
    lab.ok(create_table("cpu"));
    let logged =
        wire::CreateHypertable { replication_factor: Some(2), may_replicate: false, ..hyper("cpu", &[]).into() };
    assert!(lab.apply(MetaCommand::CreateHypertable(logged.try_into().unwrap())).is_err());
}

#[test]
fn one_node_is_slow_at_a_time_and_none_before_the_third_version() {
    let mut lab = TestCatalog::new(2);
    assert_eq!(lab.alter(A, NodeChange::Slow(true)).unwrap_err().sqlstate(), "55000");
    lab.mark_slow(B, true);
    lab.mark_slow(A, true);
    assert_eq!(lab.catalog.nodes().map(|node| node.condition()).collect::<Vec<_>>(), ["slow", "active"]);
    lab.catalog.take_changed();
    assert_eq!(Catalog::decode(&lab.catalog.encode()).unwrap(), lab.catalog);
}

#[test]
fn a_slow_node_loses_its_primaries_and_its_written_chunks_until_it_returns() {
    let mut lab = TestCatalog::new(4).with("cpu", 2, 8, 2);
    let (homes, led, own) = (lab.homes(), lab.led_by_shards(), lab.chunk_ids_on(A));
    lab.mark_slow(A, true);
    lab.converge();
    assert!(lab.catalog.chunks().all(|chunk| chunk.primary != A));

    lab.hold_up(&own[..3]);
    assert_eq!(lab.chunk_ids_on(A), own[3..]);
    assert_eq!(lab.plan().health.under_replicated, 0);

    lab.mark_slow(A, false);
    lab.converge();
    assert_eq!((lab.homes(), lab.led_by_shards()), (homes, led));
}

#[test]
fn a_full_stand_in_keeps_its_chunks_from_the_slow_node() {
    let mut lab = TestCatalog::new(3).with("cpu", 2, 6, 1);
    lab.mark_slow(A, true);
    lab.converge();
    lab.hold_up(&lab.chunk_ids_on(A));
    assert_eq!(lab.replicas_on(A), 0);

    lab.alter(B, NodeChange::Full(true)).unwrap();
    lab.converge();
    assert_eq!(lab.replicas_on(A), 0);
}

#[test]
fn new_chunks_avoid_a_slow_node_but_have_all_their_replicas() {
    for (node_count, factor, has_replicas) in [(3, 1, false), (3, 2, false), (2, 2, true), (3, 3, true), (4, 3, true)] {
        let mut lab = TestCatalog::new(node_count);
        lab.mark_slow(A, true);
        let mut lab = lab.with("cpu", factor, 8, 1);
        assert!(lab.catalog.chunks().all(|chunk| chunk.primary != A && chunk.in_sync.len() == usize::from(factor)));
        lab.converge();
        assert_eq!(lab.replicas_on(A) > 0, has_replicas, "{factor} replicas on {node_count} nodes");
    }
}

#[test]
fn no_chunk_leaves_a_zone_for_the_sake_of_a_slow_node() {
    let mut lab = TestCatalog::new(3);
    for (node, zone) in [(A, "a"), (B, "b"), (NodeId(3), "b")] {
        lab.alter(node, NodeChange::Zone(zone.to_owned())).unwrap();
    }
    let mut lab = lab.with("cpu", 2, 4, 1);
    lab.mark_slow(A, true);
    lab.converge();
    lab.hold_up(&lab.chunk_ids_on(A));
    assert_eq!(lab.replicas_on(A), 4);
}

#[test]
fn a_spared_replica_is_no_move() {
    let mut lab = TestCatalog::new(4).with("cpu", 3, 4, 1);
    lab.mark_slow(A, true);
    lab.converge();
    for chunk in lab.catalog.chunks_on(A).cloned().collect::<Vec<_>>() {
        let in_sync = chunk.in_sync.iter().copied().filter(|node| *node != A).collect();
        let proposals = vec![(chunk.id, InSyncProposal { epoch: chunk.epoch, in_sync, is_aligned: true })];
        lab.place(PlacementCommand::Propose { node: chunk.primary, proposals }).unwrap();
    }
    let plan = lab.plan();
    assert_eq!((plan.health.under_replicated, plan.moves.len()), (3, 0));
}

fn disturb(lab: &mut TestCatalog, random: &mut ChaCha8Rng) -> CommandOutcome {
    let nodes: Vec<NodeId> = lab.catalog.nodes.keys().copied().collect();
    let (node, table) = (*nodes.choose(random).unwrap(), *["cpu", "log"].choose(random).unwrap());
    let chunk = ChunkId(random.random_range(1..=14));
    match random.random_range(0..15) {
        0 => lab.lose(node),
        1 | 2 => lab.restart(node, LogEnd::Whole),
        3 => return Ok(CommandReply::Node(lab.add_data_node(lab.catalog.counters.node + 1))),
        4 => return lab.alter(node, NodeChange::Lost(true)),
        5 => return lab.alter(node, NodeChange::Draining(random.random())),
        6 => return lab.alter(node, NodeChange::Zone(random.random_range(0..2).to_string())),
        7 => return lab.alter(node, NodeChange::Full(random.random())),
        8 => return lab.place(PlacementCommand::ReplaceNode { node }),
        9 => return lab.place(PlacementCommand::DeleteNode { node, force: nodes.len() > 3 }),
        10 => return lab.place(PlacementCommand::DiscardReplica { chunk, node }),
        11 => return lab.change_table(table, TableChange::ReplicationFactor(random.random_range(1..=3))),
        12 => return lab.change_table(table, TableChange::Detach(node)),
        13 => return lab.change_table(table, TableChange::Block(node)),
        _ => {
            let (source, operation) = (lab.catalog.chunks[&chunk].primary, "by_hand".to_owned());
            let request = MoveChunk { chunk, source, destination: node, keeps_source: random.random(), operation };
            return lab.place(PlacementCommand::MoveChunk(request));
        }
    }
    Ok(CommandReply::Done)
}

#[test]
fn every_seed_converges_with_all_replicas() {
    for seed in 0..100 {
        println!("seed {seed}");
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        let mut lab = TestCatalog::new(4).with("cpu", 2, 4, 2).with("log", 2, 1, 6);
        for _ in 0..30 {
            if seed % 2 == 1 && random.random_bool(0.2) {
                let node = *lab.catalog.nodes.keys().copied().collect::<Vec<_>>().choose(&mut random).unwrap();
                lab.mark_slow(node, random.random_bool(0.8));
                lab.hold_up(&lab.chunk_ids_on(node));
            }
            if disturb(&mut lab, &mut random).is_ok() && random.random() {
                lab.step();
            }
        }
        lab.converge();
        for node in lab.catalog.nodes.clone().into_keys() {
            lab.restart(node, LogEnd::Whole);
        }
        for number in 100..103 {
            lab.add_data_node(number);
        }
        lab.converge();
        let plan = lab.plan();
        assert!(plan.moves.is_empty() && plan.health.under_replicated == 0, "{plan:?}");
        assert!(lab.catalog.nodes().all(|node| !node.flags.is_draining || lab.replicas_on(node.id) == 0));
        assert_eq!(Catalog::decode(&lab.catalog.encode()).unwrap(), lab.catalog);
    }
}
