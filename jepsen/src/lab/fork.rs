//! Runs a copy of all data directories on the lab's store. The copy's catalog has the addresses of the lab's nodes, so
//! the copy runs in a network namespace of its own, where it reaches neither them nor their clients.

use std::fs::{self, File};
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use nix::sched::{CloneFlags, unshare};
use tempfile::TempDir;
use tokio::sync::oneshot;
use tokio::time::sleep;

use super::sql::LabSession;
use super::system::{ChildGuard, execute, program};
use super::{LabCluster, eventually};
use crate::{Error, describe};

/// Time in which the copy's collectors and its retention delete all that they would: four times a life's `tier.grace`.
const COLLECTION: Duration = Duration::from_secs(12);
/// Time for the writes that are under way to end.
const SETTLING: Duration = Duration::from_secs(2);

impl LabCluster {
    /// Copies the directories of all members, which are paused or killed.
    pub async fn copy_directories(&self) -> Result<TempDir, Error> {
        sleep(SETTLING).await;
        let copy = TempDir::new_in(self.directory.path())?;
        for node in self.members() {
            execute(program("cp").arg("-a").arg(self.data_dir(node)).arg(copy.path().join(self.name(node))))?;
        }
        Ok(copy)
    }

    /// Lets a copy drop the tiered tables, take a backup and drop all backups. It must warn of the lab's timeline.
    pub async fn run_copy(&self, copy: &Path) -> Result<(), Error> {
        let log_path = self.logs.join(format!("copy{}.txt", copy.file_name().unwrap_or_default().display()));
        let (log, mut hosts) = (File::options().create(true).append(true).open(&log_path)?, Vec::new());
        for node in self.members() {
            let (mut command, address) = (program(&self.binary), self.nodes[node].advertised);
            self.add_start_arguments(&mut command, node, &copy.join(self.name(node)), address.port());
            command.stdout(log.try_clone()?).stderr(log.try_clone()?);
            hosts.push((address.ip(), command));
        }
        let (gateway, (sender, ended)) = (self.gateways()[0], oneshot::channel());
        // A network namespace belongs to a thread.
        std::thread::spawn(move || sender.send(run_apart(hosts, gateway).map_err(|error| describe(&error))));
        ended.await??;
        let said = fs::read_to_string(&log_path)?;
        if said.contains("panicked at") || !said.contains("another timeline") {
            return Err(format!("the copy has panicked, or has not noticed the fork: {}", log_path.display()).into());
        }
        Ok(())
    }

    /// The store's files below directories of these names.
    pub fn stored_files(&self, directories: &[&str]) -> Vec<PathBuf> {
        let clusters = self.store().into_iter().flat_map(entries);
        clusters.flat_map(|cluster| directories.iter().flat_map(move |name| files(cluster.join(name)))).collect()
    }

    /// Gives up the copy's timeline as an operator would, so that the lab's cluster frees the space.
    pub async fn release_timelines(&self) -> Result<(), Error> {
        let announcements = self.stored_files(&["timelines"]);
        // A backup fails if its announcement is gone before it is read back.
        sleep(SETTLING).await;
        for path in announcements {
            match fs::remove_file(path) {
                Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
                removed => removed?,
            }
        }
        Ok(())
    }
}

fn run_apart(mut hosts: Vec<(IpAddr, Command)>, gateway: SocketAddr) -> Result<(), Error> {
    unshare(CloneFlags::CLONE_NEWNET)?;
    execute(program("ip").args(["link", "set", "lo", "up"]))?;
    for (address, _) in &hosts {
        execute(program("ip").args(["address", "add", &address.to_string(), "dev", "lo"]))?;
    }
    let _nodes = hosts.iter_mut().map(|(_, command)| command.spawn().map(ChildGuard)).collect::<Result<Vec<_>, _>>()?;
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(drop_everything(gateway))
}

async fn drop_everything(gateway: SocketAddr) -> Result<(), Error> {
    let run = async |statement: &str| {
        eventually(statement, async || Ok(LabSession::open(gateway).await?.strings(statement).await?)).await
    };
    // The lab's cluster may have deleted objects of these tables before the copy was started.
    for schema in run("SELECT DISTINCT hypertable_schema FROM timescaledb_information.hypertables").await?.concat() {
        run(&format!("DROP TABLE IF EXISTS {schema}.readings, {schema}.events CASCADE")).await?;
    }
    run("CALL backup_cluster()").await?;
    for name in run("SELECT name FROM meridian_information.backups").await?.concat() {
        // All but the copy's own backups are rejected.
        _ = LabSession::open(gateway).await?.strings(&format!("CALL drop_backup('{name}')")).await;
    }
    sleep(COLLECTION).await;
    Ok(())
}

fn entries(directory: &Path) -> Vec<PathBuf> {
    fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path()).collect()
}

fn files(path: PathBuf) -> Vec<PathBuf> {
    if path.is_file() { vec![path] } else { entries(&path).into_iter().flat_map(files).collect() }
}
