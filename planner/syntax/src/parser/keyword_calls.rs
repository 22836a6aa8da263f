//! The expressions that begin with a keyword and have a grammar of their own, such as CAST and `substring(a FROM b)`.

use sqlparser::ast::{
    CastKind, DateTimeField, Expr, ExtractSyntax, FunctionArg, FunctionArgExpr, FunctionArguments, Ident,
    TrimWhereField,
};
use sqlparser::keywords::Keyword as K;
use sqlparser::tokenizer::{Token, Word};

use super::expressions::ExprReach;
use super::names::is_string;
use super::nodes::{has_aggregate_clause, new_call, new_cast, positional_arguments};
use super::operators::Precedence;
use super::{Parsed, Parser};
use crate::keywords::{WordClass, is_spelled, is_xml_form};
use crate::leniency::SyntaxExtension;
use crate::unbuilt::unbuilt;

impl Parser<'_> {
    /// `None` if the word, which is the next token, begins no such form.
    pub(super) fn keyword_form(&mut self, word: &Word) -> Parsed<Option<Expr>> {
        let has_list = self.opens_at(1);
        let form = match word.keyword {
            K::CASE if self.is_strict || !self.is_case_a_name() => self.case()?,
            K::INTERVAL => self.interval_form()?,
            K::ARRAY if *self.token_at(1) == Token::LBracket => {
                self.skip(1);
                self.array(true)?
            }
            K::COLLATION if self.keyword_at(1) == K::FOR && self.opens_at(2) => {
                self.skip(2);
                let arguments = positional_arguments(vec![self.parenthesized(Self::expression)?]);
                Expr::Function(new_call(Ident::new("pg_collation_for").into(), arguments))
            }
            K::USER | K::CURRENT_USER | K::SESSION_USER | K::CURRENT_CATALOG => self.bare_call()?,
            K::CURRENT_DATE | K::CURRENT_TIME | K::CURRENT_TIMESTAMP | K::LOCALTIME | K::LOCALTIMESTAMP => {
                if has_list {
                    self.clock(word.keyword)?
                } else {
                    self.bare_call()?
                }
            }
            // A type may have this name.
            K::CURRENT_SCHEMA if is_string(self.token_at(1)) => return Ok(None),
            // The binder knows these three.
            K::DEFAULT | K::CURRENT_ROLE | K::CURRENT_SCHEMA if !has_list => Expr::Identifier(self.label()?),
            _ if has_list => return self.keyword_call(word),
            _ => return Ok(None),
        };
        Ok(Some(form))
    }

    fn is_case_a_name(&self) -> bool {
        let begins_case = matches!(self.keyword_at(1), K::WHEN | K::NOT | K::ROW | K::LEFT | K::RIGHT | K::RANGE)
            || matches!(self.token_at(1), Token::Minus | Token::Plus | Token::Tilde | Token::AtSign);
        !begins_case && !self.begins_operand(1)
    }

    fn keyword_call(&mut self, word: &Word) -> Parsed<Option<Expr>> {
        let form = match word.keyword {
            K::CAST => self.cast(CastKind::Cast)?,
            K::TRY_CAST | K::SAFE_CAST if !self.is_strict && self.has_word_in_arguments(&[K::AS]) => {
                self.accepts(SyntaxExtension::OtherFeature);
                self.cast(CastKind::TryCast)?
            }
            K::EXISTS => {
                self.skip(1);
                Expr::Exists { subquery: self.parenthesized(Self::query)?, negated: false }
            }
            K::ARRAY => {
                let name = self.label()?;
                let query = self.parenthesized(Self::query)?;
                Expr::Function(new_call(name.into(), FunctionArguments::Subquery(query)))
            }
            K::EXTRACT if self.is_strict || self.keyword_at(3) == K::FROM => self.extract()?,
            K::POSITION if self.is_strict || self.has_word_in_arguments(&[K::IN]) => self.position_call()?,
            K::SUBSTR if !self.is_strict && self.has_word_in_arguments(&[K::FROM, K::FOR]) => {
                self.accepts(SyntaxExtension::OtherSpelling);
                self.substring()?
            }
            K::SUBSTRING | K::OVERLAY if self.lacks_first_value() => {
                let name = self.label()?;
                Expr::Function(new_call(name.into(), FunctionArguments::List(self.arguments()?)))
            }
            K::SUBSTRING => self.substring()?,
            K::OVERLAY => self.overlay()?,
            K::TRIM => self.trim()?,
            K::ROW => self.list_form(0, usize::MAX)?,
            K::NULLIF => self.list_form(2, 2)?,
            K::NORMALIZE => self.list_form(1, 2)?,
            K::COALESCE | K::LEAST | K::GROUPING => self.list_form(1, usize::MAX)?,
            K::TREAT if self.has_word_in_arguments(&[K::AS]) => return Err(unbuilt("TREAT")),
            _ if is_spelled(word, "greatest") => self.list_form(1, usize::MAX)?,
            _ if is_xml_form(word) => return Err(unbuilt("XML")),
            _ => return Ok(None),
        };
        Ok(Some(form))
    }

    /// Released versions take `pg_catalog.array(SELECT ...)` and `pg_catalog.trim(BOTH FROM x)`.
    pub(super) fn qualified_keyword_form(&mut self) -> Parsed<Option<Expr>> {
        let Token::Word(word) = self.token() else { return Ok(None) };
        let is_form = match word.keyword {
            _ if self.is_strict || !self.opens_at(1) => false,
            K::ARRAY => self.begins_query(2),
            K::TRIM => self.has_word_in_arguments(&[K::FROM]),
            _ => false,
        };
        if is_form && self.accepts(SyntaxExtension::OtherSpelling) { self.keyword_call(word) } else { Ok(None) }
    }

    /// Whether the call that begins here has one of the words between its arguments.
    pub(super) fn has_word_in_arguments(&self, words: &[K]) -> bool {
        let mut depth = 0_usize;
        for token in self.rest().iter().skip(2) {
            match &token.token {
                Token::LParen => depth += 1,
                Token::RParen if depth == 0 => break,
                Token::RParen => depth -= 1,
                Token::Word(word) if depth == 0 && words.contains(&word.keyword) => return true,
                _ => {}
            }
        }
        false
    }

    /// Whether the call that begins here has no argument, or a named one first.
    fn lacks_first_value(&self) -> bool {
        *self.token_at(2) == Token::RParen || matches!(self.token_at(3), Token::RArrow | Token::Assignment)
    }

    fn bare_call(&mut self) -> Parsed<Expr> {
        Ok(Expr::Function(new_call(self.label()?.into(), FunctionArguments::None)))
    }

    /// `current_timestamp(3)`
    fn clock(&mut self, keyword: K) -> Parsed<Expr> {
        let name = self.label()?;
        let digits = if *self.token_at(1) == Token::RParen {
            self.require(SyntaxExtension::EmptyList)?;
            self.skip(2);
            Vec::new()
        } else if keyword != K::CURRENT_DATE && matches!(self.token_at(1), Token::Number(..)) {
            vec![self.parenthesized(Self::atom)?]
        } else {
            self.skip(1);
            return Err(self.error());
        };
        Ok(Expr::Function(new_call(name.into(), positional_arguments(digits))))
    }

    /// A form such as COALESCE, which has a plain list of values. The binder judges any clause of an aggregate.
    fn list_form(&mut self, count_min: usize, count_max: usize) -> Parsed<Expr> {
        let is_row = self.keyword() == K::ROW;
        let name = self.label()?;
        let arguments = self.arguments()?;

        let is_value = |argument: &FunctionArg| {
            matches!(argument, FunctionArg::Unnamed(FunctionArgExpr::Expr(_) | FunctionArgExpr::QualifiedWildcard(_)))
        };
        if !(count_min..=count_max).contains(&arguments.args.len()) || !arguments.args.iter().all(is_value) {
            let closing = self.position() - 1;
            self.move_to(closing);
            return Err(self.error());
        }

        let has_quantifier = arguments.duplicate_treatment.is_some();
        let mut call = new_call(name.into(), FunctionArguments::List(arguments));
        self.call_clauses(&mut call)?;
        if is_row && has_aggregate_clause(&call) {
            self.reject_unless_legacy("an aggregate's clause with ROW")?;
        }
        if has_quantifier || has_aggregate_clause(&call) {
            self.require(SyntaxExtension::IdleClause)?;
        }
        Ok(Expr::Function(call))
    }

    fn cast(&mut self, kind: CastKind) -> Parsed<Expr> {
        self.skip(1);
        self.parenthesized(|parser| {
            let value = parser.expression()?;
            parser.expect_keyword(K::AS)?;
            Ok(new_cast(kind, value, parser.data_type()?))
        })
    }

    fn extract(&mut self) -> Parsed<Expr> {
        self.skip(2);
        let field = match self.token() {
            Token::Word(word) if word.quote_style.is_none() && WordClass::of(word) == WordClass::Unreserved => {
                self.skip(1);
                Ident::new(word.value.to_ascii_uppercase())
            }
            Token::Word(_) => self.column_name()?,
            _ => Ident::with_quote('\'', self.string().ok_or_else(|| self.error())?),
        };
        self.expect_keyword(K::FROM)?;
        let expr = Box::new(self.expression()?);
        self.expect(&Token::RParen)?;
        Ok(Expr::Extract { field: DateTimeField::Custom(field), syntax: ExtractSyntax::From, expr })
    }

    fn position_call(&mut self) -> Parsed<Expr> {
        self.skip(2);
        let part = self.expression_above(Precedence::Lowest, ExprReach::Restricted)?;
        self.expect_keyword(K::IN)?;
        let whole = self.expression_above(Precedence::Lowest, ExprReach::Restricted)?;
        self.expect(&Token::RParen)?;
        Ok(Expr::Position { expr: Box::new(part), r#in: Box::new(whole) })
    }

    fn substring(&mut self) -> Parsed<Expr> {
        let shorthand = self.keyword() == K::SUBSTR;
        self.skip(2);
        let expr = Box::new(self.expression()?);

        let special = self.is(&Token::Comma);
        let mut start = None;
        let mut count = None;
        if self.eat_keyword(K::SIMILAR) {
            start = Some(self.expression()?);
            self.expect_keyword(K::ESCAPE)?;
            count = Some(self.expression()?);
        } else if self.eat_keyword(K::FOR) {
            count = Some(self.expression()?);
            start = self.clause(&[K::FROM], Self::expression)?;
        } else if self.eat(&Token::Comma) || self.eat_keyword(K::FROM) {
            start = Some(self.expression()?);
            if self.is(&Token::Comma) || self.keyword() == K::FOR {
                if self.is(&Token::Comma) != special {
                    self.require(SyntaxExtension::OtherSpelling)?;
                }
                self.skip(1);
                count = Some(self.expression()?);
            }
        }

        self.expect(&Token::RParen)?;
        let substring_from = start.map(Box::new);
        let substring_for = count.map(Box::new);
        Ok(Expr::Substring { expr, substring_from, substring_for, special, shorthand })
    }

    fn overlay(&mut self) -> Parsed<Expr> {
        let name = self.label()?;
        self.parenthesized(|parser| {
            let mut values = parser.list(Self::expression)?;
            if values.len() > 1 || !parser.eat_keyword(K::PLACING) {
                return Ok(Expr::Function(new_call(name.into(), positional_arguments(values))));
            }

            let overlay_what = Box::new(parser.expression()?);
            parser.expect_keyword(K::FROM)?;
            let overlay_from = Box::new(parser.expression()?);
            let overlay_for = parser.clause(&[K::FOR], Self::expression)?.map(Box::new);
            Ok(Expr::Overlay { expr: Box::new(values.remove(0)), overlay_what, overlay_from, overlay_for })
        })
    }

    /// `trim([side] [[characters] FROM] text [, characters])`
    fn trim(&mut self) -> Parsed<Expr> {
        self.skip(2);
        let (trim_where, function) = match self.keyword() {
            K::BOTH => (Some(TrimWhereField::Both), "btrim"),
            K::LEADING => (Some(TrimWhereField::Leading), "ltrim"),
            K::TRAILING => (Some(TrimWhereField::Trailing), "rtrim"),
            _ => (None, "btrim"),
        };
        self.skip(usize::from(trim_where.is_some()));

        let has_from = self.eat_keyword(K::FROM);
        let mut values = self.list(Self::expression)?;
        let mut characters = None;
        if !has_from && values.len() == 1 && self.eat_keyword(K::FROM) {
            characters = values.pop();
            values = self.list(Self::expression)?;
        }
        self.expect(&Token::RParen)?;

        if values.len() > 1 {
            values.extend(characters);
            return Ok(Expr::Function(new_call(Ident::new(function).into(), positional_arguments(values))));
        }
        let expr = Box::new(values.remove(0));
        Ok(Expr::Trim { trim_where, trim_what: characters.map(Box::new), expr, trim_characters: None })
    }
}
