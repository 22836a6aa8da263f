//! The types that casts name.

use meridian_planner_base::catalog_types::CatalogType;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::missing::missing_type;
use meridian_planner_base::summary_types::SummaryType;
use meridian_planner_syntax::name::{QualifiedName, object_name};
use meridian_planner_syntax::types::{element_type, modifier, sql_type};
use sqlparser::ast::DataType;

use super::Binder;
use super::errors::place_of_name;
use crate::Result;
use crate::types::{BoundField, ExprType, Typmod};

impl Binder<'_> {
    pub(super) fn type_name(&self, name: &DataType) -> Result<BoundField> {
        if let Some(catalog_type) = CatalogType::of_cast(name) {
            return Ok(BoundField::new("", ExprType::of_catalog(catalog_type)));
        }
        if let Some(element) = element_type(name) {
            // The number of dimensions is no part of a type.
            let element = self.type_name(element)?;
            return Ok(BoundField { value_type: element.value_type.innermost().clone().array(), ..element });
        }
        if self.domain_named(name).is_some() {
            return Err(SqlError::unsupported(format!("domain {name} is not supported in the columns of functions")));
        }
        let built_in = sql_type(name).and_then(|sql_type| {
            let (expr_type, typmod) = ExprType::of_sql(&sql_type);
            Ok(BoundField {
                typmod: modifier(name)?.map(Typmod::Modifier).or(typmod),
                ..BoundField::new("", expr_type)
            })
        });
        let DataType::Custom(written, arguments) = name else { return built_in };
        let name = object_name(written)?;
        if let Some(base) = standard_domain(&name) {
            return Ok(BoundField::new("", base));
        }

        let is_built_in = arguments.is_empty() && name.schema.as_deref().is_none_or(|schema| schema == "pg_catalog");
        match name.name.as_str() {
            "bpchar" if is_built_in => Ok(BoundField::new("", ExprType::Char)),
            // The functions of JSON paths take their path as a text, and the catalogs hold privileges as texts.
            "jsonpath" | "aclitem" if is_built_in && self.catalog.user_type(&name).is_none() => {
                Ok(BoundField::new("", ExprType::Text))
            }
            "_aclitem" if is_built_in && self.catalog.user_type(&name).is_none() => {
                Ok(BoundField::new("", ExprType::Text.array()))
            }
            "unknown" if is_built_in => Ok(BoundField::new("", ExprType::Unknown)),
            "record" if is_built_in => Ok(BoundField::new("", ExprType::record(Vec::new()))),
            _ => built_in.or_else(|error| {
                self.catalog
                    .user_type(&name)
                    .or_else(|| SummaryType::find(name.schema.as_deref(), &name.name).map(ExprType::Summary))
                    .map(|expr_type| BoundField::new("", expr_type))
                    .ok_or_else(|| missing_type(&written.to_string()).unwrap_or(error).at(place_of_name(written)))
            }),
        }
    }

    /// Whether a cast names the pseudo-type `anyarray`.
    pub(super) fn names_any_array(&self, name: &DataType) -> bool {
        let DataType::Custom(written, arguments) = name else { return false };
        let Ok(name) = object_name(written) else { return false };
        name.name == "anyarray"
            && arguments.is_empty()
            && name.schema.as_deref().is_none_or(|schema| schema == "pg_catalog")
            && self.catalog.user_type(&name).is_none()
    }
}

/// The base type of a domain of `information_schema`. Tools cast to these in their copies of its views.
fn standard_domain(name: &QualifiedName) -> Option<ExprType> {
    if name.schema.as_deref() != Some("information_schema") {
        return None;
    }
    match name.name.as_str() {
        "sql_identifier" => Some(ExprType::of_catalog(CatalogType::Name)),
        "character_data" | "yes_or_no" => Some(ExprType::Varchar),
        "cardinal_number" => Some(ExprType::Int4),
        "time_stamp" => Some(ExprType::Timestamptz),
        _ => None,
    }
}
