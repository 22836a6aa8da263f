//! Keeps the points of InfluxDB's databases, buckets and retention policies apart. All three are buckets here.
//!
//! Several buckets can lead to one schema, their home. A table there belongs to the first bucket that writes to it.
//! Each other bucket gets a copy of that table in an overflow schema of its own. Settings of the catalog record both.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use meridian_cluster::CatalogView;
use meridian_planner_catalog::actor::EffectiveRole;
use meridian_planner_catalog::statement_catalog::PUBLIC;
use meridian_planner_catalog::system::is_built_in_schema;
use meridian_planner_syntax::name::QualifiedName;
use meridian_proto::catalog::Table;
use meridian_proto::command::MetaCommand;
use meridian_proto::database::{MAIN_NAME, bucket_setting};
use meridian_proto::object::{ObjectKind, SchemaObject};
use meridian_proto::role::{ObjectClass, Role};
use serde_json::json;

use super::layout::{PointTableLayout, shortened};
use super::points::{DecodedPoints, IngestProtocol};

/// The retention policy of a request that names none.
const DEFAULT_POLICY: &str = "autogen";

pub struct InfluxBucket {
    /// `database`, or `database/policy` unless that is the default policy.
    pub name: String,
    /// The name without that of the call's SQL database, which can be renamed.
    key: String,
    /// Whether the request has a database or a policy. Without them it means the tables of its schema as they are.
    is_named: bool,
    /// The schema that the request asks for.
    schema: Option<String>,
    /// The text by which the home is looked up; `None` if it has chosen the SQL database.
    schema_hint: Option<String>,
}

/// The destination of one measurement.
pub struct TableRoute {
    pub name: QualifiedName,
    /// The table of that name, if it is another bucket's and must be copied first.
    pub taken: Option<Arc<Table>>,
    /// Whether the table is another bucket's and takes the points all the same, as series of their own.
    pub is_shared: bool,
}

impl InfluxBucket {
    /// `parameter` looks up the request's parameters.
    pub fn new(protocol: IngestProtocol, sql_database: &str, parameter: impl Fn(&str) -> Option<String>) -> Self {
        let given = |name| parameter(name).filter(|value| !value.is_empty());
        let (schema, database) = (parameter("schema"), given("db").or_else(|| given("bucket")));
        let policy = given("rp").filter(|policy| policy != DEFAULT_POLICY);
        let base = database.as_deref().or(schema.as_deref().filter(|schema| *schema != PUBLIC)).unwrap_or(sql_database);
        let base =
            base.rsplit_once('/').filter(|(_, end)| ["", DEFAULT_POLICY].contains(end)).map_or(base, |(db, _)| db);
        let name = policy.as_ref().map_or_else(|| base.to_owned(), |policy| format!("{base}/{policy}"));
        let rest = name.strip_prefix(sql_database).filter(|rest| rest.is_empty() || rest.starts_with('/'));
        let names_schema = protocol == IngestProtocol::Lines && (rest.is_none() || sql_database == MAIN_NAME);
        Self {
            key: rest.map_or_else(|| format!("={name}"), str::to_owned),
            is_named: database.is_some() || policy.is_some(),
            schema_hint: database.filter(|_| names_schema && schema.is_none()),
            name,
            schema,
        }
    }

    /// The destination of each measurement.
    pub fn route<'a>(
        &self,
        view: &CatalogView,
        sender: &Role,
        points: &'a DecodedPoints,
    ) -> BTreeMap<&'a str, TableRoute> {
        let measurements: BTreeSet<&str> = points.groups.iter().map(|group| group.table.as_str()).collect();
        self.route_measurements(view, sender, points.protocol, measurements)
    }

    pub fn route_measurements<'a>(
        &self,
        view: &CatalogView,
        sender: &Role,
        protocol: IngestProtocol,
        measurements: BTreeSet<&'a str>,
    ) -> BTreeMap<&'a str, TableRoute> {
        let named = self.schema_hint.as_deref().and_then(|hint| named_schema(view, &self.name).or(home_of(hint, view)));
        let home = self.schema.as_deref().or(named.map(|schema| schema.name.as_str())).unwrap_or(PUBLIC);
        let usable =
            |schema, name: &str| view.table_by_name(schema, name).filter(|table| !self.is_foreign(view, table));
        let only_in_public = |name: &str| view.table_by_name(PUBLIC, name).filter(|_| usable(home, name).is_none());
        // 0.1.0 ignored the bucket and made no `_series`. Its senders must go on writing to their tables in `public`.
        let is_older = |table: &Arc<Table>| !PointTableLayout::of(protocol, Some(table)).has_series;
        let bypassed =
            named.filter(|_| measurements.iter().any(|name| only_in_public(&shortened(name)).is_some_and(is_older)));
        let is_closed = bypassed.is_some_and(|schema| !may_create(view, sender, schema));
        let route = |measurement: &'a str| {
            let name = shortened(measurement);
            let stays = bypassed.is_some() && usable(home, &name).is_none() && usable(PUBLIC, &name).is_some();
            (measurement, self.route_within(view, if stays || is_closed { PUBLIC } else { home }, name))
        };
        measurements.into_iter().map(route).collect()
    }

    fn route_within(&self, view: &CatalogView, home: &str, name: String) -> TableRoute {
        let overflow = self.overflow_schema(view, home);
        let copy = overflow.and_then(|schema| view.table_by_name(&schema.name, &name)).filter(|_| self.is_named);
        let schema = copy.map_or(home, |copy| &copy.namespace);
        let foreign = view.table_by_name(schema, &name).filter(|table| self.is_foreign(view, table));
        let taken = foreign.filter(|_| self.is_named && copy.is_none()).cloned();
        let is_shared = foreign.is_some() && taken.is_none();
        TableRoute { name: QualifiedName { schema: Some(schema.to_owned()), name }, taken, is_shared }
    }

    /// Whether the table belongs to another bucket.
    pub fn is_foreign(&self, view: &CatalogView, table: &Table) -> bool {
        bucket_key_of(view, table).is_some_and(|key| key != self.key)
    }

    /// The command that gives a table to this bucket.
    pub fn assign_table(&self, table: &Table) -> MetaCommand {
        let value = json!([table.namespace, table.name, self.key]).to_string();
        MetaCommand::SetSetting { name: bucket_setting(table.id.0), value: Some(value) }
    }

    /// The command that makes a new schema this bucket's overflow schema for a home.
    pub fn assign_schema(&self, oid: u32, home: &str) -> MetaCommand {
        MetaCommand::SetSetting { name: bucket_setting(oid), value: Some(self.schema_setting(home)) }
    }

    pub fn overflow_schema<'a>(&self, view: &'a CatalogView, home: &str) -> Option<&'a SchemaObject> {
        let own = self.schema_setting(home);
        schemas(view).find(|schema| view.setting(&bucket_setting(schema.oid)) == Some(own.as_str()))
    }

    /// A name for a new overflow schema. A role's name would hide tables from the role, by `$user` in its search path.
    pub fn free_schema_name(&self, view: &CatalogView) -> String {
        let prefix = if self.name.starts_with("pg_") || self.name.starts_with('_') { "bucket_" } else { "" };
        let stem = format!("{prefix}{}", self.name.replace('\0', "_"));
        let is_free = |name: &String| {
            !name.is_empty()
                && !is_built_in_schema(name)
                && view.role_by_name(name).is_none()
                && schemas(view).all(|schema| schema.name != *name)
        };
        let numbered = (2..u32::MAX).map(|number| format!("{stem}_{number}"));
        [stem.clone()].into_iter().chain(numbered).map(|name| shortened(&name)).find(is_free).unwrap_or_default()
    }

    /// The text that sets this bucket's series apart in a shared table.
    pub fn salt(&self) -> &str {
        &self.key
    }

    fn schema_setting(&self, home: &str) -> String {
        json!([home, self.key]).to_string()
    }
}

/// The key of the bucket that a table belongs to. A table that was renamed or moved since belongs to none.
pub fn bucket_key_of(view: &CatalogView, table: &Table) -> Option<String> {
    let [schema, name, key]: [String; 3] = serde_json::from_str(view.setting(&bucket_setting(table.id.0))?).ok()?;
    (schema == table.namespace && name == table.name).then_some(key)
}

/// The user's schema with the name of a bucket, or of its database.
pub fn home_of<'a>(bucket: &str, view: &'a CatalogView) -> Option<&'a SchemaObject> {
    named_schema(view, bucket).or_else(|| named_schema(view, bucket.split_once('/')?.0))
}

pub fn schemas(view: &CatalogView) -> impl Iterator<Item = &SchemaObject> {
    view.objects().map(AsRef::as_ref).filter(|object| matches!(object.kind, ObjectKind::Schema))
}

pub fn is_overflow(view: &CatalogView, schema: &SchemaObject) -> bool {
    view.setting(&bucket_setting(schema.oid)).is_some()
}

/// An overflow schema is no home, or its creation would take the bucket away from its other tables.
fn named_schema<'a>(view: &'a CatalogView, name: &str) -> Option<&'a SchemaObject> {
    schemas(view).find(|schema| schema.name == name && !is_overflow(view, schema))
}

fn may_create(view: &CatalogView, sender: &Role, schema: &SchemaObject) -> bool {
    let (held, _) = EffectiveRole::of_role(view, sender).privileges(&view.access(schema.oid), ObjectClass::Schema);
    held.has(ObjectClass::Schema.all())
}
