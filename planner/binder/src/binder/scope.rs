//! The levels of a statement, and the relations and columns that each one shows.

use meridian_planner_base::error::SqlError;
use meridian_planner_base::supervision::checkpoint;
use meridian_planner_syntax::name::identifier;
use meridian_proto::sqlstate::{DUPLICATE_ALIAS, INVALID_COLUMN_REFERENCE};
use sqlparser::ast;

use super::Binder;
use super::clause::ClauseKind;
use super::errors::place_of;
use super::list_index::ListIndex;
use crate::registry::Volatility;
use crate::repeatable::may_vary;
use crate::tree::{BoundExpr, BoundQuery, BoundRelation, ExprKind, RelationSource};
use crate::types::{BoundField, ExprType};
use crate::{Result, deeper};

/// A query while it is bound.
#[derive(Default)]
pub(super) struct QueryLevel {
    pub query: BoundQuery,
    pub target_index: ListIndex,
    pub aggregate_index: ListIndex,
    pub window_index: ListIndex,
    pub set_index: ListIndex,
    pub items: Vec<ScopeItem>,
    /// The first item that expressions may name. A join's condition sees its own sides only, a subquery none.
    pub first_visible: usize,
    pub clause: ClauseKind,
    /// Whether the expression at hand is an argument of an aggregate or a window function.
    pub within: Option<EnclosingCall>,
    /// The conditional expression, such as CASE, around the expression at hand.
    pub conditional: Option<&'static str>,
    /// Whether a hypothetical row, as in `rank(x) WITHIN GROUP`, reads columns of this query.
    pub has_varying_row: bool,
    pub named_windows: Vec<(String, ast::WindowSpec)>,
    /// The windows that no call and no other window has named so far.
    pub unused_windows: Vec<String>,
    /// The CTE whose terms are being bound.
    pub recursion: Option<RecursiveCte>,
    /// The CTEs that are parts of the statement, with their columns; `None` for a write without RETURNING.
    pub parts: Vec<(String, usize, Option<Vec<BoundField>>)>,
    /// The CTEs of WITH RECURSIVE that are not bound yet.
    pub later_ctes: Vec<String>,
    /// Whether the level is a SELECT, which can take the row locks of its LATERAL subqueries.
    pub takes_locks: bool,
    /// Whether the query one level below is a LATERAL subquery.
    pub binds_lateral: bool,
    /// Whether the first relation is the target of a write.
    pub has_target: bool,
    /// Whether the first relation is the target of an INSERT or a MERGE, whose rows a later step gets as they are.
    pub supplies_target: bool,
    /// Whether the first relation is the table below a written view.
    pub writes_view: bool,
    /// The relations for which an outer join so far may have found no row.
    pub optional_relations: Vec<usize>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum EnclosingCall {
    Aggregate,
    Window,
}

pub(super) struct RecursiveCte {
    pub name: String,
    /// The columns of the first term; `None` while that term is bound.
    pub columns: Option<Vec<BoundField>>,
    pub uses: usize,
}

/// A relation or a join, as expressions see it.
pub(super) struct ScopeItem {
    pub name: Option<String>,
    /// The schema of a table without an alias.
    pub schema: Option<String>,
    pub columns: Vec<(String, BoundExpr)>,
    /// Whether the columns can be named without the relation. A join with USING shows them in its place.
    pub shows_columns: bool,
    pub relation: Option<usize>,
    /// Whether the name stands for the only column, as that of a function does, and not for a record.
    pub is_scalar: bool,
    /// Whether the item is left of a RIGHT or FULL JOIN whose right side is being bound.
    pub is_forbidden: bool,
    /// Number of the last columns, of a function, that its alias does not name.
    pub unlisted_count: usize,
}

impl ScopeItem {
    pub(super) fn new(name: Option<String>, columns: Vec<(String, BoundExpr)>) -> Self {
        Self {
            name,
            schema: None,
            columns,
            shows_columns: true,
            relation: None,
            is_scalar: false,
            is_forbidden: false,
            unlisted_count: 0,
        }
    }
}

impl QueryLevel {
    pub(super) fn visible(&self) -> &[ScopeItem] {
        &self.items[self.first_visible.min(self.items.len())..]
    }
}

impl Binder<'_> {
    pub(super) fn level(&mut self) -> &mut QueryLevel {
        self.levels.last_mut().expect("expressions are bound within a query")
    }

    /// Builds a query one level below the one at hand.
    pub(super) fn in_level(&mut self, build: impl FnOnce(&mut Self) -> Result<()>) -> Result<BoundQuery> {
        checkpoint();
        self.levels.push(QueryLevel::default());
        let built = deeper(|| build(self));
        let query = self.levels.pop().map_or_default(|level| level.query);
        built?;
        Ok(with_volatility(query))
    }

    pub(super) fn in_clause<T>(&mut self, clause: ClauseKind, bind: impl FnOnce(&mut Self) -> Result<T>) -> Result<T> {
        let outer = std::mem::replace(&mut self.level().clause, clause);
        let bound = bind(self);
        self.level().clause = outer;
        bound
    }

    /// Binds something that sees the items from `first` on.
    pub(super) fn seeing<T>(&mut self, first: usize, bind: impl FnOnce(&mut Self) -> Result<T>) -> Result<T> {
        let outer = std::mem::replace(&mut self.level().first_visible, first);
        let bound = bind(self);
        self.level().first_visible = outer;
        bound
    }

    /// Adds a relation with its item, and returns its index. `name` counts if there is no alias.
    pub(super) fn add_relation(
        &mut self,
        name: String,
        alias: Option<&ast::TableAlias>,
        columns: Vec<BoundField>,
        source: RelationSource,
    ) -> Result<usize> {
        if !matches!(source, RelationSource::Functions { .. }) {
            self.check_alias_types(alias, &columns)?;
        }
        let index = self.level().query.relations.len();
        let shown = |(position, field): (usize, &BoundField)| {
            let is_null = is_always_null(&source, position) && field.value_type == ExprType::Text;
            let value = match is_null {
                // Released versions give such a column no type, so it still takes that of its context.
                true => BoundExpr::new(ExprKind::Literal(None), ExprType::Unknown),
                false => BoundExpr::column(index, position, field),
            };
            (field.name.clone(), value)
        };
        let mut item = ScopeItem::new(Some(name), columns.iter().enumerate().map(shown).collect());
        item.relation = Some(index);
        match (alias, &source) {
            (None, RelationSource::Table { table, .. }) => item.schema.clone_from(&table.name.schema),
            (None, RelationSource::View { name, .. }) => item.schema.clone_from(&name.schema),
            _ => {}
        }
        rename(&mut item, alias)?;
        let named =
            item.columns.iter().zip(columns).map(|((name, _), field)| BoundField { name: name.clone(), ..field });
        let relation = BoundRelation {
            alias: item.name.clone().unwrap_or_default(),
            columns: named.collect(),
            source,
            has_marker: false,
            numbered_width: None,
        };
        self.level().query.relations.push(relation);
        self.level().items.push(item);
        Ok(index)
    }

    /// Rejects a name that two items from `first` on have, unless they are tables of different schemas.
    pub(super) fn check_names(&mut self, first: usize, middle: usize) -> Result<()> {
        let (earlier, later) = self.level().items[first..].split_at(middle - first);
        for item in later.iter().filter(|item| item.name.as_ref().is_some_and(|name| !name.is_empty())) {
            let are_apart =
                |other: &ScopeItem| item.schema.is_some() && other.schema.is_some() && item.schema != other.schema;
            if let Some(name) = &item.name
                && earlier.iter().any(|other| other.name == item.name && !are_apart(other))
            {
                return Err(SqlError::new(DUPLICATE_ALIAS, format!("table name \"{name}\" specified more than once")));
            }
        }
        Ok(())
    }

    pub(super) fn add_target(&mut self, name: String, value: BoundExpr) {
        let query = &mut self.level().query;
        query.names.push(name);
        query.targets.push(value);
    }
}

/// Completes a query by the properties that follow from its expressions and relations.
pub(super) fn with_volatility(mut query: BoundQuery) -> BoundQuery {
    let of_expressions = query.expressions().into_iter().map(BoundExpr::volatility);
    let of_queries = query.inner().into_iter().map(|inner| inner.volatility);
    let of_calls = query.aggregates.iter().map(|aggregate| aggregate.call.function.volatility);
    query.volatility = of_expressions.chain(of_queries).chain(of_calls).fold(query.volatility, Volatility::max);
    query.may_vary = query.may_vary || may_vary(&query);
    query
}

/// Gives an item and its first columns the names of an alias.
pub(super) fn rename(item: &mut ScopeItem, alias: Option<&ast::TableAlias>) -> Result<()> {
    let Some(ast::TableAlias { name: alias, columns, explicit: _, at: _ }) = alias else { return Ok(()) };
    let name = identifier(alias);
    let (available, specified) = (item.columns.len(), columns.len());
    if specified > available {
        let message = format!("table \"{name}\" has {available} columns available but {specified} columns specified");
        return Err(SqlError::new(INVALID_COLUMN_REFERENCE, message).at(place_of(alias.span)));
    }
    for ((name, _), column) in item.columns.iter_mut().zip(columns) {
        *name = identifier(&column.name);
    }
    item.name = Some(name);
    Ok(())
}

fn is_always_null(source: &RelationSource, position: usize) -> bool {
    let is_bare =
        |value: &BoundExpr| value.is_null() && value.typmod.is_none() && matches!(value.node, ExprKind::Literal(_));
    match source {
        RelationSource::Query(query) => is_bare(&query.targets[position]),
        RelationSource::Values(rows) => rows.iter().all(|row| is_bare(&row[position])),
        _ => false,
    }
}
