//! The figures that the parts of the process count. They are collected when somebody asks for them.

use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, SystemTime};

use meridian_client::cluster::Cluster;
use meridian_proto::transfer::LAST_BACKUP;
use meridian_proto::wire;

type Reading = Pin<Box<dyn Future<Output = Figures> + Send>>;
type Read = Box<dyn Fn(Figures) -> Reading + Send + Sync>;

/// The parts that provide figures, one per role of the process. They are added as the roles start.
#[derive(Clone, Default)]
pub struct Sources {
    access: Arc<OnceLock<Read>>,
    data: Arc<OnceLock<Read>>,
    catalog: Arc<OnceLock<Cluster>>,
}

/// All values of `/metrics`, read at one moment.
#[derive(Clone, Debug, Default)]
pub struct Figures {
    pub connections_open: u64,
    pub connections_total: u64,
    pub statements_total: u64,
    pub errors_total: u64,
    pub rows_sent_total: u64,
    pub rows_received_total: u64,
    pub bytes_sent_total: u64,
    pub bytes_received_total: u64,
    pub plan_cache_hits_total: u64,
    pub plan_cache_misses_total: u64,
    pub plan_cache_plans: u64,
    pub plan_cache_bytes: u64,
    pub catalog_version: u64,
    pub raft_term: u64,
    pub raft_applied: u64,
    pub raft_is_leader: bool,
    pub raft_is_short_of_space: bool,
    /// The health of all chunks, on the meta leader only.
    pub placement: Option<wire::PlacementStatus>,
    /// Age of the last backup's snapshot, on access nodes only.
    pub backup_age: Option<Duration>,
    pub shards: Vec<ShardFigures>,
}

#[derive(Clone, Debug, Default)]
pub struct ShardFigures {
    pub shard: u32,
    pub chunks: u64,
    pub segments: u64,
    pub rows: u64,
    pub memtable_bytes: u64,
    pub segment_bytes: u64,
    pub wal_bytes: u64,
    pub footer_bytes: u64,
    pub page_cache_bytes: u64,
    pub page_cache_hits: u64,
    pub page_cache_misses: u64,
    pub leaf_cache_bytes: u64,
    pub scan_bytes: u64,
    pub page_read_ahead: u64,
}

impl Sources {
    /// Sets the source of the access node's figures. `read` adds them to those that it is given.
    pub fn set_access<F>(&self, read: impl Fn(Figures) -> F + Send + Sync + 'static)
    where
        F: Future<Output = Figures> + Send + 'static,
    {
        // A role starts only once, so a second source would be the same.
        let _ = self.access.set(Box::new(move |figures| Box::pin(read(figures))));
    }

    /// Sets the source of the data node's figures. `read` adds them to those that it is given.
    pub fn set_data<F>(&self, read: impl Fn(Figures) -> F + Send + Sync + 'static)
    where
        F: Future<Output = Figures> + Send + 'static,
    {
        let _ = self.data.set(Box::new(move |figures| Box::pin(read(figures))));
    }

    /// Sets the source of the figures that an access node finds in the catalog.
    pub fn set_catalog(&self, cluster: Cluster) {
        let _ = self.catalog.set(cluster);
    }

    fn backup_age(&self) -> Option<Duration> {
        let us = self.catalog.get()?.catalog.current().setting(LAST_BACKUP)?.parse().ok()?;
        Some((SystemTime::UNIX_EPOCH + Duration::from_micros(us)).elapsed().unwrap_or_default())
    }

    pub async fn figures(&self) -> Figures {
        let mut figures = Figures { backup_age: self.backup_age(), ..Figures::default() };
        for source in [&self.access, &self.data] {
            if let Some(read) = source.get() {
                figures = read(figures).await;
            }
        }
        figures
    }
}
