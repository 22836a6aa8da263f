//! Assignments to a field, an element or a slice, as new values of the whole column.

use meridian_planner_base::error::SqlError;
use meridian_planner_syntax::name::identifier;
use meridian_planner_syntax::routines::program::ASSIGNED;
use meridian_proto::arrays::{OPEN_END, OPEN_START};
use meridian_proto::sqlstate::{DATATYPE_MISMATCH, UNDEFINED_COLUMN};
use sqlparser::ast::{self, AccessExpr, Subscript};

use super::Binder;
use super::containers::{field_at, is_slice, no_subscripts, subscripts_of};
use super::errors::foreign_syntax;
use super::literals::literal;
use crate::Result;
use crate::casts::{CastContext, is_allowed};
use crate::tree::{BoundExpr, ConditionalKind, ExprKind};
use crate::types::{BoundField, ExprType, Typmod};

impl Binder<'_> {
    /// `whole` with `value` in the place of its part at `path`. `name` is that of the column or field that has `whole`.
    pub(super) fn assign(
        &mut self,
        whole: BoundExpr,
        name: &str,
        path: &[AccessExpr],
        value: BoundExpr,
    ) -> Result<BoundExpr> {
        match path {
            [] => self.part(&whole.field(name), value),
            [AccessExpr::Dot(ast::Expr::Identifier(field)), rest @ ..] => {
                self.assign_field(whole, name, &identifier(field), rest, value)
            }
            [AccessExpr::Subscript(_), ..] if whole.value_type == ExprType::Jsonb => {
                self.assign_jsonb(whole, name, path, value)
            }
            [AccessExpr::Subscript(_), ..] => self.assign_in_array(whole, name, path, value),
            [other, ..] => Err(foreign_syntax(other)),
        }
    }

    /// The new value of a routine's variable, if `chain` stands for an assignment to a part of it.
    pub(super) fn assigned_variable(&mut self, whole: &BoundExpr, chain: &[AccessExpr]) -> Result<Option<BoundExpr>> {
        match chain {
            [
                AccessExpr::Dot(ast::Expr::Identifier(marker)),
                AccessExpr::Subscript(Subscript::Index { index }),
                path @ ..,
            ] if marker.value == ASSIGNED => {
                let value = self.expr(index)?;
                self.assign(whole.clone(), "variable", path, value).map(Some)
            }
            _ => Ok(None),
        }
    }

    fn assign_in_array(
        &mut self,
        whole: BoundExpr,
        name: &str,
        path: &[AccessExpr],
        value: BoundExpr,
    ) -> Result<BoundExpr> {
        let element_type = whole.value_type.element().ok_or_else(|| no_subscripts(&whole))?.clone();
        let typmod = whole.typmod;
        let written = subscripts_of(&whole.value_type, path);
        let rest = &path[written.len()..];
        let subscripts = self.subscripts(&written, [OPEN_START, OPEN_END])?;

        let (function, new) = if !is_slice(&written) {
            let parts = [vec![whole.clone()], subscripts.clone()].concat();
            let old = BoundExpr { typmod, ..BoundExpr::new(ExprKind::Subscript(parts), element_type) };
            ("_assign_element", self.assign(old, name, rest, value)?)
        } else if rest.is_empty() {
            ("_assign_slice", self.part(&whole.field(name), value)?)
        } else {
            return Err(SqlError::unsupported("an assignment to a field of a slice is not supported"));
        };
        Ok(BoundExpr { typmod, ..self.built_in(function, [vec![whole, new], subscripts].concat())? })
    }

    fn assign_jsonb(
        &mut self,
        whole: BoundExpr,
        name: &str,
        path: &[AccessExpr],
        value: BoundExpr,
    ) -> Result<BoundExpr> {
        let mut steps = Vec::with_capacity(path.len());
        for access in path {
            let AccessExpr::Subscript(Subscript::Index { index }) = access else {
                return Err(SqlError::new(DATATYPE_MISMATCH, "jsonb subscript does not support slices or fields"));
            };
            let index = self.expr(index)?;
            steps.push(self.json_subscript(index)?);
        }
        let value = self.part(&whole.field(name), value)?;
        let is_array = steps.first().is_some_and(|first| first.value_type.is_integer());
        let empty = self.implicit(literal(if is_array { "[]" } else { "{}" }), &ExprType::Jsonb)?;
        let whole = BoundExpr::new(ExprKind::Choice(ConditionalKind::Coalesce, vec![whole, empty]), ExprType::Jsonb);
        let texts = steps.into_iter().map(|step| self.convert(step, &ExprType::Text, None, CastContext::Explicit));
        let path = BoundExpr::new(ExprKind::Array(texts.collect::<Result<_>>()?), ExprType::Text.array());
        self.built_in("_assign_jsonb", vec![whole, path, value])
    }

    fn assign_field(
        &mut self,
        whole: BoundExpr,
        column: &str,
        name: &str,
        rest: &[AccessExpr],
        value: BoundExpr,
    ) -> Result<BoundExpr> {
        let rejection = |sqlstate, reason: String| {
            SqlError::new(
                sqlstate,
                format!("cannot assign to field \"{name}\" of column \"{column}\" because {reason}"),
            )
        };
        let ExprType::Record(record) = &whole.value_type else {
            return Err(rejection(DATATYPE_MISMATCH, format!("its type {} is not a composite type", whole.value_type)));
        };
        let missing =
            || rejection(UNDEFINED_COLUMN, format!("there is no such column in data type {}", whole.value_type));
        let position = record.fields.iter().position(|field| field.name == name).ok_or_else(missing)?;
        let old = record.fields.iter().enumerate().map(|(at, field)| field_at(whole.clone(), at, field));
        let mut fields: Vec<BoundExpr> = old.collect();
        fields[position] = self.assign(fields[position].clone(), name, rest, value)?;
        Ok(BoundExpr::new(ExprKind::Row { fields, marker: None }, whole.value_type.clone()))
    }

    /// The new value of a part. Its length is checked with the whole column.
    fn part(&mut self, part: &BoundField, value: BoundExpr) -> Result<BoundExpr> {
        if !is_allowed(&value.value_type, &part.value_type, CastContext::Assignment) {
            let BoundField { name, value_type, .. } = part;
            let message =
                format!("a part of \"{name}\" is of type {value_type} but expression is of type {}", value.value_type);
            let hint = "You will need to rewrite or cast the expression.";
            return Err(SqlError::new(DATATYPE_MISMATCH, message).with_hint(hint).at(value.place));
        }
        let typmod = part.typmod.filter(|typmod| !matches!(typmod, Typmod::Length(_)));
        self.convert(value, &part.value_type.without_lengths(), typmod, CastContext::Assignment)
    }
}
