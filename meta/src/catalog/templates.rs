//! Copies the definitions of a template into a new database. Every copy gets a new OID. Hypertables keep their numbers,
//! which only their own database looks up, and which the configurations of jobs contain.

use std::collections::BTreeMap;

use meridian_proto::catalog::Table;
use meridian_proto::job::{Job, JobHistory};
use meridian_proto::object::{ObjectComment, SchemaObject};
use meridian_proto::pending_ddl::pending_ddl_of;
use meridian_proto::renumbering::{OidMapping, oids_of};
use meridian_proto::role::{BOOTSTRAP, DATABASE_OWNER, DefaultGrant, ObjectAcl};
use meridian_proto::{CatalogVersion, DatabaseId, JobId};

use super::Catalog;

impl Catalog {
    pub(super) fn copy_template(&mut self, version: CatalogVersion, template: DatabaseId, database: DatabaseId) {
        let tables = self
            .tables
            .values()
            .filter(|table| table.database == template && pending_ddl_of(&table.namespace).is_none());
        let tables: Vec<Table> = tables.map(|table| Table::clone(table)).collect();
        let objects = self.objects_in(template).filter(|object| pending_ddl_of(&object.namespace).is_none());
        let objects: Vec<SchemaObject> = objects.map(|object| SchemaObject::clone(object)).collect();
        let mut oids: BTreeMap<u32, u32> = oids_of(&tables, &objects).map(|oid| (oid, 0)).collect();
        oids.values_mut().for_each(|oid| *oid = self.next_oid());
        oids.insert(template.public_schema(), database.public_schema());
        let oids = OidMapping(oids);
        for table in tables {
            let mut table = oids.table(Table { database, created: version, ..table });
            if table.hypertable().is_none() {
                table.group = self.create_plain_group(table.id);
            }
            self.put_table(table);
        }
        for mut object in objects {
            // The source's chunks list the changes since the last refresh, and their copies will not.
            if let Some(aggregate) = object.continuous_mut() {
                let unknown = self.chunks_of(aggregate.source).map(|chunk| chunk.range);
                aggregate.refresh_state.stale = aggregate.refresh_state.stale.with(unknown).bounded();
            }
            self.put_object(oids.object(SchemaObject { database, ..object }));
        }
        self.copy_attachments(&oids);
        self.copy_jobs(&oids, template, database);
        for mut role in self.roles_with_defaults_in(template) {
            let own = role.defaults.iter().filter(|default| default.database == template);
            let replicas: Vec<_> = own.map(|default| DefaultGrant { database, ..default.clone() }).collect();
            role.defaults.extend(replicas);
            self.put_role(role);
        }
    }

    /// Buckets, owners, grants and comments.
    fn copy_attachments(&mut self, oids: &OidMapping) {
        for (old, new) in &oids.0 {
            self.copy_bucket(*old, *new);
            let Some(access) = self.access.get(old) else { continue };
            // The schema `public` of the first database is older than the role that owns it in all others.
            let is_first = *old == DatabaseId::MAIN.public_schema() && access.owner == BOOTSTRAP;
            let owner = if is_first { DATABASE_OWNER } else { access.owner };
            self.put_access(ObjectAcl { object: *new, owner, grants: access.grants.clone() });
        }
        let copy =
            |comment: &ObjectComment| Some(ObjectComment { object: *oids.0.get(&comment.object)?, ..comment.clone() });
        let comments: Vec<_> = self.comments.values().filter_map(|comment| copy(comment)).collect();
        comments.into_iter().for_each(|comment| self.put_comment(comment));
    }

    fn copy_jobs(&mut self, oids: &OidMapping, template: DatabaseId, database: DatabaseId) {
        let is_copied = |job: &Job| job.action.is_some() || oids.0.contains_key(&job.table.0);
        let jobs = self.jobs.values().filter(|job| job.database == template && !job.is_backup_policy());
        for job in jobs.filter(|job| is_copied(job)).map(|job| Job::clone(job)).collect::<Vec<_>>() {
            self.counters.job += 1;
            let (id, table) = (JobId(self.counters.job), oids.of_table(job.table));
            let history = JobHistory { next_start: job.history.next_start, ..JobHistory::default() };
            self.put_job(Job { id, database, table, history, ..job });
        }
    }
}
