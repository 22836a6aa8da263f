//! The columns and expressions of an index, as CREATE INDEX and ON CONFLICT list them.

use sqlparser::ast::{Expr, ObjectName, OrderBySort};
use sqlparser::keywords::Keyword as K;
use sqlparser::tokenizer::Token;

use super::nodes::enclose;
use super::{Parsed, Parser};
use crate::keywords::WordClass;
use crate::leniency::SyntaxExtension;

pub(crate) struct IndexElement {
    /// The column or the expression, with its parentheses and its COLLATE.
    pub value: Expr,
    pub class: Option<ObjectName>,
    pub is_descending: bool,
    pub nulls_first: Option<bool>,
}

impl Parser<'_> {
    pub(crate) fn index_element(&mut self) -> Parsed<IndexElement> {
        let mut value = self.indexed_value()?;
        if self.eat_keyword(K::COLLATE) {
            value = Expr::Collate { expr: Box::new(value), collation: self.collation()? };
        }

        let is_name = matches!(self.token(), Token::Word(word) if WordClass::of(word).names_column());
        let has_class = is_name && !self.begins_nulls_order();
        let class = if has_class { Some(self.relation_name()?) } else { None };
        if has_class && self.opens_at(0) {
            self.skip_options()?;
        }

        let is_descending = self.sort_direction() == Some(OrderBySort::Desc);
        Ok(IndexElement { value, class, is_descending, nulls_first: self.nulls_order() })
    }

    /// PostgreSQL demands parentheses around all but a column or a call.
    pub(crate) fn indexed_value(&mut self) -> Parsed<Expr> {
        let is_call = matches!(self.token(), Token::Word(_)) && self.opens_at(self.name_length());
        let is_column = match self.token_at(1) {
            Token::Word(_) if self.keyword() == K::INTERVAL => true,
            Token::Word(_) => self.is_strict,
            _ => !is_call && self.is_strict,
        };

        let value = match self.token() {
            Token::LParen if self.is_strict => enclose(self.parenthesized(Self::expression)?),
            _ if is_column => Expr::Identifier(self.column_name()?),
            _ if self.is_strict => self.nested(Self::atom)?,
            _ => self.expression()?,
        };
        let is_standard = match &value {
            Expr::Function(call) => call.over.is_none() && call.filter.is_none() && call.within_group.is_empty(),
            other => self.is_strict || matches!(other, Expr::Identifier(_) | Expr::Nested(_)),
        };
        if !is_standard {
            self.require(SyntaxExtension::MissingParentheses)?;
        }
        Ok(value)
    }

    /// Skips `(name = value, ...)`, the options of an index or of an operator class.
    pub(crate) fn skip_options(&mut self) -> Parsed<()> {
        let option = |parser: &mut Self| -> Parsed<()> {
            parser.label()?;
            if parser.eat(&Token::Period) {
                parser.label()?;
            }
            if !parser.eat(&Token::Eq) {
                return Ok(());
            }

            let has_sign = parser.eat(&Token::Minus) || parser.eat(&Token::Plus);
            match parser.constant() {
                Some(_) => Ok(()),
                None if has_sign => Err(parser.error()),
                None => parser.label().map(drop),
            }
        };
        self.parenthesized_list(option).map(drop)
    }
}
