//! The positions of sequences: `pg_sequences`, and a sequence as a table of one row, which pg_dump reads. Values that
//! gateways have reserved count as given out.

use std::sync::Arc;
use std::time::Duration;

use arrow::array::RecordBatch;
use datafusion::catalog::TableProvider;
use datafusion::scalar::ScalarValue;
use futures::FutureExt;
use futures::future::join_all;
use meridian_cluster::MetaClient;
use meridian_planner_base::error::SqlError;
use meridian_planner_syntax::name::QualifiedName;
use meridian_planner_syntax::types::row_schema;
use meridian_proto::SqlType;
use meridian_proto::command::{CommandReply, MetaCommand};
use meridian_proto::object::{ObjectKind, SchemaObject, Sequence};
use meridian_proto::role::Privileges;
use meridian_proto::sqlstate::INTERNAL_ERROR;
use tokio::time::Instant;

use super::definitions::SystemRelation;
use super::sequences::sequences_row;
use super::values::{NamedRow, batch};
use crate::statement_catalog::StatementCatalog;
use crate::virtual_table::{VirtualRow, VirtualTable};

pub(super) const VIEW: &str = "pg_sequences";
/// Sequences whose positions are asked for at a time.
const CONCURRENT_READS_MAX: usize = 64;
/// Longest wait for the meta group, which alone knows the position of a sequence.
const META_TIMEOUT: Duration = Duration::from_secs(15);

pub(crate) fn sequence_table(catalog: &StatementCatalog, name: &QualifiedName) -> Option<Arc<dyn TableProvider>> {
    let object = catalog.object(name)?;
    let ObjectKind::Sequence(sequence) = object.kind.clone() else { return None };
    let (meta, oid) = (catalog.activity.peers.as_ref()?.cluster.meta.clone(), object.oid);
    let schema = row_schema(&[("last_value", SqlType::Int8), ("log_cnt", SqlType::Int8), ("is_called", SqlType::Bool)]);
    Some(VirtualTable::provider(schema, move |_| read(meta.clone(), oid, sequence.clone()).boxed()))
}

pub(super) async fn read_all(
    definition: &SystemRelation,
    catalog: StatementCatalog,
) -> datafusion::common::Result<RecordBatch> {
    let (objects, mut rows) = (catalog.objects(), Vec::new());
    for some in objects.chunks(CONCURRENT_READS_MAX) {
        let listed: Vec<_> = some.iter().map(|object| listed(&catalog, object)).collect();
        rows.extend(join_all(listed).await.into_iter().flatten());
    }
    batch(definition, &rows)
}

/// The row in `pg_sequences`; `None` for another kind of object.
async fn listed(catalog: &StatementCatalog, object: &SchemaObject) -> Option<NamedRow> {
    let ObjectKind::Sequence(sequence) = &object.kind else { return None };
    let mut row = sequences_row(catalog, object, sequence);
    let may_read = catalog.check_sequence(object, Privileges::USAGE.with(Privileges::SELECT)).is_ok();
    if let Some(peers) = catalog.activity.peers.as_ref().filter(|_| may_read && !catalog.is_new_object(object.oid)) {
        // A sequence that was dropped meanwhile has no position.
        let known = position(&peers.cluster.meta, object.oid, sequence).await.ok();
        row.push(("last_value", known.and_then(|(last, is_called)| is_called.then_some(last)).into()));
    }
    Some(row)
}

async fn read(meta: MetaClient, oid: u32, sequence: Sequence) -> Result<Vec<VirtualRow>, SqlError> {
    let (last, is_called) = position(&meta, oid, &sequence).await?;
    Ok(vec![vec![ScalarValue::from(last), ScalarValue::from(0_i64), ScalarValue::from(is_called)]])
}

/// The last value, and whether it was given out.
async fn position(meta: &MetaClient, oid: u32, sequence: &Sequence) -> Result<(i64, bool), SqlError> {
    let (reply, _) =
        meta.propose(MetaCommand::AdvanceSequence { oid, count: 0 }, Instant::now() + META_TIMEOUT).await?;
    let CommandReply::Sequence(next) = reply else {
        return Err(SqlError::new(INTERNAL_ERROR, "the catalog returned no sequence position"));
    };
    let Sequence { start, increment, min, max, .. } = *sequence;
    Ok(match next.first.checked_sub(increment) {
        _ if next.count == 0 => (if increment > 0 { max } else { min }, true),
        Some(last) if next.first != start && (min..=max).contains(&last) => (last, true),
        _ => (next.first, false),
    })
}
