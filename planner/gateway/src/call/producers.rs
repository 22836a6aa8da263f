//! Applies a batch once, at whichever access nodes it arrives. A batch inserts its sequence and response into the table
//! `_meridian.producers` in the transaction of its rows, so both commit or neither. The lock on that key makes a retry
//! wait for the outcome of an attempt that is still running.
//!
//! Records are never updated, since each replaced version would slow all later look-ups. Superseded records are deleted
//! in bulk. A late retry of such a batch is rejected, because it finds the higher sequence.

use std::sync::Arc;
use std::time::Duration;

use arrow::array::{AsArray, RecordBatch};
use arrow::datatypes::Int64Type;
use datafusion::scalar::ScalarValue;
use meridian_client::v1::{BatchId, IngestResponse};
use meridian_cluster::CatalogView;
use meridian_planner_base::error::SqlError;
use meridian_proto::database::Database;
use meridian_proto::role::{BOOTSTRAP, Role};
use meridian_proto::sqlstate::{
    DUPLICATE_SCHEMA, DUPLICATE_TABLE, INTERNAL_ERROR, INVALID_PARAMETER_VALUE, OBJECT_NOT_IN_PREREQUISITE_STATE,
    SERIALIZATION_FAILURE,
};
use prost::Message;
use tokio_util::sync::CancellationToken;
use tracing::warn;

use super::CallSession;
use crate::pg::{FrontEndState, SessionPermit};

const SCHEMA: &str = "_meridian";
const TABLE: &str = "producers";
const CREATE: [&str; 2] = [
    "CREATE SCHEMA IF NOT EXISTS _meridian",
    "CREATE TABLE IF NOT EXISTS _meridian.producers (role_oid bigint, producer text, sequence bigint, rejected bigint, \
     response bytea NOT NULL, written_at timestamptz NOT NULL DEFAULT now(), \
     PRIMARY KEY (role_oid, producer, sequence, rejected))",
];
const RECORD: &str = "INSERT INTO _meridian.producers (role_oid, producer, sequence, rejected, response) \
    VALUES ($1, $2, $3, $4, $5) ON CONFLICT DO NOTHING RETURNING sequence";
const LATEST: &str = "SELECT sequence, response FROM _meridian.producers \
    WHERE role_oid = $1 AND producer = $2 AND sequence >= $3 ORDER BY sequence DESC, rejected DESC LIMIT 1";
/// Clients retry for a day at most, so a week leaves room for clocks that differ.
const EXPIRE: &str = "DELETE FROM _meridian.producers p \
    USING (SELECT role_oid, producer, max(sequence) AS latest FROM _meridian.producers GROUP BY 1, 2) l \
    WHERE p.role_oid = l.role_oid AND p.producer = l.producer \
    AND (p.sequence < l.latest OR p.written_at < now() - INTERVAL '7 days')";
const EXPIRE_EVERY: Duration = Duration::from_secs(300);
const PRODUCER_BYTES_MAX: usize = 128;

impl CallSession {
    /// Records a batch with its expected response in the open transaction. Returns the stored response instead if the
    /// batch was applied before.
    pub async fn claim(&mut self, id: &BatchId, expected: &IngestResponse) -> Result<Option<IngestResponse>, SqlError> {
        let record = self.record(id, expected)?;
        self.create_producers().await?;
        // The look-up must see what committed while the insert waited, whatever the role's default is.
        self.execute("SET TRANSACTION ISOLATION LEVEL READ COMMITTED", Vec::new()).await?;
        let is_new = self.fetch_as_owner(RECORD, record.clone()).await?.num_rows() == 1;
        let latest = self.fetch_as_owner(LATEST, record[..3].to_vec()).await?;
        let unreadable = || SqlError::new(SERIALIZATION_FAILURE, "the record of the producer was changed meanwhile");
        let (sequence, response) = read_latest(&latest).ok_or_else(unreadable)?;
        let rows = response.rows_written + response.rejected.len() as u64;
        if sequence != id.sequence || rows != expected.rows_written {
            let message =
                format!("producer \"{}\" has already written sequence {sequence} with {rows} rows", id.producer);
            return Err(SqlError::new(OBJECT_NOT_IN_PREREQUISITE_STATE, message)
                .with_hint("Only the latest batch can be repeated."));
        }
        Ok((!is_new).then_some(IngestResponse { is_duplicate: true, ..response }))
    }

    /// Adds the response of a claimed batch that had rejected rows. It outranks the expected one.
    pub async fn amend(&mut self, id: &BatchId, response: &IngestResponse) -> Result<(), SqlError> {
        self.fetch_as_owner(RECORD, self.record(id, response)?).await.map(drop)
    }

    fn record(&self, id: &BatchId, response: &IngestResponse) -> Result<Vec<ScalarValue>, SqlError> {
        let is_name = (1..=PRODUCER_BYTES_MAX).contains(&id.producer.len()) && !id.producer.contains('\0');
        let (true, Ok(sequence)) = (is_name, i64::try_from(id.sequence)) else {
            let message =
                format!("a producer has 1 to {PRODUCER_BYTES_MAX} bytes of text, and a sequence is below 2^63");
            return Err(SqlError::new(INVALID_PARAMETER_VALUE, message));
        };
        let rejected = ScalarValue::from(response.rejected.len() as i64);
        let response = ScalarValue::Binary(Some(response.encode_to_vec()));
        Ok(vec![
            i64::from(self.permit.role.id.0).into(),
            id.producer.as_str().into(),
            sequence.into(),
            rejected,
            response,
        ])
    }

    /// Callers have no privileges on the table, so that none can read or reset the producers of another role.
    async fn fetch_as_owner(&mut self, sql: &str, parameters: Vec<ScalarValue>) -> Result<RecordBatch, SqlError> {
        let before = self.session.switch_role(owner(&self.front_end)?.name.clone());
        let rows = self.fetch(sql, parameters).await;
        self.session.switch_role(before);
        rows
    }

    async fn create_producers(&mut self) -> Result<(), SqlError> {
        if has_producers(&self.catalog())? {
            return Ok(());
        }
        for statement in CREATE {
            match maintain(&self.front_end, &self.permit.database, statement, &self.cancel).await {
                // IF NOT EXISTS does not cover a creation at the same moment.
                Err(error) if matches!(error.sqlstate.as_str(), DUPLICATE_SCHEMA | DUPLICATE_TABLE) => {}
                created => created?,
            }
        }
        if !has_producers(&*self.newest_catalog().await?)? {
            return Err(SqlError::new(SERIALIZATION_FAILURE, format!("table {SCHEMA}.{TABLE} is being created")));
        }
        Ok(())
    }
}

/// Deletes superseded records and those of idle producers, until the gateway closes.
pub async fn expire(front_end: Arc<FrontEndState>) {
    let mut ticks = tokio::time::interval(EXPIRE_EVERY);
    while front_end.closing.run_until_cancelled(ticks.tick()).await.is_some() {
        let Ok(view) = front_end.newest_catalog().await else { continue };
        if view.is_standby() {
            continue;
        }
        for database in view.databases() {
            if has_producers(&view.of_database(database.id)) == Ok(true)
                && let Err(error) = maintain(&front_end, database, EXPIRE, &front_end.closing).await
            {
                warn!(%error, database = database.name, "could not delete expired producer records");
            }
        }
    }
}

/// Whether the table exists. Another role's table of that name is rejected: its defaults would run as a superuser.
fn has_producers(view: &CatalogView) -> Result<bool, SqlError> {
    let Some(table) = view.table_by_name(SCHEMA, TABLE) else { return Ok(false) };
    let owner = view.access(table.id.0).owner;
    if !view.roles().any(|role| role.id == owner && role.is_superuser) {
        return Err(SqlError::new(
            OBJECT_NOT_IN_PREREQUISITE_STATE,
            format!("table {SCHEMA}.{TABLE} must belong to a superuser"),
        ));
    }
    Ok(true)
}

/// Runs a statement as the table's owner, outside of the caller's transaction.
/// The settings of the database are left out, since its owner could make that superuser run other code by them.
async fn maintain(
    front_end: &Arc<FrontEndState>,
    database: &Database,
    sql: &str,
    cancel: &CancellationToken,
) -> Result<(), SqlError> {
    let permit = SessionPermit {
        role: owner(front_end)?,
        database: Arc::new(Database::new(database.id, &database.name)),
        has_password: false,
    };
    let mut call = CallSession::open(front_end, permit, cancel.child_token())?;
    let done = call.execute(sql, Vec::new()).await;
    call.session.close().await;
    done.map(drop)
}

fn owner(front_end: &FrontEndState) -> Result<Arc<Role>, SqlError> {
    let role = front_end.context.cluster.catalog.current().roles().find(|role| role.id == BOOTSTRAP);
    role.ok_or_else(|| SqlError::new(INTERNAL_ERROR, "the bootstrap role does not exist"))
}

fn read_latest(rows: &RecordBatch) -> Option<(u64, IngestResponse)> {
    let sequence = rows.column(0).as_primitive_opt::<Int64Type>()?.iter().next()??;
    let response = rows.column(1).as_binary_opt::<i32>()?.iter().next()??;
    Some((sequence.try_into().ok()?, IngestResponse::decode(response).ok()?))
}
