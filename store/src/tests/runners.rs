//! A seeded simulation of R36. Runners take, drop and collect backups on a faulty store, by the steps of
//! `backup/src/take.rs` and `backup/src/remove.rs`. One runs at a time, and may pause or die before any request.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeSet, HashSet};
use std::task::Poll;
use std::time::Duration;

use futures::FutureExt;
use futures::future::{LocalBoxFuture, poll_fn};
use meridian_proto::wire::ChunkImage;
use meridian_proto::{Rejection, TimeUs};

use super::faulty::{FaultyBackend, InjectedStoreFault};
use super::samples::{CLUSTER, backup_at, write_chunk_backup, write_contents};
use crate::objects::path_of;
use crate::{Backup, BackupRetention, VerifyDepth, objects_of};

const SEEDS: u64 = 60;
/// Seeds within which a broken promise must be found.
const SEEDS_MAX: u64 = 1000;
const RUNNERS: usize = 20;
const CHUNKS: usize = 2;
const FAULTS: [InjectedStoreFault; 6] = [
    InjectedStoreFault::LostAnswer,
    InjectedStoreFault::Full,
    InjectedStoreFault::LostWrite,
    InjectedStoreFault::WrongBytes,
    InjectedStoreFault::HiddenObjects,
    InjectedStoreFault::DeniedFile,
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Bug {
    /// The collector takes objects of any number, and does not look whether a later backup has begun.
    UptoIgnored,
    /// The collector takes a descriptor that it cannot read for a dropped one.
    FailedReadIgnored,
}

/// The events of a run.
#[derive(Clone, Copy, Default)]
struct Scope {
    pauses: bool,
    drops: bool,
    hides_descriptors: bool,
    bug: Option<Bug>,
}

#[derive(Default)]
struct World {
    scope: Scope,
    faulty: FaultyBackend,
    /// Number of the last lease, which ended all earlier ones. It also serves as the time.
    lease: Cell<u64>,
    /// Acknowledged backups that nobody has meant to drop.
    acknowledged: RefCell<BTreeSet<u64>>,
    completed: Cell<u64>,
}

type Runner<'a> = LocalBoxFuture<'a, Result<(), Rejection>>;

impl World {
    async fn begin_lease(&self) -> Result<u64, Rejection> {
        let last = self.faulty.store().backups(CLUSTER).await?.last_number();
        self.lease.set(self.lease.get().max(last) + 1);
        Ok(self.lease.get())
    }

    async fn confirm(&self, lease: u64) -> Result<(), Rejection> {
        self.faulty.pause().await;
        if self.lease.get() == lease { Ok(()) } else { Err(Rejection::Unavailable("the lease has ended".to_owned())) }
    }

    async fn take(&self) -> Result<(), Rejection> {
        let (store, number) = (self.faulty.store(), self.begin_lease().await?);
        let listing = store.backups(CLUSTER).await?;
        let inherited = match listing.backups.last() {
            Some(earlier) => self.inherit(earlier).await?,
            None => Vec::new(),
        };
        self.confirm(number).await?;
        let (chunk_backups, mut backup) = (self.capture(number, inherited).await?, backup_at(number, number as i64));
        let contents = write_contents(&store, number, &chunk_backups).await?;
        store.read(CLUSTER, &contents).await?;
        let inventory = store.inventory(CLUSTER).await?;
        if let Some(flaw) =
            chunk_backups.iter().flat_map(objects_of).chain([&contents]).find_map(|object| inventory.flaw(object))
        {
            return Err(Rejection::Unavailable(flaw));
        }
        backup.descriptor.contents = Some(contents);
        if self.faulty.random(6) == 0 {
            backup.descriptor.name = format!("point {number}");
        }
        self.publish(&backup).await?;
        self.expire(number).await?;
        self.collect(number, Some(number)).await
    }

    async fn inherit(&self, earlier: &Backup) -> Result<Vec<ChunkImage>, Rejection> {
        let store = self.faulty.store();
        let inventory = store.inventory(CLUSTER).await?;
        let mut chunk_backups = store.contents(earlier).await.unwrap_or_default().images;
        chunk_backups.retain(|chunk_backup| objects_of(chunk_backup).all(|object| inventory.has(object)));
        Ok(chunk_backups)
    }

    /// A chunk is unchanged, has a further segment, or was rewritten.
    async fn capture(&self, number: u64, mut inherited: Vec<ChunkImage>) -> Result<Vec<ChunkImage>, Rejection> {
        let (store, mut chunk_backups) = (self.faulty.store(), Vec::new());
        for _ in 0..CHUNKS {
            chunk_backups.push(match (inherited.pop(), self.faulty.random(3)) {
                (Some(earlier), 0) => earlier,
                (Some(earlier), 1) => write_chunk_backup(&store, number, earlier.segments).await?,
                _ => write_chunk_backup(&store, number, Vec::new()).await?,
            });
        }
        Ok(chunk_backups)
    }

    async fn publish(&self, backup: &Backup) -> Result<(), Rejection> {
        let (store, number) = (self.faulty.store(), backup.number());
        self.confirm(number).await?;
        let published = async {
            store.publish(backup).await?;
            self.confirm(number).await
        };
        if let Err(rejection) = published.await {
            return store.withdraw(CLUSTER, number).await.and(Err(rejection));
        }
        self.acknowledged.borrow_mut().insert(number);
        self.completed.set(self.completed.get() + 1);
        Ok(())
    }

    async fn expire(&self, lease: u64) -> Result<(), Rejection> {
        let mut backups = self.faulty.store().backups(CLUSTER).await?.backups;
        backups.retain(|backup| backup.number() <= lease);
        let retention =
            BackupRetention { keep_all: Duration::from_micros(self.faulty.random(4)), keep_daily: Duration::ZERO };
        for backup in retention.expired(&backups, TimeUs(self.lease.get() as i64)) {
            self.withdraw(backup.number()).await?;
        }
        Ok(())
    }

    async fn drop_one(&self) -> Result<(), Rejection> {
        let lease = self.begin_lease().await?;
        let backups = self.faulty.store().backups(CLUSTER).await?.backups;
        let Some(backup) = backups.get(self.faulty.random(backups.len().max(1) as u64) as usize) else { return Ok(()) };
        self.withdraw(backup.number()).await?;
        self.collect(lease, None).await
    }

    async fn withdraw(&self, number: u64) -> Result<(), Rejection> {
        self.acknowledged.borrow_mut().remove(&number);
        self.faulty.store().withdraw(CLUSTER, number).await
    }

    async fn collect(&self, lease: u64, needed: Option<u64>) -> Result<(), Rejection> {
        let mut faulty = self.faulty.clone();
        faulty.hidden_files = (self.scope.bug == Some(Bug::FailedReadIgnored)).then(Default::default);
        let (store, ignores_upto) = (faulty.store(), self.scope.bug == Some(Bug::UptoIgnored));
        let mut garbage = store
            .find_garbage(
                CLUSTER,
                if ignores_upto { lease + RUNNERS as u64 } else { lease },
                needed,
                &Default::default(),
            )
            .await?;
        store.record_search(&mut garbage).await?;
        if !ignores_upto {
            self.confirm(lease).await?;
        }
        store.delete_garbage(&garbage).await
    }

    /// Starts runners and wakes paused ones, in any order.
    async fn run(&self) -> Result<(), String> {
        let (mut paused, mut started): (Vec<Runner<'_>>, _) = (Vec::new(), 0);
        while started < RUNNERS || !paused.is_empty() {
            let mut runner = if started < RUNNERS && self.faulty.random(5) >= paused.len() as u64 {
                started += 1;
                let drops = self.scope.drops && self.faulty.random(4) == 0;
                if drops { self.drop_one().boxed_local() } else { self.take().boxed_local() }
            } else {
                paused.swap_remove(self.faulty.random(paused.len() as u64) as usize)
            };
            let requests = if self.faulty.random(2) == 0 { self.faulty.random(30) } else { u64::MAX };
            if !self.advance(&mut runner, requests).await? && self.scope.pauses && self.faulty.random(5) > 0 {
                paused.push(runner);
            }
        }
        self.check_end().await
    }

    /// Lets a runner make this number of requests, and checks the store after each. True if the runner has ended.
    async fn advance(&self, runner: &mut Runner<'_>, requests: u64) -> Result<bool, String> {
        for _ in 0..requests {
            self.faulty.state().has_paused = false;
            let has_ended = poll_fn(|context| match runner.poll_unpin(context) {
                Poll::Pending if !self.faulty.state().has_paused => Poll::Pending,
                polled => Poll::Ready(polled.is_ready()),
            });
            let has_ended = has_ended.await;
            let has_changed = std::mem::take(&mut self.faulty.state().has_changed);
            if has_changed {
                self.check().await?;
            }
            if has_ended {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Acknowledged backups are listed. They and the newest one have all their objects.
    async fn check(&self) -> Result<(), String> {
        let (store, mut promised) = (self.faulty.sound_store(), self.acknowledged.borrow().clone());
        let backups = store.backups(CLUSTER).await.unwrap().backups;
        promised.extend(backups.last().map(Backup::number));
        for number in promised {
            let backup =
                backups.iter().find(|backup| backup.number() == number).ok_or(format!("backup {number} is gone"))?;
            let flaws = store.verify(backup, VerifyDepth::Listing, &|_| ()).await;
            if let Some(flaw) = flaws.unwrap_or_else(|rejection| vec![rejection.to_string()]).first() {
                return Err(format!("backup {number} is not whole: {flaw}"));
            }
        }
        Ok(())
    }

    /// Without faults, one more backup leaves only objects that a backup names.
    async fn check_end(&self) -> Result<(), String> {
        let store = self.faulty.sound_store();
        self.faulty.set_faults(&[], 1);
        self.take().await.map_err(|rejection| format!("the last backup fails: {rejection}"))?;
        self.check().await?;
        let (listing, mut named) = (store.backups(CLUSTER).await.unwrap(), HashSet::new());
        for backup in &listing.backups {
            let chunk_backups = store.contents(backup).await.unwrap().images;
            let objects = chunk_backups.iter().flat_map(objects_of).chain(&backup.descriptor.contents);
            named.extend(objects.map(|object| path_of(CLUSTER, object)));
        }
        let left = store.inventory(CLUSTER).await.unwrap().sizes.len() - named.len() + listing.late.len();
        if left == 0 { Ok(()) } else { Err(format!("{left} objects are never deleted")) }
    }
}

/// The number of acknowledged backups of all seeds, or the first broken promise.
async fn run(seeds: u64, scope: Scope) -> Result<u64, String> {
    let mut completed = 0;
    for seed in 0..seeds {
        let world = World { scope, ..World::default() };
        world.faulty.state().seed = seed;
        let hidden = scope.hides_descriptors.then_some(InjectedStoreFault::HiddenDescriptor);
        let faults: Vec<InjectedStoreFault> = FAULTS.into_iter().chain(hidden).collect();
        world.faulty.set_faults(&faults, [40, 100, 1000][seed as usize % 3]);
        // Tokio's budget would make requests yield at moments that no seed decides.
        tokio::task::unconstrained(world.run()).await.map_err(|what| format!("seed {seed}: {what}"))?;
        completed += world.completed.get();
    }
    Ok(completed)
}

async fn check_sound(seeds: u64, scope: Scope) {
    let completed = run(seeds, scope).await.unwrap();
    assert!(completed > 3 * seeds, "only {completed} backups were acknowledged");
}

async fn check_caught(bug: Bug) {
    let what = run(SEEDS_MAX, Scope { pauses: true, bug: Some(bug), ..Scope::default() }).await.unwrap_err();
    println!("{bug:?}: {what}");
    assert!(what.contains("is not whole") || what.contains("is gone"), "{what}");
}

#[tokio::test]
async fn runners_that_wake_up_late_harm_no_backup() {
    check_sound(SEEDS, Scope { pauses: true, ..Scope::default() }).await;
}

#[tokio::test]
async fn a_dropped_backup_takes_only_its_own_objects() {
    check_sound(SEEDS, Scope { drops: true, ..Scope::default() }).await;
}

#[tokio::test]
async fn a_runner_that_wakes_up_after_a_removal_harms_no_backup() {
    check_sound(4 * SEEDS, Scope { pauses: true, drops: true, ..Scope::default() }).await;
}

#[tokio::test]
async fn a_listing_that_lacks_a_descriptor_harms_no_backup() {
    check_sound(SEEDS, Scope { hides_descriptors: true, ..Scope::default() }).await;
}

#[tokio::test]
async fn a_collector_that_ignores_later_backups_is_caught() {
    check_caught(Bug::UptoIgnored).await;
}

#[tokio::test]
async fn a_collector_that_goes_on_after_a_failed_read_is_caught() {
    check_caught(Bug::FailedReadIgnored).await;
}
