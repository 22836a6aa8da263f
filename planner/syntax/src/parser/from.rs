//! The items of FROM: tables, functions, subqueries and joins in parentheses.

use meridian_planner_base::error::SqlError;
use meridian_proto::sqlstate::{SYNTAX_ERROR, UNDEFINED_OBJECT};
use sqlparser::ast::{
    Expr, FunctionArg, FunctionArgExpr, FunctionArgumentList, FunctionArguments, Ident, ObjectName, Query, SetExpr,
    TableAlias, TableFactor, TableSample, TableSampleKind, TableSampleMethod, TableSampleModifier, TableSampleQuantity,
    TableWithJoins,
};
use sqlparser::keywords::Keyword as K;
use sqlparser::tokenizer::Token;

use super::nodes::{NamedFactor, new_call};
use super::{Parsed, Parser, TextOrigin, stored_markers};
use crate::extra_nodes::{ROWS_FROM, RowsFromItem};
use crate::keywords::{WordClass, is_spelled, is_xml_form};
use crate::leniency::SyntaxExtension;
use crate::name::{identifier, object_name};
use crate::unbuilt::unbuilt;

/// The hints of other databases that only choose a plan, or ask for no more locks than each statement takes.
const HARMLESS_HINTS: [&str; 9] =
    ["nolock", "readuncommitted", "readcommitted", "rowlock", "paglock", "index", "forceseek", "forcescan", "noexpand"];

/// The contents of parentheses in FROM.
enum EnclosedFactor {
    Query(Box<Query>),
    Joined(Box<TableWithJoins>),
}

impl Parser<'_> {
    pub(super) fn table_reference(&mut self) -> Parsed<TableWithJoins> {
        self.nested(|parser| {
            let first = parser.table_factor()?;
            parser.joins_after(first)
        })
    }

    pub(super) fn table_factor(&mut self) -> Parsed<TableFactor> {
        let is_lateral = *self.token_at(1) != Token::Period && self.eat_keyword(K::LATERAL);
        if self.opens_at(0) {
            let enclosed = if is_lateral {
                EnclosedFactor::Query(self.parenthesized(Self::query)?)
            } else {
                self.enclosed_factor()?
            };
            return self.aliased_factor(enclosed, is_lateral);
        }

        if self.begins_own_clause() {
            return Err(self.error());
        }
        if self.keyword() == K::ROWS && self.keyword_at(1) == K::FROM && self.opens_at(2) {
            return self.rows_from();
        }
        if self.begins_value_function() {
            return self.value_function_factor(is_lateral);
        }
        if is_lateral || (self.keyword() != K::ONLY && self.opens_at(self.name_length())) {
            return self.function_factor(is_lateral);
        }
        self.table()
    }

    fn enclosed_factor(&mut self) -> Parsed<EnclosedFactor> {
        self.expect(&Token::LParen)?;
        let enclosed = if self.begins_query(0) {
            EnclosedFactor::Query(self.query()?)
        } else if self.opens_at(0) {
            self.nested(Self::doubly_enclosed_factor)?
        } else {
            EnclosedFactor::Joined(Box::new(self.table_reference()?))
        };

        if let EnclosedFactor::Joined(joined) = &enclosed
            && joined.joins.is_empty()
        {
            match &joined.relation {
                TableFactor::NestedJoin { alias: None, table_with_joins: _ } => {}
                TableFactor::NestedJoin { .. } => self.require(SyntaxExtension::OtherSpelling)?,
                _ => return Err(self.error()),
            }
        }
        self.expect(&Token::RParen)?;
        Ok(enclosed)
    }

    /// After `((SELECT 1)`, the next token tells whether a query or a join goes on.
    fn doubly_enclosed_factor(&mut self) -> Parsed<EnclosedFactor> {
        match self.enclosed_factor()? {
            EnclosedFactor::Query(first) if self.is(&Token::RParen) || self.continues_query() => {
                self.query_after(None, Box::new(SetExpr::Query(first))).map(EnclosedFactor::Query)
            }
            first => {
                let first = self.aliased_factor(first, false)?;
                Ok(EnclosedFactor::Joined(Box::new(self.joins_after(first)?)))
            }
        }
    }

    fn aliased_factor(&mut self, enclosed: EnclosedFactor, lateral: bool) -> Parsed<TableFactor> {
        let alias = self.table_alias(false)?;
        match enclosed {
            EnclosedFactor::Joined(table_with_joins) => Ok(TableFactor::NestedJoin { table_with_joins, alias }),
            EnclosedFactor::Query(subquery) => {
                if alias.is_none() {
                    self.require(SyntaxExtension::MissingAlias)?;
                }
                Ok(TableFactor::Derived { lateral, subquery, alias, sample: None })
            }
        }
    }

    /// `name`, `name *`, `ONLY name` or `ONLY (name)`. Also returns whether ONLY was there.
    pub(crate) fn table_name(&mut self) -> Parsed<(ObjectName, bool)> {
        let is_only = self.keyword() == K::ONLY && (self.is_strict || self.begins_operand(1));
        self.skip(usize::from(is_only));
        if is_only && self.opens_at(0) {
            return Ok((self.parenthesized(Self::relation_name)?, true));
        }

        let name = self.relation_name()?;
        if is_only && self.is(&Token::Mul) {
            self.require(SyntaxExtension::IdleClause)?;
        }
        self.eat(&Token::Mul);
        Ok((name, is_only))
    }

    fn table(&mut self) -> Parsed<TableFactor> {
        let (name, is_only) = self.table_name()?;
        if self.eat_words(&["with", "ordinality"]) {
            self.reject_unless_legacy("WITH ORDINALITY after a table")?;
        }
        let alias = self.table_alias(false)?;
        let is_only = self.hints()? || is_only;
        let sample = self.sample()?;
        Ok(NamedFactor { alias, is_only, sample, ..NamedFactor::default() }.into_node(name))
    }

    /// Reads `WITH (hint, ...)`. Returns whether a hint stands for ONLY.
    pub(super) fn hints(&mut self) -> Parsed<bool> {
        if self.keyword() != K::WITH || !self.opens_at(1) || !self.accepts(SyntaxExtension::IdleClause) {
            return Ok(false);
        }
        self.skip(1);

        let hints = self.parenthesized_list(|parser| {
            let is_only = matches!(parser.token(), Token::Word(word) if word.value == stored_markers::ONLY);
            if HARMLESS_HINTS.iter().any(|hint| parser.is_word(hint)) {
                parser.ignore("a table hint");
            } else if !is_only {
                parser.reject_unless_legacy("this table hint")?;
            }
            parser.expression().map(|_| is_only)
        })?;
        Ok(hints.contains(&true))
    }

    /// `TABLESAMPLE method (percentage) [REPEATABLE (seed)]`
    fn sample(&mut self) -> Parsed<Option<TableSampleKind>> {
        if !self.eat_keyword(K::TABLESAMPLE) && !self.eat_extension(&["sample"], SyntaxExtension::OtherSpelling) {
            return Ok(None);
        }

        let method = self.routine_name()?;
        let value = if self.opens_at(0) {
            self.parenthesized(Self::expression)?
        } else {
            self.require(SyntaxExtension::MissingParentheses)?;
            self.expression()?
        };
        let has_seed = self.eat_keyword(K::REPEATABLE) || self.eat_extension(&["seed"], SyntaxExtension::OtherSpelling);
        let seed = if has_seed { Some(self.parenthesized(Self::expression)?) } else { None };

        Ok(Some(TableSampleKind::AfterTableAlias(Box::new(TableSample {
            modifier: TableSampleModifier::TableSample,
            name: Some(sample_method(&method)?),
            quantity: Some(TableSampleQuantity { parenthesized: true, value, unit: None }),
            seed: None,
            bucket: None,
            offset: seed,
        }))))
    }

    fn function_factor(&mut self, is_lateral: bool) -> Parsed<TableFactor> {
        let is_unnest = self.keyword() == K::UNNEST && self.opens_at(1) && !is_lateral;
        let name = self.name_of_table_function()?;
        let arguments = self.arguments_in_from()?;
        let with_ordinality = self.eat_words(&["with", "ordinality"]);
        let alias = self.function_alias(&name)?;

        if !self.is_strict {
            self.hints()?;
            if self.sample()?.is_some() {
                self.reject_unless_legacy("TABLESAMPLE after a function")?;
            }
        }

        let args = arguments.args;
        let is_value = |argument: &FunctionArg| matches!(argument, FunctionArg::Unnamed(FunctionArgExpr::Expr(_)));
        if is_unnest && !args.is_empty() && args.iter().all(is_value) {
            let array_exprs = args.into_iter().filter_map(into_value).collect();
            let with_offset_alias = None;
            return Ok(TableFactor::UNNEST {
                alias,
                array_exprs,
                with_offset: false,
                with_offset_alias,
                with_ordinality,
            });
        }
        if is_lateral {
            return Ok(TableFactor::Function { lateral: true, name, args, with_ordinality, alias });
        }
        Ok(NamedFactor { alias, arguments: Some(args), with_ordinality, ..NamedFactor::default() }.into_node(name))
    }

    fn arguments_in_from(&mut self) -> Parsed<FunctionArgumentList> {
        let arguments = self.arguments()?;
        if arguments.duplicate_treatment.is_some() || !arguments.clauses.is_empty() {
            return Err(SqlError::new(SYNTAX_ERROR, "a function in FROM can have neither DISTINCT nor ORDER BY"));
        }
        Ok(arguments)
    }

    /// `ROWS FROM (f(...) [AS (a int, ...)], ...) [WITH ORDINALITY] [alias]`
    fn rows_from(&mut self) -> Parsed<TableFactor> {
        self.skip(2);
        let items = self.parenthesized_list(Self::item_of_rows_from)?;
        let (names, arguments): (Vec<ObjectName>, Vec<FunctionArg>) = items.into_iter().unzip();

        let with_ordinality = self.eat_words(&["with", "ordinality"]);
        let alias = self.function_alias(&names[0])?;
        let factor = NamedFactor { alias, arguments: Some(arguments), with_ordinality, ..NamedFactor::default() };
        Ok(factor.into_node(Ident::new(ROWS_FROM).into()))
    }

    /// Also returns the function's name.
    fn item_of_rows_from(&mut self) -> Parsed<(ObjectName, FunctionArg)> {
        let name = self.name_of_table_function()?;
        let call = new_call(name.clone(), FunctionArguments::List(self.arguments_in_from()?));

        let has_columns = self.opens_at(1) && self.eat_keyword(K::AS);
        let columns = if has_columns { self.column_aliases(true)? } else { Vec::new() };
        let argument = RowsFromItem::argument(call, columns).ok_or_else(|| self.error())?;
        Ok((name, argument))
    }

    /// Whether a function such as `current_user` comes next. In the texts of earlier releases, the word names a table.
    fn begins_value_function(&self) -> bool {
        let is_function = match self.keyword() {
            K::CURRENT_TIME | K::CURRENT_TIMESTAMP | K::LOCALTIME | K::LOCALTIMESTAMP => {
                !self.opens_at(1) || matches!(self.token_at(2), Token::Number(..))
            }
            K::CURRENT_DATE | K::CURRENT_CATALOG | K::CURRENT_SCHEMA => !self.opens_at(1),
            K::CURRENT_ROLE | K::CURRENT_USER | K::SESSION_USER => !self.opens_at(1),
            // The reading with extensions takes this word for the name of a table, as the binder may do otherwise.
            K::USER => !self.opens_at(1) && self.is_strict,
            _ => false,
        };
        if !is_function || *self.token_at(1) == Token::Period {
            return false;
        }
        if self.origin == TextOrigin::Printed { self.is_printed_keyword() } else { !self.may_be_earlier() }
    }

    /// The node is that of a call with parentheses, and the quotes make a function's name of the keyword.
    fn value_function_factor(&mut self, is_lateral: bool) -> Parsed<TableFactor> {
        let is_user = self.keyword() == K::USER;
        let word = self.label()?;
        let mut arguments = Vec::new();
        if self.opens_at(0) {
            let digits = self.parenthesized(Self::atom)?;
            arguments.push(FunctionArg::Unnamed(FunctionArgExpr::Expr(digits)));
        }

        let name = ObjectName::from(Ident::with_quote_and_span('"', word.span, identifier(&word)));
        let with_ordinality = self.eat_words(&["with", "ordinality"]);
        let alias = self.function_alias(&name)?;

        // Programs for earlier releases have tables named `user`, so the binder decides.
        if is_user && !is_lateral && !with_ordinality {
            return Ok(NamedFactor { alias, ..NamedFactor::default() }.into_node(word.into()));
        }
        Ok(NamedFactor { alias, arguments: Some(arguments), with_ordinality, ..NamedFactor::default() }.into_node(name))
    }

    /// Forms such as COALESCE count as functions, as long as they have a plain list of arguments.
    fn name_of_table_function(&mut self) -> Parsed<ObjectName> {
        let Token::Word(word) = self.token() else { return Err(self.error()) };
        if !self.opens_at(1) || WordClass::of(word).names_function() {
            return self.routine_name();
        }
        if is_xml_form(word) {
            return Err(unbuilt("XML"));
        }

        let is_form = matches!(word.keyword, K::CAST | K::EXTRACT | K::POSITION | K::SUBSTRING | K::OVERLAY | K::TRIM)
            || matches!(word.keyword, K::COALESCE | K::NULLIF | K::LEAST | K::NORMALIZE)
            || is_spelled(word, "greatest");
        if is_form && self.has_word_in_arguments(&[K::AS, K::FROM, K::FOR, K::IN, K::BOTH, K::LEADING, K::TRAILING]) {
            self.nested(Self::atom)?;
            return Err(unbuilt("a call with keywords among its arguments in FROM"));
        }
        if is_form { self.label().map(ObjectName::from) } else { self.routine_name() }
    }

    /// In `f() AS (a int)`, the function's name is the alias.
    fn function_alias(&mut self, function: &ObjectName) -> Parsed<Option<TableAlias>> {
        let has_only_columns =
            self.keyword() == K::AS && self.opens_at(1) && matches!(self.token_at(3), Token::Word(_));
        if has_only_columns && let Some(name) = function.0.last().and_then(|part| part.as_ident()) {
            self.skip(1);
            let columns = self.column_aliases(true)?;
            return Ok(Some(TableAlias { explicit: true, name: name.clone(), columns, at: None }));
        }
        self.table_alias(true)
    }
}

/// Released versions also take ROW and BLOCK, and sample single rows with every method.
fn sample_method(written: &ObjectName) -> Parsed<TableSampleMethod> {
    match object_name(written)?.name.as_str() {
        "bernoulli" | "row" => Ok(TableSampleMethod::Bernoulli),
        "system" | "block" => Ok(TableSampleMethod::System),
        other => Err(SqlError::new(UNDEFINED_OBJECT, format!("tablesample method {other} does not exist"))),
    }
}

fn into_value(argument: FunctionArg) -> Option<Expr> {
    match argument {
        FunctionArg::Unnamed(FunctionArgExpr::Expr(value)) => Some(value),
        _ => None,
    }
}
