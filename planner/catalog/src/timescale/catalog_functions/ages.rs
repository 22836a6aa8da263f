//! Ages in the configuration of a policy: distances back from the current time of a hypertable.

use std::sync::Arc;

use arrow::datatypes::IntervalMonthDayNano;
use datafusion::scalar::ScalarValue;
use meridian_pgtypes::{FormatSettings, parse_interval, to_text};
use meridian_planner_base::environment::StatementEnvironment;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::schedule::{length_us, plus};
use meridian_proto::catalog::Table;
use meridian_proto::sqlstate::{DATETIME_FIELD_OVERFLOW, INVALID_PARAMETER_VALUE};
use meridian_proto::time::US_PER_DAY;
use meridian_proto::{RoleId, SqlType, TimeUs};
use serde_json::Value;

use crate::continuous::time_column;
use crate::statement_catalog::StatementCatalog;

#[derive(Clone, Debug)]
pub(super) enum PolicyAge {
    /// An interval, and the type of the time that it is taken from.
    Interval(IntervalMonthDayNano, SqlType),
    /// A number, the function that returns the current time, and the owner of that function's hypertable.
    Integer(i64, String, RoleId),
}

/// An argument as the configuration stores it. `is_integer`: a text without a type means a number.
pub(super) fn configured(argument: &ScalarValue, is_integer: bool) -> Result<Value, SqlError> {
    let text = argument.to_string();
    Ok(match argument {
        _ if argument.is_null() => Value::Null,
        ScalarValue::IntervalMonthDayNano(_) => {
            to_text(&SqlType::Interval, &argument.to_array()?, 0, &FormatSettings::default()).into()
        }
        ScalarValue::Utf8(_) if !is_integer => {
            configured(&ScalarValue::IntervalMonthDayNano(Some(interval(&text)?)), false)?
        }
        _ => text.parse::<i64>().map_or(Value::Bool(false), Value::from),
    })
}

fn interval(text: &str) -> Result<IntervalMonthDayNano, SqlError> {
    parse_interval(text).map_err(|error| SqlError::new(error.sqlstate, error.message))
}

impl PolicyAge {
    /// Reads an age of a table's rows.
    pub(super) fn read(
        key: &str,
        value: &Value,
        table: &Arc<Table>,
        catalog: &StatementCatalog,
    ) -> Result<Self, SqlError> {
        let time = &time_column(table)?.sql_type;
        if !time.arrow().is_integer() {
            return Self::of_time(key, value, time.clone());
        }
        let age = value.as_i64().ok_or_else(|| wrong_type_error(key, "an integer"))?;
        let raw = catalog.raw_table(table);
        let function = catalog.integer_now_of(&raw);
        let missing = || {
            SqlError::new(INVALID_PARAMETER_VALUE, "integer_now function not set")
                .with_hint("Call set_integer_now_func first.")
        };
        Ok(Self::Integer(age, function.ok_or_else(missing)?, catalog.view.access(raw.id.0).owner))
    }

    pub(super) fn of_time(key: &str, value: &Value, time: SqlType) -> Result<Self, SqlError> {
        Ok(Self::Interval(interval(value.as_str().ok_or_else(|| wrong_type_error(key, "an interval"))?)?, time))
    }

    /// Length in units of the time column, with months of 30 days.
    pub(super) fn length(&self) -> i64 {
        match self {
            Self::Interval(interval, _) => length_us(*interval),
            Self::Integer(age, ..) => *age,
        }
    }

    /// The time that has this age now.
    pub(super) fn time(
        &self,
        catalog: &StatementCatalog,
        environment: &Arc<StatementEnvironment>,
    ) -> Result<TimeUs, SqlError> {
        let (age, time_type) = match self {
            Self::Integer(age, function, owner) => {
                return Ok(TimeUs(catalog.integer_now(function, *owner, environment)?.saturating_sub(*age)));
            }
            Self::Interval(age, time_type) => (age, time_type),
        };
        let zone = &environment.format.time_zone;
        let time = age.checked_neg().and_then(|back| plus(TimeUs(environment.transaction_us), back, zone));
        let time = time.ok_or_else(|| SqlError::new(DATETIME_FIELD_OVERFLOW, "timestamp out of range"))?;
        Ok(match time_type {
            SqlType::Timestamp => TimeUs(zone.to_local_us(time.0)),
            SqlType::Date => TimeUs(zone.to_local_us(time.0).div_euclid(US_PER_DAY) * US_PER_DAY),
            _ => time,
        })
    }
}

fn wrong_type_error(key: &str, wanted: &str) -> SqlError {
    SqlError::new(INVALID_PARAMETER_VALUE, format!("invalid value for parameter {key}"))
        .with_hint(format!("The value must be {wanted}."))
}
