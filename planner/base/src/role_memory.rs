//! The memory of a role with a limit: a pool of its own within the pool of a node.

use std::fmt;
use std::sync::Arc;

use datafusion::common::Result;
use datafusion::execution::memory_pool::{MemoryConsumer, MemoryLimit, MemoryPool, MemoryReservation};
use datafusion::execution::runtime_env::RuntimeEnv;
use meridian_fragment::OperatorPool;
use meridian_proto::role::Role;

use crate::settings::{ROLE_MEMORY, SessionSettings};

/// Memory that every operator that can spill gets, whatever others use. It suffices for a few batches of 1024 rows of 2
/// KB; a merge of spilled runs needs two for each run.
pub const OPERATOR_BYTES_MIN: usize = 8 << 20;

/// Every reservation counts in both pools, and either may reject it.
#[derive(Debug)]
pub struct RolePool {
    role: OperatorPool,
    node: Arc<dyn MemoryPool>,
}

/// The role's limit; 0 for none. Only the catalog counts, since a client chooses its session's settings.
pub fn limit_kib(role: &Role) -> u64 {
    let setting = role.settings.iter().find(|(name, _)| name == ROLE_MEMORY);
    let parsed = setting.and_then(|setting| SessionSettings::new(&role.name, std::slice::from_ref(setting)).ok());
    parsed.map_or(0, |settings| settings.number(ROLE_MEMORY))
}

impl RolePool {
    /// A node's runtime with a new pool of a role.
    #[must_use]
    pub fn runtime_within(node: &RuntimeEnv, limit_kib: u64) -> Arc<RuntimeEnv> {
        let bytes = usize::try_from(limit_kib.saturating_mul(1 << 10)).unwrap_or(usize::MAX);
        let pool = Self { role: OperatorPool::new(bytes, OPERATOR_BYTES_MIN), node: Arc::clone(&node.memory_pool) };
        Arc::new(RuntimeEnv { memory_pool: Arc::new(pool), ..node.clone() })
    }
}

impl MemoryPool for RolePool {
    fn name(&self) -> &str {
        ROLE_MEMORY
    }

    fn register(&self, consumer: &MemoryConsumer) {
        self.role.register(consumer);
        self.node.register(consumer);
    }

    fn unregister(&self, consumer: &MemoryConsumer) {
        self.role.unregister(consumer);
        self.node.unregister(consumer);
    }

    fn grow(&self, reservation: &MemoryReservation, additional: usize) {
        self.role.grow(reservation, additional);
        self.node.grow(reservation, additional);
    }

    fn shrink(&self, reservation: &MemoryReservation, shrink: usize) {
        self.role.shrink(reservation, shrink);
        self.node.shrink(reservation, shrink);
    }

    fn try_grow(&self, reservation: &MemoryReservation, additional: usize) -> Result<()> {
        self.role.try_grow(reservation, additional)?;
        self.node.try_grow(reservation, additional).inspect_err(|_| self.role.shrink(reservation, additional))
    }

    fn reserved(&self) -> usize {
        self.role.reserved()
    }

    fn memory_limit(&self) -> MemoryLimit {
        self.role.memory_limit()
    }
}

impl fmt::Display for RolePool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} within {}", self.role, self.node)
    }
}
