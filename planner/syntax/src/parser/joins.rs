//! Joins. A join with a condition takes all joins up to that condition as its right side.

use sqlparser::ast::{Expr, Join, JoinConstraint, JoinOperator, ObjectName, TableFactor, TableWithJoins, Value};
use sqlparser::keywords::Keyword as K;
use sqlparser::tokenizer::Token;

use super::stored_markers::USING_ALIAS;
use super::{Parsed, Parser};
use crate::keywords::begins_join;
use crate::leniency::SyntaxExtension;

type JoinKind = fn(JoinConstraint) -> JoinOperator;

impl Parser<'_> {
    pub(super) fn joins_after(&mut self, relation: TableFactor) -> Parsed<TableWithJoins> {
        let mut joins = Vec::new();
        while self.begins_any_join() {
            self.join(&mut joins)?;
        }
        Ok(TableWithJoins { relation, joins })
    }

    fn begins_any_join(&self) -> bool {
        match self.keyword() {
            K::ANTI | K::SEMI | K::ASOF | K::GLOBAL => !self.is_strict,
            other => begins_join(other),
        }
    }

    fn join(&mut self, joins: &mut Vec<Join>) -> Parsed<()> {
        if self.eat_extension(&["global"], SyntaxExtension::IdleClause) {
            self.ignore("GLOBAL");
        }
        if self.eat_extension(&["asof"], SyntaxExtension::OtherFeature) {
            joins.push(self.asof_join()?);
            return Ok(());
        }

        let join_operator = if self.eat_keyword(K::CROSS) {
            self.expect_keyword(K::JOIN)?;
            JoinOperator::CrossJoin(JoinConstraint::None)
        } else if self.eat_keyword(K::NATURAL) {
            self.join_kind()?(JoinConstraint::Natural)
        } else {
            return self.join_with_condition(joins);
        };
        joins.push(Join { relation: self.nested(Self::table_factor)?, global: false, join_operator });
        Ok(())
    }

    fn join_with_condition(&mut self, joins: &mut Vec<Join>) -> Parsed<()> {
        let kind = self.join_kind()?;
        let first = self.nested(Self::table_factor)?;
        let has_plain_join = matches!(self.keyword(), K::JOIN | K::INNER | K::LEFT | K::RIGHT | K::FULL);
        let mut right = self.nested(|parser| parser.joins_after(first))?;

        let mut later_joins = Vec::new();
        let constraint = match self.join_condition()? {
            Some(constraint) => constraint,
            // Releases up to 0.3.0 read such a join as one with ON true. Only a plain join nested within it.
            None if !self.is_strict && self.may_be_earlier() => {
                if !has_plain_join {
                    later_joins = std::mem::take(&mut right.joins);
                }
                JoinConstraint::On(Expr::value(Value::Boolean(true)))
            }
            None => return Err(self.error().with_hint("A JOIN needs ON or USING. For all pairs, write CROSS JOIN.")),
        };

        joins.push(Join { relation: into_factor(right), global: false, join_operator: kind(constraint) });
        joins.append(&mut later_joins);
        Ok(())
    }

    /// Reads the words up to and with JOIN.
    fn join_kind(&mut self) -> Parsed<JoinKind> {
        let (kind, length): (JoinKind, usize) = match (self.keyword(), self.keyword_at(1)) {
            (K::INNER, _) => (JoinOperator::Inner, 1),
            (K::LEFT, K::OUTER) => (JoinOperator::LeftOuter, 2),
            (K::RIGHT, K::OUTER) => (JoinOperator::RightOuter, 2),
            (K::FULL, K::OUTER) => (JoinOperator::FullOuter, 2),
            (K::LEFT, K::SEMI) => (JoinOperator::LeftSemi, 2),
            (K::LEFT, K::ANTI) => (JoinOperator::LeftAnti, 2),
            (K::RIGHT, K::SEMI) => (JoinOperator::RightSemi, 2),
            (K::RIGHT, K::ANTI) => (JoinOperator::RightAnti, 2),
            (K::LEFT, _) => (JoinOperator::Left, 1),
            (K::RIGHT, _) => (JoinOperator::Right, 1),
            (K::FULL, _) => (JoinOperator::FullOuter, 1),
            (K::SEMI, _) => (JoinOperator::Semi, 1),
            (K::ANTI, _) => (JoinOperator::Anti, 1),
            _ => (JoinOperator::Join, 0),
        };
        if (0..length).any(|ahead| matches!(self.keyword_at(ahead), K::SEMI | K::ANTI)) {
            self.require(SyntaxExtension::OtherFeature)?;
        }
        self.skip(length);
        self.expect_keyword(K::JOIN)?;
        Ok(kind)
    }

    /// `JOIN table MATCH_CONDITION (condition) [ON ... | USING ...]`
    fn asof_join(&mut self) -> Parsed<Join> {
        self.expect_keyword(K::JOIN)?;
        let relation = self.nested(Self::table_factor)?;
        self.expect_keyword(K::MATCH_CONDITION)?;
        let match_condition = self.parenthesized(Self::expression)?;
        let constraint = self.join_condition()?.unwrap_or(JoinConstraint::None);
        Ok(Join { relation, global: false, join_operator: JoinOperator::AsOf { match_condition, constraint } })
    }

    fn join_condition(&mut self) -> Parsed<Option<JoinConstraint>> {
        if self.eat_keyword(K::ON) {
            return Ok(Some(JoinConstraint::On(self.expression()?)));
        }
        if !self.eat_keyword(K::USING) {
            return Ok(None);
        }

        self.using().map(Some)
    }

    /// `(columns) [AS alias]`. An earlier release stored the alias as the last item of the list.
    fn using(&mut self) -> Parsed<JoinConstraint> {
        let mut alias = None;
        let items = self.parenthesized_list(|parser| {
            if alias.is_some() {
                return Err(parser.error());
            }
            let name = parser.column_name()?;
            if name.value == USING_ALIAS && parser.eat(&Token::Period) {
                alias = Some(parser.label()?);
                return Ok(None);
            }
            Ok(Some(ObjectName::from(name)))
        })?;
        if alias.is_none() && self.eat_keyword(K::AS) {
            alias = Some(self.column_name()?);
        }

        let columns = items.into_iter().flatten().collect();
        Ok(match alias {
            Some(alias) => JoinConstraint::UsingAlias(columns, alias),
            None => JoinConstraint::Using(columns),
        })
    }
}

/// The tables as one item, in parentheses if there are several.
pub(super) fn into_factor(joined: TableWithJoins) -> TableFactor {
    if joined.joins.is_empty() {
        return joined.relation;
    }
    TableFactor::NestedJoin { table_with_joins: Box::new(joined), alias: None }
}
