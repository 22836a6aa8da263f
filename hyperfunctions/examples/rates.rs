//! Uses the functions in a plain DataFusion session: requests per second of a counter that is reset once.

use datafusion::error::Result;
use datafusion::execution::FunctionRegistry;
use datafusion::prelude::SessionContext;

const QUERY: &str = "
    SELECT time_bucket(INTERVAL '1 hour', time) AS hour, rate(counter_agg(time, requests)) AS per_second
    FROM (VALUES (TIMESTAMP '2024-01-01 10:00:00', 100), (TIMESTAMP '2024-01-01 10:01:00', 220),
                 (TIMESTAMP '2024-01-01 10:02:00', 120)) AS samples (time, requests)
    GROUP BY hour";

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let mut session = SessionContext::new();
    for function in meridian_hyperfunctions::scalar_functions() {
        FunctionRegistry::register_udf(&mut session, function)?;
    }
    for function in meridian_hyperfunctions::aggregate_functions() {
        FunctionRegistry::register_udaf(&mut session, function)?;
    }
    session.sql(QUERY).await?.show().await
}
