//! The cluster version in a data directory (R43). A binary that cannot run in that version changes no file there.

use std::fs::File;
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use meridian_cluster::CatalogWatch;
use meridian_proto::release::{ClusterVersion, Release};

use crate::failure::CommandFailure;

const FILE: &str = "cluster-version";
/// Pause before the file is written again, as on a full disk.
const RETRY_PAUSE: Duration = Duration::from_secs(10);

/// Rejects a directory that this binary must not open. Returns its version.
pub fn check(directory: &Path) -> Result<ClusterVersion, CommandFailure> {
    let path = directory.join(FILE);
    let version = match std::fs::read_to_string(&path) {
        Ok(text) => ClusterVersion::of_setting(Some(text.trim())),
        Err(error) if error.kind() == ErrorKind::NotFound => ClusterVersion::NONE,
        Err(error) => return Err(CommandFailure::path("read", &path, &error)),
    };
    let rejected = |rejection| {
        CommandFailure::failed(format!("could not open data directory {}: {rejection}", directory.display()))
    };
    Release::own().check(version).map_err(rejected)?;
    Ok(version)
}

/// Stores each new version that the catalog shows, for as long as the node runs.
pub async fn follow(directory: PathBuf, mut stored: ClusterVersion, catalog: CatalogWatch) {
    let mut views = catalog.subscribe();
    while let Ok(version) =
        views.wait_for(|view| view.cluster_version() > stored).await.map(|view| view.cluster_version())
    {
        let directory = directory.clone();
        match tokio::task::spawn_blocking(move || store(&directory, version)).await {
            Ok(Ok(())) => stored = version,
            Ok(Err(error)) => {
                tracing::warn!(%error, "could not store the cluster version; retrying");
                tokio::time::sleep(RETRY_PAUSE).await;
            }
            Err(_) => return,
        }
    }
}

fn store(directory: &Path, version: ClusterVersion) -> std::io::Result<()> {
    let new = directory.join(format!("{FILE}.new"));
    let mut file = File::create(&new)?;
    writeln!(file, "{version}")?;
    file.sync_all()?;
    std::fs::rename(new, directory.join(FILE))?;
    File::open(directory)?.sync_all()
}
