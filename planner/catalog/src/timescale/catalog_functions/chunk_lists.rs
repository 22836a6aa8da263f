//! The functions that list chunks or their sizes. Each call returns its rows as an array, which the query unnests.

use std::sync::Arc;

use datafusion::scalar::ScalarValue;
use meridian_cluster::split::date_time;
use meridian_planner_base::environment::StatementEnvironment;
use meridian_planner_base::error::SqlError;
use meridian_planner_logical::functions::convert::constant;
use meridian_proto::catalog::{Chunk, Table};
use meridian_proto::sqlstate::{INVALID_PARAMETER_VALUE, UNDEFINED_TABLE};
use meridian_proto::{ChunkId, SqlType, TimeRange, TimeUs};

use super::ages::PolicyAge;
use super::{Answer, CatalogCall, record_text};
use crate::chunk_ages::chunks_by_age;
use crate::continuous::time_column;
use crate::relation::qualified_chunk_name;
use crate::statement_catalog::StatementCatalog;
use crate::timescale::chunk_rows::SizeFunction;
use crate::virtual_table::string_list;

/// The end and the start of a range of chunks.
type Bounds = (Option<TimeUs>, Option<TimeUs>);

const UNBOUNDED: Bounds = (None, None);

/// `show_chunks(relation, older_than, newer_than, created_before, created_after)`
pub(super) async fn show(mut call: CatalogCall) -> Answer {
    let table = call.listed_table()?;
    let (of_rows, of_creation) = (call.bounds(&time_column(&table)?.sql_type)?, call.bounds(&SqlType::Timestamptz)?);
    let chunks = chosen(&call.catalog, &table, of_rows, of_creation)?;
    Ok(string_list(names_of(&table, chunks.iter().map(|chunk| chunk.id))))
}

/// `drop_chunks(relation, older_than, newer_than, verbose, created_before, created_after)`
pub(super) async fn drop_chosen(mut call: CatalogCall) -> Answer {
    call.environment.check_may_write(call.name)?;
    let table = call.listed_table()?;
    let (of_rows, is_verbose) = (call.bounds(&time_column(&table)?.sql_type)?, call.flag()? == Some(true));
    let of_creation = call.bounds(&SqlType::Timestamptz)?;
    if (of_rows, of_creation) == (UNBOUNDED, UNBOUNDED) {
        return Err(SqlError::new(INVALID_PARAMETER_VALUE, "invalid time range for dropping chunks")
            .with_hint("At least one of older_than and newer_than must be provided."));
    }
    let chunks = chosen(&call.catalog, &table, of_rows, of_creation)?;
    call.catalog.check_table_owner(&table)?;
    let dropped = call.catalog.drop_chunks(&table, &chunks, &call.environment).await?;
    let names = names_of(&table, dropped.into_iter());
    for name in names.iter().filter(|_| is_verbose) {
        call.environment.send_notice("INFO", format!("dropping chunk {name}"), None);
    }
    Ok(string_list(names))
}

/// The functions are STRICT, so NULL gives no rows.
pub(super) async fn sizes(sizes: SizeFunction, mut call: CatalogCall) -> Answer {
    let Some(relation) = call.text()? else { return Ok(string_list([])) };
    let rows = call.catalog.size_rows(sizes, &relation).await?;
    Ok(string_list(rows.iter().map(|row| record_text(row)).collect::<Result<Vec<_>, _>>()?))
}

/// Reads a bound such as `older_than` in units of a time column of type `time`; `None` for NULL. A text is read as that
/// type, and an interval is subtracted from the current time.
pub fn time_bound(
    value: &ScalarValue,
    time: &SqlType,
    catalog: &StatementCatalog,
    environment: &Arc<StatementEnvironment>,
) -> Result<Option<TimeUs>, SqlError> {
    let time = time.of_times();
    let value = match value.try_as_str().flatten() {
        _ if value.is_null() => return Ok(None),
        Some(text) => &constant(text, time, &environment.format)?,
        None => value,
    };
    let of_local = |local: TimeUs| match time {
        SqlType::Timestamptz if local.is_finite() => TimeUs(environment.format.time_zone.to_utc_us(local.0)),
        _ => local,
    };
    Ok(match (value, time.arrow().is_integer()) {
        (ScalarValue::Int16(number), true) => number.map(i64::from).map(TimeUs),
        (ScalarValue::Int32(number), true) => number.map(i64::from).map(TimeUs),
        (ScalarValue::Int64(number), true) => number.map(TimeUs),
        (ScalarValue::IntervalMonthDayNano(Some(age)), false) => {
            Some(PolicyAge::Interval(*age, time.clone()).time(catalog, environment)?)
        }
        (ScalarValue::Date32(days), false) => days.map(date_time).map(of_local),
        (ScalarValue::TimestampMicrosecond(us, None), false) if *time != SqlType::Date => us.map(TimeUs).map(of_local),
        (ScalarValue::TimestampMicrosecond(us, _), _) if *time == SqlType::Timestamptz => us.map(TimeUs),
        _ => {
            let given = SqlType::of_arrow(&value.data_type()).unwrap_or(SqlType::Text);
            return Err(SqlError::new(INVALID_PARAMETER_VALUE, format!("invalid time argument type \"{given}\""))
                .with_hint(format!("Try casting the argument to \"{time}\".")));
        }
    })
}

/// The chunks between bounds for their rows, or between bounds for the times of their creation.
fn chosen(
    catalog: &StatementCatalog,
    table: &Table,
    of_rows: Bounds,
    of_creation: Bounds,
) -> Result<Vec<Arc<Chunk>>, SqlError> {
    let is_by_creation = of_creation != UNBOUNDED;
    if is_by_creation && of_rows != UNBOUNDED {
        let message = "cannot specify older_than or newer_than together with created_before or created_after";
        return Err(SqlError::new(INVALID_PARAMETER_VALUE, message));
    }
    let (older, newer) = if is_by_creation { of_creation } else { of_rows };
    if older.zip(newer).is_some_and(|(older, newer)| older <= newer) {
        return Err(SqlError::new(INVALID_PARAMETER_VALUE, "invalid time range")
            .with_hint("The start of the time range must be before the end."));
    }
    let fits = |range: TimeRange| {
        older.is_none_or(|older| range.end <= older) && newer.is_none_or(|newer| range.start >= newer)
    };
    Ok(chunks_by_age(table, catalog.chunks_of(table), is_by_creation, fits))
}

fn names_of(table: &Table, chunks: impl Iterator<Item = ChunkId>) -> Vec<String> {
    let Some(hypertable) = table.hypertable() else { return vec![] };
    chunks.map(|chunk| qualified_chunk_name(hypertable, chunk)).collect()
}

impl CatalogCall {
    fn listed_table(&mut self) -> Result<Arc<Table>, SqlError> {
        let missing = || SqlError::new(UNDEFINED_TABLE, "invalid hypertable or continuous aggregate");
        let relation = self.text()?.ok_or_else(missing)?;
        self.catalog.hypertable(&relation)
    }

    /// The next two arguments, in units of a time column.
    fn bounds(&mut self, time: &SqlType) -> Result<Bounds, SqlError> {
        let mut next = || time_bound(&self.any(), time, &self.catalog, &self.environment);
        Ok((next()?, next()?))
    }
}
