//! Parses statements that write or lock rows.

use std::ops::ControlFlow;
use std::sync::{Arc, OnceLock};

use meridian_planner_base::error::SqlError;
use meridian_planner_base::supervision::interruptible;
use sqlparser::ast;
use sqlparser::tokenizer::Token;

use super::update_delete::ChangeClauses;
use crate::fingerprint::Fingerprint;
use crate::ignored_clauses::has_ignored;
pub use crate::parts::writes::WriteStatement;
use crate::parts::writes::{InsertSource, InsertStatement};
use crate::statement::Statement;
use crate::tokens::TokenCursor;
use crate::trees::{parse_client_statement, parse_sql};
use crate::walk::AstWalk;

impl WriteStatement {
    /// A query that has row locks, or a write in WITH.
    pub fn of_query(query: &ast::Query) -> Self {
        let tree = Box::new(ast::Statement::Query(Box::new(query.clone()))).into();
        Self { tree, fingerprint: None, has_returning: false, shares_binding: false }
    }

    /// Whether only the WITH clause writes.
    pub fn is_select(&self) -> bool {
        use ast::SetExpr::{Delete, Insert, Merge, Update};
        let writes = |query: &ast::Query| matches!(*query.body, Insert(_) | Update(_) | Delete(_) | Merge(_));
        matches!(self.tree.get().map(AsRef::as_ref), Some(ast::Statement::Query(query)) if !writes(query))
    }

    /// Another statement of this shape. The fingerprint's text is parsed by itself, if a tree is needed.
    pub(crate) fn with_text(&self, fingerprint: Fingerprint) -> Self {
        Self { tree: OnceLock::new(), fingerprint: Some(fingerprint), ..*self }
    }

    /// The syntax tree, parsed when it is first needed.
    pub fn tree(&self) -> Result<&ast::Statement, SqlError> {
        if let Some(tree) = self.tree.get() {
            return Ok(tree);
        }
        let tree = interruptible(|| parse_client_statement(self.fingerprint.as_ref().map_or("", Fingerprint::text)))?;
        Ok(self.tree.get_or_init(|| Box::new(tree)))
    }
}

/// Any statement that writes or locks rows. A single INSERT has no tree, since its VALUES may never be parsed.
#[derive(Clone, Copy)]
pub enum WriteSyntax<'a> {
    Insert(&'a Arc<InsertStatement>),
    Other(&'a WriteStatement),
}

impl<'a> WriteSyntax<'a> {
    /// The statement with its tree; `None` for an INSERT whose plan is never cached.
    pub(crate) fn whole(self) -> Option<&'a WriteStatement> {
        match self {
            Self::Insert(insert) => insert.whole.as_deref(),
            Self::Other(write) => Some(write),
        }
    }

    pub fn fingerprint(self) -> Option<&'a Fingerprint> {
        self.whole()?.fingerprint.as_ref()
    }

    /// The text without its constants, if the statement's binding may be cached.
    pub fn shape(self) -> Option<&'a str> {
        match self {
            Self::Insert(insert) => insert.shape.as_deref(),
            Self::Other(write) if write.shares_binding => write.fingerprint.as_ref().map(Fingerprint::shape),
            Self::Other(_) => None,
        }
    }

    pub fn was_parsed(self) -> bool {
        match self {
            Self::Insert(insert) => !insert.is_from_cache,
            Self::Other(write) => write.tree.get().is_some(),
        }
    }

    /// The part of the statement by which later statements of its shape are read.
    pub fn model(self) -> Option<Statement> {
        Some(match self {
            Self::Insert(insert) => Statement::Insert(insert.without_constants()?.into()),
            Self::Other(write) => {
                Statement::Change(write.with_text(Fingerprint::of_write(self.fingerprint()?.text())?).into())
            }
        })
    }
}

impl Statement {
    pub fn as_write(&self) -> Option<WriteSyntax<'_>> {
        match self {
            Self::Insert(insert) => Some(WriteSyntax::Insert(insert)),
            Self::LockingQuery(write) | Self::Change(write) | Self::Merge(write) | Self::Steps(write) => {
                Some(WriteSyntax::Other(write))
            }
            _ => None,
        }
    }
}

/// Parses INSERT, UPDATE, DELETE or MERGE.
pub(crate) fn parse_write(cursor: &mut TokenCursor) -> Result<Statement, SqlError> {
    classify(parse_sql(cursor.text, cursor.rest())?, cursor)
}

/// The INSERT, UPDATE, DELETE or MERGE that is the body of a query.
pub fn write_of(query: &ast::Query) -> Option<&ast::Statement> {
    use ast::SetExpr::{Delete, Insert, Merge, Update};
    if let Insert(write) | Update(write) | Delete(write) | Merge(write) = &*query.body { Some(write) } else { None }
}

/// Whether a query has a write in or after its outermost WITH.
pub fn has_write(query: &ast::Query) -> bool {
    write_of(query).is_some()
        || query.with.iter().flat_map(|with| &with.cte_tables).any(|cte| write_of(&cte.query).is_some())
        || matches!(&*query.body, ast::SetExpr::Query(inner) if has_write(inner))
}

pub(super) fn returns_rows(statement: &ast::Statement) -> Result<bool, SqlError> {
    match statement {
        ast::Statement::Query(query) => write_of(query).map_or(Ok(true), returns_rows),
        ast::Statement::Insert(insert) => Ok(insert.returning.is_some()),
        ast::Statement::Merge(_) => Ok(false),
        other => Ok(ChangeClauses::try_new(other)?.returning.is_some()),
    }
}

/// Whether a tree has a query with FOR UPDATE or FOR SHARE, or a write in or after WITH.
pub fn writes_or_locks(tree: &impl ast::Visit) -> bool {
    struct Search;
    impl ast::Visitor for Search {
        type Break = ();

        fn pre_visit_query(&mut self, query: &ast::Query) -> ControlFlow<()> {
            let is_plain = write_of(query).is_none() && query.locks.is_empty();
            if is_plain { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        }
    }
    tree.walk(&mut Search).is_break()
}

/// The statement of a tree that writes or locks rows. The cursor has all of its tokens left, or none if
/// no client has written the tree.
pub(crate) fn classify(tree: ast::Statement, cursor: &TokenCursor) -> Result<Statement, SqlError> {
    let mut search = OperationSearch::default();
    tree.walk(&mut search).break_value().map_or(Ok(()), Err)?;
    let OperationSearch { operation_count, has_returning, has_string_as_name } = search;
    let (main, with) = match &tree {
        ast::Statement::Query(query) => (write_of(query).unwrap_or(&tree), query.with.as_ref()),
        write => (write, None),
    };
    let variant = match main {
        _ if operation_count == 0 => return Err(cursor.error()),
        _ if operation_count > 1 => Statement::Steps,
        ast::Statement::Query(query) if query.locks.is_empty() => Statement::Steps,
        ast::Statement::Query(_) => Statement::LockingQuery,
        ast::Statement::Merge(_) => Statement::Merge,
        ast::Statement::Insert(insert) if matches!(tree, ast::Statement::Query(_)) => {
            let whole = copy_for_plan(insert, &tree, has_returning, cursor);
            return single_insert(insert.clone(), with.cloned(), whole);
        }
        _ => Statement::Change,
    };
    let whole = match &tree {
        ast::Statement::Insert(insert) if operation_count == 1 => copy_for_plan(insert, &tree, has_returning, cursor),
        _ => None,
    };
    match tree {
        ast::Statement::Insert(insert) if operation_count == 1 => single_insert(insert, None, whole),
        tree => {
            let is_single =
                operation_count == 1 && matches!(&tree, ast::Statement::Update(_) | ast::Statement::Delete(_));
            let fingerprint = Fingerprint::of_write_tokens(cursor);
            let shares_binding = is_single && !has_string_as_name && returns_only_names(cursor) && !has_ignored();
            let tree = Box::new(tree).into();
            Ok(variant(Arc::new(WriteStatement { tree, fingerprint, has_returning, shares_binding })))
        }
    }
}

/// The statement around an INSERT, if the plan of its source may be cached. VALUES need no plan.
fn copy_for_plan(
    insert: &ast::Insert,
    tree: &ast::Statement,
    has_returning: bool,
    cursor: &TokenCursor,
) -> Option<WriteStatement> {
    if matches!(*insert.source.as_ref()?.body, ast::SetExpr::Values(_)) {
        return None;
    }
    let fingerprint = Some(Fingerprint::of_write_tokens(cursor)?);
    Some(WriteStatement { tree: Box::new(tree.clone()).into(), fingerprint, has_returning, shares_binding: false })
}

fn single_insert(
    insert: ast::Insert,
    with: Option<ast::With>,
    whole: Option<WriteStatement>,
) -> Result<Statement, SqlError> {
    let mut insert = InsertStatement::try_new(insert, with)?;
    if matches!(insert.source, InsertSource::Query(_)) {
        insert.whole = whole.map(Arc::new);
    }
    Ok(Statement::Insert(insert.into()))
}

fn returns_only_names(cursor: &TokenCursor) -> bool {
    let tokens = cursor.rest().iter().enumerate();
    let mut list = tokens.skip_while(|(at, _)| !cursor.is_word_at(*at, "returning")).map(|(_, token)| &token.token);
    list.all(|token| matches!(token, Token::Word(_) | Token::Comma | Token::Period | Token::Mul))
}

/// Finds the writes and the queries with row locks.
#[derive(Default)]
struct OperationSearch {
    operation_count: usize,
    has_returning: bool,
    /// Whether a name is in single quotes. A shape would leave the name out, as if it were a constant.
    has_string_as_name: bool,
}

impl OperationSearch {
    fn note_write(&mut self, statement: &ast::Statement) -> Result<(), SqlError> {
        if !matches!(statement, ast::Statement::Query(_)) {
            self.has_returning |= returns_rows(statement)?;
            self.operation_count += 1;
        }
        Ok(())
    }
}

impl ast::Visitor for OperationSearch {
    type Break = SqlError;

    fn post_visit_statement(&mut self, statement: &ast::Statement) -> ControlFlow<SqlError> {
        self.note_write(statement).map_or_else(ControlFlow::Break, ControlFlow::Continue)
    }

    fn pre_visit_ident(&mut self, name: &ast::Ident) -> ControlFlow<SqlError> {
        self.has_string_as_name |= name.quote_style == Some('\'');
        ControlFlow::Continue(())
    }

    fn post_visit_query(&mut self, query: &ast::Query) -> ControlFlow<SqlError> {
        self.operation_count += usize::from(!query.locks.is_empty());
        ControlFlow::Continue(())
    }
}
