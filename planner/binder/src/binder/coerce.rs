//! Converts expressions to the types that their contexts need.

use std::cmp::Ordering;

use datafusion::common::ScalarValue;
use meridian_planner_base::catalog_types::CatalogType;
use meridian_planner_base::error::SqlError;
use meridian_proto::sqlstate::{CANNOT_COERCE, DATATYPE_MISMATCH};

use super::{Binder, Parameter, Purpose};
use crate::Result;
use crate::casts::{Context, common_type, is_allowed};
use crate::tree::{Expr, Node, Query, Source};
use crate::types::{Category, Field, Type, Typmod};

impl Binder<'_> {
    /// Converts a value by a cast that is known to exist. A literal is read as the type, a parameter takes it.
    pub(super) fn convert(&mut self, value: Expr, to: &Type, typmod: Option<Typmod>, context: Context) -> Result<Expr> {
        let place = value.place;
        if *to == Type::Catalog(CatalogType::Regclass) {
            self.check_relation_name(&value)?;
        }
        let value = match value.node {
            _ if *to == Type::Unknown => return Ok(value),
            Node::Literal(text) => self.read_literal(text, to, typmod).map_err(|error| error.at(place))?,
            Node::Parameter(index) if value.of == Type::Unknown => self.type_parameter(index, to),
            Node::Row { fields, marker } if matches!(to, Type::Record(_)) && value.of != *to => {
                self.convert_row(fields, marker, to, context)?
            }
            node => Expr { node, ..value },
        };
        let keeps_typmod = typmod == value.typmod || (typmod.is_none() && context != Context::Explicit);
        if value.of == *to && (keeps_typmod || (typmod.is_none() && *to.innermost() == Type::Char)) {
            return Ok(Expr { place, ..value });
        }
        let typmod =
            typmod.or(value.typmod.filter(|_| (value.of.innermost(), to.innermost()) == (&Type::Char, &Type::Char)));
        Ok(Expr { node: Node::Cast(Box::new(value), context), of: to.clone(), typmod, place })
    }

    /// A literal that names a relation needs USAGE on its schema. A stored one was checked when it was written.
    pub(super) fn check_relation_name(&self, value: &Expr) -> Result<()> {
        match &value.node {
            Node::Literal(Some(name)) | Node::Constant(ScalarValue::Utf8(Some(name)))
                if value.place.is_some() && !self.is_stored() =>
            {
                self.catalog.check_relation_name(name).map_err(|error| error.at(value.place))
            }
            _ => Ok(()),
        }
    }

    pub(super) fn implicit(&mut self, value: Expr, to: &Type) -> Result<Expr> {
        self.convert(value, to, None, Context::Implicit)
    }

    fn type_parameter(&mut self, index: usize, to: &Type) -> Expr {
        let parameter = &mut self.parameters.all[index];
        if *parameter == Parameter::Open {
            *parameter = Parameter::Typed(to.clone());
        }
        let of = if let Parameter::Typed(of) = parameter { of.clone() } else { to.clone() };
        Expr::new(Node::Parameter(index), of)
    }

    fn convert_row(
        &mut self,
        fields: Vec<Expr>,
        marker: Option<Box<Expr>>,
        to: &Type,
        context: Context,
    ) -> Result<Expr> {
        let wanted = if let Type::Record(record) = to { record.fields.as_slice() } else { &[] };
        let converted = |(value, field): (Expr, &Field)| self.convert(value, &field.of, field.typmod, context);
        let fields = fields.into_iter().zip(wanted).map(converted).collect::<Result<_>>()?;
        Ok(Expr::new(Node::Row { fields, marker }, to.clone()))
    }

    pub(super) fn cast(&mut self, value: Expr, to: &Field) -> Result<Expr> {
        if !is_allowed(&value.of, &to.of, Context::Explicit) {
            return Err(no_cast(&value, &to.of));
        }
        self.convert(value, &to.of, to.typmod, Context::Explicit)
    }

    /// Makes a text of a value that is still unknown, also within a row.
    pub(super) fn known(&mut self, value: Expr) -> Result<Expr> {
        match (&value.of, &value.node) {
            (Type::Unknown, Node::Literal(None)) => Ok(Expr { of: Type::Text, ..value }),
            (Type::Unknown, _) => self.implicit(value, &Type::Text),
            (Type::Record(record), Node::Row { .. }) if has_unknown(&value.of) => {
                let to = Type::record(record.fields.iter().map(known_field).collect());
                self.implicit(value, &to)
            }
            _ => Ok(value),
        }
    }

    /// The argument of a construct such as WHERE or LIMIT.
    pub(super) fn argument_of(&mut self, value: Expr, wanted: &Type, construct: &str) -> Result<Expr> {
        if !is_allowed(&value.of, wanted, Context::Assignment) {
            let message = format!("argument of {construct} must be type {wanted}, not type {}", value.of);
            return Err(SqlError::new(DATATYPE_MISMATCH, message).at(value.place));
        }
        self.convert(value, wanted, None, Context::Assignment)
    }

    pub(super) fn boolean(&mut self, value: Expr, construct: &str) -> Result<Expr> {
        self.argument_of(value, &Type::Bool, construct)
    }

    /// Converts values to their common type, and returns that type.
    pub(super) fn unify(&mut self, values: &mut [&mut Expr], construct: &str) -> Result<Field> {
        let common = common_field(&values.iter().map(|value| &**value).collect::<Vec<_>>(), construct)?;
        for value in values {
            let taken = std::mem::replace(*value, Expr::new(Node::Literal(None), Type::Unknown));
            **value = self.implicit(taken, &common.of)?;
        }
        Ok(common)
    }

    /// Like [`Self::unify`]. In released versions strings may also meet values of another type, and are read as that.
    /// With `spells_numbers`, numbers become strings instead.
    pub(super) fn unify_with_texts(
        &mut self,
        values: &mut [&mut Expr],
        construct: &str,
        spells_numbers: bool,
    ) -> Result<Field> {
        let types = || values.iter().map(|value| &value.of);
        if common_type(types()).is_err()
            && let Ok(other) = common_type(types().filter(|of| !of.is_string()))
            && !matches!(other.category(), Category::Array | Category::Composite)
        {
            let is_spelled =
                matches!(other, Type::Jsonb | Type::Json) || (spells_numbers && other.category() == Category::Number);
            let to = if is_spelled { Type::Text } else { other };
            for value in values.iter_mut() {
                **value = self.convert(value.clone(), &to, None, Context::Explicit)?;
            }
        }
        self.unify(values, construct)
    }

    /// Gives the unknown columns of a query a type: that of `wanted` at their position, or else text.
    pub(super) fn settle(&mut self, query: &mut Query, wanted: &dyn Fn(usize) -> Option<Type>) -> Result<()> {
        for (position, target) in query.targets.iter_mut().enumerate().filter(|(_, target)| has_unknown(&target.of)) {
            let value = std::mem::replace(target, Expr::new(Node::Literal(None), Type::Unknown));
            *target = match wanted(position) {
                Some(to) => self.implicit(value, &to)?,
                None => self.known(value)?,
            };
        }
        Ok(())
    }

    /// Checks the assignments of a query's columns, and reads its literals as their columns' types.
    pub(super) fn assigned(&mut self, mut query: Query, purpose: Purpose<'_>) -> Result<Query> {
        for (position, column) in (0..query.names.len()).zip(purpose.columns) {
            // Released versions leave a NULL without a type where PostgreSQL makes it a text.
            let is_null =
                query.targets[position].of == Type::Text && is_always_null(&query.targets[position], &[&query]);
            let target = &mut query.targets[position];
            if !is_null && !is_allowed(&target.of, &column.of, Context::Assignment) {
                if let (Type::Record(_), Some(_)) = (&target.of, column.of.composite())
                    && target.of.composite().is_none()
                {
                    return Err(no_cast(target, &column.of));
                }
                let (name, wanted, given) = (&column.name, &column.of, &target.of);
                let message = format!("column \"{name}\" is of type {wanted} but expression is of type {given}");
                let hint = "You will need to rewrite or cast the expression.";
                return Err(SqlError::new(DATATYPE_MISMATCH, message).with_hint(hint).at(target.place));
            }
            if has_unknown(&target.of) && target.of != Type::Unknown && column.of.composite().is_some() {
                *target = self.convert(target.clone(), &column.of.without_lengths(), None, Context::Assignment)?;
            } else if target.of == Type::Unknown {
                // A length is checked when the row is built, which rejects what a cast would cut.
                let typmod = column.typmod.filter(|typmod| !matches!(typmod, Typmod::Length(_)));
                *target = self.convert(target.clone(), &column.of, typmod, Context::Assignment)?;
            }
        }
        self.settle(&mut query, &|_| None)?;
        Ok(query)
    }
}

/// The common type of values, with their typmod if all but the NULLs agree on one.
pub(super) fn common_field(values: &[&Expr], construct: &str) -> Result<Field> {
    let of = common_type(values.iter().map(|value| &value.of)).map_err(|(first, next)| {
        let place = values.iter().find(|value| value.of == next).and_then(|value| value.place);
        SqlError::new(DATATYPE_MISMATCH, format!("{construct} types {first} and {next} cannot be matched")).at(place)
    })?;
    let mut typmods =
        values.iter().filter(|value| !value.is_null()).map(|value| value.typmod.filter(|_| value.of == of));
    let typmod = match of {
        Type::Char => longest(values),
        _ => typmods.next().flatten().filter(|first| typmods.all(|other| other == Some(*first))),
    };
    Ok(Field { typmod, ..known_field(&Field::new("", of)) })
}

fn no_cast(value: &Expr, to: &Type) -> SqlError {
    let error = SqlError::new(CANNOT_COERCE, format!("cannot cast type {} to {to}", value.of)).at(value.place);
    match (&value.of, to) {
        (Type::Record(from), Type::Record(to)) if from.name.is_none() => {
            match from.fields.len().cmp(&to.fields.len()) {
                Ordering::Less => error.with_detail("Input has too few columns."),
                Ordering::Greater => error.with_detail("Input has too many columns."),
                Ordering::Equal => error,
            }
        }
        _ => error,
    }
}

fn has_unknown(of: &Type) -> bool {
    *of == Type::Unknown || matches!(of, Type::Record(record) if record.fields.iter().any(|of| has_unknown(&of.of)))
}

fn known_field(field: &Field) -> Field {
    let of = match &field.of {
        Type::Unknown => Type::Text,
        Type::Record(record) if has_unknown(&field.of) => Type::record(record.fields.iter().map(known_field).collect()),
        other => other.clone(),
    };
    Field { of, ..field.clone() }
}

/// Values of char(n) are held without their padding, so a choice among them needs a length to be padded to.
fn longest(values: &[&Expr]) -> Option<Typmod> {
    values.iter().map(|value| length_of(value)).collect::<Option<Vec<_>>>()?.into_iter().max().map(Typmod::Length)
}

/// A stored definition spells its literals with their types, so a typed constant counts as its literal does.
fn length_of(value: &Expr) -> Option<u32> {
    match (&value.node, value.typmod) {
        (Node::Literal(text), _) | (Node::Constant(ScalarValue::Utf8(text)), None) => {
            u32::try_from(text.as_ref().map_or(0, |text| text.chars().count())).ok()
        }
        (_, Some(Typmod::Length(length))) => Some(length),
        (Node::Cast(inner, _), None) if matches!(inner.node, Node::Literal(_)) => length_of(inner),
        _ => value.is_null().then_some(0),
    }
}

/// Whether an expression of the last of these nested queries is a bare NULL, also through its relations.
fn is_always_null(value: &Expr, queries: &[&Query]) -> bool {
    let (Node::Column(column), Some(query)) = (&value.node, queries.last()) else { return value.is_null() };
    let of = |inner: &Query, around: &[&Query]| {
        is_always_null(&inner.targets[column.position], &[around, &[inner]].concat())
    };
    match &query
        .relations
        .get(column.relation)
        .filter(|found| column.up == 0 && column.position < found.columns.len())
        .map(|found| &found.source)
    {
        Some(Source::Query(inner) | Source::Part { query: Some(inner), .. }) => of(inner, queries),
        Some(Source::Set(set)) => set.inputs.iter().all(|input| of(input, queries)),
        Some(Source::Values(rows)) => rows.iter().all(|row| row[column.position].is_null()),
        Some(Source::Cte { up, index }) => {
            let around = &queries[..queries.len().saturating_sub(*up)];
            let cte = around.last().and_then(|owner| owner.ctes.get(*index));
            cte.is_some_and(|cte| cte.step.is_none() && of(&cte.query, around))
        }
        _ => false,
    }
}
