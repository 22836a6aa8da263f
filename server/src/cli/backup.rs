//! `meridian backup`. `take` and `drop` ask an access node; `list` and `verify` read the stores, without a cluster.

use clap::Subcommand;
use meridian_backup::{RecoveryReport, format_time, verify_recovery};
use meridian_proto::transfer::TransferKind;
use meridian_proto::{ClusterId, Rejection, TimeUs};
use meridian_store::{Backup, BlobStore, VerifyDepth};
use serde_json::json;

use super::operation::{AccessNodeArgs, bar, block_on};
use super::start::ConfigArgs;
use super::table::TextTable;
use super::{OutputArgs, print_json, print_line};
use crate::config::locations;
use crate::failure::CommandFailure;

pub const EXAMPLES: &str = "\
Examples:
  meridian backup take --name before-migration
  meridian backup list --config an1.toml
  meridian backup verify --full --set backup.url=file:///mnt/backups";

const COLUMNS: [&str; 7] = ["name", "cluster", "as_of", "finished", "chunks", "bytes", "bytes_sent"];

#[derive(Debug, Subcommand)]
pub enum BackupVerb {
    /// Take a backup of the whole cluster
    #[command(after_help = "Example: meridian backup take --name before-migration")]
    Take {
        /// A name, with which the backup never expires
        #[arg(long)]
        name: Option<String>,
        /// Share no file with earlier backups
        #[arg(long)]
        full: bool,
        #[command(flatten)]
        node: AccessNodeArgs,
    },
    /// List the backups at backup.url and restore.url; needs no cluster
    #[command(after_help = "Example: meridian backup list --set backup.url=file:///mnt/backups")]
    List {
        #[command(flatten)]
        config: Box<ConfigArgs>,
        #[command(flatten)]
        output: OutputArgs,
    },
    /// Check the files in the store, and print the times that can be restored; needs no cluster
    #[command(after_help = "Example: meridian backup verify before-migration --full --config an1.toml")]
    Verify {
        /// The backup; without it, all backups and the archive
        #[arg(value_name = "NAME")]
        backup: Option<String>,
        /// Also read every byte
        #[arg(long)]
        full: bool,
        #[command(flatten)]
        config: Box<ConfigArgs>,
    },
    /// Drop a backup, and free the space that no other one needs
    #[command(after_help = "Example: meridian backup drop before-migration")]
    Drop {
        name: String,
        #[command(flatten)]
        node: AccessNodeArgs,
    },
}

/// The backups in the configured stores. One that is in both stores is found twice, since either copy may be damaged.
#[derive(Default)]
struct ListedBackups {
    clusters: Vec<ListedCluster>,
    unreadable: Vec<Rejection>,
}

/// The backups of one cluster in one store.
struct ListedCluster {
    store: BlobStore,
    cluster: ClusterId,
    backups: Vec<Backup>,
    /// The numbers of the backups whose descriptors are gone.
    missing: Vec<u64>,
}

pub fn run(verb: BackupVerb) -> Result<(), CommandFailure> {
    match verb {
        BackupVerb::Take { name, full, node } => {
            node.call(TransferKind::Backup, "backup_cluster", &[("name", name), ("full", Some(full.to_string()))])
        }
        BackupVerb::List { config, output } => block_on(list(&config, output)),
        BackupVerb::Verify { backup, full, config } => {
            block_on(verify(&config, backup.as_deref(), if full { VerifyDepth::Full } else { VerifyDepth::Listing }))
        }
        BackupVerb::Drop { name, node } => {
            node.call(TransferKind::Removal, "drop_backup", &[("name", Some(name.clone()))])?;
            print_line(&format!("dropped backup \"{name}\""))
        }
    }
}

async fn list(config: &ConfigArgs, output: OutputArgs) -> Result<(), CommandFailure> {
    let found = ListedBackups::read(config).await?;
    let mut backups: Vec<&Backup> = found.clusters.iter().flat_map(|listed| &listed.backups).collect();
    backups.sort_by_key(|backup| (backup.cut().time, backup.cluster.0, backup.number()));
    backups.dedup_by_key(|backup| (backup.cluster, backup.number()));

    let described = backups.into_iter().map(describe);
    if output.json {
        print_json(&json!({ "backups": Vec::from_iter(described) }))?;
    } else {
        let mut table = TextTable::new(&COLUMNS);
        let cell = |value: &serde_json::Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        described.for_each(|backup| table.push(COLUMNS.iter().map(|column| cell(&backup[column])).collect()));
        print_line(table.to_string().trim_end())?;
    }
    found.check_descriptors()
}

async fn verify(config: &ConfigArgs, name: Option<&str>, depth: VerifyDepth) -> Result<(), CommandFailure> {
    let found = ListedBackups::read(config).await?;
    let (mut all, mut flawed, mut flawed_archives) = (0, 0, 0);
    for listed in &found.clusters {
        let mut checked = Vec::new();
        for backup in listed.backups.iter().filter(|backup| name.is_none_or(|name| backup.is_called(name))) {
            let flaw = verify_backup(&listed.store, backup, depth).await?;
            all += 1;
            flawed += usize::from(flaw.is_some());
            checked.push((backup.clone(), flaw));
        }

        // The first steps of a cluster are older than its first backup.
        if name.is_none() && listed.backups.is_empty() && listed.missing.is_empty() {
            print_line(&format!("cluster {} has no whole backup", listed.cluster))?;
        } else if name.is_none() {
            let report = verify_recovery(&listed.store, listed.cluster, checked, &listed.missing, depth).await;
            let report = report.map_err(CommandFailure::failed)?;
            print_recovery(listed.cluster, &report)?;
            flawed_archives += usize::from(!is_whole(&report));
        }
    }

    found.check_descriptors()?;
    match (all, name) {
        (0, Some(name)) => Err(CommandFailure::failed(format!("backup \"{name}\" does not exist"))),
        (0, None) => Err(CommandFailure::failed("there is no backup")),
        _ if flawed > 0 => Err(CommandFailure::failed(format!("backups that failed verification: {flawed} of {all}"))),
        _ if flawed_archives > 0 => {
            Err(CommandFailure::failed(format!("archives that failed verification: {flawed_archives}")))
        }
        _ => Ok(()),
    }
}

/// Prints the verdict, and returns the first flaw.
async fn verify_backup(
    store: &BlobStore,
    backup: &Backup,
    depth: VerifyDepth,
) -> Result<Option<String>, CommandFailure> {
    let bar = bar(backup.name(), backup.descriptor.bytes, "{bytes} of {total_bytes}");
    let flaws = store.verify(backup, depth, &|bytes| bar.inc(bytes)).await;
    let flaws = flaws.unwrap_or_else(|rejection| vec![rejection.to_string()]);
    bar.finish_and_clear();

    let verdict = if flaws.is_empty() { "whole" } else { "NOT whole" };
    print_line(&format!("backup \"{}\" of cluster {} is {verdict}", backup.name(), backup.cluster))?;
    flaws.iter().try_for_each(|flaw| print_line(&format!("  {flaw}")))?;
    Ok(flaws.into_iter().next())
}

fn is_whole(report: &RecoveryReport) -> bool {
    report.flaws.is_empty() && report.holes.is_empty() && !report.lacks_steps
}

fn print_recovery(cluster: ClusterId, report: &RecoveryReport) -> Result<(), CommandFailure> {
    let verdict = if is_whole(report) { "whole" } else { "NOT whole" };
    if let Some((first, last)) = report.steps.first().zip(report.steps.last()) {
        let (first, last) = (format_time(first.time), format_time(last.time));
        print_line(&format!("the archive of cluster {cluster}, from {first} to {last}, is {verdict}"))?;
    } else if report.lacks_steps {
        print_line(&format!("the archive of cluster {cluster} is {verdict}"))?;
    }
    report.flaws.iter().chain(&report.holes).try_for_each(|flaw| print_line(&format!("  {flaw}")))?;

    let Some(newest) = report.ranges.last() else {
        return print_line(&format!("cluster {cluster} can NOT be restored whole"));
    };
    print_line(&format!("cluster {cluster} can be restored"))?;
    for range in &report.ranges {
        let (first, last) = (format_time(range.first), format_time(range.last));
        let times = if range.first == range.last { format!("as of {last}") } else { format!("from {first} to {last}") };
        let remark = if range.is_partial { ", without the last commits to a lost data node" } else { "" };
        print_line(&format!("  {times}{remark}"))?;
    }
    print_line(&format!("  a restore without a time gives {}", format_time(newest.last)))
}

impl ListedBackups {
    async fn read(config: &ConfigArgs) -> Result<Self, CommandFailure> {
        let (locations, mut found) = (locations(&config.settings()?)?, Self::default());
        if locations.backup.is_none() && locations.restore.is_none() {
            return Err(CommandFailure::usage(
                "`backup.url` is not configured; give --config, or --set backup.url=URL",
            ));
        }
        for url in locations.readable() {
            let store = locations.open(url).await.map_err(CommandFailure::failed)?;
            for cluster in store.clusters().await.map_err(CommandFailure::failed)? {
                let listing = store.checked_backups(cluster).await.map_err(CommandFailure::failed)?;
                found.unreadable.extend(listing.unreadable.into_iter().map(|(_, rejection)| rejection));
                let (backups, missing) = (listing.backups, listing.missing);
                found.clusters.push(ListedCluster { store: store.clone(), cluster, backups, missing });
            }
        }
        Ok(found)
    }

    fn check_descriptors(&self) -> Result<(), CommandFailure> {
        self.unreadable.iter().for_each(|rejection| eprintln!("warning: {rejection}"));
        match self.unreadable.len() {
            0 => Ok(()),
            count => Err(CommandFailure::failed(format!("backups whose descriptors cannot be read: {count}"))),
        }
    }
}

fn describe(backup: &Backup) -> serde_json::Value {
    json!({
        "name": backup.name(),
        "cluster": backup.cluster.to_string(),
        "number": backup.number(),
        "as_of": format_time(backup.cut().time),
        "finished": format_time(TimeUs(backup.descriptor.finished)),
        "chunks": backup.descriptor.chunks,
        "bytes": backup.descriptor.bytes,
        "bytes_sent": backup.descriptor.bytes_sent,
    })
}
