//! The relations of FROM: tables, views, CTEs and subqueries.

use std::sync::Arc;

use meridian_planner_base::error::SqlError;
use meridian_planner_syntax::extra_nodes::seed_of;
use meridian_planner_syntax::name::{QualifiedName, object_name};
use meridian_planner_syntax::trees::is_only;
use meridian_proto::sqlstate::{INVALID_OBJECT_DEFINITION, UNDEFINED_TABLE, WRONG_OBJECT_TYPE};
use sqlparser::ast::{self, TableFactor};

use super::clause::ClauseKind;
use super::errors::{as_misplaced, foreign_syntax, place_of_name};
use super::functions_in_from::FunctionSuffix;
use super::keyword_calls::keyword_of;
use super::scope::{ScopeItem, rename};
use super::{Binder, QueryParameters};
use crate::casts::{CastContext, is_allowed};
use crate::catalog::{ResolvedRelation, ResolvedView};
use crate::tree::{BoundJoin, BoundQuery, BoundSample, FromItem, JoinKind, RelationSource};
use crate::types::{BoundField, ExprType};
use crate::{Result, deeper};

/// The columns and the source of a relation. If the role may read only some of its columns, the list tells which.
pub(super) type NamedRelation = (Vec<BoundField>, RelationSource, Option<Vec<bool>>);

impl Binder<'_> {
    pub(super) fn from(&mut self, list: &[ast::TableWithJoins]) -> Result<()> {
        // The target of an UPDATE or DELETE is there already.
        let mut all = self.level().query.from.take();
        for joined in list {
            let first = self.level().items.len();
            let right = self.joined(joined)?;
            self.check_names(0, first)?;
            all = Some(match all {
                Some(left) => {
                    FromItem::Join(Box::new(BoundJoin { kind: JoinKind::Inner, left, right, condition: None }))
                }
                None => right,
            });
        }
        self.level().query.from = all;
        Ok(())
    }

    pub(super) fn factor(&mut self, factor: &TableFactor) -> Result<FromItem> {
        Ok(FromItem::Relation(match factor {
            TableFactor::Table {
                name,
                args: Some(ast::TableFunctionArgs { args, settings: _ }),
                alias,
                with_ordinality,
                with_hints: _,
                version: _,
                partitions: _,
                json_path: _,
                sample: _,
                index_directives: _,
                inheritance: _,
            }
            | TableFactor::Function { name, args, alias, with_ordinality, lateral: _ } => self.function_in_from(
                name,
                args,
                FunctionSuffix { alias: alias.as_ref(), with_ordinality: *with_ordinality },
            )?,
            TableFactor::UNNEST { alias, array_exprs, with_offset: false, with_ordinality, with_offset_alias: _ } => {
                self.unnest_in_from(
                    array_exprs,
                    FunctionSuffix { alias: alias.as_ref(), with_ordinality: *with_ordinality },
                )?
            }
            TableFactor::Table {
                name,
                alias,
                sample,
                args: _,
                with_hints: _,
                version: _,
                with_ordinality: _,
                partitions: _,
                json_path: _,
                index_directives: _,
                inheritance: _,
            } => {
                let found = self.named_relation(&object_name(name)?, is_only(factor), sample.as_ref());
                let is_missing = found.as_ref().is_err_and(|error| error.sqlstate == UNDEFINED_TABLE);
                let may_be_function = sample.is_none() && !is_only(factor);
                if is_missing && may_be_function && keyword_of(name).is_some_and(|word| word == "user") {
                    return self.user_in_from(alias.as_ref()).map(FromItem::Relation);
                }

                let (columns, source, readable) = found.map_err(|error| match name.0.as_slice() {
                    [ast::ObjectNamePart::Identifier(word)] => as_misplaced(error, word).at(place_of_name(name)),
                    _ => error.at(place_of_name(name)),
                })?;
                let index = self.add_relation(object_name(name)?.name, alias.as_ref(), columns, source)?;
                if let Some(readable) = readable {
                    self.deny_columns(index, &readable)?;
                }
                index
            }
            TableFactor::Derived { lateral, subquery, alias, sample: None } => {
                let first = if *lateral { self.level().first_visible } else { usize::MAX };
                self.level().binds_lateral = *lateral;
                let query = self.in_clause(ClauseKind::FunctionInFrom, |binder| {
                    binder.seeing(first, |binder| binder.query(subquery))
                })?;
                self.level().binds_lateral = false;
                self.add_relation(
                    String::new(),
                    alias.as_ref(),
                    query.columns(),
                    RelationSource::Query(Arc::new(query)),
                )?
            }
            TableFactor::NestedJoin { table_with_joins, alias } => {
                return self.nested_join(table_with_joins, alias.as_ref());
            }
            other => return Err(foreign_syntax(other)),
        }))
    }

    /// An alias hides the relations within a join.
    fn nested_join(&mut self, joined: &ast::TableWithJoins, alias: Option<&ast::TableAlias>) -> Result<FromItem> {
        let first = self.level().items.len();
        let from = deeper(|| self.joined(joined))?;
        if alias.is_some() {
            let items = &mut self.level().items;
            let columns =
                items.drain(first..).filter(|item| item.shows_columns).flat_map(|item| item.columns).collect();
            let mut item = ScopeItem::new(None, columns);
            rename(&mut item, alias)?;
            let fields: Vec<_> = item.columns.iter().map(|(name, value)| value.field(name)).collect();
            items.push(item);
            self.check_alias_types(alias, &fields)?;
        }
        Ok(from)
    }

    fn named_relation(
        &mut self,
        name: &QualifiedName,
        is_only: bool,
        sample: Option<&ast::TableSampleKind>,
    ) -> Result<NamedRelation> {
        let cte = if name.schema.is_none() { self.find_cte(&name.name)? } else { None };
        let catalog = self.catalog;
        let is_written = std::mem::take(&mut self.writes_first_relation);
        let ((columns, source), readable) = match cte {
            Some(found) => (found, None),
            None => match if is_written { (catalog.definition(name)?, None) } else { self.readable_relation(name)? } {
                (ResolvedRelation::View(view), _) if is_written => (self.view_for_write(view)?, None),
                (ResolvedRelation::View(view), readable) => (self.view(view)?, readable),
                (ResolvedRelation::Table(mut table), readable) => {
                    if !is_written {
                        self.restrict_read(&mut table)?;
                    }
                    let sample = sample.map(|sample| self.sample(sample)).transpose()?;
                    let columns = table.columns.clone();
                    return Ok((columns, RelationSource::Table { table: Box::new(table), is_only, sample }, readable));
                }
            },
        };
        let message = "TABLESAMPLE clause can only be applied to tables and materialized views";
        if sample.is_some() { Err(SqlError::new(WRONG_OBJECT_TYPE, message)) } else { Ok((columns, source, readable)) }
    }

    fn sample(&mut self, sample: &ast::TableSampleKind) -> Result<Box<BoundSample>> {
        let (ast::TableSampleKind::BeforeTableAlias(sample) | ast::TableSampleKind::AfterTableAlias(sample)) = sample;
        let Some(ast::TableSampleQuantity { value: percent, parenthesized: _, unit: _ }) = &sample.quantity else {
            return Err(foreign_syntax(sample));
        };
        let seed = seed_of(sample);

        let percent = self.seeing(usize::MAX, |binder| binder.expr(percent))?;
        let percent = self.argument_of(percent, &ExprType::Float8, "TABLESAMPLE")?;

        let seed = seed.map(|seed| self.seeing(usize::MAX, |binder| binder.expr(seed))).transpose()?;
        let seed = seed.map(|seed| self.argument_of(seed, &ExprType::Float8, "REPEATABLE")).transpose()?;
        Ok(Box::new(BoundSample { percent, seed }))
    }

    fn view(&mut self, view: ResolvedView<'_>) -> Result<(Vec<BoundField>, RelationSource)> {
        let query = self.query_of_view(&view)?;
        let level = self.level();
        level.query.volatility = level.query.volatility.max(query.volatility);
        self.locks_rows |= query.locks_rows;
        Ok(relation_of_view(&view, query))
    }

    fn query_of_view(&mut self, view: &ResolvedView<'_>) -> Result<Arc<BoundQuery>> {
        let key = (view.name.schema.clone(), view.name.name.clone());
        match self.views.insert(key.clone(), None) {
            Some(Some(query)) => return Ok(self.keep_view(key, query)),
            Some(None) => return Err(endless_view(&view.name)),
            None => {}
        }
        let mut parameters = QueryParameters::default();
        let mut inner = Binder::new(view.catalog.as_ref(), self.format, &mut parameters);
        inner.views = std::mem::take(&mut self.views);
        let query = self.within_view(&mut inner, &view.name, &view.query);
        self.views = inner.views;
        let query = Arc::new(query.map_err(SqlError::without_place)?);
        if view.is_plain && !(query.locks_rows && self.statement.is_some()) {
            return Ok(self.keep_view(key, query));
        }
        // The policies within a continuous aggregate are those of its reader, which differs between views. Each use of
        // a locking view has its own part, with its own calls.
        self.views.remove(&key);
        Ok(query)
    }

    /// Whether a stored view is being bound. It may have clauses that an earlier release accepted and ignored.
    pub(super) fn is_in_view(&self) -> bool {
        self.catalog.is_in_view() || self.views.values().any(Option::is_none)
    }

    fn keep_view(&mut self, key: (Option<String>, String), query: Arc<BoundQuery>) -> Arc<BoundQuery> {
        self.views.insert(key, Some(Arc::clone(&query)));
        query
    }
}

/// A view's columns keep the types that they had at CREATE.
pub(super) fn relation_of_view(view: &ResolvedView<'_>, query: Arc<BoundQuery>) -> (Vec<BoundField>, RelationSource) {
    let column = |(declared, found): (BoundField, BoundField)| {
        let is_kept = is_allowed(&found.value_type, &declared.value_type, CastContext::Assignment)
            && !is_held_as(&found, &declared);
        if is_kept { BoundField { typmod: None, ..declared } } else { BoundField { name: declared.name, ..found } }
    };
    let columns: Vec<BoundField> = view.columns.iter().cloned().zip(query.columns()).map(column).collect();
    let names = columns.iter().map(|column| column.name.clone()).collect();
    (columns, RelationSource::View { name: view.name.clone(), names, query, is_barrier: view.is_barrier })
}

pub(super) fn endless_view(name: &QualifiedName) -> SqlError {
    let message = format!("infinite recursion detected in rules for relation \"{}\"", name.name);
    SqlError::new(INVALID_OBJECT_DEFINITION, message)
}

/// Whether the catalog's type for a view's column matches the query's result. The catalog knows only table types.
fn is_held_as(found: &BoundField, declared: &BoundField) -> bool {
    let is_plain = !matches!(
        found.value_type.innermost(),
        ExprType::Catalog(_) | ExprType::Summary(_) | ExprType::Enum(_) | ExprType::Record(_)
    );
    !is_plain
        || found.value_type == declared.value_type
        || (found.value_type.is_string() && declared.value_type.is_string())
}
