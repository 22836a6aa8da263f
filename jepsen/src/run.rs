//! One run, from the start of its cluster to its history.

use std::path::Path;
use std::rc::Rc;

use tokio::signal::unix::{SignalKind, signal};

use crate::history::History;
use crate::lab::{LabCluster, NetworkBridge, PrivateNamespace};
use crate::life::{self, LifeSummary, LifeWorkload};
use crate::settings::{Nemesis, RunSettings};
use crate::workload::WorkloadClients;
use crate::{Error, describe, nemesis, upgrade};

/// A life has a summary, and no operations in its history.
type Record = (History, Option<LifeSummary>);

pub fn run(
    mut settings: RunSettings,
    isolation: Option<PrivateNamespace>,
    binary: &Path,
    logs: &Path,
) -> Result<Record, Error> {
    if settings.is_life() && settings.workloads.len() > 1 {
        return Err("life changes the nodes' periods, so it runs without other workloads".into());
    }
    if settings.nemeses.is_empty() && !settings.is_life() {
        return Err("only --workload life proves something without faults".into());
    }
    if settings.active_nemeses().is_empty() && !settings.is_life() {
        return Err("old-copy and clone need --workload life".into());
    }
    if settings.active_nemeses().into_iter().any(Nemesis::runs_copy)
        && !isolation.is_some_and(NetworkBridge::is_available)
    {
        return Err("old-copy and clone need network namespaces; choose others with --nemesis".into());
    }
    if let Some(earlier) = &settings.upgrade_from {
        if !settings.is_life() || !settings.nemeses.is_empty() || settings.copies == 1 {
            return Err("--upgrade-from needs --workload life, --no-faults and several replicas".into());
        }
        let missing = |error| format!("could not find {}: {error}", earlier.display());
        settings.upgrade_from = Some(earlier.canonicalize().map_err(missing)?);
    }
    if settings.copies == 1 && settings.nemeses.contains(&Nemesis::Wipe) {
        return Err("one replica cannot survive a wipe; choose others with --nemesis".into());
    }
    if isolation.is_none() && settings.nemeses.contains(&Nemesis::FullDisk) {
        return Err("full-disk needs root or user namespaces; choose others with --nemesis".into());
    }
    let bridged = isolation.filter(|isolation| !settings.proxy && NetworkBridge::is_available(*isolation));
    let bridge = bridged.map(NetworkBridge::create).transpose()?;
    settings.proxy = bridge.is_none();
    std::fs::create_dir_all(logs).map_err(|error| format!("could not create {}: {error}", logs.display()))?;
    println!("{}", settings.command());
    // One thread: a network namespace belongs to a thread, and the nodes die with the thread that started them.
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
        let (mut interrupt, mut terminate) = (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?);
        let recorded = async {
            let keys = if settings.is_life() { life::periods() } else { Vec::new() };
            let lab = LabCluster::start(&settings, keys, isolation, bridge, binary, logs).await;
            let lab = lab.map_err(|error| format!("{error}; logs are in {}", logs.display()))?;
            if settings.is_life() { record_life(&settings, lab).await } else { record(&settings, lab).await }
        };
        tokio::select! {
            history = recorded => history,
            _ = interrupt.recv() => Err("interrupted".into()),
            _ = terminate.recv() => Err("terminated".into()),
        }
    })
}

async fn record(settings: &RunSettings, mut lab: LabCluster) -> Result<Record, Error> {
    let clients = WorkloadClients::create(settings, lab.gateways()).await?;
    let start_unix_us = std::time::UNIX_EPOCH.elapsed()?.as_micros() as u64;
    let mut faults = Vec::new();
    let strike = async {
        let struck = nemesis::run(settings, &mut lab, &clients, &mut faults).await;
        clients.stop();
        (struck, clients.now_us())
    };
    let ((struck, end_us), ()) = tokio::join!(strike, clients.run());
    // A node that has crashed is started again, since its rows are still to be checked.
    let results = [struck, lab.heal(), clients.read_all().await, clients.restore_all(&mut lab).await];
    let errors = results.iter().filter_map(|result| result.as_ref().err()).map(describe);
    let incidents = errors.chain(lab.panics()).collect();
    let (operations, backups) = clients.finish();
    Ok((History { settings: settings.clone(), start_unix_us, operations, backups, faults, end_us, incidents }, None))
}

async fn record_life(settings: &RunSettings, mut lab: LabCluster) -> Result<Record, Error> {
    let standby = if settings.standby { Some(lab.start_spare().await?.gateway) } else { None };
    let life = Rc::new(LifeWorkload::create(settings, &lab, standby).await?);
    let mut clients = WorkloadClients::create(settings, lab.gateways()).await?;
    clients.life = Some(Rc::clone(&life));
    let start_unix_us = std::time::UNIX_EPOCH.elapsed()?.as_micros() as u64;
    let mut faults = Vec::new();
    let strike = async {
        let planned = async {
            if settings.upgrade_from.is_some() {
                upgrade::run(settings, &mut lab, &clients, &mut faults).await?;
            } else if !settings.nemeses.is_empty() {
                nemesis::run(settings, &mut lab, &clients, &mut faults).await?;
            }
            life.wait_for_end().await
        };
        let struck = tokio::select! {
            struck = planned => struck,
            () = life.wait_for_wrong_row() => Ok(()),
        };
        life.stop();
        // A wrong row can end the run in the middle of a fault, for whose end the clients' last calls wait.
        (struck, lab.heal(), clients.now_us())
    };
    let ((struck, healed, end_us), ()) = tokio::join!(strike, life.run());
    let results = [struck, healed, life.check_replicas(&mut lab).await];
    let errors = results.iter().filter_map(|result| result.as_ref().err()).map(describe);
    let incidents = errors.chain(lab.panics()).collect();
    let (operations, backups) = Default::default();
    let history = History { settings: settings.clone(), start_unix_us, operations, backups, faults, end_us, incidents };
    Ok((history, Some(life.finish()?)))
}
