//! Statement statistics in the front ends: the values of an execution as SQL, and the end of each interval.

use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use datafusion::scalar::ScalarValue;
use meridian_pgtypes::ValueEncoder;
use meridian_planner_base::statement_text::{EXAMPLE_BYTES_MAX, RecordedText, id_of};
use meridian_planner_base::usage::{INTERVAL_US, StatementExecution, UsageRecorder};
use meridian_planner_logical::functions::session::clock_us;
use meridian_planner_session::Session;
use meridian_planner_session::context::GatewayContext;
use meridian_proto::SqlType;

/// The recorder of a session. Its statements count for the role that has logged in.
pub fn recorder(context: &GatewayContext, session: &Session) -> UsageRecorder {
    let role = context.cluster.catalog.current().role_by_name(session.user());
    let usage = Arc::clone(&context.activity.usage);
    UsageRecorder::new(usage, role.map_or_default(|role| role.id), session.database_id())
}

/// Counts a statement without parameters.
pub fn finish_text(recorder: &mut UsageRecorder, session: &Session, sql: &str) {
    let is_in_transaction = session.is_in_transaction();
    recorder.finish(&StatementExecution { id: id_of(sql), sql, calls: 1, literals: &Vec::new, is_in_transaction });
}

/// Counts executions of a prepared statement. Without its `values` the statement keeps its example.
pub fn finish_prepared(
    recorder: &mut UsageRecorder,
    session: &Session,
    text: &RecordedText,
    (types, values): (&[SqlType], &[ScalarValue]),
    calls: u64,
) {
    let literals = &|| {
        types.iter().zip(values).map_while(|(parameter_type, value)| literal(parameter_type, value, session)).collect()
    };
    let is_in_transaction = session.is_in_transaction();
    recorder.finish(&StatementExecution { id: text.id, sql: &text.start, calls, literals, is_in_transaction });
}

/// A copy of the values for the example; none if they are too long for one.
pub fn example_values(values: &[ScalarValue]) -> Vec<ScalarValue> {
    if values.iter().map(ScalarValue::size).sum::<usize>() < EXAMPLE_BYTES_MAX { values.to_vec() } else { Vec::new() }
}

fn literal(sql_type: &SqlType, value: &ScalarValue, session: &Session) -> Option<String> {
    let mut quoted = "NULL".to_owned();
    if !value.is_null() {
        let (array, mut text) = (value.to_array().ok()?, BytesMut::new());
        ValueEncoder::new(sql_type, &array, &session.format()).text(0, &mut text);
        quoted = format!("'{}'", String::from_utf8_lossy(&text).replace('\'', "''"));
    }
    // A text may stand for a value of an enum, so its place must decide its type.
    Some(if *sql_type == SqlType::Text { quoted } else { format!("{quoted}::{sql_type}") })
}

/// Ends an interval of the history whenever the clock passes a multiple of its length, as all access nodes do.
pub async fn keep_history(context: Arc<GatewayContext>) {
    let mut end_us = 0;
    loop {
        let now_us = clock_us();
        let next_us = now_us - now_us.rem_euclid(INTERVAL_US) + INTERVAL_US;
        tokio::time::sleep(Duration::from_micros((next_us - now_us).unsigned_abs())).await;
        // The timer may wake a moment before the clock has reached the end.
        if std::mem::replace(&mut end_us, next_us) != next_us {
            context.activity.usage.end_interval(end_us, &context.cluster.catalog.current());
        }
    }
}
