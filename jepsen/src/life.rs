//! The workload `life`: what an application does for months, on nodes whose periods are cut to seconds.
//!
//! Its `clients` run each `script` on the tables of the `schema` and on a `model`, and `checks` compare the two all the
//! time. No history is kept, only a `summary`, with the runs of background `tasks` and samples to judge `growth`.
//! Restored `backups` and a `standby` are compared with the model too, and `bursts` of inserts and `points` with their
//! answers. A `tally` checks a job `queue`, and another the `counters` that a large UPDATE shares with small ones.
//! In a rolling upgrade, `probes` write too, and `stalls` of writes have a limit.
//!
//! Modules in order; each uses only those before it.

mod schema;
mod model;
mod script;
mod growth;
mod tasks;
mod summary;
mod stalls;
mod calls;
mod tally;
mod application;
mod checks;
mod clients;
mod bursts;
mod queue;
mod counters;
mod points;
mod probes;
mod backups;
mod standby;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use futures::future::join_all;
use rand::SeedableRng;
use rand_chacha::ChaCha8Rng;
use tokio::time::{Instant, sleep, timeout};

use crate::Error;
use crate::lab::{LabCluster, LabSession, NodeRoster, PATIENCE, eventually};
use crate::settings::RunSettings;
use application::{FailoverConnection, LifeApplication, TENANTS};
use clients::set_available;
pub use growth::RESOURCES;
use growth::ResourceSample;
pub use model::LifeAnomaly;
use probes::WriteProbe;
pub use schema::periods;
pub use summary::LifeSummary;
use tasks::TaskCounter;

const READERS: usize = 2;
/// Samples of each node in a run of the planned length, at most one a second.
const SAMPLES: f64 = 600.0;
const POLL_INTERVAL: Duration = Duration::from_millis(250);

pub struct LifeWorkload {
    application: LifeApplication,
    tasks: RefCell<TaskCounter>,
    roster: NodeRoster,
    /// The directory of the backups. An older release has none.
    store: Option<PathBuf>,
    /// The gateway of a cluster that follows the archive.
    standby: Option<SocketAddr>,
    /// Data nodes that hand their chunks over in turn. Under faults, primaries change without that.
    handing_over: Vec<String>,
    probes: &'static [WriteProbe],
    settings: RunSettings,
}

impl LifeWorkload {
    /// Creates the tables and policies.
    pub async fn create(settings: &RunSettings, lab: &LabCluster, standby: Option<SocketAddr>) -> Result<Self, Error> {
        let session = LabSession::open(lab.gateways()[0]).await?;
        let probes: &[WriteProbe] = if settings.upgrade_from.is_some() { &WriteProbe::ALL } else { &[] };
        let probe_tables = probes.iter().flat_map(|probe| probe.schema(settings));
        let logging = settings.upgrade_from.is_some().then(|| stalls::LOG_SLOW_STATEMENTS.to_owned());
        for statement in schema::tables(TENANTS, settings.copies).into_iter().chain(probe_tables).chain(logging) {
            timeout(PATIENCE, calls::query(&session, &statement)).await??;
        }
        let mut policies = BTreeMap::new();
        for (name, statement) in schema::policies(lab.store().is_some(), lab.has_tier(), standby.is_some()) {
            let job = timeout(PATIENCE, calls::query(&session, &statement)).await??.concat().concat();
            // By default, a policy that a fault has hit waits for minutes.
            let retry = format!("SELECT alter_job({job}, retry_period => INTERVAL '1 second')");
            timeout(PATIENCE, calls::query(&session, &retry)).await??;
            policies.insert(job, name);
        }
        let is_calm = settings.nemeses.is_empty() && settings.upgrade_from.is_none();
        let hands_over = is_calm && settings.copies > 1 && settings.data_nodes > settings.copies;
        let (application, mut tasks) =
            (LifeApplication::new(lab.gateways(), settings.upgrade_from.is_some()), TaskCounter::new(policies));
        if lab.store().is_some() {
            tasks.require_newer();
            application.summary.borrow_mut().backups_expired = Some(0);
        }
        application.summary.borrow_mut().has_standby = standby.is_some();
        if lab.has_tier() {
            tasks.require_tier();
        }
        Ok(Self {
            application,
            tasks: RefCell::new(tasks),
            roster: lab.roster(),
            store: lab.store().map(PathBuf::from),
            standby,
            handing_over: if hands_over { data_nodes(lab) } else { Vec::new() },
            probes,
            settings: settings.clone(),
        })
    }

    /// Runs all clients until they are stopped.
    pub async fn run(&self) {
        let (application, writer_count) = (&self.application, self.application.tenants.len());
        let pause = Duration::from_secs(writer_count as u64) / self.settings.rate;
        let random = |stream: usize| {
            let mut random = ChaCha8Rng::seed_from_u64(self.settings.seed);
            random.set_stream(1 + stream as u64);
            random
        };
        tokio::join!(
            join_all((0..writer_count).map(|number| application.write_on(number, random(number), pause))),
            join_all((0..READERS).map(|number| application.read_on(number, random(writer_count + number), pause))),
            application.burst_on(),
            application.queue_on(),
            application.count_on(),
            join_all(self.probes.iter().map(|probe| application.probe_on(*probe))),
            // The releases without backups do not merge points either.
            join_all(self.store.iter().map(|_| application.send_points_on())),
            application.tick_on(),
            application.operate_on(&self.handing_over),
            join_all(self.store.iter().map(|_| application.restore_on())),
            join_all(self.standby.iter().map(|standby| application.compare_standby_on(*standby))),
            self.sample_on(),
        );
    }

    /// Waits for a running restore, and delays the next one until the guard is dropped.
    pub async fn pause_restores(&self) -> tokio::sync::MutexGuard<'_, ()> {
        self.application.restoring.lock().await
    }

    /// Moves the clients off an access node, or lets them use all again.
    pub fn avoid_gateway(&self, node: Option<usize>) {
        self.application.avoided_gateway.set(node);
    }

    pub fn stop(&self) {
        self.application.is_stopped.set(true);
    }

    /// Whether a transaction was acknowledged that began at or after a time.
    pub fn has_written(&self, since_us: u64) -> bool {
        self.application.progress_us.get().is_some_and(|(start_us, _)| start_us >= since_us)
    }

    /// Returns at the first wrong row. Its model is wrong from then on, so a longer run would only hide the cause.
    pub async fn wait_for_wrong_row(&self) {
        let of_rows = [LifeAnomaly::Lost, LifeAnomaly::Doubled, LifeAnomaly::Changed, LifeAnomaly::Ghost];
        while of_rows.iter().all(|anomaly| self.application.summary.borrow().count(*anomaly) == 0) {
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Waits until the run's time is up, and on a slow machine a while longer for what has not happened yet.
    pub async fn wait_for_end(&self) -> Result<(), Error> {
        while self.application.seconds() < self.settings.minutes * 60.0 {
            let now_us = self.application.now_us();
            eventually(
                "writes",
                async || if self.has_written(now_us) { Ok(()) } else { Err("life makes none".into()) },
            )
            .await?;
        }
        let deadline = Instant::now() + PATIENCE;
        while Instant::now() < deadline {
            self.count_tasks()?;
            if self.application.summary.borrow().omissions().is_empty() {
                break;
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Checks everything on each replica, once the last tombstones are purged. The clients have stopped.
    pub async fn check_replicas(&self, lab: &mut LabCluster) -> Result<(), Error> {
        let (application, connection) = (&self.application, &mut FailoverConnection::new(0));
        let purged = Instant::now() + 2 * schema::HISTORY + Duration::from_secs(1);
        lab.wait_whole().await?;
        let resolutions = application.tenants.iter().enumerate().map(|(number, tenant)| {
            let mut connection = FailoverConnection::new(number);
            eventually("an outcome", async move || Ok(application.resolve(&mut connection, tenant).await?))
        });
        join_all(resolutions).await.into_iter().collect::<Result<(), Error>>()?;
        eventually("the last refresh", async || Ok(application.refresh(connection).await?)).await?;
        tokio::time::sleep_until(purged).await;
        let nodes = data_nodes(lab);
        for node in &nodes {
            let check = async || self.check_replicas_on(connection, node, &nodes).await;
            let copies = eventually(&format!("the replicas on {node}"), check).await?;
            application.summary.borrow_mut().copies_read += copies;
        }
        Ok(())
    }

    pub fn finish(&self) -> Result<LifeSummary, Error> {
        self.count_tasks()?;
        let has_damage = self.tasks.borrow().damaged > 0;
        self.application
            .report(has_damage.then(|| (LifeAnomaly::UnexpectedError, "the scrub found damage".to_owned())));
        Ok(self.application.summary.take())
    }

    /// Only primaries answer reads, so the node is made the primary of all its chunks. Returns their number.
    async fn check_replicas_on(
        &self,
        connection: &mut FailoverConnection,
        node: &str,
        nodes: &[String],
    ) -> Result<u64, Error> {
        let application = &self.application;
        application.execute(connection, "handover", &set_available(node, true)).await?;
        for other in nodes.iter().filter(|other| *other != node) {
            application.execute(connection, "handover", &set_available(other, false)).await?;
        }
        eventually("its chunks", async || self.count_led(node).await).await?;
        for tenant in &application.tenants {
            application.check_rows(connection, tenant).await?;
            application.check_look_ups(connection, tenant).await?;
            application.check_aggregates(connection, tenant).await?;
        }
        for probe in self.probes {
            application.check_probe(connection, *probe).await?;
        }
        application.check_constraints(connection).await?;
        self.count_led(node).await
    }

    /// The number of a node's replicas. Fails unless it leads all of them.
    async fn count_led(&self, node: &str) -> Result<u64, Error> {
        let query = format!("SELECT primary_node FROM meridian_information.placement WHERE '{node}' = ANY (in_sync)");
        let primaries = LabSession::open(self.application.gateways[0]).await?.strings(&query).await?.concat();
        match primaries.iter().find(|primary| *primary != node) {
            Some(other) => Err(format!("{other} leads one of them").into()),
            None => Ok(primaries.len() as u64),
        }
    }

    async fn sample_on(&self) {
        let (application, pause_seconds) = (&self.application, (self.settings.minutes * 60.0 / SAMPLES).max(1.0));
        while !application.is_stopped.get() {
            let now = application.seconds();
            for (name, node) in self.roster.borrow().iter() {
                let sample = node.process.and_then(|process| ResourceSample::take(now, process, &node.data_dir));
                application.summary.borrow_mut().samples.entry(name.clone()).or_default().extend(sample);
            }
            if let Some(store) = &self.store {
                let sample = ResourceSample::of_directory(now, store);
                application.summary.borrow_mut().samples.entry("the store".to_owned()).or_default().push(sample);
            }
            while application.seconds() < now + pause_seconds && !application.is_stopped.get() {
                sleep(POLL_INTERVAL).await;
            }
        }
    }

    fn count_tasks(&self) -> Result<(), Error> {
        let mut tasks = self.tasks.borrow_mut();
        self.roster.borrow().values().try_for_each(|node| tasks.read(node.log.clone()))?;
        self.application.summary.borrow_mut().tasks.clone_from(&tasks.counts);
        Ok(())
    }
}

fn data_nodes(lab: &LabCluster) -> Vec<String> {
    lab.data_nodes().into_iter().map(|node| lab.name(node).to_owned()).collect()
}
