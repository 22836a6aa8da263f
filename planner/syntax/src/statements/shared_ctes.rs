//! The CTEs that several plans of one statement read. Each plan has a copy of the WITH clause, so the session stores
//! the rows of a CTE whose copies could differ. All names here have passed [`super::cte_names`].

use std::collections::{HashMap, HashSet};
use std::ops::ControlFlow;

use meridian_planner_base::error::SqlError;
use sqlparser::ast;

use super::cte_names::{name_of, relations_in};
use super::update_delete::select;
use crate::walk::Walk;

/// The CTEs of a whole statement, each after those that it reads.
#[derive(Clone, Debug, Default)]
pub struct StatementCtes {
    with: Option<ast::With>,
    /// Positions of the shared CTEs that the session has not seen yet, the next one last.
    shared: Vec<usize>,
    pub(super) has_stored: bool,
}

/// A CTE with several readers.
pub struct SharedCte {
    position: usize,
    /// Query for all rows of the CTE.
    pub query: ast::Query,
    /// Name of the relation that is to have the stored rows.
    pub result: String,
    pub is_materialized: bool,
}

impl StatementCtes {
    /// Takes the next shared CTE among the first `count`.
    pub fn next_shared(&mut self, count: usize) -> Result<Option<SharedCte>, SqlError> {
        let Some(position) = self.shared.pop_if(|position| *position < count) else { return Ok(None) };
        let cte = &self.all()[position];
        let mut with = self.first(position + 1);
        // The plan need not buffer the rows that the session stores.
        with.iter_mut().for_each(|with| with.cte_tables[position].materialized = None);
        Ok(Some(SharedCte {
            position,
            query: select(&format!("SELECT * FROM {}", ast::Ident::with_quote('"', name_of(cte))), with, |_| {})?,
            result: format!("meridian.shared{position}"),
            is_materialized: cte.materialized == Some(ast::CteAsMaterialized::Materialized),
        }))
    }

    /// Lets all further readers of a CTE read its stored rows.
    pub fn read_stored(&mut self, shared: &SharedCte) -> Result<(), SqlError> {
        if let Some(with) = &mut self.with {
            let cte = &mut with.cte_tables[shared.position];
            *cte.query = select(&format!("SELECT * FROM \"{}\"", shared.result), None, |_| {})?;
            cte.materialized = None;
            self.has_stored = true;
        }
        Ok(())
    }

    /// Adds a CTE of `clause`.
    pub(super) fn push(&mut self, cte: ast::Cte, clause: &ast::With) {
        let with = self.with.get_or_insert_with(|| ast::With { cte_tables: Vec::new(), ..clause.clone() });
        with.recursive |= clause.recursive;
        with.cte_tables.push(cte);
    }

    pub(super) fn all(&self) -> &[ast::Cte] {
        self.with.as_ref().map_or(&[], |with| &with.cte_tables)
    }

    /// The clause with the first `count` CTEs.
    pub(super) fn first(&self, count: usize) -> Option<ast::With> {
        let ast::With { with_token, recursive, cte_tables } = self.with.as_ref().filter(|_| count > 0)?;
        Some(ast::With {
            with_token: with_token.clone(),
            recursive: *recursive,
            cte_tables: cte_tables[..count].into(),
        })
    }

    /// Notes the CTEs that the plans of these parts share. Returns whether there are any.
    pub(super) fn find_shared<'a>(&mut self, parts: impl Iterator<Item = &'a ast::Statement>) -> bool {
        if self.with.is_none() {
            return false;
        }
        let names: HashSet<String> = self.all().iter().map(name_of).collect();
        let mut plans: Vec<Vec<String>> = parts.flat_map(reads_by_plan).collect();
        plans.retain(|reads| reads.iter().any(|name| names.contains(name)));
        // Within one plan, the planner computes a CTE once.
        if plans.len() < 2 {
            return false;
        }
        let mut reads = plans.concat();
        let mut shared = Vec::new();
        for (position, cte) in self.all().iter().enumerate().rev() {
            let name = name_of(cte);
            let uses = reads.iter().filter(|read| **read == name).count();
            shared.extend((uses > 1).then_some(position));
            // A shared CTE that reads varying rows is stored itself, so it counts as one reader.
            if uses > 0 {
                reads.extend(relations_in(cte));
            }
        }
        self.shared = shared;
        !self.shared.is_empty()
    }
}

/// The names of the CTEs that belong to the whole statement: those of its top level and its writes, and those that a
/// query with FOR UPDATE needs when it leaves its scope.
pub(super) fn statement_wide(statement: &ast::Statement) -> HashSet<String> {
    let mut search = ScopeSearch::default();
    if let ast::Statement::Query(query) = statement {
        search.wide.extend(own_ctes(query).map(name_of));
    }
    let _ = statement.walk(&mut search);
    while let Some(name) = search.needed.pop() {
        search.needed.extend(search.reads.remove(&name).unwrap_or_default());
        search.wide.insert(name);
    }
    search.wide
}

/// The INSERT, UPDATE, DELETE or MERGE that is the body of a query.
pub(super) fn write_of(query: &ast::Query) -> Option<&ast::Statement> {
    use ast::SetExpr::{Delete, Insert, Merge, Update};
    if let Insert(write) | Update(write) | Delete(write) | Merge(write) = &*query.body { Some(write) } else { None }
}

#[derive(Default)]
struct ScopeSearch {
    wide: HashSet<String>,
    /// Relations that queries with FOR UPDATE read from outside.
    needed: Vec<String>,
    /// For each CTE, the relations that it reads from outside.
    reads: HashMap<String, Vec<String>>,
    /// Names of the CTEs whose queries the walk has left.
    closed: HashSet<String>,
}

impl ScopeSearch {
    /// The relations that a visited query reads and does not define. A CTE within it may be correlated, and must stay.
    fn free_names(&self, query: &ast::Query) -> Vec<String> {
        relations_in(query).into_iter().filter(|name| !self.closed.contains(name)).collect()
    }
}

impl ast::Visitor for ScopeSearch {
    type Break = ();

    fn pre_visit_statement(&mut self, statement: &ast::Statement) -> ControlFlow<()> {
        if let ast::Statement::Insert(insert) = statement {
            self.wide.extend(insert.source.iter().flat_map(|source| own_ctes(source)).map(name_of));
        }
        ControlFlow::Continue(())
    }

    fn post_visit_query(&mut self, query: &ast::Query) -> ControlFlow<()> {
        for cte in own_ctes(query) {
            self.reads.insert(name_of(cte), self.free_names(&cte.query));
        }
        if !query.locks.is_empty() {
            self.needed.extend(self.free_names(query));
        }
        if write_of(query).is_some() {
            self.wide.extend(own_ctes(query).map(name_of));
        }
        self.closed.extend(own_ctes(query).map(name_of));
        ControlFlow::Continue(())
    }
}

fn own_ctes(query: &ast::Query) -> impl Iterator<Item = &ast::Cte> {
    query.with.iter().flat_map(|with| &with.cte_tables)
}

/// The relations that each plan of a statement's part reads. A plan that may run several times stands twice.
fn reads_by_plan(part: &ast::Statement) -> Vec<Vec<String>> {
    let beside_rest = |own: Vec<String>| {
        let mut rest = relations_in(part);
        for name in &own {
            if let Some(position) = rest.iter().position(|other| other == name) {
                rest.swap_remove(position);
            }
        }
        vec![own, rest]
    };
    match part {
        ast::Statement::Query(query) => match write_of(query) {
            Some(write) => reads_by_plan(write),
            None if query.locks.is_empty() => vec![relations_in(part)],
            None => beside_rest(relations_in(&query.limit_clause)),
        },
        ast::Statement::Insert(insert) => {
            let mut plans = vec![relations_in(&insert.on); 2];
            plans.push(relations_in(&insert.returning));
            let source = relations_in(&insert.source);
            // Each cell of VALUES has its own copy of the WITH clause.
            if insert.source.as_ref().is_some_and(|query| matches!(*query.body, ast::SetExpr::Values(_))) {
                plans.extend(source.into_iter().map(|name| vec![name]));
            } else {
                plans.push(source);
            }
            plans
        }
        ast::Statement::Update(update) => beside_rest(relations_in(&update.returning)),
        ast::Statement::Delete(delete) => beside_rest(relations_in(&delete.returning)),
        _ => vec![relations_in(part); 2],
    }
}
