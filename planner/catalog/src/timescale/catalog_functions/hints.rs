//! Functions that steer how TimescaleDB stores chunks. Chunk skipping is an index, and the others are rejected.

use datafusion::scalar::ScalarValue;
use meridian_hyperfunctions::quote_identifier;
use meridian_planner_base::error::SqlError;
use meridian_proto::catalog::Table;
use meridian_proto::command::{CommandReply, MetaCommand};
use meridian_proto::constraint::{Constraint, ConstraintKind};
use meridian_proto::schema::Column;
use meridian_proto::sqlstate::{INTERNAL_ERROR, INVALID_PARAMETER_VALUE, UNDEFINED_COLUMN};

use super::{Answer, CatalogCall, record};

/// The method of the index that stands for chunk skipping. In PostgreSQL it keeps ranges of values, too.
const METHOD: &str = "brin";
/// Most bytes of a table's and a column's name in the name of such an index, which has at most 63.
const NAME_BYTES_MAX: usize = 47;

/// `enable_chunk_skipping(hypertable, column_name, if_not_exists)`
pub(super) async fn enable_skipping(mut call: CatalogCall) -> Answer {
    let (mut table, column) = skipped_column(&mut call)?;
    if table.constraints.iter().any(|index| index.column_indexed_by(METHOD) == Some(column.id)) {
        call.environment.send_notice(
            "NOTICE",
            format!("already enabled for column \"{}\", skipping", column.name),
            None,
        );
    } else {
        let CommandReply::Oid(oid) = call.catalog.change_now(MetaCommand::AllocateOids { count: 1 }).await? else {
            return Err(SqlError::new(INTERNAL_ERROR, "the catalog returned no OID"));
        };
        let name = format!("{}_{}", table.name, column.name);
        // The OID makes the name unique without a lock on the schema.
        let name = format!("{}_skip_{oid}", &name[..name.floor_char_boundary(NAME_BYTES_MAX)]);
        let kind = ConstraintKind::Index(format!("{METHOD} ({})", quote_identifier(&column.name)));
        table.constraints.push(Constraint { oid, name, columns: vec![column.id], kind });
        call.catalog.change(MetaCommand::AlterTable { from: table.schema.version, table: Box::new(table) }).await?;
    }
    record(&[i32::from(column.id.0).into(), true.into()])
}

/// `disable_chunk_skipping(hypertable, column_name, if_not_exists)`
pub(super) async fn disable_skipping(mut call: CatalogCall) -> Answer {
    let (mut table, column) = skipped_column(&mut call)?;
    let id = table.hypertable().and_then(|hypertable| i32::try_from(hypertable.id).ok());
    if table.constraints.extract_if(.., |index| index.column_indexed_by(METHOD) == Some(column.id)).count() == 0 {
        call.environment.send_notice("NOTICE", format!("not enabled for column \"{}\", skipping", column.name), None);
    } else {
        call.catalog.change(MetaCommand::AlterTable { from: table.schema.version, table: Box::new(table) }).await?;
    }
    record(&[ScalarValue::Int32(id), column.name.into(), false.into()])
}

/// The hypertable, as earlier calls of the statement have left it, and the column.
fn skipped_column(call: &mut CatalogCall) -> Result<(Table, Column), SqlError> {
    call.environment.check_may_write(call.name)?;
    let (Some(relation), Some(name)) = (call.text()?, call.text()?) else {
        return Err(SqlError::new(INVALID_PARAMETER_VALUE, "hypertable and column_name cannot be NULL"));
    };
    let (table, _) = call.hypertable(&relation)?;
    let column = table.schema.columns.iter().find(|column| column.name == name).cloned();
    let column = column.ok_or_else(|| SqlError::new(UNDEFINED_COLUMN, format!("column \"{name}\" does not exist")))?;
    let altered =
        call.catalog.deferred.iter().flat_map(|deferred| deferred.commands()).filter_map(|command| match command {
            MetaCommand::AlterTable { table: altered, .. } if altered.id == table.id => Some(*altered),
            _ => None,
        });
    Ok((altered.last().unwrap_or_else(|| Table::clone(&table)), column))
}

/// `merge_chunks`, `merge_chunks_concurrently` and `split_chunk`
pub(super) async fn reject_new_ranges(call: CatalogCall) -> Answer {
    Err(SqlError::unsupported(format!("{} is not supported", call.name))
        .with_detail("A chunk keeps its range of time, since it has its own log and its own replicas.")
        .with_hint("Use set_chunk_time_interval for later chunks, or copy the rows into a new hypertable."))
}

/// `attach_chunk` and `detach_chunk`
pub(super) async fn reject_chunk_as_table(call: CatalogCall) -> Answer {
    Err(SqlError::unsupported(format!("{} is not supported", call.name))
        .with_detail("A chunk is not a table of its own, but a part of its hypertable on data nodes.")
        .with_hint("Copy the rows with INSERT ... SELECT, and remove them with drop_chunks."))
}
