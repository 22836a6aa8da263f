//! Uses the functions in a plain DataFusion session: requests per second of a counter that is reset once.

use std::sync::Arc;

use arrow::array::{ArrayRef, Float64Array, RecordBatch, TimestampMicrosecondArray};
use datafusion::error::Result;
use datafusion::execution::FunctionRegistry;
use datafusion::prelude::{SessionContext, col, lit};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let mut session = SessionContext::new();
    for function in meridian_hyperfunctions::scalar_functions() {
        FunctionRegistry::register_udf(&mut session, function)?;
    }
    for function in meridian_hyperfunctions::aggregate_functions() {
        FunctionRegistry::register_udaf(&mut session, function)?;
    }

    let times: ArrayRef = Arc::new(TimestampMicrosecondArray::from(vec![0, 60_000_000, 120_000_000]));
    let requests: ArrayRef = Arc::new(Float64Array::from(vec![100.0, 220.0, 120.0]));
    let samples = session.read_batch(RecordBatch::try_from_iter([("time", times), ("requests", requests)])?)?;

    // With DataFusion's feature `sql`, a query can call the functions by the same names.
    let hour = session.udf("time_bucket")?.call(vec![lit("1 hour"), col("time")]).alias("hour");
    let counter = session.udaf("counter_agg")?.call(vec![col("time"), col("requests")]).alias("counter");
    let rate = session.udf("rate")?.call(vec![col("counter")]).alias("per_second");
    samples.aggregate(vec![hour], vec![counter])?.select([col("hour"), rate])?.show().await
}
