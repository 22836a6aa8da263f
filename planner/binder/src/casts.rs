//! The one table of casts, and the common type of a list of values
//! (<https://www.postgresql.org/docs/15/typeconv-union-case.html>).

use meridian_planner_base::catalog_types::CatalogType;
use meridian_proto::packed::Packed;

use crate::types::{Field, OID, Type};

/// Where a cast is allowed. Each context also allows the casts of those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Context {
    Implicit,
    Assignment,
    Explicit,
}

/// The first context in which PostgreSQL converts one type to another.
#[must_use]
pub fn context_of(from: &Type, to: &Type) -> Option<Context> {
    use Context::{Assignment, Explicit, Implicit};
    use Type::{Bool, Catalog, Date, Int2, Int4, Int8, Interval, Jsonb, Text, Time, Timestamp, Timestamptz, Unknown};
    if from == to || *from == Unknown {
        return Some(Implicit);
    }
    if let (Some(from), Some(to)) = (rank(from), rank(to))
        && from.0 == to.0
    {
        return Some(if from.1 < to.1 { Implicit } else { Assignment });
    }
    Some(match (from, to) {
        (Type::Foreign(_), _) | (_, Unknown | Type::Foreign(_)) => return None,
        (_, Type::Array(element)) if from.element().is_some() => {
            return context_of(from.innermost(), element.innermost());
        }
        (Type::Record(from), Type::Record(to))
            if from.composite.as_ref().zip(to.composite.as_ref()).is_some_and(|(from, to)| from.oid != to.oid) =>
        {
            return None;
        }
        (Type::Record(from), Type::Record(to)) => return of_fields(&from.fields, &to.fields),
        (from, to) if from.is_string() && to.is_string() => {
            if *from == crate::types::NAME && *to != Text {
                Assignment
            } else {
                Implicit
            }
        }
        (Catalog(CatalogType::Char | CatalogType::NodeTree), Text) | (Time, Interval) => Implicit,
        (Type::Summary(_), Type::Bytea) => Implicit,
        (Text | Type::Varchar, Catalog(CatalogType::Regclass)) => Implicit,
        (Text | Type::Varchar | Type::Char, Catalog(CatalogType::Char)) => Assignment,
        (Int2 | Int4 | Int8, to) if to.is_oid() => Implicit,
        (from, to) if from.is_oid() && to.is_oid() && (*from == OID || *to == OID) => Implicit,
        (Catalog(CatalogType::Regproc), Catalog(CatalogType::Regprocedure))
        | (Catalog(CatalogType::Regprocedure), Catalog(CatalogType::Regproc)) => Implicit,
        (from, Int4 | Int8) if from.is_oid() => Assignment,
        (Timestamp | Timestamptz | Interval, Time) => Assignment,
        (Time, Type::Packed(Packed::Timetz)) | (Type::Packed(Packed::Cidr), Type::Packed(Packed::Inet)) => Implicit,
        (Timestamptz, Type::Packed(Packed::Timetz)) | (Type::Packed(Packed::Timetz), Time) => Assignment,
        (Type::Packed(Packed::Inet), Type::Packed(Packed::Cidr)) | (Type::Json, Jsonb) | (Jsonb, Type::Json) => {
            Assignment
        }
        (Type::Packed(range), Type::Packed(multirange)) if multirange.range() == Some(*range) => Explicit,
        (Int4, Bool) | (Bool, Int4) | (Jsonb, Bool) => Explicit,
        (Jsonb, to) if is_number(to) => Explicit,
        (Date, Time) => return None,
        (_, to) if to.is_string() => Assignment,
        (from, _) if from.is_string() => Explicit,
        _ => return None,
    })
}

/// The first context of a cast that only we allow, because released versions did. Such an implicit cast is used only
/// where PostgreSQL's rules find no meaning.
#[must_use]
pub fn extension_of(from: &Type, to: &Type) -> Option<Context> {
    use Type::{Bool, Bytea, Catalog, Date, Int4, Int8, Interval, Time, Timestamp, Timestamptz, Uuid};
    let is_unsigned = |of: &Type| of.is_oid() || matches!(of, Catalog(CatalogType::Xid | CatalogType::Cid));
    Some(match (from, to) {
        // These are held as text, and clients get their parameters described as text.
        (Type::Enum(_) | Catalog(CatalogType::Void), Type::Text) => Context::Implicit,
        (Type::Text | Type::Varchar, Type::Enum(_)) => Context::Assignment,
        // Released versions stored summaries as bytea, and clients still get them so.
        (Bytea, Type::Summary(_)) => Context::Implicit,
        // Results have the rows of tables as text.
        (Type::Text, Type::Record(row)) if row.name.is_some() && row.composite.is_none() => Context::Implicit,
        // The functions that return json now returned jsonb.
        (Type::Json, Type::Jsonb) => Context::Implicit,
        (Type::Json, to) if *to == Bool || is_number(to) => Context::Explicit,
        (from, Int8) if is_unsigned(from) => Context::Implicit,
        // An array parameter whose elements are held as text arrives as `text[]`.
        (Type::Array(from), Type::Array(to)) if **from == Type::Text && (**to == Type::Jsonb || to.is_oid()) => {
            Context::Assignment
        }
        (Type::Array(from), Type::Array(to)) => return extension_of(from, to),
        (from, to) if is_unsigned(from) && (is_unsigned(to) || is_number(to)) => Context::Assignment,
        (from, to) if is_number(from) && is_unsigned(to) => Context::Explicit,
        (Bool, number) | (number, Bool) if is_number(number) && *number != Type::Numeric => Context::Explicit,
        (Timestamp | Timestamptz | Date | Time, Int8) | (Date, Int4) => Context::Explicit,
        (Timestamp | Timestamptz, Type::Float8) | (Int4 | Int8, Timestamp | Timestamptz | Date) => Context::Explicit,
        (Uuid, Bytea) | (Bytea, Uuid) | (Int4, Interval) => Context::Explicit,
        (Timestamp | Timestamptz, Int4) | (Type::Float8, Timestamp | Timestamptz) => Context::Explicit,
        (from, Bytea) if from.is_integer() => Context::Explicit,
        (from, Type::Jsonb) if *from == Bool || is_number(from) => Context::Explicit,
        (from, Type::Array(to)) if from == to.as_ref() && !from.is_string() => Context::Explicit,
        (Type::Array(_), Catalog(vector)) if vector.is_vector() => Context::Explicit,
        _ => return None,
    })
}

#[must_use]
pub fn is_implicit(from: &Type, to: &Type) -> bool {
    context_of(from, to) == Some(Context::Implicit)
}

/// Whether PostgreSQL or an extension of ours has the cast in this context.
#[must_use]
pub fn is_allowed(from: &Type, to: &Type, context: Context) -> bool {
    [context_of, extension_of].iter().any(|first| first(from, to).is_some_and(|first| first <= context))
}

/// Whether the result of a cast depends on the settings of a session.
#[must_use]
pub fn is_stable(from: &Type, to: &Type) -> bool {
    use Type::{Date, Interval, Time, Timestamp, Timestamptz};
    let has_styled_text = |of: &Type| {
        matches!(of, Timestamptz | Timestamp | Date | Interval | Type::Record(_))
            || of.has_times()
            || (of.is_oid() && *of != OID)
    };
    match (from.innermost(), to.innermost()) {
        (from, to) if from == to => false,
        (Timestamptz, Timestamp | Date | Time) | (Timestamp | Date, Timestamptz) => true,
        (Timestamptz | Time, Type::Packed(Packed::Timetz)) => true,
        (from, to) => (from.is_string() && has_styled_text(to)) || (to.is_string() && has_styled_text(from)),
    }
}

/// The type to which values of these types are converted. Fails with the first two types that do not match.
pub fn common_type<'a>(types: impl IntoIterator<Item = &'a Type>) -> Result<Type, (Type, Type)> {
    let mut common = Type::Unknown;
    for next in types {
        common = common_of(&common, next).ok_or_else(|| (common.clone(), next.clone()))?;
    }
    Ok(if common == Type::Unknown { Type::Text } else { common })
}

fn common_of(first: &Type, next: &Type) -> Option<Type> {
    match (first, next) {
        (known, Type::Unknown) | (Type::Unknown, known) => Some(known.clone()),
        _ if first == next => Some(first.clone()),
        (Type::Array(first), Type::Array(next)) => common_of(first, next).map(Type::array),
        (Type::Record(_), Type::Record(_))
            if let Some(named) = [first, next].into_iter().find(|of| of.composite().is_some()) =>
        {
            [first, next].iter().all(|of| is_implicit(of, named)).then(|| named.without_lengths()).or_else(|| {
                // Two records are compared by the common types of their fields, unless both have a type of their own.
                let anonymous =
                    |of: &Type| if let Type::Record(of) = of { Type::record(of.fields.clone()) } else { of.clone() };
                first.composite().xor(next.composite()).and_then(|_| common_of(&anonymous(first), &anonymous(next)))
            })
        }
        (Type::Record(first), Type::Record(next)) if first.fields.len() == next.fields.len() => {
            let of_pair = |(a, b): (&Field, &Field)| Some(Field::new(&a.name, common_of(&a.of, &b.of)?));
            first.fields.iter().zip(&next.fields).map(of_pair).collect::<Option<_>>().map(Type::record)
        }
        _ if first.category() == next.category() && (is_implicit(first, next) || is_implicit(next, first)) => {
            let moves_on = !is_implicit(next, first) && is_implicit(first, next);
            Some(if moves_on { next } else { first }.clone())
        }
        _ => {
            // Values that are held alike have met in released versions: "char" with text, or oid with numeric.
            let meets = |to: &&Type| [first, next].iter().all(|of| is_allowed(of, to, Context::Implicit));
            [Type::Text, Type::Int8, Type::Jsonb, Type::Bytea, Type::Text.array()].iter().find(meets).cloned()
        }
    }
}

fn of_fields(from: &[Field], to: &[Field]) -> Option<Context> {
    let contexts = from.iter().zip(to).map(|(from, to)| context_of(&from.of, &to.of));
    let last = contexts.collect::<Option<Vec<_>>>()?.into_iter().max();
    (from.len() == to.len()).then_some(last.unwrap_or(Context::Implicit))
}

fn is_number(of: &Type) -> bool {
    rank(of).is_some_and(|(family, _)| family == Family::Numbers)
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Family {
    Numbers,
    Times,
}

/// A type is cast implicitly to the higher ranks of its family, and by assignment to the lower ones.
fn rank(of: &Type) -> Option<(Family, u8)> {
    Some(match of {
        Type::Int2 => (Family::Numbers, 0),
        Type::Int4 => (Family::Numbers, 1),
        Type::Int8 => (Family::Numbers, 2),
        Type::Numeric => (Family::Numbers, 3),
        Type::Float4 => (Family::Numbers, 4),
        Type::Float8 => (Family::Numbers, 5),
        Type::Date => (Family::Times, 0),
        Type::Timestamp => (Family::Times, 1),
        Type::Timestamptz => (Family::Times, 2),
        _ => return None,
    })
}
