//! Restores a whole backup into an empty cluster. All objects keep their OIDs; chunks are placed anew (R37).

use std::collections::{BTreeMap, BTreeSet};

use meridian_proto::Rejection;
use meridian_proto::archive::{
    ReplayPhase, STANDBY_POSITION, STANDBY_SOURCE, STANDBY_STALE_TABLES, StandbyPosition, StandbySource,
};
use meridian_proto::catalog::{CatalogObject, Chunk, ClusterSetting, Table};
use meridian_proto::job::Job;
use meridian_proto::object::{ObjectKind, SchemaObject};
use meridian_proto::release::ClusterVersion;
use meridian_proto::role::{BOOTSTRAP, Role};
use meridian_proto::sqlstate::{
    INSUFFICIENT_NUM_DATA_NODES, INVALID_PARAMETER_VALUE, OBJECT_NOT_IN_PREREQUISITE_STATE,
};
use meridian_proto::time_index::TimeIndexEntry;
use meridian_proto::transfer::{CounterFloors, TransferKind};
use meridian_proto::wire::StaleChunk;
use meridian_store::UrlSetting;

use crate::choose::{RecoveryTarget, RestoreSource};
use crate::flaws::RestoreAttempts;
use crate::load::{RestoreOutcome, RestorePlan, RewindProgress};
use crate::runner::{BackupRunner, deadline, with_hint};

/// The subject of the error of a standby that cannot mark tables as stale yet.
pub(crate) const STALE_SOURCE: &str = "a standby of a source that has lost a data node";

#[derive(Clone, Debug)]
pub struct ClusterRestore {
    pub point: RecoveryTarget,
    /// Replicas of each hypertable's chunks; `None` for as many as they had.
    pub replicas: Option<u16>,
    /// Whether the cluster goes on following the archive.
    pub is_standby: bool,
    pub rewind: RewindProgress,
}

impl BackupRunner {
    pub async fn restore(&self, request: &ClusterRestore) -> Result<RestoreOutcome, Rejection> {
        RestoreAttempts::run(|attempts| self.try_restore(request, attempts)).await
    }

    async fn try_restore(
        &self,
        request: &ClusterRestore,
        attempts: RestoreAttempts,
    ) -> Result<RestoreOutcome, Rejection> {
        let ClusterRestore { ref point, replicas, is_standby, rewind } = *request;
        let view = self.cluster.confirmed_view(deadline()).await?;
        check_replicas(replicas, view.data_nodes().count())?;
        if is_standby {
            view.cluster_version().require(ClusterVersion::SECOND, "a standby")?;
            if point.as_of.is_some() || point.skips_damaged {
                let message = "a standby cannot be restored with as_of or skip_damaged";
                return Err(Rejection::catalog(INVALID_PARAMETER_VALUE, message));
            }
        }
        let (mut source, time_entry) = self.cluster_source(point, attempts).await?;
        let estimate_notice = source.adopt_jobs(self, |_| true).await?;
        let floors = floors(source.catalog.iter());
        let mut plan = RestorePlan {
            kind: TransferKind::Restore,
            time_entry,
            floors,
            tables: BTreeMap::new(),
            lost: BTreeSet::new(),
            objects: vec![],
            notices: Vec::from_iter(estimate_notice),
            rewind: (time_entry != source.cut).then_some(rewind),
            resumption: Some(self.resumption(&source, time_entry, "cluster", 0).await?),
            skips_damaged: point.skips_damaged,
        };
        let own = view.roles().find(|role| role.id == BOOTSTRAP).and_then(|role| role.verifier.clone());
        for object in source.catalog.iter().filter(|object| !matches!(object, CatalogObject::Chunk(_))).cloned() {
            match object {
                CatalogObject::Table(table) => {
                    let replicas =
                        replicas.filter(|_| table.hypertable().is_some()).unwrap_or(table.replication_factor);
                    plan.tables.insert(table.id, Table { replication_factor: replicas, ..table });
                }
                CatalogObject::Object(object) => {
                    plan.objects.push(CatalogObject::Object(source.object_at(time_entry, object)))
                }
                CatalogObject::Job(job) if is_standby => plan.objects.push(CatalogObject::Job(job)),
                object => plan.objects.push(adapt(object, own.as_ref())),
            }
        }
        if is_standby {
            if !source.stale.is_empty() {
                view.cluster_version().require(ClusterVersion::THIRD, STALE_SOURCE)?;
            }
            plan.objects.extend(standby_settings(&source)?);
            source.later_notice = None;
        } else {
            plan.notices.extend(paused_jobs(&source.catalog));
        }
        self.load(source, plan).await
    }

    async fn cluster_source(
        &self,
        point: &RecoveryTarget,
        attempts: RestoreAttempts,
    ) -> Result<(RestoreSource, TimeIndexEntry), Rejection> {
        let mut sources = self.history(point, None, attempts).await?;
        while let Some(source) = sources.next().await? {
            match source.time_entry(point.as_of, None) {
                Ok(entry) => return Ok((source, entry)),
                Err(rejection) => sources.pass_over(rejection)?,
            }
        }
        Err(Rejection::Protocol("a restore has no source".to_owned()))
    }
}

/// The settings that make the restored cluster a standby.
fn standby_settings(source: &RestoreSource) -> Result<Vec<CatalogObject>, Rejection> {
    let Some(step) = source.steps.last().copied().or(source.backup.step()) else {
        let message = format!("backup \"{}\" has no archive that a standby could follow", source.backup.name());
        let hint = "Give the source's backup policy an archive_every.".to_owned();
        return Err(with_hint(OBJECT_NOT_IN_PREREQUISITE_STATE, message, hint));
    };
    let position = StandbyPosition { step, phase: ReplayPhase::Done };
    let followed =
        StandbySource { cluster: source.backup.cluster, is_at_restore_url: source.url == UrlSetting::Restore };
    let mut settings = vec![(STANDBY_POSITION, position.to_string()), (STANDBY_SOURCE, followed.to_string())];
    settings.extend(stale_tables(&source.stale, source.catalog.iter()).map(|tables| (STANDBY_STALE_TABLES, tables)));
    let setting =
        |(name, value): (&str, String)| CatalogObject::Setting(ClusterSetting { name: name.to_owned(), value });
    Ok(settings.into_iter().map(setting).collect())
}

/// The value of [`STANDBY_STALE_TABLES`] for a state.
pub(crate) fn stale_tables<'a>(
    stale: &[StaleChunk],
    catalog: impl Iterator<Item = &'a CatalogObject>,
) -> Option<String> {
    if stale.is_empty() {
        return None;
    }
    let ids: BTreeSet<u64> = stale.iter().map(|stale| stale.chunk).collect();
    let tables = catalog.filter_map(|object| match object {
        CatalogObject::Chunk(Chunk { id, table, .. }) if ids.contains(&id.0) => Some(table.0.to_string()),
        _ => None,
    });
    Some(Vec::from_iter(tables.collect::<BTreeSet<_>>()).join(" "))
}

/// Tells how to start the jobs that were scheduled. Others were paused on purpose, and must stay so.
fn paused_jobs(catalog: &[CatalogObject]) -> Option<String> {
    let scheduled = catalog.iter().filter_map(|object| match object {
        CatalogObject::Job(job) if job.is_scheduled => Some(job.id.to_string()),
        _ => None,
    });
    let ids = Some(scheduled.collect::<Vec<_>>().join(", ")).filter(|ids| !ids.is_empty())?;
    Some(format!(
        "jobs are not scheduled, since retention might drop rows at once; start those that ran before, in each database, with: \
         SELECT alter_job(job_id, scheduled => true) FROM timescaledb_information.jobs WHERE job_id IN ({ids})"
    ))
}

fn check_replicas(replica_count: Option<u16>, nodes: usize) -> Result<(), Rejection> {
    match replica_count.map_or(1, usize::from) {
        0 => Err(Rejection::catalog(INVALID_PARAMETER_VALUE, "invalid replication factor")),
        replica_count if replica_count > nodes => {
            let message = format!("the restore needs {replica_count} data nodes, and the cluster has {nodes}");
            Err(Rejection::catalog(INSUFFICIENT_NUM_DATA_NODES, message))
        }
        _ => Ok(()),
    }
}

fn adapt(object: CatalogObject, verifier: Option<&String>) -> CatalogObject {
    match object {
        // The operator who runs the restore must not be locked out by it.
        CatalogObject::Role(role) if role.id == BOOTSTRAP && verifier.is_some() => {
            CatalogObject::Role(Role { verifier: verifier.cloned(), ..role })
        }
        CatalogObject::Job(job) => CatalogObject::Job(Job { is_scheduled: false, ..job }),
        object => object,
    }
}

pub(crate) fn floors<'a>(catalog: impl Iterator<Item = &'a CatalogObject>) -> CounterFloors {
    let mut floors = CounterFloors::default();
    for object in catalog {
        let oid = match object {
            CatalogObject::Table(table) => {
                floors.hypertable = floors.hypertable.max(table.hypertable().map_or(0, |hypertable| hypertable.id));
                table.part_oids().fold(table.id.0, u32::max)
            }
            CatalogObject::Job(job) => {
                floors.job = floors.job.max(job.id.0);
                0
            }
            CatalogObject::Object(SchemaObject { oid, kind: ObjectKind::Domain(domain), .. }) => {
                domain.checks.iter().map(|check| check.oid).fold(*oid, u32::max)
            }
            CatalogObject::Object(object) => object.oid,
            CatalogObject::Role(role) => role.id.0,
            CatalogObject::Database(database) => database.id.0,
            // The key of a schema `public` lies above all OIDs.
            CatalogObject::Comment(comment) if comment.object < u32::MAX / 2 => comment.object,
            _ => 0,
        };
        floors.oid = floors.oid.max(oid);
    }
    floors
}
