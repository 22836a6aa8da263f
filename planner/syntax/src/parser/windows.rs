//! Sort keys, and the definitions of windows.

use sqlparser::ast::{
    Expr, Ident, NamedWindowDefinition, NamedWindowExpr, OrderByExpr, OrderByOptions, OrderBySort, WindowFrame,
    WindowFrameBound, WindowFrameUnits, WindowSpec,
};
use sqlparser::keywords::Keyword as K;
use sqlparser::tokenizer::Token;

use super::operators::is_symbol;
use super::stored_markers::restore_exclusion;
use super::{Parsed, Parser};
use crate::extra_nodes::FrameExclusion;
use crate::leniency::SyntaxExtension;

impl Parser<'_> {
    pub(super) fn sort_key(&mut self) -> Parsed<OrderByExpr> {
        let expr = self.expression()?;
        let sort = if self.eat_keyword(K::USING) { Some(self.sort_operator()?) } else { self.sort_direction() };
        Ok(OrderByExpr { expr, options: OrderByOptions { sort, nulls_first: self.nulls_order() }, with_fill: None })
    }

    pub(super) fn sort_direction(&mut self) -> Option<OrderBySort> {
        if self.eat_keyword(K::ASC) {
            Some(OrderBySort::Asc)
        } else if self.eat_keyword(K::DESC) {
            Some(OrderBySort::Desc)
        } else {
            None
        }
    }

    /// Whether NULLs come first; `None` if no clause says so.
    pub(super) fn nulls_order(&mut self) -> Option<bool> {
        let are_first = match (self.keyword(), self.keyword_at(1)) {
            (K::NULLS, K::FIRST) => true,
            (K::NULLS, K::LAST) => false,
            _ => return None,
        };
        self.skip(2);
        Some(are_first)
    }

    fn sort_operator(&mut self) -> Parsed<OrderBySort> {
        let (mut parts, symbol) = match self.qualified_operator() {
            Some(qualified) => qualified,
            None if is_symbol(self.token()) => {
                let symbol = self.token();
                self.skip(1);
                (Vec::new(), symbol)
            }
            None => return Err(self.error()),
        };
        parts.push(symbol.to_string());
        Ok(OrderBySort::Using(parts.into_iter().map(Ident::new).collect::<Vec<_>>().into()))
    }

    /// An item of the WINDOW clause.
    pub(super) fn named_window(&mut self) -> Parsed<NamedWindowDefinition> {
        let name = self.column_name()?;
        self.expect_keyword(K::AS)?;
        Ok(NamedWindowDefinition(name, NamedWindowExpr::WindowSpec(self.window()?)))
    }

    /// A definition with its parentheses.
    pub(super) fn window(&mut self) -> Parsed<WindowSpec> {
        self.expect(&Token::LParen)?;
        let begins_clause = matches!(self.keyword(), K::PARTITION | K::ORDER | K::ROWS | K::RANGE | K::GROUPS);
        let has_name = matches!(self.token(), Token::Word(_)) && !begins_clause;
        let window_name = if has_name { Some(self.column_name()?) } else { None };

        let partition_by = self.clause(&[K::PARTITION, K::BY], |parser| parser.list(Self::expression))?;
        let mut order_by = self.clause(&[K::ORDER, K::BY], |parser| parser.list(Self::sort_key))?.unwrap_or_default();
        restore_exclusion(&mut order_by);

        let window_frame = self.frame()?;
        if window_frame.is_some() && self.eat_keyword(K::EXCLUDE) {
            order_by.extend(self.exclusion()?.map(FrameExclusion::to_key));
        }
        self.expect(&Token::RParen)?;
        Ok(WindowSpec { window_name, partition_by: partition_by.unwrap_or_default(), order_by, window_frame })
    }

    fn frame(&mut self) -> Parsed<Option<WindowFrame>> {
        let units = match self.keyword() {
            K::ROWS => WindowFrameUnits::Rows,
            K::RANGE => WindowFrameUnits::Range,
            K::GROUPS => WindowFrameUnits::Groups,
            _ => return Ok(None),
        };
        self.skip(1);

        let has_end = self.eat_keyword(K::BETWEEN);
        let start_bound = self.frame_bound()?;
        let mut end_bound = None;
        if has_end {
            self.expect_keyword(K::AND)?;
            end_bound = Some(self.frame_bound()?);
        }
        Ok(Some(WindowFrame { units, start_bound, end_bound }))
    }

    fn frame_bound(&mut self) -> Parsed<WindowFrameBound> {
        let offset = match (self.keyword(), self.keyword_at(1)) {
            (K::CURRENT, K::ROW) => {
                self.skip(2);
                return Ok(WindowFrameBound::CurrentRow);
            }
            (K::UNBOUNDED, K::PRECEDING | K::FOLLOWING) => {
                self.skip(1);
                None
            }
            _ => Some(Box::new(self.frame_offset()?)),
        };

        if self.eat_keyword(K::PRECEDING) {
            return Ok(WindowFrameBound::Preceding(offset));
        }
        self.expect_keyword(K::FOLLOWING)?;
        Ok(WindowFrameBound::Following(offset))
    }

    /// Released versions take `'1' DAY PRECEDING`, without the word INTERVAL.
    fn frame_offset(&mut self) -> Parsed<Expr> {
        let has_unit = matches!(self.token(), Token::SingleQuotedString(_))
            && matches!(self.keyword_at(1), K::YEAR | K::MONTH | K::DAY | K::HOUR | K::MINUTE | K::SECOND);
        if has_unit && self.accepts(SyntaxExtension::MissingWord) {
            let value = self.atom()?;
            return self.interval_of(value);
        }
        self.expression()
    }

    /// The words after EXCLUDE; `None` for NO OTHERS.
    fn exclusion(&mut self) -> Parsed<Option<FrameExclusion>> {
        if self.eat_keyword(K::CURRENT) {
            return self.expect_keyword(K::ROW).map(|()| Some(FrameExclusion::CurrentRow));
        }
        if self.eat_keyword(K::GROUP) {
            return Ok(Some(FrameExclusion::Group));
        }
        if self.eat_keyword(K::TIES) {
            return Ok(Some(FrameExclusion::Ties));
        }
        self.expect_keyword(K::NO)?;
        self.expect_word("others").map(|()| None)
    }
}
