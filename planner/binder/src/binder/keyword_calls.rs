//! Forms that look like calls but belong to the grammar, such as COALESCE, ROW and SUBSTRING(... FROM ...).

use std::sync::Arc;

use meridian_planner_base::error::SqlError;
use meridian_planner_base::typed_values::needs_type;
use meridian_planner_syntax::types::kept_digits;
use meridian_proto::modifier::TypeModifier;
use meridian_proto::sqlstate::CANNOT_COERCE;
use sqlparser::ast::{self, FunctionArgExpr, FunctionArguments, TrimWhereField};

use super::Binder;
use super::calls::named;
use super::errors::syntax;
use super::literals::{integer, literal};
use crate::Result;
use crate::tree::{BoundExpr, ConditionalKind, ExprKind, SublinkKind};
use crate::types::{BoundField, ExprType, Typmod};
use crate::types::{DomainPathStep, DomainType};

/// Functions that are called without parentheses, and that the tree has as columns.
pub(super) const BARE: [&str; 2] = ["current_role", "current_schema"];

/// The word of a name that has neither a schema nor quotes.
pub(super) fn keyword_of(name: &ast::ObjectName) -> Option<String> {
    let [word] = name.0.as_slice() else { return None };
    word.as_ident().filter(|word| word.quote_style.is_none()).map(|word| word.value.to_ascii_lowercase())
}

impl Binder<'_> {
    /// `None` if the call is one of an ordinary function.
    pub(super) fn keyword_call(&mut self, call: &ast::Function) -> Result<Option<BoundExpr>> {
        // Released versions also take these words with the schema `pg_catalog`.
        let Some(word) = meridian_planner_syntax::calls::function_name(&call.name) else { return Ok(None) };
        let list = match &call.args {
            FunctionArguments::Subquery(query) if word == "array" => {
                return self.sublink(SublinkKind::Array, query).map(Some);
            }
            FunctionArguments::List(list) => list.args.as_slice(),
            _ => return Ok(None),
        };
        let plain = || {
            let value = |argument| if let (None, Ok(value)) = named(argument) { Some(value) } else { None };
            list.iter().map(value).collect::<Option<Vec<_>>>().ok_or_else(|| syntax(format!("syntax error in {call}")))
        };
        Ok(Some(match word.as_str() {
            "coalesce" => self.choice(ConditionalKind::Coalesce, &plain()?)?,
            "greatest" => self.choice(ConditionalKind::Greatest, &plain()?)?,
            "least" => self.choice(ConditionalKind::Least, &plain()?)?,
            "nullif" => self.choice(ConditionalKind::NullIf, &plain()?)?,
            "grouping" => self.grouping(&plain()?)?,
            "row" if keyword_of(&call.name).is_some() => self.row_of_arguments(list)?,
            "current_timestamp" | "current_time" | "localtimestamp" | "localtime" if list.len() == 1 => {
                self.rounded_clock(&word, plain()?[0])?
            }
            _ => return Ok(None),
        }))
    }

    fn row_of_arguments(&mut self, list: &[ast::FunctionArg]) -> Result<BoundExpr> {
        let mut values = Vec::new();
        for argument in list {
            match named(argument) {
                (None, Ok(value)) => values.extend(self.expanded(value)?),
                (None, Err(FunctionArgExpr::QualifiedWildcard(table))) => {
                    values.extend(self.fields_of_star(table)?);
                }
                _ => return Err(syntax(format!("syntax error at or near \"{argument}\""))),
            }
        }
        Ok(self.row(values))
    }

    /// `current_timestamp(3)`
    fn rounded_clock(&mut self, name: &str, digits: &ast::Expr) -> Result<BoundExpr> {
        let count = digits.to_string().parse().map_err(|_| syntax(format!("syntax error at or near \"{digits}\"")))?;
        let clock = self.built_in(name, Vec::new())?;
        let typmod = Some(Typmod::Modifier(TypeModifier::Digits(kept_digits(count))));
        let to = BoundField { typmod, ..clock.field("") };
        self.cast(clock, &to)
    }

    /// A built-in function of the operands that are there.
    pub(super) fn of_operands(&mut self, name: &str, operands: &[Option<&ast::Expr>]) -> Result<BoundExpr> {
        let values = operands.iter().flatten().map(|value| self.expr(value)).collect::<Result<Vec<_>>>()?;
        let place = values.first().and_then(|first| first.place);
        Ok(BoundExpr { place, ..self.built_in(name, values).map_err(|error| error.at(place))? })
    }

    pub(super) fn extract(&mut self, field: &ast::DateTimeField, value: &ast::Expr) -> Result<BoundExpr> {
        let unit = match field {
            ast::DateTimeField::Custom(name) => name.value.to_lowercase(),
            other => other.to_string().to_lowercase(),
        };
        let value = self.expr(value)?;
        self.built_in("extract", vec![literal(unit), value])
    }

    pub(super) fn substring(
        &mut self,
        name: &str,
        text: &ast::Expr,
        from: Option<&ast::Expr>,
        count: Option<&ast::Expr>,
    ) -> Result<BoundExpr> {
        let (None, Some(count)) = (from, count) else { return self.of_operands(name, &[Some(text), from, count]) };
        let (text, count) = (self.expr(text)?, self.expr(count)?);
        let count = self.cast(count, &integer(0).field(""))?;
        self.built_in(name, vec![text, integer(1), count])
    }

    pub(super) fn trim(&mut self, side: Option<&TrimWhereField>, operands: &[Option<&ast::Expr>]) -> Result<BoundExpr> {
        let name = match side {
            Some(TrimWhereField::Leading) => "ltrim",
            Some(TrimWhereField::Trailing) => "rtrim",
            _ => "btrim",
        };
        self.of_operands(name, operands)
    }

    pub(super) fn written_cast(
        &mut self,
        kind: &ast::CastKind,
        value: &ast::Expr,
        name: &ast::DataType,
    ) -> Result<BoundExpr> {
        let domain = match self.domain_of_elements(name)? {
            Some((domain, base)) => Some((
                Arc::new(DomainType { path: vec![DomainPathStep::Elements], ..DomainType::clone(&domain) }),
                base,
            )),
            None => self.domain_named(name),
        };
        let to = match &domain {
            Some((domain, base)) if domain.path.is_empty() => base.clone(),
            Some((_, base)) => BoundField { value_type: base.value_type.clone().array(), ..base.clone() },
            None if self.names_any_array(name) => return self.cast_to_any_array(value),
            None => self.type_name(name)?,
        };
        let value = self.cast_to(kind, value, &to)?;
        let value = self.with_inner_domains(value, &to.value_type.sql_type(None), &[])?;
        match domain {
            Some((domain, base)) => self.constrained(value, domain, base),
            None => Ok(value),
        }
    }

    /// An array keeps its type. The catalogs' columns of type `anyarray` are texts here, and so is a NULL of that type.
    fn cast_to_any_array(&mut self, value: &ast::Expr) -> Result<BoundExpr> {
        let value = self.expr(value)?;
        if value.value_type.element().is_some() || matches!(value.value_type, ExprType::Text | ExprType::Unknown) {
            return self.known(value);
        }
        let message = format!("cannot cast type {} to anyarray", value.value_type);
        Err(SqlError::new(CANNOT_COERCE, message).at(value.place))
    }

    fn cast_to(&mut self, kind: &ast::CastKind, value: &ast::Expr, to: &BoundField) -> Result<BoundExpr> {
        let value = match (value, &to.value_type) {
            (ast::Expr::Array(array), ExprType::Array(element)) => {
                return self
                    .array(&array.elem, Some(&BoundField { value_type: element.as_ref().clone(), ..to.clone() }));
            }
            _ => self.expr(value)?,
        };
        match (kind, &to.value_type, &value.value_type) {
            (_, ExprType::Record(any), ExprType::Record(_)) if any.fields.is_empty() && any.name.is_none() => Ok(value),
            // Arrow's cast would take the bytes of a value as they are.
            (ast::CastKind::TryCast | ast::CastKind::SafeCast, ..)
                if [&to.value_type, &value.value_type]
                    .iter()
                    .any(|expr_type| needs_type(&expr_type.sql_type(None))) =>
            {
                Err(SqlError::unsupported(format!(
                    "TRY_CAST from {} to {} is not supported",
                    value.value_type, to.value_type
                )))
            }
            (ast::CastKind::TryCast | ast::CastKind::SafeCast, ..) => Ok(BoundExpr {
                typmod: to.typmod,
                ..BoundExpr::new(ExprKind::TryCast(Box::new(self.known(value)?)), to.value_type.clone())
            }),
            _ => self.cast(value, to),
        }
    }
}
