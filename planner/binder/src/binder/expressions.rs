//! Sends each form of expression to the module that binds it.

use meridian_pgtypes::DynamicAbbreviation;
use meridian_planner_base::error::SourceLocation;
use meridian_planner_base::supervision::checkpoint;
use meridian_proto::SqlType;
use sqlparser::ast::{self, Expr as Syntax};

use super::Binder;
use super::clause::ClauseKind;
use super::conditions::LikePredicate;
use super::errors::{as_misplaced, foreign_syntax, place_of, place_of_name, syntax};
use super::keyword_calls::BARE;
use super::operators::{not, symbol_of};
use crate::tree::{BoundExpr, IsTest, SublinkKind};
use crate::types::{BIT, BoundField, ExprType};
use crate::{Result, deeper};

impl Binder<'_> {
    pub(super) fn expr(&mut self, written: &Syntax) -> Result<BoundExpr> {
        checkpoint();
        let place = own_place(written);
        if let Some(variable) = self.written_variable(written)? {
            return Ok(BoundExpr { place, ..variable });
        }
        let bound = deeper(|| self.value_form(written)).map_err(|error| error.at(place))?;
        Ok(BoundExpr { place: place.or(bound.place), ..bound })
    }

    pub(super) fn condition(&mut self, written: &Syntax, clause: ClauseKind) -> Result<BoundExpr> {
        let value = self.in_clause(clause, |binder| binder.expr(written))?;
        self.check_no_range_of_addresses(&value)?;
        self.boolean(value, clause.keyword())
    }

    fn value_form(&mut self, written: &Syntax) -> Result<BoundExpr> {
        match written {
            Syntax::Identifier(word) if word.quote_style.is_none() => self.word(word),
            Syntax::Identifier(name) => self.name(std::slice::from_ref(name)),
            Syntax::CompoundIdentifier(parts) => self.name(parts),
            Syntax::CompoundFieldAccess { root, access_chain } => self.access(root, access_chain),
            Syntax::QualifiedWildcard(name, _) => self.starred_row(name),
            Syntax::Value(value) => self.value(&value.value, super::errors::place_of(value.span)),
            Syntax::Nested(inner) => self.expr(inner),
            Syntax::BinaryOp { left, op, right } => self.operation(written, left, op, right),
            Syntax::UnaryOp { op, expr } => self.unary(*op, expr),
            Syntax::Function(call) => self.function(call),
            Syntax::Cast { kind, expr, data_type, format: None } => self.written_cast(kind, expr, data_type),
            // Before a literal, the keyword does not mean a length of 1.
            Syntax::TypedString(ast::TypedString {
                data_type:
                    data_type @ (ast::DataType::Bit(None) | ast::DataType::Char(None) | ast::DataType::Character(None)),
                value,
                uses_odbc_syntax: _,
            }) => {
                let text = self.expr(&Syntax::Value(value.clone()))?;
                let unlimited = if matches!(data_type, ast::DataType::Bit(_)) { BIT } else { ExprType::Char };
                self.cast(text, &BoundField::new("", unlimited))
            }
            Syntax::TypedString(ast::TypedString { data_type, value, uses_odbc_syntax: _ }) => {
                self.written_cast(&ast::CastKind::Cast, &Syntax::Value(value.clone()), data_type)
            }
            Syntax::Interval(interval) => self.interval(interval),
            Syntax::Case { operand, conditions, else_result, case_token: _, end_token: _ } => {
                self.case(operand.as_deref(), conditions, else_result.as_deref())
            }
            Syntax::Array(ast::Array { elem, named: _ }) => self.array(elem, None),
            Syntax::Tuple(items) => {
                let values = items.iter().map(|item| self.expanded(item)).collect::<Result<Vec<_>>>()?;
                Ok(self.row(values.concat()))
            }
            Syntax::Subquery(query) => self.sublink(SublinkKind::Value, query),
            Syntax::Collate { expr, collation } => self.collate(expr, collation),
            other => self.condition_form(other),
        }
    }

    fn condition_form(&mut self, written: &Syntax) -> Result<BoundExpr> {
        match written {
            Syntax::IsNull(value) => self.is_null(value, IsTest::Null),
            Syntax::IsNotNull(value) => self.is_null(value, IsTest::NotNull),
            Syntax::IsTrue(value) => self.is_truth(value, IsTest::True, "IS TRUE"),
            Syntax::IsNotTrue(value) => self.is_truth(value, IsTest::NotTrue, "IS NOT TRUE"),
            Syntax::IsFalse(value) => self.is_truth(value, IsTest::False, "IS FALSE"),
            Syntax::IsNotFalse(value) => self.is_truth(value, IsTest::NotFalse, "IS NOT FALSE"),
            Syntax::IsUnknown(value) => self.is_truth(value, IsTest::Null, "IS UNKNOWN"),
            Syntax::IsNotUnknown(value) => self.is_truth(value, IsTest::NotNull, "IS NOT UNKNOWN"),
            Syntax::IsDistinctFrom(left, right) => self.is_distinct(left, right),
            Syntax::IsNotDistinctFrom(left, right) => self.is_distinct(left, right).map(not),
            Syntax::Between { expr, negated, low, high } => self.between(expr, [low, high], *negated),
            Syntax::In { expr, target: ast::InTarget::List(list), negated, global: false } => {
                self.in_list(expr, list, *negated)
            }
            Syntax::In { expr, target: ast::InTarget::Subquery(subquery), negated, global: false } => {
                let value = self.expr(expr)?;
                self.quantified_query(if *negated { "<>" } else { "=" }, value, subquery, *negated)
            }
            Syntax::AnyOp { left, compare_op, right, is_some: _ } | Syntax::AllOp { left, compare_op, right } => {
                let value = self.expr(left)?;
                let value = self.operand_of(compare_op, value)?;
                self.quantifier(&symbol_of(compare_op), value, right, matches!(written, Syntax::AllOp { .. }))
            }
            Syntax::Exists { subquery, negated } => {
                self.sublink(SublinkKind::Exists, subquery).map(|found| if *negated { not(found) } else { found })
            }
            Syntax::Like { negated, any, expr, pattern, escape_char }
            | Syntax::ILike { negated, any, expr, pattern, escape_char } => {
                let (escape, is_negated, is_any) = (escape_char.as_deref(), *negated, *any);
                let like = LikePredicate { value: expr, pattern, escape, is_negated, is_any, is_similar: false };
                self.like(if matches!(written, Syntax::Like { .. }) { "~~" } else { "~~*" }, &like, "like_escape")
            }
            Syntax::SimilarTo { negated, expr, pattern, escape_char } => {
                let (escape, is_negated) = (escape_char.as_deref(), *negated);
                let like = LikePredicate { value: expr, pattern, escape, is_negated, is_any: false, is_similar: true };
                self.like("~", &like, "similar_to_escape")
            }
            other => self.call_form(other),
        }
    }

    fn call_form(&mut self, written: &Syntax) -> Result<BoundExpr> {
        match written {
            Syntax::AtTimeZone { timestamp, time_zone } => {
                let zone = self.expr(time_zone)?;
                let time = self.expr(timestamp)?;
                let has_history = matches!(&zone.node, crate::tree::ExprKind::Literal(Some(name)) if DynamicAbbreviation::find(name).is_some());
                if has_history && !matches!(time.value_type.sql_type(None), SqlType::Time | SqlType::Packed(_)) {
                    return self.built_in("_at_abbreviation", vec![zone, time]);
                }
                self.built_in("timezone", vec![self.abbreviated(&zone).unwrap_or(zone), time])
            }
            Syntax::Extract { field, expr, syntax: _ } => self.extract(field, expr),
            Syntax::Position { expr, r#in } => self.of_operands("position", &[Some(r#in), Some(expr)]),
            Syntax::Substring { expr, substring_from, substring_for, shorthand, special: _ } => {
                let name = if *shorthand { "substr" } else { "substring" };
                self.substring(name, expr, substring_from.as_deref(), substring_for.as_deref())
            }
            Syntax::Trim { trim_where, trim_what, expr, trim_characters } => {
                let letters = trim_characters.iter().flatten().map(Some);
                let operands: Vec<_> = [Some(expr.as_ref()), trim_what.as_deref()].into_iter().chain(letters).collect();
                self.trim(trim_where.as_ref(), &operands)
            }
            Syntax::Overlay { expr, overlay_what, overlay_from, overlay_for } => self
                .of_operands("overlay", &[Some(expr), Some(overlay_what), Some(overlay_from), overlay_for.as_deref()]),
            Syntax::Wildcard(_) => Err(syntax("syntax error at or near \"*\"")),
            other => Err(foreign_syntax(other)),
        }
    }

    fn word(&mut self, word: &ast::Ident) -> Result<BoundExpr> {
        self.name(std::slice::from_ref(word)).or_else(|error| match word.value.to_ascii_lowercase().as_str() {
            name if BARE.contains(&name) => self.built_in(name, Vec::new()),
            "default" => Err(syntax("DEFAULT is not allowed in this context")),
            _ => Err(as_misplaced(error, word)),
        })
    }
}

/// The place of an expression that begins with a token of its own.
fn own_place(written: &Syntax) -> Option<SourceLocation> {
    match written {
        Syntax::Identifier(name) => place_of(name.span),
        Syntax::CompoundIdentifier(parts) => place_of(parts.first()?.span),
        Syntax::Value(value) => place_of(value.span),
        Syntax::Function(call) => place_of_name(&call.name),
        Syntax::Case { case_token, end_token: _, operand: _, conditions: _, else_result: _ } => {
            place_of(case_token.0.span)
        }
        _ => None,
    }
}
