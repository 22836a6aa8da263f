//! Calls of functions, aggregates and procedures.

use meridian_planner_base::error::SqlError;
use meridian_proto::sqlstate::SYNTAX_ERROR;
use sqlparser::ast::helpers::attached_token::AttachedToken;
use sqlparser::ast::{
    DuplicateTreatment, Expr, Function, FunctionArg, FunctionArgExpr, FunctionArgOperator, FunctionArgumentClause,
    FunctionArgumentList, FunctionArguments, Ident, NullTreatment, ObjectName, Query, SelectItem, SetExpr, WindowType,
};
use sqlparser::keywords::Keyword as K;
use sqlparser::tokenizer::Token;

use super::nodes::{argument_value, new_call, new_query, new_select};
use super::{Parsed, Parser, stored_markers};
use crate::extra_nodes::{variadic_argument, variadic_name};
use crate::leniency::SyntaxExtension;

impl Parser<'_> {
    /// Reads `f(...)` after CALL, and returns it as `SELECT f(...)`.
    pub(crate) fn procedure_call(&mut self) -> Parsed<Box<Query>> {
        let name = self.routine_name()?;
        let call = new_call(name, FunctionArguments::List(self.arguments()?));

        let mut select = new_select(AttachedToken::empty());
        select.projection.push(SelectItem::UnnamedExpr(Expr::Function(call)));
        Ok(new_query(None, Box::new(SetExpr::Select(select))))
    }

    /// Reads a call after the name of its function.
    pub(super) fn call(&mut self, name: ObjectName) -> Parsed<Function> {
        let mut call = new_call(name, FunctionArguments::List(self.arguments()?));
        self.call_clauses(&mut call)?;
        Ok(call)
    }

    /// The clauses after the arguments.
    pub(super) fn call_clauses(&mut self, call: &mut Function) -> Parsed<()> {
        if self.keyword() == K::WITHIN && self.keyword_at(1) == K::GROUP {
            self.skip(2);
            call.within_group = self.parenthesized(|parser| {
                parser.expect_keyword(K::ORDER)?;
                parser.expect_keyword(K::BY)?;
                parser.list(Self::sort_key)
            })?;
            check_direct_arguments(&call.args)?;
        }
        if self.keyword() == K::FILTER && self.opens_at(1) {
            self.skip(2);
            self.expect_keyword(K::WHERE)?;
            call.filter = Some(Box::new(self.expression()?));
            self.expect(&Token::RParen)?;
        }

        if self.eat_extension(&["ignore", "nulls"], SyntaxExtension::OtherFeature) {
            call.null_treatment = Some(NullTreatment::IgnoreNulls);
        } else if self.eat_extension(&["respect", "nulls"], SyntaxExtension::OtherFeature) {
            call.null_treatment = Some(NullTreatment::RespectNulls);
        }
        call.over = self.clause(&[K::OVER], |parser| match parser.token() {
            Token::LParen => parser.window().map(WindowType::WindowSpec),
            _ => parser.column_name().map(WindowType::NamedWindow),
        })?;
        Ok(())
    }

    /// The arguments with their parentheses.
    pub(super) fn arguments(&mut self) -> Parsed<FunctionArgumentList> {
        let mut list = FunctionArgumentList { duplicate_treatment: None, args: Vec::new(), clauses: Vec::new() };
        self.expect(&Token::LParen)?;
        if self.is(&Token::Mul) && *self.token_at(1) == Token::RParen {
            self.skip(1);
            list.args.push(FunctionArg::Unnamed(FunctionArgExpr::Wildcard));
        }
        if self.eat(&Token::RParen) {
            return Ok(list);
        }

        if self.eat_keyword(K::DISTINCT) {
            list.duplicate_treatment = Some(DuplicateTreatment::Distinct);
        } else if self.eat_keyword(K::ALL) {
            list.duplicate_treatment = Some(DuplicateTreatment::All);
        }
        list.args = self.list(Self::argument)?;

        // VARIADIC is for the last argument of a call without ALL or DISTINCT.
        let plain_count = list.args.len() - usize::from(list.duplicate_treatment.is_none());
        if list.args[..plain_count].iter().any(|argument| variadic_name(argument).is_some()) {
            self.require(SyntaxExtension::ClauseOrder)?;
        }

        let order = self.clause(&[K::ORDER, K::BY], |parser| parser.list(Self::sort_key))?;
        list.clauses.extend(order.map(FunctionArgumentClause::OrderBy));
        self.expect(&Token::RParen)?;
        Ok(list)
    }

    fn argument(&mut self) -> Parsed<FunctionArg> {
        let is_variadic = self.eat_keyword(K::VARIADIC);
        let name = self.argument_name()?;
        let arg = self.argument_value()?;

        Ok(match name {
            _ if is_variadic => variadic_argument(name.as_ref(), arg),
            None => FunctionArg::Unnamed(arg),
            Some(name) => match stored_markers::variadic_name(&name) {
                Some(own_name) => variadic_argument(own_name.as_ref(), arg),
                None => FunctionArg::Named { name, arg, operator: FunctionArgOperator::RightArrow },
            },
        })
    }

    /// Reads `name =>` or `name :=`.
    fn argument_name(&mut self) -> Parsed<Option<Ident>> {
        if !matches!(self.token(), Token::Word(_) | Token::SingleQuotedString(_)) {
            return Ok(None);
        }
        let is_named = match self.token_at(1) {
            Token::RArrow | Token::Assignment => true,
            Token::Colon => self.accepts(SyntaxExtension::OtherSpelling),
            Token::Word(next) if next.keyword == K::VALUE && self.keyword() != K::CASE && self.begins_operand(2) => {
                self.accepts(SyntaxExtension::OtherSpelling)
            }
            _ => false,
        };
        if !is_named {
            return Ok(None);
        }

        let name = self.function_name()?;
        self.skip(1);
        Ok(Some(name))
    }

    fn argument_value(&mut self) -> Parsed<FunctionArgExpr> {
        if self.eat_other_star() {
            return Ok(FunctionArgExpr::Wildcard);
        }
        self.expression().map(argument_value)
    }

    /// Reads the star of `count(ALL *)` or `count((*))`.
    pub(super) fn eat_other_star(&mut self) -> bool {
        let length = match [0, 1, 2].map(|ahead| self.token_at(ahead)) {
            [Token::Mul, Token::Comma | Token::RParen, _] => 1,
            [Token::LParen, Token::Mul, Token::RParen] => 3,
            _ => return false,
        };
        let is_accepted = self.accepts(SyntaxExtension::OtherSpelling);
        self.skip(if is_accepted { length } else { 0 });
        is_accepted
    }
}

/// The arguments before WITHIN GROUP are a plain list.
fn check_direct_arguments(arguments: &FunctionArguments) -> Parsed<()> {
    let FunctionArguments::List(list) = arguments else { return Ok(()) };
    let clause = if !list.clauses.is_empty() {
        "multiple ORDER BY clauses"
    } else if list.duplicate_treatment == Some(DuplicateTreatment::Distinct) {
        "DISTINCT"
    } else if list.args.iter().any(|argument| variadic_name(argument).is_some()) {
        "VARIADIC"
    } else {
        return Ok(());
    };
    Err(SqlError::new(SYNTAX_ERROR, format!("cannot use {clause} with WITHIN GROUP")))
}
