//! `meridian cluster upgrade`: shows how far an upgrade is, and finalizes it (R43).

use std::collections::{BTreeMap, BTreeSet};

use clap::Args;
use meridian_proto::command::MetaCommand;
use meridian_proto::release::{ClusterVersion, Release};
use meridian_proto::wire;

use super::ClusterArgs;
use crate::cli::print_line;
use crate::failure::CommandFailure;

pub const EXAMPLES: &str = "\
Restart one node after another with the new release, then finalize. Until then each node can go back.

Examples:
  meridian cluster upgrade
  meridian cluster upgrade --finalize";

#[derive(Debug, Args)]
pub struct UpgradeArgs {
    /// Raise the cluster version. The previous release cannot run in this cluster afterwards
    #[arg(long)]
    finalize: bool,
    #[command(flatten)]
    cluster: ClusterArgs,
}

impl UpgradeArgs {
    pub async fn run(self) -> Result<(), CommandFailure> {
        let status = self.cluster.status().await?;
        if status.leader == 0 {
            return Err(CommandFailure::failed("the meta group has no leader, so the cluster version is not known"));
        }
        let newest = releases(&status).map(|(_, release)| release.version).max().unwrap_or_default();
        if !self.finalize || newest.0 <= status.cluster_version {
            return print_line(&format!("cluster version {}\n{}", summary(&status), nodes_by_release(&status)));
        }
        let raised = self.cluster.client().propose(MetaCommand::RaiseVersion(newest), self.cluster.deadline()).await;
        raised.map_err(|rejection| self.cluster.failure("finalize the upgrade", &rejection))?;
        print_line(&format!("the cluster has version {newest} now"))
    }
}

/// The cluster version, with the next step of a running upgrade.
pub fn summary(status: &wire::StatusResponse) -> String {
    let current = ClusterVersion(status.cluster_version);
    let (newer, all) =
        (releases(status).filter(|(_, release)| release.version > current).count(), releases(status).count());
    match newer {
        0 => current.to_string(),
        _ if newer < all => format!("{current}; {newer} of {all} nodes run a release of the next version"),
        _ => format!("{current}; all nodes are upgraded, so run `meridian cluster upgrade --finalize`"),
    }
}

fn nodes_by_release(status: &wire::StatusResponse) -> String {
    let mut names: BTreeMap<String, BTreeSet<&str>> = BTreeMap::new();
    for (name, release) in releases(status).filter(|(_, release)| !release.number.is_empty()) {
        names.entry(release.number).or_default().insert(name);
    }
    let lines = names
        .iter()
        .map(|(number, names)| format!("meridian {number}: {}", Vec::from_iter(names.iter().copied()).join(", ")));
    lines.collect::<Vec<_>>().join("\n")
}

fn releases(status: &wire::StatusResponse) -> impl Iterator<Item = (&str, Release)> {
    let nodes = status.nodes.iter().filter_map(|status| status.node.as_ref());
    nodes.map(|node| (node.name.as_str(), node.release.clone().unwrap_or_default().into()))
}
