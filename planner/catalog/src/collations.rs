//! The collations that a statement can name. Those of users share their names with types and relations. A column has a
//! copy of its collation, so a plan needs no lookup.

use std::sync::Arc;

use meridian_planner_base::error::SqlError;
use meridian_planner_syntax::name::QualifiedName;
use meridian_planner_syntax::types::BYTEWISE_COLLATIONS;
use meridian_proto::SqlType;
use meridian_proto::collation::{BuiltInCollation, Collation, LocaleError};
use meridian_proto::modifier::TypeModifier;
use meridian_proto::release::ClusterVersion;
use meridian_proto::schema::Column;
use meridian_proto::sqlstate::{DATATYPE_MISMATCH, INVALID_PARAMETER_VALUE, UNDEFINED_OBJECT};

use crate::statement_catalog::StatementCatalog;

impl StatementCatalog {
    pub fn find_collation(&self, name: &QualifiedName) -> Result<Arc<Collation>, SqlError> {
        let Some(collation) = built_in_collation(name).or_else(|| self.object(name)?.collation()) else {
            let path = name.schema.iter().chain([&name.name]).map(String::as_str).collect::<Vec<_>>().join(".");
            let message = format!("collation \"{path}\" for encoding \"UTF8\" does not exist");
            return Err(SqlError::new(UNDEFINED_OBJECT, message));
        };

        if !is_released(&collation) {
            self.view.cluster_version().require(ClusterVersion::THIRD, &format!("collation \"{}\"", name.name))?;
        }
        Ok(collation)
    }

    /// `None` if the database has no locale of its own.
    pub fn database_collation(&self) -> Option<Arc<Collation>> {
        self.view.database(self.view.current_database())?.collation.clone()
    }

    /// Gives a column the collation of its COLLATE clause, if it has one. The column's type must be resolved.
    pub fn resolve_collation(&self, column: &mut Column, written: Option<&QualifiedName>) -> Result<(), SqlError> {
        if let Some(name) = written {
            if column.sql_type.has_citext() {
                return Err(SqlError::unsupported("COLLATE is not supported for type citext"));
            }

            let collation = self.find_collation(name)?;
            let is_string =
                matches!(column.sql_type.innermost(), SqlType::Text | SqlType::Varchar(_) | SqlType::Char(_))
                    && column.modifier.and_then(TypeModifier::type_oid).is_none();
            if is_string {
                // The types `name` and domains have a collation of their own, which `"default"` overrides.
                column.collation = (column.modifier.is_some() || !collation.is_default()).then_some(collation);
            } else if !is_released(&collation) {
                let message = format!("collations are not supported by type {}", column.type_name());
                return Err(SqlError::new(DATATYPE_MISMATCH, message));
            }
        }

        column.collation = self.storable_collation(column.collation.take());
        Ok(())
    }

    /// A node of 0.3.0 knows no collation. Until the upgrade is finalized all sort by bytes, and are left out (R43).
    pub fn storable_collation(&self, collation: Option<Arc<Collation>>) -> Option<Arc<Collation>> {
        if self.view.cluster_version() < ClusterVersion::THIRD { None } else { collation }
    }
}

pub fn built_in_collation(name: &QualifiedName) -> Option<Arc<Collation>> {
    if name.schema.as_deref().is_some_and(|schema| schema != "pg_catalog") {
        return None;
    }
    BuiltInCollation::find(&name.name).map(|known| Arc::clone(&known.collation))
}

pub fn locale_error(error: &LocaleError) -> SqlError {
    match error {
        LocaleError::Unknown(_) => SqlError::new(INVALID_PARAMETER_VALUE, error.to_string()),
        LocaleError::Unsupported(_) => SqlError::unsupported(error.to_string()),
    }
}

/// Whether released versions accept the collation.
fn is_released(collation: &Collation) -> bool {
    collation.is_built_in() && BYTEWISE_COLLATIONS.contains(&collation.name.as_str())
}
