//! Snapshots that transactions share, as the connections of `pg_dump --jobs` do. An identifier holds the timestamp and
//! the catalog version. It is valid on every access node while the transaction that exported it is open.

use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::Outcome;
use meridian_proto::sqlstate::{ACTIVE_SQL_TRANSACTION, INVALID_PARAMETER_VALUE};
use meridian_proto::{CatalogVersion, Ts};

use crate::ddl::done;
use crate::session::Session;

impl Session {
    /// Notes the snapshot of the open transaction, or its end, for `pg_export_snapshot`.
    pub(crate) fn note_snapshot(&self) {
        if let Some(present) = &self.present {
            let kept = self.transaction.as_ref().and_then(|open| open.snapshot);
            present.note_snapshot(kept.map(|(snapshot, version)| format!("{:016X}-{:08X}", snapshot.0, version.0)));
        }
    }

    pub(crate) async fn import_snapshot(&mut self, id: &str) -> Result<Outcome, SqlError> {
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
        let is_exported = sessions.iter().any(|session| session.exported_snapshot.as_deref() == Some(id));
        let open = self.open_mut()?;
        open.snapshot = Some(parse(id).filter(|_| is_exported).ok_or_else(invalid)?);
        // The import counts as a query, after which the isolation level is fixed.
        open.command += 1;
        Ok(done("SET"))
    }
}

fn parse(id: &str) -> Option<(Ts, CatalogVersion)> {
    let (snapshot, version) = id.split_once('-')?;
    Some((Ts(u64::from_str_radix(snapshot, 16).ok()?), CatalogVersion(u64::from_str_radix(version, 16).ok()?)))
}
