//! Queries: WITH, set operations, VALUES and TABLE.

use sqlparser::ast::{
    Cte, CteAsMaterialized, Expr, Ident, Parens, Query, SelectItem, SetExpr, SetOperator, SetQuantifier, Statement,
    TableAlias, TableWithJoins, Value, Values, WildcardAdditionalOptions, With,
};
use sqlparser::keywords::Keyword as K;
use sqlparser::tokenizer::Token;

use super::nodes::{NamedFactor, new_query, new_select};
use super::{Parsed, Parser};
use crate::leniency::SyntaxExtension;
use crate::recursion_clauses::{CycleClause, RecursionClauses, SearchClause};

impl Parser<'_> {
    /// A query, INSERT, UPDATE, DELETE or MERGE.
    pub(crate) fn statement(&mut self) -> Parsed<Statement> {
        match self.write()? {
            Some(write) => Ok(write),
            None => self.query_or_write().map(Statement::Query),
        }
    }

    pub(crate) fn query(&mut self) -> Parsed<Box<Query>> {
        self.nested(|parser| {
            let with = parser.with_clause()?;
            let first = parser.query_term()?;
            parser.query_after(with, first)
        })
    }

    /// A write is the body of the query, which holds its WITH.
    fn query_or_write(&mut self) -> Parsed<Box<Query>> {
        self.nested(|parser| {
            let with = parser.with_clause()?;
            if let Some(body) = parser.write_as_body()? {
                return Ok(new_query(with, body));
            }
            let first = parser.query_term()?;
            parser.query_after(with, first)
        })
    }

    fn write_as_body(&mut self) -> Parsed<Option<Box<SetExpr>>> {
        let body: fn(Statement) -> SetExpr = match self.keyword() {
            K::INSERT => SetExpr::Insert,
            K::UPDATE => SetExpr::Update,
            K::DELETE => SetExpr::Delete,
            K::MERGE => SetExpr::Merge,
            _ => return Ok(None),
        };
        Ok(self.write()?.map(|write| Box::new(body(write))))
    }

    /// Whether a query without a parenthesis begins at a token.
    pub(super) fn begins_query(&self, ahead: usize) -> bool {
        match self.keyword_at(ahead) {
            K::SELECT => true,
            K::WITH | K::TABLE => matches!(self.token_at(ahead + 1), Token::Word(_)),
            K::VALUES => self.opens_at(ahead + 1) || self.keyword_at(ahead + 1) == K::ROW,
            _ => false,
        }
    }

    /// Whether the next word continues a query whose first term has been read.
    pub(super) fn continues_query(&self) -> bool {
        matches!(
            self.keyword(),
            K::UNION | K::INTERSECT | K::EXCEPT | K::ORDER | K::LIMIT | K::OFFSET | K::FETCH | K::FOR
        ) || (self.keyword() == K::MINUS && !self.is_strict && (self.begins_query(1) || self.opens_at(1)))
    }

    /// Reads the rest of a query after its first term.
    pub(super) fn query_after(&mut self, with: Option<With>, first: Box<SetExpr>) -> Parsed<Box<Query>> {
        let mut body = self.intersections(first)?;
        while let Some(op) = self.union_or_except() {
            let set_quantifier = self.set_quantifier();
            let term = self.query_term()?;
            let right = self.intersections(term)?;
            body = Box::new(SetExpr::SetOperation { left: body, op, set_quantifier, right });
        }

        let mut query = new_query(with, body);
        self.order_and_limits(&mut query)?;
        Ok(query)
    }

    fn union_or_except(&mut self) -> Option<SetOperator> {
        if self.eat_keyword(K::UNION) {
            Some(SetOperator::Union)
        } else if self.eat_keyword(K::EXCEPT) || self.eat_extension(&["minus"], SyntaxExtension::OtherSpelling) {
            Some(SetOperator::Except)
        } else {
            None
        }
    }

    fn intersections(&mut self, mut left: Box<SetExpr>) -> Parsed<Box<SetExpr>> {
        while self.eat_keyword(K::INTERSECT) {
            let set_quantifier = self.set_quantifier();
            let right = self.query_term()?;
            left = Box::new(SetExpr::SetOperation { left, op: SetOperator::Intersect, set_quantifier, right });
        }
        Ok(left)
    }

    fn set_quantifier(&mut self) -> SetQuantifier {
        let (plain, by_name) = if self.eat_keyword(K::ALL) {
            (SetQuantifier::All, SetQuantifier::AllByName)
        } else if self.eat_keyword(K::DISTINCT) {
            (SetQuantifier::Distinct, SetQuantifier::DistinctByName)
        } else {
            (SetQuantifier::None, SetQuantifier::ByName)
        };
        if self.eat_extension(&["by", "name"], SyntaxExtension::OtherFeature) { by_name } else { plain }
    }

    fn query_term(&mut self) -> Parsed<Box<SetExpr>> {
        Ok(match self.keyword() {
            K::SELECT => Box::new(SetExpr::Select(self.select()?)),
            K::TABLE => self.whole_table()?,
            K::VALUES | K::VALUE => Box::new(SetExpr::Values(self.values()?)),
            _ => Box::new(SetExpr::Query(self.parenthesized(Self::query)?)),
        })
    }

    /// `TABLE t`, as `SELECT * FROM t`.
    fn whole_table(&mut self) -> Parsed<Box<SetExpr>> {
        let wildcard_token = self.attach();
        let mut select = new_select(wildcard_token.clone());
        select
            .projection
            .push(SelectItem::Wildcard(WildcardAdditionalOptions { wildcard_token, ..Default::default() }));

        let start = self.position();
        let (name, is_only) = self.table_name()?;
        let relation = NamedFactor { is_only, ..NamedFactor::default() }.into_node(name);
        select.from.push(TableWithJoins { relation, joins: Vec::new() });

        // Released versions take all that may follow FROM.
        if !self.is_strict {
            let end = self.position();
            self.move_to(start);
            select.from = self.list(Self::table_reference)?;
            self.clauses_after_from(&mut select)?;
            if self.position() != end {
                self.accepts(SyntaxExtension::OtherSpelling);
            }
        }
        Ok(Box::new(SetExpr::Select(select)))
    }

    pub(super) fn values(&mut self) -> Parsed<Values> {
        if !self.eat_keyword(K::VALUES) && !self.eat_extension(&["value"], SyntaxExtension::OtherSpelling) {
            return Err(self.error());
        }
        Ok(Values { explicit_row: false, value_keyword: false, rows: self.list(Self::row_of_values)? })
    }

    fn row_of_values(&mut self) -> Parsed<Parens<Vec<Expr>>> {
        self.eat_extension(&["row"], SyntaxExtension::OtherSpelling);
        self.parenthesized_list(Self::expression).map(Parens::with_empty_span)
    }

    fn with_clause(&mut self) -> Parsed<Option<With>> {
        if self.keyword() != K::WITH {
            return Ok(None);
        }
        let with_token = self.attach();
        let names_query = self.opens_at(1) || self.keyword_at(1) == K::AS;
        let recursive = !names_query && self.eat_keyword(K::RECURSIVE);
        Ok(Some(With { with_token, recursive, cte_tables: self.list(Self::cte)? }))
    }

    fn cte(&mut self) -> Parsed<Cte> {
        let name = self.column_name()?;
        let alias = TableAlias { explicit: false, name, columns: self.column_aliases(false)?, at: None };
        self.expect_keyword(K::AS)?;

        let mut materialized = None;
        if self.eat_keyword(K::NOT) {
            self.expect_keyword(K::MATERIALIZED)?;
            materialized = Some(CteAsMaterialized::NotMaterialized);
        } else if self.eat_keyword(K::MATERIALIZED) {
            materialized = Some(CteAsMaterialized::Materialized);
        }

        self.expect(&Token::LParen)?;
        let query = self.query_or_write()?;
        if !self.is(&Token::RParen) {
            return Err(self.error());
        }
        let closing_paren_token = self.attach();

        let clauses = self.recursion_clauses()?;
        let from = (!clauses.is_empty()).then(|| Ident::new(clauses.to_string()));
        Ok(Cte { alias, query, from, materialized, closing_paren_token })
    }

    pub(crate) fn recursion_clauses(&mut self) -> Parsed<RecursionClauses> {
        let search = if self.eat_word("search") { Some(self.search_clause()?) } else { None };
        let cycle = if self.eat_word("cycle") { Some(self.cycle_clause()?) } else { None };
        Ok(RecursionClauses { search, cycle })
    }

    fn search_clause(&mut self) -> Parsed<SearchClause> {
        let is_depth_first = self.eat_word("depth");
        if !is_depth_first {
            self.expect_word("breadth")?;
        }
        self.expect_word("first")?;
        self.expect_word("by")?;

        let keys = self.list(Self::folded_name)?;
        self.expect_word("set")?;
        Ok(SearchClause { is_depth_first, keys, sequence: self.folded_name()? })
    }

    fn cycle_clause(&mut self) -> Parsed<CycleClause> {
        let keys = self.list(Self::folded_name)?;
        self.expect_word("set")?;
        let mark = self.folded_name()?;

        let mut found = Expr::value(Value::Boolean(true));
        let mut otherwise = Expr::value(Value::Boolean(false));
        if self.eat_word("to") {
            found = self.expression()?;
            self.expect_word("default")?;
            otherwise = self.expression()?;
        }

        self.expect_word("using")?;
        Ok(CycleClause { keys, mark, found, otherwise, path: self.folded_name()? })
    }
}
