//! The expressions that have no operator outside: constants, names, parentheses, arrays and CASE.

use sqlparser::ast::{AccessExpr, Array, CaseWhen, Expr, Ident, ObjectName, SetExpr, Subscript, Value, ValueWithSpan};
use sqlparser::keywords::Keyword as K;
use sqlparser::tokenizer::Token;

use super::names::checked_name;
use super::nodes::{enclose, into_query};
use super::{Parsed, Parser};
use crate::current_database::check_database;
use crate::extra_nodes::ALL_FIELDS;
use crate::leniency::SyntaxExtension;
use crate::name::identifier;

impl Parser<'_> {
    /// An operand with its fields and subscripts: `c_expr` in PostgreSQL's grammar.
    pub(super) fn primary(&mut self) -> Parsed<Expr> {
        let root = self.atom()?;
        if !matches!(self.token(), Token::Period | Token::LBracket) {
            return Ok(root);
        }

        let (root, mut access_chain) = match root {
            Expr::CompoundIdentifier(names) => {
                let mut names = names.into_iter().map(Expr::Identifier);
                let first = names.next().expect("a name has a first part");
                (first, names.map(AccessExpr::Dot).collect::<Vec<_>>())
            }
            Expr::QualifiedWildcard(..) => return Err(self.error()),
            Expr::Identifier(_) | Expr::Nested(_) | Expr::Subquery(_) => (root, Vec::new()),
            Expr::Value(ValueWithSpan { value: Value::Placeholder(_), span: _ }) => {
                (if self.is(&Token::Period) { enclose(root) } else { root }, Vec::new())
            }
            _ => {
                self.require(SyntaxExtension::MissingParentheses)?;
                (root, Vec::new())
            }
        };
        access_chain.extend(self.access_chain()?);
        Ok(Expr::CompoundFieldAccess { root: Box::new(root), access_chain })
    }

    /// Any number of fields and subscripts. A star ends them.
    pub(super) fn access_chain(&mut self) -> Parsed<Vec<AccessExpr>> {
        let mut chain = Vec::new();
        loop {
            if self.eat(&Token::LBracket) {
                chain.push(AccessExpr::Subscript(self.subscript()?));
                self.expect(&Token::RBracket)?;
            } else if !self.eat(&Token::Period) {
                return Ok(chain);
            } else if self.is(&Token::Mul) {
                chain.push(AccessExpr::Dot(Expr::Identifier(Ident::with_span(self.span(), ALL_FIELDS))));
                self.skip(1);
                return Ok(chain);
            } else {
                chain.push(AccessExpr::Dot(Expr::Identifier(self.label()?)));
            }
        }
    }

    fn subscript(&mut self) -> Parsed<Subscript> {
        let lower_bound = if self.is(&Token::Colon) { None } else { Some(self.expression()?) };
        match lower_bound {
            Some(index) if !self.is(&Token::Colon) => Ok(Subscript::Index { index }),
            lower_bound => {
                self.expect(&Token::Colon)?;
                let upper_bound = if self.is(&Token::RBracket) { None } else { Some(self.expression()?) };
                Ok(Subscript::Slice { lower_bound, upper_bound, stride: None })
            }
        }
    }

    pub(super) fn atom(&mut self) -> Parsed<Expr> {
        if let Some(constant) = self.constant() {
            return Ok(Expr::Value(constant));
        }
        match self.token() {
            Token::LParen => self.enclosed(),
            Token::Word(word) => {
                let is_qualifier = *self.token_at(1) == Token::Period;
                if !is_qualifier && let Some(form) = self.keyword_form(word)? {
                    return Ok(form);
                }
                match self.typed_literal()? {
                    Some(literal) => Ok(literal),
                    None => self.name_or_call(),
                }
            }
            Token::LBracket => {
                self.require(SyntaxExtension::MissingWord)?;
                self.array(false)
            }
            Token::LBrace => {
                self.require(SyntaxExtension::OtherSpelling)?;
                self.odbc_escape()
            }
            _ => Err(self.error()),
        }
    }

    /// A literal or a parameter.
    pub(super) fn constant(&mut self) -> Option<ValueWithSpan> {
        let value = match self.token() {
            Token::Number(digits, is_long) => Value::Number(digits.clone(), *is_long),
            Token::SingleQuotedString(text) => Value::SingleQuotedString(text.clone()),
            Token::EscapedStringLiteral(text) => Value::EscapedStringLiteral(text.clone()),
            Token::UnicodeStringLiteral(text) => Value::UnicodeStringLiteral(text.clone()),
            Token::NationalStringLiteral(text) => Value::NationalStringLiteral(text.clone()),
            Token::DollarQuotedString(text) => Value::DollarQuotedString(text.clone()),
            Token::HexStringLiteral(digits) => Value::HexStringLiteral(digits.clone()),
            Token::SingleQuotedByteStringLiteral(digits) => Value::SingleQuotedByteStringLiteral(digits.clone()),
            Token::Placeholder(name) => Value::Placeholder(name.clone()),
            Token::Word(word) if *self.token_at(1) != Token::Period => match word.keyword {
                K::TRUE => Value::Boolean(true),
                K::FALSE => Value::Boolean(false),
                K::NULL => Value::Null,
                _ => return None,
            },
            _ => return None,
        };
        let constant = value.with_span(self.span());
        self.skip(1);
        Some(constant)
    }

    /// A column, `table.*`, or the call of a function.
    fn name_or_call(&mut self) -> Parsed<Expr> {
        if self.begins_own_clause() {
            return Err(self.error());
        }
        if self.opens_at(1) {
            let name = self.function_name()?;
            return self.call(name.into()).map(Expr::Function);
        }

        let first = self.column_name()?;
        if !self.is(&Token::Period) {
            return Ok(Expr::Identifier(first));
        }
        let mut names = vec![first];
        while self.eat(&Token::Period) {
            if self.is(&Token::Mul) {
                check_column_name(&names, 3)?;
                self.note_qualifier(2);
                return Ok(Expr::QualifiedWildcard(ObjectName::from(names), self.attach()));
            }
            if let Some(form) = self.qualified_keyword_form()? {
                return Ok(form);
            }
            names.push(self.label()?);
        }

        if self.opens_at(0) {
            return self.call(checked_name(names)?).map(Expr::Function);
        }
        check_column_name(&names, 4)?;
        self.note_qualifier(3);
        Ok(Expr::CompoundIdentifier(names))
    }

    /// Notes that the token so many places back names the table of a column.
    fn note_qualifier(&mut self, behind: usize) {
        let position = self.position() - behind;
        self.join_words.qualifiers.push(position);
    }

    /// A subquery, a value in parentheses, or a row.
    pub(super) fn enclosed(&mut self) -> Parsed<Expr> {
        self.parenthesized(|parser| match parser.value_or_query()? {
            Expr::Nested(first) if parser.is(&Token::Comma) => {
                parser.skip(1);
                let mut values = parser.list(Self::expression)?;
                values.insert(0, *first);
                Ok(Expr::Tuple(values))
            }
            only => Ok(only),
        })
    }

    /// Reads after an opening parenthesis. The result is a subquery, or else a value with that pair of parentheses.
    pub(super) fn value_or_query(&mut self) -> Parsed<Expr> {
        if self.begins_query(0) {
            return self.query().map(Expr::Subquery);
        }
        let value = self.expression()?;
        if !self.continues_query() {
            return Ok(enclose(value));
        }

        // Only now is the start of `((SELECT 1) UNION SELECT 2)` known to be no value.
        let first = into_query(value).ok_or_else(|| self.error())?;
        self.query_after(None, Box::new(SetExpr::Query(first))).map(Expr::Subquery)
    }

    /// `[a, b]` or `[[a], [b]]`. `named` tells whether the word ARRAY stands before it.
    pub(super) fn array(&mut self, named: bool) -> Parsed<Expr> {
        self.expect(&Token::LBracket)?;
        let elem = match self.token() {
            Token::RBracket => Vec::new(),
            Token::LBracket if self.is_strict => self.list(|parser| parser.nested(|parser| parser.array(false)))?,
            _ => self.list(Self::expression)?,
        };
        self.expect(&Token::RBracket)?;
        Ok(Expr::Array(Array { elem, named }))
    }

    pub(super) fn case(&mut self) -> Parsed<Expr> {
        let case_token = self.attach();
        let operand = if self.keyword() == K::WHEN { None } else { Some(Box::new(self.expression()?)) };

        let mut conditions = Vec::new();
        while conditions.is_empty() || self.keyword() == K::WHEN {
            self.expect_keyword(K::WHEN)?;
            let condition = self.expression()?;
            self.expect_keyword(K::THEN)?;
            conditions.push(CaseWhen { condition, result: self.expression()? });
        }

        let else_result = self.clause(&[K::ELSE], Self::expression)?.map(Box::new);
        if self.keyword() != K::END {
            return Err(self.error());
        }
        Ok(Expr::Case { case_token, end_token: self.attach(), operand, conditions, else_result })
    }
}

/// A name with `full_length` parts begins with a database.
fn check_column_name(names: &[Ident], full_length: usize) -> Parsed<()> {
    if names.len() >= full_length { check_database(&identifier(&names[0])) } else { Ok(()) }
}
