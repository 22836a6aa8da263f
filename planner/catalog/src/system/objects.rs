//! Looks up objects by name and OID, for types such as `regclass`.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::OnceLock;

use meridian_planner_base::catalog_types::CatalogType;
use meridian_planner_base::error::SqlError;
use meridian_planner_binder::types::DomainTypes;
use meridian_planner_logical::functions::identifiers::ObjectLookup;
use meridian_planner_logical::relations::RelationProvider;
use meridian_planner_syntax::name::QualifiedName;
use meridian_proto::RoleId;
use meridian_proto::modifier::ARRAY_OID_BIT;
use meridian_proto::sqlstate::{AMBIGUOUS_FUNCTION, INVALID_SCHEMA_NAME, UNDEFINED_FUNCTION};
use meridian_proto::types::RecordType;

use super::definitions::PG_CATALOG;
use super::fixed::{FunctionRow, functions};
use super::relations::{RelationRow, SCHEMAS, built_in, schemas};
use super::types::{type_by_name, type_name};
use super::{cached, collations, enums, user_routines};
use crate::actor::{role_id, role_name};
use crate::relation::{TableOrChunk, qualified_chunk_name};
use crate::statement_catalog::StatementCatalog;

/// All objects of a statement. They are collected only once, since lookups happen for every row.
#[derive(Debug)]
pub(crate) struct StatementObjects {
    pub catalog: StatementCatalog,
    /// Relations that are not built in.
    relations: OnceLock<Arc<[RelationRow]>>,
    /// For each name that may hide a relation, the first schema of the search path that has it.
    hiding: OnceLock<HashMap<String, String>>,
    /// The same objects by the session's search path, if `catalog` is that of a view.
    in_session: OnceLock<Option<Arc<Self>>>,
}

impl StatementObjects {
    pub(crate) fn new(catalog: StatementCatalog) -> Self {
        Self { catalog, relations: OnceLock::new(), hiding: OnceLock::new(), in_session: OnceLock::new() }
    }

    fn objects_in_session(&self) -> Option<&Arc<Self>> {
        self.in_session.get_or_init(|| self.catalog.with_session_path().map(Self::new).map(Arc::new)).as_ref()
    }

    pub(super) fn relations(&self) -> &[RelationRow] {
        self.relations.get_or_init(|| cached::relations(&self.catalog))
    }

    pub(super) fn relation(&self, oid: u32) -> Option<&RelationRow> {
        let own = self.relations();
        let place = own.binary_search_by_key(&oid, |relation| relation.oid);
        match place {
            Ok(place) => own.get(place),
            Err(_) => built_in().iter().find(|relation| relation.oid == oid),
        }
    }

    /// Whether the relation can be named without its schema.
    pub(super) fn is_visible(&self, relation: &RelationRow) -> bool {
        if relation.schema == PG_CATALOG {
            return true;
        }

        // An earlier schema of the path may have the same name.
        let hiding = self.hiding.get_or_init(|| self.find_hiding());
        self.catalog.searches(&relation.schema)
            && hiding.get(&relation.name).is_none_or(|first| *first == relation.schema)
    }

    fn find_hiding(&self) -> HashMap<String, String> {
        let bare = QualifiedName { schema: None, name: String::new() };
        let path: Vec<&str> = self.catalog.namespaces(&bare).collect();

        // The relations of the last schema hide none.
        let mut hiding = HashMap::new();
        for schema in &path[..path.len().saturating_sub(1)] {
            for relation in self.relations().iter().filter(|relation| relation.schema == *schema) {
                hiding.entry(relation.name.clone()).or_insert_with(|| relation.schema.clone());
            }
        }
        hiding
    }

    fn relation_oid(&self, text: &str) -> Result<u32, SqlError> {
        let name = QualifiedName::parse_in(&self.catalog.database, text)?;
        let is_in = |relation: &RelationRow| match &name.schema {
            Some(schema) => relation.schema == *schema,
            None => {
                relation.schema == PG_CATALOG
                    || self
                        .catalog
                        .namespace_of(&name)
                        .map_or_else(|| self.is_visible(relation), |first| first == relation.schema)
            }
        };
        let is_named = |relation: &&RelationRow| relation.name == name.name && is_in(relation);
        if let Some(relation) = built_in().iter().chain(self.relations()).find(is_named) {
            return Ok(relation.oid);
        }
        Ok(match self.catalog.relation(text)? {
            TableOrChunk::Table(table) => table.id.0,
            TableOrChunk::Chunk(_, chunk) => chunk.oid,
        })
    }

    /// The relation's name, with its schema unless the name alone finds it.
    pub(super) fn relation_name(&self, oid: u32) -> Option<String> {
        let Some(relation) = self.relation(oid) else {
            let Ok(TableOrChunk::Chunk(table, chunk)) = self.catalog.relation(&oid.to_string()) else { return None };
            return table.hypertable().map(|hypertable| qualified_chunk_name(hypertable, chunk.id));
        };
        let name = quoted(&relation.name);
        Some(if self.is_visible(relation) { name } else { format!("{}.{name}", quoted(&relation.schema)) })
    }

    /// The rows of a table or view have its OID as their type.
    fn row_type_oid(&self, name: &str) -> Option<u32> {
        let (name, bit) =
            name.strip_suffix("[]").map_or((name, 0), |element| (element.trim_end_matches("[]"), ARRAY_OID_BIT));
        Some(self.relation_oid(name).ok()? | bit).filter(|oid| self.row_type_name(*oid).is_some())
    }

    pub(super) fn row_type_name(&self, oid: u32) -> Option<String> {
        let relation =
            self.relation(oid & !ARRAY_OID_BIT).filter(|relation| relation.has_rows() || relation.is_materialized())?;
        Some(self.relation_name(relation.oid)? + if oid == relation.oid { "" } else { "[]" })
    }

    fn name_on_path(&self, catalog_type: CatalogType, oid: u32) -> Option<String> {
        match catalog_type {
            CatalogType::Regclass => self.relation_name(oid),
            CatalogType::Regtype => {
                enums::name_of(&self.catalog, oid).or_else(|| type_name(oid, None)).or_else(|| self.row_type_name(oid))
            }
            CatalogType::Regproc | CatalogType::Regprocedure => function_by_oid(oid)
                .map(shown_function)
                .or_else(|| user_routines::routine_name(&self.catalog, oid, catalog_type == CatalogType::Regprocedure)),
            CatalogType::Regnamespace => {
                schemas(&self.catalog).into_iter().find(|(known, _)| *known == oid).map(|(_, name)| quoted(&name))
            }
            CatalogType::Regcollation => {
                collations::by_oid(&self.catalog, oid).map(|own| collations::shown(&self.catalog, &own))
            }
            CatalogType::Regrole => role_name(&self.catalog.view, RoleId(oid)).map(|name| quoted(&name)),
            _ => None,
        }
    }
}

impl ObjectLookup for StatementObjects {
    fn domains(&self) -> DomainTypes {
        self.catalog.domains()
    }

    fn composite(&self, oid: u32) -> Option<Arc<RecordType>> {
        self.catalog.composite(oid)
    }

    fn composite_named(&self, name: &QualifiedName) -> Option<Arc<RecordType>> {
        self.catalog.composite(self.catalog.object(name)?.oid)
    }

    fn finds_citext(&self, name: &QualifiedName) -> bool {
        self.catalog.finds_citext(name)
    }

    fn check_relation_name(&self, text: &str) -> Result<(), SqlError> {
        self.catalog.check_relation_name(text)
    }

    fn find(&self, catalog_type: CatalogType, name: &str) -> Result<u32, SqlError> {
        let name = name.trim();
        if name == "-" {
            return Ok(0);
        }
        if let Ok(oid) = name.parse() {
            return Ok(oid);
        }
        match catalog_type {
            CatalogType::Regclass => self.relation_oid(name),
            CatalogType::Regtype => type_by_name(name)
                .or_else(|error| enums::oid_of(&self.catalog, name).or_else(|| self.row_type_oid(name)).ok_or(error)),
            CatalogType::Regproc | CatalogType::Regprocedure => {
                function_oid(name).or_else(|error| match error.sqlstate.as_str() {
                    AMBIGUOUS_FUNCTION => Err(error),
                    _ => self.catalog.routine_of_text(name).map(|callee| callee.oid),
                })
            }
            CatalogType::Regnamespace => {
                let missing = || SqlError::new(INVALID_SCHEMA_NAME, format!("schema \"{name}\" does not exist"));
                let name = QualifiedName::parse(name)?.name;
                let all = schemas(&self.catalog);
                all.into_iter().find(|(_, known)| *known == name).map(|(oid, _)| oid).ok_or_else(missing)
            }
            CatalogType::Regrole => role_id(&self.catalog.view, &QualifiedName::parse(name)?.name).map(|role| role.0),
            CatalogType::Regcollation => {
                let collation = self.catalog.find_collation(&QualifiedName::parse(name)?)?;
                Ok(collations::collation_oid(Some(&collation), 0, &self.catalog.objects()))
            }
            other => Err(SqlError::unsupported(format!("names of type {} are not supported", other.name()))),
        }
    }

    /// Within a view a name may be read again by either search path, so it has its schema if one of them needs that.
    fn name(&self, catalog_type: CatalogType, oid: u32) -> Result<Option<String>, SqlError> {
        let in_session = self.objects_in_session().and_then(|objects| objects.name_on_path(catalog_type, oid));
        Ok(self.name_on_path(catalog_type, oid).into_iter().chain(in_session).max_by_key(String::len))
    }

    fn in_session(&self) -> Option<Arc<dyn ObjectLookup>> {
        let objects: Arc<Self> = Arc::clone(self.objects_in_session()?);
        Some(objects)
    }
}

/// Quotes a name where SQL requires it.
fn quoted(name: &str) -> String {
    meridian_hyperfunctions::quote_identifier(name)
}

/// The OID of the function with this name, or with this name and these types of arguments; fails if there are several.
fn function_oid(text: &str) -> Result<u32, SqlError> {
    let (name, list) = text.strip_suffix(')').and_then(|head| head.split_once('(')).unzip();
    let name = QualifiedName::parse(name.unwrap_or(text).trim_end())?.name;
    let types = |list: &str| -> Result<Vec<u32>, SqlError> {
        list.split(',').filter(|item| !item.trim().is_empty()).map(type_by_name).collect()
    };
    let types = list.map(types).transpose()?;
    let fits = |function: &&FunctionRow| types.as_ref().is_none_or(|types| *types == function.arguments);
    let mut named = functions().iter().filter(|function| function.name == name).filter(fits);
    match (named.next(), named.next()) {
        (Some(function), None) => Ok(function.oid),
        (Some(_), Some(_)) => {
            Err(SqlError::new(AMBIGUOUS_FUNCTION, format!("more than one function named \"{text}\"")))
        }
        _ => Err(SqlError::new(UNDEFINED_FUNCTION, format!("function \"{text}\" does not exist"))),
    }
}

pub(super) fn function_by_oid(oid: u32) -> Option<&'static FunctionRow> {
    functions().binary_search_by_key(&oid, |function| function.oid).ok().and_then(|index| functions().get(index))
}

/// The function's name, with its schema if several functions share the name.
fn shown_function(function: &FunctionRow) -> String {
    let is_alone = functions().iter().filter(|other| other.name == function.name).count() == 1;
    let schema = SCHEMAS.iter().find(|(oid, _)| *oid == function.schema).map_or(PG_CATALOG, |(_, name)| name);
    if is_alone { function.name.to_owned() } else { format!("{schema}.{}", quoted(function.name)) }
}
