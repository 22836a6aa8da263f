//! Databases. Each has its own schemas, tables, objects and jobs. Roles, nodes and OIDs belong to the cluster.

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

use crate::collation::{Collation, Locale};
use crate::ids::{DatabaseId, RoleId};
use crate::rejection::Rejection;
use crate::role::{EVERYBODY, Role};
use crate::sqlstate::INVALID_CATALOG_NAME;

/// The database of clients that name none.
pub const MAIN_NAME: &str = "meridian";

pub type Databases = BTreeMap<DatabaseId, Arc<Database>>;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Database {
    pub id: DatabaseId,
    pub name: String,
    /// Raised by each change, so that no change overwrites another one.
    pub revision: u32,
    /// Whether every role with CREATEDB may copy the database.
    pub is_template: bool,
    pub allows_connections: bool,
    /// `None`: no limit.
    pub connections_max: Option<u32>,
    pub settings: Vec<DatabaseSetting>,
    /// Names of the extensions that users have created.
    pub extensions: Vec<String>,
    /// False after DROP SCHEMA public. That schema is no object of the catalog.
    pub has_public_schema: bool,
    /// The pending DDL that still copies the template's rows. The database is hidden meanwhile, and is dropped with it.
    pub builder: Option<u32>,
    /// The meaning of the collation `"default"`, which never changes; `None` for [`Locale::default`].
    pub collation: Option<Arc<Collation>>,
}

/// A parameter that sessions in a database begin with.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DatabaseSetting {
    /// [`EVERYBODY`] for the sessions of all roles.
    pub role: RoleId,
    pub name: String,
    pub value: String,
}

/// A change of the command's own database, as a part of a transaction's DDL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DatabaseChange {
    CreatePublicSchema,
    /// The extensions lie in that schema, but have changes of their own.
    DropPublicSchema,
    CreateExtension(String),
    DropExtension(String),
}

/// The last step of ALTER SCHEMA ... RENAME, after the schema's tables and objects have moved.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SchemaRename {
    pub from: String,
    pub to: String,
    /// The same names as SQL writes them, which is how jobs and hypertables store the names of routines.
    pub quoted_from: String,
    pub quoted_to: String,
}

impl SchemaRename {
    /// Gives the qualified name of a routine the new schema, if it has the old one.
    pub fn follow(&self, routine: &mut String) {
        if routine.strip_prefix(&self.quoted_from).is_some_and(|rest| rest.starts_with('.')) {
            routine.replace_range(..self.quoted_from.len(), &self.quoted_to);
        }
    }
}

impl Database {
    #[must_use]
    pub fn new(id: DatabaseId, name: &str) -> Self {
        Self {
            id,
            name: name.to_owned(),
            revision: 0,
            is_template: false,
            allows_connections: true,
            connections_max: None,
            settings: Vec::new(),
            extensions: Vec::new(),
            has_public_schema: true,
            builder: None,
            collation: None,
        }
    }

    #[must_use]
    pub fn locale(&self) -> Locale {
        self.collation.as_ref().map_or_default(|collation| collation.locale().clone())
    }

    pub fn change(&mut self, change: &DatabaseChange) {
        match change {
            DatabaseChange::CreatePublicSchema => self.has_public_schema = true,
            DatabaseChange::DropPublicSchema => self.has_public_schema = false,
            DatabaseChange::CreateExtension(name) if self.extensions.contains(name) => {}
            DatabaseChange::CreateExtension(name) => self.extensions.push(name.clone()),
            DatabaseChange::DropExtension(name) => self.extensions.retain(|known| known != name),
        }
    }

    /// The parameters that a role's sessions begin with. A later one overrides an earlier one.
    #[must_use]
    pub fn settings_of(&self, role: &Role) -> Vec<(String, String)> {
        let settings_of = |role: RoleId| {
            self.settings
                .iter()
                .filter(move |setting| setting.role == role)
                .map(|setting| (setting.name.clone(), setting.value.clone()))
        };
        settings_of(EVERYBODY).chain(role.settings.iter().cloned()).chain(settings_of(role.id)).collect()
    }

    /// Whether this database's jobs run. A template's jobs do not, as in TimescaleDB.
    #[must_use]
    pub fn runs_jobs(&self) -> bool {
        self.allows_connections && !self.is_template && self.builder.is_none()
    }
}

/// The databases of a catalog. It stores none until one of those that a cluster begins with is changed or added to.
#[must_use]
pub fn stored_or_initial(stored: &Databases) -> &Databases {
    static INITIAL: LazyLock<Databases> = LazyLock::new(|| {
        let template = |id, name| Database { is_template: true, ..Database::new(id, name) };
        let all = [
            Database::new(DatabaseId::MAIN, MAIN_NAME),
            Database::new(DatabaseId::POSTGRES, "postgres"),
            Database { allows_connections: false, ..template(DatabaseId::TEMPLATE0, "template0") },
            template(DatabaseId::TEMPLATE1, "template1"),
        ];
        all.into_iter().map(|database| (database.id, Arc::new(database))).collect()
    });
    if stored.is_empty() { &INITIAL } else { stored }
}

/// The cluster's setting that exists between `timescaledb_pre_restore()` and `timescaledb_post_restore()`.
#[must_use]
pub fn restoring_setting(database: DatabaseId) -> String {
    match database {
        DatabaseId::MAIN => "timescaledb.restoring".to_owned(),
        DatabaseId(oid) => format!("timescaledb.restoring.{oid}"),
    }
}

/// The cluster's setting that names the InfluxDB bucket for which ingest uses the table or schema with this OID.
#[must_use]
pub fn bucket_setting(oid: u32) -> String {
    format!("ingest.bucket.{oid}")
}

#[must_use]
pub fn no_database(name: &str) -> Rejection {
    Rejection::catalog(INVALID_CATALOG_NAME, format!("database \"{name}\" does not exist"))
}
