//! Takes a named backup now and then, restores its tables under other names, and compares them with the models.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::sleep;

use super::application::{FailoverConnection, LifeApplication};
use super::calls::{CallFailure, query, read_rows};
use super::model::{LifeTable, nearest_differences};
use super::summary::BACKUP_CHECK;
use crate::lab::LabSession;

/// Pause between two checks, in which the policy alone takes backups.
const CHECK_PAUSE: Duration = Duration::from_secs(8);
/// Attempts to restore one backup, of which faults may end some.
const RESTORES_MAX: usize = 3;
/// The beginning of the names of these backups and of the schemas of their tables.
const PREFIX: &str = "checked_";
/// The SQLSTATE for a backup that is still being restored, which it is until a lost access node counts as dead.
const IN_USE: &str = "55006";

impl LifeApplication {
    pub async fn restore_on(&self) {
        let (connection, mut of_policy) = (&mut FailoverConnection::new(2), BTreeSet::new());
        for round in 0.. {
            sleep(CHECK_PAUSE).await;
            if self.is_stopped.get() {
                return;
            }
            _ = self.check_backup(connection, &format!("{PREFIX}{round}")).await;
            _ = self.drop_restored(connection).await;
            _ = self.drop_backups(connection, &mut of_policy).await;
        }
    }

    /// A tenant that is quiet during the backup has one state to compare with, and any other a few.
    async fn check_backup(&self, connection: &mut FailoverConnection, name: &str) -> Result<(), CallFailure> {
        let versions: Vec<usize> = self.tenants.iter().map(|tenant| tenant.model.borrow().version()).collect();
        self.execute(connection, "backup", &format!("CALL backup_cluster(name => '{name}')")).await?;
        let models = self.tenants.iter().zip(versions);
        let states: Vec<_> = models.map(|(tenant, version)| tenant.model.borrow().states_since(version)).collect();
        let kept_from = self.kept_from();
        for attempt in 0..RESTORES_MAX {
            let schema = format!("{name}_{attempt}");
            let check = async |session: &LabSession| {
                restore(session, name, &schema).await?;
                query(session, &format!("BEGIN; SET LOCAL search_path = {schema}")).await?;
                for (tenant, states) in self.tenants.iter().zip(&states) {
                    let seen = read_rows(session, tenant.first_device).await?;
                    let findings = nearest_differences(states, &seen, kept_from).into_iter();
                    self.report(findings.map(|(anomaly, row)| (anomaly, format!("{row} in backup {name}"))));
                }
                query(session, "COMMIT").await
            };
            let _restoring = self.restoring.lock().await;
            if self.call(connection, BACKUP_CHECK, check).await.is_ok() || self.is_stopped.get() {
                break;
            }
        }
        Ok(())
    }

    /// Also drops the schemas that faults have kept earlier rounds from dropping.
    async fn drop_restored(&self, connection: &mut FailoverConnection) -> Result<(), CallFailure> {
        let drop_all = async |session: &LabSession| {
            let schemas = query(session, "SELECT nspname FROM pg_namespace").await?.concat();
            for schema in schemas.iter().filter(|schema| schema.starts_with(PREFIX)) {
                query(session, &format!("DROP SCHEMA IF EXISTS {schema} CASCADE")).await?;
            }
            Ok(())
        };
        self.call(connection, "drop of restored tables", drop_all).await
    }

    /// Drops the named backups, and counts those of the policy that have expired since the last call.
    async fn drop_backups(
        &self,
        connection: &mut FailoverConnection,
        of_policy: &mut BTreeSet<String>,
    ) -> Result<(), CallFailure> {
        let drop_all = async |session: &LabSession| {
            let names = query(session, "SELECT name FROM meridian_information.backups").await?.concat();
            let (named, others): (BTreeSet<_>, _) = names.into_iter().partition(|name| name.starts_with(PREFIX));
            *self.summary.borrow_mut().backups_expired.get_or_insert(0) += of_policy.difference(&others).count();
            *of_policy = others;
            for name in named {
                match query(session, &format!("CALL drop_backup('{name}')")).await {
                    Err(failure) if failure.code != IN_USE => return Err(failure),
                    _ => {}
                }
            }
            Ok(())
        };
        self.call(connection, "drop of backups", drop_all).await
    }
}

async fn restore(session: &LabSession, backup: &str, schema: &str) -> Result<(), CallFailure> {
    query(session, &format!("CREATE SCHEMA {schema}")).await?;
    for table in LifeTable::ALL {
        let call = format!("CALL restore_table('{table}', new_name => '{schema}.{table}', backup => '{backup}')");
        query(session, &call).await?;
    }
    Ok(())
}
