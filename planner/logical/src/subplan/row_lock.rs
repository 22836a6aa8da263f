//! FOR UPDATE within a plan, as a condition that locks its row.

use std::hash::{Hash, Hasher};
use std::sync::Arc;

use arrow::array::{BooleanArray, RecordBatch};
use arrow::datatypes::DataType;
use datafusion::common::Result;
use datafusion::logical_expr::{ColumnarValue, ScalarFunctionArgs, ScalarUDFImpl, Signature, Volatility};
use meridian_planner_base::errors::external;
use meridian_planner_binder::tree::{InlineLock, RowWait};

use super::SubplanRunner;

/// The arguments are all columns of the lock's tables.
#[derive(Debug)]
pub(crate) struct RowLockCall {
    lock: Arc<InlineLock>,
    runner: Arc<dyn SubplanRunner>,
    signature: Signature,
}

impl RowLockCall {
    pub(crate) fn new(lock: Arc<InlineLock>, runner: Arc<dyn SubplanRunner>) -> Self {
        Self { lock, runner, signature: Signature::variadic_any(Volatility::Volatile) }
    }
}

impl PartialEq for RowLockCall {
    fn eq(&self, other: &Self) -> bool {
        self.lock.part == other.lock.part
    }
}

impl Eq for RowLockCall {}

impl Hash for RowLockCall {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.lock.part.hash(state);
    }
}

impl ScalarUDFImpl for RowLockCall {
    fn name(&self) -> &'static str {
        "lock_row"
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _types: &[DataType]) -> Result<DataType> {
        Ok(DataType::Boolean)
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let columns = args.args.iter().map(|column| column.to_array(args.number_rows)).collect::<Result<Vec<_>>>()?;
        let rows = RecordBatch::try_from_iter(columns.into_iter().map(|column| ("column", column)))?;
        if self.lock.wait != RowWait::Skip && rows.num_rows() > 1 {
            return Ok(ColumnarValue::Scalar(self.runner.lock_row(&self.lock, rows).map_err(external)?.into()));
        }
        let lock = |row| self.runner.lock_row(&self.lock, rows.slice(row, 1)).map_err(external);
        let are_locked = (0..rows.num_rows()).map(lock).collect::<Result<Vec<bool>>>()?;
        Ok(ColumnarValue::Array(Arc::new(BooleanArray::from(are_locked))))
    }
}
