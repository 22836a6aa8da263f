//! Restores one database beside those that exist. All its objects get new OIDs, and roles are found by name (R37).

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use meridian_cluster::CatalogView;
use meridian_proto::catalog::{CatalogObject, ClusterSetting, Table};
use meridian_proto::database::{Database, DatabaseSetting, bucket_setting};
use meridian_proto::job::Job;
use meridian_proto::object::{ObjectComment, SchemaObject};
use meridian_proto::release::ClusterVersion;
use meridian_proto::renumbering::{OidMapping, oids_of};
use meridian_proto::role::{DefaultGrant, Grant, ObjectAcl, Role};
use meridian_proto::sqlstate::{DUPLICATE_DATABASE, INVALID_CATALOG_NAME, UNDEFINED_OBJECT};
use meridian_proto::transfer::{CounterFloors, TransferKind};
use meridian_proto::{DatabaseId, Rejection, RoleId};

use crate::choose::{RecoveryTarget, RestoreSource};
use crate::flaws::RestoreAttempts;
use crate::load::{RestoreOutcome, RestorePlan, RewindProgress};
use crate::runner::{BackupRunner, deadline, with_hint};

#[derive(Clone, Debug)]
pub struct DatabaseRestore {
    /// The database's name in the backup.
    pub name: String,
    pub new_name: String,
    /// With neither a backup nor a time, it is the newest state that has the database.
    pub point: RecoveryTarget,
    pub rewind: RewindProgress,
}

/// A database of a backup on its way into a catalog.
struct DatabaseRemap<'a> {
    source: &'a RestoreSource,
    view: &'a CatalogView,
    old: DatabaseId,
    new: DatabaseId,
    oids: OidMapping,
    /// The roles that this cluster lacks, each with whether it owns anything.
    missing_roles: RefCell<BTreeMap<RoleId, bool>>,
}

impl BackupRunner {
    pub async fn restore_database(&self, request: &DatabaseRestore) -> Result<RestoreOutcome, Rejection> {
        RestoreAttempts::run(|attempts| self.try_restore_database(request, attempts)).await
    }

    async fn try_restore_database(
        &self,
        request: &DatabaseRestore,
        attempts: RestoreAttempts,
    ) -> Result<RestoreOutcome, Rejection> {
        let (view, name) = (self.cluster.confirmed_view(deadline()).await?, &request.name);
        view.cluster_version().require(ClusterVersion::SECOND, "restore_database")?;
        if view.database_by_name(&request.new_name).is_ok() {
            let hint = "Give new_name, or rename the one that exists.".to_owned();
            return Err(with_hint(
                DUPLICATE_DATABASE,
                format!("database \"{}\" already exists", request.new_name),
                hint,
            ));
        }
        let mut sources = self.history(&request.point, Some(self.cluster_id().await?), attempts).await?;
        while let Some(mut source) = sources.next().await? {
            let found = source.databases().into_values().find(|database| database.name == *name);
            let plan = match (found, request.point.as_of) {
                (Some(old), _) => self.plan_database(&mut source, &old, request).await,
                (None, Some(time)) => Err(source.lacks_at(time, &format!("database \"{name}\""))),
                (None, None) => continue,
            };
            match plan {
                Ok(plan) => return self.load(source, plan).await,
                Err(rejection) => sources.pass_over(rejection)?,
            }
        }
        let message = match &request.point.backup {
            Some(backup) => format!("backup \"{backup}\" has no database \"{name}\""),
            None => format!("no backup has a database \"{name}\""),
        };
        let hint = "The argument cluster looks among the backups of another cluster.".to_owned();
        Err(with_hint(INVALID_CATALOG_NAME, message, hint))
    }

    async fn plan_database(
        &self,
        source: &mut RestoreSource,
        old: &Database,
        request: &DatabaseRestore,
    ) -> Result<RestorePlan, Rejection> {
        source.catalog.retain(|object| !matches!(object, CatalogObject::Table(table) if table.database != old.id));
        let time_entry = source.time_entry(request.point.as_of, None)?;
        let estimate_notice = source.adopt_jobs(self, |job| job.database == old.id && !job.is_backup_policy()).await?;
        let source = &*source;
        let tables: Vec<Table> = source.tables().filter(|table| table.database == old.id).cloned().collect();
        let objects: Vec<SchemaObject> = source.objects().filter(|object| object.database == old.id).cloned().collect();
        let old_oids: BTreeSet<u32> = oids_of(&tables, &objects).collect();
        let resumption =
            self.resumption(source, time_entry, &format!("database {}", old.id.0), old_oids.len() as u32 + 1).await?;
        let (new, view) = (DatabaseId(resumption.first_oid), self.cluster.catalog.current());
        let of_database = [(old.id.0, new.0), (old.id.public_schema(), new.public_schema())];
        let oids = OidMapping(old_oids.into_iter().zip(new.0 + 1..).chain(of_database).collect());
        let adoption = DatabaseRemap { source, view: &view, old: old.id, new, oids, missing_roles: RefCell::default() };

        // Hypertables keep their numbers, which only their own database looks up.
        let hypertable = tables.iter().filter_map(|table| Some(table.hypertable()?.id)).max().unwrap_or(0);
        let tables = tables.into_iter().map(|table| (table.id, adoption.table(table))).collect();
        let mut parts = vec![CatalogObject::Database(adoption.database(old, &request.new_name))];
        let objects =
            objects.into_iter().map(|object| SchemaObject { database: new, ..source.object_at(time_entry, object) });
        parts.extend(objects.map(|object| CatalogObject::Object(adoption.oids.object(object))));
        parts.extend(source.catalog.iter().filter_map(|object| adoption.attachment(object)));
        parts.extend(adoption.buckets());
        Ok(RestorePlan {
            kind: TransferKind::DatabaseRestore,
            time_entry,
            floors: CounterFloors { hypertable, ..CounterFloors::default() },
            tables,
            notices: adoption.check_roles()?.into_iter().chain(paused_jobs(&parts)).chain(estimate_notice).collect(),
            lost: BTreeSet::new(),
            objects: parts,
            rewind: (time_entry != source.cut).then_some(request.rewind),
            resumption: Some(resumption),
            skips_damaged: request.point.skips_damaged,
        })
    }
}

impl DatabaseRemap<'_> {
    fn database(&self, old: &Database, name: &str) -> Database {
        let adopt =
            |setting: &DatabaseSetting| Some(DatabaseSetting { role: self.role(setting.role)?, ..setting.clone() });
        let settings = old.settings.iter().filter_map(adopt).collect();
        Database { id: self.new, name: name.to_owned(), revision: 0, settings, ..old.clone() }
    }

    fn table(&self, mut table: Table) -> Table {
        table.row_security.map_roles(|role| self.role(role));
        self.oids.table(Table { database: self.new, ..table })
    }

    /// Owners, grants, default privileges, comments and jobs.
    fn attachment(&self, object: &CatalogObject) -> Option<CatalogObject> {
        Some(match object {
            CatalogObject::Comment(comment) => {
                CatalogObject::Comment(ObjectComment { object: *self.oids.0.get(&comment.object)?, ..comment.clone() })
            }
            CatalogObject::Access(access) => CatalogObject::Access(ObjectAcl {
                object: *self.oids.0.get(&access.object)?,
                owner: self.owner(access.owner)?,
                grants: access.grants.iter().filter_map(|grant| self.grant(*grant)).collect(),
            }),
            CatalogObject::Job(job) if job.database == self.old && !job.is_backup_policy() => {
                let table = self.oids.of_table(job.table);
                let mut job = Job { database: self.new, table, is_scheduled: false, ..job.clone() };
                if let Some(action) = &mut job.action {
                    action.owner = self.owner(action.owner)?;
                }
                CatalogObject::Job(job)
            }
            CatalogObject::Role(role) if role.defaults.iter().any(|default| default.database == self.old) => {
                let defaults =
                    role.defaults.iter().filter(|default| default.database == self.old).filter_map(|default| {
                        Some(DefaultGrant { database: self.new, grant: self.grant(default.grant)?, ..default.clone() })
                    });
                CatalogObject::Role(Role { id: self.role(role.id)?, defaults: defaults.collect(), ..Role::default() })
            }
            _ => return None,
        })
    }

    fn buckets(&self) -> impl Iterator<Item = CatalogObject> {
        let names: BTreeMap<String, u32> = self.oids.0.iter().map(|(old, new)| (bucket_setting(*old), *new)).collect();
        self.source.catalog.iter().filter_map(move |object| {
            let CatalogObject::Setting(ClusterSetting { name, value }) = object else { return None };
            Some(CatalogObject::Setting(ClusterSetting {
                name: bucket_setting(*names.get(name)?),
                value: value.clone(),
            }))
        })
    }

    fn grant(&self, grant: Grant) -> Option<Grant> {
        let grantor = grant.grantor.and_then(|grantor| self.role(grantor));
        Some(Grant { grantee: self.role(grant.grantee)?, grantor, ..grant })
    }

    fn role(&self, old: RoleId) -> Option<RoleId> {
        let found = self.source.role_in(self.view, old);
        if found.is_none() {
            self.missing_roles.borrow_mut().entry(old).or_insert(false);
        }
        found
    }

    fn owner(&self, old: RoleId) -> Option<RoleId> {
        let found = self.role(old);
        self.missing_roles.borrow_mut().entry(old).and_modify(|is_owner| *is_owner = true);
        found
    }

    /// Returns the notice about lost grants. A missing owner is an error, since its views, routines and jobs would
    /// otherwise run with the privileges of a superuser.
    fn check_roles(&self) -> Result<Option<String>, Rejection> {
        let names = |are_owners: bool| {
            let missing = self.missing_roles.borrow();
            let roles = missing.iter().filter(|(_, is_owner)| **is_owner == are_owners);
            let names: Vec<_> = roles.map(|(id, _)| self.source.role_name(*id).unwrap_or("?")).collect();
            (!names.is_empty()).then(|| names.join(", "))
        };
        if let Some(owners) = names(true) {
            let message = format!("roles that own objects of the database do not exist: {owners}");
            return Err(with_hint(UNDEFINED_OBJECT, message, "Create them, and repeat the restore.".to_owned()));
        }
        Ok(names(false)
            .map(|roles| format!("the database has lost the grants, policies and settings of these roles: {roles}")))
    }
}

fn paused_jobs(parts: &[CatalogObject]) -> Option<String> {
    parts.iter().any(|part| matches!(part, CatalogObject::Job(_))).then(|| {
        "the database's jobs have new ids and are not scheduled, since retention might drop rows at once; \
         start them there with alter_job(job_id, scheduled => true)"
            .to_owned()
    })
}
