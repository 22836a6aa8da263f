//! The operators that are words: IS, BETWEEN, IN, LIKE and their kin, and ANY and ALL.

use sqlparser::ast::{BinaryOperator, Expr, FunctionArguments, Ident, InTarget, NormalizationForm, Value};
use sqlparser::keywords::Keyword as K;

use super::expressions::{ExprReach, binary};
use super::nodes::{enclose, has_aggregate_clause, into_query, new_call, positional_arguments, without_parentheses};
use super::operators::Precedence;
use super::{Parsed, Parser};
use crate::extra_nodes::ExprPrefix;
use crate::leniency::SyntaxExtension;
use crate::unbuilt::unbuilt;

impl Parser<'_> {
    pub(super) fn is_test(&mut self, value: Expr, reach: ExprReach) -> Parsed<Expr> {
        let value = Box::new(value);
        if self.eat_word("isnull") {
            return Ok(Expr::IsNull(value));
        }
        if self.eat_keyword(K::NOTNULL) || self.eat_extension(&["not", "null"], SyntaxExtension::MissingWord) {
            return Ok(Expr::IsNotNull(value));
        }

        self.expect_keyword(K::IS)?;
        let negated = self.eat_keyword(K::NOT);
        let test: fn(Box<Expr>) -> Expr = match (self.keyword(), negated) {
            (K::NULL, false) => Expr::IsNull,
            (K::NULL, true) => Expr::IsNotNull,
            (K::TRUE, false) => Expr::IsTrue,
            (K::TRUE, true) => Expr::IsNotTrue,
            (K::FALSE, false) => Expr::IsFalse,
            (K::FALSE, true) => Expr::IsNotFalse,
            (K::UNKNOWN, false) => Expr::IsUnknown,
            (K::UNKNOWN, true) => Expr::IsNotUnknown,
            (K::DISTINCT, _) => {
                self.skip(1);
                self.expect_keyword(K::FROM)?;
                let other = Box::new(self.expression_above(Precedence::Is, reach)?);
                let test = if negated { Expr::IsNotDistinctFrom } else { Expr::IsDistinctFrom };
                return Ok(test(value, other));
            }
            _ if self.is_word("document") => return Err(unbuilt("XML")),
            _ => return Ok(Expr::IsNormalized { expr: value, form: self.normal_form()?, negated }),
        };
        self.skip(1);
        Ok(test(value))
    }

    /// `[form] NORMALIZED`
    fn normal_form(&mut self) -> Parsed<Option<NormalizationForm>> {
        let form = match self.keyword() {
            K::NFC => Some(NormalizationForm::NFC),
            K::NFD => Some(NormalizationForm::NFD),
            K::NFKC => Some(NormalizationForm::NFKC),
            K::NFKD => Some(NormalizationForm::NFKD),
            _ => None,
        };
        self.skip(usize::from(form.is_some()));
        self.expect_keyword(K::NORMALIZED)?;
        Ok(form)
    }

    pub(super) fn pattern_test(&mut self, value: Expr, reach: ExprReach) -> Parsed<Expr> {
        let negated = self.eat_keyword(K::NOT);
        match self.keyword() {
            K::IN => self.membership(value, negated),
            K::BETWEEN => self.between(value, negated, reach),
            K::OVERLAPS => self.overlap(value, reach),
            K::SIMILAR => self.similarity(value, negated, reach),
            _ => self.like(value, negated, reach),
        }
    }

    fn membership(&mut self, value: Expr, negated: bool) -> Parsed<Expr> {
        self.skip(1);
        let expr = Box::new(value);
        let list = match self.enclosed()? {
            Expr::Tuple(list) => list,
            only if matches!(without_parentheses(&only), Expr::Subquery(_)) => {
                let subquery = into_query(only).expect("the expression is a subquery");
                return Ok(Expr::In { expr, target: InTarget::Subquery(subquery), negated, global: false });
            }
            Expr::Nested(only) => vec![*only],
            only => vec![only],
        };
        Ok(Expr::In { expr, target: InTarget::List(list), negated, global: false })
    }

    fn between(&mut self, value: Expr, negated: bool, reach: ExprReach) -> Parsed<Expr> {
        self.skip(1);
        let is_symmetric = !self.eat_keyword(K::ASYMMETRIC) && self.eat_keyword(K::SYMMETRIC);
        let low = self.expression_above(Precedence::Lowest, ExprReach::Restricted)?;
        self.expect_keyword(K::AND)?;
        let high = self.expression_above(Precedence::Pattern, reach)?;

        let low = if is_symmetric { ExprPrefix::Symmetric.put_before(low) } else { low };
        Ok(Expr::Between { expr: Box::new(value), negated, low: Box::new(low), high: Box::new(high) })
    }

    fn overlap(&mut self, left: Expr, reach: ExprReach) -> Parsed<Expr> {
        if !is_row(&left) {
            return Err(self.error());
        }
        self.skip(1);
        let right = self.expression_above(Precedence::Cast, reach)?;
        if !is_row(&right) {
            return Err(self.error());
        }
        Ok(binary(left, BinaryOperator::Overlaps, right))
    }

    fn similarity(&mut self, value: Expr, negated: bool, reach: ExprReach) -> Parsed<Expr> {
        self.skip(1);
        self.expect_keyword(K::TO)?;
        if self.begins_quantifier() {
            self.reject_unless_legacy("SIMILAR TO with ANY or ALL")?;
        }
        let pattern = Box::new(self.expression_above(Precedence::Pattern, reach)?);
        Ok(Expr::SimilarTo { negated, expr: Box::new(value), pattern, escape_char: self.escape(reach)? })
    }

    fn like(&mut self, value: Expr, negated: bool, reach: ExprReach) -> Parsed<Expr> {
        let ignores_case = self.keyword() == K::ILIKE;
        self.skip(1);

        let any = self.keyword() == K::ANY || (self.keyword() == K::SOME && self.opens_at(1));
        let is_quantified = any || self.begins_quantifier();
        let pattern =
            if is_quantified { self.patterns(reach)? } else { self.expression_above(Precedence::Pattern, reach)? };
        let mut escape_char = if is_quantified && self.is_strict { None } else { self.escape(reach)? };
        if is_quantified && let Some(escape) = escape_char.take() {
            self.check_idle_escape(&escape)?;
        }

        let expr = Box::new(value);
        let pattern = Box::new(pattern);
        Ok(match ignores_case {
            true => Expr::ILike { negated, any, expr, pattern, escape_char },
            false => Expr::Like { negated, any, expr, pattern, escape_char },
        })
    }

    /// The right side of `LIKE ANY` or `LIKE ALL`. The node has no field for ALL, which becomes a call.
    fn patterns(&mut self, reach: ExprReach) -> Parsed<Expr> {
        let is_all = self.keyword() == K::ALL;
        self.skip(1);
        if !is_all && !self.is_strict {
            let patterns = self.expression_above(Precedence::Pattern, reach)?;
            if matches!(patterns, Expr::Nested(_) | Expr::Subquery(_)) {
                return Ok(patterns);
            }
            self.accepts(SyntaxExtension::MissingParentheses);
            return Ok(enclose(patterns));
        }

        let arguments = match self.array_or_query()? {
            query @ Expr::Subquery(_) if !is_all => return Ok(query),
            array if !is_all => return Ok(enclose(array)),
            Expr::Subquery(query) => FunctionArguments::Subquery(query),
            array => positional_arguments(vec![array]),
        };
        let mut call = new_call(Ident::new("ALL").into(), arguments);
        if !self.is_strict {
            self.call_clauses(&mut call)?;
        }
        if has_aggregate_clause(&call) {
            self.reject_unless_legacy("an aggregate's clause with ALL")?;
        }
        if call.null_treatment.is_some() {
            self.ignore("IGNORE NULLS or RESPECT NULLS");
        }
        Ok(Expr::Function(call))
    }

    fn escape(&mut self, reach: ExprReach) -> Parsed<Option<Box<Expr>>> {
        self.clause(&[K::ESCAPE], |parser| parser.expression_above(Precedence::Pattern, reach).map(Box::new))
    }

    /// ESCAPE has no effect on an array of patterns, so it may only name the usual character.
    fn check_idle_escape(&mut self, escape: &Expr) -> Parsed<()> {
        let letter = if let Expr::Value(letter) = escape { Value::into_string(letter.value.clone()) } else { None };
        if letter.as_deref() != Some("\\") {
            return self.reject_unless_legacy("ESCAPE with ANY or ALL");
        }
        self.ignore("ESCAPE with ANY or ALL");
        self.require(SyntaxExtension::IdleClause)
    }

    pub(super) fn begins_quantifier(&self) -> bool {
        matches!(self.keyword(), K::ANY | K::SOME | K::ALL) && (self.is_strict || self.opens_at(1))
    }

    /// `ANY (array or query)` after its operator.
    pub(super) fn quantified_comparison(
        &mut self,
        left: Expr,
        compare_op: BinaryOperator,
        reach: ExprReach,
    ) -> Parsed<Expr> {
        if reach != ExprReach::Full {
            self.require(SyntaxExtension::MissingParentheses)?;
        }
        let quantifier = self.keyword();
        self.skip(1);

        let left = Box::new(left);
        let right = Box::new(self.array_or_query()?);
        Ok(match quantifier {
            K::ALL => Expr::AllOp { left, compare_op, right },
            _ => Expr::AnyOp { left, compare_op, right, is_some: quantifier == K::SOME },
        })
    }

    /// The contents of the parentheses after ANY or ALL.
    fn array_or_query(&mut self) -> Parsed<Expr> {
        self.parenthesized(Self::value_or_query).map(|enclosed| match enclosed {
            Expr::Nested(array) => *array,
            query => query,
        })
    }
}

fn is_row(value: &Expr) -> bool {
    match without_parentheses(value) {
        Expr::Function(call) => call.name.to_string().eq_ignore_ascii_case("row"),
        other => matches!(other, Expr::Tuple(_)),
    }
}
