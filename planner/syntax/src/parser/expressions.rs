//! Expressions with operators, by precedence climbing.

use meridian_planner_base::error::SqlError;
use meridian_proto::sqlstate::UNDEFINED_FUNCTION;
use sqlparser::ast::{BinaryOperator, CastKind, Expr, ObjectName, UnaryOperator};
use sqlparser::keywords::Keyword as K;
use sqlparser::tokenizer::Token;

use super::nodes::{enclose, new_cast};
use super::operators::{Precedence, binary_operator, precedence_of_symbol, prefix_operator};
use super::{Parsed, Parser, too_deep};
use crate::keywords::is_bare_label;
use crate::leniency::SyntaxExtension;
use crate::open_matches::extend_pattern;
use crate::types::has_foreign_schema;
use crate::unbuilt::unbuilt;

/// Most operators that apply one after the other. Each adds a level to the tree, over which later passes recurse.
const CHAIN_MAX: usize = 4096;

/// The operators that an expression may have outside of parentheses.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ExprReach {
    Full,
    /// Where AND or IN must end the expression, only symbols and IS DISTINCT FROM: `b_expr` in PostgreSQL's grammar.
    Restricted,
    /// The same after DEFAULT, where NOT NULL or COLLATE must end it.
    ColumnDefault,
}

impl Parser<'_> {
    pub(crate) fn expression(&mut self) -> Parsed<Expr> {
        // Programs send lists of thousands of constants.
        if matches!(self.token_at(1), Token::Comma | Token::RParen)
            && let Some(constant) = self.constant()
        {
            return Ok(Expr::Value(constant));
        }
        self.expression_above(Precedence::Lowest, ExprReach::Full)
    }

    /// The value after DEFAULT in the definition of a column.
    pub(crate) fn column_default(&mut self) -> Parsed<Expr> {
        let lacks_value = self.keyword() == K::DEFAULT || [self.keyword(), self.keyword_at(1)] == [K::NOT, K::NULL];
        if lacks_value && !self.may_be_earlier() {
            return Err(self.error());
        }
        self.expression_above(Precedence::Lowest, ExprReach::ColumnDefault)
    }

    /// An expression whose operators all bind more tightly than `floor`.
    pub(super) fn expression_above(&mut self, floor: Precedence, reach: ExprReach) -> Parsed<Expr> {
        self.nested(|parser| parser.chain(floor, reach))
    }

    fn chain(&mut self, floor: Precedence, reach: ExprReach) -> Parsed<Expr> {
        let is_item = self.item_start == Some(self.position());
        let mut left = self.operand(reach)?;
        let mut unchained = None;

        for _ in 0..=CHAIN_MAX {
            let Some(precedence) = self.next_precedence() else { return Ok(left) };
            if precedence <= floor || (is_item && self.is_label_next()) || !self.reaches(precedence, reach) {
                return Ok(left);
            }
            if unchained == Some(precedence) {
                self.require(SyntaxExtension::ChainedComparison)?;
            }

            let is_qualified = self.keyword() == K::OPERATOR;
            left = self.operation(left, precedence, reach)?;
            if self.may_be_earlier() {
                extend_pattern(&mut left);
            }
            unchained = if is_unchained(&left, precedence) { Some(precedence) } else { None };

            // A stored text is read with the precedence that this form had in 0.3.0.
            let is_new_form = is_qualified && precedence == Precedence::Other;
            if is_new_form && (floor == Precedence::Pattern || self.next_precedence() == Some(Precedence::Other)) {
                left = enclose(left);
            }
        }
        Err(too_deep())
    }

    /// Whether a word such as AND or LIKE is the label of an item, since no operand follows it.
    fn is_label_next(&self) -> bool {
        let is_doubtful = matches!(self.token_at(1), Token::Word(next) if next.keyword != K::FROM && !self.is_strict);
        matches!(self.token(), Token::Word(word) if is_bare_label(word)) && self.ends_item(1) && !is_doubtful
    }

    fn reaches(&mut self, precedence: Precedence, reach: ExprReach) -> bool {
        if reach == ExprReach::Full {
            return true;
        }
        let is_extension = match [0, 1, 2].map(|ahead| self.keyword_at(ahead)) {
            _ if !matches!(self.token(), Token::Word(_)) => return true,
            [K::OPERATOR, ..] | [K::IS, K::DISTINCT, _] | [K::IS, K::NOT, K::DISTINCT] => return true,
            [K::COLLATE, ..] | [K::NOT, K::NULL, _] if reach == ExprReach::ColumnDefault => false,
            _ => reach == ExprReach::ColumnDefault || precedence > Precedence::Pattern,
        };
        is_extension && self.accepts(SyntaxExtension::MissingParentheses)
    }

    /// A primary, or an operator before a value.
    fn operand(&mut self, reach: ExprReach) -> Parsed<Expr> {
        if let Some((_, symbol)) = self.qualified_operator() {
            let value = self.expression_above(Precedence::Other, reach)?;
            return prefixed(symbol, enclose(value));
        }

        let symbol = self.token();
        let floor = match precedence_of_symbol(symbol) {
            Some(Precedence::Sum) => Precedence::Sign,
            Some(Precedence::Other) => Precedence::Other,
            _ if self.keyword() == K::NOT && *self.token_at(1) != Token::Period => return self.negation(reach),
            _ => return self.primary(),
        };
        self.skip(1);
        prefixed(symbol, self.expression_above(floor, reach)?)
    }

    fn negation(&mut self, reach: ExprReach) -> Parsed<Expr> {
        if reach != ExprReach::Full {
            self.require(SyntaxExtension::MissingParentheses)?;
        }
        self.skip(1);

        // Releases up to 0.3.0 read NOT EXISTS as one word, and a stored text is read like that.
        let begins_with_exists = self.keyword() == K::EXISTS && self.opens_at(1);
        let is_one_word = begins_with_exists && self.may_be_earlier();
        let value = match self.expression_above(if is_one_word { Precedence::Cast } else { Precedence::Not }, reach)? {
            Expr::Exists { subquery, negated: false } => return Ok(Expr::Exists { subquery, negated: true }),
            value if begins_with_exists => enclose(value),
            value => value,
        };
        Ok(Expr::UnaryOp { op: UnaryOperator::Not, expr: Box::new(value) })
    }

    /// Reads the operator that comes next, with its right side.
    fn operation(&mut self, left: Expr, precedence: Precedence, reach: ExprReach) -> Parsed<Expr> {
        match precedence {
            Precedence::Or | Precedence::And => {
                let op = if precedence == Precedence::Or { BinaryOperator::Or } else { BinaryOperator::And };
                self.skip(1);
                Ok(binary(left, op, self.expression_above(precedence, reach)?))
            }
            Precedence::Is => self.is_test(left, reach),
            Precedence::Pattern if self.keyword() != K::OPERATOR => self.pattern_test(left, reach),
            Precedence::TimeZone => {
                self.skip(2);
                self.expect_keyword(K::ZONE)?;
                let time_zone = Box::new(self.expression_above(precedence, reach)?);
                Ok(Expr::AtTimeZone { timestamp: Box::new(left), time_zone })
            }
            Precedence::Collate => {
                self.skip(1);
                Ok(Expr::Collate { expr: Box::new(left), collation: self.collation()? })
            }
            Precedence::Cast => {
                self.skip(1);
                Ok(new_cast(CastKind::DoubleColon, left, self.data_type()?))
            }
            _ => self.symbol_operation(left, precedence, reach),
        }
    }

    /// The name after COLLATE.
    pub(super) fn collation(&mut self) -> Parsed<ObjectName> {
        let collation = self.relation_name()?;
        if has_foreign_schema(&collation) {
            self.ignore("the schema of a collation");
        }
        Ok(collation)
    }

    fn symbol_operation(&mut self, left: Expr, precedence: Precedence, reach: ExprReach) -> Parsed<Expr> {
        let symbol = self.token();
        if *symbol == Token::Mul && self.compares_bytes() {
            return Err(unbuilt("a comparison of rows by their bytes"));
        }

        let op = if let Some((mut parts, symbol)) = self.qualified_operator() {
            parts.push(symbol.to_string());
            BinaryOperator::PGCustomBinaryOperator(parts)
        } else if self.eat_keyword(K::OPERATOR) {
            self.skip(1);
            return Err(self.error());
        } else {
            self.skip(1);
            binary_operator(symbol)
        };

        if self.begins_quantifier() {
            return self.quantified_comparison(left, op, reach);
        }
        Ok(binary(left, op, self.expression_above(precedence, reach)?))
    }

    /// Whether a star is the start of an operator such as `*=`, which comes as two tokens.
    fn compares_bytes(&self) -> bool {
        let [star, next, ..] = self.rest() else { return false };
        precedence_of_symbol(&next.token) == Some(Precedence::Comparison) && star.span.end == next.span.start
    }
}

/// Whether PostgreSQL lets no operator of the same precedence follow an operation, as in `a < b < c`.
fn is_unchained(operation: &Expr, precedence: Precedence) -> bool {
    match operation {
        Expr::BinaryOp { .. } => precedence == Precedence::Comparison,
        Expr::IsDistinctFrom(..) | Expr::IsNotDistinctFrom(..) | Expr::Between { .. } | Expr::SimilarTo { .. } => true,
        Expr::Like { any, negated: _, expr: _, pattern: _, escape_char: _ }
        | Expr::ILike { any, negated: _, expr: _, pattern: _, escape_char: _ } => !any,
        _ => false,
    }
}

pub(super) fn binary(left: Expr, op: BinaryOperator, right: Expr) -> Expr {
    Expr::BinaryOp { left: Box::new(left), op, right: Box::new(right) }
}

fn prefixed(symbol: &Token, value: Expr) -> Parsed<Expr> {
    match prefix_operator(symbol) {
        Some(op) => Ok(Expr::UnaryOp { op, expr: Box::new(value) }),
        None => Err(SqlError::new(UNDEFINED_FUNCTION, format!("operator does not exist: {symbol} before a value"))),
    }
}
