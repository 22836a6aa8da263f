//! A node: runs a process by its configuration. It binds the ports, locks the directory, starts the roles, and shuts
//! them down in order.

mod handshakes;
mod grpc;
mod first_heartbeats;
mod zone;
mod security;
mod access;
mod client_port;
mod cluster_version;
mod data;
mod data_directory;
mod invitation;
mod memory;
mod ports;
mod recovery;
mod scheduling;
mod time_zones;

use std::io::Write;
use std::sync::Arc;
use std::time::Duration;

use futures::future::OptionFuture;
use meridian_cluster::{ChannelPool, Cluster, HeldRows, MetaClient};
use meridian_planner::StatementResources;
use meridian_planner::pg::{LoginChecks, WaitingRoom};
use meridian_planner_physical::shuffle::stage_service;
use serde_json::json;
use tokio::sync::RwLock;

use crate::admin::{AdminServer, ConsoleAddress, MetricSources, ProcessHealth, ProcessMonitor, ProcessPhase};
use crate::config::{NodeBudgets, NodeConfig};
use crate::failure::CommandFailure;
use crate::signals::StopSignals;
use crate::version::{BUILD_NOTICE, BinaryVersion};
use access::AccessRole;
use client_port::ClientPort;
use data_directory::LockedDataDirectory;
use grpc::{ClusterPortServer, ServiceRouter};
use meridian_datanode::{DataNode, RecoveryService};
use ports::{NodeListeners, local_address};

/// Stack of every thread. Syntax trees are copied recursively: 1,024 nested queries x 64 KiB = 64 MiB.
/// Unused stack takes no memory.
const STACK_BYTES: usize = 128 << 20;
/// Time after which an idle thread for blocking calls ends. Such threads take turns at running statements, and each
/// then keeps some MiB of stack. With tokio's ten seconds, the dozens that read a backup's directory would never end.
const IDLE_THREAD_TIME: Duration = Duration::from_millis(250);
/// Time that the runtime's tasks have to end.
const RUNTIME_END_TIMEOUT: Duration = Duration::from_secs(1);

/// The addresses that were bound. A configured port 0 is replaced by the real port.
struct Addresses {
    /// Set for access nodes only.
    sql: Option<String>,
    sql_advertised: Option<String>,
    grpc: Option<String>,
    cluster: String,
    cluster_advertised: String,
    admin: String,
}

/// The parts of a running node. They are added while it starts.
struct Node {
    config: NodeConfig,
    budgets: NodeBudgets,
    addresses: Addresses,
    directory: LockedDataDirectory,
    channels: ChannelPool,
    services: ServiceRouter,
    health: ProcessHealth,
    sources: MetricSources,
    grpc: Option<ClusterPortServer>,
    access: Option<AccessRole>,
    /// Set for data nodes only.
    recovery: Option<RecoveryService>,
    /// The data node, shared with the figures.
    data: Arc<RwLock<Option<DataNode>>>,
}

/// Why a node has ended, other than by a failure.
enum NodeExit {
    Stopped,
    /// A recovery has changed the node's fence, which takes effect at a start.
    Restart,
}

/// Runs a node until it is stopped.
pub fn run(config: NodeConfig, json: bool) -> Result<(), CommandFailure> {
    security::confine();
    let channels = ChannelPool::with_credentials(security::credentials(&config)?);
    let admission = config.role.has_access().then(|| security::admission(&config)).transpose()?;
    if config.role.has_data() && config.event_loop == meridian_datanode::LoopChoice::IoUring {
        meridian_datanode::probe_io_uring().map_err(CommandFailure::failed)?;
    }
    // The ports are bound before the directory is opened: a start that fails here leaves the directory unchanged.
    let ports = NodeListeners::bind(&config)?;
    let directory = LockedDataDirectory::open(&config.data_dir)?;
    directory.check(config.role)?;
    cluster_version::check(directory.path())?;
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .thread_name("meridian")
        .thread_stack_size(STACK_BYTES)
        .thread_keep_alive(IDLE_THREAD_TIME)
        .on_thread_start(scheduling::request_short_time_slices)
        .enable_all()
        .build()
        .map_err(|error| CommandFailure::failed(format!("could not start: {error}")))?;
    memory::start_guard(config.memory.limit.bytes)?;
    let recovery = config.role.has_data().then(|| recovery::open(&directory, config.role)).transpose()?;
    let node = Node { recovery, ..Node::new(config, Addresses::of(&ports)?, directory, channels) };
    let result = runtime.block_on(run_until_stopped(node, ports, admission, json));
    runtime.shutdown_timeout(RUNTIME_END_TIMEOUT);
    match result? {
        NodeExit::Stopped => Ok(()),
        NodeExit::Restart => Err(recovery::restart()),
    }
}

async fn run_until_stopped(
    mut node: Node,
    ports: NodeListeners,
    admission: Option<LoginChecks>,
    json: bool,
) -> Result<NodeExit, CommandFailure> {
    let mut stop = StopSignals::listen()?;
    let mut fenced = std::pin::pin!(recovery::fence_changed(node.recovery.clone()));
    tracing::info!(version = %BinaryVersion::current(), role = node.config.role.name(), notice = BUILD_NOTICE, "starting");
    time_zones::load();
    if json {
        node.announce()?;
    }
    let started = tokio::select! {
        started = node.start(ports, admission) => started,
        // A stop during the start shuts down the parts that are already running.
        () = stop.next() => return node.drain(stop, false).await.map(|()| NodeExit::Stopped),
        () = &mut fenced => return node.drain(stop, false).await.map(|()| NodeExit::Restart),
    };
    if let Err(failure) = started {
        node.shutdown().await;
        return Err(failure);
    }
    security::warn_of_risks(&node.config, &node.addresses.cluster);
    // The greeting comes last, where a person at a terminal looks first.
    if json {
        tracing::info!("serving");
    } else {
        node.greet()?;
    }
    let end = tokio::select! {
        () = stop.next() => Ok(NodeExit::Stopped),
        () = fenced => Ok(NodeExit::Restart),
        failure = node.failed() => Err(failure),
    };
    node.drain(stop, matches!(end, Ok(NodeExit::Stopped))).await?;
    end
}

impl Addresses {
    fn of(ports: &NodeListeners) -> Result<Self, CommandFailure> {
        let sql = ports.sql.as_ref().map(local_address).transpose()?.map(|address| address.to_string());
        let grpc = ports.grpc.as_ref().map(|port| local_address(&port.listener)).transpose()?;
        let cluster = local_address(&ports.cluster)?.to_string();
        Ok(Self {
            sql_advertised: sql.clone(),
            sql,
            grpc: grpc.map(|address| address.to_string()),
            cluster_advertised: cluster.clone(),
            cluster,
            admin: local_address(&ports.admin)?.to_string(),
        })
    }
}

impl Node {
    fn new(
        config: NodeConfig,
        mut addresses: Addresses,
        directory: LockedDataDirectory,
        channels: ChannelPool,
    ) -> Self {
        if let Some(advertised) = &config.cluster_advertise {
            addresses.cluster_advertised.clone_from(advertised);
        }
        if let (Some(_), Some(advertised)) = (&addresses.sql, &config.sql_advertise) {
            addresses.sql_advertised = Some(advertised.clone());
        }
        let (process, data) =
            (ProcessMonitor::new(directory.path().to_owned(), security::certificates(&config)), Arc::default());
        Self {
            budgets: memory::budgets(&config, &directory),
            config,
            addresses,
            directory,
            services: ServiceRouter::new(Arc::clone(channels.own_nodes())),
            channels,
            health: ProcessHealth::default(),
            sources: MetricSources::new(process, Arc::clone(&data)),
            grpc: None,
            access: None,
            recovery: None,
            data,
        }
    }

    /// Starts the roles. The access node's member comes first, since the data node joins through it.
    async fn start(&mut self, ports: NodeListeners, admission: Option<LoginChecks>) -> Result<(), CommandFailure> {
        if let Some(recovery) = &self.recovery {
            self.services.add(recovery.server());
        }
        let local = self.channels.listen_local(&self.addresses.cluster_advertised);
        self.grpc =
            Some(ClusterPortServer::start(ports.cluster, local, self.services.clone(), self.channels.credentials())?);
        let meta = MetaClient::new(self.channels.clone(), Vec::new());
        let (name, role, console) = (self.config.name.clone(), self.config.role.name(), self.console());
        let admin = AdminServer {
            health: self.health.clone(),
            meta: meta.clone(),
            sources: self.sources.clone(),
            name,
            role,
            console,
            has_caught_up: Arc::default(),
        };
        self.services.add(self.sources.service());
        tokio::spawn(security::certificates(&self.config).warn_of_ends());
        crate::admin::start(ports.admin, admin)?;
        let calls = ports.grpc.map(ClientPort::open).transpose();
        let calls = calls.map_err(|error| CommandFailure::failed(format!("could not listen for gRPC: {error}")))?;
        let waiting_room =
            ports.sql.zip(admission).map(|(sql, admission)| self.open_waiting_room(sql, admission)).transpose()?;

        recovery::pass_fence(self).await?;
        if self.config.role.has_access() {
            self.access = Some(AccessRole::start(self).await?);
        } else if self.config.join.is_empty() {
            invitation::learn_cluster(self).await?;
        }
        meta.learn_addresses(self.access_addresses());
        let cluster = Cluster::start(self.channels.clone(), self.access_addresses());
        self.sources.set_cluster(cluster.clone());
        let catalog = cluster.catalog.clone();
        if self.config.role.has_data() {
            self.health.set(ProcessPhase::Starting("waiting for the data node to open its shards".to_owned()));
            let data = data::start(self, cluster.clone()).await?;
            self.services.add(data.service());
            self.services.add(data.replication_service());
            self.services.add(data.archive_service(self.config.locations.clone()));
            self.services.add(data.chunk_backup_service(self.config.locations.clone()));
            self.channels.set_data_node(&self.addresses.cluster_advertised, data.local());
            self.health.watch_data(data.trouble());
            *self.data.write().await = Some(data);
        }

        let resources = self.statement_resources()?;
        let mut gateway = None;
        if let (Some(access), Some(waiting_room), Some(calls)) = (&mut self.access, waiting_room, calls) {
            self.health.set(ProcessPhase::Starting("SQL to open".to_owned()));
            let limits = (self.budgets, &resources);
            let opened = access.open_sql(&self.config, &self.services, cluster.clone(), waiting_room, calls, limits);
            gateway = Some(opened.await?);
            access.set_figures(&self.sources);
        }
        if self.config.role.has_data() {
            // In a process with both roles, shuffles share the memory of its statements.
            let runtime = gateway.map_or_else(|| resources.runtime(), |gateway| Ok(Arc::clone(&gateway.runtime)));
            let runtime = runtime.map_err(|error| CommandFailure::failed(format!("could not start: {error}")))?;
            let held = HeldRows::new(cluster.clone());
            self.services.add(held.clone());
            self.services.add(stage_service(cluster, held, runtime, resources.threads));
        }

        // A node that the cluster has rejected must not take that cluster's version.
        let directory = self.directory.path();
        tokio::spawn(cluster_version::follow(directory.to_owned(), cluster_version::check(directory)?, catalog));
        self.health.set(ProcessPhase::Serving);
        Ok(())
    }

    fn statement_resources(&self) -> Result<StatementResources, CommandFailure> {
        let (temporary_files, temporary_space) = self.directory.temporary_files()?;
        Ok(StatementResources {
            memory_bytes: self.budgets.statements,
            threads: self.config.sql_threads,
            data_directory: std::path::absolute(&self.config.data_dir).unwrap_or_else(|_| self.config.data_dir.clone()),
            temporary_files,
            temporary_bytes_max: self.config.temporary_bytes_max.min(temporary_space),
        })
    }

    /// Opens the SQL port before the gateway runs. Its clients get the same reason as a probe does.
    fn open_waiting_room(
        &self,
        listener: std::net::TcpListener,
        admission: LoginChecks,
    ) -> Result<WaitingRoom, CommandFailure> {
        let listener = tokio::net::TcpListener::from_std(listener)
            .map_err(|error| CommandFailure::failed(format!("could not listen for SQL: {error}")))?;
        let health = self.health.clone();
        // A client may have entered the room just before the node became ready.
        let is_ready = || "the node has just become ready: connect again".to_owned();
        Ok(WaitingRoom::open(listener, admission, move || health.reason_not_ready().unwrap_or_else(is_ready)))
    }

    /// Addresses for the meta group's client: this node's own member, and the access nodes to join.
    fn access_addresses(&self) -> Vec<String> {
        let own = self.config.role.has_access().then(|| self.addresses.cluster_advertised.clone());
        // R29: the peers of a recovered member may be of the former group. The member itself names its own leader.
        let is_alone = own.is_some() && recovery::is_recovered(self);
        own.into_iter().chain(self.config.join.iter().filter(|_| !is_alone).cloned()).collect()
    }

    fn console(&self) -> Option<ConsoleAddress> {
        let has_tls = self.config.certs.is_some() || self.config.sql_certificate.is_some();
        Some(ConsoleAddress { address: self.addresses.grpc.as_ref()?.parse().ok()?, has_tls })
    }

    fn console_url(&self) -> Option<String> {
        let advertised = self.config.sql_advertise.as_ref().or(self.config.cluster_advertise.as_ref());
        let host = advertised.and_then(|address| address.rsplit_once(':')).map_or("localhost", |(host, _)| host);
        Some(self.console()?.url(host))
    }

    /// The end of a message for a new node whose `--join` leads to no cluster so far.
    fn init_advice(&self) -> String {
        let advice = |first: &String| format!("; if there is no cluster yet, run {}", self.init_command(first));
        self.config.join.first().map_or_default(advice)
    }

    /// The command that creates a cluster on the node at `address`, in backticks.
    fn init_command(&self, address: &str) -> String {
        let certs = if self.config.certs.is_some() { " --certs certs/meridian" } else { "" };
        format!("`meridian cluster init --cluster {address}{certs}`")
    }

    fn waits_for(&self, what: &str) {
        tracing::info!("waiting for {what}");
        self.health.set(ProcessPhase::Starting(format!("waiting for {what}")));
    }

    /// Waits until a part of the node cannot continue.
    async fn failed(&self) -> CommandFailure {
        let access = async {
            match &self.access {
                Some(access) => access.failed().await,
                None => std::future::pending().await,
            }
        };
        // The lock is released before the wait, since the figures and the shutdown need it.
        let data = self.data.read().await.as_ref().map(DataNode::failed);
        let data = async {
            match data {
                Some(data) => CommandFailure::failed(format!("the data node cannot continue: {}", data.await)),
                None => std::future::pending().await,
            }
        };
        let grpc = async {
            match &self.grpc {
                Some(grpc) => grpc.failed().await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            failure = access => failure,
            failure = data => failure,
            failure = grpc => failure,
        }
    }

    async fn drain(mut self, stop: StopSignals, is_orderly: bool) -> Result<(), CommandFailure> {
        tracing::info!("draining; a second signal ends the process at once");
        stop.exit_on_next();
        self.health.set(ProcessPhase::Draining);
        if is_orderly {
            self.hand_over().await;
        }
        self.shutdown().await;
        tracing::info!("node stopped");
        Ok(())
    }

    /// Lets transactions end, and other nodes take over (R42). Sessions may still need the chunks, and the chunks need
    /// the meta group, so each goes before the next.
    async fn hand_over(&mut self) {
        {
            let data = self.data.read().await;
            let (access, data) =
                (self.access.as_ref().map(AccessRole::begin_stop), data.as_ref().map(DataNode::begin_stop));
            tokio::join!(OptionFuture::from(access), OptionFuture::from(data));
        }
        if let Some(access) = &mut self.access {
            access.close_sql().await;
        }
        if let Some(data) = self.data.read().await.as_ref() {
            data.hand_over(self.config.drain_time).await;
        }
        if let Some(data) = self.data.write().await.take() {
            data.shutdown().await;
        }
        if let Some(access) = &self.access {
            access.hand_over().await;
        }
    }

    /// Stops the parts from the outside in: first the gateway, last the server that other nodes still use.
    async fn shutdown(&mut self) {
        if let Some(access) = &mut self.access {
            access.close_sql().await;
        }
        if let Some(data) = self.data.write().await.take() {
            data.shutdown().await;
        }
        if let Some(access) = self.access.take() {
            access.shutdown().await;
        }
        if let Some(grpc) = self.grpc.take() {
            grpc.shutdown().await;
        }
    }

    /// Prints one line of JSON for the program that started the process.
    fn announce(&self) -> Result<(), CommandFailure> {
        let line = json!({
            "role": self.config.role.name(),
            "process": std::process::id(),
            "sql": self.addresses.sql,
            "grpc": self.addresses.grpc,
            "console": self.console_url(),
            "cluster": self.addresses.cluster,
            "admin": self.addresses.admin,
            "data_dir": self.config.data_dir,
        });
        print(&format!("{line}\n"))
    }

    /// Prints the essentials for a person who typed `meridian start`.
    fn greet(&self) -> Result<(), CommandFailure> {
        let BinaryVersion { number, .. } = BinaryVersion::current();
        let directory = self.config.data_dir.display();
        let mut text = format!("Meridian {number} is running: {}. Data is in {directory}.\n", self.roles());
        if let Some(address) = &self.addresses.sql {
            let (host, port) = address.rsplit_once(':').unwrap_or((address, "5433"));
            let who = security::who_may_connect(&self.config);
            text.push_str(&format!(
                "SQL is open on {address}. Database and superuser `meridian` exist; {who}.\n\n  \
                 psql -h {host} -p {port} -U meridian\n\n"
            ));
        }
        if let Some(address) = &self.addresses.grpc {
            text.push_str(&format!("The SDK, Flight SQL and HTTP ingest are open on {address}.\n"));
        }
        if let Some(url) = self.console_url() {
            text.push_str(&format!("The console is at {url}\n"));
        }
        let (budgets_mib, limit) = (self.budgets.sum() >> 20, self.config.memory.limit);
        text.push_str(&format!("Memory budgets add up to {budgets_mib} MiB of {} MiB.\n", limit.bytes >> 20));
        text.extend(BUILD_NOTICE.map(|notice| format!("{notice}\n")));
        text.push_str("Ctrl-C stops it; the data stays.\n");
        print(&text)
    }

    fn roles(&self) -> String {
        let shards = self.data.try_read().ok().and_then(|data| data.as_ref().map(DataNode::shard_count));
        let data = shards.map(|shards| {
            let plural = if shards == 1 { "" } else { "s" };
            format!("one data node ({shards} shard{plural})")
        });
        let access = self.config.role.has_access().then(|| "one access node".to_owned());
        access.into_iter().chain(data).collect::<Vec<_>>().join(" and ")
    }
}

/// Prints to stdout. A closed pipe is no reason to end the node.
fn print(text: &str) -> Result<(), CommandFailure> {
    let mut stdout = std::io::stdout().lock();
    match stdout.write_all(text.as_bytes()).and_then(|()| stdout.flush()) {
        Err(error) if error.kind() != std::io::ErrorKind::BrokenPipe => {
            Err(CommandFailure::failed(format!("could not write to stdout: {error}")))
        }
        _ => Ok(()),
    }
}
