//! The one table of casts, and the common type of a list of values
//! (<https://www.postgresql.org/docs/15/typeconv-union-case.html>).

use meridian_planner_base::catalog_types::CatalogType;
use meridian_proto::packed::PackedType;

use crate::derivation::DerivedCollation;
use crate::types::{BIT, BoundField, CITEXT, ExprType, OID, TypeCategory};

/// Where a cast is allowed. Each context also allows the casts of those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum CastContext {
    Implicit,
    Assignment,
    Explicit,
}

/// The first context in which PostgreSQL converts one type to another.
#[must_use]
pub fn context_of(from: &ExprType, to: &ExprType) -> Option<CastContext> {
    use CastContext::{Assignment, Explicit, Implicit};
    use ExprType::{
        Bool, Catalog, Date, Int2, Int4, Int8, Interval, Jsonb, Text, Time, Timestamp, Timestamptz, Unknown,
    };
    if from == to || *from == Unknown {
        return Some(Implicit);
    }
    if let (Some(from), Some(to)) = (rank(from), rank(to))
        && from.0 == to.0
    {
        return Some(if from.1 < to.1 { Implicit } else { Assignment });
    }
    Some(match (from, to) {
        (ExprType::Foreign(_), _) | (_, Unknown | ExprType::Foreign(_)) => return None,
        (_, ExprType::Array(element)) if from.element().is_some() => {
            return context_of(from.innermost(), element.innermost());
        }
        (ExprType::Record(from), ExprType::Record(to))
            if from.composite.as_ref().zip(to.composite.as_ref()).is_some_and(|(from, to)| from.oid != to.oid) =>
        {
            return None;
        }
        (ExprType::Record(from), ExprType::Record(to)) => return of_fields(&from.fields, &to.fields),
        (from, to) if from.is_string() && to.is_string() => {
            if *from == crate::types::NAME && *to != Text {
                Assignment
            } else {
                Implicit
            }
        }
        (Catalog(CatalogType::Char | CatalogType::NodeTree), Text) | (Time, Interval) => Implicit,
        (ExprType::Summary(_), ExprType::Bytea) => Implicit,
        (Text | ExprType::Varchar, Catalog(CatalogType::Regclass)) => Implicit,
        (Text | ExprType::Varchar | ExprType::Char, Catalog(CatalogType::Char)) => Assignment,
        (Int2 | Int4 | Int8, to) if to.is_oid() => Implicit,
        (from, to) if from.is_oid() && to.is_oid() && (*from == OID || *to == OID) => Implicit,
        (Catalog(CatalogType::Regproc), Catalog(CatalogType::Regprocedure))
        | (Catalog(CatalogType::Regprocedure), Catalog(CatalogType::Regproc)) => Implicit,
        (from, Int4 | Int8) if from.is_oid() => Assignment,
        (Timestamp | Timestamptz | Interval, Time) => Assignment,
        (Time, ExprType::Packed(PackedType::Timetz))
        | (ExprType::Packed(PackedType::Cidr), ExprType::Packed(PackedType::Inet)) => Implicit,
        (Timestamptz, ExprType::Packed(PackedType::Timetz)) | (ExprType::Packed(PackedType::Timetz), Time) => {
            Assignment
        }
        (ExprType::Packed(PackedType::Inet), ExprType::Packed(PackedType::Cidr))
        | (ExprType::Json, Jsonb)
        | (Jsonb, ExprType::Json) => Assignment,
        (ExprType::Packed(range), ExprType::Packed(multirange)) if multirange.range() == Some(*range) => Explicit,
        (from, to) if from.is_bits() && to.is_bits() => Implicit,
        (Int4 | Int8, bit) | (bit, Int4 | Int8) if *bit == BIT => Explicit,
        (Int4, Bool) | (Bool, Int4) | (Jsonb, Bool) => Explicit,
        (Jsonb, to) if is_number(to) => Explicit,
        (Date, Time) => return None,
        (from, Text | ExprType::Varchar) if *from == CITEXT => Implicit,
        (_, to) if is_textual(to) => Assignment,
        (from, _) if is_textual(from) => Explicit,
        _ => return None,
    })
}

/// The first context of a cast that only we allow, because released versions did. Such an implicit cast is used only
/// where PostgreSQL's rules find no meaning.
#[must_use]
pub fn extension_of(from: &ExprType, to: &ExprType) -> Option<CastContext> {
    use ExprType::{Bool, Bytea, Catalog, Date, Int4, Int8, Interval, Time, Timestamp, Timestamptz, Uuid};
    let is_unsigned = |value_type: &ExprType| {
        value_type.is_oid() || matches!(value_type, Catalog(CatalogType::Xid | CatalogType::Cid))
    };
    Some(match (from, to) {
        // These are held as text, and clients get their parameters described as text.
        (ExprType::Enum(_) | Catalog(CatalogType::Void), ExprType::Text) => CastContext::Implicit,
        (ExprType::Text | ExprType::Varchar, ExprType::Enum(_)) => CastContext::Assignment,
        // Released versions stored summaries as bytea, and clients still get them so.
        (Bytea, ExprType::Summary(_)) => CastContext::Implicit,
        // Results have the rows of tables as text.
        (ExprType::Text, ExprType::Record(row)) if row.name.is_some() && row.composite.is_none() => {
            CastContext::Implicit
        }
        // The functions that return json now returned jsonb.
        (ExprType::Json, ExprType::Jsonb) => CastContext::Implicit,
        (ExprType::Json, to) if *to == Bool || is_number(to) => CastContext::Explicit,
        (from, Int8) if is_unsigned(from) => CastContext::Implicit,
        // An array parameter whose elements are held as text arrives as `text[]`.
        (ExprType::Array(from), ExprType::Array(to))
            if **from == ExprType::Text && (**to == ExprType::Jsonb || to.is_oid()) =>
        {
            CastContext::Assignment
        }
        (ExprType::Array(from), ExprType::Array(to)) => return extension_of(from, to),
        (from, to) if is_unsigned(from) && (is_unsigned(to) || is_number(to)) => CastContext::Assignment,
        (from, to) if is_number(from) && is_unsigned(to) => CastContext::Explicit,
        (Bool, number) | (number, Bool) if is_number(number) && *number != ExprType::Numeric => CastContext::Explicit,
        (Timestamp | Timestamptz | Date | Time, Int8) | (Date, Int4) => CastContext::Explicit,
        (Timestamp | Timestamptz, ExprType::Float8) | (Int4 | Int8, Timestamp | Timestamptz | Date) => {
            CastContext::Explicit
        }
        (Uuid, Bytea) | (Bytea, Uuid) | (Int4, Interval) => CastContext::Explicit,
        (Timestamp | Timestamptz, Int4) | (ExprType::Float8, Timestamp | Timestamptz) => CastContext::Explicit,
        (from, Bytea) if from.is_integer() => CastContext::Explicit,
        (from, ExprType::Jsonb) if *from == Bool || is_number(from) => CastContext::Explicit,
        (from, ExprType::Array(to)) if from == to.as_ref() && !from.is_string() && !from.is_bits() => {
            CastContext::Explicit
        }
        (ExprType::Array(_), Catalog(vector)) if vector.is_vector() => CastContext::Explicit,
        _ => return None,
    })
}

#[must_use]
pub fn is_implicit(from: &ExprType, to: &ExprType) -> bool {
    context_of(from, to) == Some(CastContext::Implicit)
}

/// Whether PostgreSQL or an extension of ours has the cast in this context.
#[must_use]
pub fn is_allowed(from: &ExprType, to: &ExprType, context: CastContext) -> bool {
    [context_of, extension_of].iter().any(|first| first(from, to).is_some_and(|first| first <= context))
}

/// Whether the result of a cast depends on the settings of a session.
#[must_use]
pub fn is_stable(from: &ExprType, to: &ExprType) -> bool {
    use ExprType::{Date, Interval, Time, Timestamp, Timestamptz};
    let has_styled_text = |value_type: &ExprType| {
        matches!(value_type, Timestamptz | Timestamp | Date | Interval | ExprType::Record(_))
            || value_type.has_times()
            || (value_type.is_oid() && *value_type != OID)
    };
    match (from.innermost(), to.innermost()) {
        (from, to) if from == to => false,
        (Timestamptz, Timestamp | Date | Time) | (Timestamp | Date, Timestamptz) => true,
        (Timestamptz | Time, ExprType::Packed(PackedType::Timetz)) => true,
        (from, to) => (is_textual(from) && has_styled_text(to)) || (is_textual(to) && has_styled_text(from)),
    }
}

/// The type to which values of these types are converted. Fails with the first two types that do not match.
pub fn common_type<'a>(types: impl IntoIterator<Item = &'a ExprType>) -> Result<ExprType, (ExprType, ExprType)> {
    let mut common = ExprType::Unknown;
    for next in types {
        common = common_of(&common, next).ok_or_else(|| (common.clone(), next.clone()))?;
    }
    Ok(if common == ExprType::Unknown { ExprType::Text } else { common })
}

fn common_of(first: &ExprType, next: &ExprType) -> Option<ExprType> {
    match (first, next) {
        (known, ExprType::Unknown) | (ExprType::Unknown, known) => Some(known.clone()),
        _ if first == next => Some(first.clone()),
        (ExprType::Array(first), ExprType::Array(next)) => common_of(first, next).map(ExprType::array),
        (ExprType::Record(_), ExprType::Record(_))
            if let Some(named) = [first, next].into_iter().find(|expr_type| expr_type.composite().is_some()) =>
        {
            [first, next]
                .iter()
                .all(|expr_type| is_implicit(expr_type, named))
                .then(|| named.without_lengths())
                .or_else(|| {
                    // Two records are compared by the common types of their fields, unless both have a named type.
                    let anonymous = |value_type: &ExprType| {
                        if let ExprType::Record(record) = value_type {
                            ExprType::record(record.fields.clone())
                        } else {
                            value_type.clone()
                        }
                    };
                    first.composite().xor(next.composite()).and_then(|_| common_of(&anonymous(first), &anonymous(next)))
                })
        }
        (ExprType::Record(first), ExprType::Record(next)) if first.fields.len() == next.fields.len() => {
            let of_pair = |(a, b): (&BoundField, &BoundField)| {
                let collation = DerivedCollation::combined([&a.collation, &b.collation]).ok()?;
                Some(BoundField::new(&a.name, common_of(&a.value_type, &b.value_type)?).with_collation(&collation))
            };
            first.fields.iter().zip(&next.fields).map(of_pair).collect::<Option<_>>().map(ExprType::record)
        }
        _ if first.category() == next.category() && (is_implicit(first, next) || is_implicit(next, first)) => {
            let moves_on = !is_implicit(next, first) && is_implicit(first, next);
            Some(if moves_on { next } else { first }.clone())
        }
        _ => {
            // Values that are held alike have met in released versions: "char" with text, or oid with numeric.
            let meets =
                |to: &&ExprType| [first, next].iter().all(|expr_type| is_allowed(expr_type, to, CastContext::Implicit));
            [ExprType::Text, ExprType::Int8, ExprType::Jsonb, ExprType::Bytea, ExprType::Text.array()]
                .iter()
                .find(meets)
                .cloned()
        }
    }
}

fn of_fields(from: &[BoundField], to: &[BoundField]) -> Option<CastContext> {
    let contexts = from.iter().zip(to).map(|(from, to)| context_of(&from.value_type, &to.value_type));
    let last = contexts.collect::<Option<Vec<_>>>()?.into_iter().max();
    (from.len() == to.len()).then_some(last.unwrap_or(CastContext::Implicit))
}

/// Whether every type has casts to and from this one, by way of its text form.
fn is_textual(value_type: &ExprType) -> bool {
    value_type.category() == TypeCategory::String
}

fn is_number(value_type: &ExprType) -> bool {
    rank(value_type).is_some_and(|(family, _)| family == Family::Numbers)
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Family {
    Numbers,
    Times,
}

/// A type is cast implicitly to the higher ranks of its family, and by assignment to the lower ones.
fn rank(value_type: &ExprType) -> Option<(Family, u8)> {
    Some(match value_type {
        ExprType::Int2 => (Family::Numbers, 0),
        ExprType::Int4 => (Family::Numbers, 1),
        ExprType::Int8 => (Family::Numbers, 2),
        ExprType::Numeric => (Family::Numbers, 3),
        ExprType::Float4 => (Family::Numbers, 4),
        ExprType::Float8 => (Family::Numbers, 5),
        ExprType::Date => (Family::Times, 0),
        ExprType::Timestamp => (Family::Times, 1),
        ExprType::Timestamptz => (Family::Times, 2),
        _ => return None,
    })
}
