//! Causes faults, one after another, by a seed. After each, the cluster must become whole again and take writes.

use std::ops::Range;
use std::time::Duration;

use futures::future::OptionFuture;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use tempfile::TempDir;
use tokio::time::sleep;

use crate::history::{FaultRecord, seconds};
use crate::lab::{
    ACCESS_NODES, LabCluster, LabSession, LinkCondition, SHARDS, SlowLinkSpec, commit_large_change, eventually,
};
use crate::settings::{Nemesis, RunSettings, names};
use crate::workload::WorkloadClients;
use crate::{Error, describe};

/// A node counts as dead after two seconds. Brief faults end before or during the failover, long ones after it.
const BRIEF_MS: Range<u64> = 0..2600;
const LONG_MS: Range<u64> = 2600..3000;
const CALM_MS: Range<u64> = 200..1000;
/// The share of faults that are brief, after the first round.
const BRIEF_SHARE: f64 = 0.3;
const FLAPS: usize = 3;
/// The share of upgrades that are carried to their end, after the first round. The others leave two releases mixed.
const FINALIZED_SHARE: f64 = 0.2;
/// A clock is off by 2 s to 12 days, and each power of two is as likely as any other.
const CLOCK_OFFSET_POWERS: Range<f64> = 1.0..20.0;
/// The delay of a slow link in each direction, and the most jitter on top. A round trip may come near an election's
/// timeout of one second.
const DELAY_MS: Range<u64> = 50..250;
const JITTER_MS: Range<u64> = 0..200;
/// The rate of a slow link. At the lower end, the workloads at their default rate fill it.
const BYTES_PER_SECOND: Range<u32> = 50_000..500_000;
/// The rate of the links between access nodes: 1 to 10 Mbit/s. Their delay is short, so that heartbeats are answered.
const QUORUM_BYTES_PER_SECOND: Range<u32> = 125_000..1_250_000;
const QUORUM_DELAY: Duration = Duration::from_millis(5);
/// The delay in each direction of a slow node's links, and of all others meanwhile. Neither kind is full.
const SLOW_NODE_LINK: SlowLinkSpec =
    SlowLinkSpec { delay: Duration::from_millis(200), jitter: Duration::from_millis(20), bytes_per_second: 50_000_000 };
const SOUND_LINK: SlowLinkSpec =
    SlowLinkSpec { delay: Duration::from_millis(2), jitter: Duration::from_millis(2), ..SLOW_NODE_LINK };

/// Runs rounds in which each nemesis has one turn. The first round is always completed.
pub async fn run(
    settings: &RunSettings,
    lab: &mut LabCluster,
    clients: &WorkloadClients,
    faults: &mut Vec<FaultRecord>,
) -> Result<(), Error> {
    let random = ChaCha8Rng::seed_from_u64(settings.seed);
    let mut striker = FaultInjector {
        lab,
        clients,
        random,
        has_replicas: settings.copies > 1,
        is_first_round: true,
        slow_node_count: 0,
    };
    let mut nemeses = settings.active_nemeses();
    clients.wait_for_writes(0).await?;
    loop {
        nemeses.shuffle(&mut striker.random);
        for &nemesis in &nemeses {
            striker.wait(CALM_MS).await;
            if !striker.is_first_round && seconds(clients.now_us()) >= settings.minutes * 60.0 {
                return Ok(());
            }
            striker.turn(nemesis, faults).await?;
        }
        striker.is_first_round = false;
    }
}

struct FaultInjector<'a> {
    lab: &'a mut LabCluster,
    clients: &'a WorkloadClients,
    random: ChaCha8Rng,
    has_replicas: bool,
    is_first_round: bool,
    /// Turns that `slow-node` has had.
    slow_node_count: usize,
}

impl FaultInjector<'_> {
    async fn turn(&mut self, nemesis: Nemesis, faults: &mut Vec<FaultRecord>) -> Result<(), Error> {
        let nodes = self.pick_victims(nemesis).await?;
        let victims = nodes.iter().map(|node| self.lab.name(*node)).collect::<Vec<_>>().join(" ");
        let (start_us, title) = (self.clients.now_us(), format!("{} {victims}", names(&[nemesis])));
        println!("{:6.1} s  {title}", seconds(start_us));
        let struck = self.strike(nemesis, &nodes).await;
        self.lab.heal()?;
        let healed_us = self.clients.now_us();
        let recovered = self.lab.wait_whole().await;
        faults.push(FaultRecord { nemesis, victims, start_us, healed_us, recovered_us: self.clients.now_us() });
        struck.map_err(|error| format!("during {title}: {}", describe(&error)))?;
        let after = |error: Error| Error::from(format!("after {title}: {}", describe(&error)));
        recovered.map_err(after)?;
        self.clients.wait_for_writes(healed_us).await.map_err(after)
    }

    async fn pick_victims(&mut self, nemesis: Nemesis) -> Result<Vec<usize>, Error> {
        let mut data = self.lab.data_nodes();
        data.shuffle(&mut self.random);
        let leader = self.lab.leader().await?;
        Ok(match nemesis {
            Nemesis::Kill | Nemesis::Hang | Nemesis::Wipe | Nemesis::FullDisk | Nemesis::AddDrain => {
                vec![data[0]]
            }
            Nemesis::KillLeader => vec![leader],
            // The nodes take turns, since each relapse doubles the wait for a node's return.
            Nemesis::SlowNode => vec![self.lab.data_nodes()[self.slow_node_count % data.len()]],
            Nemesis::SlowQuorum => (0..ACCESS_NODES).collect(),
            Nemesis::Peers => vec![if self.random.random() { leader } else { data[0] }],
            Nemesis::Upgrade => vec![leader, data[0]],
            Nemesis::KillTwo => vec![data[0], data[1]],
            Nemesis::KillAll | Nemesis::OldCopy | Nemesis::Clone => self.lab.members(),
            // An access node shows its time and its delay to clients, so even the shortest run strikes one.
            Nemesis::Clock | Nemesis::SlowLink if self.is_first_round => vec![leader, data[0]],
            Nemesis::Clock => match self.random.random_range(0..3) {
                0 => vec![leader],
                1 => vec![data[0]],
                _ => vec![leader, (leader + 1) % ACCESS_NODES, data[0], data[1]],
            },
            Nemesis::Pause | Nemesis::Partition | Nemesis::OneWay | Nemesis::Flap | Nemesis::SlowLink => {
                match self.random.random_range(0..4) {
                    0 => vec![leader],
                    // An old leader and an old primary can together try to answer from their old state.
                    1 => vec![leader, data[0]],
                    _ => vec![data[0]],
                }
            }
        })
    }

    /// Causes a fault and lets it last.
    async fn strike(&mut self, nemesis: Nemesis, victims: &[usize]) -> Result<(), Error> {
        let is_peer = |node: usize| (node < ACCESS_NODES) == (victims[0] < ACCESS_NODES);
        let mut others = self.lab.members();
        others.retain(|node| !victims.contains(node) && (nemesis != Nemesis::Peers || is_peer(*node)));
        match nemesis {
            Nemesis::Kill | Nemesis::KillLeader => self.lab.kill(victims),
            Nemesis::Pause => self.lab.pause(victims),
            Nemesis::Hang => self.lab.hang(victims[0], self.random.random_range(0..SHARDS))?,
            Nemesis::Partition | Nemesis::Peers => self.separate(victims, &others, LinkCondition::Cut)?,
            Nemesis::OneWay if self.random.random() => self.lab.break_links(victims, &others, LinkCondition::Cut)?,
            Nemesis::OneWay => self.lab.break_links(&others, victims, LinkCondition::Cut)?,
            Nemesis::SlowLink => self.slow_down(victims, &others)?,
            Nemesis::SlowQuorum => self.slow_down_quorum(victims).await?,
            Nemesis::Clock => self.jump(victims).await?,
            Nemesis::Wipe => {
                // No cluster survives the wipe of a last replica. Restores and busy machines make such replicas.
                let _paused = OptionFuture::from(self.clients.life.as_ref().map(|life| life.pause_restores())).await;
                self.lab.wait_whole().await?;
                self.lab.wipe(victims[0])?;
            }
            Nemesis::FullDisk => self.lab.fill_disk(victims[0])?,
            Nemesis::Upgrade => self.upgrade(victims).await?,
            Nemesis::KillTwo => return self.kill_in_turn(victims.chunks(1)).await,
            Nemesis::KillAll => return self.kill_in_turn([victims]).await,
            Nemesis::OldCopy => return self.run_old_copy(victims).await,
            Nemesis::Clone => return self.run_clone(victims).await,
            Nemesis::SlowNode => return self.slow_down_node(victims[0], &others).await,
            Nemesis::Flap => return self.flap(victims, &others).await,
            Nemesis::AddDrain => return self.replace(victims[0]).await,
        }
        self.hold().await
    }

    /// A long fault lasts until writes have gone on in spite of it.
    async fn hold(&mut self) -> Result<(), Error> {
        let is_brief = !self.is_first_round && self.random.random_bool(BRIEF_SHARE);
        let (clients, must_write) = (self.clients, self.has_replicas && !is_brief);
        let written = async { if must_write { clients.wait_for_writes(clients.now_us()).await } else { Ok(()) } };
        tokio::join!(written, self.wait(if is_brief { BRIEF_MS } else { LONG_MS })).0
    }

    /// Some chunks may lose all their replicas for a while, so no writes are expected.
    async fn kill_in_turn(&mut self, groups: impl IntoIterator<Item = &[usize]>) -> Result<(), Error> {
        for group in groups {
            self.lab.heal()?;
            self.lab.kill(group);
            self.wait(BRIEF_MS.start..LONG_MS.end).await;
        }
        Ok(())
    }

    async fn flap(&mut self, victims: &[usize], others: &[usize]) -> Result<(), Error> {
        for _ in 0..FLAPS {
            self.separate(victims, others, LinkCondition::Cut)?;
            self.wait(BRIEF_MS).await;
            self.lab.heal()?;
            self.wait(CALM_MS).await;
        }
        Ok(())
    }

    /// Adds a node and drains an old one. Any data node, also one of these two, is killed while chunks move.
    async fn replace(&mut self, old: usize) -> Result<(), Error> {
        self.lab.add_node().await?;
        self.lab.wait_whole().await?;
        self.lab.meridian(&format!("node drain {} --no-wait", self.lab.name(old))).await?;
        self.wait(CALM_MS).await;
        let victims = self.pick_victims(Nemesis::Kill).await?;
        println!("{:6.1} s    and kill {}", seconds(self.clients.now_us()), self.lab.name(victims[0]));
        self.lab.kill(&victims);
        self.hold().await?;
        self.lab.heal()?;
        // A node that still counts as dead cannot be drained while it has a last replica, as a restore leaves them.
        self.lab.wait_whole().await?;
        self.lab.remove(old).await
    }

    /// The cluster is down meanwhile, so every file that vanishes from the store is the copy's fault.
    async fn run_old_copy(&mut self, all: &[usize]) -> Result<(), Error> {
        self.lab.kill(all);
        let copy = self.copy_and_go_on().await?;
        self.lab.kill(all);
        let before = self.lab.stored_files(&["tier", "backups", "objects"]);
        self.lab.run_copy(copy.path()).await?;
        if let Some(lost) = before.iter().find(|path| !path.exists()) {
            return Err(format!("the old copy has deleted {}", lost.display()).into());
        }
        self.lab.release_timelines().await
    }

    async fn run_clone(&mut self, all: &[usize]) -> Result<(), Error> {
        self.lab.pause(all);
        let copy = self.copy_and_go_on().await?;
        self.lab.run_copy(copy.path()).await?;
        self.lab.release_timelines().await
    }

    /// Copies the halted cluster, and lets it run until the store knows that it has gone beyond the copy.
    async fn copy_and_go_on(&mut self) -> Result<TempDir, Error> {
        let copy = self.lab.copy_directories().await?;
        self.lab.heal()?;
        self.lab.wait_whole().await?;
        self.clients.wait_for_writes(self.clients.now_us()).await?;
        let before = self.lab.stored_files(&["backups"]);
        let has_new = || self.lab.stored_files(&["backups"]).iter().any(|path| !before.contains(path));
        eventually("a backup", async || if has_new() { Ok(()) } else { Err("none is taken".into()) }).await?;
        Ok(copy)
    }

    /// Restarts the victims with their other release, forward or back. Later faults meet the mix.
    async fn upgrade(&mut self, victims: &[usize]) -> Result<(), Error> {
        for &node in victims {
            self.lab.restart(node, !self.lab.runs_next_release(node)).await?;
        }
        if !self.is_first_round && self.random.random_bool(FINALIZED_SHARE) {
            println!("{:6.1} s    and finalize", seconds(self.clients.now_us()));
            self.lab.finalize_upgrade().await?;
        }
        Ok(())
    }

    /// Sets each victim's clock ahead or behind, and soon to the other side of the right time.
    async fn jump(&mut self, victims: &[usize]) -> Result<(), Error> {
        let signs: Vec<i64> = victims.iter().map(|_| if self.random.random() { 1 } else { -1 }).collect();
        for side in [1, -1] {
            for (node, sign) in victims.iter().zip(&signs) {
                let offset_seconds = side * sign * self.random.random_range(CLOCK_OFFSET_POWERS).exp2() as i64;
                println!(
                    "{:6.1} s    {} by {offset_seconds:+} s",
                    seconds(self.clients.now_us()),
                    self.lab.name(*node)
                );
                self.lab.set_clock(*node, offset_seconds).await?;
            }
            self.wait(CALM_MS).await;
        }
        Ok(())
    }

    fn slow_down(&mut self, victims: &[usize], others: &[usize]) -> Result<(), Error> {
        let [delay, jitter] = [DELAY_MS, JITTER_MS].map(|range| Duration::from_millis(self.random.random_range(range)));
        let bytes_per_second = self.random.random_range(BYTES_PER_SECOND);
        let figures = format!("by {delay:?} and up to {jitter:?} more, to {bytes_per_second} bytes a second");
        println!("{:6.1} s    {figures}", seconds(self.clients.now_us()));
        self.separate(victims, others, LinkCondition::Slow(SlowLinkSpec { delay, jitter, bytes_per_second }))
    }

    /// Chunks leave the node and come back while all clients go on.
    async fn slow_down_node(&mut self, victim: usize, others: &[usize]) -> Result<(), Error> {
        self.slow_node_count += 1;
        for (index, node) in others.iter().enumerate() {
            self.separate(&[*node], &others[..index], LinkCondition::Slow(SOUND_LINK))?;
        }
        self.separate(&[victim], others, LinkCondition::Slow(SLOW_NODE_LINK))?;
        if !self.lab.judges_slow_nodes() {
            return self.hold().await;
        }

        let name = self.lab.name(victim).to_owned();
        let state = format!("SELECT state FROM meridian_information.nodes WHERE node_name = '{name}'");
        self.wait_for("the node to count as slow", &state, "slow").await?;
        let led = format!(
            "SELECT count(*) FROM meridian_information.placement WHERE primary_node = '{name}' AND live_copies > 1"
        );
        self.wait_for("the slow node's handovers", &led, "0").await?;
        self.hold().await?;

        self.lab.heal()?;
        self.wait_for("the slow node's return", &format!("SELECT ({state}) = 'slow'"), "f").await
    }

    async fn wait_for(&self, what: &str, query: &str, expected: &str) -> Result<(), Error> {
        let ask = async || {
            let answer = LabSession::open(self.lab.gateways()[0]).await?.strings(query).await?.concat().concat();
            if answer == expected { Ok(()) } else { Err(format!("`{query}` gives {answer}").into()) }
        };
        eventually(what, ask).await
    }

    /// The change takes longer than a heartbeat interval on every link, and must commit all the same.
    async fn slow_down_quorum(&mut self, access_nodes: &[usize]) -> Result<(), Error> {
        let bytes_per_second = self.random.random_range(QUORUM_BYTES_PER_SECOND);
        println!("{:6.1} s    to {bytes_per_second} bytes a second", seconds(self.clients.now_us()));
        let link = LinkCondition::Slow(SlowLinkSpec { delay: QUORUM_DELAY, jitter: Duration::ZERO, bytes_per_second });
        for (index, node) in access_nodes.iter().enumerate() {
            self.separate(&[*node], &access_nodes[..index], link)?;
        }

        let gateway = self.lab.gateways()[self.random.random_range(0..ACCESS_NODES)];
        commit_large_change(gateway).await
    }

    fn separate(&mut self, some: &[usize], others: &[usize], link: LinkCondition) -> Result<(), Error> {
        self.lab.break_links(some, others, link)?;
        self.lab.break_links(others, some, link)
    }

    async fn wait(&mut self, range_ms: Range<u64>) {
        sleep(Duration::from_millis(self.random.random_range(range_ms))).await;
    }
}
