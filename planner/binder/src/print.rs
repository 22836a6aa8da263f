//! Prints a bound query as SQL that later DDL and a session's settings cannot give another meaning. Every column has
//! its relation, every relation its schema, and every constant its type.
//!
//! Some trees have no spelling. A caller binds the text again, and compares the two trees in [`PrintStyle::Typed`].

mod constants;
mod citext;
mod expressions;
mod calls;
mod function_rows;
mod relations;
mod described;

use std::collections::HashSet;

use meridian_hyperfunctions::quote_identifier;
use meridian_planner_syntax::name::QualifiedName;

pub use self::citext::calls_citext;
pub use self::constants::{
    LabelRename, column_types, qualified_names, relation_constants, renamed_labels, time_constants,
};
pub use self::described::ExprDeparser;
pub use self::function_rows::moves_columns;
use self::relations::PrintedNames;
use crate::deeper;
use crate::tree::{
    BoundCte, BoundDistinct, BoundExpr, BoundGroupBy, BoundQuery, ExprKind, OrderKey, RelationSource, SetKind,
    SetOperation,
};

/// Stands for a part without a spelling. No parser takes it.
const UNPRINTABLE: &str = "(*?)";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PrintStyle {
    /// Without the conversions that the binder adds.
    Terse,
    /// With all conversions. Queries that print alike are equivalent.
    Typed,
}

/// A change of a relation's columns that is about to happen.
#[derive(Clone, Copy, Debug)]
pub struct ColumnNaming<'a> {
    pub relation: &'a QualifiedName,
    pub change: ColumnChange<'a>,
}

#[derive(Clone, Copy, Debug)]
pub enum ColumnChange<'a> {
    /// New columns behind the others.
    Add(&'a [String]),
    Rename {
        from: &'a str,
        to: &'a str,
    },
    Drop(&'a str),
}

struct Printer<'a> {
    style: PrintStyle,
    naming: Option<ColumnNaming<'a>>,
    /// The names of all columns. A relation whose whole row is used must have none of them as its alias.
    column_names: HashSet<String>,
    /// The queries around the expression at hand, the innermost last.
    levels: Vec<Level<'a>>,
    used: HashSet<(QualifiedName, String)>,
    /// The paths of relations that literals name. A cast to `text` would make their lookup a late one.
    relation_paths: Vec<String>,
}

struct Level<'a> {
    query: &'a BoundQuery,
    relations: Vec<PrintedNames>,
}

#[must_use]
pub fn print(query: &BoundQuery, style: PrintStyle, naming: Option<ColumnNaming<'_>>) -> String {
    Printer::new(query, style, naming).query(query)
}

/// The first target of a query over given rows, with all its conversions. A single row has bare names of columns.
#[must_use]
pub fn print_value(query: &BoundQuery) -> String {
    let mut printer = Printer::new(query, PrintStyle::Typed, None);
    let named = relation_constants(query).into_iter().map(|(_, path)| path);
    printer.relation_paths =
        named.filter(|path| QualifiedName::parse(path).is_ok_and(|name| name.schema.is_some())).collect();
    printer.enter(query);
    query.targets.first().map_or_default(|value| printer.expr(value))
}

/// The columns that a query names, with their tables and views. As in PostgreSQL, a whole row names none.
#[must_use]
pub fn used_columns(query: &BoundQuery) -> HashSet<(QualifiedName, String)> {
    let mut printer = Printer::new(query, PrintStyle::Terse, None);
    printer.query(query);
    printer.used
}

impl<'a> Printer<'a> {
    fn new(query: &BoundQuery, style: PrintStyle, naming: Option<ColumnNaming<'a>>) -> Self {
        let mut column_names: HashSet<String> = match naming.map(|naming| naming.change) {
            Some(ColumnChange::Add(added)) => added.iter().cloned().collect(),
            Some(ColumnChange::Rename { to, .. }) => HashSet::from([to.to_owned()]),
            Some(ColumnChange::Drop(_)) | None => HashSet::new(),
        };
        query.visit(&mut |level| {
            column_names.extend(
                level.relations.iter().flat_map(|relation| &relation.columns).map(|column| column.name.clone()),
            );
        });
        Self { style, naming, column_names, levels: Vec::new(), used: HashSet::new(), relation_paths: Vec::new() }
    }

    fn level(&self, up: usize) -> &Level<'a> {
        &self.levels[self.levels.len() - 1 - up]
    }

    fn query(&mut self, query: &'a BoundQuery) -> String {
        self.enter(query);
        let text = deeper(|| [self.with(&query.ctes), self.body(query), self.order_and_limit(query)].concat());
        let text = text + &self.locks(query);
        self.levels.pop();
        text
    }

    fn with(&mut self, ctes: &'a [BoundCte]) -> String {
        let word = if ctes.iter().any(|cte| cte.step.is_some()) { "WITH RECURSIVE " } else { "WITH " };
        let all: Vec<_> = ctes.iter().map(|cte| self.cte(cte)).collect();
        if all.is_empty() { String::new() } else { format!("{word}{} ", all.join(", ")) }
    }

    fn cte(&mut self, cte: &'a BoundCte) -> String {
        let names: Vec<_> = cte.columns.iter().map(|column| column.name.clone()).collect();
        let names = if names == cte.query.names { String::new() } else { name_list(&names) };
        let hint = cte.is_materialized.map_or("", |is| if is { "MATERIALIZED " } else { "NOT MATERIALIZED " });
        let query = match &cte.step {
            Some(step) => {
                let all = if step.is_all { " ALL" } else { "" };
                format!("{} UNION{all} {}", self.input(&cte.query), self.input(&step.query))
            }
            None => self.query(&cte.query),
        };
        format!("{}{names} AS {hint}({query})", quote_identifier(&cte.name))
    }

    fn body(&mut self, query: &'a BoundQuery) -> String {
        match query.relations.first().map(|relation| &relation.source) {
            Some(RelationSource::Set(set)) => self.set_operation(set),
            Some(RelationSource::Values(rows)) => {
                let rows: Vec<_> = rows.iter().map(|row| format!("({})", self.list(row))).collect();
                format!("VALUES {}", rows.join(", "))
            }
            _ => self.select(query),
        }
    }

    fn set_operation(&mut self, set: &'a SetOperation) -> String {
        let word = match set.kind {
            SetKind::Union => "UNION",
            SetKind::Intersect => "INTERSECT",
            SetKind::Except => "EXCEPT",
        };
        let inputs: Vec<_> = set.inputs.iter().map(|input| self.input(input)).collect();
        inputs.join(&format!(" {word}{} ", if set.is_all { " ALL" } else { "" }))
    }

    /// One side of a set operation.
    fn input(&mut self, query: &'a BoundQuery) -> String {
        let is_set = query.relations.iter().any(|relation| matches!(relation.source, RelationSource::Set(_)));
        let is_bare =
            query.ctes.is_empty() && query.order.is_empty() && query.limit.is_none() && query.offset.is_none();
        if is_bare && !is_set && query.locks.is_empty() {
            self.query(query)
        } else {
            format!("({})", self.query(query))
        }
    }

    fn select(&mut self, query: &'a BoundQuery) -> String {
        let mut text = match &query.distinct {
            None => "SELECT ".to_owned(),
            Some(BoundDistinct::All) => "SELECT DISTINCT ".to_owned(),
            Some(BoundDistinct::On(targets)) => {
                let keys: Vec<_> = targets.iter().map(|target| self.target_key(query, *target)).collect();
                format!("SELECT DISTINCT ON ({}) ", keys.join(", "))
            }
        };
        let items: Vec<_> = query.targets.iter().zip(&query.names).map(|(expr, name)| self.item(expr, name)).collect();
        text += &items.join(", ");
        text.extend(query.from.as_ref().map(|from| format!(" FROM {}", self.from(from))));
        text += &self.clause(" WHERE ", query.condition.as_ref());
        text.extend(query.groups.as_ref().map(|groups| self.group_by(query, groups)));
        text += &self.clause(" HAVING ", query.having.as_ref());
        text + &self.clause(" QUALIFY ", query.qualify.as_ref())
    }

    fn item(&mut self, value: &'a BoundExpr, name: &str) -> String {
        let (text, name) = (self.expr(value), quote_identifier(name));
        let has_name = matches!(value.node, ExprKind::Column(_)) && text.ends_with(&format!(".{name}"));
        if has_name { text } else { format!("{text} AS {name}") }
    }

    fn clause(&mut self, words: &str, value: Option<&'a BoundExpr>) -> String {
        value.map(|value| format!("{words}{}", self.expr(value))).unwrap_or_default()
    }

    fn group_by(&mut self, query: &'a BoundQuery, groups: &'a BoundGroupBy) -> String {
        let mut key = |key: &usize| match groups.targets.iter().find(|(_, group_key)| group_key == key) {
            Some((target, _)) => self.target_key(query, *target),
            None => self.key(&groups.keys[*key]),
        };
        let list = |set: &Vec<usize>| {
            set.iter().filter(|position| **position < groups.named).map(&mut key).collect::<Vec<_>>()
        };
        let sets: Vec<_> = groups.sets.iter().map(list).map(|keys| keys.join(", ")).collect();
        match sets.as_slice() {
            [only] if !only.is_empty() => format!(" GROUP BY {only}"),
            [] | [_] if !query.aggregates.is_empty() || query.having.is_some() => String::new(),
            _ => format!(" GROUP BY GROUPING SETS (({}))", sets.join("), (")),
        }
    }

    fn target_key(&mut self, query: &'a BoundQuery, target: usize) -> String {
        if target < query.names.len() { (target + 1).to_string() } else { self.key(&query.targets[target]) }
    }

    /// An expression where a number would be a position, and a bare name a target.
    fn key(&mut self, value: &'a BoundExpr) -> String {
        match value.node {
            ExprKind::Constant(_) => format!("{}::{}", self.atom(value), constants::type_name(value)),
            _ => self.expr(value),
        }
    }

    fn order_and_limit(&mut self, query: &'a BoundQuery) -> String {
        let keys: Vec<_> = query.order.iter().map(|key| self.target_key(query, key.by) + direction(key)).collect();
        let order = if keys.is_empty() { String::new() } else { format!(" ORDER BY {}", keys.join(", ")) };
        let offset = self.clause(" OFFSET ", query.offset.as_ref().map(expressions::written));
        let words = if query.with_ties { " FETCH FIRST " } else { " LIMIT " };
        let limit = self.clause(words, query.limit.as_ref().map(expressions::written));
        if query.with_ties { format!("{order}{offset}{limit} ROWS WITH TIES") } else { order + &limit + &offset }
    }
}

fn direction<T>(order: &OrderKey<T>) -> &'static str {
    match (order.is_descending, order.nulls_first) {
        (false, false) => "",
        (false, true) => " NULLS FIRST",
        (true, true) => " DESC",
        (true, false) => " DESC NULLS LAST",
    }
}

fn name_list(names: &[String]) -> String {
    format!("({})", names.iter().map(|name| quote_identifier(name)).collect::<Vec<_>>().join(", "))
}

fn path(schema: Option<&str>, name: &str) -> String {
    schema.into_iter().chain([name]).map(quote_identifier).collect::<Vec<_>>().join(".")
}
