//! Arguments of a call, read in order. An argument without a type is read as the type of its parameter.

use std::sync::Arc;

use arrow::datatypes::IntervalMonthDayNano;
use datafusion::scalar::ScalarValue;
use meridian_pgtypes::TimeZone;
use meridian_planner_base::error::SqlError;
use meridian_planner_logical::functions::convert::constant;
use meridian_planner_syntax::calls::no_such_function;
use meridian_proto::catalog::{Hypertable, Table};
use meridian_proto::sqlstate::{HYPERTABLE_NOT_EXIST, INVALID_PARAMETER_VALUE};
use meridian_proto::{SqlType, TimeUs};

use super::CatalogCall;

impl CatalogCall {
    pub(super) fn any(&mut self) -> ScalarValue {
        self.values.next().unwrap_or(ScalarValue::Null)
    }

    /// The next argument; `None` for NULL.
    fn value(&mut self, wanted: &SqlType) -> Result<Option<ScalarValue>, SqlError> {
        let value = self.any();
        if value.is_null() {
            return Ok(None);
        }
        let format = &self.environment.format;
        let misfit = || {
            let given = SqlType::of_arrow(&value.data_type()).map_or("unknown".to_owned(), |given| given.to_string());
            no_such_function(self.name, &given)
        };
        Ok(Some(match &value {
            ScalarValue::Utf8(Some(text)) | ScalarValue::Utf8View(Some(text)) => constant(text, wanted, format)?,
            ScalarValue::TimestampMicrosecond(Some(local), None) if *wanted == SqlType::Timestamptz => {
                ScalarValue::TimestampMicrosecond(Some(format.time_zone.to_utc_us(*local)), Some(Arc::from("UTC")))
            }
            value => value.cast_to(&wanted.arrow()).map_err(|_| misfit())?,
        }))
    }

    pub(super) fn text(&mut self) -> Result<Option<String>, SqlError> {
        Ok(match self.value(&SqlType::Text)? {
            Some(ScalarValue::Utf8(text)) => text,
            _ => None,
        })
    }

    /// A jsonb, as PostgreSQL writes it.
    pub(super) fn json(&mut self) -> Result<Option<String>, SqlError> {
        Ok(match self.value(&SqlType::Jsonb)? {
            Some(ScalarValue::Utf8(text)) => text,
            _ => None,
        })
    }

    pub(super) fn flag(&mut self) -> Result<Option<bool>, SqlError> {
        Ok(match self.value(&SqlType::Bool)? {
            Some(ScalarValue::Boolean(flag)) => flag,
            _ => None,
        })
    }

    pub(super) fn integer(&mut self) -> Result<Option<i32>, SqlError> {
        Ok(match self.value(&SqlType::Int4)? {
            Some(ScalarValue::Int32(number)) => number,
            _ => None,
        })
    }

    pub(super) fn big_integer(&mut self) -> Result<Option<i64>, SqlError> {
        Ok(match self.value(&SqlType::Int8)? {
            Some(ScalarValue::Int64(number)) => number,
            _ => None,
        })
    }

    pub(super) fn interval(&mut self) -> Result<Option<IntervalMonthDayNano>, SqlError> {
        Ok(match self.value(&SqlType::Interval)? {
            Some(ScalarValue::IntervalMonthDayNano(interval)) => interval,
            _ => None,
        })
    }

    /// A time; one at infinity counts as the current time, as in TimescaleDB.
    pub(super) fn time(&mut self) -> Result<Option<TimeUs>, SqlError> {
        let now = TimeUs(self.environment.latest_start_us());
        Ok(self.any_time()?.map(|time| if time.is_finite() { time } else { now }))
    }

    /// A time, which may be infinite.
    pub(super) fn any_time(&mut self) -> Result<Option<TimeUs>, SqlError> {
        Ok(match self.value(&SqlType::Timestamptz)? {
            Some(ScalarValue::TimestampMicrosecond(us, _)) => us.map(TimeUs),
            _ => None,
        })
    }

    pub(super) fn time_zone(&mut self) -> Result<Option<String>, SqlError> {
        let Some(name) = self.text()? else { return Ok(None) };
        if TimeZone::parse(&name).is_none() {
            return Err(SqlError::new(INVALID_PARAMETER_VALUE, format!("time zone \"{name}\" not recognized")));
        }
        Ok(Some(name))
    }

    /// The hypertable of that name, which must belong to the statement's role.
    pub(super) fn hypertable(&self, relation: &str) -> Result<(Arc<Table>, Hypertable), SqlError> {
        let table = self.catalog.hypertable(relation)?;
        self.catalog.check_table_owner(&table)?;
        let hypertable = table.hypertable().cloned();
        let missing = || SqlError::new(HYPERTABLE_NOT_EXIST, format!("table \"{}\" is not a hypertable", table.name));
        Ok((Arc::clone(&table), hypertable.ok_or_else(missing)?))
    }
}
