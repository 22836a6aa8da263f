//! Functions about a hypertable's time dimension, the size of its indexes, and tablespaces, which have no effect here.

use datafusion::scalar::ScalarValue;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::schedule::length_us;
use meridian_planner_syntax::name::QualifiedName;
use meridian_proto::SqlType;
use meridian_proto::catalog::{Dimension, DimensionDivision, Hypertable, Table};
use meridian_proto::command::{ChangeDimensions, DimensionChange, MetaCommand};
use meridian_proto::schema::Column;
use meridian_proto::sqlstate::{DIMENSION_NOT_EXIST, DUPLICATE_OBJECT, INVALID_PARAMETER_VALUE};
use meridian_proto::time::US_PER_DAY;

use super::{Answer, CatalogCall, nothing};
use crate::continuous::time_column;
use crate::relation::TableOrChunk;
use crate::statement_catalog::StatementCatalog;
use crate::virtual_table::string_list;

/// `set_chunk_time_interval(hypertable, interval, dimension_name)`
pub(super) async fn set_chunk_interval(mut call: CatalogCall) -> Answer {
    call.environment.check_may_write(call.name)?;
    let Some(relation) = call.text()? else {
        return Err(SqlError::new(INVALID_PARAMETER_VALUE, "hypertable cannot be NULL"));
    };
    let (table, hypertable) = call.hypertable(&relation)?;
    let interval = call.any();
    let column = range_column(&table, &hypertable, call.text()?.as_deref())?;
    let width = interval_us(&interval, &column.sql_type)?;
    let change = if column.id == hypertable.time_column {
        DimensionChange::ChunkInterval(width)
    } else {
        DimensionChange::Declare(vec![Dimension { column: column.id, division: DimensionDivision::Interval(width) }])
    };
    let (namespace, name) = (table.namespace.clone(), table.name.clone());
    let change = ChangeDimensions { namespace, table: name, change, sealed: vec![] };
    call.catalog.change(MetaCommand::ChangeDimensions(change)).await?;
    Ok(nothing())
}

/// The column of the range dimension with this name, or of the only one.
fn range_column<'a>(table: &'a Table, hypertable: &Hypertable, name: Option<&str>) -> Result<&'a Column, SqlError> {
    let further =
        hypertable.declared.iter().filter(|dimension| matches!(dimension.division, DimensionDivision::Interval(_)));
    let ids = std::iter::once(hypertable.time_column).chain(further.map(|dimension| dimension.column));
    let mut columns =
        ids.filter_map(|id| table.schema.column(id)).filter(|column| name.is_none_or(|name| name == column.name));
    match (columns.next(), columns.next()) {
        (Some(column), None) => Ok(column),
        (Some(_), Some(_)) => {
            let message = format!("hypertable \"{}\" has multiple time dimensions", table.name);
            Err(SqlError::new(INVALID_PARAMETER_VALUE, message)
                .with_hint("An explicit dimension name must be specified."))
        }
        (None, _) => {
            let message = format!("hypertable \"{}\" does not have a matching dimension", table.name);
            Err(SqlError::new(DIMENSION_NOT_EXIST, message))
        }
    }
}

/// A chunk interval in units of the time column. An integer is in microseconds for a time.
fn interval_us(interval: &ScalarValue, time: &SqlType) -> Result<i64, SqlError> {
    let is_integer = matches!(time, SqlType::Int2 | SqlType::Int4 | SqlType::Int8);
    let width = match interval {
        ScalarValue::IntervalMonthDayNano(Some(interval)) if !is_integer => length_us(*interval),
        ScalarValue::Int16(Some(width)) => (*width).into(),
        ScalarValue::Int32(Some(width)) => (*width).into(),
        ScalarValue::Int64(Some(width)) => *width,
        value if value.is_null() => {
            return Err(SqlError::new(
                INVALID_PARAMETER_VALUE,
                "invalid interval: an explicit interval must be specified",
            ));
        }
        _ => {
            let hint = if is_integer { "Use an interval of type integer." } else { "Use an interval or an integer." };
            return Err(SqlError::new(INVALID_PARAMETER_VALUE, format!("invalid interval type for {time} dimension"))
                .with_hint(hint));
        }
    };
    let max = match time {
        SqlType::Int2 => i16::MAX.into(),
        SqlType::Int4 => i32::MAX.into(),
        _ => i64::MAX,
    };
    if !(1..=max).contains(&width) {
        return Err(SqlError::new(INVALID_PARAMETER_VALUE, format!("invalid interval: must be between 1 and {max}")));
    }
    if *time == SqlType::Date && width % US_PER_DAY != 0 {
        return Err(SqlError::new(INVALID_PARAMETER_VALUE, "invalid interval: must be a multiple of one day"));
    }
    Ok(width)
}

impl StatementCatalog {
    /// The function that tells a table's current integer time, with the changes of the open transaction.
    pub(crate) fn integer_now_of(&self, table: &Table) -> Option<String> {
        let set = self.overlay.jobs.iter().rev().find_map(|command| match command {
            MetaCommand::ChangeDimensions(ChangeDimensions {
                namespace,
                table: name,
                change: DimensionChange::IntegerNow(function),
                ..
            }) if *namespace == table.namespace && *name == table.name => Some(function),
            _ => None,
        });
        set.or(table.hypertable()?.integer_now.as_ref()).cloned()
    }
}

/// `set_integer_now_func(hypertable, function, replace_if_exists)`
pub(super) async fn set_integer_now(mut call: CatalogCall) -> Answer {
    call.environment.check_may_write(call.name)?;
    let (Some(relation), Some(function), replaces) = (call.text()?, call.text()?, call.flag()?) else {
        return Ok(ScalarValue::Utf8(None));
    };
    let (table, _) = call.hypertable(&relation)?;
    let time = &time_column(&table)?.sql_type;
    if !time.arrow().is_integer() {
        return Err(SqlError::new(INVALID_PARAMETER_VALUE, "custom time function not supported")
            .with_hint("A custom time function can only be set for hypertables that have integer time dimensions."));
    }
    if replaces != Some(true) && call.catalog.integer_now_of(&table).is_some() {
        return Err(SqlError::new(
            DUPLICATE_OBJECT,
            format!("custom time function already set for hypertable \"{}\"", table.name),
        ));
    }
    let change = DimensionChange::IntegerNow(call.catalog.integer_now_function(&function, time)?);
    let change =
        ChangeDimensions { namespace: table.namespace.clone(), table: table.name.clone(), change, sealed: vec![] };
    call.catalog.change(MetaCommand::ChangeDimensions(change)).await?;
    Ok(nothing())
}

/// `reorder_chunk(chunk, index, verbose)`
pub(super) async fn reorder_chunk(call: CatalogCall) -> Answer {
    leave_chunk(call, "segments are always sorted", None)
}

/// `move_chunk(chunk, destination_tablespace, ...)`
pub(super) async fn move_to_tablespace(call: CatalogCall) -> Answer {
    let hint = "To move a chunk between data nodes, use CALL timescaledb_experimental.move_chunk.";
    leave_chunk(call, "there are no tablespaces", Some(hint))
}

fn leave_chunk(mut call: CatalogCall, reason: &str, hint: Option<&str>) -> Answer {
    let relation = call.text()?.map(|name| call.catalog.relation(&name)).transpose()?;
    let Some(TableOrChunk::Chunk(table, _)) = relation else {
        return Err(SqlError::new(INVALID_PARAMETER_VALUE, "must provide a valid chunk to cluster"));
    };
    call.catalog.check_table_owner(&table)?;
    call.environment.send_notice("NOTICE", format!("{} has nothing to do: {reason}", call.name), hint);
    Ok(nothing())
}

/// `hypertable_index_size(index)`
pub(super) async fn index_size(mut call: CatalogCall) -> Answer {
    let Some(name) = call.text()?.as_deref().map(QualifiedName::parse).transpose()? else {
        return Ok(ScalarValue::Int64(None));
    };
    let is_searched = |table: &Table| call.catalog.namespaces(&name).any(|namespace| namespace == table.namespace);
    let mut tables = call.catalog.tables().into_iter().filter(|table| is_searched(table));
    let found = tables.find_map(|table| {
        Some((table.constraints.iter().find(|constraint| constraint.name == name.name)?.clone(), table))
    });
    let (index, table) = found.ok_or_else(|| name.not_found())?;
    if table.hypertable().is_none() {
        return Ok(ScalarValue::Int64(None));
    }
    Ok(ScalarValue::Int64(i64::try_from(call.catalog.index_bytes(&table, &index).await?).ok()))
}

/// `attach_tablespace(tablespace, hypertable, if_not_attached)`
pub(super) async fn attach_tablespace(call: CatalogCall) -> Answer {
    ignore_tablespace(call).map(|()| nothing())
}

/// `detach_tablespace(tablespace, hypertable, if_attached)`
pub(super) async fn detach_tablespace(call: CatalogCall) -> Answer {
    ignore_tablespace(call).map(|()| ScalarValue::Int32(Some(0)))
}

fn ignore_tablespace(mut call: CatalogCall) -> Result<(), SqlError> {
    call.text()?.ok_or_else(|| SqlError::new(INVALID_PARAMETER_VALUE, "invalid tablespace name"))?;
    call.text()?.map(|relation| call.hypertable(&relation)).transpose()?;
    call.environment.send_notice(
        "NOTICE",
        format!("{} has nothing to do: data nodes place their files themselves", call.name),
        None,
    );
    Ok(())
}

/// `detach_tablespaces(hypertable)`
pub(super) async fn detach_tablespaces(mut call: CatalogCall) -> Answer {
    let relation = call.text()?.unwrap_or_default();
    call.hypertable(&relation)?;
    Ok(ScalarValue::Int32(Some(0)))
}

/// `show_tablespaces(hypertable)`
pub(super) async fn show_tablespaces(mut call: CatalogCall) -> Answer {
    call.text()?.map(|relation| call.catalog.hypertable(&relation)).transpose()?;
    Ok(string_list([]))
}
