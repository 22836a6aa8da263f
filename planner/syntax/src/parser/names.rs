//! Names, by the classes of keywords that PostgreSQL allows in each place.

use meridian_planner_base::error::SqlError;
use meridian_proto::sqlstate::SYNTAX_ERROR;
use sqlparser::ast::{Ident, ObjectName};
use sqlparser::keywords::Keyword as K;
use sqlparser::tokenizer::Token;

use super::{Parsed, Parser};
use crate::current_database::check_database;
use crate::keywords::{WordClass, ends_select_list, follows_operand};
use crate::leniency::SyntaxExtension;
use crate::name::identifier;

impl Parser<'_> {
    /// The name of a column, a table or an alias: `ColId` in PostgreSQL's grammar.
    pub(crate) fn column_name(&mut self) -> Parsed<Ident> {
        self.name_of_class(WordClass::names_column)
    }

    /// Like [`Self::column_name`], in lower case unless quoted.
    pub(crate) fn folded_name(&mut self) -> Parsed<String> {
        self.column_name().map(|name| identifier(&name))
    }

    /// The name of a function, a type or an argument.
    pub(super) fn function_name(&mut self) -> Parsed<Ident> {
        self.name_of_class(WordClass::names_function)
    }

    /// A name after AS or a period, where any word is one.
    pub(super) fn label(&mut self) -> Parsed<Ident> {
        self.name_of_class(|_| true)
    }

    fn name_of_class(&mut self, is_allowed: fn(WordClass) -> bool) -> Parsed<Ident> {
        let span = self.span();
        let name = match self.token() {
            Token::Word(word) => {
                if !is_allowed(WordClass::of(word)) || self.begins_nulls_order() {
                    self.require(SyntaxExtension::ReservedName)?;
                }
                word.to_ident(span)
            }
            Token::SingleQuotedString(text) => {
                self.require(SyntaxExtension::StringName)?;
                Ident::with_quote('\'', text)
            }
            _ => return Err(self.error()),
        };
        self.skip(1);
        Ok(name)
    }

    /// PostgreSQL reads NULLS as a keyword wherever FIRST or LAST follows it.
    pub(super) fn begins_nulls_order(&self) -> bool {
        self.keyword() == K::NULLS && matches!(self.keyword_at(1), K::FIRST | K::LAST)
    }

    /// `name`, `schema.name` or `database.schema.name`.
    pub(crate) fn relation_name(&mut self) -> Parsed<ObjectName> {
        let first = self.column_name()?;
        self.dotted_name(first)
    }

    /// Like [`Self::relation_name`], for a function or a type.
    pub(super) fn routine_name(&mut self) -> Parsed<ObjectName> {
        let first = if *self.token_at(1) == Token::Period { self.column_name()? } else { self.function_name()? };
        self.dotted_name(first)
    }

    fn dotted_name(&mut self, first: Ident) -> Parsed<ObjectName> {
        let mut parts = vec![first];
        while self.eat(&Token::Period) {
            parts.push(self.label()?);
        }
        checked_name(parts)
    }

    /// The number of tokens of the dotted name that begins here.
    pub(super) fn name_length(&self) -> usize {
        let mut length = 1;
        while matches!((self.token_at(length), self.token_at(length + 1)), (Token::Period, Token::Word(_))) {
            length += 2;
        }
        length
    }

    /// Whether a token surely begins an operand, and so cannot follow a name in an expression.
    pub(super) fn begins_operand(&self, ahead: usize) -> bool {
        match self.token_at(ahead) {
            Token::Word(word) => !follows_operand(word),
            Token::LParen | Token::Number(..) | Token::Placeholder(_) => true,
            other => is_string(other),
        }
    }

    /// Whether a reserved word begins its own clause, as FROM does in `SELECT 1 + FROM t`. It is then no name.
    pub(super) fn begins_own_clause(&self) -> bool {
        let keyword = self.keyword();
        let begins_clause = matches!(keyword, K::SELECT | K::FROM | K::WHERE | K::HAVING | K::INTO | K::RETURNING)
            || matches!(keyword, K::UNION | K::INTERSECT | K::EXCEPT | K::JOIN | K::ON | K::USING | K::AS)
            || matches!(keyword, K::AND | K::OR | K::IN | K::WHEN | K::THEN | K::ELSE | K::DISTINCT);
        let begins_keys = matches!(keyword, K::ORDER | K::GROUP) && self.keyword_at(1) == K::BY;
        let is_call = keyword == K::JOIN && self.is_strict && self.opens_at(1);
        (begins_keys || begins_clause && self.begins_operand(1)) && !is_call && !self.may_be_earlier()
    }

    pub(super) fn ends_item(&self, ahead: usize) -> bool {
        matches!(self.token_at(ahead), Token::Comma | Token::RParen | Token::EOF)
            || ends_select_list(self.keyword_at(ahead))
    }
}

pub(super) fn checked_name(parts: Vec<Ident>) -> Parsed<ObjectName> {
    if let [database, _, _] = parts.as_slice() {
        check_database(&identifier(database))?;
    }

    let name = ObjectName::from(parts);
    if name.0.len() > 3 {
        return Err(SqlError::new(SYNTAX_ERROR, format!("improper qualified name (too many dotted names): {name}")));
    }
    Ok(name)
}

pub(super) fn is_string(token: &Token) -> bool {
    matches!(
        token,
        Token::SingleQuotedString(_)
            | Token::EscapedStringLiteral(_)
            | Token::UnicodeStringLiteral(_)
            | Token::DollarQuotedString(_)
    )
}
