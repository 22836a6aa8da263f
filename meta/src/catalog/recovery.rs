//! Makes a catalog of a data node's view, for a new meta group (R29).
//!
//! The lost group may have gone on after that view, and may come back. So everything that it counted starts far above
//! the view. Each generation leaps once more, since a group that no data node has heard of may lie in between.

use std::sync::Arc;

use meridian_proto::catalog::{CatalogDelta, CatalogObject, Chunk, ClusterSetting, NodeRole};
use meridian_proto::command::{CommandReply, JoinNode};
use meridian_proto::object::{ObjectKind, Sequence};
use meridian_proto::timeline_segment::{self, MetaRecovery};
use meridian_proto::{CatalogVersion, Epoch, NodeId, StartNonce, Ts};

use super::timeline::ORACLE_UPTO;
use super::{Catalog, Counters};

/// The setting with a ceiling for each of the [`Counters`].
const CEILINGS: &str = "ids.upto";

/// Ids between two ceilings. One in so many ids changes the catalog's version.
const CEILING_STEP: u64 = 100;

/// Leap of versions, timestamps and producers. At 100,000 timestamps a second a group needs four months for it.
const LEAP: u64 = 1 << 40;

/// Leap of epochs. It fences every request and order of the lost group.
const EPOCH_LEAP: u64 = 1 << 32;

/// Leap of OIDs and chunk ids. Clients read them as 32-bit integers, which leaves room for 2,000 recoveries.
const OBJECT_LEAP: u64 = 1_000_000;

/// Leap of the ids that people type: nodes, jobs, groups and hypertables.
const SMALL_LEAP: u64 = 10_000;

/// Least and most values that a sequence skips. A gateway takes at least 32 at a time.
const SKIP_MIN: i128 = 64;
const SKIP_MAX: i128 = 1 << 24;

/// A sequence skips 1 / this part of its values, within those limits.
const SKIP_PART: i128 = 256;

/// Times that views get a sequence's position while it advances by its skip. A view may so lack seven of them.
const STRETCHES_PER_SKIP: i128 = 8;

impl Catalog {
    /// The first catalog of the group of this `generation`, and the id of its `founder`. `view` is a whole catalog that
    /// is at least as new as any that a data node has acted on, apart from those that are `given_up`.
    ///
    /// # Errors
    /// When the view is no valid catalog, or the other arguments do not fit it.
    pub fn recover(
        view: CatalogDelta,
        (generation, nonce): (u64, StartNonce),
        given_up: &[NodeId],
        founder: JoinNode,
    ) -> Result<(Self, NodeId), String> {
        let mut catalog = Self::from_view(view)?;
        let leaps = generation.checked_sub(catalog.recovered().generation).filter(|leaps| *leaps > 0);
        let leaps = leaps.ok_or_else(|| format!("the catalog has had recovery {generation} already"))?;
        let after = CatalogVersion(catalog.version.0 + 1);
        catalog.leap(leaps).ok_or("the catalog has no ids left")?;
        catalog.nodes.retain(|_, node| node.role == NodeRole::Data);
        let CommandReply::Node(founder) = catalog.join_node(founder).map_err(|rejection| rejection.to_string())? else {
            return Err("the first access node got no id".to_owned());
        };
        catalog.give_up(given_up)?;
        let version = catalog.version;
        let oracle = ClusterSetting { name: ORACLE_UPTO.to_owned(), value: catalog.oracle_upto.to_string() };
        let recovered = MetaRecovery { generation, nonce, version }.setting();
        for setting in [oracle, catalog.ceilings(), timeline_segment::setting(after, nonce), recovered] {
            catalog.record(version, setting);
        }
        catalog.changed.clear();
        catalog.note_all_altered();
        catalog.validate().map(|()| (catalog, founder))
    }

    /// The recovery that has founded this catalog's group.
    #[must_use]
    pub fn recovered(&self) -> MetaRecovery {
        MetaRecovery::of(self.setting(timeline_segment::RECOVERED))
    }

    #[must_use]
    pub fn is_given_up(&self, node: NodeId) -> bool {
        self.setting(&timeline_segment::given_up(node)).is_some()
    }

    /// The setting that tells views the counters, rounded up.
    pub(super) fn ceilings(&self) -> ClusterSetting {
        let Counters { oid, hypertable, group, chunk, node, producer, job } = self.counters;
        let counters = [oid.into(), hypertable.into(), group.into(), chunk, node, producer, job.into()];
        let ceilings = counters.map(|counter: u64| ((counter / CEILING_STEP + 1) * CEILING_STEP).to_string());
        ClusterSetting { name: CEILINGS.to_owned(), value: ceilings.join(" ") }
    }

    /// The stretch of its values that a sequence has reached. Views get its position whenever this changes.
    pub(super) fn stretch_of(&self, oid: u32) -> Option<i128> {
        let ObjectKind::Sequence(sequence) = &self.objects.get(&oid)?.kind else { return None };
        let width = skip_of(sequence) / STRETCHES_PER_SKIP * i128::from(sequence.increment);
        i128::from(sequence.next?).checked_div_euclid(width)
    }

    /// The view's catalog, with its counters at their ceilings.
    fn from_view(view: CatalogDelta) -> Result<Self, String> {
        if view.from != CatalogVersion(0) {
            return Err("the view is not a whole catalog".to_owned());
        }
        let mut catalog = Self { version: view.to, ..Self::default() };
        for catalog_object in view.changed {
            match catalog_object {
                CatalogObject::Table(table) => catalog.put_table(table),
                CatalogObject::Group(group) => catalog.put_group(group),
                CatalogObject::Chunk(chunk) => catalog.put_chunk(chunk),
                CatalogObject::Node(node) => catalog.put_node(node),
                CatalogObject::Setting(setting) => catalog.record(view.to, setting),
                CatalogObject::Object(object) => catalog.put_object(object),
                CatalogObject::Role(role) => catalog.put_role(role),
                CatalogObject::Access(access) => catalog.put_access(access),
                CatalogObject::PendingDdl(pending_ddl) => catalog.put_pending_ddl(pending_ddl),
                CatalogObject::Comment(comment) => catalog.put_comment(comment),
                CatalogObject::Job(job) => catalog.put_job(job),
                CatalogObject::Database(database) => catalog.put_database(database),
            }
        }
        let counters = catalog.setting(CEILINGS).and_then(parse_ceilings);
        catalog.counters = counters.ok_or("the view does not tell which ids were given out")?;
        // A leader may have logged changes before its first window of timestamps.
        let oracle_upto = catalog.setting(ORACLE_UPTO).map_or(Ok(0), str::parse);
        catalog.oracle_upto = Ts(oracle_upto.map_err(|_| "the view does not tell which timestamps were given out")?);
        catalog.validate().map(|()| catalog)
    }

    /// Raises everything that is counted; `None` if a number overflows.
    fn leap(&mut self, leaps: u64) -> Option<()> {
        let wide = |number: u64, leap: u64| number.checked_add(leap.checked_mul(leaps)?).filter(|sum| *sum < 1 << 62);
        let narrow = |number: u32, leap| i32::try_from(wide(number.into(), leap)?).ok().map(i32::unsigned_abs);
        let Counters { oid, hypertable, group, chunk, node, producer, job } = self.counters;
        self.counters = Counters {
            oid: narrow(oid, OBJECT_LEAP)?,
            hypertable: narrow(hypertable, SMALL_LEAP)?,
            group: narrow(group, SMALL_LEAP)?,
            chunk: wide(chunk, OBJECT_LEAP)?,
            node: wide(node, SMALL_LEAP)?,
            producer: wide(producer, LEAP)?,
            job: narrow(job, SMALL_LEAP)?,
        };
        self.version = CatalogVersion(wide(self.version.0, LEAP)?);
        self.oracle_upto = Ts(wide(self.oracle_upto.0, LEAP)?);
        for chunk in self.chunks.values().chain(self.dropping.values()).cloned().collect::<Vec<_>>() {
            self.put_chunk(Chunk { epoch: Epoch(wide(chunk.epoch.0, EPOCH_LEAP)?), ..Chunk::clone(&chunk) });
        }
        for (oid, mut object) in self.objects.clone() {
            if let ObjectKind::Sequence(sequence) = &mut Arc::make_mut(&mut object).kind {
                // A sequence that has ended has nothing to skip.
                let _ = sequence.take(wide(0, u64::try_from(skip_of(sequence)).ok()?)?);
                self.objects.insert(oid, object);
            }
        }
        Some(())
    }

    /// Marks data nodes as dead for good. They stay listed, so that a chunk without another replica is unavailable and
    /// not empty, and so that nobody presumes its transactions aborted (R14).
    fn give_up(&mut self, nodes: &[NodeId]) -> Result<(), String> {
        for node in nodes {
            let name = self.data_node(*node).map_err(|rejection| rejection.to_string())?.name.clone();
            self.record(self.version, ClusterSetting { name: timeline_segment::given_up(*node), value: name });
        }
        self.lose_nodes(nodes, &[]);
        Ok(())
    }
}

fn parse_ceilings(text: &str) -> Option<Counters> {
    let numbers: Vec<u64> = text.split(' ').map(|number| number.parse().ok()).collect::<Option<_>>()?;
    let [oid, hypertable, group, chunk, node, producer, job] = numbers[..] else { return None };
    let [oid, hypertable, group, job] = [oid, hypertable, group, job].map(|number| u32::try_from(number).ok());
    Some(Counters { oid: oid?, hypertable: hypertable?, group: group?, chunk, node, producer, job: job? })
}

/// Number of values that a sequence skips in one generation.
fn skip_of(sequence: &Sequence) -> i128 {
    let count = (i128::from(sequence.max) - i128::from(sequence.min)) / i128::from(sequence.increment).abs().max(1);
    (count / SKIP_PART).clamp(SKIP_MIN, SKIP_MAX)
}

#[cfg(test)]
mod tests {
    use meridian_cluster::CatalogView;
    use meridian_proto::catalog::{ChunkCell, NodeState, REPLICATION_FACTOR_DEFAULT};
    use meridian_proto::command::MetaCommand;
    use meridian_proto::object::SchemaObject;
    use meridian_proto::placement::PlacementCommand;
    use meridian_proto::start::ProcessStart;
    use meridian_proto::{ChunkId, Incarnation, Slot, TimeUs};
    use rand::{RngExt, SeedableRng};
    use rand_chacha::ChaCha8Rng;

    use super::super::tests::{TestCatalog, create_table};
    use super::super::{CatalogHistory, CommandProposal};
    use super::*;

    /// A catalog with three data nodes, and the view that follows it.
    struct WatchedCatalog {
        catalog: Catalog,
        view: CatalogView,
        index: u64,
    }

    impl WatchedCatalog {
        fn new() -> Self {
            let catalog = TestCatalog::new(3).catalog;
            let view = CatalogView::default().apply(&catalog.whole()).unwrap();
            let mut followed = Self { catalog, view, index: 100 };
            followed.apply(MetaCommand::JoinNode(founder()));
            followed.apply(MetaCommand::ExtendOracle { upto: Ts(5000) });
            followed
        }

        fn apply(&mut self, command: MetaCommand) -> CommandReply {
            self.index += 1;
            let proposal = CommandProposal::once(command);
            let reply = self.catalog.apply_entry(self.index, proposal, StartNonce(7)).outcome.unwrap();
            let mut history = CatalogHistory::starting_at(self.view.version());
            history.record(self.catalog.take_changed(), &self.catalog);
            self.view = self.view.apply(&history.delta(&self.catalog, self.view.version())).unwrap();
            reply
        }

        fn add_chunk(&mut self, name: &str, replicas: u16) -> ChunkId {
            let value = Some(replicas.to_string());
            self.apply(MetaCommand::SetSetting { name: REPLICATION_FACTOR_DEFAULT.to_owned(), value });
            let CommandReply::Table { id, .. } = self.apply(create_table(name)) else { panic!() };
            let cells = vec![ChunkCell { table: id, slot: Slot(0), start: TimeUs::NEG_INFINITY }];
            self.apply(MetaCommand::AllocateChunks { cells, takes_turns: true, at: None });
            self.catalog.last_chunk()
        }

        fn whole(&self) -> CatalogDelta {
            self.view.delta_since(&CatalogView::default())
        }

        fn recover(&self, generation: u64, given_up: &[NodeId]) -> Catalog {
            Catalog::recover(self.whole(), (generation, StartNonce(9)), given_up, founder()).unwrap().0
        }
    }

    fn founder() -> JoinNode {
        JoinNode { role: NodeRole::Access, name: "an1".into(), address: "a:1".into(), sql_address: None, shards: 0 }
    }

    fn is_above(new: &Catalog, old: &Catalog) -> bool {
        let numbers = |catalog: &Catalog| {
            let Counters { oid, hypertable, group, chunk, node, producer, job } = catalog.counters;
            let epoch = catalog.chunks().map(|chunk| chunk.epoch.0).max().unwrap();
            let narrow = [oid, hypertable, group, job].map(u64::from);
            [chunk, node, producer, epoch, catalog.version.0, catalog.oracle_upto.0].into_iter().chain(narrow)
        };
        numbers(new).zip(numbers(old)).all(|(new, old)| new > old)
    }

    #[test]
    fn counters_start_above_ids_that_no_object_of_the_view_has() {
        let mut old = WatchedCatalog::new();
        old.add_chunk("t", 1);
        old.apply(MetaCommand::AllocateOids { count: 5_000_000 });
        (0..250).for_each(|_| drop(old.apply(MetaCommand::AllocateProducer)));
        let (first, second) = (old.recover(1, &[]), old.recover(2, &[]));
        assert!(is_above(&first, &old.catalog));
        assert!(is_above(&second, &first), "the first attempt may have founded a group that no data node has heard");
        assert_eq!(Catalog::decode(&first.encode()), Ok(first));
    }

    #[test]
    fn recovery_keeps_data_nodes_and_expels_access_nodes() {
        let old = WatchedCatalog::new();
        let (new, seen) = (old.recover(1, &[]), old.view.version());
        assert_eq!(
            (new.timeline_segment_at(seen), new.timeline_segment_at(CatalogVersion(seen.0 + 1))),
            (StartNonce(7), StartNonce(9))
        );
        assert_eq!(new.recovered(), MetaRecovery { generation: 1, nonce: StartNonce(9), version: new.version() });
        let objection = |node| new.objection(&ProcessStart::without_nonce(NodeId(node), Incarnation(2)));
        assert_eq!((objection(1), objection(4)), (None, Some("node 4 was removed from the cluster".to_owned())));
    }

    #[test]
    fn chunks_of_a_given_up_node_fail_over_or_become_unavailable() {
        let mut old = WatchedCatalog::new();
        let (alone, twice) = (old.add_chunk("alone", 1), old.add_chunk("twice", 3));
        let lost = old.catalog.chunks[&alone].primary;
        let new = old.recover(1, &[lost]);
        assert_eq!((&new.chunks[&alone].in_sync[..], new.nodes[&lost].state), (&[lost][..], NodeState::Dead));
        assert!(new.chunks[&twice].in_sync.len() == 2 && !new.chunks[&twice].in_sync.contains(&lost));
        assert!(new.objection(&ProcessStart::without_nonce(lost, Incarnation(2))).is_some());
    }

    #[test]
    fn recovered_sequence_repeats_no_value() {
        let wide = Sequence::default();
        let small = Sequence { max: 32_767, ..wide.clone() };
        let falling = Sequence { next: Some(-1), increment: -7, min: -1_000_000, max: -1, ..wide.clone() };
        for (sequence, count) in [(wide, 900_001), (small, 5), (falling, 32)] {
            let mut old = WatchedCatalog::new();
            let (namespace, name, kind) = ("public".to_owned(), "s".to_owned(), ObjectKind::Sequence(sequence));
            let object = SchemaObject::new(namespace, name, kind);
            old.apply(MetaCommand::CreateObject { object, replaces: false, if_not_exists: false });
            let oid = old.catalog.counters.oid;
            for _ in 0..60 {
                let CommandReply::Sequence(given) = old.apply(MetaCommand::AdvanceSequence { oid, count }) else {
                    panic!()
                };
                let Ok(CommandReply::Sequence(next)) = old.recover(1, &[]).advance_sequence(oid, 1) else { panic!() };
                assert!((next.first - given.first) / given.increment >= count as i64, "{given:?}, then {next:?}");
            }
        }
    }

    /// Three data nodes hear of a group's changes by chance, until the group is lost. Tells whether the catalog that is
    /// made of the view which `pick` chooses keeps all that any of them has acted on.
    fn keeps_what_nodes_know(seed: u64, pick: fn(&[CatalogView; 3]) -> &CatalogView) -> bool {
        let (mut random, mut old) = (ChaCha8Rng::seed_from_u64(seed), WatchedCatalog::new());
        old.add_chunk("first", 3);
        let mut views = [(); 3].map(|()| old.view.clone());
        for step in 0..random.random_range(1..12) {
            let (nodes, live) = (vec![NodeId(random.random_range(1..=3))], old.view.live_data_nodes().count());
            match random.random_range(0..4) {
                0 if live > 1 => {
                    drop(old.apply(MetaCommand::Placement(PlacementCommand::LoseNodes { nodes, doubtful: vec![] })))
                }
                1 => drop(old.apply(MetaCommand::AllocateOids { count: random.random_range(1..1000) })),
                _ => drop(old.add_chunk(&format!("t{step}"), random.random_range(1..=live as u16))),
            }
            views.iter_mut().filter(|_| random.random_bool(0.4)).for_each(|view| *view = old.view.clone());
        }
        let view = pick(&views).delta_since(&CatalogView::default());
        let (new, _) = Catalog::recover(view, (1, StartNonce(9)), &[], founder()).unwrap();
        let is_kept = |known: &Arc<Chunk>| {
            let is_in_sync = |now: &Arc<Chunk>| now.in_sync.iter().all(|node| known.in_sync.contains(node));
            new.chunks.get(&known.id).is_some_and(is_in_sync)
        };
        // The old majority may return with all that it had decided.
        is_above(&new, &old.catalog) && views.iter().flat_map(CatalogView::chunks).all(is_kept)
    }

    #[test]
    fn in_every_seed_the_newest_view_keeps_new_chunks_and_shrunken_sets() {
        let newest: fn(&[CatalogView; 3]) -> &CatalogView =
            |views| views.iter().max_by_key(|view| view.version()).unwrap();
        assert_eq!((0..300).find(|seed| !keeps_what_nodes_know(*seed, newest)), None);
        assert!((0..300).any(|seed| !keeps_what_nodes_know(seed, |views| &views[0])), "a planted bug is not found");
    }

    #[test]
    fn an_unsuitable_view_is_rejected() {
        let old = WatchedCatalog::new();
        let rejection = |view, generation, given_up: &[NodeId]| {
            Catalog::recover(view, (generation, StartNonce(9)), given_up, founder()).unwrap_err()
        };
        assert_eq!(rejection(old.recover(1, &[]).whole(), 1, &[]), "the catalog has had recovery 1 already");
        assert_eq!(rejection(old.whole(), u64::MAX, &[]), "the catalog has no ids left");
        assert_eq!(rejection(old.whole(), 1, &[NodeId(77)]), "node 77 does not exist");
        assert_eq!(
            rejection(TestCatalog::new(1).catalog.whole(), 1, &[]),
            "the view does not tell which ids were given out"
        );
    }
}
