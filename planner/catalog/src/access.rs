//! Privilege checks against one view of the catalog. Every statement is checked here, before it reads or changes
//! anything.

use std::borrow::Cow;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use meridian_planner_base::error::SqlError;
use meridian_planner_base::settings::search_path::schemas_of_path;
use meridian_planner_binder::statement::{ColumnUses, TableUse};
use meridian_planner_logical::relations::UncheckedRelations;
use meridian_planner_syntax::name::QualifiedName;
use meridian_proto::DatabaseId;
use meridian_proto::catalog::Table;
use meridian_proto::constraint::GeneratedKind;
use meridian_proto::continuous::INTERNAL;
use meridian_proto::object::{ObjectKind, SchemaObject};
use meridian_proto::pending_ddl::pending_ddl_of;
use meridian_proto::role::{ObjectClass, PUBLIC_SCHEMA_OID, Privileges, SIGNAL_BACKEND};
use meridian_proto::sqlstate::INSUFFICIENT_PRIVILEGE;

use crate::actor::{EffectiveRole, denied, role_name};
use crate::statement_catalog::{CatalogOverlay, PUBLIC, PolicySubject, StatementCatalog};

impl StatementCatalog {
    /// The relations of this catalog without checks, to bind the stored definitions of any role.
    pub fn unchecked(self) -> UncheckedRelations {
        let actor = Arc::new(EffectiveRole::superuser());
        let catalog = Self { actor, view_owner: None, policy_subject: PolicySubject::Exempt, ..self };
        UncheckedRelations::new(Box::new(catalog))
    }

    /// The catalog of the expressions that an action of a foreign key evaluates in a table: that of its owner.
    pub fn for_owner_of(&self, table: &Table) -> Self {
        let owner = self.role_that_owns(table.id.0);
        let mut catalog = Self { is_in_view: true, view_owner: None, ..self.clone() };
        if owner.role != self.actor.role {
            // Earlier releases have stored names without a schema. The caller's path could lead to its own functions.
            catalog.search_path = vec![PUBLIC.to_owned(), table.namespace.clone()];
            catalog.actor = owner;
        }
        catalog
    }

    /// Checks for privileges on a table.
    pub fn check_table(&self, table: &Table, wanted: Privileges) -> Result<(), SqlError> {
        if self.actor.is_superuser {
            return Ok(());
        }
        // Until its commit, a new table is stored in a schema of the transaction's pending DDL.
        if !self.overlay.created.contains(&table.id) || pending_ddl_of(&table.namespace).is_none() {
            self.check_lookup(&table.namespace)?;
        }
        let (held, _) = self.actor.privileges(&self.view.access(table.id.0), ObjectClass::Relation);
        if held.has(wanted) { Ok(()) } else { Err(denied("table", &table.name)) }
    }

    /// Checks for USAGE on the schema of a name. The names in a view were checked when it was created.
    pub fn check_lookup(&self, namespace: &str) -> Result<(), SqlError> {
        if self.is_in_view { Ok(()) } else { self.check_schema(namespace, Privileges::USAGE) }
    }

    pub fn check_schema(&self, namespace: &str, wanted: Privileges) -> Result<(), SqlError> {
        if self.actor.is_superuser || (namespace == INTERNAL && wanted == Privileges::USAGE) {
            return Ok(());
        }
        let is_it = |object: &Arc<SchemaObject>| matches!(object.kind, ObjectKind::Schema) && object.name == namespace;
        let own = self.overlay.temporary.as_deref() == Some(namespace);
        let oid = match namespace {
            PUBLIC => PUBLIC_SCHEMA_OID,
            _ => self
                .overlay
                .objects
                .iter()
                .rev()
                .chain(self.view.objects())
                .find(|object| is_it(object))
                .map_or(0, |schema| schema.oid),
        };
        let (held, _) = self.actor.privileges(&self.view.access(oid), ObjectClass::Schema);
        if own || held.has(wanted) { Ok(()) } else { Err(denied("schema", namespace)) }
    }

    /// Whether the transaction has created the object. It may also have changed objects of other owners.
    pub fn is_new_object(&self, oid: u32) -> bool {
        self.overlay.objects.iter().any(|own| own.oid == oid) && self.view.objects().all(|stored| stored.oid != oid)
    }

    pub fn check_database(&self, wanted: Privileges) -> Result<(), SqlError> {
        self.check_database_of(self.view.current_database(), &self.database, wanted)
    }

    pub(crate) fn check_database_of(&self, id: DatabaseId, name: &str, wanted: Privileges) -> Result<(), SqlError> {
        let (held, _) = self.actor.privileges(&self.view.access(id.0), ObjectClass::Database);
        if held.has(wanted) { Ok(()) } else { Err(denied("database", name)) }
    }

    pub fn check_file_role(&self, role: meridian_proto::RoleId) -> Result<(), SqlError> {
        if self.actor.acts_as(role) {
            return Ok(());
        }
        let name = role_name(&self.view, role).unwrap_or_default();
        let message = format!("must be superuser or have privileges of the {name} role to COPY with a URL");
        Err(SqlError::new(INSUFFICIENT_PRIVILEGE, message).with_hint("psql's \\copy works for every role."))
    }

    /// Checks for the privilege to cancel or end a session of `user`.
    pub fn check_may_signal(&self, user: &str) -> Result<(), SqlError> {
        let (actor, role) = (&self.actor, self.view.role_by_name(user));
        if role.as_ref().is_some_and(|role| role.is_superuser) && !actor.is_superuser {
            return Err(SqlError::new(
                INSUFFICIENT_PRIVILEGE,
                "must be a superuser to signal the session of a superuser",
            ));
        }
        if actor.acts_as(SIGNAL_BACKEND) || role.is_some_and(|role| actor.acts_as(role.id)) {
            return Ok(());
        }
        Err(SqlError::new(INSUFFICIENT_PRIVILEGE, "must be a member of the session's role or of pg_signal_backend"))
    }

    /// Checks for ownership of a table, which most changes of its definition need.
    pub fn check_table_owner(&self, table: &Table) -> Result<(), SqlError> {
        self.check_owner(table.id.0, "table", &table.name)
    }

    pub fn check_owner(&self, oid: u32, kind: &str, name: &str) -> Result<(), SqlError> {
        if self.actor.owns(&self.view.access(oid)) {
            return Ok(());
        }
        Err(SqlError::new(INSUFFICIENT_PRIVILEGE, format!("must be owner of {kind} {name}")))
    }

    /// Checks for the privilege to read what a query names.
    pub fn check_read(&self, schema: Option<&str>, name: &str) -> Result<(), SqlError> {
        if self.actor.is_superuser {
            return Ok(());
        }
        // The password verifiers are in these.
        if ["pg_authid", "pg_shadow"].contains(&name) && schema.is_none_or(|schema| schema == "pg_catalog") {
            return Err(denied("table", name));
        }
        let name = QualifiedName { schema: schema.map(str::to_owned), name: name.to_owned() };
        if let Some(found) = self.resolve(&name) {
            return self.check_table(&found, Privileges::SELECT);
        }
        self.object(&name).map_or(Ok(()), |view| self.check_view(&view, Privileges::SELECT))
    }

    fn check_view(&self, view: &SchemaObject, wanted: Privileges) -> Result<(), SqlError> {
        self.check_lookup(&view.namespace)?;
        let (held, _) = self.actor.privileges(&self.view.access(view.oid), ObjectClass::Relation);
        if self.actor.is_superuser || held.has(wanted) { Ok(()) } else { Err(denied("view", &view.name)) }
    }

    /// Checks a written or locked table. Each view's owner needs the same privileges on the relation below it.
    pub fn check_use(&self, used: &TableUse<'_>) -> Result<(), SqlError> {
        let find = |name: &QualifiedName| self.object(name).ok_or_else(|| name.not_found());
        let mut catalog = match &used.access.within {
            Some(name) => Cow::Owned(self.within_view(&*find(name)?)),
            None => Cow::Borrowed(self),
        };
        // Privileges on columns count for the relation that the statement names.
        let mut columns = Some(&used.access.columns);
        let or_columns = |catalog: &Self, oid: u32, columns: Option<&ColumnUses>, error: SqlError| match columns {
            Some(uses) => catalog.check_column_uses(oid, used.privileges, uses, error),
            None => Err(error),
        };
        for name in &used.access.views {
            let view = find(name)?;
            catalog.check_relation(|catalog| {
                catalog.check_view(&view, used.privileges).or_else(|error| {
                    catalog.check_view(&view, Privileges::NONE)?;
                    or_columns(catalog, view.oid, columns, error)
                })
            })?;
            catalog = Cow::Owned(self.within_view(&view));
            columns = None;
        }
        catalog.check_relation(|catalog| {
            catalog.check_table(used.table, used.privileges).or_else(|error| {
                catalog.check_table(used.table, Privileges::NONE)?;
                or_columns(catalog, used.table.id.0, columns, error)
            })
        })
    }

    /// Checks for the privilege to take values of a sequence. For an identity column, INSERT on its table is enough.
    pub(crate) fn check_sequence(&self, object: &SchemaObject, wanted: Privileges) -> Result<(), SqlError> {
        if self.actor.is_superuser {
            return Ok(());
        }
        if let ObjectKind::Sequence(sequence) = &object.kind
            && let Some((table, column)) = sequence.owner
            && let Some(definition) = self.overlay.altered.get(&table).or(self.view.table(table))
            && let Some(GeneratedKind::Identity { .. }) = definition.generated(column)
            && (self.actor.privileges(&self.view.access(table.0), ObjectClass::Relation).0.has(Privileges::INSERT)
                || wanted.has(Privileges::USAGE) && self.has_any_column(table.0, Privileges::INSERT)
                || wanted.has(Privileges::USAGE) && self.overlay.inserted_through_views.contains(&table))
        {
            return Ok(());
        }
        let (held, _) = self.actor.privileges(&self.view.access(object.oid), ObjectClass::Sequence);
        if (held.0 & wanted.0) != 0 { Ok(()) } else { Err(denied("sequence", &object.name)) }
    }

    /// The catalog of a view's query. Its functions and system views still answer for the statement's role.
    pub fn within_view(&self, view: &SchemaObject) -> Self {
        let is_invoker = view.view_options().is_some_and(|options| options.is_invoker);
        let view_owner = (!is_invoker).then(|| self.owner_of(view));
        // A view's text names the schema of every relation outside of `public`.
        Self {
            search_path: vec![PUBLIC.to_owned()],
            is_in_view: true,
            view_owner,
            policy_subject: self.subject_within(view),
            ..self.clone()
        }
    }

    /// The catalog for names that a view's query looks up while it runs. `None` outside of views.
    pub(crate) fn with_session_path(&self) -> Option<Self> {
        if !self.is_in_view {
            return None;
        }
        let search_path = schemas_of_path(self.settings().text("search_path"), &self.actor.name);
        Some(Self { search_path, is_in_view: false, view_owner: None, ..self.clone() })
    }

    /// The catalog whose actor needs the privileges on the relations that a query names.
    pub fn for_relation_checks(&self) -> Cow<'_, Self> {
        match &self.view_owner {
            Some(owner) => Cow::Owned(Self { actor: Arc::clone(owner), view_owner: None, ..self.clone() }),
            None => Cow::Borrowed(self),
        }
    }

    /// Checks a relation that a query names. EXPLAIN must know if only the owner of a view passes.
    pub(crate) fn check_relation(&self, check: impl Fn(&Self) -> Result<(), SqlError>) -> Result<(), SqlError> {
        check(&self.for_relation_checks())?;
        // Temporary tables of the reader must not shadow the relation.
        let outside = || {
            let overlay = Arc::new(CatalogOverlay { temporary: None, ..CatalogOverlay::clone(&self.overlay) });
            Self { is_in_view: false, overlay, ..self.clone() }
        };
        if self.view_owner.is_some() && !self.actor.is_superuser && check(&outside()).is_err() {
            self.privileged_reads.fetch_add(1, Ordering::Relaxed);
        }
        Ok(())
    }

    pub(crate) fn owner_of(&self, object: &SchemaObject) -> Arc<EffectiveRole> {
        self.role_that_owns(object.oid)
    }

    fn role_that_owns(&self, oid: u32) -> Arc<EffectiveRole> {
        let owner = self.view.access(oid).owner;
        Arc::new(EffectiveRole::of_owner(&self.view, owner).unwrap_or_else(|_| EffectiveRole::nobody("")))
    }
}
