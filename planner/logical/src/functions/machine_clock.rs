//! `clock_timestamp()`. It reads nothing of a session, so a cached write may keep its compiled call.

use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use arrow::array::TimestampMicrosecondArray;
use arrow::datatypes::DataType;
use datafusion::common::Result;
use datafusion::logical_expr::{ColumnarValue, ScalarFunctionArgs, ScalarUDFImpl, Signature, Volatility};
use meridian_proto::SqlType;

#[derive(Debug, PartialEq, Eq, Hash)]
pub(crate) struct MachineClock {
    /// Whether each row gets a microsecond of its own. PostgreSQL takes longer to store a row, so schemas use the
    /// clock as a key.
    is_distinct: bool,
    signature: Signature,
}

impl MachineClock {
    pub(crate) fn find(name: &str) -> Option<Self> {
        let is_distinct = match name {
            "clock_timestamp" => false,
            "distinct_clock_timestamp" => true,
            _ => return None,
        };
        Some(Self { is_distinct, signature: Signature::nullary(Volatility::Volatile) })
    }
}

impl ScalarUDFImpl for MachineClock {
    fn name(&self) -> &str {
        if self.is_distinct { "distinct_clock_timestamp" } else { "clock_timestamp" }
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _types: &[DataType]) -> Result<DataType> {
        Ok(SqlType::Timestamptz.arrow())
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let rows = args.number_rows;
        if !self.is_distinct {
            return Ok(times((0..rows).map(|_| clock_us())));
        }
        let start_us = clock_us();
        // No row's time may lie in the future, nor be that of the next call.
        if rows > 1 {
            std::thread::sleep(Duration::from_micros(rows as u64));
        }
        while clock_us() == start_us {
            std::hint::spin_loop();
        }
        Ok(times((start_us..).take(rows)))
    }
}

/// The machine's clock, in microseconds since 1970.
pub fn clock_us() -> i64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_micros()).unwrap_or(i64::MAX - 1)
}

fn times(values_us: impl Iterator<Item = i64>) -> ColumnarValue {
    ColumnarValue::Array(Arc::new(TimestampMicrosecondArray::from_iter_values(values_us).with_timezone("UTC")))
}
