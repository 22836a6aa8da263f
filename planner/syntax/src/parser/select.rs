//! One SELECT, from its list up to WINDOW.

use sqlparser::ast::helpers::attached_token::AttachedToken;
use sqlparser::ast::{
    AccessExpr, Distinct, Expr, GroupByExpr, Ident, Select, SelectInto, SelectItem, SelectItemQualifiedWildcardKind,
    WildcardAdditionalOptions,
};
use sqlparser::keywords::Keyword as K;
use sqlparser::tokenizer::Token;

use super::nodes::{enclose, new_select};
use super::stored_markers::{DISTINCT_SETS, is_single_row};
use super::{Parsed, Parser};
use crate::extra_nodes::{ExprPrefix, is_star};
use crate::keywords::{WordClass, ends_select_list, is_bare_label};
use crate::leniency::SyntaxExtension;

impl Parser<'_> {
    pub(super) fn select(&mut self) -> Parsed<Box<Select>> {
        let mut select = new_select(self.attach());
        select.distinct = self.distinct()?;
        if !self.lacks_select_list() {
            select.projection = self.list(Self::select_item)?;
        } else if select.distinct.is_some() {
            self.require(SyntaxExtension::EmptyList)?;
        }

        select.into = self.clause(&[K::INTO], Self::new_table)?;
        select.from = self.clause(&[K::FROM], |parser| parser.list(Self::table_reference))?.unwrap_or_default();
        if select.projection.is_empty() && is_single_row(&select.from) {
            select.from.clear();
        }
        self.clauses_after_from(&mut select)?;
        Ok(select)
    }

    pub(super) fn clauses_after_from(&mut self, select: &mut Select) -> Parsed<()> {
        select.selection = self.clause(&[K::WHERE], Self::expression)?;
        if let Some(groups) = self.clause(&[K::GROUP, K::BY], Self::groups)? {
            select.group_by = groups;
        }
        if self.eat_extension(&["distribute", "by"], SyntaxExtension::IdleClause) {
            self.ignore("DISTRIBUTE BY");
            self.list(Self::expression)?;
        }
        select.having = self.clause(&[K::HAVING], Self::expression)?;

        select.qualify = self.qualify()?;
        select.named_window = self.clause(&[K::WINDOW], |parser| parser.list(Self::named_window))?.unwrap_or_default();
        if select.qualify.is_none() {
            select.qualify = self.qualify()?;
        }
        Ok(())
    }

    fn qualify(&mut self) -> Parsed<Option<Expr>> {
        if self.eat_extension(&["qualify"], SyntaxExtension::OtherFeature) {
            return self.expression().map(Some);
        }
        Ok(None)
    }

    fn distinct(&mut self) -> Parsed<Option<Distinct>> {
        if *self.token_at(1) == Token::Period || self.eat_keyword(K::ALL) || !self.eat_keyword(K::DISTINCT) {
            return Ok(None);
        }
        let keys = self.clause(&[K::ON], |parser| parser.parenthesized_list(Self::expression))?;
        Ok(Some(keys.map_or(Distinct::Distinct, Distinct::On)))
    }

    fn lacks_select_list(&self) -> bool {
        match (self.keyword(), self.token_at(1)) {
            _ if matches!(self.token(), Token::RParen | Token::EOF) => true,
            // Released versions take a column or a variable in `SELECT offset - 1`.
            (K::LIMIT | K::OFFSET, Token::Minus | Token::Plus) | (_, Token::Period) => false,
            (word, _) if self.is_strict || word == K::FROM => ends_select_list(word),
            (K::LIMIT | K::OFFSET, next) => matches!(next, Token::Number(..) | Token::Placeholder(_) | Token::LParen),
            (K::ORDER | K::GROUP, _) => self.keyword_at(1) == K::BY,
            (word, _) => ends_select_list(word) && (self.begins_operand(1) || self.keyword_at(1) == K::NOT),
        }
    }

    /// An item of a select list or of RETURNING.
    pub(super) fn select_item(&mut self) -> Parsed<SelectItem> {
        if self.is(&Token::Mul) {
            let options = wildcard_options(self.attach());
            if !self.is_strict && self.item_label()?.is_some() {
                self.accepts(SyntaxExtension::IdleClause);
            }
            return Ok(SelectItem::Wildcard(options));
        }
        if self.eat_other_star() {
            return Ok(SelectItem::Wildcard(wildcard_options(AttachedToken::empty())));
        }
        if self.keyword() == K::FROM && *self.token_at(1) != Token::Period {
            return Err(self.error());
        }

        self.item_start = Some(self.position());
        let value = self.expression()?;
        let label = self.item_label()?;

        // PostgreSQL ignores the label of a star. Earlier releases labelled the whole of `(record).*`.
        Ok(match (value, label) {
            (Expr::QualifiedWildcard(name, star), _) => {
                SelectItem::QualifiedWildcard(SelectItemQualifiedWildcardKind::ObjectName(name), wildcard_options(star))
            }
            (Expr::CompoundFieldAccess { root, mut access_chain }, label)
                if ends_in_star(&access_chain) && (label.is_none() || !self.may_be_earlier()) =>
            {
                access_chain.pop();
                let record = match access_chain.is_empty() {
                    true => *root,
                    false => enclose(Expr::CompoundFieldAccess { root, access_chain }),
                };
                let options = WildcardAdditionalOptions::default();
                SelectItem::QualifiedWildcard(SelectItemQualifiedWildcardKind::Expr(record), options)
            }
            (expr, Some(alias)) => SelectItem::ExprWithAlias { expr, alias },
            (expr, None) => SelectItem::UnnamedExpr(expr),
        })
    }

    fn item_label(&mut self) -> Parsed<Option<Ident>> {
        let has_label = match self.token() {
            Token::Word(word) => match word.keyword {
                K::AS => self.eat_keyword(K::AS),
                _ if self.is_strict => is_bare_label(word),
                // Each of these may begin the next clause of an extension.
                K::MINUS | K::DISTRIBUTE | K::VALUES | K::SELECT | K::DEFAULT | K::USING => self.ends_item(1),
                K::WINDOW => self.ends_item(1) && self.accepts(SyntaxExtension::BareLabel),
                other if ends_select_list(other) => false,
                _ => is_bare_label(word) || self.accepts(SyntaxExtension::BareLabel),
            },
            Token::SingleQuotedString(_) => !self.is_strict,
            _ => false,
        };
        if has_label { self.label().map(Some) } else { Ok(None) }
    }

    /// The table after INTO.
    fn new_table(&mut self) -> Parsed<SelectInto> {
        let is_temporary = |word| matches!(word, K::TEMP | K::TEMPORARY);
        if matches!(self.keyword(), K::LOCAL | K::GLOBAL) && is_temporary(self.keyword_at(1)) {
            self.skip(1);
        }

        // Each of these words may also be the name of the table.
        let precedes_name = match self.token_at(1) {
            Token::Word(next) => next.keyword == K::TABLE || WordClass::of(next).names_column() || !self.ends_item(1),
            _ => false,
        };
        let temporary = precedes_name && is_temporary(self.keyword());
        let unlogged = precedes_name && self.keyword() == K::UNLOGGED;
        self.skip(usize::from(temporary || unlogged));
        let table = self.eat_keyword(K::TABLE);

        let mut parts: Vec<Ident> =
            self.relation_name()?.0.iter().filter_map(|part| part.as_ident().cloned()).collect();
        let name = if parts.len() == 1 { Expr::Identifier(parts.remove(0)) } else { Expr::CompoundIdentifier(parts) };
        Ok(SelectInto { temporary, unlogged, table, targets: vec![name] })
    }

    fn groups(&mut self) -> Parsed<GroupByExpr> {
        let has_all = self.eat_keyword(K::ALL);
        if has_all && (self.ends_item(0) || self.keyword() == K::QUALIFY) && self.accepts(SyntaxExtension::OtherFeature)
        {
            return Ok(GroupByExpr::All(Vec::new()));
        }

        let mut is_distinct = !has_all && self.eat_keyword(K::DISTINCT);
        if matches!(self.token(), Token::Word(word) if word.value == DISTINCT_SETS) {
            is_distinct = true;
            self.skip(1);
            self.expect(&Token::Comma)?;
        }

        let mut items = self.list(Self::group_item)?;
        if is_distinct {
            let first = items.remove(0);
            items.insert(0, ExprPrefix::Distinct.put_before(first));
        }
        Ok(GroupByExpr::Expressions(items, Vec::new()))
    }

    fn group_item(&mut self) -> Parsed<Expr> {
        if self.eat_empty_set() {
            return Ok(Expr::Tuple(Vec::new()));
        }
        let node: fn(Vec<Vec<Expr>>) -> Expr = match self.keyword() {
            K::ROLLUP if self.opens_at(1) => Expr::Rollup,
            K::CUBE if self.opens_at(1) => Expr::Cube,
            K::GROUPING if self.keyword_at(1) == K::SETS => return self.nested(Self::grouping_sets),
            _ => return self.expression(),
        };

        self.skip(1);
        let sets = self.parenthesized_list(|parser| {
            if !parser.is_strict && parser.eat_empty_set() && parser.accepts(SyntaxExtension::EmptyList) {
                return Ok(Vec::new());
            }
            parser.expression().map(keys_of)
        })?;
        Ok(node(sets))
    }

    /// GROUPING SETS within GROUPING SETS stands for its items.
    fn grouping_sets(&mut self) -> Parsed<Expr> {
        self.skip(2);
        let mut sets = Vec::new();
        for item in self.parenthesized_list(Self::group_item)? {
            match item {
                Expr::GroupingSets(inner) => sets.extend(inner),
                item => sets.push(keys_of(item)),
            }
        }
        Ok(Expr::GroupingSets(sets))
    }

    fn eat_empty_set(&mut self) -> bool {
        let is_there = self.opens_at(0) && *self.token_at(1) == Token::RParen;
        self.skip(if is_there { 2 } else { 0 });
        is_there
    }
}

fn keys_of(set: Expr) -> Vec<Expr> {
    match set {
        Expr::Tuple(keys) => keys,
        Expr::Nested(key) => vec![*key],
        key => vec![key],
    }
}

fn wildcard_options(wildcard_token: AttachedToken) -> WildcardAdditionalOptions {
    WildcardAdditionalOptions { wildcard_token, ..WildcardAdditionalOptions::default() }
}

fn ends_in_star(chain: &[AccessExpr]) -> bool {
    matches!(chain.last(), Some(AccessExpr::Dot(Expr::Identifier(field))) if is_star(field))
}
