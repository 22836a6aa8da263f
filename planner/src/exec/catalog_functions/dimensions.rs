//! Functions about the chunks that a hypertable will get: their width, and the tablespaces that do not exist here.

use datafusion::scalar::ScalarValue;
use meridian_proto::SqlType;
use meridian_proto::command::{ChangeDimensions, Command, DimensionChange};
use meridian_proto::time::US_PER_DAY;

use super::{Answer, Call, nothing};
use crate::error::SqlError;
use crate::schedule::length_us;

/// `set_chunk_time_interval(hypertable, interval, dimension_name)`
pub(super) async fn set_chunk_interval(mut call: Call) -> Answer {
    call.environment.check_may_write(call.name)?;
    let Some(relation) = call.text()? else {
        return Err(SqlError::new("22023", "hypertable cannot be NULL"));
    };
    let (table, hypertable) = call.hypertable(&relation)?;
    let interval = call.any();
    let dimension = call.text()?;
    let time = table.schema.column(hypertable.time_column);
    let Some(time) = time.filter(|time| dimension.is_none_or(|name| name == time.name)) else {
        let message = format!("hypertable \"{}\" does not have a matching dimension", table.name);
        return Err(SqlError::new("TS002", message));
    };
    let change = DimensionChange::ChunkInterval(interval_us(&interval, &time.sql_type)?);
    let (namespace, name) = (table.namespace.clone(), table.name.clone());
    let change = ChangeDimensions { namespace, table: name, change, sealed: vec![] };
    call.catalog.change(Command::ChangeDimensions(change)).await?;
    Ok(nothing())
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
            return Err(SqlError::new("22023", "invalid interval: an explicit interval must be specified"));
        }
        _ => {
            let hint = if is_integer { "Use an interval of type integer." } else { "Use an interval or an integer." };
            return Err(SqlError::new("22023", format!("invalid interval type for {time} dimension")).with_hint(hint));
        }
    };
    let max = match time {
        SqlType::Int2 => i16::MAX.into(),
        SqlType::Int4 => i32::MAX.into(),
        _ => i64::MAX,
    };
    if !(1..=max).contains(&width) {
        return Err(SqlError::new("22023", format!("invalid interval: must be between 1 and {max}")));
    }
    if *time == SqlType::Date && width % US_PER_DAY != 0 {
        return Err(SqlError::new("22023", "invalid interval: must be a multiple of one day"));
    }
    Ok(width)
}

/// `set_integer_now_func(hypertable, function, replace_if_exists)`. The function would have to be a user's own.
pub(super) async fn set_integer_now(mut call: Call) -> Answer {
    let relation = call.text()?.unwrap_or_default();
    let (table, hypertable) = call.hypertable(&relation)?;
    let time = table.schema.column(hypertable.time_column).map(|column| &column.sql_type);
    if !matches!(time, Some(SqlType::Int2 | SqlType::Int4 | SqlType::Int8)) {
        return Err(SqlError::new("22023", "custom time function not supported")
            .with_hint("A custom time function can only be set for hypertables that have integer time dimensions."));
    }
    Err(SqlError::unsupported("set_integer_now_func is not supported, since functions cannot be created")
        .with_hint("Call drop_chunks and compress_chunk with a number."))
}

/// `attach_tablespace(tablespace, hypertable, if_not_attached)`
pub(super) async fn attach_tablespace(mut call: Call) -> Answer {
    let (_, relation) = (call.text()?, call.text()?.unwrap_or_default());
    call.hypertable(&relation)?;
    Err(SqlError::unsupported("cannot attach tablespace to distributed hypertable"))
}

/// `detach_tablespace(tablespace, hypertable, if_attached)`
pub(super) async fn detach_tablespace(mut call: Call) -> Answer {
    let (tablespace, relation, if_attached) = (call.text()?, call.text()?, call.flag()?);
    let Some(tablespace) = tablespace else { return Err(SqlError::new("22023", "invalid tablespace name")) };
    let Some(relation) = relation else { return Ok(ScalarValue::Int32(Some(0))) };
    let (table, _) = call.hypertable(&relation)?;
    let message = format!("tablespace \"{tablespace}\" is not attached to hypertable \"{}\"", table.name);
    if if_attached != Some(true) {
        return Err(SqlError::new("TS150", message));
    }
    call.environment.tell("NOTICE", format!("{message}, skipping"), None);
    Ok(ScalarValue::Int32(Some(0)))
}

/// `detach_tablespaces(hypertable)`
pub(super) async fn detach_tablespaces(mut call: Call) -> Answer {
    let relation = call.text()?.unwrap_or_default();
    call.hypertable(&relation)?;
    Ok(ScalarValue::Int32(Some(0)))
}
