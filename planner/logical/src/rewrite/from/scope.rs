//! The columns of a FROM clause, as the names of an expression see them.

use datafusion::sql::sqlparser::ast::{Expr, Ident, TableAlias};
use meridian_planner_base::error::SqlError;
use meridian_planner_syntax::name::identifier;

use super::quoted;
use crate::rewrite::call;

/// The columns of a table, or of the result of a query.
#[derive(Clone, Default)]
pub(super) struct Columns {
    pub known: Vec<Column>,
    /// Whether there may be further columns.
    pub is_open: bool,
}

#[derive(Clone)]
pub(super) struct Column {
    pub name: String,
    /// The name in DataFusion's plan, which has a hidden suffix where it would repeat another.
    pub field: String,
}

impl Columns {
    pub(super) fn named(names: impl IntoIterator<Item = String>) -> Self {
        Self { known: names.into_iter().map(|name| Column { field: name.clone(), name }).collect(), is_open: false }
    }

    pub(super) fn unknown() -> Self {
        Self { known: Vec::new(), is_open: true }
    }

    /// The columns with the names of an alias such as `t (a, b)`.
    pub(super) fn renamed(self, alias: Option<&TableAlias>) -> Self {
        let Some(alias) = alias.filter(|alias| !alias.columns.is_empty()) else { return self };
        let mut columns = Self::named(alias.columns.iter().map(|column| identifier(&column.name)));
        columns.known.extend(self.known.into_iter().skip(alias.columns.len()));
        columns
    }
}

/// A column that a name can refer to.
#[derive(Clone)]
pub(super) struct Visible {
    pub column: Column,
    /// The columns of tables that give the value. The first that is not NULL counts, as for FULL JOIN.
    pub sources: Vec<Expr>,
    pub is_merged: bool,
}

impl Visible {
    pub(super) fn value(&self) -> Expr {
        match self.sources.as_slice() {
            [source] => source.clone(),
            sources => call("coalesce", sources.to_vec()),
        }
    }

    /// Whether DataFusion finds this column, and no other, by its name.
    pub(super) fn is_plain(&self) -> bool {
        !self.is_merged && self.column.field == self.column.name
    }
}

#[derive(Clone)]
pub(super) struct Relation {
    /// `None` for a subquery or function without an alias.
    pub name: Option<String>,
    pub columns: Vec<Visible>,
    pub is_open: bool,
}

#[derive(Clone, Default)]
pub(super) struct Scope {
    pub relations: Vec<Relation>,
    /// The columns for bare names, in the order of `*`.
    pub columns: Vec<Visible>,
    /// Whether these are the tables before a LATERAL one.
    pub is_lateral: bool,
}

impl Scope {
    /// The scope of one relation. `qualifier` is its name, possibly with a schema.
    pub(super) fn of_relation(qualifier: &[Ident], columns: Columns) -> Self {
        let visible = |column: Column| {
            let source = match qualifier {
                [] => Expr::Identifier(quoted(&column.field)),
                _ => Expr::CompoundIdentifier([qualifier, &[quoted(&column.field)]].concat()),
            };
            Visible { column, sources: vec![source], is_merged: false }
        };
        let (is_open, columns) = (columns.is_open, columns.known.into_iter().map(visible).collect::<Vec<_>>());
        let relation = Relation { name: qualifier.last().map(identifier), columns: columns.clone(), is_open };
        Self { relations: vec![relation], columns, is_lateral: false }
    }

    pub(super) fn append(&mut self, mut other: Self) {
        self.relations.append(&mut other.relations);
        self.columns.append(&mut other.columns);
    }

    pub(super) fn is_open(&self) -> bool {
        self.relations.iter().any(|relation| relation.is_open)
    }

    pub(super) fn has_merged(&self) -> bool {
        self.columns.iter().any(|column| column.is_merged)
    }

    /// The relation with a name; `None` also if tables of several schemas have it.
    pub(super) fn relation(&self, name: &str) -> Option<&Relation> {
        let mut found = self.relations.iter().filter(|relation| relation.name.as_deref() == Some(name));
        found.next().filter(|_| found.next().is_none())
    }
}

/// The column with a name. Fails with 42702 if several have it.
pub(super) fn find<'a>(columns: &'a [Visible], name: &str) -> Result<Option<&'a Visible>, SqlError> {
    let mut found = columns.iter().filter(|visible| visible.column.name == name);
    match (found.next(), found.next()) {
        (first, None) => Ok(first),
        _ => Err(SqlError::new("42702", format!("column reference \"{name}\" is ambiguous"))),
    }
}
