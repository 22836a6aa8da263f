//! The clauses at the end of a query: ORDER BY, LIMIT, OFFSET, FETCH and the locks of rows.

use meridian_planner_base::error::SqlError;
use meridian_proto::sqlstate::SYNTAX_ERROR;
use sqlparser::ast::{
    CastKind, Expr, Fetch, LimitClause, LockClause, NonBlock, Offset, OffsetRows, OrderBy, OrderByKind, Query,
};
use sqlparser::keywords::Keyword as K;
use sqlparser::tokenizer::Token;

use super::expressions::ExprReach;
use super::operators::Precedence;
use super::{Parsed, Parser};
use crate::leniency::SyntaxExtension;
use crate::lock_strength::LockStrength;

#[derive(Default)]
struct RowLimits {
    /// `Some(None)` for LIMIT ALL.
    limit: Option<Option<Expr>>,
    offset: Option<Offset>,
    fetch: Option<Fetch>,
}

impl RowLimits {
    fn count(&self) -> usize {
        usize::from(self.limit.is_some()) + usize::from(self.offset.is_some()) + usize::from(self.fetch.is_some())
    }
}

impl Parser<'_> {
    pub(super) fn order_and_limits(&mut self, query: &mut Query) -> Parsed<()> {
        if !self.continues_query() {
            return Ok(());
        }
        let keys = self.clause(&[K::ORDER, K::BY], |parser| parser.list(Self::sort_key))?;
        query.order_by = keys.map(|keys| OrderBy { kind: OrderByKind::Expressions(keys), interpolate: None });

        // The locks stand before the limits or after them.
        let mut limits = RowLimits::default();
        self.limits(&mut limits)?;
        let count_before_locks = limits.count();
        self.locks(&mut query.locks)?;
        if count_before_locks > 0 && matches!(self.keyword(), K::LIMIT | K::OFFSET | K::FETCH) {
            self.require(SyntaxExtension::ClauseOrder)?;
        }
        self.limits(&mut limits)?;

        self.check_fetch(&limits, &query.locks)?;
        let RowLimits { limit, offset, fetch } = limits;
        let limit = limit.flatten();
        query.fetch = fetch;
        if limit.is_some() || offset.is_some() {
            query.limit_clause = Some(LimitClause::LimitOffset { limit, offset, limit_by: Vec::new() });
        }
        self.place_outer_clauses(query)
    }

    fn limits(&mut self, limits: &mut RowLimits) -> Parsed<()> {
        loop {
            match self.keyword() {
                K::LIMIT if limits.limit.is_none() && limits.fetch.is_none() => limits.limit = Some(self.limit()?),
                K::OFFSET if limits.offset.is_none() => limits.offset = Some(self.offset()?),
                K::FETCH if limits.fetch.is_none() => {
                    if limits.limit.is_some() {
                        self.require(SyntaxExtension::ClauseOrder)?;
                    }
                    limits.fetch = Some(self.fetch()?);
                }
                K::LIMIT if limits.limit.is_none() => {
                    self.require(SyntaxExtension::ClauseOrder)?;
                    limits.limit = Some(self.limit()?);
                }
                _ => return Ok(()),
            }
        }
    }

    fn limit(&mut self) -> Parsed<Option<Expr>> {
        self.skip(1);
        let count = if self.eat_keyword(K::ALL) { None } else { Some(self.expression()?) };
        if self.is(&Token::Comma) {
            return Err(SqlError::new(SYNTAX_ERROR, "LIMIT #,# syntax is not supported")
                .with_hint("Use separate LIMIT and OFFSET clauses."));
        }
        Ok(count)
    }

    fn offset(&mut self) -> Parsed<Offset> {
        self.skip(1);
        let value = self.expression()?;
        if matches!(self.keyword(), K::ROW | K::ROWS) {
            let is_cast = matches!(value, Expr::Cast { kind: CastKind::DoubleColon, expr: _, data_type: _, format: _ });
            if is_cast || matches!(value, Expr::BinaryOp { .. }) {
                self.require(SyntaxExtension::MissingParentheses)?;
            }
            self.skip(1);
        }
        Ok(Offset { value, rows: OffsetRows::None })
    }

    /// `FETCH {FIRST | NEXT} [count] {ROW | ROWS} {ONLY | WITH TIES}`
    fn fetch(&mut self) -> Parsed<Fetch> {
        self.skip(1);
        if !self.eat_keyword(K::FIRST) && !self.eat_keyword(K::NEXT) {
            self.require(SyntaxExtension::MissingWord)?;
        }

        let is_unit = |word| matches!(word, K::ROW | K::ROWS);
        let quantity = match self.token() {
            _ if is_unit(self.keyword()) && !is_unit(self.keyword_at(1)) => None,
            Token::Minus | Token::Plus => Some(self.expression_above(Precedence::Cast, ExprReach::Full)?),
            Token::Word(word) if word.keyword == K::ONLY => return Err(self.error()),
            _ => Some(self.nested(Self::primary)?),
        };
        if !self.eat_keyword(K::ROW) && !self.eat_keyword(K::ROWS) {
            self.require(SyntaxExtension::MissingWord)?;
        }

        let with_ties = self.eat_words(&["with", "ties"]);
        if !with_ties && !self.eat_keyword(K::ONLY) {
            self.require(SyntaxExtension::MissingWord)?;
        }
        Ok(Fetch { with_ties, percent: false, quantity })
    }

    fn check_fetch(&mut self, limits: &RowLimits, locks: &[LockClause]) -> Parsed<()> {
        let Some(fetch) = &limits.fetch else { return Ok(()) };
        if let Some(limit @ Some(_)) = &limits.limit {
            if fetch.with_ties || fetch.quantity != *limit {
                self.reject_unless_legacy("LIMIT with FETCH")?;
            }
            self.ignore("FETCH beside an equal LIMIT");
        }
        if fetch.with_ties && locks.iter().any(|lock| lock.nonblock == Some(NonBlock::SkipLocked)) {
            self.reject_unless_legacy("WITH TIES beside SKIP LOCKED")?;
        }
        Ok(())
    }

    fn locks(&mut self, locks: &mut Vec<LockClause>) -> Parsed<()> {
        while self.eat_keyword(K::FOR) {
            if self.eat_keyword(K::READ) {
                self.expect_keyword(K::ONLY)?;
            } else if matches!(self.keyword(), K::XML | K::JSON | K::BROWSE) {
                self.reject_unless_legacy("FOR XML, JSON or BROWSE")?;
                self.skip_output_format()?;
            } else {
                self.lock(locks)?;
            }
        }
        Ok(())
    }

    /// A node has only one table, so `OF a, b` becomes a clause for each.
    fn lock(&mut self, locks: &mut Vec<LockClause>) -> Parsed<()> {
        let (strength, words): (LockStrength, &[K]) = match self.keyword() {
            K::NO => (LockStrength::NoKeyUpdate, &[K::NO, K::KEY, K::UPDATE]),
            K::KEY => (LockStrength::KeyShare, &[K::KEY, K::SHARE]),
            K::SHARE => (LockStrength::Share, &[K::SHARE]),
            _ => (LockStrength::Update, &[K::UPDATE]),
        };
        words.iter().try_for_each(|word| self.expect_keyword(*word))?;
        let tables = self.clause(&[K::OF], |parser| parser.list(Self::relation_name))?;

        let mut nonblock = self.clause(&[K::SKIP, K::LOCKED], |_| Ok(NonBlock::SkipLocked))?;
        if nonblock.is_none() && self.eat_keyword(K::NOWAIT) {
            nonblock = Some(NonBlock::Nowait);
        }
        match tables {
            Some(tables) => locks.extend(tables.into_iter().map(|table| strength.to_clause(Some(table), nonblock))),
            None => locks.push(strength.to_clause(None, nonblock)),
        }
        Ok(())
    }

    /// Skips the options of FOR XML or FOR JSON, which end with the query.
    fn skip_output_format(&mut self) -> Parsed<()> {
        while !matches!(self.token(), Token::RParen | Token::EOF) {
            if self.eat(&Token::LParen) {
                self.up_to_close()?;
            } else {
                self.skip(1);
            }
        }
        Ok(())
    }
}
