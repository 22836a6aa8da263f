//! Functions that steer how TimescaleDB stores chunks. Hints are accepted with a notice, and the others are refused.

use datafusion::scalar::ScalarValue;
use meridian_planner_base::error::SqlError;
use meridian_proto::ColumnId;
use meridian_proto::sqlstate::{INVALID_PARAMETER_VALUE, UNDEFINED_COLUMN};

use super::{Answer, Call, record};

/// `enable_chunk_skipping(hypertable, column_name, if_not_exists)`
pub(super) async fn enable_skipping(mut call: Call) -> Answer {
    let (_, column, _) = skipped_column(&mut call)?;
    record(&[i32::from(column.0).into(), true.into()])
}

/// `disable_chunk_skipping(hypertable, column_name, if_not_exists)`
pub(super) async fn disable_skipping(mut call: Call) -> Answer {
    let (hypertable, _, name) = skipped_column(&mut call)?;
    record(&[ScalarValue::Int32(i32::try_from(hypertable).ok()), name.into(), false.into()])
}

/// Returns the hypertable's id, and the column's id and name.
fn skipped_column(call: &mut Call) -> Result<(u32, ColumnId, String), SqlError> {
    call.environment.check_may_write(call.name)?;
    let (Some(relation), Some(name)) = (call.text()?, call.text()?) else {
        return Err(SqlError::new(INVALID_PARAMETER_VALUE, "hypertable and column_name cannot be NULL"));
    };
    let (table, hypertable) = call.hypertable(&relation)?;
    let column = table.schema.columns.iter().find(|column| column.name == name);
    let column = column.ok_or_else(|| SqlError::new(UNDEFINED_COLUMN, format!("column \"{name}\" does not exist")))?;
    let message = format!("{} has no effect: scans always skip rows by the ranges of their columns", call.name);
    call.environment.tell("NOTICE", message, None);
    Ok((hypertable.id, column.id, name))
}

/// `merge_chunks`, `merge_chunks_concurrently` and `split_chunk`
pub(super) async fn refuse_new_ranges(call: Call) -> Answer {
    Err(SqlError::unsupported(format!("{} is not supported", call.name))
        .with_detail("A chunk keeps its range of time, since it has its own log and its own replicas.")
        .with_hint("Use set_chunk_time_interval for later chunks, or copy the rows into a new hypertable."))
}

/// `attach_chunk` and `detach_chunk`
pub(super) async fn refuse_chunk_as_table(call: Call) -> Answer {
    Err(SqlError::unsupported(format!("{} is not supported", call.name))
        .with_detail("A chunk is not a table of its own, but a part of its hypertable on data nodes.")
        .with_hint("Copy the rows with INSERT ... SELECT, and remove them with drop_chunks."))
}
