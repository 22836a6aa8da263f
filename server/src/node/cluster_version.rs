//! The cluster version in a data directory (R43). A binary that cannot run in that version changes no file there.

use std::fs::File;
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use meridian_cluster::CatalogWatch;
use meridian_proto::release::{ClusterVersion, Release};

use crate::failure::Failure;

const FILE: &str = "cluster-version";
/// Pause before the file is written again, as on a full disk.
const RETRY_PAUSE: Duration = Duration::from_secs(10);

/// Rejects a directory that this binary must not open. Returns its version.
pub fn check(folder: &Path) -> Result<ClusterVersion, Failure> {
    let path = folder.join(FILE);
    let version = match std::fs::read_to_string(&path) {
        Ok(text) => ClusterVersion::of_setting(Some(text.trim())),
        Err(error) if error.kind() == ErrorKind::NotFound => ClusterVersion::NONE,
        Err(error) => return Err(Failure::path("read", &path, &error)),
    };
    let refused = |refusal| Failure::failed(format!("could not open data directory {}: {refusal}", folder.display()));
    Release::own().check(version).map_err(refused)?;
    Ok(version)
}

/// Stores each new version that the catalog shows, for as long as the node runs.
pub async fn follow(folder: PathBuf, mut stored: ClusterVersion, catalog: CatalogWatch) {
    let mut views = catalog.subscribe();
    while let Ok(version) =
        views.wait_for(|view| view.cluster_version() > stored).await.map(|view| view.cluster_version())
    {
        let folder = folder.clone();
        match tokio::task::spawn_blocking(move || store(&folder, version)).await {
            Ok(Ok(())) => stored = version,
            Ok(Err(error)) => {
                tracing::warn!(%error, "could not store the cluster version; retrying");
                tokio::time::sleep(RETRY_PAUSE).await;
            }
            Err(_) => return,
        }
    }
}

fn store(folder: &Path, version: ClusterVersion) -> std::io::Result<()> {
    let new = folder.join(format!("{FILE}.new"));
    let mut file = File::create(&new)?;
    writeln!(file, "{version}")?;
    file.sync_all()?;
    std::fs::rename(new, folder.join(FILE))?;
    File::open(folder)?.sync_all()
}
