//! The clauses of a SELECT up to ORDER BY, and VALUES.

use meridian_planner_base::error::SqlError;
use meridian_planner_base::supervision::checkpoint;
use meridian_planner_syntax::name::identifier;
use meridian_planner_syntax::output_names::column_name;
use sqlparser::ast::{self, SelectItem, SelectItemQualifiedWildcardKind as Qualified};

use super::Binder;
use super::clause::ClauseKind;
use super::errors::{foreign_syntax, place_of, syntax};
use crate::Result;
use crate::tree::{BoundExpr, ExprKind, FromItem, RelationSource};
use crate::types::BoundField;

impl Binder<'_> {
    /// `clause` is the one that the select list stands for.
    pub(super) fn select(&mut self, select: &ast::Select, clause: ClauseKind) -> Result<()> {
        let ast::Select {
            projection,
            into,
            from,
            selection,
            group_by,
            having,
            named_window,
            qualify,
            select_token: _,
            optimizer_hints: _,
            distinct: _,
            select_modifiers: _,
            top: _,
            top_before_distinct: _,
            exclude: _,
            lateral_views: _,
            prewhere: _,
            connect_by: _,
            cluster_by: _,
            distribute_by: _,
            sort_by: _,
            window_before_qualify: _,
            value_table_mode: _,
            flavor: _,
        } = select;
        if into.is_some() {
            return Err(SqlError::unsupported("SELECT ... INTO in this place is not supported"));
        }
        self.from(from)?;
        self.name_windows(named_window)?;
        self.level().clause = clause;
        for item in projection {
            for (name, value) in self.select_item(item)? {
                self.add_target(name, value);
            }
        }
        let mut condition =
            |written: &Option<ast::Expr>, clause| written.as_ref().map(|expr| self.condition(expr, clause)).transpose();
        let (rows, having) = (condition(selection, ClauseKind::Where)?, condition(having, ClauseKind::Having)?);
        let qualify = condition(qualify, ClauseKind::Qualify)?;
        let query = &mut self.level().query;
        (query.condition, query.having, query.qualify) = (rows, having, qualify);
        self.group_by(group_by)
    }

    pub(super) fn select_item(&mut self, item: &SelectItem) -> Result<Vec<(String, BoundExpr)>> {
        match item {
            SelectItem::UnnamedExpr(written) => {
                let value = self.item_value(written)?;
                let name = match (written, &value.node) {
                    (ast::Expr::Subquery(_), ExprKind::Subquery(_, query)) => query.names[0].clone(),
                    _ => column_name(written),
                };
                Ok(vec![(name, value)])
            }
            SelectItem::ExprWithAlias { expr, alias } => Ok(vec![(identifier(alias), self.item_value(expr)?)]),
            SelectItem::QualifiedWildcard(Qualified::ObjectName(name), _) => self.wildcard(name),
            SelectItem::QualifiedWildcard(Qualified::Expr(record), _) => {
                self.expr(record).and_then(|record| self.fields(&record))
            }
            SelectItem::Wildcard(options) => {
                let (place, items) = (place_of(options.wildcard_token.0.span), &self.level().items);
                if items.is_empty() {
                    return Err(syntax("SELECT * with no tables specified is not valid").at(place));
                }
                let columns = items.iter().filter(|item| item.shows_columns).flat_map(|item| &item.columns);
                Ok(columns.map(|(name, value)| (name.clone(), BoundExpr { place, ..value.clone() })).collect())
            }
            other @ SelectItem::ExprWithAliases { .. } => Err(foreign_syntax(other)),
        }
    }

    fn item_value(&mut self, written: &ast::Expr) -> Result<BoundExpr> {
        let value = self.expr(written)?;
        self.check_routines_match(&value)?;
        Ok(value)
    }

    pub(super) fn values(&mut self, values: &ast::Values) -> Result<()> {
        self.level().clause = ClauseKind::Values;
        let ast::Values { rows: written, explicit_row: _, value_keyword: _ } = values;
        let mut rows: Vec<Vec<BoundExpr>> = Vec::with_capacity(written.len());
        for row in written {
            let row = row.content.iter().map(|cell| self.expanded(cell)).collect::<Result<Vec<_>>>()?.concat();
            if rows.first().is_some_and(|first| first.len() != row.len()) {
                return Err(
                    syntax("VALUES lists must all be the same length").at(row.first().and_then(|cell| cell.place))
                );
            }
            rows.push(row);
        }
        let mut columns = Vec::new();
        for position in 0..rows.first().map_or(0, Vec::len) {
            checkpoint();
            let mut cells: Vec<_> = rows.iter_mut().map(|row| &mut row[position]).collect();
            let common = match cells.iter().all(|cell| matches!(cell.node, ExprKind::Literal(None))) {
                true => BoundField::new("", crate::types::ExprType::Text),
                false => self.unify(&mut cells, "VALUES")?,
            };
            columns.push(BoundField { name: format!("column{}", position + 1), ..common });
        }
        self.select_all("*VALUES*", columns, RelationSource::Values(rows))
    }

    /// Makes the query one that returns a single relation as it is.
    pub(super) fn select_all(&mut self, name: &str, columns: Vec<BoundField>, source: RelationSource) -> Result<()> {
        let relation = self.add_relation(name.to_owned(), None, columns, source)?;
        self.level().query.from = Some(FromItem::Relation(relation));
        self.columns_of((0, 0)).into_iter().for_each(|(name, value)| self.add_target(name, value));
        Ok(())
    }
}
