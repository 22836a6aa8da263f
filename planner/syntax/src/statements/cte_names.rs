//! Gives the CTEs of a statement that writes names which mean nothing else in it. The statement's parts then keep
//! their meaning when they leave their scopes.

use std::collections::HashSet;
use std::ops::ControlFlow;

use meridian_planner_base::error::SqlError;
use meridian_proto::sqlstate::DUPLICATE_ALIAS;
use sqlparser::ast;

use crate::name::identifier;
use crate::walk::{Walk, WalkMut};

/// Renames each CTE that shares its name with another CTE or with a table of the statement, and puts each CTE of
/// WITH RECURSIVE after those that it reads. Returns whether the statement has a CTE.
pub(super) fn disambiguate(statement: &mut ast::Statement) -> Result<bool, SqlError> {
    let mut survey = Resolver::default();
    statement.walk_mut(&mut survey).break_value().map_or(Ok(()), Err)?;
    if survey.ctes.is_empty() {
        return Ok(false);
    }
    let mut taken = survey.tables;
    let ambiguous = survey.ctes.into_iter().filter(|name| !taken.insert(name.clone())).collect();
    let mut renamer = Resolver { ambiguous: Some(ambiguous), ..Resolver::default() };
    statement.walk_mut(&mut renamer).break_value().map_or(Ok(true), Err)
}

/// The relations without a schema that a tree reads, once for each use.
pub(super) fn relations_in(tree: &impl ast::Visit) -> Vec<String> {
    struct Search(Vec<String>);
    impl ast::Visitor for Search {
        type Break = ();

        fn pre_visit_table_factor(&mut self, factor: &ast::TableFactor) -> ControlFlow<()> {
            self.0.extend(bare_name(factor).map(identifier));
            ControlFlow::Continue(())
        }
    }
    let mut search = Search(Vec::new());
    let _ = tree.walk(&mut search);
    search.0
}

pub(super) fn name_of(cte: &ast::Cte) -> String {
    identifier(&cte.alias.name)
}

#[derive(Default)]
struct Resolver {
    /// One scope for each query around the node at hand, the innermost last.
    scopes: Vec<Scope>,
    /// Names of all CTEs so far. A position in the list identifies a CTE.
    ctes: Vec<String>,
    tables: HashSet<String>,
    /// Addresses of the tables that are written. No CTE hides them.
    targets: Vec<*const ast::TableFactor>,
    /// Names to replace; `None` during the first walk, which finds them.
    ambiguous: Option<HashSet<String>>,
}

struct Scope {
    /// Position of the query's first CTE among all.
    first: usize,
    count: usize,
    visible: usize,
}

impl Resolver {
    fn new_name(&self, position: usize) -> Option<ast::Ident> {
        let is_ambiguous = self.ambiguous.as_ref()?.contains(&self.ctes[position]);
        is_ambiguous.then(|| ast::Ident::with_quote('"', format!("meridian.cte{position}")))
    }
}

impl ast::VisitorMut for Resolver {
    type Break = SqlError;

    fn pre_visit_statement(&mut self, statement: &mut ast::Statement) -> ControlFlow<SqlError> {
        let target = match &*statement {
            ast::Statement::Update(update) => Some(&update.table.relation),
            ast::Statement::Merge(merge) => Some(&merge.table),
            ast::Statement::Delete(delete) => {
                let (ast::FromTable::WithFromKeyword(from) | ast::FromTable::WithoutKeyword(from)) = &delete.from;
                from.first().map(|table| &table.relation)
            }
            _ => None,
        };
        self.targets.extend(target.map(std::ptr::from_ref));
        ControlFlow::Continue(())
    }

    fn pre_visit_query(&mut self, query: &mut ast::Query) -> ControlFlow<SqlError> {
        let first = self.ctes.len();
        for cte in query.with.iter_mut().flat_map(|with| &mut with.cte_tables) {
            let name = name_of(cte);
            if self.ctes[first..].contains(&name) {
                let message = format!("WITH query name \"{name}\" specified more than once");
                return ControlFlow::Break(SqlError::new(DUPLICATE_ALIAS, message));
            }
            self.ctes.push(name);
            if let Some(name) = self.new_name(self.ctes.len() - 1) {
                cte.alias.name = name;
            }
        }
        let count = self.ctes.len() - first;
        let visible = if query.with.as_ref().is_some_and(|with| with.recursive) { count } else { 0 };
        self.scopes.push(Scope { first, count, visible });
        ControlFlow::Continue(())
    }

    fn post_visit_query(&mut self, query: &mut ast::Query) -> ControlFlow<SqlError> {
        self.scopes.pop();
        // The walk meets the CTEs of a query before its other subqueries.
        if let Some(outer) = self.scopes.last_mut() {
            outer.visible = outer.count.min(outer.visible + 1);
        }
        match query.with.as_mut().filter(|with| with.recursive && self.ambiguous.is_some()) {
            Some(with) => sort_by_dependency(&mut with.cte_tables),
            None => ControlFlow::Continue(()),
        }
    }

    fn pre_visit_table_factor(&mut self, factor: &mut ast::TableFactor) -> ControlFlow<SqlError> {
        let Some(written) = bare_name(factor).cloned() else { return ControlFlow::Continue(()) };
        let wanted = identifier(&written);
        let is_target = self.targets.contains(&std::ptr::from_ref(&*factor));
        let mut visible = self.scopes.iter().rev().flat_map(|scope| scope.first..scope.first + scope.visible);
        let Some(position) = visible.find(|position| !is_target && self.ctes[*position] == wanted) else {
            self.tables.insert(wanted);
            return ControlFlow::Continue(());
        };
        if let (Some(new_name), ast::TableFactor::Table { name, alias, .. }) = (self.new_name(position), factor) {
            *name = ast::ObjectName::from(vec![new_name]);
            alias.get_or_insert(ast::TableAlias { explicit: true, name: written, columns: Vec::new(), at: None });
        }
        ControlFlow::Continue(())
    }
}

fn sort_by_dependency(ctes: &mut [ast::Cte]) -> ControlFlow<SqlError> {
    for sorted in 0..ctes.len() {
        let rest = &mut ctes[sorted..];
        let unsorted: HashSet<String> = rest.iter().map(name_of).collect();
        let is_ready =
            |cte: &ast::Cte| relations_in(cte).iter().all(|name| !unsorted.contains(name) || *name == name_of(cte));
        let Some(next) = rest.iter().position(is_ready) else {
            return ControlFlow::Break(SqlError::unsupported("CTEs that read one another are not supported"));
        };
        rest[..=next].rotate_right(1);
    }
    ControlFlow::Continue(())
}

fn bare_name(factor: &ast::TableFactor) -> Option<&ast::Ident> {
    let ast::TableFactor::Table { name, args: None, .. } = factor else { return None };
    let [only] = name.0.as_slice() else { return None };
    only.as_ident()
}
