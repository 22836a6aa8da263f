//! Restores a whole backup into an empty cluster. All objects keep their OIDs; chunks are placed anew (R37).

use std::collections::BTreeMap;

use meridian_proto::Refusal;
use meridian_proto::catalog::{CatalogObject, Table};
use meridian_proto::job::{Job, JobHistory};
use meridian_proto::object::{Object, ObjectKind};
use meridian_proto::role::{BOOTSTRAP, Role};
use meridian_proto::sqlstate::{INSUFFICIENT_NUM_DATA_NODES, INVALID_PARAMETER_VALUE};
use meridian_proto::transfer::{Floors, TransferKind};

use crate::choose::Point;
use crate::load::{Plan, Restored, RewindProgress};
use crate::runner::{Runner, deadline};

impl Runner {
    /// Hypertables get `copies` replicas, or as many as they had.
    pub async fn restore(
        &self,
        point: &Point,
        copies: Option<u16>,
        rewind: RewindProgress,
    ) -> Result<Restored, Refusal> {
        let view = self.cluster.confirmed_view(deadline()).await?;
        check_copies(copies, view.data_nodes().count())?;
        let (listed, candidates) = self.candidates(point, None).await?;
        let source = self.open_source(&listed, candidates[0]).await?;
        let mark = source.mark(point.as_of, None)?;
        let floors = floors(&source.catalog);
        let mut plan = Plan {
            kind: TransferKind::Restore,
            mark,
            floors,
            tables: BTreeMap::new(),
            objects: vec![],
            notices: vec![],
            rewind: (mark != source.backup.cut()).then_some(rewind),
            resumption: Some(self.resumption(&source, mark, "cluster", 0).await?),
            skips_damaged: point.skips_damaged,
        };
        let own = view.roles().find(|role| role.id == BOOTSTRAP).and_then(|role| role.verifier.clone());
        for object in source.catalog.iter().filter(|object| !matches!(object, CatalogObject::Chunk(_))).cloned() {
            match object {
                CatalogObject::Table(table) => {
                    let copies = copies.filter(|_| table.hypertable().is_some()).unwrap_or(table.replication_factor);
                    plan.tables.insert(table.id, Table { replication_factor: copies, ..table });
                }
                CatalogObject::Object(object) => {
                    plan.objects.push(CatalogObject::Object(source.object_at(mark, object)))
                }
                object => plan.objects.push(adapt(object, own.as_ref())),
            }
        }
        plan.notices.extend(paused_jobs(&source.catalog));
        self.load(&source, plan).await
    }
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

fn check_copies(copies: Option<u16>, nodes: usize) -> Result<(), Refusal> {
    match copies.map_or(1, usize::from) {
        0 => Err(Refusal::catalog(INVALID_PARAMETER_VALUE, "invalid replication factor")),
        copies if copies > nodes => {
            let message = format!("the restore needs {copies} data nodes, and the cluster has {nodes}");
            Err(Refusal::catalog(INSUFFICIENT_NUM_DATA_NODES, message))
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
        CatalogObject::Job(job) => {
            CatalogObject::Job(Job { is_scheduled: false, history: JobHistory::default(), ..job })
        }
        object => object,
    }
}

fn floors(catalog: &[CatalogObject]) -> Floors {
    let mut floors = Floors::default();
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
            CatalogObject::Object(Object { oid, kind: ObjectKind::Domain(domain), .. }) => {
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
