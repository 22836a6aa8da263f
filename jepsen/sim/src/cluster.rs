//! A whole cluster in virtual time. The product's code decides: the replica core with its stored state, the lock table,
//! the coordinator and the meta group's failover. The rest is a model: disks, rows, the network, the services around
//! the cores, and a meta group that is one linearizable process.

mod network;
mod plant;
mod store;

mod history;
mod meta;

mod node;
mod service;
mod shared_sync;
mod maintenance;

mod gateway;
mod transaction;

mod faults;
mod workload;
mod slow_nodes;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::rc::Rc;

use meridian_engine::pace::executor::simulate;
use meridian_engine::replica::planted;
use meridian_proto::replicas::ReplicaSet;
use meridian_proto::{ChunkId, NodeId};

use self::history::SimHistory;
use self::meta::SimMeta;
use self::network::SimNetwork;
use self::node::SimNode;
use self::store::SimStorage;

pub use self::faults::CrashEffect;
pub use self::gateway::{SimGateway, SimSnapshot};
pub use self::history::EventCounts;
pub use self::meta::replicas;
pub use self::network::{LinkFault, META, pass};
pub use self::plant::{CLUSTER_BUGS, ClusterBug, SparingBug};
pub use self::slow_nodes::run_beside_slow_nodes;
pub use self::transaction::{SimStatement, SimTransaction};
pub use self::workload::run;

pub const NODES: [NodeId; 4] = [NodeId(1), NodeId(2), NodeId(3), NodeId(4)];
pub const GATEWAYS: [NodeId; 2] = [NodeId(11), NodeId(12)];

pub struct SimCluster {
    plant: Option<ClusterBug>,
    pub network: Rc<SimNetwork>,
    pub meta: RefCell<SimMeta>,
    history: RefCell<SimHistory>,
    disks: BTreeMap<NodeId, RefCell<SimStorage>>,
    /// The running processes.
    nodes: RefCell<BTreeMap<NodeId, Rc<SimNode>>>,
    gateways: RefCell<BTreeMap<NodeId, Rc<SimGateway>>>,
}

/// Starts a cluster without chunks, plays the script, ends all faults and checks every promise. The error describes the
/// first broken promise or assertion.
pub fn play(
    seed: u64,
    plant: Option<ClusterBug>,
    script: impl AsyncFnOnce(&Rc<SimCluster>),
) -> Result<EventCounts, String> {
    let cluster = Rc::new(SimCluster {
        plant,
        network: SimNetwork::new(seed),
        meta: RefCell::default(),
        history: RefCell::default(),
        disks: NODES.into_iter().map(|node| (node, RefCell::default())).collect(),
        nodes: RefCell::default(),
        gateways: RefCell::default(),
    });
    let whole = async {
        cluster.start_meta();
        cluster.heal();
        pass(10).await;
        script(&cluster).await;
        cluster.finish().await;
    };
    planted::plant(plant.and_then(ClusterBug::in_core));
    let played = catch_unwind(AssertUnwindSafe(|| simulate(seed, whole)));
    planted::plant(None);
    // Processes refer to the cluster, which would never be freed.
    drop((cluster.nodes.take(), cluster.gateways.take()));
    played.map(|()| cluster.history.take().summary).map_err(|panic| match panic.downcast::<String>() {
        Ok(message) => *message,
        Err(other) => other.downcast_ref::<&str>().copied().unwrap_or("a panic").to_owned(),
    })
}

impl SimCluster {
    #[must_use]
    pub fn gateway(&self, address: NodeId) -> Rc<SimGateway> {
        Rc::clone(&self.gateways.borrow()[&address])
    }

    /// The chunk's replicas by the newest catalog.
    #[must_use]
    pub fn set_of(&self, chunk: ChunkId) -> ReplicaSet {
        self.meta.borrow().catalog.chunks[&chunk].clone()
    }

    fn node(&self, address: NodeId) -> Option<Rc<SimNode>> {
        self.nodes.borrow().get(&address).cloned()
    }

    fn has(&self, plant: ClusterBug) -> bool {
        self.plant == Some(plant)
    }

    fn count(&self, event: &'static str) {
        *self.history.borrow_mut().summary.entry(event).or_default() += 1;
    }

    /// Checks that every sound in-sync replica has the chunk's last acknowledged record on its disk.
    fn check_held(&self, chunk: ChunkId) {
        let (meta, last) = (self.meta.borrow(), self.history.borrow().last_acknowledged(chunk));
        let (Some(set), Some(last)) = (meta.catalog.chunks.get(&chunk), last) else { return };
        for node in set.in_sync.iter().filter(|node| !set.suspects.contains(node)) {
            let disk = self.disks[node].borrow();
            assert!(
                disk.damage.is_some() || disk.holds(chunk, last),
                "node {node} is in sync without {last:?} of chunk {chunk}"
            );
        }
    }
}
