//! COLLATE. All other expressions get their collation when they are built, in [`BoundExpr::new`].

use std::sync::Arc;

use meridian_planner_base::error::SqlError;
use meridian_planner_syntax::routines::qualified;
use meridian_planner_syntax::types::{collation_name, is_bytewise};
use meridian_proto::collation::Collation;
use meridian_proto::sqlstate::{DATATYPE_MISMATCH, UNDEFINED_FUNCTION};
use sqlparser::ast;

use super::Binder;
use super::errors::place_of_name;
use crate::Result;
use crate::tree::{BoundExpr, ExprKind};
use crate::types::CITEXT;

impl Binder<'_> {
    pub(super) fn collate(&mut self, value: &ast::Expr, written: &ast::ObjectName) -> Result<BoundExpr> {
        let value = self.expr(value)?;
        if *value.value_type.innermost() == CITEXT {
            return Err(SqlError::unsupported("COLLATE is not supported for type citext").at(place_of_name(written)));
        }
        if !value.value_type.is_collatable() {
            // Released versions take the collations of bytes after any value.
            if is_bytewise(written) {
                return self.ignore(true, "COLLATE of a value that is no string").map(|()| value);
            }
            let message = format!("collations are not supported by type {}", value.value_type);
            return Err(SqlError::new(DATATYPE_MISMATCH, message).at(place_of_name(written)));
        }

        let name = collation_name(written)?;
        if let Some(schema) = &name.schema
            && !self.is_stored()
        {
            self.catalog.check_relation_name(&qualified(schema, &name.name))?;
        }
        let collation = self.catalog.collation(&name).map_err(|error| error.at(place_of_name(written)))?;
        Ok(collated(value, collation))
    }

    /// The key of `USING ~<~`, which is a string with the collation C.
    pub(super) fn in_byte_order(&self, value: BoundExpr) -> Result<BoundExpr> {
        if !value.value_type.is_string() {
            let message = format!("operator does not exist: {0} ~<~ {0}", value.value_type);
            return Err(SqlError::new(UNDEFINED_FUNCTION, message).at(value.place));
        }
        let name = collation_name(&ast::ObjectName::from(ast::Ident::with_quote('"', "C")))?;
        Ok(collated(value, self.catalog.collation(&name)?))
    }

    /// Whether two sort keys differ at most by a COLLATE that changes no order.
    pub(super) fn sort_alike(&self, one: &BoundExpr, other: &BoundExpr) -> bool {
        let sorts_by_bytes = |value: &BoundExpr| {
            let collation = value.collation.named().cloned().or_else(|| self.catalog.default_collation());
            collation.is_none_or(|collation| collation.order().is_none())
        };
        one.without_byte_collation() == other.without_byte_collation() && sorts_by_bytes(one) && sorts_by_bytes(other)
    }
}

pub(super) fn collated(value: BoundExpr, collation: Arc<Collation>) -> BoundExpr {
    let (value_type, typmod, place) = (value.value_type.clone(), value.typmod, value.place);
    BoundExpr { typmod, place, ..BoundExpr::new(ExprKind::Collate(Box::new(value), collation), value_type) }
}
