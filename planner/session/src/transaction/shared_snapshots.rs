//! Snapshots that transactions share, as the connections of `pg_dump --jobs` do. An identifier holds the timestamp and
//! the catalog version. It is valid on every access node while the transaction that exported it is open. Under AS OF
//! SYSTEM TIME it also holds the past time, and puts its importer under the same rules.

use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::StatementOutcome;
use meridian_proto::sqlstate::{ACTIVE_SQL_TRANSACTION, INVALID_PARAMETER_VALUE};
use meridian_proto::time_index::TimeIndexEntry;
use meridian_proto::{CatalogVersion, TimeUs, Ts};

use crate::results::done;
use crate::session::Session;

impl Session {
    /// Notes the snapshot of the open transaction, or its end, for `pg_export_snapshot`.
    pub(crate) fn note_snapshot(&self) {
        if let Some(present) = &self.registration {
            let kept = self.transaction.as_ref().and_then(|open| open.snapshot);
            let time = self.past().map_or_default(|past| format!("-{:X}", past.time_entry.time.0));
            present
                .note_snapshot(kept.map(|(snapshot, version)| format!("{:016X}-{:08X}{time}", snapshot.0, version.0)));
        }
    }

    pub(crate) async fn import_snapshot(&mut self, id: &str) -> Result<StatementOutcome, SqlError> {
        if self.transaction.as_ref().is_some_and(|open| open.command > 0 || open.snapshot.is_some()) {
            return Err(SqlError::new(
                ACTIVE_SQL_TRANSACTION,
                "SET TRANSACTION SNAPSHOT must be called before any query",
            ));
        }
        if !self.keeps_snapshot() {
            let message = "a snapshot-importing transaction must have isolation level REPEATABLE READ";
            return Err(SqlError::unsupported(message));
        }
        let invalid = || SqlError::new(INVALID_PARAMETER_VALUE, format!("invalid snapshot identifier: \"{id}\""));
        // A made-up timestamp would show deleted rows.
        let sessions = self.gateway.activity.peers.as_ref().ok_or_else(invalid)?.sessions().await?;
        let exporter = sessions.iter().find(|session| session.exported_snapshot.as_deref() == Some(id));
        if exporter.is_some_and(|session| session.database != self.database_id().wire()) {
            return Err(SqlError::unsupported("cannot import a snapshot from a different database"));
        }
        let (snapshot, version, time) = parse(id).filter(|_| exporter.is_some()).ok_or_else(invalid)?;
        if let Some(time) = time {
            self.read_at(TimeIndexEntry { time, snapshot, version })?;
        }
        let open = self.open_mut()?;
        open.snapshot = Some((snapshot, version));
        // The import counts as a query, after which the isolation level is fixed.
        open.command += 1;
        Ok(done("SET"))
    }
}

fn parse(id: &str) -> Option<(Ts, CatalogVersion, Option<TimeUs>)> {
    let numbers: Vec<u64> = id.split('-').map(|part| u64::from_str_radix(part, 16).ok()).collect::<Option<_>>()?;
    let [snapshot, version, time @ ..] = numbers.as_slice() else { return None };
    Some((Ts(*snapshot), CatalogVersion(*version), time.first().map(|time| TimeUs(time.cast_signed()))))
}
