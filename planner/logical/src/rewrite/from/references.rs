//! Looks up the names in expressions. The innermost query that knows a name decides what it means.

use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{
    AccessExpr, BinaryOperator, Expr, FunctionArg, FunctionArguments, Ident, Query, VisitMut, VisitorMut,
};
use meridian_planner_base::error::SqlError;
use meridian_planner_syntax::name::identifier;
use meridian_planner_syntax::walk::WalkMut;

use super::scope::find;
use super::{Settler, rows};

impl Settler<'_> {
    /// Settles the names and the subqueries in a part of the current query.
    pub(super) fn expressions(&mut self, tree: &mut impl VisitMut) -> Result<(), SqlError> {
        self.expressions_except(tree, &[])
    }

    /// Like [`Self::expressions`]. The bare names in `kept` stay as they are.
    pub(super) fn expressions_except(&mut self, tree: &mut impl VisitMut, kept: &[&str]) -> Result<(), SqlError> {
        let mut references = References { settler: self, kept, depth: 0, labels: Vec::new() };
        tree.walk_mut(&mut references).break_value().map_or(Ok(()), |error| Err(*error))
    }

    /// Whether an expression is a column of an outer query.
    pub(super) fn is_outer(&self, expr: &Expr) -> bool {
        let level = self.scopes.iter().rposition(|scope| match expr {
            Expr::Identifier(name) => !matches!(find(&scope.columns, &identifier(name)), Ok(None)),
            Expr::CompoundIdentifier(names) => match names.as_slice() {
                [.., table, _] => scope.relation(&identifier(table)).is_some(),
                _ => false,
            },
            _ => false,
        });
        level.is_some_and(|level| level + 1 < self.scopes.len())
    }

    /// The replacement of a bare name; `None` if DataFusion finds the right column, or none.
    fn bare(&self, name: &str) -> Result<Option<Expr>, SqlError> {
        let mut is_mixed = false;
        for scope in self.scopes.iter().rev() {
            // DataFusion mixes the tables before a LATERAL one with those of the outer query.
            is_mixed |= scope.is_lateral && self.is_in_subquery();
            match find(&scope.columns, name)? {
                Some(found) => return Ok((is_mixed || !found.is_plain()).then(|| found.value())),
                None if scope.is_open() => break,
                None => {}
            }
        }
        Ok(None)
    }

    /// Like [`Self::bare`], for `table.name`.
    fn qualified(&self, table: &Ident, name: &Ident) -> Result<Option<Expr>, SqlError> {
        let (table, name) = (identifier(table), identifier(name));
        let mut relations = self.scopes.iter().rev().filter_map(|scope| scope.relation(&table));
        let Some(relation) = relations.next() else { return Ok(None) };
        match find(&relation.columns, &name)? {
            Some(found) => Ok((!found.is_plain()).then(|| found.value())),
            // DataFusion would take the column from an outer table of the same name.
            None if !relation.is_open && relations.any(|outer| !matches!(find(&outer.columns, &name), Ok(None))) => {
                Err(SqlError::new("42703", format!("column {table}.{name} does not exist")))
            }
            None => Ok(None),
        }
    }
}

struct References<'a, 'b> {
    settler: &'a mut Settler<'b>,
    kept: &'a [&'a str],
    /// Number of subqueries around the visited node. Each subquery settles its own names.
    depth: usize,
    /// Addresses of the identifiers ahead that are no columns.
    labels: Vec<*const Expr>,
}

impl References<'_, '_> {
    fn replacement(&mut self, expr: &Expr) -> Result<Option<Expr>, SqlError> {
        if let Some(place) = self.labels.iter().rposition(|label| std::ptr::eq(*label, expr)) {
            self.labels.swap_remove(place);
            return Ok(None);
        }
        match expr {
            Expr::Identifier(name) if self.kept.contains(&identifier(name).as_str()) => Ok(None),
            Expr::Identifier(name) => self.settler.bare(&identifier(name)),
            Expr::CompoundIdentifier(names) if names.len() == 2 => self.settler.qualified(&names[0], &names[1]),
            _ => Ok(None),
        }
    }
}

impl VisitorMut for References<'_, '_> {
    type Break = Box<SqlError>;

    fn pre_visit_query(&mut self, query: &mut Query) -> ControlFlow<Self::Break> {
        self.depth += 1;
        if self.depth == 1
            && let Err(error) = self.settler.query(query, None)
        {
            return ControlFlow::Break(Box::new(error));
        }
        ControlFlow::Continue(())
    }

    fn post_visit_query(&mut self, _query: &mut Query) -> ControlFlow<Self::Break> {
        self.depth -= 1;
        ControlFlow::Continue(())
    }

    fn pre_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<Self::Break> {
        if self.depth == 0 {
            let labels = labels_in(expr).into_iter().filter(|label| matches!(label, Expr::Identifier(_)));
            self.labels.extend(labels.map(std::ptr::from_ref));
        }
        ControlFlow::Continue(())
    }

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<Self::Break> {
        if self.depth > 0 {
            return ControlFlow::Continue(());
        }
        match self.replacement(expr) {
            Ok(Some(replacement)) => *expr = replacement,
            Ok(None) => self.settler.scopes.last().into_iter().for_each(|scope| rows::settle(expr, scope)),
            Err(error) => return ControlFlow::Break(Box::new(error)),
        }
        ControlFlow::Continue(())
    }
}

/// The direct parts of an expression that name an argument, a field or a table, although they are expressions to
/// sqlparser.
fn labels_in(expr: &Expr) -> Vec<&Expr> {
    match expr {
        Expr::BinaryOp { left, op: BinaryOperator::Assignment, .. } => vec![left.as_ref()],
        Expr::Function(call) => {
            let FunctionArguments::List(list) = &call.args else { return Vec::new() };
            let names = list.args.iter().filter_map(|argument| match argument {
                FunctionArg::ExprNamed { name, .. } => Some(name),
                _ => None,
            });
            names.collect()
        }
        Expr::CompoundFieldAccess { root, access_chain } => {
            let table = matches!(access_chain.first(), Some(AccessExpr::Dot(_))).then_some(root.as_ref());
            let fields = access_chain.iter().filter_map(|access| match access {
                AccessExpr::Dot(field) => Some(field),
                AccessExpr::Subscript(_) => None,
            });
            table.into_iter().chain(fields).collect()
        }
        _ => Vec::new(),
    }
}
