//! Reads that compare the cluster with the models, the constraints and the aggregates' queries.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::application::{FailoverConnection, LifeApplication, TenantState};
use super::calls::{CallFailure, look_up_rows, owned, query, read_rows};
use super::model::{LifeAnomaly, differences};
use super::schema::{AGGREGATES, BUCKET_TICKS, CONSTRAINTS, EVENT_TICKS, LifeAggregate};
use crate::lab::LabSession;

/// A statement with an unknown outcome counts as failed once reads have not shown it for this long. An access node
/// tries a write for 15 s, and a transaction without its access node is aborted after 6 s.
const QUARANTINE: Duration = Duration::from_secs(15);
const QUARANTINE_READ_PAUSE: Duration = Duration::from_millis(500);

impl LifeApplication {
    pub async fn check_rows(
        &self,
        connection: &mut FailoverConnection,
        tenant: &TenantState,
    ) -> Result<(), CallFailure> {
        let check = async |session: &LabSession| {
            let version = tenant.model.borrow().version();
            let seen = read_rows(session, tenant.first_device).await?;
            self.report(tenant.model.borrow().judge(version, &seen, self.kept_from()));
            Ok(())
        };
        self.call(connection, "check of rows", check).await
    }

    pub async fn check_look_ups(
        &self,
        connection: &mut FailoverConnection,
        tenant: &TenantState,
    ) -> Result<(), CallFailure> {
        let check = async |session: &LabSession| {
            let version = tenant.model.borrow().version();
            let seen = look_up_rows(session, tenant.first_device).await?;
            self.report(tenant.model.borrow().judge(version, &seen, self.kept_from()));
            Ok(())
        };
        self.call(connection, "check of look-ups", check).await
    }

    pub async fn check_constraints(&self, connection: &mut FailoverConnection) -> Result<(), CallFailure> {
        let check = async |session: &LabSession| {
            for (meaning, statement) in CONSTRAINTS {
                let rows = query(session, statement).await?;
                self.report(
                    rows.iter().map(|row| (LifeAnomaly::BrokenConstraint, format!("{meaning}: {}", row.join(", ")))),
                );
            }
            Ok(())
        };
        self.call(connection, "check of constraints", check).await
    }

    /// Refreshes all buckets that are kept. Only the stale ones are computed, so a forgotten change stays wrong.
    pub async fn refresh(&self, connection: &mut FailoverConnection) -> Result<(), CallFailure> {
        for LifeAggregate { name, expires, .. } in AGGREGATES {
            let recent = (self.kept_from() - BUCKET_TICKS, self.tick.get() + BUCKET_TICKS);
            let (start, end) = if expires { recent } else { (0, EVENT_TICKS) };
            let refresh = format!("CALL refresh_continuous_aggregate('{name}', {start}, {end})");
            self.execute(connection, "refresh", &refresh).await?;
        }
        Ok(())
    }

    /// The tenant must not have written since the last refresh began.
    pub async fn check_aggregates(
        &self,
        connection: &mut FailoverConnection,
        tenant: &TenantState,
    ) -> Result<(), CallFailure> {
        let check = async |session: &LabSession| {
            for LifeAggregate { name, query: raw, expires, .. } in AGGREGATES {
                let own = owned("subject", tenant.first_device);
                let side =
                    |weight, rows: &str| format!("SELECT {weight}, bucket, subject, n, total FROM {rows} WHERE {own}");
                let both = format!("{} UNION ALL {}", side(1, name), side(-1, &format!("({raw}) raw")));
                let mut rows = query(session, &both).await?;
                rows.retain(|row| !(expires && row[1].parse().is_ok_and(|bucket: i64| bucket < self.kept_from())));
                self.report(unmatched(&rows).map(|text| (LifeAnomaly::WrongAggregate, format!("{name} {text}"))));
            }
            Ok(())
        };
        self.call(connection, "check of aggregates", check).await
    }

    /// Finds out whether the tenant's write with an unknown outcome was applied, if there is one.
    pub async fn resolve(&self, connection: &mut FailoverConnection, tenant: &TenantState) -> Result<(), CallFailure> {
        let Some(after) = tenant.model.borrow().pending().map(<[_]>::to_vec) else { return Ok(()) };
        let before = tenant.model.borrow().current().to_vec();
        let resolve = async |session: &LabSession| {
            let mut settled = Instant::now() + QUARANTINE;
            if tenant.is_in_transaction.get() {
                query(session, &format!("UPDATE tenants SET value = value WHERE device = {}", tenant.first_device))
                    .await?;
                settled = Instant::now();
            }
            loop {
                let is_settled = Instant::now() >= settled;
                let seen = read_rows(session, tenant.first_device).await?;
                let [failed, applied] = [&before, &after].map(|state| differences(state, &seen, self.kept_from()));
                if is_settled || !failed.is_empty() {
                    let is_applied = applied.len() < failed.len();
                    self.report(if is_applied { applied } else { failed });
                    return Ok(is_applied);
                }
                sleep(QUARANTINE_READ_PAUSE).await;
            }
        };
        let is_applied = self.call(connection, "check of an unknown outcome", resolve).await?;
        tenant.model.borrow_mut().finish_write(is_applied);
        Ok(())
    }
}

/// Describes the rows without a partner. The first column is 1 for a stored row and -1 for a computed one.
fn unmatched(rows: &[Vec<String>]) -> impl Iterator<Item = String> {
    let mut balances: BTreeMap<&[String], i64> = BTreeMap::new();
    rows.iter().for_each(|row| *balances.entry(&row[1..]).or_default() += if row[0] == "1" { 1 } else { -1 });
    let describe = |(row, balance): (&[String], i64)| {
        format!(
            "{} (bucket, subject, n, total) = ({})",
            if balance > 0 { "has a wrong" } else { "lacks" },
            row.join(", ")
        )
    };
    balances.into_iter().filter(|(_, balance)| *balance != 0).map(describe)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_aggregate_must_have_each_computed_row_once() {
        let rows = ["1 right", "-1 right", "1 twice", "1 twice", "-1 twice", "-1 missing"];
        let rows = rows.map(|row| row.split(' ').map(str::to_owned).collect());
        let expected =
            ["lacks (bucket, subject, n, total) = (missing)", "has a wrong (bucket, subject, n, total) = (twice)"];
        assert_eq!(unmatched(&rows).collect::<Vec<_>>(), expected);
    }
}
