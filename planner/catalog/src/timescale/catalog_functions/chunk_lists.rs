//! The functions about chunks, with arguments that are computed for each row. Each call returns its rows as an array,
//! which the query unnests.

use std::sync::Arc;

use datafusion::scalar::ScalarValue;
use meridian_client::cluster::split::date_time;
use meridian_planner_base::error::SqlError;
use meridian_planner_logical::functions::convert::constant;
use meridian_planner_logical::set_function::{SetCall, SetFunction};
use meridian_planner_syntax::calls::no_such_function;
use meridian_proto::sqlstate::INVALID_PARAMETER_VALUE;
use meridian_proto::{SqlType, TimeUs};

use super::ages::Age;
use super::{Answer, Call};
use crate::continuous::time_column;
use crate::virtual_table::texts;

/// `show_chunks` and `drop_chunks`
pub(super) async fn list(function: SetFunction, mut call: Call) -> Answer {
    let mut set = SetCall::new(function, Arc::clone(&call.environment));
    set.relation = call.text()?;
    if let Some(relation) = &set.relation {
        let table = call.catalog.hypertable(relation)?;
        let time = &time_column(&table)?.sql_type;
        let of_rows = (call.bound(time)?, call.bound(time)?);
        set.is_verbose = function == SetFunction::DropChunks && call.flag()? == Some(true);
        set.set_bounds(of_rows, (call.bound(&SqlType::Timestamptz)?, call.bound(&SqlType::Timestamptz)?))?;
    }
    Ok(texts(call.catalog.rows_of_call(set).await?.iter().flatten().map(ToString::to_string)))
}

/// The functions about sizes. A row is a JSON array of texts.
pub(super) async fn sizes(mut call: Call) -> Answer {
    let function = SetFunction::find(call.name).ok_or_else(|| no_such_function(call.name, "regclass"))?;
    let set = SetCall { relation: call.text()?, ..SetCall::new(function, Arc::clone(&call.environment)) };
    let field = |value: &ScalarValue| (!value.is_null()).then(|| value.to_string());
    let rows = call.catalog.rows_of_call(set).await?;
    Ok(texts(rows.iter().map(|row| row.iter().map(field).collect::<serde_json::Value>().to_string())))
}

impl Call {
    /// The next argument in units of a time column. An interval is subtracted from the current time.
    fn bound(&mut self, time: &SqlType) -> Result<Option<TimeUs>, SqlError> {
        let value = match self.any() {
            value if value.is_null() => return Ok(None),
            ScalarValue::Utf8(Some(text)) => constant(&text, time, &self.environment.format)?,
            value => value,
        };
        let of_local = |local: TimeUs| match time {
            SqlType::Timestamptz if local.is_finite() => TimeUs(self.environment.format.time_zone.to_utc_us(local.0)),
            _ => local,
        };
        Ok(match (&value, time.arrow().is_integer()) {
            (ScalarValue::Int16(number), true) => number.map(i64::from).map(TimeUs),
            (ScalarValue::Int32(number), true) => number.map(i64::from).map(TimeUs),
            (ScalarValue::Int64(number), true) => number.map(TimeUs),
            (ScalarValue::IntervalMonthDayNano(Some(age)), false) => {
                Some(Age::Interval(*age, time.clone()).time(&self.catalog, &self.environment)?)
            }
            (ScalarValue::Date32(days), false) => days.map(date_time).map(of_local),
            (ScalarValue::TimestampMicrosecond(us, None), false) if *time != SqlType::Date => {
                us.map(TimeUs).map(of_local)
            }
            (ScalarValue::TimestampMicrosecond(us, _), _) if *time == SqlType::Timestamptz => us.map(TimeUs),
            _ => {
                let given = SqlType::of_arrow(&value.data_type()).unwrap_or(SqlType::Text);
                return Err(SqlError::new(INVALID_PARAMETER_VALUE, format!("invalid time argument type \"{given}\""))
                    .with_hint(format!("Try casting the argument to \"{time}\".")));
            }
        })
    }
}
