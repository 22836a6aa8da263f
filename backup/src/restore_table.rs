//! Restores one table beside those that exist. It gets new OIDs, and other names where its own are taken (R37).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use meridian_cluster::CatalogView;
use meridian_proto::catalog::{CatalogObject, ClusterSetting, Table, TableKind};
use meridian_proto::collation::Locale;
use meridian_proto::constraint::{ConstraintKind, GeneratedKind};
use meridian_proto::database::{Database, bucket_setting};
use meridian_proto::modifier::{ARRAY_OID_BIT, TypeModifier};
use meridian_proto::object::{ObjectComment, ObjectKind, SchemaObject};
use meridian_proto::role::{Grant, ObjectAcl};
use meridian_proto::schema::Column;
use meridian_proto::sqlstate::{DUPLICATE_TABLE, INVALID_SCHEMA_NAME, UNDEFINED_OBJECT, UNDEFINED_TABLE};
use meridian_proto::time_index::TimeIndexEntry;
use meridian_proto::transfer::{CounterFloors, TransferKind};
use meridian_proto::{Rejection, RoleId, SqlType, TableId};

use crate::choose::{RecoveryTarget, RestoreSource};
use crate::flaws::RestoreAttempts;
use crate::load::{RestoreOutcome, RestorePlan};
use crate::runner::{BackupRunner, deadline, with_hint};

/// PostgreSQL's limit for names.
const NAME_BYTES_MAX: usize = 63;

/// A table's name as a user wrote it.
#[derive(Clone, Debug)]
pub struct RestoreTableName {
    pub schema: Option<String>,
    pub name: String,
}

#[derive(Clone, Debug)]
pub struct TableRestore {
    /// The database that gets the table.
    pub target: Arc<Database>,
    /// Name of the database that had the table, if that is another one.
    pub database: Option<String>,
    pub table: RestoreTableName,
    /// The schemas in which a table without a schema is looked for, in order.
    pub search_path: Vec<String>,
    /// Without a schema, the new name is in that of the table.
    pub new_name: Option<RestoreTableName>,
    /// With neither a backup nor a time, it is the newest state that has the table.
    pub point: RecoveryTarget,
    /// The owner, if the table's own is gone.
    pub caller: RoleId,
    /// Makes a table's expressions name the second sequence of each pair instead of the first. It takes a parser.
    pub redirect_sequences: fn(&mut Table, &[(&SchemaObject, SchemaObject)]),
    /// Makes a table's policies follow its new name, given the old one. It takes a parser too.
    pub rename_row: fn(&mut Table, &str) -> Result<(), Rejection>,
}

/// A table of a backup on its way into a catalog.
struct TableRemap<'a> {
    source: &'a RestoreSource,
    view: &'a CatalogView,
    old: &'a Table,
    table: Table,
    /// New OIDs by the old ones.
    oids: BTreeMap<u32, u32>,
    /// Names of the relations in the new table's schema.
    taken: BTreeSet<String>,
}

impl BackupRunner {
    pub async fn restore_table(&self, request: &TableRestore) -> Result<RestoreOutcome, Rejection> {
        RestoreAttempts::run(|attempts| self.try_restore_table(request, attempts)).await
    }

    async fn try_restore_table(
        &self,
        request: &TableRestore,
        attempts: RestoreAttempts,
    ) -> Result<RestoreOutcome, Rejection> {
        let own = self.cluster_id().await?;
        let (mut sources, name) = (self.history(&request.point, Some(own), attempts).await?, &request.table.name);
        while let Some(mut source) = sources.next().await? {
            narrow(&mut source, request, sources.cluster == own);
            let plan = match (find(&source, request), request.point.as_of) {
                (Some((table, new)), _) => self.plan_table(&source, table, new, request).await,
                (None, Some(time)) => Err(source.lacks_at(time, &format!("table \"{name}\""))),
                (None, None) => continue,
            };
            match plan {
                Ok(plan) => return self.load(source, plan).await,
                Err(rejection) => sources.pass_over(rejection)?,
            }
        }
        let message = match &request.point.backup {
            Some(backup) => format!("backup \"{backup}\" has no table \"{name}\""),
            None => format!("no backup of cluster {} has a table \"{name}\"", sources.cluster),
        };
        Err(with_hint(
            UNDEFINED_TABLE,
            message,
            "The arguments database and cluster look in another database, or among the backups of another cluster."
                .to_owned(),
        ))
    }

    async fn plan_table(
        &self,
        source: &RestoreSource,
        old: &Table,
        new: RestoreTableName,
        request: &TableRestore,
    ) -> Result<RestorePlan, Rejection> {
        let time_entry = source.time_entry(request.point.as_of, Some(old.id))?;
        let view = self.cluster.confirmed_view(deadline()).await?.of_database(request.target.id);
        let mut adoption = TableRemap::try_new(source, &view, old, new)?;
        adoption.adopt_types()?;
        adoption.adopt_policies();
        (request.rename_row)(&mut adoption.table, &old.name)?;
        let sequences = adoption.sequences().map(|sequence| sequence.oid);
        let old_oids: Vec<u32> = [old.id.0].into_iter().chain(adoption.table.part_oids()).chain(sequences).collect();
        let target = format!("table {} into {}", old.id, request.target.id.0);
        let target = format!("{target} as {}.{}", quoted(&adoption.table.namespace), quoted(&adoption.table.name));
        let resumption = self.resumption(source, time_entry, &target, old_oids.len() as u32).await?;
        adoption.renumber(old_oids.into_iter().zip(resumption.first_oid..).collect());
        let sequences = adoption.adopt_sequences(time_entry);
        (request.redirect_sequences)(&mut adoption.table, &sequences);
        let mut objects: Vec<_> = sequences.into_iter().map(|(_, new)| CatalogObject::Object(new)).collect();
        objects.extend(source.catalog.iter().filter_map(|object| adoption.adopt_attachment(object, request.caller)));
        let (notices, tables) = (adoption.notices(), [(old.id, adoption.table)].into());
        Ok(RestorePlan {
            kind: TransferKind::TableRestore,
            time_entry,
            floors: CounterFloors::default(),
            tables,
            lost: BTreeSet::new(),
            objects,
            notices,
            rewind: None,
            resumption: Some(resumption),
            skips_damaged: request.point.skips_damaged,
        })
    }
}

/// Leaves only the tables and objects of the database that is meant. That is the target itself, under whichever name
/// the backup has it, or else an earlier database with the target's name.
fn narrow(source: &mut RestoreSource, request: &TableRestore, is_own_history: bool) {
    let databases = source.databases();
    let itself = databases.get(&request.target.id).filter(|_| request.database.is_none() && is_own_history);
    let name = request.database.as_ref().unwrap_or(&request.target.name);
    let meant =
        itself.or_else(|| databases.values().find(|database| database.name == *name)).map(|database| database.id);
    source.catalog.retain(|object| match object {
        CatalogObject::Table(table) => Some(table.database) == meant,
        CatalogObject::Object(object) => Some(object.database) == meant,
        _ => true,
    });
}

/// The table of that name, or the one that stores the continuous aggregate of that name.
fn find<'a>(source: &'a RestoreSource, request: &TableRestore) -> Option<(&'a Table, RestoreTableName)> {
    let (schemas, name) = (
        request.table.schema.as_ref().map_or(request.search_path.as_slice(), std::slice::from_ref),
        &request.table.name,
    );
    schemas.iter().find_map(|schema| {
        let store = source.catalog.iter().find_map(|object| match object {
            CatalogObject::Object(view) if view.namespace == *schema && view.name == *name => view.continuous(),
            _ => None,
        });
        let is_it = |table: &&Table| {
            (table.namespace == *schema && table.name == *name)
                || store.is_some_and(|store| store.materialization == table.id)
        };
        let new = request.new_name.as_ref().unwrap_or(&request.table);
        let new =
            RestoreTableName { schema: new.schema.clone().or_else(|| Some(schema.clone())), name: new.name.clone() };
        Some((source.tables().find(is_it)?, new))
    })
}

impl<'a> TableRemap<'a> {
    /// Rejects a name at once that the catalog would reject after the load.
    fn try_new(
        source: &'a RestoreSource,
        view: &'a CatalogView,
        old: &'a Table,
        new: RestoreTableName,
    ) -> Result<Self, Rejection> {
        let (namespace, name) = (new.schema.unwrap_or_default(), new.name);
        if namespace != "public"
            && !view.objects().any(|object| object.kind == ObjectKind::Schema && object.name == namespace)
        {
            let hint = "Create the schema, or give new_name with another one.".to_owned();
            return Err(with_hint(INVALID_SCHEMA_NAME, format!("schema \"{namespace}\" does not exist"), hint));
        }
        let objects =
            view.objects().filter(|object| object.namespace == namespace && object.kind != ObjectKind::Schema);
        let mut taken: BTreeSet<String> = objects.map(|object| object.name.clone()).collect();
        for table in view.tables().filter(|table| table.namespace == namespace) {
            taken
                .extend(table.constraints.iter().map(|constraint| constraint.name.clone()).chain([table.name.clone()]));
        }
        if !taken.insert(name.clone()) {
            let hint = "Give new_name, or rename the one that exists.".to_owned();
            return Err(with_hint(DUPLICATE_TABLE, format!("relation \"{name}\" already exists"), hint));
        }
        let mut table = Table { database: view.current_database(), namespace, name, ..old.clone() };
        table.constraints.retain(|constraint| constraint.foreign().is_none());
        Ok(Self { source, view, old, table, oids: BTreeMap::new(), taken })
    }

    fn objects(&self) -> impl Iterator<Item = &'a SchemaObject> + use<'a> {
        self.source.objects()
    }

    fn sequences(&self) -> impl Iterator<Item = &'a SchemaObject> + use<'a> {
        let id = self.old.id;
        self.objects()
            .filter(move |object| matches!(object.kind, ObjectKind::Sequence(_)) && object.owning_table() == Some(id))
    }

    /// Gives columns the types of this cluster that have the names of theirs.
    fn adopt_types(&mut self) -> Result<(), Rejection> {
        let (stored, view): (Vec<_>, _) = (self.objects().collect(), self.view);
        for column in &mut self.table.schema.columns {
            check_collation(column, view)?;
            let oids = match &mut column.modifier {
                Some(TypeModifier::UserType(oid)) => vec![oid],
                Some(TypeModifier::Domain { oid, type_oid, .. }) => [oid].into_iter().chain(type_oid).collect(),
                _ => continue,
            };
            for oid in oids {
                let Some(old) = stored.iter().find(|object| object.oid == *oid & !ARRAY_OID_BIT) else { continue };
                let Some(fitting) = namesake(view, old).filter(|now| holds_values_of(now, old, view, &stored)) else {
                    let message = format!("type \"{}\" of column \"{}\" is gone or has changed", old.name, column.name);
                    let hint = format!("Create the type as it was: {}", definitions_of(old, &stored).join(" "));
                    return Err(with_hint(UNDEFINED_OBJECT, message, hint));
                };
                *oid = fitting.oid | (*oid & ARRAY_OID_BIT);
            }
        }
        Ok(())
    }

    /// The rows of a continuous aggregate lose their inherited policies, so only the owner may then see them.
    fn adopt_policies(&mut self) {
        let mut security = std::mem::take(&mut self.table.row_security);
        security.map_roles(|role| self.role(role));
        security.is_enabled |= self.inherits_policies(self.old.id);
        self.table.row_security = security;
    }

    fn inherits_policies(&self, id: TableId) -> bool {
        self.objects().any(|object| {
            let (ObjectKind::View(view), Some(aggregate)) = (&object.kind, object.continuous()) else { return false };
            let is_read = |table: &Table| {
                table.id == aggregate.source
                    || view.query.to_lowercase().contains(&table.name.to_lowercase().replace('"', "\"\""))
            };
            aggregate.materialization == id
                && (self.source.tables().any(|table| table.row_security.is_enabled && is_read(table))
                    || self.inherits_policies(aggregate.source))
        })
    }

    fn renumber(&mut self, oids: BTreeMap<u32, u32>) {
        self.table.id = TableId(oids[&self.old.id.0]);
        if let TableKind::Hypertable(hypertable) = &mut self.table.kind {
            hypertable.id = 0;
        }
        for mut constraint in std::mem::take(&mut self.table.constraints) {
            (constraint.oid, constraint.name) = (oids[&constraint.oid], self.free_name(&constraint.name));
            self.table.constraints.push(constraint);
        }
        self.table.row_security.policies.iter_mut().for_each(|policy| policy.oid = oids[&policy.oid]);
        self.oids = oids;
    }

    /// The table's sequences in the backup, each with its copy.
    fn adopt_sequences(&mut self, time_entry: TimeIndexEntry) -> Vec<(&'a SchemaObject, SchemaObject)> {
        let mut adopted = Vec::new();
        for old in self.sequences() {
            let (namespace, name) = (self.table.namespace.clone(), self.free_name(&old.name));
            let mut object = SchemaObject {
                oid: self.oids[&old.oid],
                namespace,
                name,
                ..self.source.object_at(time_entry, old.clone())
            };
            object.database = self.table.database;
            if let ObjectKind::Sequence(sequence) = &mut object.kind
                && let Some((table, _)) = &mut sequence.owner
            {
                *table = self.table.id;
            }
            adopted.push((old, object));
        }
        adopted
    }

    /// Owners, grants, comments and the bucket of the table and its parts. Roles are found by their names.
    fn adopt_attachment(&self, object: &CatalogObject, caller: RoleId) -> Option<CatalogObject> {
        match object {
            CatalogObject::Setting(setting) if setting.name == bucket_setting(self.old.id.0) => {
                Some(CatalogObject::Setting(ClusterSetting {
                    name: bucket_setting(self.table.id.0),
                    ..setting.clone()
                }))
            }
            CatalogObject::Comment(comment) => Some(CatalogObject::Comment(ObjectComment {
                object: *self.oids.get(&comment.object)?,
                ..comment.clone()
            })),
            CatalogObject::Access(access) => {
                let (object, owner) = (*self.oids.get(&access.object)?, self.role(access.owner).unwrap_or(caller));
                let grantee =
                    |grant: &Grant| if grant.grantee == access.owner { Some(owner) } else { self.role(grant.grantee) };
                let grants = access.grants.iter().filter_map(|grant| {
                    let grantor = grant.grantor.and_then(|grantor| self.role(grantor));
                    Some(Grant { grantee: grantee(grant)?, grantor, ..*grant })
                });
                Some(CatalogObject::Access(ObjectAcl { object, owner, grants: grants.collect() }))
            }
            _ => None,
        }
    }

    fn role(&self, old: RoleId) -> Option<RoleId> {
        self.source.role_in(self.view, old)
    }

    /// The name of a part of the table, after the table's new name, with a number if that is taken.
    fn free_name(&mut self, old: &str) -> String {
        let rest = old.strip_prefix(&self.old.name).filter(|rest| rest.starts_with('_'));
        let wanted = rest.map_or_else(|| old.to_owned(), |rest| format!("{}{rest}", self.table.name));
        let numbered = |number: u32| {
            let suffix = if number == 0 { String::new() } else { number.to_string() };
            format!("{}{suffix}", &wanted[..wanted.floor_char_boundary(NAME_BYTES_MAX - suffix.len())])
        };
        let free = (0..).map(numbered).find(|name| !self.taken.contains(name)).unwrap_or_default();
        self.taken.insert(free.clone());
        free
    }

    fn notices(&self) -> Vec<String> {
        let name = &self.table.name;
        let listed = |what: String, names: BTreeSet<String>| {
            (!names.is_empty()).then(|| format!("{what}: {}", Vec::from_iter(names).join(", ")))
        };
        let needed = listed(format!("\"{name}\" fails to take rows until these exist again"), self.missing_objects());
        let roles = listed(format!("\"{name}\" has lost its owner or grants with these roles"), self.missing_roles());
        let aggregate = self
            .objects()
            .find(|object| object.continuous().is_some_and(|aggregate| aggregate.materialization == self.old.id));
        let aggregate = aggregate
            .map(|aggregate| format!("\"{name}\" is a hypertable with the stored rows of \"{}\"", aggregate.name));
        let was_view = self.objects().filter_map(SchemaObject::materialized).any(|view| view.table == self.old.id);
        let view = was_view.then(|| format!("\"{name}\" is a plain table with the rows of a materialized view"));
        [self.left_out(), needed, roles, aggregate, view].into_iter().flatten().collect()
    }

    /// The routines and sequences that the table's expressions name, and that this cluster lacks.
    fn missing_objects(&self) -> BTreeSet<String> {
        let table = &self.table;
        let mut expressions: Vec<&String> = table.schema.columns.iter().flat_map(|column| &column.default).collect();
        expressions.extend(table.hypertable().and_then(|hypertable| hypertable.integer_now.as_ref()));
        expressions.extend(table.row_security.policies.iter().flat_map(|policy| policy.conditions()));
        for generated in &table.generated {
            if let GeneratedKind::Stored(text) = &generated.kind {
                expressions.push(text);
            }
        }
        for constraint in &table.constraints {
            match &constraint.kind {
                ConstraintKind::Check(text) | ConstraintKind::Index(text) => expressions.push(text),
                ConstraintKind::Key(key) => expressions.extend(key.parts.iter().chain(&key.condition)),
                ConstraintKind::Foreign(_) => {}
            }
        }
        let is_named = |object: &&SchemaObject| {
            let name = match &object.kind {
                ObjectKind::Routine(routine) => &routine.name,
                ObjectKind::Sequence(_) if object.owning_table() != Some(self.old.id) => &object.name,
                _ => return false,
            };
            expressions.iter().any(|text| mentions(text, name))
        };
        let missing = self.objects().filter(is_named).filter(|object| namesake(self.view, object).is_none());
        missing.map(|object| format!("{}.{}", object.namespace, object.name)).collect()
    }

    fn missing_roles(&self) -> BTreeSet<String> {
        let mut ids: BTreeSet<_> = self.old.row_security.roles().collect();
        for object in &self.source.catalog {
            if let CatalogObject::Access(access) = object
                && self.oids.contains_key(&access.object)
            {
                ids.extend(access.grants.iter().map(|grant| grant.grantee).chain([access.owner]));
            }
        }
        let missing = self.source.catalog.iter().filter_map(|object| match object {
            CatalogObject::Role(role) if ids.contains(&role.id) && self.role(role.id).is_none() => {
                Some(role.name.clone())
            }
            _ => None,
        });
        missing.collect()
    }

    fn left_out(&self) -> Option<String> {
        let id = self.old.id;
        let mut parts = Vec::new();
        for table in self.source.tables() {
            let keys = table
                .constraints
                .iter()
                .filter(|constraint| constraint.foreign().is_some_and(|to| table.id == id || to.table == id));
            parts.extend(keys.map(|key| format!("foreign key \"{}\" of \"{}\"", key.name, table.name)));
        }
        parts.extend(self.source.catalog.iter().filter_map(|object| match object {
            CatalogObject::Job(job) if job.table == id => Some(format!("job {} ({})", job.id, job.procedure)),
            CatalogObject::Object(SchemaObject { kind: ObjectKind::Trigger(trigger), .. }) if trigger.table == id => {
                Some(format!("trigger \"{}\"", trigger.name))
            }
            CatalogObject::Object(view) if view.continuous().is_some_and(|aggregate| aggregate.source == id) => {
                Some(format!("continuous aggregate \"{}\"", view.name))
            }
            _ => None,
        }));
        (!parts.is_empty()).then(|| format!("not restored with \"{}\": {}", self.table.name, parts.join(", ")))
    }
}

/// A column has a copy of a user's collation, which the catalog must have too.
fn check_collation(column: &Column, view: &CatalogView) -> Result<(), Rejection> {
    let Some(collation) = column.collation.as_ref().filter(|collation| !collation.is_built_in()) else { return Ok(()) };
    if view.objects().any(|object| object.defines(collation)) {
        return Ok(());
    }

    let options = match collation.locale() {
        Locale { icu: Some(name), .. } => format!("provider = icu, locale = '{name}'"),
        Locale { collate, ctype, .. } => format!("lc_collate = '{collate}', lc_ctype = '{ctype}'"),
    };
    let path = format!("{}.{}", quoted(&collation.namespace), quoted(&collation.name));
    let message = format!("collation \"{}\" of column \"{}\" is gone or has changed", collation.name, column.name);
    Err(with_hint(UNDEFINED_OBJECT, message, format!("Create it as it was: CREATE COLLATION {path} ({options});")))
}

fn namesake<'a>(view: &'a CatalogView, old: &SchemaObject) -> Option<&'a SchemaObject> {
    let is_it =
        |now: &&SchemaObject| now.namespace == old.namespace && now.name == old.name && now.kind != ObjectKind::Schema;
    view.objects().map(AsRef::as_ref).find(is_it)
}

/// Whether a name stands in an SQL text, and not just as a part of a longer one.
fn mentions(text: &str, name: &str) -> bool {
    let is_part = |letter: char| letter.is_alphanumeric() || letter == '_';
    text.match_indices(name)
        .any(|(at, _)| !text[..at].ends_with(is_part) && !text[at + name.len()..].starts_with(is_part))
}

/// Whether a type of this cluster takes all values of one among the `stored` objects of a backup.
fn holds_values_of(now: &SchemaObject, old: &SchemaObject, view: &CatalogView, stored: &[&SchemaObject]) -> bool {
    let is_alike = |(now, old): (&Column, &Column)| {
        let used_now = view.objects().find(|object| Some(object.oid) == now.user_type());
        // Fields are stored by position, so another name there would get the value of another field.
        now.name == old.name
            && now.type_name() == old.type_name()
            && match (used_now, stored.iter().find(|object| Some(object.oid) == old.user_type())) {
                (Some(now), Some(old)) => holds_values_of(now, old, view, stored),
                (now, old) => now.is_none() && old.is_none(),
            }
    };
    now.parts().iter().zip(old.parts()).all(is_alike)
        && match (&now.kind, &old.kind) {
            // Values that are stored by position lack only the attributes that were added since.
            (ObjectKind::Composite(now), ObjectKind::Composite(old)) => now.len() >= old.len(),
            (ObjectKind::Enum(now), ObjectKind::Enum(old)) => old.iter().all(|label| now.contains(label)),
            (ObjectKind::Domain(now), ObjectKind::Domain(old)) => {
                (old.value.not_null || !now.value.not_null)
                    && now.checks.iter().all(|check| old.checks.iter().any(|other| other.kind == check.kind))
            }
            _ => false,
        }
}

/// The definitions of a type of the backup and of the types that it uses, those first.
fn definitions_of(object: &SchemaObject, stored: &[&SchemaObject]) -> Vec<String> {
    let used = |column: &Column| stored.iter().find(|used| Some(used.oid) == column.user_type());
    let type_of = |column: &Column| match used(column) {
        Some(used) if column.domain_oid().is_none() && matches!(column.sql_type, SqlType::Array(_)) => {
            format!("{}[]", path_of(used))
        }
        Some(used) => path_of(used),
        None => column.type_name(),
    };
    let (kind, definition) = match &object.kind {
        ObjectKind::Enum(labels) => {
            let labels: Vec<_> = labels.iter().map(|label| format!("'{}'", label.replace('\'', "''"))).collect();
            ("TYPE", format!("ENUM ({})", labels.join(", ")))
        }
        ObjectKind::Domain(domain) => {
            let checks = domain.checks.iter().filter_map(|check| match &check.kind {
                ConstraintKind::Check(condition) => Some(format!(" CHECK ({condition})")),
                _ => None,
            });
            let not_null = if domain.value.not_null { " NOT NULL" } else { "" };
            ("DOMAIN", format!("{}{not_null}{}", type_of(&domain.value), checks.collect::<String>()))
        }
        _ => {
            let fields = object.parts().iter().map(|field| format!("{} {}", quoted(&field.name), type_of(field)));
            ("TYPE", format!("({})", fields.collect::<Vec<_>>().join(", ")))
        }
    };
    let inner = object.parts().iter().filter_map(used).flat_map(|used| definitions_of(used, stored));
    let mut seen = BTreeSet::new();
    let all = inner.chain([format!("CREATE {kind} {} AS {definition};", path_of(object))]);
    all.filter(|text| seen.insert(text.clone())).collect()
}

fn path_of(object: &SchemaObject) -> String {
    format!("{}.{}", quoted(&object.namespace), quoted(&object.name))
}

fn quoted(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}
