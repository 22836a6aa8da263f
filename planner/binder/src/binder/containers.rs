//! Arrays and rows: their constructors, subscripts and fields.

use meridian_planner_base::catalog_types::CatalogType;
use meridian_planner_base::error::SqlError;
use meridian_planner_syntax::name::identifier;
use meridian_planner_syntax::routines::names::is_star;
use meridian_proto::arrays::ArrayShape;
use meridian_proto::sqlstate::{AMBIGUOUS_COLUMN, DATATYPE_MISMATCH, UNDEFINED_COLUMN, WRONG_OBJECT_TYPE};
use sqlparser::ast::{self, AccessExpr, Subscript};

use super::Binder;
use super::errors::{foreign_syntax, place_of};
use super::literals::integer;
use crate::Result;
use crate::casts::{CastContext, is_allowed};
use crate::tree::{BoundExpr, ExprKind, OMITTED_BOUNDS};
use crate::types::{BoundField, ExprType, NAME};

impl Binder<'_> {
    /// `ARRAY[...]`. Below a cast, each element is cast to the `element` type.
    pub(super) fn array(&mut self, elements: &[ast::Expr], element: Option<&BoundField>) -> Result<BoundExpr> {
        let mut values = Vec::with_capacity(elements.len());
        for written in elements {
            values.push(match (written, element) {
                (ast::Expr::Array(inner), _) => self.array(&inner.elem, element)?,
                (_, None) => self.expr(written)?,
                (_, Some(element)) => {
                    let value = self.expr(written)?;
                    let array_type = if value.value_type.element().is_some() {
                        element.value_type.clone().array()
                    } else {
                        element.value_type.clone()
                    };
                    self.cast(value, &BoundField { value_type: array_type, ..element.clone() })?
                }
            });
        }
        let common = match element {
            Some(element) if values.is_empty() => element.clone(),
            // PostgreSQL wants a cast here. Released versions take the type from the context.
            None if values.is_empty() => return Ok(super::literals::literal("{}")),
            _ => self.unify_with_strings(&mut values.iter_mut().collect::<Vec<_>>(), "ARRAY", false)?,
        };
        let typmod = element.map_or(common.typmod, |element| element.typmod);
        Ok(BoundExpr { typmod, ..BoundExpr::new(ExprKind::Array(values), common.value_type.stacked()) })
    }

    /// `ROW(...)`. Its literals stay unknown until the row is compared, cast or returned.
    pub(super) fn row(&mut self, values: Vec<BoundExpr>) -> BoundExpr {
        let fields = (1..).zip(&values).map(|(number, value)| value.field(format!("f{number}"))).collect();
        let place = values.first().and_then(|first| first.place);
        BoundExpr { place, ..BoundExpr::new(ExprKind::Row { fields: values, marker: None }, ExprType::record(fields)) }
    }

    /// The values that an item of a row or a select list stands for. `t.*` has several.
    pub(super) fn expanded(&mut self, item: &ast::Expr) -> Result<Vec<BoundExpr>> {
        match item {
            ast::Expr::QualifiedWildcard(name, _) => self.fields_of_star(name),
            ast::Expr::CompoundFieldAccess { root: _, access_chain } if matches!(access_chain.last(), Some(AccessExpr::Dot(ast::Expr::Identifier(last))) if is_star(last)) =>
            {
                let record = self.expr(item)?;
                Ok(self.fields(&record)?.into_iter().map(|(_, value)| value).collect())
            }
            other => Ok(vec![self.expr(other)?]),
        }
    }

    /// The values of `t.*` within a row.
    pub(super) fn fields_of_star(&mut self, name: &ast::ObjectName) -> Result<Vec<BoundExpr>> {
        Ok(self.wildcard(name)?.into_iter().map(|(_, value)| value).collect())
    }

    pub(super) fn wildcard(&mut self, name: &ast::ObjectName) -> Result<Vec<(String, BoundExpr)>> {
        let place = super::errors::place_of_name(name);
        if let Some(record) = self.starred_variable(name)? {
            return self.fields(&record);
        }
        let found = self.item_named(name)?;
        Ok(self.columns_of(found).into_iter().map(|(name, value)| (name, BoundExpr { place, ..value })).collect())
    }

    pub(super) fn item_named(&self, name: &ast::ObjectName) -> Result<super::names::ItemRef> {
        let names: Vec<_> = name.0.iter().filter_map(|part| part.as_ident().map(identifier)).collect();
        self.find_item(&names).map_err(|error| error.at(super::errors::place_of_name(name)))
    }

    /// All fields of a record, as in `(f(x)).*`.
    pub(super) fn fields(&mut self, record: &BoundExpr) -> Result<Vec<(String, BoundExpr)>> {
        let ExprType::Record(record_type) = &record.value_type else {
            return Err(SqlError::new(WRONG_OBJECT_TYPE, format!("type {} is not composite", record.value_type))
                .at(record.place));
        };
        Ok(record_type
            .fields
            .iter()
            .enumerate()
            .map(|(at, field)| (field.name.clone(), field_at(record.clone(), at, field)))
            .collect())
    }

    pub(super) fn field(&mut self, record: BoundExpr, name: &str) -> Result<BoundExpr> {
        let ExprType::Record(record_type) = record.value_type.clone() else {
            let message =
                format!("column notation .{name} applied to type {}, which is not a composite type", record.value_type);
            return Err(SqlError::new(WRONG_OBJECT_TYPE, message).at(record.place));
        };
        // Of a written row, only the chosen field remains.
        if matches!(record.node, ExprKind::Row { .. }) {
            self.check_unused(&record)?;
        }

        let mut found = record_type.fields.iter().enumerate().filter(|(_, field)| field.name == name);
        let error = match (found.next(), found.next(), &record_type.name) {
            (Some((at, field)), None, _) => return Ok(field_at(record, at, field)),
            (Some(_), Some(_), _) => {
                SqlError::new(AMBIGUOUS_COLUMN, format!("column reference \"{name}\" is ambiguous"))
            }
            (None, _, Some(_)) => SqlError::new(
                UNDEFINED_COLUMN,
                format!("column \"{name}\" not found in data type {}", record.value_type),
            ),
            (None, _, None) => {
                SqlError::new(UNDEFINED_COLUMN, format!("could not identify column \"{name}\" in record data type"))
            }
        };
        Err(error.at(record.place))
    }

    /// A value with its subscripts and fields. The first names of `t.a[1]` are those of a column.
    pub(super) fn access(&mut self, root: &ast::Expr, mut chain: &[AccessExpr]) -> Result<BoundExpr> {
        self.last_variable = None;
        let mut value = match root {
            ast::Expr::Identifier(first) => {
                let mut names = vec![first.clone()];
                while let [AccessExpr::Dot(ast::Expr::Identifier(next)), rest @ ..] = chain {
                    names.push(next.clone());
                    chain = rest;
                }
                let place = place_of(first.span);
                BoundExpr { place, ..self.name(&names).map_err(|error| error.at(place))? }
            }
            other => self.expr(other)?,
        };
        if let Some(assigned) = self.assigned_variable(&value, chain)? {
            return Ok(assigned);
        }
        while let [access, ..] = chain {
            let mut subscripts = subscripts_of(&value.value_type, chain);
            // Released versions stored `(a[2:3])[1]` in views without its parentheses. No new view has that spelling.
            if is_slice(&subscripts) && subscripts.iter().any(|one| !is_slice(&[*one])) && self.is_in_view() {
                subscripts.truncate(1);
            }
            chain = &chain[subscripts.len().max(1)..];

            let place = value.place;
            let is_zero_based = self.parameter_of(&value).is_some_and(|parameter| parameter.is_zero_based);
            value = match access {
                AccessExpr::Dot(ast::Expr::Identifier(name)) if is_star(name) => self.fields(&value).map(|_| value)?,
                AccessExpr::Dot(ast::Expr::Identifier(name)) => self.field(value, &identifier(name))?,
                AccessExpr::Subscript(_) if !subscripts.is_empty() => self.part_of_array(value, &subscripts)?,
                AccessExpr::Subscript(Subscript::Index { index }) => self.subscript(value, index)?,
                AccessExpr::Subscript(_) if value.value_type == ExprType::Jsonb => {
                    return Err(SqlError::new(DATATYPE_MISMATCH, "jsonb subscript does not support slices").at(place));
                }
                AccessExpr::Subscript(_) => return Err(no_subscripts(&value)),
                other => return Err(foreign_syntax(other)),
            };
            if is_zero_based {
                value = self.counted_from_zero(value)?;
            }
            value.place = place;
        }
        Ok(value)
    }

    fn subscript(&mut self, value: BoundExpr, index: &ast::Expr) -> Result<BoundExpr> {
        let index = self.expr(index)?;
        let value = if value.value_type == ExprType::Json { self.implicit(value, &ExprType::Jsonb)? } else { value };
        let (result_type, index) = match &value.value_type {
            ExprType::Jsonb => (ExprType::Jsonb, self.json_subscript(index)?),
            other if *other == NAME => (ExprType::Catalog(CatalogType::Char), self.position(index)?),
            _ => return Err(no_subscripts(&value)),
        };
        Ok(BoundExpr { typmod: value.typmod, ..BoundExpr::new(ExprKind::Subscript(vec![value, index]), result_type) })
    }

    pub(super) fn json_subscript(&mut self, index: BoundExpr) -> Result<BoundExpr> {
        if index.value_type.is_integer() {
            return Ok(index);
        }
        if !is_allowed(&index.value_type, &ExprType::Text, CastContext::Implicit) {
            let message = format!("subscript type {} is not supported", index.value_type);
            return Err(SqlError::new(DATATYPE_MISMATCH, message).at(index.place));
        }
        self.implicit(index, &ExprType::Text)
    }

    fn part_of_array(&mut self, array: BoundExpr, subscripts: &[&Subscript]) -> Result<BoundExpr> {
        let element_type = array.value_type.element().ok_or_else(|| no_subscripts(&array))?.clone();
        let typmod = array.typmod;
        let parts = [vec![array], self.subscripts(subscripts, OMITTED_BOUNDS)?].concat();
        let part = if is_slice(subscripts) {
            BoundExpr::new(ExprKind::Slice(parts), element_type.array())
        } else {
            BoundExpr::new(ExprKind::Subscript(parts), element_type)
        };
        Ok(BoundExpr { typmod, ..part })
    }

    /// One value for each dimension, or two if any of them is a slice. A single subscript then is an upper bound.
    pub(super) fn subscripts(&mut self, subscripts: &[&Subscript], omitted: [i32; 2]) -> Result<Vec<BoundExpr>> {
        ArrayShape::check_dimension_count(subscripts.len())?;
        let mut values = Vec::with_capacity(2 * subscripts.len());
        for subscript in subscripts {
            match subscript {
                Subscript::Index { index } => {
                    values.extend(is_slice(subscripts).then(|| integer(1)));
                    values.push(self.bound(index)?);
                }
                Subscript::Slice { lower_bound, upper_bound, stride: None } => {
                    for (written, omitted) in [lower_bound, upper_bound].into_iter().zip(omitted) {
                        values.push(written.as_ref().map_or_else(|| Ok(integer(omitted)), |bound| self.bound(bound))?);
                    }
                }
                other => return Err(foreign_syntax(other)),
            }
        }
        Ok(values)
    }

    fn bound(&mut self, written: &ast::Expr) -> Result<BoundExpr> {
        self.expr(written).and_then(|bound| self.position(bound))
    }

    pub(super) fn position(&mut self, index: BoundExpr) -> Result<BoundExpr> {
        if !is_allowed(&index.value_type, &ExprType::Int4, CastContext::Assignment) {
            return Err(SqlError::new(DATATYPE_MISMATCH, "array subscript must have type integer").at(index.place));
        }
        self.convert(index, &ExprType::Int4, None, CastContext::Assignment)
    }
}

/// The subscripts at the start of `chain` that belong to the dimensions of an array; none for another type. Released
/// versions take a string after the subscript of a `jsonb[]` for a key.
pub(super) fn subscripts_of<'c>(value_type: &ExprType, chain: &'c [AccessExpr]) -> Vec<&'c Subscript> {
    let Some(element) = value_type.element() else { return Vec::new() };
    let has_keys = matches!(element, ExprType::Json | ExprType::Jsonb);
    let is_key = |subscript: &Subscript| {
        matches!(subscript, Subscript::Index { index: ast::Expr::Value(value) }
            if matches!(value.value, ast::Value::SingleQuotedString(_)))
    };
    let of_dimension = |(position, access): (usize, &'c AccessExpr)| match access {
        AccessExpr::Subscript(subscript) if !(position > 0 && has_keys && is_key(subscript)) => Some(subscript),
        _ => None,
    };
    chain.iter().enumerate().map_while(of_dimension).collect()
}

pub(super) fn is_slice(subscripts: &[&Subscript]) -> bool {
    subscripts.iter().any(|subscript| matches!(subscript, Subscript::Slice { .. }))
}

pub(super) fn no_subscripts(value: &BoundExpr) -> SqlError {
    let message = format!("cannot subscript type {} because it does not support subscripting", value.value_type);
    SqlError::new(DATATYPE_MISMATCH, message).at(value.place)
}

pub(super) fn field_at(record: BoundExpr, position: usize, field: &BoundField) -> BoundExpr {
    let place = record.place;
    // An aggregate or a set in any field decides how many rows the query has, also when a view is printed.
    let makes_rows = record.any(&mut |part, _| matches!(part.node, ExprKind::Aggregate { .. } | ExprKind::Set(_)));
    match record.node {
        ExprKind::Row { mut fields, .. } if !makes_rows => fields.swap_remove(position),
        node => {
            let node = ExprKind::Field(Box::new(BoundExpr { node, ..record }), position);
            BoundExpr { typmod: field.typmod, place, ..BoundExpr::new(node, field.value_type.clone()) }
        }
    }
}
