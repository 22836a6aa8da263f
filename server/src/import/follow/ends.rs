//! The two ends of a follower, and its sessions that take locks in the source. These give way at once to any other one.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use tokio::task::JoinSet;
use tokio_postgres::Client;

use crate::failure::CommandFailure;
use crate::import::connection::{FailureContext, SqlEndpoint, literal};
use crate::import::plan::{ImportPlan, ImportSelection, PlanPurpose};
use crate::import::source::{ImportSource, connect_source, release};
use crate::import::target::{TargetFacts, connect_target, skip_foreign_keys};

/// Longest time for which a statement of the source waits unnoticed. A deadlock would be found only after a second.
const WATCH_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Clone)]
pub struct FollowerEnds {
    pub from: SqlEndpoint,
    pub to: SqlEndpoint,
    /// The source, under the name of the sessions that give way.
    pub readers: SqlEndpoint,
    /// The value that tells this run from all others.
    pub nonce: String,
    pub choice: ImportSelection,
    pub trusted_version: Option<String>,
    /// Whether the importing role is a superuser, and can thus write beside foreign keys.
    pub is_superuser: bool,
}

/// The task that ends a reader as soon as another session waits for it. It ends with this value.
pub struct LockWatch(JoinSet<CommandFailure>);

impl FollowerEnds {
    pub fn new(
        from: &SqlEndpoint,
        to: &SqlEndpoint,
        choice: ImportSelection,
        trusted_version: Option<String>,
        facts: &TargetFacts,
    ) -> Self {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let nonce = format!("{}-{:x}", std::process::id(), now.as_nanos());
        Self {
            from: from.clone(),
            to: to.clone(),
            readers: from.clone().named(&reader_name(&nonce)),
            nonce,
            choice,
            trusted_version,
            is_superuser: facts.is_superuser,
        }
    }

    /// A session for short statements that lock no table.
    pub async fn connect_source(from: &SqlEndpoint) -> Result<Client, CommandFailure> {
        connect_source(from).await.tried("connect to the source")
    }

    pub async fn connect_reader(&self) -> Result<Client, CommandFailure> {
        connect_source(&self.readers).await.tried("connect to the source")
    }

    pub async fn connect_writer(&self) -> Result<Client, CommandFailure> {
        let writer = connect_target(&self.to).await?;
        if self.is_superuser {
            skip_foreign_keys(&writer).await?;
        }
        Ok(writer)
    }

    /// Reads the source's definitions. The returned reader keeps their snapshot.
    pub async fn read_plan(&self, facts: &TargetFacts) -> Result<(ImportPlan, ImportSource, Client), CommandFailure> {
        let (source, mut readers) = ImportSource::open(&self.readers, 1, self.trusted_version.as_deref()).await?;
        let reader = readers.remove(0);
        let plan = ImportPlan::read(&reader, source.has_timescaledb, &self.choice, facts, PlanPurpose::Follow).await?;
        release(&reader).await?;
        Ok((plan, source, reader))
    }
}

impl LockWatch {
    pub async fn start(ends: &FollowerEnds) -> Result<Self, CommandFailure> {
        let watcher = FollowerEnds::connect_source(&ends.from).await?;
        let name = literal(&reader_name(&ends.nonce));
        let ending = format!(
            "WITH readers AS MATERIALIZED (SELECT pid FROM pg_stat_activity WHERE application_name = {name})
             SELECT pg_terminate_backend(pid) FROM readers
             WHERE pid IN (SELECT unnest(pg_blocking_pids(pid)) FROM pg_locks WHERE NOT granted)"
        );
        let ending = watcher.prepare(&ending).await.tried("watch the source's locks")?;

        let mut task = JoinSet::new();
        task.spawn(async move {
            loop {
                tokio::time::sleep(WATCH_INTERVAL).await;
                if let Err(failure) = watcher.execute(&ending, &[]).await.tried("watch the source's locks") {
                    return failure;
                }
            }
        });
        Ok(Self(task))
    }

    /// Fails if the watch has ended.
    pub fn check(&mut self) -> Result<(), CommandFailure> {
        match self.0.try_join_next() {
            None => Ok(()),
            Some(ended) => Err(ended.unwrap_or_else(CommandFailure::failed)),
        }
    }
}

fn reader_name(nonce: &str) -> String {
    format!("meridian import {nonce}")
}
