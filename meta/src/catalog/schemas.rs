//! The schema `public`, the extensions in it, and the names that follow a renamed schema.

use meridian_proto::catalog::{Table, TableKind};
use meridian_proto::command::CommandReply;
use meridian_proto::database::{Database, DatabaseChange, SchemaRename};
use meridian_proto::job::Job;
use meridian_proto::object::{ObjectComment, ObjectKind};
use meridian_proto::sqlstate::{DEPENDENT_OBJECTS_STILL_EXIST, DUPLICATE_SCHEMA};
use meridian_proto::{ColumnId, Rejection};

use super::databases::dropped_database;
use super::tables::PUBLIC;
use super::{Catalog, CommandOutcome};

impl Catalog {
    pub(super) fn change_database(&mut self, change: &DatabaseChange) -> CommandOutcome {
        let mut database = Database::clone(self.database(self.scope).ok_or_else(dropped_database)?);
        match change {
            DatabaseChange::CreatePublicSchema if database.has_public_schema => return Err(schema_exists(PUBLIC)),
            DatabaseChange::DropPublicSchema => {
                self.check_schema_empty(PUBLIC)?;
                let object = self.scope.public_schema();
                self.forget_access(object);
                self.put_comment(ObjectComment { object, column: ColumnId(0), text: String::new() });
                self.move_default_grants(PUBLIC, None);
            }
            _ => {}
        }
        database.change(change);
        self.alter_database(database)
    }

    pub(super) fn finish_schema_rename(&mut self, rename: &SchemaRename) -> CommandOutcome {
        if self.check_schema_empty(&rename.from).is_err() {
            return Err(Rejection::Conflict(format!("schema \"{}\" has a new object", rename.from)));
        }
        let schemas = self.objects_in(self.scope).filter(|object| object.kind == ObjectKind::Schema);
        if schemas.filter(|schema| schema.name == rename.to).count() > 1 {
            return Err(schema_exists(&rename.to));
        }
        let jobs: Vec<_> = self.jobs.values().filter(|job| job.database == self.scope).cloned().collect();
        for before in jobs {
            let mut job = Job::clone(&before);
            if let Some(action) = &mut job.action {
                action.check.iter_mut().chain([&mut job.procedure]).for_each(|routine| rename.follow(routine));
            }
            if job != *before {
                self.put_job(job);
            }
        }
        let tables: Vec<_> = self.tables.values().filter(|table| table.database == self.scope).cloned().collect();
        for before in tables {
            let mut kind = before.kind.clone();
            if let TableKind::Hypertable(hypertable) = &mut kind {
                hypertable.integer_now.iter_mut().for_each(|routine| rename.follow(routine));
            }
            if kind != before.kind {
                self.put_table(Table { kind, ..Table::clone(&before) });
            }
        }
        self.move_default_grants(&rename.from, Some(&rename.to));
        Ok(CommandReply::Done)
    }

    pub(super) fn check_schema_empty(&self, name: &str) -> Result<(), Rejection> {
        let is_used = self.tables.values().any(|table| table.database == self.scope && table.namespace == name)
            || self.objects_in(self.scope).any(|object| object.namespace == name && object.kind != ObjectKind::Schema);
        if !is_used {
            return Ok(());
        }
        let message = format!("cannot drop schema {name} because other objects depend on it");
        let hint = Some("Use DROP ... CASCADE to drop the dependent objects too.".to_owned());
        Err(Rejection::Catalog { sqlstate: DEPENDENT_OBJECTS_STILL_EXIST.to_owned(), message, hint })
    }

    /// Without a target, the default privileges of the schema are removed.
    fn move_default_grants(&mut self, source: &str, target: Option<&str>) {
        for mut role in self.roles_with_defaults_in(self.scope) {
            role.defaults.retain_mut(|default| {
                if default.database != self.scope || default.namespace.as_deref() != Some(source) {
                    return true;
                }
                default.namespace = target.map(str::to_owned);
                target.is_some()
            });
            self.put_role(role);
        }
    }
}

fn schema_exists(name: &str) -> Rejection {
    Rejection::catalog(DUPLICATE_SCHEMA, format!("schema \"{name}\" already exists"))
}
