//! All relations that a client can name, with their columns, for `pg_attribute` and `information_schema.columns`: the
//! statement's tables, indexes, views and sequences, the catalogs themselves, and TimescaleDB's views.
//!
//! Chunks are left out. They are not tables here, and thousands of them would hide the others.

use std::sync::{Arc, LazyLock};

use arrow::datatypes::Field;

use meridian_hyperfunctions::quote_identifier;
use meridian_planner_logical::relations::RelationProvider;
use meridian_planner_syntax::literals::map_relation_literals;
use meridian_planner_syntax::name::QualifiedName;
use meridian_planner_syntax::statements::table_options;
use meridian_proto::catalog::Table;
use meridian_proto::collation::Collation;
use meridian_proto::constraint::{Constraint, ConstraintKind, GeneratedKind};
use meridian_proto::object::{ObjectKind, SchemaObject, View};
use meridian_proto::pending_ddl::pending_ddl_of;
use meridian_proto::role::{BOOTSTRAP, BOOTSTRAP_NAME, ObjectClass, WHOLE_OBJECT};
use meridian_proto::schema::Column;
use meridian_proto::{ColumnId, RoleId, SqlType, TableId};

use super::definitions::{INFORMATION_SCHEMA, PG_CATALOG, SystemRelation, definitions};
use super::expressions::ExpressionDeparser;
use super::indexes::{attributes, method_of};
use crate::actor::{access_list, granted_items, role_name};
use crate::composites::base_type;
use crate::relation::INTERNAL;
use crate::statement_catalog::{PUBLIC, StatementCatalog};
use crate::timescale::catalog_tables::{
    CATALOG_SCHEMA_OID, CATALOG_VIEW_OID, CATALOG_VIEWS, TIMESCALEDB_CATALOG, has_catalog_views,
};
use crate::timescale::cluster_views::{CLUSTER_VIEWS, MERIDIAN_INFORMATION, TIMESCALEDB_EXPERIMENTAL};
use crate::timescale::information::{INFORMATION_VIEWS, TIMESCALEDB_INFORMATION};

/// Schemas with their OIDs. For PostgreSQL's own schemas these are PostgreSQL's OIDs.
pub(super) const SCHEMAS: [(u32, &str); 7] = [
    (11, PG_CATALOG),
    (2200, PUBLIC),
    (13_207, INFORMATION_SCHEMA),
    (15_801, INTERNAL),
    (15_802, TIMESCALEDB_INFORMATION),
    (15_811, TIMESCALEDB_EXPERIMENTAL),
    (15_812, MERIDIAN_INFORMATION),
];

/// Whether every database has a schema of this name.
#[must_use]
pub fn is_built_in_schema(name: &str) -> bool {
    SCHEMAS.iter().any(|(_, known)| *known == name)
}

/// OID of the first view in `timescaledb_information`.
const INFORMATION_VIEW_OID: u32 = 15_901;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RelationKind {
    Table,
    View,
    Materialized {
        is_populated: bool,
    },
    Index,
    Sequence,
    /// The attributes of a composite type. The relation has the type's OID.
    Composite,
}

#[derive(Clone, Debug)]
pub(super) struct RelationRow {
    pub oid: u32,
    pub schema: String,
    pub schema_oid: u32,
    pub name: String,
    pub kind: RelationKind,
    pub columns: Vec<ColumnRow>,
    pub owner: RoleId,
    pub owner_name: String,
    /// Privileges as `aclitem`s; `None` if nobody has changed them.
    pub access: Option<Vec<String>>,
    /// Whether a table has indexes, and its number of CHECK constraints.
    pub has_indexes: bool,
    pub checks: usize,
    /// OID of the access method, if the relation is an index.
    pub index_method: u32,
    /// The WITH options of a hypertable or a view.
    pub options: Option<Vec<String>>,
    /// Whether the table has foreign keys, or others point to it. PostgreSQL has triggers for these, and psql looks for
    /// foreign keys only where there are triggers.
    pub has_triggers: bool,
    pub has_row_security: bool,
    pub forces_row_security: bool,
    /// The estimated rows of a table that was analyzed.
    pub rows: Option<i64>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct ColumnRow {
    /// Number of the column, counted from 1.
    pub number: i16,
    pub name: String,
    pub type_oid: u32,
    /// PostgreSQL's type modifier, -1 for none.
    pub typmod: i32,
    /// OID of the column's domain. The type and its modifier are then those of the base type.
    pub domain: Option<u32>,
    /// `None` for that of the built-in type.
    pub collation: Option<Arc<Collation>>,
    pub not_null: bool,
    /// Its DEFAULT, or what a generated column is made of.
    pub default: Option<String>,
    pub generated: Option<GeneratedKind>,
    /// The id by which grants know the column of a user's table or view.
    pub id: ColumnId,
    /// Privileges on this column alone, as `aclitem`s.
    pub access: Vec<String>,
}

impl RelationKind {
    pub(super) fn word(self) -> &'static str {
        match self {
            Self::Table => "table",
            Self::View => "view",
            Self::Materialized { .. } => "materialized view",
            Self::Index => "index",
            Self::Sequence => "sequence",
            Self::Composite => "composite type",
        }
    }
}

impl RelationRow {
    /// Whether the relation is a table that a user created.
    pub(super) fn is_table(&self) -> bool {
        self.kind == RelationKind::Table && ![PG_CATALOG, INFORMATION_SCHEMA].contains(&self.schema.as_str())
    }

    pub(super) fn is_view(&self) -> bool {
        self.kind == RelationKind::View
    }

    pub(super) fn is_materialized(&self) -> bool {
        matches!(self.kind, RelationKind::Materialized { .. })
    }

    /// Whether `information_schema.tables` lists the relation.
    pub(super) fn has_rows(&self) -> bool {
        matches!(self.kind, RelationKind::Table | RelationKind::View)
    }

    /// Whether `pg_type` lists the type of the relation's rows.
    pub(super) fn has_row_type(&self) -> bool {
        self.has_rows() || self.is_materialized()
    }

    fn new(oid: u32, schema: (u32, &str), name: &str, kind: RelationKind, columns: Vec<ColumnRow>) -> Self {
        let (schema_oid, schema) = (schema.0, schema.1.to_owned());
        Self {
            oid,
            schema,
            schema_oid,
            name: name.to_owned(),
            kind,
            columns,
            owner: BOOTSTRAP,
            owner_name: BOOTSTRAP_NAME.to_owned(),
            access: None,
            has_indexes: false,
            checks: 0,
            index_method: 0,
            options: None,
            has_triggers: false,
            has_row_security: false,
            forces_row_security: false,
            rows: None,
        }
    }
}

/// The OID of a schema that every cluster has.
pub(super) fn schema_oid(name: &str) -> Option<u32> {
    SCHEMAS.iter().find(|(_, known)| *known == name).map(|(oid, _)| *oid)
}

/// All schemas, users' own included.
pub(super) fn schemas(catalog: &StatementCatalog) -> Vec<(u32, String)> {
    let own = catalog.objects().into_iter().filter(|object| matches!(object.kind, ObjectKind::Schema));
    let of_timescaledb = has_catalog_views(catalog).then_some((CATALOG_SCHEMA_OID, TIMESCALEDB_CATALOG));
    let built_in = SCHEMAS.into_iter().filter(|(_, name)| *name != PUBLIC || catalog.has_schema(PUBLIC));
    let built_in = built_in.chain(of_timescaledb).map(|(oid, name)| (oid, name.to_owned()));
    let temporary = catalog.overlay.temporary.iter().filter_map(|name| Some((pending_ddl_of(name)?, name.clone())));
    built_in.chain(temporary).chain(own.map(|schema| (schema.oid, schema.name.clone()))).collect()
}

/// Relations that are the same in every cluster.
pub(super) fn built_in() -> &'static [RelationRow] {
    static BUILT_IN: LazyLock<Vec<RelationRow>> =
        LazyLock::new(|| definitions().iter().map(RelationRow::of_definition).collect());
    &BUILT_IN
}

/// Relations that depend on the statement's catalog.
pub(super) fn of_statement(catalog: &StatementCatalog) -> Vec<RelationRow> {
    let schemas = schemas(catalog);
    let schema_of = |name: &str| schemas.iter().find(|(_, known)| known == name).map_or(0, |(oid, _)| *oid);
    let mut relations = Vec::new();
    let tables = catalog.tables();
    let referenced: Vec<_> = tables.iter().flat_map(|table| references(table)).collect();
    let objects = catalog.objects();
    let materialized: Vec<_> = objects.iter().filter_map(|object| object.materialized()).collect();
    let shows_options = catalog.settings().is_on("meridian.show_table_options");
    for table in tables {
        let schema = (schema_of(&table.namespace), table.namespace.as_str());
        let mut row = RelationRow::of_table(&table, schema).owned(catalog);
        if let Some(view) = materialized.iter().find(|view| view.table == table.id) {
            row.kind = RelationKind::Materialized { is_populated: view.is_populated };
        }
        if shows_options {
            row.options = table_options::shown(&table);
        }
        for default in row.columns.iter_mut().filter_map(|column| column.default.as_mut()) {
            *default = catalog.with_short_type_names(&with_short_relation_names(default, catalog));
        }
        row.rows = estimate_of(catalog, &table);
        row.has_row_security = table.row_security.is_enabled;
        row.forces_row_security = table.row_security.is_forced;
        row.has_triggers =
            catalog.has_triggers(table.id) || referenced.contains(&table.id) || references(&table).next().is_some();
        let indexes = table.constraints.iter().filter(|constraint| is_index(constraint));
        for index in indexes {
            let index = RelationRow::of_index(catalog, &table, index, schema);
            relations.push(RelationRow { owner: row.owner, owner_name: row.owner_name.clone(), ..index });
        }
        relations.push(row);
    }
    relations.extend(objects.iter().filter_map(|object| {
        let schema = (schema_of(&object.namespace), object.namespace.as_str());
        let aggregate = catalog.aggregate_of(object).filter(|_| shows_options);
        let row = RelationRow::of_object(object, schema)?.owned(catalog);
        let of_view = object.view_options().map(|options| options.reloptions.clone());
        Some(RelationRow { options: aggregate.map(|aggregate| aggregate.options()).or(of_view), ..row })
    }));
    let views = (INFORMATION_VIEW_OID..).zip(INFORMATION_VIEWS).map(|(oid, view)| (oid, TIMESCALEDB_INFORMATION, view));
    let of_timescaledb = (CATALOG_VIEW_OID..).zip(CATALOG_VIEWS).map(|(oid, view)| (oid, TIMESCALEDB_CATALOG, view));
    let views = views.chain(has_catalog_views(catalog).then_some(of_timescaledb).into_iter().flatten());
    for (oid, namespace, view) in views.chain(CLUSTER_VIEWS.map(|view| (view.oid, view.schema, view.name))) {
        let Some(provider) = catalog.find(Some(namespace), view) else { continue };
        let columns = numbered(provider.schema().fields().iter().map(|field| ColumnRow::of_field(field)));
        let schema = (schema_of(namespace), namespace);
        relations.push(RelationRow::new(oid, schema, view, RelationKind::View, columns));
    }
    relations
}

/// The estimated rows of a table; `None` before it is first analyzed.
pub(super) fn estimate_of(catalog: &StatementCatalog, table: &Table) -> Option<i64> {
    catalog.statistics_collector.statistics.of(table).map(|known| known.rows.round() as i64)
}

/// The OID by which clients know a view. A materialized view has the OID of its table.
pub(super) fn relation_of(view: &SchemaObject) -> u32 {
    view.materialized().map_or(view.oid, |storage| storage.table.0)
}

/// The tables that a table's foreign keys point to.
fn references(table: &Table) -> impl Iterator<Item = TableId> {
    table.constraints.iter().filter_map(Constraint::foreign).map(|foreign| foreign.table)
}

/// Whether a constraint is, or has, an index, which PostgreSQL lists as a relation.
pub(super) fn is_index(constraint: &Constraint) -> bool {
    matches!(constraint.kind, ConstraintKind::Key(_) | ConstraintKind::Index(_))
}

impl RelationRow {
    fn of_table(table: &Arc<Table>, schema: (u32, &str)) -> Self {
        let columns = table.schema.columns.iter().map(|column| ColumnRow::of_column(table, column));
        let is_check = |constraint: &&Constraint| matches!(constraint.kind, ConstraintKind::Check(_));
        Self {
            has_indexes: table.constraints.iter().any(is_index),
            checks: table.constraints.iter().filter(is_check).count(),
            ..Self::new(table.id.0, schema, &table.name, RelationKind::Table, numbered(columns))
        }
    }

    /// The row with its defaults in PostgreSQL's spelling. That takes time, and few readers need it.
    pub(super) fn respelled(mut self, catalog: &StatementCatalog) -> Self {
        let has_defaults = self.is_table() && self.columns.iter().any(|column| column.default.is_some());
        let Some(table) = has_defaults.then(|| catalog.table(TableId(self.oid))).flatten() else { return self };
        let spelling = ExpressionDeparser::of_table(catalog, &table, false);
        for (row, column) in self.columns.iter_mut().zip(&table.schema.columns) {
            if let Some(shown) = row.default.as_deref().and_then(|text| spelling.assigned(text, column)) {
                row.default = Some(shown);
            }
        }
        self
    }

    /// The row with the owner and the privileges that the catalog has.
    fn owned(mut self, catalog: &StatementCatalog) -> Self {
        let access = catalog.view.access(self.oid);
        for column in self.columns.iter_mut().filter(|column| column.id != WHOLE_OBJECT) {
            column.access = granted_items(&catalog.view, &access, column.id);
        }

        let class = if self.kind == RelationKind::Sequence { ObjectClass::Sequence } else { ObjectClass::Relation };
        let owner = access.owner;
        Self {
            owner,
            owner_name: role_name(&catalog.view, owner).unwrap_or_default(),
            access: access_list(&catalog.view, self.oid, class),
            ..self
        }
    }

    fn of_index(catalog: &StatementCatalog, table: &Table, index: &Constraint, schema: (u32, &str)) -> Self {
        let columns = attributes(catalog, table, index).into_iter().map(|column| ColumnRow {
            default: None,
            not_null: false,
            ..ColumnRow::of_value(&column, None)
        });
        let row = Self::new(index.oid, schema, &index.name, RelationKind::Index, numbered(columns));
        Self { index_method: method_of(index), ..row }
    }

    /// `None` for an object that is no relation.
    fn of_object(object: &SchemaObject, schema: (u32, &str)) -> Option<Self> {
        let (kind, columns) = match &object.kind {
            ObjectKind::View(view) if view.materialized.is_none() => {
                (RelationKind::View, numbered(ColumnRow::of_view(view)))
            }
            ObjectKind::Sequence(_) => {
                let state = [("last_value", SqlType::Int8), ("log_cnt", SqlType::Int8), ("is_called", SqlType::Bool)];
                let columns = state
                    .iter()
                    .map(|(name, sql_type)| ColumnRow { not_null: true, ..ColumnRow::of_type(name, sql_type.oid()) });
                (RelationKind::Sequence, numbered(columns))
            }
            ObjectKind::Composite(attributes) => (
                RelationKind::Composite,
                numbered(attributes.iter().map(|attribute| ColumnRow::of_value(attribute, None))),
            ),
            _ => return None,
        };
        Some(Self::new(object.oid, schema, &object.name, kind, columns))
    }

    fn of_definition(definition: &SystemRelation) -> Self {
        let column = |column: &super::definitions::ColumnDefinition| ColumnRow {
            number: 0,
            name: column.name.to_owned(),
            type_oid: column.column_type.oid(),
            typmod: -1,
            domain: None,
            collation: None,
            // PostgreSQL marks no column of a view as NOT NULL.
            not_null: column.not_null && !definition.is_view,
            default: None,
            ..ColumnRow::default()
        };
        let schema = (schema_oid(definition.schema).unwrap_or_default(), definition.schema);
        let kind = if definition.is_view { RelationKind::View } else { RelationKind::Table };
        Self::new(definition.oid, schema, definition.name, kind, numbered(definition.columns.iter().map(column)))
    }
}

/// An expression without the schemas of the relations that the search path finds.
fn with_short_relation_names(text: &str, catalog: &StatementCatalog) -> String {
    let shorten = |name: &QualifiedName| {
        let schema = name.schema.as_deref().filter(|schema| catalog.searches(schema))?;
        let bare = QualifiedName { schema: None, name: name.name.clone() };
        (catalog.namespace_of(&bare) == Some(schema)).then(|| quote_identifier(&name.name))
    };
    map_relation_literals(text, &shorten).unwrap_or_else(|_| text.to_owned())
}

/// The DEFAULT of a serial column in PostgreSQL's form, by which clients know it.
fn shown_default(text: &str) -> String {
    match text.strip_prefix("nextval('").and_then(|rest| rest.strip_suffix("')").or(rest.strip_suffix("'::REGCLASS)")))
    {
        Some(name) if !name.replace("''", "").contains('\'') => format!("nextval('{name}'::regclass)"),
        _ => text.to_owned(),
    }
}

fn numbered(columns: impl Iterator<Item = ColumnRow>) -> Vec<ColumnRow> {
    (1..).zip(columns).map(|(number, column)| ColumnRow { number, ..column }).collect()
}

impl ColumnRow {
    fn of_column(table: &Table, column: &Column) -> Self {
        Self { id: column.id, ..Self::of_value(column, table.generated(column.id).cloned()) }
    }

    pub(super) fn of_value(column: &Column, generated: Option<GeneratedKind>) -> Self {
        // An identity column has its sequence instead of a DEFAULT.
        let default = match &generated {
            Some(GeneratedKind::Identity { .. }) => None,
            Some(GeneratedKind::Stored(text)) => Some(format!("({text})")),
            // PostgreSQL keeps a bare NULL only where it overrides a domain's default or needs a conversion.
            None if column.default.as_deref() == Some("NULL")
                && column.domain_oid().is_none()
                && base_type(column).1 < 0 =>
            {
                None
            }
            None => column.default.as_deref().map(shown_default),
        };
        Self {
            number: 0,
            name: column.name.clone(),
            type_oid: base_type(column).0,
            typmod: base_type(column).1,
            domain: column.domain_oid(),
            collation: column.collation.clone(),
            not_null: column.not_null,
            default,
            generated,
            ..Self::default()
        }
    }

    pub(super) fn of_view(view: &View) -> impl Iterator<Item = Self> {
        let column = |((name, sql_type), number): ((&String, &SqlType), u16)| Self {
            id: ColumnId(number),
            typmod: sql_type.typmod(),
            collation: view.collations.get(usize::from(number) - 1).cloned().flatten(),
            ..Self::of_type(name, sql_type.oid())
        };
        view.columns.iter().zip(&view.types).zip(1..).map(column)
    }

    fn of_field(field: &Field) -> Self {
        let sql_type = SqlType::of_field(field).unwrap_or(SqlType::Text);
        Self { typmod: sql_type.typmod(), ..Self::of_type(field.name(), sql_type.oid()) }
    }

    pub(super) fn of_type(name: &str, type_oid: u32) -> Self {
        Self { name: name.to_owned(), type_oid, typmod: -1, ..Self::default() }
    }
}
