//! Continuous aggregates as a statement sees them, and the queries for their stored and their computed rows.

use std::sync::Arc;

use datafusion::scalar::ScalarValue;
use meridian_cluster::split::date_time;
use meridian_hyperfunctions::{BucketGrid, quote_identifier};
use meridian_pgtypes::{FormatSettings, to_text};
use meridian_planner_base::error::SqlError;
use meridian_planner_syntax::name::QualifiedName;
use meridian_planner_syntax::relation_names::{relations_in, replace_relations};
use meridian_planner_syntax::trees::parse_query_text;
use meridian_proto::catalog::Table;
use meridian_proto::continuous::{ContinuousView, RefreshState, TimeSet};
use meridian_proto::object::{ObjectKind, SchemaObject, View};
use meridian_proto::schema::Column;
use meridian_proto::sqlstate::{HYPERTABLE_NOT_EXIST, UNDEFINED_TABLE};
use meridian_proto::uuidv7::Uuid;
use meridian_proto::{SqlType, TableId, TimeRange, TimeUs};
use sqlparser::ast;

use crate::statement_catalog::{PUBLIC, StatementCatalog};

#[derive(Clone, Debug)]
pub struct ResolvedAggregate {
    pub object: Arc<SchemaObject>,
    /// Text of the defining query.
    pub query: String,
    /// The catalog's entry, with the refresh state that fits the statement's snapshot.
    pub continuous: ContinuousView,
    pub materialization: Arc<Table>,
    pub source: Arc<Table>,
}

impl StatementCatalog {
    /// `None` for another kind of object.
    pub(crate) fn aggregate_of(&self, object: &Arc<SchemaObject>) -> Option<ResolvedAggregate> {
        let ObjectKind::View(View { query, continuous: Some(continuous), .. }) = &object.kind else { return None };
        Some(ResolvedAggregate {
            object: Arc::clone(object),
            query: query.clone(),
            continuous: ContinuousView { refresh_state: self.refresh_state(object.oid), ..(**continuous).clone() },
            materialization: self.table(continuous.materialization)?,
            source: self.table(continuous.source)?,
        })
    }

    /// A transaction that keeps its snapshot does not see the rows of later refreshes, so it keeps the watermark too.
    fn refresh_state(&self, oid: u32) -> RefreshState {
        let view = self.overlay.first_view.as_ref().unwrap_or(&self.view);
        let stored = || Some(&view.objects().find(|object| object.oid == oid)?.continuous()?.refresh_state);
        self.overlay.refreshed.get(&oid).or_else(stored).cloned().unwrap_or_default()
    }

    pub fn aggregate(&self, name: &QualifiedName) -> Option<ResolvedAggregate> {
        self.aggregate_of(&self.object(name)?)
    }

    pub fn aggregate_by_oid(&self, oid: u32) -> Option<ResolvedAggregate> {
        self.aggregate_of(self.overlay.objects_of(&self.view).find(|object| object.oid == oid)?)
    }

    /// The aggregate whose rows a table stores.
    pub fn aggregate_in(&self, table: TableId) -> Option<ResolvedAggregate> {
        let is_it = |object: &&Arc<SchemaObject>| {
            object.continuous().is_some_and(|aggregate| aggregate.materialization == table)
        };
        self.aggregate_of(self.overlay.objects_of(&self.view).find(is_it)?)
    }

    /// The table with this name, or the one that stores the aggregate with this name.
    pub fn storage(&self, name: &QualifiedName) -> Option<Arc<Table>> {
        self.resolve(name).or_else(|| Some(self.aggregate(name)?.materialization))
    }

    /// The hypertable at the bottom of a stack of aggregates.
    pub fn raw_table(&self, table: &Arc<Table>) -> Arc<Table> {
        self.aggregate_in(table.id).map_or_else(|| Arc::clone(table), |aggregate| self.raw_table(&aggregate.source))
    }
}

impl ResolvedAggregate {
    pub fn grid(&self) -> Result<BucketGrid, SqlError> {
        Ok(BucketGrid::try_new(&self.continuous.bucketing, &time_column(&self.materialization)?.sql_type)?)
    }

    /// The view's options, by which a dump creates the aggregate over its restored table.
    pub(crate) fn options(&self) -> Vec<String> {
        vec![
            "timescaledb.continuous=true".to_owned(),
            format!("timescaledb.materialized_only={}", !self.continuous.is_real_time),
            format!("timescaledb.materialization={}", self.materialization.name),
        ]
    }

    /// The catalog in which the defining query is planned.
    pub fn owners_catalog(&self, catalog: &StatementCatalog) -> StatementCatalog {
        catalog.within_view(&self.object).for_relation_checks().into_owned().without_policies()
    }

    /// The buckets that each query computes anew.
    pub fn live_range(&self) -> Option<TimeRange> {
        let start = self.continuous.refresh_state.watermark;
        (self.continuous.is_real_time && start != TimeUs::INFINITY).then_some(TimeRange { start, ..TimeRange::ALL })
    }

    /// The query that reads the view.
    pub(crate) fn shown_rows(&self, catalog: &StatementCatalog) -> Result<ast::Query, SqlError> {
        let stored = self.live_range().map_or(TimeRange::ALL, |live| TimeRange { end: live.start, ..TimeRange::ALL });
        let mut query = Arc::unwrap_or_clone(parse_query_text(&self.stored_rows(&TimeSet::from_iter([stored]))?)?);
        if let Some(live) = self.live_range() {
            query.body = Box::new(ast::SetExpr::SetOperation {
                left: query.body,
                op: ast::SetOperator::Union,
                set_quantifier: ast::SetQuantifier::All,
                right: self.computed_rows(&TimeSet::from_iter([live]), &self.owners_catalog(catalog))?.body,
            });
        }
        query.order_by.clone_from(&parse_query_text(&self.query)?.order_by);
        Ok(query)
    }

    pub fn stored_rows(&self, buckets: &TimeSet) -> Result<String, SqlError> {
        let table = &self.materialization;
        rows_within(&table.namespace, &table.name, time_column(table)?, buckets)
    }

    /// The rows of the source that belong to a range of whole buckets.
    pub fn source_rows(&self, range: TimeRange) -> Result<String, SqlError> {
        let table = &self.source;
        rows_within(&table.namespace, &table.name, time_column(table)?, &self.grid()?.times_of(range))
    }

    /// The defining query over whole buckets.
    pub fn computed_rows(&self, buckets: &TimeSet, owners: &StatementCatalog) -> Result<ast::Query, SqlError> {
        let mut query = Arc::unwrap_or_clone(parse_query_text(&self.query)?);
        query.order_by = None;
        let is_source = |name: &QualifiedName| owners.storage(name).is_some_and(|table| table.id == self.source.id);
        let source = self.relations()?.into_iter().find(is_source);
        let source = source
            .ok_or_else(|| SqlError::new(UNDEFINED_TABLE, format!("the source of \"{}\" is gone", self.object.name)))?;
        let namespace = source.schema.as_deref().unwrap_or(PUBLIC);
        let times = times_of(buckets, &self.grid()?);
        let rows = rows_within(namespace, &source.name, time_column(&self.source)?, &times)?;
        replace_relations(&mut query, &mut |name| (*name == source).then(|| format!("({rows})")))?;
        Ok(query)
    }

    /// The source and the plain tables that are joined with it.
    pub fn relations(&self) -> Result<Vec<QualifiedName>, SqlError> {
        relations_in(&self.query)
    }
}

pub fn time_column(table: &Table) -> Result<&Column, SqlError> {
    let column = table.hypertable().and_then(|hypertable| table.schema.column(hypertable.time_column));
    column.ok_or_else(|| SqlError::new(HYPERTABLE_NOT_EXIST, format!("table \"{}\" is not a hypertable", table.name)))
}

/// The range with two stored values of a time column. It is not empty, even for `infinity`.
pub fn range_of(min: i64, max: i64, time: &SqlType) -> TimeRange {
    let us = |value: i64| match time {
        SqlType::Date => date_time(value.clamp(i32::MIN.into(), i32::MAX.into()) as i32).0,
        _ => value,
    };
    TimeRange { start: TimeUs(us(min).min(i64::MAX - 1)), end: TimeUs(us(max).saturating_add(1)) }
}

/// The times of the rows that belong to some buckets.
pub fn times_of(buckets: &TimeSet, grid: &BucketGrid) -> TimeSet {
    buckets.ranges().flat_map(|range| grid.times_of(range).ranges().collect::<Vec<_>>()).collect()
}

/// The outer bounds of the times are conditions of their own, by which chunks are pruned.
fn rows_within(namespace: &str, name: &str, time: &Column, times: &TimeSet) -> Result<String, SqlError> {
    let mut text = format!("SELECT * FROM {}.{}", quote_identifier(namespace), quote_identifier(name));
    let ranges: Vec<TimeRange> = times.ranges().collect();
    let Some((first, last)) = ranges.first().zip(ranges.last()) else { return Ok(text + " WHERE false") };
    text += &format!(" WHERE {}", condition_of(time, TimeRange { start: first.start, end: last.end })?);

    // Row groups are pruned by a list of alternatives.
    if ranges.len() > 1 {
        let alternatives = ranges.iter().map(|range| condition_of(time, *range)).collect::<Result<Vec<_>, _>>()?;
        text += &format!(" AND ({})", alternatives.join(" OR "));
    }
    Ok(text)
}

fn condition_of(time: &Column, range: TimeRange) -> Result<String, SqlError> {
    let mut terms = Vec::new();
    for (operator, bound) in [(">=", range.start), ("<", range.end)].into_iter().filter(|(_, at)| at.is_finite()) {
        terms.push(format!("{} {operator} {}", quote_identifier(&time.name), time_literal(bound, &time.sql_type)?));
    }
    Ok(if terms.is_empty() { "true".to_owned() } else { terms.join(" AND ") })
}

fn time_literal(time: TimeUs, sql_type: &SqlType) -> Result<String, SqlError> {
    if sql_type.arrow().is_integer() {
        return Ok(time.to_string());
    }
    // Not `to_uuidv7_boundary`, which divides a millisecond. `time_bucket` keeps the rows of a millisecond together.
    if *sql_type == SqlType::Uuid {
        return Ok(format!("'{:032x}'::uuid", Uuid::least_at(time).0));
    }
    literal(&ScalarValue::TimestampMicrosecond(Some(time.0), None).cast_to(&sql_type.arrow())?)
}

/// A constant in SQL that means the same in every session.
pub fn literal(value: &ScalarValue) -> Result<String, SqlError> {
    let sql_type = SqlType::of_arrow(&value.data_type()).unwrap_or(SqlType::Text);
    let text = to_text(&sql_type, &value.to_array()?, 0, &FormatSettings::default());
    let text = text.map_or_else(|| "NULL".to_owned(), |text| format!("'{}'", text.replace('\'', "''")));
    Ok(format!("{text}::{sql_type}"))
}
