//! The tokens of operators, and their precedence
//! (<https://www.postgresql.org/docs/15/sql-syntax-lexical.html#SQL-PRECEDENCE>).

use sqlparser::ast::{BinaryOperator, UnaryOperator};
use sqlparser::keywords::Keyword as K;
use sqlparser::tokenizer::Token;

use super::Parser;
use super::names::is_string;
use crate::keywords::is_spelled;
use crate::name::{ident, identifier};

/// The loosest comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Precedence {
    Lowest,
    Or,
    And,
    Not,
    Is,
    Comparison,
    /// BETWEEN, IN, LIKE and their kin.
    Pattern,
    /// Any operator without a level of its own.
    Other,
    Sum,
    Product,
    Power,
    TimeZone,
    Collate,
    Sign,
    Cast,
}

impl<'a> Parser<'a> {
    /// The precedence of the operator that follows an operand; `None` if none does.
    pub(super) fn next_precedence(&self) -> Option<Precedence> {
        let Token::Word(word) = self.token() else { return precedence_of_symbol(self.token()) };
        Some(match (word.keyword, self.keyword_at(1)) {
            (K::OR, _) => Precedence::Or,
            (K::AND, _) => Precedence::And,
            (K::IS | K::NOTNULL, _) => Precedence::Is,
            (K::NOT, K::NULL) if !self.is_strict => Precedence::Is,
            (K::IN | K::BETWEEN | K::LIKE | K::ILIKE | K::OVERLAPS, _) | (K::SIMILAR, K::TO) => Precedence::Pattern,
            (K::NOT, K::IN | K::BETWEEN | K::LIKE | K::ILIKE | K::SIMILAR) => Precedence::Pattern,
            (K::AT, K::TIME) => Precedence::TimeZone,
            (K::COLLATE, _) => Precedence::Collate,
            // Releases up to 0.3.0 let this form bind as loosely as LIKE.
            (K::OPERATOR, _) if self.opens_at(1) && self.may_be_earlier() => Precedence::Pattern,
            (K::OPERATOR, _) if self.opens_at(1) => Precedence::Other,
            _ if is_spelled(word, "isnull") => Precedence::Is,
            _ => return None,
        })
    }

    /// Reads `OPERATOR(schema.+)`. Returns the parts before the symbol, and the symbol.
    pub(super) fn qualified_operator(&mut self) -> Option<(Vec<String>, &'a Token)> {
        if self.keyword() != K::OPERATOR || !self.opens_at(1) {
            return None;
        }

        let mut schemas = Vec::new();
        let mut ahead = 2;
        while let (Token::Word(schema), Token::Period) = (self.token_at(ahead), self.token_at(ahead + 1)) {
            schemas.push(ident(&identifier(&schema.to_ident(self.span()))).to_string());
            ahead += 2;
        }
        let symbol = self.token_at(ahead);
        if !is_symbol(symbol) || *self.token_at(ahead + 1) != Token::RParen {
            return None;
        }
        self.skip(ahead + 2);
        Some((schemas, symbol))
    }
}

/// Whether a token is an operator that is written with symbols.
pub(super) fn is_symbol(token: &Token) -> bool {
    precedence_of_symbol(token).is_some_and(|precedence| precedence != Precedence::Cast)
}

pub(super) fn precedence_of_symbol(token: &Token) -> Option<Precedence> {
    Some(match token {
        Token::Eq | Token::Neq | Token::Lt | Token::LtEq | Token::Gt | Token::GtEq => Precedence::Comparison,
        // PostgreSQL has neither of these two.
        Token::DoubleEq | Token::Spaceship => Precedence::Comparison,
        Token::Plus | Token::Minus => Precedence::Sum,
        Token::Mul | Token::Div | Token::Mod => Precedence::Product,
        Token::Caret => Precedence::Power,
        Token::DoubleColon => Precedence::Cast,
        Token::Char('`') => Precedence::Other,

        Token::EOF | Token::Comma | Token::SemiColon | Token::Period | Token::Colon | Token::Char(_) => return None,
        Token::LParen | Token::RParen | Token::LBracket | Token::RBracket => return None,
        Token::LBrace | Token::RBrace | Token::Backslash | Token::Assignment | Token::RArrow => return None,
        Token::Word(_) | Token::Number(..) | Token::Placeholder(_) | Token::NationalStringLiteral(_) => return None,
        Token::HexStringLiteral(_) | Token::SingleQuotedByteStringLiteral(_) => return None,
        other if is_string(other) => return None,
        _ => Precedence::Other,
    })
}

pub(super) fn binary_operator(symbol: &Token) -> BinaryOperator {
    match symbol {
        Token::Eq | Token::DoubleEq => BinaryOperator::Eq,
        Token::Neq => BinaryOperator::NotEq,
        Token::Lt => BinaryOperator::Lt,
        Token::LtEq => BinaryOperator::LtEq,
        Token::Gt => BinaryOperator::Gt,
        Token::GtEq => BinaryOperator::GtEq,
        Token::Spaceship => BinaryOperator::Spaceship,
        Token::Plus => BinaryOperator::Plus,
        Token::Minus => BinaryOperator::Minus,
        Token::Mul => BinaryOperator::Multiply,
        Token::Div => BinaryOperator::Divide,
        Token::Mod => BinaryOperator::Modulo,
        Token::Caret => BinaryOperator::PGExp,
        Token::StringConcat => BinaryOperator::StringConcat,
        Token::Arrow => BinaryOperator::Arrow,
        Token::LongArrow => BinaryOperator::LongArrow,
        other => BinaryOperator::Custom(other.to_string()),
    }
}

/// `None` if no type has such an operator.
pub(super) fn prefix_operator(symbol: &Token) -> Option<UnaryOperator> {
    Some(match symbol {
        Token::Minus => UnaryOperator::Minus,
        Token::Plus => UnaryOperator::Plus,
        Token::Tilde => UnaryOperator::BitwiseNot,
        Token::AtSign => UnaryOperator::PGAbs,
        Token::PGSquareRoot => UnaryOperator::PGSquareRoot,
        Token::PGCubeRoot => UnaryOperator::PGCubeRoot,
        Token::DoubleExclamationMark => UnaryOperator::PGPrefixFactorial,
        Token::Sharp => UnaryOperator::Hash,
        Token::AtDashAt => UnaryOperator::AtDashAt,
        Token::AtAt => UnaryOperator::DoubleAt,
        Token::QuestionMarkDash => UnaryOperator::QuestionDash,
        Token::QuestionPipe => UnaryOperator::QuestionPipe,
        _ => return None,
    })
}
