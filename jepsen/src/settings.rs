//! The choices that make a run.

use std::path::PathBuf;

use clap::{Args, ValueEnum, value_parser};
use serde::{Deserialize, Serialize};

const DATA_NODES: u8 = 5;

#[derive(Clone, Debug, Args, Serialize, Deserialize)]
pub struct RunSettings {
    /// Workloads that run side by side, separated by commas; `life` runs alone
    #[arg(long = "workload", value_enum, value_delimiter = ',', default_values_t = Workload::side_by_side())]
    pub workloads: Vec<Workload>,
    /// Faults that take turns, separated by commas
    #[arg(long = "nemesis", value_enum, value_delimiter = ',', default_values_t = Nemesis::value_variants().to_vec())]
    pub nemeses: Vec<Nemesis>,
    /// Time after which no further fault begins, once each nemesis has had a turn
    #[arg(long, default_value_t = 1.0, value_parser = parse_minutes)]
    pub minutes: f64,
    /// Decides the faults, their victims and the clients' requests
    #[arg(long, default_value_t = 1)]
    pub seed: u64,
    /// Writes a second that each workload aims at; half as many reads come on top
    #[arg(long, default_value_t = 40, value_parser = value_parser!(u32).range(1..))]
    pub rate: u32,
    /// Replicas of each chunk
    #[arg(long, default_value_t = 2, value_parser = value_parser!(u8).range(1..=3))]
    pub copies: u8,
    /// Data nodes beside the three access nodes
    #[arg(long, default_value_t = DATA_NODES, value_parser = value_parser!(u8).range(3..=9))]
    #[serde(default = "data_nodes")]
    pub data_nodes: u8,
    /// Delay of all links between nodes in each direction, with up to half as much jitter on top
    #[arg(long, value_name = "MILLISECONDS", default_value_t = 0, value_parser = value_parser!(u8).range(0..=50))]
    #[serde(default)]
    pub link_delay: u8,
    /// Take backups all through the run, then restore each and compare it with the history; `life` always has backups
    #[arg(long)]
    #[serde(default)]
    pub backups: bool,
    /// Keep an archive in `life`, and compare a standby with the models; leaves out clock, old-copy and clone
    #[arg(long)]
    #[serde(default)]
    pub standby: bool,
    /// Connect the nodes through TCP proxies even where network namespaces are allowed
    #[arg(long)]
    pub proxy: bool,
    /// Start the nodes with this earlier binary, and upgrade them one by one; needs `life` and --no-faults
    #[arg(long, value_name = "FILE")]
    #[serde(default)]
    pub upgrade_from: Option<PathBuf>,
    /// A configuration key for all nodes, such as log.filter=debug; may be repeated
    #[arg(long, value_name = "KEY=VALUE")]
    pub set: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Serialize, Deserialize)]
pub enum Workload {
    /// Batches of unique rows by INSERT, COPY and transactions
    Append,
    /// Updates, upserts and reads of single rows
    Register,
    /// Transfers between accounts on different nodes
    Bank,
    /// Appends, while their chunks are moved
    Moves,
    /// Transactions that append to lists and read them, checked for cycles
    Lists,
    /// Appends by INSERT ... SELECT and their reads, shuffled between the data nodes without a pause
    Shuffles,
    /// Months of an application beside a model, on nodes whose periods are cut to seconds
    Life,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Serialize, Deserialize)]
pub enum Nemesis {
    /// Kill a data node
    Kill,
    /// Kill the leader of the meta group
    KillLeader,
    /// Kill a data node, and a second one before the first is back
    KillTwo,
    /// Kill all processes at once
    KillAll,
    /// Stop a process and let it go on
    Pause,
    /// Stop one shard of a data node, while the rest of its process runs on
    Hang,
    /// Cut a data node, the leader, or both off from the rest
    Partition,
    /// Drop all that a node sends, or all that it receives
    OneWay,
    /// Cut a node off and connect it again, several times
    Flap,
    /// Cut a data node, or the leader, off from the other nodes of its role only
    Peers,
    /// Kill a data node and start it with an empty directory
    Wipe,
    /// Fill a data node's disk
    FullDisk,
    /// Add a data node and drain another, while one is killed
    AddDrain,
    /// Let the wall clocks of some nodes jump forward and back, by seconds to days
    Clock,
    /// Give the links of a data node, the leader, or both a delay, jitter and a low rate
    SlowLink,
    /// Give the links between all access nodes a low rate, and commit a large change of the catalog
    SlowQuorum,
    /// Let a data node answer 400 ms late until it has lost its primaries, and wait for its return
    SlowNode,
    /// Gracefully restart the leader and a data node with the other of two releases; later finalize
    Upgrade,
    /// Kill all processes, and run an earlier copy of their directories on the same store; only in `life`
    OldCopy,
    /// Run a snapshot of all directories beside the cluster, on the same store; only in `life`
    Clone,
}

impl Nemesis {
    pub fn runs_copy(self) -> bool {
        matches!(self, Self::OldCopy | Self::Clone)
    }
}

impl Workload {
    /// All but `life`, which changes the nodes' configuration, and `shuffles`, which takes all spare processor time.
    fn side_by_side() -> Vec<Self> {
        vec![Self::Append, Self::Register, Self::Bank, Self::Moves, Self::Lists]
    }
}

impl RunSettings {
    pub fn is_life(&self) -> bool {
        self.workloads.contains(&Workload::Life)
    }

    /// The nemeses that run. A cluster's copy can do harm only through the two stores, and only `life` has both.
    pub fn active_nemeses(&self) -> Vec<Nemesis> {
        let strikes = |nemesis: &Nemesis| match nemesis {
            // A standby rightly stops at a second timeline, and when a clock lets its next step expire.
            Nemesis::Clock => !self.standby,
            _ => !nemesis.runs_copy() || (self.is_life() && !self.standby),
        };
        self.nemeses.iter().copied().filter(strikes).collect()
    }

    /// The workloads that write rows.
    pub fn writing(&self) -> Vec<Workload> {
        let has = |workload: &Workload| self.workloads.contains(workload);
        let needs_appends = has(&Workload::Moves) || has(&Workload::Shuffles);
        let runs = |workload: &Workload| has(workload) || (*workload == Workload::Append && needs_appends);
        [Workload::Append, Workload::Register, Workload::Bank, Workload::Lists].into_iter().filter(runs).collect()
    }

    /// The command that repeats the run.
    pub fn command(&self) -> String {
        let Self {
            workloads,
            nemeses,
            minutes,
            seed,
            rate,
            copies,
            data_nodes,
            link_delay,
            backups,
            standby,
            proxy,
            upgrade_from,
            set,
        } = self;
        let mut words = vec!["jepsen run".to_owned()];
        words.extend((*workloads != Workload::side_by_side()).then(|| format!("--workload {}", names(workloads))));
        match names(nemeses).as_str() {
            "all" => {}
            "none" => words.push("--no-faults".to_owned()),
            list => words.push(format!("--nemesis {list}")),
        }
        words.push(format!("--minutes {minutes} --seed {seed} --rate {rate} --copies {copies}"));
        words.extend((*data_nodes != DATA_NODES).then(|| format!("--data-nodes {data_nodes}")));
        words.extend((*link_delay > 0).then(|| format!("--link-delay {link_delay}")));
        words.extend(backups.then(|| "--backups".to_owned()));
        words.extend(standby.then(|| "--standby".to_owned()));
        words.extend(proxy.then(|| "--proxy".to_owned()));
        words.extend(upgrade_from.iter().map(|earlier| format!("--upgrade-from {}", earlier.display())));
        words.extend(set.iter().map(|pair| format!("--set {pair}")));
        words.join(" ")
    }
}

/// Values as the command line spells them, or `all`, or `none`.
pub fn names<T: ValueEnum + PartialEq>(values: &[T]) -> String {
    if values == T::value_variants() {
        return "all".to_owned();
    }
    if values.is_empty() {
        return "none".to_owned();
    }
    let names = values.iter().filter_map(T::to_possible_value).map(|value| value.get_name().to_owned());
    names.collect::<Vec<_>>().join(",")
}

/// The size of the cluster in a history that does not name it.
fn data_nodes() -> u8 {
    DATA_NODES
}

fn parse_minutes(text: &str) -> Result<f64, &'static str> {
    text.parse().ok().filter(|minutes| (0.0..=1440.0).contains(minutes)).ok_or("wants a number from 0 to 1440")
}
