//! Finds the columns of a FROM clause, and settles its subqueries and the conditions of its joins.

use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{
    FunctionArg, Ident, ObjectName, Query, SelectItem, TableAlias, TableFactor, TableWithJoins, Visitor,
};
use meridian_planner_base::error::SqlError;
use meridian_planner_syntax::name::{identifier, object_name};
use meridian_planner_syntax::output_names::HIDDEN;
use meridian_planner_syntax::statements::returning::factors;
use meridian_planner_syntax::statements::update_delete::select;
use meridian_planner_syntax::walk::Walk;

use super::scope::{Columns, Scope};
use super::{Settler, keys, quoted};
use crate::rewrite::rewrite_query;

/// Facts about a whole FROM clause.
struct Clause {
    has_keys: bool,
    /// The last parts of the names of its tables without an alias.
    table_names: Vec<String>,
}

impl Settler<'_> {
    pub(super) fn relations(&mut self, from: &mut [TableWithJoins]) -> Result<Scope, SqlError> {
        let table_names = factors(from).filter_map(|factor| match factor {
            TableFactor::Table { name, alias: None, .. } => last_part(name).map(identifier),
            _ => None,
        });
        let clause = Clause { table_names: table_names.collect(), has_keys: from.iter().any(keys::has_keys) };
        let mut scope = Scope::default();
        for table in from {
            let joined = self.joined(table, &[&scope], &clause)?;
            scope.append(joined);
        }
        Ok(scope)
    }

    /// `before` are the tables to the left, which a LATERAL table can see.
    fn joined(&mut self, table: &mut TableWithJoins, before: &[&Scope], clause: &Clause) -> Result<Scope, SqlError> {
        let mut left = self.relation(&mut table.relation, before, clause)?;
        for join in &mut table.joins {
            let right = self.relation(&mut join.relation, &[before, &[&left]].concat(), clause)?;
            if keys::is_merging(&join.join_operator) {
                keys::merge(&mut left, right, &mut join.join_operator)?;
                continue;
            }
            left.append(right);
            self.scopes.push(left);
            self.expressions(&mut join.join_operator)?;
            left = self.scopes.pop().unwrap_or_default();
        }
        Ok(left)
    }

    fn relation(&mut self, factor: &mut TableFactor, before: &[&Scope], clause: &Clause) -> Result<Scope, SqlError> {
        named_join_to_subquery(factor)?;
        if clause.has_keys {
            give_alias(factor, before.iter().map(|scope| scope.relations.len()).sum());
        }
        let columns = match factor {
            TableFactor::NestedJoin { table_with_joins, .. } => return self.joined(table_with_joins, before, clause),
            TableFactor::Table { name, args: None, .. } => self.table(name)?,
            TableFactor::Derived { lateral: false, subquery, .. } => self.query(subquery, None)?,
            _ => {
                let mut visible = Scope { is_lateral: true, ..Scope::default() };
                before.iter().for_each(|scope| visible.append(Scope::clone(scope)));
                self.scopes.push(visible);
                let columns = self.lateral(factor, clause)?;
                self.scopes.pop();
                columns
            }
        };
        Ok(Scope::of_relation(&qualifier(factor, clause), columns.renamed(alias_of(factor))))
    }

    fn table(&self, name: &ObjectName) -> Result<Columns, SqlError> {
        let name = object_name(name)?;
        match self.ctes.iter().rfind(|(cte, _)| name.schema.is_none() && *cte == name.name) {
            Some((_, columns)) => Ok(columns.clone()),
            None => self.source.of_table(&name).map(Columns::named),
        }
    }

    /// Settles a LATERAL subquery or a function, and returns its columns.
    fn lateral(&mut self, factor: &mut TableFactor, clause: &Clause) -> Result<Columns, SqlError> {
        match factor {
            TableFactor::Derived { subquery, .. } => return self.query(subquery, None),
            TableFactor::Table { args: Some(args), .. } => self.arguments(&mut args.args)?,
            TableFactor::Function { args, .. } => self.arguments(args)?,
            TableFactor::UNNEST { array_exprs, .. } => self.expressions(array_exprs)?,
            _ => return Ok(Columns::unknown()),
        }
        match self.function_columns(factor) {
            Err(_) if !clause.has_keys => Ok(Columns::unknown()),
            columns => columns,
        }
    }

    fn arguments(&mut self, arguments: &mut [FunctionArg]) -> Result<(), SqlError> {
        for argument in arguments {
            let (FunctionArg::Unnamed(arg) | FunctionArg::Named { arg, .. } | FunctionArg::ExprNamed { arg, .. }) =
                argument;
            self.expressions(arg)?;
        }
        Ok(())
    }

    /// The columns of a function. Most are named by its rewriting, which needs no values of the arguments.
    fn function_columns(&self, function: &TableFactor) -> Result<Columns, SqlError> {
        let rewritten = rewrite_query(&all_columns(TableWithJoins { relation: function.clone(), joins: vec![] })?)?;
        let factor = rewritten.body.as_select().and_then(|select| factors(&select.from).next());
        if let Some(alias) = factor.and_then(alias_of).filter(|alias| !alias.columns.is_empty()) {
            return Ok(Columns::default().renamed(Some(alias)));
        }
        match factor.and_then(written_columns) {
            Some(names) => Ok(Columns::named(names)),
            None => self.source.of_query(rewritten).map(Columns::named),
        }
    }
}

/// The columns of a subquery whose select list names all of them.
fn written_columns(factor: &TableFactor) -> Option<Vec<String>> {
    let TableFactor::Derived { subquery, .. } = factor else { return None };
    let name = |item: &SelectItem| match item {
        SelectItem::ExprWithAlias { alias, .. } => Some(identifier(alias)),
        _ => None,
    };
    subquery.body.as_select()?.projection.iter().map(name).collect()
}

/// Rewrites `(a JOIN b ...) j`, which hides its tables and has the columns of their `*`.
fn named_join_to_subquery(factor: &mut TableFactor) -> Result<(), SqlError> {
    let TableFactor::NestedJoin { table_with_joins, alias: alias @ Some(_) } = factor else { return Ok(()) };
    let lateral = table_with_joins.walk(&mut Laterals).is_break();
    let subquery = Box::new(all_columns(TableWithJoins::clone(table_with_joins))?);
    *factor = TableFactor::Derived { lateral, subquery, alias: alias.take(), sample: None };
    Ok(())
}

/// Stops at a table that may name the tables before it.
struct Laterals;

impl Visitor for Laterals {
    type Break = ();

    fn pre_visit_table_factor(&mut self, factor: &TableFactor) -> ControlFlow<()> {
        super::stop_if(!matches!(
            factor,
            TableFactor::Table { args: None, .. }
                | TableFactor::Derived { lateral: false, .. }
                | TableFactor::NestedJoin { .. }
        ))
    }
}

fn all_columns(table: TableWithJoins) -> Result<Query, SqlError> {
    select("SELECT * FROM t", None, |select| select.from = vec![table])
}

/// Names a subquery or function, so that a condition can name its columns. `place` is its position in FROM.
fn give_alias(factor: &mut TableFactor, place: usize) {
    let (name, alias) = match factor {
        TableFactor::Table { name, args: Some(_), alias, .. } | TableFactor::Function { name, alias, .. } => {
            (last_part(name).cloned(), alias)
        }
        TableFactor::UNNEST { alias, .. } => (Some(quoted("unnest")), alias),
        TableFactor::Derived { alias, .. } => (Some(quoted(&format!("{HIDDEN}subquery{place}"))), alias),
        _ => return,
    };
    if alias.is_none() {
        *alias = name.map(|name| TableAlias { explicit: true, name, columns: vec![], at: None });
    }
}

/// The words before the name of a relation's column. A schema is among them only where it tells two tables apart.
fn qualifier(factor: &TableFactor, clause: &Clause) -> Vec<Ident> {
    match (alias_of(factor), factor) {
        (Some(alias), _) => vec![alias.name.clone()],
        (None, TableFactor::Table { name, args: None, .. }) => {
            let last = last_part(name).map(identifier);
            let is_repeated = clause.table_names.iter().filter(|other| Some(*other) == last.as_ref()).count() > 1;
            let skipped = if is_repeated { 0 } else { name.0.len() - 1 };
            name.0.iter().skip(skipped).filter_map(|part| part.as_ident().cloned()).collect()
        }
        _ => Vec::new(),
    }
}

fn alias_of(factor: &TableFactor) -> Option<&TableAlias> {
    match factor {
        TableFactor::Table { alias, .. }
        | TableFactor::Derived { alias, .. }
        | TableFactor::Function { alias, .. }
        | TableFactor::UNNEST { alias, .. } => alias.as_ref(),
        _ => None,
    }
}

fn last_part(name: &ObjectName) -> Option<&Ident> {
    name.0.last()?.as_ident()
}
