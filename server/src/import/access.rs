//! Keeps the target at most as open as the source, at every moment of an import.
//!
//! Only the importing role can use a new object. A single transaction gives all objects their owners and grants.
//! Two would leave a moment in which a role can run an object that the importing role still owns.

use std::collections::{BTreeMap, BTreeSet};

use meridian_proto::sqlstate::{
    INVALID_SCHEMA_NAME, UNDEFINED_COLUMN, UNDEFINED_FUNCTION, UNDEFINED_OBJECT, UNDEFINED_TABLE,
};
use tokio_postgres::Client;

use super::connection::{FailureContext, first_row};
use super::ledger::{ImportLedger, LedgerKey};
use super::plan::ImportPlan;
use super::steps::{GrantPhase, ImportGrant, ImportStep, PublicClosing};
use crate::failure::CommandFailure;
use crate::output::print_line;

/// The statements that end the importing role's default privileges for other roles.
const DEFAULT_GRANTS: &str = "
    SELECT DISTINCT format('ALTER DEFAULT PRIVILEGES%s REVOKE ALL ON %s FROM %s;',
        CASE WHEN defaclnamespace <> 0 THEN ' IN SCHEMA ' || defaclnamespace::regnamespace::text END,
        CASE WHEN privilege_type = 'EXECUTE' THEN 'ROUTINES' WHEN defaclobjtype = 'S' THEN 'SEQUENCES'
             WHEN defaclobjtype = 'n' THEN 'SCHEMAS' ELSE 'TABLES' END,
        CASE grantee WHEN 0 THEN 'PUBLIC' ELSE grantee::regrole::text END)
    FROM pg_default_acl, aclexplode(defaclacl)
    WHERE pg_get_userbyid(defaclrole) = current_user AND grantee <> defaclrole
      AND NOT (grantee = 0 AND privilege_type = 'EXECUTE')
    ORDER BY 1";
/// The SQLSTATEs for an object, a column, a schema or a role that is gone.
const MISSING: [&str; 5] =
    [UNDEFINED_TABLE, UNDEFINED_COLUMN, UNDEFINED_FUNCTION, UNDEFINED_OBJECT, INVALID_SCHEMA_NAME];

/// Rejects a target in which new objects would be open. Changes nothing.
pub async fn check(target: &Client, plan: &ImportPlan) -> Result<(), CommandFailure> {
    let revokes = target.query(DEFAULT_GRANTS, &[]).await.tried("read the target's default privileges")?;
    if revokes.is_empty() || plan.before_rows.is_empty() && plan.after_rows.is_empty() {
        return Ok(());
    }
    let revokes: Vec<&str> = revokes.iter().map(|row| row.get(0)).collect();
    Err(CommandFailure::failed(format!(
        "default privileges of the target would open the imported objects to other roles; \
         run this first, and grant them again after the import: {}",
        revokes.join(" ")
    )))
}

/// Takes away what the source denies. Precedes the first object of each run.
pub async fn close(target: &Client, ledger: &ImportLedger, plan: &ImportPlan) -> Result<(), CommandFailure> {
    for closing in &plan.closings {
        close_to_public(target, closing).await?;
    }
    revoke_others(target, ledger, plan.grants.iter()).await
}

/// Gives the objects their owners and grants for this phase. `missing` are the steps that have not been run.
pub async fn hand_over(
    target: &Client,
    plan: &ImportPlan,
    phase: GrantPhase,
    missing: &[&ImportStep],
) -> Result<(), CommandFailure> {
    // The object of a rejected statement is missing, or belongs to somebody else.
    let missing: BTreeSet<&String> = missing.iter().filter_map(|step| step.object.as_ref()).collect();
    let is_due = |grant: &&ImportGrant| {
        [phase, GrantPhase::Always].contains(&grant.phase)
            && grant.object.as_ref().is_none_or(|object| !missing.contains(object))
    };
    let due: Vec<&ImportGrant> = plan.grants.iter().filter(is_due).collect();
    let ledger = ImportLedger::read(target).await?;
    revoke_others(target, &ledger, due.iter().copied()).await?;
    if due.is_empty() {
        return Ok(());
    }

    let undos: BTreeMap<&String, &String> =
        due.iter().filter_map(|grant| Some((&grant.statement, grant.undo.as_ref()?))).collect();
    let entries = undos.into_iter().map(|(statement, undo)| (LedgerKey::Grant(statement.clone()), undo.clone()));
    let entries: Vec<_> = entries.filter(|(key, _)| !ledger.has(key)).collect();
    ImportLedger::write(target, &entries).await?;

    let statements: Vec<&str> = due.iter().map(|grant| grant.statement.as_str()).collect();
    let script = format!("BEGIN; {}; COMMIT", statements.join(";\n"));
    target.batch_execute(&script).await.tried("give the objects their owners (--no-owner leaves that out)")
}

/// Takes back the grants of earlier runs, apart from those that are still wanted.
async fn revoke_others<'a>(
    target: &Client,
    ledger: &ImportLedger,
    wanted: impl Iterator<Item = &'a ImportGrant>,
) -> Result<(), CommandFailure> {
    let wanted: BTreeSet<&str> = wanted.map(|grant| grant.statement.as_str()).collect();
    let granted = ledger.entries(&LedgerKey::Grant(String::new()));
    for (statement, undo) in granted.filter(|(statement, _)| !wanted.contains(statement)) {
        match target.batch_execute(undo).await {
            Err(error) if error.code().is_some_and(|code| MISSING.contains(&code.code())) => {}
            result => result.tried(&format!("run `{undo}`"))?,
        }
        target.batch_execute(&LedgerKey::Grant(statement.to_owned()).delete()).await.tried("record the progress")?;
    }
    Ok(())
}

async fn close_to_public(target: &Client, closing: &PublicClosing) -> Result<(), CommandFailure> {
    let PublicClosing { statement, probe } = closing;
    let is_open = async || first_row(target, probe).await.map(|row| !row.is_empty()).tried("read the target's grants");
    if !is_open().await? {
        return Ok(());
    }

    target.batch_execute(statement).await.tried(&format!("run `{statement}`"))?;
    // A role that may not revoke a privilege only gets a warning.
    if is_open().await? {
        return Err(CommandFailure::failed(format!(
            "the target is more open than the source, and the importing role cannot close it; \
             let a superuser run {statement}, and grant the importing role what it needs"
        )));
    }
    print_line(&format!("closed, as in the source: {statement}"))
}
