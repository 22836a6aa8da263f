//! Parses statements that write rows. Parts of a statement that write or lock become steps, which run before it.

use std::borrow::Cow;
use std::collections::HashSet;
use std::ops::{ControlFlow, Range};
use std::sync::Arc;

use meridian_planner_base::error::SqlError;
use sqlparser::ast;
use sqlparser::keywords::Keyword;
use sqlparser::tokenizer::{Token, TokenWithSpan};

use super::assignments::{Destination, whole_columns};
use super::cte_names::{disambiguate, name_of};
use super::insert_values::Values;
use super::locking::locking_query;
use super::merge::{foreign_syntax, merge};
use super::returning::Returning;
use super::shared_ctes::{StatementCtes, statement_wide, write_of};
use super::update_delete;
use super::update_delete::value_name;
use super::update_delete::{Target, has_query, numbered_items, select};
use crate::name::Name;
use crate::statement::{Insert, InsertSource, Query, Statement};
use crate::tokens::{Cursor, tokenize};
use crate::trees::parse_sql;
use crate::walk::{Walk, WalkMut};

#[derive(Clone, Debug)]
pub struct Steps {
    /// Statements whose results the later ones read as relations, named by [`step_name`].
    pub steps: Vec<StatementPart>,
    pub last: StatementPart,
    pub ctes: StatementCtes,
}

#[derive(Clone, Debug)]
pub struct StatementPart {
    /// The part with its own copy of each CTE.
    pub statement: Statement,
    /// Number of the statement's CTEs that precede the part.
    pub cte_count: usize,
    tree: ast::Statement,
    overrides: bool,
}

impl StatementPart {
    fn try_new(tree: ast::Statement, ctes: &StatementCtes) -> Result<Self, SqlError> {
        let cte_count = ctes.all().len();
        Ok(Self { statement: converted(tree.clone(), ctes.first(cte_count))?, cte_count, tree, overrides: false })
    }

    /// The part as it reads the CTEs that are stored by now.
    pub fn reading(&self, ctes: &StatementCtes) -> Result<Statement, SqlError> {
        if !ctes.has_stored {
            return Ok(self.statement.clone());
        }
        let mut statement = converted(self.tree.clone(), ctes.first(self.cte_count))?;
        if self.overrides {
            override_identity(&mut statement);
        }
        Ok(statement)
    }
}

pub fn step_name(index: usize) -> String {
    format!("meridian.step{index}")
}

/// Reads a text that is one INSERT of constants and parameters. Only the words around its rows are parsed.
pub(crate) fn plain_insert(text: &str) -> Option<Statement> {
    text.trim_ascii_start().get(..6).filter(|word| word.eq_ignore_ascii_case("insert"))?;
    let is_keyword =
        |word: &[u8]| (word[0] == b')' || word[0].is_ascii_whitespace()) && word[1..].eq_ignore_ascii_case(b"values");
    let (head, rows) = text.split_at(text.as_bytes().windows(7).position(is_keyword)? + 7);
    // The word must not lie in a comment or a name.
    if head.contains(['\'', '-', '/', '$', ';']) || head.matches('"').count() % 2 == 1 {
        return None;
    }
    let (values, tail) = Values::scan(rows)?;
    let short = format!("{head} (DEFAULT) {tail}");
    let [tokens] = <[_; 1]>::try_from(crate::tokens::split(tokenize(&short).ok()?)).ok()?;
    let Statement::Insert(insert) = parse_write(&mut Cursor::new(&short, &tokens)).ok()? else { return None };
    let is_whole = matches!(&insert.source, InsertSource::Values(parsed) if parsed.rows == 1);
    is_whole.then(|| {
        Statement::Insert(Insert { source: InsertSource::Values(values), ..Arc::unwrap_or_clone(insert) }.into())
    })
}

/// Parses INSERT, UPDATE, DELETE or MERGE.
pub(crate) fn parse_write(cursor: &mut Cursor) -> Result<Statement, SqlError> {
    // sqlparser does not know OVERRIDING.
    let mut tokens = Cow::Borrowed(cursor.rest());
    let overriding =
        (0..tokens.len()).find(|at| cursor.is_word_at(*at, "overriding") && cursor.is_word_at(at + 2, "value"));
    if let Some(at) = overriding {
        if !cursor.is_word_at(at + 1, "system") {
            return Err(SqlError::unsupported("OVERRIDING USER VALUE is not supported"));
        }
        tokens.to_mut().drain(at..at + 3);
    }
    // It knows a join as the source of a MERGE only in parentheses.
    if (cursor.is_word("merge") || cursor.is_word("with"))
        && let Some(join) = joined_source(&tokens)
    {
        let beside = |token, at: usize| TokenWithSpan::new(token, tokens[at].span);
        let (open, close) = (beside(Token::LParen, join.start), beside(Token::RParen, join.end - 1));
        tokens.to_mut().insert(join.end, close);
        tokens.to_mut().insert(join.start, open);
    }
    let mut statement = with_steps(parse_sql(cursor.text, &tokens)?)?;
    if overriding.is_some() {
        override_identity(&mut statement);
    }
    Ok(statement)
}

/// Applies OVERRIDING SYSTEM VALUE.
fn override_identity(statement: &mut Statement) {
    match statement {
        Statement::Insert(insert) => Arc::make_mut(insert).overrides = true,
        Statement::Merge(merge) => {
            Arc::make_mut(merge).unmatched.iter_mut().for_each(|(insert, _)| insert.overrides = true)
        }
        Statement::Steps(steps) => {
            let last = &mut Arc::make_mut(steps).last;
            last.overrides = true;
            override_identity(&mut last.statement);
        }
        _ => {}
    }
}

/// The tokens between USING and the last ON of a MERGE, if they are a join.
fn joined_source(tokens: &[TokenWithSpan]) -> Option<Range<usize>> {
    let mut depth = 0;
    let outermost = tokens.iter().enumerate().filter_map(|(at, token)| {
        depth += i32::from(token.token == Token::LParen) - i32::from(token.token == Token::RParen);
        if let (0, Token::Word(word)) = (depth, &token.token) { Some((at, word.keyword)) } else { None }
    });
    let mut words =
        outermost.skip_while(|(_, word)| *word != Keyword::MERGE).skip_while(|(_, word)| *word != Keyword::USING);
    let start = words.next()?.0 + 1;
    let words: Vec<_> = words.take_while(|(_, word)| *word != Keyword::WHEN).collect();
    let (end, _) = *words.iter().rfind(|(_, word)| *word == Keyword::ON)?;
    words.iter().any(|(at, word)| *word == Keyword::JOIN && *at < end).then_some(start..end)
}

/// Whether a query or one of its parts writes or locks rows.
pub(crate) fn writes_or_locks(query: &ast::Query) -> bool {
    struct Search;
    impl ast::Visitor for Search {
        type Break = ();

        fn pre_visit_query(&mut self, query: &ast::Query) -> ControlFlow<()> {
            if is_write(query) || !query.locks.is_empty() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        }
    }
    Walk::walk(query, &mut Search).is_break()
}

fn is_write(query: &ast::Query) -> bool {
    write_of(query).is_some()
}

/// Converts a statement, with its parts that write or lock as steps.
pub(crate) fn with_steps(mut statement: ast::Statement) -> Result<Statement, SqlError> {
    let mut hoist = Hoist { is_query: matches!(statement, ast::Statement::Query(_)), ..Hoist::default() };
    if disambiguate(&mut statement)? {
        hoist.statement_wide = statement_wide(&statement);
    }
    statement.walk_mut(&mut hoist).break_value().map_or(Ok(()), Err)?;
    let Hoist { steps, mut ctes, .. } = hoist;
    let shares = ctes.find_shared(steps.iter().map(|step| &step.tree).chain([&statement]));
    if steps.is_empty() && !shares {
        return converted(statement, ctes.first(ctes.all().len()));
    }
    Ok(Statement::Steps(Steps { steps, last: StatementPart::try_new(statement, &ctes)?, ctes }.into()))
}

/// Replaces queries by the results of steps, and gathers the CTEs of the whole statement.
#[derive(Default)]
struct Hoist {
    steps: Vec<StatementPart>,
    ctes: StatementCtes,
    /// Names of the CTEs to gather.
    statement_wide: HashSet<String>,
    /// Whether the outermost query is the statement itself.
    is_query: bool,
    /// Number of queries around the node at hand.
    depth: usize,
    /// Whether the node lies in a CTE of the statement's top level.
    is_in_top_cte: bool,
}

impl Hoist {
    fn is_at_top(&self) -> bool {
        self.is_query && self.depth == 1
    }

    fn take(&mut self, query: &mut ast::Query) -> Result<(), SqlError> {
        let result = select(&format!("SELECT * FROM \"{}\"", step_name(self.steps.len())), None, |_| {})?;
        let step = ast::Statement::Query(Box::new(std::mem::replace(query, result)));
        self.steps.push(StatementPart::try_new(step, &self.ctes)?);
        Ok(())
    }
}

impl ast::VisitorMut for Hoist {
    type Break = SqlError;

    fn pre_visit_query(&mut self, query: &mut ast::Query) -> ControlFlow<SqlError> {
        self.depth += 1;
        let Some(mut with) = query.with.take() else { return ControlFlow::Continue(()) };
        let was_in_top_cte = self.is_in_top_cte;
        self.is_in_top_cte |= self.is_at_top();
        for mut cte in std::mem::take(&mut with.cte_tables) {
            if self.statement_wide.contains(&name_of(&cte)) {
                cte.query.walk_mut(self)?;
                self.ctes.push(cte, &with);
            } else {
                with.cte_tables.push(cte);
            }
        }
        self.is_in_top_cte = was_in_top_cte;
        query.with = (!with.cte_tables.is_empty()).then_some(with);
        ControlFlow::Continue(())
    }

    fn post_visit_query(&mut self, query: &mut ast::Query) -> ControlFlow<SqlError> {
        let is_step = !self.is_at_top() && (is_write(query) || !query.locks.is_empty());
        self.depth -= 1;
        if !is_step {
            return ControlFlow::Continue(());
        }
        if is_write(query) && !(self.is_in_top_cte && self.is_at_top()) {
            return ControlFlow::Break(SqlError::unsupported(
                "WITH clause containing a data-modifying statement must be at the top level",
            ));
        }
        self.take(query).map_or_else(ControlFlow::Break, ControlFlow::Continue)
    }
}

fn converted(statement: ast::Statement, with: Option<ast::With>) -> Result<Statement, SqlError> {
    Ok(match statement {
        ast::Statement::Insert(parsed) => Statement::Insert(insert(parsed, with)?.into()),
        ast::Statement::Update(update) => Statement::Change(update_delete::update(update, with)?.into()),
        ast::Statement::Delete(delete) => Statement::Change(update_delete::delete(delete, with)?.into()),
        ast::Statement::Merge(parsed) => Statement::Merge(merge(parsed, with)?.into()),
        ast::Statement::Query(mut query) => {
            prepend(with, &mut query);
            match *query.body {
                ast::SetExpr::Insert(inner)
                | ast::SetExpr::Update(inner)
                | ast::SetExpr::Delete(inner)
                | ast::SetExpr::Merge(inner) => converted(inner, query.with)?,
                _ if query.locks.is_empty() => Statement::Query(Query::of_tree(query.into())),
                _ => Statement::LockingQuery(locking_query(*query)?.into()),
            }
        }
        _ => return Err(foreign_syntax()),
    })
}

fn prepend(with: Option<ast::With>, query: &mut ast::Query) {
    let Some(mut with) = with else { return };
    if let Some(own) = query.with.take() {
        with.recursive |= own.recursive;
        with.cte_tables.extend(own.cte_tables);
    }
    query.with = Some(with);
}

fn insert(mut insert: ast::Insert, with: Option<ast::With>) -> Result<Insert, SqlError> {
    let ast::TableObject::TableName(name) = &insert.table else { return Err(foreign_syntax()) };
    let target = Target::try_new(name, insert.table_alias.as_ref().map(|alias| &alias.alias))?;
    let returning = insert.returning.map(|items| Returning::new(&target, &with, items));
    let destinations = insert.columns.iter().map(Destination::try_new).collect::<Result<Vec<_>, _>>()?;
    let mut columns = destinations.iter().map(|of| of.column.clone()).collect();
    if let Some(query) = insert.source.as_mut().filter(|_| !destinations.iter().all(Destination::is_whole)) {
        columns = join_parts(&target.name, &destinations, query)?;
    }
    let source = match insert.source {
        None => InsertSource::Values(Values::try_new(vec![Vec::new()])?),
        Some(query) => insert_source(query, with.clone())?,
    };
    let conflict = match insert.on {
        None => None,
        Some(ast::OnInsert::OnConflict(conflict)) => Some(update_delete::on_conflict(conflict, &target, with)?),
        Some(_) => return Err(foreign_syntax()),
    };
    Ok(Insert { table: target.name, columns, source, conflict, returning, overrides: false })
}

/// Makes one value of those for the fields of each column. Returns the columns in their new order.
fn join_parts(table: &Name, destinations: &[Destination], query: &mut ast::Query) -> Result<Vec<String>, SqlError> {
    let mut columns = Vec::new();
    let mut joined = |row: Vec<ast::Expr>| {
        let values: Vec<ast::Expr>;
        (columns, values) = whole_columns(table, destinations, row)?.into_iter().unzip();
        Ok::<_, SqlError>(values)
    };
    if let ast::SetExpr::Values(values) = query.body.as_mut() {
        for row in &mut values.rows {
            row.content = joined(std::mem::take(&mut row.content))?;
        }
        return Ok(columns);
    }
    // A subquery would make texts of the literals that are to get the types of the fields.
    if let ast::SetExpr::Select(select) = query.body.as_mut()
        && query.order_by.is_none()
        && select.distinct.is_none()
        && matches!(&select.group_by, ast::GroupByExpr::Expressions(keys, _) if keys.is_empty())
        && let Some(row) = select.projection.iter().map(value_of).collect()
    {
        select.projection = numbered_items(joined(row)?.iter());
        return Ok(columns);
    }
    let names: Vec<_> = (0..destinations.len()).map(value_name).collect();
    let listed = names.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
    let values = joined(names.into_iter().map(ast::Expr::Identifier).collect())?;
    *query = select(&format!("SELECT 1 FROM (SELECT 1) \"meridian.parts\" ({listed})"), None, |select| {
        select.projection = numbered_items(values.iter());
        if let ast::TableFactor::Derived { subquery, .. } = &mut select.from[0].relation {
            **subquery = query.clone();
        }
    })?;
    Ok(columns)
}

fn value_of(item: &ast::SelectItem) -> Option<ast::Expr> {
    let (ast::SelectItem::UnnamedExpr(expr) | ast::SelectItem::ExprWithAlias { expr, .. }) = item else { return None };
    Some(expr.clone())
}

/// The rows of an INSERT. Plain VALUES are kept as rows, because they may contain DEFAULT, and because their untyped
/// literals get the types of the columns.
fn insert_source(mut query: Box<ast::Query>, with: Option<ast::With>) -> Result<InsertSource, SqlError> {
    prepend(with, &mut query);
    let is_plain = query.order_by.is_none() && query.limit_clause.is_none() && query.fetch.is_none();
    match *query.body {
        ast::SetExpr::Values(values) if is_plain => {
            let mut rows: Vec<Vec<ast::Expr>> = values.rows.into_iter().map(|row| row.content).collect();
            for cell in rows.iter_mut().flatten().filter(|cell| query.with.is_some() && has_query(&**cell)) {
                let scoped = select("SELECT 1", query.with.clone(), |select| {
                    select.projection = numbered_items([&*cell].into_iter())
                })?;
                *cell = ast::Expr::Subquery(Box::new(scoped));
            }
            Values::try_new(rows).map(InsertSource::Values)
        }
        _ => Ok(InsertSource::Query(query.into())),
    }
}
