//! The forms that UPDATE, INSERT and MERGE add to their queries: a column's value with a new field or element, and a
//! value that several columns share.

use std::sync::Arc;

use datafusion::sql::sqlparser::ast::{self, AccessExpr, Subscript};
use meridian_planner_base::error::SqlError;
use meridian_planner_syntax::name::identifier;
use meridian_proto::sqlstate::{DATATYPE_MISMATCH, UNDEFINED_COLUMN};

use super::Binder;
use super::containers::{field_at, no_subscripts};
use super::errors::{foreign_syntax, syntax};
use crate::Result;
use crate::casts::{Context, is_allowed};
use crate::registry::{Absent, Function, Implementation, Kind, Parameter, Pattern, Volatility};
use crate::tree::{Call, Expr, Node};
use crate::types::{Field, Type, Typmod};

impl Binder<'_> {
    /// `whole` with `value` in the place of its part at `path`. `name` is that of the column or field that has `whole`.
    pub(super) fn assign(&mut self, whole: Expr, name: &str, path: &[AccessExpr], value: &ast::Expr) -> Result<Expr> {
        match path {
            [] => self.part(&whole.field(name), value),
            [AccessExpr::Dot(ast::Expr::Identifier(field)), rest @ ..] => {
                self.assign_field(whole, name, &identifier(field), rest, value)
            }
            [AccessExpr::Subscript(_), ..] if whole.of == Type::Jsonb => {
                Err(SqlError::unsupported("assignments to subscripts of jsonb are not supported")
                    .with_hint("Use jsonb_set."))
            }
            [AccessExpr::Subscript(_), AccessExpr::Subscript(_), ..] => {
                Err(SqlError::unsupported("arrays of several dimensions are not supported"))
            }
            [AccessExpr::Subscript(Subscript::Index { index }), rest @ ..] => {
                let of = whole.of.element().ok_or_else(|| no_subscripts(&whole))?.clone();
                let index = self.expr(index).and_then(|index| self.position(index))?;
                let old = Expr::new(Node::Subscript(Box::new([whole.clone(), index.clone()])), of);
                let element = self.assign(Expr { typmod: whole.typmod, ..old }, name, rest, value)?;
                Ok(changed_array(vec![whole, index, element], Pattern::Element))
            }
            [
                AccessExpr::Subscript(Subscript::Slice {
                    lower_bound: Some(first),
                    upper_bound: Some(last),
                    stride: None,
                }),
            ] => {
                whole.of.element().ok_or_else(|| no_subscripts(&whole))?;
                let first = self.expr(first).and_then(|first| self.position(first))?;
                let last = self.expr(last).and_then(|last| self.position(last))?;
                let elements = self.part(&whole.field(name), value)?;
                Ok(changed_array(vec![whole, first, last, elements], Pattern::Array))
            }
            [AccessExpr::Subscript(_), ..] => {
                Err(SqlError::unsupported("an assignment to a slice needs both bounds, and no field after them"))
            }
            [other, ..] => Err(foreign_syntax(other)),
        }
    }

    fn assign_field(
        &mut self,
        whole: Expr,
        column: &str,
        name: &str,
        rest: &[AccessExpr],
        value: &ast::Expr,
    ) -> Result<Expr> {
        let refusal = |sqlstate, reason: String| {
            SqlError::new(
                sqlstate,
                format!("cannot assign to field \"{name}\" of column \"{column}\" because {reason}"),
            )
        };
        let Type::Record(record) = &whole.of else {
            return Err(refusal(DATATYPE_MISMATCH, format!("its type {} is not a composite type", whole.of)));
        };
        let missing = || refusal(UNDEFINED_COLUMN, format!("there is no such column in data type {}", whole.of));
        let position = record.fields.iter().position(|field| field.name == name).ok_or_else(missing)?;
        let old = record.fields.iter().enumerate().map(|(at, field)| field_at(whole.clone(), at, field));
        let mut fields: Vec<Expr> = old.collect();
        fields[position] = self.assign(fields[position].clone(), name, rest, value)?;
        Ok(Expr::new(Node::Row { fields, marker: None }, whole.of.clone()))
    }

    /// The new value of a part. Its length is checked with the whole column.
    fn part(&mut self, part: &Field, value: &ast::Expr) -> Result<Expr> {
        let value = self.expr(value)?;
        if !is_allowed(&value.of, &part.of, Context::Assignment) {
            let Field { name, of, .. } = part;
            let message = format!("a part of \"{name}\" is of type {of} but expression is of type {}", value.of);
            let hint = "You will need to rewrite or cast the expression.";
            return Err(SqlError::new(DATATYPE_MISMATCH, message).with_hint(hint).at(value.place));
        }
        let typmod = part.typmod.filter(|typmod| !matches!(typmod, Typmod::Length(_)));
        self.convert(value, &part.of.without_lengths(), typmod, Context::Assignment)
    }

    /// A record of `count` fields that is computed once for each row, however often the select list names it. It
    /// becomes a set of one value, since equal sets are expanded once, below the other items.
    pub(super) fn once(&mut self, value: Expr, count: usize) -> Result<Expr> {
        if !matches!(&value.of, Type::Record(record) if record.fields.len() == count) {
            return Err(syntax("number of columns does not match number of values"));
        }
        // Each field of a written row is computed by itself.
        if matches!(value.node, Node::Row { .. }) {
            return Ok(value);
        }
        let of = value.of.clone();
        let call = self.built_in("unnest", vec![Expr::new(Node::Array(vec![value]), of.clone().array())])?;
        let sets = &mut self.level().query.sets;
        let index = sets.iter().position(|known| *known == call).unwrap_or(sets.len());
        sets.extend((index == sets.len()).then_some(call));
        Ok(Expr::new(Node::Set(index), of))
    }
}

/// The call of `array_assign` for an array, its subscripts, and the new element or elements.
fn changed_array(arguments: Vec<Expr>, new: Pattern) -> Expr {
    let subscripts = std::iter::repeat_n(Pattern::Exact(Type::Int4), arguments.len() - 2);
    let parameter = |of| Parameter { name: None, of, absent: Absent::Refused, is_variadic: false };
    let function = Arc::new(Function {
        name: "array_assign".to_owned(),
        schema: None,
        kind: Kind::Scalar,
        parameters: [Pattern::Array].into_iter().chain(subscripts).chain([new]).map(parameter).collect(),
        result: Pattern::Array,
        result_name: None,
        returns_set: false,
        volatility: Volatility::Immutable,
        is_extension: false,
        implementation: Implementation::Kernel("array_assign"),
        description: "",
    });
    let (of, typmod, places) = (arguments[0].of.clone(), arguments[0].typmod, (0..arguments.len()).collect());
    Expr { typmod, ..Expr::new(Node::Call(Call { function, arguments, places, body: None }), of) }
}
