//! A sequence as a table of one row, which pg_dump reads. Values that gateways have reserved count as given out.

use std::sync::Arc;
use std::time::Duration;

use datafusion::catalog::TableProvider;
use datafusion::scalar::ScalarValue;
use futures::FutureExt;
use meridian_client::cluster::MetaClient;
use meridian_planner_base::error::SqlError;
use meridian_planner_syntax::name::Name;
use meridian_planner_syntax::types::row_schema;
use meridian_proto::SqlType;
use meridian_proto::command::{Command, Reply};
use meridian_proto::object::{ObjectKind, Sequence};
use meridian_proto::sqlstate::INTERNAL_ERROR;
use tokio::time::Instant;

use crate::statement_catalog::StatementCatalog;
use crate::virtual_table::{Row, VirtualTable};

/// Longest wait for the meta group, which alone knows the position of a sequence.
const META_TIMEOUT: Duration = Duration::from_secs(15);

pub(crate) fn sequence_table(catalog: &StatementCatalog, name: &Name) -> Option<Arc<dyn TableProvider>> {
    let object = catalog.object(name)?;
    let ObjectKind::Sequence(sequence) = object.kind.clone() else { return None };
    let (meta, oid) = (catalog.activity.peers.as_ref()?.cluster.meta.clone(), object.oid);
    let schema = row_schema(&[("last_value", SqlType::Int8), ("log_cnt", SqlType::Int8), ("is_called", SqlType::Bool)]);
    Some(VirtualTable::provider(schema, move |_| read(meta.clone(), oid, sequence.clone()).boxed()))
}

async fn read(meta: MetaClient, oid: u32, sequence: Sequence) -> Result<Vec<Row>, SqlError> {
    let (reply, _) = meta.propose(Command::AdvanceSequence { oid, count: 0 }, Instant::now() + META_TIMEOUT).await?;
    let Reply::Sequence(next) = reply else {
        return Err(SqlError::new(INTERNAL_ERROR, "the catalog gave no position"));
    };
    let Sequence { start, increment, min, max, .. } = sequence;
    let (last, is_called) = match next.first.checked_sub(increment) {
        _ if next.count == 0 => (if increment > 0 { max } else { min }, true),
        Some(last) if next.first != start && (min..=max).contains(&last) => (last, true),
        _ => (next.first, false),
    };
    Ok(vec![vec![ScalarValue::from(last), ScalarValue::from(0_i64), ScalarValue::from(is_called)]])
}
