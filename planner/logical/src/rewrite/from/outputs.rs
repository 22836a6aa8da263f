//! Select lists, and the clauses that may name their columns: GROUP BY, DISTINCT ON and ORDER BY.

use std::collections::HashSet;

use datafusion::sql::sqlparser::ast::{
    Distinct, Expr, OrderBy, OrderByKind, Select, SelectItem, SelectItemQualifiedWildcardKind,
    WildcardAdditionalOptions,
};
use meridian_planner_base::error::SqlError;
use meridian_planner_syntax::name::identifier;
use meridian_planner_syntax::output_names::{column_name, name_select, shown};

use super::scope::{Column, Columns, Scope, Visible, find};
use super::{Settler, quoted};

/// The columns of a select list.
#[derive(Default)]
pub(super) struct Outputs {
    pub columns: Columns,
    /// For each known column its expression, if that is a qualified column of the same name.
    sources: Vec<Option<Expr>>,
}

impl Outputs {
    fn of(select: &Select, scope: &Scope) -> Self {
        let mut outputs = Self::default();
        for item in &select.projection {
            match item {
                SelectItem::UnnamedExpr(expr) => outputs.push(column_name(expr), expr),
                SelectItem::ExprWithAlias { expr, alias } => outputs.push(identifier(alias), expr),
                wildcard => {
                    let (columns, is_open) = columns_of_wildcard(wildcard, scope);
                    columns.iter().for_each(|visible| outputs.push(visible.column.field.clone(), &visible.value()));
                    outputs.columns.is_open |= is_open;
                }
            }
        }
        outputs
    }

    fn push(&mut self, field: String, expr: &Expr) {
        let name = shown(&field).to_owned();
        self.sources.push(is_column_named(expr, &name).then(|| expr.clone()));
        self.columns.known.push(Column { name, field });
    }

    fn position(&self, name: &str) -> Option<usize> {
        self.columns.known.iter().position(|column| column.name == name)
    }

    /// Whether DataFusion has each column under its name, and no name twice.
    fn are_plain(&self) -> bool {
        let mut names = HashSet::new();
        self.columns.known.iter().all(|column| column.field == column.name && names.insert(&column.name))
    }
}

impl Settler<'_> {
    pub(super) fn select_list(&mut self, select: &mut Select) -> Result<Outputs, SqlError> {
        // First, because names are derived from the expressions as written.
        name_select(select);
        select.projection.iter_mut().try_for_each(|item| self.item(item))?;
        let Some(scope) = self.scopes.last() else { return Ok(Outputs::default()) };
        let mut outputs = Outputs::of(select, scope);
        let can_expand = !outputs.columns.is_open && scope.relations.iter().all(|relation| relation.name.is_some());
        // Beside a wildcard all columns have hidden names, since it might repeat them. Without it, only repeated ones.
        if scope.has_merged() || can_expand && self.is_in_subquery() && !outputs.are_plain() {
            expand_wildcards(select, scope);
            name_select(select);
        }
        if !select.projection.iter().any(is_wildcard) {
            select.projection.iter_mut().for_each(|item| self.remove_idle_alias(item));
            outputs = Outputs::of(select, scope);
        }
        Ok(outputs)
    }

    fn item(&mut self, item: &mut SelectItem) -> Result<(), SqlError> {
        let SelectItem::UnnamedExpr(expr) = item else { return self.expressions(item) };
        // DataFusion gives a column of an outer query a name of its own making.
        let (name, is_outer) = (column_name(expr), self.is_outer(expr));
        self.expressions(expr)?;
        if is_outer || column_name(expr) != name || matches!(expr, Expr::Function(_)) {
            *item = SelectItem::ExprWithAlias { expr: expr.clone(), alias: quoted(&name) };
        }
        Ok(())
    }

    /// Rewrites `t.a AS a`. DataFusion drops that alias, so that a sort key cannot be named by it.
    fn remove_idle_alias(&self, item: &mut SelectItem) {
        if let SelectItem::ExprWithAlias { expr, alias } = item
            && is_column_named(expr, &identifier(alias))
            && !self.is_outer(expr)
        {
            *item = SelectItem::UnnamedExpr(expr.clone());
        }
    }

    /// A name in GROUP BY is a column of FROM, else an output column, else a column of an outer query.
    pub(super) fn group_keys(&mut self, select: &mut Select, outputs: &Outputs) -> Result<(), SqlError> {
        let kept = self.output_names(outputs);
        self.expressions_except(&mut select.group_by, &kept)
    }

    /// A bare name as a key of ORDER BY or DISTINCT ON is an output column, else a column of FROM.
    pub(super) fn sort_keys(
        &mut self,
        select: &mut Select,
        order_by: Option<&mut OrderBy>,
        outputs: &Outputs,
    ) -> Result<(), SqlError> {
        let mut keys: Vec<&mut Expr> = Vec::new();
        if let Some(Distinct::On(exprs)) = &mut select.distinct {
            keys.extend(exprs);
        }
        if let Some(OrderByKind::Expressions(sorts)) = order_by.map(|order_by| &mut order_by.kind) {
            keys.extend(sorts.iter_mut().map(|sort| &mut sort.expr));
        }
        let kept = self.output_names(outputs);
        for key in keys {
            let place = if let Expr::Identifier(name) = key { outputs.position(&identifier(name)) } else { None };
            let Some(place) = place else {
                self.expressions_except(key, &kept)?;
                continue;
            };
            // DataFusion looks for the name among the output columns and those of FROM at once.
            let found = self.scopes.last().map(|scope| find(&scope.columns, &outputs.columns.known[place].name));
            let is_single = matches!(found, Some(Ok(Some(found))) if found.is_plain());
            if let Some(source) = outputs.sources[place].as_ref().filter(|source| !is_single && !self.is_outer(source))
            {
                *key = source.clone();
            }
        }
        Ok(())
    }

    /// The names of output columns that FROM does not have.
    fn output_names<'o>(&self, outputs: &'o Outputs) -> Vec<&'o str> {
        let is_new =
            |name: &&str| self.scopes.last().is_none_or(|scope| matches!(find(&scope.columns, name), Ok(None)));
        outputs.columns.known.iter().map(|column| column.name.as_str()).filter(is_new).collect()
    }
}

/// Replaces wildcards by their columns, and removes the hidden parts of all names.
fn expand_wildcards(select: &mut Select, scope: &Scope) {
    let named = |expr: Expr, name: &str| SelectItem::ExprWithAlias { expr, alias: quoted(name) };
    let expand = |item: SelectItem| match item {
        SelectItem::ExprWithAlias { expr, alias } if !shown(&alias.value).is_empty() => {
            vec![named(expr, shown(&identifier(&alias)))]
        }
        item => match columns_of_wildcard(&item, scope) {
            (columns, false) => columns.iter().map(|visible| named(visible.value(), &visible.column.name)).collect(),
            _ => vec![item],
        },
    };
    select.projection = std::mem::take(&mut select.projection).into_iter().flat_map(expand).collect();
}

/// The known columns of `*` or `t.*`, and whether there may be further ones.
fn columns_of_wildcard<'a>(item: &SelectItem, scope: &'a Scope) -> (&'a [Visible], bool) {
    let is_plain = |options: &WildcardAdditionalOptions| *options == WildcardAdditionalOptions::default();
    let found = match item {
        SelectItem::Wildcard(options) if is_plain(options) && !scope.relations.is_empty() => {
            Some((scope.columns.as_slice(), scope.is_open()))
        }
        SelectItem::QualifiedWildcard(SelectItemQualifiedWildcardKind::ObjectName(name), options)
            if is_plain(options) =>
        {
            let relation = name.0.last().and_then(|part| scope.relation(&identifier(part.as_ident()?)));
            relation.map(|relation| (relation.columns.as_slice(), relation.is_open))
        }
        _ => None,
    };
    found.unwrap_or((&[], true))
}

fn is_wildcard(item: &SelectItem) -> bool {
    matches!(item, SelectItem::Wildcard(_) | SelectItem::QualifiedWildcard(..))
}

fn is_column_named(expr: &Expr, name: &str) -> bool {
    matches!(expr, Expr::CompoundIdentifier(names) if names.last().is_some_and(|last| identifier(last) == name))
}
