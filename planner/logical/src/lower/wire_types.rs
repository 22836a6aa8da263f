//! The types of results as PostgreSQL's protocol describes them.

use meridian_planner_base::catalog_types::CatalogType;
use meridian_planner_base::wire_type::{RECORD_ARRAY_OID, RECORD_OID, WireLayout, WireType};
use meridian_planner_binder::types::ExprType;
use meridian_proto::SqlType;

const UNKNOWN_OID: u32 = 705;

/// `None` if the values that leave the plan have the right binary form already.
pub(super) fn wire_type(value_type: &ExprType) -> Option<WireType> {
    let differs = match value_type {
        ExprType::Array(element) => matches!(**element, ExprType::Catalog(_)) || is_anonymous(element),
        ExprType::Catalog(own) => own.is_written_out() || *own == CatalogType::Char,
        other => is_anonymous(other),
    };
    differs.then(|| described(value_type))
}

fn described(value_type: &ExprType) -> WireType {
    let array =
        |oid: u32, element: &ExprType| WireType { oid, layout: WireLayout::Array(Box::new(described(element))) };
    let layout = match value_type {
        ExprType::Array(element) if matches!(**element, ExprType::Array(_)) => return described(&ExprType::Text),
        ExprType::Array(element)
            if matches!(**element, ExprType::Catalog(_)) && value_type.catalog_type().is_none() =>
        {
            return described(&ExprType::Text.array());
        }
        ExprType::Array(element) if matches!(**element, ExprType::Record(_)) => {
            return array(
                if is_anonymous(element) { RECORD_ARRAY_OID } else { value_type.sql_type(None).oid() },
                element,
            );
        }
        ExprType::Array(element) if **element == ExprType::Char => return array(oid_of(value_type), &ExprType::Text),
        ExprType::Array(element) => return array(oid_of(value_type), element),
        ExprType::Record(record) if is_anonymous(value_type) => {
            WireLayout::Record(record.fields.iter().map(|field| described(&field.value_type)).collect())
        }
        // The rows of a relation have no type that a driver could look up.
        ExprType::Record(_) if value_type.composite().is_none() => return described(&ExprType::Text),
        ExprType::Catalog(own) => WireLayout::Catalog(*own),
        other => WireLayout::Sql(other.sql_type(None)),
    };
    WireType { oid: oid_of(value_type), layout }
}

fn is_anonymous(value_type: &ExprType) -> bool {
    matches!(value_type, ExprType::Record(record) if record.name.is_none() && record.composite.is_none())
}

pub(super) fn oid_of(value_type: &ExprType) -> u32 {
    match (value_type, value_type.catalog_type()) {
        (_, Some(catalog_type)) => catalog_type.oid(),
        (ExprType::Unknown, _) => UNKNOWN_OID,
        _ if let Some(oid) = value_type.enum_oid() => oid,
        _ if value_type.composite().is_some() => value_type.sql_type(None).oid(),
        (ExprType::Record(_), _) => RECORD_OID,
        (ExprType::Char, _) => SqlType::Char(1).oid(),
        (array, _) if matches!(array.innermost(), ExprType::Record(_)) => RECORD_ARRAY_OID,
        (array, _) if array.element().is_some() => array.innermost().clone().array().sql_type(None).oid(),
        (other, _) => other.sql_type(None).oid(),
    }
}
