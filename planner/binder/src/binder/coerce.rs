//! Converts expressions to the types that their contexts need.

use std::cmp::Ordering;

use datafusion::common::ScalarValue;
use meridian_planner_base::catalog_types::CatalogType;
use meridian_planner_base::error::{SourceLocation, SqlError};
use meridian_proto::sqlstate::{CANNOT_COERCE, DATATYPE_MISMATCH};

use super::collations::collated;
use super::{Binder, QueryParameter, QueryPurpose};
use crate::Result;
use crate::casts::{CastContext, common_type, is_allowed};
use crate::derivation::DerivedCollation;
use crate::tree::{BoundExpr, BoundQuery, ExprKind, RelationSource};
use crate::types::{BoundField, CITEXT, ExprType, TypeCategory, Typmod};

impl Binder<'_> {
    /// Converts a value by a cast that is known to exist. A literal is read as the type, a parameter takes it.
    pub(super) fn convert(
        &mut self,
        value: BoundExpr,
        to: &ExprType,
        typmod: Option<Typmod>,
        context: CastContext,
    ) -> Result<BoundExpr> {
        let place = value.place;
        self.check_converted_match(&value, to)?;
        if *to == ExprType::Catalog(CatalogType::Regclass) {
            self.check_relation_name(&value)?;
        }
        if *to == CITEXT && context == CastContext::Implicit && value.value_type == ExprType::Unknown {
            self.keep_as_text(place);
        }
        let value = match value.node {
            _ if *to == ExprType::Unknown => return Ok(value),
            ExprKind::Literal(text) => self.read_literal(text, to, typmod).map_err(|error| error.at(place))?,
            ExprKind::Parameter(index) if value.value_type == ExprType::Unknown => self.type_parameter(index, to),
            ExprKind::Collate(inner, collation) if value.value_type == ExprType::Unknown => {
                let inner = self.convert(*inner, to, typmod, context)?;
                return Ok(if to.is_collatable() { collated(inner, collation) } else { inner });
            }
            ExprKind::Row { fields, marker } if matches!(to, ExprType::Record(_)) && value.value_type != *to => {
                self.convert_row(fields, marker, to, context)?
            }
            node => BoundExpr { node, ..value },
        };
        let keeps_typmod = typmod == value.typmod || (typmod.is_none() && context != CastContext::Explicit);
        if value.value_type == *to && (keeps_typmod || (typmod.is_none() && *to.innermost() == ExprType::Char)) {
            return Ok(BoundExpr { place, ..value });
        }
        let typmod = typmod.or(value
            .typmod
            .filter(|_| (value.value_type.innermost(), to.innermost()) == (&ExprType::Char, &ExprType::Char)));
        Ok(BoundExpr { typmod, place, ..BoundExpr::new(ExprKind::Cast(Box::new(value), context), to.clone()) })
    }

    /// A literal that names a relation needs USAGE on its schema. A stored one was checked when it was written.
    pub(super) fn check_relation_name(&self, value: &BoundExpr) -> Result<()> {
        match &value.node {
            ExprKind::Literal(Some(name)) | ExprKind::Constant(ScalarValue::Utf8(Some(name)))
                if value.place.is_some() && !self.is_stored() =>
            {
                self.catalog.check_relation_name(name).map_err(|error| error.at(value.place))
            }
            _ => Ok(()),
        }
    }

    pub(super) fn implicit(&mut self, value: BoundExpr, to: &ExprType) -> Result<BoundExpr> {
        self.convert(value, to, None, CastContext::Implicit)
    }

    /// Makes a text of the string parameter at this place, if there is one. Beside it, a citext is compared as a text.
    fn keep_as_text(&mut self, place: Option<SourceLocation>) {
        let found = self.parameters.string_places.iter().find(|(own, _)| Some(*own) == place);
        let Some(&(_, index)) = found else { return };
        self.parameters.texts.insert(index);
        self.type_parameter(index, &ExprType::Text);
    }

    fn type_parameter(&mut self, index: usize, to: &ExprType) -> BoundExpr {
        let parameter = &mut self.parameters.all[index];
        if parameter.is_open() {
            *parameter = QueryParameter::Typed(to.clone());
        }
        let parameter_type =
            if let QueryParameter::Typed(parameter_type) = parameter { parameter_type.clone() } else { to.clone() };
        BoundExpr::new(ExprKind::Parameter(index), parameter_type)
    }

    fn convert_row(
        &mut self,
        fields: Vec<BoundExpr>,
        marker: Option<Box<BoundExpr>>,
        to: &ExprType,
        context: CastContext,
    ) -> Result<BoundExpr> {
        let wanted = if let ExprType::Record(record) = to { record.fields.as_slice() } else { &[] };
        let converted =
            |(value, field): (BoundExpr, &BoundField)| self.convert(value, &field.value_type, field.typmod, context);
        let fields = fields.into_iter().zip(wanted).map(converted).collect::<Result<_>>()?;
        Ok(BoundExpr::new(ExprKind::Row { fields, marker }, to.clone()))
    }

    pub(super) fn cast(&mut self, value: BoundExpr, to: &BoundField) -> Result<BoundExpr> {
        if !is_allowed(&value.value_type, &to.value_type, CastContext::Explicit) {
            return Err(no_cast(&value, &to.value_type));
        }
        self.convert(value, &to.value_type, to.typmod, CastContext::Explicit)
    }

    /// Makes a text of a value that is still unknown, also within a row.
    pub(super) fn known(&mut self, value: BoundExpr) -> Result<BoundExpr> {
        match (&value.value_type, &value.node) {
            (ExprType::Unknown, ExprKind::Literal(None)) => Ok(BoundExpr { value_type: ExprType::Text, ..value }),
            (ExprType::Unknown, _) => self.implicit(value, &ExprType::Text),
            (ExprType::Record(record), ExprKind::Row { .. }) if has_unknown(&value.value_type) => {
                let to = ExprType::record(record.fields.iter().map(known_field).collect());
                self.implicit(value, &to)
            }
            _ => Ok(value),
        }
    }

    /// The argument of a construct such as WHERE or LIMIT.
    pub(super) fn argument_of(&mut self, value: BoundExpr, wanted: &ExprType, construct: &str) -> Result<BoundExpr> {
        if !is_allowed(&value.value_type, wanted, CastContext::Assignment) {
            let message = format!("argument of {construct} must be type {wanted}, not type {}", value.value_type);
            return Err(SqlError::new(DATATYPE_MISMATCH, message).at(value.place));
        }
        self.convert(value, wanted, None, CastContext::Assignment)
    }

    pub(super) fn boolean(&mut self, value: BoundExpr, construct: &str) -> Result<BoundExpr> {
        self.argument_of(value, &ExprType::Bool, construct)
    }

    /// Converts values to their common type, and returns that type.
    pub(super) fn unify(&mut self, values: &mut [&mut BoundExpr], construct: &str) -> Result<BoundField> {
        let common = common_field(&values.iter().map(|value| &**value).collect::<Vec<_>>(), construct)?;
        for value in values {
            let taken = std::mem::replace(*value, BoundExpr::new(ExprKind::Literal(None), ExprType::Unknown));
            **value = self.implicit(taken, &common.value_type)?;
        }
        Ok(common)
    }

    /// Like [`Self::unify`]. In released versions strings may also meet values of another type, and are read as that.
    /// With `spells_numbers`, numbers become strings instead.
    pub(super) fn unify_with_strings(
        &mut self,
        values: &mut [&mut BoundExpr],
        construct: &str,
        spells_numbers: bool,
    ) -> Result<BoundField> {
        let types = || values.iter().map(|value| &value.value_type);
        if common_type(types()).is_err()
            && let Ok(other) = common_type(types().filter(|expr_type| !expr_type.is_string()))
            && !matches!(other.category(), TypeCategory::Array | TypeCategory::Composite)
        {
            let is_spelled = matches!(other, ExprType::Jsonb | ExprType::Json)
                || (spells_numbers && other.category() == TypeCategory::Number);
            let to = if is_spelled { ExprType::Text } else { other };
            for value in values.iter_mut() {
                **value = self.convert(value.clone(), &to, None, CastContext::Explicit)?;
            }
        }
        self.unify(values, construct)
    }

    /// Gives the unknown columns of a query a type: that of `wanted` at their position, or else text.
    pub(super) fn resolve_unknown_columns(
        &mut self,
        query: &mut BoundQuery,
        wanted: &dyn Fn(usize) -> Option<ExprType>,
    ) -> Result<()> {
        for (position, target) in
            query.targets.iter_mut().enumerate().filter(|(_, target)| has_unknown(&target.value_type))
        {
            let value = std::mem::replace(target, BoundExpr::new(ExprKind::Literal(None), ExprType::Unknown));
            *target = match wanted(position) {
                Some(to) => self.implicit(value, &to)?,
                None => self.known(value)?,
            };
        }
        Ok(())
    }

    /// Checks the assignments of a query's columns, and reads its literals as their columns' types.
    pub(super) fn assigned(&mut self, mut query: BoundQuery, purpose: QueryPurpose<'_>) -> Result<BoundQuery> {
        for (position, column) in (0..query.names.len()).zip(purpose.columns) {
            // Released versions leave a NULL without a type where PostgreSQL makes it a text.
            let is_null = query.targets[position].value_type == ExprType::Text
                && is_always_null(&query.targets[position], &[&query]);
            let target = &mut query.targets[position];
            if !is_null && !is_allowed(&target.value_type, &column.value_type, CastContext::Assignment) {
                if let (ExprType::Record(_), Some(_)) = (&target.value_type, column.value_type.composite())
                    && target.value_type.composite().is_none()
                {
                    return Err(no_cast(target, &column.value_type));
                }
                let (name, wanted, given) = (&column.name, &column.value_type, &target.value_type);
                let message = format!("column \"{name}\" is of type {wanted} but expression is of type {given}");
                let hint = "You will need to rewrite or cast the expression.";
                return Err(SqlError::new(DATATYPE_MISMATCH, message).with_hint(hint).at(target.place));
            }
            if has_unknown(&target.value_type)
                && target.value_type != ExprType::Unknown
                && column.value_type.composite().is_some()
            {
                *target =
                    self.convert(target.clone(), &column.value_type.without_lengths(), None, CastContext::Assignment)?;
            } else if target.value_type == ExprType::Unknown {
                // A length is checked when the row is built, which rejects what a cast would cut.
                let typmod = column.typmod.filter(|typmod| !matches!(typmod, Typmod::Length(_)));
                *target = self.convert(target.clone(), &column.value_type, typmod, CastContext::Assignment)?;
            }
        }
        self.resolve_unknown_columns(&mut query, &|_| None)?;
        Ok(query)
    }
}

/// The common type of values, with their typmod if all but the NULLs agree on one.
pub(super) fn common_field(values: &[&BoundExpr], construct: &str) -> Result<BoundField> {
    let common = common_type(values.iter().map(|value| &value.value_type)).map_err(|(first, next)| {
        let place = values.iter().find(|value| value.value_type == next).and_then(|value| value.place);
        SqlError::new(DATATYPE_MISMATCH, format!("{construct} types {first} and {next} cannot be matched")).at(place)
    })?;
    let mut typmods =
        values.iter().filter(|value| !value.is_null()).map(|value| value.typmod.filter(|_| value.value_type == common));
    let typmod = match common {
        ExprType::Char => longest(values),
        _ => typmods.next().flatten().filter(|first| typmods.all(|other| other == Some(*first))),
    };
    let collation = DerivedCollation::combined(values.iter().map(|value| &value.collation))?.of_result();
    Ok(BoundField { typmod, collation, ..known_field(&BoundField::new("", common)) })
}

fn no_cast(value: &BoundExpr, to: &ExprType) -> SqlError {
    let error = SqlError::new(CANNOT_COERCE, format!("cannot cast type {} to {to}", value.value_type)).at(value.place);
    match (&value.value_type, to) {
        (ExprType::Record(from), ExprType::Record(to)) if from.name.is_none() => {
            match from.fields.len().cmp(&to.fields.len()) {
                Ordering::Less => error.with_detail("Input has too few columns."),
                Ordering::Greater => error.with_detail("Input has too many columns."),
                Ordering::Equal => error,
            }
        }
        _ => error,
    }
}

fn has_unknown(value_type: &ExprType) -> bool {
    *value_type == ExprType::Unknown
        || matches!(value_type, ExprType::Record(row) if row.fields.iter().any(|field| has_unknown(&field.value_type)))
}

fn known_field(field: &BoundField) -> BoundField {
    let field_type = match &field.value_type {
        ExprType::Unknown => ExprType::Text,
        ExprType::Record(record) if has_unknown(&field.value_type) => {
            ExprType::record(record.fields.iter().map(known_field).collect())
        }
        other => other.clone(),
    };
    BoundField { value_type: field_type, ..field.clone() }
}

/// Values of char(n) are held without their padding, so a choice among them needs a length to be padded to.
fn longest(values: &[&BoundExpr]) -> Option<Typmod> {
    values.iter().map(|value| length_of(value)).collect::<Option<Vec<_>>>()?.into_iter().max().map(Typmod::Length)
}

/// A stored definition spells its literals with their types, so a typed constant counts as its literal does.
fn length_of(value: &BoundExpr) -> Option<u32> {
    match (&value.node, value.typmod) {
        (ExprKind::Literal(text), _) | (ExprKind::Constant(ScalarValue::Utf8(text)), None) => {
            u32::try_from(text.as_ref().map_or(0, |text| text.chars().count())).ok()
        }
        (_, Some(Typmod::Length(length))) => Some(length),
        (ExprKind::Cast(inner, _), None) if matches!(inner.node, ExprKind::Literal(_)) => length_of(inner),
        _ => value.is_null().then_some(0),
    }
}

/// Whether an expression of the last of these nested queries is a bare NULL, also through its relations.
fn is_always_null(value: &BoundExpr, queries: &[&BoundQuery]) -> bool {
    let (ExprKind::Column(column), Some(query)) = (&value.node, queries.last()) else { return value.is_null() };
    let is_null_in = |inner: &BoundQuery, around: &[&BoundQuery]| {
        is_always_null(&inner.targets[column.position], &[around, &[inner]].concat())
    };
    match &query
        .relations
        .get(column.relation)
        .filter(|found| column.up == 0 && column.position < found.columns.len())
        .map(|found| &found.source)
    {
        Some(RelationSource::Query(inner) | RelationSource::Part { query: Some(inner), .. }) => {
            is_null_in(inner, queries)
        }
        Some(RelationSource::Set(set)) => set.inputs.iter().all(|input| is_null_in(input, queries)),
        Some(RelationSource::Values(rows)) => rows.iter().all(|row| row[column.position].is_null()),
        Some(RelationSource::Cte { up, index }) => {
            let around = &queries[..queries.len().saturating_sub(*up)];
            let cte = around.last().and_then(|owner| owner.ctes.get(*index));
            cte.is_some_and(|cte| cte.step.is_none() && is_null_in(&cte.query, around))
        }
        _ => false,
    }
}
